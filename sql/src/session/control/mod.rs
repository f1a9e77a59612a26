//! Session control statements: transactions, settings and prepared statements. Each statement in
//! [`sql_parse::controls`] must implement `Run`, or the crate does not compile.

pub(super) mod backup;
mod cluster;
mod cluster_settings;
mod hba_rules;
mod jobs;
mod maintenance;
mod notification;
pub mod overview;
mod prepared;
mod ranges;
mod regions;
mod schedules;
mod settings;
mod tenant;
mod transaction;
mod zone;

use std::borrow::Cow;

use sql_exec::sink::ResultSink;
use sql_parse::Control;
use sql_plan::OutputColumn;
use sql_statement::context::transaction::{OpenTxn, State};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::Session;

/// A command tag.
pub(super) type Tag = Cow<'static, str>;

/// A statement that only concerns the session.
trait Run {
    /// Runs the statement.
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag>;

    /// Returns whether the statement ends or rewinds a failed block
    /// (TRANSACTION-2).
    fn ends_failed_block(&self) -> bool {
        false
    }

    /// Returns whether a transaction that ran only this statement can restart.
    fn leaves_no_state(&self) -> bool {
        false
    }

    /// Returns the result columns, if any.
    fn columns(&self) -> Option<Vec<OutputColumn>> {
        None
    }
}

macro_rules! dispatch {
    ($($statement:ident: $($word:literal)|+;)*) => {
        impl Session {
            /// Runs a control statement.
            pub(super) async fn control(
                &mut self,
                control: &Control,
                sink: &mut dyn ResultSink,
            ) -> SqlResult<Tag> {
                match control {
                    $(Control::$statement(statement) => statement.run(self, sink).await,)*
                }
            }
        }

        /// See [`Run::ends_failed_block`].
        pub(super) fn ends_failed_block(control: &Control) -> bool {
            match control { $(Control::$statement(statement) => statement.ends_failed_block(),)* }
        }

        /// See [`Run::leaves_no_state`].
        pub(super) fn leaves_no_state(control: &Control) -> bool {
            match control { $(Control::$statement(statement) => statement.leaves_no_state(),)* }
        }

        /// See [`Run::columns`].
        pub(super) fn columns(control: &Control) -> Option<Vec<OutputColumn>> {
            match control { $(Control::$statement(statement) => statement.columns(),)* }
        }
    };
}

sql_parse::controls!(dispatch);

impl Session {
    /// The open block, or 25P01.
    fn block(&mut self, what: &str) -> SqlResult<&mut OpenTxn> {
        match &mut self.state {
            State::Open(open) if open.explicit => Ok(open),
            _ => Err(only_in_blocks(what)),
        }
    }

    /// Fails with 25P01 outside a block or multi-statement query.
    pub(in crate::session) fn require_transaction(&self, what: &str) -> SqlResult<()> {
        if self.state.in_block() || self.query.is_block {
            Ok(())
        } else {
            Err(only_in_blocks(what))
        }
    }

    /// Fails with 25001 in a block, a multi-statement query or a started pipeline.
    pub(in crate::session) fn forbid_transaction(&self, what: &str) -> SqlResult<()> {
        let is_begun = matches!(&self.state, State::Open(open) if open.statements > 0);
        let text = if self.state.in_block() || self.query.is_block {
            format!("{what} cannot run inside a transaction block")
        } else if is_begun {
            format!("{what} cannot be executed within a pipeline")
        } else {
            return Ok(());
        };
        Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, text))
    }

    /// Sends a notice if `client_min_messages` allows it.
    pub(in crate::session) fn notify(
        &self,
        notice: SqlError,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<()> {
        match self.settings.wants(&notice) {
            true => sink.notice(notice),
            false => Ok(()),
        }
    }
}

fn only_in_blocks(what: &str) -> SqlError {
    let text = format!("{what} can only be used in transaction blocks");
    SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, text)
}

/// Builds result columns from names and types.
fn output(columns: &[(&str, SqlType)]) -> Vec<OutputColumn> {
    let column = |(name, ty): &(&str, SqlType)| OutputColumn::new(*name, *ty);
    columns.iter().map(column).collect()
}

/// Converts a count to `bigint`.
fn number(number: u64) -> Datum {
    Datum::Int8(i64::try_from(number).unwrap_or(i64::MAX))
}
