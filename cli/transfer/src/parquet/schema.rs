//! Chooses the Arrow types in which columns are decoded, and the SQL types of a new table.

use std::sync::Arc;

use arrow_schema::{DataType, Field, FieldRef, TimeUnit};
use parquet::basic::{ConvertedType, LogicalType, Type as PhysicalType};
use parquet::errors::Result;
use parquet::schema::types::{ColumnDescPtr, Type, TypePtr};

use super::pandas;

/// What a value means, where its Arrow type does not say.
#[derive(Clone, PartialEq)]
pub(super) enum Meaning {
    Plain,
    Uuid,
    Json,
    /// Twelve bytes: months, days and milliseconds.
    Interval {
        is_signed: bool,
    },
    /// A time of day in UTC.
    UtcTime,
    /// A period of pandas, with its frequency.
    Period(String),
    /// A list or a map, with its items.
    Items(Box<Meaning>),
    Fields(Vec<Meaning>),
}

impl Meaning {
    /// Returns the meaning of a list's items or of a map's entries.
    pub(super) fn item(&self) -> &Meaning {
        if let Meaning::Items(item) = self { item } else { &Meaning::Plain }
    }

    pub(super) fn field(&self, at: usize) -> &Meaning {
        match self {
            Meaning::Fields(fields) => fields.get(at).unwrap_or(&Meaning::Plain),
            _ => &Meaning::Plain,
        }
    }
}

/// Returns a schema in which intervals are plain bytes, because Arrow would drop their months.
pub(super) fn with_raw_intervals(node: &TypePtr) -> Result<TypePtr> {
    let info = node.get_basic_info();
    let rebuilt = if node.is_group() {
        let fields = node.get_fields().iter().map(with_raw_intervals).collect::<Result<_>>()?;
        Type::GroupType { basic_info: info.clone(), fields }
    } else if info.converted_type() == ConvertedType::INTERVAL {
        let bytes = Type::primitive_type_builder(node.name(), PhysicalType::FIXED_LEN_BYTE_ARRAY);
        bytes.with_length(12).with_repetition(info.repetition()).build()?
    } else {
        return Ok(Arc::clone(node));
    };
    Ok(Arc::new(rebuilt))
}

/// Pairs the leaves of Arrow fields with the file's columns, which have the same order.
pub(super) struct Leaves<'a> {
    pub columns: std::slice::Iter<'a, ColumnDescPtr>,
    /// The program that wrote the file.
    pub writer: &'a str,
}

impl Leaves<'_> {
    /// Returns the field as which to decode the next one, and its meaning.
    pub(super) fn decode_as(&mut self, field: &FieldRef) -> (FieldRef, Meaning) {
        use DataType::*;
        let mut items = |item: &FieldRef, list: &dyn Fn(FieldRef) -> DataType| {
            let (item, meaning) = self.decode_as(item);
            (list(item), Meaning::Items(Box::new(meaning)))
        };
        let (data_type, meaning) = match field.data_type() {
            List(item) | ListView(item) => items(item, &List),
            LargeList(item) | LargeListView(item) => items(item, &LargeList),
            FixedSizeList(item, length) => items(item, &|item| FixedSizeList(item, *length)),
            Map(entry, is_sorted) => items(entry, &|entry| Map(entry, *is_sorted)),
            Struct(fields) => {
                let (fields, meanings): (Vec<_>, _) =
                    fields.iter().map(|field| self.decode_as(field)).unzip();
                (Struct(fields.into()), Meaning::Fields(meanings))
            }
            _ => self.leaf(field),
        };
        (Arc::new(Field::clone(field).with_data_type(data_type)), meaning)
    }

    fn leaf(&mut self, field: &Field) -> (DataType, Meaning) {
        use DataType::*;
        let data_type = match field.data_type() {
            Dictionary(_, values) => &**values,
            plain => plain,
        };
        let Some(column) = self.columns.next() else { return (data_type.clone(), Meaning::Plain) };
        let logical = column.logical_type_ref();
        let converted = column.converted_type();
        let meaning = match (logical, converted) {
            (Some(LogicalType::Uuid), _) => Meaning::Uuid,
            (_, ConvertedType::JSON) | (Some(LogicalType::Json), _) => Meaning::Json,
            // The format has no negative intervals, but Arrow's own writer stores them.
            (_, ConvertedType::INTERVAL) => {
                Meaning::Interval { is_signed: self.writer.starts_with("parquet-rs") }
            }
            // Other writers set this flag on all times.
            (Some(LogicalType::Time(time)), _)
                if time.is_adjusted_to_u_t_c && self.writer.starts_with("DuckDB") =>
            {
                Meaning::UtcTime
            }
            _ => pandas::period_frequency(field).map_or(Meaning::Plain, Meaning::Period),
        };
        let data_type = match data_type {
            // A view shares a dictionary's value, whereas a string copies it for each row.
            Utf8 | LargeUtf8 => Utf8View,
            Binary if converted == ConvertedType::ENUM => Utf8View,
            Binary | LargeBinary => BinaryView,
            // As nanoseconds, Spark's timestamps would wrap around after the year 2262.
            Timestamp(_, zone) if column.physical_type() == PhysicalType::INT96 => {
                Timestamp(TimeUnit::Microsecond, zone.clone())
            }
            other => other.clone(),
        };
        (data_type, meaning)
    }
}

/// Returns the SQL type that holds every value of an Arrow type.
pub(super) fn sql_type(data_type: &DataType, meaning: &Meaning) -> String {
    use DataType::*;
    let name = match data_type {
        _ if *meaning == Meaning::Uuid => "uuid",
        _ if *meaning == Meaning::Json => "json",
        _ if *meaning == Meaning::UtcTime => "timetz",
        _ if matches!(meaning, Meaning::Interval { .. }) => "interval",
        _ if matches!(meaning, Meaning::Period(_)) => "text",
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
        List(item) | LargeList(item) | FixedSizeList(item, _) if !item.data_type().is_nested() => {
            return sql_type(item.data_type(), meaning.item()) + "[]";
        }
        nested if nested.is_nested() => "jsonb",
        _ => "text",
    };
    name.to_owned()
}
