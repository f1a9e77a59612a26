//! The store handle: admission and proposals for the transaction server, and node administration.

mod propose;
mod quorum;
mod sizes;
mod snapshots;

use std::ops::{Deref, Range};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use tokio::sync::mpsc;

use self::propose::Prepared;
use crate::api::{
    Access, DiskShortage, Eval, HeldRange, JointPart, PausedRead, ProposalCallbacks, ProposeError,
    RangeSnapshot, Ranges, WriteBatch,
};
use crate::clock::{Clock, Timestamp};
use crate::engine::{Engine, EngineError, EngineSnapshot};
use crate::env::{Admission, Env, Event};
use crate::failure::Failure;
use crate::ids::{NodeId, RangeId};
use crate::keys;
use crate::mutant::Mutant;
use crate::placement::{ResolvedZoneConfig, Usage, ZoneConfig, ZoneConfigMap};
use crate::range::bootstrap::META_RANGE;
use crate::range::command::{Command, CommandKind};
use crate::range::descriptor::RangeDescriptor;
use crate::range::lease::{Holder, Lease};
use crate::range::load::Traffic;
use crate::range::nodes::{NodeDescriptor, Nodes};
use crate::range::state::RangeState;
use crate::range::tracker::Slot;
use crate::rpc::{NodeReport, RaftMessage, RangeError, RangeErrorReason, RangeStatus};
use crate::store::backpressure::QueuedBytes;
use crate::store::core::Input;
use crate::store::driver::DriverLock;
use crate::store::shared::{Published, SharedRef};
use crate::store::snapshot::Stage;

/// Maximum descriptors in a refusal. Callers get more from the directory.
const REFUSAL_DESCRIPTORS_MAX: usize = 16;

type View = Arc<dyn EngineSnapshot>;
/// The current time, and whether the clock is trusted.
type Reading = (Timestamp, bool);

/// Statistics of a range leased to this node.
#[derive(Clone)]
pub(crate) struct Counts {
    pub(crate) range: RangeId,
    /// The lease sequence.
    pub(crate) sequence: u64,
    /// The end key, which a split or merge changes.
    pub(crate) end: Bytes,
    pub(crate) bytes: u64,
    /// False while `bytes` is an estimate.
    pub(crate) is_counted: bool,
    /// The replica's counters. Every write adds a version, so `written` is the range's size.
    pub(crate) usage: Usage,
}

/// A running store. Cheap to clone.
#[derive(Clone)]
pub struct StoreHandle(Arc<Running>);

impl Deref for StoreHandle {
    type Target = Running;

    fn deref(&self) -> &Running {
        &self.0
    }
}

/// State shared by all handles of a store.
pub struct Running {
    /// The node's environment.
    pub env: Env,
    pub(super) engine: Arc<dyn Engine>,
    pub(super) shared: SharedRef,
    /// The core's input queue.
    pub inputs: mpsc::Sender<Input>,
    /// Set when the store starts.
    pub(super) driver_lock: OnceLock<Weak<DriverLock>>,
    /// The reference count tracks waiting proposers.
    proposers: Arc<()>,
    parts: mpsc::Sender<Stage>,
    /// The identity under which this process holds leases.
    pub holder: Holder,
    pub(super) lease_duration: Duration,
    pub(super) support_duration: Duration,
}

impl StoreHandle {
    pub(crate) fn new(
        env: Env,
        engine: Arc<dyn Engine>,
        shared: SharedRef,
        (inputs, parts): (mpsc::Sender<Input>, mpsc::Sender<Stage>),
        holder: Holder,
        (lease_duration, support_duration): (Duration, Duration),
    ) -> Self {
        env.observe(|| Event::Opened { incarnation: holder.incarnation });
        StoreHandle(Arc::new(Running {
            env,
            engine,
            shared,
            inputs,
            driver_lock: OnceLock::new(),
            proposers: Arc::default(),
            parts,
            holder,
            lease_duration,
            support_duration,
        }))
    }

    /// Returns the state that the store's loops share.
    pub fn shared(&self) -> SharedRef {
        self.shared.clone()
    }

    /// Why the store has stopped, if it has.
    pub fn failure(&self) -> Option<Failure> {
        self.shared.failure.get().cloned()
    }

    /// Completes once the store has stopped.
    pub async fn failed(&self) {
        // Register before checking, to avoid a lost wakeup.
        let failed = self.shared.failed.notified();
        if self.shared.failure.get().is_none() {
            failed.await;
        }
    }

    /// Queues Raft messages, dropping those that name a sender other than `from`. Under overload,
    /// drops messages with entries before votes and heartbeats.
    pub fn receive(&self, from: NodeId, mut messages: Vec<RaftMessage>) {
        messages.retain(|message| message.from_node == from.0);
        let bytes = messages.iter().map(|message| message.encoded_len()).sum();
        let taken = self.shared.credits.received.take(bytes);
        if taken.is_none() {
            messages.retain(|message| message.entries.is_empty());
        }
        // Raft retransmits as needed.
        let _ = self.inputs.try_send(Input::Raft(messages, taken));
        self.take_turn();
    }

    /// Runs a turn inline after queuing an input, or else wakes the consensus loop.
    pub(super) fn take_turn(&self) {
        DriverLock::offer_turn(self.driver_lock.get(), &self.shared);
    }

    /// Returns the sizes of the store's queues.
    pub fn queued_bytes(&self) -> QueuedBytes {
        QueuedBytes {
            proposed: self.shared.credits.proposed.used(),
            received: self.shared.credits.received.used(),
            applying: self.shared.applying.load(Ordering::Relaxed),
        }
    }

    /// Records a remote request for follow-the-workload.
    pub(crate) fn asked(&self, range: RangeId, from: NodeId, count: u64) {
        if from != self.env.node_id {
            self.shared.asked(range, from, count);
        }
    }

    /// Attributes a hosted session's request to its client's node.
    fn note_gateway(&self, published: &Published) {
        if let Some(gateway) = crate::range::load::gateway().filter(|it| *it != self.env.node_id) {
            self.shared.asked_of(published, gateway);
        }
    }

    /// The ranges with a replica here, by id.
    pub fn descriptors(&self) -> Vec<RangeDescriptor> {
        self.shared.table().iter().map(|(_, published)| (*published.descriptor).clone()).collect()
    }

    /// The applied index of each range with a replica here.
    pub fn applied_indexes(&self) -> Vec<(RangeId, u64)> {
        self.shared.table().iter().map(|(range, state)| (range, state.applied_index)).collect()
    }

    /// The node that leads a range, as far as this store knows.
    pub fn leader_of(&self, range: RangeId) -> Option<NodeId> {
        let published = self.shared.published(range)?;
        published.descriptor.node_of(published.leader?)
    }

    /// Why this store does not serve now, if it knows; whether or not it will again.
    pub fn unavailable_reason(&self) -> Option<String> {
        if let Some(failure) = self.failure() {
            return Some(format!("the store has stopped: {failure}"));
        }
        if let Some(distrust) = self.env.clock.distrust() {
            return Some(distrust);
        }
        if let Some(wait) = super::clock_bound::unavailable_reason(&self.env.clock) {
            return Some(wait);
        }
        if self.shared.draining.load(Ordering::SeqCst) {
            return Some("the node is draining: its leases move to other nodes".into());
        }
        if self.shared.disk.is_suspected() {
            return Some("disk stalled: writes are blocked".into());
        }
        self.is_cut_off().then(|| {
            "no range has a leader: this node does not hear from a majority of the nodes".into()
        })
    }

    /// Returns true if no local range has a known leader, so nothing can be read or written.
    fn is_cut_off(&self) -> bool {
        let table = self.shared.table();
        let mut leaders = table.iter().map(|(_, published)| published.leader).peekable();
        leaders.peek().is_some() && leaders.all(|leader| leader.is_none())
    }

    /// The ranges whose lease this node holds and may use now.
    pub fn held_ranges(&self) -> Vec<RangeDescriptor> {
        self.all_held().iter().map(|published| (*published.descriptor).clone()).collect()
    }

    /// Returns true if this node may serve some key of the span now.
    pub fn holds_lease_in(&self, span: &Range<Bytes>) -> bool {
        let ranges = self.shared.overlapping(&span.start, &span.end, usize::MAX);
        ranges.iter().any(|range| self.held_range(range.id()).is_some())
    }

    /// Returns the state of all ranges with a usable lease, reading the clock only once.
    pub(super) fn all_held(&self) -> Vec<Arc<Published>> {
        let reading = self.reading();
        let is_held =
            |replica: &&Arc<Published>| self.lease_at(replica, reading.0, reading).is_some();
        self.shared.table().iter().map(|(_, replica)| replica).filter(is_held).cloned().collect()
    }

    /// Returns the locally leased ranges in `among` that cross a zone boundary, with the first such
    /// key.
    pub(crate) fn bordered_ranges(&self, among: &[Arc<Published>]) -> Vec<(RangeId, Bytes)> {
        let Some(rules) = self.shared.zone_configs().filter(|rules| rules.has_borders()) else {
            return Vec::new();
        };
        // Each side of the middle one splits in the next round.
        let border = |Published { descriptor: range, .. }: &Published| {
            let all: Vec<&Bytes> = rules.borders(&range.start, &range.end).collect();
            Some((range.id(), Bytes::clone(all.get(all.len() / 2)?)))
        };
        self.held_with_keys(among).filter_map(border).collect()
    }

    /// Filters `among` to locally leased ranges other than the meta range.
    pub(crate) fn held_with_keys<'r>(
        &self,
        among: &'r [Arc<Published>],
    ) -> impl Iterator<Item = &'r Published> {
        let reading = self.reading();
        among.iter().map(Arc::as_ref).filter(move |replica| {
            self.lease_at(replica, reading.0, reading).is_some()
                && replica.descriptor.id() != META_RANGE
        })
    }

    /// Sets the default zone configuration. Call this before serving.
    pub fn set_default_zone_config(&self, terms: ResolvedZoneConfig) {
        self.shared.set_default_zone_config(terms);
    }

    /// Visits up to `most` ranges starting at `from`. Returns statistics for those leased here, and
    /// the range to resume at, if any.
    pub(crate) fn served(&self, from: RangeId, most: usize) -> (Vec<Counts>, Option<RangeId>) {
        let reading = self.reading();
        let table = self.shared.table();
        let mut rest = table.from(from);
        let is_held =
            |replica: &&Arc<Published>| self.lease_at(replica, reading.0, reading).is_some();
        let held = rest.by_ref().take(most).map(|(_, replica)| replica).filter(is_held);
        // Only the clients' work is load. Placement would otherwise react to its own moves.
        let work = |replica: &Published| match self.env.mutation(Mutant::MovesCountAsLoad) {
            true => (replica.load.continued(), replica.applied_index),
            false => (replica.load.continued() + replica.load.commands(), replica.load.batches()),
        };
        let served = held.map(|replica| (replica, work(replica)));
        let served = served.map(|(replica, (uncounted, entries))| Counts {
            range: replica.descriptor.id(),
            sequence: replica.lease.as_ref().map_or(0, |lease| lease.sequence),
            end: replica.descriptor.end.clone(),
            bytes: replica.size.total(),
            is_counted: replica.is_counted,
            usage: Usage {
                requests: replica.tracker.begun().saturating_sub(uncounted),
                foreign: replica.load.foreign(),
                entries,
                read: replica.load.read(),
                written: replica.size.total(),
            },
        });
        (served.collect(), rest.next().map(|(range, _)| range))
    }

    /// Returns ranges with more than `requests_max` requests since the last call, with sampled
    /// spans.
    pub(crate) fn busy_ranges(&self, requests_max: u64) -> Vec<(RangeId, Traffic)> {
        let table = self.shared.table();
        let loads: Vec<_> =
            table.iter().map(|(range, replica)| (range, replica.load.clone())).collect();
        drop(table);
        // Only the leaseholder counts requests, so no lease check is needed.
        let busy = loads.into_iter().filter_map(|(range, load)| {
            let ((count, requests), (_, writes)) = (load.requests.take(), load.writes.take());
            let traffic = Traffic { count, requests, writes, steps: load.steps.take().1 };
            (count > requests_max && range != META_RANGE).then_some((range, traffic))
        });
        busy.collect()
    }

    /// The state of a range, if it is here, and the view that has it.
    pub(crate) fn view(&self, range: RangeId) -> Result<(Option<RangeState>, View), EngineError> {
        let view = self.engine.snapshot();
        Ok((RangeState::load(&*view, range)?, view))
    }

    /// The range, if this node holds its lease and may use it now.
    pub fn held_range(&self, range: RangeId) -> Option<RangeDescriptor> {
        let published = self.shared.published(range)?;
        self.usable_lease(&published, self.env.clock.now())?;
        Some((*published.descriptor).clone())
    }

    /// Returns the descriptor if the latest lease is this node's, even if currently unusable.
    pub fn own_range(&self, range: RangeId) -> Option<RangeDescriptor> {
        let published = self.shared.published(range)?;
        self.own_lease(&published)?;
        Some((*published.descriptor).clone())
    }

    /// Returns the status of a range leased to this node.
    pub(crate) fn status(&self, range: RangeId) -> Result<RangeStatus, RangeError> {
        let published = self.shared.published(range);
        let now = self.env.clock.now();
        let held = published.as_ref().filter(|replica| self.usable_lease(replica, now).is_some());
        let Some(held) = held else { return Err(self.not_holder(range)) };
        Ok(RangeStatus {
            descriptor: (*held.descriptor).clone(),
            bytes: held.size.total(),
            lease_holder: self.env.node_id.0,
            segments: self.segments(held).unwrap_or_default(),
        })
    }

    /// Returns true if the local directory contains exactly this descriptor.
    pub(crate) fn directory_has(&self, descriptor: &RangeDescriptor) -> bool {
        self.shared.directory().of(descriptor.id()) == Some(descriptor)
    }

    /// Returns possibly stale local directory entries from `key` onwards.
    pub fn directory_from(&self, key: &[u8], limit: usize) -> Vec<RangeDescriptor> {
        self.shared.directory().from(key).take(limit).cloned().collect()
    }

    /// Accepts a leaseholder's descriptor, and removes the local replica if it is no longer a
    /// member.
    pub fn learn_members(&self, now: RangeDescriptor) {
        self.shared.notify(|notices| notices.members.push(now));
    }

    /// The cluster's nodes, as far as they are known here.
    pub fn nodes(&self) -> Arc<Nodes> {
        self.shared.nodes()
    }

    /// Completes when there are nodes that have changed after a revision.
    pub async fn nodes_after(&self, revision: u64) -> Arc<Nodes> {
        loop {
            let news = self.shared.nodes_changed.notified();
            let nodes = self.shared.nodes();
            if nodes.revision() > revision {
                return nodes;
            }
            news.await;
        }
    }

    /// Records updated node descriptors.
    pub(crate) fn learn_nodes(&self, changed: Vec<NodeDescriptor>) {
        self.shared.learn_nodes(changed);
    }

    /// Builds this node's report, taking the static fields from `own`.
    pub(crate) fn report(&self, own: &NodeReport) -> NodeReport {
        let table = self.shared.table();
        let replicas = table.len() as u64;
        let bytes = table.bytes();
        let leases = table.leases_of(self.holder);
        drop(table);
        NodeReport {
            node_id: self.env.node_id.0,
            replicas,
            leases,
            bytes,
            is_draining: self.is_draining(),
            room: self.shared.room().into(),
            is_slow: self.shared.is_slow(),
            spare_bytes: self.shared.spare_bytes.load(Ordering::Relaxed),
            ..own.clone()
        }
    }

    /// Returns true if the node is shedding leases and accepting none.
    pub(crate) fn is_draining(&self) -> bool {
        self.shared.draining.load(Ordering::SeqCst)
    }

    /// Returns this node's ID.
    pub(crate) fn node(&self) -> NodeId {
        self.env.node_id
    }

    /// The node's clock.
    pub(crate) fn clock(&self) -> &Clock {
        &self.env.clock
    }

    /// Completes once the disk has stalled for [`crate::store::SUSPECTED_AFTER`], or if it still
    /// is.
    pub async fn stalled(&self) {
        self.shared.disk.suspected().await;
    }

    /// Returns the lease if this node may serve `ts`. The single check of [`crate::range::lease`]'s
    /// rules.
    pub(super) fn usable_lease(&self, published: &Published, ts: Timestamp) -> Option<Lease> {
        self.own_lease(published)?;
        self.lease_at(published, ts, self.reading())
    }

    /// Returns the lease if it is this node's, even if expired.
    fn own_lease<'r>(&self, published: &'r Published) -> Option<&'r Lease> {
        let lease = published.lease.as_ref()?;
        let is_former = lease.node_id == self.holder.node.0;
        // A lease belongs to one incarnation. After a restart, this node has lost the reads and
        // locks that it served under it.
        let is_own = lease.is_held_by(self.holder)
            || is_former && self.env.mutation(Mutant::LeaseOfFormerLife);
        is_own.then_some(lease)
    }

    /// Returns the current time, and whether the clock is trusted.
    fn reading(&self) -> Reading {
        let (now, is_trusted) = self.env.clock.now_and_trust();
        (now, self.env.mutation(Mutant::TrustWrongClock) || is_trusted)
    }

    fn lease_at(
        &self,
        published: &Published,
        ts: Timestamp,
        (now, trusts_clock): Reading,
    ) -> Option<Lease> {
        let lease = self.own_lease(published)?;
        // Store liveness may sustain the lease beyond the expiration in the log.
        let lease = Lease { expiration: published.lease_end().raw(), ..lease.clone() };
        // Another node takes over by its own clock, which may be ahead by the maximum offset.
        let margin = match self.env.mutation(Mutant::LeaseToItsEnd) {
            true => Duration::ZERO,
            false => self.env.clock.max_offset(),
        };
        // A revoked lease may already have been transferred, and a frozen range may already be
        // served by its left neighbour.
        let valid = trusts_clock
            && lease.covers(ts, now, margin)
            && !published.tracker.is_revoked(lease.sequence)
            && !published.is_frozen()
            && !self.abstains(now);
        (valid || self.env.mutation(Mutant::StaleLeaseRead)).then_some(lease)
    }

    /// Returns false if the clock is suspect. This blocks serving even before the consensus loop
    /// stops the store.
    pub(super) fn trusts_clock(&self) -> bool {
        let clock = &self.env.clock;
        self.env.mutation(Mutant::TrustWrongClock) || clock.is_trusted()
    }

    pub(super) fn refuse(
        &self,
        range: RangeId,
        published: Option<&Published>,
        reason: RangeErrorReason,
    ) -> RangeError {
        let leader = published.and_then(|p| p.descriptor.node_of(p.leader?));
        RangeError {
            reason: reason as i32,
            lease: published.and_then(|p| p.lease.clone()).map(Box::new),
            leader_node: leader.map_or(0, |node| node.0),
            descriptors: Vec::new(),
            message: format!("{range} at {}", self.env.node_id),
            lost: None,
        }
    }

    /// Builds the refusal for a non-leaseholder. Distinguishes a missing range, the only case in
    /// which a router reloads the directory.
    pub(crate) fn not_holder(&self, range: RangeId) -> RangeError {
        let published = self.shared.published(range);
        let is_here =
            |p: &Arc<Published>| p.descriptor.replicas.iter().any(|r| r.node() == self.env.node_id);
        match published.filter(is_here) {
            Some(published) => {
                self.refuse(range, Some(&published), RangeErrorReason::NotLeaseHolder)
            }
            None => self.refuse(range, None, RangeErrorReason::WrongRange),
        }
    }

    /// Builds a `WrongRange` refusal that lists the local ranges overlapping the span.
    fn refuse_span(
        &self,
        range: RangeId,
        published: Option<&Published>,
        (start, end): (&[u8], &[u8]),
    ) -> RangeError {
        let descriptors = self.shared.overlapping(start, end, REFUSAL_DESCRIPTORS_MAX);
        let refusal = self.refuse(range, published, RangeErrorReason::WrongRange);
        RangeError { descriptors, ..refusal }
    }

    /// Replicates a command under the current lease, including directory changes on the meta range.
    /// Resolves once applied, with the first ID if the command allocates IDs.
    pub async fn propose_command(
        &self,
        range: RangeId,
        kind: CommandKind,
    ) -> Result<u64, ProposeError> {
        let published = self.shared.published(range);
        let now = self.env.clock.now();
        let usable = published.as_ref().and_then(|published| {
            let lease = self.usable_lease(published, now)?;
            published.load.note_command();
            // The slot makes a lease transfer wait for this command.
            let slot = published.tracker.enter(lease.sequence, None)?;
            Some((lease, slot))
        });
        let Some((lease, slot)) = usable else {
            return Err(ProposeError::Rejected(self.not_holder(range)));
        };
        let command = Box::new(Command {
            lease_sequence: lease.sequence,
            kind: Some(kind),
            ..Command::default()
        });
        self.replicate([Prepared { range, command, slot, callbacks: None, queued: None }].into())
            .await
    }

    /// Checks the lease: the first half of [`Ranges::begin`].
    fn admit(&self, range: RangeId, access: &Access<'_>) -> Result<Admitted, RangeError> {
        // Read the count first, so that `eval` notices any replica that is hidden after the lookup.
        let hidden = self.shared.hidden();
        match self.shared.published(range) {
            Some(published) => self.admit_to(published, hidden, access),
            None => Err(self.refuse_span(range, None, access.span)),
        }
    }

    fn admit_to(
        &self,
        published: Arc<Published>,
        hidden: u64,
        access: &Access<'_>,
    ) -> Result<Admitted, RangeError> {
        let (range, (start, end)) = (published.descriptor.id(), access.span);
        if self.shared.failure.get().is_some() {
            return Err(self.refuse(range, None, RangeErrorReason::Unavailable));
        }
        let not_holder = || self.refuse(range, Some(&published), RangeErrorReason::NotLeaseHolder);
        let lease = self.usable_lease(&published, access.ts).ok_or_else(not_holder)?;
        self.env.clock.cover(access.ts).map_err(|_| not_holder())?;
        // Take the slot before the snapshot, because lease revocation waits for slots.
        let slot = published.tracker.enter(lease.sequence, access.min_write_ts);
        let slot = slot.ok_or_else(not_holder)?;
        if !published.descriptor.contains_span(start, end)
            && !self.env.mutation(Mutant::ServedBeyondRange)
        {
            return Err(self.refuse_span(range, Some(&published), (start, end)));
        }
        if !access.is_passive {
            published.load.note(start, end);
            self.note_gateway(&published);
            self.shared.key_sample.note(start);
        }
        if access.min_write_ts.is_some() {
            published.load.writes.note(start, end);
        }
        self.env.observe(|| {
            Event::Admitted(Admission {
                range,
                index: published.applied_index,
                lease: &lease,
                span: access.span,
                ts: access.ts,
                now: self.env.clock.now(),
                min_write_ts: slot.min_write_ts(),
                closed: published.tracker.close(Timestamp::ZERO),
            })
        });
        Ok(Admitted { published, hidden, lease, slot })
    }

    /// The second half of [`Ranges::begin`]: the snapshot.
    fn eval(&self, admitted: Admitted, access: &Access<'_>) -> Result<Eval, RangeError> {
        let Admitted { published, hidden, lease, slot } = admitted;
        let range = published.descriptor.id();
        // The earlier span entries and bound suffice: writers hold latches until publication.
        let mut snapshot = RangeSnapshot::over(self.engine.snapshot(), access.span)
            .with_spans(published.spans.clone())
            .with_write_bound(range, published.write_bound);
        snapshot.admitted = Some((published.applied_index, access.ts));
        if self.shared.hidden() != hidden {
            // The snapshot may show a replaced replica (STORE-SNAPSHOT-7).
            return Err(self.refuse(range, Some(&published), RangeErrorReason::Unavailable));
        }
        // Read the GC threshold after the snapshot, which may already reflect a recent collection.
        let gc_threshold = published.tracker.gc_threshold();
        if access.oldest_read.is_some_and(|ts| ts <= gc_threshold) {
            return Err(self.refuse(range, Some(&published), RangeErrorReason::BelowFloor));
        }
        Ok(Eval { lease, descriptor: published.descriptor.clone(), snapshot, slot, gc_threshold })
    }

    /// Splits a locally leased range at `key`, preventing automatic merges until `kept_until_ms`.
    pub(crate) async fn split(
        &self,
        range: RangeId,
        key: Bytes,
        new_id: RangeId,
        kept_until_ms: u64,
    ) -> Result<Vec<RangeDescriptor>, ProposeError> {
        let published = self.shared.published(range);
        let wrong = || {
            let span = (&key[..], &keys::successor(&key)[..]);
            Err(ProposeError::Rejected(self.refuse_span(range, published.as_deref(), span)))
        };
        let Some(old) = published.as_ref().map(|p| (*p.descriptor).clone()) else {
            return wrong();
        };
        if range == META_RANGE || key <= old.start || key >= old.end {
            return wrong();
        }
        let generation = old.generation + 1;
        let left = RangeDescriptor { end: key.clone(), generation, ..old.clone() };
        let range_id = new_id.0;
        let right = RangeDescriptor { range_id, start: key, generation, kept_until_ms, ..old };
        let split = crate::range::command::Split { left: left.clone(), right: right.clone() };
        self.propose_command(range, CommandKind::Split(split)).await?;
        Ok(vec![left, right])
    }
}

/// An admitted request that has no snapshot yet.
struct Admitted {
    published: Arc<Published>,
    /// The count of unpublished replicas, read before the range table.
    hidden: u64,
    lease: Lease,
    slot: Slot,
}

impl Ranges for StoreHandle {
    fn begin(&self, range: RangeId, access: &Access<'_>) -> Result<Eval, RangeError> {
        self.eval(self.admit(range, access)?, access)
    }

    fn begin_preempted<'a>(
        &'a self,
        range: RangeId,
        access: &'a Access<'a>,
        preemption: BoxFuture<'static, ()>,
    ) -> BoxFuture<'a, Result<Eval, RangeError>> {
        Box::pin(async move {
            let admitted = self.admit(range, access)?;
            preemption.await;
            self.eval(admitted, access)
        })
    }

    fn begin_here(&self, access: &Access<'_>) -> Option<Eval> {
        let hidden = self.shared.hidden();
        let published = self.shared.table().covering(access.span.0)?.clone();
        self.eval(self.admit_to(published, hidden, access).ok()?, access).ok()
    }

    fn resume_here(&self, read: PausedRead, access: &Access<'_>) -> Option<Eval> {
        let (PausedRead { lease, snapshot, descriptor }, (start, end)) = (read, access.span);
        let (index, ts) = snapshot.admitted?;
        // The lease has covered this timestamp, so a takeover starts above it.
        if ts != access.ts || !descriptor.contains_span(start, end) {
            return None;
        }
        let published = self.shared.published(descriptor.id())?;
        let is_current =
            published.applied_index == index || self.env.mutation(Mutant::ResumedReadIsStale);
        let gc_threshold = published.tracker.gc_threshold();
        if !is_current || ts <= gc_threshold || self.shared.failure.get().is_some() {
            return None;
        }
        // A transfer may have summarized the reads meanwhile. It has then revoked the lease.
        let slot = published.tracker.enter(lease.sequence, None)?;
        published.load.note(start, end);
        self.note_gateway(&published);
        self.shared.key_sample.note(start);
        let snapshot = snapshot.moved_to(access.span);
        Some(Eval { lease, descriptor, snapshot, slot, gc_threshold })
    }

    fn look_back(
        &self,
        range: RangeId,
        span: (&[u8], &[u8]),
        ts: Timestamp,
    ) -> Result<Option<RangeSnapshot>, RangeError> {
        self.historical_view(range, span, ts)
    }

    fn replicas(&self) -> Option<&dyn crate::api::Replicas> {
        Some(self)
    }

    fn held(&self) -> Vec<HeldRange> {
        let held = self.all_held().into_iter();
        held.map(|replica| HeldRange {
            applied_index: replica.applied_index,
            gc_threshold: replica.tracker.gc_threshold(),
            size: replica.size,
            spans: replica.spans.clone(),
            descriptor: replica.descriptor.clone(),
        })
        .collect()
    }

    fn zone_configs(&self) -> Option<Arc<ZoneConfigMap>> {
        self.shared.zone_configs()
    }

    fn reload_zone_configs(&self, rules: Vec<(Range<Bytes>, ZoneConfig)>) {
        self.shared.reload_zone_configs(rules);
    }

    fn raise_gc_threshold(
        &self,
        range: RangeId,
        gc_threshold: Timestamp,
    ) -> BoxFuture<'static, Result<Timestamp, ProposeError>> {
        let handle = self.clone();
        Box::pin(async move {
            // Timestamps above the closed timestamp may still be written.
            let published = handle.shared.published(range);
            let closed = published.map_or(Timestamp::ZERO, |p| p.tracker.close(gc_threshold));
            let gc_threshold = gc_threshold.min(closed);
            handle.propose_command(range, CommandKind::SetGcThreshold(gc_threshold.raw())).await?;
            Ok(gc_threshold)
        })
    }

    fn shortage(&self, range: &RangeDescriptor) -> Option<DiskShortage> {
        self.shared.shortage(&self.env, range)
    }

    fn is_split_overdue(&self, range: RangeId) -> bool {
        let Some(replica) = self.shared.published(range) else { return false };
        replica.size.total() / 2 > self.size_limits(&replica.descriptor.start).range
            && replica.load.unsplittable_bytes.load(Ordering::Relaxed) == 0
    }

    fn note_read(&self, range: RangeId, bytes: u64) {
        if let Some(replica) = self.shared.table().get(range) {
            replica.load.note_read(bytes);
        }
    }

    fn note_continued(&self, range: RangeId) {
        if let Some(replica) = self.shared.table().get(range) {
            replica.load.note_continued();
        }
    }

    fn note_blocked(&self) {
        if self.shared.gathering.interrupt() {
            self.shared.wake.notify_one();
        }
    }

    fn is_congested(&self) -> bool {
        self.engine.is_congested()
    }

    fn may_serve(&self, key: &[u8]) -> bool {
        self.shared.table().covering(key).is_some_and(|replica| self.own_lease(replica).is_some())
    }

    fn local_range(&self, key: &[u8]) -> Option<Arc<RangeDescriptor>> {
        self.shared.table().covering(key).map(|replica| replica.descriptor.clone())
    }

    fn propose_jointly(
        &self,
        parts: Vec<JointPart>,
    ) -> BoxFuture<'static, Result<(), ProposeError>> {
        self.propose_batches(parts.into())
    }

    fn propose(
        &self,
        eval: Eval,
        batch: WriteBatch,
        write_ts: Timestamp,
        callbacks: Box<dyn ProposalCallbacks>,
    ) -> BoxFuture<'static, Result<(), ProposeError>> {
        self.propose_batches([JointPart { eval, batch, write_ts, callbacks }].into())
    }

    fn damaged(&self, error: &EngineError) {
        self.shared.read_failed(error);
    }
}
