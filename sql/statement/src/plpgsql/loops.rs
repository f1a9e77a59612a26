//! Conditions and loops.

use std::sync::Arc;

use sql_parse::procedural::{Action, Rows, Step};
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Array, Datum, SqlType};

use super::procedure::Position;
use super::values::Variable;
use super::{Flow, Interpreter};
use crate::context::nested::{Outcome, Wanted};
use crate::context::paused;
use crate::plan_cache::Shape;

/// As in PostgreSQL, a loop over a query fetches this many rows at first, and then each time.
const FIRST_ROWS: usize = 10;
const LATER_ROWS: usize = 50;

/// Whether a loop continues after an iteration.
pub(super) enum LoopControl {
    Again,
    Over(Flow),
}

pub(super) fn turn(flow: Flow, label: Option<&str>) -> LoopControl {
    let is_own = |name: &Option<String>| name.as_deref().is_none_or(|name| Some(name) == label);
    match flow {
        Flow::Next => LoopControl::Again,
        Flow::Continue(name) if is_own(&name) => LoopControl::Again,
        Flow::Exit(name) if is_own(&name) => LoopControl::Over(Flow::Next),
        flow => LoopControl::Over(flow),
    }
}

impl Interpreter<'_, '_> {
    /// Evaluates a condition, treating NULL as false.
    pub(super) async fn holds(&mut self, condition: &str) -> SqlResult<bool> {
        Ok(self.value(condition, Some(SqlType::Bool)).await?.0 == Datum::Bool(true))
    }

    pub(super) async fn holds_if(&mut self, condition: Option<&str>) -> SqlResult<bool> {
        match condition {
            Some(condition) => self.holds(condition).await,
            None => Ok(true),
        }
    }

    pub(super) async fn case(
        &mut self,
        value: Option<&str>,
        branches: &[(Vec<String>, Vec<Step>)],
        otherwise: Option<&[Step]>,
    ) -> SqlResult<Flow> {
        let index = match self.resumed_index() {
            Some(index) => index,
            None => self.branch_of(value, branches).await?,
        };
        let Some(steps) = branches.get(index).map(|(_, steps)| steps.as_slice()).or(otherwise)
        else {
            let error = SqlError::new(SqlState::new("20000"), "case not found");
            return Err(error.hint("CASE statement is missing ELSE part."));
        };
        Ok(self.steps(steps).await?.at(|| Position::Index(index)))
    }

    /// Returns the index of the first WHEN that matches, or their number if none does.
    async fn branch_of(
        &mut self,
        value: Option<&str>,
        branches: &[(Vec<String>, Vec<Step>)],
    ) -> SqlResult<usize> {
        /// The internal variable that holds the CASE operand.
        const VALUE: &str = "__Case__Variable__";
        let before = self.variables.len();
        if let Some(value) = value {
            let (value, ty) = self.value(value, None).await?;
            self.declare(Variable::new(VALUE, ty, value))?;
        }
        for (index, (values, _)) in branches.iter().enumerate() {
            for wanted in values {
                let condition = match value {
                    Some(_) => format!("\"{VALUE}\" = ({wanted})"),
                    None => wanted.clone(),
                };
                if self.holds(&condition).await? {
                    self.forget(before);
                    return Ok(index);
                }
            }
        }
        self.forget(before);
        Ok(branches.len())
    }

    /// LOOP, and WHILE.
    pub(super) async fn endless(
        &mut self,
        label: Option<&str>,
        condition: Option<&String>,
        steps: &[Step],
    ) -> SqlResult<Flow> {
        while !self.resuming.is_empty() || self.holds_if(condition.map(String::as_str)).await? {
            self.cx.session.interrupt.spend(1)?;
            if let LoopControl::Over(flow) = turn(self.steps(steps).await?, label) {
                return Ok(flow);
            }
        }
        Ok(Flow::Next)
    }

    /// Evaluates a loop bound or step.
    async fn bound(&mut self, text: &str, what: &str) -> SqlResult<i64> {
        match self.value(text, Some(SqlType::Int4)).await?.0 {
            Datum::Int4(number) => Ok(number.into()),
            _ => {
                let text = format!("{what} of FOR loop cannot be null");
                Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text))
            }
        }
    }

    /// FOR … IN from .. to.
    pub(super) async fn count(&mut self, action: &Action) -> SqlResult<Flow> {
        let Action::Count { label, variable, is_reverse, bounds, step, steps } = action else {
            return Err(SqlError::internal("expected an integer FOR loop"));
        };
        let (from, to, by, before) = match self.resuming.pop() {
            Some(Position::Count { at, to, by, variable }) => (at, to, by, variable),
            _ => {
                let from = self.bound(&bounds[0], "lower bound").await?;
                let to = self.bound(&bounds[1], "upper bound").await?;
                let by = match step {
                    Some(step) => self.bound(step, "BY value").await?,
                    None => 1,
                };
                if by <= 0 {
                    let text = "BY value of FOR loop must be greater than zero";
                    return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
                }
                self.label = label.clone().unwrap_or_default();
                self.declare(Variable::new(variable, SqlType::Int4, Datum::Null))?;
                (from, to, if *is_reverse { -by } else { by }, self.variables.len() - 1)
            }
        };
        let is_within = |at: i64| if *is_reverse { at >= to } else { at <= to };
        let (mut at, mut was_run, mut ended) = (from, false, Flow::Next);
        while is_within(at) {
            was_run = true;
            if self.resuming.is_empty() {
                self.variables[before].value = i32::try_from(at).map_or(Datum::Null, Datum::Int4);
            }
            if let LoopControl::Over(flow) = turn(self.steps(steps).await?, label.as_deref()) {
                ended = flow.at(|| Position::Count { at, to, by, variable: before });
                break;
            }
            at += by;
        }
        self.forget(before);
        self.set_found(was_run)?;
        Ok(ended)
    }

    /// FOR … IN rows.
    pub(super) async fn each(
        &mut self,
        label: Option<&str>,
        targets: &[String],
        rows: &Rows,
        steps: &[Step],
    ) -> SqlResult<Flow> {
        if let Rows::Cursor(cursor, _) = rows {
            return Box::pin(self.each_of_cursor(label, targets, cursor, rows, steps)).await;
        }
        let (outcome, first) = match self.resuming.pop() {
            Some(Position::Row(outcome, index)) => (outcome, index),
            _ => (Arc::new(self.rows_of(rows, Shape::Plain, Wanted::Fetched).await?.1), 0),
        };
        let (mut index, mut was_run, mut ended) = (first, false, Flow::Next);
        while let Some(row) = self.row_of_loop(&outcome, index).await? {
            was_run = true;
            if self.resuming.is_empty() {
                self.put(targets, &outcome.columns, Some(row)).await?;
            }
            if let LoopControl::Over(flow) = turn(self.steps(steps).await?, label) {
                // The query ends with its transaction.
                if let (Flow::Suspend(_), Some(rest)) = (&flow, &outcome.rest) {
                    paused::read(self.cx, rest, usize::MAX).await?;
                }
                ended = flow.at(|| Position::Row(outcome.clone(), index));
                break;
            }
            index += 1;
        }
        if !was_run {
            self.put(targets, &outcome.columns, None).await?;
        }
        self.set_found(was_run)?;
        Ok(ended)
    }

    /// Returns a row of a loop's query, which a paused query computes first.
    async fn row_of_loop(&mut self, outcome: &Outcome, index: usize) -> SqlResult<Option<Row>> {
        let Some(rest) = &outcome.rest else { return Ok(outcome.rows.get(index).cloned()) };
        let wanted = match self.procedure {
            // Code that may commit does not fetch ahead.
            Some(_) => index + 1,
            None => {
                FIRST_ROWS + (index + 1).saturating_sub(FIRST_ROWS).next_multiple_of(LATER_ROWS)
            }
        };
        paused::read(self.cx, rest, wanted).await?;
        Ok(rest.lock().rows.get(index).cloned())
    }

    /// FOREACH.
    pub(super) async fn elements(
        &mut self,
        label: Option<&str>,
        targets: &[String],
        (array, slice): &(String, usize),
        steps: &[Step],
    ) -> SqlResult<Flow> {
        let (operand, first) = match self.resuming.pop() {
            Some(Position::Element(operand, index)) => (operand, index),
            _ => (self.value(array, None).await?, 0),
        };
        let (array, ty) = (&operand.0, operand.1);
        let element = ty.element();
        let (Datum::Array(array), Some(element)) = (array, element) else {
            let text = match element {
                Some(_) => "FOREACH expression must not be null",
                None => "FOREACH expression must yield an array, not type ",
            };
            let ty = if element.is_some() { String::new() } else { ty.name() };
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, format!("{text}{ty}")));
        };
        let mut ended = Flow::Next;
        let dimensions = array.dimensions(1).into_owned();
        let Some(outer) = dimensions.len().checked_sub(*slice) else {
            let text = format!(
                "slice dimension ({slice}) is out of the valid range 0..{}",
                dimensions.len()
            );
            return Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, text));
        };
        let size: usize =
            dimensions[outer..].iter().map(|dimension| dimension.len as usize).product();
        for (index, values) in array.chunks(size.max(1)).enumerate().skip(first) {
            let (value, ty) = match slice {
                0 => (values[0].clone(), element),
                _ => (
                    Datum::Array(Array::shaped(values.to_vec(), dimensions[outer..].to_vec())?),
                    ty,
                ),
            };
            if self.resuming.is_empty() {
                self.put_value(targets, value, ty).await?;
            }
            if let LoopControl::Over(flow) = turn(self.steps(steps).await?, label) {
                ended = flow.at(|| Position::Element(operand.clone(), index));
                break;
            }
        }
        self.set_found(!array.is_empty())?;
        Ok(ended)
    }
}
