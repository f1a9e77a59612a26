//! What a commit attaches to its latches before it is proposed (`server::provisional`).

use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::ids::RangeId;
use smallvec::SmallVec;

use crate::sync::Mutex;

/// The versions of a one-phase commit that is proposed but not yet applied.
#[derive(Debug, Default)]
pub(crate) struct ProposedCommit {
    pub(crate) txn_id: Bytes,
    pub(crate) ts: Timestamp,
    /// The leaseholder's clock at the evaluation.
    pub(crate) written_by: Timestamp,
    /// Ordered by key.
    pub(crate) writes: Vec<ProposedWrite>,
    /// The number of ranges that it writes to.
    pub(crate) parts: usize,
    /// The number of keys that it has locked and not written. They stay locked until it is durable.
    pub(crate) kept_locks: usize,
    /// The Raft term in which each range has appended its part.
    pub(crate) terms: Mutex<SmallVec<[(RangeId, u64); 1]>>,
    /// The locks of its written keys are released (ONE-PHASE-3).
    pub(crate) is_unlocked: AtomicBool,
}

/// One write of a [`ProposedCommit`].
#[derive(Debug)]
pub(crate) struct ProposedWrite {
    pub(crate) key: Bytes,
    /// `None` deletes.
    pub(crate) value: Option<Bytes>,
    pub(crate) range: RangeId,
    /// The key may have a lock of the transaction, which only the lock table keeps.
    pub(crate) is_locked: bool,
}

impl ProposedCommit {
    pub(crate) fn write_of(&self, key: &[u8]) -> Option<&ProposedWrite> {
        let at = self.writes.binary_search_by(|write| write.key[..].cmp(key));
        at.ok().map(|at| &self.writes[at])
    }

    pub(crate) fn term_in(&self, range: RangeId) -> Option<u64> {
        let terms = self.terms.lock().expect("lock poisoned");
        terms.iter().find(|(of, _)| *of == range).map(|(_, term)| *term)
    }

    /// Notes that a range has appended its part. Returns true if that was the last one.
    pub(crate) fn note_appended(&self, range: RangeId, term: u64) -> bool {
        let mut terms = self.terms.lock().expect("lock poisoned");
        debug_assert!(terms.iter().all(|(of, _)| *of != range), "a part is appended once");
        terms.push((range, term));
        terms.len() == self.parts
    }
}

/// The proposed commits whose latches a request does not wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Passes {
    Nothing,
    /// The published ones at or below this timestamp.
    UpTo(Timestamp),
    /// The published ones.
    All,
    /// Also those that await their place in the log. The request must use none of their versions,
    /// and propose nothing.
    Unpublished,
}

impl Passes {
    pub(super) fn includes(self, commit: &ProposedCommit, is_published: bool) -> bool {
        match self {
            Passes::Nothing => false,
            Passes::UpTo(limit) => is_published && commit.ts <= limit,
            Passes::All => is_published,
            Passes::Unpublished => true,
        }
    }
}
