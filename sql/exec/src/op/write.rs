//! The operator for INSERT, UPDATE, DELETE and MERGE. It writes its input in batches.

use sql_plan::Node;
use sql_values::error::SqlResult;
use sql_values::memory::row_bytes;

use super::{Input, bulk_delete};
use crate::batch::Batch;
use crate::bulk::Load;
use crate::context::Run;
use crate::write::{WriteResult, input_of, try_delete_range};

/// Row and byte limits of a write batch. The last row may exceed the byte limit.
const BATCH_ROWS: usize = 1_000;
const BATCH_BYTES: usize = 1 << 20;

/// A running write. It consumes all input before it returns the first row.
pub(crate) struct Write {
    input: Input,
    done: Option<WriteResult>,
}

impl Write {
    /// Opens an INSERT, UPDATE, DELETE or MERGE node.
    pub(super) fn open(node: &Node) -> Self {
        // `next` rejects other node types.
        Write { input: Input::new(input_of(node).unwrap_or(node)), done: None }
    }

    /// Rows written; zero before the first call of [`Write::next`].
    pub(super) fn affected(&self) -> u64 {
        self.done.as_ref().map_or(0, |done| done.affected)
    }

    pub(super) async fn next(
        &mut self,
        node: &Node,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        if self.done.is_none() {
            let mut written = WriteResult::new(run);
            let mut may_erase = true;
            run.begin_write(node).await?;
            let singly = run.shared.pace.writes_singly(node, input_of(node)?);
            let most = if singly { 1 } else { batch_rows(node) };
            loop {
                let more = self.write_batch(node, most, &mut written, run).await?;
                // These read at the transaction's timestamp, and cannot hide their deletions.
                may_erase &= !run.txn.is_snapshot_behind() && !run.txn.has_write_views();
                if may_erase && written.affected >= run.txn.erases_from() as u64 {
                    if try_delete_range(run, node, &mut written).await? {
                        break;
                    }
                    if more
                        && let Some(count) =
                            Box::pin(bulk_delete::try_delete(node, written.affected, run)).await?
                    {
                        written.affected = count;
                        break;
                    }
                    may_erase = false;
                }
                let shared = &mut *run.shared;
                written.spill(node, &shared.pool)?;
                shared.pending.write_through(&shared.pool, run.txn).await?;
                if !more {
                    break;
                }
            }
            run.end_write(node).await?;
            self.done = Some(written);
        }
        let Some(done) = &mut self.done else {
            return Ok(None);
        };
        done.next_returned(node, &run.shared.pool)
    }

    /// Writes one batch. Returns false at the end of the input.
    async fn write_batch(
        &mut self,
        node: &Node,
        most: usize,
        written: &mut WriteResult,
        run: &mut Run<'_>,
    ) -> SqlResult<bool> {
        let input = input_of(node)?;
        let mut rows = Vec::new();
        let mut bytes = 0;
        let mut end = Ok(true);
        let first = run.shared.load.as_ref().and_then(|load| load.first_batch());
        let (most, most_bytes) =
            first.map_or((most, BATCH_BYTES), |rows| (rows, Load::THRESHOLD_BYTES));
        while rows.len() < most && bytes < most_bytes {
            match self.input.next(input, run).await {
                Ok(Some(row)) => {
                    bytes += row_bytes(&row);
                    rows.push(row);
                }
                Ok(None) => {
                    end = Ok(false);
                    break;
                }
                // Write the earlier rows first: their errors take precedence (W4 of `write`).
                Err(error) => {
                    end = Err(error);
                    break;
                }
            }
        }
        written.write_all(node, rows, run).await.map_err(|(_, error)| error)?;
        end
    }
}

/// Returns the rows of a batch. A row may have thousands of entries in an inverted index, and the
/// write buffer is flushed only between batches.
fn batch_rows(node: &Node) -> usize {
    const INVERTED_BATCH_ROWS: usize = 64;
    let table = match node {
        Node::Insert(node) => &node.table,
        Node::Update(node) => &node.table,
        Node::Delete(node) => &node.table,
        Node::Merge(node) => &node.table,
        _ => return BATCH_ROWS,
    };
    if table.maintained().all(|index| index.is_ordered()) {
        BATCH_ROWS
    } else {
        INVERTED_BATCH_ROWS
    }
}
