//! DELETE TENANT and RESTORE TENANT.

use sql_backup::statement::restore_tenant;
use sql_exec::sink::ResultSink;
use sql_parse::{DeleteTenant, RestoreTenant};
use sql_statement::context::tenant_rows;
use sql_values::error::SqlResult;

use super::{Run, Tag};
use crate::session::{Session, as_of};

/// Prepares the session for a statement that writes by several plans.
async fn begin(session: &mut Session) -> SqlResult<()> {
    session.begin_statement(None).await?;
    session.read_ahead().await?;
    session.set_alone(false);
    Ok(())
}

impl Run for DeleteTenant {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        Box::pin(begin(session)).await?;
        let cx = &mut session.statement_context()?;
        let mut count = 0;
        for table in tenant_rows::begin(cx, "DELETE TENANT", &self.tenant).await?.iter().rev() {
            count += table.delete(cx).await?;
        }
        tenant_rows::finish(cx).await?;
        Ok(format!("DELETE {count}").into())
    }
}

impl Run for RestoreTenant {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        Box::pin(begin(session)).await?;
        let as_of = as_of::evaluate(session, self.as_of.as_deref()).await?;
        let (count, warning) =
            restore_tenant(&mut session.statement_context()?, self, as_of).await?;
        warning.into_iter().try_for_each(|warning| session.notify(warning, sink))?;
        Ok(format!("RESTORE {count}").into())
    }
}
