//! The rows of user-defined casts in `pg_cast`.

use sql_catalog::descriptor::cast::Conversion;
use sql_catalog::descriptor::unscoped::NO_SCHEMA;
use sql_catalog::function::{CastContext, EvalContext};
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::{Builder, letter};

pub(super) fn rows(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for table in ctx.catalog.descriptors(NO_SCHEMA)? {
        let Some(cast) = table.cast() else { continue };
        let conversion = match cast.conversion {
            Conversion::Function(function) => (function.oid, 'f'),
            Conversion::InOut => (0, 'i'),
            Conversion::Binary => (0, 'b'),
        };
        add(rows, table.id.0, cast.types, conversion, cast.context);
    }
    Ok(())
}

/// Adds the row of a built-in or user-defined cast.
pub(super) fn add(
    rows: &mut Builder<'_>,
    oid: u32,
    [source, target]: [u32; 2],
    (function, method): (u32, char),
    context: CastContext,
) {
    let context = match context {
        CastContext::Implicit => 'i',
        CastContext::Assignment => 'a',
        CastContext::Explicit => 'e',
    };
    rows.add(&[
        ("oid", Datum::Oid(oid)),
        ("castsource", Datum::Oid(source)),
        ("casttarget", Datum::Oid(target)),
        ("castfunc", Datum::Oid(function)),
        ("castcontext", letter(context)),
        ("castmethod", letter(method)),
    ]);
}
