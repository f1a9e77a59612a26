//! The layout of `meridian demo --regions 3`.

use std::time::Duration;

use anyhow::anyhow;
use cli_client::{Config, connect};
use node::node::Node;
use node::transport::LinkDelay;
use postgres_protocol::escape::escape_identifier;
use tokio::time::{sleep, timeout};

pub(super) const NODES: u64 = 9;
const REGIONS: [&str; 3] = ["us", "eu", "ap"];
const ZONES: [&str; 3] = ["a", "b", "c"];
/// By the positions of two regions in [`REGIONS`].
const ROUND_TRIP_MILLIS: [[u64; 3]; 3] = [[0, 70, 150], [70, 0, 220], [150, 220, 0]];
const POLL: Duration = Duration::from_millis(500);
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) const LINK_DELAY: LinkDelay =
    |from, to| Duration::from_millis(ROUND_TRIP_MILLIS[position(from.0)][position(to.0)]);

pub(super) const GUIDE: &str = r"
Round trips take 70 ms between us and eu, 150 ms between us and ap, and 220 ms between eu and ap.
The shell is connected to us. Lose that region:
  CREATE DATABASE app PRIMARY REGION us REGIONS eu, ap SURVIVE REGION FAILURE;
  \c app
  CREATE TABLE visits (region text DEFAULT gateway_region());
  \demo wait app                       Wait until the replicas have moved
  \timing
  INSERT INTO visits DEFAULT VALUES;   One round trip to eu
  \demo connect eu                     Use a node of another region
  \demo kill us                        Crash three nodes
  SELECT * FROM visits;                The row is still there
  \demo restart us
";

/// A node that joins from outside the demo counts as one of the last region.
fn position(node: u64) -> usize {
    (node.clamp(1, NODES) as usize - 1) / ZONES.len()
}

pub(super) fn region_of(node: u64) -> &'static str {
    REGIONS[position(node)]
}

pub(super) fn locality(node: u64) -> String {
    format!("region={},zone={}", region_of(node), ZONES[(node as usize - 1) % ZONES.len()])
}

/// Waits until all nodes have reported their regions. Until then, no database can name them.
pub(super) async fn await_members(node: &Node) {
    loop {
        if let Ok(known) = node.db().nodes().await
            && known.iter().filter(|it| it.place().region().is_some()).count() >= NODES as usize
        {
            return;
        }
        sleep(POLL).await;
    }
}

/// Waits until a database's replicas and leases are where its regions require.
pub(super) async fn await_placement(url: &str, database: &str) -> anyhow::Result<String> {
    let query = format!("SHOW SURVIVAL GOAL FROM DATABASE {}", escape_identifier(database));
    let mut reason = "the cluster does not answer".to_owned();
    let poll = Box::pin(async {
        let mut client = connect(Config::new(url, |_| None)?).await?;
        // The last column says what is missing.
        while let Some(unmet) = client.rows(&query).await?.pop().and_then(|mut row| row.pop()?) {
            reason = unmet;
            sleep(POLL).await;
        }
        anyhow::Ok("The replicas are in place.\n".to_owned())
    });
    let placed = timeout(PLACEMENT_TIMEOUT, poll).await;
    placed.map_err(|_| anyhow!("the replicas are not in place yet: {reason}"))?
}
