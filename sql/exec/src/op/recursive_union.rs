//! WITH RECURSIVE: each iteration reads the rows that the previous one added.

use std::sync::Arc;

use sql_plan::node;
use sql_values::error::SqlResult;
use sql_values::types::SqlType;

use super::Op;
use crate::batch::Batch;
use crate::context::Run;
use crate::spill::{KeyFilter, Rule, Spool, Threshold};

/// The state of a running recursive query.
pub(crate) struct RecursiveUnion {
    op: Op,
    /// The working table. `None` while the non-recursive term runs.
    last: Option<Arc<Spool>>,
    /// The rows added by the current iteration.
    added: Option<Spool>,
    /// The keys of all rows so far, for UNION. Every iteration probes them, so they never spill.
    seen: Option<KeyFilter>,
    types: Vec<SqlType>,
}

impl RecursiveUnion {
    pub(super) fn open(node: &node::RecursiveUnion) -> Self {
        let (op, types) = (Op::open(&node.base), node.base.types());
        RecursiveUnion { op, last: None, added: None, seen: None, types }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::RecursiveUnion,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let pool = run.ctx.eval.memory;
        if node.distinct && self.seen.is_none() {
            let (types, key) = (self.types.clone(), 0..self.types.len());
            self.seen = Some(KeyFilter::new(Rule::DISTINCT, types, key, Threshold::Never, pool)?);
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
            let new = match &mut self.seen {
                Some(seen) => seen.push(batch, &run.ctx.eval).await?,
                None => Some(batch.with_types(&self.types)?),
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
