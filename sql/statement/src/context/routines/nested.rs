//! Runs one statement of a function, under the rules of the function's volatility.
//!
//! | function | may write | sees its caller's writes | snapshot at READ COMMITTED |
//! |---|---|---|---|
//! | VOLATILE, DO | yes | all so far | a new one for each statement |
//! | STABLE, IMMUTABLE | no | none of the calling statement's | the calling statement's |

use std::sync::Arc;

use futures::future::BoxFuture;
use sql_catalog::function::SettingChange;
use sql_exec::Execution;
use sql_exec::sink::ResultSink;
use sql_parse::{Control, Ddl, Expression, Parsed, Query, Reset, SetValue, Show, Statement};
use sql_plan::{Effects, Node, OutputColumn, Plan};
use sql_planner::bind;
use sql_rows::{OrSql, Row};
use sql_settings::settings::Settings;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::Reservation;
use sql_values::types::{Datum, SqlType};
use txn::db::{Expect, LockTimeout, OuterReads, WithPolicy};

use super::{paused, schema_change};
use crate::boxed::pin_in_place;
use crate::context::footprint::plan_writes::verb;
use crate::context::prepared::{self, CallArguments};
use crate::context::roles::restricted;
use crate::context::snapshots::SnapshotSource;
use crate::context::{StatementContext, explain, set_config};
use crate::cursors::{Rest, position_parameters, positioned_target};
use crate::plan_cache::Shape;
use crate::sinks::{Collected, RowDisplay};

/// Rows that are fetched at a time.
const BATCH_ROWS: usize = 1_000;
/// After this many restarts of the client's statement, its functions read without uncertainty.
const MAX_UNCERTAIN_ATTEMPTS: u32 = 3;

/// The rows of a statement that the function needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// None, but the statement runs to its end.
    Count,
    /// At most this many. A query stops there.
    First(usize),
    All,
    /// As they are fetched. A query whose rows have side effects returns [`Outcome::rest`].
    Fetched,
    /// None. The parameters are lists of this width, for [`sql_exec::run_repeated`].
    Each(usize),
}

/// The result of a statement.
pub(crate) struct Outcome {
    /// None for a utility statement.
    pub(crate) plan: Option<Arc<Plan>>,
    /// The columns of a utility statement.
    columns: Vec<OutputColumn>,
    /// A row may have more values than there are columns: keys and object names follow them.
    pub(crate) rows: Vec<Row>,
    /// Rows written or returned.
    pub(crate) count: u64,
    pub(crate) held: Reservation,
    /// Replaces `rows` if the query is paused.
    pub(crate) rest: Option<Arc<Rest>>,
}

impl Outcome {
    /// Creates the outcome of a statement without a plan.
    pub(crate) fn of_utility(
        columns: Vec<OutputColumn>,
        rows: Vec<Row>,
        held: Reservation,
    ) -> Self {
        Outcome { plan: None, columns, count: rows.len() as u64, rows, held, rest: None }
    }

    pub(crate) fn of_plan(plan: Arc<Plan>, rows: Vec<Row>, count: u64, held: Reservation) -> Self {
        Outcome { plan: Some(plan), columns: Vec::new(), rows, count, held, rest: None }
    }

    pub(crate) fn columns(&self) -> &[OutputColumn] {
        self.plan.as_ref().map_or(&self.columns, |plan| &plan.columns)
    }
}

/// The 0A000 for a statement that functions cannot run.
pub(crate) fn refusal(statement: &Parsed) -> SqlError {
    SqlError::unsupported(format!("{} in a function", command_name(statement)))
}

fn command_name(statement: &Parsed) -> String {
    let mut words = statement.text.split_whitespace().map(str::to_uppercase);
    let mut name = words.next().unwrap_or_default();
    if matches!(name.as_str(), "CREATE" | "ALTER" | "DROP" | "SET" | "RESET") {
        name = format!("{name} {}", words.next().unwrap_or_default());
    }
    name
}

/// True for the statements other than queries that functions can run.
pub fn is_utility(statement: &Parsed) -> bool {
    schema_change::applies_to(statement)
        || matches!(
            statement.statement,
            Statement::Control(
                Control::Set(_)
                    | Control::Reset(Reset(Some(_)))
                    | Control::Show(_)
                    | Control::Notify(_)
                    | Control::Listen(_)
                    | Control::Unlisten(_)
                    | Control::SetConstraints(_)
            )
        )
}

fn check_volatile(cx: &StatementContext<'_>, command: &str) -> SqlResult<()> {
    if !cx.calls.is_read_only {
        return Ok(());
    }
    let text = format!("{command} is not allowed in a non-volatile function");
    Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text))
}

/// Refuses the clauses that no function may use, and what the restricted mode forbids.
pub(super) fn check_allowed(cx: &StatementContext<'_>, statement: &Parsed) -> SqlResult<()> {
    if statement.as_of.is_some() {
        return Err(SqlError::unsupported("AS OF SYSTEM TIME in a function"));
    }
    if restricted::allows(statement) {
        return Ok(());
    }
    restricted::forbid(&cx.session, &format!("execute {}", command_name(statement)))
}

/// Plans and runs a statement with the settings now in effect.
pub(crate) async fn run(
    cx: &mut StatementContext<'_>,
    statement: &Parsed,
    shape: Shape,
    (types, params): (&[SqlType], &[Datum]),
    wanted: Wanted,
) -> SqlResult<Outcome> {
    check_allowed(cx, statement)?;
    let query = match &statement.statement {
        Statement::Query(query) => query,
        Statement::Explain { .. } => {
            return Box::pin(run_explain(cx, statement, (types, params))).await;
        }
        Statement::Execute { name, arguments } => {
            return Box::pin(run_execute(cx, name, arguments, wanted)).await;
        }
        _ if schema_change::applies_to(statement) => {
            return Box::pin(run_change(cx, statement, (types, params))).await;
        }
        _ => return Box::pin(run_utility(cx, statement)).await,
    };
    let settings = set_config::current(cx).await?;
    let mut planner = set_config::using(cx, settings.as_deref());
    let plan = planner.plan_run((query, &statement.text), (types, params), shape).await?;
    run_plan(cx, settings.as_deref(), query, plan, params, wanted).await
}

/// Runs EXECUTE. Neither its arguments nor the prepared statement see the function's variables.
async fn run_execute(
    cx: &mut StatementContext<'_>,
    name: &str,
    arguments: &[Expression],
    wanted: Wanted,
) -> SqlResult<Outcome> {
    check_volatile(cx, "EXECUTE")?;
    let settings = set_config::current(cx).await?;
    let cx = &mut set_config::using(cx, settings.as_deref());
    cx.arguments = None;
    let (prepared, arguments) = prepared::call(cx, name, arguments).await?;
    let Some(parsed @ Parsed { statement: Statement::Query(query), .. }) = prepared.parsed() else {
        return Err(SqlError::unsupported("EXECUTE of this statement"));
    };
    check_allowed(cx, parsed)?;
    let plan = prepared.plan(cx, query).await?;
    let outcome =
        run_plan(&mut arguments.hiding_writes(cx), None, query, plan, &arguments.values, wanted)
            .await;
    arguments.end(cx);
    outcome
}

/// Runs the query of a client's EXECUTE whose arguments may have written rows. Returns the number
/// of rows written or sent.
#[txn::boxed]
pub async fn run_prepared(
    cx: &mut StatementContext<'_>,
    plan: Arc<Plan>,
    arguments: CallArguments,
    sink: &mut dyn ResultSink,
) -> SqlResult<u64> {
    let outcome =
        collect(&mut arguments.hiding_writes(cx), plan.clone(), &arguments.values, Wanted::All)
            .await;
    arguments.end(cx);
    let outcome = outcome?;
    let display = RowDisplay::new(&plan.columns);
    for row in &outcome.rows {
        display.send(sink, row)?;
    }
    Ok(outcome.count)
}

/// Runs a planned query. `settings` is the result of [`set_config::current`].
pub(crate) async fn run_plan(
    cx: &mut StatementContext<'_>,
    settings: Option<&Settings>,
    query: &Query,
    plan: Arc<Plan>,
    params: &[Datum],
    wanted: Wanted,
) -> SqlResult<Outcome> {
    // The binder cannot know that a prepared statement's result goes to a function (XMIN-2).
    plan.check_keepable()?;
    if cx.calls.is_read_only {
        if has(&plan, Node::is_modification) {
            check_volatile(cx, verb(&plan))?;
        }
        if let Some(lock) = bind::first_lock(query) {
            check_volatile(cx, &format!("SELECT {lock}"))?;
        }
    }
    let positioned = with_position(cx, query, &plan, params)?;
    run_allowed(cx, settings, plan, positioned.as_deref().unwrap_or(params), wanted).await
}

fn has(plan: &Plan, condition: fn(&Node) -> bool) -> bool {
    plan.ctes.iter().chain([&plan.root]).any(|node| node.contains(&condition))
}

/// True for a statement on one row that needs neither the catalog nor a large object.
fn uses_only_its_row(plan: &Plan) -> bool {
    sql_exec::single_row_effects(plan).is_some_and(|effects| effects <= Effects::Sequence)
        && plan.ctes.is_empty()
        && plan.looks_up == sql_catalog::CatalogPreload::Nothing
}

/// True if a statement needs a snapshot without uncertainty, because its client cannot restart. After
/// a wait for a lock, an uncertain version would fail it (RECHECK-6). A trigger must not poll other
/// regions for each row, so there it takes that risk.
fn must_keep_snapshot(cx: &StatementContext<'_>, plan: &Plan) -> bool {
    sql_exec::locks_between_reads(plan)
        && !cx.may_restart_client()
        && !cx.session.engine.env.regions.are_several()
}

/// Like [`run_plan`], for a query that the function's volatility allows and that has no
/// WHERE CURRENT OF.
pub(crate) async fn run_allowed(
    cx: &mut StatementContext<'_>,
    settings: Option<&Settings>,
    plan: Arc<Plan>,
    params: &[Datum],
    wanted: Wanted,
) -> SqlResult<Outcome> {
    if plan.parameters.len() > params.len() {
        let text = format!("there is no parameter ${}", params.len() + 1);
        return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, text));
    }
    let outer_timeout = cx.session.settings.present().lock_timeout;
    let timeout = settings.map_or(outer_timeout, |settings| settings.present().lock_timeout);
    let mut cx = set_config::using(cx, settings);
    let plan =
        if plan.variants.depends_on_values() { cx.custom_plan(plan, params).await? } else { plan };
    let needs_snapshot = cx.open.is_read_committed()
        && !cx.calls.is_read_only
        && cx.calls.pin.is_none()
        && !plan.tables.is_empty();
    let mut outer_reads = None;
    if needs_snapshot {
        let is_certain = cx.open.txn.attempt().failures >= MAX_UNCERTAIN_ATTEMPTS
            || must_keep_snapshot(&cx, &plan);
        cx.calls.snapshot =
            if is_certain { SnapshotSource::Certain } else { SnapshotSource::Latest };
        cx.open.txn.expect(Expect::MoreStatements);
        // The catalog and large objects are read at the transaction's timestamp. Advancing that
        // rechecks the caller's rows, which a row trigger would do once for each of them.
        let is_cheap = OuterReads::are_cheap_to_refresh(&cx.open.txn);
        if is_cheap
            && cx.calls.triggers > 0
            && cx.open.txn.reads().has_read
            && uses_only_its_row(&plan)
        {
            outer_reads = Some(OuterReads::of(&cx.open.txn));
        } else if is_cheap {
            let before = cx.open.txn.read_ts();
            outer_reads = Some(OuterReads::begin_nested(&mut cx.open.txn).await.or_sql()?);
            // Like a client's statement, this one then begins at the present, and no earlier read
            // keeps its timestamp from advancing.
            if !is_certain && cx.open.txn.read_ts() > before && !cx.open.txn.reads().has_read {
                cx.calls.snapshot = SnapshotSource::Transaction;
            }
        }
    }
    let mut cx = cx.with_policy((timeout != outer_timeout).then_some(LockTimeout(timeout)));
    let mut outcome = collect(&mut cx, plan.clone(), params, wanted).await;
    // A query that met an uncertain row can run again without restarting its callers.
    if needs_snapshot
        && outcome.as_ref().is_err_and(SqlError::is_retryable)
        && cx.open.txn.attempt().can_repeat
        && !plan.writes
        && !has(&plan, |node| node.effects() > Effects::None)
    {
        cx.calls.snapshot = SnapshotSource::Certain;
        outcome = Box::pin(collect(&mut cx, plan, params, wanted)).await;
    }
    if let Some(reads) = outer_reads {
        reads.restore(&mut cx.open.txn);
    }
    outcome
}

pub(in crate::context) async fn collect(
    cx: &mut StatementContext<'_>,
    plan: Arc<Plan>,
    params: &[Datum],
    wanted: Wanted,
) -> SqlResult<Outcome> {
    if let Wanted::Each(width) = wanted {
        let count = cx.run_repeated(&plan, params, width).await?;
        return Ok(Outcome::of_plan(plan, Vec::new(), count, cx.memory().reserve()));
    }
    prepared::show(cx, &plan);
    if wanted == Wanted::Fetched && paused::applies(cx, &plan) {
        let rest = Some(Box::pin(paused::start(cx, plan.clone(), params)).await?);
        return Ok(Outcome {
            rest,
            ..Outcome::of_plan(plan, Vec::new(), 0, cx.memory().reserve())
        });
    }
    // Only EXECUTE hides writes from a statement that may write itself.
    let hides_writes = cx.calls.pin.is_some() && !cx.calls.is_read_only;
    // Only a fetch appends keys and object names to its rows.
    let has_extras = plan.cursor_source.is_some()
        || plan.columns.iter().any(|column| column.ty.may_show_names());
    if hides_writes || has_extras || !plan.ctes.is_empty() || !sql_exec::is_single_row(&plan) {
        return pin_in_place(|| fetch_all(cx, plan, params, wanted, hides_writes)).await;
    }
    // The statement cannot stop early, so it runs in one step, as a client's does.
    let pin = cx.calls.pin;
    let mut rows = Collected::default();
    let mut held = cx.memory().reserve();
    let count = cx.with_policy(pin).run(&plan, params, &mut rows).await?;
    rows.0.iter().try_for_each(|row| held.grow_row(row))?;
    Ok(Outcome::of_plan(plan, rows.0, count, held))
}

async fn fetch_all(
    cx: &mut StatementContext<'_>,
    plan: Arc<Plan>,
    params: &[Datum],
    wanted: Wanted,
    hides_writes: bool,
) -> SqlResult<Outcome> {
    let mut execution = Execution::new(&plan, &cx.memory());
    if hides_writes {
        execution.expect_hidden_writes(&plan, &mut cx.open.txn)?;
    }
    let mut held = cx.memory().reserve();
    let mut rows = Vec::new();
    let mut most = usize::MAX;
    if let Wanted::First(count) = wanted {
        execution.stop_after(count);
        most = count;
    }
    let pin = cx.calls.pin;
    while !execution.is_done() && rows.len() < most {
        let portion = BATCH_ROWS.min(most - rows.len());
        let fetched =
            cx.with_policy(pin).fetch_rows(&plan, &mut execution, params, portion).await?;
        if wanted != Wanted::Count {
            fetched.iter().try_for_each(|row| held.grow_row(row))?;
            rows.extend(fetched);
        }
    }
    Ok(Outcome::of_plan(plan, rows, execution.affected(), held))
}

/// For WHERE CURRENT OF, returns the parameters followed by the key of the cursor's row.
fn with_position(
    cx: &StatementContext<'_>,
    query: &Query,
    plan: &Plan,
    params: &[Datum],
) -> SqlResult<Option<Vec<Datum>>> {
    let Some(positioned) = query.source_map.current_of() else { return Ok(None) };
    let target = positioned_target(plan)?;
    let variable = cx
        .arguments
        .as_ref()
        .and_then(|arguments| arguments.names.iter().rposition(|name| *name == positioned.cursor));
    let name = match variable.and_then(|at| params.get(at)) {
        Some(Datum::Text(name)) => name.to_string(),
        _ => positioned.cursor.clone(),
    };
    let mut state = cx.open.call_state.lock();
    let key = state.cursors.get(&name)?.key(&name, target.0)?;
    Ok(Some([params, &position_parameters(key, target)].concat()))
}

/// True for the statements that may change or drop a table.
fn is_schema_change(statement: &Statement) -> bool {
    match statement {
        Statement::Ddl(change) => !matches!(change, Ddl::DoBlock(_)),
        statement => matches!(statement, Statement::Control(Control::Discard(_))),
    }
}

/// Runs DO, DDL or a statement on whole tables.
async fn run_change(
    cx: &mut StatementContext<'_>,
    statement: &Parsed,
    parameters: (&[SqlType], &[Datum]),
) -> SqlResult<Outcome> {
    check_volatile(cx, &command_name(statement))?;
    if is_schema_change(&statement.statement) {
        paused::complete_all(cx).await?;
    }
    let count = match &statement.statement {
        Statement::Ddl(Ddl::DoBlock(block)) => {
            let mut cx = cx.as_role(None);
            cx.calls = cx.calls.deeper(false)?;
            let _stack = cx.calls.reserve(&cx.session)?;
            run_block(&mut cx, &block.0).await.map(|()| 0)?
        }
        Statement::Ddl(Ddl::CreateTableAs(create))
            if matches!(create.query.statement, Statement::Execute { .. }) =>
        {
            let settings = set_config::current(cx).await?;
            let cx = &mut set_config::using(cx, settings.as_deref());
            cx.arguments = None;
            let mut statement = statement.clone();
            let called = prepared::with_called(cx, create).await?;
            let (change, arguments) =
                called.ok_or_else(|| SqlError::internal("expected EXECUTE"))?;
            statement.statement = Statement::Ddl(change);
            let count = Box::pin(schema_change::run(
                &mut arguments.hiding_writes(cx),
                &statement,
                (&[], &[]),
            ))
            .await;
            arguments.end(cx);
            count?
        }
        _ => schema_change::run(cx, statement, parameters).await?,
    };
    Ok(Outcome { count, ..Outcome::of_utility(Vec::new(), Vec::new(), cx.memory().reserve()) })
}

/// Erases the type of the recursive future.
fn run_block<'f>(cx: &'f mut StatementContext<'_>, text: &'f str) -> BoxFuture<'f, SqlResult<()>> {
    Box::pin(cx.run_block(text))
}

async fn run_explain(
    cx: &mut StatementContext<'_>,
    parsed: &Parsed,
    (types, params): (&[SqlType], &[Datum]),
) -> SqlResult<Outcome> {
    let Statement::Explain { options, statement } = &parsed.statement else {
        return Err(refusal(parsed));
    };
    if options.analyze {
        check_volatile(cx, "EXPLAIN")?;
    }
    let settings = set_config::current(cx).await?;
    let cx = &mut set_config::using(cx, settings.as_deref());
    let mut called = None;
    if let Statement::Execute { name, arguments } = &**statement {
        check_volatile(cx, "EXECUTE")?;
        cx.arguments = None;
        called = Some(Box::pin(prepared::call(cx, name, arguments)).await?);
    }
    let (explained, types, params) = match &called {
        Some((prepared, arguments)) => {
            let inner = prepared.parsed().map(|inner| (&inner.statement, &inner.text));
            (inner, prepared.types(), arguments.values.as_slice())
        }
        None => (Some((&**statement, &parsed.text)), types, params),
    };
    let Some((Statement::Query(query), text)) = explained else {
        return Err(SqlError::unsupported("EXPLAIN of anything but a query"));
    };
    let clock = &cx.session.engine.env.clock;
    let started = clock.monotonic();
    let trip = txn::trips::Trip::begin();
    let plan = cx.plan(query, text, types).await?;
    let plan = cx.custom_plan(plan, params).await?;
    let planning_time = clock.monotonic().saturating_sub(started);
    let arguments = called.as_ref().map(|(_, arguments)| arguments);
    let explained = explain::explain(cx, &plan, params, arguments, options, planning_time).await?;
    let trips = cx.session.engine.regions().and(trip.so_far());
    let values = explained.rows(&plan, options, trips.map(|trips| trips.regions));
    let rows: Vec<Row> = values.into_iter().map(|value| vec![value]).collect();
    let column = crate::explain::column(options);
    let mut held = cx.memory().reserve();
    rows.iter().try_for_each(|row| held.grow_row(row))?;
    Ok(Outcome::of_utility(vec![column], rows, held))
}

async fn run_utility(cx: &mut StatementContext<'_>, statement: &Parsed) -> SqlResult<Outcome> {
    let Statement::Control(control) = &statement.statement else { return Err(refusal(statement)) };
    let mut columns = Vec::new();
    let mut rows = Vec::new();
    match control {
        Control::Set(set) => {
            check_volatile(cx, "SET")?;
            let value = match &set.value {
                SetValue::Default => None,
                SetValue::Values(values) => Some(values.join(", ")),
            };
            set_config::assign(
                cx,
                SettingChange { name: set.name.clone(), value, local: set.local },
            )
            .await?;
        }
        Control::Reset(Reset(Some(name))) => {
            check_volatile(cx, "RESET")?;
            set_config::assign(cx, SettingChange { name: name.clone(), value: None, local: false })
                .await?;
        }
        Control::Show(Show(name)) if name != "all" => {
            let value = cx.session.settings.of_transaction(name, cx.open.modes());
            let value = value
                .or_else(|| cx.open.assignments.shown(name))
                .or_else(|| cx.session.settings.get(name));
            let value = value.ok_or_else(|| {
                let text = format!("unrecognized configuration parameter \"{name}\"");
                SqlError::new(SqlState::UNDEFINED_OBJECT, text)
            })?;
            columns.push(OutputColumn::new(Settings::name_of(name), SqlType::Text));
            rows.push(vec![Datum::text(value)]);
        }
        Control::Prepare(prepare) => {
            check_volatile(cx, "PREPARE")?;
            let statements = cx.session.statements;
            let settings = set_config::current(cx).await?;
            let settings = settings.as_deref().unwrap_or(cx.session.settings);
            statements.prepare(&mut cx.with_settings(settings), prepare).await?;
        }
        Control::Deallocate(deallocate) => {
            check_volatile(cx, "DEALLOCATE")?;
            cx.session.statements.deallocate(deallocate.0.as_deref())?;
        }
        Control::Notify(notify) => {
            check_volatile(cx, "NOTIFY")?;
            cx.open.notes.notify(
                &cx.session.engine.memory,
                notify.channel.clone(),
                notify.payload.clone(),
            )?;
        }
        Control::Listen(listen) => {
            check_volatile(cx, "LISTEN")?;
            cx.open.notes.listen(&cx.session.engine.memory, listen.0.clone())?;
        }
        Control::Unlisten(unlisten) => {
            check_volatile(cx, "UNLISTEN")?;
            cx.open.notes.unlisten(&cx.session.engine.memory, unlisten.0.clone())?;
        }
        Control::SetConstraints(set) => {
            check_volatile(cx, "SET CONSTRAINTS")?;
            if !set.deferred && cx.open.constraints.caller_has_deferred {
                let what =
                    "SET CONSTRAINTS IMMEDIATE in a function whose caller has deferred checks";
                return Err(SqlError::unsupported(what));
            }
            let settings = set_config::current(cx).await?;
            set_config::using(cx, settings.as_deref())
                .set_constraints(set.names.as_deref(), set.deferred)
                .await?;
        }
        _ => return Err(refusal(statement)),
    }
    Ok(Outcome::of_utility(columns, rows, cx.memory().reserve()))
}
