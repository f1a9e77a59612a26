//! Static and dynamic SQL statements in PL/pgSQL.

use std::sync::Arc;

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_parse::procedural::{Destination, Rows, call_arguments};
use sql_parse::{Control, Parsed, QueryKind, Script, Statement};
use sql_plan::Plan;
use sql_planner::bind::Arguments;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::extra_checks::ExtraCheck;
use super::{Interpreter, pace, procedure};
use crate::call_state::Location;
use crate::clock_literals::{self, FirstRuns};
use crate::context::nested::{self, Outcome, Wanted};
use crate::context::routines::check_quotes;
use crate::plan_cache::Shape;

/// Cost of parsing and binding a text, relative to scanning it.
const PARSE_WORK: usize = 64;

fn more_than_one_row() -> SqlError {
    let error = SqlError::new(SqlState::new("P0003"), "query returned more than one row");
    error.hint("Make sure the query returns a single row, or use LIMIT 1.")
}

impl Interpreter<'_, '_> {
    /// Returns a parsed statement, from the call's cache or the node's.
    pub(super) fn parsed(&mut self, text: &str) -> SqlResult<Arc<Parsed>> {
        if let Some(known) = self.parsed.get(text) {
            return Ok(known.clone());
        }
        let only = self.cx.session.engine.parsed_statements.get(text, |text| {
            let mut all = sql_parse::parse(text)?;
            let (Some(only), true) = (all.pop(), all.is_empty()) else {
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, "one statement was expected"));
            };
            Ok(only)
        })?;
        let only = self.with_first_time(only)?;
        self.parsed.insert(text.to_owned(), only.clone());
        Ok(only)
    }

    /// Makes literals such as `'now'` stand for the time of the statement's first run in the session.
    fn with_first_time(&self, mut parsed: Arc<Parsed>) -> SqlResult<Arc<Parsed>> {
        // An expression that is only a literal is text, which each execution converts.
        let is_bare =
            parsed.text.strip_prefix("SELECT ").is_some_and(clock_literals::is_bare_literal);
        if !is_bare
            && clock_literals::may_be_in(&parsed.text)
            && let Some(key) = self.clock_key(&parsed)
        {
            clock_literals::fix(Arc::make_mut(&mut parsed), self.first_time(key)?);
        }
        Ok(parsed)
    }

    /// Returns the time of a statement's first run under the search path that is now in effect.
    fn first_time(&self, key: u64) -> SqlResult<i64> {
        let changed = self.cx.open.assignments.current()?;
        let path = &changed.as_deref().unwrap_or(self.cx.session.settings).present().search_path;
        Ok(self.cx.session.resources.first_runs.time_of(key, self.cx.open.started, path))
    }

    /// Returns the key in [`FirstRuns`] of a statement, unless it belongs to a DO block.
    fn clock_key(&self, parsed: &Parsed) -> Option<u64> {
        let (group, oid) = self.function?;
        let version = self.cx.open.catalog.known_by_id(TableId(group)).map(|group| group.version);
        Some(FirstRuns::key((oid, version, &parsed.text)))
    }

    /// Returns the key of a statement whose literals stand for the time of its first run.
    fn fixed_clock_key(&self, parsed: &Parsed) -> Option<u64> {
        let Statement::Query(query) = &parsed.statement else { return None };
        query.source_map.literal_time.and_then(|_| self.clock_key(parsed))
    }

    /// Like [`Self::parsed`], but reads the literals again if the search path or a table of the
    /// statement has changed.
    pub(super) async fn current(&mut self, text: &str) -> SqlResult<Arc<Parsed>> {
        let parsed = self.parsed(text)?;
        let Some(key) = self.fixed_clock_key(&parsed) else { return Ok(parsed) };
        let time = self.first_time(key)?;
        if matches!(&parsed.statement, Statement::Query(it) if it.source_map.literal_time != Some(time))
        {
            self.parsed.remove(text);
            return self.parsed(text);
        }
        let tables = self.cx.session.resources.first_runs.tables_of(key);
        for (id, version) in tables {
            if id.0 < FIRST_USER_OID {
                continue;
            }
            let open = &mut *self.cx.open;
            let table = Box::pin(open.catalog.descriptor_by_id(&mut open.txn, id)).await?;
            if table.is_none_or(|table| table.version != version) {
                self.cx.session.resources.first_runs.forget(key);
                self.parsed.remove(text);
                return self.parsed(text);
            }
        }
        Ok(parsed)
    }

    /// Runs a static statement, which appears in the context of errors.
    pub(super) async fn query(
        &mut self,
        text: &str,
        shape: Shape,
        wanted: Wanted,
    ) -> SqlResult<Outcome> {
        let parsed = self.current(text).await?;
        let frame = self.cx.open.call_state.push(Location::Statement(text.to_owned()));
        self.run_parsed(&parsed, shape, wanted).await.map_err(|error| frame.locate(error))
    }

    /// Returns the types and values of the variables.
    pub(super) fn parameters(&self) -> (Vec<SqlType>, Vec<Datum>) {
        let resolved = self
            .variables
            .iter()
            .map(|variable| variable.alias_of.map_or(variable, |at| &self.variables[at]));
        resolved.map(|variable| (variable.ty, variable.value.clone())).unzip()
    }

    /// Runs a statement with the variables as its parameters.
    pub(super) async fn run_parsed(
        &mut self,
        parsed: &Parsed,
        shape: Shape,
        wanted: Wanted,
    ) -> SqlResult<Outcome> {
        let (types, params) = self.parameters();
        let before = self.cx.arguments.replace(self.names.clone());
        let result = Box::pin(nested::run(self.cx, parsed, shape, (&types, &params), wanted)).await;
        self.cx.arguments = before;
        if let Ok(Outcome { plan: Some(plan), .. }) = &result
            && let Some(key) = self.fixed_clock_key(parsed)
        {
            self.cx.session.resources.first_runs.note_tables(key, &plan.tables);
        }
        result
    }

    /// Runs a static statement, with or without INTO.
    pub(super) async fn sql(&mut self, text: &str, into: Option<&Destination>) -> SqlResult<()> {
        let kind = match &self.parsed(text)?.statement {
            Statement::Query(query) => Some(query.kind),
            Statement::Control(Control::SetTransaction(set))
                if !set.session && set.as_of.is_none() =>
            {
                return Box::pin(procedure::set_modes(self, &set.modes)).await;
            }
            _ => None,
        };
        let is_select = kind == Some(QueryKind::Select);
        let takes_first = is_select && into.is_some_and(|into| !into.is_strict);
        let check = takes_first.then(|| ExtraCheck::find(self.cx, "too_many_rows")).flatten();
        let wanted = match into {
            Some(_) if takes_first && check.is_none() => Wanted::First(1),
            None if kind != Some(QueryKind::Call) => Wanted::Count,
            _ => Wanted::First(2),
        };
        let mut outcome = self.query(text, Shape::Plain, wanted).await?;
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
            let routine = procedure::routine_of(self.cx, plan).await?;
            let routine = routine.ok_or_else(|| SqlError::internal("CALL without a procedure"))?;
            return Box::pin(self.assign_outputs(text, &routine, plan, row.clone())).await;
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
            self.set_found(outcome.count > 0)?;
        }
        self.take(outcome, into).await
    }

    /// Assigns the output parameters of a procedure to the variables that were its arguments.
    pub(super) async fn assign_outputs(
        &mut self,
        text: &str,
        routine: &RoutineDescriptor,
        plan: &Plan,
        row: Vec<Datum>,
    ) -> SqlResult<()> {
        let arguments = call_arguments(text)?;
        let outputs = routine
            .parameters
            .iter()
            .enumerate()
            .filter(|(_, parameter)| parameter.mode.is_output());
        for ((at, parameter), (value, column)) in outputs.zip(row.into_iter().zip(&plan.columns)) {
            let positional = arguments.get(at).filter(|(name, _)| name.is_none());
            let named =
                || arguments.iter().find(|(name, _)| name.as_ref() == Some(&parameter.name));
            let Some((_, target)) =
                positional.or_else(named).filter(|(_, target)| self.place_of(target).is_ok())
            else {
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
    async fn take(&mut self, outcome: Outcome, into: Option<&Destination>) -> SqlResult<()> {
        let Some(into) = into else { return Ok(()) };
        match outcome.rows.len() {
            0 if outcome.columns.is_empty() => {
                let text = "INTO used with a command that cannot return data";
                Err(SqlError::new(SqlState::SYNTAX_ERROR, text))
            }
            0 if into.is_strict => {
                Err(SqlError::new(SqlState::new("P0002"), "query returned no rows"))
            }
            2.. if into.is_strict => Err(SqlError { hint: None, ..more_than_one_row() }),
            _ => self.put(&into.targets, &outcome.columns, outcome.rows.into_iter().next()).await,
        }
    }

    /// EXECUTE.
    pub(super) async fn execute(
        &mut self,
        text: &str,
        using: &[String],
        into: Option<&Destination>,
    ) -> SqlResult<()> {
        let wanted = if into.is_some() { Wanted::All } else { Wanted::Count };
        let outcome = self.dynamic(text, using, Shape::Plain, wanted).await?.1;
        self.count = outcome.count;
        self.take(outcome, into).await
    }

    /// Runs the statements of a string, and returns the string and the last outcome. They see the
    /// USING parameters and the transition tables, but no variables.
    async fn dynamic(
        &mut self,
        text: &str,
        using: &[String],
        shape: Shape,
        wanted: Wanted,
    ) -> SqlResult<(String, Outcome)> {
        let Some(text) = self.text_of(text).await? else {
            let text = "query string argument of EXECUTE is null";
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text));
        };
        let (mut types, mut params, mut tables) = (Vec::new(), Vec::new(), Vec::new());
        for value in using {
            let (value, ty) = self.value(value, None).await?;
            types.push(ty);
            params.push(value);
        }
        for table in self.variables.iter().filter(|variable| variable.is_table) {
            tables.push((table.name.clone(), params.len()));
            types.push(table.ty);
            params.push(table.value.clone());
        }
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
    ) -> SqlResult<(String, Outcome)> {
        match rows {
            Rows::Query(text) => Ok((text.clone(), self.query(text, shape, wanted).await?)),
            Rows::Execute(text, using) => self.dynamic(text, using, shape, wanted).await,
            Rows::Cursor(name, arguments) => {
                Box::pin(self.bound_rows(name, arguments, wanted)).await
            }
        }
    }
}
