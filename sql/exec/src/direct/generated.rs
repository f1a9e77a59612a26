//! Rows that are computed for an outer row: those of system tables and of built-in set functions.

use sql_catalog::function::Body;
use sql_plan::node;
use sql_values::memory::row_bytes;
use sql_values::types::Datum;

use super::frame::{Frame, Sink, Step, Stop};
use super::rows::RowList;
use crate::system_rows;

/// The rows of a set function that are passed on together.
const PAGE_ROWS: usize = 32;

impl Frame<'_> {
    pub(super) fn system_rows(&mut self, scan: &node::VirtualScan) -> Step<RowList> {
        let mut equal = Vec::new();
        for (slot, expr) in scan.equalities() {
            equal.push((slot, expr, self.value(expr, &[])?));
        }
        let indexes = self.row_indexes.ok_or(Stop::Unevaluated)?;
        let found = system_rows::search(scan, equal, indexes, self.context()?);
        let found = found.map_err(Stop::of_call)?;
        let mut rows = RowList::with_capacity(scan.columns.len(), found.len());
        for row in found {
            self.charge(row_bytes(&row))?;
            rows.begin_row().extend(row);
        }
        if let Some(filter) = &scan.filter {
            self.filter(filter, &mut rows)?;
        }
        Ok(rows)
    }

    pub(super) fn function_rows(
        &mut self,
        node: &node::TableFunction,
        sink: Sink<'_>,
    ) -> Step<bool> {
        let mut sets = Vec::new();
        for call in &node.calls {
            let Body::Set(body, _) = call.function.body else { return Err(Stop::Unevaluated) };
            let mut args = Vec::new();
            for arg in &call.args {
                args.push(self.value(arg, &[])?);
            }
            sets.push(match call.function.strict && args.iter().any(Datum::is_null) {
                true => None,
                false => Some(body(&self.context()?.eval, &args).map_err(Stop::of_call)?),
            });
        }
        let width = node.types.len();
        let mut number = 0;
        let mut page = RowList::with_capacity(width, 0);
        loop {
            self.spend(1)?;
            let mut row = Vec::with_capacity(width);
            for (set, call) in sets.iter_mut().zip(&node.calls) {
                match set.as_mut().and_then(Iterator::next).transpose().map_err(Stop::of_call)? {
                    // Only the operator converts between a record and its fields.
                    Some(next)
                        if next.len() != call.slots || matches!(next[..], [Datum::Record(_)]) =>
                    {
                        return Err(Stop::Many);
                    }
                    Some(next) => row.extend(next),
                    None => {
                        *set = None;
                        row.resize(row.len() + call.slots, Datum::Null);
                    }
                }
            }
            if sets.iter().all(Option::is_none) {
                return sink(page, self);
            }
            number += 1;
            row.extend(node.ordinality.then_some(Datum::Int8(number)));
            self.charge(row_bytes(&row))?;
            page.begin_row().extend(row);
            if page.len() == PAGE_ROWS {
                if !sink(page, self)? {
                    return Ok(false);
                }
                page = RowList::with_capacity(width, PAGE_ROWS);
            }
        }
    }
}
