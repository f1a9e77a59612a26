//! CREATE, ALTER and DROP of roles, users and groups, and REASSIGN OWNED and DROP OWNED.

use sql_values::error::{SqlError, SqlResult, SqlState};

use super::login::LoginSpec;
use crate::cursor::Cursor;

/// A reference to a role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoleSpec {
    /// A role name.
    Named(String),
    /// CURRENT_USER, CURRENT_ROLE.
    Current,
    /// SESSION_USER.
    Session,
    /// PUBLIC: all roles.
    Public,
}

impl RoleSpec {
    pub(crate) fn parse(cursor: &mut Cursor<'_>) -> SqlResult<Self> {
        Ok(match () {
            () if cursor.eat("current_user") || cursor.eat("current_role") => RoleSpec::Current,
            () if cursor.eat("session_user") => RoleSpec::Session,
            () if cursor.eat("public") => RoleSpec::Public,
            () => RoleSpec::Named(cursor.ident()?),
        })
    }
}

/// The options of CREATE ROLE and ALTER ROLE.
#[derive(Clone, Debug, Default)]
pub struct RoleOptionsSpec {
    /// Role attributes such as `superuser` and `login`, each at most once. False for the NO form.
    pub options: Vec<(&'static str, bool)>,
    /// IN ROLE: the roles to join.
    pub within: Vec<RoleSpec>,
    /// ROLE and ADMIN: the members to add. True for ADMIN.
    pub members: Vec<(RoleSpec, bool)>,
    /// PASSWORD, VALID UNTIL and CONNECTION LIMIT.
    pub login: LoginSpec,
}

/// CREATE ROLE.
#[derive(Clone, Debug)]
pub struct CreateRole {
    /// The role name.
    pub name: String,
    /// CREATE USER, which defaults to LOGIN.
    pub is_user: bool,
    /// The options.
    pub options: RoleOptionsSpec,
}

/// ALTER ROLE.
#[derive(Clone, Debug)]
pub struct AlterRole {
    /// The role to alter.
    pub role: RoleSpec,
    /// The change to apply.
    pub action: AlterRoleAction,
}

/// An action of ALTER ROLE.
#[derive(Clone, Debug)]
pub enum AlterRoleAction {
    /// Changes role attributes.
    Options(Vec<(&'static str, bool)>, LoginSpec),
    /// RENAME TO.
    Rename(String),
    /// ALTER GROUP … ADD USER, or DROP USER.
    Members(Vec<RoleSpec>, bool),
}

/// DROP ROLE.
#[derive(Clone, Debug)]
pub struct DropRole {
    /// The roles to drop.
    pub roles: Vec<RoleSpec>,
    /// IF EXISTS.
    pub if_exists: bool,
}

/// REASSIGN OWNED.
#[derive(Clone, Debug)]
pub struct ReassignOwned {
    /// The current owners.
    pub from: Vec<RoleSpec>,
    /// The new owner.
    pub to: RoleSpec,
}

/// DROP OWNED.
#[derive(Clone, Debug)]
pub struct DropOwned {
    /// The owners whose objects are dropped.
    pub roles: Vec<RoleSpec>,
    /// CASCADE.
    pub cascade: bool,
}

const OPTIONS: [&str; 7] =
    ["superuser", "inherit", "createrole", "createdb", "login", "replication", "bypassrls"];

/// ROLE, USER or GROUP; but not USER MAPPING.
pub(super) fn kind(cursor: &mut Cursor<'_>) -> Option<&'static str> {
    if cursor.is("user") && cursor.is_at(1, "mapping") {
        return None;
    }
    ["role", "user", "group"].into_iter().find(|word| cursor.eat(word))
}

fn roles(cursor: &mut Cursor<'_>) -> SqlResult<Vec<RoleSpec>> {
    cursor.list(RoleSpec::parse)
}

fn role_options(cursor: &mut Cursor<'_>) -> SqlResult<RoleOptionsSpec> {
    let mut spec = RoleOptionsSpec::default();
    cursor.eat("with");
    while !cursor.at_end() {
        let found = OPTIONS.into_iter().find_map(|word| {
            if cursor.eat(word) {
                return Some((word, true));
            }
            cursor.eat(&format!("no{word}")).then_some((word, false))
        });
        if let Some((word, is)) = found {
            if spec.options.iter().any(|(known, _)| *known == word) {
                let text = "conflicting or redundant options";
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
            }
            spec.options.push((word, is));
        } else if cursor.eat("in role") || cursor.eat("in group") {
            spec.within.extend(roles(cursor)?);
        } else if cursor.eat("role") || cursor.eat("user") {
            spec.members.extend(roles(cursor)?.into_iter().map(|role| (role, false)));
        } else if cursor.eat("admin") {
            spec.members.extend(roles(cursor)?.into_iter().map(|role| (role, true)));
        } else if cursor.eat("sysid") {
            cursor.number().ok_or_else(|| cursor.error())?;
        } else if !spec.login.parse_option(cursor)? {
            return Err(cursor.error());
        }
    }
    Ok(spec)
}

impl CreateRole {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let Some(kind) = kind(cursor) else { return Ok(None) };
        let name = match RoleSpec::parse(cursor)? {
            RoleSpec::Named(name) => name,
            RoleSpec::Public => return Err(reserved("public")),
            RoleSpec::Current | RoleSpec::Session => {
                let text = "CURRENT_USER cannot be used as a role name here";
                return Err(SqlError::new(SqlState::RESERVED_NAME, text));
            }
        };
        Ok(Some(CreateRole { name, is_user: kind == "user", options: role_options(cursor)? }))
    }
}

/// Returns the error for a reserved role name (42939).
fn reserved(name: &str) -> SqlError {
    SqlError::new(SqlState::RESERVED_NAME, format!("role name \"{name}\" is reserved"))
}

impl AlterRole {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let Some(kind) = kind(cursor) else { return Ok(None) };
        let role = RoleSpec::parse(cursor)?;
        let action = if cursor.eat("rename to") {
            AlterRoleAction::Rename(cursor.ident()?)
        } else if kind == "group" && (cursor.is("add") || cursor.is("drop")) {
            let adds = cursor.eat("add");
            if !adds {
                cursor.expect("drop")?;
            }
            cursor.expect("user")?;
            AlterRoleAction::Members(roles(cursor)?, adds)
        } else {
            let spec = role_options(cursor)?;
            if !spec.within.is_empty() || !spec.members.is_empty() {
                return Err(cursor.error());
            }
            AlterRoleAction::Options(spec.options, spec.login)
        };
        Ok(Some(AlterRole { role, action }))
    }
}

impl DropRole {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if kind(cursor).is_none() {
            return Ok(None);
        }
        let if_exists = cursor.eat("if exists");
        Ok(Some(DropRole { roles: roles(cursor)?, if_exists }))
    }
}

impl ReassignOwned {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        cursor.expect("owned by")?;
        let from = roles(cursor)?;
        cursor.expect("to")?;
        Ok(Some(ReassignOwned { from, to: RoleSpec::parse(cursor)? }))
    }
}

impl DropOwned {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("owned by") {
            return Ok(None);
        }
        let roles = roles(cursor)?;
        let cascade = cursor.eat("cascade");
        cursor.eat("restrict");
        Ok(Some(DropOwned { roles, cascade }))
    }
}
