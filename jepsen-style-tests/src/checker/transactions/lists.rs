//! Infers dependencies from lists. A key's longest read gives its version order.
//!
//! Based on Elle (Kingsbury and Alvaro, "Elle: Inferring Isolation Anomalies from Experimental
//! Observations", VLDB 2020).

use std::collections::{BTreeMap, BTreeSet};

use super::findings::{Findings, show};
use super::graph::{Kinds, RW, WR, WW};
use super::model::Phenomenon;
use super::txn::{Act, Txns};
use crate::history::Kind;

/// Maximum unobserved appends per key that get edges. They follow all observed versions.
const MAX_UNREAD: usize = 16;

/// One read of a key.
#[derive(Clone, Copy)]
struct Read<'a> {
    txn: usize,
    list: &'a [i64],
}

/// The versions of each key, oldest first.
pub(super) struct Lists {
    orders: Vec<Vec<i64>>,
}

impl Lists {
    /// Reports non-cycle anomalies and collects dependency edges.
    pub(super) fn analyze(
        txns: &Txns,
        findings: &mut Findings,
        edges: &mut Vec<(usize, usize, Kinds)>,
    ) -> Lists {
        let mut reads: Vec<Vec<Read<'_>>> = vec![Vec::new(); txns.keys.len()];
        for (number, txn) in txns.txns.iter().enumerate() {
            if txn.outcome == Kind::Ok {
                within(txns, number, findings);
            }
            for access in &txn.accesses {
                if let Act::Read(Some(list)) = &access.act {
                    reads[access.key].push(Read { txn: number, list });
                }
            }
        }
        let orders = reads.iter().enumerate().map(|(key, reads)| {
            let longest = reads
                .iter()
                .copied()
                .reduce(|long, read| if read.list.len() > long.list.len() { read } else { long });
            let order = longest.map_or(&[][..], |read| read.list);
            versions(txns, key, reads, order, findings);
            dependencies(txns, key, reads, order, edges);
            lost_updates(txns, key, reads, findings);
            order.to_vec()
        });
        let orders = orders.collect();
        let lists = Lists { orders };
        lists.stale(txns, findings);
        lists
    }

    /// Why one transaction comes before another, by a dependency of this kind.
    pub(super) fn why(&self, txns: &Txns, from: usize, to: usize, kind: Kinds) -> Option<String> {
        let (first, second) = (&txns.txns[from], &txns.txns[to]);
        for key in first.keys() {
            let name = &txns.keys[key];
            let order = &self.orders[key];
            let place = |value: i64| order.iter().position(|other| *other == value);
            // The element after a version, if the second transaction appended it.
            let next = |version: usize| {
                let later =
                    order[version..].iter().find(|value| txns.writer(key, **value).is_some());
                match later {
                    Some(value) => second.writes_of(key).find(|own| own == value),
                    None => second.writes_of(key).find(|own| place(*own).is_none()),
                }
            };
            let found = match kind {
                WR => second.reads_of(key).find_map(|list| {
                    let last =
                        list.last().filter(|last| first.writes_of(key).any(|own| own == **last));
                    last.map(|last| {
                        format!("read {} of key {name}, where {last} was appended by", show(list))
                    })
                }),
                WW => first.writes_of(key).find_map(|value| {
                    let next = next(place(value)? + 1)?;
                    Some(format!("appended {next} to key {name} after the {value} of"))
                }),
                _ => first.reads_of(key).find_map(|list| {
                    let next = next(list.len().min(order.len()))?;
                    Some(format!(
                        "appended {next} to key {name} after the {} that was read by",
                        show(list)
                    ))
                }),
            };
            if found.is_some() {
                return found;
            }
        }
        None
    }

    /// Checks that each read of a key sees all writes acknowledged or observed before it began.
    fn stale(&self, txns: &Txns, findings: &mut Findings) {
        // In the order of real time: begins, and ends.
        let mut events: Vec<(u64, usize, bool)> = Vec::new();
        for (number, txn) in txns.txns.iter().enumerate() {
            if let Some(completed) = txn.completed {
                events.extend([(txn.invoked, number, true), (completed, number, false)]);
            }
        }
        events.sort_unstable();
        let places: Vec<BTreeMap<i64, usize>> = self
            .orders
            .iter()
            .map(|order| {
                order.iter().enumerate().map(|(place, value)| (*value, place + 1)).collect()
            })
            .collect();
        // Per key: the known minimum length, and the transaction that proves it.
        let mut known: Vec<(usize, usize)> = vec![(0, 0); txns.keys.len()];
        let mut at_begin: BTreeMap<(usize, usize), (usize, usize)> = BTreeMap::new();
        for (_, number, begins) in events {
            let txn = &txns.txns[number];
            for key in txn.keys() {
                if begins {
                    at_begin.insert((number, key), known[key]);
                    continue;
                }
                let (least, witness) = at_begin.remove(&(number, key)).unwrap_or_default();
                let mine = txn.writes_of(key).next();
                // Skip reads that include the transaction's own writes.
                let shown =
                    txn.reads_of(key).find(|list| mine.is_none_or(|mine| !list.contains(&mine)));
                if let Some(list) = shown.filter(|list| list.len() < least) {
                    findings.add(Phenomenon::StaleKey, &[number, witness], || {
                        let (name, list) = (&txns.keys[key], show(list));
                        format!("T1 read {list} of key {name}, which had held {least} elements for T2 before T1 began")
                    });
                }
                // An unobserved element was lost or not read yet. Order it after all observed ones.
                let (places, behind) = (&places[key], self.orders[key].len() + 1);
                let place = |value: i64| places.get(&value).copied().unwrap_or(behind);
                if let Some(early) =
                    mine.filter(|mine| place(*mine) <= least && place(*mine) < behind)
                {
                    findings.add(Phenomenon::StaleKey, &[number, witness], || {
                        let name = &txns.keys[key];
                        format!("T1 appended {early} to key {name} before what it had held for T2 before T1 began")
                    });
                }
                let own = txn.writes_of(key).map(place);
                let most = own.chain(txn.reads_of(key).map(<[i64]>::len)).max().unwrap_or(0);
                known[key] = known[key].max((most, number));
            }
        }
    }
}

/// Checks that a transaction sees its own appends and no other change between its reads.
fn within(txns: &Txns, number: usize, findings: &mut Findings) {
    let txn = &txns.txns[number];
    for key in txn.keys() {
        if txn.accesses.iter().filter(|access| access.key == key).count() == 1 {
            continue;
        }
        let name = &txns.keys[key];
        // The expected list, or only its suffix before the first read.
        let (mut whole, mut seen): (bool, Vec<i64>) = (false, Vec::new());
        let mut later: BTreeSet<i64> = txn.writes_of(key).collect();
        for access in txn.accesses.iter().filter(|access| access.key == key) {
            match &access.act {
                Act::Write(value) => {
                    seen.push(*value);
                    later.remove(value);
                }
                Act::Read(None) => {}
                Act::Read(Some(list)) => {
                    if let Some(future) = list.iter().find(|value| later.contains(value)) {
                        findings.add(Phenomenon::FutureRead, &[number], || {
                            format!("T1 read {future} in key {name} before it appended it")
                        });
                    } else if (whole && *list != seen) || !list.ends_with(&seen) {
                        findings.add(Phenomenon::Internal, &[number], || {
                            let (list, seen) = (show(list), show(&seen));
                            let how = if whole { "" } else { " at its end" };
                            format!(
                                "T1 read {list} of key {name}, and should have seen {seen}{how}"
                            )
                        });
                    }
                    (whole, seen) = (true, list.clone());
                }
            }
        }
    }
}

/// Checks the reads of a key against its version order and its writers' outcomes.
fn versions(txns: &Txns, key: usize, reads: &[Read<'_>], order: &[i64], findings: &mut Findings) {
    let name = &txns.keys[key];
    let mut twice = BTreeSet::new();
    // The first place of an element that should not be there.
    let mut wrong: Option<(usize, Phenomenon, usize)> = None;
    let mut last_failed = None;
    for (place, value) in order.iter().enumerate() {
        let reader =
            || reads.iter().find(|read| read.list.len() > place).map_or(0, |read| read.txn);
        if !twice.insert(*value) {
            findings.add(Phenomenon::DuplicateElements, &[reader()], || {
                format!("T1 read {value} twice in key {name}: {}", show(order))
            });
        }
        match txns.writes[key].get(value) {
            None => {
                wrong = wrong.or(Some((place, Phenomenon::Garbage, reader())));
            }
            Some(write) if txns.txns[write.txn].outcome == Kind::Fail => {
                wrong = wrong.or(Some((place, Phenomenon::G1a, write.txn)));
                last_failed = last_failed.or(Some((*value, write.txn)));
            }
            Some(write) if txns.txns[write.txn].outcome == Kind::Ok => {
                if let Some((failed, writer)) = last_failed.take() {
                    findings.add(Phenomenon::DirtyUpdate, &[write.txn, writer], || {
                        format!(
                            "T1 appended {value} to key {name} after {failed}, though T2 had failed"
                        )
                    });
                }
            }
            Some(_) => {}
        }
    }
    let mut diverged = false;
    for Read { txn, list } in reads {
        if !order.starts_with(list) && !std::mem::replace(&mut diverged, true) {
            findings.add(Phenomenon::IncompatibleOrder, &[*txn], || {
                format!("T1 read {} of key {name}, and others {}", show(list), show(order))
            });
        }
        if let Some((place, phenomenon, other)) = wrong.filter(|(place, ..)| *place < list.len()) {
            let value = order[place];
            let both = [*txn, other];
            let who = if phenomenon == Phenomenon::G1a { &both[..] } else { &both[..1] };
            findings.add(phenomenon, who, || match phenomenon {
                Phenomenon::G1a => {
                    format!("T1 read {value} in key {name}, which T2 appended before it failed")
                }
                _ => format!("T1 read {value} in key {name}, which no transaction appended"),
            });
        }
        let last = list.last().and_then(|last| Some((last, txns.writes[key].get(last)?)));
        if let Some((last, write)) = last.filter(|(_, write)| !write.last && write.txn != *txn) {
            findings.add(Phenomenon::G1b, &[*txn, write.txn], || {
                format!("T1 read key {name} as far as {last}, after which T2 appended more")
            });
        }
    }
}

/// Adds the dependencies between a key's writers and readers.
fn dependencies(
    txns: &Txns,
    key: usize,
    reads: &[Read<'_>],
    order: &[i64],
    edges: &mut Vec<(usize, usize, Kinds)>,
) {
    let writers: Vec<Option<usize>> = order.iter().map(|value| txns.writer(key, *value)).collect();
    // The next writer after each version, ignoring failed transactions.
    let mut following = vec![None; order.len() + 1];
    for place in (0..order.len()).rev() {
        following[place] = writers[place].or(following[place + 1]);
    }
    let last = writers.iter().rev().copied().flatten().next();
    let read: BTreeSet<i64> = order.iter().copied().collect();
    let unread: Vec<usize> = txns.writes[key]
        .iter()
        .filter(|(value, write)| {
            !read.contains(value) && txns.txns[write.txn].outcome != Kind::Fail
        })
        .map(|(_, write)| write.txn)
        .take(MAX_UNREAD)
        .collect();
    for (place, writer) in writers.iter().enumerate() {
        if let (Some(writer), Some(next)) = (writer, following[place + 1]) {
            edges.push((*writer, next, WW));
        }
    }
    edges.extend(last.iter().flat_map(|last| unread.iter().map(|next| (*last, *next, WW))));
    for Read { txn, list } in reads {
        if let Some(writer) = list.last().and_then(|value| txns.writer(key, *value)) {
            edges.push((writer, *txn, WR));
        }
        match following[list.len().min(order.len())] {
            Some(next) => edges.push((*txn, next, RW)),
            None => edges.extend(unread.iter().map(|next| (*txn, *next, RW))),
        }
    }
}

/// Reports transactions that read the same version and then both appended.
fn lost_updates(txns: &Txns, key: usize, reads: &[Read<'_>], findings: &mut Findings) {
    // A length and the last element say which version it is.
    let mut upon: BTreeMap<(usize, Option<i64>), usize> = BTreeMap::new();
    let mut seen = None;
    for Read { txn: number, list } in reads {
        let txn = &txns.txns[*number];
        let first = txn.accesses.iter().find(|access| access.key == key);
        let reads_first = first.is_some_and(|access| matches!(access.act, Act::Read(_)));
        // Only the first read of each transaction counts.
        if seen.replace(*number) == Some(*number)
            || !reads_first
            || txn.writes_of(key).next().is_none()
        {
            continue;
        }
        if let Some(other) = upon.insert((list.len(), list.last().copied()), *number) {
            findings.add(Phenomenon::LostUpdate, &[other, *number], || {
                format!(
                    "T1 and T2 both read {} of key {}, and both wrote it",
                    show(list),
                    txns.keys[key]
                )
            });
        }
    }
}
