//! The built-in functions that some release lacked, so that its users could define their own.
//!
//! A user's function with [precedence](crate::resolve::has_precedence) keeps the calls that fit it.
//! Bound SQL qualifies the built-in ones with `pg_ext_core`.

use sql_values::extension::Extension;
use sql_values::types::{SqlType, geometry, xml};

use super::{Function, LargeObjectRequest, ParamType};

/// The function that empties `pg_stat_statements`.
pub const RESET_STATEMENTS: &str = "pg_stat_statements_reset";

/// Administration functions that a user's function could hide in release 0.2.0.
const ADMINISTRATION: [&str; 4] = [
    "pg_current_wal_lsn",
    "pg_get_wal_replay_pause_state",
    "pg_is_wal_replay_paused",
    RESET_STATEMENTS,
];

/// Administration functions that have followed the search path since release 0.2.0.
const ESTABLISHED: [&str; 5] = [
    "pg_export_snapshot",
    "pg_reload_conf",
    "pg_stat_clear_snapshot",
    "pg_stat_force_next_flush",
    "pg_stat_reset",
];

/// The names that gained overloads in cluster version 3, with their OIDs. SQL/JSON syntax has none.
const NEWER: &[(&str, &[u32])] = &[
    ("any_value", &[6291]),
    ("array_reverse", &[6381]),
    ("array_sample", &[6216]),
    ("array_shuffle", &[6215]),
    ("array_sort", &[6388, 6389, 6390]),
    ("bytea_int2", &[6370]),
    ("bytea_int4", &[6371]),
    ("bytea_int8", &[6372]),
    ("casefold", &[6412]),
    ("crc32", &[6364]),
    ("crc32c", &[6365]),
    ("date_add", &[6221, 6222]),
    ("date_subtract", &[6223, 6273]),
    ("erf", &[6219]),
    ("erfc", &[6220]),
    ("gamma", &[6383]),
    ("gateway_region", &[90_590]),
    ("generate_series", &[6274]),
    ("int2_bytea", &[6367]),
    ("int4_bytea", &[6368]),
    ("int8_bytea", &[6369]),
    ("json", &[]),
    ("json_agg_strict", &[6276]),
    ("json_array", &[]),
    ("json_arrayagg", &[]),
    ("json_exists", &[]),
    ("json_object", &[]),
    ("json_object_agg_strict", &[6280]),
    ("json_object_agg_unique", &[6281]),
    ("json_object_agg_unique_strict", &[6282]),
    ("json_objectagg", &[]),
    ("json_query", &[]),
    ("json_scalar", &[]),
    ("json_serialize", &[]),
    ("json_strip_nulls", &[12_830]),
    ("json_table", &[]),
    ("json_value", &[]),
    ("jsonb_agg_strict", &[6284]),
    ("jsonb_object_agg_strict", &[6288]),
    ("jsonb_object_agg_unique", &[6289]),
    ("jsonb_object_agg_unique_strict", &[6290]),
    ("jsonb_strip_nulls", &[12_831]),
    ("lgamma", &[6384]),
    ("max", &[6395]),
    ("meridian_table_ranges", &[super::TABLE_RANGES]),
    ("min", &[6396]),
    ("partition_key_cmp", &[90_027]),
    ("pg_basetype", &[6315]),
    ("pg_create_logical_replication_slot", &[3786]),
    ("pg_current_wal_flush_lsn", &[3330]),
    ("pg_current_wal_insert_lsn", &[2852]),
    ("pg_drop_replication_slot", &[3780]),
    ("pg_get_sequence_data", &[6427]),
    ("pg_input_error_info", &[6211]),
    ("pg_input_is_valid", &[6210]),
    ("pg_logical_emit_message", &[3577, 3578]),
    ("pg_logical_slot_get_binary_changes", &[3783, 90_483]),
    ("pg_logical_slot_get_changes", &[3782, 90_482]),
    ("pg_logical_slot_peek_binary_changes", &[3785, 90_485]),
    ("pg_logical_slot_peek_changes", &[3784, 90_484]),
    ("pg_replication_slot_advance", &[3878]),
    ("random", &[6339, 6340, 6341]),
    ("random_normal", &[6212]),
    ("reverse", &[6382]),
    ("sql_json_array", &[12_806]),
    ("sql_json_array_stable", &[12_807]),
    ("sql_json_arrayagg", &[12_810, 12_811]),
    ("sql_json_is_valid", &[12_808]),
    ("sql_json_object", &[12_804]),
    ("sql_json_object_stable", &[12_805]),
    ("sql_json_objectagg", &[12_812, 12_813]),
    ("sql_json_query", &[12_800]),
    ("sql_json_query_stable", &[12_801]),
    ("sql_json_table", &[12_802]),
    ("sql_json_table_stable", &[12_803]),
    ("sql_json_unique_keys", &[12_809]),
    ("system_user", &[6311]),
    ("timezone", &[6334, 6335, 6336]),
    ("to_bin", &[6330, 6331]),
    ("to_oct", &[6332, 6333]),
    ("to_regtypemod", &[6317]),
    ("uuid_extract_timestamp", &[6342]),
    ("uuid_extract_version", &[6343]),
    ("uuidv4", &[6428]),
    ("uuidv7", &[15_521]),
];

/// Returns the OIDs of a name's newer overloads, or `None` if the name has no newer meaning.
pub fn overloads(name: &str) -> Option<&'static [u32]> {
    NEWER.binary_search_by_key(&name, |(known, _)| *known).ok().map(|at| NEWER[at].1)
}

/// Returns whether a function is a newer one.
pub fn contains(name: &str, oid: u32) -> bool {
    overloads(name).is_some_and(|oids| oids.contains(&oid))
}

fn is_of_large_objects(name: &str) -> bool {
    let readers = "lo_close lo_get lo_lseek lo_lseek64 lo_open lo_tell lo_tell64 loread";
    name.starts_with("lo")
        && (LargeObjectRequest::is_written_by(name) || readers.split(' ').any(|it| it == name))
}

/// True for the names of the functions for XML, geometry, large objects and administration.
pub fn is_added_name(name: &str) -> bool {
    xml::is_member(name)
        || is_of_version_4(name)
        || ADMINISTRATION.contains(&name)
        || ESTABLISHED.contains(&name)
        || geometry::has_name(name)
        || is_of_large_objects(name)
}

/// True for the names of the functions that cluster version 4 added.
pub fn is_of_version_4(name: &str) -> bool {
    name.starts_with("pg_stat_get_")
        || name.starts_with("pg_event_trigger_")
        || ["cideq", "pg_current_snapshot", "txid_current_snapshot"].contains(&name)
}

fn is_search_type(param: &ParamType) -> bool {
    matches!(param, ParamType::Exact(SqlType::TsVector | SqlType::TsQuery | SqlType::RegConfig))
}

/// Returns whether a function belongs to text search.
pub fn is_text_search(function: &Function) -> bool {
    function.name.starts_with("ts_")
        || function.args.iter().chain([&function.result]).any(is_search_type)
}

fn is_added(function: &Function) -> bool {
    let name = &*function.name;
    contains(name, function.oid) || is_added_name(name) && !ESTABLISHED.contains(&name)
}

/// Returns whether a built-in function may lose a call to a user's function with precedence.
pub fn may_yield(function: &Function) -> bool {
    is_added(function) || is_text_search(function) || Extension::of_oid(function.oid).is_some()
}

/// Returns whether only an [earlier](crate::resolve::Age::Earlier) function can have precedence over
/// a built-in one. Release 0.2.0 already resolved these by the search path.
pub fn yields_only_to_earlier(function: &Function) -> bool {
    is_text_search(function) || is_of_large_objects(&function.name)
}

/// Returns whether a user's function with precedence, the same arguments and this result type takes
/// the place of a built-in one.
pub fn is_replaceable(function: &Function, result: ParamType) -> bool {
    // A function that takes a feature's own types cannot be older than the feature.
    let is_own_type =
        |arg: &ParamType| is_search_type(arg) || Extension::of_oid(arg.oid()).is_some();
    // A wrapper around a text search function must not call itself.
    let is_wrapper = is_text_search(function) && function.result == result;
    is_added(function)
        || may_yield(function) && !is_wrapper && !function.args.iter().any(is_own_type)
}

/// Returns the function of an explicit cast that PostgreSQL 18 added. `pg_cast` does not list these,
/// so a user can define the same cast, as in PostgreSQL 15.
pub fn cast(from: SqlType, to: SqlType) -> Option<u32> {
    Some(match (from, to) {
        (SqlType::Int2, SqlType::Bytea) => 6367,
        (SqlType::Int4, SqlType::Bytea) => 6368,
        (SqlType::Int8, SqlType::Bytea) => 6369,
        (SqlType::Bytea, SqlType::Int2) => 6370,
        (SqlType::Bytea, SqlType::Int4) => 6371,
        (SqlType::Bytea, SqlType::Int8) => 6372,
        _ => return None,
    })
}
