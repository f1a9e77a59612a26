//! Gives root its first password.

use std::sync::Arc;

use sql_catalog::descriptor::database::FIRST_NAME;
use sql_catalog::descriptor::roles::BOOTSTRAP_NAME;
use sql_statement::engine::SqlEngine;
use sql_statement::sinks::Collected;
use sql_values::error::SqlResult;

use super::Session;

/// Sets root's password unless one was set before. Returns whether root now has `password`, so the
/// caller can repeat the call after any error, including an unknown outcome.
#[txn::boxed]
pub async fn set_initial_root_password(engine: &Arc<SqlEngine>, password: &str) -> SqlResult<bool> {
    let mut session = Session::new(engine.clone(), BOOTSTRAP_NAME, FIRST_NAME, &[])?;
    session.running.changes_schema = true;
    let result = set(&mut session, password).await;
    session.close();
    result
}

async fn set(session: &mut Session, password: &str) -> SqlResult<bool> {
    let mut cx = session.statement_context()?;
    let is_set = sql_ddl::set_initial_root_password(&mut cx.editor(), password).await?;
    session.commit(&mut Collected::default()).await?;
    Ok(is_set)
}
