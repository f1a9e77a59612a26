//! Fetches at once what a statement would request step by step on a node that has not used its tables
//! lately: schema leases and, in a database with regions, blocks of sequences, read leases and the
//! leaseholders of ranges.
//!
//! The node's snapshot of the catalog predicts all these. It may be outdated, so the statement
//! repeats whatever fails here.

use std::collections::BTreeSet;

use futures::future::{join, join_all};
use sql_catalog::descriptor::rights::{Privileges, Securable};
use sql_catalog::descriptor::roles::Authority;
use sql_catalog::descriptor::{Descriptor, RelationKind, TableId};
use sql_catalog_store::nearby;
use sql_catalog_store::snapshot::Snapshot;
use sql_catalog_store::store::Binding;
use sql_plan::{Expr, Node, Plan};
use sql_rows::row;
use sql_values::error::SqlResult;
use sql_values::stack::grow_stack;
use sql_values::types::Datum;

use super::called_objects;
use crate::context::StatementContext;
use crate::sequence_steps::{Known, Request};
use crate::{block_upkeep, node_blocks};

/// The most tables whose ranges a statement contacts in advance, and the most sequences.
const MAX_CONTACTED: usize = 32;

fn reads_catalog_nearby(cx: &StatementContext<'_>) -> bool {
    cx.session.engine.regions().is_some()
}

/// Prepares for confirming a binding, and for running the plan that it has made.
pub(super) async fn for_binding(
    cx: &mut StatementContext<'_>,
    binding: &Binding,
    plan: Option<&Plan>,
) -> SqlResult<()> {
    let (ids, names) = binding.unconfirmed(&cx.open.catalog);
    let cold = cx.open.catalog.unleased(&mut ids.into_iter());
    if reads_catalog_nearby(cx) && !cold.is_empty() {
        fetch(cx, plan, cold).await;
    } else {
        cx.open.catalog.lease_for_statement(&mut cx.open.txn, cold, &names).await?;
    }
    cx.open.catalog.renew_overloads(&mut cx.open.txn, &names).await
}

/// Returns the tables of a plan that [`for_plan`] should lease.
pub(super) fn cold_tables(cx: &StatementContext<'_>, plan: &Plan) -> Vec<TableId> {
    if plan.tables.is_empty() || !cx.open.catalog.leases_together(&cx.open.txn) {
        return Vec::new();
    }
    let tables = plan.variants.common_tables.as_ref().unwrap_or(&plan.tables);
    cx.open.catalog.unleased(&mut tables.iter().map(|(id, _)| *id))
}

/// Prepares for a plan that may be outdated.
pub(super) async fn for_plan(
    cx: &mut StatementContext<'_>,
    plan: &Plan,
    cold: Vec<TableId>,
) -> SqlResult<()> {
    if reads_catalog_nearby(cx) {
        let snapshot = cx.open.catalog.node_view();
        if cold.iter().any(|id| snapshot.get(*id).is_none()) {
            cx.open.catalog.refresh_node_view(&cx.open.txn).await;
        }
        fetch(cx, Some(plan), cold).await;
        Ok(())
    } else {
        cx.open.catalog.lease_for_statement(&mut cx.open.txn, cold, &[]).await
    }
}

async fn fetch(cx: &mut StatementContext<'_>, plan: Option<&Plan>, mut cold: Vec<TableId>) {
    let snapshot = cx.open.catalog.node_view();
    let mut called = called_objects::Called::default();
    // One order takes all leases, because two would conflict over their common objects.
    if plan.is_some_and(called_objects::runs_code) {
        let path = &cx.session.settings.present().search_path;
        called = called_objects::guess(&snapshot, &cold, path);
        cold.extend(cx.open.catalog.unleased(&mut called.objects.iter().copied()));
    }
    let leases = cx.open.catalog.lease_together(cold.clone());
    let rest = async {
        let plan = plan?;
        contact_ranges(cx, &snapshot, cold, plan.writes);
        reserve_blocks(cx, &snapshot, plan, called.sequences).await.ok()
    };
    join(leases, rest).await;
}

/// Contacts the ranges of tables in the background, and with `writes` those that they reference.
fn contact_ranges(
    cx: &StatementContext<'_>,
    snapshot: &Snapshot,
    mut tables: Vec<TableId>,
    writes: bool,
) {
    tables.truncate(MAX_CONTACTED);
    if writes {
        let known = tables.iter().filter_map(|id| snapshot.get(*id)?.relation());
        let targets = known.flat_map(|table| &table.foreign_keys).map(|key| key.target);
        let targets: BTreeSet<TableId> = targets.collect();
        tables.retain(|id| !targets.contains(id));
        tables = targets.into_iter().chain(tables).take(MAX_CONTACTED).collect();
    }
    let engine = cx.session.engine;
    for table in tables.iter().filter_map(|id| snapshot.get(*id)?.relation()) {
        if table.kind == RelationKind::Table && !table.is_partitioned() {
            let is_global = table.is_reference();
            nearby::contact(&engine.db, &engine.env, row::table_span(table.place()), is_global);
        }
    }
}

/// Gives the node a block of each sequence that a write draws from, and of `ids`, if the role may do so.
async fn reserve_blocks(
    cx: &mut StatementContext<'_>,
    snapshot: &Snapshot,
    plan: &Plan,
    mut ids: Vec<TableId>,
) -> SqlResult<()> {
    plan.ctes.iter().chain([&plan.root]).for_each(|node| add_sequences(node, &mut ids));
    if ids.is_empty() || !plan.writes || cx.open.read_only {
        return Ok(());
    }
    let authority = cx.current_role().await?.bound;
    let engine = cx.session.engine;
    let setting = cx.session.settings.present().sequence_node_cache;
    let mut blocks = Vec::new();
    for id in ids {
        if let Some(sequence) = snapshot.get(id)
            && let Some(&definition) = sequence.sequence()
            && !sequence.is_temporary()
            && authority.as_deref().is_none_or(|it| may_draw(it, snapshot, sequence))
            && let size @ 1.. = setting.unwrap_or(node_blocks::regional_default(&definition))
        {
            let request = Request {
                size: node_blocks::size(&definition, size),
                is_for_node: true,
                known: Some(Known { version: sequence.version, definition }),
                ..Request::new(engine.database, id)
            };
            blocks.push(block_upkeep::before_use(engine, request));
        }
    }
    join_all(blocks).await;
    Ok(())
}

fn may_draw(authority: &Authority, snapshot: &Snapshot, sequence: &Descriptor) -> bool {
    let has = |object: &Descriptor, kind: Securable, privilege: Privileges| {
        authority.privileges(&object.rights.own, kind).has(privilege)
    };
    let owner = sequence.sequence().and_then(|it| it.owner).filter(|owner| owner.identity);
    let table = owner.and_then(|owner| snapshot.get(owner.table));
    has(sequence, Securable::Sequence, Privileges::USAGE)
        || table.is_some_and(|table| has(table, Securable::Table, Privileges::INSERT))
}

fn add_sequences(node: &Node, ids: &mut Vec<TableId>) {
    let mut add = |expr: &Expr| {
        if let Expr::Call { function, args, .. } = expr
            && let ("nextval", [Expr::Const(Datum::Oid(id), _)]) = (&*function.name, &args[..])
            && ids.len() < MAX_CONTACTED
            && !ids.contains(&TableId(*id))
        {
            ids.push(TableId(*id));
        }
        false
    };
    node.exprs(&mut |expr| _ = expr.any(&mut add));
    grow_stack(|| node.inputs(&mut |input, _| add_sequences(input, ids)));
}
