//! The options of a view, which CREATE VIEW and ALTER VIEW share.

use std::sync::Arc;

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::view::CheckOption;
use sql_parse::ViewCheck;
use sql_planner::bind::Writable;
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult};

use crate::catalog::Catalog;
use crate::change::Table;
use crate::errors::not_supported;

pub(crate) fn check_option(spec: ViewCheck) -> CheckOption {
    match spec {
        ViewCheck::Local => CheckOption::Local,
        ViewCheck::Cascaded => CheckOption::Cascaded,
    }
}

/// ALTER VIEW … SET and RESET.
pub(crate) async fn set_view_options(
    cx: &mut CatalogEditor<'_>,
    id: TableId,
    options: &[(String, String)],
    is_reset: bool,
) -> SqlResult<()> {
    let old = cx.begin_change(id).await?;
    let mut view =
        old.view().cloned().ok_or_else(|| SqlError::internal("a view without a query"))?;
    let is_named = |name: &str| options.iter().any(|(known, _)| known == name);
    let (check, switches) = sql_parse::view_options(if is_reset { &[] } else { options })?;
    if is_named("check_option") {
        view.check = check.map(check_option);
    }
    view.options.retain(|(name, _)| !is_named(name));
    view.options.extend(switches);
    let table = (*old).clone().with_view(view);
    writable(cx, &Arc::new(table.clone())).await?;
    Catalog::of(cx).update(&old, table)
}

/// Determines a view's updatability. Fails with 0A000 for CHECK OPTION on a read-only view.
pub(crate) async fn writable(cx: &mut CatalogEditor<'_>, view: &Table) -> SqlResult<Writable> {
    let writable =
        cx.bind_with(&[], |environment| sql_planner::writable(view, environment)).await?;
    if let (Some(_), Some(reason)) = (view.view().and_then(|view| view.check), writable.refused) {
        let text = "WITH CHECK OPTION is supported only on automatically updatable views";
        return Err(not_supported(text).hint(reason));
    }
    Ok(writable)
}
