//! Decides which operators process one row at a time.
//!
//! Operators normally fill a batch before their consumer asks for its rows. An operator that
//! evaluates a call with side effects, and every operator above it, must not work ahead: a LIMIT,
//! an EXISTS or a cursor may never request the next row. Operators below keep their batches.

use sql_catalog::descriptor::trigger::Timing;
use sql_catalog::function::{Body, Volatility};
use sql_plan::{Effects, Expr, Node, Plan, node};
use sql_values::types::Datum;

/// The side effects that constrain the execution of one statement.
#[derive(Clone, Copy)]
pub(crate) struct BatchPolicy(Effects);

impl BatchPolicy {
    /// No operator is constrained.
    pub(crate) const BATCHES: BatchPolicy = BatchPolicy(Effects::None);

    pub(crate) fn of(plan: &Plan) -> BatchPolicy {
        let nodes = || plan.ctes.iter().chain([&plan.root]);
        let effects = nodes().map(Node::effects).fold(Effects::None, Ord::max);
        // A bulk insert into a serial column consumes every row, so it keeps its batches.
        let is_bulk_insert = effects == Effects::Sequence
            && plan.root.is_modification()
            && !observes_session(&plan.root)
            && !shares_a_sequence(&plan.root)
            && !nodes().any(|node| node.contains(&|node| matches!(node, Node::Limit(_))));
        if is_bulk_insert { BatchPolicy::BATCHES } else { BatchPolicy(effects) }
    }

    /// True if any operator of the statement may have to go row by row.
    pub(crate) fn has_effects(self) -> bool {
        self.0 > Effects::None
    }

    /// True if a call of the statement may wait for another transaction.
    pub(crate) fn may_wait(self) -> bool {
        self.0 > Effects::Sequence
    }

    /// True if the expressions must be evaluated for one row at a time.
    pub(crate) fn evaluates_singly<'e>(self, exprs: impl IntoIterator<Item = &'e Expr>) -> bool {
        self.has_effects() && exprs.into_iter().any(Expr::has_effects)
    }

    /// Returns the side effects that reading a row from `input` may have.
    pub(crate) fn effects_of(self, input: &Node) -> Effects {
        if !self.has_effects() || input.contains(&|node| matches!(node, Node::CteScan(_))) {
            return self.0;
        }
        input.effects()
    }

    /// True if a write must finish each row before it reads the next from `input`.
    pub(crate) fn writes_singly(self, write: &Node, input: &Node) -> bool {
        match self.effects_of(input) {
            Effects::None => false,
            Effects::Sequence | Effects::Session => observes_session(write),
            // A volatile function sees the rows that the statement wrote before the call.
            Effects::Tables => true,
        }
    }

    /// True if no row may be read from `input` before it is requested.
    pub(crate) fn reads_singly(self, input: &Node) -> bool {
        self.effects_of(input) > Effects::None
    }
}

/// True if an operator may call `nextval` for the same sequence as one below it. Their calls must
/// then alternate.
fn shares_a_sequence(root: &Node) -> bool {
    // `None` stands for a sequence that is not a constant.
    let mut seen = Vec::<Option<u32>>::new();
    let mut pending = vec![root];
    while let Some(node) = pending.pop() {
        let mut own = Vec::new();
        node.exprs(&mut |expr| {
            expr.any(&mut |part: &Expr| {
                if let Expr::Call { function, args, .. } = part
                    && function.name == "nextval"
                {
                    let id = match args.first() {
                        Some(Expr::Const(Datum::Oid(id), _)) => Some(*id),
                        _ => None,
                    };
                    if !own.contains(&id) {
                        own.push(id);
                    }
                }
                false
            });
        });
        if own.iter().any(|id| seen.iter().any(|other| id.zip(*other).is_none_or(|(a, b)| a == b)))
        {
            return true;
        }
        seen.append(&mut own);
        node.inputs(&mut |input, _| pending.push(input));
    }
    false
}

/// True if an INSERT or MERGE runs code for each row that can see what its input did to the
/// session, such as `currval` in RETURNING or in a BEFORE trigger.
fn observes_session(write: &Node) -> bool {
    let (Node::Insert(node::Insert { table, leaves, .. })
    | Node::Merge(node::Merge { table, leaves, .. })) = write
    else {
        return false;
    };
    let leaves = leaves.iter().flat_map(|leaves| &leaves.all).map(|leaf| &leaf.table);
    let mut triggers = [table].into_iter().chain(leaves).flat_map(|table| &table.triggers);
    let mut found = triggers.any(|trigger| trigger.is_row && trigger.timing != Timing::After);
    let mut observes = |part: &Expr| {
        matches!(part, Expr::Call { function, .. } if function.name == "current_setting"
            || matches!(function.body, Body::UserFunction(_))
                && function.volatility != Volatility::Immutable)
    };
    write.exprs(&mut |expr| found = found || expr.has_effects() || expr.any(&mut observes));
    found
}

/// True if the WITH query at `index` must write each row only when a reader requests it, because
/// that reader can tell how far the write has come.
pub(crate) fn writes_on_demand(plan: &Plan, index: usize) -> bool {
    let write = &plan.ctes[index];
    let observes = |part: &Expr| {
        let Expr::Call { function, .. } = part else { return false };
        match function.body {
            // An UPDATE or DELETE would fail if the function changed a row that it has yet to reach.
            Body::UserFunction(_) => {
                function.volatility == Volatility::Volatile && matches!(write, Node::Insert(_))
            }
            _ => matches!(&*function.name, "currval" | "lastval"),
        }
    };
    let is_observer = |node: &Node| {
        let mut found = false;
        node.exprs(&mut |expr| found = found || expr.any(&mut |part| observes(part)));
        found
    };
    let is_reader = |node: &Node| matches!(node, Node::CteScan(scan) if scan.index == index);
    for later in plan.ctes[index + 1..].iter().chain([&plan.root]) {
        if later.contains(&|node| is_observer(node) && node.contains(&is_reader)) {
            return true;
        }
        // The writes of a statement start in their written order, and this one would overtake.
        if later.is_modification() {
            break;
        }
    }
    false
}
