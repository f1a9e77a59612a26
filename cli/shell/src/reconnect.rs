//! Reconnects after a lost connection, and reports what happened to the transaction.
//!
//! The shell never repeats a statement: it may have taken effect, and the new session has other
//! settings.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use cli_client::split::{code_tokens, has_statement, is_one_of};
use cli_client::{Client, Config, Server, connect};
use node::discovery::SETTING;
use tokio::runtime::Runtime;
use tokio::time::{sleep, timeout};

use crate::Shell;

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(8);
/// No new round of attempts starts after this time.
const RETRY_FOR: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The age at which a prompt reloads the list of nodes.
const REFRESH_AFTER: Duration = Duration::from_secs(60);

/// A cluster's ID and the SQL addresses of its nodes.
#[derive(Clone, Default)]
struct Cluster {
    id: String,
    servers: Vec<Server>,
}

/// The servers to fall back on, and the state of the last failure.
pub(crate) struct Failover {
    /// The hosts of the URL.
    configured: Vec<Server>,
    discovered: Arc<Mutex<Cluster>>,
    refreshed: Option<Instant>,
    is_disconnected: bool,
    /// A transaction was lost. Its remaining statements must not run and commit one by one.
    pub awaits_rollback: bool,
}

impl Failover {
    pub(crate) fn new(client: &Client) -> Failover {
        Failover {
            configured: client.config.servers.clone(),
            discovered: Arc::default(),
            refreshed: None,
            is_disconnected: false,
            awaits_rollback: false,
        }
    }

    /// Loads the cluster's addresses in the background, unless they are recent.
    pub(crate) fn refresh(&mut self, runtime: &Runtime, client: &Client) {
        if self.refreshed.is_some_and(|at| at.elapsed() < REFRESH_AFTER) {
            return;
        }
        self.refreshed = Some(Instant::now());
        // Without keepalives, a dead machine only takes longer to notice.
        let _ = client.enable_keepalive();
        let config = client.sibling();
        let known = self.discovered.clone();
        runtime.spawn(async move {
            let Ok(Ok(mut found)) = timeout(ATTEMPT_TIMEOUT, discover(config)).await else {
                return;
            };
            let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
            // A node that is down now may be the one that is up later.
            known.servers.retain(|server| !found.servers.contains(server));
            found.servers.append(&mut known.servers);
            *known = found;
        });
    }
}

/// Asks a node for its cluster. Fails on PostgreSQL.
async fn discover(mut config: Config) -> anyhow::Result<Cluster> {
    config.settings.push((SETTING, String::new()));
    let mut client = Box::pin(connect(config)).await?;
    let rows = client.rows(&format!("SHOW {SETTING}")).await?;
    let text: String = rows.into_iter().flatten().flatten().collect();
    let (id, addresses) = text.split_once(' ').context("the server lists no nodes")?;
    // A remote node's loopback address would name this machine.
    let is_usable = |server: &Server| {
        client.is_local() || !server.host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback())
    };
    let servers = addresses.split(' ').filter_map(Server::parse).filter(is_usable).collect();
    Ok(Cluster { id: id.to_owned(), servers })
}

/// Returns whether `statement` may be sent now, and otherwise prints the reason.
pub(crate) fn is_ready(shell: &mut Shell<'_>, statement: &str) -> bool {
    let mut is_ready = !shell.failover.is_disconnected || reconnect(shell);
    if is_ready
        && shell.is_interactive
        && let Err(error) = shell.runtime.block_on(shell.client.check_open())
    {
        recover(shell, &error, None);
        is_ready = false;
    }
    if !is_ready {
        eprintln!("The statement was not sent.");
    } else if shell.failover.awaits_rollback {
        is_ready = is_rollback(statement);
        if is_ready {
            // An empty transaction lets the server answer ROLLBACK without a warning.
            let _ = shell.runtime.block_on(shell.client.rows("BEGIN"));
            shell.failover.awaits_rollback = false;
        } else {
            eprintln!("ERROR: the transaction was lost with its connection. Enter ROLLBACK first.");
        }
    }
    shell.must_stop |= !is_ready;
    is_ready
}

fn is_rollback(statement: &str) -> bool {
    code_tokens(statement).next().is_some_and(|first| is_one_of(first.2, "rollback abort"))
}

/// Reports a lost connection and opens another. `in_flight` is the statement without an answer.
pub(crate) fn recover(shell: &mut Shell<'_>, error: &anyhow::Error, in_flight: Option<&str>) {
    if !std::mem::replace(&mut shell.failover.is_disconnected, true) {
        let status = std::mem::replace(&mut shell.client.status, b'I');
        let loss = Loss::of(status, in_flight);
        eprintln!("Lost the connection to {}: {error:#}", shell.client.server);
        eprintln!("{}", loss.explanation());
        shell.failover.awaits_rollback |= loss == Loss::RolledBack;
    }
    shell.must_stop = true;
    reconnect(shell);
}

/// What a lost connection means for the user's work.
#[derive(Debug, PartialEq, Eq)]
enum Loss {
    Nothing,
    RolledBack,
    UnknownCommit,
    UnknownStatement,
}

impl Loss {
    fn of(status: u8, in_flight: Option<&str>) -> Loss {
        match (status, in_flight) {
            (b'T', Some(text)) if has_statement(text, "commit end") => Loss::UnknownCommit,
            (b'T' | b'E', _) => Loss::RolledBack,
            (_, Some(_)) => Loss::UnknownStatement,
            (_, None) => Loss::Nothing,
        }
    }

    fn explanation(&self) -> &'static str {
        match self {
            Loss::Nothing => "No transaction was open.",
            Loss::RolledBack => {
                "The open transaction was rolled back. Enter ROLLBACK, then run it again."
            }
            Loss::UnknownCommit => {
                "The transaction may or may not have committed. Check before you run it again."
            }
            Loss::UnknownStatement => {
                "The statement may or may not have taken effect. Check before you run it again."
            }
        }
    }
}

/// Replaces the shell's connection.
pub(crate) fn adopt(shell: &mut Shell<'_>, client: Client) {
    shell.client = client;
    shell.search_path = None;
    shell.failover.is_disconnected = false;
    shell.failover.refreshed = None;
}

fn reconnect(shell: &mut Shell<'_>) -> bool {
    let cluster = shell.failover.discovered.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let demo = shell.demo.as_ref().map(|demo| demo.servers()).unwrap_or_default();
    let mut candidates: Vec<(&Server, Option<&str>)> = Vec::new();
    if demo.iter().any(|(server, _)| *server == shell.client.server) {
        candidates.extend(demo.iter().filter(|node| node.1).map(|node| (&node.0, None)));
    } else {
        let configured = &shell.failover.configured;
        let others = cluster.servers.iter().filter(|server| !configured.contains(server));
        candidates.extend(configured.iter().map(|server| (server, None)));
        candidates.extend(others.map(|server| (server, Some(cluster.id.as_str()))));
    }
    eprintln!("Reconnecting...");
    let attempts = Box::pin(first_available(shell.client.sibling(), &candidates));
    let outcome = shell.runtime.block_on(shell.interrupt.unless_raised(attempts));
    match outcome.unwrap_or_else(|| Err(anyhow!("canceled by user"))) {
        Ok(client) => {
            let server = &client.server;
            eprintln!("Reconnected to {server}. Session settings and temporary tables are gone.");
            adopt(shell, client);
        }
        Err(error) => eprintln!("Not connected: {error:#}. The next statement tries again."),
    }
    !shell.failover.is_disconnected
}

/// Tries each server in turn. One that the user did not name must belong to the given cluster:
/// behind a tunnel, its address may lead elsewhere.
async fn first_available(
    mut config: Config,
    candidates: &[(&Server, Option<&str>)],
) -> anyhow::Result<Client> {
    let begun = Instant::now();
    let mut failure = anyhow!("no node is running");
    while !candidates.is_empty() && begun.elapsed() < RETRY_FOR {
        for &(server, cluster) in candidates {
            config.servers = vec![server.clone()];
            let attempt = async {
                if let Some(id) = cluster {
                    ensure!(
                        discover(config.clone()).await?.id == id,
                        "{server} is in another cluster"
                    );
                }
                Box::pin(connect(config.clone())).await
            };
            failure = match timeout(ATTEMPT_TIMEOUT, attempt).await {
                Ok(Ok(client)) => return Ok(client),
                Ok(Err(error)) => error,
                Err(_) => anyhow!("{server} does not answer"),
            };
        }
        sleep(RETRY_PAUSE).await;
    }
    Err(failure)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_possible_commit_is_never_reported_as_a_rollback() {
        for (status, in_flight, expected) in [
            (b'T', Some("/* now */ Commit;"), Loss::UnknownCommit),
            (b'T', Some("delete from t; end"), Loss::UnknownCommit),
            (b'I', Some("delete from t"), Loss::UnknownStatement),
            (b'T', Some("delete from t"), Loss::RolledBack),
            (b'E', Some("commit"), Loss::RolledBack),
            (b'T', None, Loss::RolledBack),
            (b'I', None, Loss::Nothing),
        ] {
            assert_eq!(Loss::of(status, in_flight), expected, "{in_flight:?}");
        }
    }
}
