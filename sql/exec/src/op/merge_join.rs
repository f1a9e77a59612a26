//! Merge join of two inputs that ascend by one key. The key is unique on one side, so the join
//! holds only one batch of each input. The output has the order of the left input.

use std::cmp::Ordering;

use arrow_array::Array;
use arrow_buffer::ScalarBuffer;
use sql_plan::{Expr, JoinKind, Node, node};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;

use super::Op;
use super::join_output::JoinOutput;
use crate::batch::{Batch, column};
use crate::context::Run;

/// A position in an input.
struct Cursor {
    /// `None` after the last batch.
    input: Option<Op>,
    batch: Option<Batch>,
    /// The batch's keys, unless they are stored as integers.
    keys: Vec<Datum>,
    /// The integer keys that precede the NULLs, which sort last.
    integers: Option<ScalarBuffer<i64>>,
    at: usize,
}

impl Cursor {
    fn new(node: &Node) -> Self {
        Cursor { input: Some(Op::open(node)), batch: None, keys: Vec::new(), integers: None, at: 0 }
    }

    fn len(&self) -> usize {
        self.batch.as_ref().map_or(0, Batch::len)
    }

    /// Returns the batch with the current row, or `None` at the end.
    async fn fill(
        &mut self,
        node: &Node,
        slot: usize,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        if self.at == self.len()
            && let Some(input) = &mut self.input
        {
            (self.batch, self.at) = (input.next(node, run).await?, 0);
            self.keys.clear();
            match &self.batch {
                Some(batch) if let Some(keys) = column::integers(&batch.columns()[slot]) => {
                    let nulls = batch.columns()[slot].null_count();
                    self.integers = Some(keys.slice(0, batch.len() - nulls));
                }
                Some(batch) => {
                    for row in 0..batch.len() {
                        self.keys.push(batch.datum(slot, row)?);
                    }
                }
                None => self.input = None,
            }
        }
        Ok(self.batch.clone())
    }
}

/// A merge join that is being run.
pub(crate) struct MergeJoin {
    left: Cursor,
    right: Cursor,
    left_is_unique: bool,
    output: Option<JoinOutput>,
}

impl MergeJoin {
    pub(super) fn open(node: &node::Join, left_is_unique: bool) -> Self {
        let left = Cursor::new(&node.left);
        let right = Cursor::new(&node.right);
        MergeJoin { left, right, left_is_unique, output: None }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::Join,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let [(Expr::Slot(left_key, _), Expr::Slot(right_key, _))] = node.equal[..] else {
            return Err(SqlError::internal("a merge join needs one pair of key slots"));
        };
        let needs_match = matches!(node.kind, JoinKind::Inner | JoinKind::Semi);
        let MergeJoin { left, right, .. } = self;
        loop {
            run.step().await?;
            let batch = match &mut self.output {
                Some(output) if output.has_pairs() => {
                    output.next(node.condition.as_ref(), run).await?
                }
                Some(output) if !output.is_complete() => {
                    match right.fill(&node.right, right_key, run).await? {
                        Some(batch) => output.add(batch, merge(left, right, self.left_is_unique)),
                        None => left.at = left.len(),
                    }
                    if left.at == left.len() {
                        output.complete(&node.right.types(), run)?;
                    }
                    continue;
                }
                Some(_) => JoinOutput::finish(&mut self.output)?,
                None if needs_match && right.input.is_none() => return Ok(None),
                None => {
                    let Some(batch) = left.fill(&node.left, left_key, run).await? else {
                        return Ok(None);
                    };
                    self.output = Some(JoinOutput::new(node.kind, batch));
                    continue;
                }
            };
            if batch.is_some() {
                return Ok(batch);
            }
        }
    }
}

/// Advances until one of the batches ends, and returns the pairs of rows with equal keys.
fn merge(left: &mut Cursor, right: &mut Cursor, left_is_unique: bool) -> Vec<(u32, u32)> {
    let mut pairs = Vec::new();
    if let (Some(ones), Some(others)) = (&left.integers, &right.integers) {
        let mut a = left.at;
        let mut b = right.at;
        while let (Some(one), Some(other)) = (ones.get(a), others.get(b)) {
            if one == other {
                pairs.push((a as u32, b as u32));
            }
            if one < other || one == other && !left_is_unique { a += 1 } else { b += 1 }
        }
        // Once either input reaches its NULLs, no further left row has a match.
        let is_left_done = a == ones.len() || b < right.len();
        left.at = if is_left_done { left.len() } else { a };
        right.at = b;
        return pairs;
    }
    while let (Some(one), Some(other)) = (left.keys.get(left.at), right.keys.get(right.at)) {
        match one.compare(other) {
            _ if one.is_null() => left.at += 1,
            Ordering::Less => left.at += 1,
            Ordering::Greater => right.at += 1,
            Ordering::Equal => {
                pairs.push((left.at as u32, right.at as u32));
                if left_is_unique { right.at += 1 } else { left.at += 1 }
            }
        }
    }
    pairs
}
