//! Refuses the clauses of other SQL dialects that sqlparser accepts in DDL and in calls, and that no
//! later stage reads. `convert` refuses those of queries.
//!
//! Stored views and expressions are not checked.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::ast::{
    self, AlterTableOperation, ColumnOption, Expr, FunctionArg, FunctionArgExpr,
    FunctionArgumentClause, FunctionArguments, Statement, TableConstraint,
};

use crate::dialect::each_expression;

/// Fails with PostgreSQL's error if a DDL statement has such a clause.
pub(crate) fn check(statement: &Statement) -> SqlResult<()> {
    definition(statement)?;
    each_expression(statement, &mut expression)
}

fn is_named(call: &ast::Function, name: &str) -> bool {
    matches!(call.name.0.as_slice(), [ast::ObjectNamePart::Identifier(word)]
        if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(name))
}

/// Reports the first clause that is present, by the token at which PostgreSQL would stop.
pub(crate) fn refuse(clauses: &[(bool, &str)]) -> SqlResult<()> {
    let Some((_, token)) = clauses.iter().find(|(is_present, _)| *is_present) else {
        return Ok(());
    };
    let text = format!("syntax error at or near \"{token}\"");
    Err(SqlError::new(SqlState::SYNTAX_ERROR, text))
}

/// Reports a clause, if present, by its first word.
pub(crate) fn refuse_any(clause: Option<impl ToString>) -> SqlResult<()> {
    let Some(text) = clause.map(|clause| clause.to_string().to_lowercase()) else { return Ok(()) };
    refuse(&[(true, text.split_whitespace().next().unwrap_or_default())])
}

fn definition(statement: &Statement) -> SqlResult<()> {
    match statement {
        Statement::CreateTable(create) => create_table(create),
        Statement::CreateIndex(create) => {
            refuse_any(create.index_options.first())?;
            refuse_any(create.alter_options.first())?;
            let has_operator = create
                .columns
                .iter()
                .any(|part| matches!(part.column.options.sort, Some(ast::OrderBySort::Using(_))));
            refuse(&[
                (has_operator, "using"),
                (create.name.as_ref().is_some_and(|name| name.0.len() > 1), "."),
            ])
        }
        Statement::AlterTable(alter) => {
            refuse(&[(alter.location.is_some(), "location"), (alter.on_cluster.is_some(), "on")])?;
            alter.operations.iter().try_for_each(alter_operation)
        }
        _ => Ok(()),
    }
}

fn expression(expr: &Expr) -> SqlResult<()> {
    match expr {
        Expr::Function(call) => function(call),
        Expr::CompoundFieldAccess { access_chain, .. } => {
            let has_stride = |step: &ast::AccessExpr| {
                matches!(
                    step,
                    ast::AccessExpr::Subscript(ast::Subscript::Slice { stride: Some(_), .. })
                )
            };
            refuse(&[(access_chain.iter().any(has_stride), ":")])
        }
        _ => Ok(()),
    }
}
/// Refuses the modifiers that PostgreSQL's grammar does not allow in this call.
pub(crate) fn function(call: &ast::Function) -> SqlResult<()> {
    let FunctionArguments::List(list) = &call.args else { return Ok(()) };
    let is_order =
        |clause: &FunctionArgumentClause| matches!(clause, FunctionArgumentClause::OrderBy(_));
    refuse_any(list.clauses.iter().find(|clause| !is_order(clause)))?;
    let is_named = |name: &str| is_named(call, name);
    let star = list
        .args
        .iter()
        .position(|arg| matches!(arg, FunctionArg::Unnamed(FunctionArgExpr::Wildcard)));
    let is_distinct = list.duplicate_treatment == Some(ast::DuplicateTreatment::Distinct);
    let is_grouping = is_named("grouping");
    let takes_no_modifiers = is_grouping || !call.within_group.is_empty();
    let needs_arguments =
        is_grouping || ["coalesce", "greatest", "least"].into_iter().any(is_named);
    let is_labelled = |arg: &FunctionArg| {
        matches!(arg, FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Named { .. })))
    };
    let takes_labels = ["xmlattributes", "xmlforest"].into_iter().any(is_named);
    refuse(&[
        (!takes_labels && list.args.iter().any(is_labelled), "as"),
        (star.is_some_and(|at| at > 0 || is_distinct), "*"),
        (star.is_some() && list.args.len() > 1, ","),
        (list.args.is_empty() && (needs_arguments || is_distinct), ")"),
        (takes_no_modifiers && is_distinct, "distinct"),
        (takes_no_modifiers && !list.clauses.is_empty(), "order"),
        (is_grouping && call.filter.is_some(), "filter"),
        (is_grouping && call.over.is_some(), "over"),
    ])
}

fn create_table(create: &ast::CreateTable) -> SqlResult<()> {
    create.columns.iter().try_for_each(column)?;
    create.constraints.iter().try_for_each(constraint)?;
    match &create.table_options {
        ast::CreateTableOptions::None | ast::CreateTableOptions::With(_) => {}
        ast::CreateTableOptions::Plain(options) => {
            refuse_any(
                options.iter().find(|option| !matches!(option, ast::SqlOption::TableSpace(_))),
            )?;
        }
        _ => refuse(&[(true, "tblproperties")])?,
    }
    let hive = create.hive_formats.clone().unwrap_or_default();
    refuse(&[
        (create.on_cluster.is_some(), "on"),
        (create.like.is_some(), "like"),
        (hive.row_format.is_some(), "row"),
        (hive.storage.is_some(), "stored"),
        (hive.location.is_some(), "location"),
        (create.order_by.is_some(), "order"),
        // The valid forms of these two do not reach sqlparser.
        (create.partition_by.is_some(), "partition"),
        (create.inherits.is_some(), "inherits"),
    ])?;
    refuse_any(create.sqlite_table_options.options.first())
}

fn alter_operation(operation: &AlterTableOperation) -> SqlResult<()> {
    match operation {
        AlterTableOperation::AddConstraint { constraint: added, .. } => constraint(added),
        AlterTableOperation::AddColumn { column_def, column_position, .. } => {
            refuse_any(column_position.as_ref())?;
            column(column_def)
        }
        AlterTableOperation::RenameTable {
            table_name: ast::RenameTableNameKind::To(name) | ast::RenameTableNameKind::As(name),
        } => refuse(&[(name.0.len() > 1, ".")]),
        _ => Ok(()),
    }
}

fn column(column: &ast::ColumnDef) -> SqlResult<()> {
    let count = |test: fn(&ColumnOption) -> bool| {
        column.options.iter().filter(|given| test(&given.option)).count()
    };
    refuse(&[
        // The last of several would replace the others.
        (count(|option| matches!(option, ColumnOption::Default(_))) > 1, "default"),
        (count(|option| matches!(option, ColumnOption::Collation(_))) > 1, "collate"),
        (
            count(|option| {
                matches!(option, ColumnOption::Generated { generation_expr: Some(_), .. })
            }) > 1,
            "generated",
        ),
    ])
}

fn constraint(constraint: &TableConstraint) -> SqlResult<()> {
    match constraint {
        TableConstraint::Unique(ast::UniqueConstraint {
            index_name,
            index_type,
            index_options,
            columns,
            ..
        })
        | TableConstraint::PrimaryKey(ast::PrimaryKeyConstraint {
            index_name,
            index_type,
            index_options,
            columns,
            ..
        }) => {
            refuse_any(index_name.as_ref())?;
            refuse_any(index_options.first())?;
            refuse_any(columns.iter().find_map(|part| part.operator_class.as_ref()))?;
            let mut orders = columns.iter().map(|part| &part.column.options);
            refuse(&[
                (index_type.is_some(), "using"),
                (orders.clone().any(|order| order.sort == Some(ast::OrderBySort::Desc)), "desc"),
                (orders.any(|order| order.nulls_first.is_some()), "nulls"),
            ])
        }
        TableConstraint::ForeignKey(key) => refuse_any(key.index_name.as_ref()),
        _ => Ok(()),
    }
}
