//! Functions about the session and the catalog.

use std::sync::Arc;

use sql_catalog::descriptor::definition::is_call;
use sql_catalog::descriptor::roles::name_of_role;
use sql_catalog::descriptor::{
    ColumnId, Descriptor, Header, IndexDescriptor, TableDescriptor, TableId,
};
use sql_catalog::function::ParamType;
use sql_catalog::{resolve, system};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::extension::Extension;
use sql_values::identifier::quoted_identifier;
use sql_values::types::{CollationDef, Datum, SqlType};

use super::io;
use super::naming::{routine_called, schema_oid, split_name, type_oid, written_function};
use super::signature::*;
use super::{EvalContext, Function, regs};

/// Finds what has an oid in `pg_class`, which includes composite types. For an index, returns its
/// table and its position.
pub(super) fn relation(
    ctx: &EvalContext<'_>,
    oid: u32,
) -> SqlResult<Option<(Descriptor, Option<usize>)>> {
    if let Some(found) = ctx.catalog.descriptor_by_id(TableId(oid))? {
        return Ok(Some((found, None)));
    }
    Ok(ctx.catalog.owner_of_oid(oid)?.and_then(|table| {
        let at = table.indexes().iter().position(|index| index.oid == oid)?;
        Some((table, Some(at)))
    }))
}

/// Finds an index by oid. Returns its table and its position.
pub(super) fn index_of_oid(
    ctx: &EvalContext<'_>,
    oid: u32,
) -> SqlResult<Option<(Arc<TableDescriptor>, usize)>> {
    Ok(relation(ctx, oid)?.and_then(|(table, at)| table.into_relation().zip(at)))
}

fn visible(ctx: &EvalContext<'_>, object: &Header, is_type: bool) -> SqlResult<bool> {
    let found = match is_type {
        true => resolve::class_owner(ctx.catalog, None, &object.name)?.map(|found| found.id),
        false => ctx.catalog.table(None, &object.name)?.map(|found| found.id),
    };
    Ok(found == Some(object.id))
}

fn index_is_visible(ctx: &EvalContext<'_>, index: &IndexDescriptor) -> SqlResult<bool> {
    Ok(resolve::class_oid(ctx.catalog, None, &index.name)? == Some(index.oid))
}

/// Returns the name of a table or of its index, with the schema if the table is not visible.
pub(super) fn qualified(
    ctx: &EvalContext<'_>,
    table: &TableDescriptor,
    name: &str,
) -> SqlResult<String> {
    qualified_in(ctx, table, false, name)
}

/// Like [`qualified`], for a table or a composite type.
pub(super) fn qualified_in(
    ctx: &EvalContext<'_>,
    object: &Header,
    is_type: bool,
    name: &str,
) -> SqlResult<String> {
    let name = quoted_identifier(name);
    if visible(ctx, object, is_type)? {
        return Ok(name);
    }
    Ok(format!("{}.{name}", quoted_identifier(&object.schema)))
}

/// Returns the display name of a `reg` value, or `None` for a numeric display or another type.
pub(super) fn reg_name(ctx: &EvalContext<'_>, ty: SqlType, oid: u32) -> SqlResult<Option<String>> {
    match ty {
        SqlType::RegClass => match relation(ctx, oid)? {
            Some((table, index)) => {
                let name = index.map_or(&table.name, |at| &table.indexes()[at].name);
                qualified_in(ctx, &table, table.is_type(), name).map(Some)
            }
            None => Ok(None),
        },
        SqlType::RegProc => {
            let name = ctx.functions.function(oid).map(|function| &*function.name);
            if let Some(name) = name.or_else(|| io::name_of(oid)) {
                // PostgreSQL schema-qualifies overloaded names.
                let schema =
                    if ctx.functions.functions(name).len() > 1 { "pg_catalog." } else { "" };
                return Ok(Some(format!("{schema}{name}")));
            }
            let Some((group, _)) = written_function(ctx, oid)? else { return Ok(None) };
            let name = group.routine_name();
            if functions_named(ctx, None, name)?.iter().all(|it| group.routine(*it).is_some()) {
                return routine_called(ctx, &group, oid).map(Some);
            }
            Ok(Some([&group.schema, name].map(quoted_identifier).join(".")))
        }
        SqlType::RegNamespace => {
            let known = ctx.catalog.schemas().into_iter().find(|(_, known)| *known == oid);
            Ok(known.map(|(name, _)| quoted_identifier(&name)))
        }
        SqlType::RegType => row_type_name(ctx, oid),
        ty if ty.is_named() => regs::name_of(ctx, ty, oid),
        ty if ty.is_search_object() => super::search_names::name_of(ctx.catalog, oid),
        _ => Ok(None),
    }
}

/// Returns the name of a polymorphic type, a user-defined type, an extension's type, a row type, or
/// an array of one.
fn row_type_name(ctx: &EvalContext<'_>, oid: u32) -> SqlResult<Option<String>> {
    if let Some(ty) = ParamType::with_oid(oid) {
        return Ok(Some(ty.name()));
    }
    if let Some(ty) = SqlType::from_oid(oid)
        && (ty.yields_to_users() || resolve::is_hidden_type(ctx.catalog, ty)?)
    {
        return ctx.catalog.type_called(ty).map(Some);
    }
    // A type's array type has the next oid.
    for (id, is_array) in [(oid, false), (oid.wrapping_sub(1), true)] {
        if let Some(found) = ctx.catalog.descriptor_by_id(TableId(id))?
            && let Some(ty) = found.user_type()
            && (!is_array || ty.array_oid() == oid)
        {
            let named = ctx.catalog.type_descriptor(None, &ty.name())?;
            let name = match named.is_some_and(|named| named.id == found.id) {
                true => quoted_identifier(&ty.name()),
                false => qualified_in_full(&found),
            };
            return Ok(Some(if is_array { name + "[]" } else { name }));
        }
    }
    let Some((table, is_array)) = system::table_of_row_type(oid) else { return Ok(None) };
    let Some(table) = ctx.catalog.table_by_id(TableId(table))? else { return Ok(None) };
    let name = match resolve::type_owner(ctx.catalog, None, &table.name)? {
        Some(first) if first.id == table.id => quoted_identifier(&table.name),
        _ => qualified_in_full(&table),
    };
    Ok(Some(if is_array { name + "[]" } else { name }))
}

/// Resolves a relation name. Fails with 42P01 if it does not exist.
pub(super) fn table_of_text(ctx: &EvalContext<'_>, text: &str) -> SqlResult<Arc<TableDescriptor>> {
    let (schema, name) = split_name(ctx, text)?;
    let found = ctx.catalog.table(schema.as_deref(), &name)?;
    found.ok_or_else(|| reg_missing(ctx, SqlType::RegClass, text))
}

/// A relation's name with its schema.
pub(super) fn qualified_in_full(table: &Header) -> String {
    format!("{}.{}", quoted_identifier(&table.schema), quoted_identifier(&table.name))
}

/// True if `reg` input is a numeric oid, or `-` for oid 0.
pub(super) fn is_number(text: &str) -> bool {
    let bare = text.trim();
    bare == "-" || (!bare.is_empty() && bare.bytes().all(|b| b.is_ascii_digit()))
}

/// Returns the error for a `reg` name that does not resolve.
pub(super) fn reg_missing(ctx: &EvalContext<'_>, ty: SqlType, text: &str) -> SqlError {
    let bare = text.trim();
    let are_words = [SqlType::RegProc, SqlType::RegClass, SqlType::RegType, SqlType::RegNamespace];
    if !are_words.contains(&ty) {
        return regs::missing(ctx, ty, bare);
    }
    if let Ok((Some(schema), _)) = split_name(ctx, bare)
        && schema_oid(ctx, &schema).is_none()
    {
        let message = format!("schema \"{schema}\" does not exist");
        return SqlError::new(SqlState::INVALID_SCHEMA_NAME, message);
    }
    if ty == SqlType::RegType {
        return match ctx.catalog.type_named(bare) {
            Err(error) => SqlError { position: None, ..error },
            Ok(_) => SqlError::internal("inconsistent type lookup"),
        };
    }
    let shown = match split_name(ctx, bare) {
        Ok((Some(schema), name)) => format!("{schema}.{name}"),
        Ok((None, name)) => name,
        Err(error) => return error,
    };
    let (state, what) = match ty {
        SqlType::RegProc => (SqlState::UNDEFINED_FUNCTION, "function"),
        SqlType::RegNamespace => (SqlState::INVALID_SCHEMA_NAME, "schema"),
        _ => (SqlState::UNDEFINED_TABLE, "relation"),
    };
    SqlError::new(state, format!("{what} \"{shown}\" does not exist"))
}

/// Returns the OIDs that a `regproc` name can mean.
fn functions_named(ctx: &EvalContext<'_>, schema: Option<&str>, name: &str) -> SqlResult<Vec<u32>> {
    let all = resolve::functions(ctx.catalog, ctx.functions, schema, name)?;
    Ok(all.iter().map(|overload| overload.oid).collect())
}

/// Resolves a `reg` name. Returns `None` if the text is numeric or the object is missing.
pub(super) fn reg_oid(ctx: &EvalContext<'_>, ty: SqlType, text: &str) -> SqlResult<Option<u32>> {
    if is_number(text) {
        return Ok(None);
    }
    let bare = text.trim();
    match ty {
        SqlType::RegClass => {
            let (schema, name) = split_name(ctx, bare)?;
            if let Some(schema) =
                schema.as_deref().filter(|schema| !ctx.catalog.may_use_schema(schema))
                && ctx.catalog.schemas().iter().any(|(known, _)| known == schema)
            {
                let text = format!("permission denied for schema {schema}");
                return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, text));
            }
            resolve::class_oid(ctx.catalog, schema.as_deref(), &name)
        }
        SqlType::RegProc => {
            let (schema, name) = split_name(ctx, bare)?;
            let mut oids = functions_named(ctx, schema.as_deref(), &name)?.into_iter();
            match (oids.next(), oids.next()) {
                (Some(only), None) => Ok(Some(only)),
                (Some(_), Some(_)) => Err(SqlError::new(
                    SqlState::AMBIGUOUS_FUNCTION,
                    format!("more than one function named \"{bare}\""),
                )),
                (None, _) => Ok(io::named(&name)),
            }
        }
        SqlType::RegNamespace => {
            let (None, name) = split_name(ctx, bare)? else {
                return Err(SqlError::new(SqlState::INVALID_NAME, "invalid name syntax"));
            };
            Ok(schema_oid(ctx, &name))
        }
        SqlType::RegType => type_oid(ctx, bare),
        ty if ty.is_named() => regs::oid_of(ctx, ty, bare),
        _ => Ok(None),
    }
}

fn version(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    let postgres = ctx.catalog.postgres_version().name();
    let meridian = env!("CARGO_PKG_VERSION");
    Ok(Datum::text(format!("PostgreSQL {postgres} (Meridian {meridian})")))
}

fn current_database(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(ctx.catalog.database()))
}

fn current_user(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(ctx.catalog.user()))
}

fn session_user(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(ctx.catalog.session_user()))
}

fn current_schema(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(searched_schemas(ctx, false).into_iter().next().map_or(Datum::Null, Datum::text))
}

/// Returns the schemas that `search_path` names and, if `implicit`, the others that are searched.
fn searched_schemas(ctx: &EvalContext<'_>, implicit: bool) -> Vec<String> {
    let setting = ctx.session.setting("search_path").unwrap_or_default();
    let named = sql_values::identifier::schemas_in_path(&setting);
    let is_named = |schema: &str| named.iter().any(|name| name == schema);
    let mut path = ctx.catalog.search_path();
    if !implicit {
        path.retain(|schema| {
            if system::is_temporary_schema(schema) {
                is_named("pg_temp") || is_named(schema)
            } else {
                schema != "pg_catalog" || is_named(schema)
            }
        });
    }
    path
}

/// The oid of the session's temporary schema, or zero.
fn my_temp_schema(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    let path = ctx.catalog.search_path();
    let own = path.iter().find(|schema| system::is_temporary_schema(schema));
    Ok(Datum::Oid(own.and_then(|own| schema_oid(ctx, own)).unwrap_or(0)))
}

fn is_other_temp_schema(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let oid = oid(args, 0)?;
    let known = ctx.catalog.schemas().into_iter().find(|(_, known)| *known == oid);
    let is_temporary = known.is_some_and(|(name, _)| system::is_temporary_schema(&name));
    Ok(Datum::Bool(is_temporary && my_temp_schema(ctx, &[])? != Datum::Oid(oid)))
}

/// The name of the client's encoding.
fn client_encoding(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(ctx.session.setting("client_encoding").map_or(Datum::Null, Datum::text))
}

fn current_schemas(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let shown = searched_schemas(ctx, boolean(args, 0)?);
    Ok(Datum::Array(shown.into_iter().map(Datum::text).collect()))
}

fn current_setting(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let name = text(args, 0)?;
    let missing_ok = args.len() > 1 && boolean(args, 1)?;
    ctx.session.check_may_read_setting(name)?;
    match ctx.session.setting(name) {
        Some(value) => Ok(Datum::text(value)),
        None if missing_ok => Ok(Datum::Null),
        None => Err(SqlError::new(
            SqlState::UNDEFINED_OBJECT,
            format!("unrecognized configuration parameter \"{name}\""),
        )),
    }
}

fn backend_pid(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(ctx.backend_pid))
}

fn table_is_visible(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    match relation(ctx, oid(args, 0)?)? {
        Some((table, None)) => visible(ctx, &table, table.is_type()).map(Datum::Bool),
        Some((table, Some(at))) => index_is_visible(ctx, &table.indexes()[at]).map(Datum::Bool),
        None => Ok(Datum::Null),
    }
}

pub(super) fn always_null(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Null)
}

pub(super) fn always_false(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(false))
}

fn type_is_visible(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let oid = oid(args, 0)?;
    if let Some(ty) = SqlType::from_oid(oid).filter(|ty| !ty.yields_to_users()) {
        return Ok(Datum::Bool(resolve::type_owner(ctx.catalog, None, &ty.typname())?.is_none()));
    }
    // A type is printed with its schema only if it is not visible.
    let name = row_type_name(ctx, oid)?;
    let is_bare = |name: String| !name.split('"').step_by(2).any(|bare| bare.contains('.'));
    Ok(name.map_or(Datum::Null, |name| Datum::Bool(is_bare(name))))
}

/// A function is visible if it is the first with its signature on the search path.
fn function_is_visible(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let oid = oid(args, 0)?;
    let written = written_function(ctx, oid)?;
    let name = match (&written, ctx.functions.function(oid)) {
        (Some((group, _)), _) => group.routine_name(),
        (None, Some(function)) => &*function.name,
        (None, None) => return Ok(Datum::Null),
    };
    let visible = resolve::functions(ctx.catalog, ctx.functions, None, name)?;
    Ok(Datum::Bool(visible.iter().any(|overload| overload.oid == oid)))
}

fn operator_is_visible(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let oid = oid(args, 0)?;
    if let Some((group, _)) = written_function(ctx, oid)?.filter(|it| it.0.is_operator_group()) {
        return Ok(Datum::Bool(ctx.catalog.search_path().contains(&group.schema)));
    }
    let exists = ctx.functions.all_operators().iter().any(|operator| operator.oid == oid);
    Ok(if exists { Datum::Bool(true) } else { Datum::Null })
}

fn collation_is_visible(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let oid = oid(args, 0)?;
    let found = match ctx.catalog.descriptor_by_id(TableId(oid))? {
        Some(made) => made.collation().map(|made| made.def.clone()),
        None => CollationDef::of_oid(oid).cloned(),
    };
    let Some(def) = found else { return Ok(Datum::Null) };
    let first = ctx.catalog.collation(None, &def.name)?;
    Ok(Datum::Bool(first.is_some_and(|(first, _)| first.def == def)))
}

/// Operator classes and families are always visible, since they exist only in `pg_catalog`.
fn class_is_visible(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(if oid(args, 0)? == 0 { Datum::Null } else { Datum::Bool(true) })
}

fn search_object_is_visible(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(super::search_names::is_visible(ctx.catalog, oid(args, 0)?)?
        .map_or(Datum::Null, Datum::Bool))
}

/// Tests whether a relation is a permanent user table, which a publication could include.
fn is_publishable(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(relation(ctx, oid(args, 0)?)?.map_or(Datum::Null, |(table, index)| {
        Datum::Bool(index.is_none() && table.relation().is_some_and(|it| it.is_publishable()))
    }))
}

fn format_type(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    if args.first().is_none_or(Datum::is_null) {
        return Ok(Datum::Null);
    }
    let oid = oid(args, 0)?;
    if oid == 0 {
        return Ok(Datum::text("-"));
    }
    let Some(ty) = SqlType::from_oid(oid) else {
        return Ok(Datum::text(row_type_name(ctx, oid)?.unwrap_or_else(|| "???".to_owned())));
    };
    let shown = |ty: SqlType| ctx.catalog.type_called(ty).map(Datum::text);
    let typmod = match args.get(1) {
        Some(Datum::Null) | None => return shown(ty),
        Some(_) => int4(args, 1)?,
    };
    // `character` without a length would mean `character(1)`.
    if ty == SqlType::Char(None) && typmod < 0 {
        return Ok(Datum::text("bpchar"));
    }
    // Likewise, `bit` would mean `bit(1)`.
    if ty == SqlType::Bit(None) && typmod < 0 {
        return Ok(Datum::text("\"bit\""));
    }
    let (scalar, brackets) = match ty {
        SqlType::Array(element) => (element.scalar(), "[]"),
        _ => (ty, ""),
    };
    // A type without modifiers prints the raw number, unless it has an SQL-standard name.
    let words = ["boolean", "smallint", "integer", "bigint", "real", "double precision"];
    if typmod >= 0 && scalar.def().modifier.is_none() && !words.contains(&&*scalar.name()) {
        return Ok(Datum::text(format!("{}({typmod}){brackets}", scalar.name())));
    }
    shown(ty.with_typmod(typmod))
}

/// Fails with 0A000 if a dump under version 15 asks for the expression of a virtual column.
///
/// `pg_dump` before 18 would write it as a DEFAULT, which does not restore. Under any application
/// name, `pg_dump` is the session that has emptied its search path and turned off synchronized scans.
fn check_dump_keeps(ctx: &EvalContext<'_>, table: &Descriptor, expr: &str) -> SqlResult<()> {
    let is = |name, value: &str| ctx.session.setting(name).is_some_and(|it| it == value);
    let mut columns = table.columns().iter().filter(|column| column.is_computed_on_read);
    if let Some(column) = columns.find(|column| column.generated.as_deref() == Some(expr))
        && ctx.catalog.postgres_version() == system::PostgresVersion::V15
        && is("synchronize_seqscans", "off")
        && is("search_path", "")
    {
        let column = &column.name;
        let table = &table.name;
        let text = format!(
            "cannot dump virtual column \"{column}\" of table \"{table}\" for PostgreSQL 15"
        );
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text)
            .hint("Use pg_dump 18 with PGOPTIONS='-c postgres_version=18'."));
    }
    Ok(())
}

/// Prints bound SQL with the names and settings of the session.
fn get_expr(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let text = text(args, 0)?;
    // A partition bound is not an expression.
    if text == "DEFAULT" || text.starts_with("FOR VALUES ") {
        return Ok(Datum::text(text));
    }
    let table = ctx.catalog.descriptor_by_id(TableId(oid(args, 1)?))?;
    if let Some(table) = &table {
        check_dump_keeps(ctx, table, text)?;
    }
    let pretty = args.get(2) == Some(&Datum::Bool(true));
    let printed = table.and_then(|table| {
        let print = |text: &str| ctx.catalog.printed(&table, text, pretty);
        // The key of an index or a partitioned table is a list of expressions.
        print(text).or_else(|| {
            let items: Option<Vec<String>> =
                regs::list_items(text).into_iter().map(print).collect();
            Some(items?.join(", "))
        })
    });
    printed.map_or_else(|| ctx.catalog.shown_expression(text), Ok).map(Datum::text)
}

pub(super) fn role_name(ctx: &EvalContext<'_>, oid: u32) -> String {
    let name = name_of_role(ctx.catalog.roles(), ctx.catalog.bootstrap_name(), oid);
    name.unwrap_or_else(|| format!("unknown (OID={oid})"))
}

fn get_userbyid(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(role_name(ctx, oid(args, 0)?)))
}

pub(super) fn column_name(table: &TableDescriptor, id: ColumnId) -> String {
    let found = table.position(id).and_then(|at| table.columns.get(at));
    found.map_or(String::new(), |column| quoted_identifier(&column.name))
}

/// Converts a stored expression to its display text.
type Show<'a> = &'a dyn Fn(&str) -> SqlResult<String>;

/// A part of an index's key: a column, or an expression.
fn key_part(table: &TableDescriptor, id: ColumnId, show: Show<'_>) -> SqlResult<String> {
    let column = table.position(id).map(|at| &table.columns[at]).filter(|column| column.hidden);
    let Some(expr) = column.and_then(|column| column.generated.as_deref()) else {
        return Ok(column_name(table, id));
    };
    let shown = show(expr)?;
    // A column with a collation needs no parentheses, nor does a call.
    if matches!(expr.split(' ').collect::<Vec<_>>()[..], [_, "COLLATE", _]) && !expr.contains('(') {
        return Ok(shown.trim_start_matches('(').trim_end_matches(')').to_owned());
    }
    Ok(if is_call(&shown) { shown } else { format!("({shown})") })
}

/// Formats the key of an index. `show` formats expressions.
pub(super) fn key_parts(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    show: Show<'_>,
) -> SqlResult<Vec<String>> {
    let part = |(at, (id, descending)): (usize, &(_, bool))| {
        let order = match (*descending, index.has_nulls_first(at)) {
            (false, false) => "",
            (false, true) => " NULLS FIRST",
            (true, false) => " DESC NULLS LAST",
            (true, true) => " DESC",
        };
        let class = index.class_clause(at).map_or(String::new(), |class| format!(" {class}"));
        Ok(format!("{}{class}{order}", key_part(table, *id, show)?))
    };
    index.declared().iter().enumerate().map(part).collect()
}

/// CREATE INDEX as PostgreSQL writes it.
pub fn index_definition(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    zone: Option<String>,
    show: Show<'_>,
) -> SqlResult<String> {
    let name = [&table.schema, &table.name].map(|part| quoted_identifier(part)).join(".");
    index_definition_on(&name, table, index, zone, show)
}

/// Like [`index_definition`], with the table's name as SQL.
fn index_definition_on(
    name: &str,
    table: &TableDescriptor,
    index: &IndexDescriptor,
    zone: Option<String>,
    show: Show<'_>,
) -> SqlResult<String> {
    let mut text = format!(
        "CREATE {}INDEX {} ON {}{name} USING {} ({})",
        if index.demands_unique() { "UNIQUE " } else { "" },
        quoted_identifier(&index.name),
        if table.is_partitioned() { "ONLY " } else { "" },
        index.method.name(),
        key_parts(table, index, show)?.join(", ")
    );
    if !index.include.is_empty() {
        let names: Vec<_> = index.include.iter().map(|id| column_name(table, *id)).collect();
        text.push_str(&format!(" INCLUDE ({})", names.join(", ")));
    }
    if index.nulls_equal {
        text.push_str(" NULLS NOT DISTINCT");
    }
    text.push_str(&with_clause(index, zone));
    if let Some(predicate) = table.predicate(index) {
        text.push_str(&format!(" WHERE {}", show(predicate)?));
    }
    Ok(text)
}

/// Prints the storage parameters of an index, if it has any.
pub(super) fn with_clause(index: &IndexDescriptor, zone: Option<String>) -> String {
    let options =
        index_options(index, zone).into_iter().map(|(name, value)| {
            match quoted_identifier(&value) == value {
                true => format!("{}={value}", quoted_identifier(&name)),
                false => format!("{}='{}'", quoted_identifier(&name), value.replace('\'', "''")),
            }
        });
    let options = options.collect::<Vec<_>>().join(", ");
    if options.is_empty() { options } else { format!(" WITH ({options})") }
}

/// Lists the storage parameters of an index, including its bucket count and zone configuration.
pub fn index_options(index: &IndexDescriptor, zone: Option<String>) -> Vec<(String, String)> {
    let buckets = (index.buckets > 0).then(|| ("bucket_count".into(), index.buckets.to_string()));
    index
        .options
        .iter()
        .cloned()
        .chain(buckets)
        .chain(zone.map(|zone| ("zone".into(), zone)))
        .collect()
}

fn get_indexdef(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Some((table, at)) = index_of_oid(ctx, oid(args, 0)?)? else { return Ok(Datum::Null) };
    let index = &table.indexes[at];
    let pretty = args.get(2) == Some(&Datum::Bool(true));
    let show = |text: &str| ctx.catalog.shown_over(&Descriptor::from(&table), text, pretty);
    if args.len() > 1 && int(args, 1)? != 0 {
        let nth = usize::try_from(int(args, 1)? - 1).ok();
        let mut columns = index.declared().iter().map(|(id, _)| id).chain(&index.include);
        let column = nth.and_then(|nth| columns.nth(nth));
        let part = column.map(|id| key_part(&table, *id, &show)).transpose()?;
        return Ok(Datum::text(part.unwrap_or_default()));
    }
    shown_index_definition(ctx, &table, index, pretty).map(Datum::text)
}

/// Like [`index_definition`], with names qualified as the search path requires.
pub fn shown_index_definition(
    ctx: &EvalContext<'_>,
    table: &TableDescriptor,
    index: &IndexDescriptor,
    pretty: bool,
) -> SqlResult<String> {
    let mut shown = index.clone();
    for (_, class) in &mut shown.classes {
        let extension = match class.split(' ').next() {
            Some("gin_trgm_ops" | "gist_trgm_ops") => Some(Extension::Trigram),
            Some("gist_hstore_ops") => Some(Extension::Hstore),
            Some("gin__int_ops" | "gist__int_ops" | "gist__intbig_ops") => {
                Some(Extension::IntArray)
            }
            Some("citext_pattern_ops") => Some(Extension::Citext),
            _ => index.method.is_vector().then_some(Extension::Vector),
        };
        *class = ctx.catalog.member_called(extension, class)?;
    }
    let zone = ctx.catalog.comment(index.oid, system::ZONE_LABEL);
    let show = |text: &str| ctx.catalog.shown_over(&Descriptor::from(table), text, pretty);
    match pretty {
        true => {
            let name = qualified(ctx, table, &table.name)?;
            index_definition_on(&name, table, &shown, zone, &show)
        }
        false => index_definition(table, &shown, zone, &show),
    }
}

fn to_regclass(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(reg_oid(ctx, SqlType::RegClass, text(args, 0)?)?.map_or(Datum::Null, Datum::Oid))
}

fn to_regproc(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    match reg_oid(ctx, SqlType::RegProc, text(args, 0)?) {
        Err(error) if error.state == SqlState::AMBIGUOUS_FUNCTION => Ok(Datum::Null),
        found => Ok(found?.map_or(Datum::Null, Datum::Oid)),
    }
}

fn to_regnamespace(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(reg_oid(ctx, SqlType::RegNamespace, text(args, 0)?)?.map_or(Datum::Null, Datum::Oid))
}

fn to_regtype(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(reg_oid(ctx, SqlType::RegType, text(args, 0)?)?.map_or(Datum::Null, Datum::Oid))
}

fn gen_random_uuid(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    let high = (ctx.random)().to_be_bytes();
    let low = (ctx.random)().to_be_bytes();
    let mut bytes = [0u8; 16];
    bytes[..8].copy_from_slice(&high);
    bytes[8..].copy_from_slice(&low);
    // RFC 9562: version 4, variant 1.
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    Ok(Datum::Uuid(bytes))
}

/// True if the second argument names a catalog whose objects belong to no database.
fn names_shared_catalog(args: &[Datum]) -> bool {
    matches!(args.get(1), Some(Datum::Text(catalog))
        if ["pg_authid", "pg_database", "pg_tablespace"].contains(&&**catalog))
}

fn obj_description(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    if names_shared_catalog(args) { Ok(Datum::Null) } else { description(ctx, args) }
}

fn shobj_description(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    if names_shared_catalog(args) { description(ctx, args) } else { Ok(Datum::Null) }
}

fn description(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let object = oid(args, 0)?;
    let at = |column: u16| ctx.catalog.comment(object, column);
    let comment = match args.get(1) {
        Some(Datum::Text(catalog)) if &**catalog == "pg_constraint" => at(system::KEY_COMMENT),
        Some(Datum::Text(catalog)) if &**catalog == "pg_largeobject" => {
            at(system::LARGE_OBJECT_COMMENT)
        }
        Some(Datum::Text(catalog)) => ctx
            .catalog
            .postgres_version()
            .table("pg_catalog", catalog)
            .and_then(|catalog| ctx.catalog.comment_in(catalog.id.0, object, 0)),
        Some(_) => None,
        None => at(0).or_else(|| at(system::KEY_COMMENT)),
    };
    Ok(comment.map_or(Datum::Null, Datum::text))
}

fn col_description(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    const PG_CLASS: u32 = 1_259;
    // The highest numbers hold other things than comments on columns.
    let column = i16::try_from(int4(args, 1)?).ok().and_then(|column| u16::try_from(column).ok());
    let object = oid(args, 0)?;
    let comment = column.and_then(|column| ctx.catalog.comment_in(PG_CLASS, object, column));
    Ok(comment.map_or(Datum::Null, Datum::text))
}

/// Functions about session and catalog, by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(89, "version", &[], TEXT, version).stable(),
    scalar(710, "getpgusername", &[], NAME, current_user).stable(),
    scalar(745, "current_user", &[], NAME, current_user).stable(),
    scalar(746, "session_user", &[], NAME, session_user).stable(),
    scalar(810, "pg_client_encoding", &[], NAME, client_encoding).stable(),
    scalar(861, "current_database", &[], NAME, current_database).stable(),
    scalar(1081, "format_type", &[OID, INT4], TEXT, format_type).stable().lenient(),
    scalar(1215, "obj_description", &[OID, NAME], TEXT, obj_description).stable(),
    scalar(1216, "col_description", &[OID, INT4], TEXT, col_description).stable(),
    scalar(1348, "obj_description", &[OID], TEXT, obj_description).stable(),
    scalar(1402, "current_schema", &[], NAME, current_schema).stable(),
    scalar(1403, "current_schemas", &[BOOL], NAME_ARRAY, current_schemas).stable(),
    scalar(1642, "pg_get_userbyid", &[OID], NAME, get_userbyid).stable(),
    scalar(1643, "pg_get_indexdef", &[OID], TEXT, get_indexdef).stable(),
    scalar(1716, "pg_get_expr", &[PG_NODE_TREE, OID], TEXT, get_expr).stable(),
    scalar(1993, "shobj_description", &[OID, NAME], TEXT, shobj_description).stable(),
    scalar(2026, "pg_backend_pid", &[], INT4, backend_pid).stable(),
    scalar(2077, "current_setting", &[TEXT], TEXT, current_setting).stable(),
    scalar(2079, "pg_table_is_visible", &[OID], BOOL, table_is_visible).stable(),
    scalar(2080, "pg_type_is_visible", &[OID], BOOL, type_is_visible).stable(),
    scalar(2081, "pg_function_is_visible", &[OID], BOOL, function_is_visible).stable(),
    scalar(2082, "pg_operator_is_visible", &[OID], BOOL, operator_is_visible).stable(),
    scalar(2083, "pg_opclass_is_visible", &[OID], BOOL, class_is_visible).stable(),
    scalar(2093, "pg_conversion_is_visible", &[OID], BOOL, always_null).stable(),
    scalar(2507, "pg_get_indexdef", &[OID, INT4, BOOL], TEXT, get_indexdef).stable(),
    scalar(2509, "pg_get_expr", &[PG_NODE_TREE, OID, BOOL], TEXT, get_expr).stable(),
    scalar(2854, "pg_my_temp_schema", &[], OID, my_temp_schema).stable(),
    scalar(2855, "pg_is_other_temp_schema", &[OID], BOOL, is_other_temp_schema).stable(),
    scalar(3294, "current_setting", &[TEXT, BOOL], TEXT, current_setting).stable(),
    scalar(3432, "gen_random_uuid", &[], UUID, gen_random_uuid).volatile(),
    scalar(3493, "to_regtype", &[TEXT], REGTYPE, to_regtype).stable(),
    scalar(3494, "to_regproc", &[TEXT], REGPROC, to_regproc).stable(),
    scalar(3495, "to_regclass", &[TEXT], REGCLASS, to_regclass).stable(),
    scalar(3756, "pg_ts_parser_is_visible", &[OID], BOOL, search_object_is_visible).stable(),
    scalar(3757, "pg_ts_dict_is_visible", &[OID], BOOL, search_object_is_visible).stable(),
    scalar(3758, "pg_ts_config_is_visible", &[OID], BOOL, search_object_is_visible).stable(),
    scalar(3768, "pg_ts_template_is_visible", &[OID], BOOL, search_object_is_visible).stable(),
    scalar(3810, "pg_is_in_recovery", &[], BOOL, always_false).volatile(),
    scalar(3815, "pg_collation_is_visible", &[OID], BOOL, collation_is_visible).stable(),
    scalar(3829, "pg_opfamily_is_visible", &[OID], BOOL, class_is_visible).stable(),
    scalar(4086, "to_regnamespace", &[TEXT], REGNAMESPACE, to_regnamespace).stable(),
    scalar(6121, "pg_relation_is_publishable", &[REGCLASS], BOOL, is_publishable).stable(),
];
