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
        let (function, method) = match cast.conversion {
            Conversion::Function(function) => (function.oid, 'f'),
            Conversion::InOut => (0, 'i'),
            Conversion::Binary => (0, 'b'),
        };
        let context = match cast.context {
            CastContext::Implicit => 'i',
            CastContext::Assignment => 'a',
            CastContext::Explicit => 'e',
        };
        rows.add(&[
            ("oid", Datum::Oid(table.id.0)),
            ("castsource", Datum::Oid(cast.types[0])),
            ("casttarget", Datum::Oid(cast.types[1])),
            ("castfunc", Datum::Oid(function)),
            ("castcontext", letter(context)),
            ("castmethod", letter(method)),
        ]);
    }
    Ok(())
}
