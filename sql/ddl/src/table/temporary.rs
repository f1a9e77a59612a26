//! Temporary and unlogged relations.

use sql_catalog::descriptor::{OnCommit, Persistence, TableDescriptor};
use sql_catalog_store::links;
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::catalog::Catalog;
use crate::change::Table;
use crate::errors::invalid_table;
use crate::object_address::ObjectAddress;
use crate::recursion::Cascade;
use crate::rows;

/// SET LOGGED and SET UNLOGGED, of a table and the sequences of its columns.
pub(super) async fn set_logged(
    cx: &mut CatalogEditor<'_>,
    old: &Table,
    logged: bool,
) -> SqlResult<()> {
    if old.is_temporary() {
        let name = &old.name;
        let text =
            format!("cannot change logged status of table \"{name}\" because it is temporary");
        return Err(invalid_table(text));
    }
    if !logged && !old.publications.is_empty() {
        let name = &old.name;
        let text = format!(
            "cannot change table \"{name}\" to unlogged because it is part of a publication"
        );
        return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
            .detail("Unlogged relations cannot be replicated."));
    }
    let persistence = if logged { Persistence::Permanent } else { Persistence::Unlogged };
    Catalog::of(cx).update(old, TableDescriptor { persistence, ..(**old).clone() })?;
    for (_, sequence) in links::owned(&mut cx.open.txn, old.place()).await? {
        let old = cx.begin_change(sequence).await?;
        Catalog::of(cx).update(&old, TableDescriptor { persistence, ..(*old).clone() })?;
    }
    Ok(())
}

/// Runs ON COMMIT actions for the temporary tables that the transaction created or wrote.
#[txn::boxed]
pub async fn end_temporary(cx: &mut DataEditor<'_>) -> SqlResult<()> {
    let mut dropped = Vec::new();
    for id in std::mem::take(&mut cx.open.temporary) {
        let Some(table) = Catalog::of(cx).table_by_id(id).await? else { continue };
        match table.persistence {
            Persistence::Temporary(OnCommit::DeleteRows) => rows::clear_table(cx, &table).await?,
            Persistence::Temporary(OnCommit::Drop) => {
                dropped.push(ObjectAddress::Object(table.into()))
            }
            _ => {}
        }
    }
    cx.drop_all(dropped, true).await.map(|_| ())
}

/// DISCARD TEMP.
#[txn::boxed]
pub async fn drop_temporary(cx: &mut DataEditor<'_>) -> SqlResult<()> {
    // Dependent definitions must not see the variables of a calling function.
    let cx = &mut cx.as_role(None);
    let Some(schema) = cx.session.temporary else { return Ok(()) };
    let found = cx.open.catalog.relations(&mut cx.open.txn, schema.name()).await?;
    let dropped = found.into_iter().map(ObjectAddress::Object).collect();
    cx.drop_all(dropped, true).await.map(|_| ())
}
