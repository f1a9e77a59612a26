//! Finds the rows of a system table, for operators and for programs.
//!
//! - VIRTUAL-SCAN-1. The projection and equality filters are pushed down to the generator, because
//!   most catalog queries concern one table out of many. The scan still applies its filter.
//! - VIRTUAL-SCAN-2. A scan that is repeated for many outer rows generates its rows once and hashes
//!   them.

use sql_catalog::descriptor::ColumnId;
use sql_plan::{Expr, node};
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;

use crate::context::{ExecContext, ScanHints};
use crate::keys::KeyTable;
use crate::lookup_cache::{LookupCache, RowIndex, hash_alike, is_invariant};

/// Searches by name or OID that run before the table is hashed. They make few rows each.
const KEYED_SEARCHES: usize = 256;
/// Any other search may cost as much as making all rows.
const OTHER_SEARCHES: usize = 2;

/// Returns at least the rows that satisfy the scan's equalities, which come with their values.
pub(crate) fn search(
    node: &node::VirtualScan,
    equal: Vec<(usize, &Expr, Datum)>,
    indexes: &LookupCache<RowIndex>,
    ctx: &ExecContext<'_>,
) -> SqlResult<Vec<Row>> {
    let types = node.types();
    let mut constant = Vec::new();
    let mut varying = Vec::new();
    for (slot, expr, value) in equal {
        if value.is_null() {
            return Ok(Vec::new());
        } else if is_invariant(expr) {
            constant.push((slot, value));
        } else if hash_alike(types[slot], expr.ty()) {
            varying.push((slot, value));
        }
    }
    let build = || {
        let keys = KeyTable::new(varying.iter().map(|(slot, _)| types[*slot].base()).collect());
        let mut index = RowIndex { keys, rows: Vec::new(), held: ctx.eval.memory.reserve() };
        for row in generate(node, &constant, ctx).ok()? {
            let key = varying.iter().map(|(slot, _)| row[*slot].clone()).collect();
            let (number, is_new) = index.keys.insert(key, &mut index.held).ok()?;
            index.held.grow_row(&row).ok()?;
            index.rows.extend(is_new.then(Vec::new));
            index.rows[number].push(row);
        }
        Some(index)
    };
    let is_cheap = varying.iter().any(|(slot, _)| node.finds_directly(*slot));
    let after = if is_cheap { KEYED_SEARCHES } else { OTHER_SEARCHES };
    let Some(index) = indexes.get(node, after, build) else {
        return generate(node, &[constant, varying].concat(), ctx);
    };
    let key: Row = varying.into_iter().map(|(_, value)| value).collect();
    Ok(index.keys.find(&key).map(|number| index.rows[number].clone()).unwrap_or_default())
}

/// Makes at least the rows whose slots have the given values.
pub(crate) fn generate(
    node: &node::VirtualScan,
    equal: &[(usize, Datum)],
    ctx: &ExecContext<'_>,
) -> SqlResult<Vec<Row>> {
    let table = &node.table;
    let columns = positions(node)?;
    let name = |slot: usize| table.columns[columns[slot]].name.clone();
    let equal = equal.iter().map(|(slot, value)| (name(*slot), value.clone())).collect();
    ctx.virtual_tables.rows(table, &ScanHints { columns, equal }, &ctx.eval)
}

/// Returns the position in the table of each slot.
pub(crate) fn positions(node: &node::VirtualScan) -> SqlResult<Vec<usize>> {
    let position = |id: &ColumnId| {
        let missing = || SqlError::internal(format!("{} has no column {}", node.table.name, id.0));
        node.table.position(*id).ok_or_else(missing)
    };
    node.columns.iter().map(position).collect()
}
