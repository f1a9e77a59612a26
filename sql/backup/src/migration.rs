//! Ends the restores that an earlier release has begun by other rules. Their plans are stored data,
//! and no other module reads the fields that tell them apart.

use sql_catalog::descriptor::colocation::REGION;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::system::LARGE_OBJECT_PAGES;
use sql_exec::large_object::{LargeObject, last_number, next_page, span};
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use sql_values::types::SqlType;
use txn::Env;
use txn::db::TxnOptions;
use txn::version::Gate;

use crate::errors::refused;
use crate::large_objects::written_targets;
use crate::placement::Placement;
use crate::rewrite::holds;
use crate::state::{JobState, RestorePlan};

/// Fails if the job has written rows by other rules than this release's. It is then reverted.
pub(crate) fn check_format(plan: &RestorePlan, placement: &Placement) -> SqlResult<()> {
    let columns = placement.tables().into_iter().flat_map(|(table, _)| &table.columns);
    let mut plain = columns.filter(|column| holds(column.ty, &|ty| ty == SqlType::Oid));
    let keeps_groups = !plan.dissolves_groups
        && plan.databases.iter().any(|database| has_groups(plan.numbering_of(database).old));
    if plan.has_version_4 && !keeps_groups && !(plan.maps_plain_oids && plain.next().is_some()) {
        return Ok(());
    }
    Err(refused("an earlier release has begun this job").hint("Run its statement again."))
}

fn has_groups(ids: &[u32]) -> bool {
    ids.iter().any(|id| REGION.contains(id))
}

/// Fails if a node of release 0.3.0 could work on the job, and would give these objects other IDs.
pub(crate) fn check_numbering(env: &Env, old_ids: &[u32]) -> SqlResult<()> {
    if !has_groups(old_ids) {
        return Ok(());
    }
    env.version.require(Gate::Calls5).map_err(|closed| {
        refused(format!("cannot restore the tables of colocation groups yet: {closed}"))
    })
}

/// Deletes the chunks without a header, which a job from before cluster version 4 has ingested.
pub(crate) async fn revert(state: &JobState<'_>, plan: &RestorePlan) -> SqlResult<()> {
    if plan.has_version_4 {
        return Ok(());
    }
    for database in written_targets(plan).into_iter().map(|it| DatabaseId(it.target)) {
        let mut rest = span(database, LARGE_OBJECT_PAGES, None);
        while !rest.is_empty() {
            let mut txn = state.engine.db.begin(TxnOptions::default());
            let mut current = None;
            let mut is_orphan = false;
            for row in next_page(&mut txn, &mut rest).await? {
                let (_, oid) = last_number(last_number(&row.key)?.0)?;
                if current.replace(oid) != Some(oid) {
                    is_orphan = LargeObject::find(&mut txn, database, oid, false).await?.is_none();
                }
                if is_orphan {
                    txn.delete(row.key).or_sql()?;
                }
            }
            Box::pin(txn.commit()).await.or_sql()?;
        }
    }
    Ok(())
}
