//! Type description columns shared by several views.

use sql_catalog::function::{EvalContext, ParamType};
use sql_functions::Sizes;
use sql_values::types::{DEFAULT_COLLATION, Datum, SqlType, UserType};

use super::{Values, named};
use crate::text;

/// Returns `data_type` and the type's name under each column prefix that the views use.
pub(super) fn described(ctx: &EvalContext<'_>, ty: SqlType) -> Values {
    let ty = ty.uncollated();
    let made = UserType::of(ty.element().filter(|_| matches!(ty, SqlType::Array(_))).unwrap_or(ty));
    let kind = match ty {
        SqlType::Array(_) | SqlType::Int2Vector | SqlType::OidVector => "ARRAY".into(),
        _ if made.is_some() || ty.extension().is_some() => "USER-DEFINED".into(),
        _ => ty.base().name(),
    };
    let installation = ty.extension().and_then(|own| ctx.catalog.installed(own).ok().flatten());
    let schema = installation.as_ref().map_or("pg_catalog", |found| found.schema.as_str());
    let schema = made.map_or_else(|| schema.to_owned(), UserType::schema);
    described_as(ctx, &kind, &schema, &ty.typname())
}

/// Describes a parameter or result type.
pub(super) fn described_param(ctx: &EvalContext<'_>, ty: ParamType) -> Values {
    match ty {
        ParamType::Exact(ty) => described(ctx, ty),
        any => described_as(ctx, &any.name(), "pg_catalog", any.name().trim_matches('"')),
    }
}

fn described_as(ctx: &EvalContext<'_>, kind: &str, schema: &str, name: &str) -> Values {
    let kind = vec![("data_type", text(kind))];
    let names = [
        named!("udt", ctx, schema, name),
        named!("type_udt", ctx, schema, name),
        named!("attribute_udt", ctx, schema, name),
    ];
    [kind, names.concat()].concat()
}

pub(super) fn sizes_of(ty: SqlType) -> Values {
    let sizes = Sizes::of(ty);
    let number = |value: Option<i32>| value.map_or(Datum::Null, Datum::Int4);
    vec![
        ("character_maximum_length", number(sizes.characters)),
        ("character_octet_length", number(sizes.octets)),
        ("numeric_precision", number(sizes.precision)),
        ("numeric_precision_radix", number(sizes.radix)),
        ("numeric_scale", number(sizes.scale)),
        ("datetime_precision", number(sizes.seconds)),
        ("interval_type", sizes.fields.map_or(Datum::Null, text)),
    ]
}

pub(super) fn collation_of(ctx: &EvalContext<'_>, ty: SqlType) -> Values {
    let found = ty.collation().filter(|known| known.def.oid != DEFAULT_COLLATION);
    found
        .map(|known| named!("collation", ctx, known.def.schema, known.def.name))
        .unwrap_or_default()
}
