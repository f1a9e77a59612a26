//! `pg_current_snapshot`: which transaction IDs of a database had ended at a read timestamp.
//!
//! ```text
//!  issuer  database ‖ 5061 ‖ period ‖ slot     ─▶ the node and process that hold the slot
//!  epoch   database ‖ 5061 ‖ ffffffff          ─▶ how often slots were sealed
//!  seal    the outcome key of period ‖ slot    ─▶ aborted
//! ```
//!
//! No counter is central, so a snapshot asks the issuers. The first one creates the epoch. A database
//! without one is subject to none of these rules.
//!
//! - ID-SNAPSHOT-1. No ID below a snapshot's `xmax` is issued later. An issuer raises its *floor* when
//!   it answers, and a node that takes a slot raises it to that commit, which follows the snapshot's
//!   scan of the issuers. A transaction that began below the floor gets a later ID than its start time.
//! - ID-SNAPSHOT-2. An issuer lists each ID that may commit above the read timestamp: the running
//!   ones, those with an unknown outcome, and those that have committed since.
//! - ID-SNAPSHOT-3. The slots of a process that does not answer are *sealed*, and their IDs cannot
//!   commit. Nobody knows which have committed until then, so a snapshot must read above the last seal.
//! - ID-SNAPSHOT-4. An ID without an unexpired slot cannot commit once the epoch exists. A snapshot
//!   that reads below the epoch asks all nodes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use prost::Message;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::DatabaseId;
use sql_rows::{OrSql, row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Access, TxnError, TxnHandle, TxnOptions};
use txn::mvcc::Order;
use txn::{NodeId, Timestamp};

use super::{
    ABORTED, GATEWAY_TIMEOUT, Issued, MILLISECOND_SHIFT, PERIOD_BITS, SLOTS, Status, TransactionId,
    TransactionIds, decide, expiry_of, lock, millisecond_of, outcome_key, outcomes_prefix,
};
use crate::claim::Claims;
use crate::{ALL_ROWS, codec};

const REPORT: &str = "sql.open-transactions";
/// Issuers lie among a database's tables, under the OID of `pg_current_snapshot`.
const ISSUERS: TableId = TableId(5061);
/// How many commits a node remembers.
const MAX_COMMITS: usize = 1 << 16;
/// How long an issuer tries to settle unknown outcomes before it answers.
const SETTLE_TIMEOUT: Duration = Duration::from_millis(500);
/// How often one snapshot starts again.
const MAX_ROUNDS: usize = 8;

#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Issuer {
    #[prost(uint64, tag = "1")]
    pub(super) node: u64,
    /// A random number that tells the node's processes apart.
    #[prost(fixed64, tag = "2")]
    pub(super) process: u64,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct SealEpoch {
    #[prost(uint64, tag = "1")]
    seals: u64,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Question {
    #[prost(uint32, tag = "1")]
    database: u32,
    /// The raw read timestamp.
    #[prost(fixed64, tag = "2")]
    at: u64,
    #[prost(fixed64, tag = "3")]
    xmax: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Answer {
    #[prost(fixed64, optional, tag = "1")]
    process: Option<u64>,
    /// The node has forgotten a commit above the read timestamp.
    #[prost(bool, tag = "2")]
    is_incomplete: bool,
    #[prost(fixed64, repeated, tag = "3")]
    ids: Vec<u64>,
}

pub(super) fn issuers_prefix(database: DatabaseId, period: u32) -> Bytes {
    [&row::reserved_prefix(database, ISSUERS)[..], &period.to_be_bytes()].concat().into()
}

pub(super) fn epoch_key(database: DatabaseId) -> Bytes {
    issuers_prefix(database, u32::MAX)
}

pub(super) fn issuer_key(database: DatabaseId, period: u32, slot: u16) -> Bytes {
    [&issuers_prefix(database, period)[..], &slot.to_be_bytes()].concat().into()
}

/// Returns the seal of an ID's slot. No ID has this key, because it lacks the fixed bit.
pub(super) fn seal_key(database: DatabaseId, id: u64) -> Bytes {
    outcome_key(database, id >> PERIOD_BITS << PERIOD_BITS | id & SLOTS)
}

fn seal_of_issuer(database: DatabaseId, key: &[u8]) -> Option<Bytes> {
    let (rest, slot) = key.split_last_chunk()?;
    let period = u64::from(u32::from_be_bytes(*rest.last_chunk()?));
    Some(seal_key(database, period << PERIOD_BITS | u64::from(u16::from_be_bytes(*slot))))
}

pub(super) fn overtaken() -> SqlError {
    let text = "pg_current_snapshot() could not learn of this transaction, and reports it as ended";
    SqlError::new(SqlState::SERIALIZATION_FAILURE, text)
}

/// What a node keeps to answer snapshots.
#[derive(Default)]
pub(super) struct Ledger {
    /// Drawn with the first slot.
    pub(super) process: Option<u64>,
    /// Each database's last ID that failed to commit, until the node has looked for its seal.
    pub(super) failed: BTreeMap<DatabaseId, u64>,
    /// The earliest millisecond of each database's next IDs (ID-SNAPSHOT-1).
    floors: BTreeMap<DatabaseId, u64>,
    /// The IDs whose commit has begun and has no known outcome.
    undecided: BTreeMap<u64, DatabaseId>,
    /// The latest commits, each with a timestamp that is not below its own.
    commits: VecDeque<(Timestamp, DatabaseId, u64)>,
    /// No commit that `commits` lacks is above this.
    forgotten: Timestamp,
}

impl Ledger {
    pub(super) fn floor(&self, database: DatabaseId) -> u64 {
        self.floors.get(&database).copied().unwrap_or(0)
    }

    pub(super) fn raise_floor(&mut self, database: DatabaseId, millisecond: u64) {
        self.floors.insert(database, self.floor(database).max(millisecond));
    }

    fn settle(&mut self, database: DatabaseId, id: u64, committed: Option<Timestamp>) {
        self.undecided.remove(&id);
        self.commits.extend(committed.map(|at| (at, database, id)));
        if self.commits.len() > MAX_COMMITS
            && let Some((at, ..)) = self.commits.pop_front()
        {
            self.forgotten = self.forgotten.max(at);
        }
    }

    /// Drops the unknown outcomes that have expired. No commit is on its way for that long.
    pub(super) fn forget(&mut self, now: Timestamp) {
        while self.undecided.first_key_value().is_some_and(|(id, _)| expiry_of(*id) < now) {
            self.undecided.pop_first();
        }
    }
}

impl Issued {
    /// Applies ID-SNAPSHOT-1 and ID-SNAPSHOT-2 under one lock.
    fn answer(&mut self, Question { database, at, xmax }: Question) -> Answer {
        let database = DatabaseId(database);
        let at = Timestamp::from_raw(at);
        let ledger = &mut self.ledger;
        ledger.raise_floor(database, millisecond_of(xmax));
        let open = self.running.iter().chain(&ledger.undecided).map(|(id, own)| (*own, *id));
        let later = ledger.commits.iter().filter(|it| it.0 > at).map(|(_, own, id)| (*own, *id));
        let ids = open.chain(later).filter(|(own, id)| *own == database && *id < xmax);
        let ids = ids.map(|(_, id)| id).collect();
        Answer { process: ledger.process, is_incomplete: ledger.forgotten > at, ids }
    }
}

impl TransactionId {
    /// Call before the commit is sent. Snapshots list the ID from then on until it is settled, even if
    /// its session ends (ID-SNAPSHOT-2).
    pub fn begin_commit(&self) {
        lock(&self.issued).ledger.undecided.insert(self.id, self.database);
    }

    /// Records the result of the commit, unless its outcome is unknown.
    pub fn end_commit(&self, result: &SqlResult<Timestamp>) {
        let ledger = &mut lock(&self.issued).ledger;
        match result {
            Ok(at) => ledger.settle(self.database, self.id, Some(*at)),
            Err(error) if error.state == SqlState::STATEMENT_COMPLETION_UNKNOWN => {}
            Err(_) => {
                ledger.settle(self.database, self.id, None);
                ledger.failed.insert(self.database, self.id);
            }
        }
    }
}

/// Lets the node answer snapshots.
pub(super) fn register(claims: &Arc<Claims>, issued: &Arc<Mutex<Issued>>) {
    let weak = Arc::downgrade(claims);
    let issued = issued.clone();
    claims.db.reports().register(REPORT, move |argument| {
        let claims = Weak::upgrade(&weak);
        let issued = issued.clone();
        Box::pin(async move {
            let question = Question::decode(argument).map_err(|error| error.to_string())?;
            if let Some(claims) = claims {
                let settled = settle_unknown(&claims, &issued, DatabaseId(question.database));
                // What remains is listed as in progress.
                let _ = claims.env.clock.timeout(SETTLE_TIMEOUT, settled).await;
            }
            let answer = lock(&issued).answer(question);
            Ok(answer.encode_to_vec().into())
        })
    });
}

/// Finds the outcomes of the commits that their sessions have given up, which would otherwise hold
/// back `xmin`.
async fn settle_unknown(claims: &Claims, issued: &Mutex<Issued>, database: DatabaseId) {
    let abandoned: Vec<u64> = {
        let issued = lock(issued);
        let all = issued.ledger.undecided.iter().filter(|(_, own)| **own == database);
        all.map(|(id, _)| *id).filter(|id| !issued.running.contains_key(id)).collect()
    };
    // An untracked ID has no outcome to consult, and stays until it expires.
    for id in abandoned.into_iter().filter(|id| super::is_tracked(*id)) {
        if let Ok(status) = decide(&claims.db, database, id, ABORTED).await {
            let latest = claims.env.clock.uncertainty_limit(claims.env.clock.now());
            let committed = (status == Some(Status::Committed)).then_some(latest);
            lock(issued).ledger.settle(database, id, committed);
        }
    }
}

/// The transactions that a read timestamp does not see.
#[derive(Clone)]
pub struct Snapshot {
    /// The read timestamp.
    pub at: Timestamp,
    /// It sees no ID from this one on.
    pub xmax: u64,
    /// The lower IDs that were in progress, ascending.
    pub open: Vec<u64>,
}

/// Returns the timestamp of the transaction's next plain read.
pub fn read_time(txn: &TxnHandle) -> Timestamp {
    txn.reads().snapshot_ts.filter(|_| txn.reads().has_snapshot).unwrap_or(txn.read_ts())
}

/// 40003 would say that the caller's own statement may have committed.
fn without_ambiguity<T>(result: Result<T, TxnError>) -> SqlResult<T> {
    match result {
        Err(TxnError::Ambiguous) => Err(TxnError::Unavailable).or_sql(),
        result => result.or_sql(),
    }
}

impl TransactionIds {
    /// Gives up the slot of a failed commit if it is sealed (ID-SNAPSHOT-3), so that the retry succeeds.
    /// A seal above that transaction's read timestamp looks like any other conflict to it.
    pub(super) async fn leave_sealed_slot(&self, database: DatabaseId) {
        let Some(id) = lock(&self.issued).ledger.failed.remove(&database) else { return };
        let mut present = self.claims.db.begin(self.claims.with_timeout(GATEWAY_TIMEOUT));
        if super::is_tracked(id) && matches!(present.get(seal_key(database, id)).await, Ok(Some(_)))
        {
            let own = (super::period_of(id), database);
            lock(&self.issued)
                .slots
                .retain(|of, slot| *of != own || u64::from(*slot) != id & SLOTS);
        }
    }

    /// Returns the snapshot of the transaction's plain reads. It reads the outcomes that would falsify
    /// that, so it stays true if the transaction's timestamp advances.
    #[txn::boxed]
    pub async fn snapshot(&self, database: DatabaseId, txn: &mut TxnHandle) -> SqlResult<Snapshot> {
        txn.resolve_uncertainty().await.or_sql()?;
        let mut xmax = 1;
        for _ in 0..MAX_ROUNDS {
            let at = read_time(txn);
            xmax = xmax.max(millisecond_of(at.raw()) << MILLISECOND_SHIFT);
            let question = Question { database: database.0, at: at.raw(), xmax };
            let Some(listed) = self.ask_issuers(question).await? else {
                catch_up(txn).await?;
                continue;
            };
            let end = outcomes_prefix(database, u32::MAX);
            let later = txn
                .read_span((outcome_key(database, xmax), end), Order::Descending, 1, Access::Plain)
                .await
                .or_sql()?;
            if let Some(last) = later.last_key().and_then(|key| key.last_chunk()) {
                xmax = (millisecond_of(u64::from_be_bytes(*last)) + 1) << MILLISECOND_SHIFT;
                continue;
            }
            // A gateway learns of a commit later than a reader can see it.
            let keys = Vec::from_iter(listed.iter().map(|id| outcome_key(database, *id)));
            let outcomes = txn.read_many(&keys, Access::Plain).await.or_sql()?;
            let open = listed.into_iter().zip(outcomes).filter(|(_, outcome)| outcome.is_none());
            let open = open.map(|(id, _)| id).collect();
            return Ok(Snapshot { at: read_time(txn), xmax, open });
        }
        Err(too_old(SqlState::SERIALIZATION_FAILURE))
    }

    /// Returns the IDs of ID-SNAPSHOT-2, or `None` if only a later read timestamp can know them.
    async fn ask_issuers(&self, question: Question) -> SqlResult<Option<BTreeSet<u64>>> {
        let Claims { db, env, .. } = &*self.claims;
        let database = DatabaseId(question.database);
        let at = Timestamp::from_raw(question.at);
        // A slot that the scan misses must commit above `xmax` (ID-SNAPSHOT-1).
        env.clock.reach(at.max(Timestamp::from_raw(question.xmax))).await;
        let scan = db.run_dated(TxnOptions::default(), |txn| Box::pin(read_issuers(txn, database)));
        let ((epoch, issuers), scanned) = without_ambiguity(scan.await)?;
        env.clock.reach(scanned).await;
        let mut past = db.begin(TxnOptions { as_of: Some(at), ..TxnOptions::default() });
        let earlier = codec::get::<SealEpoch>(&mut past, epoch_key(database)).await.or_sql()?;
        if earlier.unwrap_or_default() != epoch {
            return Ok(None);
        }
        let mut nodes = BTreeSet::from_iter(issuers.iter().map(|(_, it)| NodeId(it.node)));
        if earlier.is_none() {
            nodes.extend(db.reports().nodes());
        }
        let argument = Bytes::from(question.encode_to_vec());
        let mut calls = Vec::new();
        for node in &nodes {
            calls.push(db.reports().ask(*node, REPORT, argument.clone(), GATEWAY_TIMEOUT));
        }
        let mut answers = BTreeMap::new();
        for (node, answer) in nodes.iter().zip(join_all(calls).await) {
            answers
                .extend(answer.ok().and_then(|it| Answer::decode(it).ok()).map(|it| (node.0, it)));
        }
        let has_answered = |issuer: &Issuer| {
            answers.get(&issuer.node).is_some_and(|it| it.process == Some(issuer.process))
        };
        let silent = issuers.into_iter().filter(|(_, issuer)| !has_answered(issuer));
        let silent = Vec::from_iter(silent.map(|(key, _)| key));
        if !silent.is_empty() {
            let sealed = db.run_dated(TxnOptions::default(), move |txn| {
                Box::pin(seal(txn, database, silent.clone()))
            });
            let ((), sealed) = without_ambiguity(sealed.await)?;
            env.clock.reach(sealed).await;
            return Ok(None);
        }
        let is_whole = answers.len() == nodes.len() && answers.values().all(|it| !it.is_incomplete);
        Ok(is_whole.then(|| answers.into_values().flat_map(|it| it.ids).collect()))
    }
}

/// Returns the epoch, which it creates if necessary, and the issuers with their keys.
async fn read_issuers(
    txn: &mut TxnHandle,
    database: DatabaseId,
) -> Result<(SealEpoch, Vec<(Bytes, Issuer)>), TxnError> {
    let epoch = codec::get::<SealEpoch>(txn, epoch_key(database)).await?;
    if epoch.is_none() {
        txn.put(epoch_key(database), codec::encode(&SealEpoch::default()))?;
    }
    let mut issuers = Vec::new();
    for row in txn.scan(issuers_prefix(database, 0), epoch_key(database), ALL_ROWS).await? {
        issuers.push((row.key, codec::decode(&row.value).map_err(codec::invalid)?));
    }
    Ok((epoch.unwrap_or_default(), issuers))
}

/// Seals the slots with these issuer keys, unless another snapshot has done so (ID-SNAPSHOT-3).
async fn seal(txn: &mut TxnHandle, database: DatabaseId, keys: Vec<Bytes>) -> Result<(), TxnError> {
    let found = txn.read_many(&keys, Access::Plain).await?;
    let keys = Vec::from_iter(keys.into_iter().zip(found).filter(|(_, row)| row.is_some()));
    if keys.is_empty() {
        return Ok(());
    }
    let epoch = codec::get::<SealEpoch>(txn, epoch_key(database)).await?.unwrap_or_default();
    txn.put(epoch_key(database), codec::encode(&SealEpoch { seals: epoch.seals + 1 }))?;
    for (key, _) in keys {
        let damaged = || TxnError::Invalid("the key of a transaction slot is unreadable".into());
        txn.put(seal_of_issuer(database, &key).ok_or_else(damaged)?, Bytes::from_static(ABORTED))?;
        txn.delete(key)?;
    }
    Ok(())
}

/// Moves the transaction's plain reads to the present, unless what they have read has changed.
async fn catch_up(txn: &mut TxnHandle) -> SqlResult<()> {
    let earlier = read_time(txn);
    if !txn.try_catch_up().await.or_sql()? {
        return Err(too_old(SqlState::SERIALIZATION_FAILURE));
    }
    if txn.reads().has_snapshot {
        txn.advance_snapshot().await.or_sql()?;
    }
    // AS OF SYSTEM TIME does not move, so a retry would not help.
    if read_time(txn) == earlier { Err(too_old(SqlState::SNAPSHOT_TOO_OLD)) } else { Ok(()) }
}

fn too_old(state: SqlState) -> SqlError {
    SqlError::new(state, "the transactions in progress at this snapshot are no longer known")
        .detail(
            "Since then, a node has restarted, stopped answering or committed many transactions.",
        )
}
