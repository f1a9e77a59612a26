//! Finds the matching rows of a chunk before any of its columns is unpacked.
//!
//! Each condition sees only the rows that the earlier ones have accepted, as in a scan at the
//! gateway. A comparison with a constant tests packed numbers directly, and a condition on one
//! dictionary is evaluated once for each of its values.

use std::ops::{Range, RangeInclusive};

use arrow_array::Array;
use sql_catalog::function::Kernel;
use sql_plan::Expr;
use sql_rows::decimal::Decimal;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::datetime::DAY;
use sql_values::types::{Datum, Form, SqlType};

use super::mask::Mask;
use super::packed::{Packed, gather};
use super::partial::test;
use crate::batch::{Batch, column};
use crate::eval::{Evaluator, comparison_of};

/// One of the conditions that a row must satisfy.
pub(super) struct Condition {
    /// Its slots are positions in `inputs`.
    expr: Expr,
    /// The program's slots that it reads.
    inputs: Vec<(usize, SqlType)>,
    bound: Option<Bound>,
}

/// A comparison of the only input with a constant.
struct Bound {
    /// Whether it holds for a lesser, an equal and a greater input. It is never `<>`.
    accepts: [bool; 3],
    constant: Decimal,
    /// The constant's units in one of the input's.
    unit: i128,
}

impl Bound {
    fn of(expr: &Expr) -> Option<Bound> {
        let Expr::Call { function, args, .. } = expr else { return None };
        let (kernel, mut accepts) = comparison_of(function)?;
        let (ty, constant) = match &args[..] {
            _ if kernel == Kernel::NotEqual => return None,
            [Expr::Slot(_, ty), Expr::Const(constant, _)] => (ty, constant),
            [Expr::Const(constant, _), Expr::Slot(_, ty)] => {
                accepts.reverse();
                (ty, constant)
            }
            _ => return None,
        };
        let whole = |value: i64| Decimal { value: value.into(), scale: 0 };
        let (constant, unit) = match (ty.form(), constant) {
            (Form::Numeric, Datum::Numeric(number)) => (Decimal::from_numeric(number)?, 1),
            (Form::Int4 | Form::Int8, Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_)) => {
                (whole(constant.as_i64()?), 1)
            }
            (Form::Date, Datum::Date(days)) => (whole((*days).into()), 1),
            (Form::Time, Datum::Time(micros))
            | (Form::Timestamp, Datum::Timestamp(micros))
            | (Form::TimestampTz, Datum::TimestampTz(micros)) => (whole(*micros), 1),
            // The infinities of the two types are not multiples of each other.
            (Form::Date, Datum::Timestamp(micros)) if ![i64::MIN, i64::MAX].contains(micros) => {
                (whole(*micros), DAY.into())
            }
            _ => return None,
        };
        Some(Bound { accepts, constant, unit })
    }

    /// Returns the accepted values of an input that is stored as multiples of `10^-scale`.
    fn range(&self, scale: u8) -> Option<RangeInclusive<i128>> {
        let Decimal { value, scale: own } = self.constant;
        let power = |digits: u8| 10_i128.checked_pow(digits.into());
        let value = value.checked_mul(power(scale.saturating_sub(own))?)?;
        let unit = self.unit.checked_mul(power(own.saturating_sub(scale))?)?;
        let floor = value.div_euclid(unit);
        let ceiling = floor + i128::from(value.rem_euclid(unit) != 0);
        let [less, equal, greater] = self.accepts;
        let (least, most) =
            if equal { (ceiling, floor) } else { (floor.checked_add(1)?, ceiling.checked_sub(1)?) };
        Some(if less { i128::MIN } else { least }..=if greater { i128::MAX } else { most })
    }
}

impl Condition {
    /// Returns `None` if the expression reads a slot beyond `types`.
    pub(super) fn new(mut expr: Expr, types: &[SqlType]) -> Option<Condition> {
        let slots = expr.slots();
        expr.map_slots(&mut |slot, ty| Expr::Slot(slots.partition_point(|it| *it < slot), ty));
        let inputs = slots.into_iter().map(|slot| Some((slot, *types.get(slot)?)));
        Some(Condition { inputs: inputs.collect::<Option<_>>()?, bound: Bound::of(&expr), expr })
    }

    /// Removes the rows that do not satisfy the condition from a mask that has rows.
    fn apply(
        &self,
        columns: &[&Packed],
        mask: &mut Mask,
        evaluator: &Evaluator<'_>,
    ) -> SqlResult<()> {
        if let [(slot, ty)] = self.inputs[..] {
            match columns[slot] {
                Packed::Numbers(numbers)
                    if let Some(bound) = &self.bound
                        && let Some(range) = bound.range(numbers.scale()) =>
                {
                    numbers.keep_within(range, mask);
                    return Ok(());
                }
                // An error may come from a value that no remaining row has.
                Packed::Dictionary(values, codes)
                    if values.len() < mask.count()
                        && let batch = Batch::nulls(&[], values.len())
                        && let batch = batch.with_column(ty, values.clone())
                        && let Ok(passes) = test(&self.expr, &batch, evaluator) =>
                {
                    let mut by_code = [false; 1 << u8::BITS];
                    for (place, passes) in by_code.iter_mut().zip(&passes) {
                        *place = passes == Some(true);
                    }
                    mask.retain(codes.values(), |code| by_code[usize::from(code)]);
                    return Ok(());
                }
                _ => {}
            }
        }
        let rows = mask.rows();
        let mut batch = Batch::nulls(&[], mask.count());
        for (slot, ty) in &self.inputs {
            batch = batch.with_column(*ty, gather(*ty, &[(columns[*slot], rows.as_deref())])?);
        }
        let passes = test(&self.expr, &batch, evaluator)?;
        if passes.len() != batch.len() {
            return Err(SqlError::internal("a condition lacks results"));
        }
        match passes.nulls() {
            Some(nulls) => mask.retain_in_order(&(passes.values() & nulls.inner())),
            None => mask.retain_in_order(passes.values()),
        }
        Ok(())
    }
}

/// Returns the rows of a `window` of a chunk that satisfy all conditions and pass all join filters.
pub(super) fn select(
    (conditions, join_filters): (&[Condition], &[super::JoinFilter]),
    (columns, len): (&[&Packed], usize),
    window: Range<usize>,
    evaluator: &Evaluator<'_>,
) -> SqlResult<Mask> {
    let mut mask = Mask::new(len, window);
    for condition in conditions {
        if !mask.is_empty() {
            condition.apply(columns, &mut mask, evaluator)?;
        }
    }
    for filter in join_filters {
        let passes = filter.test_fn();
        match columns.get(filter.slot as usize) {
            Some(Packed::Numbers(keys)) => keys.keep_integers(passes, &mut mask),
            Some(Packed::Plain(keys)) if let Some(values) = column::integers(keys) => {
                mask.retain_valid(keys.nulls());
                mask.retain(&values, passes);
            }
            _ => {}
        }
    }
    Ok(mask)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_has_exactly_the_values_that_compare_as_asked() {
        let all = [[0, 1, 0], [1, 0, 0], [1, 1, 0], [0, 0, 1], [0, 1, 1]];
        for accepts in all.map(|accepts| accepts.map(|it| it == 1)) {
            for (own, scale, unit) in [(0, 0, 1), (1, 0, 1), (0, 1, 1), (2, 1, 1), (0, 0, 7)] {
                for value in -21..=21 {
                    let constant = Decimal { value, scale: own };
                    let range = Bound { accepts, constant, unit }.range(scale).unwrap();
                    for input in -220..=220 {
                        let order = Decimal { value: input * unit, scale }.compare(constant);
                        assert_eq!(range.contains(&input), accepts[(order as i8 + 1) as usize]);
                    }
                }
            }
        }
    }
}
