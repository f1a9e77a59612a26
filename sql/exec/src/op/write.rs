//! The operator for INSERT, UPDATE, DELETE and MERGE. It writes its input in batches.

use sql_catalog::descriptor::IndexDescriptor;
use sql_plan::{Effects, Expr, Node, node};
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::row_bytes;
use sql_values::stack::{GrowStack, pin_in_place};
use sql_values::types::Datum;
use txn::db::{WithPolicy, WriteView};

use super::{Input, bulk_change, one_row, parent_tenants};
use crate::batch::{Batch, next_batch};
use crate::bulk::{Load, SortedWriter};
use crate::context::{AHEAD_ROWS, ExecContext, Run, Subplan};
use crate::direct::Program;
use crate::lookup_cache::LookupCache;
use crate::write::{WriteResult, input_of, try_delete_range};

/// Row and byte limits of a write batch. The last row may exceed the byte limit.
const BATCH_ROWS: usize = 1_000;
const BATCH_BYTES: usize = 1 << 20;
/// An UPDATE without locks validates its reads whenever its rows have grown by this factor.
const VALIDATION_FACTOR: u64 = 8;

/// A running write. It consumes all input before it returns the first row.
pub(crate) struct Write {
    pub(super) done: Option<WriteResult>,
}

impl Write {
    pub(super) fn open(_: &Node) -> Self {
        Write { done: None }
    }

    pub(super) async fn next(
        &mut self,
        node: &Node,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let done = match &mut self.done {
            Some(done) => done,
            none => none.insert(pin_in_place(|| complete_write(node, None, run)).await?),
        };
        done.next_returned(node, &run.shared.pool)
    }
}

/// Runs a write to its end. `program` is given if the write is its whole statement.
pub(crate) async fn complete_write(
    node: &Node,
    program: Option<&Program>,
    run: &mut Run<'_>,
) -> SqlResult<WriteResult> {
    let mut written = WriteResult::new(run);
    run.begin_write(node).await?;
    if let Some(program) = program.filter(|it| it.is_single_row) {
        let update =
            matches!(node, Node::Update(it) if it.returning.is_none() || run.txn.attempt().is_optimistic)
                .then_some(node);
        if let Some(row) = one_row(update, (input_of(node)?, program.scan.as_ref()), run).await? {
            written.write_all(node, &mut [row], run).await.map_err(|(_, error)| error)?;
        }
    } else {
        pin_in_place(|| write_batches(node, &mut written, run)).await?;
    }
    run.end_write(node).await?;
    Ok(written)
}

async fn write_batches(node: &Node, written: &mut WriteResult, run: &mut Run<'_>) -> SqlResult<()> {
    let mut source = Input::new(input_of(node)?);
    let mut may_erase = true;
    let mut may_defer = true;
    let singly = run.shared.pace.writes_singly(node, input_of(node)?);
    let most = if singly { 1 } else { run.txn.gateway().config().page_rows(batch_rows(node)) };
    loop {
        let more = write_batch(&mut source, node, most, written, run).await?;
        // These read at the transaction's timestamp, and cannot hide their writes from a cursor.
        may_erase &= !run.txn.reads().is_snapshot_behind && !WriteView::exists(run.txn);
        // A change stream needs a note for each deleted row (NOTES-3).
        may_erase &= run.txn.writes().last_change == 0 || !matches!(node, Node::Delete(_));
        let is_large = written.affected >= run.txn.gateway().config().erase_from as u64;
        if may_erase && is_large {
            may_erase = !Box::pin(bulk_change::meets_large_values(node, run)).await?;
        }
        if may_erase && is_large {
            if try_delete_range(run, node, written).await? {
                break;
            }
            if more
                && let Some(count) =
                    Box::pin(bulk_change::try_delete(node, written.affected, run)).await?
            {
                written.affected = count;
                break;
            }
            if let Some(update) = bulk_change::unlocked_update(node, run) {
                run.ctx.changes.uncount_updates(update.table.id, written.affected);
                let run = &mut *run.with_policy(bulk_change::unlocked_reads(run));
                written.affected = Box::pin(update_again(update, run)).await?;
                break;
            }
            may_erase = false;
        }
        let shared = &mut *run.shared;
        written.spill(node, &shared.pool)?;
        shared.pending.write_through(&shared.pool, run.txn).await?;
        if !more {
            break;
        }
        if may_defer && shared.pending.has_written_through() {
            may_defer = false;
            defer_indexes(node, run);
        }
        run.shared.pending.limit_deferred(run.txn, run.ctx.eval.interrupt).await?;
    }
    run.shared.pending.send_deferred(run.txn, run.ctx.eval.interrupt).await
}

/// Writes one batch. Returns false at the end of the input.
async fn write_batch(
    source: &mut Input,
    node: &Node,
    most: usize,
    written: &mut WriteResult,
    run: &mut Run<'_>,
) -> SqlResult<bool> {
    let input = input_of(node)?;
    let mut rows = Vec::new();
    let mut bytes = 0;
    let mut end = Ok(true);
    let first = run.shared.load.as_ref().and_then(|load| load.first_batch());
    let (most, most_bytes) =
        first.map_or((most, BATCH_BYTES), |rows| (rows, Load::THRESHOLD_BYTES));
    let lookups = assigned_lookups(node, run);
    let most = if lookups.is_empty() { most } else { most.min(AHEAD_ROWS) };
    while rows.len() < most && bytes < most_bytes {
        match source.next(input, run).await {
            Ok(Some(row)) => {
                bytes += row_bytes(&row);
                rows.push(row);
            }
            Ok(None) => {
                end = Ok(false);
                break;
            }
            // Write the earlier rows first: their errors take precedence (WRITE-4).
            Err(error) => {
                end = Err(error);
                break;
            }
        }
    }
    if !lookups.is_empty() {
        let batch = next_batch(&input.types(), &mut rows.clone().into_iter(), &run.shared.pool)?;
        if let Some(batch) = batch {
            Box::pin(run.run_ahead(&lookups, &batch, 0)).await?;
        }
    }
    written.write_all(node, &mut rows, run).await.map_err(|(_, error)| error)?;
    end
}

/// Runs a write of one row once per parameter list, as a single statement. Returns the number of
/// rows written, or an error with the zero-based index of the failing list. It stops early once the
/// rows take `most_bytes`.
pub(crate) async fn write_each(
    root: &Node,
    params: &[&[Datum]],
    most_bytes: usize,
    run: &mut Run<'_>,
) -> Result<u64, (usize, SqlError)> {
    let input = input_of(root).map_err(|error| (0, error))?;
    run.begin_write(root).await.map_err(|error| (0, error))?;
    if let (Node::Values(values), [_, _, ..]) = (input, params)
        && let Some((Expr::Param(at, _), table)) =
            values.rows.iter().flatten().find_map(parent_tenants::source_of)
    {
        let keys = params.iter().filter_map(|list| list.get(*at).cloned()).collect();
        Box::pin(parent_tenants::expect(table, keys, run)).await.map_err(|error| (0, error))?;
    }
    let mut rows = Vec::with_capacity(params.len());
    let mut failed = None;
    let mut bytes = 0;
    let mut written = WriteResult::new(run);
    // A volatile default sees the rows that precede its own.
    let singly = input.effects() == Effects::Tables;
    for (number, &params) in params.iter().enumerate() {
        if bytes >= most_bytes {
            break;
        }
        let ctx = ExecContext { params, ..*run.ctx };
        let shared = &mut *run.shared;
        // Cached IN lists may depend on the parameters.
        shared.value_sets = LookupCache::new();
        let mut one = Run { txn: run.txn, ctx: &ctx, shared, outer: Vec::new() };
        let row = one_row(None, (input, None), &mut one).await;
        match row {
            Ok(Some(row)) if singly => {
                written
                    .write_all(root, &mut [row], run)
                    .await
                    .map_err(|(_, error)| (number, error))?;
            }
            Ok(Some(row)) => {
                bytes += row_bytes(&row);
                rows.push(row);
            }
            Ok(None) => {
                let text = "parameter list produced no row";
                return Err((number, SqlError::internal(text)));
            }
            // Write the earlier rows first: their errors take precedence.
            Err(error) => {
                failed = Some((number, error));
                break;
            }
        }
    }
    written.write_all(root, &mut rows, run).await?;
    run.end_write(root).await.map_err(|error| (0, error))?;
    match failed {
        Some(failed) => Err(failed),
        None => Ok(written.affected),
    }
}

/// Returns the new values of an UPDATE, if their subqueries should run for many rows at once.
fn assigned_lookups<'n>(node: &'n Node, run: &Run<'_>) -> Vec<&'n Expr> {
    match (node, run.batched_subprograms()) {
        (Node::Update(update), Some(programs))
            if node.subplans().into_iter().any(|plan| programs.reads_for_each_row(plan)) =>
        {
            update.assignments.iter().map(|(_, value)| value).collect()
        }
        _ => Vec::new(),
    }
}

/// A running write that writes the next row only when its RETURNING values are requested.
struct OnDemand(Input);

/// Starts a WITH query that writes on demand. The caller must read it to its end.
pub(crate) async fn start_on_demand(node: &Node, run: &mut Run<'_>) -> SqlResult<Box<dyn Subplan>> {
    run.begin_write(node).await?;
    Ok(Box::new(OnDemand(Input::new(input_of(node)?))))
}

impl Subplan for OnDemand {
    fn next<'f>(
        &'f mut self,
        node: &'f Node,
        run: &'f mut Run<'_>,
    ) -> GrowStack<'f, SqlResult<Option<Batch>>> {
        GrowStack::new(async move {
            let mut written = WriteResult::new(run);
            while write_batch(&mut self.0, node, 1, &mut written, run).await? {
                let shared = &mut *run.shared;
                shared.pending.write_through(&shared.pool, run.txn).await?;
                if let Some(row) = written.next_returned(node, &shared.pool)? {
                    return Ok(Some(row));
                }
            }
            run.end_write(node).await?;
            Ok(None)
        })
    }
}

/// Discards the buffered writes, runs a [`bulk_change::unlocked_update`], and returns its row count.
async fn update_again(update: node::Update, run: &mut Run<'_>) -> SqlResult<u64> {
    let ordered = update.table.indexes.iter().filter(|index| index.is_ordered());
    let indexes = ordered.map(|index| (index, false));
    let writer = SortedWriter::new(&update.table, indexes, &run.shared.pool);
    run.shared.pending.drop_entries();
    run.shared.pending.hide_flushes(run.txn)?;
    run.shared.pending.defer(writer);
    let node = &Node::Update(update);
    let mut source = Input::new(input_of(node)?);
    let mut written = WriteResult::new(run);
    let mut validated = run.txn.gateway().config().erase_from as u64;
    while write_batch(&mut source, node, batch_rows(node), &mut written, run).await? {
        // On a busy table, the attempt should fail long before its commit.
        if written.affected >= VALIDATION_FACTOR * validated {
            validated = written.affected;
            bulk_change::validate(run).await?;
        }
        let shared = &mut *run.shared;
        shared.pending.write_through(&shared.pool, run.txn).await?;
        shared.pending.limit_deferred(run.txn, run.ctx.eval.interrupt).await?;
    }
    bulk_change::conclude(run).await?;
    Ok(written.affected)
}

/// Lets a statement that has flushed its writes sort the further entries of secondary indexes. Each
/// flush would otherwise scatter them over the whole index.
fn defer_indexes(node: &Node, run: &mut Run<'_>) {
    let (Node::Insert(node::Insert { table, leaves: None, .. })
    | Node::Update(node::Update { table, leaves: None, .. })
    | Node::Delete(node::Delete { table, leaves: None, .. })
    | Node::Merge(node::Merge { table, leaves: None, .. })) = node
    else {
        return;
    };
    // Another write of the statement, or code that it calls, may look for any entry.
    if run.shared.has_ctes || run.shared.pending.is_touched() || run.shared.pending.has_entries() {
        return;
    }
    // Only a DELETE checks no unique key (WRITE-2).
    let is_unread = |index: &&IndexDescriptor| {
        let is_checked = index.unique && !matches!(node, Node::Delete(_));
        index.is_ordered() && !index.is_exclusion() && !is_checked && !table.holds_rows(index)
    };
    let indexes = table.indexes.iter().filter(is_unread).map(|index| (index, false));
    run.shared.pending.defer(SortedWriter::new(table, indexes, &run.shared.pool).after_flush());
}

/// Returns the rows of a batch. A row may have thousands of entries in an inverted index, and the
/// write buffer is flushed only between batches.
fn batch_rows(node: &Node) -> usize {
    const INVERTED_BATCH_ROWS: usize = 64;
    let table = match node {
        Node::Insert(node) => &node.table,
        Node::Update(node) => &node.table,
        Node::Delete(node) => &node.table,
        Node::Merge(node) => &node.table,
        _ => return BATCH_ROWS,
    };
    if table.maintained().all(|index| index.is_ordered()) {
        BATCH_ROWS
    } else {
        INVERTED_BATCH_ROWS
    }
}
