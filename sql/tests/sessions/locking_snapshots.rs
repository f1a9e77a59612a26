//! At READ COMMITTED, a locking scan sees all or none of a transaction, even if it cannot restart.

use txn::db::Config;

use super::*;

const TABLES: &str = "create table t (id int primary key, k int, n int);
    create table s (id int primary key, x int); insert into s values (1, 1);
    create function run(write text) returns int language plpgsql as 'begin execute write; return 0; end';
    create function fire() returns trigger language plpgsql as 'begin execute new.write; return new; end';
    create table early (write text);
    create trigger fire before insert on early for each row execute function fire()";

/// Returns READ COMMITTED sessions. Their writes become intents at once, and so are uncertain for a
/// statement that begins before their commit.
async fn sessions() -> Box<[Session; 3]> {
    let config = Config { flush_keys: 0, flush_locks: 0, ..Config::default() };
    let engine = configured(&LocalCluster::new(), config);
    let mut all = Box::new([(); 3].map(|()| session(&engine)));
    ok(&mut all[0], TABLES).await;
    for client in &mut *all {
        ok(client, "set default_transaction_isolation = 'read committed'").await;
    }
    all
}

#[tokio::test(start_paused = true)]
async fn a_function_that_cannot_restart_stays_at_its_snapshot() {
    let [holder, writer, caller] = &mut *sessions().await;
    let value = "(select x from s where s.id = t.n + 1)";
    let write = format!("update t set n = {value} where k = 1");
    let looped = format!(
        "do $$ declare r record; begin for r in select id, {value} v from t where k = 1 for update \
         loop update t set n = r.v where id = r.id; end loop; end $$"
    );
    for (text, is_copy) in [(&write, true), (&write, false), (&looped, true), (&looped, false)] {
        ok(writer, "delete from t; update s set x = 1").await;
        ok(writer, "insert into t values (1, 1, 0), (2, 0, 0)").await;
        ok(holder, "begin; select from t where id = 1 for update").await;
        ok(writer, "begin; update t set k = 1 where id = 2; update s set x = 2").await;
        pause(100).await;
        let call = async {
            if is_copy {
                let lines = [format!("{text}\n")];
                return copy_chunks(caller, "copy early from stdin", &lines).await.map(drop);
            }
            let streamed = format!(
                "select case when g = 3000 then run('{text}') end from generate_series(1, 3000) g"
            );
            let mut output = Transcript::default();
            output.capacity = Some(10);
            caller.simple_query(&streamed, &mut output).await.map(drop)
        };
        let commit = async {
            pause(100).await;
            ok(writer, "commit").await;
            ok(holder, "commit").await
        };
        tokio::join!(Box::pin(call), Box::pin(commit)).0.expect(text);
        assert_eq!(rows(caller, "select n from t order by id").await, ["1", "0"], "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_loop_sees_all_or_none_of_a_commit_that_its_subquery_meets() {
    let [holder, writer, caller] = &mut *sessions().await;
    ok(writer, "insert into t values (1, 1, 0), (2, 0, 0)").await;
    ok(holder, "begin; select from t where id = 1 for update").await;
    ok(writer, "begin; update t set k = 1 where id = 2; update s set x = 2").await;
    pause(100).await;
    let looped = "do $$ declare r record; begin
        for r in select id, (select x from s where s.id = t.n + 1) v from t where k = 1 for update
        loop update t set n = r.v where id = r.id; end loop; end $$";
    let commit = async {
        pause(100).await;
        ok(writer, "commit").await;
        ok(holder, "commit").await
    };
    tokio::join!(Box::pin(ok(caller, looped)), Box::pin(commit));
    let found = rows(caller, "select n from t order by id").await;
    assert!(found == ["1", "0"] || found == ["2", "2"], "{found:?}");
}

#[tokio::test(start_paused = true)]
async fn a_portal_sees_all_or_none_of_a_commit_before_it_is_suspended() {
    let [holder, writer, scanner] = &mut *sessions().await;
    ok(writer, "insert into t select g, (g < 30 and g <> 2)::int from generate_series(1, 99) g")
        .await;
    ok(holder, "begin; select from t where id = 1 for update").await;
    ok(scanner, "begin").await;
    scanner.parse("s", "select id from t where k = 1 for update", &[]).await.expect("parses");
    scanner.bind("p", "s", &[]).await.expect("binds");
    let change = async {
        pause(100).await;
        ok(writer, "update t set k = 1 where id in (2, 99)").await;
        ok(holder, "commit").await
    };
    let mut output = Transcript::default();
    let fetch = scanner.execute("p", 3, false, &mut output);
    tokio::join!(Box::pin(fetch), Box::pin(change)).0.expect("fetches");
    scanner.execute("p", 0, false, &mut output).await.expect("fetches the rest");
    let has = |id: &str| output.lines.iter().any(|line| line == id);
    assert_eq!(has("2"), has("99"), "{:?}", output.lines);
}

#[tokio::test(start_paused = true)]
async fn a_write_that_has_waited_returns_many_rows_without_a_restart() {
    let [holder, _, writer] = &mut *sessions().await;
    ok(writer, "create sequence calls; insert into t select generate_series(1, 50), 0, 0").await;
    ok(holder, "begin; select from t where id = 1 for update").await;
    let change = async {
        pause(100).await;
        ok(holder, "update t set n = 1 where id = 1; commit").await
    };
    let mut output = Transcript::default();
    output.capacity = Some(10);
    let write = "update t set n = nextval('calls') where k = 0 returning id";
    let write = writer.simple_query(write, &mut output);
    tokio::join!(Box::pin(write), Box::pin(change)).0.expect("succeeds");
    assert_eq!(first(writer, "select max(n) from t").await, "50");
}

#[tokio::test(start_paused = true)]
async fn a_joined_write_that_cannot_restart_tests_any_number_of_changed_rows_again() {
    let [holder, _, caller] = &mut *sessions().await;
    ok(caller, "insert into t select generate_series(1, 30), 5, 0").await;
    ok(holder, "begin; update t set k = id % 2 * 6").await;
    pause(100).await;
    let commit = async {
        pause(100).await;
        ok(holder, "commit").await
    };
    let lines = ["update t set n = 1 from s where t.k > s.x\n"];
    let copy = copy_chunks(caller, "copy early from stdin", &lines);
    tokio::join!(Box::pin(copy), Box::pin(commit)).0.map(drop).expect("succeeds");
    assert_eq!(first(caller, "select sum(n) from t").await, "15");
}
