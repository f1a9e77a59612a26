//! FOR loops over integers, rows and arrays.

use std::sync::Arc;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Array, Datum};

use super::Interpreter;
use super::state::{Control, Items, loop_bound};
use crate::context::routines::nested::Wanted;
use crate::context::routines::paused;
use crate::plan_cache::Shape;
use crate::plpgsql_code::program::{Rows, Source, Target};

/// As in PostgreSQL, a loop over a query fetches this many rows at first, and then each time.
const FIRST_ROWS: usize = 10;
const LATER_ROWS: usize = 50;

impl Interpreter<'_, '_> {
    /// Starts FOR … IN from .. to.
    pub(super) async fn begin_count(
        &mut self,
        [from, to]: &[Source; 2],
        by: Option<&Source>,
        is_reverse: bool,
    ) -> SqlResult<()> {
        let from = loop_bound(self.integer(from).await?, "lower bound")?;
        let to = loop_bound(self.integer(to).await?, "upper bound")?;
        let by = match by {
            Some(by) => loop_bound(self.integer(by).await?, "BY value")?,
            None => 1,
        };
        self.state.begin_count([from, to, by], is_reverse)
    }

    /// Starts FOR … IN rows.
    pub(super) async fn begin_rows(&mut self, rows: &Rows) -> SqlResult<()> {
        let outcome = self.rows_of(rows, Shape::Plain, Wanted::Fetched).await?.1;
        self.state.controls.push(Control::Loop(Items::Rows(Arc::new(outcome), 0), false));
        Ok(())
    }

    /// Advances the innermost loop, a loop over rows. Returns false at its end.
    pub(super) async fn next_row(&mut self, targets: &[Target]) -> SqlResult<bool> {
        let Some(Control::Loop(Items::Rows(outcome, next), was_run)) =
            self.state.controls.last_mut()
        else {
            return Err(SqlError::internal("expected a loop over rows"));
        };
        let outcome = outcome.clone();
        let index = *next;
        let row = match &outcome.rest {
            None => outcome.rows.get(index).cloned(),
            Some(rest) => {
                let later = (index + 1).saturating_sub(FIRST_ROWS).next_multiple_of(LATER_ROWS);
                // Code that may commit does not fetch ahead.
                let wanted = if self.may_end_transaction { index + 1 } else { FIRST_ROWS + later };
                paused::read(self.cx, rest, wanted).await?;
                rest.lock().rows.get(index).cloned()
            }
        };
        let has_row = row.is_some();
        (*next, *was_run) = (index + 1, *was_run || has_row);
        // A query without rows sets the targets to NULL.
        if has_row || index == 0 {
            self.put(targets, outcome.columns(), row).await?;
        }
        Ok(has_row)
    }

    /// Starts FOREACH.
    pub(super) async fn begin_elements(&mut self, array: &Source, slice: usize) -> SqlResult<()> {
        let (array, ty) = self.value(array, None).await?;
        let element = ty.element();
        let (Datum::Array(array), Some(element)) = (array, element) else {
            let text = match element {
                Some(_) => "FOREACH expression must not be null",
                None => "FOREACH expression must yield an array, not type ",
            };
            let ty = if element.is_some() { String::new() } else { ty.name() };
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, format!("{text}{ty}")));
        };
        let mut dimensions = array.dimensions(1).into_owned();
        let Some(outer) = dimensions.len().checked_sub(slice) else {
            let text = format!(
                "slice dimension ({slice}) is out of the valid range 0..{}",
                dimensions.len()
            );
            return Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, text));
        };
        let item = if slice == 0 { element } else { ty };
        let items = Items::Elements(array, item, dimensions.split_off(outer), 0);
        self.state.controls.push(Control::Loop(items, false));
        Ok(())
    }

    /// Advances the innermost loop, a FOREACH. Returns false at its end.
    pub(super) async fn next_element(&mut self, targets: &[Target]) -> SqlResult<bool> {
        let Some(Control::Loop(Items::Elements(array, ty, slice, next), was_run)) =
            self.state.controls.last_mut()
        else {
            return Err(SqlError::internal("expected a loop over an array"));
        };
        let size: usize = slice.iter().map(|dimension| dimension.len as usize).product();
        let value = match array.get(*next..*next + size) {
            None | Some([]) => return Ok(false),
            Some([only]) if slice.is_empty() => only.clone(),
            Some(values) => Datum::Array(Array::shaped(values.to_vec(), slice.clone())?),
        };
        (*next, *was_run) = (*next + size, true);
        let ty = *ty;
        self.put_value(targets, value, ty).await.map(|()| true)
    }
}
