//! Server information functions.

use std::net::SocketAddr;

use sql_catalog::descriptor::TableId;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::keywords;
use sql_values::types::{Datum, Network, SqlType};

use super::signature::*;
use super::system::{always_false, always_null, relation};
use super::{EvalContext, Function, ParamType, SetRows};

const PG_LSN: ParamType = ParamType::Exact(SqlType::PgLsn);

fn end(ctx: &EvalContext<'_>, is_client: bool) -> Option<SocketAddr> {
    ctx.session.addresses().map(|both| if is_client { both.client } else { both.server })
}

fn host<const IS_CLIENT: bool>(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(end(ctx, IS_CLIENT).map_or(Datum::Null, |end| Network::host(end.ip())))
}

fn port<const IS_CLIENT: bool>(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(end(ctx, IS_CLIENT).map_or(Datum::Null, |end| Datum::Int4(end.port().into())))
}

/// Fails as on a PostgreSQL server that is no standby.
fn not_in_recovery(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, "recovery is not in progress")
        .hint("Recovery control functions can only be executed during recovery."))
}

/// Returns the node's start time, which is also when it loaded its configuration.
fn started(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(ctx.session.node_started().map_or(Datum::Null, Datum::TimestampTz))
}

/// ALTER SYSTEM needs no reload, but scripts written for PostgreSQL request one.
fn reload_conf(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(true))
}

fn query(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(ctx.session.statement().map_or(Datum::Null, Datum::text))
}

fn system_user(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(ctx.session.system_user().map_or(Datum::Null, Datum::text))
}

fn gateway_region(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    ctx.session.gateway_region().map(Datum::text).ok_or_else(|| {
        let text = "gateway_region() was called on a node without a region";
        SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
            .hint("Start the node with --locality region=NAME.")
    })
}

fn trigger_depth(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(ctx.session.trigger_depth()))
}

fn words(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<SetRows> {
    Ok(Box::new(keywords().iter().map(|keyword| {
        let category = match keyword.category {
            'U' => "unreserved",
            'C' => "unreserved (cannot be function or type name)",
            'T' => "reserved (can be function or type name)",
            _ => "reserved",
        };
        Ok(vec![
            Datum::text(keyword.word),
            Datum::text(keyword.category.to_string()),
            Datum::Bool(keyword.is_bare_label),
            Datum::text(category),
            Datum::text(if keyword.is_bare_label { "can be bare label" } else { "requires AS" }),
        ])
    })))
}

/// Returns `pg_class.relfilenode`: the relation's oid, or NULL if it has no storage.
fn file_node(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let id = TableId(oid(args, 0)?);
    let found = relation(ctx, id.0)?;
    let stored = found.filter(|(table, _)| {
        table.relation().is_none_or(|table| !table.is_view() && !table.is_partitioned())
    });
    Ok(stored.map_or(Datum::Null, |_| Datum::Oid(id.0)))
}

fn type_names(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let types = array(args, 0)?;
    ctx.reserve_elements(types.len())?;
    let names = types.iter().map(|ty| {
        let name = ctx.output(SqlType::RegType, ty)?;
        Ok(if name.starts_with(|sign: char| sign.is_ascii_digit()) { "???".into() } else { name })
    });
    Ok(Datum::text(names.collect::<SqlResult<Vec<_>>>()?.join(", ")))
}

/// The functions that return NULL match a PostgreSQL primary without a log collector or value
/// compression.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(315, "pg_jit_available", &[], BOOL, always_false).volatile(),
    scalar(817, "current_query", &[], TEXT, query).volatile(),
    scalar(1137, "pg_get_wal_replay_pause_state", &[], TEXT, not_in_recovery).volatile(),
    scalar(1349, "oidvectortypes", &[OIDVECTOR], TEXT, type_names).stable(),
    set(1686, "pg_get_keywords", &[], RECORD, words, &["word", "catcode", "barelabel", "catdesc", "baredesc"])
        .columns(&[SqlType::Text, SqlType::InternalChar, SqlType::Bool, SqlType::Text, SqlType::Text]).stable(),
    scalar(2034, "pg_conf_load_time", &[], TIMESTAMPTZ, started).stable(),
    scalar(2121, "pg_column_compression", &[ANY], TEXT, always_null).stable(),
    scalar(2196, "inet_client_addr", &[], INET, host::<true>).stable(),
    scalar(2197, "inet_client_port", &[], INT4, port::<true>).stable(),
    scalar(2198, "inet_server_addr", &[], INET, host::<false>).stable(),
    scalar(2199, "inet_server_port", &[], INT4, port::<false>).stable(),
    scalar(2560, "pg_postmaster_start_time", &[], TIMESTAMPTZ, started).stable(),
    scalar(2621, "pg_reload_conf", &[], BOOL, reload_conf).volatile(),
    scalar(2999, "pg_relation_filenode", &[REGCLASS], OID, file_node).stable(),
    scalar(3073, "pg_is_wal_replay_paused", &[], BOOL, not_in_recovery).volatile(),
    scalar(3163, "pg_trigger_depth", &[], INT4, trigger_depth).stable(),
    scalar(3800, "pg_current_logfile", &[], TEXT, always_null).volatile(),
    scalar(3820, "pg_last_wal_receive_lsn", &[], PG_LSN, always_null).volatile(),
    scalar(3821, "pg_last_wal_replay_lsn", &[], PG_LSN, always_null).volatile(),
    scalar(3830, "pg_last_xact_replay_timestamp", &[], TIMESTAMPTZ, always_null).volatile(),
    scalar(6311, "system_user", &[], TEXT, system_user).stable(),
    scalar(90_590, "gateway_region", &[], TEXT, gateway_region).stable(),
];
