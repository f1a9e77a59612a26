//! `compare`: runs random statements on two servers.

use std::path::PathBuf;
use std::time::Instant;

use anyhow::Context;
use jepsen_style_tests::compare::{self, Difference, Run, costs, expressions, prepared};
use jepsen_style_tests::shapes;
use jepsen_style_tests::shapes::server::Server;

#[derive(clap::Args)]
pub(crate) struct Compare {
    /// The seed of all tables and statements.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of the first statement.
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// How many statements.
    #[arg(long, default_value_t = 10_000)]
    statements: u64,
    /// How many connections to each server, with tables of their own.
    #[arg(long, default_value_t = 4)]
    connections: u64,
    /// Test all functions, operators and casts instead of statements. Needs PostgreSQL.
    #[arg(long, requires = "postgres")]
    expressions: bool,
    /// Instead of comparing, write a script of PostgreSQL's results for each function, operator and
    /// cast to this file.
    #[arg(long, requires = "expressions")]
    record: Option<PathBuf>,
    /// Connection string ("host=… dbname=…") of an empty PostgreSQL database with the same
    /// collation. By default Meridian is compared with itself: with and without indexes, planner rules and
    /// batching, and a whole query against its partitions.
    #[arg(long)]
    postgres: Option<String>,
    /// Use the Meridian at this host:port instead of starting one.
    #[arg(long)]
    address: Option<String>,
    /// The database at --address, for example one with a locale.
    #[arg(long, requires = "address")]
    database: Option<String>,
    /// The Meridian binary to start. By default, the one beside this program.
    #[arg(long)]
    meridian: Option<PathBuf>,
    /// Explain each query, and favour queries with new plan shapes.
    #[arg(long, conflicts_with = "expressions")]
    steer: bool,
    /// A setting for the tested session, such as debug_plan_without=real_statistics, which plans
    /// with random statistics. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", conflicts_with = "expressions")]
    set: Vec<String>,
    /// Push all scans down in tiny chunks, split the tables into tiny ranges, and rewrite rows
    /// while the queries run.
    #[arg(long, conflicts_with = "expressions")]
    pushdown: bool,
    /// Distribute the tested tables by one of their columns, in databases named distributedN.
    #[arg(long, conflicts_with_all = ["expressions", "costs", "pushdown", "database"])]
    distribute: bool,
    /// Compare repeated executions of prepared statements with the general path, across changes of
    /// definitions, privileges, policies and settings.
    #[arg(long, conflicts_with_all = ["postgres", "first", "steer", "set", "pushdown"])]
    prepared: bool,
    /// Rank statements on larger, skewed data by the rows that they read and by their CPU time,
    /// relative to PostgreSQL.
    #[arg(long, requires = "postgres", conflicts_with_all = ["expressions", "steer", "set", "pushdown"])]
    costs: bool,
    /// Take the tables and the grammar for --costs from this file.
    #[arg(long, value_name = "FILE", requires = "costs")]
    corpus: Option<PathBuf>,
    /// Replay the statements for --costs from a log that PostgreSQL wrote with log_statement = all.
    /// They commit, so both databases must be disposable copies of the application's data.
    #[arg(long, value_name = "FILE", requires_all = ["costs", "address"], conflicts_with = "corpus")]
    statement_log: Option<PathBuf>,
    /// How many of the most costly statements to shrink and print.
    #[arg(long, default_value_t = 20)]
    examples: usize,
    /// The process ID of the Meridian at --address. Without it, --costs compares elapsed times.
    #[arg(long, requires = "address")]
    pid: Option<u32>,
    /// Print how often each construct was used.
    #[arg(long)]
    constructs: bool,
}

/// Runs the statements. Returns true if no result differed.
pub(crate) fn run(compare: &Compare) -> anyhow::Result<bool> {
    let directory = std::env::temp_dir().join(format!("meridian-compare-{}", std::process::id()));
    let mut server = match &compare.address {
        Some(address) => Server::at(address.clone(), compare.pid),
        None => {
            std::fs::create_dir_all(&directory)?;
            let binary = compare.meridian.clone().map_or_else(shapes::binary, Ok)?;
            Server::own(binary, directory.clone())?
        }
    };
    server.ensure()?;
    let (host, port) =
        server.address().rsplit_once(':').context("the address must be host:port")?;
    let database = compare.database.as_deref().unwrap_or("defaultdb");
    let run = Run {
        seed: compare.seed,
        first: compare.first,
        statements: compare.statements,
        connections: compare.connections,
        ours: format!("host={host} port={port} user=root dbname={database}"),
        theirs: compare.postgres.clone(),
        is_steered: compare.steer,
        settings: compare.set.clone(),
        has_churn: compare.pushdown,
        distributes: compare.distribute,
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let began = Instant::now();
    let is_same = match (&compare.record, compare.expressions) {
        (Some(file), _) => {
            std::fs::write(file, runtime.block_on(expressions::script(&run))?)?;
            true
        }
        (None, true) => {
            let outcome = runtime.block_on(expressions::run(&run, &mut |function, what| {
                println!("{function}\n    {what}\n");
            }))?;
            outcome.differences.iter().for_each(|(function, (count, _))| {
                println!("{count:7} {function}");
            });
            println!("{outcome}");
            outcome.differences.is_empty()
        }
        (None, false) if compare.costs => {
            let read = |file: &PathBuf| {
                let bytes = std::fs::read(file).with_context(|| file.display().to_string())?;
                anyhow::Ok(String::from_utf8_lossy(&bytes).into_owned())
            };
            let (pid, shown) = (server.id(), compare.examples);
            if let Some(log) = compare.statement_log.as_ref().map(read).transpose()? {
                let outcome =
                    runtime.block_on(Box::pin(costs::replay::run(&run, &log, pid, shown)))?;
                println!("{outcome}");
                outcome.has_passed()
            } else {
                let corpus = compare.corpus.as_ref().map(read).transpose()?;
                let corpus = corpus.as_deref().unwrap_or(costs::CORPUS);
                let outcome = runtime.block_on(Box::pin(costs::run(&run, corpus, pid, shown)))?;
                println!("{outcome}");
                outcome.has_passed()
            }
        }
        (None, false) => {
            let report = &mut |difference: &Difference| {
                println!(
                    "statement {}: {}\n    {}\n",
                    difference.number, difference.what, difference.text
                );
            };
            let outcome = match compare.prepared {
                true => runtime.block_on(prepared::run(&run, report))?,
                false => runtime.block_on(compare::run(&run, report))?,
            };
            if compare.constructs {
                outcome
                    .used
                    .iter()
                    .for_each(|(construct, count)| println!("{count:7} {construct}"));
            }
            println!("{outcome}");
            outcome.differences.is_empty()
        }
    };
    let seconds = began.elapsed().as_secs_f64();
    if compare.record.is_none() && !compare.costs {
        println!("{:.0} a second", compare.statements as f64 / seconds);
    }
    drop(server);
    if compare.address.is_none() {
        std::fs::remove_dir_all(&directory)?;
    }
    Ok(is_same)
}
