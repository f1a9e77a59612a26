//! A temporary cluster of child processes on loopback addresses.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use node::real::SparePort;
use tempfile::TempDir;

const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The unit of CPU times in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;

/// The nodes, which are killed on drop.
pub(super) struct Processes {
    pub urls: Vec<String>,
    children: Vec<Child>,
    ports: Vec<SparePort>,
    directory: TempDir,
}

impl Processes {
    /// Starts a node, and lets the others join it one by one.
    pub(super) async fn start(size: u32, first_port: Option<u16>) -> anyhow::Result<Processes> {
        let directory = tempfile::tempdir().context("cannot create a directory for the stores")?;
        let mut all =
            Processes { urls: Vec::new(), children: Vec::new(), ports: Vec::new(), directory };
        let (mut next_port, mut founder) = (first_port, None);
        for _ in 0..size {
            let (sql, rpc) = (all.address(&mut next_port)?, all.address(&mut next_port)?);
            all.add(&sql, &rpc, founder.as_deref()).await?;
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

    async fn add(&mut self, sql: &str, rpc: &str, join: Option<&str>) -> anyhow::Result<()> {
        let store = self.directory.path().join(self.children.len().to_string());
        let (log, index) = (store.with_extension("log"), self.children.len());
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["start", "--insecure", "--sql-addr", sql, "--rpc-addr", rpc, "--store"]);
        command.arg(&store).args(join.into_iter().flat_map(|founder| ["--join", founder]));
        // The user's configuration could make the node join a real cluster.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("MERIDIAN_") {
                command.env_remove(name);
            }
        }
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log)?);
        self.children.push(command.spawn().context("cannot start a node")?);
        // The log, unlike a connection, proves that the port belongs to this node.
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            let is_running = self.children[index].try_wait()?.is_none();
            let text = fs::read_to_string(&log)?;
            ensure!(is_running && Instant::now() < deadline, "a node did not start:\n{text}");
            if text.contains(" is ready") {
                self.urls.push(format!("postgresql://root@{sql}/defaultdb?sslmode=disable"));
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Returns a directory that all nodes share, and that is deleted with them.
    pub(super) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns each node's user and system time, in seconds.
    pub(super) fn cpu_seconds(&self) -> anyhow::Result<Vec<f64>> {
        let of = |child: &Child| {
            let stat = fs::read_to_string(format!("/proc/{}/stat", child.id())).ok()?;
            // The command's name, in parentheses, may contain spaces.
            let times = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
            let ticks: Option<f64> = times.map(|field| field.parse::<f64>().ok()).sum();
            Some(ticks? / TICKS_PER_SECOND)
        };
        let all: Option<Vec<f64>> = self.children.iter().map(of).collect();
        all.context("cannot read CPU times: this command needs Linux's /proc")
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        for child in &mut self.children {
            // It may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
