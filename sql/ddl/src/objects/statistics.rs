//! CREATE, ALTER and DROP STATISTICS. They only tune PostgreSQL's planner, so Meridian skips them
//! with a notice and lets the migration continue.

use sql_parse::{AlterStatistics, CreateStatistics, DropStatistics};
use sql_statement::context::undefined;
use sql_values::error::SqlResult;

use crate::changer::{Done, Run, SchemaChanger};
use crate::errors::notice;

fn skipped(command: &'static str) -> Done {
    let text = format!("{command} has no effect: Meridian keeps no extended statistics");
    (command.into(), vec![notice(text)])
}

impl Run for CreateStatistics {
    const NAME: &str = "CREATE STATISTICS";

    async fn run(&self, changer: &mut SchemaChanger<'_>) -> SqlResult<Done> {
        let table = changer.cx.find_table(&self.0).await?.ok_or_else(|| undefined(&self.0))?;
        changer.cx.check_owns(&table)?;
        Ok(skipped(Self::NAME))
    }
}

impl Run for AlterStatistics {
    const NAME: &str = "ALTER STATISTICS";

    async fn run(&self, _: &mut SchemaChanger<'_>) -> SqlResult<Done> {
        Ok(skipped(Self::NAME))
    }
}

impl Run for DropStatistics {
    const NAME: &str = "DROP STATISTICS";

    async fn run(&self, _: &mut SchemaChanger<'_>) -> SqlResult<Done> {
        Ok(skipped(Self::NAME))
    }
}
