//! The context in which a replica evaluates expressions: bounded, and without a session or catalog.

use sql_catalog::function::Registry;
use sql_values::error::SqlResult;
use sql_values::interrupt::Interrupt;
use sql_values::memory::Pool;

use crate::batch::MAX_ROWS;
use crate::changes::ChangeLog;
use crate::context::ExecContext;
use crate::eval::Evaluator;
use crate::lookup_cache::{LookupCache, ValueSet};
use crate::scalar::detached_context;

/// The work units that one step may take. The task cannot yield or be cancelled meanwhile.
const STEP_WORK: u32 = 16 * MAX_ROWS as u32;
/// The memory that one task may use.
pub(super) const TASK_BYTES: usize = 8 << 20;

pub(super) struct TaskContext {
    functions: &'static Registry,
    pub(super) pool: Pool,
    sets: LookupCache<ValueSet>,
}

impl TaskContext {
    pub(super) fn new(functions: &'static Registry) -> Self {
        TaskContext { functions, pool: Pool::new(TASK_BYTES), sets: LookupCache::new() }
    }

    /// Runs one bounded step. Any error declines (PUSHDOWN-2).
    pub(super) fn run<T>(&self, step: impl FnOnce(&Evaluator<'_>) -> SqlResult<T>) -> Option<T> {
        self.pool.set_scratch(0);
        let interrupt = Interrupt::bounded(STEP_WORK);
        let eval = detached_context(self.functions, &interrupt, &self.pool);
        let changes = ChangeLog::new(&self.pool);
        let ctx = ExecContext::without_session(eval, &changes);
        let mut evaluator = Evaluator::new(&ctx, &[]);
        evaluator.sets = Some(&self.sets);
        step(&evaluator).ok()
    }
}
