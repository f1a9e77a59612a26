//! Restarts an update that would have failed on the versions in its snapshot.
//!
//! PostgreSQL checks an updated row before it waits for the lock, and so can fail on a version that is
//! about to change. Meridian checks only what it writes. Where that lets a READ COMMITTED statement
//! succeed, it runs again, so that it has the result of a serial order.

use sql_catalog::descriptor::trigger::{Event, Timing};
use sql_plan::node::{self, MergeAction};
use sql_plan::{Expr, Node, PolicyStage};
use sql_rows::{Row, row};
use sql_values::error::{SqlResult, SqlState};

use super::policy::Policies;
use crate::context::Run;
use crate::eval::Evaluator;
use crate::superseded::OldVersion;
use crate::{changed, store};

/// Call after a write has consumed its input.
pub(super) async fn check(node: &Node, run: &mut Run<'_>) -> SqlResult<()> {
    if !run.ctx.may_restart
        || !run.txn.reads().has_snapshot
        || run.shared.is_single_read && !run.shared.has_skipped_replaced
        || run.shared.is_streaming()
        || run.txn.attempt().failures >= changed::MAX_WATCHED_ATTEMPTS
    {
        return Ok(());
    }
    for version in run.shared.superseded.0.clone() {
        match try_update(node, version, run).await {
            Err(error) if error.state != SqlState::QUERY_CANCELED => {
                return Err(store::restart_error());
            }
            outcome => outcome?,
        }
    }
    Ok(())
}

/// Returns the row that `input` makes of a row of the lock node at `address`.
fn input_row(input: &Node, address: usize, joined: Row, run: &Run<'_>) -> Option<Row> {
    match input {
        Node::LockSources(lock) => {
            (std::ptr::from_ref::<node::LockSources>(lock).addr() == address).then_some(joined)
        }
        Node::Project(it) if it.exprs.iter().all(Expr::is_pure) => {
            let row = input_row(&it.input, address, joined, run)?;
            it.exprs
                .iter()
                .map(|expr| Evaluator::new(run.ctx, &[]).value(expr, &row).ok())
                .collect()
        }
        _ => None,
    }
}

/// Checks the update of a version without writing it, unless that would have side effects.
async fn try_update(node: &Node, version: OldVersion, run: &mut Run<'_>) -> SqlResult<()> {
    let (Node::Update(node::Update { table, leaves, rules, input, .. })
    | Node::Merge(node::Merge { table, leaves, rules, input, .. })) = node
    else {
        return Ok(());
    };
    let place = row::table_of_key(&version.key);
    let all = leaves.as_deref().map_or(&[][..], |leaves| &leaves.all[..]);
    let leaf = all.iter().find(|leaf| Some(leaf.table.place()) == place);
    let (own, own_rules) = match leaf {
        Some(leaf) => (&leaf.table, &leaf.rules),
        None => (table, rules),
    };
    // PostgreSQL locks a row before it calls such a trigger.
    let locks_first = own_rules.fires.iter().any(|fires| {
        let trigger = &own.triggers[fires.at];
        fires.event == Event::Update && trigger.is_row && trigger.timing == Timing::Before
    });
    if Some(own.place()) != place
        || locks_first
        || row::is_partial(&version.stored)
        || own_rules.checks.iter().any(|(_, check)| check.has_effects())
        || rules.policies.iter().any(|policy| policy.condition.has_effects())
    {
        return Ok(());
    }
    let mut new = row::decode_row(own, &version.stored)?;
    let joined = version.joined.and_then(|(address, row)| input_row(input, address, row, run));
    let over = match (joined, leaf) {
        (Some(joined), _) => joined,
        (_, Some(leaf)) => super::shown(leaf, &new, run)?,
        (_, None) => new.clone(),
    };
    let width = over.len();
    let is_known = move |expr: &Expr| expr.is_pure() && expr.slots().iter().all(|at| *at < width);
    let mut set: &[(usize, Expr)] = &[];
    if let Node::Update(update) = node {
        set = &update.assignments;
    } else if let Node::Merge(merge) = node {
        for clause in &merge.clauses {
            let applies = match &clause.condition {
                _ if !clause.matched => false,
                Some(condition) if !is_known(condition) => break,
                Some(condition) => run.holds(condition, &over).await?,
                None => true,
            };
            if applies {
                if let MergeAction::Update(assignments) = &clause.action {
                    set = assignments;
                }
                break;
            }
        }
    }
    if set.is_empty() {
        return Ok(());
    }
    if !set.iter().all(|(_, value)| is_known(value)) {
        // A changed row has had its own check. To skip a replaced one is no serial order's result.
        let has_checks = !own_rules.checks.is_empty() || !rules.policies.is_empty();
        return match has_checks && run.shared.has_skipped_replaced {
            true => Err(store::restart_error()),
            false => Ok(()),
        };
    }
    super::assign(&mut new, set, &over, leaf, run).await?;
    run.generate(own, &mut new, own_rules).await?;
    let policies = Policies::of(table, rules, PolicyStage::Updated);
    let policies = leaf.map_or(policies, |leaf| policies.in_leaf(leaf));
    policies.check(&new, run).await?;
    run.check(own, &new, own_rules).await
}
