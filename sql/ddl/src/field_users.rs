//! Finds the definitions that read a column or attribute from a composite value, such as the result
//! of a function. Descriptors do not record these uses, so the definitions are bound again.

use sql_catalog::descriptor::definition::Site;
use sql_catalog::descriptor::{ColumnId, Descriptor};
use sql_catalog::system;
use sql_planner::bind::BoundDefinition;
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::SqlResult;

use crate::catalog::Catalog;
use crate::change::Table;
use crate::definition;
use crate::errors::not_supported;

/// Returns the definitions that read a column from a value of its table's row type.
pub(crate) async fn of_column(
    cx: &mut CatalogEditor<'_>,
    table: &Table,
    id: ColumnId,
) -> SqlResult<Vec<(Descriptor, Site)>> {
    let at = table.columns.iter().filter(|it| !it.hidden).position(|it| it.id == id);
    let Some(at) = at else { return Ok(Vec::new()) };
    let users = definition::users_of_rows(&mut Catalog::of(cx), table).await?;
    let reads = |bound: &BoundDefinition| bound.fields.contains(&(system::row_type(table), at));
    definition::bound_among(cx, &users, &reads).await
}

/// Returns the definitions that read the attribute at position `at` of a composite type.
pub(crate) async fn of_attribute(
    cx: &mut CatalogEditor<'_>,
    ty: u32,
    at: usize,
) -> SqlResult<Vec<(Descriptor, Site)>> {
    definition::bound_so_that(cx, &|bound| bound.fields.contains(&(ty, at))).await
}

/// Fails with 0A000 if the field `name`, whose type is about to change, has `users`.
pub(crate) fn check_none(users: &[(Descriptor, Site)], name: &str) -> SqlResult<()> {
    let Some((user, site)) = users.first() else { return Ok(()) };
    let (usage, user) = match site {
        Site::View => ("by a view or rule", format!("rule _RETURN on view {}", user.name)),
        Site::Body(_) | Site::Argument(..) => {
            ("by a function or procedure", format!("function {}", user.routine_name()))
        }
        Site::Policy(..) => ("in a policy definition", format!("a policy on table {}", user.name)),
        _ => ("by a stored expression", format!("an expression of {}", user.name)),
    };
    Err(not_supported(format!("cannot alter type of a column used {usage}"))
        .detail(format!("{user} depends on column \"{name}\"")))
}
