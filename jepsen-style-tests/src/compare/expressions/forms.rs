//! Wraps any call so that it yields one server-independent value per row of table `v`.

use super::Expression;
use super::registry::{CallSyntax, Kind};

/// Wrappers for results that cannot be compared directly, by name prefix. `{}` is the call.
const FORMS: &[(&[&str], &str)] = &[
    // Depend on the machine, session, time or chance: compare only nullness.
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
    // Depend on the connection, which may be a Unix socket.
    (&["current_query", "inet_client_", "inet_server_"], "pg_typeof({})"),
    // The first role's name and number are the server's own.
    (
        &["aclexplode"],
        "ARRAY(SELECT ROW(privilege_type, is_grantable)::text \
         FROM aclexplode(replace(c0__aclitem::text, 'root', current_user)::aclitem[]))",
    ),
    (&["pg_get_object_address", "pg_identify_object"], "(SELECT r FROM {} r)"),
    // PostgreSQL uses the platform's math library, which is off in the last digit.
    (&["cbrt", "dcbrt", "||/"], "to_char({}, '9.99999999999EEEE')"),
    // Avoid sleeping or signalling a real session.
    (&["pg_sleep_for"], "CASE WHEN (c0_interval > '0') IS NOT TRUE THEN {}::text END"),
    (&["pg_sleep_until"], "CASE WHEN (c0_timestamptz > now()) IS NOT TRUE THEN {}::text END"),
    (&["pg_sleep"], "CASE WHEN (c0_float8 > 0) IS NOT TRUE THEN {}::text END"),
    (
        &["pg_cancel_backend", "pg_terminate_backend", "pg_blocking_pids"],
        "CASE WHEN (c0_int4 BETWEEN 1 AND 2147483646) IS NOT TRUE THEN {} END",
    ),
    // The caller must declare the result columns.
    (&["json_to_record", "jsonb_to_record"], "(SELECT json_agg(r) FROM {} r (a integer, k text))"),
];

/// Functions with differences documented in `docs/reference/sql.md`. Differing rows are not recorded.
const DIFFERENT: &[&str] = &[
    // PostgreSQL sums the squares too, which may overflow.
    "avg",
    // From infinity on PostgreSQL never ends.
    "generate_series",
    // Built-in objects have no comments, and catalog tables are read-only.
    "obj_description",
    "pg_column_is_updatable",
    "pg_relation_is_updatable",
    // Every transaction has a number.
    "pg_current_xact_id_if_assigned",
    "txid_current_if_assigned",
    // Not NULL for an unknown oid.
    "pg_opclass_is_visible",
    "pg_opfamily_is_visible",
    // PostgreSQL takes 32 bits of the time to wait.
    "pg_terminate_backend",
];

/// True iff the call is known to differ for some values.
pub(super) fn is_different(call: &Expression) -> bool {
    let Expression::Call(callable, arguments, gives) = call else { return false };
    match &callable.how {
        CallSyntax::Function(name) => DIFFERENT.contains(&name.as_str()),
        CallSyntax::Operator(_) => false,
        // PostgreSQL's internal functions have no names here, and it parses `1-2` as two oids.
        CallSyntax::Cast => matches!(
            (arguments[0].gives(), gives.as_str()),
            ("int4", "regproc" | "regprocedure") | ("text", "oidvector")
        ),
    }
}

/// Aggregate or window input: empty for row one of `v`, NULL for row two, then up to three rows.
const BEFORE: &str = "FROM v w WHERE w.id BETWEEN v.id - 3 AND v.id - 1";

/// The text of an expression over `v` that has the call in it.
pub(super) fn text(call: &Expression) -> String {
    let text = call.text(None);
    let Expression::Call(callable, arguments, _) = call else { return text };
    let name = match &callable.how {
        CallSyntax::Function(name) | CallSyntax::Operator(name) => name.as_str(),
        CallSyntax::Cast => "",
    };
    let form = FORMS.iter().find(|(names, _)| names.iter().any(|begins| name.starts_with(begins)));
    if let Some((_, form)) = form {
        return form.replace("{}", &text);
    }
    let open = text.strip_suffix(')').unwrap_or(&text);
    match (callable.kind, &arguments[..]) {
        // Only the sign of a comparison result is specified.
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
