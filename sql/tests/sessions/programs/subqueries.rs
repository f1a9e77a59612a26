//! Programs run subqueries and recursion, with requests that follow the depth of the plan.

use std::sync::Arc;

use sql::session::Session;
use txn_testing::LocalCluster;

use super::{allocations, db, engine_over, execute, ok, rows, session};

const TABLES: &str = "create table p (id int primary key, up int, name text);
    create table c (id int primary key, p int references p on delete cascade on update cascade, n int);
    create index on p (up); create index on c (p, id);
    insert into p select i, nullif(i / 3, 0), 'p' || i % 7 from generate_series(1, 60) i;
    insert into c select i, i % 50 + 1, nullif(i * 7 % 11, 0) from generate_series(1, 120) i";

const NESTED: &str = "select id, (select json_agg(json_build_array(n,
    (select name from p q where q.id = c.n)) order by n desc, id) from c where c.p = p.id)
    from p where id > 5 order by id limit $1";

/// Without `is_local`, every read is a request.
async fn client(is_local: bool) -> (Arc<LocalCluster>, Session) {
    let cluster = LocalCluster::new();
    let db = db(&cluster);
    let db = if is_local { db.beside(cluster.server().local_server()) } else { db };
    let mut client = session(&engine_over(db, &cluster.env));
    ok(&mut client, TABLES).await;
    (cluster, client)
}

#[tokio::test(start_paused = true)]
async fn results_equal_those_of_operators() {
    let queries = [
        NESTED,
        "select id, (select n from c where c.p = p.id) from p where id in ($1 * 10 + 1, 55)",
        "select array(select id from c where c.p = p.id order by id desc limit 2 offset 1),
            exists (select from p q where q.up = p.id + 15), 3 in (select n from c where c.p = p.id)
            from p where id <= $1",
        "select case when id > 3 then (select max(9 / (c.p - 2)) from c where c.p = p.id) end
            from p where id <= $1",
        "select id from p where id < 9 and (id = $1 or id not in (select n from c where id < $1))",
        "select p.id, x.*, rank() over (order by x.n) from p left join lateral
            (select n, name from c where c.p = p.id order by id desc limit 2) x on n > 2 where p.id <= $1",
        "select (select array_agg(distinct n + v) from c where c.p = $1), random() < 2
            from (values (1.0), (1.00), (null)) v (v)",
        "with recursive r as (select id, 0 d from p where id = $1
            union all select p.id, d + 1 from p join r on p.up = r.id) table r",
        "with recursive r (n) as (values ($1::int), (1), (1) union select c.n from c join r on c.id = r.n) table r",
        "with recursive r (n) as (select 1 union all select n + 1 from r) table r limit $1",
        "with recursive r as (select id, array[id] path from p where id = $1
            union all select p.id, path || p.id from p join r on p.up = r.id) table r order by path",
        "with w as (select * from c where p = $1) select id, (select sum(n) from w) from w",
        "select id from c where p in (1, 2, $1) union all select id from p where up = $1 and $1 > 2",
    ];
    for is_local in [true, false] {
        let (_cluster, mut client) = client(is_local).await;
        let writes = "begin; delete from c where id in (101, 55); insert into c values (200, 2, 3), (0, 7, 1)";
        ok(&mut client, writes).await;
        for query in queries {
            let mut results = Vec::new();
            for setting in ["select", "set local debug_plan_without = direct_operators"] {
                for value in [2, 5] {
                    ok(&mut client, &format!("savepoint s; {setting}")).await;
                    client.parse("", query, &[]).await.unwrap();
                    results.push(execute(&mut client, "", value).await);
                    ok(&mut client, "rollback to s").await;
                }
            }
            assert_eq!(results[..2], results[2..], "{query}: {is_local}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn requests_follow_the_depth_of_the_plan() {
    let (cluster, mut client) = client(false).await;
    let mut excess = Vec::new();
    for (query, most) in [
        (NESTED, 4),
        (&format!("select *, rank() over () from ({NESTED}) x"), 4),
        (&format!("explain analyze {NESTED}"), 4),
        (
            "select * from (select id from p order by id limit $1) p,
                lateral (select n from c where c.p = p.id order by id desc limit 1) x",
            3,
        ),
        (
            "select (select name from p where id = $1), (select n from c where id = 1) + (select n from c where id = 2)",
            1,
        ),
        ("select up from p where id = $1 union all select n from c where id = 4", 1),
        (
            "with recursive r as (select id from p where id = $1 / 10
                union all select p.id from p join r on p.up = r.id) table r",
            5,
        ),
    ] {
        client.parse("", query, &[]).await.unwrap();
        let mut least = usize::MAX;
        for _ in 0..3 {
            let sent = cluster.sent().len();
            assert!(execute(&mut client, "", 20).await.len() > 1, "{query}");
            least = least.min(cluster.sent().len() - sent);
        }
        excess.extend((least > most).then(|| format!("{query}: {least}")));
    }
    assert!(excess.is_empty(), "{excess:#?}");
}

#[tokio::test(start_paused = true)]
async fn a_write_sends_fewer_requests_than_it_has_keys() {
    let (cluster, mut client) = client(false).await;
    for (statement, moved) in [
        ("update p set name = (select max(n) from c where c.p = p.id)", "0"),
        ("update p set id = id + 100 where id <= 50", "120"),
        ("delete from p where id > 100", "0"),
    ] {
        let sent = cluster.sent().len();
        ok(&mut client, statement).await;
        let requests = cluster.sent().len() - sent;
        assert!(requests < 35, "{statement}: {requests}");
        assert_eq!(rows(&mut client, "select count(*) from c where p > 100").await, [moved]);
    }
}

#[tokio::test(start_paused = true)]
async fn nested_subqueries_allocate_half_as_much_as_on_operators() {
    let (_cluster, mut client) = client(true).await;
    let compiled = allocations(&mut client, NESTED).await;
    ok(&mut client, "set debug_plan_without = direct_operators").await;
    let general = allocations(&mut client, NESTED).await;
    assert!(2 * compiled < general, "{compiled}, {general}");
}

#[tokio::test(start_paused = true)]
async fn a_cascade_batches_the_keys_of_a_tenant() {
    let (cluster, mut client) = client(false).await;
    let tables = "create table a (t int, id int, primary key (t, id));
        create table b (n int primary key, t int, id int, foreign key (t, id) references a on delete cascade);
        create index on b (t, id); insert into a select id % 2, id / 2 from p;
        insert into b select id, id % 2, id / 2 from p";
    ok(&mut client, tables).await;
    let sent = cluster.sent().len();
    ok(&mut client, "delete from a where id <> 3 + t").await;
    let requests = cluster.sent().len() - sent;
    assert!(requests < 30, "{requests}");
    assert_eq!(rows(&mut client, "select n from b").await, ["6", "9"]);
}

#[tokio::test(start_paused = true)]
async fn a_row_trigger_sends_no_request_for_each_row() {
    let (cluster, mut client) = client(true).await;
    let trigger =
        "create table log (id uuid primary key default gen_random_uuid(), n serial, new jsonb);
        create function note() returns trigger language plpgsql as $$
        begin insert into log (new) values (to_jsonb(new)); return new; end $$;
        create trigger note after update on c for each row execute function note();
        set default_transaction_isolation = 'read committed'";
    ok(&mut client, trigger).await;
    let mut least = usize::MAX;
    for _ in 0..3 {
        let sent = cluster.sent().len();
        ok(&mut client, "update c set n = 1 where id <= 20").await;
        least = least.min(cluster.sent().len() - sent);
    }
    assert!(least < 10, "{least}");
    assert_eq!(rows(&mut client, "select sum((new->'id')::int) from log").await, ["630"]);
    assert_eq!(rows(&mut client, "select sum(distinct n) from log").await, ["1830"]);
}

#[tokio::test(start_paused = true)]
async fn one_request_looks_for_the_overloads_of_all_functions() {
    let (cluster, mut client) = client(false).await;
    let query = "select to_json(name), json_build_array(up), concat(up) from p where id = $1";
    client.parse("", query, &[]).await.unwrap();
    let mut least = usize::MAX;
    for _ in 0..3 {
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        let sent = cluster.sent().len();
        assert_eq!(execute(&mut client, "", 20).await.len(), 2);
        least = least.min(cluster.sent().len() - sent);
    }
    assert_eq!(least, 2);
}

#[tokio::test(start_paused = true)]
async fn returned_rows_equal_those_of_operators() {
    let (_cluster, mut client) = client(true).await;
    // The wider rows are too large to be returned without batches.
    for width in [1, 20_000] {
        let update =
            format!("update c set n = 0 where id <= 20 returning id, repeat('x', {width})");
        let mut results = Vec::new();
        for setting in ["select", "set local debug_plan_without = direct_operators"] {
            ok(&mut client, &format!("begin; {setting}")).await;
            results.push(ok(&mut client, &update).await);
            assert_eq!(rows(&mut client, "select count(*) from c where n = 0").await, ["20"]);
            ok(&mut client, "rollback").await;
        }
        assert!(results[0].len() >= 20 && results[0] == results[1], "{width}");
    }
}
