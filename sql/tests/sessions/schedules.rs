//! Tests schedules and row-level TTL in simulated time. The simulator's drill adds faults.

use std::sync::Arc;

use sql::session::{Session, resume_jobs};
use txn_testing::LocalCluster;

use super::schema::large;
use super::{engine, new_session, ok, pause, session, state};

/// Returns sessions on two nodes that both run schedules.
fn nodes(cluster: &Arc<LocalCluster>) -> [Session; 2] {
    [engine(cluster), engine(cluster)].map(|engine| {
        resume_jobs(&engine);
        session(&engine)
    })
}

/// Returns a statement's rows, separated by semicolons.
async fn rows(session: &mut Session, text: &str) -> String {
    super::rows(session, text).await.join(";")
}

async fn shows(session: &mut Session, text: &str, expected: &str) {
    let found = rows(session, text).await;
    assert!(found.contains(expected), "{text}: {found}");
}

#[tokio::test(start_paused = true)]
async fn a_schedule_runs_once_per_time_and_keeps_ten_runs() {
    let [mut one, mut two] = nodes(&LocalCluster::new());
    ok(&mut one, "create table t (at timestamptz)").await;
    ok(&mut one, "create schedule s recurring '* * * * *' as insert into t values (now());").await;
    pause(1_000 * (12 * 60 + 5)).await;
    let count = "select count(*), count(distinct date_trunc('minute', at)) from t";
    ok(&mut two, "pause schedule s").await;
    pause(180_000).await;
    assert_eq!(rows(&mut one, count).await, "12,12");
    assert_eq!(rows(&mut one, "show jobs").await.matches("succeeded").count(), 10);
    shows(&mut one, "show schedule s", "paused").await;
    ok(&mut two, "resume schedule s").await;
    pause(60_000).await;
    ok(&mut two, "drop schedule s; drop schedule if exists s").await;
    pause(120_000).await;
    assert_eq!(rows(&mut one, count).await, "13,13");
}

#[tokio::test(start_paused = true)]
async fn a_schedule_that_is_not_due_adds_no_requests() {
    let cluster = LocalCluster::new();
    let [mut one, _two] = nodes(&cluster);
    let mut requests = Vec::new();
    for text in ["select 1", "create schedule s recurring '0 0 29 2 *' as select 1"] {
        ok(&mut one, text).await;
        pause(1_201_000).await;
        let before = cluster.sent().len();
        pause(120_000).await;
        requests.push(cluster.sent().len() - before);
    }
    assert_eq!(requests[0], requests[1]);
}

#[tokio::test(start_paused = true)]
async fn runs_do_not_overlap_and_can_be_canceled() {
    let [mut one, _two] = nodes(&LocalCluster::new());
    ok(&mut one, "create table t (a int)").await;
    let slow = "insert into t select 1 from pg_sleep(300)";
    ok(&mut one, &format!("create schedule s for {slow} recurring '* * * * *'")).await;
    pause(250_000).await;
    assert_eq!(rows(&mut one, "show jobs").await.matches("SCHEDULED").count(), 1);
    ok(&mut one, "pause schedule s; cancel job 2000000000").await;
    pause(200_000).await;
    shows(&mut one, "show schedules", "canceled").await;
    assert_eq!(rows(&mut one, "select count(*) from t").await, "0");
}

#[tokio::test(start_paused = true)]
async fn a_run_has_its_owners_privileges_and_shows_no_secret() {
    let [mut root, mut ann] = nodes(&LocalCluster::new());
    ok(&mut root, "create role ann; create table t (who text); grant insert on t to ann").await;
    ok(&mut root, "create schedule p recurring '* * * * *' as alter role ann password 'zz'").await;
    ok(&mut ann, "set role ann").await;
    let create = "create schedule s recurring '* * * * *' as insert into t values (session_user)";
    assert_eq!(state(&mut ann, create).await, "42501");
    ok(&mut root, "grant create on database postgres to ann").await;
    ok(&mut ann, create).await;
    assert_eq!(state(&mut ann, "drop schedule p").await, "42501");
    assert_eq!(rows(&mut ann, "show schedule p").await, "");
    pause(65_000).await;
    ok(&mut root, "revoke all on t from ann; revoke all on database postgres from ann").await;
    pause(60_000).await;
    assert_eq!(rows(&mut root, "select * from t").await, "ann");
    shows(&mut ann, "show schedules", "failed,permission denied for table t").await;
    shows(&mut root, "show schedule p", "succeeded").await;
    assert!(!rows(&mut root, "show schedules; show jobs").await.contains("zz"));
    assert_eq!(state(&mut root, "drop role ann").await, "2BP01");
    ok(&mut root, "reassign owned by ann to current_user; drop role ann").await;
    shows(&mut root, "show schedule s", "paused").await;
}

#[tokio::test(start_paused = true)]
async fn a_statement_is_stored_as_written() {
    let mut one = new_session();
    let text = "select 1 from pg_class as of system time '-1s'";
    ok(&mut one, &format!("create schedule daily for {text} recurring '@daily'")).await;
    ok(&mut one, &format!("create schedule copy recurring '@daily' as {text}")).await;
    assert_eq!(rows(&mut one, "show schedules").await.matches(text).count(), 2);
}

#[tokio::test(start_paused = true)]
async fn invalid_definitions_are_refused() {
    let mut one = new_session();
    for (rest, expected) in [
        ("'61 * * * *' as select 1", "22023"),
        ("'0 0 30 2 *' as select 1", "22023"),
        ("'@daily' as", "42601"),
        ("'@daily' as selec 1", "42601"),
        ("'@daily' as select $1::int", "42P02"),
        ("'@daily' as delete from missing", "42P01"),
        ("'@daily' as begin", "0A000"),
    ] {
        let text = format!("create schedule s recurring {rest}");
        assert_eq!(state(&mut one, &text).await, expected, "{text}");
    }
    for (parameters, expected) in [
        ("ttl_expire_after = '-1 day'", "22023"),
        ("ttl_expire_after = 'soon'", "22007"),
        ("ttl_expires_after = '1 day'", "22023"),
        ("ttl_job_cron = '@daily'", "22023"),
        ("ttl_expire_after = '1 day', ttl_job_cron = 'often'", "22023"),
        ("ttl_expire_after = '1 day', ttl_delete_batch_size = 0", "22023"),
        ("ttl_expiration_expression = 'a'", "42883"),
        ("ttl_expiration_expression = 'true) or (now()'", "42601"),
    ] {
        let text = format!("create table t (a int) with ({parameters})");
        assert_eq!(state(&mut one, &text).await, expected, "{text}");
    }
    assert_eq!(rows(&mut one, "show schedules").await, "");
}

#[tokio::test(start_paused = true)]
async fn ttl_deletes_in_batches_like_delete() {
    let [mut one, mut two] = nodes(&LocalCluster::new());
    let setup = "create table t (a int unique) with (ttl_expire_after = '2 minutes',
            ttl_job_cron = '* * * * *', ttl_delete_batch_size = 4);
        create table child (a int references t (a) on delete cascade);
        create table batches (size int);
        create function log() returns trigger language plpgsql as
            'begin insert into batches select count(*) from gone; return null; end';
        create trigger log after delete on t referencing old table as gone execute function log();
        insert into t select generate_series(1, 20);
        insert into child values (1), (9)";
    ok(&mut one, setup).await;
    pause(110_000).await;
    assert_eq!(rows(&mut one, "select count(*) from t").await, "20");
    ok(&mut one, "update t set ttl_expires_at = null where a = 1").await;
    ok(&mut two, "begin; select from t where a = 2 for update").await;
    pause(80_000).await;
    ok(&mut two, "commit").await;
    assert_eq!(rows(&mut one, "select a from t order by a").await, "1;2");
    assert_eq!(rows(&mut one, "select a from child").await, "1");
    assert_eq!(rows(&mut one, "select max(size), sum(size) from batches").await, "4,18");
    shows(&mut one, "show jobs", "ROW LEVEL TTL").await;
    ok(&mut one, "alter table t reset (ttl)").await;
    pause(120_000).await;
    assert_eq!(rows(&mut one, "select * from t order by a").await, "1;2");
    assert_eq!(rows(&mut one, "show schedules").await, "");
}

#[tokio::test(start_paused = true)]
async fn ttl_follows_schema_changes_and_covers_partitions() {
    let [mut one, _two] = nodes(&LocalCluster::new());
    let setup =
        "create table p (a int, b text, day date, primary key (b, a)) partition by list (a);
        create table p1 partition of p for values in (1);
        create table p2 partition of p default;
        insert into p values (1, 'x', '1960-01-01'), (2, 'x', '1960-01-01'), (3, 'x', 'infinity');
        alter table p set (ttl_expiration_expression = 'day + 1', ttl_job_cron = '* * * * *');
        alter table p rename day to made;
        alter table p rename to q";
    ok(&mut one, setup).await;
    assert_eq!(state(&mut one, "alter table q drop made").await, "42703");
    large(&mut one).await;
    ok(&mut one, "alter table t set (ttl_expire_after = '1 s', ttl_job_cron = '* * * * *')").await;
    ok(&mut one, "alter table t set (ttl_expire_after = '1 day')").await;
    ok(&mut one, "update t set ttl_expires_at = default where a = 7").await;
    pause(130_000).await;
    assert_eq!(rows(&mut one, "select a from q union all select a from t").await, "3;7");
    ok(&mut one, "drop table q, t").await;
    assert_eq!(rows(&mut one, "show schedules").await, "");
}
