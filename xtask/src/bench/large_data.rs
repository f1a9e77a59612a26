//! The cases with the `web` workload on one node, at sizes that exceed its caches.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use super::measurements::median;
use super::rounds::{Lineup, load_baseline};
use super::{Measurements, Options, ThreadTimes, report, wait_until_all_idle, wait_until_idle};
use crate::external::process::Result;
use crate::external::servers::Server;

/// Five million posts.
const FIVE_MILLION_SCALE: f64 = 50.0;
/// Ten million posts and twenty million comments.
const BEYOND_MEMORY_SCALE: f64 = 100.0;
/// The flags that size a node's memory in `beyond-memory`, in MiB.
const MEMORY: [(&str, u64); 3] = [("sql-memory", 160), ("block-cache", 72), ("row-cache", 24)];
/// What the manual allows a node beyond those flags.
const OTHER_MIB: u64 = 2 << 10;
/// The share of the first period's rate that the last one must keep.
const KEPT_RATE_MIN: f64 = 0.9;

/// Sends all requests. The timeout also covers the final check, which reads all new rows.
const MIX: &str = "run web --clients=8 --statement-timeout=600";

/// Queries whose results both servers must agree on.
const QUERIES: [(&str, &str); 2] = [
    (
        "group",
        "SELECT count(*), max(n) FROM (SELECT count(*) AS n FROM posts GROUP BY author_id) g",
    ),
    (
        "join",
        "SELECT u.tenant_id, count(*), sum(p.views) FROM posts p JOIN users u ON u.id = p.author_id \
         GROUP BY 1 ORDER BY 1",
    ),
];
/// A name, the statement that undoes a part of the schema, and the timed one that restores it.
const SCHEMA_CHANGES: [(&str, &str, &str); 4] = [
    ("unique index", "DROP INDEX posts_token", "CREATE UNIQUE INDEX posts_token ON posts (token)"),
    (
        "index of two columns",
        "DROP INDEX posts_author",
        "CREATE INDEX posts_author ON posts (author_id, created_at)",
    ),
    (
        "ascending index",
        "DROP INDEX posts_created",
        "CREATE INDEX posts_created ON posts (created_at)",
    ),
    (
        "foreign key",
        "ALTER TABLE posts DROP CONSTRAINT posts_author_id_fkey",
        "ALTER TABLE posts ADD FOREIGN KEY (author_id) REFERENCES users",
    ),
];

/// The command that sends all requests for `factor` times `--seconds`.
fn mix(options: &Options, factor: u32) -> (String, u32) {
    let seconds = if options.is_trial { 1 } else { factor * options.seconds };
    (format!("{MIX} --isolation={} --seconds={seconds}", options.isolation), seconds)
}

/// Returns the seconds that a statement on the workload's tables takes, and its rows.
fn timed(server: &Server, statement: &str) -> Result<(f64, String)> {
    let mut psql = server.root.command("psql");
    psql.args(["-XqAtw", "-v", "ON_ERROR_STOP=1", "-c", "SET search_path = workload_web"]);
    let began = Instant::now();
    let output = psql.args(["-c", statement]).output()?;
    match output.status.success() {
        true => Ok((began.elapsed().as_secs_f64(), String::from_utf8(output.stdout)?)),
        false => Err(format!("{statement}: {}", String::from_utf8_lossy(&output.stderr)).into()),
    }
}

/// Waits for the servers' background work, so that none disturbs the next measurement. The engine puts
/// off some compactions until a load has paused for two seconds.
fn settle(options: &Options, servers: &[&Server]) -> Result<()> {
    if options.is_trial {
        return Ok(());
    }
    wait_until_all_idle(servers)?;
    std::thread::sleep(Duration::from_secs(3));
    // One wait is bounded, and shorter than the compactions after a large load.
    (0..3).try_for_each(|_| wait_until_all_idle(servers))
}

/// Returns `NAME/SERVER` in seconds, the rates as `mix/SERVER`, `mix/threads`, and the target's
/// `first write`. With `--runs`, `mix` has the results of [`Lineup::compare`].
pub(super) fn five_million(options: &Options, directory: &Path) -> Result<Measurements> {
    let scale = options.scaled(FIVE_MILLION_SCALE);
    println!("\n== five-million: scale {scale}");
    let mut target = Server::single_of(&options.target(), &directory.join("target"))?;
    let peer = options.start_peer(&directory.join("peer"), &[])?;
    let init = format!("init web --scale={scale}");
    let load = || options.workload(init.split(' '), &target, Some(&peer));
    let baseline = load_baseline(options, directory, &init, load)?;
    let servers: Vec<_> = [&target, &peer].into_iter().chain(&baseline).collect();
    let mut measured = Measurements::default();
    let mut compare = |name: &str, seconds: &mut dyn FnMut(&Server) -> Result<f64>| -> Result<()> {
        let mut both = [0.0; 2];
        for (at, (label, server)) in [("target", &target), ("peer", &peer)].into_iter().enumerate()
        {
            settle(options, &servers)?;
            both[at] = seconds(server)?;
            measured.set(format!("{name}/{label}"), both[at]);
        }
        let [ours, theirs] = both;
        println!("{name}: target {ours:.2} s, peer {theirs:.2} s, ratio {:.2}", ours / theirs);
        Ok(())
    };
    for (name, query) in QUERIES {
        let mut expected = None;
        compare(name, &mut |server| {
            let rows = timed(server, query)?.1;
            if *expected.get_or_insert_with(|| rows.clone()) != rows {
                return Err(format!("the servers' results differ for {query}").into());
            }
            let repeats = (0..3).map(|_| Ok(timed(server, query)?.0)).collect::<Result<_>>()?;
            Ok(median(repeats).unwrap_or_default())
        })?;
    }
    for (name, undo, change) in SCHEMA_CHANGES {
        compare(name, &mut |server| {
            timed(server, undo)?;
            wait_until_idle(server, server)?;
            Ok(timed(server, change)?.0)
        })?;
    }
    compare("CPU time of a COPY", &mut |server| copy_among(options, server, directory))?;

    settle(options, &servers)?;
    if options.runs.is_some() {
        let lineup = Lineup { target: &target, peer: &peer, baseline: baseline.as_ref() };
        measured.nest("mix", lineup.compare(options, &Vec::from_iter(MIX.split(' ')))?);
        // The other servers' turns have let the target rest, and the kill must follow its writes.
        options.workload(mix(options, 1).0.split(' '), &target, None)?;
    } else {
        let ((line, seconds), threads) = (mix(options, 6), ThreadTimes::of(&target)?);
        let mut rates = report::parse(&options.workload(line.split(' '), &target, Some(&peer))?)?;
        rates.nest("threads", threads.report(&target, rates.get("target")? * f64::from(seconds))?);
        measured.nest("mix", rates);
    }

    let began = Instant::now();
    target.kill_for(0, Duration::ZERO)?;
    timed(&target, "INSERT INTO posts (author_id, title, body) VALUES (1, 'Back', '')")?;
    let seconds = began.elapsed().as_secs_f64();
    println!("first write after a kill: {seconds:.2} s");
    measured.set("first write", seconds);
    Ok(measured)
}

/// Returns the CPU seconds of a COPY of 300,000 rows among a million, until the server is idle again.
fn copy_among(options: &Options, server: &Server, directory: &Path) -> Result<f64> {
    let rows = options.scaled(1e6) as u64;
    let file = directory.join("rows.tsv");
    let ids = (1..=rows).filter(|n| n % 10 < 3).map(|n| 2 * n + 1);
    let lines: Vec<_> = ids.map(|id| format!("{id}\t{}\tcustomer {id}\n", id % 1_000)).collect();
    fs::write(&file, lines.concat())?;
    server.root.sql("CREATE TABLE among (id bigint PRIMARY KEY, k int, name text)")?;
    server.root.sql(&format!(
        "INSERT INTO among SELECT 2 * n, n % 1000, 'customer ' || n FROM generate_series(1, {rows}) n"
    ))?;
    server.root.sql("ANALYZE among")?;
    settle(options, &[server])?;
    let before = server.cpu_seconds()?;
    server.root.sql(&format!("\\copy among FROM '{}'", file.display()))?;
    settle(options, &[server])?;
    let seconds = server.cpu_seconds()? - before;
    let (count, expected) =
        (server.root.sql("SELECT count(*) FROM among")?, rows + lines.len() as u64);
    match count == expected.to_string() {
        true => Ok(seconds),
        false => Err(format!("the table has {count} rows after the COPY, not {expected}").into()),
    }
}

/// Runs `web` for 30 minutes on data of ten times the node's memory. Returns the rates of the `first`
/// and the `last` five, the `store` in MB, and the peak `memory` and its `bound` in MiB.
pub(super) fn beyond_memory(options: &Options, directory: &Path) -> Result<Measurements> {
    let (scale, configured) = (options.scaled(BEYOND_MEMORY_SCALE), MEMORY.map(|it| it.1));
    let configured: u64 = configured.into_iter().sum();
    println!("\n== beyond-memory: scale {scale}, {configured} MiB of configured memory");
    let flags = MEMORY.map(|(flag, mib)| format!("--{flag}={mib}MiB"));
    let flags = flags.each_ref().map(String::as_str);
    let server = Server::single_with(&options.target(), directory, &flags)?;
    options.workload(format!("init web --scale={scale}").split(' '), &server, None)?;
    wait_until_idle(&server, &server)?;
    let times = server.megabytes() * 1e6 / (configured << 20) as f64;
    println!("the store has {:.0} MB, {times:.1} times that memory", server.megabytes());
    println!("peak memory during the load: {} MiB", server.peak_kib()? >> 10);

    let mut measured = Measurements::default();
    measured.set("store", server.megabytes());
    for (period, factor) in [("first", 30), ("middle", 120), ("last", 30)] {
        let ((line, seconds), threads) = (mix(options, factor), ThreadTimes::of(&server)?);
        println!("\nthe {period} {seconds} s");
        let rate = report::rate(&options.workload(line.split(' '), &server, None)?)?;
        threads.report(&server, rate * f64::from(seconds))?;
        measured.set(period, rate);
    }
    let kept = measured.get("last")? / measured.get("first")?;
    let (peak, bound) = (server.peak_kib()? >> 10, configured + OTHER_MIB);
    println!("rate of last / first: {kept:.2}\npeak memory: {peak} MiB of {bound} MiB");
    measured.set("memory", peak as f64);
    measured.set("bound", bound as f64);
    if peak > bound {
        return Err(format!("the node has used {peak} MiB, more than {bound} MiB").into());
    }
    if options.scale >= 1.0 && times < 10.0 {
        return Err(format!("the store has only {times:.1} times the node's memory").into());
    }
    if kept < KEPT_RATE_MIN && !options.is_trial {
        return Err(format!("the rate has fallen to {kept:.2} of the first").into());
    }
    Ok(measured)
}
