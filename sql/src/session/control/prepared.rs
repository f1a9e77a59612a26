//! Prepared statements and cursors: PREPARE, DEALLOCATE, CLOSE, DISCARD.

use sql_exec::sink::ResultSink;
use sql_parse::{Close, Deallocate, Discard, Prepare};
use sql_values::error::SqlResult;
use txn::db::{Validate, WithPolicy};

use super::{Run, Tag};
use crate::session::Session;
use crate::session::reply::{report_parameters, unknown_cursor, unknown_statement};

impl Run for Prepare {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        let Prepare { name, statement, text, .. } = self;
        session.statements.check_free(name)?;
        let known = session.declared_types(self).await?;
        let mut prepared = session.prepare(Some((**statement).clone()), known).await?;
        prepared.written = Some(text.clone());
        prepared.fix_clock(session);
        session.statements.keep(name, prepared)?;
        Ok("PREPARE".into())
    }
}

impl Run for Deallocate {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        let Some(name) = &self.0 else {
            session.statements.clear();
            return Ok("DEALLOCATE ALL".into());
        };
        session.statements.remove(name).ok_or_else(|| unknown_statement(name))?;
        Ok("DEALLOCATE".into())
    }
}

impl Run for Close {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        let Some(name) = &self.0 else {
            session.portals.clear();
            return Ok("CLOSE CURSOR ALL".into());
        };
        session.portals.remove(name).ok_or_else(|| unknown_cursor(name))?;
        Ok("CLOSE CURSOR".into())
    }
}

async fn discard_temporary(session: &mut Session) -> SqlResult<()> {
    if session.temporary.is_none() {
        return Ok(());
    }
    session.ensure_open();
    let dropped = {
        let mut cx = session.statement_context()?;
        sql_ddl::drop_temporary(&mut cx.with_policy(Validate::AtCommit).editor()).await
    };
    session.settings.note_shadows();
    dropped
}

impl Run for Discard {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        let tag = match self {
            Discard::All => {
                session.forbid_transaction("DISCARD ALL")?;
                session.statements.clear();
                session.portals.clear();
                session.resources.sequences.discard();
                session.resources.functions.discard();
                session.resources.advisory.unlock_all();
                if !session.resources.listening.channels().is_empty() {
                    let (notes, memory) = session.notes()?;
                    notes.unlisten(memory, None)?;
                }
                discard_temporary(session).await?;
                // The reset must commit, or the next rollback would bring the old values back.
                session.ensure_open();
                report_parameters(sink, &session.settings.reset())?;
                session.settings.set_role("session_authorization", None, false);
                "DISCARD ALL"
            }
            Discard::Plans => {
                session.resources.functions.discard();
                "DISCARD PLANS"
            }
            Discard::Sequences => {
                session.resources.sequences.discard();
                "DISCARD SEQUENCES"
            }
            Discard::Temp => {
                discard_temporary(session).await?;
                "DISCARD TEMP"
            }
        };
        Ok(tag.into())
    }
}
