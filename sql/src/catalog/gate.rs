//! Gates: the per-table locks with which schema changes drain leases (L3 and L4 of `lease`).
//!
//! A closed gate is two rows. The gate row names its owner, a schema change, and the heartbeat row
//! (`Beat`) holds the owner's expiration. The change reads and deletes the gate row in its own
//! transaction. Separate transactions renew the heartbeat, which is the change's commit deadline. A
//! gate is first *closed* (draining), then *shut* (drained):
//!
//! | State | New transaction | Transaction that holds a lease |
//! |---|---|---|
//! | open | acquires a lease or reads the descriptor | renews it |
//! | closed | waits | renews it; the change waits |
//! | shut | waits | none remain |
//!
//! - B1. A gate is closed at a timestamp if its owner's heartbeat is unexpired at that timestamp.
//!   Otherwise it is open.
//! - B2. Only the owner renews a heartbeat, and only before it expires, so the gate never opens
//!   between heartbeats.
//! - B3. Closing a gate writes both rows, so an expired owner can neither renew nor commit.
//! - B4. The change commits before its latest acknowledged heartbeat expires.
//! - B5. A gate written by an older build without heartbeats is shut until the time in its row.
//!   Such builds treat a newer gate as closed while the row exists. This permits rolling upgrades.
//! - B6. A transaction waits for one owner only, so back-to-back changes cannot starve it. The wait
//!   is bounded ([`STANDOFF`]) if the owner may be waiting for it, directly or indirectly.
//! - B7. A change excludes unleased writers by writing the descriptor. LOCK TABLE writes a *fence*
//!   instead, which unleased writers include in their read set. They commit below the fence or
//!   abort, and the lock's owner reads above it. A fence is valid while its owner holds the gate,
//!   and is deleted with the gate.
//! - B8. A gate affects only the leases that its level does (`level`). Its owner can raise it to
//!   `Structure`, which rewrites the row. The owner's transaction therefore does not lock the row
//!   of a weaker gate; the commit deadline (B4) alone proves ownership.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use sql_catalog::descriptor::TableId;
use sql_exec::{OrSql, from_txn};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{CommitDeadline, Txn, TxnError, TxnOptions};
use txn::{Mutant, Timestamp};

use super::codec::{self, Beat, Fence, invalid};
use super::deadlock::{Detector, Verdict, Waiter};
use super::gate_state::{Closed, Gate, closed_by, closed_gates};
use super::keys;
use super::lease::Leases;
use super::lease_state::{Lease, LeaseRecord};
use super::level::Level;

/// Heartbeat lifetime, which bounds how long a crashed change blocks others.
pub(super) const ALIVE: Duration = Duration::from_secs(10);
/// Heartbeat interval.
const BEAT: Duration = Duration::from_secs(2);
/// Retry delay after a failed heartbeat.
const BEAT_AGAIN: Duration = Duration::from_millis(500);
/// Timeout for one heartbeat.
const BEAT_TIMEOUT: Duration = Duration::from_secs(4);
/// Initial and maximum delay when polling a gate or leases.
const FIRST_PAUSE: Duration = Duration::from_millis(5);
const LAST_PAUSE: Duration = Duration::from_millis(50);
/// How long a transaction that may block others waits while the gate's owner is also waiting.
const STANDOFF: Duration = Duration::from_secs(1);
/// How long the victim of a deadlock leaves its gates open, so that the other waiters go first.
pub(super) const GIVE_WAY: Duration = Duration::from_millis(250);
/// Maximum lease rows scanned per table. Each node incarnation has one.
const MAX_LEASES: usize = 10_000;

/// Options for waiting at a gate.
#[derive(Clone, Debug, Default)]
pub(super) struct Patience {
    /// `lock_timeout`.
    pub(super) limit: Option<Duration>,
    /// Tables that the transaction uses, or changes: others may wait for it.
    pub(super) holds: Vec<TableId>,
    /// The transaction, as the deadlock detector sees it.
    pub(super) waiter: Waiter,
    /// The transaction cannot go on without a lease, so it waits at a shut gate even in a standoff.
    pub(super) needs_lease: bool,
}

/// How a wait at a gate has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Passage {
    /// The gate was open.
    Open,
    /// The change has ended, or there was a standoff.
    Waited,
    /// The change waits for the caller, which must not queue behind it.
    Awaited,
}

/// A wait for a gate.
struct Wait<'l> {
    leases: &'l Arc<Leases>,
    patience: Patience,
    detector: Detector,
    since: Duration,
    pause: Duration,
    /// Start of a possible mutual wait.
    idle_since: Option<Duration>,
}

impl<'l> Wait<'l> {
    fn new(leases: &'l Arc<Leases>, table: TableId, mut patience: Patience) -> Self {
        let since = leases.env().clock.monotonic();
        patience.waiter.table = table.0;
        let detector = Detector::new(leases, patience.waiter.clone());
        Wait { leases, patience, detector, since, pause: FIRST_PAUSE, idle_since: None }
    }

    /// Begins to wait for the leases that a level affects or, without one, for the gate.
    fn begin(&mut self, drains: Option<Level>) {
        self.patience.waiter.drains = drains.map(i32::from);
        self.detector = Detector::new(self.leases, self.patience.waiter.clone());
        self.pause = FIRST_PAUSE;
    }

    /// Backs off, or fails with 55P03 or 40P01. Returns false if the caller must reopen its gate.
    async fn pause(&mut self) -> SqlResult<bool> {
        match self.detector.poll().await {
            Some(Verdict::Requeue) => return Ok(false),
            Some(Verdict::Abort) => {
                let detail = format!(
                    "The transaction waits for relation {}, whose holder in turn waits for it.",
                    self.patience.waiter.table
                );
                return Err(from_txn(TxnError::Deadlock { detail }));
            }
            None => {}
        }
        let clock = &self.leases.env().clock;
        let mut pause = self.pause;
        if let Some(limit) = self.patience.limit {
            let left = (self.since + limit).saturating_sub(clock.monotonic());
            if left.is_zero() {
                let text = "canceling statement due to lock timeout";
                let detail =
                    format!("Another transaction holds relation {}.", self.patience.waiter.table);
                return Err(SqlError::new(SqlState::LOCK_NOT_AVAILABLE, text).detail(detail));
            }
            pause = pause.min(left);
        }
        clock.sleep(pause).await;
        self.pause = (self.pause * 2).min(LAST_PAUSE);
        Ok(true)
    }

    /// Returns true once the owner, or a change that this transaction blocks, has been waiting for
    /// [`STANDOFF`].
    fn is_standoff(&mut self, gate: Closed, level: Level) -> bool {
        let now = self.leases.env().clock.monotonic();
        if self.patience.holds.is_empty()
            || gate.is_shut_for(level) && (self.patience.needs_lease || !gate.wanted)
        {
            self.idle_since = None;
            return false;
        }
        now.saturating_sub(*self.idle_since.get_or_insert(now)) >= STANDOFF
    }
}

/// Waits for the current change (B6) if it affects leases at `level`. Cancellation-safe.
pub(super) async fn pass(
    leases: &Arc<Leases>,
    table: TableId,
    level: Level,
    patience: Patience,
) -> SqlResult<Passage> {
    let found = look(leases, table, &patience).await.or_sql()?;
    let Some(mut gate) = found.filter(|gate| gate.level <= level) else { return Ok(Passage::Open) };
    let mut wait = Wait::new(leases, table, patience);
    loop {
        if !gate.is_shut_for(level) && wait.patience.waiter.holdings.block(table, gate.level) {
            return Ok(Passage::Awaited);
        }
        if wait.is_standoff(gate, level) {
            return Ok(Passage::Waited);
        }
        wait.pause().await?;
        match look(leases, table, &wait.patience).await.or_sql()? {
            Some(found) if found.owner == gate.owner => gate = found,
            _ => return Ok(Passage::Waited),
        }
    }
}

async fn look(
    leases: &Leases,
    table: TableId,
    patience: &Patience,
) -> Result<Option<Closed>, TxnError> {
    let (limit, holds) = (patience.limit, Arc::<[TableId]>::from(&patience.holds[..]));
    let looked = leases.db().run(TxnOptions::default(), move |txn| {
        let holds = holds.clone();
        Box::pin(async move {
            // A change that is being committed has locked its gate.
            txn.set_lock_timeout(limit);
            let found = closed_by(txn, table).await?;
            with_wanted(txn, found, &holds).await
        })
    });
    looked.await
}

async fn with_wanted(
    txn: &mut Txn,
    mut found: Option<Closed>,
    holds: &[TableId],
) -> Result<Option<Closed>, TxnError> {
    if let Some(gate) = &mut found
        && !holds.is_empty()
    {
        let closed = closed_gates(txn).await?;
        gate.wanted = closed.iter().any(|(id, gate)| !gate.shut && holds.contains(id));
    }
    Ok(found)
}

/// A gate held by a schema change. Dropping it opens the gate in the background if necessary.
pub(super) struct ClosedGate {
    leases: Arc<Leases>,
    table: TableId,
    owner: u64,
    /// The level at which it is shut.
    level: Level,
    deadline: CommitDeadline,
    /// A fence may have been written.
    is_fenced: bool,
    /// Heartbeats continue until this is dropped.
    life: Arc<()>,
}

impl ClosedGate {
    /// Closes the gate, drains the affected leases and shuts it. Drops the caller's own leases once
    /// no other change can go first. Cancellation leaves the gate open.
    pub(super) async fn close(
        leases: &Arc<Leases>,
        table: TableId,
        level: Level,
        patience: Patience,
        mut own: Vec<Lease>,
    ) -> SqlResult<ClosedGate> {
        let (clock, tasks) = (&leases.env().clock, &leases.env().tasks);
        let mut wait = Wait::new(leases, table, patience);
        loop {
            let gate = ClosedGate {
                leases: leases.clone(),
                table,
                owner: leases.env().rng.next_u64(),
                level,
                deadline: CommitDeadline::new(Timestamp::ZERO),
                is_fenced: false,
                life: Arc::default(),
            };
            while !gate.seize(wait.patience.limit).await.or_sql()? {
                wait.pause().await?;
            }
            let (deadline, life) = (gate.deadline.clone(), Arc::downgrade(&gate.life));
            let beats = beat(leases.clone(), keys::beat(table), gate.owner, deadline, life);
            tasks.spawn("schema gate", Box::pin(beats));
            own.clear();
            wait.patience.waiter.holdings.leases.remove(&table.0);
            if gate.drain(level, &mut wait).await? {
                return Ok(gate);
            }
            drop(gate);
            wait.begin(None);
            clock.sleep(GIVE_WAY).await;
        }
    }

    /// Closes the gate and writes the first heartbeat. Returns false if another change holds it.
    async fn seize(&self, lock_timeout: Option<Duration>) -> Result<bool, TxnError> {
        let ClosedGate { table, owner, level, .. } = *self;
        let until = self.leases.env().clock.now().saturating_add(ALIVE);
        let seized = self.leases.db().run(TxnOptions::default(), move |txn| {
            Box::pin(async move {
                txn.set_lock_timeout(lock_timeout);
                // An earlier attempt may have committed without an acknowledgement.
                if closed_by(txn, table).await?.is_some_and(|found| found.owner != owner) {
                    return Ok::<_, TxnError>(false);
                }
                txn.put(keys::gate(table), codec::encode(&row(owner, level, true)))?;
                txn.put(keys::beat(table), codec::encode(&Beat { owner, until: until.raw() }))?;
                Ok(true)
            })
        });
        let is_seized = seized.await?;
        if is_seized {
            self.deadline.extend(until);
        }
        Ok(is_seized)
    }

    /// Drains the affected leases and shuts the gate. Returns false if the gate must reopen to
    /// break a deadlock.
    async fn drain(&self, level: Level, wait: &mut Wait<'_>) -> SqlResult<bool> {
        wait.begin(Some(level));
        loop {
            self.leases.give_back(self.table, level).await;
            let is_shut = shut(&self.leases, self.table, self.owner, level).await.or_sql()?;
            if is_shut.ok_or_else(lost)?
                || self.leases.env().mutation(Mutant::SchemaChangeDoesNotWait)
            {
                return Ok(true);
            }
            if !wait.pause().await? {
                return Ok(false);
            }
        }
    }

    /// Shuts the gate for a change at this level, unless it already is (B8).
    pub(super) async fn raise(&mut self, level: Level, mut patience: Patience) -> SqlResult<()> {
        if self.level <= level {
            return Ok(());
        }
        patience.waiter.can_requeue = false;
        self.drain(level, &mut Wait::new(&self.leases, self.table, patience)).await?;
        self.level = level;
        Ok(())
    }

    /// The level at which the gate is shut.
    pub(super) fn level(&self) -> Level {
        self.level
    }

    /// Returns false if the heartbeat expired. The change may then close the gate again.
    pub(super) fn is_alive(&self) -> bool {
        self.leases.env().clock.now() < self.deadline.get()
    }

    /// Reads the gate in the change's transaction, ordering its later reads after every lease. Call
    /// [`open_with`] just before the commit: an earlier intent could block all readers of gates for
    /// the rest of the change.
    pub(super) async fn enter(&self, txn: &mut Txn) -> SqlResult<()> {
        let key = keys::gate(self.table);
        let bytes = match self.level {
            Level::Structure => txn.get_for_update(key).await,
            Level::Writes | Level::Privileges => txn.peek(key).await,
        };
        let gate: Gate = codec::decode(&bytes.or_sql()?.ok_or_else(lost)?)?;
        if gate.owner != self.owner {
            return Err(lost());
        }
        txn.commit_before(self.deadline.clone());
        Ok(())
    }

    /// Writes the fence against unleased writers (B7) and waits for the local clock to pass it.
    pub(super) async fn fence(&mut self) -> Result<(), TxnError> {
        self.is_fenced = true;
        let (table, owner) = (self.table, self.owner);
        let fenced = self.leases.db().run_dated(TxnOptions::default(), move |txn| {
            Box::pin(async move {
                // Reading the gate orders the fence after it, as validity requires. An owner that
                // lost the gate cannot commit.
                if closed_by(txn, table).await?.is_some_and(|gate| gate.owner == owner) {
                    txn.put(keys::fence(table), codec::encode(&Fence { owner }))?;
                }
                Ok::<_, TxnError>(())
            })
        });
        let ((), at) = fenced.await?;
        self.leases.env().clock.reach(at).await;
        Ok(())
    }
}

/// Reads the table's fence, valid or not.
async fn fence_of(txn: &mut Txn, table: TableId) -> Result<Option<Fence>, TxnError> {
    let bytes = txn.get(keys::fence(table)).await?;
    bytes.map(|bytes| codec::decode(&bytes)).transpose().map_err(invalid)
}

/// Returns whether the table has a valid fence at the read timestamp (B7).
pub(super) async fn is_fenced(txn: &mut Txn, table: TableId) -> Result<bool, TxnError> {
    let Some(fence) = fence_of(txn, table).await? else { return Ok(false) };
    Ok(closed_by(txn, table).await?.is_some_and(|gate| gate.owner == fence.owner))
}

/// Opens the gate atomically with the change, which must commit next.
pub(super) fn open_with(txn: &mut Txn, table: TableId) -> SqlResult<()> {
    txn.delete(keys::gate(table)).or_sql()
}

impl Drop for ClosedGate {
    fn drop(&mut self) {
        let (leases, table, owner) = (self.leases.clone(), self.table, self.owner);
        let is_fenced = self.is_fenced;
        let task = async move {
            // Failure is harmless: the gate opens when its heartbeat expires.
            let opened = open(&leases, table, owner, is_fenced).await;
            if let Err(error) = opened {
                tracing::debug!(%error, table = table.0, "failed to open schema gate");
            }
        };
        self.leases.env().tasks.spawn("schema gate", Box::pin(task));
    }
}

fn lost() -> SqlError {
    SqlError::new(
        SqlState::SERIALIZATION_FAILURE,
        "could not change the table: the schema change's heartbeat expired",
    )
}

fn row(owner: u64, level: Level, renewable: bool) -> Gate {
    Gate { until: u64::MAX, owner, renewable, level: level.into(), shut_for_writes: false }
}

/// Shuts the gate at `level` if no affected lease remains (L3), or leaves it closed at that level.
/// Deletes expired leases. Returns whether it is shut, or `None` if `owner` lost it.
async fn shut(
    leases: &Leases,
    table: TableId,
    owner: u64,
    level: Level,
) -> Result<Option<bool>, TxnError> {
    let shut = leases.db().run_dated(TxnOptions::default(), move |txn| {
        Box::pin(async move {
            let found = closed_by(txn, table).await?.filter(|found| found.owner == owner);
            let Some(gate) = found else { return Ok::<_, TxnError>(None) };
            let (start, end) = keys::leases(table);
            let rows = txn.scan(start, end, MAX_LEASES).await?;
            let mut is_last = rows.len() < MAX_LEASES;
            for row in rows {
                let lease: LeaseRecord = codec::decode(&row.value).map_err(invalid)?;
                is_last &= lease.blocks_until(level) < txn.read_ts();
                if lease.blocks_until(Level::Structure) < txn.read_ts() {
                    txn.delete(row.key)?;
                }
            }
            if is_last || gate.level != level {
                let shut_for_writes = gate.is_shut_for(Level::Writes);
                let next = Gate { shut_for_writes, ..row(owner, level, !is_last) };
                txn.put(keys::gate(table), codec::encode(&next))?;
            }
            Ok(Some(is_last))
        })
    });
    let (is_shut, at) = shut.await?;
    // The change next reads at the local time, which must not precede the leases' end.
    leases.env().clock.reach(at).await;
    Ok(is_shut)
}

/// Sends heartbeats and extends `deadline` until `life` is dropped or the heartbeat expires.
pub(super) async fn beat(
    leases: Arc<Leases>,
    key: Bytes,
    owner: u64,
    deadline: CommitDeadline,
    life: Weak<()>,
) {
    let clock = leases.env().clock.clone();
    let mut pause = BEAT;
    while clock.now() < deadline.get() {
        clock.sleep(pause).await;
        if life.strong_count() == 0 {
            return;
        }
        let until = clock.now().saturating_add(ALIVE);
        match renew(&leases, &key, Beat { owner, until: until.raw() }).await {
            Ok(true) => {
                deadline.extend(until);
                pause = BEAT;
            }
            Ok(false) => return,
            Err(_) => pause = BEAT_AGAIN,
        }
    }
}

/// Renews a heartbeat. Returns false if it has expired or has another owner (B2).
pub(super) async fn renew(leases: &Leases, key: &Bytes, next: Beat) -> Result<bool, TxnError> {
    let deadline = Some(leases.env().clock.monotonic() + BEAT_TIMEOUT);
    let key = key.clone();
    let renewed = leases.db().run(TxnOptions { deadline, ..TxnOptions::default() }, move |txn| {
        let key = key.clone();
        Box::pin(async move {
            let Some(last) = txn.get(key.clone()).await? else { return Ok(false) };
            let last: Beat = codec::decode(&last).map_err(invalid)?;
            if last.owner != next.owner {
                return Ok::<_, TxnError>(false);
            }
            txn.commit_before(CommitDeadline::new(Timestamp::from_raw(last.until)));
            txn.put(key, codec::encode(&next))?;
            Ok(true)
        })
    });
    match renewed.await {
        Err(TxnError::DeadlineExceeded) => Ok(false),
        renewed => renewed,
    }
}

/// Opens the gate if this owner closed it.
async fn open(
    leases: &Leases,
    table: TableId,
    owner: u64,
    is_fenced: bool,
) -> Result<(), TxnError> {
    let opened = leases.db().run(TxnOptions::default(), move |txn| {
        Box::pin(async move {
            if let Some(bytes) = txn.get(keys::gate(table)).await? {
                let gate: Gate = codec::decode(&bytes).map_err(invalid)?;
                if gate.owner == owner {
                    txn.delete(keys::gate(table))?;
                }
            }
            if is_fenced && fence_of(txn, table).await? == Some(Fence { owner }) {
                txn.delete(keys::fence(table))?;
            }
            if let Some(bytes) = txn.get(keys::beat(table)).await? {
                let beat: Beat = codec::decode(&bytes).map_err(invalid)?;
                if beat.owner == owner {
                    txn.delete(keys::beat(table))?;
                }
            }
            Ok::<_, TxnError>(())
        })
    });
    opened.await
}

#[cfg(test)]
mod tests;
