//! Apply: runs an inner plan for each input row.

use sql_plan::{JoinKind, Node, WaitPolicy, node};
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType};

use super::Op;
use super::input::Input;
use crate::batch::{Batch, BatchBuilder};
use crate::context::{AHEAD_ROWS, Run};
use crate::eval::is_deferrable;
use crate::{direct, read};

/// The outer rows of the first batch. The number doubles, so that a LIMIT above wastes little work.
const FIRST_ROWS: usize = 8;

/// An outer row and how far its inner rows were read.
struct Current {
    row: Row,
    inner: Inner,
    rows: std::vec::IntoIter<Row>,
    found: bool,
}

/// The state of an inner plan.
enum Inner {
    /// One row at most: a lookup needs no batches.
    Direct,
    Operators(Op),
    Ended,
}

impl Inner {
    fn open(node: &Node, run: &Run<'_>) -> Self {
        if !run.shared.in_batches && direct::has_one_row(node) {
            Inner::Direct
        } else {
            Inner::Operators(Op::open(node))
        }
    }

    async fn next(&mut self, node: &Node, run: &mut Run<'_>) -> SqlResult<Option<Vec<Row>>> {
        match self {
            Inner::Direct => {
                *self = Inner::Ended;
                run.step().await?;
                match run.compiled_rows(node).await? {
                    None => Ok(super::one_row(None, (node, None), run).await?.map(|row| vec![row])),
                    rows => Ok(rows),
                }
            }
            Inner::Operators(op) => match op.next(node, run).await? {
                Some(batch) => Ok(Some(batch.rows()?)),
                None => Ok(None),
            },
            Inner::Ended => Ok(None),
        }
    }
}

/// An Apply that is being run.
pub(crate) struct Apply {
    input: Input,
    current: Option<Current>,
    types: Vec<SqlType>,
    /// The number of outer rows read so far.
    outer_rows: usize,
    /// The number of outer rows for which inner rows were prefetched.
    prefetched: usize,
    /// The error of the row that follows the last batch.
    failure: Option<SqlError>,
}

impl Apply {
    pub(super) fn open(node: &node::Apply) -> Self {
        Apply {
            input: Input::new(&node.input),
            current: None,
            types: Vec::new(),
            outer_rows: 0,
            prefetched: 0,
            failure: None,
        }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::Apply,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        if let Some(error) = self.failure.take() {
            return Err(error);
        }
        if node.kind == JoinKind::Full {
            return Err(SqlError::internal("a full join cannot be applied"));
        }
        if self.types.is_empty() {
            self.types = node.types();
        }
        let mut builder = BatchBuilder::new(&self.types, &run.shared.pool);
        match (self.fill(node, &mut builder, run).await, builder.finish()) {
            // With side effects, a batch has one row, so none precedes an error.
            (Err(error), Some(rows)) if is_deferrable(&error, &node.condition) => {
                self.failure = Some(error);
                Ok(Some(rows))
            }
            (filled, rows) => filled.map(|()| rows),
        }
    }

    /// Adds rows until the batch has enough.
    async fn fill(
        &mut self,
        node: &node::Apply,
        builder: &mut BatchBuilder,
        run: &mut Run<'_>,
    ) -> SqlResult<()> {
        let node::Apply { kind, input, inner, condition } = node;
        let pace = run.shared.pace;
        let singly = pace.reads_singly(input)
            || pace.reads_singly(inner)
            || pace.evaluates_singly(condition);
        // In a cluster, each batch of a join that locks rows costs round trips.
        let locks = |node: &Node| matches!(node, Node::Scan(scan) if scan.is_locking());
        // Under SKIP LOCKED, a later node locks only the rows that it needs.
        let skips = |node: &Node| {
            matches!(node, Node::Scan(node::Scan { looks: Some(lock), .. })
                if lock.policy == WaitPolicy::Skip)
        };
        let wanted = run.shared.likely_demand;
        let is_whole = self.outer_rows == 0
            && wanted > FIRST_ROWS as u64
            && if wanted == u64::MAX { inner.contains(&locks) } else { inner.contains(&skips) }
            && read::ahead::pays(inner, run);
        let enough = match is_whole {
            true => wanted.min(AHEAD_ROWS as u64) as usize,
            false => FIRST_ROWS.max(2 * self.outer_rows),
        };
        while builder.wants_more(singly || self.current.is_none() && self.outer_rows >= enough) {
            let Some(current) = &mut self.current else {
                let Some(row) = self.input.next(input, run).await? else {
                    break;
                };
                let most = enough.saturating_sub(self.outer_rows).min(AHEAD_ROWS);
                if self.outer_rows >= self.prefetched
                    && let Some(programs) = run.batched_subprograms()
                    && programs.reads_for_each_row(inner)
                    && let Some(outer) = self.input.upcoming(most.max(2 * FIRST_ROWS))
                {
                    self.prefetched = self.outer_rows + outer.len();
                    let runs = outer.rows()?.into_iter().map(|row| (&**inner, row)).collect();
                    programs.run_ahead(runs, run).await?;
                } else if self.outer_rows >= self.prefetched
                    && !singly
                    && matches!(kind, JoinKind::Inner | JoinKind::Left)
                    && !run.txn.gateway().is_only_node()
                    && let Some(outer) = self.input.upcoming(most.max(1))
                {
                    // This batch takes all these rows, so no lock is needless.
                    self.prefetched = self.outer_rows + outer.len();
                    if outer.len() > 1 && read::ahead::pays(inner, run) {
                        Box::pin(read::ahead::request(inner, outer.rows()?, run)).await?;
                    }
                }
                self.outer_rows += 1;
                let rows = Vec::new().into_iter();
                self.current =
                    Some(Current { row, inner: Inner::open(inner, run), rows, found: false });
                continue;
            };
            let Some(row) = current.rows.next() else {
                // Expose the outer row only while the inner plan runs. Other operators have
                // different outer rows.
                run.outer.push(current.row.clone());
                let rows = current.inner.next(inner, run).await;
                run.outer.pop();
                match rows? {
                    Some(rows) => current.rows = rows.into_iter(),
                    None => {
                        let give = matches!(kind, JoinKind::Left | JoinKind::Anti);
                        if give && !current.found {
                            let mut row = std::mem::take(&mut current.row);
                            row.resize(self.types.len(), Datum::Null);
                            builder.push(&row)?;
                        }
                        self.current = None;
                    }
                }
                continue;
            };
            let mut pair = current.row.clone();
            pair.extend(row);
            if let Some(condition) = condition
                && !run.holds(condition, &pair).await?
            {
                continue;
            }
            current.found = true;
            match kind {
                JoinKind::Semi => {
                    builder.push(&current.row)?;
                    self.current = None;
                }
                JoinKind::Anti => self.current = None,
                _ => builder.push(&pair)?,
            }
        }
        Ok(())
    }
}
