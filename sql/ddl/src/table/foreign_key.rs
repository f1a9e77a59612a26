//! Creates, validates and drops foreign keys, updating both tables.

use sql_catalog::descriptor::foreign_key::{
    ForeignKeyDescriptor, ReferenceDescriptor, ReferentialAction,
};
use sql_catalog::descriptor::rights::Privileges;
use sql_catalog::descriptor::{ColumnId, Deferral, ObjectKind, TableDescriptor, TableId};
use sql_catalog_store::level::Level;
use sql_parse::{ConstraintSpec, DeferrableInitial, ForeignKeySpec, Name};
use sql_records::jobs::Task;
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_statement::context::{quote, quoted};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Isolation, OuterReads, Validate, WithPolicy};

use super::online::{self, of_check};
use super::violation;
use crate::catalog::Catalog;
use crate::change::{self, Table};
use crate::checks::foreign_key::{
    check_persistence, check_types, columns_named, invalid, keys_with, referred, set_columns,
};
use crate::columns::column_name;
use crate::errors::{about, duplicate_constraint, no_constraint, shown_key, wrong_type};
use crate::recursion::Propagate;
use crate::{names, rows};

/// Converts a DEFERRABLE clause.
pub(super) fn deferral_of(spec: Option<DeferrableInitial>) -> Deferral {
    match spec {
        None => Deferral::Never,
        Some(DeferrableInitial::Immediate) => Deferral::Allowed,
        Some(DeferrableInitial::Deferred) => Deferral::Initially,
    }
}

fn action_of(spec: sql_parse::ReferentialAction) -> ReferentialAction {
    match spec {
        sql_parse::ReferentialAction::NoAction => ReferentialAction::NoAction,
        sql_parse::ReferentialAction::Restrict => ReferentialAction::Restrict,
        sql_parse::ReferentialAction::Cascade => ReferentialAction::Cascade,
        sql_parse::ReferentialAction::SetNull => ReferentialAction::SetNull,
        sql_parse::ReferentialAction::SetDefault => ReferentialAction::SetDefault,
    }
}

/// Adds a foreign key and validates existing rows, unless the table is new.
pub(super) async fn add_foreign_key(
    cx: &mut DataEditor<'_>,
    table: TableId,
    constraint: &ConstraintSpec,
    spec: &ForeignKeySpec,
    is_new: bool,
) -> SqlResult<()> {
    let name = Name { position: None, ..spec.target.clone() };
    let found = cx.find_table(&name).await?;
    if let Some(found) = found.filter(|found| found.object_kind() != ObjectKind::Table) {
        return Err(wrong_type(format!("referenced relation \"{}\" is not a table", found.name)));
    }
    let target = cx.stored_table(&name).await?.id;
    if let Some(seen) = cx.before_lock(target).await? {
        let seen = change::as_relation(&seen)?;
        let (columns, _) = referred(seen, &spec.target_columns)?;
        cx.current_role.check_may(seen, Privileges::REFERENCES, &columns)?;
    }
    let target = begin_change_of_target(cx, target).await?;
    let old = cx.begin_change(table).await?;
    check_persistence(&old, &target)?;
    let columns = columns_named(&old, &spec.columns)?;
    let (target_columns, target_index) = referred(&target, &spec.target_columns)?;
    cx.current_role.check_may(&target, Privileges::REFERENCES, &target_columns)?;
    if columns.len() != target_columns.len() {
        let text = "number of referencing and referenced columns for foreign key disagree";
        return Err(invalid(text));
    }
    let name = match &constraint.name {
        Some(name) if old.constraint_names().any(|known| known == name) => {
            return Err(duplicate_constraint(&old, name));
        }
        Some(name) => name.clone(),
        None => {
            let columns: Vec<_> = spec.columns.iter().map(String::as_str).collect();
            let taken: Vec<_> = old.constraint_names().map(str::to_owned).collect();
            names::free_name(&mut Catalog::of(cx), &old, &columns, "fkey", &taken).await?
        }
    };
    check_types(&name, (&old, &columns), (&target, &target_columns))?;
    let set_columns = set_columns(&old, &columns, &spec.set_columns)?;
    let target_id = target.id;
    let is_left = !constraint.not_valid && !is_new && online::needs_job(cx, &old).await?;
    let key = ForeignKeyDescriptor {
        oid: Catalog::of(cx).allocate(1).await?,
        name,
        columns,
        target: target.id,
        target_columns,
        target_index,
        match_full: spec.match_full,
        on_delete: action_of(spec.on_delete),
        set_columns,
        on_update: action_of(spec.on_update),
        deferral: deferral_of(constraint.deferrable),
        validated: !constraint.not_valid && !is_left,
        parent: None,
    };
    let mut table = (*old).clone();
    table.foreign_keys.push(key.clone());
    Catalog::of(cx).update(&old, table)?;
    enter_reference(cx, old.id, &key).await?;
    if is_left {
        online::create_job(cx, &old, &key.name, Task::ForeignKey(key.oid), true).await?;
    } else if key.validated && !is_new {
        let table = cx.follow_change(old.id).await?;
        check_foreign_key(cx, &table, &key).await?;
    }
    enter_references_below(cx, target_id).await
}

/// Gives a referenced table's back-references to its partitions, where the rows live.
pub(crate) async fn enter_references_below(
    cx: &mut DataEditor<'_>,
    target_id: TableId,
) -> SqlResult<()> {
    if !begin_change_of_target(cx, target_id).await?.is_partitioned() {
        return Ok(());
    }
    // REFERENCES on a partitioned table covers its partitions.
    let mut cx = cx.as_role(None);
    cx.current_role.bound = None;
    let outer = cx.open.catalog.set_change_level(Level::Writes);
    let fitted = Box::pin(cx.propagate_write_rules_below(target_id)).await;
    cx.open.catalog.set_change_level(outer);
    fitted
}

/// Acquires the schema lock of a table whose back-references change. Its readers do not depend on
/// them, whatever else the statement changes.
pub(super) async fn begin_change_of_target(
    cx: &mut CatalogEditor<'_>,
    target: TableId,
) -> SqlResult<Table> {
    let outer = cx.open.catalog.set_change_level(Level::Writes);
    let table = cx.follow_change(target).await;
    cx.open.catalog.set_change_level(outer);
    table
}

/// Keeps writers from a referenced table and its partitions.
pub(super) async fn exclude_writers(cx: &mut CatalogEditor<'_>, target: TableId) -> SqlResult<()> {
    if begin_change_of_target(cx, target).await?.is_partitioned() {
        for part in Catalog::of(cx).tables_below(target).await? {
            begin_change_of_target(cx, part).await?;
        }
    }
    Ok(())
}

/// Adds the back-reference to the referenced table.
pub(crate) async fn enter_reference(
    cx: &mut CatalogEditor<'_>,
    table: TableId,
    key: &ForeignKeyDescriptor,
) -> SqlResult<()> {
    let old = begin_change_of_target(cx, key.target).await?;
    let mut target = (*old).clone();
    target.references.push(ReferenceDescriptor {
        oid: key.oid,
        table,
        columns: key.target_columns.clone(),
    });
    Catalog::of(cx).update(&old, target)
}

/// Fails with 23503 if a row references a missing key.
pub(crate) async fn check_foreign_key(
    cx: &mut DataEditor<'_>,
    table: &Table,
    key: &ForeignKeyDescriptor,
) -> SqlResult<()> {
    let target = Catalog::of(cx).table_by_id(key.target).await?;
    let target = target.ok_or_else(|| SqlError::internal("referenced table not found"))?;
    check_types(&key.name, (table, &key.columns), (&target, &key.target_columns))?;
    for side in [table.id, target.id] {
        if let Some(dry_run) = change::dry_run(cx.open, side) {
            dry_run.foreign_keys.push((table.id, key.oid));
            // A job cannot follow converted values through the copies of a key in partitions.
            let has_copies = table.is_partitioned() || target.is_partitioned();
            dry_run.is_beyond_jobs |= has_copies && dry_run.converts();
            return Ok(());
        }
    }
    let of = |table: &TableDescriptor, alias: &str, ids: &[ColumnId]| -> Vec<String> {
        let column = |id: &ColumnId| format!("{alias}.{}", quote(column_name(table, *id)));
        ids.iter().map(column).collect()
    };
    let here = of(table, "f", &key.columns);
    let there = of(&target, "p", &key.target_columns);
    // Columns of different collations are equal where their bytes are (`check_types`).
    let collate = |id: &ColumnId| match table.position(*id).map(|at| table.columns[at].ty) {
        Some(ty) if ty.collation().is_some_and(|known| known.def.is_deterministic) => {
            " collate \"C\""
        }
        _ => "",
    };
    let pairs = there.iter().zip(&here).zip(&key.columns);
    let equal: Vec<_> = pairs.map(|((a, b), id)| format!("{a} = {b}{}", collate(id))).collect();
    let is_set: Vec<_> = here.iter().map(|column| format!("{column} is not null")).collect();
    let text = format!(
        "only {} f left join {}{} p on {} where {} is null and ({})",
        quoted(table),
        if target.is_partitioned() { "" } else { "only " },
        quoted(&target),
        equal.join(" and "),
        there.first().map_or("", String::as_str),
        is_set.join(if key.match_full { " or " } else { " and " })
    );
    let Some(row) = violation::find(cx, &here.join(", "), &text).await? else { return Ok(()) };
    let name = &key.name;
    let text = format!(
        "insert or update on table \"{}\" violates foreign key constraint \"{name}\"",
        table.name
    );
    let detail = match row.iter().any(sql_values::types::Datum::is_null) {
        true => "MATCH FULL does not allow mixing of null and nonnull key values.".to_owned(),
        false => {
            let key = shown_key(table, key.columns.iter().copied(), &row);
            format!("{key} is not present in table \"{}\".", target.name)
        }
    };
    let error = SqlError::new(SqlState::FOREIGN_KEY_VIOLATION, text).detail(detail);
    Err(error.about(about(table, None, Some(name))))
}

/// Revalidates the foreign keys on either side of a converted column, including in descendants
/// (23503).
pub(super) async fn check_keys_with(
    cx: &mut DataEditor<'_>,
    table: TableId,
    name: &str,
) -> SqlResult<()> {
    for (table, key) in Catalog::of(cx).check(|objects| Ok(keys_with(objects, table, name))).await?
    {
        check_again(cx, &table, &key).await?;
    }
    Ok(())
}

async fn check_again(
    cx: &mut DataEditor<'_>,
    table: &Table,
    key: &ForeignKeyDescriptor,
) -> SqlResult<()> {
    match key.validated {
        true => check_foreign_key(cx, table, key).await,
        false => online::check_no_validation(cx, table.id).await,
    }
}

/// Removes a foreign key from those of its tables that are not being dropped.
pub(crate) async fn remove_foreign_key(
    cx: &mut CatalogEditor<'_>,
    table: TableId,
    oid: u32,
    goes: impl Fn(TableId) -> bool,
) -> SqlResult<()> {
    let found = Catalog::of(cx).table_by_id(table).await?;
    let key = found.and_then(|table| {
        table.foreign_keys.iter().find(|key| key.oid == oid).map(|key| key.target)
    });
    let Some(target) = key else { return Ok(()) };
    // Remove its copies and back-references from partitions.
    for part in Catalog::of(cx).tables_below(table).await?.into_iter().filter(|id| !goes(*id)) {
        let old = cx.follow_change(part).await?;
        Catalog::of(cx).edit(&old, |it| it.foreign_keys.retain(|key| key.parent != Some(oid)))?;
    }
    for part in Catalog::of(cx).tables_below(target).await?.into_iter().filter(|id| !goes(*id)) {
        let old = cx.follow_change(part).await?;
        Catalog::of(cx).edit(&old, |it| it.references.retain(|reference| reference.oid != oid))?;
    }
    if !goes(target) {
        let old = cx.follow_change(target).await?;
        Catalog::of(cx).edit(&old, |it| it.references.retain(|reference| reference.oid != oid))?;
    }
    if !goes(table) {
        let old = cx.follow_change(table).await?;
        Catalog::of(cx).edit(&old, |it| it.foreign_keys.retain(|key| key.oid != oid))?;
    }
    Ok(())
}

/// VALIDATE CONSTRAINT: of a foreign key or a check.
pub(super) async fn validate_constraint(
    cx: &mut DataEditor<'_>,
    old: &Table,
    name: &str,
) -> SqlResult<()> {
    // At this level writers continue (`crate::level`). They already obey the constraint, so rows
    // that satisfy it at the snapshot do so at any later time, and the commit need not check them.
    if cx.open.catalog.change_level() == Level::Privileges {
        let reads = OuterReads::of(&cx.open.txn);
        let validated = validate(&mut cx.with_policy(Validate::ByLevel), old, name).await;
        // A violation is no lasting fact, and a savepoint lets the client act on it.
        if validated.is_ok() && cx.open.txn.isolation() == Isolation::Serializable {
            reads.restore(&mut cx.open.txn);
            // The read set has also lost the descriptors that the validation read without a lease.
            cx.open.catalog.forget_read();
        }
        return validated;
    }
    validate(cx, old, name).await
}

async fn validate(cx: &mut DataEditor<'_>, old: &Table, name: &str) -> SqlResult<()> {
    let mut table = (**old).clone();
    if let Some(key) = table.foreign_keys.iter_mut().find(|key| key.name == name) {
        if key.validated {
            return Ok(());
        }
        if online::needs_job(cx, old).await? {
            return online::create_job(cx, old, name, Task::ForeignKey(key.oid), false)
                .await
                .map(drop);
        }
        key.validated = true;
        let key = key.clone();
        check_foreign_key(cx, old, &key).await?;
        return Catalog::of(cx).update(old, table);
    }
    if let Some(check) = table.checks.iter_mut().find(|check| check.name == name) {
        if check.validated {
            return Ok(());
        }
        if online::needs_job(cx, old).await? {
            return online::create_job(cx, old, name, of_check(check), false).await.map(drop);
        }
        check.validated = true;
        let check = check.clone();
        rows::check_rows(cx, old, &check).await?;
        return Catalog::of(cx).update(old, table);
    }
    if old.constraint_names().any(|known| known == name) {
        let text = format!(
            "constraint \"{name}\" of relation \"{}\" is not a foreign key or check constraint",
            old.name
        );
        return Err(wrong_type(text));
    }
    Err(no_constraint(old, name))
}
