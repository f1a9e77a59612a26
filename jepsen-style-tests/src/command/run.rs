//! `run`: runs workloads and faults in the simulator, on local processes or on external servers.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use jepsen_style_tests::checker::transactions::Model;
use jepsen_style_tests::client::{ClientInterface, Workload};
use jepsen_style_tests::judge::Guarantees;
use jepsen_style_tests::level::Level;
use jepsen_style_tests::live::Outcome;
use jepsen_style_tests::nemesis::FaultKind;
use jepsen_style_tests::report::{Page, Part};
use jepsen_style_tests::sim::{SeedOptions, SeedOutcome, run_seed};
use jepsen_style_tests::{live, shapes};

use super::{ExitStatus, coverage};

/// The simulator requires a fixed number of operations in the last fifth of a run.
const SHORT_RUN: Duration = Duration::from_secs(30);

/// Where the database is.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum World {
    /// Within this process, on simulated time; the seed decides everything.
    Sim,
    /// Three processes of Meridian's binary.
    Processes,
    /// Running servers that speak PostgreSQL's protocol.
    Url,
}

/// A run.
#[derive(clap::Args)]
pub(crate) struct Run {
    /// Where the database is.
    #[arg(long, value_enum)]
    world: World,
    /// The servers of the world `url`: postgresql://user:password@host:port,host:port/database
    #[arg(long, required_if_eq("world", "url"))]
    url: Option<String>,
    /// Comma-separated workloads.
    #[arg(long = "workload", value_parser = super::workloads(), value_delimiter = ',', default_value = "list-append")]
    workloads: Vec<Workload>,
    #[arg(long, help = faults_help(), default_value = "none")]
    nemesis: String,
    /// Command that injects and heals faults with `--world url`. It is called as
    /// `COMMAND start-pause 2` or `COMMAND stop-cut-one-way 1 3`, with the numbers of the URL's
    /// hosts, and must succeed.
    #[arg(long, value_name = "COMMAND", requires = "url")]
    nemesis_command: Option<String>,
    /// How long: 500ms, 60s, 10m or 1h.
    #[arg(long, value_parser = super::parse_time, default_value = "60s")]
    time: Duration,
    /// The seed for operations and faults.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// How clients speak to the simulated database: sql or kv.
    #[arg(long, value_parser = super::through, default_value = "sql")]
    through: ClientInterface,
    /// The isolation level of SQL clients, or mixed: serializable, with occasional weaker levels
    /// where they suffice.
    #[arg(long, value_parser = parse_isolation, default_value = "serializable")]
    isolation: String,
    /// Enable commit wait, which makes Meridian strictly serializable.
    #[arg(long)]
    commit_wait: bool,
    /// The consistency model to check; see `check`. By default it follows --isolation:
    /// read-committed, snapshot-isolation for repeatable read, and otherwise linearizable-keys.
    #[arg(long, value_parser = super::model)]
    model: Option<Model>,
    /// Directory for the report, histories, stores and logs. [default: target/runs/WORLD-SEED]
    #[arg(long)]
    output: Option<PathBuf>,
    /// The Meridian binary to start. By default, the one beside this program.
    #[arg(long)]
    meridian: Option<PathBuf>,
    /// Drop tables that a former run has left.
    #[arg(long)]
    replace: bool,
}

fn faults_help() -> String {
    let real = live::Processes::faults();
    let names = |is_real: bool| {
        let kinds = FaultKind::ALL.iter().filter(|kind| real.contains(kind) == is_real);
        kinds.map(|kind| kind.name()).collect::<Vec<_>>().join(", ")
    };
    format!(
        "The faults to inject: all, none, or a comma-separated list. In every world: {}. Not with \
         --world processes: {}",
        names(true),
        names(false)
    )
}

/// Any name is accepted, because other databases have levels of their own.
fn parse_isolation(text: &str) -> Result<String, std::convert::Infallible> {
    Ok(text.to_ascii_lowercase().replace('-', " "))
}

impl Run {
    fn level(&self) -> Level {
        match self.isolation.as_str() {
            "read uncommitted" => Level::ReadCommitted,
            name => super::level(name).unwrap_or(Level::Serializable),
        }
    }

    fn model(&self) -> Model {
        self.model.unwrap_or(self.level().model())
    }

    fn warnings(&self, outcome: &Outcome) -> anyhow::Result<Vec<String>> {
        let requested = match self.world {
            World::Processes => self.faults(&live::Processes::faults())?,
            World::Sim | World::Url => self.faults(&FaultKind::ALL)?,
        };
        let mut warnings = coverage::warnings(&outcome.histories, &requested);
        if self.world == World::Sim && self.time < SHORT_RUN && !outcome.violations.is_empty() {
            warnings.push(format!(
                "a run under {} s may fail the check for progress only because it is short",
                SHORT_RUN.as_secs()
            ));
        }
        for workload in &self.workloads {
            let needed = Level::needed_by(*workload);
            if needed > self.level() {
                let (name, needed, asked) = (workload.name(), needed.name(), &self.isolation);
                warnings
                    .push(format!("{name} needs {needed}, so violations are expected at {asked}"));
            }
        }
        Ok(warnings)
    }

    /// The kinds of faults that were asked for, of those that the world has.
    fn faults(&self, possible: &[FaultKind]) -> anyhow::Result<Vec<FaultKind>> {
        let named = |name: &str| {
            let known = possible.iter().find(|kind| kind.name() == name).copied();
            known.with_context(|| {
                let names: Vec<&str> = possible.iter().map(|kind| kind.name()).collect();
                format!("unsupported fault {name}; expected one of: {}", names.join(", "))
            })
        };
        match self.nemesis.as_str() {
            "none" => Ok(Vec::new()),
            "all" if self.world == World::Url => {
                // A user's nemesis command may not implement these, so they must be named.
                let opt_in =
                    [FaultKind::ClockStep, FaultKind::CommitsAhead, FaultKind::RestoreStore];
                Ok(possible.iter().copied().filter(|kind| !opt_in.contains(kind)).collect())
            }
            "all" => Ok(possible.to_vec()),
            names => names.split(',').map(named).collect(),
        }
    }

    fn in_the_simulated_world(&self) -> anyhow::Result<Outcome> {
        let needs_sql = self.workloads.iter().find(|workload| workload.needs_sql());
        if let Some(workload) = needs_sql.filter(|_| self.through == ClientInterface::Kv) {
            bail!("the workload {} requires --through sql", workload.name());
        }
        let level = match (self.through, &self.isolation[..]) {
            (ClientInterface::Kv, "serializable") | (_, live::MIXED) => None,
            (ClientInterface::Kv, _) => bail!("--isolation requires --through sql"),
            (ClientInterface::Sql, name) => Some(super::level(name).map_err(anyhow::Error::msg)?),
        };
        let outcome = run_seed(&SeedOptions {
            seed: self.seed,
            through: Some(self.through),
            duration: self.time,
            workloads: Some(self.workloads.clone()),
            faults: Some(self.faults(&FaultKind::ALL)?),
            strict: self.commit_wait,
            level,
            records_sql: true,
            ..SeedOptions::default()
        });
        let SeedOutcome { histories, violations, locks_from, availability, .. } = outcome;
        Ok(Outcome { histories, violations, locks_from, availability })
    }

    fn on_real_servers(&self, output: &std::path::Path) -> anyhow::Result<Outcome> {
        let (world, possible) = match &self.url {
            Some(url) if self.world == World::Url => {
                if self.nemesis_command.is_none() && self.nemesis != "none" {
                    bail!("injecting faults into external servers requires --nemesis-command");
                }
                let world = live::World::Url(url.clone(), self.nemesis_command.clone());
                (world, FaultKind::ALL.to_vec())
            }
            _ => {
                let binary = self.meridian.clone().map_or_else(shapes::binary, Ok)?;
                let stores = output.join("nodes");
                if stores.exists() {
                    std::fs::remove_dir_all(&stores)?;
                }
                (live::World::Processes(binary, stores), live::Processes::faults())
            }
        };
        let options = live::Options {
            seed: self.seed,
            workloads: self.workloads.clone(),
            faults: self.faults(&possible)?,
            duration: self.time,
            isolation: self.isolation.clone(),
            commit_wait: self.commit_wait,
            replace: self.replace,
        };
        live::run(world, &options, &|line| eprintln!("{line}"))
    }

    /// Returns the command that repeats this run.
    fn replay(&self, world: &str) -> String {
        let workloads: Vec<&str> = self.workloads.iter().map(|workload| workload.name()).collect();
        let mut text = format!(
            "jepsen-style-tests run --world {world} --workload {} --nemesis {} --time {}ms --seed {} --model {}",
            workloads.join(","),
            self.nemesis,
            self.time.as_millis(),
            self.seed,
            self.model().name()
        );
        text += &format!(" --isolation \"{}\"", self.isolation);
        match self.world {
            World::Sim => text += &format!(" --through {}", self.through.name()),
            World::Processes => {}
            // A URL may have a password.
            World::Url => text += " --url URL",
        }
        if self.commit_wait {
            text += " --commit-wait";
        }
        if self.nemesis_command.is_some() {
            text += " --nemesis-command COMMAND";
        }
        text
    }
}

/// Runs it, and writes the report.
pub(crate) fn run(run: &Run) -> anyhow::Result<ExitStatus> {
    let world = match run.world {
        World::Sim => "sim",
        World::Processes => "processes",
        World::Url => "url",
    };
    let output = run.output.clone();
    let output = output.unwrap_or_else(|| format!("target/runs/{world}-{}", run.seed).into());
    std::fs::create_dir_all(&output)?;
    let outcome = match run.world {
        World::Sim => run.in_the_simulated_world()?,
        World::Processes | World::Url => run.on_real_servers(&output)?,
    };
    super::write_histories(&output, &outcome.histories)?;
    let promise = Guarantees { model: run.model(), locks_from: outcome.locks_from };
    let page = Page {
        title: format!(
            "{world}, {} s, nemesis: {}, seed {}",
            run.time.as_secs(),
            run.nemesis,
            run.seed
        ),
        model: run.model(),
        warnings: run.warnings(&outcome)?,
        parts: Part::judged_all(&outcome.histories, &promise),
        violations: outcome.violations,
        availability: outcome.availability,
        replay: run.replay(world),
    };
    let report = output.join("report.html");
    std::fs::write(&report, page.html())?;
    print!("{}", page.text());
    println!("report: {}", report.display());
    Ok(ExitStatus::from(&page.verdict()))
}
