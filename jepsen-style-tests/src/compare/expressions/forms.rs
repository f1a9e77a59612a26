//! How a call of any kind becomes one value for each row of the table `v`, and one that every server must agree on.

use super::Expression;
use super::registry::{How, Kind};

/// What is looked at of functions whose values are not to be compared as they are, by how their names begin. `{}` is the call.
const FORMS: &[(&[&str], &str)] = &[
    // Of the machine, the session, the moment or chance: there is one, or there is none.
    (
        &[
            "clock_timestamp",
            "current_database",
            "current_schema",
            "current_user",
            "gen_random_uuid",
            "getpgusername",
            "mxid_age",
            "now",
            "pg_backend_pid",
            "pg_column_size",
            "pg_conf_load_time",
            "pg_current_xact_id",
            "pg_database_size",
            "pg_indexes_size",
            "pg_postmaster_start_time",
            "pg_relation_size",
            "pg_table_size",
            "pg_total_relation_size",
            "random",
            "session_user",
            "statement_timestamp",
            "timeofday",
            "transaction_timestamp",
            "txid_current",
            "version",
        ],
        "({} IS NULL)",
    ),
    // Of how one is connected, which may be by no network.
    (&["current_query", "inet_client_", "inet_server_"], "pg_typeof({})"),
    // The first role's name and number are the server's own.
    (
        &["aclexplode"],
        "ARRAY(SELECT ROW(privilege_type, is_grantable)::text \
         FROM aclexplode(replace(c0__aclitem::text, 'root', current_user)::aclitem[]))",
    ),
    (&["pg_get_object_address", "pg_identify_object"], "(SELECT r FROM {} r)"),
    // PostgreSQL asks the machine's mathematics, which is wrong in the last digit.
    (&["cbrt", "dcbrt", "||/"], "to_char({}, '9.99999999999EEEE')"),
    // Nobody is waited for, and nobody is hit: no session has such a number.
    (&["pg_sleep_for"], "CASE WHEN (c0_interval > '0') IS NOT TRUE THEN {}::text END"),
    (&["pg_sleep_until"], "CASE WHEN (c0_timestamptz > now()) IS NOT TRUE THEN {}::text END"),
    (&["pg_sleep"], "CASE WHEN (c0_float8 > 0) IS NOT TRUE THEN {}::text END"),
    (
        &["pg_cancel_backend", "pg_terminate_backend", "pg_blocking_pids"],
        "CASE WHEN (c0_int4 BETWEEN 1 AND 2147483646) IS NOT TRUE THEN {} END",
    ),
    // What they give is said by the caller.
    (&["json_to_record", "jsonb_to_record"], "(SELECT json_agg(r) FROM {} r (a integer, k text))"),
];

/// Functions that differ for some of the values, as `docs/sql.md` says. The rows for which they do have no record.
const DIFFERENT: &[&str] = &[
    // PostgreSQL sums the squares too, which may overflow.
    "avg",
    // From infinity on PostgreSQL never ends.
    "generate_series",
    // What is built in has no comments, and the catalog's tables cannot be written.
    "obj_description",
    "pg_column_is_updatable",
    "pg_relation_is_updatable",
    // Every transaction has a number.
    "pg_current_xact_id_if_assigned",
    "txid_current_if_assigned",
    // Not NULL for an oid that is nobody's.
    "pg_opclass_is_visible",
    "pg_opfamily_is_visible",
    // PostgreSQL takes 32 bits of the time to wait.
    "pg_terminate_backend",
];

/// True iff the call is known to differ for some values.
pub(super) fn is_different(call: &Expression) -> bool {
    let Expression::Call(callable, arguments, gives) = call else { return false };
    match &callable.how {
        How::Function(name) => DIFFERENT.contains(&name.as_str()),
        How::Operator(_) => false,
        // PostgreSQL's machinery has no names here; and it takes `1-2` for two oids.
        How::Cast => matches!(
            (arguments[0].gives(), gives.as_str()),
            ("int4", "regproc" | "regprocedure") | ("text", "oidvector")
        ),
    }
}

/// Rows for an aggregate or a window: none for the first row of `v`, only NULL for the second, then three at most.
const BEFORE: &str = "FROM v w WHERE w.id BETWEEN v.id - 3 AND v.id - 1";

/// The text of an expression over `v` that has the call in it.
pub(super) fn text(call: &Expression) -> String {
    let text = call.text(None);
    let Expression::Call(callable, arguments, _) = call else { return text };
    let name = match &callable.how {
        How::Function(name) | How::Operator(name) => name.as_str(),
        How::Cast => "",
    };
    let form = FORMS.iter().find(|(names, _)| names.iter().any(|begins| name.starts_with(begins)));
    if let Some((_, form)) = form {
        return form.replace("{}", &text);
    }
    let open = text.strip_suffix(')').unwrap_or(&text);
    match (callable.kind, &arguments[..]) {
        // Of two that are not equal it says which is less, and by how much is nobody's business.
        _ if name.ends_with("cmp") => format!("sign({text})"),
        // Since today, or since the present transaction.
        (_, [_]) if name == "age" => format!("({text} IS NULL)"),
        (Kind::Plain | Kind::Volatile, _) => text,
        (Kind::Set, _) => format!("ARRAY(SELECT {text}::text LIMIT 3)"),
        (Kind::Aggregate, []) => format!("(SELECT {open}*) {BEFORE})"),
        (Kind::Aggregate, _) => format!("(SELECT {open} ORDER BY id) {BEFORE})"),
        (Kind::OrderedSet, [direct @ .., ordered]) => {
            let direct: Vec<String> =
                direct.iter().map(|of| format!("v.{}", of.text(None))).collect();
            let (direct, ordered) = (direct.join(", "), ordered.text(None));
            format!("(SELECT {name}({direct}) WITHIN GROUP (ORDER BY {ordered}) {BEFORE})")
        }
        (Kind::OrderedSet, []) => text,
        (Kind::Window, _) => format!("ARRAY(SELECT ({text} OVER (ORDER BY id))::text {BEFORE})"),
    }
}
