//! Grouped expressions, which may read only group keys, aggregates and columns functionally
//! dependent on the keys.

use sql_plan::Expr;
use sql_plan::walk::own_slot;
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::level::{AGGREGATES, SETS};
use super::scope::Scope;

/// Group keys lifted to deeper correlation levels. The left side of `x < ANY (SELECT …)` is
/// evaluated inside the subquery but belongs to the outer query.
struct LiftedKeys {
    /// The lifted keys for each depth, or `None` if there is no such comparison.
    by_depth: Option<Vec<Vec<(usize, Expr)>>>,
}

impl LiftedKeys {
    /// Returns the position of the key that equals `expr`.
    fn place(&mut self, keys: &[Expr], expr: &Expr, depth: usize) -> Option<usize> {
        if depth == 0 {
            return keys.iter().position(|key| key == expr);
        }
        let by_depth = self.by_depth.as_mut()?;
        while by_depth.len() < depth {
            // Columns match by slot, and keys that read no column need no lifting.
            let is_computed =
                |key: &Expr| !matches!(key, Expr::Slot(..)) && !key.slots().is_empty();
            let seen = keys.iter().enumerate().filter(|(_, key)| is_computed(key));
            let mut seen: Vec<_> = seen.map(|(at, key)| (at, key.clone())).collect();
            seen.iter_mut().for_each(|(_, key)| key.lift(by_depth.len() + 1));
            by_depth.push(seen);
        }
        by_depth[depth - 1].iter().find_map(|(at, key)| (key == expr).then_some(*at))
    }
}

/// Rewrites expressions from the FROM row to the grouped row (keys, then aggregates). Returns the
/// keys, extended by columns that depend on a primary key in `common`, the keys of every grouping
/// set. `reaches_in` is true if operands were moved into subqueries ([`LiftedKeys`]).
pub(crate) fn over_groups(
    mut keys: Vec<Expr>,
    common: &[Expr],
    mut exprs: Vec<&mut Expr>,
    scope: &Scope,
    reads: &[(usize, String, Option<u32>)],
    reaches_in: bool,
) -> SqlResult<Vec<Expr>> {
    let mut seen = LiftedKeys { by_depth: reaches_in.then(Vec::new) };
    let mut missing: Vec<(usize, sql_values::types::SqlType, bool)> = Vec::new();
    for expr in &mut exprs {
        expr.change(0, &mut |e, depth| {
            if seen.place(&keys, e, depth).is_some() {
                return false;
            }
            if let Some((slot, ty)) = own_slot(e, depth) {
                let known = keys.iter().any(|key| matches!(key, Expr::Slot(s, _) if *s == slot));
                if slot < AGGREGATES && !known {
                    missing.push((slot, ty, depth > 0));
                }
            }
            true
        });
    }
    for (slot, ty, inner) in missing {
        let key = Expr::Slot(slot, ty);
        if keys.contains(&key) {
            continue;
        }
        if !determined(slot, common, scope) {
            return Err(ungrouped(slot, inner, scope, reads));
        }
        keys.push(key);
    }
    let count = keys.len();
    for expr in exprs {
        expr.change(0, &mut |e, depth| {
            if let Some(index) = seen.place(&keys, e, depth) {
                *e = Expr::Slot(index, e.ty());
                e.lift(depth);
                return false;
            }
            let Some((slot, ty)) = own_slot(e, depth) else { return true };
            if slot >= SETS {
                return false;
            }
            let index = match slot.checked_sub(AGGREGATES) {
                Some(aggregate) => Some(count + aggregate),
                None => keys.iter().position(|key| matches!(key, Expr::Slot(s, _) if *s == slot)),
            };
            if let Some(index) = index {
                let mut new = Expr::Slot(index, ty);
                new.lift(depth);
                *e = new;
            }
            false
        });
    }
    Ok(keys)
}

/// True iff the column's table has its whole primary key among the keys.
fn determined(slot: usize, keys: &[Expr], scope: &Scope) -> bool {
    let entry_of = |slot: usize| {
        scope.entries.iter().find(|entry| {
            entry.table.is_some() && matches!(entry.expr, Expr::Slot(s, _) if s == slot)
        })
    };
    let item = entry_of(slot).and_then(|entry| entry.table);
    let Some(item) = item.or_else(|| scope.item_of_xmin(slot)) else { return false };
    let Some(table) = scope.items.get(item).and_then(|item| item.table.as_ref()) else {
        return false;
    };
    let Some(primary) = table.primary() else { return false };
    primary.identity().iter().all(|(column, _)| {
        scope.entries.iter().any(|entry| {
            entry.table == Some(item)
                && entry.source == Some((table.id, *column))
                && keys.contains(&entry.expr)
        })
    })
}

fn ungrouped(
    slot: usize,
    inner: bool,
    scope: &Scope,
    reads: &[(usize, String, Option<u32>)],
) -> SqlError {
    let read = reads.iter().find(|(s, _, _)| *s == slot);
    let name = match read {
        Some((_, name, _)) => name.clone(),
        None => {
            let entry =
                scope.entries.iter().find(|e| matches!(e.expr, Expr::Slot(s, _) if s == slot));
            entry.map_or_else(String::new, |entry| entry.name.clone())
        }
    };
    let message = if inner {
        format!("subquery uses ungrouped column \"{name}\" from outer query")
    } else {
        format!(
            "column \"{name}\" must appear in the GROUP BY clause or be used in an aggregate function"
        )
    };
    SqlError::new(SqlState::GROUPING_ERROR, message).at_if(read.and_then(|(_, _, place)| *place))
}

/// Returns how many levels out an aggregate over `args` belongs. If they read only outer columns,
/// it is the nearest query that supplies one.
pub(crate) fn query_of<'e>(args: impl Iterator<Item = &'e Expr>) -> usize {
    let mut own = false;
    let mut nearest = None;
    for part in args {
        part.look(&mut |e, depth| {
            own |= own_slot(e, depth).is_some();
            if let Expr::Outer { level, .. } = e
                && *level >= depth
            {
                let level = *level - depth;
                nearest = Some(nearest.map_or(level, |before: usize| before.min(level)));
            }
        });
    }
    nearest.filter(|_| !own).map_or(0, |nearest| nearest + 1)
}

/// 42803: an aggregate within another of the same query.
pub(crate) fn nested_aggregate(position: Option<u32>) -> SqlError {
    let text = "aggregate function calls cannot be nested";
    SqlError::new(SqlState::GROUPING_ERROR, text).at_if(position)
}
