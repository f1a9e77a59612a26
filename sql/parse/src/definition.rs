//! Writes the binder's decisions into the text of a definition, which makes it bound SQL.

use std::collections::BTreeMap;
use std::ops::Range;

use sql_values::error::{SqlError, SqlResult};
use sql_values::identifier::quoted_identifier;
use sql_values::memory::Pool;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::dialect::operators::is_operator;
use crate::name::fold_text;
use crate::source::{Source, Text};
use crate::source_map::SourceMap;
use crate::statement::Expression;

/// A decision about the token or dotted name at one position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// The string constant has this value.
    Constant(String),
    /// The string constant is this OID, of the named `reg` type.
    Oid(u32, String),
    /// The string constant is this array of OIDs, whose elements have the named `reg` type.
    Oids(String, String),
    /// The string constant stands for this parenthesized expression.
    Expression(String),
    /// The type or collation has this qualifier.
    Object(String),
    /// The function has this qualifier and this name.
    Function(String, String),
    /// The column needs no table name.
    Column,
    /// The field has this name.
    Field(String),
    /// The star of `(row).*` stands for these fields.
    Fields(Vec<String>),
    /// These user-defined operators are here or just before. Each has its symbol, its qualifier and,
    /// unless it is infix, the number of equal symbols that its operand begins with.
    Operators(Vec<(String, String, Option<usize>)>),
}

/// The alias of a function in FROM, with one name for each of its columns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FunctionAlias {
    /// The position of the written alias, or else of the function's name. For `unnest`, it may be
    /// that of the first argument.
    pub position: u32,
    /// True if the text has an alias, which this one replaces.
    pub is_written: bool,
    /// The name of the FROM item.
    pub name: String,
    /// The names of its columns.
    pub columns: Vec<String>,
}

impl FunctionAlias {
    /// Returns the tokens that the alias replaces, given the token at its position.
    fn place(&self, tokens: &[TokenWithSpan], at: usize) -> Range<usize> {
        let is_open = |at: &usize| tokens.get(*at).is_some_and(|it| it.token == Token::LParen);
        let after_list = |open: usize| {
            let mut depth = 0usize;
            let close = (open..tokens.len()).find(|at| {
                match tokens[*at].token {
                    Token::LParen => depth += 1,
                    Token::RParen => depth = depth.saturating_sub(1),
                    _ => {}
                }
                depth == 0
            });
            close.map_or(tokens.len(), |close| close + 1)
        };
        if self.is_written {
            return at..if is_open(&(at + 1)) { after_list(at + 1) } else { at + 1 };
        }
        let is = |at: usize, word: &str| name_of(tokens.get(at)).is_some_and(|name| name == word);
        let is_unnest = |open: &usize| is_open(open) && is(open - 1, "unnest");
        let is_at_argument =
            self.name == "unnest" && !is(at, "rows") && !is(at, "unnest") && !is(at + 2, "unnest");
        let has = |at: usize, token: Token| tokens.get(at).is_some_and(|it| it.token == token);
        let mut end = at + 1;
        while has(end, Token::Period) {
            end += 2;
        }
        if !is_at_argument && !is(at, "rows") && !is_open(&end) {
            // A table, which may be written as `t *` or `ONLY (t)`.
            let is_enclosed = at > 1 && is_open(&(at - 1)) && is(at - 2, "only");
            end += usize::from(is_enclosed || has(end, Token::Mul));
            return end..end;
        }
        let open = match is_at_argument {
            true => (1..at).rfind(is_unnest),
            false => (at..tokens.len()).find(is_open),
        };
        let end = after_list(open.unwrap_or(at));
        let end = if is(end, "with") && is(end + 1, "ordinality") { end + 2 } else { end };
        end..end
    }
}

/// Precedes bound SQL where DDL expects an expression that a user wrote.
const COPIED: &str = "/*bound*/";

/// Marks a stored expression that DDL copies to another object. Binding it as a new definition
/// then keeps its calls, whatever overloads have been created since.
pub fn as_copied(text: &str) -> String {
    format!("{COPIED}{}", crate::display::without_parentheses(text))
}

/// Parses an expression from a user's statement, without source positions.
pub fn parse_written_expression(text: &str) -> SqlResult<Expression> {
    Source::expression(text, SourceMap::unplaced(!text.starts_with(COPIED)))
}

/// Parses an expression and keeps the positions of its tokens.
pub fn parse_placed_expression(text: &str) -> SqlResult<Expression> {
    let mut source_map = SourceMap::of(text, 0);
    source_map.is_written = !text.starts_with(COPIED);
    for (tokens, _) in Text::read(text, 0, &mut Pool::new(usize::MAX).reserve())?.pieces {
        source_map.record_operators(&tokens);
    }
    Source::expression(text, source_map)
}

fn string_value(token: &Token) -> Option<&str> {
    match token {
        Token::SingleQuotedString(value)
        | Token::EscapedStringLiteral(value)
        | Token::UnicodeStringLiteral(value) => Some(value),
        Token::DollarQuotedString(string) => Some(&string.value),
        _ => None,
    }
}

fn name_of(token: Option<&TokenWithSpan>) -> Option<String> {
    match &token?.token {
        Token::Word(word) => Some(fold_text(&word.value, word.quote_style.is_some())),
        _ => None,
    }
}

/// Returns where the row begins in tokens that end in `(row).`, `t.rows[1].` or the like.
fn start_of_row(tokens: &[TokenWithSpan]) -> usize {
    let mut depth = 0usize;
    let start = (1..tokens.len()).rfind(|at| {
        match tokens[*at].token {
            Token::RParen | Token::RBracket => depth += 1,
            Token::LParen | Token::LBracket => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth == 0
            && matches!(tokens[*at].token, Token::LParen | Token::Word(_))
            && tokens[at - 1].token != Token::Period
    });
    start.unwrap_or(0)
}

/// True if a token follows an operator, or a parenthesis other than that of `OPERATOR(…)`.
fn begins_operand(tokens: &[TokenWithSpan], at: usize) -> bool {
    let before = |count: usize| tokens.get(at.checked_sub(count)?);
    let is_named = name_of(before(2)).is_some_and(|word| word == "operator");
    before(1).is_some_and(|it| is_operator(&it.token) || it.token == Token::LParen && !is_named)
}

/// Returns the bound form of each user-defined operator, by its first token, with its last token.
fn bound_operators(
    tokens: &[TokenWithSpan],
    source_map: &SourceMap,
    resolutions: &BTreeMap<u32, Resolution>,
) -> SqlResult<BTreeMap<usize, (String, usize)>> {
    let mut found = BTreeMap::new();
    for (position, resolution) in resolutions {
        let Resolution::Operators(operators) = resolution else { continue };
        let mut end = tokens.partition_point(|it| source_map.of_span(it.span) <= Some(*position));
        // The position may be that of the keyword in `OPERATOR(schema.symbol)`.
        if end > 0 && name_of(tokens.get(end - 1)).is_some_and(|word| word == "operator") {
            end = tokens.len().min(end + 4);
        }
        for (symbol, qualifier, skipped) in operators {
            let is_it = |at: &usize| {
                is_operator(&tokens[*at].token)
                    && tokens[*at].token.to_string() == *symbol
                    // In `a - -1`, the sign lies nearer to the position.
                    && !(skipped.is_none() && begins_operand(tokens, *at))
            };
            let at = (0..end).rev().filter(is_it).nth(skipped.unwrap_or(0)).ok_or_else(|| {
                SqlError::unsupported(format!(
                    "operator {symbol} at this place in a stored definition"
                ))
            })?;
            let is_keyword = |before: &usize| {
                at.checked_sub(*before).is_some_and(|first| {
                    name_of(tokens.get(first)).is_some_and(|word| word == "operator")
                        && tokens[first + 1].token == Token::LParen
                        && tokens.get(at + 1).is_some_and(|it| it.token == Token::RParen)
                })
            };
            // The keyword's case selects the precedence (`dialect::operators`).
            let (first, keyword, last) = match [2, 4].into_iter().find(is_keyword) {
                Some(before) => (at - before, "OPERATOR", at + 1),
                None => (at, " operator", at),
            };
            found.insert(first, (format!("{keyword}({qualifier}.{symbol})"), last));
        }
    }
    Ok(found)
}

/// Applies resolutions, which are keyed by character position, and aliases. Also removes comments
/// and gives every string the plain form.
pub fn with_resolutions(
    text: &str,
    resolutions: &BTreeMap<u32, Resolution>,
    aliases: &[FunctionAlias],
) -> SqlResult<String> {
    let mut read = Text::read(text, 0, &mut Pool::new(usize::MAX).reserve())?;
    let Some((tokens, _)) = read.pieces.pop() else { return Ok(text.to_owned()) };
    let start = |at: usize| read.source_map.byte_at(text, tokens[at].span.start);
    let end = |at: usize| read.source_map.byte_at(text, tokens[at].span.end);
    let is = |at: usize, token: Token| tokens.get(at).is_some_and(|found| found.token == token);
    let literal = |value: &str| format!("'{}'", value.replace('\'', "''"));
    // The text that follows a token, and the token at which copying resumes.
    let mut appended = BTreeMap::new();
    for alias in aliases {
        let is_it = |it: &TokenWithSpan| read.source_map.of_span(it.span) == Some(alias.position);
        let Some(at) = tokens.iter().position(is_it) else { continue };
        let columns: Vec<_> = alias.columns.iter().map(|name| quoted_identifier(name)).collect();
        let mut text = format!(" {}", quoted_identifier(&alias.name));
        if !columns.is_empty() {
            text += &format!(" ({})", columns.join(", "));
        }
        let place = alias.place(&tokens, at);
        appended.insert(place.start.saturating_sub(1), (text, place.end));
    }
    let mut operators = bound_operators(&tokens, &read.source_map, resolutions)?;
    let mut result = String::with_capacity(text.len());
    let mut copied = 0;
    let mut at = 0;
    // The offset in `result` of each token.
    let mut offsets = Vec::with_capacity(tokens.len());
    while at < tokens.len() {
        let from = start(at).max(copied);
        let gap = &text[copied..from];
        if gap != COPIED || copied > 0 {
            result.push_str(if gap.trim().is_empty() { gap } else { " " });
        }
        offsets.resize(at + 1, result.len());
        let mut last = at;
        while is(last + 1, Token::Period) && name_of(tokens.get(last + 2)).is_some() {
            last += 2;
        }
        let name = name_of(tokens.get(last));
        let label = name.as_deref().map(quoted_identifier);
        let resolution =
            read.source_map.of_span(tokens[at].span).and_then(|at| resolutions.get(&at));
        let (new, last) = match (resolution, label) {
            _ if let Some(operator) = operators.remove(&at) => operator,
            (Some(Resolution::Constant(value)), None) => (literal(value), at),
            (Some(Resolution::Expression(new)), None) => (new.clone(), at),
            (Some(Resolution::Oid(oid, ty)), None) => {
                let has_cast = is(at + 1, Token::DoubleColon)
                    && name_of(tokens.get(at + 2)).as_ref() == Some(ty);
                (format!("'{oid}'::{ty}"), if has_cast { at + 2 } else { at })
            }
            (Some(Resolution::Oids(oids, ty)), None) => {
                let has_cast = is(at + 1, Token::DoubleColon)
                    && name_of(tokens.get(at + 2)).as_ref() == Some(ty)
                    && is(at + 3, Token::LBracket)
                    && is(at + 4, Token::RBracket);
                (format!("'{oids}'::{ty}[]"), if has_cast { at + 4 } else { at })
            }
            (Some(Resolution::Field(new)), Some(_)) => (quoted_identifier(new), at),
            (Some(Resolution::Fields(names)), None) => {
                let row = &result[offsets[start_of_row(&tokens[..at])]..];
                let names: Vec<_> = names.iter().map(|name| quoted_identifier(name)).collect();
                (names.join(&format!(", {row}")), at)
            }
            (Some(Resolution::Column), Some(label)) => (label, last),
            (Some(Resolution::Object(qualifier)), Some(label)) => {
                (format!("{qualifier}.{label}"), last)
            }
            (Some(Resolution::Function(qualifier, called)), Some(label))
                if name.as_ref() == Some(called) =>
            {
                match is(last + 1, Token::LParen) {
                    true => (format!("{qualifier}.{label}"), last),
                    // `t.f` calls `f(t.*)`.
                    false => (format!("{qualifier}.{label}({}*)", &text[from..start(last)]), last),
                }
            }
            _ => match string_value(&tokens[at].token) {
                Some(value) => (literal(value), at),
                // The tokenizer has reduced a number such as `0x1f` to decimal digits.
                None if let Token::Number(digits, false) = &tokens[at].token => {
                    (digits.clone(), at)
                }
                None => (text[from..end(at).max(from)].to_owned(), at),
            },
        };
        result.push_str(&new);
        copied = end(last).max(from);
        at = last + 1;
        if let Some((alias, next)) = appended.get(&last) {
            result.push_str(alias);
            copied = end(next - 1).max(copied);
            at = *next;
        }
    }
    Ok(result)
}
