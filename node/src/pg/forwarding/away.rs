//! What a gateway knows of a session while a host runs it.

use std::hash::{DefaultHasher, Hasher};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use sql::session::{Changes, Draws};
use txn::db::{CommitTicket, Trace};

use super::batch::{Batch, Verb};
use super::messages::{Reply, Report};
use super::mirror::Mirror;

/// A block with more messages, draws and changes does not survive its host.
const MAX_LOG_BYTES: usize = 1 << 20;

/// Some input of the client, and what has become of it so far.
#[derive(Default)]
pub(crate) struct Exchange {
    pub input: Bytes,
    /// The number of its batches, the verb of its first statement, and its last batch.
    pub batches: usize,
    pub first: Verb,
    pub last: Batch,
    /// The ticket under which the host may commit.
    pub ticket: Option<CommitTicket>,
    /// The tickets of that transaction's earlier attempts (TICKET-4).
    pub earlier: Vec<CommitTicket>,
    /// See `Question`. Without one, the ticket's receipt has the ending.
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
    digest: DefaultHasher,
}

impl Exchange {
    pub(crate) fn add(&mut self, batch: Batch) {
        if self.batches == 0 {
            self.first = batch.first;
        }
        (self.batches, self.last) = (self.batches + 1, batch);
    }

    /// Notes the output of a reply, which goes to the client.
    pub(crate) fn deliver(&mut self, reply: &Reply) {
        if reply.output.is_empty() {
            return;
        }
        self.delivered += reply.output.len() as u64;
        self.is_cut = reply.has_more;
        // No replay follows the end of a transaction.
        if reply.report.as_ref().is_none_or(|report| report.is_in_block) {
            self.digest.write(&reply.output);
        }
    }
}

/// An exchange of an open block.
pub(crate) struct Logged {
    pub input: Vec<u8>,
    /// The hash of its output.
    pub digest: u64,
    pub draws: Draws,
    /// See [`Trace::read_ts`].
    pub read_ts: u64,
}

/// All that has happened to a block since the gateway's own session last had its state.
#[derive(Default)]
pub(crate) struct Log {
    pub exchanges: Vec<Logged>,
    /// When the block began, in microseconds since 2000.
    pub started: i64,
    bytes: usize,
}

/// A session on its host.
pub(crate) struct Away {
    pub mirror: Mirror,
    /// The host has finished an exchange.
    pub has_run: bool,
    /// The client's last message has got ReadyForQuery. The next four fields describe that moment.
    pub is_ready: bool,
    pub is_in_block: bool,
    pub is_anchored: bool,
    pub is_listening: bool,
    pub trace: Trace,
    /// When the gateway learned the name in `trace`.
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
            is_anchored: false,
            is_listening: false,
            trace: Trace::default(),
            named_at: Duration::ZERO,
            is_lost: false,
            owed: 0,
            log: Some(Log::default()),
            changes: Vec::new(),
        }
    }

    /// Notes the end of an exchange. Returns the session's last statement if it comes back.
    pub(crate) fn conclude(
        &mut self,
        exchange: Exchange,
        reply: Reply,
        now: Duration,
    ) -> Option<String> {
        self.has_run = true;
        if exchange.input.is_empty() {
            return None;
        }
        self.is_ready = reply.report.is_some();
        self.log.take_if(|_| exchange.has_effect);
        let Some(report) = reply.report else {
            // Without a report, nothing else rules out a commit or a COPY (FORWARDING-4).
            self.log.take_if(|_| !exchange.last.is_passive || self.trace.read_ts == 0);
            self.add_to_log(&exchange, Draws::default(), 0);
            return None;
        };
        let Report { changes, draws, started, trace, has_committed, last_query, .. } = report;
        (self.is_in_block, self.is_anchored, self.is_listening) =
            (report.is_in_block, report.is_anchored, report.is_listening);
        let has_successor = trace.as_ref().is_some_and(|it| !it.is_too_large);
        if self.trace.name.is_none() {
            self.named_at = now;
        }
        self.trace = trace.unwrap_or_default();
        if changes.block.is_some() && !self.is_anchored {
            // The gateway can begin this block again, so its earlier messages no longer matter.
            self.log = Some(Log { started, ..Log::default() });
        } else {
            self.log.take_if(|_| !has_successor || has_committed || self.is_anchored);
            self.log.iter_mut().for_each(|log| log.started = started);
            self.add_to_log(&exchange, draws, changes.encoded_len());
        }
        self.changes.push(changes);
        last_query
    }

    fn add_to_log(&mut self, exchange: &Exchange, draws: Draws, other_bytes: usize) {
        let Some(log) = &mut self.log else { return };
        log.bytes += size_of::<(Logged, Changes)>()
            + exchange.input.len()
            + draws.encoded_len()
            + other_bytes;
        if log.bytes > MAX_LOG_BYTES {
            self.log = None;
            return;
        }
        // A slice would keep the connection's whole buffer.
        let (input, digest) = (exchange.input.to_vec(), exchange.digest.finish());
        log.exchanges.push(Logged { input, digest, draws, read_ts: self.trace.read_ts });
    }

    /// Removes the changes that no replay will make again.
    pub(crate) fn take_settled(&mut self) -> Vec<Changes> {
        match &self.log {
            Some(log) if !log.exchanges.is_empty() => Vec::new(),
            _ => std::mem::take(&mut self.changes),
        }
    }
}
