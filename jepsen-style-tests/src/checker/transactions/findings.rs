//! Collects and describes anomalies.

use std::collections::BTreeMap;

use super::cycles::Cycle;
use super::graph::{PROCESS, REALTIME, RW, RW_REALTIME, WR, WW, WW_REALTIME};
use super::model::Phenomenon;
use super::txn::{Act, Objects, Txns};
use crate::history::Kind;

/// Maximum examples reported per phenomenon. Further ones are only counted.
const MAX_EXAMPLES: usize = 8;

/// Something that some isolation level forbids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Anomaly {
    /// The kind of anomaly.
    pub phenomenon: Phenomenon,
    /// The description.
    pub text: String,
    /// The operations of the transactions involved, called `T1`, `T2` and so on.
    pub txns: Vec<String>,
    /// The index of the invocation of each.
    pub entries: Vec<u64>,
    /// For a cycle, the dependency kind and explanation of each edge.
    pub steps: Vec<(&'static str, String)>,
}

impl std::fmt::Display for Anomaly {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.phenomenon, self.text)?;
        for (number, txn) in (1..).zip(&self.txns) {
            write!(f, "\n  T{number}: {txn}")?;
        }
        for (kind, reason) in &self.steps {
            write!(f, "\n  {kind}: {reason}")?;
        }
        Ok(())
    }
}

/// The anomalies of a history, as they are found.
pub(super) struct Findings<'a> {
    txns: &'a Txns,
    pub(super) anomalies: Vec<Anomaly>,
    /// Occurrences of each phenomenon, including unreported ones.
    pub(super) counts: BTreeMap<Phenomenon, usize>,
}

impl<'a> Findings<'a> {
    pub(super) fn new(txns: &'a Txns) -> Self {
        Findings { txns, anomalies: Vec::new(), counts: BTreeMap::new() }
    }

    /// Counts an occurrence and returns true if it should be reported.
    fn is_reported(&mut self, phenomenon: Phenomenon) -> bool {
        let count = self.counts.entry(phenomenon).or_default();
        *count += 1;
        *count <= MAX_EXAMPLES
    }

    /// Records an anomaly of `txns`, which `text` calls `T1`, `T2` and so on.
    pub(super) fn add(
        &mut self,
        phenomenon: Phenomenon,
        txns: &[usize],
        text: impl FnOnce() -> String,
    ) {
        if self.is_reported(phenomenon) {
            self.push(phenomenon, txns, text(), Vec::new());
        }
    }

    /// Records a cycle. `why` explains a data dependency, with the second transaction as subject.
    pub(super) fn add_cycle(
        &mut self,
        phenomenon: Phenomenon,
        cycle: &Cycle,
        why: impl Fn(usize, usize, u8) -> Option<String>,
    ) {
        if !self.is_reported(phenomenon) {
            return;
        }
        let count = cycle.txns.len();
        let steps = cycle.steps.iter().enumerate().map(|(at, kind)| {
            let (from, to) = (cycle.txns[at], cycle.txns[(at + 1) % count]);
            let (first, second) = (at + 1, (at + 1) % count + 1);
            match *kind {
                PROCESS => {
                    ("process", format!("T{second} came after T{first} in the same process"))
                }
                REALTIME => ("realtime", format!("T{second} began after the end of T{first}")),
                kind => {
                    let why = why(from, to, kind).unwrap_or_else(|| "depends on".into());
                    let name = match kind {
                        WW | WW_REALTIME => "ww",
                        WR => "wr",
                        RW | RW_REALTIME => "rw",
                        _ => "?",
                    };
                    (name, format!("T{second} {why} T{first}"))
                }
            }
        });
        let steps = steps.collect();
        let order: Vec<String> = (1..=count).map(|number| format!("T{number}")).collect();
        let text = format!("{} before T1", order.join(" before "));
        self.push(phenomenon, &cycle.txns, text, steps);
    }

    fn push(
        &mut self,
        phenomenon: Phenomenon,
        txns: &[usize],
        text: String,
        steps: Vec<(&'static str, String)>,
    ) {
        let entries = txns.iter().map(|txn| self.txns.txns[*txn].invoked).collect();
        let txns = txns.iter().map(|txn| self.describe(*txn)).collect();
        self.anomalies.push(Anomaly { phenomenon, text, txns, entries, steps });
    }

    /// Describes a transaction in one line.
    fn describe(&self, txn: usize) -> String {
        let txn = &self.txns.txns[txn];
        let lists = self.txns.objects == Objects::Lists;
        let accesses = txn.accesses.iter().map(|access| {
            let key = &self.txns.keys[access.key];
            match &access.act {
                Act::Write(value) if lists => format!("append {value} to {key}"),
                Act::Write(value) => format!("set {key} to {value}"),
                Act::Read(None) => format!("read {key}"),
                Act::Read(Some(list)) if lists => format!("read {key}: {}", show(list)),
                Act::Read(Some(value)) => match value.first() {
                    Some(value) => format!("read {key}: {value}"),
                    None => format!("read {key}: nothing"),
                },
            }
        });
        let accesses: Vec<String> = accesses.collect();
        let end = match (txn.outcome, txn.completed) {
            (Kind::Ok, Some(completed)) => completed.to_string(),
            (Kind::Fail, _) => "failed".into(),
            _ => "unknown".into(),
        };
        format!("[{}..{end}] {}: {}", txn.invoked, txn.process, accesses.join(", "))
    }
}

/// A list, or its end if it is long.
pub(super) fn show(list: &[i64]) -> String {
    let shown = &list[list.len().saturating_sub(8)..];
    let dots = if shown.len() < list.len() { "… " } else { "" };
    let items: Vec<String> = shown.iter().map(i64::to_string).collect();
    format!("[{dots}{}]", items.join(" "))
}
