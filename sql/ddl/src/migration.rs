//! Takes the steps that [`sql_catalog_store::migration`] plans for the descriptors of earlier releases.
//!
//! A step may find that another node has taken it, so it decides by the locked descriptor. A user's
//! code runs as the table's owner.
//!
//! The migration does not bind a function body that was stored unbound, because the wrong search
//! path would make it write to another table.

mod partitions;

use sql_catalog::descriptor::definition::Site;
use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_catalog::descriptor::subobject::Subobject;
use sql_catalog::descriptor::{Descriptor, Format, TableDescriptor, TableId};
use sql_catalog_store::level::Level;
use sql_catalog_store::migration::{self, Names, Plan, Step};
use sql_catalog_store::store::concurrent_change;
use sql_catalog_store::{comments, links};
use sql_planner::bind::{self, BoundDefinition};
use sql_statement::context::editor::{CatalogEditor, DataEditor, QueryEditor, WithRows};
use sql_statement::engine::SqlEngine;
use sql_statement::respelling::bind_respelled;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{DomainType, SqlType, UserType};

use crate::catalog::Catalog;
use crate::change::{Table, as_relation};
use crate::definition::{self, is_permanent};
use crate::table::reindex;
use crate::{ingestion, level, rows, zone};

/// The rows up to which a table is blocked for a step that only makes queries faster.
const SMALL_TABLE: usize = 10_000;

/// Writes to the log and to the event log what only a user can change.
pub fn report(engine: &SqlEngine, database: &str, object: &Descriptor, text: &str) {
    let name = migration::name_of(object);
    tracing::warn!(database, object = %name, problem = text, "the upgrade needs your attention");
    let message = format!("{name} in database {database:?}: {text}");
    engine.events.record("upgrade", "", &message);
}

/// Binds the database's definitions before a schema change, unless the node has seen them all bound
/// (MIGRATION-4).
#[txn::boxed]
pub async fn bind_remaining(cx: &mut CatalogEditor<'_>) -> SqlResult<()> {
    let engine = cx.session.engine;
    if !engine.leases.migration.is_binding() || cx.open.read_only {
        return Ok(());
    }
    let all = migration::read(&mut cx.open.txn, engine.database).await?;
    for plan in migration::plan_binding(&all, sql_functions::registry()) {
        if let [Step::Bind(names)] = plan.steps.as_slice() {
            Box::pin(bind_definitions(cx, plan.descriptor.id, names)).await?;
        }
    }
    Ok(())
}

/// Takes one step of a plan, or else ends the plan (MIGRATION-2).
#[txn::boxed]
pub async fn run(cx: &mut QueryEditor<'_>, plan: &Plan, step: Option<&Step>) -> SqlResult<()> {
    let id = plan.descriptor.id;
    let found = cx.open.catalog.read_current(&mut cx.open.txn, id).await?;
    let Some(found) = found.filter(|it| it.format < plan.format) else { return Ok(()) };
    let has_job = |it: &&Table| it.layout.transition.is_some() || !it.building.is_empty();
    if found.format != Format::Unbound && found.relation().filter(has_job).is_some() {
        return Err(SqlError::new(SqlState::OBJECT_IN_USE, "the table has a job"));
    }
    let Some(step) = step else {
        let old = lock(cx, id, Level::Privileges).await?;
        let mut new = old.clone();
        new.format = old.format.max(plan.format);
        return cx.open.catalog.update(&mut cx.open.txn, &old, new);
    };
    match step {
        Step::Bind(names) => Box::pin(bind_definitions(cx, id, names)).await,
        Step::Respell => Box::pin(respell(cx, &found)).await,
        Step::Recompute | Step::RebuildKeys | Step::StoreIncludedColumns => {
            let restriction = cx.restrict(found.rights.own.owner).await?;
            let mut as_owner = cx.as_role(Some(restriction.role()));
            Box::pin(rebuild(&mut as_owner.narrow::<WithRows>(), id, step)).await?;
            cx.end_restriction(restriction)
        }
        Step::ForgetChildren(missing) => {
            let old = lock_table(cx, id).await?;
            let mut new = TableDescriptor::clone(&old);
            new.family.children.retain(|child| !missing.contains(&child.table));
            cx.open.catalog.update(&mut cx.open.txn, &old, new)
        }
        Step::Number(chosen) => Box::pin(number(cx, id, chosen)).await,
        Step::LinkRowTypes => links::add_row_type_links(&mut cx.open.txn, found.place()).await,
        Step::PassOnZones => {
            let parent = as_relation(&found)?;
            for child in &parent.family.children {
                Box::pin(zone::inherit(&mut Catalog::of(cx), parent, child.table)).await?;
            }
            Ok(())
        }
        Step::KeepGroupApart(ids) => {
            for id in [ids.start, ids.end] {
                let boundary = sql_rows::row::table_prefix(found.database.place(TableId(id)));
                let split = cx.session.engine.db.split(boundary.into()).await;
                split.map_err(sql_rows::from_txn)?;
            }
            Ok(())
        }
        Step::MakeElement => {
            let old = lock(cx, id, Level::Structure).await?;
            let Some(UserType::Domain(domain)) = old.user_type() else { return Ok(()) };
            let new = DomainType { is_element: true, ..domain.cloned() }.kept()?;
            Box::pin(definition::put_type(cx, &old, UserType::Domain(new))).await
        }
        Step::PlaceRows => {
            let table = lock_table(cx, id).await?;
            Box::pin(partitions::place_rows(cx, &table)).await
        }
        Step::Report(text) => {
            report(cx.session.engine, cx.session.database, &found, text);
            Ok(())
        }
    }
}

/// No statement waits behind this for a long transaction to end.
async fn lock(cx: &mut CatalogEditor<'_>, id: TableId, level: Level) -> SqlResult<Descriptor> {
    cx.open.catalog.set_change_level(level);
    if level != Level::Privileges {
        Box::pin(level::lock_when_unused(cx, &[id], level)).await?;
    }
    cx.follow_object_change(id).await
}

async fn lock_table(cx: &mut CatalogEditor<'_>, id: TableId) -> SqlResult<Table> {
    as_relation(&Box::pin(lock(cx, id, Level::Structure)).await?).cloned()
}

/// Binds the definitions of a descriptor. One that does not bind stays as it was written.
async fn bind_definitions(cx: &mut CatalogEditor<'_>, id: TableId, names: &Names) -> SqlResult<()> {
    cx.open.catalog.set_change_level(Level::Structure);
    let old = cx.follow_object_change(id).await?;
    if old.format != Format::Unbound {
        return Ok(());
    }
    let mut new = old.clone();
    new.format = Format::Earlier;
    for (site, text) in old.definitions() {
        let Some((bound, _)) =
            bind_written(cx, &old, site, names.readings(&old.schema, text)).await?
        else {
            let text = "a definition names something that does not exist: create it again";
            report(cx.session.engine, cx.session.database, &old, text);
            continue;
        };
        if bound.depended_on_session
            && matches!(site, Site::Generated(at) if old.columns()[at].hidden)
        {
            new.format = Format::Rebound;
        }
        definition::set_bound(&mut new, site, bound)?;
    }
    for column in new.relation_mut().into_iter().flat_map(|table| &mut table.columns) {
        // ADD COLUMN turned `'USD'::bpchar` into `'USD'::character`, which yields 'U'.
        if let (SqlType::Char(_), Some(default)) = (column.ty.underlying(), &mut column.default)
            && let Some(constant) = default.strip_suffix("'::character")
        {
            *default = format!("{constant}'::bpchar");
        }
    }
    zone::publish_existing(&mut Catalog::of(cx), &old).await?;
    definition::store(cx, &new).await
}

/// Stores the respelling of each definition that binds only with one. Most need no lock.
async fn respell(cx: &mut CatalogEditor<'_>, found: &Descriptor) -> SqlResult<()> {
    let mut new = found.clone();
    let mut is_changed = false;
    for (site, text) in found.definitions() {
        if let Some((bound, true)) = bind_written(cx, found, site, vec![text.to_owned()]).await? {
            definition::set_bound(&mut new, site, bound)?;
            is_changed = true;
        }
    }
    if !is_changed {
        return Ok(());
    }
    match lock(cx, found.id, Level::Structure).await?.version == found.version {
        true => definition::store(cx, &new).await,
        false => Err(concurrent_change()),
    }
}

/// Returns the first text that binds, and whether it was respelled. Its author's search path is
/// unknown, but it probably had `public` or the object's schema. Nothing depends on the session that
/// runs this.
async fn bind_written(
    cx: &mut CatalogEditor<'_>,
    object: &Descriptor,
    site: Site,
    texts: Vec<String>,
) -> SqlResult<Option<(BoundDefinition, bool)>> {
    let mut public = cx.session.settings.clone();
    public.set("search_path", Some("public, pg_temp"), true)?;
    let own = public.with_schema_first(&object.schema)?;
    let root = cx.definer(BOOTSTRAP_ROLE).await?;
    let mut as_root = cx.as_role(Some(&root));
    for text in &texts {
        for settings in [&public, &own] {
            let bind = |env: &bind::Environment<'_>| bind_respelled(object, site, text, env);
            match as_root.with_settings(settings).bind_with(&[], bind).await {
                Err(error) if is_permanent(&error) => {}
                // The text reads an object that its owner must create again.
                Err(error) if error.state == SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE => {}
                bound => return bound.map(Some),
            }
        }
    }
    Ok(None)
}

async fn rebuild(cx: &mut DataEditor<'_>, id: TableId, step: &Step) -> SqlResult<()> {
    let old = lock_table(cx, id).await?;
    match step {
        Step::Recompute => {
            Box::pin(reindex::reindex(cx, &old, &reindex::computed_indexes(&old), true)).await
        }
        Step::RebuildKeys => Box::pin(rebuild_keys(cx, &old)).await,
        _ if rows::has_more_rows_than(&mut cx.open.txn, &old, SMALL_TABLE).await? => {
            let text = "a rebuild would block the table for long";
            Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text))
        }
        _ => {
            let lacking =
                old.indexes.iter().filter(|it| migration::lacks_included_columns(&old, it));
            let oids = Vec::from_iter(lacking.map(|index| index.oid));
            Box::pin(reindex::reindex(cx, &old, &oids, true)).await
        }
    }
}

/// Writes the whole table again, because the other entries may contain the key.
async fn rebuild_keys(cx: &mut DataEditor<'_>, old: &Table) -> SqlResult<()> {
    let mut new = TableDescriptor::clone(old);
    for index in &mut new.indexes {
        index.canonical_keys |= index.lacks_canonical_keys(old);
    }
    if new.indexes == old.indexes {
        return Ok(());
    }
    if old.is_partitioned() {
        return Catalog::of(cx).update(old, new);
    }
    Box::pin(ingestion::rewrite(cx, old, &mut new, rows::values_of_rows(old, old)?)).await?;
    // The checks query the table, so they need its new descriptor.
    Catalog::of(cx).update(old, new.clone())?;
    for index in new.indexes.iter().filter(|index| index.is_checked_late()) {
        rows::check_constraint(cx, &new, index).await?;
    }
    Ok(())
}

async fn number(cx: &mut CatalogEditor<'_>, id: TableId, chosen: &[Subobject]) -> SqlResult<()> {
    let old = lock(cx, id, Level::Privileges).await?;
    let mut remaining = Subobject::derived(&old);
    // A check's position may have changed since the plan was made.
    remaining.retain(|it| matches!(it, Subobject::Check(_)) || chosen.contains(it));
    cx.open.catalog.update(&mut cx.open.txn, &old, old.clone())?;
    let new = cx.open.catalog.known_by_id(id).cloned().ok_or_else(concurrent_change)?;
    cx.open.catalog.number_subobjects(&mut cx.open.txn, new, &remaining).await?;
    for check in remaining.iter().filter(|it| matches!(it, Subobject::Check(_))) {
        comments::remove_existing(&mut cx.open.txn, old.database, (check.oid(&old), 0)).await?;
    }
    Ok(())
}
