//! The session's prepared statements as a running statement uses them.
//!
//! EXECUTE runs with the current role's privileges, whoever prepared the statement. The restricted
//! mode can neither see nor change prepared statements.

use std::sync::Arc;

use futures::future::BoxFuture;
use sql_catalog::descriptor::TableId;
use sql_catalog::system::{self, PREPARED};
use sql_parse::{CreateTableAs, Ddl, Expression, Parsed, Prepare, Query, QueryKind, Statement};
use sql_plan::{Effects, Expr, Plan};
use sql_planner::bind::{self, Environment};
use sql_rows::OrSql;
use sql_settings::session_objects::{PreparedInfo, SessionObjects};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::quoted_identifier;
use sql_values::types::{Datum, SqlType, TextFormat, UserType};
use txn::db::{OwnWrites, Savepoint};

use super::roles::restricted;
use super::{StatementContext, loads};

/// A session's prepared statements, which a higher crate keeps.
pub trait SessionStatements: Sync {
    /// Runs a function's PREPARE.
    fn prepare<'f>(
        &'f self,
        cx: &'f mut StatementContext<'_>,
        prepare: &'f Prepare,
    ) -> BoxFuture<'f, SqlResult<()>>;

    /// Runs a function's DEALLOCATE. `None` stands for ALL.
    fn deallocate(&self, name: Option<&str>) -> SqlResult<()>;

    /// Returns a statement, with the current versions of its user-defined types.
    fn find<'f>(
        &'f self,
        cx: &'f mut StatementContext<'_>,
        name: &'f str,
    ) -> BoxFuture<'f, SqlResult<Arc<dyn PreparedStatement>>>;

    /// Returns the rows of `pg_prepared_statements`.
    fn list(&self) -> Vec<PreparedInfo>;
}

/// One prepared statement.
pub trait PreparedStatement: Send + Sync {
    /// Returns the statement, or `None` if it is empty.
    fn parsed(&self) -> Option<&Parsed>;

    /// Returns the parameter types.
    fn types(&self) -> &[SqlType];

    /// Plans its `query`. Fails with 0A000 if the result columns have changed since it was prepared.
    fn plan<'f>(
        &'f self,
        cx: &'f mut StatementContext<'_>,
        query: &'f Query,
    ) -> BoxFuture<'f, SqlResult<Arc<Plan>>>;
}

/// The evaluated arguments of EXECUTE.
pub struct CallArguments {
    /// The parameter values.
    pub values: Vec<Datum>,
    /// Set if the arguments called a volatile function. The prepared statement must not see that
    /// function's writes, and the savepoint preserves the row versions that it sees instead.
    pub(super) before: Option<(Savepoint, OwnWrites)>,
}

impl CallArguments {
    /// True if evaluating the arguments may have written rows.
    pub fn may_have_written(&self) -> bool {
        self.before.is_some()
    }

    /// Borrows the context for the prepared statement, which does not see the arguments' writes.
    /// Call [`CallArguments::end`] afterwards.
    pub fn hiding_writes<'w>(&self, cx: &'w mut StatementContext<'_>) -> StatementContext<'w> {
        let mut cx = cx.as_role(None);
        if let Some((_, pin)) = self.before {
            cx.calls.pin = Some(pin);
        }
        cx
    }

    /// Releases the savepoint that has hidden the arguments' writes.
    pub fn end(&self, cx: &mut StatementContext<'_>) {
        if let Some((savepoint, _)) = self.before {
            // A failure may already have dropped the savepoint.
            drop(cx.open.txn.release(savepoint));
        }
    }
}

/// The bound arguments of EXECUTE.
pub struct BoundArguments(Vec<Expr>, Vec<SqlType>);

impl BoundArguments {
    /// True if evaluating the arguments may write rows.
    pub fn may_write(&self) -> bool {
        self.0.iter().any(|expr| expr.effects() == Effects::Tables)
    }
}

/// Binds the arguments for the prepared statement `name`, whose parameters have `types`.
#[txn::boxed]
pub async fn bind_arguments(
    cx: &mut StatementContext<'_>,
    name: &str,
    arguments: &[Expression],
    types: &[SqlType],
) -> SqlResult<BoundArguments> {
    if types.len() != arguments.len() {
        let text = format!("wrong number of parameters for prepared statement \"{name}\"");
        let detail = format!("Expected {} parameters but got {}.", types.len(), arguments.len());
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).detail(detail));
    }
    if arguments.is_empty() {
        return Ok(BoundArguments(Vec::new(), Vec::new()));
    }
    let bind = |environment: &Environment<'_>| bind::bind_arguments(arguments, types, environment);
    let exprs = cx.bind_with(&[], bind).await?;
    let mut refers_to = None;
    for expr in &exprs {
        expr.any(&mut |part: &Expr| {
            if let Expr::Param(at, _) = part {
                refers_to.get_or_insert(*at);
            }
            false
        });
    }
    if let Some(at) = refers_to {
        let text = format!("there is no parameter ${}", at + 1);
        return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, text));
    }
    Ok(BoundArguments(exprs, types.to_vec()))
}

/// Evaluates the arguments of EXECUTE.
#[txn::boxed]
pub async fn evaluate(
    cx: &mut StatementContext<'_>,
    arguments: BoundArguments,
) -> SqlResult<CallArguments> {
    let mut before = None;
    if arguments.may_write() {
        // Earlier writes that are still held back would otherwise be hidden too.
        loads::apply_loads(cx).await?;
        let open = &mut *cx.open;
        if let Some(unwritten) = &mut open.unwritten {
            unwritten.give(&mut open.txn)?;
        }
        before = Some((open.txn.savepoint().or_sql()?, open.txn.writes().visible));
    }
    let BoundArguments(exprs, types) = arguments;
    let values = if exprs.is_empty() { Vec::new() } else { cx.row_of(exprs, types).await? };
    Ok(CallArguments { values, before })
}

/// Returns the statement that EXECUTE names, and its arguments.
pub(super) async fn call(
    cx: &mut StatementContext<'_>,
    name: &str,
    arguments: &[Expression],
) -> SqlResult<(Arc<dyn PreparedStatement>, CallArguments)> {
    restricted::forbid(&cx.session, "execute EXECUTE")?;
    let statements = cx.session.statements;
    let prepared = statements.find(cx, name).await?;
    let arguments = bind_arguments(cx, name, arguments, prepared.types()).await?;
    Ok((prepared, evaluate(cx, arguments).await?))
}

/// Substitutes the prepared query into CREATE TABLE AS EXECUTE. Otherwise returns `None`.
#[txn::boxed]
pub async fn with_called(
    cx: &mut StatementContext<'_>,
    create: &CreateTableAs,
) -> SqlResult<Option<(Ddl, CallArguments)>> {
    let Statement::Execute { name, arguments } = &create.query.statement else {
        return Ok(None);
    };
    let (prepared, arguments) = call(cx, name, arguments).await?;
    let params = &arguments.values;
    let literal = &mut |number: usize| {
        let at = number.checked_sub(1)?;
        Some(literal(params.get(at)?, *prepared.types().get(at)?))
    };
    let text = prepared.parsed().map_or("", |parsed| parsed.text.as_str());
    let query = sql_parse::parse(&sql_parse::with_literals(text, literal)?)?.pop();
    let is_select = |query: &Parsed| match &query.statement {
        Statement::Query(query) => query.kind == QueryKind::Select,
        _ => false,
    };
    let Some(query) = query.filter(is_select) else {
        let text = "prepared statement is not a SELECT";
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
    };
    let create = CreateTableAs { query: Box::new(query), ..create.clone() };
    Ok(Some((Ddl::CreateTableAs(create), arguments)))
}

/// Formats a value as a SQL expression.
fn literal(value: &Datum, ty: SqlType) -> String {
    let element = ty.element().unwrap_or(ty);
    let name = match UserType::of(element) {
        None => ty.name(),
        Some(made) => {
            let name = [made.schema(), made.name()].map(|part| quoted_identifier(&part)).join(".");
            if element == ty { name } else { name + "[]" }
        }
    };
    match value {
        Datum::Null => format!("CAST(NULL AS {name})"),
        value => {
            let text = value.to_text(ty, &TextFormat::UTC).replace('\'', "''");
            format!("CAST('{text}' AS {name})")
        }
    }
}

/// Lists the prepared statements anew if a function's `plan` reads them.
pub(super) fn show(cx: &mut StatementContext<'_>, plan: &Plan) {
    if !plan.tables.iter().any(|(id, _)| *id == PREPARED) {
        return;
    }
    let is_restricted = restricted::role_of(&cx.session).is_some();
    let statements = if is_restricted { Vec::new() } else { cx.session.statements.list() };
    let cursors = cx.open.shown.as_ref().map(|shown| shown.cursors.clone()).unwrap_or_default();
    cx.open.shown = Some(Arc::new(SessionObjects { statements, cursors }));
}

/// Looks up a user-defined type.
pub async fn type_with_oid(cx: &mut StatementContext<'_>, oid: u32) -> SqlResult<Option<SqlType>> {
    let open = &mut *cx.open;
    if let Some((table, is_array)) = system::table_of_row_type(oid) {
        let before = open.catalog.looked_up();
        let table = open.catalog.table_by_id(&mut open.txn, TableId(table)).await?;
        // Naming a row type needs no privilege, and so must block nobody.
        open.catalog.release_looked_up_since(&before);
        let row = table.map(|table| system::type_of_rows(&table)).transpose()?;
        return Ok(row.and_then(|row| if is_array { row.array() } else { Some(row) }));
    }
    // An array type has no descriptor. Its OID follows that of its element type.
    for id in [oid, oid - 1] {
        if let Some(found) = open.catalog.descriptor_by_id(&mut open.txn, TableId(id)).await? {
            let ty = found.user_type().map(UserType::ty);
            return Ok(ty.and_then(|ty| if id == oid { Some(ty) } else { ty.array() }));
        }
    }
    Ok(None)
}
