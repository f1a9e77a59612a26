//! Role and ownership checks that statements share, and updates of the stored roles.

use std::borrow::Cow;

use sql_catalog::descriptor::database::Database;
use sql_catalog::descriptor::rights::{Privileges, Rights, Securable};
use sql_catalog::descriptor::roles::{RoleOptions, Roles};
use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_catalog::function::Callable;
use sql_catalog_store::store::TxnCatalog;
use sql_parse::RoleSpec;
use sql_plan::RequiredPrivilege;
use sql_settings::settings::Settings;
use sql_statement::context::editor::CatalogEditor;
use sql_statement::context::roles::authority::{CurrentRole, denied};
use sql_values::error::SqlResult;

use crate::catalog::Catalog;
use crate::change::{Table, as_relation};
use crate::checks::roles::Actor;
use crate::errors::undefined_object;
use crate::level;

/// Returns the current role, with the roles as the statement sees them now.
pub(crate) async fn actor(cx: &mut CatalogEditor<'_>) -> SqlResult<Actor> {
    Ok(Actor { stored: cx.roles().await?, role: cx.current_role.clone() })
}

/// Returns a database's owner and ACL.
async fn rights_of_database(cx: &mut CatalogEditor<'_>, database: &Database) -> SqlResult<Rights> {
    let table = cx.roles().await?;
    let roles = table.as_ref().and_then(|table| table.roles());
    Ok(roles.map(|roles| roles.of(database)).unwrap_or_default())
}

pub(crate) async fn check_owns_database(
    cx: &mut CatalogEditor<'_>,
    database: &Database,
) -> SqlResult<()> {
    let rights = rights_of_database(cx, database).await?;
    cx.current_role.check_owner(&rights, &format!("database {}", database.name))
}

/// Updates a database's owner or ACL.
pub(crate) async fn change_rights_of<T>(
    cx: &mut CatalogEditor<'_>,
    database: &Database,
    change: impl FnOnce(&mut Rights) -> SqlResult<T>,
) -> SqlResult<T> {
    let changed = cx.change_roles(|roles| {
        let mut rights = roles.of(database);
        let done = change(&mut rights)?;
        roles.set_of(database, rights);
        Ok(done)
    });
    changed.await
}

/// The role that a statement names; 42704 if there is none.
pub(crate) async fn role_of(cx: &mut CatalogEditor<'_>, spec: &RoleSpec) -> SqlResult<u32> {
    let present = cx.session.settings.present();
    let name = match spec {
        RoleSpec::Named(name) => name.clone(),
        RoleSpec::Current => return Ok(cx.current_role.role),
        RoleSpec::Session => cx.session.identity.session_name(present).to_owned(),
        RoleSpec::Public => {
            return Err(undefined_object("role \"public\" does not exist"));
        }
    };
    let table = cx.roles().await?;
    let none = Roles::default();
    let roles = table.as_ref().and_then(|table| table.roles()).unwrap_or(&none);
    let role = cx.role_named(roles, &name)?;
    cx.open.catalog.name_role(role);
    Ok(role)
}

/// Returns the descriptor for a GRANT or REVOKE on an object or one of its functions. Locks it
/// only if the current role has a grant option, without which the statement changes nothing.
pub(crate) async fn begin_grant(
    cx: &mut CatalogEditor<'_>,
    id: TableId,
    routine: Option<u32>,
) -> SqlResult<Descriptor> {
    let seen = cx.before_lock(id).await?;
    if let (Some(seen), Some(bound)) = (seen, &cx.current_role.bound) {
        let may = |rights: &Rights, kind: Securable| {
            !bound.to_give(rights, kind, kind.all()).1.is_empty()
        };
        let mut columns = seen.rights.parts.values();
        let has_option = match routine {
            Some(oid) => may(&seen.rights.of_routine(oid), Securable::Routine),
            None => {
                may(&seen.rights.own, seen.securable())
                    || columns.any(|column| may(column, Securable::Column))
            }
        };
        if !has_option {
            return Ok(seen);
        }
    }
    cx.follow_object_change(id).await
}

/// Writes the result of a statement that began with [`begin_grant`].
pub(crate) fn end_grant(
    catalog: &mut Catalog<'_>,
    old: &Descriptor,
    new: Descriptor,
) -> SqlResult<()> {
    match new.rights != old.rights && catalog.store.is_changed(old.id) {
        true => catalog.update(old, new),
        false => Ok(()),
    }
}

/// Acquires the schema lock of the group of a function that the current role owns.
pub(crate) async fn begin_change_of_routine(
    cx: &mut CatalogEditor<'_>,
    group: TableId,
    oid: u32,
) -> SqlResult<Descriptor> {
    let check = |cx: &CatalogEditor<'_>, group: &Descriptor| match group.routine(oid) {
        Some(_) => {
            let what = format!("function {}", group.routine_name());
            cx.current_role.check_owner(&group.rights.of_routine(oid), &what)
        }
        // The caller reports that it has been dropped.
        None => Ok(()),
    };
    if let Some(committed) = cx.before_lock(group).await? {
        check(cx, &committed)?;
    }
    level::lock_one_when_unused(cx, group).await?;
    let locked = cx.follow_object_change(group).await?;
    check(cx, &locked)?;
    Ok(locked)
}

/// Fails with 42501 unless the current role may become `role`.
pub(crate) fn check_may_become(current: &CurrentRole, role: u32, spec: &RoleSpec) -> SqlResult<()> {
    match &current.bound {
        Some(bound) if !bound.may_become(role) => {
            let name = match spec {
                RoleSpec::Named(name) => name.as_str(),
                _ => "",
            };
            Err(denied(format!("must be member of role \"{name}\"")))
        }
        _ => Ok(()),
    }
}

/// Returns the owner and default privileges of a new function.
pub(crate) fn rights_of_new_routine(catalog: &TxnCatalog, schema: &str) -> Rights {
    catalog.rights_of_new(schema, Securable::Routine)
}

/// Returns a schema's owner and ACL.
pub(crate) async fn rights_of_schema(cx: &mut CatalogEditor<'_>, name: &str) -> SqlResult<Rights> {
    let table = cx.roles().await?;
    let roles = table.as_ref().and_then(|table| table.roles());
    Ok(roles.map_or_else(|| Roles::default().schema(name), |roles| roles.schema(name)))
}

/// Returns whether the current role is a superuser or has a role attribute.
pub(crate) async fn has_option(
    cx: &mut CatalogEditor<'_>,
    option: impl Fn(&RoleOptions) -> bool,
) -> SqlResult<bool> {
    Ok(actor(cx).await?.has_option(option))
}

/// Fails with 42501 unless the current role may create schemas.
pub(crate) async fn check_may_create_schemas(cx: &mut CatalogEditor<'_>) -> SqlResult<()> {
    actor(cx).await?.check_may_create_schemas(cx.session.database)
}

/// Fails with 42501 unless the current role may call a function that a new object will call.
pub(crate) async fn check_may_execute(
    cx: &mut CatalogEditor<'_>,
    function: Callable,
) -> SqlResult<()> {
    // A built-in function has no descriptor, and every role may call it.
    if function.group == 0 {
        return Ok(());
    }
    let mut need = RequiredPrivilege::new(TableId(function.group), Some(function.oid), None);
    need.add(Privileges::EXECUTE, []);
    cx.check_definition(&[need], true).await
}

/// Fails with 42501 unless a role owns a relation or has the MAINTAIN privilege on it.
pub(crate) fn check_may_maintain(
    role: &CurrentRole,
    table: impl Into<Descriptor>,
) -> SqlResult<()> {
    let table = table.into();
    match &role.bound {
        Some(bound) if bound.may_maintain(&table.rights.own) => Ok(()),
        _ => role.check_owns(table),
    }
}

/// Acquires a relation's schema lock for its maintenance.
pub(crate) async fn begin_maintenance(cx: &mut CatalogEditor<'_>, id: TableId) -> SqlResult<Table> {
    let found = cx.begin_checked_change(id, |role, table| check_may_maintain(role, table)).await?;
    as_relation(&found).cloned()
}

/// Returns the settings under which maintenance runs the code of a table's owner. A role that cannot
/// become that owner must not choose by its search path which functions the code calls.
pub(crate) fn maintenance_settings<'s>(
    cx: &CatalogEditor<'s>,
    table: &TableDescriptor,
) -> Cow<'s, Settings> {
    match &cx.current_role.bound {
        Some(role) if !role.may_become(table.rights.own.owner) => {
            Cow::Owned(cx.session.settings.for_maintenance())
        }
        _ => Cow::Borrowed(cx.session.settings),
    }
}
