//! The drill of forwarded statements: one commits, and its reply is lost.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use kv::ids::NodeId;
use node::liveness::MAX_SILENCE;
use tokio::time::{sleep, timeout};

use super::fixture::Fixture;
use crate::observer::Path;
use crate::sim::settings::{ALL, NODES, txn_config};
use crate::sim::wire_client::WireClient;

/// It has no replica, so the leaseholder commits without it.
const GATEWAY: NodeId = ALL[NODES.len()];
/// The gateway runs a statement itself while it looks for the leaseholder.
const ATTEMPTS: u32 = 20;
const PAUSE: Duration = Duration::from_millis(200);

/// Repeats a statement until it succeeds, and returns its rows.
async fn insist(client: &mut WireClient, text: &str) -> Result<Vec<Vec<Option<String>>>> {
    for _ in 0..ATTEMPTS {
        let answer = client.query(text).await?;
        if answer.error.is_none() {
            return Ok(answer.rows);
        }
        sleep(PAUSE).await;
    }
    bail!("{text} keeps failing")
}

/// Returns whether a call has committed, after cutting its leaseholder off from the gateway.
async fn lose_reply(fixture: &Fixture) -> bool {
    let evaluated = fixture.observer.trap(&[Path::CallCommitted], &NODES);
    let Ok(Ok(holder)) = timeout(MAX_SILENCE, evaluated).await else { return false };
    fixture.cluster.network.cut(holder, GATEWAY);
    sleep(2 * MAX_SILENCE).await;
    fixture.cluster.network.heal(holder, GATEWAY);
    true
}

pub(super) async fn run(fixture: &Fixture) -> Result<()> {
    let config = txn_config(fixture.cluster.seed);
    // A seed that turns even one write into an intent has no call that commits.
    if config.flush_keys < 2 {
        return Ok(());
    }
    // With a short timeout, the gateway gives up before the link is back.
    let must_learn = config.op_timeout > 3 * MAX_SILENCE;
    let client = WireClient::open(&fixture.cluster, GATEWAY).await;
    let client = &mut client.context("the gateway refuses a session")?;
    insist(client, "CREATE TABLE IF NOT EXISTS called (id int PRIMARY KEY, n int)").await?;
    for id in 0..ATTEMPTS {
        insist(client, &format!("INSERT INTO called VALUES ({id}, 0) ON CONFLICT DO NOTHING"))
            .await?;
        let update = format!("UPDATE called SET n = n + 1 WHERE id = {id} RETURNING n");
        let (is_lost, answer) = tokio::join!(lose_reply(fixture), client.query(&update));
        let answer = answer?;
        let stored = insist(client, &format!("SELECT n FROM called WHERE id = {id}")).await?;
        let is = |value: &str| stored == [[Some(value.to_owned())]];
        let is_explained = match &answer.error {
            None => is("1") && answer.rows == stored,
            Some((state, _)) => is("0") || state == "40003" && is("1"),
        };
        ensure!(
            is_explained,
            "FORWARDING-2: an increment gave {:?} {:?} and left {stored:?}",
            answer.rows,
            answer.error
        );
        if is_lost && (answer.error.is_none() || !must_learn) {
            return Ok(());
        }
    }
    bail!("no forwarded statement has survived the loss of its reply")
}
