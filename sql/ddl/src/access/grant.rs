//! GRANT, REVOKE, and ALTER DEFAULT PRIVILEGES.

use sql_catalog::descriptor::rights::{EVERYBODY, Privileges, Rights, Securable};
use sql_catalog::descriptor::roles::{DefaultRights, Roles};
use sql_catalog::descriptor::{ColumnId, DescriptorKind, TableDescriptor, TableId};
use sql_catalog::system;
use sql_exec::sink::Notice;
use sql_parse::{
    DefaultPrivileges, Grant, GrantSpec, GrantSubject, GrantTarget, Name, PrivilegeSpec, Revoke,
    RoleSpec,
};
use sql_statement::context::authority::{CurrentRole, denied, denied_for};
use sql_statement::context::{FIRST_USER_ID, large_objects, undefined};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;
use txn::version::Gate;

use super::role;
use crate::changer::{Done, Run, SchemaChanger};
use crate::columns::column;
use crate::errors::{no_schema, notice, undefined_object};

impl Run for Grant {
    const NAME: &str = "GRANT";

    async fn run(&self, changer: &mut SchemaChanger<'_>) -> SqlResult<Done> {
        give(changer, &self.0, false).await
    }
}

impl Run for Revoke {
    const NAME: &str = "REVOKE";

    async fn run(&self, changer: &mut SchemaChanger<'_>) -> SqlResult<Done> {
        give(changer, &self.0, true).await
    }
}

impl Run for DefaultPrivileges {
    const NAME: &str = "ALTER DEFAULT PRIVILEGES";

    async fn run(&self, changer: &mut SchemaChanger<'_>) -> SqlResult<Done> {
        let kind = match self.on.as_str() {
            "TABLES" => Securable::Table,
            "SEQUENCES" => Securable::Sequence,
            "FUNCTIONS" => Securable::Routine,
            "TYPES" => Securable::Type,
            "SCHEMAS" => {
                let text = format!("default privileges on {}", self.on);
                return Err(SqlError::unsupported(text));
            }
            _ => return Err(SqlError::new(SqlState::SYNTAX_ERROR, "syntax error")),
        };
        let wanted = wanted(&self.privileges, kind)?;
        let giving = giving(changer, &self.roles, self.revokes, self.option, false).await?;
        if let Some(skipped) = skip_before_upgrade(changer, kind, &giving)? {
            return Ok((Self::NAME.into(), vec![skipped]));
        }
        let mut makers = Vec::new();
        for maker in &self.makers {
            let role = changer.role_of(maker).await?;
            changer.check_may_become(role, maker).await?;
            makers.push(role);
        }
        if makers.is_empty() {
            makers.push(changer.cx.current_role.role);
        }
        let mut schemas: Vec<Option<String>> = Vec::new();
        for schema in &self.schemas {
            let open = &mut *changer.cx.open;
            if open.catalog.schema(&mut open.txn, schema).await?.is_none() {
                return Err(no_schema(schema));
            }
            schemas.push(Some(schema.clone()));
        }
        if schemas.is_empty() {
            schemas.push(None);
        }
        changer
            .change_roles(|roles| {
                for role in makers {
                    for schema in &schemas {
                        change_default(roles, role, schema.as_deref(), kind, wanted, &giving)?;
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
    giving: &GrantChange,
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
    giving.apply(&mut rights, kind, role, wanted)?;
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
            None => (rights.owner, kind.all()),
            Some(bound) => bound.to_give(rights, kind, wanted),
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
        let told = match () {
            () if given.is_empty() => Some(format!("no privileges {how} for \"{name}\"")),
            () if !is_all && given != wanted => {
                Some(format!("not all privileges {how} for \"{name}\""))
            }
            () => None,
        };
        if !given.is_empty() {
            self.apply(rights, kind, grantor, given)?;
        }
        Ok(told.map(|text| SqlError::new(SqlState::WARNING, text)))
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
        let text = format!("unrecognized privilege type \"{}\"", spec.word.to_lowercase());
        SqlError::new(SqlState::SYNTAX_ERROR, text)
    })?;
    if !kind.all().has(found) {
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

async fn giving(
    changer: &mut SchemaChanger<'_>,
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
            spec => changer.role_of(spec).await?,
        });
    }
    Ok(GrantChange { roles, revokes, option, cascade })
}

/// GRANT, and REVOKE.
async fn give(
    changer: &mut SchemaChanger<'_>,
    granting: &GrantSpec,
    revokes: bool,
) -> SqlResult<Done> {
    let grantor = match &granting.by {
        Some(by) => changer.role_of(by).await?,
        None => changer.cx.current_role.role,
    };
    // A restore by a superuser names the original grantor of each membership.
    let may_name_grantor =
        matches!(granting.what, GrantSubject::Roles(_)) && changer.cx.current_role.bound.is_none();
    if grantor != changer.cx.current_role.role && (revokes || !may_name_grantor) {
        let text = "grantor must be current user";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
    }
    let (specs, on) = match &granting.what {
        GrantSubject::Roles(names) => {
            let mut of = Vec::new();
            for name in names {
                of.push(changer.role_of(&RoleSpec::Named(name.clone())).await?);
            }
            let mut members = Vec::new();
            for spec in &granting.roles {
                members.push(changer.role_of(spec).await?);
            }
            let (option, inherit) = (granting.option, granting.inherit);
            let change = role::MemberChange { revokes, option, inherit, grantor };
            let notices = role::change_members(changer, &of, &members, change).await?;
            let tag = if revokes { "REVOKE ROLE" } else { "GRANT ROLE" };
            return Ok((tag.into(), notices));
        }
        GrantSubject::Privileges(specs, on) => (specs, on),
    };
    let (roles, option, cascade) = (&granting.roles, granting.option, granting.cascade);
    let giving = giving(changer, roles, revokes, option, cascade).await?;
    let (mut notices, mark) = (Vec::new(), changer.cx.open.catalog.mark_locks());
    match on {
        GrantTarget::Relations(names, is_sequence) => {
            for name in names {
                let id = granted_relation(changer, name, *is_sequence).await?;
                notices.extend(give_on_relation(changer, id, specs, &giving).await?);
            }
        }
        GrantTarget::AllIn(kind, schemas) => {
            for schema in schemas {
                let open = &mut *changer.cx.open;
                if open.catalog.schema(&mut open.txn, schema).await?.is_none() {
                    return Err(no_schema(schema));
                }
                for table in changer.tables_of_schema(schema).await? {
                    let is_wanted = match table.kind {
                        DescriptorKind::Routines(_)
                        | DescriptorKind::Collation(_)
                        | DescriptorKind::TextSearch(_)
                        | DescriptorKind::Statistics(_)
                        | DescriptorKind::Extension(_) => false,
                        DescriptorKind::Sequence(_) => kind == "SEQUENCES",
                        DescriptorKind::Type(_) => false,
                        _ => kind == "TABLES",
                    };
                    if is_wanted {
                        notices.extend(give_on_relation(changer, table.id, specs, &giving).await?);
                    }
                    let is_kind = |is_procedure: bool| match kind.as_str() {
                        "FUNCTIONS" => !is_procedure,
                        "PROCEDURES" => is_procedure,
                        "ROUTINES" => true,
                        _ => false,
                    };
                    let all = table.routines().iter().filter(|own| is_kind(own.is_procedure));
                    for oid in all.map(|own| own.oid).collect::<Vec<_>>() {
                        let told = give_on_routine(changer, table.id, oid, specs, &giving).await?;
                        notices.extend(told);
                    }
                }
            }
        }
        GrantTarget::Routines(kind, names) => {
            for name in names {
                match changer.find_routine(*kind, name).await? {
                    Some((group, oid)) => {
                        let told = give_on_routine(changer, group.id, oid, specs, &giving).await?;
                        notices.extend(told);
                    }
                    None if !sql_functions::registry().functions(&name.name.name).is_empty() => {
                        let text = "privileges on built-in functions";
                        return Err(SqlError::unsupported(text));
                    }
                    None => return Err(changer.no_routine(*kind, name).await),
                }
            }
        }
        GrantTarget::Schemas(names) => {
            let wanted = (wanted(specs, Securable::Schema)?, is_all(specs));
            for name in names {
                let open = &mut *changer.cx.open;
                if open.catalog.schema(&mut open.txn, name).await?.is_none() {
                    return Err(no_schema(name));
                }
                let current_role = changer.cx.current_role.clone();
                let told = changer.change_roles(|roles| {
                    let mut rights = roles.schema(name);
                    let kind = Securable::Schema;
                    let told = giving.apply_as(&current_role, &mut rights, kind, name, wanted)?;
                    roles.set_schema(name, rights);
                    Ok(told)
                });
                notices.extend(told.await?);
            }
        }
        GrantTarget::Types(names) => {
            for name in names {
                notices.extend(give_on_type(changer, name, specs, &giving).await?);
            }
        }
        GrantTarget::Languages(names) => {
            for name in names {
                notices.extend(give_on_language(changer, name, specs, &giving).await?);
            }
        }
        GrantTarget::LargeObjects(oids) => {
            notices = give_on_large_objects(changer, oids, specs, &giving).await?
        }
        GrantTarget::Databases(names) => {
            let wanted = (wanted(specs, Securable::Database)?, is_all(specs));
            for name in names {
                let (database, current_role) =
                    (changer.database_named(name).await?, changer.cx.current_role.clone());
                let told = changer.change_rights_of(&database, |rights| {
                    giving.apply_as(&current_role, rights, Securable::Database, name, wanted)
                });
                notices.extend(told.await?);
            }
        }
    }
    // A role without a grant option only gets a warning. It must not keep the leases that resolving
    // the names took, or it would delay the owner's schema changes.
    let open = &mut *changer.cx.open;
    if !notices.is_empty() && !open.catalog.is_changing() {
        open.catalog.release_leases(&mut open.txn, mark);
    }
    Ok(((if revokes { "REVOKE" } else { "GRANT" }).into(), notices))
}

/// Nodes of cluster version 2 let all roles use all types and languages. Until the upgrade is
/// finalized, this refuses a change that would end that, and returns a notice for any other.
fn skip_before_upgrade(
    changer: &SchemaChanger<'_>,
    kind: Securable,
    giving: &GrantChange,
) -> SqlResult<Option<Notice>> {
    let gate = changer.cx.session.engine.env.version.require(Gate::ObjectGrants);
    let (Securable::Type | Securable::Language, Err(closed)) = (kind, gate) else {
        return Ok(None);
    };
    if giving.revokes && giving.roles.contains(&EVERYBODY) {
        return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, closed.to_string()));
    }
    let text = format!("no privileges changed: all roles may use every {}", kind.noun());
    Ok(Some(notice(text).detail(closed.to_string())))
}

async fn give_on_type(
    changer: &mut SchemaChanger<'_>,
    name: &Name,
    specs: &[PrivilegeSpec],
    giving: &GrantChange,
) -> SqlResult<Option<Notice>> {
    let Some(found) = changer.find_type(name).await? else {
        if SqlType::from_name(&name.name).is_some() || changer.cx.find_table(name).await?.is_some()
        {
            return Err(SqlError::unsupported("privileges on built-in types and on row types"));
        }
        return Err(undefined_object(format!("type \"{}\" does not exist", name.name)));
    };
    let (kind, role) = (Securable::Type, changer.cx.current_role.clone());
    let wanted = (wanted(specs, kind)?, is_all(specs));
    if let Some(skipped) = skip_before_upgrade(changer, kind, giving)? {
        return Ok(Some(skipped));
    }
    // A role that can change nothing must not take the lock.
    let mut rights = found.rights.own.clone();
    let told = giving.apply_as(&role, &mut rights, kind, &found.name, wanted)?;
    if rights == found.rights.own && role.bound.as_ref().is_some_and(|it| !it.owns(&rights)) {
        return Ok(told);
    }
    let old = changer.cx.follow_change(found.id).await?;
    let mut new: TableDescriptor = (*old).clone();
    let told = giving.apply_as(&role, &mut new.rights.own, kind, &old.name, wanted)?;
    if new.rights != old.rights {
        changer.put_table(&old, new)?;
    }
    Ok(told)
}

async fn give_on_language(
    changer: &mut SchemaChanger<'_>,
    name: &str,
    specs: &[PrivilegeSpec],
    giving: &GrantChange,
) -> SqlResult<Option<Notice>> {
    let (kind, role) = (Securable::Language, changer.cx.current_role.clone());
    match name {
        "sql" | "plpgsql" => {}
        "c" | "internal" => {
            let text = format!("language \"{name}\" is not trusted");
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
        }
        _ => return Err(undefined_object(format!("language \"{name}\" does not exist"))),
    }
    let wanted = (wanted(specs, kind)?, is_all(specs));
    if let Some(skipped) = skip_before_upgrade(changer, kind, giving)? {
        return Ok(Some(skipped));
    }
    let changed = changer.change_roles(|roles| {
        let mut rights = roles.language(name);
        let told = giving.apply_as(&role, &mut rights, kind, name, wanted)?;
        if rights.grants.is_some() {
            roles.languages.insert(name.to_owned(), rights);
        }
        Ok(told)
    });
    changed.await
}

async fn granted_relation(
    changer: &mut SchemaChanger<'_>,
    name: &Name,
    is_sequence: bool,
) -> SqlResult<TableId> {
    let found = changer.cx.find_table(name).await?;
    let Some(table) = found else {
        if let Some(object) = changer.cx.find_object(name).await? {
            let text = format!("\"{}\" is {}", name.name, object.kind.noun());
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
        }
        return Err(undefined(name));
    };
    if table.id.0 < FIRST_USER_ID || system::is_virtual_schema(&table.schema) {
        return Err(SqlError::unsupported("privileges on system tables"));
    }
    if is_sequence && table.sequence().is_none() {
        let text = format!("\"{}\" is not a sequence", table.name);
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
    }
    Ok(table.id)
}

async fn give_on_relation(
    changer: &mut SchemaChanger<'_>,
    id: TableId,
    specs: &[PrivilegeSpec],
    giving: &GrantChange,
) -> SqlResult<Vec<Notice>> {
    let old = changer.begin_grant(id, None).await?;
    let kind = old.securable();
    let current_role = changer.cx.current_role.clone();
    let mut new: TableDescriptor = (*old).clone();
    let mut notices = Vec::new();
    let whole = wanted(specs, kind)?;
    if !whole.is_empty() {
        let rights = &mut new.rights.own;
        let wanted = (whole, is_all(specs));
        let told = giving.apply_as(&current_role, rights, kind, &old.name, wanted);
        // Name the specific relation kind in the error.
        notices.extend(told.map_err(|error| match error.state {
            SqlState::INSUFFICIENT_PRIVILEGE => denied_for(&old),
            _ => error,
        })?);
        if giving.revokes {
            // Revoking on the table also revokes on its columns.
            let (grantor, options) = match &current_role.bound {
                Some(bound) => bound.to_give(&old.rights.own, kind, whole),
                None => (old.rights.own.owner, whole),
            };
            let of_columns = whole.among(options).among(Securable::Column.all());
            for part in new.rights.parts.values_mut() {
                part.owner = old.rights.own.owner;
                giving.apply(part, Securable::Column, grantor, of_columns)?;
            }
        }
    }
    for spec in specs.iter().filter(|spec| !spec.columns.is_empty()) {
        let wanted = privilege(spec, Securable::Column)?;
        for name in &spec.columns {
            let id: ColumnId = column(&old, name)?.id;
            let part = new.rights.parts.entry(id.0.into()).or_default();
            part.owner = old.rights.own.owner;
            // A grant option on the table covers its columns.
            let on_table = current_role
                .bound
                .as_ref()
                .map(|bound| bound.to_give(&old.rights.own, kind, wanted));
            if let Some((grantor, _)) = on_table.filter(|(_, options)| options.has(wanted)) {
                giving.apply(part, Securable::Column, grantor, wanted)?;
                continue;
            }
            let mut told =
                giving.apply_as(&current_role, part, Securable::Column, name, (wanted, false));
            let held =
                current_role.bound.as_ref().map(|bound| bound.privileges(&old.rights.own, kind));
            if held.is_some_and(|held| !held.among(Securable::Column.all()).is_empty())
                && told.as_ref().is_err_and(|error| error.state == SqlState::INSUFFICIENT_PRIVILEGE)
            {
                let how = if giving.revokes { "could be revoked" } else { "were granted" };
                let text = format!("no privileges {how} for column \"{name}\"");
                told = Ok(Some(SqlError::new(SqlState::WARNING, text)));
            }
            notices.extend(told.map_err(|error| match error.state {
                SqlState::INSUFFICIENT_PRIVILEGE => denied_for(&old),
                _ => error,
            })?);
        }
    }
    let is_said = |part: &Rights| part.grants.as_ref().is_some_and(|all| !all.is_empty());
    new.rights.parts.retain(|_, part| is_said(part));
    changer.end_grant(&old, new)?;
    Ok(notices)
}

async fn give_on_routine(
    changer: &mut SchemaChanger<'_>,
    group: TableId,
    oid: u32,
    specs: &[PrivilegeSpec],
    giving: &GrantChange,
) -> SqlResult<Option<Notice>> {
    let wanted = (wanted(specs, Securable::Routine)?, is_all(specs));
    let old = changer.begin_grant(group, Some(oid)).await?;
    let mut new: TableDescriptor = (*old).clone();
    let current_role = changer.cx.current_role.clone();
    let rights = new.rights.parts.entry(oid).or_default();
    let told =
        giving.apply_as(&current_role, rights, Securable::Routine, old.routine_name(), wanted)?;
    changer.end_grant(&old, new)?;
    Ok(told)
}

async fn give_on_large_objects(
    changer: &mut SchemaChanger<'_>,
    oids: &[u32],
    specs: &[PrivilegeSpec],
    giving: &GrantChange,
) -> SqlResult<Vec<Notice>> {
    let (kind, mut notices) = (Securable::LargeObject, Vec::new());
    let wanted = (wanted(specs, kind)?, is_all(specs));
    for oid in oids {
        if let Some(mut seen) = large_objects::before_lock(&mut changer.cx, *oid).await? {
            let (before, rights) = (seen.header.rights.clone(), &mut seen.header.rights);
            let role = &changer.cx.current_role;
            let told = giving.apply_as(role, rights, kind, &oid.to_string(), wanted)?;
            if told.is_some() && *rights == before {
                notices.extend(told);
                continue;
            }
        }
        let mut object = large_objects::lock(&mut changer.cx, *oid).await?;
        let (rights, name) = (&mut object.header.rights, oid.to_string());
        notices.extend(giving.apply_as(&changer.cx.current_role, rights, kind, &name, wanted)?);
        object.save(&mut changer.cx.open.txn).await?;
    }
    Ok(notices)
}
