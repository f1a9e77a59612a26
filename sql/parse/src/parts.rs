//! Token rewrites for assignments to elements and fields, `(row).*` and VARIADIC, which sqlparser
//! cannot parse.
//!
//! In `UPDATE t SET a[1].f = …` and `INSERT INTO t (a[1])`, the tree keeps only the column, and
//! `SourceMap` records the access path under the column's location. The star in `(row).*` becomes a
//! marker field ([`ALL_FIELDS`]), and `f(VARIADIC array)` becomes a named argument ([`VARIADIC`]).

use sql_values::error::SqlResult;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::dialect::subquery::is_word;

/// The marker field name that replaces the star in `(row).*`.
pub(super) const ALL_FIELDS: &str = "*";

/// The marker argument name for a VARIADIC array.
pub(super) const VARIADIC: &str = "VARIADIC ";

pub(super) fn is(token: Option<&TokenWithSpan>, keyword: Keyword) -> bool {
    token.is_some_and(|token| is_word(&token.token, keyword))
}

/// Replaces the star in `(row).*` and the VARIADIC keyword with markers.
pub(super) fn patch(tokens: &mut [TokenWithSpan]) {
    for at in 1..tokens.len() {
        let (before, rest) = tokens.split_at_mut(at);
        let [token, next @ ..] = rest else { return };
        let last = before.last().map(|token| &token.token);
        match (&token.token, last) {
            (Token::Mul, Some(Token::Period)) => {
                let root = before.len().checked_sub(2).and_then(|at| before.get(at));
                if matches!(root.map(|root| &root.token), Some(Token::RParen | Token::RBracket)) {
                    token.token = Token::make_word(ALL_FIELDS, None);
                }
            }
            (Token::Word(_), Some(Token::LParen | Token::Comma))
                if is(Some(token), Keyword::VARIADIC)
                    && !matches!(
                        next.first().map(|token| &token.token),
                        None | Some(Token::Comma | Token::RParen)
                    ) =>
            {
                // `arrows` inserts the `=>` afterwards.
                token.token = Token::make_word(VARIADIC, None);
            }
            _ => {}
        }
    }
}

/// Inserts `=>` after each VARIADIC marker from [`patch`]. In `VARIADIC name => array`, the quoted
/// name becomes part of the marker.
pub(super) fn arrows(tokens: &mut Vec<TokenWithSpan>) {
    let is_variadic = |token: &TokenWithSpan| matches!(&token.token, Token::Word(word) if word.value == VARIADIC && word.quote_style.is_none());
    if !tokens.iter().any(is_variadic) {
        return;
    }
    let mut patched = Vec::with_capacity(tokens.len() + 1);
    let mut rest = std::mem::take(tokens).into_iter();
    while let Some(token) = rest.next() {
        if is_variadic(&token)
            && let [name, arrow, ..] = rest.as_slice()
            && let (Token::Word(name), Token::RArrow | Token::Assignment) =
                (&name.token, &arrow.token)
        {
            let name = super::name::fold_text(&name.value, name.quote_style.is_some());
            let marker = format!("{VARIADIC}\"{}\"", name.replace('"', "\"\""));
            patched.push(TokenWithSpan::new(Token::make_word(&marker, None), token.span));
            patched.push(TokenWithSpan::new(Token::RArrow, arrow.span));
            rest.nth(1);
            continue;
        }
        // The text of a printed tree has the arrow already.
        let has_arrow = rest.as_slice().first().is_some_and(|next| next.token == Token::RArrow);
        let arrow = (is_variadic(&token) && !has_arrow)
            .then(|| TokenWithSpan::new(Token::RArrow, token.span));
        patched.push(token);
        patched.extend(arrow);
    }
    *tokens = patched;
}

/// Parenthesizes `t.*` before a cast, which sqlparser would otherwise take as a complete list item.
pub(super) fn cast_stars(tokens: &mut Vec<TokenWithSpan>) {
    let is_cast = |four: &[TokenWithSpan]| {
        let four = [0, 1, 2, 3].map(|at| &four[at].token);
        matches!(four, [Token::Word(_), Token::Period, Token::Mul, Token::DoubleColon])
    };
    if !tokens.windows(4).any(is_cast) {
        return;
    }
    let written = std::mem::take(tokens);
    let mut at = 0;
    while let Some(token) = written.get(at) {
        if written.get(at..at + 4).is_some_and(is_cast) {
            tokens.push(TokenWithSpan::new(Token::LParen, token.span));
            tokens.extend_from_slice(&written[at..at + 3]);
            tokens.push(TokenWithSpan::new(Token::RParen, written[at + 2].span));
            at += 3;
        } else {
            tokens.push(token.clone());
            at += 1;
        }
    }
}

/// Returns the end of an access path such as `a[1].f`, and whether it contains subscripts.
fn part_end(tokens: &[TokenWithSpan], from: usize) -> Option<(usize, bool)> {
    let token = |at: usize| tokens.get(at).map(|token| &token.token);
    let Some(Token::Word(_)) = token(from) else { return None };
    let mut at = from + 1;
    let mut has_places = false;
    loop {
        match token(at) {
            Some(Token::Period) if matches!(token(at + 1), Some(Token::Word(_))) => at += 2,
            Some(Token::LBracket) => {
                has_places = true;
                let mut depth = 0;
                loop {
                    match token(at)? {
                        Token::LBracket => depth += 1,
                        Token::RBracket => depth -= 1,
                        _ => {}
                    }
                    at += 1;
                    if depth == 0 {
                        break;
                    }
                }
            }
            _ => return Some((at, has_places)),
        }
    }
}

/// Strips subscripted access paths from assignment targets and passes their tokens to `note`.
pub(super) fn assigned(
    tokens: &mut Vec<TokenWithSpan>,
    mut note: impl FnMut(Vec<TokenWithSpan>) -> SqlResult<()>,
) -> SqlResult<()> {
    if !tokens.iter().any(|token| token.token == Token::LBracket) {
        return Ok(());
    }
    // The current parenthesis depth, and the depths of the SET list and of a list of targets.
    let mut depth = 0usize;
    let mut set = None;
    let mut list = None;
    let mut index = 0;
    while index < tokens.len() {
        let here = &tokens[index].token;
        let may_begin = match here {
            Token::LParen => {
                let before = index.checked_sub(1).map(|before| &tokens[before]);
                let begins_assignment = set == Some(depth)
                    && (is(before, Keyword::SET)
                        || before.is_some_and(|it| it.token == Token::Comma));
                depth += 1;
                if begins_assignment {
                    list = Some(depth);
                }
                list == Some(depth)
            }
            Token::RParen => {
                if list == Some(depth) {
                    list = None;
                }
                if set == Some(depth) {
                    set = None;
                }
                depth = depth.saturating_sub(1);
                false
            }
            Token::Comma => set == Some(depth) || list == Some(depth),
            Token::Word(_) if is(tokens.get(index), Keyword::SET) => {
                set = Some(depth);
                true
            }
            Token::Word(_) if is(tokens.get(index), Keyword::INTO) => {
                let insert = index.checked_sub(1).and_then(|before| tokens.get(before));
                if is(insert, Keyword::INSERT) {
                    list = Some(depth + 1);
                }
                false
            }
            Token::Word(_)
                if [Keyword::WHERE, Keyword::FROM, Keyword::RETURNING, Keyword::WHEN]
                    .iter()
                    .any(|word| is(tokens.get(index), *word)) =>
            {
                if set == Some(depth) {
                    set = None;
                }
                false
            }
            Token::Word(_)
                if [Keyword::VALUES, Keyword::SELECT, Keyword::DEFAULT]
                    .iter()
                    .any(|word| is(tokens.get(index), *word)) =>
            {
                list = None;
                false
            }
            _ => false,
        };
        index += 1;
        if !may_begin {
            continue;
        }
        let Some((end, true)) = part_end(tokens, index) else { continue };
        let next = tokens.get(end).map(|token| &token.token);
        let is_target = match list == Some(depth) {
            true => matches!(next, Some(Token::Comma | Token::RParen)),
            false => next == Some(&Token::Eq),
        };
        if is_target {
            note(tokens[index..end].to_vec())?;
            tokens.drain(index + 1..end);
        }
    }
    Ok(())
}
