//! A file in a format that a command does not read is refused by name.

use super::Fixture;

#[test]
fn import_names_other_formats() {
    let fixture = Fixture::new();
    let cases: [(&[u8], &str); 6] = [
        (b"<?xml version='1.0'?>\n<a>\n</a>\n", "is XML,"),
        (b"<TABLE>\n<tr><td>1</td></tr>\n", "is HTML,"),
        (b"| a | b |\n|---|---|\n| x | y |\n", "Markdown"),
        (b"--\n-- PostgreSQL database dump\n--\n", "meridian sql -f"),
        (b"PGDMP\x01\x0e\0\x04", "pg_restore"),
        (b"\xfd7zXZ\0\0", "xz -dc"),
    ];
    for (file, name) in cases {
        let error = fixture.import("t", file, "").unwrap_err();
        assert!(error.contains(name), "{}\n{error}", file.escape_ascii());
    }
    assert_eq!(fixture.node.sql("SELECT to_regclass('t')"), "NULL\n");
}

#[test]
fn a_missing_table_name_is_a_usage_error() {
    let fixture = Fixture::new();
    let path = fixture.directory.path().join("in.csv");
    std::fs::write(&path, "a,b\n1,2\n").unwrap();
    let output = super::meridian(&["import", "--url", &fixture.node.url()]).arg(path).output();
    assert_eq!(output.unwrap().status.code(), Some(2));
}

#[test]
fn csv_that_resembles_another_format_still_loads() {
    let fixture = Fixture::new();
    for (number, (file, flags, rows)) in [
        ("[id],[n]\n1,2\n", "", 1),
        ("{\"a\":1}\t5\n{\"a\":2}\t7\n", "", 2),
        ("[2024]\nid,n\n1,2\n3,4\n", "", 2),
        ("PGDMP,n\nx,2\n", "", 1),
        ("{\"a\":1}\n{\"a\":2}\n", "--format csv", 1),
        ("{\"a\":1}\n{\"a\":2}\n", "--header-rows 0", 2),
        ("{\"a\":1,\"b\":2}\n{\"a\":3,\"b\":4}\n", "--separator none --header-rows 0", 2),
    ]
    .into_iter()
    .enumerate()
    {
        let table = format!("t{number}");
        let notes = fixture.notes(&table, file.as_bytes(), flags);
        assert_eq!(notes.contains("looks like JSON"), flags.contains("--header"), "{notes}");
        assert_eq!(fixture.rows(&table).lines().count(), rows, "{file}");
    }
}

#[test]
fn a_script_that_is_an_archive_is_named() {
    let fixture = Fixture::new();
    let tar = [&b"toc.dat"[..], &[0; 250], b"ustar\x0000"].concat();
    let cases: [(&[u8], &str); 3] = [
        (b"PGDMP\x01\x0e\0\x04\x08\x01", "pg_dump archive in custom format"),
        (&tar, "pg_restore"),
        (b"\x1f\x8b\x08\0", "gzip -dc"),
    ];
    for (file, name) in cases {
        std::fs::write(fixture.directory.path().join("dump"), file).unwrap();
        let error = fixture.run("sql -f dump", &[]).unwrap_err();
        assert!(error.contains(name) && error.contains("not an SQL script"), "{error}");
    }
}
