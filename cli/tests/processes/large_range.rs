//! One range near the default size limit, with a writer that never pauses.
//!
//! The settings are the defaults, except that load splits no range: on a fast disk, the writer
//! alone exceeds `range.requests_max`.
//!
//! `RANGE_MIB` sets its size. The rows have 1 KiB and compress to a sixth, so that four replicas fit
//! on a small disk. The test prints all figures before it fails for any of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

use crate::harness::{Node, eventually, free, readiness, run, text};
use crate::http::send;
use crate::kill::{Written, write};

/// Leaves room for the writer below 8 GiB, where the range would split.
const DEFAULT_MIB: u64 = 8_000;
const TABLE_ROWS: u64 = 250_000;
const ROW_BYTES: u64 = 1_060;
const SECOND: Duration = Duration::from_secs(1);
/// The limits of `jepsen-style-tests failover`, in seconds.
const MEDIAN_STALL: f64 = 2.0;
const LONGEST_STALL: f64 = 4.0;
/// A shorter log is kept for an absent replica of any range.
const SHORT_LOG_ENTRIES: usize = 4_096;

struct Trial {
    /// In the order of their IDs.
    nodes: [Option<Node>; 4],
    /// For SQL, RPC and HTTP.
    addresses: [[String; 3]; 4],
    directory: TempDir,
    written: Written,
    phases: i64,
    misses: Vec<String>,
}

fn succeed(arguments: &[&str]) -> String {
    let output = run(arguments);
    assert!(output.status.success(), "{}{}", text(&output.stdout), text(&output.stderr));
    text(&output.stdout)
}

fn await_long(what: &str, condition: impl Fn() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < 1_800 * SECOND, "{what}");
        sleep(SECOND);
    }
}

impl Trial {
    fn start(&mut self, at: usize) {
        let ([sql, rpc, http], store) =
            (&self.addresses[at], self.directory.path().join(at.to_string()));
        let join = (at > 0).then_some(self.addresses[0][1].as_str());
        let node = Node::start_or_join(&store, sql, rpc, join, &["--http-addr", http]);
        self.nodes[at] = Some(node);
        await_long("not ready", || readiness(http).is_some_and(|(status, _)| status == 200));
    }

    fn node(&self, at: usize) -> &Node {
        self.nodes[at].as_ref().unwrap()
    }

    /// Returns the size, the leaseholder's position and the voters of the database's only range.
    fn range(&self, gateway: usize) -> (u64, usize, String) {
        let shown = self.node(gateway).sql("SHOW RANGES FROM DATABASE defaultdb");
        assert_eq!(shown.lines().count(), 1, "the database has split:\n{shown}");
        let columns: Vec<_> = shown.trim_end().split('\t').collect();
        (columns[3].parse().unwrap(), columns[4].parse::<usize>().unwrap() - 1, columns[6].into())
    }

    fn metric(&self, at: usize, name: &str) -> f64 {
        eventually(name, || {
            let scrape = send(&self.addresses[at][2], None, "GET /metrics", &[], "")?.body;
            scrape.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
        })
    }

    fn limit(&mut self, what: &str, value: f64, most: f64) {
        let line = format!("{what}: {value:.3}, at most {most}");
        eprintln!("{line}");
        self.misses.extend((value > most).then_some(line));
    }

    /// Runs `phase` beside a writer on `gateway`. Returns its longest stall and its commits.
    fn under_load(
        &mut self,
        what: &str,
        gateway: usize,
        phase: impl FnOnce(&mut Trial),
    ) -> (f64, usize) {
        let (runtime, stop) =
            (tokio::runtime::Runtime::new().unwrap(), Arc::new(AtomicBool::new(false)));
        self.phases += 1;
        let address = vec![self.addresses[gateway][0].clone()];
        let writer = runtime.spawn(write(self.phases << 32, 1, address, stop.clone()));
        sleep(SECOND / 2);
        let began = Instant::now();
        phase(self);
        stop.store(true, Ordering::Relaxed);
        let written = runtime.block_on(writer).unwrap();
        let (stall, commits) = (written.longest_stall.as_secs_f64(), written.acknowledged.len());
        eprintln!("{what}: {:.0?}, {commits} commits", began.elapsed());
        self.limit(&format!("{what}: longest stall"), stall, LONGEST_STALL);
        self.written.add(written);
        (stall, commits)
    }

    fn load(&self, bytes: u64) {
        let (node, began) = (self.node(0), Instant::now());
        node.sql("SET CLUSTER SETTING range.requests_max = 0");
        node.sql("CREATE TABLE t (id bigint PRIMARY KEY, writer bigint NOT NULL)");
        succeed(&["workload", "init", "web", "--scale=0.02", "--url", &node.url()]);
        let mut table = 0;
        while let Some(missing) = bytes.checked_sub(self.range(0).0) {
            let rows = (missing / ROW_BYTES).clamp(1_000, TABLE_ROWS);
            node.sql(&format!(
                "CREATE TABLE f{table} (id int PRIMARY KEY, pad text); INSERT INTO f{table} \
                 SELECT n, repeat(encode(sha512(n::text::bytea), 'hex'), 8) FROM generate_series(1, {rows}) n"
            ));
            table += 1;
        }
        eprintln!("load: {:.0?}, {} MiB", began.elapsed(), self.range(0).0 >> 20);
    }

    /// Counts the entries of all ranges. With one client, no transactions can share an entry.
    fn count_entries(&mut self, request: &str, transactions: f64) {
        let url = self.node(self.range(0).1).url();
        let entries = || [0, 1, 2].map(|at| self.metric(at, "meridian_raft_entries_applied_total"));
        let before = entries();
        let line = format!(
            "workload run web --clients=1 --seconds=5 --json --request={request} --url={url}"
        );
        let report: Value =
            serde_json::from_str(&succeed(&Vec::from_iter(line.split(' ')))).unwrap();
        let count =
            transactions * report["target"]["operations"][request]["count"].as_f64().unwrap();
        sleep(SECOND);
        let most =
            entries().into_iter().zip(before).map(|(new, old)| new - old).fold(0.0, f64::max);
        assert!(most >= count, "{most} entries for {count} transactions");
        self.limit(
            &format!("{request}: entries for each of {count} transactions"),
            most / count,
            1.05,
        );
    }

    /// Kills the leaseholder, and starts it again. Returns the writer's figures during the outage.
    fn outage(&mut self, seconds: u32) -> (f64, usize) {
        let holder = self.range(0).1;
        let figures = self.under_load("outage", (holder + 1) % 3, |trial| {
            trial.nodes[holder] = None;
            sleep(seconds * SECOND);
        });
        self.under_load("catch-up", (holder + 1) % 3, |trial| trial.start(holder));
        sleep(SECOND);
        self.limit(
            "snapshots",
            self.metric(holder, "meridian_raft_snapshots_installed_total"),
            0.0,
        );
        figures
    }
}

#[test]
#[ignore = "takes a release build a quarter of an hour, and 10 GB of disk"]
fn a_full_range_commits_in_one_entry_fails_over_catches_up_and_moves() {
    let mib: u64 = std::env::var("RANGE_MIB").map_or(DEFAULT_MIB, |mib| mib.parse().unwrap());
    let mut trial = Trial {
        nodes: Default::default(),
        addresses: [(); 4].map(|()| free()),
        directory: tempfile::tempdir().unwrap(),
        written: Written::default(),
        phases: 0,
        misses: Vec::new(),
    };
    trial.start(0);
    trial.load(mib << 20);
    let began = Instant::now();
    trial.start(1);
    trial.start(2);
    await_long("not replicated", || trial.range(0).2.split(',').count() == 3);
    eprintln!("two new replicas: {:.0?}", began.elapsed());

    let outages = [60, 5, 5].map(|seconds| trial.outage(seconds));
    if outages[0].1 <= SHORT_LOG_ENTRIES {
        trial.misses.push("the writer is too slow to test the log's retention".into());
    }
    let mut stalls = outages.map(|(stall, _)| stall);
    stalls.sort_by(f64::total_cmp);
    trial.limit("median failover", stalls[1], MEDIAN_STALL);
    for (request, transactions) in [("insert", 1.0), ("block", 1.0), ("queue", 2.0)] {
        trial.count_entries(request, transactions);
    }

    let leaving = trial.range(0).1;
    let gateway = (leaving + 1) % 3;
    let rpc = trial.addresses[gateway][1].clone();
    let operate = |words: &[&str]| {
        succeed(&[&["node"][..], words, &["--insecure", "--rpc-addr", rpc.as_str()][..]].concat())
    };
    trial.under_load("move", gateway, |trial| {
        trial.start(3);
        operate(&["decommission", &(leaving + 1).to_string()]);
    });
    let (cpu, peak) = (trial.node(3).cpu_seconds(), trial.node(3).memory_kib("VmHWM") >> 10);
    eprintln!("the receiver took {cpu:.0} s of CPU time, and {peak} MiB");
    let (bytes, _, voters) = trial.range(gateway);
    assert!(bytes >> 20 >= mib && voters.contains('4'), "{bytes} bytes on {voters}");
    trial.written.check(&trial.node(3).sql("SELECT id FROM t"));
    eprintln!("{}", operate(&["check"]));
    assert_eq!(trial.misses, Vec::<String>::new());
}
