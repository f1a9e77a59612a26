//! Maps Arrow types to SQL types, and Arrow values to SQL text.

use std::fmt::Write;

use anyhow::{Context, bail, ensure};
use arrow_array::cast::AsArray;
use arrow_array::types::*;
use arrow_array::{Array, ArrayRef, downcast_dictionary_array, downcast_integer_array};
use arrow_schema::{DataType, TimeUnit};

use super::temporal;

/// Returns the SQL type that holds every value of an Arrow type.
pub(super) fn sql_type(data_type: &DataType) -> String {
    use DataType::*;
    let name = match data_type {
        Boolean => "boolean",
        Int8 | Int16 | UInt8 => "smallint",
        Int32 | UInt16 => "integer",
        Int64 | UInt32 => "bigint",
        UInt64 => "numeric(20)",
        Float16 | Float32 => "real",
        Float64 => "double precision",
        Decimal32(digits, scale)
        | Decimal64(digits, scale)
        | Decimal128(digits, scale)
        | Decimal256(digits, scale) => return format!("numeric({digits},{scale})"),
        Binary | LargeBinary | BinaryView | FixedSizeBinary(_) => "bytea",
        Date32 | Date64 => "date",
        Time32(_) | Time64(_) => "time",
        Timestamp(_, None) => "timestamp",
        Timestamp(_, Some(_)) => "timestamptz",
        Duration(_) => "interval",
        Dictionary(_, values) => return sql_type(values),
        List(item) | LargeList(item) | FixedSizeList(item, _) if !item.data_type().is_nested() => {
            return sql_type(item.data_type()) + "[]";
        }
        nested if nested.is_nested() => "jsonb",
        _ => "text",
    };
    name.to_owned()
}

/// Formats values as input for the type that [`sql_type`] chooses.
#[derive(Clone, Copy)]
pub(super) struct Formatter {
    pub truncates_nanoseconds: bool,
    /// Binary values are UUIDs.
    pub is_uuid: bool,
}

fn value<T: ArrowPrimitiveType>(array: &dyn Array, at: usize) -> T::Native {
    array.as_primitive::<T>().value(at)
}

fn list_items(array: &dyn Array, at: usize) -> Option<ArrayRef> {
    match array.data_type() {
        DataType::List(_) => Some(array.as_list::<i32>().value(at)),
        DataType::LargeList(_) => Some(array.as_list::<i64>().value(at)),
        DataType::FixedSizeList(..) => Some(array.as_fixed_size_list().value(at)),
        _ => None,
    }
}

fn joined(parts: impl Iterator<Item = anyhow::Result<String>>) -> anyhow::Result<String> {
    Ok(parts.collect::<anyhow::Result<Vec<_>>>()?.join(","))
}

impl Formatter {
    /// Returns a value's text, or `None` for NULL.
    pub(super) fn text(self, array: &dyn Array, at: usize) -> anyhow::Result<Option<String>> {
        use DataType::*;
        const RANGE: &str = "the date is out of range";
        Ok(Some(match array.data_type() {
            Null => return Ok(None),
            _ if array.is_null(at) => return Ok(None),
            Boolean => array.as_boolean().value(at).to_string(),
            Float16 => value::<Float16Type>(array, at).to_string(),
            Float32 => value::<Float32Type>(array, at).to_string(),
            Float64 => value::<Float64Type>(array, at).to_string(),
            Decimal32(..) => array.as_primitive::<Decimal32Type>().value_as_string(at),
            Decimal64(..) => array.as_primitive::<Decimal64Type>().value_as_string(at),
            Decimal128(..) => array.as_primitive::<Decimal128Type>().value_as_string(at),
            Decimal256(..) => array.as_primitive::<Decimal256Type>().value_as_string(at),
            Utf8 => array.as_string::<i32>().value(at).to_owned(),
            LargeUtf8 => array.as_string::<i64>().value(at).to_owned(),
            Utf8View => array.as_string_view().value(at).to_owned(),
            Binary => self.hex(array.as_binary::<i32>().value(at)),
            LargeBinary => self.hex(array.as_binary::<i64>().value(at)),
            BinaryView => self.hex(array.as_binary_view().value(at)),
            FixedSizeBinary(_) => self.hex(array.as_fixed_size_binary().value(at)),
            Date32 => temporal::date(value::<Date32Type>(array, at), "").context(RANGE)?,
            Date64 => {
                let days = self.micros(array, at, TimeUnit::Millisecond)?.div_euclid(temporal::DAY);
                temporal::date(days.try_into()?, "").context(RANGE)?
            }
            Time32(unit) | Time64(unit) | Duration(unit) => {
                temporal::time(self.micros(array, at, *unit)?)
            }
            Timestamp(unit, zone) => {
                temporal::timestamp(self.micros(array, at, *unit)?, zone.is_some())
                    .context(RANGE)?
            }
            Dictionary(..) => downcast_dictionary_array!(
                array => return array.key(at).map_or(Ok(None), |key| self.text(array.values(), key)),
                other => bail!("type {other} is not supported")
            ),
            List(_) | LargeList(_) | FixedSizeList(..) | Struct(_) | Map(..) => {
                match list_items(array, at).filter(|items| !items.data_type().is_nested()) {
                    Some(items) => self.sql_array(&items)?,
                    None => self.json(array, at)?,
                }
            }
            _ => downcast_integer_array!(
                array => array.value(at).to_string(),
                other => bail!("type {other} is not supported. Skip the column with --columns")
            ),
        }))
    }

    fn hex(self, bytes: &[u8]) -> String {
        let mut text = String::from(if self.is_uuid { "" } else { "\\x" });
        for (at, byte) in bytes.iter().enumerate() {
            let dash = if self.is_uuid && matches!(at, 4 | 6 | 8 | 10) { "-" } else { "" };
            let _ = write!(text, "{dash}{byte:02x}");
        }
        text
    }

    fn micros(self, array: &dyn Array, at: usize, unit: TimeUnit) -> anyhow::Result<i64> {
        let data = array.to_data();
        let count: i64 = match array.data_type() {
            DataType::Time32(_) => data.buffer::<i32>(0)[at].into(),
            _ => data.buffer::<i64>(0)[at],
        };
        let micros = match unit {
            TimeUnit::Second => count.checked_mul(1_000_000),
            TimeUnit::Millisecond => count.checked_mul(1_000),
            TimeUnit::Microsecond => Some(count),
            TimeUnit::Nanosecond => {
                ensure!(
                    self.truncates_nanoseconds || count % 1_000 == 0,
                    "the time is finer than a microsecond. Pass --truncate-nanoseconds"
                );
                Some(count.div_euclid(1_000))
            }
        };
        micros.context("the time is out of range")
    }

    fn sql_array(self, items: &dyn Array) -> anyhow::Result<String> {
        let quoted =
            |text: String| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
        let item = |at| Ok(self.text(items, at)?.map_or_else(|| "NULL".to_owned(), quoted));
        Ok(format!("{{{}}}", joined((0..items.len()).map(item))?))
    }

    /// Builds JSON as text, which keeps every digit of a decimal.
    fn json(self, array: &dyn Array, at: usize) -> anyhow::Result<String> {
        let member = |key: &str, values: &dyn Array, at| -> anyhow::Result<String> {
            Ok(format!("{}:{}", serde_json::to_string(key)?, self.json(values, at)?))
        };
        Ok(if array.is_null(at) {
            "null".to_owned()
        } else if let Some(items) = list_items(array, at) {
            format!("[{}]", joined((0..items.len()).map(|at| self.json(&items, at)))?)
        } else if let Some(record) = array.as_struct_opt() {
            let fields = record.fields().iter().zip(record.columns());
            format!(
                "{{{}}}",
                joined(fields.map(|(field, values)| member(field.name(), values, at)))?
            )
        } else if let Some(map) = array.as_map_opt() {
            let entries = map.value(at);
            let entry = |at| {
                member(
                    &self.text(entries.column(0), at)?.unwrap_or_default(),
                    entries.column(1),
                    at,
                )
            };
            format!("{{{}}}", joined((0..entries.len()).map(entry))?)
        } else {
            let is_literal =
                array.data_type().is_numeric() || *array.data_type() == DataType::Boolean;
            match self.text(array, at)? {
                Some(text) if is_literal && !crate::transfer::number::is_special(&text) => text,
                text => serde_json::to_string(&text)?,
            }
        })
    }
}
