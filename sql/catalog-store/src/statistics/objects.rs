//! Finds the statistics objects that apply to a table, and the expressions that they need.

use std::sync::Arc;

use sql_catalog::descriptor::statistics_object::StatisticsObject;
use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};
use txn::db::{Access, TxnHandle};

use crate::{codec, links};

/// The most expressions of one table that an analysis computes.
pub(super) const MAX_EXPRESSIONS: usize = 64;

/// Prepares bound SQL over a table's columns. Returns `None` if it needs a session to run.
pub type Compiler = fn(&Arc<TableDescriptor>, &str) -> Option<Box<dyn CompiledExpression>>;

/// An expression of a statistics object.
pub trait CompiledExpression: Send + Sync {
    /// Returns the type of its values, which is a built-in one.
    fn ty(&self) -> SqlType;
    /// Returns its value for a row, or NULL if it fails.
    fn evaluate(&self, row: &[Datum]) -> Datum;
}

/// Returns the ID under which the statistics list a table's `nth` expression.
pub(super) fn expression_id(nth: usize) -> ColumnId {
    ColumnId(u16::MAX - MAX_EXPRESSIONS as u16 + nth as u16)
}

/// Reads the objects of a table and of its ancestors, which have no rows of their own to analyze.
/// Omits those that a target of zero has turned off.
pub(super) async fn read(
    txn: &mut TxnHandle,
    table: &TableDescriptor,
) -> SqlResult<Vec<StatisticsObject>> {
    let mut objects = Vec::new();
    let mut described = vec![table.id];
    described.extend(&table.family.parents);
    let mut next = 0;
    while let Some(&owner) = described.get(next) {
        next += 1;
        let mut ids = links::views(txn, table.database.place(owner)).await?;
        ids.extend((owner != table.id).then_some(owner));
        for id in ids {
            let stored =
                txn.read(keys::descriptor(table.database, id), Access::Peek).await.or_sql()?;
            let Some(found) = stored.map(|it| codec::decode_table(&it)).transpose()? else {
                continue;
            };
            if let Some((_, object)) = found.statistics_object() {
                objects.extend((object.target != 0).then(|| object.clone()));
            } else if let Some(ancestor) = found.relation() {
                for parent in &ancestor.family.parents {
                    if !described.contains(parent) {
                        described.push(*parent);
                    }
                }
            }
        }
    }
    Ok(objects)
}
