//! Views of user-defined types, type usage and collations.

use sql_catalog::function::{EvalContext, ParamType};
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType, UserType};

use super::data_type::{collation_of, described, sizes_of};
use super::{named, relations, routines, yes};
use crate::relations::visible;
use crate::{Builder, all_types, text};

pub(super) fn domains(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for ty in all_types(ctx)? {
        let UserType::Domain(domain) = ty else { continue };
        let domain = domain.get();
        let default = domain.default.as_deref().map(|stored| ctx.catalog.shown_expression(stored));
        let own = vec![
            ("domain_default", default.transpose()?.map_or(Datum::Null, text)),
            ("dtd_identifier", text("1")),
        ];
        let mut name = named!("domain", ctx, ty.schema(), ty.name());
        let over = domain.over;
        // Here alone PostgreSQL 15 names an array by its elements.
        name.extend(over.element().map(|_| ("data_type", text(over.base().name()))));
        rows.add(
            &[name, own, described(ctx, over), sizes_of(over), collation_of(ctx, over)].concat(),
        );
    }
    Ok(())
}

pub(super) fn domain_checks(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for ty in all_types(ctx)? {
        let UserType::Domain(domain) = ty else { continue };
        for check in domain.get().checks.iter() {
            let mut values = named!("constraint", ctx, ty.schema(), check.name);
            values.extend(named!("domain", ctx, ty.schema(), ty.name()));
            values.extend([("is_deferrable", yes(false)), ("initially_deferred", yes(false))]);
            rows.add(&values);
        }
    }
    Ok(())
}

/// Adds composite types or their attributes.
pub(super) fn composites(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for ty in all_types(ctx)? {
        let UserType::Composite(composite) = ty else { continue };
        if rows.table.name == "user_defined_types" {
            let mut values = named!("user_defined_type", ctx, ty.schema(), ty.name());
            values.extend([
                ("user_defined_type_category", text("STRUCTURED")),
                ("is_instantiable", yes(true)),
            ]);
            rows.add(&values);
            continue;
        }
        for (field, number) in composite.get().fields.iter().zip(1..) {
            let mut values = named!("udt", ctx, ty.schema(), ty.name());
            values.extend([
                ("attribute_name", text(&*field.name)),
                ("ordinal_position", Datum::Int4(number)),
                (
                    "is_nullable",
                    yes(!matches!(field.ty, SqlType::Domain(domain) if domain.get().not_null)),
                ),
                ("dtd_identifier", text(number.to_string())),
                ("is_derived_reference_attribute", yes(false)),
            ]);
            let ty = field.ty;
            rows.add(&[values, described(ctx, ty), sizes_of(ty), collation_of(ctx, ty)].concat());
        }
    }
    Ok(())
}

/// Adds every use of a type or, for `element_types`, the element types of arrays.
pub(super) fn places(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    let tables = relations(rows, ctx)?;
    let functions = routines::all(rows, ctx)?;
    let mut add = |kind: &str, schema: &str, name: &str, number: usize, ty: ParamType| {
        let mut values = named!("object", ctx, schema, name);
        values.push(("object_type", text(kind)));
        match ty {
            _ if rows.table.name == "data_type_privileges" => {
                values.push(("dtd_identifier", text(number.to_string())));
            }
            ParamType::Exact(ty)
                if let (Some(element), false) =
                    (ty.element(), matches!(ty, SqlType::Domain(_))) =>
            {
                values.push(("collection_type_identifier", text(number.to_string())));
                values.push(("dtd_identifier", text(format!("a{number}"))));
                values.extend([described(ctx, element), collation_of(ctx, ty)].concat());
            }
            _ => return,
        }
        rows.add(&values);
    };
    for table in &tables {
        for column in visible(table) {
            add(
                "TABLE",
                &table.schema,
                &table.name,
                column.id.0.into(),
                ParamType::Exact(column.ty),
            );
        }
    }
    for ty in all_types(ctx)? {
        match ty {
            UserType::Domain(domain) => {
                add("DOMAIN", &ty.schema(), &ty.name(), 1, ParamType::Exact(domain.get().over))
            }
            UserType::Composite(composite) => {
                for (field, number) in composite.get().fields.iter().zip(1..) {
                    add(
                        "USER-DEFINED TYPE",
                        &ty.schema(),
                        &ty.name(),
                        number,
                        ParamType::Exact(field.ty),
                    );
                }
            }
            _ => {}
        }
    }
    for function in &functions {
        let result = function.result().map(|ty| (ty, 0));
        for (ty, number) in function.parameters.iter().map(|known| known.ty).zip(1..).chain(result)
        {
            add("ROUTINE", &function.schema, &function.specific_name(), number, ty);
        }
    }
    Ok(())
}

pub(super) fn collations(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for (def, _) in ctx.catalog.collations()? {
        let mut values = named!("collation", ctx, def.schema, def.name);
        values.extend([("pad_attribute", text("NO PAD")), ("character_set_name", text("UTF8"))]);
        rows.add(&values);
    }
    Ok(())
}
