//! What a commit attaches to its latches once it is in the log (`server::provisional`).

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::ids::RangeId;
use smallvec::SmallVec;

/// The versions of a one-phase commit that is appended but not yet applied.
#[derive(Debug, Default)]
pub(crate) struct ProposedCommit {
    pub(crate) txn_id: Bytes,
    pub(crate) ts: Timestamp,
    /// The leaseholder's clock at the evaluation.
    pub(crate) written_by: Timestamp,
    /// Ordered by key.
    pub(crate) writes: Vec<ProposedWrite>,
    /// The Raft term in which each range has appended its part.
    pub(crate) terms: SmallVec<[(RangeId, u64); 1]>,
}

/// One write of a [`ProposedCommit`].
#[derive(Debug)]
pub(crate) struct ProposedWrite {
    pub(crate) key: Bytes,
    /// `None` deletes.
    pub(crate) value: Option<Bytes>,
    pub(crate) range: RangeId,
}

impl ProposedCommit {
    pub(crate) fn write_of(&self, key: &[u8]) -> Option<&ProposedWrite> {
        let at = self.writes.binary_search_by(|write| write.key[..].cmp(key));
        at.ok().map(|at| &self.writes[at])
    }

    pub(crate) fn term_in(&self, range: RangeId) -> Option<u64> {
        self.terms.iter().find(|(of, _)| *of == range).map(|(_, term)| *term)
    }
}

/// The proposed commits whose latches a request does not wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Passes {
    Nothing,
    /// Those at or below this timestamp.
    UpTo(Timestamp),
    All,
}

impl Passes {
    pub(super) fn includes(self, commit: &ProposedCommit) -> bool {
        match self {
            Passes::Nothing => false,
            Passes::UpTo(limit) => commit.ts <= limit,
            Passes::All => true,
        }
    }
}
