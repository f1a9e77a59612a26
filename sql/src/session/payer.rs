//! Charges a session for the work of its requests.

use std::pin::{Pin, pin};

use sql_monitoring::WorkTimer;
use sql_values::error::SqlResult;
use sql_values::interrupt::Interrupt;
use sql_values::loaded::Scope;
use txn::trips::Meter;

/// Accounts for the type definitions that a request loads, for its round trips and for its time.
pub(super) struct SessionPayer {
    pub(super) types: Scope,
    pub(super) round_trips: Meter,
    pub(super) work: WorkTimer,
    /// Stops the parsing that the request causes.
    pub(super) interrupt: Interrupt,
}

impl SessionPayer {
    /// Runs `future` at the session's expense.
    pub(super) async fn charge<T, F: Future<Output = SqlResult<T>> + ?Sized>(
        self,
        future: Pin<&mut F>,
    ) -> SqlResult<T> {
        let future = pin!(sql_parse::cancel::during(self.interrupt, future));
        let future = self.round_trips.measure(txn::as_statement(self.types.charge(future)));
        self.work.measure(future).await
    }
}
