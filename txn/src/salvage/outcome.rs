//! Decides the outcome of an intent's transaction from replicas that stopped at different times.
//!
//! The record's replica may be behind the intent's, so an unfinished record may have committed
//! since. It may also be ahead, so a missing record may have committed and been collected. The
//! closed timestamp rules out neither, because it does not push a commit.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::mutant::Mutant;
use kv::store::salvage::{Piece, Survey};

use crate::api::{TxnMeta, TxnRecord, TxnStatus};
use crate::mvcc::{Finished, Intent, intent, record};

/// Exceeds the distance by which a command's timestamp can be ahead of another node's clock.
const CLOCK_MARGIN: Duration = Duration::from_secs(2);

pub(super) enum Outcome {
    Known(Finished),
    /// The transaction may have committed, but not before `earliest` or its intents.
    Unknown {
        earliest: Timestamp,
    },
}

impl Outcome {
    fn aborted_if(is_certain: bool) -> Outcome {
        match is_certain {
            true => Outcome::Known(Finished::default()),
            false => Outcome::Unknown { earliest: Timestamp::ZERO },
        }
    }
}

/// The outcomes of the transactions with intents in one piece.
pub(super) struct Outcomes<'a> {
    survey: &'a Survey,
    piece: &'a Piece,
    mutation: &'a dyn Fn(Mutant) -> bool,
    by_txn: BTreeMap<Bytes, Outcome>,
}

impl<'a> Outcomes<'a> {
    pub(super) fn new(
        survey: &'a Survey,
        piece: &'a Piece,
        mutation: &'a dyn Fn(Mutant) -> bool,
    ) -> Self {
        Outcomes { survey, piece, mutation, by_txn: BTreeMap::new() }
    }

    pub(super) fn of(&mut self, intent: &Intent) -> Result<&Outcome, EngineError> {
        if !self.by_txn.contains_key(&intent.txn.id) {
            let outcome = self.decide(&intent.txn)?;
            self.by_txn.insert(intent.txn.id.clone(), outcome);
        }
        Ok(&self.by_txn[&intent.txn.id])
    }

    fn decide(&self, txn: &TxnMeta) -> Result<Outcome, EngineError> {
        let Some(anchor) = self.survey.piece_of(&txn.anchor) else {
            return Ok(Outcome::aborted_if(false));
        };
        let Some(record) = record::get(&anchor.data, &txn.anchor, &txn.id)? else {
            return Ok(Outcome::aborted_if(anchor.is_complete() && self.piece.is_complete()));
        };
        Ok(match record.status() {
            TxnStatus::Committed if (self.mutation)(Mutant::SalvageDropsCommittedIntent) => {
                Outcome::aborted_if(true)
            }
            TxnStatus::Committed => committed(record),
            // A late abort can recreate the collected record of a committed transaction. A piece
            // that is closed beyond the abort would have the earlier resolution of the intent.
            TxnStatus::Aborted => {
                let written = Timestamp::from_raw(record.heartbeat_ts).saturating_add(CLOCK_MARGIN);
                Outcome::aborted_if(self.piece.closed >= written)
            }
            TxnStatus::Staging => self.decide_staged(txn, anchor, record)?,
            TxnStatus::Pending | TxnStatus::Unrecorded => Outcome::aborted_if(anchor.is_complete()),
        })
    }

    /// Follows `server::recovery`, unless the gateway may have overwritten the record since
    /// (PARALLEL-COMMIT-2).
    fn decide_staged(
        &self,
        txn: &TxnMeta,
        anchor: &Piece,
        record: TxnRecord,
    ) -> Result<Outcome, EngineError> {
        let staged = Timestamp::from_raw(record.commit_ts);
        let unknown = Outcome::Unknown { earliest: staged };
        if !anchor.is_complete() {
            return Ok(unknown);
        }
        for write in &record.in_flight {
            let Some(piece) = self.survey.piece_of(&write.key) else { return Ok(unknown) };
            let is_written = intent::get(&piece.data, &write.key)?.is_some_and(|intent| {
                intent.txn.id == txn.id && intent.ts() <= staged && intent.has(write.sequence)
            });
            if !is_written || (self.mutation)(Mutant::SalvageAbortsStaged) {
                return Ok(if piece.closed >= staged {
                    Outcome::aborted_if(true)
                } else {
                    unknown
                });
            }
        }
        Ok(committed(record))
    }
}

fn committed(record: TxnRecord) -> Outcome {
    let commit_ts = Some(Timestamp::from_raw(record.commit_ts));
    Outcome::Known(Finished { commit_ts, ignored: record.ignored })
}
