//! The settings, notices and sequence values that a statement leaves to its session, wherever it runs.

use super::{Nodes, Transcript, code_of, first, ok, session, state};

#[tokio::test(start_paused = true)]
async fn the_role_none_overrides_a_default_role_on_both_nodes() {
    let (nodes, mut client, _) = Nodes::start(None).await;
    ok(&mut client, "create role r; grant select on t to r; alter role postgres set role = r")
        .await;
    for mode in ["off", "always"] {
        let mut client = Box::pin(session(&nodes.gateway).with_stored_defaults()).await;
        ok(&mut client, &format!("set remote_execution = {mode}")).await;
        let show = "select current_setting('role'), current_user from t where k = 1";
        assert_eq!(first(&mut client, show).await, "r,r");
        let set = "select set_config('role', 'none', false) from t where k = 1";
        assert_eq!(first(&mut client, set).await, "none");
        assert_eq!(first(&mut client, show).await, "none,postgres");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_statement_sends_its_notices_in_both_protocols() {
    let (_nodes, mut client, _) = Nodes::start(None).await;
    let create = "create function f(pause int) returns int language plpgsql as $$ begin
        raise notice 'hi'; perform pg_sleep(pause) from t; raise exception 'failed'; end $$";
    ok(&mut client, create).await;
    ok(&mut client, "set statement_timeout = 1000").await;
    for mode in ["off", "always"] {
        ok(&mut client, &format!("set remote_execution = {mode}")).await;
        for (query, code) in [("select f(0)", "P0001"), ("select f(5)", "57014")] {
            let mut outputs = [Transcript::default(), Transcript::default()];
            let simple = client.simple_query(query, &mut outputs[0]).await.map(drop);
            client.parse("", query, &[]).await.expect("Parse succeeds");
            client.bind("", "", &[]).await.expect("Bind succeeds");
            let extended = client.execute("", 0, true, &mut outputs[1]).await.map(drop);
            client.sync().await.expect("Sync succeeds");
            for (result, output) in [simple, extended].into_iter().zip(outputs) {
                let found = (result.map_err(|error| code_of(error.state)), output.notices.len());
                assert_eq!(found, (Err(code), 1), "{mode}: {query}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn lastval_needs_no_request_and_ends_with_its_sequence() {
    let (nodes, mut client, mut other) = Nodes::start(None).await;
    ok(&mut client, "create table s (id serial primary key)").await;
    let mut requests = 0;
    for number in 1..=3 {
        ok(&mut client, "insert into s default values").await;
        let before = nodes.cluster.sent().len();
        assert_eq!(first(&mut client, "select lastval()").await, number.to_string());
        requests = nodes.cluster.sent().len() - before;
    }
    assert_eq!(requests, 0);
    ok(&mut other, "drop table s").await;
    assert_eq!(state(&mut client, "select lastval()").await, "55000");
}
