//! The locks, settings, notices and sequence values that a hosted statement leaves behind.

use std::time::Duration;

use jepsen_style_tests::sim::wire_client::WireClient;
use tokio::time::sleep;

use super::statements::{TABLE, hosted};
use super::{World, in_the_world, run, state_of};

const INCREMENT: &str = "update t set v = v + 1 where k = 1 returning v";
const LEVELS: [&str; 3] = ["read committed", "repeatable read", "serializable"];

/// Runs a test with a session that forwards every batch, and another on the leaseholder.
async fn with_sessions(test: impl AsyncFnOnce(&World, &mut WireClient, &mut WireClient)) {
    in_the_world(async {
        let world = World::start().await;
        let mut other = world.open(world.host).await;
        run(&mut other, TABLE).await;
        test(&world, &mut hosted(&world).await, &mut other).await;
        world.cluster.stop().await;
    })
    .await;
}

async fn value(client: &mut WireClient, text: &str) -> String {
    run(client, text).await.unwrap()
}

/// Runs a statement, and returns the notifications that arrive within a second.
async fn notifications(client: &mut WireClient, text: &str) -> Vec<String> {
    let early = client.query(text).await.unwrap();
    assert_eq!(early.error, None);
    sleep(Duration::from_secs(1)).await;
    [early.notifications, client.query("select 1").await.unwrap().notifications].concat()
}

#[tokio::test(start_paused = true)]
async fn a_statement_keeps_the_effects_of_its_arguments() {
    with_sessions(async |_, client, _| {
        for text in [
            "set app.step = '1'",
            "prepare noisy (text) as update t set v = v + length($1) where k = 1",
            "prepare stepped (text) as update t set v = current_setting('app.step')::int + $1::int
             where k = 2 returning v",
        ] {
            run(client, text).await;
        }
        assert_eq!(
            value(client, "execute stepped (set_config('app.step', '5', true))").await,
            "10"
        );
        run(client, "listen c").await;
        let noisy = "execute noisy (pg_notify('c', 'hello')::text)";
        assert_eq!(notifications(client, noisy).await, ["hello"]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn values_that_are_drawn_under_a_lock_follow_its_holders() {
    with_sessions(async |_, client, rival| {
        let setup = "create table audit (id serial primary key, v int);
            create function audit() returns trigger language plpgsql as $$ begin
                insert into audit (v) values (new.v);
                if current_setting('app.then', true) <> '' then
                    perform pg_sleep(0.1);
                    execute 'select ' || current_setting('app.then');
                end if;
                return null;
            end $$;
            create trigger audit after update on t for each row execute function audit()";
        run(rival, setup).await;
        for then in
            ["txid_current()", "current_query()", "pg_sleep(0.6)", "pg_advisory_unlock_all()"]
        {
            for level in LEVELS {
                for session in [&mut *rival, &mut *client] {
                    run(session, &format!("set default_transaction_isolation = '{level}'")).await;
                    run(session, INCREMENT).await;
                }
                run(client, &format!("set app.then = '{then}'")).await;
                let later = async {
                    sleep(Duration::from_millis(80)).await;
                    run(rival, INCREMENT).await
                };
                tokio::join!(run(client, INCREMENT), later);
            }
        }
        let order = value(rival, "select string_agg(v::text, ' ' order by id) from audit").await;
        assert_eq!(order, Vec::from_iter((1..=48).map(|it| it.to_string())).join(" "));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn notifications_belong_to_their_transaction() {
    with_sessions(async |_, client, listener| {
        let trigger = "create function tell() returns trigger language plpgsql as $$ begin
                perform pg_notify('c', new.v::text); notify c, 'any'; return new; end $$;
            create trigger tell after update on t for each row execute function tell()";
        run(listener, trigger).await;
        run(listener, "listen c").await;
        let undone = "savepoint s; update t set v = 9; rollback to s";
        for text in ["begin", undone, INCREMENT, INCREMENT, "commit"] {
            run(client, text).await;
        }
        assert_eq!(notifications(listener, "").await, ["1", "any", "2"]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_commit_runs_the_deferred_checks() {
    with_sessions(async |_, client, other| {
        run(other, "create table c (k int references t deferrable, u int unique deferrable)").await;
        for level in LEVELS {
            run(other, "delete from c; delete from t where k in (1, 4)").await;
            run(other, "insert into t values (1, 0); insert into c values (1, 1)").await;
            for (statements, code) in [
                (["insert into c values (4, 2)", "insert into t values (4, 0)"], None),
                (["insert into c values (1, 3)", "insert into c values (9, 4)"], Some("23503")),
                (["insert into c values (1, 3)", "insert into c values (2, 1)"], Some("23505")),
                (["delete from t where k = 1", "delete from t where k = 3"], Some("23503")),
                (["delete from t where k = 1", "delete from c where k = 1"], None),
            ] {
                let begin = format!("begin isolation level {level}; set constraints all deferred");
                for statement in [begin.as_str()].into_iter().chain(statements) {
                    run(client, statement).await;
                }
                let found = state_of(client, "commit").await;
                assert_eq!(found.as_deref(), code, "{level}: {statements:?}");
            }
            assert_eq!(value(client, "select string_agg(c::text, '') from c").await, "(4,2)");
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_block_keeps_its_writes_locks_and_savepoints() {
    with_sessions(async |_, client, other| {
        let trigger = "create table e (k int);
            create function fill() returns trigger language plpgsql as $$ begin
                insert into e values (1); return new; end $$;
            create trigger fill before update on t for each row execute function fill()";
        run(other, trigger).await;
        for level in LEVELS {
            run(client, &format!("begin isolation level {level}; {INCREMENT}; savepoint s")).await;
            run(client, "update t set v = 50; rollback to s").await;
            run(other, "select from t where k = 2 for update nowait").await;
            for lock in ["select from t for update nowait", "begin; lock table e nowait"] {
                assert_eq!(state_of(other, lock).await.unwrap(), "55P03", "{lock}");
                run(other, "rollback").await;
            }
            assert_eq!(value(client, INCREMENT).await, "2", "{level}");
            run(client, "rollback").await;
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_reads_of_a_hosted_statement_prevent_write_skew() {
    with_sessions(async |_, client, early| {
        run(early, "begin; select v from t where k = 1").await;
        run(client, INCREMENT).await;
        run(client, "delete from t where k = 9").await;
        assert_eq!(state_of(early, "insert into t values (9, 0); commit").await.unwrap(), "40001");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_procedure_can_end_its_transaction_outside_a_block() {
    with_sessions(async |_, client, _| {
        let procedures = format!(
            "create procedure bump(inout n int) language plpgsql as $$ begin {INCREMENT} into n; end $$;
            create procedure twice(undoes bool) language plpgsql as $$ declare n int; begin
                call bump(n); if undoes then rollback; else commit; end if; call bump(n); end $$"
        );
        for text in [procedures.as_str(), "call twice(false)", "call twice(true)", "begin"] {
            run(client, text).await;
        }
        assert_eq!(value(client, "call bump(0)").await, "4");
        assert_eq!(state_of(client, "call twice(true)").await.unwrap(), "2D000");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_role_none_overrides_a_default_role() {
    with_sessions(async |world, _, other| {
        run(other, "create role r; grant select on t to r; alter role root set role = r").await;
        let client = &mut hosted(world).await;
        let show = "select current_setting('role') || ' ' || current_user from t where k = 1";
        assert_eq!(value(client, show).await, "r r");
        run(client, "select set_config('role', 'none', false) from t where k = 1").await;
        for mode in ["always", "off"] {
            run(client, &format!("set remote_execution = {mode}")).await;
            assert_eq!(value(client, show).await, "none root");
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_statement_sends_its_notices() {
    with_sessions(async |_, client, _| {
        let create = "create function f(pause int) returns int language plpgsql as $$ begin
            raise notice 'hi'; perform pg_sleep(pause) from t; raise exception 'failed'; end $$";
        run(client, create).await;
        run(client, "set statement_timeout = 1000").await;
        for (query, code) in [("select f(0)\0", "P0001"), ("select f(5)\0", "57014")] {
            client.put(b'Q', query.as_bytes());
            client.send().await.unwrap();
            while client.message().await.unwrap().0 != b'N' {}
            assert_eq!(client.receive(|it| it.is_ready).await.unwrap().error.unwrap().0, code);
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn lastval_ends_with_its_sequence() {
    with_sessions(async |_, client, other| {
        run(other, "create table s (id serial primary key)").await;
        run(client, "insert into s default values").await;
        run(client, "set remote_execution = off").await;
        assert_eq!(value(client, "select lastval()").await, "1");
        run(other, "drop table s").await;
        assert_eq!(state_of(client, "select lastval()").await.unwrap(), "55000");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_hosted_transaction_stores_its_outcome() {
    with_sessions(async |_, client, other| {
        run(other, "create table x (k int primary key, id bigint); insert into x values (1, 0)")
            .await;
        run(client, "prepare p as update x set id = $1 where k = 1").await;
        for text in ["update x set id = txid_current() where k = 1", "execute p(txid_current())"] {
            for _ in 0..3 {
                run(client, text).await;
                assert_eq!(value(other, "select txid_status(id) from x").await, "committed");
            }
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn drivers_can_tell_that_a_moved_statement_is_outdated() {
    with_sessions(async |_, client, other| {
        run(client, "set remote_execution = off").await;
        run(client, "prepare q as select * from t; set remote_execution = always").await;
        run(other, "alter table t add w int").await;
        client.put(b'Q', b"execute q\0");
        client.send().await.unwrap();
        let (tag, body) = client.message().await.unwrap();
        let body = String::from_utf8_lossy(&body);
        assert!(tag == b'E' && body.contains("\0RRevalidateCachedQuery\0"), "{body}");
    })
    .await;
}
