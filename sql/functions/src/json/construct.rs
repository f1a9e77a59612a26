//! Converts SQL values to `json` or `jsonb`. Types other than numbers, booleans, arrays and records
//! become strings.

use std::borrow::Cow;

use sql_values::error::SqlResult;
use sql_values::types::json::{Writer, is_number, write_string};
use sql_values::types::{Datum, Numeric, TextStyle, push_decimal};

use super::*;

fn is_time(value: &Datum) -> bool {
    matches!(value, Datum::Date(_) | Datum::Timestamp(_) | Datum::TimestampTz(_))
}

/// Formats a date or timestamp as ISO 8601, regardless of `DateStyle`.
pub(crate) fn time(ctx: &EvalContext<'_>, value: &Datum) -> String {
    let format = ctx.text_format().with_style(TextStyle::DEFAULT);
    let mut text = String::with_capacity(40);
    value.write_text(value.natural_type(), &format, &mut text);
    let Some(at) = text.find(' ').filter(|_| !matches!(value, Datum::Date(_))) else { return text };
    text.replace_range(at..=at, "T");
    // The regular output omits the minutes of a whole-hour offset.
    if let Some(sign) =
        text.as_bytes()[at..].iter().rposition(|it| matches!(it, b'+' | b'-')).map(|sign| at + sign)
    {
        let end = text[sign..].find(' ').map_or(text.len(), |blank| sign + blank);
        if !text[sign..end].contains(':') {
            text.insert_str(end, ":00");
        }
    }
    text
}

/// Returns a scalar's JSON text, and true if it is written without quotes.
fn scalar_text(ctx: &EvalContext<'_>, value: &Datum) -> SqlResult<(String, bool)> {
    Ok(match value {
        Datum::Bool(value) => (value.to_string(), true),
        value if is_time(value) => (time(ctx, value), false),
        Datum::Int2(_)
        | Datum::Int4(_)
        | Datum::Int8(_)
        | Datum::Float4(_)
        | Datum::Float8(_)
        | Datum::Numeric(_) => {
            let text = ctx.output(value.natural_type(), value)?;
            let is_number = is_number(&text);
            (text, is_number)
        }
        value => (ctx.output(value.natural_type(), value)?, false),
    })
}

/// Appends a value as JSON text. `between` separates the items of the outermost array or record.
pub(super) fn write_json(
    ctx: &EvalContext<'_>,
    value: &Datum,
    between: &str,
    out: &mut String,
) -> SqlResult<()> {
    let before = out.len();
    match value {
        Datum::Null => out.push_str("null"),
        Datum::Array(values) if values.is_nested() => {
            return write_json(ctx, &Datum::Array(values.parts().into()), between, out);
        }
        Datum::Packed(TypeId::Hstore, map) => {
            out.push_str(&crate::hstore::json_text(ctx, map, false)?)
        }
        Datum::Packed(TypeId::Json, bytes) => {
            ctx.reserve_piece(bytes.len())?;
            out.push_str(text_of(bytes));
        }
        Datum::Packed(TypeId::Jsonb, bytes) => {
            let json = Json::of(bytes);
            ctx.reserve_piece(json.shown_bytes())?;
            json.write(out);
        }
        Datum::Array(values) => {
            out.push('[');
            for (at, value) in values.iter().enumerate() {
                out.push_str(if at > 0 { between } else { "" });
                write_json(ctx, value, ",", out)?;
            }
            out.push(']');
        }
        Datum::Record(record) => {
            out.push('{');
            for (at, value) in record.iter().enumerate() {
                let as_text = crate::io::field_as_text(ctx, record, at)?;
                let value = as_text.as_ref().unwrap_or(value);
                out.push_str(if at > 0 { between } else { "" });
                write_string(&record.name(at), out);
                out.push(':');
                write_json(ctx, value, ",", out)?;
            }
            out.push('}');
        }
        Datum::Text(text) => {
            ctx.reserve_piece(6 * text.len())?;
            write_string(text, out);
        }
        Datum::Int4(_) | Datum::Int8(_) => {
            let number = value.as_i64().unwrap_or_default();
            let start = out.len();
            out.push_str(if number < 0 { "-" } else { "" });
            push_decimal(out, number.unsigned_abs());
            ctx.reserve_piece(out.len() - start)?;
        }
        value => {
            let (text, is_bare) = scalar_text(ctx, value)?;
            ctx.reserve_piece(if is_bare { text.len() } else { 6 * text.len() })?;
            if is_bare { out.push_str(&text) } else { write_string(&text, out) }
        }
    }
    if matches!(value, Datum::Array(_) | Datum::Record(_)) {
        ctx.spend(1 + (out.len() - before) / 1024)?;
    }
    Ok(())
}

/// Appends a value to a `jsonb`.
pub(super) fn write_jsonb(
    ctx: &EvalContext<'_>,
    value: &Datum,
    writer: &mut Writer,
) -> SqlResult<()> {
    match value {
        Datum::Null => writer.null(),
        Datum::Array(values) if values.is_nested() => {
            return write_jsonb(ctx, &Datum::Array(values.parts().into()), writer);
        }
        Datum::Bool(value) => writer.bool(*value),
        Datum::Packed(TypeId::Hstore, map) => {
            writer.copy(Document::parse(&crate::hstore::json_text(ctx, map, false)?)?.json());
        }
        Datum::Packed(TypeId::Jsonb, bytes) => {
            ctx.reserve_piece(bytes.len())?;
            writer.copy(Json::of(bytes));
        }
        Datum::Packed(TypeId::Json, bytes) => {
            ctx.reserve_piece(crate::cast::parsed_bytes(SqlType::Jsonb, text_of(bytes)))?;
            writer.copy(Document::parse(text_of(bytes))?.json());
        }
        Datum::Array(values) => {
            writer.array();
            for value in values.iter() {
                write_jsonb(ctx, value, writer)?;
            }
            writer.end();
        }
        Datum::Record(record) => {
            writer.object();
            for (at, value) in record.iter().enumerate() {
                let as_text = crate::io::field_as_text(ctx, record, at)?;
                let value = as_text.as_ref().unwrap_or(value);
                writer.key(&record.name(at));
                write_jsonb(ctx, value, writer)?;
            }
            writer.end();
        }
        Datum::Text(text) => {
            ctx.reserve_piece(text.len() + 16)?;
            writer.string(text);
        }
        Datum::Int4(_) | Datum::Int8(_) => {
            ctx.reserve_piece(32)?;
            writer.integer(value.as_i64().unwrap_or_default());
        }
        value => {
            let (text, is_number) = scalar_text(ctx, value)?;
            ctx.reserve_piece(text.len() + 16)?;
            match is_number {
                true => writer.number(&Numeric::parse(&text)?),
                false => writer.string(&text),
            }
        }
    }
    Ok(())
}

fn json(
    ctx: &EvalContext<'_>,
    write: impl FnOnce(&mut String) -> SqlResult<()>,
) -> SqlResult<Datum> {
    let mut out = String::with_capacity(128);
    write(&mut out)?;
    ctx.reserve(out.len())?;
    Ok(Datum::json(&out))
}

fn to_json(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    // The second argument requests line breaks.
    let between = if args.len() > 1 && boolean(args, 1)? { ",\n " } else { "," };
    let Some(value) = args.first() else { return Ok(Datum::Null) };
    json(ctx, |out| write_json(ctx, value, between, out))
}

fn to_jsonb(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Some(value) = args.first() else { return Ok(Datum::Null) };
    written(ctx, |writer| write_jsonb(ctx, value, writer))
}

/// Converts a value to an object key.
pub(super) fn key<'v>(ctx: &EvalContext<'_>, value: &'v Datum) -> SqlResult<Cow<'v, str>> {
    match value {
        Datum::Array(_) | Datum::Record(_) | Datum::Packed(TypeId::Json | TypeId::Jsonb, _) => {
            Err(invalid("key value must be scalar, not array, composite, or json"))
        }
        Datum::Text(text) => ctx.reserve(text.len()).map(|()| Cow::Borrowed(&**text)),
        value => Ok(Cow::Owned(scalar_text(ctx, value)?.0)),
    }
}

pub(super) fn json_build_array(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    json(ctx, |out| {
        out.push('[');
        for (at, value) in args.iter().enumerate() {
            out.push_str(if at > 0 { ", " } else { "" });
            write_json(ctx, value, ",", out)?;
        }
        out.push(']');
        Ok(())
    })
}

pub(super) fn jsonb_build_array(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    written(ctx, |writer| {
        writer.array();
        args.iter().try_for_each(|value| write_jsonb(ctx, value, writer))
    })
}

/// Arguments as keys and values.
fn pairs(args: &[Datum]) -> SqlResult<impl Iterator<Item = (usize, &[Datum; 2])>> {
    let (pairs, rest) = args.as_chunks::<2>();
    if !rest.is_empty() {
        return Err(invalid("argument list must have even number of elements"));
    }
    Ok(pairs.iter().enumerate())
}

pub(super) fn json_build_object(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let pairs = pairs(args).map_err(|error| {
        error.hint(
            "The arguments of json_build_object() must consist of alternating keys and values.",
        )
    })?;
    json(ctx, |out| {
        out.push('{');
        for (at, [name, value]) in pairs {
            if name.is_null() {
                return Err(invalid(format!("argument {} cannot be null", 2 * at + 1))
                    .hint("Object keys should be text."));
            }
            out.push_str(if at > 0 { ", " } else { "" });
            write_string(&key(ctx, name)?, out);
            out.push_str(" : ");
            write_json(ctx, value, ",", out)?;
        }
        out.push('}');
        Ok(())
    })
}

pub(super) fn jsonb_build_object(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let pairs = pairs(args).map_err(|error| {
        error.hint(
            "The arguments of jsonb_build_object() must consist of alternating keys and values.",
        )
    })?;
    written(ctx, |writer| {
        writer.object();
        for (at, [name, value]) in pairs {
            if name.is_null() {
                return Err(invalid(format!("argument {}: key must not be null", 2 * at + 1)));
            }
            writer.key(&key(ctx, name)?);
            write_jsonb(ctx, value, writer)?;
        }
        Ok(())
    })
}

fn name(value: &Datum) -> SqlResult<&str> {
    match value {
        Datum::Text(name) => Ok(name),
        _ => {
            let text = "null value not allowed for object key";
            Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text))
        }
    }
}

/// Returns key-value pairs from one array, or from separate key and value arrays.
fn texts(args: &[Datum]) -> SqlResult<Vec<(&str, &Datum)>> {
    let subscripts = |text: &str| Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, text));
    let keys = array(args, 0)?;
    let dimensions = keys.dimensions(1);
    match (&*dimensions, args.len()) {
        ([], _) | ([_], _) => {}
        ([_, inner], 1) if inner.len == 2 => {}
        ([_, _], 1) => return subscripts("array must have two columns"),
        _ => return subscripts("wrong number of array subscripts"),
    }
    if args.len() > 1 {
        let values = array(args, 1)?;
        if dimensions.len() != values.dimensions(1).len() {
            return subscripts("wrong number of array subscripts");
        }
        if keys.len() != values.len() {
            let text = "mismatched array dimensions";
            return Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, text));
        }
        return keys
            .iter()
            .zip(values.iter())
            .map(|(key, value)| Ok((name(key)?, value)))
            .collect();
    }
    let (pairs, rest) = keys.as_chunks::<2>();
    if !rest.is_empty() {
        let text = "array must have even number of elements";
        return Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, text));
    }
    pairs.iter().map(|[key, value]| Ok((name(key)?, value))).collect()
}

fn json_object(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let pairs = texts(args)?;
    json(ctx, |out| {
        out.push('{');
        for (at, (key, value)) in pairs.into_iter().enumerate() {
            ctx.reserve_piece(6 * key.len())?;
            out.push_str(if at > 0 { ", " } else { "" });
            write_string(key, out);
            out.push_str(" : ");
            write_json(ctx, value, ",", out)?;
        }
        out.push('}');
        Ok(())
    })
}

fn jsonb_object(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let pairs = texts(args)?;
    written(ctx, |writer| {
        writer.object();
        for (key, value) in pairs {
            ctx.reserve_piece(key.len())?;
            writer.key(key);
            write_jsonb(ctx, value, writer)?;
        }
        Ok(())
    })
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(3153, "array_to_json", &[ANY_ARRAY], JSON, to_json).stable(),
    scalar(3154, "array_to_json", &[ANY_ARRAY, BOOL], JSON, to_json).stable(),
    scalar(3155, "row_to_json", &[RECORD], JSON, to_json).stable(),
    scalar(3156, "row_to_json", &[RECORD, BOOL], JSON, to_json).stable(),
    scalar(3176, "to_json", &[ANY_ELEMENT], JSON, to_json).stable(),
    scalar(3198, "json_build_array", &[ANY], JSON, json_build_array).stable().lenient().variadic(),
    scalar(3199, "json_build_array", &[], JSON, json_build_array).stable(),
    scalar(3200, "json_build_object", &[ANY], JSON, json_build_object).stable().lenient().variadic(),
    scalar(3201, "json_build_object", &[], JSON, json_build_object).stable(),
    scalar(3202, "json_object", &[TEXT_ARRAY], JSON, json_object),
    scalar(3203, "json_object", &[TEXT_ARRAY, TEXT_ARRAY], JSON, json_object),
    scalar(3263, "jsonb_object", &[TEXT_ARRAY], JSONB, jsonb_object),
    scalar(3264, "jsonb_object", &[TEXT_ARRAY, TEXT_ARRAY], JSONB, jsonb_object),
    scalar(3271, "jsonb_build_array", &[ANY], JSONB, jsonb_build_array).stable().lenient().variadic(),
    scalar(3272, "jsonb_build_array", &[], JSONB, jsonb_build_array).stable(),
    scalar(3273, "jsonb_build_object", &[ANY], JSONB, jsonb_build_object).stable().lenient().variadic(),
    scalar(3274, "jsonb_build_object", &[], JSONB, jsonb_build_object).stable(),
    scalar(3787, "to_jsonb", &[ANY_ELEMENT], JSONB, to_jsonb).stable(),
];
