//! Functions that resolve and describe `pg_depend` object addresses (catalog oid, object oid,
//! column number).

use sql_catalog::descriptor::cast::PG_CAST;
use sql_catalog::descriptor::event_trigger::PG_EVENT_TRIGGER;
use sql_catalog::descriptor::operator::PG_OPERATOR;
use sql_catalog::descriptor::policy::PG_POLICY;
use sql_catalog::descriptor::publication::{
    PG_PUBLICATION, PG_PUBLICATION_NAMESPACE, PG_PUBLICATION_REL, Publication,
};
use sql_catalog::descriptor::statistics_object::PG_STATISTIC_EXT;
use sql_catalog::descriptor::subobject::Class;
use sql_catalog::descriptor::unscoped::NO_SCHEMA;
use sql_catalog::descriptor::{Descriptor, ObjectDefinition, ObjectKind, TableDescriptor, TableId};
use sql_catalog::system::{check_oid, default_oid, row_type, rule_oid, table_of_row_type};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::quoted_identifier;
use sql_values::types::{Datum, SqlType, UserType};

use super::definition::view_of_rule;
use super::naming::written_function;
use super::signature::*;
use super::system::{qualified, qualified_in, reg_missing, reg_name, reg_oid, relation};
use super::{EvalContext, Function, SetRows};

/// The OID of `pg_type`.
pub const TYPE: u32 = 1247;
/// The OID of `pg_proc`.
pub const PROC: u32 = 1255;
/// The OID of `pg_class`.
pub const CLASS: u32 = 1259;
const AUTHID: u32 = 1260;
/// The OID of `pg_attrdef`.
pub const ATTRDEF: u32 = 2604;
/// The OID of `pg_constraint`.
pub const CONSTRAINT: u32 = 2606;
/// The OID of `pg_namespace`.
pub const NAMESPACE: u32 = 2615;
const REWRITE: u32 = 2618;
/// The OID of `pg_trigger`.
pub const TRIGGERS: u32 = 2620;
const EXTENSION: u32 = 3079;
const COLLATION: u32 = 3456;

const DOMAIN_CHECK: &str = "domain constraint";

/// The object at an address.
pub struct Object {
    /// `table`, `table column`, `function`.
    pub kind: String,
    /// Parts of the qualified name, starting with the schema if there is one.
    pub names: Vec<String>,
    /// Argument types, for a function.
    pub arguments: Option<Vec<String>>,
    /// True if schema and name identify the object uniquely.
    pub has_name: bool,
    /// Machine-readable identity, independent of the search path.
    pub identity: String,
    /// Human-readable description.
    described: String,
}

fn joined(names: &[impl AsRef<str>]) -> String {
    names.iter().map(|name| quoted_identifier(name.as_ref())).collect::<Vec<_>>().join(".")
}

fn kind_of(kind: ObjectKind) -> String {
    kind.keyword().to_lowercase()
}

impl Object {
    fn named(kind: &str, names: &[&str], called: &str) -> Object {
        let identity = joined(names);
        let described = format!("{kind} {called}");
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        Object {
            kind: kind.to_owned(),
            names,
            arguments: None,
            has_name: true,
            identity,
            described,
        }
    }

    /// Describes a constraint, rule or trigger on a table.
    fn on(
        ctx: &EvalContext<'_>,
        table: &TableDescriptor,
        [kind, noun]: [&str; 2],
        name: &str,
    ) -> SqlResult<Object> {
        let names = [&table.schema, &table.name, name];
        let whole = qualified(ctx, table, &table.name)?;
        Ok(Object {
            has_name: false,
            identity: format!("{} on {}", quoted_identifier(name), joined(&names[..2])),
            described: format!("{noun} {name} on {} {whole}", kind_of(table.object_kind())),
            ..Object::named(kind, &names, "")
        })
    }

    /// Describes the membership of a table or a schema in a publication.
    fn published(kind: &str, names: &[&str], called: &str, publication: &str) -> Object {
        Object {
            has_name: false,
            identity: format!("{} in publication {publication}", joined(names)),
            described: format!("publication of {called} in publication {publication}"),
            arguments: Some(vec![publication.to_owned()]),
            ..Object::named(&format!("publication {kind}"), names, "")
        }
    }

    /// Returns the schema that the object or its table is in.
    pub fn schema(&self) -> Option<&str> {
        self.names.first().filter(|_| self.names.len() > 1).map(String::as_str)
    }

    /// Returns whether the object's own catalog has a schema for it.
    pub fn has_own_schema(&self) -> bool {
        let of_tables = ["rule", "trigger", "default value", "policy", "publication relation"];
        self.schema().is_some() && !of_tables.contains(&&*self.kind)
    }

    /// Returns the names that `pg_get_object_address` takes.
    pub fn address_names(&self) -> Vec<String> {
        match self.kind.as_str() {
            "type" => vec![self.identity.clone()],
            DOMAIN_CHECK => vec![joined(&self.names)],
            _ => self.names.clone(),
        }
    }

    fn column(ctx: &EvalContext<'_>, table: &TableDescriptor, name: &str) -> SqlResult<Object> {
        let kind = kind_of(table.object_kind());
        let whole = qualified(ctx, table, &table.name)?;
        let column =
            Object::named(&format!("{kind} column"), &[&table.schema, &table.name, name], "");
        Ok(Object { described: format!("column {name} of {kind} {whole}"), ..column })
    }
}

/// The parts of a table that have addresses of their own: catalog, oid, name.
fn parts(table: &TableDescriptor) -> impl Iterator<Item = (u32, u32, &str)> {
    let checks = table
        .checks
        .iter()
        .enumerate()
        .map(|(at, check)| (CONSTRAINT, check_oid(table, at), &check.name));
    let keys = table.declared_foreign_keys().map(|key| (CONSTRAINT, key.oid, &key.name));
    let indexes = table
        .indexes
        .iter()
        .filter(|index| index.constraint)
        .map(|index| (CONSTRAINT, index.oid, &index.name));
    let triggers = table.triggers.iter().map(|trigger| (TRIGGERS, trigger.oid, &trigger.name));
    let defaults = table.columns.iter().filter(|column| {
        !column.hidden && (column.default.is_some() || column.generated.is_some())
    });
    let defaults = defaults.map(|column| (ATTRDEF, default_oid(table, column.id), &column.name));
    let policies = table.row_security.policies.iter().map(|it| (PG_POLICY, it.oid, &it.name));
    let entries = table.publications.iter().map(|it| (PG_PUBLICATION_REL, it.oid, &table.name));
    let all = defaults.chain(checks).chain(keys).chain(indexes).chain(triggers);
    let all = all.chain(policies).chain(entries);
    let rule = table.view().into_iter().map(|_| (REWRITE, rule_oid(table), "_RETURN"));
    all.map(|(class, oid, name)| (class, oid, name.as_str())).chain(rule)
}

/// Returns the OIDs and names of a domain's checks.
pub fn domain_checks(descriptor: &Descriptor) -> Vec<(u32, String)> {
    let Some(UserType::Domain(domain)) = descriptor.user_type() else { return Vec::new() };
    domain.get().checks.iter().map(|check| (check.oid, check.name.to_string())).collect()
}

/// Returns the tables and domains that may own the object.
fn owners(ctx: &EvalContext<'_>, class: u32, oid: u32) -> SqlResult<Vec<Descriptor>> {
    if class == REWRITE {
        return Ok(view_of_rule(ctx, oid)?.iter().map(Descriptor::from).collect());
    }
    if matches!(class, CONSTRAINT | ATTRDEF) {
        let listed_in = if class == ATTRDEF { Class::Default } else { Class::Constraint };
        if let Some((owner, _)) = ctx.catalog.subobject(listed_in, oid)? {
            return Ok(vec![owner]);
        }
    }
    let schemas =
        ctx.catalog.schemas().into_iter().map(|(schema, _)| ctx.catalog.descriptors(&schema));
    Ok(schemas.collect::<SqlResult<Vec<_>>>()?.concat())
}

fn part(ctx: &EvalContext<'_>, class: u32, oid: u32) -> SqlResult<Option<Object>> {
    for owner in owners(ctx, class, oid)? {
        let check = domain_checks(&owner).into_iter().find(|it| (CONSTRAINT, it.0) == (class, oid));
        if let Some((_, name)) = check {
            let domain = Object::named(DOMAIN_CHECK, &[&owner.schema, &owner.name], "");
            return Ok(Some(Object {
                has_name: false,
                identity: format!("{} on {}", quoted_identifier(&name), domain.identity),
                described: format!("constraint {name}"),
                arguments: Some(vec![name]),
                ..domain
            }));
        }
        let Some(table) = owner.into_relation() else { continue };
        let Some((.., name)) = parts(&table).find(|part| (part.0, part.1) == (class, oid)) else {
            continue;
        };
        return Ok(Some(match class {
            CONSTRAINT => Object::on(ctx, &table, ["table constraint", "constraint"], name)?,
            REWRITE => Object::on(ctx, &table, ["rule"; 2], name)?,
            TRIGGERS => Object::on(ctx, &table, ["trigger"; 2], name)?,
            PG_POLICY => Object::on(ctx, &table, ["policy"; 2], name)?,
            PG_PUBLICATION_REL => {
                let entry = table.publications.iter().find(|entry| entry.oid == oid);
                let mut all = publications(ctx)?.into_iter();
                let found = all.find(|it| entry.is_some_and(|entry| entry.publication == it.oid));
                let Some(publication) = found else { return Ok(None) };
                let called = format!("table {}", qualified(ctx, &table, name)?);
                Object::published("relation", &[&table.schema, name], &called, &publication.name)
            }
            _ => {
                let column = Object::column(ctx, &table, name)?;
                let identity = format!("for {}", column.identity);
                let described = format!("default value for {}", column.described);
                Object {
                    kind: "default value".to_owned(),
                    has_name: false,
                    identity,
                    described,
                    ..column
                }
            }
        }));
    }
    Ok(None)
}

/// Returns a type's schema, its `pg_type` name and its fully qualified name.
fn type_names(ctx: &EvalContext<'_>, oid: u32) -> SqlResult<Option<[String; 3]>> {
    /// Type names that are SQL keywords and take no schema.
    const OF_SQL: [&str; 10] = [
        "bigint",
        "bit",
        "boolean",
        "character",
        "double",
        "integer",
        "interval",
        "numeric",
        "real",
        "smallint",
    ];
    if let Some(ty) = SqlType::from_oid(oid) {
        let name = ty.name();
        let word = name.split([' ', '[']).next().unwrap_or_default();
        let schema =
            if OF_SQL.contains(&word) || word.starts_with("time") { "" } else { "pg_catalog." };
        return Ok(Some(["pg_catalog".to_owned(), ty.typname(), format!("{schema}{name}")]));
    }
    // The array type of a user-defined type has the next oid.
    let places = table_of_row_type(oid)
        .map_or(vec![(oid, false), (oid.wrapping_sub(1), true)], |row| vec![row]);
    for (id, is_array) in places {
        if let Some(made) = ctx
            .catalog
            .descriptor_by_id(TableId(id))?
            .filter(|made| made.is_type() || table_of_row_type(oid).is_some())
        {
            let (before, behind) = if is_array { ("_", "[]") } else { ("", "") };
            return Ok(Some([
                made.schema.clone(),
                format!("{before}{}", made.name),
                joined(&[&made.schema, &made.name]) + behind,
            ]));
        }
    }
    Ok(None)
}

fn routine(ctx: &EvalContext<'_>, oid: u32) -> SqlResult<Option<Object>> {
    let (kind, schema, name, types): (_, _, _, Vec<u32>) =
        match (ctx.functions.function(oid), written_function(ctx, oid)?) {
            (Some(known), _) => (
                "function",
                "pg_catalog".to_owned(),
                known.name.to_string(),
                known.args.iter().map(|ty| ty.oid()).collect(),
            ),
            (None, Some((group, oid))) => {
                let Some(own) = group.routine(oid) else { return Ok(None) };
                let kind = if own.operator.is_some() {
                    "operator"
                } else if own.is_procedure {
                    "procedure"
                } else if own.aggregate.is_some() {
                    "aggregate"
                } else {
                    "function"
                };
                (
                    kind,
                    group.schema.clone(),
                    group.routine_name().to_owned(),
                    own.inputs().map(|input| input.ty.oid()).collect(),
                )
            }
            (None, None) => return Ok(None),
        };
    let mut arguments = Vec::new();
    for ty in types {
        let pseudo = || {
            Ok::<_, SqlError>(format!(
                "pg_catalog.{}",
                ctx.output(SqlType::RegType, &Datum::Oid(ty))?
            ))
        };
        arguments.push(type_names(ctx, ty)?.map_or_else(pseudo, |[.., full]| Ok(full))?);
    }
    let named = Object::named(kind, &[&schema, &name], "");
    if kind == "operator" {
        let sides =
            format!("{}{}", if arguments.len() == 1 { "NONE," } else { "" }, arguments.join(","));
        let called = reg_name(ctx, SqlType::RegOperator, oid)?.unwrap_or_default();
        return Ok(Some(Object {
            has_name: false,
            identity: format!("{}.{name}({sides})", quoted_identifier(&schema)),
            described: format!("operator {called}"),
            arguments: Some(arguments),
            ..named
        }));
    }
    Ok(Some(Object {
        has_name: false,
        identity: format!("{}({})", named.identity, arguments.join(",")),
        described: format!(
            "function {}",
            reg_name(ctx, SqlType::RegProcedure, oid)?.unwrap_or_default()
        ),
        arguments: Some(arguments),
        ..named
    }))
}

fn publications(ctx: &EvalContext<'_>) -> SqlResult<Vec<Publication>> {
    let all = ctx.catalog.descriptors(NO_SCHEMA)?;
    Ok(all.iter().flat_map(Descriptor::publications).cloned().collect())
}

/// Returns the catalog of an object that has a descriptor to itself and is no relation or type.
fn class_of(object: &Descriptor) -> Option<u32> {
    match object.definition()? {
        ObjectDefinition::Collation(_) => Some(COLLATION),
        ObjectDefinition::Extension(..) => Some(EXTENSION),
        ObjectDefinition::Cast(_) => Some(PG_CAST),
        ObjectDefinition::EventTrigger(_) => Some(PG_EVENT_TRIGGER),
        ObjectDefinition::TextSearch(object) => Some(object.class()),
        ObjectDefinition::Statistics(_) => Some(PG_STATISTIC_EXT),
        _ => None,
    }
}

/// Describes an object for which [`class_of`] has a catalog.
fn standalone(ctx: &EvalContext<'_>, object: &Descriptor) -> SqlResult<Object> {
    let kind = kind_of(object.object_kind());
    let name = object.routine_name();
    Ok(match object.definition() {
        Some(ObjectDefinition::Cast(cast)) => {
            let full = |oid| Ok(type_names(ctx, oid)?.map(|[.., full]| full).unwrap_or_default());
            let [source, target]: [SqlResult<String>; 2] = cast.types.map(full);
            let source = source?;
            let target = target?;
            Object {
                has_name: false,
                identity: format!("({source} AS {target})"),
                described: cast.label.clone(),
                arguments: Some(vec![target]),
                ..Object::named(&kind, &[&source], "")
            }
        }
        Some(ObjectDefinition::Extension(..) | ObjectDefinition::EventTrigger(_)) => {
            Object::named(&kind, &[name], name)
        }
        _ if ctx.catalog.search_path().contains(&object.schema) => {
            Object::named(&kind, &[&object.schema, name], &quoted_identifier(name))
        }
        _ => {
            Object::named(&kind, &[&object.schema, name], &joined(&[object.schema.as_str(), name]))
        }
    })
}

/// Lists the catalogs and OIDs of the objects that a descriptor holds, the main one first.
pub fn objects_in(descriptor: &Descriptor) -> Vec<(u32, u32)> {
    let mut all = Vec::from_iter(class_of(descriptor).map(|class| (class, descriptor.id.0)));
    if let Some(table) = descriptor.relation() {
        all.push((CLASS, table.id.0));
        if table.sequence().is_none() {
            all.extend([(TYPE, row_type(table)), (TYPE, row_type(table) | 1)]);
        }
        all.extend(parts(table).map(|(class, oid, _)| (class, oid)));
        let named = table.indexes.iter().filter(|index| !index.name.is_empty());
        all.extend(named.map(|index| (CLASS, index.oid)));
    }
    let types = descriptor.user_type().into_iter().flat_map(|ty| [ty.oid(), ty.array_oid()]);
    all.extend(types.map(|oid| (TYPE, oid)));
    all.extend(domain_checks(descriptor).into_iter().map(|(oid, _)| (CONSTRAINT, oid)));
    let class = if descriptor.is_operator_group() { PG_OPERATOR } else { PROC };
    all.extend(descriptor.routines().iter().map(|routine| (class, routine.oid)));
    for publication in descriptor.publications() {
        all.extend(publication.schemas.iter().map(|it| (PG_PUBLICATION_NAMESPACE, it.oid)));
        all.push((PG_PUBLICATION, publication.oid));
    }
    all
}

fn object(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Option<Object>> {
    object_at(ctx, oid(args, 0)?, oid(args, 1)?, int(args, 2)?)
}

/// Returns the object with a catalog, an OID and a column number.
pub fn object_at(
    ctx: &EvalContext<'_>,
    class: u32,
    oid: u32,
    number: i64,
) -> SqlResult<Option<Object>> {
    match class {
        CLASS => match relation(ctx, oid)? {
            None => Ok(None),
            Some((table, None)) if number != 0 => {
                let Some(table) = table.into_relation() else { return Ok(None) };
                let column = table
                    .columns
                    .iter()
                    .find(|column| i64::from(column.id.0) == number && !column.hidden);
                column.map(|column| Object::column(ctx, &table, &column.name)).transpose()
            }
            Some((table, index)) => {
                let (kind, name) = index
                    .map_or((kind_of(table.object_kind()), &table.name), |at| {
                        ("index".to_owned(), &table.indexes()[at].name)
                    });
                Ok(Some(Object::named(
                    &kind,
                    &[&table.schema, name],
                    &qualified_in(ctx, &table, table.is_type(), name)?,
                )))
            }
        },
        TYPE => {
            let Some([schema, name, identity]) = type_names(ctx, oid)? else { return Ok(None) };
            let called = ctx.output(SqlType::RegType, &Datum::Oid(oid))?;
            Ok(Some(Object { identity, ..Object::named("type", &[&schema, &name], &called) }))
        }
        PROC => Ok(routine(ctx, oid)?.filter(|found| found.kind != "operator")),
        PG_OPERATOR => Ok(routine(ctx, oid)?.filter(|found| found.kind == "operator")),
        PG_PUBLICATION => {
            let found = publications(ctx)?.into_iter().find(|it| it.oid == oid);
            Ok(found.map(|it| Object::named("publication", &[&it.name], &it.name)))
        }
        PG_PUBLICATION_NAMESPACE => Ok(publications(ctx)?.iter().find_map(|publication| {
            let schema = &publication.schemas.iter().find(|it| it.oid == oid)?.name;
            let called = format!("schema {schema}");
            Some(Object::published("namespace", &[schema], &called, &publication.name))
        })),
        NAMESPACE => {
            let found = ctx.catalog.schemas().into_iter().find(|(_, known)| *known == oid);
            Ok(found.map(|(name, _)| Object::named("schema", &[&name], &name)))
        }
        AUTHID => {
            let found = sql_catalog::descriptor::roles::name_of_role(
                ctx.catalog.roles(),
                ctx.catalog.bootstrap_name(),
                oid,
            );
            Ok(found.map(|name| Object::named("role", &[&name], &name)))
        }
        CONSTRAINT | REWRITE | TRIGGERS | ATTRDEF | PG_POLICY | PG_PUBLICATION_REL => {
            part(ctx, class, oid)
        }
        _ => {
            let found = ctx.catalog.descriptor_by_id(TableId(oid))?;
            let found = found.filter(|found| class_of(found) == Some(class));
            found.map(|found| standalone(ctx, &found)).transpose()
        }
    }
}

fn describe(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(object(ctx, args)?.map_or(Datum::Null, |object| Datum::text(object.described)))
}

fn one_row(row: Option<Vec<Datum>>, width: usize) -> SqlResult<SetRows> {
    Ok(Box::new(std::iter::once(Ok(row.unwrap_or_else(|| vec![Datum::Null; width])))))
}

fn identify(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    if args.iter().any(Datum::is_null) {
        return one_row(None, 4);
    }
    let row = |object: Object| {
        let shown = |at: usize| Datum::text(quoted_identifier(&object.names[at]));
        let is_in_schema = object.has_own_schema();
        let name = if object.has_name { shown(usize::from(is_in_schema)) } else { Datum::Null };
        let schema = if is_in_schema { shown(0) } else { Datum::Null };
        vec![Datum::text(object.kind), schema, name, Datum::text(object.identity)]
    };
    one_row(object(ctx, args)?.map(row), 4)
}

fn identify_as_address(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    if args.iter().any(Datum::is_null) {
        return one_row(None, 3);
    }
    let texts = |texts: Vec<String>| Datum::Array(texts.into_iter().map(Datum::text).collect());
    let row = |object: Object| {
        let names = object.address_names();
        vec![Datum::text(object.kind), texts(names), texts(object.arguments.unwrap_or_default())]
    };
    one_row(object(ctx, args)?.map(row), 3)
}

/// Resolves an object kind and name to an address.
fn address(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    if args.iter().any(Datum::is_null) {
        return one_row(None, 3);
    }
    let invalid = |text: String| SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text);
    let texts = |at| {
        let all = array(args, at)?;
        let texts = (0..all.len()).map(|at| text(all, at)).collect::<SqlResult<Vec<&str>>>();
        texts.map_err(|_| invalid("name or argument lists may not contain nulls".into()))
    };
    let kind = text(args, 0)?;
    let names = texts(1)?;
    let arguments = texts(2)?;
    let (last, whole) =
        names.split_last().ok_or_else(|| invalid("name list length must be at least 1".into()))?;
    let found = |ty, name: &str| reg_oid(ctx, ty, name)?.ok_or_else(|| reg_missing(ctx, ty, name));
    let table = || {
        let found = relation(ctx, found(SqlType::RegClass, &joined(whole))?)?;
        found
            .map(|(table, _)| table)
            .ok_or_else(|| SqlError::internal("resolved relation not found"))
    };
    let missing = |state, noun: &str| {
        SqlError::new(
            state,
            format!("{noun} \"{last}\" of relation \"{}\" does not exist", whole.join(".")),
        )
    };
    let of_table = |class| {
        let found = table()?.into_relation().and_then(|table| {
            parts(&table).find(|part| (part.0, part.2) == (class, *last)).map(|part| part.1)
        });
        found.map(|oid| (class, oid, 0)).ok_or_else(|| missing(SqlState::UNDEFINED_OBJECT, kind))
    };
    let (class, oid, number) = match kind {
        "table" | "index" | "sequence" | "view" | "materialized view" => {
            (CLASS, found(SqlType::RegClass, &joined(&names))?, 0)
        }
        "table column" => {
            let table = table()?;
            let column =
                table.columns().iter().find(|column| column.name == *last && !column.hidden);
            (
                CLASS,
                table.id.0,
                column.ok_or_else(|| missing(SqlState::UNDEFINED_COLUMN, "column"))?.id.0.into(),
            )
        }
        "type" => (TYPE, found(SqlType::RegType, last)?, 0),
        "function" | "procedure" | "aggregate" => (
            PROC,
            found(SqlType::RegProcedure, &format!("{}({})", joined(&names), arguments.join(",")))?,
            0,
        ),
        "schema" => (NAMESPACE, found(SqlType::RegNamespace, &joined(&names))?, 0),
        "role" => (AUTHID, found(SqlType::RegRole, &joined(&names))?, 0),
        "table constraint" => of_table(CONSTRAINT)?,
        "rule" => of_table(REWRITE)?,
        "trigger" => of_table(TRIGGERS)?,
        "default value" => of_table(ATTRDEF)?,
        _ => return Err(invalid(format!("unrecognized object type \"{kind}\""))),
    };
    let row = vec![Datum::Oid(class), Datum::Oid(oid), Datum::Int4(number)];
    if class == CLASS && object(ctx, &row)?.is_none_or(|object| object.kind != kind) {
        let article = if kind == "index" { "an" } else { "a" };
        return Err(SqlError::new(
            SqlState::WRONG_OBJECT_TYPE,
            format!("\"{last}\" is not {article} {kind}"),
        ));
    }
    one_row(Some(row), 3)
}

const TEXTS: SqlType = sql_values::types::TypeId::Text.array();

/// Functions with several output columns return a set of one row.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    set(3382, "pg_identify_object_as_address", &[OID, OID, INT4], RECORD, identify_as_address, &["type", "object_names", "object_args"])
        .columns(&[SqlType::Text, TEXTS, TEXTS]).stable().lenient(),
    scalar(3537, "pg_describe_object", &[OID, OID, INT4], TEXT, describe).stable(),
    set(3839, "pg_identify_object", &[OID, OID, INT4], RECORD, identify, &["type", "schema", "name", "identity"])
        .columns(&[SqlType::Text; 4]).stable().lenient(),
    set(3954, "pg_get_object_address", &[TEXT, TEXT_ARRAY, TEXT_ARRAY], RECORD, address, &["classid", "objid", "objsubid"])
        .columns(&[SqlType::Oid, SqlType::Oid, SqlType::Int4]).stable().lenient(),
];
