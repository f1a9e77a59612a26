//! The expressions of PostgreSQL 16 to 18 in definitions, and where they differ from PostgreSQL.

use super::{first, new_session, ok, state};

#[tokio::test(start_paused = true)]
async fn a_later_function_of_a_user_does_not_change_a_definition() {
    let mut root = new_session();
    let setup = "create view v as select json_value('7', '$') || to_bin(2) as a;
        create function json_value(text, text) returns text return 'own';
        create function to_bin(int) returns text return 'own'";
    ok(&mut root, setup).await;
    let printed = first(&mut root, "select pg_get_viewdef('v')").await;
    for query in ["select a from v", &printed] {
        assert_eq!(ok(&mut root, query).await[0], "710", "{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn what_cannot_match_postgresql_is_an_error() {
    let mut root = new_session();
    ok(&mut root, "create domain positive as int check (value > 0)").await;
    for (query, expected) in [
        ("select pg_input_is_valid('-1', 'positive')", "0A000"),
        ("select uuidv7(interval '-200 years')", "22008"),
    ] {
        assert_eq!(state(&mut root, query).await, expected, "{query}");
    }
}
