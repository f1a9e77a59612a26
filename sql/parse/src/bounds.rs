//! Bounds a statement's tree depth from its tokens, because parsing, binding, optimizing, executing
//! and dropping all recurse.
//!
//! Each parenthesis, bracket, CASE and prefix operator adds a nesting level. A chain of operators
//! forms a tree as deep as the chain is long, and a lower-precedence operator restarts the count
//! for its operands. So `a = 1 AND b = 2 OR …` counts all ORs, one AND and one comparison. The
//! estimate is at least the true depth and at most a small multiple of it.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::source_map::SourceMap;

/// How deeply parentheses, brackets and CASE may be nested.
pub const MAX_NESTING: usize = 1_000;

/// The parser's recursion limit. One nesting level takes several recursive calls.
pub(crate) const MAX_RECURSION: usize = 4 * MAX_NESTING;

/// Maximum depth of an operator chain, including its operands.
pub(crate) const MAX_CHAIN: usize = 21_000;

/// Maximum sum of all tokens' nesting depths. Bounds the time of passes that revisit a subtree from
/// every enclosing level.
const MAX_NESTED: usize = 30_000_000;

/// Maximum number of SELECTs and VALUES. Each takes kilobytes of syntax tree and more of plan.
const MAX_SELECTS: usize = 20_000;

/// Depth charged per UNION, which expands to several plan levels.
const UNION: usize = 4;
/// Depth charged per INTERSECT or EXCEPT, whose rows pass through every level in turn.
const DIFFERENCE: usize = 18;

/// Maximum number of parts in a qualified name. The binder accepts three.
const MAX_PARTS: usize = 100;

/// Maximum length of lists that the binder limits further: query clauses, column lists and function
/// arguments. Each item takes kilobytes of syntax tree, so long lists are rejected before parsing.
/// VALUES, IN and ARRAY are exempt.
const MAX_ITEMS: usize = 10_000;

/// The depth of the expressions between two parentheses.
#[derive(Default)]
struct Level {
    /// Opened by CASE, and not by a parenthesis.
    is_case: bool,
    /// Depth contributed by UNION, INTERSECT and EXCEPT.
    sets: usize,
    /// Commas so far, if the list is subject to [`MAX_ITEMS`].
    items: usize,
    counts: bool,
    /// The deepest of the expressions that have ended.
    deepest: usize,
    /// The current expression.
    expr: Chain,
}

/// An expression's operator counts by precedence: for the current operand, and the maximum so far.
#[derive(Default)]
struct Chain {
    ors: usize,
    ands: usize,
    ands_most: usize,
    others: usize,
    others_most: usize,
    /// The greatest depth of a parenthesized operand.
    inner: usize,
}

impl Chain {
    fn depth(&self) -> usize {
        self.ors + self.ands_most + self.others_most + self.inner
    }

    fn or(&mut self) {
        self.ors += 1;
        self.ands = 0;
        self.others = 0;
    }

    fn and(&mut self) {
        self.ands += 1;
        self.ands_most = self.ands_most.max(self.ands);
        self.others = 0;
    }

    fn other(&mut self) {
        self.others += 1;
        self.others_most = self.others_most.max(self.others);
    }
}

impl Level {
    fn depth(&self) -> usize {
        self.sets + self.deepest.max(self.expr.depth())
    }

    fn set_operation(&mut self, levels: usize) {
        self.next();
        self.sets += levels;
    }

    /// Ends the current expression and starts a sibling.
    fn next(&mut self) {
        self.deepest = self.deepest.max(self.expr.depth());
        self.expr = Chain::default();
    }
}

/// Refuses a statement whose trees would be too deep.
pub(crate) fn check(tokens: &[TokenWithSpan], source_map: &SourceMap) -> SqlResult<()> {
    let mut outer: Vec<Level> = Vec::new();
    let mut level = Level::default();
    // Consecutive prefix operators, each of which adds a level.
    let mut prefixes = 0;
    let mut nested = 0;
    let mut selects = 0;
    // Dots in the current name, and whether the previous token was a dot.
    let mut parts = 0;
    let mut is_open = false;
    // Whether the previous token was a name.
    let mut is_named = false;
    for token in tokens {
        nested += outer.len();
        prefixes = if is_prefix(&token.token) { prefixes + 1 } else { 0 };
        match &token.token {
            Token::Period => parts += 1,
            Token::Word(_) if is_open => {}
            _ => parts = 0,
        }
        is_open = token.token == Token::Period;
        if parts > MAX_PARTS {
            let text = "improper qualified name (too many dotted names)";
            let error = SqlError::new(SqlState::SYNTAX_ERROR, text);
            return Err(error.at_if(source_map.of_span(token.span)));
        }
        let was_named = std::mem::replace(&mut is_named, names(&token.token));
        match &token.token {
            Token::LParen => {
                outer.push(std::mem::replace(
                    &mut level,
                    Level { counts: was_named, ..Level::default() },
                ));
            }
            Token::LBracket => {
                // In `int[][]`, each pair of brackets nests the type.
                level.expr.other();
                outer.push(std::mem::take(&mut level));
            }
            Token::RParen | Token::RBracket => while close(&mut outer, &mut level) {},
            Token::Comma => {
                level.items += usize::from(level.counts);
                level.next();
            }
            Token::Word(word) if word.quote_style.is_none() => match word.keyword {
                Keyword::CASE => {
                    let case = Level { is_case: true, ..Level::default() };
                    outer.push(std::mem::replace(&mut level, case));
                }
                Keyword::END if level.is_case => {
                    close(&mut outer, &mut level);
                }
                Keyword::UNION => level.set_operation(UNION),
                Keyword::EXCEPT | Keyword::INTERSECT => level.set_operation(DIFFERENCE),
                Keyword::OR => level.expr.or(),
                Keyword::AND => level.expr.and(),
                keyword if begins_expression(keyword) => {
                    selects += usize::from(matches!(keyword, Keyword::SELECT | Keyword::VALUES));
                    level.counts = keyword != Keyword::VALUES;
                    level.items = 0;
                    level.next();
                }
                keyword if is_operator(keyword) => level.expr.other(),
                _ => {}
            },
            Token::Word(_)
            | Token::Number(..)
            | Token::SingleQuotedString(_)
            | Token::Placeholder(_)
            | Token::Period => {}
            _ => level.expr.other(),
        }
        let deep = outer.len() + prefixes > MAX_NESTING || level.depth() > MAX_CHAIN;
        let long = level.items >= MAX_ITEMS;
        if deep || long || nested > MAX_NESTED || selects > MAX_SELECTS {
            let error = if long { too_long() } else { too_complex() };
            return Err(match source_map.of_span(token.span) {
                Some(position) => error.at(position),
                None => error,
            });
        }
    }
    Ok(())
}

fn too_long() -> SqlError {
    let text = format!("lists can have at most {MAX_ITEMS} entries here");
    SqlError::new(SqlState::TOO_MANY_COLUMNS, text)
}

/// Returns to the enclosing level. True if the closed level was opened by CASE.
fn close(outer: &mut Vec<Level>, level: &mut Level) -> bool {
    let Some(mut before) = outer.pop() else { return false };
    before.expr.inner = before.expr.inner.max(level.depth() + 1);
    std::mem::replace(level, before).is_case
}

fn is_prefix(token: &Token) -> bool {
    match token {
        Token::Minus | Token::Plus | Token::CustomBinaryOperator(_) => true,
        Token::Word(word) => word.keyword == Keyword::NOT && word.quote_style.is_none(),
        _ => false,
    }
}

/// True if a parenthesis after this token opens a column or argument list rather than a value list,
/// as after a name or KEY.
fn names(token: &Token) -> bool {
    let Token::Word(word) = token else { return false };
    if word.quote_style.is_some() {
        return true;
    }
    let keyword = word.keyword;
    let any =
        matches!(keyword, Keyword::AND | Keyword::OR | Keyword::ANY | Keyword::ALL | Keyword::SOME);
    !any && !is_operator(keyword) && !begins_expression(keyword)
}

/// True for keywords that start an independent expression.
fn begins_expression(keyword: Keyword) -> bool {
    matches!(
        keyword,
        Keyword::SELECT
            | Keyword::FROM
            | Keyword::WHERE
            | Keyword::HAVING
            | Keyword::ON
            | Keyword::BY
            | Keyword::LIMIT
            | Keyword::OFFSET
            | Keyword::VALUES
            | Keyword::SET
            | Keyword::RETURNING
            | Keyword::WHEN
            | Keyword::THEN
            | Keyword::ELSE
    )
}

/// True for keyword operators.
fn is_operator(keyword: Keyword) -> bool {
    matches!(
        keyword,
        Keyword::NOT
            | Keyword::IS
            | Keyword::NOTNULL
            | Keyword::IN
            | Keyword::LIKE
            | Keyword::ILIKE
            | Keyword::SIMILAR
            | Keyword::BETWEEN
            | Keyword::AT
            | Keyword::COLLATE
            | Keyword::OPERATOR
            | Keyword::OVERLAPS
            | Keyword::XOR
            | Keyword::DIV
            | Keyword::RLIKE
            | Keyword::REGEXP
            | Keyword::PIVOT
            | Keyword::UNPIVOT
    )
}

/// Returns the error for a statement that is nested too deeply.
pub fn too_complex() -> SqlError {
    SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
        .hint("The statement is nested too deeply.")
}
