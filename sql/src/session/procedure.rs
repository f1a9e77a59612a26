//! Runs CALL and DO outside a transaction block, where they may commit and roll back.
//!
//! Each of their transactions is retried like a statement of its own. A retry resumes the last
//! checkpoint, so it never repeats committed work.

use std::sync::Arc;

use sql_parse::{Ddl, Parsed, QueryKind, Statement};
use sql_settings::settings::Modes;
use sql_statement::context::transaction::{OpenTxn, State};
use sql_statement::plpgsql::procedure::{self, Checkpoint, Progress};
use sql_values::error::{SqlError, SqlResult};

use super::reply::report_parameters;
use super::{Mode, Notice, ResultSink, Session};

/// The point from which the running statement continues.
pub(super) struct Resumption {
    checkpoint: Arc<Checkpoint>,
    /// The modes and the start time of the transaction that follows the checkpoint.
    pub(super) modes: Modes,
    pub(super) started: i64,
    /// The notices of the ended transactions. A retry discards them from the sink.
    notices: Vec<Notice>,
    /// No attempt has failed since the checkpoint.
    pub(super) is_new: bool,
}

/// True if the statement may end its transaction.
pub(super) fn may_commit(session: &Session, statement: &Statement) -> bool {
    let is_call = match statement {
        Statement::Query(query) => query.kind == QueryKind::Call,
        statement => matches!(statement, Statement::Ddl(Ddl::DoBlock(_))),
    };
    is_call
        && !session.query.is_block
        && session.run_identity.is_none()
        && match &session.state {
            State::Open(open) => !open.explicit && open.past().is_none(),
            State::Idle => true,
            State::Failed(_) => false,
        }
}

/// Makes one attempt, up to the statement's last transaction, which stays open. Returns the tag.
pub(super) async fn run(
    session: &mut Session,
    parsed: &Parsed,
    mode: Mode<'_>,
    sink: &mut dyn ResultSink,
) -> SqlResult<String> {
    session.read_ahead().await?;
    let mut progress = match (&session.running.procedure, &parsed.statement) {
        (Some(resumption), _) => {
            for notice in &resumption.notices {
                sink.notice(notice.clone())?;
            }
            report_parameters(sink, &session.settings.reported())?;
            let checkpoint = resumption.checkpoint.clone();
            procedure::resume(&mut session.statement_context()?, &checkpoint).await?
        }
        (None, Statement::Ddl(Ddl::DoBlock(block))) => {
            procedure::start_block(&mut session.statement_context()?, &block.0).await?
        }
        (None, Statement::Query(query)) => {
            let plan = session.statement_context()?.plan(query, &parsed.text, mode.types).await?;
            session.note_route(&plan, mode.params);
            let started =
                procedure::start_call(&mut session.statement_context()?, &plan, mode.params)
                    .await?;
            match started {
                Some(progress) => progress,
                None => return Box::pin(session.run_query(query, &parsed.text, mode, sink)).await,
            }
        }
        _ => return Err(SqlError::internal("expected CALL or DO")),
    };
    let outputs = loop {
        let checkpoint: Arc<Checkpoint> = match progress {
            Progress::Done(outputs) => break outputs,
            Progress::Suspended(checkpoint) => checkpoint.into(),
        };
        Box::pin(next_transaction(session, checkpoint.clone(), sink)).await?;
        progress = procedure::resume(&mut session.statement_context()?, &checkpoint).await?;
    };
    outputs.send(&mut session.statement_context()?, sink).await?;
    Ok(if matches!(parsed.statement, Statement::Query(_)) { "CALL" } else { "DO" }.into())
}

/// Ends the transaction as the checkpoint asks, and begins the next.
async fn next_transaction(
    session: &mut Session,
    checkpoint: Arc<Checkpoint>,
    sink: &mut dyn ResultSink,
) -> SqlResult<()> {
    let mut raised = session.resources.advisory.notices();
    raised.retain(|notice| session.settings.wants(notice));
    raised.iter().try_for_each(|notice| sink.notice(notice.clone()))?;
    session.apply_call_effects(sink)?;
    let commits = session.retry.commits;
    let open = session.statement_context()?.open;
    let chained = checkpoint.chains.then(|| open.modes());
    let ended = if checkpoint.commits {
        Box::pin(session.commit(sink)).await
    } else {
        open.txn.rollback();
        open.txn.released().await;
        session.roll_back(sink)
    };
    // An error may follow a successful commit. The checkpoint must advance even then.
    if ended.is_err() && session.retry.commits == commits {
        return ended;
    }
    let mut notices = session.running.procedure.take().map_or_else(Vec::new, |last| last.notices);
    notices.append(&mut raised);
    let modes = chained.unwrap_or(session.settings.present().modes);
    let started = session.engine.now();
    session.running.procedure =
        Some(Box::new(Resumption { checkpoint, modes, started, notices, is_new: true }));
    session.retry.was_alone = true;
    session.statements.settle();
    session.forbid_scope_retry();
    ended?;
    session.resources.advisory.settled(&session.engine.env.clock).await;
    session.find_schema_of_user().await?;
    session.state = State::Open(OpenTxn::begin(&session.engine, false, modes, started));
    session.begin_statement(None).await?;
    session.read_ahead().await
}
