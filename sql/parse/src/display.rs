//! Formats stored expressions and view queries for display.
//!
//! The original text is preserved except for targeted edits. Stars and unqualified columns are
//! expanded when a view is created. On display, tables get their current names and clauses get
//! PostgreSQL's layout.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use sql_values::error::SqlResult;
use sql_values::memory::Pool;
use sqlparser::ast::{self, Spanned, TableFactor};
use sqlparser::tokenizer::{Location, Token, TokenWithSpan};

use crate::Name;
use crate::name::object;
use crate::source::{Source, Text};
use crate::source_map::SourceMap;
use crate::walk::{self, Node};

/// Text replacements: maps a one-based start character to the exclusive end and the new text.
pub type Edits = BTreeMap<u32, (u32, String)>;

/// The current names of a table and its columns.
#[derive(Clone, Debug, Default)]
pub struct CurrentNames {
    /// The table name as SQL text.
    pub name: String,
    /// The name that the query uses, if it differs.
    pub alias: Option<String>,
    /// The column names that the query uses, if any column has been renamed.
    pub columns: Vec<String>,
}

/// Applies edits to a text.
pub fn edited(text: &str, edits: &Edits) -> String {
    let bytes: Vec<usize> = text.char_indices().map(|(byte, _)| byte).collect();
    let byte_of = |character: u32| {
        let index = character.saturating_sub(1) as usize;
        bytes.get(index).copied().unwrap_or(text.len())
    };
    let (mut result, mut copied) = (String::with_capacity(text.len()), 0);
    for (from, (to, new)) in edits {
        let (start, end) = (byte_of(*from), byte_of(*to));
        // Skip an edit that starts inside an earlier one.
        if start >= copied {
            result.push_str(&text[copied..start]);
            result.push_str(new);
            copied = end.max(start);
        }
    }
    result.push_str(&text[copied..]);
    result
}

/// Collects edits for the table names in a tree.
struct Names<'a> {
    source_map: &'a SourceMap,
    edits: Edits,
    /// Names of WITH queries, which must not be treated as tables.
    queries: Vec<String>,
    table: &'a mut dyn FnMut(&Name) -> Option<CurrentNames>,
}

impl Names<'_> {
    fn put(&mut self, start: Location, end: Location, text: String) {
        if let (Some(from), Some(to)) = (self.source_map.at(start), self.source_map.at(end)) {
            self.edits.insert(from, (to, text));
        }
    }

    fn visit(&mut self, node: Node<'_>) -> ControlFlow<()> {
        if let Node::Query(query) = node {
            let ctes = query.with.iter().flat_map(|with| &with.cte_tables);
            self.queries.extend(ctes.map(|cte| crate::name::fold(&cte.alias.name)));
        }
        let Node::TableFactor(TableFactor::Table { name, alias, args: None, .. }) = node else {
            return ControlFlow::Continue(());
        };
        let Ok(written) = object(name, self.source_map) else { return ControlFlow::Continue(()) };
        if written.schema.is_none() && self.queries.contains(&written.name) {
            return ControlFlow::Continue(());
        }
        let Some(called) = (self.table)(&written) else { return ControlFlow::Continue(()) };
        let columns = match called.columns.as_slice() {
            [] => String::new(),
            columns => format!("({})", columns.join(", ")),
        };
        let mut text = called.name;
        match alias {
            None => {
                let alias = called.alias.or_else(|| {
                    let last = name.0.last().map(ToString::to_string);
                    last.filter(|_| !columns.is_empty())
                });
                text.extend(alias.map(|alias| format!(" {alias}{columns}")));
            }
            Some(alias) if alias.columns.is_empty() && !columns.is_empty() => {
                let end = alias.name.span.end;
                self.put(end, end, columns);
            }
            Some(_) => {}
        }
        let span = name.span();
        self.put(span.start, span.end, text);
        ControlFlow::Continue(())
    }
}

/// Replaces a statement's parameters, numbered from one, with literals.
pub fn with_literals(
    text: &str,
    literal: &mut dyn FnMut(usize) -> Option<String>,
) -> SqlResult<String> {
    let mut read = Text::read(text, 0, &mut Pool::new(usize::MAX).reserve())?;
    let Some((tokens, _)) = read.pieces.pop() else { return Ok(text.to_owned()) };
    let mut edits = Edits::new();
    for token in &tokens {
        let Token::Placeholder(name) = &token.token else { continue };
        let number = name.strip_prefix('$').and_then(|number| number.parse().ok());
        let edge = |location| read.source_map.at(location);
        if let Some(value) = number.and_then(&mut *literal)
            && let (Some(from), Some(to)) = (edge(token.span.start), edge(token.span.end))
        {
            edits.insert(from, (to, value));
        }
    }
    Ok(edited(text, &edits))
}

/// Formats a view's query, using current table names.
pub fn display_query(
    text: &str,
    table: &mut dyn FnMut(&Name) -> Option<CurrentNames>,
) -> SqlResult<String> {
    let query = crate::parse_query(text)?;
    let edits = names_in(&query.ast, &query.source_map, table);
    laid_out(&edited(text, &edits))
}

fn names_in(
    tree: &ast::Statement,
    source_map: &SourceMap,
    table: &mut dyn FnMut(&Name) -> Option<CurrentNames>,
) -> Edits {
    let mut names = Names { source_map, edits: Edits::new(), queries: Vec::new(), table };
    let _: ControlFlow<()> = walk::nodes(tree, |node| names.visit(node));
    names.edits
}

/// Clause keywords and PostgreSQL's formatting of each.
const CLAUSES: [(&str, &str); 13] = [
    ("from", "\n   FROM "),
    ("where", "\n  WHERE "),
    ("group by", "\n  GROUP BY "),
    ("having", "\n  HAVING "),
    ("window", "\n  WINDOW "),
    ("order by", "\n  ORDER BY "),
    ("limit", "\n LIMIT "),
    ("offset", "\n OFFSET "),
    ("fetch", "\n FETCH "),
    ("for update", "\n FOR UPDATE "),
    ("for no key update", "\n FOR NO KEY UPDATE "),
    ("for share", "\n FOR SHARE "),
    ("for key share", "\n FOR KEY SHARE "),
];

/// Queries that contain these keywords are not reformatted.
const COMBINED: [&str; 4] = ["union", "intersect", "except", "with"];

/// Formats a SELECT with one clause per line.
fn laid_out(text: &str) -> SqlResult<String> {
    let mut read = Text::read(text, 0, &mut Pool::new(usize::MAX).reserve())?;
    let plain = || format!(" {};", text.trim());
    let Some((tokens, _)) = read.pieces.pop() else { return Ok(plain()) };
    let is = |at: usize, words: &str| {
        words.split(' ').enumerate().all(|(ahead, word)| is_word(tokens.get(at + ahead), word))
    };
    if !is(0, "select") || (0..tokens.len()).any(|at| COMBINED.iter().any(|word| is(at, word))) {
        return Ok(plain());
    }
    let slice = |from: usize, to: usize| {
        let byte = |location| read.source_map.byte_at(text, location);
        match (tokens.get(from), tokens.get(to.wrapping_sub(1))) {
            (Some(first), Some(last)) if from < to => {
                text.get(byte(first.span.start)..byte(last.span.end)).unwrap_or_default()
            }
            _ => "",
        }
    };
    let mut result = String::from(" SELECT ");
    let (mut start, mut depth, mut at, mut clause) = (1, 0usize, 1, "select");
    while at < tokens.len() {
        match tokens[at].token {
            Token::LParen | Token::LBracket => depth += 1,
            Token::RParen | Token::RBracket => depth = depth.saturating_sub(1),
            Token::Comma if depth == 0 && clause == "select" => {
                result.push_str(slice(start, at));
                result.push_str(",\n    ");
                start = at + 1;
            }
            _ if depth == 0 && clause == "select" && is(at, "as") => {
                result.push_str(slice(start, at));
                result.push_str(" AS ");
                start = at + 1;
            }
            _ if depth == 0 => {
                // The FROM in IS DISTINCT FROM does not start a clause.
                let found = CLAUSES.iter().find(|(words, _)| is(at, words));
                let found = found.filter(|_| !is_word(tokens.get(at - 1), "distinct"));
                if let Some((words, before)) = found {
                    result.push_str(&in_clause(clause, slice(start, at)));
                    result.push_str(before);
                    clause = words;
                    at += words.split(' ').count();
                    start = at;
                    continue;
                }
            }
            _ => {}
        }
        at += 1;
    }
    result.push_str(&in_clause(clause, slice(start, tokens.len())));
    result.push(';');
    Ok(result)
}

/// Parenthesizes WHERE and HAVING conditions.
fn in_clause(clause: &str, text: &str) -> String {
    let is_condition = matches!(clause, "where" | "having");
    let is_bare = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.".contains(&byte));
    match is_condition && !is_bare && !is_enclosed(text) {
        true => format!("({text})"),
        false => text.to_owned(),
    }
}

/// Rewrites the types in casts to PostgreSQL's canonical names.
pub fn with_type_names(text: &str) -> SqlResult<String> {
    if !text.contains("::") {
        return Ok(text.to_owned());
    }
    let mut read = Text::read(text, 0, &mut Pool::new(usize::MAX).reserve())?;
    let Some((tokens, _)) = read.pieces.pop() else { return Ok(text.to_owned()) };
    let mut edits = Edits::new();
    for start in 1..tokens.len() {
        if tokens[start - 1].token != Token::DoubleColon {
            continue;
        }
        // The longest text that is a type.
        let found = (1..=LONGEST_TYPE).rev().find_map(|count| {
            let (first, last) = (tokens.get(start)?, tokens.get(start + count - 1)?);
            let byte = |location| read.source_map.byte_at(text, location);
            let slice = text.get(byte(first.span.start)..byte(last.span.end))?;
            let ty = Source::parse_all(slice, "a type", |parser| parser.parse_data_type()).ok()?;
            let ty = crate::types::resolve(&ty).ok()?;
            let edge = |location| read.source_map.at(location);
            Some((edge(first.span.start)?, edge(last.span.end)?, ty))
        });
        // The standard name may mean another type: `character` is `bpchar` of length one.
        if let Some((from, to, ty)) = found
            // Without its schema, the name of a geometric type may mean a user's type.
            && !ty.element().unwrap_or(ty).is_geometric()
            && crate::parse_type(&ty.name()).is_ok_and(|named| named == ty)
            && !text[read.source_map.byte_of(text, to)..].starts_with('.')
        {
            edits.insert(from, (to, ty.name()));
        }
    }
    Ok(edited(text, &edits))
}

/// The token count of the longest type name, `timestamp(3) with time zone[]`.
const LONGEST_TYPE: usize = 9;

/// Strips an expression's outer parentheses.
pub fn without_parentheses(text: &str) -> &str {
    let mut text = text.trim();
    while is_enclosed(text) {
        text = text[1..text.len() - 1].trim();
    }
    text
}

/// True if one pair of parentheses certainly encloses the whole text.
fn is_enclosed(text: &str) -> bool {
    let (mut depth, mut quote) = (0, None);
    let closes = text.char_indices().find_map(|(at, c)| {
        match c {
            _ if quote.is_some() => quote = quote.filter(|quote| *quote != c),
            '\'' | '"' => quote = Some(c),
            '(' => depth += 1,
            ')' => depth -= 1,
            _ => {}
        }
        (depth == 0).then_some(at)
    });
    // The scan does not understand backslash escapes or dollar quotes, so be conservative.
    text.starts_with('(') && !text.contains(['\\', '$']) && closes == Some(text.len() - 1)
}

fn is_word(token: Option<&TokenWithSpan>, word: &str) -> bool {
    matches!(token.map(|token| &token.token),
        Some(Token::Word(found)) if found.quote_style.is_none() && found.value.eq_ignore_ascii_case(word))
}
