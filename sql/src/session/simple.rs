//! The simple query protocol: a text of one or more statements.

use sql_auth::redact;
use sql_parse::Script;
use sql_statement::context::transaction::State;
use sql_values::error::SqlResult;
use txn::Mutant;

use super::{Mode, ResultSink, Session, Step};

/// Cost of parsing and binding a text, relative to scanning it.
const TEXT_WORK: usize = 64;

/// The progress of the running simple query.
pub(super) struct SimpleQuery {
    /// The statements that have not run yet.
    remaining: Script,
    /// The number of its statements.
    len: usize,
    /// It has several statements, which form an implicit block.
    pub(super) is_block: bool,
}

impl SimpleQuery {
    pub(super) fn none() -> Self {
        SimpleQuery { remaining: Script::empty(), len: 0, is_block: false }
    }

    /// True if no statement follows the running one.
    pub(super) fn is_done(&self) -> bool {
        self.remaining.is_empty()
    }

    /// Discards the remaining statements.
    pub(super) fn end(&mut self) {
        self.remaining = Script::empty();
    }
}

impl Session {
    /// Runs a simple query, by default in one implicit transaction. Stops at the first error.
    #[txn::boxed]
    pub async fn simple_query(&mut self, text: &str, sink: &mut dyn ResultSink) -> SqlResult<Step> {
        self.query.end();
        self.report_cluster_defaults(sink)?;
        // As in PostgreSQL, a simple query ends the unnamed statement and portal.
        self.statements.remove("");
        self.portals.remove("");
        self.release_types();
        if self.replication.is_some()
            && let Some(step) = Box::pin(self.replication_command(text, sink)).await
        {
            return step;
        }
        match self.engine.shared_script(text).map_or_else(|| self.timed_script(text), Ok) {
            Ok(script) if script.is_empty() => {
                self.running.parse_time = Default::default();
                sink.empty()?;
                return Ok(Step::Done);
            }
            Ok(script) => {
                self.query.is_block = script.len() > 1;
                self.query.remaining = script;
            }
            Err(error) => return Err(self.failed(error)),
        }
        self.query.len = self.query.remaining.len();
        self.retry.scope = None;
        for attempt in 1.. {
            let error = match self.run_queue(sink).await {
                Ok(step) => return Ok(step),
                Err(error) => error,
            };
            let Some(before) = self.retry_position(&error, attempt, sink) else {
                return Err(error);
            };
            sink.take_back();
            self.retry_scope(attempt, sink).await?;
            self.query.remaining = self.timed_script(text)?;
            self.query.remaining.by_ref().take(before).for_each(drop);
        }
        Ok(Step::Done)
    }

    fn timed_script(&mut self, text: &str) -> SqlResult<Script> {
        self.timed_parse(|session| session.script(text))
    }

    /// Parses `text`. The syntax trees count against node memory, not the statement limit.
    pub(super) fn script(&self, text: &str) -> SqlResult<Script> {
        self.charge_parsing(text)?;
        if text.contains("\\'") && self.settings.get("backslash_quote").as_deref() == Some("off") {
            sql_parse::forbid_backslash_quote(text)?;
        }
        Script::read(text, &self.engine.memory.statement(usize::MAX))
            .map_err(|error| redact::error(error, text))
    }

    /// Accounts for parsing and binding in advance. They cannot yield, but other sessions keep
    /// running.
    fn charge_parsing(&self, text: &str) -> SqlResult<()> {
        self.interrupt.spend_bytes(text.len().saturating_mul(TEXT_WORK))
    }

    pub(super) async fn run_queue(&mut self, sink: &mut dyn ResultSink) -> SqlResult<Step> {
        loop {
            let keeps_scope = || self.engine.env.mutation(Mutant::CommittedRunAgain);
            if matches!(self.state, State::Idle) && !(self.retry.scope.is_some() && keeps_scope()) {
                self.retry.scope =
                    self.new_retry_scope(self.query.len - self.query.remaining.len());
                sink.mark();
            }
            let next = match self.query.remaining.is_next_deferred() {
                true => self.timed_parse(|session| session.query.remaining.next()),
                false => self.query.remaining.next(),
            };
            let Some(parsed) = next else {
                // Its memory is still in this core's cache now.
                self.query.end();
                self.become_idle().await;
                return Ok(Step::Done);
            };
            let mode = Mode { types: &[], params: &[], last: self.query.remaining.is_empty() };
            let step = match &parsed {
                Ok(parsed) => self.timed(parsed, mode, sink).await,
                Err(error) => Err(error.clone()),
            };
            match step {
                Ok(Step::Done) => {}
                Ok(waiting) => return Ok(waiting),
                Err(error) => {
                    self.query.end();
                    return Err(self.failed_after_notices(error, sink));
                }
            }
        }
    }
}
