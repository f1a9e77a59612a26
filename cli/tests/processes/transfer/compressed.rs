//! Input that gzip or zstd compresses.

use std::io::Write;
use std::process::Stdio;

use flate2::Compression;
use flate2::write::GzEncoder;

use super::{Fixture, assert_mentions};
use crate::harness::{meridian, text};

pub(super) fn gzip(content: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(content).unwrap();
    encoder.finish().unwrap()
}

fn zstd(content: &[u8]) -> Vec<u8> {
    let mut encoder = zstd::Encoder::new(Vec::new(), 1).unwrap();
    encoder.include_checksum(true).unwrap();
    encoder.write_all(content).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn compressed_input_loads_whole_or_not_at_all() {
    let fixture = Fixture::new();
    let rows = "(1,Ann)\n(2,Bob)\n";
    for (method, compress) in [("gzip", gzip as fn(&[u8]) -> Vec<u8>), ("zstd", zstd)] {
        let file = [compress(b"id,name\n1,Ann\n"), compress(b"2,Bob\n")].concat();
        let mut flipped = file.clone();
        *flipped.last_mut().unwrap() ^= 1;
        let trailing = [&file[..], b"3,Cy\n"].concat();
        for damaged in [&file[..file.len() - 1], &file[..12], &flipped[..], &trailing[..]] {
            let error = fixture.import(method, damaged, "").unwrap_err();
            assert_mentions(&error, &[&format!("the {method} data is damaged, incomplete")]);
        }
        assert_mentions(&fixture.import(method, &compress(&file), "").unwrap_err(), &["twice"]);
        fixture.import(method, &file, "").unwrap();
        assert_eq!(fixture.rows(method), rows);
    }

    // The name without `.gz` settles the separator.
    std::fs::write(fixture.directory.path().join("a.tsv.gz"), gzip(b"a,x\tb\nc,y\t1\n")).unwrap();
    fixture.run("import --table named a.tsv.gz", &[]).unwrap();
    assert_eq!(fixture.rows("named"), "(\"c,y\",1)\n");

    let mut command = meridian(&["import", "--url", &fixture.node.url(), "--table", "piped", "-"]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let json = zstd(br#"[{"id":1,"name":"Ann"},{"id":2,"name":"Bob"}]"#);
    child.stdin.take().unwrap().write_all(&json).unwrap();
    assert_eq!(text(&child.wait_with_output().unwrap().stdout), "imported 2 rows into piped\n");
    assert_eq!(fixture.rows("piped"), rows);

    let bomb = [zstd(b"%PDF-"), zstd(&vec![b' '; 1 << 20]).repeat(65)].concat();
    let error = fixture.import("t", &bomb, "").unwrap_err();
    assert_mentions(&error, &["limit of 64 MiB", "--max-expansion"]);
    let error = fixture.import("t", &bomb, "--max-expansion 100000").unwrap_err();
    assert_mentions(&error, &["a PDF document"]);
}
