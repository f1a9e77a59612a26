//! Locks the rows found by a non-locking scan, up to the statement's limit.
//!
//! The input skips rows that other transactions have locked, but more may be locked before this
//! operator reaches them. If that exhausts a truncated input ([`node::LockRows::first`]), the input
//! is rerun, for at most [`LOOKS`] passes.
//!
//! Keys are deduplicated, because a non-locking scan ([`sql_plan::node::Scan::looks`]) may see a
//! concurrently updated row at both its old and its new position.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use sql_plan::node;
use sql_rows::{OrSql, Row, of_table, row};
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::Reservation;
use txn::rows::Rows;

use super::Op;
use super::limit::bound;
use crate::batch::{Batch, MAX_ROWS};
use crate::changed;
use crate::context::Run;
use crate::read::{self, ReadMode};

/// Maximum number of passes over the input.
const LOOKS: u32 = 16;

/// Advances the statement's snapshot before another pass. The old one
/// would offer the same candidates again.
pub(super) async fn catch_up(run: &mut Run<'_>) -> SqlResult<()> {
    if !run.txn.reads().is_snapshot_behind || run.shared.is_paused {
        return Ok(());
    }
    run.txn.advance_snapshot().await.or_sql()
}

/// Locks rows.
pub(crate) struct LockRows {
    input: Op,
    /// The number of passes so far. `seen` counts the rows of the current pass.
    looks: u32,
    seen: u64,
    /// How many rows are still wanted.
    left: Option<u64>,
    /// Keys of rows that are to be locked, in their order.
    found: VecDeque<Bytes>,
    /// Rows that were locked, and not passed on yet.
    rows: Rows,
    /// All keys that were found.
    known: BTreeSet<Bytes>,
    /// Memory reserved for `known`.
    held: Option<Reservation>,
    /// Values for columns that a stored row lacks.
    missing: Row,
}

impl LockRows {
    pub(super) fn open(node: &node::LockRows) -> Self {
        let missing = node.columns.iter().map(|column| row::missing(&node.table, *column));
        LockRows {
            input: Op::open(&node.input),
            looks: 1,
            seen: 0,
            left: None,
            found: VecDeque::new(),
            rows: Rows::default(),
            known: BTreeSet::new(),
            held: None,
            missing: missing.collect(),
        }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::LockRows,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let mut left = match self.left {
            Some(left) => left,
            None => {
                let limit = bound(node.limit.as_ref(), "LIMIT", run).await?;
                let offset = bound(node.offset.as_ref(), "OFFSET", run).await?;
                limit.unwrap_or(u64::MAX).saturating_add(offset.unwrap_or(0))
            }
        };
        let types = node.types();
        let mut locked = None;
        while left > 0 && locked.is_none() {
            if self.rows.is_empty() && self.found.is_empty() {
                match self.input.next(&node.input, run).await? {
                    Some(batch) => self.find(node, &batch, run).await?,
                    None if node.first.is_some_and(|first| self.seen >= first)
                        && self.looks < LOOKS =>
                    {
                        catch_up(run).await?;
                        self.input = Op::open(&node.input);
                        self.seen = 0;
                        self.looks += 1;
                    }
                    None => break,
                }
                continue;
            }
            if self.rows.is_empty() {
                let most = left.min(run.shared.demand).min(MAX_ROWS as u64) as usize;
                let keys: Vec<Bytes> = self.found.drain(..most.min(self.found.len())).collect();
                let rows = read::points(keys, ReadMode::Locked(node.lock), run).await;
                let rows = rows.map_err(|error| of_table(error, &node.table.name))?;
                self.rows = changed::without_own_changes(rows, run).await?;
            }
            let batch = read::batch(
                &mut self.rows,
                (&node.table, &node.columns),
                &types,
                &self.missing,
                node.filter.as_ref(),
                run,
            )
            .await?;
            locked = match (&node.filter, batch) {
                (Some(filter), Some(batch)) => run.select(filter, batch).await?,
                (_, batch) => batch,
            };
            left -= locked.as_ref().map_or(0, |batch| batch.len() as u64);
        }
        self.left = Some(left);
        Ok(locked)
    }

    /// Queues the primary keys of a batch, skipping duplicates.
    async fn find(
        &mut self,
        node: &node::LockRows,
        batch: &Batch,
        run: &mut Run<'_>,
    ) -> SqlResult<()> {
        let index = node.table.primary();
        let index = index.ok_or_else(|| SqlError::internal("a table without a key"))?;
        self.seen += batch.len() as u64;
        for at in 0..batch.len() {
            let values = run.eval_all(&node.key, &batch.row(at)?).await?;
            let key = row::point_key(&node.table, index, &values)?;
            if self.known.contains(&key) {
                continue;
            }
            let held = self.held.get_or_insert_with(|| run.shared.pool.reserve());
            held.grow(2 * size_of::<Bytes>() + key.len())?;
            self.known.insert(key.clone());
            self.found.push_back(key);
        }
        Ok(())
    }
}
