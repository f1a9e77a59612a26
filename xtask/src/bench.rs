//! `cargo xtask bench`: starts Meridian and a peer, and compares them with `meridian workload`.

#![expect(clippy::disallowed_methods, reason = "a benchmark uses real files and time")]

mod faults;
mod large_data;
mod measurements;
mod reflection;
mod replication;
mod report;
mod resources;
mod rounds;
mod scaling;
mod spread;
mod start;
mod tenants;
mod threads;
mod web;
mod wire;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

pub(crate) use measurements::Measurements;
use rounds::Lineup;
pub(crate) use spread::Spread;
pub(crate) use start::PGLITE;
use threads::ThreadTimes;

use crate::external::process::Result;
use crate::external::servers::{Server, default_binary, isolated, postgres_bin};

const USAGE: &str = "usage: cargo xtask bench [CASE[:CLIENTS,...]...] [--binary FILE] \
    [--peer FILE] [--client FILE] [--nodes 1|3] [--tls] [--isolation LEVEL] [--split RANGES] \
    [--seconds N] [--runs N [--baseline FILE]] [--scale FACTOR] [--rate RATES|full] \
    [--gc-seconds N] [--trial]";

/// The smallest scale that `meridian workload` accepts.
const MIN_SCALE: f64 = 0.01;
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
    ("patterns", "patterns", 1.0, &[1], ""),
    ("queue", "web", 1.0, &[8], "--request=queue"),
    ("large", "large", 1.0, &[1], ""),
    ("shapes", "shapes", 1.0, &[1], ""),
    ("search", "search", 1.0, &[1], ""),
    ("vector", "vector", 1.0, &[1], ""),
    ("bulk", "bulk", 1.0, &[1], ""),
    ("bulk-indexed", "bulk", 1.0, &[1], "--queries=copy-among,create-index,update-indexed,delete-indexed"),
    ("catalog", "catalog", 1.0, &[1], ""),
];

/// A case that starts its own servers.
type Procedure = (&'static str, fn(&Options, &Path) -> Result<Measurements>);

const PROCEDURES: &[Procedure] = &[
    ("start", start::compare),
    ("web", web::compare),
    ("web-mix", web::mix),
    ("reflection", reflection::compare),
    ("split-tpcb", scaling::split_tpcb),
    ("tenants", tenants::compare),
    ("capacity", scaling::capacity),
    ("divided-jobs", scaling::divided_jobs),
    ("counts", scaling::counts),
    ("idle-ranges", resources::idle_ranges),
    ("space", resources::space),
    ("failover", faults::failover),
    ("regions", faults::regions),
    ("replication-lag", replication::lag),
    ("replication-writers", replication::writers),
    ("replication-idle", replication::idle),
    ("replication-small", replication::small),
    ("replication-large", replication::large),
    ("replication-memory", replication::memory),
];

/// These take most of an hour each, so they run only by name.
const LONG_PROCEDURES: &[Procedure] =
    &[("five-million", large_data::five_million), ("beyond-memory", large_data::beyond_memory)];

/// The procedures that take `--runs`.
const REPEATABLE: [&str; 3] = ["web-mix", "five-million", "failover"];

/// The name that selects all cases that begin with it.
const GROUP: &str = "replication";

/// The command line.
pub(crate) struct Options {
    /// Each case with its numbers of clients.
    cases: Vec<(&'static Case, Vec<u32>)>,
    procedures: Vec<&'static Procedure>,
    /// The target, unless it is the default binary.
    pub(crate) binary: Option<PathBuf>,
    /// Another Meridian binary, in place of PostgreSQL.
    peer: Option<PathBuf>,
    /// A Meridian binary that takes turns with the target and the peer.
    pub(crate) baseline: Option<PathBuf>,
    /// The directory of PostgreSQL's programs, unless it is the default.
    pub(crate) postgres: Option<PathBuf>,
    /// The binary that runs `meridian workload`, unless it is the target.
    client: Option<PathBuf>,
    is_cluster: bool,
    has_tls: bool,
    isolation: String,
    split: u32,
    seconds: u32,
    /// How many separate runs each server gets. Without it, two servers share one run.
    runs: Option<u32>,
    scale: f64,
    /// The statements a second on each node, for the workloads of the case `capacity`.
    rate: String,
    /// How long the case `space` keeps old versions.
    gc_seconds: u64,
    /// The run only checks that the cases work, so it need not sustain any rate.
    is_trial: bool,
}

impl Options {
    pub(crate) fn parse(args: &[String]) -> Result<Options> {
        let mut options = Options {
            cases: Vec::new(),
            procedures: Vec::new(),
            binary: None,
            peer: None,
            baseline: None,
            postgres: None,
            client: None,
            is_cluster: false,
            has_tls: false,
            isolation: "read-committed".into(),
            split: 1,
            seconds: 10,
            runs: None,
            scale: 1.0,
            rate: scaling::RATES.into(),
            gc_seconds: 10,
            is_trial: false,
        };
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let mut value = || args.next().ok_or_else(|| format!("{arg} needs a value"));
            let path = |text: &String| fs::canonicalize(text).map_err(|e| format!("{text}: {e}"));
            match arg.as_str() {
                "--binary" => options.binary = Some(path(value()?)?),
                "--peer" => options.peer = Some(path(value()?)?),
                "--baseline" => options.baseline = Some(path(value()?)?),
                "--client" => options.client = Some(path(value()?)?),
                "--nodes" => match value()?.as_str() {
                    count @ ("1" | "3") => options.is_cluster = count == "3",
                    _ => return Err("--nodes takes 1 or 3".into()),
                },
                "--tls" => options.has_tls = true,
                "--isolation" => options.isolation = value()?.clone(),
                "--split" => options.split = value()?.parse()?,
                "--seconds" => options.seconds = value()?.parse()?,
                "--runs" => match value()?.parse() {
                    Ok(runs @ 1..=100) => options.runs = Some(runs),
                    _ => return Err("--runs takes a number from 1 to 100".into()),
                },
                "--scale" => options.scale = value()?.parse()?,
                "--rate" => options.rate = value()?.clone(),
                "--gc-seconds" => options.gc_seconds = value()?.parse()?,
                "--trial" => options.is_trial = true,
                name => {
                    let before = options.cases.len() + options.procedures.len();
                    options.cases.extend(find_case(name)?);
                    let is_named =
                        |own: &str| own == name || name == GROUP && own.starts_with(GROUP);
                    let procedures = PROCEDURES.iter().chain(LONG_PROCEDURES);
                    options.procedures.extend(procedures.clone().filter(|case| is_named(case.0)));
                    if options.cases.len() + options.procedures.len() == before {
                        let mut names: Vec<_> = CASES.iter().map(|case| case.0).collect();
                        names.extend(procedures.map(|case| case.0).chain([GROUP]));
                        return Err(format!("{USAGE}\ncases: {}", names.join(" ")).into());
                    }
                }
            }
        }
        if options.has_tls && !options.is_cluster {
            return Err("--tls needs --nodes 3".into());
        }
        if options.cases.is_empty() && options.procedures.is_empty() {
            options.cases = CASES.iter().map(|case| (case, case.3.to_vec())).collect();
            options.procedures = PROCEDURES.iter().collect();
        }
        options.check_runs()?;
        if options.is_trial {
            (options.seconds, options.scale) = (1, MIN_SCALE);
            options.runs = options.runs.and(Some(1));
        }
        Ok(options)
    }

    /// Refuses `--runs` and `--baseline` where they would have no effect, or skip a case's check.
    fn check_runs(&self) -> Result<()> {
        let cases = self.cases.iter().map(|(case, _)| *case);
        let mut single = cases
            .filter(|case| case.1 == "vector" || case.4.contains("--beside"))
            .map(|case| case.0)
            .chain(self.procedures.iter().map(|it| it.0).filter(|it| !REPEATABLE.contains(it)));
        match (self.runs, single.next()) {
            (None, _) if self.baseline.is_some() => Err("--baseline needs --runs".into()),
            (Some(_), Some(name)) => Err(format!("the case {name} does not take --runs").into()),
            _ => Ok(()),
        }
    }

    fn target(&self) -> PathBuf {
        self.binary.clone().unwrap_or_else(default_binary)
    }

    fn postgres(&self) -> Result<PathBuf> {
        self.postgres.clone().map_or_else(postgres_bin, Ok)
    }

    /// Returns the command that runs the harness, which lies beside the target.
    fn harness(&self) -> Command {
        isolated(self.target().with_file_name("jepsen-style-tests"))
    }

    /// Applies `--scale` to a case's own scale.
    fn scaled(&self, scale: f64) -> f64 {
        (scale * self.scale).max(MIN_SCALE)
    }

    fn start(&self, binary: &Path, directory: &Path, has_tls: bool) -> Result<Server> {
        match self.is_cluster {
            true => Server::cluster_of(binary, directory, has_tls),
            false => Server::single_of(binary, directory),
        }
    }

    fn start_target(&self, directory: &Path) -> Result<Server> {
        self.start(&self.target(), directory, self.has_tls)
    }

    /// Starts the peer. Only PostgreSQL takes the settings.
    fn start_peer(&self, directory: &Path, settings: &[&str]) -> Result<Server> {
        match &self.peer {
            Some(peer) => self.start(peer, directory, false),
            None => Server::postgres_of(&self.postgres()?, directory, settings),
        }
    }

    /// Starts a peer that keeps as many copies of the data as the target.
    fn start_equal_peer(&self, directory: &Path) -> Result<Server> {
        let mut peer = self.start_peer(directory, &[])?;
        if self.is_cluster && self.peer.is_none() {
            peer.add_standbys(&self.postgres()?)?;
        }
        Ok(peer)
    }

    /// Runs `meridian workload` on all nodes of one server, or of two in alternation.
    fn workload<'a>(
        &self,
        arguments: impl IntoIterator<Item = &'a str>,
        target: &Server,
        peer: Option<&Server>,
    ) -> Result<String> {
        let urls = [target.urls(), peer.map(Server::urls).unwrap_or_default()];
        capture(self.client_of(target).arg("workload").args(arguments).args(url_flags(&urls)), &[0])
    }

    /// Returns the command that runs `meridian workload`, with a server's login.
    fn client_of(&self, server: &Server) -> Command {
        let chosen = self.client.as_ref().or(self.binary.as_ref());
        server.root.command(chosen.cloned().unwrap_or_else(default_binary))
    }
}

/// Looks up `NAME` or `NAME:CLIENTS,...`.
fn find_case(word: &str) -> Result<Option<(&'static Case, Vec<u32>)>> {
    let (name, list) = word.split_once(':').map_or((word, None), |(name, list)| (name, Some(list)));
    let Some(case) = CASES.iter().find(|case| case.0 == name) else { return Ok(None) };
    let clients = list.map_or(Ok(case.3.to_vec()), |it| it.split(',').map(str::parse).collect());
    Ok(Some((case, clients.map_err(|_| format!("{word}: expected numbers of clients"))?)))
}

/// Runs the cases and prints their reports.
pub(crate) fn run(options: &Options) -> Result<()> {
    measure(options).map(drop)
}

/// As [`run`], and returns the measurements under the names of their cases. Consecutive cases with
/// the same data share their servers. Of a repeated case, the last run counts.
pub(crate) fn measure(options: &Options) -> Result<Measurements> {
    // A later call must not delete the logs of a failed one.
    static CALLS: AtomicU32 = AtomicU32::new(0);
    let (process, call) = (std::process::id(), CALLS.fetch_add(1, Ordering::Relaxed));
    let directory = std::env::temp_dir().join(format!("meridian-bench-{process}-{call}"));
    fs::create_dir_all(&directory)?;
    let (mut all, mut failures) = (Measurements::default(), String::new());
    let mut record = |outcome: Result<()>| {
        if let Err(error) = outcome {
            println!("FAILED: {error}");
            failures += &format!("{error}\n");
        }
    };
    let groups = options.cases.chunk_by(|(a, _), (b, _)| (a.1, a.2) == (b.1, b.2));
    for (index, cases) in groups.enumerate() {
        record(run_group(options, cases, &directory.join(index.to_string()), &mut all));
    }
    for (index, (name, compare)) in options.procedures.iter().enumerate() {
        let outcome = compare(options, &directory.join(format!("{name}-{index}")));
        record(outcome.map(|measured| all.nest(name, measured)));
    }
    if !failures.is_empty() {
        return Err(format!("{failures}the servers' logs are in {}", directory.display()).into());
    }
    fs::remove_dir_all(directory)?;
    Ok(all)
}

/// Runs cases on the same servers, and adds their measurements as `CASE:CLIENTS`.
fn run_group(
    options: &Options,
    cases: &[(&Case, Vec<u32>)],
    directory: &Path,
    results: &mut Measurements,
) -> Result<()> {
    let has_peer = |flags: &str| !flags.contains("--beside");
    let target = options.start_target(&directory.join("target"))?;
    println!("target: {}", target.root.sql("SELECT version()")?);
    let needs_peer = cases.iter().any(|(case, _)| has_peer(case.4));
    let peer = needs_peer.then(|| options.start_equal_peer(&directory.join("peer"))).transpose()?;
    if let Some(peer) = &peer {
        println!("peer: {}", peer.root.sql("SELECT version()")?);
    }
    let &(_, name, scale, ..) = cases[0].0;
    let scale = options.scaled(scale);
    let init = format!("init {name} --scale={scale} --split={}", options.split);
    let load = || options.workload(init.split(' '), &target, peer.as_ref());
    let baseline = rounds::load_baseline(options, directory, &init, load)?;
    for ((case, .., flags), clients) in cases {
        let peer = peer.as_ref().filter(|_| has_peer(flags)).unwrap_or(&target);
        let flags = flags.replace("DIRECTORY", &directory.to_string_lossy());
        for clients in clients {
            let Options { isolation, seconds, .. } = options;
            let line = format!("run|{name}|--clients={clients}|{flags}");
            let run: Vec<_> = line.split_terminator('|').collect();
            wait_until_idle(&target, peer)?;
            println!("\n== {case}: scale {scale}, {clients} clients, {isolation}");
            if options.runs.is_some() {
                let lineup = Lineup { target: &target, peer, baseline: baseline.as_ref() };
                results.nest(&format!("{case}:{clients}"), lineup.compare(options, &run)?);
                continue;
            }
            let (before, threads) = (target.cpu_seconds()?, ThreadTimes::of(&target)?);
            let more = format!("--isolation={isolation}|--seconds={seconds}");
            let arguments = run.into_iter().chain(more.split('|'));
            let report = options.workload(arguments, &target, Some(peer))?;
            let cpu = target.cpu_seconds()? - before;
            let mut measured = report::parse(&report)?;
            if let Ok(recall) = measured.get("recall/target")
                && recall < MIN_RECALL
            {
                return Err(format!("the target's recall is {recall}, below {MIN_RECALL}").into());
            }
            // Other statements and the final checks would count as the operations' cost.
            if name == "oltp" && !report.contains("background") {
                let operations = measured.get("target")? * f64::from(*seconds);
                println!("CPU of target: {:.0} µs per operation", cpu * 1e6 / operations);
                measured.nest("threads", threads.report(&target, operations)?);
            }
            results.nest(&format!("{case}:{clients}"), measured);
        }
    }
    println!("peak memory of target: {} MiB\n", target.peak_kib()? >> 10);
    Ok(())
}

/// Returns the flags of `meridian workload` that name the target's nodes and the peer's.
fn url_flags(urls: &[Vec<String>; 2]) -> impl Iterator<Item = &str> {
    let flags = [["--url", "--gateway"], ["--compare", "--compare-gateway"]];
    urls.iter().zip(flags).flat_map(|(urls, flags)| {
        urls.iter().enumerate().flat_map(move |(index, url)| [flags[index.min(1)], url])
    })
}

/// Runs a program, which must exit with one of `codes`. Prints its report and returns it.
fn capture(command: &mut Command, codes: &[i32]) -> Result<String> {
    // Later arguments contain passwords.
    let words = std::iter::once(command.get_program()).chain(command.get_args().take(3));
    let name = words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ");
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| format!("cannot start `{name}`: {error}"))?;
    let report = String::from_utf8(output.stdout)?;
    print!("{report}");
    match output.status.code().is_some_and(|code| codes.contains(&code)) {
        true => Ok(report),
        false => Err(format!("`{name}` ended with {}", output.status).into()),
    }
}

fn wait_until_idle(target: &Server, peer: &Server) -> Result<()> {
    wait_until_all_idle(&[target, peer])
}

/// Waits up to 20 s for the servers to finish the cleanup after earlier writes.
fn wait_until_all_idle(servers: &[&Server]) -> Result<()> {
    let cpu = || servers.iter().map(|server| server.cpu_seconds()).sum::<Result<f64>>();
    for _ in 0..40 {
        let before = cpu()?;
        std::thread::sleep(Duration::from_millis(500));
        if cpu()? - before <= 0.03 * servers.len() as f64 {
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
        assert_eq!(counts(&["beyond-memory".into()]), Some((0, 1)));
        assert_eq!(counts(&["split".into()]), None);
    }

    #[test]
    fn runs_and_a_baseline_are_refused_where_they_do_not_apply() {
        let runs = |line: &str| {
            let args: Vec<_> = line.split(' ').map(String::from).collect();
            Options::parse(&args).map(|it| it.runs).map_err(|error| error.to_string())
        };
        assert_eq!(runs("five-million"), Ok(None));
        assert_eq!(runs("tpch web-mix five-million --runs 5 --baseline ."), Ok(Some(5)));
        assert_eq!(runs("tpch --runs 5 --trial"), Ok(Some(1)));
        assert_eq!(runs("tpch --baseline ."), Err("--baseline needs --runs".into()));
        assert_eq!(runs("tpch --runs 0"), Err("--runs takes a number from 1 to 100".into()));
        for case in ["beside-scans", "vector", "web"] {
            let refusal = format!("the case {case} does not take --runs");
            assert_eq!(runs(&format!("tpch {case} --runs 5")), Err(refusal));
        }
    }

    #[test]
    fn a_case_may_name_its_clients() {
        let clients =
            |word: &str| Options::parse(&[word.into()]).ok().map(|it| it.cases[0].1.clone());
        assert_eq!(clients("update"), Some(vec![1, 16, 64]));
        assert_eq!(clients("update:2,3"), Some(vec![2, 3]));
        assert_eq!(clients("update:"), None);
        assert_eq!(clients("start:2"), None);
    }
}
