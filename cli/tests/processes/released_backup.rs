//! Restores committed backups: see `README.md` in `fixtures/backup1` and `format10`.

use crate::backup::{backup, start};
use crate::harness::eventually;
use crate::released_store::{format10, unpack};
use crate::restores::{schedules, sql_in};

const FIXTURE: &[u8] = include_bytes!("../fixtures/backup1/backup.tar.gz");
const QUERIES: &str = include_str!("../fixtures/backup1/read.sql");
const RESULTS: &str = include_str!("../fixtures/backup1/read.out");

#[test]
fn an_encrypted_chain_of_format_1_is_restored() {
    let directory = tempfile::tempdir().unwrap();
    let (here, audit) = (directory.path(), directory.path().join("audit.log"));
    unpack(FIXTURE, here);
    std::fs::write(here.join("passphrase"), "it's a fixture\r\n").unwrap();
    let node = start(here, &["--audit-log", audit.to_str().unwrap()]);
    backup(&node, here, &["restore", "backup", "--passphrase-file", "passphrase"]).unwrap();
    assert_eq!(node.sql(QUERIES), RESULTS);
    let read_audit = || std::fs::read_to_string(&audit).ok().filter(|log| log.contains("RESTORE"));
    for output in [eventually("the audit event", read_audit), node.log(), node.sql("SHOW JOBS")] {
        assert!(!output.contains("a fixture"), "{output}");
    }
}

#[test]
fn a_chain_of_release_8c42ae50_is_restored_to_its_end_and_to_an_earlier_time() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    unpack(include_bytes!("../fixtures/format10/backup.tar.gz"), here);
    let node = start(here, &[]);
    backup(&node, here, &["restore", "backup"]).unwrap();
    assert_eq!(node.sql(format10::READS), format10::BEFORE);
    assert_eq!(node.sql(format10::WRITES) + &node.sql(format10::READS), format10::AFTER);
    assert_eq!(schedules(&node, "defaultdb"), ["ttl root paused"]);

    let earlier = ["--as-of", "2025-01-13 12:00:07.558318+00", "--database", "defaultdb"];
    let flags = ["restore", "backup", "--new-db-name", "earlier", "--resume-schedules"];
    backup(&node, here, &[&flags[..], &earlier].concat()).unwrap();
    let insert =
        "SELECT max(id) FROM article; INSERT INTO article DEFAULT VALUES RETURNING id, number";
    assert_eq!(sql_in(&node, "earlier", insert), "61\n62\t62\n");
    assert_eq!(schedules(&node, "earlier"), ["ttl root active"]);
}
