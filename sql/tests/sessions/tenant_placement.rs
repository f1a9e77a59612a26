//! ALTER TENANT, the choice of shared and reference tables, and the views that show both.

use std::sync::Arc;

use sql::session::{Session, SqlEngine};
use txn_testing::LocalCluster;

use super::{engine, first, ok, rows, session, state};

const DISTRIBUTE: &str = "alter database defaultdb distribute by account with (shards = 1)";
const KINDS: &str = "select table_name || ': ' || kind || ', ' || reason from meridian_distribution
    order by 1";
const ISOLATED: &str = "select tenant from meridian_tenants where isolated and bytes > 0";

async fn setup() -> (Arc<SqlEngine>, Session) {
    let node = engine(&LocalCluster::new());
    let mut client = session(&node);
    let schema = "create table tickets (id int primary key, account bigint, title text unique);
        insert into tickets select g, g % 20, g from generate_series(1, 100) g;
        create role guest";
    ok(&mut client, schema).await;
    (node, client)
}

#[tokio::test(start_paused = true)]
async fn a_tenant_is_isolated_and_rejoins_with_its_rows() {
    let (_, mut client) = setup().await;
    let all = "select * from tickets order by id";
    let before = rows(&mut client, all).await;
    assert_eq!(state(&mut client, "alter tenant 8 isolate").await, "55000");
    ok(&mut client, DISTRIBUTE).await;
    assert_eq!(state(&mut client, "alter tenant 'x' isolate").await, "22P02");
    ok(&mut client, "alter tenant '008' isolate").await;
    ok(&mut client, "alter tenant 8 isolate").await;
    assert_eq!(rows(&mut client, ISOLATED).await, ["8"]);
    assert_eq!(rows(&mut client, all).await, before);
    assert_eq!(first(&mut client, "select count(*) from tickets where account = 8").await, "5");

    ok(&mut client, "alter tenant 9 configure zone using num_replicas = 5").await;
    assert_eq!(rows(&mut client, ISOLATED).await, ["8", "9"]);
    let zones = rows(&mut client, "show zone configurations").await;
    assert!(zones.len() == 1 && zones[0].contains("ALTER TENANT '9' CONFIGURE"), "{zones:?}");
    ok(&mut client, "alter tenant 9 rejoin").await;
    // The next tenant gets the same slot, without the configuration.
    ok(&mut client, "alter tenant 10 isolate").await;
    assert_eq!(rows(&mut client, "show zone configurations").await, [""; 0]);
    assert_eq!(rows(&mut client, ISOLATED).await, ["10", "8"]);
    assert_eq!(rows(&mut client, all).await, before);

    ok(&mut client, "drop table tickets").await;
    ok(&mut client, "alter tenant 8 rejoin").await;
    assert_eq!(rows(&mut client, "select tenant from meridian_tenants").await, ["10"]);
}

#[tokio::test(start_paused = true)]
async fn only_the_owner_isolates_and_only_a_superuser_places() {
    let (_, mut client) = setup().await;
    let pin = "alter tenant 8 configure zone using num_replicas = 5";
    ok(&mut client, DISTRIBUTE).await;
    ok(&mut client, pin).await;
    ok(&mut client, "set role guest").await;
    assert_eq!(state(&mut client, "alter tenant 7 isolate").await, "42501");
    for view in ["meridian_tenants", "meridian_distribution"] {
        assert_eq!(rows(&mut client, &format!("table {view}")).await, [""; 0]);
    }
    ok(&mut client, "reset role; alter database defaultdb owner to guest").await;
    ok(&mut client, "alter role guest login; alter table tickets owner to guest").await;
    ok(&mut client, "set role guest").await;
    ok(&mut client, "alter tenant 7 isolate").await;
    assert_eq!(rows(&mut client, ISOLATED).await, ["7", "8"]);
    for refused in [pin, "alter tenant 8 rejoin", "alter database defaultdb distribute none"] {
        assert_eq!(state(&mut client, refused).await, "42501", "{refused}");
    }
}

#[tokio::test(start_paused = true)]
async fn statements_count_for_the_tenant_whose_rows_they_use() {
    let (node, mut admin) = setup().await;
    ok(&mut admin, DISTRIBUTE).await;
    let mut client = session(&node).with_connection_id(1);
    for statement in [
        "select title from tickets where id = 3",
        "select 1",
        "update tickets set title = 'x' where account = 3 and id = 23",
        "insert into tickets values (200, 4)",
        "insert into tickets values (201, null)",
    ] {
        ok(&mut client, statement).await;
        client.set_idle();
    }
    let counts =
        "select coalesce(tenant, 'none') || ': ' || statements from meridian_tenants order by 1";
    assert_eq!(rows(&mut admin, counts).await, ["3: 2", "4: 1", "none: 1"]);
    ok(&mut admin, "select pg_stat_reset()").await;
    assert_eq!(rows(&mut admin, counts).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn zones_keep_tables_shared_and_only_quiet_tables_become_references() {
    let (node, mut admin) = setup().await;
    let schema = "create table plans (id int primary key);
        create table prices (id int primary key, amount int);
        create table users (id int primary key, seen timestamptz);
        create table audits (id int primary key, account int);
        alter index audits_pkey configure zone using gc.ttlseconds = 100;
        insert into plans values (1); insert into prices values (1); insert into users values (1);
        alter table tickets add plan int references plans, add price int references prices,
            add author int references users";
    ok(&mut admin, schema).await;
    let mut client = session(&node).with_connection_id(1);
    ok(&mut client, "update prices set amount = 1").await;
    let plan = rows(&mut admin, &format!("explain {DISTRIBUTE}")).await;
    assert!(plan.iter().any(|line| line.contains("plans: reference")), "{plan:?}");
    ok(&mut admin, DISTRIBUTE).await;
    let expected = [
        "audits: shared, it has a zone configuration",
        "plans: reference, it is small and rarely written",
        "prices: shared, it has no tenant column",
        "tickets: tenant, it has the tenant column",
        "users: shared, it has no tenant column",
    ];
    assert_eq!(rows(&mut admin, KINDS).await, expected);
    let labels = "select objname, label from pg_seclabels where objtype = 'table' order by 1";
    assert_eq!(rows(&mut admin, labels).await, ["audits,SHARED", "plans,REFERENCE AUTOMATIC"]);
    assert_eq!(state(&mut client, "update tickets set plan = 2").await, "23503");
    ok(&mut client, "update tickets set plan = 1").await;
    assert_eq!(state(&mut client, "delete from plans").await, "23503");

    let parts = "create table logs (account int) partition by list (account);
        create table logs_1 partition of logs default";
    ok(&mut admin, parts).await;
    assert_eq!(
        state(&mut admin, "alter table logs configure zone using num_replicas = 5").await,
        "0A000"
    );

    ok(&mut admin, "alter database defaultdb distribute none").await;
    ok(&mut admin, "alter table tickets drop plan").await;
    ok(&mut admin, DISTRIBUTE).await;
    let kinds = rows(&mut admin, KINDS).await;
    assert!(kinds.iter().any(|it| it.starts_with("plans: shared")), "{kinds:?}");
}

#[tokio::test(start_paused = true)]
async fn a_dump_keeps_the_isolated_tenants_and_their_zones() {
    const LABEL: &str = "select label from pg_shseclabel where provider = 'meridian_distribution'";
    let (_, mut client) = setup().await;
    let zone = "using num_replicas = 5, constraints = '[+region=eu]'";
    ok(&mut client, "alter database defaultdb distribute by account with (shards = 4)").await;
    ok(&mut client, "alter tenant 8 isolate").await;
    ok(&mut client, &format!("alter tenant 9 configure zone {zone}")).await;
    let label = first(&mut client, LABEL).await;
    let zones = rows(&mut client, "show zone configurations").await;
    ok(&mut client, "set role guest").await;
    assert!(!first(&mut client, LABEL).await.contains("ISOLATE"), "tenants are data");

    let (_, mut loaded) = setup().await;
    let load = |label: &str| {
        format!("security label for meridian_distribution on database defaultdb is $${label}$$")
    };
    let owner = "alter database defaultdb owner to guest; alter table tickets owner to guest";
    ok(&mut loaded, &format!("{owner}; alter role guest login; set role guest")).await;
    assert_eq!(state(&mut loaded, &load(&label)).await, "42501");
    ok(&mut loaded, "reset role").await;
    let beyond = "by account with (shards = 4) isolate ('8' in shard 4)";
    assert_eq!(state(&mut loaded, &load(beyond)).await, "22023");
    ok(&mut loaded, &load(&label)).await;
    assert_eq!(rows(&mut loaded, &format!("{ISOLATED} order by 1")).await, ["8", "9"]);
    assert_eq!(rows(&mut loaded, "show zone configurations").await, zones);
    assert_eq!(first(&mut loaded, LABEL).await, label);
}
