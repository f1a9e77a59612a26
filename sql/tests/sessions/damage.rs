//! Tests decoding of corrupted catalog records.

use kv_sim::damage::damaged;
use sql::catalog::is_readable;
use txn::db::TxnOptions;
use txn_testing::LocalCluster;

use super::{db, engine, ok, session};

/// A schema that uses every descriptor feature.
const SCHEMA: [&str; 19] = [
    "create role ann",
    "create type mood as enum ('low', 'high')",
    "create type pair as (a int, b mood[])",
    "create collation numbers (provider = icu, locale = 'en-u-kn-true')",
    "create domain word as text collate numbers not null default 'none' check (value <> 'bad')",
    "create table t (id serial primary key, m mood, w word unique, p pair, n numeric(10, 2) check (n > 0))",
    "alter table t add column added interval default '1 day'",
    "create index on t (lower(w), n desc) include (m) where id > 0",
    "create table whole (id int generated always as identity, ref int references t on delete cascade) partition by range (ref)",
    "create table part partition of whole for values from (1) to (10)",
    "create view v as select id, m from t with check option",
    "create materialized view total as select sum(n) from t",
    "create function add(a int, b int default 1, out c int) language sql as 'select a + b'",
    "create aggregate summed(int) (sfunc = int4pl, stype = int, initcond = '10')",
    "create function fired() returns trigger language plpgsql as 'begin return new; end'",
    "create trigger g before update of m on t for each row when (new.id > 0) execute function fired()",
    "grant update (n), select on t to ann with grant option",
    "alter default privileges grant select on tables to ann",
    "insert into t (w) values ('one')",
];

#[tokio::test(start_paused = true)]
async fn it_is_refused_or_understood() {
    let cluster = LocalCluster::new();
    let mut session = session(&engine(&cluster));
    for text in SCHEMA {
        ok(&mut session, text).await;
    }
    let mut txn = db(&cluster).begin(TxnOptions::default());
    // Descriptors, names and sequences.
    for prefix in [&b"\x02d"[..], b"\x02n", b"\x03"] {
        let span = sql::row::prefix_span(prefix);
        let mut rows = txn.scan(span.start, span.end, usize::MAX).await.unwrap();
        rows.retain(|row| {
            row.key[0] == 2 || sql_catalog_store::image::sequence_of(&row.key).is_some()
        });
        assert!(!rows.is_empty());
        for whole in rows.into_iter().map(|row| row.value) {
            assert!(is_readable(&whole));
            assert!(damaged(&whole).filter(|bytes| !is_readable(bytes)).count() > 0);
        }
    }
}
