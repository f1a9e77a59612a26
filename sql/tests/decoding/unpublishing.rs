//! Transactions that record nothing, write to a table, and also take it out of a publication.

use super::support::{World, run};

const TABLES: &str = "create schema s; create table s.u (id int primary key)
    create table t (id int primary key); create table r (id int primary key) partition by range (id)
    create table part partition of r for values from (0) to (9); insert into r values (1)
    create publication p for table t, r, tables in schema s with (publish_via_partition_root)";

const DROP: &str = "alter publication p drop table t";
const DETACH: &str = "alter table r detach partition part";
const ATTACH: &str = "alter table r attach partition part for values from (0) to (9)";

async fn changes(transaction: &str) -> Vec<String> {
    World::unrecorded(TABLES).await.changes_of(&format!("begin; {transaction}; commit")).await
}

#[tokio::test(start_paused = true)]
async fn only_the_writes_before_the_removal_are_sent() {
    for (table, removal) in [
        ("t", DROP),
        ("t", "alter publication p set table r"),
        ("t", "alter publication p set table t where (id > 5)"),
        ("t", "alter publication p set (publish = 'delete')"),
        ("s.u", "alter table s.u set schema public"),
        ("s.u", "alter table s.u set unlogged"),
        ("s.u", "alter publication p drop tables in schema s"),
    ] {
        let (write, sent) = (format!("insert into {table} values (2)"), format!("I {table} N(2)"));
        assert_eq!(changes(&format!("{write}; {removal}")).await, [sent], "{removal}");
        let write = if removal.ends_with("public") { write.replace("s.u", "u") } else { write };
        assert_eq!(changes(&format!("{removal}; {write}")).await, [""; 0], "{removal}");
    }
    assert_eq!(changes(&format!("delete from r; {DETACH}")).await, ["D r K(1)"]);
    assert_eq!(changes(&format!("{DETACH}; delete from part")).await, [""; 0]);
    assert_eq!(changes(&format!("{DROP}; truncate t")).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn the_writes_keep_the_form_of_their_time() {
    let write = "insert into t values (2)";
    for (transaction, sent) in [
        (format!("truncate t; {write}; {DROP}"), &["T t flags 0", "I t N(2)"][..]),
        (format!("alter table t add a int default 7; {write}; {DROP}"), &["I t N(2|7)"]),
        (format!("{write}; {DROP}; alter table t rename to v"), &["I t N(2)"]),
        (format!("{write}; {DROP}; drop table t"), &["I t N(2)"]),
        (format!("{write}; {DROP}; alter publication p add table t; drop table t"), &["I t N(2)"]),
        (format!("do $$ begin {write}; {DROP}; end $$"), &["I t N(2)"]),
        (format!("savepoint a; {write}; {DROP}; rollback to a; {write}"), &["I t N(2)"]),
        (format!("delete from r; {DETACH}; drop table r"), &["D r K(1)"]),
        (
            format!("delete from r; {DETACH}; insert into part values (3); {ATTACH}"),
            &["D r K(1)", "I r N(3)"],
        ),
    ] {
        assert_eq!(changes(&transaction).await, sent, "{transaction}");
    }
}

#[tokio::test(start_paused = true)]
async fn writes_on_both_sides_of_the_removal_are_refused() {
    let mut world = World::unrecorded(TABLES).await;
    for later in ["insert into t values (3)", "truncate t", "delete from t; drop table t"] {
        let text = format!("begin; insert into t values (2); {DROP}; {later}; commit");
        let error = run(&mut world.session, &text).await.unwrap_err();
        assert_eq!(error.state.as_str(), "0A000", "{later}");
    }
    assert_eq!(world.changes_of("insert into t values (2)").await, ["I t N(2)"]);
}
