//! Staged indexes: spans that are filled by ingestion before any descriptor names them.
//!
//! A transaction *publishes* them by replacing index IDs in the table's descriptor
//! (`store::publish`). Until then a *claim*, a catalog row with a separate heartbeat, owns them.
//!
//! - S1. The claim is durable before anything is ingested.
//! - S2. Publishing and discarding both read and delete the claim, so only one of them commits. The
//!   heartbeat merely decides when another node discards.
//! - S3. Staged IDs are random. A counter in the descriptor would roll back with a failed
//!   transaction and hand out a span that still holds its data.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use sql_catalog::descriptor::{Descriptor, IndexId, TableDescriptor};
use sql_rows::{OrSql, pages, row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Timestamp;
use txn::db::{Db, Txn, TxnError, TxnOptions};

use crate::codec::{self, Heartbeat, invalid};
use crate::keys::{self, StagingRow};
use crate::lease::Leases;
use crate::pending_drops;

/// The IDs of staged indexes. Ordinary indexes count up from 1, and change logs lie above.
const STAGED_IDS: Range<u32> = 1 << 30..1 << 31;
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// Time without a heartbeat after which any node discards the spans.
const ABANDONED: Duration = Duration::from_secs(60);
/// Delay before the owner discards its spans, so that runs in flight arrive first.
const IN_FLIGHT: Duration = Duration::from_secs(15);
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
}

/// Owns staged indexes. Dropping it discards them, unless their publication has committed.
pub struct Staging {
    leases: Arc<Leases>,
    owner: u64,
    /// The table with the staged IDs in place.
    pub table: Arc<TableDescriptor>,
    /// The indexes to replace.
    pub replaced: Vec<IndexId>,
    /// Their replacements, in the same order.
    pub staged: Vec<IndexId>,
    may_be_published: AtomicBool,
}

impl Staging {
    /// Claims an empty replacement for each of the `replaced` indexes (S1).
    #[txn::boxed]
    pub async fn begin(
        leases: &Arc<Leases>,
        table: &TableDescriptor,
        replaced: Vec<IndexId>,
    ) -> SqlResult<Arc<Staging>> {
        let staged = unused_ids(leases, table, replaced.len()).await.or_sql()?;
        let mut table = table.clone();
        replace_ids(&mut table, &replaced, &staged);
        let staging = Arc::new(Staging {
            leases: leases.clone(),
            owner: leases.env().rng.next_u64(),
            table: Arc::new(table),
            replaced,
            staged,
            may_be_published: AtomicBool::new(false),
        });
        let (owner, claim) = (staging.owner, codec::encode(&staging.claim()));
        let claimed = leases.db().run_dated(TxnOptions::default(), |txn| {
            let put = txn.put(keys::staging(StagingRow::Claim, owner), claim.clone());
            Box::pin(std::future::ready(put.and_then(|()| put_heartbeat(txn, owner))))
        });
        // The caller's own transaction is not in doubt if this one is.
        let ((), at) = match claimed.await {
            Err(TxnError::Ambiguous) => return Err(lost()),
            claimed => claimed.or_sql()?,
        };
        leases.env().clock.reach(at).await;
        let heartbeats = heartbeat(leases.clone(), owner, Arc::downgrade(&staging));
        leases.env().tasks.spawn("staging", Box::pin(heartbeats));
        Ok(staging)
    }

    fn claim(&self) -> StagedSpans {
        let prefix = |id: &IndexId| row::index_prefix(self.table.place(), *id).into();
        StagedSpans { prefixes: self.staged.iter().map(prefix).collect() }
    }

    /// Fails with 40001 if the spans have been discarded at the transaction's timestamp.
    #[txn::boxed]
    pub async fn check_claimed(&self, txn: &mut Txn) -> SqlResult<()> {
        let claim = txn.get(keys::staging(StagingRow::Claim, self.owner)).await.or_sql()?;
        claim.map(drop).ok_or_else(lost)
    }

    /// Deletes the claim in the publishing transaction (S2), and puts the staged IDs into `table`.
    pub(crate) async fn hand_over(
        &self,
        txn: &mut Txn,
        table: &mut TableDescriptor,
    ) -> SqlResult<()> {
        self.check_claimed(txn).await?;
        self.may_be_published.store(true, Ordering::Relaxed);
        replace_ids(table, &self.replaced, &self.staged);
        let key = keys::staging(StagingRow::Claim, self.owner);
        txn.rely_on(&key);
        txn.delete(key).or_sql()
    }

    /// Records whether the staged rows are a part of the transaction that is not yet in the table.
    /// The flag is one of the transaction's writes, so every kind of rollback restores it.
    pub fn set_pending(&self, txn: &mut Txn, is_pending: bool) -> SqlResult<()> {
        let key = keys::staging(StagingRow::Pending, self.owner);
        txn.withhold_until_commit(&key);
        if is_pending { txn.put(key, Bytes::from_static(&[1])) } else { txn.delete(key) }.or_sql()
    }

    /// See [`Staging::set_pending`].
    #[txn::boxed]
    pub async fn is_pending(&self, txn: &mut Txn) -> SqlResult<bool> {
        let pin = txn.lift_pin();
        let flag = txn.get(keys::staging(StagingRow::Pending, self.owner)).await;
        txn.resume(pin);
        Ok(flag.or_sql()?.is_some())
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        let (leases, owner) = (self.leases.clone(), self.owner);
        // A sweep may have discarded the spans while this node was still ingesting.
        let unpublished = (!*self.may_be_published.get_mut()).then(|| self.claim());
        let task = async move {
            if unpublished.is_some() {
                leases.env().clock.sleep(IN_FLIGHT).await;
            }
            // A sweep retries on failure.
            if let Err(error) = discard(&leases, owner, unpublished).await {
                tracing::debug!(%error, "failed to discard staged indexes");
            }
        };
        self.leases.env().tasks.spawn("staging", Box::pin(task));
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

/// Chooses IDs whose spans are empty and not due for deletion (S3).
async fn unused_ids(
    leases: &Leases,
    table: &TableDescriptor,
    count: usize,
) -> Result<Vec<IndexId>, TxnError> {
    let (mut ids, mut txn) = (Vec::new(), leases.db().begin(TxnOptions::default()));
    while ids.len() < count {
        let id = IndexId(STAGED_IDS.start + leases.env().rng.below(STAGED_IDS.len() as u64) as u32);
        let span = row::index_span(table.place(), id);
        let is_named = ids.contains(&id) || table.maintained().any(|index| index.id == id);
        if !is_named
            && txn.get(keys::pending_drops(&span.start)).await?.is_none()
            && txn.scan(span.start, span.end, 1).await?.is_empty()
        {
            ids.push(id);
        }
    }
    Ok(ids)
}

fn put_heartbeat(txn: &mut Txn, owner: u64) -> Result<(), TxnError> {
    let heartbeat = Heartbeat { owner, until: txn.read_ts().saturating_add(ABANDONED).raw() };
    txn.put(keys::staging(StagingRow::Heartbeat, owner), codec::encode(&heartbeat))
}

async fn heartbeat(leases: Arc<Leases>, owner: u64, staging: Weak<Staging>) {
    loop {
        leases.env().clock.sleep(HEARTBEAT_INTERVAL).await;
        if staging.strong_count() == 0 {
            return;
        }
        let renewed = leases.db().run(TxnOptions::default(), |txn| {
            Box::pin(std::future::ready(put_heartbeat(txn, owner)))
        });
        // Several heartbeats in a row may fail without harm.
        let _ = renewed.await;
    }
}

/// Deletes an owner's rows, and schedules the spans that it still claims for deletion.
async fn discard(
    leases: &Arc<Leases>,
    owner: u64,
    known: Option<StagedSpans>,
) -> Result<(), TxnError> {
    let discarded = leases.db().run(TxnOptions::default(), |txn| {
        let (leases, known) = (leases.clone(), known.clone());
        Box::pin(async move {
            let key = keys::staging(StagingRow::Claim, owner);
            let stored =
                txn.get(key.clone()).await?.map(|bytes| codec::decode::<StagedSpans>(&bytes));
            let claim = stored.transpose().map_err(invalid)?.or(known).unwrap_or_default();
            for prefix in &claim.prefixes {
                pending_drops::record(&leases, txn, prefix)?;
            }
            txn.delete(key)?;
            txn.delete(keys::staging(StagingRow::Heartbeat, owner))?;
            Ok::<_, TxnError>(claim)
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
    let (start, end) = keys::staging_heartbeats();
    for row in txn.scan(start, end, MAX_SWEPT).await? {
        let Heartbeat { owner, until } = codec::decode(&row.value).map_err(invalid)?;
        if Timestamp::from_raw(until) < txn.read_ts() {
            discard(leases, owner, None).await?;
        }
    }
    Ok(())
}

/// Returns whether a table that did not exist at `ts` already had ingested entries then. A reader
/// at `ts` must not use such a table, because it would see a part of a load.
pub(crate) async fn was_loading(db: &Db, table: &Descriptor, ts: Timestamp) -> SqlResult<bool> {
    let mut txn = pages::snapshot(db, ts);
    for index in table.indexes() {
        let span = row::index_span(table.place(), index.id);
        if !txn.scan(span.start, span.end, 1).await.or_sql()?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}
