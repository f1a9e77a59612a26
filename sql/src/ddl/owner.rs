//! OWNER TO, REASSIGN OWNED, DROP OWNED and schema privileges.

use std::sync::Arc;

use sql_catalog::descriptor::database::Database;
use sql_catalog::descriptor::rights::{Privileges, Rights, Securable, TableRights};
use sql_catalog::descriptor::roles::{ROLES, Roles};
use sql_catalog::descriptor::{TableDescriptor, TableId, TableKind};
use sql_catalog::system;
use sql_parse::{DropOwned, ReassignOwned, RoleSpec};
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::depend::{Part, Thing};
use super::{Done, Run, Table};
use crate::catalog::links;
use crate::work::Work;
use crate::work::authority::denied;

impl Run for ReassignOwned {
    const NAME: &str = "REASSIGN OWNED";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        let to = work.role_of(&self.to).await?;
        work.check_may_become(to, &self.to).await?;
        for from in &self.from {
            let role = work.role_of(from).await?;
            work.check_may_become(role, from).await?;
            if work
                .acting
                .bound
                .as_ref()
                .is_some_and(|bound| !bound.has_role(role) || !bound.has_role(to))
            {
                return Err(denied("permission denied to reassign objects"));
            }
            let roles = work.roles().await?;
            let has_schema = |roles: &Roles| roles.schemas.iter().any(|(_, own)| own.owner == role);
            if roles.is_some_and(|table| table.roles.as_ref().is_some_and(has_schema)) {
                work.check_may_create_schemas().await?;
            }
            for (table, part) in work.things_of(role).await? {
                let old = work.follow_change(table).await?;
                let mut new = (*old).clone();
                match part {
                    None => give_table(&mut new.rights, to),
                    Some(part) => new.rights.parts.entry(part).or_default().give_to(to),
                }
                work.put_table(&old, new)?;
            }
            let databases = work.all_databases().await?;
            work.change_roles(|roles| {
                for (_, rights) in roles.schemas.iter_mut().filter(|(_, r)| r.owner == role) {
                    rights.give_to(to);
                }
                for database in &databases {
                    let mut rights = roles.of(database);
                    if rights.owner == role {
                        rights.give_to(to);
                        roles.set_of(database, rights);
                    }
                }
                Ok(())
            })
            .await?;
        }
        Ok((Self::NAME.into(), Vec::new()))
    }
}

impl Run for DropOwned {
    const NAME: &str = "DROP OWNED";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        let (mut doomed, mut all) = (Vec::new(), Vec::new());
        for spec in &self.roles {
            let role = work.role_of(spec).await?;
            work.check_may_become(role, spec).await?;
            all.push(role);
            for (id, part) in work.things_of(role).await? {
                let open = &mut *work.open;
                let Some(table) = open.catalog.table_by_id(&mut open.txn, id).await? else {
                    continue;
                };
                // An owned sequence is dropped with its column.
                if table.sequence().is_some_and(|sequence| sequence.owner.is_some()) {
                    continue;
                }
                doomed.push(match part {
                    None => Thing::Relation(table),
                    Some(oid) => Thing::Part(table, Part::Routine(oid)),
                });
            }
            let table = work.roles().await?;
            let roles = table.as_ref().and_then(|table| table.roles.as_ref());
            for (name, rights) in roles.iter().flat_map(|roles| &roles.schemas) {
                let open = &mut *work.open;
                if rights.owner == role
                    && !system::exists(name)
                    && let Some(oid) = open.catalog.schema(&mut open.txn, name).await?
                {
                    doomed.push(Thing::Schema(name.clone(), oid));
                }
            }
        }
        let notices = work.drop_all(doomed, self.cascade).await?;
        for role in all {
            work.forget_grants(role).await?;
        }
        Ok((Self::NAME.into(), notices))
    }
}

/// Transfers the owner's privileges on a relation and its columns.
fn give_table(rights: &mut TableRights, to: u32) {
    rights.own.give_to(to);
    rights.parts.values_mut().for_each(|part| part.give_to(to));
}

/// Removes all grants to or by `role`.
fn forget(rights: &mut Rights, role: u32) {
    if let Some(grants) = &mut rights.grants {
        grants.retain(|grant| grant.grantee != role && grant.grantor != role);
    }
}

impl Work<'_> {
    /// The role that a statement names; 42704 if there is none.
    pub(super) async fn role_of(&mut self, spec: &RoleSpec) -> SqlResult<u32> {
        let present = self.settings.present();
        let name = match spec {
            RoleSpec::Named(name) => name.clone(),
            RoleSpec::Current => return Ok(self.acting.role),
            RoleSpec::Session => self.who.session_name(present).to_owned(),
            RoleSpec::Public => {
                let text = "role \"public\" does not exist";
                return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, text));
            }
        };
        let table = self.roles().await?;
        let none = Roles::default();
        let roles = table.as_ref().and_then(|table| table.roles.as_ref()).unwrap_or(&none);
        self.role_named(roles, &name)
    }

    /// Fails with 42501 unless the current role may become `role`.
    pub(super) async fn check_may_become(&mut self, role: u32, spec: &RoleSpec) -> SqlResult<()> {
        match &self.acting.bound {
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

    /// Returns a role's relations, types and functions by descriptor ID, plus the OID for
    /// functions.
    async fn things_of(&mut self, role: u32) -> SqlResult<Vec<(TableId, Option<u32>)>> {
        self.open.catalog.load_whole(&mut self.open.txn).await?;
        let known = self.open.catalog.known().filter(|table| table.id != ROLES);
        let mut found = Vec::new();
        for table in known {
            if table.kind == TableKind::Routines {
                let own = table.routines.iter().map(|routine| routine.oid);
                let own = own.filter(|oid| table.rights.of_routine(*oid).owner == role);
                found.extend(own.map(|oid| (table.id, Some(oid))));
            } else if table.rights.own.owner == role {
                found.push((table.id, None));
            }
        }
        Ok(found)
    }

    /// Revokes all of a role's grants.
    async fn forget_grants(&mut self, role: u32) -> SqlResult<()> {
        self.open.catalog.load_whole(&mut self.open.txn).await?;
        let named = self.open.catalog.known().filter(|table| table.rights.names(role));
        let named: Vec<TableId> = named.map(|table| table.id).filter(|id| *id != ROLES).collect();
        for id in named {
            let old = self.follow_change(id).await?;
            let mut new = (*old).clone();
            forget(&mut new.rights.own, role);
            new.rights.parts.values_mut().for_each(|part| forget(part, role));
            self.put_table(&old, new)?;
        }
        self.change_roles(|roles| {
            roles.schemas.iter_mut().for_each(|(_, rights)| forget(rights, role));
            forget(&mut roles.database, role);
            roles.elsewhere.values_mut().for_each(|there| forget(&mut there.database, role));
            roles.defaults.retain(|known| {
                let mut grants = known.grants.iter();
                known.role != role && !grants.any(|grant| grant.grantee == role)
            });
            Ok(())
        })
        .await
    }

    /// Changes the owner of a relation or type, including owned sequences.
    pub(super) async fn give_to(&mut self, table: TableId, to: &RoleSpec) -> SqlResult<()> {
        let old = self.begin_change(table).await?;
        let role = self.new_owner(&old.schema, to).await?;
        let mut all = vec![old];
        for (_, id) in links::owned(&mut self.open.txn, self.engine.database.place(table)).await? {
            all.push(self.follow_change(id).await?);
        }
        for old in all.into_iter().filter(|old| old.rights.own.owner != role) {
            let mut new: TableDescriptor = (*old).clone();
            give_table(&mut new.rights, role);
            self.put_table(&old, new)?;
        }
        Ok(())
    }

    /// Resolves the new owner of an object in `schema`. Fails with 42501 if not permitted.
    pub(super) async fn new_owner(&mut self, schema: &str, to: &RoleSpec) -> SqlResult<u32> {
        let role = self.role_of(to).await?;
        self.check_may_become(role, to).await?;
        if self.acting.bound.is_some() {
            let table = self.roles().await?;
            let roles = table.as_ref().and_then(|table| table.roles.as_ref());
            let may = roles.is_none_or(|roles| {
                let known =
                    roles.authority(role).privileges(&roles.schema(schema), Securable::Schema);
                known.has(Privileges::CREATE)
            });
            if !may {
                return Err(denied(format!("permission denied for schema {schema}")));
            }
        }
        Ok(role)
    }

    /// Returns the owner and default privileges of a new function.
    pub(super) fn rights_of_new_routine(&self, schema: &str) -> Rights {
        self.open.catalog.rights_of_new(schema, Securable::Routine)
    }

    /// Returns a schema's owner and ACL.
    pub(super) async fn rights_of_schema(&mut self, name: &str) -> SqlResult<Rights> {
        let table = self.roles().await?;
        let roles = table.as_ref().and_then(|table| table.roles.as_ref());
        Ok(roles.map_or_else(|| Roles::default().schema(name), |roles| roles.schema(name)))
    }

    /// Removes a dropped schema's ACL and default privileges.
    pub(super) async fn forget_schema(&mut self, name: &str) -> SqlResult<()> {
        let table = self.roles().await?;
        let roles = table.as_ref().and_then(|table| table.roles.as_ref());
        let is_named = |roles: &Roles| {
            let mut defaults = roles.defaults.iter();
            roles.schemas.iter().any(|(known, _)| known == name)
                || defaults.any(|known| known.schema.as_deref() == Some(name))
        };
        if !roles.is_some_and(is_named) {
            return Ok(());
        }
        self.change_roles(|roles| {
            roles.schemas.retain(|(known, _)| known != name);
            roles.defaults.retain(|known| known.schema.as_deref() != Some(name));
            Ok(())
        })
        .await
    }

    /// Updates the roles descriptor, which also holds schema and database privileges.
    pub(super) async fn change_roles<T>(
        &mut self,
        change: impl FnOnce(&mut Roles) -> SqlResult<T>,
    ) -> SqlResult<T> {
        if self.roles().await?.is_none() {
            // Create the descriptor only if the change has an effect.
            let here = Database::new(self.engine.database, self.database);
            let nobody = Roles::default().seen_from(&here);
            let mut roles = nobody.clone();
            let done = change(&mut roles)?;
            if roles != nobody {
                let table = TableDescriptor { roles: Some(roles), ..Roles::first() };
                self.open.catalog.create(&mut self.open.txn, table)?;
            }
            return Ok(done);
        }
        let old: Table = self.follow_change(ROLES).await?;
        let mut roles = old.roles.clone().unwrap_or_default();
        let done = change(&mut roles)?;
        if Some(&roles) != old.roles.as_ref() {
            self.put_table(
                &old,
                TableDescriptor { roles: Some(roles), ..(*Arc::clone(&old)).clone() },
            )?;
        }
        Ok(done)
    }
}
