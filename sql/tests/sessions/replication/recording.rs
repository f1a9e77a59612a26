//! When a database records its changes, and what becomes of the notes.

use sql::object_store::MemoryStore;
use sql::row;
use sql::session::{Session, SqlEngine, resume_jobs};
use sql_catalog::descriptor::TableId;
use txn::db::TxnOptions;
use txn_testing::LocalCluster;

use super::{CREATE, GET, with_slot};
use crate::backups::new_cluster;
use crate::support::*;

const OUTBOX: &str = "insert into t values (1); delete from t where a = 1";
const EVENT: [&str; 2] = ["INSERT: a[integer]:1", "DELETE: a[integer]:1"];

/// Consumes the slot's changes and messages, without the name of their table.
async fn changes(session: &mut Session) -> Vec<String> {
    let query =
        format!("select substring(data from ': (.*)') from ({GET}) c where data like '%:%'");
    rows(session, &query).await
}

/// Returns the number of keys among the database's data, and whether `t` records its changes.
async fn stored(node: &SqlEngine, session: &mut Session) -> (usize, bool) {
    let id = TableId(first(session, "select 't'::regclass::oid").await.parse().expect("an OID"));
    let (mut txn, data) =
        (node.db.begin(TxnOptions::default()), row::database_prefix(node.database));
    let span = row::prefix_span(&data);
    let keys = txn.scan(span.start, span.end, 100).await.expect("reads").len();
    let all =
        sql_catalog_store::store::descriptors_of(&mut txn, node.database).await.expect("reads");
    let table = all.iter().find(|it| it.id == id).and_then(|it| it.relation()).expect("exists");
    (keys, table.layout.is_recorded)
}

#[tokio::test(start_paused = true)]
async fn notes_are_deleted_and_recording_ends_with_the_last_slot() {
    let node = engine(&LocalCluster::new());
    resume_jobs(&node);
    let mut session = with_slot(&node).await;
    ok(&mut session, &format!("{OUTBOX}; select pg_logical_emit_message(true, 'p', 'c')")).await;
    assert_eq!(stored(&node, &mut session).await, (2, true));
    pause(110_000).await;
    assert_eq!(stored(&node, &mut session).await, (0, true));
    let message = "transactional: 1 prefix: p, sz: 1 content:c";
    assert_eq!(changes(&mut session).await, [EVENT[0], EVENT[1], message]);

    ok(&mut session, OUTBOX).await;
    ok(&mut session, "select pg_drop_replication_slot('s')").await;
    pause(80_000).await;
    ok(&mut session, OUTBOX).await;
    assert_eq!(stored(&node, &mut session).await, (0, false));
    ok(&mut session, "drop table t; create table t (a int primary key)").await;
    assert_eq!(stored(&node, &mut session).await, (0, false));
}

#[tokio::test(start_paused = true)]
async fn an_open_writer_neither_blocks_a_first_slot_nor_fails() {
    let node = engine(&LocalCluster::new());
    let (mut creator, mut writer) = (session(&node), session(&node));
    ok(&mut writer, "create table t (a int primary key)").await;
    ok(&mut writer, "begin; insert into t values (2); create table u (a int)").await;
    let began = node.env.clock.monotonic();
    ok(&mut creator, CREATE).await;
    assert!((node.env.clock.monotonic() - began).as_secs() < 7);
    ok(&mut writer, &format!("{OUTBOX}; commit")).await;
    assert_eq!(changes(&mut creator).await, ["INSERT: a[integer]:2", EVENT[0], EVENT[1]]);
}

#[tokio::test(start_paused = true)]
async fn a_slot_has_the_later_writes_of_a_transaction_that_began_before_it() {
    let node = engine(&LocalCluster::new());
    let (mut creator, mut writer) = (with_slot(&node).await, session(&node));
    ok(&mut creator, "select pg_drop_replication_slot('s')").await;
    ok(&mut writer, "begin; select from t where a = 7").await;
    ok(&mut creator, CREATE).await;
    ok(&mut writer, &format!("{OUTBOX}; commit")).await;
    assert_eq!(changes(&mut creator).await, EVENT);
}

#[tokio::test(start_paused = true)]
async fn a_restored_table_records_only_where_a_slot_is() {
    let store = MemoryStore::default();
    let (node, _) = new_cluster(&store);
    let mut session = with_slot(&node).await;
    ok(&mut session, &format!("{OUTBOX}; insert into t values (3), (2); update t set a = a")).await;
    ok(&mut session, "backup database defaultdb into '/all'").await;
    ok(&mut session, "backup table t into '/table'").await;
    ok(&mut session, "drop table t").await;
    changes(&mut session).await;
    ok(&mut session, "restore from '/table'").await;
    ok(&mut session, OUTBOX).await;
    let restored = ["INSERT: a[integer]:2", "INSERT: a[integer]:3"];
    assert_eq!(changes(&mut session).await, [restored, EVENT].concat());

    let (other, mut plain) = new_cluster(&store);
    ok(&mut plain, "restore from '/table'").await;
    assert_eq!(stored(&other, &mut plain).await, (2, false));
}

#[tokio::test(start_paused = true)]
async fn any_role_can_emit_a_message_within_the_limits() {
    let node = engine(&LocalCluster::new());
    let mut session = with_slot(&node).await;
    ok(&mut session, "create role ann; set role ann").await;
    for kind in [true, false] {
        let emit =
            |size| format!("select pg_logical_emit_message({kind}, 'p', repeat('x', {size}))");
        ok(&mut session, &emit(1)).await;
        assert_eq!(state(&mut session, &emit(4 << 20)).await, "54000");
    }
    assert_eq!(state(&mut session, GET).await, "42501");
    ok(&mut session, "reset role").await;
    ok(&mut session, "begin read only; select pg_logical_emit_message(false, 'r', '')").await;
    assert_eq!(state(&mut session, "select pg_logical_emit_message(true, 'r', '')").await, "25006");
    ok(&mut session, "rollback").await;
    let sent = [
        "1 prefix: p, sz: 1 content:x",
        "0 prefix: p, sz: 1 content:x",
        "0 prefix: r, sz: 0 content:",
    ];
    assert_eq!(changes(&mut session).await, sent.map(|it| format!("transactional: {it}")));
}

const EMIT: &str = "select pg_logical_emit_message(false, 'p', '')";
const EMITTED: &str = "transactional: 0 prefix: p, sz: 0 content:";

#[tokio::test(start_paused = true)]
async fn a_message_outside_its_transaction_precedes_that_transaction() {
    let node = engine(&LocalCluster::new());
    let mut session = with_slot(&node).await;
    for level in ["serializable", "repeatable read", "read committed"] {
        for [first, second] in [[OUTBOX, EMIT], [EMIT, OUTBOX]] {
            let begin = format!("begin isolation level {level}");
            for text in [&begin, "select from t", first, second, "commit"] {
                ok(&mut session, text).await;
            }
            assert_eq!(changes(&mut session).await, [EMITTED, EVENT[0], EVENT[1]], "{level}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_does_not_commit_before_its_message() {
    let node = engine(&LocalCluster::new());
    let (mut reader, mut writer) = (with_slot(&node).await, session(&node));
    ok(&mut reader, "begin; select from t where a = 2").await;
    ok(&mut writer, "insert into t values (2)").await;
    for text in [OUTBOX, EMIT] {
        ok(&mut reader, text).await;
    }
    // The reader would have to precede the writer, which the message follows.
    assert_eq!(state(&mut reader, "commit").await, "40001");
    assert_eq!(changes(&mut reader).await, ["INSERT: a[integer]:2", EMITTED]);
}
