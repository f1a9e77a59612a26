//! Vectorized equivalents of built-in functions (EVAL-VECTOR-1).

use std::cmp::Ordering;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Decimal128Type, Float64Type, Int32Type, Int64Type};
use arrow_array::{Array, ArrayRef};
use arrow_buffer::{BooleanBuffer, ScalarBuffer};
use sql_catalog::function::{Body, Function, Kernel};
use sql_rows::decimal::{Decimal, PRECISION};
use sql_values::types::datetime::{DAY, civil_from_days};
use sql_values::types::{Datum, Form, SqlType};

use super::operands::Operands;
use super::{physical, text};
use crate::batch::column::{self, ColumnBuilder, Decimals};

/// How the operands of a binary operator are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Family {
    /// Values of one type, whose physical order is their SQL order.
    Physical,
    Integer,
    Float,
    Numeric,
    /// `character`, without its trailing spaces.
    Padded,
    /// A date and a timestamp without time zone, in either order.
    Local,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VectorKernel {
    Compare(Family, Kernel),
    Arithmetic(Family, Kernel),
    Remainder,
    /// A cast between integer types.
    ToInteger,
    /// A cast from an integer.
    ToNumeric,
    /// A cast from `numeric` to `bigint`, for values that need no rounding.
    FromNumeric,
    /// A cast from `character` to `text`.
    Unpad,
    Like {
        is_negated: bool,
        ignores_case: bool,
    },
    Substring,
    /// `extract` from a date.
    Extract,
}

impl VectorKernel {
    /// Returns a built-in function's kernel. PostgreSQL names the functions of operators by type
    /// and operation. Overloaded functions are identified by OID.
    pub(super) fn of(function: &Function) -> Option<VectorKernel> {
        use VectorKernel as V;
        let name = &*function.name;
        let after = |prefix| Some(name.strip_prefix(prefix)?.trim_start_matches(['2', '4', '8']));
        let between = |prefix, suffix| name.strip_prefix(prefix)?.strip_suffix(suffix);
        let like = |is_negated, ignores_case| Some(V::Like { is_negated, ignores_case });
        let (family, operation) = match (name, function.oid) {
            _ if !matches!(function.body, Body::Scalar(_)) => return None,
            ("int4" | "int8", 313 | 480 | 481 | 754) => return Some(V::ToInteger),
            ("numeric", 1740 | 1781 | 1782) => return Some(V::ToNumeric),
            ("int8", 1779) => return Some(V::FromNumeric),
            ("text", 401) => return Some(V::Unpad),
            ("substr" | "substring", 877 | 936) => return Some(V::Substring),
            ("extract", 6199) => return Some(V::Extract),
            ("textlike" | "bpcharlike", _) => return like(false, false),
            ("textnlike" | "bpcharnlike", _) => return like(true, false),
            ("texticlike" | "bpchariclike", _) => return like(false, true),
            ("texticnlike" | "bpcharicnlike", _) => return like(true, true),
            // The kernel declines all but ASCII, where these agree with the database collation.
            ("ascii_texticlike" | "icu_texticlike", _) => return like(false, true),
            ("ascii_texticnlike" | "icu_texticnlike", _) => return like(true, true),
            // Each label has one encoding, but the encodings are not in label order.
            ("enum_eq", _) => (Family::Physical, "eq"),
            ("enum_ne", _) => (Family::Physical, "ne"),
            ("int2mod" | "int4mod" | "int8mod", _) => return Some(V::Remainder),
            _ if let Some(kernel) = function.kernel.filter(|kernel| accepts(*kernel).is_some()) => {
                return Some(V::Compare(Family::Physical, kernel));
            }
            _ if let Some(operation) = after("int") => (Family::Integer, operation),
            _ if let Some(operation) = after("float") => (Family::Float, operation),
            _ if let Some(operation) = after("numeric_") => (Family::Numeric, operation),
            _ if let Some(operation) = after("bpchar") => (Family::Padded, operation),
            _ => {
                (Family::Local, between("date_", "_timestamp").or(between("timestamp_", "_date"))?)
            }
        };
        Some(match operation {
            "eq" => V::Compare(family, Kernel::Equal),
            "ne" => V::Compare(family, Kernel::NotEqual),
            "lt" => V::Compare(family, Kernel::Less),
            "le" => V::Compare(family, Kernel::LessEqual),
            "gt" => V::Compare(family, Kernel::Greater),
            "ge" => V::Compare(family, Kernel::GreaterEqual),
            // `real` rounds differently from `double precision`.
            _ if name.starts_with("float4") => return None,
            "pl" | "add" => V::Arithmetic(family, Kernel::Add),
            "mi" | "sub" => V::Arithmetic(family, Kernel::Subtract),
            "mul" => V::Arithmetic(family, Kernel::Multiply),
            "div" if family != Family::Numeric => V::Arithmetic(family, Kernel::Divide),
            _ => return None,
        })
    }

    /// Computes results of type `ty` for the rows in `mask`. Declines with `None`, as it does
    /// whenever the scalar function would fail.
    pub(super) fn apply(
        self,
        args: &[ArrayRef],
        ty: SqlType,
        mask: &BooleanBuffer,
    ) -> Option<ArrayRef> {
        if args.iter().any(|arg| arg.len() == 1 && arg.is_null(0)) {
            return Some(column::nulls(ty, 1));
        }
        let a = args.first()?;
        let b = args.last()?;
        let rows = &Operands::new(args, mask)?;
        match self {
            VectorKernel::Compare(family, kernel) => compare(family, kernel, a, b, rows),
            VectorKernel::Arithmetic(family, kernel) => match (family, kernel) {
                (Family::Integer, Kernel::Add) => integers(a, b, ty, rows, i64::checked_add),
                (Family::Integer, Kernel::Subtract) => integers(a, b, ty, rows, i64::checked_sub),
                (Family::Integer, Kernel::Multiply) => integers(a, b, ty, rows, i64::checked_mul),
                (Family::Integer, Kernel::Divide) => integers(a, b, ty, rows, i64::checked_div),
                (Family::Numeric, _) if let Some(values) = narrow_decimals(kernel, a, b, rows) => {
                    Some(values)
                }
                (Family::Numeric, Kernel::Add) => decimals(a, b, rows, Decimal::checked_add),
                (Family::Numeric, Kernel::Subtract) => decimals(a, b, rows, Decimal::checked_sub),
                (Family::Numeric, Kernel::Multiply) => decimals(a, b, rows, Decimal::checked_mul),
                _ => floats(kernel, a, b, rows),
            },
            VectorKernel::Remainder => integers(a, b, ty, rows, i64::checked_rem),
            VectorKernel::ToInteger => integers(a, b, ty, rows, |value, _| Some(value)),
            VectorKernel::ToNumeric => {
                let values = column::integers(a)?;
                scaled(rows, 0, |row, _| Some(values[row].into()))
            }
            VectorKernel::FromNumeric => {
                let Decimals::Scaled(values, 0) = Decimals::of(a)? else { return None };
                Some(Arc::new(rows.map::<Int64Type>(|row, _| i64::try_from(values[row]).ok())?))
            }
            VectorKernel::Unpad => text::map(a, text::unpadded),
            VectorKernel::Like { is_negated, ignores_case } => {
                text::like(args, is_negated, ignores_case, rows)
            }
            VectorKernel::Substring => text::substring(args),
            VectorKernel::Extract => extract(text::single(a)?, b, rows),
        }
    }
}

/// Returns the operator of a built-in comparison, and what [`accepts`] says about it.
pub(crate) fn comparison_of(function: &Function) -> Option<(Kernel, [bool; 3])> {
    let VectorKernel::Compare(_, kernel) = VectorKernel::of(function)? else { return None };
    Some((kernel, accepts(kernel)?))
}

/// Returns whether a comparison holds for a lesser, an equal and a greater left operand.
fn accepts(kernel: Kernel) -> Option<[bool; 3]> {
    Some(match kernel {
        Kernel::Equal => [false, true, false],
        Kernel::NotEqual => [true, false, true],
        Kernel::Less => [true, false, false],
        Kernel::LessEqual => [true, true, false],
        Kernel::Greater => [false, false, true],
        Kernel::GreaterEqual => [false, true, true],
        Kernel::Add | Kernel::Subtract | Kernel::Multiply | Kernel::Divide => return None,
    })
}

fn compare(
    family: Family,
    kernel: Kernel,
    a: &ArrayRef,
    b: &ArrayRef,
    rows: &Operands,
) -> Option<ArrayRef> {
    let accepts = accepts(kernel)?;
    let holds = |order: Ordering| Some(accepts[(order as i8 + 1) as usize]);
    match family {
        Family::Physical => physical::compare(kernel, a, b),
        Family::Local
            if a.as_primitive_opt::<Int32Type>().is_some()
                && let Some(day) = single_midnight(b) =>
        {
            physical::compare(kernel, a, &day)
        }
        Family::Integer | Family::Local => {
            let read = if family == Family::Local { local_micros } else { column::integers };
            let a = read(a)?;
            let b = read(b)?;
            rows.test(|i, j| holds(a[i].cmp(&b[j])))
        }
        Family::Float => {
            let a = column::floats(a)?;
            let b = column::floats(b)?;
            let nan_last = |i: usize, j: usize| a[i].is_nan().cmp(&b[j].is_nan());
            rows.test(|i, j| holds(a[i].partial_cmp(&b[j]).unwrap_or_else(|| nan_last(i, j))))
        }
        Family::Numeric => match (Decimals::of(a)?, Decimals::of(b)?) {
            (Decimals::Scaled(a, scale), Decimals::Scaled(b, other)) => rows.test(|i, j| {
                let a = Decimal { value: a[i], scale };
                let b = Decimal { value: b[j], scale: other };
                holds(a.compare(b))
            }),
            (a, b) => rows.test(|i, j| holds(a.get(i)?.compare(b.get(j)?))),
        },
        Family::Padded
            if accepts[0] == accepts[2]
                && let Some(wanted) = text::single(b) =>
        {
            let a = a.as_string_opt::<i32>()?;
            let wanted = text::unpadded(wanted);
            rows.test(|i, _| Some(text::is_padded(a.value(i), wanted) == accepts[1]))
        }
        Family::Padded => {
            let a = a.as_string_opt::<i32>()?;
            let b = b.as_string_opt::<i32>()?;
            rows.test(|i, j| holds(text::unpadded(a.value(i)).cmp(text::unpadded(b.value(j)))))
        }
    }
}

/// Converts one timestamp to a date, if it has no time of day. The infinities have one.
fn single_midnight(values: &ArrayRef) -> Option<ArrayRef> {
    let [micros] = values.as_primitive_opt::<Int64Type>()?.values()[..] else { return None };
    let day = i32::try_from(micros / DAY).ok().filter(|_| micros % DAY == 0)?;
    Some(Arc::new(arrow_array::Int32Array::from(vec![day])))
}

/// Reads dates or timestamps as microseconds. Finite dates stay between the infinities.
fn local_micros(values: &ArrayRef) -> Option<ScalarBuffer<i64>> {
    let Some(dates) = values.as_primitive_opt::<Int32Type>() else {
        return column::integers(values);
    };
    let micros = |days: &i32| match *days {
        i32::MIN => i64::MIN,
        i32::MAX => i64::MAX,
        days => i64::from(days).saturating_mul(DAY).clamp(i64::MIN + 1, i64::MAX - 1),
    };
    Some(dates.values().iter().map(micros).collect())
}

fn integers(
    a: &ArrayRef,
    b: &ArrayRef,
    ty: SqlType,
    rows: &Operands,
    compute: impl Fn(i64, i64) -> Option<i64>,
) -> Option<ArrayRef> {
    let range = match ty.form() {
        Form::Int2 => i16::MIN.into()..=i16::MAX.into(),
        Form::Int4 => i32::MIN.into()..=i32::MAX.into(),
        Form::Int8 => i64::MIN..=i64::MAX,
        _ => return None,
    };
    let a = column::integers(a)?;
    let b = column::integers(b)?;
    let values = rows.map::<Int64Type>(|i, j| compute(a[i], b[j]).filter(|v| range.contains(v)))?;
    Some(column::from_integers(ty, values))
}

/// Declines infinities, NaN and underflow.
fn floats(kernel: Kernel, a: &ArrayRef, b: &ArrayRef, rows: &Operands) -> Option<ArrayRef> {
    let a = column::floats(a)?;
    let b = column::floats(b)?;
    let values = rows.map::<Float64Type>(|i, j| {
        let a = a[i];
        let b = b[j];
        let (value, may_be_zero) = match kernel {
            Kernel::Add => (a + b, true),
            Kernel::Subtract => (a - b, true),
            Kernel::Multiply => (a * b, a == 0.0 || b == 0.0),
            _ => (a / b, a == 0.0),
        };
        (value.is_finite() && (may_be_zero || value != 0.0)).then_some(value)
    })?;
    Some(Arc::new(values))
}

/// Computes with decimals of 64 bits, whose sums and products need no check.
fn narrow_decimals(
    kernel: Kernel,
    a: &ArrayRef,
    b: &ArrayRef,
    rows: &Operands,
) -> Option<ArrayRef> {
    let (Decimals::Scaled(a, a_scale), Decimals::Scaled(b, b_scale)) =
        (Decimals::of(a)?, Decimals::of(b)?)
    else {
        return None;
    };
    let is_wide = |values: &[i128]| {
        values.iter().fold(0, |high, it| high | (it >> 64) as i64 ^ (*it as i64 >> 63)) != 0
    };
    let scale = if kernel == Kernel::Multiply { a_scale + b_scale } else { a_scale.max(b_scale) };
    if scale > PRECISION || is_wide(a) || is_wide(b) {
        return None;
    }
    let product = |a: i128, b: i64| i128::from(a as i64) * i128::from(b);
    let values = if kernel == Kernel::Multiply {
        rows.map_values::<_, Decimal128Type>((a, b), |a, b| product(a, b as i64))
    } else {
        let factor = |own: u8| 10_i64.checked_pow((scale - own).into());
        let sign = if kernel == Kernel::Subtract { -1 } else { 1 };
        let factors = (factor(a_scale)?, sign * factor(b_scale)?);
        rows.map_values((a, b), |a, b| product(a, factors.0) + product(b, factors.1))
    };
    Some(Arc::new(values.with_data_type(column::decimal_type(scale))))
}

fn decimals(
    a: &ArrayRef,
    b: &ArrayRef,
    rows: &Operands,
    compute: impl Fn(Decimal, Decimal) -> Option<Decimal>,
) -> Option<ArrayRef> {
    let a = Decimals::of(a)?;
    let b = Decimals::of(b)?;
    if let (Decimals::Scaled(a, a_scale), Decimals::Scaled(b, b_scale)) = (a, b) {
        let compute = |a: i128, b: i128| {
            compute(Decimal { value: a, scale: a_scale }, Decimal { value: b, scale: b_scale })
        };
        // The result's scale depends only on the operands' scales.
        return scaled(rows, compute(0, 0)?.scale, |i, j| Some(compute(a[i], b[j])?.value));
    }
    let mut builder = ColumnBuilder::new(SqlType::Numeric(None));
    for (row, is_needed) in rows.rows.iter().enumerate() {
        let (i, j) = rows.indexes(row);
        match is_needed {
            true => builder.push_decimal(compute(a.get(i)?, b.get(j)?)?).ok()?,
            false => builder.push(&Datum::Null).ok()?,
        }
    }
    Some(builder.finish())
}

fn scaled(
    rows: &Operands,
    scale: u8,
    compute: impl Fn(usize, usize) -> Option<i128>,
) -> Option<ArrayRef> {
    Some(Arc::new(rows.map::<Decimal128Type>(compute)?.with_data_type(column::decimal_type(scale))))
}

/// Extracts the year, month or day. Declines infinities and dates before the common era.
fn extract(field: &str, dates: &ArrayRef, rows: &Operands) -> Option<ArrayRef> {
    let field =
        ["year", "month", "day"].iter().position(|name| name.eq_ignore_ascii_case(field))?;
    let dates = dates.as_primitive_opt::<Int32Type>()?.values();
    scaled(rows, 0, |_, row| {
        let (year, month, day) = civil_from_days(dates[row].into());
        (year > 0 && dates[row] != i32::MAX).then_some([year, month, day][field].into())
    })
}
