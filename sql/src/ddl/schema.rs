//! CREATE, ALTER and DROP SCHEMA. A schema is only a name prefix.

use futures::future::BoxFuture;
use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::rights::{Privileges, Rights, Securable};
use sql_catalog::system;
use sql_parse::{AlterSchema, AlterSchemaAction, Change, CreateSchema, DropSchema, RoleSpec};
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::depend::Thing;
use super::{Done, Run, Table, notice};
use crate::work::Work;
use crate::work::authority::denied;

impl Run for CreateSchema {
    const NAME: &str = "CREATE SCHEMA";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        let owner = match &self.owner {
            Some(owner) => Some(work.role_of(owner).await?),
            None => None,
        };
        let name = match (&self.name, &self.owner) {
            (Some(name), _) => name.clone(),
            (None, Some(RoleSpec::Session)) => {
                work.who.session_name(work.settings.present()).to_owned()
            }
            (None, _) => work.who.name(work.settings.present()).to_owned(),
        };
        if let (Some(role), Some(spec)) = (owner, &self.owner) {
            work.check_may_become(role, spec).await?;
        }
        work.check_may_create_schemas().await?;
        if let Some(error) = work.check_new_schema(&name).await? {
            if !self.if_not_exists {
                return Err(error);
            }
            let text = format!("{}, skipping", error.message);
            return Ok((Self::NAME.into(), vec![SqlError { message: text, ..error }]));
        }
        let oid = work.allocate(1).await?;
        work.open.catalog.create_schema(&mut work.open.txn, &name, oid)?;
        let rights = Rights { owner: owner.unwrap_or(work.acting.role), grants: None };
        if rights != Rights::default() {
            work.change_roles(|roles| {
                roles.set_schema(&name, rights);
                Ok(())
            })
            .await?;
        }
        let mut notices = Vec::new();
        // Create objects before their dependents.
        let mut elements: Vec<&Change> = self.elements.iter().collect();
        elements.sort_by_key(|element| match element {
            Change::CreateSequence(_) => 0,
            Change::CreateTable(_) => 1,
            Change::CreateView(_) => 2,
            _ => 3,
        });
        for element in elements {
            let element = within(element, &name)?;
            notices.extend(work.in_schema(&name, &element).await?.1);
        }
        Ok((Self::NAME.into(), notices))
    }
}

/// Qualifies the name of a CREATE SCHEMA element.
fn within(change: &Change, schema: &str) -> SqlResult<Change> {
    let mut change = change.clone();
    let name = match &mut change {
        Change::CreateTable(create) => &mut create.name,
        Change::CreateView(create) => &mut create.name,
        Change::CreateSequence(create) => &mut create.name,
        Change::CreateIndex(create) => &mut create.table,
        _ => return Err(SqlError::internal("invalid CREATE SCHEMA element")),
    };
    if let Some(other) = name.schema.replace(schema.to_owned()).filter(|other| other != schema) {
        let text = format!(
            "CREATE specifies a schema ({other}) different from the one being created ({schema})"
        );
        return Err(SqlError::new(SqlState::INVALID_SCHEMA_DEFINITION, text));
    }
    Ok(change)
}

impl Run for DropSchema {
    const NAME: &str = "DROP SCHEMA";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        let mut notices = Vec::new();
        let mut doomed = Vec::new();
        for name in &self.0.names {
            let open = &mut *work.open;
            match open.catalog.schema(&mut open.txn, &name.name).await? {
                Some(_) if system::is_virtual_schema(&name.name) => {
                    let text = format!(
                        "cannot drop schema {} because it is required by the database system",
                        name.name
                    );
                    return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, text));
                }
                Some(oid) => doomed.push(Thing::Schema(name.name.clone(), oid)),
                None if self.0.if_exists => {
                    let text = format!("{}, skipping", no_schema(&name.name).message);
                    notices.push(notice(text));
                }
                None => return Err(no_schema(&name.name)),
            }
        }
        notices.extend(work.drop_all(doomed, self.0.cascade).await?);
        Ok((Self::NAME.into(), notices))
    }
}

impl Run for AlterSchema {
    const NAME: &str = "ALTER SCHEMA";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        let open = &mut *work.open;
        let oid = open.catalog.schema(&mut open.txn, &self.name).await?;
        let oid = oid.ok_or_else(|| no_schema(&self.name))?;
        let mut rights = work.rights_of_schema(&self.name).await?;
        work.check_owner(&rights, &format!("schema {}", self.name))?;
        let to = match &self.action {
            AlterSchemaAction::Rename(to) => to,
            AlterSchemaAction::Owner(spec) => {
                let role = work.role_of(spec).await?;
                work.check_may_become(role, spec).await?;
                rights.give_to(role);
                work.change_roles(|roles| {
                    roles.set_schema(&self.name, rights);
                    Ok(())
                })
                .await?;
                return Ok((Self::NAME.into(), Vec::new()));
            }
        };
        if system::exists(&self.name) {
            return Err(SqlError::unsupported(format!("renaming schema {}", self.name)));
        }
        if let Some(error) = work.check_new_schema(to).await? {
            return Err(error);
        }
        super::definition::upgrade_users(work, &self.name).await?;
        work.open.catalog.create_schema(&mut work.open.txn, to, oid)?;
        for table in work.tables_of_schema(&self.name).await? {
            work.move_table(&table, to).await?;
        }
        work.open.catalog.drop_schema(&mut work.open.txn, &self.name)?;
        if rights != Rights::default() {
            work.change_roles(|roles| {
                roles.set_schema(&self.name, Rights::default());
                roles.set_schema(to, rights);
                let own = roles.defaults.iter_mut().filter_map(|known| known.schema.as_mut());
                own.filter(|schema| **schema == self.name).for_each(|schema| schema.clone_from(to));
                Ok(())
            })
            .await?;
        }
        Ok((Self::NAME.into(), Vec::new()))
    }
}

/// Returns the unknown schema error (3F000).
pub(super) fn no_schema(name: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_SCHEMA_NAME, format!("schema \"{name}\" does not exist"))
}

impl Work<'_> {
    /// Runs a change as if this schema were first on the search path.
    fn in_schema<'w>(
        &'w mut self,
        schema: &'w str,
        change: &'w Change,
    ) -> BoxFuture<'w, SqlResult<Done>> {
        Box::pin(async move {
            let settings = self.settings.with_schema_first(schema)?;
            super::run(self.with_settings(&settings), change).await
        })
    }

    /// Fails with 42501 unless the current role may create schemas.
    pub(super) async fn check_may_create_schemas(&mut self) -> SqlResult<()> {
        let Some(bound) = self.acting.bound.clone() else { return Ok(()) };
        let table = self.roles().await?;
        let roles = table.as_ref().and_then(|table| table.roles.as_ref());
        let rights = roles.map(|roles| roles.database.clone()).unwrap_or_default();
        if bound.privileges(&rights, Securable::Database).has(Privileges::CREATE) {
            return Ok(());
        }
        Err(denied(format!("permission denied for database {}", self.database)))
    }

    /// Returns error 42P06 as a value if the schema exists. Fails for a reserved name.
    async fn check_new_schema(&mut self, name: &str) -> SqlResult<Option<SqlError>> {
        let open = &mut *self.open;
        if open.catalog.schema(&mut open.txn, name).await?.is_some() {
            let text = format!("schema \"{name}\" already exists");
            return Ok(Some(SqlError::new(SqlState::DUPLICATE_SCHEMA, text)));
        }
        if name.starts_with("pg_") {
            let text = format!("unacceptable schema name \"{name}\"");
            return Err(SqlError::new(SqlState::RESERVED_NAME, text)
                .detail("The prefix \"pg_\" is reserved for system schemas."));
        }
        Ok(None)
    }

    /// Returns all descriptors in a schema.
    pub(super) async fn tables_of_schema(&mut self, schema: &str) -> SqlResult<Vec<Table>> {
        let mut tables = self.open.catalog.relations(&mut self.open.txn, schema).await?;
        tables.sort_by_key(|table| table.id);
        Ok(tables)
    }

    /// Gives a table, a view, a sequence or a type another schema.
    async fn move_table(&mut self, table: &Table, schema: &str) -> SqlResult<()> {
        let old = self.follow_change(table.id).await?;
        let schema = schema.to_owned();
        if let Some(ty) = old.user_type() {
            let ty = ty.renamed(&schema, ty.name())?;
            return self.put_type(&old, ty).await;
        }
        self.put_table(&old, TableDescriptor { schema, ..(*old).clone() })?;
        if old.is_relation() { self.renew_rows(&old).await } else { Ok(()) }
    }

    /// Runs SET SCHEMA, which also moves the objects that the table owns.
    pub(super) async fn set_schema(&mut self, old: &Table, schema: &str) -> SqlResult<()> {
        let open = &mut *self.open;
        if open.catalog.schema(&mut open.txn, schema).await?.is_none() {
            return Err(no_schema(schema));
        }
        if system::is_virtual_schema(schema) {
            let text = format!("permission denied for schema {schema}");
            return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, text));
        }
        self.check_owns(old)?;
        if old.schema == schema {
            return Ok(());
        }
        self.check_may_create(schema).await?;
        if [&*old.schema, schema].into_iter().any(system::is_temporary_schema) {
            let text = "cannot move objects into or out of temporary schemas";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
        }
        let mut all = vec![old.clone()];
        for (_, id) in crate::catalog::links::owned(&mut self.open.txn, old.place()).await? {
            all.extend(self.open.catalog.table_by_id(&mut self.open.txn, id).await?);
        }
        for table in all {
            let indexes = table.maintained().map(|index| index.name.clone());
            for name in indexes.chain([table.name.clone()]).filter(|name| !name.is_empty()) {
                if self.is_named(schema, &name).await? {
                    let text = format!("relation \"{name}\" already exists in schema \"{schema}\"");
                    return Err(SqlError::new(SqlState::DUPLICATE_TABLE, text));
                }
            }
            self.move_table(&table, schema).await?;
        }
        Ok(())
    }
}
