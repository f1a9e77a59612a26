//! One input after the other.

use std::fmt::Write;
use std::sync::Arc;

use sql_catalog::descriptor::TableDescriptor;
use sql_values::types::SqlType;

use super::Node;
use crate::IndexSpan;
use crate::show::Show;
use crate::span::span_exprs;

/// The rows of all inputs, one after the other (UNION ALL; with Distinct above it, UNION; the partitions of a table).
#[derive(Clone, Debug, PartialEq)]
pub struct Append {
    /// The inputs; same types.
    pub inputs: Vec<Node>,
    /// Which of them can have rows at all.
    pub choice: Option<Choice>,
}

/// The inputs are partitions of a table: those that cannot have what is asked for are not read.
#[derive(Clone, Debug, PartialEq)]
pub struct Choice {
    /// The table.
    pub table: Arc<TableDescriptor>,
    /// The place of each input among the table's partitions.
    pub places: Vec<usize>,
    /// What is asked of the partition key, like the key of an index: one of these. Empty means anything.
    pub spans: Vec<IndexSpan>,
}

shape! {
    Append { inputs, choice }
    inputs |visit| { inputs.into_iter().for_each(|input| visit(input, 0)) }
    exprs |visit| {
        let spans = choice.into_iter().flat_map(|Choice { spans, .. }| spans);
        for span in spans {
            span_exprs!(span, visit);
        }
    }
}

impl Choice {
    /// Returns the types of the partition key.
    pub fn key_types(&self) -> Vec<SqlType> {
        self.table.family.partitioning.iter().flat_map(|by| &by.key).map(|part| part.ty).collect()
    }
}

impl Append {
    /// All of its inputs.
    pub fn of(inputs: Vec<Node>) -> Append {
        Append { inputs, choice: None }
    }

    /// A row at most comes of one of its inputs: the whole partition key is given.
    pub fn is_single(&self) -> bool {
        let Some(Choice { table, spans, .. }) = &self.choice else { return false };
        let parts = table.family.partitioning.as_ref().map_or(0, |by| by.key.len());
        matches!(spans.as_slice(), [span] if span.is_point(parts))
    }

    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        self.inputs.first().map(Node::types).unwrap_or_default()
    }

    pub(super) fn head(&self, show: &Show) -> String {
        let mut text = "Append".to_owned();
        if let Some(choice) = &self.choice {
            let _ = write!(text, " {}", choice.table.name);
            for span in &choice.spans {
                let _ = write!(text, " {}", show.span(span));
            }
        }
        text
    }
}
