//! Decides which databases record the order of their changes (`sql_rows::notes`), and deletes the
//! notes again.
//!
//! Writers learn of it from a flag in each table's descriptor, which they lease anyway. One row for
//! each such database makes new tables take the flag, and lets nodes take turns at its upkeep.
//!
//! - RECORDING-1. A new slot starts after all tables have the flag. The upkeep gives it to the tables
//!   that this has missed.
//! - RECORDING-2. The flag changes at `Level::Privileges`, so no transaction waits or fails for it.
//!   One that is under way may have unnumbered changes, which the decoder sends first (NOTES-2).
//! - RECORDING-3. The upkeep removes the flags once the database has no slot and none is being
//!   created. A creation extends the row's grace period, which fails such a removal.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use prost::Message;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_records::{keys, slots};
use sql_rows::pages::{Pages, snapshot};
use sql_rows::{OrSql, notes, row};
use sql_values::error::{SqlResult, SqlState};
use txn::Timestamp;
use txn::db::{Db, TxnError, TxnHandle, TxnOptions};

use crate::lease::Leases;
use crate::level::Level;
use crate::store::{self, SchemaLocks, TxnCatalog, schema_notes};
use crate::{ALL_ROWS, codec};

/// How long a database keeps recording after the creation of a slot has begun (RECORDING-3).
const GRACE: Duration = Duration::from_secs(60);
/// The interval of a database's upkeep.
const PERIOD: Duration = Duration::from_secs(30);
/// The upkeep reads only the notes of transactions that began this long ago. A read would make a
/// running one commit later.
const SWEPT_AGE: Duration = Duration::from_secs(60);
/// Every so many sweeps start at the oldest key, to find the notes of long transactions. The others
/// skip the deletions that garbage collection has yet to remove.
const FULL_SWEEP_PERIOD: u64 = 64;
/// The tables whose flags change concurrently, and the spans that one request looks into.
const BATCH: usize = 64;
/// A wait for a schema lock outlasts the leases of a dead node.
const LOCK_TIMEOUT: Duration = Duration::from_secs(12);
/// The attempts to change one table's flag.
const ATTEMPTS: u32 = 3;

/// The row of a database that records its changes. Times are raw timestamps.
#[derive(Clone, Copy, PartialEq, Message)]
struct Recording {
    /// The end of the grace period.
    #[prost(fixed64, tag = "1")]
    kept_until: u64,
    /// When a node last began the upkeep.
    #[prost(fixed64, tag = "2")]
    tended_at: u64,
    /// How often one has.
    #[prost(uint64, tag = "3")]
    turns: u64,
}

/// A node's turn at the upkeep of a database.
#[derive(Clone, Copy)]
pub struct Turn {
    database: DatabaseId,
    /// The row as the previous turn left it.
    before: Recording,
    began: Timestamp,
    is_wanted: bool,
}

async fn stored(txn: &mut TxnHandle, database: DatabaseId) -> Result<Option<Recording>, TxnError> {
    codec::get(txn, keys::recording(database)).await
}

/// Returns whether a slot may read the database's next commits.
#[txn::boxed]
pub async fn is_wanted(db: &Db, database: DatabaseId) -> SqlResult<bool> {
    let found = db.run(TxnOptions::default(), move |txn| {
        Box::pin(async move {
            // A slot that was stored at cluster version 3 has no row until the first upkeep.
            let has_row = stored(txn, database).await?.is_some();
            Ok::<_, TxnError>(has_row || slots::databases(txn).await?.contains(&database))
        })
    });
    found.await.or_sql()
}

/// Makes a database record its changes, for a slot that is about to be created (RECORDING-1).
/// Returns the tables that did not do so before.
#[txn::boxed]
pub async fn start(leases: &Arc<Leases>, database: DatabaseId) -> SqlResult<Vec<TableId>> {
    extend_grace(leases.db(), database).await?;
    let unrecorded = with_flag(&tables(leases.db(), database).await?, false);
    for batch in unrecorded.chunks(BATCH) {
        set_flags(leases, database, batch, None).await?;
        extend_grace(leases.db(), database).await?;
    }
    Ok(unrecorded)
}

async fn extend_grace(db: &Db, database: DatabaseId) -> SqlResult<()> {
    let written = db.run(TxnOptions::default(), move |txn| {
        Box::pin(async move {
            let mut row = stored(txn, database).await?.unwrap_or_default();
            row.kept_until = row.kept_until.max(txn.read_ts().saturating_add(GRACE).raw());
            txn.put(keys::recording(database), codec::encode(&row))
        })
    });
    written.await.or_sql()
}

/// Lists the tables that can record their changes, each with its flag.
async fn tables(db: &Db, database: DatabaseId) -> SqlResult<Vec<(TableId, bool)>> {
    let (start, end) = keys::descriptors(database);
    let rows = db.run(TxnOptions::default(), move |txn| {
        let span = (start.clone(), end.clone());
        Box::pin(async move { txn.peek_span(span, ALL_ROWS).await })
    });
    let mut found = Vec::new();
    for (_, value) in rows.await.or_sql()?.iter() {
        let table = codec::read_table(value, db.version())?.into_relation();
        let table = table.filter(|table| table.is_recordable());
        found.extend(table.map(|table| (table.id, table.layout.is_recorded)));
    }
    Ok(found)
}

fn with_flag(tables: &[(TableId, bool)], flag: bool) -> Vec<TableId> {
    tables.iter().filter(|(_, own)| *own == flag).map(|(id, _)| *id).collect()
}

/// Sets the tables' flags. With `ending`, clears them unless the grace period has been extended since
/// it had that end. Leaves a table that a long schema change has locked to the next upkeep.
async fn set_flags(
    leases: &Arc<Leases>,
    database: DatabaseId,
    ids: &[TableId],
    ending: Option<u64>,
) -> SqlResult<()> {
    let mut changes = Vec::new();
    for &id in ids {
        changes.push(async move {
            let mut attempt = 1;
            loop {
                match Box::pin(set_flag(leases, database, id, ending)).await {
                    Err(error) if error.is_retryable() && attempt < ATTEMPTS => attempt += 1,
                    Err(error) if error.state == SqlState::UNDEFINED_TABLE => return Ok(()),
                    Err(error) if error.state == SqlState::LOCK_NOT_AVAILABLE => {
                        tracing::warn!(table = id.0, "a schema change delays change recording");
                        return Ok(());
                    }
                    done => return done,
                }
            }
        });
    }
    join_all(changes).await.into_iter().collect()
}

async fn set_flag(
    leases: &Arc<Leases>,
    database: DatabaseId,
    id: TableId,
    ending: Option<u64>,
) -> SqlResult<()> {
    let mut txn = leases.db().begin(TxnOptions::default());
    let mut locks = SchemaLocks::default();
    let mut catalog = TxnCatalog::new(leases.clone(), database);
    catalog.set_lock_timeout(Some(LOCK_TIMEOUT));
    let old: Descriptor =
        catalog.begin_change_at(&mut txn, &mut locks, id, Level::Privileges).await?;
    if ending.is_some()
        && stored(&mut txn, database).await.or_sql()?.map(|row| row.kept_until) != ending
    {
        return Ok(());
    }
    catalog.update(&mut txn, &old, store::with_recording(&old, ending.is_none()))?;
    catalog.bind_commit(&mut txn).await?;
    let result = txn.commit().await;
    if result != Err(TxnError::Ambiguous) {
        catalog.commit_settled(result.as_ref().ok().copied());
    }
    result.map(drop).or_sql()
}

/// Takes the turns that are due. No other node gets one for the same database within a period.
#[txn::boxed]
pub async fn take_turns(db: &Db) -> Result<Vec<Turn>, TxnError> {
    db.run(TxnOptions::default(), |txn| Box::pin(due_turns(txn))).await
}

async fn due_turns(txn: &mut TxnHandle) -> Result<Vec<Turn>, TxnError> {
    let with_slots = slots::databases(txn).await?;
    let mut rows: BTreeMap<_, _> =
        with_slots.iter().map(|database| (*database, Recording::default())).collect();
    let start = keys::all_slots().0;
    let end = keys::slot_definitions().0;
    for row in txn.scan(start, end, ALL_ROWS).await? {
        let Some(id) = row.key.last_chunk() else { continue };
        rows.insert(DatabaseId(u32::from_be_bytes(*id)), codec::decode_in_txn(&row.value)?);
    }
    let began = txn.read_ts();
    let mut turns = Vec::new();
    for (database, before) in rows {
        if began < Timestamp::from_raw(before.tended_at).saturating_add(PERIOD) {
            continue;
        }
        let row = Recording { tended_at: began.raw(), turns: before.turns + 1, ..before };
        txn.put(keys::recording(database), codec::encode(&row))?;
        let is_wanted = with_slots.contains(&database) || began.raw() < before.kept_until;
        turns.push(Turn { database, before, began, is_wanted });
    }
    Ok(turns)
}

impl Turn {
    /// Corrects the database's flags, and deletes its old notes.
    #[txn::boxed]
    pub async fn run(self, leases: &Arc<Leases>) -> SqlResult<()> {
        let (Turn { database, before, began, is_wanted }, db) = (self, leases.db());
        let tables = tables(db, database).await?;
        let outdated = with_flag(&tables, !is_wanted);
        for batch in outdated.chunks(BATCH) {
            set_flags(leases, database, batch, (!is_wanted).then_some(before.kept_until)).await?;
        }
        // The last turn comes a period after the last flag is gone, and deletes all notes.
        let is_last = !is_wanted && outdated.is_empty();
        let from = match is_last || before.turns.is_multiple_of(FULL_SWEEP_PERIOD) {
            true => Timestamp::ZERO,
            false => Timestamp::from_raw(before.tended_at).saturating_sub(SWEPT_AGE),
        };
        let until = if is_last { began } else { began.saturating_sub(SWEPT_AGE) };
        let mut prefixes =
            vec![schema_notes::prefix(database).to_vec(), notes::messages_prefix(database)];
        prefixes.extend(tables.iter().map(|(id, _)| row::notes_prefix(database.place(*id))));
        let key = |prefix: &[u8], ts: Timestamp| {
            Bytes::from([prefix, &ts.raw().to_be_bytes()[..]].concat())
        };
        let spans: Vec<_> = prefixes.iter().map(|it| key(it, from)..key(it, until)).collect();
        for spans in spans.chunks(BATCH).filter(|_| from < until) {
            delete_notes(leases, spans).await?;
        }
        if is_last { forget(db, database, before.kept_until).await } else { Ok(()) }
    }
}

/// Deletes the keys of some spans, most of which are empty (NOTES-4).
async fn delete_notes(leases: &Leases, spans: &[Range<Bytes>]) -> SqlResult<()> {
    let db = leases.db();
    let mut reader = snapshot(leases.db(), leases.env().clock.now());
    let first_rows = reader.scan_spans(spans, 1).await.or_sql()?;
    for (span, (rows, unread)) in spans.iter().zip(first_rows) {
        if rows.is_empty() && unread.is_none() {
            continue;
        }
        let mut pages = Pages::with_first(span.clone(), 16);
        while let Some(page) = pages.next(&mut reader).await? {
            let mut txn = db.begin(TxnOptions::default());
            page.iter()
                .try_for_each(|(key, _)| txn.delete(Bytes::copy_from_slice(key)))
                .or_sql()?;
            txn.commit().await.or_sql()?;
            leases.env().throttle().await;
        }
    }
    Ok(())
}

/// Deletes a database's row, unless the creation of a slot has begun (RECORDING-3).
async fn forget(db: &Db, database: DatabaseId, kept_until: u64) -> SqlResult<()> {
    let deleted = db.run(TxnOptions::default(), move |txn| {
        Box::pin(async move {
            match stored(txn, database).await? {
                Some(row) if row.kept_until == kept_until => txn.delete(keys::recording(database)),
                _ => Ok(()),
            }
        })
    });
    deleted.await.or_sql()
}
