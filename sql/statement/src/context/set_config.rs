//! Validates and applies the settings that functions change.

use std::sync::Arc;

use sql_catalog::function::SettingChange;
use sql_settings::settings::{Assignment, Settings, is_for_superusers};
use sql_values::error::SqlResult;

use super::StatementContext;
use super::roles::authority::denied;

/// Returns the settings for a nested statement, or none if they are those of `cx`.
pub(crate) async fn current(cx: &mut StatementContext<'_>) -> SqlResult<Option<Arc<Settings>>> {
    let changed = cx.open.assignments.current()?;
    let settings = changed.as_deref().unwrap_or(cx.session.settings);
    let names_user = || settings.get("search_path").is_some_and(|path| path.contains("$user"));
    let Some(definer) = cx.session.identity.definer.filter(|_| names_user()) else {
        return Ok(changed);
    };
    let has_schema = has_schema(cx, &definer.name).await?;
    Ok(Some(Arc::new(settings.with_path_of(&definer.name, has_schema))))
}

/// Borrows `cx` with the result of [`current`].
pub(crate) fn using<'w>(
    cx: &'w mut StatementContext<'_>,
    settings: Option<&'w Settings>,
) -> StatementContext<'w> {
    let settings = settings.unwrap_or(cx.session.settings);
    let arguments = cx.arguments.clone();
    StatementContext { arguments, ..cx.with_settings(settings) }
}

/// True if a schema has the name of this role.
async fn has_schema(cx: &mut StatementContext<'_>, role: &str) -> SqlResult<bool> {
    cx.session.resources.user_schemas.find(cx.session.engine, role).await
}

/// Fails with 42501 if only superusers may change the setting and the current role is not one.
#[txn::boxed]
pub async fn check_may_set(cx: &mut StatementContext<'_>, name: &str) -> SqlResult<()> {
    if is_for_superusers(name) && cx.current_role().await?.bound.is_some() {
        return Err(denied(format!("permission denied to set parameter \"{name}\"")));
    }
    Ok(())
}

/// Changes a setting at once and returns its new value.
pub(crate) async fn assign(
    cx: &mut StatementContext<'_>,
    mut change: SettingChange,
) -> SqlResult<String> {
    change.name.make_ascii_lowercase();
    let assignment = {
        let settings = cx.open.assignments.current()?;
        validate(&mut using(cx, settings.as_deref()), change).await?
    };
    cx.open.assignments.add(cx.session.settings, assignment)
}

async fn validate(cx: &mut StatementContext<'_>, change: SettingChange) -> SqlResult<Assignment> {
    let name = &change.name;
    check_may_set(cx, name).await?;
    if !Settings::is_role(name) {
        return Ok(Assignment::new(change, None));
    }
    if cx.session.identity.definer.is_some() {
        return Err(denied(format!(
            "cannot set parameter \"{name}\" within security-definer function"
        )));
    }
    let mut settings = cx.session.settings.clone();
    Assignment::new(change.clone(), None).apply(&mut settings)?;
    authorize_role(cx, &settings, &change.name, change.value.is_none()).await?;
    let role = settings.present().role_ids.get(&change.name);
    Ok(Assignment::new(change, Some(has_schema(cx, settings.user()).await?)).with_role(role))
}

/// Fails unless the session may assume the roles of `settings`, in which `key` has just been
/// assigned or reset. The new value keeps the OID of its role.
#[txn::boxed]
pub async fn authorize_role(
    cx: &mut StatementContext<'_>,
    settings: &Settings,
    key: &str,
    is_reset: bool,
) -> SqlResult<()> {
    // A local reset assigns the name of the login role.
    if is_reset && key == "session_authorization" {
        settings.present().role_ids.keep(key, cx.session.identity.connected.role());
    }
    cx.with_settings(settings).current_role().await.map(drop)
}

/// The SET clauses of a running function. Dropping it restores the caller's settings.
pub(crate) struct Clauses<'c> {
    clauses: &'c [(String, String)],
    assignments: sql_settings::settings::Assignments,
    before: Vec<Assignment>,
}

impl<'c> Clauses<'c> {
    pub(crate) async fn apply(
        cx: &mut StatementContext<'_>,
        clauses: &'c [(String, String)],
    ) -> SqlResult<Option<Self>> {
        if clauses.is_empty() {
            return Ok(None);
        }
        let assignments = cx.open.assignments.clone();
        let applied = Clauses { clauses, before: assignments.so_far(), assignments };
        for (name, value) in clauses {
            let change =
                SettingChange { name: name.clone(), value: Some(value.clone()), local: true };
            Box::pin(assign(cx, change)).await?;
        }
        Ok(Some(applied))
    }
}

impl Drop for Clauses<'_> {
    fn drop(&mut self) {
        self.assignments.end_clauses(self.clauses, std::mem::take(&mut self.before));
    }
}
