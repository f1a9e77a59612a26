//! `meridian_table_ranges`.

use super::{new_session, ok, rows, state};

const PREDICATES: &str = "select predicate from meridian_table_ranges('t')";

#[tokio::test(start_paused = true)]
async fn the_predicates_return_each_row_once() {
    let mut client = new_session();
    let setup = r#"create table t ("A" int, b text, primary key ("A", b));
        insert into t select g / 3, 'it''s\' || g from generate_series(1, 30) g"#;
    ok(&mut client, setup).await;
    ok(&mut client, r"alter table t split at values (2), (5, 'it''s\16'), (99)").await;
    let predicates = rows(&mut client, PREDICATES).await;
    assert_eq!(predicates.len(), 3, "{predicates:?}");
    ok(&mut client, "insert into t values (-1, ''), (2, ''), (100, '')").await;
    let mut read = Vec::new();
    for predicate in predicates {
        let query = format!("select * from t where {predicate} order by 1, 2");
        read.extend(rows(&mut client, &query).await);
    }
    assert_eq!(read, rows(&mut client, "select * from t order by 1, 2").await);
}

#[tokio::test(start_paused = true)]
async fn a_role_sees_only_keys_that_it_may_read() {
    let mut client = new_session();
    let setup = "create table t (k int primary key, v int); create role r;
        insert into t values (1), (7), (8); grant select (v) on t to r";
    ok(&mut client, setup).await;
    ok(&mut client, "alter table t split at values (7)").await;
    ok(&mut client, "delete from t where k = 7; set role r").await;
    assert_eq!(state(&mut client, PREDICATES).await, "42501");
    ok(&mut client, "reset role; grant select (k) on t to r; set role r").await;
    assert_eq!(rows(&mut client, PREDICATES).await, ["k < '8'", "k >= '8'"]);
    ok(&mut client, "reset role; alter table t enable row level security").await;
    assert_eq!(rows(&mut client, PREDICATES).await.len(), 2);
    assert_eq!(state(&mut client, &format!("create view w as {PREDICATES}")).await, "0A000");
    ok(&mut client, "set role r").await;
    assert_eq!(rows(&mut client, PREDICATES).await, ["true"]);
}
