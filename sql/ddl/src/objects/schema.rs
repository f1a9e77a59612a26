//! CREATE, ALTER and DROP SCHEMA. A schema is only a name prefix.

use futures::future::BoxFuture;
use sql_catalog::descriptor::rights::Rights;
use sql_catalog::system;
use sql_catalog_store::level::Level;
use sql_parse::{AlterSchema, AlterSchemaAction, CreateSchema, Ddl, DropSchema, RoleSpec};
use sql_statement::context::editor::{DataEditor, QueryEditor, WithQuery, WithRows};
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::catalog::Catalog;
use crate::change::{Done, Run};
use crate::errors::{no_schema, skipping};
use crate::object_address::ObjectAddress;
use crate::recursion::Cascade;
use crate::{dispatch, publications, relocate, rights};

impl Run<WithQuery> for CreateSchema {
    const NAME: &str = "CREATE SCHEMA";

    async fn run(&self, cx: &mut QueryEditor<'_>) -> SqlResult<Done> {
        let owner = match &self.owner {
            Some(owner) => Some(rights::role_of(cx, owner).await?),
            None => None,
        };
        let name = match (&self.name, &self.owner) {
            (Some(name), _) => name.clone(),
            (None, Some(RoleSpec::Session)) => {
                cx.session.identity.session_name(cx.session.settings.present()).to_owned()
            }
            (None, _) => cx.session.identity.name(cx.session.settings.present()).to_owned(),
        };
        if let (Some(role), Some(spec)) = (owner, &self.owner) {
            rights::check_may_become(&cx.current_role, role, spec)?;
        }
        rights::check_may_create_schemas(cx).await?;
        if let Some(error) = check_new_schema(&mut Catalog::of(cx), &name).await? {
            if !self.if_not_exists {
                return Err(error);
            }
            let text = format!("{}, skipping", error.message);
            return Ok((Self::NAME.into(), vec![SqlError { message: text, ..error }]));
        }
        let oid = Catalog::of(cx).allocate(1).await?;
        cx.open.catalog.create_schema(&mut cx.open.txn, &name, oid)?;
        let rights = Rights { owner: owner.unwrap_or(cx.current_role.role), grants: None };
        if rights != Rights::default() {
            cx.change_roles(|roles| {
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
        let creator = match owner.filter(|owner| *owner != cx.current_role.role) {
            Some(owner) => Some(cx.definer(owner).await?),
            None => None,
        };
        for element in elements {
            let element = within(element, &name)?;
            let cx = &mut cx.as_role(creator.as_ref());
            notices.extend(in_schema(cx, &name, &element).await?.1);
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

impl Run<WithRows> for DropSchema {
    const NAME: &str = "DROP SCHEMA";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        let mut notices = Vec::new();
        let mut dropped = Vec::new();
        for name in &self.0.names {
            match Catalog::of(cx).schema(&name.name).await? {
                Some(_) if system::is_virtual_schema(&name.name) => {
                    let text = format!(
                        "cannot drop schema {} because it is required by the database system",
                        name.name
                    );
                    return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, text));
                }
                Some(oid) => dropped.push(ObjectAddress::Schema(name.name.clone(), oid)),
                None if self.0.if_exists => {
                    notices.push(skipping(&no_schema(&name.name)));
                }
                None => return Err(no_schema(&name.name)),
            }
        }
        notices.extend(cx.drop_all(dropped, self.0.cascade).await?);
        Ok((Self::NAME.into(), notices))
    }
}

impl Run<WithRows> for AlterSchema {
    const NAME: &str = "ALTER SCHEMA";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        let oid = Catalog::of(cx).schema(&self.name).await?;
        let oid = oid.ok_or_else(|| no_schema(&self.name))?;
        let mut rights = rights::rights_of_schema(cx, &self.name).await?;
        cx.current_role.check_owner(&rights, &format!("schema {}", self.name))?;
        let to = match &self.action {
            AlterSchemaAction::Rename(to) => to,
            AlterSchemaAction::Owner(spec) => {
                let role = rights::role_of(cx, spec).await?;
                rights::check_may_become(&cx.current_role, role, spec)?;
                rights.give_to(role);
                cx.change_roles(|roles| {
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
        if let Some(error) = check_new_schema(&mut Catalog::of(cx), to).await? {
            return Err(error);
        }
        Catalog::of(cx).search_dependents().await?;
        // Running statements and stored definitions refer to the objects by ID.
        cx.open.catalog.set_change_level(Level::Privileges);
        publications::follow_schema(cx, &self.name, Some(to)).await?;
        cx.open.catalog.create_schema(&mut cx.open.txn, to, oid)?;
        for table in Catalog::of(cx).objects_of_schema(&self.name).await? {
            relocate::move_object(cx, &table, to).await?;
        }
        cx.open.catalog.drop_schema(&mut cx.open.txn, &self.name)?;
        if rights != Rights::default() {
            cx.change_roles(|roles| {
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

/// Runs a change as if this schema were first on the search path.
fn in_schema<'w>(
    cx: &'w mut QueryEditor<'_>,
    schema: &'w str,
    change: &'w Ddl,
) -> BoxFuture<'w, SqlResult<Done>> {
    Box::pin(async move {
        let settings = cx.session.settings.with_schema_first(schema)?;
        dispatch::run(&mut cx.with_settings(&settings), change).await
    })
}

/// Returns error 42P06 as a value if the schema exists. Fails for a reserved name.
async fn check_new_schema(catalog: &mut Catalog<'_>, name: &str) -> SqlResult<Option<SqlError>> {
    if catalog.schema(name).await?.is_some() {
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
