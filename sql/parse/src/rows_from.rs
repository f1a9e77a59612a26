//! ROWS FROM, which is rewritten as a call of a marker function. Its column definition lists, which
//! sqlparser cannot parse there, move to `SourceMap`.

use sql_values::error::SqlResult;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Location, Token, TokenWithSpan, Word};

use super::parts::is;

/// The marker function for `ROWS FROM (f(…), g(…))`. The calls become its arguments.
pub(super) const ROWS_FROM: &str = "rows from";

fn is_rows_from(token: &TokenWithSpan) -> bool {
    matches!(&token.token,
        Token::Word(Word { value, quote_style: None, .. }) if value == ROWS_FROM)
}

/// True if the tokens begin with a call whose arguments have a syntax of their own.
fn is_special_call(tokens: &[TokenWithSpan]) -> bool {
    use Keyword::*;
    let [TokenWithSpan { token: Token::Word(name), .. }, open, args @ ..] = tokens else {
        return false;
    };
    let words: &[Keyword] = match name.keyword {
        _ if open.token != Token::LParen => return false,
        CAST => return true,
        TRIM => &[FROM, BOTH, LEADING, TRAILING],
        SUBSTRING => &[FROM, FOR],
        EXTRACT => &[FROM],
        POSITION => &[IN],
        OVERLAY => &[PLACING],
        _ => return false,
    };
    let mut depth = 0usize;
    for token in args {
        match token.token {
            Token::LParen => depth += 1,
            Token::RParen if depth == 0 => break,
            Token::RParen => depth -= 1,
            _ if depth == 0 && words.iter().any(|word| is(Some(token), *word)) => return true,
            _ => {}
        }
    }
    false
}

/// The state within one pair of parentheses or brackets.
#[derive(Default)]
struct Nesting {
    is_statement: bool,
    is_in_from: bool,
    /// The closing parenthesis also ends a ROWS FROM that was added.
    is_wrapped: bool,
}

/// Rewrites a FROM item such as `cast(a AS int)` as `ROWS FROM (cast(a AS int))`, which means the
/// same. sqlparser reads such a call only as an expression.
pub(super) fn wrap_special_calls(tokens: &mut Vec<TokenWithSpan>) {
    use Keyword::*;
    const AFTER_FROM: [Keyword; 10] =
        [WHERE, GROUP, HAVING, WINDOW, ORDER, LIMIT, RETURNING, UNION, INTERSECT, EXCEPT];
    if !(0..tokens.len()).any(|at| is_special_call(&tokens[at..])) {
        return;
    }
    let written = std::mem::take(tokens);
    let mut outer = Vec::new();
    let mut here = Nesting::default();
    let mut begins_item = false;
    let mut wraps = false;
    for (at, token) in written.iter().enumerate() {
        let added = |new| TokenWithSpan::new(new, token.span);
        let before = written[..at].last();
        let is_label = is(before, AS) || before.is_some_and(|it| it.token == Token::Period);
        let is_any = |words: &[Keyword]| words.iter().any(|word| is(Some(token), *word));
        if std::mem::take(&mut begins_item) && is_special_call(&written[at..]) {
            tokens.extend([Token::make_word(ROWS_FROM, None), Token::LParen].map(added));
            wraps = true;
        }
        tokens.push(token.clone());
        match token.token {
            Token::LParen | Token::LBracket => {
                let inner =
                    Nesting { is_wrapped: std::mem::take(&mut wraps), ..Nesting::default() };
                outer.push(std::mem::replace(&mut here, inner));
            }
            Token::RParen | Token::RBracket => {
                tokens.extend(here.is_wrapped.then(|| added(Token::RParen)));
                here = outer.pop().unwrap_or_default();
            }
            Token::Comma => begins_item = here.is_in_from,
            _ if is_any(&[SELECT, UPDATE, DELETE, MERGE]) => {
                here.is_statement = true;
                here.is_in_from = false;
            }
            _ if is_label => {}
            _ if is_any(&[FROM]) && here.is_statement && !is(before, DISTINCT) => {
                here.is_in_from = true;
                begins_item = true;
            }
            _ if is_any(&[JOIN, LATERAL]) => begins_item = true,
            _ if is_any(&AFTER_FROM) => here.is_in_from = false,
            _ => {}
        }
    }
}

/// Extracts each call's `AS (a int, b text)` and passes it to `note` as an aliased table, with the
/// call's location.
pub(super) fn columns(
    tokens: &mut Vec<TokenWithSpan>,
    mut note: impl FnMut(Location, Vec<TokenWithSpan>) -> SqlResult<()>,
) -> SqlResult<()> {
    let mut at = 0;
    while at < tokens.len() {
        at += 1;
        if !is_rows_from(&tokens[at - 1]) {
            continue;
        }
        let mut depth = 0usize;
        let mut call = None::<Location>;
        while let Some(token) = tokens.get(at) {
            match &token.token {
                Token::LParen => depth += 1,
                Token::RParen => depth = depth.saturating_sub(1),
                Token::Comma if depth == 1 => call = None,
                _ if depth == 1 && call.is_none() => call = Some(token.span.start),
                _ => {}
            }
            if depth == 0 {
                break;
            }
            let has_columns = depth == 1
                && is(Some(token), Keyword::AS)
                && tokens.get(at + 1).is_some_and(|next| next.token == Token::LParen);
            if let (true, Some(call)) = (has_columns, call) {
                note(call, take_columns(tokens, at))?;
                continue;
            }
            at += 1;
        }
    }
    Ok(())
}

/// Removes the column definition list at `at` and returns it as the tokens of an aliased table.
fn take_columns(tokens: &mut Vec<TokenWithSpan>, at: usize) -> Vec<TokenWithSpan> {
    let mut depth = 0usize;
    let ends = |token: &TokenWithSpan| {
        match token.token {
            Token::LParen => depth += 1,
            Token::RParen => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth == 0
    };
    let count = tokens[at + 1..].iter().position(ends).map_or(tokens.len() - at, |end| end + 2);
    let span = tokens[at].span;
    let name = || TokenWithSpan::new(Token::make_word("f", Some('"')), span);
    let mut table = vec![name(), TokenWithSpan::new(Token::make_keyword("AS"), span), name()];
    table.extend(tokens.drain(at..at + count).skip(1));
    table
}
