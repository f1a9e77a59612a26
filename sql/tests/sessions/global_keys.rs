//! `gateway_region()`, and unique keys that lack the partition key.

use std::sync::Arc;

use sql::object_store::MemoryStore;
use sql::session::{Session, SqlEngine};
use txn::db::TxnOptions;
use txn::zone_config::RegionConfig;
use txn_testing::LocalCluster;

use crate::backups::new_cluster;
use crate::support::*;

const LEVELS: [&str; 3] = ["serializable", "repeatable read", "read committed"];
const KEYS: &str = ", primary key (id), unique (email)";

/// Gives the node the region `eu`, and its database that region and `us`.
async fn add_regions(node: &Arc<SqlEngine>) {
    node.env.regions.set(node.env.node_id, [(node.env.node_id, "eu".into())].into());
    let regions = vec!["us".into(), "eu".into()];
    let config = RegionConfig { primary: "us".into(), regions, survives_region: false };
    let mut txn = node.db.begin(TxnOptions::default());
    sql_catalog_store::regions::write(&mut txn, node.database, Some(config))
        .await
        .expect("the write succeeds");
    txn.commit().await.expect("the commit succeeds");
}

/// Creates a table whose second partition has another layout.
async fn users(keys: &str) -> (Session, Session) {
    users_on(engine(&LocalCluster::new()), keys).await
}

async fn users_on(node: Arc<SqlEngine>, keys: &str) -> (Session, Session) {
    add_regions(&node).await;
    let mut one = session(&node);
    let columns = "id int, region text default gateway_region(), email text, n int default 0";
    ok(&mut one, &format!("create table u ({columns}{keys}) partition by list (region)")).await;
    ok(&mut one, "create table eu partition of u for values in ('eu')").await;
    ok(&mut one, "create table us (n int, email text, region text not null, id int not null)")
        .await;
    ok(&mut one, "alter table u attach partition us for values in ('us')").await;
    ok(&mut one, "insert into u values (1, default, 'a'), (2, 'us', 'b')").await;
    (one, session(&node))
}

#[tokio::test(start_paused = true)]
async fn the_gateway_region_routes_and_prunes() {
    let (mut s, _) = users(", primary key (id, region)").await;
    ok(&mut s, "prepare p as select email from u where region = gateway_region() and id > $1")
        .await;
    assert_eq!(rows(&mut s, "execute p(0)").await, ["a"]);
    let plan = rows(&mut s, "explain analyze execute p(0)").await;
    assert!(
        plan.iter().any(|it| it.contains(" on us") && it.contains("never executed")),
        "{plan:?}"
    );
    // This key does not make an ID unique.
    ok(&mut s, "insert into u values (1, 'us')").await;
    assert_eq!(rows(&mut s, "select region from u where id = 1 order by 1").await, ["eu", "us"]);
}

#[tokio::test(start_paused = true)]
async fn both_features_need_regions() {
    let node = engine(&LocalCluster::new());
    let mut s = session(&node);
    let keyed = "create table t (id int primary key, r text) partition by list (r)";
    assert_eq!(state(&mut s, "select gateway_region()").await, "55000");
    assert_eq!(state(&mut s, keyed).await, "0A000");
    add_regions(&node).await;
    assert_eq!(first(&mut s, "select gateway_region()").await, "eu");
    ok(&mut s, keyed).await;
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_write_is_checked() {
    let (mut s, _) = users(", primary key (id)").await;
    for level in LEVELS {
        ok(&mut s, &format!("set default_transaction_isolation = '{level}'")).await;
        for write in [
            "insert into u values (2)",
            "insert into eu values (2)",
            "insert into u values (3, 'eu'), (3, 'us')",
            "with w as (insert into eu values (3)) insert into u values (3, 'us')",
            "update u set id = 2 where id = 1",
            "update eu set id = 2",
            "insert into u values (1) on conflict (id) do update set id = 2",
            "insert into eu values (2) on conflict (id) do update set n = 1",
            "merge into u using (select 2 k) s on false when not matched then insert values (k)",
        ] {
            assert_eq!(state(&mut s, write).await, "23505", "{level}: {write}");
            ok(&mut s, "begin").await;
            assert_eq!(state(&mut s, write).await, "23505", "{level}: {write}");
            ok(&mut s, "rollback").await;
        }
    }
    let lines: String = (2..12_000).rev().map(|id| format!("{id}\n")).collect();
    let copied = copy_chunks(&mut s, "copy eu (id) from stdin", &[lines]).await;
    assert_eq!(copied.err().map(|error| code_of(error.state)), Some("23505"));
    // The first row has left the statement's buffer when its duplicate arrives.
    let load = "insert into u select 10 + g % 3000, case g when 3000 then 'us' else 'eu' end, \
                repeat('x', 3000) from generate_series(0, 3000) g";
    assert_eq!(state(&mut s, load).await, "23505");
    assert_eq!(first(&mut s, "select count(*) from u").await, "2");
}

#[tokio::test(start_paused = true)]
async fn conflicts_and_moves_reach_the_other_partition() {
    let (mut s, _) = users(KEYS).await;
    assert_eq!(
        first(&mut s, "insert into u values (2) on conflict do nothing").await,
        "INSERT 0 0"
    );
    let by_email = "insert into u values (3, 'eu', 'b', 7) on conflict";
    assert_eq!(state(&mut s, &format!("{by_email} (id) do nothing")).await, "23505");
    let upsert = format!("{by_email} (email) do update set n = u.id + excluded.n returning *");
    assert_eq!(first(&mut s, &upsert).await, "2,us,b,9");
    let twice = "insert into u values (5, 'eu'), (5, 'us') on conflict (id) do update set n = 1";
    assert_eq!(state(&mut s, twice).await, "21000");
    ok(&mut s, "insert into u values (3, 'eu', null), (4, 'us', null)").await;
    ok(&mut s, "create table posts (author int references u); insert into posts values (1), (2)")
        .await;
    assert_eq!(state(&mut s, "insert into posts values (1), (9)").await, "23503");
    assert_eq!(
        state(&mut s, "update u set region = 'us', email = 'a' where id = 3").await,
        "23505"
    );
    ok(&mut s, "update u set region = case region when 'us' then 'eu' else 'us' end").await;
    let found = rows(&mut s, "select id, region from u where id in (1, 2, 2, 9) order by 1").await;
    assert_eq!(found, ["1,us", "2,eu"]);
}

#[tokio::test(start_paused = true)]
async fn only_one_of_two_writers_commits() {
    let (mut one, mut two) = users(KEYS).await;
    let pairs = LEVELS.into_iter().flat_map(|a| LEVELS.map(|b| (a, b)));
    for (id, (early, late)) in (10..).zip(pairs) {
        ok(&mut one, &format!("begin isolation level {early}; insert into u values ({id})")).await;
        pause(10).await;
        ok(&mut two, &format!("begin isolation level {late}; select 1 from u where id = 1")).await;
        let insert = format!("insert into u values ({id}, 'us'); commit");
        let commit = async {
            pause(150).await;
            run(&mut one, "select 1; commit").await
        };
        let (a, b) = tokio::join!(Box::pin(commit), Box::pin(run(&mut two, &insert)));
        assert!(a.is_ok() != b.is_ok(), "{early}, {late}: {a:?} {b:?}");
        for (level, result) in [(early, a), (late, b)] {
            let state = result.err().map(|error| code_of(error.state));
            assert!(level != "read committed" || state != Some("40001"), "{early}, {late}");
        }
        ok(&mut one, "rollback").await;
        ok(&mut two, "rollback").await;
    }
    assert_eq!(first(&mut one, "select count(*), count(distinct id) from u").await, "11,11");
}

#[tokio::test(start_paused = true)]
async fn read_committed_follows_a_row_that_moves() {
    let (mut one, mut two) = users(KEYS).await;
    for (region, key) in
        [("us", "id = 1"), ("eu", "email = 'a'"), ("us", "email = 'a'"), ("eu", "id = 1")]
    {
        ok(&mut one, &format!("begin; update u set region = '{region}' where id = 1")).await;
        ok(&mut two, "begin isolation level read committed").await;
        let update = format!("update u set n = n + 1 where {key}");
        let commit = async {
            pause(100).await;
            ok(&mut one, "commit").await
        };
        let (_, tag) = tokio::join!(Box::pin(commit), Box::pin(first(&mut two, &update)));
        assert_eq!(tag, "UPDATE 1", "{region}, {key}");
        ok(&mut two, "commit").await;
    }
}

#[tokio::test(start_paused = true)]
async fn schema_changes_validate_the_rows() {
    let (mut s, mut writer) = users("").await;
    ok(&mut s, "insert into u values (1, 'us', 'c')").await;
    for change in [
        "alter table u add primary key (id)",
        "alter table u add unique (id)",
        "create unique index on u (id)",
    ] {
        assert_eq!(state(&mut s, change).await, "23505", "{change}");
    }
    // These are the steps of a dump.
    ok(&mut s, "alter table u alter id set not null").await;
    for table in ["u", "eu", "us"] {
        ok(&mut s, &format!("alter table only {table} add primary key (id)")).await;
    }
    ok(&mut s, "alter index u_pkey attach partition eu_pkey").await;
    assert_eq!(state(&mut s, "alter index u_pkey attach partition us_pkey").await, "23505");
    assert_eq!(first(&mut s, "select count(*) from u where id = 1").await, "2");
    ok(&mut s, "delete from us where id = 1").await;
    ok(&mut s, "alter index u_pkey attach partition us_pkey").await;
    assert_eq!(state(&mut s, "insert into eu values (2)").await, "23505");
    assert_eq!(state(&mut s, "alter table u alter id type bigint using 0").await, "23505");
    ok(&mut s, "alter table u alter id type bigint").await;

    // ATTACH waits for the writer of a sibling, and then sees its row.
    ok(&mut s, "create table ap (like u); insert into ap values (7, 'ap'), (8, 'ap')").await;
    ok(&mut writer, "begin; insert into eu values (7)").await;
    let attach = "alter table u attach partition ap for values in ('ap')";
    let commit = async {
        pause(500).await;
        ok(&mut writer, "commit").await
    };
    assert_eq!(tokio::join!(Box::pin(commit), Box::pin(state(&mut s, attach))).1, "23505");
    ok(&mut s, "delete from ap where id = 7").await;
    ok(&mut s, attach).await;
    assert_eq!(state(&mut writer, "insert into eu values (8)").await, "23505");
    ok(&mut s, "alter table u detach partition ap concurrently").await;
    ok(&mut writer, "insert into eu values (8)").await;
    ok(&mut s, "create unique index on u (email)").await;
    assert_eq!(state(&mut writer, "insert into eu values (9, 'eu', 'b')").await, "23505");

    for change in [
        "alter table u add unique (email) deferrable",
        "alter table u add unique nulls not distinct (email)",
        "create unique index on u (lower(email))",
        "create unique index on u (email) where n > 0",
        "create table sub partition of u for values in ('x') partition by list (id)",
        "create table r (id int primary key, n int) partition by range (n)",
    ] {
        assert_eq!(state(&mut s, change).await, "0A000", "{change}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_partition_cannot_leave_the_key() {
    let (mut s, mut writer) = users("").await;
    ok(&mut s, "insert into us (id, region) select g, 'us' from generate_series(10, 1200) g").await;
    ok(&mut s, "create unique index on u (id)").await;
    assert_eq!(
        state(&mut s, "alter table us add primary key using index us_id_idx").await,
        "0A000"
    );
    for change in ["alter table us add primary key (region, id)", "reindex table concurrently us"] {
        ok(&mut s, change).await;
        assert_eq!(state(&mut writer, "insert into eu values (2)").await, "23505", "{change}");
    }
    ok(&mut s, "truncate us; insert into u values (3, 'us')").await;
    ok(&mut writer, "insert into eu values (2)").await;
    assert_eq!(state(&mut writer, "insert into eu values (3)").await, "23505");
}

#[tokio::test(start_paused = true)]
async fn a_lookup_with_many_combinations_finds_all_rows() {
    let (mut s, _) = users(", unique (n, id)").await;
    ok(&mut s, "insert into u values (3, 'eu'), (4, 'us')").await;
    let lookup = "from u where n in (0, 1) and id = any(array(select generate_series(1, 5001)))";
    let plan = rows(&mut s, &format!("explain select * {lookup}")).await;
    assert!(plan.iter().any(|line| line.contains("Stop At Unique Key")), "{plan:?}");
    assert_eq!(first(&mut s, &format!("select count(*) {lookup}")).await, "4");
    assert_eq!(first(&mut s, &format!("delete {lookup}")).await, "DELETE 4");
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_sees_a_value_released_before_another_partition_takes_it() {
    let (mut s, _) = users(KEYS).await;
    ok(&mut s, "select pg_create_logical_replication_slot('s', 'test_decoding')").await;
    ok(&mut s, "update us set email = 'c'; update eu set email = 'b'").await;
    let changes = "select substring(data from 'public.(..: [A-Z]+)') \
                   from pg_logical_slot_get_changes('s', null, null) where data like 'table%'";
    assert_eq!(rows(&mut s, changes).await, ["us: UPDATE", "eu: UPDATE"]);
    // So is a value that one statement passes on within a partition.
    ok(&mut s, "insert into u values (3, 'eu', 'd')").await;
    ok(&mut s, "update eu set email = case id when 1 then 'd' else 'e' end").await;
    assert_eq!(rows(&mut s, changes).await, ["eu: INSERT", "eu: UPDATE", "eu: UPDATE"]);
}

/// Checks both keys of a table whose partition `us` has the ID 2 with the email `b`.
async fn assert_keys_hold(s: &mut Session) {
    for write in ["insert into u values (2, 'eu')", "insert into eu values (9, 'eu', 'b')"] {
        assert_eq!(state(s, write).await, "23505", "{write}");
    }
    ok(s, "insert into u values (9, 'eu', 'z')").await;
    assert_eq!(first(s, "select region from u where email = 'b'").await, "us");
}

#[tokio::test(start_paused = true)]
async fn backups_keep_the_keys() {
    let store = MemoryStore::default();
    let (mut s, _) = users_on(new_cluster(&store).0, KEYS).await;
    ok(&mut s, "backup database defaultdb into '/all'").await;
    ok(&mut s, "backup table u into '/table'").await;
    ok(&mut s, "drop table u").await;
    ok(&mut s, "restore from '/table'").await;
    assert_keys_hold(&mut s).await;

    let (_node, mut plain) = new_cluster(&store);
    ok(&mut plain, "restore from '/all' with remove_regions").await;
    assert!(rows(&mut plain, "show regions from database").await.is_empty());
    ok(&mut plain, "alter table u alter id type numeric").await;
    assert_keys_hold(&mut plain).await;
}

#[tokio::test(start_paused = true)]
async fn a_dump_restores_the_keys_without_regions() {
    let mut s = session(&engine(&LocalCluster::new()));
    let tables =
        "create table u (id int not null, region text, email text) partition by list (region);
        create table eu partition of u for values in ('eu');
        create table us partition of u for values in ('us');
        insert into u values (2, 'us', 'b')";
    ok(&mut s, tables).await;
    for (key, suffix) in [
        ("alter table only ? add constraint ?_pkey primary key (id)", "pkey"),
        ("alter table only ? add constraint ?_key unique (id, email)", "key"),
        ("create unique index ?_idx on only ? (email)", "idx"),
    ] {
        assert_eq!(state(&mut s, &key.replace('?', "u").replace("only ", "")).await, "0A000");
        ok(&mut s, &key.replace('?', "u")).await;
        for part in ["eu", "us"] {
            ok(&mut s, &key.replace('?', part)).await;
            ok(&mut s, &format!("alter index u_{suffix} attach partition {part}_{suffix}")).await;
        }
    }
    assert_keys_hold(&mut s).await;
}
