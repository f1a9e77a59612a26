//! Races foreign key checks against deletes in a reference table.
//!
//! Clients in all regions refer to the row that is deleted next, or was deleted last. The delete
//! cascades, so no reference may outlast it, whichever isolation levels the two sides use.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::clients::{Attempt, Clients};
use crate::sql_client::{Link, MinIsolation, Param};

pub(super) const CREATION: [&str; 3] = [
    "CREATE TABLE kind (id INT PRIMARY KEY) LOCALITY GLOBAL",
    "INSERT INTO kind SELECT generate_series(0, 60)",
    "CREATE TABLE thing (kind INT REFERENCES kind ON DELETE CASCADE, id INT,
        PRIMARY KEY (kind, id))",
];

/// A check against a reference table takes no lock, so even READ COMMITTED may have to retry.
const CONFLICT: &str = "40001";

/// The ID of the row that is deleted next.
type Next = Cell<u64>;

/// Starts a client that deletes, and one on each node that refers.
pub(super) fn start(clients: &Clients) -> Vec<JoinHandle<()>> {
    let (next, nodes) = (Rc::new(Next::new(0)), clients.cluster.ids());
    let mut tasks = vec![clients.repeat("deleter", nodes.clone(), 1_500..5_000, &next, delete)];
    for node in nodes {
        tasks.push(clients.repeat("referrer", vec![node], 1_000..5_000, &next, refer));
    }
    tasks
}

/// Looks for orphans.
pub(super) async fn finish(clients: &Clients) -> Result<()> {
    clients.complete("the search for orphans", clients.cluster.ids()[0], &(), search).await
}

fn delete<'a>(next: &'a Next, link: &'a mut Link) -> Attempt<'a> {
    Box::pin(async move {
        link.expect(&[CONFLICT]);
        link.begin_at(MinIsolation::ReadCommitted).await?;
        link.run("DELETE FROM kind WHERE id = $1", &[Param::key(next.get())]).await?;
        link.commit().await?;
        next.set(next.get() + 1);
        Ok(())
    })
}

fn refer<'a>(next: &'a Next, link: &'a mut Link) -> Attempt<'a> {
    Box::pin(async move {
        const INSERT: &str = "INSERT INTO thing VALUES ($1, $2)";
        let kind = next.get().saturating_sub(u64::from(link.roll(5) == 0));
        let row = [Param::key(kind), Param::key(link.fresh_id())];
        link.expect(&["23503", CONFLICT]);
        if link.roll(3) == 0 {
            return link.run(INSERT, &row).await.map(drop);
        }
        link.begin_at(MinIsolation::ReadCommitted).await?;
        link.run(INSERT, &row).await?;
        // A whole delete may fit between the check and the commit.
        sleep(Duration::from_millis(link.roll(2) * link.roll(3_000))).await;
        link.commit().await
    })
}

fn search<'a>((): &'a (), link: &'a mut Link) -> Attempt<'a> {
    Box::pin(async move {
        let text = "SELECT kind FROM thing EXCEPT SELECT id FROM kind";
        let missing = link.run(text, &[]).await?.rows.concat();
        if !missing.is_empty() {
            link.report_violation(format!("orphans refer to the deleted rows {missing:?}"));
        }
        Ok(())
    })
}
