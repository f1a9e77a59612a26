//! CREATE TYPE … AS RANGE, which creates a range type and its multirange.

use std::borrow::Cow;

use sql_catalog::descriptor::{DescriptorKind, TableDescriptor, TableId};
use sql_catalog::function::ParamType;
use sql_parse::{Name, NewRange};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Identity, RangeType, SqlType, UserType};

use crate::changer::SchemaChanger;
use crate::errors::type_exists;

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
    changer: &mut SchemaChanger<'_>,
    name: &Name,
    new: &NewRange,
) -> SqlResult<()> {
    let ParamType::Exact(subtype) = changer.parameter_type(&new.subtype).await? else {
        let text = format!("range subtype cannot be {}", new.subtype.ty.name());
        return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text));
    };
    if !subtype.is_ordered() {
        let ty = subtype.name();
        let text =
            format!("data type {ty} has no default operator class for access method \"btree\"");
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, text).hint(
            "You must specify an operator class for the range type or define a default operator class for the subtype.",
        ));
    }
    if let Some(difference) = &new.difference {
        check_difference(changer, difference, subtype).await?;
    }
    let schema = changer.target_schema(name).await?;
    if changer.is_named(&schema, &name.name).await? {
        return Err(type_exists(&name.name));
    }
    let multirange = match &new.multirange {
        Some(said) => {
            if let Some(known) = SqlType::from_name(&said.name) {
                return Err(type_exists(&known.typname()));
            }
            said.clone()
        }
        None => {
            let schema = Some(schema.clone());
            Name { schema, name: multirange_name(&name.name), ..name.clone() }
        }
    };
    let other_schema = changer.target_schema(&multirange).await?;
    if changer.is_named(&other_schema, &multirange.name).await? {
        let what = format!("Failed while creating a multirange type for type \"{}\".", name.name);
        return Err(type_exists(&multirange.name).detail(what).hint(
            "You can manually specify a multirange type name using the \"multirange_type_name\" attribute.",
        ));
    }
    let oid = changer.allocate(OIDS).await?;
    let identity = |oid, schema: &str, name: &str| Identity {
        oid,
        array_oid: oid + 1,
        schema: Cow::Owned(schema.to_owned()),
        name: Cow::Owned(name.to_owned()),
    };
    let ty = RangeType {
        identity: identity(oid, &schema, &name.name),
        subtype: subtype.with_typmod(-1),
        multirange: identity(oid + 2, &other_schema, &multirange.name),
    };
    let ty = ty.kept()?;
    for made in [UserType::Range(ty), UserType::Multirange(ty)] {
        let id = TableId(made.oid());
        let table =
            TableDescriptor::new(id, &made.schema(), &made.name(), DescriptorKind::Type(made));
        changer.cx.open.catalog.create(&mut changer.cx.open.txn, table)?;
    }
    Ok(())
}

/// Fails with 42883 unless a matching `subtype_diff` function exists.
async fn check_difference(
    changer: &mut SchemaChanger<'_>,
    name: &Name,
    subtype: SqlType,
) -> SqlResult<()> {
    let wanted = [ParamType::Exact(subtype); 2];
    let known = sql_functions::registry().functions(&name.name);
    let mut is_there = known.iter().any(|function| function.args == wanted);
    for schema in changer.cx.session.settings.present().schemas_of(name) {
        if let Some(group) = changer.group(&schema, &name.name).await? {
            let mut own = group.routines().iter();
            is_there |= own.any(|own| own.inputs().map(|input| input.ty).eq(wanted));
        }
    }
    if is_there {
        return Ok(());
    }
    let ty = subtype.name();
    let text = format!("function {}({ty}, {ty}) does not exist", name.name);
    Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, text))
}
