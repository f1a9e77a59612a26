//! `--distribute-by`.

use super::postgres::psql;
use super::proxy::Fault;
use super::{Servers, assert_has};
use crate::harness::wait_until;

/// Returns the tables whose rows lie in shards.
fn distributed(servers: &Servers) -> Vec<String> {
    let plan = psql(&servers.target, "EXPLAIN ALTER DATABASE copy DISTRIBUTE NONE");
    let moving = plan.lines().filter(|line| line.ends_with("its rows move"));
    moving.map(|line| line.trim().split(':').next().unwrap().to_owned()).collect()
}

fn with_tenants() -> Servers {
    let servers = Servers::with_database("LOCALE 'C'");
    servers.in_source(
        "CREATE TABLE accounts (id serial PRIMARY KEY); \
         CREATE TABLE tickets (id serial PRIMARY KEY, \"Account\" int REFERENCES accounts, \
            slug text UNIQUE); \
         CREATE TABLE jobs (id serial PRIMARY KEY, due date); \
         INSERT INTO accounts SELECT FROM generate_series(1, 9); \
         INSERT INTO tickets (\"Account\", slug) SELECT nullif(n % 10, 0), n \
            FROM generate_series(1, 300) n",
    );
    servers
}

#[test]
fn tables_are_distributed_before_their_rows_arrive() {
    let servers = with_tenants();
    let output = servers.migrate(&["--distribute-by=account"]).exits_with(1);
    assert_has(&output, &["by \"account\": no table has that column"]);
    let output = servers.migrate(&["--distribute-by=due"]).exits_with(1);
    assert_has(&output, &["column \"due\" cannot be a tenant column"]);

    let flag = "--distribute-by=Account";
    servers.kill(&[flag], &["COPY public.tickets"], Fault::HangBefore, "copy");
    assert_eq!(psql(&servers.target, "SELECT count(*) FROM tickets"), "0");
    assert_eq!(distributed(&servers), ["public.tickets"]);
    let output = servers.migrate(&["--distribute-by=id"]).exits_with(1);
    assert_has(&output, &["the migration began with another --distribute-by"]);

    servers.migrate(&["--exit-when-ready"]).exits_with(0);
    servers
        .in_source("UPDATE tickets SET \"Account\" = 1 + id % 7; DELETE FROM tickets WHERE id < 9");
    servers.migrate(&["--cutover"]).exits_with(0);
    servers.assert_equal();
    assert_eq!(distributed(&servers), ["public.accounts", "public.tickets"]);
}

#[test]
fn scans_follow_foreign_keys_after_the_cutover() {
    let servers = with_tenants();
    servers.in_source(
        "CREATE TABLE notes (id serial PRIMARY KEY, ticket int NOT NULL REFERENCES tickets); \
         CREATE INDEX ON notes (ticket); INSERT INTO notes (ticket) SELECT id FROM tickets",
    );
    servers.migrate(&["--distribute-by=Account", "--exit-when-ready"]).exits_with(0);
    // The migration applies this without the check of the key.
    servers.in_source("INSERT INTO notes (ticket) VALUES (1)");
    servers.migrate(&["--cutover"]).exits_with(0);
    servers.assert_equal();
    assert!(distributed(&servers).contains(&"public.notes".to_owned()));
    wait_until("a scan by the key reads one shard", || {
        psql(&servers.target, "SELECT pg_stat_statements_reset()");
        assert_eq!(psql(&servers.target, "SELECT count(*) FROM notes WHERE ticket = 1"), "2");
        let calls = "SELECT all_shard_calls FROM pg_stat_statements WHERE query ~ 'FROM notes'";
        psql(&servers.target, calls) == "0"
    });
}

#[test]
fn abandoning_removes_the_distribution() {
    let servers = with_tenants();
    servers.migrate(&["--distribute-by=slug", "--exit-when-ready"]).exits_with(0);
    servers.migrate(&["--abandon"]).exits_with(0);
    psql(&servers.target, "CREATE TABLE later (slug text)");
    assert!(distributed(&servers).is_empty());
}
