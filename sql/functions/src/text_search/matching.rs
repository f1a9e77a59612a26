//! Evaluates a `tsquery` against a document.

use sql_values::error::SqlResult;
use sql_values::stack::grow_stack;
use sql_values::types::tsquery::{Connective, Node, Term, TsQuery};
use sql_values::types::tsvector::TsVector;

use crate::EvalContext;

/// A query up to this depth needs no additional stack.
const SHALLOW: u16 = 32;

/// Lexemes or positions that are examined in one work unit.
const PER_UNIT: usize = 32;

/// A document, or an excerpt from one.
pub(super) trait Searchable {
    /// Returns the number of entries that the lookup of a term examines.
    fn cost(&self, term: Term<'_>) -> usize;
    fn contains(&self, term: Term<'_>) -> bool;
    /// Returns the positions of a term in any order, or `None` if they were stripped.
    fn positions(&self, term: Term<'_>) -> Option<Vec<u32>>;
}

impl Searchable for TsVector<'_> {
    fn cost(&self, term: Term<'_>) -> usize {
        // A prefix can stand for every lexeme.
        self.find(term.word, term.is_prefix).map(|lexeme| 1 + lexeme.positions().len()).sum()
    }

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
    positions.shrink_to_fit();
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

struct Evaluation<'e> {
    ctx: &'e EvalContext<'e>,
    document: &'e dyn Searchable,
    /// Examined entries that have not been reported.
    entries: usize,
}

impl Evaluation<'_> {
    fn spend(&mut self, entries: usize) -> SqlResult<()> {
        self.entries += 1 + entries;
        let units = self.entries / PER_UNIT;
        self.entries %= PER_UNIT;
        self.ctx.spend(units)
    }

    /// Returns `None` if the result depends on stripped positions.
    fn locate(&mut self, query: TsQuery<'_>) -> SqlResult<Option<Matches>> {
        Ok(match query.node() {
            Node::Empty => Some(Matches::default()),
            Node::Term(term) => {
                self.spend(self.document.cost(term))?;
                let ends = self.document.positions(term).map(ascending);
                ends.map(|ends| Matches { ends, ..Matches::default() })
            }
            Node::Not(operand) => self
                .locate(operand)?
                .map(|found| Matches { is_negated: !found.is_negated, ..found }),
            Node::Binary(connective, left, right) => {
                let decides = |side: &Option<Matches>| {
                    connective != Connective::Or && side.as_ref().is_some_and(Matches::is_empty)
                };
                let count = |side: &Option<Matches>| side.as_ref().map_or(0, |it| it.ends.len());
                let left = self.locate(left)?;
                let scratch = self.ctx.memory.scratch();
                // Each level of the query keeps its left side while the right one is located.
                self.ctx.reserve(count(&left) * size_of::<u32>())?;
                let right = if decides(&left) { None } else { self.locate(right)? };
                self.ctx.memory.set_scratch(scratch);
                if decides(&left) || decides(&right) {
                    return Ok(Some(Matches::default()));
                }
                self.spend(count(&left) + count(&right))?;
                left.zip(right).map(|(left, right)| combine(connective, left, right))
            }
        })
    }

    fn holds(&mut self, query: TsQuery<'_>) -> SqlResult<bool> {
        Ok(match query.node() {
            Node::Empty => false,
            Node::Term(term) => {
                self.spend(self.document.cost(term))?;
                self.document.contains(term)
            }
            Node::Not(operand) => !self.holds(operand)?,
            Node::Binary(Connective::And, a, b) => self.holds(a)? && self.holds(b)?,
            Node::Binary(Connective::Or, a, b) => self.holds(a)? || self.holds(b)?,
            Node::Binary(..) => self.locate(query)?.is_some_and(|found| !found.is_empty()),
        })
    }
}

/// Returns whether a document satisfies a query.
pub(super) fn satisfies(
    ctx: &EvalContext<'_>,
    document: &dyn Searchable,
    query: TsQuery<'_>,
) -> SqlResult<bool> {
    let mut evaluation = Evaluation { ctx, document, entries: 0 };
    match query.depth() {
        ..=SHALLOW => evaluation.holds(query),
        _ => grow_stack(|| evaluation.holds(query)),
    }
}
