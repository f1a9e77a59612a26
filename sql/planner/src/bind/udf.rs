//! Lookup of user-defined functions, and binding of their bodies.
//!
//! - UDF-1. A call binds against the signature. The body is bound at execution, with the arguments
//!   as parameters, so functions can recurse and see the current table definitions.
//! - UDF-2. The body can refer to an argument as `name` or `function.name`, unless a column has
//!   that name. In PL/pgSQL, [`VariableConflict`] decides between a variable and a column.

use std::borrow::Cow;
use std::fmt;

use sql_catalog::descriptor::definition::ObjectRef;
use sql_catalog::descriptor::extension::Provider;
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_catalog::function::{Body, CastContext, Function, FunctionRef, ParamType, UserFunction};
use sql_catalog::system;
use sql_parse as parse;
use sql_parse::procedural::VariableConflict;
use sql_parse::syntax::{self, Ident, Name};
use sql_parse::{Expression, Query};
use sql_plan::{Expr, Node, Plan, node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Field, SqlType, UserType};

use super::access::{field_at, row_fields};
use super::level::{Clause, Level};
use super::scope::Scope;
use super::standalone::guarded;
use super::{Binder, Environment, Resolver};

/// A function name as written in a call.
#[derive(Clone, Debug)]
pub(crate) struct Callee {
    /// The schema, unless it is a system schema.
    pub(crate) schema: Option<String>,
    /// The name.
    pub(crate) name: String,
    /// True if the name is qualified with a system schema, or stands for SQL syntax.
    pub(crate) is_built_in: bool,
}

impl Callee {
    /// Names a built-in function, whatever overloads users have defined.
    pub(crate) fn built_in(name: &str) -> Callee {
        Callee { is_built_in: true, ..Callee::bare(name) }
    }

    /// Names the functions on the search path.
    pub(crate) fn bare(name: &str) -> Callee {
        Callee { schema: None, name: name.to_owned(), is_built_in: false }
    }

    /// Returns whether the name has a schema other than a system schema.
    pub(crate) fn is_elsewhere(&self) -> bool {
        self.schema.is_some()
    }
}

impl fmt::Display for Callee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.schema {
            Some(schema) => write!(f, "{schema}.{}", self.name),
            None => f.write_str(&self.name),
        }
    }
}

/// The names by which a function body refers to its parameters.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Arguments {
    /// The function's name.
    pub function: String,
    /// Parameter names in order; empty for an unnamed one.
    pub names: Vec<String>,
    /// The label of the block that declares each name. Without an entry, the function's name.
    pub labels: Vec<String>,
    /// Transition tables, each with the parameter that holds its rows as an array.
    pub tables: Vec<(String, usize)>,
    /// Resolves conflicts with column names. `None` in SQL functions, where the column wins.
    pub conflict: Option<VariableConflict>,
}

impl Arguments {
    fn place_in(&self, label: &str, name: &str) -> Option<usize> {
        let label_of = |at: usize| self.labels.get(at).unwrap_or(&self.function);
        (0..self.names.len()).rfind(|at| self.names[*at] == name && label_of(*at) == label)
    }

    fn place(&self, name: &str) -> Option<usize> {
        // In PL/pgSQL, a later variable shadows an earlier one.
        self.names.iter().rposition(|known| !known.is_empty() && known == name)
    }
}

/// The columns of a function's rows, with their types.
type Columns = Vec<(String, SqlType)>;

/// Returns the user-defined overloads of a name. The plan depends on the whole set.
pub(super) fn user_functions(
    resolver: &mut Resolver<'_>,
    callee: &Callee,
) -> SqlResult<Vec<FunctionRef>> {
    let mut all = Vec::new();
    for group in resolver.catalog.routines(callee.schema.as_deref(), &callee.name)? {
        resolver.depend(&group);
        for routine in group.routines() {
            all.push(refresh_input_types(resolver, routine)?.function(&group)?);
        }
    }
    if all.is_empty() {
        all = range_constructors(resolver, callee)?;
    }
    if let (true, Some(schema)) = (all.is_empty(), &callee.schema)
        && schema != system::PUBLIC
        && ObjectRef::parse(schema).is_none()
        && Provider::parse(schema).is_none()
    {
        // Loading a schema's tables also loads the schema list.
        resolver.catalog.descriptors(schema)?;
        if !resolver.catalog.schemas().iter().any(|(known, _)| known == schema) {
            let text = format!("schema \"{schema}\" does not exist");
            return Err(SqlError::new(SqlState::INVALID_SCHEMA_NAME, text));
        }
    }
    Ok(all)
}

/// Returns the constructors of a user-defined range or multirange type, modelled on `int4range`
/// and `int4multirange`.
fn range_constructors(resolver: &mut Resolver<'_>, callee: &Callee) -> SqlResult<Vec<FunctionRef>> {
    let found = resolver.catalog.type_descriptor(callee.schema.as_deref(), &callee.name)?;
    let (like, ty, first) = match found.as_ref().and_then(|found| found.user_type()) {
        Some(UserType::Range(ty)) => ("int4range", ty, ty.oid() + 4),
        Some(UserType::Multirange(ty)) => ("int4multirange", ty, ty.oid() + 6),
        _ => return Ok(Vec::new()),
    };
    let range = SqlType::Range(ty);
    let own = |param: &ParamType| match param {
        ParamType::Exact(SqlType::Int4) => ParamType::Exact(ty.get().subtype),
        ParamType::Exact(SqlType::Int4Range) => ParamType::Exact(range),
        ParamType::Exact(SqlType::Int4Multirange) => ParamType::Exact(SqlType::Multirange(ty)),
        ParamType::Exact(SqlType::Array(_)) => range.array().map_or(*param, ParamType::Exact),
        other => *other,
    };
    let known = resolver.functions.functions(like).iter().zip(first..);
    known
        .map(|(known, oid)| {
            FunctionRef::define(format!("constructor {oid} {ty:?}"), || Function {
                oid,
                name: callee.name.clone().into(),
                args: known.args.iter().map(own).collect(),
                result: own(&known.result),
                ..Function::clone(known)
            })
        })
        .collect()
}

impl Binder<'_> {
    /// Binds the default of an omitted argument.
    pub(super) fn bind_argument_default(
        &mut self,
        function: &Function,
        at: usize,
    ) -> SqlResult<Expr> {
        let text = match function.body {
            Body::UserFunction(ref written) => {
                let first = function.args.len().saturating_sub(written.defaults.len());
                at.checked_sub(first).and_then(|at| written.defaults.get(at))
            }
            _ => None,
        };
        let text = text.ok_or_else(|| SqlError::internal("omitted argument has no default"))?;
        let expression = parse::parse_expression(text)?;
        match function.args.get(at) {
            Some(ParamType::Exact(ty)) => self.stored_expression(&expression, None, *ty),
            _ => self.free_expression(&expression),
        }
    }

    /// Binds an expression of any type with no columns in scope.
    fn free_expression(&mut self, expression: &Expression) -> SqlResult<Expr> {
        // The statement's source map does not apply to stored text.
        let source_map =
            std::mem::replace(&mut self.origin.source_map, expression.source_map.clone());
        let result = self.within(Level::new(Scope::default(), Clause::Default), |binder| {
            let expr = binder.expr(&expression.ast)?;
            binder.settle(expr, None)
        });
        self.origin.source_map = source_map;
        Ok(result?.0)
    }

    /// Records a user-defined call's writes and EXECUTE privilege. Fails with 42809 for a procedure
    /// outside CALL or a function in CALL.
    pub(super) fn record_user_call(
        &mut self,
        function: &Function,
        written: &UserFunction,
        is_call: bool,
        position: Option<u32>,
    ) -> SqlResult<()> {
        self.access.writes |= written.writes;
        self.require_call(written.group, function.oid);
        if written.is_procedure == is_call {
            return Ok(());
        }
        let types = function.args.iter().map(|ty| match ty {
            ParamType::Exact(ty) => ty.name(),
            _ => "anyelement".to_owned(),
        });
        let shown = format!("{}({})", function.name, types.collect::<Vec<_>>().join(", "));
        let (text, hint) = match written.is_procedure {
            true => (format!("{shown} is a procedure"), "To call a procedure, use CALL."),
            false => (format!("{shown} is not a procedure"), "To call a function, use SELECT."),
        };
        Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text).hint(hint).at_if(position))
    }

    /// Resolves a name in a function body as an argument or one of its fields (UDF-2).
    pub(super) fn resolve_argument(
        &mut self,
        table: Option<&str>,
        name: &str,
        position: Option<u32>,
    ) -> SqlResult<Option<Expr>> {
        let parts: Vec<&str> = table.into_iter().chain([name]).collect();
        self.bind_variable(&parts, position)
    }

    /// Binds `[label.]variable[.field]`.
    fn bind_variable(&mut self, parts: &[&str], position: Option<u32>) -> SqlResult<Option<Expr>> {
        let Some(arguments) = self.parameters.arguments else { return Ok(None) };
        let (at, field) = match *parts {
            [name] => (arguments.place(name), None),
            [first, second] => match arguments.place_in(first, second) {
                Some(at) => (Some(at), None),
                None => (arguments.place(first), Some(second)),
            },
            [label, name, field] => (arguments.place_in(label, name), Some(field)),
            _ => (None, None),
        };
        let Some(at) = at else { return Ok(None) };
        let value = self.parameters.parameter(at, position)?;
        let Some(field) = field else { return Ok(Some(value)) };
        let fields = row_fields(&self.levels, &value).unwrap_or_default();
        let found = fields.iter().position(|(known, _)| known == field);
        // A trigger declares `new.ctid` and `old.ctid` as variables of their own.
        if found.is_none()
            && let Some(own) = arguments.place(&format!("{}.{field}", arguments.names[at]))
        {
            return self.parameters.parameter(own, position).map(Some);
        }
        found.map(|at| field_at(&mut self.budget, &value, at, fields[at].1)).transpose()
    }

    /// Binds a reference as a PL/pgSQL variable, unless it means a column. Fails with 42702 if it
    /// could be either.
    pub(super) fn procedural_variable(
        &mut self,
        schema: Option<&str>,
        table: Option<&str>,
        name: &str,
        position: Option<u32>,
    ) -> SqlResult<Option<Expr>> {
        let Some(conflict) = self.parameters.arguments.and_then(|arguments| arguments.conflict)
        else {
            return Ok(None);
        };
        // Views, checks and other stored definitions do not see the caller's variables.
        if !self.origin.is_in_own_text() || self.levels.is_in_stored_clause() {
            return Ok(None);
        }
        let parts: Vec<&str> = schema.into_iter().chain(table).chain([name]).collect();
        let Some(variable) = self.bind_variable(&parts, position)? else { return Ok(None) };
        let mut scopes =
            self.levels.iter().rev().filter(|level| !level.closed).map(|level| &level.scope);
        let is_column = match table {
            None => scopes.any(|scope| {
                !matches!(scope.unqualified(name), Ok(None)) || scope.item(None, name).is_some()
            }),
            Some(table) => scopes
                .find_map(|scope| Some((scope, scope.item(schema, table)?)))
                .is_some_and(|(scope, item)| {
                    scope.named().any(|entry| entry.table == Some(item) && entry.name == name)
                }),
        };
        match conflict {
            VariableConflict::UseColumn if is_column => Ok(None),
            VariableConflict::Error if is_column => {
                let text = format!("column reference \"{}\" is ambiguous", parts.join("."));
                let detail = "It could refer to either a PL/pgSQL variable or a table column.";
                Err(SqlError::new(SqlState::AMBIGUOUS_COLUMN, text).detail(detail).at_if(position))
            }
            _ => Ok(Some(variable)),
        }
    }

    /// Expands a row variable such as `new.*` into field references. Returns `None` for other
    /// names.
    pub(super) fn fields_of_argument(
        &mut self,
        table: &Name,
    ) -> SqlResult<Option<Vec<syntax::Expr>>> {
        let (Some(arguments), Some(name)) = (self.parameters.arguments, table.unqualified()) else {
            return Ok(None);
        };
        let Some(at) = arguments.place(name) else { return Ok(None) };
        let variable = Ident { position: table.position, ..Ident::quoted(name) };
        let row = self.parameters.parameter(at, None)?;
        let field =
            |(field, _)| syntax::Expr::Qualified(vec![variable.clone(), Ident::quoted(field)]);
        Ok(row_fields(&self.levels, &row).map(|fields| fields.into_iter().map(field).collect()))
    }

    /// Coerces a query's columns to a function's result types, or fails with 42P13.
    fn coerce_result(
        &mut self,
        root: Node,
        columns: &mut [sql_plan::OutputColumn],
        types: &[SqlType],
    ) -> SqlResult<Node> {
        if columns.len() != types.len() {
            let detail = match columns.len() < types.len() {
                _ if types.len() == 1 => "Final statement must return exactly one column.",
                true => "Final statement returns too few columns.",
                false => "Final statement returns too many columns.",
            };
            return Err(SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, detail));
        }
        let mut exprs = Vec::with_capacity(columns.len());
        let mut is_same = true;
        for (at, (column, ty)) in columns.iter_mut().zip(types).enumerate() {
            let slot = Expr::Slot(at, column.ty);
            column.ty.check_field_positions(*ty)?;
            if column.ty == *ty || *ty == SqlType::Void {
                exprs.push(slot);
                continue;
            }
            is_same = false;
            let from = column.ty;
            let cast = match (column.fields.take(), *ty) {
                (Some(fields), SqlType::Composite(row_type)) => {
                    let fields = fields.into_iter().enumerate();
                    let fields =
                        fields.map(|(at, (_, ty))| Expr::Field(Box::new(slot.clone()), at, ty));
                    let row = Expr::Row(fields.collect(), None);
                    let row = self.cast_row(row, row_type, CastContext::Assignment, None)?;
                    let branches = vec![(Expr::Not(Box::new(Expr::IsNull(Box::new(slot)))), row)];
                    Some(Expr::Case { branches, otherwise: None, ty: *ty })
                }
                _ => self.try_coerce(slot, *ty, CastContext::Assignment, None)?,
            };
            exprs.push(cast.ok_or_else(|| {
                let detail = match types.len() {
                    1 => format!("Actual return type is {}.", from.name()),
                    _ => format!(
                        "Final statement returns {} instead of {} at column {}.",
                        from.name(),
                        ty.name(),
                        at + 1
                    ),
                };
                SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, detail)
            })?);
            column.ty = *ty;
        }
        if is_same {
            return Ok(root);
        }
        let is_query =
            !matches!(root, Node::Insert(_) | Node::Update(_) | Node::Delete(_) | Node::Merge(_));
        let input = match is_query {
            true => root,
            // Run DML as a materialized CTE, so it completes even if its rows are not read.
            false => {
                let types = root.types();
                self.subplans.ctes.push(root);
                let index = self.subplans.ctes.len() - 1;
                Node::CteScan(node::CteScan { index, types, materialized: Some(true) })
            }
        };
        Ok(Node::Project(node::Project { input: Box::new(input), exprs }))
    }

    /// Converts a value by assignment cast, or else through text.
    fn convert_value(&mut self, value: Expr, ty: SqlType) -> SqlResult<Expr> {
        if let Some(cast) = self.try_coerce(value.clone(), ty, CastContext::Assignment, None)? {
            return Ok(cast);
        }
        let cast = Expr::Cast { input: Box::new(value), ty: ty.underlying(), explicit: false };
        self.with_domain_checks(cast, ty)
    }
}

/// Returns a user-defined function's columns in FROM. `declared` is the column definition list.
pub(super) fn user_function_columns(
    function: &Function,
    written: &UserFunction,
    ty: SqlType,
    declared: Option<Columns>,
) -> SqlResult<Columns> {
    if !function.columns.is_empty() {
        return Ok(written.columns.iter().cloned().zip(function.columns.iter().copied()).collect());
    }
    match (ty.underlying(), declared) {
        (SqlType::Record, Some(declared)) => Ok(declared),
        (SqlType::Record, None) => {
            let text = "a column definition list is required for functions returning \"record\"";
            Err(SqlError::new(SqlState::SYNTAX_ERROR, text))
        }
        (SqlType::Composite(ty), _) => {
            let field = |field: &Field| (field.name.to_string(), field.ty);
            Ok(ty.get().fields.iter().map(field).collect())
        }
        _ => {
            let name = written.columns.first().map_or(&*function.name, String::as_str);
            Ok(vec![(name.to_owned(), ty)])
        }
    }
}

/// Refreshes the arguments that have a table's row type, or an array of it.
pub(super) fn refresh_input_types<'r>(
    resolver: &mut Resolver<'_>,
    routine: &'r RoutineDescriptor,
) -> SqlResult<Cow<'r, RoutineDescriptor>> {
    let mut present = Cow::Borrowed(routine);
    for (at, parameter) in routine.parameters.iter().enumerate() {
        if let (true, ParamType::Exact(ty)) = (parameter.mode.is_input(), parameter.ty)
            && let SqlType::Composite(old) = ty.element().unwrap_or(ty)
            && let SqlType::Composite(new) = refresh_row_type(resolver, SqlType::Composite(old))?
            && !old.is_same_version(new)
        {
            let ty = ty.with_type(UserType::Composite(new))?;
            present.to_mut().parameters[at].ty = ParamType::Exact(ty);
        }
    }
    Ok(present)
}

/// Refreshes a table's row type, which may have changed since the function was created.
pub(super) fn refresh_row_type(resolver: &mut Resolver<'_>, ty: SqlType) -> SqlResult<SqlType> {
    let SqlType::Composite(composite) = ty else { return Ok(ty) };
    let Some((table, _)) = system::table_of_row_type(composite.oid()) else {
        return Ok(ty);
    };
    let table = resolver.catalog.table_by_id(sql_catalog::descriptor::TableId(table))?;
    let Some(table) = table else { return Ok(ty) };
    resolver.depend_on_table(&table);
    system::type_of_rows(&table)
}

/// Binds the default of a polymorphic parameter.
pub fn bind_free(expression: &Expression, environment: &Environment<'_>) -> SqlResult<Expr> {
    guarded(Some(expression), environment, |binder| binder.free_expression(expression))
}

/// Binds a function's final statement, which produces its result.
pub(crate) fn bind_as(
    query: &Query,
    types: &[SqlType],
    environment: &Environment<'_>,
) -> SqlResult<Plan> {
    let mut binder = Binder::new(environment, query.source_map.clone());
    let (root, mut columns) = binder.statement(query)?;
    let root = binder.coerce_result(root, &mut columns, types)?;
    binder.finish(root, columns)
}

/// Binds a conversion to `ty`, through text if necessary.
pub fn bind_cast(value: Expr, ty: SqlType, environment: &Environment<'_>) -> SqlResult<Expr> {
    let level = Level::new(Scope::default(), Clause::Default);
    guarded(None, environment, |binder| {
        Ok(binder.within(level, |binder| binder.convert_value(value, ty))?.0)
    })
}

/// Binds a single-column query and converts its result to `ty`.
pub(crate) fn bind_typed(
    query: &Query,
    ty: SqlType,
    environment: &Environment<'_>,
) -> SqlResult<Plan> {
    let mut binder = Binder::new(environment, query.source_map.clone());
    let (root, mut columns) = binder.statement(query)?;
    let [column] = columns.as_mut_slice() else { return binder.finish(root, columns) };
    column.ty.check_field_positions(ty)?;
    if column.ty == ty {
        return binder.finish(root, columns);
    }
    let cast = binder.convert_value(Expr::Slot(0, column.ty), ty)?;
    column.ty = ty;
    let root = Node::Project(node::Project { input: Box::new(root), exprs: vec![cast] });
    binder.finish(root, columns)
}
