//! The rules by which a role may make, change and join other roles.

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::rights::{Privileges, Securable};
use sql_catalog::descriptor::roles::{
    DATABASE_OWNER, Membership, RoleOptions, Roles, name_of_role, predefined_name,
};
use sql_statement::context::roles::authority::{CurrentRole, denied};
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::errors::notice;

/// A grant or revocation of memberships.
pub(crate) struct MemberChange {
    pub(crate) revokes: bool,
    /// The ADMIN option.
    pub(crate) option: bool,
    /// The INHERIT option, if the statement has one.
    pub(crate) inherit: Option<bool>,
    pub(crate) grantor: u32,
}

/// Returns whether a role has REPLICATION, or can get it by SET ROLE.
fn reaches_replication(roles: &Roles, role: u32) -> bool {
    let authority = roles.authority(role);
    roles.roles.iter().any(|it| it.options.replication && authority.is_member_of(it.oid))
}

/// The role that runs a statement, among all roles.
pub(crate) struct Actor {
    pub(crate) role: CurrentRole,
    /// The roles descriptor, or `None` if only the bootstrap role exists.
    pub(crate) stored: Option<Descriptor>,
}

impl Actor {
    fn roles(&self) -> Option<&Roles> {
        self.stored.as_ref()?.roles()
    }

    /// Returns whether it is a superuser or has a role attribute.
    pub(crate) fn has_option(&self, option: impl Fn(&RoleOptions) -> bool) -> bool {
        let own = self.roles().and_then(|roles| roles.role(self.role.role));
        self.role.bound.is_none() || own.is_some_and(|own| option(&own.options))
    }

    /// Fails with 42501 unless it may `create` or `alter` a role that then has these attributes.
    pub(crate) fn check_may_make(&self, options: &RoleOptions, how: &str) -> SqlResult<()> {
        if options.superuser {
            self.role.check_superuser(match how {
                "create" => "create superusers",
                _ => "alter superuser roles or change superuser attribute",
            })?;
        }
        if options.replication || options.bypass_rls {
            self.role.check_superuser(&format!("{how} replication or bypassrls users"))?;
        }
        match self.has_option(|own| own.create_role) {
            true => Ok(()),
            false if how == "create" => Err(denied("permission denied to create role")),
            false => Err(denied("permission denied")),
        }
    }

    /// Fails with 42501 if it is no superuser, and could gain REPLICATION by controlling `role`.
    pub(crate) fn check_may_alter_replication(&self, role: u32) -> SqlResult<()> {
        match self.roles().is_some_and(|roles| reaches_replication(roles, role)) {
            true => {
                self.role.check_superuser("alter replication roles or change replication attribute")
            }
            false => Ok(()),
        }
    }

    /// Checks IN ROLE, through which CREATEROLE must not gain a superuser's rights or REPLICATION.
    pub(crate) fn check_may_join(&self, role: u32) -> SqlResult<()> {
        if self.roles().is_some_and(|roles| roles.authority(role).is_superuser) {
            self.role.check_superuser("alter superusers")?;
        }
        self.check_may_alter_replication(role)
    }

    /// Fails with 42501 unless it may drop roles.
    pub(crate) fn check_may_drop(&self) -> SqlResult<()> {
        match self.has_option(|own| own.create_role) {
            true => Ok(()),
            false => Err(denied("permission denied to drop role")),
        }
    }

    /// Fails unless it may change the stored settings of `role`: its own or, with CREATEROLE, those of
    /// any role that is no superuser.
    pub(crate) fn check_may_set_defaults(&self, role: u32) -> SqlResult<()> {
        if let Some(name) = predefined_name(role) {
            let text = format!("role name \"{name}\" is reserved");
            return Err(SqlError::new(SqlState::RESERVED_NAME, text));
        }
        if self.roles().is_none_or(|roles| roles.authority(role).is_superuser) {
            self.role.check_superuser("alter superusers")
        } else if role == self.role.role {
            Ok(())
        } else if self.has_option(|own| own.create_role) {
            self.check_may_alter_replication(role)
        } else {
            Err(denied("permission denied"))
        }
    }

    /// Fails with 42501 unless it may create schemas in the session's database, which has this name.
    pub(crate) fn check_may_create_schemas(&self, database: &str) -> SqlResult<()> {
        let Some(bound) = &self.role.bound else { return Ok(()) };
        let rights = self.roles().map(|roles| roles.database.clone()).unwrap_or_default();
        if bound.privileges(&rights, Securable::Database).has(Privileges::CREATE) {
            return Ok(());
        }
        Err(denied(format!("permission denied for database {database}")))
    }

    /// Fails with 42501 unless it is a superuser, or a new `owner` could create objects in `schema`.
    pub(crate) fn check_may_give(&self, owner: u32, schema: &str) -> SqlResult<()> {
        let may_create = |roles: &Roles| {
            let own = roles.authority(owner).privileges(&roles.schema(schema), Securable::Schema);
            own.has(Privileges::CREATE)
        };
        match self.role.bound.is_none() || self.roles().is_none_or(may_create) {
            true => Ok(()),
            false => Err(denied(format!("permission denied for schema {schema}"))),
        }
    }

    /// Grants or revokes the memberships of `members` in the roles `of`, and returns the notices.
    /// `bootstrap` is the session's name for the bootstrap role.
    pub(crate) fn change_members(
        &self,
        roles: &mut Roles,
        bootstrap: &str,
        of: &[u32],
        members: &[u32],
        change: &MemberChange,
    ) -> SqlResult<Vec<SqlError>> {
        let MemberChange { revokes, option, inherit, grantor } = *change;
        let may_any = self.has_option(|own| own.create_role);
        let name_of = |roles: &Roles, role: u32| {
            let name = name_of_role(Some(roles), bootstrap, role);
            name.unwrap_or_default()
        };
        let mut notices = Vec::new();
        for role in of {
            let name = name_of(roles, *role);
            if *role == DATABASE_OWNER {
                let text = format!("role \"{name}\" cannot have explicit members");
                return Err(SqlError::new(SqlState::INVALID_GRANT_OPERATION, text));
            }
            let is_superuser = roles.authority(*role).is_superuser;
            let admins = |known: &&Membership| {
                let has = self.role.bound.as_ref().is_some_and(|b| b.has_role(known.member));
                known.role == *role && known.admin && has
            };
            let is_admin = roles.members.iter().any(|known| admins(&known));
            if self.role.bound.is_some() && is_superuser {
                return Err(denied("must be superuser to alter superusers"));
            }
            // A member can SET ROLE, so CREATEROLE alone must not suffice for a replication role.
            let may_any = may_any && !reaches_replication(roles, *role);
            if self.role.bound.is_some() && !may_any && !is_admin {
                let text = format!("must have admin option on role \"{name}\"");
                return Err(denied(text));
            }
            for member in members {
                let other = name_of(roles, *member);
                let stored = roles.roles.iter().find(|known| known.oid == *member);
                let inherits = stored.is_none_or(|known| known.options.inherit);
                if inherit.is_some_and(|inherit| inherit != inherits) {
                    let text = format!("an INHERIT option that differs from role \"{other}\"'s");
                    return Err(SqlError::unsupported(text).hint(
                        "ALTER ROLE ... INHERIT or NOINHERIT applies to all its memberships.",
                    ));
                }
                let is_it = |known: &Membership| (known.role, known.member) == (*role, *member);
                let known = roles.members.iter().position(is_it);
                match (known, revokes) {
                    (Some(at), true) if option => roles.members[at].admin = false,
                    (Some(at), true) => drop(roles.members.remove(at)),
                    (None, true) => {
                        let text = format!("role \"{other}\" is not a member of role \"{name}\"");
                        notices.push(SqlError::new(SqlState::WARNING, text));
                    }
                    (Some(at), false) if roles.members[at].admin || !option => {
                        let text =
                            format!("role \"{other}\" is already a member of role \"{name}\"");
                        notices.push(notice(text));
                    }
                    (Some(at), false) => roles.members[at].admin = true,
                    (None, false) if roles.authority(*role).is_member_of(*member) => {
                        let text = format!("role \"{name}\" is a member of role \"{other}\"");
                        return Err(SqlError::new(SqlState::INVALID_GRANT_OPERATION, text));
                    }
                    (None, false) => roles.members.push(Membership {
                        role: *role,
                        member: *member,
                        grantor,
                        admin: option,
                    }),
                }
            }
        }
        Ok(notices)
    }
}
