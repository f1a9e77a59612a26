//! The parts of a descriptor that a transaction can depend on, and that a change can alter.
//!
//! | level | a lease at this level is held | a change at this level waits for |
//! |---|---|---|
//! | `Structure` | by each transaction that uses the table | readers and writers |
//! | `RowLocks` | by each transaction that locks its rows | row locks and writers |
//! | `Writes` | by each transaction that writes to it | writers |
//! | `Privileges` | only by the node's cache, which each statement consults | no transaction |
//!
//! A lease covers its own level and those above it in the table. A change may alter its own level
//! and those below.
//!
//! A descriptor's version has one bit field per level. A change increments the field of its level
//! and clears the lower bits, so two versions agree at a level exactly if their *epochs*, the bits
//! down to that field, are equal. An overflow carries into the next field, which can cause a retry
//! but never hides a change. `RowLocks` has no field: its lease vouches for no more than the
//! structure, and its change may alter no more than one at `Writes`.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use sql_catalog::descriptor::definition::{ObjectRef, Site, map_references, references};
use sql_catalog::descriptor::extension::types_in;
use sql_catalog::descriptor::roles::ROLES;
use sql_catalog::descriptor::routine::{Language, RoutineDescriptor};
use sql_catalog::descriptor::{
    Descriptor, Header, ObjectDefinition, RelationKind, TableDescriptor,
};
use sql_values::types::{SqlType, UserType};

use crate::codec::encode_without_lists;

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Level {
    /// Everything that a query depends on: names, columns, existing indexes, the storage layout.
    Structure = 0,
    /// The right to lock rows (`store::row_locks`).
    RowLocks = 3,
    /// Foreign keys, triggers, the constraints of domains, and further indexes. Also the existence
    /// of an object without rows, of which only DDL counts as a writer (`store::objects`).
    Writes = 1,
    /// Privileges, roles, and what a running statement can do without: the names of schemas,
    /// indexes, types and functions, storage parameters, whether a constraint is validated,
    /// the definitions of functions, enum labels, further attributes, publications, and children
    /// that join or leave (`store::children`).
    Privileges = 2,
}

impl Ord for Level {
    fn cmp(&self, other: &Self) -> Ordering {
        self.rank().cmp(&other.rank())
    }
}

impl PartialOrd for Level {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Level {
    pub(crate) const ALL: [Level; 4] =
        [Level::Structure, Level::RowLocks, Level::Writes, Level::Privileges];

    /// The position in [`Level::ALL`], which differs from the stored number.
    pub(crate) fn rank(self) -> usize {
        match self {
            Level::Structure => 0,
            Level::RowLocks => 1,
            Level::Writes => 2,
            Level::Privileges => 3,
        }
    }

    fn shift(self) -> u32 {
        match self {
            Level::Structure | Level::RowLocks => 32,
            Level::Writes => 16,
            Level::Privileges => 0,
        }
    }

    /// The part of a version that a lease at this level keeps constant.
    pub(crate) fn epoch(self, version: u64) -> u64 {
        version >> self.shift()
    }

    /// Whether two versions of a table are the same at this level.
    pub(crate) fn agrees(self, one: &Header, other: &Header) -> bool {
        self.epoch(one.version) == self.epoch(other.version)
    }

    /// The version after a change at this level.
    pub fn next_version(self, version: u64) -> u64 {
        let field = if self == Level::RowLocks { Level::Writes } else { self };
        (field.epoch(version) + 1) << field.shift()
    }

    /// The widest lease that a change at this level leaves valid.
    pub(crate) fn unaffected(self) -> Option<Level> {
        Level::ALL.into_iter().rfind(|level| *level < self)
    }

    /// The leases that a change at this level must wait for.
    pub(crate) fn affected(self) -> impl Iterator<Item = Level> {
        Level::ALL.into_iter().filter(move |level| *level >= self)
    }

    /// Whether a change at this level may turn `old` into `new`.
    pub fn permits(self, old: &Descriptor, new: &Descriptor) -> bool {
        if self == Level::Structure {
            return true;
        }
        let old = &with_labels_of(new, old);
        // Two versions of a type are equal.
        let may_redefine = old.is_type() && old.user_type() == new.user_type()
            || old.is_routine_group()
                && old.routines().iter().all(|it| new.routine(it.oid).is_some())
            || old.cast().is_some()
            || old.event_trigger().is_some()
            || matches!(old.definition(), Some(ObjectDefinition::Publications(_)))
            || self <= Level::Writes && is_object(old);
        let tables = old.relation().zip(new.relation());
        if tables.is_some_and(|(old, new)| !self.permits_lists(old, new)) {
            return false;
        }
        let mut expected = match (tables, new.definition()) {
            (Some((old, new)), _) => Descriptor::from(self.with_permitted_changes(old, new)),
            (None, Some(definition)) if may_redefine => old.with_definition(definition.clone()),
            (None, _) => old.clone(),
        };
        expected.version = new.version;
        expected.schema.clone_from(&new.schema);
        if !old.is_relation() {
            expected.name.clone_from(&new.name);
        }
        expected.rights.clone_from(&new.rights);
        expected.format = new.format;
        if let Some((_, new)) = tables
            && let Some(expected) = expected.relation_mut()
        {
            expected.family.departures = new.family.departures;
        }
        expected.subobject_oids.clone_from(&new.subobject_oids);
        // Compares the stored form, because a NaN default is not equal to itself.
        encode_without_lists(&expected) == encode_without_lists(new)
    }

    /// Like [`Level::permits`], for a table's children and the foreign keys that refer to it.
    fn permits_lists(self, old: &TableDescriptor, new: &TableDescriptor) -> bool {
        keeps_children(old, new) && (self <= Level::Writes || old.references == new.references)
    }

    /// Returns `old` with the parts of `new` that this level may change, except its lists.
    fn with_permitted_changes(
        self,
        old: &TableDescriptor,
        new: &TableDescriptor,
    ) -> TableDescriptor {
        let mut expected = TableDescriptor {
            options: new.options.clone(),
            clustered_index: new.clustered_index,
            publications: new.publications.clone(),
            ..old.clone()
        };
        expected.layout.is_recorded = new.layout.is_recorded;
        let indexes = expected.indexes.iter_mut().zip(&new.indexes);
        for (index, new) in indexes.chain(expected.building.iter_mut().zip(&new.building)) {
            index.name.clone_from(&new.name);
            index.options.clone_from(&new.options);
        }
        for (column, new) in expected.columns.iter_mut().zip(&new.columns) {
            column.tuning.clone_from(&new.tuning);
        }
        for (check, new) in expected.checks.iter_mut().zip(&new.checks) {
            check.validated = new.validated;
            check.oid = new.oid;
        }
        for (key, new) in expected.foreign_keys.iter_mut().zip(&new.foreign_keys) {
            key.validated = new.validated;
        }
        for (trigger, new) in expected.triggers.iter_mut().zip(&new.triggers) {
            // A function that is renamed among overloads moves to another descriptor.
            trigger.function.group = new.function.group;
        }
        renew_types(&mut expected, new);
        if self <= Level::Writes {
            // Index expressions and predicates become hidden columns.
            let added = new.columns.iter().skip(old.columns.len());
            let computed = added.filter(|column| column.hidden && column.generated.is_some());
            expected.columns.extend(computed.cloned());
            let moved = new.layout.moved.iter().skip(old.layout.moved.len());
            expected.layout.moved.extend(moved.filter(|(own, _)| own.0 >= old.next_hidden()));
            expected.next_column = new.next_column;
            expected.layout.next_hidden = new.layout.next_hidden;
            for (index, new) in expected.indexes.iter_mut().zip(&new.indexes) {
                index.parent = index.parent.or(new.parent);
            }
            expected.foreign_keys.clone_from(&new.foreign_keys);
            expected.disabled_foreign_keys.clone_from(&new.disabled_foreign_keys);
            expected.triggers.clone_from(&new.triggers);
            expected.indexes.extend(new.indexes.iter().skip(old.indexes.len()).cloned());
            expected.building.clone_from(&new.building);
            expected.next_index = new.next_index;
            expected.layout.change_logs.clone_from(&new.layout.change_logs);
            // REFRESH treats a materialized view as a table while it fills it, and never commits so.
            if matches!(
                (&old.kind, &new.kind),
                (RelationKind::MaterializedView(_), RelationKind::Table)
            ) {
                expected.kind = RelationKind::Table;
            }
        }
        expected
    }
}

/// Returns whether `new` has every child of `old` that has not begun to leave.
fn keeps_children(old: &TableDescriptor, new: &TableDescriptor) -> bool {
    let old = &old.family.children;
    let new = &new.family.children;
    let kept: BTreeSet<_> = new.unshared(old).into_iter().map(|child| child.table).collect();
    old.unshared(new).into_iter().all(|child| child.is_leaving || kept.contains(&child.table))
}

/// Returns whether two definitions have the same text outside their string constants.
pub fn agree_outside_strings(one: &str, other: &str) -> bool {
    let outside = |text: &str| text.split('\'').step_by(2).collect::<String>();
    outside(one) == outside(other)
}

/// Returns whether a descriptor defines an object without rows, such as a function or a type.
pub(crate) fn is_object(descriptor: &Descriptor) -> bool {
    !descriptor.is_relation() && descriptor.id != ROLES
}

/// Returns `old` with the definitions of `new` that differ only in the names after object IDs, in the
/// descriptors of functions, or in constants that may be of a user-defined type.
fn with_labels_of(new: &Descriptor, old: &Descriptor) -> Descriptor {
    let identity = |object: ObjectRef| object.routine.unwrap_or(object.descriptor.0).to_string();
    let unlabelled = |text| map_references(text, |object, _| Some(identity(object)));
    let mut relabelled = old.clone();
    let mut types = old.columns().iter().flat_map(|column| column.ty.user_types());
    let has_labels = types.any(|ty| matches!(ty, UserType::Enum(_) | UserType::Composite(_)));
    // The hidden columns of a new index come between the old definitions.
    let later = new.definitions();
    for (site, before) in old.definitions() {
        let Some(&(_, after)) = later.iter().find(|(own, _)| *own == site) else { continue };
        if before == after {
            continue;
        }
        let reads_others = matches!(site, Site::View | Site::Policy(..) | Site::Statistics(_));
        let may_spell = has_labels || reads_others || !references(before).is_empty();
        let one = unlabelled(before);
        let other = unlabelled(after);
        if one == other || may_spell && agree_outside_strings(&one, &other) {
            // After a failure the definitions differ, and the change is refused.
            let _ = relabelled.set_definition(site, after.to_owned());
        }
    }
    relabelled
}

/// Replaces the types that `table` embeds with their versions in `new`.
fn renew_types(table: &mut TableDescriptor, new: &TableDescriptor) {
    // Two versions of a type are equal.
    for (column, new) in table.columns.iter_mut().zip(&new.columns) {
        if column.ty.is_other_version_of(new.ty) {
            // A new attribute pads this value.
            column.missing.clone_from(&new.missing);
        }
        if column.ty == new.ty {
            column.ty = new.ty;
        }
    }
    if table.family.partitioning == new.family.partitioning {
        table.family.partitioning.clone_from(&new.family.partitioning);
    }
}

/// Whether the `new` overloads differ from the `old` ones at most in their bodies, settings and
/// volatility, and in further overloads.
pub(crate) fn keeps_interfaces(old: &[RoutineDescriptor], new: &[RoutineDescriptor]) -> bool {
    let is_kept = |(old, new): (&RoutineDescriptor, &RoutineDescriptor)| {
        // Each call looks up the body and the settings.
        let RoutineDescriptor { language, form, is_bound, .. } = *new;
        let text = new.text.clone();
        let settings = new.settings.clone();
        // A call does not write unless its plan expects that. Whether a PL/pgSQL function may write
        // follows from its volatility, so the call then behaves as it did before the change.
        let is_procedural = [old.language, language] == [Language::Procedural; 2];
        let writes = if is_procedural { new.writes } else { old.writes };
        let next = RoutineDescriptor { volatility: new.volatility, writes, ..old.clone() };
        RoutineDescriptor { language, form, is_bound, text, settings, ..next } == *new
    };
    old.len() <= new.len() && old.iter().zip(new).all(is_kept)
}

/// Identifies a table's partitions or inheritance children. It is zero if there are none.
pub(crate) fn generation(descriptor: &Descriptor) -> usize {
    descriptor.relation().map_or(0, |table| table.family.generation())
}

/// Returns whether a type, or the element type of an array, is user-defined.
pub(crate) fn is_user_defined(ty: SqlType) -> bool {
    UserType::of(ty).or_else(|| UserType::of(ty.element()?)).is_some()
}

/// Returns the domains of which a descriptor holds a copy.
fn domains_in(table: &Descriptor) -> impl Iterator<Item = UserType> + '_ {
    let own = types_in(table).filter(|ty| is_user_defined(*ty));
    own.flat_map(SqlType::user_types).filter(|ty| matches!(ty, UserType::Domain(_)))
}

/// Whether two descriptors hold different versions of a domain.
pub(crate) fn differ_in_domains(one: &Descriptor, other: &Descriptor) -> bool {
    domains_in(one).any(|one| domains_in(other).any(|it| one.ty().is_other_version_of(it.ty())))
}

/// Whether a query may use either version of a table at any snapshot at which one of them is valid.
pub(crate) fn reads_alike(one: &Descriptor, other: &Descriptor) -> bool {
    // Without a change of the structure, indexes are only added and the generation only rises.
    // Older rows may violate a newer domain, and a copy between its columns checks nothing.
    generation(one) == generation(other)
        && (Level::Writes.agrees(one, other)
            || Level::Structure.agrees(one, other)
                && one.indexes().len() == other.indexes().len()
                && (is_object(one) || !differ_in_domains(one, other)))
}
