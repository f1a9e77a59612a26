//! Temporary and unlogged relations.

use sql_catalog::descriptor::{OnCommit, Persistence, TableDescriptor};
use sql_schema::links;
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::changer::{SchemaChanger, Table};
use crate::object_address::ObjectAddress;
use crate::rows;

/// SET LOGGED and SET UNLOGGED, of a table and the sequences of its columns.
pub(super) async fn set_logged(
    changer: &mut SchemaChanger<'_>,
    old: &Table,
    logged: bool,
) -> SqlResult<()> {
    if old.is_temporary() {
        let name = &old.name;
        let text =
            format!("cannot change logged status of table \"{name}\" because it is temporary");
        return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, text));
    }
    let persistence = if logged { Persistence::Permanent } else { Persistence::Unlogged };
    changer.put_table(old, TableDescriptor { persistence, ..(**old).clone() })?;
    for (_, sequence) in links::owned(&mut changer.cx.open.txn, old.place()).await? {
        let old = changer.cx.begin_change(sequence).await?;
        changer.put_table(&old, TableDescriptor { persistence, ..(*old).clone() })?;
    }
    Ok(())
}

/// Runs ON COMMIT actions for the temporary tables that the transaction created or wrote.
#[txn::boxed]
pub async fn end_temporary(changer: &mut SchemaChanger<'_>) -> SqlResult<()> {
    let mut doomed = Vec::new();
    for id in std::mem::take(&mut changer.cx.open.temporary) {
        let open = &mut *changer.cx.open;
        let Some(table) = open.catalog.table_by_id(&mut open.txn, id).await? else { continue };
        match table.persistence {
            Persistence::Temporary(OnCommit::DeleteRows) => {
                rows::clear_table(changer, &table).await?
            }
            Persistence::Temporary(OnCommit::Drop) => doomed.push(ObjectAddress::Relation(table)),
            _ => {}
        }
    }
    changer.drop_all(doomed, true).await.map(|_| ())
}

/// DISCARD TEMP.
#[txn::boxed]
pub async fn drop_temporary(changer: &mut SchemaChanger<'_>) -> SqlResult<()> {
    let Some(schema) = changer.cx.session.temporary else { return Ok(()) };
    let open = &mut *changer.cx.open;
    let found = open.catalog.relations(&mut open.txn, schema.name()).await?;
    let doomed = found.into_iter().map(ObjectAddress::Relation).collect();
    changer.drop_all(doomed, true).await.map(|_| ())
}
