//! A temporary cluster of child processes on loopback addresses.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use launch::{Node, Role, Service, SparePort};
use tempfile::TempDir;

const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The nodes, which are killed on drop.
pub(crate) struct Processes {
    pub urls: Vec<String>,
    children: Vec<Service>,
    ports: Vec<SparePort>,
    directory: TempDir,
}

impl Processes {
    /// Starts a node, and lets the others join it one by one.
    pub(crate) fn start(size: u32, first_port: Option<u16>) -> anyhow::Result<Processes> {
        let directory = tempfile::tempdir().context("cannot create a directory for the stores")?;
        let mut all =
            Processes { urls: Vec::new(), children: Vec::new(), ports: Vec::new(), directory };
        let mut next_port = first_port;
        let mut founder = None;
        for _ in 0..size {
            let sql = all.address(&mut next_port)?;
            let rpc = all.address(&mut next_port)?;
            all.add(&sql, &rpc, founder.as_slice())?;
            founder.get_or_insert(rpc);
        }
        Ok(all)
    }

    fn address(&mut self, next_port: &mut Option<u16>) -> anyhow::Result<String> {
        if let Some(port) = next_port {
            *port += 1;
            return Ok(SocketAddr::from((Ipv4Addr::LOCALHOST, *port - 1)).to_string());
        }
        let port = SparePort::claim()?;
        let address = port.address().to_string();
        self.ports.push(port);
        Ok(address)
    }

    fn add(&mut self, sql: &str, rpc: &str, join: &[String]) -> anyhow::Result<()> {
        let store = self.directory.path().join(self.children.len().to_string());
        let mut command = Command::new(std::env::current_exe()?);
        // The user's configuration could make the node join a real cluster.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("MERIDIAN_") {
                command.env_remove(name);
            }
        }
        let mut node =
            Node::new(command, Role::Member(join), &store).at(sql, rpc).flags(["--insecure"]);
        let mut process = node.take()?;
        process.deadline = START_TIMEOUT;
        // The log, unlike a connection, proves that the port belongs to this node.
        let is_ready = || fs::read_to_string(&node.log).is_ok_and(|log| log.contains(" is ready"));
        process.wait_until(is_ready).context("a node did not start")?;
        self.children.push(process);
        self.urls.push(format!("postgresql://root@{sql}/defaultdb?sslmode=disable"));
        Ok(())
    }

    /// Returns a directory that all nodes share, and that is deleted with them.
    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns each node's user and system time, in seconds.
    pub(crate) fn cpu_seconds(&self) -> anyhow::Result<Vec<f64>> {
        let all: Result<_, _> = self.children.iter().map(|it| it.usage().cpu_seconds()).collect();
        all.context("cannot read CPU times: this command needs Linux's /proc")
    }
}
