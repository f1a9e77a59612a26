//! Decodes the same columns from many rows, without consulting the descriptor again.

use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType, TypeId};

use super::{Encoded, INT4, INT8, Projection, TIMESTAMP, TIMESTAMPTZ, decode_datum, missing};

/// Some columns of a table.
pub struct RowDecoder {
    stored: Vec<ColumnId>,
    twice: bool,
    mask: u64,
    /// Each column's type, and its value in rows that were written before it was added.
    columns: Vec<(SqlType, Datum)>,
    is_widened: bool,
}

impl RowDecoder {
    /// Resolves the `wanted` columns.
    pub fn new(table: &TableDescriptor, wanted: &[ColumnId]) -> Self {
        let stored = table.layout.all_stored(wanted).into_owned();
        let Projection { twice, mask, .. } = Projection::new(&stored);
        let columns = wanted.iter().map(|id| (type_of(table, *id), missing(table, *id))).collect();
        RowDecoder { stored, twice, mask, columns, is_widened: table.layout.is_widened }
    }

    /// Appends the columns of a stored row to `out`.
    pub fn append(&self, bytes: &[u8], out: &mut Vec<Datum>) -> SqlResult<()> {
        let start = out.len();
        // Writing each datum in place is much faster than moving it there, which stalls the processor.
        for (_, missing) in &self.columns {
            match missing {
                Datum::Null => out.push(Datum::Null),
                missing => out.push(missing.clone()),
            }
        }
        let row = &mut out[start..];
        let wanted = Projection { columns: &self.stored, twice: self.twice, mask: self.mask };
        wanted.each(bytes, &mut |at, value| {
            match (value.0.first(), value.integer()) {
                (Some(&INT4), Some(number))
                    if !self.is_widened
                        && let Ok(number) = number.try_into() =>
                {
                    row[at] = Datum::Int4(number);
                }
                (Some(&INT8), Some(number)) => row[at] = Datum::Int8(number),
                (Some(&TIMESTAMP), Some(micros)) => row[at] = Datum::Timestamp(micros),
                (Some(&TIMESTAMPTZ), Some(micros)) => row[at] = Datum::TimestampTz(micros),
                _ => row[at] = decoded(value, self.is_widened, || self.columns[at].0)?,
            }
            Ok(())
        })
    }
}

/// Decodes a value of one of the most common types.
#[inline]
fn common(value: Encoded<'_>) -> Option<Datum> {
    match *value.0.first()? {
        INT4 => value.integer()?.try_into().ok().map(Datum::Int4),
        INT8 => value.integer().map(Datum::Int8),
        TIMESTAMP => value.integer().map(Datum::Timestamp),
        TIMESTAMPTZ => value.integer().map(Datum::TimestampTz),
        _ => value.text().map(Datum::text),
    }
}

pub(super) fn type_of(table: &TableDescriptor, column: ColumnId) -> SqlType {
    table.position(column).map_or(SqlType::Unknown, |at| table.columns[at].ty)
}

/// Decodes a stored value as the current type of its column.
#[inline]
pub(super) fn decoded(
    value: Encoded<'_>,
    is_widened: bool,
    ty: impl FnOnce() -> SqlType,
) -> SqlResult<Datum> {
    if let Some(value) = common(value).filter(|_| !is_widened) {
        return Ok(value);
    }
    let value = decode_datum(value.0)?;
    match value {
        // Restore enum labels and record field names, which rows do not store.
        Datum::Packed(TypeId::Enum, _) | Datum::Array(_) | Datum::Record(_) | Datum::Range(_) => {
            ty().adopt_stored(value)
        }
        Datum::Int2(_) | Datum::Int4(_) if is_widened => Ok(ty().adopt(value)),
        value => Ok(value),
    }
}
