//! Evaluates a `tsquery` against a document.

use sql_values::stack::grow_stack;
use sql_values::types::tsquery::{Connective, Node, Term, TsQuery};
use sql_values::types::tsvector::TsVector;

/// A query up to this depth needs no additional stack.
const SHALLOW: u16 = 32;

/// A document, or an excerpt from one.
pub(super) trait Searchable {
    fn contains(&self, term: Term<'_>) -> bool;
    /// Returns the positions of a term in any order, or `None` if they were stripped.
    fn positions(&self, term: Term<'_>) -> Option<Vec<u32>>;
}

impl Searchable for TsVector<'_> {
    fn contains(&self, term: Term<'_>) -> bool {
        self.find(term.word, term.is_prefix).any(|lexeme| {
            let mut positions = lexeme.positions();
            positions.len() == 0 || positions.any(|position| term.accepts(position.weight()))
        })
    }

    fn positions(&self, term: Term<'_>) -> Option<Vec<u32>> {
        let mut found = Vec::new();
        for lexeme in self.find(term.word, term.is_prefix) {
            lexeme.positions().next()?;
            let accepted = lexeme.positions().filter(|position| term.accepts(position.weight()));
            found.extend(accepted.map(|position| position.number()));
        }
        Some(found)
    }
}

/// Returns whether a term stands for a lexeme, regardless of weights.
pub(super) fn names(term: Term<'_>, word: &[u8]) -> bool {
    if term.is_prefix { word.starts_with(term.word) } else { word == term.word }
}

/// The places where an operand of a phrase matches.
#[derive(Default)]
struct Matches {
    /// The ascending positions where the matches end.
    ends: Vec<u32>,
    /// True if the operand matches everywhere except at `ends`.
    is_negated: bool,
    /// The distance from the start of a match to its end.
    width: u32,
}

impl Matches {
    fn is_empty(&self) -> bool {
        self.ends.is_empty() && !self.is_negated
    }

    fn includes(&self, end: &u32) -> bool {
        self.ends.binary_search(end).is_ok() != self.is_negated
    }
}

fn ascending(mut positions: Vec<u32>) -> Vec<u32> {
    positions.sort_unstable();
    positions.dedup();
    positions
}

fn combine(connective: Connective, mut left: Matches, mut right: Matches) -> Matches {
    let [left_width, right_width] =
        [&left, &right].map(|side| if side.is_empty() { 0 } else { side.width });
    // A phrase aligns its operands one after the other. AND and OR align their starts.
    let (width, right_shift) = match connective {
        Connective::Phrase(distance) => (left_width + u32::from(distance) + right_width, 0),
        _ => (left_width.max(right_width), left_width.saturating_sub(right_width)),
    };
    left.ends.iter_mut().for_each(|end| *end += width - left_width);
    right.ends.iter_mut().for_each(|end| *end += right_shift);
    let holds = |a: bool, b: bool| if connective == Connective::Or { a || b } else { a && b };
    let is_negated = holds(left.is_negated, right.is_negated);
    let candidates = left.ends.iter().chain(&right.ends).copied();
    let ends =
        candidates.filter(|end| holds(left.includes(end), right.includes(end)) != is_negated);
    Matches { ends: ascending(ends.collect()), is_negated, width }
}

/// Returns `None` if the result depends on stripped positions.
fn locate(query: TsQuery<'_>, document: &dyn Searchable) -> Option<Matches> {
    match query.node() {
        Node::Empty => Some(Matches::default()),
        Node::Term(term) => {
            Some(Matches { ends: ascending(document.positions(term)?), ..Matches::default() })
        }
        Node::Not(operand) => locate(operand, document)
            .map(|found| Matches { is_negated: !found.is_negated, ..found }),
        Node::Binary(connective, left, right) => {
            let decides = |side: &Option<Matches>| {
                connective != Connective::Or && side.as_ref().is_some_and(Matches::is_empty)
            };
            let left = locate(left, document);
            let right = if decides(&left) { None } else { locate(right, document) };
            if decides(&left) || decides(&right) {
                return Some(Matches::default());
            }
            Some(combine(connective, left?, right?))
        }
    }
}

fn evaluate(query: TsQuery<'_>, document: &dyn Searchable) -> bool {
    match query.node() {
        Node::Empty => false,
        Node::Term(term) => document.contains(term),
        Node::Not(operand) => !evaluate(operand, document),
        Node::Binary(Connective::And, a, b) => evaluate(a, document) && evaluate(b, document),
        Node::Binary(Connective::Or, a, b) => evaluate(a, document) || evaluate(b, document),
        Node::Binary(..) => locate(query, document).is_some_and(|found| !found.is_empty()),
    }
}

/// Returns whether a document satisfies a query.
pub(super) fn satisfies(document: &dyn Searchable, query: TsQuery<'_>) -> bool {
    match query.depth() {
        ..=SHALLOW => evaluate(query, document),
        _ => grow_stack(|| evaluate(query, document)),
    }
}
