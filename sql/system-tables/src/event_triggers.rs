//! The rows of `pg_event_trigger`.

use sql_catalog::descriptor::unscoped::NO_SCHEMA;
use sql_catalog::function::EvalContext;
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::{Builder, letter, text};

pub(super) fn rows(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for object in ctx.catalog.descriptors(NO_SCHEMA)? {
        let Some((name, trigger)) = object.event_trigger() else { continue };
        let tags = trigger.tags.iter().map(|tag| text(tag.as_str()));
        rows.add(&[
            ("oid", Datum::Oid(object.id.0)),
            ("evtname", text(name)),
            ("evtevent", text(trigger.event.name())),
            ("evtowner", Datum::Oid(object.rights.own.owner)),
            ("evtfoid", Datum::Oid(trigger.function.oid)),
            ("evtenabled", letter(trigger.enabled.letter())),
            (
                "evttags",
                if trigger.tags.is_empty() { Datum::Null } else { Datum::Array(tags.collect()) },
            ),
        ]);
    }
    Ok(())
}
