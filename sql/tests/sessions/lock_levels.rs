//! Which reads and writes each kind of schema change blocks, and what its readers then see.

use std::sync::Arc;

use sql::memory::{DEFAULT_NODE_BYTES, Memory};
use sql::session::{Session, SqlEngine};
use txn::db::{Config, Db};
use txn::testing::LocalCluster;
use txn::version::{ClusterVersion, NodeVersion, VersionRange};

use super::denials::outcome;
use super::schema::pause;
use super::{engine, ok, session, state};

const SETUP: &str = include_str!("../../testdata/locks/levels-setup.sql");
const CASES: &str = include_str!("../../testdata/locks/levels.txt");

/// From the fewest blocked statements to the most.
const CLASSES: [&str; 4] = ["nobody", "writers", "lockers", "all"];
/// Each use of table `t`, with the first class that includes it.
const USES: [(&str, &str); 6] = [
    ("writers", "insert into t values (2, 2, 2, 2)"),
    ("writers", "with gone as (delete from t where id = 3) select"),
    ("lockers", "select from t where id = 1 for update"),
    ("lockers", "insert into child values (1, 1)"),
    ("all", "select count(*) from t"),
    ("all", "update other set n = 1 where exists (select from t where id = 1)"),
];
/// Longer than it takes idle nodes to give up their leases, in milliseconds.
const LONG: u64 = 900;

fn rank(class: &str) -> usize {
    CLASSES.iter().position(|known| *known == class).expect(class)
}

/// Returns sessions on two nodes.
async fn pair(setup: &str) -> Box<[Session; 2]> {
    let cluster = LocalCluster::new();
    let mut sessions = Box::new([session(&engine(&cluster)), session(&engine(&cluster))]);
    ok(&mut sessions[0], setup).await;
    sessions
}

/// Returns a node of a cluster whose upgrade from version 2 is not finalized, and its version.
pub(super) fn unfinalized(cluster: &Arc<LocalCluster>) -> (Arc<SqlEngine>, NodeVersion) {
    let version = NodeVersion::new(VersionRange::BUILD);
    version.activate(ClusterVersion(2));
    let env = txn::Env { version: version.clone(), ..cluster.env.clone() };
    let db = Db::new(env.clone(), cluster.clone(), Config::default());
    (SqlEngine::new(db, env, Memory::new(DEFAULT_NODE_BYTES)), version)
}

#[tokio::test(start_paused = true)]
async fn a_change_blocks_no_more_than_in_postgresql() {
    let [changer, user] = &mut *pair(SETUP).await;
    let (mut failures, mut is_listed) = (Vec::new(), false);
    for line in CASES.lines().filter(|line| !line.is_empty()) {
        is_listed |= line.starts_with("# == More");
        if line.starts_with('#') {
            continue;
        }
        let [postgres, committed, serializable] =
            [0, 8, 16].map(|at| rank(line[at..at + 7].trim()));
        assert_eq!(committed.max(serializable) > postgres, is_listed, "{line}");
        for (level, class) in [("read committed", committed), ("serializable", serializable)] {
            let [change, begin] =
                [&line[24..], ""].map(|it| format!("begin isolation level {level}; {it}"));
            let mut check = |found: &str, blocks: bool, what: &str| {
                if found != if blocks { "waits" } else { "00000" } {
                    failures.push(format!("{found}: {change} / {what}"));
                }
            };
            ok(changer, &change).await;
            for (needs, text) in USES {
                let found = outcome(user, &format!("{begin} {text}"), 100).await;
                check(found, rank(needs) <= class, text);
                ok(user, "rollback").await;
            }
            ok(changer, "rollback").await;

            // The change passes all uses that it does not block, and waits for the weakest other.
            let (blocked, free) = USES.split_at(USES.partition_point(|it| rank(it.0) <= class));
            for (uses, blocks) in
                [(free, false), (&blocked[blocked.len().saturating_sub(1)..], true)]
            {
                if !uses.is_empty() {
                    let text =
                        uses.iter().fold(begin.clone(), |all, it| format!("{all}{}; ", it.1));
                    ok(user, &text).await;
                    check(outcome(changer, &change, LONG).await, blocks, &format!("open: {text}"));
                    ok(changer, "rollback").await;
                    ok(user, "rollback").await;
                }
            }
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[tokio::test(start_paused = true)]
async fn a_concurrent_refresh_blocks_no_reader_and_survives_writes_to_its_source() {
    let setup = "create table t (id int primary key); insert into t values (1);
        create materialized view m as select id from t; create unique index on m (id)";
    let [refresher, reader] = &mut *pair(setup).await;
    let count = "select count(*) from m";
    ok(reader, "insert into t values (2)").await;
    ok(reader, "begin isolation level read committed; select from m").await;
    let refresh = "begin isolation level read committed; refresh materialized view concurrently m";
    assert_eq!(outcome(refresher, refresh, LONG).await, "00000");
    ok(reader, "commit").await;
    assert_eq!(outcome(reader, count, 10).await, "00000");
    assert_eq!(ok(reader, count).await[0], "1");
    assert_eq!(ok(refresher, count).await[0], "2");
    assert_eq!(outcome(reader, refresh, LONG).await, "waits");
    ok(reader, "rollback; insert into t values (3)").await;
    ok(refresher, "select from t; commit").await;
    assert_eq!(ok(reader, count).await[0], "2");
    assert_eq!(state(reader, "delete from m").await, "42809");

    ok(refresher, "begin; refresh materialized view m").await;
    assert_eq!(outcome(reader, count, LONG).await, "waits");
}

/// The index is empty at the reader's snapshot, whether a job, ingestion or the statement built it.
#[tokio::test(start_paused = true)]
async fn a_reader_that_a_new_index_did_not_wait_for_sees_all_rows() {
    let setup = "create table t (id int primary key, n int); create table u (id int primary key);
        insert into t select g, g from generate_series(1, 300) g; analyze t";
    let find = "select count(*) from t where n = 7";
    for level in ["read committed", "repeatable read", "serializable"] {
        for (first, is_leased) in [("select from t where id = 1", true), ("select from u", false)] {
            for (threshold, build) in [0, 50].into_iter().flat_map(|rows| {
                [
                    (rows, "create unique index on t (n)"),
                    (rows, "begin; create unique index on t (n); commit"),
                ]
            }) {
                let case = format!("{level}, {is_leased}, {threshold}, {build}");
                let [builder, reader] = &mut *pair(setup).await;
                ok(builder, &format!("set ingest_threshold = {threshold}")).await;
                ok(reader, &format!("begin isolation level {level}; {first}")).await;
                assert_eq!(outcome(builder, build, 20_000).await, "00000", "{case}");
                ok(builder, find).await;
                for _ in 0..2 {
                    assert_eq!(ok(reader, find).await[0], "1", "{case}");
                    pause(200).await;
                }
                ok(reader, "insert into t values (301, 301); savepoint s").await;
                assert_eq!(state(reader, "insert into t values (302, 7)").await, "23505", "{case}");
                ok(reader, "rollback to s; commit").await;
                assert_eq!(
                    state(builder, "insert into t values (303, 301)").await,
                    "23505",
                    "{case}"
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_lease_outlived_the_creation_of_an_index_uses_it_at_once() {
    for begin in ["begin", "begin isolation level read committed; select from t"] {
        let [builder, user] = &mut *pair(SETUP).await;
        ok(user, "select from t").await;
        ok(user, begin).await;
        ok(builder, "create unique index on t (n)").await;
        let upsert = "insert into t values (2, 1) on conflict (n) do nothing";
        assert_eq!(ok(user, upsert).await, ["INSERT 0 0"], "{begin}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_writer_that_waits_for_a_new_index_lets_the_migration_go_on() {
    for level in ["read committed", "serializable"] {
        let [changer, writer] = &mut *pair(SETUP).await;
        ok(changer, "begin; create index on t (n)").await;
        ok(writer, &format!("begin isolation level {level}; select 1")).await;
        let write = outcome(writer, "insert into t values (2)", 9_000);
        let change = async {
            pause(3_000).await;
            outcome(changer, "alter table t add x int default 7; commit", LONG).await
        };
        assert_eq!(tokio::join!(write, change), ("00000", "00000"), "{level}");
        assert_eq!(ok(writer, "commit; select x from t where id = 2").await[1], "7");
    }
}

#[tokio::test(start_paused = true)]
async fn a_validation_beside_writers_commits() {
    let [changer, writer] = &mut *pair(SETUP).await;
    let validate = "alter table t validate constraint positive";
    ok(changer, &format!("begin isolation level read committed; {validate}")).await;
    ok(writer, "update t set n = 5; insert into t values (2)").await;
    assert_eq!(state(writer, "insert into t values (-1)").await, "23514");
    ok(changer, "select from t; commit").await;
    let validated = "select convalidated from pg_constraint where conname = 'positive'";
    assert_eq!(ok(writer, validated).await[0], "t");
}

#[tokio::test(start_paused = true)]
async fn a_new_partition_leaves_its_siblings_and_referenced_tables_readable() {
    let setup = "create table queue (name text primary key);
        create table job (name text references queue, id int) partition by list (name);
        create table a partition of job for values in ('a');
        create table b (name text references queue, id int)";
    let [changer, reader] = &mut *pair(setup).await;
    ok(changer, "begin; alter table job attach partition b for values in ('b')").await;
    assert_eq!(outcome(reader, "select from queue, a", LONG).await, "00000");
}

#[tokio::test(start_paused = true)]
async fn a_new_index_waits_for_readers_until_the_upgrade_is_finalized() {
    let (node, version) = unfinalized(&LocalCluster::new());
    let (mut changer, mut reader) = (session(&node), session(&node));
    ok(&mut changer, SETUP).await;
    ok(&mut reader, "begin; select from t").await;
    for expected in ["waits", "00000"] {
        for change in ["begin; create index on t (n)", "begin; lock t in share mode"] {
            assert_eq!(outcome(&mut changer, change, LONG).await, expected, "{change}");
            ok(&mut changer, "rollback").await;
        }
        version.activate(ClusterVersion::NEWEST);
    }
}

/// Job queues such as pg-boss add a partition in this way, while their workers poll.
#[tokio::test(start_paused = true)]
async fn a_queue_gets_its_partition_beside_running_workers() {
    let setup = "create table queue (name text primary key, is_paused bool default false);
        create table job (name text, id serial, is_done bool default false, primary key (name, id))
            partition by list (name);
        create table common partition of job default;
        alter table common add foreign key (name) references queue deferrable initially deferred;
        insert into queue values ('old');
        create function add_queue(name text) returns void language plpgsql as $$ begin
            insert into queue values (name);
            execute format('create table %I (like job including defaults)', name);
            execute format('alter table %I add primary key (name, id)', name);
            execute format('alter table %I add foreign key (name) references queue', name);
            perform pg_sleep(0.2);
            execute format('alter table job attach partition %I for values in (%L)', name, name);
        end $$";
    let work = [
        "insert into common (name) select name from queue where name = 'old'",
        "with next as (select id from common where name = 'old' and not is_done
            and not exists (select from queue where is_paused) limit 1 for update skip locked)
        update common c set is_done = true from next where c.name = 'old' and c.id = next.id",
    ];
    let cluster = LocalCluster::new();
    let nodes = [engine(&cluster), engine(&cluster)];
    let open = async |number: usize| {
        let mut session = Box::new(session(&nodes[number % 2]));
        ok(&mut session, "set default_transaction_isolation = 'read committed'").await;
        session
    };
    let mut creator = open(0).await;
    ok(&mut creator, setup).await;
    let workers = (0..4).map(async |number| {
        let mut worker = open(number).await;
        for _ in 0..20 {
            assert_eq!(outcome(&mut worker, work[number / 2], 1_000).await, "00000");
            pause(110).await;
        }
    });
    let create = async {
        for name in ["first", "second"] {
            pause(300).await;
            let text =
                format!("begin; select pg_advisory_xact_lock(1), add_queue('{name}'); commit");
            assert_eq!(outcome(&mut creator, &text, 1_000).await, "00000");
        }
    };
    tokio::join!(futures::future::join_all(workers), create);
    assert_eq!(ok(&mut creator, "select count(*) from job").await[0], "40");
}
