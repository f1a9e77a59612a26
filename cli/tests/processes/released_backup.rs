//! Restores committed backups: see `README.md` in each directory of `fixtures`.

use crate::backup::{backup, start};
use crate::harness::{eventually, wait_until};
use crate::released_store::{RELEASE_0_1_0, RELEASE_0_2_0, RELEASE_0_3_0, Release, unpack};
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

/// `paused` and `resumed` are the schedules of a restore without and with `--resume-schedules`.
fn check_chain(release: &Release, paused: &[&str], resumed: &[&str]) {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    release.unpack("backup", here);
    let node = start(here, &[]);
    backup(&node, here, &["restore", "backup"]).unwrap();
    if release.cluster_version >= 3 {
        wait_until("the settings apply", || node.sql("SHOW CLUSTER SETTING gc.age") == "7h\n");
    }
    assert_eq!(release.run(&node, "read"), release.output("read"));
    assert_eq!(release.run(&node, "write") + &release.run(&node, "read"), release.output("write"));
    assert_eq!(schedules(&node, "defaultdb"), paused);

    let time = release.output("change");
    let earlier = ["--as-of", time.trim_end(), "--database", "defaultdb"];
    let flags = ["restore", "backup", "--new-db-name", "earlier", "--resume-schedules"];
    backup(&node, here, &[&flags[..], &earlier].concat()).unwrap();
    let insert =
        "SELECT max(id) FROM article; INSERT INTO article DEFAULT VALUES RETURNING id, number";
    assert_eq!(sql_in(&node, "earlier", insert), "61\n62\t62\n");
    assert_eq!(schedules(&node, "earlier"), resumed);
}

#[test]
fn a_chain_of_release_0_1_0_is_restored_to_its_end_and_to_an_earlier_time() {
    check_chain(&RELEASE_0_1_0, &["ttl root paused"], &["ttl root active"]);
}

const PAUSED: [&str; 3] = ["daily staff paused", "idle root paused", "ttl root paused"];
const RESUMED: [&str; 3] = ["daily staff active", "idle root paused", "ttl root active"];

#[test]
fn a_chain_of_release_0_2_0_is_restored_to_its_end_and_to_an_earlier_time() {
    check_chain(&RELEASE_0_2_0, &PAUSED, &RESUMED);
}

#[test]
fn a_chain_of_release_0_3_0_is_restored_to_its_end_and_to_an_earlier_time() {
    check_chain(&RELEASE_0_3_0, &PAUSED, &RESUMED);
}
