//! The rows of an IN subquery, hashed, with SQL's rules for NULL.
//!
//! `key IN rows` is true if some row equals the key. Otherwise it is NULL if some row equals the
//! key in all columns where neither has a NULL, and false if none does.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use sql_catalog::function::EvalContext;
use sql_rows::Row;
use sql_values::error::SqlResult;
use sql_values::memory::Pool;
use sql_values::types::{Datum, SqlType};

use crate::spill::KeySet;

/// For each column, whether it is NULL.
type NullPattern = Vec<bool>;

/// The rows of a subquery.
pub(crate) struct RowSet {
    /// See [`sql_plan::SubqueryKind::Hashed`].
    correlated: usize,
    rows: KeySet,
    /// The patterns of the rows that have a NULL.
    patterns: BTreeSet<NullPattern>,
    /// For the pattern of each key with a NULL, the rows with those columns set to NULL.
    masked: Mutex<BTreeMap<NullPattern, KeySet>>,
}

fn pattern_of(row: &[Datum]) -> Option<NullPattern> {
    row.iter().any(Datum::is_null).then(|| row.iter().map(Datum::is_null).collect())
}

fn mask(row: &[Datum], pattern: &[bool]) -> Row {
    let masked = |(value, is_null): (&Datum, &bool)| match is_null {
        true => Datum::Null,
        false => value.clone(),
    };
    row.iter().zip(pattern).map(masked).collect()
}

impl RowSet {
    pub(crate) fn new(types: Vec<SqlType>, correlated: usize, pool: &Pool) -> RowSet {
        let rows = KeySet::new(types, pool);
        RowSet { correlated, rows, patterns: BTreeSet::new(), masked: Mutex::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    fn is_excluded(&self, row: &[Datum]) -> bool {
        row.iter().take(self.correlated).any(Datum::is_null)
    }

    pub(crate) fn add(&mut self, row: Row, ctx: &EvalContext<'_>) -> SqlResult<()> {
        if self.is_excluded(&row) {
            return Ok(());
        }
        self.patterns.extend(pattern_of(&row));
        self.rows.add(row, ctx)
    }

    /// Evaluates `key IN rows`.
    pub(crate) fn test(&self, key: &[Datum], ctx: &EvalContext<'_>) -> SqlResult<Datum> {
        if self.is_empty() || self.is_excluded(key) {
            return Ok(Datum::Bool(false));
        }
        let may_match = match pattern_of(key) {
            None if self.rows.contains(key)? => return Ok(Datum::Bool(true)),
            None => self.has_row_with_nulls(&self.rows, key, ctx)?,
            Some(_) if key.iter().all(Datum::is_null) => true,
            Some(pattern) => {
                let mut masked = self.masked.lock().unwrap_or_else(PoisonError::into_inner);
                let rows = match masked.entry(pattern) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(place) => {
                        let rows = self.masked_rows(place.key(), ctx)?;
                        place.insert(rows)
                    }
                };
                rows.contains(key)? || self.has_row_with_nulls(rows, key, ctx)?
            }
        };
        Ok(if may_match { Datum::Null } else { Datum::Bool(false) })
    }

    /// Returns whether some row has NULLs of its own, and equals the key in its other columns.
    fn has_row_with_nulls(
        &self,
        rows: &KeySet,
        key: &[Datum],
        ctx: &EvalContext<'_>,
    ) -> SqlResult<bool> {
        for pattern in &self.patterns {
            ctx.spend(1)?;
            if rows.contains(&mask(key, pattern))? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn masked_rows(&self, pattern: &[bool], ctx: &EvalContext<'_>) -> SqlResult<KeySet> {
        let mut masked = KeySet::new(self.rows.types().to_vec(), ctx.memory);
        for row in self.rows.keys() {
            ctx.spend(1)?;
            masked.add(mask(&row?, pattern), ctx)?;
        }
        Ok(masked)
    }
}
