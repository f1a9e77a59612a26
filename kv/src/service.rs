//! A node's request handler and background maintenance.
//!
//! Batches go to the transaction server, and kv handles other requests. For its leased ranges, a
//! node updates the directory and runs [`splits`] and [`merges`]. The meta range's leaseholder
//! also manages [`nodes`] and [`placement`], and finalizes an [`upgrade`].

mod health;
mod merges;
mod nodes;
mod placement;
mod range_stats;
mod rejoin;
mod sizes;
mod splits;
mod upgrade;

pub use health::{HealthMonitor, HealthReport};
use nodes::NodeReports;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::{BoxFuture, Either, join_all, select};
use prost::Message;

use crate::api::{ProposeError, Protocol, RangeService, SendError, SplitKeyPolicy};
use crate::clock::Timestamp;
use crate::env::Env;
use crate::ids::{NodeId, RangeId};
use crate::mutant::Mutant;
use crate::range::bootstrap::META_RANGE;
use crate::range::command::CommandKind;
use crate::range::descriptor::RangeDescriptor;
use crate::range::load::as_statement;
use crate::regions::trips::Meter;
use crate::router::Router;
use crate::rpc::{
    Descriptors, HorizonReport, RangeError, RangeErrorReason, RangeRequest, RequestBody,
    ResponseBody, RpcRequest, RpcResponse, TransferLease,
};
use crate::store::StoreHandle;

/// Directory entries in one answer.
const LOOKUP_ENTRIES_MAX: usize = 16;
/// Ids in one allocation.
const ALLOCATION_MAX: u64 = 1_000;

/// Replicas of one range.
const PLACES_MAX: usize = 16;

/// Maximum concurrent directory updates.
const REPORTS_AT_ONCE: usize = 32;

/// Intervals between two reports of all that a node holds.
const ROUNDS_BETWEEN_ALL: u64 = 30;

/// The serving side of a node. Cheap to clone.
pub struct Service<P: Protocol> {
    store: StoreHandle,
    router: Router<P>,
    batches: Arc<dyn RangeService<P>>,
    policy: Arc<dyn SplitKeyPolicy>,
    node_reports: Arc<NodeReports>,
}

impl<P: Protocol> Clone for Service<P> {
    fn clone(&self) -> Self {
        let Service { store, router, batches, policy, node_reports } = self;
        Service {
            store: store.clone(),
            router: router.clone(),
            batches: batches.clone(),
            policy: policy.clone(),
            node_reports: node_reports.clone(),
        }
    }
}

impl<P: Protocol> RangeService<P> for Service<P> {
    fn execute(
        &self,
        range: RangeId,
        request: Arc<P::Request>,
    ) -> BoxFuture<'static, Result<P::Response, RangeError>> {
        let store = self.store.clone();
        let answer = self.batches.execute(range, request);
        Box::pin(async move { unless_stalled(&store, answer).await })
    }
}

/// Returns an unknown outcome if the disk stalls before `answer` is ready, so the caller can go
/// elsewhere. Any proposal continues.
async fn unless_stalled<T>(
    store: &StoreHandle,
    answer: BoxFuture<'_, Result<T, RangeError>>,
) -> Result<T, RangeError> {
    match select(answer, pin!(store.stalled())).await {
        Either::Left((answer, _)) => answer,
        Either::Right(_) => Err(unknown("disk stalled")),
    }
}

impl<P: Protocol> Service<P> {
    /// A service over a store. `router` finds the meta range for splits and reports.
    pub fn new(
        store: StoreHandle,
        router: Router<P>,
        batches: Arc<dyn RangeService<P>>,
        policy: Arc<dyn SplitKeyPolicy>,
    ) -> Self {
        Service { store, router, batches, policy, node_reports: Arc::default() }
    }

    /// Answers one request of a node. Malformed ones are refused as invalid.
    pub fn serve(&self, from: NodeId, request: RpcRequest) -> BoxFuture<'static, RpcResponse> {
        let service = self.clone();
        Box::pin(async move {
            let answer: BoxFuture<'_, _> = match request.body {
                // Most requests are batches, which need not pay for the largest future of all kinds.
                Some(RequestBody::Range(request)) => Box::pin(service.answer_batch(from, request)),
                body => Box::pin(service.answer(from, RpcRequest { body })),
            };
            let answer = unless_stalled(&service.store, answer).await;
            RpcResponse { body: Some(answer.unwrap_or_else(ResponseBody::Refused)) }
        })
    }

    /// Returns the result of `work`, and its round trips to other nodes and to other regions.
    async fn counted<T>(&self, work: BoxFuture<'_, T>) -> (T, [u32; 2]) {
        let meter = Meter::default();
        let result = meter.clone().measure(work).await;
        let trips = meter.count();
        (result, [trips.nodes, trips.regions].map(|it| u32::try_from(it).unwrap_or(u32::MAX)))
    }

    async fn answer_batch(
        &self,
        from: NodeId,
        request: RangeRequest,
    ) -> Result<ResponseBody, RangeError> {
        let range = RangeId(request.range_id);
        let batch = P::Request::decode(request.payload);
        let batch = batch.map_err(|_| invalid("an undecodable batch"))?;
        if !P::is_for_any(&batch) {
            self.store.asked(range, from, 1);
        }
        let work = pin!(self.counted(self.batches.execute(range, Arc::new(batch))));
        let (response, count) = as_statement(work).await;
        let mut response = response?;
        if let Some([nodes, regions]) = P::round_trips(&mut response) {
            [*nodes, *regions] = count;
        }
        Ok(ResponseBody::Payload(Bytes::from(response.encode_to_vec())))
    }

    async fn answer(&self, from: NodeId, request: RpcRequest) -> Result<ResponseBody, RangeError> {
        match request.body {
            Some(RequestBody::Range(request)) => self.answer_batch(from, request).await,
            Some(RequestBody::DirectoryLookup(lookup)) => {
                let mut items = self.store.directory_from(&lookup.key, LOOKUP_ENTRIES_MAX);
                if items.is_empty() {
                    // The meta range is not here. Return its last known location.
                    items.push(self.router.meta());
                }
                Ok(ResponseBody::Descriptors(Descriptors { items }))
            }
            Some(RequestBody::DirectoryUpsert(entry)) => {
                if entry.start >= entry.end || entry.replicas.is_empty() {
                    return Err(invalid("a descriptor without keys or replicas"));
                }
                self.propose(META_RANGE, CommandKind::DirectoryUpsert(entry)).await?;
                Ok(ResponseBody::Descriptors(Descriptors::default()))
            }
            Some(RequestBody::AllocateIds(allocate)) => {
                if allocate.count == 0 || allocate.count > ALLOCATION_MAX {
                    return Err(invalid("between 1 and 1,000 ids can be allocated at once"));
                }
                let kind = CommandKind::AllocateIds(allocate.count);
                self.propose(META_RANGE, kind).await.map(ResponseBody::FirstId)
            }
            Some(RequestBody::Split(split)) => {
                let key = self.policy.boundary(&split.key);
                // A manual split is never merged automatically.
                let kept_until_ms = split.kept_until_ms.unwrap_or(u64::MAX);
                let items = self.split(RangeId(split.range_id), key, kept_until_ms).await?;
                Ok(ResponseBody::Descriptors(Descriptors { items }))
            }
            Some(RequestBody::Merge(range)) => {
                let merged = self.merge(RangeId(range)).await?;
                Ok(ResponseBody::Descriptors(Descriptors { items: vec![merged] }))
            }
            Some(RequestBody::Rejoin(range)) => {
                let merged = self.rejoin(RangeId(range)).await?;
                Ok(ResponseBody::Descriptors(Descriptors { items: vec![merged] }))
            }
            Some(RequestBody::MakeDurable(range)) => {
                self.store.make_durable(RangeId(range)).await.map(ResponseBody::Durable)
            }
            Some(RequestBody::LeaseOffer(range)) => {
                self.store.answer_lease_offer(RangeId(range)).map(ResponseBody::LeaseTaker)
            }
            Some(RequestBody::Status(range)) => {
                self.store.status(RangeId(range)).map(ResponseBody::Status)
            }
            Some(RequestBody::Closed(news)) => {
                self.store.receive_closed_timestamps(from, news)?;
                Ok(ResponseBody::Descriptors(Descriptors::default()))
            }
            Some(RequestBody::Support(request)) => {
                self.store.support(from, request).map(ResponseBody::Support)
            }
            Some(RequestBody::Digest(request)) => {
                self.store.digest(request).await.map(ResponseBody::Digest)
            }
            Some(RequestBody::Differs(mismatch)) => {
                self.store.differs(&mismatch);
                Ok(ResponseBody::Descriptors(Descriptors::default()))
            }
            Some(RequestBody::Snapshot(part)) => {
                self.store.receive_snapshot_part(part).await?;
                Ok(ResponseBody::Descriptors(Descriptors::default()))
            }
            Some(RequestBody::Describe(range)) => {
                let range = RangeId(range);
                let held = self.store.held_range(range);
                let held = held.ok_or_else(|| self.store.not_holder(range))?;
                Ok(ResponseBody::Descriptors(Descriptors { items: vec![held] }))
            }
            Some(RequestBody::MoveReplicas(request)) => {
                if request.places.is_empty() || request.places.len() > PLACES_MAX {
                    return Err(invalid("a range has between 1 and 16 replicas"));
                }
                let range = RangeId(request.range_id);
                let moved = self.store.move_replicas(range, &request.places).await?;
                Ok(ResponseBody::Descriptors(Descriptors { items: vec![moved] }))
            }
            Some(RequestBody::GiveLease(TransferLease { range_id, node_id })) => {
                let range = RangeId(range_id);
                let to = NodeId(node_id);
                if self.store.held_range(range).is_none() {
                    return Err(self.store.not_holder(range));
                }
                if to != self.store.node() {
                    if self.store.shared().is_streaming(range) {
                        return Err(invalid(&format!("{range} stays: it is sending a snapshot")));
                    }
                    let given = self.store.transfer_lease_to(range, Some(to)).await;
                    given.map_err(|why| invalid(&format!("{range} stays: {why}")))?;
                }
                Ok(ResponseBody::Descriptors(Descriptors::default()))
            }
            Some(RequestBody::Nodes(request)) => self.nodes(request).await.map(ResponseBody::Nodes),
            Some(RequestBody::Horizon(())) => {
                let report = self.store.horizon_report().map(ResponseBody::Horizon);
                report.ok_or_else(|| unknown("the node cannot bound its writes yet"))
            }
            Some(RequestBody::FindHorizon(())) => {
                let (latest, [_, round_trips]) = self.counted(self.router.find_horizon()).await;
                let latest = latest.map_or(0, Timestamp::raw);
                Ok(ResponseBody::Horizon(HorizonReport {
                    latest,
                    round_trips,
                    ..Default::default()
                }))
            }
            Some(RequestBody::GatherHorizon(branch)) => {
                let gather = Box::pin(self.store.gather_horizon(&branch.nodes));
                let (report, [_, round_trips]) = self.counted(gather).await;
                let report = report.map(|report| HorizonReport { round_trips, ..report });
                let report = report.map(ResponseBody::Horizon);
                report.ok_or_else(|| unknown("the node cannot bound its writes yet"))
            }
            Some(RequestBody::Relay(relay)) => self.router.relay(relay).await,
            Some(RequestBody::Progress(request)) => {
                Ok(ResponseBody::Progress(health::progress(&self.store, &request)))
            }
            Some(RequestBody::Version(request)) => {
                let versions = self.store.raise_versions(request).await;
                versions.map(ResponseBody::Version).map_err(|failure| unknown(&failure.what))
            }
            Some(RequestBody::Cancel(_) | RequestBody::Report(_)) | None => {
                Err(invalid("a request of an unknown kind"))
            }
        }
    }

    /// Splits a locally leased range at a legal key, preventing automatic merges until
    /// `kept_until_ms`.
    async fn split(
        &self,
        range: RangeId,
        key: Bytes,
        kept_until_ms: u64,
    ) -> Result<Vec<RangeDescriptor>, RangeError> {
        let id = self.router.allocate_ids(1).await.map_err(|error| RangeError {
            reason: RangeErrorReason::Unavailable as i32,
            message: error.to_string(),
            ..RangeError::default()
        })?;
        let split = self.store.split(range, key, RangeId(id), kept_until_ms);
        split.await.map_err(to_range_error)
    }

    async fn propose(&self, range: RangeId, kind: CommandKind) -> Result<u64, RangeError> {
        self.store.propose_command(range, kind).await.map_err(to_range_error)
    }

    /// Reports descriptors to the directory after lease acquisitions and splits. Retries every
    /// `interval`, and covers all leased ranges every [`ROUNDS_BETWEEN_ALL`] intervals. Skips
    /// entries already in the local directory, so an idle cluster sends nothing.
    pub async fn report_loop(self, env: Env, interval: std::time::Duration) {
        let shared = self.store.shared();
        let mut unreported = BTreeSet::new();
        for round in 0..u64::MAX {
            let until = env.clock.monotonic() + interval;
            loop {
                let left = until.saturating_sub(env.clock.monotonic());
                let Some(changed) = env.clock.timeout(left, shared.reportable()).await else {
                    break;
                };
                self.report_ranges(changed, &mut unreported).await;
            }
            let mut ranges = std::mem::take(&mut unreported);
            if round.is_multiple_of(ROUNDS_BETWEEN_ALL) {
                ranges.extend(self.store.held_ranges().iter().map(RangeDescriptor::id));
            }
            self.report_ranges(ranges, &mut unreported).await;
        }
    }

    /// Checks leaderless or excluded replicas with their leaseholders, and destroys removed ones.
    pub async fn removal_loop(self, env: Env) {
        let shared = self.store.shared();
        loop {
            for range in shared.removal_checks().await {
                let Some(known) = shared.published(range) else { continue };
                let now = match self.router.describe(&known.descriptor).await {
                    Ok(now) => now,
                    // Its keys may be another range's now: MERGE-8.
                    Err(SendError::Moved) if !env.mutation(Mutant::RemovalWithoutProof) => {
                        match self.router.covering(known.descriptor.start.clone()).await {
                            Ok(now) => now,
                            Err(_) => continue,
                        }
                    }
                    Err(_) if env.mutation(Mutant::RemovalWithoutProof) => {
                        let own =
                            known.descriptor.replicas.iter().find(|r| r.node() == env.node_id);
                        own.map_or_else(RangeDescriptor::default, |own| {
                            known.descriptor.without(own.id())
                        })
                    }
                    // Without proof of removal, keep the replica (REMOVAL-1).
                    Err(_) => continue,
                };
                self.store.learn_members(now);
            }
        }
    }

    /// Reports the ranges last leased to this node, adding failures to `unreported`. Includes
    /// currently unusable leases, which can revive without a log entry to trigger another report.
    async fn report_ranges(&self, ranges: BTreeSet<RangeId>, unreported: &mut BTreeSet<RangeId>) {
        let held = ranges.into_iter().filter_map(|range| self.store.own_range(range));
        let news: Vec<_> = held.filter(|range| !self.store.directory_has(range)).collect();
        for some in news.chunks(REPORTS_AT_ONCE) {
            let reported = some.iter().map(|range| self.router.report(range.clone()));
            let reported = join_all(reported).await;
            let failed = some.iter().zip(reported).filter(|(_, reported)| reported.is_err());
            unreported.extend(failed.map(|(range, _)| range.id()));
        }
    }
}

fn to_range_error(error: ProposeError) -> RangeError {
    match error {
        ProposeError::Rejected(refusal) => refusal,
        ProposeError::Unknown => unknown("the outcome of the proposal is unknown"),
    }
}

fn unknown(message: &str) -> RangeError {
    RangeError {
        reason: RangeErrorReason::Unknown as i32,
        message: message.into(),
        ..RangeError::default()
    }
}

fn invalid(message: &str) -> RangeError {
    RangeError {
        reason: RangeErrorReason::Invalid as i32,
        message: message.into(),
        ..RangeError::default()
    }
}
