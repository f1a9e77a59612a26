//! The sender's side: one view of the engine, part by part.

use std::sync::Arc;
use std::time::Duration;

use crate::engine::{Engine, EngineError, EngineSnapshot};
use crate::env::Env;
use crate::failure::Failure;
use crate::range::snapshot::Parts;
use crate::range::state::RangeState;
use crate::rpc::{RequestBody, ResponseBody, RpcRequest, SnapshotHead, SnapshotPart};
use crate::store::StoreConfig;
use crate::store::shared::{SharedRef, SnapshotRequest};
use crate::store::snapshot::stage::SILENCE_MAX;

/// Timeout per part. For the last part, it includes installation.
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

/// Sends the snapshots that the core schedules, one at a time.
pub(crate) async fn send_loop(
    env: Env,
    engine: Arc<dyn Engine>,
    shared: SharedRef,
    config: StoreConfig,
) {
    loop {
        let order = shared.snapshot_order().await;
        let (range, to) = (order.range, order.to);
        let sent = match send(&env, &*engine, &shared, &config, &order).await {
            Ok(bytes) => {
                tracing::info!(%range, replica = %to, bytes, "a snapshot was sent");
                true
            }
            // A lost block fails only this transfer. Any other engine error stops the store
            // (I3 of `kv::store`).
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
        shared.notify(|notices| notices.sent = Some((range, to, sent)));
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
        let (index, term, from) = (applied.index, applied.term, order.from.0);
        let part = SnapshotPart {
            snapshot,
            range_id: order.range.0,
            replica_id: order.to.0,
            store_id: order.address.store.0,
            head: Some(SnapshotHead { descriptor, index, term, from }),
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
async fn send(
    env: &Env,
    engine: &dyn Engine,
    shared: &SharedRef,
    config: &StoreConfig,
    order: &SnapshotRequest,
) -> Result<usize, SnapshotSendError> {
    let (number, bytes_max) = (env.rng.next_u64(), config.snapshot_part_bytes);
    let sending = OutgoingSnapshot::begin(engine.snapshot(), order, number, bytes_max);
    let Some(mut sending) = sending.map_err(SnapshotSendError::Engine)? else {
        return Err(SnapshotSendError::Otherwise("the replica is not a member".into()));
    };
    let mut bytes = 0;
    loop {
        let part = sending.next_part().map_err(SnapshotSendError::Engine)?;
        let (len, is_last) = (part.entries.len(), part.is_last);
        deliver(env, order, part).await.map_err(SnapshotSendError::Otherwise)?;
        bytes += len;
        if is_last {
            return Ok(bytes);
        }
        let rate = shared.overrides().snapshot_bytes_per_second;
        let pause = len as f64 / rate.unwrap_or(config.snapshot_bytes_per_second) as f64;
        // Keep pauses below the receiver's silence timeout.
        env.clock.sleep(Duration::from_secs_f64(pause).min(SILENCE_MAX / 2)).await;
    }
}

/// Retries a part until it is accepted or refused, so that a link failure costs one part (S9).
async fn deliver(env: &Env, order: &SnapshotRequest, part: SnapshotPart) -> Result<(), String> {
    let began = env.clock.monotonic();
    loop {
        let request = RpcRequest { body: Some(RequestBody::Snapshot(part.clone())) };
        let call = env.transport.call(order.address.node, request);
        let lost = match env.clock.timeout(PART_TIMEOUT, call).await {
            Some(Ok(answer)) => match answer.body {
                Some(ResponseBody::Refused(refusal)) => return Err(refusal.message),
                Some(_) => return Ok(()),
                None => return Err("an unknown answer".into()),
            },
            Some(Err(error)) => error.to_string(),
            None => "no answer".into(),
        };
        // Do not retry the last part: it is slow, and log replication reveals its outcome.
        if part.is_last || env.clock.monotonic().saturating_sub(began) >= SILENCE_MAX {
            return Err(lost);
        }
        env.clock.sleep(RETRY_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Mutex;

    use bytes::Bytes;
    use futures::FutureExt;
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
        let order = SnapshotRequest { range: RangeId(7), from, to, address, index: 9 };
        let part = SnapshotPart { is_last, ..SnapshotPart::default() };
        let delivered = deliver(&env, &order, part).now_or_never().expect("time passes by itself");
        (*link.calls.lock().unwrap(), delivered)
    }

    #[test]
    fn part_is_resent_until_accepted_or_its_reservation_expires() {
        assert_eq!(deliver_over([], false), (1, Ok(())));
        assert_eq!(deliver_over([1, 2, 3], false), (4, Ok(())));
        let (calls, delivered) = deliver_over(1..1_000, false);
        assert!(delivered.is_err());
        assert_eq!(calls as u128, 1 + SILENCE_MAX.as_millis() / RETRY_PAUSE.as_millis());
        // The last part is not retried.
        assert!(matches!(deliver_over([1], true), (1, Err(_))));
    }
}
