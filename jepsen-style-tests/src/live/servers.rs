//! External PostgreSQL-compatible servers.

use std::cell::RefCell;
use std::path::PathBuf;

use anyhow::{Context, bail};
use futures::future::LocalBoxFuture;
use kv::ids::NodeId;
use tokio::net::{TcpStream, UnixStream};
use tokio_postgres::config::Host;
use tokio_postgres::{Client, Config, NoTls};

use crate::client::Workload;
use crate::sql_client::{Pipe, Servers, tables};

/// Complaints are kept up to this.
pub(super) const MAX_VIOLATIONS: usize = 100;

/// Tolerated SQLSTATE prefixes: lost connection, insufficient resources, shutdown or startup, and
/// unique violation, which some servers return instead of 40001.
const TOLERATED: [&str; 4] = ["08", "53", "57P", "23505"];

/// Returns true if the SQLSTATE is tolerated from real servers.
pub(super) fn is_tolerated(code: &str) -> bool {
    TOLERATED.iter().any(|beginning| code.starts_with(beginning))
}

/// Where a server listens.
#[derive(Clone, Debug)]
enum Address {
    Tcp(String, u16),
    Unix(PathBuf),
}

/// Servers behind a URL.
pub struct Url {
    config: Config,
    addresses: Vec<Address>,
    violations: RefCell<Vec<String>>,
}

impl Url {
    /// The servers of a URL. It may name several hosts.
    ///
    /// # Errors
    /// When it is none, or names no host.
    pub fn parse(url: &str) -> anyhow::Result<Url> {
        let config: Config = url.parse().context("invalid server URL")?;
        let ports = config.get_ports();
        let port = |place: usize| ports.get(place).or(ports.first()).copied().unwrap_or(5432);
        let address = |(place, host): (usize, &Host)| match host {
            Host::Tcp(name) => Address::Tcp(name.clone(), port(place)),
            Host::Unix(directory) => {
                Address::Unix(directory.join(format!(".s.PGSQL.{}", port(place))))
            }
        };
        let addresses: Vec<Address> = config.get_hosts().iter().enumerate().map(address).collect();
        if addresses.is_empty() {
            bail!("the URL names no host");
        }
        Ok(Url { config, addresses, violations: RefCell::default() })
    }

    /// Takes the violations found outside the histories.
    pub fn violations(&self) -> Vec<String> {
        self.violations.take()
    }

    /// Makes sure that the tables of a run are its own.
    ///
    /// # Errors
    /// When tables of these names are there, and are not to be replaced.
    pub async fn make_room(&self, workloads: &[Workload], replace: bool) -> anyhow::Result<()> {
        let client = self.connect().await?;
        for table in tables(workloads) {
            let known =
                client.simple_query(&format!("SELECT 1 FROM {table} LIMIT 1")).await.is_ok();
            if known && !replace {
                bail!("the database has a table {table}: use an empty database or --replace");
            }
        }
        if replace {
            self.clean(workloads).await;
        }
        Ok(())
    }

    /// Drops the tables of a run.
    pub async fn clean(&self, workloads: &[Workload]) {
        let Ok(client) = self.connect().await else { return };
        for table in tables(workloads) {
            // `--replace` removes any leftover table.
            let _ = client.simple_query(&format!("DROP TABLE IF EXISTS {table}")).await;
        }
    }

    async fn connect(&self) -> anyhow::Result<Client> {
        let pipe = self.dial(NodeId(1)).await.context("cannot reach the first server")?;
        let (client, connection) = self.config.connect_raw(pipe, NoTls).await?;
        tokio::task::spawn_local(async move {
            // The client reports connection errors.
            let _ = connection.await;
        });
        Ok(client)
    }
}

impl Servers for Url {
    fn nodes(&self) -> Vec<NodeId> {
        (1..=self.addresses.len() as u64).map(NodeId).collect()
    }

    fn dial(&self, at: NodeId) -> LocalBoxFuture<'_, Option<Box<dyn Pipe>>> {
        Box::pin(async move {
            let pipe: Box<dyn Pipe> = match &self.addresses[at.0 as usize - 1] {
                Address::Tcp(host, port) => {
                    let stream = TcpStream::connect((host.as_str(), *port)).await.ok()?;
                    stream.set_nodelay(true).ok()?;
                    Box::new(stream)
                }
                Address::Unix(path) => Box::new(UnixStream::connect(path).await.ok()?),
            };
            Some(pipe)
        })
    }

    fn config(&self) -> Config {
        self.config.clone()
    }

    fn tolerates(&self, code: &str) -> bool {
        is_tolerated(code)
    }

    fn report_violation(&self, what: String) {
        let mut violations = self.violations.borrow_mut();
        if violations.len() < MAX_VIOLATIONS {
            violations.push(what);
        }
    }

    fn note(&self, _line: &dyn Fn() -> String) {}
}
