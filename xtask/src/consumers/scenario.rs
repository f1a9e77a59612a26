//! Runs workloads and faults while consumers follow, and then compares their data with the source.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::debezium::Debezium;
use super::source::{Source, eventually, expect, script};
use super::subscriber::Subscriber;
use crate::external::process::{Result, run};
use crate::external::servers::{Login, Server, default_binary};

/// The time between two faults.
const FAULT_INTERVAL: Duration = Duration::from_secs(10);
const DOWNTIME: Duration = Duration::from_secs(5);
/// How much longer a scenario may run until each consumer has met a fault.
const OVERTIME: Duration = Duration::from_secs(600);
/// A process ID divided by this is its node's ID.
const PID_BLOCK: u32 = 1 << 20;

pub(super) struct Scenario {
    /// The versions of PostgreSQL that subscribe.
    pub(super) subscribers: &'static [u32],
    pub(super) has_debezium: bool,
    /// Runs TPC-C of this size beside the bank workload.
    pub(super) tpcc_scale: Option<f64>,
    /// Splits ranges, and kills the nodes that serve the slots.
    pub(super) has_faults: bool,
    pub(super) duration: Duration,
}

fn bank(login: &Login) -> Command {
    let mut pgbench = login.command("pgbench");
    pgbench.args(["-n", "-T", "5", "--rate", "10", "--max-tries", "10", "-f"]);
    pgbench.arg(script("bank.sql"));
    pgbench
}

fn tpcc(login: &Login, action: &str) -> Command {
    let mut workload = login.command(default_binary());
    workload.args(["workload", action, "tpcc", "--url", &login.url()]);
    if action == "run" {
        workload.args(["--seconds", "5", "--clients", "2"]);
    }
    workload
}

/// Repeats a short run of a workload, on one node after the other. Faults make some runs fail.
fn repeat(source: &Source, name: &str, command: impl Fn(&Login) -> Command, is_over: &AtomicBool) {
    for login in source.logins.iter().cycle().take_while(|_| !is_over.load(Ordering::Relaxed)) {
        if run(&mut command(login), &source.log(name)).is_err() {
            sleep(Duration::from_millis(200));
        }
    }
}

impl Scenario {
    pub(super) fn run(&self, cluster: &mut Server, source: &Source) -> Result<String> {
        if let Some(scale) = self.tpcc_scale {
            let mut init = tpcc(&source.logins[0], "init");
            run(init.args(["--scale", &scale.to_string()]), &source.log("tpcc"))?;
        }
        let is_over = AtomicBool::new(false);
        // The consumers start under load, so their snapshots must fit their streams.
        let (subscribers, debezium, mut summary) = std::thread::scope(|threads| {
            threads.spawn(|| repeat(source, "bank", bank, &is_over));
            if self.tpcc_scale.is_some() {
                threads.spawn(|| repeat(source, "tpcc", |login| tpcc(login, "run"), &is_over));
            }
            let followed = self.follow(cluster, source);
            is_over.store(true, Ordering::Relaxed);
            followed
        })?;
        for subscriber in subscribers {
            summary.push(subscriber.finish(source)?);
        }
        summary.extend(debezium.map(|debezium| debezium.finish(source)).transpose()?);
        let slots = "SELECT count(*) FROM pg_replication_slots WHERE database = current_database()";
        expect("remaining slots", &source.sql(slots)?, "0")?;
        Ok(summary.join("; "))
    }

    /// Starts the consumers, and lets them follow for the scenario's duration.
    fn follow(
        &self,
        cluster: &mut Server,
        source: &Source,
    ) -> Result<(Vec<Subscriber>, Option<Debezium>, Vec<String>)> {
        let subscribers =
            self.subscribers.iter().map(|version| Subscriber::start(source, *version));
        let subscribers = subscribers.collect::<Result<Vec<_>>>()?;
        let mut debezium = self.has_debezium.then(|| Debezium::start(source)).transpose()?;
        subscribers.iter().try_for_each(Subscriber::await_copies)?;
        let mut slots: Vec<String> = subscribers.iter().map(|it| it.slot.clone()).collect();
        slots.extend(debezium.iter().map(|it| it.slot.clone()));
        let (began, before) = (Instant::now(), self.progress(source)?);
        let (mut kills, mut fault_at) = (0, began + FAULT_INTERVAL);
        let least_kills = if self.has_faults { slots.len() } else { 0 };
        while began.elapsed() < self.duration
            || kills < least_kills
            || debezium.as_ref().is_some_and(|it| it.halts() == 0)
        {
            if began.elapsed() > self.duration + OVERTIME {
                return Err("a consumer has not streamed long enough to meet its faults".into());
            }
            debezium.iter_mut().try_for_each(Debezium::revive)?;
            // Until Debezium has streamed rows, each fault makes it repeat a growing snapshot.
            let has_streamed = debezium.as_ref().is_none_or(|it| it.halts() > 0);
            // Without an owner, the slot is still recovering from the last fault.
            if self.has_faults
                && has_streamed
                && Instant::now() >= fault_at
                && let Ok(node) = serving_node(source, &slots[kills % slots.len()])
            {
                let database = source.logins[0].database.clone();
                self.split(&Login { database, ..cluster.root.clone() }, kills)?;
                cluster.kill_for(node, DOWNTIME)?;
                (kills, fault_at) = (kills + 1, Instant::now() + FAULT_INTERVAL);
            }
            sleep(Duration::from_millis(500));
        }
        let after = self.progress(source)?;
        if before.iter().zip(&after).any(|(before, after)| before >= after) {
            return Err("a workload has committed nothing".into());
        }
        Ok((subscribers, debezium, vec![format!("{kills} kills")]))
    }

    /// Returns a count for each workload that its commits raise.
    fn progress(&self, source: &Source) -> Result<Vec<u64>> {
        let tables =
            std::iter::once("transfers").chain(self.tpcc_scale.map(|_| "workload_tpcc.orders"));
        let count = |table| Ok(source.sql(&format!("SELECT count(*) FROM {table}"))?.parse()?);
        tables.map(|table| eventually(|| count(table))).collect()
    }

    fn split(&self, superuser: &Login, round: usize) -> Result<()> {
        let at = 10 + round * 37 % 90;
        let mut splits = vec![format!("accounts SPLIT AT VALUES ({at})")];
        splits.push(format!("transfers SPLIT AT VALUES ({})", 500 * (round + 1)));
        splits.extend(
            self.tpcc_scale.map(|_| format!("workload_tpcc.stock SPLIT AT VALUES (1, {at})")),
        );
        splits.iter().try_for_each(|split| {
            eventually(|| superuser.sql(&format!("ALTER TABLE {split}"))).map(drop)
        })
    }
}

/// Returns the position of the node on which a slot's owner runs.
fn serving_node(source: &Source, slot: &str) -> Result<usize> {
    let is_here = format!(
        "SELECT active_pid / {PID_BLOCK} = pg_backend_pid() / {PID_BLOCK} \
         FROM pg_replication_slots JOIN pg_stat_replication ON pid = active_pid \
         WHERE slot_name = '{slot}'"
    );
    let node = source.logins.iter().position(|login| login.sql(&is_here).is_ok_and(|it| it == "t"));
    Ok(node.ok_or("no node serves the slot")?)
}
