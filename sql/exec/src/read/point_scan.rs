//! The key encoder and the row decoder of a scan by one key, resolved once for a plan.

use bytes::Bytes;
use sql_catalog::descriptor::IndexDescriptor;
use sql_plan::{Expr, KeyValues, node};
use sql_rows::row::{KeyEncoder, Row, RowDecoder};
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use crate::spans::is_key_as_given;

/// A scan of one key of a unique index.
pub(crate) struct PointScan {
    key: KeyEncoder,
    decoder: RowDecoder,
}

impl PointScan {
    pub(crate) fn new(scan: &node::Scan) -> Option<Self> {
        let key = KeyEncoder::new(&scan.table, scan.table.index(scan.index)?).ok()?;
        Some(PointScan { key, decoder: RowDecoder::new(&scan.table, &scan.columns) })
    }

    /// Returns the scan's key, if it consists of constants and parameters that need no conversion.
    pub(super) fn key(
        &self,
        (scan, index): (&node::Scan, &IndexDescriptor),
        params: &[Datum],
    ) -> Option<Bytes> {
        let ([span], types) = (&scan.spans[..], self.key.types()) else { return None };
        (span.prefix.len() == types.len()).then_some(())?;
        let mut key = self.key.begin();
        for (at, (given, ty)) in span.prefix.iter().zip(types).enumerate() {
            let value = match given {
                KeyValues::One(Expr::Const(value, _)) => value,
                KeyValues::One(Expr::Param(number, _)) => params.get(*number)?,
                _ => return None,
            };
            is_key_as_given(*ty, value).then_some(())?;
            self.key.push(&mut key, at, value).ok()?;
        }
        Some(self.key.finish(key, index))
    }

    /// Decodes the scan's `width` columns.
    pub(super) fn row(&self, stored: &[u8], width: usize) -> SqlResult<Row> {
        let mut row = Row::with_capacity(width);
        self.decoder.append(stored, &mut row)?;
        Ok(row)
    }
}
