//! Gets past a row that the target rejects.
//!
//! PostgreSQL evaluates a check only when a row is written. If it reads other tables or the time, a
//! stored row may fail it later, or in the order of the copy. Such checks are *set aside*: dropped from
//! the target, and added as NOT VALID at the cutover. Any other rejected change may since have been
//! corrected, so its table is copied again, which skips the changes before the new snapshot.

use std::collections::BTreeSet;

use anyhow::ensure;

use crate::connection::{Connection, is_transient, sqlstate};
use crate::migration::Migration;
use crate::refused::Refused;
use crate::scope;
use crate::state::{COPIES, Phase, SET_ASIDE, VALIDATIONS};
use crate::tables::Table;
use crate::text::shown;

/// How often one command copies a table again without being asked.
const MAX_RECOPIES: u32 = 3;

/// True if a check has returned false, or its function has raised an error of its own.
pub(crate) fn is_failed_check(error: &anyhow::Error) -> bool {
    sqlstate(error).is_some_and(|code| code == "23514" || code.starts_with("P0"))
}

/// True if a row's own values are at fault. A duplicate key is not among these: something else may
/// have written to the target, and a new copy would delete that.
fn is_bad_row(error: &anyhow::Error) -> bool {
    let classes = ["22", "23502", "23514", "0A", "53200", "54", "P0"];
    sqlstate(error).is_some_and(|code| classes.iter().any(|it| code.starts_with(it)))
}

/// True if the next attempt should pass the error to [`overcome`].
pub(crate) fn may_overcome(error: &anyhow::Error) -> bool {
    !is_transient(error) && error.downcast_ref::<Refused>().is_some_and(|it| !it.is_final)
}

/// Prepares the target so that the error need not recur, or returns it.
pub(crate) async fn overcome(
    migration: &mut Migration<'_>,
    mut error: anyhow::Error,
) -> anyhow::Result<()> {
    migration.read_tables().await?;
    let Migration { job, source, target, state, tables, .. } = migration;
    let Some(refused) = error.downcast_mut::<Refused>() else { return Err(error) };
    refused.is_final = true;
    let oid = refused.table;
    let is_change = refused.is_change;
    let Some(table) = tables.iter().find(|table| table.oid == oid) else { return Err(error) };
    if is_failed_check(&error) {
        state.begin(target).await?;
        let checks = set_aside(source, target, table).await?;
        for Check { name, restoration, validation } in &checks {
            SET_ASIDE.write(target, [(name.clone(), restoration.clone())]).await?;
            VALIDATIONS.write(target, [(name.clone(), validation.clone())]).await?;
        }
        state.commit(target).await?;
        if !checks.is_empty() {
            eprintln!("Trying again, because {error:#}");
            for Check { name, .. } in checks {
                eprintln!("The constraint {} is set aside until the cutover.", shown(&name));
            }
            return Ok(());
        }
    }
    let recopies = *job.recopies.borrow_mut().entry(oid).and_modify(|it| *it += 1).or_insert(1);
    if is_change && is_bad_row(&error) && recopies <= MAX_RECOPIES {
        eprintln!("Copying {} again, because {error:#}", table.shown());
        return forget_copies(migration, &[oid].into()).await;
    } else if is_change {
        eprintln!("Once the source is correct, --recopy {} gets past this.", table.shown());
    }
    Err(error)
}

/// A check that is set aside. A statement that it does not need is empty.
pub(crate) struct Check {
    /// As COMMENT takes it, with its table or domain.
    pub name: String,
    pub restoration: String,
    validation: String,
}

/// Drops the table's checks that a stored row may fail, within the target's open transaction.
pub(crate) async fn set_aside(
    source: &mut Connection,
    target: &mut Connection,
    table: &Table,
) -> anyhow::Result<Vec<Check>> {
    let sql = include_str!("unstable_checks.sql").replace("$TABLE", &table.oid.to_string());
    let mut checks = Vec::new();
    for [name, removal, restoration, mut validation] in source.rows(&sql).await? {
        if let Some(path) = table.path.as_ref().filter(|_| !validation.is_empty()) {
            validation = format!("SET LOCAL search_path = {path}; {validation}");
        }
        // The target lacks a check that is already set aside, went with its parent's, or comes later.
        if target.attempt(&removal).await?.is_none() {
            checks.push(Check { name, restoration, validation });
        }
    }
    Ok(checks)
}

/// Validates the restored checks that all rows pass. That blocks no application.
pub(crate) async fn validate_checks(target: &mut Connection) -> anyhow::Result<()> {
    for (name, statement) in VALIDATIONS.read(target).await? {
        match target.run(&statement).await {
            Err(error) if !is_transient(&error) => {
                eprintln!("The constraint {} stays NOT VALID, because {error:#}", shown(&name));
            }
            outcome => outcome?,
        }
    }
    Ok(())
}

/// Carries out `--recopy`.
pub(crate) async fn recopy(migration: &mut Migration<'_>) -> anyhow::Result<()> {
    ensure!(
        migration.state.phase <= Phase::Follow,
        "it is too late for --recopy: Meridian has taken over"
    );
    let mut oids = BTreeSet::new();
    for pattern in &migration.job.options.recopy {
        oids.extend(scope::relations(&mut migration.source, pattern).await?);
    }
    forget_copies(migration, &oids).await
}

async fn forget_copies(migration: &mut Migration<'_>, oids: &BTreeSet<u32>) -> anyhow::Result<()> {
    let Migration { target, state, .. } = migration;
    state.begin(target).await?;
    for oid in oids {
        COPIES.remove(target, &oid.to_string()).await?;
    }
    state.commit(target).await
}
