//! What a statement declares to its transaction: conditions of the commit, the roles of some keys, and
//! hints.

use std::ops::Range;

use bytes::Bytes;
use kv::clock::Timestamp;

use super::deadline::CommitDeadline;
use super::{TxnHandle, bound};

/// A condition that a commit must meet.
pub enum Condition<'k> {
    /// Its timestamp precedes this, such as the end of a schema lease. Otherwise it fails with
    /// [`super::TxnError::DeadlineExceeded`].
    Before(CommitDeadline),
    /// Its timestamp is at least this, which some node's clock must have reached. That orders it after
    /// the commits acknowledged by then.
    After(Timestamp),
    /// It follows all that this node has seen so far (WRITE-TIME-2).
    AfterPresent,
    /// This key is unchanged, at every isolation level, as if the statement had read it.
    Unchanged(&'k Bytes),
    /// The next writes must survive a power loss, unless they lie in this span (UNLOGGED-1).
    DurableOutside(Option<Range<Bytes>>),
}

/// The role of a key that the transaction is about to write.
#[derive(Clone, Copy, Debug)]
pub enum KeyRole {
    /// No other transaction ever gives it this value. The gateway can then tell from it whether a
    /// commit without a response has succeeded (EVIDENCE-3).
    Witness,
    /// No flush sends it, so its readers meet no intent before the commit. Meant for a few keys whose
    /// writers exclude each other by other means.
    Withheld,
}

/// A hint, which changes the cost of later operations and none of their results.
pub enum Expect {
    /// More statements follow, each of which would refresh the locked rows. New locks are therefore
    /// protected if that takes no round of consensus (ISOLATION-2).
    MoreStatements,
    /// A plan of the running statement has its data in the gateway's region.
    LocalReads,
    /// A plan of the running statement may read in other regions.
    RemoteReads,
    /// This span is rarely written. On a node with a region, or if the span has replicas everywhere, the
    /// nearest replica serves its plain reads and refreshes under a read lease, which each write must
    /// revoke. Always name a span by the same bounds.
    RareWrites(Range<Bytes>),
    /// The transaction may not write some of the rows that it has locked for that (`announcements`).
    UnwrittenRows,
}

impl TxnHandle {
    /// Adds a condition to the commit.
    pub fn require(&mut self, condition: Condition<'_>) {
        match condition {
            Condition::Before(deadline) => self.commit.deadlines.push(deadline),
            Condition::After(ts) => self.state.forward_writes(ts),
            Condition::AfterPresent => self.requests.floor = self.sender.env.clock.now(),
            Condition::Unchanged(key) => self.rely_on(key),
            Condition::DurableOutside(span) => self.declare_writes(span),
        }
    }

    /// Gives a key a role. Call before writing it.
    pub fn mark_key(&mut self, key: &Bytes, role: KeyRole) {
        match role {
            KeyRole::Witness => self.commit.witness = Some(key.clone()),
            KeyRole::Withheld => self.buffer.withhold(key),
        }
    }

    /// Takes a hint.
    pub fn expect(&mut self, hint: Expect) {
        match hint {
            Expect::MoreStatements => self.locks.are_protected |= !self.locks.are_synchronous,
            Expect::LocalReads => _ = self.certainty.reads_locally.get_or_insert(true),
            Expect::RemoteReads => self.certainty.reads_locally = Some(false),
            Expect::RareWrites(span)
                if self.sender.env.regions.own().is_none()
                    && !self.sender.routing().is_everywhere(&span.start) => {}
            Expect::RareWrites(span) => {
                self.state.leased.insert(bound(span.start), bound(span.end))
            }
            Expect::UnwrittenRows => self.doubt_announcements(),
        }
    }
}
