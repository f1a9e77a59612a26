//! Checks transactions by their dependencies.
//!
//! A history over lists or registers (see [`txn`]) shows which transactions read or overwrote which
//! writes. Each dependency orders two transactions, and contradictions form a cycle. Its edge kinds
//! determine the anomaly and the isolation levels that forbid it. The method is Elle's (Kingsbury
//! and Alvaro); the names are Adya's.
//!
//! ```text
//!  history ─▶ txn ─▶ lists, registers, order ─▶ graph ─▶ cycles ─┬▶ findings ─▶ model: verdict
//!                       └─ non-cycle anomalies ──────────────────┘
//! ```
//!
//! - TRANSACTIONS-1. No false positives: every dependency follows from client responses alone.
//! - TRANSACTIONS-2. Failed transactions are not ordered. Indeterminate ones are, but have no end
//!   time.
//! - TRANSACTIONS-3. Validity does not depend on the budget, which only limits shortening and
//!   classifying cycles.
//! - TRANSACTIONS-4. Real time applies if the model requires it, and to single keys
//!   ([`Phenomenon::StaleKey`]).
//!
//! A valid verdict covers observed data only. It excludes predicates (phantoms have their own
//! workload), unread writes and their order.

mod cycles;
mod findings;
mod graph;
mod lists;
mod model;
mod order;
mod registers;
#[cfg(test)]
mod tests;
mod txn;

use std::collections::BTreeMap;

pub use findings::Anomaly;
pub use model::{Model, Order, Phenomenon, Shape};

use super::Verdict;
use crate::history::{History, Kind};
use findings::Findings;
use graph::Graph;
use lists::Lists;
use txn::{Objects, Txns};

/// Everything that a history shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Analysis {
    /// Example anomalies under any model.
    pub anomalies: Vec<Anomaly>,
    /// How often each was found.
    pub counts: BTreeMap<Phenomenon, usize>,
    /// Transactions that certainly took effect.
    pub committed: usize,
}

impl Analysis {
    /// Returns true if `model` allows the history.
    pub fn allows(&self, model: Model) -> bool {
        !self.counts.keys().any(|phenomenon| model.forbids(*phenomenon))
    }

    /// Returns the verdict under `model`. Validity requires at least one committed transaction.
    pub fn verdict(&self, model: Model) -> Verdict {
        let forbidden = self.anomalies.iter().filter(|anomaly| model.forbids(anomaly.phenomenon));
        match Verdict::of(forbidden.map(Anomaly::to_string).collect()) {
            Verdict::Valid if self.committed == 0 => {
                Verdict::Unknown("nothing was committed".into())
            }
            verdict => verdict,
        }
    }
}

/// Analyses a list or register history for all models at once. Fails on any other history.
pub fn analyse(history: &History) -> Result<Analysis, String> {
    let txns = Txns::of(history)?;
    let mut findings = Findings::new(&txns);
    let mut edges = Vec::new();
    order::analyze(&txns, &mut edges);
    let lists = match txns.objects {
        Objects::Lists => Some(Lists::analyze(&txns, &mut findings, &mut edges)),
        Objects::Registers => {
            registers::analyze(&txns, &mut findings, &mut edges);
            None
        }
    };
    for (shape, order, cycle) in cycles::find(&Graph::new(txns.txns.len(), edges)) {
        findings.add_cycle(
            Phenomenon::Cycle(shape, order),
            &cycle,
            |from, to, kind| match &lists {
                Some(lists) => lists.why(&txns, from, to, kind),
                None => registers::why(&txns, from, to, kind),
            },
        );
    }
    let committed = txns.txns.iter().filter(|txn| txn.outcome == Kind::Ok).count();
    let Findings { mut anomalies, counts, .. } = findings;
    anomalies.sort_by_key(|anomaly| anomaly.phenomenon);
    Ok(Analysis { anomalies, counts, committed })
}

/// Judges a history of transactions by one model.
pub fn check(history: &History, model: Model) -> Verdict {
    analyse(history).map_or_else(Verdict::Unknown, |analysis| analysis.verdict(model))
}
