//! Readers of ordered inputs, which let a sort or an aggregation yield rows before its input ends.

use std::cmp::Ordering;
use std::collections::VecDeque;

use sql_plan::node::{self, SortMethod};
use sql_plan::{Expr, Node, SortKey};
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;

use super::Op;
use crate::batch::{Batch, BatchBuilder, MAX_ROWS};
use crate::context::Run;
use crate::keys::compare;
use crate::read;

/// The rows of a merge's first batch. Each further batch is twice as large.
const FIRST_MERGED: usize = 16;

fn key_of(keys: &[SortKey], batch: &Batch, row: usize) -> SqlResult<Row> {
    let value = |key: &SortKey| match key.expr {
        Expr::Slot(slot, _) => batch.datum(slot, row),
        _ => Err(SqlError::internal("the key of an ordered input is not a slot")),
    };
    keys.iter().map(value).collect()
}

fn order(keys: &[SortKey], left: &[Datum], right: &[Datum]) -> Ordering {
    let mut each = keys.iter().zip(left.iter().zip(right)).map(|(key, (a, b))| {
        let is_reversed = if a.is_null() || b.is_null() { key.nulls_first } else { key.descending };
        let order = compare(key.ty(), a, b);
        if is_reversed { order.reverse() } else { order }
    });
    each.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
}

/// Cuts an input into chunks, such that rows with equal keys are in one chunk.
pub(super) struct Chunks {
    /// `None` after its last row.
    pub(super) input: Option<Op>,
    /// The key of the last row that was read.
    last: Option<Row>,
    /// The first rows of the next chunk.
    rest: Option<Batch>,
    ends_chunk: bool,
}

impl Chunks {
    pub(super) fn new(input: Op) -> Self {
        Chunks { input: Some(input), last: None, rest: None, ends_chunk: false }
    }

    /// Returns the next rows, or `None` at the end of each chunk. Without keys there is one chunk.
    pub(super) async fn next(
        &mut self,
        node: &Node,
        keys: &[SortKey],
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        if std::mem::take(&mut self.ends_chunk) {
            return Ok(None);
        }
        let (Some(input), None) = (&mut self.input, &self.rest) else {
            return Ok(self.rest.take());
        };
        let Some(batch) = input.next(node, run).await? else {
            self.input = None;
            return Ok(None);
        };
        if keys.is_empty() {
            return Ok(Some(batch));
        }
        // The ties of the last row may continue in the next batch, so the cut precedes them.
        let mut cut = 0;
        let mut tie = batch.len() - 1;
        let last = key_of(keys, &batch, tie)?;
        while cut < tie {
            let middle = cut.midpoint(tie);
            match order(keys, &key_of(keys, &batch, middle)?, &last) {
                Ordering::Equal => tie = middle,
                _ => cut = middle + 1,
            }
        }
        let continues =
            cut == 0 && self.last.as_ref().is_none_or(|old| order(keys, old, &last).is_eq());
        self.last = Some(last);
        if continues {
            return Ok(Some(batch));
        }
        self.rest = batch.slice(cut, batch.len() - cut);
        self.ends_chunk = cut > 0;
        Ok(batch.slice(0, cut))
    }
}

/// Passes on the first groups of rows with equal keys.
pub(super) struct FirstGroups {
    input: Op,
    last: Option<Row>,
    groups: usize,
}

impl FirstGroups {
    pub(super) fn new(input: Op) -> Self {
        FirstGroups { input, last: None, groups: 0 }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::Sort,
        limit: usize,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        if self.groups > limit {
            return Ok(None);
        }
        let Some(batch) = self.input.next(&node.input, run).await? else { return Ok(None) };
        if limit == usize::MAX {
            return Ok(Some(batch));
        }
        for row in 0..batch.len() {
            let key = key_of(&node.keys, &batch, row)?;
            if self.last.as_ref().is_none_or(|last| order(&node.keys, last, &key).is_ne()) {
                (self.last, self.groups) = (Some(key), self.groups + 1);
            }
            if self.groups > limit {
                return Ok(batch.slice(0, row));
            }
        }
        Ok(Some(batch))
    }
}

/// An input of a merge, at its next row.
struct Cursor {
    input: usize,
    op: Op,
    batch: Batch,
    row: usize,
    key: Row,
}

/// Combines the ordered inputs of an Append. Of equal rows, that of the earlier input comes first.
#[derive(Default)]
pub(super) struct Merge {
    /// The inputs whose next batch must be read, once partitions have been pruned.
    waiting: Option<VecDeque<(usize, Option<Op>)>>,
    /// In descending order of their next rows.
    cursors: Vec<Cursor>,
    batch_rows: usize,
}

impl Merge {
    pub(super) async fn next(
        &mut self,
        sort: &node::Sort,
        append: &node::Append,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let keys = &sort.keys[..];
        let is_in_turn = sort.method == SortMethod::Concatenate;
        let waiting = match &mut self.waiting {
            Some(waiting) => waiting,
            none => {
                let mut inputs = read::inputs(append, run).await?;
                if is_in_turn && keys[0].descending {
                    inputs.reverse();
                }
                none.insert(inputs.into_iter().map(|input| (input, None)).collect())
            }
        };
        // Each input starts with its share of the wanted rows, and its pages grow from there.
        if !is_in_turn && run.shared.demand != u64::MAX {
            run.shared.demand = run.shared.demand.div_ceil(waiting.len().max(1) as u64);
        }
        while let Some((input, op)) = waiting.pop_front() {
            let mut op = op.unwrap_or_else(|| Op::open(&append.inputs[input]));
            let Some(batch) = op.next(&append.inputs[input], run).await? else { continue };
            if is_in_turn {
                waiting.push_front((input, Some(op)));
                return Ok(Some(batch));
            }
            let key = key_of(keys, &batch, 0)?;
            insert(&mut self.cursors, Cursor { input, op, batch, row: 0, key }, keys);
        }
        self.batch_rows = (2 * self.batch_rows).clamp(FIRST_MERGED, MAX_ROWS);
        let mut merged = BatchBuilder::new(&append.types(), &run.shared.pool);
        for _ in 0..self.batch_rows {
            let Some(mut cursor) = self.cursors.pop_if(|_| !merged.is_full()) else { break };
            merged.push(&cursor.batch.row(cursor.row)?)?;
            cursor.row += 1;
            if cursor.row == cursor.batch.len() {
                // The consumer may want no more rows, so the input is read in the next call.
                waiting.push_back((cursor.input, Some(cursor.op)));
                break;
            }
            cursor.key = key_of(keys, &cursor.batch, cursor.row)?;
            insert(&mut self.cursors, cursor, keys);
        }
        Ok(merged.finish())
    }
}

fn insert(cursors: &mut Vec<Cursor>, new: Cursor, keys: &[SortKey]) {
    let is_later =
        |old: &Cursor| order(keys, &old.key, &new.key).then(old.input.cmp(&new.input)).is_gt();
    cursors.insert(cursors.partition_point(is_later), new);
}
