//! Reports evaluations to the simulator's observer.

use std::sync::Arc;

use bytes::Bytes;
use kv::api::Eval;
use kv::clock::Timestamp;

use super::ServerState;
use super::evaluation::{Conflict, Stop};
use super::remnants::Creation;
use crate::api::{BatchRequest, Response, TxnMeta};
use crate::observer::{self, Evaluated, Outcome, ServerMemory, TxnEvent};

impl ServerState {
    /// Reports an evaluation if the node has an observer.
    pub(super) fn report_evaluation(
        self: &Arc<Self>,
        eval: &Eval,
        request: &BatchRequest,
        (now, read_ts): (Timestamp, Timestamp),
        result: Result<&[Response], &Stop>,
    ) {
        observer::report(&self.env, || {
            let outcome = match result {
                Ok(responses) => Outcome::Answered(responses.to_vec()),
                Err(Stop::Conflict(Conflict::Locked(key, _))) => Outcome::Blocked(key.clone()),
                Err(Stop::Conflict(Conflict::Intents { found, .. })) => {
                    found.first().map_or(Outcome::Stopped, |(key, _)| Outcome::Blocked(key.clone()))
                }
                Err(_) => Outcome::Stopped,
            };
            TxnEvent::Evaluated(Box::new(Evaluated {
                range: eval.descriptor.clone(),
                lease_sequence: eval.lease.sequence,
                request: request.clone(),
                read_ts,
                now,
                outcome,
                memory: self.clone(),
            }))
        });
    }
}

impl ServerMemory for ServerState {
    fn last_read(&self, key: &Bytes) -> Timestamp {
        self.reads.max(key).0.max(self.grants.read_bound(key))
    }

    fn is_locked_by(&self, key: &Bytes, txn_id: &Bytes) -> bool {
        self.locks.is_held_by(key, txn_id)
    }

    fn reads_stored_locks(&self, key: &[u8]) -> bool {
        self.locks.may_be_spilled(key)
    }

    fn alone_since(&self) -> Option<Timestamp> {
        self.env.clock.alone_since()
    }

    fn may_create_record(&self, txn: &TxnMeta) -> bool {
        self.remnants.creation(&txn.anchor, &txn.id, txn.min_ts) == Creation::Allowed
    }
}
