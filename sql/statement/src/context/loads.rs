//! Loads: large INSERT and COPY statements. A load into a table in use writes sorted runs of intents
//! (`sql_exec::bulk::Inserter`). A load into an empty table ingests its rows.
//!
//! The latter fills staged indexes (`sql_catalog_store::staging`) and takes no lock on the table. It is then
//! *pending* until its transaction applies it in one of two ways:
//!
//! | Way | When |
//! |---|---|
//! | publish the staged indexes | the table is still empty, and no other transaction uses it |
//! | copy the entries as intents | otherwise |
//!
//! - LOADS-1. A pending load is applied before the transaction accesses its table, changes the
//!   schema or commits.
//! - LOADS-2. Publishing locks the table until the transaction ends. It therefore waits for the
//!   commit, a schema change or ANALYZE, unless others cannot use the table anyway.
//! - LOADS-3. Nothing reads the table's new rows while a load runs: statements with triggers,
//!   volatile user-defined functions or constraints that query the table go row by row.
//! - LOADS-4. Publishing reads that the table is empty, and the commit validates that read.

use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_catalog_store::staging::Staging;
use sql_catalog_store::store::commit_mark::Step;
use sql_catalog_store::store::schema_notes::SchemaNote;
use sql_exec::bulk::{self, BulkWriter, Inserter, Load, Phase, Stager};
use sql_plan::{Effects, Node, Plan};
use sql_rows::pages::snapshot;
use sql_rows::{OrSql, Row, Spans, notes, row};
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::Pool;
use sql_values::types::{Datum, TextFormat};
use txn::db::{Access, RowLock, Savepoint, TxnHandle, TxnOptions, Validate, WaitPolicy, WriteView};
use txn::{Mutant, Timestamp};

use super::transaction::{OpenTxn, runs_code};
use super::{RunMode, RunResult, StatementContext};
use crate::engine::SqlEngine;

/// Returns the number of rows from which bulk work is ingested, or `None` if it never is.
pub fn threshold(cx: &StatementContext<'_>) -> Option<usize> {
    let rows = cx.session.settings.present().ingest_threshold;
    // Ingested rows could not be hidden from a paused cursor.
    (rows > 0 && !WriteView::exists(&cx.open.txn)).then_some(rows)
}

/// Returns whether the table looks empty, without waiting or adding to the read set.
async fn looks_empty(txn: &mut TxnHandle, table: &TableDescriptor) -> SqlResult<bool> {
    let skip = RowLock { policy: WaitPolicy::Skip, ..RowLock::UPDATE };
    Ok(Spans::of_rows(table).read(txn, 1, Access::Look(skip)).await?.is_empty())
}

/// The table of a load.
struct Target {
    engine: Arc<SqlEngine>,
    table: Arc<TableDescriptor>,
    pool: Pool,
    staging: OnceLock<Arc<Staging>>,
    /// The statement reads tables between its writes, which must be hidden from it.
    reads_tables: bool,
    /// The savepoint that hides them.
    hidden_since: OnceLock<Savepoint>,
}

impl Target {
    /// Returns a writer for staged indexes, if the table is empty and in one piece.
    async fn try_stage(&self, txn: &mut TxnHandle) -> SqlResult<Option<BulkWriter>> {
        let Target { engine, table, pool, .. } = self;
        if !looks_empty(txn, table).await? {
            return Ok(None);
        }
        let ids: Vec<_> = table.indexes.iter().map(|index| index.id).collect();
        for id in &ids {
            // Staged indexes would lose the boundaries that SPLIT AT has set.
            if engine.db.ranges(row::index_span(table.place(), *id)).await.or_sql()?.len() > 1 {
                return Ok(None);
            }
        }
        let staging = Staging::begin(&engine.leases, table, ids).await?;
        let Staging { table, staged, .. } = &**self.staging.get_or_init(|| staging);
        Ok(Some(BulkWriter::new(&engine.db, table.clone(), staged, pool.clone())))
    }
}

impl Stager for Target {
    fn stage<'f>(&'f self, txn: &'f mut TxnHandle) -> BoxFuture<'f, SqlResult<Phase>> {
        Box::pin(async move {
            if let Some(writer) = self.try_stage(txn).await? {
                return Ok(Phase::Ingesting(Box::new(writer)));
            }
            if !self.table.layout.change_logs.is_empty()
                || !self.table.indexes.iter().all(IndexDescriptor::is_ordered)
            {
                return Ok(Phase::Intents);
            }
            if self.reads_tables {
                let savepoint = txn.savepoint().or_sql()?;
                self.hidden_since.get_or_init(|| savepoint);
                txn.pin();
            }
            Ok(Phase::Inserting(Box::new(Inserter::new(self.table.clone(), &self.pool))))
        })
    }
}

/// An INSERT or COPY that ingests its rows if there are enough of them.
pub struct Loader {
    target: Arc<Target>,
    /// Lent to each execution.
    load: Option<Box<Load>>,
}

/// An error and, for a duplicate key, the zero-based number of its row in the load.
pub type LoadError = (Option<u64>, SqlError);

impl Loader {
    /// Returns a loader if the plan is an INSERT that allows ingestion (LOADS-3).
    pub fn of(cx: &StatementContext<'_>, plan: &Plan) -> Option<Loader> {
        let Node::Insert(insert) = &plan.root else { return None };
        let table = &insert.table;
        let is_plain = insert.leaves.is_none()
            && insert.on_conflict.is_none()
            && insert.returning.is_none()
            && insert.rules.fires.is_empty()
            && insert.rules.global_keys.is_none()
            && insert.rules.demands.is_empty()
            && insert.rules.policies.is_empty()
            && !cx.calls.is_nested()
            && !plan.ctes.iter().any(super::footprint::plan_writes::writes_itself)
            && plan.ctes.iter().chain([&plan.root]).all(|node| node.effects() <= Effects::Sequence);
        let is_ready = table.primary().is_some()
            && table.building.is_empty()
            && table.layout.transition.is_none()
            && table.indexes.iter().all(|index| !index.is_checked_late())
            && table.foreign_keys.iter().all(|key| key.target != table.id && key.parent.is_none());
        let threshold = threshold(cx).filter(|_| is_plain && is_ready)?;
        let target = Arc::new(Target {
            engine: cx.session.engine.clone(),
            table: table.clone(),
            pool: cx.memory(),
            staging: OnceLock::new(),
            // COPY runs each batch as a statement of one row.
            reads_tables: !sql_exec::is_single_row(plan),
            hidden_since: OnceLock::new(),
        });
        Some(Loader { load: Some(Load::new(target.clone(), threshold)), target })
    }

    /// Returns the row limit of the next batch, if it is the first.
    pub fn first_batch(&self) -> Option<usize> {
        self.load.as_ref()?.first_batch()
    }

    /// Runs an INSERT to completion and returns its row count.
    pub(super) async fn run(
        mut self,
        cx: &mut StatementContext<'_>,
        plan: &Plan,
        params: &[Datum],
    ) -> SqlResult<u64> {
        let result = cx.execute(params, plan, RunMode::Load(&mut self.load)).await;
        if let Some(savepoint) = self.target.hidden_since.get() {
            cx.open.txn.unpin();
            // This fails only if the transaction has, which its next use reports.
            let _ = cx.open.txn.release(*savepoint);
        }
        let count = match result {
            Ok(RunResult::Count(count)) => count,
            Ok(_) => return Err(SqlError::internal("expected a row count")),
            Err(error) => return Err(self.first_error(cx, error).await.1),
        };
        self.finish(cx).await.map_err(|(_, error)| error)?;
        cx.settle().await?;
        cx.check_leases().await?;
        Ok(count)
    }

    /// Like [`StatementContext::run_each`], for a batch of a COPY.
    #[txn::boxed]
    pub async fn run_each(
        &mut self,
        cx: &mut StatementContext<'_>,
        plan: &Plan,
        rows: &[Row],
    ) -> Result<u64, (usize, SqlError)> {
        let count = cx.run_each(plan, rows, &mut self.load).await;
        let is_loading = matches!(self.phase(), Some(Phase::Ingesting(_) | Phase::Inserting(_)));
        cx.open.constraints.loading = is_loading.then_some(self.target.table.id);
        count
    }

    fn phase(&mut self) -> Option<&mut Phase> {
        self.load.as_mut().map(|load| &mut load.phase)
    }

    /// Returns the error to report for a statement that failed with `error`. An earlier row may
    /// have repeated a key, which only the sort reveals.
    pub async fn first_error(
        mut self,
        cx: &mut StatementContext<'_>,
        error: SqlError,
    ) -> LoadError {
        cx.open.constraints.loading = None;
        let is_of_row = matches!(error.state.as_str().get(..2), Some("22" | "23"));
        let txn = &mut cx.open.txn;
        let interrupt = cx.session.interrupt;
        let first = match self.phase().filter(|_| is_of_row) {
            Some(Phase::Ingesting(writer)) if writer.may_have_duplicate() => {
                writer.finish(txn, interrupt).await.ok().and_then(Result::err).map(|first| *first)
            }
            Some(Phase::Inserting(inserter)) => {
                inserter.first_duplicate(txn, interrupt).await.ok().flatten()
            }
            _ => None,
        };
        let Some(first) = first else { return (None, error) };
        (Some(first.number), duplicate(cx, &self.target.table, &first.index, &first.row).await)
    }

    /// Writes the remaining rows and checks uniqueness. Makes an ingested load pending.
    pub async fn finish(mut self, cx: &mut StatementContext<'_>) -> Result<(), LoadError> {
        cx.open.constraints.loading = None;
        let target = self.target.clone();
        let (writer, staging) = match (self.phase(), target.staging.get()) {
            (Some(Phase::Ingesting(writer)), Some(staging)) => (writer, staging),
            (Some(Phase::Inserting(inserter)), _) => {
                let first = inserter.finish(&mut cx.open.txn, cx.session.interrupt).await;
                let Some(first) = first.map_err(|error| (None, error))? else { return Ok(()) };
                let error = duplicate(cx, &target.table, &first.index, &first.row).await;
                return Err((Some(first.number), error));
            }
            _ => return Ok(()),
        };
        let written = match cx.open.txn.gateway().mutation(Mutant::LoadPublishedEarly) {
            true => Ok(Ok(cx.session.engine.env.clock.now())),
            false => writer.finish(&mut cx.open.txn, cx.session.interrupt).await,
        };
        match written.map_err(|error| (None, error))? {
            Ok(ts) => {
                cx.session.engine.env.clock.reach(ts).await;
                cx.open.catalog.staged.loads.push((staging.clone(), ts));
                staging.set_pending(&mut cx.open.txn, true).map_err(|error| (None, error))
            }
            Err(first) => {
                let error = duplicate(cx, &staging.table, &first.index, &first.row).await;
                Err((Some(first.number), error))
            }
        }
    }
}

/// Builds error 23505, without the values if the role may not read them.
async fn duplicate(
    cx: &mut StatementContext<'_>,
    table: &TableDescriptor,
    index: &IndexDescriptor,
    row: &[Datum],
) -> SqlError {
    let present = cx.session.settings.present();
    let format = TextFormat::new(&present.time_zone, cx.session.statement_time);
    let format = format.with_style(present.style);
    let error =
        sql_exec::unique_violation(table, index, row, |value, ty| Some(value.to_text(ty, &format)));
    Box::pin(cx.redact(error)).await
}

/// Applies the pending loads of the tables that `plan` may access (LOADS-1). The plan names the old
/// indexes, so the entries are copied.
pub(super) async fn before_plan(cx: &mut StatementContext<'_>, plan: &Plan) -> SqlResult<()> {
    let reads_any = plan.tables.iter().any(|(id, _)| runs_code(&cx.open.catalog, *id));
    for (staging, ts) in cx.open.catalog.staged.loads.clone() {
        let is_used = reads_any || plan.tables.iter().any(|(id, _)| *id == staging.table.id);
        if is_used && staging.is_pending(&mut cx.open.txn).await? {
            copy_entries(cx, &staging, ts).await?;
        }
    }
    Ok(())
}

/// Publishes the pending loads of tables that other transactions cannot use anyway (LOADS-2).
#[txn::boxed]
pub async fn after_statement(cx: &mut StatementContext<'_>) -> SqlResult<()> {
    for (staging, _) in cx.open.catalog.staged.loads.clone() {
        if cx.open.catalog.has_exclusive_use(staging.table.id)
            && staging.is_pending(&mut cx.open.txn).await?
        {
            try_publish(cx, &staging).await?;
        }
    }
    Ok(())
}

/// Applies all pending loads (LOADS-1). Call it between statements.
#[txn::boxed]
pub async fn apply_loads(cx: &mut StatementContext<'_>) -> SqlResult<()> {
    for (staging, ts) in cx.open.catalog.staged.loads.clone() {
        if staging.is_pending(&mut cx.open.txn).await? && !try_publish(cx, &staging).await? {
            copy_entries(cx, &staging, ts).await?;
        }
    }
    Ok(())
}

async fn try_publish(cx: &mut StatementContext<'_>, staging: &Arc<Staging>) -> SqlResult<bool> {
    let OpenTxn { txn, catalog, .. } = &mut *cx.open;
    let id = staging.table.id;
    // At READ COMMITTED, the reads of the finished statement need not stay valid.
    txn.begin_statement().await.or_sql()?;
    let ignores_rows = txn.gateway().mutation(Mutant::LoadReplacesRows);
    let Some(table) = catalog.table_by_id(txn, id).await? else { return Ok(false) };
    // Rows that were committed after the snapshot must show before the table is locked.
    let mut present = cx.session.engine.db.begin(TxnOptions::default());
    if !looks_empty(&mut present, &table).await? && !txn.try_catch_up().await.or_sql()? {
        return Ok(false);
    }
    if !(ignores_rows || looks_empty(txn, &table).await?)
        || !catalog.try_begin_change(txn, cx.schema_locks, id).await?
    {
        return Ok(false);
    }
    let Some(old) = catalog.table_by_id(txn, id).await? else { return Ok(false) };
    let rows = Spans::of_rows(&old).read(&mut txn.with(Validate::AtCommit), 1, Access::Plain).await;
    if !rows?.is_empty() && !ignores_rows {
        return Ok(false);
    }
    let mut table = (*old).clone();
    catalog.mark_commit(txn, &old, Step::Load).await?;
    catalog.publish(txn, &mut table, staging).await?;
    if notes::is_recorded(txn, &table) {
        SchemaNote::Loaded(id, table.primary_id()).put(txn, table.database)?;
    }
    catalog.update(txn, &old, table)?;
    staging.set_pending(txn, false)?;
    Ok(true)
}

/// Writes the staged entries to the table's own indexes as intents, and checks their uniqueness.
async fn copy_entries(
    cx: &mut StatementContext<'_>,
    staging: &Staging,
    ts: Timestamp,
) -> SqlResult<()> {
    let table = &*staging.table;
    let mut source = snapshot(&cx.session.engine.db, ts);
    staging.check_claimed(&mut source).await?;
    let mut spans = Vec::new();
    for (index, target) in table.indexes.iter().zip(&staging.replaced) {
        spans
            .extend(table.span_ids(index.id).zip([*target, target.side()]).map(|ids| (index, ids)));
    }
    for (index, ids) in spans {
        let txn = &mut cx.open.txn;
        let interrupt = cx.session.interrupt;
        if let Some(row) =
            bulk::copy_staged((table, index), ids, &mut source, txn, interrupt).await?
        {
            return Err(duplicate(cx, table, index, &row).await);
        }
    }
    staging.set_pending(&mut cx.open.txn, false)
}
