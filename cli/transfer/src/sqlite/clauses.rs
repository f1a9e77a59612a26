//! Finds the parts of a definition that SQLite's pragmas do not report.
//!
//! SQLite accepts many definitions that `sqlparser` does not, so only their tokens are used.

use std::fmt;

use sqlparser::dialect::SQLiteDialect;
use sqlparser::tokenizer::{Token, Tokenizer};

/// The tokens of an expression.
#[derive(Clone)]
pub(super) struct Fragment(pub Vec<Token>);

impl Fragment {
    pub(super) fn of(sql: &str) -> Option<Fragment> {
        Tokenizer::new(&SQLiteDialect {}, sql).tokenize().ok().map(Fragment)
    }
}

impl fmt::Display for Fragment {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|token| write!(out, "{token}"))
    }
}

/// Splits tokens into groups in parentheses and single tokens, without spaces and comments.
fn atoms(tokens: &[Token]) -> Vec<&[Token]> {
    let mut depth = 0_usize;
    let ends_atom = |token: &Token| {
        depth += usize::from(*token == Token::LParen);
        depth = depth.saturating_sub(usize::from(*token == Token::RParen));
        depth == 0
    };
    tokens.split_inclusive(ends_atom).filter(|it| !matches!(it, [Token::Whitespace(_)])).collect()
}

fn inside(atom: &[Token]) -> Option<&[Token]> {
    atom.strip_prefix(&[Token::LParen])?.strip_suffix(&[Token::RParen])
}

fn is_keyword(atom: &[Token], keyword: &str) -> bool {
    matches!(atom, [Token::Word(word)]
        if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(keyword))
}

fn name_of(atom: &[Token]) -> Option<String> {
    match atom {
        [Token::Word(word)] => Some(word.value.clone()),
        [Token::SingleQuotedString(name)] => Some(name.clone()),
        _ => None,
    }
}

/// Returns the atoms of each item in a statement's first list.
fn items(tokens: &[Token]) -> Option<Vec<Vec<&[Token]>>> {
    let list = atoms(atoms(tokens).into_iter().find_map(inside)?);
    Some(list.split(|atom| matches!(atom, [Token::Comma])).map(<[_]>::to_vec).collect())
}

#[derive(Clone, Default)]
pub(super) struct ColumnClauses {
    pub collation: Option<String>,
    pub generation: Option<Fragment>,
}

pub(super) struct Check {
    pub name: Option<String>,
    pub condition: Fragment,
}

#[derive(Default)]
pub(super) struct TableClauses {
    /// One for each column, followed by those of the table's constraints.
    pub items: Vec<ColumnClauses>,
    pub checks: Vec<Check>,
    /// For each foreign key in the order of the text, whether it is initially deferred.
    pub deferred: Vec<bool>,
    /// Some constraint ignores or replaces a row instead of failing.
    pub resolves_conflicts: bool,
}

impl TableClauses {
    pub(super) fn of(sql: &str) -> Option<TableClauses> {
        let (Fragment(tokens), mut found) = (Fragment::of(sql)?, TableClauses::default());
        for item in items(&tokens)? {
            let mut column = ColumnClauses::default();
            let atom = |at: usize| item.get(at).copied().unwrap_or_default();
            let is = |at: usize, keyword: &str| is_keyword(atom(at), keyword);
            for at in 0..item.len() {
                let group = || inside(atom(at + 1)).map(|tokens| Fragment(tokens.to_vec()));
                if is(at, "CHECK") {
                    let is_named = at >= 2 && is(at - 2, "CONSTRAINT");
                    let name = if is_named { name_of(atom(at - 1)) } else { None };
                    found.checks.push(Check { name, condition: group()? });
                } else if is(at, "AS") {
                    column.generation = group();
                } else if is(at, "COLLATE") {
                    column.collation = name_of(atom(at + 1));
                } else if is(at, "REFERENCES") {
                    found.deferred.push(false);
                } else if is(at, "DEFERRABLE")
                    && let Some(last) = found.deferred.last_mut()
                {
                    *last = is(at + 2, "DEFERRED") && !is(at.wrapping_sub(1), "NOT");
                } else if is(at, "ON") && is(at + 1, "CONFLICT") {
                    found.resolves_conflicts |= is(at + 2, "IGNORE") || is(at + 2, "REPLACE");
                }
            }
            found.items.push(column);
        }
        Some(found)
    }
}

#[derive(Default)]
pub(super) struct IndexClauses {
    /// Each key, without its collation and direction.
    pub keys: Vec<Fragment>,
    pub predicate: Option<Fragment>,
}

impl IndexClauses {
    pub(super) fn of(sql: &str) -> Option<IndexClauses> {
        let Fragment(tokens) = Fragment::of(sql)?;
        let mut keys = Vec::new();
        for mut item in items(&tokens)? {
            item.pop_if(|last| is_keyword(last, "ASC") || is_keyword(last, "DESC"));
            if item.len() > 2 && is_keyword(item[item.len() - 2], "COLLATE") {
                item.truncate(item.len() - 2);
            }
            keys.push(Fragment(item.concat()));
        }
        let start = tokens.chunks(1).position(|token| is_keyword(token, "WHERE"));
        Some(IndexClauses { keys, predicate: start.map(|at| Fragment(tokens[at + 1..].to_vec())) })
    }
}
