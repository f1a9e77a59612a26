//! `real` and `double precision`. Output uses the shortest digits that round-trip.

use bytes::{BufMut, BytesMut};

use super::definition::{Codec, Form, Measure, TypeDef};
use super::text::{invalid_syntax, trim};
use super::{Datum, SqlType, TextFormat, wire};
use crate::error::{SqlError, SqlResult, SqlState};

/// Adds a value's part to a sum of squared deviations, and returns false if that overflows.
/// PostgreSQL's `avg` fails in that case, although it does not need the sum. `sum` and `count`
/// include the value.
#[inline]
pub fn add_deviation(squares: &mut f64, value: f64, sum: f64, count: i64) -> bool {
    // Smaller numbers are lost in the rounding of any sum that comes near the limit.
    const LARGE: f64 = 1e100;
    if value.abs() < LARGE && sum.abs() < LARGE || !sum.is_finite() || count < 2 {
        return true;
    }
    let count = count as f64;
    let distance = value * count - sum;
    *squares += distance * distance / (count * (count - 1.0));
    squares.is_finite()
}

pub(super) static FLOAT4: TypeDef = TypeDef {
    array_oid: 1021,
    name: "real",
    len: 4,
    category: 'N',
    functions: [(200, "float4in"), (201, "float4out"), (2424, "float4recv"), (2425, "float4send")],
    measure: |_| bits(24),
    examples: &["-Infinity", "-1.5", "0", "1e-20", "Infinity", "NaN"],
    ..TypeDef::base(SqlType::Float4, 700, "float4", Form::Float4, FLOAT4_CODEC)
};

pub(super) static FLOAT8: TypeDef = TypeDef {
    array_oid: 1022,
    name: "double precision",
    aliases: &["float"],
    len: 8,
    align: 'd',
    category: 'N',
    preferred: true,
    functions: [(214, "float8in"), (215, "float8out"), (2426, "float8recv"), (2427, "float8send")],
    measure: |_| bits(53),
    examples: &["-Infinity", "-1.5", "0", "1e-200", "Infinity", "NaN"],
    ..TypeDef::base(SqlType::Float8, 701, "float8", Form::Float8, FLOAT8_CODEC)
};

const FLOAT4_CODEC: Codec = Codec {
    parse: |_, text, _| parse_f32(text).map(Datum::Float4),
    write,
    receive: |_, bytes, _| Ok(Datum::Float4(f32::from_be_bytes(wire::exactly(bytes)?))),
    send,
};

const FLOAT8_CODEC: Codec = Codec {
    parse: |_, text, _| parse_f64(text).map(Datum::Float8),
    receive: |_, bytes, _| Ok(Datum::Float8(f64::from_be_bytes(wire::exactly(bytes)?))),
    ..FLOAT4_CODEC
};

fn bits(precision: i32) -> Measure {
    Measure::Number { precision: Some(precision), radix: 2, scale: None }
}

fn write(value: &Datum, ty: SqlType, format: &TextFormat, out: &mut String) {
    match value {
        Datum::Float4(value) => write_f32_in(out, *value, format.style.float_digits),
        Datum::Float8(value) => write_f64_in(out, *value, format.style.float_digits),
        other => other.write_as_natural_type(ty, format, out),
    }
}

fn send(value: &Datum, ty: SqlType, out: &mut BytesMut) {
    match value {
        Datum::Float4(value) => out.put_f32(*value),
        Datum::Float8(value) => out.put_f64(*value),
        other => other.send_as_natural_type(ty, out),
    }
}

/// The decimal exponent at which output switches to scientific notation: the type's decimal
/// precision.
const MAX_F32_PLAIN: i32 = 6;
const MAX_F64_PLAIN: i32 = 15;

fn special(text: &str) -> Option<f64> {
    let (sign, name) = match text.as_bytes().first()? {
        b'-' => (-1.0, &text[1..]),
        b'+' => (1.0, &text[1..]),
        _ => (1.0, text),
    };
    let is = |other: &str| name.eq_ignore_ascii_case(other);
    if is("infinity") || is("inf") {
        Some(sign * f64::INFINITY)
    } else if is("nan") {
        Some(f64::NAN)
    } else {
        None
    }
}

/// True if the text contains only digits, signs, points and exponent letters.
fn in_figures(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_digit() || b"+-.eE".contains(&b))
}

fn has_nonzero_digit(text: &str) -> bool {
    let mantissa = text.split(['e', 'E']).next().unwrap_or("");
    mantissa.bytes().any(|b| (b'1'..=b'9').contains(&b))
}

fn out_of_range(ty: &str, text: &str) -> SqlError {
    SqlError::new(
        SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
        format!("\"{text}\" is out of range for type {ty}"),
    )
}

/// Reads `double precision`.
pub(crate) fn parse_f64(text: &str) -> SqlResult<f64> {
    let ty = "double precision";
    let bare = trim(text);
    if let Some(value) = special(bare) {
        return Ok(value);
    }
    let parsed =
        Some(bare).filter(|bare| in_figures(bare)).and_then(|bare| bare.parse::<f64>().ok());
    let value = parsed.ok_or_else(|| invalid_syntax(ty, text))?;
    if value.is_infinite() || (value == 0.0 && has_nonzero_digit(bare)) {
        return Err(out_of_range(ty, bare));
    }
    Ok(value)
}

/// Reads `real`.
pub(crate) fn parse_f32(text: &str) -> SqlResult<f32> {
    let ty = "real";
    let bare = trim(text);
    if let Some(value) = special(bare) {
        return Ok(value as f32);
    }
    let parsed =
        Some(bare).filter(|bare| in_figures(bare)).and_then(|bare| bare.parse::<f32>().ok());
    let value = parsed.ok_or_else(|| invalid_syntax(ty, text))?;
    if value.is_infinite() || (value == 0.0 && has_nonzero_digit(bare)) {
        return Err(out_of_range(ty, bare));
    }
    Ok(value)
}

/// Minimum digit count at which two shortest representations can be equally close.
const MIN_F64_TIE: usize = 16;
const MIN_F32_TIE: usize = 8;
/// Minimum magnitude at which a shortest representation can lie exactly between two floats.
const MIN_F64_EDGE: f64 = (1u64 << 51) as f64;
const MIN_F32_EDGE: f64 = (1u64 << 22) as f64;

/// Returns PostgreSQL's shortest representation. `wide` is the value as `f64`, and `reads_back`
/// tests whether a string round-trips.
///
/// PostgreSQL uses Ryu with exclusive interval bounds, which differs from Rust's output in two
/// cases: [`within`] and [`even`].
fn shortest(
    text: String,
    wide: f64,
    digits_min: usize,
    edge_min: f64,
    reads_back: impl Fn(&str) -> bool,
) -> String {
    let text = if wide.abs() >= edge_min { within(text, wide, &reads_back) } else { text };
    even(text, wide, digits_min, reads_back)
}

/// Adds digits if the text lies exactly between two floats. PostgreSQL does not rely on
/// round-to-even when reading back.
fn within(text: String, value: f64, reads_back: impl Fn(&str) -> bool) -> String {
    let Some((mantissa, exponent)) = text.split_once('e') else { return text };
    let Some(last @ b'1'..) = mantissa.bytes().last() else { return text };
    let point = if mantissa.contains('.') { "" } else { "." };
    // Probe slightly above and slightly below.
    let more = format!("{mantissa}{point}{:0>40}e{exponent}", 1);
    let before = &mantissa[..mantissa.len() - 1];
    let less = format!("{before}{}{point}{:9>40}e{exponent}", char::from(last - 1), 9);
    if reads_back(&more) && reads_back(&less) {
        return text;
    }
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count();
    let mut longer = (digits..17).map(|digits| without_zeros(&format!("{value:.digits$e}")));
    longer.find(|longer| *longer != text && reads_back(longer)).unwrap_or(text)
}

/// Strips trailing zeros from the mantissa.
fn without_zeros(scientific: &str) -> String {
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((scientific, "0"));
    let mantissa = match mantissa.contains('.') {
        true => mantissa.trim_end_matches('0').trim_end_matches('.'),
        false => mantissa,
    };
    format!("{mantissa}e{exponent}")
}

/// Breaks ties between equally close representations. Rust picks the upper one, PostgreSQL the one
/// with an even last digit.
fn even(
    shortest: String,
    value: f64,
    digits_min: usize,
    reads_back: impl Fn(&str) -> bool,
) -> String {
    let Some((mantissa, exponent)) = shortest.split_once('e') else { return shortest };
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count();
    let last = mantissa.as_bytes().last().copied().unwrap_or(b'0');
    // A tie has only one more decimal digit, so it has few fractional bits, and few
    // factors of two.
    let bits = value.to_bits();
    let power = (bits >> 52 & 0x7ff) as i32 - 1075;
    let behind = -(power + (bits << 12 >> 12 | 1 << 52).trailing_zeros() as i32);
    if digits < digits_min || last.is_multiple_of(2) || behind.abs() > 24 {
        return shortest;
    }
    let lower = format!("{}{}", &mantissa[..mantissa.len() - 1], char::from(last - 1));
    let exact = format!("{value:.40e}");
    let is_between = exact
        .strip_prefix(&lower)
        .and_then(|rest| rest.split_once('e'))
        .and_then(|(rest, _)| rest.strip_prefix('5'))
        .is_some_and(|rest| rest.bytes().all(|digit| digit == b'0'));
    let other = format!("{lower}e{exponent}");
    // Floats are denser below a power of two, so verify the round trip.
    if is_between && reads_back(&other) { other } else { shortest }
}

/// Appends `double precision`.
pub fn write_f64(out: &mut String, value: f64) {
    if value.is_finite() {
        let reads_back = |text: &str| text.parse() == Ok(value);
        let text = format!("{value:e}");
        let text = shortest(text, value, MIN_F64_TIE, MIN_F64_EDGE, reads_back);
        write_figures(out, &text, MAX_F64_PLAIN);
    } else {
        out.push_str(name(value));
    }
}

/// Appends `real`.
pub(crate) fn write_f32(out: &mut String, value: f32) {
    if value.is_finite() {
        let reads_back = |text: &str| text.parse() == Ok(value);
        let text = format!("{value:e}");
        let text = shortest(text, f64::from(value), MIN_F32_TIE, MIN_F32_EDGE, reads_back);
        write_figures(out, &text, MAX_F32_PLAIN);
    } else {
        out.push_str(name(f64::from(value)));
    }
}

/// Like [`write_f64`] if `extra_float_digits` is positive. Otherwise rounds to the type's precision
/// plus `extra` digits.
pub(crate) fn write_f64_in(out: &mut String, value: f64, extra: i8) {
    if extra > 0 || !value.is_finite() {
        return write_f64(out, value);
    }
    write_rounded(out, value, MAX_F64_PLAIN + i32::from(extra));
}

/// Like [`write_f64_in`], for `real`.
pub(crate) fn write_f32_in(out: &mut String, value: f32, extra: i8) {
    if extra > 0 || !value.is_finite() {
        return write_f32(out, value);
    }
    write_rounded(out, f64::from(value), MAX_F32_PLAIN + i32::from(extra));
}

/// Appends `digits` significant digits, like C's `%g`.
fn write_rounded(out: &mut String, value: f64, digits: i32) {
    let digits = digits.max(1);
    let scientific = format!("{value:.*e}", digits as usize - 1);
    write_figures(out, &without_zeros(&scientific), digits);
}

fn name(value: f64) -> &'static str {
    if value.is_nan() {
        "NaN"
    } else if value > 0.0 {
        "Infinity"
    } else {
        "-Infinity"
    }
}

/// Converts `d.ddde±n` to PostgreSQL's form: plain for moderate exponents, otherwise with an
/// exponent of at least two digits.
fn write_figures(out: &mut String, scientific: &str, plain_max: i32) {
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let (sign, mantissa) = match mantissa.strip_prefix('-') {
        Some(rest) => ("-", rest),
        None => ("", mantissa),
    };
    out.push_str(sign);
    if !(-4..plain_max).contains(&exponent) {
        out.push_str(mantissa);
        let sign = if exponent < 0 { '-' } else { '+' };
        out.push_str(&format!("e{sign}{:02}", exponent.abs()));
        return;
    }
    let digits: String = mantissa.chars().filter(|c| *c != '.').collect();
    if exponent < 0 {
        out.push_str("0.");
        (1..-exponent).for_each(|_| out.push('0'));
        out.push_str(&digits);
        return;
    }
    let point = exponent as usize + 1;
    if digits.len() <= point {
        out.push_str(&digits);
        (digits.len()..point).for_each(|_| out.push('0'));
    } else {
        out.push_str(&digits[..point]);
        out.push('.');
        out.push_str(&digits[point..]);
    }
}
