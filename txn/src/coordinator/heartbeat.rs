//! Transactions' signs of life, while they hold something that others may wait for.
//!
//! Most transactions end before their first beat is due, so what they cost until then is a place in a queue: one task looks
//! at it when the first beat of all is due, and is there only while somebody waits. A transaction whose beat is due gets a
//! task of its own. That ends when its handle is dropped, when the anchor says that the transaction is finished, or with
//! its node. A beat that is still on its way then does no harm: no record is created for a transaction that ended.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{Either, FutureExt, select};
use kv::env::Env;
use kv::seam::SendError;

use super::deadline::CommitDeadline;
use super::error::TxnError;
use super::sender::{Sender, request};
use super::signs::{Due, FirstBeats, Signs};
use crate::api::{
    BatchRequest, BatchResponse, ErrorKind, Heartbeat, RequestKind, TxnMeta, TxnRecord, TxnStatus,
};

/// Keeps a transaction alive until it is dropped.
pub(crate) struct Heartbeater {
    first_beats: Arc<FirstBeats>,
    due: Due,
    signs: Arc<Signs>,
}

impl Heartbeater {
    /// The first beat is due in an interval. The anchor must be set for good.
    pub(crate) fn start(sender: &Sender, meta: TxnMeta) -> Self {
        let signs = Arc::new(Signs::default());
        let due = sender.deadline_in(sender.config.heartbeat_interval);
        let (due, is_watched) = {
            let mut queue = sender.first_beats.queue();
            queue.next += 1;
            let due = (due, queue.next);
            queue.waiting.insert(due, (meta, signs.clone()));
            (due, std::mem::replace(&mut queue.is_watched, true))
        };
        if !is_watched {
            sender.env.tasks.spawn("txn-first-beats", watch(sender.clone()).boxed());
        }
        Heartbeater { first_beats: sender.first_beats.clone(), due, signs }
    }

    /// Another transaction, or the anchor's lease holder, has aborted this one.
    pub(crate) fn is_aborted(&self) -> bool {
        self.signs.aborted.load(Ordering::SeqCst)
    }

    /// True iff the first beat is still to come.
    pub(crate) fn is_silent(&self) -> bool {
        self.first_beats.queue().waiting.contains_key(&self.due)
    }

    /// Until when nobody ends the transaction, whatever happens: it moves on with every beat that is answered.
    pub(crate) fn lasts(&self) -> CommitDeadline {
        self.signs.lasts.clone()
    }

    /// The anchor has this record of the transaction.
    pub(crate) fn learn(&self, record: &TxnRecord, env: &Env) {
        self.signs.learn(record, env);
    }

    /// A beat beside those that are due. An error unless the anchor says that the transaction lives.
    pub(crate) async fn beat_now(
        &self,
        sender: &Sender,
        meta: &TxnMeta,
        deadline: Duration,
    ) -> Result<(), TxnError> {
        let answer = beat_once(sender, meta, &self.signs, deadline).await;
        let answer = answer.map_err(TxnError::from_send)?;
        match &answer.error {
            _ if self.is_aborted() => Err(aborted_error()),
            Some(error) => Err(TxnError::from_server(error)),
            None => Ok(()),
        }
    }

    /// `future`'s output, unless the transaction is aborted first: whoever waits for a lock must hear of it.
    pub(crate) async fn unless_aborted<T>(
        &self,
        future: impl Future<Output = T>,
    ) -> Result<T, TxnError> {
        let abort = std::pin::pin!(self.signs.until(&self.signs.aborted));
        match select(std::pin::pin!(future), abort).await {
            Either::Left((output, _)) => Ok(output),
            Either::Right(_) => Err(aborted_error()),
        }
    }
}

impl Drop for Heartbeater {
    fn drop(&mut self) {
        self.signs.set(&self.signs.ended);
        self.first_beats.queue().waiting.remove(&self.due);
    }
}

/// What an operation of an aborted transaction returns.
pub(crate) fn aborted_error() -> TxnError {
    TxnError::retry("the transaction was aborted by another")
}

/// Beats, and once an interval again.
async fn beat(sender: Sender, meta: TxnMeta, signs: &Signs) {
    let interval = sender.config.heartbeat_interval;
    loop {
        let answer = beat_once(&sender, &meta, signs, sender.deadline_in(interval)).await;
        let said = answer.ok().as_ref().and_then(status);
        if matches!(said, Some(TxnStatus::Aborted | TxnStatus::Committed)) {
            return;
        }
        sender.env.clock.sleep(interval).await;
    }
}

/// Sends a beat, and takes note of what the anchor says.
async fn beat_once(
    sender: &Sender,
    meta: &TxnMeta,
    signs: &Signs,
    deadline: Duration,
) -> Result<BatchResponse, SendError> {
    let now = sender.env.clock.now().raw();
    let batch = BatchRequest {
        txn: Some(meta.clone()),
        requests: vec![request(RequestKind::Heartbeat(Heartbeat { now }))],
        ..BatchRequest::default()
    };
    let answer = sender.send_to_key(&meta.anchor, Arc::new(batch), true, deadline).await?.response;
    let record = answer.responses.first().and_then(|response| response.record.as_ref());
    match status(&answer) {
        Some(TxnStatus::Aborted) => signs.set(&signs.aborted),
        Some(TxnStatus::Committed) => {}
        _ => record.into_iter().for_each(|record| signs.learn(record, &sender.env)),
    }
    Ok(answer)
}

/// What a request to the anchor says of the transaction, if anything.
pub(crate) fn status(response: &BatchResponse) -> Option<TxnStatus> {
    if let Some(error) = &response.error {
        return (error.kind == ErrorKind::Aborted as i32).then_some(TxnStatus::Aborted);
    }
    let record = response.responses.first()?.record.as_ref()?;
    TxnStatus::try_from(record.status).ok()
}

/// Gives those whose first beat is due tasks of their own. Ends when nobody waits.
async fn watch(sender: Sender) {
    let clock = &sender.env.clock;
    loop {
        let first = {
            let mut queue = sender.first_beats.queue();
            let first = queue.waiting.keys().next().copied();
            queue.is_watched = first.is_some();
            first
        };
        let Some((due, _)) = first else { return };
        clock.sleep(due.saturating_sub(clock.monotonic())).await;
        let now = clock.monotonic();
        let due = {
            let mut queue = sender.first_beats.queue();
            let later = queue.waiting.split_off(&(now, u64::MAX));
            std::mem::replace(&mut queue.waiting, later)
        };
        for (meta, signs) in due.into_values() {
            let sender_of_beats = sender.clone();
            let beats = async move {
                let beats = std::pin::pin!(beat(sender_of_beats, meta, &signs));
                // The end comes first: no beat begins after it.
                select(std::pin::pin!(signs.until(&signs.ended)), beats).await;
            };
            sender.env.tasks.spawn("txn-heartbeat", beats.boxed());
        }
    }
}
