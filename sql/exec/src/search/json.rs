//! The terms of `jsonb` values. A scalar's term is a hash of its value and of the object keys above
//! it. Arrays add nothing to the path, because containment and lax paths look through them.

use sql_rows::row::encode_key_datum;
use sql_values::error::SqlResult;
use sql_values::types::json::{Json, Node, Step};
use sql_values::types::jsonpath::{Accessor, Expr, Operator};
use sql_values::types::{Datum, Numeric, SqlType};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::key::TermSpace;
use super::query::{MAX_DEPTH, Query};

const ROOT: u64 = 0;

/// Returns the term of a top-level key.
pub(super) fn key_term(key: &str) -> Vec<u8> {
    [b"k", key.as_bytes()].concat()
}

/// Returns the term of an `hstore` pair.
pub(super) fn pair_term(key: &str, value: Option<&str>) -> [u8; 9] {
    let tag = if value.is_some() { b's' } else { b'z' };
    scalar_term(below(ROOT, key), tag, value.unwrap_or_default().as_bytes())
}

fn below(path: u64, key: &str) -> u64 {
    xxh3_64_with_seed(key.as_bytes(), path)
}

fn scalar_term(path: u64, tag: u8, value: &[u8]) -> [u8; 9] {
    let mut term = [tag; 9];
    term[1..].copy_from_slice(&xxh3_64_with_seed(value, path).to_be_bytes());
    term
}

fn number_term(path: u64, number: Numeric) -> SqlResult<[u8; 9]> {
    let mut key = Vec::new();
    encode_key_datum(&mut key, SqlType::Numeric(None), &Datum::Numeric(number), false)?;
    Ok(scalar_term(path, b'n', &key))
}

pub(super) fn path_terms(json: Json<'_>, emit: &mut dyn FnMut(&[u8])) -> SqlResult<()> {
    let mut open = Vec::new();
    let mut path = ROOT;
    for step in json.steps() {
        match step {
            Step::Array(_) | Step::Object(_) => open.push(path),
            Step::End => path = open.pop().unwrap_or(ROOT),
            Step::Key(key) => path = below(open.last().copied().unwrap_or(ROOT), key),
            Step::Scalar(value) => emit(&match value.node() {
                Node::String(text) => scalar_term(path, b's', text.as_bytes()),
                Node::Number => number_term(path, value.number())?,
                Node::Bool(value) => scalar_term(path, b'b', &[u8::from(value)]),
                _ => scalar_term(path, b'z', &[]),
            }),
        }
    }
    Ok(())
}

/// Emits a term for each string that `?` finds.
pub(super) fn key_terms(json: Json<'_>, emit: &mut dyn FnMut(&[u8])) {
    let mut emit = |key: &str| emit(&key_term(key));
    match json.node() {
        Node::Object(members) => members.for_each(|(key, _)| emit(key)),
        Node::Array(elements) => elements.filter_map(Json::as_str).for_each(emit),
        Node::String(text) => emit(text),
        _ => {}
    }
}

/// Extracts the equality tests of an SQL/JSON path.
#[derive(Clone, Copy)]
pub(super) struct PathQuery<'s> {
    space: &'s TermSpace,
    /// The path of `@`, if it is known.
    current: Option<u64>,
    depth: usize,
}

impl<'s> PathQuery<'s> {
    pub(super) fn new(space: &'s TermSpace) -> Self {
        PathQuery { space, current: None, depth: 0 }
    }

    fn deeper(self) -> Option<Self> {
        (self.depth < MAX_DEPTH).then_some(PathQuery { depth: self.depth + 1, ..self })
    }

    /// Returns the path of an expression's items, if known. Adds its filters to `required`.
    fn follow(self, expr: &Expr, required: &mut Vec<Query>) -> Option<u64> {
        let (base, accessors) = match expr {
            Expr::Root => return Some(ROOT),
            Expr::Current => return self.current,
            Expr::Chain(base, accessors) => (base, accessors),
            _ => return None,
        };
        let inner = self.deeper()?;
        let mut path = inner.follow(base, required)?;
        for accessor in accessors {
            match accessor {
                Accessor::Key(key) => path = below(path, key),
                Accessor::AnyElement | Accessor::Elements(_) => {}
                Accessor::Filter(test) => {
                    required.push(PathQuery { current: Some(path), ..inner }.holds(test));
                }
                _ => return None,
            }
        }
        Some(path)
    }

    /// Returns a condition for the expression to yield an item.
    pub(super) fn exists(self, expr: &Expr) -> Query {
        let mut required = Vec::new();
        self.follow(expr, &mut required);
        Query::all(required)
    }

    /// Returns a condition for a predicate to be true.
    pub(super) fn holds(self, predicate: &Expr) -> Query {
        let Some(inner) = self.deeper() else { return Query::Unrestricted };
        match predicate {
            Expr::Exists(expr) => inner.exists(expr),
            Expr::Binary(Operator::And, a, b) => Query::all(vec![inner.holds(a), inner.holds(b)]),
            Expr::Binary(Operator::Or, a, b) => Query::any(vec![inner.holds(a), inner.holds(b)]),
            Expr::Binary(Operator::Equal, a, b) => {
                inner.equals(a, b).or_else(|| inner.equals(b, a)).unwrap_or(Query::Unrestricted)
            }
            _ => Query::Unrestricted,
        }
    }

    fn equals(self, expr: &Expr, constant: &Expr) -> Option<Query> {
        let mut required = Vec::new();
        let path = self.follow(expr, &mut required)?;
        let term = match constant {
            Expr::String(text) => scalar_term(path, b's', text.as_bytes()),
            Expr::Number(number) => number_term(path, number.clone()).ok()?,
            Expr::Bool(value) => scalar_term(path, b'b', &[u8::from(*value)]),
            Expr::Null => scalar_term(path, b'z', &[]),
            _ => return None,
        };
        required.push(Query::term(self.space, &term));
        Some(Query::all(required))
    }
}
