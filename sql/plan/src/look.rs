//! Looking at plans and expressions, by reference and as often as they are run. Depths mean what they mean in
//! [`super::walk`], which changes them.

use sql_catalog::function::{Body, Volatility};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, Form, SqlType};

use super::walk::own_slot;
use super::{AggregateCall, Expr, Node};

/// Called for an expression and its depth, before its parts; false leaves its parts out.
type Look<'f> = dyn FnMut(&Expr, usize) -> bool + 'f;

impl Expr {
    /// True iff it has no parts.
    fn is_leaf(&self) -> bool {
        matches!(self, Expr::Const(..) | Expr::Slot(..) | Expr::Outer { .. } | Expr::Param(..))
    }

    fn walk(&self, depth: usize, look: &mut Look<'_>) {
        if !look(self, depth) || self.is_leaf() {
            return;
        }
        grow_stack(|| {
            self.parts(&mut |part| part.walk(depth, look));
            if let Expr::Subquery { plan, .. } = self {
                plan.walk(depth + 1, look);
            }
        });
    }

    /// Looks at it and everything below, subqueries' plans included.
    pub fn look(&self, look: &mut dyn FnMut(&Expr, usize)) {
        self.walk(0, &mut |expr, depth| {
            look(expr, depth);
            true
        });
    }

    /// The slots of its row that it reads, in order.
    pub fn slots(&self) -> Vec<usize> {
        let mut slots = Vec::new();
        self.look(&mut |expr, depth| {
            if let Some((slot, _)) = own_slot(expr, depth) {
                slots.push(slot);
            }
        });
        slots.sort_unstable();
        slots.dedup();
        slots
    }

    /// True iff anything in it satisfies the condition.
    pub fn any(&self, condition: &mut dyn FnMut(&Expr) -> bool) -> bool {
        let mut found = false;
        self.walk(0, &mut |expr, _| {
            found = found || condition(expr);
            !found
        });
        found
    }

    /// True iff it is the same for the same row for ever. What settings have a say in is not: how dates are written.
    pub fn is_immutable(&self) -> bool {
        !self.any(&mut |part| match part {
            Expr::Call { function, args, .. } if is_joining(function.oid) => {
                args.iter().any(|arg| is_written_by_settings(arg.ty()))
            }
            Expr::Call { function, .. } => function.volatility != Volatility::Immutable,
            Expr::Cast { input, .. } if matches!(**input, Expr::Const(..)) => false,
            Expr::Cast { input, ty, .. } => match (input.ty().is_text(), ty.is_text()) {
                (false, true) => is_written_by_settings(input.ty()),
                (true, false) => is_written_by_settings(*ty) || ty.form() == Form::Time,
                _ => false,
            },
            _ => false,
        })
    }

    /// True iff a subquery is somewhere in it.
    pub fn has_subquery(&self) -> bool {
        self.any(&mut |part| matches!(part, Expr::Subquery { .. }))
    }

    /// True iff every evaluation counts.
    pub fn is_volatile(&self) -> bool {
        self.any(&mut |part| match part {
            Expr::Call { function, .. } => function.volatility == Volatility::Volatile,
            _ => false,
        })
    }

    /// True iff it has a call that asks something of a sequence, outside of subqueries' plans.
    pub fn asks_sequence(&self) -> bool {
        let mut found = false;
        self.walk(0, &mut |part, depth| {
            found = found || depth == 0 && part.asks();
            !found && depth == 0
        });
        found
    }

    /// True iff its evaluation may have to wait for something: a subquery, or what a call asks.
    pub fn waits(&self) -> bool {
        self.any(&mut |part| matches!(part, Expr::Subquery { .. }) || part.asks())
    }

    fn asks(&self) -> bool {
        matches!(self, Expr::Call { function, .. } if matches!(function.body, Body::Asks(_) | Body::Written(_)))
    }

    /// Of how many expressions it consists.
    pub fn size(&self) -> usize {
        let mut size = 0;
        self.look(&mut |_, _| size += 1);
        size
    }
}

/// `anytextcat` and `textanycat`: stable, because some types are written as settings have it. Most are not.
fn is_joining(function: u32) -> bool {
    matches!(function, 2003 | 2004)
}

/// True iff values of the type are not always written, or read, in the same way.
fn is_written_by_settings(ty: SqlType) -> bool {
    let is_moment =
        matches!(ty.form(), Form::Date | Form::Timestamp | Form::TimestampTz | Form::Interval);
    let is_made = matches!(
        ty.form(),
        Form::Array | Form::Record | Form::Range | Form::Multirange | Form::Enum
    );
    is_moment || is_made || ty.is_named() || ty.underlying() == SqlType::Money
}

impl AggregateCall {
    /// True iff every evaluation counts.
    pub fn is_volatile(&self) -> bool {
        let order = self.order.iter().map(|key| &key.expr);
        self.args.iter().chain(&self.filter).chain(order).any(Expr::is_volatile)
    }
}

impl Node {
    /// Subqueries' plans in its expressions (not in those of its inputs), the outermost ones.
    pub fn subplans(&self) -> Vec<&Node> {
        fn collect<'e>(expr: &'e Expr, plans: &mut Vec<&'e Node>) {
            if expr.is_leaf() {
                return;
            }
            grow_stack(|| {
                if let Expr::Subquery { plan, .. } = expr {
                    plans.push(plan);
                }
                expr.parts(&mut |part| collect(part, plans));
            });
        }
        let mut plans = Vec::new();
        self.exprs(&mut |expr| collect(expr, &mut plans));
        plans
    }

    fn walk(&self, depth: usize, look: &mut Look<'_>) {
        grow_stack(|| {
            self.exprs(&mut |expr| expr.walk(depth, look));
            self.inputs(&mut |input, further| input.walk(depth + further, look));
        });
    }

    /// True iff it has a call of which every evaluation counts.
    pub fn is_volatile(&self) -> bool {
        let mut found = matches!(self, Node::TableFunction(node)
            if node.calls.iter().any(|call| call.function.volatility == Volatility::Volatile));
        grow_stack(|| {
            self.exprs(&mut |expr| found = found || expr.is_volatile());
            self.inputs(&mut |input, _| found = found || input.is_volatile());
            found || self.subplans().into_iter().any(Node::is_volatile)
        })
    }

    /// True iff it refers to a row outside of itself.
    pub fn is_correlated(&self) -> bool {
        let mut found = false;
        self.walk(0, &mut |expr, depth| {
            found = found || matches!(expr, Expr::Outer { level, .. } if *level >= depth);
            !found
        });
        found
    }

    /// Of how many nodes and expressions it consists.
    pub fn size(&self) -> usize {
        grow_stack(|| {
            let mut size = 1;
            self.exprs(&mut |expr| size += expr.size());
            self.inputs(&mut |input, _| size += input.size());
            size
        })
    }
}

/// The conditions that must all hold.
pub fn conjuncts(expr: Expr) -> Vec<Expr> {
    match expr {
        Expr::And(parts) => grow_stack(|| parts.into_iter().flat_map(conjuncts).collect()),
        Expr::Const(Datum::Bool(true), _) => Vec::new(),
        expr => vec![expr],
    }
}
