//! Locks the stored rows behind the rows of a join, in order and only as far as they are wanted.

use sql_plan::node::{self, LockSource};
use sql_values::error::SqlResult;
use txn::Timestamp;

use super::limit::bound;
use super::{Op, lock_rows};
use crate::batch::Batch;
use crate::changed::JoinLocks;
use crate::context::Run;
use crate::read;

/// Maximum number of reruns of the input when other transactions lock all of its first rows.
const MAX_PASSES: u32 = 16;

pub(crate) struct LockSources {
    input: Op,
    /// Rows of the input that have not been locked yet.
    pending: Option<Batch>,
    /// The read timestamp before the input was read, and the number of rows still wanted.
    progress: Option<(Timestamp, u64)>,
    /// Rows that the input has given in this pass.
    seen: u64,
    /// Further passes allowed. None after a row has been yielded, because it would come again.
    passes_left: u32,
    locks: JoinLocks,
}

impl LockSources {
    pub(super) fn open(node: &node::LockSources) -> Self {
        let input = Op::open(&node.input);
        LockSources {
            input,
            pending: None,
            progress: None,
            seen: 0,
            passes_left: MAX_PASSES,
            locks: JoinLocks::default(),
        }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::LockSources,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let needs_recheck = node.sources.iter().any(|source| source.needs_recheck);
        let is_write = node.sources.iter().any(|source| source.scan_may_lock);
        let scans_lock = match (needs_recheck, run.txn.reads().has_snapshot) {
            // INSERT alone gives no right to lock the matched rows.
            _ if node.is_merge && !run.ctx.may_lock_conflicts => Some(false),
            (true, false) => Some(true),
            (true, true) if !is_write => Some(false),
            // A write leaves the choice to its scans (`read::locks_in_scan`).
            _ => None,
        };
        let outer = std::mem::replace(&mut run.shared.scans_lock, scans_lock);
        let batch = self.next_locked(node, run).await;
        run.shared.scans_lock = outer;
        batch
    }

    async fn next_locked(
        &mut self,
        node: &node::LockSources,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let (began, left) = match self.progress {
            Some(progress) => progress,
            None => {
                let limit = bound(node.limit.as_ref(), "LIMIT", run).await?.unwrap_or(u64::MAX);
                let offset = bound(node.offset.as_ref(), "OFFSET", run).await?.unwrap_or(0);
                (run.txn.read_ts(), limit.saturating_add(offset))
            }
        };
        if left == 0 {
            return Ok(None);
        }
        let wanted = left.min(run.shared.demand);
        while let Some(batch) = self.candidates(node, wanted, run).await? {
            if let Some(locked) = self.locks.lock(node, batch, began, is_locked, run).await? {
                self.progress = Some((began, left - locked.len() as u64));
                self.passes_left = 0;
                return Ok(Some(locked));
            }
        }
        Ok(None)
    }

    /// The next rows of the input, at most `wanted`.
    async fn candidates(
        &mut self,
        node: &node::LockSources,
        wanted: u64,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        loop {
            if let Some(batch) = self.pending.take() {
                let count = batch.len().min(usize::try_from(wanted).unwrap_or(usize::MAX));
                self.seen += count as u64;
                self.pending = batch.slice(count, batch.len() - count);
                return Ok(batch.slice(0, count));
            }
            self.pending = self.input.next(&node.input, run).await?;
            if self.pending.is_none() {
                if self.passes_left == 0 || node.first.is_none_or(|first| self.seen < first) {
                    return Ok(None);
                }
                lock_rows::catch_up(run).await?;
                self.input = Op::open(&node.input);
                self.seen = 0;
                self.passes_left -= 1;
            }
        }
    }
}

/// True if the scans below have locked a source's rows themselves.
fn is_locked(source: &LockSource, run: &Run<'_>) -> bool {
    (source.scan_may_lock || source.needs_recheck) && read::locks_in_scan(source.lock, run)
}
