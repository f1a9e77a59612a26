//! Deadlock detection for waits for schema locks and for leases.
//!
//! A transaction that has waited for a moment and holds something stores a record of what it holds
//! and what it waits for. Each waiter reads all records and looks for a cycle through its own. All
//! members of a cycle choose the same victim, which acts when two checks in a row agree.
//!
//! A cycle can also pass through a row lock or an advisory lock. The transaction that waits for that
//! lock finds the records that wait for it and reports them to the lock table's detector, which
//! breaks the cycle. Advisory locks have an owner of their own there, so a record names that too.
//! A job's runner names the owner of the session that awaits it.
//!
//! A user of a table that only queues behind a waiting change needs no victim: it passes the change.
//! It also does so if the change waits for the waiter of a row lock, which may be the user's own.
//! In the same cases, a sharer passes the writers that wait for a shared schema lock.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::{Either, select};
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::{ClusterId, DatabaseId};
use sql_records::claim::{self, Claim, Kind, Record};
use sql_records::keys;
use txn::Timestamp;
use txn::db::{LockWaitObserver, TxnError, TxnMeta};

use crate::lease::Leases;
use crate::level::Level;
use crate::table_lock::{TableLock, TableLocks};

/// Delay before the first check. Most waits end sooner, when idle nodes release their leases.
const FIRST_CHECK: Duration = Duration::from_millis(400);
/// Delay before a victim checks again, in which records of finished waits disappear.
const CONFIRMATION: Duration = Duration::from_millis(200);
/// Interval between the reports of a session that waits for an advisory lock.
const REPORT_INTERVAL: Duration = Duration::from_millis(300);
/// The most records that one check reads.
const MAX_WAITERS: usize = 10_000;

/// The leases and schema locks of a transaction.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Holdings {
    /// The widest level of lease, by table id.
    #[prost(btree_map = "uint32, int32", tag = "1")]
    pub(crate) leases: BTreeMap<u32, i32>,
    #[prost(uint32, repeated, tag = "2")]
    pub(crate) schema_locks: Vec<u32>,
    /// The transaction's database, if that is a copy. All its table IDs are relative to this.
    #[prost(uint32, optional, tag = "1400")]
    copy: Option<u32>,
}

impl Holdings {
    /// Qualifies the ID of a table that the transaction holds or waits for (DATABASE-IDS-2).
    pub(crate) fn cluster_id(&self, table: TableId) -> ClusterId {
        self.copy.map_or(DatabaseId::FIRST, DatabaseId).place(table).cluster_id()
    }

    pub(crate) fn set_database(&mut self, database: DatabaseId) {
        self.copy = database.is_copy().then_some(database.0);
    }

    fn is_empty(&self) -> bool {
        self.leases.is_empty() && self.schema_locks.is_empty()
    }

    /// Whether a change of the table at this level must wait for one of the leases.
    pub(crate) fn block(&self, table: TableId, change: Level) -> bool {
        let held = self.leases.get(&table.0).and_then(|held| Level::try_from(*held).ok());
        held.is_some_and(|held| held >= change)
    }
}

/// The record of a wait: a claim (`claim`) that each check renews.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Waiter {
    #[prost(message, required, tag = "1")]
    pub(crate) txn: TxnMeta,
    #[prost(message, required, tag = "2")]
    pub(crate) holdings: Holdings,
    /// The table that it waits for.
    #[prost(uint32, tag = "3")]
    pub(crate) table: u32,
    /// If set, it owns the table's schema lock and waits for the leases that this level affects.
    /// Otherwise it waits for the schema lock's owner.
    #[prost(enumeration = "Level", optional, tag = "4")]
    pub(crate) drains: Option<i32>,
    /// It can release the schema lock and queue again without failing.
    #[prost(bool, tag = "5")]
    pub(crate) can_requeue: bool,
    /// The server can restart its transaction without the client noticing.
    #[prost(bool, tag = "6")]
    pub(crate) can_restart: bool,
    /// Raw timestamp at which the record expires.
    #[prost(fixed64, tag = "7")]
    pub(crate) until: u64,
    /// The owner of its session's advisory locks, if there are any.
    #[prost(message, optional, tag = "210")]
    pub(crate) session: Option<TxnMeta>,
    /// It waits for the leases in `drains` without owning the schema lock.
    #[prost(bool, tag = "371")]
    pub(crate) is_unlocked: bool,
    /// It wants a lease, which it can take ahead of a change that is still draining.
    #[prost(bool, tag = "900")]
    pub(crate) can_pass: bool,
    /// It waits in the lock table, and not for `table`.
    #[prost(bool, tag = "901")]
    pub(crate) awaits_lock: bool,
    /// It wants a share of the schema lock, and has yet to try ahead of the queue (SHARING-4).
    #[prost(bool, tag = "1302")]
    pub(crate) can_join: bool,
}

impl Record for Waiter {
    fn expiry(&self) -> Timestamp {
        Timestamp::from_raw(self.until)
    }
}

impl Waiter {
    /// Returns the table that it waits for.
    pub(crate) fn awaited(&self) -> ClusterId {
        self.holdings.cluster_id(TableId(self.table))
    }

    /// Returns whether the awaited table's ID means the same table to `other`.
    fn shares_table_with(&self, other: &Waiter) -> bool {
        other.holdings.cluster_id(TableId(self.table)) == self.awaited()
    }

    fn waits_for(&self, other: &Waiter) -> bool {
        match self.drains {
            _ if self.awaits_lock || self.txn.id == other.txn.id => false,
            _ if !self.shares_table_with(other) => false,
            Some(_) => other.holdings.block(TableId(self.table), self.drains()),
            None => {
                self.is_queued_behind(other) || other.holdings.schema_locks.contains(&self.table)
            }
        }
    }

    fn is_queued_behind(&self, other: &Waiter) -> bool {
        let owns_lock = other.drains.is_some() && !other.is_unlocked;
        self.drains.is_none() && owns_lock && self.awaited() == other.awaited()
    }

    /// An owner that raises its schema lock may have shut it for this waiter already.
    fn passes(&self, other: &Waiter) -> bool {
        match self.shares_table_with(other) && other.holdings.schema_locks.contains(&self.table) {
            true => self.can_join && self.drains.is_none(),
            false => self.can_pass && self.is_queued_behind(other),
        }
    }
}

/// What the victim of a deadlock must do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Release its schema lock, so that the transaction queued there goes first.
    Requeue,
    /// Take its lease ahead of the change, or its share ahead of the queue.
    Pass,
    /// Fail with 40P01.
    Abort,
}

/// The positions of the waiters that can be reached from `start` along one or more edges.
fn reachable(
    all: &[Waiter],
    start: &Waiter,
    has_edge: impl Fn(&Waiter, &Waiter) -> bool,
) -> BTreeSet<usize> {
    let mut found = BTreeSet::new();
    let mut next = vec![start];
    while let Some(from) = next.pop() {
        for (at, to) in all.iter().enumerate() {
            if has_edge(from, to) && found.insert(at) {
                next.push(to);
            }
        }
    }
    found
}

/// Orders waiters by how cheap they are to abort, cheapest last.
fn rank(waiter: &Waiter) -> impl Ord {
    (waiter.can_restart, waiter.txn.min_ts, &waiter.txn.id)
}

/// The verdict on `own`, if it is part of a cycle and the cheapest member to interrupt.
fn verdict(all: &[Waiter], own: &Waiter) -> Option<Verdict> {
    let ahead = reachable(all, own, Waiter::waits_for);
    let behind = reachable(all, own, |from, to| to.waits_for(from));
    let cycle = || ahead.intersection(&behind).map(|at| &all[*at]);
    let passes = |waiter: &Waiter| ahead.iter().any(|at| waiter.passes(&all[*at]));
    if passes(own) && ahead.iter().any(|at| all[*at].awaits_lock) {
        return Some(Verdict::Pass);
    }
    if let Some(first) = cycle().filter(|it| passes(it)).min_by_key(|it| (it.txn.began, &it.txn.id))
    {
        return (first.txn.id == own.txn.id).then_some(Verdict::Pass);
    }
    let requeues =
        |waiter: &Waiter| waiter.can_requeue && cycle().any(|other| other.is_queued_behind(waiter));
    let victim = cycle().max_by_key(|waiter| (requeues(waiter), rank(waiter)))?;
    if victim.txn.id == own.txn.id {
        return Some(if requeues(victim) { Verdict::Requeue } else { Verdict::Abort });
    }
    // Many statements may each form a cycle with one change. If they restarted one at a time, the
    // first would be back before the last had left, so each breaks its own cycle at once.
    let among_dearer = |from: &Waiter, to: &Waiter| from.waits_for(to) && rank(to) <= rank(own);
    let gives_way = own.can_restart
        && !requeues(victim)
        && reachable(all, own, among_dearer).iter().any(|at| all[*at].txn.id == own.txn.id);
    gives_way.then_some(Verdict::Abort)
}

/// Reads the current records, and deletes those that have expired.
async fn waiters(leases: &Leases) -> Result<Vec<Waiter>, TxnError> {
    let mut txn = leases.db().begin(leases.claims.with_timeout(Kind::WAIT.lifetime));
    let rows = txn.peek_span(keys::waiters(), MAX_WAITERS).await?.to_vec();
    let live = claim::sweep::<Waiter>(&mut txn, rows)?;
    txn.commit().await?;
    Ok(live.into_iter().map(|(_, waiter)| waiter).collect())
}

/// Checks one wait for deadlocks. Dropping it deletes the wait's record.
pub(crate) struct Detector {
    leases: Arc<Leases>,
    waiter: Waiter,
    /// Set once the record may have been written.
    claim: Option<Arc<Claim>>,
    next_check: Duration,
    is_suspect: bool,
    /// The last check found a change that is draining, besides the awaited one.
    has_company: bool,
}

impl Detector {
    pub(crate) fn new(leases: &Arc<Leases>, waiter: Waiter) -> Self {
        let next_check = leases.env().clock.monotonic() + FIRST_CHECK;
        Detector {
            leases: leases.clone(),
            waiter,
            claim: None,
            next_check,
            is_suspect: false,
            has_company: false,
        }
    }

    /// Runs a check if one is due. A check that fails is repeated later.
    pub(crate) async fn poll(&mut self) -> Option<Verdict> {
        let Waiter { txn, holdings, drains, session, .. } = &self.waiter;
        let holds_nothing =
            txn.anchor.is_empty() && session.is_none() && drains.is_none() && holdings.is_empty();
        if holds_nothing || self.leases.env().clock.monotonic() < self.next_check {
            return None;
        }
        let verdict = Box::pin(self.check()).await.ok().flatten();
        // A waiter that can pass begins anew after each standoff, and so has little time.
        let is_urgent = verdict.is_some() || self.waiter.can_pass && self.has_company;
        let delay = if is_urgent { CONFIRMATION } else { Kind::WAIT.interval };
        self.next_check = self.leases.env().clock.monotonic() + delay;
        let was_suspect = std::mem::replace(&mut self.is_suspect, verdict.is_some());
        verdict.filter(|it| was_suspect || *it == Verdict::Pass)
    }

    async fn check(&mut self) -> Result<Option<Verdict>, TxnError> {
        let claims = &self.leases.claims;
        let waiter = self.waiter.clone();
        let claim = self.claim.get_or_insert_with(|| {
            let owner = claims.env.rng.next_u64();
            claims.claim(Kind::WAIT, keys::waiter(owner), owner)
        });
        let written = claim.write(claims.with_timeout(Kind::WAIT.lifetime), move |txn, term| {
            let record = Waiter { until: term.until.raw(), ..waiter.clone() };
            Box::pin(std::future::ready(term.put(txn, &record).map(Some)))
        });
        written.await?;
        let all = waiters(&self.leases).await?;
        self.has_company =
            all.iter().any(|it| it.drains.is_some() && it.awaited() != self.waiter.awaited());
        Ok(verdict(&all, &self.waiter))
    }
}

impl Drop for Detector {
    fn drop(&mut self) {
        let Some(claim) = &self.claim else { return };
        claim.release(self.leases.claims.with_timeout(Kind::WAIT.lifetime), |txn, term| {
            Box::pin(std::future::ready(txn.delete(term.key)))
        });
    }
}

/// The holdings of a running transaction, shared with the observer of its row lock waits.
pub(crate) struct Holder {
    leases: Arc<Leases>,
    holdings: Mutex<Holdings>,
    /// The table that the transaction waits for, for `pg_locks`.
    awaited: Mutex<Option<(u32, TableLock)>>,
    /// The owner of the session's advisory locks.
    session: Mutex<Option<TxnMeta>>,
    /// The owner of the last schema lock that the transaction has passed.
    passed: Mutex<Option<u64>>,
}

impl Holder {
    pub(crate) fn new(leases: Arc<Leases>) -> Arc<Self> {
        let (holdings, awaited, session, passed) = Default::default();
        Arc::new(Holder { leases, holdings, awaited, session, passed })
    }

    pub(crate) fn passed(&self) -> MutexGuard<'_, Option<u64>> {
        self.passed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn session(&self) -> MutexGuard<'_, Option<TxnMeta>> {
        self.session.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn awaited(&self) -> MutexGuard<'_, Option<(u32, TableLock)>> {
        self.awaited.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn holdings(&self) -> MutexGuard<'_, Holdings> {
        self.holdings.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TableLocks for Holder {
    fn list(&self) -> Vec<(u32, TableLock)> {
        let Holdings { leases, schema_locks, .. } = self.holdings().clone();
        let leases = leases.into_iter().map(|(table, level)| {
            let writes = Level::try_from(level).is_ok_and(|level| level >= Level::Writes);
            (table, if writes { TableLock::Writes } else { TableLock::Reads })
        });
        let changes = schema_locks.into_iter().map(|table| (table, TableLock::Changes));
        leases.chain(changes).chain(*self.awaited()).collect()
    }
}

impl LockWaitObserver for Holder {
    fn is_waiting(&self, txn: &TxnMeta) {
        let own =
            Waiter { txn: txn.clone(), holdings: self.holdings().clone(), ..Waiter::default() };
        let leases = self.leases.clone();
        let report = async move {
            // If this fails, the next call tries again.
            let all = waiters(&leases).await.unwrap_or_default();
            let stuck = reachable(&all, &own, |from, to| to.waits_for(from) && !to.passes(from));
            for &at in &stuck {
                for waiter in all[at].session.iter().chain([&all[at].txn]) {
                    leases.db().report_wait(waiter, &own.txn);
                }
            }
            let is_passed = |waiter: &Waiter| all.iter().any(|queued| queued.passes(waiter));
            if is_passed(&own) || stuck.iter().any(|at| is_passed(&all[*at])) {
                // The record lasts until the queued waiter has checked again.
                let mut record = Detector::new(&leases, Waiter { awaits_lock: true, ..own });
                if record.check().await.is_ok() {
                    leases.env().clock.sleep(Kind::WAIT.interval + REPORT_INTERVAL).await;
                }
            }
        };
        self.leases.env().tasks.spawn(Kind::WAIT.name, Box::pin(report));
    }
}

/// Makes a session's advisory locks part of the cycles that pass through its transaction.
pub struct SessionWaits(pub(crate) Arc<Holder>);

impl SessionWaits {
    /// Records the owner of the session's advisory locks, or that it has none.
    pub fn set_owner(&self, owner: Option<TxnMeta>) {
        *self.0.session() = owner;
    }

    /// Runs `work`, which waits for the open writers of a table, and fails if one of them in turn
    /// waits for `txn`.
    pub async fn behind_writers<T>(
        &self,
        txn: TxnMeta,
        table: TableId,
        work: impl Future<Output = T>,
    ) -> Result<T, TxnError> {
        let leases = &self.0.leases;
        let holdings = self.0.holdings().clone();
        let session = self.0.session().clone();
        let waiter = Waiter {
            txn,
            holdings,
            table: table.0,
            drains: Some(Level::Writes.into()),
            can_restart: true,
            session,
            is_unlocked: true,
            ..Waiter::default()
        };
        let mut detector = Detector::new(leases, waiter);
        let watch = async {
            while detector.poll().await.is_none() {
                leases.env().clock.sleep(CONFIRMATION).await;
            }
        };
        let work = pin!(work);
        let watch = pin!(watch);
        match select(work, watch).await {
            Either::Left((result, _)) => Ok(result),
            Either::Right(_) => {
                let detail = format!("A writer of relation {} waits for the job.", table.0);
                Err(TxnError::Deadlock { detail })
            }
        }
    }

    /// Runs a request for an advisory lock of `owner`. While it waits, reports the transaction's waiters.
    pub async fn during<T>(
        &self,
        owner: impl Fn() -> Option<TxnMeta>,
        request: impl Future<Output = T>,
    ) -> T {
        let mut request = pin!(request);
        let clock = &self.0.leases.env().clock;
        loop {
            if let Some(result) = clock.timeout(REPORT_INTERVAL, &mut request).await {
                return result;
            }
            if !self.0.holdings().is_empty()
                && let Some(owner) = owner()
            {
                self.0.is_waiting(&owner);
            }
        }
    }
}
