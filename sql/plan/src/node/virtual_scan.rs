//! A scan of a system table.

use std::sync::Arc;

use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_catalog::function::Kernel;
use sql_values::types::{Form, SqlType};

use super::column_types;
use crate::Expr;
use crate::display::{ExprFormatter, names};

/// Columns of system tables that identify one object, or a few with the same name.
const OBJECT_KEYS: [&str; 10] = [
    "oid",
    "relname",
    "reltype",
    "typname",
    "attrelid",
    "adrelid",
    "indrelid",
    "indexrelid",
    "conrelid",
    "tgrelid",
];

/// System tables that are large enough for a lookup by such a column to pay.
const LARGE_SYSTEM_TABLES: [&str; 8] = [
    "pg_collation",
    "pg_class",
    "pg_type",
    "pg_attribute",
    "pg_attrdef",
    "pg_index",
    "pg_constraint",
    "pg_trigger",
];

/// Rows of a virtual table (`pg_catalog`, `information_schema`). Yields the given columns.
#[derive(Clone, Debug, PartialEq)]
pub struct VirtualScan {
    /// The table.
    pub table: Arc<TableDescriptor>,
    /// Columns to yield.
    pub columns: Vec<ColumnId>,
    /// The row filter, over the yielded slots.
    pub filter: Option<Expr>,
}

shape! {
    VirtualScan { filter }
    inputs |_visit| {}
    exprs |visit| { filter.into_iter().for_each(visit) }
}

/// Returns the slot that an expression reads, also under a cast that keeps its value.
fn plain_slot(mut expr: &Expr) -> Option<usize> {
    loop {
        expr = match expr {
            Expr::Slot(slot, _) => return Some(*slot),
            Expr::Checked { input, rule: None, .. } => input,
            Expr::Cast { input, ty, .. }
                if ty.form() == Form::Oid && input.ty().form() == Form::Oid =>
            {
                input
            }
            _ => return None,
        }
    }
}

impl VirtualScan {
    /// Returns the names and OIDs by which a large system table is searched.
    pub fn object_keys(&self) -> impl Iterator<Item = &Expr> {
        self.equalities().into_iter().filter_map(|(slot, value)| {
            let column = &self.table.columns[self.table.position(*self.columns.get(slot)?)?];
            let is_large = LARGE_SYSTEM_TABLES.contains(&self.table.name.as_str());
            (is_large && OBJECT_KEYS.contains(&column.name.as_str())).then_some(value)
        })
    }

    /// Returns the slots that the filter equates with a value that is the same for all rows.
    pub fn equalities(&self) -> Vec<(usize, &Expr)> {
        // nameeq, nameeqtext and texteqname, which have no kernel.
        const NAME_EQUALITIES: [u32; 3] = [62, 240, 247];
        let parts = match &self.filter {
            Some(Expr::And(parts)) => parts.as_slice(),
            filter => filter.as_slice(),
        };
        let sides = parts.iter().filter_map(|part| match part {
            Expr::Call { function, args, .. }
                if function.kernel == Some(Kernel::Equal)
                    || NAME_EQUALITIES.contains(&function.oid) =>
            {
                Some((args.first()?, args.last()?))
            }
            Expr::InList { input, list, .. } if list.len() == 1 => Some((&**input, &list[0])),
            _ => None,
        });
        let both_ways = sides.flat_map(|(left, right)| [(left, right), (right, left)]);
        let fixed = both_ways.filter(|(_, value)| super::Filter::is_one_time(value));
        fixed.filter_map(|(column, value)| Some((plain_slot(column)?, value))).collect()
    }

    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        column_types(&self.table, &self.columns)
    }

    pub(super) fn head(&self, show: &ExprFormatter) -> String {
        let columns = names(&self.table, &self.columns);
        let mut text = format!("Virtual {} ({columns})", self.table.name);
        show.filter(&mut text, self.filter.as_ref());
        text
    }
}
