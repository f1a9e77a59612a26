//! The rules for the bounds and the parts of partitions.

use sql_catalog::descriptor::family::Bound;
use sql_catalog::descriptor::trigger::TriggerDescriptor;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor, TableId};
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::Objects;
use super::family::{check_fits, circular};
use crate::change::Table;
use crate::errors::{invalid_object, not_supported, type_mismatch, wrong_type};

/// Returns the name of a partition, for an error.
fn name_of(objects: &dyn Objects, id: TableId) -> String {
    objects.table(id).map(|partition| partition.name.clone()).unwrap_or_default()
}

/// Fails with 42P17 if a bound conflicts with another partition.
pub(crate) fn check_apart(
    objects: &dyn Objects,
    table: &TableDescriptor,
    name: &str,
    bound: &Bound,
) -> SqlResult<()> {
    if *bound == Bound::Default {
        return match table.family.default_partition() {
            Some(other) => {
                let other = name_of(objects, other);
                Err(invalid_object(format!(
                    "partition \"{name}\" conflicts with existing default partition \"{other}\""
                )))
            }
            None => Ok(()),
        };
    }
    if let Bound::Hash { modulus, .. } = *bound
        && let Some((other, id)) = unfitting_modulus(table, modulus)
    {
        let relation = if other < modulus { "divisible by" } else { "a factor of" };
        let partition = name_of(objects, id);
        let text = "every hash partition modulus must be a factor of the next larger modulus";
        return Err(invalid_object(text).detail(format!(
            "The new modulus {modulus} is not {relation} {other}, the modulus of existing partition \"{partition}\"."
        )));
    }
    let Some(other) = table.family.overlapping(bound) else { return Ok(()) };
    let other = name_of(objects, other);
    Err(invalid_object(format!("partition \"{name}\" would overlap partition \"{other}\"")))
}

/// Returns the next smaller or larger modulus, with its partition, if it and `modulus` do not divide.
fn unfitting_modulus(table: &TableDescriptor, modulus: u32) -> Option<(u32, TableId)> {
    let family = &table.family;
    let children = &table.family.children;
    let below = family.moduli().take_while(|(other, _)| *other <= modulus).last();
    let below = below.map(|(other, positions)| (other, children[positions.end - 1].table));
    let above = family.moduli().find(|(other, _)| *other > modulus);
    let above = above.map(|(other, positions)| (other, children[positions.start].table));
    let below = below.filter(|(other, _)| !modulus.is_multiple_of(*other));
    below.or(above.filter(|(other, _)| !other.is_multiple_of(modulus)))
}

/// Fails with 42809 unless a partition would live as long as its parent.
pub(crate) fn check_same_persistence(
    child: &TableDescriptor,
    parent: &TableDescriptor,
    verb: &str,
) -> SqlResult<()> {
    let [own, above] =
        [child, parent].map(|it| if it.is_temporary() { "temporary" } else { "permanent" });
    if own == above {
        return Ok(());
    }
    let name = &parent.name;
    Err(wrong_type(format!(
        "cannot {verb} a {own} relation as partition of {above} relation \"{name}\""
    )))
}

/// Fails with 55000 if a concurrent detach of one of the table's partitions is pending.
pub(crate) fn check_none_leaving(objects: &dyn Objects, parent: &Table) -> SqlResult<()> {
    let Some(leaving) = parent.family.leaving() else { return Ok(()) };
    let leaving = objects.table(leaving);
    let text = format!(
        "partition \"{}\" already pending detach in partitioned table \"{}.{}\"",
        leaving.as_ref().map_or("", |table| table.name.as_str()),
        parent.schema,
        parent.name
    );
    Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text).hint(
        "Use ALTER TABLE ... DETACH PARTITION ... FINALIZE to complete the pending detach operation.",
    ))
}

/// Fails unless an existing table may become a partition of `parent`, whatever its bound.
pub(crate) fn check_attachable(
    objects: &dyn Objects,
    parent: &TableDescriptor,
    child: &TableDescriptor,
) -> SqlResult<()> {
    let name = &child.name;
    if child.family.is_partition {
        return Err(wrong_type(format!("\"{name}\" is already a partition")));
    }
    if !child.family.parents.is_empty() {
        return Err(wrong_type("cannot attach inheritance child as partition"));
    }
    if !child.family.children.is_empty() && !child.is_partitioned() {
        return Err(wrong_type("cannot attach inheritance parent as partition"));
    }
    let below = objects.tables_below(child.id);
    if child.id == parent.id || below.contains(&parent.id) {
        return Err(circular(&parent.name, name));
    }
    check_same_persistence(child, parent, "attach")?;
    for column in child.columns.iter().filter(|column| !column.hidden) {
        if parent.counterpart(column).is_none() {
            let text = format!(
                "table \"{name}\" contains column \"{}\" not found in parent \"{}\"",
                column.name, parent.name
            );
            return Err(type_mismatch(text)
                .detail("The new partition may contain only the columns present in parent."));
        }
    }
    check_fits(parent, child)
}

/// Returns whether all partitions have their parents' indexes. A new index adds the missing ones,
/// which may rewrite rows.
pub(crate) fn has_complete_indexes(objects: &dyn Objects, root: &TableDescriptor) -> bool {
    objects.with_tables_below(root.id).iter().all(|parent| {
        parent.family.children.iter().all(|child| {
            let Some(child) = objects.table(child.table) else { return false };
            parent
                .indexes
                .iter()
                .all(|whole| whole.name.is_empty() || child.part_of(whole).is_some())
        })
    })
}

/// Returns the error for a limit of global keys.
pub(crate) fn cannot(what: &str) -> SqlError {
    not_supported(format!("a unique key without the partition key cannot {what}"))
}

/// Fails with 0A000 if an index that is about to be replaced is a part of a global key.
pub(crate) fn check_replaceable(
    objects: &dyn Objects,
    table: &TableDescriptor,
    index: &IndexDescriptor,
) -> SqlResult<()> {
    let Some(whole) = index.parent else { return Ok(()) };
    let parents = objects.parents(table);
    match parents.iter().any(|parent| parent.global_keys().any(|key| key.oid == whole)) {
        true => Err(cannot("become the primary key of one partition")),
        false => Ok(()),
    }
}

/// Returns the names of the parent trigger and its table.
pub(crate) fn trigger_above(
    objects: &dyn Objects,
    table: &TableDescriptor,
    trigger: &TriggerDescriptor,
) -> Option<(String, String)> {
    let parent = trigger.parent?;
    for id in &table.family.parents {
        let above = objects.table(*id);
        if let Some(above) = above
            && let Some(whole) = above.triggers.iter().find(|whole| whole.oid == parent)
        {
            return Some((whole.name.clone(), above.name.clone()));
        }
    }
    None
}
