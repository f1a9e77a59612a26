//! Table inheritance and the propagation of changes to descendants.
//!
//! - INHERIT-1. A table has all its parents' columns and checks under the same names, except NO
//!   INHERIT checks. Purely inherited ones are dropped with the parent's.
//! - INHERIT-2. A column change therefore applies to all descendants or fails. A child cannot alter
//!   inherited definitions.

use sql_catalog::descriptor::family::Child;
use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, RelationKind, TableDescriptor, TableId};
use sql_catalog_store::level::Level;
use sql_exec::sink::Notice;
use sql_parse::{AlterAction, ColumnSpec, ConstraintKind, ConstraintSpec, CreateTable, Name};
use sql_planner::bind::Usage;
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::key;
use crate::catalog::Catalog;
use crate::change::Table;
use crate::checks::Objects;
use crate::checks::family::{
    self, check_may_change, check_may_inherit, other_kind, twice, visible,
};
use crate::columns::{column, plain_constraint, plain_spec};
use crate::errors::{duplicate_object, invalid_table, notice, syntax_error, type_mismatch};
use crate::level;
use crate::recursion::{Alter, Propagate};
use crate::{definition, lookup, nested_rows};

/// A new table's definition, merged with its parents'.
pub(super) struct Inherited {
    pub(super) parents: Vec<Table>,
    pub(super) columns: Vec<ColumnSpec>,
    pub(super) constraints: Vec<ConstraintSpec>,
    /// Columns that are inherited and not declared locally.
    pub(super) only: Vec<String>,
    /// Checks that are inherited and not declared locally.
    pub(super) checks: Vec<String>,
    pub(super) notices: Vec<Notice>,
}

impl Inherited {
    /// Merges a partition's definition with its parent's. Declares the primary key now, because it
    /// determines the row layout.
    pub(super) fn below(self, parent: &Table, columns: Vec<ColumnSpec>) -> Inherited {
        let only = columns.iter().map(|column| column.name.clone()).collect();
        let mut constraints: Vec<ConstraintSpec> = checks_of(parent).collect();
        let checks = constraints.iter().filter_map(|check| check.name.clone()).collect();
        let is_key = |own: &ConstraintSpec| matches!(own.kind, ConstraintKind::PrimaryKey(_));
        let has_key = self.constraints.iter().any(is_key);
        let primary = parent.primary_key().filter(|_| !has_key);
        constraints.extend(primary.map(|index| super::like::key_of(parent, index)));
        constraints.extend(self.constraints);
        Inherited { columns, constraints, only, checks, ..self }
    }
}

/// Returns a column's definition for a child. Identity is not inherited.
fn spec_of(column: &ColumnDescriptor) -> ColumnSpec {
    ColumnSpec {
        not_null: column.not_null,
        not_null_name: column.not_null_name.clone(),
        default: column.default.clone().filter(|_| column.identity.is_none()),
        computed: column.generated.clone(),
        is_virtual: column.is_computed_on_read,
        tuning: super::column_tuning::copied(column, true, true),
        ..plain_spec(&column.name, column.ty)
    }
}

/// Returns the columns that children inherit.
pub(super) fn columns_of(table: &TableDescriptor) -> Vec<ColumnSpec> {
    visible(table).map(spec_of).collect()
}

/// Returns the checks that children inherit.
pub(super) fn checks_of(table: &TableDescriptor) -> impl Iterator<Item = ConstraintSpec> + '_ {
    table.checks.iter().filter(|check| !check.no_inherit).map(|check| {
        let kind = ConstraintKind::Check { column: None, expr: check.expr.clone() };
        ConstraintSpec { not_valid: !check.validated, ..plain_constraint(Some(&check.name), kind) }
    })
}

fn expr_of(constraint: &ConstraintSpec) -> Option<&str> {
    match &constraint.kind {
        ConstraintKind::Check { expr, .. } => Some(expr),
        _ => None,
    }
}

/// The columns and constraints of a new table with those of the tables that it inherits from.
pub(super) async fn with_parents(
    cx: &mut CatalogEditor<'_>,
    create: &CreateTable,
    own: Vec<ColumnSpec>,
    constraints: Vec<ConstraintSpec>,
) -> SqlResult<Inherited> {
    let mut all = Inherited {
        parents: Vec::new(),
        columns: Vec::new(),
        constraints: Vec::new(),
        only: Vec::new(),
        checks: Vec::new(),
        notices: Vec::new(),
    };
    if create.inherits.is_empty() {
        return Ok(Inherited { columns: own, constraints, ..all });
    }
    if create.partition_of.is_some() {
        return Err(syntax_error("a partition cannot have an INHERITS clause"));
    }
    if create.partition_by.is_some() {
        return Err(invalid_table("cannot create partitioned table as inheritance child"));
    }
    // Columns whose parents have conflicting defaults or generation expressions.
    let mut torn: Vec<String> = Vec::new();
    for name in &create.inherits {
        let parent = cx.stored_table(name).await?;
        let parent = begin_change_of_parent(cx, &parent).await?;
        check_may_inherit(&parent, create.persistence.is_temporary())?;
        if all.parents.iter().any(|known| known.id == parent.id) {
            return Err(twice(&parent.name));
        }
        for column in columns_of(&parent) {
            let name = column.name.clone();
            let Some(known) = all.columns.iter_mut().find(|known| known.name == name) else {
                all.columns.push(column);
                continue;
            };
            let text = format!("merging multiple inherited definitions of column \"{name}\"");
            all.notices.push(notice(text));
            if known.ty != column.ty {
                let text = format!("inherited column \"{name}\" has a type conflict");
                return Err(type_mismatch(text).detail(versus(known.ty, column.ty)));
            }
            known.not_null |= column.not_null;
            if (known.computed.is_some(), known.is_virtual)
                != (column.computed.is_some(), column.is_virtual)
            {
                let text = format!("inherited column \"{name}\" has a generation conflict");
                return Err(type_mismatch(text));
            }
            if known.default.is_some()
                && column.default.is_some()
                && known.default != column.default
                || known.computed.is_some() && known.computed != column.computed
            {
                torn.push(name);
            }
            known.default = known.default.take().or(column.default);
        }
        for check in checks_of(&parent) {
            match all.constraints.iter().find(|known| known.name == check.name) {
                None => all.constraints.push(check),
                Some(known) if expr_of(known) == expr_of(&check) => {}
                Some(_) => {
                    let name = check.name.unwrap_or_default();
                    let text = format!(
                        "check constraint name \"{name}\" appears multiple times but with different expressions"
                    );
                    return Err(duplicate_object(text));
                }
            }
        }
        all.parents.push(parent);
    }
    all.only = all.columns.iter().map(|column| column.name.clone()).collect();
    all.checks = all.constraints.iter().filter_map(|check| check.name.clone()).collect();
    for own in own {
        let own = lookup::typed(cx, &own).await?;
        let name = own.name.clone();
        let Some(known) = all.columns.iter_mut().find(|known| known.name == name) else {
            all.columns.push(own);
            continue;
        };
        all.notices.push(notice(format!("merging column \"{name}\" with inherited definition")));
        if known.ty != own.ty {
            let text = format!("column \"{name}\" has a type conflict");
            return Err(type_mismatch(text).detail(versus(known.ty, own.ty)));
        }
        if own.default.is_some() || own.computed.is_some() {
            torn.retain(|torn| *torn != name);
        }
        all.only.retain(|only| *only != name);
        merge_column(known, own)?;
    }
    if let Some(name) = torn.first() {
        let is_generated = all.columns.iter().any(|it| it.name == *name && it.computed.is_some());
        let (values, one) = match is_generated {
            true => ("generation expressions", "generation expression"),
            false => ("default values", "default"),
        };
        let text = format!("column \"{name}\" inherits conflicting {values}");
        return Err(SqlError::new(SqlState::INVALID_COLUMN_DEFINITION, text)
            .hint(format!("To resolve the conflict, specify a {one} explicitly.")));
    }
    for own in constraints {
        let known = all.constraints.iter().find(|known| {
            known.name.is_some() && known.name == own.name && expr_of(known).is_some()
        });
        let name = own.name.clone().unwrap_or_default();
        let kept = match (known.and_then(expr_of), expr_of(&own)) {
            (Some(_), Some(text)) => {
                let columns = all.columns.iter().zip(1..).map(|(column, id)| {
                    ColumnDescriptor::new(ColumnId(id), &column.name, column.ty)
                });
                let scope =
                    TableDescriptor::new(TableId(0), "", &create.name.name, RelationKind::Table);
                let scope = Table::new(scope.with_columns(columns.collect()));
                definition::expression(cx, text, Usage::Check(&scope)).await?
            }
            _ => {
                all.constraints.push(own);
                continue;
            }
        };
        if known.and_then(expr_of) != Some(&kept) {
            let text = format!("constraint \"{name}\" conflicts with inherited constraint");
            return Err(duplicate_object(text));
        }
        all.checks.retain(|known| *known != name);
        let text = format!("merging constraint \"{name}\" with inherited definition");
        all.notices.push(notice(text));
    }
    Ok(all)
}

/// Applies the clauses that a child or a partition gives an inherited column.
pub(super) fn merge_column(known: &mut ColumnSpec, own: ColumnSpec) -> SqlResult<()> {
    if own.computed.is_some() && known.computed.is_some() && own.is_virtual != known.is_virtual {
        return Err(SqlError::new(SqlState::INVALID_COLUMN_DEFINITION, other_kind(&own.name)));
    }
    if own.computed.is_some() || !own.generated.is_empty() {
        known.default = None;
    }
    *known = ColumnSpec {
        is_virtual: own.is_virtual || known.is_virtual,
        not_null: own.not_null || known.not_null,
        not_null_name: own.not_null_name.or(known.not_null_name.take()),
        default: own.default.or(known.default.take()),
        computed: own.computed.or(known.computed.take()),
        generated: own.generated,
        tuning: [known.tuning.clone(), own.tuning].concat(),
        ..known.clone()
    };
    Ok(())
}

/// Locks a table that is about to gain a child, without blocking its users.
async fn begin_change_of_parent(cx: &mut CatalogEditor<'_>, found: &Table) -> SqlResult<Table> {
    let outer = cx.open.catalog.set_change_level(Level::Privileges);
    let parent = cx.begin_change(found.id).await;
    cx.open.catalog.set_change_level(outer);
    parent
}

/// Links a parent, which `begin_change_of_parent` has locked, and an already compatible child.
pub(super) async fn enter_child(
    cx: &mut CatalogEditor<'_>,
    parent: TableId,
    child: TableId,
) -> SqlResult<()> {
    let old = Catalog::of(cx).table_by_id(parent).await?;
    let old = old.ok_or_else(|| SqlError::internal("parent not found"))?;
    // The open users of a table without children do not look for one (CHILDREN-3).
    let held = cx.open.catalog.locked_level(parent);
    let held = held.filter(|held| *held > Level::Structure && !old.has_family());
    if held.is_some() {
        Box::pin(level::lock_when_unused(cx, &[parent], Level::Structure)).await?;
    }
    let mut table = (*old).clone();
    table.family.children.push(Child { table: child, bound: None, is_leaving: false });
    Catalog::of(cx).update(&old, table)?;
    if let Some(held) = held {
        let open = &mut *cx.open;
        open.catalog.admit_users(&mut open.txn, cx.schema_locks, &old, held).await?;
    }
    let old = cx.begin_change(child).await?;
    let mut table = (*old).clone();
    if !table.family.parents.contains(&parent) {
        table.family.parents.push(parent);
    }
    Catalog::of(cx).update(&old, table)
}

/// Runs ALTER TABLE INHERIT.
pub(super) async fn inherit(cx: &mut DataEditor<'_>, child: &Table, name: &Name) -> SqlResult<()> {
    check_may_change(child)?;
    let parent = cx.stored_table(name).await?;
    let parent = begin_change_of_parent(cx, &parent).await?;
    Catalog::of(cx).check(|objects| family::check_new_parent(objects, &parent, child)).await?;
    Box::pin(validate_checks(cx, &parent, child)).await?;
    enter_child(cx, parent.id, child.id).await
}

/// Validates the NOT VALID checks of a new child that are valid in its parent.
pub(super) async fn validate_checks(
    cx: &mut DataEditor<'_>,
    parent: &Table,
    child: &Table,
) -> SqlResult<()> {
    for own in &child.checks {
        let above = parent.checks.iter().find(|it| it.name == own.name && !it.no_inherit);
        if !own.validated && above.is_some_and(|above| above.validated) {
            cx.open.alone = false;
            let action = AlterAction::ValidateConstraint(own.name.clone());
            let old = cx.begin_change(child.id).await?;
            cx.alter(old.clone(), &action, &mut Vec::new()).await?;
            alter_below(cx, &old, &action, &mut Vec::new()).await?;
        }
    }
    Ok(())
}

/// Runs NO INHERIT. Inherited columns and checks become local.
pub(super) async fn disinherit(
    cx: &mut CatalogEditor<'_>,
    child: &Table,
    name: &Name,
) -> SqlResult<()> {
    check_may_change(child)?;
    let parent = cx.stored_table(name).await?;
    if !child.family.parents.contains(&parent.id) {
        let text =
            format!("relation \"{}\" is not a parent of relation \"{}\"", parent.name, child.name);
        return Err(SqlError::new(SqlState::UNDEFINED_TABLE, text));
    }
    let old = cx.begin_change(parent.id).await?;
    Catalog::of(cx).edit(&old, |it| it.family.children.retain(|other| other.table != child.id))?;
    leave_parents(cx, child.id, &[parent.id]).await
}

/// Removes `gone` from a table's parents.
pub(crate) async fn leave_parents(
    cx: &mut CatalogEditor<'_>,
    child: TableId,
    gone: &[TableId],
) -> SqlResult<()> {
    let old = cx.begin_change(child).await?;
    let mut table = (*old).clone();
    table.family.parents.retain(|parent| !gone.contains(parent));
    let left = Catalog::of(cx).parents(&table).await?;
    for column in table.columns.iter_mut().filter(|column| column.inherited) {
        column.inherited = left.iter().any(|parent| parent.counterpart(column).is_some());
    }
    for check in table.checks.iter_mut().filter(|check| check.inherited) {
        let is_there = |parent: &Table| {
            parent.checks.iter().any(|above| above.name == check.name && !above.no_inherit)
        };
        check.inherited = left.iter().any(is_there);
    }
    Catalog::of(cx).update(&old, table)
}

/// Fails with 42P16 if an action alters an inherited definition or must include children
/// (INHERIT-2).
pub(super) async fn check_family(
    cx: &mut DataEditor<'_>,
    table: &Table,
    action: &AlterAction,
    only: bool,
) -> SqlResult<()> {
    let key = key::columns_of_key(cx, table).await?;
    Catalog::of(cx)
        .check(|objects| family::check_action(objects, table, action, only, &key))
        .await?;
    let (verb, name) = match action {
        AlterAction::SetType { column, .. } => ("alter", column),
        AlterAction::RenameColumn { from, .. } => ("rename", from),
        _ => return Ok(()),
    };
    // The locks keep the descendants from gaining another parent.
    for id in Catalog::of(cx).tables_below(table.id).await? {
        cx.begin_change(id).await?;
    }
    let is_shared =
        |objects: &dyn Objects| Ok(family::is_inherited_from_outside(objects, table.id, name));
    match Catalog::of(cx).check(is_shared).await? {
        true => Err(invalid_table(format!("cannot {verb} inherited column \"{name}\""))),
        false => Ok(()),
    }
}

/// Propagates an action to all descendants. `old` is the table before the action.
pub(super) async fn alter_below(
    cx: &mut DataEditor<'_>,
    old: &Table,
    action: &AlterAction,
    notices: &mut Vec<Notice>,
) -> SqlResult<()> {
    if matches!(action, AlterAction::Attach { .. } | AlterAction::Detach(..)) {
        // The other partitions do not change, and stay unlocked.
        return Ok(());
    }
    for child in &old.family.children {
        let Some(changed) = change_below(cx, old, child.table, action, notices).await? else {
            continue;
        };
        if matches!(
            action,
            AlterAction::AddColumn { .. }
                | AlterAction::DropColumn { .. }
                | AlterAction::RenameColumn { .. }
        ) {
            Box::pin(nested_rows::follow(cx, &changed)).await?;
        }
        Box::pin(alter_below(cx, &changed, action, notices)).await?;
    }
    // The descendants have their inherited columns by now.
    match action {
        AlterAction::AddConstraint(ConstraintSpec {
            kind: ConstraintKind::Check { .. }, ..
        }) => cx.propagate_checks_below(old.id, notices).await,
        AlterAction::AddColumn { .. }
        | AlterAction::AddConstraint(_)
        | AlterAction::AdoptIndex { .. } => match level::adds_foreign_key(action) {
            true => cx.propagate_write_rules_below(old.id).await,
            false => cx.propagate_below(old.id, notices).await,
        },
        _ => Ok(()),
    }
}

/// Applies an action to a direct child. Returns its old descriptor if its children need the action.
async fn change_below(
    cx: &mut DataEditor<'_>,
    above: &Table,
    child: TableId,
    action: &AlterAction,
    notices: &mut Vec<Notice>,
) -> SqlResult<Option<Table>> {
    let old = cx.begin_change(child).await?;
    match action {
        AlterAction::AddColumn { column, .. } => {
            let now = cx.begin_change(above.id).await?;
            let Some(added) = visible(&now).find(|known| known.name == column.name) else {
                return Ok(None);
            };
            if let Some(own) = visible(&old).find(|own| own.name == added.name) {
                if own.ty != added.ty {
                    let text = format!(
                        "child table \"{}\" has different type for column \"{}\"",
                        old.name, own.name
                    );
                    return Err(type_mismatch(text));
                }
                crate::virtual_column::check_child(&now, &old)?;
                let text = format!(
                    "merging definition of column \"{}\" for child \"{}\"",
                    own.name, old.name
                );
                notices.push(notice(text));
                return Ok(None);
            }
            let mut spec = spec_of(added);
            // The existing rows take values from the sequence, although identity is not inherited.
            let identity = Catalog::of(cx)
                .check(|objects| Ok(family::identity_default(objects, &now, &spec.name)))
                .await?;
            spec.default = identity.clone().or(spec.default);
            Box::pin(definition::convert_rows(cx, &old, action)).await?;
            cx.alter_add_column(&old, &spec, &[]).await?;
            let now = cx.begin_change(child).await?;
            let mut table = (*now).clone();
            if let Some(own) = table.columns.iter_mut().find(|own| own.name == spec.name) {
                own.inherited = true;
                own.default.take_if(|_| identity.is_some());
            }
            Catalog::of(cx).update(&now, table)?;
        }
        AlterAction::DropColumn { name, cascade, .. } => {
            let Ok(own) = column(&old, name) else { return Ok(None) };
            let parents = Catalog::of(cx).parents(&old).await?;
            let others = parents.iter().filter(|parent| parent.id != above.id);
            let is_kept = !own.inherited
                || others.flat_map(|other| visible(other)).any(|other| other.name == *name);
            if is_kept {
                return Ok(None);
            }
            let name = name.clone();
            let cascade = *cascade;
            let drop = AlterAction::DropColumn { name, if_exists: true, cascade };
            cx.alter(old.clone(), &drop, notices).await?;
        }
        AlterAction::DropConstraint { name, .. } => {
            let was_check =
                above.checks.iter().any(|check| check.name == *name && !check.no_inherit);
            let own = old.checks.iter().find(|check| check.name == *name);
            if !was_check || !own.is_some_and(|own| own.inherited) {
                return Ok(None);
            }
            let parents = Catalog::of(cx).parents(&old).await?;
            if parents
                .iter()
                .flat_map(|parent| &parent.checks)
                .any(|check| check.name == *name && !check.no_inherit)
            {
                return Ok(None);
            }
            cx.alter(old.clone(), action, notices).await?;
        }
        AlterAction::AddConstraint(ConstraintSpec {
            kind: ConstraintKind::PrimaryKey(columns),
            ..
        }) => {
            for column in columns {
                let action =
                    AlterAction::SetNotNull { column: column.clone(), not_null: true, name: None };
                let now = cx.begin_change(child).await?;
                cx.alter(now, &action, notices).await?;
            }
        }
        // A table with several parents is reached once through each.
        AlterAction::RenameColumn { from, .. } if column(&old, from).is_err() => {
            return Ok(None);
        }
        AlterAction::DropExpression { column: name, .. }
            if column(&old, name)?.generated.is_none() =>
        {
            return Ok(None);
        }
        AlterAction::RenameConstraint { from, .. } => {
            let was_check =
                above.checks.iter().any(|check| check.name == *from && !check.no_inherit);
            if !was_check || !old.checks.iter().any(|check| check.name == *from) {
                return Ok(None);
            }
            cx.alter(old.clone(), action, notices).await?;
        }
        AlterAction::ValidateConstraint(name) | AlterAction::AlterConstraint { name, .. } => {
            // A partition's part of a foreign key may have another name, and a child's key is its own.
            let own = match above.foreign_keys.iter().find(|key| key.name == *name) {
                Some(key) => {
                    let root = key.parent.or(Some(key.oid));
                    old.foreign_keys.iter().find(|it| it.parent == root).map(|it| &it.name)
                }
                None => old.checks.iter().map(|check| &check.name).find(|own| *own == name),
            };
            let Some(name) = own.cloned() else { return Ok(None) };
            let action = match action {
                AlterAction::AlterConstraint { deferrable, .. } => {
                    AlterAction::AlterConstraint { name, deferrable: *deferrable }
                }
                _ => AlterAction::ValidateConstraint(name),
            };
            cx.alter(old.clone(), &action, notices).await?;
            Box::pin(alter_below(cx, &old, &action, notices)).await?;
            return Ok(None);
        }
        AlterAction::RenameColumn { .. }
        | AlterAction::SetDefault { .. }
        | AlterAction::SetNotNull { .. }
        | AlterAction::SetExpression { .. }
        | AlterAction::TuneColumn {
            change: sql_parse::TuningChange::Statistics(_) | sql_parse::TuningChange::Storage(_),
            ..
        }
        | AlterAction::DropExpression { .. } => {
            cx.alter(old.clone(), action, notices).await?;
        }
        _ => return Ok(None),
    }
    Ok(Some(old))
}

fn versus(one: SqlType, other: SqlType) -> String {
    format!("{} versus {}", one.name(), other.name())
}
