//! Primary keys that are generated for each tenant (`ids = per_tenant`).

use sql::session::Session;

use super::{first, ok, sessions_on_two_nodes};

const SHARDS: i64 = 4;

async fn distributed() -> (Session, Session) {
    let (mut one, other) = sessions_on_two_nodes();
    let tables = "create table t (id bigserial primary key, account int);
        create table short (id serial primary key, account int);
        create table u (id uuid primary key default gen_random_uuid(), account int);
        insert into t (account) values (1), (2)";
    ok(&mut one, tables).await;
    ok(&mut one, "alter database postgres distribute by account with (shards = 4)").await;
    ok(&mut one, "alter database postgres distribute by account with (ids = per_tenant)").await;
    (one, other)
}

async fn insert(client: &mut Session, account: &str) -> i64 {
    let text = format!("insert into t (account) values ({account}) returning id");
    first(client, &text).await.parse().expect("an ID")
}

#[tokio::test(start_paused = true)]
async fn ids_rise_within_a_tenant_on_all_nodes_and_keep_to_its_shard() {
    let (mut one, mut other) = distributed().await;
    let start = insert(&mut one, "1").await;
    assert!(start > 2 && start % 1024 == 0, "{start}");
    assert_eq!(insert(&mut other, "1").await, start + 1);
    assert_eq!(insert(&mut one, "(select 1)").await, start + 2);
    assert_eq!(first(&mut one, "select currval('t_id_seq')").await, (start + 2).to_string());
    ok(&mut other, "insert into t (account) select g % 8 from generate_series(1, 9000) g").await;
    let last = insert(&mut one, "1").await;
    assert_eq!(first(&mut one, "select max(id) from t where account = 1").await, last.to_string());
    for shard in [
        format!("id / 1024 % {SHARDS} as shard from t where id > 2"),
        format!("('x' || right(id::text, 2))::bit(8)::int % {SHARDS} as shard from u"),
    ] {
        ok(&mut one, "insert into u (account) select g % 8 from generate_series(1, 80) g").await;
        let query = format!(
            "select count(distinct (account, shard)) = 8 and count(distinct shard) > 1
            from (select account, {shard}) s"
        );
        assert_eq!(first(&mut one, &query).await, "t", "{shard}");
    }
    assert_eq!(first(&mut one, "insert into short (account) values (3) returning id").await, "1");
}

#[tokio::test(start_paused = true)]
async fn setval_and_restart_apply_at_once_on_all_nodes() {
    let (mut one, mut other) = distributed().await;
    let start = insert(&mut other, "1").await;
    ok(&mut one, &format!("insert into t values ({}, 1)", start + 1)).await;
    ok(&mut one, "select setval('t_id_seq', 1000000)").await;
    assert!((1_000_000..1_010_000).contains(&insert(&mut other, "1").await));
    ok(&mut one, "alter sequence t_id_seq restart with 5000000").await;
    assert!((5_000_000..5_010_000).contains(&insert(&mut other, "1").await));
}
