//! `pg_prepared_statements` and `pg_cursors`.

use sql_auth::redact;
use sql_settings::session_objects::SessionObjects;
use sql_values::types::Datum;

use super::{Builder, text};

pub(super) fn statements(session: &SessionObjects, rows: &mut Builder<'_>) {
    for shown in &session.statements {
        let types: Vec<Datum> = shown.types.iter().map(|ty| Datum::Oid(ty.oid())).collect();
        rows.add(&[
            ("name", text(shown.name.as_str())),
            ("statement", text(redact::statement(&shown.text))),
            ("prepare_time", Datum::TimestampTz(shown.since)),
            ("parameter_types", Datum::Array(types.into())),
            ("from_sql", Datum::Bool(shown.from_sql)),
        ]);
    }
}

pub(super) fn cursors(session: &SessionObjects, rows: &mut Builder<'_>) {
    for shown in &session.cursors {
        rows.add(&[
            ("name", text(shown.name.as_str())),
            ("statement", text(redact::statement(&shown.text))),
            ("is_holdable", Datum::Bool(shown.hold)),
            ("is_binary", Datum::Bool(shown.is_binary)),
            ("is_scrollable", Datum::Bool(shown.scrolls)),
            ("creation_time", Datum::TimestampTz(shown.since)),
        ]);
    }
}
