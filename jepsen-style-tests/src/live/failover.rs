//! Measures how long writes stall when a leaseholder fails.
//!
//! A client at each of three processes updates its own row, all in one range. Each round fails the
//! current leaseholder, measures the longest gap between acknowledgements at the other two nodes,
//! and heals the fault.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, bail};
use kv::ids::NodeId;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{Instant, sleep};
use tokio_postgres::{Client, NoTls};

use super::Processes;
use crate::nemesis::Fault;
use crate::rng::SeedRng;
use crate::sql_client::Servers;

/// Between two writes of a client, and two attempts to connect.
const PAUSE: Duration = Duration::from_millis(10);
/// Load time before a failure. Up to a second of jitter varies the time since the lease renewal.
const CALM: Duration = Duration::from_secs(1);
/// Minimum fault duration, since a stall may only begin when the lease expires.
const MIN_GONE: Duration = Duration::from_secs(3);
/// Maximum wait for writes to resume.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A leaseholder failure mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureMode {
    /// By `kill -9`.
    Killed,
    /// By SIGSTOP.
    Stopped,
    /// All its packets are silently dropped.
    Silent,
    /// Outgoing packets are dropped.
    Mute,
    /// Incoming packets are dropped.
    Deaf,
    /// By SIGTERM.
    Graceful,
}

impl FailureMode {
    /// All failure modes with their names.
    pub const ALL: [(&'static str, FailureMode); 6] = [
        ("kill", FailureMode::Killed),
        ("stop", FailureMode::Stopped),
        ("silent", FailureMode::Silent),
        ("mute", FailureMode::Mute),
        ("deaf", FailureMode::Deaf),
        ("term", FailureMode::Graceful),
    ];

    fn faults(self, holder: NodeId, others: &[NodeId]) -> Vec<Fault> {
        let cuts = others.iter().copied();
        match self {
            FailureMode::Killed => vec![Fault::Crash(holder)],
            FailureMode::Stopped => vec![Fault::Pause(holder)],
            FailureMode::Silent => vec![Fault::BlackHole(holder)],
            FailureMode::Mute => cuts.map(|to| Fault::CutOneWay { from: holder, to }).collect(),
            FailureMode::Deaf => cuts.map(|from| Fault::CutOneWay { from, to: holder }).collect(),
            FailureMode::Graceful => vec![Fault::Drain(holder)],
        }
    }
}

/// Per node: the time of the last acknowledgement, and the longest gap in this round.
type AckGaps = Rc<RefCell<BTreeMap<NodeId, (Instant, Duration)>>>;

/// Fails the leaseholder `rounds` times in each mode, and passes the stalls to `on_result`.
///
/// # Errors
/// When the cluster does not start or stops making progress.
pub fn measure(
    (binary, directory): (PathBuf, PathBuf),
    ways: &[FailureMode],
    rounds: usize,
    on_result: &mut dyn FnMut(FailureMode, Vec<Duration>),
) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(LocalSet::new().run_until(async {
        let processes = Rc::new(Processes::start(binary, directory, &[]).await?);
        let nodes = processes.nodes();
        let table = "CREATE TABLE t (node bigint PRIMARY KEY, n bigint); INSERT INTO t VALUES (1, 0), (2, 0), (3, 0)";
        connect(&processes, nodes[0]).await.batch_execute(table).await?;
        let gaps = AckGaps::default();
        for node in nodes {
            spawn_local(write(processes.clone(), node, gaps.clone()));
        }
        let rng = SeedRng::stream(0, "failover", 0);
        for mode in ways {
            let mut stalls = Vec::new();
            for _ in 0..rounds {
                all_write(&gaps, &processes.nodes()).await?;
                sleep(rng.duration_between(CALM, CALM * 2)).await;
                stalls.push(round(&processes, &gaps, *mode).await?);
            }
            on_result(*mode, stalls);
        }
        match processes.violations().first() {
            Some(complaint) => bail!("{complaint}"),
            None => Ok(()),
        }
    }))
}

/// The longest stall while the lease holder is gone.
async fn round(
    processes: &Processes,
    gaps: &AckGaps,
    mode: FailureMode,
) -> anyhow::Result<Duration> {
    let mut others = processes.nodes();
    let ranges = connect(processes, others[0]).await.query("SHOW RANGES FROM TABLE t", &[]).await?;
    let holder: i64 = ranges.first().context("the table has no range")?.try_get("lease_holder")?;
    let holder = NodeId(u64::try_from(holder)?);
    others.retain(|node| *node != holder);
    gaps.borrow_mut().values_mut().for_each(|(_, longest)| *longest = Duration::ZERO);
    let faults = mode.faults(holder, &others);
    for fault in &faults {
        processes.inflict(fault.clone()).await?;
    }
    sleep(MIN_GONE).await;
    all_write(gaps, &others).await?;
    let stall = others.iter().map(|node| gaps.borrow()[node].1).max();
    for fault in &faults {
        processes.heal(fault).await?;
    }
    Ok(stall.unwrap_or_default())
}

/// Waits until the clients of these nodes are answered again.
async fn all_write(gaps: &AckGaps, nodes: &[NodeId]) -> anyhow::Result<()> {
    let since = Instant::now();
    let writes = |node| gaps.borrow().get(node).is_some_and(|(last, _)| *last > since);
    while let Some(node) = nodes.iter().find(|node| !writes(node)) {
        if since.elapsed() > TIMEOUT {
            bail!("nothing was written through {node} for {TIMEOUT:?}");
        }
        sleep(PAUSE).await;
    }
    Ok(())
}

/// The client of a node.
async fn write(processes: Rc<Processes>, node: NodeId, gaps: AckGaps) {
    let update = format!("UPDATE t SET n = n + 1 WHERE node = {}", node.0);
    loop {
        let client = connect(&processes, node).await;
        while !client.is_closed() {
            if client.batch_execute(&update).await.is_ok() {
                let (now, mut gaps) = (Instant::now(), gaps.borrow_mut());
                let (last, longest) = gaps.entry(node).or_insert((now, Duration::ZERO));
                (*last, *longest) = (now, (*longest).max(now - *last));
            }
            sleep(PAUSE).await;
        }
    }
}

/// Connects to a node, retrying until it accepts.
async fn connect(processes: &Processes, node: NodeId) -> Client {
    loop {
        if let Some(pipe) = processes.dial(node).await
            && let Ok((client, connection)) = processes.config().connect_raw(pipe, NoTls).await
        {
            spawn_local(connection);
            return client;
        }
        sleep(PAUSE).await;
    }
}
