//! Transaction control and savepoint statements.

use sql_exec::sink::ResultSink;
use sql_parse::{
    Begin, Commit, FinishPrepared, PrepareTransaction, Release, Rollback, RollbackTo, Savepoint,
    SetConstraints, SetSnapshot, SetTransaction, TransactionModes,
};
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::{Run, Tag};
use crate::session::{Session, tell};
use crate::settings::{level_name, on_or_off};
use crate::work::snapshot;
use crate::work::transaction::{OpenTxn, State};

impl Run for Begin {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        session.load_defaults().await?;
        if let Some(as_of) = &self.as_of {
            session.look_back(as_of).await?;
        }
        session.begin_block(&self.modes, sink)?;
        Ok(if self.is_start { "START TRANSACTION" } else { "BEGIN" }.into())
    }

    fn leaves_no_trace(&self) -> bool {
        true
    }
}

impl Run for SetTransaction {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        // The settings persist if this transaction commits.
        session.ensure_open();
        if let Some(as_of) = &self.as_of {
            session.look_back(as_of).await?;
        }
        session.set_modes(self.session, &self.modes)?;
        Ok("SET".into())
    }

    fn leaves_no_trace(&self) -> bool {
        true
    }
}

impl Run for SetSnapshot {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        if !session.in_block() && !session.in_text {
            let text = "SET TRANSACTION can only be used in transaction blocks";
            session.notify(SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, text), sink)?;
        }
        let work = session.work()?;
        let (engine, open) = (work.engine, work.open);
        if open.statements > 0 || open.txn.has_read() || open.past().is_some() {
            let text = "SET TRANSACTION SNAPSHOT must be called before any query";
            return Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, text));
        }
        snapshot::import(&engine.db, engine.database, &mut open.txn, &self.0).await?;
        // Preparing a statement may have loaded descriptors that are newer than the snapshot.
        open.catalog.give_back();
        open.catalog.forget_read();
        Ok("SET".into())
    }
}

impl Run for SetConstraints {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        if !session.in_block() && !session.in_text {
            let text = "SET CONSTRAINTS can only be used in transaction blocks";
            session.notify(SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, text), sink)?;
        }
        session.work()?.set_constraints(self.names.as_deref(), self.deferred).await?;
        session.settle_asked(sink)?;
        Ok("SET CONSTRAINTS".into())
    }
}

impl Run for Commit {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        Ok(session.end_block(true, self.chain, sink).await?.into())
    }

    /// A transaction started by AND CHAIN has run nothing yet.
    fn leaves_no_trace(&self) -> bool {
        true
    }

    fn ends_failed_block(&self) -> bool {
        true
    }
}

impl Run for Rollback {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        Ok(session.end_block(false, self.chain, sink).await?.into())
    }

    /// A transaction started by AND CHAIN has run nothing yet.
    fn leaves_no_trace(&self) -> bool {
        true
    }

    fn ends_failed_block(&self) -> bool {
        true
    }
}

/// Prepared transactions are disabled, as in PostgreSQL without `max_prepared_transactions`.
impl Run for PrepareTransaction {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        let uses_temporary = match &session.state {
            State::Open(open) if open.explicit => open.uses_temporary,
            _ => return Ok(session.end_block(false, false, sink).await?.into()),
        };
        session.end_block(false, false, sink).await?;
        Err(match uses_temporary {
            true => {
                let text = "cannot PREPARE a transaction that has operated on temporary objects";
                SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text)
            }
            false => {
                let text = "prepared transactions are disabled";
                SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
                    .hint("Set max_prepared_transactions to a nonzero value.")
            }
        })
    }

    fn ends_failed_block(&self) -> bool {
        true
    }
}

impl Run for FinishPrepared {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        let what = if self.commit { "COMMIT PREPARED" } else { "ROLLBACK PREPARED" };
        session.forbid_transaction(what)?;
        let text = format!("prepared transaction with identifier \"{}\" does not exist", self.name);
        Err(SqlError::new(SqlState::UNDEFINED_OBJECT, text))
    }
}

impl Run for RollbackTo {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        session.rollback_to(&self.0, sink).await?;
        Ok("ROLLBACK".into())
    }

    fn ends_failed_block(&self) -> bool {
        true
    }
}

impl Run for Savepoint {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        let saved = session.settings.save();
        session.block("SAVEPOINT")?.savepoint(&self.0, saved)?;
        Ok("SAVEPOINT".into())
    }
}

impl Run for Release {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        let savepoint = session.block("RELEASE SAVEPOINT")?.release(&self.0)?;
        session.release_cursors(savepoint);
        session.advisory.release(savepoint);
        Ok("RELEASE".into())
    }
}

impl Session {
    fn begin_block(
        &mut self,
        modes: &TransactionModes,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<()> {
        self.ensure_open();
        if self.in_block() {
            let text = "there is already a transaction in progress";
            self.notify(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, text), sink)?;
        }
        let State::Open(open) = &mut self.state else {
            return Err(SqlError::internal("no open transaction for BEGIN"));
        };
        // Statements before BEGIN in the same text belong to the block, as in PostgreSQL.
        open.explicit = true;
        self.set_modes(false, modes)
    }

    pub(super) fn set_modes(&mut self, session: bool, modes: &TransactionModes) -> SqlResult<()> {
        if session {
            if let Some(read_only) = modes.read_only {
                let value = Some(on_or_off(read_only));
                self.settings.set("default_transaction_read_only", value, false)?;
            }
            if let Some(deferrable) = modes.deferrable {
                let value = Some(on_or_off(deferrable));
                self.settings.set("default_transaction_deferrable", value, false)?;
            }
            if let Some(isolation) = modes.isolation {
                let level = Some(level_name(isolation));
                self.settings.set("default_transaction_isolation", level, false)?;
            }
            return Ok(());
        }
        let State::Open(open) = &mut self.state else { return Ok(()) };
        if let Some(isolation) = modes.isolation {
            open.set_isolation(isolation)?;
        }
        open.deferrable = modes.deferrable.unwrap_or(open.deferrable);
        if let Some(read_only) = modes.read_only {
            if !read_only && open.read_only && (open.statements > 0 || open.depth() > 0) {
                let text = match open.depth() {
                    0 => "transaction read-write mode must be set before any query",
                    _ => "cannot set transaction read-write mode inside a read-only transaction",
                };
                return Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, text));
            }
            open.set_read_only(read_only)?;
        }
        Ok(())
    }

    async fn end_block(
        &mut self,
        commit: bool,
        chain: bool,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<&'static str> {
        let explicit = match &self.state {
            State::Open(open) => open.explicit,
            State::Failed(_) => true,
            State::Idle => false,
        };
        if !explicit {
            if chain {
                let what = if commit { "COMMIT" } else { "ROLLBACK" };
                let text = format!("{what} AND CHAIN can only be used in transaction blocks");
                return Err(SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, text));
            }
            let text = "there is no transaction in progress";
            self.notify(SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, text), sink)?;
        }
        let modes = match &self.state {
            State::Open(open) | State::Failed(Some(open)) => open.modes(),
            State::Failed(None) | State::Idle => self.settings.present().modes,
        };
        let tag = if commit && !matches!(self.state, State::Failed(_)) {
            self.commit(sink).await?;
            "COMMIT"
        } else {
            if let State::Open(open) | State::Failed(Some(open)) = &mut self.state {
                open.txn.rollback();
                open.txn.released().await;
            }
            self.roll_back(sink)?;
            "ROLLBACK"
        };
        if chain {
            self.state =
                State::Open(OpenTxn::begin(&self.engine, true, modes, self.statement_time));
        }
        Ok(tag)
    }

    async fn rollback_to(&mut self, name: &str, sink: &mut dyn ResultSink) -> SqlResult<()> {
        let savepoint = match &mut self.state {
            State::Failed(Some(open)) => {
                let savepoint = open.rollback_to(name).await?;
                if let State::Failed(Some(open)) = std::mem::take(&mut self.state) {
                    self.state = State::Open(open);
                }
                savepoint
            }
            // No savepoint can recover an aborted transaction, as after a serialization failure.
            State::Failed(None) => {
                let text = "the transaction has ended and cannot go back to a savepoint";
                return Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, text));
            }
            State::Open(_) | State::Idle => {
                self.block("ROLLBACK TO SAVEPOINT")?.rollback_to(name).await?
            }
        };
        self.roll_back_cursors(savepoint);
        self.advisory.roll_back(Some(savepoint));
        let State::Open(open) = &self.state else { return Ok(()) };
        let changes = open.saved_settings().map(|saved| self.settings.restore(saved));
        tell(sink, &changes.unwrap_or_default())
    }
}
