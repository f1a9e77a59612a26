//! `cargo xtask bench`: starts Meridian and a peer, and compares them with `meridian workload`.

#![expect(clippy::disallowed_methods, reason = "a benchmark uses real files and time")]

mod replication;
mod wire;

mod start;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::external::process::Result;
use crate::external::servers::{Server, default_binary};

const USAGE: &str = "usage: cargo xtask bench [CASE...] [--binary FILE] [--peer FILE] \
    [--client FILE] [--nodes 1|3] [--tls] [--isolation LEVEL] [--split RANGES] [--seconds N] \
    [--scale FACTOR]";

/// The rate of a vector search counts only with this recall.
const MIN_RECALL: f64 = 0.9;

/// A name, a workload and its scale, the numbers of clients, and more flags of `workload run`,
/// separated by `|`. A case with `--beside` compares the target with itself.
type Case = (&'static str, &'static str, f64, &'static [u32], &'static str);

#[rustfmt::skip]
const CASES: &[Case] = &[
    ("constant", "oltp", 1.0, &[1], "--operation=constant"),
    ("point-read", "oltp", 1.0, &[1, 8], "--operation=point-read"),
    ("range", "oltp", 1.0, &[1], "--operation=range"),
    ("keyset", "oltp", 1.0, &[1], "--operation=keyset"),
    ("join", "oltp", 1.0, &[1], "--operation=join"),
    ("loop", "oltp", 1.0, &[1], "--operation=loop"),
    ("read-only", "oltp", 1.0, &[1, 8], "--operation=read-only"),
    ("function", "oltp", 1.0, &[1], "--operation=function"),
    ("update", "oltp", 1.0, &[1, 16, 64], "--operation=update"),
    ("tpcb", "oltp", 1.0, &[1, 8, 16], "--operation=tpcb"),
    ("read-write", "oltp", 1.0, &[1, 8], "--operation=read-write"),
    ("overload", "oltp", 1.0, &[4, 40, 90], "--operation=sort"),
    ("beside-scans", "oltp", 10.0, &[8], "--beside-clients=6|--beside=SELECT count(*), sum(k) FROM records WHERE c > '8'"),
    ("beside-sorts", "oltp", 10.0, &[8], "--beside-clients=2|--beside=SELECT id FROM records ORDER BY c OFFSET 100000000"),
    ("beside-backup", "oltp", 10.0, &[8], "--beside=BACKUP TABLE records INTO 'DIRECTORY/backup'"),
    ("beside-index", "oltp", 10.0, &[8], "--beside=CREATE INDEX built ON records (c);\nDROP INDEX built"),
    ("scan-churn", "oltp", 10.0, &[1], "--operation=scan|--churn=1"),
    ("tpcc", "tpcc", 1.0, &[1, 8], ""),
    ("tpch", "tpch", 0.1, &[1], ""),
    ("orm", "orm", 1.0, &[1], ""),
    ("large", "large", 1.0, &[1], ""),
    ("shapes", "shapes", 1.0, &[1], ""),
    ("search", "search", 1.0, &[1], ""),
    ("vector", "vector", 1.0, &[1], ""),
    ("bulk", "bulk", 1.0, &[1], ""),
    ("catalog", "catalog", 1.0, &[1], ""),
];

/// A case that starts its own servers.
type Procedure = (&'static str, fn(&Options, &Path) -> Result<()>);

const PROCEDURES: &[Procedure] = &[
    ("start", start::compare),
    ("split-tpcb", split_tpcb),
    ("divided-jobs", divided_jobs),
    ("replication-lag", replication::lag),
    ("replication-writers", replication::writers),
    ("replication-idle", replication::idle),
    ("replication-small", replication::small),
    ("replication-large", replication::large),
    ("replication-memory", replication::memory),
];

/// The name that selects all cases that begin with it.
const GROUP: &str = "replication";

/// The command line.
pub(crate) struct Options {
    cases: Vec<&'static Case>,
    procedures: Vec<&'static Procedure>,
    /// The target, unless it is the default binary.
    pub(crate) binary: Option<PathBuf>,
    /// Another Meridian binary, in place of PostgreSQL.
    peer: Option<PathBuf>,
    /// The binary that runs `meridian workload`, unless it is the target.
    client: Option<PathBuf>,
    is_cluster: bool,
    has_tls: bool,
    isolation: String,
    split: u32,
    seconds: u32,
    scale: f64,
}

impl Options {
    pub(crate) fn parse(args: &[String]) -> Result<Options> {
        let mut options = Options {
            cases: Vec::new(),
            procedures: Vec::new(),
            binary: None,
            peer: None,
            client: None,
            is_cluster: false,
            has_tls: false,
            isolation: "read-committed".into(),
            split: 1,
            seconds: 10,
            scale: 1.0,
        };
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let mut value = || args.next().ok_or_else(|| format!("{arg} needs a value"));
            let path = |text: &String| fs::canonicalize(text).map_err(|e| format!("{text}: {e}"));
            match arg.as_str() {
                "--binary" => options.binary = Some(path(value()?)?),
                "--peer" => options.peer = Some(path(value()?)?),
                "--client" => options.client = Some(path(value()?)?),
                "--nodes" => match value()?.as_str() {
                    count @ ("1" | "3") => options.is_cluster = count == "3",
                    _ => return Err("--nodes takes 1 or 3".into()),
                },
                "--tls" => options.has_tls = true,
                "--isolation" => options.isolation = value()?.clone(),
                "--split" => options.split = value()?.parse()?,
                "--seconds" => options.seconds = value()?.parse()?,
                "--scale" => options.scale = value()?.parse()?,
                name => {
                    let before = options.cases.len() + options.procedures.len();
                    options.cases.extend(CASES.iter().find(|case| case.0 == name));
                    let is_named =
                        |own: &str| own == name || name == GROUP && own.starts_with(GROUP);
                    options.procedures.extend(PROCEDURES.iter().filter(|case| is_named(case.0)));
                    if options.cases.len() + options.procedures.len() == before {
                        let mut names: Vec<_> = CASES.iter().map(|case| case.0).collect();
                        names.extend(PROCEDURES.iter().map(|case| case.0).chain([GROUP]));
                        return Err(format!("{USAGE}\ncases: {}", names.join(" ")).into());
                    }
                }
            }
        }
        if options.has_tls && !options.is_cluster {
            return Err("--tls needs --nodes 3".into());
        }
        if options.cases.is_empty() && options.procedures.is_empty() {
            options.cases = CASES.iter().collect();
            options.procedures = PROCEDURES.iter().collect();
        }
        Ok(options)
    }

    fn start(&self, binary: &Path, directory: &Path, has_tls: bool) -> Result<Server> {
        match self.is_cluster {
            true => Server::cluster_of(binary, directory, has_tls),
            false => Server::single_of(binary, directory),
        }
    }

    fn start_target(&self, directory: &Path) -> Result<Server> {
        self.start(&self.binary.clone().unwrap_or_else(default_binary), directory, self.has_tls)
    }

    /// Starts the peer. Only PostgreSQL takes the settings.
    fn start_peer(&self, directory: &Path, settings: &[&str]) -> Result<Server> {
        match &self.peer {
            Some(peer) => self.start(peer, directory, false),
            None => Server::postgres_with(directory, settings),
        }
    }

    /// Returns the command that runs `meridian workload`, with a server's login.
    fn client_of(&self, server: &Server) -> Command {
        let chosen = self.client.as_ref().or(self.binary.as_ref());
        server.root.command(chosen.cloned().unwrap_or_else(default_binary))
    }
}

/// Runs the cases. Consecutive cases with the same data share their servers.
pub(crate) fn run(options: &Options) -> Result<()> {
    let directory = std::env::temp_dir().join(format!("meridian-bench-{}", std::process::id()));
    let mut failed = 0;
    for (index, cases) in options.cases.chunk_by(|a, b| (a.1, a.2) == (b.1, b.2)).enumerate() {
        if let Err(error) = run_group(options, cases, &directory.join(index.to_string())) {
            failed += 1;
            println!("FAILED: {error}");
        }
    }
    fs::create_dir_all(&directory)?;
    for (index, (name, compare)) in options.procedures.iter().enumerate() {
        if let Err(error) = compare(options, &directory.join(format!("{name}-{index}"))) {
            failed += 1;
            println!("FAILED: {error}");
        }
    }
    match failed {
        0 => Ok(fs::remove_dir_all(directory)?),
        _ => Err(format!("the servers' logs are in {}", directory.display()).into()),
    }
}

fn run_group(options: &Options, cases: &[&Case], directory: &Path) -> Result<()> {
    let target = options.start_target(&directory.join("target"))?;
    let peer = options.start_peer(&directory.join("peer"), &[])?;
    for (label, server) in [("target", &target), ("peer", &peer)] {
        println!("{label}: {}", server.root.sql("SELECT version()")?);
    }
    let (name, scale) = (cases[0].1, (cases[0].2 * options.scale).max(0.01));
    let workload = |action: &str, peer: &Server, flags: &[String]| -> Result<String> {
        let mut command = options.client_of(&target);
        command.args(["workload", action, name]).args(flags).stderr(Stdio::inherit());
        for (server, first, other) in
            [(&target, "--url", "--gateway"), (peer, "--compare", "--compare-gateway")]
        {
            for (index, url) in server.urls().iter().enumerate() {
                command.args([if index == 0 { first } else { other }, url]);
            }
        }
        let output = command.output()?;
        let report = String::from_utf8(output.stdout)?;
        print!("{report}");
        if output.status.success() { Ok(report) } else { Err(format!("{action} {name}").into()) }
    };
    workload("init", &peer, &[format!("--scale={scale}"), format!("--split={}", options.split)])?;
    for (case, _, _, clients, flags) in cases {
        let peer = if flags.contains("--beside") { &target } else { &peer };
        let flags = flags.replace("DIRECTORY", &directory.to_string_lossy());
        for clients in *clients {
            let Options { isolation, seconds, .. } = options;
            let all =
                format!("--isolation={isolation}|--seconds={seconds}|--clients={clients}|{flags}");
            let all: Vec<_> = all.split_terminator('|').map(String::from).collect();
            wait_until_idle(&target, peer)?;
            println!("\n== {case}: scale {scale}, {clients} clients, {isolation}");
            let before = target.cpu_seconds()?;
            let report = workload("run", peer, &all)?;
            let cpu = target.cpu_seconds()? - before;
            // The target's figures come first.
            let recall = report.lines().find_map(|line| line.trim().strip_prefix("recall"));
            if let Some(recall) = recall.map(str::trim)
                && recall.parse::<f64>()? < MIN_RECALL
            {
                return Err(format!("the target's recall is {recall}, below {MIN_RECALL}").into());
            }
            let rate = report.strip_prefix("target: ").and_then(|rest| rest.split(' ').next());
            // Other statements and the final checks would count as the operations' cost.
            if let Some(rate) = rate.filter(|_| name == "oltp" && !report.contains("background")) {
                let operations = rate.parse::<f64>()? * f64::from(*seconds);
                println!("CPU of target: {:.0} µs per operation", cpu * 1e6 / operations);
            }
        }
    }
    println!("peak memory of target: {} MiB\n", target.peak_kib()? >> 10);
    Ok(())
}

/// Runs `meridian workload`, and lets it print its report.
fn run_workload(mut command: Command, args: &[&str]) -> Result<()> {
    command.arg("workload").args(args).stdout(Stdio::inherit()).stderr(Stdio::inherit());
    if command.status()?.success() { Ok(()) } else { Err(format!("workload {}", args[0]).into()) }
}

/// Compares TPC-B on one node with 92 ranges of accounts, as the target, to one range.
fn split_tpcb(options: &Options, directory: &Path) -> Result<()> {
    let binary = options.binary.clone().unwrap_or_else(default_binary);
    let split = Server::single_of(&binary, &directory.join("split"))?;
    let whole = Server::single_of(&binary, &directory.join("whole"))?;
    let client = || options.client_of(&split);
    let (split_url, whole_url) = (split.root.url(), whole.root.url());
    // The unsplit accounts must stay below the size at which a range splits.
    let scale = format!("--scale={}", (4.0 * options.scale).max(0.01));
    for (url, ranges) in [(&split_url, "--split=92"), (&whole_url, "--split=1")] {
        run_workload(client(), &["init", "oltp", "--url", url, &scale, ranges])?;
    }
    let Options { isolation, seconds, .. } = options;
    for clients in [1, 8] {
        wait_until_idle(&split, &whole)?;
        println!("\n== split-tpcb: 92 ranges over one, {clients} clients, {isolation}");
        let flags = format!("--isolation={isolation}|--seconds={seconds}|--clients={clients}");
        let mut args = vec!["run", "oltp", "--operation=tpcb", "--url", &split_url];
        args.extend(["--compare", whole_url.as_str()].into_iter().chain(flags.split('|')));
        run_workload(client(), &args)?;
    }
    Ok(())
}

/// Compares the busiest node's CPU time per row for a backup and an index build, on 6 nodes and 1.
fn divided_jobs(options: &Options, _: &Path) -> Result<()> {
    let scale = format!("--scale={}", (4.0 * options.scale).max(0.01));
    println!("\n== divided-jobs: the ratio of CPU times is the inverse of the capacity");
    let jobs = "--workloads=backup,index-build";
    let args = ["scale", "--sizes=1,6", jobs, "--split=36", &scale];
    // The client starts the nodes from its own binary, so `--client` does not apply.
    run_workload(Command::new(options.binary.clone().unwrap_or_else(default_binary)), &args)
}

/// Waits up to 20 s for the servers to finish the cleanup after earlier writes.
fn wait_until_idle(target: &Server, peer: &Server) -> Result<()> {
    let cpu = || -> Result<f64> { Ok(target.cpu_seconds()? + peer.cpu_seconds()?) };
    for _ in 0..40 {
        let before = cpu()?;
        std::thread::sleep(Duration::from_millis(500));
        if cpu()? - before <= 0.06 {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_procedure_runs_alone_and_no_name_runs_all() {
        let counts = |args: &[String]| {
            Options::parse(args).ok().map(|options| (options.cases.len(), options.procedures.len()))
        };
        assert_eq!(counts(&["split-tpcb".into()]), Some((0, 1)));
        assert_eq!(counts(&["replication".into()]), Some((0, 6)));
        assert_eq!(counts(&[]), Some((CASES.len(), PROCEDURES.len())));
        assert_eq!(counts(&["split".into()]), None);
    }
}
