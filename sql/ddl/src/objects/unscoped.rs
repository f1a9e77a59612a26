//! Creates the descriptors that belong to no schema.

use crate::catalog::Catalog;
use crate::change;
use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_catalog::descriptor::unscoped::{FeatureFlag, NO_SCHEMA};
use sql_catalog::descriptor::{Descriptor, ObjectDefinition, TableId};
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::SqlResult;

/// Creates a descriptor. It belongs to the bootstrap role, so it keeps no role from being dropped.
pub(super) async fn create(
    cx: &mut CatalogEditor<'_>,
    name: &str,
    kind: ObjectDefinition,
) -> SqlResult<TableId> {
    let id = TableId(Catalog::of(cx).allocate(1).await?);
    cx.open.catalog.set_creator(BOOTSTRAP_ROLE, None);
    let created = Catalog::of(cx).create(Descriptor::object(id, NO_SCHEMA, name, kind));
    change::enter(cx).await?;
    created.map(|()| id)
}

/// Creates a feature flag unless it exists.
pub(super) async fn mark(cx: &mut CatalogEditor<'_>, feature_flag: FeatureFlag) -> SqlResult<()> {
    cx.open.catalog.draft_feature_flag(&mut cx.open.txn, feature_flag).await
}
