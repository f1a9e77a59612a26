//! SQLite databases.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use rusqlite::Connection;

use super::compressed::gzip;
use super::{Fixture, assert_mentions};
use crate::harness::{meridian, text};

/// Creates a database in a directory of its own.
fn create(fixture: &Fixture, script: &str) -> (PathBuf, Connection) {
    let directory = fixture.directory.path().join("a ?#% b");
    std::fs::create_dir(&directory).unwrap();
    let connection = Connection::open(directory.join("app.db")).unwrap();
    connection.execute_batch("PRAGMA synchronous = OFF; PRAGMA foreign_keys = OFF").unwrap();
    connection.execute_batch(script).unwrap();
    (directory.join("app.db"), connection)
}

/// Imports a database that must load, and returns the output and the notes.
fn import(fixture: &Fixture, path: &Path, flags: &str) -> (String, String) {
    let mut command = meridian(&["import", "--url", &fixture.node.url()]);
    let output = command.arg(path).args(flags.split_whitespace()).output().unwrap();
    assert!(output.status.success(), "{}", text(&output.stderr));
    (text(&output.stdout), text(&output.stderr))
}

fn left_out(notes: &str) -> Vec<&str> {
    notes.lines().filter_map(|line| line.strip_prefix("left out: ")).collect()
}

#[test]
fn a_database_accepts_and_refuses_the_same_writes_afterwards() {
    let fixture = Fixture::new();
    let (path, sqlite) = create(
        &fixture,
        r#"CREATE TABLE Item (
            Id INTEGER PRIMARY KEY,
            owner INTEGER REFERENCES [Person] ON DELETE CASCADE, -- a comment, (with a comma
            code TEXT CHECK (code LIKE 'a\%'),
            gone BOOLEAN NOT NULL DEFAULT 0 CHECK (gone IN (0, 1)),
            n INT DEFAULT '4' CONSTRAINT small CHECK (100 / n > 10),
            twice INT AS (n * 2 + 1),
            shelf, slot,
            FOREIGN KEY (shelf, slot) REFERENCES place DEFERRABLE INITIALLY DEFERRED);
        CREATE TABLE Person (
            id INTEGER PRIMARY KEY AUTOINCREMENT,
            email VARCHAR(3) COLLATE NOCASE UNIQUE,
            nick TEXT DEFAULT "it's\" CHECK (length(trim(nick)) BETWEEN 1 AND 9),
            since DATETIME NOT NULL DEFAULT CURRENT_TIMESTAMP);
        CREATE TABLE place (slot INT, shelf TEXT, PRIMARY KEY (shelf, slot)) WITHOUT ROWID;
        CREATE UNIQUE INDEX live_code ON Item (code COLLATE NOCASE DESC) WHERE gone = 0;
        CREATE UNIQUE INDEX nicks ON Person (lower(nick) || (id % 2));
        INSERT INTO Person (id, email, nick) VALUES (1, 'Ann@example.com', 'A'), (9, 'b', 'B');
        DELETE FROM Person WHERE id = 9;
        INSERT INTO place VALUES (1, 'top');
        INSERT INTO Item (Id, owner, code, shelf, slot) VALUES (5, 1, 'a\1', 'top', 1);"#,
    );
    import(&fixture, &path, "--dry-run");
    assert_eq!(fixture.node.sql("SELECT to_regclass('item')"), "NULL\n");
    let (output, notes) = import(&fixture, &path, "");
    assert_eq!(
        output,
        "imported 1 row into item\nimported 1 row into person\nimported 1 row into place\n"
    );
    assert!(left_out(&notes).is_empty(), "{notes}");
    sqlite.execute_batch("PRAGMA foreign_keys = ON").unwrap();
    for (statement, is_valid) in [
        ("INSERT INTO person (email) VALUES ('c')", true),
        ("INSERT INTO item (owner, code, n) VALUES (10, 'A\\2', 0)", true),
        ("INSERT INTO item (owner, code, gone) VALUES (10, 'a\\2', true)", true),
        ("INSERT INTO item (code) VALUES ('a\\2')", false),
        ("INSERT INTO item (code) VALUES ('a%')", false),
        ("INSERT INTO item (n) VALUES (10)", false),
        ("INSERT INTO item (id) VALUES (5)", false),
        ("INSERT INTO item (owner) VALUES (2)", false),
        ("INSERT INTO item (shelf, slot) VALUES ('top', 2)", false),
        ("INSERT INTO person (id, email, nick) VALUES (20, 'ANN@example.com', 'x')", false),
        ("INSERT INTO person (id, nick) VALUES (3, 'a')", false),
        ("INSERT INTO person (id, nick) VALUES (3, '  ')", false),
        ("INSERT INTO person (id, nick, since) VALUES (3, 'y', NULL)", false),
        ("INSERT INTO place VALUES (1, 'top')", false),
        (
            "BEGIN; UPDATE item SET shelf = 'top', slot = 3; INSERT INTO place VALUES (3, 'top'); COMMIT",
            true,
        ),
        ("DELETE FROM person WHERE id = 1", true),
    ] {
        assert_eq!(sqlite.execute_batch(statement).is_ok(), is_valid, "SQLite: {statement}");
        let output = fixture.node.try_sql(statement);
        assert_eq!(output.status.success(), is_valid, "{statement}\n{}", text(&output.stderr));
    }
    let query = "SELECT string_agg(i.id || ' ' || owner || ' ' || twice || ' ' || nick, ',' \
        ORDER BY i.id) FROM item i JOIN person p ON p.id = owner";
    let expected: String = sqlite.query_row(query, [], |row| row.get(0)).unwrap();
    assert_eq!(expected, "6 10 1 it's\\,7 10 9 it's\\");
    assert_eq!(fixture.node.sql(&format!("SELECT ({query}) = $${expected}$$")), "t\n");
    assert_eq!(fixture.node.sql("SELECT count(*) FROM item"), "2\n");

    let again = fixture.run("import", &[path.to_str().unwrap()]).unwrap_err();
    assert_mentions(&again, &["\"item\" exists already"]);
}

#[test]
fn checks_ignore_the_case_of_ascii_letters_only() {
    let fixture = Fixture::new();
    let (path, sqlite) = create(
        &fixture,
        "CREATE TABLE t (a TEXT CHECK (a LIKE 'éa%'), b TEXT CHECK (b = lower(b)),
            c TEXT CHECK (upper(c) = 'ÉA'), d TEXT, UNIQUE (d COLLATE NOCASE));
        CREATE UNIQUE INDEX folded ON t (lower(b))",
    );
    let (_, notes) = import(&fixture, &path, "");
    assert!(left_out(&notes).is_empty(), "{notes}");
    for (rest, is_valid) in [
        ("(a) VALUES ('éA')", true),
        ("(a) VALUES ('Éa')", false),
        ("(b) VALUES ('É')", true),
        ("(b) VALUES ('A')", false),
        ("(c) VALUES ('Éa')", true),
        ("(c) VALUES ('éa')", false),
        ("(b) VALUES ('é')", true),
        ("(b) VALUES ('é')", false),
        ("(d) VALUES ('Éa'), ('éa')", true),
        ("(d) VALUES ('éA')", false),
    ] {
        let statement = format!("INSERT INTO t {rest}");
        assert_eq!(sqlite.execute_batch(&statement).is_ok(), is_valid, "SQLite: {statement}");
        let output = fixture.node.try_sql(&statement);
        assert_eq!(output.status.success(), is_valid, "{statement}\n{}", text(&output.stderr));
    }
    let indexes = fixture.node.sql("SELECT indexdef FROM pg_indexes WHERE tablename = 't'");
    assert_mentions(&indexes, &["(lower(b))", "(lower(d))"]);
}

#[test]
fn nocase_never_folds_other_letters_unasked() {
    let fixture = Fixture::new();
    let (path, _) = create(
        &fixture,
        "CREATE TABLE person (name TEXT COLLATE NOCASE UNIQUE);
        INSERT INTO person VALUES ('Émile'), ('émile')",
    );
    let refusal = |line| fixture.run(line, &[path.to_str().unwrap()]).unwrap_err();
    assert_mentions(&refusal("import"), &["'É'", "--citext \"person.name\"", "--text"]);
    assert_mentions(&refusal("import --citext name"), &["unique key", "--skip-failed-keys"]);
    import(&fixture, &path, "--text person.name");
    assert_eq!(fixture.node.sql("SELECT name FROM person WHERE name = 'émile'"), "émile\n");
    let again = fixture.node.try_sql("INSERT INTO person VALUES ('éMILE')");
    assert_mentions(&text(&again.stderr), &["23505"]);
}

#[test]
fn a_nocase_column_refuses_the_letters_that_it_would_fold() {
    let fixture = Fixture::new();
    let (path, _) = create(
        &fixture,
        "CREATE TABLE person (name TEXT COLLATE NOCASE, other TEXT COLLATE NOCASE);
        INSERT INTO person VALUES ('Ann', 'Bob')",
    );
    import(&fixture, &path, "--citext other");
    for name in ["Émile", "émile"] {
        let refused = fixture.node.try_sql(&format!("INSERT INTO person VALUES ('{name}')"));
        assert_mentions(&text(&refused.stderr), &["23514", "nocase_ascii_only_name"]);
    }
    fixture.node.sql("INSERT INTO person VALUES ('李 €', 'Émile')");
    assert_eq!(fixture.node.sql("SELECT other FROM person WHERE name = 'ANN'"), "Bob\n");
}

#[test]
fn an_applications_columns_get_their_declared_types() {
    let fixture = Fixture::new();
    let (path, sqlite) = create(
        &fixture,
        r#"CREATE TABLE "User" (id INTEGER PRIMARY KEY,
            "isAdmin" BOOLEAN NOT NULL DEFAULT 'f' CHECK ("isAdmin" IN ('t', 'f')),
            made DATETIME NOT NULL DEFAULT CURRENT_TIMESTAMP,
            seen TIMESTAMP NOT NULL DEFAULT (datetime('now', 'localtime')),
            ends DATETIME NOT NULL DEFAULT (strftime('%s', 'now', '+7 days')),
            day DATE NOT NULL DEFAULT 0,
            stamp TEXT DEFAULT (strftime('%Y-%m-%dT%H:%M:%SZ')));
        INSERT INTO "User" VALUES (1, 't', 1706702400123, 2460341.0, 1706702400, 1706659200, ''),
            (2, 'f', '2024-02-01 08:00:00', '2024-02-01 08:00:00', -1, 0, '')"#,
    );
    let (_, notes) = import(&fixture, &path, "--keep-names");
    assert!(left_out(&notes).is_empty(), "{notes}");
    assert_eq!(
        fixture.node.sql(r#"SELECT "isAdmin", made, seen, ends, day FROM "User" ORDER BY id"#),
        "t\t2024-01-31 12:00:00.123\t2024-01-31 12:00:00\t2024-01-31 12:00:00\t2024-01-31\n\
        f\t2024-02-01 08:00:00\t2024-02-01 08:00:00\t1969-12-31 23:59:59\t1970-01-01\n"
    );
    let insert = r#"SET TimeZone = 'Asia/Tokyo'; INSERT INTO "User" DEFAULT VALUES
        RETURNING id, "isAdmin", seen - made, ends - made, day, now() - stamp::timestamptz < '1 s'"#;
    assert_eq!(fixture.node.sql(insert), "3\tf\t09:00:00\t7 days\t1970-01-01\tt\n");

    fixture.node.sql("CREATE TABLE typed (made timestamptz)");
    import(&fixture, &path, "--table typed --skip-unknown-columns");
    assert_eq!(fixture.node.sql("SELECT min(made) FROM typed"), "2024-01-31 12:00:00.123+00\n");

    sqlite.execute_batch("CREATE TABLE old (at DATE); INSERT INTO old VALUES (86400000)").unwrap();
    let error = fixture.run("import --table old", &[path.to_str().unwrap()]).unwrap_err();
    assert_mentions(&error, &["\"old.at\"", "--time-unit"]);
    import(&fixture, &path, "--table dates --from old --time-unit milliseconds");
    import(&fixture, &path, "--table numbers --from old --time-unit none");
    assert_eq!(fixture.rows("dates") + &fixture.rows("numbers"), "(1970-01-02)\n(86400000)\n");
}

#[test]
fn every_value_arrives_and_all_else_is_listed() {
    let fixture = Fixture::new();
    let (path, sqlite) = create(
        &fixture,
        r#"CREATE TABLE v (i INT, mixed INT, r REAL, d DECIMAL(4,1), flag BOOL, b BLOB, nul TEXT,
            day DATE, at DATETIME, epoch DATETIME, doc JSON, t TEXT);
        INSERT INTO v VALUES (-9223372036854775808, 1, 0.1 + 0.2, 12345.678, 2, x'00ff', 'a' || char(0),
            '2024-01-31', '2024-01-31T10:00:00.5Z', 1700000000, '{"a":1}', '');
        INSERT INTO v VALUES (NULL, 'n/a', 9e999, 5, 1, '', 'b', NULL, NULL, NULL, 7, ' x ');
        CREATE TABLE "a ""b""; c" (xmin TEXT PRIMARY KEY, "É f" UNIQUE ON CONFLICT IGNORE
            CHECK ("É f" GLOB '1*'), up AS (upper(xmin)), o INT DEFAULT (random()) REFERENCES p);
        INSERT INTO "a ""b""; c" VALUES (NULL, 1, 7), ('é', '1', NULL);
        CREATE TABLE p (id INTEGER PRIMARY KEY, untyped REFERENCES p);
        CREATE INDEX typed ON v (typeof(i));
        CREATE VIEW w AS SELECT 1;
        CREATE TRIGGER g AFTER INSERT ON p BEGIN SELECT 1; END;
        CREATE VIRTUAL TABLE notes USING fts4(body);
        INSERT INTO notes (rowid, body) VALUES (3, 'kept');
        PRAGMA user_version = 12;"#,
    );
    sqlite.execute_batch(&format!("CREATE INDEX deep ON p (id{})", " + id".repeat(990))).unwrap();
    let error = fixture.run("import", &[path.to_str().unwrap()]).unwrap_err();
    assert_mentions(&error, &["the unique key (\"É f\")", "--skip-failed-keys"]);
    let (_, notes) = import(&fixture, &path, "--skip-failed-keys --time-unit none");
    assert_eq!(
        fixture.columns("v"),
        "i bigint, mixed text, r double precision, d numeric, flag bigint, b bytea, nul bytea, \
        day date, at timestamp with time zone, epoch bigint, doc jsonb, t text"
    );
    assert_eq!(
        fixture.node.sql(
            "SELECT i, mixed, r, d, flag, encode(b, 'hex'), encode(nul, 'hex'), day, \
            at AT TIME ZONE 'UTC', epoch, doc, t FROM v ORDER BY i"
        ),
        "-9223372036854775808\t1\t0.30000000000000004\t12345.678\t2\t00ff\t6100\t2024-01-31\t\
        2024-01-31 10:00:00.5\t1700000000\t{\"a\": 1}\t\n\
        NULL\tn/a\tInfinity\t5\t1\t\t62\tNULL\tNULL\tNULL\t7\t x \n"
    );
    assert_eq!(fixture.rows(r#""a ""b""; c""#), "(,1,,7)\n(é,1,é,)\n");
    assert_eq!(fixture.rows("notes"), "(kept,3)\n");
    assert_mentions(
        &notes,
        &["\"v.mixed\" is text", "\"v.flag\" is bigint", "\"v.nul\" is bytea", "\"xmin_2\""],
    );
    let listed = left_out(&notes);
    let listed: Vec<_> = listed.into_iter().filter(|it| !it.contains("the storage of")).collect();
    let expected = [
        "view \"w\": CREATE VIEW",
        "trigger \"g\": CREATE TRIGGER",
        "the module of \"notes\"",
        "user_version, which is 12",
        "index \"typed\"",
        "upper(xmin)",
        "random()",
        "the primary key of",
        "GLOB",
        "ON CONFLICT",
        "index \"deep\"",
        "the unique key (\"É f\")",
        "for the existing rows, the foreign key (o)",
    ];
    assert_eq!(listed.len(), expected.len(), "{notes}");
    listed.iter().zip(expected).for_each(|(line, part)| assert_mentions(line, &[part]));
    let orphan = fixture.node.try_sql(r#"INSERT INTO "a ""b""; c" (o) VALUES (8)"#);
    assert_mentions(&text(&orphan.stderr), &["foreign key"]);
}

#[test]
fn the_source_is_read_with_its_log_and_stays_unchanged() {
    let fixture = Fixture::new();
    let (path, writer) = create(
        &fixture,
        "PRAGMA journal_mode = WAL; CREATE TABLE a (id INTEGER PRIMARY KEY, u BLOB, price TEXT);
        CREATE TABLE b (n); INSERT INTO a VALUES (1, zeroblob(16), '1.234,5');
        BEGIN; INSERT INTO a VALUES (2, NULL, NULL)",
    );
    // Every reader marks its position in the shared-memory file.
    let files = || -> BTreeMap<_, _> {
        let paths = path.parent().unwrap().read_dir().unwrap().map(|it| it.unwrap().path());
        let content = |it: &Path| (!it.ends_with("app.db-shm")).then(|| std::fs::read(it).unwrap());
        paths.map(|it| (it.clone(), content(&it))).collect()
    };
    let before = files();
    assert_eq!(import(&fixture, &path, "--table a").0, "imported 1 row into a\n");
    assert!(files() == before && before.len() == 3);

    writer.execute_batch("INSERT INTO a VALUES (3, NULL, ''); COMMIT").unwrap();
    drop(writer);
    let before = files();
    fixture.node.sql("CREATE TABLE typed (id int, u uuid, price numeric)");
    let (_, notes) = import(&fixture, &path, "--table typed --from a");
    assert_mentions(&notes, &["NULL, not the empty string"]);
    assert_eq!(
        fixture.rows("typed"),
        "(1,00000000-0000-0000-0000-000000000000,1234.5)\n(2,,)\n(3,,)\n"
    );
    assert!(files() == before && before.len() == 1);

    let file = std::fs::read(&path).unwrap();
    assert_mentions(&fixture.import("c", &file, "").unwrap_err(), &["[\"a\", \"b\"]", "--from"]);
    let error = fixture.import("c", &file[..file.len() - 4096], "--from a").unwrap_err();
    assert_mentions(&error, &["damaged, incomplete"]);
    assert_mentions(&fixture.notes("c", &gzip(&file), "--from a"), &["-wal file"]);
    assert_eq!(fixture.rows("c").lines().count(), 3);
}
