//! Changes of a partitioned table run as one job, which takes effect in all partitions or in none.

use std::sync::Arc;

use sql::row::{DATA_PREFIX, prefix_span};
use sql::session::{Session, resume_jobs};
use txn::db::TxnOptions;
use txn_testing::LocalCluster;

use super::jobs::{begin, comes_to, on_mortal_node, youngest};
use super::{db, engine, first, ok, pause, run, session, state};

/// `t1` has its columns in another order, and `t2` has partitions, of which one is empty.
const TABLES: &str = "create table p (id int primary key) partition by hash (id);
    create table p0 partition of p for values with (modulus 2, remainder 0);
    create table p1 partition of p for values with (modulus 2, remainder 1);
    insert into p select generate_series(0, 99);
    create table t (a int not null, b int, c text, e int) partition by range (a);
    create table t1 (e int, c text, b int, a int not null);
    alter table t attach partition t1 for values from (minvalue) to (301);
    create table t2 partition of t for values from (301) to (9000) partition by range (a);
    create table t2a partition of t2 for values from (301) to (2000);
    create table t2b partition of t2 for values from (2000) to (9000);
    create index on t (e);
    insert into t select g, g % 100, 'x' || g, g from generate_series(1, 900) g";

/// They reach the finished partition, the current one and the empty one, and move rows among them.
const WRITES: &[&str] = &[
    "update t set b = 7, c = c || 'y', e = e + 1 where a in (3, 305, 890)",
    "update t set a = a + 3000 where a in (4, 306, 891)",
    "update t set a = -a where a in (307, 892)",
    "update t set a = 1500 where a = 5",
    "delete from t where a in (6, 308, 893)",
    "insert into t values (6, 1, 'new', 1), (1600, 2, 'newer', 2), (2500, 3, 'newest', 3)",
];

/// The column `own` has values that differ between runs.
const CHANGES: &[&str] = &[
    "create index on t (b)",
    "create unique index concurrently u on t (a, upper(c)) where b > 3",
    "alter table t add unique (a, c)",
    "alter table t add primary key (a)",
    "alter table t add check (b < 100), alter c set not null",
    "alter table t add foreign key (b) references p",
    "alter table t add own uuid not null default gen_random_uuid()",
    "alter table t add d int generated always as (b * 2) stored, add f int default 5 references p",
    "alter table t alter e type numeric using e * 1.5",
];

async fn definitions(session: &mut Session) -> Vec<String> {
    let mut all = Vec::new();
    for text in [
        "select attrelid::regclass::text, attname, format_type(atttypid, atttypmod), attnotnull, attinhcount from pg_attribute
         where attrelid in (select relid from pg_partition_tree('t')) and attnum > 0 and not attisdropped order by 1, attnum",
        "select conrelid::regclass::text, conname, conparentid = 0, pg_get_constraintdef(oid) from pg_constraint
         where connamespace = 'public'::regnamespace and convalidated order by 1, 2",
        "select pg_get_indexdef(indexrelid), indisvalid, (select inhparent::regclass from pg_inherits where inhrelid = indexrelid)
         from pg_index where indrelid in (select relid from pg_partition_tree('t')) order by 1",
    ] {
        all.extend(ok(session, text).await);
    }
    all
}

/// Returns the definitions, the rows through each index, and the number of keys after the cleanup.
async fn everything(cluster: &Arc<LocalCluster>, session: &mut Session) -> Vec<String> {
    let mut all = definitions(session).await;
    ok(session, "set enable_seqscan = off").await;
    for condition in ["true", "b >= 0", "e >= 0", "a > -9999", "a > -9999 and b > 3"] {
        let rows = "md5(string_agg((to_jsonb(t) - 'own')::text, '' order by c))";
        all.extend(ok(session, &format!("select count(*), {rows} from t where {condition}")).await);
    }
    all.extend(ok(session, "select count(distinct to_jsonb(t) -> 'own') from t").await);
    pause(20_000).await;
    let span = prefix_span(&[DATA_PREFIX]);
    let keys = db(cluster).begin(TxnOptions::default()).scan(span.start, span.end, 99_999).await;
    all.push(format!("{} keys", keys.expect("reads").len()));
    all
}

/// Returns [`everything`] after a script that starts no job.
async fn without_job(setup: &str, writes: &[&str], change: &str) -> Vec<String> {
    let cluster = LocalCluster::new();
    let mut one = session(&engine(&cluster));
    let change = change.replace("concurrently", "");
    ok(&mut one, &format!("{setup}; {}; begin; {change}; commit", writes.join(";"))).await;
    everything(&cluster, &mut one).await
}

#[tokio::test(start_paused = true)]
async fn a_job_that_survives_a_crash_gives_the_same_tables_as_a_block() {
    for change in CHANGES {
        let cluster = LocalCluster::new();
        let there = engine(&cluster);
        resume_jobs(&there);
        let mut one = session(&there);
        ok(&mut one, TABLES).await;
        let before = definitions(&mut one).await;
        cluster.set_apply_delay(std::time::Duration::from_millis(100));
        let runner = on_mortal_node(&cluster, change);
        while ok(&mut one, "show jobs").await.len() < 2 || youngest(&mut one).await.2 < 300 {
            pause(20).await;
        }
        runner.crash();
        cluster.set_apply_delay(std::time::Duration::ZERO);
        let (id, status, rows) = youngest(&mut one).await;
        assert!(status == "running" && (300..900).contains(&rows), "{change}: {status} {rows}");
        assert_eq!(definitions(&mut one).await, before, "{change}");
        ok(&mut one, &format!("pause job {id}")).await;
        for text in WRITES {
            ok(&mut one, text).await;
        }
        ok(&mut one, &format!("resume job {id}")).await;
        comes_to(&mut one, "succeeded").await;
        let expected = without_job(TABLES, WRITES, change).await;
        assert_eq!(everything(&cluster, &mut one).await, expected, "{change}");
    }
}

/// The writes meet a partition whose ingested indexes are published, while the job continues.
#[tokio::test(start_paused = true)]
async fn writers_maintain_a_partition_that_was_rebuilt_by_ingestion() {
    for change in CHANGES.iter().filter(|change| !change.contains("references")) {
        let cluster = LocalCluster::new();
        let there = engine(&cluster);
        let (mut one, mut changer) = (session(&there), session(&there));
        ok(&mut one, TABLES).await;
        ok(&mut changer, "set ingest_threshold = 40").await;
        cluster.set_apply_delay(std::time::Duration::from_millis(100));
        let changed = tokio::spawn(async move { run(&mut changer, change).await });
        while ok(&mut one, "show jobs").await.len() < 2 {
            pause(20).await;
        }
        // This lease keeps the job from publishing in the second partition.
        ok(&mut one, "begin isolation level read committed; delete from t2a where a = 1999").await;
        cluster.set_apply_delay(std::time::Duration::ZERO);
        pause(5_000).await;
        assert_eq!(youngest(&mut session(&there)).await.1, "running", "{change}");
        ok(&mut one, &format!("{}; commit", WRITES.join(";"))).await;
        changed.await.expect("ends").expect(change);
        let expected = without_job(TABLES, WRITES, change).await;
        assert_eq!(everything(&cluster, &mut one).await, expected, "{change}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_in_the_last_partition_reverts_all() {
    let setup =
        format!("{TABLES}; insert into t values (8000, 100, null, 0), (8000, 100, null, 0)");
    let before = without_job(&setup, &[], "select").await;
    for threshold in [0, 40] {
        let cluster = LocalCluster::new();
        let mut one = session(&engine(&cluster));
        ok(&mut one, &format!("{setup}; set ingest_threshold = {threshold}")).await;
        for (change, code) in [
            ("create unique index on t (a, (b + 1))", "23505"),
            ("alter table t add primary key (a)", "23505"),
            ("alter table t add check (b < 100)", "23514"),
            ("alter table t alter c set not null", "23502"),
            ("alter table t add foreign key (b) references p", "23503"),
            ("alter table t add d float default random(), alter e type text using 1 / e", "22012"),
        ] {
            assert_eq!(state(&mut one, change).await, code, "{change}");
            assert_eq!(youngest(&mut one).await.1, "failed", "{change}");
            assert_eq!(everything(&cluster, &mut one).await, before, "{change}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn partitions_come_and_go_during_an_index_build() {
    let others = [
        "create table t3 partition of t for values from (9000) to (9999)",
        "insert into t values (9500, 1, 'late', 1)",
        "drop table t2b",
        "alter table t detach partition t1",
    ];
    let cluster = LocalCluster::new();
    let there = engine(&cluster);
    let mut one = session(&there);
    let setup = format!("{TABLES}; insert into t values (2500); create index own on t2b (b)");
    ok(&mut one, &setup).await;
    cluster.set_apply_delay(std::time::Duration::from_millis(100));
    let built = begin(&there, "create index on t (b)");
    while !ok(&mut one, "show jobs").await[0].contains("CREATE INDEX") {
        pause(20).await;
    }
    let (id, ..) = youngest(&mut one).await;
    ok(&mut one, &format!("pause job {id}")).await;
    cluster.set_apply_delay(std::time::Duration::ZERO);
    for text in others {
        ok(&mut one, text).await;
    }
    ok(&mut one, &format!("resume job {id}")).await;
    built.await.expect("ends").expect("succeeds");
    let setup = format!("{setup}; begin; create index on t (b); commit");
    let expected = without_job(&setup, &others, "select").await;
    assert_eq!(everything(&cluster, &mut one).await, expected);
    ok(&mut one, "drop index t1_b_idx").await;
}

#[tokio::test(start_paused = true)]
async fn a_constraint_is_validated_in_all_partitions_or_in_none() {
    let cluster = LocalCluster::new();
    let mut one = session(&engine(&cluster));
    ok(&mut one, &format!("{TABLES}; insert into t values (8000, 100)")).await;
    ok(&mut one, "alter table t add constraint k foreign key (b) references p not valid").await;
    ok(&mut one, "alter table t add constraint c check (b < 100) not valid").await;
    // A job validates each partition at another time, so a row must not move to a finished one unchecked.
    ok(&mut one, "begin; alter table t drop constraint c").await;
    assert_eq!(state(&mut one, "update t set a = 0 where a = 8000").await, "23503");
    ok(&mut one, "rollback").await;
    let valid = "select count(*) from pg_constraint where conname in ('k', 'c') and convalidated";
    for (name, code) in [("k", "23503"), ("c", "23514")] {
        assert_eq!(
            state(&mut one, &format!("alter table t validate constraint {name}")).await,
            code
        );
        assert_eq!(youngest(&mut one).await.1, "failed");
    }
    assert_eq!(first(&mut one, valid).await, "0");
    ok(&mut one, "delete from t where a = 8000").await;
    for name in ["k", "c"] {
        ok(&mut one, &format!("alter table t validate constraint {name}")).await;
        let (_, status, rows) = youngest(&mut one).await;
        assert_eq!((&*status, rows), ("succeeded", 900));
    }
    assert_eq!(first(&mut one, valid).await, "10");
}
