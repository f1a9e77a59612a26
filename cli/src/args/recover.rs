//! The arguments of `meridian recover`.

use std::path::PathBuf;

#[derive(Debug, clap::Args)]
pub(crate) struct Recover {
    /// All surviving stores, or a directory that holds them. They are only read.
    #[arg(required = true, value_name = "STORE")]
    pub stores: Vec<PathBuf>,
    /// The store to create. Its file system needs room for it and for a copy of each survivor.
    #[arg(long, value_name = "DIR")]
    pub to: PathBuf,
    /// Print the plan and stop.
    #[arg(long)]
    pub dry_run: bool,
    /// Continue if some table data has no surviving replica.
    #[arg(long)]
    pub allow_missing_data: bool,
    /// Assume that transactions of unknown outcome did not commit, instead of recovering to a time
    /// before their first write.
    #[arg(long)]
    pub abort_open_transactions: bool,
    /// Keep all surviving data instead of a consistent state. The last transactions may be
    /// incomplete, and so may data around a destroyed block.
    #[arg(long)]
    pub best_effort: bool,
    /// The number of values that each sequence skips, because lost commits may have used them.
    #[arg(long, value_name = "NUMBER", default_value_t = 1_000)]
    pub sequence_gap: u64,
}
