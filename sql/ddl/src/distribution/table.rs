//! Keeps one table's distribution in step with its definition.

use std::collections::BTreeMap;
use std::sync::Arc;

use sql_catalog::descriptor::distribution::{
    self, Choice, Distribution, Kind, PARAMETER, is_tenant_type,
};
use sql_catalog::descriptor::locality::TableLocality;
use sql_catalog::descriptor::unscoped::NO_SCHEMA;
use sql_catalog::descriptor::{ColumnId, IndexId, TableDescriptor, TableId};
use sql_catalog_store::level::Level;
use sql_catalog_store::shards;
use sql_parse::DistributionChange;
use sql_records::jobs::{self, Job, Task};
use sql_rows::{OrSql, strays};
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::layout::{gather, keeps_rows, relaid, spread};
use crate::catalog::Catalog;
use crate::change::Table;
use crate::columns::column;
use crate::{ingestion, rows};

/// Returns how the current database should be distributed.
pub(crate) async fn of_database(catalog: &mut Catalog<'_>) -> SqlResult<Option<Distribution>> {
    let found = catalog.descriptor(NO_SCHEMA, distribution::NAME).await?;
    let found = found.and_then(|found| found.distribution().cloned());
    shards::with_zones(catalog.txn, catalog.store.database(), found).await
}

/// Returns the current database's distribution, such that it can classify a table by its foreign keys too.
async fn for_table(
    catalog: &mut Catalog<'_>,
    table: &TableDescriptor,
) -> SqlResult<Option<Distribution>> {
    let Some(mut distribution) = of_database(catalog).await? else { return Ok(None) };
    let parents = |table: &TableDescriptor| {
        let keys = table.foreign_keys.iter().filter(|_| distribution.depends_on_parents(table));
        Vec::from_iter(keys.map(|key| key.target))
    };
    let mut reached = BTreeMap::new();
    let mut unread = parents(table);
    while let Some(id) = unread.pop() {
        if id != table.id
            && !reached.contains_key(&id)
            && let Some(parent) = catalog.table_by_id(id).await?
        {
            unread.extend(parents(&parent));
            reached.insert(id, parent);
        }
    }
    distribution.follow_keys(reached.values().map(|it| &**it).chain([table]));
    Ok(Some(distribution))
}

/// Like [`relaid`], by the current database's distribution.
async fn plan(
    catalog: &mut Catalog<'_>,
    table: &TableDescriptor,
) -> SqlResult<Option<(TableDescriptor, Option<IndexId>)>> {
    let distribution = for_table(catalog, table).await?;
    if relaid(table, distribution.as_ref(), 0)?.is_none() {
        return Ok(None);
    }
    relaid(table, distribution.as_ref(), catalog.allocate(1).await?)
}

/// Distributes a table that is about to be created. A partition follows its `parent`'s choice.
pub(crate) async fn place_new(
    catalog: &mut Catalog<'_>,
    table: &mut TableDescriptor,
    parent: Option<TableId>,
) -> SqlResult<()> {
    if table.is_temporary() {
        return Ok(());
    }
    if let Some(parent) = parent
        && let Some(parent) = catalog.table_by_id(parent).await?
    {
        store(table, parent.choice());
    }
    if table.is_everywhere() {
        catalog.store.note_new_home(table.id);
    }
    if let Some((new, _)) = plan(catalog, table).await? {
        *table = new;
    }
    Ok(())
}

/// Changes a table's primary index with `change`, which sees an undistributed table. The caller must
/// rewrite the rows.
pub(crate) async fn with_other_key(
    catalog: &mut Catalog<'_>,
    table: &mut TableDescriptor,
    change: impl FnOnce(&mut TableDescriptor),
) -> SqlResult<()> {
    if let Some(locator) = table.locator() {
        catalog.drop_index(table, locator.id)?;
    }
    let (placement, _) = gather(table);
    change(table);
    if let Some(placement) = placement {
        spread(table, placement, catalog.allocate(1).await?);
    }
    Ok(())
}

/// Moves the rows of `old` into the indexes of `new`, which lacks the `locator`.
async fn move_rows(
    cx: &mut DataEditor<'_>,
    old: &Table,
    (mut new, locator): (TableDescriptor, Option<IndexId>),
) -> SqlResult<()> {
    rows::check_no_index_build(old)?;
    let values = rows::values_of_rows(old, &new)?;
    ingestion::rewrite(cx, old, &mut new, values).await?;
    locator.into_iter().try_for_each(|id| Catalog::of(cx).drop_index(old, id))?;
    Catalog::of(cx).update(old, new)
}

/// Moves a table's rows to where they should lie.
async fn apply(cx: &mut DataEditor<'_>, id: TableId) -> SqlResult<()> {
    let old = cx.follow_change(id).await?;
    match plan(&mut Catalog::of(cx), &old).await? {
        Some((new, _)) if keeps_rows(&old, &new) => Catalog::of(cx).update(&old, new),
        Some(new) => Box::pin(move_rows(cx, &old, new)).await,
        None => Ok(()),
    }
}

/// Distributes a table that has gained its tenant column since it was `before`, and gathers one that
/// has gained a locality. Other differences are left to the database's job.
pub(crate) async fn follow(cx: &mut DataEditor<'_>, before: &Table) -> SqlResult<()> {
    let now = cx.open.catalog.known_by_id(before.id).and_then(|it| it.relation()).cloned();
    let Some(now) = now.filter(|now| !now.is_temporary()) else { return Ok(()) };
    let names = |table: &Table| Vec::from_iter(table.columns.iter().map(|it| it.name.clone()));
    let key = |table: &Table| table.primary_key().map(|index| index.oid);
    if (names(&now), now.locality(), key(&now)) == (names(before), before.locality(), key(before)) {
        return Ok(());
    }
    let Some(distribution) = of_database(&mut Catalog::of(cx)).await? else { return Ok(()) };
    let is_spread = |table: &Table| matches!(distribution.classify(table).0, Kind::Tenant(_));
    let has_locality = now.shards().is_some() && now.locality() != TableLocality::Primary;
    match is_spread(before) == is_spread(&now) && !has_locality {
        true => Ok(()),
        false => apply(cx, before.id).await,
    }
}

/// Distributes a table that has just been created, if its foreign keys ask for that.
pub(crate) async fn follow_first_keys(catalog: &mut Catalog<'_>, id: TableId) -> SqlResult<()> {
    let Some(old) = catalog.table_by_id(id).await? else { return Ok(()) };
    if old.foreign_keys.is_empty() || old.is_temporary() || old.shards().is_some() {
        return Ok(());
    }
    match plan(catalog, &old).await? {
        Some((new, _)) => catalog.update(&old, new),
        None => Ok(()),
    }
}

/// Distributes a table that has gained a foreign key to a tenant's row. Adding a key must not start a
/// rewrite that nobody has asked for, so a table with rows moves only if it has a choice.
pub(crate) async fn follow_new_key(cx: &mut DataEditor<'_>, id: TableId) -> SqlResult<()> {
    let now = cx.open.catalog.known_by_id(id).and_then(|it| it.relation()).cloned();
    let Some(now) = now.filter(|it| !it.is_temporary() && it.shards().is_none()) else {
        return Ok(());
    };
    let distribution = for_table(&mut Catalog::of(cx), &now).await?;
    if !distribution
        .is_some_and(|it| it.depends_on_parents(&now) && it.classify(&now).0.is_spread())
    {
        return Ok(());
    }
    if now.choice().is_some() {
        // A dump adds keys in any order, so the job may also find children that have waited for this one.
        return start_job(cx, format!("distribute {} through its foreign key", now.name)).await;
    }
    if now.has_family()
        || !now.building.is_empty()
        || now.layout.transition.is_some()
        || rows::has_more_rows_than(&mut cx.open.txn, &now, 0).await?
    {
        return Ok(());
    }
    cx.open.catalog.set_change_level(Level::Structure);
    apply(cx, id).await
}

/// Gathers the rows of a table if the column that places them is about to be dropped, or to get a type
/// that no tenant can have. Returns its descriptor.
pub(crate) async fn before_drop(
    cx: &mut DataEditor<'_>,
    old: Table,
    dropped: ColumnId,
) -> SqlResult<Table> {
    if old.shards().and_then(|shards| shards.through).or(old.tenant()) != Some(dropped) {
        return Ok(old);
    }
    if let Some(new) = relaid(&old, None, 0)? {
        Box::pin(move_rows(cx, &old, new)).await?;
    }
    cx.follow_change(old.id).await
}

fn store(table: &mut TableDescriptor, choice: Option<Choice<'_>>) {
    table.options.retain(|(name, _)| name != PARAMETER);
    table.options.extend(choice.map(|choice| (PARAMETER.to_owned(), choice.to_string())));
}

/// Fails unless a table can be distributed by a column.
fn check_tenant(table: &Table, name: &str, role: &str) -> SqlResult<()> {
    let found = column(table, name)?;
    if is_tenant_type(found.ty) && !found.is_computed_on_read {
        return Ok(());
    }
    let text = format!("column \"{name}\" cannot be {role}");
    Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text)
        .detail("It must be a stored integer, text or UUID."))
}

/// Runs SET DISTRIBUTION or REDISTRIBUTE.
pub(crate) async fn alter(
    cx: &mut DataEditor<'_>,
    old: &Table,
    change: &DistributionChange,
) -> SqlResult<()> {
    if old.is_temporary() {
        return Err(SqlError::unsupported("the distribution of a temporary table"));
    }
    let choice = match change {
        DistributionChange::Tenant(name) => {
            let distribution = of_database(&mut Catalog::of(cx)).await?;
            if let Some(name) = name.as_ref().or(distribution.as_ref().map(|it| &it.column)) {
                check_tenant(old, name, "a tenant column")?;
            }
            Some(Choice::Tenant(name.as_deref()))
        }
        // The foreign key may follow, as it does in a dump.
        DistributionChange::Through(name) => {
            check_tenant(old, name, "the key to a parent")?;
            Some(Choice::Through(name))
        }
        DistributionChange::Reference => Some(Choice::Reference),
        DistributionChange::AutomaticReference => Some(Choice::AutomaticReference),
        DistributionChange::Shared => Some(Choice::Shared),
        DistributionChange::Default => None,
        DistributionChange::Apply => old.choice(),
    };
    let mut tables = vec![old.id];
    if old.is_partitioned() {
        tables.extend(Catalog::of(cx).tables_below(old.id).await?);
    }
    for id in tables.into_iter().filter(|_| *change != DistributionChange::Apply) {
        let table = cx.begin_change(id).await?;
        Catalog::of(cx).edit(&table, |table| store(table, choice))?;
        cx.open.catalog.note_new_home(id);
    }
    if old.is_partitioned() {
        return start_job(cx, format!("distribute the partitions of {}", old.name)).await;
    }
    if *change == DistributionChange::Apply && plan(&mut Catalog::of(cx), old).await?.is_none() {
        return unmark(cx, old).await;
    }
    apply(cx, old.id).await
}

/// Removes the marks of a whole table, and makes its foreign keys need new certificates (STRAYS-5).
async fn unmark(cx: &mut DataEditor<'_>, old: &Table) -> SqlResult<()> {
    if !strays::is_table_marked(&mut cx.open.txn, old).await? {
        return Ok(());
    }
    strays::unmark_table(&mut cx.open.txn, old).await?;
    Catalog::of(cx).edit(old, |table| {
        for shards in table.indexes.iter_mut().filter_map(|index| index.shards.as_mut()) {
            Arc::make_mut(shards).generation += 1;
        }
    })
}

/// Makes the commit start a job that moves the rows of all tables to where they should lie. The
/// statement waits for it.
pub(crate) async fn start_job(cx: &mut CatalogEditor<'_>, description: String) -> SqlResult<()> {
    let version = cx.open.txn.gateway().version();
    version.require(txn::version::Gate::Definitions5).map_err(|error| {
        SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, error.to_string())
    })?;
    let job = Job {
        id: Catalog::of(cx).allocate(1).await?,
        database: cx.session.engine.database.0,
        task: Some(Task::Distribute(())),
        description,
        role: cx.current_role.role,
        user: cx.session.identity.name(cx.session.settings.present()).to_owned(),
        created: cx.session.statement_time,
        modified: cx.session.statement_time,
        ..Job::default()
    };
    cx.open.jobs.push((job.key(), true));
    jobs::put(&mut cx.open.txn, &job).or_sql()
}
