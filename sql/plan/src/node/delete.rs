//! DELETE.

use std::sync::Arc;

use sql_catalog::descriptor::TableDescriptor;
use sql_values::types::SqlType;

use super::{Node, returned};
use crate::display::ExprFormatter;
use crate::{Expr, Leaves, WriteRules};

/// Deletes the input's rows, which start with all table columns in order, read under lock.
#[derive(Clone, Debug, PartialEq)]
pub struct Delete {
    /// The table.
    pub table: Arc<TableDescriptor>,
    /// The rows.
    pub input: Box<Node>,
    /// The triggers to fire.
    pub rules: WriteRules,
    /// The partitions or inheritance children, if any.
    pub leaves: Option<Arc<Leaves>>,
    /// RETURNING expressions, over the input's slots.
    pub returning: Option<Vec<Expr>>,
}

shape! {
    Delete { input, returning }
    inputs |visit| { visit(input, 0) }
    exprs |visit| { returning.into_iter().flatten().for_each(visit) }
}

impl Delete {
    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        returned(self.returning.as_deref())
    }

    pub(super) fn head(&self, show: &ExprFormatter) -> String {
        let mut text = format!("Delete {}", self.table.name);
        show.returning(&mut text, self.returning.as_deref());
        text
    }
}
