//! One module per subcommand.

pub(crate) mod backup;
mod bundle;
pub(crate) mod cert;
mod check;
mod credentials;
pub(crate) mod debug;
pub(crate) mod demo;
mod first_login;
pub(crate) mod generate;
pub(crate) mod init;
mod launch;
pub(crate) mod migrate_store;
pub(crate) mod node;
pub(crate) mod recover;
mod revocation;
pub(crate) mod sql;
pub(crate) mod start;
mod table;
mod upgrade;

use std::net::SocketAddr;

use anyhow::Context;

/// Resolves `host:port`.
async fn resolve(address: &str) -> anyhow::Result<SocketAddr> {
    let mut found = tokio::net::lookup_host(address)
        .await
        .with_context(|| format!("cannot resolve the address {address}"))?;
    found.next().with_context(|| format!("no IP address found for {address}"))
}

/// Describes a new cluster's default isolation level, and what it asks of applications.
fn isolation_line(level: &str) -> String {
    let advice = match level {
        "read committed" => "as in PostgreSQL",
        _ => "applications must retry on SQLSTATE 40001; see --default-isolation",
    };
    format!("isolation: {level} ({advice})")
}
