//! `statement_timeout` covers parsing. Each text ends in a syntax error, which the parser reaches
//! only if nothing stops it. The clock runs, because a paused one stands still during parsing.

use super::{new_session, ok, state};

const SHORT_TIMEOUT: &str = "SET statement_timeout = 5";

fn long_query() -> String {
    format!("SELECT 1 IN (1{}) +", ", 1".repeat(100_000))
}

#[tokio::test]
async fn the_timeout_stops_the_parsing_of_a_statement() {
    let mut client = new_session();
    assert_eq!(state(&mut client, &long_query()).await, "42601");
    ok(&mut client, SHORT_TIMEOUT).await;
    assert_eq!(state(&mut client, &long_query()).await, "57014");
    let error = client.parse("", &long_query(), &[]).await.unwrap_err();
    assert_eq!(error.message, "canceling statement due to statement timeout");
}

#[tokio::test]
async fn the_timeout_stops_the_parsing_of_a_body() {
    let many = format!("BEGIN {} PERFORM 1 +; END", "PERFORM 1 + 1;".repeat(10_000));
    for (language, body) in [
        ("sql", long_query()),
        ("plpgsql", format!("BEGIN RETURN ({}); END", long_query())),
        ("plpgsql", many),
    ] {
        let mut client = new_session();
        let create = format!("CREATE FUNCTION f() RETURNS bool LANGUAGE {language} AS '{body}'");
        client.parse("create", &create, &[]).await.unwrap();
        client.sync().await.unwrap();
        ok(&mut client, SHORT_TIMEOUT).await;
        let ran = async {
            client.bind("", "create", &[]).await?;
            client.execute("", 0, true, &mut super::Transcript::default()).await
        };
        assert_eq!(ran.await.unwrap_err().state.as_str(), "57014", "{language}");
    }
}
