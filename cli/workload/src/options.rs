//! The options of `meridian workload`.

use clap::{Args, Subcommand, ValueEnum, value_parser};

/// What the production checklist recommends for an application's role.
const WEB_SETTINGS: &str = "SET statement_timeout = '30s'; \
    SET idle_in_transaction_session_timeout = '60s'; \
    SET default_transaction_isolation = 'read committed';";

/// The arguments of `meridian workload`.
#[derive(Debug, Args)]
pub struct Workload {
    #[command(subcommand)]
    pub(crate) action: Action,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// Create and load a workload's tables, in the schema workload_NAME.
    Init(Init),
    /// Run a loaded workload and report its throughput and latency.
    Run(Run),
    /// Start clusters of several sizes on this machine, and report how their capacity grows.
    Scale(Scale),
    /// Consume and discard a replication slot's changes, and report their rate and lag.
    Stream(Stream),
}

#[derive(Debug, Args)]
pub(crate) struct Stream {
    /// The server's connection URL. Defaults as for `meridian sql`.
    #[arg(long, value_name = "URL")]
    pub url: Option<String>,
    /// A slot of the plugin pgoutput. The command advances it.
    #[arg(long, value_name = "NAME")]
    pub slot: String,
    /// The publication.
    #[arg(long, value_name = "NAME")]
    pub publication: String,
    /// Follow for this many seconds, and then until all commits up to that moment have arrived.
    #[arg(long, default_value_t = 0)]
    pub seconds: u32,
    /// Print the report as JSON.
    #[arg(long)]
    pub json: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum ScaleWorkload {
    PointRead,
    Update,
    Tpcb,
    SerialInsert,
    Backup,
    IndexBuild,
}

#[derive(Debug, Args)]
pub(crate) struct Scale {
    /// The cluster sizes. Capacity is relative to the first.
    #[arg(long, default_value = "1,3,6,12", value_delimiter = ',', value_parser = value_parser!(u32).range(1..=24))]
    pub sizes: Vec<u32>,
    /// The workloads.
    #[arg(long, default_value = "point-read,update,tpcb,serial-insert", value_delimiter = ',')]
    pub workloads: Vec<ScaleWorkload>,
    /// The accounts for each node, in units of 100,000.
    #[arg(long, default_value_t = 0.1, value_parser = scale)]
    pub scale: f64,
    /// Split each table into this many ranges.
    #[arg(long, default_value_t = 24, value_parser = value_parser!(u64).range(1..=1_000))]
    pub split: u64,
    /// Statements per second that each node's clients send. A TPC-B transaction has seven. Give one
    /// rate for all workloads, or one for each.
    #[arg(long, default_value = "100", value_delimiter = ',', value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub rate: Vec<u32>,
    /// Seconds of load before each measurement, in which leases and replicas can move.
    #[arg(long, default_value_t = 60)]
    pub warm_up: u32,
    /// Seconds of each measurement.
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u32).range(1..))]
    pub seconds: u32,
    /// Use two loopback ports for each node, from this one on. [default: free ports]
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..=65_000))]
    pub ports_from: Option<u16>,
    /// Print the report as JSON.
    #[arg(long)]
    pub json: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum Kind {
    /// Point reads and upserts; 100,000 rows at scale 1.
    Kv,
    /// The YCSB core mixes; 100,000 rows of 1 kB at scale 1.
    Ycsb,
    /// Transactions derived from TPC-C; one warehouse at scale 1.
    Tpcc,
    /// The 22 queries derived from TPC-H; about 1 GB at scale 1.
    Tpch,
    /// Queries as ORMs write them; 100,000 orders at scale 1.
    Orm,
    /// Sorts, groups and joins of a whole table; a million rows at scale 1.
    Large,
    /// One kind of short statement or transaction; 100,000 accounts at scale 1.
    Oltp,
    /// Index ends, subqueries and joins; 20,000 rows per table at scale 1.
    Shapes,
    /// Loads, index builds, updates and deletes; a million rows at scale 1.
    Bulk,
    /// Searches through inverted indexes; 100,000 documents at scale 1.
    Search,
    /// Nearest-neighbour searches; 100,000 vectors at scale 1.
    Vector,
    /// Catalog queries and DDL; 10,000 tables at scale 1.
    Catalog,
    /// A web application's requests; 100,000 posts at scale 1.
    Web,
    /// Prepared statements with optional filters, partitions and triggers; 200,000 posts at scale 1.
    Patterns,
    /// A help desk's requests for 100 tenants; 10,000 tickets at scale 1.
    Tenants,
}

impl Kind {
    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(crate) fn schema(self) -> String {
        format!("workload_{}", self.name())
    }
}

#[derive(Debug, Args)]
pub(crate) struct Target {
    /// The workload.
    pub workload: Kind,
    /// The server's connection URL. Defaults as for `meridian sql`.
    #[arg(long, value_name = "URL")]
    pub url: Option<String>,
    /// A second server, which receives the same work in alternation.
    #[arg(long, value_name = "URL")]
    pub compare: Option<String>,
    /// Another node of the first server. Clients are spread over all nodes. Repeatable.
    #[arg(long, value_name = "URL")]
    pub gateway: Vec<String>,
    /// Another node of the second server. Repeatable.
    #[arg(long, value_name = "URL", requires = "compare")]
    pub compare_gateway: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Init {
    #[command(flatten)]
    pub target: Target,
    /// The size of the data, from 0.01 to 1000.
    #[arg(long, default_value_t = 1.0, value_parser = scale)]
    pub scale: f64,
    /// Drop the workload's schema first.
    #[arg(long)]
    pub drop: bool,
    /// On Meridian, split each table of at least 1,000 rows into this many ranges.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u64).range(1..=100_000))]
    pub split: u64,
}

#[derive(Debug, Args)]
pub(crate) struct Run {
    #[command(flatten)]
    pub target: Target,
    /// Concurrent connections (kv, ycsb, tpcc, oltp, vector, web, tenants).
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u32).range(1..=10_000))]
    pub clients: u32,
    /// Seconds of load on each server (kv, ycsb, tpcc, oltp, vector, web, tenants).
    #[arg(long, default_value_t = 30, value_parser = value_parser!(u32).range(1..))]
    pub seconds: u32,
    /// Start this many operations a second over all clients (kv, ycsb, tpcc, oltp, vector, web, tenants).
    /// [default: no pauses]
    #[arg(long, value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub rate: Option<u32>,
    /// Percentage of operations that read (kv).
    #[arg(long, default_value_t = 95, value_parser = value_parser!(u32).range(..=100))]
    pub read_percent: u32,
    /// The mix of operations (ycsb).
    #[arg(long, default_value = "a")]
    pub mix: Mix,
    /// The statement or transaction (oltp).
    #[arg(long, default_value = "point-read")]
    pub operation: Operation,
    /// Send only this request (web). [default: all, equally often]
    #[arg(long)]
    pub request: Option<Request>,
    /// Send only this request (tenants). [default: both, equally often]
    #[arg(long)]
    pub action: Option<TicketAction>,
    /// What the requests use besides the plain schema (tenants).
    #[arg(long, default_value = "plain")]
    pub variant: Variant,
    /// Update this percentage of the accounts each second, in the background (oltp).
    #[arg(long, value_name = "PERCENT", value_parser = percent)]
    pub churn: Option<f64>,
    /// Repeat this in the background on the first server only (kv, ycsb, tpcc, oltp, vector, web, tenants).
    #[arg(long, value_name = "SQL")]
    pub beside: Option<String>,
    /// Connections that repeat the statement of --beside.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..=10_000))]
    pub beside_clients: u32,
    /// Runs of each query after its first (query suites).
    /// [default: 20 for orm, catalog and patterns, 49 for search, 0 for bulk, otherwise 3]
    #[arg(long, value_parser = value_parser!(u32).range(..=1_000_000))]
    pub repeat: Option<u32>,
    /// Run only these queries (query suites).
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub queries: Vec<String>,
    /// Cancel statements that run longer than this. [default: 30 for web and tenants, otherwise none]
    #[arg(long, value_name = "SECONDS")]
    statement_timeout: Option<u16>,
    /// The isolation level. [default: read-committed for web and tenants, otherwise each server's own]
    #[arg(long, value_parser = ["read-committed", "repeatable-read", "serializable"])]
    isolation: Option<String>,
    /// The seed for random parameters.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Print the report as JSON.
    #[arg(long)]
    pub json: bool,
}

impl Run {
    /// Returns the SET statements that each connection runs first.
    pub(crate) fn settings(&self) -> String {
        let timeout = self.statement_timeout.map(|n| format!("SET statement_timeout = '{n}s';"));
        let isolation = self.isolation.as_ref().map(|level| {
            format!("SET default_transaction_isolation = '{}';", level.replace('-', " "))
        });
        let is_application = matches!(self.target.workload, Kind::Web | Kind::Tenants);
        let defaults = is_application.then(|| WEB_SETTINGS.to_owned());
        defaults.into_iter().chain(timeout).chain(isolation).collect()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum Mix {
    /// 50% reads, 50% updates.
    A,
    /// 95% reads, 5% updates.
    B,
    /// Only reads.
    C,
    /// 95% reads of recent rows, 5% inserts.
    D,
    /// 95% short scans, 5% inserts.
    E,
    /// 50% reads, 50% read-modify-write transactions.
    F,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum Operation {
    /// SELECT 1.
    Constant,
    /// One row by its primary key.
    PointRead,
    /// 100 consecutive rows.
    Range,
    /// A page of 20 rows through a secondary index.
    Keyset,
    /// A join of three tables by key.
    Join,
    /// An update of one row.
    Update,
    /// A transaction like TPC-B's.
    Tpcb,
    /// A PL/pgSQL loop of 1,000 turns.
    Loop,
    /// A PL/pgSQL function of three statements.
    Function,
    /// A transaction like sysbench's oltp_read_only.
    ReadOnly,
    /// A transaction like sysbench's oltp_read_write.
    ReadWrite,
    /// An aggregate over a whole table.
    Scan,
    /// A sort of a whole table.
    Sort,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum Request {
    /// One row by its primary key.
    Read,
    /// One row by a unique index, with a computed key.
    Lookup,
    /// Ten rows with two joins.
    Page,
    /// Ten rows with JSON from two levels of subqueries.
    Nested,
    /// An update of one row.
    Update,
    /// An insert with an identity key, a random UUID, three indexes and a foreign key.
    Insert,
    /// A block of a read, two inserts and an update.
    Block,
    /// Add a job, and take the oldest with SKIP LOCKED.
    Queue,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum TicketAction {
    /// Four reads: a user, a ticket, its comments and their authors.
    Show,
    /// A block that inserts a comment and updates its ticket.
    Reply,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum Variant {
    /// Serial keys, and the tenant in every table.
    Plain,
    /// Row security selects the tenant, by current_setting.
    Policy,
    /// The comments reach their tenant only by foreign keys.
    Through,
    /// The comments' key is a random UUID.
    Uuid,
    /// Both requests use a small table that all tenants share.
    Reference,
}

fn percent(text: &str) -> Result<f64, &'static str> {
    let percent = text.parse().ok().filter(|percent| (0.001..=100.0).contains(percent));
    percent.ok_or("expected a number from 0.001 to 100")
}

fn scale(text: &str) -> Result<f64, &'static str> {
    let scale = text.parse().ok().filter(|scale| (0.01..=1000.0).contains(scale));
    scale.ok_or("expected a number from 0.01 to 1000")
}

/// Returns the size at `scale` of a table that has `rows` at scale 1.
pub(crate) fn scaled(rows: u64, scale: f64) -> u64 {
    ((rows as f64 * scale).round() as u64).max(1)
}
