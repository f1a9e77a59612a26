//! `pg_stat_statements` and `pg_stat_statements_info`.

use sql_monitoring::Snapshot;
use sql_values::types::Datum;

use super::{Builder, HIDDEN, SystemTables, reset_time, text};

pub(super) fn rows(tables: &SystemTables<'_>, cluster: &Snapshot, rows: &mut Builder<'_>) {
    let zeros = rows.zeros();
    for statement in cluster.statements.values() {
        let millis = |micros: f64| Datum::Float8(micros / 1_000.0);
        let calls = statement.calls as f64;
        let total = statement.total_micros as f64;
        let variance = statement.squared_micros / calls - (total / calls).powi(2);
        let is_shown = tables.may_see(statement.role);
        let has_plan = is_shown && !statement.plan.is_empty();
        let values = [
            ("userid", Datum::Oid(statement.role)),
            ("dbid", Datum::Oid(statement.database_id)),
            ("toplevel", Datum::Bool(true)),
            ("queryid", if is_shown { Datum::Int8(statement.query_id) } else { Datum::Null }),
            ("query", text(if is_shown { statement.query.as_str() } else { HIDDEN })),
            ("calls", Datum::Int8(statement.calls as i64)),
            ("total_exec_time", millis(total)),
            ("min_exec_time", millis(statement.min_micros as f64)),
            ("max_exec_time", millis(statement.max_micros as f64)),
            ("mean_exec_time", millis(total / calls)),
            ("stddev_exec_time", millis(variance.max(0.0).sqrt())),
            ("rows", Datum::Int8(statement.rows as i64)),
            ("retries", Datum::Int8(statement.retries as i64)),
            ("sample_plan", if has_plan { text(statement.plan.as_str()) } else { Datum::Null }),
            ("cross_region_round_trips", Datum::Int8(statement.round_trips as i64)),
            ("node_round_trips", Datum::Int8(statement.node_trips as i64)),
            ("all_shard_calls", Datum::Int8(statement.all_shard_calls as i64)),
        ];
        rows.add(&[&values[..], &zeros].concat());
    }
}

pub(super) fn info(cluster: &Snapshot, rows: &mut Builder<'_>) {
    rows.add(&[
        ("dealloc", Datum::Int8(cluster.evictions as i64)),
        ("stats_reset", reset_time(cluster.statements_reset_at)),
    ]);
}
