//! The log's writer: the consensus loop goes on while the log is written.
//!
//! ```text
//!  turn ─▶ others are told ─▶ the log takes the batch ─▶ flush, by the writer ─▶ the core hears of it ─▶ acknowledgements leave
//!                 └▶ others have it on their disks ─▶ committed ─▶ whoever waits hears of it
//! ```
//!
//! So what a majority of the others has is committed, and answered, whatever the leader's own disk does, and what is proposed
//! meanwhile is on its way to them at once. What comes to the log during a flush goes with the next one.
//!
//! - W1. Writes end in the order in which they were begun.
//! - W2. The core hears that a write has ended before anybody else does: an answer to what is sent then finds a core that knows.
//! - W3. What no other replica can commit alone, the consensus loop writes itself, if nothing else is being written: nobody would
//!   gain by two more changes of threads.
//! - W4. A log that begins anew, or ends, is written alone ([`Effects::is_alone`](super::core::Effects)).
//! - W5. When the disk is suspected ([`super::stall`]), the loop waits for the writer. A leader that cannot write is silent then,
//!   and others are elected.
//!
//! Bound: [`WRITES_MAX`] writes and [`WRITING_BYTES_MAX`] bytes. Beyond, the consensus loop waits.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::mpsc;

use crate::env::Env;
use crate::ids::NodeId;
use crate::log::{LogBatch, LogError, RaftLog};
use crate::raft::bytes_of;
use crate::rpc::RaftMessage;
use crate::store::core::Persisting;
use crate::store::shared::{SharedRef, StopOnPanic};

/// Writes that are under way.
const WRITES_MAX: usize = 64;
/// Bytes of their entries, or a single write.
const WRITING_BYTES_MAX: usize = 16 << 20;

/// A batch that the log has taken, and what follows when it is written.
#[derive(Default)]
pub(crate) struct Write {
    pub(crate) must_sync: bool,
    pub(crate) persisting: Vec<Persisting>,
    pub(crate) after_sync: BTreeMap<NodeId, Vec<RaftMessage>>,
    pub(crate) bytes: usize,
}

impl Write {
    /// True iff something is to follow when it has ended.
    pub(crate) fn is_awaited(&self) -> bool {
        self.must_sync || !self.persisting.is_empty() || !self.after_sync.is_empty()
    }
}

/// What a write that has ended leaves for the core.
pub(crate) struct Written {
    pub(crate) persisting: Vec<Persisting>,
    bytes: usize,
}

/// The consensus loop's end: what it has under way.
pub(crate) struct Writes {
    queue: mpsc::Sender<Write>,
    ended: mpsc::Receiver<Written>,
    under_way: usize,
    bytes: usize,
}

/// The other end, with a loop of its own.
pub(crate) struct Writer {
    env: Env,
    log: Arc<dyn RaftLog>,
    shared: SharedRef,
    queue: mpsc::Receiver<Write>,
    ended: mpsc::Sender<Written>,
}

/// Bytes of a batch's entries.
pub(crate) fn bytes_in(batch: &LogBatch) -> usize {
    batch.groups.iter().flat_map(|(_, write)| &write.entries).map(bytes_of).sum()
}

/// Both ends.
pub(crate) fn writer(env: Env, log: Arc<dyn RaftLog>, shared: SharedRef) -> (Writes, Writer) {
    let (sender, queue) = mpsc::channel(WRITES_MAX);
    let (done, ended) = mpsc::channel(WRITES_MAX);
    let writes = Writes { queue: sender, ended, under_way: 0, bytes: 0 };
    (writes, Writer { env, log, shared, queue, ended: done })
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

    /// The next write that ends. Waits for ever while there is none.
    pub(crate) async fn next(&mut self) -> Result<Written, LogError> {
        if !self.is_busy() {
            std::future::pending::<()>().await;
        }
        let written = self.ended.recv().await.ok_or_else(gone)?;
        Ok(self.count(written))
    }

    /// A write that has ended, if there is one.
    pub(crate) fn try_next(&mut self) -> Option<Written> {
        let written = self.ended.try_recv().ok()?;
        Some(self.count(written))
    }

    fn count(&mut self, written: Written) -> Written {
        self.under_way -= 1;
        self.bytes -= written.bytes;
        written
    }
}

/// The writer ends when the log has failed, and has said so.
fn gone() -> LogError {
    LogError::Io("the log's writer has ended".into())
}

impl Writer {
    /// Runs until the log fails or the consensus loop ends. `tell` sees to it that the core looks at what has ended.
    pub(crate) async fn run(mut self, tell: impl Fn()) {
        let _stop = StopOnPanic { shared: self.shared.clone(), what: "log" };
        let mut writes = Vec::new();
        while self.queue.recv_many(&mut writes, WRITES_MAX).await > 0 {
            let must_sync = writes.iter().any(|write| write.must_sync);
            if let Err(error) = self.log.flush(must_sync).await {
                self.shared.fail((&error).into());
                return;
            }
            for Write { persisting, after_sync, bytes, .. } in writes.drain(..) {
                // By W2. There is room for all that were begun.
                if self.ended.try_send(Written { persisting, bytes }).is_err() {
                    return;
                }
                for (node, messages) in after_sync {
                    self.env.transport.send_raft(node, messages);
                }
            }
            tell();
        }
    }
}
