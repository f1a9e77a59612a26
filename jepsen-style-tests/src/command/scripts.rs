//! `scripts`: a user's pgbench scripts and invariants, in the simulator or on external servers.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::value_parser;
use jepsen_style_tests::checker::Verdict;
use jepsen_style_tests::level::Level;
use jepsen_style_tests::pgbench::{Script, is_name};
use jepsen_style_tests::scripts::{
    Invariant, ScriptCounts, ScriptOutcome, ScriptedWorkload, Target,
};
use jepsen_style_tests::sim::trace_into;

use super::ExitStatus;
use super::watchdog::watch;

const MAX_FILE_BYTES: usize = 16 << 20;
/// The real time after which a seed counts as hung. A loop in SQL takes no simulated time.
const MAX_SEED: Duration = Duration::from_secs(600);
/// The real time for finding the transactions behind a simulated violation.
const MAX_EXPLANATION: Duration = Duration::from_secs(300);

#[derive(clap::Args)]
pub(crate) struct Scripts {
    /// SQL that creates the tables and their first rows. Repeat it for more files.
    #[arg(long, value_name = "FILE", required = true)]
    setup: Vec<String>,
    /// A pgbench script, with a weight (default 1). Repeat it for more scripts.
    #[arg(short, long, value_name = "FILE[@WEIGHT]", required = true)]
    file: Vec<String>,
    /// Queries that return true, or the offending rows. Repeat it for more files.
    #[arg(long, value_name = "FILE", required = true)]
    invariants: Vec<String>,
    /// Use running servers instead of the simulator, in real time and without faults:
    /// postgresql://user:password@host:port,host:port/database
    #[arg(long)]
    url: Option<String>,
    /// The scripts' default level: read-committed, repeatable-read or serializable.
    #[arg(long, default_value = "serializable", value_parser = super::level)]
    isolation: Level,
    /// The number of clients.
    #[arg(short, long, default_value_t = 8, value_parser = value_parser!(u16).range(1..=500))]
    clients: u16,
    /// Define a variable for all files.
    #[arg(short = 'D', long, value_name = "NAME=VALUE", value_parser = definition)]
    define: Vec<(String, String)>,
    /// The value of :scale.
    #[arg(short, long, default_value_t = 1)]
    scale: u32,
    /// The time of each seed's load, from 10s to 60m.
    #[arg(short = 'T', long, default_value = "60s", value_parser = super::parse_time)]
    time: Duration,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// How many seeds. The run stops at the first that does not pass.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u64).range(1..))]
    seeds: u64,
    /// Write every statement, fault and message of the last seed that runs to a file.
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
}

fn definition(text: &str) -> Result<(String, String), &'static str> {
    let parts = text.split_once('=').filter(|(name, _)| is_name(name));
    parts.map(|(name, value)| (name.into(), value.into())).ok_or("expected NAME=VALUE")
}

fn read(path: &str) -> Result<Script> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes))
        .with_context(|| format!("cannot read {path}"))?;
    ensure!(bytes.len() <= MAX_FILE_BYTES, "{path} is larger than {} MiB", MAX_FILE_BYTES >> 20);
    Script::parse(path, &bytes)
}

fn read_weighted(argument: &str) -> Result<(Script, u32)> {
    let parts = argument.rsplit_once('@').filter(|(_, weight)| !weight.contains('/'));
    let (path, weight) = parts.unwrap_or((argument, "1"));
    let weight = weight.parse().with_context(|| format!("{argument}: invalid weight after @"))?;
    Ok((read(path)?, weight))
}

/// Quotes a word for a POSIX shell, if it needs that.
fn quoted(word: &str) -> String {
    match word.chars().all(|sign| sign.is_ascii_alphanumeric() || "-_./=@".contains(sign)) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', "'\\''")),
    }
}

impl Scripts {
    fn workload(&self) -> Result<ScriptedWorkload> {
        ensure!((10..=3_600).contains(&self.time.as_secs()), "--time must be from 10s to 60m");
        let scripts = self.file.iter().map(|it| read_weighted(it)).collect::<Result<Vec<_>>>()?;
        ensure!(scripts.iter().any(|(_, weight)| *weight > 0), "every script has the weight 0");
        let mut invariants = Vec::new();
        for path in &self.invariants {
            invariants.extend(Invariant::all_in(read(path)?)?);
        }
        let scale = ("scale".to_owned(), self.scale.to_string());
        Ok(ScriptedWorkload {
            target: self.url.clone().map_or(Target::Simulator, Target::Url),
            setup: self.setup.iter().map(|path| read(path)).collect::<Result<_>>()?,
            scripts,
            invariants,
            variables: std::iter::once(scale).chain(self.define.clone()).collect(),
            level: self.isolation,
            clients: self.clients,
            duration: Duration::from_secs(self.time.as_secs()),
        })
    }

    /// Returns the command that runs one seed again.
    fn replay(&self, seed: u64) -> String {
        let program = std::env::args_os().next().unwrap_or_default();
        let mut words = vec![program.to_string_lossy().into_owned(), "scripts".into()];
        words.extend(self.setup.iter().map(|path| format!("--setup={path}")));
        words.extend(self.file.iter().map(|path| format!("--file={path}")));
        words.extend(self.invariants.iter().map(|path| format!("--invariants={path}")));
        words.extend(self.define.iter().map(|(name, value)| format!("-D{name}={value}")));
        // A URL may have a password.
        words.extend(self.url.iter().map(|_| "--url=URL".to_owned()));
        words.extend([
            format!("--isolation={}", self.isolation.name().replace(' ', "-")),
            format!("--clients={}", self.clients),
            format!("--scale={}", self.scale),
            format!("--time={}s", self.time.as_secs()),
            format!("--seed={seed}"),
        ]);
        words.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" ")
    }
}

fn describe(counts: &ScriptCounts) -> String {
    let (commits, checks): (u64, u64) =
        (counts.commits.values().sum(), counts.checks.values().sum());
    let mut text = format!("{commits} commits, {checks} checks, {} faults", counts.faults);
    for (index, (cause, count)) in counts.interruptions.iter().enumerate() {
        text += &format!("{} {cause} ({count})", if index == 0 { "; errors:" } else { "," });
    }
    text
}

/// Runs `work`. If a simulation hangs in it, prints `last_words` and exits with `code`. With a URL,
/// each wait has a limit of its own.
fn watched<T>(
    args: &Scripts,
    (limit, code): (Duration, i32),
    last_words: String,
    work: impl FnOnce() -> T,
) -> T {
    let on_expiry = move || {
        println!("{last_words}");
        std::process::exit(code);
    };
    let _running = args.url.is_none().then(|| watch(limit, on_expiry));
    work()
}

/// Runs seeds until one does not pass.
pub(crate) fn run(args: &Scripts) -> Result<ExitStatus> {
    let workload = args.workload()?;
    let last = args.seed.checked_add(args.seeds - 1).context("the last seed is out of range")?;
    let mut committed = BTreeSet::new();
    for seed in args.seed..=last {
        let replay = args.replay(seed);
        let hung =
            format!("UNDECIDED: seed {seed} still runs after {MAX_SEED:?}\nreplay: {replay}");
        let trace: Arc<Mutex<Vec<u8>>> = Arc::default();
        let sink = args.trace.as_ref().map(|_| trace_into(&trace));
        let ScriptOutcome { verdict, counts, evidence } =
            watched(args, (MAX_SEED, 2), hung, || workload.run(seed, sink))?;
        println!("seed {seed}: {}", describe(&counts));
        committed.extend(counts.commits.into_keys());
        let written = args.trace.iter().try_for_each(|path| {
            std::fs::write(path, &*trace.lock().expect("the seed has not panicked"))
                .with_context(|| format!("cannot write {}", path.display()))
        });
        match &verdict {
            Verdict::Valid => {}
            Verdict::Invalid(found) => {
                // Programs read the verdict and the command from the end of the output.
                let end =
                    format!("VIOLATED by seed {seed}: {}\nreplay: {replay}", found.join("\n"));
                if let Some(evidence) = &evidence {
                    let explain = || workload.explain(seed, evidence);
                    println!("{}", watched(args, (MAX_EXPLANATION, 1), end.clone(), explain));
                }
                println!("{end}");
            }
            Verdict::Unknown(why) => println!("UNDECIDED in seed {seed}: {why}\nreplay: {replay}"),
        }
        written?;
        if !verdict.is_valid() {
            return Ok(ExitStatus::from(&verdict));
        }
    }
    for (index, (script, weight)) in workload.scripts.iter().enumerate() {
        if *weight > 0 && !committed.contains(&index) {
            println!("warning: {} never committed", script.name);
        }
    }
    println!("PASSED: every invariant held at {}", args.isolation.name().to_uppercase());
    Ok(ExitStatus::Good)
}
