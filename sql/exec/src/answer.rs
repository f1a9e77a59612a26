//! Cached subquery results.

use std::collections::BTreeMap;
use std::sync::Arc;

use sql_plan::{Node, SubqueryKind};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;

use crate::keys::KeyTable;

/// The result of a subquery.
#[derive(Clone)]
pub(crate) enum Answer {
    /// A single value.
    Value(Datum),
    /// The single column of an IN subquery.
    Rows(Rows),
}

/// The values that IN compares against.
#[derive(Clone)]
pub(crate) struct Rows {
    pub(crate) values: Vec<Datum>,
    /// True if `values` contains a NULL.
    pub(crate) has_null: bool,
    /// A hash set of the non-NULL values. Built only if both sides have the same type, whose
    /// ordering then defines equality.
    pub(crate) set: Option<Arc<KeyTable>>,
}

impl Answer {
    pub(crate) fn value(&self) -> SqlResult<Datum> {
        match self {
            Answer::Value(value) => Ok(value.clone()),
            Answer::Rows(_) => Err(SqlError::internal("expected a value, found rows")),
        }
    }

    pub(crate) fn rows(&self) -> SqlResult<&Rows> {
        match self {
            Answer::Rows(rows) => Ok(rows),
            Answer::Value(_) => Err(SqlError::internal("expected rows, found a value")),
        }
    }
}

/// The subquery and call results available while a row is evaluated.
#[derive(Clone, Copy)]
pub(crate) struct Answers<'a> {
    lasting: Option<&'a BTreeMap<usize, Answer>>,
    local: Option<&'a BTreeMap<usize, Answer>>,
    calls: Option<&'a BTreeMap<usize, Datum>>,
}

impl<'a> Answers<'a> {
    /// Returns an empty set of results.
    pub(crate) fn none() -> Self {
        Answers { lasting: None, local: None, calls: None }
    }

    /// Combines statement-wide results (`lasting`) with one row's subquery and call results.
    pub(crate) fn new(
        lasting: &'a BTreeMap<usize, Answer>,
        local: &'a BTreeMap<usize, Answer>,
        calls: &'a BTreeMap<usize, Datum>,
    ) -> Self {
        Answers { lasting: Some(lasting), local: Some(local), calls: Some(calls) }
    }

    /// Returns the cached result of the call at this address.
    pub(crate) fn of_call(&self, call: usize) -> Option<&'a Datum> {
        self.calls?.get(&call)
    }

    /// Returns the cached result of a subquery.
    pub(crate) fn of(&self, kind: &SubqueryKind, plan: &Node) -> Option<&'a Answer> {
        let id = identity(kind, plan);
        let local = self.local.and_then(|local| local.get(&id));
        local.or_else(|| self.lasting?.get(&id))
    }
}

/// Returns a subquery's cache key (Q2 of `eval::subquery`: results are keyed by address).
pub(crate) fn identity(kind: &SubqueryKind, plan: &Node) -> usize {
    match kind {
        // Odd, so it cannot collide with a plan's address.
        SubqueryKind::Shared(number) => 2 * number + 1,
        _ => address(plan),
    }
}

/// Returns the address that identifies a plan.
pub(crate) fn address(plan: &Node) -> usize {
    std::ptr::from_ref(plan).addr()
}
