//! Finds what a restore of single tables leaves out: the objects that depended on them, and their
//! foreign keys to other tables.

use std::collections::BTreeSet;

use sql_catalog::descriptor::foreign_key::ForeignKeyDescriptor;
use sql_catalog::descriptor::{
    ColumnId, Deferral, Descriptor, ObjectDefinition, TableDescriptor, TableId,
};
use sql_catalog::partition::bound_text;
use sql_records::jobs::RestoredKey;
use sql_statement::context::roles::authority::{name_in_errors, noun};
use sql_statement::context::{quote, quoted};
use sql_values::error::{SqlError, SqlResult};
use sql_values::identifier::quoted_identifier;

use crate::errors::notice;
use crate::rewrite::ids_in;
use crate::selection::{self, Descriptors};

fn describe(object: &Descriptor) -> String {
    let [schema, name] = [object.schema.as_str(), name_in_errors(object)].map(quoted_identifier);
    format!("{} {schema}.{name}", noun(object))
}

/// Describes the objects among `all` that depended on the `chosen` ones and are not `restored`.
pub(crate) fn describe_all(
    all: &Descriptors,
    chosen: &BTreeSet<TableId>,
    restored: &Descriptors,
) -> SqlResult<Vec<String>> {
    let mut found = Vec::new();
    let mut candidates = Vec::new();
    for object in all.values().filter(|object| !restored.contains_key(&object.id)) {
        let mut rest = object.clone();
        if let Some(table) = rest.relation_mut() {
            let is_own = |key: &&ForeignKeyDescriptor| key.parent.is_none();
            for key in table.foreign_keys.iter().filter(is_own) {
                if chosen.contains(&key.target) {
                    let name = quoted_identifier(&key.name);
                    found.push(format!("constraint {name} on {}", describe(object)));
                }
            }
            // These only mirror the ties that lead away from the other table.
            table.foreign_keys.clear();
            table.references.clear();
            // A parent does not depend on its children (`describe_detached`).
            table.family.children.clear();
        }
        if let Some(ObjectDefinition::Publications(publications)) = object.definition() {
            let tables = selection::relations(all).filter(|table| chosen.contains(&table.id));
            let listed: BTreeSet<u32> =
                tables.flat_map(|table| &table.publications).map(|it| it.publication).collect();
            let names = publications.iter().filter(|it| listed.contains(&it.oid));
            found.extend(names.map(|it| format!("publication {}", quoted_identifier(&it.name))));
        }
        candidates.push((object, ids_in(&rest)?));
    }
    let mut reached: BTreeSet<u32> = chosen.iter().map(|id| id.0).collect();
    loop {
        let next: Vec<_> =
            candidates.extract_if(.., |(_, ids)| !ids.is_disjoint(&reached)).collect();
        if next.is_empty() {
            return Ok(found);
        }
        for (object, _) in next {
            found.push(describe(object));
            // A table loses only a part, such as a policy, so its own dependents are not affected.
            if object.relation().is_none_or(|relation| relation.view().is_some()) {
                reached.insert(object.id.0);
            }
        }
    }
}

/// Returns a notice for each restored table that has lost a parent, with the statement that joins them.
pub(crate) fn describe_detached(
    all: &Descriptors,
    restored: &Descriptors,
    present: &Descriptors,
) -> Vec<SqlError> {
    let mut notices = Vec::new();
    for table in selection::relations(restored) {
        let old = all.get(&table.id).and_then(Descriptor::relation);
        let parents = old.into_iter().flat_map(|old| &old.family.parents);
        for id in parents.filter(|id| !restored.contains_key(id)) {
            let Some(then) = all.get(id).and_then(Descriptor::relation) else { continue };
            let parent = present.get(id).and_then(Descriptor::relation).unwrap_or(then);
            let child = then.family.children.iter().find(|child| child.table == table.id);
            let bound =
                then.family.partitioning.as_ref().zip(child.and_then(|it| it.bound.as_ref()));
            let name = quoted(table);
            let of = quoted(parent);
            let statement = match bound {
                Some((by, bound)) => {
                    format!("ALTER TABLE {of} ATTACH PARTITION {name} {}", bound_text(by, bound))
                }
                None => format!("ALTER TABLE {name} INHERIT {of}"),
            };
            notices.push(notice(format!(
                "table \"{}\" is restored apart from its parent; to join them, run: {statement}",
                table.name
            )));
        }
    }
    notices
}

/// Returns the keys that lead from the `restored` tables to others. A target is found by its ID among
/// the `present` objects, or else by its old name.
pub(crate) fn outside_keys(
    all: &Descriptors,
    restored: &Descriptors,
    present: &Descriptors,
) -> Vec<RestoredKey> {
    let old_tables = || restored.keys().filter_map(|id| all.get(id)?.relation());
    let own: BTreeSet<u32> =
        old_tables().flat_map(|it| &it.foreign_keys).map(|it| it.oid).collect();
    let mut keys = Vec::new();
    for old in old_tables() {
        // The key of a partitioned table brings those of its partitions.
        let is_outside = |key: &&ForeignKeyDescriptor| {
            !restored.contains_key(&key.target) && key.parent.is_none_or(|it| !own.contains(&it))
        };
        for key in old.foreign_keys.iter().filter(is_outside) {
            let versions =
                [present, all].into_iter().filter_map(|it| it.get(&key.target)?.relation());
            let mut targets = versions.filter_map(|it| Some((it, names(it, &key.target_columns)?)));
            let (Some(new), Some((target, columns))) =
                (restored[&old.id].relation(), targets.next())
            else {
                continue;
            };
            let addition = format!(
                "ALTER TABLE {} ADD CONSTRAINT {} FOREIGN KEY ({}) REFERENCES {} ({columns}){}",
                quoted(new),
                quote(&key.name),
                names(old, &key.columns).unwrap_or_default(),
                quoted(target),
                options(old, key),
            );
            let validation = key.validated.then(|| {
                format!("ALTER TABLE {} VALIDATE CONSTRAINT {}", quoted(new), quote(&key.name))
            });
            let name = key.name.clone();
            keys.push(RestoredKey { name, addition, validation, error: None, is_added: false });
        }
    }
    keys
}

/// Returns a list of quoted names, unless the table lacks one of the columns.
fn names(table: &TableDescriptor, columns: &[ColumnId]) -> Option<String> {
    let name = |id: &ColumnId| Some(quote(&table.columns[table.position(*id)?].name));
    Some(columns.iter().map(name).collect::<Option<Vec<_>>>()?.join(", "))
}

fn options(table: &TableDescriptor, key: &ForeignKeyDescriptor) -> String {
    let matching = if key.match_full { " MATCH FULL" } else { "" };
    let set = names(table, &key.set_columns).filter(|names| !names.is_empty());
    let set = set.map(|names| format!(" ({names})")).unwrap_or_default();
    let deferral = match key.deferral {
        Deferral::Never => "",
        Deferral::Allowed => " DEFERRABLE",
        Deferral::Initially => " DEFERRABLE INITIALLY DEFERRED",
    };
    let on_update = key.on_update.keyword();
    let on_delete = key.on_delete.keyword();
    format!("{matching} ON UPDATE {on_update} ON DELETE {on_delete}{set}{deferral}")
}
