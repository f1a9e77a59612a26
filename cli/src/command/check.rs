//! `meridian node check`: verifies the files of all nodes, and compares all replicas.

use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::bail;
use node::pki::Connector;
use node::rpc::Address;
use node::setup::check::{CheckResult, CheckScope, check_store, uncovered};
use node::setup::{Condition, node_infos};

use super::table::{align, size};

/// The first and the longest interval between progress checks. Each is audited.
const POLL: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));
/// How long to retry ranges that no node has compared, for example because their lease moved.
const TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// What a node has reported so far, or why it has not.
struct Checked {
    id: u64,
    result: Result<CheckResult, String>,
}

/// Prints what each node has found. Fails on damage, and if anything remains unchecked.
pub(super) async fn run(
    address: Address,
    accepts_loss: bool,
    tls: Option<&Connector>,
) -> anyhow::Result<()> {
    let infos = node_infos(address, tls).await?;
    let members = infos.iter().filter(|info| info.condition != Condition::Gone);
    let mut nodes: Vec<Checked> =
        members.map(|info| Checked { id: info.id, result: Ok(CheckResult::default()) }).collect();
    check_all(address, &mut nodes, CheckScope::default(), tls).await;
    if accepts_loss {
        accept_loss(address, &mut nodes, tls).await?;
    }
    let left = |nodes: &[Checked]| uncovered(nodes.iter().flat_map(|node| &node.result));
    let begun = Instant::now();
    // A range cannot be compared without one of its nodes, so retries would not help.
    while nodes.iter().all(|node| node.result.is_ok()) && begun.elapsed() < TIMEOUT {
        let only = left(&nodes);
        if only.is_empty() {
            break;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
        check_all(address, &mut nodes, CheckScope { only, ..CheckScope::default() }, tls).await;
    }
    std::io::stdout().write_all(report(&nodes).as_bytes())?;
    let is_damaged =
        |result: &CheckResult| !result.findings.is_empty() || !result.damaged.is_empty();
    if nodes.iter().flat_map(|node| &node.result).any(is_damaged) {
        if nodes.iter().flat_map(|node| &node.result).any(|result| !result.lost.is_empty()) {
            bail!(
                "the check found damage that no other replica can repair. Run it with \
                 --accept-loss, which names the tables to drop first"
            );
        }
        bail!("the check found damage. Run it again to confirm the repair");
    }
    if nodes.iter().any(|node| node.result.is_err()) || !left(&nodes).is_empty() {
        bail!("the check is incomplete: not all replicas could be compared");
    }
    eprintln!("no damage found");
    Ok(())
}

/// Makes each node give up the lost keys that it has reported.
async fn accept_loss(
    address: Address,
    nodes: &mut [Checked],
    tls: Option<&Connector>,
) -> anyhow::Result<()> {
    for Checked { id, result } in nodes {
        let Some(found) = result.as_mut().ok().filter(|found| !found.lost.is_empty()) else {
            continue;
        };
        let scope = CheckScope { only: found.lost.clone(), accepted: found.lost.clone() };
        if let Err(status) = check_store(address, *id, Some(scope), tls).await {
            bail!("n{id}: {}", status.message().replace(char::is_control, " "));
        }
        let after = await_result(address, *id, tls).await.map_err(anyhow::Error::msg)?;
        if after.lost.is_empty() {
            eprintln!("n{id} has given up its lost data");
        }
        found.damaged = after.damaged;
        found.lost = after.lost;
    }
    Ok(())
}

/// Runs a check on all nodes at once, and adds its results.
async fn check_all(
    address: Address,
    nodes: &mut [Checked],
    scope: CheckScope,
    tls: Option<&Connector>,
) {
    for node in nodes.iter_mut() {
        if let Err(status) = check_store(address, node.id, Some(scope.clone()), tls).await {
            node.result = Err(status.message().to_owned());
        }
    }
    for node in nodes {
        let Ok(total) = &mut node.result else { continue };
        match await_result(address, node.id, tls).await {
            Ok(result) => {
                total.files += result.files;
                total.bytes += result.bytes;
                total.ranges += result.ranges;
                total.compared.extend(result.compared);
                total.findings.extend(result.findings);
                total.damaged = result.damaged;
                total.lost = result.lost;
            }
            Err(why) => node.result = Err(why),
        }
    }
}

async fn await_result(
    address: Address,
    node: u64,
    tls: Option<&Connector>,
) -> Result<CheckResult, String> {
    let mut pause = POLL.0;
    loop {
        let status = check_store(address, node, None, tls).await;
        let status = status.map_err(|status| status.message().to_owned())?;
        if !status.is_running {
            return status.result.ok_or_else(|| "the node restarted during the check".to_owned());
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 3 / 2).min(POLL.1);
    }
}

/// Formats one line per node, and then one per problem.
fn report(nodes: &[Checked]) -> String {
    let mut rows = vec![["id", "files", "size", "ranges compared", "findings"].map(str::to_owned)];
    let mut problems = Vec::new();
    for Checked { id, result } in nodes {
        let found = match result {
            Ok(found) => found,
            Err(why) => {
                problems.push(format!("n{id}: not checked: {why}"));
                continue;
            }
        };
        rows.push([
            id.to_string(),
            found.files.to_string(),
            size(found.bytes),
            found.ranges.to_string(),
            found.findings.len().to_string(),
        ]);
        problems.extend(found.findings.iter().map(|finding| format!("n{id}: {finding}")));
        let awaits = |range| format!("n{id}: the replica of r{range} is damaged and awaits repair");
        problems.extend(found.damaged.iter().map(awaits));
    }
    let lines = problems.iter().map(|line| line.replace(char::is_control, " ") + "\n");
    align(&rows) + &lines.collect::<String>()
}
