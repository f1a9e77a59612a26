//! Binds expressions outside a statement, such as those that a schema change evaluates.
//!
//! The result carries its required privileges ([`Expr::Guarded`]). It reads no table itself: a
//! function with a subquery stays a call, and its statements are checked when they run.

use std::ops::ControlFlow;
use std::sync::Arc;

use sql_catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use sql_catalog::function::CastContext;
use sql_parse::Expression;
use sql_parse::source_map::SourceMap;
use sql_parse::walk;
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::level::{Clause, Level};
use super::scope::{Item, Scope};
use super::{Binder, Environment, table};

/// Runs `bind` and attaches the privileges that it has collected. `own_text` is the expression if
/// the client wrote it. Only such a text needs USAGE on the schemas that it names.
pub(super) fn guarded(
    own_text: Option<&Expression>,
    environment: &Environment<'_>,
    bind: impl FnOnce(&mut Binder<'_>) -> SqlResult<Expr>,
) -> SqlResult<Expr> {
    let source_map =
        own_text.map_or_else(|| Arc::new(SourceMap::none()), |text| text.source_map.clone());
    let mut binder = Binder::new(environment, source_map);
    binder.mode.is_standalone = true;
    let expr = bind(&mut binder)?;
    let mut required = binder.access.required_privileges;
    required.retain(|need| need.is_named || !need.rights.is_empty());
    Ok(if required.is_empty() { expr } else { Expr::Guarded(Box::new(expr), required.into()) })
}

/// Fails with 0A000 if an expression outside a query has a subquery. One that is stored with a table
/// reads only its own row, or other tables could invalidate its results and its place in a dump.
pub(super) fn check_no_subquery(expression: &Expression, clause: Clause) -> SqlResult<()> {
    let found = walk::nodes(&*expression.ast, |node| match node {
        walk::Node::Query(_) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    });
    if found.is_continue() {
        return Ok(());
    }
    let text = format!("cannot use subquery in {}", clause.name().trim_end_matches('s'));
    Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text))
}

/// Binds a check over `table`'s columns or, without a table, a default of type `ty`.
pub fn bind_expression(
    expression: &Expression,
    table: Option<&Arc<TableDescriptor>>,
    ty: SqlType,
    environment: &Environment<'_>,
) -> SqlResult<Expr> {
    if expression.source_map.is_written {
        check_no_subquery(
            expression,
            if table.is_some() { Clause::Check } else { Clause::Default },
        )?;
    }
    guarded(Some(expression), environment, |binder| binder.stored_expression(expression, table, ty))
}

/// Binds a stored condition over a table's columns.
pub fn bind_check(
    expression: &Expression,
    table: &Arc<TableDescriptor>,
    environment: &Environment<'_>,
) -> SqlResult<Expr> {
    guarded(None, environment, |binder| {
        binder.stored_expression(expression, Some(table), SqlType::Bool)
    })
}

/// Binds the default of a column, or else that of its type.
pub fn bind_default(column: &ColumnDescriptor, environment: &Environment<'_>) -> SqlResult<Expr> {
    guarded(None, environment, |binder| binder.default_of(column))
}

fn bind_over(
    expression: &Expression,
    table: &Arc<TableDescriptor>,
    clause: Clause,
    environment: &Environment<'_>,
) -> SqlResult<Expr> {
    if expression.source_map.is_written {
        check_no_subquery(expression, clause)?;
    }
    let mut scope = Scope::default();
    scope.add(Item::of(table), table::columns(table));
    guarded(Some(expression), environment, |binder| {
        binder.resolver.adopt_locale(table);
        let (mut expr, _) =
            binder.within(Level::new(scope, clause), |binder| binder.expr(&expression.ast))?;
        // The caller refuses a partition key that reads a generated column.
        if clause != Clause::PartitionKey {
            binder.expand_stored(&mut expr, table, 0, false)?;
        }
        Ok(expr)
    })
}

/// Binds an expression of any type over a table's columns.
pub fn bind_any(
    expression: &Expression,
    table: &Arc<TableDescriptor>,
    environment: &Environment<'_>,
) -> SqlResult<Expr> {
    bind_over(expression, table, Clause::Index, environment)
}

/// Binds an expression of a partition key over a table's columns.
pub fn bind_partition_key(
    expression: &Expression,
    table: &Arc<TableDescriptor>,
    environment: &Environment<'_>,
) -> SqlResult<Expr> {
    bind_over(expression, table, Clause::PartitionKey, environment)
}

/// Binds an expression over a table's columns for assignment to `column`.
pub fn bind_value(
    expression: &Expression,
    table: &Arc<TableDescriptor>,
    column: &str,
    ty: SqlType,
    environment: &Environment<'_>,
) -> SqlResult<Expr> {
    guarded(Some(expression), environment, |binder| {
        binder.value_over(expression, table, column, ty)
    })
}

/// Like [`bind_value`], for a stored expression.
pub fn bind_generated(
    expression: &Expression,
    table: &Arc<TableDescriptor>,
    column: &str,
    ty: SqlType,
    environment: &Environment<'_>,
) -> SqlResult<Expr> {
    guarded(None, environment, |binder| binder.value_over(expression, table, column, ty))
}

/// Binds EXECUTE's arguments to a prepared statement's parameter types.
pub fn bind_arguments(
    arguments: &[Expression],
    types: &[SqlType],
    environment: &Environment<'_>,
) -> SqlResult<Vec<Expr>> {
    let bind = |(index, (argument, ty)): (usize, (&Expression, &SqlType))| {
        guarded(Some(argument), environment, |binder| binder.bind_argument(argument, index, *ty))
    };
    arguments.iter().zip(types).enumerate().map(bind).collect()
}

impl Binder<'_> {
    fn bind_argument(
        &mut self,
        argument: &Expression,
        index: usize,
        ty: SqlType,
    ) -> SqlResult<Expr> {
        check_no_subquery(argument, Clause::Execute)?;
        self.levels.push(Level::new(Scope::default(), Clause::Execute));
        let position = argument.ast.position();
        let expr = self.expr(&argument.ast)?;
        let from = expr.ty();
        self.try_coerce(expr, ty, CastContext::Assignment, position)?.ok_or_else(|| {
            let text = format!(
                "parameter ${} of type {} cannot be coerced to the expected type {}",
                index + 1,
                from.name(),
                ty.name()
            );
            SqlError::new(SqlState::DATATYPE_MISMATCH, text)
                .hint("You will need to rewrite or cast the expression.")
                .at_if(position)
        })
    }
}
