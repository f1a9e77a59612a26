//! Roles, memberships and effective privileges.
//!
//! - DESCRIPTOR-ROLES-1. One descriptor ([`ROLES`]) holds roles, memberships, and schema and
//!   database privileges. Sessions lease it, so a revocation is in effect once it commits.
//! - DESCRIPTOR-ROLES-2. With INHERIT, a role has the privileges of the roles it belongs to. It can
//!   always SET ROLE to them. A superuser has all privileges.
//! - DESCRIPTOR-ROLES-3. The bootstrap role is not stored, except for its login settings.
//! - DESCRIPTOR-ROLES-4. A session views the descriptor relative to its database
//!   ([`Roles::seen_from`]). Other databases' entries are in `elsewhere`.

use std::collections::{BTreeMap, BTreeSet};

use super::database::{Database, DatabaseId};
use super::list::List;
use super::logins::Logins;
use super::rights::{BOOTSTRAP_ROLE, EVERYBODY, Grant, Privileges, Rights, Securable};
use super::{ColumnId, Descriptor, ObjectDefinition, TableDescriptor, TableId};

/// The ID of the roles descriptor: the OID of `pg_authid`.
pub const ROLES: TableId = TableId(1_260);

/// The role that owns schema `public`. It represents the database owner.
pub const DATABASE_OWNER: u32 = 6_171;

/// The role for monitoring tools. It is a member of [`READ_ALL_STATS`].
pub const MONITOR: u32 = 3_373;

/// The role that sees the sessions and statements of all roles.
pub const READ_ALL_STATS: u32 = 3_375;

/// The role that may cancel and terminate all sessions but those of superusers.
pub const SIGNAL_BACKEND: u32 = 4_200;

/// The role that may read all tables, views and sequences, and use all schemas.
pub const READ_ALL_DATA: u32 = 6_181;

/// The role that may insert, update and delete in all tables, and use all schemas.
pub const WRITE_ALL_DATA: u32 = 6_182;

/// The roles that exist without being stored, apart from the bootstrap role.
pub const PREDEFINED: [(u32, &str); 6] = [
    (DATABASE_OWNER, "pg_database_owner"),
    (READ_ALL_DATA, "pg_read_all_data"),
    (WRITE_ALL_DATA, "pg_write_all_data"),
    (MONITOR, "pg_monitor"),
    (READ_ALL_STATS, "pg_read_all_stats"),
    (SIGNAL_BACKEND, "pg_signal_backend"),
];

/// Returns the name of a role in [`PREDEFINED`].
pub fn predefined_name(oid: u32) -> Option<&'static str> {
    PREDEFINED.iter().find(|(known, _)| *known == oid).map(|(_, name)| *name)
}

/// The OIDs and names of the languages.
pub const LANGUAGES: [(u32, &str); 3] = [(12, "internal"), (14, "sql"), (13_541, "plpgsql")];

/// The bootstrap role's name, as seen by other roles.
pub const BOOTSTRAP_NAME: &str = "root";

/// Role attributes, which are independent of grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoleOptions {
    /// SUPERUSER.
    pub superuser: bool,
    /// INHERIT.
    pub inherit: bool,
    /// CREATEROLE.
    pub create_role: bool,
    /// CREATEDB.
    pub create_db: bool,
    /// LOGIN.
    pub login: bool,
    /// REPLICATION.
    pub replication: bool,
    /// BYPASSRLS.
    pub bypass_rls: bool,
}

/// A role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Role {
    /// The role's OID.
    pub oid: u32,
    /// The role name.
    pub name: String,
    /// The role attributes.
    pub options: RoleOptions,
}

/// A role membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Membership {
    /// The granted role.
    pub role: u32,
    /// The member.
    pub member: u32,
    /// The role that granted the membership.
    pub grantor: u32,
    /// WITH ADMIN OPTION.
    pub admin: bool,
}

/// An ALTER DEFAULT PRIVILEGES entry: the ACL for objects that a role creates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DefaultRights {
    /// The role.
    pub role: u32,
    /// The schema, or `None` for all.
    pub schema: Option<String>,
    /// The object class.
    pub kind: Securable,
    /// Added to the defaults if `schema` is set; otherwise replaces them.
    pub grants: Vec<Grant>,
}

/// The default of a setting for new sessions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredSetting {
    /// The database that it applies to, or none for all.
    pub database: Option<DatabaseId>,
    /// The login role that it applies to, or none for all.
    pub role: Option<u32>,
    /// The setting, as SHOW spells it.
    pub name: String,
    /// The value as it was written.
    pub value: String,
}

/// The contents of the roles descriptor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roles {
    /// The roles.
    pub roles: List<Role>,
    /// Role memberships.
    pub members: List<Membership>,
    /// Schemas with a non-default owner or ACL, by name.
    pub schemas: List<(String, Rights)>,
    /// The database's owner and ACL.
    pub database: Rights,
    /// Default privileges for new objects.
    pub defaults: List<DefaultRights>,
    /// Languages with a non-default ACL, by name.
    pub languages: BTreeMap<String, Rights>,
    /// The database that the previous four fields describe (DESCRIPTOR-ROLES-4).
    pub here: DatabaseId,
    /// Explicit entries for other databases.
    pub elsewhere: BTreeMap<DatabaseId, DatabaseRights>,
    /// The defaults of settings, for all roles and databases.
    pub settings: List<StoredSetting>,
    /// Passwords, connection limits and access rules.
    pub logins: Logins,
}

/// One database's privileges. Mirrors the fields of [`Roles`] with the same names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DatabaseRights {
    /// Schema owners and ACLs.
    pub schemas: List<(String, Rights)>,
    /// The database's owner and ACL.
    pub database: Rights,
    /// Default privileges for new objects.
    pub defaults: List<DefaultRights>,
    /// Language ACLs.
    pub languages: BTreeMap<String, Rights>,
}

impl Roles {
    /// Returns a copy with `database` as the current database (DESCRIPTOR-ROLES-4).
    pub fn seen_from(&self, database: &Database) -> Roles {
        let mut roles = self.clone();
        if database.id == self.here {
            return roles;
        }
        let there = roles.elsewhere.remove(&database.id);
        let DatabaseRights { schemas, database: own, defaults, languages } =
            there.unwrap_or_else(|| DatabaseRights {
                database: self.of(database),
                ..Default::default()
            });
        let left = DatabaseRights {
            schemas: std::mem::replace(&mut roles.schemas, schemas),
            database: std::mem::replace(&mut roles.database, own),
            defaults: std::mem::replace(&mut roles.defaults, defaults),
            languages: std::mem::replace(&mut roles.languages, languages),
        };
        roles.elsewhere.insert(std::mem::replace(&mut roles.here, database.id), left);
        roles
    }

    /// Returns the privileges of the current database.
    pub fn rights_here(&self) -> DatabaseRights {
        DatabaseRights {
            schemas: self.schemas.clone(),
            database: self.database.clone(),
            defaults: self.defaults.clone(),
            languages: self.languages.clone(),
        }
    }

    /// Returns a database's owner and ACL.
    pub fn of(&self, database: &Database) -> Rights {
        match self.elsewhere.get(&database.id) {
            _ if database.id == self.here => self.database.clone(),
            Some(there) => there.database.clone(),
            None => Rights { owner: database.first_owner, grants: None },
        }
    }

    /// Sets a database's owner and ACL.
    pub fn set_of(&mut self, database: &Database, rights: Rights) {
        if database.id == self.here {
            self.database = rights;
        } else if rights != self.of(database) {
            self.elsewhere.entry(database.id).or_default().database = rights;
        }
    }

    /// Returns the initial, empty roles descriptor.
    pub fn first() -> Descriptor {
        Descriptor::object(
            ROLES,
            "pg_catalog",
            "pg_authid",
            ObjectDefinition::Roles(Box::default()),
        )
    }

    /// The defaults for a session, most specific first. A role's defaults precede a database's.
    pub fn settings_for(&self, role: u32, database: DatabaseId) -> Vec<&StoredSetting> {
        let applies = |setting: &&StoredSetting| {
            setting.role.is_none_or(|of| of == role)
                && setting.database.is_none_or(|of| of == database)
        };
        let mut all: Vec<_> = self.settings.iter().filter(applies).collect();
        all.sort_by_key(|setting| (setting.role.is_none(), setting.database.is_none()));
        all
    }

    /// Looks up a role by name.
    pub fn named(&self, name: &str) -> Option<&Role> {
        self.roles.iter().find(|role| role.name == name)
    }

    /// The role with this oid.
    pub fn role(&self, oid: u32) -> Option<&Role> {
        self.roles.iter().find(|role| role.oid == oid)
    }

    /// Returns a schema's owner and ACL.
    pub fn schema(&self, name: &str) -> Rights {
        let known = self.schemas.iter().find(|(known, _)| known == name);
        known.map_or_else(|| schema_beginning(name), |(_, rights)| rights.clone())
    }

    /// Sets a schema's owner and ACL.
    pub fn set_schema(&mut self, name: &str, rights: Rights) {
        self.schemas.retain(|(known, _)| known != name);
        if rights != schema_beginning(name) {
            self.schemas.push((name.to_owned(), rights));
        }
    }

    /// Returns a language's owner and ACL.
    pub fn language(&self, name: &str) -> Rights {
        self.languages.get(name).cloned().unwrap_or_default()
    }

    /// Returns the ACL for an object that `role` creates in `schema`, or `None` if no default
    /// privileges are set.
    pub fn defaults_of(&self, role: u32, schema: &str, kind: Securable) -> Option<Vec<Grant>> {
        let defaults_in = |wanted: Option<&str>| {
            let is_it = |known: &&DefaultRights| {
                (known.role, known.schema.as_deref(), known.kind) == (role, wanted, kind)
            };
            self.defaults.iter().find(is_it).map(|known| &known.grants)
        };
        let everywhere = defaults_in(None);
        let there = defaults_in(Some(schema));
        if everywhere.is_none() && there.is_none() {
            return None;
        }
        let mut all = everywhere.cloned().unwrap_or_else(|| Rights::beginning(role, kind));
        for grant in there.into_iter().flatten() {
            let is_same =
                |one: &&mut Grant| (one.grantee, one.grantor) == (grant.grantee, grant.grantor);
            match all.iter_mut().find(is_same) {
                Some(known) => {
                    known.privileges = known.privileges.and(grant.privileges);
                    known.options = known.options.and(grant.options);
                }
                None => all.push(*grant),
            }
        }
        Some(all)
    }

    /// Resolves a role's memberships for privilege checks.
    pub fn authority(&self, role: u32) -> Authority {
        let is_superuser =
            role == BOOTSTRAP_ROLE || self.role(role).is_some_and(|role| role.options.superuser);
        let reached = |is_inherited: bool| {
            let mut all = BTreeSet::from([role]);
            let mut next = vec![role];
            while let Some(member) = next.pop() {
                let inherits =
                    member == MONITOR || self.role(member).is_some_and(|role| role.options.inherit);
                if is_inherited && !inherits {
                    continue;
                }
                let found = self.members.iter().filter(|known| known.member == member);
                let owner = (member == self.database.owner).then_some(DATABASE_OWNER);
                let implied = (member == MONITOR).then_some(READ_ALL_STATS);
                for other in found.map(|known| known.role).chain(owner).chain(implied) {
                    if all.insert(other) {
                        next.push(other);
                    }
                }
            }
            all
        };
        let bypasses_policies =
            is_superuser || self.role(role).is_some_and(|role| role.options.bypass_rls);
        Authority {
            role,
            is_superuser,
            bypasses_policies,
            has: reached(true),
            may_be: reached(false),
        }
    }
}

/// Returns a schema's initial ACL. PUBLIC has USAGE on `public`, as in PostgreSQL.
fn schema_beginning(name: &str) -> Rights {
    let grant = |grantee, privileges| Grant {
        grantee,
        grantor: DATABASE_OWNER,
        privileges,
        options: Privileges::NONE,
    };
    let use_and_create = Securable::Schema.all();
    match name {
        "public" => Rights {
            owner: DATABASE_OWNER,
            grants: Some(vec![
                grant(DATABASE_OWNER, use_and_create),
                grant(EVERYBODY, Privileges::USAGE),
            ]),
        },
        "pg_catalog" | "information_schema" => Rights {
            owner: BOOTSTRAP_ROLE,
            grants: Some(vec![
                Grant { grantor: BOOTSTRAP_ROLE, ..grant(BOOTSTRAP_ROLE, use_and_create) },
                Grant { grantor: BOOTSTRAP_ROLE, ..grant(EVERYBODY, Privileges::USAGE) },
            ]),
        },
        _ => Rights::default(),
    }
}

/// A role with its transitive memberships, for privilege checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authority {
    /// The role.
    pub role: u32,
    /// True if the role bypasses privilege checks.
    pub is_superuser: bool,
    /// True for a superuser and for a role with BYPASSRLS, which is not inherited.
    pub bypasses_policies: bool,
    has: BTreeSet<u32>,
    may_be: BTreeSet<u32>,
}

impl Authority {
    /// Returns whether this role has the privileges of `role`.
    pub fn has_role(&self, role: u32) -> bool {
        self.is_superuser || self.has.contains(&role)
    }

    /// Returns whether SET ROLE to `role` is allowed.
    pub fn may_become(&self, role: u32) -> bool {
        self.is_superuser || self.may_be.contains(&role)
    }

    /// Returns whether this role has the owner's privileges.
    pub fn owns(&self, rights: &Rights) -> bool {
        self.has_role(rights.owner)
    }

    /// Returns whether the role may analyze, vacuum, reindex, cluster or refresh a relation.
    pub fn may_maintain(&self, rights: &Rights) -> bool {
        self.owns(rights) || self.privileges(rights, Securable::Table).has(Privileges::MAINTAIN)
    }

    /// Returns whether this is `role` or a member of it, ignoring superuser status.
    pub fn is_member_of(&self, role: u32) -> bool {
        self.may_be.contains(&role)
    }

    /// Returns the effective privileges on an object.
    pub fn privileges(&self, rights: &Rights, kind: Securable) -> Privileges {
        if self.is_superuser {
            return kind.all();
        }
        let grants = rights.present(kind).into_iter();
        let own =
            grants.filter(|grant| grant.grantee == EVERYBODY || self.has.contains(&grant.grantee));
        own.fold(self.on_all(kind), |all, grant| all.and(grant.privileges))
    }

    /// Returns the privileges that [`READ_ALL_DATA`] and [`WRITE_ALL_DATA`] give this role.
    fn on_all(&self, kind: Securable) -> Privileges {
        let (read, write) = match kind {
            Securable::Table => (
                Privileges::SELECT,
                Privileges::INSERT.and(Privileges::UPDATE).and(Privileges::DELETE),
            ),
            Securable::Sequence => (Privileges::SELECT, Privileges::UPDATE),
            Securable::Schema => (Privileges::USAGE, Privileges::USAGE),
            _ => return Privileges::NONE,
        };
        let given = |role, given| if self.has.contains(&role) { given } else { Privileges::NONE };
        given(READ_ALL_DATA, read).and(given(WRITE_ALL_DATA, write))
    }

    /// Returns the best grantor for `wanted` and the privileges it can grant.
    pub fn to_give(
        &self,
        rights: &Rights,
        kind: Securable,
        wanted: Privileges,
    ) -> (u32, Privileges) {
        if self.owns(rights) {
            return (rights.owner, kind.all());
        }
        let grants = rights.present(kind);
        let options = |role: u32| {
            let own = grants.iter().filter(|grant| grant.grantee == role);
            own.fold(Privileges::NONE, |all, grant| all.and(grant.options))
        };
        let best = self.has.iter().map(|role| (*role, options(*role)));
        let best = best.max_by_key(|(role, options)| {
            let found = options.among(wanted).bits().count_ones();
            (found, *role == self.role)
        });
        best.unwrap_or((self.role, Privileges::NONE))
    }

    /// Returns whether the role has `wanted` on the relation or on all of `columns`. If `columns`
    /// is empty, any column suffices.
    pub fn may_with_columns(
        &self,
        table: &TableDescriptor,
        wanted: Privileges,
        columns: &BTreeSet<ColumnId>,
    ) -> bool {
        let kind = table.securable();
        if self.privileges(&table.rights.own, kind).has(wanted) {
            return true;
        }
        let on = |id: &ColumnId| {
            let part = table.rights.parts.get(&id.0.into());
            part.is_some_and(|part| self.privileges(part, Securable::Column).has(wanted))
        };
        match columns.is_empty() {
            true => table.columns.iter().filter(|column| !column.hidden).any(|c| on(&c.id)),
            false => columns.iter().all(on),
        }
    }
}

/// Returns a role's name. `bootstrap` is the session's name for the bootstrap role.
pub fn name_of_role(roles: Option<&Roles>, bootstrap: &str, oid: u32) -> Option<String> {
    match oid {
        BOOTSTRAP_ROLE => Some(bootstrap.to_owned()),
        oid => predefined_name(oid)
            .or_else(|| Some(roles?.role(oid)?.name.as_str()))
            .map(str::to_owned),
    }
}

/// Returns the OID for a role name: the inverse of `name_of_role`.
pub fn role_of_name(roles: Option<&Roles>, bootstrap: &str, name: &str) -> Option<u32> {
    match roles.and_then(|roles| roles.named(name)) {
        Some(role) => Some(role.oid),
        None if name == bootstrap => Some(BOOTSTRAP_ROLE),
        None => PREDEFINED.iter().find(|(_, known)| *known == name).map(|(oid, _)| *oid),
    }
}
