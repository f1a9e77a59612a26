//! A three-process cluster of the release binary, with fault injection.

use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::bail;
use futures::future::LocalBoxFuture;
use kv::ids::NodeId;
use launch::{Node, Role, Service, SparePort};
use node::real::os_rng;
use node::setup::{StoreFile, StoreState};
use tokio::net::TcpStream;
use tokio_postgres::Config;

use super::Nemesis;
use super::links::{LinkState, Links};
use super::machine::{self, Machines};
use super::servers::{MAX_VIOLATIONS, is_tolerated};
use crate::nemesis::{Action, Fault, FaultKind};
use crate::sql_client::{Pipe, Servers};

/// The faults that processes can have without [`Machines`].
const FAULTS: [FaultKind; 10] = [
    FaultKind::Crash,
    FaultKind::CrashAll,
    FaultKind::Pause,
    FaultKind::Drain,
    FaultKind::Isolate,
    FaultKind::CutOneWay,
    FaultKind::Partition,
    FaultKind::MajorityRing,
    FaultKind::BlackHole,
    FaultKind::SlowLinks,
];

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// How long a cluster may take to come up.
const MAX_START: Duration = Duration::from_secs(60);
/// Time limit for a graceful shutdown.
const MAX_END: Duration = Duration::from_secs(30);
/// Time for a node that detected a disk stall to exit once the disk responds.
const EXIT_GRACE: Duration = Duration::from_millis(500);
const POLL: Duration = Duration::from_millis(50);
/// Delay per chunk for each unit of a slow link's factor.
const SLOWNESS: Duration = Duration::from_micros(500);

/// A node: where it listens, and its process if it runs.
struct NodeProcess {
    sql: SocketAddr,
    rpc: SocketAddr,
    store: PathBuf,
    node: Node,
}

/// A cluster of processes, killed on drop.
pub struct Processes {
    binary: PathBuf,
    links: Links,
    machines: Option<Machines>,
    hosts: RefCell<BTreeMap<NodeId, NodeProcess>>,
    in_force: RefCell<Vec<Fault>>,
    violations: RefCell<Vec<String>>,
    _ports: Vec<SparePort>,
}

impl Processes {
    /// The faults that processes can have.
    pub fn faults() -> Vec<FaultKind> {
        [&FAULTS[..], &machine::FAULTS].concat()
    }

    /// Starts and initialises three nodes on new stores, with proxies between them. Preloads the
    /// clock and disk library if `faults` need it.
    ///
    /// # Errors
    /// When the binary is missing or the cluster does not start.
    pub async fn start(
        binary: PathBuf,
        directory: PathBuf,
        faults: &[FaultKind],
    ) -> anyhow::Result<Self> {
        std::fs::create_dir_all(&directory)?;
        let has_machines = faults.iter().any(|kind| machine::FAULTS.contains(kind));
        let machines = has_machines.then(|| Machines::new(&directory, &NODES)).transpose()?;
        let ports = (0..2 * NODES.len()).map(|_| SparePort::claim());
        let ports = ports.collect::<Result<Vec<_>, _>>()?;
        let mut addresses: Vec<SocketAddr> = ports.iter().map(SparePort::address).collect();
        // Members are numbered by their addresses.
        addresses.sort_unstable();
        let (rpc, sql) = addresses.split_at(NODES.len());
        let join: Vec<String> = rpc.iter().map(ToString::to_string).collect();
        let host = |(place, id): (usize, &NodeId)| {
            let store = directory.join(format!("n{}", id.0));
            let (sql, rpc) = (sql[place], rpc[place]);
            let node = Node::new(Command::new(&binary), Role::Member(&join), &store);
            let mut node = node.at(sql, rpc).flags(["--insecure"]);
            machines.iter().for_each(|machines| machines.configure(*id, &mut node.command));
            (*id, NodeProcess { sql, rpc, store, node })
        };
        let hosts = NODES.iter().enumerate().map(host).collect();
        let processes = Processes {
            binary,
            links: Links::default(),
            machines,
            hosts: RefCell::new(hosts),
            in_force: RefCell::default(),
            violations: RefCell::default(),
            _ports: ports,
        };
        NODES.iter().try_for_each(|id| processes.restart(*id))?;
        processes.create().await?;
        processes.step_between().await?;
        Ok(processes)
    }

    /// Takes the violations found outside the histories.
    pub fn violations(&self) -> Vec<String> {
        self.revive();
        self.violations.take()
    }

    /// Retries `meridian init` until it succeeds.
    async fn create(&self) -> anyhow::Result<()> {
        let rpc = self.hosts.borrow()[&NODES[0]].rpc.to_string();
        let mut last_error = String::new();
        for _ in 0..MAX_START.as_millis() / POLL.as_millis() {
            let init = Command::new(&self.binary)
                .args(["init", "--insecure", "--rpc-addr", &rpc])
                .output()?;
            if init.status.success() {
                return self.listens().await;
            }
            last_error = String::from_utf8_lossy(&init.stderr).trim().to_owned();
            tokio::time::sleep(POLL).await;
        }
        bail!("the cluster cannot be created: {last_error}")
    }

    async fn listens(&self) -> anyhow::Result<()> {
        for id in NODES {
            let mut waited = Duration::ZERO;
            while self.dial(id).await.is_none() {
                if waited > MAX_START {
                    bail!("{id} does not listen; see its log in {}", self.store(id).display());
                }
                tokio::time::sleep(POLL).await;
                waited += POLL;
            }
        }
        Ok(())
    }

    /// Replaces each node's peer addresses with proxies and restarts the nodes.
    async fn step_between(&self) -> anyhow::Result<()> {
        for id in NODES {
            self.end(id).await?;
        }
        let rpc: BTreeMap<NodeId, SocketAddr> =
            self.hosts.borrow().iter().map(|(id, host)| (*id, host.rpc)).collect();
        for from in NODES {
            let mut file = StoreFile::open(&self.store(from), &*os_rng()?)?;
            let StoreState::Founded(own, mut membership) = file.state().clone() else {
                bail!("{from} has not joined its cluster");
            };
            for to in NODES.into_iter().filter(|to| *to != from) {
                let proxy = self.links.proxy((from, to), rpc[&to]).await?;
                let members = membership.members.values_mut();
                for member in members.filter(|member| member.address == rpc[&to].into()) {
                    member.address = proxy.into();
                }
            }
            file.join(own, membership)?;
            file.founded()?;
        }
        NODES.iter().try_for_each(|id| self.restart(*id))?;
        self.listens().await
    }

    fn store(&self, id: NodeId) -> PathBuf {
        self.hosts.borrow()[&id].store.clone()
    }

    fn node(&self, id: NodeId) -> RefMut<'_, Node> {
        RefMut::map(self.hosts.borrow_mut(), |hosts| {
            &mut hosts.get_mut(&id).expect("one of NODES").node
        })
    }

    fn restart(&self, id: NodeId) -> anyhow::Result<()> {
        self.node(id).start()?;
        Ok(())
    }

    fn signal(&self, id: NodeId, signal: &str) -> anyhow::Result<()> {
        let mut node = self.node(id);
        let is_running = node.is_running();
        Ok(node.process.iter().filter(|_| is_running).try_for_each(|it| it.signal(signal))?)
    }

    /// Tells a node to end, and waits until it has.
    async fn end(&self, id: NodeId) -> anyhow::Result<()> {
        self.signal(id, "TERM")?;
        let process = self.node(id).process.take();
        let Some(mut process) = process else { return Ok(()) };
        let mut waited = Duration::ZERO;
        while process.is_running() {
            if waited > MAX_END {
                self.report_violation(format!("{id} did not shut down within {MAX_END:?}"));
                break;
            }
            tokio::time::sleep(POLL).await;
            waited += POLL;
        }
        Ok(())
    }

    /// True iff a node has a fault for which it may end by itself.
    fn may_end(&self, id: NodeId) -> bool {
        let ends = |fault: &Fault| fault.stops() || fault.kind() == FaultKind::DiskStall;
        self.in_force.borrow().iter().any(|fault| ends(fault) && fault.struck().contains(&id))
    }

    /// Reports and restarts processes that exited unexpectedly.
    fn revive(&self) {
        for id in NODES.into_iter().filter(|id| !self.may_end(*id)) {
            let ended = self.node(id).process.as_mut().and_then(Service::status);
            if let Some(status) = ended {
                self.node(id).kill();
                let log = self.node(id).log.clone();
                self.report_violation(format!(
                    "{id} exited unexpectedly: {status}; see {}",
                    log.display()
                ));
                if let Err(error) = self.restart(id) {
                    self.report_violation(format!("{id} does not start: {error}"));
                }
            }
        }
    }

    /// Begins a fault.
    ///
    /// # Errors
    /// When the operating system refuses.
    pub(super) async fn inflict(&self, fault: Fault) -> anyhow::Result<()> {
        match &fault {
            Fault::Crash(id) => self.node(*id).kill(),
            Fault::CrashAll => NODES.iter().for_each(|id| self.node(*id).kill()),
            Fault::Pause(id) => self.signal(*id, "STOP")?,
            Fault::Drain(id) => self.end(*id).await?,
            // Link, clock and disk faults are applied below.
            _ => {}
        }
        self.in_force.borrow_mut().push(fault.clone());
        self.shape_links();
        self.shape_machines(&fault)
    }

    /// Heals a fault.
    ///
    /// # Errors
    /// When a system call fails.
    pub(super) async fn heal(&self, fault: &Fault) -> anyhow::Result<()> {
        if let Fault::ClockBeyond { node, .. } = fault
            && self.node(*node).is_running()
        {
            self.report_violation(format!(
                "{node} did not stop, though its clock went beyond the offset"
            ));
        }
        if fault.stops() {
            fault.struck().iter().for_each(|id| self.node(*id).kill());
        }
        self.in_force.borrow_mut().retain(|other| other != fault);
        self.shape_links();
        self.shape_machines(fault)?;
        match fault {
            Fault::Crash(id) | Fault::Drain(id) | Fault::DiskFull(id) => self.restart(*id)?,
            Fault::ClockBeyond { node, .. } => self.restart(*node)?,
            Fault::DiskStall(id) => {
                // A node that detected the stall exits once its threads unblock.
                tokio::time::sleep(EXIT_GRACE).await;
                if !self.node(*id).is_running() {
                    self.node(*id).kill();
                    self.restart(*id)?;
                }
            }
            Fault::CrashAll => NODES.iter().try_for_each(|id| self.restart(*id))?,
            Fault::Pause(id) => self.signal(*id, "CONT")?,
            _ => {}
        }
        Ok(())
    }

    /// Applies all active clock and disk faults to the nodes that `changed` affects.
    fn shape_machines(&self, changed: &Fault) -> anyhow::Result<()> {
        let Some(machines) = &self.machines else { return Ok(()) };
        let in_force = self.in_force.borrow();
        let drifts = matches!(changed, Fault::ClockRate { .. } | Fault::ClockBeyond { .. });
        changed.struck().iter().try_for_each(|id| machines.set(*id, &in_force, drifts))
    }

    /// Applies all active link faults. A cut overrides a delay.
    fn shape_links(&self) {
        let mut links = BTreeMap::new();
        let in_force = self.in_force.borrow();
        for fault in in_force.iter() {
            if let Fault::SlowLinks { factor } = fault {
                let all = NODES.iter().flat_map(|from| NODES.iter().map(|to| (*from, *to)));
                links.extend(all.map(|link| (link, LinkState::Open(SLOWNESS * *factor))));
            }
        }
        for fault in in_force.iter() {
            let state_of = match fault {
                // TCP gets no error from a one-way cut.
                Fault::BlackHole(_) | Fault::CutOneWay { .. } => LinkState::Silent,
                _ => LinkState::Refused,
            };
            links.extend(fault.cut_links(&NODES).into_iter().map(|link| (link, state_of)));
        }
        self.links.set(links);
    }
}

impl Nemesis for Processes {
    fn apply<'a>(&'a self, action: &'a Action) -> LocalBoxFuture<'a, anyhow::Result<()>> {
        match action {
            Action::Inflict(fault) => Box::pin(self.inflict(fault.clone())),
            Action::Heal(fault) => Box::pin(self.heal(fault)),
        }
    }

    fn reap_exited(&self) {
        self.revive();
    }
}

impl Servers for Processes {
    fn nodes(&self) -> Vec<NodeId> {
        NODES.to_vec()
    }

    fn dial(&self, at: NodeId) -> LocalBoxFuture<'_, Option<Box<dyn Pipe>>> {
        let address = self.hosts.borrow()[&at].sql;
        Box::pin(async move {
            let stream = TcpStream::connect(address).await.ok()?;
            stream.set_nodelay(true).ok()?;
            Some(Box::new(stream) as Box<dyn Pipe>)
        })
    }

    fn config(&self) -> Config {
        let mut config = Config::new();
        config.user("root").dbname("defaultdb");
        config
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
