//! Fetches at once what a statement would request step by step on a node that has not used its tables
//! lately: schema leases and, in a database with regions, blocks of sequences, read leases and the
//! leaseholders of ranges.
//!
//! Such a database reads its catalog nearby, so a trial plan finds all these without leaving the
//! region. That plan never runs, and the statement repeats whatever fails here. `bodies` adds the
//! objects of its triggers and functions.

use std::collections::BTreeSet;

use futures::future::{join, join_all};
use sql_catalog::descriptor::locality::TableLocality;
use sql_catalog::descriptor::rights::{Privileges, Securable};
use sql_catalog::descriptor::roles::Authority;
use sql_catalog::descriptor::{Descriptor, RelationKind, TableId};
use sql_plan::{Expr, Node, Plan};
use sql_planner::bind::Environment;
use sql_rows::row;
use sql_schema::nearby;
use sql_schema::store::{Missing, Preview, TxnCatalog};
use sql_system::view::{PolicyDecisions, StatementCatalog};
use sql_values::error::SqlResult;
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType};

use super::StatementContext;
use super::bodies::{self, Guessed};
use crate::sequence_steps::{Known, Request};
use crate::{block_upkeep, node_blocks};

/// Each round of a trial finds at least one further object.
const MAX_ROUNDS: usize = 32;
/// The most tables whose ranges a statement contacts in advance, and the most sequences.
const MAX_CONTACTED: usize = 32;

/// Plans a statement.
pub(super) type Planner<'p> = &'p (dyn Fn(&Environment<'_>) -> SqlResult<Plan> + Sync);

fn reads_catalog_nearby(cx: &StatementContext<'_>) -> bool {
    cx.session.engine.regions().is_some() && !cx.open.txn.is_borrowed()
}

/// Prepares for the lookups of one round of binding. Uses `planner` at most once.
pub(super) async fn for_lookups(
    cx: &mut StatementContext<'_>,
    missing: &BTreeSet<Missing>,
    parameters: &[SqlType],
    planner: &mut Option<Planner<'_>>,
) -> SqlResult<()> {
    let (mut names, mut ids) = (Vec::new(), Vec::new());
    for what in missing {
        match what {
            Missing::Name(name) => names.push(name.clone()),
            Missing::Id(id) => ids.push(*id),
            Missing::Owner(_) | Missing::Comments(_) | Missing::Linked(_) | Missing::Whole => {}
        }
    }
    let cold = cx.open.catalog.unleased(&mut ids.into_iter());
    if reads_catalog_nearby(cx)
        && (!cold.is_empty() || cx.open.catalog.has_unleased_name(&cx.open.txn, &names))
        && let Some(planner) = planner.take()
    {
        let mut preview = cx.open.catalog.preview(&cx.open.txn);
        let plan = try_plan(cx, &mut preview, parameters, planner).await;
        // A query of the catalog may have browsed tables that this statement does not use.
        let new = preview.catalog.known().map(|it| it.id);
        let new: Vec<_> = new.filter(|id| cx.open.catalog.known_by_id(*id).is_none()).collect();
        let cold = cx.open.catalog.unleased(&mut new.into_iter());
        if !cold.is_empty() {
            fetch(cx, &mut preview, plan.as_ref(), cold).await;
        }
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
        let mut preview = cx.open.catalog.preview(&cx.open.txn);
        fetch(cx, &mut preview, Some(plan), cold).await;
        Ok(())
    } else {
        cx.open.catalog.lease_for_statement(&mut cx.open.txn, cold, &[]).await
    }
}

/// Plans the statement with a preview, and leaves the objects that it names there.
async fn try_plan(
    cx: &mut StatementContext<'_>,
    preview: &mut Preview,
    parameters: &[SqlType],
    planner: Planner<'_>,
) -> Option<Plan> {
    let (mut requested, policies) = (BTreeSet::new(), PolicyDecisions::default());
    for _ in 0..MAX_ROUNDS {
        let missing = {
            let identity = cx.session.catalog_identity(cx.session.settings.present());
            let view = StatementCatalog::new(&preview.catalog, identity, &requested)
                .with_policies(&policies)
                .with_interrupt(cx.session.interrupt);
            let plan = planner(&Environment {
                catalog: &view,
                functions: sql_functions::registry(),
                parameters,
                arguments: cx.arguments.as_deref(),
                keeps_calls: false,
            });
            let missing = view.take_missing();
            if missing.is_empty() {
                return plan.ok();
            }
            missing
        };
        requested.extend(missing.iter().cloned());
        preview.load(missing).await.ok()?;
    }
    None
}

async fn fetch(
    cx: &mut StatementContext<'_>,
    preview: &mut Preview,
    plan: Option<&Plan>,
    mut cold: Vec<TableId>,
) {
    let mut guessed = Guessed::default();
    // One order takes all leases, because two would conflict over their common objects.
    if plan.is_some_and(bodies::are_run_by) {
        let path = cx.session.settings.present().search_path.clone();
        guessed = Box::pin(bodies::guess(preview, &cold, &path)).await.unwrap_or_default();
        cold.extend(cx.open.catalog.unleased(&mut guessed.objects.iter().copied()));
    }
    let leases = cx.open.catalog.lease_together(cold.clone());
    let rest = async {
        let plan = plan?;
        contact_ranges(cx, preview, cold, plan.writes).await.ok()?;
        reserve_blocks(cx, preview, plan, guessed.sequences).await.ok()
    };
    join(leases, rest).await;
}

/// Contacts the ranges of tables in the background, and with `writes` those that they reference.
async fn contact_ranges(
    cx: &mut StatementContext<'_>,
    preview: &mut Preview,
    mut tables: Vec<TableId>,
    writes: bool,
) -> SqlResult<()> {
    tables.truncate(MAX_CONTACTED);
    preview.load(by_id(&tables)).await?;
    if writes {
        let known = tables.iter().filter_map(|id| preview.catalog.known_by_id(*id)?.relation());
        let targets = known.flat_map(|table| &table.foreign_keys).map(|key| key.target);
        let targets: BTreeSet<TableId> = targets.collect();
        tables.retain(|id| !targets.contains(id));
        tables = targets.into_iter().chain(tables).take(MAX_CONTACTED).collect();
    }
    preview.load(by_id(&tables)).await?;
    let engine = cx.session.engine;
    for table in tables.iter().filter_map(|id| preview.catalog.known_by_id(*id)?.relation()) {
        if table.kind == RelationKind::Table && !table.is_partitioned() {
            let is_global = table.locality() == TableLocality::Global;
            nearby::contact(&engine.db, &engine.env, row::table_span(table.place()), is_global);
        }
    }
    Ok(())
}

fn by_id(ids: &[TableId]) -> BTreeSet<Missing> {
    ids.iter().copied().map(Missing::Id).collect()
}

/// Gives the node a block of each sequence that a write draws from, and of `ids`, if the role may do so.
async fn reserve_blocks(
    cx: &mut StatementContext<'_>,
    preview: &mut Preview,
    plan: &Plan,
    mut ids: Vec<TableId>,
) -> SqlResult<()> {
    plan.ctes.iter().chain([&plan.root]).for_each(|node| add_sequences(node, &mut ids));
    if ids.is_empty() || !plan.writes || cx.open.read_only {
        return Ok(());
    }
    preview.load(by_id(&ids)).await?;
    let authority = cx.current_role().await?.bound;
    let (engine, setting) = (cx.session.engine, cx.session.settings.present().sequence_node_cache);
    let mut blocks = Vec::new();
    for id in ids {
        if let Some(sequence) = preview.catalog.known_by_id(id)
            && let Some(&definition) = sequence.sequence()
            && !sequence.is_temporary()
            && authority.as_deref().is_none_or(|it| may_draw(it, &preview.catalog, sequence))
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

fn may_draw(authority: &Authority, catalog: &TxnCatalog, sequence: &Descriptor) -> bool {
    let has = |object: &Descriptor, kind: Securable, privilege: Privileges| {
        authority.privileges(&object.rights.own, kind).has(privilege)
    };
    let owner = sequence.sequence().and_then(|it| it.owner).filter(|owner| owner.identity);
    let table = owner.and_then(|owner| catalog.known_by_id(owner.table));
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
