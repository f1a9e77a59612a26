//! Transaction IDs, and the stored outcomes from which `pg_xact_status` answers.
//!
//! ```text
//!  ID       milliseconds (42) ‖ 1 ‖ counter (6) ‖ tracked (1) ‖ slot (14)
//!  slot     02 ‖ X ‖ period ‖ slot          ─▶ node and database
//!  outcome  database ‖ 5066 ‖ period ‖ ID   ─▶ committed or aborted
//! ```
//!
//! An ID begins with its transaction's start time. The fixed bit tells it from a plain timestamp, whose
//! counter is small. A node takes a *slot* for each database and period in which
//! it issues IDs. That makes them unique, and leads any node to their gateway. An *untracked* ID has
//! the node's number in place of a slot, and no outcome.
//!
//! - TRANSACTION-ID-1. A transaction with a tracked ID commits its writes together with its outcome,
//!   and only if that has no value yet.
//! - TRANSACTION-ID-2. An inquiry that finds no outcome stores "aborted" before it answers. By
//!   TRANSACTION-ID-1, the answer then holds even if the commit is still on its way.
//! - TRANSACTION-ID-3. An inquiry first asks the gateway, so it aborts an open transaction only if
//!   that node does not answer.
//! - TRANSACTION-ID-4. Inquiries read and commit before an ID's expiry. Outcomes are deleted after it.

pub mod snapshots;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Buf, Bytes};
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::DatabaseId;
use sql_rows::{OrSql, row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{
    Access, CommitDeadline, Condition, Db, KeyRole, TxnError, TxnHandle, TxnOptions, Validate,
};
use txn::{NodeId, Timestamp};

use self::snapshots::{Issuer, Ledger};
use crate::claim::Claims;
use crate::{codec, keys};

/// How long an outcome stays after the end of its period.
const RETENTION: Duration = Duration::from_secs(24 * 3_600);
/// Separates the expiry of outcomes from their deletion, for the commits that are under way.
const DELETION_DELAY: Duration = Duration::from_secs(300);
/// A period has the IDs with equal bits above these.
const PERIOD_BITS: u32 = 42;
const PERIOD: Duration = Duration::from_millis(1 << (PERIOD_BITS - MILLISECOND_SHIFT));

const MILLISECOND_SHIFT: u32 = 22;
const FIXED_BIT: u64 = 1 << 21;
const COUNTERS: u64 = 1 << 6;
const COUNTER_SHIFT: u32 = 15;
const TRACKED: u64 = 1 << 14;
/// Masks the slot, and is itself none: a timestamp can end in a counter of all ones.
const SLOTS: u64 = TRACKED - 1;
/// The random slots among which a node looks for a free one.
const SLOT_PROBES: usize = 32;

/// Exceeds the time by which a busy node's IDs can run ahead of its clock.
const BORROWING: Duration = Duration::from_secs(1);
/// How long a node remembers the counters that it has used.
const MEMORY: Duration = Duration::from_secs(60);
/// Covers the failover of the system range.
const SLOT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node issues untracked IDs after it has failed to take a slot.
const SLOT_PAUSE: Duration = Duration::from_secs(5);
/// How long an inquiry waits for the gateway.
const GATEWAY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a transaction without writes tries to store its outcome.
const READER_TIMEOUT: Duration = Duration::from_secs(3);
/// The most expired slots that one transaction deletes.
const MAX_SWEPT: usize = 100;

const REPORT: &str = "sql.transaction-id";
/// Outcomes lie among a database's tables, under the OID of `pg_xact_status`.
const OUTCOMES: TableId = TableId(5066);
/// A version byte and the outcome.
const COMMITTED: &[u8] = &[1, 1];
const ABORTED: &[u8] = &[1, 2];

/// What has become of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// Its gateway still runs it.
    InProgress,
    /// It has committed.
    Committed,
    /// It has not committed, and never will.
    Aborted,
}

/// A gateway's answer about an ID.
#[derive(Clone, Copy)]
enum Use {
    Running = 1,
    /// The gateway may yet issue it.
    Unissued = 2,
    Ended = 3,
}

/// The slot that an ID needs, with its [`stem`].
enum Lack {
    /// That of the node's transactions in the database and period.
    SharedSlot(u64),
    /// One for this ID alone, because the node has forgotten which counters of that time it has used.
    OwnSlot(u64),
}

/// The holder of a slot.
#[derive(Clone, Copy, PartialEq, prost::Message)]
struct Holder {
    #[prost(uint64, tag = "1")]
    node: u64,
    #[prost(uint32, tag = "2")]
    database: u32,
}

fn period_of(id: u64) -> u32 {
    (id >> PERIOD_BITS) as u32
}

fn expiry_of(id: u64) -> Timestamp {
    Timestamp::from_raw(id >> PERIOD_BITS << PERIOD_BITS).saturating_add(PERIOD + RETENTION)
}

fn is_tracked(id: u64) -> bool {
    id & FIXED_BIT != 0 && id & TRACKED != 0 && id & SLOTS != SLOTS
}

fn millisecond_of(id: u64) -> u64 {
    id >> MILLISECOND_SHIFT
}

/// Returns an ID without its last two parts.
fn stem(millisecond: u64, counter: u64) -> u64 {
    millisecond << MILLISECOND_SHIFT | FIXED_BIT | counter << COUNTER_SHIFT
}

fn outcomes_prefix(database: DatabaseId, period: u32) -> Bytes {
    [&row::reserved_prefix(database, OUTCOMES)[..], &period.to_be_bytes()].concat().into()
}

fn outcome_key(database: DatabaseId, id: u64) -> Bytes {
    [&outcomes_prefix(database, period_of(id))[..], &id.to_be_bytes()].concat().into()
}

#[derive(Default)]
struct Issued {
    /// The number of IDs with each millisecond from `oldest` on.
    counts: BTreeMap<u64, u64>,
    oldest: u64,
    /// By period and database.
    slots: BTreeMap<(u32, DatabaseId), u16>,
    /// The IDs of the open transactions that may write.
    running: BTreeMap<u64, DatabaseId>,
    ledger: Ledger,
    /// The monotonic time before which the node does not try to take a slot.
    paused_until: Duration,
    /// The monotonic time at which it last looked for expired slots.
    swept: Duration,
    has_swept: bool,
}

impl Issued {
    /// Forgets what only the transactions that began before [`MEMORY`] would need.
    fn forget(&mut self, now: Timestamp) {
        self.oldest = self.oldest.max(millisecond_of(now.saturating_sub(MEMORY).raw()));
        while self.counts.first_key_value().is_some_and(|(first, _)| *first < self.oldest) {
            self.counts.pop_first();
        }
        let period = period_of(stem(self.oldest, 0));
        while self.slots.first_key_value().is_some_and(|((first, _), _)| *first < period) {
            self.slots.pop_first();
        }
        self.ledger.forget(now);
    }

    /// Returns the next unused [`stem`] for a start in milliseconds, unless that is forgotten. A full millisecond
    /// borrows from the next.
    fn next(&self, start: u64) -> Option<u64> {
        let first = Some(start).filter(|first| *first >= self.oldest)?;
        let count = |millisecond| self.counts.get(&millisecond).copied().unwrap_or(0);
        (first..u64::MAX).find(|it| count(*it) < COUNTERS).map(|it| stem(it, count(it)))
    }

    fn use_of(&self, id: u64, database: DatabaseId) -> Use {
        // The slots of an earlier process issue no further IDs.
        let slot = self.slots.get(&(period_of(id), database));
        let is_open = slot.is_some_and(|slot| u64::from(*slot) == id & SLOTS)
            && millisecond_of(id) >= self.oldest;
        let count = self.counts.get(&millisecond_of(id)).copied().unwrap_or(0);
        match self.running.contains_key(&id) {
            true => Use::Running,
            false if is_open && id >= stem(millisecond_of(id), 0) + (count << COUNTER_SHIFT) => {
                Use::Unissued
            }
            false => Use::Ended,
        }
    }
}

fn lock(issued: &Mutex<Issued>) -> MutexGuard<'_, Issued> {
    // Nothing panics while it is held.
    issued.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The ID of an open transaction, which counts as in progress until this is dropped.
pub struct TransactionId {
    id: u64,
    database: DatabaseId,
    may_write: bool,
    issued: Arc<Mutex<Issued>>,
}

impl Drop for TransactionId {
    fn drop(&mut self) {
        if self.may_write {
            lock(&self.issued).running.remove(&self.id);
        }
    }
}

impl TransactionId {
    /// Returns the number that clients see.
    pub fn get(&self) -> u64 {
        self.id
    }

    /// Adds the outcome to the writes of a transaction that commits next (TRANSACTION-ID-1). Fails
    /// with 40001 if an inquiry or a snapshot has reported the transaction as ended.
    #[txn::boxed]
    pub async fn join_commit(&self, db: &Db, txn: &mut TxnHandle, now: Timestamp) -> SqlResult<()> {
        let database = self.database;
        let id = self.id;
        if !self.may_write {
            return Ok(());
        }
        let key = outcome_key(database, id);
        let expiry = expiry_of(id);
        if !is_tracked(id) || now >= expiry {
            // The outcome may have been deleted, but `txn` holds back the collection of its history.
            let mut past = db.begin(TxnOptions { as_of: Some(expiry), ..TxnOptions::default() });
            if is_tracked(id) && past.get(key).await.or_sql()?.is_some() {
                return Err(reported_as_aborted());
            }
            // No snapshot asks about this ID (ID-SNAPSHOT-4). The commit would write no outcome, so no
            // snapshot's read pushes it above the epoch: that needs a read of the present too.
            let epoch = snapshots::epoch_key(database);
            let [has_epoch] = are_present(txn, [epoch.clone()]).await?;
            let is_overtaken =
                has_epoch || db.begin(TxnOptions::default()).get(epoch).await.or_sql()?.is_some();
            return if is_overtaken { Err(snapshots::overtaken()) } else { Ok(()) };
        }
        match are_present(txn, [key.clone(), snapshots::seal_key(database, id)]).await? {
            [true, _] => Err(reported_as_aborted()),
            [_, true] => {
                lock(&self.issued).ledger.failed.insert(database, id);
                Err(snapshots::overtaken())
            }
            _ => {
                txn.mark_key(&key, KeyRole::Witness);
                txn.put(key, Bytes::from_static(COMMITTED)).or_sql()
            }
        }
    }
}

/// Reads keys, and makes the commit depend on them at every isolation level.
async fn are_present<const N: usize>(
    txn: &mut TxnHandle,
    keys: [Bytes; N],
) -> SqlResult<[bool; N]> {
    let found = txn.with(Validate::AtCommit).read_many(&keys, Access::Plain).await.or_sql()?;
    Ok(std::array::from_fn(|at| found.get(at).is_some_and(Option::is_some)))
}

fn reported_as_aborted() -> SqlError {
    let text = "the transaction was reported as aborted while its node did not answer";
    SqlError::new(SqlState::SERIALIZATION_FAILURE, text)
}

/// Issues a node's transaction IDs, and finds the status of any node's.
pub struct TransactionIds {
    claims: Arc<Claims>,
    issued: Arc<Mutex<Issued>>,
    /// Locked while the node takes a slot, so that concurrent sessions share it.
    taking: tokio::sync::Mutex<()>,
}

impl TransactionIds {
    /// Creates the source of a node's IDs.
    pub fn new(claims: Arc<Claims>) -> Self {
        let swept = claims.env.clock.monotonic();
        let issued = Arc::new(Mutex::new(Issued { swept, ..Issued::default() }));
        let own = issued.clone();
        claims.db.reports().register(REPORT, move |mut argument| {
            let id = argument.try_get_u64().unwrap_or(0);
            let database = DatabaseId(argument.try_get_u32().unwrap_or(0));
            let answer = Bytes::from(vec![lock(&own).use_of(id, database) as u8]);
            Box::pin(async { Ok(answer) })
        });
        snapshots::register(&claims, &issued);
        TransactionIds { claims, issued, taking: tokio::sync::Mutex::default() }
    }

    /// Returns the ID of a transaction that started at `began`. It is untracked if `may_write` is false,
    /// or if the node gets no slot: asking for an ID must not fail.
    #[txn::boxed]
    pub async fn issue(
        &self,
        database: DatabaseId,
        began: Timestamp,
        may_write: bool,
    ) -> TransactionId {
        let env = &self.claims.env;
        let may_track = may_write && env.clock.now() < expiry_of(began.raw());
        if may_track {
            self.leave_sealed_slot(database).await;
        }
        let mut taking = None;
        loop {
            let (stem, is_shared) = match self.try_issue(database, began, may_write, may_track) {
                Ok(id) => return self.hold(database, id, may_write),
                Err(Lack::SharedSlot(stem)) => (stem, true),
                Err(Lack::OwnSlot(stem)) => (stem, false),
            };
            if is_shared && taking.is_none() {
                // Another session may take the slot meanwhile, or fail to.
                taking = Some(self.taking.lock().await);
                continue;
            }
            let slot = self.take_slot(database, period_of(stem)).await;
            match slot {
                Ok(Some(slot)) if is_shared => {
                    lock(&self.issued).slots.insert((period_of(stem), database), slot);
                }
                Ok(Some(slot)) => {
                    let id = stem | TRACKED | u64::from(slot);
                    let mut issued = lock(&self.issued);
                    // The floor may have risen meanwhile (ID-SNAPSHOT-1).
                    if millisecond_of(id) >= issued.ledger.floor(database) {
                        issued.running.insert(id, database);
                        return self.hold(database, id, may_write);
                    }
                }
                failure => {
                    tracing::warn!(
                        ?failure,
                        "no slot for transaction IDs: their status is unknown"
                    );
                    lock(&self.issued).paused_until = env.clock.monotonic() + SLOT_PAUSE;
                }
            }
        }
    }

    fn hold(&self, database: DatabaseId, id: u64, may_write: bool) -> TransactionId {
        TransactionId { id, database, may_write, issued: self.issued.clone() }
    }

    fn try_issue(
        &self,
        database: DatabaseId,
        began: Timestamp,
        may_write: bool,
        may_track: bool,
    ) -> Result<u64, Lack> {
        let env = &self.claims.env;
        let mut issued = lock(&self.issued);
        issued.forget(env.clock.now());
        let may_take = may_track && env.clock.monotonic() >= issued.paused_until;
        let start = millisecond_of(began.raw()).max(issued.ledger.floor(database));
        let id = match issued.next(start) {
            Some(stem) => {
                let slot = issued.slots.get(&(period_of(stem), database)).filter(|_| may_track);
                let last = match slot {
                    Some(slot) => TRACKED | u64::from(*slot),
                    None if may_take => return Err(Lack::SharedSlot(stem)),
                    None => env.node_id.0 & SLOTS,
                };
                *issued.counts.entry(millisecond_of(stem)).or_default() += 1;
                stem | last
            }
            None if may_take => return Err(Lack::OwnSlot(stem(start, 0))),
            None => began.raw(),
        };
        if may_write {
            issued.running.insert(id, database);
        }
        Ok(id)
    }

    /// Returns `None` if nearly all slots of the period are taken.
    async fn take_slot(&self, database: DatabaseId, period: u32) -> Result<Option<u16>, TxnError> {
        let Claims { db, env, .. } = &*self.claims;
        let holder = codec::encode(&Holder { node: env.node_id.0, database: database.0 });
        let process = *lock(&self.issued).ledger.process.get_or_insert_with(|| env.rng.next_u64());
        let issuer = codec::encode(&Issuer { node: env.node_id.0, process });
        let attempt = db.run_dated(self.claims.with_timeout(SLOT_TIMEOUT), |txn| {
            let holder = holder.clone();
            let issuer = issuer.clone();
            let rng = env.rng.clone();
            Box::pin(async move {
                for _ in 0..SLOT_PROBES {
                    let slot = rng.below(SLOTS) as u16;
                    let key = keys::transaction_slot(period, slot);
                    if txn.get(key.clone()).await?.is_none() {
                        let has_epoch = txn.get(snapshots::epoch_key(database)).await?.is_some();
                        txn.put(snapshots::issuer_key(database, period, slot), issuer)?;
                        return txn.put(key, holder).map(|()| Some((slot, has_epoch)));
                    }
                }
                Ok(None)
            })
        });
        let attempt = env.clock.timeout(SLOT_TIMEOUT, attempt).await;
        let (taken, at) = attempt.unwrap_or(Err(TxnError::Unavailable))?;
        if let Some((_, true)) = taken {
            // Earlier snapshots may not have asked this node (ID-SNAPSHOT-1).
            lock(&self.issued).ledger.raise_floor(database, millisecond_of(at.raw()));
        }
        Ok(taken.map(|(slot, _)| slot))
    }

    /// Stores the outcome of a transaction that has committed without writes. A write of its own
    /// would make its commit validate its reads. No data depends on this outcome, so a failure is none
    /// of the transaction's.
    #[txn::boxed]
    pub async fn note_reader_committed(&self, id: &TransactionId) {
        if is_tracked(id.id) {
            let stored = decide(&self.claims.db, id.database, id.id, COMMITTED);
            let _ = self.claims.env.clock.timeout(READER_TIMEOUT, stored).await;
        }
    }

    /// Returns the status of a transaction of `database`, or `None` if it is untracked or has expired.
    #[txn::boxed]
    pub async fn status(&self, database: DatabaseId, id: u64) -> SqlResult<Option<Status>> {
        let Claims { db, env, .. } = &*self.claims;
        let now = env.clock.now();
        if Timestamp::from_raw(id) > env.clock.uncertainty_limit(now).saturating_add(BORROWING) {
            let text = format!("transaction ID {id} is in the future");
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
        }
        if !is_tracked(id) || now >= expiry_of(id) {
            return Ok(None);
        }
        let key = keys::transaction_slot(period_of(id), (id & SLOTS) as u16);
        let holder = codec::get::<Holder>(&mut db.begin(TxnOptions::default()), key).await;
        let Some(holder) = holder.or_sql()? else { return Ok(None) };
        if holder.database != database.0 {
            // An inquiry writes, and the role may have no access to that database.
            let text = format!("transaction ID {id} belongs to another database");
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
                .hint("Ask in the database of the transaction."));
        }
        let argument = Bytes::from([&id.to_be_bytes()[..], &database.0.to_be_bytes()].concat());
        let answer = db.reports().ask(NodeId(holder.node), REPORT, argument, GATEWAY_TIMEOUT).await;
        match answer.ok().and_then(|answer| answer.first().copied()) {
            Some(it) if it == Use::Running as u8 => return Ok(Some(Status::InProgress)),
            Some(it) if it == Use::Unissued as u8 => return Ok(None),
            _ => {}
        }
        match decide(db, database, id, ABORTED).await {
            // 40003 would say that the inquirer's own statement may have committed.
            Err(TxnError::Ambiguous) => Err(TxnError::Unavailable).or_sql(),
            decided => decided.or_sql(),
        }
    }

    /// Returns true once in each period. A process may live for less than that, so its first slot
    /// makes a sweep due too.
    pub fn is_sweep_due(&self) -> bool {
        let now = self.claims.env.clock.monotonic();
        let mut issued = lock(&self.issued);
        let is_due = now >= issued.swept + PERIOD || !issued.slots.is_empty() && !issued.has_swept;
        if is_due {
            issued.swept = now;
            issued.has_swept = true;
        }
        is_due
    }
}

/// Stores `outcome` unless the ID has one, and returns the stored one (TRANSACTION-ID-2). Returns
/// `None` if the ID has expired (TRANSACTION-ID-4).
async fn decide(
    db: &Db,
    database: DatabaseId,
    id: u64,
    outcome: &'static [u8],
) -> Result<Option<Status>, TxnError> {
    let decided = db.run(TxnOptions::default(), |txn| {
        Box::pin(async move {
            let key = outcome_key(database, id);
            txn.require(Condition::Before(CommitDeadline::new(expiry_of(id))));
            if let Some(stored) = txn.get(key.clone()).await? {
                return Ok(stored);
            }
            txn.put(key, Bytes::from_static(outcome)).map(|()| Bytes::from_static(outcome))
        })
    });
    match decided.await {
        Ok(stored) if stored == COMMITTED => Ok(Some(Status::Committed)),
        Ok(stored) if stored == ABORTED => Ok(Some(Status::Aborted)),
        Ok(_) => Err(TxnError::Invalid("a transaction's outcome is unreadable".into())),
        Err(TxnError::DeadlineExceeded) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Deletes the first expired slots, and returns the key prefixes of their outcomes and issuers, which the same
/// transaction must record for deletion (TRANSACTION-ID-4).
pub async fn expire(txn: &mut TxnHandle) -> Result<BTreeSet<Bytes>, TxnError> {
    let first_kept = period_of(txn.read_ts().saturating_sub(RETENTION + DELETION_DELAY).raw());
    let start = keys::transaction_slot(0, 0);
    let end = keys::transaction_slot(first_kept, 0);
    let mut prefixes = BTreeSet::new();
    for slot in txn.scan(start, end, MAX_SWEPT).await? {
        let holder: Holder = codec::decode(&slot.value).map_err(codec::invalid)?;
        let period = keys::period_of_transaction_slot(&slot.key);
        let database = DatabaseId(holder.database);
        prefixes.extend(period.map(|it| outcomes_prefix(database, it)));
        prefixes.extend(period.map(|it| snapshots::issuers_prefix(database, it)));
        txn.delete(slot.key)?;
    }
    Ok(prefixes)
}
