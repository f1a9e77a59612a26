//! Gates: what a schema change does before it changes a table (L3 and L4 of `lease`).
//!
//! A closed gate is two rows: the gate, which names its owner (one change), and the owner's beat, which says until when
//! it lives. The change reads and removes the gate in its own transaction; the beat is renewed beside it, for as long as
//! that takes, and bounds its commit. A gate is first closed, then shut:
//!
//! | | a new transaction | one that uses a lease |
//! |---|---|---|
//! | open | takes a lease, or reads the descriptor | renews it |
//! | closed | waits | renews it; the change waits for it |
//! | shut | waits | there is none |
//!
//! - B1. A gate is closed at a time if its owner's beat says so at that time. All else is an open gate.
//! - B2. Only the owner renews a beat, and only before it has ended: between two beats the gate is not open for a moment.
//! - B3. Who closes a gate writes both rows, so that an owner that was taken for dead can neither renew nor commit.
//! - B4. The change commits before the end of the latest beat that it knows to be written.
//! - B5. Earlier builds know no beats: a gate of theirs is shut until the time in it, and ours is closed to them for as
//!   long as it is there. So both may serve in one cluster while it is upgraded.
//! - B6. Whoever waits for a gate waits for one owner: a change that follows at once does not keep it waiting again. And
//!   who may be waited for itself, by the owner or by whom the owner waits for, does not wait for ever ([`STANDOFF`]).
//! - B7. A change keeps writers without a lease out by the descriptor that it writes. LOCK TABLE writes none, but a *fence*, which such a
//!   writer reads and relies on: so that commits below the fence or not at all, and the lock's owner reads above it. A fence counts while
//!   its owner has the gate closed, and goes with the gate.
//! - B8. A gate affects only the leases that its level does (`level`). Its owner can raise it to `Structure`, which rewrites
//!   the row. So the owner's transaction does not lock the row of a weaker gate; B4 alone proves that it still owns it.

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

/// How long a beat lasts: the longest that a change whose node has died keeps others out.
pub(super) const ALIVE: Duration = Duration::from_secs(10);
/// Pause between two beats.
const BEAT: Duration = Duration::from_secs(2);
/// Pause after a beat that failed.
const BEAT_AGAIN: Duration = Duration::from_millis(500);
/// Longest that one beat may take.
const BEAT_TIMEOUT: Duration = Duration::from_secs(4);
/// First and longest pause between two looks at a gate or at leases.
const FIRST_PAUSE: Duration = Duration::from_millis(5);
const LAST_PAUSE: Duration = Duration::from_millis(50);
/// A transaction that others may wait for waits for so long while the gate's owner itself waits for others.
const STANDOFF: Duration = Duration::from_secs(1);
/// How long the victim of a deadlock leaves its gates open, so that the other waiters go first.
pub(super) const GIVE_WAY: Duration = Duration::from_millis(250);
/// Leases of one table that are looked at: one for each life of a node.
const MAX_LEASES: usize = 10_000;

/// How somebody waits.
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
    /// Since when it might be for each other.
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

    /// Waits a little longer, or fails with 55P03 or 40P01. False if the caller must reopen its gate.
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

    /// True if for [`STANDOFF`] the owner, or some change that waits for us, has been waiting for others.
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

/// Waits until the change of the table that affects leases at this level has ended (B6). Dropped half-way, it leaves
/// nothing.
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

/// A gate that a schema change has closed. Dropped, it opens in the background if the change has not opened it.
pub(super) struct ClosedGate {
    leases: Arc<Leases>,
    table: TableId,
    owner: u64,
    /// The level at which it is shut.
    level: Level,
    deadline: CommitDeadline,
    /// It may have put up a fence.
    is_fenced: bool,
    /// Beats are sent while this is there.
    life: Arc<()>,
}

impl ClosedGate {
    /// Closes the table's gate, waits until no affected lease is left, and shuts it. The caller's own leases on the table
    /// are dropped once no other change can come first. Dropped half-way, it leaves an open gate.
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

    /// Closes the gate, with a first beat. False if another change holds it.
    async fn seize(&self, lock_timeout: Option<Duration>) -> Result<bool, TxnError> {
        let ClosedGate { table, owner, level, .. } = *self;
        let until = self.leases.env().clock.now().saturating_add(ALIVE);
        let seized = self.leases.db().run(TxnOptions::default(), move |txn| {
            Box::pin(async move {
                txn.set_lock_timeout(lock_timeout);
                // The answer of an earlier attempt may have been lost.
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

    /// Waits for the affected leases and shuts the gate. False if it must be reopened to break a deadlock.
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

    /// False if the change was not heard of for too long. Then it may close the gate anew.
    pub(super) fn is_alive(&self) -> bool {
        self.leases.env().clock.now() < self.deadline.get()
    }

    /// Reads the gate in the change's own transaction, whose reads are later than every lease from then on. [`open_with`] is to
    /// come before the commit: what is written earlier may be in the way of all who look at gates, as long as the change goes on.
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

    /// Puts up the fence, and returns when this node's clock is beyond it (B7).
    pub(super) async fn fence(&mut self) -> Result<(), TxnError> {
        self.is_fenced = true;
        let (table, owner) = (self.table, self.owner);
        let fenced = self.leases.db().run_dated(TxnOptions::default(), move |txn| {
            Box::pin(async move {
                // Not below the gate, where it would not count. Who has lost that cannot commit.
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

/// The table's fence, whether it counts or not.
async fn fence_of(txn: &mut Txn, table: TableId) -> Result<Option<Fence>, TxnError> {
    let bytes = txn.get(keys::fence(table)).await?;
    bytes.map(|bytes| codec::decode(&bytes)).transpose().map_err(invalid)
}

/// True iff the table has a fence that counts at the transaction's time (B7).
pub(super) async fn is_fenced(txn: &mut Txn, table: TableId) -> Result<bool, TxnError> {
    let Some(fence) = fence_of(txn, table).await? else { return Ok(false) };
    Ok(closed_by(txn, table).await?.is_some_and(|gate| gate.owner == fence.owner))
}

/// Opens the gate of a table with the change, whose commit is next.
pub(super) fn open_with(txn: &mut Txn, table: TableId) -> SqlResult<()> {
    txn.delete(keys::gate(table)).or_sql()
}

impl Drop for ClosedGate {
    fn drop(&mut self) {
        let (leases, table, owner) = (self.leases.clone(), self.table, self.owner);
        let is_fenced = self.is_fenced;
        let task = async move {
            // That it fails is no harm: the gate opens by itself when its last beat is over.
            let opened = open(&leases, table, owner, is_fenced).await;
            if let Err(error) = opened {
                tracing::debug!(%error, table = table.0, "a schema gate stays closed for a while");
            }
        };
        self.leases.env().tasks.spawn("schema gate", Box::pin(task));
    }
}

fn lost() -> SqlError {
    SqlError::new(
        SqlState::SERIALIZATION_FAILURE,
        "could not change the table: the cluster did not hear of the change for too long",
    )
}

fn row(owner: u64, level: Level, renewable: bool) -> Gate {
    Gate { until: u64::MAX, owner, renewable, level: level.into(), shut_for_writes: false }
}

/// Shuts the gate at a level if no affected lease is left (L3), and otherwise leaves it closed at that level; rows of leases
/// that have ended go. True iff it is shut; none if it is not this owner's any more.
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
    // The change reads at this node's time next, which must not be before the leases' end.
    leases.env().clock.reach(at).await;
    Ok(is_shut)
}

/// Sends beats while the change lives (`life`) and is not taken for dead, and moves its deadline on with them.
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

/// Writes the next beat (B2). False if the last one is over, or not this owner's.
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
