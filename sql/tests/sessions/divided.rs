//! Work that is divided among nodes must give the results of a single node.
//!
//! `LocalCluster` reports node 1 as every leaseholder. The coordinator is node 2, and its
//! invitations reach two further engines that both act as node 1.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::BoxFuture;
use kv::env::{RpcError, Transport};
use kv::ids::NodeId;
use kv::rpc::{RaftMessage, RequestBody, RpcRequest, RpcResponse};
use sql::object_store::MemoryStore;
use sql::session::{Session, SqlEngine, resume_jobs};
use txn::report::Reports;
use txn::{Env, Mutant};
use txn_testing::{CrashableScope, LocalCluster};

use super::backups::{attach, stored};
use super::ingestion::ingested;
use super::jobs::{begin, comes_to, youngest};
use super::{crashable, engine_in, first, ok, outcome, pause, rows, run, session, session_in};

const TABLE: &str = "create table t (a int primary key, b int, c text);
    insert into t select g, g * 37 % 1201, 'row ' || g % 7 from generate_series(1, 1200) g";
const SPLIT: &str = "alter table t split at values (200), (400), (600), (800), (1000)";
/// Small tables are ingested, and large for their samples.
const SETTINGS: &str = "set ingest_threshold = 40; set default_statistics_target = 1";
const DIGEST: &str = "select count(*), md5(string_agg(t::text, '' order by a)) from t";
const BACKUP: &str = "backup database defaultdb into 's3://bucket/all'";
const RESTORE: &str =
    "restore database defaultdb from latest in 's3://bucket/all' with new_db_name = 'copy'";
/// The prefix of all rows of divided work. Claims continue with 3, and results with 4.
const ROUNDS: &[u8] = b"\x02D";

struct Invitations {
    helpers: Vec<Reports>,
    sent: AtomicUsize,
}

impl Transport for Invitations {
    fn send_raft(&self, _: NodeId, _: Vec<RaftMessage>) {}

    fn call(
        &self,
        _: NodeId,
        request: RpcRequest,
    ) -> BoxFuture<'static, Result<RpcResponse, RpcError>> {
        self.sent.fetch_add(1, Ordering::Relaxed);
        let mut answer = None;
        if let Some(RequestBody::Report(request)) = request.body {
            for helper in &self.helpers {
                answer = Some(helper.serve(request.clone()));
            }
        }
        Box::pin(async move { Ok(answer.ok_or(RpcError::NotSent)?.await) })
    }
}

struct World {
    cluster: Arc<LocalCluster>,
    store: MemoryStore,
    coordinator: Arc<SqlEngine>,
    helpers: Vec<(Arc<SqlEngine>, Arc<CrashableScope>)>,
    invitations: Arc<Invitations>,
    client: Session,
}

impl World {
    async fn new(helpers: usize) -> Box<World> {
        World::with(helpers, None, None).await
    }

    /// The helpers see `their_store`, if it is given, instead of the coordinator's.
    async fn with(
        helpers: usize,
        mutant: Option<Mutant>,
        their_store: Option<&MemoryStore>,
    ) -> Box<World> {
        let (cluster, store) = (LocalCluster::new(), MemoryStore::default());
        let helpers: Vec<_> = (0..helpers).map(|_| crashable(&cluster)).collect();
        for (engine, _) in &helpers {
            resume_jobs(&attach(engine.clone(), their_store.unwrap_or(&store)));
        }
        let reports = helpers.iter().map(|(engine, _)| engine.db.reports().clone()).collect();
        let invitations = Arc::new(Invitations { helpers: reports, sent: AtomicUsize::new(0) });
        let env = Env {
            node_id: NodeId(2),
            transport: invitations.clone(),
            regions: Default::default(),
            mutant,
            ..cluster.env.clone()
        };
        let coordinator = attach(engine_in(&cluster, env), &store);
        let mut client = session(&coordinator);
        for text in [TABLE, SPLIT, SETTINGS] {
            ok(&mut client, text).await;
        }
        Box::new(World { cluster, store, coordinator, helpers, invitations, client })
    }

    fn invited(&self) -> usize {
        self.invitations.sent.swap(0, Ordering::Relaxed)
    }

    /// Returns how many results helpers have stored since the last call.
    fn helped(&self, seen: &mut usize) -> usize {
        let is_result = |request: &txn::api::Request| {
            matches!(&request.kind, Some(txn::api::RequestKind::Put(put))
                if put.key.starts_with(b"\x02D\x04") && put.value.is_some())
        };
        let sent = self.cluster.sent();
        let all = sent.iter().flat_map(|batch| &batch.requests).filter(|it| is_result(it)).count();
        all - std::mem::replace(seen, all)
    }

    async fn digest_of(&self, database: &str) -> String {
        first(&mut session_in(&self.coordinator, database).await, DIGEST).await
    }

    /// Waits until a part is claimed, by a helper if there is any.
    async fn await_claim(&self) {
        // A settled slot is shorter than a helper's, because it names no owner.
        let shortest = if self.helpers.is_empty() { 0 } else { 16 };
        for _ in 0..2_000 {
            let slots = stored(&self.coordinator, b"\x02D\x03").await;
            if slots.iter().any(|slot| slot.len() >= shortest) {
                return;
            }
            pause(1).await;
        }
        panic!("no part was claimed");
    }

    async fn assert_clean(&self) {
        pause(3_000).await;
        assert_eq!(stored(&self.coordinator, ROUNDS).await.len(), 0);
    }

    /// Asserts that the index on `key` was ingested, and agrees with a table scan.
    async fn assert_indexed(&mut self, key: &str) {
        assert!(ingested(&self.cluster).await > 0, "{key}");
        let query = format!("select a from t where {key} between 5 and 90 order by {key}, a");
        ok(&mut self.client, "set enable_seqscan = off").await;
        let plan = ok(&mut self.client, &format!("explain {query}")).await.concat();
        assert!(plan.contains("built"), "{plan}");
        let scan = query.replace("from t", "from (select * from t offset 0) t");
        assert_eq!(rows(&mut self.client, &query).await, rows(&mut self.client, &scan).await);
    }
}

#[tokio::test(start_paused = true)]
async fn backups_restores_and_copies_are_equal_with_and_without_helpers() {
    for helpers in [0, 2] {
        let (mut world, mut seen) = (World::new(helpers).await, 0);
        let increment = "backup database defaultdb into latest in 's3://bucket/all'";
        for (text, is_divided) in [
            (BACKUP, true),
            ("update t set c = 'new' where a % 100 = 0; delete from t where a % 130 = 0", false),
            (increment, true),
            (RESTORE, true),
            ("create database twin template defaultdb", true),
        ] {
            ok(&mut world.client, text).await;
            assert_eq!(world.invited() > 0, is_divided, "{text}");
            assert_eq!(world.helped(&mut seen) > 0, is_divided && helpers > 0, "{text}");
        }
        let expected = first(&mut world.client, DIGEST).await;
        assert_eq!(world.digest_of("copy").await, expected);
        assert_eq!(world.digest_of("twin").await, expected);
        world.assert_clean().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_result_shows_in_the_restored_rows() {
    let mutant = Some(Mutant::DivisionDropsResults);
    let mut world = World::with(1, mutant, None).await;
    ok(&mut world.client, BACKUP).await;
    let mut restored = run(&mut world.client, RESTORE).await;
    if restored.is_ok() {
        restored = run(&mut session_in(&world.coordinator, "copy").await, DIGEST).await;
    }
    assert_ne!(restored.ok(), Some(ok(&mut world.client, DIGEST).await));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_sees_another_directory_does_not_help() {
    let private = MemoryStore::default();
    let mut world = World::with(1, None, Some(&private)).await;
    ok(&mut world.client, BACKUP).await;
    ok(&mut world.client, RESTORE).await;
    assert!(world.invited() > 0 && private.state().files.is_empty());
    assert_eq!(world.digest_of("copy").await, first(&mut world.client, DIGEST).await);
}

#[tokio::test(start_paused = true)]
async fn the_coordinator_repeats_the_part_of_a_crashed_helper() {
    for text in [BACKUP, RESTORE, "create unique index built on t (b)", "analyze t"] {
        let mut world = World::new(1).await;
        if text == RESTORE {
            ok(&mut world.client, BACKUP).await;
            world.assert_clean().await;
        }
        world.cluster.set_apply_delay(std::time::Duration::from_millis(5));
        let crash = {
            let (world, mut client) = (&*world, session(&world.coordinator));
            ok(&mut client, SETTINGS).await;
            let crash = async {
                world.await_claim().await;
                world.helpers[0].1.crash();
                tokio::time::Instant::now()
            };
            tokio::join!(Box::pin(ok(&mut client, text)), Box::pin(crash)).1
        };
        // The clock is simulated. A claim lasts 10 s, so this shows that one had to expire.
        assert!(crash.elapsed().as_secs() >= 8, "{text}");
        if text == BACKUP {
            ok(&mut world.client, RESTORE).await;
        }
        match &text[..6] {
            "create" => world.assert_indexed("b").await,
            "analyz" => {
                let count = "select reltuples from pg_class where relname = 't'";
                assert_eq!(first(&mut world.client, count).await, "1200");
            }
            _ => assert_eq!(world.digest_of("copy").await, first(&mut world.client, DIGEST).await),
        }
        world.assert_clean().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_restore_stops_its_helpers_and_leaves_no_rows() {
    let mut world = World::new(2).await;
    ok(&mut world.client, BACKUP).await;
    world.assert_clean().await;
    let data = [sql::row::DATABASES_PREFIX];
    world.cluster.set_apply_delay(std::time::Duration::from_millis(5));
    let restore = begin(&world.coordinator, RESTORE);
    world.await_claim().await;
    while stored(&world.coordinator, &data).await.is_empty() {
        assert!(!restore.is_finished());
        pause(5).await;
    }
    // The remaining work now takes long enough to be cancelled.
    world.store.state().latency_ms = 20_000;
    let job = youngest(&mut world.client).await.0;
    ok(&mut world.client, &format!("cancel job {job}")).await;
    assert_eq!(restore.await.unwrap().unwrap_err().state.as_str(), "57014");
    comes_to(&mut world.client, "canceled").await;
    pause(5_000).await;
    world.assert_clean().await;
    assert_eq!(stored(&world.coordinator, &data).await.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_divided_build_includes_concurrent_writes() {
    for (helpers, key) in [(0, "b"), (2, "b"), (2, "(twice(b))")] {
        let mut world = World::new(helpers).await;
        let function = "create function twice(n int) returns int language plpgsql immutable
            as 'begin return 2 * n; end'";
        ok(&mut world.client, function).await;
        world.cluster.set_apply_delay(std::time::Duration::from_millis(5));
        let (mut builder, mut writer) = (session(&world.coordinator), session(&world.coordinator));
        ok(&mut builder, SETTINGS).await;
        let writes = async {
            world.await_claim().await;
            let text = "update t set b = -b where b = 10; delete from t where b = 11;
                insert into t values (0, 11)";
            ok(&mut writer, text).await
        };
        let create = format!("create unique index built on t ({key})");
        tokio::join!(Box::pin(ok(&mut builder, &create)), Box::pin(writes));
        assert_eq!(youngest(&mut world.client).await.2, 1_200);
        assert_eq!(world.helped(&mut 0) > 0, helpers > 0, "{key}");
        world.assert_indexed(key).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_divided_build_reports_the_first_error_in_key_order() {
    for (damage, key, expected, detail) in [
        ("update t set b = 37 where a = 1100", "b", "23505", "Key (b)=(37) is duplicated."),
        (
            "update t set b = 74 where a = 300; update t set b = 37 where a = 1100",
            "b",
            "23505",
            "Key (b)=(74) is duplicated.",
        ),
        ("update t set b = 0 where a = 700", "(10000000 / b)", "22012", ""),
    ] {
        let mut world = World::new(2).await;
        ok(&mut world.client, damage).await;
        let create = format!("create unique index built on t ({key})");
        let error = run(&mut world.client, &create).await.unwrap_err();
        assert_eq!(
            (error.state.as_str(), error.detail.as_deref().unwrap_or("")),
            (expected, detail)
        );
        // The coordinator computes the expression before it divides the scan.
        assert_eq!(world.invited() > 0, expected == "23505");
        world.assert_clean().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_divided_analysis_equals_an_undivided_one() {
    let (mut world, mut seen) = (World::new(2).await, 0);
    let more = "insert into t select g, g % 50, 'more' from generate_series(1201, 2400) g";
    let mut writer = session(&world.coordinator);
    let statistics = "select s::text, reltuples, relpages from pg_stats s, pg_class
        where tablename = 't' and relname = 't' order by attname";
    // The last part nominates too few rows, and for the larger sample all parts are scanned again.
    ok(&mut world.client, more).await;
    for target in [1, 3] {
        let analyze = format!("set default_statistics_target = {target}; analyze t");
        let mut alone = session(&world.helpers[0].0);
        ok(&mut alone, &analyze).await;
        let expected = rows(&mut alone, statistics).await;
        assert_eq!((expected.len(), world.helped(&mut seen)), (3, 0));
        ok(&mut alone, "set default_statistics_target = 2; analyze t").await;
        // An open writer delays neither kind of analysis.
        ok(&mut writer, "begin; update t set b = 0 where a in (5, 2000); select from t").await;
        assert_eq!(outcome(&mut world.client, &analyze, 2_000).await, "00000");
        ok(&mut writer, "rollback").await;
        assert!(world.helped(&mut seen) > 0);
        assert_eq!(rows(&mut world.client, statistics).await, expected, "{target}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_shows_its_progress_within_a_round() {
    let mut world = World::new(0).await;
    // `LocalCluster` knows no range's size, so the table must cover no range completely.
    let split = "alter table t split at values (600)";
    // A backup reads several files ahead of its uploads, so it needs many.
    let widen = "update t set c = repeat(c, 30)";
    for text in ["drop table t", TABLE, widen, split, "analyze t"] {
        ok(&mut world.client, text).await;
    }
    // The same holds for a copied database. Reads take no time here, so a copy pauses only once it
    // fills several runs of 8 MiB.
    ok(&mut world.client, "create database wide").await;
    let mut wide = session_in(&world.coordinator, "wide").await;
    ok(&mut wide, "create table t (a int primary key, c text)").await;
    ok(&mut wide, "insert into t select g, repeat('x', 40000) from generate_series(1, 1200) g")
        .await;
    drop(wide);
    world.store.state().latency_ms = 2_000;
    world.cluster.set_apply_delay(std::time::Duration::from_millis(300));
    let mut all = Vec::new();
    for (text, expected_unit) in [
        (BACKUP, "bytes"),
        (RESTORE, "rows"),
        ("create index built on t (b)", "rows"),
        ("create database twin template wide", "bytes"),
    ] {
        let (mut runner, mut seen) = (session(&world.coordinator), Vec::new());
        ok(&mut runner, SETTINGS).await;
        let statement = tokio::spawn(async move { run(&mut runner, text).await });
        while !statement.is_finished() {
            let job = first(&mut world.client, "show jobs").await;
            if let [fraction, unit, total, done, ..] = Vec::from_iter(job.rsplit(','))[..]
                && let Ok(fraction) = fraction.parse::<f64>()
                && job.contains(",running,")
            {
                let [done, total] = [done, total].map(|text| text.parse::<f64>().unwrap());
                assert_eq!((unit, fraction), (expected_unit, (done / total).min(0.99)), "{job}");
                seen.push(fraction);
            }
            pause(50).await;
        }
        statement.await.unwrap().unwrap();
        seen.dedup();
        all.push(seen);
        assert!(first(&mut world.client, "show jobs").await.ends_with(",rows,1"), "{text}");
    }
    for seen in &all {
        let is_partial = seen.iter().any(|fraction| (0.1..0.9).contains(fraction));
        assert!(seen.is_sorted() && is_partial && seen.last() > Some(&0.8), "{all:?}");
    }
}
