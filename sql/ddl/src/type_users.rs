//! Finds and updates the descriptors that embed a user-defined type or a row type.

use sql_catalog::descriptor::family::{Bound, BoundValue, Partitioning};
use sql_catalog::descriptor::{ColumnId, Descriptor, ObjectDefinition, TableDescriptor, TableId};
use sql_catalog::system;
use sql_catalog_store::links;
use sql_catalog_store::store::{concurrent_change, copies_in};
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{SqlType, UserType};
use txn::db::Isolation;

use crate::catalog::Catalog;
use crate::change::Table;
use crate::checks::dependents;
use crate::errors::{invalid_table, not_supported};

/// Fails with 0A000 if an index key contains the composite type, as a new field would change the
/// keys.
pub(crate) fn check_in_no_key(table: &TableDescriptor, oid: u32) -> SqlResult<()> {
    let ty = |id| table.position(id).map(|at| table.columns[at].ty);
    let mut indexes = table.maintained();
    match indexes
        .find(|index| index.key.iter().any(|(id, _)| ty(*id).is_some_and(|ty| ty.holds(oid))))
    {
        Some(index) => {
            let what = format!("adding an attribute to a type used by index \"{}\"", index.name);
            Err(SqlError::unsupported(what))
        }
        None => Ok(()),
    }
}

/// Updates the copies of a type that other descriptors hold.
pub(crate) async fn put_users_of_type(cx: &mut CatalogEditor<'_>, ty: UserType) -> SqlResult<()> {
    for (user, _) in users_of_type(&mut Catalog::of(cx), ty).await? {
        let old = cx.follow_object_change(user.id).await?;
        put_user_of_type(&mut Catalog::of(cx), &old, ty)?;
    }
    Ok(())
}

pub(crate) fn put_user_of_type(
    catalog: &mut Catalog<'_>,
    old: &Descriptor,
    ty: UserType,
) -> SqlResult<()> {
    let mut new = old.clone();
    if let Some(ObjectDefinition::Type(user)) = new.definition_mut() {
        *user = UserType::of(user.ty().with_type(ty)?).unwrap_or(*user);
    }
    for routine in new.routines_mut() {
        for known in routine.types_mut() {
            *known = known.with_type(ty)?;
        }
    }
    if let Some(table) = new.relation_mut() {
        for column in table.columns.iter_mut().filter(|column| column.ty.holds(ty.oid())) {
            column.ty = column.ty.with_type(ty)?;
            column.missing = column.missing.take().map(|value| column.ty.renewed(value));
        }
        if let Some(by) = &mut table.family.partitioning {
            for part in &mut by.key {
                part.ty = part.ty.with_type(ty)?;
            }
            let bounds = table.family.children.iter_mut().filter_map(|child| child.bound.as_mut());
            bounds.for_each(|bound| renew_bound(bound, by));
        }
    }
    catalog.update(old, new)
}

/// Keeps the types that a statement has copied from changing until the commit, and renews the
/// copies that have missed a change.
///
/// A new label or name waits for no user of a table, so a statement can copy an outdated type from
/// one.
pub(crate) async fn renew_copied_types(catalog: &mut Catalog<'_>) -> SqlResult<()> {
    for (user, oid) in catalog.store.take_copied_types() {
        let Some(user) = catalog.store.known_by_id(user).cloned() else { continue };
        if !catalog.store.is_changed(user.id) {
            continue;
        }
        let found = catalog.store.descriptor_for_writes(catalog.txn, TableId(oid)).await?;
        // The copy may come from a variable or a parameter, which keeps no change waiting.
        if catalog.store.was_dropped(TableId(oid)) {
            return Err(outdated_value(catalog));
        }
        let Some(ty) = found.and_then(|found| found.user_type()) else { continue };
        if copies_in(&user).any(|copy| lacks_constraint(copy, ty)) {
            return Err(outdated_value(catalog));
        }
        if copies_in(&user).any(|copy| copy.ty().is_other_version_of(ty.ty())) {
            put_user_of_type(catalog, &user, ty)?;
        }
    }
    Ok(())
}

/// The error for a value whose type has been dropped or constrained since it was computed.
fn outdated_value(catalog: &Catalog<'_>) -> SqlError {
    if catalog.txn.isolation() != Isolation::ReadCommitted {
        return concurrent_change();
    }
    // READ COMMITTED would repeat only the statement, and a cursor gives it the same value again.
    let text = "the type of a value has changed since the value was computed";
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
        .hint("The transaction might succeed if retried.")
}

/// Returns whether the values of an outdated copy of a domain may violate its `current` version.
fn lacks_constraint(copy: UserType, current: UserType) -> bool {
    match (copy, current) {
        (UserType::Domain(old), UserType::Domain(new)) if copy == current => {
            let old = old.get();
            let new = new.get();
            new.not_null && !old.not_null
                || new.checks.iter().any(|check| old.checks.iter().all(|it| it.oid != check.oid))
        }
        _ => false,
    }
}

/// Keeps the labels in a new definition's constants from being renamed until the commit. Fails with
/// 40001 if the definition was bound with a table's copy of an enum that has missed a rename.
pub(crate) async fn keep_labels(catalog: &mut Catalog<'_>, types: &[SqlType]) -> SqlResult<()> {
    let copies: Vec<UserType> = types.iter().copied().flat_map(SqlType::user_types).collect();
    for copy in copies {
        let UserType::Enum(used) = copy else { continue };
        let found = catalog.store.descriptor_for_writes(catalog.txn, TableId(copy.oid())).await?;
        let Some(UserType::Enum(current)) = found.and_then(|it| it.user_type()) else { continue };
        if used.is_same_version(current) {
            continue;
        }
        let used = used.get();
        let current = current.get();
        if !used.labels.iter().all(|label| current.labels.contains(label)) {
            return Err(concurrent_change());
        }
    }
    Ok(())
}

/// Fails with 0A000 if a column uses the table's row type, directly or through other types.
pub(crate) async fn check_rows_unused(catalog: &mut Catalog<'_>, table: &Table) -> SqlResult<()> {
    let oid = system::row_type(table);
    let mut users = Vec::new();
    for user in links::views(catalog.txn, table.place()).await? {
        users.extend(catalog.table_by_id(user).await?);
    }
    if let Some(rows) = nested_row_type(catalog, table).await? {
        users.extend(relations_using(catalog, rows).await?.into_iter().map(|(user, _)| user));
    }
    for user in users.into_iter().filter(|user| user.view().is_none()) {
        // PostgreSQL reports an array column first.
        let columns = user.columns.iter().filter(|column| column.ty.holds(oid));
        let first = columns.min_by_key(|column| !matches!(column.ty, SqlType::Array(_)));
        if let Some(column) = first {
            return Err(rows_used(table, &user, &column.name));
        }
    }
    Ok(())
}

/// Returns the types that contain a table's row type, at any depth.
pub(crate) async fn types_over(
    catalog: &mut Catalog<'_>,
    table: &TableDescriptor,
) -> SqlResult<Vec<Descriptor>> {
    let place = table.database.place(TableId(system::row_type(table)));
    let mut found = Vec::new();
    for id in links::views(catalog.txn, place).await? {
        found.extend(catalog.descriptor_by_id(id).await?);
    }
    Ok(found)
}

/// Fails with 42P16 if a column of type `ty` would make a table's row type contain itself.
pub(crate) fn check_not_own_rows(table: &Table, ty: SqlType) -> SqlResult<()> {
    if !ty.holds(system::row_type(table)) {
        return Ok(());
    }
    Err(invalid_table(format!("composite type {} cannot be made a member of itself", table.name)))
}

/// Returns a table's row type, if a domain or another type contains it.
pub(crate) async fn nested_row_type(
    catalog: &mut Catalog<'_>,
    table: &Table,
) -> SqlResult<Option<UserType>> {
    if table.sequence().is_some() || types_over(catalog, table).await?.is_empty() {
        return Ok(None);
    }
    Ok(UserType::of(system::type_of_rows(table)?))
}

/// Returns whether `ty` contains another version of the row type `rows`.
pub(crate) fn is_behind(ty: SqlType, rows: SqlType) -> bool {
    ty.user_types().iter().any(|copy| copy.ty().is_other_version_of(rows))
}

/// Returns whether one of `types` [`is_behind`]. They may contain each other, so none then follows
/// the table.
pub(crate) fn is_any_behind(types: &[Descriptor], rows: SqlType) -> bool {
    types.iter().filter_map(Descriptor::user_type).any(|ty| is_behind(ty.ty(), rows))
}

/// Updates the columns that use the row type of a table that has changed, but lost no column. Returns
/// their relations as they were.
pub(crate) async fn renew_rows(
    cx: &mut CatalogEditor<'_>,
    before: &Table,
) -> SqlResult<Vec<Table>> {
    let mut renewed = Vec::new();
    let users = links::views(&mut cx.open.txn, before.place()).await?;
    if users.is_empty() {
        return Ok(renewed);
    }
    let Some(now) = Catalog::of(cx).table_by_id(before.id).await? else {
        return Ok(renewed);
    };
    let old = system::type_of_rows(before)?;
    let new = system::type_of_rows(&now)?;
    let (SqlType::Composite(old), SqlType::Composite(new)) = (old, new) else {
        return Err(SqlError::internal("row type is not composite"));
    };
    if old.is_same_version(new) {
        return Ok(renewed);
    }
    for user in users {
        let Some(user) = Catalog::of(cx).table_by_id(user).await? else {
            continue;
        };
        let oid = old.oid();
        let Some(column) = user.columns.iter().find(|column| column.ty.holds(oid)) else {
            continue;
        };
        let is_more = old.get().fields.len() <= new.get().fields.len()
            && old
                .get()
                .fields
                .iter()
                .zip(new.get().fields.iter())
                .all(|(old, new)| old.ty == new.ty);
        if !is_more {
            return Err(rows_used(before, &user, &column.name));
        }
        if has_grown(SqlType::Composite(old), SqlType::Composite(new)) {
            check_in_no_key(&user, oid)?;
        }
        let old = cx.follow_change(user.id).await?;
        let mut table = (*old).clone();
        for column in table.columns.iter_mut().filter(|column| column.ty.holds(oid)) {
            column.ty = column.ty.with_type(UserType::Composite(new))?;
            column.missing = column.missing.take().map(|value| column.ty.renewed(value));
        }
        Catalog::of(cx).update(&old, table)?;
        renewed.push(old);
    }
    Ok(renewed)
}

/// Returns whether a row type has gained a field, at any depth.
pub(crate) fn has_grown(old: SqlType, new: SqlType) -> bool {
    let fields = |part: UserType| match part {
        UserType::Composite(row) => row.get().fields.len(),
        _ => 0,
    };
    let [old, new] = [old, new].map(|ty| ty.user_types().into_iter().map(fields).sum::<usize>());
    old < new
}

/// Returns the tables, columns and other types that use a type.
pub(crate) async fn users_of_type(
    catalog: &mut Catalog<'_>,
    ty: UserType,
) -> SqlResult<Vec<(Descriptor, Vec<ColumnId>)>> {
    catalog.search_dependents().await?;
    Ok(dependents::users_of_type(catalog.store.known(), ty))
}

/// Like [`users_of_type`], but returns only relations.
pub(crate) async fn relations_using(
    catalog: &mut Catalog<'_>,
    ty: UserType,
) -> SqlResult<Vec<(Table, Vec<ColumnId>)>> {
    let users = users_of_type(catalog, ty).await?.into_iter();
    Ok(users.filter_map(|(user, columns)| Some((user.into_relation()?, columns))).collect())
}

pub(crate) fn rows_used(table: &Table, user: &Table, column: &str) -> SqlError {
    let text = format!(
        "cannot alter table \"{}\" because column \"{}.{column}\" uses its row type",
        table.name, user.name
    );
    not_supported(text)
}

/// Returns the error for a change that a type over the table's row type cannot follow.
pub(crate) fn type_in_use(table: &Table, ty: &Descriptor) -> SqlError {
    let table = &table.name;
    let ty = &ty.name;
    not_supported(format!("cannot alter table \"{table}\" because type {ty} uses its row type"))
        .hint("Drop the type, and create it again after the change.")
}

/// Converts the values of a partition bound to the current versions of the key's types.
fn renew_bound(bound: &mut Bound, by: &Partitioning) {
    match bound {
        Bound::List(values) => {
            for (value, part) in values.iter_mut().zip(by.key.iter().cycle()) {
                *value = part.ty.renewed(value.clone());
            }
        }
        Bound::Range(from, to) => {
            for (edge, part) in from.iter_mut().chain(to).zip(by.key.iter().cycle()) {
                if let BoundValue::Value(value) = edge {
                    *value = part.ty.renewed(value.clone());
                }
            }
        }
        Bound::Default | Bound::Hash { .. } => {}
    }
}
