//! `/metrics`, and the alert rules and dashboard that use it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;

use crate::alerts::ALERTS;
use crate::alerts::prometheus::Prometheus;
use crate::harness::{Cluster, eventually};
use crate::http::{Reply, send};
use crate::secure::{SecureCluster, path, succeeds};

const DASHBOARD: &str = include_str!("../../packaging/monitoring/grafana.json");

fn scrape_as(cluster: &SecureCluster, user: &str, password: &str) -> Option<Reply> {
    let login = BASE64_STANDARD.encode(format!("{user}:{password}"));
    let header = format!("Authorization: Basic {login}");
    send(cluster.http_address(0), Some(&cluster.ca()), "GET /metrics", &[&header], "")
}

/// Waits for a scrape that includes the job and disk metrics, which are read in the background.
fn complete_scrape(cluster: &SecureCluster) -> String {
    eventually("a complete scrape", || {
        let reply = scrape_as(cluster, "root", &cluster.password())?;
        let is_complete = reply.head.contains("version=0.0.4")
            && ["meridian_jobs", "meridian_disk_capacity"]
                .iter()
                .all(|name| reply.body.contains(name));
        is_complete.then_some(reply.body)
    })
}

fn series(scrape: &str) -> BTreeMap<String, f64> {
    let lines = scrape.lines().filter(|line| !line.starts_with('#'));
    let pairs = lines.map(|line| line.rsplit_once(' ').unwrap());
    pairs.map(|(name, value)| (name.to_owned(), value.parse().unwrap())).collect()
}

pub(crate) fn words<'t>(text: &'t str, prefix: &str) -> BTreeSet<&'t str> {
    let all = text.split(|c: char| !c.is_alphanumeric() && c != '_');
    all.filter(|word| word.starts_with(prefix) && word.len() > prefix.len()).collect()
}

#[test]
fn a_secure_node_serves_metrics_only_to_monitors_and_also_without_a_majority() {
    let mut cluster = SecureCluster::temporary(3);
    cluster.sql(0, "CREATE USER app PASSWORD 'a:b'; CREATE USER watcher PASSWORD 'c:d'");
    cluster.sql(0, "GRANT pg_monitor TO watcher, app");
    let await_status = |cluster: &SecureCluster, user, password, status| {
        eventually(&format!("{user} gets {status}"), || {
            scrape_as(cluster, user, password).filter(|reply| reply.status == status)
        })
    };
    // The node's copy of the roles must be current, or refusals would exhaust the throttle.
    std::thread::sleep(std::time::Duration::from_secs(2));
    assert!(await_status(&cluster, "app", "a:b", 200).body.contains("meridian_replicas"));
    cluster.sql(0, "REVOKE pg_monitor FROM app");
    let mut refusals = vec![await_status(&cluster, "app", "a:b", 403)];

    let get = |path: &str, headers: &[&str]| {
        send(cluster.http_address(0), Some(&cluster.ca()), &format!("GET {path}"), headers, "")
    };
    assert_eq!(get("/health", &[]).unwrap().status, 200);
    for reply in [
        get("/metrics", &[]),
        get("/metrics", &["Authorization: Basic !"]),
        scrape_as(&cluster, "watcher", "wrong"),
        scrape_as(&cluster, "nobody", "c:d"),
    ] {
        let reply = reply.unwrap();
        assert!(reply.status == 401 && reply.head.contains("www-authenticate: Basic"), "{reply:?}");
        refusals.push(reply);
    }
    assert!(refusals.iter().all(|reply| !reply.body.contains("meridian_")), "{refusals:?}");
    cluster.await_audit(0, &["metrics_login", "watcher", "wrong password"]);

    (1..3).for_each(|index| cluster.kill(index));
    std::thread::sleep(std::time::Duration::from_secs(2));
    assert_eq!(scrape_as(&cluster, "watcher", "c:d").unwrap().status, 200);
}

#[test]
fn a_fixed_set_of_series_counts_the_work_and_feeds_all_rules_and_panels() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = SecureCluster::start(directory.path(), 1);
    cluster.sql(0, &format!("BACKUP INTO '{}'", path(&directory.path().join("backup"))));
    let first = complete_scrape(&cluster);
    let used = &words(ALERTS, "meridian_") | &words(DASHBOARD, "meridian_");
    assert_eq!(&used - &words(&first, "meridian_"), BTreeSet::new());

    cluster.sql(0, "CREATE TABLE t (a int); INSERT INTO t VALUES (1); INSERT INTO t VALUES (2)");
    let (before, after) = (series(&first), series(&complete_scrape(&cluster)));
    assert!(before.keys().eq(after.keys()));
    let growth = |name: &str| after[name] - before[name];
    assert_eq!(growth("meridian_sql_statement_duration_seconds_count{kind=\"insert\"}"), 2.0);
    assert!(growth("meridian_raft_log_syncs_total") > 0.0);
    assert!(growth("meridian_raft_entries_applied_total") > 0.0);
    if cfg!(target_os = "linux") {
        // Nodes find these threads by name, so a renamed one would vanish silently.
        for thread in ["consensus", "log", "apply", "sync", "flush"] {
            let name = format!("meridian_thread_cpu_seconds_total{{thread=\"{thread}\"}}");
            assert!(after.contains_key(&name), "{name}");
        }
    }
    let backup = after["meridian_backup_last_success_timestamp_seconds{scope=\"cluster\"}"];
    assert!((0.0..3_600.0).contains(&(backup - after["process_start_time_seconds"])));
    assert_eq!(after["meridian_backup_failing"], 0.0);

    let file = directory.path().join("file");
    fs::write(&file, "").unwrap();
    let backup_into_file = format!("BACKUP INTO '{}'", path(&file));
    cluster.sql(0, &format!("CREATE SCHEDULE s FOR {backup_into_file} RECURRING '* * * * * *'"));
    let failing = eventually("the failed backup is reported", || {
        Some(series(&complete_scrape(&cluster))).filter(|it| it["meridian_backup_failing"] == 1.0)
    });
    assert!(failing["meridian_backup_last_failure_timestamp_seconds"] > backup);
}

#[test]
fn each_range_is_counted_once_while_nodes_fail() {
    let mut cluster = Cluster::temporary();
    for (live, expected) in [(3, [1.0, 0.0, 0.0]), (2, [1.0, 1.0, 0.0]), (1, [1.0, 0.0, 1.0])] {
        eventually(&format!("the range counts of {live} nodes"), || {
            let scrape = |index| {
                let reply = send(cluster.http_address(index), None, "GET /metrics", &[], "")?;
                (reply.status == 200).then(|| series(&reply.body))
            };
            let all: Vec<_> = (0..live).map(scrape).collect::<Option<_>>()?;
            let shares = ["", "_under_replicated", "_unavailable"].map(|suffix| {
                let counts = all.iter().map(|node| node[&format!("meridian_ranges{suffix}")]);
                counts.sum::<f64>() / all[0]["meridian_replicas"]
            });
            let is_noticed = all[0]["meridian_nodes_unreachable"] == (3 - live) as f64;
            (shares == expected && is_noticed).then_some(())
        });
        cluster.kill(live - 1);
    }
}

#[test]
fn a_restarting_node_counts_no_range_a_second_time() {
    let mut cluster = Cluster::temporary();
    let counts = |cluster: &Cluster, index| {
        let reply = send(cluster.http_address(index), None, "GET /metrics", &[], "")?;
        let all = (reply.status == 200).then(|| series(&reply.body))?;
        Some(
            ["ranges", "ranges_unavailable", "raft_leaders"]
                .map(|it| all[&format!("meridian_{it}")]),
        )
    };
    cluster.node(0).sql("SELECT 1");
    // The node hears from no peer, as in the first moment of every restart.
    (0..3).for_each(|index| cluster.kill(index));
    cluster.restart(0);
    assert_eq!(eventually("a scrape", || counts(&cluster, 0)), [0.0; 3]);
    eventually("the outage counts", || counts(&cluster, 0).filter(|[_, lost, _]| *lost > 0.0));
}

#[test]
#[ignore = "needs prometheus and promtool: cargo xtask prometheus"]
fn prometheus_scrapes_three_nodes_and_fires_alerts() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = SecureCluster::start(directory.path(), 3);
    cluster.sql(0, &format!("BACKUP INTO '{}'", path(&directory.path().join("backup"))));
    let prometheus = Prometheus::watch_secure(directory.path(), &cluster, 3);
    let (config, scrape) = (&prometheus.config, directory.path().join("metrics"));
    fs::write(&scrape, complete_scrape(&cluster)).unwrap();
    let scrape = File::open(scrape).unwrap();
    succeeds(Command::new("promtool").args(["check", "metrics"]).stdin(scrape).output().unwrap());
    succeeds(Command::new("promtool").args(["check", "config", path(config)]).output().unwrap());

    let await_result = |query: &str| prometheus.await_result(query);
    await_result("sum(up) == 3 and min(meridian_replicas) == sum(meridian_ranges)");
    // The machine's own disk may be nearly full or slow.
    await_result("absent(ALERTS{alertname!~'MeridianDisk.*'})");
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    for target in panels.filter_map(|panel| panel["targets"].as_array()).flatten() {
        let query = target["expr"].as_str().unwrap();
        await_result(&query.replace("$job", "meridian").replace("$__rate_interval", "1m"));
    }

    let firing = |labels: &str| format!("ALERTS{{alertstate='firing',{labels}}}");
    cluster.kill(2);
    let killed = cluster.http_address(2);
    await_result(&firing(&format!("alertname='MeridianNodeDown',instance='{killed}'")));
    await_result(&firing("alertname='MeridianNodeUnreachable'"));
    await_result("ALERTS{alertname='MeridianRangesUnderReplicated'}");
    await_result("count(ALERTS{alertstate='firing'}) == 2");
    cluster.kill(1);
    await_result(&firing("alertname='MeridianRangesUnavailable'"));
}
