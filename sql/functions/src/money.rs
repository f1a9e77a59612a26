//! Functions of `money`.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, Numeric, SqlType};

use super::arithmetic::division_by_zero;
use super::signature::*;
use super::{Accumulator, EvalContext, Function, Operator, operators};

const MONEY: super::ParamType = super::ParamType::Exact(SqlType::Money);

fn amount(args: &[Datum], at: usize) -> SqlResult<i64> {
    let found = args.get(at).and_then(Datum::as_money);
    found.ok_or_else(|| SqlError::internal("argument is not of type money"))
}

fn out_of_range() -> SqlError {
    SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "money out of range")
}

fn money(amount: Option<i64>) -> SqlResult<Datum> {
    amount.map(Datum::money).ok_or_else(out_of_range)
}

fn add(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    money(amount(args, 0)?.checked_add(amount(args, 1)?))
}

fn subtract(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    money(amount(args, 0)?.checked_sub(amount(args, 1)?))
}

/// Converts a float to `money`, rounding ties to even.
fn rounded(value: f64) -> SqlResult<Datum> {
    let value = value.round_ties_even();
    let fits = value >= i64::MIN as f64 && value < i64::MAX as f64;
    money(fits.then_some(value as i64))
}

/// Multiplies an amount by a number, in either argument order.
fn multiply(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (at, by) =
        if args.first().is_some_and(|arg| arg.as_money().is_some()) { (0, 1) } else { (1, 0) };
    let amount = amount(args, at)?;
    match args.get(by).and_then(Datum::as_i64) {
        Some(by) => money(amount.checked_mul(by)),
        None => rounded(amount as f64 * float(args, by)?),
    }
}

fn divide(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let amount = amount(args, 0)?;
    match args.get(1).and_then(Datum::as_i64) {
        Some(0) => Err(division_by_zero()),
        Some(by) => money(amount.checked_div(by)),
        None if float(args, 1)? == 0.0 => Err(division_by_zero()),
        None => rounded(amount as f64 / float(args, 1)?),
    }
}

fn ratio(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    match (amount(args, 0)?, amount(args, 1)?) {
        (_, 0) => Err(division_by_zero()),
        (a, b) => Ok(Datum::Float8(a as f64 / b as f64)),
    }
}

fn larger(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::money(amount(args, 0)?.max(amount(args, 1)?)))
}

fn smaller(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::money(amount(args, 0)?.min(amount(args, 1)?)))
}

fn of_integer(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let found = int(args, 0)?.checked_mul(100);
    found.map(Datum::money).ok_or_else(|| super::arithmetic::out_of_range("bigint"))
}

fn of_numeric(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let hundredths = numeric(args, 0)?.mul(&Numeric::from(100), ctx.interrupt)?;
    hundredths.to_i64().map(Datum::money)
}

fn to_numeric(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    // Multiply, because the scale that division selects can be too small.
    let hundredth = Numeric::parse("0.01")?;
    Numeric::from(amount(args, 0)?).mul(&hundredth, ctx.interrupt).map(Datum::Numeric)
}

const BELOW_TWENTY: [&str; 20] = [
    "zero",
    "one",
    "two",
    "three",
    "four",
    "five",
    "six",
    "seven",
    "eight",
    "nine",
    "ten",
    "eleven",
    "twelve",
    "thirteen",
    "fourteen",
    "fifteen",
    "sixteen",
    "seventeen",
    "eighteen",
    "nineteen",
];
const TENS: [&str; 10] =
    ["", "", "twenty", "thirty", "forty", "fifty", "sixty", "seventy", "eighty", "ninety"];

/// A number below a thousand in words.
fn below_thousand(number: u64) -> String {
    let hundreds = number / 100;
    let rest = number % 100;
    let tens = match rest {
        ..20 => BELOW_TWENTY[rest as usize].to_owned(),
        _ if rest.is_multiple_of(10) => TENS[(rest / 10) as usize].to_owned(),
        _ => format!("{} {}", TENS[(rest / 10) as usize], BELOW_TWENTY[(rest % 10) as usize]),
    };
    match (hundreds, rest) {
        (0, _) => tens,
        (_, 0) => format!("{} hundred", BELOW_TWENTY[hundreds as usize]),
        (_, 1..20) => format!("{} hundred and {tens}", BELOW_TWENTY[hundreds as usize]),
        _ => format!("{} hundred {tens}", BELOW_TWENTY[hundreds as usize]),
    }
}

fn words(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let amount = amount(args, 0)?;
    let dollars = amount.unsigned_abs() / 100;
    let cents = amount.unsigned_abs() % 100;
    let mut out = if amount < 0 { "minus ".to_owned() } else { String::new() };
    let parts = [
        (1_000_000_000_000_000, " quadrillion "),
        (1_000_000_000_000, " trillion "),
        (1_000_000_000, " billion "),
        (1_000_000, " million "),
        (1_000, " thousand "),
    ];
    for (size, name) in parts {
        if dollars / size % 1000 > 0 {
            out += &(below_thousand(dollars / size % 1000) + name);
        }
    }
    if dollars % 1000 > 0 {
        out += &below_thousand(dollars % 1000);
    }
    if dollars == 0 {
        out += "zero";
    }
    out += if dollars == 1 { " dollar and " } else { " dollars and " };
    out += &below_thousand(cents);
    out += if cents == 1 { " cent" } else { " cents" };
    let first = out.remove(0).to_ascii_uppercase();
    Ok(Datum::text(format!("{first}{out}")))
}

/// `sum`.
#[derive(Default)]
struct Sum(Option<i64>);

impl Accumulator for Sum {
    fn add(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        if let Some(next) = args.first().and_then(Datum::as_money) {
            let sum = self.0.unwrap_or(0).checked_add(next);
            self.0 = Some(sum.ok_or_else(out_of_range)?);
        }
        Ok(())
    }

    fn finish(&mut self, _: &EvalContext<'_>) -> SqlResult<Datum> {
        Ok(self.0.map_or(Datum::Null, Datum::money))
    }

    fn goes_on(&self) -> bool {
        true
    }
}

fn sum() -> Box<dyn Accumulator> {
    Box::<Sum>::default()
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(846, "cash_mul_flt4", &[MONEY, FLOAT4], MONEY, multiply),
    scalar(847, "cash_div_flt4", &[MONEY, FLOAT4], MONEY, divide),
    scalar(848, "flt4_mul_cash", &[FLOAT4, MONEY], MONEY, multiply),
    scalar(862, "int4_mul_cash", &[INT4, MONEY], MONEY, multiply),
    scalar(863, "int2_mul_cash", &[INT2, MONEY], MONEY, multiply),
    scalar(864, "cash_mul_int4", &[MONEY, INT4], MONEY, multiply),
    scalar(865, "cash_div_int4", &[MONEY, INT4], MONEY, divide),
    scalar(866, "cash_mul_int2", &[MONEY, INT2], MONEY, multiply),
    scalar(867, "cash_div_int2", &[MONEY, INT2], MONEY, divide),
    scalar(894, "cash_pl", &[MONEY, MONEY], MONEY, add),
    scalar(895, "cash_mi", &[MONEY, MONEY], MONEY, subtract),
    scalar(896, "cash_mul_flt8", &[MONEY, FLOAT8], MONEY, multiply),
    scalar(897, "cash_div_flt8", &[MONEY, FLOAT8], MONEY, divide),
    scalar(898, "cashlarger", &[MONEY, MONEY], MONEY, larger),
    scalar(899, "cashsmaller", &[MONEY, MONEY], MONEY, smaller),
    scalar(919, "flt8_mul_cash", &[FLOAT8, MONEY], MONEY, multiply),
    scalar(935, "cash_words", &[MONEY], TEXT, words),
    aggregate(2112, "sum", &[MONEY], MONEY, sum),
    scalar(3344, "cash_mul_int8", &[MONEY, INT8], MONEY, multiply),
    scalar(3345, "cash_div_int8", &[MONEY, INT8], MONEY, divide),
    scalar(3399, "int8_mul_cash", &[INT8, MONEY], MONEY, multiply),
    scalar(3811, "money", &[INT4], MONEY, of_integer).stable(),
    scalar(3812, "money", &[INT8], MONEY, of_integer).stable(),
    scalar(3822, "cash_div_cash", &[MONEY, MONEY], FLOAT8, ratio),
    scalar(3823, "numeric", &[MONEY], NUMERIC, to_numeric).stable(),
    scalar(3824, "money", &[NUMERIC], MONEY, of_numeric).stable(),
];

/// Operators other than comparisons, which come from the type definition.
#[rustfmt::skip]
pub(super) static OPERATORS: &[Operator] = &[
    operators::infix(843, "*", (MONEY, FLOAT4), MONEY, 846, (845, 0)),
    operators::infix(844, "/", (MONEY, FLOAT4), MONEY, 847, (0, 0)),
    operators::infix(845, "*", (FLOAT4, MONEY), MONEY, 848, (843, 0)),
    operators::infix(906, "+", (MONEY, MONEY), MONEY, 894, (906, 0)),
    operators::infix(907, "-", (MONEY, MONEY), MONEY, 895, (0, 0)),
    operators::infix(908, "*", (MONEY, FLOAT8), MONEY, 896, (916, 0)),
    operators::infix(909, "/", (MONEY, FLOAT8), MONEY, 897, (0, 0)),
    operators::infix(912, "*", (MONEY, INT4), MONEY, 864, (917, 0)),
    operators::infix(913, "/", (MONEY, INT4), MONEY, 865, (0, 0)),
    operators::infix(914, "*", (MONEY, INT2), MONEY, 866, (918, 0)),
    operators::infix(915, "/", (MONEY, INT2), MONEY, 867, (0, 0)),
    operators::infix(916, "*", (FLOAT8, MONEY), MONEY, 919, (908, 0)),
    operators::infix(917, "*", (INT4, MONEY), MONEY, 862, (912, 0)),
    operators::infix(918, "*", (INT2, MONEY), MONEY, 863, (914, 0)),
    operators::infix(3346, "*", (MONEY, INT8), MONEY, 3344, (3349, 0)),
    operators::infix(3347, "/", (MONEY, INT8), MONEY, 3345, (0, 0)),
    operators::infix(3349, "*", (INT8, MONEY), MONEY, 3399, (3346, 0)),
    operators::infix(3825, "/", (MONEY, MONEY), FLOAT8, 3822, (0, 0)),
];
