//! Buffers, sorts and hash tables that move to temporary files when they outgrow `work_mem`. They
//! work on batches and need no transaction.
//!
//! - SPILL-1. Spilling changes neither the rows nor their order. An operator that partitions its
//!   input first numbers the rows, and finally sorts its output by those numbers.
//! - SPILL-2. Every pass over a partition completes at least one batch, so an operator makes
//!   progress with any `work_mem`.
//! - SPILL-3. Each file belongs to one [`Spool`] and is deleted with it, also after an error or a
//!   cancellation.

pub(crate) mod codec;
mod key_filter;
mod key_set;
mod merge;
mod partitions;
mod sorter;
mod spool;

use sql_catalog::function::EvalContext;
use sql_values::error::SqlResult;
use sql_values::memory::Pool;

pub(crate) use key_filter::{KeyFilter, Rule};
pub(crate) use key_set::KeySet;
pub(crate) use partitions::{Partition, Partitions, RowNumbers};
pub(crate) use sorter::Sorter;
pub(crate) use spool::Spool;

/// Rows that are hashed, copied or compared per work unit.
const ROWS_PER_UNIT: usize = 8;

/// Decides when an operator spills.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Threshold {
    /// Above `work_mem`.
    WorkMem,
    /// Only when the statement or the node is short of memory. For operators that would read ahead
    /// of their consumer, or reorder calls, where that has side effects.
    Shortage,
    Never,
}

impl Threshold {
    pub(crate) fn is_reached(self, bytes: usize, pool: &Pool) -> bool {
        match self {
            Threshold::WorkMem => pool.should_spill(bytes),
            Threshold::Shortage => pool.must_spill(bytes),
            Threshold::Never => false,
        }
    }

    /// Returns how many keys an operator's first hash table may hold. Memory is checked between
    /// batches, so forced spilling needs this limit to affect small inputs.
    pub(crate) fn first_capacity(self, pool: &Pool) -> usize {
        if self.is_reached(1, pool) { 2 } else { usize::MAX }
    }
}

/// Counts the work on `rows` rows, checks for cancellation and periodically yields.
pub(crate) async fn pace(rows: usize, ctx: &EvalContext<'_>) -> SqlResult<()> {
    ctx.interrupt.spend(1 + (rows / ROWS_PER_UNIT) as u32)?;
    if ctx.interrupt.is_due() { ctx.interrupt.give_way().await } else { Ok(()) }
}
