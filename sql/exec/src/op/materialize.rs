//! Materialize: rows that were made before are given again.
//!
//! - K1. No more rows are made than somebody wants: what is kept may be the beginning of all. Whoever wants more runs the input anew, and
//!   passes over as many rows as were kept (O4 of `op`).
//! - K2. Values are the same if nothing can tell them apart: 1.0 is not 1.00.
//! - K3. What is kept takes a small part of the statement's memory. Beyond that rows are made each time: nothing fails for it.

use bytes::BytesMut;
use sql_plan::node;
use sql_values::error::SqlResult;

use super::Op;
use crate::batch::Batch;
use crate::context::Run;
use crate::materialized::Key;
use crate::row::encode_passing;

/// A Materialize that is being run.
#[derive(Default)]
pub(crate) struct Materialize {
    key: Option<Key>,
    /// Batches and rows that were given.
    batches: usize,
    rows: usize,
    /// Once what was kept has been given: the input, and how many of its rows are still to be passed over.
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
