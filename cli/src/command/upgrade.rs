//! `meridian node upgrade-status` and `meridian node finalize-upgrade`.

use std::io::Write;

use node::pki::Connector;
use node::real::binary::{FINALIZE_COMMAND, Gate};
use node::rpc::Address;
use node::setup::{UpgradeStatus, finalize_upgrade, upgrade_status};

use super::table::align;

/// Prints the cluster version, each node's versions, and the operator's next step.
pub(super) async fn show(address: Address, tls: Option<&Connector>) -> anyhow::Result<()> {
    let status = upgrade_status(address, tls).await?;
    let mut out = cli_client::terminal::stdout();
    writeln!(out, "cluster version: {}\n\n{}", status.active, node_table(&status))?;
    let Some(target) = status.target() else {
        writeln!(out, "nothing to finalize: no reachable node supports a newer version")?;
        return Ok(());
    };
    for gate in Gate::ALL.iter().filter(|gate| gate.version() == target) {
        writeln!(out, "version {target} adds {}", gate.feature())?;
    }
    let obstacles = status.obstacles(target);
    if obstacles.is_empty() {
        writeln!(out, "every node supports version {target}: run \"{FINALIZE_COMMAND}\"")?;
    }
    for obstacle in obstacles {
        writeln!(out, "waiting: {obstacle}")?;
    }
    Ok(())
}

/// Raises the cluster version, one step at a time, to the newest that the nodes support.
pub(super) async fn finalize(address: Address, tls: Option<&Connector>) -> anyhow::Result<()> {
    loop {
        let status = finalize_upgrade(address, tls).await?;
        eprintln!("cluster version {} is active", status.active);
        for node in status.nodes.iter().filter(|node| node.versions.is_none()) {
            eprintln!("warning: n{} does not answer; it catches up when it returns", node.node_id);
        }
        if status.target().is_none() {
            return Ok(());
        }
    }
}

fn node_table(status: &UpgradeStatus) -> String {
    let head = ["id", "address", "build", "supports", "active", "requires"];
    let mut rows = vec![head.map(str::to_owned)];
    for node in &status.nodes {
        let [supports, active, requires] = match node.versions {
            Some(of) => [of.supported.to_string(), of.active.to_string(), of.required.to_string()],
            None => ["unreachable", "-", "-"].map(str::to_owned),
        };
        let id = node.node_id.to_string();
        let address = node.address.clone();
        rows.push([id, address, node.build.clone(), supports, active, requires]);
    }
    align(&rows)
}
