//! Schema locks: per-table locks with which schema changes drain leases (SCHEMA-LEASE-3 and
//! SCHEMA-LEASE-4).
//!
//! A held schema lock is two rows. The schema lock row names its owner, a schema change, and the
//! heartbeat row is the owner's claim (`claim`). The change deletes the
//! schema lock row in its own transaction. Separate transactions renew the heartbeat, which is the
//! change's commit deadline. A schema lock is first *held* (draining), then *shut* (drained):
//!
//! | State | New transaction | Transaction that holds a lease |
//! |---|---|---|
//! | open | acquires a lease or reads the descriptor | renews it |
//! | closed | waits | renews it; the change waits |
//! | shut | waits | none remain |
//!
//! - SCHEMA-LOCK-1. A schema lock is held at a timestamp if its owner's heartbeat is unexpired at
//!   that timestamp. Otherwise it is open.
//! - SCHEMA-LOCK-2. A held schema lock never lapses between heartbeats (CLAIM-4).
//! - SCHEMA-LOCK-3. Taking a schema lock writes both rows, so an expired owner can neither renew
//!   nor commit.
//! - SCHEMA-LOCK-4. The change commits before its latest acknowledged heartbeat expires.
//! - SCHEMA-LOCK-5. A schema lock row without its owner's heartbeat is open.
//! - SCHEMA-LOCK-6. A transaction waits for one owner only, so back-to-back changes cannot starve
//!   it. The wait is bounded ([`STANDOFF`]) if the owner may be waiting for it, directly or
//!   indirectly.
//! - SCHEMA-LOCK-7. A change excludes unleased writers by writing the descriptor. LOCK TABLE writes
//!   a *cutoff* instead, which unleased writers include in their read set. They commit below the
//!   cutoff or abort, and the lock's owner reads above it. A cutoff is valid while its owner holds
//!   the schema lock, and is deleted with the schema lock.
//! - SCHEMA-LOCK-8. A schema lock affects only the leases that its level does (`level`). Its owner
//!   can raise it or lower it, which rewrites the row. The owner's transaction therefore neither
//!   locks the row nor depends on it; the commit deadline (SCHEMA-LOCK-4) alone proves ownership.

pub(crate) mod sharing;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::ClusterId;
use sql_records::claim::{self, Claim, Kind};
use sql_records::keys;
use sql_rows::{OrSql, from_txn};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Access, CommitDeadline, Condition, TxnError, TxnHandle, TxnOptions};
use txn::{Mutant, Timestamp};

use crate::codec::{self, Cutoff};
use crate::deadlock::{Detector, Holder, Verdict, Waiter};
use crate::lease::{Leases, MAX_LEASES, Release};
use crate::lease_state::{Lease, LeaseRecord};
use crate::level::Level;
use crate::schema_lock_state::{HeldLock, SchemaLock, held_lock, held_schema_locks};
use crate::table_lock::TableLock;

/// Initial and maximum delay when polling a schema lock or leases.
const FIRST_PAUSE: Duration = Duration::from_millis(5);
const LAST_PAUSE: Duration = Duration::from_millis(50);
/// How long a transaction that may block others waits while the schema lock's owner is also
/// waiting.
const STANDOFF: Duration = Duration::from_secs(1);
/// How long the victim of a deadlock goes without its schema locks, so that the other waiters go
/// first.
pub(crate) const DEADLOCK_BACKOFF: Duration = Duration::from_millis(250);
/// How long an optional change lets new users wait while the current ones finish.
const OPTIONAL_WAIT: Duration = Duration::from_millis(600);

/// Options for waiting for a schema lock.
#[derive(Clone, Debug, Default)]
pub struct WaitOptions {
    /// `lock_timeout`.
    pub limit: Option<Duration>,
    /// Tables that the transaction uses, or changes: others may wait for it.
    pub holds: Vec<TableId>,
    /// The transaction, as the deadlock detector sees it.
    pub(crate) waiter: Waiter,
    /// The transaction cannot go on without a lease, so it waits for a shut schema lock even in a
    /// standoff.
    pub(crate) needs_lease: bool,
    /// Shows the wait in `pg_locks`.
    pub(crate) holder: Weak<Holder>,
}

/// How a wait for a schema lock has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitOutcome {
    /// The schema lock was free.
    Open,
    /// The change has ended, or there was a standoff.
    Waited,
    /// The change waits for the caller, which must not queue behind it.
    Awaited,
}

/// The result of an attempt to take a schema lock.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Seized {
    /// Another change holds it, or the caller must queue.
    No { has_members: bool },
    /// Leases may remain.
    Held,
    /// No affected lease remains.
    Shut,
}

/// A wait for a schema lock.
struct Wait<'l> {
    leases: &'l Arc<Leases>,
    options: WaitOptions,
    detector: Detector,
    since: Duration,
    pause: Duration,
    /// Start of a possible mutual wait.
    idle_since: Option<Duration>,
    /// The level of the awaited lease, unless the caller wants the schema lock itself.
    lease: Option<Level>,
    ticket: Option<sharing::Ticket>,
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.show(None);
    }
}

impl<'l> Wait<'l> {
    fn new(leases: &'l Arc<Leases>, table: ClusterId, mut options: WaitOptions) -> Self {
        let since = leases.env().clock.monotonic();
        options.waiter.table = table.id.0;
        let detector = Detector::new(leases, options.waiter.clone());
        let idle_since = None;
        let lease = None;
        let ticket = None;
        Wait { leases, options, detector, since, pause: FIRST_PAUSE, idle_since, lease, ticket }
    }

    /// Keeps later sharers behind the caller (SHARING-4).
    async fn queue(&mut self) -> SqlResult<()> {
        if self.ticket.is_none() {
            let table = self.options.waiter.awaited();
            self.ticket = Some(Box::pin(sharing::Ticket::take(self.leases, table)).await?);
        }
        Ok(())
    }

    fn show(&self, lock: Option<TableLock>) {
        if let Some(holder) = self.options.holder.upgrade() {
            *holder.awaited() = lock.map(|lock| (self.options.waiter.table, lock));
        }
    }

    /// Begins to wait for the leases that a level affects or, without one, for the schema lock.
    fn begin(&mut self, drains: Option<Level>) {
        self.options.waiter.drains = drains.map(i32::from);
        self.detector = Detector::new(self.leases, self.options.waiter.clone());
        self.pause = FIRST_PAUSE;
    }

    /// Backs off, or fails with 55P03 or 40P01. Returns false if the caller must release its schema
    /// lock, or pass the one that it waits for.
    async fn pause(&mut self) -> SqlResult<bool> {
        let waiter = &self.options.waiter;
        self.show(Some(match (self.lease, waiter.drains.map(|_| waiter.drains())) {
            (Some(Level::Structure), _) => TableLock::WaitsToRead,
            (Some(_), _) => TableLock::WaitsToWrite,
            (None, None) => TableLock::WaitsToChange,
            (None, Some(Level::Structure | Level::RowLocks)) => TableLock::DrainsAll,
            (None, Some(Level::Writes)) => TableLock::DrainsWriters,
            (None, Some(Level::Privileges)) => TableLock::Changes,
        }));
        match self.detector.poll().await {
            Some(Verdict::Requeue | Verdict::Pass) => return Ok(false),
            Some(Verdict::Abort) => {
                let detail = format!(
                    "The transaction waits for relation {}, whose holder in turn waits for it.",
                    self.options.waiter.table
                );
                return Err(from_txn(TxnError::Deadlock { detail }));
            }
            None => {}
        }
        let clock = &self.leases.env().clock;
        let mut pause = self.pause;
        if let Some(limit) = self.options.limit {
            let left = (self.since + limit).saturating_sub(clock.monotonic());
            if left.is_zero() {
                return Err(lock_timeout(self.options.waiter.table));
            }
            pause = pause.min(left);
        }
        clock.sleep(pause).await;
        self.pause = (self.pause * 2).min(LAST_PAUSE);
        Ok(true)
    }

    /// Returns true once the owner, or a change that this transaction blocks, has been waiting for
    /// [`STANDOFF`].
    fn is_standoff(&mut self, schema_lock: HeldLock, level: Level) -> bool {
        let now = self.leases.env().clock.monotonic();
        if self.options.holds.is_empty()
            || schema_lock.is_shut_for(level) && (self.options.needs_lease || !schema_lock.wanted)
        {
            self.idle_since = None;
            return false;
        }
        now.saturating_sub(*self.idle_since.get_or_insert(now)) >= STANDOFF
    }
}

/// Waits for the current change (SCHEMA-LOCK-6) if it affects leases at `level`. Cancellation-safe.
pub async fn pass(
    leases: &Arc<Leases>,
    table: ClusterId,
    level: Level,
    mut options: WaitOptions,
) -> SqlResult<WaitOutcome> {
    let found = read_lock(leases, table, &options).await.or_sql()?;
    let Some(mut schema_lock) = found.filter(|schema_lock| schema_lock.level <= level) else {
        return Ok(WaitOutcome::Open);
    };
    options.waiter.can_pass = true;
    let mut wait = Wait::new(leases, table, options);
    wait.lease = Some(level);
    // A writer asks for two leases in turn, and need not find its cycle twice.
    let holder = wait.options.holder.upgrade();
    let has_passed = holder.as_ref().is_some_and(|it| *it.passed() == Some(schema_lock.owner));
    loop {
        if !schema_lock.is_shut_for(level)
            && (has_passed || wait.options.waiter.holdings.block(table.id, schema_lock.level))
        {
            return Ok(WaitOutcome::Awaited);
        }
        if wait.is_standoff(schema_lock, level) {
            return Ok(WaitOutcome::Waited);
        }
        if !wait.pause().await? && !schema_lock.is_shut_for(level) {
            holder.iter().for_each(|it| *it.passed() = Some(schema_lock.owner));
            return Ok(WaitOutcome::Awaited);
        }
        if schema_lock.has_members {
            wait.queue().await?;
        }
        match read_lock(leases, table, &wait.options).await.or_sql()? {
            Some(found) if found.owner == schema_lock.owner && found.level <= level => {
                schema_lock = found;
            }
            _ => return Ok(WaitOutcome::Waited),
        }
    }
}

async fn read_lock(
    leases: &Leases,
    table: ClusterId,
    options: &WaitOptions,
) -> Result<Option<HeldLock>, TxnError> {
    let holds = options.holds.iter().map(|id| options.waiter.holdings.cluster_id(*id));
    let limit = options.limit;
    let holds = Arc::<[ClusterId]>::from_iter(holds);
    // A change that is being committed has an intent on its schema lock row.
    let looked = leases.db().run(TxnOptions::waiting_at_most(limit), move |txn| {
        let holds = holds.clone();
        Box::pin(async move {
            let found = held_lock(txn, table).await?;
            with_wanted(txn, found, &holds).await
        })
    });
    looked.await
}

async fn with_wanted(
    txn: &mut TxnHandle,
    mut found: Option<HeldLock>,
    holds: &[ClusterId],
) -> Result<Option<HeldLock>, TxnError> {
    if let Some(schema_lock) = &mut found
        && !holds.is_empty()
    {
        let closed = held_schema_locks(txn).await?;
        schema_lock.wanted =
            closed.iter().any(|(id, schema_lock)| !schema_lock.shut && holds.contains(id));
    }
    Ok(found)
}

/// A schema lock held by a schema change. Dropping it releases the schema lock in the background if
/// necessary.
pub struct SchemaLockGuard {
    leases: Arc<Leases>,
    table: ClusterId,
    claim: Arc<Claim>,
    /// The level at which it is shut.
    level: Level,
    /// A cutoff may have been written.
    is_cut_off: bool,
    /// Set if other transactions may have joined it.
    pub(crate) share: Option<sharing::Share>,
}

impl SchemaLockGuard {
    fn new(leases: &Arc<Leases>, table: ClusterId, level: Level) -> Self {
        let owner = leases.env().rng.next_u64();
        let claim = leases.claims.claim(Kind::SCHEMA_LOCK, keys::heartbeat(table), owner);
        let leases = leases.clone();
        SchemaLockGuard { leases, table, claim, level, is_cut_off: false, share: None }
    }

    /// Takes the schema lock if it is free, without draining any lease. The caller must drop it or
    /// raise it to `Structure`.
    pub(crate) async fn try_seize(leases: &Arc<Leases>, table: ClusterId) -> Option<Self> {
        let mut schema_lock = SchemaLockGuard::new(leases, table, Level::Structure);
        let is_seized =
            schema_lock.seize(Some(OPTIONAL_WAIT), None, false).await == Ok(Seized::Held);
        schema_lock.level = Level::Privileges;
        is_seized.then_some(schema_lock)
    }

    /// Waits briefly until only the caller's `own` leases remain, and returns whether they do.
    pub(crate) async fn await_other_users(&self, own: usize) -> bool {
        let clock = &self.leases.env().clock;
        self.leases.release_unused(self.table, Level::Structure).await;
        let give_up = clock.monotonic() + OPTIONAL_WAIT;
        let mut notice_due = Duration::ZERO;
        while self.leases.has_other_users(self.table, own, &mut notice_due).await != Ok(false) {
            if clock.monotonic() >= give_up {
                return false;
            }
            clock.sleep(LAST_PAUSE / 2).await;
        }
        true
    }

    /// Takes the schema lock, drains the affected leases and shuts it. Drops the caller's own
    /// leases once no other change can go first. Cancellation leaves the schema lock free.
    pub async fn close(
        leases: &Arc<Leases>,
        table: ClusterId,
        level: Level,
        options: WaitOptions,
        own: Vec<Lease>,
    ) -> SqlResult<SchemaLockGuard> {
        Self::close_or_join(leases, (table, level), options, own, false).await
    }

    /// Like [`Self::close`]. If it `may_join`, it takes a share instead as soon as one is offered.
    pub(crate) async fn close_or_join(
        leases: &Arc<Leases>,
        (table, level): (ClusterId, Level),
        mut options: WaitOptions,
        mut own: Vec<Lease>,
        may_join: bool,
    ) -> SqlResult<SchemaLockGuard> {
        let clock = &leases.env().clock;
        options.waiter.can_join = may_join;
        let mut wait = Wait::new(leases, table, options);
        loop {
            let schema_lock = SchemaLockGuard::new(leases, table, level);
            let mut release = if own.is_empty() { leases.withdraw(table, level) } else { None };
            loop {
                let queues = wait.options.waiter.can_join;
                let seized = schema_lock.seize(wait.options.limit, release.take(), queues);
                match seized.await.or_sql()? {
                    Seized::No { has_members } => {
                        if may_join && let Some(joined) = Self::join(leases, table, queues).await? {
                            return Ok(joined);
                        }
                        if !wait.pause().await? && queues {
                            // A member waits for the caller. If joining does not end that cycle, the
                            // next check chooses a victim.
                            wait.options.waiter.can_join = false;
                            wait.begin(None);
                        } else if has_members && !may_join {
                            wait.queue().await?;
                        }
                    }
                    Seized::Held => break,
                    Seized::Shut => return Ok(schema_lock),
                }
            }
            own.clear();
            wait.ticket = None;
            wait.options.waiter.holdings.leases.remove(&table.id.0);
            if schema_lock.drain(level, &mut wait).await? {
                return Ok(schema_lock);
            }
            drop(schema_lock);
            wait.begin(None);
            clock.sleep(DEADLOCK_BACKOFF).await;
        }
    }

    /// Takes the schema lock and starts its heartbeats. With `release`, the same transaction
    /// releases those leases and shuts the schema lock if they were the last. A caller that `queues`
    /// leaves it to the holders of tickets (SHARING-4).
    async fn seize(
        &self,
        lock_timeout: Option<Duration>,
        release: Option<Release>,
        queues: bool,
    ) -> Result<Seized, TxnError> {
        let SchemaLockGuard { table, level, .. } = *self;
        let has_members = Arc::new(AtomicBool::new(false));
        let found_members = has_members.clone();
        let options = TxnOptions::waiting_at_most(lock_timeout);
        let seized = self.claim.write(options, move |txn, term| {
            let found_members = found_members.clone();
            Box::pin(async move {
                // An earlier attempt may have committed without an acknowledgement.
                match held_lock(txn, table).await? {
                    Some(found) if found.owner != term.owner => {
                        found_members.store(found.has_members, Ordering::Relaxed);
                        return Ok(None);
                    }
                    None if queues && sharing::Ticket::exists(txn, table).await? => {
                        return Ok(None);
                    }
                    _ => {}
                }
                let mut is_shut = false;
                if let Some(release) = release {
                    release.write(txn).await?;
                    is_shut = blockers(txn, table, level).await?.is_empty();
                }
                txn.put(
                    keys::schema_lock(table),
                    codec::encode(&row(term.owner, level, !is_shut)),
                )?;
                term.put_heartbeat(txn)?;
                Ok(Some(if is_shut { Seized::Shut } else { Seized::Held }))
            })
        });
        let (Some(seized), at) = seized.await? else {
            return Ok(Seized::No { has_members: has_members.load(Ordering::Relaxed) });
        };
        self.claim.keep_alive();
        if let Some(release) = release {
            self.leases.forget_released(release);
            // The change next reads at the local time, which must not precede the leases' end.
            self.leases.env().clock.reach(at).await;
        }
        Ok(seized)
    }

    /// Drains the affected leases and shuts the schema lock. Returns false if the schema lock must
    /// be released to break a deadlock.
    async fn drain(&self, level: Level, wait: &mut Wait<'_>) -> SqlResult<bool> {
        wait.begin(Some(level));
        let mut notice_due = Duration::ZERO;
        loop {
            self.leases.release_unused(self.table, level).await;
            let nodes = shut(self, level).await.or_sql()?;
            let nodes = nodes.ok_or_else(lost)?;
            if nodes.is_empty() || self.leases.env().mutation(Mutant::SchemaChangeDoesNotWait) {
                return Ok(true);
            }
            self.leases.lock_notices.send(&nodes, &mut notice_due);
            if !wait.pause().await? {
                return Ok(false);
            }
        }
    }

    /// Shuts the schema lock for a change at this level, unless it already is (SCHEMA-LOCK-8).
    pub async fn raise(&mut self, level: Level, mut options: WaitOptions) -> SqlResult<()> {
        if self.level <= level {
            return Ok(());
        }
        options.waiter.can_requeue = false;
        self.drain(level, &mut Wait::new(&self.leases, self.table, options)).await?;
        self.level = level;
        Ok(())
    }

    /// Opens the schema lock for the leases that a change at `level` leaves valid (SCHEMA-LOCK-8).
    pub(crate) async fn lower(&mut self, level: Level) -> SqlResult<()> {
        // If the write is cancelled, a later `raise` must not trust the old level.
        self.level = level;
        let nodes = shut(self, level).await.or_sql()?;
        if nodes.is_some_and(|nodes| nodes.is_empty()) { Ok(()) } else { Err(lost()) }
    }

    /// The level at which the schema lock is shut.
    pub(crate) fn level(&self) -> Level {
        self.level
    }

    /// Returns false if the heartbeat expired. The change may then take the schema lock again.
    pub fn is_alive(&self) -> bool {
        self.claim.is_alive()
    }

    /// Reads the schema lock in the change's transaction, ordering its later reads after every
    /// lease. Call [`release_in`] just before the commit: an earlier intent could block all readers
    /// of schema locks for the rest of the change.
    pub async fn enter(&self, txn: &mut TxnHandle) -> SqlResult<()> {
        let bytes = txn.read(keys::schema_lock(self.table), Access::Peek).await;
        let schema_lock: SchemaLock = codec::decode(&bytes.or_sql()?.ok_or_else(lost)?)?;
        if schema_lock.owner != self.claim.owner {
            return Err(lost());
        }
        txn.require(Condition::Before(self.claim.deadline.clone()));
        Ok(())
    }

    /// Returns the deadline for the change's commit (SCHEMA-LOCK-4).
    pub(crate) fn deadline(&self) -> CommitDeadline {
        self.claim.deadline.clone()
    }

    /// Releases the schema lock of a change that was rolled back, and lets the rest of its
    /// transaction commit at any time.
    pub(crate) fn abandon(self) {
        self.claim.deadline.extend(Timestamp::MAX);
    }

    /// Writes the cutoff against unleased writers (SCHEMA-LOCK-7) and waits for the local clock to
    /// pass it.
    pub async fn cutoff(&mut self) -> Result<(), TxnError> {
        self.is_cut_off = true;
        let table = self.table;
        let owner = self.claim.owner;
        let cut_off = self.leases.db().run_dated(TxnOptions::default(), move |txn| {
            Box::pin(async move {
                // Reading the schema lock orders the cutoff after it, as validity requires. An owner
                // that lost the schema lock cannot commit.
                if held_lock(txn, table)
                    .await?
                    .is_some_and(|schema_lock| schema_lock.owner == owner)
                {
                    txn.put(keys::cutoff(table), codec::encode(&Cutoff { owner }))?;
                }
                Ok::<_, TxnError>(())
            })
        });
        let ((), at) = cut_off.await?;
        self.leases.env().clock.reach(at).await;
        Ok(())
    }
}

/// Returns whether the table has a valid cutoff at the read timestamp (SCHEMA-LOCK-7).
pub async fn is_cut_off(txn: &mut TxnHandle, table: ClusterId) -> Result<bool, TxnError> {
    let Some(cutoff) = codec::get::<Cutoff>(txn, keys::cutoff(table)).await? else {
        return Ok(false);
    };
    Ok(held_lock(txn, table).await?.is_some_and(|schema_lock| schema_lock.owner == cutoff.owner))
}

/// Releases the schema lock atomically with the change, which must commit next.
pub fn release_in(txn: &mut TxnHandle, table: ClusterId) -> SqlResult<()> {
    txn.delete(keys::schema_lock(table)).or_sql()
}

impl Drop for SchemaLockGuard {
    fn drop(&mut self) {
        let table = self.table;
        let is_cut_off = self.is_cut_off;
        // Another change may hold the schema lock by now, so each row's owner is checked.
        self.claim.release(TxnOptions::default(), move |txn, term| {
            Box::pin(async move {
                let schema_lock = codec::get::<SchemaLock>(txn, keys::schema_lock(table)).await?;
                let schema_lock = schema_lock.filter(|found| found.owner == term.owner);
                // The last member releases it (SHARING-1).
                if schema_lock.is_some_and(|found| found.has_members)
                    && sharing::has_others(txn, table, term.owner, &term.key).await?
                {
                    return txn.delete(term.key);
                }
                if schema_lock.is_some() {
                    txn.delete(keys::schema_lock(table))?;
                }
                let cutoff = Some(Cutoff { owner: term.owner });
                if is_cut_off && codec::get::<Cutoff>(txn, keys::cutoff(table)).await? == cutoff {
                    txn.delete(keys::cutoff(table))?;
                }
                if term.own_heartbeat(txn).await?.is_some() {
                    txn.delete(term.key)?;
                }
                Ok(())
            })
        });
    }
}

/// 55P03 for a wait for a table.
pub(crate) fn lock_timeout(table: u32) -> SqlError {
    SqlError::new(SqlState::LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout")
        .detail(format!("Another transaction holds relation {table}."))
}

fn lost() -> SqlError {
    SqlError::new(
        SqlState::SERIALIZATION_FAILURE,
        "could not change the table: the schema change's heartbeat expired",
    )
}

fn row(owner: u64, level: Level, renewable: bool) -> SchemaLock {
    SchemaLock { owner, renewable, level: level.into(), ..SchemaLock::default() }
}

/// Returns the node of each lease that blocks a change at `level`, or zero where it is unknown.
/// Deletes expired leases.
async fn blockers(
    txn: &mut TxnHandle,
    table: ClusterId,
    level: Level,
) -> Result<Vec<u64>, TxnError> {
    let (start, end) = keys::leases(table);
    let rows = txn.scan(start, end, MAX_LEASES).await?;
    let is_complete = rows.len() < MAX_LEASES;
    let live = claim::sweep::<LeaseRecord>(txn, rows)?;
    let blocking = live.iter().filter(|(_, lease)| txn.read_ts() < lease.blocks_until(level));
    Ok(blocking.map(|(_, lease)| lease.node).chain((!is_complete).then_some(0)).collect())
}

/// Shuts the schema lock at `level` if no affected lease remains (SCHEMA-LEASE-3), or leaves it
/// held at that level. Returns the [`blockers`], or `None` if the owner has lost it.
async fn shut(guard: &SchemaLockGuard, level: Level) -> Result<Option<Vec<u64>>, TxnError> {
    let SchemaLockGuard { table, .. } = *guard;
    let leases = &guard.leases;
    let owner = guard.claim.owner;
    let shut = leases.db().run_dated(TxnOptions::default(), move |txn| {
        Box::pin(async move {
            let found = held_lock(txn, table).await?.filter(|found| found.owner == owner);
            let Some(schema_lock) = found else { return Ok::<_, TxnError>(None) };
            let nodes = blockers(txn, table, level).await?;
            let is_last = nodes.is_empty();
            if is_last || schema_lock.level != level {
                let shut_for_writes =
                    level <= Level::Writes && schema_lock.is_shut_for(Level::Writes);
                let shut_for_row_locks =
                    level <= Level::RowLocks && schema_lock.was_shut_at_row_locks();
                let next = row(owner, level, !is_last);
                let has_members = schema_lock.has_members;
                let next = SchemaLock { shut_for_writes, shut_for_row_locks, has_members, ..next };
                txn.put(keys::schema_lock(table), codec::encode(&next))?;
            }
            Ok(Some(nodes))
        })
    });
    let (nodes, at) = shut.await?;
    // The change next reads at the local time, which must not precede the leases' end.
    leases.env().clock.reach(at).await;
    Ok(nodes)
}
