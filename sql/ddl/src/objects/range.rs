//! CREATE TYPE … AS RANGE, which creates a range type and its multirange.

use sql_catalog::descriptor::{Descriptor, ObjectDefinition, TableId};
use sql_catalog::function::ParamType;
use sql_parse::{Name, NewRange};
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{RangeType, SqlType, UserType};

use super::types::identity;
use crate::catalog::Catalog;
use crate::checks::names::Resolver;
use crate::errors::{type_exists, type_mismatch, undefined_object};
use crate::{lookup, names};

/// OIDs per range type: the range, the multirange, their arrays and their constructors
/// (`sql_planner::bind`).
const OIDS: u32 = 9;

/// Returns the default multirange name.
fn multirange_name(name: &str) -> String {
    match name.contains("range") {
        true => name.replacen("range", "multirange", 1),
        false => format!("{name}_multirange"),
    }
}

pub(super) async fn create_range(
    cx: &mut CatalogEditor<'_>,
    name: &Name,
    new: &NewRange,
) -> SqlResult<()> {
    let ParamType::Exact(subtype) =
        lookup::resolve(cx, |it| it.parameter_type(&new.subtype)).await?
    else {
        return Err(type_mismatch(format!("range subtype cannot be {}", new.subtype.ty.name())));
    };
    if !subtype.is_ordered() {
        let ty = subtype.name();
        let text =
            format!("data type {ty} has no default operator class for access method \"btree\"");
        return Err(undefined_object(text).hint(
            "You must specify an operator class for the range type or define a default operator class for the subtype.",
        ));
    }
    if let Some(difference) = &new.difference {
        lookup::resolve(cx, |it| check_difference(it, difference, subtype)).await?;
    }
    // Ranges compare their bounds without a type, and so by bytes.
    let locale = cx.open.catalog.locale();
    let mut subtype = subtype.with_typmod(-1);
    if locale.affects(subtype) {
        subtype = lookup::resolve(cx, |it| it.collated(subtype, new.collation.as_ref())).await?;
    }
    if locale.affects(subtype) {
        let what = format!("a range over {} under the locale \"{locale}\"", subtype.name());
        return Err(SqlError::unsupported(what).hint("Give a range of strings COLLATION = \"C\"."));
    }
    let schema = names::target_schema(cx, name).await?;
    if Catalog::of(cx).is_named(&schema, &name.name).await? {
        return Err(type_exists(&name.name));
    }
    let multirange = match &new.multirange {
        Some(given) => {
            if let Some(known) = SqlType::from_name(&given.name) {
                return Err(type_exists(&known.typname()));
            }
            given.clone()
        }
        None => {
            let schema = Some(schema.clone());
            Name { schema, name: multirange_name(&name.name), ..name.clone() }
        }
    };
    let other_schema = names::target_schema(cx, &multirange).await?;
    if Catalog::of(cx).is_named(&other_schema, &multirange.name).await? {
        let what = format!("Failed while creating a multirange type for type \"{}\".", name.name);
        return Err(type_exists(&multirange.name).detail(what).hint(
            "You can manually specify a multirange type name using the \"multirange_type_name\" attribute.",
        ));
    }
    let oid = Catalog::of(cx).allocate(OIDS).await?;
    let ty = RangeType {
        identity: identity(oid, &schema, &name.name),
        subtype,
        multirange: identity(oid + 2, &other_schema, &multirange.name),
    };
    let ty = ty.kept()?;
    for made in [UserType::Range(ty), UserType::Multirange(ty)] {
        let id = TableId(made.oid());
        let table =
            Descriptor::object(id, &made.schema(), &made.name(), ObjectDefinition::Type(made));
        Catalog::of(cx).create(table)?;
    }
    Ok(())
}

/// Fails with 42883 unless a matching `subtype_diff` function exists.
fn check_difference(resolver: &Resolver<'_>, name: &Name, subtype: SqlType) -> SqlResult<()> {
    let wanted = [ParamType::Exact(subtype).oid(); 2];
    if resolver.overloads(name)?.iter().any(|overload| overload.inputs == wanted) {
        return Ok(());
    }
    let ty = subtype.name();
    let text = format!("function {}({ty}, {ty}) does not exist", name.name);
    Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, text))
}
