//! A node's latest [`Snapshot`] of one database.
//!
//! The first refresh scans the catalog. Later ones read only its changes, from a feed. Both read
//! the records themselves, so they see the changes of every node and release. In a database with
//! regions, both read nearby. Statements start refreshes when they need one, and an idle node reads
//! nothing.
//!
//! - NODE-SNAPSHOT-1. A [`Version`] has exactly the records that were committed up to its `as_of`.
//!   It never has uncommitted ones.
//! - NODE-SNAPSHOT-2. The `as_of` of a version is at or above each change of the catalog that was
//!   acknowledged before its refresh began, on any node.
//! - NODE-SNAPSHOT-3. A refresh runs in the background, and a statement waits only briefly for it.
//!   Every statement also works without a version, with more reads.
//! - NODE-SNAPSHOT-4. A node's snapshots exceed their share of memory only while catalog queries use
//!   them, and by no more than one such query would take for a copy of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use rpds::RedBlackTreeSetSync as Set;
use sql_catalog::descriptor::database::DatabaseId;
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use tokio::sync::Notify;
use txn::db::{Db, TxnOptions};
use txn::feed::FeedOptions;
use txn::version::Gate;
use txn::{Env, Timestamp};

use crate::nearby;
use crate::snapshot::{Records, Snapshot};

/// The most changed keys that a version remembers. An older transaction scans the catalog.
const MAX_RECENT: usize = 4_096;
/// An older version is refreshed by a scan, because the changes since then may outnumber the records.
const MAX_FEED_AGE: Duration = Duration::from_secs(300);
/// The pauses after a refresh that has failed, and after one that found the catalog too large.
const AFTER_FAILURE: Duration = Duration::from_secs(1);
const AFTER_EXCESS: Duration = Duration::from_secs(60);
/// How long after its last catalog query a snapshot may exceed the share (NODE-SNAPSHOT-4).
const KEEP_EXCESS: Duration = Duration::from_secs(60);

/// A snapshot with its timestamp (NODE-SNAPSHOT-1).
#[derive(Clone)]
pub(crate) struct Version {
    pub(crate) snapshot: Snapshot,
    pub(crate) as_of: Timestamp,
    /// When its refresh began.
    began: Timestamp,
    /// The timestamps and keys of all changes after `complete_from`.
    recent: Set<(Timestamp, Bytes)>,
    complete_from: Timestamp,
}

impl Version {
    /// Returns the keys that had other values at `ts`, unless the version has forgotten some.
    pub(crate) fn changed_after(&self, ts: Timestamp) -> Option<BTreeSet<Bytes>> {
        let later = self.recent.range((ts.next(), Bytes::new())..);
        (self.complete_from <= ts).then(|| later.map(|(_, key)| key.clone()).collect())
    }

    fn remember(&mut self, ts: Timestamp, key: &[u8]) {
        self.recent.insert_mut((ts, Bytes::copy_from_slice(key)));
        if self.recent.size() > MAX_RECENT
            && let Some(oldest) = self.recent.first().cloned()
        {
            self.recent.remove_mut(&oldest);
            self.complete_from = self.complete_from.max(oldest.0);
        }
    }
}

/// Where a refresh reads.
#[derive(Clone)]
pub(crate) struct Source {
    pub(crate) db: Db,
    pub(crate) env: Env,
    pub(crate) database: DatabaseId,
    /// The memory that the snapshots of all the node's databases may take.
    pub(crate) share: usize,
    /// The further memory that they may take while catalog queries use this one.
    pub(crate) excess: usize,
}

impl Source {
    /// Returns whether the catalog is read from a nearby replica.
    pub(crate) fn is_nearby(&self) -> bool {
        nearby::regions_of(&self.db, &self.env, self.database).is_some()
    }

    /// Applies the changes up to the present, and those that were acknowledged before `began` but lie
    /// above it (NODE-SNAPSHOT-2). The version has no records above `known`.
    async fn follow(
        &self,
        version: &mut Version,
        known: Timestamp,
        began: Timestamp,
    ) -> SqlResult<()> {
        let records = Records::of(self.database);
        let clock = &self.env.clock;
        let mut feed =
            self.db.subscribe_spans(records.spans(), version.as_of, FeedOptions::default());
        if self.is_nearby() {
            feed = feed.through_read_leases(nearby::catalog_spans(self.database));
        }
        let mut newest = BTreeMap::new();
        // A scan may have passed this node's clock, and only a read reports later writes.
        let mut wanted = known.next();
        // The first read reports an acknowledged commit or its intent, the second one the commit, and
        // the third one includes it. Usually the first reports nothing.
        for _ in 0..3 {
            let to = clock.reach(wanted).await;
            while feed.resolved() < to {
                for change in feed.catch_up(to).await.or_sql()?.changes {
                    version.remember(Timestamp::from_raw(change.ts), &change.key);
                    newest.insert(change.key, change.value);
                }
            }
            wanted = feed.later().min(clock.uncertainty_limit(began));
            if wanted <= to {
                break;
            }
        }
        for (key, value) in newest {
            version.snapshot.apply(&records, &key, value.as_deref(), self.db.version())?;
        }
        version.as_of = feed.resolved();
        Ok(())
    }

    /// Reads all records, and decodes those that differ from `snapshot`.
    async fn scan(&self, mut snapshot: Snapshot, room: usize) -> SqlResult<Version> {
        let records = Records::of(self.database);
        let mut txn = self.db.begin(TxnOptions::default());
        if self.is_nearby() {
            nearby::declare_catalog(&mut txn, self.database);
        }
        let admit = &mut |snapshot: &Snapshot| check_room(snapshot, room);
        // The timestamp advances only within the uncertainty interval, so this loop ends.
        loop {
            let as_of = txn.read_ts();
            snapshot.scan_descriptors(&mut txn, &records, admit).await?;
            snapshot.scan_comments(&mut txn, &records, admit).await?;
            if txn.read_ts() == as_of {
                return Ok(Version {
                    snapshot,
                    as_of,
                    began: as_of,
                    recent: Set::default(),
                    complete_from: as_of,
                });
            }
        }
    }

    /// Makes the next version. It tries to remember the changes after `wanted_from`.
    async fn read(
        &self,
        earlier: Option<Arc<Version>>,
        room: usize,
        wanted_from: Option<Timestamp>,
    ) -> SqlResult<Version> {
        let began = self.env.clock.now();
        let mut next = earlier.as_deref().cloned();
        let reports_later = self.db.version().is_active(Gate::Calls5);
        next.take_if(|it| !reports_later || it.as_of.saturating_add(MAX_FEED_AGE) < began);
        if let Some(version) = &mut next
            && self.follow(version, version.as_of, began).await.is_err()
        {
            // Garbage collection may have removed the changes.
            next = None;
        }
        // A scan reads like a transaction, and so misses no acknowledged commit.
        let mut version = match next {
            Some(version) => version,
            None => {
                self.scan(earlier.map(|it| it.snapshot.clone()).unwrap_or_default(), room).await?
            }
        };
        // A new scan knows no earlier changes, so the transaction that waits for it would scan too. The
        // changes since then lead to the same records if they are applied once more.
        let is_missing = |from: &Timestamp| {
            *from < version.complete_from
                && version.complete_from == version.as_of
                && began <= from.saturating_add(MAX_FEED_AGE)
        };
        if let Some(from) = wanted_from.filter(is_missing) {
            let known = std::mem::replace(&mut version.as_of, from);
            version.complete_from = from;
            self.follow(&mut version, known, began).await?;
        }
        version.began = began;
        check_room(&version.snapshot, room)?;
        Ok(version)
    }
}

fn check_room(snapshot: &Snapshot, room: usize) -> SqlResult<()> {
    if snapshot.bytes() > room {
        return Err(SqlError::new(SqlState::OUT_OF_MEMORY, "the catalog is too large to keep"));
    }
    Ok(())
}

#[derive(Default)]
struct State {
    latest: Option<Arc<Version>>,
    /// The monotonic time at which the running refresh began.
    running_since: Option<Duration>,
    /// No refresh begins before this monotonic time.
    paused_until: Duration,
    /// The snapshot may exceed the share before this monotonic time.
    queried_until: Duration,
    /// The timestamp of the last catalog query, until a refresh begins.
    wanted_from: Option<Timestamp>,
    /// The pause follows a refresh that had only the share.
    lacked_excess: bool,
    /// A task will drop the snapshot if it still exceeds the share after `queried_until`.
    is_watched: bool,
}

impl State {
    fn bytes(&self) -> usize {
        self.latest.as_ref().map_or(0, |version| version.snapshot.bytes())
    }
}

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct NodeSnapshot {
    state: Mutex<State>,
    finished: Notify,
    /// The memory of the snapshots of all the node's databases.
    node_bytes: Arc<AtomicUsize>,
}

impl NodeSnapshot {
    /// Returns an empty one for another database of the same node.
    pub(crate) fn for_other_database(&self) -> Arc<NodeSnapshot> {
        let node_bytes = self.node_bytes.clone();
        Arc::new(NodeSnapshot { state: Mutex::default(), finished: Notify::new(), node_bytes })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the latest version, which may be of any age.
    pub(crate) fn latest(&self) -> Option<Arc<Version>> {
        self.state().latest.clone()
    }

    /// Notes that a catalog query needs all descriptors as of `from` (NODE-SNAPSHOT-4).
    pub(crate) fn note_query(&self, source: &Source, from: Timestamp) {
        let mut state = self.state();
        state.wanted_from = Some(from);
        state.queried_until = source.env.clock.monotonic() + KEEP_EXCESS;
        if std::mem::take(&mut state.lacked_excess) {
            state.paused_until = Duration::ZERO;
        }
    }

    /// Begins the refresh that a catalog query is about to wait for, unless the version suffices.
    pub(crate) fn prepare_query(
        self: &Arc<Self>,
        source: &Source,
        from: Timestamp,
        since: Timestamp,
    ) {
        if !self.latest().is_some_and(|it| since <= it.began) {
            self.note_query(source, from);
            self.begin_refresh(source);
        }
    }

    /// Returns a version whose refresh began at or after `since`. Gives up on a refresh that has
    /// run for `patience` (NODE-SNAPSHOT-3).
    pub(crate) async fn refreshed(
        self: &Arc<Self>,
        source: &Source,
        since: Timestamp,
        patience: Duration,
    ) -> Option<Arc<Version>> {
        let recent = || self.latest().filter(|version| since <= version.began);
        // The refresh that is running may have begun too early, but the next one has not.
        for _ in 0..2 {
            let finished = self.finished.notified();
            if let Some(version) = recent() {
                return Some(version);
            }
            let give_up = self.begin_refresh(source)? + patience;
            let clock = &source.env.clock;
            let left = give_up.checked_sub(clock.monotonic()).filter(|left| !left.is_zero())?;
            clock.timeout(left, finished).await?;
        }
        recent()
    }

    /// Begins a refresh unless one is running, and returns when it began. Returns `None` during a
    /// pause.
    pub(crate) fn begin_refresh(self: &Arc<Self>, source: &Source) -> Option<Duration> {
        let now = source.env.clock.monotonic();
        let mut state = self.state();
        if state.running_since.is_some() || now < state.paused_until {
            return state.running_since;
        }
        state.running_since = Some(now);
        drop(state);
        let task = self.clone().refresh(source.clone());
        source.env.tasks.spawn("catalog refresh", Box::pin(task));
        Some(now)
    }

    async fn refresh(self: Arc<Self>, source: Source) {
        let own = self.state().bytes();
        let others = self.node_bytes.load(Ordering::Relaxed).saturating_sub(own);
        let is_queried = source.env.clock.monotonic() < self.state().queried_until;
        let limit = source.share + if is_queried { source.excess } else { 0 };
        let wanted_from = self.state().wanted_from.take();
        let read = source.read(self.latest(), limit.saturating_sub(others), wanted_from).await;
        let now = source.env.clock.monotonic();
        let mut state = self.state();
        let replaced = match read {
            Ok(version) => state.latest.replace(Arc::new(version)),
            Err(error) if error.state == SqlState::OUT_OF_MEMORY => {
                // A catalog query may have arrived meanwhile.
                let has_more_room = !is_queried && now < state.queried_until;
                state.paused_until = if has_more_room { now } else { now + AFTER_EXCESS };
                state.lacked_excess = !is_queried;
                state.latest.take()
            }
            Err(_) => {
                state.paused_until = now + AFTER_FAILURE;
                None
            }
        };
        self.node_bytes.fetch_add(state.bytes(), Ordering::Relaxed);
        self.node_bytes.fetch_sub(own, Ordering::Relaxed);
        state.running_since = None;
        let exceeds = state.latest.is_some() && others + state.bytes() > source.share;
        let needs_watch = exceeds && !std::mem::replace(&mut state.is_watched, true);
        drop(state);
        if needs_watch {
            let task = watch_excess(Arc::downgrade(&self), source.env.clone(), source.share);
            source.env.tasks.spawn("catalog excess", Box::pin(task));
        }
        self.finished.notify_waiters();
        // Freeing a large snapshot takes a while, so it happens outside the lock.
        drop(replaced);
    }

    /// Drops the snapshot if it is unused and the node's snapshots exceed `share`. Returns false if it
    /// is still in use.
    fn end_excess(&self, now: Duration, share: usize) -> bool {
        let mut state = self.state();
        if now < state.queried_until || state.running_since.is_some() {
            return false;
        }
        state.is_watched = false;
        if self.node_bytes.load(Ordering::Relaxed) > share {
            self.node_bytes.fetch_sub(state.bytes(), Ordering::Relaxed);
            state.paused_until = now + AFTER_EXCESS;
            state.lacked_excess = true;
            let dropped = state.latest.take();
            drop(state);
            drop(dropped);
        }
        true
    }
}

/// Keeps NODE-SNAPSHOT-4.
async fn watch_excess(snapshot: Weak<NodeSnapshot>, env: Env, share: usize) {
    loop {
        env.clock.sleep(KEEP_EXCESS / 4).await;
        if snapshot.upgrade().is_none_or(|it| it.end_excess(env.clock.monotonic(), share)) {
            return;
        }
    }
}

impl Drop for NodeSnapshot {
    fn drop(&mut self) {
        self.node_bytes.fetch_sub(self.state().bytes(), Ordering::Relaxed);
    }
}
