//! Expressions that may fail, and the rewrites that could move them below a join.

use txn_testing::LocalCluster;

use super::partial::keys_read;
use crate::support::{engine, ok, rows, session};

/// PostgreSQL's result depends on its plan, but 0.2.0 runs all these statements.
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

#[tokio::test(start_paused = true)]
async fn a_computed_value_reaches_an_index_behind_a_policy_with_a_subquery() {
    let client = &mut session(&engine(&LocalCluster::new()));
    let schema = "create table member (id int primary key);
        insert into member select generate_series(1, 300);
        create table note (id int primary key, org int);
        insert into note select g, g from generate_series(1, 600) g;
        alter table note enable row level security;
        create policy own on note using (org in (select id from member));
        create role reader; grant select on member, note to reader; set app.id = 7";
    ok(client, schema).await;
    ok(client, "analyze").await;
    ok(client, "set role reader").await;
    for query in [
        "select org from note where id = current_setting('app.id')::int",
        "select org from note where id = (select current_setting('app.id')::int)",
        "select org from member m join note using (id) where m.id = 7 and m.id % 2 = 1",
        "select org from note, unnest('{7}'::int[]) u where id = u",
    ] {
        assert_eq!(rows(client, query).await, ["7"], "{query}");
        let plan = ok(client, &format!("explain analyze {query}")).await;
        assert!((1..10).contains(&keys_read(&plan)), "{query}: {plan:#?}");
    }
}
