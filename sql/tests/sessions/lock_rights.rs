//! A role's open transaction delays only changes of what it may use.

use sql::session::Session;

use super::support::*;

const NAMES: &str = "select string_agg(pubname, ' ' order by pubname) from pg_publication";

/// Returns sessions of a superuser and of a plain role, on two nodes.
async fn root_and_bob() -> (Session, Session) {
    let (mut root, mut bob) = sessions_on_two_nodes();
    let setup = "create role bob; grant create on database postgres to bob; create schema other; \
        create schema own authorization bob; create table secret (a int primary key); \
        create sequence counter; create publication p; create publication b; alter publication b owner to bob";
    ok(&mut root, setup).await;
    ok(&mut bob, "set role bob").await;
    (root, bob)
}

#[tokio::test(start_paused = true)]
async fn naming_a_table_does_not_lock_it() {
    for call in [
        "pg_relation_size('secret')",
        "pg_total_relation_size('public.secret')",
        "pg_table_size('secret'::regclass)",
        "pg_relation_size('secret_pkey')",
        "pg_relation_size('counter')",
        "null::secret",
        "pg_partition_root('secret')",
        "has_table_privilege('secret', 'select')",
        "pg_get_serial_sequence('secret', 'a')",
    ] {
        let (mut root, mut bob) = root_and_bob().await;
        ok(&mut bob, &format!("begin; select {call}; select {call}")).await;
        let change = "alter table secret alter a type bigint; drop sequence counter";
        assert_eq!(outcome(&mut root, change, 5_000).await, "00000", "{call}");
    }
}

#[tokio::test(start_paused = true)]
async fn naming_a_table_in_a_write_a_function_or_a_parameter_does_not_lock_it() {
    let setup = "create table own.t (a text); create function own.f() returns int language plpgsql \
        as 'declare r secret; x secret.a%type; begin perform null::secret; return 1; end'";
    let mut blocking = Vec::new();
    for statement in [
        "prepare p (secret) as select 1; execute p (null); deallocate p",
        "insert into own.t values (null::secret::text)",
        "insert into own.t select nextval('counter') where false",
        "select own.f()",
    ] {
        let (mut root, mut bob) = root_and_bob().await;
        ok(&mut bob, setup).await;
        ok(&mut bob, &format!("begin; {statement}; {statement}")).await;
        let change = "alter table secret alter a type bigint; drop sequence counter";
        blocking.extend((outcome(&mut root, change, 5_000).await != "00000").then_some(statement));
    }
    assert!(blocking.is_empty(), "{blocking:?}");
}

#[tokio::test(start_paused = true)]
async fn naming_a_table_keeps_the_lock_of_an_earlier_read() {
    let (mut root, mut reader) = root_and_bob().await;
    ok(&mut reader, "reset role; begin; table secret; select pg_relation_size('secret')").await;
    assert_eq!(outcome(&mut root, "drop table secret", 5_000).await, "waits");
}

#[tokio::test(start_paused = true)]
async fn changes_of_different_publications_and_schemas_are_merged() {
    for (change, names) in [
        ("drop schema own", "b q"),
        ("alter schema own rename to mine", "b q"),
        ("create publication c", "b c q"),
        ("alter publication b rename to c", "c q"),
        ("drop publication b", "q"),
        ("create publication c; savepoint s; drop publication b, c; rollback to s", "b c q"),
    ] {
        let (mut root, mut bob) = root_and_bob().await;
        ok(&mut bob, &format!("begin; {change}")).await;
        for other in [
            "alter publication p add table secret, tables in schema other",
            "drop schema other",
            "alter publication p rename to q",
        ] {
            assert_eq!(outcome(&mut root, other, 5_000).await, "00000", "{change}: {other}");
        }
        ok(&mut bob, "commit").await;
        assert_eq!(first(&mut root, NAMES).await, names, "{change}");
        assert_eq!(first(&mut root, "select count(*) from pg_publication_namespace").await, "0");
    }
}

#[tokio::test(start_paused = true)]
async fn changes_of_one_publication_or_name_take_turns() {
    for (change, seen, other, expected) in [
        ("create publication c", "b c p", "alter publication p rename to c", "42710"),
        ("drop publication b", "p", "alter publication b add table secret", "42704"),
        ("drop schema own", "b p", "alter publication p add tables in schema own", "3F000"),
    ] {
        let (mut root, mut bob) = root_and_bob().await;
        ok(&mut bob, &format!("begin; {change}")).await;
        assert_eq!(first(&mut bob, NAMES).await, seen);
        let commit = async {
            pause(1_000).await;
            ok(&mut bob, "commit").await;
        };
        assert_eq!(tokio::join!(state(&mut root, other), commit).0, expected, "{change}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_publications_of_a_database_are_merged() {
    for (level, change, names) in [
        ("serializable", "create publication b", "b p"),
        ("read committed", "create publication b", "b p"),
        ("serializable", "drop publication if exists b; create publication b", "b p"),
        ("repeatable read", "create publication a; alter publication a rename to b", "b p"),
        ("serializable", "savepoint s; create publication b; rollback to s", "p"),
    ] {
        // A later statement finds the other list. Without one, only the commit does.
        for reads_again in [false, true] {
            let (mut root, mut bob) = sessions_on_two_nodes();
            let setup = "create role bob; grant create on database postgres to bob; \
                create table t (a int)";
            ok(&mut root, setup).await;
            ok(&mut bob, "set role bob").await;
            ok(&mut bob, &format!("begin isolation level {level}; {change}")).await;
            let other = outcome(&mut root, "create publication p for table t", 5_000).await;
            assert_eq!(other, "00000", "{change}");
            if reads_again {
                ok(&mut bob, "savepoint again").await;
                assert_eq!(state(&mut bob, "create publication p").await, "42710", "{change}");
                ok(&mut bob, "rollback to again").await;
            }
            ok(&mut bob, "commit").await;
            assert_eq!(first(&mut root, NAMES).await, names, "{change}");
            assert_eq!(state(&mut root, "delete from t").await, "55000");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn first_publications_apply_at_once_and_can_commit_together() {
    let (mut one, mut two) = sessions_on_two_nodes();
    ok(&mut one, "create table t (a int); create table u (a int)").await;
    ok(&mut one, "delete from t").await;
    ok(&mut one, "begin; create publication a for table t; savepoint s").await;
    assert_eq!(state(&mut one, "delete from t").await, "55000");
    ok(&mut one, "rollback to s").await;
    assert_eq!(first(&mut one, NAMES).await, "a");
    assert_eq!(outcome(&mut two, "begin; create publication b for table u", 5_000).await, "00000");
    tokio::join!(ok(&mut one, "commit"), ok(&mut two, "commit"));
    assert_eq!(first(&mut one, NAMES).await, "a b");
    assert_eq!(state(&mut one, "delete from u").await, "55000");
    assert_eq!(state(&mut two, "delete from t").await, "55000");
}

#[tokio::test(start_paused = true)]
async fn first_publications_of_one_name_take_turns() {
    let (mut one, mut two) = sessions_on_two_nodes();
    ok(&mut one, "begin; create publication p").await;
    let commit = async {
        pause(1_000).await;
        ok(&mut one, "commit").await;
    };
    assert_eq!(tokio::join!(state(&mut two, "create publication p"), commit).0, "42710");
}

#[tokio::test(start_paused = true)]
async fn a_first_cast_or_text_search_configuration_delays_no_other() {
    for (create, query, expected) in [
        ("create cast (NAME as int) with inout", "select '1'::NAME::int", "1"),
        (
            "create text search configuration NAME (copy = simple)",
            "select to_tsvector(c::regconfig, 'Cats') from (values ('NAME')) v (c)",
            "'cats':1",
        ),
    ] {
        for level in ["serializable", "read committed"] {
            let (mut root, mut bob) = root_and_bob().await;
            ok(&mut root, "create type other.x as enum ('1')").await;
            ok(&mut bob, "create type own.x as enum ('1')").await;
            let begin =
                |name| format!("begin isolation level {level}; {}", create.replace("NAME", name));
            ok(&mut bob, &format!("{}; savepoint s; rollback to s", begin("own.x"))).await;
            assert_eq!(first(&mut bob, &query.replace("NAME", "own.x")).await, expected);
            let other = format!("{}; commit", begin("other.x"));
            assert_eq!(outcome(&mut root, &other, 5_000).await, "00000", "{level}: {create}");
            ok(&mut bob, "commit").await;
            for name in ["own.x", "other.x"] {
                assert_eq!(first(&mut root, &query.replace("NAME", name)).await, expected);
            }
        }
    }
}
