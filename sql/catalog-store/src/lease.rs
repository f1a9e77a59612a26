//! Schema leases let a node use a descriptor without reading it in every transaction.
//!
//! A lease guarantees that no commit in `[start, end)` uses another version of the table. The node
//! writes it as a claim (`claim`), in a transaction that also reads the descriptor and finds the
//! table's schema lock free.
//!
//! A schema change revokes leases by taking the schema lock and calling their nodes
//! (`lock_notices`). A node then admits no new users of the lease and deletes its row when the last
//! one finishes (`Leases::keep`). The change proceeds when no row remains.
//!
//! Leases and changes have a level (`level`). The invariants hold per level, with its epoch as the
//! version; a change ignores unaffected leases.
//!
//! - SCHEMA-LEASE-1. A transaction uses a leased descriptor only if it reads at or after `start`
//!   (or its snapshot is compatible, ACQUIRE-2) and its commit deadline is at most `end`. Read
//!   timestamps only advance, so `start` is checked once.
//! - SCHEMA-LEASE-2. Renewal keeps the version. A new version needs a new lease.
//! - SCHEMA-LEASE-3. A change takes the schema lock and then shuts it in a transaction that finds
//!   no unexpired lease, which also stops renewals. The change's own transaction reads that write,
//!   so it reads and commits after every lease on the old version ends. This relies on timestamp
//!   order alone, not on comparing clocks.
//! - SCHEMA-LEASE-4. A schema lock stays held until the change's heartbeat expires, which is also
//!   its commit deadline (`schema_lock`). A crashed change delays others but cannot commit
//!   unexpectedly.
//! - SCHEMA-LEASE-5. A transaction without a lease waits for any running change (`store`) and reads
//!   the descriptor itself, protected by serializability. Acquisition may therefore fail: a lease
//!   only saves a read and makes changes wait instead of conflict.
//! - SCHEMA-LEASE-6. A node releases a lease early only when it is unused and out of the cache. A
//!   row rewritten in the meantime is kept.
//! - SCHEMA-LEASE-7. A lease in use is renewed, so a change waits for it as for a lock. A renewal
//!   also extends the deadline of commits that are under way.
//! - SCHEMA-LEASE-8. A transaction that needs a lease and cannot keep waiting for the schema lock
//!   gets a private lease, unless the schema lock is shut.
//! - SCHEMA-LEASE-9. A lease starts no earlier than the descriptor's read timestamp, regardless of
//!   the local clock. Below the change that created a version, its new index is empty.
//! - SCHEMA-LEASE-10. A released lease ends when its row is deleted, which must not precede any
//!   commit that relied on it. The local clock does not ensure this: a commit may have been pushed
//!   ahead of it, and the change's scan would then miss that commit's rows.
//! - SCHEMA-LEASE-11. A node does not use a lease whose response arrives after it has released a
//!   later one on the table. The two shared a row, so the release has ended both.
//! - SCHEMA-LEASE-12. A node counts each time that it stops sharing a lease at every level, before
//!   it releases anything. While the count stands and a lease has not ended, its version is the
//!   committed one. A read that finds this true after it has finished, and records its timestamp
//!   for SCHEMA-LEASE-10 under the same lock, is ordered like one that has used the lease
//!   throughout.

mod together;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use crossbeam_utils::sync::{ShardedLock, ShardedLockReadGuard, ShardedLockWriteGuard};
use futures::future::BoxFuture;
use sql_catalog::descriptor::database::{ClusterId, DatabaseId, QualifiedTableId};
use sql_catalog::descriptor::roles::ROLES;
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_catalog::function::Registry;
use sql_records::claim::{Claims, Kind, Record};
use sql_records::keys;
use sql_records::survey::Survey;
use sql_records::transaction_ids::TransactionIds;
use tokio::sync::Notify;
use txn::db::{Condition, Db, TxnError, TxnHandle, TxnOptions};
use txn::leaseholder_call::LeaseholderCall;
use txn::trips::Meter;
use txn::{Env, Timestamp};

use crate::absent_overloads::AbsentOverloads;
use crate::codec::{self, invalid};
use crate::ids::Ids;
use crate::lease_state::{Held, LeaseRecord, Period, epoch_of};
pub use crate::lease_state::{Lease, Taken};
pub use crate::lease_writer::Request;
use crate::lease_writer::{self, IfLocked, Terms, Written};
use crate::level::Level;
use crate::lock_notices::{LockNotices, POLL_INTERVAL};
use crate::migration_requests::MigrationRequests;
use crate::node_snapshot::NodeSnapshot;
use crate::renewals::Renewals;
use crate::schema_lock_state::{HeldLock, held_schema_locks};
use crate::schema_notices::{SchemaNotices, SchemaWatch};
use crate::snapshot::Snapshot;
use crate::statistics::Statistics;
use crate::warm_leases::WarmLeases;

/// A lease in use is renewed when less is left.
const RENEW_BELOW: Duration = Kind::SCHEMA_LEASE.renew_below();
/// A warm lease is renewed earlier, because its renewal crosses regions.
const RENEW_WARM_BELOW: Duration = RENEW_BELOW.saturating_add(Duration::from_secs(1));
/// Longest that a transaction waits for a lease before it does without.
const ACQUIRE: Duration = Duration::from_secs(1);
/// Interval between sweeps for state abandoned by dead nodes.
const SWEEP: Duration = Duration::from_secs(5);
/// Timeout for polling schema locks, which must not delay renewals.
const POLL_TIMEOUT: Duration = Duration::from_millis(900);
/// Maximum lease rows scanned per table. Each node incarnation has one.
pub(crate) const MAX_LEASES: usize = 10_000;

#[derive(Default)]
struct State {
    held: Held,
    /// Tables for which a lease is being taken or renewed in the background.
    busy: BTreeSet<ClusterId>,
    /// The keys of the names for which that is so.
    busy_names: BTreeSet<Bytes>,
    /// Tables whose lease awaits a shared renewal. No transaction waits for that.
    renewing: BTreeSet<ClusterId>,
    /// The unexpired ends of the leases that the node has begun to release (SCHEMA-LEASE-11).
    released: Vec<(ClusterId, Timestamp)>,
    /// The `keep` task is running.
    is_polling: bool,
    /// The latest timestamp at which a local transaction relied on a lease (SCHEMA-LEASE-10). Readers
    /// raise it under their lock, which a withdrawal excludes.
    relied_until: AtomicU64,
}

impl State {
    fn is_busy(&self, database: DatabaseId, ids: &[TableId]) -> bool {
        ids.iter().any(|id| self.busy.contains(&database.place(*id).cluster_id()))
    }

    fn rely_on(&self, at: Timestamp) {
        self.relied_until.fetch_max(at.raw(), Ordering::SeqCst);
    }

    fn relied_until(&self) -> Timestamp {
        Timestamp::from_raw(self.relied_until.load(Ordering::SeqCst))
    }
}

/// A node's unused leases on a table, which it no longer shares.
#[derive(Clone, Copy)]
pub(crate) struct Release {
    table: ClusterId,
    holder: u64,
    /// The end of the lease at each released level.
    ends: [Option<Timestamp>; Level::ALL.len()],
    relied_until: Timestamp,
}

impl Release {
    /// Removes the leases from the node's row, unless they have been renewed (SCHEMA-LEASE-6,
    /// SCHEMA-LEASE-10).
    pub(crate) async fn write(self, txn: &mut TxnHandle) -> Result<(), TxnError> {
        let own = keys::lease(self.table, self.holder);
        let Some(row) = codec::get::<LeaseRecord>(txn, own.clone()).await? else { return Ok(()) };
        let left = row.with_ends(|level, end| match Some(end) <= self.ends[level.rank()] {
            true => Timestamp::ZERO,
            false => end,
        });
        match left.expiry() == Timestamp::ZERO {
            true => txn.delete(own)?,
            false => txn.put(own, codec::encode(&left))?,
        }
        txn.require(Condition::After(self.relied_until));
        Ok(())
    }
}

/// Reads the tables whose schema lock is held.
async fn closed(claims: &Claims) -> Result<Vec<(ClusterId, HeldLock)>, TxnError> {
    held_schema_locks(&mut claims.db.begin(claims.with_timeout(POLL_TIMEOUT))).await
}

/// Cleanup that a node with leases runs every [`SWEEP`].
pub type Sweep = fn(&Arc<Leases>) -> BoxFuture<'_, ()>;

/// A node's leases. One for all its sessions.
pub struct Leases {
    pub(crate) claims: Arc<Claims>,
    /// Identifies this incarnation's lease rows. It is random because a restarted node cannot
    /// account for its predecessor's in-flight commits.
    holder: u64,
    ids: Ids,
    sweep: Sweep,
    pub(crate) lock_notices: LockNotices,
    pub(crate) schema_notices: SchemaNotices,
    pub(crate) renewals: Renewals,
    orders: Arc<LeaseholderCall>,
    survey: Survey,
    transaction_ids: TransactionIds,
    warm: WarmLeases,
    state: ShardedLock<State>,
    /// See [`Held::withdrawals`].
    withdrawals: Arc<AtomicU64>,
    /// Signals that a table is no longer `busy`.
    settled: Notify,
    /// Measures the acquisitions that run in the background.
    acquisitions: Meter,
    /// The snapshot of the first database's catalog.
    pub(crate) snapshot: Arc<NodeSnapshot>,
    /// Holds the version of the roles that a transaction has last read without a lease.
    pub(crate) roles_read: std::sync::Mutex<Snapshot>,
    statistics: Arc<Statistics>,
    pub(crate) absent_overloads: AbsentOverloads,
    /// The work of the node's migration.
    pub migration: Arc<MigrationRequests>,
}

impl Leases {
    /// Creates an empty lease set.
    pub fn new(db: Db, env: Env, sweep: Sweep, built_ins: &'static Registry) -> Arc<Self> {
        let holder = env.rng.next_u64();
        let state = State::default();
        let statistics = Arc::new(Statistics::new(db.clone(), env.clone()));
        let ids = Ids::default();
        let settled = Notify::new();
        let absent_overloads = AbsentOverloads::new(built_ins);
        let claims = Claims::new(db, env);
        let lock_notices = LockNotices::new(claims.db.reports().clone(), claims.env.clone());
        let renewals = Renewals::new(&claims);
        let leases = Arc::new(Leases {
            orders: LeaseholderCall::new(&claims.db, "sql.take-leases", lease_writer::serve),
            survey: Survey::new(claims.clone()),
            transaction_ids: TransactionIds::new(claims.clone()),
            warm: WarmLeases::default(),
            schema_notices: SchemaNotices::new(claims.db.reports().clone(), claims.env.clone()),
            claims,
            lock_notices,
            renewals,
            holder,
            ids,
            sweep,
            withdrawals: state.held.withdrawals.clone(),
            state: ShardedLock::new(state),
            settled,
            acquisitions: Meter::default(),
            snapshot: Arc::default(),
            roles_read: Default::default(),
            statistics,
            absent_overloads,
            migration: Arc::default(),
        });
        leases.serve_announcements();
        leases
    }

    /// Begins to watch for the creation or removal of a schema.
    pub fn watch_schema(&self, database: DatabaseId, name: &str) -> SchemaWatch {
        self.schema_notices.watch(database, name)
    }

    /// Returns the node's claims.
    pub fn claims(&self) -> &Arc<Claims> {
        &self.claims
    }

    pub(crate) fn db(&self) -> &Db {
        &self.claims.db
    }

    /// Returns the node's table statistics.
    pub fn statistics(&self) -> &Arc<Statistics> {
        &self.statistics
    }

    /// Returns the node's survey of background work.
    pub fn survey(&self) -> &Survey {
        &self.survey
    }

    /// Returns the node's transaction IDs.
    pub fn transaction_ids(&self) -> &TransactionIds {
        &self.transaction_ids
    }

    /// Returns the node's ID allocator.
    pub(crate) fn ids(&self) -> &Ids {
        &self.ids
    }

    /// Returns the node's environment, whose random numbers no session records.
    pub fn env(&self) -> &Env {
        &self.claims.env
    }

    fn state(&self) -> ShardedLockWriteGuard<'_, State> {
        // Poisoning is harmless: every update leaves the state consistent.
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes only this thread's shard of the lock, because every statement comes here.
    fn read_state(&self) -> ShardedLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// The table of this name, if a cached lease shows that it had the name at `read_ts`.
    pub(crate) fn id_of(
        &self,
        database: DatabaseId,
        schema: &str,
        name: &str,
        read_ts: Timestamp,
    ) -> Option<TableId> {
        let held = &self.read_state().held;
        let id = held.names.get(&(database, schema.to_owned(), name.to_owned()))?;
        let Taken { table, start, end, .. } = held.cached.get(id)?;
        let has_name = table.schema == schema && table.name == name;
        (has_name && (*start..*end).contains(&read_ts)).then_some(id.id)
    }

    /// Begins to use the cached lease on a table, if there is one at this level.
    pub fn by_id(self: &Arc<Self>, table: QualifiedTableId, level: Level) -> Option<Lease> {
        self.by_id_with_privileges(table, level).map(|(lease, _)| lease)
    }

    /// Returns a leased descriptor without using its lease. It may be outdated at any time.
    pub fn peek(&self, table: QualifiedTableId) -> Option<Descriptor> {
        self.read_state().held.shared(table).map(|taken| taken.table.clone())
    }

    /// As [`Leases::by_id`]. Also returns whether the same call would succeed at `Privileges`, in
    /// which case the descriptor has the current privileges.
    pub(crate) fn by_id_with_privileges(
        self: &Arc<Self>,
        table: QualifiedTableId,
        level: Level,
    ) -> Option<(Lease, bool)> {
        let (lease, has_privileges) = {
            let held = &self.read_state().held;
            let cached = held
                .cached
                .get(&table.cluster_id())
                .filter(|cached| cached.shared >= Some(level))?;
            if cached.table.database != table.database && table.id != ROLES {
                return None;
            }
            let has_privileges = cached.shared >= Some(Level::Privileges)
                && held.uses.contains_key(&epoch_of(&cached.table, Level::Privileges));
            (held.begin_use(cached, level)?, has_privileges)
        };
        let now = self.env().clock.now();
        self.warm.note_use(self.env(), table, now);
        if now.saturating_add(RENEW_BELOW) >= lease.end {
            self.want(table);
        }
        // Require a quarter of the renewal window, or missed deadlines would cost more than the
        // lease saves.
        (now.saturating_add(RENEW_BELOW / 4) < lease.end).then_some((lease, has_privileges))
    }

    /// Returns the count of SCHEMA-LEASE-12.
    pub(crate) fn withdrawals(&self) -> u64 {
        self.withdrawals.load(Ordering::SeqCst)
    }

    /// Returns how long a shared lease needs no renewal, unless that time is over at `now`. Callers
    /// then turn to [`Leases::by_id`], which renews it. The caller must hold the state's lock.
    fn period_of(&self, shared: &Taken, now: Timestamp) -> Option<Period> {
        let until = shared.end.saturating_sub(RENEW_BELOW);
        (now < until).then(|| Period {
            withdrawals: self.withdrawals(),
            start: shared.start,
            until,
        })
    }

    /// Returns the committed descriptor, if the node shares its lease at every level
    /// (SCHEMA-LEASE-12).
    pub(crate) fn shared(
        &self,
        table: QualifiedTableId,
        now: Timestamp,
    ) -> Option<(Descriptor, Period)> {
        self.warm.note_use(self.env(), table, now);
        let held = &self.read_state().held;
        let shared = held.shared(table)?;
        Some((shared.table.clone(), self.period_of(shared, now)?))
    }

    /// Begins to use such a lease at `Structure`, and at `level` if that is wider.
    pub(crate) fn use_shared(
        &self,
        table: QualifiedTableId,
        level: Level,
        now: Timestamp,
    ) -> Option<(Lease, Option<Lease>, Period)> {
        self.warm.note_use(self.env(), table, now);
        let held = &self.read_state().held;
        let shared = held.shared(table)?;
        let period = self.period_of(shared, now)?;
        let wider = match level {
            Level::Structure => None,
            level => Some(held.begin_use(shared, level)?),
        };
        Some((held.begin_use(shared, Level::Structure)?, wider, period))
    }

    /// Returns whether a finished read at `at` may rely on the leases of a period
    /// (SCHEMA-LEASE-12).
    pub(crate) fn confirm(&self, period: Period, at: Timestamp) -> bool {
        let state = self.read_state();
        state.rely_on(at);
        period.start <= at && period.lasts(self.withdrawals(), at)
    }

    /// Returns the commit deadline for this version, renewing a nearly expired lease. A lapse is
    /// harmless: versions only increase, so one that is current twice was current in between.
    pub async fn extended(self: &Arc<Self>, lease: &Lease) -> Option<Timestamp> {
        self.extended_at(lease, self.env().clock.now()).await
    }

    /// Returns the end of a lease that is in use, if [`Leases::extended_at`] would not renew it.
    pub(crate) fn distant_end(lease: &Lease, now: Timestamp) -> Option<Timestamp> {
        Some(lease.deadline.get()).filter(|end| *end > now.saturating_add(RENEW_BELOW / 4))
    }

    /// As [`Leases::extended`], with a recent reading of the clock.
    pub(crate) async fn extended_at(
        self: &Arc<Self>,
        lease: &Lease,
        now: Timestamp,
    ) -> Option<Timestamp> {
        let end = self.end_of(lease);
        let enough = now.saturating_add(RENEW_BELOW / 4);
        if end.is_some_and(|end| end > enough) {
            return end;
        }
        let (_, level, epoch) = epoch_of(&lease.table, lease.level);
        let request = Request { level, epoch: Some(epoch) };
        // If renewal fails, the commit keeps its original deadline.
        Box::pin(self.take_or_renew(lease.table.place(), Some(request))).await;
        self.end_of(lease)
    }

    /// The latest end of a lease on this version.
    fn end_of(&self, lease: &Lease) -> Option<Timestamp> {
        self.read_state().held.uses.get(&epoch_of(&lease.table, lease.level)).map(|uses| uses.end)
    }

    /// Takes or renews a lease in the background, unless that is under way.
    pub fn want(self: &Arc<Self>, table: QualifiedTableId) {
        self.warm.note_use(self.env(), table, self.env().clock.latest());
        self.in_background(table, None);
    }

    /// Requests a lease and waits briefly for it.
    pub(crate) async fn acquire(self: &Arc<Self>, table: QualifiedTableId) {
        self.want(table);
        self.await_settled(table.database, &[table.id]).await;
    }

    /// Waits briefly for the requests that are under way for these leases.
    pub(crate) async fn await_settled(&self, database: DatabaseId, ids: &[TableId]) {
        self.wait_while(|state| state.is_busy(database, ids)).await;
    }

    async fn wait_while(&self, is_busy: impl Fn(&State) -> bool) {
        let wait = async {
            loop {
                let settled = self.settled.notified();
                if !is_busy(&self.state()) {
                    return;
                }
                settled.await;
            }
        };
        let _trips = self.acquisitions.wait();
        // After a timeout the caller finds no lease and does without (SCHEMA-LEASE-5).
        let _ = self.env().clock.timeout(ACQUIRE, wait).await;
    }

    /// Acquires a private lease despite a held schema lock (SCHEMA-LEASE-8).
    pub async fn jump_queue(
        self: &Arc<Self>,
        table: QualifiedTableId,
        level: Level,
    ) -> Option<Lease> {
        let taken = self.take(table, Some(Request { level, epoch: None })).await.ok()??;
        self.install(&taken, level)
    }

    fn in_background(self: &Arc<Self>, table: QualifiedTableId, request: Option<Request>) {
        let id = table.cluster_id();
        let renewable = {
            let mut state = self.state();
            let cached = state.held.cached.get(&id);
            let renewable = cached.filter(|it| self.can_share_renewal(it, request)).cloned();
            let is_new = match renewable {
                Some(_) => !state.busy.contains(&id) && state.renewing.insert(id),
                None => state.busy.insert(id),
            };
            if !is_new {
                return;
            }
            renewable
        };
        self.prefetch_statistics(table);
        let leases = self.clone();
        let task = async move {
            if let Some(cached) = renewable {
                let is_renewed = leases.share_renewal(cached).await;
                let mut state = leases.state();
                state.renewing.remove(&id);
                if is_renewed || !state.busy.insert(id) {
                    return;
                }
            }
            let take = Box::pin(leases.take_or_renew(table, request));
            leases.acquisitions.clone().measure(take).await;
            leases.state().busy.remove(&id);
            leases.settled.notify_waiters();
        };
        self.env().tasks.spawn(Kind::SCHEMA_LEASE.name, Box::pin(task));
    }

    /// This read usually ends before a lease's write, so even the first plan has statistics.
    fn prefetch_statistics(&self, table: QualifiedTableId) {
        if table.id != ROLES {
            self.statistics.prefetch(table);
        }
    }

    /// Returns the terms of a lease that is requested now.
    fn terms(&self, database: DatabaseId) -> Terms {
        let until = self.env().clock.now().saturating_add(Kind::SCHEMA_LEASE.lifetime).raw();
        Terms {
            database: database.0,
            holder: self.holder,
            node: self.lock_notices.address(),
            until,
        }
    }

    /// Returns whether extending `cached` at all levels would satisfy the request in time.
    fn can_share_renewal(&self, cached: &Taken, request: Option<Request>) -> bool {
        cached.shared == Some(Level::Privileges)
            && request.is_none_or(|it| it.epoch == Some(it.level.epoch(cached.table.version)))
            && self.renewals.accepts(cached.end)
    }

    /// Extends a cached lease at all levels, if no change has taken the schema lock (`renewals`).
    /// Returns whether that is known to have happened.
    async fn share_renewal(self: &Arc<Self>, cached: Taken) -> bool {
        let id = cached.table.place().cluster_id();
        let version = cached.table.version;
        let end = self.env().clock.now().saturating_add(Kind::SCHEMA_LEASE.lifetime);
        let node = self.lock_notices.address();
        let row = LeaseRecord { version, node, ..LeaseRecord::default() };
        let rows = [cached.end, end].map(|end| row.with_ends(|_, _| end));
        let key = keys::lease(id, self.holder);
        let schema_lock = keys::schema_lock(id);
        let is_renewed = self.renewals.renew(key, rows, Some(schema_lock)).await;
        if is_renewed {
            drop(self.install(&Taken { end, ..cached }, Level::Privileges));
        }
        is_renewed
    }

    async fn take_or_renew(self: &Arc<Self>, table: QualifiedTableId, request: Option<Request>) {
        match self.take(table, request).await {
            Ok(Some(taken)) => drop(self.install(&taken, taken.level)),
            Ok(None) if request.is_none() => {
                self.state().held.withdraw(table.cluster_id(), Level::Structure)
            }
            // Failure is harmless: a lease only saves a read.
            Ok(None) | Err(_) => {}
        }
    }

    /// Reads the schema lock and the descriptor, and writes the widest lease that the schema lock
    /// allows, in one transaction.
    pub async fn take(
        &self,
        QualifiedTableId { database, id }: QualifiedTableId,
        request: Option<Request>,
    ) -> Result<Option<Taken>, TxnError> {
        let terms = self.terms(database);
        let found = self.db().run(TxnOptions::default(), move |txn| {
            Box::pin(async move {
                let mut written =
                    lease_writer::write(txn, terms, &[id], IfLocked::Narrow(request)).await?;
                Ok::<_, TxnError>((written.pop(), txn.read_ts()))
            })
        });
        let (Some(Written { table, level, shared, .. }), read_at) = found.await? else {
            return Ok(None);
        };
        let end = Timestamp::from_raw(terms.until);
        // The version is current from its read timestamp until `end` (SCHEMA-LEASE-9).
        let start = self.env().clock.reach(read_at).await;
        Ok(Some(Taken { table, level, start, end, shared }))
    }

    /// Makes a written lease available to the node's transactions, and begins to use it. Returns
    /// `None` if it has been released meanwhile (SCHEMA-LEASE-11).
    pub fn install(self: &Arc<Self>, taken: &Taken, level: Level) -> Option<Lease> {
        let (lease, begin) = {
            let mut state = self.state();
            let table = taken.table.place().cluster_id();
            if state.released.iter().any(|(id, end)| *id == table && taken.end <= *end) {
                return None;
            }
            state.held.install(taken.clone());
            (state.held.begin_use(taken, level), !std::mem::replace(&mut state.is_polling, true))
        };
        if begin {
            self.env().tasks.spawn("schema lease keeper", Box::pin(self.clone().keep()));
        }
        lease
    }

    /// Releases revoked leases and renews those in use (SCHEMA-LEASE-7), until none remain.
    async fn keep(self: Arc<Self>) {
        let mut swept = self.env().clock.monotonic();
        // A running sweep holds a second reference.
        let sweeping = Arc::new(());
        let mut locks = Vec::new();
        let mut read_at = swept;
        loop {
            let may_have_changed = self.wait_for_locks(&locks, read_at).await;
            let now = self.env().clock.now();
            {
                let mut state = self.state();
                state.held.forget(now);
                if state.held.uses.is_empty() {
                    state.is_polling = false;
                    return;
                }
            }
            if may_have_changed {
                // On failure, retry at the next notice. At worst the change waits for expiration.
                read_at = self.env().clock.monotonic();
                locks = closed(&self.claims).await.unwrap_or_default();
                for (id, schema_lock) in &locks {
                    self.release_unused(*id, schema_lock.level).await;
                }
            }
            // An overloaded node may have let a lease lapse just now.
            let since = now.saturating_sub(Kind::SCHEMA_LEASE.lifetime);
            let ending =
                self.state().held.in_use_and_ending(since, now.saturating_add(RENEW_BELOW));
            for (table, level, epoch) in ending {
                self.in_background(table, Some(Request { level, epoch: Some(epoch) }));
            }
            self.renew_warm(now);
            let time = self.env().clock.monotonic();
            let period = self.db().reports().patrol_period(SWEEP);
            if time.saturating_sub(swept) >= period && Arc::strong_count(&sweeping) == 1 {
                swept = time;
                // A sweep may wait for intents, which must not delay renewals.
                let leases = self.clone();
                let sweeping = sweeping.clone();
                let task = async move {
                    (leases.sweep)(&leases).await;
                    drop(sweeping);
                };
                self.env().tasks.spawn("schema sweep", Box::pin(task));
            }
        }
    }

    /// Renews the leases that statements have used recently (`warm_leases`).
    fn renew_warm(self: &Arc<Self>, now: Timestamp) {
        let soon = now.saturating_add(RENEW_WARM_BELOW);
        for table in self.warm.wanted(self.db(), self.env(), now) {
            let is_due = self.state().held.shared(table).is_some_and(|lease| lease.end <= soon);
            if is_due {
                self.in_background(table, None);
            }
        }
    }

    /// Returns whether another node, or more than `own` local transactions, lease the table. Sends
    /// the nodes a notice if one is `due`.
    pub(crate) async fn has_other_users(
        &self,
        id: ClusterId,
        own: usize,
        due: &mut Duration,
    ) -> Result<bool, TxnError> {
        let (mut txn, (start, end)) = (self.db().begin(TxnOptions::default()), keys::leases(id));
        let mut nodes = Vec::new();
        let mut is_leased = false;
        for row in txn.scan(start, end, MAX_LEASES).await? {
            let lease: LeaseRecord = codec::decode(&row.value).map_err(invalid)?;
            if !lease.has_expired(txn.read_ts()) {
                nodes.push(lease.node);
                is_leased |= row.key != keys::lease(id, self.holder);
            }
        }
        self.lock_notices.send(&nodes, due);
        Ok(is_leased || self.state().held.has_other_users(id, own, txn.read_ts()))
    }

    /// Waits for the next round of [`Self::keep`]. Returns whether to read the schema locks, which
    /// were `locks` at `read_at`.
    async fn wait_for_locks(&self, locks: &[(ClusterId, HeldLock)], read_at: Duration) -> bool {
        // A change waits for this node, which must release each lease as soon as it is unused.
        if locks.iter().any(|(id, lock)| self.state().held.has_affected(*id, lock.level)) {
            self.env().clock.pace(POLL_INTERVAL).await;
            return true;
        }
        self.lock_notices.wait(read_at, &self.survey).await
    }

    /// Stops sharing the leases that block a change at this level, and releases the unused ones
    /// (SCHEMA-LEASE-6).
    pub async fn release_unused(&self, id: ClusterId, change: Level) {
        let Some(release) = self.withdraw(id, change) else { return };
        let removed = self.db().run(TxnOptions::default(), move |txn| Box::pin(release.write(txn)));
        if removed.await.is_ok() {
            self.forget_released(release);
        }
    }

    /// Stops sharing the leases that block a change at this level, and returns the unused ones.
    pub(crate) fn withdraw(&self, table: ClusterId, change: Level) -> Option<Release> {
        let now = self.env().clock.now();
        let mut state = self.state();
        let relied_until = state.relied_until();
        let State { held, released, .. } = &mut *state;
        held.withdraw(table, change);
        let ends =
            Level::ALL.map(|level| held.unused(table, level, now).filter(|_| level >= change));
        let release = Release { table, holder: self.holder, ends, relied_until };
        let latest = ends.into_iter().flatten().max()?;
        released.retain(|(id, end)| now < *end && (*id != table || latest < *end));
        released.push((table, latest));
        Some(release)
    }

    /// Forgets the leases of a committed release.
    pub(crate) fn forget_released(&self, release: Release) {
        for (level, end) in Level::ALL.into_iter().zip(release.ends) {
            let Some(end) = end else { continue };
            self.state().held.forget_unused(release.table, level, end);
        }
    }

    /// Records that a transaction relied on its leases at `at`, usually its commit timestamp. Call
    /// this before dropping the leases.
    pub fn relied_on_at(&self, at: Timestamp) {
        self.read_state().rely_on(at);
    }

    /// Returns the earliest timestamp at which a lease or presence row may be deleted
    /// (SCHEMA-LEASE-10).
    pub(crate) fn relied_until(&self) -> Timestamp {
        self.read_state().relied_until()
    }

    /// Records that an ambiguous commit may still apply until `lease` expires.
    pub fn doubt(&self, lease: &Lease) {
        let mut state = self.state();
        let uses = state.held.uses.entry(epoch_of(&lease.table, lease.level)).or_default();
        uses.in_doubt = uses.in_doubt.max(lease.end).max(uses.end);
    }
}
