//! Which finished jobs are retained.

use sql::session::overview::JobHistory;
use sql_records::jobs::{self, Job, Status, Task};
use txn::db::TxnOptions;
use txn_testing::LocalCluster;

use super::{engine, new_session, ok};

#[tokio::test(start_paused = true)]
async fn the_last_backup_of_each_target_outlasts_newer_jobs() {
    let engine = engine(&LocalCluster::new());
    let backups =
        ["BACKUP CLUSTER INTO /x", "BACKUP CLUSTER INTO /y", "BACKUP DATABASE ab, c INTO /x"];
    let mut txn = engine.db.begin(TxnOptions::default());
    for id in 0..1_004_u32 {
        let backup = backups.get(id as usize).copied();
        let job = Job {
            id,
            task: backup.map(|_| Task::Transfer("BACKUP".into())),
            description: backup.unwrap_or_default().into(),
            status: Status::Succeeded as i32,
            modified: id.into(),
            ..Job::default()
        };
        jobs::put(&mut txn, &job).unwrap();
    }
    txn.commit().await.unwrap();
    jobs::forget_oldest(&engine.db).await.unwrap();
    let history = JobHistory::load(&engine.db).await.unwrap();
    let last = ["a", "ab", "c"].map(|name| history.last_backup_of(name).unwrap().id);
    assert_eq!((history.jobs.len(), last), (1_002, [1, 2, 2]));
}

#[tokio::test(start_paused = true)]
async fn the_job_of_a_unique_index_is_listed_as_unique() {
    let mut root = new_session();
    ok(&mut root, "create table t (a int); insert into t select generate_series(1, 2000)").await;
    ok(&mut root, "create unique index concurrently u on t (a)").await;
    assert!(ok(&mut root, "show jobs").await[0].contains("CREATE UNIQUE INDEX u ON public.t"));
}
