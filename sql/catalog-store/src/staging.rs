//! Staged indexes: spans that are filled by ingestion before any descriptor names them.
//!
//! A transaction *publishes* them by replacing index IDs in the table's descriptor
//! (`store::publish`). Until then a catalog row lists them, and a claim (`claim`) keeps that row.
//!
//! - STAGING-1. The list is durable before anything is ingested.
//! - STAGING-2. Publishing and discarding both read and delete the list, so only one of them
//!   commits. The claim merely decides when another node discards.
//! - STAGING-3. Staged IDs are random. A counter in the descriptor would roll back with a failed
//!   transaction and hand out a span that still holds its data.
//! - STAGING-4. A job's indexes outlast its runner. The job's steps extend their claim, and its end
//!   shortens it. A runner cannot know whether another has published them, so it discards only what
//!   is still listed.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use sql_catalog::descriptor::distribution::Slot;
use sql_catalog::descriptor::{Descriptor, IndexId, TableDescriptor};
use sql_records::claim::{self, Claim, Heartbeat, Kind, Record, Term};
use sql_records::keys::{self, StagingRow};
use sql_rows::{OrSql, Spans, pages, row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Condition, Db, KeyRole, OwnWrites, TxnError, TxnHandle, TxnOptions};
use txn::{Timestamp, garbage};

use crate::codec;
use crate::lease::Leases;
use crate::pending_drops;

/// The IDs of staged indexes. Ordinary indexes count up from 1, and change logs lie above.
const STAGED_IDS: Range<u32> = 1 << 30..1 << 31;
/// Delay before the owner discards its spans, so that runs in flight arrive first.
const IN_FLIGHT: Duration = Duration::from_secs(15);
/// How long a job without steps, such as a paused one, keeps its indexes and the table's history.
const KEPT_FOR_JOB: Duration = Duration::from_secs(24 * 3_600);
/// Maximum claims per sweep.
const MAX_SWEPT: usize = 1_000;

/// Returns the ID under which writers log changed rows for a job.
pub fn change_log_of(job: u32) -> IndexId {
    IndexId(STAGED_IDS.end | job)
}

#[derive(Clone, PartialEq, prost::Message)]
struct StagedSpans {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    prefixes: Vec<Bytes>,
    /// The slots in which keys may have these prefixes too.
    #[prost(uint32, repeated, tag = "2")]
    slots: Vec<u32>,
}

/// Owns staged indexes. Dropping it discards them, unless their publication has committed.
pub struct Staging {
    leases: Arc<Leases>,
    claim: Arc<Claim>,
    /// The table with the staged IDs in place.
    pub table: Arc<TableDescriptor>,
    /// The indexes to replace.
    pub replaced: Vec<IndexId>,
    /// Their replacements, in the same order.
    pub staged: Vec<IndexId>,
    may_be_published: AtomicBool,
    /// See STAGING-4.
    is_of_job: bool,
}

impl Staging {
    /// Claims an empty replacement for each of the `replaced` indexes (STAGING-1).
    #[txn::boxed]
    pub async fn begin(
        leases: &Arc<Leases>,
        table: &TableDescriptor,
        replaced: Vec<IndexId>,
    ) -> SqlResult<Arc<Staging>> {
        let staging = Staging::list(leases, table, replaced, false).await?;
        staging.claim.keep_alive();
        Ok(staging)
    }

    /// Like [`Staging::begin`], but only [`Staging::keep`] renews the claim (STAGING-4).
    #[txn::boxed]
    pub async fn begin_for_job(
        leases: &Arc<Leases>,
        table: &TableDescriptor,
        replaced: Vec<IndexId>,
    ) -> SqlResult<Arc<Staging>> {
        Staging::list(leases, table, replaced, true).await
    }

    /// Takes over the indexes that an earlier runner of a job has staged.
    pub fn of_job(
        leases: &Arc<Leases>,
        table: &TableDescriptor,
        ids: (Vec<IndexId>, Vec<IndexId>),
        owner: u64,
    ) -> Arc<Staging> {
        Staging::new(leases, table, ids, owner, true)
    }

    fn new(
        leases: &Arc<Leases>,
        table: &TableDescriptor,
        (replaced, staged): (Vec<IndexId>, Vec<IndexId>),
        owner: u64,
        is_of_job: bool,
    ) -> Arc<Staging> {
        let mut table = table.clone();
        replace_ids(&mut table, &replaced, &staged);
        let heartbeat = keys::staging(StagingRow::Heartbeat, owner);
        Arc::new(Staging {
            leases: leases.clone(),
            claim: leases.claims.claim(Kind::STAGING, heartbeat, owner),
            table: Arc::new(table),
            replaced,
            staged,
            may_be_published: AtomicBool::new(false),
            is_of_job,
        })
    }

    async fn list(
        leases: &Arc<Leases>,
        table: &TableDescriptor,
        replaced: Vec<IndexId>,
        is_of_job: bool,
    ) -> SqlResult<Arc<Staging>> {
        let staged = unused_ids(leases, table, replaced.len()).await.or_sql()?;
        let owner = leases.env().rng.next_u64();
        let staging = Staging::new(leases, table, (replaced, staged), owner, is_of_job);
        let key = keys::staging(StagingRow::Spans, owner);
        match staging.claim.create_once(key, codec::encode(&staging.spans())).await {
            // The caller's own transaction is not in doubt if this one is.
            Err(TxnError::Ambiguous) => Err(lost()),
            created => {
                leases.env().clock.reach(created.or_sql()?).await;
                Ok(staging)
            }
        }
    }

    /// Returns the ID under which the indexes are listed.
    pub fn owner(&self) -> u64 {
        self.claim.owner
    }

    /// Keeps a job's indexes, and the table's history from `as_of` on, until [`release`] (STAGING-4).
    pub fn keep(&self, txn: &mut TxnHandle, as_of: Timestamp) -> SqlResult<()> {
        let until = self.leases.env().clock.now().saturating_add(KEPT_FOR_JOB);
        let term = self.claim.term(until);
        let spans = Spans::of_table(&self.table);
        garbage::protect_spans(txn, &term.key, &spans, as_of, until).or_sql()?;
        term.put_heartbeat(txn).or_sql()
    }

    fn spans(&self) -> StagedSpans {
        let prefix = |id: IndexId| row::index_prefix(self.table.place(), id).into();
        let ids = self.staged.iter().flat_map(|id| self.table.span_ids(*id));
        let slots = self.table.slots().iter().map(|slot| slot.0.into()).collect();
        StagedSpans { prefixes: ids.map(prefix).collect(), slots }
    }

    /// Fails with 40001 if the spans have been discarded at the transaction's timestamp.
    #[txn::boxed]
    pub async fn check_claimed(&self, txn: &mut TxnHandle) -> SqlResult<()> {
        self.is_claimed(txn).await?.then_some(()).ok_or_else(lost)
    }

    /// Returns false if the spans have been discarded or published at the transaction's timestamp.
    #[txn::boxed]
    pub async fn is_claimed(&self, txn: &mut TxnHandle) -> SqlResult<bool> {
        Ok(txn.get(keys::staging(StagingRow::Spans, self.claim.owner)).await.or_sql()?.is_some())
    }

    /// Deletes the list in the publishing transaction (STAGING-2), and puts the staged IDs into
    /// `table`.
    pub(crate) async fn hand_over(
        &self,
        txn: &mut TxnHandle,
        table: &mut TableDescriptor,
    ) -> SqlResult<()> {
        self.check_claimed(txn).await?;
        self.may_be_published.store(true, Ordering::Relaxed);
        replace_ids(table, &self.replaced, &self.staged);
        let key = keys::staging(StagingRow::Spans, self.claim.owner);
        txn.require(Condition::Unchanged(&key));
        txn.delete(key).or_sql()
    }

    /// Records whether the staged rows are a part of the transaction that is not yet in the table.
    /// The flag is one of the transaction's writes, so every kind of rollback restores it.
    pub fn set_pending(&self, txn: &mut TxnHandle, is_pending: bool) -> SqlResult<()> {
        let key = keys::staging(StagingRow::Pending, self.claim.owner);
        txn.mark_key(&key, KeyRole::Withheld);
        if is_pending { txn.put(key, Bytes::from_static(&[1])) } else { txn.delete(key) }.or_sql()
    }

    /// See [`Staging::set_pending`].
    #[txn::boxed]
    pub async fn is_pending(&self, txn: &mut TxnHandle) -> SqlResult<bool> {
        let key = keys::staging(StagingRow::Pending, self.claim.owner);
        let flag = txn.with(OwnWrites::ALL).get(key).await;
        Ok(flag.or_sql()?.is_some())
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        let leases = self.leases.clone();
        let owner = self.claim.owner;
        if self.is_of_job {
            let task = Box::pin(discard_if_released(leases, owner));
            return self.leases.claims.clean_up(Kind::STAGING, task);
        }
        // A sweep may have discarded the spans while this node was still ingesting.
        let unpublished = (!*self.may_be_published.get_mut()).then(|| self.spans());
        let task = async move {
            if unpublished.is_some() {
                leases.env().clock.sleep(IN_FLIGHT).await;
            }
            discard(&leases, owner, unpublished).await
        };
        self.leases.claims.clean_up(Kind::STAGING, Box::pin(task));
    }
}

/// Ends [`Staging::keep`]. Indexes that are still listed are discarded once runs in flight have
/// arrived.
pub fn release(leases: &Leases, txn: &mut TxnHandle, owner: u64) -> SqlResult<()> {
    let key = keys::staging(StagingRow::Heartbeat, owner);
    garbage::release(txn, &key).or_sql()?;
    let until = leases.env().clock.now().saturating_add(Kind::STAGING.lifetime);
    Term { key, owner, until }.put_heartbeat(txn).or_sql()
}

/// Spares a job's released indexes the wait for a sweep.
async fn discard_if_released(leases: Arc<Leases>, owner: u64) -> Result<(), TxnError> {
    let clock = &leases.env().clock;
    clock.sleep(IN_FLIGHT).await;
    let mut txn = leases.db().begin(TxnOptions::default());
    let found = codec::get::<Heartbeat>(&mut txn, keys::staging(StagingRow::Heartbeat, owner));
    let soon = clock.now().saturating_add(Kind::STAGING.lifetime);
    match found.await?.is_some_and(|heartbeat| heartbeat.has_expired(soon)) {
        true => discard(&leases, owner, None).await,
        false => Ok(()),
    }
}

fn lost() -> SqlError {
    let text = "could not keep the ingested data: this node lost contact with the cluster";
    SqlError::new(SqlState::SERIALIZATION_FAILURE, text)
}

fn replace_ids(table: &mut TableDescriptor, replaced: &[IndexId], staged: &[IndexId]) {
    for index in table.indexes.iter_mut().chain(&mut table.building) {
        if let Some(at) = replaced.iter().position(|id| *id == index.id) {
            index.id = staged[at];
        }
    }
}

/// Chooses IDs whose spans are empty and not due for deletion (STAGING-3).
async fn unused_ids(
    leases: &Leases,
    table: &TableDescriptor,
    count: usize,
) -> Result<Vec<IndexId>, TxnError> {
    let mut ids = Vec::new();
    let mut txn = leases.db().begin(TxnOptions::default());
    while ids.len() < count {
        let id = IndexId(STAGED_IDS.start + leases.env().rng.below(STAGED_IDS.len() as u64) as u32);
        let span = row::index_span(table.place(), id);
        let is_named = [id, id.side()]
            .iter()
            .any(|id| ids.contains(id) || table.maintained().any(|index| index.id == *id));
        if !is_named
            && txn.get(keys::pending_drops(&span.start)).await?.is_none()
            && are_empty(&mut txn, Spans::around_slots(span, &table.slots())).await?
        {
            ids.push(id);
        }
    }
    Ok(ids)
}

async fn are_empty(txn: &mut TxnHandle, spans: Spans) -> Result<bool, TxnError> {
    let mut unread = spans.to_vec();
    while !unread.is_empty() {
        for (rows, rest) in txn.scan_spans(&std::mem::take(&mut unread), 1).await? {
            if !rows.is_empty() {
                return Ok(false);
            }
            unread.extend(rest);
        }
    }
    Ok(true)
}

/// Deletes an owner's rows, and schedules the spans that it still lists for deletion.
async fn discard(
    leases: &Arc<Leases>,
    owner: u64,
    known: Option<StagedSpans>,
) -> Result<(), TxnError> {
    let discarded = leases.db().run(TxnOptions::default(), |txn| {
        let leases = leases.clone();
        let known = known.clone();
        Box::pin(async move {
            let key = keys::staging(StagingRow::Spans, owner);
            let spans: StagedSpans =
                codec::get(txn, key.clone()).await?.or(known).unwrap_or_default();
            let slots: Vec<Slot> = spans.slots.iter().map(|slot| Slot(*slot as u16)).collect();
            for prefix in &spans.prefixes {
                pending_drops::record(&leases, txn, (prefix, &slots))?;
            }
            txn.delete(key)?;
            txn.delete(keys::staging(StagingRow::Heartbeat, owner))?;
            Ok::<_, TxnError>(spans)
        })
    });
    for prefix in discarded.await?.prefixes {
        pending_drops::clear(leases, prefix);
    }
    Ok(())
}

/// Discards the staged indexes of crashed owners.
#[txn::boxed]
pub async fn sweep(leases: &Arc<Leases>) -> Result<(), TxnError> {
    let mut txn = leases.db().begin(TxnOptions::default());
    let span = keys::staging_heartbeats();
    for (_, heartbeat) in claim::expired::<Heartbeat>(&mut txn, span, MAX_SWEPT).await? {
        discard(leases, heartbeat.owner, None).await?;
    }
    Ok(())
}

/// Returns whether a table that did not exist at `ts` already had ingested entries then. A reader
/// at `ts` must not use such a table, because it would see a part of a load.
pub(crate) async fn was_loading(db: &Db, table: &Descriptor, ts: Timestamp) -> SqlResult<bool> {
    let mut txn = pages::snapshot(db, ts);
    let Some(table) = table.relation() else { return Ok(false) };
    for index in &table.indexes {
        if !are_empty(&mut txn, Spans::of_index(table, index.id)).await.or_sql()? {
            return Ok(true);
        }
    }
    Ok(false)
}
