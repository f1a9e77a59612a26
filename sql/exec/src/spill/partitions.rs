//! Distributes rows over temporary files by the hashes of their keys.

use std::sync::Arc;

use arrow_array::Int64Array;
use sql_values::error::SqlResult;
use sql_values::memory::Pool;
use sql_values::types::SqlType;

use super::spool::Spool;
use crate::batch::Batch;
use crate::key_index::mix;

/// The number of partitions that one pass writes.
const FAN_OUT: usize = 16;

/// Numbers the rows of an input, so that their order can be restored (SPILL-1).
#[derive(Default)]
pub(crate) struct RowNumbers(pub(crate) i64);

impl RowNumbers {
    /// Appends a column with the next numbers.
    pub(crate) fn append_to(&mut self, batch: Batch) -> Batch {
        let first = self.0;
        self.0 += batch.len() as i64;
        batch.with_column(SqlType::Int8, Arc::new(Int64Array::from_iter_values(first..self.0)))
    }
}

/// The spilled rows of some keys, in their input order.
pub(crate) struct Partition {
    pub(crate) rows: Spool,
    /// How often the rows have been partitioned.
    pub(crate) depth: u64,
}

/// The partitions that one pass is writing.
pub(crate) struct Partitions {
    spools: Vec<Spool>,
    depth: u64,
}

impl Partitions {
    /// Prepares for rows that have been partitioned `depth` times. Each depth uses another hash.
    pub(crate) fn new(types: &[SqlType], depth: u64, pool: &Pool) -> Partitions {
        Partitions { spools: (0..FAN_OUT).map(|_| Spool::on_disk(types, pool)).collect(), depth }
    }

    /// Adds the given rows of a batch, each with its hash.
    pub(crate) fn push(
        &mut self,
        batch: &Batch,
        rows: impl Iterator<Item = (usize, u64)>,
        pool: &Pool,
    ) -> SqlResult<()> {
        let mut chosen: [Vec<u32>; FAN_OUT] = Default::default();
        let seed = mix(self.depth);
        for (row, hash) in rows {
            chosen[mix(hash ^ seed) as usize % FAN_OUT].push(row as u32);
        }
        for (spool, rows) in self.spools.iter_mut().zip(chosen) {
            if !rows.is_empty() {
                spool.push(batch.take(&rows, pool)?)?;
            }
        }
        Ok(())
    }

    /// Returns all partitions, including empty ones.
    pub(crate) fn finish(self) -> SqlResult<Vec<Partition>> {
        let depth = self.depth + 1;
        let finish = |mut rows: Spool| rows.flush().map(|()| Partition { rows, depth });
        self.spools.into_iter().map(finish).collect()
    }
}
