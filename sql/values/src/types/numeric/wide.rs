//! Intermediate results that may have more digits than a `numeric`.

use super::Numeric;
use super::arithmetic::quotient_scale;
use super::decimal::Decimal;
use crate::error::SqlResult;
use crate::interrupt::Interrupt;

/// An exact number without the limits of [`Numeric`]. NaN and the infinities all count as NaN.
#[derive(Clone, Debug)]
pub struct WideNumeric(Option<Decimal>);

impl From<&Numeric> for WideNumeric {
    fn from(value: &Numeric) -> Self {
        WideNumeric(value.decimal())
    }
}

impl WideNumeric {
    fn both<'a>(&'a self, other: &'a WideNumeric) -> Option<(&'a Decimal, &'a Decimal)> {
        self.0.as_ref().zip(other.0.as_ref())
    }

    /// The sum.
    pub fn plus(&self, other: &WideNumeric) -> WideNumeric {
        WideNumeric(self.both(other).map(|(a, b)| a.add(b)))
    }

    /// The difference.
    pub fn minus(&self, other: &WideNumeric) -> WideNumeric {
        WideNumeric(self.both(other).map(|(a, b)| a.sub(b)))
    }

    /// The product.
    pub fn times(&self, other: &WideNumeric, within: &Interrupt) -> SqlResult<WideNumeric> {
        self.both(other).map(|(a, b)| a.mul(b, within)).transpose().map(WideNumeric)
    }

    /// The quotient, as [`Numeric::div`] rounds it. It is NaN if the divisor is zero.
    pub fn over(&self, other: &WideNumeric, within: &Interrupt) -> SqlResult<Numeric> {
        match self.both(other).filter(|(_, b)| !b.is_zero()) {
            Some((a, b)) => Numeric::from_decimal(a.div(b, quotient_scale(a, b), true, within)?),
            None => Ok(Numeric::NAN),
        }
    }

    /// True for zero and negative numbers.
    pub fn is_at_most_zero(&self) -> bool {
        self.0.as_ref().is_some_and(|value| value.is_zero() || value.negative)
    }

    /// The bytes that its digits take.
    pub fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |value| 2 * value.digits.len())
    }
}
