//! Finds and updates the descriptors that embed a user-defined type or a row type.

use sql_catalog::descriptor::family::{Bound, BoundValue, Partitioning};
use sql_catalog::descriptor::{ColumnId, DescriptorKind, TableDescriptor, TableId};
use sql_catalog::system;
use sql_schema::level::Level;
use sql_schema::links;
use sql_schema::store::enums_in;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{SqlType, UserType};

use crate::changer::{SchemaChanger, Table};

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
pub(crate) async fn put_users_of_type(
    changer: &mut SchemaChanger<'_>,
    ty: UserType,
) -> SqlResult<()> {
    for (user, _) in users_of_type(changer, ty).await? {
        let level = changer.cx.open.catalog.change_level();
        // Views, functions and other types convert values to a domain without being written.
        if level == Level::Writes && user.kind != DescriptorKind::Table {
            changer.cx.open.catalog.set_change_level(Level::Structure);
        }
        let old = changer.cx.follow_change(user.id).await?;
        changer.cx.open.catalog.set_change_level(level);
        put_user_of_type(changer, &old, ty)?;
    }
    Ok(())
}

fn put_user_of_type(changer: &mut SchemaChanger<'_>, old: &Table, ty: UserType) -> SqlResult<()> {
    let mut table = (**old).clone();
    if let DescriptorKind::Type(user) = table.kind {
        let user = UserType::of(user.ty().with_type(ty)?);
        if let Some(user) = user {
            table.kind = DescriptorKind::Type(user);
        }
    }
    for routine in table.routines_mut() {
        for known in routine.types_mut() {
            *known = known.with_type(ty)?;
        }
    }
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
    changer.put_table(old, table)
}

/// Keeps the enums that a statement has copied from gaining labels until the commit, and adds the
/// labels that the copies have missed.
///
/// A new label waits for no user of a table, so a statement can copy an outdated enum from one.
pub(crate) async fn renew_copied_enums(changer: &mut SchemaChanger<'_>) -> SqlResult<()> {
    for (user, oid) in changer.cx.open.catalog.take_copied_enums() {
        let open = &mut *changer.cx.open;
        let Some(user) = open.catalog.known_by_id(user).cloned() else { continue };
        if !open.catalog.is_changed(user.id) {
            continue;
        }
        let found = open.catalog.table_for_writes(&mut open.txn, TableId(oid)).await?;
        let Some(UserType::Enum(ty)) = found.and_then(|found| found.user_type()) else { continue };
        let is_behind = |copy: UserType| {
            matches!(copy, UserType::Enum(copy)
                if copy == ty && copy.get().labels.len() < ty.get().labels.len())
        };
        if enums_in(&user).any(is_behind) {
            put_user_of_type(changer, &user, UserType::Enum(ty))?;
        }
    }
    Ok(())
}

/// Fails with 0A000 if a column uses the table's row type.
pub(crate) async fn check_rows_unused(
    changer: &mut SchemaChanger<'_>,
    table: &Table,
) -> SqlResult<()> {
    let oid = system::row_type(table);
    for user in links::views(&mut changer.cx.open.txn, table.place()).await? {
        let open = &mut *changer.cx.open;
        let user = open.catalog.table_by_id(&mut open.txn, user).await?;
        let Some(user) = user.filter(|user| user.view().is_none()) else { continue };
        // PostgreSQL reports an array column first.
        let columns = user.columns.iter().filter(|column| column.ty.holds(oid));
        let first = columns.min_by_key(|column| !matches!(column.ty, SqlType::Array(_)));
        if let Some(column) = first {
            return Err(rows_used(table, &user, &column.name));
        }
    }
    Ok(())
}

/// Updates the columns that use a changed table's row type.
pub(crate) async fn renew_rows(changer: &mut SchemaChanger<'_>, before: &Table) -> SqlResult<()> {
    let users = links::views(&mut changer.cx.open.txn, before.place()).await?;
    if users.is_empty() {
        return Ok(());
    }
    let open = &mut *changer.cx.open;
    let Some(now) = open.catalog.table_by_id(&mut open.txn, before.id).await? else {
        return Ok(());
    };
    let (old, new) = (system::type_of_rows(before)?, system::type_of_rows(&now)?);
    let (SqlType::Composite(old), SqlType::Composite(new)) = (old, new) else {
        return Err(SqlError::internal("row type is not composite"));
    };
    if old.is_same_version(new) {
        return Ok(());
    }
    for user in users {
        let open = &mut *changer.cx.open;
        let Some(user) = open.catalog.table_by_id(&mut open.txn, user).await? else {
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
        if old.get().fields.len() < new.get().fields.len() {
            check_in_no_key(&user, oid)?;
        }
        let old = changer.cx.follow_change(user.id).await?;
        let mut table = (*old).clone();
        for column in table.columns.iter_mut().filter(|column| column.ty.holds(oid)) {
            column.ty = column.ty.with_type(UserType::Composite(new))?;
            column.missing = column.missing.take().map(|value| column.ty.renewed(value));
        }
        changer.put_table(&old, table)?;
    }
    Ok(())
}

/// Returns the tables, columns and other types that use a type.
pub(crate) async fn users_of_type(
    changer: &mut SchemaChanger<'_>,
    ty: UserType,
) -> SqlResult<Vec<(Table, Vec<ColumnId>)>> {
    changer.cx.open.catalog.search_dependents(&mut changer.cx.open.txn).await?;
    let oid = ty.oid();
    let tables = changer.cx.open.catalog.known().filter_map(|table| {
        let columns = table.columns.iter().filter(|column| column.ty.holds(oid));
        let columns: Vec<_> = columns.map(|column| column.id).collect();
        let made = table.user_type().filter(|made| made.oid() != oid);
        let is_made_of = made.is_some_and(|made| made.ty().holds(oid));
        let mut routines = table.routines().iter();
        let is_taken = routines.any(|routine| routine.types().any(|ty| ty.holds(oid)));
        (!columns.is_empty() || is_made_of || is_taken).then(|| (table.clone(), columns))
    });
    Ok(tables.collect())
}

fn rows_used(table: &Table, user: &Table, column: &str) -> SqlError {
    let text = format!(
        "cannot alter table \"{}\" because column \"{}.{column}\" uses its row type",
        table.name, user.name
    );
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text)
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
