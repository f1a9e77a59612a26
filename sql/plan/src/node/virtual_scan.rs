//! A scan of a system table.

use std::sync::Arc;

use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_catalog::function::Kernel;
use sql_values::types::{Form, SqlType};

use super::column_types;
use crate::Expr;
use crate::display::{ExprFormatter, names};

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
    fn names(&self, slot: usize) -> (&str, &str) {
        let position = self.columns.get(slot).and_then(|id| self.table.position(*id));
        (self.table.name.as_str(), position.map_or("", |at| self.table.columns[at].name.as_str()))
    }

    /// Returns whether a value of this slot leads straight to one object of a large system table, or
    /// to a few with the same name.
    pub fn finds_directly(&self, slot: usize) -> bool {
        matches!(
            self.names(slot),
            ("pg_class", "oid" | "relname" | "reltype")
                | ("pg_type", "oid" | "typname")
                | ("pg_collation", "oid")
                | ("pg_attribute", "attrelid")
                | ("pg_attrdef", "adrelid")
                | ("pg_index", "indrelid" | "indexrelid")
                | ("pg_constraint", "conrelid")
                | ("pg_trigger", "tgrelid")
                | ("pg_sequence", "seqrelid")
                | ("pg_enum", "enumtypid")
                | ("pg_inherits", "inhrelid")
                | ("pg_description", "objoid")
        )
    }

    /// Like [`Self::finds_directly`], but false if some values, such as zero, need all rows.
    pub fn always_finds_directly(&self, slot: usize) -> bool {
        self.finds_directly(slot)
            && !matches!(self.names(slot), (_, "conrelid" | "reltype") | ("pg_collation", _))
    }

    /// Returns the names and OIDs by which a large system table is searched.
    pub fn object_keys(&self) -> impl Iterator<Item = &Expr> {
        self.equalities().into_iter().filter_map(|(slot, value)| {
            // These select few rows too, but finding them can take a pass over the catalog.
            let is_selective = matches!(
                self.names(slot),
                ("pg_attrdef" | "pg_constraint" | "pg_trigger", "oid") | ("pg_depend", "refobjid")
            );
            (is_selective || self.finds_directly(slot)).then_some(value)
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
