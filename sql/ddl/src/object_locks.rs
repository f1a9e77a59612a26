//! Schema locks on functions, types and other objects without rows.
//!
//! As in PostgreSQL, a change of such an object waits for no query. It waits for open DDL that has
//! looked the object up, which counts as a writer of it (OBJECTS-1).

use sql_catalog::descriptor::Descriptor;
use sql_catalog_store::level::Level;
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::SqlResult;

/// Makes the statement's further changes wait only for DDL. Returns the previous level.
pub(crate) fn admit_queries(cx: &mut CatalogEditor<'_>) -> Level {
    cx.open.catalog.set_change_level(Level::Writes)
}

/// Locks a descriptor in order to drop it, or one of its functions. The caller has checked its
/// privileges.
pub(crate) async fn lock_for_drop(
    cx: &mut CatalogEditor<'_>,
    object: &Descriptor,
) -> SqlResult<Descriptor> {
    if object.is_relation() {
        return cx.follow_object_change(object.id).await;
    }
    let outer = admit_queries(cx);
    let locked = cx.follow_object_change(object.id).await;
    cx.open.catalog.set_change_level(outer);
    locked
}
