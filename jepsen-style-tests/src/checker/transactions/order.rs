//! Process-order and real-time dependencies.

use std::collections::BTreeMap;

use super::graph::{Kinds, PROCESS, REALTIME};
use super::txn::Txns;
use crate::history::Kind;

/// Adds process and real-time edges, omitting transitive ones. An indeterminate transaction has no
/// end time, so it gets no outgoing edge.
pub(super) fn analyze(txns: &Txns, edges: &mut Vec<(usize, usize, Kinds)>) {
    let mut last = BTreeMap::new();
    let mut events: Vec<(u64, usize, bool)> = Vec::new();
    for (number, txn) in txns.txns.iter().enumerate() {
        if txn.outcome == Kind::Fail {
            continue;
        }
        events.push((txn.invoked, number, true));
        if let Some(completed) = txn.completed {
            events.push((completed, number, false));
            let before = last.insert(txn.process, number);
            edges.extend(before.map(|before| (before, number, PROCESS)));
        }
    }
    events.sort_unstable();
    let mut latest: Vec<usize> = Vec::new();
    let mut at_begin: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (_, number, begins) in events {
        if begins {
            edges.extend(latest.iter().map(|before| (*before, number, REALTIME)));
            at_begin.insert(number, latest.clone());
        } else {
            let before = at_begin.remove(&number).unwrap_or_default();
            latest.retain(|other| !before.contains(other));
            latest.push(number);
        }
    }
}
