//! The flags of `migrate`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};

use super::parse_duration;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("action")))]
pub(crate) struct Migrate {
    /// The connection URL of the PostgreSQL database.
    #[arg(long, value_name = "URL")]
    pub from: String,
    /// The connection URL of an empty Meridian database, as a superuser.
    #[arg(long, value_name = "URL")]
    pub to: String,
    /// List what would be refused or would behave differently, and change nothing.
    #[arg(long, group = "action")]
    pub check: bool,
    /// Exit once the copy is verified, instead of following changes until the cutover.
    #[arg(long, group = "action")]
    pub exit_when_ready: bool,
    /// Stop the source's writes for good as soon as the copy is verified. Exits with 0 once
    /// applications may use Meridian.
    #[arg(long, group = "action")]
    pub cutover: bool,
    /// Show the phase, the tables and the WAL that the source retains.
    #[arg(long, group = "action")]
    pub status: bool,
    /// Undo a migration that has not cut over: restore the source, and drop the copy.
    #[arg(long, group = "action")]
    pub abandon: bool,
    /// After a cutover, stop Meridian's writes and reopen the source with all of them.
    #[arg(long, group = "action")]
    pub switch_back: bool,
    /// After a cutover, end the fallback and remove the migration's state.
    #[arg(long, group = "action")]
    pub finish: bool,
    /// At the cutover, subscribe the source to Meridian, so that --switch-back loses nothing.
    #[arg(long)]
    pub fallback: bool,
    /// How the source reaches Meridian, as in "host=db1 sslrootcert=/etc/ca.crt". [default: the
    /// hosts, ports and TLS settings of --to]
    #[arg(long, value_name = "PARAMETERS")]
    pub fallback_connection: Option<String>,
    /// Give up a cutover, and let the source write again, if it takes longer than this.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_duration)]
    pub max_pause: Duration,
    /// The pg_dump program. It must be at least as new as the source.
    #[arg(long, value_name = "FILE", default_value = "pg_dump")]
    pub pg_dump: PathBuf,
    /// Fail instead of prompting for a password.
    #[arg(short = 'w', long)]
    pub no_password: bool,
}
