//! CREATE TABLE.

use sql_catalog::descriptor::{
    ColumnDescriptor, ColumnId, DescriptorKind, Object, ObjectKind, TableDescriptor, TableId,
};
use sql_parse::{ColumnSpec, ConstraintKind, CreateTable};
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::generated::{self, check_spec};
use super::inherit::{self, Inherited};
use super::{column_type, constraint, exclusion, foreign_key, like, partition, ttl};
use crate::changer::{Done, Run, SchemaChanger};
use crate::columns::{MAX_COLUMNS, is_pseudo, of_column};
use crate::errors::{taken, type_exists};
use crate::{definition, zone};

impl Run for CreateTable {
    const NAME: &str = "CREATE TABLE";
    const SHOWS_PLACES: bool = true;

    async fn run(&self, changer: &mut SchemaChanger<'_>) -> SqlResult<Done> {
        create_table(changer, self).await
    }
}

/// CREATE TABLE.
pub(crate) async fn create_table(
    changer: &mut SchemaChanger<'_>,
    create: &CreateTable,
) -> SqlResult<Done> {
    let (schema, persistence) = changer.place_of(&create.name, create.persistence).await?;
    let name = &create.name.name;
    if changer.is_named(&schema, name).await? {
        if let Some(Object { kind: ObjectKind::Type, .. }) =
            changer.cx.find_object(&create.name).await?
        {
            return Err(type_exists(name));
        }
        if !create.if_not_exists {
            return Err(taken(name));
        }
        let text = format!("relation \"{name}\" already exists, skipping");
        let told = SqlError::new(SqlState::DUPLICATE_TABLE, text);
        return Ok(("CREATE TABLE".into(), vec![told]));
    }
    let id = TableId(changer.allocate(1).await?);
    let mut table = TableDescriptor::new(id, &schema, name, DescriptorKind::Table);
    table.persistence = persistence;
    table.options = super::storage_parameters::of_new_table(create)?;
    let (likes, constraints, models) = like::with_likes(changer, create).await?;
    let mut sources: Vec<_> = models.iter().map(|(source, _)| source.clone()).collect();
    let (mut partition, mut inherited) =
        (None, inherit::with_parents(changer, create, likes, constraints).await?);
    if let Some(of) = &create.partition_of {
        let (parent, columns) = partition::columns_of_partition(changer, create, of).await?;
        let bound = partition::bound_for(changer, &parent, name, &of.bound).await?;
        inherited = inherited.below(&parent, columns);
        if parent.is_temporary() && !table.is_temporary() {
            let text = format!(
                "cannot create a permanent relation as partition of temporary relation \"{}\"",
                parent.name
            );
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
        }
        partition = Some((parent.id, bound));
        sources.push(parent);
    }
    let Inherited { parents, mut columns, mut constraints, only, checks, notices } = inherited;
    for name in &create.not_null {
        let Some(column) = columns.iter_mut().find(|column| column.name == *name) else {
            let text = format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
            return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, text));
        };
        column.not_null = true;
    }
    sources.extend(parents.iter().cloned());
    definition::mark_copies(&sources, &mut columns, &mut constraints);
    ttl::add_column(&table.options, &mut columns, partition.is_some())?;
    for column in &columns {
        let column = &changer.typed(column).await?;
        check_spec(&table, column)?;
        add_column(&mut table, column)?;
    }
    for column in &columns {
        generated::generate(changer, &mut table, column).await?;
    }
    generated::bind_columns(changer, &mut table, 0).await?;
    column_type::check_generated(changer, &table).await?;
    table.columns.iter_mut().for_each(|column| column.inherited = only.contains(&column.name));
    if let Some(by) = &create.partition_by {
        table.family.partitioning = Some(partition::partitioning_of(changer, &table, by).await?);
    }
    table.family.parents = parents.iter().map(|parent| parent.id).collect();
    constraint::add_primary(changer, &mut table, &constraints).await?;
    for constraint in &constraints {
        constraint::add_constraint(changer, &mut table, constraint).await?;
    }
    for check in &mut table.checks {
        // An empty table satisfies every check.
        (check.inherited, check.validated) = (checks.contains(&check.name), true);
    }
    crate::virtual_column::check_uses(&table)?;
    changer.cx.open.catalog.create(&mut changer.cx.open.txn, table.clone())?;
    changer.cx.open.note_temporary([id].into_iter());
    changer.check_expressions(&table).await?;
    Box::pin(definition::bind_self_references(changer, id)).await?;
    zone::apply_index_options(changer, id).await?;
    like::follow_models(changer, id, &models).await?;
    for constraint in &constraints {
        if let ConstraintKind::ForeignKey(key) = &constraint.kind {
            foreign_key::add_foreign_key(changer, id, constraint, key, true).await?;
        } else if let ConstraintKind::Exclusion(spec) = &constraint.kind {
            exclusion::add_exclusion(changer, id, constraint, spec).await?;
        }
    }
    for parent in parents {
        inherit::enter_child(changer, parent.id, id).await?;
    }
    if let Some((parent, bound)) = partition {
        partition::enter_partition(changer, parent, id, bound).await?;
    }
    Box::pin(ttl::apply(changer, id, None)).await?;
    Ok(("CREATE TABLE".into(), notices))
}

/// Fails with 42701 for `tableoid`. A column may hide the other system columns, because
/// applications of earlier releases have columns with their names.
pub(super) fn check_not_system_column(name: &str) -> SqlResult<()> {
    if name != "tableoid" {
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
        return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, text).at_if(spec.position));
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
        let text = format!("tables can have at most {MAX_COLUMNS} columns");
        return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, text));
    }
    // Rename a hidden key that clashes with the user's column.
    if let Some(hidden) = table.columns.iter_mut().find(|column| column.name == spec.name) {
        hidden.name.push_str("_hidden");
    }
    table.columns.push(ColumnDescriptor {
        not_null: spec.not_null || !spec.generated.is_empty(),
        default: spec.default.clone(),
        generated: spec.computed.clone(),
        is_virtual: spec.is_virtual,
        ..ColumnDescriptor::new(ColumnId(table.next_column), &spec.name, spec.ty)
    });
    table.next_column += 1;
    Ok(())
}
