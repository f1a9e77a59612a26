//! Tests that readers and backups pass an idle writer, and that a commit follows its last write.

use sql::object_store::MemoryStore;
use txn_testing::LocalCluster;

use super::{engine, first, ok, pause, session, state, two_sessions};

const TABLES: &str = "create table parent (id int primary key);
                      create table child (parent int references parent);
                      insert into parent values (1), (2)";

#[tokio::test(start_paused = true)]
async fn reads_and_backups_pass_an_idle_writer() {
    let (engine, store) = (engine(&LocalCluster::new()), MemoryStore::default());
    engine.object_stores.get_or_init(|| store.client(&engine.env));
    let (mut writer, mut reader) = (session(&engine), session(&engine));
    ok(&mut writer, TABLES).await;
    ok(&mut reader, "set statement_timeout = '8s'").await;
    ok(&mut reader, "backup database defaultdb into '/chain'").await;
    // The deletion of a referenced key writes all earlier changes as intents.
    ok(&mut writer, "begin isolation level read committed").await;
    ok(&mut writer, "create table added (n int)").await;
    ok(&mut writer, "delete from parent where id = 1").await;

    for mode in ["serializable", "repeatable read, read only", "read committed"] {
        ok(&mut reader, &format!("begin isolation level {mode}")).await;
        for (query, expected) in [
            ("select count(*) from parent", "2"),
            ("select id from parent where id = 1", "1"),
            ("select count(*) from pg_class where relname in ('added', 'child')", "1"),
            ("select count(*) from information_schema.tables where table_name = 'added'", "0"),
        ] {
            assert_eq!(ok(&mut reader, query).await[0], expected, "{mode}: {query}");
        }
        ok(&mut reader, "commit").await;
    }
    assert_eq!(state(&mut reader, "select from added").await, "42P01");
    ok(&mut reader, "backup database defaultdb into latest in '/chain'").await;
    ok(&mut reader, "backup database defaultdb into '/full'").await;
    ok(&mut writer, "commit").await;
    assert_eq!(ok(&mut reader, "select count(*) from parent").await[0], "1");

    for name in ["chain", "full"] {
        ok(&mut reader, &format!("restore from '/{name}' with new_db_name = \"{name}\"")).await;
        let copy = engine.of_database(name).await.unwrap();
        let mut copy = sql::session::Session::new(copy, "postgres", name, &[]).unwrap();
        assert_eq!(ok(&mut copy, "select count(*) from parent").await[0], "2");
        assert_eq!(state(&mut copy, "select from added").await, "42P01");
    }
}

#[tokio::test(start_paused = true)]
async fn a_time_before_a_write_was_sent_does_not_contain_it() {
    let (mut writer, mut reader) = two_sessions();
    for level in ["serializable", "repeatable read", "read committed"] {
        for write in [
            "delete from t",
            "update t set a = 2",
            "insert into t values (2)",
            "truncate t",
            "drop table t",
            "do $$begin delete from t; end$$",
        ] {
            ok(&mut writer, "drop table if exists t; create table t as select 1 as a").await;
            ok(&mut writer, &format!("begin isolation level {level}; select from t")).await;
            pause(10).await;
            let time = first(&mut reader, "select now()").await;
            pause(260).await;
            ok(&mut writer, write).await;
            ok(&mut writer, "commit").await;
            let query = format!("select sum(a) from t as of system time '{time}'");
            assert_eq!(ok(&mut reader, &query).await[0], "1", "{level}: {write}");
        }
    }
}
