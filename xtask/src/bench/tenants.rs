//! The case `tenants`: what distribution by tenant costs each request, and the capacity that it gains.

use std::fs;
use std::io::{Read, Write};
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use super::{Measurements, Options, report, wait_until_all_idle};
use crate::external::process::{Result, free_port};
use crate::external::servers::Server;

const DISTRIBUTE: &str = "ALTER DATABASE defaultdb DISTRIBUTE BY account_id \
    REFERENCES workload_tenants.accounts WITH (ids = per_tenant)";
const VARIANTS: [&str; 5] = ["plain", "policy", "through", "uuid", "reference"];
/// The clients of every cluster size. They never pause.
const CLIENTS: u32 = 24;
/// The replicas of a range, each of which applies its entries.
const REPLICAS: f64 = 3.0;
/// Placement has settled if no lease or replica has moved for this long.
const CALM: Duration = Duration::from_secs(5);
const MAX_LOOKS: u32 = 36;
/// Sums the round trips of the requests, without those of the workload's first and last query.
const ROUND_TRIPS: &str = "SELECT coalesce(sum(node_round_trips), 0) FROM pg_stat_statements \
    WHERE query !~ 'FROM loaded|count[(]|pg_stat'";

/// Returns the counts of six nodes as `LAYOUT/VARIANT/ACTION/COUNT`, where the action `both` is an even
/// mix, and the capacities as `capacity/NODES`.
pub(super) fn compare(options: &Options, directory: &Path) -> Result<Measurements> {
    let mut measured = Measurements::default();
    let six = Cluster::load(options, &directory.join("6"), 6)?;
    measured.nest("one-range", six.counts()?);
    six.distribute()?;
    measured.nest("distributed", six.counts()?);
    drop(six);
    let three = Cluster::load(options, &directory.join("3"), 3)?;
    three.distribute()?;
    measured.nest("three", three.mix()?);
    drop(three);
    // One node gains nothing from distribution, so the clusters must beat it without.
    measured.nest("one", Cluster::load(options, &directory.join("1"), 1)?.mix()?);
    for (nodes, run) in [(3, "three"), (6, "distributed/plain/both")] {
        let capacity = measured.get("one/busiest")? / measured.get(&format!("{run}/busiest"))?;
        measured.set(format!("capacity/{nodes}"), capacity);
    }
    print!("{}", summary(&measured)?);
    Ok(measured)
}

fn summary(measured: &Measurements) -> Result<String> {
    let mut rows = Vec::new();
    for variant in VARIANTS {
        for (label, count) in [
            ("Show: round trips", "show/trips"),
            ("Reply: round trips", "reply/trips"),
            ("Reply: Raft entries for each replica", "reply/entries"),
        ] {
            rows.push((format!("{variant}, {label}"), format!("{variant}/{count}")));
        }
    }
    for (label, count) in [
        ("Both: µs of the cluster's CPU", "plain/both/cpu"),
        ("Both: the busiest node's percentage", "plain/both/share"),
    ] {
        rows.push((label.to_owned(), count.to_owned()));
    }
    let mut text = format!("\n{:<50}{:>12}{:>12}\n", "== tenants", "one range", "distributed");
    for (label, path) in rows {
        let whole = measured.get(&format!("one-range/{path}"))?;
        let divided = measured.get(&format!("distributed/{path}"))?;
        text += &format!("{label:<50}{whole:>12.2}{divided:>12.2}\n");
    }
    let three = measured.get("capacity/3")?;
    let six = measured.get("capacity/6")?;
    Ok(format!(
        "{text}capacity: 3 nodes over 1 {three:.2}, 6 over 1 {six:.2}, 6 over 3 {:.2}\n",
        six / three
    ))
}

/// Nodes that hold the workload's tables.
struct Cluster<'a> {
    options: &'a Options,
    server: Server,
    /// Each node's port for metrics.
    http_ports: Vec<u16>,
}

impl Cluster<'_> {
    fn load<'a>(options: &'a Options, directory: &Path, size: usize) -> Result<Cluster<'a>> {
        println!("\n== tenants: {size} nodes, {CLIENTS} clients, {}", options.isolation);
        fs::create_dir_all(directory)?;
        let http_ports: Vec<_> = (0..size).map(|_| free_port()).collect::<Result<_>>()?;
        let flags = |port| vec![format!("--http-addr=127.0.0.1:{port}")];
        let flags = Vec::from_iter(http_ports.iter().map(flags));
        let server = match &flags[..] {
            [own] => Server::single_with(&options.target(), directory, &[&own[0]])?,
            _ => Server::cluster_with(&options.target(), directory, false, &flags)?,
        };
        let scale = format!("--scale={}", options.scaled(1.0));
        options.workload(["init", "tenants", &scale], &server, None)?;
        let cluster = Cluster { options, server, http_ports };
        cluster.settle()?;
        Ok(cluster)
    }

    fn distribute(&self) -> Result<()> {
        println!("\n== tenants: {DISTRIBUTE}");
        println!("{}", self.server.root.sql(&format!("EXPLAIN {DISTRIBUTE}"))?);
        self.server.root.sql(DISTRIBUTE)?;
        self.settle()
    }

    /// Waits until leases and replicas have stopped moving, whose cost is no request's.
    fn settle(&self) -> Result<()> {
        let mut before = Vec::new();
        for _ in (0..MAX_LOOKS).filter(|_| !self.options.is_trial) {
            let ranges = self.server.root.sql("SHOW RANGES")?;
            // The leaseholder, the replicas and the voters are the last columns.
            let placement = ranges.lines().flat_map(|range| range.rsplit('|').take(3));
            let placement = Vec::from_iter(placement.map(str::to_owned));
            if std::mem::replace(&mut before, placement) == before {
                break;
            }
            sleep(CALM);
        }
        Ok(())
    }

    fn counts(&self) -> Result<Measurements> {
        let mut measured = Measurements::default();
        measured.nest("plain/both", self.mix()?);
        // Counts vary less than times.
        let seconds = self.options.seconds.div_ceil(5);
        for variant in VARIANTS {
            let flag = format!("--variant={variant}");
            // The first statements of a node read definitions, and reserve IDs.
            self.run(&[&flag], seconds)?;
            for action in ["show", "reply"] {
                let costs = self.costs(&[&flag, &format!("--action={action}")], seconds)?;
                measured.nest(&format!("{variant}/{action}"), costs);
            }
        }
        Ok(measured)
    }

    /// Measures both actions together, after a warm-up in which leases can follow the load.
    fn mix(&self) -> Result<Measurements> {
        self.run(&[], self.options.seconds)?;
        self.costs(&[], self.options.seconds)
    }

    /// Runs the workload on all nodes, and returns the number of its requests.
    fn run(&self, flags: &[&str], seconds: u32) -> Result<f64> {
        let isolation = &self.options.isolation;
        let line =
            format!("run tenants --clients={CLIENTS} --isolation={isolation} --seconds={seconds}");
        let arguments = line.split(' ').chain(flags.iter().copied());
        let report = report::parse(&self.options.workload(arguments, &self.server, None)?)?;
        let counts = ["show", "reply"].map(|action| report.get(&format!("{action}/count/target")));
        Ok(counts.into_iter().flatten().sum())
    }

    /// Returns what one request costs: `trips`, `entries`, the microseconds of all nodes as `cpu` and of
    /// one as `busiest`, and that node's percentage as `share`.
    fn costs(&self, flags: &[&str], seconds: u32) -> Result<Measurements> {
        if !self.options.is_trial {
            wait_until_all_idle(&[&self.server])?;
        }
        self.server.root.sql("SELECT pg_stat_statements_reset()")?;
        let earlier_entries = self.entries()?;
        let earlier_cpu = self.server.cpu_seconds_of_each()?;
        let requests = self.run(flags, seconds)?;
        let cpu = self.server.cpu_seconds_of_each()?.into_iter().zip(earlier_cpu);
        let micros = Vec::from_iter(cpu.map(|(new, old)| (new - old) * 1e6 / requests));
        let total: f64 = micros.iter().sum();
        let busiest = micros.iter().copied().fold(0.0, f64::max);
        println!("{flags:?}: µs of each node per request: {micros:.0?}");
        let mut measured = Measurements::default();
        measured.set("entries", (self.entries()? - earlier_entries) / REPLICAS / requests);
        measured.set("trips", self.server.root.sql(ROUND_TRIPS)?.parse::<f64>()? / requests);
        measured.set("cpu", total);
        measured.set("busiest", busiest);
        measured.set("share", 100.0 * busiest / total);
        Ok(measured)
    }

    /// Returns the Raft entries that all nodes have applied.
    fn entries(&self) -> Result<f64> {
        self.http_ports
            .iter()
            .map(|port| metric(*port, "meridian_raft_entries_applied_total"))
            .sum()
    }
}

#[expect(clippy::disallowed_types, reason = "real nodes have ports")]
fn metric(port: u16, name: &str) -> Result<f64> {
    let mut stream = std::net::TcpStream::connect(("127.0.0.1", port))?;
    write!(stream, "GET /metrics HTTP/1.0\r\nHost: 127.0.0.1:{port}\r\n\r\n")?;
    let mut page = String::new();
    stream.read_to_string(&mut page)?;
    let line = page.lines().find(|line| line.starts_with(name));
    let (_, value) = line.and_then(|it| it.rsplit_once(' ')).ok_or(format!("no metric {name}"))?;
    Ok(value.parse()?)
}
