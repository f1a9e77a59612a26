//! Materialize: memoizes the rows of its input.
//!
//! - MATERIALIZE-1. Rows are produced on demand, so the cache may hold only a prefix. A reader that
//!   needs more reruns the input and skips that prefix (OP-4: row order is deterministic).
//! - MATERIALIZE-2. Cache keys must be identical, not just equal: 1.0 differs from 1.00.
//! - MATERIALIZE-3. The cache is limited to a fraction of the statement's memory. Rows that do not
//!   fit are recomputed, without an error.

use bytes::BytesMut;
use sql_plan::node;
use sql_rows::row::encode_passing;
use sql_values::error::SqlResult;

use super::Op;
use crate::batch::Batch;
use crate::context::Run;
use crate::materialized::Key;

/// A Materialize that is being run.
#[derive(Default)]
pub(crate) struct Materialize {
    key: Option<Key>,
    /// The number of batches and rows returned so far.
    batches: usize,
    rows: usize,
    /// Once the cached prefix is exhausted: the input, and the number of its rows left to skip.
    input: Option<(Op, usize)>,
}

impl Materialize {
    pub(super) fn open(_: &node::Materialize) -> Self {
        Self::default()
    }

    pub(super) async fn next(
        &mut self,
        node: &node::Materialize,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let key = match &mut self.key {
            Some(key) => key,
            none => {
                let mut values = BytesMut::new();
                for value in &node.by {
                    values.unsplit(encode_passing(&run.eval(value, &[]).await?)?);
                }
                none.insert((std::ptr::from_ref(node).addr(), values.freeze()))
            }
        };
        let kept = self.input.is_none().then(|| run.shared.materialized.get(key, self.batches));
        let batch = match kept.flatten() {
            Some(batch) => batch,
            None => {
                let (input, given) =
                    self.input.get_or_insert_with(|| (Op::open(&node.input), self.rows));
                let made = loop {
                    let Some(batch) = input.next(&node.input, run).await? else { break None };
                    let rest = batch.slice(*given, batch.len());
                    *given = given.saturating_sub(batch.len());
                    if rest.is_some() {
                        break rest;
                    }
                };
                run.shared.materialized.put(key, self.batches, made.as_ref());
                made
            }
        };
        self.batches += 1;
        self.rows += batch.as_ref().map_or(0, Batch::len);
        Ok(batch)
    }
}
