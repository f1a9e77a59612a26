//! Concatenation of inputs.

use std::fmt::Write;
use std::sync::Arc;

use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_values::types::SqlType;

use super::{Filter, Node, Project, Scan};
use crate::IndexSpan;
use crate::display::ExprFormatter;
use crate::span::span_exprs;

/// Concatenates its inputs. Used for UNION ALL, UNION (under a Distinct) and partitions.
#[derive(Clone, Debug, PartialEq)]
pub struct Append {
    /// The inputs; same types.
    pub inputs: Vec<Node>,
    /// Run-time partition pruning.
    pub choice: Option<Choice>,
}

/// Pruning data for an Append over partitions. Partitions that cannot match are skipped.
#[derive(Clone, Debug, PartialEq)]
pub struct Choice {
    /// The table.
    pub table: Arc<TableDescriptor>,
    /// The place of each input among the table's partitions.
    pub places: Vec<usize>,
    /// Alternative constraints on the partition key, as index spans. Empty means unconstrained.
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
    /// Creates an Append without pruning.
    pub fn of(inputs: Vec<Node>) -> Append {
        Append { inputs, choice: None }
    }

    /// Returns whether the whole partition key is fixed, so that at most one input is read.
    pub fn is_single(&self) -> bool {
        let Some(Choice { table, spans, .. }) = &self.choice else { return false };
        let parts = table.family.partitioning.as_ref().map_or(0, |by| by.key.len());
        matches!(spans.as_slice(), [span] if span.is_point(parts))
    }

    /// Returns the scan of an input that only filters and projects its rows.
    pub fn scan(&self, input: usize) -> Option<&Scan> {
        let mut node = self.inputs.get(input)?;
        loop {
            match node {
                Node::Filter(Filter { input, .. }) | Node::Project(Project { input, .. }) => {
                    node = input;
                }
                Node::Scan(scan) => return Some(scan),
                _ => return None,
            }
        }
    }

    /// Returns the global key of which all inputs look up the same values. Together they then have
    /// at most one row for each value.
    pub fn global_key(&self) -> Option<&IndexDescriptor> {
        self.choice.as_ref()?.table.global_keys().find(|whole| {
            let Some(Scan { spans, .. }) = self.scan(0) else { return false };
            let lists_values = |span: &IndexSpan| {
                span.equalities() == whole.key.len()
                    && span.exprs().into_iter().all(|expr| !expr.is_volatile())
            };
            // The key does not cover a partition whose index is not attached yet.
            let is_lookup = |scan: &Scan| {
                scan.spans == *spans
                    && scan.table.part_of(whole).is_some_and(|part| part.id == scan.index)
            };
            !spans.is_empty()
                && spans.iter().all(lists_values)
                && (0..self.inputs.len()).all(|at| self.scan(at).is_some_and(is_lookup))
        })
    }

    pub(super) fn slot_types(&self) -> Vec<SqlType> {
        self.inputs.first().map(Node::types).unwrap_or_default()
    }

    pub(super) fn head(&self, show: &ExprFormatter) -> String {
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
