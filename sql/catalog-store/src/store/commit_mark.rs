//! Commit marks, which tell logical decoding that a commit truncated, loaded or rewrote a table.
//!
//! The row changes alone cannot: TRUNCATE of a small table deletes each row as DELETE does, and a
//! load, a TRUNCATE and a rewrite of a large table all replace its primary index. The transaction
//! therefore writes one more key. Each version of that key describes only the commit that wrote it.
//! It lies in the catalog, because TRUNCATE must work when a full disk accepts only system keys.
//!
//! - COMMIT-MARK-1. The mark is one of the transaction's writes, so every kind of rollback restores
//!   it.
//! - COMMIT-MARK-2. A replaced primary index keeps the transaction's writes until after the commit,
//!   and the ingested rows of its successor are older than the commit. A reader can therefore
//!   separate the writes before and after a rewrite from the rewrite itself.
//! - COMMIT-MARK-3. A rewrite in place mixes its rows with such writes. If there are any, the mark
//!   asks the reader to send the table again. DDL avoids this for published tables.
//! - COMMIT-MARK-4. If a written table leaves a publication, the mark keeps the descriptors by
//!   which its writes were published. A reader could not tell later writes from those, so they fail
//!   the commit.
//! - COMMIT-MARK-5. A transaction that records its changes describes the same steps in
//!   `schema_notes`, with their order. If those have all its steps, the reader ignores the mark.
//!
//! Jobs write no mark, because a batch may share its timestamp with a user's commit.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use sql_catalog::descriptor::database::{DatabaseId, QualifiedTableId};
use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Access, OwnWrites, TxnHandle};

use crate::codec;

/// Marks are stored like the links of a table with this ID, which no table has. Backups omit links.
const NO_TABLE: TableId = TableId(0);

/// Returns the key of a table's mark. It sorts after all descriptors, and before all rows.
pub fn key(table: QualifiedTableId) -> Bytes {
    keys::viewed(table.database, NO_TABLE, table.id)
}

/// Returns the span of a database's marks.
pub fn span(database: DatabaseId) -> Range<Bytes> {
    let (start, end) = keys::all_viewed(database, NO_TABLE);
    start..end
}

/// Returns the table of a key in [`span`].
pub fn table_of(key: &[u8]) -> Option<TableId> {
    keys::viewed_in(key)
}

/// One TRUNCATE statement.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Truncation {
    /// Identifies the statement's set of tables, whose marks all have an equal truncation.
    #[prost(fixed64, tag = "1")]
    pub group: u64,
    /// CASCADE.
    #[prost(bool, tag = "2")]
    pub cascade: bool,
    /// RESTART IDENTITY.
    #[prost(bool, tag = "3")]
    pub restart_identity: bool,
}

impl Truncation {
    /// Describes a TRUNCATE of these tables without options.
    pub fn of(tables: impl IntoIterator<Item = TableId>) -> Truncation {
        // FNV-1a.
        let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        let bytes = tables.into_iter().flat_map(|id| id.0.to_be_bytes());
        Truncation { group: bytes.fold(0xcbf2_9ce4_8422_2325, step), ..Truncation::default() }
    }
}

/// Which rows of a primary index a commit stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Reading {
    /// The versions with the commit's timestamp. Their old values are those just before it.
    Changes = 0,
    /// All rows that exist at the commit's timestamp, as inserts.
    AllRows = 1,
    /// None. The versions with the commit's timestamp only rewrite rows.
    Nothing = 2,
}

/// A primary index that a transaction used.
#[derive(Clone, Debug, PartialEq)]
pub struct Part {
    /// The last descriptor that had the index, which decodes its rows.
    pub table: Arc<TableDescriptor>,
    /// Which rows to send.
    pub reading: Reading,
}

/// What a commit did to one table.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TableCommit {
    /// The truncations, which precede all parts.
    pub truncations: Vec<Truncation>,
    /// The primary indexes in the order of their use.
    pub parts: Vec<Part>,
}

/// Interprets a commit, given the table's descriptors just before it and at it, and the value that
/// the commit wrote to the table's [`key`], if any.
pub fn interpret(
    before: Option<&Arc<TableDescriptor>>,
    after: Option<&Arc<TableDescriptor>>,
    mark: Option<&[u8]>,
) -> SqlResult<TableCommit> {
    let whole = |table: &Arc<TableDescriptor>, reading| TableCommit {
        truncations: Vec::new(),
        parts: vec![Part { table: table.clone(), reading }],
    };
    let Some(before) = before else {
        // CREATE TABLE AS and RESTORE ingest rows before the table exists.
        return Ok(after.map(|table| whole(table, Reading::AllRows)).unwrap_or_default());
    };
    let Some(mark) = mark else {
        let table = after.unwrap_or(before);
        // Only a job replaces the index without a mark, and its last step writes no user's rows.
        let is_kept = table.primary_id() == before.primary_id();
        return Ok(whole(table, if is_kept { Reading::Changes } else { Reading::Nothing }));
    };
    let mark: Mark = codec::decode(mark)?;
    let mut parts = Vec::new();
    for replaced in &mark.replaced {
        let table = codec::decode_table(&replaced.descriptor)?.into_relation();
        let table = table.ok_or_else(|| SqlError::internal("a commit mark without a table"))?;
        parts.push(Part { table, reading: replaced.reading() });
    }
    // A table that was dropped without such steps still has its first index.
    let last = after.or((parts.is_empty() && mark.truncations.is_empty()).then_some(before));
    parts.extend(last.map(|table| Part { table: table.clone(), reading: mark.reading() }));
    Ok(TableCommit { truncations: mark.truncations, parts })
}

/// Returns the descriptors by which a commit's writes are published (COMMIT-MARK-4): the table, its
/// ancestors and the publications. Returns none if the commit's own apply.
pub fn before_unpublishing(mark: &[u8]) -> SqlResult<Vec<Descriptor>> {
    codec::decode::<Mark>(mark)?.descriptors()
}

/// Returns whether the commit that wrote the mark has truncated its table.
pub fn has_truncation(mark: &[u8]) -> SqlResult<bool> {
    Ok(!codec::decode::<Mark>(mark)?.truncations.is_empty())
}

/// Returns whether the transaction's notes describe all that the mark does (COMMIT-MARK-5).
pub fn is_recorded(mark: &[u8]) -> SqlResult<bool> {
    Ok(codec::decode::<Mark>(mark)?.is_recorded)
}

/// What a statement does to a table's rows as a whole.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    /// Removes all rows, in place or by replacing the indexes.
    Truncate(Truncation),
    /// Replaces the indexes of an empty table by ingested ones.
    Load,
    /// Replaces the indexes by ingested ones with the same rows in a new form.
    Rewrite,
    /// Writes all rows again under the same index IDs (COMMIT-MARK-3).
    RewriteInPlace,
}

#[derive(Clone, PartialEq, Message)]
struct Mark {
    /// The ID of the writing transaction, by which it tells its own mark from an earlier one.
    #[prost(bytes = "bytes", tag = "1")]
    writer: Bytes,
    #[prost(message, repeated, tag = "2")]
    truncations: Vec<Truncation>,
    /// The primary indexes that were replaced since the last truncation.
    #[prost(message, repeated, tag = "3")]
    replaced: Vec<Replaced>,
    /// Applies to the last primary index.
    #[prost(enumeration = "Reading", tag = "4")]
    reading: i32,
    /// See [`before_unpublishing`].
    #[prost(bytes = "bytes", repeated, tag = "5")]
    unpublished: Vec<Bytes>,
    /// The number of statements that had written the table by then.
    #[prost(uint64, tag = "6")]
    writes: u64,
    /// See [`is_recorded`].
    #[prost(bool, tag = "7")]
    is_recorded: bool,
}

#[derive(Clone, PartialEq, Message)]
struct Replaced {
    #[prost(bytes = "bytes", tag = "1")]
    descriptor: Bytes,
    #[prost(enumeration = "Reading", tag = "2")]
    reading: i32,
}

impl Mark {
    /// Returns the transaction's own mark, or an empty one.
    async fn own(txn: &mut TxnHandle, table: QualifiedTableId) -> SqlResult<Mark> {
        let stored = txn.with(OwnWrites::ALL).read(key(table), Access::Peek).await;
        let stored = stored.or_sql()?.map(|bytes| codec::decode::<Mark>(&bytes)).transpose()?;
        let own = stored.filter(|mark| mark.writer == txn.meta().id);
        // A transaction that records one step records all later ones too (NOTES-2).
        let is_recorded = txn.writes().last_change > 0;
        Ok(own.unwrap_or_else(|| Mark {
            writer: txn.meta().id.clone(),
            is_recorded,
            ..Mark::default()
        }))
    }

    fn descriptors(&self) -> SqlResult<Vec<Descriptor>> {
        self.unpublished.iter().map(|stored| codec::decode_table(stored)).collect()
    }

    fn truncate(&mut self, truncation: Truncation) {
        if !self.truncations.contains(&truncation) {
            self.truncations.push(truncation);
        }
        self.replaced.clear();
        self.set_reading(Reading::AllRows);
    }

    fn replace(&mut self, table: &TableDescriptor, next: Reading) {
        let descriptor = codec::encode_table(&table.into());
        self.replaced.push(Replaced { descriptor, reading: self.reading });
        self.set_reading(next);
    }
}

/// Adds a step to the transaction's mark. `table` is the descriptor before the step.
pub(super) async fn record(
    txn: &mut TxnHandle,
    table: &TableDescriptor,
    step: Step,
) -> SqlResult<()> {
    let mut mark = Mark::own(txn, table.place()).await?;
    match step {
        Step::Truncate(truncation) => mark.truncate(truncation),
        Step::Load => mark.replace(table, Reading::AllRows),
        Step::Rewrite => mark.replace(table, Reading::Changes),
        // Rows that are all new can be sent in their final form.
        Step::RewriteInPlace if mark.reading() == Reading::AllRows => return Ok(()),
        Step::RewriteInPlace => mark.set_reading(Reading::Nothing),
    }
    txn.put(key(table.place()), codec::encode(&mark)).or_sql()
}

/// Turns a rewrite in place into a truncation and inserts, because the transaction has also written
/// rows of the table (COMMIT-MARK-3).
pub(super) async fn send_again(txn: &mut TxnHandle, table: QualifiedTableId) -> SqlResult<()> {
    let mut mark = Mark::own(txn, table).await?;
    let mut readings = mark.replaced.iter().map(Replaced::reading).chain([mark.reading()]);
    if !readings.any(|reading| reading == Reading::Nothing) {
        return Ok(());
    }
    mark.truncate(Truncation::of([table.id]));
    txn.put(key(table), codec::encode(&mark)).or_sql()
}

/// Returns what [`unpublish`] has stored in this transaction.
pub(super) async fn unpublished(
    txn: &mut TxnHandle,
    table: QualifiedTableId,
) -> SqlResult<Vec<Descriptor>> {
    Mark::own(txn, table).await?.descriptors()
}

/// Stores the result of [`before_unpublishing`], after `writes` statements have written the table.
pub(super) async fn unpublish(
    txn: &mut TxnHandle,
    table: QualifiedTableId,
    descriptors: &[Descriptor],
    writes: u64,
) -> SqlResult<()> {
    let unpublished = descriptors.iter().map(codec::encode_table).collect();
    let mark = Mark { unpublished, writes, is_recorded: false, ..Mark::own(txn, table).await? };
    txn.put(key(table), codec::encode(&mark)).or_sql()
}

/// Fails with 0A000 if the table was written again after [`unpublish`] (COMMIT-MARK-4).
pub(super) async fn check_writes(
    txn: &mut TxnHandle,
    table: QualifiedTableId,
    writes: u64,
) -> SqlResult<()> {
    let mark = Mark::own(txn, table).await?;
    let Some(stored) = mark.unpublished.first().filter(|_| mark.writes != writes) else {
        return Ok(());
    };
    let text = format!(
        "cannot change table \"{}\" both before and after it leaves a publication",
        codec::decode_table(stored)?.name
    );
    Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text)
        .hint("Make the later changes in another transaction."))
}
