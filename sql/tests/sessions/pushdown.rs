//! Scan pushdown and the column cache.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use kv::api::{Routing, SendError};
use kv::ids::NodeId;
use kv::range::descriptor::RangeDescriptor;
use kv::rpc::RangeStatus;
use sql::memory::Memory;
use sql::session::Session;
use txn::api::{BatchProtocol, BatchRequest, BatchResponse, RequestKind};
use txn::db::{Config, Db};
use txn_testing::LocalCluster;

use super::{code_of, engine, engine_over, ok, pause, run, session, state};

/// Returns two sessions, and a table `t` with the keys 1 to `rows`.
async fn numbers(rows: usize) -> (Arc<LocalCluster>, Session, Session) {
    let cluster = LocalCluster::new();
    let engine = engine(&cluster);
    let mut client = session(&engine);
    ok(&mut client, "create table t (k int primary key, v int, s text)").await;
    let insert =
        format!("insert into t select g, g % 7, 's' || g from generate_series(1, {rows}) g");
    ok(&mut client, &insert).await;
    (cluster, client, session(&engine))
}

/// Runs a query, and returns the rows pushed down, the cached rows and the bytes returned.
async fn counters(client: &mut Session, query: &str) -> [usize; 3] {
    let plan = ok(client, &format!("explain (analyze, buffers) {query}")).await.join(" ");
    ["Pushdown: rows=", "cached=", "bytes="].map(|name| {
        let value = plan.split_once(name).and_then(|(_, rest)| rest.split(' ').next());
        value.map_or(0, |value| value.parse().expect("a number"))
    })
}

/// Checks that a query has the same rows or error without pushdown, and with a cold and warm cache.
async fn check(client: &mut Session, query: &str) {
    let mut results = Vec::new();
    for mode in ["off", "always", "always"] {
        ok(client, &format!("set scan_pushdown = {mode}")).await;
        results.push(run(client, query).await.map_err(|error| code_of(error.state)));
    }
    assert!(results.iter().all(|result| *result == results[0]), "{query}: {results:?}");
    assert!(matches!(results[0], Ok(_) | Err("22012" | "22003")), "{query}: {results:?}");
}

fn requests(cluster: &LocalCluster) -> usize {
    let requests = cluster.sent().into_iter().flat_map(|batch| batch.requests);
    requests.filter(|request| matches!(request.kind, Some(RequestKind::ProcessScan(_)))).count()
}

#[tokio::test(start_paused = true)]
async fn queries_share_columns_and_writes_patch_them() {
    let (_, mut client, _) = numbers(4_000).await;
    let [rows, _, bytes] = counters(&mut client, "select sum(v), max(s) from t").await;
    assert!(rows > 3_900 && bytes < 4_000, "{rows} rows, {bytes} bytes");
    for query in ["select count(*) from t", "select v, count(*) from t group by v"] {
        assert_eq!(counters(&mut client, query).await[..2], [rows, rows], "{query}");
    }
    ok(&mut client, "update t set v = 100 where k = 2500").await;
    assert_eq!(counters(&mut client, "select max(v) from t").await[..2], [rows, rows]);
    assert_eq!(ok(&mut client, "select max(v) from t").await[0], "100");
    let [rows, _, bytes] = counters(&mut client, "select * from t where s like '%999'").await;
    assert!(rows > 3_000 && bytes < 20_000, "{rows} rows, {bytes} bytes");
    for short in [
        "select * from t limit 500",
        "select sum(v) from t where k < 10",
        "select * from t for share",
    ] {
        assert_eq!(counters(&mut client, short).await[0], 0, "{short}");
    }
    ok(&mut client, "set scan_pushdown = off").await;
    assert_eq!(counters(&mut client, "select count(*) from t").await[0], 0);
}

#[tokio::test(start_paused = true)]
async fn a_write_pushes_down_the_search_for_its_rows() {
    for level in ["read committed", "serializable"] {
        let (_, mut client, _) = numbers(4_000).await;
        ok(&mut client, &format!("set default_transaction_isolation = '{level}'")).await;
        for sparse in ["update t set v = -1 where s like '%999'", "delete from t where s = 's3500'"]
        {
            let [rows, _, bytes] = counters(&mut client, sparse).await;
            assert!(
                rows > 3_000 && bytes < 20_000,
                "{level}: {sparse}: {rows} rows, {bytes} bytes"
            );
        }
        let found = "select count(*), count(*) filter (where v = -1) from t";
        assert_eq!(ok(&mut client, found).await[0], "3999,4");
        assert_eq!(counters(&mut client, "update t set v = 1 where s <> ''").await[0], 0);
        // The matches begin after the search has been pushed down, and end before the table does.
        let dense = "update t set v = v + 1 where k + 0 between 1000 and 2500 or k % 1000 = 0";
        assert_eq!(ok(&mut client, dense).await, ["UPDATE 1503"]);
        assert_eq!(ok(&mut client, "select sum(v), max(v) from t").await[0], "5502,2");
        assert_eq!(state(&mut client, "delete from t where 1 / (k - 3000) = 7").await, "22012");
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_with_intents_pushes_down_the_spans_that_it_has_not_written() {
    let (cluster, mut other, _) = numbers(4_000).await;
    ok(&mut other, "create index on t (v)").await;
    let config = Config { flush_keys: 20, flush_locks: 20, max_page_rows: 10, ..Config::default() };
    let mut client = session(&super::configured(&cluster, config));
    ok(&mut client, "begin isolation level read committed").await;
    // The statement sends its first deletions long before its scan ends.
    let [rows, ..] = counters(&mut client, "delete from t where k % 20 = 0 and k + 0 < 3000").await;
    assert!(rows > 3_000, "{rows}");
    let rest = "select count(*), max(s) from t where k > 3000";
    assert!(counters(&mut client, rest).await[0] > 500);
    assert_eq!(ok(&mut client, rest).await[0], "1000,s4000");
    assert_eq!(ok(&mut client, "select count(*), count(s) from t").await[0], "3851,3851");
    assert_eq!(ok(&mut client, "select count(*) from t where v >= 0").await[0], "3851");
}

#[tokio::test(start_paused = true)]
async fn a_write_tests_a_pushed_down_match_again_after_a_wait() {
    for level in ["read committed", "serializable"] {
        let (_, mut client, mut holder) = numbers(4_000).await;
        ok(&mut client, &format!("set default_transaction_isolation = '{level}'")).await;
        let changes =
            "begin isolation level read committed; update t set s = 'other' where k = 1999;
            update t set v = 100 where k = 2999; delete from t where k = 3999";
        ok(&mut holder, changes).await;
        let write = ok(&mut client, "update t set v = v + 1000 where s like '%999'");
        let (written, _) = futures::join!(write, async {
            pause(100).await;
            ok(&mut holder, "commit").await
        });
        assert_eq!(written, ["UPDATE 2"], "{level}");
        let found = ok(&mut client, "select k, v from t where v >= 1000 order by k").await;
        assert_eq!(found[..2], ["999,1005", "2999,1100"], "{level}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_cache_yields_its_memory_to_statements() {
    let (cluster, mut client, _) = numbers(200).await;
    let memory = Memory::new(8 << 20);
    memory.share_with_cache(cluster.server().column_cache_limiter());
    let mut is_cached = async || counters(&mut client, "select max(v) from t").await[1] > 0;
    assert_eq!([is_cached().await, is_cached().await], [false, true]);
    let mut held = memory.statement(usize::MAX).reserve();
    held.grow(8 << 20).unwrap();
    assert_eq!([is_cached().await, is_cached().await], [false, false]);
    drop(held);
    assert_eq!([is_cached().await, is_cached().await], [false, true]);
}

#[tokio::test(start_paused = true)]
async fn results_and_errors_do_not_depend_on_pushdown() {
    let (_, mut client, _) = numbers(1).await;
    let setup = "create type mood as enum ('sad', 'ok');
        create table m (k int primary key, i smallint, b bigint, n numeric, f float8, c char(3),
            e mood, at timestamptz, a int[], j jsonb);
        insert into m select g, nullif(g % 5, 0), 9223372036854775807 - g, round(g % 3, g % 4),
            1e16 / g ^ 9, g % 4, case when g % 2 = 0 then 'ok'::mood end,
            '2024-01-01Z'::timestamptz + g * interval '1 hour', array[g % 3],
            jsonb_build_object('x', g % 3)
        from generate_series(1, 60) g;
        create index on m (i desc, b);
        set timezone = 'Asia/Tokyo'";
    ok(&mut client, setup).await;
    for query in [
        "table m",
        "select count(*), count(i), sum(i), avg(i), sum(b), avg(b), sum(n), avg(n) from m",
        "select min(n), max(n), min(c), max(at), max(a), max(f), bool_and(k < 60) from m",
        "select sum(f), avg(f) from m",
        "select n, c, count(*) filter (where k > 50), avg(k) filter (where k > 50) from m group by 1, 2",
        "select j ->> 'x', sum(case when i in (1, 2) then k end) from m group by 1",
        "select e, count(*), count(distinct i) from m group by e",
        "select count(*), sum(k), avg(n) from m where f < 0",
        "select i, max(b) from m where i > 1 group by i",
        "select k from m where n > 0 and e = 'ok' and k % 3 = any (a)",
        "select k from m where extract(hour from at) = 3 or at::text like '%05:00:00+09'",
        "select k from m where at < now() and coalesce(i, 9) is distinct from greatest(n, 1) limit 7",
        "select (select sum(x.k) from m x where x.f > m.f) from m where k < 9",
        "select count(*) from m where 1 / (k - 55) < 9",
        "select sum(b + 2 * (k / 59) * k) from m",
        "select k from m where 1 / (k - 55) < 9 limit 3",
    ] {
        check(&mut client, query).await;
    }
}

#[tokio::test(start_paused = true)]
async fn cached_columns_follow_schema_changes() {
    let (_, mut client, _) = numbers(30).await;
    for change in [
        "begin; alter table t add d int default 1",
        "rollback; alter table t add d int default 2",
        "alter table t alter v type bigint",
        "alter table t alter v type text using v + 1",
        "alter table t drop s, add s numeric default 1.5",
        "begin; delete from t where k % 9 = 0; insert into t (k) values (0), (99)",
        "rollback",
        "truncate t",
    ] {
        ok(&mut client, change).await;
        check(&mut client, "table t").await;
    }
}

#[tokio::test(start_paused = true)]
async fn patched_and_folded_columns_of_every_layout_equal_the_stored_rows() {
    let (_, mut client, mut older) = numbers(1).await;
    let setup = "create table m (k text primary key, i int, b bigint, n numeric, p numeric(9, 2),
            f float8, t text, y bool, a int[]);
        create index on m (i, t);
        create function fill(g int, r int) returns m language sql as $$
            select 'k' || g, nullif((g * r) % 7, 0), (g % 3)::bigint << (r % 60),
                round(nullif(g % 4, r % 5), r % 3), nullif(r % 4, 1) * 1.25, 1.0::float8 / g,
                nullif(repeat('é', (g + r) % 3), 'é'), nullif(g % 3, 0) > 1, array[g, r] $$;
        insert into m select (fill(g, 0)).* from generate_series(1, 60, 2) g";
    ok(&mut client, setup).await;
    ok(&mut older, "begin isolation level repeatable read").await;
    let queries =
        ["table m", "select i, t from m where i > 1", "select sum(n), sum(p), max(t) from m"];
    for round in 1..=30 {
        let rows = format!("generate_series({round} % 11 + 1, 70, {round} % 5 + 7) g");
        let change = match round % 6 {
            0 => format!("delete from m where k in (select 'k' || g from {rows})"),
            _ => format!(
                "insert into m select (fill(g, {round})).* from {rows} on conflict (k) do update
                set (i, b, n, p, t, y, a) = (excluded.i, excluded.b, excluded.n, excluded.p,
                    excluded.t, excluded.y, excluded.a)"
            ),
        };
        ok(&mut client, &change).await;
        pause(400).await;
        check(&mut client, queries[round % 3]).await;
        check(&mut older, queries[round % 2]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn inserts_grow_a_cached_chunk_beyond_one_batch() {
    let (_, mut client, _) = numbers(1).await;
    ok(&mut client, "insert into t select 2 * g, 1, 'a' from generate_series(1, 3000) g").await;
    let query = "select count(*), sum(v), max(s) from t";
    ok(&mut client, query).await;
    for round in 1..=3 {
        let keys = format!("generate_series({round} * 200 + 2801, {round} * 200 + 2999, 2) g");
        ok(&mut client, &format!("insert into t select g, 2, 'z{round}' from {keys}")).await;
        pause(1_500).await;
        let [rows, cached, _] = counters(&mut client, query).await;
        assert!(rows > 2_900 && rows == cached, "{cached} of {rows}");
        let found = ok(&mut client, query).await;
        assert_eq!(
            found,
            ok(
                &mut client,
                &format!("select {}, {}, 'z{round}'", 3_001 + 100 * round, 3_001 + 200 * round)
            )
            .await
        );
    }
    let ordered = "select k, s from t where k + 0 > 0";
    let found = ok(&mut client, ordered).await;
    ok(&mut client, "set scan_pushdown = off").await;
    assert_eq!(found, ok(&mut client, ordered).await);
}

#[tokio::test(start_paused = true)]
async fn cached_scans_prevent_write_skew() {
    let (_, mut one, mut other) = numbers(200).await;
    ok(&mut one, "select max(v) from t").await;
    for (client, key) in [(&mut one, 150), (&mut other, 160)] {
        ok(client, "begin").await;
        assert!(counters(client, "select max(v) from t").await[1] > 100);
        ok(client, &format!("update t set v = 50 where k = {key}")).await;
    }
    ok(&mut other, "commit").await;
    assert_eq!(state(&mut one, "commit").await, "40001");
}

#[tokio::test(start_paused = true)]
async fn an_idle_cursor_pauses_its_scan_and_closing_it_ends_the_scan() {
    let (cluster, mut client, _) = numbers(1).await;
    let load = "insert into t select g, 0, repeat('x', 15000) from generate_series(2, 1000) g";
    ok(&mut client, load).await;
    ok(&mut client, "set scan_pushdown = always").await;
    let before = requests(&cluster);
    ok(&mut client, "begin; declare c no scroll cursor for select * from t; move 130 in c").await;
    pause(1_000).await;
    let paused = requests(&cluster);
    ok(&mut client, "commit").await;
    pause(1_000).await;
    assert_eq!(requests(&cluster), paused);
    assert_eq!(counters(&mut client, "select * from t").await[0], 1_000);
    let (partial, whole) = (paused - before, requests(&cluster) - paused);
    assert!(2 < partial && partial < whole, "{partial} of {whole} requests");
}

#[tokio::test(start_paused = true)]
async fn a_hash_join_filters_the_scan_of_its_probe_input() {
    let (_, mut client, _) = numbers(3_000).await;
    let setup = "create table f as select k, nullif(k % 100, 3)::bigint - 1 as d, s from t;
        create table d (d bigint); insert into d values (-1), (0), (5), (5), (null)";
    ok(&mut client, setup).await;
    ok(&mut client, "analyze").await;
    let [rows, _, bytes] = counters(&mut client, "select s from f join d using (d)").await;
    assert!(rows > 2_800 && bytes < 20_000, "{rows} rows, {bytes} bytes");
    // A group that lacks rows would divide by zero.
    let groups = "(select d, 1 / (count(*) / 30) as n from f group by d) g";
    let query = format!("select sum(n) from {groups} join d using (d)");
    assert_eq!(ok(&mut client, &query).await[0], "4");
    ok(&mut client, "delete from f where k > 300").await;
    ok(&mut client, "insert into d values (-9223372036854775808), (9223372036854775807)").await;
    for query in [
        "select * from f join d using (d)",
        "select * from f left join d using (d)",
        "select * from d left join f using (d)",
        "select * from d where not exists (select from f where f.d = d.d)",
        "select * from f full join d a on a.d = f.k join d b on b.d = f.d",
        "select * from (select * from f limit 150) f join d using (d)",
        "select * from (select d, sum(k) from f group by rollup (d)) f join d using (d)",
    ] {
        check(&mut client, query).await;
    }
}

#[tokio::test(start_paused = true)]
async fn correlated_subqueries_share_their_requests() {
    let (cluster, mut client, _) = numbers(70).await;
    // Parent 1 has too many children to be prefetched, and parents above 60 have none.
    let setup = "create table c (id int primary key, parent int, n int); create index on c (parent);
        insert into c select g, greatest(1, (g - 60) / 2), g * 7 % 11 from generate_series(1, 181) g";
    ok(&mut client, setup).await;
    ok(&mut client, "begin; delete from c where id = 100; insert into c values (0, 65, 3)").await;
    for query in [
        "select (select n from c where KEY = nullif(k, 9) order by n desc limit 1) from t",
        "select a from t, lateral (select array_agg(n order by id) a from c where KEY = k) x",
    ] {
        let expected = ok(&mut client, &query.replace("KEY", "parent + 0")).await;
        let before = cluster.sent().len();
        assert_eq!(ok(&mut client, &query.replace("KEY", "parent")).await, expected);
        let requests = cluster.sent().len() - before;
        assert!(requests < 35, "{query}: {requests} requests");
    }
}

#[tokio::test(start_paused = true)]
async fn top_n_and_distinct_send_few_rows_and_keep_their_results() {
    let (_, mut client, _) = numbers(4_000).await;
    for query in ["select * from t order by s desc limit 3", "select distinct v from t"] {
        let [rows, _, bytes] = counters(&mut client, query).await;
        assert!(rows > 3_000 && bytes < 6_000, "{query}: {rows} rows, {bytes} bytes");
    }
    ok(&mut client, "delete from t where k > 200; update t set v = null where k % 31 = 0").await;
    for query in [
        "select k from t order by v limit 9",
        "select k from t order by v desc, s limit 4 offset 5",
        "select k from t order by v nulls first fetch first 2 rows with ties",
        "select k from t where k::text like '%7' order by -k limit 2",
        "select k from t order by 1 / (k - 150) limit 1",
        "select 1 / (k - 150) from t order by v limit 1",
        "select distinct v from t",
        "select distinct on (v % 2) k, s from t",
    ] {
        check(&mut client, query).await;
    }
}

#[tokio::test(start_paused = true)]
async fn joins_with_a_small_side_are_aggregated_at_the_leaseholder() {
    let (_, mut client, _) = numbers(3_000).await;
    let setup = "create table d (v bigint, name text, weight numeric);
        insert into d values (0, 'zero', 1.5), (1, 'one', null), (1, 'uno', 2), (null, 'none', 3),
            (5, null, 0), (9, 'nine', 1);
        create table e (name text, kind int); insert into e values ('one', 1), ('zero', 2)";
    ok(&mut client, setup).await;
    ok(&mut client, "analyze").await;
    let star =
        "select kind, count(*), max(s) from t join d using (v) join e using (name) group by 1";
    let outer = "select name, sum(k * weight), max(s) from t left join d using (v) group by 1";
    for query in [star, outer] {
        let [rows, _, bytes] = counters(&mut client, query).await;
        assert!(rows > 2_800 && bytes < 5_000, "{query}: {rows} rows, {bytes} bytes");
    }
    ok(&mut client, "delete from t where k > 90; update t set v = null where k % 11 = 0").await;
    for query in [
        star,
        outer,
        "select count(*) from t join d using (v)",
        "select t.v, count(name), min(k) from t left join d on t.v = d.v and k > 40 * weight group by 1",
        "select v, count(*) from t where exists (select from d where d.v = t.v) group by 1",
        "select v, count(*) from t where exists (select from d where d.v = t.v and weight < k % 3) group by 1",
        "select v, count(*) from t where not exists (select from d where d.v = t.v) group by 1",
        "select count(*) from t where v not in (select v from d)",
        "select name, count(*) from t join d on d.v = k % 10 and length(name) = t.v group by 1",
        "select count(*), count(k) from t full join d using (v)",
        "select sum(k / weight) from t join d using (v) where k > 50",
        "select count(*) from t join d on t.v = d.v and 1 / (k - 70 + d.v) < 9",
        "select (select count(*) from t join d using (v) where k > 30 * kind) from e",
    ] {
        check(&mut client, query).await;
    }
}

/// Reports each range on its own one of `nodes` nodes, and delays the requests of processed scans.
struct Spread {
    cluster: Arc<LocalCluster>,
    nodes: u64,
    /// The scan requests in flight, and the most that there were.
    load: Arc<Mutex<(usize, usize)>>,
}

type Sent<T> = BoxFuture<'static, Result<T, SendError>>;

impl Routing<BatchProtocol> for Spread {
    fn lookup(&self, key: Bytes, _: Duration) -> Sent<RangeDescriptor> {
        let mut range = self.cluster.range_of(&key);
        range.replicas[0].node_id = 1 + range.range_id % self.nodes;
        Box::pin(async { Ok(range) })
    }

    fn send(
        &self,
        range: RangeDescriptor,
        batch: Arc<BatchRequest>,
        repeatable: bool,
        deadline: Duration,
    ) -> Sent<(BatchResponse, NodeId)> {
        let (cluster, load) = (self.cluster.clone(), self.load.clone());
        Box::pin(async move {
            if matches!(batch.requests[0].kind, Some(RequestKind::ProcessScan(_))) {
                load.lock()
                    .map(|mut it| *it = (it.0 + 1, it.1.max(it.0 + 1)))
                    .expect("lock poisoned");
                pause(10).await;
                load.lock().expect("lock poisoned").0 -= 1;
            }
            Routing::send(&*cluster, range, batch, repeatable, deadline).await
        })
    }

    fn split(&self, key: Bytes) -> Sent<()> {
        Routing::split(&*self.cluster, key)
    }

    fn status(&self, key: Bytes) -> Sent<RangeStatus> {
        Routing::status(&*self.cluster, key)
    }
}

#[tokio::test(start_paused = true)]
async fn a_scan_reads_more_ranges_at_once_in_a_larger_cluster() {
    let (cluster, mut client, _) = numbers(200).await;
    let bounds: Vec<_> = (1..50).map(|range| format!("({})", 4 * range)).collect();
    ok(&mut client, &format!("alter table t split at values {}", bounds.join(", "))).await;
    for (nodes, window) in [(3, 4), (12, 16)] {
        let load = Arc::<Mutex<(usize, usize)>>::default();
        let routing = Arc::new(Spread { cluster: cluster.clone(), nodes, load: load.clone() });
        let db = Db::new(cluster.env.clone(), routing, Config::default());
        let mut client = session(&engine_over(db, &cluster.env));
        ok(&mut client, "set scan_pushdown = always").await;
        assert_eq!(ok(&mut client, "select sum(k) from t").await[0], "20100");
        assert_eq!(load.lock().unwrap().1, window, "{nodes} nodes");
    }
}

#[tokio::test(start_paused = true)]
async fn aggregates_over_a_hash_sharded_key_are_pushed_down() {
    let (_, mut client, _) = numbers(4_000).await;
    ok(&mut client, "create table h (k int primary key using hash, v int)").await;
    ok(&mut client, "insert into h select k, v from t").await;
    let [pushed, ..] = counters(&mut client, "select sum(v) from h").await;
    assert!(pushed > 3_000, "{pushed}");
    for query in [
        "select sum(v), count(*) from TABLE",
        "select v, min(k) from TABLE where k between 100 and 300 group by v order by v",
        "select sum(k) from (select k from TABLE order by k limit 50) s",
        "select array_agg(k) from (select k from TABLE where k < 50 order by k) s",
    ] {
        let plain = ok(&mut client, &query.replace("TABLE", "t")).await;
        assert_eq!(ok(&mut client, &query.replace("TABLE", "h")).await, plain, "{query}");
    }
}
