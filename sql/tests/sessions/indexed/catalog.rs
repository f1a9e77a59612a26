//! Catalog lookups and statements in a database with many tables.

use std::sync::Arc;
use std::time::Duration;

use txn_testing::LocalCluster;

use crate::{engine, first, new_session, ok, session, state};

const TABLES: usize = 100;

async fn many_tables() -> Arc<LocalCluster> {
    let cluster = LocalCluster::new();
    let tables: String = (0..TABLES).map(|n| format!("create table t{n} (a int);")).collect();
    ok(&mut session(&engine(&cluster)), &tables).await;
    cluster
}

/// Counts the scans so far that read up to the end of all descriptors.
fn whole_reads(cluster: &LocalCluster) -> usize {
    let requests = cluster.sent().into_iter().flat_map(|batch| batch.requests);
    let requests = requests.map(|request| format!("{request:?}"));
    requests.filter(|it| it.contains("Scan") && it.contains(r#"b"\x02e""#)).count()
}

#[tokio::test(start_paused = true)]
async fn a_followed_catalog_answers_as_a_scanned_one() {
    let cluster = many_tables().await;
    let engine = engine(&cluster);
    let (mut keyed, mut whole) = (session(&engine), session(&crate::engine(&cluster)));
    ok(&mut keyed, "select count(*) from pg_class").await;
    let setup = "create type mood as enum ('ok'); create type pair as (x int, m mood);
        create schema s; create table s.item (n int) inherits (t1);
        create table item (id serial primary key, m mood[], up int references item check (up > 0));
        comment on table item is 'things'; comment on column item.up is 'parent';
        create role clerk; grant select on item to clerk";
    ok(&mut whole, setup).await;
    let (mut whole, before) = (session(&crate::engine(&cluster)), whole_reads(&cluster));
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
        "select attname, description, collname from pg_attribute left join pg_collation c on c.oid = attcollation
         left join pg_description on objoid = attrelid and objsubid = attnum where attrelid = 'item'::regclass order by 1",
        "select seqmax from pg_sequence where seqrelid = pg_get_serial_sequence('item', 'id')::regclass",
        "select s.relname from pg_class s join pg_depend on objid = s.oid and classid = 'pg_class'::regclass
         join pg_class t on t.oid = refobjid where t.relname = 'item' and s.relkind = 'S'",
        "select objid::regclass from pg_depend where classid = 'pg_class'::regclass and refobjid = 't1'::regclass",
        "select k, n from (select * from pg_index, unnest(indkey) with ordinality u (k, n)) i
         join pg_class c on c.oid = indrelid where relname = 'item'",
        "select constraint_name, position_in_unique_constraint from information_schema.key_column_usage
         where table_name = 'item' order by 1",
        "select enumlabel from pg_enum where enumtypid = 'mood'::regtype",
        "select column_name, column_default from information_schema.columns where table_name = 'item' order by 1",
    ] {
        let rows = ok(&mut keyed, query).await;
        assert!(rows.len() > 1, "{query}");
        assert_eq!(whole_reads(&cluster), after, "{query}");
        assert_eq!(rows, ok(&mut whole, query).await, "{query}");
    }
    let oid = first(&mut keyed, "select 'item_pkey'::regclass::oid").await;
    assert_eq!(ok(&mut keyed, &format!("select {oid}::regclass")).await[0], "item_pkey");
    assert_eq!(whole_reads(&cluster), after);
}

#[tokio::test(start_paused = true)]
async fn a_query_about_one_table_reads_no_records_of_the_others() {
    let cluster = many_tables().await;
    let mut one = session(&engine(&cluster));
    ok(&mut one, "insert into t7 values (1), (2); analyze t7").await;
    ok(&mut one, "select count(*) from pg_class").await;
    for condition in ["relname = 't7'", "oid = 't7'::regclass", "oid = to_regclass('public.T7')"] {
        cluster.take_work();
        let query = format!("select reltuples from pg_class where {condition}");
        assert_eq!(first(&mut one, &query).await, "2");
        let work = cluster.take_work();
        assert!(work.lookups + work.scanned < TABLES / 2, "{condition}: {work:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_generated_constraint_name_reads_no_other_descriptor() {
    let cluster = many_tables().await;
    let (mut one, mut other) = (session(&engine(&cluster)), session(&engine(&cluster)));
    ok(&mut one, "create table first (a int check (a > 0))").await;
    ok(&mut other, "alter table t1 add constraint u_a_check check (a > 0)").await;
    ok(&mut one, "select count(*) from pg_class").await;
    cluster.take_work();
    ok(&mut one, "create table u (a int check (a > 0))").await;
    let work = cluster.take_work();
    assert!(work.lookups + work.scanned < TABLES, "{work:?}");
    let name =
        |of: &str| format!("select conname from pg_constraint where conrelid = '{of}'::regclass");
    assert_eq!(first(&mut one, &name("u")).await, "u_a_check1");
    for level in ["serializable", "read committed"] {
        ok(&mut one, &format!("begin isolation level {level}")).await;
        ok(&mut one, "create table v (a int check (a > 0), constraint w_a_check check (a > 1))")
            .await;
        ok(&mut one, "savepoint s; alter table v add constraint w_a_check1 check (a > 2)").await;
        ok(&mut one, "rollback to s; alter table u add constraint x_a_check check (a > 2)").await;
        ok(&mut one, "alter table u drop constraint x_a_check").await;
        ok(&mut one, "create table w (a int check (a > 0)); create table x (a int check (a > 0))")
            .await;
        assert_eq!(first(&mut one, &name("w")).await, "w_a_check1");
        assert_eq!(first(&mut one, &name("x")).await, "x_a_check");
        ok(&mut one, "rollback").await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_older_transaction_sees_its_own_catalog_beside_a_newer_snapshot() {
    let cluster = many_tables().await;
    let engine = engine(&cluster);
    let (mut old, mut new) = (session(&engine), session(&engine));
    let list = "select string_agg(concat(relname, obj_description(oid)), ' ' order by relname)
        from pg_class where relname in ('t1', 't2', 't3', 'made', 'moved', 'own')";
    assert_eq!(first(&mut new, list).await, "t1 t2 t3");
    ok(&mut old, "begin isolation level repeatable read; table t0").await;
    ok(&mut new, "drop table t1; alter table t2 rename to moved; create table made ()").await;
    ok(&mut new, "comment on table t3 is '!'").await;
    assert_eq!(first(&mut new, list).await, "made moved t3!");
    let before = whole_reads(&cluster);
    assert_eq!(first(&mut old, list).await, "t1 t2 t3");
    assert_eq!(whole_reads(&cluster), before);
    ok(&mut old, "commit; begin; create table own (); drop table made").await;
    assert_eq!(first(&mut old, list).await, "moved own t3!");
    assert_eq!(first(&mut new, list).await, "made moved t3!");
}

#[tokio::test(start_paused = true)]
async fn an_outdated_snapshot_decides_no_result_and_no_wait() {
    let cluster = many_tables().await;
    let (mut stale, mut other) = (session(&engine(&cluster)), session(&engine(&cluster)));
    ok(&mut other, "insert into t1 values (1); insert into t2 values (2), (3)").await;
    ok(&mut other, "create view v as table t1").await;
    ok(&mut stale, "select count(*) from pg_class").await;
    ok(&mut other, "create or replace view v as table t2").await;
    ok(&mut other, "begin; lock table t1").await;
    ok(&mut stale, "set lock_timeout = '1s'").await;
    assert_eq!(first(&mut stale, "select sum(a) from v").await, "5");
    ok(&mut other, "drop table t3; commit").await;
    assert_eq!(state(&mut stale, "table t3").await, "42P01");
    ok(&mut other, "alter table t4 add b int").await;
    assert_eq!(first(&mut stale, "select count(b) from t4").await, "0");
    ok(&mut other, "alter table t5 rename to gone; alter table t1 rename to t5").await;
    assert_eq!(first(&mut stale, "table t5").await, "1");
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

#[tokio::test(start_paused = true)]
async fn a_shared_catalog_plan_follows_names_comments_and_roles() {
    let cluster = many_tables().await;
    let engine = engine(&cluster);
    let (mut one, mut other) = (session(&engine), session(&engine));
    let describe = |name: &str| {
        format!(
            "select concat(attname, col_description(attrelid, attnum)) from pg_attribute
             where attrelid = '{name}'::regclass and attnum = 1"
        )
    };
    ok(&mut other, "comment on column t3.a is '!'; create role clerk").await;
    ok(&mut other, "create schema hidden; create table hidden.t (secret int)").await;
    for (name, shown) in
        [("t0", "a"), ("t1", "a"), ("t2", "a"), ("t3", "a!"), ("hidden.t", "secret")]
    {
        assert_eq!(first(&mut one, &describe(name)).await, shown);
    }
    ok(&mut other, "begin; drop table t3; create table t3 (b int)").await;
    assert_eq!(first(&mut other, &describe("t3")).await, "b");
    ok(&mut other, "comment on column t3.b is '?'").await;
    assert_eq!(first(&mut other, &describe("t3")).await, "b?");
    assert_eq!(first(&mut one, &describe("t3")).await, "a!");
    ok(&mut other, "commit").await;
    assert_eq!(first(&mut one, &describe("t3")).await, "b?");
    assert_eq!(state(&mut one, &describe("absent")).await, "42P01");
    ok(&mut one, "set role clerk").await;
    assert_eq!(state(&mut one, &describe("hidden.t")).await, "42501");
}

#[tokio::test(start_paused = true)]
async fn a_dump_takes_no_leases() {
    let cluster = many_tables().await;
    let mut dump = session(&engine(&cluster));
    ok(&mut dump, "begin isolation level repeatable read, read only").await;
    ok(&mut dump, "select count(*) from pg_class").await;
    let before = cluster.sent().len();
    for number in 0..TABLES {
        ok(&mut dump, &format!("lock table t{number} in access share mode")).await;
    }
    tokio::time::sleep(Duration::from_millis(100)).await;
    let sent = cluster.sent();
    let writes = sent[before..].iter().filter(|batch| format!("{batch:?}").contains("Put")).count();
    assert!(writes < TABLES / 10, "{writes} writes");
}

/// Returns the records that the store reads, and the allocations, to create `count` objects.
async fn cost_of([before, each, after]: [&str; 3], count: usize) -> [u64; 2] {
    let cluster = LocalCluster::new();
    let mut one = session(&engine(&cluster));
    ok(&mut one, "create table parent (id int primary key) partition by range (id)").await;
    ok(&mut one, "create table target (id int primary key)").await;
    cluster.take_work();
    let allocated = allocator::counting::allocated().count;
    ok(&mut one, before).await;
    for number in 0..count {
        ok(&mut one, &each.replace('#', &number.to_string())).await;
    }
    ok(&mut one, after).await;
    let work = cluster.take_work();
    [(work.lookups + work.scanned) as u64, allocator::counting::allocated().count - allocated]
}

#[tokio::test(start_paused = true)]
async fn ten_times_the_objects_take_at_most_fifteen_times_the_work_to_create() {
    let table = "create table t# (id int primary key, a int unique check (a > 0))";
    let single = |each| ["select 1", each, "select 1"];
    let mut excessive = Vec::new();
    for statements in [
        single(table),
        ["begin", table, "commit"],
        single("create table c# (id int primary key references target)"),
        ["begin isolation level read committed", table, "commit"],
        single("create table p# partition of parent for values from (#) to (# + 1)"),
        single("create role r#"),
        single("create role r# in role pg_monitor connection limit 1"),
        single("create schema s# authorization pg_monitor"),
        single("create role r#; alter role r# set work_mem = 100"),
    ] {
        let (few, many) = (cost_of(statements, 20).await, cost_of(statements, 200).await);
        eprintln!("{few:?} to {many:?}: {statements:?}");
        if many[0] > 15 * few[0] || many[1] > 15 * few[1] {
            excessive.push((statements, few, many));
        }
    }
    assert!(excessive.is_empty(), "{excessive:?}");
}

#[tokio::test(start_paused = true)]
async fn a_function_that_creates_ten_times_the_tables_reads_at_most_fifteen_times_the_records() {
    let records = async |count| {
        let all = format!(
            "do $$ begin for n in 1..{count} loop execute format('create table t%s ()', n); end loop; end $$"
        );
        cost_of(["begin isolation level read committed", &all, "commit"], 1).await[0]
    };
    let (few, many) = (records(40).await, records(400).await);
    assert!(many <= 15 * few, "{few} to {many} records");
}

#[tokio::test(start_paused = true)]
async fn a_long_read_committed_block_depends_on_the_names_that_it_read_first() {
    let cluster = LocalCluster::new();
    let (mut block, mut other) = (session(&engine(&cluster)), session(&engine(&cluster)));
    ok(&mut other, "create table kept (); create table earlier ()").await;
    ok(&mut block, "begin isolation level read committed; create table if not exists kept ()")
        .await;
    for number in 0..40 {
        ok(&mut block, &format!("create table a{number} ()")).await;
    }
    // This name changes before the block reads it, which is no conflict.
    ok(&mut other, "drop table earlier").await;
    ok(&mut block, "create table earlier ()").await;
    for number in 0..40 {
        ok(&mut block, &format!("create table b{number} ()")).await;
    }
    ok(&mut block, "commit").await;

    ok(&mut block, "begin isolation level read committed; drop table if exists late").await;
    for number in 0..40 {
        ok(&mut block, &format!("create table c{number} ()")).await;
    }
    ok(&mut other, "create table late ()").await;
    ok(&mut block, "create table last ()").await;
    assert_eq!(state(&mut block, "commit").await, "40001");
    assert_eq!(state(&mut other, "table c0").await, "42P01");
}

#[tokio::test(start_paused = true)]
async fn a_catalog_above_its_share_of_memory_is_kept_while_queries_use_it() {
    let cluster = many_tables().await;
    let engine = engine(&cluster);
    // A quarter of this has no room for the tables.
    engine.memory.set_limit(TABLES * 8_000);
    let (mut one, query) = (session(&engine), "select relname from pg_class where relname = 't7'");
    assert_eq!(first(&mut one, query).await, "t7");
    let before = whole_reads(&cluster);
    for _ in 0..3 {
        tokio::time::sleep(Duration::from_secs(40)).await;
        assert_eq!(first(&mut one, query).await, "t7");
    }
    assert_eq!(whole_reads(&cluster), before);
    tokio::time::sleep(Duration::from_secs(80)).await;
    assert_eq!(first(&mut one, query).await, "t7");
    assert_eq!(whole_reads(&cluster), before + 1);
}
