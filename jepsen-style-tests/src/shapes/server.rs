//! The server under test: a managed process that is restarted on exit, or an external one.

#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "processes have real ports, and take real time"
)]

use std::io;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use launch::{Node, Role, Service, SparePort, Usage};

/// Connection attempts during startup, and the pause between them.
const ATTEMPTS: u32 = 600;
const PAUSE: Duration = Duration::from_millis(100);

/// A server.
pub struct Server {
    address: String,
    own: Option<ManagedProcess>,
    /// The process id, if known.
    id: Option<u32>,
}

/// A managed process and its start options.
struct ManagedProcess {
    binary: PathBuf,
    store: PathBuf,
    nodes: u64,
    preload: Option<PathBuf>,
    process: Option<Service>,
    _port: SparePort,
}

impl Server {
    /// Uses an external server. Its memory is monitored if the process id is given.
    pub fn at(address: String, id: Option<u32>) -> Server {
        Server { address, own: None, id }
    }

    /// Creates a managed server that starts on demand, with its store in `directory`.
    ///
    /// # Errors
    /// When there is no free port.
    pub fn own(binary: PathBuf, directory: PathBuf) -> io::Result<Server> {
        let port = SparePort::claim()?;
        let address = port.address().to_string();
        let store = directory.join("store");
        let own =
            ManagedProcess { binary, store, nodes: 1, preload: None, process: None, _port: port };
        Ok(Server { address, own: Some(own), id: None })
    }

    /// Sets the number of nodes in the managed process.
    #[must_use]
    pub fn with_nodes(mut self, nodes: u64) -> Server {
        self.own.iter_mut().for_each(|own| own.nodes = nodes);
        self
    }

    /// Sets the managed process's `LD_PRELOAD` library.
    #[must_use]
    pub fn with_preload(mut self, library: PathBuf) -> Server {
        self.own.iter_mut().for_each(|own| own.preload = Some(library.clone()));
        self
    }

    /// Where it listens.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Starts it if it is ours and does not run, and waits until it listens.
    ///
    /// # Errors
    /// When it cannot be started, or does not come up.
    pub fn ensure(&mut self) -> io::Result<()> {
        self.start()?;
        for _ in 0..ATTEMPTS {
            if TcpStream::connect(&self.address).is_ok() {
                return Ok(());
            }
            if self.own.is_some() && !self.is_alive() {
                break;
            }
            std::thread::sleep(PAUSE);
        }
        Err(io::Error::new(io::ErrorKind::TimedOut, "the server does not listen"))
    }

    /// Starts a stopped managed server without waiting. It logs to a file beside its store.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start(&mut self) -> io::Result<()> {
        if self.is_alive() {
            return Ok(());
        }
        let Some(own) = &mut self.own else { return Ok(()) };
        let mut command = Command::new(&own.binary);
        command.envs(own.preload.iter().map(|library| ("LD_PRELOAD", library)));
        let node = match own.nodes {
            // The limit of a demo's nodes. By default, it grows with the machine's memory.
            1 => Node::new(command, Role::Single, &own.store)
                .flags(["--insecure", "--sql-memory=1GiB"]),
            nodes => Node::new(command, Role::Demo(nodes), &own.store),
        };
        let process = node.flags(["--sql-addr", &self.address]).take()?;
        self.id = Some(process.id());
        own.process = Some(process);
        Ok(())
    }

    /// Returns true if the managed process runs, or the external server accepts connections.
    pub fn is_alive(&mut self) -> bool {
        match &mut self.own {
            Some(own) => own.process.as_mut().is_some_and(Service::is_running),
            None => TcpStream::connect(&self.address).is_ok(),
        }
    }

    /// Kills a managed server.
    pub fn stop(&mut self) {
        self.own.iter_mut().for_each(|own| own.process = None);
    }

    /// Returns the process id, if it is known.
    pub fn id(&self) -> Option<u32> {
        self.id
    }

    /// Returns the peak memory in bytes since the last call, or 0 if unknown.
    pub fn take_peak(&self) -> u64 {
        let Some(usage) = self.id.map(Usage) else { return 0 };
        let peak = usage.memory_kib("VmHWM").unwrap_or(0);
        let _ = usage.reset_peak();
        peak << 10
    }
}
