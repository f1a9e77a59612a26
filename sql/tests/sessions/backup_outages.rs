//! Backups, restores and their schedules outlast a store's outage, but not a wrong address.
//! Monitoring reports the backups that fail.

use std::time::Duration;

use sql::error::SqlResult;
use sql::object_store::{MemoryStore, StoreError};
use sql::session::overview::JobHistory;
use sql::session::{Session, SqlEngine, resume_jobs};
use tokio::time::Instant;

use super::backups::{TABLE, kinds, new_cluster};
use super::{first, ok, pause, rows, run, state};

fn no_answer() -> StoreError {
    StoreError::transient("connection refused")
}

/// Runs a statement while requests for some paths fail. Returns its result and its duration.
async fn during_outage(
    (store, session): (&MemoryStore, &mut Session),
    outage: (&'static str, StoreError),
    seconds: u64,
    text: &str,
) -> (SqlResult<Vec<String>>, u64) {
    let begun = Instant::now();
    store.state().outage = Some(outage);
    let statement = Box::pin(async { (run(session, text).await, begun.elapsed().as_secs()) });
    let recovery = async {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        store.state().outage = None;
    };
    futures::future::join(statement, recovery).await.0
}

#[tokio::test(start_paused = true)]
async fn every_statement_waits_for_a_store_that_is_busy_or_has_answered() {
    let store = MemoryStore::default();
    let (_engine, mut root) = new_cluster(&store);
    ok(&mut root, TABLE).await;
    ok(&mut root, "backup into '/b'").await;
    // Each statement begins with another request than the one that gets no answer.
    for (text, later_path) in [
        ("backup into latest in '/b'", "pending/"),
        ("backup into '/b'", "pending/"),
        ("show backups in '/b'", "manifests/"),
        ("verify backup in '/b'", ".data"),
        ("restore database defaultdb from latest in '/b' with new_db_name = r", ".data"),
    ] {
        for outage in [("", StoreError::busy("503")), (later_path, no_answer())] {
            ok(&mut root, "drop database if exists r").await;
            let (result, seconds) = during_outage((&store, &mut root), outage, 20, text).await;
            assert!(result.is_ok() && seconds >= 20, "{text}: {result:?} after {seconds} s");
        }
    }
    for outage in [(".data", StoreError::busy("503")), (".data", no_answer())] {
        ok(&mut root, "backup into '/b'").await;
        let expire = "expire backups in '/b' with keep = 1";
        let (result, seconds) = during_outage((&store, &mut root), outage, 20, expire).await;
        assert!(result.is_ok() && seconds >= 20, "{result:?} after {seconds} s");
        assert_eq!(kinds(&mut root, "verify backup in '/b'").await, ["full"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_wrong_address_or_key_fails_soon_and_a_busy_store_at_last() {
    let store = MemoryStore::default();
    let (_engine, mut root) = new_cluster(&store);
    let denied = StoreError::permanent("access denied");
    for (text, failure, expected) in [
        ("backup into '/b'", denied.clone(), 0..1),
        ("restore from '/b'", denied, 0..1),
        ("backup into '/b'", no_answer(), 3..5),
        ("restore from '/b'", no_answer(), 3..5),
        ("backup into '/b'", StoreError::busy("503"), 300..311),
    ] {
        let (outage, length) = (("", failure.clone()), expected.end);
        let (result, seconds) = during_outage((&store, &mut root), outage, length, text).await;
        let error = result.expect_err(text);
        assert!(error.state.as_str() == "58030" && error.message.ends_with(&failure.message));
        assert!(expected.contains(&seconds), "{error} after {seconds} s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_waits_for_an_unreachable_store_that_has_taken_one_before() {
    let store = MemoryStore::default();
    let (_engine, mut root) = new_cluster(&store);
    ok(&mut root, "backup into '/b'").await;
    for (text, waits) in [
        ("backup into '/b'", true),
        ("backup into latest in '/b'", true),
        ("backup into '/other/b'", false),
    ] {
        let outage = ("", no_answer());
        let (result, seconds) = during_outage((&store, &mut root), outage, 20, text).await;
        assert_eq!((result.is_ok(), seconds >= 20), (waits, waits), "{text}: {result:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_schedule_that_has_succeeded_waits_for_an_unreachable_store() {
    let store = MemoryStore::default();
    let (engine, mut root) = new_cluster(&store);
    resume_jobs(&engine);
    store.state().outage = Some(("", no_answer()));
    ok(&mut root, "create schedule s recurring '*/30 * * * * *' as backup into '/b'").await;
    let shows = async |root: &mut Session, text: &str| {
        for _ in 0..45 {
            if first(root, "show schedule s").await.contains(text) {
                return;
            }
            pause(1_000).await;
        }
        panic!("not {text}: {}", first(root, "show schedule s").await);
    };
    shows(&mut root, "connection refused").await;
    store.state().outage = None;
    shows(&mut root, "succeeded").await;
    store.state().outage = Some(("", no_answer()));
    shows(&mut root, "running").await;
    pause(20_000).await;
    assert!(first(&mut root, "show schedule s").await.contains("running"));
    store.state().outage = None;
    shows(&mut root, "succeeded").await;
}

/// Returns the description of the backup whose failure monitoring reports.
async fn failing(engine: &SqlEngine) -> Option<String> {
    pause(10).await;
    JobHistory::load(&engine.db).await.expect("reads").failed_backup.map(|job| job.description)
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_fails_before_or_in_its_job_is_reported_until_one_succeeds() {
    let store = MemoryStore::default();
    let (engine, mut root) = new_cluster(&store);
    ok(&mut root, TABLE).await;
    let secret = "s3://b/c?AWS_ACCESS_KEY_ID=a&AWS_SECRET_ACCESS_KEY=hidden";
    for (text, refused_path, description) in [
        ("into '/b'", "pending/", "CLUSTER INTO /b"),
        ("into '/b'", ".data", "CLUSTER INTO /b"),
        ("into latest in '/b' with detached", "pending/", "CLUSTER INTO /b"),
        (&format!("into '{secret}'"), "", "CLUSTER INTO s3://b/c"),
        (&format!("into '{secret}&x=1'"), "", "CLUSTER INTO an invalid location"),
        ("database \"No\" into '/b'", "unused", "DATABASE \"No\" INTO /b"),
        ("table s.missing into '/b'", "unused", "TABLE s.missing INTO /b"),
    ] {
        let before = rows(&mut root, "show jobs").await.len();
        store.state().outage = Some((refused_path, StoreError::permanent("access denied")));
        let error = run(&mut root, &format!("backup {text}")).await.expect_err(text);
        assert_eq!(failing(&engine).await, Some(format!("BACKUP {description}")));
        let jobs = rows(&mut root, "show jobs").await;
        assert_eq!(jobs.len(), before + 1, "{text}");
        assert!(jobs[0].contains(",failed,") && jobs[0].contains(&error.message), "{jobs:?}");
        assert_eq!(jobs[0].contains("never started"), refused_path != ".data", "{jobs:?}");
        assert!(!jobs[0].contains("hidden"), "{jobs:?}");
        store.state().outage = None;
        ok(&mut root, "backup into '/b'").await;
        assert_eq!(failing(&engine).await, None, "{text}");
        pause(10).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_failing_schedule_is_reported_although_other_backups_succeed() {
    let store = MemoryStore::default();
    let (engine, mut root) = new_cluster(&store);
    resume_jobs(&engine);
    let create =
        "create schedule s for /* all */ backup database shop into '/b' recurring '* * * * *'";
    ok(&mut root, create).await;
    let reported = Some("s: backup database shop into '/b'".to_owned());
    let after_a_run = async |root: &mut Session| {
        pause(70_000).await;
        ok(root, "backup database defaultdb into '/other'").await;
        failing(&engine).await
    };
    assert_eq!(after_a_run(&mut root).await, reported);
    ok(&mut root, "create database shop").await;
    assert_eq!(after_a_run(&mut root).await, None);
    ok(&mut root, "drop database shop").await;
    assert_eq!(after_a_run(&mut root).await, reported);
    ok(&mut root, "drop schedule s").await;
    assert_eq!(after_a_run(&mut root).await, None);
}

#[tokio::test(start_paused = true)]
async fn an_ordinary_role_cannot_cause_a_failed_backup() {
    let (engine, mut ann) = new_cluster(&MemoryStore::default());
    ok(&mut ann, "create role ann; grant create on database postgres to ann; set role ann").await;
    assert_eq!(state(&mut ann, "backup into '/b'").await, "42501");
    let create = "create schedule s recurring '* * * * *' as backup into '/b'";
    assert_eq!(state(&mut ann, create).await, "42501");
    assert_eq!(failing(&engine).await, None);
}
