//! Moves a session's values of sequences to another node (`forwarding`).

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::sequence::Block;

use super::{Cached, SequenceCache, SessionSequences, Used};

/// The most values that a session notes between two reports.
const MAX_RECORDED: usize = 1 << 10;

/// What a session has of one sequence.
#[derive(Clone, PartialEq, prost::Message)]
struct UsedSequence {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(sint64, optional, tag = "2")]
    last: Option<i64>,
    /// Set if the session has cached values, which the other fields describe.
    #[prost(uint64, optional, tag = "3")]
    version: Option<u64>,
    #[prost(sint64, tag = "4")]
    next: i64,
    #[prost(sint64, tag = "5")]
    increment: i64,
    #[prost(uint64, tag = "6")]
    left: u64,
}

/// The results of `currval` and `lastval`, and the cached values.
#[derive(Clone, PartialEq, prost::Message)]
pub struct UsedSequences {
    #[prost(message, repeated, tag = "1")]
    all: Vec<UsedSequence>,
    #[prost(uint32, optional, tag = "2")]
    latest: Option<u32>,
}

impl SessionSequences {
    /// Returns the state that moves with the session.
    pub fn export(&self) -> UsedSequences {
        // No `..` here: each new field needs a decision. The last three belong to one node.
        let SequenceCache { sequences, latest, is_recording: _, drawn: _, ahead: _ } =
            &*self.known();
        let export = |(id, Used { last, cached }): (&TableId, &Used)| {
            let (next, increment, left) =
                cached.as_ref().map_or(Block::EMPTY, |it| it.block).into_parts();
            let version = cached.as_ref().map(|it| it.version);
            UsedSequence { id: id.0, last: *last, version, next, increment, left }
        };
        UsedSequences { all: sequences.iter().map(export).collect(), latest: latest.map(|id| id.0) }
    }

    /// Replaces the state by that of another node.
    pub fn import(&self, UsedSequences { all, latest }: UsedSequences) {
        let import = |it: UsedSequence| {
            let block = Block::from_parts(it.next, it.increment, it.left);
            let cached = it.version.map(|version| Cached { block, version });
            (TableId(it.id), Used { last: it.last, cached })
        };
        let mut known = self.known();
        known.sequences = all.into_iter().map(import).collect();
        known.latest = latest.map(TableId);
    }

    /// Drops the cached values, which a lost host may have issued (CONTEXT-SEQUENCES-1).
    pub fn forget_cached(&self) {
        self.known().sequences.values_mut().for_each(|used| used.cached = None);
    }

    pub(crate) fn begin_recording(&self) {
        self.known().is_recording = true;
    }

    /// Notes a result of `nextval`, so that a replay can use it again.
    pub(super) fn record(&self, id: TableId, version: impl FnOnce() -> u64, value: i64) {
        let has_room =
            |known: &SequenceCache| known.is_recording && known.drawn.len() < MAX_RECORDED;
        if has_room(&self.known()) {
            let version = version();
            self.known().drawn.push_back((id, version, value));
        }
    }
}
