//! The demo's nodes, and the `\demo` commands that control them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cli_client::Server;
use cli_shell::DemoCluster;
use node::node::Node;
use node::real::files::FileBudget;
use node::real::{PinnedPath, isolation, temp_files};
use node::server::http::{Health, Readiness};
use node::server::process::{Ports, Process, ProcessOptions, RangeOptions, start_cluster};
use node::sessions::{DEFAULT_NODE_BYTES, Memory, Sessions};
use node::setup::node_infos;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::bank::{self, Workload};
use super::regions;
use crate::args::Demo;
use crate::command::resolve;
use crate::command::start::url;
use crate::command::table::align;

const MAX_NODES: usize = 9;
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Without a majority, `\demo ls` omits the counts after this time.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

struct Member {
    sql: SocketAddr,
    rpc: SocketAddr,
    /// `None` after a kill.
    process: Option<Process<Sessions>>,
}

/// The nodes that a command names.
struct Target {
    /// Their name in messages.
    name: String,
    /// Their name in commands.
    word: String,
    ids: Vec<u64>,
}

/// A cluster inside this process.
pub(super) struct Cluster<'a> {
    runtime: &'a Runtime,
    directory: &'a Path,
    ranges: RangeOptions,
    has_regions: bool,
    /// The address of `--sql-addr`, with port zero.
    any_port: SocketAddr,
    members: BTreeMap<u64, Member>,
    console: Option<Health>,
    workload: Option<Workload>,
}

fn sessions(node: &Node, store: &PinnedPath) -> Sessions {
    let temp = temp_files::open(store, temp_files::DEFAULT_QUOTA);
    Sessions::new(node, Memory::with_temp(DEFAULT_NODE_BYTES, temp))
        .with_object_stores(node::real::object_stores())
}

fn locality(has_regions: bool, id: u64) -> String {
    if has_regions { regions::locality(id) } else { format!("zone=z{id}") }
}

impl<'a> Cluster<'a> {
    /// Starts the founding nodes, and those that an earlier `\demo add` left in the directory.
    pub(super) fn start(
        runtime: &'a Runtime,
        directory: &'a Path,
        demo: &Demo,
    ) -> anyhow::Result<Self> {
        let (sql, mut ranges) =
            (runtime.block_on(resolve(&demo.sql_addr))?, RangeOptions::from(demo.range_options));
        let has_regions = demo.regions.is_some();
        let nodes = if has_regions { regions::NODES } else { demo.nodes };
        ranges.link_delay = has_regions.then_some(regions::LINK_DELAY);
        let place = |id| locality(has_regions, id);
        let processes =
            runtime.block_on(start_cluster(directory, nodes, sql, &ranges, place, sessions))?;
        let any_port = SocketAddr::new(sql.ip(), 0);
        let members = BTreeMap::new();
        let mut cluster = Cluster {
            runtime,
            directory,
            ranges,
            has_regions,
            any_port,
            members,
            console: None,
            workload: None,
        };
        for (id, process) in (1..).zip(processes) {
            cluster.insert(id, process)?;
        }
        while directory.join(format!("n{}/data", cluster.members.len() + 1)).exists() {
            cluster.start_node(cluster.members.len() as u64 + 1)?;
        }
        Ok(cluster)
    }

    /// Waits until databases can name the demo's regions, if it has any.
    pub(super) fn await_regions(&self) -> anyhow::Result<()> {
        let Some(process) = self.running().next().filter(|_| self.has_regions) else {
            return Ok(());
        };
        let known = Box::pin(regions::await_members(process.node().node()));
        let known = self.runtime.block_on(async { timeout(START_TIMEOUT, known).await });
        known.context("the nodes did not report their regions in time")
    }

    /// Makes `level` the default on every node, unless the cluster has one.
    pub(super) fn choose_isolation(&self, level: &str) -> anyhow::Result<()> {
        for process in self.running() {
            let chosen = isolation::initialize(process.node().node(), Some(level));
            self.runtime.block_on(chosen).map_err(anyhow::Error::msg)?;
        }
        Ok(())
    }

    /// Returns the cluster's default isolation level.
    pub(super) fn isolation(&self) -> Option<String> {
        let node = self.running().next()?.node().node();
        self.runtime.block_on(isolation::initialize(node, None)).ok()?;
        isolation::current(node)
    }

    /// Returns the connection URLs of the running nodes.
    pub(super) fn urls(&self) -> Vec<String> {
        self.running().map(|process| url(process.sql_address())).collect()
    }

    /// Serves the console at `address`, or on a free port if that one is taken.
    pub(super) fn serve_console(&mut self, address: &str) -> anyhow::Result<SocketAddr> {
        let connections = FileBudget::acquire(1)?.side_connections;
        let listen = |address| self.runtime.block_on(Health::listen(address, connections, None));
        let wanted = self.runtime.block_on(resolve(address))?;
        let console = listen(wanted).or_else(|_| listen(SocketAddr::new(wanted.ip(), 0)));
        let address = self
            .console
            .insert(console.with_context(|| format!("cannot listen on {address}"))?)
            .address();
        self.redirect();
        Ok(address)
    }

    /// Stops the workload and all nodes.
    pub(super) fn stop(mut self) {
        self.workload = None;
        self.console = None;
        if self.has_regions {
            // One node after the other would wait to pass on its leases, and report lost quorums.
            self.kill(&Vec::from_iter(1..=regions::NODES));
        }
        for process in self.members.into_values().filter_map(|member| member.process) {
            self.runtime.block_on(process.stop());
        }
    }

    fn running(&self) -> impl Iterator<Item = &Process<Sessions>> {
        self.members.values().filter_map(|member| member.process.as_ref())
    }

    /// Points the console and the workload at running nodes.
    fn redirect(&self) {
        let _context = self.runtime.enter();
        match (&self.console, self.running().next()) {
            (Some(console), Some(process)) => {
                console.attach(process.monitor());
                console.set(Readiness::Ready);
            }
            (Some(console), None) => {
                console.set(Readiness::NotReady("no node is running".into()));
            }
            (None, _) => {}
        }
        if let Some(workload) = &self.workload {
            workload.set_urls(self.urls());
        }
    }

    fn insert(&mut self, id: u64, process: Process<Sessions>) -> anyhow::Result<()> {
        let sql = process.sql_address();
        let rpc = process.rpc_address().to_string().parse()?;
        self.members.insert(id, Member { sql, rpc, process: Some(process) });
        self.redirect();
        Ok(())
    }

    /// Starts a node on its store, which may be new. It keeps its ports if they are still free.
    fn start_node(&mut self, id: u64) -> anyhow::Result<String> {
        let store = self.directory.join(format!("n{id}"));
        let earlier = self.members.get(&id);
        let or_any = |address: Option<SocketAddr>| {
            address
                .filter(|address| std::net::TcpListener::bind(address).is_ok())
                .unwrap_or(self.any_port)
        };
        let options = ProcessOptions {
            store,
            ports: Some(Ports {
                sql: or_any(earlier.map(|member| member.sql)),
                rpc: or_any(earlier.map(|member| member.rpc)),
            }),
            advertised: None,
            join: Some(self.running().map(Process::rpc_address).collect::<BTreeSet<_>>()),
            locality: locality(self.has_regions, id).parse()?,
            range_options: self.ranges.clone(),
            files: FileBudget::acquire(self.members.len() + 1)?,
            security: None,
            audit_log: None,
            default_isolation: None,
        };
        let start = Box::pin(Process::start(options, sessions));
        let started = self.runtime.block_on(async { timeout(START_TIMEOUT, start).await });
        let process = started.with_context(|| format!("n{id} did not start in time"))??;
        let message = format!("n{id} is running at {}.\n", process.sql_address());
        self.insert(id, process)?;
        Ok(message)
    }

    /// Stops nodes together, as a crash would. Returns false if none was running.
    fn kill(&mut self, ids: &[u64]) -> bool {
        let processes: Vec<_> =
            ids.iter().filter_map(|id| self.members.get_mut(id)?.process.take()).collect();
        self.redirect();
        let mut kills = JoinSet::new();
        for process in processes {
            kills.spawn_on(Box::pin(process.kill()), self.runtime.handle());
        }
        !self.runtime.block_on(kills.join_all()).is_empty()
    }

    /// Resolves a node's number or a region's name.
    fn target(&self, text: &str) -> anyhow::Result<Target> {
        let is_in_region = |id: &u64| self.has_regions && regions::region_of(*id) == text;
        let ids: Vec<u64> = self.members.keys().copied().filter(is_in_region).collect();
        if !ids.is_empty() {
            return Ok(Target { name: format!("region {text}"), word: text.to_owned(), ids });
        }
        let id = text.strip_prefix('n').unwrap_or(text).parse::<u64>().ok();
        let id = id.filter(|id| self.members.contains_key(id)).with_context(|| {
            let regions = if self.has_regions { ", and the regions us, eu and ap" } else { "" };
            format!("no node \"{text}\": the nodes are 1 to {}{regions}", self.members.len())
        })?;
        Ok(Target { name: format!("n{id}"), word: id.to_string(), ids: vec![id] })
    }

    fn has_majority(&self) -> bool {
        self.running().count() * 2 > self.members.len()
    }

    fn list(&self) -> String {
        let infos = self.runtime.block_on(async {
            let address = self.running().next()?.rpc_address();
            timeout(STATUS_TIMEOUT, Box::pin(node_infos(address, None))).await.ok()?.ok()
        });
        let region = |text: &'static str| if self.has_regions { text } else { "" };
        let mut rows = vec![
            ["node", "status", "sql", "rpc", "replicas", "leases", region("region")]
                .map(String::from),
        ];
        for (id, member) in &self.members {
            let info =
                infos.iter().flatten().find(|info| info.id == *id && member.process.is_some());
            rows.push([
                format!("n{id}"),
                if member.process.is_some() { "running" } else { "killed" }.to_owned(),
                member.sql.to_string(),
                member.rpc.to_string(),
                info.map_or("-".to_owned(), |info| info.replicas.to_string()),
                info.map_or("-".to_owned(), |info| info.leases.to_string()),
                region(regions::region_of(*id)).to_owned(),
            ]);
        }
        let mut text = align(&rows);
        text.extend(
            self.console
                .as_ref()
                .map(|console| format!("Console: http://{}/\n", console.address())),
        );
        text.extend(self.workload.as_ref().map(Workload::summary));
        text
    }
}

impl DemoCluster for Cluster<'_> {
    fn command(&mut self, words: &[&str]) -> anyhow::Result<String> {
        if let ["add" | "load" | "workload"] | ["workload", "on"] = words {
            ensure!(self.has_majority(), "too many nodes are down: use \\demo restart first");
        }
        Ok(match words {
            [] | ["ls"] => self.list(),
            ["kill", target] => {
                let Target { name, word, ids } = self.target(target)?;
                ensure!(self.kill(&ids), "{name} is not running");
                let effect =
                    if self.has_majority() { "" } else { " Statements now wait for a majority." };
                format!("Killed {name}.{effect} \\demo restart {word} brings it back.\n")
            }
            ["restart", target] => {
                let Target { name, word, mut ids } = self.target(target)?;
                ids.retain(|id| self.members[id].process.is_none());
                ensure!(!ids.is_empty(), "{name} is running: use \\demo kill {word} first");
                ids.into_iter().map(|id| self.start_node(id)).collect::<anyhow::Result<String>>()?
            }
            ["wait", database] => {
                ensure!(self.has_regions, "\\demo wait needs \"meridian demo --regions 3\"");
                let is_whole = self.running().count() == self.members.len();
                ensure!(is_whole, "some nodes are down: use \\demo restart first");
                self.runtime.block_on(regions::await_placement(&self.urls()[0], database))?
            }
            ["add"] => {
                ensure!(self.members.len() < MAX_NODES, "a demo has at most {MAX_NODES} nodes");
                self.start_node(self.members.len() as u64 + 1)?
            }
            ["load"] => self.runtime.block_on(bank::load(&self.urls()[0]))?.to_owned(),
            ["workload"] | ["workload", "on"] => {
                ensure!(self.workload.is_none(), "the workload is already running");
                let loaded = self.command(&["load"])?;
                self.workload = Some(Workload::start(self.runtime, self.urls()));
                loaded + "Transfers between the accounts are running. \\demo ls counts them.\n"
            }
            ["workload", "off"] => {
                self.workload.take().context("no workload is running")?.summary()
            }
            _ => bail!(
                "usage: \\demo ls | kill N | restart N | add | load | workload on|off \
                 | connect N | wait DATABASE"
            ),
        })
    }

    fn address(&self, target: &str) -> anyhow::Result<SocketAddr> {
        let Target { name, ids, .. } = self.target(target)?;
        let running = ids.iter().find_map(|id| self.members[id].process.as_ref());
        running.map(Process::sql_address).with_context(|| format!("{name} is not running"))
    }

    fn servers(&self) -> Vec<(Server, bool)> {
        let server = |member: &Member| {
            Some((Server::parse(&member.sql.to_string())?, member.process.is_some()))
        };
        self.members.values().filter_map(server).collect()
    }
}
