//! OPEN, FETCH, MOVE, CLOSE and loops over a cursor.

use std::sync::Arc;

use sql_parse::FetchDirection;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType, tid};

use super::Interpreter;
use super::state::{Control, CursorLoop, Items};
use crate::context::routines::nested::{Outcome, Wanted};
use crate::context::routines::paused;
use crate::cursors::{CursorRows, Rest};
use crate::plan_cache::Shape;
use crate::plpgsql_code::program::{Cursor, Direction, Rows, Source, Target};

impl Interpreter<'_, '_> {
    /// Returns the cursor name that the variable in `slot` holds.
    fn cursor_name(&mut self, slot: usize, variable: &str) -> SqlResult<Option<String>> {
        match (self.state.variables.types()[slot], self.state.variables.get(slot)) {
            (SqlType::Refcursor, Datum::Text(name)) => Ok(Some(name.to_string())),
            (SqlType::Refcursor, _) => Ok(None),
            _ => {
                let text = format!("variable \"{variable}\" must be of type cursor or refcursor");
                Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text))
            }
        }
    }

    fn open_cursor_name(&mut self, slot: usize, variable: &str) -> SqlResult<String> {
        self.cursor_name(slot, variable)?.ok_or_else(|| {
            let text = format!("cursor variable \"{variable}\" is null");
            SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text)
        })
    }

    /// Runs the query of the bound cursor in `slot`.
    pub(super) async fn bound_rows(
        &mut self,
        cursor: &Cursor,
        slot: usize,
        arguments: &[Source],
        wanted: Wanted,
    ) -> SqlResult<Outcome> {
        for ((ty, argument), slot) in cursor.types.iter().zip(arguments).zip(slot + 1..) {
            let ty = self.type_of(ty).await?;
            let value = self.value(argument, Some(ty)).await?.0;
            self.state.variables.replace(slot, value)?;
            self.state.variables.set_type(slot, ty);
        }
        self.query(&cursor.query, Shape::WithKeys, wanted).await
    }

    pub(super) async fn open(
        &mut self,
        cursor: &Target,
        rows: &Rows,
        scrolls: bool,
    ) -> SqlResult<()> {
        match self.start_cursor(cursor, rows, scrolls).await? {
            Some(rest) => Box::pin(paused::resolve_rest(self.cx, &rest)).await,
            None => Ok(()),
        }
    }

    /// Opens a cursor. Returns its query if that is paused.
    async fn start_cursor(
        &mut self,
        cursor: &Target,
        rows: &Rows,
        scrolls: bool,
    ) -> SqlResult<Option<Arc<Rest>>> {
        let variable = &cursor.variable;
        let name = self.cursor_name(variable.slot, &variable.name)?;
        let scrolls = scrolls && variable.cursor.as_ref().is_none_or(|it| it.written.scrolls);
        let (text, Outcome { plan, rows, held, rest, .. }) =
            self.rows_of(rows, Shape::WithKeys, Wanted::Fetched).await?;
        let plan = plan.filter(|plan| !plan.columns.is_empty()).ok_or_else(|| {
            let text = "cannot open a statement without result rows as cursor";
            SqlError::new(SqlState::INVALID_CURSOR_DEFINITION, text)
        })?;
        let result = CursorRows {
            text: text.to_string(),
            columns: plan.columns.clone(),
            source: plan.cursor_source.clone(),
            rows: Arc::new(rows.into()),
            rest: rest.clone(),
            scrolls,
            held: Some(held),
            ..CursorRows::default()
        };
        let is_named = name.is_some();
        let memory = &self.cx.session.engine.memory;
        let name = self.cx.open.call_state.lock().cursors.add(name, result, memory)?;
        if !is_named {
            self.store(cursor, Datum::text(name)).await?;
        }
        Ok(rest)
    }

    pub(super) async fn fetch(
        &mut self,
        direction: &Direction,
        cursor: &Target,
        targets: &[Target],
    ) -> SqlResult<()> {
        let direction = match direction {
            Direction::Fixed(direction) => *direction,
            Direction::Counted(count, make) => {
                make(self.integer(count).await?.as_i64().ok_or_else(|| {
                    let text = "relative or absolute cursor position is null";
                    SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text)
                })?)
            }
        };
        let name = self.open_cursor_name(cursor.variable.slot, &cursor.variable.name)?;
        let count = self.advance(&name, direction, targets).await?;
        self.set_row_count(count as u64);
        Ok(())
    }

    /// Moves a cursor, assigns the first fetched row to `targets`, and returns the row count.
    async fn advance(
        &mut self,
        name: &str,
        direction: FetchDirection,
        targets: &[Target],
    ) -> SqlResult<usize> {
        self.prepare_fetch(name, direction).await?;
        let (fetched, result) = {
            let mut state = self.cx.open.call_state.lock();
            let cursor = state.cursors.get(name)?;
            if cursor.result.converts_xmin && !targets.is_empty() {
                return Err(tid::xmin_refused(tid::KEEPING_XMIN));
            }
            (cursor.fetch(direction)?, cursor.result.clone())
        };
        self.put(targets, &result.columns, fetched.first().and_then(|at| result.row(*at))).await?;
        Ok(fetched.len())
    }

    /// Computes the rows that a fetch from a paused query needs.
    async fn prepare_fetch(&mut self, name: &str, direction: FetchDirection) -> SqlResult<()> {
        let needed = self.cx.open.call_state.lock().cursors.get(name)?.needs(direction);
        match needed {
            Some((rest, rows)) => paused::read(self.cx, &rest, rows).await,
            None => Ok(()),
        }
    }

    /// Closes the cursor that the variable in `slot` names.
    pub(super) fn close(&mut self, slot: usize, variable: &str) -> SqlResult<()> {
        let name = self.open_cursor_name(slot, variable)?;
        self.cx.open.call_state.lock().cursors.close(&name)
    }

    /// Starts a loop over a bound cursor. If it `declares` a record, that is its variable.
    pub(super) async fn begin_cursor_loop(
        &mut self,
        cursor: &Target,
        rows: &Rows,
        declares: bool,
    ) -> SqlResult<()> {
        let slot = cursor.variable.slot;
        let variable = cursor.variable.name.clone();
        let value = self.state.variables.get(slot).clone();
        // A recursive call finds the cursor's name in use by its caller's loop.
        let name = self.cursor_name(slot, &variable)?;
        if name.is_some_and(|name| self.cx.open.call_state.lock().cursors.get(&name).is_ok()) {
            self.state.variables.replace(slot, Datum::Null)?;
        }
        self.start_cursor(cursor, rows, true).await?;
        let items = Items::Cursor(Box::new(CursorLoop { slot, variable, value, saved: None }));
        self.state.controls.push(Control::Loop(items, false));
        if declares {
            self.state.variables.push(SqlType::Text, Datum::Null);
        }
        Ok(())
    }

    /// Advances the innermost loop, a loop over a cursor. Returns false at its end.
    pub(super) async fn next_fetched(&mut self, targets: &[Target]) -> SqlResult<bool> {
        let Some(Control::Loop(Items::Cursor(own), _)) = self.state.controls.last() else {
            return Err(SqlError::internal("expected a loop over a cursor"));
        };
        let slot = own.slot;
        let variable = own.variable.clone();
        let name = self.open_cursor_name(slot, &variable)?;
        let has_row = self.advance(&name, FetchDirection::Relative(1), targets).await? > 0;
        if let Some(Control::Loop(_, was_run)) = self.state.controls.last_mut() {
            *was_run |= has_row;
        }
        Ok(has_row)
    }

    pub(super) fn end_cursor_loop(&mut self, own: CursorLoop) -> SqlResult<()> {
        self.close(own.slot, &own.variable)?;
        self.state.variables.replace(own.slot, own.value)
    }

    /// Completes and closes a loop's cursor, whose query ends with its transaction.
    pub(super) async fn save_cursor(&mut self, own: &mut CursorLoop) -> SqlResult<()> {
        let name = self.open_cursor_name(own.slot, &own.variable)?;
        self.prepare_fetch(&name, FetchDirection::All).await?;
        let cursor = self.cx.open.call_state.lock().cursors.get(&name)?.clone();
        own.saved = Some((name, cursor));
        self.close(own.slot, &own.variable)
    }
}
