//! What the optimizer assumes about tables and columns: statistics, completed by keys and defaults.

use std::cmp::Ordering;
use std::sync::Arc;

use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, TableDescriptor, TableId};
use sql_catalog::statistics::{ColumnStatistics, TableStatistics};
use sql_plan::{Expr, Pattern};
use sql_values::types::datetime::DAY;
use sql_values::types::{Datum, Form, SqlType};

use super::cost::clamp_rows;

/// The assumed size of a table without statistics.
pub(super) const DEFAULT_ROWS: f64 = 1_000.0;
/// The assumed number of values of a column without statistics or an index.
const DEFAULT_DISTINCT: f64 = 100.0;
/// The assumed number of rows for each value of an index's first column.
const DEFAULT_ROWS_PER_KEY: f64 = 10.0;
const DEFAULT_NULL_FRACTION: f64 = 0.05;
const LARGE_TABLE_ROWS: f64 = 10_000.0;
const DEFAULT_WIDTH: u32 = 32;

/// Where the optimizer takes statistics from.
#[derive(Clone, Copy)]
pub(crate) enum StatisticsSource {
    Catalog,
    Defaults,
    /// Invented from a seed.
    Random(u64),
}

/// The assumed contents of a stored table.
pub(super) struct TableProfile {
    pub(super) rows: f64,
    /// True if column statistics exist.
    pub(super) is_analyzed: bool,
    /// In the table's column order.
    columns: Vec<Column>,
}

impl TableProfile {
    /// `bind` binds an analyzed expression, with the IDs of the table's columns as its slots.
    pub(super) fn new(
        table: &TableDescriptor,
        found: Option<Arc<TableStatistics>>,
        bind: &dyn Fn(&str) -> Option<Expr>,
    ) -> Self {
        let rows = found.as_ref().map_or(DEFAULT_ROWS, |found| clamp_rows(found.rows));
        let column = |column| Column::of_table(table, column, rows, found.as_ref());
        let mut columns: Vec<Column> = table.columns.iter().map(column).collect();
        if let Some(all) = found.as_ref().filter(|all| !all.expressions.is_empty()) {
            let expressions = all.expressions.iter().filter_map(|(id, text)| {
                let expr = bind(text)?;
                let column = Column::of_expression(table, all, *id, expr.ty().base(), rows)?;
                Some((expr, column))
            });
            let expressions: Arc<[(Expr, Column)]> = expressions.collect();
            columns.iter_mut().for_each(|column| column.expressions = Some(expressions.clone()));
        }
        let is_analyzed = columns.iter().any(|column| column.statistics.is_some());
        TableProfile { rows, is_analyzed, columns }
    }

    /// True if the table is known to be large enough for speed to outweigh conflicts and growth.
    pub(super) fn is_large(&self) -> bool {
        self.rows >= LARGE_TABLE_ROWS
    }

    pub(super) fn column(&self, table: &TableDescriptor, id: ColumnId) -> Column {
        let found = table.position(id).and_then(|at| self.columns.get(at));
        found.cloned().unwrap_or_else(|| Column::computed(SqlType::Unknown, self.rows))
    }
}

/// The assumed distribution of a slot's values.
#[derive(Clone)]
pub(super) struct Column {
    /// The type that orders the values.
    pub(super) ty: SqlType,
    /// The number of values that the rows are drawn from, at least one. Conditions on other
    /// columns do not reduce it, so it may exceed the row count.
    pub(super) distinct: f64,
    /// True if `distinct` is a default.
    pub(super) is_guess: bool,
    /// True if the statistics are those of one partition.
    pub(super) is_of_partition: bool,
    pub(super) null_fraction: f64,
    /// The table that the values come from, and its row count.
    pub(super) source: Option<(TableId, f64)>,
    statistics: Option<(Arc<TableStatistics>, ColumnId)>,
    /// The statistics of the column's table, if they describe groups or expressions.
    pub(super) grouped: Option<(Arc<TableStatistics>, ColumnId)>,
    /// The selectivity of the equality that has restricted the column.
    pub(super) equality: Option<f64>,
    /// The conditions with known values that have restricted a column of a group, each with its
    /// selectivity.
    pub(super) tests: Vec<(Test, f64)>,
    /// The analyzed expressions of the column's table, whose slots are column IDs.
    pub(super) expressions: Option<Arc<[(Expr, Column)]>>,
}

/// A condition on one column that can be checked against the values in the statistics.
#[derive(Clone)]
pub(super) enum Test {
    Null,
    OneOf(Vec<Datum>),
    /// Not NULL, and on the given side of each bound. A bound is inclusive if its flag is set.
    Within(Vec<(Ordering, Datum, bool)>),
}

impl Test {
    /// Returns `None` if the values cannot be compared.
    pub(super) fn accepts(&self, ty: SqlType, value: &Datum) -> Option<bool> {
        match self {
            Test::Null => Some(value.is_null()),
            _ if value.is_null() => Some(false),
            Test::OneOf(all) => all
                .iter()
                .filter(|one| !one.is_null())
                .try_fold(false, |found, one| Some(found || compare(ty, value, one)?.is_eq())),
            Test::Within(bounds) => {
                bounds.iter().try_fold(true, |holds, (side, bound, inclusive)| {
                    let order = compare(ty, value, bound)?;
                    Some(holds && (order == *side || *inclusive && order.is_eq()))
                })
            }
        }
    }
}

impl Column {
    /// Describes values that come from no table.
    pub(super) fn computed(ty: SqlType, distinct: f64) -> Column {
        let distinct = if ty.form() == Form::Bool { 2.0 } else { clamp_rows(distinct) };
        Column {
            ty,
            distinct,
            is_guess: true,
            is_of_partition: false,
            null_fraction: 0.0,
            source: None,
            statistics: None,
            grouped: None,
            equality: None,
            tests: Vec::new(),
            expressions: None,
        }
    }

    /// Describes an analyzed expression, unless its type has changed.
    fn of_expression(
        table: &TableDescriptor,
        all: &Arc<TableStatistics>,
        id: ColumnId,
        ty: SqlType,
        rows: f64,
    ) -> Option<Column> {
        let found = all.column(id, ty)?;
        let distinct = if found.distinct < 0.0 { -found.distinct * rows } else { found.distinct };
        Some(Column {
            is_guess: false,
            null_fraction: probability(found.null_fraction),
            source: Some((table.id, rows)),
            statistics: Some((all.clone(), id)),
            grouped: Some((all.clone(), id)),
            ..Column::computed(table.locale.ordered(ty), distinct.min(rows))
        })
    }

    fn of_table(
        table: &TableDescriptor,
        column: &ColumnDescriptor,
        rows: f64,
        all: Option<&Arc<TableStatistics>>,
    ) -> Column {
        let found = all.and_then(|all| all.column(column.id, column.ty));
        let indexes = || {
            let all = table.indexes.iter();
            all.filter(|index| index.key.first().is_some_and(|(id, _)| *id == column.id))
        };
        let null_fraction = match found {
            _ if column.not_null => 0.0,
            Some(found) => probability(found.null_fraction),
            None => DEFAULT_NULL_FRACTION,
        };
        let known = match found {
            _ if indexes().any(|index| index.unique && index.key.len() == 1) => {
                Some(rows * (1.0 - null_fraction))
            }
            Some(found) if found.distinct > 0.0 => Some(found.distinct),
            Some(found) if found.distinct < 0.0 => Some(-found.distinct * rows),
            _ => None,
        };
        let default = indexes().next().map_or(DEFAULT_DISTINCT, |_| rows / DEFAULT_ROWS_PER_KEY);
        Column {
            is_guess: known.is_none(),
            is_of_partition: table.family.is_partition,
            null_fraction,
            source: Some((table.id, rows)),
            statistics: found.and(all).map(|all| (all.clone(), column.id)),
            grouped: all
                .filter(|all| !all.groups.is_empty() || !all.expressions.is_empty())
                .map(|all| (all.clone(), column.id)),
            ..Column::computed(table.locale.ordered(column.ty), known.unwrap_or(default).min(rows))
        }
    }

    /// Adds the values of another partition or UNION arm. Nearly unique values are taken to differ
    /// between the two, and others to repeat.
    pub(super) fn append(&mut self, other: &Column) {
        let rows = other.source.map_or(other.distinct, |(_, rows)| rows);
        self.distinct = match other.distinct * 2.0 > rows {
            true => self.distinct + other.distinct,
            false => self.distinct.max(other.distinct),
        };
        self.source = self.source.map(|(id, own)| (id, own + rows));
        self.grouped = None;
        self.expressions = None;
        self.forget_frequencies();
    }

    /// Drops the frequencies, which no longer apply after a restriction or grouping.
    pub(super) fn forget_frequencies(&mut self) {
        self.statistics = None;
    }

    fn statistics(&self) -> Option<&ColumnStatistics> {
        let (all, id) = self.statistics.as_ref()?;
        all.columns.iter().find(|column| column.id == *id)
    }

    pub(super) fn width(&self) -> u32 {
        let fixed = u32::try_from(self.ty.typlen()).ok();
        fixed.or(self.statistics().map(|found| found.average_width)).unwrap_or(DEFAULT_WIDTH)
    }

    /// Returns the fraction of rows that equal a value, which may be unknown.
    pub(super) fn equal(&self, value: Option<&Datum>) -> f64 {
        let average = (1.0 - self.null_fraction) / self.distinct;
        let (Some(value), Some(found)) = (value, self.statistics()) else { return average };
        for (common, frequency) in &found.common {
            match compare(self.ty, common, value) {
                Some(Ordering::Equal) => return probability(*frequency),
                Some(_) => {}
                None => return average,
            }
        }
        let others = (self.distinct - found.common.len() as f64).max(1.0);
        (self.uncommon(found) / others).min(average)
    }

    /// True if the table is large enough for a value to matter, and the statistics can place one.
    pub(super) fn tells_values_apart(&self) -> bool {
        self.statistics().is_some() && self.source.is_some_and(|(_, rows)| rows >= DEFAULT_ROWS)
    }

    /// True if some value is far more or far less frequent than the average one.
    pub(super) fn is_skewed(&self) -> bool {
        const FACTOR: f64 = 4.0;
        let (average, Some(found)) = (self.equal(None), self.statistics()) else { return false };
        let others = (self.distinct - found.common.len() as f64).max(1.0);
        let mut shares = found.common.iter().map(|it| it.1).chain([self.uncommon(found) / others]);
        shares.any(|share| share > average * FACTOR || share < average / FACTOR)
    }

    /// Returns the values of `count` evenly spaced rows, without the NULLs.
    pub(super) fn sample(&self, count: usize) -> Option<Vec<&Datum>> {
        let found = self.statistics()?;
        let bound_share = self.uncommon(found) / found.histogram.len() as f64;
        let bounds = found.histogram.iter().map(|value| (value, bound_share));
        let common = found.common.iter().map(|(value, share)| (value, probability(*share)));
        let mut sample = Vec::with_capacity(count);
        let mut covered = 0.0;
        for (value, share) in common.chain(bounds) {
            covered += share;
            sample.resize((probability(covered) * count as f64).round() as usize, value);
        }
        Some(sample)
    }

    /// Returns the fraction of rows that the histogram describes.
    fn uncommon(&self, found: &ColumnStatistics) -> f64 {
        let common: f64 = found.common.iter().map(|(_, frequency)| frequency).sum();
        probability(1.0 - self.null_fraction - common)
    }

    /// Returns the fractions of rows below those with a pattern's prefix, and up to the last of them.
    pub(super) fn prefixed(&self, text: &Datum, pattern: Pattern) -> Option<(f64, f64)> {
        let Datum::Text(text) = text else { return None };
        let prefix = pattern.prefix(text, self.ty);
        let end = Datum::text(format!("{prefix}{}", char::MAX));
        self.below(&Datum::text(prefix), false).zip(self.below(&end, true))
    }

    /// Returns the fraction of rows below a value, or up to it if `inclusive`.
    pub(super) fn below(&self, value: &Datum, inclusive: bool) -> Option<f64> {
        let found = self.statistics()?;
        let is_below = |order: Ordering| order.is_lt() || inclusive && order.is_eq();
        let mut common = 0.0;
        for (known, frequency) in &found.common {
            if is_below(compare(self.ty, known, value)?) {
                common += frequency;
            }
        }
        let bounds = &found.histogram;
        if bounds.len() < 2 {
            return (!found.common.is_empty()).then(|| common + self.uncommon(found) / 2.0);
        }
        compare(self.ty, &bounds[0], value)?;
        let share =
            match bounds.partition_point(|at| compare(self.ty, at, value).is_some_and(is_below)) {
                0 => 0.0,
                end if end == bounds.len() => 1.0,
                end => {
                    let within = interpolate(&bounds[end - 1], value, &bounds[end]).unwrap_or(0.5);
                    ((end - 1) as f64 + within) / (bounds.len() - 1) as f64
                }
            };
        Some(probability(common + share * self.uncommon(found)))
    }
}

/// Clamps a number to the unit interval. NaN becomes zero.
pub(super) fn probability(value: f64) -> f64 {
    if value > 0.0 { value.min(1.0) } else { 0.0 }
}

fn compare(ty: SqlType, known: &Datum, value: &Datum) -> Option<Ordering> {
    if std::mem::discriminant(known) == std::mem::discriminant(value) {
        return Some(ty.compare(known, value));
    }
    if let (Datum::Text(text), Datum::Bytea(key), Some(order)) = (known, value, ty.text_order()) {
        return Some(order.key(ty.unpadded(text))[..].cmp(key));
    }
    magnitude(known)?.partial_cmp(&magnitude(value)?)
}

fn interpolate(low: &Datum, value: &Datum, high: &Datum) -> Option<f64> {
    let low = magnitude(low)?;
    Some(probability((magnitude(value)? - low) / (magnitude(high)? - low)))
}

/// Places numbers and times on a scale on which related types are comparable.
fn magnitude(value: &Datum) -> Option<f64> {
    match value {
        Datum::Numeric(number) => Some(number.to_f64()),
        Datum::Date(days) => Some(f64::from(*days) * DAY as f64),
        Datum::Time(time) | Datum::Timestamp(time) | Datum::TimestampTz(time) => Some(*time as f64),
        value => value.as_f64(),
    }
}

/// Invents statistics that depend only on the seed and the table, to vary plans in tests.
pub(super) fn random(table: &TableDescriptor, seed: u64) -> Option<Arc<TableStatistics>> {
    let mut state = seed << 32 | u64::from(table.id.0);
    let mut below = |end: u32| {
        state = (state ^ state >> 29).wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(1);
        ((state >> 32) % u64::from(end)) as i32
    };
    let digits = below(9);
    let columns = table.columns.iter().map(|column| {
        let count = if column.ty.form() == Form::Int4 { below(5) } else { 0 };
        ColumnStatistics {
            id: column.id,
            ty: column.ty,
            null_fraction: f64::from(below(5)).powi(2) / 16.0,
            average_width: DEFAULT_WIDTH,
            distinct: 10f64.powi(below(7)),
            common: (0..count).map(|at| (Datum::Int4(at), f64::from(below(50)) / 100.0)).collect(),
            histogram: (0..count).map(|at| Datum::Int4(at * 10 + below(10))).collect(),
        }
    });
    let rows = 10f64.powi(digits - 1) - 1.0;
    let columns = columns.collect();
    (digits > 0).then(|| Arc::new(TableStatistics { rows, columns, ..Default::default() }))
}
