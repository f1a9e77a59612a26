//! Cast functions, the `pg_cast` table and cast execution.

use std::sync::Arc;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{
    Array, Datum, Interval, MAX_NAME, Numeric, Record, SqlType, TypeId, byte_in, cut_bytes,
    datetime, internal_char, shown_byte,
};

use super::arithmetic::{float_overflow, float_underflow, out_of_range};
use super::signature::*;
use super::{Body, Cast, CastContext, CastMethod, EvalContext, Function, ParamType};

/// Bytes of text output per work unit.
const FORMATTED_BYTES: usize = 512;
/// Longer JSON text is measured, because assuming the worst would refuse most of it.
const MEASURED_JSON_BYTES: usize = 1 << 20;

/// Executes an `Expr::Cast` by function, binary coercion or text I/O, then applies the target's
/// modifier. Arrays are cast element by element. NULL stays NULL.
pub fn cast(
    ctx: &EvalContext<'_>,
    value: Datum,
    from: SqlType,
    to: SqlType,
    explicit: bool,
) -> SqlResult<Datum> {
    if value.is_null() {
        return Ok(value);
    }
    let from = from.base();
    let target = to.base();
    if from == target {
        // The parameter holds an object name that could not be resolved earlier.
        if let (true, Datum::Text(text)) =
            (target.holds_names() || target.is_search_object(), &value)
        {
            return input(ctx, target, text);
        }
        return value.apply_modifier(to, explicit);
    }
    if let (Datum::Record(fields), SqlType::Composite(ty)) = (&value, target) {
        // The fields already have the target's field types.
        return Ok(ty.row(fields.to_vec()));
    }
    let found = ctx.functions.cast(from, target).map(|cast| cast.method);
    let converted = match (found, from.element(), target.element()) {
        (Some(CastMethod::Function(oid)), ..) => {
            match ctx.functions.function(oid).map(|f| (&f.body, f.args.len())) {
                // A `smallint` becomes an oid by way of `integer`, so relabel the result.
                Some((Body::Scalar(body), 1)) => relabel(body(ctx, &[value])?, target)?,
                // The function also takes the type modifier.
                Some((Body::Scalar(body), _)) => body(ctx, &[value, Datum::Int4(to.typmod())])?,
                _ => return Err(SqlError::internal(format!("cast function {oid} is missing"))),
            }
        }
        (Some(CastMethod::Binary), ..) => relabel(value, target)?,
        (_, Some(from_element), Some(to_element)) => {
            let Datum::Array(values) = &value else {
                return Err(SqlError::internal("expected an array value"));
            };
            ctx.reserve_elements(values.len())?;
            let cast_one = |v: &Datum| cast(ctx, v.clone(), from_element, to_element, explicit);
            let converted = values.map(cast_one)?;
            Datum::Array(match from {
                // These types imply a lower bound of zero, which an ordinary array must record.
                SqlType::Int2Vector | SqlType::OidVector if !converted.is_empty() => {
                    Array::shaped(converted.to_vec(), converted.dimensions(0).into_owned())?
                }
                _ => converted,
            })
        }
        _ => {
            let text = output(ctx, from, &value)?;
            input(ctx, target, &text)?
        }
    };
    converted.apply_modifier(to, explicit)
}

/// Reinterprets a value as a binary-compatible type.
fn relabel(value: Datum, to: SqlType) -> SqlResult<Datum> {
    Ok(match value {
        Datum::Int4(value) if to.is_oid() => Datum::Oid(value as u32),
        Datum::Oid(value) if to == SqlType::Int4 => Datum::Int4(value as i32),
        // A packed value carries its type.
        Datum::Packed(of, bytes) => Datum::Packed(TypeId::of(to).unwrap_or(of), bytes),
        other => other,
    })
}

/// Text of a value of a type. Like [`Datum::to_text`], but `reg` types show names.
pub fn output(ctx: &EvalContext<'_>, ty: SqlType, value: &Datum) -> SqlResult<String> {
    let named = with_names(ctx, ty, value)?;
    let value = named.as_ref().unwrap_or(value);
    let bytes = value.shown_bytes(ctx.style);
    ctx.reserve(bytes)?;
    // Formatting is much slower than the copy that a reservation accounts for.
    ctx.spend(if matches!(value, Datum::Text(_)) { 0 } else { bytes / FORMATTED_BYTES })?;
    Ok(value.to_text(ty, &ctx.text_format()))
}

/// Returns a value with names in place of the OIDs of `reg` types, in arrays and rows at any depth.
/// Returns `None` if it has none. The result is only fit for text output.
pub fn with_names(ctx: &EvalContext<'_>, ty: SqlType, value: &Datum) -> SqlResult<Option<Datum>> {
    let replaced = |items: &[Datum], type_of: &dyn Fn(usize) -> SqlType| {
        ctx.spend(items.len() / 64)?;
        let mut changed: Option<Vec<Datum>> = None;
        for (at, item) in items.iter().enumerate() {
            if let Some(named) = with_names(ctx, type_of(at), item)? {
                if changed.is_none() {
                    ctx.reserve_elements(items.len())?;
                }
                changed.get_or_insert_with(|| items.to_vec())[at] = named;
            }
        }
        Ok::<_, SqlError>(changed)
    };
    Ok(match value {
        Datum::Oid(oid) => super::system::reg_name(ctx, ty.underlying(), *oid)?.map(Datum::text),
        Datum::Array(items) => {
            let element = ty.element().filter(|element| element.may_show_names());
            let Some(element) = element else { return Ok(None) };
            let Some(named) = replaced(items, &|_| element)? else { return Ok(None) };
            Some(Datum::Array(Array::shaped(named, items.dimensions(1).into_owned())?))
        }
        Datum::Record(record) => {
            let type_of = |at: usize| match ty.underlying() {
                SqlType::Composite(ty) if at < ty.get().fields.len() => ty.get().fields[at].ty,
                _ => record.output_type(at).unwrap_or_else(|| record[at].natural_type()),
            };
            replaced(record, &type_of)?.map(|named| {
                let named = Record::named(named, record.names().cloned());
                Datum::Record(Arc::new(named.with_declared(record.declared().into())))
            })
        }
        _ => None,
    })
}

/// A value of a type from text. Like [`Datum::parse_text`], but `reg` types take names.
pub fn input(ctx: &EvalContext<'_>, ty: SqlType, text: &str) -> SqlResult<Datum> {
    let ty = ty.underlying();
    if ty.is_search_object() {
        return super::search_names::resolve(ctx.catalog, ty, text);
    }
    if let Some(oid) = super::system::reg_oid(ctx, ty, text)? {
        return Ok(Datum::Oid(oid));
    }
    if ty.is_named() && !super::system::is_number(text) {
        return Err(super::system::reg_missing(ctx, ty, text));
    }
    ctx.reserve(parsed_bytes(ty, text))?;
    match (ty, ty.element()) {
        (SqlType::Composite(row), _) if ty.holds_names() => {
            row.get().parse_with(text, &|ty, text| input(ctx, ty, text))
        }
        (_, Some(element)) if ty.holds_names() => {
            let texts = Datum::parse_text(TypeId::Text.array(), text, &ctx.text_format())?;
            let one = |item: &Datum| match item {
                Datum::Text(text) => ctx.spend(1).and_then(|()| input(ctx, element, text)),
                _ => Ok(Datum::Null),
            };
            array(&[texts], 0)?.map(one).map(Datum::Array)
        }
        (SqlType::TsQuery, _) if text.trim_ascii().is_empty() => {
            let message = format!("text-search query doesn't contain lexemes: \"{text}\"");
            ctx.session.notice(SqlError::new(SqlState::SUCCESSFUL_COMPLETION, message));
            Datum::parse_text(ty, text, &ctx.text_format())
        }
        _ => Datum::parse_text(ty, text, &ctx.text_format()),
    }
}

/// Returns an upper bound on the size of the value parsed from `text`.
pub fn parsed_bytes(ty: SqlType, text: &str) -> usize {
    if ty == SqlType::Jsonb && text.len() > MEASURED_JSON_BYTES {
        return sql_values::types::json::Document::parsed_bytes(text);
    }
    if ty == SqlType::Jsonb {
        // A one-digit number takes a tag, a length and eight bytes. Construction can need twice
        // that.
        return text.len().saturating_mul(10);
    }
    if matches!(ty, SqlType::TsVector | SqlType::TsQuery | SqlType::Hstore) {
        // Each word of one letter takes an entry while the value is built.
        return text.len().saturating_mul(20);
    }
    if ty.element().unwrap_or(ty).underlying() == SqlType::Polygon {
        // A one-digit coordinate takes eight bytes, in a growing list and then in the value.
        return text.len().saturating_mul(24);
    }
    if ty == SqlType::Bytea && text.starts_with("\\x") {
        return text.len() / 2;
    }
    if ty.element().is_none() {
        return text.len();
    }
    let separators = text.bytes().filter(|byte| matches!(byte, b',' | b' ')).count();
    text.len() + (separators + 1) * (2 * size_of::<Datum>() + 16)
}

fn to_int2(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let value = whole(args, "smallint")?;
    i16::try_from(value).map(Datum::Int2).map_err(|_| out_of_range("smallint"))
}

fn to_int4(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let value = whole(args, "integer")?;
    i32::try_from(value).map(Datum::Int4).map_err(|_| out_of_range("integer"))
}

fn to_int8(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    whole(args, "bigint").map(Datum::Int8)
}

/// Rounds to an integer. Ties go to even for floats and away from zero for numerics.
fn whole(args: &[Datum], name: &str) -> SqlResult<i64> {
    match args.first() {
        Some(Datum::Bool(value)) => Ok(i64::from(*value)),
        Some(Datum::Numeric(value)) if name == "smallint" => value.to_i16().map(i64::from),
        Some(Datum::Numeric(value)) if name == "integer" => value.to_i32().map(i64::from),
        Some(Datum::Numeric(value)) => value.to_i64(),
        Some(Datum::Float4(_) | Datum::Float8(_)) => {
            let value = float(args, 0)?.round_ties_even();
            // The upper bound is the first float that does not fit. NaN fails both comparisons.
            if value >= i64::MIN as f64 && value < i64::MAX as f64 {
                Ok(value as i64)
            } else {
                Err(out_of_range(name))
            }
        }
        // One byte, as a signed number.
        Some(Datum::Text(text)) => Ok(text.chars().next().map_or(0, |c| i64::from(c as u8 as i8))),
        _ => int(args, 0),
    }
}

fn to_float4(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (exact, value) = match args.first() {
        Some(Datum::Numeric(value)) => {
            let narrow = value.to_f32();
            if value.is_finite() && (narrow.is_infinite() || (narrow == 0.0 && !value.is_zero())) {
                return Err(numeric_to_float_error("real", value));
            }
            return Ok(Datum::Float4(narrow));
        }
        Some(Datum::Int8(value)) => return Ok(Datum::Float4(*value as f32)),
        _ => (float(args, 0)?, float(args, 0)? as f32),
    };
    if value.is_infinite() && !exact.is_infinite() {
        return Err(float_overflow());
    }
    if value == 0.0 && exact != 0.0 {
        return Err(float_underflow());
    }
    Ok(Datum::Float4(value))
}

fn to_float8(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    if let Some(Datum::Numeric(value)) = args.first() {
        let wide = value.to_f64();
        if value.is_finite() && (wide.is_infinite() || (wide == 0.0 && !value.is_zero())) {
            return Err(numeric_to_float_error("double precision", value));
        }
        return Ok(Datum::Float8(wide));
    }
    Ok(Datum::Float8(float(args, 0)?))
}

fn numeric_to_float_error(name: &str, value: &Numeric) -> SqlError {
    SqlError::new(
        SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
        format!("\"{value}\" is out of range for type {name}"),
    )
}

fn to_numeric(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Numeric(match args.first() {
        Some(Datum::Float4(value)) => Numeric::from_f32(*value)?,
        Some(Datum::Float8(value)) => Numeric::from_f64(*value)?,
        _ => Numeric::from(int(args, 0)?),
    }))
}

fn to_bool(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(int(args, 0)? != 0))
}

fn to_oid(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    u32::try_from(int(args, 0)?).map(Datum::Oid).map_err(|_| out_of_range("OID"))
}

fn bool_text(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(if boolean(args, 0)? { "true" } else { "false" }))
}

fn text_same(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    text(args, 0).map(Datum::text)
}

/// Strips the padding of a `character` value that is cast to another type.
fn unpadded(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(text(args, 0)?.trim_end_matches(' ')))
}

fn to_name(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(cut_bytes(text(args, 0)?, MAX_NAME)))
}

fn unpadded_name(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(cut_bytes(text(args, 0)?, MAX_NAME).trim_end_matches(' ')))
}

fn to_char(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(internal_char(byte_in(text(args, 0)?)))
}

fn int_char(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    // `"char"` is a signed byte.
    match i8::try_from(int(args, 0)?) {
        Ok(byte) => Ok(internal_char(byte as u8)),
        _ => Err(out_of_range("\"char\"")),
    }
}

fn char_text(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(shown_byte(text(args, 0)?)))
}

fn text_regclass(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    input(ctx, SqlType::RegClass, text(args, 0)?)
}

fn date_timestamp(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    super::datetime::date_to_local(date(args, 0)?).map(Datum::Timestamp)
}

fn date_timestamptz(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let local = super::datetime::date_to_local(date(args, 0)?)?;
    ctx.zone().to_utc(local).map(Datum::TimestampTz)
}

fn timestamp_date(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Date(super::datetime::local_to_date(micros(args, 0)?)))
}

fn timestamptz_date(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let local = ctx.zone().to_local(micros(args, 0)?)?;
    Ok(Datum::Date(super::datetime::local_to_date(local)))
}

fn timestamp_time(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(local_time(micros(args, 0)?))
}

fn timestamptz_time(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(local_time(ctx.zone().to_local(micros(args, 0)?)?))
}

/// Returns the time of day, or NULL for an infinite timestamp.
fn local_time(micros: i64) -> Datum {
    if datetime::is_infinite(micros) {
        return Datum::Null;
    }
    Datum::Time(micros.rem_euclid(datetime::DAY))
}

fn timestamp_timestamptz(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    ctx.zone().to_utc(micros(args, 0)?).map(Datum::TimestampTz)
}

fn timestamptz_timestamp(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    ctx.zone().to_local(micros(args, 0)?).map(Datum::Timestamp)
}

fn time_interval(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Interval::of_micros(micros(args, 0)?).into())
}

fn interval_time(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Time(interval(args, 0)?.micros.rem_euclid(datetime::DAY)))
}

const fn range(ty: SqlType) -> ParamType {
    ParamType::Exact(ty)
}

const fn entry(from: ParamType, to: ParamType, context: CastContext, method: CastMethod) -> Cast {
    // A test checks that the table contains only exact types.
    let (ParamType::Exact(from), ParamType::Exact(to)) = (from, to) else {
        return Cast { from: SqlType::Unknown, to: SqlType::Unknown, context, method };
    };
    Cast { from, to, context, method }
}

pub(super) const fn by(
    from: ParamType,
    to: ParamType,
    context: CastContext,
    function: u32,
) -> Cast {
    entry(from, to, context, CastMethod::Function(function))
}

pub(super) const fn binary(from: ParamType, to: ParamType, context: CastContext) -> Cast {
    entry(from, to, context, CastMethod::Binary)
}

/// Functions of casts, by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(77, "int4", &[INTERNAL_CHAR], INT4, to_int4),
    scalar(78, "char", &[INT4], INTERNAL_CHAR, int_char),
    scalar(235, "float8", &[INT2], FLOAT8, to_float8),
    scalar(236, "float4", &[INT2], FLOAT4, to_float4),
    scalar(237, "int2", &[FLOAT8], INT2, to_int2),
    scalar(238, "int2", &[FLOAT4], INT2, to_int2),
    scalar(311, "float8", &[FLOAT4], FLOAT8, to_float8),
    scalar(312, "float4", &[FLOAT8], FLOAT4, to_float4),
    scalar(313, "int4", &[INT2], INT4, to_int4),
    scalar(314, "int2", &[INT4], INT2, to_int2),
    scalar(316, "float8", &[INT4], FLOAT8, to_float8),
    scalar(317, "int4", &[FLOAT8], INT4, to_int4),
    scalar(318, "float4", &[INT4], FLOAT4, to_float4),
    scalar(319, "int4", &[FLOAT4], INT4, to_int4),
    scalar(401, "text", &[BPCHAR], TEXT, unpadded),
    scalar(406, "text", &[NAME], TEXT, text_same),
    scalar(407, "name", &[TEXT], NAME, to_name),
    scalar(408, "bpchar", &[NAME], BPCHAR, text_same),
    scalar(409, "name", &[BPCHAR], NAME, unpadded_name),
    scalar(480, "int4", &[INT8], INT4, to_int4),
    scalar(481, "int8", &[INT4], INT8, to_int8),
    scalar(482, "float8", &[INT8], FLOAT8, to_float8),
    scalar(483, "int8", &[FLOAT8], INT8, to_int8),
    scalar(652, "float4", &[INT8], FLOAT4, to_float4),
    scalar(653, "int8", &[FLOAT4], INT8, to_int8),
    scalar(714, "int2", &[INT8], INT2, to_int2),
    scalar(754, "int8", &[INT2], INT8, to_int8),
    scalar(860, "bpchar", &[INTERNAL_CHAR], BPCHAR, char_text),
    scalar(944, "char", &[TEXT], INTERNAL_CHAR, to_char),
    scalar(946, "text", &[INTERNAL_CHAR], TEXT, char_text),
    scalar(1079, "regclass", &[TEXT], REGCLASS, text_regclass).stable(),
    scalar(1174, "timestamptz", &[DATE], TIMESTAMPTZ, date_timestamptz).stable(),
    scalar(1178, "date", &[TIMESTAMPTZ], DATE, timestamptz_date).stable(),
    scalar(1287, "oid", &[INT8], OID, to_oid),
    scalar(1288, "int8", &[OID], INT8, to_int8),
    scalar(1316, "time", &[TIMESTAMP], TIME, timestamp_time),
    scalar(1370, "interval", &[TIME], INTERVAL, time_interval),
    scalar(1400, "name", &[VARCHAR], NAME, to_name),
    scalar(1401, "varchar", &[NAME], VARCHAR, text_same),
    scalar(1419, "time", &[INTERVAL], TIME, interval_time),
    scalar(1740, "numeric", &[INT4], NUMERIC, to_numeric),
    scalar(1742, "numeric", &[FLOAT4], NUMERIC, to_numeric),
    scalar(1743, "numeric", &[FLOAT8], NUMERIC, to_numeric),
    scalar(1744, "int4", &[NUMERIC], INT4, to_int4),
    scalar(1745, "float4", &[NUMERIC], FLOAT4, to_float4),
    scalar(1746, "float8", &[NUMERIC], FLOAT8, to_float8),
    scalar(1779, "int8", &[NUMERIC], INT8, to_int8),
    scalar(1781, "numeric", &[INT8], NUMERIC, to_numeric),
    scalar(1782, "numeric", &[INT2], NUMERIC, to_numeric),
    scalar(1783, "int2", &[NUMERIC], INT2, to_int2),
    scalar(2019, "time", &[TIMESTAMPTZ], TIME, timestamptz_time).stable(),
    scalar(2024, "timestamp", &[DATE], TIMESTAMP, date_timestamp),
    scalar(2027, "timestamp", &[TIMESTAMPTZ], TIMESTAMP, timestamptz_timestamp).stable(),
    scalar(2028, "timestamptz", &[TIMESTAMP], TIMESTAMPTZ, timestamp_timestamptz).stable(),
    scalar(2029, "date", &[TIMESTAMP], DATE, timestamp_date),
    scalar(2557, "bool", &[INT4], BOOL, to_bool),
    scalar(2558, "int4", &[BOOL], INT4, to_int4),
    scalar(2971, "text", &[BOOL], TEXT, bool_text),
];

use CastContext::{Assignment, Explicit, Implicit};

const BIT: ParamType = ParamType::Exact(SqlType::Bit(None));
const VARBIT: ParamType = ParamType::Exact(SqlType::Varbit(None));
const MONEY: ParamType = ParamType::Exact(SqlType::Money);
const MACADDR: ParamType = ParamType::Exact(SqlType::Macaddr);
const MACADDR8: ParamType = ParamType::Exact(SqlType::Macaddr8);
const TIMETZ: ParamType = ParamType::Exact(SqlType::TimeTz(None));

/// `pg_cast`, without the casts from a type to itself, which only apply modifiers.
#[rustfmt::skip]
pub(super) static CASTS: &[Cast] = &[
    by(BOOL, INT4, Explicit, 2558),
    by(BOOL, TEXT, Assignment, 2971),
    by(BOOL, BPCHAR, Assignment, 2971),
    by(BOOL, VARCHAR, Assignment, 2971),
    by(INTERNAL_CHAR, INT4, Explicit, 77),
    by(INTERNAL_CHAR, TEXT, Implicit, 946),
    by(INTERNAL_CHAR, BPCHAR, Assignment, 860),
    by(INTERNAL_CHAR, VARCHAR, Assignment, 946),
    by(NAME, TEXT, Implicit, 406),
    by(NAME, BPCHAR, Assignment, 408),
    by(NAME, VARCHAR, Assignment, 1401),
    by(INT8, INT2, Assignment, 714),
    by(INT8, INT4, Assignment, 480),
    by(INT8, REGPROC, Implicit, 1287),
    by(INT8, OID, Implicit, 1287),
    by(INT8, FLOAT4, Implicit, 652),
    by(INT8, FLOAT8, Implicit, 482),
    by(INT8, NUMERIC, Implicit, 1781),
    by(INT8, REGCLASS, Implicit, 1287),
    by(INT8, REGTYPE, Implicit, 1287),
    by(INT8, REGNAMESPACE, Implicit, 1287),
    by(INT2, INT8, Implicit, 754),
    by(INT2, INT4, Implicit, 313),
    by(INT2, REGPROC, Implicit, 313),
    by(INT2, OID, Implicit, 313),
    by(INT2, FLOAT4, Implicit, 236),
    by(INT2, FLOAT8, Implicit, 235),
    by(INT2, NUMERIC, Implicit, 1782),
    by(INT2, REGCLASS, Implicit, 313),
    by(INT2, REGTYPE, Implicit, 313),
    by(INT2, REGNAMESPACE, Implicit, 313),
    by(INT4, BOOL, Explicit, 2557),
    by(INT4, INTERNAL_CHAR, Explicit, 78),
    by(INT4, INT8, Implicit, 481),
    by(INT4, INT2, Assignment, 314),
    binary(INT4, REGPROC, Implicit),
    binary(INT4, OID, Implicit),
    by(INT4, FLOAT4, Implicit, 318),
    by(INT4, FLOAT8, Implicit, 316),
    by(INT4, NUMERIC, Implicit, 1740),
    binary(INT4, REGCLASS, Implicit),
    binary(INT4, REGTYPE, Implicit),
    binary(INT4, REGNAMESPACE, Implicit),
    by(REGPROC, INT8, Assignment, 1288),
    binary(REGPROC, INT4, Assignment),
    binary(REGPROC, OID, Implicit),
    by(TEXT, INTERNAL_CHAR, Assignment, 944),
    by(TEXT, NAME, Implicit, 407),
    binary(TEXT, BPCHAR, Implicit),
    binary(TEXT, VARCHAR, Implicit),
    by(TEXT, REGCLASS, Implicit, 1079),
    by(OID, INT8, Assignment, 1288),
    binary(OID, INT4, Assignment),
    binary(OID, REGPROC, Implicit),
    binary(OID, REGCLASS, Implicit),
    binary(OID, REGTYPE, Implicit),
    binary(OID, REGNAMESPACE, Implicit),
    by(FLOAT4, INT8, Assignment, 653),
    by(FLOAT4, INT2, Assignment, 238),
    by(FLOAT4, INT4, Assignment, 319),
    by(FLOAT4, FLOAT8, Implicit, 311),
    by(FLOAT4, NUMERIC, Assignment, 1742),
    by(FLOAT8, INT8, Assignment, 483),
    by(FLOAT8, INT2, Assignment, 237),
    by(FLOAT8, INT4, Assignment, 317),
    by(FLOAT8, FLOAT4, Assignment, 312),
    by(FLOAT8, NUMERIC, Assignment, 1743),
    by(BPCHAR, INTERNAL_CHAR, Assignment, 944),
    by(BPCHAR, NAME, Implicit, 409),
    by(BPCHAR, TEXT, Implicit, 401),
    by(BPCHAR, VARCHAR, Implicit, 401),
    by(VARCHAR, INTERNAL_CHAR, Assignment, 944),
    by(VARCHAR, NAME, Implicit, 1400),
    binary(VARCHAR, TEXT, Implicit),
    binary(VARCHAR, BPCHAR, Implicit),
    by(VARCHAR, REGCLASS, Implicit, 1079),
    by(DATE, TIMESTAMP, Implicit, 2024),
    by(DATE, TIMESTAMPTZ, Implicit, 1174),
    by(TIME, INTERVAL, Implicit, 1370),
    by(TIMESTAMP, DATE, Assignment, 2029),
    by(TIMESTAMP, TIME, Assignment, 1316),
    by(TIMESTAMP, TIMESTAMPTZ, Implicit, 2028),
    by(TIMESTAMPTZ, DATE, Assignment, 1178),
    by(TIMESTAMPTZ, TIME, Assignment, 2019),
    by(TIMESTAMPTZ, TIMESTAMP, Assignment, 2027),
    by(INTERVAL, TIME, Assignment, 1419),
    by(NUMERIC, INT8, Assignment, 1779),
    by(NUMERIC, INT2, Assignment, 1783),
    by(NUMERIC, INT4, Assignment, 1744),
    by(NUMERIC, FLOAT4, Implicit, 1745),
    by(NUMERIC, FLOAT8, Implicit, 1746),
    by(REGCLASS, INT8, Assignment, 1288),
    binary(REGCLASS, INT4, Assignment),
    binary(REGCLASS, OID, Implicit),
    by(REGTYPE, INT8, Assignment, 1288),
    binary(REGTYPE, INT4, Assignment),
    binary(REGTYPE, OID, Implicit),
    by(MONEY, NUMERIC, Assignment, 3823),
    by(NUMERIC, MONEY, Assignment, 3824),
    by(INT4, MONEY, Assignment, 3811),
    by(INT8, MONEY, Assignment, 3812),
    by(TIME, TIMETZ, Implicit, 2047),
    by(TIMESTAMPTZ, TIMETZ, Assignment, 1388),
    by(TIMETZ, TIME, Assignment, 2046),
    by(MACADDR, MACADDR8, Implicit, 4123),
    by(MACADDR8, MACADDR, Implicit, 4124),
    binary(BIT, VARBIT, Implicit),
    binary(VARBIT, BIT, Implicit),
    by(INT8, BIT, Explicit, 2075),
    by(INT4, BIT, Explicit, 1683),
    by(BIT, INT8, Explicit, 2076),
    by(BIT, INT4, Explicit, 1684),
    binary(CIDR, INET, Implicit),
    by(INET, CIDR, Assignment, 1715),
    by(CIDR, TEXT, Assignment, 730),
    by(INET, TEXT, Assignment, 730),
    by(CIDR, VARCHAR, Assignment, 730),
    by(INET, VARCHAR, Assignment, 730),
    by(CIDR, BPCHAR, Assignment, 730),
    by(INET, BPCHAR, Assignment, 730),
    by(TEXT, XML, Explicit, 2896),
    by(VARCHAR, XML, Explicit, 2896),
    by(BPCHAR, XML, Explicit, 2896),
    by(XML, TEXT, Assignment, 2922),
    by(XML, VARCHAR, Assignment, 2922),
    by(XML, BPCHAR, Assignment, 2922),
    entry(JSON, JSONB, Assignment, CastMethod::InOut),
    entry(JSONB, JSON, Assignment, CastMethod::InOut),
    by(JSONB, BOOL, Explicit, 3556),
    by(JSONB, INT2, Explicit, 3450),
    by(JSONB, INT4, Explicit, 3451),
    by(JSONB, INT8, Explicit, 3452),
    by(JSONB, FLOAT4, Explicit, 3453),
    by(JSONB, FLOAT8, Explicit, 2580),
    by(JSONB, NUMERIC, Explicit, 3449),
    by(range(SqlType::Int4Range), range(SqlType::Int4Multirange), Explicit, 4281),
    by(range(SqlType::NumRange), range(SqlType::NumMultirange), Explicit, 4284),
    by(range(SqlType::TsRange), range(SqlType::TsMultirange), Explicit, 4287),
    by(range(SqlType::TstzRange), range(SqlType::TstzMultirange), Explicit, 4290),
    by(range(SqlType::DateRange), range(SqlType::DateMultirange), Explicit, 4293),
    by(range(SqlType::Int8Range), range(SqlType::Int8Multirange), Explicit, 4296),
    by(REGNAMESPACE, INT8, Assignment, 1288),
    binary(REGNAMESPACE, INT4, Assignment),
    binary(REGNAMESPACE, OID, Implicit),
    by(INT8, REGPROCEDURE, Implicit, 1287),
    by(INT2, REGPROCEDURE, Implicit, 313),
    binary(INT4, REGPROCEDURE, Implicit),
    binary(OID, REGPROCEDURE, Implicit),
    by(REGPROCEDURE, INT8, Assignment, 1288),
    binary(REGPROCEDURE, INT4, Assignment),
    binary(REGPROCEDURE, OID, Implicit),
    by(INT8, REGOPER, Implicit, 1287),
    by(INT2, REGOPER, Implicit, 313),
    binary(INT4, REGOPER, Implicit),
    binary(OID, REGOPER, Implicit),
    by(REGOPER, INT8, Assignment, 1288),
    binary(REGOPER, INT4, Assignment),
    binary(REGOPER, OID, Implicit),
    by(INT8, REGOPERATOR, Implicit, 1287),
    by(INT2, REGOPERATOR, Implicit, 313),
    binary(INT4, REGOPERATOR, Implicit),
    binary(OID, REGOPERATOR, Implicit),
    by(REGOPERATOR, INT8, Assignment, 1288),
    binary(REGOPERATOR, INT4, Assignment),
    binary(REGOPERATOR, OID, Implicit),
    by(INT8, REGROLE, Implicit, 1287),
    by(INT2, REGROLE, Implicit, 313),
    binary(INT4, REGROLE, Implicit),
    binary(OID, REGROLE, Implicit),
    by(REGROLE, INT8, Assignment, 1288),
    binary(REGROLE, INT4, Assignment),
    binary(REGROLE, OID, Implicit),
    by(INT8, REGCOLLATION, Implicit, 1287),
    by(INT2, REGCOLLATION, Implicit, 313),
    binary(INT4, REGCOLLATION, Implicit),
    binary(OID, REGCOLLATION, Implicit),
    by(REGCOLLATION, INT8, Assignment, 1288),
    binary(REGCOLLATION, INT4, Assignment),
    binary(REGCOLLATION, OID, Implicit),
    binary(PG_NODE_TREE, TEXT, Implicit),
    by(XID8, XID, Explicit, 5071),
    binary(REGPROC, REGPROCEDURE, Implicit),
    binary(REGPROCEDURE, REGPROC, Implicit),
    binary(REGOPER, REGOPERATOR, Implicit),
    binary(REGOPERATOR, REGOPER, Implicit),
];
