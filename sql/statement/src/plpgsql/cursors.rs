//! OPEN, FETCH, MOVE, CLOSE and loops over a cursor.

use std::sync::Arc;

use sql_parse::FetchDirection;
use sql_parse::procedural::{
    Argument, BoundCursor, Destination, Direction, PathItem, Rows, Step, target_path,
};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::loops::{LoopControl, turn};
use super::procedure::{CursorLoop, Position};
use super::values::{Variable, unknown_variable};
use super::{Flow, Interpreter};
use crate::context::nested::{Outcome, Wanted};
use crate::context::paused;
use crate::cursors::{CursorRows, Rest};
use crate::plan_cache::Shape;

pub(super) fn not_bound() -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, "cursor FOR loop must use a bound cursor variable")
}

/// Returns the argument expressions in the order of the cursor's parameters.
pub(super) fn in_order<'a>(
    name: &str,
    cursor: &BoundCursor,
    arguments: &'a [Argument],
) -> SqlResult<Vec<&'a str>> {
    let wrong = |text: String| SqlError::new(SqlState::SYNTAX_ERROR, text);
    let mut ordered = vec![None; cursor.parameters.len()];
    for (position, (named, value)) in arguments.iter().enumerate() {
        let at = match named {
            None => position,
            Some(named) => {
                cursor.parameters.iter().position(|(known, _)| known == named).ok_or_else(|| {
                    wrong(format!("cursor \"{name}\" has no argument named \"{named}\""))
                })?
            }
        };
        let place = ordered
            .get_mut(at)
            .ok_or_else(|| wrong(format!("too many arguments for cursor \"{name}\"")))?;
        if place.replace(value.as_str()).is_some() {
            let what = format!("parameter \"{}\" of cursor \"{name}\"", cursor.parameters[at].0);
            return Err(wrong(format!("value for {what} specified more than once")));
        }
    }
    let ordered: Option<_> = ordered.into_iter().collect();
    ordered.ok_or_else(|| wrong(format!("not enough arguments for cursor \"{name}\"")))
}

impl Interpreter<'_, '_> {
    /// Returns the cursor name that a variable holds.
    fn cursor_name(&self, variable: &str) -> SqlResult<Option<String>> {
        match &self.variables[self.place_of(variable)?.variable] {
            Variable { ty: SqlType::Refcursor, value: Datum::Text(name), .. } => {
                Ok(Some(name.to_string()))
            }
            Variable { ty: SqlType::Refcursor, .. } => Ok(None),
            _ => {
                let text = format!("variable \"{variable}\" must be of type cursor or refcursor");
                Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text))
            }
        }
    }

    fn open_cursor_name(&self, variable: &str) -> SqlResult<String> {
        self.cursor_name(variable)?.ok_or_else(|| {
            let text = format!("cursor variable \"{variable}\" is null");
            SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text)
        })
    }

    /// Runs the query of a bound cursor, in the scope of its declaration.
    pub(super) async fn bound_rows(
        &mut self,
        variable: &str,
        arguments: &[Argument],
        wanted: Wanted,
    ) -> SqlResult<(String, Outcome)> {
        let at = self.place_of(variable)?.variable;
        let cursor = self.variables[at].cursor.clone().ok_or_else(not_bound)?;
        let mut parameters = Vec::new();
        for ((name, ty), value) in
            cursor.parameters.iter().zip(in_order(variable, &cursor, arguments)?)
        {
            let ty = self.type_of(ty).await?;
            parameters.push(Variable::new(name, ty, self.value(value, Some(ty)).await?.0));
        }
        self.label.clone_from(&self.variables[at].name);
        let later = self.variables.split_off(at);
        self.declare_all(parameters);
        let outcome = self.query(&cursor.query, Shape::WithKeys, wanted).await;
        self.variables.splice(at.., later);
        self.rename();
        Ok((cursor.query, outcome?))
    }

    pub(super) async fn open(
        &mut self,
        variable: &str,
        rows: &Rows,
        scrolls: bool,
    ) -> SqlResult<()> {
        match self.start_cursor(variable, rows, scrolls).await? {
            Some(rest) => Box::pin(paused::resolve_rest(self.cx, &rest)).await,
            None => Ok(()),
        }
    }

    /// Opens a cursor. Returns its query if that is paused.
    async fn start_cursor(
        &mut self,
        variable: &str,
        rows: &Rows,
        scrolls: bool,
    ) -> SqlResult<Option<Arc<Rest>>> {
        let (name, place) = (self.cursor_name(variable)?, self.place_of(variable)?);
        let bound = self.variables[place.variable].cursor.as_ref();
        let scrolls = scrolls && bound.is_none_or(|cursor| cursor.scrolls);
        let (text, Outcome { plan, rows, held, rest, .. }) =
            self.rows_of(rows, Shape::WithKeys, Wanted::Fetched).await?;
        let plan = plan.filter(|plan| !plan.columns.is_empty()).ok_or_else(|| {
            let text = "cannot open a statement without result rows as cursor";
            SqlError::new(SqlState::INVALID_CURSOR_DEFINITION, text)
        })?;
        let result = CursorRows {
            text,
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
            self.store(place, Datum::text(name), SqlType::Refcursor).await?;
        }
        Ok(rest)
    }

    async fn distance(&mut self, text: &str) -> SqlResult<i64> {
        self.value(text, Some(SqlType::Int4)).await?.0.as_i64().ok_or_else(|| {
            let text = "relative or absolute cursor position is null";
            SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text)
        })
    }

    pub(super) async fn fetch(
        &mut self,
        direction: &Direction,
        variable: &str,
        into: Option<&Destination>,
    ) -> SqlResult<()> {
        let direction = match direction {
            Direction::Fixed(direction) => *direction,
            Direction::Absolute(text) => FetchDirection::Absolute(self.distance(text).await?),
            Direction::Relative(text) => FetchDirection::RelativeRow(self.distance(text).await?),
            Direction::Forward(text) => FetchDirection::Relative(self.distance(text).await?),
            Direction::Backward(text) => FetchDirection::Relative(-self.distance(text).await?),
        };
        let targets = into.map_or(&[][..], |into| &into.targets);
        let count = self.advance(variable, direction, targets).await?;
        self.set_row_count(count as u64)
    }

    /// Moves a cursor, assigns the first fetched row to `targets`, and returns the row count.
    async fn advance(
        &mut self,
        variable: &str,
        direction: FetchDirection,
        targets: &[String],
    ) -> SqlResult<usize> {
        let name = self.open_cursor_name(variable)?;
        self.prepare_fetch(&name, direction).await?;
        let (fetched, result) = {
            let mut state = self.cx.open.call_state.lock();
            let cursor = state.cursors.get(&name)?;
            (cursor.fetch(direction)?, cursor.result.clone())
        };
        let columns: Vec<_> =
            result.columns.iter().map(|column| (column.name.clone(), column.ty)).collect();
        self.put(targets, &columns, fetched.first().and_then(|at| result.row(*at))).await?;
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

    pub(super) fn close(&mut self, variable: &str) -> SqlResult<()> {
        let name = self.open_cursor_name(variable)?;
        self.cx.open.call_state.lock().cursors.close(&name)
    }

    /// FOR over a bound cursor. The loop declares its record variable.
    pub(super) async fn each_of_cursor(
        &mut self,
        label: Option<&str>,
        targets: &[String],
        variable: &str,
        rows: &Rows,
        steps: &[Step],
    ) -> SqlResult<Flow> {
        let (at, before, name) = match self.resuming.pop() {
            Some(Position::Cursor(CursorLoop { variable, before, value, name, cursor })) => {
                self.cx.open.call_state.lock().cursors.restore(name, cursor);
                (variable, before, value)
            }
            _ => {
                let at = self.place_of(variable)?.variable;
                let (before, name) = (self.variables.len(), self.variables[at].value.clone());
                // A recursive call finds the cursor's name in use by its caller's loop.
                if self
                    .cursor_name(variable)?
                    .is_some_and(|name| self.cx.open.call_state.lock().cursors.get(&name).is_ok())
                {
                    self.variables[at].value = Datum::Null;
                }
                self.start_cursor(variable, rows, true).await?;
                if let [target] = targets {
                    let Some(PathItem::Name(record)) = target_path(target)?.pop() else {
                        return Err(unknown_variable(target));
                    };
                    self.label = label.unwrap_or_default().to_owned();
                    self.declare(Variable::record(&record))?;
                }
                (at, before, name)
            }
        };
        let (mut was_run, mut ended) = (false, Flow::Next);
        while !self.resuming.is_empty()
            || self.advance(variable, FetchDirection::Relative(1), targets).await? > 0
        {
            was_run = true;
            if let LoopControl::Over(flow) = turn(self.steps(steps).await?, label) {
                ended = flow;
                break;
            }
        }
        self.forget(before);
        if let Flow::Suspend(checkpoint) = &mut ended {
            let (value, name) = (name.clone(), self.open_cursor_name(variable)?);
            // The query ends with its transaction.
            self.prepare_fetch(&name, FetchDirection::All).await?;
            let cursor = self.cx.open.call_state.lock().cursors.get(&name)?.clone();
            checkpoint.path.push(Position::Cursor(CursorLoop {
                variable: at,
                before,
                value,
                name,
                cursor,
            }));
        }
        self.close(variable)?;
        self.variables[at].value = name;
        self.set_found(was_run)?;
        Ok(ended)
    }
}
