//! Role and ownership checks that statements share, and updates of the stored roles.

use sql_catalog::descriptor::database::Database;
use sql_catalog::descriptor::rights::{Privileges, Rights, Securable};
use sql_catalog::descriptor::roles::{RoleOptions, Roles};
use sql_catalog::descriptor::{TableDescriptor, TableId};
use sql_parse::RoleSpec;
use sql_statement::context::authority::denied;
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::changer::{SchemaChanger, Table};

impl SchemaChanger<'_> {
    /// Returns a database's owner and ACL.
    async fn rights_of_database(&mut self, database: &Database) -> SqlResult<Rights> {
        let table = self.cx.roles().await?;
        let roles = table.as_ref().and_then(|table| table.roles());
        Ok(roles.map(|roles| roles.of(database)).unwrap_or_default())
    }

    pub(crate) async fn check_owns_database(&mut self, database: &Database) -> SqlResult<()> {
        let rights = self.rights_of_database(database).await?;
        self.cx.check_owner(&rights, &format!("database {}", database.name))
    }

    /// Updates a database's owner or ACL.
    pub(crate) async fn change_rights_of<T>(
        &mut self,
        database: &Database,
        change: impl FnOnce(&mut Rights) -> SqlResult<T>,
    ) -> SqlResult<T> {
        let changed = self.change_roles(|roles| {
            let mut rights = roles.of(database);
            let done = change(&mut rights)?;
            roles.set_of(database, rights);
            Ok(done)
        });
        changed.await
    }

    /// The role that a statement names; 42704 if there is none.
    pub(crate) async fn role_of(&mut self, spec: &RoleSpec) -> SqlResult<u32> {
        let present = self.cx.session.settings.present();
        let name = match spec {
            RoleSpec::Named(name) => name.clone(),
            RoleSpec::Current => return Ok(self.cx.current_role.role),
            RoleSpec::Session => self.cx.session.identity.session_name(present).to_owned(),
            RoleSpec::Public => {
                let text = "role \"public\" does not exist";
                return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, text));
            }
        };
        let table = self.cx.roles().await?;
        let none = Roles::default();
        let roles = table.as_ref().and_then(|table| table.roles()).unwrap_or(&none);
        let role = self.cx.role_named(roles, &name)?;
        self.cx.open.catalog.name_role(role);
        Ok(role)
    }

    /// Returns the descriptor for a GRANT or REVOKE on an object or one of its functions. Locks it
    /// only if the current role has a grant option, without which the statement changes nothing.
    pub(crate) async fn begin_grant(
        &mut self,
        id: TableId,
        routine: Option<u32>,
    ) -> SqlResult<Table> {
        let seen = self.cx.before_lock(id).await?;
        if let (Some(seen), Some(bound)) = (seen, &self.cx.current_role.bound) {
            let may = |rights: &Rights, kind: Securable| {
                !bound.to_give(rights, kind, kind.all()).1.is_empty()
            };
            let mut columns = seen.rights.parts.values();
            let has_option = match routine {
                Some(oid) => may(&seen.rights.of_routine(oid), Securable::Routine),
                None => {
                    may(&seen.rights.own, seen.securable())
                        || columns.any(|column| may(column, Securable::Column))
                }
            };
            if !has_option {
                return Ok(seen);
            }
        }
        self.cx.follow_change(id).await
    }

    /// Writes the result of a statement that began with [`SchemaChanger::begin_grant`].
    pub(crate) fn end_grant(&mut self, old: &Table, new: TableDescriptor) -> SqlResult<()> {
        match new.rights != old.rights && self.cx.open.catalog.is_changed(old.id) {
            true => self.put_table(old, new),
            false => Ok(()),
        }
    }

    /// Acquires the schema lock of the group of a function that the current role owns.
    pub(crate) async fn begin_change_of_routine(
        &mut self,
        group: TableId,
        oid: u32,
    ) -> SqlResult<Table> {
        let locked = self.cx.begin_checked_change(group, |cx, group| match group.routine(oid) {
            Some(_) => {
                let what = format!("function {}", group.routine_name());
                cx.check_owner(&group.rights.of_routine(oid), &what)
            }
            // The caller reports that it has been dropped.
            None => Ok(()),
        });
        locked.await
    }

    /// Fails with 42501 unless the current role may become `role`.
    pub(crate) async fn check_may_become(&mut self, role: u32, spec: &RoleSpec) -> SqlResult<()> {
        match &self.cx.current_role.bound {
            Some(bound) if !bound.may_become(role) => {
                let name = match spec {
                    RoleSpec::Named(name) => name.as_str(),
                    _ => "",
                };
                Err(denied(format!("must be member of role \"{name}\"")))
            }
            _ => Ok(()),
        }
    }

    /// Returns the owner and default privileges of a new function.
    pub(crate) fn rights_of_new_routine(&self, schema: &str) -> Rights {
        self.cx.open.catalog.rights_of_new(schema, Securable::Routine)
    }

    /// Returns a schema's owner and ACL.
    pub(crate) async fn rights_of_schema(&mut self, name: &str) -> SqlResult<Rights> {
        let table = self.cx.roles().await?;
        let roles = table.as_ref().and_then(|table| table.roles());
        Ok(roles.map_or_else(|| Roles::default().schema(name), |roles| roles.schema(name)))
    }

    /// Updates the roles descriptor, which also holds schema and database privileges. Locks only
    /// what `change` has changed, so a privilege check in it precedes all locks.
    pub async fn change_roles<T>(
        &mut self,
        change: impl FnOnce(&mut Roles) -> SqlResult<T>,
    ) -> SqlResult<T> {
        let table = self.cx.roles().await?;
        let open = &mut *self.cx.open;
        let mut roles = open.catalog.roles_of(table.as_deref());
        let done = change(&mut roles)?;
        Box::pin(open.catalog.change_roles(&mut open.txn, self.cx.schema_locks, roles)).await?;
        self.stop_replicating_locks();
        Ok(done)
    }

    /// Returns whether the current role is a superuser or has a role attribute.
    pub(crate) async fn has_option(
        &mut self,
        option: impl Fn(&RoleOptions) -> bool,
    ) -> SqlResult<bool> {
        let (role, is_bound) = (self.cx.current_role.role, self.cx.current_role.bound.is_some());
        let table = self.cx.roles().await?;
        let roles = table.as_ref().and_then(|table| table.roles());
        let own = roles.and_then(|roles| roles.role(role));
        Ok(!is_bound || own.is_some_and(|own| option(&own.options)))
    }

    /// Fails with 42501 unless the current role may create schemas.
    pub(crate) async fn check_may_create_schemas(&mut self) -> SqlResult<()> {
        let Some(bound) = self.cx.current_role.bound.clone() else { return Ok(()) };
        let table = self.cx.roles().await?;
        let roles = table.as_ref().and_then(|table| table.roles());
        let rights = roles.map(|roles| roles.database.clone()).unwrap_or_default();
        if bound.privileges(&rights, Securable::Database).has(Privileges::CREATE) {
            return Ok(());
        }
        Err(denied(format!("permission denied for database {}", self.cx.session.database)))
    }
}
