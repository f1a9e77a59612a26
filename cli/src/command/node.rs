//! `meridian node`: who there is, and who leaves.

use std::io::Write;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use node::real::setup::{Change, NodeInfo, change_node, node_infos};
use tokio::runtime::Runtime;

use super::{insist_on_insecure, resolve};
use crate::args::{Node, NodeCommand};

/// Between two looks at what a node still has.
const POLL: Duration = Duration::from_millis(500);
/// When nothing has moved for so long, somebody should know why.
const STUCK: Duration = Duration::from_secs(30);

/// Asks the cluster, or tells it.
pub(crate) fn run(runtime: &Runtime, node: Node) -> anyhow::Result<ExitCode> {
    insist_on_insecure(node.insecure)?;
    runtime.block_on(async {
        let address = resolve(&node.rpc_addr).await?;
        match node.command {
            NodeCommand::Status => {
                let table = table(&node_infos(address).await?);
                std::io::stdout().write_all(table.as_bytes())?;
            }
            NodeCommand::Decommission(number) => decommission(address, number.node).await?,
            NodeCommand::Recommission(number) => {
                change_node(address, number.node, Change::Stay).await?;
                eprintln!("n{} stays", number.node);
            }
            NodeCommand::Drain(number) => {
                change_node(address, number.node, Change::Drain).await?;
                eprintln!("others serve what n{} has served: it may be stopped", number.node);
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

/// Tells a node to leave, waits until it has nothing, and removes it. Whoever interrupts this can say it again.
async fn decommission(address: SocketAddr, node: u64) -> anyhow::Result<()> {
    change_node(address, node, Change::Leave).await?;
    let (mut left, mut waited) = (None, Duration::ZERO);
    loop {
        // A majority may be gone for a moment.
        let nodes = node_infos(address).await.unwrap_or_default();
        let now = nodes.iter().find(|info| info.id == node).map(|info| info.replicas);
        match now {
            Some(0) => break,
            Some(replicas) if now != left => {
                (left, waited) = (now, Duration::ZERO);
                eprintln!("n{node} has {replicas} replicas");
            }
            _ => {}
        }
        if waited == STUCK {
            eprintln!(
                "nothing has moved for {} s: is there another node for every replica? Start one, or \
                 keep this one: meridian node recommission {node}",
                STUCK.as_secs()
            );
        }
        tokio::time::sleep(POLL).await;
        waited += POLL;
    }
    change_node(address, node, Change::Remove).await?;
    eprintln!("n{node} has left the cluster: its process ends, and its store can be deleted");
    Ok(())
}

/// One line a node.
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
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..head.len()).map(width).collect();
    let line = |row: &[String; 8]| {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}"));
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned() + "\n"
    };
    rows.iter().map(line).collect()
}

fn size(bytes: u64) -> String {
    match bytes {
        0..0x40_0000 => format!("{} KiB", bytes >> 10),
        0x40_0000..0x1_0000_0000 => format!("{} MiB", bytes >> 20),
        _ => format!("{} GiB", bytes >> 30),
    }
}

#[cfg(test)]
mod tests {
    use node::real::setup::Condition;

    use super::*;

    #[test]
    fn nodes_are_shown_with_how_they_are() {
        let node = |id, condition, is_leaving| NodeInfo {
            id,
            address: format!("10.0.0.{id}:26357"),
            condition,
            is_leaving,
            is_full: false,
            replicas: 12,
            leases: 3,
            bytes: 5 << 20,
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
