//! Functions that describe extended statistics objects.

use std::sync::Arc;

use sql_catalog::descriptor::definition::is_call;
use sql_catalog::descriptor::statistics_object::{KINDS, StatisticsObject};
use sql_catalog::descriptor::{Descriptor, Header, TableDescriptor, TableId};
use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;
use sql_values::types::Datum;

use super::signature::{BOOL, OID, TEXT, TEXT_ARRAY, oid, scalar};
use super::system::qualified;
use super::{EvalContext, Function};

/// A statistics object with its table.
struct Found<'f> {
    descriptor: &'f Header,
    name: &'f str,
    object: &'f StatisticsObject,
    table: &'f Arc<TableDescriptor>,
}

impl Found<'_> {
    fn expressions(&self, ctx: &EvalContext<'_>) -> SqlResult<Vec<String>> {
        let texts = self.object.expressions.iter();
        texts
            .map(|text| ctx.catalog.shown_over(&Descriptor::from(self.table), text, false))
            .collect()
    }

    /// Prints the list after ON.
    fn parts(&self, ctx: &EvalContext<'_>) -> SqlResult<String> {
        let mut parts: Vec<_> =
            self.object.columns.iter().map(|it| quoted_identifier(it)).collect();
        for text in &self.object.expressions {
            let shown = ctx.catalog.shown_over(&Descriptor::from(self.table), text, true)?;
            parts.push(if is_call(&shown) { shown } else { format!("({shown})") });
        }
        Ok(parts.join(", "))
    }
}

/// Describes the object whose OID is the first argument, or returns NULL if there is none.
fn describe(
    ctx: &EvalContext<'_>,
    args: &[Datum],
    show: impl FnOnce(Found<'_>) -> SqlResult<Datum>,
) -> SqlResult<Datum> {
    if let Some(descriptor) = ctx.catalog.descriptor_by_id(TableId(oid(args, 0)?))?
        && let Some((name, object)) = descriptor.statistics_object()
        && let Some(table) = ctx.catalog.table_by_id(object.table)?
    {
        return show(Found { descriptor: &descriptor, name, object, table: &table });
    }
    Ok(Datum::Null)
}

fn definition(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    describe(ctx, args, |found| {
        let kinds = KINDS.iter().filter(|(_, letter)| found.object.kinds.contains(*letter));
        let kinds: Vec<&str> = kinds.map(|(kind, _)| *kind).collect();
        let is_default = kinds.is_empty() || kinds.len() == KINDS.len();
        Ok(Datum::text(format!(
            "CREATE STATISTICS {}.{}{} ON {} FROM {}",
            quoted_identifier(&found.descriptor.schema),
            quoted_identifier(found.name),
            if is_default { String::new() } else { format!(" ({})", kinds.join(", ")) },
            found.parts(ctx)?,
            qualified(ctx, found.table, &found.table.name)?,
        )))
    })
}

fn columns(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    describe(ctx, args, |found| found.parts(ctx).map(Datum::text))
}

fn expressions(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    describe(ctx, args, |found| {
        let texts = found.expressions(ctx)?;
        let is_empty = texts.is_empty();
        Ok(if is_empty {
            Datum::Null
        } else {
            Datum::Array(texts.into_iter().map(Datum::text).collect())
        })
    })
}

fn is_visible(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    describe(ctx, args, |found| {
        for schema in ctx.catalog.search_path() {
            if let Some(first) = ctx.catalog.owner_of_name(&schema, &found.descriptor.name)? {
                return Ok(Datum::Bool(first.id == found.descriptor.id));
            }
        }
        Ok(Datum::Bool(false))
    })
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(3403, "pg_statistics_obj_is_visible", &[OID], BOOL, is_visible).stable(),
    scalar(3415, "pg_get_statisticsobjdef", &[OID], TEXT, definition).stable(),
    scalar(6173, "pg_get_statisticsobjdef_expressions", &[OID], TEXT_ARRAY, expressions).stable(),
    scalar(6174, "pg_get_statisticsobjdef_columns", &[OID], TEXT, columns).stable(),
];
