//! Who there is, and what each of them may.
//!
//! - A1. Roles, who is a member of which, and the privileges on schemas and databases are one descriptor ([`ROLES`]): sessions
//!   hold it by lease, so whoever has lost something has it no longer when the change has been committed.
//! - A2. A role has what those have whose member it is, if it inherits; it may become them in any case (SET ROLE). A superuser has
//!   everything.
//! - A3. The role that a cluster begins with is in no list. Whoever connects by a name that no role has is that one.
//! - A4. A session sees the descriptor from its own database ([`Roles::seen_from`]): what is said of the others lies aside.

use std::collections::{BTreeMap, BTreeSet};

use super::database::{Database, DatabaseId};
use super::rights::{BOOTSTRAP_ROLE, EVERYBODY, Grant, Privileges, Rights, Securable};
use super::{ColumnId, TableDescriptor, TableId, TableKind};

/// The descriptor that has the roles: that of `pg_authid`.
pub const ROLES: TableId = TableId(1_260);

/// The role that owns the schema `public`: it stands for whoever owns the database.
pub const DATABASE_OWNER: u32 = 6_171;

/// Its name.
pub const DATABASE_OWNER_NAME: &str = "pg_database_owner";

/// The name of the role that a cluster begins with, for whoever is another.
pub const BOOTSTRAP_NAME: &str = "root";

/// What a role is allowed whatever it has been granted.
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
    /// Its oid.
    pub oid: u32,
    /// Its name.
    pub name: String,
    /// What it is allowed.
    pub options: RoleOptions,
}

/// A role is a member of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Membership {
    /// The other.
    pub role: u32,
    /// The member.
    pub member: u32,
    /// Who has made it one.
    pub grantor: u32,
    /// It may make others members too.
    pub admin: bool,
}

/// What ALTER DEFAULT PRIVILEGES has said: what objects have that a role makes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DefaultRights {
    /// The role.
    pub role: u32,
    /// Only in this schema.
    pub schema: Option<String>,
    /// Of this kind.
    pub kind: Securable,
    /// In a schema beside what there is anyway; otherwise instead.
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

/// All of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roles {
    /// The roles.
    pub roles: Vec<Role>,
    /// Who is a member of which.
    pub members: Vec<Membership>,
    /// The schemas of which something was said, by their names.
    pub schemas: Vec<(String, Rights)>,
    /// The database.
    pub database: Rights,
    /// What new objects have.
    pub defaults: Vec<DefaultRights>,
    /// The database that the three above are about (A4).
    pub here: DatabaseId,
    /// The same of other databases, as far as anything was said.
    pub elsewhere: BTreeMap<DatabaseId, DatabaseRights>,
    /// The defaults of settings, for all roles and databases.
    pub settings: Vec<StoredSetting>,
}

/// What is said of one database: as the fields of [`Roles`] with the same names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DatabaseRights {
    /// Its schemas.
    pub schemas: Vec<(String, Rights)>,
    /// It.
    pub database: Rights,
    /// Its new objects.
    pub defaults: Vec<DefaultRights>,
}

impl Roles {
    /// The same, from another database (A4).
    pub fn seen_from(&self, database: &Database) -> Roles {
        let mut roles = self.clone();
        if database.id == self.here {
            return roles;
        }
        let there = roles.elsewhere.remove(&database.id);
        let DatabaseRights { schemas, database: own, defaults } = there.unwrap_or_else(|| {
            DatabaseRights { database: self.of(database), ..Default::default() }
        });
        let left = DatabaseRights {
            schemas: std::mem::replace(&mut roles.schemas, schemas),
            database: std::mem::replace(&mut roles.database, own),
            defaults: std::mem::replace(&mut roles.defaults, defaults),
        };
        roles.elsewhere.insert(std::mem::replace(&mut roles.here, database.id), left);
        roles
    }

    /// Whose a database is, and what others may with it.
    pub fn of(&self, database: &Database) -> Rights {
        match self.elsewhere.get(&database.id) {
            _ if database.id == self.here => self.database.clone(),
            Some(there) => there.database.clone(),
            None => Rights { owner: database.first_owner, grants: None },
        }
    }

    /// Something else is said of a database.
    pub fn set_of(&mut self, database: &Database, rights: Rights) {
        if database.id == self.here {
            self.database = rights;
        } else if rights != self.of(database) {
            self.elsewhere.entry(database.id).or_default().database = rights;
        }
    }

    /// The descriptor of a cluster that gets its first.
    pub fn first() -> TableDescriptor {
        let table = TableDescriptor::new(ROLES, "pg_catalog", "pg_authid", TableKind::Stored);
        TableDescriptor { roles: Some(Roles::default()), ..table }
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

    /// The role of a name.
    pub fn named(&self, name: &str) -> Option<&Role> {
        self.roles.iter().find(|role| role.name == name)
    }

    /// The role with this oid.
    pub fn role(&self, oid: u32) -> Option<&Role> {
        self.roles.iter().find(|role| role.oid == oid)
    }

    /// Whose a schema is, and what others may there.
    pub fn schema(&self, name: &str) -> Rights {
        let known = self.schemas.iter().find(|(known, _)| known == name);
        known.map_or_else(|| schema_beginning(name), |(_, rights)| rights.clone())
    }

    /// Something else is said of a schema.
    pub fn set_schema(&mut self, name: &str, rights: Rights) {
        self.schemas.retain(|(known, _)| known != name);
        if rights != schema_beginning(name) {
            self.schemas.push((name.to_owned(), rights));
        }
    }

    /// What a new object has that a role makes there; none if nothing was said.
    pub fn defaults_of(&self, role: u32, schema: &str, kind: Securable) -> Option<Vec<Grant>> {
        let said = |wanted: Option<&str>| {
            let is_it = |known: &&DefaultRights| {
                (known.role, known.schema.as_deref(), known.kind) == (role, wanted, kind)
            };
            self.defaults.iter().find(is_it).map(|known| &known.grants)
        };
        let (everywhere, there) = (said(None), said(Some(schema)));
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

    /// What a role may.
    pub fn authority(&self, role: u32) -> Authority {
        let is_superuser =
            role == BOOTSTRAP_ROLE || self.role(role).is_some_and(|role| role.options.superuser);
        let reached = |is_inherited: bool| {
            let mut all = BTreeSet::from([role]);
            let mut next = vec![role];
            while let Some(member) = next.pop() {
                let inherits = self.role(member).is_some_and(|role| role.options.inherit);
                if is_inherited && !inherits {
                    continue;
                }
                let found = self.members.iter().filter(|known| known.member == member);
                let owner = (member == self.database.owner).then_some(DATABASE_OWNER);
                for other in found.map(|known| known.role).chain(owner) {
                    if all.insert(other) {
                        next.push(other);
                    }
                }
            }
            all
        };
        Authority { role, is_superuser, has: reached(true), may_be: reached(false) }
    }
}

/// What a schema begins with: in `public` everybody may use what there is, as in a new database of PostgreSQL's.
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

/// What a role may, with what it has of others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authority {
    /// The role.
    pub role: u32,
    /// Everything.
    pub is_superuser: bool,
    has: BTreeSet<u32>,
    may_be: BTreeSet<u32>,
}

impl Authority {
    /// It has what the role has.
    pub fn has_role(&self, role: u32) -> bool {
        self.is_superuser || self.has.contains(&role)
    }

    /// It may become the role.
    pub fn may_become(&self, role: u32) -> bool {
        self.is_superuser || self.may_be.contains(&role)
    }

    /// It is the owner, or has what that has.
    pub fn owns(&self, rights: &Rights) -> bool {
        self.has_role(rights.owner)
    }

    /// It is the role, or a member of it, whatever else it may.
    pub fn is_member_of(&self, role: u32) -> bool {
        self.may_be.contains(&role)
    }

    /// What of a kind's privileges it has.
    pub fn privileges(&self, rights: &Rights, kind: Securable) -> Privileges {
        if self.is_superuser {
            return kind.all();
        }
        let grants = rights.present(kind).into_iter();
        let own =
            grants.filter(|grant| grant.grantee == EVERYBODY || self.has.contains(&grant.grantee));
        own.fold(Privileges::NONE, |all, grant| all.and(grant.privileges))
    }

    /// What it may give to others, and as whom.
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

    /// It has a privilege on columns of a relation: on the whole, or on each of them. On none in particular: on any.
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

/// The name of a role, for a session that knows the first one by this name.
pub fn name_of_role(roles: Option<&Roles>, bootstrap: &str, oid: u32) -> Option<String> {
    match oid {
        BOOTSTRAP_ROLE => Some(bootstrap.to_owned()),
        DATABASE_OWNER => Some(DATABASE_OWNER_NAME.to_owned()),
        oid => roles?.role(oid).map(|role| role.name.clone()),
    }
}

/// The role of a name, likewise.
pub fn role_of_name(roles: Option<&Roles>, bootstrap: &str, name: &str) -> Option<u32> {
    match roles.and_then(|roles| roles.named(name)) {
        Some(role) => Some(role.oid),
        None if name == bootstrap => Some(BOOTSTRAP_ROLE),
        None => (name == DATABASE_OWNER_NAME).then_some(DATABASE_OWNER),
    }
}
