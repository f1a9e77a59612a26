//! Statements that commit one transaction before their last, and what replaces CONCURRENTLY in a block.

use sql_parse::{AlterAction, AlterTable, Ddl, DetachMode, Reindex, ReindexTarget};
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_values::error::{SqlError, SqlResult};

use crate::change::{self, Run};
use crate::dispatch;
use crate::table::detach;

/// Returns whether the session must commit [`run_first_step`] before it runs the statement.
pub fn has_first_step(change: &Ddl) -> bool {
    matches!(change, Ddl::AlterTable(alter) if detach::concurrently(alter).is_some())
}

/// Does the work of the first transaction, unless an earlier attempt has committed it.
#[txn::boxed]
pub async fn run_first_step(cx: &mut DataEditor<'_>, change: &Ddl) -> SqlResult<()> {
    let Ddl::AlterTable(alter) = change else { return Ok(()) };
    let cx = &mut cx.as_role(None);
    Box::pin(dispatch::begin(cx, change, AlterTable::NAME)).await?;
    Box::pin(detach::hide(cx, alter)).await?;
    change::keep_named_roles(cx.open).await
}

/// Handles a statement that should run alone, but is part of a transaction. If release 0.1.0 allowed
/// that, warns and returns the statement without CONCURRENTLY. Otherwise fails with `refusal`.
pub fn within_transaction(
    cx: &CatalogEditor<'_>,
    change: &Ddl,
    refusal: SqlError,
) -> SqlResult<Box<Ddl>> {
    let mut plain = Box::new(change.clone());
    match &mut *plain {
        Ddl::Reindex(Reindex {
            target: ReindexTarget::Index(_) | ReindexTarget::Table(_),
            concurrently,
        }) => *concurrently = false,
        Ddl::AlterTable(alter) => match alter.actions.as_mut_slice() {
            [AlterAction::Detach(_, mode)] => *mode = DetachMode::Plain,
            _ => return Err(refusal),
        },
        _ => return Err(refusal),
    }
    cx.tolerate(refusal);
    Ok(plain)
}
