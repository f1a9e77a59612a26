//! The fallback is proved before the cutover, and switching back survives a stuck subscription.

use super::postgres::psql;
use super::proxy::Fault;
use super::{Servers, assert_has};
use crate::harness::eventually;

#[test]
#[ignore = "too slow for CI"]
fn a_latin1_source_follows_and_gets_its_tables_back_after_a_row_that_it_rejects() {
    let servers = Servers::with_database("ENCODING 'LATIN1' LOCALE 'C'");
    servers.in_source(
        "CREATE TABLE café (id serial PRIMARY KEY, née text UNIQUE); \
         CREATE TABLE other (n int); INSERT INTO café (née) VALUES ('Émile')",
    );
    let output = servers.migrate(&["--cutover", "--fallback"]).exits_with(0);
    assert_has(&output, &["a character outside LATIN1"]);
    psql(&servers.target, "INSERT INTO café (née) VALUES ('Zoë')");
    let names = "SELECT née FROM café ORDER BY id";
    eventually("the source follows", || (servers.in_source(names) == "Émile\nZoë").then_some(()));

    psql(
        &servers.target,
        "INSERT INTO café SELECT 50, string_agg(md5(n::text), '') FROM generate_series(1, 125) n",
    );
    psql(&servers.target, "INSERT INTO café VALUES (51, '€'); INSERT INTO other VALUES (1)");
    for (id, cause) in [(51, "has no equivalent in encoding"), (50, "index row size")] {
        let output = servers.migrate(&["--switch-back"]).exits_with(1);
        assert_has(&output, &["public.\"café\"", cause, "The target accepts writes again"]);
        psql(&servers.target, &format!("DELETE FROM café WHERE id = {id}"));
    }
    // After this kill the source has the rows, so its backlog must never be applied.
    servers.kill(&["--switch-back"], &["phase = 'reopen'"], Fault::HangBefore, "done");
    assert_eq!(servers.in_source("SELECT subenabled, subslotname FROM pg_subscription"), "f|");
    servers.migrate(&["--switch-back"]).exits_with(0);
    servers.assert_equal();
    assert_eq!(servers.in_source("TABLE other; SELECT count(*) FROM pg_subscription"), "1\n0");
}

#[test]
#[ignore = "waits 30 s for the subscription"]
fn a_stream_that_does_not_start_prevents_the_cutover() {
    let servers = Servers::start();
    servers.in_source("CREATE TABLE t (id int PRIMARY KEY)");
    // The source can log in, and Meridian then refuses it the stream.
    let revoke = "DO $$ BEGIN EXECUTE (SELECT format('ALTER ROLE %I NOREPLICATION', rolname) \
        FROM pg_roles WHERE rolname ~ '^meridian_migrate'); END $$";
    let revoke = Fault::Interfere(vec![(servers.target.clone(), revoke)]);
    servers
        .proxy
        .plan(&["CREATE ROLE meridian_migrate", "pg_create_logical_replication_slot"], revoke);
    let output = servers.migrate(&["--cutover", "--fallback"]).exits_with(1);
    assert_has(&output, &["subscription cannot follow Meridian"]);
    assert!(!output.contains("Stopping the source's writes"), "{output}");

    servers.in_source("INSERT INTO t VALUES (1)");
    servers.migrate(&["--cutover"]).exits_with(0);
    psql(&servers.target, "INSERT INTO t VALUES (2)");
    eventually("the source follows", || (servers.in_source("TABLE t") == "1\n2").then_some(()));

    // Its own writes must survive once the source has been reopened.
    let name = servers.in_source("SELECT subname FROM pg_subscription");
    servers.in_source(&format!(
        "BEGIN READ WRITE; ALTER SUBSCRIPTION {name} DISABLE; DROP SCHEMA meridian_read_only CASCADE; \
         INSERT INTO t VALUES (3); COMMIT"
    ));
    assert_has(&servers.migrate(&["--switch-back"]).exits_with(1), &["has been reopened"]);
    assert_eq!(servers.in_source("TABLE t"), "1\n2\n3");
}
