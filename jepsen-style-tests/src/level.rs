//! Isolation levels, their consistency models and the workloads valid at each.

use crate::checker::transactions::Model;
use crate::client::Workload;

/// An isolation level of SQL, with the meaning that PostgreSQL gives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// A snapshot for each statement.
    ReadCommitted,
    /// Snapshot isolation.
    RepeatableRead,
    /// As if transactions ran one after the other.
    Serializable,
}

impl Level {
    /// All levels with their SQL names.
    pub const ALL: [(&'static str, Level); 3] = [
        ("read committed", Level::ReadCommitted),
        ("repeatable read", Level::RepeatableRead),
        ("serializable", Level::Serializable),
    ];

    /// Returns the level's SQL name.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].0
    }

    /// Returns the model that Meridian guarantees at this level.
    pub fn model(self) -> Model {
        match self {
            Level::ReadCommitted => Model::ReadCommitted,
            Level::RepeatableRead => Model::SnapshotIsolation,
            Level::Serializable => Model::LinearizableKeys,
        }
    }

    /// The weakest level at which a workload's history has to be valid.
    pub fn needed_by(workload: Workload) -> Level {
        use Workload::*;
        match workload {
            // Write skew.
            Pairs | Phantom => Level::Serializable,
            // These write values computed from a non-locking read.
            Register | Bank | BankDeletes | Monotonic => Level::RepeatableRead,
            // Judged against the level's model.
            ListAppend | LongFork | RwRegister | CausalReverse | Sequential | Copy
            | SchemaChange => Level::ReadCommitted,
            // Locks and constraints hold at every level.
            Locks | AdvisoryLocks | Set | Unique | ForeignKey | Queue | Sequence => {
                Level::ReadCommitted
            }
        }
    }
}
