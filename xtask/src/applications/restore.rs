//! Checks that a dump of an application's database restores on PostgreSQL.

use std::fs;
use std::path::Path;

use crate::external::process::{Result, run};
use crate::external::servers::{Login, Server, postgres_bin};

/// Returns a query for each table and sequence, which shows its number of rows or its value.
const CONTENTS: &str =
    "SELECT format('SELECT %1$L, %2$s FROM ONLY %1$s;', format('%I.%I', nspname, relname),
        CASE relkind WHEN 'S' THEN 'last_value' ELSE 'count(*)' END)
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'S') AND nspname !~ '^(pg_|information_schema$)'";

/// Restores a database with its owners and privileges, and compares its contents. The database's
/// owner has its name. A failed check leaves the dump in `directory`.
pub(super) fn check(source: &Login, postgres: &Server, directory: &Path) -> Result<()> {
    let (name, bin) = (&source.database, postgres_bin()?);
    let dump = directory.join(name).with_extension("sql");
    let log = dump.with_extension("log");
    run(
        source.command(bin.join("pg_dump")).args(["--no-security-labels", "--file"]).arg(&dump),
        &log,
    )?;
    postgres.root.sql(&format!("CREATE ROLE {name}"))?;
    postgres
        .root
        .sql(&format!("CREATE DATABASE {name} OWNER {name} TEMPLATE template0 LOCALE 'C'"))?;
    let copy = Login { database: name.clone(), ..postgres.root.clone() };
    let mut psql = copy.command(bin.join("psql"));
    run(psql.args(["-Xq", "-v", "ON_ERROR_STOP=1", "--file"]).arg(&dump), &log)?;

    let queries = source.sql(CONTENTS)?;
    let (expected, restored) = (source.sql(&queries)?, copy.sql(&queries)?);
    if expected.is_empty() {
        return Err("the database has no table".into());
    }
    match expected.lines().zip(restored.lines()).find(|(ours, theirs)| ours != theirs) {
        Some((ours, theirs)) => Err(format!("Meridian has {ours}, and PostgreSQL {theirs}").into()),
        None => Ok(fs::remove_file(dump)?),
    }
}
