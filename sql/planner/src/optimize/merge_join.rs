//! Replaces a large hash join by a merge join if both inputs already ascend by its key.

use sql_plan::node::{self, JoinMethod};
use sql_plan::{Expr, JoinKind, Node, PlanMethod, SortKey};
use sql_values::stack::grow_stack;
use sql_values::types::Form;

use super::demand::SlotSet;
use super::facts::Facts;
use super::limit::needs_reversal;
use super::properties::{is_reorderable, is_unique};

/// A smaller hash table is as fast as a merge.
const MIN_BUILD_ROWS: f64 = 2_000.0;
/// A hash join with up to this many build rows can tell its probe input's scan which keys it needs.
const MAX_FILTERING_ROWS: f64 = 100_000.0;
/// That beats a merge if the probe input has this many times as many keys.
const FILTERING_FACTOR: f64 = 4.0;

/// Applies the rule. The directions of scans must be final.
pub(super) fn choose(node: &mut Node, facts: &Facts<'_>) {
    for (input, _) in node.inputs_mut() {
        grow_stack(|| choose(input, facts));
    }
    if let Node::Join(join) = &*node
        // This comes first, because it bounds the number of joins that `method` walks through.
        && is_reorderable(node, facts)
        && let Some(method) = method(join, facts)
        && let Node::Join(join) = node
    {
        join.method = method;
    }
}

fn method(join: &node::Join, facts: &Facts<'_>) -> Option<JoinMethod> {
    use Form as F;
    let [(Expr::Slot(left, ty), Expr::Slot(right, right_ty))] = join.equal[..] else { return None };
    let ascends = |input, slot| {
        let key = SortKey::of(Expr::Slot(slot, ty), false);
        needs_reversal(input, &[key], facts) == Some(false)
    };
    let builds_left = join.method == JoinMethod::BuildLeft;
    let beats_hashing = || {
        let profile = |input| super::estimate::profile(input, SlotSet::ALL, facts);
        let (build, probe, key) = match builds_left {
            true => (&join.left, &join.right, right),
            false => (&join.right, &join.left, left),
        };
        let rows = profile(build).cost.rows;
        let filters = || {
            let probe = profile(probe);
            let keys = probe.columns.get(key).map_or(0.0, |key| key.distinct);
            rows * FILTERING_FACTOR <= keys.min(probe.cost.rows)
        };
        let may_filter = rows <= MAX_FILTERING_ROWS
            && matches!(ty.form(), F::Int2 | F::Int4 | F::Int8 | F::Date)
            && (builds_left || matches!(join.kind, JoinKind::Inner | JoinKind::Semi));
        rows >= MIN_BUILD_ROWS && !(may_filter && filters())
    };
    let applies = join.kind != JoinKind::Full
        && !facts.avoids(PlanMethod::MergeJoin)
        && ty == right_ty
        && matches!(ty.form(), F::Int2 | F::Int4 | F::Int8 | F::Uuid | F::Date | F::Text)
        && ty.text_order().is_none()
        && !join.condition.iter().any(Expr::waits)
        && ascends(&join.right, right)
        && ascends(&join.left, left)
        && (facts.avoids(PlanMethod::HashJoin) || beats_hashing());
    if !applies {
        return None;
    }
    let left_is_unique = !is_unique(&join.right, &[right], facts);
    (!left_is_unique || is_unique(&join.left, &[left], facts))
        .then_some(JoinMethod::Merge { left_is_unique })
}
