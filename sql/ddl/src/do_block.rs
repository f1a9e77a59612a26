//! DO.

use sql_parse::DoBlock;
use sql_values::error::SqlResult;

use crate::changer::{Done, Run, SchemaChanger};

impl Run for DoBlock {
    const NAME: &str = "DO";

    async fn run(&self, changer: &mut SchemaChanger<'_>) -> SqlResult<Done> {
        changer.cx.run_block(&self.0).await?;
        let notices = changer.cx.session.advisory.notices();
        Ok((Self::NAME.into(), notices))
    }
}
