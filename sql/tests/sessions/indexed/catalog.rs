//! Catalog lookups and statements in a database with many tables.

use std::sync::Arc;

use txn_testing::LocalCluster;

use crate::{engine, first, new_session, ok, session};

const TABLES: usize = 100;

async fn many_tables() -> Arc<LocalCluster> {
    let cluster = LocalCluster::new();
    let tables: String = (0..TABLES).map(|n| format!("create table t{n} (a int);")).collect();
    ok(&mut session(&engine(&cluster)), &tables).await;
    cluster
}

/// Counts the requests so far that read up to the end of all descriptors.
fn whole_reads(cluster: &LocalCluster) -> usize {
    cluster.sent().iter().filter(|batch| format!("{batch:?}").contains(r#"b"\x02e""#)).count()
}

#[tokio::test(start_paused = true)]
async fn lookups_by_name_or_oid_read_single_descriptors() {
    let cluster = many_tables().await;
    let engine = engine(&cluster);
    let (mut keyed, mut whole) = (session(&engine), session(&engine));
    let setup = "create type mood as enum ('ok'); create type pair as (x int, m mood);
        create schema s; create table s.item (n int) inherits (t1);
        create table item (id serial primary key, m mood[], up int references item check (up > 0));
        comment on table item is 'things'; create role clerk; grant select on item to clerk";
    ok(&mut whole, setup).await;
    let before = whole_reads(&cluster);
    ok(&mut whole, "begin; select count(*) from pg_class").await;
    let after = whole_reads(&cluster);
    assert!(after > before);
    for query in [
        "select 'item'::regclass, 'item_pkey'::regclass, to_regclass('none'), 'mood[]'::regtype",
        "select c.oid::regclass, nspname, relacl, obj_description(c.oid), pg_table_is_visible(c.oid)
         from pg_class c join pg_namespace n on n.oid = relnamespace where relname = 'item' order by 2",
        "select relkind from pg_class where relname = 'item_pkey'",
        "select attname, typname, format_type(atttypid, atttypmod), pg_get_expr(adbin, adrelid)
         from pg_attribute join pg_type t on t.oid = atttypid
         left join pg_attrdef on adrelid = attrelid and adnum = attnum
         where attrelid = 'item'::regclass order by attnum",
        "select attname, attinhcount from pg_attribute where attrelid = 's.item'::regclass order by 1",
        "select attname from pg_attribute join pg_type on typrelid = attrelid where typname = 'pair' order by 1",
        "select pg_get_indexdef(i.oid) from pg_index join pg_class i on i.oid = indexrelid where indrelid = 'item'::regclass",
        "select pg_get_constraintdef(oid) from pg_constraint where conrelid = 'item'::regclass order by 1",
        "select typelem::regtype from pg_type where typname = '_item' order by oid",
        "select typname from pg_type where oid = 1007",
        "select enumlabel from pg_enum where enumtypid = 'mood'::regtype",
        "select column_name, column_default from information_schema.columns where table_name = 'item' order by 1",
    ] {
        let rows = ok(&mut keyed, query).await;
        assert!(rows.len() > 1, "{query}");
        assert_eq!(whole_reads(&cluster), after, "{query}");
        assert_eq!(rows, ok(&mut whole, query).await, "{query}");
    }
    // Only a search of all tables finds an index by its OID alone.
    let oid = first(&mut keyed, "select 'item_pkey'::regclass::oid").await;
    assert_eq!(ok(&mut keyed, &format!("select {oid}::regclass")).await[0], "item_pkey");
}

#[tokio::test(start_paused = true)]
async fn a_new_node_binds_statements_over_many_tables() {
    let cluster = many_tables().await;
    let names: Vec<String> = (0..TABLES).map(|n| format!("t{n}")).collect();
    let union = format!("table {}", names.join(" union all table "));
    ok(
        &mut session(&engine(&cluster)),
        &format!("insert into t99 values (1); create view v as {union}"),
    )
    .await;
    for (from, count) in [(names.join(", "), "0"), (format!("({union}) u"), "1"), ("v".into(), "1")]
    {
        let query = format!("select count(*) from {from}");
        assert_eq!(ok(&mut session(&engine(&cluster)), &query).await[0], count);
    }
}

#[tokio::test(start_paused = true)]
async fn correlated_catalog_subqueries() {
    let mut one = new_session();
    ok(&mut one, "create function alone() returns int language sql return 1").await;
    let overloads = "select count(*) from pg_proc p
        where pronamespace in (select oid from pg_namespace where nspname = 'public')
        and (select count(q.*) from pg_proc q where q.pronamespace = p.pronamespace and q.proname = p.proname) = 1";
    assert_eq!(ok(&mut one, overloads).await[0], "1");
    // The subquery returns several rows, and so fails, for the types that the join drops.
    let fields = "select count(field) from (select t.oid, (select attname from pg_attribute
        join pg_class c on attrelid = c.oid where reltype = t.oid) field from pg_type t) x
        join (values (23::oid), (25)) v (o) on x.oid = o";
    assert_eq!(ok(&mut one, fields).await[0], "0");
}
