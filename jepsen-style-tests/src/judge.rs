//! Maps each workload to its checker.

use std::time::Duration;

use crate::checker::transactions::{self, Model};
use crate::checker::{
    Verdict, bank, linearizable, locks, monotonic, pairs, phantom, queue, sequence, set,
};
use crate::client::Workload;
use crate::generator::{ACCOUNTS, INITIAL_BALANCE};
use crate::history::History;

/// The guarantees to check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Guarantees {
    /// The model for lists and registers. Other workloads need [`Model::LinearizableKeys`].
    pub model: Model,
    /// The time from which nodes are healthy, so locks cannot be lost.
    pub locks_from: Duration,
}

impl Default for Guarantees {
    /// Returns Meridian's guarantees.
    fn default() -> Self {
        Guarantees { model: Model::LinearizableKeys, locks_from: Duration::ZERO }
    }
}

/// Judges the history of a workload.
pub fn judge(workload: Workload, history: &History, promise: &Guarantees) -> Verdict {
    match workload {
        Workload::Register => linearizable::check(history, linearizable::DEFAULT_BUDGET),
        Workload::Bank | Workload::BankDeletes => {
            bank::check(history, ACCOUNTS, ACCOUNTS as i64 * INITIAL_BALANCE)
        }
        Workload::Pairs => pairs::check(history),
        Workload::ListAppend
        | Workload::LongFork
        | Workload::RwRegister
        | Workload::CausalReverse
        | Workload::Sequential
        | Workload::Copy
        | Workload::SchemaChange => transactions::check(history, promise.model),
        Workload::Locks | Workload::AdvisoryLocks => locks::check(history, promise.locks_from),
        Workload::Set => set::check(history),
        Workload::Monotonic => monotonic::check(history),
        Workload::Phantom | Workload::Unique | Workload::ForeignKey => phantom::check(history),
        Workload::Queue => queue::check(history),
        Workload::Sequence => sequence::check(history),
    }
}
