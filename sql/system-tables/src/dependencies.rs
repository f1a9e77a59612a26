//! `pg_depend`, from which `pg_dump` derives the order of a dump.

use sql_catalog::descriptor::cast::PG_CAST;
use sql_catalog::descriptor::definition::{FIRST_USER_OID, Site, map_oid_constants, references};
use sql_catalog::descriptor::event_trigger::PG_EVENT_TRIGGER;
use sql_catalog::descriptor::extension::installed_by;
use sql_catalog::descriptor::operator::PG_OPERATOR;
use sql_catalog::descriptor::policy::PG_POLICY;
use sql_catalog::descriptor::publication::{
    PG_PUBLICATION, PG_PUBLICATION_NAMESPACE, PG_PUBLICATION_REL,
};
use sql_catalog::descriptor::statistics_object::PG_STATISTIC_EXT;
use sql_catalog::descriptor::text_search::{PG_TS_CONFIG, PG_TS_DICT};
use sql_catalog::descriptor::{Descriptor, ObjectDefinition, TableDescriptor};
use sql_catalog::function::EvalContext;
use sql_catalog::system::{check_oid, default_oid, row_type, rule_oid};
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType, UserType};

use super::extensions::{PG_EXTENSION, members};
use super::relations::{named_indexes, shown_default};
use super::statistics_objects::column_numbers;
use super::{Builder, letter, oids};

const PG_TRIGGER: u32 = 2_620;
const PG_COLLATION: u32 = 3_456;

/// A thing in `pg_depend`: its catalog, oid, and column.
type ObjectAddress = (u32, u32, i32);

fn depends(rows: &mut Builder<'_>, what: ObjectAddress, on: ObjectAddress, kind: char) {
    if !rows.may_have("classid", what.0) || !rows.may_have("refclassid", on.0) {
        return;
    }
    add_row!(
        rows,
        [
            ("classid", Datum::Oid(what.0)),
            ("objid", Datum::Oid(what.1)),
            ("objsubid", Datum::Int4(what.2)),
            ("refclassid", Datum::Oid(on.0)),
            ("refobjid", Datum::Oid(on.1)),
            ("refobjsubid", Datum::Int4(on.2)),
            ("deptype", letter(kind)),
        ]
    );
}

/// Adds dependencies on user-defined types.
fn depends_on_types(
    rows: &mut Builder<'_>,
    what: ObjectAddress,
    types: impl Iterator<Item = SqlType>,
) {
    let element = |ty| match ty {
        SqlType::Array(element) => element.scalar(),
        ty => ty,
    };
    for ty in types.filter_map(|ty| UserType::of(element(ty.uncollated()))) {
        depends(rows, what, (oids::PG_TYPE, ty.oid(), 0), 'n');
    }
}

fn class_of_routines(group: &Descriptor) -> u32 {
    if group.is_operator_group() { PG_OPERATOR } else { oids::PG_PROC }
}

/// Adds the dependencies of a function's overloads, other than those of bodies and defaults.
fn routine_dependencies(rows: &mut Builder<'_>, group: &Descriptor, schema: ObjectAddress) {
    for routine in group.routines() {
        let own: ObjectAddress = (class_of_routines(group), routine.oid, 0);
        depends(rows, own, schema, 'n');
        depends_on_types(rows, own, routine.types());
        for part in routine.support_functions().filter(|part| part.group != 0) {
            depends(rows, own, (oids::PG_PROC, part.oid, 0), 'n');
        }
    }
}

/// Adds a user-defined type's dependencies.
fn type_dependencies(rows: &mut Builder<'_>, ty: UserType, schema: ObjectAddress) {
    let own: ObjectAddress = (oids::PG_TYPE, ty.oid(), 0);
    depends(rows, own, schema, 'n');
    match ty {
        UserType::Composite(ty) => {
            depends(rows, (oids::PG_CLASS, ty.oid(), 0), own, 'i');
            depends_on_types(rows, own, ty.get().fields.iter().map(|field| field.ty));
        }
        UserType::Domain(ty) => {
            depends_on_types(rows, own, [ty.get().over].into_iter());
            for check in ty.get().checks.iter() {
                depends(rows, (oids::PG_CONSTRAINT, check.oid, 0), own, 'a');
            }
        }
        UserType::Range(ty) => depends_on_types(rows, own, [ty.get().subtype].into_iter()),
        UserType::Enum(_) | UserType::Multirange(_) => {}
    }
}

/// Adds the dependencies of a descriptor's object and of its parts.
pub(super) fn dependencies(
    rows: &mut Builder<'_>,
    descriptor: &Descriptor,
    ctx: &EvalContext<'_>,
) -> SqlResult<()> {
    structural_dependencies(rows, descriptor);
    if let Some((_, object)) = descriptor.statistics_object()
        && let Some(described) = ctx.catalog.table_by_id(object.table)?
    {
        let own = (PG_STATISTIC_EXT, descriptor.id.0, 0);
        let schema = rows.schemas.get(&descriptor.schema).copied().unwrap_or_default();
        depends(rows, own, (oids::PG_NAMESPACE, schema, 0), 'n');
        let whole = object.columns.is_empty().then_some(0);
        for column in column_numbers(object, &described).into_iter().chain(whole) {
            depends(rows, own, (oids::PG_CLASS, described.id.0, i32::from(column)), 'a');
        }
    }
    for (site, text) in descriptor.definitions() {
        let Some(own) = owner_of(descriptor, site) else { continue };
        if !rows.may_have("classid", own.0) || !rows.may_have("objid", own.1) {
            continue;
        }
        for object in references(text) {
            let Some(found) = ctx.catalog.descriptor_by_id(object.descriptor)? else { continue };
            let on = match (object.routine, found.definition()) {
                (Some(oid), _) => (class_of_routines(&found), oid, 0),
                (None, Some(ObjectDefinition::Type(ty))) => (oids::PG_TYPE, ty.oid(), 0),
                (None, Some(ObjectDefinition::Collation(collation))) => {
                    (PG_COLLATION, collation.def.oid, 0)
                }
                (None, _) if matches!(site, Site::Body(_)) => (oids::PG_CLASS, found.id.0, 0),
                (None, _) => (oids::PG_TYPE, row_type(&found), 0),
            };
            depends(rows, own, on, 'n');
        }
        map_oid_constants(text, |ty, oid| {
            let class = match ty {
                SqlType::RegClass => oids::PG_CLASS,
                SqlType::RegType => oids::PG_TYPE,
                SqlType::RegConfig => PG_TS_CONFIG,
                SqlType::RegDictionary => PG_TS_DICT,
                SqlType::RegProc | SqlType::RegProcedure => oids::PG_PROC,
                _ => return None,
            };
            depends(rows, own, (class, oid, 0), 'n');
            None
        });
    }
    for name in descriptor
        .view()
        .into_iter()
        .flat_map(|view| &view.names)
        .filter(|name| name.needs_primary_key)
    {
        let grouped = ctx.catalog.table_by_id(name.table)?;
        if let Some(key) = grouped.as_ref().and_then(|grouped| grouped.primary_key()) {
            depends(
                rows,
                (oids::PG_REWRITE, rule_oid(descriptor), 0),
                (oids::PG_CONSTRAINT, key.oid, 0),
                'n',
            );
        }
    }
    Ok(())
}

/// Returns the catalog object that a definition belongs to, unless users cannot see it.
fn owner_of(descriptor: &Descriptor, site: Site) -> Option<ObjectAddress> {
    let (class, oid) = match site {
        Site::Default(at) | Site::Generated(at) => {
            match (&descriptor.columns()[at], descriptor.relation()?) {
                (column, table) if column.hidden => {
                    (oids::PG_CLASS, table.index_computing(column.id)?.oid)
                }
                (column, table) => (
                    oids::PG_ATTRDEF,
                    shown_default(column).map(|_| default_oid(table, column.id))?,
                ),
            }
        }
        Site::Check(at) => (oids::PG_CONSTRAINT, check_oid(descriptor.relation()?, at)),
        Site::Policy(at, _) => (PG_POLICY, descriptor.relation()?.row_security.policies[at].oid),
        Site::Trigger(at) => (PG_TRIGGER, descriptor.relation()?.triggers[at].oid),
        Site::RowFilter(at) => (PG_PUBLICATION_REL, descriptor.relation()?.publications[at].oid),
        Site::PartitionKey(_) => (oids::PG_CLASS, descriptor.id.0),
        Site::Statistics(_) => (PG_STATISTIC_EXT, descriptor.id.0),
        Site::View => (oids::PG_REWRITE, rule_oid(descriptor)),
        Site::DomainDefault => (oids::PG_TYPE, descriptor.id.0),
        Site::DomainCheck(at) => match descriptor.user_type()? {
            UserType::Domain(domain) => (oids::PG_CONSTRAINT, domain.get().checks[at].oid),
            _ => return None,
        },
        Site::Argument(at, _) | Site::Body(at) => (oids::PG_PROC, descriptor.routines()[at].oid),
    };
    Some((class, oid, 0))
}

fn structural_dependencies(rows: &mut Builder<'_>, descriptor: &Descriptor) {
    let schema = rows.schemas.get(&descriptor.schema).copied().unwrap_or_default();
    let schema: ObjectAddress = (oids::PG_NAMESPACE, schema, 0);
    if descriptor.is_routine_group() {
        return routine_dependencies(rows, descriptor, schema);
    }
    if let Some(ty) = descriptor.user_type() {
        return type_dependencies(rows, ty, schema);
    }
    let is_users = |oid: &u32| *oid >= FIRST_USER_OID;
    if let Some(cast) = descriptor.cast() {
        let own = (PG_CAST, descriptor.id.0, 0);
        for ty in cast.types.into_iter().filter(is_users) {
            depends(rows, own, (oids::PG_TYPE, ty, 0), 'n');
        }
        if let Some(function) = cast.function().map(|function| function.oid).filter(is_users) {
            depends(rows, own, (oids::PG_PROC, function, 0), 'n');
        }
    }
    if let Some((_, trigger)) = descriptor.event_trigger() {
        let function = (oids::PG_PROC, trigger.function.oid, 0);
        depends(rows, (PG_EVENT_TRIGGER, descriptor.id.0, 0), function, 'n');
    }
    if let Some((_, object)) = descriptor.search_object() {
        let own = (object.class(), descriptor.id.0, 0);
        depends(rows, own, schema, 'n');
        for dictionary in object.parts().into_iter().filter(is_users) {
            depends(rows, own, (PG_TS_DICT, dictionary, 0), 'n');
        }
    }
    for publication in descriptor.publications() {
        for published in &publication.schemas {
            let own = (PG_PUBLICATION_NAMESPACE, published.oid, 0);
            let schema = rows.schemas.get(&published.name).copied().unwrap_or_default();
            depends(rows, own, (PG_PUBLICATION, publication.oid, 0), 'a');
            depends(rows, own, (oids::PG_NAMESPACE, schema, 0), 'a');
        }
    }
    if let Some(extension) = installed_by(descriptor) {
        let own = (PG_EXTENSION, descriptor.id.0, 0);
        depends(rows, own, schema, 'n');
        for (class, oid) in members(extension) {
            depends(rows, (class, oid, 0), own, 'e');
        }
    }
    if let Some(table) = descriptor.relation() {
        relation_dependencies(rows, table, schema);
    }
}

fn relation_dependencies(rows: &mut Builder<'_>, table: &TableDescriptor, schema: ObjectAddress) {
    let relation: ObjectAddress = (oids::PG_CLASS, table.id.0, 0);
    depends(rows, relation, schema, 'n');
    if table.sequence().is_none() {
        depends(rows, (oids::PG_TYPE, row_type(table), 0), relation, 'i');
    }
    if let Some(owner) = table.sequence().and_then(|sequence| sequence.owner) {
        let column = (oids::PG_CLASS, owner.table.0, i32::from(owner.column.0));
        depends(rows, relation, column, if owner.identity { 'i' } else { 'a' });
    }
    if let Some(view) = table.view() {
        let rule: ObjectAddress = (oids::PG_REWRITE, rule_oid(table), 0);
        depends(rows, rule, relation, 'i');
        for name in &view.names {
            for column in &name.used {
                depends(rows, rule, (oids::PG_CLASS, name.table.0, i32::from(column.0)), 'n');
            }
            if name.used.is_empty() {
                depends(rows, rule, (oids::PG_CLASS, name.table.0, 0), 'n');
            }
        }
    }
    for column in table.columns.iter().filter(|column| !column.hidden) {
        let own: ObjectAddress = (oids::PG_CLASS, table.id.0, i32::from(column.id.0));
        depends_on_types(rows, own, [column.ty].into_iter());
    }
    for key in table.declared_foreign_keys() {
        let oid: ObjectAddress = (oids::PG_CONSTRAINT, key.oid, 0);
        for column in &key.columns {
            depends(rows, oid, (oids::PG_CLASS, table.id.0, i32::from(column.0)), 'a');
        }
        for column in &key.target_columns {
            depends(rows, oid, (oids::PG_CLASS, key.target.0, i32::from(column.0)), 'n');
        }
        depends(rows, oid, (oids::PG_CLASS, key.target_index, 0), 'n');
    }
    let column_of = |id: u16| (oids::PG_CLASS, table.id.0, i32::from(id));
    for column in
        table.columns.iter().filter(|column| !column.hidden && shown_default(column).is_some())
    {
        let kind = if column.generated.is_some() { 'i' } else { 'a' };
        depends(
            rows,
            (oids::PG_ATTRDEF, default_oid(table, column.id), 0),
            column_of(column.id.0),
            kind,
        );
    }
    for parent in &table.family.parents {
        let kind = if table.family.is_partition { 'a' } else { 'n' };
        depends(rows, relation, (oids::PG_CLASS, parent.0, 0), kind);
    }
    for (at, check) in table.checks.iter().enumerate() {
        let whole = check.columns.is_empty().then_some(0);
        for column in check.columns.iter().map(|id| id.0).chain(whole) {
            depends(rows, (oids::PG_CONSTRAINT, check_oid(table, at), 0), column_of(column), 'a');
        }
        for column in &check.columns {
            depends(rows, (oids::PG_CONSTRAINT, check_oid(table, at), 0), column_of(column.0), 'n');
        }
    }
    for index in named_indexes(table) {
        let class = if index.constraint { oids::PG_CONSTRAINT } else { oids::PG_CLASS };
        let own: ObjectAddress = (class, index.oid, 0);
        if index.constraint {
            depends(rows, (oids::PG_CLASS, index.oid, 0), own, 'i');
        }
        for id in index.declared().iter().map(|(id, _)| id).chain(&index.include) {
            let is_expression = table.index_computing(*id).is_some();
            depends(rows, own, if is_expression { relation } else { column_of(id.0) }, 'a');
        }
        if let Some(parent) = index.parent {
            depends(rows, own, (class, parent, 0), 'P');
        }
    }
    for policy in &table.row_security.policies {
        let own: ObjectAddress = (PG_POLICY, policy.oid, 0);
        depends(rows, own, relation, 'a');
        for name in policy.relations() {
            let whole = (name.used.is_empty() && name.table != table.id).then_some(0);
            for column in name.used.iter().map(|id| id.0).chain(whole) {
                depends(rows, own, (oids::PG_CLASS, name.table.0, i32::from(column)), 'n');
            }
        }
    }
    for entry in &table.publications {
        let own: ObjectAddress = (PG_PUBLICATION_REL, entry.oid, 0);
        depends(rows, own, (PG_PUBLICATION, entry.publication, 0), 'a');
        depends(rows, own, relation, 'a');
        for column in entry.filter_columns.iter().chain(&entry.columns) {
            depends(rows, own, column_of(column.0), 'n');
        }
    }
    for trigger in &table.triggers {
        depends(rows, (PG_TRIGGER, trigger.oid, 0), relation, 'a');
        depends(rows, (PG_TRIGGER, trigger.oid, 0), (oids::PG_PROC, trigger.function.oid, 0), 'n');
    }
}
