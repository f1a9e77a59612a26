//! The demo's sample data, and a light workload of transfers that outlives any node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context;
use cli_client::{Config, connect};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const SCHEMA: &str = include_str!("bank.sql");
/// Recognises the sample, so that the workload never changes a user's table of the same name.
const IS_LOADED: &str = "SELECT 1 WHERE obj_description(to_regclass('bank.accounts'), 'pg_class') \
    = 'The balances always add up to 1,000,000.'";
const SPLIT: &str = "ALTER TABLE bank.accounts SPLIT AT VALUES (200), (400), (600), (800)";
const LOAD_TIMEOUT: Duration = Duration::from_secs(120);
const ACCOUNTS: u32 = 1_000;
const CLIENTS: usize = 3;
/// Each client's pause between transfers.
const PAUSE: Duration = Duration::from_millis(30);
const RETRY_PAUSE: Duration = Duration::from_millis(300);

/// Creates the sample data unless it exists. Returns a message for the user.
pub(super) async fn load(url: &str) -> anyhow::Result<&'static str> {
    let steps = Box::pin(async {
        let mut client = connect(Config::new(url, |_| None)?).await?;
        if client.rows(IS_LOADED).await?.is_empty() {
            client.rows(SCHEMA).await?;
            client.rows(SPLIT).await?;
        }
        anyhow::Ok("The sample data is in bank.accounts, bank.branches and bank.transfers.\n")
    });
    timeout(LOAD_TIMEOUT, steps)
        .await
        .unwrap_or_else(|late| Err(late.into()))
        .context("cannot load the sample data")
}

#[derive(Default)]
struct Counts {
    committed: AtomicU64,
    failed: AtomicU64,
}

/// Running clients. Dropping this stops them.
pub(super) struct Workload {
    urls: watch::Sender<Vec<String>>,
    counts: Arc<Counts>,
    _clients: JoinSet<()>,
}

impl Workload {
    pub(super) fn start(runtime: &Runtime, urls: Vec<String>) -> Workload {
        let urls = watch::Sender::new(urls);
        let counts = Arc::<Counts>::default();
        let mut clients = JoinSet::new();
        for index in 0..CLIENTS {
            let mut urls = urls.subscribe();
            let counts = counts.clone();
            let client = async move {
                loop {
                    if Box::pin(transfer(index, &mut urls, &counts)).await.is_err() {
                        counts.failed.fetch_add(1, Ordering::Relaxed);
                        sleep(RETRY_PAUSE).await;
                    }
                }
            };
            clients.spawn_on(client, runtime.handle());
        }
        Workload { urls, counts, _clients: clients }
    }

    /// Spreads the clients over these nodes.
    pub(super) fn set_urls(&self, urls: Vec<String>) {
        self.urls.send_replace(urls);
    }

    pub(super) fn summary(&self) -> String {
        let [committed, failed] =
            [&self.counts.committed, &self.counts.failed].map(|n| n.load(Ordering::Relaxed));
        format!("Workload: {committed} transfers committed, {failed} interrupted\n")
    }
}

/// Runs transfers through one node, until an error or a change of the nodes.
async fn transfer(
    index: usize,
    urls: &mut watch::Receiver<Vec<String>>,
    counts: &Counts,
) -> anyhow::Result<()> {
    let url = urls.borrow_and_update().iter().cycle().nth(index).cloned();
    let url = url.context("no node is running")? + "&application_name=demo%20workload";
    let mut client = connect(Config::new(&url, |_| None)?).await?;
    while !urls.has_changed()? {
        let source = fastrand::u32(1..=ACCOUNTS);
        let amount = fastrand::u32(1..=20);
        let target = (source + fastrand::u32(..ACCOUNTS - 1)) % ACCOUNTS + 1;
        // The statements of one message form one transaction.
        let text = format!(
            "UPDATE bank.accounts SET balance = balance - {amount} WHERE id = {source}; \
             UPDATE bank.accounts SET balance = balance + {amount} WHERE id = {target}; \
             INSERT INTO bank.transfers (source, target, amount) \
             VALUES ({source}, {target}, {amount})"
        );
        client.rows(&text).await?;
        counts.committed.fetch_add(1, Ordering::Relaxed);
        sleep(PAUSE).await;
    }
    Ok(())
}
