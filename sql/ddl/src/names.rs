//! Chooses the schema and the name of a new object.

use sql_catalog::descriptor::rights::{Privileges, Securable};
use sql_catalog::descriptor::{OnCommit, Persistence, TableDescriptor};
use sql_catalog::system;
pub(crate) use sql_catalog::system::generated_name;
use sql_parse::{CommitAction, Name, PersistenceSpec};
use sql_statement::context::authority::denied;
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::changer::SchemaChanger;
use crate::errors::{no_schema, taken};

/// Longest name, in bytes.
pub(crate) const MAX_NAME: usize = 63;

impl SchemaChanger<'_> {
    /// Generates an unused name of the form `table_column_suffix`, numbered if necessary.
    pub(crate) async fn free_name(
        &mut self,
        table: &TableDescriptor,
        columns: &[&str],
        suffix: &str,
        taken: &[String],
    ) -> SqlResult<String> {
        let mut parts: Vec<String> = Vec::new();
        for column in columns {
            let mut numbered =
                [column.to_string()].into_iter().chain((1..).map(|n| format!("{column}{n}")));
            let free = numbered.find(|part| !parts.contains(part));
            parts.extend(free);
        }
        for number in 0..1_000 {
            let suffix = match number {
                0 => suffix.to_owned(),
                number => format!("{suffix}{number}"),
            };
            let name = generated_name(&table.name, &parts.join("_"), &suffix);
            if !taken.contains(&name) && !self.is_named(&table.schema, &name).await? {
                return Ok(name);
            }
        }
        Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "no name is left for an index"))
    }

    pub(crate) async fn is_named(&mut self, schema: &str, name: &str) -> SqlResult<bool> {
        self.cx.open.catalog.is_taken(&mut self.cx.open.txn, schema, name).await
    }

    /// 42P07 if a table or index has this name.
    pub(crate) async fn check_free(&mut self, schema: &str, name: &str) -> SqlResult<()> {
        if self.is_named(schema, name).await? { Err(taken(name)) } else { Ok(()) }
    }

    /// Returns the schema for a new object.
    pub(crate) async fn target_schema(&mut self, name: &Name) -> SqlResult<String> {
        self.place_of(name, PersistenceSpec::Permanent).await.map(|(schema, _)| schema)
    }

    /// Returns the schema and persistence of a new relation.
    pub(crate) async fn place_of(
        &mut self,
        name: &Name,
        lasting: PersistenceSpec,
    ) -> SqlResult<(String, Persistence)> {
        name.within(self.cx.session.database)?;
        let present = self.cx.session.settings.present();
        let said = name.schema.as_deref().map(|schema| present.schema_said(schema));
        let is_own = match said {
            Some(_) => said == present.temporary.as_deref(),
            None => present.temporary.is_some() && self.cx.session.settings.creates_temporary(),
        };
        match lasting {
            PersistenceSpec::Temporary(_) if said.is_none() || is_own => {
                return Ok((self.enter_temporary().await?, persistence_of(lasting)));
            }
            _ if !is_own && said.is_some_and(|it| it.starts_with(system::TEMPORARY_PREFIX)) => {
                let text = "cannot create relations in temporary schemas of other sessions";
                return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, text));
            }
            PersistenceSpec::Temporary(_) => {
                let text = "cannot create temporary relation in non-temporary schema";
                return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, text));
            }
            _ if is_own => {
                let lasting = Persistence::Temporary(OnCommit::PreserveRows);
                return Ok((self.enter_temporary().await?, lasting));
            }
            PersistenceSpec::Permanent | PersistenceSpec::Unlogged => {}
        }
        let open = &mut *self.cx.open;
        let schema = match &name.schema {
            Some(schema) => schema.clone(),
            None => {
                let path = self.cx.session.settings.present().search_path.clone();
                let mut first = None;
                let may_be = |schema: &&String| {
                    !system::is_virtual_schema(schema) && !system::is_temporary_schema(schema)
                };
                for schema in path.iter().filter(may_be) {
                    if open.catalog.schema(&mut open.txn, schema).await?.is_some() {
                        first = Some(schema.clone());
                        break;
                    }
                }
                first.ok_or_else(|| {
                    let text = "no schema has been selected to create in";
                    SqlError::new(SqlState::INVALID_SCHEMA_NAME, text)
                })?
            }
        };
        if system::is_virtual_schema(&schema) {
            let text = format!("permission denied for schema {schema}");
            return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, text));
        }
        if open.catalog.schema(&mut open.txn, &schema).await?.is_none() {
            return Err(no_schema(&schema).at_if(name.position));
        }
        self.cx.check_may_create(&schema).await?;
        Ok((schema, persistence_of(lasting)))
    }

    /// Prepares to create an object in the session's temporary schema, and returns its name.
    async fn enter_temporary(&mut self) -> SqlResult<String> {
        sql_statement::context::restricted::forbid(&self.cx.session, "create temporary table")?;
        if let Some(bound) = self.cx.current_role.bound.clone()
            && let Some(table) = self.cx.roles().await?
            && let Some(roles) = table.roles()
            && !bound.privileges(&roles.database, Securable::Database).has(Privileges::TEMPORARY)
        {
            let place = format!("database \"{}\"", self.cx.session.database);
            return Err(denied(format!("permission denied to create temporary tables in {place}")));
        }
        let schema = self.cx.session.temporary;
        let schema = schema.ok_or_else(|| SqlError::internal("missing temporary schema"))?;
        self.cx.open.uses_temporary = true;
        schema.enter(&mut self.cx.open.txn).await?;
        Ok(schema.name().to_string())
    }
}

/// Converts parsed persistence to its descriptor form.
pub(crate) fn persistence_of(lasting: PersistenceSpec) -> Persistence {
    match lasting {
        PersistenceSpec::Permanent => Persistence::Permanent,
        PersistenceSpec::Unlogged => Persistence::Unlogged,
        PersistenceSpec::Temporary(action) => Persistence::Temporary(match action {
            CommitAction::PreserveRows => OnCommit::PreserveRows,
            CommitAction::DeleteRows => OnCommit::DeleteRows,
            CommitAction::Drop => OnCommit::Drop,
        }),
    }
}
