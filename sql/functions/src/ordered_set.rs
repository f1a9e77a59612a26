//! Ordered-set aggregates: percentiles and `mode`. Rows arrive in WITHIN GROUP order, each preceded
//! by the direct arguments.

use std::collections::BTreeMap;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::{datum_bytes, heap_bytes};
use sql_values::types::datetime::interval_out_of_range;
use sql_values::types::pattern::comparable;
use sql_values::types::{Datum, Interval, TypeId};

use super::signature::*;
use super::{Accumulator, EvalContext, Function};

/// Computes percentiles. If the number of values is announced, it keeps only those that it needs.
struct Percentile {
    /// The requested fraction between 0 and 1, or an array of fractions.
    wanted: Datum,
    expected: Option<usize>,
    count: usize,
    /// The values by position. With `expected`, the needed positions are entered in advance.
    values: BTreeMap<usize, Datum>,
    /// With `expected`, the number of fractions that need the value at each position.
    uses: BTreeMap<usize, usize>,
    held: usize,
    /// An upper bound on the heap size of the result's elements. Many fractions can select the
    /// same large value.
    result_bytes: usize,
    /// True to interpolate between adjacent values.
    is_continuous: bool,
}

impl Percentile {
    fn of(&self, share: &Datum) -> SqlResult<Datum> {
        let Some(share) = share.as_f64() else { return Ok(Datum::Null) };
        if !(0.0..=1.0).contains(&share) {
            let mut text = "percentile value ".to_owned();
            sql_values::types::write_f64(&mut text, share);
            text += " is not between 0 and 1";
            return Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, text));
        }
        let place = self.position(share, self.count);
        let value = |at: f64| {
            let value = self.values.get(&(at as usize));
            value.ok_or_else(|| SqlError::internal("a percentile's row count was wrong"))
        };
        if place.floor() == place.ceil() {
            return value(place).cloned();
        }
        between(value(place.floor())?, value(place.ceil())?, place - place.floor())
    }

    /// Returns the position of a percentile among `count` values, which may lie between two.
    fn position(&self, share: f64, count: usize) -> f64 {
        match self.is_continuous {
            true => share * (count as f64 - 1.0),
            false => (share * count as f64).ceil().max(1.0) - 1.0,
        }
    }

    fn select_positions(&mut self, count: usize) {
        let shares: Vec<f64> = match &self.wanted {
            Datum::Array(shares) => shares.iter().filter_map(Datum::as_f64).collect(),
            share => share.as_f64().into_iter().collect(),
        };
        for share in shares {
            let place = self.position(share, count);
            self.values.extend([place.floor(), place.ceil()].map(|at| (at as usize, Datum::Null)));
            *self.uses.entry(place as usize).or_default() += 1;
        }
    }
}

/// Interpolates linearly between `low` and `high`.
fn between(low: &Datum, high: &Datum, share: f64) -> SqlResult<Datum> {
    let ends = [low.clone(), high.clone()];
    if let Datum::Interval { .. } = low {
        let (low, high): (Interval, Interval) = (interval(&ends, 0)?, interval(&ends, 1)?);
        let distance = low.checked_neg().and_then(|low| high.checked_add(low));
        let there = distance
            .and_then(|distance| distance.checked_mul(share))
            .and_then(|distance| low.checked_add(distance));
        return there.map(Datum::from).ok_or_else(interval_out_of_range);
    }
    let low = float(&ends, 0)?;
    let high = float(&ends, 1)?;
    Ok(Datum::Float8(low + share * (high - low)))
}

impl Accumulator for Percentile {
    fn add(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        let [wanted, value] = args else { return Ok(()) };
        if self.count == 0 && self.wanted.is_null() {
            self.wanted = wanted.clone();
            // Also account for the result, which has one element per fraction.
            self.held += 2 * datum_bytes(wanted);
        }
        if value.is_null() {
            return Ok(());
        }
        if let (0, Some(count)) = (self.count, self.expected) {
            self.select_positions(count);
        }
        if self.expected.is_none() || self.values.contains_key(&self.count) {
            self.held += datum_bytes(value);
            if let Datum::Array(shares) = &self.wanted {
                self.result_bytes = match self.uses.get(&self.count) {
                    Some(uses) => self.result_bytes + uses * heap_bytes(value),
                    None => self.result_bytes.max(shares.len() * heap_bytes(value)),
                };
            }
            self.values.insert(self.count, value.clone());
        }
        self.count += 1;
        Ok(())
    }
    fn expect_values(&mut self, count: usize) {
        self.expected = Some(count);
    }
    fn held(&self) -> usize {
        self.held + self.result_bytes
    }
    fn finish(&mut self, _: &EvalContext<'_>) -> SqlResult<Datum> {
        if self.count == 0 {
            return Ok(Datum::Null);
        }
        match &self.wanted {
            Datum::Array(shares) => shares.map(|share| self.of(share)).map(Datum::Array),
            share => self.of(share),
        }
    }
}

fn percentile(is_continuous: bool) -> Box<dyn Accumulator> {
    let wanted = Datum::Null;
    let values = BTreeMap::new();
    Box::new(Percentile {
        wanted,
        expected: None,
        count: 0,
        values,
        uses: BTreeMap::new(),
        held: 0,
        result_bytes: 0,
        is_continuous,
    })
}

fn percentile_disc() -> Box<dyn Accumulator> {
    percentile(false)
}

fn percentile_cont() -> Box<dyn Accumulator> {
    percentile(true)
}

/// Finds the first longest run of equal values. Each field is a count and a value.
struct Mode {
    best: (u64, Datum),
    last: (u64, Datum),
}

impl Accumulator for Mode {
    fn add(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        let Some(value) = args.first().filter(|value| !value.is_null()) else { return Ok(()) };
        let form = |value: &Datum| comparable(value, args.get(1).unwrap_or(&Datum::Null));
        if self.last.0 > 0 && form(&self.last.1)?.compare(&form(value)?).is_eq() {
            self.last.0 += 1;
        } else {
            self.last = (1, value.clone());
        }
        if self.last.0 > self.best.0 {
            self.best = self.last.clone();
        }
        Ok(())
    }
    fn held(&self) -> usize {
        datum_bytes(&self.best.1) + datum_bytes(&self.last.1)
    }
    fn finish(&mut self, _: &EvalContext<'_>) -> SqlResult<Datum> {
        Ok(self.best.1.clone())
    }
}

fn mode() -> Box<dyn Accumulator> {
    Box::new(Mode { best: (0, Datum::Null), last: (0, Datum::Null) })
}

const FLOAT8_ARRAY: super::ParamType = super::ParamType::Exact(TypeId::Float8.array());
const INTERVAL_ARRAY: super::ParamType = super::ParamType::Exact(TypeId::Interval.array());

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    ordered_set(3972, "percentile_disc", &[FLOAT8, ANY_ELEMENT], ANY_ELEMENT, percentile_disc),
    ordered_set(3974, "percentile_cont", &[FLOAT8, FLOAT8], FLOAT8, percentile_cont),
    ordered_set(3976, "percentile_cont", &[FLOAT8, INTERVAL], INTERVAL, percentile_cont),
    ordered_set(3978, "percentile_disc", &[FLOAT8_ARRAY, ANY_ELEMENT], ANY_ARRAY, percentile_disc),
    ordered_set(3980, "percentile_cont", &[FLOAT8_ARRAY, FLOAT8], FLOAT8_ARRAY, percentile_cont),
    ordered_set(3982, "percentile_cont", &[FLOAT8_ARRAY, INTERVAL], INTERVAL_ARRAY, percentile_cont),
    ordered_set(3984, "mode", &[ANY_ELEMENT], ANY_ELEMENT, mode),
];
