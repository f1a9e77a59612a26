//! `pg_replication_slots` and `pg_stat_replication`.

use std::net::SocketAddr;

use sql_catalog::function::EvalContext;
use sql_monitoring::Snapshot;
use sql_statement::engine::EPOCH_MS;
use sql_values::types::{Datum, Network};

use super::{Builder, SystemTables, text};

/// Adds a row for each slot of the cluster. As in PostgreSQL, every role sees them.
pub(super) fn slots(tables: &SystemTables<'_>, rows: &mut Builder<'_>, ctx: &EvalContext<'_>) {
    let databases = ctx.catalog.databases();
    for slot in &tables.slots {
        let database = databases.iter().find(|database| database.id == slot.database);
        let is_lost = slot.loss.is_some();
        let inactive_since = slot.inactive_since.map(|ts| (ts.wall_ms() as i64 - EPOCH_MS) * 1_000);
        // Debezium resumes only if this is strictly below the position that it has stored.
        let restart_lsn = slot.position.oldest_read.raw();
        rows.add(&[
            ("slot_name", text(slot.name.as_str())),
            ("plugin", text(slot.plugin.as_str())),
            ("slot_type", text("logical")),
            ("datoid", Datum::Oid(slot.database.0)),
            ("database", database.map_or(Datum::Null, |database| text(database.name.as_str()))),
            ("temporary", Datum::Bool(slot.is_temporary)),
            ("active", Datum::Bool(slot.active_pid.is_some())),
            ("active_pid", slot.active_pid.map_or(Datum::Null, Datum::Int4)),
            ("restart_lsn", if is_lost { Datum::Null } else { Datum::lsn(restart_lsn) }),
            ("confirmed_flush_lsn", Datum::lsn(slot.position.confirmed_lsn)),
            ("wal_status", text(if is_lost { "lost" } else { "reserved" })),
            ("two_phase", Datum::Bool(false)),
            ("inactive_since", inactive_since.map_or(Datum::Null, Datum::TimestampTz)),
            ("conflicting", Datum::Bool(false)),
            ("invalidation_reason", if is_lost { text("wal_removed") } else { Datum::Null }),
            ("failover", Datum::Bool(false)),
            ("synced", Datum::Bool(false)),
        ]);
    }
}

/// Adds a row for each replication connection, with details if the current role may see them.
pub(super) fn senders(
    tables: &SystemTables<'_>,
    cluster: &Snapshot,
    rows: &mut Builder<'_>,
    now: i64,
) {
    let lsn = |lsn: u64| if lsn == 0 { Datum::Null } else { Datum::lsn(lsn) };
    let lag = |since: Option<i64>| match since {
        Some(since) => Datum::Interval { months: 0, days: 0, micros: (now - since).max(0) },
        None => Datum::Null,
    };
    for session in &cluster.sessions {
        let Some(sender) = &session.sender else { continue };
        let public = [
            ("pid", Datum::Int4(session.pid)),
            ("usesysid", Datum::Oid(session.role)),
            ("usename", text(rows.known.name(session.role))),
            ("application_name", text(session.application.as_str())),
        ];
        if !tables.may_see(session.role) {
            rows.add(&public);
            continue;
        }
        let client = session.client.parse::<SocketAddr>().ok();
        let details = [
            ("client_addr", client.map_or(Datum::Null, |end| Network::host(end.ip()))),
            ("client_port", client.map_or(Datum::Null, |end| Datum::Int4(end.port().into()))),
            ("backend_start", Datum::TimestampTz(session.connected)),
            ("state", text(sender.state.as_str())),
            ("sent_lsn", lsn(sender.sent_lsn)),
            ("write_lsn", lsn(sender.write_lsn)),
            ("flush_lsn", lsn(sender.flush_lsn)),
            ("replay_lsn", lsn(sender.replay_lsn)),
            ("write_lag", lag(sender.written_until)),
            ("flush_lag", lag(sender.flushed_until)),
            ("replay_lag", lag(sender.replayed_until)),
            ("sync_priority", Datum::Int4(0)),
            ("sync_state", text("async")),
            ("reply_time", sender.reply_time.map_or(Datum::Null, Datum::TimestampTz)),
        ];
        rows.add(&[&public[..], &details].concat());
    }
}
