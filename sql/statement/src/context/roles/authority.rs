//! Role resolution, and the privilege checks of statements without a plan.
//!
//! - AUTHORITY-2. The current role follows from the login role, SET SESSION AUTHORIZATION and SET
//!   ROLE. Each statement checks the permission again, so a setting alone grants nothing.
//! - AUTHORITY-3. If only the bootstrap role is involved, nothing is read or checked.
//! - AUTHORITY-4. A session belongs to the OIDs of its roles. A statement has their names in the
//!   roles that it checks its privileges against, and fails if its role has been dropped.

mod renames;

use std::sync::Arc;

use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::rights::{BOOTSTRAP_ROLE, Privileges, Rights, Securable};
use sql_catalog::descriptor::roles::{
    Authority, BOOTSTRAP_NAME, ROLES, Roles, name_of_role, role_of_name,
};
use sql_catalog::descriptor::{
    ColumnId, Descriptor, ObjectDefinition, ObjectKind, TableDescriptor,
};
use sql_catalog::system;
use sql_catalog_store::store::{concurrent_change, roles_now, schema_exists};
use sql_settings::settings::cluster::MAX_CONNECTIONS;
use sql_settings::settings::{ParsedSettings, Settings, is_for_superusers};
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::context::StatementContext;
use crate::engine::SqlEngine;
use renames::Renames;

/// The login identity.
pub struct LoginIdentity {
    name: String,
    role: u32,
    /// The session belongs to a job or a schedule.
    pub(in crate::context) is_unattended: bool,
    /// The session deletes expired rows.
    pub(in crate::context) is_expiry: bool,
    renames: Renames,
}

/// A role that may connect ([`login`]).
#[derive(Clone, Copy, Debug)]
pub struct Login {
    role: u32,
    /// The role bypasses privilege checks.
    pub is_superuser: bool,
    /// The CONNECTION LIMIT of the role and of the database.
    role_limit: Option<u32>,
    database_limit: Option<u32>,
    is_unattended: bool,
    is_expiry: bool,
}

impl Login {
    /// Fails with 42501 if the client's startup options include a setting for superusers.
    pub fn check_startup(&self, options: &[(String, String)]) -> SqlResult<()> {
        if !self.is_superuser
            && let Some((name, _)) = options.iter().find(|(name, _)| is_for_superusers(name))
        {
            return Err(denied(format!("permission denied to set parameter \"{name}\"")));
        }
        Ok(())
    }

    /// Fails with 53300 if the role or the database has reached its limit of sessions on this node.
    pub fn check_limits(&self, engine: &SqlEngine, role: &str, database: &str) -> SqlResult<()> {
        let of_role = || engine.activities.count(|other| other.role == self.role);
        let of_database = || engine.activities.count(|other| other.database.0 == engine.database);
        let of_node = || engine.activities.total() as u64;
        let node_limit = MAX_CONNECTIONS.number(&engine.db.settings().values());
        let (kind, name) = match (self.role_limit, self.database_limit) {
            _ if self.is_superuser => return Ok(()),
            _ if node_limit.is_some_and(|limit| of_node() >= limit) => {
                let text = "remaining connection slots are reserved for superusers";
                return Err(SqlError::new(SqlState::TOO_MANY_CONNECTIONS, text));
            }
            (Some(limit), _) if of_role() >= limit as usize => ("role", role),
            (_, Some(limit)) if of_database() >= limit as usize => ("database", database),
            _ => return Ok(()),
        };
        let text = format!("too many connections for {kind} \"{name}\"");
        Err(SqlError::new(SqlState::TOO_MANY_CONNECTIONS, text))
    }

    /// Creates a login for background work on behalf of `role`.
    pub fn on_behalf_of(role: u32) -> Login {
        Login {
            role,
            is_superuser: false,
            role_limit: None,
            database_limit: None,
            is_unattended: true,
            is_expiry: false,
        }
    }

    /// Creates the login of a row-level TTL job, whose role has written no statement for it.
    pub fn for_expiry(role: u32) -> Login {
        Login { is_expiry: true, ..Login::on_behalf_of(role) }
    }
}

/// A role that overrides the session's, as in a SECURITY DEFINER function.
pub struct Definer {
    /// The role's OID.
    pub role: u32,
    pub(crate) name: String,
    /// See [`super::restricted`]. Nested overrides inherit it.
    pub(in crate::context) is_restricted: bool,
}

/// A statement's login identity and optional definer.
#[derive(Clone, Copy)]
pub struct SessionIdentity<'a> {
    /// The role that logged in.
    pub connected: &'a LoginIdentity,
    /// The role that overrides it, as in a SECURITY DEFINER function.
    pub definer: Option<&'a Definer>,
}

/// The role that a statement is run as.
#[derive(Clone)]
pub struct CurrentRole {
    /// The role's OID.
    pub role: u32,
    /// The role's privileges; `None` for a superuser.
    pub bound: Option<Arc<Authority>>,
}

impl CurrentRole {
    /// Fails with 42501 unless the current role owns the object described by `what`.
    pub fn check_owner(&self, rights: &Rights, what: &str) -> SqlResult<()> {
        match &self.bound {
            Some(bound) if !bound.owns(rights) => Err(denied(format!("must be owner of {what}"))),
            _ => Ok(()),
        }
    }

    /// Fails with 42501 unless the current role owns `table`. DROP separately accepts the schema's
    /// owner.
    pub fn check_owns(&self, table: impl Into<Descriptor>) -> SqlResult<()> {
        let table = &table.into();
        if table.id == ROLES || table.is_routine_group() {
            return Ok(());
        }
        self.check_owner(&table.rights.own, &format!("{} {}", noun(table), name_in_errors(table)))
    }

    /// Fails with 42501 unless the current role has a privilege on a relation.
    pub fn check_may(
        &self,
        table: &TableDescriptor,
        wanted: Privileges,
        columns: &[ColumnId],
    ) -> SqlResult<()> {
        let Some(bound) = &self.bound else { return Ok(()) };
        let columns = columns.iter().copied().collect();
        match bound.may_with_columns(table, wanted, &columns) {
            true => Ok(()),
            false => Err(denied_for(table)),
        }
    }

    /// Fails with 42501 unless the current role may declare a function LEAKPROOF.
    pub fn check_may_declare_leakproof(&self) -> SqlResult<()> {
        match &self.bound {
            Some(_) => Err(denied("only superuser can define a leakproof function")),
            None => Ok(()),
        }
    }

    /// Fails with 42501 unless the current role is a superuser.
    pub fn check_superuser(&self, to: &str) -> SqlResult<()> {
        match &self.bound {
            Some(_) => Err(denied(format!("must be superuser to {to}"))),
            None => Ok(()),
        }
    }
}

impl crate::context::SessionContext<'_> {
    /// Resolves a role name, or fails with 42704.
    pub fn role_named(&self, roles: &Roles, name: &str) -> SqlResult<u32> {
        let bootstrap = self.identity.connected.bootstrap_name();
        role_of_name(Some(roles), bootstrap, name).ok_or_else(|| {
            let text = format!("role \"{name}\" does not exist");
            SqlError::new(SqlState::UNDEFINED_OBJECT, text)
        })
    }

    /// The name of a role.
    pub fn name_of_role(&self, roles: &Roles, oid: u32) -> String {
        let bootstrap = self.identity.connected.bootstrap_name();
        let name = name_of_role(Some(roles), bootstrap, oid);
        name.unwrap_or_else(|| format!("unknown (OID={oid})"))
    }
}

impl LoginIdentity {
    /// Creates the bootstrap role's identity under `name`.
    pub fn first(name: &str) -> Self {
        let name = name.to_owned();
        let renames = Renames::default();
        LoginIdentity {
            name,
            role: BOOTSTRAP_ROLE,
            is_unattended: false,
            is_expiry: false,
            renames,
        }
    }

    /// Creates the identity of a client that another node has admitted.
    pub(in crate::context) fn of_gateway(name: &str, role: u32) -> Self {
        LoginIdentity { role, ..LoginIdentity::first(name) }
    }

    /// Sets the login role.
    pub fn set_role(&mut self, login: Login) {
        self.role = login.role;
        self.is_unattended = login.is_unattended;
        self.is_expiry = login.is_expiry;
    }

    /// True if the session belongs to a job or a schedule.
    pub(crate) fn is_unattended(&self) -> bool {
        self.is_unattended
    }

    /// Returns the login role's OID.
    pub fn role(&self) -> u32 {
        self.role
    }

    /// Returns the login role's name, as the last statement has seen it.
    pub fn name(&self) -> &str {
        self.renames.name_of(|| Some(self.role)).unwrap_or(&self.name)
    }

    /// True if a statement has found a new name for one of the session's roles.
    pub fn has_renames(&self) -> bool {
        !self.renames.is_empty()
    }

    /// Moves the new names into the session's settings, between two statements.
    pub fn adopt_renames(&mut self, settings: &mut Settings) {
        for (role, name) in std::mem::take(&mut self.renames).iter() {
            settings.rename_role(role, name, role == self.role);
            if role == self.role {
                self.name = name.to_owned();
            }
        }
    }

    /// Returns this session's name for the bootstrap role.
    pub fn bootstrap_name(&self) -> &str {
        if self.role == BOOTSTRAP_ROLE { &self.name } else { BOOTSTRAP_NAME }
    }
}

/// Resolves a connection's role and database. Fails, in order, with 28000 if the role cannot log
/// in, errors from [`SqlEngine::of_database`], or 42501 without CONNECT.
#[txn::boxed]
pub async fn login(
    engine: &Arc<SqlEngine>,
    name: &str,
    database: &str,
) -> SqlResult<(Login, Arc<SqlEngine>)> {
    let refused = |text| Err(SqlError::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, text));
    let roles = roles_now(&engine.db).await?.unwrap_or_default();
    let Some(role) = roles.named(name) else {
        return refused(format!("role \"{name}\" does not exist"));
    };
    if !role.options.login {
        return refused(format!("role \"{name}\" is not permitted to log in"));
    }
    let role = role.oid;
    let engine = engine.of_database(database).await?;
    let roles = match &engine.presence {
        Some(presence) => roles.seen_from(&presence.database),
        None => roles,
    };
    let authority = roles.authority(role);
    if !authority.privileges(&roles.database, Securable::Database).has(Privileges::CONNECT) {
        let text = format!("permission denied for database \"{database}\"");
        return Err(denied(text).detail("User does not have CONNECT privilege."));
    }
    let login = Login {
        role,
        is_superuser: authority.is_superuser,
        role_limit: roles.logins.of_role(role).connection_limit,
        database_limit: roles.logins.database_limits.get(&engine.database).copied(),
        is_unattended: false,
        is_expiry: false,
    };
    Ok((login, engine))
}

impl SessionIdentity<'_> {
    /// Returns `current_user`.
    pub fn name<'n>(&'n self, present: &'n ParsedSettings) -> &'n str {
        self.definer.map_or_else(|| self.outer_name(present), |definer| &definer.name)
    }

    /// Returns `current_user` outside all SECURITY DEFINER functions.
    pub fn outer_name<'n>(&'n self, present: &'n ParsedSettings) -> &'n str {
        match &present.role {
            Some(name) => self.latest_name(present, "role", name),
            None => self.session_name(present),
        }
    }

    /// Returns `session_user`.
    pub fn session_name<'n>(&'n self, present: &'n ParsedSettings) -> &'n str {
        match &present.session_role {
            Some(name) => self.latest_name(present, "session_authorization", name),
            None => self.connected.name(),
        }
    }

    fn latest_name<'n>(&'n self, present: &ParsedSettings, key: &str, name: &'n str) -> &'n str {
        self.connected.renames.name_of(|| present.role_ids.get(key)).unwrap_or(name)
    }

    /// Returns whether only the bootstrap role is involved (AUTHORITY-3).
    pub(crate) fn is_first(&self, present: &ParsedSettings) -> bool {
        self.connected.role == BOOTSTRAP_ROLE
            && self.definer.is_none_or(|it| it.role == BOOTSTRAP_ROLE && !it.is_restricted)
            && present.role.is_none()
            && present.session_role.is_none()
    }
}

/// Returns an insufficient privilege error (42501).
pub fn denied(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, text)
}

/// Returns PostgreSQL's 42501 error for an object.
pub fn denied_for(object: impl Into<Descriptor>) -> SqlError {
    let object = object.into();
    denied(format!("permission denied for {} {}", noun(&object), name_in_errors(&object)))
}

/// Returns the object kind for privilege errors.
pub fn noun(table: &Descriptor) -> &'static str {
    match table.object_kind() {
        ObjectKind::Sequence => "sequence",
        ObjectKind::View => "view",
        ObjectKind::Table if table.relation().is_some_and(|table| system::is_view(table)) => "view",
        ObjectKind::MaterializedView => "materialized view",
        ObjectKind::Type => "type",
        ObjectKind::Routines => table.routine_noun(),
        ObjectKind::EventTrigger => "event trigger",
        ObjectKind::Collation => "collation",
        ObjectKind::Unscoped => "cast",
        ObjectKind::SearchConfiguration => "text search configuration",
        ObjectKind::SearchDictionary => "text search dictionary",
        ObjectKind::Extension => "extension",
        ObjectKind::Statistics => "statistics object",
        ObjectKind::Table | ObjectKind::Index | ObjectKind::Schema => "table",
    }
}

/// Returns an object's name as error messages show it.
pub fn name_in_errors(table: &Descriptor) -> &str {
    match table.definition() {
        Some(ObjectDefinition::Routines(_)) => table.routine_name(),
        _ if let Some((name, _)) = table.event_trigger() => name,
        Some(ObjectDefinition::Collation(collation)) => &collation.def.name,
        Some(ObjectDefinition::Extension(extension, _)) => extension.name(),
        Some(ObjectDefinition::TextSearch(_)) => table.search_object().map_or("", |(name, _)| name),
        _ => table.statistics_object().map_or(table.name.as_str(), |(name, _)| name),
    }
}

impl StatementContext<'_> {
    /// The descriptor that has the roles, if there is one.
    #[txn::boxed]
    pub async fn roles(&mut self) -> SqlResult<Option<Descriptor>> {
        if self.open.past().is_none() {
            return self.open.catalog.roles(&mut self.open.txn).await;
        }
        let roles = self.open.catalog.committed_descriptor(&self.open.txn, ROLES).await?;
        Ok(match &self.session.engine.presence {
            Some(presence) => roles.map(|roles| presence.seen(roles)),
            None => roles,
        })
    }

    /// Updates the roles descriptor, which also holds schema and database privileges. Locks only
    /// what `change` has changed, so a privilege check in it precedes all locks.
    pub async fn change_roles<T>(
        &mut self,
        change: impl FnOnce(&mut Roles) -> SqlResult<T>,
    ) -> SqlResult<T> {
        let stored = self.roles().await?;
        let open = &mut *self.open;
        let mut roles = open.catalog.roles_of(stored.as_ref());
        let done = change(&mut roles)?;
        Box::pin(open.catalog.change_roles(&mut open.txn, self.schema_locks, roles)).await?;
        Ok(done)
    }

    /// Returns the schemas in which DDL looks up a name. A schema without USAGE is skipped on the
    /// search path, and is an error in a qualified name.
    #[txn::boxed]
    pub async fn schemas_for(&mut self, name: &sql_parse::Name) -> SqlResult<Vec<String>> {
        let schemas = self.session.settings.present().schemas_of(name);
        let Some(bound) = self.current_role.bound.clone() else { return Ok(schemas) };
        let mut usable = Vec::new();
        for schema in schemas {
            if Box::pin(self.has_on_schema(&schema, Privileges::USAGE, &bound)).await?
                || self.open.catalog.schema(&mut self.open.txn, &schema).await?.is_none()
            {
                usable.push(schema);
            } else if name.schema.is_some() {
                return Err(denied(format!("permission denied for schema {schema}")));
            }
        }
        Ok(usable)
    }

    /// Resolves and authorizes the current role (AUTHORITY-2).
    #[txn::boxed]
    pub async fn current_role(&mut self) -> SqlResult<CurrentRole> {
        let connected = self.session.identity.connected.role;
        let present = self.session.settings.present();
        if self.session.identity.is_first(present) {
            return Ok(CurrentRole { role: BOOTSTRAP_ROLE, bound: None });
        }
        let table = self.roles().await?;
        let none = Roles::default();
        let roles = table.as_ref().and_then(|table| table.roles()).unwrap_or(&none);
        let limits = &self.session.engine.limits;
        if let Some(table) = table.as_ref().filter(|table| limits.is_behind(table.version))
            && !self.open.catalog.is_changed(ROLES)
        {
            limits.adopt(table.version, roles);
        }
        self.follow_renames(roles).await?;
        let named = |cx: &Self, key: &str, name: &str| -> SqlResult<u32> {
            if let Some(role) = present.role_ids.get(key) {
                return Ok(role);
            }
            let found = cx.session.role_named(roles, name);
            let state = SqlState::INVALID_PARAMETER_VALUE;
            let role = found.map_err(|error| SqlError { state, ..error })?;
            present.role_ids.keep(key, role);
            Ok(role)
        };
        let session = match &present.session_role {
            None => connected,
            Some(name) => {
                let session = named(self, "session_authorization", name)?;
                if session != connected && !roles.authority(connected).is_superuser {
                    return Err(denied("permission denied to set session authorization"));
                }
                session
            }
        };
        let current = match &present.role {
            None => session,
            Some(name) => {
                let current = named(self, "role", name)?;
                if !roles.authority(session).may_become(current) {
                    return Err(denied(format!("permission denied to set role \"{name}\"")));
                }
                current
            }
        };
        let role = self.session.identity.definer.map_or(current, |definer| definer.role);
        let authority = roles.authority(role);
        let bound = (!authority.is_superuser).then(|| Arc::new(authority));
        Ok(CurrentRole { role, bound })
    }

    /// Gives the session's roles the names that they have in `roles` (AUTHORITY-4).
    pub(in crate::context) async fn follow_renames(&mut self, roles: &Roles) -> SqlResult<()> {
        let engine = self.session.engine;
        let settings = self.session.settings;
        let present = settings.present();
        let connected = self.session.identity.connected;
        let identity = SessionIdentity { connected, definer: None };
        let before = identity.name(present);
        let id_of = |key: &str, is_set: bool| present.role_ids.get(key).filter(|_| is_set);
        for (role, name) in [
            (Some(connected.role), connected.name()),
            (
                id_of("session_authorization", present.session_role.is_some()),
                identity.session_name(present),
            ),
            (id_of("role", present.role.is_some()), before),
        ] {
            // The other roles can be neither renamed nor dropped.
            let Some(role) = role.filter(|role| *role >= FIRST_USER_OID) else { continue };
            match roles.role(role) {
                Some(known) if known.name == name => {}
                Some(known) => {
                    connected.renames.push(role, &known.name);
                }
                // A job must still be able to end or revert.
                None if connected.is_unattended => {}
                None => {
                    let text = format!("role \"{name}\" of this session has been dropped");
                    return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, text));
                }
            }
        }
        let after = identity.name(present);
        if before == after || connected.is_unattended {
            return Ok(());
        }
        // The search path is still that of the old name, until the statement is run again.
        if settings.get("search_path").is_some_and(|path| path.contains("$user")) {
            for name in [before, after] {
                if Box::pin(schema_exists(&engine.db, engine.database, name)).await? {
                    return Err(concurrent_change());
                }
            }
        }
        Ok(())
    }

    /// Returns a role's privileges, or `None` for a superuser.
    pub(in crate::context) async fn bounds_of(
        &mut self,
        role: u32,
    ) -> SqlResult<Option<Arc<Authority>>> {
        if role == BOOTSTRAP_ROLE {
            return Ok(None);
        }
        let table = self.roles().await?;
        let roles = table.as_ref().and_then(|table| table.roles());
        let authority = roles.map(|roles| roles.authority(role));
        Ok(authority.filter(|authority| !authority.is_superuser).map(Arc::new))
    }

    /// 42501 unless a role has a privilege on a schema.
    pub(in crate::context) async fn check_schema(
        &mut self,
        name: &str,
        wanted: Privileges,
        authority: &Authority,
    ) -> SqlResult<()> {
        match self.has_on_schema(name, wanted, authority).await? {
            true => Ok(()),
            false => Err(denied(format!("permission denied for schema {name}"))),
        }
    }

    pub(in crate::context) async fn has_on_schema(
        &mut self,
        name: &str,
        wanted: Privileges,
        authority: &Authority,
    ) -> SqlResult<bool> {
        if system::is_temporary_schema(name) {
            return Ok(true);
        }
        let table = self.roles().await?;
        let roles = table.as_ref().and_then(|table| table.roles());
        let rights = roles.map_or_else(|| Roles::default().schema(name), |r| r.schema(name));
        Ok(authority.privileges(&rights, Securable::Schema).has(wanted))
    }

    /// Fails with 42501 unless the current role has CREATE on `schema`.
    #[txn::boxed]
    pub async fn check_may_create(&mut self, schema: &str) -> SqlResult<()> {
        match self.current_role.bound.clone() {
            Some(bound) => self.check_schema(schema, Privileges::CREATE, &bound).await,
            None => Ok(()),
        }
    }

    /// Borrows the context to run statements as `role`, or as the current role if none is given.
    pub fn as_role<'w>(&'w mut self, role: Option<&'w Definer>) -> StatementContext<'w> {
        let mut cx = self.with_settings(self.session.settings);
        cx.session.identity.definer = role.or(cx.session.identity.definer);
        cx
    }

    /// Returns the owner of a table, or none if the session is the bootstrap role and owns it.
    #[txn::boxed]
    pub async fn owner_of(&mut self, table: &TableDescriptor) -> SqlResult<Option<Definer>> {
        match table.rights.own.owner {
            BOOTSTRAP_ROLE if self.session.identity.is_first(self.session.settings.present()) => {
                Ok(None)
            }
            owner => self.definer(owner).await.map(Some),
        }
    }

    /// Returns the identity for statements that run with the privileges of `role`.
    #[txn::boxed]
    pub async fn definer(&mut self, role: u32) -> SqlResult<Definer> {
        // A cluster without other roles has no descriptor to lease, so each read is a request.
        let is_first = self.session.identity.is_first(self.session.settings.present());
        let table = if is_first && role == BOOTSTRAP_ROLE { None } else { self.roles().await? };
        let none = Roles::default();
        let roles = table.as_ref().and_then(|table| table.roles()).unwrap_or(&none);
        let is_restricted = self.session.identity.definer.is_some_and(|outer| outer.is_restricted);
        Ok(Definer { role, name: self.session.name_of_role(roles, role), is_restricted })
    }
}
