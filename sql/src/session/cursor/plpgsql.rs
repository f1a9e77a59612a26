//! Gives the client access to cursors that PL/pgSQL has opened, and PL/pgSQL to the client's.
//!
//! The rows of the former stay with the transaction, where later function calls can fetch them too. Each cursor
//! has an empty portal of the same name, which serves Describe, CLOSE and `pg_cursors`.

use std::sync::Arc;

use sql_parse::{FetchDirection, Statement};
use sql_statement::context::routines::paused;
use sql_statement::context::transaction::State;
use sql_statement::cursors::{CursorRows, PausedQuery};
use sql_statement::sinks::RowDisplay;
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::session::portal::{Portal, Prepared};
use crate::session::row_buffer::Scroll;
use crate::session::{ResultSink, Session};

/// Lets the running statement's functions use the client's cursors that are buffered or paused.
pub(crate) fn lend_cursors(session: &mut Session) {
    if session.portals.keys().all(String::is_empty) {
        return;
    }
    let State::Open(open) = &session.state else { return };
    for portal in session.portals.values_mut().filter(|portal| portal.end.is_none()) {
        if let Some((plan, execution)) = portal.run.take_if(|(_, run)| run.view().is_some()) {
            let execution = *execution;
            let settings = Box::new(session.settings.clone());
            let query = PausedQuery { plan, execution, params: portal.params.clone(), settings };
            portal.rest = Some(open.call_state.lock().cursors.pause(query, &session.engine.memory));
        }
    }
    let cursors = session.portals.iter().filter_map(|(name, portal)| {
        let is_query = matches!(portal.prepared.statement(), Some(Statement::Query(_)));
        if !is_query || name.is_empty() || portal.end.is_none() && portal.rest.is_none() {
            return None;
        }
        // As in a client's WHERE CURRENT OF, a cursor of an earlier transaction finds no row.
        let source = portal.source.clone().filter(|_| !portal.held);
        let rows = CursorRows {
            columns: portal.prepared.shown().to_vec(),
            source,
            converts_xmin: portal.converts_xmin,
            rows: portal.kept.shared(),
            discarded: portal.kept.before(),
            saved_key: portal.key.clone(),
            rest: portal.rest.clone(),
            error: portal.end.clone().and_then(Result::err),
            scrolls: portal.scroll != Scroll::Never,
            ..CursorRows::default()
        };
        Some((name.clone(), rows, portal.at))
    });
    open.call_state.lock().cursors.lend(cursors);
}

impl Portal {
    /// Takes back a paused query that was lent, with the rows that it has computed meanwhile.
    /// Returns false if it was not lent.
    pub(in crate::session) fn reclaim(&mut self) -> bool {
        let Some(rest) = self.rest.take() else { return false };
        let mut state = rest.lock();
        state.rows.drain(..).for_each(|row| self.kept.push(row));
        self.run = state.query.take().map(|query| (query.plan, Box::new(query.execution)));
        // Without the query or its end, a fetch was cancelled.
        let is_lost = self.run.is_none();
        self.end = state.end.clone().or_else(|| {
            let state = SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE;
            is_lost.then(|| Err(SqlError::new(state, "portal cannot be run")))
        });
        true
    }
}

/// Applies the FETCH, MOVE and CLOSE statements of functions to the client's cursors. As in
/// PostgreSQL, an error does not undo them.
pub(crate) fn take_back_cursors(session: &mut Session) {
    if session.portals.keys().all(String::is_empty) {
        return;
    }
    for portal in session.portals.values_mut() {
        portal.reclaim();
    }
    let State::Open(open) = &session.state else { return };
    let changed = open.call_state.lock().cursors.take_back();
    for (name, position) in changed {
        let Some(portal) = session.portals.get_mut(&name) else { continue };
        let is_held = portal.held;
        match position {
            Some(position) => portal.at = position,
            None => drop(session.portals.remove(&name)),
        }
        if is_held {
            // A retry would move the cursor again.
            session.retry.was_alone = false;
            session.forbid_scope_retry();
        }
    }
}

/// Reconciles the portals with the transaction's cursors after a statement.
pub(crate) fn publish_cursors(session: &mut Session) -> SqlResult<()> {
    take_back_cursors(session);
    let State::Open(open) = &session.state else { return Ok(()) };
    let state = open.call_state.clone();
    let cursors = &mut state.lock().cursors;
    if cursors.open.is_empty() && cursors.published.is_empty() {
        return Ok(());
    }
    for (name, old) in std::mem::take(&mut cursors.published) {
        let is_same =
            cursors.open.get(&name).is_some_and(|new| Arc::ptr_eq(&new.result, &old.result));
        let was_closed_by_client = session.portals.remove(&name).is_none();
        if was_closed_by_client && is_same {
            cursors.open.remove(&name);
        }
    }
    for (name, cursor) in &cursors.open {
        if session.portals.contains_key(name) {
            let text = format!("cursor \"{name}\" already in use");
            return Err(SqlError::new(SqlState::DUPLICATE_CURSOR, text));
        }
        let result = &cursor.result;
        let mut prepared = Prepared::new(None, Vec::new(), Some(result.columns.clone()));
        prepared.written = Some(result.text.clone());
        prepared.since = session.running.started;
        let mut portal = Portal::new(Arc::new(prepared), Vec::new());
        portal.scroll = if result.scrolls { Scroll::Always } else { Scroll::Never };
        session.portals.insert(name.clone(), Box::new(portal));
        cursors.published.insert(name.clone(), cursor.clone());
    }
    Ok(())
}

/// Runs FETCH or MOVE and returns the row count, or none if no function opened the cursor.
pub(super) async fn fetch_procedural(
    session: &mut Session,
    name: &str,
    direction: FetchDirection,
    only_move: bool,
    sink: &mut dyn ResultSink,
) -> SqlResult<Option<usize>> {
    let State::Open(open) = &mut session.state else { return Ok(None) };
    let needed = open.call_state.lock().cursors.open.get(name).and_then(|it| it.needs(direction));
    if let Some((rest, rows)) = needed {
        // The query's functions may write.
        session.read_ahead().await?;
        paused::read(&mut session.statement_context()?, &rest, rows).await?;
    }
    let State::Open(open) = &mut session.state else { return Ok(None) };
    let (fetched, result) = match open.call_state.lock().cursors.open.get_mut(name) {
        Some(cursor) => (cursor.fetch(direction)?, cursor.result.clone()),
        None => return Ok(None),
    };
    if !only_move {
        sink.columns(&result.columns)?;
        let display = RowDisplay::new(&result.columns);
        for row in fetched.iter().filter_map(|at| result.row(*at)) {
            display.send(sink, &row)?;
            sink.ready().await?;
        }
    }
    Ok(Some(fetched.len()))
}
