//! Binds the SQL of a body when it is first reached, checks its plans, and runs them.

use std::sync::Arc;

use sql_catalog::CatalogPreload;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_exec::scalar::{self, Arithmetic, Kind};
use sql_parse::{Parsed, Statement};
use sql_plan::{Node, Plan};
use sql_planner::bind::{Arguments, first_lock};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::Interpreter;
use super::state::fits;
use crate::boxed::pin_in_place;
use crate::clock_literals::{self, FirstRuns};
use crate::context::routines::nested::{self, Outcome, Wanted};
use crate::context::routines::scalars::with_scalars;
use crate::context::{StatementContext, set_config};
use crate::plan_cache::Shape;
use crate::plpgsql_code::bindings::{Append, Bound};
use crate::plpgsql_code::program::{Input, Purpose, Source};

/// SQL that has a site in the bindings.
#[derive(Clone, Copy)]
pub(super) enum Fragment<'a> {
    /// SQL of the body, over its variables.
    Source(&'a Source),
    /// A generated expression: its site, its text and the types of its parameters.
    Helper(usize, &'static str, &'a [SqlType]),
}

/// The ID of a function's descriptor, and its OID.
pub(super) type FunctionId = (u32, u32);

/// Returns the key of a function's statement in [`FirstRuns`].
fn clock_key(cx: &StatementContext<'_>, (group, oid): FunctionId, text: &str) -> u64 {
    let version = cx.open.catalog.known_by_id(TableId(group)).map(|group| group.version);
    FirstRuns::key((oid, version, text))
}

/// Returns the time of a statement's first run under the search path of `cx`.
fn first_time(cx: &StatementContext<'_>, key: u64) -> i64 {
    let path = &cx.session.settings.present().search_path;
    cx.session.resources.first_runs.time_of(key, cx.open.started, path)
}

/// Does for an expression what running its plan would do first.
async fn authorize(cx: &mut StatementContext<'_>, plan: &Plan) -> SqlResult<()> {
    if !plan.required_privileges().is_empty() {
        cx.check_needs(plan).await?;
    }
    cx.open.record_temporary_use(plan.tables.iter().map(|(id, _)| *id));
    Ok(())
}

/// Returns whether a plan is valid in this epoch (BINDINGS-2). The plan of a query is checked
/// before each run, which also acquires its tables.
async fn is_valid(
    cx: &mut StatementContext<'_>,
    function: Option<FunctionId>,
    (bound, plan): (&mut Bound, &Plan),
    epoch: u64,
) -> SqlResult<bool> {
    let is_checked = bound.epoch == epoch;
    let is_evaluated = bound.is_simple || bound.calls.is_some();
    if bound.is_closed || is_checked && is_evaluated {
        return Ok(true);
    }
    // The node does not cache a plan over uncommitted definitions, but they last for the epoch.
    let may_last = bound.is_reusable || is_checked && plan.looks_up == CatalogPreload::Nothing;
    let has_other_time =
        bound.clock.as_ref().zip(function).is_some_and(|((text, time), function)| {
            first_time(cx, clock_key(cx, function, text)) != *time
        });
    if plan.variants.common_tables.is_some() && !is_evaluated {
        // `run_plan` acquires the partitions that the variables select.
        cx.defer_leaves();
    }
    if !may_last || has_other_time || !cx.may_reuse(plan).await? {
        return Ok(false);
    }
    if is_evaluated {
        authorize(cx, plan).await?;
    }
    bound.epoch = epoch;
    Ok(true)
}

impl Interpreter<'_, '_> {
    /// Begins a new epoch if a setting, the role or the schema has changed.
    pub(super) async fn follow_changes(&mut self) -> SqlResult<()> {
        let latest = Some(self.cx.open.assignments.latest());
        if self.latest_change != latest && self.epochs > 0 {
            for id in self.row_versions.followed() {
                let open = &mut *self.cx.open;
                Box::pin(open.catalog.descriptor_by_id(&mut open.txn, id)).await?;
            }
            self.row_versions.update(&mut self.state.variables, &self.cx.open.catalog)?;
        }
        self.row_versions.note(&self.state.variables, &self.cx.open.catalog);
        if self.latest_change == latest {
            return Ok(());
        }
        self.settings = match self.cx.session.identity.definer {
            Some(_) => Box::pin(set_config::current(self.cx)).await?,
            None => self.cx.open.assignments.current()?,
        };
        let settings = self.settings.as_deref().unwrap_or(self.cx.session.settings);
        self.instance.bindings.begin_epoch(settings.present(), self.conflict);
        self.latest_change = latest;
        self.epochs = self.epochs.saturating_add(1);
        Ok(())
    }

    /// Parses one statement, or finds it in the node's cache.
    pub(super) fn parsed(&self, text: &str) -> SqlResult<Arc<Parsed>> {
        self.cx.session.engine.parsed_statements.get(text, |text| {
            let mut all = sql_parse::parse(text)?;
            let (Some(only), true) = (all.pop(), all.is_empty()) else {
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, "one statement was expected"));
            };
            Ok(only)
        })
    }

    /// Parses a source, and makes literals such as `'now'` stand for the time of its first run in
    /// the session. That run is forgotten when one of its tables changes. Also returns its key.
    async fn current(
        &mut self,
        source: &Source,
        cast: Option<SqlType>,
    ) -> SqlResult<(Arc<Parsed>, Option<u64>)> {
        let expression = source.text.strip_prefix("SELECT ").unwrap_or_default();
        // An assignment converts a bare literal when it is parsed, as a cast does. Elsewhere such a
        // literal is text, which each execution converts.
        let base = cast.filter(|_| source.purpose == Purpose::AssignedLiteral);
        let base = base.map(|ty| ty.underlying().with_typmod(-1));
        let mut parsed = match base.filter(|ty| ty.oid() < FIRST_USER_OID && !ty.is_text()) {
            Some(base) => self.parsed(&format!("SELECT CAST({expression} AS {})", base.name()))?,
            None if clock_literals::is_bare_literal(expression) => {
                return Ok((self.parsed(&source.text)?, None));
            }
            None => self.parsed(&source.text)?,
        };
        let is_query = matches!(parsed.statement, Statement::Query(_));
        let function =
            self.function.filter(|_| is_query && clock_literals::may_be_in(&parsed.text));
        let Some(function) = function else { return Ok((parsed, None)) };
        let cx = &mut set_config::using(self.cx, self.settings.as_deref());
        let (key, runs) = (clock_key(cx, function, &parsed.text), &cx.session.resources.first_runs);
        for (id, version) in runs.tables_of(key).into_iter().filter(|it| it.0.0 >= FIRST_USER_OID) {
            let table = cx.open.catalog.descriptor_by_id(&mut cx.open.txn, id).await?;
            if table.is_none_or(|table| table.version != version) {
                runs.forget(key);
            }
        }
        clock_literals::fix(Arc::make_mut(&mut parsed), first_time(cx, key));
        Ok((parsed, Some(key)))
    }

    /// Returns the types of a source's parameters. Those that it cannot read are all text, so that
    /// its plan does not depend on them.
    fn parameter_types(&self, source: &Source, inputs: &[Input]) -> Vec<SqlType> {
        let mut types = vec![SqlType::Text; self.instance.program.width(source.scope)];
        inputs.iter().for_each(|it| types[it.slot] = self.state.variables.types()[it.of]);
        types
    }

    /// Returns the valid plan of a fragment, or none if the statement needs its syntax tree to run.
    pub(super) async fn plan(
        &mut self,
        fragment: Fragment<'_>,
        shape: &Shape,
    ) -> SqlResult<Option<Arc<Plan>>> {
        self.follow_changes().await?;
        let (site, types) = match fragment {
            Fragment::Source(source) => (source.site, self.state.variables.types()),
            Fragment::Helper(site, _, types) => (site, types),
        };
        let cast = shape.results().first().copied();
        let epoch = self.instance.bindings.epoch;
        if let Some(bound) = self.instance.bindings.candidate(site, cast, types)
            && let Some(plan) = bound.plan.clone()
        {
            let cx = &mut set_config::using(self.cx, self.settings.as_deref());
            if is_valid(cx, self.function, (bound, &plan), epoch).await? {
                return Ok(Some(plan));
            }
        }
        self.instance.bindings.sites[site].bound = None;
        Box::pin(self.bind(fragment, shape)).await
    }

    async fn bind(
        &mut self,
        fragment: Fragment<'_>,
        shape: &Shape,
    ) -> SqlResult<Option<Arc<Plan>>> {
        let cast = shape.results().first().copied();
        let (site, (parsed, clock_key)) = match fragment {
            Fragment::Source(source) => (source.site, self.current(source, cast).await?),
            Fragment::Helper(site, text, _) => (site, (self.parsed(text)?, None)),
        };
        let Statement::Query(query) = &parsed.statement else { return Ok(None) };
        self.instance.bindings.sites[site].kind = Some(query.kind);
        if parsed.as_of.is_some() || query.source_map.current_of().is_some() {
            return Ok(None);
        }
        let program = &self.instance.program;
        let (inputs, types, names, is_type) = match fragment {
            Fragment::Source(source) => {
                let inputs = program.inputs(source);
                let names = program.names(source.scope, self.conflict);
                let types = self.parameter_types(source, &inputs);
                (inputs, types, Some(names), source.purpose == Purpose::Type)
            }
            Fragment::Helper(_, _, types) => {
                let inputs = (0..types.len()).map(|slot| Input { slot, of: slot }).collect();
                (inputs, types.to_vec(), None, false)
            }
        };
        let cx = &mut set_config::using(self.cx, self.settings.as_deref());
        cx.arguments = names;
        let (plan, is_reusable) =
            cx.plan_shaped(query, &parsed.text, &types, shape.clone()).await?;
        let (is_simple, calls) = match scalar::kind(&plan) {
            _ if is_type => (true, None),
            _ if plan.parameters.len() > types.len() => (false, None),
            Some(Kind::Simple) => (true, None),
            Some(Kind::Calls(volatility)) => (false, Some(volatility)),
            None => (false, None),
        };
        if is_simple || calls.is_some() {
            authorize(cx, &plan).await?;
        }
        if let Some(key) = clock_key {
            cx.session.resources.first_runs.note_tables(key, &plan.tables);
        }
        let clock = query.source_map.literal_time.map(|time| (parsed.text.clone(), time));
        let has_dependencies = !plan.tables.is_empty()
            || !plan.absent_names.is_empty()
            || !plan.required_privileges().is_empty();
        let modifies = |node: &Node| node.contains(&Node::is_modification);
        let has_aliases = inputs.iter().any(|input| input.slot != input.of);
        let bindings = &mut self.instance.bindings;
        bindings.sites[site].bound = Some(Box::new(Bound {
            cached: Arc::downgrade(&plan),
            plan: Some(plan.clone()),
            epoch: bindings.epoch,
            cast,
            result: plan.columns.first().map(|column| column.ty),
            types: inputs.iter().map(|input| types[input.slot]).collect(),
            inputs,
            is_simple,
            arithmetic: Arithmetic::of(&plan).filter(|_| is_simple && !has_aliases),
            seen: (0, 0),
            calls,
            is_closed: is_reusable && !has_dependencies && clock.is_none(),
            is_reusable,
            needs_volatile: first_lock(query).is_some()
                || plan.ctes.iter().chain([&plan.root]).any(modifies),
            is_independent_insert: sql_exec::is_independent_insert(&plan),
            append: scalar::expression(&plan).filter(|_| !has_aliases).and_then(Append::of),
            clock,
        }));
        Ok(Some(plan))
    }

    /// Evaluates a source if it is a simple expression that has been checked.
    pub(super) fn simple_value(
        &mut self,
        source: &Source,
        cast: Option<SqlType>,
    ) -> SqlResult<Option<(Datum, SqlType)>> {
        let variables = &mut self.state.variables;
        let Some((bound, plan)) =
            self.instance.bindings.ready(source.site, cast, variables.types())
        else {
            return Ok(None);
        };
        let settings = self.settings.as_deref();
        let memory = self.state.held.pool();
        let value = with_scalars(self.cx, settings, memory, &self.last_time, |scalars| {
            variables.evaluate((&bound.inputs, plan), scalars)
        })?;
        Ok(plan.columns.first().map(|column| (value, cast.unwrap_or(column.ty))))
    }

    /// Runs a source with the variables as its parameters.
    pub(super) async fn run_source(
        &mut self,
        source: &Source,
        shape: Shape,
        wanted: Wanted,
    ) -> SqlResult<Outcome> {
        let outcome = match self.plan(Fragment::Source(source), &shape).await {
            Ok(Some(plan)) => self.run_plan(source, plan, shape, wanted).await?,
            Ok(None) => Box::pin(self.run_parsed(source, shape, wanted)).await?,
            Err(error) if self.may_name_dropped(&error) => {
                Box::pin(self.run_parsed(source, shape, wanted)).await?
            }
            Err(error) => return Err(error),
        };
        // The next instruction may read a row variable without a plan.
        self.follow_changes().await?;
        Ok(outcome)
    }

    /// Returns whether a source may have failed to bind because it names a field that a variable has
    /// lost. Only [`Self::run_parsed`] knows such fields.
    pub(super) fn may_name_dropped(&self, error: &SqlError) -> bool {
        self.row_versions.has_followed() && error.state.as_str().starts_with("42")
    }

    /// Appends a parameter `variable.field` for each earlier field of the inputs. The binder takes it
    /// only if the row lacks that field. As in PostgreSQL, a dropped field thus stays readable.
    fn add_earlier_fields(
        &mut self,
        inputs: &[Input],
        arguments: &mut Arguments,
        (types, params): (&mut Vec<SqlType>, &mut Vec<Datum>),
    ) {
        for input in inputs {
            let name = arguments.names[input.slot].clone();
            // The parameter's name could not say which of two such variables it belongs to.
            if arguments.names.iter().filter(|other| **other == name).count() > 1 {
                continue;
            }
            let value = self.state.variables.get(input.of);
            for (field, value) in self.row_versions.earlier_fields(input.of, value) {
                arguments.names.push(format!("{name}.{}", field.name));
                types.push(field.ty);
                params.push(value);
            }
        }
    }

    /// Runs the plan that [`Self::plan`] has just returned for a source.
    pub(super) async fn run_plan(
        &mut self,
        source: &Source,
        plan: Arc<Plan>,
        shape: Shape,
        wanted: Wanted,
    ) -> SqlResult<Outcome> {
        let value = match wanted {
            // Such a query computes its row only when that is fetched.
            Wanted::Fetched => None,
            _ if self.may_call_directly(source) => {
                Some(self.value_with_calls(source, &plan).await?)
            }
            _ => self.simple_value(source, shape.results().first().copied())?.map(|it| it.0),
        };
        if let Some(value) = value {
            let held = self.state.held.pool().reserve();
            return Ok(Outcome::of_plan(plan, vec![vec![value]], 1, held));
        }
        let bound = self.instance.bindings.sites[source.site].bound.as_deref();
        let Some(bound) = bound.filter(|it| !(it.needs_volatile && self.cx.calls.is_read_only))
        else {
            // The error names the statement's command.
            return Box::pin(self.run_parsed(source, shape, wanted)).await;
        };
        self.state.variables.show(&bound.inputs);
        let params =
            &self.state.variables.parameters()[..self.instance.program.width(source.scope)];
        let cx = &mut *self.cx;
        let settings = self.settings.as_deref();
        let chosen = match plan.variants.common_tables.is_some() {
            true => set_config::using(cx, settings).plan_for_values(plan, params).await.transpose(),
            false => Some(Ok(plan)),
        };
        let outcome = match chosen {
            Some(Ok(plan)) => {
                Some(pin_in_place(|| nested::run_allowed(cx, settings, plan, params, wanted)).await)
            }
            Some(Err(error)) => Some(Err(error)),
            None => None,
        };
        self.state.variables.hide(&bound.inputs);
        if let Some(outcome) = outcome {
            return outcome;
        }
        // One of those partitions has changed.
        self.instance.bindings.sites[source.site].bound = None;
        Box::pin(self.bind(Fragment::Source(source), &shape)).await?;
        Box::pin(self.run_parsed(source, shape, wanted)).await
    }

    /// Runs a source from its syntax tree.
    async fn run_parsed(
        &mut self,
        source: &Source,
        shape: Shape,
        wanted: Wanted,
    ) -> SqlResult<Outcome> {
        let (parsed, _) = self.current(source, shape.results().first().copied()).await?;
        let inputs = self.instance.program.inputs(source);
        let mut types = self.parameter_types(source, &inputs);
        let mut arguments = self.instance.program.names(source.scope, self.conflict);
        self.state.variables.show(&inputs);
        let mut params = self.state.variables.parameters()[..types.len()].to_vec();
        self.state.variables.hide(&inputs);
        if self.row_versions.has_followed() {
            let arguments = Arc::make_mut(&mut arguments);
            self.add_earlier_fields(&inputs, arguments, (&mut types, &mut params));
        }
        let mut cx = self.cx.as_role(None);
        cx.arguments = Some(arguments);
        Box::pin(nested::run(&mut cx, &parsed, shape, (&types, &params), wanted)).await
    }

    /// Evaluates a generated expression, `SELECT` followed by one over `$1`, `$2` and so on.
    pub(super) async fn apply(
        &mut self,
        text: &'static str,
        (types, values): (&[SqlType], &[Datum]),
        cast: Option<SqlType>,
    ) -> SqlResult<Datum> {
        let site = self.instance.bindings.helper(text, types, cast);
        self.follow_changes().await?;
        if self.instance.bindings.ready(site, cast, types).is_none() {
            let shape = cast.map_or(Shape::Plain, Shape::Value);
            Box::pin(self.plan(Fragment::Helper(site, text, types), &shape)).await?;
        }
        let settings = self.settings.as_deref();
        let memory = self.state.held.pool();
        if let Some((_, plan)) = self.instance.bindings.ready(site, cast, types) {
            return with_scalars(self.cx, settings, memory, &self.last_time, |scalars| {
                scalars.value(plan, values)
            });
        }
        let plan = self.instance.bindings.sites[site].bound.as_ref().and_then(|it| it.plan.clone());
        let plan = plan.ok_or_else(|| SqlError::internal("an expression without a plan"))?;
        let run = nested::run_allowed(self.cx, settings, plan, values, Wanted::First(1));
        let row = Box::pin(run).await?.rows.pop();
        Ok(row.and_then(|row| row.into_iter().next()).unwrap_or(Datum::Null))
    }

    /// Converts a value as an assignment does.
    pub(super) async fn convert(
        &mut self,
        value: Datum,
        from: SqlType,
        to: SqlType,
    ) -> SqlResult<Datum> {
        if fits(from, to) || value.is_null() && !matches!(to, SqlType::Domain(_)) {
            return Ok(value);
        }
        from.check_field_positions(to)?;
        // The conversion of an anonymous record, or of an object's name, depends on the value.
        if from.may_show_names() || to.may_show_names() {
            return Box::pin(self.cx.cast(value, from, to)).await;
        }
        let from = if value.is_null() { SqlType::Text } else { from };
        self.apply("SELECT $1", (&[from], &[value]), Some(to)).await
    }
}
