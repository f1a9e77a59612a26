//! ALTER ROLE and ALTER DATABASE with SET or RESET: the defaults of new sessions, and limits.

use sql_catalog::descriptor::database::{Database, DatabaseId};
use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_catalog::descriptor::roles::{Roles, StoredSetting};
use sql_catalog_store::databases;
use sql_parse::{
    AlterDatabaseSettings, AlterRoleSettings, Reset, RoleSpec, SetValue, SettingClause,
};
use sql_settings::settings::is_for_superusers;
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::shares::Limit;
use txn::db::TxnOptions;

use crate::change::{Done, Run};
use crate::{lookup, rights};

/// The most defaults of one role, database, or role in a database.
const MAX_PER_SCOPE: usize = 200;
/// The most bytes of all defaults together. Every new session reads them.
const MAX_BYTES: usize = 1 << 20;
/// The part of them that only superusers can fill.
const RESERVED_BYTES: usize = MAX_BYTES / 4;
/// The most bytes that other roles can store for one role and the databases that it owns.
const SHARE_BYTES: usize = MAX_BYTES / 16;

impl Run for AlterRoleSettings {
    const NAME: &str = "ALTER ROLE";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let warning = alter(cx, self.role.as_ref(), self.database.as_deref(), &self.clause).await?;
        Ok((Self::NAME.into(), Vec::from_iter(warning)))
    }
}

impl Run for AlterDatabaseSettings {
    const NAME: &str = "ALTER DATABASE";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        alter(cx, None, Some(&self.name), &self.clause).await?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

/// Returns a warning if the setting has no effect.
async fn alter(
    cx: &mut CatalogEditor<'_>,
    role: Option<&RoleSpec>,
    database: Option<&str>,
    clause: &SettingClause,
) -> SqlResult<Option<SqlError>> {
    let role = match role {
        Some(spec) => Some(alterable_role(cx, spec).await?),
        None => None,
    };
    let database = match database {
        Some(name) => Some(lookup::database_named(cx, name).await?),
        None => None,
    };
    match (role, &database) {
        (None, None) => cx.current_role.check_superuser("alter settings globally")?,
        (None, Some(database)) => rights::check_owns_database(cx, database).await?,
        (Some(_), _) => {}
    }
    let database = database.map(|database| database.id);
    let (name, value) = match clause {
        SettingClause::Set(set) => match &set.value {
            SetValue::Default => (&set.name, None),
            SetValue::Values(values) => (&set.name, Some(values.join(", "))),
        },
        SettingClause::FromCurrent(name) => (name, cx.session.settings.get(name)),
        SettingClause::Reset(Reset(Some(name))) => (name, None),
        SettingClause::Reset(Reset(None)) => {
            return reset_all(cx, role, database).await.map(|()| None);
        }
    };
    cx.check_may_set(name).await?;
    let (name, unknown) = match cx.session.settings.storable(name, value.as_deref()) {
        // RESET also removes the stored value of a setting that no longer exists.
        Err(error) if value.is_none() && error.state == SqlState::UNDEFINED_OBJECT => {
            (name.to_lowercase(), Some(error))
        }
        name => (name?, None),
    };
    let warning = match Limit::named(&name) {
        Some(_) if value.is_some() => check_limit(cx, &name, role, database).await?,
        _ => None,
    };
    let is_superuser = cx.current_role.bound.is_none();
    let mut txn = cx.session.engine.db.begin(TxnOptions::default());
    let databases = if is_superuser { Vec::new() } else { databases::all(&mut txn).await? };
    let changed = cx.change_roles(|roles| {
        let before = usage(roles, &databases, role, database);
        let all = &mut roles.settings;
        let in_scope = |known: &StoredSetting| (known.role, known.database) == (role, database);
        match (all.iter().position(|known| in_scope(known) && known.name == name), value) {
            (Some(at), Some(value)) => all[at].value = value,
            (Some(at), None) => drop(all.remove(at)),
            (None, Some(value)) => all.push(StoredSetting { database, role, name, value }),
            (None, None) => unknown.map_or(Ok(()), Err)?,
        }
        let bytes: usize = all.iter().map(|known| known.name.len() + known.value.len()).sum();
        if bytes > MAX_BYTES || all.iter().filter(|known| in_scope(known)).count() > MAX_PER_SCOPE {
            let error = SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many stored settings");
            return Err(error.detail(format!(
                "The limits are {MAX_PER_SCOPE} per role or database, and {MAX_BYTES} bytes in total."
            )));
        }
        let share = usage(roles, &databases, role, database);
        // A share that a superuser has overfilled can still shrink.
        let is_over = share > SHARE_BYTES || bytes > MAX_BYTES - RESERVED_BYTES;
        if !is_superuser && share > before && is_over {
            let error = SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many stored settings");
            return Err(error.detail(format!(
                "A role and its databases can store {SHARE_BYTES} bytes, and the last \
                 {RESERVED_BYTES} of the cluster's {MAX_BYTES} are reserved for superusers."
            )));
        }
        Ok(())
    });
    changed.await.map(|()| warning)
}

/// Checks that a limit can be stored for a scope. Returns a warning if it has no effect there.
async fn check_limit(
    cx: &mut CatalogEditor<'_>,
    name: &str,
    role: Option<u32>,
    database: Option<DatabaseId>,
) -> SqlResult<Option<SqlError>> {
    let Some(role) = role else { return Ok(None) };
    if database.is_some() {
        let error = SqlError::unsupported(format!("{name} for a role in one database"));
        return Err(error.hint("Set it for the role, or for the database."));
    }
    let table = cx.roles().await?;
    let roles = table.as_ref().and_then(|table| table.roles());
    let is_superuser =
        role == BOOTSTRAP_ROLE || roles.is_some_and(|roles| roles.authority(role).is_superuser);
    let text = format!("{name} has no effect on a superuser");
    Ok(is_superuser.then(|| SqlError::new(SqlState::WARNING, text)))
}

/// Returns the bytes in the share that a scope belongs to: its role's, or its database owner's.
fn usage(
    roles: &Roles,
    databases: &[Database],
    role: Option<u32>,
    database: Option<DatabaseId>,
) -> usize {
    let owner = |role: Option<u32>, database: Option<DatabaseId>| {
        role.or_else(|| {
            Some(roles.of(databases.iter().find(|one| Some(one.id) == database)?).owner)
        })
    };
    let holder = owner(role, database);
    let own = roles.settings.iter().filter(|known| owner(known.role, known.database) == holder);
    own.map(|known| known.name.len() + known.value.len()).sum()
}

/// RESET ALL, which keeps the settings that the current user may not change.
async fn reset_all(
    cx: &mut CatalogEditor<'_>,
    role: Option<u32>,
    database: Option<DatabaseId>,
) -> SqlResult<()> {
    let is_superuser = cx.current_role.bound.is_none();
    let changed = cx.change_roles(|roles| {
        roles.settings.retain(|known| {
            (known.role, known.database) != (role, database)
                || is_for_superusers(&known.name) && !is_superuser
        });
        Ok(())
    });
    changed.await
}

/// Resolves a role whose defaults the current user may change: itself or, with CREATEROLE, any
/// non-superuser.
async fn alterable_role(cx: &mut CatalogEditor<'_>, spec: &RoleSpec) -> SqlResult<u32> {
    let role = rights::role_of(cx, spec).await?;
    rights::actor(cx).await?.check_may_set_defaults(role)?;
    Ok(role)
}
