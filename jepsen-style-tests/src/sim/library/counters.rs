//! Draws numbers from the nodes' own blocks of two sequences (LIBRARY-2 and LIBRARY-4).
//!
//! One client keeps moving `moved` forward. A repeated `setval` may repeat its values, so only
//! `drawn` is checked for duplicates.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::activity::spawn_client;
use crate::observer::Path;
use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sim::settings::NODES;
use crate::sql_client::{AttemptError, Link, Param, SqlClient};
use crate::worker::OP_TIMEOUT;

const CLIENTS: u64 = 2;
/// Longest pause between two operations.
const THINK: Duration = Duration::from_millis(500);
/// A node trusts its block for a second, by a clock that may run slowly.
const TRUSTED: Duration = Duration::from_secs(3);
/// The distance between two positions of `moved`, which the clients never use up.
const STRIDE: i64 = 1_000_000;

#[derive(Default)]
struct Seen {
    drawn: BTreeSet<i64>,
    /// The position that the last `setval` was given.
    position: i64,
    /// The acknowledged positions with their times, in ascending order.
    moves: Vec<(Instant, i64)>,
}

/// Starts the clients.
pub(super) fn start(cluster: &Rc<Cluster>, seed: u64, end: Instant) -> Vec<JoinHandle<()>> {
    let seen = Rc::new(RefCell::new(Seen::default()));
    let start = |number| {
        let rng = SeedRng::stream(seed, "counters", number);
        let client = SqlClient::new(format!("counters {number}"), cluster.clone(), rng);
        spawn_client("counters", work(cluster.clone(), client, number == 0, seen.clone(), end))
    };
    (0..CLIENTS).map(start).collect()
}

async fn work(
    cluster: Rc<Cluster>,
    client: SqlClient,
    may_move: bool,
    seen: Rc<RefCell<Seen>>,
    end: Instant,
) {
    while Instant::now() < end {
        tokio::time::sleep(client.rng.duration_between(Duration::ZERO, THINK)).await;
        let Some(mut link) = client.link(*client.rng.pick(&NODES)).await else { continue };
        if tokio::time::timeout(OP_TIMEOUT, act(&cluster, &mut link, may_move, &seen))
            .await
            .is_err()
        {
            link.give_up();
        }
        client.keep(link);
    }
}

async fn act(
    cluster: &Cluster,
    link: &mut Link,
    may_move: bool,
    seen: &RefCell<Seen>,
) -> Result<(), AttemptError> {
    if may_move && link.roll(8) == 0 {
        let position = seen.borrow().position + STRIDE;
        seen.borrow_mut().position = position;
        link.run("SELECT setval('moved', $1)", &[Param::Big(position)]).await?;
        seen.borrow_mut().moves.push((Instant::now(), position));
        return Ok(());
    }
    let size = [0, 3, 1_000, 1_000][link.roll(4) as usize];
    link.run(&format!("SET sequence_node_cache = {size}"), &[]).await?;
    let (began, highest) = (Instant::now(), seen.borrow().drawn.last().copied());
    let rows = link.run("SELECT nextval('drawn'), nextval('moved')", &[]).await?.rows;
    let [Some(drawn), Some(moved)] = rows.concat()[..] else {
        link.report_violation(format!("nextval gives {rows:?}"));
        return Ok(());
    };
    let seen = &mut *seen.borrow_mut();
    if !seen.drawn.insert(drawn) {
        link.report_violation(format!("{drawn} was drawn before"));
    }
    // Only a block can have a value below one that was issued before the statement began.
    if Some(drawn) < highest
        && let Some(observer) = &*cluster.observer.borrow()
    {
        observer.reach(link.node(), Path::NodeBlockUsed);
    }
    let settled = seen.moves.iter().rfind(|(at, _)| *at + TRUSTED < began);
    if let Some((_, position)) = settled.filter(|(_, position)| moved <= *position) {
        link.report_violation(format!("{moved} was issued long after setval({position})"));
    }
    Ok(())
}
