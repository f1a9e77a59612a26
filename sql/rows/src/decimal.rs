//! Numerics of up to 38 digits as scaled 128-bit integers. Every operation is exact or returns
//! `None`, and gives its result the display scale that [`Numeric`] would.

use std::cmp::Ordering;

use sql_values::types::Numeric;
use sql_values::types::numeric::NumericSign;

/// The most digits, and the largest scale, of a [`Decimal`].
pub const PRECISION: u8 = 38;
/// The base of the digits of a [`Numeric`].
const BASE: u128 = 10_000;

static POWERS: [i128; PRECISION as usize + 1] = {
    let mut powers = [1; PRECISION as usize + 1];
    let mut at = 1;
    while at < powers.len() {
        powers[at] = powers[at - 1] * 10;
        at += 1;
    }
    powers
};

/// The number `value / 10^scale`, displayed with `scale` fractional digits.
#[derive(Clone, Copy, Debug, Default)]
pub struct Decimal {
    /// The unscaled value.
    pub value: i128,
    /// The number of fractional digits.
    pub scale: u8,
}

impl Decimal {
    #[inline]
    fn new(value: i128, scale: u8) -> Option<Decimal> {
        let fits = value.unsigned_abs() < const { 10u128.pow(PRECISION as u32) };
        (fits && scale <= PRECISION).then_some(Decimal { value, scale })
    }

    /// Converts a number, unless it is not finite or has too many digits.
    #[inline]
    pub fn from_numeric(number: &Numeric) -> Option<Decimal> {
        if !number.is_finite() {
            return None;
        }
        let digits = number.digits.iter().copied();
        Decimal::from_digits(number.is_negative(), digits, number.weight, number.scale)
    }

    /// Converts the fields of a finite [`Numeric`].
    #[inline]
    pub fn from_digits(
        negative: bool,
        digits: impl ExactSizeIterator<Item = u16>,
        weight: i16,
        scale: u16,
    ) -> Option<Decimal> {
        let scale = u8::try_from(scale).ok()?;
        // Nine digits cannot overflow.
        let count = i32::try_from(digits.len()).ok().filter(|count| *count <= 9)?;
        let mut value = 0;
        for digit in digits.map(u128::from) {
            if digit >= BASE {
                return None;
            }
            value = value * BASE + digit;
        }
        let value = match 4 * (i32::from(weight) + 1 - count) + i32::from(scale) {
            -1 => divide_exactly::<10>(value)?,
            -2 => divide_exactly::<100>(value)?,
            -3 => divide_exactly::<1_000>(value)?,
            shift => multiply(value as i128, *POWERS.get(usize::try_from(shift).ok()?)?)?,
        };
        Decimal::new(if negative { -value } else { value }, scale)
    }

    /// Converts to a [`Numeric`] with the same display scale.
    #[inline]
    pub fn to_numeric(self) -> Numeric {
        let mut number = Numeric::ZERO;
        self.write_numeric(&mut number);
        number
    }

    /// Overwrites `number`, reusing its allocation.
    pub fn write_numeric(self, number: &mut Numeric) {
        number.sign = if self.value < 0 { NumericSign::Negative } else { NumericSign::Positive };
        number.scale = self.scale.into();
        number.digits.clear();
        let mut rest = self.value.unsigned_abs();
        let mut weight = -i16::from(self.scale.div_ceil(4)) - 1;
        // Only the lowest digit may be incomplete.
        let mut padding = [1, 1_000, 100, 10][usize::from(self.scale % 4)];
        while rest > 0 {
            let divisor = BASE / padding;
            let above = match u64::try_from(rest) {
                Ok(small) => u128::from(small / divisor as u64),
                Err(_) => rest / divisor,
            };
            let digit = ((rest - above * divisor) * padding) as u16;
            if digit != 0 || !number.digits.is_empty() {
                number.digits.push(digit);
            }
            (rest, padding, weight) = (above, 1, weight + 1);
        }
        number.digits.reverse();
        number.weight = if self.value == 0 { 0 } else { weight };
    }

    /// Returns the value at a scale that is at least its own.
    #[inline]
    fn at_scale(self, scale: u8) -> Option<i128> {
        match scale - self.scale {
            0 => Some(self.value),
            shift => multiply(self.value, POWERS[usize::from(shift)]),
        }
    }

    /// Adds, at the larger of the two scales.
    #[inline]
    pub fn checked_add(self, other: Decimal) -> Option<Decimal> {
        let scale = self.scale.max(other.scale);
        Decimal::new(self.at_scale(scale)?.checked_add(other.at_scale(scale)?)?, scale)
    }

    /// Subtracts, at the larger of the two scales.
    #[inline]
    pub fn checked_sub(self, other: Decimal) -> Option<Decimal> {
        self.checked_add(Decimal { value: -other.value, ..other })
    }

    /// Multiplies, at the sum of the two scales.
    #[inline]
    pub fn checked_mul(self, other: Decimal) -> Option<Decimal> {
        Decimal::new(multiply(self.value, other.value)?, self.scale + other.scale)
    }

    /// Compares by value, regardless of the scales.
    #[inline]
    pub fn compare(self, other: Decimal) -> Ordering {
        let scale = self.scale.max(other.scale);
        match (self.at_scale(scale), other.at_scale(scale)) {
            (Some(a), Some(b)) => a.cmp(&b),
            // The side that overflows has the greater magnitude.
            (None, _) => self.value.cmp(&0),
            (_, None) => 0.cmp(&other.value),
        }
    }
}

/// Avoids the slow 128-bit overflow check for 64-bit factors.
#[inline]
fn multiply(a: i128, b: i128) -> Option<i128> {
    match (i64::try_from(a), i64::try_from(b)) {
        (Ok(a), Ok(b)) => Some(i128::from(a) * i128::from(b)),
        _ => a.checked_mul(b),
    }
}

#[inline]
fn divide_exactly<const BY: u64>(value: u128) -> Option<i128> {
    match u64::try_from(value) {
        Ok(small) => small.is_multiple_of(BY).then_some(i128::from(small / BY)),
        Err(_) => value.is_multiple_of(BY.into()).then(|| (value / u128::from(BY)) as i128),
    }
}
