//! Static and dynamic SQL statements in PL/pgSQL.

use std::sync::Arc;

use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_parse::{Control, QueryKind, Script, Statement};
use sql_plan::Plan;
use sql_planner::bind::Arguments;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::extra_checks::ExtraCheck;
use super::{Interpreter, pace, procedure};
use crate::call_state::Location;
use crate::context::routines::check_quotes;
use crate::context::routines::nested::{self, Outcome, Wanted};
use crate::plan_cache::Shape;
use crate::plpgsql_code::program::{Destination, Rows, Source, Sql};

/// Cost of parsing and binding a text, relative to scanning it.
const PARSE_WORK: usize = 64;

fn more_than_one_row() -> SqlError {
    let error = SqlError::new(SqlState::new("P0003"), "query returned more than one row");
    error.hint("Make sure the query returns a single row, or use LIMIT 1.")
}

impl Interpreter<'_, '_> {
    /// Runs a static statement, which appears in the context of errors.
    pub(super) async fn query(
        &mut self,
        source: &Source,
        shape: Shape,
        wanted: Wanted,
    ) -> SqlResult<Outcome> {
        let frame = self.cx.open.call_state.push(Location::Statement(source.text.clone()));
        self.run_source(source, shape, wanted).await.map_err(|error| frame.locate(error))
    }

    /// Runs a static statement, with or without INTO.
    pub(super) async fn sql(&mut self, sql: &Sql) -> SqlResult<()> {
        let source = &sql.source;
        let into = sql.into.as_ref();
        let kind = match self.instance.bindings.sites[source.site].kind {
            Some(kind) => Some(kind),
            None => match &self.parsed(&source.text)?.statement {
                Statement::Query(query) => Some(query.kind),
                Statement::Control(Control::SetTransaction(set))
                    if !set.session && set.as_of.is_none() =>
                {
                    return Box::pin(procedure::set_modes(self, &set.modes)).await;
                }
                _ => None,
            },
        };
        let is_select = kind == Some(QueryKind::Select);
        let takes_first = is_select && into.is_some_and(|into| !into.is_strict);
        let check = takes_first.then(|| ExtraCheck::find(self.cx, "too_many_rows")).flatten();
        let wanted = match into {
            Some(_) if takes_first && check.is_none() => Wanted::First(1),
            None if kind != Some(QueryKind::Call) => Wanted::Count,
            _ => Wanted::First(2),
        };
        let mut outcome = self.query(source, Shape::Plain, wanted).await?;
        if let Some(check) = check
            && outcome.rows.len() > 1
        {
            check.report(self.cx, more_than_one_row())?;
            outcome.rows.truncate(1);
        }
        if kind == Some(QueryKind::Call) && into.is_none() {
            let (Some(plan), Some(row)) = (&outcome.plan, outcome.rows.first()) else {
                return Ok(());
            };
            let routine = Box::pin(procedure::routine_of(self.cx, plan)).await?;
            let routine = routine.ok_or_else(|| SqlError::internal("CALL without a procedure"))?;
            return Box::pin(self.assign_outputs(sql, &routine, plan, row.clone())).await;
        }
        if is_select && into.is_none() {
            let text = "query has no destination for result data";
            let hint = "If you want to discard the results of a SELECT, use PERFORM instead.";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).hint(hint));
        }
        if outcome.rows.len() > 1 {
            return Err(more_than_one_row());
        }
        self.count = outcome.count;
        if kind.is_some() {
            self.state.set_found(outcome.count > 0);
        }
        self.take(outcome, into).await
    }

    /// Assigns the output parameters of a procedure to the variables that were its arguments.
    pub(super) async fn assign_outputs(
        &mut self,
        sql: &Sql,
        routine: &RoutineDescriptor,
        plan: &Plan,
        row: Vec<Datum>,
    ) -> SqlResult<()> {
        let arguments = &sql.arguments;
        let outputs = routine
            .parameters
            .iter()
            .enumerate()
            .filter(|(_, parameter)| parameter.mode.is_output());
        for ((at, parameter), (value, column)) in outputs.zip(row.into_iter().zip(&plan.columns)) {
            let positional = arguments.get(at).filter(|(name, _)| name.is_none());
            let named =
                || arguments.iter().find(|(name, _)| name.as_ref() == Some(&parameter.name));
            let Some((_, Some(target))) = positional.or_else(named) else {
                let text = format!(
                    "procedure parameter \"{}\" is an output parameter but corresponding argument \
                     is not writable",
                    parameter.name
                );
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
            };
            self.put_value(std::slice::from_ref(target), value, column.ty).await?;
        }
        Ok(())
    }

    /// Assigns the first row to the targets of INTO.
    async fn take(&mut self, mut outcome: Outcome, into: Option<&Destination>) -> SqlResult<()> {
        let Some(into) = into else { return Ok(()) };
        match outcome.rows.len() {
            0 if outcome.columns().is_empty() => {
                let text = "INTO used with a command that cannot return data";
                Err(SqlError::new(SqlState::SYNTAX_ERROR, text))
            }
            0 if into.is_strict => {
                Err(SqlError::new(SqlState::new("P0002"), "query returned no rows"))
            }
            2.. if into.is_strict => Err(SqlError { hint: None, ..more_than_one_row() }),
            _ => {
                let row = outcome.rows.first_mut().map(std::mem::take);
                self.put(&into.targets, outcome.columns(), row).await
            }
        }
    }

    /// EXECUTE.
    pub(super) async fn execute(
        &mut self,
        text: &Source,
        using: &[Source],
        into: Option<&Destination>,
    ) -> SqlResult<()> {
        let wanted = if into.is_some() { Wanted::All } else { Wanted::Count };
        let outcome = self.dynamic(text, using, Shape::Plain, wanted).await?.1;
        self.follow_changes().await?;
        self.count = outcome.count;
        self.take(outcome, into).await
    }

    /// Runs the statements of a string, and returns the string and the last outcome. They see the
    /// USING parameters and the transition tables, but no variables.
    async fn dynamic(
        &mut self,
        text: &Source,
        using: &[Source],
        shape: Shape,
        wanted: Wanted,
    ) -> SqlResult<(Arc<str>, Outcome)> {
        let Some(text) = self.text_of(text).await? else {
            let text = "query string argument of EXECUTE is null";
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text));
        };
        let mut types = Vec::new();
        let mut params = Vec::new();
        let mut tables = Vec::new();
        for value in using {
            let (value, ty) = self.value(value, None).await?;
            types.push(ty);
            params.push(value);
        }
        let provided = self.instance.program.variables.iter().take(self.instance.program.provided);
        for table in provided.filter(|variable| variable.is_table) {
            tables.push((table.name.clone(), params.len()));
            types.push(self.state.variables.types()[table.slot]);
            params.push(self.state.variables.get(table.slot).clone());
        }
        let text: Arc<str> = text.into();
        self.cx.session.interrupt.spend_bytes(text.len().saturating_mul(PARSE_WORK))?;
        check_quotes(self.cx, &text)?;
        let statements = Script::read(&text, &self.cx.memory())?;
        let frame = self.cx.open.call_state.push(Location::Statement(text.clone()));
        let mut cx = self.cx.as_role(None);
        let names = vec![String::new(); params.len()];
        cx.arguments = Some(Arc::new(Arguments { names, tables, ..Arguments::default() }));
        let held = cx.memory().reserve();
        let mut last = Outcome::of_utility(Vec::new(), Vec::new(), held);
        let mut statements = statements.peekable();
        while let Some(statement) = statements.next() {
            let statement = statement?;
            // Nothing fetches the rows of an earlier statement.
            let wanted = if statements.peek().is_some() { Wanted::Count } else { wanted };
            pace(cx.session.interrupt).await?;
            let done = nested::run(&mut cx, &statement, shape.clone(), (&types, &params), wanted);
            last = Box::pin(done).await.map_err(|error| frame.locate(error))?;
        }
        Ok((text, last))
    }

    /// Returns the query text and the rows of a loop, a cursor or RETURN QUERY.
    pub(super) async fn rows_of(
        &mut self,
        rows: &Rows,
        shape: Shape,
        wanted: Wanted,
    ) -> SqlResult<(Arc<str>, Outcome)> {
        match rows {
            Rows::Query(query) => Ok((query.text.clone(), self.query(query, shape, wanted).await?)),
            Rows::Execute(text, using) => Box::pin(self.dynamic(text, using, shape, wanted)).await,
            Rows::Cursor(cursor, slot, arguments) => {
                let outcome = Box::pin(self.bound_rows(cursor, *slot, arguments, wanted)).await?;
                Ok((cursor.query.text.clone(), outcome))
            }
        }
    }
}
