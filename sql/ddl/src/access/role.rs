//! CREATE ROLE, ALTER ROLE, DROP ROLE.

use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::rights::{BOOTSTRAP_ROLE, Rights};
use sql_catalog::descriptor::roles::{
    Membership, ROLES, Role, RoleOptions, Roles, predefined_name,
};
use sql_catalog::descriptor::{Descriptor, Header};
use sql_catalog_store::store::MAX_ROLES;
use sql_parse::{AlterRole, AlterRoleAction, CreateRole, DropRole, RoleSpec};
use sql_statement::context::editor::CatalogEditor;
use sql_statement::context::roles::authority::{name_in_errors, noun};
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::login::set_role_login;
use crate::catalog::Catalog;
use crate::change::{Done, Run};
use crate::checks::roles::MemberChange;
use crate::errors::{duplicate_object, invalid_value, not_supported, notice};
use crate::object_address::shown;
use crate::rights;

/// Maximum lines in an error detail.
const MAX_LINES: usize = 100;

impl Run for CreateRole {
    const NAME: &str = "CREATE ROLE";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let mut options = RoleOptions {
            superuser: false,
            inherit: true,
            create_role: false,
            create_db: false,
            login: self.is_user,
            replication: false,
            bypass_rls: false,
        };
        set_options(&mut options, &self.options.options);
        rights::actor(cx).await?.check_may_make(&options, "create")?;
        check_name(&self.name)?;
        let spec = RoleSpec::Named(self.name.clone());
        if rights::role_of(cx, &spec).await.is_ok() {
            return Err(exists(&self.name));
        }
        let oid = Catalog::of(cx).allocate(1).await?;
        let mut members = Vec::new();
        for role in &self.options.within {
            let role = rights::role_of(cx, role).await?;
            rights::actor(cx).await?.check_may_join(role)?;
            members.push((role, oid, false));
        }
        for (member, admin) in &self.options.members {
            members.push((oid, rights::role_of(cx, member).await?, *admin));
        }
        let name = self.name.clone();
        let grantor = cx.current_role.role;
        cx.change_roles(|roles| {
            if roles.roles.len() >= MAX_ROLES {
                let text = format!("there are {MAX_ROLES} roles at most");
                return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
            }
            roles.roles.push(Role { oid, name, options });
            let one = |(role, member, admin)| Membership { role, member, grantor, admin };
            roles.members.extend(members.into_iter().map(one));
            Ok(())
        })
        .await?;
        Ok((Self::NAME.into(), set_role_login(cx, oid, &self.options.login).await?))
    }
}

impl Run for AlterRole {
    const NAME: &str = "ALTER ROLE";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let role = rights::role_of(cx, &self.role).await?;
        if let AlterRoleAction::Options(attributes, login) = &self.action {
            let is_own_password = role == cx.current_role.role
                && predefined_name(role).is_none()
                && login.password.is_some()
                && attributes.is_empty()
                && !login.has_limits();
            // The bootstrap role has every attribute, and pg_dumpall restates them.
            let is_bootstrap = role == BOOTSTRAP_ROLE && attributes.iter().all(|(_, is_on)| *is_on);
            if is_bootstrap {
                cx.current_role
                    .check_superuser("alter superuser roles or change superuser attribute")?;
            }
            if is_own_password || is_bootstrap {
                return Ok((Self::NAME.into(), set_role_login(cx, role, login).await?));
            }
        }
        let table = cx.roles().await?;
        let roles = table.as_ref().and_then(|table| table.roles());
        let Some(known) = roles.and_then(|roles| roles.role(role)).cloned() else {
            return Err(SqlError::unsupported("changing the role that a cluster begins with"));
        };
        let mut options = known.options;
        if let AlterRoleAction::Options(attributes, _) = &self.action {
            set_options(&mut options, attributes);
        }
        let actor = rights::actor(cx).await?;
        actor.check_may_make(&options, "alter")?;
        if known.options.superuser {
            cx.current_role
                .check_superuser("alter superuser roles or change superuser attribute")?;
        }
        actor.check_may_alter_replication(role)?;
        let mut notices = Vec::new();
        match &self.action {
            AlterRoleAction::Options(_, login) => {
                notices = set_role_login(cx, role, login).await?;
                cx.change_roles(|roles| {
                    let found = roles.roles.find_mut(|known| known.oid == role);
                    found.into_iter().for_each(|found| found.options = options);
                    Ok(())
                })
                .await?;
            }
            AlterRoleAction::Rename(name) => {
                if known.name == cx.session.identity.session_name(cx.session.settings.present()) {
                    return Err(not_supported("session user cannot be renamed"));
                }
                if known.name == cx.session.identity.outer_name(cx.session.settings.present()) {
                    return Err(not_supported("current user cannot be renamed"));
                }
                check_name(name)?;
                if rights::role_of(cx, &RoleSpec::Named(name.clone())).await.is_ok() {
                    return Err(exists(name));
                }
                cx.change_roles(|roles| {
                    let found = roles.roles.find_mut(|known| known.oid == role);
                    found.into_iter().for_each(|found| found.name.clone_from(name));
                    Ok(())
                })
                .await?;
            }
            AlterRoleAction::Members(members, adds) => {
                let mut all = Vec::new();
                for member in members {
                    all.push(rights::role_of(cx, member).await?);
                }
                let grantor = cx.current_role.role;
                let change = MemberChange { revokes: !adds, option: false, inherit: None, grantor };
                notices = change_members(cx, &[role], &all, change).await?;
            }
        }
        Ok((Self::NAME.into(), notices))
    }
}

impl Run for DropRole {
    const NAME: &str = "DROP ROLE";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let mut notices = Vec::new();
        let mut dropped = Vec::new();
        rights::actor(cx).await?.check_may_drop()?;
        for spec in &self.roles {
            let RoleSpec::Named(name) = spec else {
                return Err(invalid_value("cannot use special role specifier in DROP ROLE"));
            };
            let role = match rights::role_of(cx, spec).await {
                Ok(role) => role,
                Err(_) if self.if_exists => {
                    let text = format!("role \"{name}\" does not exist, skipping");
                    notices.push(notice(text));
                    continue;
                }
                Err(error) => return Err(error),
            };
            let in_use = |text: &str| Err(SqlError::new(SqlState::OBJECT_IN_USE, text));
            if role == cx.current_role.role {
                return in_use("current user cannot be dropped");
            }
            if *name == cx.session.identity.session_name(cx.session.settings.present()) {
                return in_use("session user cannot be dropped");
            }
            if role < FIRST_USER_OID {
                let text = format!(
                    "cannot drop role {name} because it is required by the database system"
                );
                return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, text));
            }
            let table = cx.roles().await?;
            let known = table.as_ref().and_then(|table| table.roles()?.role(role));
            if known.is_some_and(|known| known.options.superuser) {
                cx.current_role.check_superuser("drop superusers")?;
            }
            cx.open.catalog.begin_drop_of_role(&mut cx.open.txn, role).await?;
            let uses = uses_of_role(cx, role).await?;
            if !uses.is_empty() {
                let text =
                    format!("role \"{name}\" cannot be dropped because some objects depend on it");
                let lines = uses.into_iter().take(MAX_LINES).collect::<Vec<_>>().join("\n");
                return Err(
                    SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, text).detail(lines)
                );
            }
            dropped.push(role);
        }
        cx.change_roles(|roles| {
            roles.roles.retain(|role| !dropped.contains(&role.oid));
            let stays = |known: &Membership| {
                !dropped.contains(&known.role) && !dropped.contains(&known.member)
            };
            roles.members.retain(stays);
            dropped.iter().for_each(|role| roles.logins.roles.set(*role, None));
            roles.settings.retain(|known| known.role.is_none_or(|role| !dropped.contains(&role)));
            Ok(())
        })
        .await?;
        Ok((Self::NAME.into(), notices))
    }
}

fn set_options(options: &mut RoleOptions, attributes: &[(&'static str, bool)]) {
    for (word, is) in attributes {
        let option = match *word {
            "superuser" => &mut options.superuser,
            "inherit" => &mut options.inherit,
            "createrole" => &mut options.create_role,
            "createdb" => &mut options.create_db,
            "login" => &mut options.login,
            "replication" => &mut options.replication,
            _ => &mut options.bypass_rls,
        };
        *option = *is;
    }
}

fn exists(name: &str) -> SqlError {
    duplicate_object(format!("role \"{name}\" already exists"))
}

/// Fails with 42939 for a reserved name.
fn check_name(name: &str) -> SqlResult<()> {
    if name.starts_with("pg_") {
        let text = format!("role name \"{name}\" is reserved");
        return Err(SqlError::new(SqlState::RESERVED_NAME, text)
            .detail("Role names starting with \"pg_\" are reserved."));
    }
    if matches!(name, "public" | "none") {
        let text = format!("role name \"{name}\" is reserved");
        return Err(SqlError::new(SqlState::RESERVED_NAME, text));
    }
    Ok(())
}

/// Lists the dependencies that block DROP ROLE, in PostgreSQL's wording. All descriptors of the
/// session's database must be loaded.
async fn uses_of_role(cx: &mut CatalogEditor<'_>, role: u32) -> SqlResult<Vec<String>> {
    let path = cx.session.settings.present().search_path.clone();
    let mut found: Vec<(u32, String)> = Vec::new();
    let mut use_of = |oid: u32, rights: &Rights, what: String| {
        if rights.owner == role {
            found.push((oid, format!("owner of {what}")));
        } else if rights.names(role) {
            found.push((oid, format!("privileges for {what}")));
        }
    };
    let named = |table: &Header, name: &str| match path.contains(&table.schema) {
        true => name.to_owned(),
        false => format!("{}.{name}", table.schema),
    };
    for table in cx.open.catalog.known().filter(|table| table.id != ROLES) {
        if table.is_routine_group() {
            for routine in table.routines() {
                let name = shown(&named(table, table.routine_name()), routine);
                let rights = table.rights.of_routine(routine.oid);
                use_of(routine.oid, &rights, format!("{} {name}", table.routine_noun()));
            }
            continue;
        }
        let what = format!("{} {}", noun(table), named(table, name_in_errors(table)));
        use_of(table.id.0, &table.rights.own, what.clone());
        for column in table.columns() {
            if let Some(rights) = table.rights.parts.get(&column.id.0.into()) {
                use_of(table.id.0, rights, format!("column {} of {what}", column.name));
            }
        }
    }
    for table in cx.open.catalog.known().filter_map(Descriptor::relation) {
        for policy in table.row_security.naming(role) {
            let name = &policy.name;
            let table = named(table, &table.name);
            found.push((policy.oid, format!("target of policy {name} on table {table}")));
        }
    }
    for publication in cx.open.catalog.known().flat_map(Descriptor::publications) {
        if publication.owner == role {
            found.push((publication.oid, format!("owner of publication {}", publication.name)));
        }
    }
    found.sort();
    let mut lines: Vec<String> = found.into_iter().map(|(_, line)| line).collect();
    let table = cx.roles().await?;
    let none = Roles::default();
    let roles = table.as_ref().and_then(|table| table.roles()).unwrap_or(&none);
    for (name, rights) in &roles.schemas {
        if rights.owner == role {
            lines.push(format!("owner of schema {name}"));
        } else if rights.names(role) {
            lines.push(format!("privileges for schema {name}"));
        }
    }
    let languages = roles.languages.iter().filter(|(_, rights)| rights.names(role));
    lines.extend(languages.map(|(name, _)| format!("privileges for language {name}")));
    for known in &roles.defaults {
        let mut grants = known.grants.iter();
        if known.role == role || grants.any(|grant| grant.grantee == role) {
            let kind = known.kind.noun();
            let maker = cx.name_of_role(roles, known.role);
            let place = &known.schema;
            let place = place.as_ref().map_or(String::new(), |s| format!(" in schema {s}"));
            lines.push(format!(
                "privileges for default privileges on new {kind}s belonging to role {maker}{place}"
            ));
        }
    }
    let database = cx.session.engine.database;
    lines.extend(super::large_object::uses_of_role(cx, database, role).await?);
    let schedules = super::schedule::owned_by(cx, role).await?;
    lines.extend(schedules.iter().map(|schedule| format!("owner of schedule {}", schedule.name)));
    lines.extend(uses_in_databases(cx, role).await?);
    Ok(lines)
}

/// Grants or revokes role memberships.
pub(super) async fn change_members(
    cx: &mut CatalogEditor<'_>,
    of: &[u32],
    members: &[u32],
    change: MemberChange,
) -> SqlResult<Vec<SqlError>> {
    let actor = rights::actor(cx).await?;
    let bootstrap = cx.session.identity.connected.bootstrap_name();
    cx.change_roles(|roles| actor.change_members(roles, bootstrap, of, members, &change)).await
}

/// Lists a role's dependencies on databases and within other databases, in PostgreSQL's
/// wording.
async fn uses_in_databases(cx: &mut CatalogEditor<'_>, role: u32) -> SqlResult<Vec<String>> {
    let mut lines = Vec::new();
    let mut elsewhere = Vec::new();
    let table = cx.roles().await?;
    let Some(roles) = table.as_ref().and_then(|table| table.roles()) else {
        return Ok(lines);
    };
    let is_named = |rights: &Rights| rights.owner == role || rights.names(role);
    let mut databases = Vec::new();
    let count_uses = |database, tables: Vec<Descriptor>| {
        let relations = tables.iter().filter_map(Descriptor::relation);
        let policies = relations.flat_map(|table| table.row_security.naming(role)).count();
        let publications = tables.iter().flat_map(Descriptor::publications);
        let others = policies + publications.filter(|it| it.owner == role).count();
        let tables = tables.iter().filter(|table| table.id != ROLES);
        let all = tables.flat_map(|table| table.rights.parts.values().chain([&table.rights.own]));
        databases.push((database, others + all.filter(|rights| is_named(rights)).count()));
    };
    cx.open.catalog.search_databases(&mut cx.open.txn, count_uses).await?;
    for (database, mut count) in databases {
        let is_own = database.id == cx.session.engine.database;
        let name = if is_own { cx.session.database } else { &database.name };
        let rights = roles.of(&database);
        if is_named(&rights) {
            let what = if rights.owner == role { "owner of" } else { "privileges for" };
            lines.push(format!("{what} database {name}"));
        }
        if is_own {
            continue;
        }
        count += super::large_object::uses_of_role(cx, database.id, role).await?.len();
        if let Some(there) = roles.elsewhere.get(&database.id) {
            count += there.schemas.iter().filter(|(_, rights)| is_named(rights)).count();
            count += there.languages.values().filter(|rights| is_named(rights)).count();
            let defaults = there.defaults.iter().filter(|known| {
                known.role == role || known.grants.iter().any(|grant| grant.grantee == role)
            });
            count += defaults.count();
        }
        match count {
            0 => {}
            1 => elsewhere.push(format!("1 object in database {name}")),
            _ => elsewhere.push(format!("{count} objects in database {name}")),
        }
    }
    lines.extend(elsewhere);
    Ok(lines)
}
