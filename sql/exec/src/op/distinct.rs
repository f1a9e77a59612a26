//! DISTINCT and DISTINCT ON: streams the first row for each key.

use sql_plan::{Expr, node};
use sql_values::error::SqlResult;

use super::Op;
use super::input::streaming_threshold;
use super::parts::Parts;
use crate::batch::Batch;
use crate::context::Run;
use crate::pushdown::Reduction;
use crate::spill::{KeyFilter, Rule};

/// The keys seen so far.
pub(crate) struct Distinct {
    /// `None` after its last row.
    input: Option<Op>,
    /// A batch, and how many of its rows are done.
    rest: Option<(Batch, usize)>,
    parts: Parts,
    /// The filter, and the number of its slots that precede the computed keys.
    filter: Option<(KeyFilter, usize)>,
}

impl Distinct {
    pub(super) fn open(node: &node::Distinct) -> Self {
        let input = Some(Op::open(&node.input));
        Distinct { input, rest: None, parts: Parts::new(), filter: None }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::Distinct,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let node::Distinct { input, on } = node;
        let (filter, width) = match &mut self.filter {
            Some(filter) => filter,
            none => {
                let mut types = input.types();
                let width = types.len();
                if let Some(op) = &mut self.input {
                    let slots = types.iter().enumerate().map(|(slot, ty)| Expr::Slot(slot, *ty));
                    let keys = if on.is_empty() { slots.collect() } else { on.clone() };
                    op.offer_reduction(input, Reduction::distinct(keys));
                }
                types.extend(on.iter().map(Expr::ty));
                let key = if on.is_empty() { 0..width } else { width..types.len() };
                let threshold = streaming_threshold(input, on, run);
                let pool = &run.shared.pool;
                none.insert((KeyFilter::new(Rule::DISTINCT, types, key, threshold, pool)?, width))
            }
        };
        let scratch = run.shared.pool.scratch();
        while let Some(op) = &mut self.input {
            let Some((batch, done)) = &mut self.rest else {
                match op.next(input, run).await? {
                    Some(batch) => self.rest = Some((batch, 0)),
                    None => self.input = None,
                }
                continue;
            };
            let Some(part) = self.parts.next(batch, *done, on.iter(), run).await? else {
                self.rest = None;
                continue;
            };
            *done += part.rows.len();
            let kept = filter.push(part.rows.zip(part.values), &run.ctx.eval).await?;
            run.shared.pool.set_scratch(scratch);
            if let Some(kept) = kept {
                return Ok(Some(kept.truncate(*width)));
            }
        }
        Ok(filter.drain(&run.ctx.eval).await?.map(|kept| kept.truncate(*width)))
    }
}
