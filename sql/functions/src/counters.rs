//! The functions behind the statistics views. Those for counters that Meridian does not keep are
//! unsupported.

use sql_catalog::function::{ExecutorRequest, Statistic};
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::advisory::request_function;
use super::signature::*;
use super::system::relation;
use super::{EvalContext, Function};

const ZERO: Datum = Datum::Int8(0);

type Request = SqlResult<ExecutorRequest>;

fn request(
    view: &'static str,
    key: Vec<(&'static str, u32)>,
    column: &'static str,
    otherwise: Datum,
) -> Request {
    Ok(ExecutorRequest::Statistic(Box::new(Statistic { view, key, column, otherwise })))
}

fn of_table(args: &[Datum], column: &'static str, otherwise: Datum) -> Request {
    request(Statistic::TABLES, vec![("relid", oid(args, 0)?)], column, otherwise)
}

fn of_index(ctx: &EvalContext<'_>, args: &[Datum], column: &'static str) -> Request {
    let index = oid(args, 0)?;
    let table = relation(ctx, index)?.map_or(0, |(table, _)| table.id.0);
    request(Statistic::INDEXES, vec![("relid", table), ("indexrelid", index)], column, ZERO)
}

fn of_either(
    ctx: &EvalContext<'_>,
    args: &[Datum],
    table_column: &'static str,
    index_column: &'static str,
) -> Request {
    match relation(ctx, oid(args, 0)?)? {
        Some((_, Some(_))) => of_index(ctx, args, index_column),
        _ => of_table(args, table_column, ZERO),
    }
}

fn of_database(args: &[Datum], column: &'static str, otherwise: Datum) -> Request {
    request(Statistic::DATABASES, vec![("datid", oid(args, 0)?)], column, otherwise)
}

/// Counts the rows that wait for VACUUM. There are none, because garbage collection removes old
/// versions.
fn awaiting_vacuum(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(ZERO)
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    request_function(1928, "pg_stat_get_numscans", &[OID], INT8, |ctx, args| of_either(ctx, args, "seq_scan", "idx_scan")),
    request_function(1929, "pg_stat_get_tuples_returned", &[OID], INT8, |ctx, args| of_either(ctx, args, "seq_tup_read", "idx_tup_read")),
    request_function(1930, "pg_stat_get_tuples_fetched", &[OID], INT8, |ctx, args| of_index(ctx, args, "idx_tup_fetch")),
    request_function(1931, "pg_stat_get_tuples_inserted", &[OID], INT8, |_, args| of_table(args, "n_tup_ins", ZERO)),
    request_function(1932, "pg_stat_get_tuples_updated", &[OID], INT8, |_, args| of_table(args, "n_tup_upd", ZERO)),
    request_function(1933, "pg_stat_get_tuples_deleted", &[OID], INT8, |_, args| of_table(args, "n_tup_del", ZERO)),
    request_function(1941, "pg_stat_get_db_numbackends", &[OID], INT4, |_, args| of_database(args, "numbackends", Datum::Int4(0))),
    request_function(1942, "pg_stat_get_db_xact_commit", &[OID], INT8, |_, args| of_database(args, "xact_commit", ZERO)),
    request_function(1943, "pg_stat_get_db_xact_rollback", &[OID], INT8, |_, args| of_database(args, "xact_rollback", ZERO)),
    request_function(2758, "pg_stat_get_db_tuples_returned", &[OID], INT8, |_, args| of_database(args, "tup_returned", ZERO)),
    request_function(2759, "pg_stat_get_db_tuples_fetched", &[OID], INT8, |_, args| of_database(args, "tup_fetched", ZERO)),
    request_function(2760, "pg_stat_get_db_tuples_inserted", &[OID], INT8, |_, args| of_database(args, "tup_inserted", ZERO)),
    request_function(2761, "pg_stat_get_db_tuples_updated", &[OID], INT8, |_, args| of_database(args, "tup_updated", ZERO)),
    request_function(2762, "pg_stat_get_db_tuples_deleted", &[OID], INT8, |_, args| of_database(args, "tup_deleted", ZERO)),
    request_function(2783, "pg_stat_get_last_analyze_time", &[OID], TIMESTAMPTZ, |_, args| of_table(args, "last_analyze", Datum::Null)),
    request_function(2784, "pg_stat_get_last_autoanalyze_time", &[OID], TIMESTAMPTZ, |_, args| of_table(args, "last_autoanalyze", Datum::Null)),
    request_function(2878, "pg_stat_get_live_tuples", &[OID], INT8, |_, args| of_table(args, "n_live_tup", ZERO)),
    scalar(2879, "pg_stat_get_dead_tuples", &[OID], INT8, awaiting_vacuum).stable(),
    request_function(3074, "pg_stat_get_db_stat_reset_time", &[OID], TIMESTAMPTZ, |_, args| of_database(args, "stats_reset", Datum::Null)),
    request_function(3152, "pg_stat_get_db_deadlocks", &[OID], INT8, |_, args| of_database(args, "deadlocks", ZERO)),
    request_function(3177, "pg_stat_get_mod_since_analyze", &[OID], INT8, |_, args| of_table(args, "n_mod_since_analyze", ZERO)),
    request_function(6186, "pg_stat_get_db_active_time", &[OID], FLOAT8, |_, args| of_database(args, "active_time", Datum::Float8(0.0))),
    request_function(6188, "pg_stat_get_db_sessions", &[OID], INT8, |_, args| of_database(args, "sessions", ZERO)),
];
