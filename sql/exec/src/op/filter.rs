//! Rows that satisfy a condition.

use sql_plan::node;
use sql_values::error::{SqlError, SqlResult};

use super::Input;
use crate::batch::Batch;
use crate::context::Run;

/// A filter that is being run.
pub(crate) struct Filter {
    input: Input,
    /// The condition reads no column and has not been found true yet.
    test_first: bool,
    /// The error of the row that follows the last batch.
    failure: Option<SqlError>,
}

impl Filter {
    pub(super) fn open(node: &node::Filter) -> Self {
        Filter {
            input: Input::new(&node.input),
            test_first: node::Filter::is_one_time(&node.predicate),
            failure: None,
        }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::Filter,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        if let Some(error) = self.failure.take() {
            return Err(error);
        }
        if self.test_first && !run.holds(&node.predicate, &[]).await? {
            return Ok(None);
        }
        self.test_first = false;
        let singly = run.shared.pace.evaluates_singly([&node.predicate]);
        while let Some(batch) = self.input.next_batch(&node.input, singly, run).await? {
            if let Some(batch) = run.select_until(&node.predicate, batch, &mut self.failure).await?
            {
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }
}
