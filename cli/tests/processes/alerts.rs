//! Causes the fault of every shipped alert on real nodes, while Prometheus evaluates the rules.

pub(crate) mod prometheus;

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use launch::Role;
use tempfile::TempDir;

use self::prometheus::Prometheus;
use crate::disk::damage::{check, flush, load, lose_block};
use crate::harness::{Node, connect, free, meridian, run, wait_until};
use crate::metrics::words;
use crate::secure::{SecureCluster, path, succeeds};

pub(crate) const ALERTS: &str = include_str!("../../packaging/monitoring/alerts.yml");
const DAY_MS: i64 = 86_400_000;

/// Nodes whose clocks and disks can be made faulty (`faults.c`).
struct Site {
    nodes: Vec<Option<Node>>,
    /// Each node's SQL, RPC and HTTP address.
    addresses: Vec<[String; 3]>,
    directory: TempDir,
}

impl Site {
    fn start(size: usize, clock_offset_ms: i64) -> Site {
        let (directory, addresses) = (tempfile::tempdir().unwrap(), (0..size).map(|_| free()));
        let nodes = (0..size).map(|_| None).collect();
        let mut site = Site { nodes, addresses: addresses.collect(), directory };
        fs::write(site.file("faults.c"), include_str!("alerts/faults.c")).unwrap();
        let flags = ["-shared", "-fPIC", "-o", "faults.so", "faults.c"];
        succeeds(Command::new("cc").args(flags).current_dir(site.file("")).output().unwrap());
        for index in 0..size {
            fs::create_dir(site.file(&format!("faults{index}"))).unwrap();
            site.restart(index, clock_offset_ms);
        }
        let init = ["init", "--insecure", "--rpc-addr", &site.addresses[0][1]];
        wait_until("init", || size == 1 || run(&init).status.success());
        site.sql("SELECT 1");
        site
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn store(&self, index: usize) -> PathBuf {
        self.file(&format!("store{index}"))
    }

    /// Kills a node if it runs, and starts it.
    fn restart(&mut self, index: usize, clock_offset_ms: i64) {
        self.nodes[index] = None;
        let peers = Vec::from_iter(self.addresses.iter().map(|[_, rpc, _]| rpc.clone()));
        let role = if peers.len() == 1 { Role::Single } else { Role::Member(&peers) };
        let mut command = meridian(&[]);
        command.env("LD_PRELOAD", self.file("faults.so"));
        command.env("FAULTS", self.file(&format!("faults{index}")));
        command.env("CLOCK_OFFSET_MS", clock_offset_ms.to_string());
        let ([sql, rpc, http], zone) = (&self.addresses[index], format!("zone=z{index}"));
        let node = launch::Node::new(command, role, &self.store(index));
        let locality = ["--locality", &zone].into_iter().filter(|_| peers.len() > 1);
        let node = node.flags(["--http-addr", http]).flags(locality);
        self.nodes[index] = Some(Node::launch(node, sql, rpc));
    }

    fn set_fault(&self, index: usize, name: &str, is_on: bool) {
        let file = self.file(&format!("faults{index}/{name}"));
        if is_on { fs::write(file, "") } else { fs::remove_file(file) }.unwrap();
    }

    fn first(&self) -> &Node {
        self.nodes[0].as_ref().unwrap()
    }

    fn sql(&self, statements: &str) -> String {
        self.first().sql(statements)
    }

    fn backup(&self) -> String {
        format!("BACKUP INTO '{}'", path(&self.file("backup")))
    }

    fn watch(&self) -> Prometheus {
        let targets = Vec::from_iter(self.addresses.iter().map(|[.., http]| http.as_str()));
        Prometheus::watch(self.directory.path(), &targets)
    }
}

#[test]
fn the_manual_and_these_tests_cover_every_alert() {
    let page = include_str!("../../../docs/operate/troubleshooting.md");
    for text in [page, include_str!("alerts.rs")] {
        assert_eq!(words(text, "Meridian"), words(ALERTS, "Meridian"));
    }
}

#[test]
#[ignore = "needs prometheus: cargo xtask prometheus"]
fn failed_backups_and_jobs() {
    let site = Site::start(1, 0);
    let (location, backup) = (site.file("backup"), site.backup());
    site.sql(&backup);
    let prometheus = site.watch();
    prometheus.await_result("absent(ALERTS)");
    fs::remove_dir_all(&location).unwrap();
    fs::write(&location, "").unwrap();
    prometheus.expect(&["MeridianBackupFailed", "MeridianJobFailed"], || {
        assert!(!site.first().try_sql(&backup).status.success());
    });
    let elsewhere = format!("BACKUP INTO '{}'", path(&site.file("elsewhere")));
    site.sql(&elsewhere);
    prometheus.expect(&["MeridianBackupFailed"], || {
        site.sql(&format!("CREATE SCHEDULE s FOR {backup} RECURRING '*/2 * * * * *'"));
    });
    fs::remove_file(&location).unwrap();
    prometheus.await_quiet("MeridianBackupFailed");
}

#[test]
#[ignore = "needs prometheus: cargo xtask prometheus"]
fn a_week_without_backups_checks_and_consumers() {
    let mut site = Site::start(1, 0);
    site.sql("SET CLUSTER SETTING scrub.period = '0s'");
    site.sql("SET CLUSTER SETTING replication.slot_retention = '30d'");
    site.sql("SELECT pg_create_logical_replication_slot('s', 'pgoutput')");
    let prometheus = site.watch();
    let overdue = ["MeridianScrubOverdue", "MeridianReplicationSlotLagging"];
    prometheus.expect(&overdue, || site.restart(0, 8 * DAY_MS));
    prometheus.expect(&["MeridianReplicationSlotLost"], || {
        site.sql("SET CLUSTER SETTING replication.slot_retention = '1d'");
    });

    // This rule uses Prometheus's clock, so the backup is taken in the past.
    let mut site = Site::start(1, -26 * DAY_MS / 24);
    site.sql(&site.backup());
    site.restart(0, 0);
    let prometheus = site.watch();
    prometheus.await_result("meridian_backup_last_success_timestamp_seconds > 0");
    prometheus.await_alert_under("MeridianBackupMissing", || ());
    site.sql(&site.backup());
    prometheus.await_quiet("MeridianBackupMissing");
}

#[test]
#[ignore = "needs prometheus: cargo xtask prometheus"]
fn conflicts_and_overload() {
    let site = Site::start(1, 0);
    site.sql("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0)");
    let (prometheus, runtime) = (site.watch(), tokio::runtime::Runtime::new().unwrap());
    let clients = [(); 8].map(|()| runtime.block_on(connect(&site.first().sql)).unwrap());
    let run = |index: usize, text| runtime.block_on(clients[index].batch_execute(text));
    let conflict = || {
        run(0, "BEGIN; SELECT n FROM t").unwrap();
        run(1, "UPDATE t SET n = n + 1").unwrap();
        let error = run(0, "UPDATE t SET n = 0; COMMIT").unwrap_err();
        assert_eq!(error.code().map(|code| code.code()), Some("40001"));
        run(0, "ROLLBACK").unwrap();
    };
    prometheus.expect(&["MeridianSerializationFailures"], conflict);
    prometheus.expect_under("MeridianTransactionConflicts", conflict);

    site.sql("SET CLUSTER SETTING admission.long_statements = 1");
    site.sql("SET CLUSTER SETTING admission.queue_length = 1");
    site.sql("SET CLUSTER SETTING admission.queue_timeout = '10ms'");
    prometheus.expect_under("MeridianOverloaded", || {
        let long = "SELECT count(DISTINCT g) FROM generate_series(1, 100000) g";
        let all = clients.iter().map(|client| client.batch_execute(long));
        runtime.block_on(futures::future::join_all(all));
    });
}

#[test]
#[ignore = "needs prometheus: cargo xtask prometheus"]
fn full_slow_and_damaged_disks() {
    let site = Site::start(1, 0);
    load(site.first());
    let prometheus = site.watch();
    prometheus.await_quiet("MeridianDiskSlow");
    site.set_fault(0, "slow_syncs", true);
    prometheus
        .await_alert_under("MeridianDiskSlow", || drop(site.sql("UPDATE other SET pad = ''")));
    site.set_fault(0, "slow_syncs", false);
    for (alert, fault) in [("MeridianDiskNearlyFull", "nearly_full"), ("MeridianDiskFull", "full")]
    {
        prometheus.expect(&[alert], || site.set_fault(0, fault, true));
        site.set_fault(0, fault, false);
        prometheus.await_quiet(alert);
    }

    let rpc = &site.addresses[0][1];
    prometheus.expect(&["MeridianDamageFound"], || flush(&[site.store(0)], rpc));
    prometheus.expect(&["MeridianDamageUnrepaired"], || {
        lose_block(&site.store(0), 5);
        assert_eq!(check(rpc).status.code(), Some(1));
    });
}

#[test]
#[ignore = "needs prometheus: cargo xtask prometheus"]
fn a_backlog_of_compactions() {
    let site = Site::start(1, 0);
    let prometheus = site.watch();
    site.set_fault(0, "slow_compaction", true);
    let mut loads = 0..;
    prometheus.expect_under("MeridianCompactionBehind", || {
        let name = format!("t{}", loads.next().unwrap());
        // Each load is large enough for a table file of its own.
        let rows = "SELECT repeat('x', 3000) AS a FROM generate_series(1, 1000)";
        let limits = "SET ingest_threshold = 10; SET statement_timeout = '5s'";
        site.first().try_sql(&format!("{limits}; CREATE TABLE {name} AS {rows}"));
    });
}

#[test]
#[ignore = "needs prometheus: cargo xtask prometheus"]
fn sick_and_dead_nodes() {
    let mut site = Site::start(3, 0);
    site.sql("CREATE TABLE t (id int PRIMARY KEY)");
    let splits = Vec::from_iter((1..10).map(|id| format!("({id})"))).join(", ");
    site.sql(&format!("ALTER TABLE t SPLIT AT VALUES {splits}"));
    let prometheus = site.watch();
    let mut zones = (0..3).cycle();
    prometheus.expect_under("MeridianLeaderChurn", || {
        let preference = format!("'[[+zone=z{}]]'", zones.next().unwrap());
        site.sql(&format!("ALTER TABLE t CONFIGURE ZONE USING lease_preferences = {preference}"));
        std::thread::sleep(Duration::from_secs(2));
    });

    prometheus.await_quiet("MeridianNodeSlow");
    site.set_fault(2, "slow_syncs", true);
    prometheus.await_alert_under("MeridianNodeSlow", || {
        site.sql("INSERT INTO t VALUES (1); DELETE FROM t");
    });
    site.set_fault(2, "slow_syncs", false);

    prometheus.expect(&["MeridianClockOffset"], || site.restart(2, 325));
    prometheus.expect(&["MeridianNodeRestarting"], || {
        for restarts in 1..=2 {
            let seen = format!("changes(process_start_time_seconds[15m]) == {restarts}");
            prometheus.await_result(&seen);
            site.restart(2, 325);
        }
    });
    let minority = ["MeridianNodeDown", "MeridianNodeUnreachable", "MeridianRangesUnderReplicated"];
    prometheus.expect(&minority, || site.nodes[2] = None);
    let majority = ["MeridianRangesUnavailable", "MeridianNodeNotReady"];
    prometheus.expect(&majority, || site.nodes[1] = None);
}

#[test]
#[ignore = "needs prometheus: cargo xtask prometheus"]
fn expiring_certificates() {
    for (ca, node, expiring) in [("20d", "10d", "ca"), ("3650d", "5m", "node")] {
        let directory = tempfile::tempdir().unwrap();
        let mut cluster = SecureCluster::new(directory.path(), &["--cert-lifetime", node]);
        let certificates = cluster.store(0).join("certs");
        succeeds(run(&["cert", "create-ca", "--certs-dir", path(&certificates), "--lifetime", ca]));
        cluster.restart(0);
        let prometheus = Prometheus::watch_secure(directory.path(), &cluster, 1);
        let alerts = "ALERTS{alertname='MeridianCertificateExpiring'}";
        let named = format!("{alerts} and on(certificate) ALERTS{{certificate='{expiring}'}}");
        prometheus.await_result(&format!("count({named}) == 1 and count({alerts}) == 1"));
    }
}
