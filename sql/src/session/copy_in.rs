//! COPY FROM STDIN: splits incoming data into lines and inserts them as rows.
//!
//! Rows are inserted in bounded batches in the statement's transaction, regardless of message
//! boundaries. Errors identify the first invalid line. COPY is never retried, because its data is
//! not retained.
//!
//! - COPY-IN-1. Every line is inserted before the client receives the row count.

mod decode;
mod diagnosis;
mod line_ends;
mod plans;
mod skipped;

use std::pin::pin;
use std::sync::Arc;

use sql_parse as parse;
use sql_parse::{Copy, CopyColumns, CopySource, Statement};
use sql_plan::Plan;
use sql_rows::Row;
use sql_statement::context::loads::Loader;
use sql_statement::context::transaction::State;
use sql_statement::context::{StatementContext, undefined};
use sql_statement::sinks::Collected;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::{Pool, Reservation};
use sql_values::types::{Datum, SqlType, TextFormat};
use txn::Mutant;

use super::copy_lines::Dialect;
use super::{Mode, ResultSink, Session, Step};
use line_ends::LineEnds;
use skipped::{Skipped, is_invalid_value};

/// How COPY's data is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyFormat {
    /// Lines with separated, escaped values; CSV too.
    Text,
    /// PostgreSQL's binary form.
    Binary,
}

/// A COPY that is under way.
pub(super) struct CopyIn {
    table: String,
    /// Its columns' names and types.
    names: Vec<String>,
    types: Vec<SqlType>,
    /// FORCE_NOT_NULL and FORCE_NULL flags per column.
    never_null: Vec<bool>,
    null_in_quotes: Vec<bool>,
    plan: Arc<Plan>,
    /// Set if the rows may be ingested.
    loader: Option<Loader>,
    /// The WHERE clause, as a query that returns a row if its parameters qualify.
    condition: Option<Arc<Plan>>,
    /// Set for the DEFAULT option. Each row then ends with a flag for each column.
    defaults: Option<Defaults>,
    /// Set for ON_ERROR `ignore`, with the queries that validate some columns' values.
    skipped: Option<Skipped>,
    value_checks: Vec<(usize, Arc<Plan>)>,
    dialect: Dialect,
    format: TextFormat,
    buffer: Vec<u8>,
    line_ends: LineEnds,
    /// The first row began with a byte order mark, which became part of its first value.
    stored_bom: bool,
    line: u64,
    /// Decoded rows awaiting insertion, with their source lines and total size.
    waiting: Vec<Row>,
    waiting_lines: Vec<Line>,
    waiting_bytes: usize,
    rows: u64,
    /// The binary header has been read.
    has_header: bool,
    ended: bool,
    /// The implicit transaction ends with it.
    last: bool,
    /// Memory for the buffer and decoded rows.
    memory: Pool,
    held: Reservation,
    counted: usize,
}

/// The DEFAULT option.
struct Defaults {
    /// The format with the default marker in place of the NULL marker.
    dialect: Dialect,
    /// Whether each column has a default.
    exist: Vec<bool>,
}

/// The source of a row, for error messages.
struct Line {
    number: u64,
    /// The start of the line. Binary rows have no text.
    text: Option<String>,
}

fn quote_name(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Formats a quoted column list.
pub(super) fn quote_names(names: &[String]) -> String {
    names.iter().map(|name| quote_name(name)).collect::<Vec<_>>().join(", ")
}

/// The table's name as SQL, and its columns' names and types.
pub(super) async fn copy_target(
    cx: &mut StatementContext<'_>,
    name: &parse::Name,
    columns: &[String],
) -> SqlResult<(String, Vec<String>, Vec<SqlType>)> {
    let table = cx.find_table(name).await?.ok_or_else(|| undefined(name))?;
    let visible = || table.columns.iter().filter(|column| !column.hidden);
    let mut chosen = Vec::new();
    for name in columns {
        let column = visible().find(|column| column.name == *name).ok_or_else(|| {
            let text = format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
            SqlError::new(SqlState::UNDEFINED_COLUMN, text)
        })?;
        if chosen.contains(&column) {
            let text = format!("column \"{name}\" specified more than once");
            return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, text));
        }
        if column.generated.is_some() {
            let text = format!("column \"{name}\" is a generated column");
            return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, text)
                .detail("Generated columns cannot be used in COPY."));
        }
        chosen.push(column);
    }
    if columns.is_empty() {
        chosen = visible().filter(|column| column.generated.is_none()).collect();
    }
    let names: Vec<_> = chosen.iter().map(|column| column.name.clone()).collect();
    let target = format!("{}.{}", quote_name(&table.schema), quote_name(&table.name));
    Ok((target, names, chosen.iter().map(|column| column.ty).collect()))
}

/// Plans one of COPY's internal statements.
pub(super) async fn copy_plan(
    cx: &mut StatementContext<'_>,
    text: &str,
    parameters: &[SqlType],
) -> SqlResult<Arc<Plan>> {
    match parse::parse(text)?.as_slice() {
        [parse::Parsed { statement: Statement::Query(query), .. }] => {
            cx.plan(query, text, parameters).await
        }
        _ => Err(SqlError::internal("expected a query for COPY")),
    }
}

/// Flags the columns that an option applies to.
pub(super) async fn copy_columns(
    cx: &mut StatementContext<'_>,
    table: Option<&parse::Name>,
    names: &[String],
    option: &str,
    about: Option<&CopyColumns>,
) -> SqlResult<Vec<bool>> {
    let about = match about {
        None => return Ok(vec![false; names.len()]),
        Some(CopyColumns::All) => return Ok(vec![true; names.len()]),
        Some(CopyColumns::These(about)) => about,
    };
    if let Some(table) = table {
        // Report unknown columns.
        copy_target(cx, table, about).await?;
    }
    if let Some(missing) = about.iter().find(|column| !names.contains(column)) {
        return Err(match table {
            Some(_) => SqlError::new(
                SqlState::INVALID_COLUMN_REFERENCE,
                format!("{option} column \"{missing}\" not referenced by COPY"),
            ),
            None => SqlError::new(
                SqlState::UNDEFINED_COLUMN,
                format!("column \"{missing}\" does not exist"),
            ),
        });
    }
    Ok(names.iter().map(|name| about.contains(name)).collect())
}

impl Session {
    /// Starts a COPY FROM.
    pub(super) async fn begin_copy(&mut self, copy: &Copy, mode: Mode<'_>) -> SqlResult<Step> {
        let dialect = Dialect::new(&copy.options, true, self.encoding())?;
        let CopySource::Table { name, columns } = &copy.source else {
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, "COPY FROM needs a table"));
        };
        let mut cx = self.statement_context()?;
        cx.check_not_read_only("COPY FROM")?;
        let (target, names, types) = copy_target(&mut cx, name, columns).await?;
        let options = &copy.options;
        let about = options.force_not_null.as_ref();
        let never_null = copy_columns(&mut cx, Some(name), &names, "FORCE_NOT_NULL", about).await?;
        let about = options.force_null.as_ref();
        let null_in_quotes = copy_columns(&mut cx, Some(name), &names, "FORCE_NULL", about).await?;
        let slots: Vec<_> = (1..=types.len()).map(|number| format!("${number}")).collect();
        let columns = quote_names(&names);
        // COPY may supply values for identity columns.
        let overriding = "overriding system value";
        let text = match slots.join(", ") {
            row if row.is_empty() => format!("insert into {target} default values"),
            row => format!("insert into {target} ({columns}) {overriding} values ({row})"),
        };
        // Length and scale belong to the column, not to the parameter.
        let parameters: Vec<_> = types.iter().map(|ty| ty.base()).collect();
        let mut plan = copy_plan(&mut cx, &text, &parameters).await?;
        // Refuse before the client sends data: psql would take the rest of its script for rows.
        cx.check_needs(&plan).await?;
        if matches!(&plan.root, sql_plan::Node::Insert(insert) if !insert.rules.policies.is_empty())
        {
            let text = "COPY FROM not supported with row-level security";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text).hint("Use INSERT."));
        }
        let skipped = Skipped::of(options);
        let mut value_checks = Vec::new();
        if skipped.is_some() {
            let checks = plans::value_checks(&plan, &names)?.into_iter();
            value_checks.extend(checks.map(|(column, check)| (column, Arc::new(check))));
        }
        let mut defaults = None;
        if let Some(marker) = &options.default {
            if copy.condition.is_some() {
                return Err(SqlError::unsupported("COPY with both DEFAULT and WHERE"));
            }
            let text = format!("insert into {target} default values");
            let of_defaults = copy_plan(&mut cx, &text, &[]).await?;
            let (flagged, exist) = plans::with_default_flags(&plan, &of_defaults, &names)?;
            plan = Arc::new(flagged);
            let dialect = Dialect { null: marker.clone(), ..dialect.clone() };
            defaults = Some(Defaults { dialect, exist });
        }
        let mut condition = None;
        if let Some(clause) = &copy.condition {
            let table = quote_name(&name.name);
            let row = slots.join(", ");
            let text = format!("select from (values ({row})) {table} ({columns}) where {clause}");
            let plan = match copy_plan(&mut cx, &text, &parameters).await {
                Err(error) if error.state == SqlState::UNDEFINED_COLUMN => {
                    let of_table = format!("select from {target} where {clause}");
                    let refused =
                        SqlError::unsupported("a condition of COPY on a column that is not copied");
                    copy_plan(&mut cx, &of_table, &[]).await.and(Err(refused))
                }
                plan => plan,
            };
            condition = Some(plan.map_err(|error| SqlError { position: None, ..error })?);
        }
        // A load derives line numbers from row numbers, so it must see every line.
        let loader = Loader::of(&cx, &plan).filter(|_| condition.is_none());
        let memory = cx.memory();
        self.read_ahead().await?;
        let columns = types.len();
        let format = if dialect.binary { CopyFormat::Binary } else { CopyFormat::Text };
        self.copy = Some(CopyIn {
            table: name.name.clone(),
            names,
            types,
            never_null,
            null_in_quotes,
            plan,
            loader,
            condition,
            defaults,
            skipped,
            value_checks,
            dialect,
            format: self.text_format(),
            buffer: Vec::new(),
            line_ends: LineEnds::default(),
            stored_bom: false,
            line: 0,
            waiting: Vec::new(),
            waiting_lines: Vec::new(),
            waiting_bytes: 0,
            rows: 0,
            has_header: false,
            ended: false,
            last: mode.last,
            held: memory.reserve(),
            memory,
            counted: 0,
        });
        Ok(Step::CopyIn { format, columns })
    }

    /// Processes a chunk of COPY data.
    #[txn::boxed]
    pub async fn copy_data(&mut self, data: &[u8]) -> SqlResult<()> {
        if let State::Open(open) = &mut self.state {
            open.txn.note_request(self.engine.env.clock.now());
        }
        let result = self.payer().charge(pin!(self.take_data(data, false))).await;
        result.map_err(|error| self.failed(error))
    }

    /// Returns the node's SQL memory, which also pays for a client's long messages.
    pub fn node_memory(&self) -> sql_values::memory::Memory {
        self.engine.memory.clone()
    }

    async fn take_data(&mut self, data: &[u8], end: bool) -> SqlResult<()> {
        // If this future is dropped, the COPY ends and cancellation fails the transaction
        // (SQL-SESSION-1).
        let Some(mut copy) = self.copy.take() else {
            let text = "no COPY is under way";
            return Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, text));
        };
        copy.count(data.len())?;
        copy.buffer.extend_from_slice(data);
        if let Err(error) = self.take_buffered(&mut copy, end).await {
            let Some(loader) = copy.loader.take() else { return Err(error) };
            let first = Box::pin(loader.first_error(&mut self.statement_context()?, error)).await;
            return Err(copy.in_load(first));
        }
        self.copy = Some(copy);
        Ok(())
    }

    async fn take_buffered(&mut self, copy: &mut CopyIn, end: bool) -> SqlResult<()> {
        loop {
            let more = match copy.dialect.binary {
                true => copy.read_rows(end),
                false => copy.read_lines(end),
            };
            copy.shrink_buffer()?;
            // Insert the preceding lines before reporting an unreadable one.
            if end && self.engine.env.mutation(Mutant::CopyLosesItsEnd) {
                copy.rows += std::mem::take(&mut copy.waiting).len() as u64;
            }
            if more != Ok(false) || end {
                Box::pin(self.insert_waiting(copy)).await?;
            }
            if !more? {
                return Ok(());
            }
        }
    }

    /// Removes the waiting rows that fail a check of their values.
    async fn skip_invalid(&mut self, copy: &mut CopyIn) -> SqlResult<()> {
        let rows = std::mem::take(&mut copy.waiting);
        'rows: for (row, line) in rows.into_iter().zip(std::mem::take(&mut copy.waiting_lines)) {
            for at in 0..copy.value_checks.len() {
                let (column, check) = copy.value_checks[at].clone();
                if row.get(copy.types.len() + column) == Some(&Datum::Bool(true)) {
                    continue;
                }
                let checked =
                    self.statement_context()?.run(&check, &row, &mut Collected::default()).await;
                match checked {
                    Ok(_) => {}
                    Err(error) if is_invalid_value(&error) => {
                        copy.skip_value(line.number, column, &row[column])?;
                        continue 'rows;
                    }
                    Err(error) => return Err(copy.in_line(error, &line)),
                }
            }
            copy.waiting.push(row);
            copy.waiting_lines.push(line);
        }
        Ok(())
    }

    async fn insert_waiting(&mut self, copy: &mut CopyIn) -> SqlResult<()> {
        if !copy.value_checks.is_empty() {
            Box::pin(self.skip_invalid(copy)).await?;
        }
        let mut rows = std::mem::take(&mut copy.waiting);
        let mut lines = std::mem::take(&mut copy.waiting_lines);
        copy.waiting_bytes = 0;
        copy.memory.set_scratch(0);
        if let Some(condition) = &copy.condition {
            for (row, line) in std::mem::take(&mut rows).into_iter().zip(std::mem::take(&mut lines))
            {
                let found =
                    self.statement_context()?.run(condition, &row, &mut Collected::default()).await;
                if found.map_err(|error| copy.in_line(error, &line))? > 0 {
                    rows.push(row);
                    lines.push(line);
                }
            }
        }
        if rows.is_empty() {
            return Ok(());
        }
        let mut cx = self.statement_context()?;
        let inserted = match &mut copy.loader {
            Some(loader) => loader.run_each(&mut cx, &copy.plan, &rows).await,
            None => cx.run_each(&copy.plan, &rows, &mut None).await,
        };
        copy.rows += inserted.map_err(|(number, error)| {
            copy.in_line(
                error,
                lines.get(number).unwrap_or(&Line { number: copy.line, text: None }),
            )
        })?;
        cx.settle_batch(&copy.plan).await
    }

    /// Finishes the COPY and runs the query's remaining statements.
    #[txn::boxed]
    pub async fn copy_done(&mut self, sink: &mut dyn ResultSink) -> SqlResult<Step> {
        let finished = self.payer().charge(pin!(self.finish_copy(sink))).await;
        match finished {
            Ok(()) => Box::pin(self.run_queue(sink)).await,
            Err(error) => {
                self.query.end();
                Err(self.failed_after_notices(error, sink))
            }
        }
    }

    async fn finish_copy(&mut self, sink: &mut dyn ResultSink) -> SqlResult<()> {
        self.take_data(&[], true).await?;
        let Some(mut copy) = self.copy.take() else {
            return Err(SqlError::internal("a COPY ended twice"));
        };
        if let Some(loader) = copy.loader.take() {
            let finished = Box::pin(loader.finish(&mut self.statement_context()?)).await;
            finished.map_err(|error| copy.in_load(error))?;
        }
        self.interrupt.set_timeout(None);
        if copy.stored_bom {
            let text = "the first value of the COPY data begins with a byte order mark";
            sink.notice(SqlError::new(SqlState::new("01000"), text).hint(diagnosis::BOM_HINT))?;
        }
        for notice in copy.skipped.take().map(Skipped::into_notices).unwrap_or_default() {
            sink.notice(notice)?;
        }
        if copy.rows == 0 {
            // Statement triggers fire even without rows.
            let none = self.statement_context()?.run_each(&copy.plan, &[], &mut None).await;
            none.map_err(|(_, error)| error)?;
        }
        self.statement_context()?.settle().await?;
        self.apply_loads(false).await?;
        self.apply_call_effects(sink)?;
        if let State::Open(open) = &mut self.state {
            open.statements += 1;
        }
        if copy.last {
            self.finish_implicit(sink).await?;
        }
        sink.complete(&format!("COPY {}", copy.rows))?;
        self.recorder.note_rows(copy.rows);
        self.recorder.succeed(matches!(self.state, State::Idle), &self.resources.tenant);
        self.settle_locks().await;
        Ok(())
    }

    /// Aborts the COPY at the client's request. Returns the error to report.
    pub fn copy_fail(&mut self, why: SqlError) -> SqlError {
        self.query.end();
        self.failed(why)
    }
}
