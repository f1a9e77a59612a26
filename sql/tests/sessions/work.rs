//! Ordinary queries do work in proportion to their tables, and keep within their memory.

use sql::memory::Memory;
use sql::session::{Session, SqlEngine};
use txn_testing::LocalCluster;

use super::{db, new_session, ok, session};

/// Returns the number after each occurrence of `label`.
pub(super) fn numbers(plan: &str, label: &str) -> Vec<u64> {
    let number = |rest: &str| rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok();
    plan.split(label).skip(1).filter_map(number).collect()
}

pub(super) async fn analyze(client: &mut Session, query: &str) -> String {
    ok(client, &format!("explain (analyze, timing off, costs off) {query}")).await.join("\n")
}

const ROWS: u64 = 400;

async fn tables() -> Session {
    let mut client = new_session();
    let create = format!(
        "create table t (id int primary key, a int, b int, same int, s text);
        insert into t select g, nullif(g, 7), nullif(g % 7, 3), 1, 's' || g
        from generate_series(1, {ROWS}) g;
        create table u as table t"
    );
    ok(&mut client, &create).await;
    client
}

#[tokio::test(start_paused = true)]
async fn subqueries_run_once_and_filters_reach_outer_joins() {
    let mut client = tables().await;
    for query in [
        "select from t where exists (select from u, t d where u.a = t.a and u.b = d.id and d.s like 's%')
            or exists (select from u where u.id = t.b)",
        "select from t where b = 1 or not exists (select from u where u.a = t.a and u.s = t.s)",
        "select exists (select from u where u.a::int8 = t.a + 1) from t",
        "select from t where (a, b) in (select a + 20000, b from u)",
        "select from t where (a, b) not in (select a, b from u)",
        "select (a, s) in (select a, s from u) from t",
        "select from t where a <> all (select id + 900 from u)",
        "select from t where b not in (select b from u where u.a = t.a)",
        "select from t where (b, s) in (select b, s from u where u.a = t.a)",
        "update t set same = 1 where id < 0 or (a, b) in (select a, b from u)",
        "select from t full join u using (same) where t.id = 1 and u.id = 2",
        "select from t full join u using (same) where t.id = 1",
        "select from t full join u using (same) where u.id = any ('{1,2}')",
        "select from t left join u using (same) where (u.id = 1) is true",
        "select from t left join u using (same) where u.same is null",
        "select from t full join u using (same) join t p on p.a = u.a where p.id = 1",
        "select from t left join u using (same) where u.a in (select a from t where id = 1)",
    ] {
        let plan = analyze(&mut client, query).await;
        assert_eq!(numbers(&plan, "loops=").into_iter().max(), Some(1), "{query}\n{plan}");
        let most_rows = numbers(&plan, "rows=").into_iter().max();
        assert!(most_rows <= Some(2 * ROWS), "{query}\n{plan}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_subquery_with_an_index_reads_only_the_rows_it_needs() {
    let mut client = tables().await;
    ok(&mut client, "create index on u (a); create index on u (lower(s))").await;
    for query in [
        "select exists (select from u where u.a = t.a) from t where id < 4",
        "select exists (select from u where lower(u.s) = t.s) from t where id < 4",
        "select from t where (id, same) in (select a, same from u where a = 5)",
    ] {
        let plan = analyze(&mut client, query).await;
        assert!((1..30).contains(&numbers(&plan, "keys=").iter().sum::<u64>()), "{plan}");
    }
}

/// Each statement keeps 12 MB of rows, on a node with less memory than that.
#[tokio::test(start_paused = true)]
async fn recursive_unions_in_subqueries_and_returning_spill() {
    let cluster = LocalCluster::new();
    let mut client =
        session(&SqlEngine::new(db(&cluster), cluster.env.clone(), Memory::new(10 << 20)));
    ok(&mut client, "set work_mem = '256kB'; create table t (id int primary key)").await;
    let wide = |number: &str| format!("lpad(({number})::text, 2000)");
    let (rows, key) = ("generate_series(1, 6000)", wide("g"));
    let (first, next) = (wide("0"), wide("(t::int * 3 + step) % 6000"));
    for (query, count) in [
        (
            format!(
                "with recursive r (t) as (select {first} union
                    select {next} from r, generate_series(0, 3) step) select count(*) from r"
            ),
            "6000",
        ),
        (
            format!(
                "select count(*) from generate_series(5901, 6100) g
                where {key} not in (select {key} from {rows} g)"
            ),
            "100",
        ),
        (
            format!(
                "select count(*) from generate_series(5901, 6100) g
                where (({key}, nullif(g % 2, 0)) in (select {key}, 1 from {rows} g)) is null"
            ),
            "50",
        ),
        (
            format!(
                "with w as (insert into t select * from {rows} returning id, {} as t)
                select count(*) from w where t::int = id",
                wide("id")
            ),
            "6000",
        ),
    ] {
        assert_eq!(ok(&mut client, &query).await[0], count, "{query}");
    }
}
