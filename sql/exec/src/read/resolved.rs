//! The key encoder and the decoders of a scan, resolved once for a plan.

use sql_catalog::descriptor::ColumnId;
use sql_plan::{Expr, KeyValues, node};
use sql_rows::row::{EntryLayout, KeyEncoder, Row, RowDecoder};
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use crate::spans::{is_key_as_given, is_plain_key};

/// A scan of a program.
pub(crate) struct ResolvedScan {
    pub(crate) encoder: KeyEncoder,
    pub(crate) decoder: RowDecoder,
    /// Set if the entries of a secondary index have all wanted columns.
    pub(crate) entries: Option<EntryLayout>,
    /// The entries only point to the rows.
    pub(crate) has_pointers: bool,
    pub(crate) has_small_rows: bool,
    /// The conversion of a value to a key may need the session's time zone.
    pub(crate) needs_zone: bool,
    pub(crate) width: usize,
    pub(crate) is_point: bool,
}

impl ResolvedScan {
    pub(crate) fn new(scan: &node::Scan) -> Option<Self> {
        Self::yielding(scan, &scan.columns)
    }

    /// If a projection only rearranges the columns of a scan, resolves a scan that yields them so.
    pub(crate) fn picking(scan: &node::Scan, exprs: &[Expr]) -> Option<Self> {
        let column = |expr: &Expr| match expr {
            Expr::Slot(slot, _) => scan.columns.get(*slot).copied(),
            _ => None,
        };
        if scan.filter.is_some() {
            return None;
        }
        Self::yielding(scan, &exprs.iter().map(column).collect::<Option<Vec<_>>>()?)
    }

    fn yielding(scan: &node::Scan, columns: &[ColumnId]) -> Option<Self> {
        let table = &*scan.table;
        let index = scan.table.index(scan.index)?;
        let encoder = KeyEncoder::new(table, index).ok()?;
        let entries = scan.is_index_only().then(|| EntryLayout::new(table, index, columns));
        let used = scan.spans.iter().map(|it| it.prefix.len() + it.bounds.len().min(1)).max();
        Some(ResolvedScan {
            needs_zone: encoder.types().iter().take(used.unwrap_or(0)).any(|ty| !is_plain_key(*ty)),
            has_pointers: entries.is_none() && !table.holds_rows(index),
            has_small_rows: entries.is_some() || super::has_small_rows(table),
            entries: entries.transpose().ok()?,
            encoder,
            decoder: RowDecoder::new(table, columns),
            width: columns.len(),
            is_point: Self::reads_one_key(scan),
        })
    }

    /// True if a scan looks up one key of a unique index.
    pub(crate) fn reads_one_key(scan: &node::Scan) -> bool {
        matches!((scan.table.index(scan.index), &scan.spans[..]), (Some(index), [span])
            if index.unique && span.is_point(index.key.len()))
    }

    /// Appends the columns of the scan's only key, if its values need no conversion. `compute`
    /// evaluates those that are neither constants nor parameters.
    pub(crate) fn push_key(
        &self,
        key: &mut Vec<u8>,
        scan: &node::Scan,
        params: &[Datum],
        compute: &mut dyn FnMut(&Expr) -> Option<Datum>,
    ) -> Option<()> {
        let span = scan.spans.first().filter(|_| self.is_point)?;
        for (at, (given, ty)) in span.prefix.iter().zip(self.encoder.types()).enumerate() {
            let value = match given {
                KeyValues::One(Expr::Const(value, _)) => value,
                KeyValues::One(Expr::Param(number, _)) => params.get(*number)?,
                KeyValues::One(expr) => &compute(expr)?,
                _ => return None,
            };
            if !is_key_as_given(*ty, value) {
                return None;
            }
            self.encoder.push(key, at, value).ok()?;
        }
        Some(())
    }

    /// Decodes the scan's `width` columns.
    pub(super) fn row(&self, stored: &[u8], width: usize) -> SqlResult<Row> {
        let mut row = Row::with_capacity(width);
        self.decoder.append(stored, &mut row)?;
        Ok(row)
    }
}
