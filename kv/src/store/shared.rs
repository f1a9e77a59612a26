//! What the loops of a store publish for those who serve requests.
//!
//! The modules here are data: the ranges ([`table`]), what the loops leave for each other ([`notices`]), and what single protocols of the
//! store remember. Those protocols, with their rules and their loops, stand on [`Shared`]; it knows none of them.

mod closings;
mod demand;
mod disk;
mod notices;
mod supports;
mod table;
mod views;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, MutexGuard, OnceLock, Weak};

use bytes::Bytes;
use tokio::sync::Notify;

use self::supports::Supports;
use self::views::Views;
use crate::failure::{Failure, FailureKind};
use crate::ids::{NodeId, RangeId, ReplicaId};
use crate::lineage::Lineage;
use crate::placement::{Locality, Rule, SpanRules, Terms};
use crate::range::bootstrap::META_RANGE;
use crate::range::descriptor::RangeDescriptor;
use crate::range::directory::Directory;
use crate::range::nodes::{NodeDescriptor, Nodes};
use crate::range::state::RangeState;
use crate::seam::RangeObserver;
use crate::store::credit::Credits;
use crate::sync::Mutex;

pub(crate) use closings::{Changes, Closings, Place, Quiet};
pub(crate) use demand::{Demand, Favourite};
pub(crate) use disk::{Disk, Work};
pub(crate) use notices::{Answer, Installed, Notices, Order, Staged, Unsynced};
pub(crate) use supports::{Ended, Had, Promise};
pub(crate) use table::{Published, Table};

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
    pub(super) lineage: Mutex<Lineage>,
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
        self.table().note_all_changed();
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
        leaders.for_each(|(range, leader)| table.publish_leader(range, leader));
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
