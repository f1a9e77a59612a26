//! The timestamps of AS OF SYSTEM TIME.

use sql::session::as_of::{end_of_millisecond, parse_decimal, timestamp};
use sql_statement::engine::EPOCH_MS;

use super::{first, new_session, ok, rows, state};

#[test]
fn decimals_are_hybrid_clock_timestamps() {
    let ms = 1_800_000_000_123;
    let exact = |text: &str| parse_decimal(text).map(|ts| (ts.wall_ms(), ts.counter()));
    assert_eq!(exact("1800000000123000000"), Some((ms, 0)));
    assert_eq!(exact("1800000000123000000.0000000007"), Some((ms, 7)));
    assert_eq!(parse_decimal("1800000000123000001"), Some(end_of_millisecond(ms)));
    assert_eq!(
        (exact("-1"), exact("1.00000000001"), exact("1e3"), exact("")),
        (None, None, None, None)
    );
    assert_eq!(timestamp((ms as i64 - EPOCH_MS) * 1_000).wall_ms(), ms);
    assert!(timestamp((ms as i64 - EPOCH_MS) * 1_000 + 1) == end_of_millisecond(ms));
}

/// The clock stands still here, so all statements run within one millisecond.
#[tokio::test(start_paused = true)]
async fn a_time_in_the_current_millisecond_is_not_in_the_future() {
    let mut session = new_session();
    ok(&mut session, "create table t as select 1 as a").await;
    let time = first(&mut session, "select now() + '900 microseconds'").await;
    let query = format!("select a from t as of system time '{time}'");
    assert_eq!(rows(&mut session, &query).await, ["1"]);
    ok(&mut session, "insert into t values (2)").await;
    assert_eq!(rows(&mut session, &query).await, ["1"]);
    let later = first(&mut session, "select now() + '2 milliseconds'").await;
    let query = format!("select a from t as of system time '{later}'");
    assert_eq!(state(&mut session, &query).await, "22023");
}
