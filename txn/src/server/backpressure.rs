//! Delays bulk writes to a range whose split is overdue, so that a load cannot outrun the splits.
//!
//! The delay is bounded, because a split may be impossible for a while (the meta range allocates
//! its id). Small writes, intent resolution and heartbeats are never delayed.
//!
//! A sorted run also waits for the engine: for compactions before, and for its application after.

use std::time::Duration;

use bytes::Bytes;
use kv::api::Ranges;
use kv::clock::Clock;
use kv::engine::Run;
use kv::ids::RangeId;

use crate::api::{BatchRequest, Commit, Put, RequestKind};
use crate::concurrency::{LatchSpan, Latches};
use crate::sync::Mutex;

/// A batch that writes this many bytes is a bulk write.
const BULK_BYTES: usize = 64 << 10;
/// The longest delay of one batch. It must stay well below a request's timeout.
const DELAY_MAX: Duration = Duration::from_millis(500);
/// Like [`DELAY_MAX`], for the wait for compactions.
const CONGESTION_DELAY_MAX: Duration = Duration::from_secs(5);
/// Like [`DELAY_MAX`], for the wait for the previous run of intents. Once that wait expires, runs pile up
/// ahead of the range's other writes. All three delays together stay below a request's timeout.
const ENGINE_DELAY_MAX: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(20);

/// Waits for the split if the batch is a bulk write. The caller must hold no latches.
pub(super) async fn admit(
    ranges: &dyn Ranges,
    clock: &Clock,
    range: RangeId,
    batch: &BatchRequest,
) {
    let written = batch.requests.iter().filter_map(|request| match &request.kind {
        Some(RequestKind::Put(put)) => written_bytes(put),
        Some(RequestKind::Amend(amend)) => Some(amend.key.len() + amend.value.len()),
        _ => None,
    });
    if run_of(batch).is_some() {
        wait_for_compactions(ranges, clock).await;
    } else if written.sum::<usize>() < BULK_BYTES {
        return;
    }
    await_splits(ranges, clock, &[range]).await;
}

/// Like [`admit`], for a one-phase commit.
pub(super) async fn admit_commit(
    ranges: &dyn Ranges,
    clock: &Clock,
    range: RangeId,
    commit: &Commit,
) {
    if commit.writes.iter().filter_map(written_bytes).sum::<usize>() < BULK_BYTES {
        return;
    }
    let mut targets = vec![range];
    let mut end = Bytes::new();
    // The writes ascend, so each range needs one lookup.
    for put in commit.writes.iter().filter(|_| commit.is_joint) {
        if put.key >= end
            && let Some(found) = ranges.local_range(&put.key)
        {
            targets.push(found.id());
            end = found.end.clone();
        }
    }
    await_splits(ranges, clock, &targets).await;
}

fn written_bytes(put: &Put) -> Option<usize> {
    Some(put.key.len() + put.value.as_ref()?.len())
}

async fn await_splits(ranges: &dyn Ranges, clock: &Clock, targets: &[RangeId]) {
    let deadline = clock.monotonic() + DELAY_MAX;
    while targets.iter().any(|range| ranges.is_split_overdue(*range))
        && clock.monotonic() < deadline
    {
        clock.sleep(POLL).await;
    }
}

/// Waits for a bounded time while the engine is congested.
pub(super) async fn wait_for_compactions(ranges: &dyn Ranges, clock: &Clock) {
    let deadline = clock.monotonic() + CONGESTION_DELAY_MAX;
    while ranges.is_congested() && clock.monotonic() < deadline {
        clock.sleep(POLL).await;
    }
}

/// The first key of the run of intents that this node has answered last.
#[derive(Default)]
pub(super) struct LastRun(Mutex<Option<Bytes>>);

impl LastRun {
    /// Delays the answer to a run until the engine has caught up. An answer at the commit would let
    /// the gateway queue runs faster than the engine applies them.
    pub(super) async fn await_engine(
        &self,
        latches: &Latches,
        clock: &Clock,
        batch: &BatchRequest,
    ) {
        let Some(run) = run_of(batch) else { return };
        let mut awaited = Some(Bytes::copy_from_slice(&run.start));
        let mut limit = DELAY_MAX;
        // A transaction sends no more intents until it has this answer. It therefore waits only
        // for the previous run, and the next one is evaluated while the engine applies this one.
        if matches!(batch.requests[0].kind, Some(RequestKind::PutRun(_))) {
            std::mem::swap(&mut awaited, &mut *self.0.lock().expect("lock poisoned"));
            limit = ENGINE_DELAY_MAX;
        }
        if let Some(start) = awaited {
            let end = kv::keys::successor(&start);
            let released = latches.acquire(vec![LatchSpan { start, end, write: false }]);
            Box::pin(clock.timeout(limit, released)).await;
        }
    }
}

fn run_of(batch: &BatchRequest) -> Option<&Run> {
    match &batch.requests.first()?.kind {
        Some(RequestKind::Ingest(ingest)) => Some(&ingest.run),
        Some(RequestKind::PutRun(writes)) => Some(&writes.run),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{PutRun, Request};
    use crate::testing::LocalCluster;

    #[tokio::test(start_paused = true)]
    async fn a_run_waits_for_a_previous_one_that_takes_seconds() {
        let (cluster, latches) = (LocalCluster::new(), Latches::default());
        let (clock, last) = (&cluster.env.clock, LastRun::default());
        let [first, second] = ["a", "b"].map(|key| {
            let run = PutRun::of(&[Put { key: key.into(), ..Put::default() }], false).unwrap();
            let requests = vec![Request { kind: Some(RequestKind::PutRun(Box::new(run))) }];
            BatchRequest { requests, ..BatchRequest::default() }
        });
        let span = LatchSpan { start: "a".into(), end: "b".into(), write: true };
        let unapplied = latches.acquire(vec![span]).await;
        last.await_engine(&latches, clock, &first).await;
        let mut answer = Box::pin(last.await_engine(&latches, clock, &second));
        assert!(clock.timeout(Duration::from_secs(2), &mut answer).await.is_none());
        drop(unapplied);
        assert!(clock.timeout(POLL, answer).await.is_some());
    }
}
