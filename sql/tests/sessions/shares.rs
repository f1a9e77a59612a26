//! One role cannot use up a pool that all roles share.

use std::sync::Arc;

use sql::object_store::{MemoryStore, StoreError};
use sql::session::{Session, SqlEngine, login, resume_jobs};
use txn_testing::LocalCluster;

use super::backups::{attach, kinds};
use super::{crashable, engine, first, ok, pause, run, session, state};

/// Creates a role that may create schedules, and logs it in.
async fn user(engine: &Arc<SqlEngine>, name: &str, number: u32) -> Session {
    let create =
        format!("create user {name} createdb; grant create on database postgres to {name}");
    ok(&mut session(engine), &create).await;
    let (role, _) = login(engine, name, "defaultdb").await.expect("opens");
    Session::new(engine.clone(), name, "postgres", &[])
        .expect("opens")
        .with_connection_id(number)
        .of_role(role)
}

fn schedules(prefix: &str, count: usize, rest: &str) -> String {
    (0..count).map(|number| format!("create schedule {prefix}{number} recurring {rest};")).collect()
}

#[tokio::test(start_paused = true)]
async fn slow_schedules_delay_neither_other_roles_nor_superusers() {
    let engine = engine(&LocalCluster::new());
    resume_jobs(&engine);
    let mut root = session(&engine);
    ok(&mut root, "create table t (who text); grant insert on t to public").await;
    let slow = "'*/5 * * * * *' as select pg_sleep(3600)";
    let quick = "'*/5 * * * * *' as insert into t values (current_user)";
    ok(&mut user(&engine, "ann", 1).await, &schedules("ann", 20, slow)).await;
    pause(14_000).await;
    ok(&mut user(&engine, "bob", 2).await, &schedules("bob", 1, quick)).await;
    pause(14_000).await;
    assert_eq!(ok(&mut root, "select distinct who from t").await, ["bob", "SELECT 1"]);

    for (name, number) in [("c", 3), ("d", 4), ("e", 5), ("f", 6)] {
        ok(&mut user(&engine, name, number).await, &schedules(name, 5, slow)).await;
    }
    pause(14_000).await;
    let jobs = ok(&mut root, "show jobs").await;
    assert_eq!(jobs.iter().filter(|job| job.contains("pg_sleep")).count(), 16);
    ok(&mut root, &schedules("root", 1, quick)).await;
    pause(14_000).await;
    assert_eq!(ok(&mut root, "select count(distinct who) from t").await[0], "2");
}

#[tokio::test(start_paused = true)]
async fn slow_schedules_of_superusers_delay_neither_a_backup_nor_its_takeover() {
    let (cluster, store) = (LocalCluster::new(), MemoryStore::default());
    let ((doomed, life), survivor) = (crashable(&cluster), attach(engine(&cluster), &store));
    resume_jobs(&attach(doomed.clone(), &store));
    let mut root = session(&survivor);
    ok(&mut root, &schedules("slow", 16, "'*/5 * * * * *' as select pg_sleep(3600)")).await;
    pause(14_000).await;
    store.state().outage = Some(("", StoreError::busy("503")));
    ok(&mut root, "create schedule b recurring '*/5 * * * * *' as /* all */ Backup into '/b'")
        .await;
    pause(14_000).await;
    assert!(first(&mut root, "show schedule b").await.contains("running"));
    ok(&mut root, "pause schedule b").await;
    resume_jobs(&survivor);
    pause(14_000).await;
    life.crash();
    store.state().outage = None;
    pause(40_000).await;
    assert_eq!(kinds(&mut root, "show backups in '/b'").await, ["full"]);
}

#[tokio::test(start_paused = true)]
async fn a_role_has_a_share_of_the_schedules_even_in_open_transactions() {
    let engine = engine(&LocalCluster::new());
    let rare = "'0 0 29 2 *' as select 1";
    let mut ann = user(&engine, "ann", 1).await;
    ok(&mut ann, &format!("begin; {}", schedules("a", 200, rare))).await;
    let mut second = session(&engine);
    ok(&mut second, "set role ann").await;
    let one_more = schedules("b", 1, rare);
    let finish = async {
        pause(1_000).await;
        ok(&mut ann, "savepoint s").await;
        assert_eq!(state(&mut ann, &schedules("c", 1, rare)).await, "54000");
        ok(&mut ann, "rollback to s; commit").await;
    };
    let (refused, ()) =
        futures::future::join(Box::pin(state(&mut second, &one_more)), Box::pin(finish)).await;
    assert_eq!(refused, "54000");
    ok(&mut user(&engine, "bob", 2).await, &one_more).await;
}

#[tokio::test(start_paused = true)]
async fn a_role_and_its_databases_have_one_share_of_the_stored_settings() {
    let engine = engine(&LocalCluster::new());
    let (mut root, mut ann) = (session(&engine), user(&engine, "ann", 1).await);
    let set = |scope: &str, name: &str, kilobytes: usize| {
        format!("alter {scope} set app.{name} = '{}'", "x".repeat(kilobytes << 10))
    };
    ok(&mut ann, "create database own").await;
    let mut stored = 0;
    for number in 0..40 {
        let scope = ["role ann", "database own"][number % 2];
        match run(&mut ann, &set(scope, &format!("s{number}"), 2)).await {
            Ok(_) => stored += 1,
            Err(error) => assert_eq!(error.state.as_str(), "54000"),
        }
    }
    assert_eq!(stored, 31);
    ok(&mut user(&engine, "bob", 2).await, &set("role bob", "a", 2)).await;
    ok(&mut root, &format!("{}; {}", set("role ann", "a", 2), set("role ann", "b", 2))).await;
    ok(&mut ann, "alter role ann reset app.a").await;
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_statements_leaves_other_roles_their_statistics() {
    let engine = engine(&LocalCluster::new());
    let (mut ann, mut bob) = (user(&engine, "ann", 1).await, user(&engine, "bob", 2).await);
    ok(&mut ann, "select 1 as by_ann").await;
    for number in 0..4_100 {
        ok(&mut bob, &format!("select 1 as a{number}")).await;
    }
    let all = engine.monitor.statements().await.items;
    assert!(all.len() <= 4_000 && all.iter().any(|one| one.query.contains("by_ann")));
}

#[tokio::test(start_paused = true)]
async fn one_roles_backlog_of_notifications_disconnects_only_that_role() {
    let engine = engine(&LocalCluster::new());
    let (mut ann, mut bob) = (user(&engine, "ann", 1).await, user(&engine, "bob", 2).await);
    let mut sender = session(&engine);
    ok(&mut ann, "listen quiet").await;
    ok(&mut bob, "listen busy").await;
    ok(&mut sender, "notify quiet, 'kept'").await;
    for _ in 0..9 {
        let flood = "select count(pg_notify('busy', n || repeat('x', 7900))) from generate_series(1, 1000) n";
        ok(&mut sender, flood).await;
        pause(1_000).await;
    }
    pause(5_000).await;
    assert!(bob.fatal_error().is_some() && ann.fatal_error().is_none());
    assert_eq!(ann.next_notification().unwrap().payload, "kept");
}
