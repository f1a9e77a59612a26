//! Domains and composite types that contain a table's row type.
//!
//! Such a type follows its table. A change that its stored values or definitions could not follow
//! is refused.

use std::sync::Arc;

use sql_catalog::descriptor::definition::ObjectRef;
use sql_catalog::descriptor::{ColumnId, Descriptor, TableId};
use sql_catalog::system;
use sql_catalog_store::level::Level;
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::SqlResult;
use sql_values::types::{SqlType, UserType};

use crate::catalog::Catalog;
use crate::change::Table;
use crate::{definition, type_users};

/// Updates the columns and types that contain a changed table's row type.
pub(crate) async fn follow(cx: &mut CatalogEditor<'_>, before: &Table) -> SqlResult<()> {
    let now = Catalog::of(cx).table_by_id(before.id).await?;
    let Some(now) = now else { return Ok(()) };
    // The users have lost the dropped columns already (`dropped_fields`).
    let mut before = before.clone();
    Arc::make_mut(&mut before).columns.retain(|column| now.position(column.id).is_some());
    let before = &before;
    for user in type_users::renew_rows(cx, before).await? {
        // Its own row type has changed with its column.
        if user.id != before.id {
            Box::pin(follow(cx, &user)).await?;
        }
    }
    if (&now.columns, &now.schema, &now.name) == (&before.columns, &before.schema, &before.name) {
        return Ok(());
    }
    let types = type_users::types_over(&mut Catalog::of(cx), before).await?;
    if types.is_empty() {
        return Ok(());
    }
    let old = system::type_of_rows(before)?;
    let new = system::type_of_rows(&now)?;
    let SqlType::Composite(rows) = new else { return Ok(()) };
    if !old.is_other_version_of(new) {
        return Ok(());
    }
    // Stored values have their fields by position.
    let keeps_values = !type_users::is_any_behind(&types, old)
        && !now.columns.iter().any(|column| column.ty.holds(rows.oid()))
        && before.columns.iter().filter(|it| !it.hidden).all(|column| {
            now.position(column.id).is_some_and(|at| now.columns[at].ty == column.ty)
        });
    let grows = type_users::has_grown(old, new);
    for made in &types {
        let Some(ty) = made.user_type() else { continue };
        let users = type_users::users_of_type(&mut Catalog::of(cx), ty).await?;
        if !keeps_values && !is_unused(&Catalog::of(cx), ty, &users) {
            return Err(type_users::type_in_use(before, made));
        }
        for user in users.iter().filter_map(|(user, _)| user.relation()).filter(|_| grows) {
            type_users::check_in_no_key(user, ty.oid())?;
        }
    }
    let outer = cx.open.catalog.set_change_level(Level::Structure);
    for user in &types {
        let user = cx.follow_object_change(user.id).await?;
        if let Some(ty) = user.user_type()
            && let Some(ty) = UserType::of(ty.ty().with_type(UserType::Composite(rows))?)
        {
            definition::put_type(cx, &user, ty).await?;
        }
    }
    cx.open.catalog.set_change_level(outer);
    Ok(())
}

/// Returns whether a definition of `user` names the object `id`.
fn names(user: &Descriptor, id: TableId) -> bool {
    let name = ObjectRef::to(id).qualifier();
    user.definitions().iter().any(|(_, text)| text.contains(&name))
}

/// Returns whether no stored value or definition relies on the fields of `ty`.
fn is_unused(catalog: &Catalog<'_>, ty: UserType, users: &[(Descriptor, Vec<ColumnId>)]) -> bool {
    let own = catalog.store.known_by_id(TableId(ty.oid()));
    users.iter().map(|(user, _)| user).chain(own).all(|user| {
        // A definition that names a type or a function may construct its values.
        !user.is_relation()
            && user.definitions().is_empty()
            && !catalog.store.known().any(|other| names(other, user.id))
    })
}
