//! Turns a chunk into the input of a program: decodes missing columns, merges patches, and folds
//! them into the base. It needs no latch (COLUMN-CACHE-4).

use std::sync::Arc;

use kv::clock::Timestamp;
use kv::env::Env;
use kv::mutant::Mutant;

use super::{
    Base, CHUNK_BYTES, Cached, Chunk, ChunkId, ColumnCache, Columns, DecodedPatches, Fold, Lookup,
    MAX_GROWTH, patches::Merge,
};
use crate::processor::{Column, ScanProcessor, ScanProgram};
use crate::rows::Rows;

/// A chunk that has lost all but this fraction of its rows is read again, together with its small
/// neighbours.
const MAX_SHRINKAGE: usize = 4;

/// Assembles the chunks of one scan.
pub(in crate::server) struct Assembler<'a> {
    pub(in crate::server) env: &'a Env,
    pub(in crate::server) cache: &'a ColumnCache,
    pub(in crate::server) processor: &'a dyn ScanProcessor,
    pub(in crate::server) program: &'a dyn ScanProgram,
    pub(in crate::server) lookup: Lookup<'a>,
}

impl Cached {
    fn merge(&self, env: &Env, read_ts: Timestamp) -> Merge<'_> {
        let is_early = env.mutation(Mutant::PatchVisibleEarly);
        let rows = self.part.clone().unwrap_or(0..self.base.keys.len());
        self.patches.merge(rows, if is_early { Timestamp::MAX } else { read_ts })
    }
}

impl Chunk {
    /// Returns the rows that a reader gets. Only a cache that is observed has them.
    pub(in crate::server) fn observed_rows(&self, env: &Env, read_ts: Timestamp) -> Rows {
        match &self.cached {
            Some(cached) if self.is_hit => cached.merge(env, read_ts).rows(&cached.base.observed),
            _ => self.rows.clone(),
        }
    }
}

impl Assembler<'_> {
    /// Returns a chunk's number of rows and, unless that is zero, the program's columns.
    pub(in crate::server) fn assemble(&self, chunk: Chunk) -> Option<(usize, Vec<Column>)> {
        match chunk.cached {
            Some(cached) if chunk.is_hit => self.merge(cached),
            cached => self.decode(&chunk.rows, cached),
        }
    }

    /// Decodes and caches the columns that the cache lacks, from rows of the engine.
    fn decode(&self, rows: &Rows, cached: Option<Cached>) -> Option<(usize, Vec<Column>)> {
        let Lookup { read_ts, columns: keys, .. } = self.lookup;
        // New columns fit beside the cached ones only if the base has the same rows.
        let current = cached.and_then(|cached| match cached.patches.stored_by(read_ts).0.len() {
            0 => Some((cached.id, cached.columns)),
            _ => self.fold(&cached, read_ts),
        });
        if rows.is_empty() {
            return Some((0, Vec::new()));
        }
        let (id, columns) = current.unzip();
        let mut columns = columns.unwrap_or_else(|| vec![None; keys.len()]);
        for at in self.complete(&mut columns, || rows.clone())? {
            if let (Some(id), Some(column)) = (id, &columns[at]) {
                self.cache.add_column(id, &keys[at], column);
            }
        }
        Some((rows.len(), columns.into_iter().collect::<Option<_>>()?))
    }

    /// Decodes the columns that are `None`, and returns their positions.
    fn complete(
        &self,
        columns: &mut [Option<Column>],
        rows: impl FnOnce() -> Rows,
    ) -> Option<Vec<usize>> {
        let missing: Vec<usize> = (0..columns.len()).filter(|at| columns[*at].is_none()).collect();
        if !missing.is_empty() {
            for (at, column) in missing.iter().zip(self.program.decode(&rows(), &missing)?) {
                columns[*at] = Some(column);
            }
        }
        Some(missing)
    }

    /// Merges cached columns with their patches.
    fn merge(&self, cached: Cached) -> Option<(usize, Vec<Column>)> {
        let (Lookup { read_ts, max_rows, .. }, len) = (self.lookup, cached.base.keys.len());
        if cached.patches.is_empty() && cached.part.is_none() {
            return Some((len, cached.columns.into_iter().flatten().collect()));
        }
        let merge = cached.merge(self.env, read_ts);
        let mut columns = Vec::new();
        if merge.len > 0 {
            let patches = self.decode_patches(&cached, &merge)?;
            for (at, (base, patch)) in cached.columns.iter().zip(&patches).enumerate() {
                columns.push(self.program.splice(
                    at,
                    base.as_ref(),
                    patch.as_ref(),
                    &merge.runs,
                )?);
            }
        }
        // The rest of a partly latched chunk may have writes in flight (COLUMN-CACHE-4).
        if cached.part.is_none()
            && let Some(ts) = cached.patches.fold_ts(read_ts, max_rows, cached.is_idle)
        {
            self.fold(&cached, ts);
        }
        Some((merge.len, columns))
    }

    /// Returns the columns of a merge's patches. Scans share them while they see the same patches.
    fn decode_patches(&self, cached: &Cached, merge: &Merge<'_>) -> Option<Vec<Option<Column>>> {
        let keys = self.lookup.columns;
        let serials = || merge.patches.iter().map(|patch| patch.serial);
        let known = cached.decoded.as_ref().filter(|it| it.serials.iter().copied().eq(serials()));
        let mut columns: Vec<_> = keys.iter().map(|key| known?.columns.get(key).cloned()).collect();
        if !merge.patches.is_empty()
            && !self.complete(&mut columns, || merge.patch_rows())?.is_empty()
        {
            let mut all = known.map(|known| known.columns.clone()).unwrap_or_default();
            for (key, column) in keys.iter().zip(columns.iter().flatten()) {
                all.insert(key, column.clone());
            }
            let decoded = DecodedPatches { serials: serials().collect(), columns: all };
            self.cache.set_decoded(cached.id, decoded);
        }
        Some(columns)
    }

    /// Replaces a chunk's base with one that includes the stored versions up to `ts`. Returns the
    /// new ID and the program's columns, or `None` if the chunk is gone or another scan was first.
    fn fold(&self, cached: &Cached, ts: Timestamp) -> Option<(ChunkId, Vec<Option<Column>>)> {
        let Cached { id, base, patches, .. } = cached;
        let merge = patches.merge_by(0..base.keys.len(), |patch| patch.is_stored_by(ts));
        // Reading it again restores the chunk size. Many writes have paid for that.
        if merge.len > MAX_GROWTH * self.lookup.max_rows
            || MAX_SHRINKAGE * merge.len < base.first_len
        {
            self.cache.retire(*id);
            return None;
        }
        let old = self.cache.columns_of(*id)?;
        let rows = merge.patch_rows();
        // A base without rows has no columns, and serves every program.
        let keys = match base.keys.len() {
            _ if merge.len == 0 => Vec::new(),
            0 => self.lookup.columns.iter().collect(),
            _ => old.keys().collect(),
        };
        let mut columns = Columns::default();
        for key in keys {
            // The column of an earlier schema may not fit the new rows, and is then left out. So is
            // one that updates have made too large for a task.
            let column = self.processor.fold(key, old.get(key), &rows, &merge.runs);
            if let Some(column) = column.filter(|it| it.unpacked_bytes <= MAX_GROWTH * CHUNK_BYTES)
            {
                columns.insert(key, column);
            }
        }
        let base = Arc::new(Base {
            keys: if merge.changes_keys {
                merge.keys(&base.keys).into()
            } else {
                base.keys.clone()
            },
            first_len: base.first_len,
            observed: if self.cache.is_observed {
                merge.rows(&base.observed)
            } else {
                Rows::default()
            },
        });
        let (mut serials, mut valid_from) = patches.stored_by(ts);
        if self.env.mutation(Mutant::FoldServesOlderRead) {
            valid_from = Timestamp::ZERO;
        }
        if self.env.mutation(Mutant::FoldDropsNewerPatches) {
            serials = patches.stored_by(Timestamp::MAX).0;
        }
        let wanted = columns.select(self.lookup.columns);
        Some((self.cache.install(*id, Fold { base, columns, serials, valid_from })?, wanted))
    }
}
