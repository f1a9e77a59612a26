//! DECLARE, FETCH and MOVE, and cursor handling on writes, rollbacks and commits.
//!
//! A cursor returns the rows as of its declaration. It reads lazily, but buffers the rest before
//! the transaction writes ([`Session::read_ahead`]) or, WITH HOLD, commits. A cursor that
//! locks rows or has other side effects is paused instead of buffered. A session's cursors share
//! one buffer limit ([`MAX_KEPT_BYTES`]). A cursor that exceeds it fails with 53200 after its
//! buffered rows.
//!
//! [`MAX_KEPT_BYTES`]: super::row_buffer::MAX_KEPT_BYTES

pub(crate) mod plpgsql;

use std::sync::Arc;

use sql_parse::{DeclareCursor, FetchDirection, Statement};
use sql_planner::bind;
use sql_statement::context::routines::paused;
use sql_statement::context::transaction::State;
use sql_statement::plan_cache::Shape;
use sql_statement::sinks::RowDisplay;
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::portal::{self, Portal};
use super::row_buffer::Scroll;
use super::{Mode, ResultSink, Session};

/// Rows read ahead at a time.
const BATCH_ROWS: usize = 1_024;

impl Session {
    /// DECLARE.
    pub(super) async fn declare(
        &mut self,
        declare: &DeclareCursor,
        mode: Mode<'_>,
    ) -> SqlResult<String> {
        let name = &declare.name;
        check_locks(declare)?;
        if !declare.hold {
            self.require_transaction("DECLARE CURSOR")?;
        }
        if self.portals.contains_key(name) {
            let text = format!("cursor \"{name}\" already exists");
            return Err(SqlError::new(SqlState::DUPLICATE_CURSOR, text));
        }
        let query = (*declare.query).clone();
        let mut prepared =
            self.prepare_as(Some(query), mode.types.to_vec(), Shape::WithKeys).await?;
        prepared.returns_keys = true;
        prepared.written = Some(declare.text.clone());
        if prepared.types.len() > mode.params.len() {
            let text = format!("there is no parameter ${}", mode.params.len() + 1);
            return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, text));
        }
        if let Some(Statement::Query(query)) = prepared.statement() {
            let mut cx = self.statement_context()?;
            let plan = portal::plan_of(&mut cx, &prepared, query).await?;
            if plan.ctes.iter().any(sql_plan::Node::is_modification) {
                let text = "DECLARE CURSOR must not contain data-modifying statements in WITH";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
            }
            cx.check_needs(&plan).await?;
            prepared.declared_plan = (!plan.row_security.is_empty()).then_some(plan);
        }
        let mut portal = Portal::new(Arc::new(prepared), mode.params.to_vec());
        portal.scroll = match declare.scroll {
            Some(false) => Scroll::Never,
            None => Scroll::Limited,
            Some(true) => Scroll::Always,
        };
        portal.hold = declare.hold;
        portal.is_binary = declare.binary;
        self.keep_portal(name, portal)?;
        Ok("DECLARE CURSOR".into())
    }

    /// Runs FETCH or MOVE. As in PostgreSQL, the row count covers only the last movement.
    pub(super) async fn fetch_cursor(
        &mut self,
        name: &str,
        direction: FetchDirection,
        only_move: bool,
        sink: &mut dyn ResultSink,
    ) -> SqlResult<String> {
        let verb = if only_move { "MOVE" } else { "FETCH" };
        if let Some(count) =
            plpgsql::fetch_procedural(self, name, direction, only_move, sink).await?
        {
            return Ok(format!("{verb} {count}"));
        }
        let mut portal = self.portals.take(name)?;
        let sink = if only_move {
            None
        } else {
            let columns = portal.prepared.columns.as_deref().unwrap_or_default();
            match portal.is_binary {
                true => sink.binary_columns(columns)?,
                false => sink.columns(columns)?,
            }
            Some(sink)
        };
        let count = self.fetch_from(&mut portal, direction, sink).await?;
        self.portals.insert(name.to_owned(), portal);
        Ok(format!("{verb} {count}"))
    }

    async fn fetch_from(
        &mut self,
        portal: &mut Portal,
        direction: FetchDirection,
        sink: Option<&mut dyn ResultSink>,
    ) -> SqlResult<u64> {
        use FetchDirection as D;
        match direction {
            D::All => self.forward(portal, None, sink).await,
            D::BackwardAll if sink.is_none() => {
                let passed = portal.at.saturating_sub(1);
                portal.go_back_to(0)?;
                Ok(passed)
            }
            D::BackwardAll => portal.backward(u64::MAX, sink),
            D::Relative(0) | D::RelativeRow(0) => portal.present(sink),
            D::Relative(count) if count > 0 => {
                self.forward(portal, Some(count.unsigned_abs()), sink).await
            }
            D::Relative(count) => portal.backward(count.unsigned_abs(), sink),
            D::RelativeRow(count) if count > 0 => {
                self.forward(portal, Some(count.unsigned_abs() - 1), None).await?;
                self.forward(portal, Some(1), sink).await
            }
            D::RelativeRow(count) => {
                portal.backward(count.unsigned_abs() - 1, None)?;
                portal.backward(1, sink)
            }
            D::Absolute(0) => portal.go_back_to(0).map(|()| 0),
            D::Absolute(number) if number > 0 => {
                let before = number.unsigned_abs() - 1;
                if before < portal.at {
                    portal.go_back_to(before)?;
                } else {
                    self.forward(portal, Some(before - portal.at), None).await?;
                }
                self.forward(portal, Some(1), sink).await
            }
            D::Absolute(from_end) => {
                if portal.scroll == Scroll::Never {
                    return Err(forward_only());
                }
                self.forward(portal, None, None).await?;
                portal.backward(from_end.unsigned_abs() - 1, None)?;
                portal.backward(1, sink)
            }
        }
    }

    /// Call before a cursor or portal continues. Its locks may advance the transaction past a change
    /// to the rows that other statements have read meanwhile.
    pub(super) fn resume_cursor(&mut self) {
        // Without a pause, no statement has come between, and the reads are the query's own.
        let is_paused = |portal: &Portal| {
            portal.rest.is_some() || portal.run.as_ref().is_some_and(|it| it.1.view().is_some())
        };
        if let State::Open(open) = &mut self.state
            && self.portals.values().all(|it| !it.is_open_query() || is_paused(it))
        {
            open.txn.forget_statement_reads();
        }
    }

    /// Buffers or pauses open cursors before a write that they must not see. Their errors are deferred to
    /// FETCH. The statement's functions may then use them.
    pub(super) async fn read_ahead(&mut self) -> SqlResult<()> {
        self.read_ahead_except(None).await?;
        plpgsql::lend_cursors(self);
        Ok(())
    }

    /// Like [`Session::read_ahead`], but skips the portal that is about to start.
    pub(super) async fn read_ahead_except(&mut self, but: Option<&str>) -> SqlResult<()> {
        // Most statements run in the unnamed portal, and have no other beside them.
        if but.is_some_and(str::is_empty) && self.portals.keys().all(String::is_empty) {
            return Ok(());
        }
        let open = self.portals.iter().filter(|(name, portal)| {
            portal.is_open_query()
                && portal.rest.is_none()
                && but.is_none_or(|but| but != name.as_str())
        });
        let names: Vec<String> = open.map(|(name, _)| name.clone()).collect();
        for name in names {
            let mut portal = self.portals.take(&name)?;
            let read = Box::pin(self.pause_or_read(&mut portal)).await;
            match read {
                Ok(()) => {}
                Err(error) if error.is_retryable() => return Err(error),
                Err(error) => {
                    portal.run = None;
                    portal.end = Some(Err(error));
                }
            }
            self.portals.insert(name, portal);
        }
        Ok(())
    }

    async fn pause_or_read(&mut self, portal: &mut Portal) -> SqlResult<()> {
        // The start of another portal may already have done it.
        if portal.end.is_some() || portal.rest.is_some() {
            return Ok(());
        }
        self.start_portal(portal).await?;
        // An unnamed portal alone is not lent, so a function's schema change could not complete it.
        let is_lent = !self.portals.keys().all(String::is_empty);
        match &mut portal.run {
            Some((plan, execution)) if is_lent && sql_exec::has_fetch_effects(plan) => {
                let cx = &mut self.statement_context()?;
                paused::pause(cx, plan, execution).await?;
                paused::resolve(cx, execution).await
            }
            _ => self.read_to_end(portal).await,
        }
    }

    async fn read_to_end(&mut self, portal: &mut Portal) -> SqlResult<()> {
        while portal.end.is_none() {
            self.read_more(portal, BATCH_ROWS).await?;
        }
        Ok(())
    }

    /// Buffers the transaction's new WITH HOLD cursors before its commit.
    pub(super) async fn read_held(&mut self) -> SqlResult<()> {
        let fresh = |portal: &Portal| portal.hold && !portal.held && !portal.is_broken();
        let found = self.portals.iter().filter(|(_, portal)| fresh(portal));
        let names: Vec<String> = found.map(|(name, _)| name.clone()).collect();
        for name in names {
            let mut portal = self.portals.take(&name)?;
            Box::pin(self.read_to_end(&mut portal)).await?;
            if let Some(Err(error)) = &portal.end {
                return Err(error.clone());
            }
            portal.run = None;
            self.portals.insert(name, portal);
        }
        Ok(())
    }
}

impl Portal {
    /// Fetches the current row again, if any.
    fn present(&mut self, sink: Option<&mut dyn ResultSink>) -> SqlResult<u64> {
        if self.at == 0 || self.is_past_end() {
            return Ok(0);
        }
        let Some(sink) = sink else { return Ok(1) };
        match self.kept.get(self.at) {
            Some(row) if self.scroll != Scroll::Never => {
                RowDisplay::new(self.prepared.shown()).send(sink, row).map(|()| 1)
            }
            _ => Err(forward_only()),
        }
    }

    /// Fetches up to `count` rows backward, nearest first.
    fn backward(&mut self, count: u64, mut sink: Option<&mut dyn ResultSink>) -> SqlResult<u64> {
        let from = self.at;
        let to = self.at.saturating_sub(count);
        if self.scroll == Scroll::Never {
            return Err(forward_only());
        }
        self.go_back_to(to)?;
        let display = RowDisplay::new(self.prepared.shown());
        let mut given = 0;
        for number in (to.max(1)..from).rev() {
            let row = self.kept.get(number).ok_or_else(forward_only)?;
            given += 1;
            if let Some(sink) = &mut sink {
                display.send(*sink, row)?;
            }
        }
        Ok(given)
    }

    /// Moves back to row `number`, or fails with 55000.
    fn go_back_to(&mut self, number: u64) -> SqlResult<()> {
        // The target row must be buffered; a full rewind needs all rows.
        let is_kept = number > self.kept.before() || self.kept.before() == 0;
        if number < self.at && (self.scroll == Scroll::Never || !is_kept) {
            return Err(forward_only());
        }
        self.at = number;
        Ok(())
    }
}

fn forward_only() -> SqlError {
    let text = "cursor can only scan forward";
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
        .hint("Declare it with SCROLL option to enable backward scan.")
}

/// Fails with 0A000 if the cursor's options exclude its locking clause.
fn check_locks(declare: &DeclareCursor) -> SqlResult<()> {
    let Statement::Query(query) = &declare.query.statement else { return Ok(()) };
    let Some(lock) = bind::first_lock(query) else { return Ok(()) };
    let (what, whose) = if declare.hold {
        (format!("DECLARE CURSOR WITH HOLD ... {lock} is not supported"), "Holdable")
    } else if declare.scroll == Some(true) {
        (format!("DECLARE SCROLL CURSOR ... {lock} is not supported"), "Scrollable")
    } else if declare.insensitive {
        (format!("DECLARE INSENSITIVE CURSOR ... {lock} is not valid"), "Insensitive")
    } else {
        return Ok(());
    };
    let state = if declare.insensitive && !declare.hold && declare.scroll != Some(true) {
        SqlState::INVALID_CURSOR_DEFINITION
    } else {
        SqlState::FEATURE_NOT_SUPPORTED
    };
    Err(SqlError::new(state, what).detail(format!("{whose} cursors must be READ ONLY.")))
}
