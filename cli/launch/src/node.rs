//! A node that can be stopped and started again on its store.

use std::ffi::OsStr;
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::service::Service;

/// Selects the command that starts a node.
#[derive(Clone, Copy)]
pub enum Role<'a> {
    /// `start-single-node`.
    Single,
    /// `start`, with the addresses to join. Without any, the node begins a cluster.
    Member(&'a [String]),
    /// `demo`, with this many nodes in one process.
    Demo(u64),
}

/// A node's command line, and its process while it runs. Dropping it kills the process.
pub struct Node {
    /// The command of the next start.
    pub command: Command,
    /// The process, unless it was stopped or has never started.
    pub process: Option<Service>,
    /// The file that receives its log, by default beside the store.
    pub log: PathBuf,
}

impl Node {
    /// Describes a node. `program` runs the binary, and has no arguments for it yet.
    pub fn new(program: Command, role: Role<'_>, store: &Path) -> Node {
        Node::without_store(program, role, store.with_extension("log"))
            .flags([Path::new("--store"), store])
    }

    /// As [`Node::new`], for a node whose flags say where its data is.
    pub fn without_store(mut program: Command, role: Role<'_>, log: PathBuf) -> Node {
        program.stdin(Stdio::null()).stdout(Stdio::null());
        match role {
            Role::Single => program.arg("start-single-node"),
            Role::Member([]) => program.arg("start"),
            Role::Member(join) => program.args(["start", "--join", &join.join(",")]),
            // The demo runs until its standard input closes.
            Role::Demo(nodes) => {
                program.args(["demo", "--nodes", &nodes.to_string()]).stdin(Stdio::piped())
            }
        };
        Node { command: program, process: None, log }
    }

    /// Sets the addresses for clients and for other nodes.
    #[must_use]
    pub fn at(self, sql: impl Display, rpc: impl Display) -> Node {
        self.flags(["--sql-addr", &sql.to_string(), "--rpc-addr", &rpc.to_string()])
    }

    /// Adds flags.
    #[must_use]
    pub fn flags(mut self, flags: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Node {
        self.command.args(flags);
        self
    }

    /// Returns the process, and starts one if there is none. Does not wait until it serves.
    pub fn start(&mut self) -> io::Result<&mut Service> {
        let process = self.take()?;
        Ok(self.process.insert(process))
    }

    /// As [`Node::start`], for a caller that owns the process from now on.
    pub fn take(&mut self) -> io::Result<Service> {
        self.process.take().map_or_else(|| Service::spawn(&mut self.command, &self.log), Ok)
    }

    /// Ends the process as `kill -9` does.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Returns false if the node was stopped or has exited.
    pub fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(Service::is_running)
    }
}
