//! The reads that a program cannot make at once (DIRECT-5).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use hashbrown::HashTable;
use sql_catalog::descriptor::TableDescriptor;
use sql_rows::{OrSql, of_table};
use sql_values::error::SqlResult;
use txn::db::{PageRead, SpanPage, TxnHandle};
use xxhash_rust::xxh3::xxh3_64;

/// The most reads of one round. A later pass asks for the others again.
const MAX_READS: usize = 2_048;
/// Each round repeats the work of all earlier ones.
const MAX_ROUNDS: usize = 48;
/// No round follows once the results have this size, half that of a scan's page.
const MAX_BYTES: usize = 2 << 20;
/// Local reads beyond this size are repeated in each pass.
const MAX_KEPT_BYTES: usize = 128 << 10;
/// The approximate size of a result without its rows.
const ENTRY_BYTES: usize = 256;

/// The reads that passes have asked for, and the results so far.
#[derive(Default)]
pub(super) struct Fetches {
    wanted: BTreeSet<PageRead>,
    /// The tables of `wanted`.
    tables: Vec<Arc<TableDescriptor>>,
    /// The results for spans.
    pub(super) found: BTreeMap<PageRead, SpanPage>,
    /// The results for keys, which every later pass looks up again.
    values: HashTable<(Bytes, Option<Bytes>)>,
    bytes: usize,
    kept_bytes: usize,
    rounds: usize,
}

impl Fetches {
    pub(super) fn want(&mut self, read: PageRead, table: &Arc<TableDescriptor>) {
        if self.tables.iter().all(|known| known.id != table.id) {
            self.tables.push(Arc::clone(table));
        }
        if self.wanted.len() < MAX_READS {
            self.wanted.insert(read);
        }
    }

    /// True once a read has needed a round. Further passes are then likely.
    pub(super) fn has_waited(&self) -> bool {
        self.rounds > 0 || !self.wanted.is_empty()
    }

    pub(super) fn is_wanted(&self, read: &PageRead) -> bool {
        self.wanted.contains(read)
    }

    /// Keeps the result of a local read, so that later passes need not repeat it.
    pub(super) fn keep(&mut self, read: PageRead, page: SpanPage) {
        self.kept_bytes += ENTRY_BYTES + page.0.bytes();
        if self.kept_bytes <= MAX_KEPT_BYTES {
            self.found.insert(read, page);
        }
    }

    /// As [`Fetches::keep`], for one key.
    pub(super) fn keep_value(&mut self, key: &Bytes, value: Option<&Bytes>) {
        let bytes = self.kept_bytes + ENTRY_BYTES + key.len() + value.map_or(0, Bytes::len);
        if bytes <= MAX_KEPT_BYTES {
            self.kept_bytes = bytes;
            // The value may be a slice of a much larger buffer.
            self.insert_value(key.clone(), value.map(|value| Bytes::copy_from_slice(value)));
        }
    }

    /// Returns the result for a key, if it has been read.
    pub(super) fn value(&self, key: &Bytes) -> Option<&Option<Bytes>> {
        self.values.find(xxh3_64(key), |it| it.0 == *key).map(|it| &it.1)
    }

    fn insert_value(&mut self, key: Bytes, value: Option<Bytes>) {
        let entry = self.values.entry(xxh3_64(&key), |it| it.0 == key, |it| xxh3_64(&it.0));
        entry.insert((key, value));
    }

    /// Makes the wanted reads together. Returns false if the program must give up instead.
    pub(super) async fn round(&mut self, txn: &mut TxnHandle) -> SqlResult<bool> {
        self.rounds += 1;
        if self.rounds > MAX_ROUNDS || self.bytes > MAX_BYTES {
            return Ok(false);
        }
        let reads: Vec<_> = std::mem::take(&mut self.wanted).into_iter().collect();
        let pages = txn.read_pages(&reads).await.or_sql();
        let pages = pages.map_err(|error| match &self.tables[..] {
            [table] => of_table(error, &table.name),
            _ => error,
        })?;
        self.tables.clear();
        for (read, page) in reads.into_iter().zip(pages) {
            let Some(page) = page else { continue };
            self.bytes += ENTRY_BYTES + page.0.bytes();
            if let PageRead::Key(key) = read {
                let value = page.0.into_value(&key);
                self.insert_value(key, value);
            } else {
                self.found.insert(read, page);
            }
        }
        Ok(true)
    }
}
