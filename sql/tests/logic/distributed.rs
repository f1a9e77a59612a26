//! Runs the scripts in a distributed database, where they must give the same results.

use std::collections::BTreeMap;

use super::{BASIC, Record, records, run_scripts};

/// Scripts about how rows are stored or placed, or in which order they are read, and those whose
/// tenants would be too long for a key.
const PHYSICAL: [&str; 10] = [
    "analyze_expressions",
    "buckets",
    "distribution",
    "hash_indexes",
    "index_entry_size",
    "ranges",
    "unread_errors",
    "zone_configurations",
    "zone_dumps",
    "zone_partitions",
];

/// Returns a name that the script often gives to integer and text columns. Half of the scripts get the
/// second most common one, because the most common one is usually the primary key.
fn tenant_column(text: &str) -> Option<String> {
    let text = text.to_lowercase();
    let words: Vec<&str> = text.split([' ', ',', '(', ')', '\n']).collect();
    let mut counts = BTreeMap::<&str, usize>::new();
    for [name, ty] in words.array_windows() {
        let is_name = name.starts_with(char::is_alphabetic)
            && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_')
            && !["as", "returns", "type", "setof", "of"].contains(name);
        if is_name && ["int", "integer", "bigint", "serial", "text"].contains(ty) {
            *counts.entry(name).or_default() += 1;
        }
    }
    let mut names: Vec<_> = counts.into_iter().collect();
    names.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    names.get(text.len() % 2).or(names.first()).map(|(name, _)| (*name).to_owned())
}

/// Returns a script's records after one that distributes its database. Plans may differ, and so may the
/// order of rows that a query does not sort.
fn distributed(text: &str) -> Vec<Record> {
    let mut records = records(text);
    let is_special =
        |it: &Record| it.head.starts_with("version") || it.head.starts_with("database");
    let Some(column) = tenant_column(text).filter(|_| !records.iter().any(is_special)) else {
        return Vec::new();
    };
    for record in records.iter_mut().filter(|record| record.head.starts_with("query")) {
        let sql = record.sql.to_lowercase();
        if sql.starts_with("explain") {
            record.head = "statement ok".to_owned();
            record.checks_messages = false;
        } else if !sql.contains("order by") {
            record.head.push_str(" rowsort");
        }
    }
    let sql = format!("ALTER DATABASE postgres DISTRIBUTE BY \"{column}\" WITH (shards = 3)");
    let head = "statement ok".to_owned();
    records.insert(0, Record { line: 0, head, sql, expected: Vec::new(), checks_messages: false });
    records
}

#[test]
fn basic_scripts_give_the_same_results_when_distributed() {
    run_scripts(|name| BASIC.contains(&name), distributed);
}

#[test]
fn scripts_give_the_same_results_when_distributed() {
    run_scripts(|name| !BASIC.contains(&name) && !PHYSICAL.contains(&name), distributed);
}
