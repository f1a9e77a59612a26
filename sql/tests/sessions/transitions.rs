//! Online ALTER TABLE must yield the same rows, definitions and errors as in a block, despite
//! concurrent writes.

use std::sync::Arc;

use sql::row::{index_span, table_span};
use sql::session::{Session, TxnStatus, resume_jobs};
use sql_catalog::descriptor::database::{DatabaseId, QualifiedTableId};
use sql_catalog::descriptor::{FIRST_INDEX, TableId};
use txn::db::{Access, Txn, TxnOptions};
use txn_testing::LocalCluster;

use super::ingestion::{change_with_writes, ingested};
use super::jobs::{begin, comes_to, on_mortal_node, youngest};
use super::{db, engine, new_session, ok, pause, run, session, state};

/// Returns the setup SQL. A blocked job has processed about two thirds of `t`.
fn tables(key: &str) -> String {
    format!(
        "create domain known as int not null; create domain lot as uuid default gen_random_uuid(); create domain three as known default 3;
         create table p (id int primary key); insert into p select generate_series(0, 799);
         create table t (a int {key}, b int references p on delete cascade, c text unique, e int check (e >= 0), s timestamp);
         create index on t (b desc); create index on t ((e % 7)) where e > 3;
         insert into t select g, g % 700, 'x' || g, g, '2020-06-01'::timestamp + g * interval '1 minute' from generate_series(1, 1400) g"
    )
}

/// Writes before, after and across the job's checkpoint.
const WRITES: &[&str] = &[
    "update t set e = e + 1 where a in (3, 1390)",
    "update t set a = -a where a in (4, 1391)",
    "update t set a = a + 5000 where a in (5, 1392)",
    "update t set c = c || 'y' where a in (6, 1393)",
    "update t set c = 'x' || 2789 - a where a in (1394, 1395)",
    "delete from t where a in (7, 1396)",
    "insert into t values (7, 1, 'x1396', 9, '2021-01-01'), (9000, 2, 'new', 0, '2021-01-01')",
    "insert into t values (0, 0, 'x8'), (0, 0, 'x1397') on conflict (c) do update set b = 5",
    "merge into t using (values (9), (1398)) v(k) on a = k when matched then update set e = 4",
    "delete from p where id = 699",
];

async fn place(session: &mut Session) -> QualifiedTableId {
    let oid = ok(session, "select 't'::regclass::oid").await[0].parse().expect("an oid");
    DatabaseId::FIRST.place(TableId(oid))
}

/// Blocks a job at its third batch.
async fn hold_up(cluster: &Arc<LocalCluster>, session: &mut Session) -> Txn {
    let span = index_span(place(session).await, FIRST_INDEX);
    let rows = db(cluster).begin(TxnOptions::default()).scan(span.start, span.end, 1_050).await;
    let mut txn = db(cluster).begin(TxnOptions::default());
    txn.read(rows.expect("reads").pop().expect("a row").key, Access::FOR_UPDATE)
        .await
        .expect("locks");
    txn
}

/// Returns the definitions, the rows through each index, and the key count of `t` after cleanup.
async fn everything(cluster: &Arc<LocalCluster>, session: &mut Session) -> Vec<String> {
    let mut all = Vec::new();
    for text in [
        "select attname, attnum, format_type(atttypid, atttypmod), attnotnull, attidentity, attgenerated from pg_attribute \
         where attrelid = 't'::regclass and attnum > 0 and not attisdropped order by 2",
        "select conname, convalidated, pg_get_constraintdef(oid) from pg_constraint where conrelid = 't'::regclass order by 1",
        "select indexdef from pg_indexes where tablename = 't' order by 1",
        "select relname from pg_class where relnamespace = 'public'::regnamespace order by 1",
        "select count(*), md5(string_agg((to_jsonb(t) - 'own')::text, '' order by c)) from t",
        "select count(distinct to_jsonb(t) -> 'own') in (0, count(*)) from t",
        "select md5(string_agg(c, '' order by c)) from t where b between 0 and 9999",
        "select md5(string_agg(b::text, '' order by c)) from t where c between 'a' and 'z'",
        "select md5(string_agg(c, '' order by c)) from t where e % 7 between 0 and 6 and e > 3",
    ] {
        all.extend(ok(session, text).await);
    }
    pause(5_000).await;
    let span = table_span(place(session).await);
    let keys = db(cluster).begin(TxnOptions::default()).scan(span.start, span.end, 99_999).await;
    all.push(format!("{} keys", keys.expect("reads").len()));
    all
}

/// Columns called `own` have values that depend on when their rows were written.
const CHANGES: &[(&str, &str)] = &[
    ("", "alter table t add primary key (a)"),
    ("", "alter table t add primary key (c, a) using hash"),
    ("", "alter table t add primary key (a) deferrable"),
    ("", "alter table t add own bigserial primary key"),
    ("primary key", "alter table t drop constraint t_pkey"),
    ("primary key", "alter table t drop constraint t_pkey, add primary key (b, a)"),
    ("primary key", "alter table t drop a"),
    ("primary key", "alter table t alter a type text using 'k' || a"),
    ("primary key", "alter table t alter e type numeric using e * 1.5"),
    ("primary key", "alter table t alter b type smallint"),
    ("primary key", "alter table t alter b type int using least(b, 600)"),
    ("primary key", "alter table t alter s type timestamptz"),
    ("primary key", "alter table t alter s type text"),
    ("primary key", "alter table t add own uuid not null unique default gen_random_uuid()"),
    ("primary key", "alter table t add d int unique"),
    ("primary key", "alter table t add own lot, add d three, alter a type known"),
    (
        "primary key",
        "alter table t add d int not null default 700 references p check (d > b), add f text generated always as (upper(c)) stored unique",
    ),
    (
        "primary key",
        "alter table t alter a type bigint, alter b set not null, add unique (b, a) deferrable, add check (a * 1000000000 <> 1)",
    ),
    (
        "primary key",
        "alter table t add d int default 2, alter d type text using d || c, alter d drop default, alter d set not null",
    ),
];

#[tokio::test(start_paused = true)]
async fn a_job_and_a_block_produce_the_same_table() {
    for (key, change) in CHANGES {
        let cluster = LocalCluster::new();
        let there = engine(&cluster);
        resume_jobs(&there);
        let mut one = session(&there);
        ok(&mut one, &tables(key)).await;
        let before = everything(&cluster, &mut one).await;
        let lock = hold_up(&cluster, &mut one).await;
        let runner = on_mortal_node(&cluster, change);
        pause(3_000).await;
        runner.crash();
        let (_, status, rows) = youngest(&mut one).await;
        assert!(status == "running" && (500..1_050).contains(&rows), "{change}: {status} {rows}");
        let during = everything(&cluster, &mut one).await;
        let is_seen = |line: &&String| {
            !line.ends_with("keys") && !line.contains("_seq") && !line.starts_with("SELECT")
        };
        assert!(
            during.iter().filter(is_seen).eq(before.iter().filter(is_seen)),
            "{change}: {during:?}"
        );
        let mut writer = session(&there);
        ok(&mut writer, &format!("pause job {}", youngest(&mut one).await.0)).await;
        drop(lock);
        // The writer's settings must not affect the converted values.
        ok(&mut writer, "set timezone = 'Asia/Tokyo'; set datestyle = 'German'").await;
        for text in WRITES {
            ok(&mut writer, text).await;
        }
        ok(&mut writer, &format!("resume job {}", youngest(&mut one).await.0)).await;
        comes_to(&mut one, "succeeded").await;
        let by_job = everything(&cluster, &mut one).await;

        let cluster = LocalCluster::new();
        let mut one = session(&engine(&cluster));
        ok(&mut one, &tables(key)).await;
        ok(&mut one, &format!("begin; {}; {change}; commit", WRITES.join(";"))).await;
        assert_eq!(by_job, everything(&cluster, &mut one).await, "{change}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_job_reports_the_same_error_as_a_block_and_leaves_nothing() {
    let cluster = LocalCluster::new();
    let mut one = session(&engine(&cluster));
    ok(&mut one, &tables("")).await;
    ok(&mut one, "update t set s = null where a = 1399; create view v as select s from t").await;
    let before = everything(&cluster, &mut one).await;
    for change in [
        "add primary key (b)",
        "add primary key (s)",
        "add primary key (b) deferrable",
        "add d serial references p",
        "add d int default 800 references p",
        "add d serial check (d < 1399)",
        "add d int unique nulls not distinct",
        "alter e type int using e - 2",
        "alter b type int using b + 101",
        "drop s cascade, add d int default 1, add check (a + d < 1400)",
        "add primary key (a), alter s set not null",
    ] {
        let change = format!("alter table t {change}");
        let (jobs, by_job) = (
            ok(&mut one, "show jobs").await.len(),
            run(&mut one, &change).await.expect_err(&change),
        );
        assert_eq!(ok(&mut one, "show jobs").await.len(), jobs + 1, "{change}");
        assert_eq!(everything(&cluster, &mut one).await, before, "{change}");
        let by_block = run(&mut one, &format!("begin; {change}")).await.expect_err(&change);
        ok(&mut one, "rollback").await;
        assert_eq!((by_job.state, by_job.message), (by_block.state, by_block.message), "{change}");
    }
    // The rows still hold marks and shadow columns from the failed jobs.
    ok(&mut one, "alter table t add d int default 5, add primary key (a, d)").await;
    assert_eq!(ok(&mut one, "select sum(d) from t where a > 0").await[0], "7000");
}

#[tokio::test(start_paused = true)]
async fn writers_obey_both_forms_and_see_the_first() {
    let cluster = LocalCluster::new();
    let here = engine(&cluster);
    let mut one = session(&here);
    ok(&mut one, &tables("")).await;
    let lock = hold_up(&cluster, &mut one).await;
    let client = begin(
        &here,
        "alter table t add primary key (a), add d int default 750 references p, alter e type smallint, add check (e <> 5000)",
    );
    pause(1_000).await;
    for (text, expected) in [
        ("insert into t (a) values (1)", "23505"),
        ("insert into t (a) values (null)", "23502"),
        ("insert into t (a, e) values (0, 5000)", "23514"),
        ("insert into t (a, e) values (0, 50000)", "22003"),
        ("delete from p where id = 750", "23503"),
        ("select d from t", "42703"),
        ("drop table p cascade", "55006"),
    ] {
        let error = run(&mut one, text).await.expect_err(text);
        assert!(
            error.state.as_str() == expected && !format!("{error:?}").contains("\\0"),
            "{text}: {error:?}"
        );
    }
    assert!(run(&mut one, "select U&\"\\00000\" from t").await.is_err());
    // Deleting a duplicate ahead of the backfill must keep the other row's entries.
    ok(&mut one, "insert into t (a, b) values (1399, 699); delete from t where c = 'x1399'").await;
    drop(lock);
    client.await.unwrap().unwrap();
    assert_eq!(
        ok(&mut one, "select a, d from t where b = 699").await,
        ["699,750", "1399,750", "SELECT 2"]
    );
}

/// The DELETE found no referencing row and does not check again.
#[tokio::test(start_paused = true)]
async fn a_job_makes_no_row_refer_to_a_key_that_is_being_deleted() {
    let cluster = LocalCluster::new();
    let here = engine(&cluster);
    let mut one = session(&here);
    ok(&mut one, &tables("")).await;
    let lock = hold_up(&cluster, &mut one).await;
    let client =
        begin(&here, "alter table t add d int generated always as (a / 2) stored references p");
    pause(1_000).await;
    ok(&mut one, "begin isolation level read committed; delete from p where id = 700").await;
    drop(lock);
    pause(4_000).await;
    ok(&mut one, "commit").await;
    assert_eq!(client.await.unwrap().unwrap_err().state.as_str(), "23503");
}

#[tokio::test(start_paused = true)]
async fn a_statement_that_has_come_to_mean_something_else_fails() {
    let cluster = LocalCluster::new();
    let here = engine(&cluster);
    let mut one = session(&here);
    ok(&mut one, &tables("")).await;
    let lock = hold_up(&cluster, &mut one).await;
    ok(&mut one, "create schema other; create function other.f(int) returns bool return true")
        .await;
    let mut two = session(&here);
    ok(&mut two, "set search_path = public, other").await;
    let meanwhile = async {
        pause(1_000).await;
        ok(&mut one, "create function public.f(int) returns bool return false").await;
        drop(lock);
    };
    let (found, ()) = futures::join!(
        state(&mut two, "alter table t add primary key (a), add check (f(a))"),
        meanwhile
    );
    assert_eq!(found, "55000");
}

#[tokio::test(start_paused = true)]
async fn an_index_that_is_built_anew_keeps_its_zone() {
    let mut one = new_session();
    ok(&mut one, &tables("")).await;
    ok(&mut one, "alter index t_c_key configure zone using num_replicas = 5").await;
    let before = ok(&mut one, "show zone configurations").await;
    ok(&mut one, "alter table t add primary key (a)").await;
    pause(5_000).await;
    assert_eq!(ok(&mut one, "show zone configurations").await, before);
}

#[tokio::test(start_paused = true)]
async fn changes_in_a_block_run_as_jobs_on_request() {
    let mut one = new_session();
    ok(&mut one, &tables("")).await;
    ok(&mut one, "begin; alter table t add primary key (a); rollback").await;
    assert_eq!(ok(&mut one, "show jobs").await.len(), 1);
    ok(&mut one, "set autocommit_before_ddl = on").await;
    ok(&mut one, "begin; delete from t where a = 1; alter table t add primary key (a); delete from t where a = 2").await;
    assert_eq!(one.status(), TxnStatus::InBlock);
    ok(&mut one, "rollback").await;
    assert_eq!(youngest(&mut one).await.1, "succeeded");
    assert_eq!(ok(&mut one, "select min(a) from t").await[0], "2");
    assert_eq!(state(&mut one, "begin; create unique index on t (b)").await, "23505");
    assert_eq!(one.status(), TxnStatus::Failed);
    assert_eq!(state(&mut one, "rollback; begin read only; drop table t").await, "25006");
}

#[tokio::test(start_paused = true)]
async fn a_job_that_ingests_gives_the_same_table_as_a_block() {
    // A new key, a serial key, a converted key, a converted indexed column and an unindexed one.
    for (key, change) in [0, 3, 7, 8, 11].map(|at| CHANGES[at]) {
        let (mut results, writes) = (Vec::new(), WRITES.join(";"));
        for by_job in [true, false] {
            let cluster = LocalCluster::new();
            let mut one = session(&engine(&cluster));
            ok(&mut one, &tables(key)).await;
            match by_job {
                true => change_with_writes(&cluster, change, &writes).await.expect(change),
                false => ok(&mut one, &format!("begin; {writes}; {change}; commit")).await,
            };
            assert_eq!(ingested(&cluster).await > 0, by_job, "{change}");
            pause(15_000).await;
            results.push(everything(&cluster, &mut one).await);
        }
        assert_eq!(results[0], results[1], "{change}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_conversion_uses_the_time_of_its_statement() {
    for change in [
        "alter table t alter s type timestamptz using now()",
        "alter table t alter s type timestamptz using statement_timestamp()",
        "alter table t alter s type timestamptz using (left(a::text, 0) || 'now')::timestamptz",
        "alter table t drop s, add s timestamptz default now() + random() * interval '0'",
    ] {
        let cluster = LocalCluster::new();
        let there = engine(&cluster);
        resume_jobs(&there);
        let mut one = session(&there);
        let fill = "insert into t select g from generate_series(1, 1400) g";
        ok(&mut one, &format!("create table t (a int primary key, s text); {fill}")).await;
        let lock = hold_up(&cluster, &mut one).await;
        let runner = on_mortal_node(&cluster, change);
        pause(3_000).await;
        runner.crash();
        assert_eq!(youngest(&mut one).await.1, "running", "{change}");
        drop(lock);
        ok(&mut one, "update t set a = a where a = 1400").await;
        comes_to(&mut one, "succeeded").await;
        let times = ok(&mut one, "select count(distinct s), count(s) from t").await;
        assert_eq!(times[0], "1,1400", "{change}");
    }
}
