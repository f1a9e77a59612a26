//! Runs `pg_dump` and `psql`, and compares their output.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

/// The most lines of one side that a difference shows.
const MAX_LINES: usize = 6;

fn pg_dump(bin: &Path, url: &str) -> Command {
    let mut command = Command::new(bin.join("pg_dump"));
    command.args(["--no-owner", "--dbname", url]).env("PGTZ", "UTC");
    command
}

/// Returns the lines of a schema dump, without comments, psql's random `\restrict` keys, and the
/// distribution that only Meridian has.
pub(super) fn schema(bin: &Path, url: &str) -> anyhow::Result<Vec<String>> {
    let output = pg_dump(bin, url).arg("--schema-only").output().context("cannot run pg_dump")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout)?;
    let is_sql =
        |line: &&str| !(line.is_empty() || line.starts_with("--") || line.starts_with('\\'));
    let is_common = |line: &&str| !line.starts_with("SECURITY LABEL FOR meridian_distribution ");
    Ok(text.lines().filter(is_sql).filter(is_common).map(str::to_owned).collect())
}

/// Runs `pg_dump | psql`, and fails at the first error.
pub(super) fn restore(bin: &Path, from: &str, to: &str) -> anyhow::Result<()> {
    let dump = pg_dump(bin, from).output().context("cannot run pg_dump")?;
    ensure!(dump.status.success(), "{}", String::from_utf8_lossy(&dump.stderr));
    // pg_dump 17 and later set a parameter that PostgreSQL 15 lacks.
    let script = String::from_utf8(dump.stdout)?.replace("SET transaction_timeout = 0;", "");
    let mut psql = Command::new(bin.join("psql"))
        .args(["-Xqb", "-v", "ON_ERROR_STOP=1", "--dbname", to])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .context("cannot run psql")?;
    let mut input = psql.stdin.take().context("psql has no input")?;
    let written = std::io::Write::write_all(&mut input, script.as_bytes());
    drop(input);
    let output = psql.wait_with_output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(written?)
}

/// Describes how two lists of lines differ, if they do.
pub(super) fn difference(expected: &[String], actual: &[String]) -> Option<String> {
    let first =
        (0..expected.len().max(actual.len())).find(|at| expected.get(*at) != actual.get(*at))?;
    let side = |server: &str, own: &[String], other: &[String]| {
        let later = own.iter().skip(first + 1).filter(|line| !other.contains(line));
        let lines = own.get(first).into_iter().chain(later).take(MAX_LINES);
        lines.map(|line| format!("\n  {server} {line}")).collect::<String>()
    };
    Some(format!(
        "line {} differs{}{}",
        first + 1,
        side("PostgreSQL:", expected, actual),
        side("Meridian:  ", actual, expected)
    ))
}
