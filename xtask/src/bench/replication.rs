//! The cases for logical replication. Their consumer is `meridian workload stream`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use super::{Measurements, Options, wait_until_idle};
use crate::external::process::{Result, Service, run};
use crate::external::servers::Server;

/// The transactions a second at which the lag is measured.
const LAG_RATE: f64 = 1_000.0;
/// A measurement at a fixed rate counts only if it reaches this share of it.
const MIN_RATE_SHARE: f64 = 0.95;
/// A backlog is decoded through this many slots, and the median counts.
const REPEATS: usize = 3;
/// The operations of the workload `oltp` that write.
const OPERATIONS: [&str; 2] = ["update", "tpcb"];

const ACCOUNTS: &str =
    "CREATE TABLE accounts (aid int PRIMARY KEY, bid int, abalance int, filler char(84))";
const UPDATE_ALL: &str = "UPDATE accounts SET abalance = abalance + 1";

/// A server with the publication `everything`.
struct Publisher<'o> {
    options: &'o Options,
    label: &'static str,
    server: Server,
    directory: PathBuf,
}

/// A running consumer.
struct Consumer {
    process: Service,
    report: PathBuf,
}

/// The output of `meridian workload`.
struct Report(String);

impl Report {
    /// Returns the number that follows `name: ` at the start of a line.
    fn get(&self, name: &str) -> Result<f64> {
        let rest = self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        let number = rest.and_then(|rest| rest.split(' ').next()?.parse().ok());
        number.ok_or_else(|| format!("no {name} in the report:\n{}", self.0).into())
    }
}

impl Consumer {
    fn finish(mut self) -> Result<Report> {
        self.process.finish()?;
        Ok(Report(fs::read_to_string(self.report)?))
    }
}

impl<'o> Publisher<'o> {
    fn start(options: &'o Options, label: &'static str, parent: &Path) -> Result<Self> {
        let directory = parent.join(label);
        let server = match label {
            "target" => options.start_target(&directory)?,
            _ => options.start_peer(&directory, &["wal_level=logical"])?,
        };
        server.root.sql("CREATE PUBLICATION everything FOR ALL TABLES")?;
        Ok(Publisher { options, label, server, directory })
    }

    /// Starts the target and the peer.
    fn both(options: &'o Options, parent: &Path) -> Result<[Self; 2]> {
        let start = |label| Publisher::start(options, label, parent);
        let both = [start("target")?, start("peer")?];
        for it in &both {
            println!("{}: {}", it.label, it.server.root.sql("SELECT version()")?);
        }
        Ok(both)
    }

    fn command(&self, arguments: &str) -> Command {
        let mut command = self.options.client_of(&self.server);
        command.arg("workload").args(arguments.split(' ')).args(["--url", &self.server.urls()[0]]);
        command
    }

    fn workload(&self, arguments: &str) -> Result<Report> {
        run(&mut self.command(arguments), &self.directory.join("workload.log")).map(Report)
    }

    fn load_oltp(&self) -> Result<()> {
        let Options { scale, split, .. } = self.options;
        self.workload(&format!("init oltp --scale={} --split={split}", scale.max(0.01))).map(drop)
    }

    /// Runs an operation of `oltp` on eight clients. `flags` is empty or starts with a space.
    fn write(&self, operation: &str, flags: &str) -> Result<Report> {
        let Options { isolation, seconds, .. } = self.options;
        let common = format!("--isolation={isolation} --seconds={seconds} --clients=8");
        self.workload(&format!("run oltp --operation={operation} {common}{flags}"))
    }

    fn create_slots(&self, prefix: &str, count: usize) -> Result<()> {
        (0..count).try_for_each(|number| {
            let name = format!("{prefix}{number}");
            let create = format!("SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')");
            self.server.root.sql(&create).map(drop)
        })
    }

    fn consume(&self, slot: &str, seconds: u32) -> Result<Consumer> {
        let arguments =
            format!("stream --publication=everything --slot={slot} --seconds={seconds}");
        let report = self.directory.join(slot).with_extension("log");
        Ok(Consumer { process: Service::start(&mut self.command(&arguments), &report)?, report })
    }

    /// Creates a slot, and returns once a consumer follows it.
    fn follow(&self, prefix: &str, seconds: u32) -> Result<Consumer> {
        self.create_slots(prefix, 1)?;
        let mut consumer = self.consume(&format!("{prefix}0"), seconds)?;
        let streaming = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'";
        consumer
            .process
            .wait_until(|| self.server.root.sql(streaming).is_ok_and(|it| it == "1"))?;
        Ok(consumer)
    }

    fn wait_until_idle(&self) -> Result<()> {
        wait_until_idle(&self.server, &self.server)
    }
}

/// The time by which a consumer outlasts the writers.
const MARGIN_SECONDS: u32 = 3;

/// Measures the time from a commit to its arrival at the consumer.
pub(super) fn lag(options: &Options, directory: &Path) -> Result<Measurements> {
    let mut measured = Measurements::default();
    let both = Publisher::both(options, directory)?;
    both.iter().try_for_each(Publisher::load_oltp)?;
    println!("\n== replication-lag: {LAG_RATE} updates a second");
    for it in &both {
        wait_until_idle(&both[0].server, &both[1].server)?;
        let consumer = it.follow("lag", options.seconds + MARGIN_SECONDS)?;
        it.write("update", &format!(" --rate={LAG_RATE}"))?;
        let report = consumer.finish()?;
        let rate = report.get("transactions")? / f64::from(options.seconds);
        let (median, p99) = (report.get("lag_p50_ms")?, report.get("lag_p99_ms")?);
        println!("{}: median {median:.1} ms, p99 {p99:.1} ms, at {rate:.0} a second", it.label);
        measured.set(format!("median/{}", it.label), median);
        measured.set(format!("p99/{}", it.label), p99);
        if rate < MIN_RATE_SHARE * LAG_RATE && !options.is_trial {
            return Err(format!("the {} missed the rate", it.label).into());
        }
    }
    Ok(measured)
}

/// Compares the writers of a server whose slot streams with those of an equal one without a slot.
/// One server would not do, because it lists its writes for a while after a stream has ended.
pub(super) fn writers(options: &Options, directory: &Path) -> Result<Measurements> {
    let mut measured = Measurements::default();
    println!("\n== replication-writers: 8 clients, {}", options.isolation);
    for label in ["target", "peer"] {
        let streamed = Publisher::start(options, label, &directory.join("streamed"))?;
        let plain = Publisher::start(options, label, &directory.join("plain"))?;
        [&streamed, &plain].into_iter().try_for_each(Publisher::load_oltp)?;
        for operation in OPERATIONS {
            wait_until_idle(&streamed.server, &plain.server)?;
            let consumer = streamed.follow(operation, 2 * options.seconds + MARGIN_SECONDS)?;
            let rates =
                streamed.write(operation, &format!(" --compare={}", plain.server.urls()[0]))?;
            let (with, without) = (rates.get("target")?, rates.get("peer")?);
            let report = consumer.finish()?;
            println!(
                "{label}, {operation}: writers keep {:.0}% ({with:.0} of {without:.0} a second), \
                 lag median {:.1} ms, p99 {:.1} ms",
                100.0 * with / without,
                report.get("lag_p50_ms")?,
                report.get("lag_p99_ms")?
            );
            measured.set(format!("{operation}/{label}"), 100.0 * with / without);
            if report.get("transactions")? < MIN_RATE_SHARE * with * f64::from(options.seconds) {
                return Err("the consumer has missed transactions".into());
            }
        }
    }
    Ok(measured)
}

fn insert(rows: u64) -> String {
    format!("INSERT INTO accounts SELECT n, 1, 0, '' FROM generate_series(1, {rows}) n")
}

fn scaled(rows: f64, options: &Options) -> u64 {
    (rows * options.scale).max(1.0) as u64
}

/// Measures the CPU time of the idle target before, with and after a connected slot.
pub(super) fn idle(options: &Options, directory: &Path) -> Result<Measurements> {
    let mut measured = Measurements::default();
    let (target, rows) = (Publisher::start(options, "target", directory)?, scaled(1e7, options));
    target.server.root.sql(ACCOUNTS)?;
    target.server.root.sql(&insert(rows))?;
    target.server.root.sql("ANALYZE accounts")?;
    println!("\n== replication-idle: {rows} rows");
    let percent = || -> Result<f64> {
        let (before, start) = (target.server.cpu_seconds()?, Instant::now());
        std::thread::sleep(Duration::from_secs(options.seconds.into()));
        Ok(100.0 * (target.server.cpu_seconds()? - before) / start.elapsed().as_secs_f64())
    };
    target.wait_until_idle()?;
    let before = percent()?;
    let consumer = target.follow("idle", options.seconds + MARGIN_SECONDS)?;
    let with = percent()?;
    consumer.finish()?;
    target.server.root.sql("SELECT pg_drop_replication_slot('idle0')")?;
    // The lower figure has less of the work that follows a load.
    let without = before.min(percent()?);
    println!(
        "target: {:.2}% of a core ({with:.2}% with the slot, {without:.2}% without)",
        with - without
    );
    measured.set("target", with - without);
    Ok(measured)
}

/// Runs `write` on both servers, and prints how fast each decodes the backlog afterwards. `write`
/// returns the fewest changes that it has made.
fn backlog(
    both: &[Publisher<'_>; 2],
    name: &str,
    write: impl Fn(&Publisher<'_>) -> Result<f64>,
) -> Result<Measurements> {
    let mut measured = Measurements::default();
    let mut written = Vec::new();
    for it in both {
        it.create_slots(name, REPEATS)?;
        written.push(write(it)?);
    }
    wait_until_idle(&both[0].server, &both[1].server)?;
    let mut rates = [Vec::new(), Vec::new()];
    for number in 0..REPEATS {
        for ((it, rates), written) in both.iter().zip(&mut rates).zip(&written) {
            let report = it.consume(&format!("{name}{number}"), 0)?.finish()?;
            let changes = report.get("changes")?;
            if changes < *written {
                return Err(format!("the {} sent {changes} of {written} changes", it.label).into());
            }
            rates.push(changes / report.get("seconds")?);
        }
    }
    for (it, rates) in both.iter().zip(&mut rates) {
        println!("{}, {name}: {rates:.0?} changes a second", it.label);
        rates.sort_by(f64::total_cmp);
        measured.set(it.label, rates[REPEATS / 2]);
    }
    let ratio = rates[0][REPEATS / 2] / rates[1][REPEATS / 2];
    println!("{name}: median rate of target / peer: {ratio:.2}");
    Ok(measured)
}

/// Compares the decoding of a backlog of short transactions.
pub(super) fn small(options: &Options, directory: &Path) -> Result<Measurements> {
    let mut measured = Measurements::default();
    let both = Publisher::both(options, directory)?;
    both.iter().try_for_each(Publisher::load_oltp)?;
    println!("\n== replication-small: the writes of {} s", options.seconds);
    for operation in OPERATIONS {
        let rates = backlog(&both, operation, |it| {
            let rate = it.write(operation, "")?.get("target")?;
            Ok(MIN_RATE_SHARE * rate * f64::from(options.seconds))
        })?;
        measured.nest(operation, rates);
    }
    Ok(measured)
}

/// Compares the decoding of one transaction that inserts a table, and of one that updates it.
pub(super) fn large(options: &Options, directory: &Path) -> Result<Measurements> {
    let mut measured = Measurements::default();
    let (both, rows) = (Publisher::both(options, directory)?, scaled(1e6, options));
    both.iter().try_for_each(|it| it.server.root.sql(ACCOUNTS).map(drop))?;
    println!("\n== replication-large: {rows} rows");
    for (name, statement) in [("insert", insert(rows).as_str()), ("update", UPDATE_ALL)] {
        let rates = backlog(&both, name, |it| it.server.root.sql(statement).map(|_| rows as f64))?;
        measured.nest(name, rates);
    }
    Ok(measured)
}

/// Measures how much the target's memory grows while it streams an update of a whole table.
pub(super) fn memory(options: &Options, directory: &Path) -> Result<Measurements> {
    let mut measured = Measurements::default();
    let (mut target, rows) =
        (Publisher::start(options, "target", directory)?, scaled(1e6, options));
    target.server.root.sql(ACCOUNTS)?;
    target.server.root.sql(&insert(rows))?;
    target.create_slots("memory", 1)?;
    target.server.root.sql(UPDATE_ALL)?;
    target.wait_until_idle()?;
    // The stream could otherwise reuse memory that the statements have freed.
    target.server.kill_for(0, Duration::ZERO)?;
    target.wait_until_idle()?;
    target.server.reset_peak()?;
    let before = target.server.peak_kib()? >> 10;
    let changes = target.consume("memory0", 0)?.finish()?.get("changes")?;
    let peak = target.server.peak_kib()? >> 10;
    println!("\n== replication-memory: {rows} rows");
    println!("target: grows by {} MiB, from {before} to {peak}, with its caches", peak - before);
    measured.set("target", (peak - before) as f64);
    match changes == rows as f64 {
        true => Ok(measured),
        false => Err(format!("the target sent {changes} of {rows} changes").into()),
    }
}
