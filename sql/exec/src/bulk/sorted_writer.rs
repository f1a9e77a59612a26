//! Writes a large statement's entries as intents, index by index and in key order.
//!
//! A leaseholder merges dense, sorted keys with a scan, but must look up scattered ones. Entries
//! therefore wait in a sorter until the statement ends, unless they arrive in key order.
//!
//! - SORTED-WRITER-1. Of several writes of a key, the last one counts.
//! - SORTED-WRITER-2. In a *checked* index, an entry whose key exists or was added before is a
//!   duplicate. The writer reports the one that row-by-row insertion would have met first.
//! - SORTED-WRITER-3. The transaction does not see an entry before it is sent, and may see it from
//!   then on. The caller must keep the statement from reading these indexes, or hide the writes
//!   from it.

use bytes::Bytes;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_rows::{OrSql, Spans, from_txn, row};
use sql_values::error::SqlResult;
use sql_values::interrupt::Interrupt;
use sql_values::memory::{Pool, Reservation};
use txn::api::MAX_VALUE_BYTES;
use txn::db::{TxnError, TxnHandle, bulk, written};

use super::sorter::{EntrySorter, Record};
use crate::store;

/// Maximum runs in one merge.
const MAX_RUNS: usize = 256;

/// An entry whose key was taken.
pub(crate) struct Repeat {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    /// The number that it was added with.
    pub(crate) number: u64,
}

/// The entries of one index that have not been sent.
struct Unsent {
    prefix: Vec<u8>,
    is_checked: bool,
    is_primary: bool,
    identifies_rows: bool,
    /// An empty value stands for a deletion. No entry has one.
    sorter: EntrySorter,
    count: usize,
    /// The last key, for as long as all keys have ascended.
    ascending: Option<Vec<u8>>,
    /// The earliest known duplicate (SORTED-WRITER-2).
    repeat: Option<Repeat>,
}

impl Unsent {
    /// True if the entries have arrived in key order, and fill a part of at most these sizes.
    fn is_due(&self, (keys, bytes): (usize, usize)) -> bool {
        // The rest of a batch of rows would make a part of its own, too small to be ingested.
        self.ascending.is_some() && (self.count >= keys - keys / 16 || self.sorter.bytes() >= bytes)
    }

    fn note(&mut self, repeat: Repeat) {
        if self.repeat.as_ref().is_none_or(|known| repeat.number < known.number) {
            self.repeat = Some(repeat);
        }
    }
}

/// Writes that are sent together.
#[derive(Default)]
struct Part {
    writes: Vec<(Bytes, Option<Bytes>)>,
    /// For a checked index, the number of each.
    numbers: Vec<u64>,
    bytes: usize,
}

/// Enforces MOVES-6 for new rows. The move tombstone of a key that had no row is harmless.
pub(super) async fn mark_reused_keys(
    rows: &[(Bytes, Option<Bytes>)],
    txn: &mut TxnHandle,
) -> SqlResult<()> {
    let (Some((first, _)), Some((last, _))) = (rows.first(), rows.last()) else { return Ok(()) };
    if !written::may_have_deleted(txn, first, last) {
        return Ok(());
    }
    let mut tombstones = Vec::with_capacity(rows.len());
    for (key, _) in rows {
        tombstones.extend(store::reuse_tombstone(key).map(|tombstone| (tombstone, None)));
    }
    bulk::write_sorted(txn, tombstones).await.or_sql()
}

/// Sorts and sends the entries of some indexes of a table. It is unusable after an error.
pub(crate) struct SortedWriter {
    indexes: Vec<Unsent>,
    /// The index and the numbers of the inserts that the transaction has yet to confirm.
    unconfirmed: Option<(usize, Vec<u64>)>,
    has_sent: bool,
    pool: Pool,
    held: Reservation,
}

impl SortedWriter {
    /// Creates a writer for indexes, each with whether it is checked.
    pub(crate) fn new<'i>(
        table: &TableDescriptor,
        indexes: impl Iterator<Item = (&'i IndexDescriptor, bool)>,
        pool: &Pool,
    ) -> Self {
        let unsent = |(index, is_checked): (&IndexDescriptor, bool)| {
            let prefix = row::index_prefix(table.place(), index.id);
            let sorter = EntrySorter::within(&Spans::of_index(table, index.id));
            let ascending = Some(Vec::new());
            let is_primary = index.id == table.primary_id();
            let identifies_rows = store::identifies_rows(table, index);
            Unsent {
                prefix,
                is_checked,
                is_primary,
                identifies_rows,
                sorter,
                count: 0,
                ascending,
                repeat: None,
            }
        };
        let indexes = indexes.map(unsent).collect();
        let held = pool.reserve();
        SortedWriter { indexes, unconfirmed: None, has_sent: false, pool: pool.clone(), held }
    }

    /// Adds the side spans of a table's indexes, unchecked, after the indexes so far.
    pub(crate) fn with_sides(mut self, table: &TableDescriptor) -> Self {
        let sides: Vec<_> = table.indexes.iter().map(IndexDescriptor::side).collect();
        self.indexes
            .append(&mut Self::new(table, sides.iter().map(|it| (it, false)), &self.pool).indexes);
        self
    }

    /// Returns the position of the index that a key belongs to, if the writer has that index.
    pub(crate) fn index_of(&self, key: &[u8]) -> Option<usize> {
        self.indexes.iter().position(|index| row::after_prefix(key, &index.prefix).is_some())
    }

    /// Adds a write to the index at `position`. The numbers must ascend.
    pub(crate) fn push(
        &mut self,
        position: usize,
        (key, value): (&[u8], Option<&[u8]>),
        number: u64,
    ) -> SqlResult<()> {
        let value = value.unwrap_or_default();
        if value.len() > MAX_VALUE_BYTES {
            return Err(from_txn(TxnError::RowTooLarge { bytes: value.len() }));
        }
        let index = &mut self.indexes[position];
        index.ascending.take_if(|last| key <= &last[..]);
        if let Some(last) = &mut index.ascending {
            last.clear();
            last.extend_from_slice(key);
        }
        index.sorter.push(Record { key, value, row: number });
        index.count += 1;
        Ok(())
    }

    /// Sends entries that have arrived in key order, and keeps the others within the memory. Call it
    /// after each batch of rows.
    pub(crate) async fn make_room(
        &mut self,
        txn: &mut TxnHandle,
        interrupt: &Interrupt,
    ) -> SqlResult<()> {
        for at in 0..self.indexes.len() {
            if self.indexes[at].is_due(txn.gateway().config().sorted_room()) {
                self.send(at, txn, interrupt).await?;
            }
        }
        self.limit_memory(txn, interrupt).await
    }

    /// Like [`SortedWriter::make_room`] for rows that are not locked. While the entries fit in memory,
    /// none precedes its row, whose holder could otherwise deadlock with the statement.
    pub(crate) async fn make_room_behind_rows(
        &mut self,
        txn: &mut TxnHandle,
        interrupt: &Interrupt,
    ) -> SqlResult<()> {
        match self.indexes.first() {
            Some(rows) if rows.is_primary && rows.is_due(txn.gateway().config().sorted_room()) => {
                self.make_room(txn, interrupt).await
            }
            _ => self.limit_memory(txn, interrupt).await,
        }
    }

    /// Like [`SortedWriter::make_room`], but sends nothing while the entries fit in memory.
    async fn limit_memory(&mut self, txn: &mut TxnHandle, interrupt: &Interrupt) -> SqlResult<()> {
        loop {
            let bytes = self.indexes.iter().map(|index| index.sorter.bytes()).sum();
            // The statement's next batch needs memory too.
            let fits = bytes <= self.pool.buffer_limit() / 2 && !self.pool.should_spill(bytes);
            if fits && self.held.set(bytes).is_ok() {
                return Ok(());
            }
            let largest = (0..self.indexes.len()).max_by_key(|at| self.indexes[*at].sorter.bytes());
            let Some(at) = largest.filter(|_| bytes > 0) else { return Ok(()) };
            let Unsent { ascending, sorter, .. } = &mut self.indexes[at];
            // Without room in temporary files, the entries leave in several sorted passes.
            if ascending.is_some() || sorter.runs() == MAX_RUNS || sorter.spill(&self.pool).is_err()
            {
                self.send(at, txn, interrupt).await?;
            }
        }
    }

    /// Returns true if a duplicate is known.
    pub(crate) fn has_repeat(&self) -> bool {
        self.indexes.iter().any(|index| index.repeat.is_some())
    }

    /// Sends the entries of the index at `position`.
    pub(crate) async fn send(
        &mut self,
        position: usize,
        txn: &mut TxnHandle,
        interrupt: &Interrupt,
    ) -> SqlResult<()> {
        let (keys, bytes) = txn.gateway().config().sorted_room();
        let is_checked = self.indexes[position].is_checked;
        let mut left = std::mem::take(&mut self.indexes[position].count);
        // Parts of equal size leave no small rest.
        let keys = left.div_ceil(left.div_ceil(keys.max(1)).max(1));
        let mut sorted = self.indexes[position].sorter.take_sorted()?;
        let mut part = Part::default();
        while let Some(Record { key, value, row: number }) = sorted.peek() {
            let value = (!value.is_empty()).then(|| Bytes::copy_from_slice(value));
            match part.writes.last_mut().filter(|(last, _)| last == key) {
                Some((key, _)) if is_checked => {
                    let key = key.clone();
                    let value = value.unwrap_or_default();
                    self.indexes[position].note(Repeat { key, value, number });
                }
                Some((_, last)) => *last = value,
                None => {
                    let key = Bytes::copy_from_slice(key);
                    // Other tables lie between two slots.
                    let slot = part.writes.last().map(|(last, _)| row::slot_of_key(last));
                    let leaves_slot = slot.is_some_and(|slot| slot != row::slot_of_key(&key));
                    if part.writes.len() >= keys || part.bytes >= bytes || leaves_slot {
                        self.send_part(position, std::mem::take(&mut part), txn, interrupt).await?;
                    }
                    if part.writes.is_empty() {
                        part.writes.reserve(keys.min(left));
                    }
                    part.bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
                    part.writes.push((key, value));
                    part.numbers.extend(is_checked.then_some(number));
                }
            }
            left -= 1;
            sorted.advance()?;
        }
        if part.writes.is_empty() {
            return Ok(());
        }
        self.send_part(position, part, txn, interrupt).await
    }

    async fn send_part(
        &mut self,
        position: usize,
        Part { writes, numbers, .. }: Part,
        txn: &mut TxnHandle,
        interrupt: &Interrupt,
    ) -> SqlResult<()> {
        self.confirm(txn).await?;
        self.has_sent = true;
        if self.indexes[position].is_checked {
            if self.indexes[position].identifies_rows {
                mark_reused_keys(&writes, txn).await?;
            }
            let entries = writes.into_iter().map(|(key, value)| (key, value.unwrap_or_default()));
            bulk::insert_sorted(txn, entries.collect()).await.or_sql()?;
            self.unconfirmed = Some((position, numbers));
        } else {
            bulk::write_sorted(txn, writes).await.or_sql()?;
        }
        // Otherwise the sending task may wait on this thread until the next part is ready.
        interrupt.give_way().await
    }

    /// Waits for the last inserts, and notes their duplicates.
    pub(crate) async fn confirm(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        let Some((position, numbers)) = self.unconfirmed.take() else { return Ok(()) };
        for taken in bulk::confirm_inserts(txn).await.or_sql()? {
            let number = numbers[taken.position];
            self.indexes[position].note(Repeat { key: taken.key, value: taken.value, number });
        }
        Ok(())
    }

    /// Removes the earliest known duplicate, and returns it with the position of its index.
    pub(crate) fn take_repeat(&mut self) -> Option<(usize, Repeat)> {
        let indexes = self.indexes.iter_mut().enumerate();
        let repeats = indexes.filter_map(|(at, index)| Some((at, index.repeat.take()?)));
        repeats.min_by_key(|(_, repeat)| repeat.number)
    }

    /// Hands the remaining writes of unchecked indexes to the transaction. If they are the only
    /// ones and fit, they go to its buffer, so that it may still commit in one phase.
    pub(crate) async fn finish(
        mut self,
        txn: &mut TxnHandle,
        interrupt: &Interrupt,
    ) -> SqlResult<()> {
        let count: usize = self.indexes.iter().map(|index| index.count).sum();
        let bytes: usize = self.indexes.iter().map(|index| index.sorter.bytes()).sum();
        let is_spilled = self.indexes.iter().any(|index| index.sorter.runs() > 0);
        if self.has_sent
            || is_spilled
            || count > bulk::flush_threshold(txn).0
            || bytes > bulk::flush_threshold(txn).1
        {
            for at in 0..self.indexes.len() {
                self.send(at, txn, interrupt).await?;
            }
            return Ok(());
        }
        for index in &mut self.indexes {
            let mut sorted = index.sorter.take_sorted()?;
            while let Some(Record { key, value, .. }) = sorted.peek() {
                let key = Bytes::copy_from_slice(key);
                match value.is_empty() {
                    true => txn.delete(key).or_sql()?,
                    false => txn.put(key, Bytes::copy_from_slice(value)).or_sql()?,
                }
                sorted.advance()?;
            }
        }
        Ok(())
    }

    /// Makes [`SortedWriter::finish`] bypass the buffer, because the statement has sent other writes.
    pub(crate) fn after_flush(self) -> Self {
        SortedWriter { has_sent: true, ..self }
    }
}
