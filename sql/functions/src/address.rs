//! Functions that resolve and describe `pg_depend` object addresses (catalog oid, object oid,
//! column number).

use std::sync::Arc;

use sql_catalog::descriptor::subobject::Class;
use sql_catalog::descriptor::{Descriptor, ObjectKind, TableDescriptor, TableId};
use sql_catalog::system::{check_oid, default_oid, rule_oid, table_of_row_type};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::quoted_identifier;
use sql_values::types::{Datum, SqlType};

use super::definition::view_of_rule;
use super::naming::written_function;
use super::signature::*;
use super::system::{qualified, qualified_in, reg_missing, reg_name, reg_oid, relation};
use super::{EvalContext, Function, SetRows};

/// The oids of catalogs.
const TYPE: u32 = 1247;
const PROC: u32 = 1255;
const CLASS: u32 = 1259;
const AUTHID: u32 = 1260;
const ATTRDEF: u32 = 2604;
const CONSTRAINT: u32 = 2606;
const NAMESPACE: u32 = 2615;
const REWRITE: u32 = 2618;
const TRIGGERS: u32 = 2620;

/// The object at an address.
struct Object {
    /// `table`, `table column`, `function`.
    kind: String,
    /// Parts of the qualified name, starting with the schema if there is one.
    names: Vec<String>,
    /// Argument types, for a function.
    arguments: Option<Vec<String>>,
    /// True if schema and name identify the object uniquely.
    has_name: bool,
    /// Machine-readable identity, independent of the search path.
    identity: String,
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
        let (identity, described) = (joined(names), format!("{kind} {called}"));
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
        let (names, whole) =
            ([&table.schema, &table.name, name], qualified(ctx, table, &table.name)?);
        Ok(Object {
            has_name: false,
            identity: format!("{} on {}", quoted_identifier(name), joined(&names[..2])),
            described: format!("{noun} {name} on {} {whole}", kind_of(table.object_kind())),
            ..Object::named(kind, &names, "")
        })
    }

    fn column(ctx: &EvalContext<'_>, table: &TableDescriptor, name: &str) -> SqlResult<Object> {
        let (kind, whole) = (kind_of(table.object_kind()), qualified(ctx, table, &table.name)?);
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
    let all = checks.chain(keys).chain(indexes).chain(triggers).chain(defaults);
    let rule = table.view().into_iter().map(|_| (REWRITE, rule_oid(table), "_RETURN"));
    all.map(|(class, oid, name)| (class, oid, name.as_str())).chain(rule)
}

/// Returns the tables that may own the object.
fn owners(ctx: &EvalContext<'_>, class: u32, oid: u32) -> SqlResult<Vec<Arc<TableDescriptor>>> {
    if class == REWRITE {
        return Ok(view_of_rule(ctx, oid)?.into_iter().collect());
    }
    if matches!(class, CONSTRAINT | ATTRDEF) {
        let listed_in = if class == ATTRDEF { Class::Default } else { Class::Constraint };
        if let Some((owner, _)) = ctx.catalog.subobject(listed_in, oid)? {
            return Ok(owner.into_relation().into_iter().collect());
        }
    }
    let schemas =
        ctx.catalog.schemas().into_iter().map(|(schema, _)| ctx.catalog.descriptors(&schema));
    let all = schemas.collect::<SqlResult<Vec<_>>>()?.into_iter().flatten();
    Ok(all.filter_map(Descriptor::into_relation).collect())
}

fn part(ctx: &EvalContext<'_>, class: u32, oid: u32) -> SqlResult<Option<Object>> {
    for table in owners(ctx, class, oid)? {
        let Some((.., name)) = parts(&table).find(|part| (part.0, part.1) == (class, oid)) else {
            continue;
        };
        return Ok(Some(match class {
            CONSTRAINT => Object::on(ctx, &table, ["table constraint", "constraint"], name)?,
            REWRITE => Object::on(ctx, &table, ["rule"; 2], name)?,
            TRIGGERS => Object::on(ctx, &table, ["trigger"; 2], name)?,
            _ => {
                let column = Object::column(ctx, &table, name)?;
                let (identity, described) = (
                    format!("for {}", column.identity),
                    format!("default value for {}", column.described),
                );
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
                let kind = if own.is_procedure {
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

fn object(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Option<Object>> {
    let (class, oid, number) = (oid(args, 0)?, oid(args, 1)?, int(args, 2)?);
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
        PROC => routine(ctx, oid),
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
        CONSTRAINT | REWRITE | TRIGGERS | ATTRDEF => part(ctx, class, oid),
        _ => Ok(None),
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
        let is_in_schema = object.names.len() > 1
            && !["rule", "trigger", "default value"].contains(&&*object.kind);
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
        let names = if object.kind == "type" { vec![object.identity] } else { object.names };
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
    let (kind, names, arguments) = (text(args, 0)?, texts(1)?, texts(2)?);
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
