//! Maps each workload to its checker.

use std::time::Duration;

use crate::checker::linearizable::Stuck;
use crate::checker::transactions::{self, Analysis, Model};
use crate::checker::{
    Verdict, Violation, bank, linearizable, locks, monotonic, pairs, phantom, queue, sequence, set,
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

/// What a checker has found.
pub enum Judgement {
    /// The verdict on registers, and where each stops being linearizable.
    Registers(Verdict, Vec<Stuck>),
    /// The anomalies under all models, or why the history has no transactions.
    Transactions(Result<Analysis, String>),
    /// The verdict by a workload's own rules.
    Rules(Verdict<Violation>),
}

impl Judgement {
    /// Runs the checker of a workload.
    pub fn of(workload: Workload, history: &History, promise: &Guarantees) -> Judgement {
        Judgement::Rules(match workload {
            Workload::Register => {
                let (verdict, stuck) = linearizable::analyse(history, linearizable::DEFAULT_BUDGET);
                return Judgement::Registers(verdict, stuck);
            }
            Workload::ListAppend
            | Workload::LongFork
            | Workload::RwRegister
            | Workload::CausalReverse
            | Workload::Sequential
            | Workload::Copy
            | Workload::SchemaChange => {
                return Judgement::Transactions(transactions::analyse(history));
            }
            Workload::Bank | Workload::BankDeletes => {
                bank::check(history, ACCOUNTS, ACCOUNTS as i64 * INITIAL_BALANCE)
            }
            Workload::Pairs => pairs::check(history),
            Workload::Locks | Workload::AdvisoryLocks => locks::check(history, promise.locks_from),
            Workload::Set => set::check(history),
            Workload::Monotonic => monotonic::check(history),
            Workload::Phantom | Workload::Unique | Workload::ForeignKey => phantom::check(history),
            Workload::Queue => queue::check(history),
            Workload::Sequence => sequence::check(history),
        })
    }

    /// Returns the verdict. The model applies to transactions.
    pub fn verdict(&self, model: Model) -> Verdict {
        match self {
            Judgement::Registers(verdict, _) => verdict.clone(),
            Judgement::Transactions(Ok(analysis)) => analysis.verdict(model),
            Judgement::Transactions(Err(why)) => Verdict::Unknown(why.clone()),
            Judgement::Rules(verdict) => verdict.texts(),
        }
    }
}

/// Judges the history of a workload.
pub fn judge(workload: Workload, history: &History, promise: &Guarantees) -> Verdict {
    Judgement::of(workload, history, promise).verdict(promise.model)
}
