//! `pg_stat_activity`: the sessions of all nodes.

use std::net::SocketAddr;

use sql_monitoring::Snapshot;
use sql_monitoring::activity::ActivityState;
use sql_values::types::{Datum, Network};

use super::{Builder, HIDDEN, SystemTables, text};

/// Adds a row per session, with details if the current role may see them.
pub(super) fn rows(tables: &SystemTables<'_>, cluster: &Snapshot, rows: &mut Builder<'_>) {
    let time = |micros: Option<i64>| micros.map_or(Datum::Null, Datum::TimestampTz);
    for session in &cluster.sessions {
        let public = [
            ("datid", Datum::Oid(session.database_id)),
            ("datname", text(session.database.as_str())),
            ("pid", Datum::Int4(session.pid)),
            ("usesysid", Datum::Oid(session.role)),
            ("usename", text(rows.known.name(session.role))),
            ("application_name", text(session.application.as_str())),
        ];
        if !tables.may_see(session.role) {
            rows.add(&[&public[..], &[("query", text(HIDDEN))]].concat());
            continue;
        }
        let wait = match session.state == ActivityState::Active.name() {
            true => session.awaited_lock.as_deref().map(|kind| ("Lock", kind)),
            false => Some(("Client", "ClientRead")),
        };
        let client = session.client.parse::<SocketAddr>().ok();
        let details = [
            ("client_addr", client.map_or(Datum::Null, |end| Network::host(end.ip()))),
            ("client_port", client.map_or(Datum::Null, |end| Datum::Int4(end.port().into()))),
            ("backend_start", time(Some(session.connected))),
            ("xact_start", time(session.transaction)),
            ("query_start", time(session.statement)),
            ("state_change", time(Some(session.since))),
            ("wait_event_type", wait.map_or(Datum::Null, |(kind, _)| text(kind))),
            ("wait_event", wait.map_or(Datum::Null, |(_, event)| text(event))),
            ("state", text(session.state.as_str())),
            ("query_id", session.query_id.map_or(Datum::Null, Datum::Int8)),
            ("query", text(session.query.as_str())),
            (
                "backend_type",
                text(if session.sender.is_some() { "walsender" } else { "client backend" }),
            ),
        ];
        rows.add(&[&public[..], &details].concat());
    }
}
