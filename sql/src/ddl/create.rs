//! CREATE TABLE.

use std::sync::Arc;

use sql_catalog::descriptor::{
    CheckDescriptor, ColumnDescriptor, ColumnId, Deferral, FIRST_INDEX, IndexDescriptor, IndexId,
    Object, ObjectKind, OnCommit, Persistence, TableDescriptor, TableId, TableKind,
};
use sql_catalog::system;
use sql_parse::{ColumnSpec, ConstraintKind, ConstraintSpec, CreateTable, Lasting, Name};
use sql_planner::bind::Usage;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::depend::columns_in;
use super::foreign_key::deferral_of;
use super::generated::check_spec;
use super::inherit::Inherited;
use super::key::{check_covers, key_columns};
use super::schema::no_schema;
use super::temporary::persistence_of;
use super::{
    Done, MAX_COLUMNS, Run, column_name, definition, duplicate_constraint, is_pseudo, taken, zone,
};
use crate::work::Work;

/// The hidden key of a table without a declared one.
const HIDDEN_KEY: &str = "rowid";

impl Run for CreateTable {
    const NAME: &str = "CREATE TABLE";
    const SHOWS_PLACES: bool = true;

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        work.create_table(self).await
    }
}

impl Work<'_> {
    /// Returns the schema for a new object.
    pub(super) async fn target_schema(&mut self, name: &Name) -> SqlResult<String> {
        self.place_of(name, Lasting::Permanent).await.map(|(schema, _)| schema)
    }

    /// Returns the schema and persistence of a new relation.
    pub(super) async fn place_of(
        &mut self,
        name: &Name,
        lasting: Lasting,
    ) -> SqlResult<(String, Persistence)> {
        name.within(self.database)?;
        let present = self.settings.present();
        let said = name.schema.as_deref().map(|schema| present.schema_said(schema));
        let is_own = said.is_some() && said == present.temporary.as_deref();
        match lasting {
            Lasting::Temporary(_) if said.is_none() || is_own => {
                return Ok((self.enter_temporary().await?, persistence_of(lasting)));
            }
            Lasting::Temporary(_) => {
                let text = "cannot create temporary relation in non-temporary schema";
                return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, text));
            }
            _ if is_own => {
                let lasting = Persistence::Temporary(OnCommit::PreserveRows);
                return Ok((self.enter_temporary().await?, lasting));
            }
            Lasting::Permanent | Lasting::Unlogged => {}
        }
        let open = &mut *self.open;
        let schema = match &name.schema {
            Some(schema) => schema.clone(),
            None => {
                let path = self.settings.present().search_path.clone();
                let mut first = None;
                let may_be = |schema: &&String| {
                    !system::is_virtual_schema(schema) && !system::is_temporary_schema(schema)
                };
                for schema in path.iter().filter(may_be) {
                    if open.catalog.schema(&mut open.txn, schema).await?.is_some() {
                        first = Some(schema.clone());
                        break;
                    }
                }
                first.ok_or_else(|| {
                    let text = "no schema has been selected to create in";
                    SqlError::new(SqlState::INVALID_SCHEMA_NAME, text)
                })?
            }
        };
        if system::is_virtual_schema(&schema) {
            let text = format!("permission denied for schema {schema}");
            return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, text));
        }
        if open.catalog.schema(&mut open.txn, &schema).await?.is_none() {
            return Err(no_schema(&schema).at_if(name.position));
        }
        self.check_may_create(&schema).await?;
        Ok((schema, persistence_of(lasting)))
    }

    /// CREATE TABLE.
    pub(super) async fn create_table(&mut self, create: &CreateTable) -> SqlResult<Done> {
        let (schema, persistence) = self.place_of(&create.name, create.lasting).await?;
        let name = &create.name.name;
        if self.is_named(&schema, name).await? {
            if let Some(Object { kind: ObjectKind::Type, .. }) =
                self.find_object(&create.name).await?
            {
                return Err(super::types::type_exists(name));
            }
            if !create.if_not_exists {
                return Err(taken(name));
            }
            let text = format!("relation \"{name}\" already exists, skipping");
            let told = SqlError::new(SqlState::DUPLICATE_TABLE, text);
            return Ok(("CREATE TABLE".into(), vec![told]));
        }
        let id = TableId(self.allocate(1).await?);
        let mut table = TableDescriptor::new(id, &schema, name, TableKind::Stored);
        table.persistence = persistence;
        table.options = create.options.iter().filter(|(name, _)| name != "oids").cloned().collect();
        let (likes, constraints, models) = self.with_likes(create).await?;
        let (mut partition, mut inherited) =
            (None, self.with_parents(create, likes, constraints).await?);
        if let Some(of) = &create.partition_of {
            let (parent, columns) = self.columns_of_partition(create, of).await?;
            let bound = self.bound_for(&parent, name, &of.bound).await?;
            inherited = inherited.below(&parent, columns);
            if parent.is_temporary() && !table.is_temporary() {
                let text = format!(
                    "cannot create a permanent relation as partition of temporary relation \"{}\"",
                    parent.name
                );
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
            }
            partition = Some((parent.id, bound));
        }
        let Inherited { parents, columns, constraints, only, checks, notices } = inherited;
        for column in &columns {
            let column = &self.typed(column).await?;
            check_spec(&table, column)?;
            add_column(&mut table, column)?;
        }
        for column in &columns {
            self.generate(&mut table, column).await?;
        }
        self.bind_columns(&mut table, 0).await?;
        self.check_generated(&table).await?;
        table.columns.iter_mut().for_each(|column| column.inherited = only.contains(&column.name));
        if let Some(by) = &create.partition_by {
            table.family.partitioning = Some(self.partitioning_of(&table, by).await?);
        }
        table.family.parents = parents.iter().map(|parent| parent.id).collect();
        self.add_primary(&mut table, &constraints).await?;
        for constraint in &constraints {
            self.add_constraint(&mut table, constraint).await?;
        }
        for check in &mut table.checks {
            // An empty table satisfies every check.
            (check.inherited, check.validated) = (checks.contains(&check.name), true);
        }
        self.open.catalog.create(&mut self.open.txn, table.clone())?;
        self.open.note_temporary([id].into_iter());
        self.check_expressions(&table).await?;
        Box::pin(definition::bind_self_references(self, id)).await?;
        zone::apply_index_options(self, id).await?;
        self.follow_models(id, &models).await?;
        for constraint in &constraints {
            if let ConstraintKind::ForeignKey(key) = &constraint.kind {
                self.add_foreign_key(id, constraint, key, true).await?;
            }
        }
        for parent in parents {
            self.enter_child(parent.id, id).await?;
        }
        if let Some((parent, bound)) = partition {
            self.enter_partition(parent, id, bound).await?;
        }
        Ok(("CREATE TABLE".into(), notices))
    }

    /// Allocates `count` consecutive object IDs.
    pub(super) async fn allocate(&mut self, count: u32) -> SqlResult<u32> {
        self.open.catalog.allocate(count).await
    }

    /// The primary index: the declared one, or one over a hidden column.
    async fn add_primary(
        &mut self,
        table: &mut TableDescriptor,
        constraints: &[ConstraintSpec],
    ) -> SqlResult<()> {
        let mut declared = constraints.iter().filter_map(|constraint| match &constraint.kind {
            ConstraintKind::PrimaryKey(columns) => Some((constraint, columns)),
            _ => None,
        });
        let primary = declared.next();
        if declared.next().is_some() {
            return Err(several_primary_keys(table));
        }
        table.next_index = FIRST_INDEX.0 + 1;
        let oid = self.allocate(1).await?;
        let Some((constraint, columns)) = primary else {
            let index = hidden_primary(table, oid);
            table.indexes.push(index);
            return Ok(());
        };
        let key = key_columns(table, columns.iter().map(|name| (name.as_str(), false)))?;
        for (id, _) in &key {
            if let Some(at) = table.position(*id) {
                table.columns[at].not_null = true;
            }
        }
        check_covers(table, &key, "PRIMARY KEY")?;
        let name = match &constraint.name {
            Some(name) => {
                self.check_free(&table.schema, name).await?;
                name.clone()
            }
            None => self.free_name(table, &[], "pkey", std::slice::from_ref(&table.name)).await?,
        };
        let mut index =
            key_constraint(table, constraint, IndexDescriptor::new(FIRST_INDEX, oid, name, key))?;
        if !index.unique {
            // The storage key must be unique at all times.
            let hidden = hidden_primary(table, self.allocate(1).await?);
            table.indexes.push(hidden);
            index.id = IndexId(table.next_index);
            table.next_index += 1;
        }
        table.indexes.push(index);
        Ok(())
    }

    /// Adds UNIQUE or CHECK to a descriptor. The caller handles any existing rows.
    pub(super) async fn add_constraint(
        &mut self,
        table: &mut TableDescriptor,
        constraint: &ConstraintSpec,
    ) -> SqlResult<()> {
        let mut taken: Vec<_> = table.indexes.iter().map(|index| index.name.clone()).collect();
        taken.extend(table.constraint_names().map(str::to_owned));
        taken.push(table.name.clone());
        if let Some(name) = &constraint.name
            && !matches!(constraint.kind, ConstraintKind::PrimaryKey(_))
            && taken.contains(name)
        {
            return Err(duplicate_constraint(table, name));
        }
        match &constraint.kind {
            // These are added separately.
            ConstraintKind::PrimaryKey(_) | ConstraintKind::ForeignKey(_) => {}
            ConstraintKind::Unique(columns) => {
                let key = key_columns(table, columns.iter().map(|name| (name.as_str(), false)))?;
                check_covers(table, &key, "UNIQUE")?;
                let name = match &constraint.name {
                    Some(name) => {
                        self.check_free(&table.schema, name).await?;
                        name.clone()
                    }
                    None => {
                        let columns: Vec<_> =
                            columns.iter().chain(&constraint.include).map(String::as_str).collect();
                        self.free_name(table, &columns, "key", &taken).await?
                    }
                };
                let id = IndexId(table.next_index);
                let index = IndexDescriptor::new(id, self.allocate(1).await?, name, key);
                table.next_index += 1;
                if constraint.nulls_equal && constraint.deferrable.is_some() {
                    let text = "a DEFERRABLE constraint with NULLS NOT DISTINCT";
                    return Err(SqlError::unsupported(text));
                }
                table.indexes.push(key_constraint(table, constraint, index)?);
            }
            ConstraintKind::Check { expr, .. } => {
                let scope = Arc::new(table.clone());
                let expr = definition::expression(self, expr, Usage::Check(&scope)).await?;
                let condition = self.bind_condition(&expr, &scope).await?;
                let mut columns = columns_in(&condition, table);
                let mut ignored =
                    definition::named_columns(self, &expr, Usage::Check(&scope)).await?;
                ignored.retain(|id| !columns.contains(id));
                columns.extend(ignored);
                let name = match (&constraint.name, columns.as_slice()) {
                    (Some(name), _) => name.clone(),
                    (None, [column]) => {
                        let column = column_name(table, *column).to_owned();
                        self.free_name(table, &[&column], "check", &taken).await?
                    }
                    (None, _) => self.free_name(table, &[], "check", &taken).await?,
                };
                let validated = !constraint.not_valid;
                table.checks.push(CheckDescriptor {
                    name,
                    expr,
                    columns,
                    validated,
                    inherited: false,
                    no_inherit: constraint.no_inherit,
                });
            }
        }
        Ok(())
    }
}

/// Configures an index for a PRIMARY KEY or UNIQUE constraint.
pub(super) fn key_constraint(
    table: &TableDescriptor,
    constraint: &ConstraintSpec,
    index: IndexDescriptor,
) -> SqlResult<IndexDescriptor> {
    let include = constraint.include.iter().map(|name| Ok(super::column(table, name)?.id));
    let deferral = deferral_of(constraint.deferrable);
    Ok(IndexDescriptor {
        unique: deferral == Deferral::Never,
        constraint: true,
        primary: matches!(constraint.kind, ConstraintKind::PrimaryKey(_)),
        deferral,
        nulls_equal: constraint.nulls_equal,
        buckets: constraint.buckets,
        include: include.collect::<SqlResult<_>>()?,
        options: constraint.options.clone(),
        ..index
    })
}

/// Returns the error for multiple primary keys (42P16).
pub(super) fn several_primary_keys(table: &TableDescriptor) -> SqlError {
    let text = format!("multiple primary keys for table \"{}\" are not allowed", table.name);
    SqlError::new(SqlState::INVALID_TABLE_DEFINITION, text)
}

/// Fails with 42701 for the name of a system column.
pub(super) fn check_not_system_column(name: &str) -> SqlResult<()> {
    if !matches!(name, "tableoid" | "ctid" | "xmin" | "xmax" | "cmin" | "cmax") {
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
    let spec = &ColumnSpec { ty: super::collation::of_column(spec.ty, underived)?, ..spec.clone() };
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
        ..ColumnDescriptor::new(ColumnId(table.next_column), &spec.name, spec.ty)
    });
    table.next_column += 1;
    Ok(())
}

/// Adds the hidden key column and returns its index. Keys ascend, so rows scan in insertion order.
pub(super) fn hidden_primary(table: &mut TableDescriptor, oid: u32) -> IndexDescriptor {
    let mut name = HIDDEN_KEY.to_owned();
    while table.columns.iter().any(|column| column.name == name) {
        name.push_str("_hidden");
    }
    let id = ColumnId(table.next_column);
    table.next_column += 1;
    table.columns.push(ColumnDescriptor {
        not_null: true,
        default: Some("uuidv7()".into()),
        hidden: true,
        ..ColumnDescriptor::new(id, name, SqlType::Uuid)
    });
    let index = IndexDescriptor::new(FIRST_INDEX, oid, "", vec![(id, false)]);
    IndexDescriptor { unique: true, ..index }
}
