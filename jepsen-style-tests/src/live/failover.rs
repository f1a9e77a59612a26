//! How long writes stand still when a lease holder is gone.
//!
//! A client at each of three processes updates a row of its own, all on one range. The lease holder is made to go, in one of several ways; what
//! is measured is the longest time between two acknowledgements of the clients at the other two nodes. Then all heals, and it is the turn
//! of whoever holds the lease now.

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
/// Clients have written for so long when a node goes, and up to a second longer: a lease is anywhere between two extensions then.
const CALM: Duration = Duration::from_secs(1);
/// A node is gone for so long at least: a stall may begin when its lease ends.
const GONE_MIN: Duration = Duration::from_secs(3);
/// Nobody is waited for longer.
const PATIENCE: Duration = Duration::from_secs(30);

/// How a lease holder goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Going {
    /// By `kill -9`.
    Killed,
    /// By SIGSTOP.
    Stopped,
    /// Its packets are lost, and nobody is told.
    Silent,
    /// What it sends is lost.
    Mute,
    /// What is sent to it is lost.
    Deaf,
    /// By SIGTERM.
    Told,
}

impl Going {
    /// All ways, by their names.
    pub const ALL: [(&'static str, Going); 6] = [
        ("kill", Going::Killed),
        ("stop", Going::Stopped),
        ("silent", Going::Silent),
        ("mute", Going::Mute),
        ("deaf", Going::Deaf),
        ("term", Going::Told),
    ];

    fn faults(self, holder: NodeId, others: &[NodeId]) -> Vec<Fault> {
        let cuts = others.iter().copied();
        match self {
            Going::Killed => vec![Fault::Crash(holder)],
            Going::Stopped => vec![Fault::Pause(holder)],
            Going::Silent => vec![Fault::BlackHole(holder)],
            Going::Mute => cuts.map(|to| Fault::CutOneWay { from: holder, to }).collect(),
            Going::Deaf => cuts.map(|from| Fault::CutOneWay { from, to: holder }).collect(),
            Going::Told => vec![Fault::Drain(holder)],
        }
    }
}

/// When the client of a node was last answered, and its longest wait since that was forgotten.
type Heard = Rc<RefCell<BTreeMap<NodeId, (Instant, Duration)>>>;

/// Lets lease holders go in each of these ways, so many times each, and tells of each way how long writes stood still.
///
/// # Errors
/// When the cluster does not come up, or does not go on.
pub fn measure(
    (binary, directory): (PathBuf, PathBuf),
    ways: &[Going],
    rounds: usize,
    tell: &mut dyn FnMut(Going, Vec<Duration>),
) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(LocalSet::new().run_until(async {
        let processes = Rc::new(Processes::start(binary, directory, &[]).await?);
        let nodes = processes.nodes();
        let table = "CREATE TABLE t (node bigint PRIMARY KEY, n bigint); INSERT INTO t VALUES (1, 0), (2, 0), (3, 0)";
        connect(&processes, nodes[0]).await.batch_execute(table).await?;
        let heard = Heard::default();
        for node in nodes {
            spawn_local(write(processes.clone(), node, heard.clone()));
        }
        let rng = SeedRng::stream(0, "failover", 0);
        for going in ways {
            let mut stalls = Vec::new();
            for _ in 0..rounds {
                all_write(&heard, &processes.nodes()).await?;
                sleep(rng.duration_between(CALM, CALM * 2)).await;
                stalls.push(round(&processes, &heard, *going).await?);
            }
            tell(*going, stalls);
        }
        match processes.complaints().first() {
            Some(complaint) => bail!("{complaint}"),
            None => Ok(()),
        }
    }))
}

/// The longest stall while the lease holder is gone.
async fn round(processes: &Processes, heard: &Heard, going: Going) -> anyhow::Result<Duration> {
    let mut others = processes.nodes();
    let ranges = connect(processes, others[0]).await.query("SHOW RANGES FROM TABLE t", &[]).await?;
    let holder: i64 = ranges.first().context("the table has no range")?.try_get("lease_holder")?;
    let holder = NodeId(u64::try_from(holder)?);
    others.retain(|node| *node != holder);
    heard.borrow_mut().values_mut().for_each(|(_, longest)| *longest = Duration::ZERO);
    let faults = going.faults(holder, &others);
    for fault in &faults {
        processes.inflict(fault.clone()).await?;
    }
    sleep(GONE_MIN).await;
    all_write(heard, &others).await?;
    let stall = others.iter().map(|node| heard.borrow()[node].1).max();
    for fault in &faults {
        processes.heal(fault).await?;
    }
    Ok(stall.unwrap_or_default())
}

/// Waits until the clients of these nodes are answered again.
async fn all_write(heard: &Heard, nodes: &[NodeId]) -> anyhow::Result<()> {
    let since = Instant::now();
    let writes = |node| heard.borrow().get(node).is_some_and(|(last, _)| *last > since);
    while let Some(node) = nodes.iter().find(|node| !writes(node)) {
        if since.elapsed() > PATIENCE {
            bail!("nothing was written through {node} for {PATIENCE:?}");
        }
        sleep(PAUSE).await;
    }
    Ok(())
}

/// The client of a node.
async fn write(processes: Rc<Processes>, node: NodeId, heard: Heard) {
    let update = format!("UPDATE t SET n = n + 1 WHERE node = {}", node.0);
    loop {
        let client = connect(&processes, node).await;
        while !client.is_closed() {
            if client.batch_execute(&update).await.is_ok() {
                let (now, mut heard) = (Instant::now(), heard.borrow_mut());
                let (last, longest) = heard.entry(node).or_insert((now, Duration::ZERO));
                (*last, *longest) = (now, (*longest).max(now - *last));
            }
            sleep(PAUSE).await;
        }
    }
}

/// A connection, as soon as the node gives one.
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
