//! Finds the calls in a plan that have side effects. Such a call must run once for each requested
//! row, in row order.

use sql_catalog::function::{Body, Function, SlotFunction, Volatility};
use sql_values::stack::grow_stack;

use crate::{Expr, Node};

/// The side effects of an expression or a plan, from weakest to strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effects {
    /// No side effects.
    None,
    /// Only `nextval`.
    Sequence,
    /// Built-in functions that take locks, wait, signal or change the session.
    Session,
    /// Volatile user-defined functions, which may also read and write any table.
    Tables,
}

impl Effects {
    fn of(function: &Function) -> Effects {
        if function.volatility != Volatility::Volatile {
            return Effects::None;
        }
        match (&function.body, &*function.name) {
            (Body::UserFunction(_), _) => Effects::Tables,
            (_, "pg_blocking_pids" | "pg_isolation_test_session_is_blocked") => Effects::None,
            (_, "nextval" | "tenant_uuid" | "parent_tenant") => Effects::Sequence,
            (Body::Request(_), _) | (_, "pg_notify" | "setseed") => Effects::Session,
            _ if SlotFunction::of_set(function.oid).is_some() => Effects::Session,
            _ => Effects::None,
        }
    }
}

impl Expr {
    /// Returns the strongest side effect of the expression, including its subqueries.
    pub fn effects(&self) -> Effects {
        let mut found = match self {
            Expr::Const(..) | Expr::Slot(..) | Expr::Param(..) => return Effects::None,
            Expr::Call { function, .. } => Effects::of(function),
            Expr::Subquery { plan, .. } => plan.effects(),
            _ => Effects::None,
        };
        grow_stack(|| self.parts(&mut |part| found = found.max(part.effects())));
        found
    }

    /// True if evaluating the expression has a side effect.
    pub fn has_effects(&self) -> bool {
        self.effects() > Effects::None
    }
}

impl Node {
    /// Returns the strongest side effect of the node's calls and those of its inputs.
    pub fn effects(&self) -> Effects {
        let mut found = Effects::None;
        if let Node::TableFunction(node) = self {
            found = node.calls.iter().map(|call| Effects::of(&call.function)).fold(found, Ord::max);
        }
        grow_stack(|| {
            self.exprs(&mut |expr| found = found.max(expr.effects()));
            self.inputs(&mut |input, _| found = found.max(input.effects()));
        });
        found
    }

    /// True if the node, an input or a subquery at any depth satisfies `condition`.
    pub fn contains(&self, condition: &dyn Fn(&Node) -> bool) -> bool {
        let mut found = condition(self);
        grow_stack(|| {
            self.inputs(&mut |input, _| found = found || input.contains(condition));
            found || self.subplans().into_iter().any(|plan| plan.contains(condition))
        })
    }

    /// True for INSERT, UPDATE, DELETE and MERGE.
    pub fn is_modification(&self) -> bool {
        matches!(self, Node::Insert(_) | Node::Update(_) | Node::Delete(_) | Node::Merge(_))
    }
}
