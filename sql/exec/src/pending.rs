//! A statement's write buffer, and the prefetched values of keys that it is about to write.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use hashbrown::HashTable;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::QualifiedTableId;
use sql_catalog::descriptor::distribution::Slot;
use sql_rows::{OrSql, from_txn, row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use sql_values::memory::{Pool, Reservation};
use txn::api::MAX_VALUE_BYTES;
use txn::db::{Flush, Savepoint, TxnError, TxnHandle};
use txn::rows::RowsBuilder;
use xxhash_rust::xxh3::xxh3_64;

use crate::bulk::SortedWriter;

/// Approximate overhead per entry, excluding its key and value.
const ENTRY_BYTES: usize = 96;
/// Approximate overhead per contested key, mostly the stored error.
const CONTEST_BYTES: usize = 512;
/// Buffered writes may use the statement's memory limit divided by this number.
const KEPT_PART: usize = 4;

/// A key that the current batch has locked and read. Its record also follows the buffered writes, so
/// that a batch finds out all about such a key without a search among those.
struct Known {
    key: Bytes,
    value: Option<Bytes>,
    /// The value is that of a buffered write.
    is_buffered: bool,
}

/// A statement's buffered writes. A value of `None` is a deletion.
pub(crate) struct Pending {
    entries: BTreeMap<Bytes, Option<Bytes>>,
    /// Deletions that nothing looks up, packed until the writes leave the buffer.
    tombstones: Option<RowsBuilder>,
    bytes: usize,
    held: Reservation,
    /// Results of locking reads, which the locks keep valid. Cleared per batch to save memory.
    known: HashTable<Known>,
    known_held: Reservation,
    /// The savepoint taken before the statement's first flush to the transaction.
    through: Option<Savepoint>,
    /// Keys of the current batch that an earlier flush has written.
    written: BTreeSet<Bytes>,
    /// Keys of other partitions that the current batch has read for a global key.
    pub(crate) validated: BTreeSet<Bytes>,
    /// Unique keys that an update has claimed while another row still holds them, each with the
    /// error to raise if that row keeps the key.
    contested: BTreeMap<Bytes, SqlError>,
    contested_held: Reservation,
    /// The keys that the statement itself has flushed. Tracked only if its triggers may write its
    /// tables.
    own: Option<BTreeSet<Bytes>>,
    own_held: Reservation,
    /// True if a trigger or function has accessed the statement's tables.
    touched: bool,
    /// The writes to indexes that the statement does not read, and their count.
    deferred: Option<Box<(SortedWriter, u64)>>,
}

/// A statement's buffered writes, lent to a trigger or function that it calls. A nested statement
/// flushes them to the transaction before it accesses the caller's tables.
#[derive(Default)]
pub struct BufferedWrites {
    entries: BTreeMap<Bytes, Option<Bytes>>,
    through: Option<Savepoint>,
    /// The table that is being written, and those that the statement reads.
    table: Option<TableId>,
    reads: Vec<TableId>,
    /// The flushed keys, set by `give`.
    given: Option<Vec<Bytes>>,
}

impl BufferedWrites {
    /// Records tables that the statement reads.
    pub fn know_reads(&mut self, tables: impl IntoIterator<Item = TableId>) {
        self.reads.extend(tables);
    }

    /// True if a nested statement's access to `table` could observe or affect the calling
    /// statement.
    pub fn concerns(&self, table: QualifiedTableId, writes: bool) -> bool {
        self.table == Some(table.id)
            || writes && self.reads.contains(&table.id)
            || !self.entries.is_empty() && self.has_entries_of(table)
    }

    /// True if a buffered key belongs to the table, outside the slots or in one of them.
    fn has_entries_of(&self, table: QualifiedTableId) -> bool {
        let span = row::table_span(table);
        let has = |span: Range<Bytes>| self.entries.range(span).next().is_some();
        let mut next = Slot(0);
        loop {
            let start = Bytes::from(row::slot_prefix(table.database, next));
            let first = self.entries.range(start..).next();
            match first.and_then(|(key, _)| row::slot_of_key(key)) {
                Some(slot) if has(row::span_in_slot(&span, slot)) => return true,
                Some(slot) if slot >= next => next = Slot(slot.0 + 1),
                _ => return has(span),
            }
        }
    }

    /// True after [`BufferedWrites::give`].
    pub(crate) fn is_given(&self) -> bool {
        self.given.is_some()
    }

    /// Flushes the writes to the transaction, under a savepoint in case the statement fails.
    pub fn give(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        if self.given.is_some() {
            return Ok(());
        }
        if self.through.is_none() {
            self.through = Some(txn.savepoint().or_sql()?);
        }
        let entries = std::mem::take(&mut self.entries);
        self.given = Some(entries.keys().cloned().collect());
        put_all(entries, txn)
    }
}

impl Pending {
    pub(crate) fn new(pool: &Pool) -> Self {
        let [held, known_held, contested_held, own_held] = [(); 4].map(|()| pool.reserve());
        Pending {
            entries: BTreeMap::new(),
            tombstones: None,
            bytes: 0,
            held,
            known: HashTable::new(),
            known_held,
            through: None,
            written: BTreeSet::new(),
            validated: BTreeSet::new(),
            contested: BTreeMap::new(),
            contested_held,
            own: None,
            own_held,
            touched: false,
            deferred: None,
        }
    }

    /// Starts tracking the statement's own keys, because a trigger or function may write its
    /// tables.
    pub(crate) fn keep_own(&mut self) {
        self.own.get_or_insert_default();
    }

    /// Treats the writes that the transaction's pin hides like those of a function that the
    /// statement has called.
    pub(crate) fn expect_hidden_writes(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        self.keep_own();
        (self.through, self.touched) = (Some(txn.savepoint().or_sql()?), true);
        Ok(())
    }

    /// True if a trigger or function has accessed the statement's tables, and so may have written
    /// them.
    pub(crate) fn is_touched(&self) -> bool {
        self.touched
    }

    /// True if a nested statement has written the key. Valid only for prefetched keys.
    pub(crate) fn is_foreign(&self, key: &Bytes) -> bool {
        let is_own = self.own.as_ref().is_some_and(|own| own.contains(key));
        self.written.contains(key) && !is_own && !self.entries.contains_key(key)
    }

    fn note_own(&mut self, keys: impl IntoIterator<Item = Bytes>) -> SqlResult<()> {
        let Some(own) = &mut self.own else { return Ok(()) };
        for key in keys {
            self.own_held.grow(ENTRY_BYTES + key.len())?;
            own.insert(key);
        }
        Ok(())
    }

    /// Lends the buffered writes to a trigger or function. `table` is the table being written.
    pub(crate) fn lend(&mut self, table: Option<TableId>) -> BufferedWrites {
        self.unpack_tombstones();
        BufferedWrites {
            entries: std::mem::take(&mut self.entries),
            through: self.through.take(),
            table,
            ..BufferedWrites::default()
        }
    }

    /// Takes back the writes that were lent, or records that the transaction has them now.
    pub(crate) async fn reclaim(
        &mut self,
        lent: BufferedWrites,
        txn: &mut TxnHandle,
    ) -> SqlResult<()> {
        self.through = lent.through;
        let Some(keys) = lent.given else {
            self.entries = lent.entries;
            return Ok(());
        };
        self.touched = true;
        self.take_entries();
        self.known.clear();
        self.known_held.clear();
        self.note_own(keys)?;
        txn.flush(Flush::IfFull).await.or_sql()
    }

    /// True if the statement has written this key. Flushed keys must have been prefetched.
    pub(crate) fn contains(&self, key: &Bytes) -> bool {
        let is_own = self.own.as_ref().is_some_and(|own| own.contains(key));
        let is_buffered = match self.find_known(key) {
            Some(known) => known.is_buffered,
            None => self.entries.contains_key(key),
        };
        is_buffered || self.written.contains(key) || is_own
    }

    /// True if [`Pending::contains`] is false for every key.
    pub(crate) fn is_empty(&self) -> bool {
        let has_own = self.own.as_ref().is_some_and(|own| !own.is_empty());
        self.entries.is_empty() && self.written.is_empty() && !has_own
    }

    /// True if some writes are buffered.
    pub(crate) fn has_entries(&self) -> bool {
        !self.entries.is_empty()
    }

    /// True if some writes have been flushed to the transaction.
    pub(crate) fn has_written_through(&self) -> bool {
        self.through.is_some()
    }

    pub(crate) fn set(&mut self, key: Bytes, value: Option<Bytes>) -> SqlResult<()> {
        let value_bytes = value.as_ref().map_or(0, Bytes::len);
        // Check this limit first, because more memory would not lift it.
        if value_bytes > MAX_VALUE_BYTES {
            return Err(from_txn(TxnError::RowTooLarge { bytes: value_bytes }));
        }
        if let Some((writer, count)) = self.deferred.as_deref_mut()
            && let Some(index) = writer.index_of(&key)
        {
            *count += 1;
            return writer.push(index, (&key, value.as_deref()), *count);
        }
        let bytes = key.len() + value_bytes;
        self.held.grow(ENTRY_BYTES + bytes)?;
        self.bytes += bytes;
        if !self.known.is_empty()
            && let Some(known) = self.known.find_mut(xxh3_64(&key), |it| it.key == key)
        {
            known.value.clone_from(&value);
            known.is_buffered = true;
        }
        self.entries.insert(key, value);
        Ok(())
    }

    /// Writes a chunk of a large value. One row may exceed every buffer, so this cannot wait for the
    /// end of the batch.
    pub(crate) async fn set_chunk(
        &mut self,
        key: Bytes,
        chunk: Bytes,
        txn: &mut TxnHandle,
    ) -> SqlResult<()> {
        // The chunk must not keep the whole encoded row alive.
        let chunk = Bytes::copy_from_slice(&chunk);
        if self.bytes <= txn::db::bulk::flush_threshold(txn).1 / 2 {
            return self.set(key, Some(chunk));
        }
        self.hide_flushes(txn)?;
        // A row that had this key earlier in the statement may have deleted the chunk.
        self.entries.remove(&key);
        txn.put(key, chunk).or_sql()?;
        txn.flush(Flush::IfFull).await.or_sql()
    }

    /// Deletes the move tombstone of a moved row, whose own writes are buffered too.
    pub(crate) fn delete_tombstone(&mut self, key: &[u8]) -> SqlResult<()> {
        self.held.grow(key.len())?;
        self.bytes += key.len();
        self.tombstones.get_or_insert_default().push(key, &[]);
        Ok(())
    }

    fn unpack_tombstones(&mut self) {
        if let Some(tombstones) = self.tombstones.take() {
            let tombstones = tombstones.finish();
            self.entries
                .extend(tombstones.iter().map(|(key, _)| (Bytes::copy_from_slice(key), None)));
        }
    }

    /// Releases a row's key: deletes it, or leaves it to the row that has contested it.
    pub(crate) fn give_up(&mut self, key: Bytes) -> SqlResult<()> {
        if self.contested.remove(&key).is_none() {
            return self.set(key, None);
        }
        if self.contested.is_empty() {
            self.contested_held.clear();
        }
        Ok(())
    }

    /// Claims a key that another row holds. The statement fails with `otherwise` unless that row
    /// releases the key.
    pub(crate) fn contest(&mut self, key: Bytes, otherwise: SqlError) -> SqlResult<()> {
        self.contested_held.grow(CONTEST_BYTES + key.len())?;
        self.contested.insert(key, otherwise);
        Ok(())
    }

    /// Returns the error to report for a row's violation. A duplicate key that came before it goes
    /// first, as in PostgreSQL.
    pub(crate) fn first_violation(&self, error: SqlError) -> SqlError {
        let is_violation =
            ["21", "23", "42501", "44"].iter().any(|it| error.state.as_str().starts_with(it));
        let yields = is_violation && error.state != SqlState::UNIQUE_VIOLATION;
        self.contested.values().next().filter(|_| yields).cloned().unwrap_or(error)
    }

    /// True if a row has claimed this key and its original holder has not released it.
    pub(crate) fn is_contested(&self, key: &Bytes) -> bool {
        self.contested.contains_key(key)
    }

    /// Returns the key's current value, if it is buffered or prefetched.
    pub(crate) fn known(&self, key: &Bytes) -> Option<&Option<Bytes>> {
        self.find_known(key).map(|known| &known.value).or_else(|| self.entries.get(key))
    }

    fn find_known(&self, key: &Bytes) -> Option<&Known> {
        if self.known.is_empty() {
            return None;
        }
        self.known.find(xxh3_64(key), |it| it.key == *key)
    }

    /// Removes those of `keys` that have a buffered value, and returns them with it.
    pub(crate) fn take_known(&self, keys: &mut Vec<Bytes>) -> BTreeMap<Bytes, Bytes> {
        let known =
            keys.iter().filter_map(|key| Some((key.clone(), self.entries.get(key)?.clone()?)));
        let known: BTreeMap<Bytes, Bytes> = known.collect();
        keys.retain(|key| !known.contains_key(key));
        known
    }

    /// Returns the keys in a span that have a buffered value.
    pub(crate) fn keys_in(&self, span: Range<Bytes>) -> impl Iterator<Item = &Bytes> {
        self.entries.range(span).filter(|(_, value)| value.is_some()).map(|(key, _)| key)
    }

    /// Caches the result of a locking read.
    pub(crate) fn know(&mut self, key: &Bytes, value: Option<Bytes>) -> SqlResult<()> {
        let bytes = key.len() + value.as_ref().map_or(0, Bytes::len);
        self.known_held.grow(ENTRY_BYTES + bytes)?;
        let buffered = self.entries.get(key).cloned();
        let is_buffered = buffered.is_some();
        let known = Known { key: key.clone(), value: buffered.unwrap_or(value), is_buffered };
        self.known.entry(xxh3_64(key), |it| it.key == *key, |it| xxh3_64(&it.key)).insert(known);
        Ok(())
    }

    /// Forgets a read whose lock has been released.
    pub(crate) fn forget_key(&mut self, key: &Bytes) {
        if let Ok(known) = self.known.find_entry(xxh3_64(key), |it| it.key == *key) {
            known.remove();
        }
    }

    /// Records that an earlier flush has written these keys.
    pub(crate) fn know_written(&mut self, keys: impl IntoIterator<Item = Bytes>) {
        self.written.extend(keys);
    }

    /// Clears the prefetched state but keeps the writes.
    pub(crate) fn forget(&mut self) {
        self.known.clear();
        self.known_held.clear();
        self.written.clear();
        self.validated.clear();
    }

    /// Discards the unflushed writes.
    pub(crate) fn drop_entries(&mut self) {
        self.take_entries();
        self.known.retain(|known| !known.is_buffered);
    }

    fn take_entries(&mut self) -> BTreeMap<Bytes, Option<Bytes>> {
        self.unpack_tombstones();
        self.bytes = 0;
        self.held.clear();
        std::mem::take(&mut self.entries)
    }

    /// Hides the writes that the transaction receives from now on from the statement's reads, and
    /// lets a failure undo them.
    pub(crate) fn hide_flushes(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        if self.through.is_none() {
            self.through = Some(txn.savepoint().or_sql()?);
            txn.pin();
        }
        Ok(())
    }

    /// Flushes the writes to their ranges if the buffer is too large. They remain invisible to the
    /// statement's reads.
    pub(crate) async fn write_through(
        &mut self,
        pool: &Pool,
        txn: &mut TxnHandle,
    ) -> SqlResult<()> {
        let (keys, bytes) = txn::db::bulk::flush_threshold(txn);
        // Also respect the statement's memory limit, however small.
        let is_large = self.held.bytes() > pool.buffer_limit() / KEPT_PART;
        if self.entries.len() <= keys && self.bytes <= bytes && !is_large {
            return Ok(());
        }
        self.send_entries(txn).await
    }

    /// Like [`Pending::write_through`], for a buffer of any size.
    pub(crate) async fn send_entries(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        self.hide_flushes(txn)?;
        let entries = self.take_entries();
        if self.own.is_some() {
            self.note_own(entries.keys().cloned().collect::<Vec<_>>())?;
        }
        txn::db::bulk::write_sorted(txn, entries.into_iter().collect()).await.or_sql()
    }

    /// Sorts further writes to the writer's indexes until [`Pending::send_deferred`]. Nothing finds
    /// them meanwhile, not even [`Pending::known`]. Call it while no write is buffered.
    pub(crate) fn defer(&mut self, writer: SortedWriter) {
        self.deferred = Some(Box::new((writer, 0)));
    }

    /// Keeps the deferred writes within the statement's memory.
    pub(crate) async fn limit_deferred(
        &mut self,
        txn: &mut TxnHandle,
        interrupt: &Interrupt,
    ) -> SqlResult<()> {
        match &mut self.deferred {
            Some(deferred) => Box::pin(deferred.0.make_room(txn, interrupt)).await,
            None => Ok(()),
        }
    }

    /// Sends the deferred writes, and defers no more.
    pub(crate) async fn send_deferred(
        &mut self,
        txn: &mut TxnHandle,
        interrupt: &Interrupt,
    ) -> SqlResult<()> {
        match self.deferred.take() {
            Some(deferred) => Box::pin(deferred.0.finish(txn, interrupt)).await,
            None => Ok(()),
        }
    }

    /// Applies the finished statement's writes to the transaction atomically. The transaction sends
    /// them if its own buffer fills.
    pub(crate) async fn apply(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        if let Some((_, error)) = self.contested.pop_first() {
            self.abandon(txn);
            return Err(error);
        }
        // The rest of a large statement goes the way of its earlier writes.
        if self.through.is_some()
            && !self.touched
            && txn::db::bulk::sends_runs(txn, self.entries.len())
        {
            let entries = self.take_entries().into_iter().collect();
            if let Err(error) = txn::db::bulk::write_sorted(txn, entries).await.or_sql() {
                self.abandon(txn);
                return Err(error);
            }
        }
        let bytes = self.bytes;
        let entries = self.take_entries();
        self.forget();
        let begun = match self.through.take() {
            Some(savepoint) => savepoint,
            None if entries.is_empty() => return Ok(()),
            // No savepoint is needed for a single write, or for writes known to fit.
            None if entries.len() == 1 || txn::db::bulk::has_room(txn, entries.len(), bytes) => {
                put_all(entries, txn)?;
                return txn.flush(Flush::IfFull).await.or_sql();
            }
            None => txn.savepoint().or_sql()?,
        };
        txn.unpin();
        if let Err(error) = put_all(entries, txn) {
            txn.rollback_to(begun).or_sql()?;
            return Err(error);
        }
        txn.release(begun).or_sql()?;
        txn.flush(Flush::IfFull).await.or_sql()
    }

    /// Discards a failed statement's writes and rolls back those already flushed.
    pub(crate) fn abandon(&mut self, txn: &mut TxnHandle) {
        self.take_entries();
        self.forget();
        self.contested.clear();
        self.deferred = None;
        if let Some(begun) = self.through.take() {
            // If the transaction has failed too, there is nothing to roll back.
            let _ = txn.rollback_to(begun).and_then(|()| txn.release(begun));
        }
    }
}

fn put_all(entries: BTreeMap<Bytes, Option<Bytes>>, txn: &mut TxnHandle) -> SqlResult<()> {
    for (key, value) in entries {
        match value {
            Some(value) => txn.put(key, value),
            None => txn.delete(key),
        }
        .or_sql()?;
    }
    Ok(())
}
