//! State shared between transactions and their heartbeat tasks ([`super::heartbeat`]).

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

/// The monotonic time of a first heartbeat, and a tie-breaker.
pub(super) type Due = (Duration, u64);

/// A gateway's transactions whose first heartbeat is not due yet.
#[derive(Default)]
pub(crate) struct FirstHeartbeats(Mutex<Queue>);

#[derive(Default)]
pub(super) struct Queue {
    pub(super) next: u64,
    pub(super) waiting: BTreeMap<Due, (TxnMeta, Arc<HeartbeatState>)>,
    /// A task is watching the queue.
    pub(super) is_watched: bool,
}

/// State shared between a transaction and its heartbeat task.
#[derive(Default)]
pub(super) struct HeartbeatState {
    /// Another transaction, or the anchor's lease holder, has aborted it.
    pub(super) aborted: AtomicBool,
    /// No more heartbeats are needed.
    pub(super) ended: AtomicBool,
    /// The anchor has confirmed its record.
    pub(super) has_record: AtomicBool,
    pub(super) changed: Notify,
    /// The transaction cannot expire before this time.
    pub(super) lasts: CommitDeadline,
}

impl HeartbeatState {
    /// Extends `lasts` from a record returned by the anchor.
    pub(super) fn learn(&self, record: &TxnRecord, env: &Env) {
        self.note_alive(Timestamp::from_raw(record.heartbeat_ts), env);
        self.has_record.store(true, Ordering::SeqCst);
    }

    /// Extends `lasts`, given that every pusher finds a sign of life from `alive` or later.
    pub(super) fn note_alive(&self, alive: Timestamp, env: &Env) {
        // Other nodes' clocks may be ahead by the maximum offset.
        self.lasts.extend(alive.saturating_add(TXN_EXPIRY - env.clock.max_offset()));
    }

    pub(super) fn set(&self, sign: &AtomicBool) {
        sign.store(true, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    pub(super) async fn until(&self, sign: &AtomicBool) {
        loop {
            // Register before checking the flag, to avoid a lost wakeup.
            let changed = self.changed.notified();
            if sign.load(Ordering::SeqCst) {
                return;
            }
            changed.await;
        }
    }
}

impl FirstHeartbeats {
    pub(super) fn queue(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().expect("lock poisoned")
    }
}
