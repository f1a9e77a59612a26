//! What transactions share with the tasks that send their heartbeats ([`super::heartbeat`]).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kv::clock::Timestamp;
use kv::env::Env;
use tokio::sync::Notify;

use super::deadline::CommitDeadline;
use crate::api::{TXN_EXPIRY, TxnMeta, TxnRecord};
use crate::sync::{Mutex, MutexGuard};

/// When a first beat is due (by the monotonic clock), and a number that tells those apart that are due together.
pub(super) type Due = (Duration, u64);

/// The transactions of a gateway whose first beat is not due yet.
#[derive(Default)]
pub(crate) struct FirstBeats(Mutex<Queue>);

#[derive(Default)]
pub(super) struct Queue {
    pub(super) next: u64,
    pub(super) waiting: BTreeMap<Due, (TxnMeta, Arc<Signs>)>,
    /// There is a task that looks at them.
    pub(super) is_watched: bool,
}

/// What a transaction and its heartbeat tell each other.
#[derive(Default)]
pub(super) struct Signs {
    /// Another transaction, or the anchor's lease holder, has aborted it.
    pub(super) aborted: AtomicBool,
    /// It needs no further beats.
    pub(super) ended: AtomicBool,
    pub(super) changed: Notify,
    /// Until when nobody ends it, whatever happens.
    pub(super) lasts: CommitDeadline,
}

impl Signs {
    /// The anchor has this record of it.
    pub(super) fn learn(&self, record: &TxnRecord, env: &Env) {
        let alive = Timestamp::from_raw(record.heartbeat_ts);
        // Others' clocks may be ahead, and so may what they do after that.
        self.lasts.extend(alive.saturating_add(TXN_EXPIRY - env.clock.max_offset()));
    }

    pub(super) fn set(&self, sign: &AtomicBool) {
        sign.store(true, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    pub(super) async fn until(&self, sign: &AtomicBool) {
        loop {
            // Before the look, or a change between look and wait would be missed.
            let changed = self.changed.notified();
            if sign.load(Ordering::SeqCst) {
                return;
            }
            changed.await;
        }
    }
}

impl FirstBeats {
    pub(super) fn queue(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().expect("no panic under this lock")
    }
}
