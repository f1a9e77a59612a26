//! System tables about roles and privileges.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock, OnceLock};

use sql_catalog::descriptor::database::{Database, DatabaseId};
use sql_catalog::descriptor::list::List;
use sql_catalog::descriptor::rights::{AclDisplay, BOOTSTRAP_ROLE, Grant, Rights, Securable};
use sql_catalog::descriptor::roles::{
    Authority, Membership, PREDEFINED, Role, RoleOptions, Roles, name_of_role, role_of_name,
};
use sql_catalog::function::EvalContext;
use sql_catalog::system::PostgresVersion;
use sql_values::types::Datum;

use super::{Builder, letter, text};

/// A statement's view of the roles.
pub(super) struct RoleView<'t> {
    pub(super) roles: &'t Roles,
    /// The current role's privileges.
    pub(super) own: Arc<Authority>,
    bootstrap: &'t str,
}

impl<'t> RoleView<'t> {
    /// `own` keeps the current role's privileges for the statement's other scans.
    pub(super) fn new(ctx: &'t EvalContext<'_>, own: &OnceLock<Arc<Authority>>) -> Self {
        static NO_ROLES: LazyLock<Roles> = LazyLock::new(Roles::default);
        let roles = ctx.catalog.roles().unwrap_or_else(|| LazyLock::force(&NO_ROLES));
        let bootstrap = ctx.catalog.bootstrap_name();
        let own = own.get_or_init(|| {
            let role = role_of_name(Some(roles), bootstrap, ctx.catalog.user());
            Arc::new(roles.authority(role.unwrap_or(BOOTSTRAP_ROLE)))
        });
        RoleView { own: own.clone(), roles, bootstrap }
    }

    pub(super) fn name(&self, oid: u32) -> String {
        let name = name_of_role(Some(self.roles), self.bootstrap, oid);
        name.unwrap_or_else(|| format!("unknown (OID={oid})"))
    }

    /// Returns the owner's name.
    pub(super) fn owner(&self, rights: &Rights) -> Datum {
        text(self.name(rights.owner))
    }

    fn shown(&self, grants: &[Grant]) -> Datum {
        let shown = |grant| text(AclDisplay { grant, name: |oid| self.name(oid) }.to_string());
        Datum::Array(grants.iter().map(shown).collect())
    }

    /// Formats an ACL, as in `relacl`.
    pub(super) fn grants(&self, rights: &Rights) -> Datum {
        rights.grants.as_ref().map_or(Datum::Null, |grants| self.shown(grants))
    }

    /// Returns a schema's owner and ACL.
    pub(super) fn schema(&self, name: &str) -> Rights {
        self.roles.schema(name)
    }

    /// Formats a language's ACL.
    pub(super) fn language(&self, name: &str) -> Datum {
        self.grants(&self.roles.language(name))
    }

    /// Returns a database's owner and ACL.
    pub(super) fn database(&self, database: &Database) -> Rights {
        self.roles.of(database)
    }
}

const SUPERUSER: RoleOptions = RoleOptions {
    superuser: true,
    inherit: true,
    create_role: true,
    create_db: true,
    login: true,
    replication: true,
    bypass_rls: true,
};
const GROUP: RoleOptions = RoleOptions {
    superuser: false,
    inherit: true,
    create_role: false,
    create_db: false,
    login: false,
    replication: false,
    bypass_rls: false,
};

/// The defaults of exactly this database and role, as `name=value`; NULL if there are none.
fn config(roles: &Roles, database: Option<DatabaseId>, role: Option<u32>) -> Datum {
    let own =
        roles.settings.iter().filter(|known| (known.database, known.role) == (database, role));
    let mut shown = own.map(|known| text(format!("{}={}", known.name, known.value))).peekable();
    if shown.peek().is_some() { Datum::Array(shown.collect()) } else { Datum::Null }
}

fn role(rows: &mut Builder<'_>, role: &Role) {
    let RoleOptions { superuser, inherit, create_role, create_db, login, replication, bypass_rls } =
        role.options;
    if !login && matches!(rows.table.name.as_str(), "pg_user" | "pg_shadow") {
        return;
    }
    let config = config(rows.known.roles, None, Some(role.oid));
    let settings = rows.known.roles.logins.of_role(role.oid);
    let password = match sql_catalog::system::is_secret(rows.table) {
        true => settings.verifier.map_or(Datum::Null, |verifier| text(verifier.0)),
        false => text("********"),
    };
    let valid_until = settings.valid_until.map_or(Datum::Null, Datum::TimestampTz);
    rows.add(&[
        ("rolconfig", config.clone()),
        ("useconfig", config),
        ("oid", Datum::Oid(role.oid)),
        ("rolname", text(role.name.as_str())),
        ("rolsuper", Datum::Bool(superuser)),
        ("rolinherit", Datum::Bool(inherit)),
        ("rolcreaterole", Datum::Bool(create_role)),
        ("rolcreatedb", Datum::Bool(create_db)),
        ("rolcanlogin", Datum::Bool(login)),
        ("rolreplication", Datum::Bool(replication)),
        ("rolbypassrls", Datum::Bool(bypass_rls)),
        ("rolconnlimit", Datum::Int4(settings.connection_limit.map_or(-1, u32::cast_signed))),
        ("rolpassword", password.clone()),
        ("passwd", password),
        ("rolvaliduntil", valid_until.clone()),
        ("valuntil", valid_until),
        ("usename", text(role.name.as_str())),
        ("usesysid", Datum::Oid(role.oid)),
        ("usecreatedb", Datum::Bool(create_db)),
        ("usesuper", Datum::Bool(superuser)),
        ("userepl", Datum::Bool(replication)),
        ("usebypassrls", Datum::Bool(bypass_rls)),
    ]);
}

/// Returns the grantor of each membership. From version 16 on, it must be the bootstrap role or
/// hold the ADMIN option by a chain of grants from that role; `pg_dumpall` fails otherwise.
fn grantors(members: &List<Membership>, version: PostgresVersion) -> Vec<u32> {
    let mut admins = BTreeSet::new();
    let grantor = |known: &Membership| {
        let is_valid =
            version == PostgresVersion::V15 || admins.contains(&(known.role, known.grantor));
        if known.admin {
            admins.insert((known.role, known.member));
        }
        if is_valid { known.grantor } else { BOOTSTRAP_ROLE }
    };
    members.iter().map(grantor).collect()
}

/// Rows of a table about roles; false if it is about something else.
pub(super) fn rows(rows: &mut Builder<'_>) -> bool {
    let all = rows.known.roles;
    match rows.table.name.as_str() {
        "pg_roles" | "pg_authid" | "pg_user" | "pg_shadow" => {
            let first =
                |oid, options, known: &RoleView<'_>| Role { oid, name: known.name(oid), options };
            let bootstrap = first(BOOTSTRAP_ROLE, SUPERUSER, &rows.known);
            let predefined = PREDEFINED.map(|(oid, _)| first(oid, GROUP, &rows.known));
            [bootstrap]
                .iter()
                .chain(&predefined)
                .chain(&all.roles)
                .for_each(|known| role(rows, known));
        }
        "pg_auth_members" => {
            let grantors = grantors(&all.members, rows.version);
            for ((known, grantor), number) in all.members.iter().zip(grantors).zip(1..) {
                let member = all.roles.iter().find(|role| role.oid == known.member);
                rows.add(&[
                    // Memberships have no stored OIDs.
                    ("oid", Datum::Oid(number)),
                    ("inherit_option", Datum::Bool(member.is_none_or(|it| it.options.inherit))),
                    ("set_option", Datum::Bool(true)),
                    ("roleid", Datum::Oid(known.role)),
                    ("member", Datum::Oid(known.member)),
                    ("grantor", Datum::Oid(grantor)),
                    ("admin_option", Datum::Bool(known.admin)),
                ]);
            }
        }
        "pg_db_role_setting" => {
            let scopes = all.settings.iter().map(|known| (known.database, known.role));
            for (database, role) in scopes.collect::<BTreeSet<_>>() {
                rows.add(&[
                    ("setdatabase", Datum::Oid(database.map_or(0, |id| id.0))),
                    ("setrole", Datum::Oid(role.unwrap_or(0))),
                    ("setconfig", config(all, database, role)),
                ]);
            }
        }
        "pg_group" => {
            for group in all.roles.iter().filter(|role| !role.options.login) {
                let members = all.members.iter().filter(|known| known.role == group.oid);
                rows.add(&[
                    ("groname", text(group.name.as_str())),
                    ("grosysid", Datum::Oid(group.oid)),
                    ("grolist", Datum::Array(members.map(|m| Datum::Oid(m.member)).collect())),
                ]);
            }
        }
        "pg_default_acl" => {
            for (known, number) in all.defaults.iter().zip(1..) {
                let schema = known.schema.as_ref().and_then(|name| rows.schemas.get(name));
                rows.add(&[
                    // Default ACLs have no stored OIDs, and clients do not retain them.
                    ("oid", Datum::Oid(number)),
                    ("defaclrole", Datum::Oid(known.role)),
                    ("defaclnamespace", Datum::Oid(schema.copied().unwrap_or_default())),
                    (
                        "defaclobjtype",
                        letter(match known.kind {
                            Securable::Sequence => 'S',
                            Securable::Routine => 'f',
                            Securable::Type => 'T',
                            _ => 'r',
                        }),
                    ),
                    ("defaclacl", rows.known.shown(&known.grants)),
                ]);
            }
        }
        _ => return false,
    }
    true
}
