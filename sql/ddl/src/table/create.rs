//! CREATE TABLE.

use sql_catalog::descriptor::{
    ColumnDescriptor, ColumnId, Object, ObjectKind, RelationKind, TableDescriptor, TableId,
};
use sql_parse::{ColumnSpec, ConstraintKind, CreateTable};
use sql_statement::context::editor::{DataEditor, WithRows};
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::generated::{self, check_spec};
use super::inherit::{self, Inherited};
use super::{column_type, constraint, exclusion, foreign_key, like, locality, partition, ttl};
use crate::catalog::Catalog;
use crate::change::{self, Done, Run};
use crate::checks::partition::check_same_persistence;
use crate::columns::{
    MAX_COLUMNS, SYSTEM_COLUMNS, is_pseudo, of_column, separate_hidden_ids, too_many_columns,
};
use crate::errors::{invalid_table, taken, type_exists};
use crate::{definition, distribution, lookup, names, zone};

impl Run<WithRows> for CreateTable {
    const NAME: &str = "CREATE TABLE";
    const KEEPS_POSITION: bool = true;

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        create_table(cx, self).await
    }
}

/// CREATE TABLE.
pub(crate) async fn create_table(cx: &mut DataEditor<'_>, create: &CreateTable) -> SqlResult<Done> {
    let (schema, persistence) = names::place_of(cx, &create.name, create.persistence).await?;
    let name = &create.name.name;
    let (is_taken, is_recorded) =
        cx.open.catalog.look_up_new_table(&mut cx.open.txn, &schema, name).await?;
    if is_taken {
        if let Some(Object { kind: ObjectKind::Type, .. }) = cx.find_object(&create.name).await? {
            return Err(type_exists(name));
        }
        if !create.if_not_exists {
            return Err(taken(name));
        }
        let text = format!("relation \"{name}\" already exists, skipping");
        let skipped = SqlError::new(SqlState::DUPLICATE_TABLE, text);
        return Ok(("CREATE TABLE".into(), vec![skipped]));
    }
    let id = TableId(Catalog::of(cx).allocate(1).await?);
    let mut table = TableDescriptor::new(id, &schema, name, RelationKind::Table);
    table.persistence = persistence;
    separate_hidden_ids(&mut table);
    table.options = super::storage_parameters::of_new_table(create)?;
    let (likes, constraints, models) = like::with_likes(cx, create).await?;
    let mut sources: Vec<_> = models.iter().map(|(source, _)| source.clone()).collect();
    let mut partition = None;
    let mut inherited = inherit::with_parents(cx, create, likes, constraints).await?;
    if let Some(of) = &create.partition_of {
        let (parent, columns) = partition::columns_of_partition(cx, create, of).await?;
        let bound = partition::bound_for(cx, &parent, name, &of.bound).await?;
        inherited = inherited.below(&parent, columns);
        check_same_persistence(&table, &parent, "create")?;
        locality::inherit(&mut table, &parent);
        partition = Some((parent.id, bound));
        sources.push(parent);
    }
    let Inherited { parents, mut columns, mut constraints, only, checks, mut notices } = inherited;
    notices.extend(super::storage_parameters::colocation_warning(create));
    if table.options.iter().any(|(name, _)| locality::is_parameter(name)) {
        notices.extend(Box::pin(locality::apply(cx, &mut table)).await?);
    }
    for (name, constraint) in &create.not_null {
        let Some(column) = columns.iter_mut().find(|column| column.name == *name) else {
            let text = format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
            return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, text));
        };
        column.not_null = true;
        column.not_null_name = constraint.clone().or(column.not_null_name.take());
    }
    sources.extend(parents.iter().cloned());
    definition::mark_copies(&sources, &mut columns, &mut constraints);
    ttl::add_column(&table.options, &mut columns, partition.is_some())?;
    for column in &columns {
        let column = &lookup::typed(cx, column).await?;
        check_spec(&table, column)?;
        add_column(&mut table, column)?;
        super::column_tuning::declare(&mut table, column)?;
    }
    for column in &columns {
        generated::generate(cx, &mut table, column).await?;
    }
    generated::bind_columns(cx, &mut table, 0).await?;
    column_type::check_generated(cx, &table).await?;
    table.columns.iter_mut().for_each(|column| column.inherited = only.contains(&column.name));
    if let Some(by) = &create.partition_by {
        table.family.partitioning = Some(partition::partitioning_of(cx, &table, by).await?);
    }
    table.family.parents = parents.iter().map(|parent| parent.id).collect();
    constraint::add_primary(&mut Catalog::of(cx), &mut table, &constraints).await?;
    constraint::choose_row_ids(cx, &mut table);
    for constraint in &constraints {
        constraint::add_constraint(cx, &mut table, constraint).await?;
    }
    for check in &mut table.checks {
        // An empty table satisfies every check.
        check.inherited = checks.contains(&check.name);
        check.validated = true;
    }
    crate::virtual_column::check_uses(&table)?;
    table.layout.is_recorded = is_recorded && table.is_recordable();
    let above = partition.as_ref().map(|(parent, _)| *parent);
    Box::pin(distribution::table::place_new(&mut Catalog::of(cx), &mut table, above)).await?;
    Catalog::of(cx).create(table.clone())?;
    cx.open.record_on_commit([id].into_iter());
    change::check_expressions(cx, &table).await?;
    Box::pin(definition::bind_self_references(cx, id)).await?;
    zone::apply_index_options(cx, id).await?;
    like::follow_models(cx, id, &models).await?;
    for constraint in &constraints {
        if let ConstraintKind::ForeignKey(key) = &constraint.kind {
            foreign_key::add_foreign_key(cx, id, constraint, key, true).await?;
        } else if let ConstraintKind::Exclusion(spec) = &constraint.kind {
            exclusion::add_exclusion(cx, id, constraint, spec).await?;
        }
    }
    for parent in parents {
        crate::virtual_column::check_child(&parent, &table)?;
        inherit::enter_child(cx, parent.id, id).await?;
    }
    if let Some((parent, bound)) = partition {
        partition::enter_partition(cx, parent, id, bound).await?;
    }
    Box::pin(distribution::table::follow_first_keys(&mut Catalog::of(cx), id)).await?;
    Box::pin(ttl::apply(cx, id, None)).await?;
    Ok(("CREATE TABLE".into(), notices))
}

/// Fails with 42701 for the name of a system column.
pub(super) fn check_not_system_column(name: &str) -> SqlResult<()> {
    if !SYSTEM_COLUMNS.contains(&name) {
        return Ok(());
    }
    let text = format!("column name \"{name}\" conflicts with a system column name");
    Err(SqlError::new(SqlState::DUPLICATE_COLUMN, text))
}

/// Adds a column at the end.
pub(super) fn add_column(table: &mut TableDescriptor, spec: &ColumnSpec) -> SqlResult<()> {
    if table.columns.iter().any(|column| column.name == spec.name && !column.hidden) {
        let text = format!("column \"{}\" specified more than once", spec.name);
        return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, text).at_if(spec.position));
    }
    check_not_system_column(&spec.name)?;
    if is_pseudo(spec.ty) {
        let text = format!("column \"{}\" has pseudo-type {}", spec.name, spec.ty.name());
        return Err(invalid_table(text).at_if(spec.position));
    }
    let underived = || {
        format!(
            "no collation was derived for column \"{}\" with collatable type {}",
            spec.name,
            spec.ty.name()
        )
    };
    let spec = &ColumnSpec { ty: of_column(spec.ty, underived)?, ..spec.clone() };
    if table.columns.len() >= MAX_COLUMNS || usize::from(table.next_column) > MAX_COLUMNS {
        return Err(too_many_columns());
    }
    // Rename a hidden key that clashes with the user's column.
    if let Some(hidden) = table.columns.iter_mut().find(|column| column.name == spec.name) {
        hidden.name.push_str("_hidden");
    }
    table.columns.push(ColumnDescriptor {
        not_null: spec.not_null || !spec.generated.is_empty(),
        default: spec.default.clone(),
        generated: spec.computed.clone(),
        is_computed_on_read: spec.is_virtual,
        not_null_name: spec.not_null_name.clone(),
        ..ColumnDescriptor::new(ColumnId(table.next_column), &spec.name, spec.ty)
    });
    table.next_column += 1;
    Ok(())
}
