//! Searches for a legal order of one register's operations.
//!
//! Uses Wing and Gong's algorithm with Lowe's cache. The history is a doubly linked list of calls
//! and returns. The search applies an operation whose call precedes the first return, unlinks it
//! and repeats, backtracking when stuck.
//!
//! Concurrent writes make the search exponential, especially indeterminate ones, which never return
//! and so may apply at any point. Six reductions preserve the verdict:
//!
//! - CHECKER-SEARCH-1. A read that matches the state is taken without branching. It changes
//!   nothing, so moving it earlier keeps an order legal.
//! - CHECKER-SEARCH-2. An indeterminate operation whose value is never observed is dropped.
//!   Omitting it keeps an order legal.
//! - CHECKER-SEARCH-3. An indeterminate operation is tried only where its value is observed next;
//!   otherwise it could be omitted. The observer must already be callable, as nothing returns in
//!   between.
//! - CHECKER-SEARCH-4. A position fails if an earlier one failed with the same state, the same
//!   definite operations and a subset of its indeterminate ones.
//! - CHECKER-SEARCH-5. A value is not overwritten if a remaining operation must observe it and none
//!   writes it again.
//! - CHECKER-SEARCH-6. All callable writes of unobserved values are placed just before the next
//!   write. They are overwritten at once, and removing them from later positions keeps an order
//!   legal.

use std::collections::{BTreeMap, BTreeSet};

use super::register::{Action, Event, State};
use super::timeline::{Bits, Position, Timeline};

/// The result of the search.
pub(super) enum Outcome {
    /// A legal order, in which dropped operations (CHECKER-SEARCH-2) are left out.
    Linearizable(Vec<Event>),
    /// There is no legal order.
    Stuck,
    /// The step limit was reached.
    OutOfBudget,
}

/// Drops unobserved indeterminate operations (CHECKER-SEARCH-2). Repeats, because a dropped
/// compare-and-set was also an observer.
fn relevant(events: &[Event]) -> Vec<Event> {
    let mut kept = events.to_vec();
    loop {
        let before = kept.len();
        let mut observed: BTreeMap<State, usize> = BTreeMap::new();
        for state in kept.iter().filter_map(|event| event.action.observes()) {
            *observed.entry(state).or_default() += 1;
        }
        kept.retain(|event| {
            // A compare-and-set from a value to itself does not make itself useful.
            let own = usize::from(event.action.observes() == Some(event.action.writes()));
            event.returned.is_some()
                || observed.get(&event.action.writes()).copied().unwrap_or(0) > own
        });
        if kept.len() == before {
            return kept;
        }
    }
}

/// Judges the operations on one register within about `budget` steps.
pub(super) fn search(events: &[Event], budget: u64) -> Outcome {
    Search::new(&relevant(events)).run(budget)
}

struct Taken {
    event: usize,
    before: State,
    /// The branch that this step began; `None` for a forced step.
    choice: Option<usize>,
}

struct Search<'a> {
    events: &'a [Event],
    list: Timeline,
    demand: Demand,
    state: State,
    stack: Vec<Taken>,
    /// Number of definite operations not yet ordered.
    open: usize,
    done: Bits,
    used: Bits,
    /// Failed positions: maps definite operations and state to the indeterminate ones used
    /// (CHECKER-SEARCH-4).
    cache: BTreeMap<(Bits, State), Vec<Bits>>,
}

impl<'a> Search<'a> {
    fn new(events: &'a [Event]) -> Self {
        let open = events.iter().filter(|event| event.returned.is_some()).count();
        Search {
            events,
            list: Timeline::new(events),
            demand: Demand::new(events),
            state: None,
            stack: Vec::new(),
            open,
            done: Bits::new(events.len()),
            used: Bits::new(events.len()),
            cache: BTreeMap::new(),
        }
    }

    fn run(&mut self, budget: u64) -> Outcome {
        let mut steps = 0;
        // True at a position which the search has not seen from here yet.
        let mut fresh = true;
        let mut cursor = self.list.first();
        while self.open > 0 {
            steps += 1;
            if steps > budget {
                return Outcome::OutOfBudget;
            }
            if fresh {
                steps += self.take_matching_reads();
                if self.open == 0 {
                    break;
                }
                fresh = false;
                // A position that failed before has no next operation here either.
                cursor = if self.seen_before() { Position::End } else { self.list.first() };
            }
            match cursor {
                Position::Call(event) => {
                    if let Some(state) = self.next_state(event) {
                        self.take_as_choice(event, state);
                        fresh = true;
                    } else {
                        cursor = self.list.after(event);
                    }
                }
                Position::Return(_) | Position::End => match self.back() {
                    Some(event) => cursor = self.list.after(event),
                    None => return Outcome::Stuck,
                },
            }
        }
        Outcome::Linearizable(self.stack.iter().map(|taken| self.events[taken.event]).collect())
    }

    /// Takes all reads that match the state (CHECKER-SEARCH-1) and returns their count.
    fn take_matching_reads(&mut self) -> u64 {
        let mut taken = 0;
        // Taking a read can make more operations callable, so rescan from the start.
        while let Some(read) = self.matching_read() {
            self.take(read, self.state, None);
            taken += 1;
        }
        taken
    }

    fn matching_read(&self) -> Option<usize> {
        let matching = Action::Read(self.state);
        self.list.callable().find(|event| self.events[*event].action == matching)
    }

    /// The state after `event` if it may go now (CHECKER-SEARCH-3, CHECKER-SEARCH-5).
    fn next_state(&self, event: usize) -> Option<State> {
        let Event { returned, action, .. } = self.events[event];
        let state = action.step(self.state)?;
        if returned.is_none() && !self.is_observed_next(event, state) {
            return None;
        }
        if state != self.state && self.demand.forbids_overwriting(self.state, &self.events[event]) {
            return None;
        }
        Some(state)
    }

    fn is_observed_next(&self, writer: usize, state: State) -> bool {
        self.list
            .callable()
            .any(|event| event != writer && self.events[event].action.observes() == Some(state))
    }

    /// Branches on an operation. A write is preceded by the unobserved writes (CHECKER-SEARCH-6).
    fn take_as_choice(&mut self, event: usize, state: State) {
        let mut choice = Some(event);
        if let Action::Write(_) = self.events[event].action {
            let unobserved = |other: &usize| *other != event && self.demand.unobserved[*other];
            let companions: Vec<usize> = self.list.callable().filter(unobserved).collect();
            for other in companions {
                self.take(other, self.events[other].action.writes(), choice.take());
            }
        }
        self.take(event, state, choice);
    }

    fn take(&mut self, event: usize, state: State, choice: Option<usize>) {
        self.stack.push(Taken { event, before: self.state, choice });
        self.state = state;
        self.mark(event, true);
        self.list.lift(event);
    }

    /// Backtracks to the last branch and returns the operation chosen there.
    fn back(&mut self) -> Option<usize> {
        while let Some(Taken { event, before, choice }) = self.stack.pop() {
            self.list.unlift(event);
            self.mark(event, false);
            self.state = before;
            if choice.is_some() {
                return choice;
            }
        }
        None
    }

    fn mark(&mut self, event: usize, taken: bool) {
        self.demand.count(&self.events[event], if taken { -1 } else { 1 });
        if self.events[event].returned.is_none() {
            self.used.set(event, taken);
            return;
        }
        self.done.set(event, taken);
        if taken {
            self.open -= 1;
        } else {
            self.open += 1;
        }
    }

    /// Returns true if this position or a less constrained one was visited. Otherwise records it.
    fn seen_before(&mut self) -> bool {
        let failed = self.cache.entry((self.done.clone(), self.state)).or_default();
        if failed.iter().any(|used| used.is_subset(&self.used)) {
            return true;
        }
        failed.retain(|used| !self.used.is_subset(used));
        failed.push(self.used.clone());
        false
    }
}

/// Counts each value's observers and writers among the remaining operations (CHECKER-SEARCH-5,
/// CHECKER-SEARCH-6).
struct Demand {
    /// Definite operations only.
    observers: BTreeMap<State, i64>,
    writers: BTreeMap<State, i64>,
    /// Whether each operation is a definite write whose value is never observed.
    unobserved: Vec<bool>,
}

impl Demand {
    fn new(events: &[Event]) -> Self {
        let observed: BTreeSet<State> = events.iter().filter_map(|e| e.action.observes()).collect();
        let is_unobserved = |event: &Event| {
            event.returned.is_some()
                && matches!(event.action, Action::Write(value) if !observed.contains(&Some(value)))
        };
        let unobserved = events.iter().map(is_unobserved).collect();
        let mut demand =
            Demand { observers: BTreeMap::new(), writers: BTreeMap::new(), unobserved };
        events.iter().for_each(|event| demand.count(event, 1));
        demand
    }

    fn count(&mut self, event: &Event, change: i64) {
        if let (Some(state), Some(_)) = (event.action.observes(), event.returned) {
            *self.observers.entry(state).or_default() += change;
        }
        if let Some(value) = event.action.writes() {
            *self.writers.entry(Some(value)).or_default() += change;
        }
    }

    /// Returns true if `by` would overwrite a value that is still needed (CHECKER-SEARCH-5).
    fn forbids_overwriting(&self, state: State, by: &Event) -> bool {
        let own = i64::from(by.returned.is_some() && by.action.observes() == Some(state));
        self.observers.get(&state).is_some_and(|count| *count > own)
            && self.writers.get(&state).is_none_or(|count| *count == 0)
    }
}
