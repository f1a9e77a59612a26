//! The check's trial of all rows. It loads them from one snapshot into the target's open transaction,
//! and compares them as a migration does.

use crate::connection::{Connection, Rejection, is_transient, sqlstate};
use crate::findings::Findings;
use crate::recovery::{self, Check};
use crate::refused::{Refused, failed_line};
use crate::tables::Table;
use crate::{mismatch, rows, search_path, slot};

/// What a trial has left in the target.
#[derive(Default)]
pub(crate) struct Trial {
    /// It has all rows. Otherwise it has none, so that foreign keys find no false orphans.
    pub is_whole: bool,
    /// The checks that are set aside.
    pub checks: Vec<Check>,
}

pub(crate) async fn run(
    source: &mut Connection,
    target: &mut Connection,
    tables: &[Table],
    findings: &mut Findings,
) -> anyhow::Result<Trial> {
    // Reading as a table's owner creates objects, which are rolled back.
    source.run("SET default_transaction_read_only = off").await?;
    source.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await?;
    target.run("SET CONSTRAINTS ALL IMMEDIATE; SAVEPOINT trial").await?;
    let mut trial = Trial { is_whole: true, checks: Vec::new() };
    for table in tables {
        let mut outcome = try_table(source, target, table).await?;
        if let Outcome::Failed(error) = &outcome
            && recovery::is_failed_check(error)
        {
            let checks = recovery::set_aside(source, target, table).await?;
            for Check { name, .. } in &checks {
                findings.differ(
                    format!("The constraint {name} may arrive as NOT VALID, because {error:#}"),
                    "None is needed. It applies to new rows, and the cutover tries to validate it.",
                );
            }
            if !checks.is_empty() {
                outcome = try_table(source, target, table).await?;
            }
            trial.checks.extend(checks);
        }
        trial.is_whole &= matches!(outcome, Outcome::Equal);
        report(table, outcome, findings);
    }
    source.run("ROLLBACK").await?;
    if !trial.is_whole {
        target.run("ROLLBACK TO trial").await?;
        trial.checks.clear();
    }
    for table in tables.iter().filter(|table| table.source_path != table.path) {
        try_planning(source, table, findings).await?;
    }
    Ok(trial)
}

enum Outcome {
    Equal,
    /// The table's definition was refused.
    Missing,
    Truncated,
    Failed(anyhow::Error),
}

fn report(table: &Table, outcome: Outcome, findings: &mut Findings) {
    let untried = format!("The rows of {} have not been tried", table.name);
    match outcome {
        Outcome::Equal | Outcome::Missing => {}
        Outcome::Truncated => {
            findings.risk(format!("{untried}: it was truncated meanwhile."), "Repeat the check.");
        }
        // The trial is one transaction, and so needs more than a migration's chunks do.
        Outcome::Failed(error) if sqlstate(&error).is_some_and(|it| it.starts_with("53")) => {
            findings.risk(format!("{untried}: {error:#}"), "Give the server more room.");
        }
        Outcome::Failed(error) if is_misplaced(&error) => findings.refuse(
            format!("The trial of the rows failed: {error:#}"),
            "Meridian hashes or sorts the partition key differently, so no correction of the row \
             helps. Give the target the source's locale, or partition the table by another key. Or \
             leave its parent out with --exclude-table, and copy that after the cutover with \
             pg_dump --load-via-partition-root.",
        ),
        Outcome::Failed(error) => findings.refuse(
            format!("The trial of the rows failed: {error:#}"),
            "Correct the row, or the index, constraint or generated column, in the source. Or use \
             --exclude-table. The table's other rows may fail too.",
        ),
    }
}

/// True if a row belongs to another partition in the target.
fn is_misplaced(error: &anyhow::Error) -> bool {
    let report = error.downcast_ref::<Rejection>().map(|it| &it.report);
    report.is_some_and(|it| it.code == "23514" && it.message.ends_with("partition constraint"))
}

async fn try_table(
    source: &mut Connection,
    target: &mut Connection,
    table: &Table,
) -> anyhow::Result<Outcome> {
    if !target.has_relation(&table.name).await? {
        return Ok(Outcome::Missing);
    }
    source.run("SAVEPOINT one_table").await?;
    target.run("SAVEPOINT one_table").await?;
    let undo = "ROLLBACK TO one_table; RELEASE one_table";
    let outcome = match Box::pin(load(source, target, table)).await {
        Err(error) if is_transient(&error) => return Err(error),
        outcome => outcome.unwrap_or_else(Outcome::Failed),
    };
    // This also releases the table's lock.
    source.undo(undo).await?;
    target.undo(if let Outcome::Equal = outcome { "RELEASE one_table" } else { undo }).await?;
    Ok(outcome)
}

async fn load(
    source: &mut Connection,
    target: &mut Connection,
    table: &Table,
) -> anyhow::Result<Outcome> {
    if !slot::lock(source, table).await? {
        return Ok(Outcome::Truncated);
    }
    if let Err(mut error) = rows::copy(source, target, table).await {
        let Some(at) = failed_line(&error) else { return Err(error) };
        // The same snapshot gives the rows in the same order.
        source.undo("").await?;
        source.open_stream(&table.copy_to_client()).await?;
        for _ in 0..at {
            source.read_stream().await?;
        }
        let row = source.read_stream().await?.map(|line| mismatch::row_name(table, &line));
        if let Some(refused) = error.downcast_mut::<Refused>() {
            refused.row = row;
        }
        return Err(error);
    }
    mismatch::verify(source, target, table, None, ".").await.map(|_| Outcome::Equal)
}

/// The pause queries a table by key. PostgreSQL then expands the functions of its indexes, perhaps
/// without the schemas that they need.
async fn try_planning(
    source: &mut Connection,
    table: &Table,
    findings: &mut Findings,
) -> anyhow::Result<()> {
    match rows::scan_where(source, table, Some(&["false".to_owned()]), |_| {}).await {
        Err(error) if is_transient(&error) => return Err(error),
        Err(error) => findings.risk(
            format!("The cutover cannot verify the last changes of {}: {error:#}", table.name),
            "Qualify the names in the functions of its indexes, or give those a search_path.",
        ),
        Ok(()) => return Ok(()),
    }
    source.undo(&format!("ROLLBACK; SET search_path = {}", search_path::OWN)).await
}
