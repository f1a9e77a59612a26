//! `meridian migrate` from a real PostgreSQL.

mod checking;
mod distributing;
mod event_triggers;
mod late_code;
mod locale;
pub(crate) mod postgres;
mod proxy;
mod restored;
mod resuming;
mod versions;
mod way_back;

use std::fs::File;
use std::process::{Command, Stdio};

use self::postgres::{PASSWORD, Postgres, Process, program, psql, try_psql};
use self::proxy::{Fault, Proxy};
use crate::harness::{Node, eventually, meridian, text, wait_until};

const SCHEMA: &str = include_str!("migrate/schema.sql");
const WRITES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/processes/migrate/writes.sql");

/// What a migration leaves in the source while it runs.
const LEFTOVERS: &str = "SELECT (SELECT count(*) FROM pg_replication_slots), \
    (SELECT count(*) FROM pg_publication), (SELECT count(*) FROM pg_class WHERE relreplident = 'f')";

#[track_caller]
fn assert_has(output: &str, parts: &[&str]) {
    for part in parts {
        assert!(output.contains(part), "no {part:?} in:\n{output}");
    }
}

struct Servers {
    source: Postgres,
    /// The URL of the target, without the proxy.
    target: String,
    proxy: Proxy,
    node: Node,
}

/// A running command.
struct Run {
    process: Process,
    log: tempfile::NamedTempFile,
}

impl Run {
    fn output(&self) -> String {
        let output = std::fs::read_to_string(self.log.path()).unwrap();
        assert!(!output.contains(PASSWORD) && !output.contains("SCRAM-SHA-256$"), "{output}");
        output
    }

    /// Waits for as long as the command runs. Its own limits keep that finite.
    fn wait_for(&mut self, condition: impl Fn(&Run) -> bool) {
        while !condition(self) {
            assert!(self.process.is_alive() || condition(self), "{}", self.output());
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
    }

    fn wait_until_ready(&mut self) {
        self.wait_for(|run| run.output().contains("Ready, and following"));
    }

    fn exits_with(mut self, code: i32) -> String {
        assert_eq!(self.process.0.wait().unwrap().code(), Some(code), "{}", self.output());
        self.output()
    }
}

impl Servers {
    fn start() -> Servers {
        let (node, source) = (Node::temporary(), Postgres::start());
        node.sql("CREATE DATABASE copy");
        let (target, proxy) =
            (format!("postgresql://root@{}/copy", node.sql), Proxy::start(&node.sql));
        Servers { source, target, proxy, node }
    }

    /// Gives the source database these options of CREATE DATABASE.
    fn with_database(options: &str) -> Servers {
        let servers = Servers::start();
        servers.recreate_source(options);
        servers
    }

    fn recreate_source(&self, options: &str) {
        let other = self.source.url.replace("/shop", "/postgres");
        psql(&other, "DROP DATABASE shop");
        psql(&other, &format!("CREATE DATABASE shop TEMPLATE template0 {options}"));
    }

    fn migrate(&self, flags: &[&str]) -> Run {
        self.migrate_from(&self.source.url, flags)
    }

    fn migrate_from(&self, from: &str, flags: &[&str]) -> Run {
        let to = format!("postgresql://root@{}/copy?sslmode=disable", self.proxy.address);
        let mut command = meridian(&["migrate", "--from", from, "--to", &to]);
        let (host, port) = self.node.sql.split_once(':').unwrap();
        command.args(flags).arg(format!("--fallback-connection=host={host} port={port}"));
        let log = tempfile::NamedTempFile::new().unwrap();
        let output = || File::options().append(true).open(log.path()).unwrap();
        command.arg("--pg-dump").arg(program("pg_dump"));
        let child = command.stdin(Stdio::null()).stdout(output()).stderr(output()).spawn().unwrap();
        Run { process: Process(child), log }
    }

    /// Kills a command at a query, and checks the phase that this leaves.
    fn kill(&self, flags: &[&str], texts: &[&'static str], fault: Fault, phase: &str) {
        self.proxy.plan(texts, fault);
        let mut run = self.migrate(flags);
        run.wait_for(|_| self.proxy.has_struck());
        let stored = || psql(&self.target, "SELECT phase FROM meridian_migrate.state");
        wait_until(phase, || stored() == phase);
        assert!(run.process.is_alive(), "{}", run.output());
    }

    fn in_source(&self, sql: &str) -> String {
        psql(&self.source.url, sql)
    }

    /// Compares all rows, sequences and large objects, without the command's own checksums.
    fn assert_equal(&self) {
        let reads = self.in_source(
            "SELECT format(CASE relkind WHEN 'S' THEN 'SELECT %1$L, last_value, is_called FROM %1$s;' \
             ELSE 'SELECT %1$L, ROW(t.*)::text FROM ONLY %1$s t;' END, oid::regclass) \
             FROM pg_class WHERE oid >= 16384 AND relkind IN ('r', 'm', 'S')",
        );
        let objects = "SELECT oid, lomacl, md5(lo_get(oid)) FROM pg_largeobject_metadata";
        let sql = format!("SET extra_float_digits = 3; {reads} {objects}");
        let [source, target] = [&self.source.url, &self.target].map(|url| psql(url, &sql));
        let [mut source, mut target] = [&source, &target].map(|rows| Vec::from_iter(rows.lines()));
        source.sort_unstable();
        target.sort_unstable();
        assert_eq!(source.iter().zip(&target).find(|(a, b)| a != b), None);
        assert_eq!(source.len(), target.len());
    }

    /// Kills a command in each phase up to following. `table` is in the middle of the copy.
    fn kill_while_building(&self, table: &'static str) {
        self.kill(&[], &["phase = 'schema'"], Fault::HangBefore, "prepare");
        self.kill(&[], &["phase = 'schema'", "; COMMIT"], Fault::HangAfter, "schema");
        self.kill(&[], &[table, "COMMIT"], Fault::HangBefore, "copy");
        let constraint = ["phase = 'constraints'", "FOREIGN KEY", "; COMMIT"];
        self.kill(&[], &constraint, Fault::HangAfter, "constraints");
        self.kill(&[], &["COPY (SELECT"], Fault::HangBefore, "follow");
    }
}

#[test]
fn the_code_of_a_plain_role_gains_no_rights_in_either_server() {
    let servers = Servers::start();
    servers.in_source(include_str!("migrate/owners.sql"));
    psql(&servers.target, "CREATE ROLE staff SUPERUSER; CREATE ROLE bob IN ROLE pg_read_all_data");
    let output = servers.migrate(&["--check", "--fallback"]).exits_with(1);
    for expected in [
        "\"staff\" has more rights in the target than in the source: SUPERUSER",
        "in the source: membership in \"pg_read_all_data\"",
        "would write public.keyed as a superuser",
        "would write public.bare as a superuser",
        "would write public.converted as a superuser",
    ] {
        assert!(output.contains(expected), "{output}");
    }
    psql(&servers.target, "DROP ROLE staff, bob");
    servers.migrate(&["--check", "--strict"]).exits_with(0);

    // The pause queries the table before it notices the new index.
    let late = "UPDATE derived SET a = a; CREATE INDEX late ON derived (a) WHERE probe()";
    let late = vec![(servers.source.url.clone(), late)];
    servers.proxy.plan(&["phase = 'pause'"], Fault::Interfere(late));
    let output = servers.migrate(&["--cutover", "--max-pause", "5m"]).exits_with(1);
    assert!(output.contains("table public.derived was altered"), "{output}");
    servers.in_source("DROP INDEX late");

    // These changes arrive by the stream, and the pause verifies them by key.
    let changes = "INSERT INTO keyed VALUES (2); UPDATE keyed SET id = 0 WHERE id = 1; \
        UPDATE bare SET n = 3 WHERE n = 2; DELETE FROM parted; UPDATE derived SET a = a";
    let changes = vec![(servers.source.url.clone(), changes)];
    servers.proxy.plan(&["phase = 'pause'"], Fault::Interfere(changes));
    let output = servers.migrate(&["--cutover", "--max-pause", "5m"]).exits_with(0);
    assert!(output.contains("Tables that had any: 4."), "{output}");
    servers.assert_equal();

    psql(&servers.target, "INSERT INTO cache (m) VALUES (2)");
    servers.migrate(&["--switch-back"]).exits_with(0);
    servers.assert_equal();
    assert_eq!(servers.in_source("SELECT count(*) FROM pg_class WHERE relforcerowsecurity"), "2");
}

#[test]
fn large_values_arrive_by_copy_and_by_stream_with_or_without_a_key() {
    let servers = Servers::start();
    // As a literal, the quotes would exceed the limit for a statement's text.
    servers.in_source(
        "CREATE TABLE keyed (id int PRIMARY KEY, n int, body text); \
         INSERT INTO keyed VALUES (1, 0, repeat('a', 600000)); \
         CREATE TABLE bare AS SELECT 0 n, repeat(chr(39), 8500000) body",
    );
    let changes = "UPDATE keyed SET n = 1; INSERT INTO keyed SELECT 2, n, body || 'b' FROM keyed; \
        UPDATE bare SET body = left(body, 20000)";
    let changes = vec![(servers.source.url.clone(), changes)];
    servers.proxy.plan(&["phase = 'pause'"], Fault::Interfere(changes));
    servers.migrate(&["--cutover", "--max-pause", "5m"]).exits_with(0);
    assert_eq!(psql(&servers.target, "SELECT length(body) FROM bare"), "20000");
    servers.assert_equal();
}

#[test]
fn a_database_under_writes_arrives_whole_despite_a_fault_in_each_phase() {
    let servers = Servers::start();
    servers.in_source(SCHEMA);
    servers.in_source("ALTER TABLE entry ENABLE ALWAYS TRIGGER note");
    let write = || servers.source.pgbench(&["-n", "-f", WRITES, "-R", "20", "-T", "600"]);
    let mut writer = write();
    servers.kill_while_building("COPY public.entry_0");

    let mut first = servers.migrate(&[]);
    first.wait_until_ready();
    for fault in [Fault::Conflict, Fault::Unknown, Fault::Disconnect] {
        servers.proxy.plan(&["COPY public.audit", "; COMMIT"], fault);
        first.wait_for(|_| servers.proxy.has_struck());
    }
    servers.in_source("TRUNCATE scratch; SELECT lo_put(4711, 5, '!'), lo_unlink(4712)");
    servers.in_source("ALTER ROLE app PASSWORD 'rotated'");

    // A later table has no replica identity. Its updates must work, and the command must stop.
    servers.in_source("CREATE TABLE later AS SELECT 1 AS n; UPDATE later SET n = 2");
    let output = first.exits_with(1);
    assert!(output.contains("table public.later was added"), "{output}");
    assert!(output.contains("SELECT pg_drop_replication_slot('meridian_migrate_"), "{output}");
    servers.in_source("DROP TABLE later");
    assert!(writer.is_alive(), "a write failed before the cutover");

    servers.kill(&["--cutover"], &["phase = 'cleanup'"], Fault::HangBefore, "pause");
    let forced = "BEGIN READ WRITE; DELETE FROM audit";
    assert!(text(&try_psql(&servers.source.url, forced).stderr).contains("has stopped the writes"));
    let mut follower = servers.migrate(&[]);
    follower.wait_until_ready();
    servers.in_source("INSERT INTO cache DEFAULT VALUES");
    let _writer = write();
    // The follower finishes what the killed cutover has decided.
    servers.kill(&["--cutover"], &["phase = 'cleanup'"], Fault::HangAfter, "cleanup");
    assert!(follower.exits_with(0).contains("Cut over."));

    servers.assert_equal();
    assert_eq!(servers.in_source(LEFTOVERS), "0|0|0");
    let password = "SELECT rolpassword FROM pg_authid WHERE rolname = 'app'";
    assert_eq!(psql(&servers.target, password), servers.in_source(password));
    let session = "SHOW transaction_isolation; SHOW search_path; SHOW statement_timeout; \
        SHOW TimeZone; SELECT count(*) FROM entry";
    let app = servers.source.url.replace(&format!("postgres:{PASSWORD}"), "app:rotated");
    assert_eq!(psql(&servers.target.replace("root", "app"), session), psql(&app, session));
    let triggers = "SELECT DISTINCT tgenabled FROM pg_trigger WHERE tgname = 'note'";
    assert_eq!(psql(&servers.target, triggers), "A");
}

#[test]
#[ignore = "the guards of the test above, at about the same cost"]
fn refusals_schema_changes_and_differences_stop_a_migration_that_can_then_be_abandoned() {
    let servers = Servers::start();
    servers.in_source(SCHEMA);
    servers.in_source(
        "CREATE TABLE \"wide\n\" AS SELECT repeat('x', 270000000); CREATE TABLE drawing (a path)",
    );
    let output = servers.migrate(&["--check"]).exits_with(1);
    for expected in
        ["wide\\n\" has rows above", "CREATE TABLE public.drawing", "public.audit has no"]
    {
        assert!(output.contains(expected), "{output}");
    }
    assert_eq!(servers.in_source(LEFTOVERS), "0|0|0");
    servers.in_source("DROP TABLE \"wide\n\", drawing");

    let changes = [
        ("ALTER TABLE scratch ALTER n TYPE int USING n + 1", "table public.scratch was altered"),
        ("ALTER TABLE scratch DROP CONSTRAINT scratch_pkey", "table public.scratch was altered"),
        (
            "ALTER TABLE cache ADD m int; ALTER TABLE cache DROP m; ALTER TABLE legacy ADD m int; \
             INSERT INTO legacy VALUES (7, 7); ALTER TABLE legacy DROP m",
            "table public.legacy was altered",
        ),
        (
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots",
            "changes are lost",
        ),
    ];
    for (change, expected) in changes {
        servers.migrate(&["--exit-when-ready"]).exits_with(0);
        servers.in_source(change);
        let output = servers.migrate(&["--cutover"]).exits_with(1);
        assert!(output.contains(expected), "{output}");
        servers.in_source("DELETE FROM scratch");
        servers.migrate(&["--abandon"]).exits_with(0);
        assert_eq!(servers.in_source(LEFTOVERS), "0|0|0");
        assert_eq!(
            psql(&servers.target, "SELECT count(*) FROM pg_roles WHERE rolname = 'app'"),
            "0"
        );
    }

    // The snapshot of the copy cannot show the row that this updates.
    servers.in_source("INSERT INTO scratch VALUES (1)");
    let truncate = (servers.source.url.clone(), "UPDATE scratch SET n = 2; TRUNCATE scratch");
    servers.proxy.plan(&["COPY public.account"], Fault::Interfere(vec![truncate]));
    let mut first = servers.migrate(&["--jobs=1"]);
    first.wait_until_ready();
    assert!(servers.migrate(&[]).exits_with(1).contains("another command is working"));
    // This is what a command does that gets the lock after the first has lost it unawares.
    psql(&servers.target, "UPDATE meridian_migrate.state SET owner = 'another'");
    servers.in_source("INSERT INTO audit VALUES (9)");
    assert!(first.exits_with(1).contains("another command has taken over"));

    let output = servers.migrate(&["--cutover", "--max-pause", "1ms"]).exits_with(1);
    assert!(output.contains("--max-pause has expired"), "{output}");
    servers.in_source("INSERT INTO audit VALUES (10)");
    // The damage follows the full comparison, so the pause has to find it.
    let change = (servers.source.url.clone(), "UPDATE account SET balance = 1 WHERE rank = 1");
    let damage = (servers.target.clone(), "UPDATE account SET story = '' WHERE rank = 1");
    servers.proxy.plan(&["phase = 'pause'"], Fault::Interfere(vec![change, damage]));
    for expected in ["public.account differs in recently changed rows", "public.account differs:"] {
        let output = servers.migrate(&["--cutover"]).exits_with(1);
        assert!(output.contains(expected), "{output}");
        servers.in_source("INSERT INTO audit VALUES (11)");
    }
}

#[test]
#[ignore = "takes minutes; MIGRATE_SCALE sets the size, in units of 100,000 rows"]
fn a_million_rows_under_pgbench_migrate_with_a_kill_in_each_phase() {
    let servers = Servers::start();
    let scale = std::env::var("MIGRATE_SCALE").unwrap_or("10".to_owned());
    let mut load = Command::new(program("pgbench"));
    load.args(["-i", "-q", "--foreign-keys", "-s", &scale, &servers.source.url]);
    assert!(load.output().unwrap().status.success());
    let rate = std::env::var("MIGRATE_RATE").unwrap_or("1000".to_owned());
    let write = || servers.source.pgbench(&["-n", "-c", "4", "-R", &rate, "-T", "3600"]);
    let mut writer = write();
    servers.kill_while_building("COPY public.pgbench_branches");
    servers.kill(&[], &["COPY public.pgbench_history", "; COMMIT"], Fault::HangAfter, "follow");
    assert!(writer.is_alive(), "a write failed before the cutover");
    servers.kill(&["--cutover"], &["phase = 'cleanup'"], Fault::HangBefore, "pause");
    servers.migrate(&["--exit-when-ready"]).exits_with(0);
    let _writer = write();
    servers.proxy.plan(&["phase = 'done'"], Fault::HangBefore);
    let output = servers.migrate(&["--cutover"]).exits_with(0);
    assert!(output.contains("to finish cleaning up"), "{output}");
    servers.migrate(&[]).exits_with(0);
    servers.assert_equal();
    // The pause is reported and not asserted, because it depends on the machine.
    eprintln!("{output}");
    assert!(output.contains("Writes were paused for"));
}

#[test]
#[ignore = "the subscription makes it too slow for CI"]
fn switching_back_loses_nothing() {
    let servers = Servers::start();
    servers.in_source(SCHEMA);
    let writer = servers.source.pgbench(&["-n", "-f", WRITES, "-R", "20", "-T", "600"]);
    servers.kill(&["--cutover", "--fallback"], &["phase = 'cleanup'"], Fault::HangBefore, "pause");
    servers.migrate(&["--cutover"]).exits_with(0);
    drop(writer);

    let mut writes = Command::new(program("pgbench"));
    let output = writes.args(["-n", "-f", WRITES, "-t", "100", &servers.target]).output().unwrap();
    assert!(output.status.success(), "{}", text(&output.stderr));
    let count = "SELECT count(*) FROM entry";
    let expected = psql(&servers.target, count);
    eventually("the source follows", || (servers.in_source(count) == expected).then_some(()));
    psql(&servers.target, "TRUNCATE scratch; SELECT lo_put(4711, 0, 'J'), lo_unlink(4712)");
    assert!(servers.migrate(&["--abandon"]).exits_with(1).contains("Meridian has taken over"));

    psql(&servers.target, "CREATE TABLE later AS SELECT 1 AS n");
    assert!(servers.migrate(&["--switch-back"]).exits_with(1).contains("public.later.n"));
    psql(&servers.target, "DROP TABLE later; INSERT INTO entry (kind) VALUES (0)");
    servers.kill(&["--switch-back"], &["phase = 'reopen'"], Fault::HangBefore, "done");
    servers.kill(&["--switch-back"], &["phase = 'reopen'"], Fault::HangAfter, "reopen");
    servers.migrate(&["--switch-back"]).exits_with(0);
    servers.assert_equal();
    servers.in_source("INSERT INTO entry (kind) VALUES (0)");
    assert!(!try_psql(&servers.target, "BEGIN READ WRITE; DELETE FROM audit").status.success());
    assert_eq!(servers.in_source("SELECT count(*) FROM pg_subscription"), "0");
    assert_eq!(psql(&servers.target, "SELECT count(*) FROM pg_replication_slots"), "0");
}
