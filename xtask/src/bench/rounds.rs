//! Repeated runs, in which the target, the peer and a baseline take turns.

use std::path::Path;
use std::time::{Duration, Instant};

use super::measurements::{Measurements, geometric_mean, median};
use super::spread::Spread;
use super::{Options, ThreadTimes, report, url_flags, wait_until_all_idle};
use crate::external::process::{Result, Service};
use crate::external::servers::Server;

/// The servers, in the order of their turns. The peer runs between the two that are divided by it.
const LABELS: [&str; 3] = ["target", "peer", "baseline"];
const LOAD_DEADLINE: Duration = Duration::from_secs(3600);

/// Starts the baseline, if there is one, and runs the `meridian workload` command `init` on it while
/// `load_others` loads the other servers.
pub(super) fn load_baseline(
    options: &Options,
    directory: &Path,
    init: &str,
    load_others: impl FnOnce() -> Result<String>,
) -> Result<Option<Server>> {
    let Some(binary) = &options.baseline else { return load_others().map(|_| None) };
    let directory = directory.join("baseline");
    let server = options.start(binary, &directory, options.has_tls)?;
    println!("baseline: {}", server.root.sql("SELECT version()")?);
    let (mut command, urls) = (options.client_of(&server), [server.urls(), Vec::new()]);
    command.arg("workload").args(init.split(' ')).args(url_flags(&urls));
    let mut load = Service::start(&mut command, &directory.join("load.log"))?;
    load.deadline = LOAD_DEADLINE;
    load_others()?;
    load.finish()?;
    Ok(Some(server))
}

/// Servers with the same data.
pub(super) struct Lineup<'s> {
    pub(super) target: &'s Server,
    pub(super) peer: &'s Server,
    pub(super) baseline: Option<&'s Server>,
}

impl Lineup<'_> {
    /// Warms the servers up, and gives each `--runs` turns at the `meridian workload` command `run`.
    /// Returns what [`summarize`] does, and for a transaction mix the target's `threads`.
    pub(super) fn compare(&self, options: &Options, run: &[&str]) -> Result<Measurements> {
        let workload = |server, peer, seconds: u32, seed: u32| {
            let flags =
                format!("--isolation={} --seconds={seconds} --seed={seed}", options.isolation);
            options.workload(run.iter().copied().chain(flags.split(' ')), server, peer)
        };
        println!("warm-up");
        // Only a run on two servers compares the answers of a query suite.
        let warm_up = options.seconds.div_ceil(2);
        let is_mix = !report::is_suite(&workload(self.target, Some(self.peer), warm_up, 0)?);
        self.baseline.map(|server| workload(server, None, warm_up, 0)).transpose()?;

        let servers: Vec<_> = [self.target, self.peer].into_iter().chain(self.baseline).collect();
        let (seconds, mut threads) = (f64::from(options.seconds), Vec::new());
        let rates = take_turns(servers.len(), options.runs.unwrap_or(1), |index, round| {
            wait_until_all_idle(&servers)?;
            println!("run {round} of the {}", LABELS[index]);
            let (before, began, mut passes) =
                (ThreadTimes::of(self.target)?, Instant::now(), vec![]);
            // A query suite ignores `--seconds`, so it repeats. Each round has its own seed, because
            // the keys of an earlier one would still be cached.
            while passes.is_empty() || began.elapsed().as_secs_f64() < seconds {
                passes.push(report::rate(&workload(
                    servers[index],
                    None,
                    options.seconds,
                    round,
                )?)?);
            }
            let rate = geometric_mean(&passes);
            if index == 0 && is_mix {
                threads.push(before.report(self.target, rate * seconds)?);
            }
            Ok(rate)
        })?;
        let mut measured = summarize(&rates)?;
        measured.nest("threads", Measurements::medians(threads));
        for (label, path) in [("target", "ratio"), ("baseline", "baseline-ratio")] {
            if let Ok(Spread { lowest, median, highest }) = Spread::read(&measured, path) {
                println!(
                    "median rate of {label} / peer: {median:.2} ({lowest:.2} to {highest:.2})"
                );
            }
        }
        Ok(measured)
    }
}

/// Calls `run` with each server's index in each round from 1, and returns the results by server.
/// Every other round runs backwards, so that a steady drift of the machine favours no server.
fn take_turns(
    servers: usize,
    rounds: u32,
    mut run: impl FnMut(usize, u32) -> Result<f64>,
) -> Result<Vec<Vec<f64>>> {
    let mut rates = vec![Vec::new(); servers];
    for round in 1..=rounds {
        for turn in 0..servers {
            let index = if round % 2 == 1 { turn } else { servers - 1 - turn };
            rates[index].push(run(index, round).map_err(|e| format!("{}: {e}", LABELS[index]))?);
        }
    }
    Ok(rates)
}

/// Returns each server's median rate under its label, and the spreads `ratio` and `baseline-ratio`.
/// A ratio divides by the peer's rate in the same round, which cancels the machine's speed then.
fn summarize(rates: &[Vec<f64>]) -> Result<Measurements> {
    let mut measured = Measurements::default();
    for (label, own) in LABELS.into_iter().zip(rates) {
        if let Some(rate) = own.iter().find(|rate| !rate.is_normal()) {
            return Err(format!("a run of the {label} has the rate {rate}").into());
        }
        measured.set(label, median(own.clone()).ok_or("there was no run")?);
    }
    for (path, own) in ["ratio", "baseline-ratio"].into_iter().zip(rates.iter().step_by(2)) {
        let ratios = own.iter().zip(&rates[1]).map(|(own, peer)| own / peer).collect();
        Spread::of(ratios).ok_or("there was no run")?.write(&mut measured, path);
    }
    Ok(measured)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_alternate_their_order_and_keep_the_servers_apart() {
        let mut clock = 0.0;
        let times = take_turns(3, 3, |_, _| {
            clock += 1.0;
            Ok(clock)
        });
        assert_eq!(times.unwrap(), [[1.0, 6.0, 7.0], [2.0, 5.0, 8.0], [3.0, 4.0, 9.0]]);
        let failed =
            take_turns(3, 1, |index, _| if index < 2 { Ok(1.0) } else { Err("lost".into()) });
        assert_eq!(failed.unwrap_err().to_string(), "baseline: lost");
    }

    #[test]
    fn ratios_pair_the_runs_of_a_round() {
        let rates = [vec![50.0, 400.0, 300.0], vec![100.0, 200.0, 400.0], vec![25.0, 50.0, 100.0]];
        let measured = summarize(&rates).unwrap();
        assert_eq!(LABELS.map(|label| measured.get(label).unwrap()), [300.0, 200.0, 50.0]);
        // The medians' ratio would be 1.5.
        let ratio = Spread::read(&measured, "ratio").unwrap();
        assert_eq!(ratio, Spread { lowest: 0.5, median: 0.75, highest: 2.0 });
        let baseline = Spread::read(&measured, "baseline-ratio").unwrap();
        assert_eq!(baseline, Spread { lowest: 0.25, median: 0.25, highest: 0.25 });
        assert!(Spread::read(&summarize(&rates[..2]).unwrap(), "baseline-ratio").is_err());
    }

    #[test]
    fn a_stalled_server_gives_no_figure() {
        let error = summarize(&[vec![1.0; 3], vec![1.0; 3], vec![1.0, 0.0, 1.0]]).unwrap_err();
        assert_eq!(error.to_string(), "a run of the baseline has the rate 0");
    }
}
