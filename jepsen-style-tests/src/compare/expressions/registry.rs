//! What can be called: functions, operators and casts that both servers have.

use std::collections::{BTreeMap, BTreeSet};

use super::super::session::Session;
use super::values;

/// Something that can be called.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Callable {
    pub(super) how: How,
    /// Names of types, also of those that stand for others.
    pub(super) takes: Vec<String>,
    pub(super) gives: String,
    /// As many of the last as there are.
    pub(super) is_variadic: bool,
}

/// How it is written.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum How {
    Function(String),
    Operator(String),
    Cast,
}

/// Functions whose answers are a server's own affair: by how their names begin, but for those that begin otherwise.
const OWN: &[(&str, &str)] = &[
    // Of the catalog, the session and the machine: the oids of one mean nothing to the other.
    ("pg_", ""),
    ("_pg_", ""),
    ("has_", ""),
    ("acl", ""),
    ("current_", ""),
    ("inet_client_", ""),
    ("inet_server_", ""),
    ("txid_", ""),
    ("row_security_active", ""),
    ("obj_description", ""),
    ("shobj_description", ""),
    ("col_description", ""),
    ("to_reg", ""),
    ("reg", "regexp"),
    ("version", ""),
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
    // PostgreSQL asks the machine's mathematics, which is wrong in the last digit.
    ("cbrt", ""),
    ("dcbrt", ""),
    // For others than clients.
    ("array_send", ""),
    ("range_send", ""),
    ("multirange_send", ""),
    ("charsend", ""),
    // Of one argument it is the time since today.
    ("age", ""),
    // Runs until it is stopped for as many empty texts as one asks for.
    ("repeat", ""),
];

/// True iff both must give the same for it. `pg_` has what is about values too.
fn is_comparable(name: &str) -> bool {
    // Of two that are not equal it says which is less, and by how much is nobody's business.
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

/// What is asked for a server's functions, operators and casts. Functions that write, or give another value each time, are not.
const QUESTION: &str = "
    SELECT 'f' || p.proname, p.proargtypes::text, p.prorettype::text, (p.provariadic <> 0)::text FROM pg_proc p
    WHERE p.prokind = 'f' AND p.provolatile <> 'v' AND NOT p.proretset AND p.oid < 16384
    UNION ALL
    SELECT 'o' || o.oprname, concat_ws(' ', nullif(o.oprleft, 0), o.oprright), o.oprresult::text, 'false' FROM pg_operator o
    WHERE o.oid < 16384
    UNION ALL
    SELECT 'c', c.castsource::text, c.casttarget::text, 'false' FROM pg_cast c WHERE c.castsource < 16384 AND c.casttarget < 16384";

/// Everything that both have, in an order that is always the same.
pub(super) async fn common(ours: &Session, theirs: &Session) -> anyhow::Result<Vec<Callable>> {
    let names = theirs.rows("SELECT oid::text, typname FROM pg_type WHERE oid < 16384").await?;
    let names: BTreeMap<String, String> =
        names.into_iter().map(|mut row| (row.remove(0), row.remove(0))).collect();
    let theirs: BTreeSet<Vec<String>> = theirs.rows(QUESTION).await?.into_iter().collect();
    let ours: BTreeSet<Vec<String>> = ours.rows(QUESTION).await?.into_iter().collect();
    let mut found = Vec::new();
    for row in theirs.intersection(&ours) {
        let [what, takes, gives, variadic] = &row[..] else { continue };
        let how = match what.split_at(1) {
            ("f", name) if !is_comparable(name) => continue,
            ("f", name) => How::Function(name.into()),
            // The same as cbrt.
            ("o", "||/") => continue,
            ("o", name) => How::Operator(name.into()),
            _ => How::Cast,
        };
        let name = |oid: &str| names.get(oid).cloned().unwrap_or_default();
        let callable = Callable {
            how,
            takes: takes.split_whitespace().map(name).collect(),
            gives: name(gives),
            is_variadic: variadic == "true",
        };
        // What has numbers of its own for the catalog's rows, and what only C can hold.
        let is_own = callable.gives.starts_with("reg") || callable.gives == "cstring";
        // A byte as text, which may be no UTF-8 there.
        let is_own = is_own || callable.takes == ["char"] && callable.gives == "bpchar";
        if !is_own && callable.takes.iter().all(|of| is_known(of)) {
            found.push(callable);
        }
    }
    // Every type can be read from a text, and be written as one.
    for (of, _) in values::TYPES {
        for (from, to) in [("text", *of), (*of, "text")] {
            let takes = vec![from.to_owned()];
            found.push(Callable { how: How::Cast, takes, gives: to.into(), is_variadic: false });
        }
    }
    found.sort();
    found.dedup();
    Ok(found)
}

/// True iff there are values for a type, or for those that it stands for.
fn is_known(of: &str) -> bool {
    values::values(of).is_some() || of.starts_with("any")
}
