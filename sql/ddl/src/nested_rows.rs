//! Domains and composite types that contain a table's row type.
//!
//! Earlier releases let a table change or go regardless of them, so they refuse nothing. Where a type
//! cannot follow its table, it keeps its copy of the row type, and the statement warns.

use sql_catalog::descriptor::definition::ObjectRef;
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_catalog::system;
use sql_schema::level::Level;
use sql_schema::links;
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{SqlType, UserType};

use crate::catalog::Catalog;
use crate::change::Table;
use crate::{definition, type_users};

/// Returns the types that contain a table's row type, at any depth.
async fn types_over(catalog: &mut Catalog<'_>, table: &Table) -> SqlResult<Vec<Descriptor>> {
    let (place, mut found) = (table.database.place(TableId(system::row_type(table))), Vec::new());
    for id in links::views(catalog.txn, place).await? {
        found.extend(catalog.descriptor_by_id(id).await?);
    }
    Ok(found)
}

fn warn(cx: &CatalogEditor<'_>, ty: &Descriptor, table: &Table) {
    let text = format!("type {} keeps the earlier columns of \"{}\"", ty.name, table.name);
    let warning = SqlError::new(SqlState::WARNING, text).hint("Drop the type, or create it again.");
    if cx.session.settings.wants(&warning) {
        cx.session.resources.advisory.warn(warning);
    }
}

/// Warns of the types that outlive a dropped table.
pub(crate) async fn note_drop(cx: &mut CatalogEditor<'_>, table: &Table) -> SqlResult<()> {
    let types = types_over(&mut Catalog::of(cx), table).await?;
    for ty in &types {
        warn(cx, ty, table);
    }
    Ok(())
}

/// Updates the columns and types that contain a changed table's row type.
pub(crate) async fn follow(cx: &mut CatalogEditor<'_>, before: &Table) -> SqlResult<()> {
    type_users::renew_rows(cx, before).await?;
    let now = cx.open.catalog.known_by_id(before.id).and_then(Descriptor::relation).cloned();
    let Some(now) = now else { return Ok(()) };
    if (&now.columns, &now.schema, &now.name) == (&before.columns, &before.schema, &before.name) {
        return Ok(());
    }
    let types = types_over(&mut Catalog::of(cx), before).await?;
    let Some(first) = types.first() else { return Ok(()) };
    let (old, new) = (system::type_of_rows(before)?, system::type_of_rows(&now)?);
    let SqlType::Composite(rows) = new else { return Ok(()) };
    // Stored values have their fields by position, and definitions name them.
    let only_grows = before.columns.iter().filter(|it| !it.hidden).all(|column| {
        let kept = now.position(column.id).map(|at| &now.columns[at]);
        kept.is_some_and(|kept| kept.name == column.name && kept.ty == column.ty)
    });
    if only_grows && !old.is_other_version_of(new) {
        return Ok(());
    }
    for user in &types {
        let Some(ty) = user.user_type() else { continue };
        let is_behind = ty.ty().user_types().iter().any(|it| it.ty().is_other_version_of(old));
        if !can_follow(&mut Catalog::of(cx), ty, before, only_grows && !is_behind).await? {
            warn(cx, first, before);
            return Ok(());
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

/// Returns whether the stored values and definitions that use `ty` stay valid with the new row type.
async fn can_follow(
    catalog: &mut Catalog<'_>,
    ty: UserType,
    table: &Table,
    only_grows: bool,
) -> SqlResult<bool> {
    let own = TableId(ty.oid());
    let users = type_users::users_of_type(catalog, ty).await?;
    let is_named = |id: TableId| {
        let name = ObjectRef::to(id).qualifier();
        let mut texts = catalog.store.known().flat_map(|user| user.definitions());
        texts.any(|(_, text)| text.contains(&name))
    };
    let mut users = users.iter().map(|(user, _)| user).chain(catalog.store.known_by_id(own));
    // A definition that names the type may construct its values.
    Ok(!is_named(own)
        && users.all(|user| match user.relation() {
            Some(user) => {
                only_grows
                    && user.id != table.id
                    && type_users::check_in_no_key(user, ty.oid()).is_ok()
            }
            None => only_grows || user.definitions().is_empty() && !is_named(user.id),
        }))
}
