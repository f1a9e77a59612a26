//! DO.

use sql_parse::DoBlock;
use sql_statement::context::editor::{QueryEditor, WithQuery};
use sql_values::error::SqlResult;

use crate::change::{Done, Run};

impl Run<WithQuery> for DoBlock {
    const NAME: &str = "DO";

    async fn run(&self, cx: &mut QueryEditor<'_>) -> SqlResult<Done> {
        cx.run_block(&self.0).await?;
        let notices = cx.session.resources.advisory.notices();
        Ok((Self::NAME.into(), notices))
    }
}
