//! WITH RECURSIVE: each iteration reads the rows that the previous one added.

use std::sync::Arc;

use sql_plan::node;
use sql_values::error::SqlResult;
use sql_values::memory::Reservation;
use sql_values::types::SqlType;

use super::Op;
use crate::batch::{Batch, BatchBuilder};
use crate::context::Run;
use crate::keys::KeyTable;
use crate::row::Row;

/// Rows and their memory reservation.
#[derive(Default)]
struct ReservedRows {
    rows: Vec<Row>,
    held: Option<Reservation>,
}

/// The state of a running recursive query.
pub(crate) struct RecursiveUnion {
    op: Op,
    /// True while the non-recursive term runs.
    is_first: bool,
    /// The working table.
    last: Arc<Vec<Row>>,
    last_held: Option<Reservation>,
    /// The rows added by the current iteration.
    added: ReservedRows,
    /// All rows so far, for duplicate elimination under UNION.
    seen: Option<(KeyTable, Reservation)>,
    types: Vec<SqlType>,
}

impl RecursiveUnion {
    pub(super) fn open(node: &node::RecursiveUnion) -> Self {
        RecursiveUnion {
            op: Op::open(&node.base),
            is_first: true,
            last: Arc::default(),
            last_held: None,
            added: ReservedRows::default(),
            seen: None,
            types: node.base.types(),
        }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::RecursiveUnion,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let pool = run.shared.pool.clone();
        loop {
            let round = if self.is_first { &node.base } else { &node.step };
            // Set on every call, because copies of this plan share the number and may be
            // interleaved.
            run.shared.rounds.insert(node.number, Arc::clone(&self.last));
            let Some(batch) = self.op.next(round, run).await? else {
                let ReservedRows { rows, held } = std::mem::take(&mut self.added);
                if rows.is_empty() {
                    run.shared.rounds.remove(&node.number);
                    return Ok(None);
                }
                (self.last, self.last_held) = (Arc::new(rows), held);
                self.is_first = false;
                self.op = Op::open(&node.step);
                continue;
            };
            let mut builder = BatchBuilder::new(&self.types, &pool);
            let held = self.added.held.get_or_insert_with(|| pool.reserve());
            for row in batch.rows()? {
                run.ctx.eval.interrupt.spend(1)?;
                if node.distinct {
                    let (seen, held) = self
                        .seen
                        .get_or_insert_with(|| (KeyTable::new(self.types.clone()), pool.reserve()));
                    if !seen.insert(row.clone(), held)?.1 {
                        continue;
                    }
                }
                held.grow_row(&row)?;
                builder.push(&row)?;
                self.added.rows.push(row);
            }
            if let Some(batch) = builder.finish() {
                return Ok(Some(batch));
            }
        }
    }
}
