//! State that a store's loops share with request handlers.
//!
//! The submodules hold data only: the range [`table`], [`notices`] between loops, and per-protocol
//! state. Protocols depend on [`Shared`], never the reverse.

mod closed_ts;
mod counters;
mod damage;
mod demand;
mod disk;
mod health;
mod notices;
mod scrub;
mod store_liveness;
mod table;
mod topology;
mod views;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, MutexGuard, OnceLock, Weak};

use bytes::Bytes;
use crossbeam_utils::sync::{ShardedLockReadGuard, ShardedLockWriteGuard};
use tokio::sync::Notify;

use self::counters::{KeySample, LogCounters};
use self::damage::Damage;
use self::health::Health;
use self::scrub::Scrub;
use self::store_liveness::StoreLiveness;
use self::topology::Topology;
use self::views::Views;
use crate::api::RangeObserver;
use crate::engine::EngineError;
use crate::failure::{Failure, FailureKind};
use crate::ids::{NodeId, RangeId, ReplicaId};
use crate::lineage::Lineage;
use crate::placement::{Locality, ResolvedZoneConfig, ZoneConfig, ZoneConfigMap};
use crate::range::bootstrap::{META_RANGE, StoreIdent};
use crate::range::descriptor::RangeDescriptor;
use crate::range::directory::Directory;
use crate::range::nodes::{MembershipStatus, NodeDescriptor, Nodes};
use crate::range::state::RangeState;
use crate::store::backpressure::Credits;
use crate::store::gathering::Gathering;
use crate::sync::{Mutex, ShardedLock};
use crate::tuning::Overrides;

pub(crate) use closed_ts::{Changes, ClosedTsReceiver, IdleRanges, LogPosition};
pub(crate) use damage::{LossCount, LostSpans, SpanSet};
pub(crate) use demand::{Demand, TopRequester};
pub(crate) use disk::{Disk, DiskOperation};
pub(crate) use health::{PeerHealth, Speed};
pub(crate) use notices::{Answer, Applied, Installed, Notices, Unsynced};
pub use notices::{SnapshotRequest, Staged};
pub(crate) use store_liveness::{Promise, ReceivedSupport, WithdrawnSupport};
pub(crate) use table::{Published, Table};

/// State shared between the loops and the handles.
#[derive(Default)]
pub struct Shared {
    table: ShardedLock<Table>,
    /// Directory of the meta range's replica, if it is here.
    directory: Mutex<Arc<Directory>>,
    /// The node registry, from the local meta replica or from peers.
    nodes: Mutex<Arc<Nodes>>,
    pub(crate) nodes_changed: Notify,
    topology: Mutex<Topology>,
    notices: Mutex<Notices>,
    unsynced: Mutex<Unsynced>,
    /// Numbers of the last started and last completed engine sync.
    syncs: (AtomicU64, AtomicU64),
    /// Wakes all its waiters when `failure` is set.
    pub(crate) failed: Notify,
    /// Requests an immediate engine sync.
    pub sync_due: Notify,
    synced: Notify,
    /// The small and the large snapshot that are to be sent next.
    orders: Mutex<[Option<SnapshotRequest>; 2]>,
    ordered: Notify,
    /// The range whose large snapshot is being sent, or zero.
    pub(super) streaming: AtomicU64,
    /// Counts unpublished ranges, so that readers can detect a stale table lookup.
    hidden: AtomicU64,
    /// How many snapshots were installed.
    pub(crate) installed: AtomicU64,
    /// Wakes the consensus loop.
    pub wake: Notify,
    pub(super) gathering: Gathering,
    /// The core awaits apply budget. Otherwise apply notices need not wake it.
    awaits_room: AtomicBool,
    /// The dominant remote requester of each range.
    demand: Mutex<Demand>,
    /// The default zone configuration, and the per-span ones once loaded.
    rules: ShardedLock<(Arc<ResolvedZoneConfig>, Option<Arc<ZoneConfigMap>>)>,
    pub(super) overrides: Mutex<Overrides>,
    /// Ranges to report to the directory.
    reportable: Mutex<BTreeSet<RangeId>>,
    reports: Notify,
    /// Ranges whose replicas here may have been removed.
    removal_checks: Mutex<BTreeSet<RangeId>>,
    removal_check_due: Notify,
    /// Store liveness support given and received.
    pub(super) supports: Mutex<StoreLiveness>,
    /// The others are to be asked for their support.
    pub support_due: Notify,
    /// Views of the engine by which replicas are compared.
    views: Mutex<Views>,
    /// Left ranges of the merges running on this node.
    pub(super) merges: Mutex<BTreeSet<RangeId>>,
    /// Signals an inherited, unfinished merge.
    pub(crate) merge_due: Notify,
    /// Closed timestamps from the side channel.
    closed_ts_receiver: Mutex<ClosedTsReceiver>,
    /// Signals a new closed timestamp for local idle ranges.
    pub(crate) quiet_closed: Notify,
    pub(crate) credits: Credits,
    /// Approximate bytes deleted since the last space reclamation.
    pub(crate) removed: AtomicU64,
    /// The part of `removed` that was removed by span.
    pub(crate) cleared: AtomicU64,
    /// Bytes of committed entries that are on their way through the engine.
    pub(crate) applying: AtomicUsize,
    /// How much room the disk has: a [`crate::range::nodes::DiskStatus`].
    pub(super) room: AtomicI32,
    /// The free bytes above the reserve, at least one. Zero if unknown.
    pub(super) spare_bytes: AtomicU64,
    /// The bytes of backlog that a full disk can still take (DISK-RESERVE-6).
    pub(super) backlog_budget: AtomicU64,
    pub(crate) failure: OnceLock<Failure>,
    /// The node is draining and accepts no leases.
    pub draining: AtomicBool,
    /// Set at startup. Weak because the observer may reference the store.
    pub(crate) observed_by: OnceLock<Weak<dyn RangeObserver>>,
    pub(crate) disk: Disk,
    pub(crate) health: Health,
    pub(crate) damage: Damage,
    pub(crate) scrub: Scrub,
    pub(crate) log_counters: LogCounters,
    pub(crate) key_sample: KeySample,
    pub(super) lineage: Mutex<Lineage>,
    /// The identity as last written to the engine.
    pub(super) ident: Mutex<StoreIdent>,
}

impl Shared {
    /// Returns the range observer, or `None` before startup.
    pub(crate) fn observer(&self) -> Option<Arc<dyn RangeObserver>> {
        self.observed_by.get()?.upgrade()
    }

    /// Posts a notice and wakes the core.
    pub fn notify(&self, write: impl FnOnce(&mut Notices)) {
        write(&mut self.notices.lock().expect("lock poisoned"));
        self.wake.notify_one();
    }

    /// Sets whether apply notices must wake the core.
    pub(crate) fn await_room(&self, awaits: bool) {
        self.awaits_room.store(awaits, Ordering::SeqCst);
        // Notices posted before the flag was set did not wake the core.
        if awaits && !self.notices.lock().expect("lock poisoned").applied.is_empty() {
            self.wake.notify_one();
        }
    }

    /// Wakes the core after an apply notice, if it awaits budget.
    pub(crate) fn wake_for_room(&self) {
        if self.awaits_room.load(Ordering::SeqCst) {
            self.wake.notify_one();
        }
    }

    /// Takes the notices, and leaves the empty `next` in their place.
    pub(crate) fn take_notices(&self, next: Notices) -> Notices {
        std::mem::replace(&mut *self.notices.lock().expect("lock poisoned"), next)
    }

    pub(crate) fn table(&self) -> ShardedLockReadGuard<'_, Table> {
        self.table.read().expect("lock poisoned")
    }

    fn table_mut(&self) -> ShardedLockWriteGuard<'_, Table> {
        self.table.write().expect("lock poisoned")
    }

    /// Returns a local replica's published state.
    pub fn published(&self, range: RangeId) -> Option<Arc<Published>> {
        self.table().get(range).cloned()
    }

    /// The descriptors of the ranges here with keys in the half-open span, at most `limit`.
    pub(crate) fn overlapping(
        &self,
        start: &[u8],
        end: &[u8],
        limit: usize,
    ) -> Vec<RangeDescriptor> {
        let table = self.table();
        let found = table.overlapping(start, end).take(limit);
        found.map(|published| (*published.descriptor).clone()).collect()
    }

    /// Publishes a range's loaded or applied state. Posts the core's notice before the state is
    /// visible, so the core knows any state that a proposer saw. Does not wake the core.
    pub fn publish(&self, state: &RangeState, note: impl FnOnce(&mut Notices, &Arc<Published>)) {
        if let Some(directory) = state.directory() {
            let mut shown = self.directory.lock().expect("lock poisoned");
            if !Arc::ptr_eq(&shown, directory) {
                *shown = directory.clone();
            }
            drop(shown);
            self.show_nodes(state.nodes());
        }
        {
            let mut table = self.table_mut();
            let published = table.publish(state);
            note(&mut self.notices.lock().expect("lock poisoned"), &published);
        }
        self.unsynced(|unsynced| {
            unsynced.applied.insert(state.descriptor.id(), state.applied.index);
        });
    }

    /// Publishes the local meta replica's registry if it is newer.
    fn show_nodes(&self, nodes: &Arc<Nodes>) {
        let mut shown = self.nodes.lock().expect("lock poisoned");
        if nodes.revision() > shown.revision() {
            *shown = nodes.clone();
            drop(shown);
            self.nodes_changed.notify_waiters();
        }
    }

    /// Records updated node descriptors.
    pub(crate) fn learn_nodes(&self, changed: Vec<NodeDescriptor>) {
        let mut shown = self.nodes.lock().expect("lock poisoned");
        if changed.iter().any(|node| node.revision > shown.revision()) {
            let nodes = Arc::make_mut(&mut *shown);
            changed.into_iter().for_each(|node| nodes.learn(node));
            drop(shown);
            self.nodes_changed.notify_waiters();
        }
    }

    /// The cluster's nodes, as far as they are known here.
    pub(crate) fn nodes(&self) -> Arc<Nodes> {
        self.nodes.lock().expect("lock poisoned").clone()
    }

    /// Unpublishes a range. Call this before deleting its data.
    pub(crate) fn hide(&self, range: RangeId) {
        self.table_mut().remove(range);
        if range == META_RANGE {
            *self.directory.lock().expect("lock poisoned") = Arc::default();
        }
        self.hidden.fetch_add(1, Ordering::SeqCst);
    }

    /// Counts calls to [`Shared::hide`]. If unchanged across a lookup and an engine read, they are
    /// consistent.
    pub(crate) fn hidden(&self) -> u64 {
        self.hidden.load(Ordering::SeqCst)
    }

    /// Records a notice to deliver after the next engine sync.
    pub fn unsynced(&self, note: impl FnOnce(&mut Unsynced)) {
        note(&mut self.unsynced.lock().expect("lock poisoned"));
    }

    /// Returns the zone configurations, or `None` before they are loaded.
    pub(crate) fn zone_configs(&self) -> Option<Arc<ZoneConfigMap>> {
        self.rules.read().expect("lock poisoned").1.clone()
    }

    /// Returns the cluster settings that replace the store's configuration.
    pub(crate) fn overrides(&self) -> Overrides {
        *self.overrides.lock().expect("lock poisoned")
    }

    /// Sets the default zone configuration.
    pub(crate) fn set_default_zone_config(&self, terms: ResolvedZoneConfig) {
        self.rules.write().expect("lock poisoned").0 = Arc::new(terms);
    }

    /// Returns the default zone configuration.
    pub(crate) fn default_zone_config(&self) -> Arc<ResolvedZoneConfig> {
        self.rules.read().expect("lock poisoned").0.clone()
    }

    /// Replaces all zone configurations.
    pub(crate) fn reload_zone_configs(&self, rules: Vec<(Range<Bytes>, ZoneConfig)>) {
        let members = self.member_localities();
        let mut shown = self.rules.write().expect("lock poisoned");
        shown.1 = Some(Arc::new(ZoneConfigMap::among(shown.0.clone(), rules, members)));
        drop(shown);
        // Any range's configuration may have changed.
        self.table_mut().note_all_changed();
    }

    /// Resolves the zone configurations again if they depend on members that have changed.
    pub(crate) fn renew_zone_configs(&self) {
        let Some(old) = self.zone_configs() else { return };
        let Some(new) = old.renewed(|| self.member_localities()) else { return };
        let mut shown = self.rules.write().expect("lock poisoned");
        // A reload may have brought newer rules meanwhile.
        if shown.1.as_ref().is_some_and(|now| Arc::ptr_eq(now, &old)) {
            shown.1 = Some(Arc::new(new));
        }
        drop(shown);
        self.table_mut().note_all_changed();
    }

    /// Returns the locality of each node that is not leaving the cluster.
    pub(crate) fn member_localities(&self) -> Vec<Locality> {
        let nodes = self.nodes();
        let members = nodes.iter().filter(|it| it.membership_status() == MembershipStatus::Member);
        members.map(|node| Locality::known(&node.locality)).collect()
    }

    /// Ranks a node by the range's lease preferences. Zero is best.
    pub(crate) fn rank(&self, range: &RangeDescriptor, node: NodeId) -> usize {
        let Some(rules) = self.zone_configs() else { return 0 };
        let terms = rules.of(&range.start);
        if terms.lease_preferences.is_empty() {
            return 0;
        }
        let nodes = self.nodes();
        let locality = nodes.get(node).map(|node| Locality::known(&node.locality));
        terms.rank(&locality.unwrap_or_default())
    }

    /// Counts a request from another node.
    pub(crate) fn asked(&self, range: RangeId, node: NodeId, count: u64) {
        if let Some(published) = self.table().get(range) {
            published.load.note_foreign(count);
        }
        let mut demand = self.demand.lock().expect("lock poisoned");
        (0..count).for_each(|_| demand.note(range, node));
    }

    /// Like [`Self::asked`], for one request of a caller that may be holding the table.
    pub(crate) fn asked_of(&self, published: &Published, node: NodeId) {
        published.load.note_foreign(1);
        self.demand.lock().expect("lock poisoned").note(published.descriptor.id(), node);
    }

    /// Returns and resets the remote request counts.
    pub(crate) fn take_demand(&self) -> Demand {
        std::mem::take(&mut *self.demand.lock().expect("lock poisoned"))
    }

    /// Schedules an outgoing snapshot. Only one of each size can be pending.
    pub(crate) fn order_snapshot(&self, order: SnapshotRequest) {
        let slot = usize::from(order.is_large);
        self.orders.lock().expect("lock poisoned")[slot] = Some(order);
        self.ordered.notify_waiters();
    }

    /// Returns true if a range's lease should not move for balance now, because the next leader
    /// would start its large snapshot again.
    pub(crate) fn is_streaming(&self, range: RangeId) -> bool {
        self.streaming.load(Ordering::Relaxed) == range.0
    }

    /// Takes the request for a snapshot, if there is one.
    pub fn take_snapshot_order(&self, is_large: bool) -> Option<SnapshotRequest> {
        self.orders.lock().expect("lock poisoned")[usize::from(is_large)].take()
    }

    /// Waits for a snapshot that is to be sent.
    pub(crate) async fn snapshot_order(&self, is_large: bool) -> SnapshotRequest {
        loop {
            let news = self.ordered.notified();
            if let Some(order) = self.take_snapshot_order(is_large) {
                return order;
            }
            news.await;
        }
    }

    /// Publishes Raft leaders.
    pub(crate) fn publish_leaders(
        &self,
        leaders: impl Iterator<Item = (RangeId, Option<ReplicaId>)>,
    ) {
        // Most turns change no leader, and a write locks every shard of the table.
        let table = self.table();
        let is_new = |(range, leader): &_| table.get(*range).is_some_and(|it| it.leader != *leader);
        let changed: Vec<_> = leaders.filter(is_new).collect();
        drop(table);
        if !changed.is_empty() {
            let mut table = self.table_mut();
            changed.into_iter().for_each(|(range, leader)| table.publish_leader(range, leader));
        }
    }

    pub(crate) fn views(&self) -> MutexGuard<'_, Views> {
        self.views.lock().expect("lock poisoned")
    }

    pub(crate) fn closed_ts_receiver(&self) -> MutexGuard<'_, ClosedTsReceiver> {
        self.closed_ts_receiver.lock().expect("lock poisoned")
    }

    pub(crate) fn directory(&self) -> Arc<Directory> {
        self.directory.lock().expect("lock poisoned").clone()
    }

    /// Numbers a new sync and takes the notices that it will cover.
    pub fn take_unsynced(&self) -> Unsynced {
        let number = self.syncs.0.fetch_add(1, Ordering::SeqCst) + 1;
        let mut unsynced = self.unsynced.lock().expect("lock poisoned");
        Unsynced { number, ..std::mem::take(&mut *unsynced) }
    }

    /// Records that sync `number` has completed.
    pub(crate) fn sync_ended(&self, number: u64) {
        self.syncs.1.fetch_max(number, Ordering::SeqCst);
        self.synced.notify_waiters();
    }

    /// Waits until all currently published state is durable, or the store fails.
    pub(crate) async fn synced(&self) {
        // A sync already in progress may not cover everything.
        let next = self.syncs.0.load(Ordering::SeqCst) + 1;
        self.sync_due.notify_one();
        loop {
            let news = self.synced.notified();
            if self.syncs.1.load(Ordering::SeqCst) >= next || self.failure.get().is_some() {
                return;
            }
            news.await;
        }
    }

    /// Queues a range for a directory update.
    pub(crate) fn report(&self, range: RangeId) {
        self.reportable.lock().expect("lock poisoned").insert(range);
        self.reports.notify_one();
    }

    /// Waits for and takes the ranges queued for directory updates.
    pub(crate) async fn reportable(&self) -> BTreeSet<RangeId> {
        loop {
            let news = self.reports.notified();
            let ranges = self.take_reportable();
            if !ranges.is_empty() {
                return ranges;
            }
            news.await;
        }
    }

    pub(crate) fn take_reportable(&self) -> BTreeSet<RangeId> {
        std::mem::take(&mut *self.reportable.lock().expect("lock poisoned"))
    }

    /// Queues a membership check for a possibly removed replica.
    pub(crate) fn queue_removal_check(&self, range: RangeId) {
        self.removal_checks.lock().expect("lock poisoned").insert(range);
        self.removal_check_due.notify_one();
    }

    /// Waits for ranges whose replicas here may have been removed, and takes them.
    pub(crate) async fn removal_checks(&self) -> BTreeSet<RangeId> {
        loop {
            let news = self.removal_check_due.notified();
            let ranges = self.take_removal_checks();
            if !ranges.is_empty() {
                return ranges;
            }
            news.await;
        }
    }

    /// Takes the ranges whose replicas here may have been removed.
    pub fn take_removal_checks(&self) -> BTreeSet<RangeId> {
        std::mem::take(&mut *self.removal_checks.lock().expect("lock poisoned"))
    }

    /// Handles an engine error: starts a repair if the error is confined, or else stops the store.
    pub(crate) fn read_failed(&self, error: &EngineError) {
        match error {
            EngineError::Unreadable(_) => self.damage.suspected.notify_one(),
            EngineError::Lost(_) => {}
            fatal => self.fail(fatal.into()),
        }
    }

    /// Returns true if the local replica has lost some of its data.
    pub(crate) fn is_damaged(&self, range: &RangeDescriptor) -> bool {
        self.damage.lost().affects(range)
    }

    /// Stops the store. The first failure is the cause; later ones are its consequences.
    pub(crate) fn fail(&self, why: Failure) {
        let line = why.clone();
        if self.failure.set(why).is_ok() {
            tracing::error!(why = %line, "the store stops. {}", line.remedy());
            self.failed.notify_waiters();
            self.wake.notify_one();
        }
    }
}

/// Shared by everything that belongs to one store.
pub(crate) type SharedRef = Arc<Shared>;

/// Stops the store if its owning loop panics, so that it fails visibly instead of hanging.
pub(crate) struct StopOnPanic {
    pub(crate) shared: SharedRef,
    pub(crate) what: &'static str,
}

impl Drop for StopOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.shared
                .fail(Failure::new(FailureKind::Bug, format!("the {} loop panicked", self.what)));
        }
    }
}
