//! What the loops of a store publish for those who serve requests.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};

use bytes::Bytes;
use tokio::sync::Notify;

use crate::clock::Timestamp;
use crate::failure::{Failure, FailureKind};
use crate::ids::{NodeId, RangeId, ReplicaId};
use crate::keys;
use crate::placement::{Locality, Rule, SpanRules, Terms};
use crate::range::bootstrap::META_RANGE;
use crate::range::command::Command;
use crate::range::descriptor::RangeDescriptor;
use crate::range::directory::Directory;
use crate::range::lease::{Holder, Lease};
use crate::range::load::Load;
use crate::range::merge::Merging;
use crate::range::nodes::{NodeDescriptor, Nodes};
use crate::range::size::Size;
use crate::range::spans::SpanEntries;
use crate::range::state::RangeState;
use crate::range::tracker::Tracker;
use crate::seam::RangeObserver;
use crate::store::check::Views;
use crate::store::closing::Closings;
use crate::store::credit::{Applying, Credits};
use crate::store::follow::Demand;
use crate::store::snapshot::{Installed, Order, Staged};
use crate::store::stall::Disk;
use crate::store::support::Supports;

/// One range as of its last applied command, and who leads it.
#[derive(Clone, Debug)]
pub(crate) struct Published {
    pub(crate) descriptor: Arc<RangeDescriptor>,
    pub(crate) lease: Option<Lease>,
    pub(crate) spans: Arc<SpanEntries>,
    /// Who evaluates here. The same one for as long as the store lives.
    pub(crate) tracker: Arc<Tracker>,
    /// What is asked for here.
    pub(crate) load: Arc<Load>,
    pub(crate) applied_index: u64,
    pub(crate) applied_term: u64,
    pub(crate) lease_index: u64,
    /// What is closed as of the last command.
    pub(crate) closed_ts: Timestamp,
    pub(crate) size: Size,
    pub(crate) is_counted: bool,
    pub(crate) merging: Option<Merging>,
    pub(crate) leader: Option<ReplicaId>,
}

impl Published {
    /// True iff a neighbour takes the range: M3 of `range::merge`.
    pub(crate) fn is_frozen(&self) -> bool {
        matches!(self.merging, Some(Merging::Frozen(_)))
    }

    /// True iff the lease ends when the log says so: it rests on no pledges, or has been extended beyond them.
    pub(crate) fn is_plain(&self) -> bool {
        self.lease.as_ref().map(Lease::expiration_ts) >= Some(self.tracker.lasts())
    }

    /// When the lease ends, for whoever holds it here: later than the log says, while it rests on pledges.
    pub(crate) fn lease_end(&self) -> Timestamp {
        let end = self.lease.as_ref().map_or(Timestamp::ZERO, Lease::expiration_ts);
        end.max(self.tracker.lasts())
    }

    /// True iff a batch passes the checks of [`crate::range::machine`] as things stand; its lease index and its place above what
    /// is closed are the core's own doing. `span`: its lowest and highest keys.
    pub(crate) fn admits(&self, command: &Command, span: &Option<(Bytes, Bytes)>) -> bool {
        let is_current = |lease: &Lease| lease.sequence == command.lease_sequence;
        let is_inside = |(first, last): &(Bytes, Bytes)| {
            self.descriptor.contains_key(first) && self.descriptor.contains_key(last)
        };
        !self.is_frozen()
            && self.lease.as_ref().is_some_and(is_current)
            && span.as_ref().is_some_and(is_inside)
            && Timestamp::from_raw(command.write_ts) > self.tracker.floor()
    }
}

/// Trackers of ranges that are not shown: of those that do not come back, too.
const ASIDE_MAX: usize = 1_024;

/// The ranges with a replica here. Whoever reads one holds the lock for a look-up and copies nothing.
#[derive(Default)]
pub(crate) struct Table {
    ranges: BTreeMap<RangeId, Arc<Published>>,
    /// Which of them end where.
    ends: BTreeMap<Bytes, RangeId>,
    /// Who evaluates on ranges that are not shown, while a snapshot is installed, say. What is closed and revoked stays so.
    aside: BTreeMap<RangeId, Arc<Tracker>>,
    /// The number of each range's last change, and the other way round. They count from one.
    changes: BTreeMap<RangeId, u64>,
    changed: BTreeMap<u64, RangeId>,
    last_change: u64,
    /// Bytes of versions in all of them.
    bytes: u64,
    /// How many of their leases name each holder: a node, and its incarnation.
    leases: BTreeMap<(u64, u64), u64>,
}

impl Table {
    /// How many ranges there are.
    pub(crate) fn len(&self) -> usize {
        self.ranges.len()
    }

    /// Bytes of versions in all ranges.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Of how many ranges this is the last holder. Some of these leases may be over.
    pub(crate) fn leases_of(&self, holder: Holder) -> u64 {
        self.leases.get(&(holder.node.0, holder.incarnation)).copied().unwrap_or(0)
    }

    /// Grows with whatever is shown otherwise than before.
    pub(crate) fn last_change(&self) -> u64 {
        self.last_change
    }

    /// The ranges that have changed since [`Table::last_change`] was this; with zero, all.
    pub(crate) fn changed_since(&self, change: u64) -> impl Iterator<Item = RangeId> {
        self.changed.range(change + 1..).map(|(_, range)| *range)
    }

    fn note_change(&mut self, range: RangeId) {
        self.last_change += 1;
        if let Some(before) = self.changes.insert(range, self.last_change) {
            self.changed.remove(&before);
        }
        self.changed.insert(self.last_change, range);
    }

    /// What was shown of a range counts no more, and what is shown of it does.
    fn count(&mut self, old: Option<&Published>, new: Option<&Published>) {
        let bytes = |shown: Option<&Published>| shown.map_or(0, |shown| shown.size.total());
        self.bytes = self.bytes.wrapping_sub(bytes(old)).wrapping_add(bytes(new));
        let holder = |shown: Option<&Published>| {
            shown?.lease.as_ref().map(|lease| (lease.node_id, lease.incarnation))
        };
        let (old, new) = (holder(old), holder(new));
        if old != new {
            old.into_iter().for_each(|old| *self.leases.entry(old).or_insert(1) -= 1);
            new.into_iter().for_each(|new| *self.leases.entry(new).or_default() += 1);
            self.leases.retain(|_, count| *count > 0);
        }
    }

    /// The ranges by id.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (RangeId, &Arc<Published>)> {
        self.ranges.iter().map(|(range, published)| (*range, published))
    }

    /// The same from one on.
    pub(crate) fn from(&self, range: RangeId) -> impl Iterator<Item = (RangeId, &Arc<Published>)> {
        self.ranges.range(range..).map(|(range, published)| (*range, published))
    }

    pub(crate) fn get(&self, range: RangeId) -> Option<&Arc<Published>> {
        self.ranges.get(&range)
    }

    /// The ranges with keys in the half-open span, by their keys.
    fn overlapping(&self, start: &[u8], end: &[u8]) -> impl Iterator<Item = &Arc<Published>> {
        self.ends
            .range::<[u8], _>((Bound::Excluded(start), Bound::Unbounded))
            .filter_map(|(_, range)| self.ranges.get(range))
            .take_while(move |published| published.descriptor.start < end)
    }

    /// The range that has a key.
    pub(crate) fn covering(&self, key: &[u8]) -> Option<&Arc<Published>> {
        let after = (Bound::Excluded(key), Bound::Unbounded);
        let (_, range) = self.ends.range::<[u8], _>(after).next()?;
        self.ranges.get(range).filter(|shown| shown.descriptor.contains_key(key))
    }

    /// All ranges, by their keys.
    pub(crate) fn by_key(&self) -> impl Iterator<Item = &Arc<Published>> {
        self.ends.values().filter_map(|range| self.ranges.get(range))
    }

    /// The range that ends at a key.
    pub(crate) fn ending_at(&self, key: &[u8]) -> Option<&Arc<Published>> {
        self.ranges.get(self.ends.get(key)?)
    }

    /// The range that begins at a key.
    pub(crate) fn beginning_at(&self, key: &[u8]) -> Option<&Arc<Published>> {
        let found = self.overlapping(key, &keys::successor(key)).next();
        found.filter(|shown| shown.descriptor.start == key)
    }

    /// Shows a range no more.
    fn remove(&mut self, range: RangeId) {
        let Some(old) = self.ranges.remove(&range) else { return };
        self.count(Some(&old), None);
        if let Some(change) = self.changes.remove(&range) {
            self.changed.remove(&change);
        }
        if self.ends.get(&old.descriptor.end) == Some(&range) {
            self.ends.remove(&old.descriptor.end);
        }
        self.aside.insert(range, old.tracker.clone());
        if self.aside.len() > ASIDE_MAX {
            self.aside.pop_first();
        }
    }

    /// Shows a range as it is. Who leads it is known from before.
    fn publish(&mut self, state: &RangeState) -> Arc<Published> {
        let range = state.descriptor.id();
        self.note_change(range);
        let old = self.ranges.get(&range);
        let leader = old.and_then(|old| old.leader);
        let load = old.map(|old| old.load.clone()).unwrap_or_default();
        let tracker = old.map(|old| old.tracker.clone());
        let tracker = tracker.or_else(|| self.aside.remove(&range)).unwrap_or_default();
        tracker.learn(Timestamp::from_raw(state.applied.closed_ts));
        tracker.raise_floor(Timestamp::from_raw(state.applied.floor));
        let descriptor = match old {
            Some(old) if *old.descriptor == state.descriptor => old.descriptor.clone(),
            old => {
                // Where the left side of a split ended, its right side ends already.
                if let Some(old) = old
                    && self.ends.get(&old.descriptor.end) == Some(&range)
                {
                    self.ends.remove(&old.descriptor.end);
                }
                self.ends.insert(state.descriptor.end.clone(), range);
                Arc::new(state.descriptor.clone())
            }
        };
        let published = Published {
            descriptor,
            tracker,
            load,
            lease: state.lease.clone(),
            spans: state.spans().clone(),
            applied_index: state.applied.index,
            applied_term: state.applied.term,
            lease_index: state.applied.lease_index,
            closed_ts: Timestamp::from_raw(state.applied.closed_ts),
            size: state.applied.size,
            is_counted: state.applied.is_counted,
            merging: state.applied.merging.clone(),
            leader,
        };
        let published = Arc::new(published);
        let old = self.ranges.insert(range, published.clone());
        self.count(old.as_deref(), Some(&published));
        published
    }
}

/// What the core must know of what the other loops have done. One place a range for each: however far the core is behind,
/// that is all that there is.
#[derive(Default)]
pub(crate) struct Notices {
    /// Ranges that have come into being on this store, as they began, with the ranges of which they were a part.
    pub(crate) created: BTreeMap<RangeId, (RangeId, Arc<Published>)>,
    /// What was applied.
    pub(crate) applied: BTreeMap<RangeId, Applied>,
    /// The engine is durable through these applied indexes.
    pub(crate) durable: BTreeMap<RangeId, u64>,
    /// Snapshots that are staged whole, durably. There is one at a time.
    pub(crate) staged: Vec<Staged>,
    /// Snapshots that are in the engine in the place of what replicas had, durably; or that could not be.
    pub(crate) installed: Vec<(RangeId, Option<Installed>)>,
    /// Ranges as their lease holders say that they are.
    pub(crate) members: Vec<RangeDescriptor>,
    /// Ranges that are no more, and were here until just now: their keys are others'.
    pub(crate) taken: Vec<RangeId>,
    /// What of their entries was on its way to the engine.
    pub(crate) skipped: Applying,
    /// The engine is durable without these: their logs can go, up to the replicas with these ids.
    pub(crate) ended: Vec<(RangeId, ReplicaId)>,
    /// A snapshot was sent, or was not.
    pub(crate) sent: Option<(RangeId, ReplicaId, bool)>,
}

/// What was applied since the engine was last asked to be durable.
#[derive(Default)]
pub(crate) struct Unsynced {
    /// Which question to the engine this goes with.
    number: u64,
    /// How far each range is.
    pub(crate) applied: BTreeMap<RangeId, u64>,
    pub(crate) staged: Vec<Staged>,
    pub(crate) installed: Vec<(RangeId, Option<Installed>)>,
    /// Ranges that are no more, with the lowest ids that replicas of them could have.
    pub(crate) ended: Vec<(RangeId, ReplicaId)>,
}

impl Unsynced {
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.applied.is_empty()
            && self.staged.is_empty()
            && self.installed.is_empty()
            && self.ended.is_empty()
    }
}

/// What the apply loop has done with a range since the core last looked.
pub(crate) struct Applied {
    /// The range as it is now.
    pub(crate) state: Arc<Published>,
    /// What is no longer on its way.
    pub(crate) done: Applying,
    /// The log up to this index is no longer needed.
    pub(crate) truncate: Option<u64>,
}

impl Notices {
    /// A task of so many bytes was applied.
    pub(crate) fn applied(
        &mut self,
        range: RangeId,
        state: &Arc<Published>,
        bytes: usize,
        truncate: Option<u64>,
    ) {
        let applied = self.applied.entry(range).or_insert_with(|| Applied {
            state: state.clone(),
            done: Applying::default(),
            truncate: None,
        });
        applied.state = state.clone();
        applied.done.add(bytes);
        applied.truncate = applied.truncate.max(truncate);
    }
}

/// State shared between the loops and the handles.
#[derive(Default)]
pub(crate) struct Shared {
    table: Mutex<Table>,
    /// Directory of the meta range's replica, if it is here.
    directory: Mutex<Arc<Directory>>,
    /// The cluster's nodes, as the meta range's replica has them or others say.
    nodes: Mutex<Arc<Nodes>>,
    pub(crate) nodes_changed: Notify,
    notices: Mutex<Notices>,
    unsynced: Mutex<Unsynced>,
    /// How often the engine was asked to be durable, and which of these questions was answered last.
    syncs: (AtomicU64, AtomicU64),
    /// Somebody waits for the engine to be durable.
    pub(crate) sync_due: Notify,
    synced: Notify,
    /// The snapshot that is to be sent next.
    order: Mutex<Option<Order>>,
    ordered: Notify,
    /// How often a range was hidden: what was read of the table before may not be so any more.
    hidden: AtomicU64,
    /// How many snapshots were installed.
    pub(crate) installed: AtomicU64,
    /// The consensus loop has something to look at.
    pub(crate) wake: Notify,
    /// It waits for room on the way to the engine. Otherwise what was applied can wait until it has something to do.
    awaits_room: AtomicBool,
    /// Who asks for what.
    demand: Mutex<Demand>,
    /// On which terms ranges are without a rule, and on which with what is said of spans, once that is known.
    rules: Mutex<(Arc<Terms>, Option<Arc<SpanRules>>)>,
    /// Ranges of which the directory has to hear something.
    reportable: Mutex<BTreeSet<RangeId>>,
    reports: Notify,
    /// Ranges whose replicas here may have been removed.
    doubted: Mutex<BTreeSet<RangeId>>,
    doubts: Notify,
    /// What this node and others have promised each other.
    pub(super) supports: Mutex<Supports>,
    /// The others are to be asked for their support.
    pub(crate) support_due: Notify,
    /// Views of the engine by which replicas are compared.
    views: Mutex<Views>,
    /// Ranges of which this node is making one with their right neighbours.
    pub(super) merges: Mutex<BTreeSet<RangeId>>,
    /// A merge that somebody has begun is this node's to finish.
    pub(crate) merge_due: Notify,
    /// What is closed beside commands.
    closings: Mutex<Closings>,
    /// Something was closed beside commands on ranges held here.
    pub(crate) quiet_closed: Notify,
    pub(crate) credits: Credits,
    /// Bytes that were removed from the engine since it was last asked to give them back to the disk, about.
    pub(crate) removed: AtomicU64,
    /// Bytes of committed entries that are on their way through the engine.
    pub(crate) applying: AtomicUsize,
    /// How much room the disk has: a [`crate::range::nodes::Room`].
    pub(super) room: AtomicI32,
    pub(crate) failure: OnceLock<Failure>,
    /// The node is about to end: it takes no leases.
    pub(crate) draining: AtomicBool,
    /// Once the store runs. It may stand on the store itself.
    pub(crate) observed_by: OnceLock<Weak<dyn RangeObserver>>,
    pub(crate) disk: Disk,
}

impl Shared {
    /// Who hears of what happens to ranges; none before the store runs.
    pub(crate) fn observer(&self) -> Option<Arc<dyn RangeObserver>> {
        self.observed_by.get()?.upgrade()
    }

    /// Leaves something for the core to look at.
    pub(crate) fn notify(&self, write: impl FnOnce(&mut Notices)) {
        write(&mut self.notices.lock().expect("no panic while notices are held"));
        self.wake.notify_one();
    }

    /// The core wants to hear at once of what is applied, or need not.
    pub(crate) fn await_room(&self, awaits: bool) {
        self.awaits_room.store(awaits, Ordering::SeqCst);
        // What was applied between the core's last look and now has woken nobody.
        if awaits
            && !self.notices.lock().expect("no panic while notices are held").applied.is_empty()
        {
            self.wake.notify_one();
        }
    }

    /// To be called after something was noted as applied.
    pub(crate) fn wake_for_room(&self) {
        if self.awaits_room.load(Ordering::SeqCst) {
            self.wake.notify_one();
        }
    }

    pub(crate) fn take_notices(&self) -> Notices {
        std::mem::take(&mut *self.notices.lock().expect("no panic while notices are held"))
    }

    pub(crate) fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().expect("no panic while ranges are held")
    }

    pub(crate) fn published(&self, range: RangeId) -> Option<Arc<Published>> {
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

    /// Shows a range as it is on disk, or has just been applied. What the core must know of it is noted before anybody can
    /// see it: who proposes under what is shown finds a core that knows. The core is not woken.
    pub(crate) fn publish(
        &self,
        state: &RangeState,
        note: impl FnOnce(&mut Notices, &Arc<Published>),
    ) {
        if let Some(directory) = state.directory() {
            let mut shown = self.directory.lock().expect("no panic while the directory is held");
            if !Arc::ptr_eq(&shown, directory) {
                *shown = directory.clone();
            }
            drop(shown);
            self.show_nodes(state.nodes());
        }
        {
            let mut table = self.table();
            let published = table.publish(state);
            note(&mut self.notices.lock().expect("no panic while notices are held"), &published);
        }
        self.unsynced(|unsynced| {
            unsynced.applied.insert(state.descriptor.id(), state.applied.index);
        });
    }

    /// The meta range's replica here has these nodes.
    fn show_nodes(&self, nodes: &Arc<Nodes>) {
        let mut shown = self.nodes.lock().expect("no panic while nodes are held");
        if nodes.revision() > shown.revision() {
            *shown = nodes.clone();
            drop(shown);
            self.nodes_changed.notify_waiters();
        }
    }

    /// Somebody has told what has changed of nodes.
    pub(crate) fn learn_nodes(&self, changed: Vec<NodeDescriptor>) {
        let mut shown = self.nodes.lock().expect("no panic while nodes are held");
        if changed.iter().any(|node| node.revision > shown.revision()) {
            let nodes = Arc::make_mut(&mut *shown);
            changed.into_iter().for_each(|node| nodes.learn(node));
            drop(shown);
            self.nodes_changed.notify_waiters();
        }
    }

    /// The cluster's nodes, as far as they are known here.
    pub(crate) fn nodes(&self) -> Arc<Nodes> {
        self.nodes.lock().expect("no panic while nodes are held").clone()
    }

    /// Shows a range no more. What it holds goes only after this.
    pub(crate) fn hide(&self, range: RangeId) {
        self.table().remove(range);
        if range == META_RANGE {
            *self.directory.lock().expect("no panic while the directory is held") = Arc::default();
        }
        self.hidden.fetch_add(1, Ordering::SeqCst);
    }

    /// See [`Shared::hide`]: the same number twice, and what was shown between is true of what was read between.
    pub(crate) fn hidden(&self) -> u64 {
        self.hidden.load(Ordering::SeqCst)
    }

    /// Notes what is worth knowing once the engine is durable.
    pub(crate) fn unsynced(&self, note: impl FnOnce(&mut Unsynced)) {
        note(&mut self.unsynced.lock().expect("no panic while indexes are held"));
    }

    /// The terms of all ranges; none before anybody has read the rules.
    pub(crate) fn rules(&self) -> Option<Arc<SpanRules>> {
        self.rules.lock().expect("no panic while rules are held").1.clone()
    }

    /// On these terms ranges are for which no rule says anything else. Said once, before the store serves anybody.
    pub(crate) fn set_terms(&self, terms: Terms) {
        self.rules.lock().expect("no panic while rules are held").0 = Arc::new(terms);
    }

    /// The terms of ranges for which there is no rule.
    pub(crate) fn terms(&self) -> Arc<Terms> {
        self.rules.lock().expect("no panic while rules are held").0.clone()
    }

    /// These are all rules that there are.
    pub(crate) fn learn_rules(&self, rules: Vec<(Range<Bytes>, Rule)>) {
        let mut shown = self.rules.lock().expect("no panic while rules are held");
        shown.1 = Some(Arc::new(SpanRules::new(shown.0.clone(), rules)));
        drop(shown);
        // Any range may be on other terms now.
        let mut table = self.table();
        let all: Vec<RangeId> = table.ranges.keys().copied().collect();
        all.into_iter().for_each(|range| table.note_change(range));
    }

    /// How well a node would serve a range, by the range's rule: zero is best.
    pub(crate) fn rank(&self, range: &RangeDescriptor, node: NodeId) -> usize {
        let Some(rules) = self.rules() else { return 0 };
        let terms = rules.of(&range.start);
        if terms.lease_preferences.is_empty() {
            return 0;
        }
        let nodes = self.nodes();
        let locality = nodes.get(node).map(|node| Locality::known(&node.locality));
        terms.rank(&locality.unwrap_or_default())
    }

    /// Another node has asked for a range.
    pub(crate) fn asked(&self, range: RangeId, node: NodeId) {
        if let Some(published) = self.table().get(range) {
            published.load.note_foreign();
        }
        self.demand.lock().expect("no panic while requests are counted").note(range, node);
    }

    /// Who has asked for what since this was last called.
    pub(crate) fn take_demand(&self) -> Demand {
        std::mem::take(&mut *self.demand.lock().expect("no panic while requests are counted"))
    }

    /// A snapshot is to be sent. There is one at a time.
    pub(crate) fn order_snapshot(&self, order: Order) {
        *self.order.lock().expect("no panic while an order is held") = Some(order);
        self.ordered.notify_one();
    }

    pub(crate) fn take_snapshot_order(&self) -> Option<Order> {
        self.order.lock().expect("no panic while an order is held").take()
    }

    /// Waits for a snapshot that is to be sent.
    pub(crate) async fn snapshot_order(&self) -> Order {
        loop {
            let news = self.ordered.notified();
            if let Some(order) = self.take_snapshot_order() {
                return order;
            }
            news.await;
        }
    }

    /// Shows who leads some ranges.
    pub(crate) fn publish_leaders(
        &self,
        leaders: impl Iterator<Item = (RangeId, Option<ReplicaId>)>,
    ) {
        let mut table = self.table();
        for (range, leader) in leaders {
            if let Some(published) = table.ranges.get_mut(&range)
                && published.leader != leader
            {
                Arc::make_mut(published).leader = leader;
            }
        }
    }

    pub(crate) fn views(&self) -> MutexGuard<'_, Views> {
        self.views.lock().expect("no panic while views are held")
    }

    pub(crate) fn closings(&self) -> MutexGuard<'_, Closings> {
        self.closings.lock().expect("no panic while closings are held")
    }

    pub(crate) fn directory(&self) -> Arc<Directory> {
        self.directory.lock().expect("no panic while the directory is held").clone()
    }

    /// What was not told before.
    pub(crate) fn take_unsynced(&self) -> Unsynced {
        let number = self.syncs.0.fetch_add(1, Ordering::SeqCst) + 1;
        let mut unsynced = self.unsynced.lock().expect("no panic while indexes are held");
        Unsynced { number, ..std::mem::take(&mut *unsynced) }
    }

    /// The engine is durable with all that there was when this was taken.
    pub(crate) fn sync_ended(&self, number: u64) {
        self.syncs.1.fetch_max(number, Ordering::SeqCst);
        self.synced.notify_waiters();
    }

    /// Completes when the engine is durable with all that is shown now, or the store has failed.
    pub(crate) async fn synced(&self) {
        // One that has begun may not have it all.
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

    /// The directory has to hear of a range.
    pub(crate) fn report(&self, range: RangeId) {
        self.reportable.lock().expect("no panic while reports are held").insert(range);
        self.reports.notify_one();
    }

    /// Waits for ranges of which the directory has to hear, and takes them.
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
        std::mem::take(&mut *self.reportable.lock().expect("no panic while reports are held"))
    }

    /// The replica of a range here may have been removed: somebody is to ask.
    pub(crate) fn doubt(&self, range: RangeId) {
        self.doubted.lock().expect("no panic while doubts are held").insert(range);
        self.doubts.notify_one();
    }

    /// Waits for ranges whose replicas here may have been removed, and takes them.
    pub(crate) async fn doubted(&self) -> BTreeSet<RangeId> {
        loop {
            let news = self.doubts.notified();
            let ranges = self.take_doubted();
            if !ranges.is_empty() {
                return ranges;
            }
            news.await;
        }
    }

    pub(crate) fn take_doubted(&self) -> BTreeSet<RangeId> {
        std::mem::take(&mut *self.doubted.lock().expect("no panic while doubts are held"))
    }

    /// Stops the store. The first failure is the cause; later ones are its consequences.
    pub(crate) fn fail(&self, why: Failure) {
        let line = why.clone();
        if self.failure.set(why).is_ok() {
            tracing::error!(why = %line, "the store stops. {}", line.remedy());
            self.wake.notify_one();
        }
    }
}

/// Shared by everything that belongs to one store.
pub(crate) type SharedRef = Arc<Shared>;

/// Stops the store when the loop that owns it panics: a broken invariant must not leave a store that is silent
/// instead of stopped.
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
