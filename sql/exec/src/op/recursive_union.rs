//! WITH RECURSIVE: each iteration reads the rows that the previous one added.

use std::sync::Arc;

use sql_catalog::function::EvalContext;
use sql_plan::node;
use sql_values::error::SqlResult;
use sql_values::types::SqlType;

use super::Op;
use crate::batch::{Batch, NONE};
use crate::context::Run;
use crate::key_index::KeyIndex;
use crate::spill::{KeySet, Spool, Threshold, pace};

/// The state of a running recursive query.
pub(crate) struct RecursiveUnion {
    op: Op,
    /// The working table. `None` while the non-recursive term runs.
    last: Option<Arc<Spool>>,
    /// The rows added by the current iteration.
    added: Option<Spool>,
    /// All rows so far, for UNION.
    seen: Option<Box<Seen>>,
    types: Vec<SqlType>,
}

/// The rows that a recursive UNION has returned. Every iteration searches them, so they cannot be
/// set aside in partitions as for DISTINCT.
struct Seen {
    /// The first rows, up to `work_mem`.
    first: KeyIndex,
    /// The most keys that `first` may hold.
    capacity: usize,
    later: KeySet,
}

impl Seen {
    /// Records the rows of a batch, and returns those that are new.
    fn add(&mut self, rows: Batch, ctx: &EvalContext<'_>) -> SqlResult<Option<Batch>> {
        let mut next_number = self.first.len() as u32;
        let keys = self.first.encode(&rows, ctx)?;
        let mut is_new = Vec::with_capacity(rows.len());
        for (at, number) in self.first.number(&keys, self.capacity)?.into_iter().enumerate() {
            if number != NONE {
                is_new.push(number == next_number);
                next_number = next_number.max(number + 1);
                continue;
            }
            let row = rows.row(at)?;
            let is_known = self.later.contains(&row)?;
            if !is_known {
                self.later.add(row, ctx)?;
            }
            is_new.push(!is_known);
        }
        if Threshold::WorkMem.is_reached(self.first.bytes(), ctx.memory) {
            self.capacity = 0;
        }
        rows.retain(|row| is_new[row])
    }
}

impl RecursiveUnion {
    pub(super) fn open(node: &node::RecursiveUnion) -> Self {
        let op = Op::open(&node.base);
        let types = node.base.types();
        RecursiveUnion { op, last: None, added: None, seen: None, types }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::RecursiveUnion,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let pool = run.ctx.eval.memory;
        if node.distinct && self.seen.is_none() {
            self.seen = Some(Box::new(Seen {
                first: KeyIndex::new(&self.types, pool)?,
                capacity: Threshold::WorkMem.first_capacity(pool),
                later: KeySet::new(self.types.clone(), pool),
            }));
        }
        loop {
            let mut round = &node.base;
            if let Some(last) = &self.last {
                // Set on every call, because copies of this plan share the number and may be
                // interleaved.
                run.shared.rounds.insert(node.number, Arc::clone(last));
                round = &node.step;
            }
            let Some(batch) = self.op.next(round, run).await? else {
                let Some(mut added) = self.added.take() else {
                    run.shared.rounds.remove(&node.number);
                    return Ok(None);
                };
                added.flush()?;
                self.last = Some(Arc::new(added));
                self.op = Op::open(&node.step);
                continue;
            };
            let batch = batch.with_types(&self.types)?;
            let new = match &mut self.seen {
                Some(seen) => {
                    pace(batch.len(), &run.ctx.eval).await?;
                    seen.add(batch, &run.ctx.eval)?
                }
                None => Some(batch),
            };
            if let Some(new) = new {
                self.added
                    .get_or_insert_with(|| Spool::new(&self.types, pool))
                    .push(new.clone())?;
                return Ok(Some(new));
            }
        }
    }
}
