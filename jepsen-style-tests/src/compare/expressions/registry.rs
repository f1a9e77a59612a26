//! The functions, operators and casts that both servers have.

use std::collections::{BTreeMap, BTreeSet};

use super::super::session::Session;
use super::values;

/// Something that can be called.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Callable {
    pub(super) how: CallSyntax,
    /// Argument type names, including polymorphic ones.
    pub(super) takes: Vec<String>,
    pub(super) gives: String,
    /// Whether the last argument may repeat.
    pub(super) is_variadic: bool,
    pub(super) kind: Kind,
}

impl Callable {
    /// Creates a scalar, non-variadic callable.
    pub(super) fn plain(how: CallSyntax, takes: Vec<String>, gives: &str) -> Callable {
        Callable { how, takes, gives: gives.into(), is_variadic: false, kind: Kind::Plain }
    }

    /// Returns true if both servers must agree for all arguments.
    pub(super) fn is_comparable(&self) -> bool {
        let is_own = match &self.how {
            CallSyntax::Function(name) => !is_comparable(name),
            // The same as cbrt.
            CallSyntax::Operator(name) => name == "||/",
            CallSyntax::Cast => false,
        };
        // Catalog oids differ between servers.
        let is_own = is_own || self.gives.starts_with("reg") || self.gives == "aclitem";
        // PostgreSQL reads the numbers in it as far as they go, and `1-2` is two of them.
        let is_own = is_own || self.takes == ["text"] && self.gives == "oidvector";
        // A byte as text, which may be no UTF-8 there.
        let is_own = is_own || self.takes == ["char"] && self.gives == "bpchar";
        self.kind == Kind::Plain && !is_own && self.takes.iter().all(|of| is_known(of))
    }
}

/// How a call maps rows to values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// One value per row.
    Plain,
    /// One value per row, with side effects or varying results.
    Volatile,
    /// A set of values per row.
    Set,
    /// One value for all rows.
    Aggregate,
    /// An aggregate whose last argument goes in WITHIN GROUP.
    OrderedSet,
    /// A window function.
    Window,
}

/// The call syntax.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CallSyntax {
    Function(String),
    Operator(String),
    Cast,
}

/// Functions with server-specific results: a name prefix and an exempt prefix.
const OWN: &[(&str, &str)] = &[
    // Depend on the catalog's oids, the session or the machine.
    ("pg_", ""),
    ("_pg_", ""),
    ("has_", ""),
    ("acl", ""),
    ("current_", ""),
    ("inet_client_", ""),
    ("inet_server_", ""),
    ("txid_", ""),
    ("row_security_active", ""),
    ("lo_", ""),
    ("loread", ""),
    ("lowrite", ""),
    ("obj_description", ""),
    ("shobj_description", ""),
    ("col_description", ""),
    ("to_reg", ""),
    ("reg", "regexp"),
    ("version", ""),
    ("mxid_age", ""),
    // Only in FROM, with a list of columns.
    ("json_to_record", ""),
    ("jsonb_to_record", ""),
    ("getdatabaseencoding", ""),
    ("getpgusername", ""),
    ("session_user", ""),
    ("now", ""),
    ("transaction_timestamp", ""),
    ("statement_timestamp", ""),
    // Estimates and other insides of PostgreSQL's planner and indexes.
    ("btequalimage", ""),
    ("in_range", ""),
    ("table_to_xml", ""),
    ("satisfies_hash_partition", ""),
    // PostgreSQL uses the platform's math library, which is off in the last digit.
    ("cbrt", ""),
    ("dcbrt", ""),
    // Not meant for clients.
    ("charsend", ""),
    // The one-argument form depends on the current date.
    ("age", ""),
    // With an empty string and a huge count, it runs until cancelled.
    ("repeat", ""),
];

/// Functions that Meridian's catalog has because types name them, and that it does not call.
const NAMED_ONLY: &[&str] = &[
    "array_send",
    "int2vectorsend",
    "multirange_send",
    "oidvectorsend",
    "range_send",
    "record_send",
];

/// Returns true if both servers must agree on this function. That includes some `pg_` functions.
fn is_comparable(name: &str) -> bool {
    // Only the sign of a comparison result is specified.
    if name.ends_with("cmp") {
        return false;
    }
    let about_values =
        ["pg_lsn", "pg_size_pretty", "pg_size_bytes", "pg_wal_lsn_diff", "pg_typeof"];
    about_values.iter().any(|known| name.starts_with(known))
        || !OWN
            .iter()
            .any(|(own, but)| name.starts_with(own) && (but.is_empty() || !name.starts_with(but)))
}

/// Lists a server's functions, operators and casts.
const QUESTION: &str = "
    SELECT 'f' || p.proname, p.proargtypes::text, p.prorettype::text, (p.provariadic <> 0)::text,
        CASE WHEN p.prokind = 'w' THEN 'window' WHEN a.aggkind = 'n' THEN 'aggregate' WHEN p.prokind = 'a' THEN 'ordered'
            WHEN p.proretset THEN 'set' WHEN p.provolatile = 'v' THEN 'volatile' ELSE '' END
    FROM pg_proc p LEFT JOIN pg_aggregate a ON a.aggfnoid = p.oid WHERE p.oid < 16384
    UNION ALL
    SELECT 'o' || o.oprname, concat_ws(' ', nullif(o.oprleft, 0), o.oprright), o.oprresult::text, 'false', '' FROM pg_operator o
    WHERE o.oid < 16384
    UNION ALL
    SELECT 'c', c.castsource::text, c.casttarget::text, 'false', '' FROM pg_cast c WHERE c.castsource < 16384 AND c.casttarget < 16384";

/// Returns the callables that both servers expose to SQL, in a stable order.
pub(super) async fn common(ours: &Session, theirs: &Session) -> anyhow::Result<Vec<Callable>> {
    let names = theirs.rows("SELECT oid::text, typname FROM pg_type WHERE oid < 16384").await?;
    let names: BTreeMap<String, String> =
        names.into_iter().map(|mut row| (row.remove(0), row.remove(0))).collect();
    let ours = ours.rows(QUESTION).await?;
    let ours: BTreeSet<&[String]> = ours.iter().map(|row| &row[..3]).collect();
    let mut found = Vec::new();
    for row in theirs.rows(QUESTION).await?.iter().filter(|row| ours.contains(&row[..3])) {
        let [what, takes, gives, variadic, kind] = &row[..] else { continue };
        let how = match what.split_at(1) {
            ("f", name) => CallSyntax::Function(name.into()),
            ("o", name) => CallSyntax::Operator(name.into()),
            _ => CallSyntax::Cast,
        };
        let kind = match kind.as_str() {
            "window" => Kind::Window,
            "aggregate" => Kind::Aggregate,
            "ordered" => Kind::OrderedSet,
            "set" => Kind::Set,
            "volatile" => Kind::Volatile,
            _ => Kind::Plain,
        };
        let name = |oid: &str| names.get(oid).cloned().unwrap_or_default();
        let takes: Vec<String> = takes.split_whitespace().map(name).collect();
        let (gives, is_variadic) = (name(gives), variadic == "true");
        // Types that only C functions can use.
        let is_inner = |of: &String| {
            ["cstring", "_cstring", "internal", "trigger"].contains(&of.as_str())
                || of.ends_with("_handler")
        };
        if !takes.iter().chain([&gives]).any(is_inner) && !NAMED_ONLY.contains(&&what[1..]) {
            found.push(Callable { how, takes, gives, is_variadic, kind });
        }
    }
    // Every type can be read from a text, and be written as one.
    for (of, _) in values::TYPES {
        for (from, to) in [("text", *of), (*of, "text")] {
            found.push(Callable::plain(CallSyntax::Cast, vec![from.to_owned()], to));
        }
    }
    found.sort();
    found.dedup();
    Ok(found)
}

/// Returns true if the type has sample values or is polymorphic.
fn is_known(of: &str) -> bool {
    values::values(of).is_some() || of.starts_with("any") || of == "record"
}
