//! Restores a committed backup: see `fixtures/backup1/README.md`.

use std::io::Write;
use std::process::{Command, Stdio};

use crate::backup::{backup, start};
use crate::harness::eventually;

const FIXTURE: &[u8] = include_bytes!("../fixtures/backup1/backup.tar.gz");
const QUERIES: &str = include_str!("../fixtures/backup1/read.sql");
const RESULTS: &str = include_str!("../fixtures/backup1/read.out");

#[test]
fn an_encrypted_chain_of_format_1_is_restored() {
    let directory = tempfile::tempdir().unwrap();
    let (here, audit) = (directory.path(), directory.path().join("audit.log"));
    let mut tar = Command::new("tar");
    let mut tar = tar.args(["-xzf", "-", "-C"]).arg(here).stdin(Stdio::piped()).spawn().unwrap();
    tar.stdin.take().unwrap().write_all(FIXTURE).unwrap();
    assert!(tar.wait().unwrap().success());
    std::fs::write(here.join("passphrase"), "it's a fixture\r\n").unwrap();
    let node = start(here, &["--audit-log", audit.to_str().unwrap()]);
    backup(&node, here, &["restore", "backup", "--passphrase-file", "passphrase"]).unwrap();
    assert_eq!(node.sql(QUERIES), RESULTS);
    let read_audit = || std::fs::read_to_string(&audit).ok().filter(|log| log.contains("RESTORE"));
    for output in [eventually("the audit event", read_audit), node.log(), node.sql("SHOW JOBS")] {
        assert!(!output.contains("a fixture"), "{output}");
    }
}
