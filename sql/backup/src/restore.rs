//! The steps of a job that restores a backup or copies a database.

use bytes::Bytes;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::roles::Roles;

use sql_exec::large_object;
use sql_rows::{OrSql, row};
use sql_schema::store::roles_now;
use sql_schema::{image, jobs};
use sql_statement::context::StatementContext;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Timestamp;
use txn::db::TxnOptions;
use txn::ingest::{Existing, IngestError, IngestOptions, Ingester};

use crate::errors::{listed, notice, refused};
use crate::placement::{Placement, read_image};
use crate::rekey::Rekeyer;
use crate::repository::{JOB_RETRIES, tuning};
use crate::source::Source;
use crate::state::{JobState, RestorePlan};
use crate::{large_objects, sequences, spans};

/// What a restore will do, for its client.
pub(crate) struct Preview {
    /// The number of tables, partitions and materialized views.
    pub(crate) tables: usize,
    pub(crate) notices: Vec<SqlError>,
}

/// Checks that the plan can be published, and allocates its IDs.
pub(crate) async fn prepare(
    cx: &mut StatementContext<'_>,
    source: &Source<'_>,
    plan: &mut RestorePlan,
) -> SqlResult<Preview> {
    let (image, db) = (read_image(source, plan).await?, &cx.session.engine.db);
    let roles = roles_now(db).await?.unwrap_or_default();
    let (mut txn, existing_roles) = (db.begin(TxnOptions::default()), roles.roles.len());
    Box::pin(large_objects::prepare(&mut txn, source, plan)).await?;
    let placement = Box::pin(Placement::new(&mut txn, roles, &image, plan)).await?;
    for (table, _) in placement.tables() {
        if !source.covers(&row::table_span(table.place())) {
            return Err(refused(format!("the backup has no rows of table \"{}\"", table.name)));
        }
    }
    for sequence in placement.originals() {
        if image::state_span(sequence).is_some_and(|state| !source.covers(&state)) {
            return Err(refused(format!(
                "the backup has no position of sequence \"{}\"",
                sequence.name
            )));
        }
    }
    let mut preview = Preview { tables: placement.tables().len(), notices: Vec::new() };
    for role in placement.roles.roles.iter().skip(existing_roles).filter(|_| !plan.is_cluster) {
        preview
            .notices
            .push(notice(format!("creating the missing role \"{}\" with NOLOGIN", role.name)));
    }
    if !placement.settings.is_empty() {
        let names = listed(&Vec::from_iter(placement.settings.into_keys()));
        let hint = "Check with SHOW CLUSTER SETTINGS that they suit this cluster.";
        preview.notices.push(notice(format!("restoring cluster settings: {names}")).hint(hint));
    }
    preview.notices.extend(placement.schedules.notices);
    plan.old_ids = placement.rewriter.seen.into_iter().collect();
    // One more ID marks the end of the tables' keys.
    plan.first_id = cx.open.catalog.allocate(plan.old_ids.len() as u32 + 1).await?;
    Ok(preview)
}

async fn source<'e>(state: &JobState<'e>, plan: &RestorePlan) -> SqlResult<Source<'e>> {
    let (engine, at) = (state.engine, Timestamp::from_raw(plan.at));
    let Some(header) = &state.plan.header else { return Ok(Source::cluster(engine, at).await) };
    let repository = state.repository(JOB_RETRIES)?;
    Source::backup(engine, repository, state.access.cipher(), &header.id, at).await
}

fn ingest_error(error: IngestError) -> SqlError {
    match error {
        IngestError::Txn(error) => sql_rows::from_txn(error),
        IngestError::Duplicate { .. } => {
            SqlError::new(SqlState::DATA_CORRUPTED, "two restored rows have the same key")
        }
    }
}

/// Ingests the remaining rows.
pub(crate) async fn transfer(state: &mut JobState<'_>, plan: &RestorePlan) -> SqlResult<()> {
    let (engine, source) = (state.engine, source(state, plan).await?);
    let image = read_image(&source, plan).await?;
    let roles = roles_now(&engine.db).await?.unwrap_or_default();
    // A replaced runner's late writes must not undo changes made after the publication. The job is
    // unpublished at this transaction's timestamp, which it protects until the function returns.
    let mut txn = engine.db.begin(TxnOptions::default());
    state.check_runner(jobs::read_in(&mut txn, state.job.key()).await.or_sql()?.as_ref())?;
    let mut ingester = engine.db.ingester(IngestOptions { existing: Existing::AcceptEqual });
    ingester.fence_at(txn.read_ts());
    let placement = Box::pin(Placement::new(&mut txn, roles, &image, plan)).await?;
    let mut ranges = Vec::new();
    for (table, _) in placement.tables() {
        // One scan of a database is faster than a scan of each small table.
        ranges.push(match plan.tables.is_empty() {
            true => row::prefix_span(&row::database_prefix(table.database)),
            false => row::table_span(table.place()),
        });
    }
    for database in plan.databases.iter().filter(|it| !it.large_object_roles.is_empty()) {
        ranges.push(row::prefix_span(&row::database_prefix(DatabaseId(database.source))));
    }
    let remaining = spans::resumed(&spans::merged(ranges), state.job.progress.next.as_ref());
    let mut scan = source.scan(remaining).await?;
    let mut rekeyer = Rekeyer::new(&engine.env, &placement.rewriter, plan, placement.tables());
    let mut rows = 0;
    while let Some(page) = scan.next_page().await? {
        rekeyer.convert(&page, |key, value| {
            rows += 1;
            ingester.push(key, value).map_err(ingest_error)
        })?;
        let next = page.last_key().map(row::after);
        if next.is_some() && state.since_checkpoint() >= tuning(engine).checkpoint_interval {
            Box::pin(checkpoint(state, &mut ingester, std::mem::take(&mut rows), next)).await?;
        } else if ingester.is_full() {
            ingester.send().await.map_err(ingest_error)?;
        }
        engine.env.pace().await;
    }
    Box::pin(checkpoint(state, &mut ingester, rows, None)).await
}

async fn checkpoint(
    state: &mut JobState<'_>,
    ingester: &mut Ingester,
    rows: u64,
    next: Option<Bytes>,
) -> SqlResult<()> {
    let ingested = ingester.flush().await.map_err(ingest_error)?;
    let mut txn = state.begin_checkpoint().await?;
    // The publication overwrites the job's record, so it commits above every ingested row.
    txn.commit_after(ingested.max_ts);
    state.commit_checkpoint(txn, rows, next).await
}

/// Publishes the objects in the context's transaction.
pub(crate) async fn complete(
    state: &JobState<'_>,
    plan: &RestorePlan,
    cx: &mut StatementContext<'_>,
) -> SqlResult<()> {
    let source = source(state, plan).await?;
    let mut image = read_image(&source, plan).await?;
    Box::pin(sequences::advance(&source, &mut image, plan)).await?;
    cx.open.txn.catch_up().await.or_sql()?;
    let before: Roles = cx.roles().await?.and_then(|all| all.roles().cloned()).unwrap_or_default();
    let placement =
        Box::pin(Placement::new(&mut cx.open.txn, before.clone(), &image, plan)).await?;
    let mapped = placement.rewriter.seen.iter().map(|id| placement.rewriter.mapped(*id));
    for role in mapped.filter(|id| before.role(*id).is_some()) {
        cx.open.catalog.name_role(role);
    }
    if placement.roles != before {
        Box::pin(cx.change_roles(|roles| {
            let is_current = std::mem::replace(roles, placement.roles.clone()) == before;
            if is_current { Ok(()) } else { Err(sql_schema::store::concurrent_change()) }
        }))
        .await?;
    }
    Box::pin(placement.publish(&mut cx.open.txn, state.engine.now())).await
}

/// Deletes the ingested rows. Large objects stay in an existing database, whose sessions may have
/// stored their own among them.
pub(crate) async fn revert(state: &JobState<'_>, plan: &RestorePlan) -> SqlResult<()> {
    for database in &plan.databases {
        let [start, end] = [0, plan.old_ids.len() as u32].map(|offset| {
            row::table_span(DatabaseId(database.target).place(TableId(plan.first_id + offset)))
        });
        state.engine.db.clear_span(start.start..end.end).await.or_sql()?;
        if database.is_new && !database.large_object_roles.is_empty() {
            for catalog in large_objects::CATALOGS {
                let span = large_object::span(DatabaseId(database.target), catalog, None);
                state.engine.db.clear_span(span).await.or_sql()?;
            }
        }
    }
    Ok(())
}
