//! Linearizability of registers: is there one order of the operations which respects real time and in which
//! every result is right?
//!
//! A history is linearizable iff each key's part is, so every key is searched on its own (see `search`).
//!
//! A history that is linearizable stays so when it is cut short. So a violation happens at one moment, the return
//! of one operation, and bisection finds it: the report shows an order for all that returned before, and what
//! was under way when it ended. What comes later does not matter.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::Verdict;
use super::register::{Action, Event, events_by_key};
use super::search::{Outcome, search};
use crate::history::History;

/// Steps for one key before the checker gives up. A sound key of 400 operations takes some thousands.
pub const DEFAULT_BUDGET: u64 = 1_000_000;
/// So many of the operations before a violation are shown.
const FITTING_SHOWN: usize = 8;

/// Judges every key of a register history. `budget` bounds the steps of each search on one key.
pub fn check(history: &History, budget: u64) -> Verdict {
    analyse(history, budget).0
}

/// As [`check`], and where each key that is not linearizable stops being so.
pub fn analyse(history: &History, budget: u64) -> (Verdict, Vec<Stuck>) {
    let keys = match events_by_key(history) {
        Ok(keys) => keys,
        Err(why) => return (Verdict::Unknown(why), Vec::new()),
    };
    let (mut verdict, mut all) = (Verdict::Valid, Vec::new());
    for (key, events) in keys {
        verdict = verdict.and(match search(&events, budget) {
            Outcome::Linearizable(_) => Verdict::Valid,
            Outcome::OutOfBudget => {
                Verdict::Unknown(format!("key {key}: no verdict within {budget} steps"))
            }
            Outcome::Stuck => {
                let stuck = Stuck::find(key, &events, budget);
                let text = stuck.to_string();
                all.push(stuck);
                Verdict::Invalid(vec![text])
            }
        });
    }
    (verdict, all)
}

/// Where a key's history stops being linearizable.
pub struct Stuck {
    key: i64,
    /// How many operations returned before.
    returned: usize,
    /// A legal order of them, with others that were under way.
    prefix: Vec<Event>,
    /// The operation with whose return no legal order is left.
    culprit: Event,
    /// What else was under way at that moment, and is not in the prefix.
    beside: Vec<Event>,
}

/// What an operation has to do with a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// It has a place in a legal order of what came before.
    Fits,
    /// With its return no legal order is left.
    Broken,
    /// It was under way then.
    Beside,
}

impl Role {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Role::Fits => "fits",
            Role::Broken => "broken",
            Role::Beside => "beside",
        }
    }
}

impl Stuck {
    /// `events` are not linearizable.
    fn find(key: i64, events: &[Event], budget: u64) -> Self {
        let mut returns: Vec<u64> = events.iter().filter_map(|event| event.returned).collect();
        returns.sort_unstable();
        let (mut sound, mut broken) = (0, returns.len());
        let mut prefix = Vec::new();
        while broken - sound > 1 {
            let middle = (sound + broken) / 2;
            match search(&cut(events, returns[middle - 1]), budget) {
                Outcome::Linearizable(order) => (sound, prefix) = (middle, order),
                Outcome::Stuck => broken = middle,
                Outcome::OutOfBudget => break,
            }
        }
        let end = returns[broken - 1];
        let all: BTreeMap<u64, Event> =
            events.iter().map(|event| (event.invoked, *event)).collect();
        let placed: BTreeSet<u64> = prefix.iter().map(|event| event.invoked).collect();
        let under_way = |event: &&Event| {
            event.invoked < end
                && event.returned.is_none_or(|returned| returned > end)
                && !placed.contains(&event.invoked)
        };
        let culprit = events.iter().find(|event| event.returned == Some(end));
        Stuck {
            key,
            returned: sound,
            culprit: *culprit.expect("every return is of an operation"),
            beside: events.iter().filter(under_way).copied().collect(),
            // With their own ends, not those of the cut.
            prefix: prefix.iter().map(|event| all[&event.invoked]).collect(),
        }
    }

    /// The operations that tell it: the last that fit, in their legal order; the culprit; and those beside it.
    pub(crate) fn shown(&self) -> impl Iterator<Item = (Role, &Event)> {
        let fitting = self.prefix[self.hidden()..].iter().map(|event| (Role::Fits, event));
        let beside = self.beside.iter().map(|event| (Role::Beside, event));
        fitting.chain([(Role::Broken, &self.culprit)]).chain(beside)
    }

    fn hidden(&self) -> usize {
        self.prefix.len().saturating_sub(FITTING_SHOWN)
    }
}

impl fmt::Display for Stuck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "key {}: not linearizable; the first {} operations to return have a legal order, with the next \
             there is none",
            self.key, self.returned
        )?;
        if self.hidden() > 0 {
            write!(f, "\n  after {} operations that fit:", self.hidden())?;
        }
        self.shown().try_for_each(|(role, event)| write!(f, "\n  {:8}{event}", role.name()))
    }
}

/// The history as it stood at the moment `end`: what had not returned was unknown, and reads told nothing.
fn cut(events: &[Event], end: u64) -> Vec<Event> {
    let begun = events.iter().filter(|event| event.invoked < end);
    begun
        .map(|event| Event {
            returned: event.returned.filter(|returned| *returned <= end),
            ..*event
        })
        .filter(|event| event.returned.is_some() || !matches!(event.action, Action::Read(_)))
        .collect()
}

#[cfg(test)]
mod tests;
