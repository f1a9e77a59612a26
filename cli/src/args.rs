//! The command line.

mod backup;
pub(crate) mod help;
mod launch;
mod observe;
mod recover;
mod security;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args as ClapArgs, Parser, Subcommand};
use cli_client::units::{parse_duration, quantity};
use cli_migrate::Migrate;
use cli_shell::Statements;
use node::server::process::Locality;
use tracing::level_filters::LevelFilter;

pub(crate) use self::backup::{Backup, Transfer};
pub(crate) use self::launch::LaunchArgs;
pub(crate) use self::observe::{Bundle, LogArgs, LogFormat};
pub(crate) use self::recover::Recover;
pub(crate) use self::security::{
    Cert, CertCommand, CredentialCommand, IssueArgs, OperatorArgs, Secret, SecurityArgs,
};

/// A distributed SQL database that speaks PostgreSQL's protocol.
#[derive(Debug, Parser)]
#[command(version, about)]
pub(crate) struct Args {
    /// Read flags from this TOML file. Each flag also has a variable, such as MERIDIAN_SQL_ADDR for
    /// --sql-addr. Flags override variables, which override the file.
    #[arg(long, global = true, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Log level for stderr: off, error, warn, info, debug or trace. [default: info for a node,
    /// otherwise warn]
    #[arg(long, global = true, value_name = "LEVEL")]
    log: Option<LevelFilter>,
    #[command(flatten)]
    pub logging: LogArgs,
    /// Act as an earlier binary that supports no later cluster version. For tests.
    #[arg(long, global = true, hide = true, value_name = "VERSION", value_parser = clap::value_parser!(u32).range(1..))]
    pub max_cluster_version: Option<u32>,
    #[command(subcommand)]
    pub command: Command,
}

impl Args {
    /// Returns the log level.
    pub(crate) fn log(&self) -> LevelFilter {
        let default = match self.command {
            Command::Start(_) | Command::StartSingleNode(_) => LevelFilter::INFO,
            // The warnings about a killed node would overwrite the prompt.
            Command::Demo(ref demo) if demo.statements.is_interactive() => LevelFilter::ERROR,
            Command::Backup(_)
            | Command::Cert(_)
            | Command::Debug(_)
            | Command::Demo(_)
            | Command::Export(_)
            | Command::Import(_)
            | Command::Init(_)
            | Command::Generate(_)
            | Command::Migrate(_)
            | Command::MigrateStore(_)
            | Command::Node(_)
            | Command::Recover(_)
            | Command::Workload(_)
            | Command::Sql(_) => LevelFilter::WARN,
        };
        self.log.unwrap_or(default)
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Start a cluster inside this process and open a SQL shell on it.
    Demo(Demo),
    /// Start a node of a new or an existing cluster.
    Start(Start),
    /// Start a single-node cluster.
    StartSingleNode(StartSingleNode),
    /// Initialise a new cluster. Run this once, after starting its nodes with --join.
    Init(Init),
    /// List, drain and decommission nodes, manage credentials, and finalize upgrades.
    Node(Node),
    /// Create and list certificates.
    Cert(Cert),
    /// Open a SQL shell, or run statements.
    Sql(Sql),
    /// Load a CSV, JSON, xlsx or Parquet file into a table, or a whole SQLite database.
    Import(cli_transfer::Import),
    /// Write a table or a query's result to a CSV or Parquet file.
    Export(cli_transfer::Export),
    /// Move a live PostgreSQL database into Meridian.
    Migrate(Migrate),
    /// Create, restore, list, verify and expire backups.
    #[command(subcommand)]
    Backup(Backup),
    /// Load and run benchmarks, optionally beside a second server.
    Workload(cli_workload::Workload),
    /// Collect a debug bundle, or inspect or repair the store of a stopped node.
    Debug(Debug),
    /// Convert the stores of a stopped cluster from format 1.
    MigrateStore(MigrateStore),
    /// Build a new cluster from the surviving stores, after a lost majority or a damaged log.
    Recover(Recover),
    /// Write man pages or shell completions.
    #[command(subcommand)]
    Generate(Generate),
}

impl Command {
    /// Returns whether the process is a node, or a shell with a node inside.
    #[cfg(target_os = "linux")]
    pub(crate) fn runs_one_node(&self) -> bool {
        matches!(
            self,
            Command::Start(_)
                | Command::StartSingleNode(_)
                | Command::Sql(Sql { directory: Some(_), .. })
        )
    }

    /// Returns whether the command creates files in a store, and none for other users.
    pub(crate) fn writes_stores(&self) -> bool {
        match self {
            Command::Debug(debug) => !matches!(debug.command, DebugCommand::Bundle(_)),
            Command::Start(_)
            | Command::StartSingleNode(_)
            | Command::MigrateStore(_)
            | Command::Recover(_) => true,
            _ => false,
        }
    }
}

#[derive(Debug, ClapArgs)]
pub(crate) struct MigrateStore {
    /// The stores of a majority of the nodes, or a directory that holds them. They are only read.
    #[arg(required = true)]
    pub old: Vec<PathBuf>,
    /// The directory to create: the new store, or for a cluster the parent of n1, n2 and so on.
    pub new: PathBuf,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Generate {
    /// Write a man page for each command.
    Man {
        /// The output directory. It is created if it does not exist.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
    /// Print a completion script.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
}

#[derive(Debug, ClapArgs)]
pub(crate) struct Debug {
    /// The store directory.
    #[arg(long, global = true, value_name = "DIR", default_value = ".")]
    pub store: PathBuf,
    /// Print at most this many lines.
    #[arg(long, global = true, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    pub limit: Option<u64>,
    #[command(subcommand)]
    pub command: DebugCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DebugCommand {
    /// Collect logs, settings, metrics and range states from all running nodes, without user data.
    Bundle(Bundle),
    /// Show each range's bounds, replicas, lease, and log and applied positions.
    Ranges,
    /// Show the entries of a range's Raft log.
    RaftLog {
        /// The range ID.
        #[arg(value_name = "RANGE")]
        range: u64,
    },
    /// Show stored versions, intents, transaction records and locks.
    Keys {
        /// The range ID. [default: all ranges]
        #[arg(value_name = "RANGE")]
        range: Option<u64>,
    },
    /// Restart a damaged Raft log from the stored data. Writes that only the log held are lost.
    ResetLog {
        /// Reset even if other nodes replicate this store's ranges, or if the log fails with an I/O
        /// error.
        #[arg(long)]
        force: bool,
    },
    /// Make peers accept an outdated store. Only for a cluster whose nodes were all restored from
    /// snapshots: acknowledged writes can be lost.
    AcceptOutdated,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct Node {
    /// The RPC address of any node in the cluster.
    #[arg(long, global = true, value_name = "ADDR", default_value = "127.0.0.1:26357")]
    pub rpc_addr: String,
    #[command(flatten)]
    pub operator: OperatorArgs,
    #[command(subcommand)]
    pub command: NodeCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// Show the status of all nodes.
    Status,
    #[command(flatten)]
    Credential(CredentialCommand),
    /// Move all replicas off a node, then remove it from the cluster permanently.
    Decommission {
        #[command(flatten)]
        number: NodeNumber,
        /// How long to wait for a new node if no existing node can take the replicas.
        #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_duration)]
        wait: Duration,
    },
    /// Cancel the decommissioning of a node.
    Recommission(NodeNumber),
    /// Prepare a node to be stopped: wait until its ranges can do without it, then move its leases
    /// away. The node takes leases again after a restart.
    Drain {
        #[command(flatten)]
        number: NodeNumber,
        /// Fail if the node is not safe to stop after this long.
        #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_duration)]
        wait: Duration,
        /// Move the clients away first: fail the readiness check, give connection pools this long
        /// to leave, then close the remaining sessions between transactions. Choose a time above
        /// the pools' connection lifetime. It does not count towards --wait.
        #[arg(long, value_name = "TIME", value_parser = parse_duration)]
        client_wait: Option<Duration>,
        /// Move the leases without waiting, for example to stop the whole cluster.
        #[arg(long)]
        force: bool,
    },
    /// Verify the files of all nodes and compare all replicas, now. Repairs what it can, and exits
    /// with status 1 if it finds damage or cannot finish.
    Check {
        /// Give up lost data that has no other replica, once its tables have been dropped.
        #[arg(long)]
        accept_loss: bool,
    },
    /// Show the cluster version, and the nodes that prevent finalizing an upgrade.
    UpgradeStatus,
    /// Activate the newest cluster version once every node runs the new binary. The previous binary
    /// cannot be used afterwards.
    FinalizeUpgrade,
}

#[derive(Clone, Copy, Debug, ClapArgs)]
pub(crate) struct NodeNumber {
    /// The node ID, as shown by `meridian node status`.
    #[arg(value_name = "ID", value_parser = parse_node)]
    pub node: u64,
}

/// The choice that a new cluster makes for its transactions.
#[derive(Clone, Copy, Debug, ClapArgs)]
pub(crate) struct IsolationArgs {
    /// A new cluster's default isolation level: serializable, repeatable-read or read-committed.
    /// Applications written for PostgreSQL expect read-committed. [default: serializable]
    #[arg(long, value_name = "LEVEL", value_parser = parse_isolation)]
    pub default_isolation: Option<&'static str>,
}

/// Returns a level as SQL spells it.
fn parse_isolation(text: &str) -> Result<&'static str, &'static str> {
    let words = text.trim().to_ascii_lowercase().replace(['-', '_'], " ");
    let levels = ["serializable", "repeatable read", "read committed"];
    let level = levels.into_iter().find(|level| *level == words);
    level.ok_or("expected serializable, repeatable-read or read-committed")
}

/// Range settings. Use the same values on all nodes.
#[derive(Clone, Copy, Debug, ClapArgs)]
pub(crate) struct RangeArgs {
    /// Split ranges that grow beyond this size, such as 128MiB or 1GB. [default: 128MiB, but 8GiB
    /// within one database]
    #[arg(long, value_name = "SIZE", value_parser = parse_range_size)]
    pub range_size_max: Option<u64>,
    /// Split ranges that receive more requests per second than this, spread over several keys; 0
    /// disables this. A split helps once different nodes serve the halves, but transactions that
    /// span both need a second commit phase. [default: 2500, but only in a cluster of several nodes
    /// and where requests do not span the split]
    #[arg(long, value_name = "NUMBER")]
    pub range_requests_max: Option<u64>,
    /// How long to keep old row versions, such as 30s, 5m, 4h or 2d. Versions that a running
    /// transaction may read are kept longer.
    #[arg(long, value_name = "TIME", default_value = "4h", value_parser = parse_age)]
    pub gc_age: Duration,
    /// Replicas per range: 1, 3, 5, 7 or 9. A smaller cluster uses the largest odd number that
    /// fits.
    #[arg(long, value_name = "NUMBER", default_value = "3", value_parser = parse_replicas)]
    pub replicas: usize,
    /// Rebuild a node's replicas on other nodes after it has been unreachable for this long.
    #[arg(long, value_name = "TIME", default_value = "5min", value_parser = parse_age)]
    pub dead_after: Duration,
}

impl From<RangeArgs> for node::server::process::RangeOptions {
    fn from(range_options: RangeArgs) -> Self {
        let RangeArgs { range_size_max, range_requests_max, gc_age, replicas, dead_after } =
            range_options;
        let mut all = Self {
            range_bytes_max: range_size_max,
            range_requests_max,
            garbage_age: gc_age,
            ..Self::default()
        };
        all.placement.replicas = replicas;
        all.placement.dead_after = dead_after;
        all
    }
}

/// The resources that all statements on a node share.
#[derive(Debug, ClapArgs)]
pub(crate) struct SqlLimits {
    /// The memory limit for all statements on this node together, such as 512MiB or 2GB.
    /// [default: 1/4 of the memory, at least 1GiB]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub sql_memory: Option<usize>,
    /// The limit for the temporary files in the store, which large sorts, joins and aggregates use.
    #[arg(long, value_name = "SIZE", default_value = "32GiB", value_parser = parse_size)]
    pub sql_temp_storage: usize,
}

/// The resources of the storage engine.
#[derive(Debug, ClapArgs)]
pub(crate) struct EngineArgs {
    /// The cache of decompressed storage blocks. [default: 1/16 of the memory, at least 16MiB]
    #[arg(long, value_name = "SIZE", value_parser = parse_cache_size)]
    block_cache: Option<u64>,
    /// The cache of recently used rows. [default: 1/64 of the memory, at least 4MiB]
    #[arg(long, value_name = "SIZE", value_parser = parse_cache_size)]
    row_cache: Option<u64>,
    /// The number of compaction threads. [default: a quarter of the cores, from 1 to 16]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=64))]
    compaction_threads: Option<u8>,
}

impl EngineArgs {
    /// Combines these flags, the machine's defaults and the range settings.
    pub(crate) fn with_ranges(&self, ranges: RangeArgs) -> node::server::process::RangeOptions {
        let mut engine = node::real::machine::engine_options();
        engine.caches.blocks = self.block_cache.unwrap_or(engine.caches.blocks);
        engine.caches.rows = self.row_cache.unwrap_or(engine.caches.rows);
        engine.compaction_threads =
            self.compaction_threads.map_or(engine.compaction_threads, usize::from);
        node::server::process::RangeOptions { engine, ..ranges.into() }
    }
}

fn parse_cache_size(text: &str) -> Result<u64, String> {
    let bytes = parse_size(text)? as u64;
    match node::real::machine::memory() {
        Some(memory) if bytes > memory => Err(format!("the machine has only {}MiB", memory >> 20)),
        _ => Ok(bytes),
    }
}

/// Audit log settings.
#[derive(Debug, ClapArgs)]
pub(crate) struct AuditArgs {
    /// The file that records logins, DDL and admin commands, or "off". [default: audit.log in the
    /// store; off with --insecure]
    #[arg(long, value_name = "FILE")]
    audit_log: Option<PathBuf>,
}

impl AuditArgs {
    /// Returns the audit log's file, if the log is on.
    pub(crate) fn path(&self, store: &std::path::Path, insecure: bool) -> Option<PathBuf> {
        let path = self.audit_log.clone().or_else(|| (!insecure).then(|| store.join("audit.log")));
        path.filter(|path| path.as_os_str() != "off")
    }
}

#[derive(Debug, ClapArgs)]
pub(crate) struct Demo {
    /// The number of nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=9))]
    pub nodes: u64,
    /// Start nine nodes in the regions us, eu and ap, with realistic delays between the regions.
    #[arg(long, value_name = "NUMBER", value_parser = ["3"], conflicts_with = "nodes")]
    pub regions: Option<String>,
    /// The directory for the stores. [default: a temporary directory, deleted on exit]
    #[arg(long, value_name = "DIR")]
    pub store: Option<PathBuf>,
    /// The address for SQL clients. If the port is in use, a free one is chosen.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:26257")]
    pub sql_addr: String,
    /// The address of the web console. If the port is in use, a free one is chosen. [default:
    /// 127.0.0.1:8080 with an interactive shell, otherwise disabled]
    #[arg(long, value_name = "ADDR")]
    pub http_addr: Option<String>,
    /// Load sample data into the schema "bank".
    #[arg(long)]
    pub sample: bool,
    /// Load the sample data and run transfers in the background.
    #[arg(long)]
    pub workload: bool,
    #[command(flatten)]
    pub isolation: IsolationArgs,
    #[command(flatten)]
    pub range_options: RangeArgs,
    #[command(flatten)]
    pub statements: Statements,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct Start {
    /// The store directory. It is created if it does not exist.
    #[arg(long, value_name = "DIR")]
    pub store: PathBuf,
    /// The address for SQL clients.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:26257")]
    pub sql_addr: String,
    /// The address for other nodes and for the `init` and `node` commands.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:26357")]
    pub rpc_addr: String,
    /// The RPC address that other nodes should use, if it differs from --rpc-addr (for example,
    /// when that is 0.0.0.0).
    #[arg(long, value_name = "ADDR")]
    pub advertise_addr: Option<String>,
    /// The address for the web console, /metrics and the /health checks. [default: disabled]
    #[arg(long, value_name = "ADDR")]
    pub http_addr: Option<String>,
    /// RPC addresses to join. For an existing cluster, list one or more of its nodes. For a new
    /// cluster, list all initial nodes and run `meridian init`. Without this flag, an empty store
    /// starts its own cluster, which other nodes can join.
    #[arg(long, value_name = "ADDR,...", value_delimiter = ',')]
    pub join: Vec<String>,
    /// The node's location, widest tier first, such as region=eu,zone=a. Replicas are spread across
    /// locations, and ALTER TABLE ... CONFIGURE ZONE can refer to them.
    #[arg(long, value_name = "TIER=PLACE,...", default_value = "")]
    pub locality: Locality,
    #[command(flatten)]
    pub launch: LaunchArgs,
    #[command(flatten)]
    pub isolation: IsolationArgs,
    #[command(flatten)]
    pub sql_limits: SqlLimits,
    #[command(flatten)]
    pub engine: EngineArgs,
    #[command(flatten)]
    pub audit: AuditArgs,
    #[command(flatten)]
    pub range_options: RangeArgs,
    #[command(flatten)]
    pub security: SecurityArgs,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct StartSingleNode {
    /// The store directory. It is created if it does not exist.
    #[arg(long, value_name = "DIR", required_unless_present = "in_memory")]
    pub store: Option<PathBuf>,
    /// Start with an empty store in shared memory, and delete it on exit.
    #[arg(long, conflicts_with = "store")]
    pub in_memory: bool,
    /// Open no port, only a Unix socket, which other users cannot reach. Without --socket-dir, the
    /// socket is in the store or in a temporary directory.
    #[arg(long, requires = "insecure", conflicts_with_all = ["sql_addr", "rpc_addr", "http_addr", "rpc_addr_file"])]
    pub no_tcp: bool,
    /// The address for SQL clients.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:26257")]
    pub sql_addr: String,
    /// The address for other nodes and for the `node` command.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:0")]
    pub rpc_addr: String,
    /// The address for the web console, /metrics and the /health checks. [default: disabled]
    #[arg(long, value_name = "ADDR")]
    pub http_addr: Option<String>,
    /// For development and tests: commit without waiting for the disk. A power loss or system crash
    /// can then lose commits or damage the store. Has no effect once another node has joined.
    #[arg(long)]
    pub unsafe_no_fsync: bool,
    #[command(flatten)]
    pub launch: LaunchArgs,
    #[command(flatten)]
    pub isolation: IsolationArgs,
    #[command(flatten)]
    pub sql_limits: SqlLimits,
    #[command(flatten)]
    pub engine: EngineArgs,
    #[command(flatten)]
    pub audit: AuditArgs,
    #[command(flatten)]
    pub range_options: RangeArgs,
    #[command(flatten)]
    pub security: SecurityArgs,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct Init {
    /// The RPC address of any of the waiting nodes.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:26357")]
    pub rpc_addr: String,
    #[command(flatten)]
    pub isolation: IsolationArgs,
    #[command(flatten)]
    pub operator: OperatorArgs,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct Sql {
    /// Open this store without a server, creating it if necessary. If a node runs on it, connect to
    /// that node. ":memory:" opens an empty store that is deleted on exit.
    #[arg(conflicts_with = "url")]
    pub directory: Option<PathBuf>,
    /// The server's connection URL. PGHOST, PGPORT, PGUSER, PGPASSWORD and the other PG* variables
    /// supply what it omits. [default: root on 127.0.0.1:26257, database defaultdb]
    #[arg(long)]
    pub url: Option<String>,
    /// Verify the server with this directory's ca.crt, and log in with its client.ROLE.crt and
    /// client.ROLE.key if they exist. The certs directory of a store has root's.
    #[arg(long, value_name = "DIR")]
    pub certs_dir: Option<PathBuf>,
    /// Fail instead of prompting for a password.
    #[arg(short = 'w', long)]
    pub no_password: bool,
    #[command(flatten)]
    pub statements: Statements,
}

/// Least memory that a node can work with.
const MIN_SIZE: usize = 16 << 20;

/// Smallest allowed range size limit. Every range has the overhead of its own Raft log.
const MIN_RANGE_SIZE: usize = 64 << 10;
/// A shorter age leaves no time to notice the readers that hold back garbage collection.
const MIN_AGE: Duration = Duration::from_secs(2);

/// An amount of memory in bytes.
fn parse_size(text: &str) -> Result<usize, String> {
    parse_bytes(text, MIN_SIZE)
}

/// The size of a range in bytes.
fn parse_range_size(text: &str) -> Result<u64, String> {
    parse_bytes(text, MIN_RANGE_SIZE).map(|bytes| bytes as u64)
}

/// Parses a node ID, with or without the `n` prefix.
fn parse_node(text: &str) -> Result<u64, String> {
    let number = text.strip_prefix('n').unwrap_or(text).parse();
    number
        .ok()
        .filter(|number| *number > 0)
        .ok_or_else(|| "expected a node ID, such as 3 or n3".to_owned())
}

/// Parses a replication factor.
fn parse_replicas(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(number @ (1 | 3 | 5 | 7 | 9)) => Ok(number),
        _ => Err("expected 1, 3, 5, 7 or 9: a range needs a majority of its replicas".to_owned()),
    }
}

/// As in PostgreSQL's settings, units are powers of 1,024: `2GB` equals `2GiB`.
fn parse_bytes(text: &str, min: usize) -> Result<usize, String> {
    let (bytes, rest) = quantity(text, |unit| match unit {
        "b" => Ok(1),
        "k" | "kb" | "kib" => Ok(1 << 10),
        "m" | "mb" | "mib" => Ok(1 << 20),
        "g" | "gb" | "gib" => Ok(1 << 30),
        "t" | "tb" | "tib" => Ok(1 << 40),
        _ => Err("expected one of the units B, kB, MB, GB, TB, KiB, MiB, GiB or TiB".into()),
    })?;
    if !rest.is_empty() {
        return Err(format!("unexpected \"{rest}\" after the unit"));
    }
    let bytes = usize::try_from(bytes).map_err(|_| "too large")?;
    if bytes < min { Err(format!("at least {min} bytes")) } else { Ok(bytes) }
}

/// A duration of at least [`MIN_AGE`].
fn parse_age(text: &str) -> Result<Duration, String> {
    let age = parse_duration(text)?;
    if age < MIN_AGE { Err(format!("at least {} seconds", MIN_AGE.as_secs())) } else { Ok(age) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_units() {
        assert_eq!(parse_size("16MiB"), Ok(16 << 20));
        assert_eq!(parse_size("2 GiB"), Ok(2 << 30));
        for same in ["2GB", "2g", "2048 mb", "2.0GiB", "2147483648B"] {
            assert_eq!(parse_size(same), Ok(2 << 30), "{same}");
        }
        for bad in [
            "",
            "1",
            "MiB",
            "1MiB",
            "-1GiB",
            "99999999999999999999GiB",
            "16 mbit",
            "1GB2",
            "1..5GB",
        ] {
            assert!(parse_size(bad).is_err(), "{bad}");
        }
        assert_eq!(parse_range_size("64KiB"), Ok(64 << 10));
        assert!(parse_range_size("63KiB").is_err());
    }

    #[test]
    fn node_ids_and_odd_replica_counts_are_parsed() {
        assert_eq!((parse_node("n3"), parse_node("12")), (Ok(3), Ok(12)));
        assert!(["0", "n", "", "-1", "nn1"].iter().all(|bad| parse_node(bad).is_err()));
        assert_eq!(parse_replicas("5"), Ok(5));
        assert!(["0", "2", "4", "11", "x"].iter().all(|bad| parse_replicas(bad).is_err()));
    }

    #[test]
    fn times_have_units() {
        for same in ["90min", "90m", "5400s", "1h30m", "1.5h", "5400000ms"] {
            assert_eq!(parse_age(same), Ok(Duration::from_secs(5_400)), "{same}");
        }
        assert_eq!(parse_age("2d"), Ok(Duration::from_secs(48 * 3_600)));
        for bad in ["", "5", "h", "1s", "1 week", "99999999999999999999s", "9999999999999999999d"] {
            assert!(parse_age(bad).is_err(), "{bad}");
        }
    }
}
