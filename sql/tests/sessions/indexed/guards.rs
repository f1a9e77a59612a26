//! Statements that 0.2.0 ran, and that would fail if a rewrite moved an expression below a join.
//! PostgreSQL's result depends on its plan.

use txn_testing::LocalCluster;

use crate::support::{engine, ok, rows, session};

#[tokio::test(start_paused = true)]
async fn a_cast_sees_only_the_rows_that_a_lateral_subquery_or_a_window_yields() {
    let client = &mut session(&engine(&LocalCluster::new()));
    let schema = "create table owner (id int primary key); insert into owner values (1), (2), (3);
        create table item (id int primary key, owner int, v text);
        insert into item select g, g, case when g < 4 then g::text else 'none' end
            from generate_series(1, 8) g";
    ok(client, schema).await;
    let lateral = "lateral (select v from item where owner = o.id) i";
    let joined = "owner o join item on owner = o.id";
    for query in [
        format!("select o.id from owner o, {lateral} where v::int > 1"),
        format!("select o.id from owner o left join {lateral} on true where v::int > 1"),
        format!("select id from (select o.id, v::int n from owner o, {lateral}) x where n > 1"),
        format!("select o.id from owner o, {lateral}, owner p where p.id > 1 and p.id = i.v::int"),
        format!("select o.id from {joined}, lateral (select v w) i where w::int > 1"),
        format!("select o.id from {joined}, lateral (values (v), (null)) i (w) where w::int > 1"),
        format!(
            "select id from (select o.id, v::int n, count(*) over (partition by v::int) c
            from {joined}) x where n > 1 and c = 1"
        ),
    ] {
        assert_eq!(rows(client, &format!("{query} order by 1")).await, ["2", "3"], "{query}");
    }
}
