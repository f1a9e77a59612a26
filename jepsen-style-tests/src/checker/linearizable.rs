//! Checks registers for linearizability: some order of the operations must respect real time and
//! explain every result.
//!
//! A history is linearizable iff each key's part is, so keys are searched separately (see
//! `search`).
//!
//! Every prefix of a linearizable history is linearizable, so bisection finds the return that
//! causes a violation. The report shows a legal order of the operations that returned earlier, and
//! the operations in flight at that point.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::register::{Action, Event, events_by_key};
use super::search::{Outcome, search};
use super::{Rule, Verdict};
use crate::history::History;

/// The violation that this checker finds.
pub const NOT_LINEARIZABLE: Rule = Rule {
    name: "not-linearizable",
    definition: "No order of a key's operations both respects real time and explains their results. \
        The operation marked broken cannot follow those that fit.",
};
/// Step limit per key. A valid history of 400 operations takes a few thousand steps.
pub const DEFAULT_BUDGET: u64 = 1_000_000;
/// Number of operations shown before a violation.
const FITTING_SHOWN: usize = 8;

/// Checks every key of a register history. `budget` limits the steps of each search.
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
    /// Other operations in flight at that point and not in the prefix.
    beside: Vec<Event>,
}

/// An operation's role in a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Part of the legal prefix.
    Fits,
    /// With its return no legal order is left.
    Broken,
    /// In flight at the violation.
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
    /// Locates the violation in `events`, which must not be linearizable.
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
            culprit: *culprit.expect("every return belongs to an operation"),
            beside: events.iter().filter(under_way).copied().collect(),
            // Restore the return times that `cut` removed.
            prefix: prefix.iter().map(|event| all[&event.invoked]).collect(),
        }
    }

    /// Returns the end of the legal prefix, the culprit and the concurrent operations.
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

/// Truncates the history at `end`. Pending writes become indeterminate; pending reads are dropped.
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
