//! Roots, powers, exponentials and logarithms, with PostgreSQL's scales of results.

use std::f64::consts::LOG10_E;

use super::arithmetic::{MAX_DISPLAY_SCALE, MIN_SIGNIFICANT};
use super::decimal::{DIGIT_PLACES, Decimal};
use super::{Numeric, NumericSign, overflow};
use crate::error::{SqlError, SqlResult, SqlState};
use crate::interrupt::Interrupt;

/// Number of guard digits.
const GUARD: i32 = 24;

/// The smallest `exp` argument that PostgreSQL rejects.
const MAX_EXPONENT: f64 = 6000.0;

fn power_error(what: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_ARGUMENT_FOR_POWER_FUNCTION, what)
}

fn log_error(what: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_ARGUMENT_FOR_LOGARITHM, what)
}

fn finish(mut value: Decimal, scale: i32) -> SqlResult<Numeric> {
    value.round(scale);
    value.scale = scale.max(0);
    Numeric::from_decimal(value)
}

fn small(value: i64) -> Decimal {
    let mut out = Decimal::from_u128(u128::from(value.unsigned_abs()), false);
    out.negative = value < 0;
    out
}

/// Multiplies and rounds to `places`.
fn mul(a: &Decimal, b: &Decimal, places: i32, within: &Interrupt) -> SqlResult<Decimal> {
    let mut out = a.mul(b, within)?;
    out.round(places);
    Ok(out)
}

/// Number of correct digits in a floating-point square root estimate.
const FLOAT_PLACES: i32 = 14;

/// Computes the square root of a positive value to `places` plus [`GUARD`] digits, by Newton's
/// method.
fn sqrt(value: &Decimal, places: i32, within: &Interrupt) -> SqlResult<Decimal> {
    let places = places + GUARD;
    let exponent = value.exponent();
    let half = exponent.div_euclid(2);
    let mut root = rough_root(value)?;
    let mut right = FLOAT_PLACES;
    let wanted = places + half + 2;
    // Each step doubles the number of correct digits and computes only those, so the last step
    // costs as much as all others together.
    while right < wanted {
        right = (2 * right - 1).min(wanted);
        let step_places = right + 4 - half;
        let mut known = value.clone();
        known.round(right + 8 - exponent);
        let missing = known.sub(&root.mul(&root, within)?);
        let twice = root.add(&root);
        root = root.add(&missing.div(&twice, step_places, true, within)?);
        root.round(step_places);
    }
    root.round(places);
    Ok(root)
}

/// Estimates the square root of a positive value to [`FLOAT_PLACES`] digits.
fn rough_root(value: &Decimal) -> SqlResult<Decimal> {
    // The value is this mantissa times a power of 10,000, whose root is exact.
    let first = value.digits.iter().take(5).rev();
    let mantissa = first.fold(0.0, |rest, digit| rest / 10_000.0 + f64::from(*digit));
    let guess = format!("{:.15}e{}", mantissa.sqrt(), DIGIT_PLACES / 2 * value.weight);
    Numeric::parse(&guess)?.decimal().ok_or_else(|| SqlError::internal("non-finite root estimate"))
}

/// Rounds a root that has [`GUARD`] extra digits. Near a tie, it decides by comparing exact
/// squares.
fn round_root(
    mut root: Decimal,
    value: &Decimal,
    scale: i32,
    within: &Interrupt,
) -> SqlResult<Decimal> {
    let unit = |digit: u16, places: i32| {
        let places_up = (places + DIGIT_PLACES - 1).div_euclid(DIGIT_PLACES);
        let power = 10u16.pow((places_up * DIGIT_PLACES - places) as u32);
        Decimal { negative: false, digits: vec![digit * power], weight: -places_up, scale: places }
    };
    let last = unit(1, scale);
    let half = unit(5, scale + 1);
    let mut cut = root.clone();
    cut.truncate(scale);
    let beyond_half = root.sub(&cut).sub(&half);
    let is_clear = !beyond_half.is_zero() && beyond_half.exponent() > -scale - GUARD / 2;
    root.round(scale);
    root.scale = scale;
    if is_clear {
        return Ok(root);
    }
    let below = root.sub(&half);
    let above = root.add(&half);
    let mut rounded = if !below.negative && below.mul(&below, within)?.compare(value).is_gt() {
        root.sub(&last)
    } else if above.mul(&above, within)?.compare(value).is_le() {
        root.add(&last)
    } else {
        root
    };
    rounded.scale = scale;
    Ok(rounded)
}

/// Beyond this weight, `ln` first factors out the power of ten.
const MAX_WEIGHT: i32 = 2;

/// Computes the natural logarithm of a positive value to `places` plus [`GUARD`] digits.
fn ln(value: &Decimal, places: i32, within: &Interrupt) -> SqlResult<Decimal> {
    if value.weight.abs() <= MAX_WEIGHT {
        return ln_of_small(value, places, within);
    }
    // ln(m · 10^e) = ln(m) + e · ln(10), so m needs only the result's precision.
    let mut mantissa = Decimal { weight: 0, ..value.clone() };
    mantissa.round(places + 2 * GUARD);
    let tens = i64::from(value.weight) * i64::from(DIGIT_PLACES);
    let ten = ln_of_small(&small(10), places + 6, within)?;
    Ok(ln_of_small(&mantissa, places, within)?.add(&ten.mul(&small(tens), within)?))
}

/// Computes `ln` for a value with a small decimal exponent.
fn ln_of_small(value: &Decimal, places: i32, within: &Interrupt) -> SqlResult<Decimal> {
    let places = places + GUARD;
    // Take square roots until the value is near 1. Each one halves the logarithm.
    let mut reduced = value.clone();
    let mut doublings = 0;
    let low = Numeric::parse("0.9");
    let high = Numeric::parse("1.1");
    let bound =
        |n: SqlResult<Numeric>| n.ok().and_then(|n| n.decimal()).unwrap_or_else(Decimal::one);
    let low = bound(low);
    let high = bound(high);
    let places_root = places + 24;
    while reduced.compare(&low).is_lt() || reduced.compare(&high).is_gt() {
        reduced = sqrt(&reduced, places_root + (-reduced.exponent()).max(0), within)?;
        doublings += 1;
    }
    // ln(x) = 2 artanh((x-1)/(x+1))
    let one = Decimal::one();
    let z = reduced.sub(&one).div(&reduced.add(&one), places_root, true, within)?;
    let square = mul(&z, &z, places_root, within)?;
    let mut power = z.clone();
    let mut sum = z;
    let mut n = 3;
    while !power.is_zero() {
        power = mul(&power, &square, places_root, within)?;
        sum = sum.add(&power.div(&small(n), places_root, true, within)?);
        n += 2;
    }
    let mut factor = small(2);
    for _ in 0..doublings {
        factor = factor.add(&factor);
    }
    sum.mul(&factor, within)
}

/// Computes `e^value` to at least `places` fractional digits.
fn exp(value: &Decimal, places: i32, within: &Interrupt) -> SqlResult<Decimal> {
    // Halve the argument until it is small, then square the result as many times.
    let magnitude = value.to_f64().abs();
    let halvings = if magnitude > 0.01 { (magnitude / 0.01).log2().ceil() as i32 } else { 0 };
    let whole_places = (value.to_f64() * LOG10_E).max(0.0) as i32;
    let places = places + GUARD + whole_places + halvings;
    let mut divisor = Decimal::one();
    for _ in 0..halvings {
        divisor = divisor.add(&divisor);
    }
    let x = value.div(&divisor, places, true, within)?;
    let mut sum = Decimal::one();
    let mut term = Decimal::one();
    let mut n = 1;
    loop {
        term = mul(&term, &x, places, within)?.div(&small(n), places, true, within)?;
        if term.is_zero() {
            break;
        }
        sum = sum.add(&term);
        n += 1;
    }
    for _ in 0..halvings {
        sum = mul(&sum, &sum, places, within)?;
    }
    Ok(sum)
}

/// Decimal weight of the natural logarithm: about `log10(|ln(x)|)`.
fn ln_weight(value: &Decimal) -> i32 {
    let one = Decimal::one();
    let distance = value.sub(&one);
    if distance.is_zero() {
        return 0;
    }
    let tenth = Decimal { negative: false, digits: vec![1000], weight: -1, scale: 1 };
    if distance.compare_magnitude(&tenth).is_le() {
        // ln(x) is about x - 1 near one.
        return distance.exponent();
    }
    // Estimate with a float, or from the decimal exponent if out of float range.
    let exponent = value.exponent();
    let approximate = value.to_f64();
    let logarithm = if approximate.is_finite() && approximate > 0.0 {
        approximate.ln()
    } else {
        f64::from(exponent) * std::f64::consts::LN_10
    };
    logarithm.abs().log10() as i32
}

impl Numeric {
    /// The square root.
    pub fn sqrt(&self, within: &Interrupt) -> SqlResult<Numeric> {
        if self.is_negative() {
            return Err(power_error("cannot take square root of a negative number"));
        }
        let Some(value) = self.decimal() else { return Ok(self.clone()) };
        // The root has about half as many integer digits as the argument.
        let weight = (value.weight + 1) * DIGIT_PLACES / 2 - 1;
        let scale = (MIN_SIGNIFICANT - weight).max(value.scale).clamp(0, MAX_DISPLAY_SCALE);
        self.root(scale, within)
    }

    /// Returns the square root of a non-negative value, rounded to `scale`.
    pub fn root(&self, scale: i32, within: &Interrupt) -> SqlResult<Numeric> {
        let Some(value) = self.decimal() else { return Ok(self.clone()) };
        if value.is_zero() {
            return finish(value, scale);
        }
        let root = sqrt(&value, scale, within)?;
        Numeric::from_decimal(round_root(root, &value, scale, within)?)
    }

    /// e to this power.
    pub fn exp(&self, within: &Interrupt) -> SqlResult<Numeric> {
        let Some(value) = self.decimal() else {
            let negative = self.sign == NumericSign::NegativeInfinity;
            return Ok(if negative { Numeric::ZERO } else { self.clone() });
        };
        // As in PostgreSQL, very large arguments overflow and very negative ones yield zero.
        if value.to_f64() >= MAX_EXPONENT {
            return Err(overflow());
        }
        let places = value.to_f64() * LOG10_E;
        let clamped = places.clamp(-2000.0, 2000.0) as i32;
        let scale = (MIN_SIGNIFICANT - clamped).max(value.scale).clamp(0, MAX_DISPLAY_SCALE);
        if places < -f64::from(scale) - 2.0 {
            return finish(Decimal::default(), scale);
        }
        finish(exp(&value, scale, within)?, scale)
    }

    /// The natural logarithm.
    pub fn ln(&self, within: &Interrupt) -> SqlResult<Numeric> {
        let value = self.logarithm_argument()?;
        let Some(value) = value else { return Ok(self.clone()) };
        let scale =
            (MIN_SIGNIFICANT - ln_weight(&value)).max(value.scale).clamp(0, MAX_DISPLAY_SCALE);
        finish(ln(&value, scale, within)?, scale)
    }

    /// Validates a logarithm's argument. Returns `None` for infinity and NaN.
    fn logarithm_argument(&self) -> SqlResult<Option<Decimal>> {
        match self.signum() {
            Some(-1) => Err(log_error("cannot take logarithm of a negative number")),
            Some(0) => Err(log_error("cannot take logarithm of zero")),
            _ => Ok(self.decimal()),
        }
    }

    /// The logarithm of an argument, to this base.
    pub fn log(&self, argument: &Numeric, within: &Interrupt) -> SqlResult<Numeric> {
        if self.is_nan() || argument.is_nan() {
            return Ok(Numeric::NAN);
        }
        let base = self.logarithm_argument()?;
        let value = argument.logarithm_argument()?;
        let (Some(base), Some(value)) = (base, value) else {
            return Ok(match (self.sign, argument.sign) {
                (NumericSign::Infinity, NumericSign::Infinity) => Numeric::NAN,
                (NumericSign::Infinity, _) => Numeric::ZERO,
                _ => Numeric::INFINITY,
            });
        };
        if base.compare(&Decimal::one()).is_eq() {
            return Err(SqlError::new(SqlState::DIVISION_BY_ZERO, "division by zero"));
        }
        let weight_base = ln_weight(&base);
        let weight = ln_weight(&value);
        let scale = (MIN_SIGNIFICANT - (weight - weight_base))
            .max(base.scale)
            .max(value.scale)
            .clamp(0, MAX_DISPLAY_SCALE);
        let places = scale + weight_base.abs() + weight.abs() + 8;
        let above = ln(&value, places, within)?;
        let below = ln(&base, places, within)?;
        finish(above.div(&below, scale, true, within)?, scale)
    }

    /// This number to a power.
    pub fn power(&self, exponent: &Numeric, within: &Interrupt) -> SqlResult<Numeric> {
        let one = Numeric::from(1);
        let (Some(base), Some(power)) = (self.decimal(), exponent.decimal()) else {
            return self.power_of_special(exponent, &one);
        };
        if base.is_zero() && power.negative {
            return Err(power_error("zero raised to a negative power is undefined"));
        }
        let whole = power.min_scale() == 0;
        if base.negative && !whole {
            return Err(power_error(
                "a negative number raised to a non-integer power yields a complex result",
            ));
        }
        if whole && let Some(times) = exponent.to_i128().and_then(|p| i32::try_from(p).ok()) {
            return whole_power(&base, times, base.scale, within);
        }
        if base.is_zero() {
            return finish(Decimal::default(), MIN_SIGNIFICANT);
        }
        let magnitude = Decimal { negative: false, ..base.clone() };
        let odd = whole
            && power.digits.len() as i32 == power.weight + 1
            && power.digits.last().is_some_and(|d| d % 2 == 1);
        // Like PostgreSQL, estimate the exponent with an 8-digit logarithm. The result's scale
        // depends on it.
        let rough_places = (8 - ln_weight(&magnitude)).max(0);
        let mut logarithm = ln(&magnitude, rough_places, within)?;
        logarithm.round(rough_places);
        let rough = mul(&logarithm, &power, rough_places, within)?.to_f64();
        if rough > MAX_EXPONENT * 1.003_333 {
            return Err(overflow());
        }
        let rough = rough * LOG10_E;
        let places = rough.clamp(-3000.0, 3000.0) as i32;
        let scale =
            (MIN_SIGNIFICANT - places).max(base.scale).max(power.scale).clamp(0, MAX_DISPLAY_SCALE);
        if rough < -f64::from(scale) - 2.0 {
            return finish(Decimal::default(), scale);
        }
        let precise = scale + places.max(0) + power.exponent().max(0) + 8;
        let mut argument = ln(&magnitude, precise, within)?.mul(&power, within)?;
        argument.round(precise + GUARD);
        let mut result = exp(&argument, scale, within)?;
        result.negative = base.negative && odd && !result.is_zero();
        finish(result, scale)
    }

    fn power_of_special(&self, exponent: &Numeric, one: &Numeric) -> SqlResult<Numeric> {
        // 1^x and x^0 are both 1.
        if self.compare(one).is_eq() || exponent.is_zero() {
            return Ok(one.clone());
        }
        if self.is_nan() || exponent.is_nan() {
            return Ok(Numeric::NAN);
        }
        if self.is_zero() {
            return if exponent.is_negative() {
                Err(power_error("zero raised to a negative power is undefined"))
            } else {
                Ok(Numeric::ZERO)
            };
        }
        if let Some(power) = exponent.decimal() {
            // An infinite base.
            let is_negative = self.sign != NumericSign::Infinity;
            if is_negative && power.min_scale() != 0 {
                return Err(power_error(
                    "a negative number raised to a non-integer power yields a complex result",
                ));
            }
            if power.negative {
                return Ok(Numeric::ZERO);
            }
            if !is_negative {
                return Ok(Numeric::INFINITY);
            }
            let odd = power.digits.len() as i32 == power.weight + 1
                && power.digits.last().is_some_and(|d| d % 2 == 1);
            return Ok(if odd { Numeric::NEGATIVE_INFINITY } else { Numeric::INFINITY });
        }
        let magnitude = self.abs().compare(one);
        Ok(match (magnitude.is_eq(), magnitude.is_gt(), exponent.is_negative()) {
            (true, ..) => one.clone(),
            (_, true, false) | (_, false, true) => Numeric::INFINITY,
            _ => Numeric::ZERO,
        })
    }
}

/// Raises to an integer power by repeated squaring.
fn whole_power(
    base: &Decimal,
    times: i32,
    scale_min: i32,
    within: &Interrupt,
) -> SqlResult<Numeric> {
    // Estimate the result's decimal exponent from the base's logarithm.
    let exponent = if base.is_zero() {
        0.0
    } else {
        let mut mantissa = base.clone();
        mantissa.negative = false;
        let logarithm = mantissa.to_f64().log10();
        let logarithm = if logarithm.is_finite() { logarithm } else { f64::from(base.exponent()) };
        logarithm * f64::from(times)
    };
    if exponent > 131_072.0 {
        return Err(overflow());
    }
    let places = exponent.clamp(-20_000.0, 131_072.0) as i32;
    let scale = MIN_SIGNIFICANT.max(scale_min).min(MAX_DISPLAY_SCALE);
    if exponent < -f64::from(scale) - 2.0 {
        return finish(Decimal::default(), scale);
    }
    let negative = times < 0;
    let mut left = times.unsigned_abs();
    // Relative errors accumulate with each product. A negative power is inverted at the end.
    let guard = GUARD + 2 * (32 - left.leading_zeros() as i32);
    let keep = |mut value: Decimal| {
        let kept = scale + guard + places.abs() - value.exponent().min(0);
        if value.scale > kept {
            value.round(kept);
        }
        value
    };
    let mut result = Decimal::one();
    let mut square = base.clone();
    while left > 0 {
        if left & 1 == 1 {
            result = keep(result.mul(&square, within)?);
        }
        left >>= 1;
        if left > 0 {
            square = keep(square.mul(&square, within)?);
            if square.weight > 40_000 {
                break;
            }
        }
    }
    if negative {
        if result.is_zero() {
            return Err(overflow());
        }
        result = Decimal::one().div(&result, scale, true, within)?;
    }
    finish(result, scale)
}
