//! A set of keys that can be searched at any time, also after it has spilled.
//!
//! New keys go to a hash table. A full table is written as a run that is sorted by hash, in small
//! blocks. Memory holds the last hash of each block, so a search reads one block of each run. Runs
//! of similar size are merged, which keeps their number logarithmic.

use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use sql_catalog::function::EvalContext;
use sql_rows::Row;
use sql_values::error::SqlResult;
use sql_values::memory::{Pool, Reservation, row_bytes};
use sql_values::types::{Datum, SqlType};

use super::spool::Spool;
use crate::batch::BatchBuilder;
use crate::keys::{KeyTable, compare};

/// The most keys in a block of a run, and the size at which a block of long keys ends.
const BLOCK_KEYS: usize = 32;
const BLOCK_BYTES: usize = 4 << 10;

/// A set of keys in which NULL equals NULL.
pub(crate) struct KeySet {
    types: Vec<SqlType>,
    recent: KeyTable,
    held: Reservation,
    /// From the largest to the smallest.
    runs: Vec<SortedRun>,
}

/// Keys in a temporary file, each followed by its hash, in the order of the hashes.
struct SortedRun {
    rows: Spool,
    last_hashes: Vec<i64>,
    held: Reservation,
}

/// A key's hash, and the key.
type Entry = (i64, Row);

impl KeySet {
    pub(crate) fn new(types: Vec<SqlType>, pool: &Pool) -> KeySet {
        let recent = KeyTable::new(types.clone());
        KeySet { types, recent, held: pool.reserve(), runs: Vec::new() }
    }

    pub(crate) fn types(&self) -> &[SqlType] {
        &self.types
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.recent.keys().is_empty() && self.runs.is_empty()
    }

    pub(crate) fn contains(&self, key: &[Datum]) -> SqlResult<bool> {
        if self.recent.find(key).is_some() {
            return Ok(true);
        }
        for run in &self.runs {
            if run.contains(self.recent.hash(key).cast_signed(), key)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Adds a key. A key that has already spilled is stored again, which saves a search.
    pub(crate) fn add(&mut self, key: Row, ctx: &EvalContext<'_>) -> SqlResult<()> {
        self.recent.insert(key, &mut self.held)?;
        if ctx.memory.should_spill(self.held.bytes()) { self.spill(ctx) } else { Ok(()) }
    }

    /// Returns each key at least once.
    pub(crate) fn keys(&self) -> impl Iterator<Item = SqlResult<Row>> {
        let spilled = self.runs.iter().flat_map(SortedRun::entries).map(|entry| Ok(entry?.1));
        self.recent.keys().iter().cloned().map(Ok).chain(spilled)
    }

    fn spill(&mut self, ctx: &EvalContext<'_>) -> SqlResult<()> {
        let table = std::mem::replace(&mut self.recent, KeyTable::new(self.types.clone()));
        let hashed = table.keys().iter().map(|key| (table.hash(key).cast_signed(), key));
        let mut sorted: Vec<_> = hashed.collect();
        sorted.sort_by_key(|(hash, _)| *hash);
        let entries = sorted.into_iter().map(|(hash, key)| Ok((hash, key.clone())));
        let mut run = SortedRun::write(&self.types, entries, ctx)?;
        drop(table);
        self.held.clear();
        while let Some(last) = self.runs.pop_if(|last| last.rows.len() < 2 * run.rows.len()) {
            let merged = SortedRun::write(&self.types, merge(last.entries(), run.entries()), ctx)?;
            run = merged;
        }
        self.runs.push(run);
        Ok(())
    }
}

fn merge(
    one: impl Iterator<Item = SqlResult<Entry>>,
    other: impl Iterator<Item = SqlResult<Entry>>,
) -> impl Iterator<Item = SqlResult<Entry>> {
    let mut one = one.peekable();
    let mut other = other.peekable();
    std::iter::from_fn(move || match (one.peek(), other.peek()) {
        (Some(Ok((first, _))), Some(Ok((second, _)))) if second < first => other.next(),
        (None, _) | (_, Some(Err(_))) => other.next(),
        _ => one.next(),
    })
}

impl SortedRun {
    fn write(
        key_types: &[SqlType],
        mut entries: impl Iterator<Item = SqlResult<Entry>>,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<SortedRun> {
        let types = [key_types, &[SqlType::Int8]].concat();
        let pool = ctx.memory;
        let rows = Spool::on_disk(&types, pool);
        let mut run = SortedRun { rows, last_hashes: Vec::new(), held: pool.reserve() };
        loop {
            let mut block = BatchBuilder::with_capacity(&types, BLOCK_KEYS, pool);
            let mut last = 0;
            let mut bytes = 0;
            for entry in entries.by_ref().take(BLOCK_KEYS) {
                let (hash, mut row) = entry?;
                row.push(Datum::Int8(hash));
                block.push(&row)?;
                (last, bytes) = (hash, bytes + row_bytes(&row));
                if bytes >= BLOCK_BYTES {
                    break;
                }
            }
            let Some(block) = block.finish() else { return Ok(run) };
            ctx.spend(block.len())?;
            run.held.grow(size_of::<i64>())?;
            run.last_hashes.push(last);
            run.rows.push(block)?;
            run.rows.flush()?;
        }
    }

    fn contains(&self, hash: i64, key: &[Datum]) -> SqlResult<bool> {
        let mut at = self.last_hashes.partition_point(|last| *last < hash);
        while let Some(block) = self.rows.read(at)? {
            let hashes = block.columns()[key.len()].as_primitive::<Int64Type>().values();
            for row in (0..block.len()).filter(|row| hashes[*row] == hash) {
                let stored = block.row(row)?;
                let mut sides = stored.iter().zip(key).zip(self.rows.types());
                if sides.all(|((stored, value), ty)| compare(*ty, stored, value).is_eq()) {
                    return Ok(true);
                }
            }
            // Keys with one hash can continue in the next block.
            if self.last_hashes[at] != hash {
                break;
            }
            at += 1;
        }
        Ok(false)
    }

    fn entries(&self) -> impl Iterator<Item = SqlResult<Entry>> {
        let entry = |mut row: Row| (row.pop().and_then(|hash| hash.as_i64()).unwrap_or(0), row);
        (0..self.rows.blocks()).flat_map(move |at| {
            let rows = self.rows.read(at).and_then(|block| block.map(|it| it.rows()).transpose());
            match rows {
                Ok(rows) => rows.into_iter().flatten().map(entry).map(Ok).collect(),
                Err(error) => vec![Err(error)],
            }
        })
    }
}
