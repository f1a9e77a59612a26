//! Cuts the surviving replicas of a cluster at one timestamp (`docs/internals/recovery.md`).
//!
//! Commit timestamps order transactions, so the commits up to any timestamp are a prefix of the
//! history. A [`Cut`] has the highest timestamp at which the survivors hold that whole prefix:
//!
//! - TXN-SALVAGE-1. It is at or below the closed timestamp of every piece, so each write of the
//!   prefix is present as a version or an intent.
//! - TXN-SALVAGE-2. It is below every commit timestamp that a transaction of unknown outcome may
//!   have.
//! - TXN-SALVAGE-3. The cut keeps exactly the versions, range tombstones and committed intents at
//!   or below it.
//! - TXN-SALVAGE-4. It is usable only if no GC threshold is above it.

mod outcome;
mod versions;

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use kv::api::WriteBatch;
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::mutant::Mutant;
use kv::store::salvage::{NewStore, Piece, Survey};

use crate::mvcc::{self, Order, RangeTombstone, Version, intent};
use outcome::{Outcome, Outcomes};

/// Bytes written to the new store at a time.
const BATCH_BYTES: usize = 4 << 20;

/// How much consistency to give up for newer data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// None.
    #[default]
    Consistent,
    /// Assumes that transactions of unknown outcome did not commit, which waives TXN-SALVAGE-2.
    AbortOpen,
    /// Keeps everything that survived, which waives TXN-SALVAGE-1 and TXN-SALVAGE-2.
    BestEffort,
}

/// The state of the surviving data at one timestamp.
pub struct Cut<'a> {
    /// The last timestamp kept; [`Timestamp::MAX`] if everything is.
    pub timestamp: Timestamp,
    /// The piece with the lowest closed timestamp, unless all are complete.
    pub oldest: Option<&'a Piece>,
    /// The bound of TXN-SALVAGE-2 and a key that its transaction wrote, if it is below the bound of
    /// TXN-SALVAGE-1.
    pub open_transaction: Option<(Timestamp, Bytes)>,
    survey: &'a Survey,
    pieces: Vec<&'a Piece>,
    mutation: &'a dyn Fn(Mutant) -> bool,
}

/// What [`Cut::write`] copied.
#[derive(Clone, Copy, Debug, Default)]
pub struct Copied {
    /// Versions and range tombstones kept.
    pub kept: u64,
    /// Those left out because they are above the cut.
    pub discarded: u64,
    /// The highest timestamp kept.
    pub newest: Timestamp,
}

impl Copied {
    /// Counts a write, and returns whether it is kept.
    fn admit(&mut self, ts: Timestamp, cut: Timestamp) -> bool {
        match ts <= cut {
            true => (self.kept, self.newest) = (self.kept + 1, self.newest.max(ts)),
            false => self.discarded += 1,
        }
        ts <= cut
    }
}

impl<'a> Cut<'a> {
    /// Chooses the timestamp. Pieces that are not `needed` do not affect it and are not copied.
    pub fn choose(
        survey: &'a Survey,
        mode: Mode,
        needed: impl Fn(&Range<Bytes>) -> bool,
        mutation: &'a dyn Fn(Mutant) -> bool,
    ) -> Result<Self, EngineError> {
        let pieces: Vec<_> = survey.pieces.iter().filter(|piece| needed(&piece.span)).collect();
        let incomplete = pieces.iter().copied().filter(|piece| !piece.is_complete());
        let oldest = incomplete.min_by_key(|piece| piece.closed);
        let closed = oldest.map_or(Timestamp::MAX, |piece| piece.closed);
        let mut decided = closed;
        let mut open_transaction = None;
        for piece in &pieces {
            let mut outcomes = Outcomes::new(survey, piece, mutation);
            let Range { start, end } = &piece.span;
            for entry in intent::scan(&piece.data, start, end, Order::Ascending) {
                let (key, intent) = entry?;
                if let Outcome::Unknown { earliest } = outcomes.of(&intent)? {
                    let bound = intent.ts().max(*earliest).prev().unwrap_or_default();
                    if bound < decided && !mutation(Mutant::SalvageIgnoresOpenTxn) {
                        decided = bound;
                        open_transaction = Some((bound, key));
                    }
                }
            }
        }
        let timestamp = match mode {
            Mode::Consistent => decided,
            Mode::AbortOpen => closed,
            Mode::BestEffort => Timestamp::MAX,
        };
        Ok(Cut { timestamp, oldest, open_transaction, survey, pieces, mutation })
    }

    /// Returns a piece that may have collected versions of the cut (TXN-SALVAGE-4).
    pub fn collected(&self) -> Option<&'a Piece> {
        let found = self.pieces.iter().copied().find(|piece| piece.gc_threshold > self.timestamp);
        found.filter(|_| !(self.mutation)(Mutant::SalvageBelowGcThreshold))
    }

    /// Visits each key of `span` with its value in the cut and the later values, newest first.
    pub fn scan(
        &self,
        span: &Range<Bytes>,
        mut visit: impl FnMut(&Bytes, Option<Bytes>, Vec<Bytes>),
    ) -> Result<(), EngineError> {
        for piece in &self.pieces {
            let start = (&span.start).max(&piece.span.start);
            let end = (&span.end).min(&piece.span.end);
            if start >= end {
                continue;
            }
            let outcomes = Outcomes::new(self.survey, piece, self.mutation);
            versions::for_each_key(piece, (start, end), outcomes, |key, versions| {
                let mut value = None;
                let mut later = Vec::new();
                for version in versions {
                    let version = version?;
                    if version.ts <= self.timestamp {
                        let hides = |at: Timestamp| version.ts < at && at <= self.timestamp;
                        let end = kv::keys::successor(key);
                        let tombstones = mvcc::range_tombstones(&piece.data, key, &end)?;
                        let is_erased = tombstones.iter().any(|(_, at)| hides(at.ts));
                        value = version.value.filter(|_| !is_erased);
                        break;
                    }
                    later.extend(version.value);
                }
                visit(key, value, later);
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Copies the cut with its history (TXN-SALVAGE-3). Records and locks are left out. A key in
    /// `replaced` ends with the value given there, or deleted.
    pub fn write(
        &self,
        store: &mut NewStore<'_>,
        replaced: &BTreeMap<Bytes, Option<Bytes>>,
    ) -> Result<Copied, EngineError> {
        let mut copied = Copied::default();
        let mut replaced = replaced.clone();
        for piece in &self.pieces {
            let (Range { start, end }, mut batch) = (&piece.span, WriteBatch::default());
            for (entry, at) in mvcc::range_tombstones(&piece.data, start, end)? {
                if copied.admit(at.ts, self.timestamp)
                    || (self.mutation)(Mutant::SalvageKeepsLateTombstone)
                {
                    let start = start.max(&entry.start).clone();
                    let end = end.min(&entry.end).clone();
                    batch.put_span(&RangeTombstone { start, end, at }.entry());
                }
            }
            let outcomes = Outcomes::new(self.survey, piece, self.mutation);
            versions::for_each_key(piece, (start, end), outcomes, |key, versions| {
                let mut newest: Option<Version> = None;
                for version in versions {
                    let mut version = version?;
                    if !copied.admit(version.ts, self.timestamp) {
                        continue;
                    }
                    if let Some(value) = replaced.remove(key) {
                        version.value = value;
                    }
                    mvcc::put_version_over(&mut batch, key.clone(), &version, newest.as_ref());
                    newest.get_or_insert(version);
                    if batch.bytes() >= BATCH_BYTES {
                        store.insert(start, std::mem::take(&mut batch))?;
                    }
                }
                Ok(())
            })?;
            store.insert(start, batch)?;
        }
        // The remaining keys have no version in the cut.
        let ts = self.timestamp.min(copied.newest.next());
        for (key, value) in replaced.into_iter().filter(|(_, value)| value.is_some()) {
            let Some(piece) = self.survey.piece_of(&key) else { continue };
            let mut batch = WriteBatch::default();
            copied.admit(ts, self.timestamp);
            mvcc::put_version_over(&mut batch, key, &Version::new(ts, ts, value), None);
            store.insert(&piece.span.start, batch)?;
        }
        Ok(copied)
    }
}
