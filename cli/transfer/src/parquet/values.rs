//! Writes Arrow values in the notation of the SQL type that receives them.

use std::cell::Cell;
use std::fmt::Write;

use anyhow::{Context, bail, ensure};
use arrow_array::cast::AsArray;
use arrow_array::types::*;
use arrow_array::{Array, ArrayRef, downcast_integer_array};
use arrow_schema::{DataType, TimeUnit};

use super::schema::Meaning;
use super::{MAX_NESTED_BYTES, pandas, temporal};
use crate::number::is_special;
use crate::record::MAX_RECORD_BYTES;
use crate::target::{Base, Target};

/// One value of an array.
#[derive(Clone, Copy)]
pub(super) struct Value<'a> {
    pub array: &'a dyn Array,
    pub at: usize,
    pub meaning: &'a Meaning,
}

impl<'a> Value<'a> {
    fn is_null(self) -> bool {
        *self.array.data_type() == DataType::Null || self.array.is_null(self.at)
    }

    fn native<T: ArrowPrimitiveType>(self) -> T::Native {
        self.array.as_primitive::<T>().value(self.at)
    }

    fn bytes(self) -> Option<&'a [u8]> {
        match self.array.data_type() {
            DataType::BinaryView => Some(self.array.as_binary_view().value(self.at)),
            DataType::FixedSizeBinary(_) => Some(self.array.as_fixed_size_binary().value(self.at)),
            _ => None,
        }
    }

    fn items(self) -> Option<ArrayRef> {
        match self.array.data_type() {
            DataType::List(_) => Some(self.array.as_list::<i32>().value(self.at)),
            DataType::LargeList(_) => Some(self.array.as_list::<i64>().value(self.at)),
            DataType::FixedSizeList(..) => Some(self.array.as_fixed_size_list().value(self.at)),
            _ => None,
        }
    }
}

fn check_length(bytes: usize) -> anyhow::Result<()> {
    ensure!(bytes <= MAX_RECORD_BYTES, "the value is longer than the limit of 576 MiB");
    Ok(())
}

/// Joins parts with commas. It stops at the limit, because many items can share one long value.
fn joined(
    [open, close]: [&str; 2],
    parts: impl Iterator<Item = anyhow::Result<String>>,
) -> anyhow::Result<String> {
    let mut text = open.to_owned();
    for (at, part) in parts.enumerate() {
        text.extend([if at == 0 { "" } else { "," }, &part?]);
        ensure!(
            text.len() <= MAX_NESTED_BYTES,
            "the nested value is longer than the limit of 16 MiB"
        );
    }
    Ok(text + close)
}

/// Quotes an element of an array, or a key or value of an `hstore`.
fn quoted(text: Option<String>) -> String {
    let quote = |text: String| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    text.map_or_else(|| "NULL".to_owned(), quote)
}

fn hex(bytes: &[u8], is_uuid: bool) -> anyhow::Result<String> {
    check_length(2 * bytes.len())?;
    let mut text = String::from(if is_uuid { "" } else { "\\x" });
    for (at, byte) in bytes.iter().enumerate() {
        let dash = if is_uuid && matches!(at, 4 | 6 | 8 | 10) { "-" } else { "" };
        write!(text, "{dash}{byte:02x}")?;
    }
    Ok(text)
}

fn interval(bytes: &[u8], is_signed: bool) -> anyhow::Result<String> {
    let ([months, days, millis], []) = bytes.as_chunks::<4>() else { bail!(super::DAMAGED) };
    let [months, days, millis] = [months, days, millis].map(|part| match is_signed {
        true => i64::from(i32::from_le_bytes(*part)),
        false => i64::from(u32::from_le_bytes(*part)),
    });
    Ok(format!("{months} mons {days} days {}", temporal::time(millis * 1_000)))
}

/// Formats values as input for SQL types.
#[derive(Clone, Copy)]
pub(super) struct Formatter<'a> {
    /// Set when a time loses digits, because SQL's types keep only microseconds.
    pub has_cut_time: &'a Cell<bool>,
}

impl Formatter<'_> {
    /// Returns a value's text for a column, or `None` for NULL.
    pub(super) fn text(self, value: Value<'_>, target: Target) -> anyhow::Result<Option<String>> {
        if value.is_null() {
            return Ok(None);
        }
        let data_type = value.array.data_type();
        let other = Target { base: Base::Other, is_array: false };
        let text = match (value.items(), target.base) {
            (Some(items), _) if target.is_array => self.sql_array(value, &items, target.base)?,
            (Some(items), Base::Vector) => {
                let meaning = value.meaning.item();
                let item = |at| -> anyhow::Result<String> {
                    let text = self.text(Value { array: &items, at, meaning }, other)?;
                    text.context("a vector cannot have a NULL element")
                };
                joined(["[", "]"], (0..items.len()).map(item))?
            }
            (Some(items), Base::Other) if !items.data_type().is_nested() => {
                let is_binary = matches!(items.data_type(), DataType::BinaryView);
                self.sql_array(value, &items, if is_binary { Base::Bytea } else { Base::Other })?
            }
            (None, Base::Hstore) if data_type.is_nested() => {
                let pair = |key: String, value: Value<'_>| -> anyhow::Result<String> {
                    Ok(format!("{}=>{}", quoted(Some(key)), quoted(self.text(value, other)?)))
                };
                self.members(value, ["", ""], &pair)?
            }
            _ if data_type.is_nested() => self.json(value)?,
            // A string holds the text of an array, as `meridian export` writes it.
            _ if target.is_array => self.scalar(value, Base::Other)?,
            // A string or a binary value holds a document.
            (_, Base::Json) if *data_type != DataType::Utf8View && !is_plain_binary(value) => {
                self.json(value)?
            }
            (_, base) => self.scalar(value, base)?,
        };
        Ok(Some(text))
    }

    fn scalar(self, value: Value<'_>, base: Base) -> anyhow::Result<String> {
        use DataType::*;
        const RANGE: &str = "the date is out of range";
        let Value { array, at, meaning } = value;
        if let Some(bytes) = value.bytes() {
            return match (meaning, base) {
                (Meaning::Interval { is_signed }, _) => interval(bytes, *is_signed),
                (_, Base::Bytea) => hex(bytes, false),
                (Meaning::Uuid, _) | (_, Base::Uuid) if bytes.len() == 16 => hex(bytes, true),
                _ => {
                    check_length(bytes.len())?;
                    let text = str::from_utf8(bytes).ok().map(str::to_owned);
                    text.context("the value is binary and not UTF-8, so it needs a bytea column")
                }
            };
        }
        if let (Int64, Meaning::Period(frequency)) = (array.data_type(), meaning) {
            return pandas::period(value.native::<Int64Type>(), frequency);
        }
        Ok(match array.data_type() {
            Boolean => array.as_boolean().value(at).to_string(),
            Float16 => value.native::<Float16Type>().to_string(),
            Float32 => value.native::<Float32Type>().to_string(),
            Float64 => value.native::<Float64Type>().to_string(),
            Decimal32(..) => array.as_primitive::<Decimal32Type>().value_as_string(at),
            Decimal64(..) => array.as_primitive::<Decimal64Type>().value_as_string(at),
            Decimal128(..) => array.as_primitive::<Decimal128Type>().value_as_string(at),
            Decimal256(..) => array.as_primitive::<Decimal256Type>().value_as_string(at),
            Utf8View => match array.as_string_view().value(at) {
                // The server would read backslashes as escapes.
                text if base == Base::Bytea && !text.starts_with("\\x") => {
                    hex(text.as_bytes(), false)?
                }
                text => check_length(text.len()).map(|()| text.to_owned())?,
            },
            Date32 => temporal::date(value.native::<Date32Type>(), "").context(RANGE)?,
            Date64 => {
                let days = self.micros(array, at, TimeUnit::Millisecond)?.div_euclid(temporal::DAY);
                temporal::date(days.try_into()?, "").context(RANGE)?
            }
            Time32(unit) | Time64(unit) | Duration(unit) => {
                let zone = if *meaning == Meaning::UtcTime { "+00" } else { "" };
                temporal::time(self.micros(array, at, *unit)?) + zone
            }
            Timestamp(unit, zone) => {
                temporal::timestamp(self.micros(array, at, *unit)?, zone.is_some())
                    .context(RANGE)?
            }
            _ => downcast_integer_array!(
                array => array.value(at).to_string(),
                other => bail!("type {other} is not supported. Skip the column with --columns")
            ),
        })
    }

    fn micros(&self, array: &dyn Array, at: usize, unit: TimeUnit) -> anyhow::Result<i64> {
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
                if count % 1_000 != 0 {
                    self.has_cut_time.set(true);
                }
                Some(count.div_euclid(1_000))
            }
        };
        micros.context("the time is out of range")
    }

    /// Writes a list as an array. Nested lists become dimensions, unless the elements take lists.
    fn sql_array(self, list: Value<'_>, items: &dyn Array, base: Base) -> anyhow::Result<String> {
        let item = |at| {
            let item = Value { array: items, at, meaning: list.meaning.item() };
            match item.items() {
                Some(inner) if !item.is_null() && !matches!(base, Base::Json | Base::Vector) => {
                    self.sql_array(item, &inner, base)
                }
                _ => self.text(item, Target { base, is_array: false }).map(quoted),
            }
        };
        joined(["{", "}"], (0..items.len()).map(item))
    }

    /// Joins the fields of a struct or the entries of a map.
    fn members(
        self,
        value: Value<'_>,
        brackets: [&str; 2],
        member: &dyn Fn(String, Value<'_>) -> anyhow::Result<String>,
    ) -> anyhow::Result<String> {
        if let Some(record) = value.array.as_struct_opt() {
            let field = |index: usize| {
                let array = record.column(index);
                let meaning = value.meaning.field(index);
                member(
                    record.fields()[index].name().clone(),
                    Value { array, at: value.at, meaning },
                )
            };
            return joined(brackets, (0..record.num_columns()).map(field));
        }
        let entries = value.array.as_map_opt().context(super::DAMAGED)?.value(value.at);
        let entry = |at| {
            let part = |index| Value {
                array: entries.column(index),
                at,
                meaning: value.meaning.item().field(index),
            };
            let base = if is_plain_binary(part(0)) { Base::Bytea } else { Base::Other };
            let key = self.text(part(0), Target { base, is_array: false })?;
            member(key.context("a map has a NULL key")?, part(1))
        };
        joined(brackets, (0..entries.len()).map(entry))
    }

    /// Builds JSON as text, which keeps every digit of a decimal.
    fn json(self, value: Value<'_>) -> anyhow::Result<String> {
        let data_type = value.array.data_type();
        if value.is_null() {
            Ok("null".to_owned())
        } else if let Some(items) = value.items() {
            let item = |at| self.json(Value { array: &items, at, meaning: value.meaning.item() });
            joined(["[", "]"], (0..items.len()).map(item))
        } else if data_type.is_nested() {
            let member = |key: String, value: Value<'_>| -> anyhow::Result<String> {
                Ok(format!("{}:{}", serde_json::to_string(&key)?, self.json(value)?))
            };
            self.members(value, ["{", "}"], &member)
        } else {
            let base = if is_plain_binary(value) { Base::Bytea } else { Base::Other };
            let text = self.scalar(value, base)?;
            let is_literal = match value.meaning {
                // A malformed document must not change the structure around it.
                Meaning::Json => serde_json::from_str::<serde_json::Value>(&text).is_ok(),
                Meaning::Period(_) => false,
                _ => {
                    *data_type == DataType::Boolean || data_type.is_numeric() && !is_special(&text)
                }
            };
            Ok(if is_literal { text } else { serde_json::to_string(&text)? })
        }
    }
}

fn is_plain_binary(value: Value<'_>) -> bool {
    *value.meaning == Meaning::Plain && value.bytes().is_some()
}
