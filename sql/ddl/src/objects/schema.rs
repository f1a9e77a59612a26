//! CREATE, ALTER and DROP SCHEMA. A schema is only a name prefix.

use futures::future::BoxFuture;
use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::rights::Rights;
use sql_catalog::system;
use sql_parse::{AlterSchema, AlterSchemaAction, CreateSchema, Ddl, DropSchema, RoleSpec};
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::types;
use crate::changer::{Done, Run, SchemaChanger, Table};
use crate::dispatch;
use crate::errors::{no_schema, notice};
use crate::object_address::ObjectAddress;
use crate::{definition, type_users};

impl Run for CreateSchema {
    const NAME: &str = "CREATE SCHEMA";

    async fn run(&self, changer: &mut SchemaChanger<'_>) -> SqlResult<Done> {
        let owner = match &self.owner {
            Some(owner) => Some(changer.role_of(owner).await?),
            None => None,
        };
        let name = match (&self.name, &self.owner) {
            (Some(name), _) => name.clone(),
            (None, Some(RoleSpec::Session)) => changer
                .cx
                .session
                .identity
                .session_name(changer.cx.session.settings.present())
                .to_owned(),
            (None, _) => {
                changer.cx.session.identity.name(changer.cx.session.settings.present()).to_owned()
            }
        };
        if let (Some(role), Some(spec)) = (owner, &self.owner) {
            changer.check_may_become(role, spec).await?;
        }
        changer.check_may_create_schemas().await?;
        if let Some(error) = check_new_schema(changer, &name).await? {
            if !self.if_not_exists {
                return Err(error);
            }
            let text = format!("{}, skipping", error.message);
            return Ok((Self::NAME.into(), vec![SqlError { message: text, ..error }]));
        }
        let oid = changer.allocate(1).await?;
        changer.cx.open.catalog.create_schema(&mut changer.cx.open.txn, &name, oid)?;
        let rights = Rights { owner: owner.unwrap_or(changer.cx.current_role.role), grants: None };
        if rights != Rights::default() {
            changer
                .change_roles(|roles| {
                    roles.set_schema(&name, rights);
                    Ok(())
                })
                .await?;
        }
        let mut notices = Vec::new();
        // Create objects before their dependents.
        let mut elements: Vec<&Ddl> = self.elements.iter().collect();
        elements.sort_by_key(|element| match element {
            Ddl::CreateSequence(_) => 0,
            Ddl::CreateTable(_) => 1,
            Ddl::CreateView(_) => 2,
            Ddl::CreateIndex(_) => 3,
            Ddl::CreateTrigger(_) => 4,
            _ => 5,
        });
        // As in PostgreSQL, the schema's owner creates the elements.
        let creator = match owner.filter(|owner| *owner != changer.cx.current_role.role) {
            Some(owner) => Some(changer.cx.definer(owner).await?),
            None => None,
        };
        for element in elements {
            let (element, changer) =
                (within(element, &name)?, &mut changer.as_role(creator.as_ref()));
            notices.extend(in_schema(changer, &name, &element).await?.1);
        }
        Ok((Self::NAME.into(), notices))
    }
}

/// Qualifies the name of a CREATE SCHEMA element.
fn within(change: &Ddl, schema: &str) -> SqlResult<Ddl> {
    let mut change = change.clone();
    let name = match &mut change {
        Ddl::CreateTable(create) => &mut create.name,
        Ddl::CreateView(create) => &mut create.name,
        Ddl::CreateSequence(create) => &mut create.name,
        Ddl::CreateIndex(create) => &mut create.table,
        Ddl::CreateTrigger(create) => &mut create.table,
        // Its names resolve with the new schema first on the search path.
        Ddl::Grant(_) => return Ok(change),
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

    async fn run(&self, changer: &mut SchemaChanger<'_>) -> SqlResult<Done> {
        let mut notices = Vec::new();
        let mut doomed = Vec::new();
        for name in &self.0.names {
            let open = &mut *changer.cx.open;
            match open.catalog.schema(&mut open.txn, &name.name).await? {
                Some(_) if system::is_virtual_schema(&name.name) => {
                    let text = format!(
                        "cannot drop schema {} because it is required by the database system",
                        name.name
                    );
                    return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, text));
                }
                Some(oid) => doomed.push(ObjectAddress::Schema(name.name.clone(), oid)),
                None if self.0.if_exists => {
                    let text = format!("{}, skipping", no_schema(&name.name).message);
                    notices.push(notice(text));
                }
                None => return Err(no_schema(&name.name)),
            }
        }
        notices.extend(changer.drop_all(doomed, self.0.cascade).await?);
        Ok((Self::NAME.into(), notices))
    }
}

impl Run for AlterSchema {
    const NAME: &str = "ALTER SCHEMA";

    async fn run(&self, changer: &mut SchemaChanger<'_>) -> SqlResult<Done> {
        let open = &mut *changer.cx.open;
        let oid = open.catalog.schema(&mut open.txn, &self.name).await?;
        let oid = oid.ok_or_else(|| no_schema(&self.name))?;
        let mut rights = changer.rights_of_schema(&self.name).await?;
        changer.cx.check_owner(&rights, &format!("schema {}", self.name))?;
        let to = match &self.action {
            AlterSchemaAction::Rename(to) => to,
            AlterSchemaAction::Owner(spec) => {
                let role = changer.role_of(spec).await?;
                changer.check_may_become(role, spec).await?;
                rights.give_to(role);
                changer
                    .change_roles(|roles| {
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
        if let Some(error) = check_new_schema(changer, to).await? {
            return Err(error);
        }
        definition::upgrade_users(changer, &self.name).await?;
        changer.cx.open.catalog.create_schema(&mut changer.cx.open.txn, to, oid)?;
        for table in changer.tables_of_schema(&self.name).await? {
            move_table(changer, &table, to).await?;
        }
        changer.cx.open.catalog.drop_schema(&mut changer.cx.open.txn, &self.name)?;
        if rights != Rights::default() {
            changer
                .change_roles(|roles| {
                    roles.set_schema(&self.name, Rights::default());
                    roles.set_schema(to, rights);
                    let own = roles.defaults.iter_mut().filter_map(|known| known.schema.as_mut());
                    own.filter(|schema| **schema == self.name)
                        .for_each(|schema| schema.clone_from(to));
                    Ok(())
                })
                .await?;
        }
        Ok((Self::NAME.into(), Vec::new()))
    }
}

impl SchemaChanger<'_> {
    /// Runs SET SCHEMA, which also moves the objects that the table owns.
    pub(crate) async fn set_schema(&mut self, old: &Table, schema: &str) -> SqlResult<()> {
        let open = &mut *self.cx.open;
        if open.catalog.schema(&mut open.txn, schema).await?.is_none() {
            return Err(no_schema(schema));
        }
        if system::is_virtual_schema(schema) {
            let text = format!("permission denied for schema {schema}");
            return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, text));
        }
        self.cx.check_owns(old)?;
        if old.schema == schema {
            return Ok(());
        }
        self.cx.check_may_create(schema).await?;
        if [&*old.schema, schema].into_iter().any(system::is_temporary_schema) {
            let text = "cannot move objects into or out of temporary schemas";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
        }
        let mut all = vec![old.clone()];
        for (_, id) in sql_schema::links::owned(&mut self.cx.open.txn, old.place()).await? {
            all.extend(self.cx.open.catalog.table_by_id(&mut self.cx.open.txn, id).await?);
        }
        for table in all {
            let indexes = table.maintained().map(|index| index.name.clone());
            for name in indexes.chain([table.name.clone()]).filter(|name| !name.is_empty()) {
                if self.is_named(schema, &name).await? {
                    let text = format!("relation \"{name}\" already exists in schema \"{schema}\"");
                    return Err(SqlError::new(SqlState::DUPLICATE_TABLE, text));
                }
            }
            move_table(self, &table, schema).await?;
        }
        Ok(())
    }
}

/// Runs a change as if this schema were first on the search path.
fn in_schema<'w>(
    changer: &'w mut SchemaChanger<'_>,
    schema: &'w str,
    change: &'w Ddl,
) -> BoxFuture<'w, SqlResult<Done>> {
    Box::pin(async move {
        let settings = changer.cx.session.settings.with_schema_first(schema)?;
        dispatch::run(changer.with_settings(&settings), change).await
    })
}

/// Returns error 42P06 as a value if the schema exists. Fails for a reserved name.
async fn check_new_schema(
    changer: &mut SchemaChanger<'_>,
    name: &str,
) -> SqlResult<Option<SqlError>> {
    let open = &mut *changer.cx.open;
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

/// Gives a table, a view, a sequence or a type another schema.
async fn move_table(changer: &mut SchemaChanger<'_>, table: &Table, schema: &str) -> SqlResult<()> {
    let old = changer.cx.follow_change(table.id).await?;
    let schema = schema.to_owned();
    if let Some(ty) = old.user_type() {
        let ty = ty.renamed(&schema, &ty.name())?;
        return types::put_type(changer, &old, ty).await;
    }
    changer.put_table(&old, TableDescriptor { schema, ..(*old).clone() })?;
    if old.is_relation() { type_users::renew_rows(changer, &old).await } else { Ok(()) }
}
