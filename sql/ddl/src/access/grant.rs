//! GRANT, REVOKE, and ALTER DEFAULT PRIVILEGES.

use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::rights::{EVERYBODY, Privileges, Rights, Securable};
use sql_catalog::descriptor::roles::{DefaultRights, Roles};
use sql_catalog::descriptor::{ColumnId, Descriptor, TableId};
use sql_catalog::system::{self, PostgresVersion};
use sql_exec::sink::Notice;
use sql_parse::{
    DefaultPrivileges, Grant, GrantSpec, GrantSubject, GrantTarget, Name, PrivilegeSpec, Revoke,
    RoleSpec, RoutineKind, RoutineName,
};
use sql_statement::context::editor::CatalogEditor;
use sql_statement::context::roles::authority::{CurrentRole, denied, denied_for};
use sql_statement::context::undefined;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;
use txn::version::Gate;

use super::role;
use crate::catalog::Catalog;
use crate::change::{self, Done, Run};
use crate::checks::names::Resolver;
use crate::checks::roles::MemberChange;
use crate::columns::column;
use crate::errors::{no_schema, not_supported, syntax_error, undefined_object, wrong_type};
use crate::{lookup, rights};

impl Run for Grant {
    const NAME: &str = "GRANT";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        apply_grant(cx, &self.0, false).await
    }
}

impl Run for Revoke {
    const NAME: &str = "REVOKE";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        apply_grant(cx, &self.0, true).await
    }
}

impl Run for DefaultPrivileges {
    const NAME: &str = "ALTER DEFAULT PRIVILEGES";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let kind = match self.on.as_str() {
            "TABLES" => Securable::Table,
            "SEQUENCES" => Securable::Sequence,
            "FUNCTIONS" => Securable::Routine,
            "TYPES" => Securable::Type,
            "SCHEMAS" => {
                let text = format!("default privileges on {}", self.on);
                return Err(SqlError::unsupported(text));
            }
            _ => return Err(syntax_error("syntax error")),
        };
        let change = resolve_change(cx, &self.roles, self.revokes, self.option, false).await?;
        let wanted = wanted_of(cx, &self.privileges, kind, &change)?;
        let mut makers = Vec::new();
        for maker in &self.makers {
            let role = rights::role_of(cx, maker).await?;
            rights::check_may_become(&cx.current_role, role, maker)?;
            makers.push(role);
        }
        if makers.is_empty() {
            makers.push(cx.current_role.role);
        }
        let mut schemas: Vec<Option<String>> = Vec::new();
        for schema in &self.schemas {
            if Catalog::of(cx).schema(schema).await?.is_none() {
                return Err(no_schema(schema));
            }
            schemas.push(Some(schema.clone()));
        }
        if schemas.is_empty() {
            schemas.push(None);
        }
        cx.change_roles(|roles| {
            for role in makers {
                for schema in &schemas {
                    change_default(roles, role, schema.as_deref(), kind, wanted, &change)?;
                }
            }
            Ok(())
        })
        .await?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

/// Changes a role's default privileges, globally or in one schema.
fn change_default(
    roles: &mut Roles,
    role: u32,
    schema: Option<&str>,
    kind: Securable,
    wanted: Privileges,
    change: &GrantChange,
) -> SqlResult<()> {
    let beginning = match schema {
        None => Rights::beginning(role, kind),
        Some(_) => Vec::new(),
    };
    let is_it = |known: &DefaultRights| {
        (known.role, known.schema.as_deref(), known.kind) == (role, schema, kind)
    };
    let known = roles.defaults.iter().position(is_it).map(|at| roles.defaults.remove(at));
    let grants = known.map_or_else(|| beginning.clone(), |known| known.grants);
    let mut rights = Rights { owner: role, grants: Some(grants) };
    change.apply(&mut rights, kind, role, wanted)?;
    let grants = rights.grants.unwrap_or_default();
    let is_same =
        grants.len() == beginning.len() && grants.iter().all(|one| beginning.contains(one));
    if !is_same {
        let schema = schema.map(str::to_owned);
        roles.defaults.push(DefaultRights { role, schema, kind, grants });
    }
    Ok(())
}

/// The grantees and options of a GRANT or REVOKE.
struct GrantChange {
    roles: Vec<u32>,
    revokes: bool,
    option: bool,
    cascade: bool,
}

impl GrantChange {
    fn apply(
        &self,
        rights: &mut Rights,
        kind: Securable,
        grantor: u32,
        wanted: Privileges,
    ) -> SqlResult<()> {
        for role in &self.roles {
            if !self.revokes {
                rights.grant(kind, *role, grantor, wanted, self.option);
                continue;
            }
            let done = rights.revoke(kind, *role, grantor, wanted, self.option, self.cascade);
            done.map_err(|_| {
                let text = "dependent privileges exist";
                SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, text)
                    .hint("Use CASCADE to revoke them too.")
            })?;
        }
        Ok(())
    }

    /// Applies the change within the current role's grant options. `is_all` means ALL PRIVILEGES.
    fn apply_as(
        &self,
        current_role: &CurrentRole,
        rights: &mut Rights,
        kind: Securable,
        name: &str,
        (wanted, is_all): (Privileges, bool),
    ) -> SqlResult<Option<Notice>> {
        let (grantor, available) = match &current_role.bound {
            Some(bound) if !bound.owns(rights) => bound.to_give(rights, kind, wanted),
            _ => (rights.owner, grantable(kind)),
        };
        let given = wanted.among(available);
        let bound = current_role.bound.as_ref();
        if available.is_empty()
            && bound.is_some_and(|bound| bound.privileges(rights, kind).is_empty())
        {
            return Err(denied(format!("permission denied for {} {name}", kind.noun())));
        }
        let how = match self.revokes {
            true => "could be revoked",
            false => "were granted",
        };
        let warning = match () {
            () if given.is_empty() => Some(format!("no privileges {how} for \"{name}\"")),
            () if !is_all && given != wanted => {
                Some(format!("not all privileges {how} for \"{name}\""))
            }
            () => None,
        };
        if !given.is_empty() {
            self.apply(rights, kind, grantor, given)?;
        }
        Ok(warning.map(|text| SqlError::new(SqlState::WARNING, text)))
    }
}

/// Returns all privileges that GRANT can name for `kind`.
fn grantable(kind: Securable) -> Privileges {
    match kind {
        Securable::Table => kind.all().and(Privileges::MAINTAIN),
        kind => kind.all(),
    }
}

/// Like [`wanted`], for a kind that may be a table. GRANT ALL includes MAINTAIN if the reported version
/// has that privilege, and REVOKE ALL always does.
fn wanted_of(
    cx: &CatalogEditor<'_>,
    specs: &[PrivilegeSpec],
    kind: Securable,
    change: &GrantChange,
) -> SqlResult<Privileges> {
    let named = wanted(specs, kind)?;
    let means_all = specs.iter().any(|spec| spec.word == "ALL" && spec.columns.is_empty());
    if change.revokes {
        return Ok(if means_all { grantable(kind) } else { named });
    }
    let is_reported = cx.session.settings.present().version > PostgresVersion::V15;
    match cx.session.engine.env.version.require(Gate::Definitions5) {
        Err(closed) if named.has(Privileges::MAINTAIN) => {
            Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, closed.to_string()))
        }
        Ok(_) if means_all && is_reported => Ok(grantable(kind)),
        _ => Ok(named),
    }
}

/// Returns the requested privileges that have no column list.
fn wanted(specs: &[PrivilegeSpec], kind: Securable) -> SqlResult<Privileges> {
    let whole = specs.iter().filter(|spec| spec.columns.is_empty());
    whole.map(|spec| privilege(spec, kind)).try_fold(Privileges::NONE, |all, one| Ok(all.and(one?)))
}

/// Parses a privilege keyword and checks that it applies to `kind`.
fn privilege(spec: &PrivilegeSpec, kind: Securable) -> SqlResult<Privileges> {
    if spec.word == "ALL" {
        return Ok(kind.all());
    }
    let found = Privileges::named(&spec.word).ok_or_else(|| {
        syntax_error(format!("unrecognized privilege type \"{}\"", spec.word.to_lowercase()))
    })?;
    if !grantable(kind).has(found) {
        let noun = match kind {
            // USAGE is valid for some relations.
            Securable::Table if found != Privileges::USAGE => "relation",
            kind => kind.noun(),
        };
        let text = format!("invalid privilege type {} for {noun}", spec.word);
        return Err(SqlError::new(SqlState::INVALID_GRANT_OPERATION, text));
    }
    Ok(found)
}

fn is_all(specs: &[PrivilegeSpec]) -> bool {
    specs.iter().any(|spec| spec.word == "ALL")
}

async fn resolve_change(
    cx: &mut CatalogEditor<'_>,
    specs: &[RoleSpec],
    revokes: bool,
    option: bool,
    cascade: bool,
) -> SqlResult<GrantChange> {
    let mut roles = Vec::with_capacity(specs.len());
    for spec in specs {
        roles.push(match spec {
            RoleSpec::Public if option && !revokes => {
                let text = "grant options can only be granted to roles";
                return Err(SqlError::new(SqlState::INVALID_GRANT_OPERATION, text));
            }
            RoleSpec::Public => EVERYBODY,
            spec => rights::role_of(cx, spec).await?,
        });
    }
    Ok(GrantChange { roles, revokes, option, cascade })
}

/// GRANT, and REVOKE.
async fn apply_grant(
    cx: &mut CatalogEditor<'_>,
    granting: &GrantSpec,
    revokes: bool,
) -> SqlResult<Done> {
    let grantor = match &granting.by {
        Some(by) => rights::role_of(cx, by).await?,
        None => cx.current_role.role,
    };
    // A restore by a superuser names the original grantor of each membership.
    let may_name_grantor =
        matches!(granting.what, GrantSubject::Roles(_)) && cx.current_role.bound.is_none();
    if grantor != cx.current_role.role && (revokes || !may_name_grantor) {
        return Err(not_supported("grantor must be current user"));
    }
    let (specs, on) = match &granting.what {
        GrantSubject::Roles(names) => {
            let mut of = Vec::new();
            for name in names {
                of.push(rights::role_of(cx, &RoleSpec::Named(name.clone())).await?);
            }
            let mut members = Vec::new();
            for spec in &granting.roles {
                members.push(rights::role_of(cx, spec).await?);
            }
            let option = granting.option;
            let inherit = granting.inherit;
            let change = MemberChange { revokes, option, inherit, grantor };
            let notices = role::change_members(cx, &of, &members, change).await?;
            let tag = if revokes { "REVOKE ROLE" } else { "GRANT ROLE" };
            return Ok((tag.into(), notices));
        }
        GrantSubject::Privileges(specs, on) => (specs, on),
    };
    let roles = &granting.roles;
    let option = granting.option;
    let cascade = granting.cascade;
    let change = resolve_change(cx, roles, revokes, option, cascade).await?;
    let mut notices = Vec::new();
    let mark = cx.open.catalog.mark_locks();
    match on {
        GrantTarget::Relations(names, is_sequence) => {
            for name in names {
                let id = granted_relation(cx, name, *is_sequence).await?;
                notices.extend(grant_on_relation(cx, id, specs, &change).await?);
            }
        }
        GrantTarget::AllIn(kind, schemas) => {
            for schema in schemas {
                if Catalog::of(cx).schema(schema).await?.is_none() {
                    return Err(no_schema(schema));
                }
                for table in Catalog::of(cx).objects_of_schema(schema).await? {
                    let relation_kind =
                        if table.sequence().is_some() { "SEQUENCES" } else { "TABLES" };
                    let is_wanted = table.is_relation() && kind == relation_kind;
                    if is_wanted {
                        notices.extend(grant_on_relation(cx, table.id, specs, &change).await?);
                    }
                    let is_kind = |is_procedure: bool| match kind.as_str() {
                        "FUNCTIONS" => !is_procedure,
                        "PROCEDURES" => is_procedure,
                        "ROUTINES" => true,
                        _ => false,
                    };
                    let all = table
                        .routines()
                        .iter()
                        .filter(|own| own.operator.is_none() && is_kind(own.is_procedure));
                    for oid in all.map(|own| own.oid).collect::<Vec<_>>() {
                        let warning = grant_on_routine(cx, table.id, oid, specs, &change).await?;
                        notices.extend(warning);
                    }
                }
            }
        }
        GrantTarget::Routines(kind, names) => {
            for name in names {
                let (group, oid) =
                    lookup::resolve(cx, |it| granted_routine(it, *kind, name)).await?;
                notices.extend(grant_on_routine(cx, group.id, oid, specs, &change).await?);
            }
        }
        GrantTarget::Schemas(names) => {
            let wanted = (wanted(specs, Securable::Schema)?, is_all(specs));
            for name in names {
                if Catalog::of(cx).schema(name).await?.is_none() {
                    return Err(no_schema(name));
                }
                let current_role = cx.current_role.clone();
                let warning = cx.change_roles(|roles| {
                    let mut rights = roles.schema(name);
                    let kind = Securable::Schema;
                    let warning =
                        change.apply_as(&current_role, &mut rights, kind, name, wanted)?;
                    roles.set_schema(name, rights);
                    Ok(warning)
                });
                notices.extend(warning.await?);
            }
        }
        GrantTarget::Types(names) => {
            for name in names {
                notices.extend(grant_on_type(cx, name, specs, &change).await?);
            }
        }
        GrantTarget::Languages(names) => {
            for name in names {
                notices.extend(grant_on_language(cx, name, specs, &change).await?);
            }
        }
        GrantTarget::LargeObjects(oids) => {
            notices = grant_on_large_objects(cx, oids, specs, &change).await?
        }
        GrantTarget::Databases(names) => {
            let wanted = (wanted(specs, Securable::Database)?, is_all(specs));
            for name in names {
                let database = lookup::database_named(cx, name).await?;
                let current_role = cx.current_role.clone();
                let warning = rights::change_rights_of(cx, &database, |rights| {
                    change.apply_as(&current_role, rights, Securable::Database, name, wanted)
                });
                notices.extend(warning.await?);
            }
        }
    }
    // A role without a grant option only gets a warning. It must not keep the leases that resolving
    // the names took, or it would delay the owner's schema changes.
    if !notices.is_empty() && !cx.open.catalog.is_changing() {
        cx.open.catalog.release_leases(&mut cx.open.txn, mark);
    }
    Ok(((if revokes { "REVOKE" } else { "GRANT" }).into(), notices))
}

async fn grant_on_type(
    cx: &mut CatalogEditor<'_>,
    name: &Name,
    specs: &[PrivilegeSpec],
    change: &GrantChange,
) -> SqlResult<Option<Notice>> {
    let Some(found) = lookup::resolve(cx, |it| it.find_type(name)).await? else {
        if SqlType::from_name(&name.name).is_some() || cx.find_table(name).await?.is_some() {
            return Err(SqlError::unsupported("privileges on built-in types and on row types"));
        }
        return Err(undefined_object(format!("type \"{}\" does not exist", name.name)));
    };
    let kind = Securable::Type;
    let role = cx.current_role.clone();
    let wanted = (wanted(specs, kind)?, is_all(specs));
    // A role that can change nothing must not take the lock.
    let mut rights = found.rights.own.clone();
    let warning = change.apply_as(&role, &mut rights, kind, &found.name, wanted)?;
    if rights == found.rights.own && role.bound.as_ref().is_some_and(|it| !it.owns(&rights)) {
        return Ok(warning);
    }
    let old = cx.follow_object_change(found.id).await?;
    let mut new = old.clone();
    let warning = change.apply_as(&role, &mut new.rights.own, kind, &old.name, wanted)?;
    if new.rights != old.rights {
        Catalog::of(cx).update(&old, new)?;
    }
    Ok(warning)
}

async fn grant_on_language(
    cx: &mut CatalogEditor<'_>,
    name: &str,
    specs: &[PrivilegeSpec],
    change: &GrantChange,
) -> SqlResult<Option<Notice>> {
    let kind = Securable::Language;
    let role = cx.current_role.clone();
    match name {
        "sql" | "plpgsql" => {}
        "c" | "internal" => {
            return Err(wrong_type(format!("language \"{name}\" is not trusted")));
        }
        _ => return Err(undefined_object(format!("language \"{name}\" does not exist"))),
    }
    let wanted = (wanted(specs, kind)?, is_all(specs));
    let changed = cx.change_roles(|roles| {
        let mut rights = roles.language(name);
        let warning = change.apply_as(&role, &mut rights, kind, name, wanted)?;
        if rights.grants.is_some() {
            roles.languages.insert(name.to_owned(), rights);
        }
        Ok(warning)
    });
    changed.await
}

async fn granted_relation(
    cx: &mut CatalogEditor<'_>,
    name: &Name,
    is_sequence: bool,
) -> SqlResult<TableId> {
    let found = cx.find_table(name).await?;
    let Some(table) = found else {
        if let Some(object) = cx.find_object(name).await? {
            return Err(wrong_type(format!("\"{}\" is {}", name.name, object.kind.noun())));
        }
        return Err(undefined(name));
    };
    if table.id.0 < FIRST_USER_OID || system::is_virtual_schema(&table.schema) {
        return Err(SqlError::unsupported("changing privileges on system tables"));
    }
    if is_sequence && table.sequence().is_none() {
        return Err(wrong_type(format!("\"{}\" is not a sequence", table.name)));
    }
    Ok(table.id)
}

async fn grant_on_relation(
    cx: &mut CatalogEditor<'_>,
    id: TableId,
    specs: &[PrivilegeSpec],
    change: &GrantChange,
) -> SqlResult<Vec<Notice>> {
    let old = rights::begin_grant(cx, id, None).await?;
    let kind = old.securable();
    let current_role = cx.current_role.clone();
    let mut new = old.clone();
    let mut notices = Vec::new();
    let whole = wanted_of(cx, specs, kind, change)?;
    if !whole.is_empty() {
        let rights = &mut new.rights.own;
        let wanted = (whole, is_all(specs));
        let warning = change.apply_as(&current_role, rights, kind, &old.name, wanted);
        // Name the specific relation kind in the error.
        notices.extend(warning.map_err(|error| match error.state {
            SqlState::INSUFFICIENT_PRIVILEGE => denied_for(&old),
            _ => error,
        })?);
        if change.revokes {
            // Revoking on the table also revokes on its columns.
            let (grantor, options) = match &current_role.bound {
                Some(bound) => bound.to_give(&old.rights.own, kind, whole),
                None => (old.rights.own.owner, whole),
            };
            let of_columns = whole.among(options).among(Securable::Column.all());
            for part in new.rights.parts.values_mut() {
                part.owner = old.rights.own.owner;
                change.apply(part, Securable::Column, grantor, of_columns)?;
            }
        }
    }
    for spec in specs.iter().filter(|spec| !spec.columns.is_empty()) {
        let wanted = privilege(spec, Securable::Column)?;
        for name in &spec.columns {
            let id: ColumnId = column(change::as_relation(&old)?, name)?.id;
            let part = new.rights.parts.entry(id.0.into()).or_default();
            part.owner = old.rights.own.owner;
            // A grant option on the table covers its columns.
            let on_table = current_role
                .bound
                .as_ref()
                .map(|bound| bound.to_give(&old.rights.own, kind, wanted));
            if let Some((grantor, _)) = on_table.filter(|(_, options)| options.has(wanted)) {
                change.apply(part, Securable::Column, grantor, wanted)?;
                continue;
            }
            let mut warning =
                change.apply_as(&current_role, part, Securable::Column, name, (wanted, false));
            let held =
                current_role.bound.as_ref().map(|bound| bound.privileges(&old.rights.own, kind));
            if held.is_some_and(|held| !held.among(Securable::Column.all()).is_empty())
                && warning
                    .as_ref()
                    .is_err_and(|error| error.state == SqlState::INSUFFICIENT_PRIVILEGE)
            {
                let how = if change.revokes { "could be revoked" } else { "were granted" };
                let text = format!("no privileges {how} for column \"{name}\"");
                warning = Ok(Some(SqlError::new(SqlState::WARNING, text)));
            }
            notices.extend(warning.map_err(|error| match error.state {
                SqlState::INSUFFICIENT_PRIVILEGE => denied_for(&old),
                _ => error,
            })?);
        }
    }
    let has_grants = |part: &Rights| part.grants.as_ref().is_some_and(|all| !all.is_empty());
    new.rights.parts.retain(|_, part| has_grants(part));
    rights::end_grant(&mut Catalog::of(cx), &old, new)?;
    Ok(notices)
}

/// Resolves the function of a GRANT or REVOKE.
fn granted_routine(
    resolver: &Resolver<'_>,
    kind: RoutineKind,
    name: &RoutineName,
) -> SqlResult<(Descriptor, u32)> {
    resolver.find_visible_routine(kind, name)?.ok_or_else(|| {
        match sql_functions::registry().functions(&name.name.name) {
            [] => resolver.no_routine(kind, name),
            _ => SqlError::unsupported("privileges on built-in functions"),
        }
    })
}

async fn grant_on_routine(
    cx: &mut CatalogEditor<'_>,
    group: TableId,
    oid: u32,
    specs: &[PrivilegeSpec],
    change: &GrantChange,
) -> SqlResult<Option<Notice>> {
    let wanted = (wanted(specs, Securable::Routine)?, is_all(specs));
    let old = rights::begin_grant(cx, group, Some(oid)).await?;
    let mut new = old.clone();
    let current_role = cx.current_role.clone();
    let rights = new.rights.parts.entry(oid).or_default();
    let warning =
        change.apply_as(&current_role, rights, Securable::Routine, old.routine_name(), wanted)?;
    rights::end_grant(&mut Catalog::of(cx), &old, new)?;
    Ok(warning)
}

async fn grant_on_large_objects(
    cx: &mut CatalogEditor<'_>,
    oids: &[u32],
    specs: &[PrivilegeSpec],
    change: &GrantChange,
) -> SqlResult<Vec<Notice>> {
    let kind = Securable::LargeObject;
    let mut notices = Vec::new();
    let wanted = (wanted(specs, kind)?, is_all(specs));
    for oid in oids {
        if let Some(mut seen) = cx.peek_large_object(*oid).await? {
            let before = seen.header.rights.clone();
            let rights = &mut seen.header.rights;
            let role = &cx.current_role;
            let warning = change.apply_as(role, rights, kind, &oid.to_string(), wanted)?;
            if warning.is_some() && *rights == before {
                notices.extend(warning);
                continue;
            }
        }
        let mut object = cx.lock_large_object(*oid).await?;
        let rights = &mut object.header.rights;
        let name = oid.to_string();
        notices.extend(change.apply_as(&cx.current_role, rights, kind, &name, wanted)?);
        object.save(&mut cx.open.txn).await?;
    }
    Ok(notices)
}
