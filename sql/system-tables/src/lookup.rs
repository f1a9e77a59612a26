//! Finds the descriptors that a scan of a system table asks for by name or OID.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_catalog::descriptor::unscoped::NO_SCHEMA;
use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_catalog::function::EvalContext;
use sql_catalog::system::{is_virtual_schema, table_of_row_type};
use sql_values::error::SqlResult;
use sql_values::types::{CollationDef, Datum, MAX_NAME};

use super::{Builder, oids, user_objects};

type Descriptors = Vec<Descriptor>;

/// Returns at least the descriptors, of any kind, from which the wanted rows are made.
pub(super) fn descriptors(rows: &Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<Descriptors> {
    for (column, value) in &rows.wanted.equal {
        if let Some(mut found) = by_key(rows, column, value, ctx)? {
            found.sort_by_key(|table| table.id);
            found.dedup_by_key(|table| table.id);
            return Ok(found);
        }
    }
    let mut schemas = ctx.catalog.schemas();
    schemas.sort_by_key(|(schema, _)| !is_virtual_schema(schema));
    let mut all = Vec::new();
    for (schema, _) in schemas {
        all.extend(ctx.catalog.descriptors(&schema)?);
    }
    Ok(all)
}

/// Like [`descriptors`], but only relations.
pub(super) fn relations(
    rows: &Builder<'_>,
    ctx: &EvalContext<'_>,
) -> SqlResult<Vec<Arc<TableDescriptor>>> {
    Ok(descriptors(rows, ctx)?.into_iter().filter_map(Descriptor::into_relation).collect())
}

/// Returns at least the descriptors from which the wanted rows of `pg_depend` are made.
pub(super) fn dependents(rows: &Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<Descriptors> {
    if rows.wanted_oid("classid") == Some(oids::PG_CLASS)
        && let Some(oid) = rows.wanted_oid("refobjid")
        && let Some(table) = ctx.catalog.table_by_id(TableId(oid))?
        && !table.is_virtual()
    {
        return ctx.catalog.linked(table.id, &|other| {
            other.relation().is_some_and(|other| may_depend(other, table.id))
                && rows.schemas.contains_key(&other.schema)
        });
    }
    let mut all = ctx.catalog.descriptors(NO_SCHEMA)?;
    all.extend(user_objects(ctx)?);
    Ok(all)
}

/// Returns whether a relation or one of its indexes may depend on the relation `on`.
fn may_depend(table: &TableDescriptor, on: TableId) -> bool {
    table.id == on
        || table.sequence().and_then(|it| it.owner).is_some_and(|owner| owner.table == on)
        || table.family.parents.contains(&on)
        // The expression of an index or a partition key can name any relation.
        || table.is_partitioned()
        || table.columns.iter().any(|column| column.hidden && column.generated.is_some())
}

/// Returns at least the wanted collations, with their owners.
pub(super) fn collations(
    rows: &Builder<'_>,
    ctx: &EvalContext<'_>,
) -> SqlResult<Vec<(CollationDef, u32)>> {
    static BUILT_IN: LazyLock<BTreeMap<u32, CollationDef>> =
        LazyLock::new(|| CollationDef::built_in().map(|def| (def.oid, def)).collect());
    match rows.wanted.equal.iter().find(|(column, _)| column == "oid") {
        Some((_, Datum::Oid(0))) => Ok(Vec::new()),
        Some((_, Datum::Oid(oid))) if BUILT_IN.contains_key(oid) => {
            Ok(vec![(BUILT_IN[oid].clone(), BOOTSTRAP_ROLE)])
        }
        _ => ctx.catalog.collations(),
    }
}

/// Returns `None` if the value of this column does not identify descriptors.
fn by_key(
    rows: &Builder<'_>,
    column: &str,
    value: &Datum,
    ctx: &EvalContext<'_>,
) -> SqlResult<Option<Descriptors>> {
    let by_id = |id: u32| ctx.catalog.descriptor_by_id(TableId(id));
    let mut found: Descriptors = Vec::new();
    match (rows.table.name.as_str(), column, value) {
        // Zero means "none" in these columns, and many rows have it.
        (_, "conrelid" | "reltype" | "typrelid", Datum::Oid(0)) => return Ok(None),
        ("pg_type", "oid", Datum::Oid(oid)) | (_, "reltype", Datum::Oid(oid)) => {
            found.extend(by_id(table_of_row_type(*oid).map_or(*oid, |(table, _)| table))?);
            if found.is_empty() {
                // An array type has the OID after that of its element type.
                found.extend(by_id(oid.saturating_sub(1))?);
            }
        }
        ("pg_class", "oid", Datum::Oid(oid))
        | (_, "attrelid" | "indexrelid" | "inhrelid", Datum::Oid(oid)) => {
            found.extend(by_id(*oid)?);
            if found.is_empty() {
                found.extend(ctx.catalog.owner_of_oid(*oid)?);
            }
        }
        (
            _,
            "adrelid" | "indrelid" | "conrelid" | "tgrelid" | "partrelid" | "ev_class" | "typrelid"
            | "enumtypid" | "seqrelid",
            Datum::Oid(oid),
        ) => found.extend(by_id(*oid)?),
        // The name of an array type may have lost its last character, of up to four bytes.
        (_, "typname", Datum::Text(name)) if name.len() + 4 > MAX_NAME => return Ok(None),
        (
            _,
            "relname" | "tablename" | "indexname" | "table_name" | "typname",
            Datum::Text(name),
        ) => {
            let element = name.strip_prefix('_').filter(|_| column == "typname");
            for name in element.into_iter().chain([&**name]) {
                for schema in rows.schemas.keys() {
                    found.extend(ctx.catalog.owner_of_name(schema, name)?);
                }
            }
        }
        _ => return Ok(None),
    }
    found.retain(|table| rows.schemas.contains_key(&table.schema));
    Ok(Some(found))
}
