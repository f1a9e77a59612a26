//! The sender's side: one view of the engine, part by part.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{join, try_join_all};

use crate::engine::{Engine, EngineError, EngineSnapshot};
use crate::env::Env;
use crate::failure::Failure;
use crate::range::snapshot::Parts;
use crate::range::state::RangeState;
use crate::rpc::{RequestBody, ResponseBody, RpcRequest, SnapshotHead, SnapshotPart};
use crate::store::StoreConfig;
use crate::store::shared::{SharedRef, SnapshotRequest};
use crate::store::snapshot::stage::{SILENCE_MAX, WINDOW};

/// A window holds at most the rate divided by this, so that a low rate causes no long bursts.
const WINDOWS_PER_SECOND: u64 = 8;
/// How often the sender asks whether an installation is still running.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout per part, and for an installation that reports no progress.
const PART_TIMEOUT: Duration = Duration::from_secs(60);
/// Between two attempts to get a part through.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Why a snapshot did not arrive.
enum SnapshotSendError {
    /// The local engine failed.
    Engine(EngineError),
    /// It is to be tried again later.
    Otherwise(String),
}

/// Sends the snapshots that the core schedules: a small and a large one at a time.
pub(crate) async fn send_loop(
    env: Env,
    engine: Arc<dyn Engine>,
    shared: SharedRef,
    config: StoreConfig,
) {
    let sender = Sender { env, engine, shared, config, paid_until: Mutex::default() };
    join(run_slot(&sender, false), run_slot(&sender, true)).await;
}

struct Sender {
    env: Env,
    engine: Arc<dyn Engine>,
    shared: SharedRef,
    config: StoreConfig,
    /// The monotonic time until which the parts of both slots have used up the rate.
    paid_until: Mutex<Duration>,
}

async fn run_slot(sender: &Sender, is_large: bool) {
    let shared = &sender.shared;
    loop {
        let order = shared.snapshot_order(is_large).await;
        let range = order.range;
        let to = order.to;
        let sent = match send(sender, &order).await {
            Ok(bytes) => {
                tracing::info!(%range, replica = %to, bytes, "a snapshot was sent");
                true
            }
            // A lost block fails only this transfer. Any other engine error stops the store
            // (KV-STORE-3).
            Err(SnapshotSendError::Engine(error)) if error.is_confined() => {
                tracing::info!(%range, replica = %to, why = %error, "a snapshot was not sent");
                false
            }
            Err(SnapshotSendError::Engine(error)) => return shared.fail(Failure::from(&error)),
            Err(SnapshotSendError::Otherwise(why)) => {
                tracing::info!(%range, replica = %to, why, "a snapshot was not sent");
                false
            }
        };
        if is_large {
            shared.streaming.store(0, Ordering::Relaxed);
        }
        shared.notify(|notices| notices.sent.push((range, to, sent)));
    }
}

/// A snapshot that is being sent.
pub struct OutgoingSnapshot {
    part: SnapshotPart,
    parts: Parts,
}

impl OutgoingSnapshot {
    /// Starts a stream with random ID `snapshot`. Returns `None` if the recipient is no longer a
    /// member or `view` is too old.
    pub fn begin(
        view: Arc<dyn EngineSnapshot>,
        order: &SnapshotRequest,
        snapshot: u64,
        bytes_max: usize,
    ) -> Result<Option<OutgoingSnapshot>, EngineError> {
        let state = RangeState::load(&*view, order.range)?.filter(|state| {
            state.applied.index >= order.index && state.descriptor.node_of(order.to).is_some()
        });
        let Some(RangeState { descriptor, applied, .. }) = state else { return Ok(None) };
        let parts = Parts::new(view, &descriptor, bytes_max);
        let index = applied.index;
        let term = applied.term;
        let from = order.from.0;
        let large_bytes = if order.is_large { applied.size.total().max(1) } else { 0 };
        let part = SnapshotPart {
            snapshot,
            range_id: order.range.0,
            replica_id: order.to.0,
            store_id: order.address.store.0,
            head: Some(SnapshotHead { descriptor, index, term, large_bytes, from }),
            ..SnapshotPart::default()
        };
        Ok(Some(OutgoingSnapshot { part, parts }))
    }

    /// The next part.
    pub fn next_part(&mut self) -> Result<SnapshotPart, EngineError> {
        let (entries, is_last) = self.parts.next_part()?;
        let checksum = crc32fast::hash(&entries);
        let number = self.part.number;
        self.part.number += 1;
        let head = self.part.head.take();
        Ok(SnapshotPart { number, entries, checksum, is_last, head, ..self.part.clone() })
    }
}

/// Sends one snapshot and returns its size.
async fn send(sender: &Sender, order: &SnapshotRequest) -> Result<usize, SnapshotSendError> {
    let Sender { env, engine, shared, config, paid_until } = sender;
    let number = env.rng.next_u64();
    let bytes_max = config.snapshot_part_bytes;
    let sending = OutgoingSnapshot::begin(engine.snapshot(), order, number, bytes_max);
    let Some(mut sending) = sending.map_err(SnapshotSendError::Engine)? else {
        return Err(SnapshotSendError::Otherwise("the replica is not a member".into()));
    };
    // The first part goes alone, because it opens the stream.
    let mut bytes = 0;
    let mut window = 1;
    loop {
        let rate = shared.overrides().snapshot_bytes_per_second;
        let rate = rate.unwrap_or(config.snapshot_bytes_per_second);
        let began = env.clock.monotonic();
        let mut calls = Vec::new();
        let mut len = 0;
        let mut last = None;
        while last.is_none() && calls.len() < window && len as u64 <= rate / WINDOWS_PER_SECOND {
            let part = sending.next_part().map_err(SnapshotSendError::Engine)?;
            len += part.entries.len();
            match part.is_last {
                true => last = Some(part),
                false => calls.push(deliver(env, order, part)),
            }
            env.tasks.give_way().await;
        }
        try_join_all(calls).await.map_err(SnapshotSendError::Otherwise)?;
        bytes += len;
        if let Some(last) = last {
            // The view pins obsolete tables, and an installation can take minutes.
            drop(sending);
            let installed = install(env, order, last).await;
            return installed.map(|()| bytes).map_err(SnapshotSendError::Otherwise);
        }
        // Only now, so that a receiver that keeps refusing does not pin the lease.
        if order.is_large {
            shared.streaming.store(order.range.0, Ordering::Relaxed);
        }
        window = WINDOW;
        let now = env.clock.monotonic();
        let until = {
            let mut until = paid_until.lock().expect("lock poisoned");
            let cost = Duration::from_secs_f64(len as f64 / rate as f64);
            // Keep pauses below the receiver's silence timeout.
            *until = (began.max(*until) + cost).min(now + SILENCE_MAX / 2);
            *until
        };
        env.clock.sleep(until.saturating_sub(now)).await;
    }
}

/// Sends a part once. Returns the receiver's verdict, or an error if there is none.
async fn call(
    env: &Env,
    order: &SnapshotRequest,
    part: SnapshotPart,
) -> Result<Result<(), String>, String> {
    let request = RpcRequest { body: Some(RequestBody::Snapshot(part)) };
    let answer = env.transport.call(order.address.node, request).await;
    Ok(match answer.map_err(|error| error.to_string())?.body {
        Some(ResponseBody::Refused(refusal)) => Err(refusal.message),
        Some(_) => Ok(()),
        None => Err("an unknown answer".into()),
    })
}

/// Retries a part until it is accepted or refused, so that a link failure costs one part
/// (STORE-SNAPSHOT-9).
async fn deliver(env: &Env, order: &SnapshotRequest, part: SnapshotPart) -> Result<(), String> {
    let began = env.clock.monotonic();
    loop {
        let lost = match env.clock.timeout(PART_TIMEOUT, call(env, order, part.clone())).await {
            Some(Ok(verdict)) => return verdict,
            Some(Err(error)) => error,
            None => "no answer".into(),
        };
        if env.clock.monotonic().saturating_sub(began) >= SILENCE_MAX {
            return Err(lost);
        }
        env.clock.sleep(RETRY_PAUSE).await;
    }
}

/// Sends the last part once, and waits while the receiver reports that it is installing
/// (STORE-SNAPSHOT-12).
async fn install(env: &Env, order: &SnapshotRequest, last: SnapshotPart) -> Result<(), String> {
    let snapshot = last.snapshot;
    let range_id = last.range_id;
    let probe = SnapshotPart { snapshot, range_id, is_probe: true, ..SnapshotPart::default() };
    let mut answer = pin!(call(env, order, last).fuse());
    let mut has_arrived = false;
    let mut reported = env.clock.monotonic();
    let mut is_lost = false;
    loop {
        match env.clock.timeout(PROBE_INTERVAL, &mut answer).await {
            Some(Ok(verdict)) => return verdict,
            // Sending a small range again is cheaper than keeping its slot.
            Some(Err(why)) if !order.is_large => return Err(why),
            Some(Err(_)) => is_lost = true,
            None => {}
        }
        if deliver(env, order, probe.clone()).await.is_ok() {
            reported = env.clock.monotonic();
            has_arrived = true;
        } else if is_lost || env.clock.monotonic() >= reported + PART_TIMEOUT {
            // If the installation failed after all, the replica rejects the next append.
            return if has_arrived { Ok(()) } else { Err("no answer".into()) };
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bytes::Bytes;
    use futures::future::BoxFuture;

    use super::*;
    use crate::clock::{Clock, TimeSource};
    use crate::env::{RpcError, TaskScope, Transport};
    use crate::ids::{NodeId, StoreId};
    use crate::ids::{RangeId, ReplicaId};
    use crate::raft::Address;
    use crate::rpc::{RaftMessage, RpcResponse};
    use crate::sim::rng::Seeded;

    /// A clock that advances when a task sleeps.
    #[derive(Default)]
    struct AutoAdvanceClock(Mutex<Duration>);

    impl TimeSource for AutoAdvanceClock {
        fn wall_ms(&self) -> u64 {
            1_800_000_000_000
        }

        fn monotonic(&self) -> Duration {
            *self.0.lock().unwrap()
        }

        fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
            if duration < PART_TIMEOUT {
                *self.0.lock().unwrap() += duration;
                return futures::future::ready(()).boxed();
            }
            futures::future::pending().boxed()
        }
    }

    /// A link that breaks at these calls.
    struct Link {
        breaks: BTreeSet<usize>,
        calls: Mutex<usize>,
    }

    impl Transport for Link {
        fn send_raft(&self, _: NodeId, _: Vec<RaftMessage>) {}

        fn call(
            &self,
            _: NodeId,
            _: RpcRequest,
        ) -> BoxFuture<'static, Result<RpcResponse, RpcError>> {
            let mut calls = self.calls.lock().unwrap();
            *calls += 1;
            let answer = match self.breaks.contains(&*calls) {
                true => Err(RpcError::Unknown),
                false => Ok(RpcResponse { body: Some(ResponseBody::Payload(Bytes::new())) }),
            };
            futures::future::ready(answer).boxed()
        }
    }

    impl TaskScope for Link {
        fn spawn(&self, _: &'static str, _: BoxFuture<'static, ()>) {}
    }

    /// Delivers a part and returns the call count and result.
    fn deliver_over(
        breaks: impl IntoIterator<Item = usize>,
        is_last: bool,
    ) -> (usize, Result<(), String>) {
        let link = Arc::new(Link { breaks: breaks.into_iter().collect(), calls: Mutex::default() });
        let env = Env {
            node_id: NodeId(1),
            clock: Clock::new(Arc::new(AutoAdvanceClock::default()), Duration::ZERO),
            rng: Arc::new(Seeded::new(1)),
            transport: link.clone(),
            tasks: link.clone(),
            version: Default::default(),
            regions: Default::default(),
            mutant: None,
        };
        let address = Address { node: NodeId(2), store: StoreId(1) };
        let (from, to) = (ReplicaId(1), ReplicaId(2));
        let order =
            SnapshotRequest { range: RangeId(7), from, to, address, index: 9, is_large: true };
        let part = SnapshotPart { is_last, ..SnapshotPart::default() };
        let delivered = match is_last {
            true => install(&env, &order, part).now_or_never(),
            false => deliver(&env, &order, part).now_or_never(),
        };
        let delivered = delivered.expect("time passes by itself");
        (*link.calls.lock().unwrap(), delivered)
    }

    #[test]
    fn part_is_resent_until_accepted_or_its_reservation_expires() {
        assert_eq!(deliver_over([], false), (1, Ok(())));
        assert_eq!(deliver_over([1, 2, 3], false), (4, Ok(())));
        let (calls, delivered) = deliver_over(1..1_000, false);
        assert!(delivered.is_err());
        assert_eq!(calls as u128, 1 + SILENCE_MAX.as_millis() / RETRY_PAUSE.as_millis());
    }

    #[test]
    fn the_sender_waits_for_as_long_as_the_receiver_reports_progress() {
        assert_eq!(deliver_over([], true), (1, Ok(())));
        assert!(deliver_over(1..1_000, true).1.is_err());
        // The last part's answer is lost, and the installation takes ten minutes.
        let (calls, installed) = deliver_over((122..1_000).chain([1]), true);
        assert!(calls > 121 && installed.is_ok(), "{calls} calls");
    }
}
