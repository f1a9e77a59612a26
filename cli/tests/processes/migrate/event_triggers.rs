//! A database's event triggers do not fire for the migration's own commands.

use super::postgres::{PASSWORD, psql};
use super::proxy::Fault;
use super::{LEFTOVERS, Servers, assert_has};

const AUDITED: &str = "CREATE TABLE audit (id serial PRIMARY KEY, tag text); \
    CREATE TABLE item (id int PRIMARY KEY, parent int REFERENCES item); CREATE TABLE bare (n int); \
    CREATE FUNCTION note() RETURNS event_trigger LANGUAGE plpgsql \
    AS $$ BEGIN INSERT INTO public.audit (tag) VALUES (tg_tag); END $$; \
    CREATE EVENT TRIGGER before_ddl ON ddl_command_start EXECUTE FUNCTION note(); \
    CREATE EVENT TRIGGER after_ddl ON ddl_command_end EXECUTE FUNCTION note()";

#[test]
fn event_triggers_that_write_move_without_firing_or_are_refused() {
    let servers = Servers::start();
    servers.in_source(AUDITED);
    servers.in_source(
        "ALTER EVENT TRIGGER after_ddl ENABLE ALWAYS; CREATE ROLE mover LOGIN REPLICATION PASSWORD 'm'",
    );
    let plain = servers.source.url.replace(&format!("postgres:{PASSWORD}"), "mover:m");
    let output = servers.migrate_from(&plain, &["--check", "--skip-rows"]).exits_with(1);
    assert_has(
        &output,
        &["Event trigger before_ddl would fire", "may set session_replication_role"],
    );
    let output = servers.migrate(&["--check"]).exits_with(1);
    assert_has(&output, &["Run ALTER EVENT TRIGGER after_ddl ENABLE,", "Refusals: 1."]);

    servers.in_source("ALTER EVENT TRIGGER after_ddl ENABLE; TRUNCATE audit");
    // The next command has to lift the pause first.
    servers.kill(&["--cutover"], &["phase = 'cleanup'"], Fault::HangBefore, "pause");
    servers.migrate(&["--cutover", "--max-pause", "5m"]).exits_with(0);
    servers.migrate(&[]).exits_with(0);
    assert_eq!(servers.in_source(LEFTOVERS), "0|0|0");
    let tags = "SELECT string_agg(tag, ', ') FROM audit";
    assert_eq!([servers.in_source(tags), psql(&servers.target, tags)], ["", ""]);

    psql(&servers.target, "COMMENT ON TABLE item IS 'moved'");
    assert_eq!(psql(&servers.target, tags), "COMMENT, COMMENT");
    // Without a fallback, these rows would be lost. Meridian must then accept writes again.
    let output = servers.migrate(&["--switch-back"]).exits_with(1);
    assert_has(&output, &["would lose writes", "The target accepts writes again"]);
    psql(&servers.target, "DELETE FROM audit");
    servers.migrate(&["--switch-back"]).exits_with(0);
    servers.in_source("COMMENT ON TABLE item IS 'back'");
    assert_eq!(servers.in_source(tags), "COMMENT, COMMENT");
}
