//! Turns conditions into spans of a key.
//!
//! A conjunction gives one span. An OR whose arms each narrow that span is replaced by one span
//! per arm. This also covers row comparisons, which the binder expands into ORs.

use sql_plan::{Expr, IndexSpan, KeyMatch, KeyValues};
use sql_values::stack::grow_stack;

use super::constraint::{ColumnConstraint, KeyColumn};
use super::facts::{Facts, conjuncts_of};
use super::subquery::refers_out;

/// Limit on the conditions and values that are copied while expanding ORs for one key.
const MAX_EXPANSION: usize = 200_000;
/// An OR is not expanded within another if that would give more spans than this.
const MAX_NESTED_SPANS: usize = 256;

/// Spans that together contain all matching rows.
pub(super) struct SpanSet {
    /// Empty if the conditions do not restrict the key.
    pub(super) spans: Vec<IndexSpan>,
    /// For each condition, whether all rows in the spans satisfy it.
    pub(super) enforced: Vec<bool>,
}

/// A condition, and the number of the top-level condition that it is part of.
type Term<'e> = (usize, &'e Expr);

/// The span of a conjunction.
struct Conjunction<'e> {
    terms: Vec<Term<'e>>,
    span: IndexSpan,
    /// For each term, whether the span enforces it.
    enforced: Vec<bool>,
}

/// Returns the spans of `key` for conditions that must all hold.
pub(super) fn spans_of(key: &[KeyColumn], conditions: &[Expr], facts: &Facts<'_>) -> SpanSet {
    let found = SpanSet { spans: Vec::new(), enforced: vec![true; conditions.len()] };
    let mut builder = Builder { key, facts, budget: MAX_EXPANSION, found };
    builder.expand(builder.conjunction(conditions.iter().enumerate().collect()), 1);
    builder.found
}

struct Builder<'a> {
    key: &'a [KeyColumn],
    facts: &'a Facts<'a>,
    budget: usize,
    found: SpanSet,
}

impl Builder<'_> {
    /// Adds the spans of one of about `siblings` alternatives.
    fn expand(&mut self, whole: Conjunction<'_>, siblings: usize) {
        if let Some(arms) = (0..whole.terms.len()).find_map(|at| self.split(&whole, at, siblings)) {
            let siblings = siblings * arms.len();
            return arms.into_iter().for_each(|arm| grow_stack(|| self.expand(arm, siblings)));
        }
        for ((origin, _), enforced) in whole.terms.iter().zip(whole.enforced) {
            self.found.enforced[*origin] &= enforced;
        }
        if whole.span != IndexSpan::default() {
            self.found.spans.push(whole.span);
        }
    }

    /// Replaces the term at `at` by each of its arms, if it is an OR that narrows the span.
    fn split<'e>(
        &mut self,
        whole: &Conjunction<'e>,
        at: usize,
        siblings: usize,
    ) -> Option<Vec<Conjunction<'e>>> {
        let (origin, Expr::Or(arms)) = whole.terms[at] else { return None };
        if arms.is_empty() || siblings > 1 && siblings * arms.len() > MAX_NESTED_SPANS {
            return None;
        }
        let narrowed = arms.iter().map(|arm| {
            self.budget = self.budget.checked_sub(whole.terms.len())?;
            let mut terms = whole.terms.clone();
            terms.remove(at);
            terms.extend(conjuncts_of(arm).iter().map(|term| (origin, term)));
            let arm = self.conjunction(terms);
            self.budget = self.budget.saturating_sub(arm.span.exprs().len());
            (arm.span != whole.span).then_some(arm)
        });
        narrowed.collect()
    }

    fn conjunction<'e>(&self, terms: Vec<Term<'e>>) -> Conjunction<'e> {
        let mut span = IndexSpan::default();
        let mut enforced = vec![false; terms.len()];
        let mut lists = 0;
        for column in self.key {
            let mut values = Vec::new();
            let mut bounds = Vec::new();
            for (at, (_, term)) in terms.iter().enumerate() {
                match column.constraint(term, self.facts) {
                    Some((ColumnConstraint::Values(found), fit)) => values.push((found, at, fit)),
                    Some((ColumnConstraint::Bound(found), fit)) => bounds.push((found, at, fit)),
                    None => {}
                }
            }
            // Prefer a single value, and then a join key.
            let cost =
                |values: &KeyValues| (values.is_multiple(), !values.exprs().iter().any(refers_out));
            // The executor may drop everything from the second list on (see `IndexSpan`).
            if let Some((values, at, fit)) = values.into_iter().min_by_key(|found| cost(&found.0)) {
                lists += usize::from(values.is_multiple());
                enforced[at] = fit == KeyMatch::Exact && lists < 2;
                span.prefix.push(values);
                continue;
            }
            for (bound, at, fit) in bounds {
                enforced[at] = fit == KeyMatch::Exact && lists < 2;
                span.bounds.push(bound);
            }
            break;
        }
        Conjunction { terms, span, enforced }
    }
}
