//! What sqlparser does not read of parts of values: assignments to them, `(row).*`, and VARIADIC.
//!
//! `UPDATE t SET a[1].f = …` and `INSERT INTO t (a[1])` name a part of a column. The tree gets the column alone, and the places
//! remember the part by where the column's name stands. `(row).*` gets a name for its star ([`ALL_FIELDS`]), and
//! `f(VARIADIC array)` is written as a named argument ([`VARIADIC`]).

use sql_values::error::SqlResult;
use sqlparser::ast::{Expr, Ident};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Location, Token, TokenWithSpan};

use super::dialect::subquery::is_word;

/// The name of the field that `.*` behind an expression is written as.
pub const ALL_FIELDS: &str = "all fields";

/// The name that an array of variadic arguments is given under.
pub const VARIADIC: &str = "variadic array";

/// The name of the key that DISTINCT behind GROUP BY is written as.
const DISTINCT_SETS: &str = "distinct sets";

/// Whether a GROUP BY says DISTINCT, and what it groups by.
pub fn distinct_sets(keys: &[Expr]) -> (bool, &[Expr]) {
    match keys {
        [Expr::Identifier(first), rest @ ..] if first.value == DISTINCT_SETS => (true, rest),
        keys => (false, keys),
    }
}

pub(super) fn is(token: Option<&TokenWithSpan>, keyword: Keyword) -> bool {
    token.is_some_and(|token| is_word(&token.token, keyword))
}

/// Rewrites stars behind expressions, and VARIADIC.
pub(super) fn patch(tokens: &mut [TokenWithSpan]) {
    for at in 1..tokens.len() {
        let (before, rest) = tokens.split_at_mut(at);
        let [token, next @ ..] = rest else { return };
        let last = before.last().map(|token| &token.token);
        match (&token.token, last) {
            (Token::Mul, Some(Token::Period)) => {
                let root = before.len().checked_sub(2).and_then(|at| before.get(at));
                if matches!(root.map(|root| &root.token), Some(Token::RParen | Token::RBracket)) {
                    token.token = Token::make_word(ALL_FIELDS, Some('"'));
                }
            }
            (Token::Word(_), Some(Token::LParen | Token::Comma))
                if is(Some(token), Keyword::VARIADIC)
                    && !matches!(
                        next.first().map(|token| &token.token),
                        None | Some(Token::Comma | Token::RParen)
                    ) =>
            {
                // An operator is put in between below.
                token.token = Token::make_word(VARIADIC, Some('"'));
            }
            _ => {}
        }
    }
}

/// Puts the arrows behind the names that [`patch`] has given.
pub(super) fn arrows(tokens: &mut Vec<TokenWithSpan>) {
    let is_variadic = |token: &TokenWithSpan| matches!(&token.token, Token::Word(word) if word.value == VARIADIC && word.quote_style == Some('"'));
    if !tokens.iter().any(is_variadic) {
        return;
    }
    let mut patched = Vec::with_capacity(tokens.len() + 1);
    for token in std::mem::take(tokens) {
        let arrow = is_variadic(&token).then(|| TokenWithSpan::new(Token::RArrow, token.span));
        patched.push(token);
        patched.extend(arrow);
    }
    *tokens = patched;
}

/// Grouping sets within grouping sets are as good as their parts, ALL says what is so anyway, and DISTINCT becomes a first key
/// ([`distinct_sets`]).
pub(super) fn grouping(tokens: &mut Vec<TokenWithSpan>) {
    // Parentheses that are open: whether they are those of grouping sets, and whether they are left out.
    let mut open: Vec<(bool, bool)> = Vec::new();
    let mut kept: Vec<TokenWithSpan> = Vec::with_capacity(tokens.len());
    let mut rest = std::mem::take(tokens).into_iter().peekable();
    while let Some(token) = rest.next() {
        let is = |keyword| is_word(&token.token, keyword);
        let begins_sets = is(Keyword::GROUPING)
            && rest.peek().is_some_and(|next| is_word(&next.token, Keyword::SETS));
        if begins_sets {
            let is_inner = matches!(open.last(), Some((true, _)));
            let sets = rest.next();
            if let Some(parenthesis) = rest.next_if(|next| next.token == Token::LParen) {
                open.push((true, is_inner));
                if !is_inner {
                    kept.extend([Some(token), sets, Some(parenthesis)].into_iter().flatten());
                }
                continue;
            }
            kept.extend([Some(token), sets].into_iter().flatten());
            continue;
        }
        let follows_by = kept.len() > 1
            && is_word(&kept[kept.len() - 1].token, Keyword::BY)
            && is_word(&kept[kept.len() - 2].token, Keyword::GROUP);
        if is(Keyword::ALL) && follows_by {
            continue;
        }
        if is(Keyword::DISTINCT) && follows_by {
            let mark = [Token::make_word(DISTINCT_SETS, Some('"')), Token::Comma];
            kept.extend(mark.map(|mark| TokenWithSpan::new(mark, token.span)));
            continue;
        }
        match token.token {
            Token::LParen => open.push((false, false)),
            Token::RParen if matches!(open.pop(), Some((_, true))) => continue,
            _ => {}
        }
        kept.push(token);
    }
    *tokens = kept;
}

/// Writes `FETCH FIRST (a + 1) ROWS` as `LIMIT (a + 1) FETCH FIRST ROWS`: sqlparser takes only a constant there.
pub(super) fn fetched(tokens: &mut Vec<TokenWithSpan>) {
    let begins = |three: &[TokenWithSpan]| {
        is(three.first(), Keyword::FETCH)
            && [Keyword::FIRST, Keyword::NEXT].into_iter().any(|word| is(three.get(1), word))
            && three[2].token == Token::LParen
    };
    if !tokens.windows(3).any(begins) {
        return;
    }
    let written = std::mem::take(tokens);
    // For each parenthesis that is open, the words that are to follow it.
    let mut open: Vec<&[TokenWithSpan]> = Vec::new();
    let mut rest = &written[..];
    while let Some(token) = rest.first() {
        let is_count = rest.get(..3).is_some_and(begins);
        let (words, behind) = rest.split_at(if is_count { 2 } else { 0 });
        tokens
            .extend(is_count.then(|| TokenWithSpan::new(Token::make_keyword("LIMIT"), token.span)));
        tokens.push(behind[0].clone());
        match behind[0].token {
            Token::LParen => open.push(words),
            Token::RParen => tokens.extend_from_slice(open.pop().unwrap_or_default()),
            _ => {}
        }
        rest = &behind[1..];
    }
}

/// Puts parentheses around `t.*` before a cast: sqlparser takes it for a whole item of a list.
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

/// Writes `SUBSTRING(a SIMILAR b ESCAPE c)` with commas.
pub(super) fn similar(tokens: &mut [TokenWithSpan]) {
    for at in 1..tokens.len() {
        let is_clause = is_word(&tokens[at].token, Keyword::SIMILAR)
            && !is_word(&tokens[at - 1].token, Keyword::NOT)
            && tokens.get(at + 1).is_some_and(|next| !is_word(&next.token, Keyword::TO));
        if !is_clause {
            continue;
        }
        tokens[at].token = Token::Comma;
        let mut depth = 0usize;
        for later in &mut tokens[at + 1..] {
            match &later.token {
                Token::LParen => depth += 1,
                Token::RParen if depth == 0 => break,
                Token::RParen => depth -= 1,
                token if depth == 0 && is_word(token, Keyword::ESCAPE) => {
                    later.token = Token::Comma;
                    break;
                }
                _ => {}
            }
        }
    }
}

/// Takes the names of merged columns away, `JOIN … USING (a, b) AS x`, and hands them on with the place of the first column.
pub(super) fn join_names(tokens: &mut Vec<TokenWithSpan>, mut note: impl FnMut(Location, Ident)) {
    let mut at = 0;
    while at + 4 < tokens.len() {
        at += 1;
        if !is_word(&tokens[at - 1].token, Keyword::USING) || tokens[at].token != Token::LParen {
            continue;
        }
        let is_column =
            |token: &TokenWithSpan| matches!(token.token, Token::Word(_) | Token::Comma);
        let columns = tokens[at + 1..].iter().take_while(|token| is_column(token)).count();
        let close = at + 1 + columns;
        let [closed, behind, name] = [0, 1, 2].map(|ahead| tokens.get(close + ahead));
        if closed.is_none_or(|token| token.token != Token::RParen) || !is(behind, Keyword::AS) {
            continue;
        }
        if let (Some(Token::Word(word)), Some(first)) =
            (name.map(|name| &name.token), tokens.get(at + 1))
        {
            let span = name.map_or(first.span, |name| name.span);
            note(first.span.start, word.clone().into_ident(span));
            // A text that ends here ends with the name: that of a view's query.
            tokens[close].span.end = span.end;
            tokens.drain(close + 1..close + 3);
        }
    }
}

/// Takes away the columns of `REFERENCES t ON DELETE SET NULL (a, b)`, which sqlparser does not read: noted by where the
/// table's name begins.
pub(super) fn set_columns(
    tokens: &mut Vec<TokenWithSpan>,
    mut note: impl FnMut(Location, Vec<Ident>),
) {
    let (mut at, mut target) = (0, None);
    while at < tokens.len() {
        if is_word(&tokens[at].token, Keyword::REFERENCES) {
            target = tokens.get(at + 1).map(|token| token.span.start);
        }
        at += 1;
        let ends =
            is(tokens.get(at - 1), Keyword::NULL) || is(tokens.get(at - 1), Keyword::DEFAULT);
        let words = [Keyword::ON, Keyword::DELETE, Keyword::SET];
        let is_it = ends
            && at >= 4
            && words
                .iter()
                .zip(&tokens[at - 4..])
                .all(|(word, token)| is_word(&token.token, *word))
            && tokens.get(at).is_some_and(|token| token.token == Token::LParen);
        let (true, Some(target)) = (is_it, target) else { continue };
        let is_column =
            |token: &&TokenWithSpan| matches!(token.token, Token::Word(_) | Token::Comma);
        let count = tokens[at + 1..].iter().take_while(is_column).count();
        if tokens.get(at + 1 + count).is_none_or(|token| token.token != Token::RParen) {
            continue;
        }
        let taken: Vec<TokenWithSpan> = tokens.drain(at..at + count + 2).collect();
        let columns = taken.into_iter().filter_map(|token| match token.token {
            Token::Word(word) => Some(word.into_ident(token.span)),
            _ => None,
        });
        note(target, columns.collect());
    }
}

/// Names functions' rows that have columns but no name, `f(…) AS (a int)`, as their functions.
pub(super) fn unnamed(tokens: &mut Vec<TokenWithSpan>) {
    const QUERIES: [Keyword; 9] = [
        Keyword::SELECT,
        Keyword::VALUES,
        Keyword::WITH,
        Keyword::TABLE,
        Keyword::INSERT,
        Keyword::UPDATE,
        Keyword::DELETE,
        Keyword::MERGE,
        Keyword::EXECUTE,
    ];
    let mut at = 1;
    while at + 3 < tokens.len() {
        let is_list = tokens[at - 1].token == Token::RParen
            && is_word(&tokens[at].token, Keyword::AS)
            && tokens[at + 1].token == Token::LParen
            && matches!(&tokens[at + 2].token,
                Token::Word(word) if !QUERIES.contains(&word.keyword))
            && matches!(tokens[at + 3].token, Token::Word(_));
        if is_list && let Some(name) = function_before(tokens, at - 1) {
            tokens.insert(at + 1, name);
        }
        at += 1;
    }
}

/// The name of the call that a parenthesis closes.
fn function_before(tokens: &[TokenWithSpan], close: usize) -> Option<TokenWithSpan> {
    let mut depth = 0usize;
    for at in (1..=close).rev() {
        match tokens[at].token {
            Token::RParen => depth += 1,
            Token::LParen => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            return Some(tokens[at - 1].clone())
                .filter(|name| matches!(name.token, Token::Word(_)));
        }
    }
    None
}

/// Writes constants of types that sqlparser does not know, `mood 'ok'`, as casts: `'ok'::mood`.
pub(super) fn constants(tokens: &mut Vec<TokenWithSpan>) {
    let first = tokens.iter().find_map(|token| match &token.token {
        Token::Word(word) => Some(word.keyword),
        _ => None,
    });
    let reads = [
        Keyword::SELECT,
        Keyword::VALUES,
        Keyword::WITH,
        Keyword::INSERT,
        Keyword::UPDATE,
        Keyword::DELETE,
        Keyword::CREATE,
    ];
    if !first.is_some_and(|first| reads.contains(&first)) {
        return;
    }
    let mut at = 1;
    while at < tokens.len() {
        let is_name = |token: &Token| {
            matches!(token, Token::Word(word)
                if matches!(word.keyword, Keyword::NoKeyword | Keyword::NAME))
        };
        let is_constant = matches!(tokens[at].token, Token::SingleQuotedString(_));
        if is_constant && is_name(&tokens[at - 1].token) {
            let mut from = at - 1;
            while from >= 2 && tokens[from - 1].token == Token::Period {
                from -= 2;
            }
            let follows_name = from > 0 && is_name(&tokens[from - 1].token);
            if !follows_name {
                let constant = tokens.remove(at);
                let cast = TokenWithSpan::new(Token::DoubleColon, tokens[from].span);
                tokens.splice(from..from, [constant, cast]);
                at += 1;
            }
        }
        at += 1;
    }
}

/// Joined tables that a MERGE reads stand in parentheses: its own condition is the last.
pub(super) fn merged(tokens: &mut Vec<TokenWithSpan>) {
    if !tokens.first().is_some_and(|first| is_word(&first.token, Keyword::MERGE)) {
        return;
    }
    let (mut depth, mut using, mut on, mut joins) = (0, None, None, false);
    for (at, token) in tokens.iter().enumerate() {
        match &token.token {
            Token::LParen => depth += 1,
            Token::RParen => depth -= 1,
            _ if depth > 0 => {}
            word if using.is_none() => {
                using = is_word(word, Keyword::USING).then_some(at + 1);
            }
            word if is_word(word, Keyword::WHEN) => break,
            word if is_word(word, Keyword::ON) => on = Some(at),
            word => joins |= is_word(word, Keyword::JOIN) && on.is_none(),
        }
    }
    if let (Some(using), Some(on), true) = (using, on, joins) {
        let span = tokens[on].span;
        tokens.insert(on, TokenWithSpan::new(Token::RParen, span));
        let span = tokens[using].span;
        tokens.insert(using, TokenWithSpan::new(Token::LParen, span));
    }
}

/// `INSERT DEFAULT VALUES`, of a MERGE, as a row that says a default: the other columns have theirs anyway.
pub(super) fn defaults(tokens: &mut Vec<TokenWithSpan>) {
    if !tokens.first().is_some_and(|first| is_word(&first.token, Keyword::MERGE)) {
        return;
    }
    let words = [Keyword::INSERT, Keyword::DEFAULT, Keyword::VALUES];
    let is_it = |found: &[TokenWithSpan]| {
        found.iter().zip(words).all(|(token, word)| is_word(&token.token, word))
    };
    while let Some(at) = tokens.windows(3).position(is_it) {
        let default = tokens.remove(at + 1);
        let sign = |token| TokenWithSpan::new(token, default.span);
        let row = [sign(Token::LParen), default.clone(), sign(Token::RParen)];
        tokens.splice(at + 2..at + 2, row);
    }
}

/// Where the name of a column's part ends that begins at a token, and whether it is more than names: `a[1].f`.
fn part_end(tokens: &[TokenWithSpan], from: usize) -> Option<(usize, bool)> {
    let token = |at: usize| tokens.get(at).map(|token| &token.token);
    let Some(Token::Word(_)) = token(from) else { return None };
    let (mut at, mut has_places) = (from + 1, false);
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

/// Takes the parts of columns out of what is assigned to. Each is handed on with its tokens.
pub(super) fn assigned(
    tokens: &mut Vec<TokenWithSpan>,
    mut note: impl FnMut(Vec<TokenWithSpan>) -> SqlResult<()>,
) -> SqlResult<()> {
    if !tokens.iter().any(|token| token.token == Token::LBracket) {
        return Ok(());
    }
    // Parentheses around, and those within which targets stand: of SET by their depth, of INSERT's list likewise.
    let (mut depth, mut set, mut list) = (0usize, None, None);
    let mut index = 0;
    while index < tokens.len() {
        let here = &tokens[index].token;
        let may_begin = match here {
            Token::LParen => {
                depth += 1;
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
