//! JSON_EXISTS, JSON_VALUE, JSON_QUERY and JSON_TABLE. [`sql_catalog::function::sql_json`] describes
//! the arguments of their internal functions.

use std::collections::BTreeSet;

use sql_catalog::function::CastContext;
use sql_catalog::function::sql_json::{Operation, QUERY, Step, TABLE};
use sql_parse::sql_json::{Behavior, Call, Column, Output, Wrapper};
use sql_parse::syntax::{self, Value};
use sql_plan::Expr;
use sql_plan::node::SetCall;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::json::{text_of, write_string};
use sql_values::types::{Datum, Form, SqlType};

use super::Binder;
use super::comparable::constant;
use super::level::Clause;
use super::sql_json::{function, integer, is_plain};

impl Binder<'_> {
    /// Binds a call of an SQL/JSON function in an expression.
    pub(super) fn bind_json_query_call(
        &mut self,
        name: &str,
        call: &Call<'_>,
        written: &syntax::Call,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        if name.ends_with("agg") {
            return self.bind_json_aggregate(name, call, written, position);
        }
        if written.has_modifiers() {
            let text = format!("{name} is not an aggregate function");
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text).at_if(position));
        }
        self.bind_json_scalar(name, call, position)
    }

    /// Binds a call of an SQL/JSON function that is neither an aggregate nor JSON_TABLE.
    pub(super) fn bind_json_scalar(
        &mut self,
        name: &str,
        call: &Call<'_>,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let (operation, ty) = match name {
            "json_exists" => (Operation::Exists, SqlType::Bool),
            "json_value" => (Operation::Value, SqlType::Text),
            "json_query" => (Operation::Query, SqlType::Jsonb),
            "json_table" | "json_arrayagg" | "json_objectagg" => {
                return Err(syntax(
                    format!("{} is not allowed here", name.to_uppercase()),
                    position,
                ));
            }
            _ => return self.bind_json_constructor(name, call, position),
        };
        if operation == Operation::Value && call.output.is_formatted {
            let text = "cannot specify FORMAT JSON in RETURNING clause of JSON_VALUE()";
            return Err(syntax(text, position));
        }
        let ty = call.output.ty.map_or(Ok(ty), |ty| self.type_of(ty))?;
        let mut arguments = Arguments::of(self, call, position)?;
        let written = call.args.get(1).ok_or_else(|| SqlError::internal("missing path"))?;
        let path = self.json_path_of(written.expr)?;
        let subject = Subject { operation, ty, column: None };
        let result = arguments.add_value(self, &subject, path, &call.output)?;
        let function = function(&self.resolver, QUERY + u32::from(arguments.is_stable))?;
        self.json_result(
            Expr::Call { function, args: arguments.list, ty: result.yielded() },
            result,
        )
    }

    /// Gives the value of a query function or column its declared type.
    pub(super) fn json_result(&mut self, value: Expr, result: JsonResult) -> SqlResult<Expr> {
        let value = match result.defaults {
            Some(defaults) => {
                let ty = result.ty.underlying();
                let field = |at, ty| Expr::Field(Box::new(Expr::Operand(SqlType::Record)), at, ty);
                let branches = [1, 2].map(|at| field(at, SqlType::Bool)).into_iter().zip(*defaults);
                let otherwise = Some(Box::new(field(0, ty)));
                let chosen = Expr::Case { branches: branches.collect(), otherwise, ty };
                Expr::WithOperand(Box::new((value, chosen)))
            }
            None => value,
        };
        match result.on_refusal {
            Some(fallback) => self.checked_or(value, fallback, result.ty),
            None => self.with_domain_checks(value, result.ty),
        }
    }

    /// Binds JSON_TABLE. Returns its call and its columns, whose values need [`Self::json_result`].
    pub(super) fn bind_json_table(
        &mut self,
        call: &Call<'_>,
        position: Option<u32>,
    ) -> SqlResult<(SetCall, Vec<(String, JsonResult)>)> {
        let fails_on_error = match call.output.on_error {
            Some(Behavior::Error) => true,
            None | Some(Behavior::EmptyArray) => false,
            Some(_) => {
                return Err(syntax("invalid ON ERROR behavior", position).detail(
                    "Only EMPTY [ ARRAY ] or ERROR is allowed in the top-level ON ERROR clause.",
                ));
            }
        };
        let mut names = BTreeSet::new();
        let own = call.paths.iter().flat_map(|path| &path.columns).map(|column| &column.name);
        if let Some(name) = call.path_names.iter().chain(own).find(|name| !names.insert(*name)) {
            let text = format!("duplicate JSON_TABLE column or path name: {name}");
            return Err(SqlError::new(SqlState::DUPLICATE_ALIAS, text).at_if(position));
        }
        let mut arguments = Arguments::of(self, call, position)?;
        let mut columns = Vec::new();
        for rows in &call.paths {
            if !matches!(rows.path, syntax::Expr::Literal(it) if matches!(it.value, Value::String(_)))
            {
                let text = "only string constants are supported in JSON_TABLE path specification";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text).at_if(position));
            }
            if rows.columns.iter().filter(|column| column.output.ty.is_none()).count() > 1 {
                return Err(syntax("only one FOR ORDINALITY column is allowed", position));
            }
            let depth = u16::try_from(rows.depth).map_err(|_| sql_parse::too_complex())?;
            let step = Step { fails_on_error, depth, ..plain_step(Operation::Rows) };
            arguments.add_plain(step, self.json_path_of(rows.path)?);
            for column in &rows.columns {
                columns.push((column.name.clone(), arguments.add_column(self, column)?));
            }
        }
        let function = function(&self.resolver, TABLE + u32::from(arguments.is_stable))?;
        Ok((
            SetCall { function, args: arguments.list, slots: columns.len(), is_on_demand: false },
            columns,
        ))
    }

    fn json_path_of(&mut self, written: &syntax::Expr) -> SqlResult<Expr> {
        let (path, place) = self.located(written)?;
        let from = path.ty();
        self.try_coerce(path, SqlType::Jsonpath, CastContext::Explicit, place)?.ok_or_else(|| {
            let text = format!(
                "JSON path expression must be of type jsonpath, not of type {}",
                from.name()
            );
            SqlError::new(SqlState::DATATYPE_MISMATCH, text).at_if(place)
        })
    }

    /// Binds a DEFAULT expression.
    fn json_default(&mut self, written: &syntax::Expr, ty: SqlType) -> SqlResult<Expr> {
        let (value, place) = self.located(written)?;
        if value.any(&mut |part| matches!(part, Expr::Slot(..) | Expr::Outer { .. }))
            || value.has_subquery()
        {
            let text = "can only specify a constant, non-aggregate function, or operator expression for DEFAULT";
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text).at_if(place));
        }
        let from = value.ty();
        // An explicit cast would cut a string that is too long.
        let context = if ty.is_text() { CastContext::Assignment } else { CastContext::Explicit };
        self.try_coerce(value, ty, context, place)?.ok_or_else(|| {
            let from = from.name();
            let to = ty.name();
            let text = format!("cannot cast behavior expression of type {from} to {to}");
            SqlError::new(SqlState::CANNOT_COERCE, text).at_if(place)
        })
    }
}

fn syntax(text: impl Into<String>, position: Option<u32>) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(position)
}

fn plain_step(operation: Operation) -> Step {
    Step {
        operation,
        fails_on_empty: false,
        fails_on_error: false,
        reports_outcome: false,
        depth: 0,
    }
}

fn null() -> Expr {
    Expr::Const(Datum::Null, SqlType::Text)
}

/// True if a path may have a datetime method, whose result can depend on the time zone.
fn may_use_time_zone(path: &Expr) -> bool {
    const METHODS: [&str; 6] =
        [".date(", ".datetime(", ".time(", ".time_tz(", ".timestamp(", ".timestamp_tz("];
    match path {
        Expr::Const(Datum::Packed(_, path), _) => {
            METHODS.iter().any(|method| text_of(path).contains(method))
        }
        other => !matches!(other, Expr::Const(..)),
    }
}

/// The declared type of a query function or column.
#[derive(Clone)]
pub(super) struct JsonResult {
    pub(super) ty: SqlType,
    /// The value of ON ERROR, which also replaces one that a domain refuses.
    on_refusal: Option<Expr>,
    /// The values of ON EMPTY and ON ERROR, if one must be computed ([`Step::reports_outcome`]).
    defaults: Option<Box<[Expr; 2]>>,
}

impl JsonResult {
    /// Returns the type that the internal function yields.
    pub(super) fn yielded(&self) -> SqlType {
        if self.defaults.is_some() { SqlType::Record } else { self.ty.underlying() }
    }
}

/// A query function or a column.
struct Subject<'a> {
    /// `Exists`, `Value` or `Query`.
    operation: Operation,
    ty: SqlType,
    column: Option<&'a str>,
}

/// The arguments of an internal function.
struct Arguments {
    list: Vec<Expr>,
    /// True if the result depends on settings.
    is_stable: bool,
    position: Option<u32>,
}

impl Arguments {
    /// Begins with the document and the variables.
    fn of(binder: &mut Binder<'_>, call: &Call<'_>, position: Option<u32>) -> SqlResult<Arguments> {
        let written = call.args.first().ok_or_else(|| SqlError::internal("missing document"))?;
        let place = written.expr.position();
        let document = match written.expr {
            syntax::Expr::Literal(value) if !matches!(value.value, Value::Parameter(_)) => {
                binder.expr(written.expr)?
            }
            _ => binder.json_argument(written)?,
        };
        let document = binder.explicit_cast(document, SqlType::Jsonb, place, place)?;
        let mut list = vec![document, integer(call.passed.len() as i32)];
        let mut is_stable = false;
        for (name, value) in call.variables.iter().zip(&call.passed) {
            let value = binder.json_argument(value)?;
            is_stable |= !is_plain(value.ty());
            list.extend([Expr::Const(Datum::text(name.as_str()), SqlType::Text), value]);
        }
        Ok(Arguments { list, is_stable, position })
    }

    /// Adds a step that converts no value.
    fn add_plain(&mut self, step: Step, path: Expr) {
        self.is_stable |= may_use_time_zone(&path);
        let ty = Expr::Const(Datum::Int8(SqlType::Int4.number()), SqlType::Int8);
        self.list.extend([integer(step.number()), path, ty, null(), null(), null()]);
    }

    /// Adds a column of JSON_TABLE and returns its type.
    fn add_column(
        &mut self,
        binder: &mut Binder<'_>,
        column: &Column<'_>,
    ) -> SqlResult<JsonResult> {
        let output = &column.output;
        let Some(ty) = output.ty else {
            self.add_plain(plain_step(Operation::Ordinality), null());
            return Ok(JsonResult { ty: SqlType::Int4, on_refusal: None, defaults: None });
        };
        let ty = binder.type_of(ty)?;
        let path = match column.path {
            Some(path) => binder.json_path_of(path)?,
            None => {
                let mut path = String::from("$.");
                write_string(&column.name, &mut path);
                binder.literal(&path, SqlType::Jsonpath, true)?
            }
        };
        let own = ty.underlying();
        let is_json = output.is_formatted
            || output.wrapper.is_some()
            || output.omits_quotes.is_some()
            || matches!(own, SqlType::Json | SqlType::Jsonb)
            || matches!(own.form(), Form::Array | Form::Record);
        let operation = match (column.is_test, is_json) {
            (true, _) => Operation::Exists,
            (_, true) => Operation::Query,
            _ => Operation::Value,
        };
        let subject = Subject { operation, ty, column: Some(&column.name) };
        self.add_value(binder, &subject, path, output)
    }

    /// Adds the step of a query function or column.
    fn add_value(
        &mut self,
        binder: &mut Binder<'_>,
        subject: &Subject<'_>,
        path: Expr,
        output: &Output<'_>,
    ) -> SqlResult<JsonResult> {
        let operation = match (output.wrapper, output.omits_quotes == Some(true)) {
            (None | Some(Wrapper::Without), false) => subject.operation,
            (None | Some(Wrapper::Without), true) => Operation::Unquoted,
            (Some(Wrapper::Conditional), false) => Operation::WrappedIfSeveral,
            (Some(Wrapper::Unconditional), false) => Operation::Wrapped,
            (Some(_), true) => {
                let text =
                    "SQL/JSON QUOTES behavior must not be specified when WITH WRAPPER is used";
                return Err(syntax(text, self.position));
            }
        };
        let fails = |behavior| matches!(behavior, Some(Behavior::Error));
        let fails_on_empty = fails(output.on_empty);
        let fails_on_error = fails(output.on_error);
        let ty = subject.ty.underlying();
        if ty.holds_names() {
            binder.resolver.look_up(sql_catalog::CatalogPreload::Objects);
        }
        // PostgreSQL lets an index or generated column return a date, although settings affect its
        // input. The opaque constant keeps such a call on the node that knows the settings.
        let is_stored = |clause| matches!(clause, Clause::Generated | Clause::Index);
        let is_stored = binder.levels.last().is_some_and(|level| is_stored(level.clause));
        self.is_stable |= may_use_time_zone(&path) || !is_plain(ty) && !is_stored;
        let is_test = operation == Operation::Exists;
        let on_error = output.on_error.or(is_test.then_some(Behavior::Truth(Some(false))));
        let on_empty = self.fallback(binder, subject, output.on_empty, "EMPTY")?;
        let on_error = self.fallback(binder, subject, on_error, "ERROR")?;
        let name = Expr::Const(subject.column.map_or(Datum::Null, Datum::text), SqlType::Text);
        // The value may be the default of ON EMPTY, whose violation must not be hidden.
        let is_replaced = matches!(subject.ty.uncollated(), SqlType::Domain(_))
            && !fails_on_error
            && !matches!(output.on_empty, Some(Behavior::Default(_)));
        let on_refusal = is_replaced.then(|| match &on_error {
            Expr::Const(Datum::Null, _) => Expr::Const(Datum::Null, ty),
            value => value.clone(),
        });
        // An argument would be evaluated even if it is not needed, and could raise its error.
        let mut given = [on_empty, on_error];
        let reports_outcome = given.iter().any(|value| !matches!(value, Expr::Const(..)));
        let defaults = reports_outcome.then(|| {
            Box::new(std::mem::replace(&mut given, [null(), null()]).map(|value| match value {
                Expr::Const(Datum::Null, _) => Expr::Const(Datum::Null, ty),
                value => value,
            }))
        });
        let number = match is_plain(ty) && !reports_outcome {
            true => Expr::Const(Datum::Int8(ty.number()), SqlType::Int8),
            false => constant(Datum::Int8(ty.number())),
        };
        let step = Step { operation, fails_on_empty, fails_on_error, reports_outcome, depth: 0 };
        let [on_empty, on_error] = given;
        self.list.extend([integer(step.number()), path, number, on_empty, on_error, name]);
        Ok(JsonResult { ty: subject.ty, on_refusal, defaults })
    }

    /// Binds the value of ON EMPTY or ON ERROR.
    fn fallback(
        &self,
        binder: &mut Binder<'_>,
        subject: &Subject<'_>,
        behavior: Option<Behavior<'_>>,
        event: &str,
    ) -> SqlResult<Expr> {
        let ty = subject.ty.underlying();
        let is_test = subject.operation == Operation::Exists;
        let is_query = subject.operation == Operation::Query;
        let text = match behavior {
            None | Some(Behavior::Error) => return Ok(null()),
            Some(Behavior::Null) if !is_test => return Ok(null()),
            Some(Behavior::Truth(None)) if is_test => return Ok(null()),
            Some(Behavior::Default(value)) if !is_test => return binder.json_default(value, ty),
            Some(Behavior::Truth(Some(truth))) if is_test => match ty.category() {
                'N' => u8::from(truth).to_string(),
                _ => truth.to_string(),
            },
            Some(Behavior::EmptyArray) if is_query && ty.element().is_none() => "[]".to_owned(),
            Some(Behavior::EmptyArray | Behavior::EmptyObject) if is_query => "{}".to_owned(),
            Some(_) => return Err(invalid_behavior(subject, event).at_if(self.position)),
        };
        binder.literal(&text, ty, false).map_err(|error| error.at_if(self.position))
    }
}

fn invalid_behavior(subject: &Subject<'_>, event: &str) -> SqlError {
    let (allowed, function, columns) = match subject.operation {
        Operation::Exists => ("TRUE, FALSE, or UNKNOWN", "JSON_EXISTS()", "EXISTS columns"),
        Operation::Value => ("NULL, or DEFAULT expression", "JSON_VALUE()", "scalar columns"),
        _ => (
            "NULL, EMPTY ARRAY, EMPTY OBJECT, or DEFAULT expression",
            "JSON_QUERY()",
            "formatted columns",
        ),
    };
    let column = subject.column.map(|name| format!(" for column \"{name}\""));
    let place = if column.is_some() { columns } else { function };
    syntax(format!("invalid ON {event} behavior{}", column.unwrap_or_default()), None)
        .detail(format!("Only ERROR, {allowed} is allowed in ON {event} for {place}."))
}
