//! Resolves the names of relations and other objects.

use std::sync::Arc;

use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::{Object, ObjectKind, TableDescriptor};
use sql_catalog::{always_installed, resolve, system};
use sql_parse::Name;
use sql_planner::bind::Environment;
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::descriptors;
use crate::context::transaction::OpenTxn;
use crate::context::{StatementContext, undefined};

impl StatementContext<'_> {
    /// Resolves a name to a user or system relation.
    #[txn::boxed]
    pub async fn find_table(&mut self, name: &Name) -> SqlResult<Option<Arc<TableDescriptor>>> {
        name.within(self.session.database)?;
        let schemas = self.schemas_for(name).await?;
        for schema in schemas {
            if system::is_virtual_schema(&schema) {
                if let Some(table) =
                    self.session.settings.present().version.table(&schema, &name.name)
                {
                    return Ok(Some(table));
                }
            } else {
                let OpenTxn { txn, catalog, .. } = &mut *self.open;
                let Some(table) = catalog.table(txn, &schema, &name.name).await? else { continue };
                if name.schema.is_none() && always_installed::VIEWS.contains(&name.name.as_str()) {
                    let is_hidden =
                        |it: &Environment<'_>| Ok(resolve::is_hidden_relation(it.catalog, &table));
                    if Box::pin(descriptors::bind(self, &[], is_hidden)).await?.0 {
                        continue;
                    }
                }
                return Ok(Some(table));
            }
        }
        Ok(None)
    }

    /// Resolves a name to a non-system object.
    #[txn::boxed]
    pub async fn find_object(&mut self, name: &Name) -> SqlResult<Option<Object>> {
        let schemas = self.schemas_for(name).await?;
        for schema in schemas.iter().filter(|schema| !system::is_virtual_schema(schema)) {
            let OpenTxn { txn, catalog, .. } = &mut *self.open;
            if let Some(object) = catalog.object(txn, schema, &name.name).await? {
                return Ok(Some(object));
            }
        }
        Ok(None)
    }

    /// Resolves a stored table. Fails with 42P01 if missing, 42809 for other kinds or 42501 for a
    /// system table.
    #[txn::boxed]
    pub async fn stored_table(&mut self, name: &Name) -> SqlResult<Arc<TableDescriptor>> {
        let Some(table) = self.find_table(name).await? else {
            return Err(match self.find_object(name).await? {
                Some(Object { kind, .. }) if kind != ObjectKind::Table => {
                    let text = format!("\"{}\" is {}", name.name, kind.noun());
                    SqlError::new(SqlState::WRONG_OBJECT_TYPE, text)
                }
                _ => undefined(name),
            });
        };
        if table.object_kind() != ObjectKind::Table {
            let text = format!("\"{}\" is not a table", table.name);
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
        }
        if table.id.0 < FIRST_USER_OID {
            let text = format!("permission denied: \"{}\" is a system catalog", table.name);
            return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, text));
        }
        self.check_own_if_temporary(&table, self.current_role.bound.is_none()).map(|()| table)
    }
}
