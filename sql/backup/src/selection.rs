//! Decides which objects belong to a backup or a restore, and cuts their ties to the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sql_catalog::descriptor::layout::MARK;
use sql_catalog::descriptor::unscoped::FeatureFlag;
use sql_catalog::descriptor::{
    Descriptor, ObjectDefinition, RelationKind, TableDescriptor, TableId,
};
use sql_catalog::system::LARGE_OBJECT_COMMENT;
use sql_catalog_store::image::Contents;
use sql_rows::row;
use sql_statement::context::tenant_rows::{Owner, TenantTable, distribution_in};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::cut_bytes;

use crate::errors::refused;
use crate::rewrite::ids_in;

/// The length of the longest identifier.
pub(crate) const MAX_NAME_BYTES: usize = 63;

pub(crate) type Descriptors = BTreeMap<TableId, Descriptor>;

/// Returns the tables, views and sequences among descriptors.
pub(crate) fn relations(all: &Descriptors) -> impl Iterator<Item = &TableDescriptor> + Clone {
    all.values().filter_map(|descriptor| descriptor.relation().map(|table| &**table))
}

/// Finds a relation in the first of `schemas` that has one with this name.
pub(crate) fn find<'c>(
    contents: &'c Contents,
    schemas: &[String],
    name: &str,
) -> SqlResult<&'c TableDescriptor> {
    let found = schemas.iter().find_map(|schema| {
        relations(&contents.descriptors).find(|table| table.schema == *schema && table.name == name)
    });
    found.ok_or_else(|| {
        let text = format!("relation \"{name}\" does not exist at the time of the backup");
        SqlError::new(SqlState::UNDEFINED_TABLE, text)
    })
}

/// Returns the tables with their partitions, statistics objects and the sequences that they own.
pub(crate) fn with_parts(all: &Descriptors, tables: &[u32]) -> BTreeSet<TableId> {
    let mut unvisited: Vec<TableId> = tables.iter().copied().map(TableId).collect();
    let mut chosen = BTreeSet::new();
    while let Some(id) = unvisited.pop() {
        if let Some(table) = all.get(&id)
            && chosen.insert(id)
            && let Some(table) = table.relation()
            && table.is_partitioned()
        {
            unvisited.extend(table.family.children.iter().map(|child| child.table));
        }
    }
    for table in all.values() {
        let owner = table.sequence().and_then(|sequence| sequence.owner);
        let described = table.statistics_object().map(|(_, object)| object.table);
        if owner.map(|owner| owner.table).or(described).is_some_and(|id| chosen.contains(&id)) {
            chosen.insert(table.id);
        }
    }
    chosen
}

/// Undoes the index builds and rewrites that were running, as cancelling their jobs would.
pub(crate) fn revert_schema_changes(all: &mut Descriptors) {
    let mut pending_keys = Vec::new();
    for table in all.values_mut().filter_map(Descriptor::relation_mut) {
        table.layout.change_logs.clear();
        if table.building.is_empty() && table.layout.transition.is_none() {
            continue;
        }
        table.building.clear();
        let keys = table.indexes.iter().flat_map(|index| &index.key);
        let indexed: Vec<_> = keys.map(|(id, _)| *id).collect();
        table.columns.retain(|column| {
            let is_shadow = column.id == MARK || table.layout.shadow_column(column.id).is_some();
            !is_shadow && (!column.hidden || column.is_row_id() || indexed.contains(&column.id))
        });
        pending_keys.extend(table.layout.transition.take().unwrap_or_default().foreign_keys);
    }
    for table in all.values_mut().filter_map(Descriptor::relation_mut) {
        table.foreign_keys.retain(|key| !pending_keys.contains(&key.oid));
        table.references.retain(|key| !pending_keys.contains(&key.oid));
    }
}

/// Fails if a chosen table has a foreign key to a table that is not chosen.
pub(crate) fn check_foreign_keys(all: &Descriptors, chosen: &BTreeSet<TableId>) -> SqlResult<()> {
    for table in chosen.iter().filter_map(|id| all.get(id)?.relation()) {
        if let Some(key) = table.foreign_keys.iter().find(|key| !chosen.contains(&key.target)) {
            let target = all.get(&key.target).map_or("", |target| target.name.as_str());
            let text = format!(
                "foreign key \"{}\" of table \"{}\" references \"{target}\", which is not restored",
                key.name, table.name
            );
            return Err(refused(text).hint("Restore both, or use skip_missing_foreign_keys."));
        }
    }
    Ok(())
}

/// Removes foreign keys, inheritance and sequence ownership that lead outside `chosen`. The tables
/// with the IDs `emptied` lose their partitions too.
pub(crate) fn isolate(all: &mut Descriptors, chosen: &BTreeSet<TableId>, emptied: &[u32]) {
    let is_parent = |id: &TableId| chosen.contains(id) && !emptied.contains(&id.0);
    let mut new_references = Vec::new();
    for table in all.values_mut().filter_map(Descriptor::relation_mut) {
        table.foreign_keys.retain(|key| chosen.contains(&key.target));
        let keeps_children = !emptied.contains(&table.id.0);
        table.family.children.retain(|child| keeps_children && chosen.contains(&child.table));
        for trigger in &mut table.triggers {
            trigger.about.take_if(|about| !chosen.contains(&TableId(*about)));
        }
        if let RelationKind::Sequence(sequence) = &mut table.kind {
            sequence.owner.take_if(|owner| !chosen.contains(&owner.table));
        }
        if table.family.parents.iter().all(is_parent) {
            continue;
        }
        table.family.parents.retain(is_parent);
        table.family.is_partition = false;
        table.columns.iter_mut().for_each(|column| column.inherited = false);
        table.checks.iter_mut().for_each(|check| check.inherited = false);
        table.indexes.iter_mut().for_each(|index| index.parent = None);
        table.triggers.iter_mut().for_each(|trigger| trigger.parent = None);
        let id = table.id;
        for key in &mut table.foreign_keys {
            new_references.extend(key.parent.take().map(|parent| (parent, key.oid, id)));
        }
    }
    let keys = chosen
        .iter()
        .filter_map(|id| all.get(id)?.relation())
        .flat_map(|table| &table.foreign_keys);
    let kept: BTreeSet<u32> = keys.map(|key| key.oid).collect();
    for table in all.values_mut().filter_map(Descriptor::relation_mut) {
        // A referenced table recorded only the parent of a detached partition's key.
        for &(parent, oid, from) in &new_references {
            if let Some(mut key) = table.references.iter().find(|key| key.oid == parent).cloned() {
                key.oid = oid;
                key.table = from;
                table.references.push(key);
            }
        }
        table.references.retain(|key| kept.contains(&key.oid));
    }
}

/// Returns `roots` and all that they depend on. It follows only descriptors that `enters` accepts.
pub(crate) fn with_dependencies(
    all: &Descriptors,
    roots: &BTreeSet<TableId>,
    enters: impl Fn(&Descriptor) -> bool,
) -> SqlResult<BTreeSet<TableId>> {
    let mut owners = BTreeMap::new();
    for table in all.values() {
        let routines = table.routines().iter().map(|routine| routine.oid);
        let oids = routines.chain(table.user_type().map(|ty| ty.array_oid())).chain([table.id.0]);
        owners.extend(oids.map(|oid| (oid, table)));
    }
    let mut found = roots.clone();
    let mut unvisited: Vec<_> = roots.iter().filter_map(|id| all.get(id)).collect();
    while let Some(table) = unvisited.pop() {
        for needed in ids_in(table)?.iter().filter_map(|id| owners.get(id).copied()) {
            if found.insert(needed.id) && enters(needed) {
                unvisited.push(needed);
            }
        }
    }
    let needs_feature_flag = |object: &Descriptor| match object.search_object() {
        Some(_) => Some(FeatureFlag::TextSearch.name()),
        None => object.is_operator_group().then(|| FeatureFlag::Operators.name()),
    };
    let feature_flags: BTreeSet<&str> =
        found.iter().filter_map(|id| needs_feature_flag(all.get(id)?)).collect();
    found
        .extend(all.values().filter(|it| feature_flags.contains(it.name.as_str())).map(|it| it.id));
    Ok(found)
}

/// Removes what a database's catalog tells of tenants whose rows are not copied.
pub(crate) fn forget_other_tenants(contents: &mut Contents, tenant: &str) -> SqlResult<()> {
    // The tenant keeps its own slot if it has a zone there.
    let zones = distribution_in(contents.descriptors.values())?.zones;
    let mut own = None;
    for part in TenantTable::all_in(contents.descriptors.values(), tenant)? {
        if let Owner::Tenant(value) = &part.owner
            && part.table.tenant() == Some(part.table.columns[part.column].id)
        {
            own = own
                .or(row::slot_of_tenant(&part.table, value)?.filter(|it| zones.contains_key(it)));
        }
    }
    contents.forget_statistics();
    contents.comments.retain(|(_, column), _| *column != LARGE_OBJECT_COMMENT);
    for object in contents.descriptors.values_mut() {
        if let Some(ObjectDefinition::Distribution(distribution)) = object.definition_mut() {
            distribution.isolated.retain(|(_, slot)| Some(*slot) == own);
            distribution.zones.retain(|slot, _| Some(*slot) == own);
        }
        let Some(table) = object.relation_mut() else { continue };
        if let RelationKind::MaterializedView(view) = &mut table.kind {
            view.populated = false;
        }
        for shards in table.indexes.iter_mut().filter_map(|index| index.shards.as_mut()) {
            Arc::make_mut(shards).isolated.retain(|(_, slot)| Some(*slot) == own);
        }
        table.renew_collation_version();
    }
    Ok(())
}

/// Renames a table and its parts, so that they can exist beside the originals.
pub(crate) fn rename(all: &mut Descriptors, chosen: &BTreeSet<TableId>, root: TableId, new: &str) {
    let Some(old) = all.get(&root).map(|table| table.name.clone()) else { return };
    let rename = |name: &mut String| {
        // The suffix  selects the namespace of a statistics object.
        let suffix = name.split_off(name.find('\0').unwrap_or(name.len()));
        let renamed = match name.strip_prefix(&old) {
            Some(rest) if rest.is_empty() || rest.starts_with('_') => format!("{new}{rest}"),
            _ => format!("{new}_{name}"),
        };
        *name = cut_bytes(&renamed, MAX_NAME_BYTES).to_owned() + &suffix;
    };
    for object in all.values_mut().filter(|object| chosen.contains(&object.id)) {
        rename(&mut object.name);
        let indexes = object.relation_mut().into_iter().flat_map(|table| &mut table.indexes);
        indexes.filter(|index| !index.name.is_empty()).for_each(|index| rename(&mut index.name));
    }
}
