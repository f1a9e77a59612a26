//! Temporary and unlogged relations.

use sql_catalog::descriptor::rights::{Privileges, Securable};
use sql_catalog::descriptor::{OnCommit, Persistence, TableDescriptor};
use sql_parse::{CommitAction, Lasting};
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::Table;
use super::depend::Thing;
use crate::catalog::links;
use crate::work::Work;
use crate::work::authority::denied;

/// Converts parsed persistence to its descriptor form.
pub(super) fn persistence_of(lasting: Lasting) -> Persistence {
    match lasting {
        Lasting::Permanent => Persistence::Permanent,
        Lasting::Unlogged => Persistence::Unlogged,
        Lasting::Temporary(action) => Persistence::Temporary(match action {
            CommitAction::PreserveRows => OnCommit::PreserveRows,
            CommitAction::DeleteRows => OnCommit::DeleteRows,
            CommitAction::Drop => OnCommit::Drop,
        }),
    }
}

impl Work<'_> {
    /// SET LOGGED and SET UNLOGGED, of a table and the sequences of its columns.
    pub(super) async fn set_logged(&mut self, old: &Table, logged: bool) -> SqlResult<()> {
        if old.is_temporary() {
            let name = &old.name;
            let text =
                format!("cannot change logged status of table \"{name}\" because it is temporary");
            return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, text));
        }
        let persistence = if logged { Persistence::Permanent } else { Persistence::Unlogged };
        self.put_table(old, TableDescriptor { persistence, ..(**old).clone() })?;
        for (_, sequence) in links::owned(&mut self.open.txn, old.place()).await? {
            let old = self.begin_change(sequence).await?;
            self.put_table(&old, TableDescriptor { persistence, ..(*old).clone() })?;
        }
        Ok(())
    }

    /// Prepares to create an object in the session's temporary schema, and returns its name.
    pub(super) async fn enter_temporary(&mut self) -> SqlResult<String> {
        if let Some(bound) = self.acting.bound.clone()
            && let Some(table) = self.roles().await?
            && let Some(roles) = &table.roles
            && !bound.privileges(&roles.database, Securable::Database).has(Privileges::TEMPORARY)
        {
            let place = format!("database \"{}\"", self.database);
            return Err(denied(format!("permission denied to create temporary tables in {place}")));
        }
        let schema = self.temporary;
        let schema = schema.ok_or_else(|| SqlError::internal("missing temporary schema"))?;
        self.open.uses_temporary = true;
        schema.enter(&mut self.open.txn).await?;
        Ok(schema.name().to_string())
    }

    /// Runs ON COMMIT actions for the temporary tables that the transaction created or wrote.
    pub(crate) async fn end_temporary(&mut self) -> SqlResult<()> {
        let mut doomed = Vec::new();
        for id in std::mem::take(&mut self.open.temporary) {
            let open = &mut *self.open;
            let Some(table) = open.catalog.table_by_id(&mut open.txn, id).await? else { continue };
            match table.persistence {
                Persistence::Temporary(OnCommit::DeleteRows) => self.clear_table(&table).await?,
                Persistence::Temporary(OnCommit::Drop) => doomed.push(Thing::Relation(table)),
                _ => {}
            }
        }
        self.drop_all(doomed, true).await.map(|_| ())
    }

    /// DISCARD TEMP.
    pub(crate) async fn drop_temporary(&mut self) -> SqlResult<()> {
        let Some(schema) = self.temporary else { return Ok(()) };
        let open = &mut *self.open;
        let found = open.catalog.relations(&mut open.txn, schema.name()).await?;
        let doomed = found.into_iter().map(Thing::Relation).collect();
        self.drop_all(doomed, true).await.map(|_| ())
    }
}
