//! Mutating traversal of plans and expressions. The depth counts correlation levels below the
//! starting point: the starting row is [`Expr::Slot`] at depth 0, and [`Expr::Outer`] of level d -
//! 1 at depth d.

use sql_values::stack::grow_stack;
use sql_values::types::SqlType;

use super::{Expr, Node};

/// A pre-order visitor of an expression and its depth. Returning false skips the children.
pub(crate) type VisitorMut<'f> = dyn FnMut(&mut Expr, usize) -> bool + 'f;

impl Expr {
    /// Visits the expression and all descendants.
    pub fn change(&mut self, depth: usize, change: &mut VisitorMut<'_>) {
        if !change(self, depth) {
            return;
        }
        grow_stack(|| {
            for part in self.parts_mut() {
                part.change(depth, change);
            }
            if let Expr::Subquery { plan, .. } = self {
                plan.change(depth + 1, change);
            }
        });
    }

    /// Replaces every slot of its row.
    pub fn map_slots(&mut self, map: &mut dyn FnMut(usize, SqlType) -> Expr) {
        self.change(0, &mut |expr, depth| match own_slot(expr, depth) {
            Some((slot, ty)) => {
                let mut mapped = map(slot, ty);
                mapped.lift(depth);
                *expr = mapped;
                false
            }
            None => true,
        });
    }

    /// Adds `by` to every slot number.
    pub fn shift(&mut self, by: usize) {
        self.map_slots(&mut |slot, ty| Expr::Slot(slot + by, ty));
    }

    /// Rewrites references for use `by` correlation levels deeper.
    pub fn lift(&mut self, by: usize) {
        if by == 0 {
            return;
        }
        self.change(0, &mut |expr, depth| {
            match expr {
                Expr::Slot(slot, ty) if depth == 0 => {
                    *expr = Expr::Outer { level: by - 1, slot: *slot, ty: *ty };
                    return false;
                }
                Expr::Outer { level, .. } if *level + 1 >= depth => {
                    // Adjust only free references. At depth 0, all outer references are free.
                    *level += by;
                }
                _ => {}
            }
            true
        });
    }
}

impl Expr {
    /// The inverse of [`Expr::lift`]. The expression must not read the levels in between.
    pub fn lower(&mut self, by: usize) {
        self.change(0, &mut |expr, depth| {
            let Expr::Outer { level, slot, ty } = expr else { return true };
            if *level < depth {
                return true;
            }
            *level = match (*level + 1).checked_sub(depth + by) {
                Some(0) if depth == 0 => {
                    *expr = Expr::Slot(*slot, *ty);
                    return false;
                }
                Some(0) => depth - 1,
                _ => level.saturating_sub(by),
            };
            true
        });
    }
}

/// Returns the slot if `expr` refers to the traversal's starting row.
pub fn own_slot(expr: &Expr, depth: usize) -> Option<(usize, SqlType)> {
    match expr {
        Expr::Slot(slot, ty) if depth == 0 => Some((*slot, *ty)),
        Expr::Outer { level, slot, ty } if *level + 1 == depth => Some((*slot, *ty)),
        _ => None,
    }
}

impl Node {
    /// Visits all expressions in the plan. At depth 0, slots refer to each node's own input row.
    pub fn change(&mut self, depth: usize, change: &mut VisitorMut<'_>) {
        grow_stack(|| {
            for expr in self.exprs_mut() {
                expr.change(depth, change);
            }
            for (input, further) in self.inputs_mut() {
                input.change(depth + further, change);
            }
        });
    }
}
