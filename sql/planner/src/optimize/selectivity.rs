//! Estimates the fraction of rows, or of pairs of rows, that satisfy conditions. Conditions on
//! different columns are taken to be independent, except for composite join keys and
//! the columns of statistics objects.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use sql_plan::{Expr, JoinKind, KeyBound, KeyValues};
use sql_values::stack::grow_stack;
use sql_values::types::datetime::DAY;
use sql_values::types::{Datum, Form};

use super::constraint::{ColumnConstraint, KeyColumn};
use super::cost::clamp_rows;
use super::facts::{Comparison, Facts};
use super::question::{Question, is_of_parameters};
use super::statistics::{Column, Test, probability};
use super::{correlation, expression_statistics, sampling};

/// A condition of which nothing is known.
const DEFAULT: f64 = 1.0 / 3.0;
/// One bound without a known value or a histogram.
const DEFAULT_BOUND: f64 = 0.1;
/// Two such bounds, or a prefix.
const DEFAULT_RANGE: f64 = 0.005;
/// A pattern match, a containment test or a similar function.
const DEFAULT_MATCH: f64 = 0.05;
/// The least for a range beyond a histogram's end, where new rows usually arrive.
const MIN_UNSEEN_RANGE: f64 = 0.001;
/// The least fraction of rows that an anti join keeps.
const MIN_UNMATCHED: f64 = 0.05;
/// The assumed length of an array parameter.
const DEFAULT_ELEMENTS: usize = 10;
/// The values of a list that are looked up in the statistics.
const SAMPLED_VALUES: usize = 16;
/// The most values assumed for an expression over columns.
const MAX_COMPUTED_DISTINCT: f64 = 200.0;

/// Returns an expression's value, or a typical one, if it is known while planning.
pub(super) fn constant(expr: &Expr, facts: &Facts<'_>) -> Option<Datum> {
    match expr {
        Expr::Const(value, _) => Some(value.clone()),
        _ if !facts.values.is_empty() && is_of_parameters(expr) => {
            super::simplify::value(expr, facts.values, Some(&facts.environment()))
        }
        // Such a literal is not folded, because it depends on the time zone.
        Expr::Cast { input, ty, .. }
            if matches!(
                ty.form(),
                Form::Date | Form::Interval | Form::Timestamp | Form::TimestampTz
            ) =>
        {
            let Expr::Const(Datum::Text(text), _) = &**input else { return None };
            let is_absolute = text.starts_with(|first: char| first.is_ascii_digit());
            let text = is_absolute.then(|| Datum::Text(text.clone()))?;
            crate::bind::constant_cast(text, *ty, facts.functions, facts.catalog).ok()
        }
        Expr::Call { ty, .. }
            if matches!(ty.form(), Form::Date | Form::Timestamp | Form::TimestampTz) =>
        {
            grow_stack(|| rough_time(expr, facts)).map(Datum::TimestampTz)
        }
        _ => None,
    }
}

/// Estimates the present time plus or minus constants, ignoring time zones and the lengths of months.
fn rough_time(expr: &Expr, facts: &Facts<'_>) -> Option<i64> {
    let Expr::Call { function, args, .. } = expr else { return None };
    let time = |arg| match constant(arg, facts)? {
        Datum::Timestamp(time) | Datum::TimestampTz(time) => Some(time),
        Datum::Date(days) => i64::from(days).checked_mul(DAY),
        _ => None,
    };
    let name = &*function.name;
    match (name, &args[..]) {
        (
            "now"
            | "transaction_timestamp"
            | "statement_timestamp"
            | "current_timestamp"
            | "localtimestamp",
            [],
        ) => facts.options.time,
        ("current_date", []) => facts.options.time.map(|now| now - now.rem_euclid(DAY)),
        ("date", [arg]) => time(arg).map(|time| time.saturating_sub(time.rem_euclid(DAY))),
        ("date_trunc", [Expr::Const(Datum::Text(unit), _), arg, ..]) => {
            let days = match &**unit {
                "year" => 365,
                "quarter" => 91,
                "month" => 30,
                "week" => 7,
                "day" => 1,
                _ => 0,
            };
            time(arg)?.checked_sub(days * DAY / 2)
        }
        ("timestamp" | "timestamptz", [arg]) | ("timezone", [_, arg]) => time(arg),
        (_, [start, by])
            if name.ends_with("_interval") || matches!(name, "date_mii" | "date_pli") =>
        {
            let (days, micros) = match constant(by, facts)? {
                Datum::Interval { months, days, micros } => {
                    (30 * i64::from(months) + i64::from(days), micros)
                }
                days => (days.as_i64()?, 0),
            };
            let by = days.checked_mul(DAY)?.checked_add(micros)?;
            if name.contains("_mi") {
                time(start)?.checked_sub(by)
            } else {
                time(start)?.checked_add(by)
            }
        }
        _ => None,
    }
}

/// Returns the typical value of a row count or an array that the parameters give.
pub(super) fn size(expr: &Expr, facts: &Facts<'_>) -> Option<Datum> {
    is_of_parameters(expr).then(|| facts.ask(Question::Size(expr.clone())))?;
    constant(expr, facts)
}

/// Estimates the number of elements of an array.
pub(super) fn array_length(array: &Expr, facts: &Facts<'_>) -> f64 {
    (match array {
        Expr::Array(list, _) => list.len(),
        Expr::Const(Datum::Array(list), _) => list.len(),
        _ => match size(array, facts) {
            Some(Datum::Array(list)) => list.len(),
            _ => DEFAULT_ELEMENTS,
        },
    }) as f64
}

pub(super) fn value_count(values: &KeyValues, facts: &Facts<'_>) -> f64 {
    match values {
        KeyValues::One(_) | KeyValues::Null => 1.0,
        KeyValues::List(list) => list.len() as f64,
        KeyValues::Elements(array) => array_length(array, facts),
    }
}

/// Returns the selectivity of a list of values, and restricts the column to them.
pub(super) fn of_values(column: &mut Column, values: &KeyValues, facts: &Facts<'_>) -> f64 {
    let sample: Vec<Option<Datum>> = match values {
        KeyValues::Null => {
            let share = std::mem::replace(&mut column.null_fraction, 1.0);
            note_test(column, share, facts, || Some(Test::Null));
            return share;
        }
        KeyValues::One(value) => vec![constant(value, facts)],
        KeyValues::List(list) | KeyValues::Elements(Expr::Array(list, _)) => {
            list.iter().take(SAMPLED_VALUES).map(|value| constant(value, facts)).collect()
        }
        KeyValues::Elements(Expr::Const(Datum::Array(list), _)) => {
            list.iter().take(SAMPLED_VALUES).cloned().map(Some).collect()
        }
        KeyValues::Elements(array) => match constant(array, facts) {
            Some(Datum::Array(list)) => {
                list.iter().take(SAMPLED_VALUES).cloned().map(Some).collect()
            }
            _ => vec![None],
        },
    };
    // Each value of a longer list would multiply the number of plans.
    if values.exprs().len() <= 3 && column.tells_values_apart() {
        for value in values.exprs().iter().filter(|it| is_of_parameters(it) && column.is_skewed()) {
            facts.ask(Question::Equal(Box::new(column.clone()), value.clone()));
        }
    }
    let sum: f64 = sample.iter().map(|value| column.equal(value.as_ref())).sum();
    let count = value_count(values, facts);
    restrict(column, count);
    let share = probability(sum * count / sample.len() as f64);
    column.equality.get_or_insert(share);
    if count as usize == sample.len() {
        note_test(column, share, facts, || {
            sample.into_iter().collect::<Option<_>>().map(Test::OneOf)
        });
    }
    share
}

/// Remembers a restriction of a column that may have common combinations with others.
fn note_test(
    column: &mut Column,
    share: f64,
    facts: &Facts<'_>,
    test: impl FnOnce() -> Option<Test>,
) {
    if column.grouped.is_some() && !facts.hides_rows {
        column.tests.extend(test().map(|test| (test, share)));
    }
}

/// Returns the test for bounds, if their values are known.
fn within(bounds: &[KeyBound], facts: &Facts<'_>) -> Option<Test> {
    let mut known = Vec::new();
    for bound in bounds {
        let (side, value, inclusive) = match bound {
            KeyBound::NotNull => continue,
            KeyBound::Lower(value, inclusive) => (Ordering::Greater, value, inclusive),
            KeyBound::Upper(value, inclusive) => (Ordering::Less, value, inclusive),
            KeyBound::Prefix(..) => return None,
        };
        known.push((side, constant(value, facts)?, *inclusive));
    }
    Some(Test::Within(known))
}

/// Returns the selectivity of bounds that must all hold, and restricts the column to them.
pub(super) fn of_bounds(column: &mut Column, bounds: &[KeyBound], facts: &Facts<'_>) -> f64 {
    ask_about_bounds(column, bounds, facts);
    let present = 1.0 - column.null_fraction;
    let mut low = 0.0;
    let mut high = present;
    let mut sides = [false; 2];
    let mut is_known = true;
    for bound in bounds {
        // A class of values is judged by one partition, and may cover any share of the others.
        let known = |value: &Expr| {
            constant(value, facts).filter(|_| !(column.is_of_partition && is_of_parameters(value)))
        };
        let below = |value, inclusive| column.below(&known(value)?, inclusive);
        let range = match bound {
            KeyBound::NotNull => continue,
            KeyBound::Lower(value, inclusive) => below(value, !inclusive).zip(Some(present)),
            KeyBound::Upper(value, inclusive) => Some(0.0).zip(below(value, *inclusive)),
            KeyBound::Prefix(text, pattern) if !facts.hides_rows => {
                known(text).and_then(|text| column.prefixed(&text, *pattern))
            }
            KeyBound::Prefix(..) => None,
        };
        sides[0] |= !matches!(bound, KeyBound::Upper(..));
        sides[1] |= !matches!(bound, KeyBound::Lower(..));
        match range {
            Some((from, to)) => (low, high) = (from.max(low), to.min(high)),
            None => is_known = false,
        }
    }
    let mut share = if high > low { high - low } else { MIN_UNSEEN_RANGE };
    if !is_known {
        share = share.min(if sides == [true; 2] { DEFAULT_RANGE } else { DEFAULT_BOUND });
    }
    restrict(column, column.distinct * probability(share / present));
    note_test(column, probability(share), facts, || within(bounds, facts));
    probability(share)
}

fn ask_about_bounds(column: &Column, bounds: &[KeyBound], facts: &Facts<'_>) {
    if column.is_of_partition || !column.tells_values_apart() {
        return;
    }
    let mut ends = [None, None];
    for bound in bounds {
        match bound {
            KeyBound::Lower(value, _) => ends[0] = Some(unshifted(value, facts)),
            KeyBound::Upper(value, _) => ends[1] = Some(unshifted(value, facts)),
            KeyBound::Prefix(text, pattern) if !facts.hides_rows && is_of_parameters(text) => {
                facts.ask(Question::Prefix(Box::new(column.clone()), text.clone(), *pattern));
            }
            KeyBound::NotNull | KeyBound::Prefix(..) => {}
        }
    }
    if ends.into_iter().flatten().any(is_of_parameters) {
        facts.ask(Question::Between(Box::new(column.clone()), ends.map(|end| end.cloned())));
    }
}

/// Returns the time to which a bound adds intervals, and asks about those. Their sum depends on the
/// time zone, so it cannot classify the parameters itself.
fn unshifted<'e>(mut bound: &'e Expr, facts: &Facts<'_>) -> &'e Expr {
    while let Expr::Call { args, .. } = bound
        && let [start, by] = &args[..]
        && by.ty().form() == Form::Interval
        && !is_of_parameters(bound)
    {
        facts.ask(Question::Size(by.clone()));
        bound = start;
    }
    bound
}

fn restrict(column: &mut Column, distinct: f64) {
    column.distinct = clamp_rows(distinct).min(column.distinct);
    column.null_fraction = 0.0;
    column.forget_frequencies();
}

/// Returns the only column that a condition restricts, and the restriction.
fn constraint(
    condition: &Expr,
    columns: &[Column],
    facts: &Facts<'_>,
) -> Option<(usize, ColumnConstraint)> {
    if matches!(condition, Expr::And(_) | Expr::Or(_)) {
        return None;
    }
    let [slot] = condition.slots()[..] else { return None };
    let key = KeyColumn { slot, ty: columns.get(slot)?.ty, is_partition_key: false };
    // A collation keeps the strings with a prefix close enough together for an estimate.
    let bytewise = || {
        let ty = Some(key.ty.uncollated()).filter(|ty| *ty != key.ty)?;
        KeyColumn { ty, ..key }.constraint(condition, facts)
    };
    Some((slot, key.constraint(condition, facts).or_else(bytewise)?.0))
}

/// Returns the selectivity of a conjunction, and the columns that it restricts.
fn of_conjunction<'e>(
    conditions: impl IntoIterator<Item = &'e Expr>,
    columns: &[Column],
    facts: &Facts<'_>,
) -> (f64, Vec<(usize, Column)>) {
    if columns.iter().all(|column| column.expressions.is_none()) {
        return over_columns(&mut conditions.into_iter(), columns, facts);
    }
    let conditions: Vec<&Expr> = conditions.into_iter().collect();
    let Some((conditions, extended)) = expression_statistics::as_columns(&conditions, columns)
    else {
        return over_columns(&mut conditions.into_iter(), columns, facts);
    };
    let (share, mut restricted) = over_columns(&mut conditions.iter(), &extended, facts);
    restricted.retain(|(slot, _)| *slot < columns.len());
    (share, restricted)
}

/// Like [`of_conjunction`], once analyzed expressions have become columns.
fn over_columns(
    conditions: &mut dyn Iterator<Item = &Expr>,
    columns: &[Column],
    facts: &Facts<'_>,
) -> (f64, Vec<(usize, Column)>) {
    let mut share = 1.0;
    let mut restricted: BTreeMap<usize, (Column, Vec<KeyBound>)> = BTreeMap::new();
    for condition in conditions {
        let Some((slot, constraint)) = constraint(condition, columns, facts) else {
            share *= grow_stack(|| of_other(condition, columns, facts));
            continue;
        };
        let (column, bounds) =
            restricted.entry(slot).or_insert_with(|| (columns[slot].clone(), Vec::new()));
        match constraint {
            ColumnConstraint::Values(values) => share *= of_values(column, &values, facts),
            ColumnConstraint::Bound(bound) => bounds.push(bound),
        }
    }
    for (column, bounds) in restricted.values_mut().filter(|(_, bounds)| !bounds.is_empty()) {
        share *= of_bounds(column, bounds, facts);
    }
    if restricted.values().any(|(column, _)| column.grouped.is_some()) {
        // Conditions that were applied earlier, as by an index span, have had their correction.
        let now = columns.iter().enumerate();
        let now = now.map(|(slot, old)| restricted.get(&slot).map_or(old, |(new, _)| new));
        let earlier = correlation::of_conditions(columns.iter());
        share = probability(share * correlation::of_conditions(now) / earlier);
    }
    (share, restricted.into_iter().map(|(slot, (column, _))| (slot, column)).collect())
}

/// Returns the selectivity of conditions that must all hold, and restricts the columns.
pub(super) fn filter<'e>(
    conditions: impl IntoIterator<Item = &'e Expr>,
    columns: &mut [Column],
    facts: &Facts<'_>,
) -> f64 {
    let (share, restricted) = of_conjunction(conditions, columns, facts);
    for (slot, column) in restricted {
        columns[slot] = column;
    }
    share
}

pub(super) fn of(condition: &Expr, columns: &[Column], facts: &Facts<'_>) -> f64 {
    of_conjunction([condition], columns, facts).0
}

fn of_other(condition: &Expr, columns: &[Column], facts: &Facts<'_>) -> f64 {
    let column = |expr| column_of(expr, columns, facts);
    let equal = |left, right| match (constant(left, facts), constant(right, facts)) {
        (None, Some(value)) => column(left).equal(Some(&value)),
        (Some(value), None) => column(right).equal(Some(&value)),
        _ => 1.0 / column(left).distinct.max(column(right).distinct),
    };
    probability(match condition {
        Expr::Const(value, _) => f64::from(*value == Datum::Bool(true)),
        Expr::And(parts) => of_conjunction(parts, columns, facts).0,
        Expr::Or(arms) => {
            1.0 - arms.iter().map(|arm| 1.0 - of(arm, columns, facts)).product::<f64>()
        }
        // It keeps all rows or none, and only the first case has a cost.
        _ if condition.slots().is_empty() => 1.0,
        Expr::Not(inner) => 1.0 - of(inner, columns, facts),
        Expr::Coalesce(parts, _) if !parts.is_empty() => of(&parts[0], columns, facts),
        Expr::IsNull(_) => DEFAULT_MATCH,
        Expr::IsDistinct { sides, .. } => 1.0 - equal(&sides.0, &sides.1),
        Expr::InList { input, list, .. } => sampling::of_list(input, list, columns, facts)
            .unwrap_or_else(|| list.len() as f64 / column(input).distinct),
        Expr::Call { function, args, .. } if args.len() == 2 => match facts.comparison(function) {
            Some(Comparison::Equal) => sampling::of_list(&args[0], &args[1..], columns, facts)
                .unwrap_or_else(|| equal(&args[0], &args[1])),
            Some(_) => DEFAULT,
            None if facts.negated_comparison(function).is_some() => 1.0 - equal(&args[0], &args[1]),
            None if function.name.ends_with("nlike") || function.name.ends_with("regexne") => {
                1.0 - DEFAULT_MATCH
            }
            None => DEFAULT_MATCH,
        },
        _ => DEFAULT,
    })
}

/// Describes the values of an expression.
pub(super) fn column_of(expr: &Expr, columns: &[Column], facts: &Facts<'_>) -> Column {
    if let Some(column) = facts.plain_slot(expr).and_then(|slot| columns.get(slot)) {
        return column.clone();
    }
    if let Some(column) = expression_statistics::column_of(expr, columns) {
        return column.clone();
    }
    let slots = expr.slots();
    let read = slots.iter().filter_map(|slot| columns.get(*slot));
    let distinct: f64 = read.map(|column| column.distinct).product();
    Column::computed(expr.ty(), distinct.min(MAX_COMPUTED_DISTINCT.max(distinct.sqrt())))
}

/// Estimates the number of different combinations of the columns' values in `rows` rows.
pub(super) fn groups(keys: &[Column], rows: f64) -> f64 {
    let mut by_table = BTreeMap::new();
    for key in keys {
        let table = key.source.map(|(id, _)| id);
        let siblings = keys.iter().filter(|other| other.source.map(|(id, _)| id) == table);
        let count = by_table.entry(table).or_insert_with(|| correlation::of_keys(siblings));
        *count = (*count * key.distinct).min(key.source.map_or(rows, |(_, rows)| rows));
    }
    by_table.values().product::<f64>().min(rows)
}

/// How the rows of two inputs match.
#[derive(Clone, Copy)]
pub(super) struct JoinSelectivity {
    /// The fraction of all pairs that match.
    pairs: f64,
    /// The fraction of left rows whose key the right side can have.
    covered: f64,
}

impl JoinSelectivity {
    /// The inner side of an Apply already has only the rows for one outer row.
    pub(super) fn of_apply(residual: f64) -> Self {
        JoinSelectivity { pairs: residual, covered: 0.5 }
    }

    /// Takes the left and right column of each equality, and the selectivity of other conditions.
    pub(super) fn new(keys: &[(&Column, &Column)], residual: f64) -> Self {
        let distinct = |own: &Column, other: &Column| match other.source {
            Some((_, rows)) if own.is_guess && !other.is_guess => own.distinct.min(rows),
            _ => own.distinct,
        };
        let tables = |(left, right): &(&Column, &Column)| left.source.zip(right.source);
        let mut found = JoinSelectivity { pairs: residual, covered: 1.0 };
        for (at, key) in keys.iter().enumerate() {
            let (left, right) = *key;
            let values = |(a, b): &(&Column, &Column)| distinct(a, b).max(distinct(b, a));
            let mut count = values(key);
            // Keys between the same two tables form a composite key, which has at most as many
            // values as the smaller table has rows.
            if let Some(((_, left_rows), (_, right_rows))) = tables(key) {
                let before = keys[..at].iter().filter(|other| tables(other) == tables(key));
                let before: f64 = before.map(values).product();
                count = count.min(left_rows.min(right_rows).max(count) / before).max(1.0);
            }
            found.pairs *= (1.0 - left.null_fraction) * (1.0 - right.null_fraction) / count;
            found.covered *= (1.0 - left.null_fraction) * distinct(right, left) / values(key);
        }
        found
    }

    /// Returns the fraction of left rows without a match.
    pub(super) fn unmatched(self, right: f64) -> f64 {
        (1.0 - self.matched(right)).max(MIN_UNMATCHED)
    }

    fn matched(self, right: f64) -> f64 {
        (right * self.pairs).min(self.covered)
    }

    pub(super) fn rows(self, kind: JoinKind, left: f64, right: f64) -> f64 {
        let pairs = left * right * self.pairs;
        match kind {
            JoinKind::Inner => pairs,
            JoinKind::Left => pairs.max(left),
            JoinKind::Full => pairs.max(left).max(right),
            JoinKind::Semi => left * self.matched(right),
            JoinKind::Anti => left * self.unmatched(right),
        }
    }
}
