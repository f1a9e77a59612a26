//! The caches of plans and syntax trees.

use std::sync::Arc;

use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::system::PostgresVersion;
use sql_plan::{Expr, Node, Plan, node};
use sql_statement::parse_cache::{MAX_ENTRY_BYTES, ParseCache, RepeatedTexts};
use sql_statement::plan_cache::{MAX_PLANS, MAX_PLANS_BYTES, PlanKey, Plans, Shape};
use sql_values::types::{DateOrder, Datum, SqlType};

fn plan(rows: usize) -> Arc<Plan> {
    let row = || vec![Expr::Const(Datum::Int4(1), SqlType::Int4)];
    let root =
        Node::Values(node::Values { rows: (0..rows).map(|_| row()).collect(), types: Vec::new() });
    Arc::new(Plan::of(root))
}

fn key(number: usize) -> PlanKey {
    let (search_path, parameters) = (Arc::new([]), Vec::new());
    PlanKey {
        database: DatabaseId::FIRST,
        text: number.to_string(),
        is_bound: false,
        search_path,
        shadows: 0,
        dates: DateOrder::Mdy,
        version: PostgresVersion::V15,
        shape: Shape::Plain,
        parameters,
        arguments: None,
    }
}

#[test]
fn plans_are_bounded_and_the_least_recently_used_is_evicted() {
    let mut plans = Plans::default();
    let (large, too_large) = (plan(2_000), plan(10_000));
    plans.keep(key(0), too_large);
    assert!(plans.get(&key(0)).is_none());
    for number in 0..1_000 {
        plans.keep(key(number), large.clone());
        assert!(plans.get(&key(0)).is_some(), "it is in use");
        assert!(plans.size().2 <= MAX_PLANS_BYTES);
    }
    let kept = plans.size().0;
    assert!(kept > 50 && kept < 500, "{kept}");
    assert_eq!(plans.size().1, kept);
    assert!(plans.get(&key(999)).is_some() && plans.get(&key(1)).is_none());
    let small = plan(1);
    for number in 0..2 * MAX_PLANS {
        plans.keep(key(number % (MAX_PLANS + 1)), small.clone());
    }
    assert!(plans.size().0 <= MAX_PLANS);
    for number in 0..=MAX_PLANS {
        plans.forget(&key(number));
    }
    assert_eq!(plans.size(), (0, 0, 0));
}

#[test]
fn a_text_is_parsed_again_only_after_the_cache_overflows() {
    let cache = ParseCache::default();
    let get = |text: &str, tree: u8| *cache.get(text, |_| Ok(tree)).unwrap();
    assert_eq!([get("a", 1), get("a", 2)], [1, 1]);
    for digit in 0..8 {
        get(&digit.to_string().repeat(MAX_ENTRY_BYTES), 0);
    }
    assert_eq!(get("a", 3), 3);
}

#[test]
fn texts_that_come_once_displace_no_tree() {
    let cache = RepeatedTexts::default();
    let get = |text: &str, tree: u8| cache.get(text, || Some(tree)).and_then(|found| *found);
    assert_eq!([get("a", 1), get("a", 2), get("a", 3)], [None, Some(2), Some(2)]);
    for digit in 0..10 {
        assert_eq!(get(&digit.to_string().repeat(MAX_ENTRY_BYTES), 0), None);
    }
    assert_eq!(get("a", 4), Some(2));
}
