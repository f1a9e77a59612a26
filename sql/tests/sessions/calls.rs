//! Statements that a gateway coordinates for keys on another node.

mod effects;
mod removals;

use std::sync::Arc;

use sql::session::{Session, SqlEngine};
use txn::Mutant;
use txn::db::Config;
use txn_testing::{FaultTrigger, LocalCluster, SendFault};

use super::{
    Transcript, code_of, db, engine_over, first, ok, outcome, pause, rows, session, state,
};

const INCREMENT: &str = "update t set v = v + 1 where k = 1 returning v";
const LEVELS: [&str; 3] = ["serializable", "read committed", "repeatable read"];

/// A leaseholder and a gateway, with a table `t` whose rows 1 to 3 have the value 0.
struct Nodes {
    cluster: Arc<LocalCluster>,
    gateway: Arc<SqlEngine>,
    holder: Arc<SqlEngine>,
}

impl Nodes {
    /// Also returns two sessions of the gateway.
    async fn start(mutant: Option<Mutant>) -> (Nodes, Session, Session) {
        Nodes::start_in(mutant.map_or_else(LocalCluster::new, LocalCluster::with_mutant)).await
    }

    async fn start_in(cluster: Arc<LocalCluster>) -> (Nodes, Session, Session) {
        let [gateway, holder] = [db(&cluster), db(&cluster).beside(cluster.watched_leaseholder())]
            .map(|db| {
                db.detect_single_node(|| false);
                engine_over(db, &cluster.env)
            });
        let (mut client, mut other) = (session(&gateway).with_connection_id(1), session(&gateway));
        let nodes = Nodes { cluster, gateway, holder };
        ok(&mut client, "create table t (k int primary key, v int)").await;
        ok(&mut client, "insert into t values (1, 0), (2, 0), (3, 0)").await;
        for session in [&mut client, &mut other] {
            ok(session, "update t set v = 0").await;
        }
        (nodes, client, other)
    }
}

fn fail(cluster: &LocalCluster, request: &str, fate: SendFault) {
    cluster.meet(FaultTrigger { request: request.into(), fate, times: 1 });
}

#[tokio::test(start_paused = true)]
async fn a_locked_row_is_awaited_briefly_or_long() {
    for (wait, statement, expected) in [
        (50, INCREMENT, "6"),
        (8_000, INCREMENT, "6"),
        (50, "insert into t values (2, 9) on conflict do nothing returning v", "9"),
    ] {
        let (_nodes, mut client, mut holder) = Nodes::start(None).await;
        ok(&mut holder, "begin; update t set v = 5 where k = 1; delete from t where k = 2").await;
        let commit = async {
            pause(wait).await;
            ok(&mut holder, "commit").await
        };
        assert_eq!(tokio::join!(first(&mut client, statement), commit).0, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn timeouts_and_deadlocks_end_a_wait() {
    let (_nodes, mut client, mut holder) = Nodes::start(None).await;
    ok(&mut holder, &format!("begin; {INCREMENT}")).await;
    for (name, code) in [("lock_timeout", "55P03"), ("statement_timeout", "57014")] {
        for millis in [100, 5_000] {
            ok(&mut client, &format!("set {name} = {millis}")).await;
            assert_eq!(outcome(&mut client, INCREMENT, millis + 50).await, code, "{millis}");
        }
        ok(&mut client, &format!("reset {name}")).await;
    }
    let delete = "delete from t where k = 2";
    ok(&mut client, &format!("begin; {delete}")).await;
    let mut codes: [_; 2] =
        tokio::join!(outcome(&mut client, INCREMENT, 9_000), outcome(&mut holder, delete, 9_000))
            .into();
    codes.sort_unstable();
    assert_eq!(codes, ["00000", "40P01"]);
}

#[tokio::test(start_paused = true)]
async fn a_statement_keeps_its_role_when_its_commit_is_retried() {
    let (nodes, mut client, _) = Nodes::start(None).await;
    ok(&mut client, "create role r; grant all on t to r").await;
    // The gateway sends a lost commit once more before the session retries.
    fail(&nodes.cluster, "commit", SendFault::Lost);
    fail(&nodes.cluster, "commit", SendFault::Lost);
    let query = "set role r; update t set v = v + 1 where k = 1 returning v, current_user::text";
    assert_eq!(ok(&mut client, query).await, ["SET", "1,r", "UPDATE 1"]);
    assert_eq!(first(&mut client, "select current_user").await, "r");
}

#[tokio::test(start_paused = true)]
async fn a_generated_key_is_checked_like_any_other() {
    let (_nodes, mut client, _) = Nodes::start(None).await;
    ok(&mut client, "create table u (id uuid primary key default gen_random_uuid(), v text)").await;
    let large = "insert into u (v) values (repeat('x', 7000000)) returning v";
    assert_eq!(first(&mut client, large).await.len(), 7_000_000);
    ok(&mut client, "create table e (id serial primary key using hash, v int)").await;
    ok(&mut client, "set sequence_node_cache = 100").await;
    ok(&mut client, "insert into e (v) values (0); insert into e values (2, 7)").await;
    assert_eq!(outcome(&mut client, "insert into e (v) values (2)", 100).await, "23505");
    assert_eq!(first(&mut client, "select v from e where id = 2").await, "7");
}

#[tokio::test(start_paused = true)]
async fn a_call_that_meets_a_full_lock_table_keeps_no_lock_of_a_skipped_row() {
    let mut memory = Config::default().memory;
    memory.lock_keys = 8;
    let (_nodes, mut client, mut other) = Nodes::start_in(LocalCluster::with_memory(memory)).await;
    let table = "create table u (k int primary key, v int unique);
        insert into u select n, n from generate_series(1, 20) n";
    ok(&mut client, table).await;
    // With one of these counts, the table has room for only some of the insert's keys.
    for held in 1..12 {
        ok(&mut client, "begin isolation level read committed").await;
        for key in 1..=held {
            ok(&mut client, &format!("select from u where k = {key} for update")).await;
        }
        ok(&mut client, "insert into u values (20, 20) on conflict do nothing").await;
        let lock = "select from u where k = 20 for update nowait";
        assert_eq!(outcome(&mut other, lock, 100).await, "00000", "{held}");
        ok(&mut client, "rollback").await;
    }
}

/// Returns two sessions of a single node at `level`, and a table `t` with the row (1, 0).
async fn local_sessions(cluster: &Arc<LocalCluster>, level: &str) -> (Session, Session) {
    let engine = engine_over(db(cluster).beside(cluster.watched_leaseholder()), &cluster.env);
    let (mut client, mut other) = (session(&engine), session(&engine));
    ok(&mut client, "create table t (k int primary key, v int)").await;
    ok(&mut client, "insert into t values (1, 0)").await;
    ok(&mut client, "create function one() returns int language plpgsql as 'begin return 1; end'")
        .await;
    for session in [&mut client, &mut other] {
        ok(session, &format!("set default_transaction_isolation = '{level}'")).await;
        ok(session, "update t set v = one() - 1 where k = 1").await;
    }
    (client, other)
}

#[tokio::test(start_paused = true)]
async fn a_pure_local_update_takes_no_lock_and_loses_no_other() {
    for level in ["read committed", "repeatable read"] {
        for (statement, locks) in [
            ("update t set v = v + 1 where k = 1", 0),
            ("update t set v = v + 1 where k = 1 returning v", 0),
            ("update t set v = v + 1 where k = 1 returning one()", 1),
            ("update t set v = v + one() where k = 1", 1),
            ("begin; update t set v = v + 1 where k = 1; commit", 1),
        ] {
            let cluster = LocalCluster::new();
            let (mut client, mut other) = local_sessions(&cluster, level).await;
            fail(&cluster, "commit", SendFault::Late(50));
            let overtake = async {
                pause(10).await;
                let locked = cluster.server().locked_keys().min(1);
                ok(&mut other, "update t set v = v + 10 where k = 1").await;
                locked
            };
            let (_, locked) = futures::join!(ok(&mut client, statement), overtake);
            assert_eq!(locked, locks, "{level}: {statement}");
            assert_eq!(first(&mut client, "select v from t").await, "11", "{level}: {statement}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_statement_keeps_the_effects_of_its_arguments() {
    let (_nodes, mut client, _) = Nodes::start(None).await;
    for text in [
        "listen c",
        "set app.step = '1'",
        "prepare noisy (text) as update t set v = v + length($1) where k = 1",
        "prepare stepped (text) as update t set v = current_setting('app.step')::int + $1::int
         where k = 2 returning v",
    ] {
        ok(&mut client, text).await;
    }
    let stepped = "execute stepped (set_config('app.step', '5', true))";
    assert_eq!(first(&mut client, stepped).await, "10");
    ok(&mut client, "execute noisy (pg_notify('c', 'hello')::text)").await;
    client.wait_for_own_notifications().await;
    assert_eq!(client.next_notification().map(|it| it.payload).as_deref(), Some("hello"));
}

#[tokio::test(start_paused = true)]
async fn values_that_are_drawn_under_a_lock_follow_its_holders() {
    for then in ["txid_current()", "current_query()", "pg_sleep(0.6)", "pg_advisory_unlock_all()"] {
        for level in LEVELS {
            let (nodes, mut client, _) = Nodes::start(None).await;
            let setup = format!(
                "create table ledger (id serial primary key, v int);
                create function audit() returns trigger language plpgsql as $$ begin
                    insert into ledger (v) values (new.v);
                    if current_setting('app.slow', true) = 'on' then
                        perform pg_sleep(0.1);
                        perform {then};
                    end if;
                    return null;
                end $$;
                create trigger audit after update on t for each row execute function audit()"
            );
            ok(&mut client, &setup).await;
            let mut rival = session(&nodes.holder);
            for warm in [&mut rival, &mut client] {
                ok(warm, &format!("set default_transaction_isolation = '{level}'")).await;
                ok(warm, INCREMENT).await;
            }
            ok(&mut client, "set app.slow = 'on'").await;
            let later = async {
                pause(50).await;
                ok(&mut rival, INCREMENT).await
            };
            tokio::join!(Box::pin(ok(&mut client, INCREMENT)), Box::pin(later));
            let order = rows(&mut client, "select v from ledger order by id").await;
            assert_eq!(order, ["1", "2", "3", "4"], "{then}, {level}");
        }
    }
}
