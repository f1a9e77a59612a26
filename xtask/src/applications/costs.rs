//! Ranks an application's statements by their cost relative to PostgreSQL, on grown data.

use std::fs;
use std::path::Path;

use crate::external::process::{Result, run};
use crate::external::servers::{Login, Server, default_binary, isolated, postgres_bin};

/// Lets `application` fill `database` on a PostgreSQL that logs its statements. Then grows the data,
/// copies it to Meridian, and returns the report of the harness's `compare --costs`.
pub(super) fn rank(
    directory: &Path,
    database: &str,
    application: &dyn Fn(&Login) -> Result<()>,
) -> Result<String> {
    let [log, statements, dump] =
        ["costs.log", "statements.log", "dump.sql"].map(|name| directory.join(name));
    // Preparing the data takes minutes.
    let harness = default_binary().with_file_name("jepsen-style-tests");
    if !harness.is_file() {
        return Err(format!("the harness is missing: {}", harness.display()).into());
    }
    let postgres = Server::postgres_with(&directory.join("postgres"), &["log_statement=all"])?;
    postgres.root.sql("ALTER ROLE root SET log_statement = none")?;
    application(&postgres.root)?;
    fs::copy(directory.join("postgres/server.log"), &statements)?;
    let theirs = Login { database: database.to_owned(), ..postgres.root.clone() };
    theirs.sql(include_str!("grow.sql"))?;
    theirs.sql("VACUUM ANALYZE")?;
    let mut pg_dump = theirs.command(postgres_bin()?.join("pg_dump"));
    run(pg_dump.args(["--no-owner", "--no-privileges", "--file"]).arg(&dump), &log)?;

    // A worker that polls an idle client's socket would add its wait to each statement's CPU time.
    let flags = ["--no-socket-polling"];
    let meridian = Server::single_with(&default_binary(), &directory.join("meridian"), &flags)?;
    let mut psql = meridian.root.command(postgres_bin()?.join("psql"));
    run(psql.args(["-Xq", "-v", "ON_ERROR_STOP=1", "-f"]).arg(&dump), &log)?;
    fs::remove_file(dump)?;
    meridian.root.sql("ANALYZE")?;

    let mut compare = isolated(harness);
    compare.args(["compare", "--costs", "--examples", "10", "--postgres", &theirs.url()]);
    compare.args(["--address", &format!("127.0.0.1:{}", meridian.root.port)]);
    compare.args(["--pid", &meridian.pid().to_string(), "--statement-log"]).arg(statements);
    let output = compare.output()?;
    // Status 1 says that the ranking has findings.
    match output.status.code() {
        Some(0 | 1) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        _ => Err(String::from_utf8_lossy(&output.stderr).trim().into()),
    }
}
