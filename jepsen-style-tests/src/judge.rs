//! Which checker judges which workload, and what a database has to have promised for it.

use std::time::Duration;

use crate::checker::transactions::{self, Model};
use crate::checker::{
    Verdict, bank, linearizable, locks, monotonic, pairs, phantom, queue, sequence, set,
};
use crate::client::Workload;
use crate::generator::{ACCOUNTS, INITIAL_BALANCE};
use crate::history::History;

/// What is promised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Promise {
    /// Of transactions over lists and registers. The other workloads need what [`Model::LinearizableKeys`] says.
    pub model: Model,
    /// From when on a lock is certainly kept: the nodes that keep them are well.
    pub locks_from: Duration,
}

impl Default for Promise {
    /// What Meridian promises.
    fn default() -> Self {
        Promise { model: Model::LinearizableKeys, locks_from: Duration::ZERO }
    }
}

/// Judges the history of a workload.
pub fn judge(workload: Workload, history: &History, promise: &Promise) -> Verdict {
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
