//! The states of one aggregate for all groups. Common aggregates keep flat arrays and read columns
//! directly. Others keep one [`Accumulator`] per group, whose results the flat ones must match.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use arrow_array::{Array, ArrayRef, Decimal128Array, Int64Array};
use sql_catalog::function::{Accumulator, Body, EvalContext, Function};
use sql_rows::decimal::{Decimal, PRECISION};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, Form, Numeric, SqlType, add_deviation};

use crate::batch::Batch;
use crate::batch::column::{self, Decimals};

/// Approximate size of an empty [`Accumulator`].
const ACCUMULATOR_BYTES: usize = 128;

/// Aggregates columns into groups that are numbered from zero.
pub(crate) trait GroupStates: Send + Sync {
    /// Extends the states to `groups` groups.
    fn grow(&mut self, groups: usize);
    /// Adds each row of `args` to its group.
    fn add(&mut self, args: &Batch, groups: &[u32], ctx: &EvalContext<'_>) -> SqlResult<()>;
    /// Returns a group's result. Called once per group.
    fn finish(&mut self, group: usize, ctx: &EvalContext<'_>) -> SqlResult<Datum>;
    /// Returns the results of some groups at once, if they need no computation.
    fn results(&self, _groups: Range<usize>) -> Option<ArrayRef> {
        None
    }
    fn bytes(&self) -> usize;
}

/// Returns the [`GroupStates::results`] of all calls, with their types, if each has them.
pub(crate) fn results_of<'s>(
    calls: impl Iterator<Item = (Option<&'s dyn GroupStates>, SqlType)>,
    groups: Range<usize>,
) -> Option<Batch> {
    let mut batch = Batch::nulls(&[], groups.len());
    for (states, ty) in calls {
        batch = batch.with_column(ty, states?.results(groups.clone())?);
    }
    Some(batch)
}

/// Creates the states of a built-in aggregate whose first argument has the type `argument`.
pub(crate) fn group_states(
    function: &Function,
    argument: Option<SqlType>,
) -> SqlResult<Box<dyn GroupStates>> {
    let general = General::new(function)?;
    let name = &*function.name;
    let ty = argument.unwrap_or(SqlType::Unknown);
    let is_mean = name == "avg";
    Ok(match (name, ty.form()) {
        ("count", _) => Box::new(Count(Vec::new())),
        ("sum" | "avg", form @ (Form::Int2 | Form::Int4 | Form::Int8 | Form::Numeric)) => {
            let is_bigint = !is_mean && matches!(form, Form::Int2 | Form::Int4);
            Box::new(ExactSum { is_mean, is_bigint, ..ExactSum::default() })
        }
        ("sum" | "avg", Form::Float8) => Box::new(FloatSum { sums: Vec::new(), is_mean }),
        ("min" | "max", form) if column::is_integer(ty) || form == Form::Numeric => {
            let loses = if name == "min" { Ordering::Greater } else { Ordering::Less };
            Box::new(Extreme { best: Vec::new(), loses, form, general, is_general: false })
        }
        _ => Box::new(general),
    })
}

/// Returns the constructor of a built-in aggregate's state.
pub(crate) fn constructor(function: &Function) -> SqlResult<fn() -> Box<dyn Accumulator>> {
    match function.body {
        Body::Aggregate(make) | Body::OrderedSet(make) => Ok(make),
        _ => Err(SqlError::internal(format!("{} is not an aggregate", function.name))),
    }
}

/// Iterates over the rows that are not NULL, with their groups.
fn valid_rows(values: &ArrayRef, groups: &[u32]) -> impl Iterator<Item = (usize, usize)> {
    let nulls = values.nulls();
    let rows = groups.iter().map(|group| *group as usize).enumerate();
    rows.filter(move |(row, _)| nulls.is_none_or(|nulls| nulls.is_valid(*row)))
}

fn capacity_bytes<T>(states: &Vec<T>) -> usize {
    states.capacity() * size_of::<T>()
}

fn wrong_type() -> SqlError {
    SqlError::internal("an aggregate's argument has the wrong type")
}

struct Count(Vec<i64>);

impl GroupStates for Count {
    fn grow(&mut self, groups: usize) {
        self.0.resize(groups, 0);
    }

    fn add(&mut self, args: &Batch, groups: &[u32], _: &EvalContext<'_>) -> SqlResult<()> {
        match args.column(0) {
            Some(values) => valid_rows(values, groups).for_each(|(_, group)| self.0[group] += 1),
            None => groups.iter().for_each(|group| self.0[*group as usize] += 1),
        }
        Ok(())
    }

    fn finish(&mut self, group: usize, _: &EvalContext<'_>) -> SqlResult<Datum> {
        Ok(Datum::Int8(self.0[group]))
    }

    fn results(&self, groups: Range<usize>) -> Option<ArrayRef> {
        Some(Arc::new(Int64Array::from(self.0[groups].to_vec())))
    }

    fn bytes(&self) -> usize {
        capacity_bytes(&self.0)
    }
}

/// A sum and the number of its terms.
#[derive(Clone, Copy, Default)]
struct Total {
    value: i128,
    scale: u8,
    count: i64,
}

impl Total {
    /// Adds a term if it has the total's scale or is the first, and the sum remains a [`Decimal`].
    #[inline]
    fn add_alike(&mut self, term: i128, scale: u8) -> bool {
        // Two values of 38 digits can overflow only beyond that range.
        let sum = self.value.wrapping_add(term);
        let fits = (self.scale == scale) | (self.count == 0)
            && sum.unsigned_abs() < const { 10_u128.pow(PRECISION as u32) };
        if fits {
            *self = Total { value: sum, scale, count: self.count + 1 };
        }
        fits
    }
}

/// The sum or mean of integers or numerics.
#[derive(Default)]
struct ExactSum {
    totals: Vec<Total>,
    /// By group, the sum of the terms that did not fit its total.
    excess: BTreeMap<usize, Numeric>,
    excess_digits: usize,
    is_mean: bool,
    is_bigint: bool,
}

impl GroupStates for ExactSum {
    fn grow(&mut self, groups: usize) {
        self.totals.resize(groups, Total::default());
    }

    fn add(&mut self, args: &Batch, groups: &[u32], ctx: &EvalContext<'_>) -> SqlResult<()> {
        let values = args.column(0).ok_or_else(wrong_type)?;
        if let Some(integers) = column::integers(values) {
            // 2^63 terms of 64 bits cannot overflow.
            for (row, group) in valid_rows(values, groups) {
                let total = &mut self.totals[group];
                total.value += i128::from(integers[row]);
                total.count += 1;
            }
            return Ok(());
        }
        let decimals = Decimals::of(values).ok_or_else(wrong_type)?;
        let mut done = 0;
        if let (Decimals::Scaled(terms, scale), 0) = (decimals, values.null_count()) {
            let totals = &mut self.totals[..];
            let is_added =
                |(term, group): &(&i128, &u32)| totals[**group as usize].add_alike(**term, scale);
            done = terms.iter().zip(groups).take_while(is_added).count();
        }
        if done == groups.len() {
            return Ok(());
        }
        for (row, group) in valid_rows(values, groups).skip(done) {
            let Total { value, scale, count } = &mut self.totals[group];
            *count += 1;
            let before = Decimal { value: *value, scale: *scale };
            if let Some(sum) = decimals.get(row).and_then(|term| before.checked_add(term)) {
                *value = sum.value;
                *scale = sum.scale;
                continue;
            }
            ctx.interrupt.spend(1)?;
            let Datum::Numeric(term) = args.datum(0, row)? else { return Err(wrong_type()) };
            let excess = self.excess.entry(group).or_insert(Numeric::ZERO);
            let sum = excess.add(&term)?;
            self.excess_digits = self.excess_digits + sum.digits.len() - excess.digits.len();
            *excess = sum;
        }
        Ok(())
    }

    fn finish(&mut self, group: usize, ctx: &EvalContext<'_>) -> SqlResult<Datum> {
        let Total { value, scale, count } = self.totals[group];
        if count == 0 {
            return Ok(Datum::Null);
        }
        if self.is_bigint {
            return i64::try_from(value).map(Datum::Int8).map_err(|_| {
                SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "bigint out of range")
            });
        }
        let mut sum = Decimal { value, scale }.to_numeric();
        if let Some(excess) = self.excess.get(&group) {
            sum = sum.add(excess)?;
        }
        Ok(Datum::Numeric(if self.is_mean { sum.div(&count.into(), ctx.interrupt)? } else { sum }))
    }

    fn results(&self, groups: Range<usize>) -> Option<ArrayRef> {
        let totals = &self.totals[groups];
        let scale = totals.first()?.scale;
        let is_plain = !self.is_mean
            && self.excess.is_empty()
            && totals.iter().all(|total| total.count > 0 && total.scale == scale);
        let values = is_plain.then(|| totals.iter().map(|total| total.value))?;
        if self.is_bigint {
            let values = values.map(|value| i64::try_from(value).ok());
            return Some(Arc::new(Int64Array::from(values.collect::<Option<Vec<_>>>()?)));
        }
        let values = Decimal128Array::from_iter_values(values);
        Some(Arc::new(values.with_data_type(column::decimal_type(scale))))
    }

    fn bytes(&self) -> usize {
        capacity_bytes(&self.totals)
            + self.excess.len() * ACCUMULATOR_BYTES
            + 2 * self.excess_digits
    }
}

/// The sum or mean of `double precision` values, added in input order.
struct FloatSum {
    /// Each group's sum, count and sum of squared deviations.
    sums: Vec<(f64, i64, f64)>,
    is_mean: bool,
}

impl GroupStates for FloatSum {
    fn grow(&mut self, groups: usize) {
        // As in PostgreSQL a sum begins with its first value, which may be -0, and a mean with 0.
        self.sums.resize(groups, (if self.is_mean { 0.0 } else { -0.0 }, 0, 0.0));
    }

    fn add(&mut self, args: &Batch, groups: &[u32], _: &EvalContext<'_>) -> SqlResult<()> {
        let values = args.column(0).ok_or_else(wrong_type)?;
        let floats = column::floats(values).ok_or_else(wrong_type)?;
        for (row, group) in valid_rows(values, groups) {
            let (before, count, mut squares) = self.sums[group];
            let sum = before + floats[row];
            if sum.is_infinite() && before.is_finite() && floats[row].is_finite()
                || self.is_mean && !add_deviation(&mut squares, floats[row], sum, count + 1)
            {
                let text = "value out of range: overflow";
                return Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, text));
            }
            self.sums[group] = (sum, count + 1, squares);
        }
        Ok(())
    }

    fn finish(&mut self, group: usize, _: &EvalContext<'_>) -> SqlResult<Datum> {
        Ok(match self.sums[group] {
            (_, 0, _) => Datum::Null,
            (sum, count, _) => Datum::Float8(if self.is_mean { sum / count as f64 } else { sum }),
        })
    }

    fn bytes(&self) -> usize {
        capacity_bytes(&self.sums)
    }
}

/// The minimum or maximum of numerics, or of values that are stored as integers. Of equal values
/// (1.0 and 1.00) the last wins.
struct Extreme {
    best: Vec<Option<Decimal>>,
    /// How a value that is not kept compares with the best one.
    loses: Ordering,
    form: Form,
    /// Takes over at the first numeric that does not fit a [`Decimal`].
    general: General,
    is_general: bool,
}

impl GroupStates for Extreme {
    fn grow(&mut self, groups: usize) {
        if self.is_general { self.general.grow(groups) } else { self.best.resize(groups, None) }
    }

    fn add(&mut self, args: &Batch, groups: &[u32], ctx: &EvalContext<'_>) -> SqlResult<()> {
        if self.is_general {
            return self.general.add(args, groups, ctx);
        }
        let values = args.column(0).ok_or_else(wrong_type)?;
        let integers = column::integers(values);
        let decimals = Decimals::of(values);
        for (row, group) in valid_rows(values, groups) {
            let value = match &integers {
                Some(integers) => Some(Decimal { value: integers[row].into(), scale: 0 }),
                None => decimals.ok_or_else(wrong_type)?.get(row),
            };
            let Some(value) = value else {
                self.general.grow(self.best.len());
                for group in 0..self.best.len() {
                    let best = self.finish(group, ctx)?;
                    self.general.add_row(group, &[best], ctx)?;
                }
                self.best = Vec::new();
                self.is_general = true;
                // Adding the batch's earlier rows again does not change an extreme.
                return self.general.add(args, groups, ctx);
            };
            if self.best[group].is_none_or(|best| value.compare(best) != self.loses) {
                self.best[group] = Some(value);
            }
        }
        Ok(())
    }

    fn finish(&mut self, group: usize, ctx: &EvalContext<'_>) -> SqlResult<Datum> {
        if self.is_general {
            return self.general.finish(group, ctx);
        }
        let Some(best) = self.best[group] else { return Ok(Datum::Null) };
        Ok(match self.form {
            Form::Int2 => Datum::Int2(best.value as i16),
            Form::Int4 => Datum::Int4(best.value as i32),
            Form::Int8 => Datum::Int8(best.value as i64),
            Form::Oid => Datum::Oid(best.value as u32),
            Form::Date => Datum::Date(best.value as i32),
            Form::Time => Datum::Time(best.value as i64),
            Form::Timestamp => Datum::Timestamp(best.value as i64),
            Form::TimestampTz => Datum::TimestampTz(best.value as i64),
            _ => Datum::Numeric(best.to_numeric()),
        })
    }

    fn bytes(&self) -> usize {
        capacity_bytes(&self.best) + self.general.bytes()
    }
}

/// Any built-in aggregate.
struct General {
    make: fn() -> Box<dyn Accumulator>,
    is_strict: bool,
    /// `None` before a group's first row and after its result.
    states: Vec<Option<Box<dyn Accumulator>>>,
    heap_bytes: usize,
}

impl General {
    fn new(function: &Function) -> SqlResult<General> {
        let make = constructor(function)?;
        Ok(General { make, is_strict: function.strict, states: Vec::new(), heap_bytes: 0 })
    }

    fn add_row(&mut self, group: usize, args: &[Datum], ctx: &EvalContext<'_>) -> SqlResult<()> {
        ctx.interrupt.spend(1)?;
        if self.is_strict && args.iter().any(Datum::is_null) {
            return Ok(());
        }
        let state = self.states[group].get_or_insert_with(self.make);
        let before = state.held();
        state.add(ctx, args)?;
        self.heap_bytes = (self.heap_bytes + state.held()).saturating_sub(before);
        Ok(())
    }
}

impl GroupStates for General {
    fn grow(&mut self, groups: usize) {
        self.states.resize_with(groups, || None);
    }

    fn add(&mut self, args: &Batch, groups: &[u32], ctx: &EvalContext<'_>) -> SqlResult<()> {
        let mut values = Vec::new();
        for (row, group) in groups.iter().enumerate() {
            args.read_into(row, 0..args.types().len(), &mut values)?;
            self.add_row(*group as usize, &values, ctx)?;
        }
        Ok(())
    }

    fn finish(&mut self, group: usize, ctx: &EvalContext<'_>) -> SqlResult<Datum> {
        let mut state = self.states[group].take().unwrap_or_else(self.make);
        self.heap_bytes = self.heap_bytes.saturating_sub(state.held());
        state.finish(ctx)
    }

    fn bytes(&self) -> usize {
        capacity_bytes(&self.states) + self.states.len() * ACCUMULATOR_BYTES + self.heap_bytes
    }
}
