//! Sorts and ingests the entries of one index.
//!
//! Entries leave in *passes*, each in key order. Ascending input needs no sort and is sent as it
//! arrives. Other input makes a single pass at the end, unless it outgrows the temporary files.

use bytes::Bytes;
use sql_rows::pages::snapshot;
use sql_rows::{OrSql, Spans, from_txn};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use sql_values::memory::Pool;
use txn::Timestamp;
use txn::api::MAX_VALUE_BYTES;
use txn::db::{Access, Db, TxnError};
use txn::ingest::{Checksum, Existing, IngestError, IngestOptions, Ingested, Ingester, RunSource};

use super::read_back::Cuts;
use super::sorter::{EntrySorter, Record};

/// Maximum runs in one merge.
const MAX_RUNS: usize = 256;
/// Entries and bytes that are checked against earlier passes by one read.
const CHECKED_KEYS: usize = 1_000;
const CHECKED_BYTES: usize = 1 << 20;
/// Ascending entries stay buffered until there are this many. A few ascend by chance.
const ASCENDING_PROOF: u64 = 32;

/// An owned [`Record`].
pub(super) struct RowEntry {
    pub(super) key: Bytes,
    pub(super) value: Bytes,
    pub(super) row: u64,
}

impl From<Record<'_>> for RowEntry {
    fn from(Record { key, value, row }: Record<'_>) -> Self {
        RowEntry { key: Bytes::copy_from_slice(key), value: Bytes::copy_from_slice(value), row }
    }
}

pub(super) struct IndexWriter {
    db: Db,
    sorter: EntrySorter,
    ingester: Ingester,
    /// The keys of the index.
    pub(super) spans: Spans,
    /// The index was split in advance, and the ingester does not know its ranges yet.
    is_unaligned: bool,
    is_repeatable: bool,
    /// The last key, for as long as all keys have ascended.
    ascending: Option<Vec<u8>>,
    /// The greatest key of earlier passes.
    highest: Vec<u8>,
    /// Some key needs a uniqueness check.
    is_exclusive: bool,
    /// The count and checksum of all entries, taken before they are sorted.
    pub(super) totals: (u64, Checksum),
    pub(super) cuts: Cuts,
    /// The entry of the earliest row that is known to repeat a key. Repeats are not ingested.
    pub(super) duplicate: Option<RowEntry>,
}

fn from_ingest(error: IngestError) -> SqlError {
    match error {
        IngestError::Txn(error) => from_txn(error),
        IngestError::Duplicate { .. } => SqlError::internal("a staged index has an unexpected key"),
    }
}

impl IndexWriter {
    pub(super) fn new(db: &Db, spans: Spans) -> Self {
        let mut ingester = db.ingester(IngestOptions::default());
        ingester.keep_within(&spans);
        IndexWriter {
            db: db.clone(),
            sorter: EntrySorter::within(&spans),
            ingester,
            spans,
            is_unaligned: false,
            is_repeatable: false,
            ascending: Some(Vec::new()),
            highest: Vec::new(),
            is_exclusive: false,
            totals: Default::default(),
            cuts: Cuts::default(),
            duplicate: None,
        }
    }

    pub(super) fn make_repeatable(&mut self, source_ts: Timestamp, source: Option<RunSource>) {
        self.is_unaligned = true;
        self.is_repeatable = true;
        self.ingester = self.db.ingester(IngestOptions { existing: Existing::AcceptEqual });
        self.ingester.keep_within(&self.spans);
        self.ingester.set_source_ts(source_ts);
        if let Some(source) = source {
            self.ingester.set_source(source);
        }
    }

    pub(super) fn push(
        &mut self,
        key: &[u8],
        value: &[u8],
        exclusive: bool,
        row: u64,
    ) -> SqlResult<()> {
        if value.len() > MAX_VALUE_BYTES {
            return Err(from_txn(TxnError::RowTooLarge { bytes: value.len() }));
        }
        self.is_exclusive |= exclusive;
        self.totals.0 += 1;
        self.totals.1.add(key, value);
        self.cuts.note(key, self.totals.0);
        let ascends = self.ascending.as_ref().is_some_and(|last| &last[..] < key);
        // Once a pass has sent the first ascending keys, the following ones skip the sorter.
        if ascends && !self.highest.is_empty() {
            self.ingester.push(key, value).map_err(from_ingest)?;
            key.clone_into(&mut self.highest);
        } else {
            self.sorter.push(Record { key, value, row });
        }
        match &mut self.ascending {
            Some(last) if ascends => key.clone_into(last),
            ascending => *ascending = None,
        }
        Ok(())
    }

    pub(super) fn buffered_bytes(&self) -> usize {
        self.sorter.bytes()
    }

    pub(super) fn is_streaming(&self) -> bool {
        self.ascending.is_some() && self.totals.0 >= ASCENDING_PROOF
    }

    pub(super) fn may_have_duplicate(&self) -> bool {
        self.is_exclusive && self.ascending.is_none()
    }

    /// A sort cannot yield. Reporting a large one first moves the thread's other tasks away.
    fn announce_sort(&self, interrupt: &Interrupt) -> SqlResult<()> {
        const SCANS_PER_SORT: usize = 16;
        interrupt.spend_bytes(self.sorter.bytes().saturating_mul(SCANS_PER_SORT))
    }

    /// Empties the buffer into the temporary file or, if that is full, by a pass. Its memory may stay
    /// allocated until [`IndexWriter::release`].
    pub(super) async fn spill(&mut self, pool: &Pool, interrupt: &Interrupt) -> SqlResult<()> {
        if self.sorter.runs() < MAX_RUNS {
            self.announce_sort(interrupt)?;
            match self.sorter.spill_in_place(pool) {
                Err(error) if error.state == SqlState::CONFIGURATION_LIMIT_EXCEEDED => {}
                spilled => return spilled,
            }
        }
        self.pass(interrupt).await
    }

    /// Frees the memory of an empty buffer.
    pub(super) fn release(&mut self) {
        self.sorter.release();
    }

    /// Hands all remaining entries to the ingester.
    pub(super) async fn pass(&mut self, interrupt: &Interrupt) -> SqlResult<()> {
        if std::mem::take(&mut self.is_unaligned) {
            self.ingester.align(self.spans.cover()).await;
        }
        self.announce_sort(interrupt)?;
        let mut merge = self.sorter.take_sorted()?;
        let mut earlier = None;
        if self.may_have_duplicate() && !self.highest.is_empty() {
            let ts = self.flush().await?.max_ts;
            earlier = Some(snapshot(&self.db, ts));
        }
        let mut last = Vec::new();
        let mut unchecked = Vec::new();
        let mut unchecked_bytes = 0;
        while let Some(record) = merge.peek() {
            if record.key == last {
                self.note_duplicate(record.into());
            } else if earlier.is_some() && record.key <= &self.highest[..] {
                unchecked_bytes += record.key.len() + record.value.len();
                unchecked.push(RowEntry::from(record));
            } else {
                self.ingester.push(record.key, record.value).map_err(from_ingest)?;
            }
            record.key.clone_into(&mut last);
            merge.advance()?;
            if let Some(txn) = earlier.as_mut().filter(|_| !unchecked.is_empty())
                && (unchecked.len() >= CHECKED_KEYS
                    || unchecked_bytes >= CHECKED_BYTES
                    || merge.peek().is_none_or(|next| next.key > &self.highest[..]))
            {
                let keys: Vec<Bytes> = unchecked.iter().map(|entry| entry.key.clone()).collect();
                let found = txn.read_many(&keys, Access::Plain).await.or_sql()?;
                for (entry, found) in unchecked.drain(..).zip(found) {
                    // An equal entry is that of the same row, from another attempt.
                    match found.filter(|found| !self.is_repeatable || *found != entry.value) {
                        Some(_) => self.note_duplicate(entry),
                        None => {
                            self.ingester.push(&entry.key, &entry.value).map_err(from_ingest)?
                        }
                    }
                }
                unchecked_bytes = 0;
            }
            if self.ingester.is_full() {
                self.ingester.send().await.map_err(from_ingest)?;
            }
            interrupt.spend(1)?;
            if interrupt.is_due() {
                interrupt.give_way().await?;
            }
        }
        if last > self.highest {
            self.highest = last;
        }
        self.ingester.send().await.map_err(from_ingest)
    }

    fn note_duplicate(&mut self, entry: RowEntry) {
        if self.duplicate.as_ref().is_none_or(|known| entry.row < known.row) {
            self.duplicate = Some(entry);
        }
    }

    /// Waits until the entries of all passes are durable.
    pub(super) async fn flush(&mut self) -> SqlResult<Ingested> {
        self.ingester.flush().await.map_err(from_ingest)
    }
}
