//! ALTER TABLE ADD CONSTRAINT and DROP CONSTRAINT on tables with existing rows.

use sql_catalog::descriptor::{CheckDescriptor, IndexDescriptor, IndexId};
use sql_exec::sink::Notice;
use sql_parse::{ConstraintKind, ConstraintSpec};
use sql_planner::bind::Usage;
use sql_statement::context::editor::DataEditor;
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::constraint::{self, key_constraint, several_primary_keys};
use super::key::{global_key, key_columns};
use super::online::{self, of_check};
use super::{exclusion, foreign_key, index};
use crate::catalog::Catalog;
use crate::change::Table;
use crate::checks::partition::check_replaceable;
use crate::columns::{column_name, plain_constraint};
use crate::distribution::table::with_other_key;
use crate::errors::{check_conflict, duplicate_constraint, notice, undefined_object};
use crate::ingestion;
use crate::object_address::{ObjectAddress, Part};
use crate::rows::{self, check_no_index_build};
use crate::{definition, names};

/// ADD CONSTRAINT.
pub(super) async fn alter_add_constraint(
    cx: &mut DataEditor<'_>,
    old: &Table,
    constraint: &ConstraintSpec,
) -> SqlResult<()> {
    match &constraint.kind {
        ConstraintKind::PrimaryKey(columns) => {
            return add_primary_key(cx, old, constraint, columns).await;
        }
        ConstraintKind::ForeignKey(key) => {
            return foreign_key::add_foreign_key(cx, old.id, constraint, key, false).await;
        }
        ConstraintKind::Check { expr, .. } => {
            let is_namesake = |check: &CheckDescriptor| {
                check.inherited && constraint.name.as_ref() == Some(&check.name)
            };
            if let Some(at) = old.checks.iter().position(is_namesake)
                && !old.family.is_partition
                && definition::expression(cx, expr, Usage::Check(old)).await? == old.checks[at].expr
            {
                // The inherited check becomes the table's own as well.
                if constraint.no_inherit {
                    return Err(check_conflict(old, &old.checks[at].name, "inherited"));
                }
                if !constraint.not_valid && !old.checks[at].validated {
                    return Err(check_conflict(old, &old.checks[at].name, "NOT VALID"));
                }
                let mut table = (**old).clone();
                table.checks[at].inherited = false;
                return Catalog::of(cx).update(old, table);
            }
        }
        ConstraintKind::Exclusion(spec) => {
            return exclusion::add_exclusion(cx, old.id, constraint, spec).await;
        }
        ConstraintKind::Unique(_) => {}
    }
    let mut table = (**old).clone();
    constraint::add_constraint(cx, &mut table, constraint).await?;
    if let Some(index) = table.indexes.get(old.indexes.len()).cloned() {
        table.indexes.pop();
        return index::add_index(cx, old, table, index).await;
    }
    if let Some(check) = table.checks.get_mut(old.checks.len()).filter(|check| check.validated)
        && online::needs_job(cx, old).await?
    {
        // Report binding errors now rather than in the job.
        cx.bind_condition(&check.expr, old).await?;
        check.validated = false;
        online::create_job(cx, old, &check.name, of_check(check), true).await?;
    }
    Catalog::of(cx).update(old, table.clone())?;
    match table.checks.get(old.checks.len()) {
        Some(check) if check.validated => rows::check_rows(cx, old, check).await,
        _ => Ok(()),
    }
}

/// Runs ADD PRIMARY KEY, rewriting the rows under the new key. A deferrable key becomes a
/// secondary index instead.
async fn add_primary_key(
    cx: &mut DataEditor<'_>,
    old: &Table,
    constraint: &ConstraintSpec,
    columns: &[String],
) -> SqlResult<()> {
    let primary = old.primary().ok_or_else(|| SqlError::internal("a table without a key"))?;
    if old.primary_key().is_some() {
        return Err(several_primary_keys(old));
    }
    check_no_index_build(old)?;
    let mut table = (**old).clone();
    let key = key_columns(old, columns.iter().map(|name| (name.as_str(), false)))?;
    for (id, _) in &key {
        if let Some(at) = table.position(*id) {
            table.columns[at].not_null = true;
        }
    }
    let name = match &constraint.name {
        Some(name) => {
            constraint::check_constraint_name(&mut Catalog::of(cx), old, name).await?;
            name.clone()
        }
        None => names::free_name(&mut Catalog::of(cx), old, &[], "pkey", &[]).await?,
    };
    let index = IndexDescriptor::new(primary.id, primary.oid, name, key);
    let mut index = key_constraint(old, constraint, index)?;
    global_key::check_new(&mut Catalog::of(cx), old, &index, constraint.only).await?;
    if !index.unique {
        for name in columns {
            rows::check_no_nulls(cx, old, name).await?;
        }
        index.id = IndexId(table.next_index);
        index.oid = Catalog::of(cx).allocate(1).await?;
        table.next_index += 1;
        return index::add_index(cx, old, table, index).await;
    }
    let replace = |table: &mut sql_catalog::descriptor::TableDescriptor| {
        table.columns.retain(|column| !column.is_row_id());
        table.indexes[0] = index;
    };
    with_other_key(&mut Catalog::of(cx), &mut table, replace).await?;
    let values = rows::values_of_rows(old, &table)?;
    ingestion::rewrite(cx, old, &mut table, values).await?;
    Catalog::of(cx).update(old, table)
}

/// Runs ADD CONSTRAINT … USING INDEX, which renames a unique index and makes it a constraint.
pub(super) async fn adopt_index(
    cx: &mut DataEditor<'_>,
    old: &Table,
    name: Option<&str>,
    index: &str,
    primary: bool,
    notices: &mut Vec<Notice>,
) -> SqlResult<()> {
    let found = old.maintained().find(|known| known.name == index);
    let found =
        found.ok_or_else(|| undefined_object(format!("index \"{index}\" does not exist")))?;
    if old.building.iter().any(|building| building.id == found.id) {
        // It may turn out not to be unique.
        check_no_index_build(old)?;
    }
    let (refused, state) = match () {
        () if found.constraint => (
            Some(format!("index \"{index}\" is already associated with a constraint")),
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        ),
        () if !found.unique => {
            (Some(format!("\"{index}\" is not a unique index")), SqlState::WRONG_OBJECT_TYPE)
        }
        () if found.partial => {
            (Some(format!("\"{index}\" is a partial index")), SqlState::WRONG_OBJECT_TYPE)
        }
        () => (None, SqlState::WRONG_OBJECT_TYPE),
    };
    let detail = "Cannot create a primary key or unique constraint using such an index.";
    let of_index = |text: String| SqlError::new(state, text);
    if let Some(text) = refused {
        return Err(match state {
            SqlState::WRONG_OBJECT_TYPE => of_index(text).detail(detail),
            _ => of_index(text),
        });
    }
    let column = |id| old.position(id).map(|at| &old.columns[at]);
    if found.key.iter().any(|(id, _)| column(*id).is_none_or(|column| column.hidden)) {
        return Err(of_index(format!("index \"{index}\" contains expressions")).detail(detail));
    }
    if let Some(at) = (0..found.key.len()).find(|at| found.key[*at].1 || found.has_nulls_first(*at))
    {
        let text = format!(
            "index \"{index}\" column number {} does not have default sorting behavior",
            at + 1
        );
        return Err(of_index(text).detail(detail));
    }
    let name = name.unwrap_or(index);
    if name != index {
        notices.push(notice(format!(
            "ALTER TABLE / ADD CONSTRAINT USING INDEX will rename index \"{index}\" to \"{name}\""
        )));
        constraint::check_constraint_name(&mut Catalog::of(cx), old, name).await?;
    }
    if primary {
        let columns = found.key.iter().filter_map(|(id, _)| column(*id));
        let columns: Vec<String> = columns.map(|column| column.name.clone()).collect();
        if old.primary_key().is_some() {
            return Err(several_primary_keys(old));
        }
        Catalog::of(cx).check(|objects| check_replaceable(objects, old, found)).await?;
        index::remove_index(cx, old, found.id).await?;
        let old = cx.begin_change(old.id).await?;
        let constraint = ConstraintSpec {
            buckets: found.buckets,
            include: found.include.iter().map(|id| column_name(&old, *id).to_owned()).collect(),
            options: found.options.clone(),
            ..plain_constraint(Some(name), ConstraintKind::PrimaryKey(columns.clone()))
        };
        return add_primary_key(cx, &old, &constraint, &columns).await;
    }
    let mut table = (**old).clone();
    let id = found.id;
    for index in table.indexes.iter_mut().chain(&mut table.building) {
        if index.id == id {
            index.constraint = true;
            index.name = name.to_owned();
        }
    }
    Catalog::of(cx).update(old, table)
}

/// The constraint of this name, if there is one.
pub(super) fn constraint_named(old: &Table, name: &str) -> Option<ObjectAddress> {
    let index = old.maintained().find(|index| index.constraint && index.name == name);
    let check = || old.checks.iter().find(|check| check.name == name);
    let key = || old.foreign_keys.iter().find(|key| key.name == name);
    if let Some(index) = index {
        return Some(ObjectAddress::Part(old.clone(), Part::Index(index.id)));
    }
    if let Some(check) = check() {
        return Some(ObjectAddress::Part(old.clone(), Part::Check(check.name.clone())));
    }
    key().map(|key| ObjectAddress::Part(old.clone(), Part::ForeignKey(key.oid)))
}

/// RENAME CONSTRAINT.
pub(super) async fn rename_constraint(
    catalog: &mut Catalog<'_>,
    old: &Table,
    from: &str,
    to: &str,
) -> SqlResult<()> {
    let mut table = (**old).clone();
    if old.constraint_names().any(|known| known == to) {
        return Err(duplicate_constraint(old, to));
    }
    match constraint_named(old, from) {
        Some(ObjectAddress::Part(_, Part::Index(id))) => {
            constraint::check_constraint_name(catalog, old, to).await?;
            let mut indexes = table.indexes.iter_mut().chain(&mut table.building);
            if let Some(index) = indexes.find(|index| index.id == id) {
                index.name = to.to_owned();
            }
        }
        Some(ObjectAddress::Part(_, Part::Check(name))) => {
            if let Some(check) = table.checks.iter_mut().find(|check| check.name == name) {
                check.name = to.to_owned();
            }
        }
        Some(ObjectAddress::Part(_, Part::ForeignKey(oid))) => {
            if let Some(key) = table.foreign_keys.iter_mut().find(|key| key.oid == oid) {
                key.name = to.to_owned();
            }
        }
        _ => {
            let text = format!("constraint \"{from}\" for table \"{}\" does not exist", old.name);
            return Err(undefined_object(text));
        }
    }
    catalog.update(old, table)
}
