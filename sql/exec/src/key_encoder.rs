//! Byte-comparable keys for sorting, grouping and joins.
//!
//! `arrow-row` encodes the keys. Columns whose physical order is not their SQL order are normalized
//! first, so two keys compare as [`SqlType::compare`] compares their values. No key is a prefix of
//! another. Keys are never stored.

use std::sync::Arc;

use arrow_array::builder::BinaryBuilder;
use arrow_array::cast::AsArray;
use arrow_array::types::{Float32Type, Float64Type};
use arrow_array::{Array, ArrayRef, BinaryArray};
use arrow_row::{RowConverter, Rows, SortField};
use arrow_schema::{DataType, SortOptions};
use sql_catalog::function::EvalContext;
use sql_rows::row::encode_key_datum;
use sql_values::error::SqlResult;
use sql_values::types::pattern::comparable;
use sql_values::types::{Datum, Form, Numeric, SqlType, TypeId, sort_key};

use crate::batch::arrow_bug;
use crate::batch::column::{self, Decimals, Layout};

/// Encodes lists of columns as keys.
pub(crate) struct KeyEncoder {
    types: Vec<SqlType>,
    converter: RowConverter,
}

impl KeyEncoder {
    /// Makes keys that sort like their values.
    pub(crate) fn for_order(keys: &[(SqlType, SortOptions)]) -> SqlResult<KeyEncoder> {
        let field = |(ty, options): &(SqlType, SortOptions)| {
            let physical =
                if is_rewritten(*ty) { DataType::Binary } else { column::data_type(*ty) };
            SortField::new_with_options(physical, *options)
        };
        let converter = RowConverter::new(keys.iter().map(field).collect()).map_err(arrow_bug)?;
        Ok(KeyEncoder { types: keys.iter().map(|(ty, _)| *ty).collect(), converter })
    }

    /// Makes keys that are equal if their values are not distinct.
    pub(crate) fn for_equality(types: &[SqlType]) -> SqlResult<KeyEncoder> {
        // A deterministic collation does not affect equality.
        let key = |ty: &SqlType| match ty.text_order() {
            Some(order) if order.is_deterministic => (ty.underlying(), SortOptions::default()),
            _ => (*ty, SortOptions::default()),
        };
        KeyEncoder::for_order(&types.iter().map(key).collect::<Vec<_>>())
    }

    /// Returns an empty list of keys.
    pub(crate) fn empty(&self) -> Rows {
        self.converter.empty_rows(0, 0)
    }

    /// Encodes one key per row. There must be at least one column.
    pub(crate) fn encode(&self, columns: &[ArrayRef], ctx: &EvalContext<'_>) -> SqlResult<Rows> {
        let columns = columns.iter().zip(&self.types);
        let columns = columns.map(|(column, ty)| normalize(column, *ty, ctx));
        let columns = columns.collect::<SqlResult<Vec<_>>>()?;
        self.converter.convert_columns(&columns).map_err(arrow_bug)
    }
}

/// True if [`normalize`] turns values of the type into byte strings.
fn is_rewritten(ty: SqlType) -> bool {
    match column::layout(ty) {
        Layout::Utf8 => ty.form() == Form::Padded || ty.text_order().is_some(),
        layout => matches!(layout, Layout::Numeric | Layout::Encoded),
    }
}

fn normalize(values: &ArrayRef, ty: SqlType, ctx: &EvalContext<'_>) -> SqlResult<ArrayRef> {
    // Adding zero turns -0 into 0.
    if let Some(floats) = values.as_primitive_opt::<Float32Type>() {
        let canonical = |value: f32| if value.is_nan() { f32::NAN.abs() } else { value + 0.0 };
        return Ok(Arc::new(floats.unary::<_, Float32Type>(canonical)));
    }
    if let Some(floats) = values.as_primitive_opt::<Float64Type>() {
        let canonical = |value: f64| if value.is_nan() { f64::NAN.abs() } else { value + 0.0 };
        return Ok(Arc::new(floats.unary::<_, Float64Type>(canonical)));
    }
    if !is_rewritten(ty) {
        return Ok(Arc::clone(values));
    }
    // Values of `character` that fill their length are their own keys.
    if let (Some(texts), None) = (values.as_string_opt::<i32>(), ty.text_order())
        && !texts.iter().flatten().any(|text| text.ends_with(' '))
    {
        return Ok(Arc::new(BinaryArray::from(texts.clone())));
    }
    let mut keys = BinaryBuilder::with_capacity(values.len(), column::variable_bytes(values));
    if let Some(texts) = values.as_string_opt::<i32>() {
        let order = ty.text_order();
        for text in texts {
            match (text.map(|text| ty.unpadded(text)), &order) {
                (Some(text), Some(order)) => {
                    ctx.interrupt.spend(1)?;
                    keys.append_value(order.key(text));
                }
                (text, _) => keys.append_option(text),
            }
        }
        return Ok(Arc::new(keys.finish()));
    }
    let decimals = Decimals::of(values);
    let mut key = Vec::new();
    let mut value = Datum::Numeric(Numeric::ZERO);
    for row in 0..values.len() {
        if values.is_null(row) {
            keys.append_null();
            continue;
        }
        match (decimals.and_then(|decimals| decimals.get(row)), &mut value) {
            (Some(decimal), Datum::Numeric(number)) => decimal.write_numeric(number),
            _ => value = column::read(values, ty, row)?,
        }
        key.clear();
        put_value(&mut key, ty, &value)?;
        keys.append_value(&key);
    }
    Ok(Arc::new(keys.finish()))
}

/// Ends an array or record, and sorts before any further element.
const END: u8 = 0;
const NULL: u8 = u8::MAX;

/// Appends a value of any type. Unlike an index key, it may be an anonymous record, whose fields
/// have no declared types, so every value starts with a tag for its representation.
fn put_value(out: &mut Vec<u8>, ty: SqlType, value: &Datum) -> SqlResult<()> {
    let tag = |form: Form| form as u8 + 1;
    let mut scalar = |ty: SqlType, value: &Datum| {
        out.push(tag(ty.form()));
        encode_key_datum(out, ty, value, false)
    };
    let bytes = |bytes: &[u8]| Datum::Bytea(bytes.to_vec().into());
    match value {
        Datum::Null => out.push(NULL),
        Datum::Int2(_) | Datum::Int4(_) | Datum::Oid(_) => scalar(SqlType::Int8, value)?,
        Datum::Float4(value) => scalar(SqlType::Float8, &Datum::Float8((*value).into()))?,
        Datum::Text(_) if column::layout(ty) == Layout::Utf8 => scalar(ty, value)?,
        Datum::Enum(value) => scalar(SqlType::Bytea, &bytes(value.place()))?,
        Datum::Packed(of, packed) if *of != TypeId::Jsonb => {
            let key = sort_key(*of, packed);
            scalar(SqlType::Bytea, &bytes(key.as_deref().unwrap_or(&packed[..])))?
        }
        Datum::Array(items) => {
            out.push(tag(Form::Array));
            let element = ty.element().unwrap_or(SqlType::Unknown);
            items.iter().try_for_each(|item| put_value(out, element, item))?;
            let dimensions = items.dimensions(1);
            out.extend([END, dimensions.len() as u8]);
            let lens = dimensions.iter().map(|dimension| dimension.len);
            for number in lens.chain(dimensions.iter().map(|dimension| dimension.lower)) {
                out.extend((number ^ i32::MIN).to_be_bytes());
            }
        }
        Datum::Record(values) => {
            out.push(tag(Form::Record));
            let is_anonymous = !matches!(ty.underlying(), SqlType::Composite(_));
            let pattern = values.pattern().filter(|_| is_anonymous);
            let normalized = pattern.map(|pattern| comparable(value, pattern)).transpose()?;
            let values = if let Some(Datum::Record(own)) = &normalized { own } else { values };
            for (at, value) in values.iter().enumerate() {
                let declared = match ty.underlying() {
                    SqlType::Composite(ty) => ty.get().fields.get(at).map(|field| field.ty),
                    _ => None,
                };
                put_value(out, declared.unwrap_or(SqlType::Unknown), value)?;
            }
            out.push(END);
        }
        Datum::Range(range) => {
            out.extend([tag(Form::Range), range.bounds.is_some().into()]);
            let Some((lower, upper)) = &range.bounds else { return Ok(()) };
            let bounds = [(lower, END, !lower.inclusive), (upper, NULL, upper.inclusive)];
            for (bound, infinite, is_after_value) in bounds {
                match &bound.value {
                    None => out.push(infinite),
                    Some(value) => {
                        put_value(out, SqlType::Unknown, value)?;
                        out.push(is_after_value.into());
                    }
                }
            }
        }
        _ => scalar(value.natural_type(), value)?,
    }
    Ok(())
}
