//! Restores large objects. They keep their OIDs, so only their database and their roles change.
//!
//! The sessions of an existing database can store their own objects among the restored ones. A restore
//! therefore marks its headers. If it fails, it deletes these, and then all chunks without a header.

use std::collections::BTreeSet;

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::system::{LARGE_OBJECT_HEADERS, LARGE_OBJECT_PAGES};
use sql_exec::large_object::{Header, LargeObject, last_number, next_page, span};
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Txn, TxnOptions};

use crate::source::Source;
use crate::spans;
use crate::state::{JobState, RestorePlan, active_plans};

/// The catalogs whose spans hold large objects, in key order.
pub(crate) const CATALOGS: [TableId; 2] = [LARGE_OBJECT_PAGES, LARGE_OBJECT_HEADERS];

/// Records the roles that each database's large objects name, and checks that its target has no
/// large objects. A restore of single tables includes none.
pub(crate) async fn prepare(
    txn: &mut Txn,
    source: &Source<'_>,
    plan: &mut RestorePlan,
) -> SqlResult<()> {
    if !plan.tables.is_empty() {
        return Ok(());
    }
    for database in &mut plan.databases {
        let [from, mut to] = [database.source, database.target]
            .map(|id| span(DatabaseId(id), LARGE_OBJECT_HEADERS, None));
        let (mut scan, mut roles) =
            (source.scan(spans::merged(vec![from])).await?, BTreeSet::new());
        while let Some(page) = scan.next_page().await? {
            for (_, value) in page.iter() {
                let rights = Header::decode(value)?.rights;
                roles.insert(rights.owner);
                roles
                    .extend(rights.grants.iter().flatten().flat_map(|it| [it.grantee, it.grantor]));
            }
        }
        if !roles.is_empty() && !Header::list(txn, &mut to).await?.is_empty() {
            let text =
                format!("database \"{}\" already exists and has large objects", database.name);
            return Err(SqlError::new(SqlState::DUPLICATE_DATABASE, text)
                .hint("Unlink them, drop the database, or restore under another name."));
        }
        let target = DatabaseId(database.target);
        // The other job may be deleting chunks that this one would take for its own.
        if !roles.is_empty()
            && has_other_restore(txn, target, None).await?
            && !next_page(txn, &mut span(target, LARGE_OBJECT_PAGES, None)).await?.is_empty()
        {
            let text = format!("another job is restoring large objects into \"{}\"", database.name);
            return Err(SqlError::new(SqlState::OBJECT_IN_USE, text).hint("Wait for it to end."));
        }
        database.large_object_roles = roles.into_iter().collect();
    }
    Ok(())
}

/// Returns the writer that a restore gives its headers. No transaction has such an early timestamp.
pub(crate) fn mark(plan: &RestorePlan) -> Option<u64> {
    plan.has_version_4.then_some(plan.first_id.into())
}

/// Returns the existing databases that receive large objects.
fn existing_targets(plan: &RestorePlan) -> Vec<DatabaseId> {
    let all = plan.databases.iter().filter(|it| !it.is_new && !it.large_object_roles.is_empty());
    all.map(|database| DatabaseId(database.target)).collect()
}

/// Returns whether an active job restores large objects into an existing database. `own` is the
/// first ID of a plan to ignore.
async fn has_other_restore(
    txn: &mut Txn,
    database: DatabaseId,
    own: Option<u32>,
) -> SqlResult<bool> {
    let mut plans = active_plans(txn).await?.into_iter().filter_map(|plan| plan.restore);
    Ok(plans.any(|plan| Some(plan.first_id) != own && existing_targets(&plan).contains(&database)))
}

/// Deletes the headers of a failed restore. An object that a session has written since then stays.
pub(crate) async fn remove_headers(state: &JobState<'_>, plan: &RestorePlan) -> SqlResult<()> {
    for database in existing_targets(plan) {
        let mut rest = span(database, LARGE_OBJECT_HEADERS, None);
        while !rest.is_empty() {
            let mut txn = state.engine.db.begin(TxnOptions::default());
            for row in next_page(&mut txn, &mut rest).await? {
                if Some(Header::decode(&row.value)?.writer) == mark(plan) {
                    txn.delete(row.key).or_sql()?;
                }
            }
            Box::pin(txn.commit()).await.or_sql()?;
        }
    }
    Ok(())
}

/// Deletes the chunks without a header, unless they can belong to another restore, which writes its
/// headers last. A helper may call this after the job has ended.
pub(crate) async fn remove_chunks(state: &JobState<'_>, plan: &RestorePlan) -> SqlResult<()> {
    for database in existing_targets(plan) {
        let mut rest = span(database, LARGE_OBJECT_PAGES, None);
        while !rest.is_empty() {
            let mut txn = state.engine.db.begin(TxnOptions::default());
            let (mut current, mut is_orphan) = (None, false);
            for row in next_page(&mut txn, &mut rest).await? {
                let (_, oid) = last_number(last_number(&row.key)?.0)?;
                if current.replace(oid) != Some(oid) {
                    is_orphan = LargeObject::find(&mut txn, database, oid, false).await?.is_none();
                }
                if is_orphan {
                    txn.delete(row.key).or_sql()?;
                }
            }
            // A restore that starts after the check meets these intents, and writes above them.
            txn.write_through([]).await.or_sql()?;
            let mut later = state.engine.db.begin(TxnOptions::default());
            if has_other_restore(&mut later, database, Some(plan.first_id)).await? {
                txn.rollback();
                break;
            }
            Box::pin(txn.commit()).await.or_sql()?;
        }
    }
    Ok(())
}
