//! Runs the queries that Meridian generates, and evaluates single expressions.

use sql_parse::{self as parse, Query, Statement};
use sql_plan::{Expr, Node, Plan, node};
use sql_planner::bind::{self, Environment};
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType};

use crate::context::StatementContext;
use crate::context::roles::exemption::{Exemption, exempt};
use crate::sinks::Collected;

impl StatementContext<'_> {
    /// Returns a row of `SELECT columns FROM from`, if it has any. The query needs no privilege on
    /// the tables that it names, so it must have no subquery of a user. Its calls are checked.
    #[txn::boxed]
    pub(in crate::context) async fn first_row(
        &mut self,
        columns: &str,
        from: &str,
    ) -> SqlResult<Option<Row>> {
        let text = &format!("select {columns} from {from} limit 1");
        let mut cx = exempt(self, Exemption::NamedTables);
        // One-off queries are not cached.
        let plan = cx.bind(&own_query(text)?, &[]).await?;
        let mut rows = Collected::default();
        cx.run(&plan, &[], &mut rows).await?;
        Ok(rows.0.pop())
    }

    pub(in crate::context) async fn current_schema(&mut self) -> SqlResult<Option<String>> {
        let row = self.first_row("current_schema", "(select) t").await?;
        Ok(if let Some([Datum::Text(name)]) = row.as_deref() {
            Some(name.to_string())
        } else {
            None
        })
    }

    /// Binds an internal query.
    #[txn::boxed]
    pub async fn bind_text(&mut self, text: &str) -> SqlResult<Plan> {
        // Positions in generated SQL mean nothing to the user.
        let bound = exempt(self, Exemption::NamedTables).bind(&own_query(text)?, &[]).await;
        bound.map_err(|error| SqlError { position: None, ..error })
    }

    /// The value of an expression that reads no row.
    #[txn::boxed]
    pub async fn value_of(&mut self, expr: Expr, ty: SqlType) -> SqlResult<Datum> {
        let mut row = self.row_of(vec![expr], vec![ty]).await?;
        row.pop().ok_or_else(|| SqlError::internal("an expression without a value"))
    }

    pub(in crate::context) async fn row_of(
        &mut self,
        exprs: Vec<Expr>,
        types: Vec<SqlType>,
    ) -> SqlResult<Row> {
        if types.iter().any(|ty| ty.holds_names()) {
            self.open.catalog.browse(&mut self.open.txn).await?;
        }
        let mut rows =
            self.rows_of(Node::Values(node::Values { rows: vec![exprs], types })).await?;
        rows.pop().ok_or_else(|| SqlError::internal("expressions without values"))
    }

    #[txn::boxed]
    pub(in crate::context) async fn rows_of(&mut self, root: Node) -> SqlResult<Vec<Row>> {
        let mut rows = Collected::default();
        self.run(&Plan::of(root), &[], &mut rows).await?;
        Ok(rows.0)
    }

    /// The values of expressions that read no row, converted to `types`.
    #[txn::boxed]
    pub async fn values_of(
        &mut self,
        arguments: &[parse::Expression],
        types: &[SqlType],
    ) -> SqlResult<Vec<Datum>> {
        if arguments.is_empty() {
            return Ok(Vec::new());
        }
        let bind =
            |environment: &Environment<'_>| bind::bind_arguments(arguments, types, environment);
        let exprs = self.bind_with(&[], bind).await?;
        self.row_of(exprs, types.to_vec()).await
    }
}

/// Parses an internal query.
fn own_query(text: &str) -> SqlResult<Query> {
    match parse::parse(text)?.pop() {
        Some(parse::Parsed { statement: Statement::Query(mut query), .. }) => {
            query.mark_bound();
            Ok(*query)
        }
        _ => Err(SqlError::internal("one query was expected")),
    }
}
