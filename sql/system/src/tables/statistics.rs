//! The `pg_stat_…` and `pg_statio_…` views. Each object has a row, but its counters are NULL unless
//! table statistics provide them.

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::function::EvalContext;
use sql_catalog::system::{is_view, is_virtual_schema};
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::relations::named_indexes;
use super::{Builder, SystemTables, all_tables, text};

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
        match (about, about.split_once('_')) {
            ("activity", _) => self.sessions(rows, ctx),
            ("ssl" | "gssapi", _) => {
                for (number, _) in self.activities.all() {
                    let [ssl, known, hidden] = ["ssl", "gss_authenticated", "encrypted"]
                        .map(|name| (name, Datum::Bool(false)));
                    rows.add(&[("pid", Datum::Int4(number)), ssl, known, hidden]);
                }
            }
            ("database" | "database_conflicts", _) => {
                let sessions = self.activities.all();
                for database in ctx.catalog.databases() {
                    let own =
                        sessions.iter().filter(|(_, session)| session.database.0 == database.id);
                    rows.add(&[
                        ("datid", Datum::Oid(database.id.0)),
                        ("datname", text(database.name.as_str())),
                        ("numbackends", Datum::Int4(own.count() as i32)),
                    ]);
                }
            }
            (
                _,
                Some((
                    whose @ ("all" | "sys" | "user"),
                    kind @ ("tables" | "indexes" | "sequences"),
                )),
            ) => {
                for table in all_tables(ctx)? {
                    let is_of_them =
                        whose == "all" || (whose == "sys") == is_virtual_schema(&table.schema);
                    if is_of_them && rows.may_want(&table) {
                        relation(rows, &table, kind);
                    }
                }
            }
            _ => {}
        }
        Ok(true)
    }
}

fn relation(rows: &mut Builder<'_>, table: &TableDescriptor, kind: &str) {
    let own = [
        ("relid", Datum::Oid(table.id.0)),
        ("schemaname", text(table.schema.as_str())),
        ("relname", text(table.name.as_str())),
    ];
    match (kind, table.sequence().is_some()) {
        ("sequences", true) => rows.add(&own),
        ("tables", false) if !is_view(table) => {
            let summary = rows.summary(table);
            let time = |unix_ms: Option<u64>| {
                unix_ms.map_or(Datum::Null, |ms| Datum::TimestampTz((ms as i64 - EPOCH_MS) * 1_000))
            };
            let more = [
                ("n_live_tup", Datum::Int8(summary.rows() as i64)),
                ("n_mod_since_analyze", Datum::Int8(summary.modified as i64)),
                ("last_analyze", time(summary.manual_ms)),
                ("last_autoanalyze", time(summary.automatic_ms)),
            ];
            rows.add(&[&own[..], &more].concat());
        }
        ("indexes", false) => {
            for index in named_indexes(table) {
                let more = [
                    ("indexrelid", Datum::Oid(index.oid)),
                    ("indexrelname", text(index.name.as_str())),
                ];
                rows.add(&[&own[..], &more].concat());
            }
        }
        _ => {}
    }
}
