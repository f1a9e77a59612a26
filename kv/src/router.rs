//! Routes requests to the leaseholder of a key's range.
//!
//! - ROUTER-1. Cached descriptors are hints. The recipient checks the range and bounds, and its
//!   refusal carries newer descriptors, which the cache accepts by generation.
//! - ROUTER-2. A request that may have executed is retried only if the caller marks it repeatable.
//! - ROUTER-3. Every call ends by its deadline.
//! - ROUTER-4. A failed, cancelled or timed-out attempt evicts its node from the leaseholder cache.
//!
//! Lookups are served from memory, so the router tries the next replica after [`LOOKUP_TIMEOUT`].
//! Batches may wait on conflicts, so they rely on the transport to detect a dead node and fail all
//! attempts to it.
//!
//! A leaseholder unreachable only from this node is contacted through a [`relay`].
//!
//! Any meta range replica serves lookups, since a stale answer only costs a redirect.
//!
//! A local batch is evaluated without encoding, in the caller's task and the node's scope
//! ([`crate::env::TaskScope::enter`]).

mod commit_sampler;
mod nearest;
mod prefetch;
mod relay;
mod scatter;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use crossbeam_utils::sync::{ShardedLock, ShardedLockReadGuard, ShardedLockWriteGuard};
use futures::future::BoxFuture;
use prost::Message;

use self::commit_sampler::CommitSampler;
use crate::api::{
    Leaseholders, LostData, Protocol, RangeService, ResolvedZoneConfig, Routing, SendError,
};
use crate::clock::Timestamp;
use crate::env::{Env, RpcError};
use crate::ids::{NodeId, RangeId};
use crate::mutant::Mutant;
use crate::node_status::{list, with_addresses};
use crate::range::bootstrap::META_RANGE;
use crate::range::descriptor::RangeDescriptor;
use crate::range::directory::Directory;
use crate::range::members::ReplicaTarget;
use crate::range::nodes::{MembershipStatus, NodeDescriptor};
use crate::regions::trips::{Trip, Trips};
use crate::rpc::{
    AllocateIds, CommitSample, DirectoryLookup, MoveReplicas, NodesAnswer, NodesRequest,
    RangeError, RangeErrorReason, RangeRequest, RangeStatus, RequestBody, ResponseBody, RpcRequest,
    RpcResponse, SplitRequest, TransferLease,
};
use crate::store::horizon::HorizonPoller;
use crate::store::{SharedRef, StoreHandle};

/// Initial retry delay, which doubles up to the maximum.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// Longest wait for one replica's answer to a lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a failure to send to a node explains the failure of later calls.
const UNREACHABLE_FOR: Duration = Duration::from_secs(5);
/// Redirects followed without a pause.
const REDIRECTS_MAX: usize = 3;
/// How long a damaged leaseholder has to find a successor, and in how many attempts at least.
const DAMAGE_RETRY_BUDGET: (Duration, usize) = (Duration::from_secs(5), 10);
/// Other nodes to ask when no known meta range replica responds.
const OTHERS_MAX: usize = 5;
/// Maximum cached descriptors. The cache is cleared at this limit.
const CACHE_ENTRIES_MAX: usize = 100_000;
/// A span of more ranges is taken to have several leaseholders.
const LOCATED_RANGES_MAX: usize = 64;
/// Time allowed for the router's own requests.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Finds and addresses ranges for one gateway. Cheap to clone.
pub struct Router<P: Protocol>(Arc<Inner<P>>);

impl<P: Protocol> Clone for Router<P> {
    fn clone(&self) -> Self {
        Router(self.0.clone())
    }
}

struct Inner<P: Protocol> {
    env: Env,
    /// Local store state. A store handle would keep the engine's files open as long as the gateway.
    shared: SharedRef,
    /// The local batch service, once registered. Weak for the same reason.
    own: OnceLock<Weak<dyn RangeService<P>>>,
    /// The meta range as it was when the node started.
    first_meta: RangeDescriptor,
    /// Requests only read this while nothing changes.
    state: ShardedLock<State>,
    commits: Mutex<CommitSampler>,
    /// The ranges that are not checked again for a nearer replica before this monotonic time.
    rechecked: Mutex<(Duration, BTreeSet<RangeId>)>,
    horizon: HorizonPoller,
}

#[derive(Default)]
struct State {
    directory: Directory,
    lease_holders: BTreeMap<RangeId, NodeId>,
    /// The monotonic times of the first and the latest consecutive failure to send to each node.
    out_of_reach: BTreeMap<NodeId, (Duration, Duration)>,
}

/// Takes a node out of the cache of lease holders unless it has answered: see ROUTER-4.
struct EvictionGuard<'a, P: Protocol> {
    router: &'a Router<P>,
    range: RangeId,
    node: NodeId,
    answered: bool,
}

impl<P: Protocol> Drop for EvictionGuard<'_, P> {
    fn drop(&mut self) {
        if !self.answered {
            self.router.forget(self.range, self.node);
        }
    }
}

/// A request to a node.
#[allow(clippy::large_enum_variant, reason = "there is one for each call, and it is not moved")]
enum NodeRequest<P: Protocol> {
    /// To evaluate a batch on a range.
    Batch(RangeId, Arc<P::Request>),
    /// One of kv's own requests.
    Own(RequestBody),
}

impl<P: Protocol> NodeRequest<P> {
    /// Encodes the request.
    fn request(&self) -> RpcRequest {
        let body = match self {
            NodeRequest::Batch(range, request) => {
                let payload = Bytes::from(request.encode_to_vec());
                RequestBody::Range(RangeRequest { range_id: range.0, payload })
            }
            NodeRequest::Own(body) => body.clone(),
        };
        RpcRequest { body: Some(body) }
    }

    /// Classifies the result of an RPC.
    fn attempt_of(&self, result: Result<RpcResponse, RpcError>) -> Attempt<P> {
        match (result.map(|response| response.body), self) {
            (Ok(Some(ResponseBody::Refused(refusal))), _) => Attempt::Refused(refusal),
            (Ok(Some(ResponseBody::Payload(payload))), NodeRequest::Batch(..)) => {
                match P::Response::decode(payload) {
                    Ok(response) => Attempt::Answer(Answer::Batch(response)),
                    Err(_) => Attempt::Unknown,
                }
            }
            (Ok(Some(body)), NodeRequest::Own(_)) => Attempt::Answer(Answer::Own(body)),
            (Err(RpcError::NotSent), _) => Attempt::NotSent,
            // An unrecognized response, as from a newer version, may also mean that the request
            // executed.
            (Err(RpcError::Unknown) | Ok(_), _) => Attempt::Unknown,
        }
    }
}

/// A node's response.
#[expect(clippy::large_enum_variant, reason = "the lint takes the generic variant for empty")]
enum Answer<P: Protocol> {
    Batch(P::Response),
    Own(ResponseBody),
}

/// The outcome of one attempt.
enum Attempt<P: Protocol> {
    Answer(Answer<P>),
    Refused(RangeError),
    NotSent,
    Unknown,
}

impl<P: Protocol> Attempt<P> {
    /// Returns the attempt's round trips, given those of the call itself.
    fn round_trips(&mut self, own: Trips) -> Trips {
        let at_server = match self {
            Attempt::NotSent => return Trips::default(),
            Attempt::Answer(Answer::Batch(response)) => P::round_trips(response),
            _ => None,
        };
        let [nodes, regions] = at_server.map_or([0; 2], |counts| counts.map(|it| u64::from(*it)));
        own.then(Trips { nodes, regions })
    }
}

impl<P: Protocol> Router<P> {
    /// Creates a router with an initial meta descriptor. Local batches require [`Router::serve`].
    pub fn new(env: Env, store: &StoreHandle, first_meta: RangeDescriptor) -> Self {
        let shared = store.shared();
        let own = OnceLock::new();
        let state = ShardedLock::default();
        Router(Arc::new(Inner {
            env,
            shared,
            own,
            first_meta,
            state,
            commits: Mutex::default(),
            rechecked: Mutex::default(),
            horizon: HorizonPoller::default(),
        }))
    }

    /// The meta range, as far as it is known here.
    pub fn meta(&self) -> RangeDescriptor {
        let replica = self.0.shared.published(META_RANGE).map(|here| (*here.descriptor).clone());
        let cached = self.state().directory.of(META_RANGE).cloned();
        let first = self.0.first_meta.clone();
        [replica, cached].into_iter().flatten().fold(first, |best, other| {
            if other.generation > best.generation { other } else { best }
        })
    }

    /// Registers the service for local batches, without keeping it alive.
    pub fn serve(&self, own: Weak<dyn RangeService<P>>) {
        // A node has one service, so the first registration wins.
        let _ = self.0.own.set(own);
    }

    /// Fails if the store has stopped, since the node could not finish new work.
    fn ensure_running(&self) -> Result<(), SendError> {
        match self.0.shared.failure.get() {
            Some(failure) => Err(SendError::Stopped(failure.clone())),
            None => Ok(()),
        }
    }

    fn state(&self) -> ShardedLockReadGuard<'_, State> {
        self.0.state.read().expect("lock poisoned")
    }

    fn state_mut(&self) -> ShardedLockWriteGuard<'_, State> {
        self.0.state.write().expect("lock poisoned")
    }

    /// Finds the commit horizon for one of this node's children.
    pub(crate) fn find_horizon(&self) -> BoxFuture<'static, Option<Timestamp>> {
        self.0.horizon.find_through_tree(&self.0.env, &self.0.shared, self.meta())
    }

    /// Returns the samples of this gateway's commits since the last call.
    pub(crate) fn take_commits(&self) -> Vec<CommitSample> {
        self.0.commits.lock().expect("lock poisoned").take()
    }

    pub(crate) fn env(&self) -> &Env {
        &self.0.env
    }

    fn deadline(&self) -> Duration {
        self.0.env.clock.monotonic() + ADMIN_TIMEOUT
    }

    /// Allocates range IDs and returns the first. Retries unknown outcomes, as lost IDs are
    /// harmless.
    pub async fn allocate_ids(&self, count: u64) -> Result<u64, SendError> {
        match self
            .ask_holder(&self.meta(), &RequestBody::AllocateIds(AllocateIds { count }))
            .await?
        {
            ResponseBody::FirstId(first) => Ok(first),
            _ => Err(SendError::Invalid("unexpected response to an ID allocation".into())),
        }
    }

    /// Tells the directory about a range. Repeatable.
    pub async fn report(&self, descriptor: RangeDescriptor) -> Result<(), SendError> {
        let body = RequestBody::DirectoryUpsert(descriptor);
        self.ask_holder(&self.meta(), &body).await.map(|_| ())
    }

    /// Fetches a range's current descriptor from its leaseholder.
    pub async fn describe(&self, known: &RangeDescriptor) -> Result<RangeDescriptor, SendError> {
        let body = RequestBody::Describe(known.range_id);
        self.one_descriptor(self.ask_holder(known, &body).await?)
    }

    /// Fetches the descriptor of the range containing `key` from its leaseholder.
    pub async fn covering(&self, key: Bytes) -> Result<RangeDescriptor, SendError> {
        let range = self.lookup_key(&key, self.deadline()).await?;
        self.describe(&range).await
    }

    /// Merges the range containing `key` with its right neighbour and returns the result.
    ///
    /// # Errors
    /// [`SendError::Invalid`] with the reason if the merge fails. Unknown outcomes are not retried.
    pub async fn merge(&self, key: Bytes) -> Result<RangeDescriptor, SendError> {
        let deadline = self.deadline();
        let range = self.lookup_key(&key, deadline).await?;
        let ask = NodeRequest::Own(RequestBody::Merge(range.range_id));
        match self.to_lease_holder(&range, &ask, false, deadline).await? {
            (Answer::Own(merged), _) => self.one_descriptor(merged),
            (Answer::Batch(_), _) => Err(SendError::Invalid("unexpected batch reply".into())),
        }
    }

    /// Asks a range's leaseholder to merge it with its neighbour, unless their boundary is needed.
    pub(crate) async fn rejoin(&self, left: &RangeDescriptor) -> Result<(), SendError> {
        let ask = NodeRequest::Own(RequestBody::Rejoin(left.range_id));
        self.to_lease_holder(left, &ask, false, self.deadline()).await.map(drop)
    }

    /// Moves the range that starts at `start` to `places` and returns its descriptor. Idempotent.
    ///
    /// # Errors
    /// [`SendError::Moved`] if no range is known to start there any more.
    pub async fn move_replicas(
        &self,
        start: Bytes,
        places: Vec<ReplicaTarget>,
    ) -> Result<RangeDescriptor, SendError> {
        // A cached pre-split descriptor names the left neighbour, which must not move.
        let find = |known: &Directory| known.lookup(&start).filter(|at| at.start == start).cloned();
        self.lookup_key(&start, self.deadline()).await?;
        if find(&self.state().directory).is_none() {
            self.ask_directory(&start, self.deadline(), |known| find(known).is_some()).await;
        }
        let range = find(&self.state().directory).ok_or(SendError::Moved)?;
        let request = MoveReplicas { range_id: range.range_id, places };
        self.one_descriptor(self.ask_holder(&range, &RequestBody::MoveReplicas(request)).await?)
    }

    /// Asks the lease holder of a range to give the lease to a replica on another node. Repeatable.
    pub async fn give_lease(&self, range: &RangeDescriptor, to: NodeId) -> Result<(), SendError> {
        let request = TransferLease { range_id: range.range_id, node_id: to.0 };
        self.ask_holder(range, &RequestBody::GiveLease(request)).await.map(drop)
    }

    /// Queries or updates the node registry. Idempotent.
    pub async fn nodes(&self, request: NodesRequest) -> Result<NodesAnswer, SendError> {
        match self.ask_holder(&self.meta(), &RequestBody::Nodes(request)).await? {
            ResponseBody::Nodes(answer) => Ok(answer),
            _ => Err(SendError::Invalid("unexpected response to a nodes request".into())),
        }
    }

    /// Sends a request to a specific node.
    pub(crate) async fn ask_node(
        &self,
        node: NodeId,
        body: RequestBody,
    ) -> Result<ResponseBody, SendError> {
        match self.attempt(node, &NodeRequest::Own(body), self.deadline()).await {
            Attempt::Answer(Answer::Own(body)) => Ok(body),
            Attempt::Refused(refusal) => Err(SendError::Invalid(refusal.message)),
            Attempt::NotSent => Err(SendError::Unavailable),
            Attempt::Answer(Answer::Batch(_)) | Attempt::Unknown => Err(SendError::Unknown),
        }
    }

    fn one_descriptor(&self, answer: ResponseBody) -> Result<RangeDescriptor, SendError> {
        let ResponseBody::Descriptors(found) = answer else {
            return Err(SendError::Invalid("unexpected response to a range request".into()));
        };
        self.learn(found.items.clone());
        found.items.into_iter().next().ok_or(SendError::Unavailable)
    }

    /// Sends an idempotent request to the leaseholder, following range moves.
    async fn ask_holder(
        &self,
        range: &RangeDescriptor,
        body: &RequestBody,
    ) -> Result<ResponseBody, SendError> {
        let deadline = self.deadline();
        let ask = NodeRequest::Own(body.clone());
        let mut range = range.clone();
        loop {
            match self.to_lease_holder(&range, &ask, true, deadline).await {
                Ok((Answer::Own(body), _)) => return Ok(body),
                Ok(_) => return Err(SendError::Invalid("unexpected batch reply".into())),
                Err(SendError::Moved) => {
                    let known = || self.state().directory.of(range.id()).cloned();
                    if known().is_none() {
                        // Neighbours may have evicted the range from the cache, but its start key
                        // never changes.
                        self.refresh_descriptor(&range, deadline).await;
                    }
                    let now = known();
                    range = now.ok_or(SendError::Moved)?;
                    self.pause(&mut PAUSE_MIN.clone(), deadline).await?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Splits at `key` and returns both sides. A range that already starts there is left unchanged.
    pub async fn split(&self, key: Bytes) -> Result<Vec<RangeDescriptor>, SendError> {
        self.split_until(key, None).await
    }

    async fn split_until(
        &self,
        key: Bytes,
        kept_until_ms: Option<u64>,
    ) -> Result<Vec<RangeDescriptor>, SendError> {
        let deadline = self.deadline();
        loop {
            let range = self.lookup_key(&key, deadline).await?;
            if range.start == key {
                return Ok(vec![range]);
            }
            let request =
                SplitRequest { range_id: range.range_id, key: key.clone(), kept_until_ms };
            let ask = NodeRequest::Own(RequestBody::Split(request));
            match self.to_lease_holder(&range, &ask, false, deadline).await {
                Ok((Answer::Own(ResponseBody::Descriptors(sides)), _)) => {
                    self.learn(sides.items.clone());
                    return Ok(sides.items);
                }
                Ok(_) => {
                    let what = "unexpected response to a split";
                    return Err(SendError::Invalid(what.into()));
                }
                // Whether it happened shows in the next lookup.
                Err(SendError::Moved | SendError::Unknown) => {
                    self.pause(&mut PAUSE_MAX.clone(), deadline).await?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    fn learn(&self, descriptors: Vec<RangeDescriptor>) {
        let mut state = self.state_mut();
        if state.directory.len() >= CACHE_ENTRIES_MAX {
            // The cache holds only hints (ROUTER-1), so clearing it costs only lookups.
            *state = State::default();
        }
        for descriptor in descriptors {
            // Routing divides by the number of replicas, so an empty descriptor must not enter the
            // cache.
            if descriptor.start < descriptor.end && !descriptor.replicas.is_empty() {
                state.directory.upsert(descriptor);
            }
        }
    }

    fn note_lease(&self, range: RangeId, node: NodeId) {
        if self.state().lease_holders.get(&range) != Some(&node) {
            self.state_mut().lease_holders.insert(range, node);
        }
    }

    /// Evicts `node` as the range's cached leaseholder.
    fn forget(&self, range: RangeId, node: NodeId) {
        let mut state = self.state_mut();
        if state.lease_holders.get(&range) == Some(&node) {
            state.lease_holders.remove(&range);
        }
    }

    async fn lookup_key(
        &self,
        key: &Bytes,
        deadline: Duration,
    ) -> Result<RangeDescriptor, SendError> {
        let mut pause = PAUSE_MIN;
        loop {
            self.ensure_running()?;
            if let Some(found) = self.state().directory.lookup(key) {
                return Ok(found.clone());
            }
            if !Box::pin(self.ask_directory(key, deadline, |found| found.lookup(key).is_some()))
                .await
            {
                let paused = self.pause(&mut pause, deadline).await;
                // This lookup has just tried every replica, which confirms earlier failures.
                paused.map_err(|_| self.unavailable(&self.meta(), Duration::ZERO))?;
            }
        }
    }

    /// Refreshes a cached descriptor. Returns true if it changed.
    async fn refresh_descriptor(&self, range: &RangeDescriptor, deadline: Duration) -> bool {
        let key = &range.start;
        let is_newer = |known: &Directory| known.lookup(key).is_some_and(|now| now != range);
        Box::pin(self.ask_directory(key, deadline, is_newer)).await
    }

    /// Looks up `key` on successive nodes until the cache satisfies `has`. Returns whether it does.
    async fn ask_directory(
        &self,
        key: &Bytes,
        deadline: Duration,
        has: impl Fn(&Directory) -> bool,
    ) -> bool {
        let mut nodes = self.nearest_first(&self.meta());
        let others = nodes.len();
        nodes.extend(self.some_others(&nodes));
        let mut has_answered = false;
        for (turn, node) in nodes.into_iter().enumerate() {
            // The other nodes are a fallback for when the meta range has left all its known
            // replicas.
            if turn >= others && has_answered {
                break;
            }
            let ask = NodeRequest::Own(RequestBody::DirectoryLookup(DirectoryLookup {
                key: key.clone(),
            }));
            let soon = self.0.env.clock.monotonic() + LOOKUP_TIMEOUT;
            let attempt = self.attempt(node, &ask, deadline.min(soon)).await;
            if let Attempt::Answer(Answer::Own(ResponseBody::Descriptors(found))) = attempt {
                self.learn(found.items);
                has_answered = true;
            }
            if has(&self.state().directory) {
                return true;
            }
        }
        false
    }

    /// Returns fallback nodes that may know the meta range's new location.
    fn some_others(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        let known = self.0.shared.nodes();
        let is_there = |node: &&NodeDescriptor| {
            let is_well =
                node.membership_status() != MembershipStatus::Removed && node.silent_since_ms == 0;
            is_well && !nodes.contains(&node.id())
        };
        known.iter().filter(is_there).map(NodeDescriptor::id).take(OTHERS_MAX).collect()
    }

    /// The error for a range that no replica served between `began` and the deadline.
    fn unavailable(&self, range: &RangeDescriptor, began: Duration) -> SendError {
        let known = self.0.shared.nodes();
        let mut nodes = self.nearest_first(range);
        nodes.sort_unstable();
        let replicas = list(&nodes);
        // A node that returns without leases gets no request that would clear its failure.
        let is_recent = |(_, latest): &(Duration, Duration)| *latest + UNREACHABLE_FOR >= began;
        nodes.retain(|node| self.state().out_of_reach.get(node).is_some_and(is_recent));
        let cause = match nodes.is_empty() {
            true => "its nodes are reachable, but none served the request".to_owned(),
            false => format!("cannot reach {}", with_addresses(&known, nodes)),
        };
        let id = range.id();
        SendError::RangeUnavailable(format!(
            "range {id} (replicas on {replicas}) is unavailable: {cause}"
        ))
    }

    /// Sleeps before another attempt and doubles the delay. Fails if the deadline would pass first.
    async fn pause(&self, pause: &mut Duration, deadline: Duration) -> Result<(), SendError> {
        let clock = &self.0.env.clock;
        if clock.monotonic() + *pause >= deadline {
            return Err(SendError::Unavailable);
        }
        clock.sleep(*pause).await;
        *pause = (*pause * 2).min(PAUSE_MAX);
        Ok(())
    }

    async fn attempt(&self, node: NodeId, ask: &NodeRequest<P>, deadline: Duration) -> Attempt<P> {
        let env = &self.0.env;
        let left = deadline.saturating_sub(env.clock.monotonic());
        if let NodeRequest::Batch(range, request) = ask
            && node == env.node_id
        {
            return self.attempt_here(*range, request.clone(), left).await;
        }
        let answer = env.clock.timeout(left, env.transport.call(node, ask.request())).await;
        ask.attempt_of(answer.unwrap_or(Err(RpcError::Unknown)))
    }

    /// Executes a batch on the local node.
    async fn attempt_here(
        &self,
        range: RangeId,
        request: Arc<P::Request>,
        left: Duration,
    ) -> Attempt<P> {
        let env = &self.0.env;
        let Some(service) = self.0.own.get().and_then(Weak::upgrade) else {
            return Attempt::NotSent;
        };
        let attempt = Arc::new(Mutex::new(Attempt::NotSent));
        let outcome = attempt.clone();
        let note = move |attempt| *outcome.lock().expect("lock poisoned") = attempt;
        let call = async move {
            // From here the batch may take effect, even if the call is cut short.
            note(Attempt::Unknown);
            note(match service.execute(range, request).await {
                Ok(response) => Attempt::Answer(Answer::Batch(response)),
                Err(refusal) => Attempt::Refused(refusal),
            });
        };
        // After a timeout or shutdown, the last recorded outcome applies.
        let _ = env.clock.timeout(left, env.tasks.enter(Box::pin(call))).await;
        let mut attempt = attempt.lock().expect("lock poisoned");
        std::mem::replace(&mut *attempt, Attempt::Unknown)
    }

    /// Sends to the lease holder of a range, wherever redirects lead, until `deadline`.
    async fn to_lease_holder(
        &self,
        range: &RangeDescriptor,
        ask: &NodeRequest<P>,
        repeatable: bool,
        deadline: Duration,
    ) -> Result<(Answer<P>, NodeId), SendError> {
        let nodes = self.nearest_first(range);
        // If any replica can serve, start with the nearest.
        let is_for_any = matches!(ask, NodeRequest::Batch(_, request) if P::is_for_any(request));
        let mut next = match is_for_any {
            true => None,
            false => self.state().lease_holders.get(&range.id()).copied(),
        };
        let env = &self.0.env;
        let is_measured = is_for_any && env.regions.are_several();
        if is_measured && nodes.first().is_some_and(|node| env.regions.is_remote(*node)) {
            self.look_for_nearer(range);
        }
        let mut turn = 0;
        let mut redirects = 0;
        let mut may_have_moved = false;
        // Nodes in a row that did not answer.
        let mut silent = 0;
        let mut pause = PAUSE_MIN;
        // When a leaseholder first reported lost data, and how often one has.
        let mut damaged = (Duration::MAX, 0);
        let began = env.clock.monotonic();
        loop {
            self.ensure_running()?;
            // Relay only to a likely leaseholder, not to a guess.
            let ways = if next.is_some() { &nodes[..] } else { &[] };
            let node = next.take().unwrap_or_else(|| {
                turn += 1;
                nodes[(turn - 1) % nodes.len()]
            });
            let mut doubt =
                EvictionGuard { router: self, range: range.id(), node, answered: false };
            let start = (is_measured && node != env.node_id).then(|| env.clock.monotonic());
            let trip = Trip::begin();
            let mut attempt = self.attempt_or_relay(node, ways, ask, deadline).await;
            let own = Trips::one(node != env.node_id, env.regions.is_remote(node));
            trip.end(attempt.round_trips(own));
            if let Some(start) = start {
                self.note_distance(node, start, &attempt);
            }
            match attempt {
                Attempt::Answer(answer) => {
                    doubt.answered = true;
                    // A follower may have served this request, so its answer does not identify the
                    // leaseholder.
                    if !is_for_any {
                        self.note_lease(range.id(), node);
                    }
                    return Ok((answer, node));
                }
                // The request may have executed. Only the caller knows how to find out (ROUTER-2).
                Attempt::Unknown
                    if !repeatable && !self.0.env.mutation(Mutant::UnknownSentAgain) =>
                {
                    return Err(SendError::Unknown);
                }
                Attempt::Unknown | Attempt::NotSent => silent += 1,
                Attempt::Refused(refusal) => {
                    silent = 0;
                    if let Some(lost) = &refusal.lost {
                        // A damaged leaseholder hands its lease to an intact replica. Report lost
                        // data only if there is no other replica, or if that has not happened in
                        // time.
                        let now = self.0.env.clock.monotonic();
                        damaged = (damaged.0.min(now), damaged.1 + 1);
                        let has_waited = now - damaged.0 >= DAMAGE_RETRY_BUDGET.0
                            && damaged.1 >= DAMAGE_RETRY_BUDGET.1;
                        if nodes.len() == 1 || has_waited {
                            let lost =
                                LostData { range: range.id(), node, key: lost.start.clone() };
                            return Err(SendError::Damaged(Box::new(lost)));
                        }
                    }
                    // A cached leaseholder outside the descriptor does not show that it is stale.
                    // Refreshing a current one would visit every meta replica's region in turn.
                    let is_old_hint = redirects == 0
                        && turn == 0
                        && env.regions.are_several()
                        && !nodes.contains(&node);
                    may_have_moved |=
                        refusal.reason == RangeErrorReason::WrongRange as i32 && !is_old_hint;
                    next = self.redirect(range, refusal, repeatable, node)?;
                }
            }
            redirects += 1;
            // Follow a few redirects, then back off: an election takes a second or two.
            if next.is_some() && redirects <= REDIRECTS_MAX {
                continue;
            }
            if redirects >= REDIRECTS_MAX + nodes.len() {
                redirects = 0;
            }
            // The range may have moved if a node no longer has it or all known replicas are silent.
            may_have_moved |= silent >= nodes.len();
            if std::mem::take(&mut may_have_moved) && self.refresh_descriptor(range, deadline).await
            {
                return Err(SendError::Moved);
            }
            self.pause(&mut pause, deadline).await.map_err(|_| self.unavailable(range, began))?;
        }
    }

    /// Returns the node to try after a refusal, if it names one.
    fn redirect(
        &self,
        range: &RangeDescriptor,
        refusal: RangeError,
        repeatable: bool,
        from: NodeId,
    ) -> Result<Option<NodeId>, SendError> {
        // An unrecognized reason, as from a newer version, does not prove that the request had no
        // effect.
        let reason =
            RangeErrorReason::try_from(refusal.reason).unwrap_or(RangeErrorReason::Unknown);
        match reason {
            RangeErrorReason::WrongRange => {
                self.learn(refusal.descriptors);
                let is_meta = *range == self.meta();
                let mut state = self.state_mut();
                state.lease_holders.remove(&range.id());
                // If the cached descriptor is unchanged, this replica has not applied the range's
                // split, but others may have. The entry may also be gone, if the refusal described
                // only a split's right side.
                let is_same = is_meta || state.directory.of(range.id()) == Some(range);
                if is_same { Ok(None) } else { Err(SendError::Moved) }
            }
            RangeErrorReason::NotLeaseHolder => {
                // Prefer the holder of an unexpired lease. After expiration, only the leader can
                // acquire one.
                let now = self.0.env.clock.now();
                let lease = refusal.lease.filter(|lease| now < lease.expiration_ts());
                // A node that names itself cannot serve yet. Following that hint would only repeat
                // the refusal.
                let holder = lease.map(|lease| NodeId(lease.node_id)).filter(|node| *node != from);
                let leader = (refusal.leader_node != 0).then_some(NodeId(refusal.leader_node));
                Ok(holder.or(leader.filter(|node| *node != from)))
            }
            RangeErrorReason::Unavailable | RangeErrorReason::Damaged => Ok(None),
            RangeErrorReason::Unknown if repeatable => Ok(None),
            RangeErrorReason::Unknown if self.0.env.mutation(Mutant::UnknownSentElsewhere) => {
                Ok(None)
            }
            RangeErrorReason::Unknown => Err(SendError::Unknown),
            RangeErrorReason::Invalid => Err(SendError::Invalid(refusal.message)),
            RangeErrorReason::BelowFloor => Err(SendError::TooOld),
        }
    }
}

impl<P: Protocol> Routing<P> for Router<P> {
    fn lookup(
        &self,
        key: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<RangeDescriptor, SendError>> {
        if self.ensure_running().is_ok()
            && let Some(cached) = self.state().directory.lookup(&key)
        {
            return Box::pin(std::future::ready(Ok(cached.clone())));
        }
        let router = self.clone();
        Box::pin(async move { router.lookup_key(&key, deadline).await })
    }

    fn send(
        &self,
        descriptor: RangeDescriptor,
        request: Arc<P::Request>,
        repeatable: bool,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<(P::Response, NodeId), SendError>> {
        let router = self.clone();
        Box::pin(async move {
            let ask = NodeRequest::Batch(descriptor.id(), request);
            match router.to_lease_holder(&descriptor, &ask, repeatable, deadline).await? {
                (Answer::Batch(response), node) => Ok((response, node)),
                (Answer::Own(_), _) => {
                    Err(SendError::Invalid("unexpected response to a batch request".into()))
                }
            }
        })
    }

    fn nodes(&self) -> BoxFuture<'static, Result<NodesAnswer, SendError>> {
        let router = self.clone();
        let request = NodesRequest { with_reports: true, ..NodesRequest::default() };
        Box::pin(async move { Router::nodes(&router, request).await })
    }

    fn regional_horizon(&self) -> BoxFuture<'static, Vec<(NodeId, Timestamp)>> {
        self.0.horizon.poll_region(&self.0.env, &self.0.shared)
    }

    fn commit_horizon(&self) -> BoxFuture<'static, Option<Timestamp>> {
        let inner = self.0.clone();
        let meta = self.meta();
        Box::pin(async move { inner.horizon.horizon(&inner.env, &inner.shared, meta).await })
    }

    fn leaseholders(&self, span: &std::ops::Range<Bytes>) -> Leaseholders {
        let mut found = Leaseholders::Unknown;
        let mut from = span.start.clone();
        for _ in 0..LOCATED_RANGES_MAX {
            // A local replica learns of a split before the directory does.
            let local = self.0.shared.table().covering(&from).map(|it| it.descriptor.clone());
            let next = {
                let state = self.state();
                let listed = || state.directory.from(&from).next().filter(|it| it.start < span.end);
                let range = match &local {
                    Some(it) => Some((it.id(), it.end.clone())),
                    None => listed().map(|it| (it.id(), it.end.clone())),
                };
                range.map(|(id, end)| (id, end, state.lease_holders.get(&id).copied()))
            };
            let Some((range, end, cached)) = next else { return found };
            // A local replica learns of a new lease even if this node sends the range nothing.
            let here = self.0.shared.published(range);
            let applied = here.and_then(|it| Some(NodeId(it.lease.as_ref()?.node_id)));
            found = found.and(applied.or(cached).map_or(Leaseholders::Unknown, Leaseholders::One));
            if end >= span.end || found == Leaseholders::Several {
                return found;
            }
            from = end;
        }
        Leaseholders::Several
    }

    fn closed_here(&self) -> Option<Timestamp> {
        self.0.shared.closed_everywhere()
    }

    fn default_zone_config(&self) -> Arc<ResolvedZoneConfig> {
        self.0.shared.default_zone_config()
    }

    fn split(&self, key: Bytes) -> BoxFuture<'static, Result<(), SendError>> {
        let router = self.clone();
        Box::pin(async move { router.split(key).await.map(drop) })
    }

    fn split_for_a_while(
        &self,
        key: Bytes,
        until_ms: u64,
    ) -> BoxFuture<'static, Result<(), SendError>> {
        let router = self.clone();
        Box::pin(async move { router.split_until(key, Some(until_ms)).await.map(drop) })
    }

    fn split_and_scatter(&self, key: Bytes) -> BoxFuture<'static, Result<(), SendError>> {
        let router = self.clone();
        let zone = self.zone_config(&key);
        Box::pin(async move { scatter::split_and_scatter(&router, key, &zone).await })
    }

    fn note_commit(&self, keys: &[Bytes]) {
        self.0.commits.lock().expect("lock poisoned").note(&self.state().directory, keys);
    }

    fn zone_config(&self, key: &[u8]) -> Arc<ResolvedZoneConfig> {
        let zones = self.0.shared.zone_configs();
        zones.map_or_else(|| self.default_zone_config(), |zones| zones.of(key).clone())
    }

    fn is_everywhere(&self, key: &[u8]) -> bool {
        self.0.shared.zone_configs().is_some_and(|zones| zones.is_everywhere(key))
    }

    fn status(&self, key: Bytes) -> BoxFuture<'static, Result<RangeStatus, SendError>> {
        let router = self.clone();
        Box::pin(async move {
            let deadline = router.deadline();
            loop {
                let range = router.lookup_key(&key, deadline).await?;
                let ask = NodeRequest::Own(RequestBody::Status(range.range_id));
                match router.to_lease_holder(&range, &ask, true, deadline).await {
                    Ok((Answer::Own(ResponseBody::Status(status)), _)) => {
                        router.learn(vec![status.descriptor.clone()]);
                        // The range may have split since it was cached. The next lookup then finds
                        // the right side.
                        if status.descriptor.contains_key(&key) {
                            return Ok(status);
                        }
                    }
                    Ok(_) => {
                        let what = "unexpected response to a status request";
                        return Err(SendError::Invalid(what.into()));
                    }
                    Err(SendError::Moved) => {}
                    Err(error) => return Err(error),
                }
                router.pause(&mut PAUSE_MIN.clone(), deadline).await?;
            }
        })
    }
}
