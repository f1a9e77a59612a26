//! The plans of backfills and validation. A schema change supplies only their expressions.

use std::sync::Arc;

use sql_catalog::descriptor::TableDescriptor;
use sql_exec::Execution;
use sql_plan::{Expr, Node, Plan, node};
use sql_rows::Row;
use sql_values::error::SqlResult;
use sql_values::memory::Pool;

use crate::context::roles::exemption::{Exemption, exempt};
use crate::context::{StatementContext, quote, quoted};
use crate::sinks::Collected;

/// Evaluates expressions for every row of a table.
pub struct TableScan(Plan, Execution);

impl TableScan {
    /// Begins at the first row.
    pub fn new(table: &Arc<TableDescriptor>, exprs: Vec<Expr>, memory: &Pool) -> Self {
        let input = Box::new(Node::Scan(node::Scan::of(table)));
        let plan = Plan::of(Node::Project(node::Project { input, exprs }));
        let execution = Execution::new(&plan, memory).with_short_fetches();
        TableScan(plan, execution)
    }

    /// True once all rows have been returned.
    pub fn is_done(&self) -> bool {
        self.1.is_done()
    }
}

pub(super) async fn next_rows(
    cx: &mut StatementContext<'_>,
    scan: &mut TableScan,
    max: usize,
) -> SqlResult<Vec<Row>> {
    cx.fetch_rows(&scan.0, &mut scan.1, &[], max).await
}

/// Rows of a table as the input of a plan.
fn values(table: &TableDescriptor, rows: &[Row]) -> Box<Node> {
    let types: Vec<_> = table.columns.iter().map(|column| column.ty).collect();
    let constants = |row: &Row| {
        row.iter().zip(&types).map(|(value, ty)| Expr::Const(value.clone(), *ty)).collect()
    };
    Box::new(Node::Values(node::Values { rows: rows.iter().map(constants).collect(), types }))
}

pub(in crate::context) async fn project(
    cx: &mut StatementContext<'_>,
    table: &TableDescriptor,
    rows: &[Row],
    exprs: Vec<Expr>,
) -> SqlResult<Vec<Row>> {
    cx.rows_of(Node::Project(node::Project { input: values(table, rows), exprs })).await
}

pub(in crate::context) async fn filter(
    cx: &mut StatementContext<'_>,
    table: &TableDescriptor,
    rows: &[Row],
    predicate: Expr,
) -> SqlResult<Vec<Row>> {
    cx.rows_of(Node::Filter(node::Filter { input: values(table, rows), predicate })).await
}

/// Writes a new column's default to each row.
pub(super) async fn fill_column(
    cx: &mut StatementContext<'_>,
    table: &TableDescriptor,
    name: &str,
) -> SqlResult<u64> {
    let target = quoted(table);
    let column = quote(name);
    let text = format!("update only {target} set {column} = default");
    let mut plan = cx.bind_text(&text).await?;
    if let Node::Update(node::Update { table, rules, .. }) = &mut plan.root {
        // No other expression reads the new column yet.
        rules.generated.retain(|(at, _)| table.columns[*at].name == name);
        rules.fires.clear();
        rules.shows = None;
        rules.checks.clear();
    }
    plan.refused_writes.clear();
    exempt(cx, Exemption::NamedTables).run(&plan, &[], &mut Collected::default()).await
}
