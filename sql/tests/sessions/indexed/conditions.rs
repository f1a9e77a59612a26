//! Index conditions: each must use an index and return the rows of an unoptimized table scan.

use sql::session::Session;
use txn_testing::LocalCluster;

use crate::{engine, ok, session};

/// Two sessions over the same data, one of them without the optimizer.
struct Pair {
    optimized: Session,
    plain: Session,
}

impl Pair {
    async fn new(setup: &str) -> Pair {
        let engine = engine(&LocalCluster::new());
        let mut pair = Pair { optimized: session(&engine), plain: session(&engine) };
        pair.same("set timezone = 'America/New_York'").await;
        ok(&mut pair.plain, "set debug_plan_without = rules").await;
        ok(&mut pair.optimized, setup).await;
        pair
    }

    async fn same(&mut self, text: &str) {
        assert_eq!(ok(&mut self.optimized, text).await, ok(&mut self.plain, text).await, "{text}");
    }

    /// Also checks that every scan has spans. Returns the plan.
    async fn indexed(&mut self, query: &str) -> String {
        self.same(query).await;
        let plan = ok(&mut self.optimized, &format!("explain (costs off) {query}")).await;
        let count = |text: &str| plan.iter().filter(|line| line.contains(text)).count();
        let scans = count("Scan ") - count("Function Scan ");
        assert_eq!(count("Index Cond: "), scans, "{query}: {plan:#?}");
        plan.join("\n")
    }
}

async fn compare_across(key: &str, stored: &str, compared: &[(&str, &str)]) {
    let mut pair = Box::pin(Pair::new(&format!(
        "create table t (k {key}); create index on t (k desc);
         insert into t select unnest('{{{stored},null}}'::{key}[])"
    )))
    .await;
    for (ty, values) in compared {
        let all = format!("'{{{values},null}}'::{ty}[]");
        for op in ["=", "<", "<=", ">", ">="] {
            pair.indexed(&format!("select k from t where k {op} any({all}) order by k")).await;
            let rows = format!("array(select k from t where k {op} v order by k)");
            pair.indexed(&format!("select v, {rows} from unnest({all}) v")).await;
        }
        let list = format!("'{}'::{ty}", values.replace(',', &format!("'::{ty},'")));
        pair.indexed(&format!("select k from t where k in ({list}) order by k")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn numbers_of_other_types() {
    let wide = ("int8", "-9223372036854775808,-2147483649,-32768,1,1,32767,32768,4294967297");
    let fractions = "-Infinity,-1e30,-32768.5,-0.5,0,1,1.1,32767.5,1e300,Infinity,NaN";
    let others = [wide, ("numeric", fractions), ("float8", fractions)];
    compare_across("int2", "-32768,-1,0,1,2,32767", &others).await;
    compare_across("int4", "-2147483648,0,1,2,2147483647", &others).await;
    compare_across("int8", wide.1, &[("int2", "-32768,1,2"), ("numeric", fractions)]).await;
    compare_across("float4", "-Infinity,0,1,1.1,3.4028235e38,Infinity,NaN", &others[2..]).await;
    compare_across("float8", fractions, &[("float4", "0,1.1,NaN")]).await;
}

#[tokio::test(start_paused = true)]
async fn times_of_other_types_around_offset_changes() {
    let times = "-infinity,1999-12-31 12:00,2024-03-10,2024-03-10 01:59,2024-03-10 02:30,\
                 2024-03-10 03:10,2024-03-10 03:30,2024-11-03 00:59,2024-11-03 01:30-04,\
                 2024-11-03 01:10-05,2024-11-03 02:00,2024-11-04,infinity";
    let types = ["date", "timestamp", "timestamptz"];
    for key in types {
        let others = types.into_iter().filter(|ty| *ty != key).map(|ty| (ty, times));
        compare_across(key, times, &others.collect::<Vec<_>>()).await;
    }
}

const GRID: &str = "
    create table t (id int primary key, a int, b int, c int unique, f bool, r int[]);
    create index on t (a, b); create index on t (f); create index on t (r);
    insert into t select g, nullif(g / 6, 4), nullif(g % 6, 2), case when g % 7 > 0 then g end,
        nullif(g % 3, 2) = 1, array[g % 4, nullif(g % 3, 0)] from generate_series(0, 35) g";

#[tokio::test(start_paused = true)]
async fn rows_lists_and_disjunctions() {
    let mut pair = Pair::new(GRID).await;
    for condition in [
        "(a, b) > (2, 3)",
        "(a, b) <= (2, 5000000000)",
        "(a, b) >= (2, null)",
        "(a, b, id) > (2, 3, 14)",
        "(a, b) between (1, 3) and (3, 1)",
        "(a, b) > (1, 0) and (a, b) < (1, 5)",
        "(a, b) in ((1, 1), (3, 0), (1, 1), (5, null))",
        "id < 3 or id between 2 and 5 or id = 5 or id = 6 or id > 33",
        "id > 3 and id >= 3 and id > 1 and id <= 9 and id < 9",
        "a = 1 and id % 2 = 0 or a = 1 and id % 3 = 0",
        "a = 1 or a = 1 and id % 3 = 0",
        "a = 1 or c = 8 or id = 7 or id = 28 or c = 30",
        "a is null and b > 3",
        "c is null or c = 3",
        "not (c >= 4)",
        "f is true",
        "f is false",
        "r = '{1,null}' or r > '{3,1}'",
        "a in (1, 2) and b in (0, 5)",
        "a = any(array(select generate_series(2, 200))) and b = any(array(select generate_series(3, 200)))",
        "id = any('{}')",
        "id = any('{{1,2},{2,null}}')",
        "id > (select 30)",
    ] {
        pair.indexed(&format!("select id from t where {condition} order by id")).await;
    }
    for page in [
        "(a, b) > (2, 3) order by a, b",
        "(a, b) < (2, 3) order by a desc, b desc",
        "a = any('{3,0}') order by a, b",
    ] {
        let plan = pair.indexed(&format!("select id from t where {page} limit 8")).await;
        assert!(!plan.contains("Sort"), "{plan}");
    }
    pair.same("select id from t where a = 3 or a = 1 order by b, id limit 5").await;
    pair.same("select id from t where a = 3 or a is null order by a nulls first, b limit 8").await;
    for on in [
        "x.a = y.a and x.a = 1",
        "x.c = y.id and x.id = 3 and y.f",
        "x.id = 1 and y.id = 2 or x.id = 3 and y.id = 4",
    ] {
        pair.indexed(&format!("select x.id, y.id from t x join t y on {on} order by 1, 2")).await;
        pair.same(&format!("select x.id, y.id from t x left join t y on {on} order by 1, 2")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_union_of_indexes_writes_each_row_once() {
    let mut one = Pair::new(GRID).await.optimized;
    assert_eq!(
        ok(&mut one, "update t set a = 1, id = id + 100 where id in (0, 6) or a = 1").await,
        ["UPDATE 7"]
    );
    ok(&mut one, "begin; declare k cursor for select id from t where id = 1 or c = 2; fetch k")
        .await;
    assert_eq!(ok(&mut one, "delete from t where current of k").await, ["DELETE 1"]);
}

#[tokio::test(start_paused = true)]
async fn pattern_prefixes() {
    for ty in ["text", "varchar(9)", "char(4)", "name"] {
        let mut pair = Pair::new(&format!(
            "create table t (k {ty}); create index on t (k);
             insert into t select unnest(array['', 'a', 'a b', 'a%', 'ab', 'abc', 'ac', 'b', 'é',
                 e'a\\t', 'a' || chr(1114111) || 'x', null])"
        ))
        .await;
        for test in
            ["like 'ab%'", "like 'a %'", "like 'a!%%' escape '!'", "~ '^ab?'", "similar to 'ab%'"]
        {
            pair.indexed(&format!("select k from t where k {test} order by k")).await;
        }
        for (op, patterns) in [
            ("like", &["'a%'", "'%b'", "''", "null", "'a_c%'", "'é%'", "'a\u{10ffff}%'"]),
            ("~", &["'^ab|b'", "'b'", "'^ab*'", "'^(ab)?'", "'^(ab)$'", "'^ab{0}'", "'^(a)?(b)$'"]),
        ] {
            pair.same(&format!(
                "deallocate all; prepare p (text) as select k from t where k {op} $1 order by k"
            ))
            .await;
            for pattern in patterns {
                pair.same(&format!("execute p ({pattern})")).await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn partitions_are_pruned_by_the_same_conditions() {
    let mut pair = Pair::new(
        "create table t (k timestamptz) partition by range (k);
         create table early partition of t for values from (minvalue) to ('2024-01-02 02:00+00');
         create table late partition of t for values from ('2024-01-02 02:00+00') to (maxvalue);
         create table other partition of t default;
         insert into t values ('2024-01-01'), ('2024-01-02'), ('2024-01-03'), (null)",
    )
    .await;
    for test in
        ["= date '2024-01-02'", "<= date '2024-01-02'", "is null", "= any('{2024-01-02}'::date[])"]
    {
        pair.same(&format!("select k from t where k {test} order by k")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn hashed_lists_keep_three_valued_logic() {
    let mut one = Pair::new(GRID).await.optimized;
    let list = "1, 2, 3, 4, 5, 6, 30, 31, 32, 33";
    for (test, expected) in [
        (format!("c in ({list})"), "10,20"),
        (format!("c in ({list}, null)"), "10,0"),
        (format!("c in ({list}, id)"), "30,0"),
        (format!("c in ({list}, 34.0)"), "11,19"),
        (format!("c = any(array[{list}]::int8[])"), "10,20"),
        (format!("c <> all(array[{list}, null])"), "0,10"),
        (format!("c <> any(array[{list}])"), "30,0"),
        (format!("c::char(4) = any(array[{list}]::char(3)[])"), "10,20"),
        (format!("(select c = any(array[{list}, id]))"), "30,0"),
    ] {
        let query = format!(
            "select count(*) filter (where {test}), count(*) filter (where not {test}) from t"
        );
        assert_eq!(ok(&mut one, &query).await[0], expected, "{test}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_false_condition_reads_nothing() {
    let mut one = Pair::new(GRID).await.optimized;
    // The function fails if it is called.
    ok(&mut one, "prepare p (int) as select count(*) from generate_series(1, 2, $1) g where g > 0 and $1 > 0").await;
    assert_eq!(ok(&mut one, "execute p (0)").await[0], "0");
    assert_eq!(ok(&mut one, "execute p (1)").await[0], "2");
    assert_eq!(
        ok(&mut one, "select count(*) from t, generate_series(1, 2, 0) where false").await[0],
        "0"
    );
}

/// sysbench sends 64-bit parameters for a 32-bit key.
#[tokio::test(start_paused = true)]
async fn prepared_range_queries_take_one_request() {
    let cluster = LocalCluster::new();
    let mut one = session(&engine(&cluster));
    ok(&mut one, "create table t (id int primary key, k int, c char(9))").await;
    ok(&mut one, "insert into t select g, g, 'x' from generate_series(1, 300) g").await;
    for (columns, lines) in [("c", 101), ("sum(k)", 2), ("distinct c", 2)] {
        let query = format!("select {columns} from t where id between $1 and $2 order by 1");
        ok(&mut one, &format!("deallocate all; prepare p (int8, int8) as {query}")).await;
        ok(&mut one, "execute p (1, 300)").await;
        let before = cluster.sent().len();
        assert_eq!(ok(&mut one, "execute p (150, 249)").await.len(), lines);
        assert_eq!(cluster.sent().len() - before, 1, "{query}");
    }
}
