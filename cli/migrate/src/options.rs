//! The flags of `migrate`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, value_parser};
use cli_client::units::parse_duration;

/// The arguments of `meridian migrate`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("action")))]
pub struct Migrate {
    /// The connection URL of the PostgreSQL database.
    #[arg(long, value_name = "URL")]
    pub(crate) from: String,
    /// The connection URL of an empty Meridian database, as a superuser.
    #[arg(long, value_name = "URL")]
    pub(crate) to: String,
    /// List what would be refused or would behave differently, and change nothing.
    #[arg(long, group = "action")]
    pub(crate) check: bool,
    /// Make --check skip its trial of all rows, which takes about as long as copying them.
    #[arg(long, requires = "check")]
    pub(crate) skip_rows: bool,
    /// Make the check also refuse what may fail later, such as a call of a missing function.
    #[arg(long)]
    pub(crate) strict: bool,
    /// Leave out a schema. In this and other patterns, * stands for any text. Can be repeated.
    #[arg(long, value_name = "PATTERN")]
    pub(crate) exclude_schema: Vec<String>,
    /// Leave out a table, view or sequence, as NAME or SCHEMA.NAME. Can be repeated.
    #[arg(long, value_name = "PATTERN")]
    pub(crate) exclude_table: Vec<String>,
    /// Leave out an extension, and the privileges on its objects. Can be repeated.
    #[arg(long, value_name = "PATTERN")]
    pub(crate) exclude_extension: Vec<String>,
    /// Distribute the target by this tenant column, before the rows are copied.
    #[arg(long, value_name = "COLUMN")]
    pub(crate) distribute_by: Option<String>,
    /// Copy a table again before resuming. Can be repeated.
    #[arg(
        long,
        value_name = "PATTERN",
        conflicts_with_all = ["check", "status", "abandon", "switch_back", "finish"]
    )]
    pub(crate) recopy: Vec<String>,
    /// How many sessions of the target write chunks of the copy at once.
    #[arg(long, value_name = "NUMBER", default_value = "4", value_parser = value_parser!(u8).range(1..=64))]
    pub(crate) jobs: u8,
    /// The most rows that the copy commits at once. A table that fits in one chunk loads fastest.
    #[arg(long, value_name = "NUMBER", default_value = "2000000", value_parser = value_parser!(u64).range(1..))]
    pub(crate) chunk_rows: u64,
    /// Exit once the copy is verified, instead of following changes until the cutover.
    #[arg(long, group = "action")]
    pub(crate) exit_when_ready: bool,
    /// Stop the source's writes for good as soon as the copy is verified. Exits with 0 once
    /// applications may use Meridian.
    #[arg(long, group = "action")]
    pub(crate) cutover: bool,
    /// Show the phase, the tables and the WAL that the source retains.
    #[arg(long, group = "action")]
    pub(crate) status: bool,
    /// Undo a migration that has not cut over: restore the source, and drop the copy.
    #[arg(long, group = "action")]
    pub(crate) abandon: bool,
    /// After a cutover, stop Meridian's writes and reopen the source with all of them.
    #[arg(long, group = "action")]
    pub(crate) switch_back: bool,
    /// After a cutover, end the fallback and remove the migration's state.
    #[arg(long, group = "action")]
    pub(crate) finish: bool,
    /// At the cutover, subscribe the source to Meridian, so that --switch-back loses nothing.
    #[arg(long)]
    pub(crate) fallback: bool,
    /// How the source reaches Meridian, as in "host=db1 sslrootcert=/etc/ca.crt". [default: the
    /// hosts, ports and TLS settings of --to]
    #[arg(long, value_name = "PARAMETERS")]
    pub(crate) fallback_connection: Option<String>,
    /// Give up a cutover, and let the source write again, if it takes longer than this.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_duration)]
    pub(crate) max_pause: Duration,
    /// The pg_dump program. It must be at least as new as the source.
    #[arg(long, value_name = "FILE", default_value = "pg_dump")]
    pub(crate) pg_dump: PathBuf,
    /// Fail instead of prompting for a password.
    #[arg(short = 'w', long)]
    pub(crate) no_password: bool,
}
