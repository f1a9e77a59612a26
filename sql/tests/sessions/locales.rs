//! Tests the locale of a database: its creation, its plans, its copies and its outdated indexes.

use std::sync::Arc;

use sql::catalog::descriptor::TableDescriptor;
use sql::object_store::MemoryStore;
use sql::session::{Session, SqlEngine};
use sql::types::{COLLATION_VERSION, DatabaseLocale};
use sql_catalog_store::{codec, image};
use txn::db::TxnOptions;
use txn_testing::LocalCluster;

use super::backups::new_cluster;
use super::{engine, first, ok, pause, run, session, session_in, state};

const TABLE: &str = "create table t (name text primary key, other text unique, n int); \
    create index on t (n); create index on t (n) where name > 'b'";
const ROWS: &str = "insert into t select x, x, 1 from unnest('{z,ä,B,a}'::text[]) x";
/// Uses each index for its order, for a range and for a lookup.
const READ: &str = "select concat_ws(' ', \
    array(select name from t order by name limit 9), \
    array(select other from t where other > 'a' order by other limit 9), \
    array(select name from t where n = 1 order by name limit 9), \
    array(select name from t where n = 1 and name > 'b' order by 1), \
    (select other from t where name = 'ä'), (select name from t where other = 'ä'))";
const GERMAN: &str = "{a,ä,B,z} {ä,B,z} {a,ä,B,z} {B,z} ä ä";

async fn create(node: &Arc<SqlEngine>, name: &str, options: &str) -> Session {
    let mut root = session(node);
    ok(&mut root, &format!("create database {name} {options}")).await;
    session_in(node, name).await
}

#[tokio::test(start_paused = true)]
async fn the_options_apply() {
    const PROBE: &str = "select concat_ws(' ', 'a' < 'B', 'z' < 'ä', upper('éiß'), datcollate, datctype) \
        from pg_database where datname = current_database()";
    let node = engine(&LocalCluster::new());
    let mut root = session(&node);
    for (name, options, expected) in [
        ("plain", "", "f t ÉIß C C.UTF-8"),
        ("c", "locale 'C'", "f t éIß C C"),
        ("en", "locale 'en_US.UTF-8'", "t f ÉIß en_US.UTF-8 en_US.UTF-8"),
        ("mixed", "lc_collate 'sv_SE' lc_ctype 'tr_TR.utf8'", "t t ÉİSS sv_SE tr_TR.utf8"),
        ("icu", "locale_provider icu icu_locale 'de'", "t f ÉISS C C.UTF-8"),
        ("copy", "template en", "t f ÉIß en_US.UTF-8 en_US.UTF-8"),
        ("alike", "template plain lc_collate 'C' lc_ctype 'C.UTF-8'", "f t ÉIß C C.UTF-8"),
    ] {
        assert_eq!(first(&mut create(&node, name, options).await, PROBE).await, expected, "{name}");
    }
    for (options, code) in [
        ("locale 'nonsense'", "42809"),
        ("locale 'de_DE.ISO-8859-1'", "22023"),
        ("icu_locale 'de'", "42P17"),
        ("locale_provider icu", "22023"),
        ("locale_provider other", "42P17"),
        ("template en locale 'sv_SE'", "22023"),
        ("template plain lc_ctype 'C'", "22023"),
    ] {
        assert_eq!(state(&mut root, &format!("create database bad {options}")).await, code);
    }
}

#[tokio::test(start_paused = true)]
async fn indexes_serve_lookups_ranges_and_orders() {
    let node = engine(&LocalCluster::new());
    let mut client = create(&node, "de", "locale 'de_DE.UTF-8'").await;
    ok(&mut client, TABLE).await;
    ok(
        &mut client,
        "create table s (v varchar(9), c char(3) unique); create index on s (v text_pattern_ops); \
         create table p (k text) partition by range (k); \
         create table p_low partition of p for values from ('a') to ('M'); \
         create table p_high partition of p for values from ('M') to (maxvalue)",
    )
    .await;
    for (query, has, lacks) in [
        ("select * from t where name = 'a'", "Index Cond", "Filter"),
        ("select * from t where other in ('a', 'B')", "Index Cond", "Filter"),
        ("select * from t where name > 'a' order by name limit 1", "Index Cond", "Sort"),
        ("select other from t order by other desc limit 1", "Backward", "Sort"),
        ("select max(other) from t", "Backward", "Seq Scan"),
        ("select * from t where name like 'a%'", "Filter", "Index Cond"),
        ("select * from s where v like 'a%'", "Index Cond", "Seq Scan"),
        ("select * from s where c between 'a' and 'b'", "Index Cond", "Filter"),
        ("select * from p where k < 'b'", "p_low", "p_high"),
    ] {
        let plan = ok(&mut client, &format!("explain {query}")).await.join("\n");
        assert!(plan.contains(has) && !plan.contains(lacks), "{query}\n{plan}");
    }
    ok(
        &mut client,
        "insert into s select chr(65 + g % 26 + g % 2 * 32) || g from generate_series(1, 520) g",
    )
    .await;
    ok(&mut client, "analyze s").await;
    let plan = first(&mut client, "explain select * from s where v < 'C'").await;
    let rows: u32 = plan.split("rows=").nth(1).unwrap().split(' ').next().unwrap().parse().unwrap();
    assert!((30..50).contains(&rows), "{plan}");
    assert_eq!(state(&mut client, "create type r as range (subtype = text)").await, "0A000");
}

#[tokio::test(start_paused = true)]
async fn a_restored_table_takes_the_order_of_its_database() {
    let store = MemoryStore::default();
    let (node, mut root) = new_cluster(&store);
    let mut de = create(&node, "de", "locale 'de_DE.UTF-8'").await;
    let mut sv = create(&node, "sv", "locale 'sv_SE.UTF-8'").await;
    ok(&mut de, &format!("{TABLE}; {ROWS}")).await;
    ok(&mut de, "create table free (name text primary key, long text, check (name <> ''))").await;
    ok(&mut de, "create unique index on free (lower(name))").await;
    ok(&mut de, "insert into free select name, repeat(md5(name), 9000) from t").await;
    ok(&mut root, "backup database de into '/de'").await;
    ok(&mut root, "restore from '/de' with new_db_name = restored").await;
    ok(&mut root, "create database copy template de").await;
    for database in ["de", "restored", "copy"] {
        assert_eq!(first(&mut session_in(&node, database).await, READ).await, GERMAN);
    }
    for (client, into, order) in [(&mut sv, "sv", "a B z ä"), (&mut root, "defaultdb", "B a z ä")]
    {
        let restore =
            |table| format!("restore table de.public.{table} from '/de' with into_db = {into}");
        let error = run(client, &restore("t")).await.expect_err("the predicate would change");
        assert!(error.message.contains("its index \"t_n_idx1\" may depend"), "{error}");
        ok(client, &restore("free")).await;
        let ordered =
            "select array_to_string(array(select name from free order by 1 limit 9), ' ')";
        assert_eq!(first(client, ordered).await, order);
        for key in ["name", "lower(name)"] {
            let lookup =
                format!("select long = repeat(md5(name), 9000) from free where {key} = 'ä'");
            assert_eq!(first(client, &lookup).await, "t");
        }
        assert_eq!(state(client, "insert into free values ('Ä')").await, "23505");
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_into_another_locale_keeps_the_checks_of_domains_true() {
    let (node, mut root) = new_cluster(&MemoryStore::default());
    let mut de = create(&node, "de", "locale 'de_DE.UTF-8'").await;
    let objects = "create domain early as text check (value < 'b');
        create domain earlier as early; create type pair as (n int, name early);
        create domain filled as text check (value <> '' and length(value) < 9);
        create domain positive as int check (value > 0);
        create table plain (x early); create table nested (x earlier);
        create table listed (x early[]); create table paired (x pair);
        create table free (x filled, n positive);
        insert into plain values ('ä'); insert into free values ('ä', 1)";
    ok(&mut de, objects).await;
    ok(&mut root, "backup database de into '/de'").await;
    let restore =
        |table| format!("restore table de.public.{table} from '/de' with into_db = defaultdb");
    for table in ["plain", "nested", "listed", "paired"] {
        let error = run(&mut root, &restore(table)).await.expect_err("'ä' would fail the check");
        assert!(error.message.contains("domain constraint \"early_check\" may depend"), "{error}");
    }
    ok(&mut root, &restore("free")).await;
    assert_eq!(first(&mut root, "table free").await, "ä,1");
}

/// Changes the stored descriptor of `t` while no node uses it.
async fn edit(cluster: &Arc<LocalCluster>, change: impl Fn(&mut TableDescriptor)) -> Session {
    pause(60_000).await;
    let node = engine(cluster);
    let span = image::descriptor_span(node.of_database("de").await.expect("succeeds").database);
    let mut txn = node.db.begin(TxnOptions::default());
    for row in txn.scan(span.start, span.end, 100).await.expect("succeeds") {
        let mut descriptor = codec::decode_table(&row.value).expect("succeeds");
        if let Some(table) = descriptor.relation_mut().filter(|table| table.name == "t") {
            change(table);
            txn.put(row.key, codec::encode_table(&descriptor)).expect("succeeds");
        }
    }
    txn.commit().await.expect("succeeds");
    session_in(&engine(cluster), "de").await
}

#[tokio::test(start_paused = true)]
async fn an_index_of_another_version_is_unused_until_reindex() {
    let cluster = LocalCluster::new();
    ok(&mut create(&engine(&cluster), "de", "locale 'de_DE'").await, TABLE).await;
    let locale = |name: &str| DatabaseLocale::new(&[name.to_owned(), name.to_owned()]).unwrap();
    // Swedish stands for the order of another library.
    ok(&mut edit(&cluster, |table| table.locale = locale("sv_SE")).await, ROWS).await;
    let mut unaware = edit(&cluster, |table| table.locale = locale("de_DE")).await;
    assert_ne!(first(&mut unaware, READ).await, GERMAN);
    drop(unaware);
    let mut client = edit(&cluster, |table| {
        table.indexes.iter_mut().for_each(|it| it.collation_version = COLLATION_VERSION + 1);
    })
    .await;
    assert_eq!(first(&mut client, READ).await, GERMAN);
    for write in [
        "insert into t values ('ä', 'x')",
        "insert into t values ('ä') on conflict do nothing",
        "update t set other = 'ä' where name = 'a'",
        "delete from t where name = 'ä'",
    ] {
        assert_eq!(state(&mut client, write).await, "55000", "{write}");
    }
    ok(&mut client, "reindex table t").await;
    assert_eq!(first(&mut client, READ).await, GERMAN);
    assert_eq!(state(&mut client, "insert into t values ('x', 'ä')").await, "23505");
    assert_eq!(ok(&mut client, "delete from t where name = 'ä'").await, ["DELETE 1"]);
}
