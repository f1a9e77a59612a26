//! `cargo xtask consumers`: streams changes from three nodes to real consumers.

#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "consumers use real files, sockets, threads and time"
)]

mod balancer;
mod source;

mod debezium;
mod readers;
mod subscriber;

mod scenario;

use std::path::Path;
use std::time::{Duration, Instant};

use scenario::Scenario;
use source::Source;

use crate::external::process::Result;
use crate::external::servers::{Server, random_secret};

type Check = fn(&mut Server, &Source, &Options) -> Result<String>;

#[rustfmt::skip]
const CHECKS: &[(&str, Check)] = &[
    ("recvlogical", |_, source, _| readers::recvlogical(source)),
    ("node", |_, source, _| readers::node(source)),
    ("zero", |cluster, source, _| readers::zero(&cluster.root, source)),
    ("postgres15", |cluster, source, options| calm(&[15], false, options).run(cluster, source)),
    ("postgres18", |cluster, source, options| calm(&[18], false, options).run(cluster, source)),
    ("debezium", |cluster, source, options| calm(&[], true, options).run(cluster, source)),
    ("faults", |cluster, source, options| faulty(&[15], false, options).run(cluster, source)),
    ("faults_debezium", |cluster, source, options| faulty(&[], true, options).run(cluster, source)),
];

/// Returns the bank workload without faults.
fn calm(subscribers: &'static [u32], has_debezium: bool, options: &Options) -> Scenario {
    let duration = options.duration;
    Scenario { subscribers, has_debezium, tpcc_scale: None, has_faults: false, duration }
}

/// Returns the bank workload and TPC-C with faults.
fn faulty(subscribers: &'static [u32], has_debezium: bool, options: &Options) -> Scenario {
    let tpcc_scale = Some(options.scale);
    Scenario { tpcc_scale, has_faults: true, ..calm(subscribers, has_debezium, options) }
}

/// The arguments of `cargo xtask consumers`.
pub(crate) struct Options {
    names: Vec<String>,
    duration: Duration,
    scale: f64,
}

impl Options {
    /// Parses `--seconds`, TPC-C's `--scale`, and names of checks. Without names, all are selected.
    pub(crate) fn parse(args: &[String]) -> Result<Options> {
        let mut options =
            Options { names: Vec::new(), duration: Duration::from_secs(60), scale: 1.0 };
        let known: Vec<_> = CHECKS.iter().map(|(name, _)| *name).collect();
        let mut args = args.iter();
        while let Some(argument) = args.next() {
            let mut value = || args.next().ok_or(format!("{argument} needs a value"));
            match argument.as_str() {
                "--seconds" => options.duration = Duration::from_secs(value()?.parse()?),
                "--scale" => options.scale = value()?.parse()?,
                name if known.contains(&name) => options.names.push(name.to_owned()),
                name => {
                    return Err(format!("unknown name \"{name}\": use {}", known.join(", ")).into());
                }
            }
        }
        Ok(options)
    }
}

/// Runs each check in a database of its own, and prints a line for it.
pub(crate) fn run(options: &Options) -> Result<()> {
    let directory = Path::new("/var/tmp").join(format!("meridian-{}", &random_secret()?[..8]));
    println!("Logs: {}", directory.display());
    let mut cluster = Server::meridian_cluster(&directory)?;
    let is_named = |name: &str| options.names.iter().any(|wanted| wanted == name);
    let mut failed = 0;
    for (name, check) in
        CHECKS.iter().filter(|(name, _)| options.names.is_empty() || is_named(name))
    {
        let began = Instant::now();
        let outcome = Source::create(&cluster, name, &directory)
            .and_then(|source| check(&mut cluster, &source, options));
        print!("{name:<16}{:>6.1} s  ", began.elapsed().as_secs_f64());
        match outcome {
            Ok(summary) => println!("ok: {summary}"),
            Err(error) => {
                failed += 1;
                println!("FAILED: {error}");
            }
        }
    }
    if failed == 0 { Ok(()) } else { Err(format!("see {}", directory.display()).into()) }
}
