//! `meridian node`: lists, drains and decommissions nodes.

use std::io::Write;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::bail;
use node::drain::{Progress, Step};
use node::pki::Connector;
use node::rpc::Address;
use node::setup::{
    Change, NodeInfo, change_node, check_removal, check_stop, drain_clients, node_infos,
};
use tokio::runtime::Runtime;

use super::table::{align, size};
use super::{credentials, revocation, upgrade};
use crate::args::{Node, NodeCommand};

/// Interval between progress checks.
const POLL: Duration = Duration::from_millis(500);
/// Interval between the steps of a client drain, each of which the audit log records. The node ends
/// a diversion that is not renewed.
const RENEWAL: Duration = Duration::from_secs(3);
/// How often a decommission that makes no progress asks for the reason.
const STUCK: Duration = Duration::from_secs(5);

/// Runs the subcommand.
pub(crate) fn run(runtime: &Runtime, node: Node) -> anyhow::Result<ExitCode> {
    let connector = credentials::for_operator(&node.operator)?;
    runtime.block_on(async {
        let address: Address = node.rpc_addr.parse()?;
        let tls = connector.as_ref();
        match node.command {
            NodeCommand::Status => {
                let table = table(&node_infos(address, tls).await?);
                cli_client::terminal::stdout().write_all(table.as_bytes())?;
            }
            NodeCommand::Credential(command) => revocation::run(command, address, tls).await?,
            NodeCommand::Check { accept_loss } => {
                super::check::run(address, accept_loss, tls).await?
            }
            NodeCommand::UpgradeStatus => upgrade::show(address, tls).await?,
            NodeCommand::FinalizeUpgrade => upgrade::finalize(address, tls).await?,
            NodeCommand::Decommission { number, wait } => {
                decommission(address, number.node, wait, tls).await?
            }
            NodeCommand::Recommission(number) => {
                change_node(address, number.node, Change::Stay, tls).await?;
                eprintln!("n{} stays", number.node);
            }
            NodeCommand::Drain { number, wait, client_wait, force } => {
                let mut drain = Drain {
                    address,
                    node: number.node,
                    tls,
                    force,
                    begun: Instant::now(),
                    wait,
                    reasons: Reasons::default(),
                };
                if let Some(time) = client_wait {
                    drain.move_clients(time).await?;
                }
                drain.move_leases().await?;
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

/// Prints each new reason why a command is waiting.
#[derive(Default)]
struct Reasons(Vec<String>);

impl Reasons {
    fn show(&mut self, reasons: Vec<String>) {
        for reason in reasons.iter().filter(|reason| !self.0.contains(reason)) {
            eprintln!("waiting: {reason}");
        }
        self.0 = reasons;
    }
}

/// A run of `node drain`.
struct Drain<'a> {
    address: Address,
    node: u64,
    tls: Option<&'a Connector>,
    force: bool,
    begun: Instant,
    /// The time after `begun` at which an obstacle fails the command.
    wait: Duration,
    reasons: Reasons,
}

impl Drain<'_> {
    /// Shows the obstacles and pauses, or fails if the time is up.
    async fn wait_for(&mut self, obstacles: Vec<String>, pause: Duration) -> anyhow::Result<()> {
        if self.begun.elapsed() >= self.wait {
            let node = self.node;
            let obstacles = obstacles.join("; ");
            bail!("n{node} is not safe to stop: {obstacles}. Try again later, or use --force");
        }
        self.reasons.show(obstacles);
        tokio::time::sleep(pause).await;
        Ok(())
    }

    async fn step(&self, step: Step) -> anyhow::Result<Progress> {
        Ok(drain_clients(self.address, self.node, step, self.force, self.tls).await?)
    }

    /// Returns why the node's ranges cannot do without it, if they cannot.
    async fn obstacles(&self) -> anyhow::Result<Option<Vec<String>>> {
        if self.force {
            return Ok(None);
        }
        let obstacles = check_stop(self.address, self.node, self.tls).await?;
        // An earlier drain has passed the check, and only `move_leases` can complete it.
        Ok((!obstacles.is_draining && !obstacles.waiting.is_empty()).then_some(obstacles.waiting))
    }

    /// Gives the clients `time` to leave, and then closes their sessions. Only a restart ends the
    /// closing, so the check of the ranges precedes each of the two steps.
    async fn move_clients(&mut self, time: Duration) -> anyhow::Result<()> {
        let node = self.node;
        while let Some(obstacles) = self.obstacles().await? {
            self.wait_for(obstacles, POLL).await?;
        }
        let mut progress = self.step(Step::Divert).await?;
        if !progress.is_closing {
            eprintln!("n{node} fails its readiness check: its clients have {time:?} to leave");
            let diverted = Instant::now();
            // Even without sessions: a load balancer may not have noticed the drain yet.
            while diverted.elapsed() < time {
                tokio::time::sleep(time.saturating_sub(diverted.elapsed()).min(RENEWAL)).await;
                progress = self.step(Step::Divert).await?;
            }
            self.wait = self.wait.saturating_add(diverted.elapsed());
            while let Some(obstacles) = self.obstacles().await? {
                self.wait_for(obstacles, POLL).await?;
                progress = self.step(Step::Divert).await?;
            }
            if progress.sessions > 0 {
                eprintln!("warning: closing {} that stayed on n{node}", sessions(progress));
            }
        }
        progress = self.step(Step::Close).await?;
        // Idle sessions are about to end, and are no obstacle even with `--wait 0s`.
        if progress.sessions > 0 {
            tokio::time::sleep(POLL).await;
            progress = self.step(Step::Close).await?;
        }
        while !self.force && progress.sessions > 0 {
            let obstacle = format!("n{node} has {} in a transaction", sessions(progress));
            self.wait_for(vec![obstacle], RENEWAL).await?;
            progress = self.step(Step::Close).await?;
        }
        Ok(())
    }

    /// Moves the node's leases away once its ranges can do without it. Only a restart ends a drain,
    /// so the check comes first. It is repeated afterwards, because another drain may have run
    /// meanwhile.
    async fn move_leases(&mut self) -> anyhow::Result<()> {
        let Drain { address, node, tls, .. } = *self;
        if self.force {
            change_node(address, node, Change::Drain, tls).await?;
            eprintln!("n{node} is draining; stopping it may make ranges unavailable");
            return Ok(());
        }
        let warnings = loop {
            let mut obstacles = check_stop(address, node, tls).await?;
            if obstacles.waiting.is_empty() || obstacles.is_draining {
                change_node(address, node, Change::Drain, tls).await?;
                obstacles = check_stop(address, node, tls).await?;
            }
            if obstacles.waiting.is_empty() {
                break obstacles.warnings;
            }
            self.wait_for(obstacles.waiting, POLL).await?;
        };
        warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
        eprintln!("others serve what n{node} has served: it may be stopped");
        Ok(())
    }
}

fn sessions(progress: Progress) -> String {
    format!("{} session{}", progress.sessions, if progress.sessions == 1 { "" } else { "s" })
}

/// Returns once every replica of `node` has a node to move to, and fails after `wait`.
async fn await_targets(
    address: Address,
    node: u64,
    wait: Duration,
    tls: Option<&Connector>,
) -> anyhow::Result<()> {
    let begun = Instant::now();
    let mut reasons = Reasons::default();
    loop {
        let blocking = check_removal(address, node, tls).await?.blocking;
        if blocking.is_empty() {
            return Ok(());
        }
        if begun.elapsed() >= wait {
            bail!(
                "cannot decommission n{node}: {}. Add a node, or lower the number of replicas",
                blocking.join("; ")
            );
        }
        reasons.show(blocking);
        tokio::time::sleep(POLL).await;
    }
}

/// Marks a node as leaving, waits until it has no replicas, and removes it. Safe to rerun after an
/// interruption.
async fn decommission(
    address: Address,
    node: u64,
    wait: Duration,
    tls: Option<&Connector>,
) -> anyhow::Result<()> {
    await_targets(address, node, wait, tls).await?;
    change_node(address, node, Change::Leave, tls).await?;
    let mut reasons = Reasons::default();
    let mut left = None;
    let mut since = Instant::now();
    loop {
        // Tolerate a temporary loss of quorum.
        let nodes = node_infos(address, tls).await.unwrap_or_default();
        let now = nodes.iter().find(|info| info.id == node).map(|info| info.replicas);
        match now {
            Some(0) => break,
            Some(replicas) if now != left => {
                left = now;
                since = Instant::now();
                eprintln!("n{node} has {replicas} replicas");
            }
            _ => {}
        }
        if since.elapsed() >= STUCK {
            reasons.show(match check_removal(address, node, tls).await {
                Ok(obstacles) => [obstacles.blocking, obstacles.waiting].concat(),
                Err(error) => vec![error.to_string()],
            });
            since = Instant::now();
        }
        tokio::time::sleep(POLL).await;
    }
    change_node(address, node, Change::Remove, tls).await?;
    eprintln!("n{node} has left the cluster: its process ends, and its store can be deleted");
    Ok(())
}

/// Formats one line per node.
fn table(nodes: &[NodeInfo]) -> String {
    let head = ["id", "address", "status", "replicas", "leases", "size", "locality", "build"];
    let mut rows = vec![head.map(str::to_owned)];
    rows.extend(nodes.iter().map(|node| {
        [
            node.id.to_string(),
            node.address.clone(),
            node.status(),
            node.replicas.to_string(),
            node.leases.to_string(),
            size(node.bytes),
            node.locality.clone(),
            node.build.clone(),
        ]
    }));
    align(&rows)
}

#[cfg(test)]
mod tests {
    use node::setup::Condition;

    use super::*;

    #[test]
    fn nodes_are_listed_with_their_status() {
        let node = |id, condition, is_leaving| NodeInfo {
            id,
            address: format!("10.0.0.{id}:26357"),
            condition,
            is_leaving,
            is_full: false,
            is_slow: false,
            replicas: 12,
            leases: 3,
            bytes: 5 << 20,
            spare_bytes: 0,
            build: "0.1.0".into(),
            locality: if id == 2 { String::new() } else { "region=eu,zone=a".into() },
        };
        let nodes = [
            node(1, Condition::Live, false),
            node(2, Condition::Silent(Duration::from_secs(6)), true),
            node(13, Condition::Gone, false),
        ];
        let expected = "\
id  address          status                   replicas  leases  size   locality          build
1   10.0.0.1:26357   live                     12        3       5 MiB  region=eu,zone=a  0.1.0
2   10.0.0.2:26357   silent for 6 s, leaving  12        3       5 MiB                    0.1.0
13  10.0.0.13:26357  decommissioned           12        3       5 MiB  region=eu,zone=a  0.1.0
";
        assert_eq!(table(&nodes), expected);
    }
}
