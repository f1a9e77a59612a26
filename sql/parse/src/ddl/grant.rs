//! GRANT, REVOKE, and ALTER DEFAULT PRIVILEGES.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::tokenizer::Token;

use super::role::RoleSpec;
use super::routine::{self, RoutineKind, RoutineName};
use crate::Name;
use crate::cursor::Cursor;

/// The clauses common to GRANT and REVOKE.
#[derive(Clone, Debug)]
pub struct GrantSpec {
    /// The privileges or role memberships.
    pub what: GrantSubject,
    /// The grantees.
    pub roles: Vec<RoleSpec>,
    /// WITH GRANT OPTION or WITH ADMIN OPTION. In REVOKE, only the option is revoked.
    pub option: bool,
    /// The INHERIT option of a membership.
    pub inherit: Option<bool>,
    /// GRANTED BY.
    pub by: Option<RoleSpec>,
    /// REVOKE … CASCADE.
    pub cascade: bool,
}

/// The subject of a GRANT or REVOKE.
#[derive(Clone, Debug)]
pub enum GrantSubject {
    /// Membership in these roles.
    Roles(Vec<String>),
    /// Privileges on objects.
    Privileges(Vec<PrivilegeSpec>, GrantTarget),
}

/// A privilege, optionally limited to columns.
#[derive(Clone, Debug)]
pub struct PrivilegeSpec {
    /// The uppercase privilege keyword, or ALL.
    pub word: String,
    /// Only on these columns.
    pub columns: Vec<String>,
}

/// The objects that privileges apply to.
#[derive(Clone, Debug)]
pub enum GrantTarget {
    /// Relations. The flag is true for ON SEQUENCE.
    Relations(Vec<Name>, bool),
    /// ALL … IN SCHEMA: the uppercase object kind, such as `TABLES`, and the schemas.
    AllIn(String, Vec<String>),
    /// Functions and procedures.
    Routines(RoutineKind, Vec<RoutineName>),
    /// Schemas.
    Schemas(Vec<String>),
    /// Databases.
    Databases(Vec<String>),
    /// Large objects.
    LargeObjects(Vec<u32>),
    /// Types and domains.
    Types(Vec<Name>),
    /// Languages.
    Languages(Vec<String>),
}

/// GRANT.
#[derive(Clone, Debug)]
pub struct Grant(pub GrantSpec);

/// REVOKE.
#[derive(Clone, Debug)]
pub struct Revoke(pub GrantSpec);

/// ALTER DEFAULT PRIVILEGES.
#[derive(Clone, Debug)]
pub struct DefaultPrivileges {
    /// FOR ROLE: the roles whose new objects are affected. Empty means the current role.
    pub makers: Vec<RoleSpec>,
    /// Only in these schemas.
    pub schemas: Vec<String>,
    /// REVOKE.
    pub revokes: bool,
    /// The privileges.
    pub privileges: Vec<PrivilegeSpec>,
    /// The object kind: `TABLES`, `SEQUENCES`, `FUNCTIONS`, `SCHEMAS` or `TYPES`.
    pub on: String,
    /// The grantees.
    pub roles: Vec<RoleSpec>,
    /// WITH GRANT OPTION, GRANT OPTION FOR.
    pub option: bool,
}

fn privileges(cursor: &mut Cursor<'_>) -> SqlResult<Vec<PrivilegeSpec>> {
    cursor.list(|cursor| {
        let word = cursor.ident()?.to_uppercase();
        if word == "ALL" {
            cursor.eat("privileges");
        }
        let mut columns = Vec::new();
        if cursor.eat_token(&Token::LParen) {
            columns = cursor.list(|cursor| cursor.ident())?;
            cursor.expect_token(&Token::RParen)?;
        }
        Ok(PrivilegeSpec { word, columns })
    })
}

fn grantees(cursor: &mut Cursor<'_>) -> SqlResult<Vec<RoleSpec>> {
    cursor.list(|cursor| {
        if !cursor.is_at(1, "to")
            && !matches!(cursor.rest().get(1).map(|t| &t.token), Some(Token::Comma))
        {
            cursor.eat("group");
        }
        RoleSpec::parse(cursor)
    })
}

fn on(cursor: &mut Cursor<'_>) -> SqlResult<GrantTarget> {
    if cursor.eat("all") {
        let kind = cursor.ident()?.to_uppercase();
        let known = ["TABLES", "SEQUENCES", "FUNCTIONS", "PROCEDURES", "ROUTINES"];
        if !known.contains(&kind.as_str()) {
            return Err(cursor.error());
        }
        cursor.expect("in schema")?;
        return Ok(GrantTarget::AllIn(kind, cursor.list(|cursor| cursor.ident())?));
    }
    if cursor.eat("schema") {
        return Ok(GrantTarget::Schemas(cursor.list(|cursor| cursor.ident())?));
    }
    if cursor.eat("large object") {
        return Ok(GrantTarget::LargeObjects(cursor.list(super::large_object::oid)?));
    }
    if cursor.eat("database") {
        return Ok(GrantTarget::Databases(cursor.list(|cursor| cursor.ident())?));
    }
    if let Some((kind, first)) = routine::named(cursor)? {
        let mut names = vec![first];
        while cursor.eat_token(&Token::Comma) {
            names.push(routine::name(cursor)?);
        }
        return Ok(GrantTarget::Routines(kind, names));
    }
    let others = ["domain", "foreign", "language", "parameter", "tablespace", "type"];
    if let Some(other) = others.into_iter().find(|word| cursor.is(word)) {
        // A table may have such a name.
        if !(cursor.is_at(1, "to") || cursor.is_at(1, "from")) {
            if cursor.eat("type") || cursor.eat("domain") {
                return Ok(GrantTarget::Types(cursor.list(|cursor| cursor.name())?));
            }
            if cursor.eat("language") {
                return Ok(GrantTarget::Languages(cursor.list(|cursor| cursor.ident())?));
            }
            let text = format!("privileges on {}", other.to_uppercase());
            return Err(SqlError::unsupported(text));
        }
    }
    let is_sequence = cursor.eat("sequence");
    if !is_sequence {
        cursor.eat("table");
    }
    Ok(GrantTarget::Relations(cursor.list(|cursor| cursor.name())?, is_sequence))
}

fn granting(cursor: &mut Cursor<'_>, revokes: bool) -> SqlResult<GrantSpec> {
    let mut option = revokes && (cursor.eat("grant option for") || cursor.eat("admin option for"));
    let start = cursor.index;
    let listed = privileges(cursor)?;
    let what = match cursor.eat("on") {
        true => GrantSubject::Privileges(listed, on(cursor)?),
        false if listed.iter().all(|one| one.columns.is_empty()) => {
            cursor.index = start;
            GrantSubject::Roles(cursor.list(|cursor| cursor.ident())?)
        }
        false => return Err(cursor.error()),
    };
    cursor.expect(if revokes { "from" } else { "to" })?;
    let roles = grantees(cursor)?;
    let mut inherit = None;
    if !revokes {
        option = cursor.eat("with grant option");
        match what {
            _ if option => {}
            GrantSubject::Roles(_) if cursor.eat("with") => {
                (option, inherit) = membership_options(cursor)?;
            }
            _ => option = cursor.eat("with admin option"),
        }
    }
    let by = match cursor.eat("granted by") {
        true => Some(RoleSpec::parse(cursor)?),
        false => None,
    };
    let cascade = revokes && cursor.eat("cascade");
    if revokes {
        cursor.eat("restrict");
    }
    Ok(GrantSpec { what, roles, option, inherit, by, cascade })
}

/// Parses the list after WITH in a grant of roles. Returns the ADMIN and INHERIT options.
fn membership_options(cursor: &mut Cursor<'_>) -> SqlResult<(bool, Option<bool>)> {
    let mut admin = false;
    let mut inherit = None;
    loop {
        let Some(name) = ["admin", "inherit", "set"].into_iter().find(|name| cursor.eat(name))
        else {
            return Err(cursor.error());
        };
        let is_on = cursor.eat("option") || cursor.eat("true");
        if !is_on {
            cursor.expect("false")?;
        }
        match (name, is_on) {
            ("admin", true) => admin = true,
            ("admin", false) => {
                let error = SqlError::unsupported("a membership with ADMIN FALSE");
                return Err(error.hint("Omit the option, or use REVOKE ADMIN OPTION FOR."));
            }
            ("inherit", _) => inherit = Some(is_on),
            (_, true) => {}
            (_, false) => return Err(SqlError::unsupported("a membership with SET FALSE")),
        }
        if !cursor.eat_token(&Token::Comma) {
            return Ok((admin, inherit));
        }
    }
}

impl Grant {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        granting(cursor, false).map(|granting| Some(Grant(granting)))
    }
}

impl Revoke {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        granting(cursor, true).map(|granting| Some(Revoke(granting)))
    }
}

impl DefaultPrivileges {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if !cursor.eat("default privileges") {
            return Ok(None);
        }
        let mut makers = Vec::new();
        let mut schemas = Vec::new();
        loop {
            if cursor.eat("for role") || cursor.eat("for user") {
                makers = cursor.list(RoleSpec::parse)?;
            } else if cursor.eat("in schema") {
                schemas = cursor.list(|cursor| cursor.ident())?;
            } else {
                break;
            }
        }
        let revokes = cursor.eat("revoke");
        if !revokes {
            cursor.expect("grant")?;
        }
        let mut option = revokes && cursor.eat("grant option for");
        let privileges = privileges(cursor)?;
        if privileges.iter().any(|one| !one.columns.is_empty()) {
            let text = "default privileges cannot be set for columns";
            return Err(SqlError::new(SqlState::INVALID_GRANT_OPERATION, text));
        }
        cursor.expect("on")?;
        let on = match cursor.ident()?.to_uppercase() {
            word if word == "ROUTINES" => "FUNCTIONS".to_owned(),
            word => word,
        };
        cursor.expect(if revokes { "from" } else { "to" })?;
        let roles = grantees(cursor)?;
        if revokes {
            let _ = cursor.eat("cascade") || cursor.eat("restrict");
        } else {
            option = cursor.eat("with grant option");
        }
        Ok(Some(DefaultPrivileges { makers, schemas, revokes, privileges, on, roles, option }))
    }
}
