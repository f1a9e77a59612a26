//! The arguments of `meridian backup`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::Secret;

#[derive(Debug, Subcommand)]
pub(crate) enum Backup {
    /// Back up the cluster, or some databases or tables.
    Create {
        #[command(flatten)]
        destination: Destination,
        #[command(flatten)]
        transfer: Transfer,
        /// Store only the changes since the last backup, which allows a restore to any time between
        /// the two. Takes a full backup if there is none to build on.
        #[arg(long)]
        incremental: bool,
        /// Take a full backup instead if the last full one is older than this, such as 7d.
        #[arg(long, value_name = "INTERVAL", requires = "incremental")]
        full_after: Option<String>,
        /// Hold back garbage collection for this long, so that the next backup can be incremental.
        #[arg(long, value_name = "INTERVAL")]
        protect_for: Option<String>,
        /// Afterwards, keep only this many full backups of these objects, with their increments.
        #[arg(long, value_name = "NUMBER")]
        keep: Option<String>,
    },
    /// Restore everything in a backup, or some databases or tables. Never overwrites data.
    Restore {
        #[command(flatten)]
        destination: Destination,
        #[command(flatten)]
        transfer: Transfer,
        /// The backup to restore. [default: the newest]
        #[arg(long, value_name = "ID")]
        backup_id: Option<String>,
        /// Restore one database under this name.
        #[arg(long, value_name = "NAME")]
        new_db_name: Option<String>,
        /// Restore one table under this name.
        #[arg(long, value_name = "NAME")]
        new_table_name: Option<String>,
        /// Restore tables into this database.
        #[arg(long, value_name = "NAME")]
        into_db: Option<String>,
        /// Drop foreign keys to tables that are not restored.
        #[arg(long)]
        skip_missing_foreign_keys: bool,
        /// Start the restored schedules and row-level TTL, which are otherwise paused.
        #[arg(long)]
        resume_schedules: bool,
        /// Restore a cluster without its cluster settings.
        #[arg(long)]
        skip_cluster_settings: bool,
        /// Restore databases without their regions and survival goals.
        #[arg(long)]
        remove_regions: bool,
    },
    /// List the backups in a destination.
    List {
        #[command(flatten)]
        destination: Destination,
    },
    /// Read every file and compare it with its checksum.
    Verify {
        #[command(flatten)]
        destination: Destination,
        /// Check only this backup and those that it builds on.
        #[arg(long, value_name = "ID")]
        backup_id: Option<String>,
        /// Also decrypt the files, with the passphrase in the first line of this file.
        #[arg(long, value_name = "FILE")]
        passphrase_file: Option<PathBuf>,
    },
    /// Delete old full backups with their increments. The newest is always kept.
    Expire {
        #[command(flatten)]
        destination: Destination,
        /// Keep this many full backups of the same objects.
        #[arg(long, value_name = "NUMBER", required_unless_present = "older_than")]
        keep: Option<String>,
        /// Delete only those whose last increment is older than this, such as 30d.
        #[arg(long, value_name = "INTERVAL")]
        older_than: Option<String>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Destination {
    /// A directory on the server, or `s3://BUCKET/PREFIX`. A relative path starts in the current
    /// directory and needs a server on this machine. For a bucket, AWS_ACCESS_KEY_ID,
    /// AWS_SECRET_ACCESS_KEY, AWS_SESSION_TOKEN, AWS_REGION and AWS_ENDPOINT come from the URL's
    /// parameters or from the environment.
    #[arg(value_name = "DESTINATION")]
    pub location: Secret,
    /// The server's connection URL, as for `meridian sql`. The role must be a superuser.
    #[arg(long)]
    pub url: Option<String>,
    /// Fail instead of prompting for a password.
    #[arg(short = 'w', long)]
    pub no_password: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Transfer {
    /// Only this database. May be repeated.
    #[arg(long, value_name = "NAME", conflicts_with = "table")]
    pub database: Vec<String>,
    /// Only this table, written as in SQL, such as shop.public.orders. May be repeated.
    #[arg(long, value_name = "NAME")]
    pub table: Vec<String>,
    /// Use the data as of this time, such as '2026-03-01 12:00:00+00' or -10m.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub as_of: Option<String>,
    /// Encrypt or decrypt with the passphrase in the first line of this file.
    #[arg(long, value_name = "FILE")]
    pub passphrase_file: Option<PathBuf>,
    /// Print the job's ID instead of waiting for it.
    #[arg(long)]
    pub detached: bool,
}
