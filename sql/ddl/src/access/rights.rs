//! Role and ownership checks that statements share, and updates of the stored roles.

use std::sync::Arc;

use sql_catalog::descriptor::database::Database;
use sql_catalog::descriptor::rights::{Privileges, Rights, Securable};
use sql_catalog::descriptor::roles::{ROLES, RoleOptions, Roles};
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
        self.cx.role_named(roles, &name)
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

    /// Updates the roles descriptor, which also holds schema and database privileges.
    pub async fn change_roles<T>(
        &mut self,
        change: impl FnOnce(&mut Roles) -> SqlResult<T>,
    ) -> SqlResult<T> {
        if self.cx.roles().await?.is_none() {
            // Create the descriptor only if the change has an effect.
            let here = Database::new(self.cx.session.engine.database, self.cx.session.database);
            let nobody = Roles::default().seen_from(&here);
            let mut roles = nobody.clone();
            let done = change(&mut roles)?;
            if roles != nobody {
                let table = Roles::first().with_roles(roles);
                self.cx.open.catalog.create(&mut self.cx.open.txn, table)?;
            }
            return Ok(done);
        }
        let old: Table = self.cx.follow_change(ROLES).await?;
        let mut roles = old.roles().cloned().unwrap_or_default();
        let done = change(&mut roles)?;
        if Some(&roles) != old.roles() {
            self.put_table(&old, (*Arc::clone(&old)).clone().with_roles(roles))?;
        }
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
