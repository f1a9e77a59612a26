//! Recognizes the conditions that terms alone decide.

use sql_plan::search::{SearchOperator as O, TermKind as K};
use sql_values::types::tsquery::{Connective, Node, TsQuery};
use sql_values::types::{Datum, SqlType};

use super::key::MAX_TERM_BYTES;
use super::query::MAX_DEPTH;

/// The term of a shorter string is not truncated, even if every byte is escaped.
const MAX_TEXT_BYTES: usize = MAX_TERM_BYTES / 2 - 8;

/// True if only rows that satisfy `column operator value` match [`super::of_condition`].
pub(crate) fn is_exact((kind, ty): (K, SqlType), operator: O, value: &Datum) -> bool {
    let are_whole = |all: &[Datum]| !all.is_empty() && all.iter().all(has_own_term);
    match (kind, operator, value) {
        (K::Lexemes, O::Matches, Datum::Packed(_, bytes)) => {
            is_boolean(TsQuery::of(bytes), 0) && needs_term(TsQuery::of(bytes))
        }
        (K::Elements, O::Contains | O::Overlaps, Datum::Array(all)) => {
            use SqlType as T;
            matches!(
                ty.element(),
                Some(T::Int2 | T::Int4 | T::Int8 | T::Uuid | T::Text | T::Varchar(_))
            ) && are_whole(all)
        }
        (K::JsonPathsAndKeys | K::Pairs, O::HasKey, Datum::Text(_)) => has_own_term(value),
        (K::JsonPathsAndKeys | K::Pairs, O::HasAnyKey | O::HasAllKeys, Datum::Array(all)) => {
            are_whole(all)
        }
        _ => false,
    }
}

fn has_own_term(value: &Datum) -> bool {
    match value {
        Datum::Text(text) => text.len() < MAX_TEXT_BYTES,
        other => !other.is_null(),
    }
}

/// True for AND and OR over terms and negated terms. Entries have no weights or positions.
fn is_boolean(query: TsQuery<'_>, depth: usize) -> bool {
    match query.node() {
        Node::Term(term) => term.weights == 0 && (1..MAX_TEXT_BYTES).contains(&term.word.len()),
        Node::Binary(Connective::And | Connective::Or, left, right) => {
            depth < MAX_DEPTH && is_boolean(left, depth + 1) && is_boolean(right, depth + 1)
        }
        Node::Not(inner) => matches!(inner.node(), Node::Term(_)) && is_boolean(inner, depth),
        Node::Empty | Node::Binary(..) => false,
    }
}

/// True if a match of a boolean query has an entry. Otherwise it could not be told from NULL.
fn needs_term(query: TsQuery<'_>) -> bool {
    match query.node() {
        Node::Term(_) => true,
        Node::Binary(Connective::Or, left, right) => needs_term(left) && needs_term(right),
        Node::Binary(_, left, right) => needs_term(left) || needs_term(right),
        Node::Empty | Node::Not(_) => false,
    }
}
