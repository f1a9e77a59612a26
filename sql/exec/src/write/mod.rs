//! INSERT, UPDATE, DELETE, MERGE.
//!
//! - WRITE-1. Writes are buffered in [`crate::pending::Pending`] and applied to the transaction
//!   when the statement ends. A statement therefore never reads its own writes (the Halloween
//!   problem, data-modifying WITH queries), and a failed statement writes nothing. A large
//!   statement flushes its buffer early. Its reads then stay pinned to the earlier state
//!   ([`txn::db::TxnHandle::pin`]), and a savepoint undoes the writes on failure.
//! - WRITE-2. Only uniqueness checks consult [`crate::pending::Pending`]. They see the statement's
//!   own writes, including flushed ones, and otherwise use a locking read, which blocks other
//!   writers of the key. A retryable statement skips the locks for an empty span of new keys and
//!   for a single uncontended row. If a conflict arises before the commit, it retries with locks.
//! - WRITE-3. A statement writes each row at most once. As in PostgreSQL, a second update or delete
//!   is skipped, and ON CONFLICT DO UPDATE raises an error.
//! - WRITE-4. Rows are checked in order: NOT NULL, CHECK by name, then uniqueness in the table's
//!   index order. The first failure is reported.
//! - WRITE-5. The keys for a batch's uniqueness checks (WRITE-2) are locked and read together
//!   before its first row is processed ([`prefetch`]). This changes only when they are locked.
//! - WRITE-6. Writes to a partitioned or inherited table go to its leaf tables ([`leaves`]).
//! - WRITE-7. A DELETE of a whole span may become a range tombstone ([`delete_range`]), if it is
//!   the transaction's only statement.
//! - WRITE-8. An index has exactly the entries of the rows' current values.
//! - WRITE-9. An update may claim a unique key from a row that it has not reached yet. The conflict
//!   is checked at the end of the statement, so `SET n = n + 1` does not depend on row order.
//! - WRITE-10. Every path that writes a row fires or queues its triggers ([`trigger`]).
//! - WRITE-11. Every path that writes a row records its key in the table's change logs
//!   ([`ingest`]).
//! - WRITE-12. In a database with a replication slot, every path that writes a row records the
//!   change ([`record`]). The bulk deletions are exempt, because they begin their transaction
//!   (NOTES-3).

mod ahead;
mod constraint;
mod delete_range;
mod global_key;
mod ingest;
mod insert;
mod large;
mod leaves;
mod lock;
mod merge;
mod modify;
mod old_versions;
mod policy;
mod prefetch;
mod record;
mod row_versions;
mod search_entries;
mod trigger;
mod unique;
mod xmin;

use std::collections::VecDeque;

use sql_catalog::descriptor::TableDescriptor;
use sql_plan::{Expr, Leaf, Leaves, Node, OnConflict, PolicyStage, WriteRules, node};
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::{Pool, Reservation};
use sql_values::types::Datum;

use crate::batch::{Batch, next_batch};
use crate::context::Run;
use crate::spill::Spool;
use ahead::Timing;
pub use constraint::unique_violation;
pub(crate) use delete_range::try_delete_range;
use insert::Conflict;
pub(crate) use lock::assigns_keys;
use merge::merge_row;
use policy::Policies;
use prefetch::prefetch_rows;
use row_versions::RowVersions;
use txn::db::lock_ahead;

/// A write's row count and RETURNING rows.
pub(crate) struct WriteResult {
    /// Rows inserted, updated or deleted.
    pub(crate) affected: u64,
    /// The RETURNING rows that precede `returned`.
    spilled: Option<Box<Spool>>,
    next_block: usize,
    returned: VecDeque<Row>,
    held: Reservation,
}

impl WriteResult {
    pub(crate) fn new(run: &Run<'_>) -> Self {
        let held = run.shared.pool.reserve();
        WriteResult { affected: 0, spilled: None, next_block: 0, returned: VecDeque::new(), held }
    }

    /// Consumes a batch of input rows. An error carries the zero-based index of the failing row.
    pub(crate) async fn write_all(
        &mut self,
        node: &Node,
        rows: &mut [Row],
        run: &mut Run<'_>,
    ) -> Result<(), (usize, SqlError)> {
        if let Node::Insert(insert) = node
            && let Some(mut load) = run.shared.load.take()
        {
            let is_loaded = Box::pin(ingest::load_batch(&mut load, insert, rows, run)).await;
            run.shared.load = Some(load);
            if is_loaded? {
                self.affected += rows.len() as u64;
                return Ok(());
            }
        }
        run.shared.locks_for_removal = lock::locks_for_removal(node);
        let timing = match node {
            Node::Insert(insert)
                if run.ctx.changes.parents.is_some() && lock_ahead::pays(run.txn) =>
            {
                Box::pin(ahead::begin(run, insert, rows)).await.map_err(|error| (0, error))?
            }
            _ => Timing::Never,
        };
        run.shared.locks_row_ahead =
            matches!(timing, Timing::AfterTriggers | Timing::AfterConflicts);
        if timing != Timing::AfterTriggers {
            prefetch_rows(run, node, rows).await.map_err(|error| (0, error))?;
        }
        if run.txn.writes().last_change > 0 && run.txn.writes().has_sent_writes {
            Box::pin(run.prefetch_own_rows(node, rows)).await.map_err(|error| (0, error))?;
        }
        for (number, row) in rows.iter_mut().enumerate() {
            run.step().await.map_err(|error| (number, error))?;
            let written = self.write(node, std::mem::take(row), run).await;
            written.map_err(|error| (number, run.shared.pending.first_violation(error)))?;
        }
        if run.shared.recorder.is_some() {
            run.write_notes().map_err(|error| (0, error))?;
        }
        run.lock_rekeyed().await.map_err(|error| (0, error))?;
        run.shared.pending.forget();
        Ok(())
    }

    /// Writes one input row.
    async fn write(&mut self, node: &Node, row: Row, run: &mut Run<'_>) -> SqlResult<()> {
        let (written, returning) = match node {
            Node::Insert(node::Insert { table, rules, leaves, on_conflict, returning, .. }) => {
                let conflict = on_conflict.as_ref();
                let mut row =
                    run.insert_row(table, leaves.as_deref(), row, rules, conflict).await?;
                let old = run.shared.upserted.take();
                if let (Some(row), Some(_)) = (&mut row, returning) {
                    // RETURNING derives `xmax` from this slot.
                    row.extend(conflict.map(|_| Datum::Bool(old.is_some())));
                    if let Some(versions) = RowVersions::of(table, leaves.as_deref(), rules) {
                        versions.with_old(old.as_deref()).append_to(row, true);
                    }
                }
                (row, returning)
            }
            Node::Update(node::Update { table, assignments, rules, leaves, returning, .. }) => {
                let leaves = leaves.as_deref();
                let versions = RowVersions::of(table, leaves, rules);
                let versions = versions.map(|versions| versions.with_old(Some(&row)));
                let mut row = run.update_row(table, leaves, row, assignments, rules).await?;
                if let (Some(row), Some(versions)) = (&mut row, versions) {
                    versions.append_to(row, true);
                }
                (row, returning)
            }
            Node::Delete(node::Delete { table, rules, leaves, returning, .. }) => {
                let leaves = leaves.as_deref();
                let mut row = run.delete_row(table, leaves, row, rules).await?;
                if let (Some(row), Some(versions)) =
                    (&mut row, RowVersions::of(table, leaves, rules))
                {
                    versions.with_old(Some(row.as_slice())).append_to(row, false);
                }
                (row, returning)
            }
            Node::Merge(node) => (merge_row(run, node, row).await?, &node.returning),
            _ => return Err(SqlError::internal("expected a write node")),
        };
        let Some(row) = written else {
            return Ok(());
        };
        self.affected += 1;
        if let Some(exprs) = returning {
            let row = run.eval_all(exprs, &row).await?;
            self.held.grow_row(&row)?;
            self.returned.push_back(row);
        }
        Ok(())
    }

    /// Moves the RETURNING rows to a temporary file if they have outgrown `work_mem`.
    pub(crate) fn spill(&mut self, node: &Node, pool: &Pool) -> SqlResult<()> {
        if self.returned.is_empty() || !pool.should_spill(self.held.bytes()) {
            return Ok(());
        }
        let types = node.types();
        let spool = self.spilled.get_or_insert_with(|| Box::new(Spool::on_disk(&types, pool)));
        let mut rows = self.returned.drain(..);
        while let Some(batch) = next_batch(&types, &mut rows, pool)? {
            spool.push(batch)?;
        }
        self.held.clear();
        spool.flush()
    }

    /// Returns the next RETURNING rows.
    pub(crate) fn next_returned(&mut self, node: &Node, pool: &Pool) -> SqlResult<Option<Batch>> {
        if let Some(spool) = &self.spilled
            && let Some(batch) = spool.next(&mut self.next_block)?
        {
            return Ok(Some(batch));
        }
        next_batch(&node.types(), &mut self.returned(), pool)
    }

    /// True if the RETURNING rows are in memory, and take at most `bytes`.
    pub(crate) fn fits(&self, bytes: usize) -> bool {
        self.spilled.is_none() && self.held.bytes() <= bytes
    }

    /// Returns the RETURNING rows, of which none may have spilled.
    pub(crate) fn into_rows(self) -> Vec<Row> {
        debug_assert!(self.spilled.is_none(), "spilled rows need `next_returned`");
        self.returned.into()
    }

    /// Drains the RETURNING rows that have not spilled, in order.
    fn returned(&mut self) -> impl Iterator<Item = Row> {
        std::iter::from_fn(|| self.returned.pop_front())
    }
}

/// Dispatches a write to the table itself or to its leaf tables.
impl Run<'_> {
    async fn insert_row(
        &mut self,
        table: &TableDescriptor,
        leaves: Option<&Leaves>,
        row: Row,
        rules: &WriteRules,
        on_conflict: Option<&OnConflict>,
    ) -> SqlResult<Option<Row>> {
        if let Some(leaves) = leaves {
            return self.insert_among(table, leaves, &row, rules, on_conflict).await;
        }
        let conflict = on_conflict.map(|clause| Conflict { clause, leaf: None });
        let policies = Policies::of(table, rules, PolicyStage::Inserted);
        self.insert(table, row, (rules, policies), conflict.as_ref()).await
    }

    async fn update_row(
        &mut self,
        table: &TableDescriptor,
        leaves: Option<&Leaves>,
        input: Row,
        assignments: &[(usize, Expr)],
        rules: &WriteRules,
    ) -> SqlResult<Option<Row>> {
        match leaves {
            Some(leaves) => self.update_among(table, leaves, input, assignments, rules).await,
            None => self.update(table, input, assignments, rules).await,
        }
    }

    async fn delete_row(
        &mut self,
        table: &TableDescriptor,
        leaves: Option<&Leaves>,
        input: Row,
        rules: &WriteRules,
    ) -> SqlResult<Option<Row>> {
        match leaves {
            Some(leaves) => self.delete_among(table, leaves, input).await,
            None => self.delete(table, input, rules).await,
        }
    }
}

/// Returns the input of a write node.
pub(crate) fn input_of(node: &Node) -> SqlResult<&Node> {
    match node {
        Node::Insert(node::Insert { input, .. })
        | Node::Update(node::Update { input, .. })
        | Node::Delete(node::Delete { input, .. })
        | Node::Merge(node::Merge { input, .. }) => Ok(input),
        _ => Err(SqlError::internal("expected a write node")),
    }
}

/// Applies assignments to `row`, evaluating them over `over`. With a `leaf`, maps the target
/// columns to the leaf's layout.
async fn assign(
    row: &mut [Datum],
    assignments: &[(usize, Expr)],
    over: &[Datum],
    leaf: Option<&Leaf>,
    run: &mut Run<'_>,
) -> SqlResult<()> {
    let mut answers = std::collections::BTreeMap::new();
    for (at, expr) in assignments {
        let value = match run.eval_leaf(expr, over) {
            Some(value) => value?,
            None => run.eval_knowing(expr, over, &mut answers).await?,
        };
        let at = match leaf {
            Some(leaf) => leaf.places.get(*at).copied().flatten(),
            None => Some(*at),
        };
        let place = at.and_then(|at| row.get_mut(at));
        *place.ok_or_else(|| SqlError::internal(format!("no column at {at:?}")))? = value;
    }
    Ok(())
}

/// Converts a leaf's row to the target table's layout and appends the two extra slots.
fn shown(leaf: &Leaf, row: &[Datum], _: &Run<'_>) -> SqlResult<Row> {
    let value = |place: &Option<usize>| place.and_then(|at| row.get(at)).cloned();
    let mut shown: Row =
        leaf.places.iter().map(|place| value(place).unwrap_or(Datum::Null)).collect();
    shown.extend([Datum::Oid(leaf.table.id.0), Datum::Null]);
    Ok(shown)
}
