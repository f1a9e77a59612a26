//! A migrated database has the source's collation.

use super::postgres::psql;
use super::{Servers, assert_has};

const SCHEMA: &str = "CREATE TABLE person (name text PRIMARY KEY, tags text[], \
        low text GENERATED ALWAYS AS (lower(name)) STORED) PARTITION BY RANGE (name); \
    CREATE TABLE early PARTITION OF person FOR VALUES FROM (MINVALUE) TO ('m'); \
    CREATE TABLE late PARTITION OF person DEFAULT; \
    INSERT INTO person SELECT n, ARRAY[n] FROM unnest('{a,Zoe,b,Émile,B,İz,éa}'::text[]) AS n";
const ORDERED: &str = "SELECT tableoid::regclass, * FROM person ORDER BY name; \
    SELECT name FROM person WHERE name > 'b' ORDER BY tags DESC; \
    SELECT min(name), max(low), upper('ß') FROM person";

#[test]
fn a_missing_target_gets_the_locale_of_the_source() {
    let servers = Servers::with_database("LOCALE_PROVIDER icu ICU_LOCALE 'en-US'");
    servers.in_source(SCHEMA);
    servers.node.sql("DROP DATABASE copy");
    servers.migrate(&["--status"]).exits_with(1);
    let output = servers.migrate(&["--check"]).exits_with(0);
    assert!(!output.contains("sorts"), "{output}");
    let first = servers.target.replace("/copy", "/defaultdb");
    assert_eq!(psql(&first, "SELECT count(*) FROM pg_database WHERE datname = 'copy'"), "0");
    servers.migrate(&["--cutover"]).exits_with(0);
    assert_eq!(psql(&servers.target, ORDERED), servers.in_source(ORDERED));
}

#[test]
fn the_check_names_the_columns_that_sort_differently() {
    let servers = Servers::with_database("LOCALE_PROVIDER icu ICU_LOCALE 'sv'");
    servers.in_source(
        "CREATE TABLE word (same text, other varchar(9), bytes text COLLATE \"C\"); \
         INSERT INTO word VALUES ('a', 'zebra', 'ä'), ('B', 'ärlig', 'z'), (NULL, 'apa', NULL)",
    );
    servers.node.sql("DROP DATABASE copy");
    let first = servers.target.replace("/copy", "/defaultdb?options=-cdatabase_locales%3Don");
    psql(&first, "CREATE DATABASE copy LOCALE 'de_DE.UTF-8'");
    let output = servers.migrate(&["--check"]).exits_with(0);
    assert_has(
        &output,
        &[
            "sorts text by the locale sv, and Meridian by the locale de_DE.UTF-8",
            "public.word.other sorts differently: Meridian puts 'ärlig' before 'zebra'",
        ],
    );
    assert_eq!(output.matches("sorts differently").count(), 1, "{output}");
}
