//! Cached subquery results.

use std::collections::BTreeMap;
use std::sync::Arc;

use sql_plan::{Node, SubqueryKind};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;

use crate::row_set::RowSet;

/// The result of a subquery.
#[derive(Clone)]
pub(crate) enum SubqueryResult {
    /// A single value.
    Value(Datum),
    /// The rows of an IN subquery. They have the operands' types, whose ordering defines equality.
    Set(Arc<RowSet>),
    /// The single column of an IN subquery whose type differs from the operand's.
    List(Vec<Datum>),
}

impl SubqueryResult {
    pub(crate) fn value(&self) -> SqlResult<Datum> {
        match self {
            SubqueryResult::Value(value) => Ok(value.clone()),
            _ => Err(SqlError::internal("expected a value, found rows")),
        }
    }
}

/// The subquery and call results available while a row is evaluated.
#[derive(Clone, Copy)]
pub(crate) struct ResultCache<'a> {
    statement_wide: Option<&'a BTreeMap<usize, SubqueryResult>>,
    local: Option<&'a BTreeMap<usize, SubqueryResult>>,
    calls: Option<&'a BTreeMap<usize, Datum>>,
}

impl<'a> ResultCache<'a> {
    /// Returns an empty set of results.
    pub(crate) fn none() -> Self {
        ResultCache { statement_wide: None, local: None, calls: None }
    }

    /// Combines statement-wide results (`statement_wide`) with one row's subquery and call results.
    pub(crate) fn new(
        statement_wide: &'a BTreeMap<usize, SubqueryResult>,
        local: &'a BTreeMap<usize, SubqueryResult>,
        calls: &'a BTreeMap<usize, Datum>,
    ) -> Self {
        ResultCache { statement_wide: Some(statement_wide), local: Some(local), calls: Some(calls) }
    }

    /// Returns the cached result of the call at this address.
    pub(crate) fn of_call(&self, call: usize) -> Option<&'a Datum> {
        self.calls?.get(&call)
    }

    /// Returns the cached result of a subquery.
    pub(crate) fn of(&self, kind: &SubqueryKind, plan: &Node) -> Option<&'a SubqueryResult> {
        let id = identity(kind, plan);
        let local = self.local.and_then(|local| local.get(&id));
        local.or_else(|| self.statement_wide?.get(&id))
    }
}

/// Returns a subquery's cache key (SUBQUERY-2: results are keyed by address).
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
