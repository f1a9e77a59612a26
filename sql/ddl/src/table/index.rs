//! CREATE INDEX and DROP INDEX.

use sql_catalog::descriptor::definition::guarded;
use sql_catalog::descriptor::method::ExclusionOperator;
use sql_catalog::descriptor::{
    ColumnDescriptor, ColumnId, Deferral, IndexDescriptor, IndexId, ObjectKind, TableDescriptor,
    TableId,
};
use sql_parse::{CreateIndex, Drop, DropIndex, Name};
use sql_planner::bind::{self, Environment, Usage};
use sql_records::jobs::Task;
use sql_settings::operator_classes;
use sql_statement::context::editor::{CatalogEditor, DataEditor, WithRows};
use sql_statement::context::undefined;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::key::global_key;
use super::{column_type, constraint, index_method, online, partition_jobs, storage_parameters};
use crate::catalog::Catalog;
use crate::change::{Done, Run, Table};
use crate::columns::{MAX_KEY, column, of_column, separate_hidden_ids};
use crate::errors::{
    about, not_supported, not_supported_for, notice, taken, type_mismatch, undefined_object,
};
use crate::object_address::{ObjectAddress, Part};
use crate::recursion::{Cascade, Propagate};
use crate::{definition, level, rows, zone};
use crate::{index_values, ingestion, lookup, names};

/// Adds a hidden column with the values of an expression.
fn hidden_column(table: &mut TableDescriptor, expr: &str, ty: SqlType) -> ColumnId {
    let id = table.take_hidden_id();
    let name = format!("expression {}", table.used_column_ids());
    table.columns.push(ColumnDescriptor {
        hidden: true,
        generated: Some(expr.to_owned()),
        ..ColumnDescriptor::new(id, name, ty)
    });
    id
}

impl Run<WithRows> for CreateIndex {
    const NAME: &str = "CREATE INDEX";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        let method = index_method::named(self.method.as_deref())?;
        storage_parameters::check_index(method, &self.options)?;
        // Index expressions run as the table's owner, and the settings they change are discarded.
        let mut owner = None;
        if let Some(table) = cx.find_table(&self.table).await? {
            cx.current_role.check_owns(&table)?;
            cx.check_may_create(&table.schema).await?;
            owner = cx.owner_of(&table).await?;
        }
        let settings = cx.open.assignments.so_far();
        let done = create_index(&mut cx.as_role(owner.as_ref()), self).await;
        cx.open.assignments.replace(settings);
        done
    }

    fn runs_alone(&self) -> Option<&'static str> {
        self.concurrently.then_some("CREATE INDEX CONCURRENTLY")
    }
}

impl Run<WithRows> for DropIndex {
    const NAME: &str = "DROP INDEX";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        drop_indexes(cx, &self.0).await
    }

    fn runs_alone(&self) -> Option<&'static str> {
        self.0.concurrently.then_some("DROP INDEX CONCURRENTLY")
    }
}

/// CREATE INDEX.
pub(super) async fn create_index(cx: &mut DataEditor<'_>, create: &CreateIndex) -> SqlResult<Done> {
    let tag = || "CREATE INDEX".to_owned();
    let found = match cx.find_table(&create.table).await? {
        Some(found) if matches!(found.object_kind(), ObjectKind::Sequence | ObjectKind::View) => {
            let text = format!("cannot create index on relation \"{}\"", found.name);
            return Err(not_supported_for(&found, text));
        }
        Some(found) if found.object_kind() == ObjectKind::MaterializedView => found,
        _ => cx.stored_table(&create.table).await?,
    };
    if let Some(name) = &create.name
        && Catalog::of(cx).is_named(&found.schema, name).await?
    {
        if !create.if_not_exists {
            return Err(taken(name));
        }
        let text = format!("relation \"{name}\" already exists, skipping");
        return Ok((tag(), vec![SqlError::new(SqlState::DUPLICATE_TABLE, text)]));
    }
    if create.concurrently {
        cx.current_role.check_owns(&found)?;
        let mut ids = vec![found.id];
        if found.is_partitioned() && !create.only {
            ids.extend(Catalog::of(cx).tables_below(found.id).await?);
        }
        let level = cx.open.catalog.change_level();
        Box::pin(level::lock_when_unused(cx, &ids, level)).await?;
    }
    create_on(cx, found.id, create, Default::default()).await?;
    Ok((tag(), Vec::new()))
}

/// Creates an index on a table. With operators, it enforces an exclusion constraint.
pub(super) async fn create_on(
    cx: &mut DataEditor<'_>,
    table: TableId,
    create: &CreateIndex,
    constraint: (Vec<ExclusionOperator>, Deferral),
) -> SqlResult<()> {
    let (old, mut table, index) = define(cx, table, create, constraint, false).await?;
    if old.is_partitioned() && !create.only {
        let is_possible = !index.is_checked_late() && !global_key::is_global(&old, &index);
        if is_possible && partition_jobs::tables_of_job(cx, &old).await?.is_some() {
            table.building.push(index.clone());
            Catalog::of(cx).update(&old, table)?;
            return Box::pin(build_in_parts(cx, old.id, &index)).await;
        }
        if create.concurrently && !(is_possible && partition_jobs::are_available(cx)) {
            let name = &old.name;
            let text = format!("cannot create index on partitioned table \"{name}\" concurrently");
            return Err(not_supported(text).detail(
                "That needs a finalized upgrade, and the partition key in a unique index.",
            ));
        }
    }
    cx.open.alone &= !old.is_partitioned();
    add_index(cx, &old, table, index).await?;
    zone::apply_index_options(cx, old.id).await?;
    if old.is_partitioned() && !create.only {
        cx.propagate_below(old.id, &mut Vec::new()).await?;
    }
    Ok(())
}

/// Creates the job that builds a partitioned table's new index in each partition.
async fn build_in_parts(
    cx: &mut DataEditor<'_>,
    root: TableId,
    index: &IndexDescriptor,
) -> SqlResult<()> {
    zone::apply_index_options(cx, root).await?;
    let mut parts = Vec::new();
    cx.propagate_building_below(root, index.id, &mut parts).await?;
    let filled = parts.iter().filter(|part| !part.is_through).map(|part| TableId(part.table));
    let filled: Vec<TableId> = filled.collect();
    let root = cx.begin_change(root).await?;
    let work = (Task::Index(index.id.0), parts);
    let job = online::create_job_with_parts(cx, &root, &index.name, work, true).await?;
    for id in filled {
        let old = cx.begin_change(id).await?;
        let mut table = (*old).clone();
        online::offer_ingestion(cx, &mut table, job).await?;
        Catalog::of(cx).update(&old, table)?;
    }
    Ok(())
}

/// Gives a partition its part of the index with the OID `whole`, which a job is about to build.
pub(super) async fn begin_part(
    cx: &mut DataEditor<'_>,
    partition: TableId,
    create: &CreateIndex,
    whole: u32,
) -> SqlResult<IndexId> {
    let (old, mut table, index) = define(cx, partition, create, Default::default(), true).await?;
    let id = index.id;
    table.building.push(IndexDescriptor { parent: Some(whole), ..index });
    Catalog::of(cx).update(&old, table).map(|()| id)
}

/// Returns a table's descriptor, the next one without the new index, and that index. If it
/// `is_part` of a job, no row is touched.
async fn define(
    cx: &mut DataEditor<'_>,
    table: TableId,
    create: &CreateIndex,
    (exclusion, deferral): (Vec<ExclusionOperator>, Deferral),
    is_part: bool,
) -> SqlResult<(Table, TableDescriptor, IndexDescriptor)> {
    let method = index_method::named(create.method.as_deref())?;
    let constraint = !exclusion.is_empty();
    let (old, key) = key_of_parts(cx, table, create, !constraint, is_part).await?;
    let mut table = (*old).clone();
    let include = create.include.iter().map(|name| Ok(column(&old, name)?.id));
    let include = include.collect::<SqlResult<Vec<_>>>()?;
    let name = match &create.name {
        Some(name) => name.clone(),
        None => {
            let parts = create.parts.iter().map(|part| part.name.as_str());
            let parts: Vec<_> = parts.chain(create.include.iter().map(String::as_str)).collect();
            names::free_name(
                &mut Catalog::of(cx),
                &table,
                &parts,
                if constraint { "excl" } else { "idx" },
                &[],
            )
            .await?
        }
    };
    let mut classes = Vec::new();
    for (at, (part, (id, _))) in create.parts.iter().zip(&key).enumerate() {
        if let (Some(class), Some(column)) = (&part.class, table.position(*id))
            && (!operator_classes::is_default(method, Some(class), table.columns[column].ty)?
                || !part.class_options.is_empty())
        {
            classes.push((at, index_method::class_clause(method, class, &part.class_options)?));
        }
    }
    let id = IndexId(table.next_index);
    let index = IndexDescriptor::new(id, Catalog::of(cx).allocate(1).await?, name, key);
    let partial = create.predicate.is_some();
    let unique = create.unique;
    let nulls_equal = create.unique && create.nulls_equal;
    let mut index = IndexDescriptor {
        unique,
        nulls_equal,
        partial,
        include,
        buckets: create.buckets,
        method,
        constraint,
        exclusion,
        deferral,
        classes,
        options: create.options.clone(),
        other_nulls: (0..create.parts.len()).filter(|at| create.parts[*at].other_nulls).collect(),
        ..index
    };
    index.stores_include = super::key::wants_copies(&index);
    index.canonical_keys = super::key::wants_canonical_keys(&table, &index);
    index.predicate_buckets = partial && index.is_ordered() && index.buckets == 0;
    super::key::choose_terms(&cx.open.txn, &table, &mut index);
    index_method::check(&table, &index)?;
    Box::pin(index_method::check_extensions(cx, &table, &index)).await?;
    table.next_index += 1;
    if unique {
        global_key::check_new(&mut Catalog::of(cx), &table, &index, create.only).await?;
    }
    Ok((old, table, index))
}

/// Builds a new index's key. Expressions and the predicate become hidden generated columns,
/// which existing rows receive now or during the backfill.
async fn key_of_parts(
    cx: &mut DataEditor<'_>,
    table: TableId,
    create: &CreateIndex,
    may_use_job: bool,
    is_part: bool,
) -> SqlResult<(Table, Vec<(ColumnId, bool)>)> {
    let old = cx.begin_change(table).await?;
    let mut table = (*old).clone();
    separate_hidden_ids(&mut table);
    let mut key: Vec<(ColumnId, bool)> = Vec::new();
    for part in &create.parts {
        let id = match &part.column {
            Some(name) => {
                let found = old.columns.iter().find(|c| c.name == *name && !c.hidden);
                let found = found.ok_or_else(|| {
                    let text = format!("column \"{name}\" does not exist");
                    SqlError::new(SqlState::UNDEFINED_COLUMN, text)
                })?;
                found.id
            }
            None => {
                let bind = |environment: &Environment<'_>| {
                    let expression = sql_parse::parse_written_expression(&part.expr)?;
                    bind::bind_any(&expression, &old, environment)
                };
                let unknown =
                    || "could not determine which collation to use for index expression".to_owned();
                let ty = of_column(cx.bind_with(&[], bind).await?.ty(), unknown)?;
                let expr = definition::expression(cx, &part.expr, Usage::Index(&old)).await?;
                hidden_column(&mut table, &expr, ty)
            }
        };
        key.push((id, part.descending));
    }
    let mut guard = None;
    if let Some(predicate) = &create.predicate {
        let bind = |environment: &Environment<'_>| {
            let expression = sql_parse::parse_written_expression(predicate)?;
            bind::bind_any(&expression, &old, environment)
        };
        let reworded = |error: SqlError| SqlError {
            message: error.message.replace("index expression", "index predicate"),
            ..error
        };
        let ty = cx.bind_with(&[], bind).await.map_err(reworded)?.ty();
        if !matches!(ty, SqlType::Bool | SqlType::Unknown) {
            let ty = ty.name();
            let text = format!("argument of WHERE must be type boolean, not type {ty}");
            return Err(type_mismatch(text));
        }
        let predicate = definition::expression(cx, predicate, Usage::Index(&old)).await?;
        let text = guarded(guard.insert(predicate), "true");
        key.push((hidden_column(&mut table, &text, SqlType::Bool), false));
    }
    if key.len() > MAX_KEY {
        let text = format!("cannot use more than {MAX_KEY} columns in an index");
        return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, text));
    }
    if table.columns.len() == old.columns.len() {
        return Ok((old, key));
    }
    column_type::check_generated(cx, &table).await.map_err(|error| {
        match error.message.as_str() {
            "generation expression is not immutable" => SqlError {
                message: "functions in index expression must be marked IMMUTABLE".into(),
                ..error
            },
            _ => error,
        }
    })?;
    let has_job = may_use_job && online::needs_job(cx, &old).await?;
    if !is_part && (!has_job || Box::pin(index_values::precede_job(cx, &old)).await?) {
        let mut values = rows::values_of_rows(&old, &table)?;
        for (at, column) in table.columns.iter().enumerate().skip(old.columns.len()) {
            let text = column.generated.as_deref().unwrap_or_default();
            let text = guard.as_ref().map_or_else(|| text.to_owned(), |guard| guarded(guard, text));
            values[at] = rows::generated_value(cx, &old, &text, &column.name, column.ty).await?;
        }
        let restriction = cx.restrict(old.rights.own.owner).await?;
        let owner = &mut cx.as_role(Some(restriction.role()));
        // Ingestion is faster, but moves the rows to a span where other readers would not find them.
        if !has_job && owner.open.catalog.has_exclusive_use(old.id) {
            let source = crate::xmin::carry(&old, &mut values);
            ingestion::rewrite(owner, &source, &mut table, values).await?;
        } else {
            let added = &values[old.columns.len()..];
            Box::pin(index_values::add_columns(owner, &old, &mut table, added)).await?;
        }
        cx.end_restriction(restriction)?;
    }
    Catalog::of(cx).update(&old, table)?;
    Ok((cx.begin_change(old.id).await?, key))
}

/// Runs ALTER INDEX ... SET or RESET.
pub(super) async fn set_index_options(
    cx: &mut CatalogEditor<'_>,
    name: &Name,
    changes: &[(String, String)],
    is_reset: bool,
) -> SqlResult<()> {
    let (table, index) = lookup::index_or_primary(cx, name, true).await?;
    if changes.iter().any(|(name, _)| name == "bucket_count" || name == "zone" && is_reset) {
        return Err(SqlError::unsupported("changing this index parameter"));
    }
    if !is_reset {
        storage_parameters::check_index(index.method, changes)?;
    }
    let old = cx.begin_change(table.id).await?;
    let mut table = (*old).clone();
    for own in table.indexes.iter_mut().chain(&mut table.building).filter(|own| own.id == index.id)
    {
        change_options(&mut own.options, changes, is_reset);
    }
    Catalog::of(cx).update(&old, table)?;
    zone::apply_index_options(cx, old.id).await
}

/// ALTER INDEX … RENAME.
pub(super) async fn rename_index(
    cx: &mut CatalogEditor<'_>,
    name: &Name,
    to: &str,
) -> SqlResult<Done> {
    let found = lookup::find_index(cx, name).await?;
    let (table, index) = found.ok_or_else(|| undefined(name))?;
    let old = cx.begin_change(table.id).await?;
    Catalog::of(cx).check_free(&old.schema, to).await?;
    let mut table = (*old).clone();
    let mut indexes = table.indexes.iter_mut().chain(&mut table.building);
    if let Some(index) = indexes.find(|known| known.id == index.id) {
        index.name = to.to_owned();
    }
    Catalog::of(cx).update(&old, table)?;
    Ok(("ALTER INDEX".into(), Vec::new()))
}

/// Adds an index to an existing table. Backfills immediately in a block or for a small table,
/// and otherwise online after the commit.
pub(super) async fn add_index(
    cx: &mut DataEditor<'_>,
    old: &TableDescriptor,
    mut table: TableDescriptor,
    index: IndexDescriptor,
) -> SqlResult<()> {
    // A deferrable or exclusion constraint is checked once all entries exist.
    let is_plain = !index.is_checked_late();
    if is_plain && online::needs_job(cx, old).await? {
        table.building.push(index.clone());
        let job =
            online::create_job(cx, &table, &index.name, Task::Index(index.id.0), true).await?;
        online::offer_ingestion(cx, &mut table, job).await?;
        return Catalog::of(cx).update(old, table);
    }
    table.indexes.push(index.clone());
    Catalog::of(cx).update(old, table.clone())?;
    ingestion::backfill(cx, &table, &index).await
}

/// DROP INDEX.
async fn drop_indexes(cx: &mut DataEditor<'_>, drop: &Drop) -> SqlResult<Done> {
    let mut notices = Vec::new();
    for name in &drop.names {
        let Some((found, index)) = lookup::find_index(cx, name).await? else {
            lookup::check_kind(cx, name, ObjectKind::Index).await?;
            let text = format!("index \"{}\" does not exist", name.name);
            if !drop.if_exists {
                return Err(undefined_object(text));
            }
            notices.push(notice(format!("{text}, skipping")));
            continue;
        };
        if drop.concurrently {
            cx.current_role.check_owns(&found)?;
            if found.is_partitioned() {
                let text = format!("cannot drop partitioned index \"{}\" concurrently", index.name);
                return Err(not_supported(text));
            }
            level::lock_one_when_unused(cx, found.id).await?;
        }
        let old = cx.begin_change(found.id).await?;
        let index = old.maintained().find(|known| known.id == index.id);
        let index = index.ok_or_else(|| undefined_object(name.name.clone()))?;
        if index.constraint || index.id == old.primary_id() {
            let text = format!(
                "cannot drop index {0} because constraint {0} on table {1} requires it",
                index.name, old.name
            );
            let error = SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, text);
            let hint = format!("You can drop constraint {} on table {0} instead.", old.name);
            return Err(error.hint(hint).about(about(&old, None, Some(&index.name))));
        }
        if let Some(whole) = index.parent {
            let parents = Catalog::of(cx).parents(&old).await?;
            let mut all = parents.iter().flat_map(|parent| parent.maintained());
            let whole = all.find(|index| index.oid == whole).map_or("", |index| &index.name);
            let text =
                format!("cannot drop index {} because index {whole} requires it", index.name);
            return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, text)
                .hint(format!("You can drop index {whole} instead.")));
        }
        let index = ObjectAddress::Part(old.clone(), Part::Index(index.id));
        notices.extend(cx.drop_all(vec![index], drop.cascade).await?);
    }
    Ok(("DROP INDEX".into(), notices))
}

/// Removes an index. Its entries are deleted after the commit.
pub(crate) async fn remove_index(
    cx: &mut DataEditor<'_>,
    old: &Table,
    id: IndexId,
) -> SqlResult<()> {
    // Drop the partitions' child indexes too.
    let oid = old.maintained().find(|index| index.id == id).map(|index| index.oid);
    for child in old.family.children.iter().filter(|_| old.is_partitioned()) {
        let below = cx.follow_change(child.table).await?;
        let part = below.maintained().find(|part| part.parent == oid && oid.is_some());
        if let Some(part) = part.map(|part| part.id) {
            Box::pin(remove_index(cx, &below, part)).await?;
        }
    }
    if let Some(oid) = oid {
        Catalog::of(cx).forget_comment(oid).await?;
    }
    if id == old.primary_id() || old.locator().is_some_and(|locator| locator.id == id) {
        return constraint::drop_primary_key(cx, old).await;
    }
    Catalog::of(cx).drop_index(old, id)?;
    let mut table = (**old).clone();
    table.indexes.retain(|index| index.id != id);
    table.building.retain(|index| index.id != id);
    let used: Vec<_> = table.maintained().flat_map(|index| &index.key).map(|(id, _)| *id).collect();
    table
        .columns
        .retain(|column| !column.hidden || column.is_row_id() || used.contains(&column.id));
    table.layout.moved.retain(|(own, _)| table.columns.iter().any(|column| column.id == *own));
    Catalog::of(cx).update(old, table)
}

/// Applies SET or RESET to a list of storage parameters.
pub(super) fn change_options(
    options: &mut Vec<(String, String)>,
    changes: &[(String, String)],
    is_reset: bool,
) {
    options.retain(|(name, _)| changes.iter().all(|(changed, _)| changed != name));
    // There are no TOAST tables to hold parameters.
    options.extend(
        changes.iter().filter(|(name, _)| !is_reset && !name.starts_with("toast.")).cloned(),
    );
}
