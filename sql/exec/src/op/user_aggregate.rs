//! User-defined aggregates.

use sql_plan::Fold;
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use crate::context::Run;

/// The transition state.
pub(super) struct State {
    value: Datum,
    /// True if the initial condition or a row has initialized the state.
    has_begun: bool,
}

impl State {
    pub(super) async fn start(fold: &Fold, run: &mut Run<'_>) -> SqlResult<State> {
        let value = run.eval(&fold.start, &[]).await?;
        Ok(State { has_begun: !value.is_null(), value })
    }

    /// Applies the transition function to one row's arguments.
    pub(super) async fn add(
        &mut self,
        fold: &Fold,
        args: &[Datum],
        run: &mut Run<'_>,
    ) -> SqlResult<()> {
        if fold.is_strict {
            if args.iter().any(Datum::is_null) {
                return Ok(());
            }
            if let (false, Some(first)) = (self.has_begun, args.first()) {
                self.value = first.clone();
                self.has_begun = true;
                return Ok(());
            }
            // A strict function that has given NULL is not called again.
            if self.value.is_null() {
                return Ok(());
            }
        }
        let mut row = vec![std::mem::replace(&mut self.value, Datum::Null)];
        row.extend_from_slice(args);
        self.value = run.eval(&fold.step, &row).await?;
        Ok(())
    }

    /// Returns the aggregate's result for the rows so far.
    pub(super) async fn value(&self, fold: &Fold, run: &mut Run<'_>) -> SqlResult<Datum> {
        run.eval(&fold.end, std::slice::from_ref(&self.value)).await
    }
}
