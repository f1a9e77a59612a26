//! The simulated network: a queue of in-flight messages ordered by arrival time.
//!
//! Delivery depends only on the injected generator and on link state at send and arrival time.
//!
//! - NETWORK-1. A message is dropped if its link is cut when it is sent or due. Links are directed.
//! - NETWORK-2. Without `reorder`, each lane of a link is FIFO, except that duplicates may arrive
//!   late.
//! - NETWORK-3. A message sent to one incarnation (`life`) of a node never reaches the next.
//! - NETWORK-4. `NotSent` is returned only if the receiver never processes any copy of the request.
//! - NETWORK-5. Messages over [`kv::rpc::MAX_MESSAGE_BYTES`] are not sent. An oversized response
//!   becomes an unknown outcome.
//! - NETWORK-6. Every node receives its peers' clock readings, as in production. An open call
//!   stream carries a message every [`KEEPALIVE`], unless it pauses as in `node::liveness`. A
//!   closed one is redialled every [`MAX_RETRY`]. Clock rejections also carry readings: one per
//!   request or dial, and one per [`MAX_RETRY`] for Raft messages.
//! - NETWORK-7. A directed link has at most [`MAX_IN_FLIGHT`] Raft messages and as many calls in
//!   flight.
//!
//! HAZARD: the trace sink runs under the network's lock and must not call back.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use kv::clock::Clock;
use kv::env::{Rng, RpcError, TaskScope};
use kv::ids::NodeId;
use kv::rpc::{RaftMessage, RpcRequest};
use kv::store::StoreHandle;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::keepalive::Keepalives;
use super::link::{Delivery, Lane, Link, LinkProfile, chance};
use super::packet::{Body, CallResult, Packet};
use node::inbound::{ClockGate, InboundSlot};
use node::liveness::{KEEPALIVE, MAX_RETRY};

/// In-flight limit per directed link, matching the production transport's call limit.
const MAX_IN_FLIGHT: usize = 4_096;
/// Deliveries between two chances for the nodes' tasks to run.
const MAX_DELIVERIES: usize = 256;
/// Probability (per mille) that a dead connection is detected immediately instead of by timeout.
const DETECTED_PER_MILLE: u16 = 500;

/// Takes one line per event of the network.
pub type TraceSink = Arc<dyn Fn(&str) + Send + Sync>;

/// Network counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NetworkStats {
    /// Messages that nodes tried to send: Raft messages, requests and answers.
    pub sent: u64,
    /// Messages delivered to the receiver.
    pub delivered: u64,
    /// Messages dropped, including duplicates.
    pub dropped: u64,
    /// Messages duplicated.
    pub duplicated: u64,
}

/// What one node has exchanged with the others.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    /// Messages sent or received, including keepalives.
    pub messages: u64,
    /// The size of their bodies.
    pub bytes: u64,
    /// Requests sent.
    pub calls: u64,
}

/// The network of one simulated cluster.
pub struct SimNetwork {
    rng: Arc<dyn Rng>,
    sink: Option<TraceSink>,
    start: Instant,
    state: Mutex<State>,
    /// Tells the delivery task of an earlier arrival.
    wake: Arc<Notify>,
}

#[derive(Default)]
pub(super) struct State {
    next_number: u64,
    under_way: BTreeMap<(Instant, u64), Box<Packet>>,
    /// The profile for new links.
    pub(super) profile: LinkProfile,
    pub(super) links: BTreeMap<(NodeId, NodeId), Link>,
    nodes: BTreeMap<NodeId, Arc<Endpoint>>,
    calls: BTreeMap<u64, PendingCall>,
    stats: NetworkStats,
    traffic: BTreeMap<NodeId, Traffic>,
    /// See [`SimNetwork::keep_clocks_apart`].
    keeps_clocks_apart: bool,
}

/// The endpoint of one node incarnation.
pub(super) struct Endpoint {
    pub(super) life: u64,
    pub(super) gate: ClockGate,
    pub(super) scope: Arc<dyn TaskScope>,
    pub(super) slot: InboundSlot,
}

struct PendingCall {
    from: NodeId,
    to: NodeId,
    answer: Option<oneshot::Sender<CallResult>>,
    /// Notified by the callee's keepalives.
    alive: Arc<Notify>,
}

/// A call on its way.
pub(super) struct StartedCall {
    pub(super) call: u64,
    pub(super) answer: oneshot::Receiver<CallResult>,
    pub(super) alive: Arc<Notify>,
}

impl SimNetwork {
    /// A network without nodes, and its delivery task on the current runtime.
    pub fn new(rng: Arc<dyn Rng>, sink: Option<TraceSink>) -> Arc<Self> {
        let wake = Arc::new(Notify::new());
        let network = Arc::new(SimNetwork {
            rng,
            sink,
            start: Instant::now(),
            state: Mutex::default(),
            wake: wake.clone(),
        });
        tokio::spawn(run_deliveries(Arc::downgrade(&network), wake));
        network
    }

    /// Stops messages from advancing the clocks of nodes connected from now on. Otherwise clocks
    /// converge and clock skew handling is rarely exercised.
    pub fn keep_clocks_apart(&self) {
        self.state().keeps_clocks_apart = true;
    }

    /// Replaces the current incarnation of `node` with a new one.
    pub(super) fn begin_incarnation(
        self: &Arc<Self>,
        node: NodeId,
        clock: Clock,
        scope: Arc<dyn TaskScope>,
    ) -> Arc<Endpoint> {
        self.crash(node);
        let mut state = self.state();
        state.next_number += 1;
        let gate = match state.keeps_clocks_apart {
            true => ClockGate::without_forwarding(clock.clone()),
            false => ClockGate::new(clock.clone()),
        };
        let endpoint = Arc::new(Endpoint {
            life: state.next_number,
            gate,
            scope,
            slot: InboundSlot::default(),
        });
        state.nodes.insert(node, endpoint.clone());
        // The links of a new process open at the full rate.
        for (_, link) in
            state.links.iter_mut().filter(|((from, to), _)| [*from, *to].contains(&node))
        {
            link.keepalives = Keepalives::default();
        }
        drop(state);
        let keep = keep_streams(Arc::downgrade(self), node, endpoint.life, clock);
        endpoint.scope.spawn("rpc.keepalive", Box::pin(keep));
        endpoint
    }

    /// Disconnects `node` and loses the messages in flight to it. The caller must also crash its
    /// scope. Crash every node at the end of a simulation: its handler usually owns its transport,
    /// and that cycle would leak.
    pub fn crash(&self, node: NodeId) {
        let endpoint = {
            let mut state = self.state();
            let Some(endpoint) = state.nodes.remove(&node) else { return };
            self.trace(|| format!("crash {node}"));
            let State { calls, links, .. } = &mut *state;
            for call in calls.values_mut().filter(|call| call.to == node) {
                // The crashed machine may or may not reset the connection.
                let cut = links.get(&(node, call.from)).is_some_and(|link| link.cut);
                if !cut && chance(&*self.rng, DETECTED_PER_MILLE) {
                    answer(call, Err(RpcError::Unknown));
                }
            }
            endpoint
        };
        // Unregister outside the lock: the handler may own calls that lock on drop.
        endpoint.slot.unregister();
    }

    /// Counters.
    pub fn stats(&self) -> NetworkStats {
        self.state().stats
    }

    /// Returns the traffic of all of a node's incarnations.
    pub fn traffic(&self, node: NodeId) -> Traffic {
        self.state().traffic.get(&node).copied().unwrap_or_default()
    }

    /// Sends Raft messages from a node incarnation.
    pub(super) fn send_raft(
        &self,
        from: NodeId,
        life: u64,
        to: NodeId,
        clock: &Clock,
        messages: Vec<RaftMessage>,
    ) {
        let mut state = self.state();
        for message in messages {
            let packet = state.packet(from, to, clock, Body::Raft(message));
            self.trace(|| packet.line("send"));
            if !state.is_alive(from, life) || packet.life == 0 {
                self.drop_parcel(&mut state, &packet, "down");
            } else if packet.is_too_large() {
                self.drop_parcel(&mut state, &packet, "too large");
            } else if from != to && state.link(from, to).raft_in_flight >= MAX_IN_FLIGHT {
                self.drop_parcel(&mut state, &packet, "full");
            } else {
                self.dispatch(&mut state, packet, Lane::Raft);
            }
        }
    }

    /// Sends a request from a node incarnation. Must be paired with [`SimNetwork::end_call`].
    pub(super) fn begin_call(
        &self,
        from: NodeId,
        life: u64,
        to: NodeId,
        clock: &Clock,
        request: RpcRequest,
    ) -> Result<StartedCall, RpcError> {
        let mut state = self.state();
        let pending = state.calls.values().filter(|call| (call.from, call.to) == (from, to));
        let is_full = state.calls.len() >= MAX_IN_FLIGHT && pending.count() >= MAX_IN_FLIGHT;
        if !state.is_alive(from, life) || is_full {
            return Err(RpcError::NotSent);
        }
        if state.link(from, to).silent_until.is_some() {
            self.dial_again(&mut state, from, to, clock);
            return Err(RpcError::NotSent);
        }
        state.next_number += 1;
        let call = state.next_number;
        let lane = if request.is_bulk() { Lane::Bulk } else { Lane::Calls };
        let packet = state.packet(from, to, clock, Body::Request { call, request });
        self.trace(|| packet.line("send"));
        if packet.is_too_large() {
            self.drop_parcel(&mut state, &packet, "too large");
            return Err(RpcError::NotSent);
        }
        let link = state.link(from, to);
        let (cut, black_hole) = (link.cut, link.black_hole);
        let broken = (packet.life == 0 || cut) && !black_hole;
        if broken && chance(&*self.rng, DETECTED_PER_MILLE) {
            self.drop_parcel(&mut state, &packet, "not sent");
            return Err(RpcError::NotSent);
        }
        let (sender, answer) = oneshot::channel();
        let alive = Arc::new(Notify::new());
        let pending = PendingCall { from, to, answer: Some(sender), alive: alive.clone() };
        state.calls.insert(call, pending);
        if packet.life == 0 {
            self.drop_parcel(&mut state, &packet, "down");
        } else {
            self.dispatch(&mut state, packet, lane);
        }
        Ok(StartedCall { call, answer, alive })
    }

    /// Redials a silent node in the background, at most once per [`MAX_RETRY`].
    fn dial_again(&self, state: &mut State, from: NodeId, to: NodeId, clock: &Clock) {
        let link = state.link(from, to);
        let now = Instant::now();
        if link.silent_until.is_some_and(|until| now < until) {
            return;
        }
        link.silent_until = Some(now + MAX_RETRY);
        let packet = state.packet(from, to, clock, Body::Dial);
        self.trace(|| packet.line("send"));
        if packet.life == 0 {
            self.drop_parcel(state, &packet, "down");
        } else {
            self.dispatch(state, packet, Lane::Calls);
        }
    }

    /// Sends keepalives on open call streams and redials closed ones.
    fn keep_alive(&self, node: NodeId, life: u64, clock: &Clock) {
        let mut state = self.state();
        if !state.is_alive(node, life) {
            return;
        }
        let others: Vec<NodeId> = state.nodes.keys().copied().filter(|id| *id != node).collect();
        let calls = state.calls.values().filter(|call| call.from == node);
        let awaited: Vec<NodeId> = calls.map(|call| call.to).collect();
        let own = state.nodes.get(&node).and_then(|endpoint| endpoint.slot.get());
        // A crashed node gets no keepalives, but its links must still close.
        let crashed = state.links.range((node, NodeId(0))..=(node, NodeId(u64::MAX)));
        let crashed = crashed.map(|((_, to), _)| *to).filter(|to| !state.nodes.contains_key(to));
        let (crashed, mut silent): (Vec<NodeId>, _) = (crashed.collect(), Vec::new());
        for &other in others.iter().chain(&crashed) {
            let keepalives = &mut state.link(node, other).keepalives;
            keepalives.activity.awaits_answer = awaited.contains(&other);
            let pause = own.as_ref().and_then(|inbound| inbound.keepalive_pause(other));
            let beat = keepalives.beat(clock.monotonic(), pause);
            silent.extend(beat.gives_up.then_some(other));
            if crashed.contains(&other) {
                continue;
            }
            for end in [node, other] {
                state.traffic.entry(end).or_default().messages += beat.others;
            }
            if let Some(pause) = beat.announced
                && state.link(other, node).silent_until.is_none()
            {
                let body = if pause.is_zero() { Body::Alive { call: 0 } } else { Body::Pause };
                let packet = state.packet(node, other, clock, body);
                self.trace(|| packet.line("send"));
                self.dispatch(&mut state, packet, Lane::Calls);
            }
            if state.link(node, other).silent_until.is_some() {
                self.dial_again(&mut state, node, other, clock);
            }
        }
        drop(state);
        silent.into_iter().for_each(|other| self.mark_silent(node, other));
    }

    /// Marks `to` as silent and fails all pending calls to it from `from`.
    pub(super) fn mark_silent(&self, from: NodeId, to: NodeId) {
        let mut state = self.state();
        self.trace(|| format!("silent {from}>{to}"));
        state.link(from, to).silent_until = Some(Instant::now() + MAX_RETRY);
        for call in state.calls.values_mut().filter(|call| (call.from, call.to) == (from, to)) {
            answer(call, Err(RpcError::Unknown));
        }
    }

    /// The caller has its answer, or has given up.
    pub(super) fn end_call(&self, call: u64) {
        self.state().calls.remove(&call);
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes a line. Under the lock, so that the lines are in the order of the events.
    pub(super) fn trace(&self, line: impl FnOnce() -> String) {
        if let Some(sink) = &self.sink {
            sink(&format!("{:>10} {}", self.start.elapsed().as_micros(), line()));
        }
    }

    fn drop_parcel(&self, state: &mut State, packet: &Packet, why: &str) {
        state.stats.dropped += 1;
        self.trace(|| format!("{} ({why})", packet.line("drop")));
    }

    /// Applies link faults and schedules delivery.
    fn dispatch(&self, state: &mut State, packet: Box<Packet>, lane: Lane) {
        let (from, to) = (packet.from, packet.to);
        if from == to {
            return self.enqueue(state, Instant::now(), packet);
        }
        let (bytes, is_call) = (packet.bytes() as u64, matches!(packet.body, Body::Request { .. }));
        for node in [from, to] {
            let traffic = state.traffic.entry(node).or_default();
            traffic.messages += 1;
            traffic.bytes += bytes;
            traffic.calls += u64::from(is_call && node == from);
        }
        let link = state.link(from, to);
        if link.cut {
            return self.drop_parcel(state, &packet, "cut");
        }
        match link.send(lane, &*self.rng) {
            Delivery::Lost => self.drop_parcel(state, &packet, "lost"),
            Delivery::Arrives(at) => self.enqueue(state, at, packet),
            // Calls use a connection and are never duplicated; only Raft messages are.
            Delivery::ArrivesTwice(at, _) if lane != Lane::Raft => self.enqueue(state, at, packet),
            Delivery::ArrivesTwice(first, second) => {
                state.stats.duplicated += 1;
                self.trace(|| packet.line("duplicate"));
                self.enqueue(state, first, packet.clone());
                self.enqueue(state, second, packet);
            }
        }
    }

    fn enqueue(&self, state: &mut State, at: Instant, packet: Box<Packet>) {
        if matches!(packet.body, Body::Raft(_)) {
            state.link(packet.from, packet.to).raft_in_flight += 1;
        }
        // Break ties by send order. A duplicate gets its own key.
        state.next_number += 1;
        let key = (at, state.next_number);
        let earliest = state.under_way.first_key_value().is_none_or(|(first, _)| key < *first);
        state.under_way.insert(key, packet);
        if earliest {
            self.wake.notify_one();
        }
    }

    /// Delivers up to `MAX_DELIVERIES` due messages. Returns the next wake-up time.
    fn deliver_due(self: &Arc<Self>) -> Option<Instant> {
        let now = Instant::now();
        for _ in 0..MAX_DELIVERIES {
            let (packet, endpoint) = {
                let mut state = self.state();
                let at = state.under_way.first_key_value()?.0.0;
                if at > now {
                    return Some(at);
                }
                let (_, packet) = state.under_way.pop_first()?;
                if matches!(packet.body, Body::Raft(_)) {
                    state.link(packet.from, packet.to).raft_in_flight -= 1;
                }
                let endpoint = state.nodes.get(&packet.to).cloned();
                let cut = state.link(packet.from, packet.to).cut;
                let Some(endpoint) = endpoint.filter(|to| to.life == packet.life && !cut) else {
                    self.drop_parcel(&mut state, &packet, if cut { "cut" } else { "down" });
                    continue;
                };
                (packet, endpoint)
            };
            // Not under the lock: the receiver may send at once.
            self.deliver(*packet, &endpoint);
        }
        Some(now)
    }

    /// Whether the receiver accepts the sender's store. The first message of a life stands in for
    /// the handshake of a real link, in which both nodes check each other.
    fn admits_store(&self, packet: &Packet, receiver: &StoreHandle) -> bool {
        let &Packet { from, to, stamp, .. } = packet;
        let observe = || receiver.observe_peer(from, stamp.run, stamp.progress);
        if from == to || observe() {
            return true;
        }
        let Some(sender) = self.state().nodes.get(&from).cloned() else { return false };
        let handshake = |sender: &StoreHandle| {
            let accepted = receiver.admit_peer(from, &sender.handshake(to));
            accepted.and(sender.admit_peer(to, &receiver.handshake(from)))
        };
        sender.slot.with_store(handshake) == Some(Ok(())) && observe()
    }

    fn deliver(self: &Arc<Self>, packet: Packet, endpoint: &Arc<Endpoint>) {
        if endpoint.slot.with_store(|store| self.admits_store(&packet, store)) == Some(false) {
            return self.drop_parcel(&mut self.state(), &packet, "store");
        }
        let inbound = endpoint.slot.get();
        let reading = (packet.from != packet.to).then_some(packet.reading);
        let admitted = endpoint.gate.admit(packet.from, packet.ts, reading);
        {
            let mut state = self.state();
            let announces_pause = matches!(packet.body, Body::Pause);
            state.link(packet.to, packet.from).keepalives.received(announces_pause);
            let is_inbound = matches!(packet.body, Body::Raft(_) | Body::Request { .. });
            if !admitted {
                self.drop_parcel(&mut state, &packet, "clock");
            } else if inbound.is_none() && is_inbound {
                self.drop_parcel(&mut state, &packet, "unregistered");
            } else {
                state.stats.delivered += 1;
                // Only a response proves that both directions work. A rejection neither reopens the
                // link nor changes the redial time.
                if matches!(packet.body, Body::Alive { .. } | Body::Pause | Body::Answer { .. }) {
                    state.link(packet.to, packet.from).silent_until = None;
                }
                self.trace(|| packet.line("deliver"));
            }
        }
        let Packet { from, to, body, .. } = packet;
        match (body, inbound.filter(|_| admitted)) {
            (Body::Raft(message), Some(inbound)) => inbound.raft(from, vec![message]),
            (Body::Raft(_), None) => {
                if !admitted && self.state().link(to, from).should_report_refusal() {
                    self.answer_dial(endpoint, to, from, Body::Refused);
                }
            }
            (Body::Request { call, request }, Some(inbound)) => {
                let network = Arc::downgrade(self);
                let replier = endpoint.clone();
                let serve = async move {
                    let mut serving = inbound.serve(from, request);
                    loop {
                        let response = replier.gate.clock().timeout(KEEPALIVE, &mut serving).await;
                        let Some(network) = network.upgrade() else { return };
                        match response {
                            Some(response) => {
                                let body = Body::Answer { call, result: Ok(response) };
                                return network.reply(&replier, to, from, body);
                            }
                            None => network.reply(&replier, to, from, Body::Alive { call }),
                        }
                    }
                };
                endpoint.scope.spawn("rpc.serve", Box::pin(serve));
            }
            (Body::Request { call, .. }, None) => {
                let body = Body::Answer { call, result: Err(RpcError::NotSent) };
                self.reply(endpoint, to, from, body);
            }
            (Body::Answer { call, result }, _) => {
                let result = if admitted { result } else { Err(RpcError::Unknown) };
                if let Some(pending) = self.state().calls.get_mut(&call) {
                    answer(pending, result);
                }
            }
            (Body::Dial, _) => {
                let body = if admitted { Body::Alive { call: 0 } } else { Body::Refused };
                self.answer_dial(endpoint, to, from, body);
            }
            (Body::Refused | Body::Pause, _) => {}
            (Body::Alive { call }, _) => {
                if let Some(pending) = self.state().calls.get(&call).filter(|_| admitted) {
                    pending.alive.notify_one();
                }
            }
        }
    }

    /// Accepts or refuses a connection, as soon as the node's tasks run.
    fn answer_dial(
        self: &Arc<Self>,
        endpoint: &Arc<Endpoint>,
        from: NodeId,
        to: NodeId,
        body: Body,
    ) {
        let (network, replier) = (Arc::downgrade(self), endpoint.clone());
        let answer = async move {
            if let Some(network) = network.upgrade() {
                network.reply(&replier, from, to, body);
            }
        };
        endpoint.scope.spawn("rpc.accept", Box::pin(answer));
    }

    /// Sends something back to the caller.
    fn reply(&self, endpoint: &Endpoint, from: NodeId, to: NodeId, body: Body) {
        let mut state = self.state();
        let mut packet = state.packet(from, to, endpoint.gate.clock(), body);
        self.trace(|| packet.line("send"));
        if let Body::Answer { call, .. } = packet.body
            && packet.is_too_large()
        {
            // Report an unknown outcome instead.
            self.drop_parcel(&mut state, &packet, "too large");
            packet.body = Body::Answer { call, result: Err(RpcError::Unknown) };
        }
        if !state.is_alive(from, endpoint.life) || packet.life == 0 {
            self.drop_parcel(&mut state, &packet, "down");
        } else {
            self.dispatch(&mut state, packet, Lane::Calls);
        }
    }
}

impl Drop for SimNetwork {
    fn drop(&mut self) {
        self.wake.notify_one();
    }
}

impl State {
    pub(super) fn link(&mut self, from: NodeId, to: NodeId) -> &mut Link {
        let profile = self.profile;
        self.links.entry((from, to)).or_insert_with(|| Link::new(profile))
    }

    fn is_alive(&self, node: NodeId, life: u64) -> bool {
        self.nodes.get(&node).is_some_and(|endpoint| endpoint.life == life)
    }

    fn packet(&mut self, from: NodeId, to: NodeId, clock: &Clock, body: Body) -> Box<Packet> {
        self.stats.sent += 1;
        self.next_number += 1;
        let life = self.nodes.get(&to).map_or(0, |endpoint| endpoint.life);
        let (ts, reading) = (clock.now(), clock.reading_for(to));
        let sender = self.nodes.get(&from);
        let stamp = sender
            .and_then(|sender| sender.slot.with_store(StoreHandle::stamp))
            .unwrap_or_default();
        let is_keepalive = matches!(body, Body::Alive { .. } | Body::Pause);
        self.link(from, to).keepalives.activity.has_sent |= !is_keepalive;
        Box::new(Packet { number: self.next_number, from, to, life, ts, reading, stamp, body })
    }
}

/// Completes a call, unless it already has a result.
fn answer(call: &mut PendingCall, result: CallResult) {
    if let Some(sender) = call.answer.take() {
        // The caller may be gone.
        let _ = sender.send(result);
    }
}

/// See [`SimNetwork::keep_alive`]; as long as the node's tasks run.
async fn keep_streams(network: Weak<SimNetwork>, node: NodeId, life: u64, clock: Clock) {
    loop {
        clock.sleep(KEEPALIVE).await;
        let Some(network) = network.upgrade() else { return };
        network.keep_alive(node, life, &clock);
    }
}

async fn run_deliveries(network: Weak<SimNetwork>, wake: Arc<Notify>) {
    loop {
        let next = match network.upgrade() {
            Some(network) => network.deliver_due(),
            None => return,
        };
        match next {
            Some(at) if at <= Instant::now() => tokio::task::yield_now().await,
            Some(at) => tokio::select! {
                biased;
                () = wake.notified() => {}
                () = tokio::time::sleep_until(at) => {}
            },
            None => wake.notified().await,
        }
    }
}
