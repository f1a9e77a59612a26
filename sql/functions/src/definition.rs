//! Catalog information functions: rule definitions, updatability and index properties.

mod publication;

use std::sync::Arc;

use sql_catalog::descriptor::method::IndexMethod;
use sql_catalog::descriptor::policy::restricts;
use sql_catalog::descriptor::publication::ReplicaIdentity;
use sql_catalog::descriptor::roles::role_of_name;
use sql_catalog::descriptor::subobject::Class;
use sql_catalog::descriptor::trigger::Event;
use sql_catalog::descriptor::{RelationKind, TableDescriptor, TableId};
use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;
use sql_values::types::{Datum, SqlType};

use super::signature::*;
use super::system::{index_of_oid, table_of_text};
use super::{EvalContext, Function};

fn tablespace_location(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(""))
}

/// Returns the view that owns a rule.
pub(super) fn view_of_rule(
    ctx: &EvalContext<'_>,
    oid: u32,
) -> SqlResult<Option<Arc<TableDescriptor>>> {
    Ok(ctx.catalog.subobject(Class::Rule, oid)?.and_then(|(view, _)| view.into_relation()))
}

fn rule_definition(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Some(view) = view_of_rule(ctx, oid(args, 0)?)? else { return Ok(Datum::Null) };
    let query = ctx.catalog.display_query(&view, false)?.unwrap_or_default();
    let view = format!("{}.{}", quoted_identifier(&view.schema), quoted_identifier(&view.name));
    Ok(Datum::text(format!(
        "CREATE RULE \"_RETURN\" AS\n    ON SELECT TO {view} DO INSTEAD {query}"
    )))
}

/// Returns the mask of supported writes: INSERT, UPDATE and DELETE are bits 3, 2 and 4.
fn changes(table: &TableDescriptor) -> i32 {
    match &table.kind {
        RelationKind::Table => 28,
        RelationKind::View(view) if view.updatable && !view.written.is_empty() => 28,
        RelationKind::View(view) if view.updatable => 16,
        _ => 0,
    }
}

/// Like [`changes`], for the writes that INSTEAD OF triggers handle.
fn triggered_changes(table: &TableDescriptor, with_triggers: bool) -> i32 {
    let bits = [(Event::Update, 4), (Event::Insert, 8), (Event::Delete, 16)].into_iter();
    bits.filter(|(event, _)| with_triggers && table.has_instead(*event)).map(|(_, bit)| bit).sum()
}

fn is_updatable(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let table = ctx.catalog.table_by_id(TableId(oid(args, 0)?))?;
    let with_triggers = boolean(args, 1)?;
    Ok(Datum::Int4(
        table.map_or(0, |table| changes(&table) | triggered_changes(&table, with_triggers)),
    ))
}

fn is_column_updatable(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let table = ctx.catalog.table_by_id(TableId(oid(args, 0)?))?;
    let column = int(args, 1)?;
    let is_written = |table: &TableDescriptor| match table.view() {
        Some(view) => view.written.iter().any(|id| i64::from(id.0) == column),
        None => column > 0,
    };
    // PostgreSQL requires both UPDATE and DELETE.
    let with_triggers = boolean(args, 2)? && column > 0;
    Ok(Datum::Bool(table.is_some_and(|table| {
        let automatic = changes(&table) & if is_written(&table) { 20 } else { 16 };
        (automatic | triggered_changes(&table, with_triggers)) & 20 == 20
    })))
}

/// Answers whether a method has a property, as PostgreSQL's method of that name does.
fn has_property(method: IndexMethod, property: &str) -> Option<bool> {
    use IndexMethod::{Bloom, Brin, Btree, Gin, Gist, Hash, Hnsw, Ivfflat, Spgist};
    Some(match property {
        "can_order" | "can_unique" | "orderable" | "search_array" => method == Btree,
        "can_multi_col" => matches!(method, Btree | Brin | Gin | Gist | Bloom),
        "can_exclude" | "index_scan" => !matches!(method, Brin | Gin | Bloom),
        "can_include" | "returnable" => matches!(method, Btree | Gist | Spgist),
        "clusterable" => matches!(method, Btree | Gist),
        "bitmap_scan" => !matches!(method, Hnsw | Ivfflat),
        "backward_scan" => matches!(method, Btree | Hash),
        "search_nulls" => matches!(method, Btree | Brin | Gist | Spgist),
        _ => return None,
    })
}

fn access_method_property(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let wanted = oid(args, 0)?;
    let property = text(args, 1)?.to_ascii_lowercase();
    let method = IndexMethod::ALL.into_iter().find(|method| method.oid() == wanted);
    let method = method.filter(|_| property.starts_with("can_"));
    Ok(method.and_then(|method| has_property(method, &property)).map_or(Datum::Null, Datum::Bool))
}

fn index_property(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Some((table, at)) = index_of_oid(ctx, oid(args, 0)?)? else { return Ok(Datum::Null) };
    let property = text(args, 1)?.to_ascii_lowercase();
    let is_of_index = property == "clusterable" || property.ends_with("_scan");
    let answer = has_property(table.indexes[at].method, &property).filter(|_| is_of_index);
    Ok(answer.map_or(Datum::Null, Datum::Bool))
}

fn index_column_property(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Some((table, at)) = index_of_oid(ctx, oid(args, 0)?)? else { return Ok(Datum::Null) };
    let index = &table.indexes[at];
    let number = int(args, 1)?;
    let property = text(args, 2)?.to_ascii_lowercase();
    let nth = usize::try_from(number - 1).ok();
    let descending = nth.and_then(|nth| index.declared().get(nth)).map(|(_, down)| *down);
    let nulls_first = nth.is_some_and(|nth| index.has_nulls_first(nth));
    let is_kept = nth.is_some_and(|nth| nth < index.declared().len() + index.include.len());
    Ok(match (property.as_str(), descending) {
        ("asc" | "desc" | "nulls_first" | "nulls_last", Some(_))
            if index.method != IndexMethod::Btree =>
        {
            Datum::Bool(false)
        }
        ("asc", Some(down)) => Datum::Bool(!down),
        ("desc", Some(down)) => Datum::Bool(down),
        ("nulls_first", Some(_)) => Datum::Bool(nulls_first),
        ("nulls_last", Some(_)) => Datum::Bool(!nulls_first),
        ("orderable" | "search_array" | "search_nulls" | "returnable", Some(_)) => {
            Datum::Bool(has_property(index.method, &property) == Some(true))
        }
        ("distance_orderable", Some(_)) => Datum::Bool(false),
        ("returnable", _) if is_kept => Datum::Bool(true),
        ("orderable" | "distance_orderable", None) if is_kept => Datum::Bool(false),
        _ => Datum::Null,
    })
}

fn replica_identity(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let table = ctx.catalog.table_by_id(TableId(oid(args, 0)?))?;
    let Some(table) = table else { return Ok(Datum::Null) };
    Ok(match table.identity() {
        ReplicaIdentity::Index(index) => Datum::Oid(index.oid),
        ReplicaIdentity::Nothing | ReplicaIdentity::Full => Datum::Null,
    })
}

fn row_security_active(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let table = match &args[0] {
        Datum::Text(name) => Some(table_of_text(ctx, name)?),
        _ => ctx.catalog.table_by_id(TableId(oid(args, 0)?))?,
    };
    let roles = ctx.catalog.roles();
    let role = role_of_name(roles, ctx.catalog.bootstrap_name(), ctx.catalog.user());
    let role = roles.zip(role).map(|(roles, role)| roles.authority(role));
    Ok(Datum::Bool(table.zip(role).is_some_and(|(table, role)| restricts(&table, &role))))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(636, "pg_indexam_has_property", &[OID, TEXT], BOOL, access_method_property).stable(),
    scalar(637, "pg_index_has_property", &[REGCLASS, TEXT], BOOL, index_property).stable(),
    scalar(638, "pg_index_column_has_property", &[REGCLASS, INT4, TEXT], BOOL, index_column_property).stable(),
    scalar(1573, "pg_get_ruledef", &[OID], TEXT, rule_definition).stable(),
    scalar(2504, "pg_get_ruledef", &[OID, BOOL], TEXT, rule_definition).stable(),
    scalar(3298, "row_security_active", &[OID], BOOL, row_security_active).stable(),
    scalar(3299, "row_security_active", &[TEXT], BOOL, row_security_active).stable(),
    scalar(3778, "pg_tablespace_location", &[OID], TEXT, tablespace_location).stable(),
    scalar(3842, "pg_relation_is_updatable", &[REGCLASS, BOOL], INT4, is_updatable).stable(),
    scalar(3843, "pg_column_is_updatable", &[REGCLASS, INT2, BOOL], BOOL, is_column_updatable).stable(),
    set(6119, "pg_get_publication_tables", &[TEXT_ARRAY], RECORD, publication::tables, &["relid", "attrs", "qual"]).columns(&[SqlType::Oid, SqlType::Int2Vector, SqlType::PgNodeTree]).variadic().stable(),
    scalar(6120, "pg_get_replica_identity_index", &[REGCLASS], REGCLASS, replica_identity).stable(),
];
