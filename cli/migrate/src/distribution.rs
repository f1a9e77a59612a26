//! `--distribute-by`: distributes the target by tenant.

use anyhow::Context;

use crate::connection::Connection;
use crate::findings::Findings;
use crate::state::State;
use crate::tables::Table;
use crate::text::{quote, shown};

/// Refuses a column that cannot distribute any table, which the target itself would accept. The target
/// must be in the transaction that rehearses the schema.
pub(crate) async fn check(
    target: &mut Connection,
    column: &str,
    tables: &[Table],
    findings: &mut Findings,
) -> anyhow::Result<()> {
    let name = quote(column);
    let mut cause = "no table has that column".to_owned();
    for table in tables.iter().filter(|table| table.columns.iter().any(|it| it.name == column)) {
        let sql = format!("ALTER TABLE {} SET DISTRIBUTION TENANT ({name})", table.name);
        let Some(error) = target.attempt(&sql).await? else { return Ok(()) };
        cause = error.message;
    }
    findings.refuse(
        format!("The target cannot be distributed by {name}: {cause}."),
        "Give --distribute-by an integer, text or UUID column. Its name is case-sensitive.",
    );
    Ok(())
}

/// Distributes the tables, if the migration asks for that. It moves only those that do not lie where
/// they should, so it can be repeated.
pub(crate) async fn apply(target: &mut Connection, state: &State) -> anyhow::Result<()> {
    let Some(column) = state.tenant.as_deref().map(quote) else { return Ok(()) };
    let outcome = alter(target, &format!("BY {column}")).await;
    outcome.with_context(|| format!("cannot distribute the target by {}", shown(&column)))
}

/// Undoes [`apply`].
pub(crate) async fn remove(target: &mut Connection, state: &State) -> anyhow::Result<()> {
    if state.tenant.is_some() { alter(target, "NONE").await } else { Ok(()) }
}

async fn alter(target: &mut Connection, clause: &str) -> anyhow::Result<()> {
    let database = quote(&target.value("SELECT current_database()").await?);
    target.run(&format!("ALTER DATABASE {database} DISTRIBUTE {clause}")).await
}
