//! Infers dependencies from registers, which reveal less than lists. One version precedes another
//! only if it is the initial version, if a transaction read it before writing the other, or (under
//! real-time order) if its transaction ended before the other's began.

use std::collections::BTreeMap;

use super::findings::Findings;
use super::graph::{Kinds, RW, RW_REALTIME, WR, WW, WW_REALTIME};
use super::model::Phenomenon;
use super::txn::{Act, ParsedTxn, Txns};
use crate::history::Kind;

/// Maximum writers per key, in invocation order, that are ordered after the initial version.
const MAX_FIRST: usize = 256;

/// A register's value, initially `None`.
type Version = Option<i64>;

/// A transaction's externally visible access to a key.
#[derive(Clone, Copy)]
struct Touch {
    txn: usize,
    /// The version read, or else the version written.
    first: Version,
    /// The final version.
    last: Version,
}

/// Reports non-cycle anomalies and collects dependency edges.
pub(super) fn analyze(
    txns: &Txns,
    findings: &mut Findings,
    edges: &mut Vec<(usize, usize, Kinds)>,
) {
    let mut readers: BTreeMap<(usize, Version), Vec<usize>> = BTreeMap::new();
    // Versions that follow on others.
    let mut follows: Vec<(usize, Version, i64, Kinds)> = Vec::new();
    let mut touches: Vec<Vec<Touch>> = vec![Vec::new(); txns.keys.len()];
    for (number, txn) in txns.txns.iter().enumerate() {
        for key in txn.keys() {
            let written = txn.writes_of(key).next_back();
            let found = accesses(txns, number, key, findings).filter(|(_, external)| *external);
            if let Some((first, _)) = found {
                readers.entry((key, first)).or_default().push(number);
                follows.extend(written.map(|value| (key, first, value, WW | RW)));
            }
            let first = found.map(|(first, _)| first).or(written.map(Some));
            if let Some(first) = first.filter(|_| txn.outcome != Kind::Fail) {
                touches[key].push(Touch { txn: number, first, last: written.or(first) });
            }
        }
    }
    for (key, touches) in touches.iter().enumerate() {
        in_real_time(txns, key, touches, &mut follows);
        let writes = txns.writes[key].iter().filter(|(_, write)| write.last);
        let mut writes: Vec<(usize, i64)> =
            writes.map(|(value, write)| (write.txn, *value)).collect();
        writes.sort_unstable();
        let first = writes.into_iter().take(MAX_FIRST);
        follows.extend(first.map(|(_, value)| (key, None, value, RW)));
    }
    for ((key, version), readers) in &readers {
        let mut wrote =
            readers.iter().filter(|txn| txns.txns[**txn].writes_of(*key).next().is_some());
        if let (Some(one), Some(other)) = (wrote.next(), wrote.next()) {
            findings.add(Phenomenon::LostUpdate, &[*one, *other], || {
                let (name, version) = (&txns.keys[*key], show(*version));
                format!("T1 and T2 both read {version} in key {name}, and both wrote it")
            });
        }
        let writer = version.and_then(|value| txns.writer(*key, value));
        edges.extend(
            writer.iter().flat_map(|writer| readers.iter().map(|reader| (*writer, *reader, WR))),
        );
    }
    for (key, before, after, kinds) in follows {
        let Some(next) = txns.writer(key, after) else { continue };
        let writer = before.and_then(|value| txns.writer(key, value));
        edges.extend(writer.map(|writer| (writer, next, kinds & (WW | WW_REALTIME))));
        let readers = readers.get(&(key, before)).map_or(&[][..], Vec::as_slice);
        edges.extend(readers.iter().map(|reader| (*reader, next, kinds & (RW | RW_REALTIME))));
    }
}

/// Checks a transaction's accesses to a key. Returns its first read, and whether that preceded its
/// own writes.
fn accesses(
    txns: &Txns,
    number: usize,
    key: usize,
    findings: &mut Findings,
) -> Option<(Version, bool)> {
    let txn = &txns.txns[number];
    let name = &txns.keys[key];
    // The expected value, unknown before the first access.
    let mut holds: Option<Version> = None;
    let mut first = None;
    for access in txn.accesses.iter().filter(|access| access.key == key) {
        let seen: Version = match &access.act {
            Act::Write(value) => {
                holds = Some(Some(*value));
                continue;
            }
            Act::Read(None) => continue,
            Act::Read(Some(value)) => value.first().copied(),
        };
        if let Some(holds) = holds.filter(|holds| *holds != seen) {
            findings.add(Phenomenon::Internal, &[number], || {
                format!(
                    "T1 read {} in key {name}, and should have seen {}",
                    show(seen),
                    show(holds)
                )
            });
        }
        first = first.or(Some((seen, holds.is_none())));
        holds = Some(seen);
        let Some(value) = seen else { continue };
        match txns.writes[key].get(&value) {
            None => findings.add(Phenomenon::Garbage, &[number], || {
                format!("T1 read {value} in key {name}, which no transaction wrote")
            }),
            Some(write) if txns.txns[write.txn].outcome == Kind::Fail => {
                findings.add(Phenomenon::G1a, &[number, write.txn], || {
                    format!("T1 read {value} in key {name}, which T2 wrote before it failed")
                });
            }
            Some(write) if !write.last && write.txn != number => {
                findings.add(Phenomenon::G1b, &[number, write.txn], || {
                    format!("T1 read {value} in key {name}, which T2 overwrote itself")
                });
            }
            Some(_) => {}
        }
    }
    first
}

/// Orders a transaction's first version after different ones left by completed transactions.
fn in_real_time(
    txns: &Txns,
    key: usize,
    touches: &[Touch],
    follows: &mut Vec<(usize, Version, i64, Kinds)>,
) {
    let mut events: Vec<(u64, bool, Touch)> = Vec::new();
    for touch in touches {
        let ParsedTxn { invoked, completed, .. } = &txns.txns[touch.txn];
        events.push((*invoked, true, *touch));
        events.extend(completed.map(|completed| (completed, false, *touch)));
    }
    events.sort_unstable_by_key(|(at, ..)| *at);
    // The latest completed transactions, all mutually concurrent.
    let mut latest: Vec<Touch> = Vec::new();
    let mut at_begin: BTreeMap<usize, Vec<Touch>> = BTreeMap::new();
    for (_, begins, touch) in events {
        if begins {
            let before = latest.iter().map(|other| other.last).filter(|last| *last != touch.first);
            let kinds = WW_REALTIME | RW_REALTIME;
            if let Some(first) = touch.first {
                follows.extend(before.map(|last| (key, last, first, kinds)));
            }
            at_begin.insert(touch.txn, latest.clone());
        } else {
            let before = at_begin.remove(&touch.txn).unwrap_or_default();
            latest.retain(|other| !before.iter().any(|known| known.txn == other.txn));
            latest.push(touch);
        }
    }
}

/// Why one transaction comes before another, by a dependency of this kind.
pub(super) fn why(txns: &Txns, from: usize, to: usize, kind: Kinds) -> Option<String> {
    let (first, second) = (&txns.txns[from], &txns.txns[to]);
    let keys = first.keys();
    let shared =
        keys.into_iter().filter(|key| second.accesses.iter().any(|access| access.key == *key));
    let version = |list: &[i64]| list.first().copied();
    let mut found = shared.filter_map(|key| {
        let name = &txns.keys[key];
        let written = second.writes_of(key).next_back();
        let upon = second.reads_of(key).next().map(version);
        match kind {
            WR => {
                let mut read = second.reads_of(key).filter_map(version);
                let read = read.find(|value| first.writes_of(key).any(|own| own == *value))?;
                Some(format!("read {read} in key {name}, which was written by"))
            }
            WW | WW_REALTIME => {
                let (old, new) = (first.writes_of(key).next_back()?, written?);
                let known = kind == WW_REALTIME || upon == Some(Some(old));
                known.then(|| {
                    format!("wrote {new} to key {name} after the {old} that was written by")
                })
            }
            _ => {
                let (old, new) = (first.reads_of(key).next().map(version)?, written?);
                let known = kind == RW_REALTIME || old.is_none() || upon == Some(old);
                let old = show(old);
                known.then(|| format!("wrote {new} to key {name} after the {old} that was read by"))
            }
        }
    });
    found.next()
}

fn show(version: Version) -> String {
    version.map_or("nothing".to_owned(), |value| value.to_string())
}
