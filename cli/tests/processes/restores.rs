//! Tests that a restore gives what the operator meant, and that its result can be used at once.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::backup::start;
use crate::harness::{Node, connect, eventually, run, text, wait_until};

/// Runs statements in a database. Returns their output, and their notices or error.
pub(crate) fn run_in(node: &Node, database: &str, statements: &str) -> (Option<String>, String) {
    let url = node.url().replace("defaultdb", database);
    let output = run(&["sql", "--url", &url, "-e", statements]);
    (output.status.success().then(|| text(&output.stdout)), text(&output.stderr))
}

#[track_caller]
pub(crate) fn sql_in(node: &Node, database: &str, statements: &str) -> String {
    let (output, errors) = run_in(node, database, statements);
    assert!(output.is_some(), "{statements}: {errors}");
    output.unwrap()
}

#[track_caller]
fn notices(node: &Node, statement: &str) -> String {
    let (output, notices) = run_in(node, "defaultdb", statement);
    assert!(output.is_some(), "{statement}: {notices}");
    notices
}

#[track_caller]
pub(crate) fn error(node: &Node, statement: &str) -> String {
    let (output, errors) = run_in(node, "defaultdb", statement);
    assert_eq!(output, None, "{statement}");
    errors
}

/// Returns a node, and a location in quotes.
fn node_with_location() -> (Node, String, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let location = format!("'{}'", directory.path().join("backups").display());
    (start(directory.path(), &[]), location, directory)
}

/// Returns a clause for a time between the statements before and after it.
fn mark_time(node: &Node) -> String {
    std::thread::sleep(Duration::from_millis(5));
    let time = node.sql("SELECT now()");
    std::thread::sleep(Duration::from_millis(5));
    format!("AS OF SYSTEM TIME '{}'", time.trim())
}

/// Returns the name, owner and status of a database's schedules.
pub(crate) fn schedules(node: &Node, database: &str) -> Vec<String> {
    let describe = |line: &str| {
        let fields: Vec<_> = line.split('\t').collect();
        let name = if fields[0].starts_with("row_level_ttl_") { "ttl" } else { fields[0] };
        format!("{name} {} {}", fields[1], fields[3])
    };
    sql_in(node, database, "SHOW SCHEDULES").lines().map(describe).collect()
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let mut all: Vec<_> =
        paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    all.sort();
    all
}

#[test]
fn no_counter_of_a_restore_or_a_copy_is_behind_its_rows() {
    const INSERTS: &str = "INSERT INTO t DEFAULT VALUES; INSERT INTO keyless VALUES (lo_create(0))";
    let ((node, location, directory), runtime) = (node_with_location(), Runtime::new().unwrap());
    node.sql(
        "CREATE SEQUENCE down INCREMENT -1; CREATE SEQUENCE spent AS int;
         CREATE TABLE t (
             id serial PRIMARY KEY, code int GENERATED ALWAYS AS IDENTITY UNIQUE,
             debit int UNIQUE DEFAULT nextval('down'), ticket int UNIQUE DEFAULT nextval('spent'));
         CREATE TABLE keyless (object oid UNIQUE)",
    );
    node.sql(INSERTS);
    node.sql(&format!("BACKUP INTO {location}"));
    let client = runtime.block_on(connect(&node.sql)).unwrap();
    runtime.block_on(client.batch_execute("BEGIN; SELECT * FROM t WHERE id = 1")).unwrap();
    let as_of = mark_time(&node);
    runtime.block_on(client.batch_execute(&format!("{INSERTS}; COMMIT"))).unwrap();
    // Neither the newest position of a sequence will do, nor one that a mistake has used up.
    node.sql("TRUNCATE t RESTART IDENTITY; SELECT setval('spent', 2147483647); DROP SEQUENCE down CASCADE");
    let [database, table] =
        ["database", "table"].map(|name| format!("'{}'", directory.path().join(name).display()));
    for statement in [
        format!("BACKUP INTO LATEST IN {location}"),
        format!("RESTORE DATABASE defaultdb FROM {location} {as_of} WITH new_db_name = chain"),
        format!("CREATE DATABASE copy TEMPLATE defaultdb {as_of}"),
        format!("BACKUP DATABASE defaultdb INTO {database} {as_of}"),
        format!("RESTORE FROM {database} WITH new_db_name = whole"),
        format!("BACKUP TABLE t, keyless INTO {table} {as_of}"),
        format!("RESTORE FROM {table} WITH into_db = tables"),
        "CREATE DATABASE shared".to_owned(),
    ] {
        node.sql(&statement);
    }
    // Here the table meets sequences that have issued nothing.
    sql_in(&node, "shared", "CREATE SEQUENCE down INCREMENT -1; CREATE SEQUENCE spent AS int");
    node.sql(&format!("RESTORE FROM {table} WITH into_db = shared"));
    for database in ["chain", "copy", "whole", "tables", "shared"] {
        let last = sql_in(
            &node,
            database,
            &format!("{INSERTS}; SELECT * FROM t ORDER BY id DESC LIMIT 1"),
        );
        assert_eq!(last, "3\t3\t-3\t3\n", "{database}");
    }
}

#[test]
fn a_restore_without_targets_never_brings_back_only_a_part() {
    let (node, location, _directory) = node_with_location();
    node.sql("CREATE TABLE a AS SELECT generate_series(1, 3) n; CREATE TABLE b AS SELECT 1 n");
    let back_up = |targets| node.sql(&format!("BACKUP {targets} INTO {location}"));
    let id = |row: String| row.split('\t').next().unwrap().to_owned();
    let whole = id(back_up("DATABASE defaultdb"));
    back_up("TABLE a");
    let refusal = error(&node, &format!("RESTORE FROM {location} WITH into_db = part"));
    for listed in [&format!("DATABASE defaultdb (newest: {whole})"), "TABLE defaultdb.public.a"] {
        assert!(refusal.contains(listed), "{refusal}");
    }
    let result =
        node.sql(&format!("RESTORE FROM '{whole}' IN {location} WITH new_db_name = named"));
    assert!(
        result.starts_with(&whole) && result.ends_with("\tDATABASE defaultdb\t2\t4\n"),
        "{result}"
    );
    // The newest backup now holds all that the others do.
    back_up("DATABASE defaultdb");
    node.sql(&format!("RESTORE FROM {location} WITH new_db_name = newest"));
    let cluster = id(back_up(""));
    back_up("DATABASE defaultdb");
    let refusal = error(&node, &format!("RESTORE FROM {location} WITH new_db_name = part"));
    assert!(refusal.contains(&format!("CLUSTER (newest: {cluster})")), "{refusal}");
}

#[test]
fn restored_rows_outlive_their_ttl_until_it_is_resumed() {
    let (node, location, _directory) = node_with_location();
    node.sql(
        "CREATE TABLE t (a int PRIMARY KEY) WITH (ttl_expire_after = '1 day', ttl_job_cron = '* * * * * *')",
    );
    node.sql("CREATE DATABASE active TEMPLATE defaultdb");
    assert_eq!(schedules(&node, "active"), ["ttl root active"]);
    let oid = node.sql("SELECT 't'::regclass::oid");
    node.sql(&format!("PAUSE SCHEDULE row_level_ttl_{oid}"));
    node.sql("INSERT INTO t VALUES (1, '2020-01-01'), (2, '2020-01-01')");
    node.sql("CREATE DATABASE paused TEMPLATE defaultdb");
    node.sql(&format!("BACKUP TABLE t INTO {location}"));
    node.sql(&format!("RESUME SCHEDULE row_level_ttl_{oid}"));
    let as_of = mark_time(&node);
    for statement in [
        format!("RESTORE FROM {location} WITH into_db = restored"),
        format!("CREATE DATABASE past TEMPLATE defaultdb {as_of}"),
    ] {
        let messages = notices(&node, &statement);
        assert!(messages.contains("row-level TTL is paused"), "{statement}: {messages}");
    }
    node.sql(&format!("RESTORE FROM {location} WITH into_db = resumed, resume_schedules"));
    let count = |database| sql_in(&node, database, "SELECT count(*) FROM t");
    wait_until("the resumed TTL runs", || count("resumed") == "0\n");
    for database in ["paused", "restored", "past"] {
        assert_eq!(schedules(&node, database), ["ttl root paused"], "{database}");
    }
    assert_eq!([count("paused"), count("restored")], ["2\n"; 2]);
}

#[test]
fn every_time_between_two_chains_is_restored_or_listed_as_a_gap() {
    let (node, location, _directory) = node_with_location();
    node.sql("CREATE TABLE t (a int) PARTITION BY LIST (a); CREATE TABLE t1 PARTITION OF t FOR VALUES IN (1)");
    let backup =
        format!("BACKUP TABLE t INTO LATEST IN {location} WITH encryption_passphrase = 'p'");
    node.sql(&backup);
    let mut states = Vec::new();
    for (change, options) in [
        ("INSERT INTO t VALUES (1)", ", full_after = '0'"),
        ("CREATE TABLE t2 PARTITION OF t FOR VALUES IN (2); INSERT INTO t VALUES (2)", ""),
        ("DROP TABLE t; CREATE TABLE t (a serial); INSERT INTO t DEFAULT VALUES", ""),
    ] {
        let rows = || node.sql("SELECT * FROM t ORDER BY a");
        states.push((mark_time(&node), rows()));
        node.sql(change);
        states.push((mark_time(&node), rows()));
        assert!(node.sql(&format!("{backup}{options}")).contains("\tfull\t"), "{change}");
    }
    for (number, (as_of, rows)) in states.into_iter().enumerate() {
        let options = format!("into_db = r{number}, encryption_passphrase = 'p'");
        node.sql(&format!("RESTORE FROM {location} {as_of} WITH {options}"));
        assert_eq!(sql_in(&node, &format!("r{number}"), "SELECT * FROM t ORDER BY a"), rows);
    }
    let list = format!("SHOW BACKUPS IN {location}");
    assert_eq!(notices(&node, &list), "");
    assert!(node.sql(&backup).contains("\tincremental\t"));
    let plain = notices(&node, &format!("BACKUP TABLE t INTO {location}"));
    let with_new_passphrase = notices(&node, &format!("{backup}, full_after = '0'"));
    for messages in [plain, with_new_passphrase] {
        assert!(messages.contains("to this backup cannot be restored"), "{messages}");
    }
    assert_eq!(
        notices(&node, &list).matches("no backup of TABLE defaultdb.public.t covers").count(),
        2
    );
}

#[test]
fn a_cluster_is_restored_with_its_settings_and_paused_schedules() {
    const SECRET: &str = "Zq8vKw3xPj";
    let (old, location, directory) = node_with_location();
    let encrypted = format!("'{}'", directory.path().join("encrypted").display());
    old.sql("ALTER SYSTEM SET work_mem = '9MB'");
    old.sql("SET CLUSTER SETTING gc.age = '7h'");
    old.sql(&format!(
        "CREATE ROLE clerk; CREATE ROLE intern; GRANT CREATE ON DATABASE defaultdb TO clerk, intern;
         CREATE TABLE runs (who text); GRANT INSERT ON runs TO clerk;
         CREATE SCHEDULE rotate RECURRING '@yearly' AS ALTER ROLE clerk PASSWORD '{SECRET}';
         CREATE SCHEDULE idle RECURRING '@yearly' AS SELECT 1; PAUSE SCHEDULE idle;
         SET ROLE intern; CREATE SCHEDULE chore RECURRING '@yearly' AS SELECT 1;
         SET ROLE clerk; CREATE SCHEDULE tick RECURRING '* * * * * *' AS INSERT INTO runs VALUES (current_user)"
    ));
    old.sql(&format!("BACKUP INTO {location}"));
    old.sql(&format!("BACKUP INTO {encrypted} WITH encryption_passphrase = 'p'"));
    drop(old);
    for file in files(&directory.path().join("backups")) {
        assert!(!text(&std::fs::read(file).unwrap()).contains(SECRET));
    }

    let (node, _, _store) = node_with_location();
    node.sql("SET CLUSTER SETTING gc.age = '5h'");
    node.sql("CREATE SCHEDULE idle RECURRING '@yearly' AS SELECT 2");
    let messages = notices(&node, &format!("RESTORE FROM {location}"));
    for part in [
        "cluster settings: work_mem\n",
        "defaultdb: chore, tick\n",
        "cannot run in database defaultdb: rotate\n",
    ] {
        assert!(messages.contains(part), "{messages}");
    }
    let expected =
        ["chore intern paused", "idle root active", "rotate root paused", "tick clerk paused"];
    assert_eq!(schedules(&node, "defaultdb"), expected);
    wait_until("the setting applies", || node.sql("SHOW work_mem") == "9MB\n");
    assert_eq!(node.sql("SHOW CLUSTER SETTING gc.age"), "5h\n");

    let (node, _, _store) = node_with_location();
    node.sql("CREATE ROLE intern SUPERUSER");
    let options = "encryption_passphrase = 'p', resume_schedules, skip_cluster_settings";
    node.sql(&format!("RESTORE FROM {encrypted} WITH {options}"));
    let expected =
        ["chore intern paused", "idle root paused", "rotate root active", "tick clerk active"];
    assert_eq!(schedules(&node, "defaultdb"), expected);
    node.sql("DELETE FROM runs");
    let runs = || Some(node.sql("SELECT DISTINCT who FROM runs")).filter(|who| !who.is_empty());
    assert_eq!(eventually("the resumed schedule runs", runs), "clerk\n");
    assert_eq!(node.sql("SHOW work_mem"), "64MB\n");
}

#[test]
fn an_oversized_file_is_refused_without_being_read() {
    let (node, location, directory) = node_with_location();
    node.sql("CREATE TABLE t AS SELECT 1 a");
    node.sql(&format!("BACKUP INTO {location}"));
    let peak_bytes = || node.memory_kib("VmHWM") << 10;
    let (before, size) = (peak_bytes(), 700 << 20);
    for path in files(&directory.path().join("backups")) {
        let file = std::fs::File::options().write(true).open(&path).unwrap();
        let length = file.metadata().unwrap().len();
        file.set_len(size).unwrap();
        let named = format!("{}\" is altered: {size} bytes", path.file_name().unwrap().display());
        for statement in ["VERIFY BACKUP IN", "RESTORE FROM"] {
            let refusal = error(&node, &format!("{statement} {location}"));
            assert!(refusal.contains(&named), "{refusal}");
        }
        notices(&node, &format!("SHOW BACKUPS IN {location}"));
        file.set_len(length).unwrap();
    }
    assert!(peak_bytes() < before + size / 2, "the node grew from {before} to {}", peak_bytes());
}
