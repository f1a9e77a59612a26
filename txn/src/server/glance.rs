//! Plain reads of a key that are answered within the gateway's own call, without a request.
//!
//! Most reads find nobody in their way, and what a batch takes (a request, latches, a place among those who wait, an answer) costs more
//! than the read. So it is tried without them. Whatever is not plain is left to a batch: then nothing has happened.
//!
//! - I1. The read is in the timestamp cache before it is looked whether somebody writes the key. Who comes for a latch after that look
//!   finds the read there and writes above it; who was there before is seen. So this needs no latch.
//! - I2. The range is looked up, and the snapshot taken, behind that look: latches are held until a write is applied, so that what was
//!   written before is there.
//! - I3. It looks for an intent unless the range has been free of them since before the snapshot ([`super::intents`]): without a latch, one that the snapshot has may be
//!   resolved, and the range found to be free, before that is asked.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::keys;
use kv::mutant::Mutant;
use kv::seam::Access;

use super::Inner;
use crate::api::{AtHand, Sight, TxnMeta};
use crate::mvcc::Reader;
use crate::observer::{self, TxnEvent};

impl AtHand for Inner {
    fn glance(
        &self,
        txn: &TxnMeta,
        observed: Option<Timestamp>,
        key: &Bytes,
        to_write: bool,
    ) -> Option<Sight> {
        // What this bug takes is that others run in between.
        let is_slow = self.env.mutation(Mutant::LatchesOffBeforeReads);
        if is_slow || !self.env.tasks.is_running() {
            return None;
        }
        let read_ts = Timestamp::from_raw(txn.read_ts);
        let end = keys::successor(key);
        let is_late = self.env.mutation(Mutant::GlanceRememberedLate);
        if !is_late {
            self.reads.add_key(key, read_ts, Some(&txn.id));
        }
        if self.latches.is_written(key) || to_write && !self.locks.has_nothing(key, &end) {
            return None;
        }
        let findings = self.intents.findings();
        let eval = self.ranges.begin_here(&Access::read((key, &end), read_ts))?;
        if self.unread.has(&eval.descriptor) {
            return None;
        }
        let reader = Reader {
            snapshot: &eval.snapshot,
            has_intents: self.may_have_intents(&eval.descriptor)
                || self.intents.findings() != findings
                    && !self.env.mutation(Mutant::GlanceOverIntents),
            overlay: &BTreeMap::new(),
            txn_id: &txn.id,
            sequence: txn.sequence,
            ignored: &txn.ignored,
            finished: &BTreeMap::new(),
            read_ts,
            uncertainty: self.uncertainty(txn, observed, &eval.lease),
            dead: &[],
            dead_min: usize::MAX,
            locking: to_write,
        };
        // A batch meets the same error, and stops the store for it.
        let (value, outcome) = reader.value(key).ok()?;
        if is_late {
            self.reads.add_key(key, read_ts, Some(&txn.id));
        }
        let is_plain = outcome.conflicts.is_empty() && outcome.uncertain.is_none();
        if is_plain {
            observer::report(&self.env, || TxnEvent::Glanced {
                txn: txn.clone(),
                key: key.clone(),
                value: value.clone(),
            });
        }
        is_plain.then_some(Sight { value })
    }

    fn blockers(&self, connection: i32) -> BTreeSet<i32> {
        self.locks.blockers(connection)
    }
}
