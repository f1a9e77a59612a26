//! Transaction control and savepoint statements.

use sql_exec::sink::ResultSink;
use sql_parse::{
    Begin, Commit, FinishPrepared, PrepareTransaction, Release, Rollback, RollbackTo, Savepoint,
    SetConstraints, SetSnapshot, SetTransaction, TransactionModes,
};
use sql_settings::settings::{level_name, on_or_off};
use sql_statement::context::transaction::{OpenTxn, State};
use sql_statement::snapshot;
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::{Run, Tag};
use crate::session::reply::report_parameters;
use crate::session::{Session, as_of};

impl Run for Begin {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        session.load_defaults().await?;
        if let Some(as_of) = &self.as_of {
            as_of::look_back(session, as_of).await?;
        }
        begin_block(session, &self.modes, sink)?;
        Ok(if self.is_start { "START TRANSACTION" } else { "BEGIN" }.into())
    }

    fn leaves_no_state(&self) -> bool {
        true
    }
}

impl Run for SetTransaction {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        // The settings persist if this transaction commits.
        session.ensure_open();
        if let Some(as_of) = &self.as_of {
            as_of::look_back(session, as_of).await?;
        }
        set_modes(session, self.session, &self.modes)?;
        Ok("SET".into())
    }

    fn leaves_no_state(&self) -> bool {
        true
    }
}

impl Run for SetSnapshot {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        if !session.state.in_block() && !session.query.is_block {
            let text = "SET TRANSACTION can only be used in transaction blocks";
            session.notify(SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, text), sink)?;
        }
        let cx = session.statement_context()?;
        let engine = cx.session.engine;
        let open = cx.open;
        if open.statements > 0 || open.txn.reads().has_read || open.past().is_some() {
            let text = "SET TRANSACTION SNAPSHOT must be called before any query";
            return Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, text));
        }
        snapshot::import(&engine.db, engine.database, &mut open.txn, &self.0).await?;
        // Preparing a statement may have loaded descriptors that are newer than the snapshot.
        open.catalog.release_all_leases();
        open.catalog.forget_read();
        Ok("SET".into())
    }
}

impl Run for SetConstraints {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        if !session.state.in_block() && !session.query.is_block {
            let text = "SET CONSTRAINTS can only be used in transaction blocks";
            session.notify(SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, text), sink)?;
        }
        session.statement_context()?.set_constraints(self.names.as_deref(), self.deferred).await?;
        session.apply_call_effects(sink)?;
        Ok("SET CONSTRAINTS".into())
    }
}

impl Run for Commit {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        Ok(end_block(session, true, self.chain, sink).await?.into())
    }

    /// A transaction started by AND CHAIN has run nothing yet.
    fn leaves_no_state(&self) -> bool {
        true
    }

    fn ends_failed_block(&self) -> bool {
        true
    }
}

impl Run for Rollback {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        Ok(end_block(session, false, self.chain, sink).await?.into())
    }

    /// A transaction started by AND CHAIN has run nothing yet.
    fn leaves_no_state(&self) -> bool {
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
            _ => return Ok(end_block(session, false, false, sink).await?.into()),
        };
        end_block(session, false, false, sink).await?;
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
        rollback_to(session, &self.0, sink).await?;
        Ok("ROLLBACK".into())
    }

    fn ends_failed_block(&self) -> bool {
        true
    }
}

impl Run for Savepoint {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        let saved = session.settings.save();
        let open = session.block("SAVEPOINT")?;
        open.savepoint(&self.0, saved)?;
        open.savepoint_statements += 1;
        Ok("SAVEPOINT".into())
    }
}

impl Run for Release {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        let open = session.block("RELEASE SAVEPOINT")?;
        let savepoint = open.release(&self.0)?;
        open.savepoint_statements += 1;
        session.portals.release(savepoint);
        session.resources.advisory.release(savepoint);
        Ok("RELEASE".into())
    }
}

fn begin_block(
    session: &mut Session,
    modes: &TransactionModes,
    sink: &mut dyn ResultSink,
) -> SqlResult<()> {
    session.ensure_open();
    if session.state.in_block() {
        let text = "there is already a transaction in progress";
        session.notify(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, text), sink)?;
    }
    let State::Open(open) = &mut session.state else {
        return Err(SqlError::internal("no open transaction for BEGIN"));
    };
    // Statements before BEGIN in the same text belong to the block, as in PostgreSQL.
    open.explicit = true;
    set_modes(session, false, modes)
}

pub(super) fn set_modes(
    session: &mut Session,
    for_session: bool,
    modes: &TransactionModes,
) -> SqlResult<()> {
    if for_session {
        if let Some(read_only) = modes.read_only {
            let value = Some(on_or_off(read_only));
            session.settings.set("default_transaction_read_only", value, false)?;
        }
        if let Some(deferrable) = modes.deferrable {
            let value = Some(on_or_off(deferrable));
            session.settings.set("default_transaction_deferrable", value, false)?;
        }
        if let Some(isolation) = modes.isolation {
            let level = Some(level_name(isolation));
            session.settings.set("default_transaction_isolation", level, false)?;
        }
        return Ok(());
    }
    let State::Open(open) = &mut session.state else { return Ok(()) };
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
    session: &mut Session,
    commit: bool,
    chain: bool,
    sink: &mut dyn ResultSink,
) -> SqlResult<&'static str> {
    let explicit = match &session.state {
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
        session.notify(SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, text), sink)?;
    }
    let modes = match &session.state {
        State::Open(open) | State::Failed(Some(open)) => open.modes(),
        State::Failed(None) | State::Idle => session.settings.present().modes,
    };
    let tag = if commit && !matches!(session.state, State::Failed(_)) {
        if !chain {
            session.note_last_tag("COMMIT");
        }
        session.commit(sink).await?;
        "COMMIT"
    } else {
        if let State::Open(open) | State::Failed(Some(open)) = &mut session.state {
            open.txn.rollback();
            open.txn.released().await;
        }
        session.roll_back(sink)?;
        "ROLLBACK"
    };
    if chain {
        session.state =
            State::Open(OpenTxn::begin(&session.engine, true, modes, session.running.started));
    }
    Ok(tag)
}

async fn rollback_to(
    session: &mut Session,
    name: &str,
    sink: &mut dyn ResultSink,
) -> SqlResult<()> {
    let savepoint = match &mut session.state {
        State::Failed(Some(open)) => {
            let savepoint = open.rollback_to(name).await?;
            if let State::Failed(Some(open)) = std::mem::take(&mut session.state) {
                session.state = State::Open(open);
            }
            savepoint
        }
        State::Failed(None) if session.failed_without_savepoint => {
            let text = format!("savepoint \"{name}\" does not exist");
            return Err(SqlError::new(SqlState::INVALID_SAVEPOINT_SPECIFICATION, text));
        }
        // No savepoint can recover an aborted transaction, as after a serialization failure.
        State::Failed(None) => {
            let text = "the transaction has ended and cannot go back to a savepoint";
            return Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, text));
        }
        State::Open(_) | State::Idle => {
            let open = session.block("ROLLBACK TO SAVEPOINT")?;
            let savepoint = open.rollback_to(name).await?;
            // In a failed block it counts for the failed statement, which may have taken the snapshot.
            open.savepoint_statements += 1;
            savepoint
        }
    };
    session.portals.roll_back(savepoint);
    session.resources.advisory.roll_back(Some(savepoint));
    let State::Open(open) = &session.state else { return Ok(()) };
    let changes = open.saved_settings().map(|saved| session.settings.restore(saved));
    report_parameters(sink, &changes.unwrap_or_default())
}
