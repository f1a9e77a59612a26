//! Heartbeats for transactions that hold locks or intents.
//!
//! Most transactions end before their first heartbeat, so they cost only a queue entry. One task
//! watches the queue while it is non-empty, and spawns a task for each transaction that comes due.
//! That task ends when its handle is dropped, the record is finalized or the node stops. A late
//! heartbeat is harmless, because a finished transaction cannot create a record.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{Either, FutureExt, select};
use kv::api::SendError;
use kv::env::Env;

use super::deadline::CommitDeadline;
use super::error::{RetryCause, TxnError};
use super::heartbeat_state::{Due, FirstHeartbeats, HeartbeatState};
use super::sender::{Sender, request};
use crate::api::{
    BatchRequest, BatchResponse, ErrorKind, Heartbeat, RequestKind, TxnMeta, TxnRecord, TxnStatus,
};

/// Keeps a transaction alive until it is dropped.
pub(crate) struct Heartbeater {
    first_beats: Arc<FirstHeartbeats>,
    due: Due,
    heartbeat_state: Arc<HeartbeatState>,
}

impl Heartbeater {
    /// Schedules the first heartbeat one interval from now. The anchor must be final.
    pub(crate) fn start(sender: &Sender, meta: TxnMeta) -> Self {
        let heartbeat_state = Arc::new(HeartbeatState::default());
        let due = sender.deadline_in(sender.config.heartbeat_interval);
        let (due, is_watched) = {
            let mut queue = sender.first_beats.queue();
            queue.next += 1;
            let due = (due, queue.next);
            queue.waiting.insert(due, (meta, heartbeat_state.clone()));
            (due, std::mem::replace(&mut queue.is_watched, true))
        };
        if !is_watched {
            sender.env.tasks.spawn("txn-first-beats", watch(sender.clone(), due.0).boxed());
        }
        Heartbeater { first_beats: sender.first_beats.clone(), due, heartbeat_state }
    }

    /// Returns whether another transaction or the anchor's leaseholder has aborted this one.
    pub(crate) fn is_aborted(&self) -> bool {
        self.heartbeat_state.aborted.load(Ordering::SeqCst)
    }

    /// Returns whether the first heartbeat is still queued.
    pub(crate) fn is_first_beat_queued(&self) -> bool {
        self.first_beats.queue().waiting.contains_key(&self.due)
    }

    /// Returns the time before which the transaction cannot expire. Each acknowledged heartbeat
    /// extends it.
    pub(crate) fn lasts(&self) -> CommitDeadline {
        self.heartbeat_state.lasts.clone()
    }

    /// Returns the state that a heartbeat from another task must update.
    pub(super) fn state(&self) -> Arc<HeartbeatState> {
        self.heartbeat_state.clone()
    }

    /// Extends `lasts` from a record returned by the anchor.
    pub(crate) fn learn(&self, record: &TxnRecord, env: &Env) {
        self.heartbeat_state.learn(record, env);
    }

    /// Sends an extra heartbeat. Fails unless the anchor confirms that the transaction is live.
    pub(crate) async fn beat_now(
        &self,
        sender: &Sender,
        meta: &TxnMeta,
        deadline: Duration,
    ) -> Result<(), TxnError> {
        let answer = beat_once(sender, meta, &self.heartbeat_state, deadline).await;
        let answer = answer.map_err(TxnError::from_send)?;
        match &answer.error {
            _ if self.is_aborted() => Err(aborted_error()),
            Some(error) => Err(TxnError::from_server(error)),
            None => Ok(()),
        }
    }

    /// Awaits `future` unless the transaction is aborted first, so that an abort ends lock waits.
    pub(crate) async fn unless_aborted<T>(
        &self,
        future: impl Future<Output = T>,
    ) -> Result<T, TxnError> {
        let abort = std::pin::pin!(self.heartbeat_state.until(&self.heartbeat_state.aborted));
        match select(std::pin::pin!(future), abort).await {
            Either::Left((output, _)) => Ok(output),
            Either::Right(_) => Err(aborted_error()),
        }
    }
}

impl Drop for Heartbeater {
    fn drop(&mut self) {
        self.heartbeat_state.set(&self.heartbeat_state.ended);
        self.first_beats.queue().waiting.remove(&self.due);
    }
}

/// Returns the error for operations of an aborted transaction.
pub(crate) fn aborted_error() -> TxnError {
    TxnError::retry_for(RetryCause::Aborted, "the transaction was aborted by another")
}

/// Sends a heartbeat now and after every interval.
async fn beat(sender: Sender, meta: TxnMeta, heartbeat_state: &HeartbeatState) {
    let interval = sender.config.heartbeat_interval;
    loop {
        let answer = beat_once(&sender, &meta, heartbeat_state, sender.deadline_in(interval)).await;
        let reported_status = answer.ok().as_ref().and_then(status);
        // Only a final status ends the loop. After an error the transaction may still be live, and
        // would expire without heartbeats.
        if matches!(reported_status, Some(TxnStatus::Aborted | TxnStatus::Committed)) {
            return;
        }
        sender.env.clock.sleep(interval).await;
    }
}

/// Sends one heartbeat and records the response.
pub(super) async fn beat_once(
    sender: &Sender,
    meta: &TxnMeta,
    heartbeat_state: &HeartbeatState,
    deadline: Duration,
) -> Result<BatchResponse, SendError> {
    let now = sender.env.clock.now().raw();
    let batch = BatchRequest {
        txn: Some(meta.clone()),
        requests: vec![request(RequestKind::Heartbeat(Heartbeat { now, is_committing: false }))],
        ..BatchRequest::default()
    };
    let answer = sender.send_to_key(&meta.anchor, Arc::new(batch), true, deadline).await?.response;
    let record = answer.responses.first().and_then(|response| response.record.as_ref());
    match status(&answer) {
        Some(TxnStatus::Aborted) => heartbeat_state.set(&heartbeat_state.aborted),
        Some(TxnStatus::Committed) => {}
        _ => record.into_iter().for_each(|record| heartbeat_state.learn(record, &sender.env)),
    }
    Ok(answer)
}

/// Extracts the transaction status from the anchor's response.
pub(crate) fn status(response: &BatchResponse) -> Option<TxnStatus> {
    if let Some(error) = &response.error {
        return (error.kind == ErrorKind::Aborted as i32).then_some(TxnStatus::Aborted);
    }
    let record = response.responses.first()?.record.as_ref()?;
    TxnStatus::try_from(record.status).ok()
}

/// Spawns heartbeat tasks for transactions that come due. Exits when the queue is empty.
async fn watch(sender: Sender, mut next: Duration) {
    let clock = &sender.env.clock;
    loop {
        // Sleep first. A transaction that never yields has ended before this task starts, and each
        // would spawn another.
        clock.sleep(next.saturating_sub(clock.monotonic())).await;
        let now = clock.monotonic();
        let due = {
            let mut queue = sender.first_beats.queue();
            let later = queue.waiting.split_off(&(now, u64::MAX));
            std::mem::replace(&mut queue.waiting, later)
        };
        for (meta, heartbeat_state) in due.into_values() {
            let sender_of_beats = sender.clone();
            let beats = async move {
                let beats = std::pin::pin!(beat(sender_of_beats, meta, &heartbeat_state));
                // Poll `ended` first, so that no heartbeat starts after it is set.
                select(std::pin::pin!(heartbeat_state.until(&heartbeat_state.ended)), beats).await;
            };
            sender.env.tasks.spawn("txn-heartbeat", beats.boxed());
        }
        // Clear the flag under the queue's lock, so that `Heartbeater::start` either is seen here or
        // spawns a new task.
        let mut queue = sender.first_beats.queue();
        queue.is_watched = !queue.waiting.is_empty();
        let Some(&(first, _)) = queue.waiting.keys().next() else { return };
        next = first;
    }
}
