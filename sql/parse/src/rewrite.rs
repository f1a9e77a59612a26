//! Rewrites syntax that sqlparser lacks into equivalent syntax that it accepts.

use sql_values::types::{SqlType, geometry};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::dialect::subquery::is_word;
use super::parts::is;

/// The marker key that represents GROUP BY DISTINCT.
pub(super) const DISTINCT_SETS: &str = "distinct sets";

/// The marker columns that represent OLD and NEW in RETURNING WITH.
pub(super) const ROW_VERSIONS: [&str; 2] = ["old row", "new row"];

/// Flattens nested GROUPING SETS, drops the redundant ALL, and turns DISTINCT into a leading marker
/// key ([`DISTINCT_SETS`]).
pub(super) fn grouping(tokens: &mut Vec<TokenWithSpan>) {
    // For each open parenthesis: whether it belongs to GROUPING SETS, and whether it is dropped.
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
            let mark = [Token::make_word(DISTINCT_SETS, None), Token::Comma];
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

/// Rewrites `FETCH FIRST (a + 1) ROWS` as `LIMIT (a + 1) FETCH FIRST ROWS`, because sqlparser
/// accepts only a constant count.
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
    // For each open parenthesis, the tokens to emit after it closes.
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

/// Rewrites `COLLATION FOR (x)` as `pg_collation_for(x)`.
pub(super) fn collation_for(tokens: &mut Vec<TokenWithSpan>) {
    let is_it = |three: &[TokenWithSpan]| {
        is(three.first(), Keyword::COLLATION)
            && is(three.get(1), Keyword::FOR)
            && three[2].token == Token::LParen
    };
    if !tokens.windows(3).any(is_it) {
        return;
    }
    let written = std::mem::take(tokens);
    let mut at = 0;
    while let Some(token) = written.get(at) {
        let is_call = written.get(at..at + 3).is_some_and(is_it);
        tokens.push(match is_call {
            true => TokenWithSpan::new(Token::make_word("pg_collation_for", None), token.span),
            false => token.clone(),
        });
        at += 1 + usize::from(is_call);
    }
}

/// Adds a one-row FROM clause to a SELECT with neither columns nor FROM. sqlparser accepts an empty
/// select list only before FROM.
pub(super) fn empty_lists(tokens: &mut Vec<TokenWithSpan>) {
    use Keyword::*;
    const BEHIND: [Keyword; 10] =
        [UNION, INTERSECT, EXCEPT, WHERE, GROUP, HAVING, ORDER, LIMIT, OFFSET, FETCH];
    // SELECT after AS is a column alias, unless it is the first SELECT, as in CREATE VIEW.
    let first = tokens.iter().position(|token| is(Some(token), SELECT));
    let is_empty = |tokens: &[TokenWithSpan], at: usize| {
        let is_name = |before: &TokenWithSpan| {
            before.token == Token::Period || is(Some(before), AS) && first != Some(at)
        };
        let ends = |next: &TokenWithSpan| {
            next.token == Token::RParen || BEHIND.iter().any(|word| is(Some(next), *word))
        };
        is(tokens.get(at), SELECT)
            && tokens.get(at + 1).is_none_or(ends)
            && !tokens[..at].last().is_some_and(is_name)
    };
    if !(0..tokens.len()).any(|at| is_empty(tokens, at)) {
        return;
    }
    let written = std::mem::take(tokens);
    for (at, token) in written.iter().enumerate() {
        tokens.push(token.clone());
        if is_empty(&written, at) {
            let [from, values, named] = ["FROM", "VALUES", "AS"].map(Token::make_keyword);
            let one = Token::Number("1".into(), false);
            let name = Token::make_word("no columns", Some('"'));
            let open = || Token::LParen;
            let close = || Token::RParen;
            let row = [from, open(), values, open(), one, close(), close(), named, name.clone()];
            // Its column must not hide a `column1` of an outer query.
            tokens.extend(
                row.into_iter()
                    .chain([open(), name, close()])
                    .map(|made| TokenWithSpan::new(made, token.span)),
            );
        }
    }
}

/// Inserts the function's name as the missing table alias in `f(…) AS (a int)`.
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
    // These statements have options of the form `name 'value'`, and no expressions.
    let objects =
        [Keyword::DATABASE, Keyword::ROLE, Keyword::USER, Keyword::GROUP, Keyword::EXTENSION];
    let has_options =
        first == Some(Keyword::CREATE) && objects.iter().any(|word| is(tokens.get(1), *word));
    let names_tenant = first == Some(Keyword::DELETE) && !is(tokens.get(1), Keyword::FROM);
    if has_options || names_tenant {
        return;
    }
    // Other statements may have such options too, but none is named like a geometric type, or like a
    // basic one with quotes or a schema.
    let is_query = first.is_some_and(|first| reads.contains(&first));
    let is_type = |before: &[TokenWithSpan]| {
        let Some((last, rest)) = before.split_last() else { return false };
        let Token::Word(word) = &last.token else { return false };
        let is_qualified = rest.last().is_some_and(|it| it.token == Token::Period);
        geometry::TYPES.iter().any(|ty| word.value.eq_ignore_ascii_case(ty.def().name))
            || (word.quote_style.is_some() || is_qualified)
                && SqlType::from_typname(&word.value).is_some()
    };
    let mut at = 1;
    while at < tokens.len() {
        let is_name = |token: &Token| {
            matches!(token, Token::Word(word)
                if matches!(word.keyword, Keyword::NoKeyword | Keyword::NAME))
        };
        let is_constant = matches!(tokens[at].token, Token::SingleQuotedString(_));
        if is_constant && is_name(&tokens[at - 1].token) && (is_query || is_type(&tokens[..at])) {
            let mut from = at - 1;
            while from >= 2 && tokens[from - 1].token == Token::Period {
                from -= 2;
            }
            let follows_name = from > 0 && is_name(&tokens[from - 1].token);
            if !follows_name {
                let constant = tokens.remove(at);
                // The name now comes last, and a text that ends with it must include the constant.
                tokens[at - 1].span.end = constant.span.end;
                let cast = TokenWithSpan::new(Token::DoubleColon, tokens[from].span);
                tokens.splice(from..from, [constant, cast]);
                at += 1;
            }
        }
        at += 1;
    }
}

/// True if a MERGE starts at this token.
fn starts_merge(tokens: &[TokenWithSpan], at: usize) -> bool {
    is(tokens.get(at), Keyword::MERGE) && (at == 0 || is(tokens.get(at + 1), Keyword::INTO))
}

/// Prepares each MERGE of a statement for sqlparser.
pub(super) fn merged(tokens: &mut Vec<TokenWithSpan>) {
    let mut has_merge = false;
    for at in (0..tokens.len()).rev() {
        if starts_merge(tokens, at) {
            has_merge = true;
            merge_source(tokens, at);
        }
    }
    if !has_merge {
        return;
    }
    defaults(tokens);
    // SOURCE and TARGET are keywords only after MATCHED BY.
    for at in 2..tokens.len() {
        if is(tokens.get(at - 2), Keyword::MATCHED)
            && is(tokens.get(at - 1), Keyword::BY)
            && let Token::Word(word) = &tokens[at].token
            && word.quote_style.is_none()
        {
            let keyword = Token::make_keyword(&word.value);
            tokens[at].token = keyword;
        }
    }
}

/// Parenthesizes a join in MERGE's USING clause. The last ON is MERGE's own condition.
fn merge_source(tokens: &mut Vec<TokenWithSpan>, start: usize) {
    let mut depth = 0;
    let mut using = None;
    let mut on = None;
    let mut joins = false;
    for (at, token) in tokens.iter().enumerate().skip(start + 1) {
        match &token.token {
            Token::LParen => depth += 1,
            Token::RParen if depth == 0 => break,
            Token::RParen => depth -= 1,
            _ if starts_merge(tokens, at) => break,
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

/// Rewrites `RETURNING WITH (OLD AS o, NEW AS n)` as leading list items that label the markers
/// [`ROW_VERSIONS`].
pub(super) fn returning_aliases(tokens: &mut Vec<TokenWithSpan>) {
    let mut at = 0;
    while at + 2 < tokens.len() {
        at += 1;
        if !is(tokens.get(at - 1), Keyword::RETURNING)
            || !is(tokens.get(at), Keyword::WITH)
            || tokens[at + 1].token != Token::LParen
        {
            continue;
        }
        let mut items = Vec::new();
        let mut is_closed = false;
        while !is_closed
            && let [version, as_keyword, alias, end, ..] = &tokens[at + 2 + items.len()..]
            && let Some(which) = ["old", "new"].iter().position(|name| {
                matches!(&version.token, Token::Word(word)
                    if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(name))
            })
            && is(Some(as_keyword), Keyword::AS)
            && matches!(alias.token, Token::Word(_))
            && matches!(end.token, Token::Comma | Token::RParen)
        {
            is_closed = end.token == Token::RParen;
            items.extend([
                TokenWithSpan::new(Token::make_word(ROW_VERSIONS[which], None), version.span),
                as_keyword.clone(),
                alias.clone(),
                TokenWithSpan::new(Token::Comma, end.span),
            ]);
        }
        if is_closed {
            let clause = at..at + 2 + items.len();
            tokens.splice(clause, items);
        }
    }
}

/// Rewrites MERGE's `INSERT DEFAULT VALUES` as `INSERT VALUES (DEFAULT)`. The omitted columns take
/// their defaults too.
fn defaults(tokens: &mut Vec<TokenWithSpan>) {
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
