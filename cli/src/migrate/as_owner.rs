//! Runs statements in PostgreSQL as a table's owner, in a security-restricted operation.
//!
//! After SET ROLE, the owner's code could reset the role. Refreshing a materialized view is
//! restricted, so the statements become the body of a function that such a view calls. Rows pass
//! through [`STAGE`], which has no code. Meridian needs none of this, because it has `run_as_owner`.

use super::connection::Connection;
use super::tables::Table;
use super::text::{literal, write_field};
use crate::client::Row;

/// Exists only within the caller's transaction.
const SCHEMA: &str = "meridian_migrate";

/// The table that the statements may read and fill.
pub(super) const STAGE: &str = "meridian_migrate.stage";

/// Creates [`STAGE`] with these column definitions, within the open transaction.
pub(super) async fn begin(source: &mut Connection, columns: &str) -> anyhow::Result<()> {
    source.run(&format!("CREATE SCHEMA {SCHEMA}; CREATE UNLOGGED TABLE {STAGE} ({columns})")).await
}

/// Runs the statements. They see all rows of the table.
pub(super) async fn run(source: &mut Connection, table: &Table, sql: &str) -> anyhow::Result<()> {
    let Table { oid, name, .. } = table;
    let about = format!(
        "SELECT relowner::regrole, relrowsecurity AND relforcerowsecurity FROM pg_class WHERE oid = {oid}"
    );
    let [owner, is_forced] = source.row(&about).await?;
    let [lift, force] = ["NO FORCE", "FORCE"].map(|word| match is_forced == "t" {
        true => format!("ALTER TABLE {name} {word} ROW LEVEL SECURITY"),
        false => String::new(),
    });
    let sql = format!(
        "CREATE FUNCTION {SCHEMA}.work() RETURNS int BEGIN ATOMIC {sql}; SELECT 1; END; \
         CREATE MATERIALIZED VIEW {SCHEMA}.caller AS SELECT {SCHEMA}.work() WITH NO DATA; \
         GRANT EXECUTE ON FUNCTION {SCHEMA}.work TO {owner}; \
         GRANT SELECT, INSERT ON {STAGE} TO {owner}; GRANT CREATE ON SCHEMA {SCHEMA} TO {owner}; \
         ALTER MATERIALIZED VIEW {SCHEMA}.caller OWNER TO {owner}; \
         {lift}; REFRESH MATERIALIZED VIEW {SCHEMA}.caller; {force}"
    );
    source.run(&sql).await
}

/// Passes the rows of a query to `each` as lines of COPY data, without storing them. Only its planning
/// is restricted, so it must have no expressions. An open transaction stays open.
pub(super) async fn scan(
    source: &mut Connection,
    table: &Table,
    query: &str,
    mut each: impl FnMut(&[u8]) + Send,
) -> anyhow::Result<()> {
    let (start, undo) = match source.holds("now() = statement_timestamp()").await? {
        true => ("BEGIN", "ROLLBACK"),
        false => ("SAVEPOINT scan", "ROLLBACK TO scan; RELEASE scan"),
    };
    source.run(start).await?;
    begin(source, "").await?;
    let declare = literal(&format!("DECLARE owned_rows NO SCROLL CURSOR FOR {query}"));
    let sql = format!(
        "CREATE FUNCTION {SCHEMA}.open() RETURNS void LANGUAGE sql AS {declare}; \
         GRANT EXECUTE ON FUNCTION {SCHEMA}.open TO PUBLIC"
    );
    source.run(&sql).await?;
    run(source, table, &format!("SELECT {SCHEMA}.open()")).await?;
    while source.for_each_row("FETCH 10000 owned_rows", |row| each(&line_of(row))).await? > 0 {}
    source.run(undo).await
}

fn line_of(row: Row) -> Vec<u8> {
    let mut line = Vec::new();
    for value in row {
        match value {
            Some(value) => write_field(&value, &mut line),
            None => line.extend(b"\\N"),
        }
        line.push(b'\t');
    }
    line.pop();
    line.push(b'\n');
    line
}

/// Drops what [`begin`] and [`run`] have created.
pub(super) async fn end(source: &mut Connection) -> anyhow::Result<()> {
    source.run(&format!("DROP SCHEMA {SCHEMA} CASCADE")).await
}
