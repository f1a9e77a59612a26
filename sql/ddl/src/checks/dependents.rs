//! Finds the objects that depend on another, and the parts of them that do.

use sql_catalog::descriptor::definition::{ObjectRef, providers, references};
use sql_catalog::descriptor::extension::{Provider, holds_member, installed_by, types_in};
use sql_catalog::descriptor::policy::Policy;
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_catalog::descriptor::sequence::{SequenceOwner, relations_in};
use sql_catalog::descriptor::trigger::TriggerDescriptor;
use sql_catalog::descriptor::view::ViewName;
use sql_catalog::descriptor::{ColumnId, Descriptor, IndexId, TableDescriptor, TableId};
use sql_catalog::function::Callable;
use sql_catalog::system;
use sql_settings::operator_classes::extensions_of;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::extension::Extension;
use sql_values::types::{CollationDef, UserType};

use super::Objects;
use super::partition::trigger_above;
use crate::change::Table;
use crate::object_address::{ObjectAddress, Part, defined_at, foreign_key, trigger};

/// A dependent object and whether to report it.
pub(crate) type Dependent = (ObjectAddress, bool);

/// Returns the foreign keys whose referenced columns match `wanted`.
pub(crate) fn referring(
    objects: &dyn Objects,
    table: &Table,
    wanted: impl Fn(&[ColumnId]) -> bool,
) -> Vec<Dependent> {
    let mut found = Vec::new();
    for reference in table.references.iter().filter(|one| wanted(&one.columns)) {
        let from = objects.table(reference.table);
        // On a partition, the key may reference the parent table.
        let is_own = |from: &Table| {
            foreign_key(from, reference.oid).is_none_or(|key| key.target == table.id)
        };
        let from = from.filter(is_own);
        let key = |from| (ObjectAddress::Part(from, Part::ForeignKey(reference.oid)), true);
        found.extend(from.map(key));
    }
    found
}

/// Returns the foreign keys that refer to a table, and its children.
pub(crate) fn of_table(objects: &dyn Objects, table: &Table) -> Vec<Dependent> {
    let mut found = referring(objects, table, |_| true);
    // Partitions are parts; inheritance children are dependents.
    let is_reported = !table.is_partitioned();
    let children = table.family.children.iter().filter_map(|child| objects.table(child.table));
    found.extend(children.map(|child| (ObjectAddress::Object(child.into()), is_reported)));
    found
}

/// Returns the dependents of an index. `linked` lists the objects that name its table.
pub(crate) fn of_index(
    objects: &dyn Objects,
    table: &Table,
    id: IndexId,
    linked: &[TableId],
) -> Vec<Dependent> {
    let oid = table.index(id).map(|index| index.oid);
    let mut found = referring(objects, table, |_| true);
    found.retain(|(address, _)| match address {
        ObjectAddress::Part(from, Part::ForeignKey(key)) => {
            foreign_key(from, *key).map(|key| key.target_index) == oid
        }
        _ => false,
    });
    for view in linked.iter().filter_map(|id| objects.table(*id)) {
        let mut names = view.view().into_iter().flat_map(|view| &view.names);
        if names.any(|name| name.table == table.id && name.needs_primary_key) {
            found.push((ObjectAddress::Object(view.into()), true));
        }
    }
    found
}

/// Returns the parts of a trigger in a table's partitions.
pub(crate) fn of_trigger(objects: &dyn Objects, table: &Table, oid: u32) -> Vec<Dependent> {
    let mut parts = Vec::new();
    for child in &table.family.children {
        let Some(child) = objects.table(child.table) else { continue };
        let is_part = |part: &&TriggerDescriptor| part.parent == Some(oid);
        if let Some(part) = child.triggers.iter().find(is_part) {
            parts.push((ObjectAddress::Part(child.clone(), Part::Trigger(part.oid)), false));
        }
    }
    parts
}

/// Returns the dependents of a relation or a type among the `linked` objects, which name it.
pub(crate) fn among_linked(
    objects: &dyn Objects,
    table: &Descriptor,
    linked: &[TableId],
) -> Vec<Dependent> {
    let mut found = Vec::new();
    for view in linked.iter().filter_map(|id| objects.get(*id)) {
        let rows = system::row_type(table);
        found.extend(parts_using(&view, ObjectRef::to(table.id)));
        found.extend(policy_parts(&view, table.id, None));
        if view.statistics_object().is_some_and(|(_, object)| object.table == table.id) {
            found.push((ObjectAddress::Object(view), false));
            continue;
        }
        if let Some(view) = view.relation().filter(|it| it.is_stored() && it.view().is_none()) {
            let own = view.columns.iter().filter(|column| column.ty.holds(rows));
            let column = |id| (ObjectAddress::Part(view.clone(), Part::Column(id)), true);
            found.extend(own.map(|own| column(own.id)));
            continue;
        }
        if view.view().into_iter().flat_map(|view| &view.names).any(|name| name.table == table.id) {
            found.push((ObjectAddress::Object(view), true));
            continue;
        }
        let takes = |routine: &&RoutineDescriptor| routine.types().any(|ty| ty.holds(rows));
        let part = |oid| (ObjectAddress::Routine(view.clone(), oid), true);
        found.extend(view.routines().iter().filter(takes).map(|routine| part(routine.oid)));
    }
    found
}

/// Returns the definitions that call a function. String bodies resolve calls at run time and
/// are not included.
pub(crate) fn callers<'c>(
    all: impl Iterator<Item = &'c Descriptor>,
    group: &Descriptor,
    oid: u32,
) -> Vec<Dependent> {
    let own = Callable { group: group.id.0, oid };
    let mut found = Vec::new();
    for user in all {
        if let Some(table) = user.relation() {
            let own = table.triggers.iter().filter(|it| it.parent.is_none() && it.function == own);
            found.extend(
                own.map(|it| (ObjectAddress::Part(table.clone(), Part::Trigger(it.oid)), true)),
            );
        }
        if user.own_function() == Some(own) {
            found.push((ObjectAddress::Object(user.clone()), true));
        }
        for routine in user.routines() {
            if routine.support_functions().any(|function| function == own) {
                found.push((ObjectAddress::Routine(user.clone(), routine.oid), true));
            }
        }
        found.extend(parts_using(user, ObjectRef { descriptor: group.id, routine: Some(oid) }));
    }
    found
}

/// Returns the objects that use a collation in a type, expression or query.
pub(crate) fn users_of_collation<'c>(
    all: impl Iterator<Item = &'c Descriptor>,
    def: &CollationDef,
) -> Vec<ObjectAddress> {
    let names =
        |text: &String| references(text).iter().any(|object| object.descriptor.0 == def.oid);
    let mut found = Vec::new();
    for user in all {
        let has_column = user.columns().iter().any(|column| column.ty.holds(def.oid));
        if user.statistics_object().is_some_and(|(_, it)| it.expressions.iter().any(names)) {
            found.push(ObjectAddress::Object(user.clone()));
        }
        if let Some(view) = user.view() {
            found.extend(
                (has_column || names(&view.query)).then(|| ObjectAddress::Object(user.clone())),
            );
            continue;
        }
        found.extend(
            user.user_type()
                .filter(|ty| ty.ty().holds(def.oid))
                .map(|_| ObjectAddress::Object(user.clone())),
        );
        let Some(user) = user.relation() else { continue };
        let part = |part: Part| ObjectAddress::Part(Table::clone(user), part);
        found.extend(
            user.checks
                .iter()
                .filter(|check| names(&check.expr))
                .map(|check| part(Part::Check(check.name.clone()))),
        );
        for policy in &user.row_security.policies {
            if policy.clauses().any(|(_, condition)| names(&condition.query)) {
                found.push(part(Part::Policy(policy.oid)));
            }
        }
        for column in &user.columns {
            let has = column.ty.holds(def.oid) || column.generated.iter().any(names);
            match user
                .maintained()
                .find(|index| column.hidden && index.key.iter().any(|(id, _)| *id == column.id))
            {
                Some(index) if has => found.push(part(Part::Index(index.id))),
                _ if has => found.push(part(Part::Column(column.id))),
                _ if column.default.iter().any(names) => found.push(part(Part::Default(column.id))),
                _ => {}
            }
        }
    }
    found
}

/// Returns the tables, columns and other types that use a type.
pub(crate) fn users_of_type<'c>(
    all: impl Iterator<Item = &'c Descriptor>,
    ty: UserType,
) -> Vec<(Descriptor, Vec<ColumnId>)> {
    let oid = ty.oid();
    let tables = all.filter_map(|table| {
        let columns = table.columns().iter().filter(|column| column.ty.holds(oid));
        let columns: Vec<_> = columns.map(|column| column.id).collect();
        let made = table.user_type().filter(|made| made.oid() != oid);
        let is_made_of = made.is_some_and(|made| made.ty().holds(oid));
        let mut routines = table.routines().iter();
        let is_taken = routines.any(|routine| routine.types().any(|ty| ty.holds(oid)));
        (!columns.is_empty() || is_made_of || is_taken).then(|| (table.clone(), columns))
    });
    tables.collect()
}

/// Fails with 2BP01 for a surviving identity column's sequence or a partition's inherited
/// trigger.
pub(crate) fn check_not_required(
    objects: &dyn Objects,
    address: &ObjectAddress,
    named: &[ObjectAddress],
    path: &[String],
) -> SqlResult<()> {
    if let ObjectAddress::Part(table, Part::Trigger(oid)) = address
        && let Some(part) = trigger(table, *oid)
        && let Some((whole, above)) = trigger_above(objects, table, part)
    {
        let part = &part.name;
        let table = &table.name;
        let whole = format!("trigger {whole} on table {above}");
        let text =
            format!("cannot drop trigger {part} on table {table} because {whole} requires it");
        return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, text)
            .hint(format!("You can drop {whole} instead.")));
    }
    let ObjectAddress::Object(sequence) = address else { return Ok(()) };
    let owner = sequence.sequence().and_then(|sequence| sequence.owner);
    let Some(SequenceOwner { table, column, identity: true }) = owner else { return Ok(()) };
    let table = objects.table(table);
    let table = table.ok_or_else(|| SqlError::internal("sequence owner not found"))?;
    let column = ObjectAddress::Part(table, Part::Column(column));
    if named.iter().any(|other| column.is_within(other)) {
        return Ok(());
    }
    let column = column.noun(path);
    let text = format!("cannot drop sequence {} because {column} requires it", sequence.name);
    let error = SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, text);
    Err(error.hint(format!("You can drop {column} instead.")))
}

/// Lists the parts of `user` whose definitions refer to an object.
fn parts_using(user: &Descriptor, object: ObjectRef) -> Vec<Dependent> {
    parts_defined_by(user, &|text| {
        references(text).contains(&object) || relations_in(text).contains(&object.descriptor.0)
    })
}

/// Lists the indexes of `user` that have an operator class of an extension.
pub(crate) fn indexes_using(user: &Descriptor, extension: Extension) -> Vec<Dependent> {
    let Some(user) = user.relation() else { return Vec::new() };
    let all = user.maintained().filter(|index| index.parent.is_none());
    all.filter(|index| extensions_of(user, index).iter().any(|used| used.2 == extension))
        .map(|index| (ObjectAddress::Part(user.clone(), Part::Index(index.id)), true))
        .collect()
}

/// Lists the parts of `user` that need a member of an extension.
pub(crate) fn parts_using_extension(user: &Descriptor, extension: Extension) -> Vec<Dependent> {
    let is_member = |ty| holds_member(ty, extension);
    if (user.is_type() || user.view().is_some()) && types_in(user).any(is_member)
        || installed_by(user).and_then(Extension::required) == Some(extension)
    {
        return vec![(ObjectAddress::Object(user.clone()), true)];
    }
    let columns = user.relation().into_iter().flat_map(|table| {
        let columns = table.columns.iter().filter(|column| !column.hidden && is_member(column.ty));
        columns.map(|column| ObjectAddress::Part(table.clone(), Part::Column(column.id)))
    });
    let routines = user.routines().iter().filter(|routine| routine.types().any(is_member));
    let triggers = user.relation().into_iter().flat_map(|table| {
        let own = table.triggers.iter().filter(|it| it.parent.is_none() && it.is_of(extension));
        own.map(|trigger| ObjectAddress::Part(table.clone(), Part::Trigger(trigger.oid)))
    });
    let routines = routines.map(|routine| ObjectAddress::Routine(user.clone(), routine.oid));
    let parts = columns.chain(routines).chain(triggers);
    let is_named = |text: &str| providers(text).contains(&Provider::Extension(extension));
    let typed = parts.map(|part| (part, true));
    typed.chain(parts_defined_by(user, &is_named)).collect()
}

/// Lists the parts of `user` whose definitions satisfy `uses`.
pub(crate) fn parts_defined_by(user: &Descriptor, uses: &dyn Fn(&str) -> bool) -> Vec<Dependent> {
    let sites = user.definitions().into_iter().filter(|(_, text)| uses(text));
    sites.map(|(site, _)| (defined_at(user, site), true)).collect()
}

/// Returns the policies of `user` that read a relation or, if one is given, a column of it.
pub(crate) fn reading_policies(
    user: &TableDescriptor,
    relation: TableId,
    column: Option<ColumnId>,
) -> impl Iterator<Item = &Policy> {
    let is_read = move |name: &ViewName| {
        name.table == relation && column.is_none_or(|column| name.used.contains(&column))
    };
    user.row_security.policies.iter().filter(move |policy| policy.relations().any(is_read))
}

/// Lists the policies of `user` that read a relation or one of its columns.
pub(crate) fn policy_parts(
    user: &Descriptor,
    relation: TableId,
    column: Option<ColumnId>,
) -> Vec<Dependent> {
    let Some(user) = user.relation() else { return Vec::new() };
    let policies = reading_policies(user, relation, column);
    policies.map(|it| (ObjectAddress::Part(user.clone(), Part::Policy(it.oid)), true)).collect()
}
