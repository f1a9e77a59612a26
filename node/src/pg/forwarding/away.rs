//! What a gateway knows of a session while a host runs it.

use std::hash::{DefaultHasher, Hasher};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use sql::memory::{Memory, Reservation};
use sql::session::{Changes, Draws};
use txn::db::{Checkpoint, Warrant};

use super::batch::{Batch, Verb};
use super::messages::{Reply, Report};
use super::mirror::Mirror;

/// A log above this size needs the node's SQL memory.
const FREE_LOG_BYTES: usize = 1 << 20;
/// A block with more messages, draws and changes does not survive its host.
const MAX_LOG_BYTES: usize = 64 << 20;

/// Some input of the client, and what has become of it so far.
#[derive(Default)]
pub(crate) struct Exchange {
    pub input: Bytes,
    /// The number of its batches, the verb of its first statement, and its last batch.
    pub batches: usize,
    pub first: Verb,
    pub last: Batch,
    /// The warrant under which the host may commit.
    pub warrant: Option<Warrant>,
    /// The warrants of that transaction's earlier attempts (WARRANT-4).
    pub earlier: Vec<Warrant>,
    /// See `Question`. Without one, the warrant's receipt has the ending.
    pub ending: Bytes,
    pub follows_commit: bool,
    /// The host may have received the input.
    pub may_have_run: bool,
    /// See FORWARDING-5.
    pub has_effect: bool,
    /// The bytes of output that have gone to the client.
    pub delivered: u64,
    /// They may end within a message.
    pub is_cut: bool,
    /// The running statement has begun by this time, or would have without the host's failure.
    pub begun: Duration,
}

impl Exchange {
    pub(crate) fn add(&mut self, batch: Batch) {
        if self.batches == 0 {
            self.first = batch.first;
        }
        (self.batches, self.last) = (self.batches + 1, batch);
    }
}

/// The output that the client has received since the last report.
#[derive(Default)]
pub(crate) struct Delivered {
    pub bytes: u64,
    pub digest: DefaultHasher,
}

/// The exchanges of an open block between two reports.
pub(crate) struct Logged {
    pub input: Vec<u8>,
    /// The hash of its output.
    pub digest: u64,
    pub draws: Draws,
    /// See [`Checkpoint::read_ts`].
    pub read_ts: u64,
}

/// All that has happened to a block since the gateway's own session last had its state.
#[derive(Default)]
pub(crate) struct Log {
    pub exchanges: Vec<Logged>,
    /// When the block began, in microseconds since 2000.
    pub started: i64,
    /// The input of the exchanges that have ended since the last report, such as the data of a COPY.
    pub unreported: Vec<u8>,
    bytes: usize,
    held: Option<Reservation>,
}

impl Log {
    /// Returns false if the log must be given up.
    fn grow(&mut self, bytes: usize, memory: Option<&Memory>) -> bool {
        self.bytes += bytes;
        let Some(memory) = memory.filter(|_| self.bytes > FREE_LOG_BYTES) else {
            return self.bytes <= FREE_LOG_BYTES;
        };
        let held = self.held.get_or_insert_with(|| memory.statement(usize::MAX).reserve());
        self.bytes <= MAX_LOG_BYTES && held.set(self.bytes).is_ok()
    }
}

/// A session on its host.
pub(crate) struct Away {
    pub mirror: Mirror,
    /// The host has finished an exchange.
    pub has_run: bool,
    /// The client's last message has got ReadyForQuery. The next two fields describe that moment.
    pub is_ready: bool,
    pub is_in_block: bool,
    pub checkpoint: Checkpoint,
    pub delivered: Delivered,
    /// When the gateway learned the name in `checkpoint`.
    pub named_at: Duration,
    /// The gateway has given the host up, and owes the client's next batch an error.
    pub is_lost: bool,
    /// The bytes of a long message that the client has yet to send.
    pub owed: usize,
    /// `None` if the block cannot be replayed.
    pub log: Option<Log>,
    /// The changes that the logged messages have made. A replay makes them again.
    pub changes: Vec<Changes>,
}

impl Away {
    pub(crate) fn new(mirror: Mirror, is_in_block: bool) -> Away {
        Away {
            mirror,
            has_run: false,
            is_ready: true,
            is_in_block,
            delivered: Delivered::default(),
            checkpoint: Checkpoint::default(),
            named_at: Duration::ZERO,
            is_lost: false,
            owed: 0,
            log: Some(Log::default()),
            changes: Vec::new(),
        }
    }

    /// Notes the output of a reply, which goes to the client.
    pub(crate) fn deliver(&mut self, exchange: &mut Exchange, reply: &Reply) {
        if reply.output.is_empty() {
            return;
        }
        exchange.delivered += reply.output.len() as u64;
        exchange.is_cut = reply.has_more;
        // No replay follows the end of a transaction.
        if reply.report.as_ref().is_none_or(|report| report.is_in_block) {
            self.delivered.bytes += reply.output.len() as u64;
            self.delivered.digest.write(&reply.output);
        }
    }

    /// Notes the end of an exchange. Returns the session's last statement if it comes back.
    pub(crate) fn conclude(
        &mut self,
        exchange: &Exchange,
        reply: Reply,
        (now, memory): (Duration, Option<&Memory>),
    ) -> Option<String> {
        self.has_run = true;
        if exchange.input.is_empty() {
            return None;
        }
        self.is_ready = reply.report.is_some();
        let Some(report) = reply.report else {
            // A host returns the warrant unless it has sent a commit (FORWARDING-4).
            let may_repeat = reply.returns_warrant && !exchange.has_effect;
            self.log.take_if(|log| !(may_repeat && log.grow(exchange.input.len(), memory)));
            self.log.iter_mut().for_each(|log| log.unreported.extend_from_slice(&exchange.input));
            return None;
        };
        let Report { changes, draws, started, checkpoint, has_committed, last_query, .. } = *report;
        let digest = std::mem::take(&mut self.delivered).digest.finish();
        self.is_in_block = report.is_in_block;
        let has_successor = checkpoint.as_ref().is_some_and(|it| !it.is_too_large);
        if self.checkpoint.name.is_none() {
            self.named_at = now;
        }
        self.checkpoint = checkpoint.unwrap_or_default();
        if changes.block.is_some() {
            // The gateway can begin this block again, so its earlier messages no longer matter.
            self.log = Some(Log { started, ..Log::default() });
        } else {
            let bytes = || {
                let parts = [exchange.input.len(), draws.encoded_len(), changes.encoded_len()];
                size_of::<(Logged, Changes)>() + parts.iter().sum::<usize>()
            };
            self.log.take_if(|log| !has_successor || has_committed || !log.grow(bytes(), memory));
            if let Some(log) = &mut self.log {
                // A slice would keep the connection's whole buffer.
                let mut input = std::mem::take(&mut log.unreported);
                input.extend_from_slice(&exchange.input);
                log.started = started;
                log.exchanges.push(Logged {
                    input,
                    digest,
                    draws,
                    read_ts: self.checkpoint.read_ts,
                });
            }
        }
        self.changes.push(changes);
        last_query
    }

    /// Removes the changes that no replay will make again.
    pub(crate) fn take_settled(&mut self) -> Vec<Changes> {
        match &self.log {
            Some(log) if !log.exchanges.is_empty() => Vec::new(),
            _ => std::mem::take(&mut self.changes),
        }
    }
}
