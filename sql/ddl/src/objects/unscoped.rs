//! Creates the descriptors that belong to no schema.

use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_catalog::descriptor::unscoped::{Marker, NO_SCHEMA};
use sql_catalog::descriptor::{DescriptorKind, TableDescriptor, TableId};
use sql_values::error::SqlResult;

use crate::changer::SchemaChanger;

/// Creates a descriptor. It belongs to the bootstrap role, so it keeps no role from being dropped.
pub(super) async fn create(
    changer: &mut SchemaChanger<'_>,
    name: &str,
    kind: DescriptorKind,
) -> SqlResult<TableId> {
    let id = TableId(changer.allocate(1).await?);
    let open = &mut *changer.cx.open;
    open.catalog.make_for(BOOTSTRAP_ROLE, None);
    let created =
        open.catalog.create(&mut open.txn, TableDescriptor::new(id, NO_SCHEMA, name, kind));
    changer.enter().await?;
    created.map(|()| id)
}

/// Creates a marker unless it exists.
pub(super) async fn mark(changer: &mut SchemaChanger<'_>, marker: Marker) -> SqlResult<()> {
    if !changer.is_named(NO_SCHEMA, marker.name()).await? {
        create(changer, marker.name(), DescriptorKind::Marker).await?;
    }
    Ok(())
}
