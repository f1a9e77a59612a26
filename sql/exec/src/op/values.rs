//! VALUES lists.

use sql_plan::node;
use sql_values::error::SqlResult;

use super::parent_tenants;
use super::parts::announce_nextval;
use crate::batch::{Batch, BatchBuilder};
use crate::context::Run;

/// Holds the index of the next row to return.
#[derive(Default)]
pub(crate) struct Values {
    at: usize,
}

impl Values {
    pub(super) fn open(_: &node::Values) -> Self {
        Self::default()
    }

    pub(super) async fn next(
        &mut self,
        node: &node::Values,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let node::Values { rows, types } = node;
        if self.at == 0 && !run.shared.pace.has_effects() {
            rows.iter().flatten().for_each(|expr| announce_nextval(expr, 1, run));
        }
        let source = |row| <[_]>::iter(row).find_map(parent_tenants::source_of);
        if self.at == 0
            && let [first, _, ..] = &rows[..]
            && let Some((_, table)) = source(first)
        {
            let keys =
                rows.iter().filter_map(|row| run.eval_leaf(source(row)?.0, &[])?.ok()).collect();
            Box::pin(parent_tenants::expect(table, keys, run)).await?;
        }
        let mut builder = BatchBuilder::new(types, &run.shared.pool);
        while let Some(exprs) = rows.get(self.at)
            && !builder.is_full()
        {
            builder.push(&run.eval_all(exprs, &[]).await?)?;
            self.at += 1;
            let next = rows.get(self.at).into_iter().flatten();
            if run.shared.pace.evaluates_singly(exprs.iter().chain(next)) {
                break;
            }
        }
        Ok(builder.finish())
    }
}
