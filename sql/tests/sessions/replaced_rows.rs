//! At READ COMMITTED, a statement skips a row that was deleted, although another row has taken its key.

use txn::db::Config;
use txn::version::ClusterVersion;

use super::*;

const BEGIN: &str = "begin isolation level read committed";
const CURSOR: &str = "declare c cursor for select id, n from t for update";

async fn refill(client: &mut Session) {
    ok(client, "create table if not exists t (id int primary key, n int)").await;
    ok(client, "delete from t; set lock_timeout = '1s'").await;
    ok(client, "insert into t values (1, 0), (2, 0), (3, 0)").await;
}

/// Returns the output of a statement that waits for an open transaction with these writes.
async fn behind(
    writer: &mut Session,
    writes: &str,
    waiter: &mut Session,
    text: &str,
) -> Vec<String> {
    ok(writer, &format!("{BEGIN}; {writes}")).await;
    let commit = async {
        pause(100).await;
        ok(writer, "commit").await
    };
    tokio::join!(Box::pin(ok(waiter, text)), Box::pin(commit)).0
}

#[tokio::test(start_paused = true)]
async fn a_cursor_skips_a_replaced_row_and_leaves_it_unlocked() {
    let replacements: [&[&str]; 5] = [
        &["delete from t where id = 2", "insert into t values (2, 5)"],
        &["delete from t where id = 2; insert into t values (2, 0)"],
        &[
            "delete from t where id = 2; insert into t values (2, 4)",
            "update t set n = 5 where id = 2",
        ],
        &["with d as (delete from t where id = 2 returning id) insert into t select id, 5 from d"],
        &[
            "insert into t values (4, 5); delete from t where id = 2; update t set id = 2 where id = 4",
        ],
    ];
    let stored = Config { max_locks: 0, ..Config::default() };
    for (config, is_synchronous) in
        [(Config::default(), false), (Config::default(), true), (stored, false)]
    {
        let engine = configured(&LocalCluster::new(), config);
        let [writer, reader] = &mut *Box::new([(); 2].map(|()| session(&engine)));
        ok(reader, &format!("set synchronous_locks = {is_synchronous}")).await;
        for query in [
            "select id, n from t for update",
            "select id, n from t where n >= 0 for share",
            "select id, n from t order by n + id for update",
            "select id, n from t for update skip locked",
            "select id, n from t join generate_series(1, 3) g on g + n >= id and g = id for update of t",
        ] {
            for replacement in replacements {
                refill(writer).await;
                ok(reader, &format!("{BEGIN}; declare c cursor for {query}")).await;
                ok(writer, "update t set n = 1 where id = 3").await;
                for statement in replacement {
                    ok(writer, statement).await;
                }
                let found = rows(reader, "fetch all c").await;
                assert_eq!(found, ["1,0", "3,1"], "{query} beside {replacement:?}");
                // The batch's other locks outlast a background round and another request.
                pause(300).await;
                ok(writer, "delete from t where id = 2").await;
                assert_eq!(
                    state(writer, "select from t where id = 1 for update nowait").await,
                    "55P03"
                );
                ok(reader, "update t set n = 9 where id = 1; commit").await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn skipping_a_row_keeps_an_earlier_lock_on_it_and_allows_a_later_one() {
    let engine = engine(&LocalCluster::new());
    let [writer, reader] = &mut *Box::new([(); 2].map(|()| session(&engine)));
    let probe = |strength: &str| format!("select from t where id = 2 for {strength} nowait");
    for earlier in ["share", "update"] {
        refill(writer).await;
        ok(reader, &format!("{BEGIN}; {CURSOR}")).await;
        ok(writer, "delete from t where id = 2; insert into t values (2, 5)").await;
        ok(reader, &probe(earlier)).await;
        assert_eq!(rows(reader, "fetch all c").await, ["1,0", "3,0"]);
        assert_eq!(state(writer, &probe("no key update")).await, "55P03", "{earlier}");
        let shared = run(writer, &probe("share")).await;
        assert_eq!(shared.is_ok(), earlier == "share", "{shared:?}");
        ok(reader, &probe("update")).await;
        assert_eq!(state(writer, &probe("key share")).await, "55P03", "{earlier}");
        ok(reader, "commit").await;
        ok(writer, &probe("update")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_statement_skips_a_replaced_row_without_a_restart() {
    let engine = engine(&LocalCluster::new());
    let [writer, waiter] = &mut *Box::new([(); 2].map(|()| session(&engine)));
    let looped = "do 'declare r record; begin for r in select id from t for update loop
        update t set n = 1 where id = r.id; end loop; end'";
    for write in [
        "update t set n = 1",
        "update t set n = 1 where n = 0",
        "update t set n = 1 where id in (1, 2, 3)",
        "update t set n = 1 from generate_series(1, 3) g where id = g",
        "update t set n = 1 where id + 0 in (select generate_series(1, 3))",
        "merge into t using generate_series(1, 3) g on id = g when matched then update set n = 1",
        looped,
    ] {
        refill(writer).await;
        ok(waiter, BEGIN).await;
        // The new row has the old one's values.
        let replace = "delete from t where id = 2; insert into t values (2, 0)";
        behind(writer, replace, waiter, write).await;
        ok(writer, "select from t where id = 2 for update nowait").await;
        ok(waiter, "commit").await;
        assert_eq!(rows(writer, "select n from t order by id").await, ["1", "0", "1"], "{write}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_row_that_returns_to_its_key_is_not_skipped() {
    let engine = engine(&LocalCluster::new());
    let [writer, waiter] = &mut *Box::new([(); 2].map(|()| session(&engine)));
    ok(waiter, "set default_transaction_isolation = 'read committed'").await;
    for writes in [
        "update t set id = 4 where id = 2; update t set id = 2 where id = 4",
        "savepoint s; delete from t where id = 2; insert into t values (2, 5); rollback to s;
            update t set n = 0 where id = 2",
    ] {
        refill(writer).await;
        let write = "update t set n = n + (select count(*) from t) where id = 2";
        assert_eq!(behind(writer, writes, waiter, write).await, ["UPDATE 1"], "{writes}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_merge_that_skips_a_replaced_row_reports_no_duplicate() {
    let engine = engine(&LocalCluster::new());
    let [writer, waiter] = &mut *Box::new([(); 2].map(|()| session(&engine)));
    refill(writer).await;
    ok(waiter, BEGIN).await;
    let merge = "merge into t using (values (2), (3)) s (g) on id = g
        when matched then update set n = n + 1 when not matched then insert values (g, 9)";
    behind(writer, "delete from t where id = 2; insert into t values (2, 5)", waiter, merge).await;
    assert_eq!(rows(waiter, "select n from t order by id").await, ["0", "6", "1"]);
}

#[tokio::test(start_paused = true)]
async fn a_load_replaces_the_rows_that_its_transaction_has_deleted() {
    for config in [Config::default(), Config { flush_keys: 0, ..Config::default() }] {
        let engine = configured(&LocalCluster::new(), config);
        let [writer, reader] = &mut *Box::new([(); 2].map(|()| session(&engine)));
        refill(writer).await;
        ok(writer, "set ingest_threshold = 1").await;
        ok(reader, &format!("{BEGIN}; {CURSOR}")).await;
        ok(writer, "begin; delete from t where id > 1").await;
        ok(writer, "insert into t select generate_series(2, 3000), 5").await;
        ok(writer, "commit").await;
        assert_eq!(rows(reader, "fetch all c").await, ["1,0"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_replaced_row_counts_as_updated_until_the_upgrade_is_finalized() {
    let (node, version) = unfinalized(&LocalCluster::new(), ClusterVersion(3));
    let [writer, reader] = &mut *Box::new([(); 2].map(|()| session(&node)));
    for expected in [&["1,0", "2,5", "3,0"][..], &["1,0", "3,0"]] {
        refill(writer).await;
        ok(reader, &format!("{BEGIN}; {CURSOR}")).await;
        ok(writer, "delete from t where id = 2; insert into t values (2, 5)").await;
        assert_eq!(rows(reader, "fetch all c").await, expected);
        ok(reader, "commit").await;
        version.activate(ClusterVersion::NEWEST);
    }
}

#[tokio::test(start_paused = true)]
async fn a_fetch_does_not_depend_on_the_reads_of_finished_statements() {
    let engine = configured(&LocalCluster::new(), Config::default());
    let [writer, reader] = &mut *Box::new([(); 2].map(|()| session(&engine)));
    for (change, expected) in [
        ("delete from t where id = 2", &["1,0", "3,0", "FETCH 2"][..]),
        ("update t set n = 7 where id = 2", &["1,0", "2,7", "3,0", "FETCH 3"]),
    ] {
        refill(writer).await;
        ok(reader, &format!("{BEGIN}; {CURSOR}")).await;
        ok(reader, "select * from t where id = 2").await;
        ok(writer, change).await;
        assert_eq!(ok(reader, "fetch all c").await, expected);
        ok(reader, "commit").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_joined_update_does_not_escape_a_check_through_a_replaced_row() {
    let engine = configured(&LocalCluster::new(), Config::default());
    let [writer, waiter] = &mut *Box::new([(); 2].map(|()| session(&engine)));
    refill(writer).await;
    ok(writer, "alter table t add check (n < 2)").await;
    ok(writer, &format!("{BEGIN}; delete from t where id = 2; insert into t values (2, 1)")).await;
    ok(waiter, BEGIN).await;
    let update = "update t set n = n + s.x from (values (2, 6)) s (id, x) where t.id = s.id";
    let commit = async {
        pause(100).await;
        ok(writer, "commit").await
    };
    assert_eq!(tokio::join!(Box::pin(state(waiter, update)), Box::pin(commit)).0, "23514");
}
