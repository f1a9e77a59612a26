//! Runs statements in PostgreSQL as a table's owner, in a security-restricted operation.
//!
//! After SET ROLE, the owner's code could reset the role. Refreshing a materialized view is
//! restricted, so the statements become the body of a function that such a view calls. Rows pass
//! through [`STAGE`], which has no code. Meridian needs none of this, because it has `run_as_owner`.
//!
//! The owner of a relation or schema can give its name to another relation at any time. A view or
//! function body holds OIDs instead, which are checked before anything plans it.

use anyhow::ensure;
use cli_client::Row;

use crate::connection::Connection;
use crate::search_path;
use crate::tables::Table;
use crate::text::{list, literal, write_field};

/// Exists only within the caller's transaction.
const SCHEMA: &str = "meridian_migrate";

/// The table that the statements may read and fill.
pub(crate) const STAGE: &str = "meridian_migrate.stage";

/// The view that the statements may read. It has the migration's privileges.
pub(crate) const VIEW: &str = "meridian_migrate.bound";

/// Creates [`STAGE`] with these column definitions, within the open transaction.
pub(crate) async fn begin(source: &mut Connection, columns: &str) -> anyhow::Result<()> {
    source.run(&creation(columns)).await
}

fn creation(columns: &str) -> String {
    format!("CREATE SCHEMA {SCHEMA}; CREATE UNLOGGED TABLE {STAGE} ({columns})")
}

/// Creates [`VIEW`] after [`begin`], and fails unless its query reads only these relations.
pub(crate) async fn bind(source: &mut Connection, query: &str, oids: &[u32]) -> anyhow::Result<()> {
    let sql = format!(
        "CREATE VIEW {VIEW} AS {query}; GRANT SELECT ON {VIEW} TO PUBLIC; \
         SELECT set_config(name, '', true) FROM pg_settings WHERE name = 'restrict_nonsystem_relation_kind'"
    );
    source.run(&sql).await?;
    let rule = format!("SELECT tableoid, oid FROM pg_rewrite WHERE ev_class = '{VIEW}'::regclass");
    ensure_bound(source, &rule, oids).await
}

/// Fails if an object uses other relations, or if a rule has turned one of them into a view.
async fn ensure_bound(source: &mut Connection, object: &str, oids: &[u32]) -> anyhow::Result<()> {
    let oids = list(oids.iter().map(u32::to_string));
    let strays = format!(
        "EXISTS (SELECT FROM pg_depend WHERE (classid, objid) IN ({object}) \
         AND refclassid = 'pg_class'::regclass \
         AND refobjid NOT IN (SELECT oid FROM pg_class WHERE relnamespace = '{SCHEMA}'::regnamespace) \
         AND (refobjid <> ALL ('{{{oids}}}') OR pg_relation_filenode(refobjid) IS NULL))"
    );
    ensure!(
        !source.holds(&strays).await?,
        "a table or sequence of the source was replaced while the command was using it"
    );
    Ok(())
}

/// Returns the statement that makes `sql` the body of the function that [`call`] runs.
/// The path applies only to the code that those statements call, since they are bound at once.
fn definition(sql: &str, path: Option<&str>) -> String {
    format!(
        "CREATE FUNCTION {SCHEMA}.work() RETURNS int SET search_path = {} \
         BEGIN ATOMIC {sql}; SELECT 1; END",
        path.unwrap_or(search_path::OWN)
    )
}

fn call(owner: &str) -> String {
    format!(
        "CREATE MATERIALIZED VIEW {SCHEMA}.caller AS SELECT {SCHEMA}.work() WITH NO DATA; \
         GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA {SCHEMA} TO {owner}; \
         GRANT SELECT, INSERT ON {STAGE} TO {owner}; GRANT ALL ON SCHEMA {SCHEMA} TO {owner}; \
         ALTER MATERIALIZED VIEW {SCHEMA}.caller OWNER TO {owner}; \
         REFRESH MATERIALIZED VIEW {SCHEMA}.caller"
    )
}

/// Such a body cannot contain a utility statement. Returns the definition of a function that does,
/// and its call.
fn wrapped(utility: &str) -> (String, String) {
    let body = literal(utility);
    let definition =
        format!("CREATE FUNCTION {SCHEMA}.utility() RETURNS void LANGUAGE sql AS {body}");
    (definition, format!("SELECT {SCHEMA}.utility()"))
}

async fn owner_of(source: &mut Connection, table: &Table) -> anyhow::Result<String> {
    source.value(&format!("SELECT relowner::regrole FROM pg_class WHERE oid = {}", table.oid)).await
}

/// Runs statements that read the table through [`VIEW`].
pub(crate) async fn run(source: &mut Connection, table: &Table, sql: &str) -> anyhow::Result<()> {
    let owner = owner_of(source, table).await?;
    source
        .run(&format!("{}; {}", definition(sql, table.source_path.as_deref()), call(&owner)))
        .await
}

/// Runs statements that write the table by its name. They see all its rows.
pub(crate) async fn write(source: &mut Connection, table: &Table, sql: &str) -> anyhow::Result<()> {
    let Table { oid, name, .. } = table;
    source.run(&definition(sql, table.source_path.as_deref())).await?;
    let function = format!("SELECT 'pg_proc'::regclass::oid, '{SCHEMA}.work'::regproc::oid");
    ensure_bound(source, &function, &[*oid]).await?;
    let forces = format!("relrowsecurity AND relforcerowsecurity FROM pg_class WHERE oid = {oid}");
    let is_forced = source.holds(&forces).await?;
    let [lift, force] = ["NO FORCE", "FORCE"].map(|word| match is_forced {
        true => format!("ALTER TABLE {name} {word} ROW LEVEL SECURITY"),
        false => String::new(),
    });
    let owner = owner_of(source, table).await?;
    source.run(&format!("{lift}; {}; {force}", call(&owner))).await
}

/// Returns a transaction's statements that run one utility statement as `owner`.
pub(crate) fn utility(owner: &str, statement: &str) -> String {
    let (function, sql) = wrapped(statement);
    let end = format!("DROP SCHEMA {SCHEMA} CASCADE");
    [creation(""), function, definition(&sql, None), call(owner), end].join("; ")
}

/// Passes the rows of a query to `each` as lines of COPY data, without storing them. Only its planning
/// is restricted, so it must have no expressions. An open transaction stays open.
pub(crate) async fn scan(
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
    bind(source, query, &[table.oid]).await?;
    let (function, sql) = wrapped(&format!("DECLARE owned_rows NO SCROLL CURSOR FOR TABLE {VIEW}"));
    source.run(&function).await?;
    run(source, table, &sql).await?;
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
pub(crate) async fn end(source: &mut Connection) -> anyhow::Result<()> {
    source.run(&format!("DROP SCHEMA {SCHEMA} CASCADE")).await
}
