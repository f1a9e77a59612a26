//! Index conditions: the parts of an index, or of a partition key, that a scan reads.
//!
//! A plan keeps the compared expressions in their own types. [`IndexSpan::ranges`] converts their
//! values to the key's types when the scan starts, so one plan serves all parameter values.

mod convert;
mod pattern;

use sql_catalog::descriptor::family::KeyRestriction;
use sql_values::types::{Datum, SqlType, Zone};

use crate::Expr;
pub use convert::KeyMatch;
pub use pattern::Pattern;

/// Limit on the product of several value lists. Beyond it, later key columns are not used.
const MAX_COMBINATIONS: usize = 10_000;

/// Conditions on consecutive key columns. Its expressions read no slot of the scanned table.
///
/// Conditions from the second multi-valued column on may be dropped at run time, so the scan's
/// filter must repeat them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct IndexSpan {
    /// The values of the leading key columns.
    pub prefix: Vec<KeyValues>,
    /// Conditions on the next key column. All must hold, and each excludes NULL.
    pub bounds: Vec<KeyBound>,
}

/// The values that a key column may have. An expression that is NULL matches nothing.
#[derive(Clone, Debug, PartialEq)]
pub enum KeyValues {
    /// `= value`, which matches at most one key value.
    One(Expr),
    /// `IN (values)`.
    List(Vec<Expr>),
    /// `= ANY (array)`.
    Elements(Expr),
    /// `IS NULL`.
    Null,
}

/// A range condition on a key column.
#[derive(Clone, Debug, PartialEq)]
pub enum KeyBound {
    /// `> value`, or `>= value` if true. If the value is an array and the key is not, `> ANY`.
    Lower(Expr, bool),
    /// Like `Lower`, for `<` and `<=`.
    Upper(Expr, bool),
    /// The column starts with the literal prefix of a pattern.
    Prefix(Expr, Pattern),
    /// `IS NOT NULL`.
    NotNull,
}

/// A contiguous range of keys, in the types of the key columns.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct KeyRange {
    /// The values of the leading columns. NULL matches NULL.
    pub equal: Vec<Datum>,
    /// The lower bound of the next column, and whether it is inclusive.
    pub lower: Option<(Datum, bool)>,
    /// The upper bound of the next column, and whether it is inclusive.
    pub upper: Option<(Datum, bool)>,
    /// Excludes the NULLs of the next column.
    pub not_null: bool,
}

impl From<KeyRange> for KeyRestriction {
    fn from(range: KeyRange) -> KeyRestriction {
        KeyRestriction { equal: range.equal, lower: range.lower, upper: range.upper }
    }
}

/// Visits the expressions of a span, given by shared or by unique reference.
macro_rules! span_exprs {
    ($span:expr, $visit:ident) => {{
        use $crate::{KeyBound as B, KeyValues as V};
        let $crate::IndexSpan { prefix, bounds } = $span;
        for values in prefix {
            match values {
                V::One(expr) | V::Elements(expr) => $visit(expr),
                V::List(list) => {
                    for expr in list {
                        $visit(expr);
                    }
                }
                V::Null => {}
            }
        }
        for bound in bounds {
            match bound {
                B::Lower(expr, _) | B::Upper(expr, _) | B::Prefix(expr, _) => $visit(expr),
                B::NotNull => {}
            }
        }
    }};
}
pub(crate) use span_exprs;

impl KeyValues {
    /// Returns its expressions.
    pub fn exprs(&self) -> &[Expr] {
        match self {
            KeyValues::One(expr) | KeyValues::Elements(expr) => std::slice::from_ref(expr),
            KeyValues::List(list) => list,
            KeyValues::Null => &[],
        }
    }

    /// True if it can match several key values.
    pub fn is_multiple(&self) -> bool {
        matches!(self, KeyValues::List(_) | KeyValues::Elements(_))
    }
}

impl IndexSpan {
    /// Returns its expressions, in the order in which [`Self::ranges`] takes their values.
    pub fn exprs(&self) -> Vec<&Expr> {
        let mut all = Vec::new();
        let mut add = |expr| all.push(expr);
        span_exprs!(self, add);
        all
    }

    /// True if it gives one non-NULL value for each of `columns` key columns.
    pub fn is_point(&self, columns: usize) -> bool {
        self.prefix.len() == columns
            && self.prefix.iter().all(|values| matches!(values, KeyValues::One(_)))
    }

    /// Counts the key columns that it compares for equality.
    pub fn equalities(&self) -> usize {
        self.prefix.iter().filter(|values| **values != KeyValues::Null).count()
    }

    /// Returns the key ranges for the `values` of [`Self::exprs`], unordered and possibly repeated.
    /// Calls `zone` only if the result depends on the session's time zone.
    pub fn ranges(
        &self,
        values: Vec<Datum>,
        key: &[SqlType],
        zone: &dyn Fn() -> Zone,
    ) -> Vec<KeyRange> {
        let mut values = values.into_iter();
        let mut ranges = vec![KeyRange::default()];
        for (column, ty) in self.prefix.iter().zip(key) {
            let mut keys = Vec::new();
            let mut add = |value| convert::equal_keys(*ty, value, zone, &mut keys);
            match column {
                KeyValues::Null => keys.push(Datum::Null),
                KeyValues::Elements(_) => {
                    if let Some(Datum::Array(elements)) = values.next() {
                        elements.iter().cloned().for_each(&mut add);
                    }
                }
                _ => values.by_ref().take(column.exprs().len()).for_each(add),
            }
            if let [only] = keys.as_slice() {
                ranges.iter_mut().for_each(|range| range.equal.push(only.clone()));
                continue;
            }
            if ranges.len() > 1 && ranges.len().saturating_mul(keys.len()) > MAX_COMBINATIONS {
                return ranges;
            }
            for range in std::mem::take(&mut ranges) {
                ranges.extend(keys.iter().map(|key| KeyRange {
                    equal: range.equal.iter().chain([key]).cloned().collect(),
                    ..KeyRange::default()
                }));
            }
        }
        let Some(ty) = key.get(self.prefix.len()).filter(|_| !self.bounds.is_empty()) else {
            return ranges;
        };
        let Some(next) = self.intersect_bounds(values, *ty, zone) else { return Vec::new() };
        ranges.into_iter().map(|range| KeyRange { equal: range.equal, ..next.clone() }).collect()
    }

    /// Returns the tightest bounds, or `None` if one of them matches nothing.
    fn intersect_bounds(
        &self,
        mut values: impl Iterator<Item = Datum>,
        ty: SqlType,
        zone: &dyn Fn() -> Zone,
    ) -> Option<KeyRange> {
        let mut lower = Vec::new();
        let mut upper = Vec::new();
        for bound in &self.bounds {
            match bound {
                KeyBound::Lower(_, inclusive) => {
                    lower.push(convert::bound(ty, values.next()?, true, *inclusive, zone)?);
                }
                KeyBound::Upper(_, inclusive) => {
                    upper.push(convert::bound(ty, values.next()?, false, *inclusive, zone)?);
                }
                KeyBound::Prefix(_, pattern) => {
                    let Datum::Text(text) = values.next()? else { return None };
                    let prefix = pattern.prefix(&text, ty);
                    upper.extend(pattern::successor(&prefix).map(|end| (Datum::text(end), false)));
                    lower.push((Datum::text(prefix), true));
                }
                KeyBound::NotNull => {}
            }
        }
        Some(KeyRange {
            equal: Vec::new(),
            lower: lower.into_iter().max_by(|a, b| ty.compare(&a.0, &b.0).then(b.1.cmp(&a.1))),
            upper: upper.into_iter().min_by(|a, b| ty.compare(&a.0, &b.0).then(a.1.cmp(&b.1))),
            not_null: true,
        })
    }
}
