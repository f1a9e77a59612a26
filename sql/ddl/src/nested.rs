//! The entry point for DDL in functions.

use sql_parse::{CreateTableAs, Ddl};
use sql_statement::context::editor::QueryEditor;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};

use crate::catalog::Catalog;
use crate::change::{self, Done, Run};
use crate::objects::view::create_table_as;
use crate::{dispatch, type_users};

/// Runs a function's schema change. As in PostgreSQL, only CREATE TABLE AS sees its variables.
pub async fn run_nested(
    cx: &mut QueryEditor<'_>,
    change: &Ddl,
    parameters: (&[SqlType], &[Datum]),
) -> SqlResult<Done> {
    let variables = cx.arguments.clone();
    let Ddl::CreateTableAs(create) = change else {
        return Box::pin(dispatch::run(cx, change)).await;
    };
    let cx = &mut cx.as_role(None);
    cx.check_not_read_only(CreateTableAs::NAME)?;
    cx.apply_loads().await?;
    change::enter(cx).await?;
    let done = Box::pin(create_table_as(cx, create, variables, parameters)).await?;
    Box::pin(type_users::renew_copied_types(&mut Catalog::of(cx))).await.map(|()| done)
}
