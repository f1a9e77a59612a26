//! The log writer, which flushes while the consensus loop keeps running.
//!
//! ```text
//!  turn ─▶ send appends ─▶ append to log ─▶ writer flushes ─▶ notify core ─▶ send acks
//!               └▶ followers persist ─▶ commit ─▶ notify proposers
//! ```
//!
//! A quorum of followers can commit an entry regardless of the leader's disk, and new proposals are
//! sent immediately. Batches appended during a flush join the next one.
//!
//! - STORE-WRITER-1. Writes complete in order.
//! - STORE-WRITER-2. The core is notified before the write's messages are sent, so it is current
//!   when responses arrive.
//! - STORE-WRITER-3. If the writer is idle, a turn itself flushes writes that followers cannot
//!   commit without it. This saves two thread switches. Outside a window ([`super::gathering`]), it
//!   does not flush a dependent batch, or one whose proposer expects successors. They must be
//!   appended meanwhile to share the next flush, and a session's thread that blocked in the flush
//!   would also hold back the tasks that it has woken.
//! - STORE-WRITER-4. A log reset or removal is written alone
//!   ([`Effects::is_alone`](super::core::Effects)).
//! - STORE-WRITER-5. During a disk stall ([`super::stall`]), the loop waits for the writer. A
//!   leader that cannot write goes silent and is replaced.
//!
//! The consensus loop blocks beyond [`WRITES_MAX`] pending writes or [`WRITING_BYTES_MAX`] bytes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;

use crate::env::Env;
use crate::ids::NodeId;
use crate::log::{LogBatch, LogError, RaftLog};
use crate::raft::bytes_of;
use crate::rpc::RaftMessage;
use crate::store::core::Turns;
use crate::store::shared::{Shared, SharedRef, StopOnPanic};

/// Maximum pending writes.
const WRITES_MAX: usize = 64;
/// Maximum bytes of pending entries. A single write may exceed it.
const WRITING_BYTES_MAX: usize = 16 << 20;

/// An appended batch, with the actions to take after its flush.
#[derive(Default)]
pub struct Write {
    /// The flush must sync.
    pub must_sync: bool,
    /// The turns that it completes.
    pub persisting: Turns,
    /// Messages to send after it.
    pub after_sync: BTreeMap<NodeId, Vec<RaftMessage>>,
    /// The size of its entries.
    pub bytes: usize,
}

impl Write {
    /// Returns true if any action depends on this write.
    pub(crate) fn is_awaited(&self) -> bool {
        self.must_sync || !self.persisting.is_empty() || !self.after_sync.is_empty()
    }
}

/// The consensus loop's handle to pending writes.
pub(super) struct Writes {
    queue: mpsc::Sender<Write>,
    ended: mpsc::Receiver<Write>,
    under_way: usize,
    bytes: usize,
}

/// Bytes of a batch's entries.
pub(crate) fn bytes_in(batch: &LogBatch) -> usize {
    batch.groups.iter().flat_map(|(_, write)| &write.entries).map(bytes_of).sum()
}

/// Returns the handle, and the writer for the caller to run. The writer ends with the log or the
/// consensus loop, and calls `wake_core` after each flush.
pub(super) fn writer(
    (env, log, shared): (Env, Arc<dyn RaftLog>, SharedRef),
    wake_core: impl Fn(),
) -> (Writes, impl Future<Output = ()>) {
    let (sender, mut queue) = mpsc::channel::<Write>(WRITES_MAX);
    let (done, ended) = mpsc::channel(WRITES_MAX);
    let writer = async move {
        let _stop = StopOnPanic { shared: shared.clone(), what: "log" };
        let mut writes = Vec::new();
        while queue.recv_many(&mut writes, WRITES_MAX).await > 0 {
            if let Err(error) = flush(&env, &*log, &shared, &writes).await {
                return shared.fail((&error).into());
            }
            let mut by_node = BTreeMap::<NodeId, Vec<RaftMessage>>::new();
            for mut write in writes.drain(..) {
                for (node, messages) in std::mem::take(&mut write.after_sync) {
                    by_node.entry(node).or_default().extend(messages);
                }
                // Notify the core before sending (STORE-WRITER-2). The channel has room for all
                // pending writes.
                if done.try_send(write).is_err() {
                    return;
                }
            }
            for (node, messages) in by_node {
                env.transport.send_raft(node, messages);
            }
            wake_core();
        }
    };
    (Writes { queue: sender, ended, under_way: 0, bytes: 0 }, writer)
}

/// Flushes the log for these writes, and returns how long that took.
pub(super) async fn flush(
    env: &Env,
    log: &dyn RaftLog,
    shared: &Shared,
    writes: &[Write],
) -> Result<Duration, LogError> {
    let must_sync = writes.iter().any(|write| write.must_sync);
    let began = env.clock.monotonic();
    log.flush(must_sync).await?;
    let time = env.clock.monotonic().saturating_sub(began);
    shared.log_counters.note(writes.iter().map(|it| it.bytes).sum(), must_sync.then_some(time));
    Ok(time)
}

impl Writes {
    /// True iff something is being written.
    pub(crate) fn is_busy(&self) -> bool {
        self.under_way > 0
    }

    /// True iff there is room for another write.
    pub(crate) fn has_room(&self) -> bool {
        self.under_way < WRITES_MAX && self.bytes < WRITING_BYTES_MAX
    }

    /// Hands a write to the writer. There must be room.
    pub(crate) fn begin(&mut self, write: Write) -> Result<(), LogError> {
        self.under_way += 1;
        self.bytes += write.bytes;
        self.queue.try_send(write).map_err(|_| gone())
    }

    /// The next write that ends. Something must be being written.
    pub(crate) async fn next(&mut self) -> Result<Turns, LogError> {
        let written = self.ended.recv().await.ok_or_else(gone)?;
        Ok(self.count(written))
    }

    /// A write that has ended, if there is one.
    pub(crate) fn try_next(&mut self) -> Option<Turns> {
        let written = self.ended.try_recv().ok()?;
        Some(self.count(written))
    }

    fn count(&mut self, written: Write) -> Turns {
        self.under_way -= 1;
        self.bytes -= written.bytes;
        written.persisting
    }
}

/// Returns the error for a stopped writer, which has already reported the log's failure.
fn gone() -> LogError {
    LogError::Io("the log's writer has ended".into())
}
