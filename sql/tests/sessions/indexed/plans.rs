//! Plans by the keys that they read. Each must also return the rows of an unoptimized plan.

use sql::session::Session;
use txn_testing::LocalCluster;

use super::partial::keys_read;
use crate::support::{engine, first, ok, pause, rows, session, state};

const BLOG: &str = "
    create table author (id int primary key, name varchar(9) not null);
    create table post (id int primary key, author int, at int not null, state text, doc jsonb);
    create index by_author on post (author, at); create index by_at on post (at);
    create index by_state on post (state); create index on post ((doc ->> 'k'));
    insert into author select g, 'n' || g from generate_series(0, 19) g;
    insert into post select g, g % 200, g / 3, case when g > 997 then 'new' else 'done' end,
        jsonb_build_object('k', g) from generate_series(1, 1000) g";

const LOG: &str = "
    create table log (id int primary key, at int, n int) partition by range (id);
    do $$ begin for i in 0..9 loop
        execute format('create table log%s partition of log for values from (%s) to (%s)', i, i * 50, i * 50 + 50);
    end loop; end $$;
    create index on log (at);
    insert into log select g, nullif(g * 7 % 500, 3), 0 from generate_series(0, 499) g";

const TASKS: &str = "
    create type stage as enum ('new', 'done');
    create table task (id int primary key, org int, a int, b int, due int, name varchar(9),
        stage stage, tags int[]);
    insert into task select g, g % 2, g, 601 - g, case when g % 100 > 0 then g / 2 end, 'n' || g,
        'new', array[g] from generate_series(1, 600) g;
    create index on task (org, a); create index on task (org, b); create index on task (due);
    create index on task (upper(name)); create index on task using gin (tags);
    create index on task (a) where not (b <> 7 and b <> 8)";

struct Pair {
    optimized: Session,
    plain: Session,
}

/// A query, and its rows with spaces between them.
struct Case<'a> {
    max_keys_read: u64,
    query: &'a str,
    expected: &'a str,
}

impl Pair {
    async fn new(setup: &str) -> Pair {
        let engine = engine(&LocalCluster::new());
        let mut pair = Pair { optimized: session(&engine), plain: session(&engine) };
        ok(&mut pair.plain, "set debug_plan_without = rules").await;
        ok(&mut pair.optimized, setup).await;
        ok(&mut pair.optimized, "analyze").await;
        pair
    }

    async fn same(&mut self, text: &str) {
        assert_eq!(ok(&mut self.optimized, text).await, ok(&mut self.plain, text).await, "{text}");
    }

    /// For statements whose unoptimized plans take too long.
    async fn find_within(&mut self, cases: &[Case<'_>]) {
        for Case { max_keys_read, query, expected } in cases {
            assert_eq!(rows(&mut self.optimized, query).await.join(" "), *expected, "{query}");
            let plan = ok(&mut self.optimized, &format!("explain analyze {query}")).await;
            assert!(keys_read(&plan) <= *max_keys_read, "{query}: {plan:#?}");
        }
    }

    /// Runs `waiter` in a block while another block makes a `change`, which commits meanwhile.
    async fn race(&mut self, level: &str, change: &str, waiter: &str) -> Vec<String> {
        let Pair { optimized, plain } = self;
        ok(plain, "reset all").await;
        ok(plain, &format!("begin; {change}")).await;
        ok(optimized, &format!("begin isolation level {level}")).await;
        ok(optimized, "select from author where id = 0").await;
        let commit = async {
            pause(200).await;
            ok(plain, "commit").await
        };
        let (found, _) = tokio::join!(rows(optimized, waiter), commit);
        ok(optimized, "rollback").await;
        found
    }

    async fn plan(&mut self, query: &str) -> String {
        ok(&mut self.optimized, &format!("explain {query}")).await.join("\n")
    }

    async fn read_at_most(&mut self, cases: &[(u64, &str)]) {
        let mut failures = Vec::new();
        for (most, query) in cases {
            self.same(query).await;
            let plan = ok(&mut self.optimized, &format!("explain analyze {query}")).await;
            failures.extend((keys_read(&plan) > *most).then_some((query, plan)));
        }
        assert!(failures.is_empty(), "{failures:#?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_page_looks_up_its_aggregates_and_more_rows_join_them() {
    let mut pair = Pair::new(
        "create table stock (id int primary key, amount int not null);
        create table sale (item int, day int, amount int not null, primary key (item, day));
        insert into stock select g, g % 7 from generate_series(1, 450) g;
        insert into sale select g / 2, g % 2, g % 3 from generate_series(1, 20000) g",
    )
    .await;
    let all = "select count(*) from stock s \
        where amount > (select sum(amount) from sale where item = s.id)";
    pair.find_within(&[Case {
        max_keys_read: 400,
        query: &format!("{all} and id <= 100"),
        expected: "57",
    }])
    .await;
    assert_eq!(rows(&mut pair.optimized, all).await, ["257"]);
    let plan = ok(&mut pair.optimized, &format!("explain analyze {all}")).await;
    let words = plan.iter().flat_map(|line| line.split(' '));
    let requests = words.filter_map(|word| word.strip_prefix("requests=")?.parse::<u64>().ok());
    assert!((2..50).contains(&requests.sum::<u64>()), "{plan:#?}");
}

#[tokio::test(start_paused = true)]
async fn a_prepared_range_scans_the_table_if_its_fetches_would_cost_more() {
    let mut pair = Pair::new(
        "create table event (id int primary key, at int not null, n int not null);
        insert into event select g, g * 7919 % 20000, g % 3 from generate_series(0, 19999) g;
        create index on event (at);
        prepare total (int, int) as select count(n) from event where at >= $1 and at < $2",
    )
    .await;
    for (end, method) in [(100, "Index Scan"), (3_000, "Seq Scan"), (200, "Index Scan")] {
        let query = format!("execute total(0, {end})");
        assert_eq!(rows(&mut pair.optimized, &query).await, [end.to_string()]);
        let plan = pair.plan(&query).await;
        assert!(plan.contains(method), "{plan}");
    }
}

/// Such reads take many keys at once, in any order, repeated, absent or among the transaction's writes.
#[tokio::test(start_paused = true)]
async fn long_fetches_and_lookups_find_their_rows() {
    let mut pair = Pair::new(
        "create table item (id int primary key, at int not null, parent int not null);
        insert into item select g, g * 7 % 1500, g * 11 % 1000 * 2 from generate_series(0, 1499) g;
        create index on item (at);
        set enable_seqscan = off; set enable_hashjoin = off; set enable_mergejoin = off",
    )
    .await;
    let cases = [
        "select string_agg(id || ':' || parent, ',' order by at) from item where at > 100",
        "select count(p.at), sum(c.id * p.at) from item c left join item p on p.id = c.parent",
    ];
    assert!(pair.plan(cases[0]).await.contains("Index Scan using item_at_idx"));
    assert!(pair.plan(cases[1]).await.contains("Lookups: batched"));
    let change = "update item set parent = 4 where id % 97 = 0; delete from item where id % 89 = 0";
    let mut results = Vec::new();
    for query in cases {
        pair.same(query).await;
    }
    ok(&mut pair.optimized, &format!("begin; {change}")).await;
    for query in cases {
        results.push(ok(&mut pair.optimized, query).await);
    }
    ok(&mut pair.optimized, "commit").await;
    for (query, result) in cases.iter().zip(results) {
        assert_eq!(result, ok(&mut pair.plain, query).await, "{query}");
    }
}

/// The transformations of PostgreSQL's planner that no other test of this file covers.
#[tokio::test(start_paused = true)]
async fn views_functions_and_implied_conditions_reach_indexes() {
    let mut pair = Pair::new(BLOG).await;
    let functions = "create function next(int) returns int immutable language sql as 'select $1 + 1';
        create function is_by(post, int) returns bool stable language sql as 'select $1.author = $2';
        create function posts() returns setof post stable language sql as 'select * from post'";
    ok(&mut pair.optimized, functions).await;
    let cases = [
        // Constant folding, and inlining of SQL functions and WITH queries.
        (2, "select at from post where id = next(2 * 3)"),
        (10, "select id from post where is_by(post, 5) order by 1"),
        (2, "select at from posts() where id = 5"),
        (2, "with p as (select * from post) select at from p where id = 5"),
        (
            4,
            "with p as not materialized (table post) select a.at, b.at from p a, p b where a.id = 5 and b.id = 6",
        ),
        // Conditions below grouping and set operations.
        (10, "select author, count(*) from post group by 1 having author = 5"),
        (10, "select * from (select author, max(at) from post group by 1) x where author = 5"),
        (10, "select * from (select distinct author from post) x where author = 5"),
        (4, "select * from (select id from post union select id from author) x where id = 5"),
        // Equivalence classes, and the reduction of outer joins.
        (4, "select p.at, q.at from post p join post q on q.id = p.id where p.id = 5"),
        (
            12,
            "select x.n from author a left join (select author, count(*) n from post group by 1) x on x.author = a.id where a.id = 5",
        ),
        (4, "select p.id from post p left join post q on q.id = p.id where q.id = 5"),
        (4, "select p.id from post p full join post q on q.id = p.id where p.id = 5"),
        // Semi and anti joins.
        (12, "select id from post where author in (select id from author where id = 5) order by 1"),
        (60, "select id from author a where not exists (select from post p where p.id = a.id)"),
        (60, "select a.id from author a left join post p on p.id = a.id where p.id is null"),
        // MIN and MAX, row comparisons, NULL tests and ORs.
        (4, "select min(at), max(at) from post"),
        (4, "select author, at from post where (author, at) > (5, 100) order by 1, 2 limit 3"),
        (1, "select id from post where at is null"),
        (10, "select id from post where at = 7 or state = 'new' and id > 0 order by 1"),
    ];
    pair.read_at_most(&cases).await;
}

#[tokio::test(start_paused = true)]
async fn a_limit_stops_windows_sorts_and_groups() {
    let cases = [
        (
            5,
            "select * from (select id, row_number() over (order by id) r from post) x where r between 3 and 5",
        ),
        (
            0,
            "select * from (select id, row_number() over (order by id) r from post) x where r < -1",
        ),
        (50, "select * from (select at, rank() over (order by at) r from post) x where r <= 4"),
        (
            50,
            "select * from (select at, dense_rank() over (order by at desc) r from post) x where 4 > r",
        ),
        (
            50,
            "select id, lead(id, 2) over w, sum(id) over w from post window w as (order by id) order by id limit 15",
        ),
        (
            50,
            "select author, count(*) over (partition by author) from post order by author limit 7",
        ),
        (
            1000,
            "select * from (select row_number() over w r, ntile(9) over w from post window w as (order by id)) x where r < 4",
        ),
        (50, "select id from post order by at, id desc limit 20"),
        (50, "select author, sum(at) from post group by author order by author desc limit 5"),
        (50, "select distinct at from post order by at limit 7"),
        (50, "select distinct on (author) author, at from post order by author, at desc limit 5"),
        (50, "select * from (select at, count(*) over (order by at) r from post) x where r <= 6"),
        (
            120,
            "select at from (select at, rank() over (partition by author order by at desc) r from post) x where r = 1 limit 3",
        ),
        (20, "select id from author where id = 5 and exists (select from post where id % 2 = 0)"),
        (1, "select author, max(at) from post where author = 5 group by author"),
        (5, "select id, 1 k from post order by k, id limit 5"),
        (
            20,
            "select * from (select id from post union all select id from author) x order by id limit 7 offset 3",
        ),
    ];
    Pair::new(BLOG).await.read_at_most(&cases).await;
}

#[tokio::test(start_paused = true)]
async fn unused_joins_disappear_and_conditions_reach_indexes() {
    let cases = [
        (
            20,
            "select count(*) from author a left join (select author, max(at) from post group by 1) x on x.author = a.id",
        ),
        (
            20,
            "select sum(a.id) from author a left join post p using (id) left join post q on q.id = p.at",
        ),
        (1020, "select count(*) from author a left join post p on p.author = a.id"),
        (
            10,
            "select id from (select distinct on (author) * from post order by author, at desc) x where author = 5",
        ),
        (10, "select * from (select id from author intersect select at from post) x where id = 5"),
        (5, "select id from post where not (id > 5 or at > 0)"),
        (5, "select id from post where 'c' in ('a', 'b') or id = 5"),
        (
            10,
            "select p.id from post p, lateral (select * from author a where a.id = p.author) a where a.id = 5 order by 1",
        ),
        (10, "select id from post, lateral (values (author)) x (a) where a = 5 order by 1"),
        (
            10,
            "select id from post, (select null::int a, 5 b) v where (a is null or id = a) and (b is null or at = b) order by 1",
        ),
        (1, "with x as (select * from post) select (select at from x where id = 5)"),
    ];
    let mut pair = Pair::new(BLOG).await;
    pair.read_at_most(&cases).await;
    let guarded = "select count(*) from post, lateral (select 9 / at n) x where n > 8 and at <> 0";
    assert_eq!(first(&mut pair.optimized, guarded).await, "3");
}

#[tokio::test(start_paused = true)]
async fn plans_follow_parameter_values() {
    let mut pair = Pair::new(BLOG).await;
    pair.same(
        "prepare optional (int) as select id from post where $1 is null or author = $1 order by at desc, id desc limit 3;
         prepare defaulted (int) as select count(*) from post where author = coalesce($1, author);
         prepare skewed (text) as select id from post where state = $1 and at > 300 order by id;
         prepare prefixed (text) as select id from post where state like $1 order by id limit 1;
         prepare keyed (text, text) as select id from post where doc ->> $1 = $2",
    )
    .await;
    let cases = [
        (10, "execute optional (5)"),
        (10, "execute optional (null)"),
        (10, "execute optional (6)"),
        (5, "execute defaulted (5)"),
        (1000, "execute defaulted (null)"),
        (6, "execute skewed ('new')"),
        (200, "execute skewed ('done')"),
        (6, "execute prefixed ('ne%')"),
        (1000, "execute prefixed ('%e%')"),
        (2, "execute keyed ('k', '7')"),
        (1000, "execute keyed ('other', '7')"),
    ];
    pair.read_at_most(&cases).await;
    let function = "create function posts (a int) returns int language plpgsql as
        'begin return (select count(*) from post where a is null or author = a); end'";
    ok(&mut pair.optimized, function).await;
    pair.read_at_most(&[(1010, "select posts(null)"), (20, "select posts(5), posts(6)")]).await;
    pair.same("set plan_cache_mode = force_generic_plan").await;
    assert!(pair.plan("execute optional (5)").await.contains("$1 IS NULL"));
    pair.same("set plan_cache_mode = force_custom_plan").await;
    assert!(pair.plan("execute optional (5)").await.contains("author = 5"));
    pair.read_at_most(&cases[..3]).await;
}

#[tokio::test(start_paused = true)]
async fn partitions_are_read_in_order() {
    let cases = [
        (10, "select * from log order by id desc limit 10"),
        (15, "select * from log where id > 45 order by id limit 10"),
        (50, "select at from log order by at desc limit 5"),
        (500, "select at from log where id % 2 = 0 order by at limit 240"),
        (11, "select max(id), min(at) from log"),
    ];
    Pair::new(LOG).await.read_at_most(&cases).await;
}

#[tokio::test(start_paused = true)]
async fn a_page_of_partitions_starts_at_the_value_of_a_subquery() {
    let cases = [
        Case {
            max_keys_read: 10,
            query: "select id from log where id < (select id from log where id = 302) order by id desc limit 5",
            expected: "301 300 299 298 297",
        },
        Case {
            max_keys_read: 60,
            query: "select at from log where at > (select at from log where id = 9) order by at limit 5",
            expected: "64 65 66 67 68",
        },
        Case {
            max_keys_read: 5,
            query: "select max(id) from log where id < (select max(id) from log)",
            expected: "498",
        },
        Case {
            max_keys_read: 1,
            query: "select id from log where id > (select id from log where id = -1) order by id limit 5",
            expected: "",
        },
        Case {
            max_keys_read: 10,
            query: "select id from log where id > (select id from log3 where id = 160) + 9 order by id limit 5",
            expected: "170 171 172 173 174",
        },
        Case {
            max_keys_read: 100,
            query: "select id from log where (at, id) > (select at, id from log0 where id = 9) order by at, id limit 5",
            expected: "152 295 438 81 224",
        },
        Case {
            max_keys_read: 20,
            query: "select (select id + k from log where id > (select min(id) from log3) order by id limit 1) from generate_series(1, 2) k",
            expected: "152 153",
        },
        Case {
            max_keys_read: 50,
            query: "select id from log where n = 0 or at > (select id from log0) order by id limit 1",
            expected: "0",
        },
    ];
    Pair::new(LOG).await.find_within(&cases).await;
}

#[tokio::test(start_paused = true)]
async fn plans_for_one_partition_follow_schema_changes() {
    let Pair { optimized: mut one, plain: mut other } = Pair::new(LOG).await;
    let prepare = "prepare get (int) as select sum(n) from log where id = $1;
        prepare bump (int) as update log set n = n + 1 where id = $1;
        prepare put (int) as insert into log values ($1, 0, 7);
        create function bump (k int) returns int language plpgsql as
            'begin update log set n = n + 1 where id = k; return (select n from log where id = k); end'";
    ok(&mut one, prepare).await;
    for round in ["1", "2", "3"] {
        assert_eq!(first(&mut one, "select bump(171)").await, round);
        for id in [5, 170] {
            assert_eq!(first(&mut one, &format!("execute bump ({id})")).await, "UPDATE 1");
            assert_eq!(first(&mut one, &format!("execute get ({id})")).await, round);
            assert_eq!(first(&mut one, &format!("select n from log where id = {id}")).await, round);
        }
    }
    assert_eq!(first(&mut one, "execute bump (500)").await, "UPDATE 0");
    assert_eq!(state(&mut one, "execute put (500)").await, "23514");
    ok(&mut other, "alter table log3 add check (n < 4)").await;
    assert_eq!(state(&mut one, "execute bump (170)").await, "23514");
    assert_eq!(state(&mut one, "select bump(171)").await, "23514");
    ok(&mut other, "truncate log0").await;
    assert_eq!(first(&mut one, "select n from log where id = 6").await, "SELECT 0");
    ok(&mut other, "create table log10 partition of log default").await;
    ok(&mut one, "execute put (500); execute bump (500)").await;
    assert_eq!(first(&mut one, "execute get (500)").await, "8");
}

#[tokio::test(start_paused = true)]
async fn settings_steer_plans_but_fail_no_statement() {
    let mut pair = Pair::new(BLOG).await;
    let join = "select count(*) from author a join post p on p.author = a.id where a.name = 'n5'";
    for (settings, expected) in [
        ("enable_nestloop = off", "Hash Join"),
        ("enable_hashjoin = off", "Nested Loop"),
        ("enable_indexscan = off; set enable_bitmapscan = off", "Seq Scan on post"),
    ] {
        ok(&mut pair.optimized, &format!("reset all; set {settings}")).await;
        let plan = pair.plan(join).await;
        assert!(plan.contains(expected), "{settings}: {plan}");
        pair.same(join).await;
        assert_eq!(
            first(&mut pair.optimized, "select at from post where 9 / at = 3 and id = 9").await,
            "3"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_hint_steers_a_prepared_statement_and_the_history_shows_it() {
    let engine = engine(&LocalCluster::new());
    let (mut one, mut admin) = (session(&engine).with_connection_id(1), session(&engine));
    let query = "select id from t where a = 1 and b > 1";
    let setup = "create table t (id int primary key, a int, b int); insert into t values (7, 1, 2);
        create index by_a on t (a); create index by_b on t (b)";
    ok(&mut admin, setup).await;
    ok(&mut admin, "create extension pg_stat_statements").await;
    ok(&mut one, &format!("prepare p as {query}")).await;
    ok(&mut one, "execute p").await;
    let id =
        first(&mut admin, "select queryid from pg_stat_statements where query like 'select id%'")
            .await;
    for bad in ["index=by_b", "1: enable_magic=off", "1: index="] {
        assert_eq!(state(&mut admin, &format!("set plan_hints = '{bad}'")).await, "22023");
    }
    let hints = format!("{id}: index=by_b, index=gone; elsewhere/{id}: no_index=by_b");
    ok(&mut admin, &format!("set cluster setting plan_hints = '{hints}'")).await;
    pause(61_000).await;
    assert_eq!(first(&mut one, "execute p").await, "7");
    let plan = ok(&mut one, &format!("explain (costs off) {query}")).await.join("\n");
    assert!(plan.contains("using by_b") && plan.contains("Not Applied: index=gone\n"), "{plan}");
    let found = engine.monitor.statement_history(id.parse().unwrap()).await.items.remove(0);
    let history = found.history.unwrap();
    assert_eq!(history.minutes.iter().map(|it| it.calls).collect::<Vec<_>>(), [1, 1]);
    assert!(history.plans[0].outline.contains("by_b") && history.plans[1].outline.contains("by_a"));
    assert_eq!(found.plan_changed, history.plans[0].first);
}

#[tokio::test(start_paused = true)]
async fn one_wanted_row_needs_only_a_small_page() {
    let mut pair = Pair::new(BLOG).await;
    let prepare = "prepare page as select state from post order by id limit $1;
        prepare near as select id from post where id::bigint between $1 and $1 + 1";
    pair.same(prepare).await;
    pair.same("execute near(5)").await;
    pair.read_at_most(&[
        (4, "execute page(1)"),
        (8, "select p.id from post p join post q on q.id = p.author order by p.id limit 1"),
        (8, "select exists (select from post where id > 20 and doc is not null)"),
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn negations_lists_and_contradictions_read_few_rows() {
    let mut pair = Pair::new(BLOG).await;
    pair.same("prepare twice as select count(*) from post where author = $1 and author = $2").await;
    let cases = [
        (0, "select id from post where state = 'done' and state = 'new'"),
        (
            0,
            "select id from post where author = 3 and (author, state) in ((1, 'new'), (2, 'done'))",
        ),
        (0, "execute twice(3, 4)"),
        (
            20,
            "select id from (select * from post where id = 5) p where state = 'done' and exists (select from post q where q.state = p.state)",
        ),
        (0, "execute twice(3, null)"),
        (10, "execute twice(3, 3)"),
        (2, "select id from post where not (id <> 5 and id <> 6)"),
        (2, "select id from post where not (id not in (5, 6))"),
        (5, "select id from post where not (id > 5 or state = 'x' and at = 1)"),
        (5, "select id from post where (id > 5) = false"),
        (0, "select id from post where author is not distinct from null"),
        (6, "select id from post where state::varchar = 'new' order by id + 0"),
        (20, "select id from post where 7 in (author, at) order by id"),
        (
            20,
            "select id from post where author = 1 or doc is not null and (at = 3 or id = 9) order by id",
        ),
        (2, "select id, name, at from author full join post using (id) where id = 5"),
        (
            4,
            "select id, name, at from author full join post using (id) where id in (0, 50) order by 1",
        ),
        (
            1020,
            "select id from author a full join post using (id) where id = 50 or a.id = 0 order by 1",
        ),
    ];
    pair.read_at_most(&cases).await;
}

#[tokio::test(start_paused = true)]
async fn subqueries_and_lateral_items_reach_indexes() {
    let mut pair = Pair::new(BLOG).await;
    let cases = [
        (
            6,
            "select id from post where id >= (select id from post where id = 900) order by id limit 5",
        ),
        (3, "select max(id) from post where id < (select max(id) from post)"),
        (
            40,
            "select id from post p where exists (select from author a where a.id < 4 and p.id <= a.id and p.id > 0) order by 1",
        ),
        (
            30,
            "select p.id from post p left join author a on a.id = p.author where p.id = 5 and a.name = 'x' or p.id = 6",
        ),
        (
            30,
            "select p.at from (select id from author where id = 2) a left join post p on p.id = (select a.id + 1)",
        ),
        (
            30,
            "select p.id from post p join author a on a.id = p.author and p.id in (select id from author where id < 3) order by 1",
        ),
        (
            10,
            "select id from post p where at % 9 = 0 and exists (select from author a where a.id = p.id and a.id < 3 group by a.id) order by 1",
        ),
        (
            3,
            "select id from author a, lateral (select count(*) from post where author = a.id) x order by id limit 3",
        ),
        (
            40,
            "select p.id from (select * from post where at % 9 = 1) p, lateral (select name from author a where a.id = p.author and lower(name) = 'n3') x order by 1",
        ),
        (
            70,
            "select sum(p.at - x) from (select id from author where id < 2) a, post p, lateral (values (a.id), (7)) v (x) where p.id = x",
        ),
        (
            70,
            "select sum(p.at - x) from post p, (select id from author where id < 2) a, lateral (values (a.id), (7)) v (x) where p.id = x",
        ),
        (
            70,
            "select sum(p.at - x) from (select id from author where id < 2) a, lateral (values (a.id), (7)) v (x) join post p on p.id = x",
        ),
    ];
    pair.read_at_most(&cases).await;
}

#[tokio::test(start_paused = true)]
async fn nested_lateral_subqueries_select_the_outer_rows() {
    let cases = [
        Case { max_keys_read: 60, query: "select p.id, x.j ->> 'at' from post p join lateral (select a.name, row_to_json(q.*) j from author a
            left join lateral (select at from post where id = a.id) q on true
            where a.name = 'n5' and a.id = p.author) x on true order by 1", expected: "5,1 205,1 405,1 605,1 805,1" },
        Case { max_keys_read: 60, query: "select p.id, x.at from post p, lateral (select y.at from author a,
            lateral (select at from post q where q.author = a.id and q.id = 205) y
            where a.id = p.author) x order by 1", expected: "5,68 205,68 405,68 605,68 805,68" },
        Case { max_keys_read: 60, query: "select p.id, x.n from post p, lateral (select y.n from author a,
            lateral (select count(*) n from post q where q.author = a.id) y
            where a.id = p.author and a.name = 'n5') x order by 1", expected: "5,5 205,5 405,5 605,5 805,5" },
        // No post has the ID 0, so nothing is divided by zero.
        Case { max_keys_read: 60, query: "select p.id, n from post p, lateral (select 6 / a.id n from author a
            where a.id = p.id and a.id < 4) x where n > 2 order by 1", expected: "1,6 2,3" },
    ];
    Pair::new(BLOG).await.find_within(&cases).await;
}

#[tokio::test(start_paused = true)]
async fn expressions_null_orders_and_unions_use_their_indexes() {
    let mut pair = Pair::new(TASKS).await;
    let later = "create function later(task) returns setof task stable language sql
        as 'select * from task where id > $1.id'";
    ok(&mut pair.optimized, later).await;
    let cases = [
        (2, "select max(upper(name)) from task"),
        (2, "select min(upper(n)) from (select id, name n from task) x"),
        (2, "select id from task where upper(name::text) = 'N5'"),
        (4, "select id from (values ('N1'), ('x')) v (n) join task on upper(name) = n"),
        (
            2,
            "select u.id from (select * from task where id = 5) t join task u on u.stage = t.stage and u.id = t.b",
        ),
        (5, "select due from task order by due desc nulls last limit 5"),
        (20, "select id from task order by due nulls first, id limit 9"),
        (60, "select id from task order by due desc nulls last, b limit 5"),
        (1200, "select due from task order by due desc nulls last limit 9 offset 590"),
        (4, "select id from task where org = 1 and (a = 5 or b = 6) order by id"),
        (20, "select id from task where tags @> '{4}' or due = 2 order by id"),
        (4, "select sum(id) from task where not (b <> 7 and b <> 8)"),
        (
            3,
            "select x.id from task t join (values (5)) v (id) using (id), lateral (select * from later(t) order by id limit 2) x",
        ),
    ];
    pair.read_at_most(&cases).await;
}

#[tokio::test(start_paused = true)]
async fn joins_on_arrays_ranges_and_records_use_indexes() {
    let mut pair = Pair::new(
        "create type point2 as (x int, y int);
        create table t (id int primary key, path int[] unique, tags text[], span int4range, at point2);
        insert into t select g, array[g, null], array['t' || g / 2], int4range(g, g + 2), (g, null)::point2
            from generate_series(1, 600) g;
        create index on t using gin (tags); create index on t (span)",
    ).await;
    let cases = [
        Case {
            max_keys_read: 5,
            query: "select b.id from t a join t b using (path) where a.id = 5",
            expected: "5",
        },
        Case {
            max_keys_read: 9,
            query: "select b.id from t a join t b using (tags) where a.id = 5 order by 1",
            expected: "4 5",
        },
        Case {
            max_keys_read: 5,
            query: "select b.id from t a left join t b using (span) where a.id = 5",
            expected: "5",
        },
        Case {
            max_keys_read: 5,
            query: "select b.id from t a join t b on b.at = a.at and b.id = a.path[1] where a.id = 5",
            expected: "5",
        },
        Case {
            max_keys_read: 9,
            query: "select id from t where path in (select path from t where id in (5, 6)) order by 1",
            expected: "5 6",
        },
    ];
    pair.find_within(&cases).await;
}

#[tokio::test(start_paused = true)]
async fn a_locking_page_starts_at_the_value_of_a_subquery() {
    let mut pair = Pair::new(BLOG).await;
    let page = "select id from post where at > (select at from post where id = 90) order by at, id limit 3 for update";
    let claim = format!("{page} skip locked");
    pair.find_within(&[
        Case { max_keys_read: 10, query: page, expected: "93 94 95" },
        Case { max_keys_read: 50, query: &claim, expected: "93 94 95" },
    ])
    .await;
    let change =
        "update post set at = 5 where id = 93; update post set at = 800 where id in (90, 94)";
    assert_eq!(pair.race("read committed", change, page).await, ["94", "95", "96"]);
}

#[tokio::test(start_paused = true)]
async fn a_limit_stops_joins_that_lock() {
    let mut pair = Pair::new(BLOG).await;
    let cases = [
        (
            80,
            "select p.id from post p join author a on a.id = p.author order by p.id limit 3 for update of p",
        ),
        (
            80,
            "select p.id from post p left join author a on a.id = p.author order by p.id desc limit 3 for update of p",
        ),
        (
            80,
            "select p.id from post p join author a on a.id = p.author order by p.id limit 3 for update",
        ),
    ];
    pair.read_at_most(&cases).await;
    pair.same("set default_transaction_isolation = 'read committed'").await;
    pair.read_at_most(&cases).await;
}

#[tokio::test(start_paused = true)]
async fn a_locking_page_sorts_only_the_ties_of_its_index() {
    let mut pair = Pair::new(BLOG).await;
    let page = "select id from post where state <> 'x' order by at, id desc limit 3 for update";
    let cases = [
        Case { max_keys_read: 80, query: page, expected: "2 1 5" },
        Case {
            max_keys_read: 80,
            query: "select id from post order by at desc, state, id limit 3 for update skip locked",
            expected: "999 1000 996",
        },
        Case {
            max_keys_read: 80,
            query: "select id from post order by at, -id limit 2 offset 2 for share nowait",
            expected: "5 4",
        },
        Case {
            max_keys_read: 160,
            query: "select p.id from post p left join author a on a.id = p.author order by p.at, a.name, p.id limit 3 for update of p",
            expected: "1 2 3",
        },
    ];
    pair.find_within(&cases).await;
    pair.same("set default_transaction_isolation = 'read committed'").await;
    pair.find_within(&cases).await;
    let change = "update post set state = 'x' where id = 2; update post set at = 900 where id = 1";
    assert_eq!(pair.race("read committed", change, page).await, ["1", "5", "4"]);
    // The cached plan would fail here, because it reads the index entry before it waits.
    let change = "update post set at = 900 where id = 5";
    assert_eq!(pair.race("serializable", change, page).await, ["4", "3", "8"]);
}

#[tokio::test(start_paused = true)]
async fn a_limit_stops_merges_that_lock_or_have_parameters() {
    let mut pair = Pair::new(LOG).await;
    pair.same("prepare page as select at from log order by at limit $1").await;
    let cases = [
        (30, "select id from log order by id desc limit 3 for update"),
        (30, "select id from log order by id limit 3 for update skip locked"),
        (40, "execute page(1)"),
        (100, "execute page(20)"),
    ];
    pair.read_at_most(&cases).await;
    pair.same("set default_transaction_isolation = 'read committed'").await;
    pair.read_at_most(&cases).await;
}

#[tokio::test(start_paused = true)]
async fn an_exists_with_an_inequality_finds_the_rows_to_lock_by_its_keys() {
    let mut pair = Pair::new(BLOG).await;
    // Five rows of the subquery have the same key, and several of them match one post.
    let test = "exists (select from post q where q.id in (5, 205, 405, 605, 805)
        and q.author = p.author and q.at + 1 < p.at)";
    let update = format!(
        "with w as (update post p set state = 'x' where {test} returning id) select * from w order by 1"
    );
    let lock = format!("select id from post p where {test} order by id for update");
    let count = format!("select count(*) from post p where {test}");
    let cases = [
        Case { max_keys_read: 60, query: &update, expected: "205 405 605 805" },
        Case { max_keys_read: 60, query: &lock, expected: "205 405 605 805" },
        Case { max_keys_read: 60, query: &count, expected: "4" },
    ];
    pair.find_within(&cases).await;
    pair.same("set default_transaction_isolation = 'read committed'").await;
    pair.find_within(&cases).await;
    let change = "update post set at = 0 where id = 205; update post set author = 6 where id = 405;
        update post set at = 900 where id = 605";
    assert_eq!(pair.race("read committed", change, &update).await, ["605", "805"]);
    let change = "update post set at = 0 where id = 605";
    // Post 405 now also selects the later posts of author 6.
    assert_eq!(pair.race("read committed", change, &lock).await, ["606", "805", "806"]);
    let delete = "delete from post p where exists
        (select from author a where a.name = 'n7' and a.id = p.author and a.id > p.at) returning id";
    assert_eq!(
        pair.race("serializable", "update post set at = 3 where id = 7", delete).await,
        ["7"]
    );
}

#[tokio::test(start_paused = true)]
async fn checks_exclude_inheritance_children() {
    let mut pair = Pair::new(
        "create table t (n int, s varchar(9));
        create table low (check (n >= 0 and n < 100), check (s in ('a', 'b'))) inherits (t);
        create table high (check (n >= 100)) inherits (t);
        insert into low select nullif(g, 9), 'a' from generate_series(0, 99) g;
        insert into high values (100, 'c');
        alter table high add check (n > 200) not valid",
    )
    .await;
    pair.same("prepare above as select * from t where n >= $1").await;
    let cases = [
        (1, "select * from t where n = 100"),
        (1, "select * from t where s = 'c'"),
        (1, "execute above(100)"),
        (101, "execute above(99)"),
        (101, "select * from t where n is null"),
        (101, "select * from t where n = 5 or s = 'c'"),
    ];
    pair.read_at_most(&cases).await;
    ok(&mut pair.optimized, "alter table low drop constraint low_n_check").await;
    ok(&mut pair.optimized, "insert into low values (500)").await;
    pair.same("execute above(100)").await;
    assert_eq!(state(&mut pair.optimized, "alter table t add check (n in (1, 2))").await, "23514");
}

#[tokio::test(start_paused = true)]
async fn a_foreign_key_check_holds_only_its_partition() {
    let Pair { optimized: mut one, plain: mut other } = Pair::new(LOG).await;
    ok(&mut one, "create table note (log int references log)").await;
    assert_eq!(state(&mut one, "insert into note values (500)").await, "23503");
    ok(&mut one, "begin; insert into note values (7)").await;
    ok(&mut other, "reset all; set lock_timeout = '5s'").await;
    ok(&mut other, "begin; lock table log5; commit").await;
    assert_eq!(state(&mut other, "delete from log where id = 7").await, "55P03");
}

#[tokio::test(start_paused = true)]
async fn the_history_shows_a_change_of_plan() {
    let engine = engine(&LocalCluster::new());
    let mut one = session(&engine).with_connection_id(1);
    ok(&mut one, "create table t (id int primary key, a int)").await;
    let query = "select id from t where a = 1";
    for text in [query, "create index on t (a)", query, query] {
        ok(&mut one, text).await;
        pause(61_000).await;
    }
    let all = engine.monitor.statements().await.items;
    let found = all.iter().find(|it| it.calls == 3).unwrap();
    let found = engine.monitor.statement_history(found.query_id).await.items.remove(0);
    assert_ne!(found.plan_changed, 0);
    assert_eq!(found.history.unwrap().plans.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_condition_on_a_computed_window_key_reaches_its_index() {
    let mut pair = Pair::new(TASKS).await;
    let by_name = "select * from (select id, upper(name) n, rank() over (partition by upper(name)
        order by id) from task) ranked where n = 'N7'";
    pair.read_at_most(&[(4, by_name)]).await;
    let others = "select * from (select a, count(*) over (partition by a / 10) from task) counted
        where a / 10 + a = 16";
    pair.same(others).await;
}
