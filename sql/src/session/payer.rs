//! Charges a session for the work of its requests.

use std::pin::Pin;

use sql_values::error::SqlResult;
use sql_values::loaded::Scope;
use txn::trips::Meter;

/// Accounts for the type definitions that a request loads, and for its cross-region round trips.
pub(super) struct SessionPayer {
    pub(super) types: Scope,
    pub(super) round_trips: Meter,
}

impl SessionPayer {
    /// Runs `future` at the session's expense.
    pub(super) fn charge<T, F: Future<Output = SqlResult<T>> + ?Sized>(
        self,
        future: Pin<&mut F>,
    ) -> impl Future<Output = SqlResult<T>> {
        self.round_trips.measure(txn::as_statement(self.types.charge(future)))
    }
}
