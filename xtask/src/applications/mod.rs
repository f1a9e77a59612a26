//! `cargo xtask applications`: runs real applications on Meridian and on PostgreSQL.

#![expect(clippy::disallowed_methods, reason = "applications use real files and time")]

mod context;
mod costs;
mod gitea;
mod pgbouncer;
mod redmine;
mod restore;
mod scripted;
mod synapse;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use context::{Context, python};

use crate::external::install::{self, conda, debian, npm};
use crate::external::process::Result;
use crate::external::proxy::{Profile, Proxy};
use crate::external::servers::{Login, Server, random_secret};

struct Application {
    name: &'static str,
    /// Installs the application under the given name and returns [`Context::installed`].
    install: fn(&str) -> Result<PathBuf>,
    /// Runs the migrations and the main job, and checks the result.
    run: fn(&Context) -> Result<()>,
}

#[rustfmt::skip]
const APPLICATIONS: &[Application] = &[
    Application { name: "redmine", install: |_| redmine::install(), run: redmine::run },
    Application { name: "redmine-tests", install: redmine::install_tests, run: redmine::run_tests },
    Application { name: "synapse", install: python, run: synapse::run },
    Application { name: "wagtail", install: python, run: scripted::wagtail },
    Application { name: "gitea", install: |name| conda(name, &["--no-deps", "gitea=1.25.5"]), run: gitea::run },
    Application { name: "airflow", install: python, run: scripted::airflow },
    Application { name: "pg-boss", install: |name| npm(name, &["pg-boss@12.45.0"]), run: scripted::pg_boss },
    Application { name: "postgres-meta", install: |name| npm(name, &["@supabase/postgres-meta@1.1.2"]), run: scripted::postgres_meta },
    Application { name: "procrastinate", install: python, run: scripted::procrastinate },
    Application { name: "dbt", install: python, run: scripted::dbt },
    Application { name: "pgvector", install: python, run: scripted::pgvector },
    Application { name: "pgbouncer", install: |name| debian(name, "1.18.0", &[]), run: pgbouncer::run },
];

/// The applications that have tenants, each with the words that follow DISTRIBUTE BY. Each serves one
/// tenant, calls [`Context::distribute`], and then serves that tenant and a new one.
const TENANTS: [(&str, &str); 4] = [
    ("redmine", "project_id REFERENCES projects"),
    ("redmine-tests", "project_id REFERENCES projects"),
    ("synapse", "room_id REFERENCES rooms"),
    ("gitea", "repo_id REFERENCES repository WITH (ids = per_tenant)"),
];

struct Target {
    name: &'static str,
    start: fn(&Path) -> Result<Server>,
}

/// The target that runs only the applications with [`TENANTS`], and distributes their databases.
const DISTRIBUTED: &str = "distributed";

/// The control comes first, because later waits are shown relative to it.
const TARGETS: &[Target] = &[
    Target { name: "postgres", start: Server::postgres },
    Target { name: "single", start: Server::meridian_single },
    Target { name: "demo", start: Server::meridian_demo },
    Target { name: "cluster", start: Server::meridian_cluster },
    Target { name: DISTRIBUTED, start: Server::meridian_demo },
];

/// Counts as a target on the command line.
const COSTS: &str = "costs";

/// The arguments of `cargo xtask applications`.
pub(crate) struct Options {
    applications: Vec<&'static Application>,
    targets: Vec<&'static Target>,
    ranks_costs: bool,
}

impl Options {
    /// Parses names of applications and of targets. If a kind has no names, all are selected.
    pub(crate) fn parse(args: &[String]) -> Result<Options> {
        let applications = APPLICATIONS.iter().map(|application| application.name);
        let known: Vec<_> =
            applications.chain(TARGETS.iter().map(|target| target.name)).chain([COSTS]).collect();
        if let Some(unknown) = args.iter().find(|name| !known.contains(&name.as_str())) {
            return Err(format!("unknown name \"{unknown}\": use {}", known.join(", ")).into());
        }
        let is_named = |name| args.iter().any(|argument| argument == name);
        let names_target = TARGETS.iter().any(|target| is_named(target.name));
        let mut targets = select(TARGETS, |target| is_named(target.name));
        targets.retain(|_| names_target || !is_named(COSTS));
        let applications = select(APPLICATIONS, |application| is_named(application.name));
        if applications.iter().all(|application| tenant_of(application).is_none()) {
            if is_named(DISTRIBUTED) {
                let names = TENANTS.map(|(name, _)| name).join(", ");
                return Err(format!("only these applications have tenants: {names}").into());
            }
            targets.retain(|target| target.name != DISTRIBUTED);
        }
        Ok(Options { applications, targets, ranks_costs: is_named(COSTS) || !names_target })
    }
}

fn tenant_of(application: &Application) -> Option<&'static str> {
    TENANTS.iter().find(|(name, _)| *name == application.name).map(|(_, tenant)| *tenant)
}

fn select<T>(all: &[T], is_named: impl Fn(&T) -> bool) -> Vec<&T> {
    all.iter().filter(|item| is_named(item) || !all.iter().any(&is_named)).collect()
}

/// Runs each application on each target, one at a time, and prints a line for each run.
pub(crate) fn run(options: &Options) -> Result<()> {
    let installed = options.applications.iter().map(|found| (found.install)(found.name));
    let installed: Vec<_> = installed.collect();
    // `/tmp` is often in memory, where fsync costs nothing.
    let directory = Path::new("/var/tmp").join(format!("meridian-{}", &random_secret()?[..8]));
    fs::create_dir(&directory)?;
    println!("Packages: {}\nLogs: {}", install::cache().display(), directory.display());
    let mut control: Vec<Option<Duration>> = vec![None; installed.len()];
    let mut runs = 0;
    let mut failed = 0;
    for target in &options.targets {
        let directory = directory.join(target.name);
        let server = (target.start)(&directory)?;
        let start_postgres = || Server::postgres_with(&directory.join("restored"), &["fsync=off"]);
        let restored = (target.name != "postgres").then(start_postgres).transpose()?;
        for (index, application) in options.applications.iter().enumerate() {
            let tenant = tenant_of(application).filter(|_| target.name == DISTRIBUTED);
            if target.name == DISTRIBUTED && tenant.is_none() {
                continue;
            }
            runs += 1;
            let began = Instant::now();
            let outcome = match &installed[index] {
                Ok(installed) => run_one(application, installed, &server.root, &directory, tenant),
                Err(error) => Err(format!("cannot install: {error}").into()),
            };
            let seconds = began.elapsed().as_secs_f64();
            let outcome = outcome.and_then(|profile| {
                let source = Login { database: database_of(application), ..server.root.clone() };
                let checked = restored.as_ref().map(|it| restore::check(&source, it, &directory));
                checked.transpose().map_err(|error| format!("cannot restore its dump: {error}"))?;
                Ok(profile)
            });
            print!("{:<13}{:<15}{seconds:>6.1} s  ", target.name, application.name);
            match outcome {
                Ok(None) => println!("ok"),
                Ok(Some(profile)) => {
                    let wait: Duration = profile.values().map(|cost| cost.wait).sum();
                    let trips: u64 = profile.values().map(|cost| cost.round_trips).sum();
                    print!("ok, waited {:>5} ms in {trips:>5} round trips", wait.as_millis());
                    if target.name == "postgres" {
                        control[index] = Some(wait);
                    }
                    match control[index].filter(|_| target.name != "postgres") {
                        Some(base) => {
                            println!(", {:.1} times PostgreSQL", wait.div_duration_f64(base))
                        }
                        None => println!(),
                    }
                }
                Err(error) => {
                    failed += 1;
                    println!("FAILED: {error}");
                }
            }
        }
    }
    if options.ranks_costs {
        for (application, installed) in options.applications.iter().zip(&installed) {
            let directory = directory.join(COSTS).join(application.name);
            let ranking = match installed {
                Ok(installed) => costs::rank(&directory, &database_of(application), &|root| {
                    run_one(application, installed, root, &directory, None).map(drop)
                }),
                Err(error) => Err(format!("cannot install: {error}").into()),
            };
            runs += 1;
            failed += usize::from(ranking.is_err());
            let text = ranking.unwrap_or_else(|error| format!("FAILED: {error}"));
            println!("{COSTS:<13}{}\n{text}", application.name);
        }
    }
    println!("{} passed, {failed} failed", runs - failed);
    if failed == 0 { Ok(()) } else { Err(format!("see {}", directory.display()).into()) }
}

/// Returns the name of an application's database and role.
fn database_of(application: &Application) -> String {
    format!("app_{}", application.name.replace('-', "_"))
}

/// Runs an application as an ordinary role in its own database. Measures it unless it uses TLS.
fn run_one(
    application: &Application,
    installed: &Path,
    root: &Login,
    directory: &Path,
    tenant: Option<&'static str>,
) -> Result<Option<Profile>> {
    let (name, password) = (database_of(application), random_secret()?);
    root.sql(&format!("CREATE ROLE {name} LOGIN PASSWORD '{password}'"))?;
    root.sql(&format!("ALTER ROLE {name} SET default_transaction_isolation = 'read committed'"))?;
    root.sql(&format!("CREATE DATABASE {name} OWNER {name} TEMPLATE template0 LOCALE 'C'"))?;
    let root = Login { database: name.clone(), ..root.clone() };
    let proxy = root.ca.is_none().then(|| Proxy::start(root.port)).transpose()?;
    let port = proxy.as_ref().map_or(root.port, |proxy| proxy.port);
    let login = Login { port, user: name, password, ..root.clone() };
    let context = Context::new(application.name, installed, directory, login, root)?;
    let context = Context { tenant, ..context };
    (application.run)(&context)?;
    fs::remove_dir_all(&context.directory)?;
    let Some(profile) = proxy.map(|proxy| proxy.profile()) else { return Ok(None) };
    fs::write(context.log.with_extension("tsv"), format_profile(&profile))?;
    Ok(Some(profile))
}

/// Lists the statements, longest wait first.
fn format_profile(profile: &Profile) -> String {
    let mut statements: Vec<_> = profile.iter().collect();
    statements.sort_by_key(|(_, cost)| std::cmp::Reverse(cost.wait));
    let mut text = "microseconds\tround trips\tstatement\n".to_owned();
    for (statement, cost) in statements {
        let statement = statement.split_whitespace().collect::<Vec<_>>().join(" ");
        text += &format!("{}\t{}\t{statement}\n", cost.wait.as_micros(), cost.round_trips);
    }
    text
}
