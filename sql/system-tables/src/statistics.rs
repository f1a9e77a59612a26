//! The `pg_stat_…` and `pg_statio_…` views. Each object has a row, in which the counters that
//! Meridian does not keep are NULL.

use sql_catalog::descriptor::database::Database;
use sql_catalog::descriptor::{TableDescriptor, TableId};
use sql_catalog::function::EvalContext;
use sql_catalog::system::{is_view, is_virtual_schema};
use sql_monitoring::{Counter, Counters, Snapshot};
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::relations::named_indexes;
use super::{
    Builder, SystemTables, activity, all_tables, replication, reset_time, statements, text,
};

/// Milliseconds from 1970 to 2000, where PostgreSQL's time begins.
const EPOCH_MS: i64 = 946_684_800_000;

impl SystemTables<'_> {
    /// Fills a statistics view. Returns false for other tables.
    pub(super) fn statistics(
        &self,
        rows: &mut Builder<'_>,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<bool> {
        let view = rows.table.name.as_str();
        let mut beginnings = ["pg_stat_xact_", "pg_statio_", "pg_stat_"].into_iter();
        let Some(about) = beginnings.find_map(|beginning| view.strip_prefix(beginning)) else {
            return Ok(false);
        };
        let nothing = Snapshot::default();
        let cluster = self.cluster.as_deref().unwrap_or(&nothing);
        match (about, about.split_once('_')) {
            ("activity", _) => activity::rows(self, cluster, rows),
            ("replication", _) => replication::senders(self, cluster, rows, (ctx.clock)()),
            ("statements", _) => statements::rows(self, cluster, rows),
            ("statements_info", _) => statements::info(cluster, rows),
            ("gssapi", _) => {
                for session in &cluster.sessions {
                    let [known, hidden] =
                        ["gss_authenticated", "encrypted"].map(|name| (name, Datum::Bool(false)));
                    rows.add(&[("pid", Datum::Int4(session.pid)), known, hidden]);
                }
            }
            // Meridian has none of these processes, but monitoring tools require one row.
            ("bgwriter" | "archiver" | "checkpointer", _) => {
                let mut values = rows.zeros();
                values.push(("stats_reset", reset_time(ctx.session.node_started().unwrap_or(0))));
                rows.add(&values);
            }
            ("database" | "database_conflicts", _) => {
                ctx.catalog.databases().iter().for_each(|one| database(rows, one, cluster));
            }
            (
                _,
                Some((
                    whose @ ("all" | "sys" | "user"),
                    kind @ ("tables" | "indexes" | "sequences"),
                )),
            ) => {
                let tables = match rows.wanted_oid("relid") {
                    Some(oid) => Vec::from_iter(ctx.catalog.table_by_id(TableId(oid))?),
                    None => all_tables(ctx)?,
                };
                for table in tables {
                    let is_of_them =
                        whose == "all" || (whose == "sys") == is_virtual_schema(&table.schema);
                    if is_of_them && rows.may_want(&table) {
                        relation(rows, &table, kind, cluster);
                    }
                }
            }
            _ => {}
        }
        Ok(true)
    }
}

fn count(counters: &Counters, counter: Counter) -> Datum {
    Datum::Int8(counters.get(counter) as i64)
}

fn database(rows: &mut Builder<'_>, database: &Database, cluster: &Snapshot) {
    let id = database.id.0;
    let keys = (id, 0, 0)..=(id, u32::MAX, u32::MAX);
    let all = cluster.total(keys.clone(), |_| true);
    let indexed = cluster.total(keys, |key| key.2 != 0);
    let sessions = cluster.sessions.iter().filter(|session| session.database_id == id);
    rows.add(&[
        ("datid", Datum::Oid(id)),
        ("datname", text(database.name.as_str())),
        ("numbackends", Datum::Int4(sessions.count() as i32)),
        ("xact_commit", count(&all, Counter::Commits)),
        ("xact_rollback", count(&all, Counter::Rollbacks)),
        ("tup_returned", count(&all, Counter::RowsRead)),
        ("tup_fetched", count(&indexed, Counter::RowsRead)),
        ("tup_inserted", count(&all, Counter::Inserted)),
        ("tup_updated", count(&all, Counter::Updated)),
        ("tup_deleted", count(&all, Counter::Deleted)),
        ("deadlocks", count(&all, Counter::Deadlocks)),
        ("sessions", count(&all, Counter::Sessions)),
        ("active_time", Datum::Float8(all.get(Counter::ActiveMicros) as f64 / 1_000.0)),
        ("stats_reset", reset_time(all.get(Counter::ResetAt) as i64)),
    ]);
}

fn relation(rows: &mut Builder<'_>, table: &TableDescriptor, kind: &str, cluster: &Snapshot) {
    let key = |index| (table.place().database.0, table.id.0, index);
    let total = |first, last| cluster.total(key(first)..=key(last), |_| true);
    let own = [
        ("relid", Datum::Oid(table.id.0)),
        ("schemaname", text(table.schema.as_str())),
        ("relname", text(table.name.as_str())),
    ];
    match (kind, table.sequence().is_some()) {
        ("sequences", true) => rows.add(&own),
        ("tables", false) if !is_view(table) && rows.table.name.contains("_xact_") => {
            rows.add(&own)
        }
        ("tables", false) if !is_view(table) => {
            let direct = total(0, 0);
            let indexed = total(1, u32::MAX);
            let summary = rows.summary(table);
            let time = |unix_ms: Option<u64>| {
                unix_ms.map_or(Datum::Null, |ms| Datum::TimestampTz((ms as i64 - EPOCH_MS) * 1_000))
            };
            let more = [
                ("seq_scan", count(&direct, Counter::Scans)),
                ("seq_tup_read", count(&direct, Counter::RowsRead)),
                ("idx_scan", count(&indexed, Counter::Scans)),
                ("idx_tup_fetch", count(&indexed, Counter::RowsRead)),
                ("n_tup_ins", count(&direct, Counter::Inserted)),
                ("n_tup_upd", count(&direct, Counter::Updated)),
                ("n_tup_del", count(&direct, Counter::Deleted)),
                ("n_live_tup", Datum::Int8(summary.rows() as i64)),
                ("n_mod_since_analyze", Datum::Int8(summary.modified as i64)),
                ("last_analyze", time(summary.manual_ms)),
                ("last_autoanalyze", time(summary.automatic_ms)),
            ];
            rows.add(&[&own[..], &more].concat());
        }
        ("indexes", false) => {
            for index in named_indexes(table) {
                let counters = total(index.oid, index.oid);
                let more = [
                    ("indexrelid", Datum::Oid(index.oid)),
                    ("indexrelname", text(index.name.as_str())),
                    ("idx_scan", count(&counters, Counter::Scans)),
                    ("idx_tup_read", count(&counters, Counter::RowsRead)),
                    ("idx_tup_fetch", count(&counters, Counter::RowsRead)),
                ];
                rows.add(&[&own[..], &more].concat());
            }
        }
        _ => {}
    }
}
