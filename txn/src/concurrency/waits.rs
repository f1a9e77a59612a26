//! This node's view of the wait-for graph, for deadlock detection.
//!
//! Every cycle that the node knows completely gets one deterministic victim: the last transaction
//! by [`order`]. If some waits of the cycle *yield*, because their callers can do without them, it is
//! the first of their transactions instead, which thereby goes on first.
//!
//! A local edge exists while its request waits ([`Waits::enter`]). Remote edges arrive as reports
//! and expire ([`Waits::report`]).
//!
//! - WAITS-1. Every new edge is checked immediately, so the edge that closes a cycle detects it.
//! - WAITS-2. All nodes choose the same victim, and it leaves the graph, so a cycle has only one.
//! - WAITS-3. A wait can end while both transactions go on, as after `ROLLBACK TO` or a lock
//!   timeout. A cycle therefore fails its victim only after the node of each reported wait has
//!   confirmed that wait ([`Waits::is_waiting`]).
//! - WAITS-4. A session holds locks separately from its transaction. A dependency between the two
//!   is reported as an edge without a key, which can close a cycle but is never the one broken.
//! - WAITS-5. Waiters that stay queued are not woken when a lock changes hands, to avoid a
//!   thundering herd. Their edges move to the new holder when a cycle could pass through them
//!   ([`Waits::update`]).
//!
//! Local waits are bounded by the number of requests, and reports by `MAX_REPORTS`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;

use crate::api::{BreakWait, TxnMeta, Wait};
use crate::sync::{Mutex, MutexGuard};

/// Maximum number of reported edges.
const MAX_REPORTS: usize = 50_000;
/// Maximum number of edges that one search follows.
const MAX_STEPS: usize = 10_000;

/// Orders transactions so that the last in a cycle is the victim. Those with more restarts come
/// first, then older ones. Age comes from the gateway's clock, so it is arbitrary between nodes
/// within a millisecond or the clock offset, but all nodes agree on the order.
pub fn order(txn: &TxnMeta) -> impl Ord + use<> {
    (Reverse(txn.priority), txn.began, txn.min_ts, txn.id.clone())
}

/// The waits of a node. Cheap to clone; clones share the state.
#[derive(Clone, Debug, Default)]
pub struct Waits(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    next: u64,
    reports: usize,
    waiters: BTreeMap<Bytes, Waiter>,
}

#[derive(Debug)]
struct Waiter {
    txn: TxnMeta,
    waits: Vec<Entry>,
}

#[derive(Debug)]
struct Entry {
    number: u64,
    holders: Vec<TxnMeta>,
    key: Bytes,
    yields: bool,
    source: Source,
}

#[derive(Debug)]
enum Source {
    /// A request on this node waits; this ends its wait.
    Here(oneshot::Sender<String>),
    /// A reported edge, with its expiry time.
    Reported(Duration),
}

/// A request's wait. It is over when this is dropped.
#[derive(Debug)]
pub struct Waiting {
    waits: Waits,
    id: Bytes,
    number: u64,
}

/// The result of a cycle search.
#[derive(Debug, PartialEq)]
pub enum Search {
    /// No cycle was found.
    NoCycle,
    /// A local waiter was chosen as the victim and notified.
    Broken,
    /// The cycle has reported edges, which have left the graph. Real waits report theirs again.
    Suspected {
        /// The reported waits other than the victim's, to be confirmed first (WAITS-3).
        others: Vec<BreakWait>,
        /// The request for the leaseholder of the victim's key.
        victim: BreakWait,
    },
}

impl Waits {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("lock poisoned")
    }

    /// Adds edges from `waiter` to a key's holders. The receiver yields a description if it becomes
    /// a deadlock victim. Call `search` next.
    pub fn enter(
        &self,
        waiter: &TxnMeta,
        holders: Vec<TxnMeta>,
        key: &Bytes,
        yields: bool,
    ) -> (Waiting, oneshot::Receiver<String>) {
        let (sender, verdict) = oneshot::channel();
        let mut state = self.state();
        state.next += 1;
        let number = state.next;
        let key = Bytes::copy_from_slice(key);
        let entry = Entry { number, holders, key, yields, source: Source::Here(sender) };
        let id = state.of(waiter, entry);
        (Waiting { waits: self.clone(), id, number }, verdict)
    }

    /// Adds a reported edge that expires at `until`.
    pub fn report(&self, waiter: &TxnMeta, wait: &Wait, now: Duration, until: Duration) {
        let mut state = self.state();
        if let Some(known) = state.waiters.get_mut(&waiter.id) {
            let same = |entry: &&mut Entry| {
                entry.key == wait.key && entry.holders.iter().any(|h| h.id == wait.holder.id)
            };
            // Waiters repeat their reports, which extends a known edge. A local edge needs no
            // expiry, because it ends with its request.
            if let Some(entry) = known.waits.iter_mut().find(same) {
                if let Source::Reported(current) = &mut entry.source {
                    *current = until.max(*current);
                    entry.yields = wait.yields;
                }
                return;
            }
        }
        // Searches skip expired reports, so these are removed only when the room is needed.
        if state.reports >= MAX_REPORTS {
            state.forget_old_reports(now);
        }
        // Dropping a report only delays detection, because the waiter repeats it.
        if state.reports >= MAX_REPORTS {
            return;
        }
        state.next += 1;
        state.reports += 1;
        let number = state.next;
        let source = Source::Reported(until);
        let key = Bytes::copy_from_slice(&wait.key);
        let holder = owned(&wait.holder);
        state.of(waiter, Entry { number, holders: vec![holder], key, yields: wait.yields, source });
    }

    /// Returns a transaction's known wait-for edges.
    pub fn of(&self, txn_id: &[u8], now: Duration) -> Vec<Wait> {
        let state = self.state();
        let Some(waiter) = state.waiters.get(txn_id) else { return Vec::new() };
        let current = waiter.waits.iter().filter(|entry| entry.is_current(now));
        let each = |entry: &Entry| {
            let key = entry.key.clone();
            let yields = entry.yields;
            let wait =
                move |holder: &TxnMeta| Wait { holder: holder.clone(), key: key.clone(), yields };
            entry.holders.iter().map(wait).collect::<Vec<_>>()
        };
        current.flat_map(each).collect()
    }

    /// Points the edges of a local waiter, and of those that it waits for, at their current blockers
    /// (WAITS-5). `blockers` returns those of a transaction that is queued at a key, and runs under
    /// the graph's lock.
    pub fn update(&self, txn_id: &[u8], blockers: impl Fn(&[u8], &[u8]) -> Option<Vec<TxnMeta>>) {
        let mut state = self.state();
        let mut next = vec![Bytes::copy_from_slice(txn_id)];
        let mut seen = BTreeSet::new();
        while let Some(id) = next.pop().filter(|_| seen.len() < MAX_STEPS) {
            let Some(waiter) = state.waiters.get_mut(&id).filter(|_| seen.insert(id)) else {
                continue;
            };
            for entry in &mut waiter.waits {
                // This node's lock table knows the blockers only for local waits.
                if matches!(entry.source, Source::Here(_))
                    && let Some(current) = blockers(&waiter.txn.id, &entry.key)
                {
                    entry.holders = current;
                }
                next.extend(entry.holders.iter().map(|holder| holder.id.clone()));
            }
        }
    }

    /// Searches for a cycle through a transaction and picks a victim.
    pub fn search(&self, txn_id: &[u8], now: Duration) -> Search {
        let mut state = self.state();
        let Some(mut cycle) = state.cycle(txn_id, now) else { return Search::NoCycle };
        // An edge within a session holds for as long as the wait that follows it (WAITS-4).
        cycle.retain(|link| !link.key.is_empty());
        // Every node that finds this cycle chooses the same victim, so only one transaction
        // restarts. A cycle of only intra-session edges has none, and is stale.
        let yielding =
            cycle.iter().filter(|link| link.yields).min_by_key(|link| order(&link.waiter));
        let Some(last) = yielding.or_else(|| cycle.iter().max_by_key(|link| order(&link.waiter)))
        else {
            return Search::NoCycle;
        };
        let victim = BreakWait { detail: describe(&cycle), ..last.request() };
        if cycle.iter().all(|link| !link.is_reported) {
            state.fail(&victim, last.number);
            return Search::Broken;
        }
        let mut others = Vec::new();
        for link in cycle.iter().filter(|link| link.is_reported) {
            // A stale edge must not hide another cycle from the next search.
            state.take(&link.waiter.id, link.number);
            if link.number != last.number {
                others.push(BreakWait { only_checks: true, ..link.request() });
            }
        }
        Search::Suspected { others, victim }
    }

    /// Returns whether a request still waits here for that holder and key.
    pub fn is_waiting(&self, wait: &BreakWait) -> bool {
        self.state().local(wait).is_some()
    }

    /// Fails a victim's wait, if it still waits here for that holder.
    pub fn break_wait(&self, wait: &BreakWait) {
        let mut state = self.state();
        // If the victim now waits for another key or holder, the cycle is already gone (WAITS-3).
        if let Some(number) = state.local(wait) {
            state.fail(wait, number);
        }
    }

    /// Returns whether the graph is empty.
    pub fn is_empty(&self) -> bool {
        self.state().waiters.is_empty()
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.waits.state().take(&self.id, self.number);
    }
}

impl Entry {
    fn is_current(&self, now: Duration) -> bool {
        match &self.source {
            Source::Here(_) => true,
            Source::Reported(until) => now < *until,
        }
    }
}

/// One edge of a cycle.
struct Link {
    waiter: TxnMeta,
    number: u64,
    holder: Bytes,
    /// Empty if both are of one session (WAITS-4).
    key: Bytes,
    yields: bool,
    is_reported: bool,
}

impl Link {
    fn request(&self) -> BreakWait {
        let waiter = self.waiter.id.clone();
        let holder = self.holder.clone();
        BreakWait { waiter, holder, key: self.key.clone(), ..BreakWait::default() }
    }
}

impl State {
    fn of(&mut self, waiter: &TxnMeta, entry: Entry) -> Bytes {
        let txn = owned(waiter);
        let id = txn.id.clone();
        let known = self.waiters.entry(id.clone());
        known.or_insert_with(|| Waiter { txn, waits: Vec::new() }).waits.push(entry);
        id
    }

    fn take(&mut self, id: &Bytes, number: u64) -> Option<Entry> {
        let waiter = self.waiters.get_mut(id)?;
        let at = waiter.waits.iter().position(|entry| entry.number == number)?;
        let entry = waiter.waits.swap_remove(at);
        if waiter.waits.is_empty() {
            self.waiters.remove(id);
        }
        self.reports -= usize::from(matches!(entry.source, Source::Reported(_)));
        Some(entry)
    }

    /// Returns the number of the local edge that a request names.
    fn local(&self, wait: &BreakWait) -> Option<u64> {
        let found = self.waiters.get(&wait.waiter)?.waits.iter().find(|entry| {
            matches!(entry.source, Source::Here(_))
                && entry.key == wait.key
                && entry.holders.iter().any(|holder| holder.id == wait.holder)
        });
        found.map(|entry| entry.number)
    }

    /// Removes a victim's local edge, so that a second search finds no cycle (WAITS-2).
    fn fail(&mut self, wait: &BreakWait, number: u64) {
        if let Some(Entry { source: Source::Here(sender), .. }) = self.take(&wait.waiter, number) {
            // The request may have gone away, and so has its wait.
            let _ = sender.send(wait.detail.clone());
        }
    }

    fn forget_old_reports(&mut self, now: Duration) {
        let mut left = 0;
        self.waiters.retain(|_, waiter| {
            waiter.waits.retain(|entry| entry.is_current(now));
            let reported = |entry: &&Entry| matches!(entry.source, Source::Reported(_));
            left += waiter.waits.iter().filter(reported).count();
            !waiter.waits.is_empty()
        });
        self.reports = left;
    }

    /// Returns the shortest cycle through `start`.
    fn cycle(&self, start: &[u8], now: Duration) -> Option<Vec<Link>> {
        // The predecessor and edge by which each transaction was reached.
        let mut reached: BTreeMap<&Bytes, (&Waiter, &Entry)> = BTreeMap::new();
        let mut next = VecDeque::from([self.waiters.get(start)?]);
        let mut steps = 0;
        while let Some(waiter) = next.pop_front() {
            for entry in waiter.waits.iter().filter(|entry| entry.is_current(now)) {
                for holder in &entry.holders {
                    steps += 1;
                    // The search holds the graph's lock, which every new wait on this node needs.
                    if steps > MAX_STEPS {
                        return None;
                    }
                    // Keep the first path, which is the shortest. This also ends the search in
                    // cycles that do not pass through `start`.
                    if reached.contains_key(&holder.id) {
                        continue;
                    }
                    reached.insert(&holder.id, (waiter, entry));
                    if holder.id == start {
                        return Some(links(&holder.id, &reached));
                    }
                    next.extend(self.waiters.get(&holder.id));
                }
            }
        }
        None
    }
}

/// Reconstructs the cycle through `start`.
fn links(start: &Bytes, reached: &BTreeMap<&Bytes, (&Waiter, &Entry)>) -> Vec<Link> {
    let mut links = Vec::new();
    let mut holder = start;
    while let Some((waiter, entry)) = reached.get(holder) {
        links.push(Link {
            waiter: waiter.txn.clone(),
            number: entry.number,
            holder: holder.clone(),
            key: entry.key.clone(),
            yields: entry.yields,
            is_reported: matches!(entry.source, Source::Reported(_)),
        });
        holder = &waiter.txn.id;
        if holder == start {
            break;
        }
    }
    links.reverse();
    links
}

/// Describes a cycle, one line per edge.
fn describe(cycle: &[Link]) -> String {
    let name = |id: &[u8]| {
        id.iter().take(4).fold(String::new(), |mut name, byte| {
            let _ = write!(name, "{byte:02x}");
            name
        })
    };
    let line = |link: &Link| {
        let waiter = name(&link.waiter.id);
        let holder = name(&link.holder);
        format!("Transaction {waiter} waits for a lock of transaction {holder}.")
    };
    cycle.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Copies `txn` so that it does not keep the request's buffer alive.
fn owned(txn: &TxnMeta) -> TxnMeta {
    TxnMeta {
        id: Bytes::copy_from_slice(&txn.id),
        anchor: Bytes::copy_from_slice(&txn.anchor),
        ..txn.clone()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const NOW: Duration = Duration::from_secs(1);
    const LATER: Duration = Duration::from_secs(2);

    fn txn(id: u8, priority: u32) -> TxnMeta {
        TxnMeta { id: vec![id].into(), min_ts: u64::from(id), priority, ..TxnMeta::default() }
    }

    fn key() -> Bytes {
        Bytes::from_static(b"k")
    }

    fn wait(holder: u8) -> Wait {
        Wait { holder: txn(holder, 0), key: key(), yields: false }
    }

    #[test]
    fn one_of_two_transactions_comes_first() {
        let order: Vec<_> = [(9, 2), (3, 1), (4, 1), (1, 0)]
            .into_iter()
            .map(|(id, priority)| order(&txn(id, priority)))
            .collect();
        assert!(order.is_sorted_by(|a, b| a < b));
    }

    #[test]
    fn deadlock_victim_is_independent_of_wait_order() {
        for closing in 1..=3 {
            let waits = Waits::default();
            let mut all = Vec::new();
            for step in 0..3 {
                let id = (closing + step) % 3 + 1;
                let holders = vec![txn(7, 0), txn(id % 3 + 1, 0)];
                all.push((id, waits.enter(&txn(id, 0), holders, &key(), false)));
                let search = waits.search(&[id], NOW);
                assert_eq!(search, if step < 2 { Search::NoCycle } else { Search::Broken });
            }
            for (id, (waiting, verdict)) in all {
                let detail = verdict.now_or_never().map(|detail| detail.unwrap());
                assert_eq!(detail.is_some(), id == 3, "{detail:?}");
                if let Some(detail) = detail {
                    assert_eq!(detail.lines().count(), 3);
                    assert!(detail.contains("Transaction 03 waits for a lock of transaction 01."));
                    assert_eq!(waits.search(&[id], NOW), Search::NoCycle, "one is enough");
                }
                drop(waiting);
            }
            assert!(waits.is_empty());
        }
    }

    #[test]
    fn every_node_ends_the_oldest_wait_that_yields() {
        let (here, there) = (Waits::default(), Waits::default());
        let _all: Vec<_> = (1..=4)
            .map(|id| {
                there.enter(&txn(id, 0), vec![txn(id % 4 + 1, 0)], &key(), id == 2 || id == 3)
            })
            .collect();
        for id in 1..=4 {
            here.report(&txn(id, 0), &there.of(&[id], NOW)[0], NOW, LATER);
        }
        let Search::Suspected { victim, .. } = here.search(&[1], NOW) else { panic!("a cycle") };
        assert_eq!(victim.waiter, [2].as_slice());
        assert_eq!(there.search(&[1], NOW), Search::Broken);
        assert!(!there.is_waiting(&victim));
    }

    #[test]
    fn reported_waits_expire_and_are_broken_at_their_source() {
        let (here, there) = (Waits::default(), Waits::default());
        let (_waiting, verdict) = there.enter(&txn(2, 0), vec![txn(1, 0)], &key(), false);
        here.report(&txn(2, 0), &there.of(&[2], NOW)[0], NOW, LATER);
        let (_other, _verdict) = here.enter(&txn(1, 0), vec![txn(2, 0)], &key(), false);
        assert_eq!(here.search(&[1], LATER), Search::NoCycle, "too old");
        let Search::Suspected { others, victim: wait } = here.search(&[1], NOW) else {
            panic!("a cycle")
        };
        assert_eq!(others, []);
        assert_eq!(here.search(&[1], NOW), Search::NoCycle, "already reported");
        let gone = BreakWait { holder: vec![9].into(), ..wait.clone() };
        there.break_wait(&gone);
        there.break_wait(&wait);
        assert_eq!(verdict.now_or_never().unwrap().unwrap(), wait.detail);
    }

    #[test]
    fn reports_are_bounded_and_old_ones_make_room() {
        let waits = Waits::default();
        let waiter = |n: usize| TxnMeta { id: n.to_be_bytes().to_vec().into(), ..txn(0, 0) };
        for n in 0..MAX_REPORTS {
            waits.report(&waiter(n), &wait(1), NOW, LATER);
            waits.report(&waiter(n), &wait(1), NOW, LATER);
        }
        waits.report(&waiter(MAX_REPORTS), &wait(1), NOW, LATER);
        assert!(waits.of(&MAX_REPORTS.to_be_bytes(), NOW).is_empty());
        waits.report(&waiter(MAX_REPORTS), &wait(1), LATER, LATER * 2);
        assert_eq!(waits.of(&MAX_REPORTS.to_be_bytes(), LATER).len(), 1);
        assert_eq!(waits.state().waiters.len(), 1);
    }
}
