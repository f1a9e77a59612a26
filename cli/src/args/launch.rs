//! Flags for a program or a test that starts a node.

use std::path::PathBuf;

use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct LaunchArgs {
    /// Let an idle worker sleep at once. By default it polls a busy client's socket for up to
    /// 150 µs, which answers that client sooner but can keep a core busy.
    #[arg(long)]
    pub no_socket_polling: bool,
    /// Accept SQL clients on a Unix socket in this directory. Only the user who runs the node can
    /// connect to it.
    #[arg(long, value_name = "DIR")]
    pub socket_dir: Option<PathBuf>,
    /// Write the connection URL to this file once the node serves SQL.
    #[arg(long, value_name = "FILE")]
    pub url_file: Option<PathBuf>,
    /// Write the RPC address to this file before that, for the --join of other nodes.
    #[arg(long, value_name = "FILE")]
    pub rpc_addr_file: Option<PathBuf>,
    /// Stop when the process that started this node ends.
    #[arg(long)]
    pub exit_with_parent: bool,
    /// The ID of that process, in case it ends before the node has started.
    #[arg(long, value_name = "PID", requires = "exit_with_parent")]
    pub parent_pid: Option<u32>,
    /// For tests: let sessions make their commits fail with SET inject_faults.
    #[arg(long)]
    pub allow_fault_injection: bool,
}
