//! Chooses the backup that RESTORE reads.

use std::collections::{BTreeMap, BTreeSet};

use sql_parse::{BackupTargets, Name};
use sql_values::error::{SqlResult, SqlState};
use txn::Timestamp;

use super::Execution;
use crate::errors::{invalid, listed};
use crate::manifest::{Header, Manifest, Scope, TableName, utc};
use crate::repository::Repository;

/// Returns whether a backup's scope can include the targets.
fn may_hold(scope: &Scope, targets: &BackupTargets) -> bool {
    let has_database = |name: &String| scope.is_cluster() || scope.databases.contains(name);
    let has_table = |name: &Name| {
        let is_named = |table: &TableName| {
            table.name == name.name && name.schema.iter().all(|schema| *schema == table.schema)
        };
        name.database.iter().all(has_database)
            && (scope.tables.is_empty() || scope.tables.iter().any(is_named))
    };
    match targets {
        BackupTargets::All => true,
        BackupTargets::Databases(names) => {
            scope.tables.is_empty() && names.iter().all(has_database)
        }
        BackupTargets::Tables(names) => names.iter().all(has_table),
    }
}

/// Returns the time to which a backup restores when asked for `as_of`, if it covers that time.
fn covered_time(header: &Header, as_of: Option<Timestamp>) -> Option<Timestamp> {
    let Some(ts) = as_of else { return Some(header.end()) };
    if !header.ancestors.is_empty() && (header.start..=header.end).contains(&ts.raw()) {
        return Some(ts);
    }
    // SHOW BACKUPS rounds to milliseconds.
    (ts.wall_ms() == header.end().wall_ms()).then(|| header.end())
}

/// Chooses the newest backup that can hold the targets at the requested time. A table's name
/// refers to another database than the `current` one only if the location has no other candidate.
pub(super) async fn choose(
    execution: &Execution<'_>,
    current: &str,
    as_of: Option<Timestamp>,
) -> SqlResult<(Manifest, Timestamp)> {
    let Execution { command, repository, .. } = execution;
    let mut ids = repository.named_or_all(command.backup.as_deref()).await?;
    if let Some(id) = &command.backup {
        ids = [repository.manifest(id).await?.header.ancestors, ids].concat();
    }
    let is_unqualified = matches!(&command.targets, BackupTargets::Tables(names)
        if names.iter().any(|name| name.database.is_none()));
    let mut candidates = BTreeSet::new();
    let mut elsewhere = None;
    for id in ids.iter().rev() {
        let manifest = repository.manifest(id).await?;
        let scope = &manifest.header.scope;
        if !may_hold(scope, &command.targets) {
            continue;
        }
        candidates.insert(scope.databases.clone());
        let Some(at) = covered_time(&manifest.header, as_of) else { continue };
        if !is_unqualified || scope.is_cluster() || scope.databases.iter().any(|db| db == current) {
            if matches!(command.targets, BackupTargets::All) && command.backup.is_none() {
                check_holds_everything(repository, &ids, scope).await?;
            }
            return Ok((manifest, at));
        }
        elsewhere.get_or_insert((manifest, at));
    }
    if let Some(found) = elsewhere {
        let ambiguous = "the location has backups of several databases: name the table's database";
        return if candidates.len() == 1 { Ok(found) } else { Err(invalid(ambiguous)) };
    }
    Err(match as_of.filter(|_| !candidates.is_empty()) {
        Some(ts) => invalid(format!("no backup in {} covers {}", repository.name, utc(ts)))
            .hint("A chain covers the time from its full backup to its last incremental one."),
        None => invalid(format!("no backup in {} holds these objects", repository.name)),
    })
}

/// Fails if one of the backups has targets that `chosen` lacks. A restore without targets would
/// otherwise bring back only a part of what the location holds, and report success.
async fn check_holds_everything(
    repository: &Repository,
    ids: &[String],
    chosen: &Scope,
) -> SqlResult<()> {
    if chosen.is_cluster() {
        return Ok(());
    }
    let mut newest = BTreeMap::new();
    let mut visited = BTreeSet::new();
    let mut is_partial = false;
    for id in ids.iter().rev() {
        if visited.contains(id) {
            continue;
        }
        let header = match repository.manifest(id).await {
            // `choose` has read the newer manifests. The loss of an older one prevents no restore.
            Err(error) if error.state == SqlState::DATA_CORRUPTED => continue,
            manifest => manifest?.header,
        };
        is_partial |= !chosen.includes(&header.scope);
        newest.entry(header.scope.describe()).or_insert(header.id);
        visited.extend(header.ancestors);
    }
    if !is_partial {
        return Ok(());
    }
    let all: Vec<_> =
        newest.iter().map(|(targets, id)| format!("{targets} (newest: {id})")).collect();
    Err(invalid(format!(
        "{} holds backups of different targets: {}",
        repository.name,
        listed(&all)
    ))
    .hint("Name the databases or tables to restore, or a backup's ID."))
}
