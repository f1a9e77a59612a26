//! `pg_stat_activity`: the sessions of this node.

use sql_catalog::function::EvalContext;
use sql_schema::activity::ActivityState;
use sql_values::types::{Datum, Network};

use super::{Builder, SystemTables, text};

impl SystemTables<'_> {
    /// Adds a row per session. Details require the privileges of that session's role.
    pub(super) fn sessions(&self, rows: &mut Builder<'_>, ctx: &EvalContext<'_>) {
        let time = |micros: Option<i64>| micros.map_or(Datum::Null, Datum::TimestampTz);
        for (number, of_it) in self.activities.all() {
            let known = [
                ("datid", Datum::Oid(of_it.database.0.0)),
                ("datname", text(of_it.database.1.clone())),
                ("pid", Datum::Int4(number)),
                ("usesysid", Datum::Oid(of_it.role)),
                ("usename", text(rows.known.name(of_it.role))),
                ("application_name", text(of_it.application.clone())),
            ];
            if self.bound.as_ref().is_some_and(|bound| !bound.has_role(of_it.role)) {
                let hidden = [("query", text("<insufficient privilege>"))];
                rows.add(&[&known[..], &hidden].concat());
                continue;
            }
            let is_blocked = !ctx.session.blockers(number).is_empty();
            let waits = match of_it.doing {
                ActivityState::Statement if is_blocked => Some(("Lock", "tuple")),
                ActivityState::Statement => None,
                _ => Some(("Client", "ClientRead")),
            };
            let client = of_it.addresses().map(|both| both.client);
            let shown = [
                ("client_addr", client.map_or(Datum::Null, |end| Network::host(end.ip()))),
                ("client_port", client.map_or(Datum::Null, |end| Datum::Int4(end.port().into()))),
                ("backend_start", time(Some(of_it.connected))),
                ("xact_start", time(of_it.transaction)),
                ("query_start", time(of_it.statement)),
                ("state_change", time(Some(of_it.since))),
                ("wait_event_type", waits.map_or(Datum::Null, |(kind, _)| text(kind))),
                ("wait_event", waits.map_or(Datum::Null, |(_, event)| text(event))),
                ("state", text(of_it.doing.name())),
                ("query", text(sql_auth::redact::statement(&of_it.query))),
                ("backend_type", text("client backend")),
            ];
            rows.add(&[&known[..], &shown].concat());
        }
    }
}
