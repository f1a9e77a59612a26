//! Validates and applies the settings that functions change.

use std::sync::Arc;

use sql_catalog::function::SettingChange;
use sql_values::error::SqlResult;

use super::Work;
use super::authority::denied;
use crate::catalog::store::schema_exists;
use crate::settings::{Assignment, REPLICATION_ROLE, Settings};

/// Returns the settings for a nested statement, or none if they are those of `work`.
pub(super) async fn current(work: &mut Work<'_>) -> SqlResult<Option<Arc<Settings>>> {
    let changed = work.open.asked.current()?;
    let settings = changed.as_deref().unwrap_or(work.settings);
    let names_user = || settings.get("search_path").is_some_and(|path| path.contains("$user"));
    let Some(definer) = work.who.definer.filter(|_| names_user()) else { return Ok(changed) };
    let has_schema = has_schema(work, &definer.name).await?;
    Ok(Some(Arc::new(settings.with_path_of(&definer.name, has_schema))))
}

/// Borrows `work` with the result of [`current`].
pub(super) fn using<'w>(work: &'w mut Work<'_>, settings: Option<&'w Settings>) -> Work<'w> {
    let (settings, arguments) = (settings.unwrap_or(work.settings), work.arguments.clone());
    Work { arguments, ..work.with_settings(settings) }
}

/// True if a schema has the name of this role. Reads the answer once in a transaction.
async fn has_schema(work: &mut Work<'_>, role: &str) -> SqlResult<bool> {
    let known = work.open.call_state.lock().user_schemas.get(role).copied();
    if let Some(exists) = known {
        return Ok(exists);
    }
    let exists = Box::pin(schema_exists(&work.engine.db, work.engine.database, role)).await?;
    work.open.call_state.lock().user_schemas.insert(role.to_owned(), exists);
    Ok(exists)
}

/// Fails with 42501 if only superusers may change the setting and the current role is not one.
pub(crate) async fn check_may_set(work: &mut Work<'_>, name: &str) -> SqlResult<()> {
    if name == REPLICATION_ROLE && work.acting().await?.bound.is_some() {
        return Err(denied(format!("permission denied to set parameter \"{name}\"")));
    }
    Ok(())
}

/// Changes a setting at once and returns its new value.
pub(super) async fn assign(work: &mut Work<'_>, mut change: SettingChange) -> SqlResult<String> {
    change.name.make_ascii_lowercase();
    let assignment = {
        let settings = work.open.asked.current()?;
        validate(&mut using(work, settings.as_deref()), change).await?
    };
    work.open.asked.add(work.settings, assignment)
}

async fn validate(work: &mut Work<'_>, change: SettingChange) -> SqlResult<Assignment> {
    let name = &change.name;
    check_may_set(work, name).await?;
    if !Settings::is_role(name) {
        return Ok(Assignment::new(change, None));
    }
    if work.who.definer.is_some() {
        return Err(denied(format!(
            "cannot set parameter \"{name}\" within security-definer function"
        )));
    }
    let mut settings = work.settings.clone();
    Assignment::new(change.clone(), None).apply(&mut settings)?;
    work.with_settings(&settings).acting().await?;
    Ok(Assignment::new(change, Some(has_schema(work, settings.user()).await?)))
}

/// The SET clauses of a running function. Dropping it restores the caller's settings.
pub(super) struct Clauses<'c> {
    clauses: &'c [(String, String)],
    assignments: crate::settings::Assignments,
    before: Vec<Assignment>,
}

impl<'c> Clauses<'c> {
    pub(super) async fn apply(
        work: &mut Work<'_>,
        clauses: &'c [(String, String)],
    ) -> SqlResult<Option<Self>> {
        if clauses.is_empty() {
            return Ok(None);
        }
        let assignments = work.open.asked.clone();
        let applied = Clauses { clauses, before: assignments.so_far(), assignments };
        for (name, value) in clauses {
            let change =
                SettingChange { name: name.clone(), value: Some(value.clone()), local: true };
            Box::pin(assign(work, change)).await?;
        }
        Ok(Some(applied))
    }
}

impl Drop for Clauses<'_> {
    fn drop(&mut self) {
        self.assignments.end_clauses(self.clauses, std::mem::take(&mut self.before));
    }
}
