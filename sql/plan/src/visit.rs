//! Read-only traversal of plans and expressions, also used at run time. Depths are defined in
//! [`super::walk`], the mutating counterpart.

use sql_catalog::function::{Body, Volatility};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, Form, SqlType};

use super::walk::own_slot;
use super::{AggregateCall, Expr, Node};

/// A pre-order visitor of an expression and its depth. Returning false skips the children.
type Visitor<'f> = dyn FnMut(&Expr, usize) -> bool + 'f;

impl Expr {
    /// True iff it has no parts.
    fn is_leaf(&self) -> bool {
        matches!(self, Expr::Const(..) | Expr::Slot(..) | Expr::Outer { .. } | Expr::Param(..))
    }

    fn walk(&self, depth: usize, look: &mut Visitor<'_>) {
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

    /// Visits the expression and all descendants, including subquery plans.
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

    /// Returns whether the result depends only on the row, and not on settings such as DateStyle.
    pub fn is_immutable(&self) -> bool {
        !self.any(&mut |part| match part {
            Expr::Call { function, args, .. } if is_joining(function.oid) => {
                args.iter().any(|arg| is_written_by_settings(arg.ty()))
            }
            Expr::Call { function, .. } => function.volatility != Volatility::Immutable,
            Expr::Operand(_) => true,
            Expr::Cast { input, .. } if matches!(**input, Expr::Const(..)) => false,
            Expr::Cast { input, ty, .. } => match (input.ty().is_text(), ty.is_text()) {
                (false, true) => is_written_by_settings(input.ty()),
                (true, false) => is_written_by_settings(*ty) || ty.form() == Form::Time,
                _ => false,
            },
            _ => false,
        })
    }

    /// True if a part of the expression is [`Expr::Guarded`].
    pub fn is_guarded(&self) -> bool {
        self.any(&mut |part| matches!(part, Expr::Guarded(..)))
    }

    /// True iff a subquery is somewhere in it.
    pub fn has_subquery(&self) -> bool {
        self.any(&mut |part| matches!(part, Expr::Subquery { .. }))
    }

    /// Returns whether the expression calls a volatile function.
    pub fn is_volatile(&self) -> bool {
        self.any(&mut |part| match part {
            Expr::Call { function, .. } => function.volatility == Volatility::Volatile,
            // It reads no slot, but must not be taken for a constant.
            Expr::Operand(_) => true,
            _ => false,
        })
    }

    /// Returns whether the expression can be evaluated at once, and again without any effect.
    pub fn is_pure(&self) -> bool {
        !self.waits() && !self.is_volatile()
    }

    /// Returns whether a call outside subquery plans needs the executor, such as `nextval` or a
    /// user-defined function.
    pub fn asks_sequence(&self) -> bool {
        let mut found = false;
        self.walk(0, &mut |part, depth| {
            found = found || depth == 0 && part.asks();
            !found && depth == 0
        });
        found
    }

    /// Returns whether evaluation may suspend for a subquery or a call that needs the executor.
    pub fn waits(&self) -> bool {
        self.any(&mut |part| matches!(part, Expr::Subquery { .. }) || part.asks())
    }

    fn asks(&self) -> bool {
        matches!(self, Expr::Call { function, .. } if matches!(function.body, Body::Request(_) | Body::UserFunction(_)))
    }

    /// Counts the expression nodes.
    pub fn size(&self) -> usize {
        let mut size = 0;
        self.look(&mut |_, _| size += 1);
        size
    }
}

impl Expr {
    /// True if the value can be a user's text search configuration or dictionary, which only the
    /// gateway's catalog describes.
    pub fn may_name_search_object(&self) -> bool {
        use sql_catalog::descriptor::definition::FIRST_USER_OID;
        let is_built_in = matches!(self, Expr::Const(Datum::Oid(..FIRST_USER_OID), _));
        !is_built_in && self.ty().is_search_object()
    }
}

/// Matches `anytextcat` and `textanycat`, which are STABLE only because some types' output depends
/// on settings.
fn is_joining(function: u32) -> bool {
    matches!(function, 2003 | 2004)
}

/// Returns whether the type's text input or output is not immutable.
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
    /// Returns whether an argument, filter or sort key is volatile.
    pub fn is_volatile(&self) -> bool {
        let order = self.order.iter().map(|key| &key.expr);
        self.args.iter().chain(&self.filter).chain(order).any(Expr::is_volatile)
    }
}

impl Node {
    /// Returns the outermost subquery plans in this node's own expressions.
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

    fn walk(&self, depth: usize, look: &mut Visitor<'_>) {
        grow_stack(|| {
            self.exprs(&mut |expr| expr.walk(depth, look));
            self.inputs(&mut |input, further| input.walk(depth + further, look));
        });
    }

    /// Returns whether the plan calls a volatile function.
    pub fn is_volatile(&self) -> bool {
        let mut found = self.contains(&|node| {
            matches!(node, Node::TableFunction(node)
                if node.calls.iter().any(|call| call.function.volatility == Volatility::Volatile))
        });
        self.walk(0, &mut |expr, _| {
            found = found || expr.is_volatile();
            // That has covered the expression's parts and subqueries.
            false
        });
        found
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

    /// True iff it reads a work table that a node outside of it fills.
    pub fn reads_outer_work_table(&self) -> bool {
        self.reads_work_table_except(&mut Vec::new())
    }

    fn reads_work_table_except(&self, own: &mut Vec<usize>) -> bool {
        let before = own.len();
        match self {
            Node::WorkTableScan(scan) => return !own.contains(&scan.number),
            Node::RecursiveUnion(union) => own.push(union.number),
            Node::ScopedWith(with) => own.push(with.number),
            _ => {}
        }
        let mut parts = self.subplans();
        self.inputs(&mut |input, _| parts.push(input));
        let found = grow_stack(|| parts.iter().any(|part| part.reads_work_table_except(own)));
        own.truncate(before);
        found
    }

    /// Counts the plan and expression nodes.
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
