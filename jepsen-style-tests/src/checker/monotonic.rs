//! Counters: each increment gives a value of its own, and values grow with time.
//!
//! - MONOTONIC-1. No two increments return the same value.
//! - MONOTONIC-2. One that began after another had ended returns more.
//! - MONOTONIC-3. The last value is no more than all increments that may have happened.

use std::collections::BTreeMap;

use super::{Rule, Verdict, Violation};
use crate::history::{History, Kind, Op};

const REPEATED: Rule = Rule {
    name: "lost-increment",
    definition: "Two increments of a counter returned the same value, so one overwrote the other.",
};
const FALLING: Rule = Rule {
    name: "falling-counter",
    definition: "An increment returned less than one that had ended before it began.",
};
const EXCESS: Rule = Rule {
    name: "extra-increment",
    definition: "A counter exceeds the number of increments that may have happened: one was \
        applied twice, or after it had failed.",
};

/// The observed increments of a counter.
#[derive(Default)]
struct Counter<'a> {
    /// Begin, end and result of each increment that certainly happened.
    known: Vec<(&'a Op, &'a Op, i64)>,
    /// Number of increments that may have taken effect.
    possible: i64,
}

/// Judges a history of counters that began at zero.
pub fn check(history: &History) -> Verdict<Violation> {
    let mut counters: BTreeMap<i64, Counter<'_>> = BTreeMap::new();
    for call in history.calls() {
        let strange = || format!("no increment: {}", call.invoke.to_value().edn());
        let counter = call.invoke.value.as_two().and_then(|(counter, _)| counter.as_int());
        let Some(counter) = counter.filter(|_| call.invoke.f == "increment") else {
            return Verdict::Unknown(strange());
        };
        let Counter { known, possible } = counters.entry(counter).or_default();
        *possible += i64::from(call.outcome() != Kind::Fail);
        let Some(ok) = call.completion.filter(|completion| completion.kind == Kind::Ok) else {
            continue;
        };
        match ok.value.as_two().and_then(|(_, value)| value.as_int()) {
            Some(value) => known.push((call.invoke, ok, value)),
            None => return Verdict::Unknown(strange()),
        }
    }
    if counters.values().all(|counter| counter.known.is_empty()) {
        return Verdict::Unknown("no counter was incremented".into());
    }
    let mut violations = Vec::new();
    for (counter, Counter { mut known, possible }) in counters {
        known.sort_by_key(|(_, ok, value)| (*value, ok.index));
        let mut report_violation = |rule: &'static Rule, entries: Vec<u64>, what: String| {
            violations.push(rule.broken(entries, format!("counter {counter}: {what}")));
        };
        // Earliest completion among the increments that returned a higher value.
        let mut ended = u64::MAX;
        for (place, (invoke, ok, value)) in known.iter().enumerate().rev() {
            if let Some((_, other, _)) = known.get(place + 1).filter(|(.., next)| next == value) {
                report_violation(
                    &REPEATED,
                    vec![ok.index, other.index],
                    format!("{value} was returned by the entries {} and {}", ok.index, other.index),
                );
            } else if ended < invoke.index {
                report_violation(
                    &FALLING,
                    vec![ended, ok.index],
                    format!("entry {} returned {value}, after entry {ended} had more", ok.index),
                );
            }
            ended = ended.min(ok.index);
        }
        if let Some((_, ok, last)) = known.last().filter(|(.., last)| *last > possible) {
            report_violation(
                &EXCESS,
                vec![ok.index],
                format!("it is {last} after {possible} increments at most"),
            );
        }
    }
    Verdict::of(violations)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::client::{Answer, ClientOp};
    use crate::history::Recorder;

    /// Increments one after another; `None` is unknown.
    fn verdict(values: &[Option<i64>]) -> Verdict<Violation> {
        let now = Duration::ZERO;
        let mut recorder = Recorder::new(1);
        for value in values {
            let op = ClientOp::Increment { counter: 0 };
            recorder.invoke(0, now, op.f(), op.value());
            match value {
                Some(value) => recorder.ok(0, now, op.ok_value(&Answer::Counted(*value))),
                None => recorder.info(0, now, "timeout"),
            }
        }
        check(&recorder.finish(now))
    }

    #[test]
    fn every_rule_is_checked() {
        assert_eq!(verdict(&[Some(1), None, Some(2), None, Some(4)]), Verdict::Valid);
        for (values, what) in [
            (&[Some(1), Some(1)][..], "1 was returned by the entries 1 and 3"),
            (&[Some(2), Some(1)], "after entry 1 had more"),
            (&[Some(1), Some(3)], "it is 3 after 2"),
        ] {
            let verdict = verdict(values);
            assert!(
                verdict.violations().iter().any(|found| found.text.contains(what)),
                "{verdict}"
            );
        }
        assert!(matches!(verdict(&[None]), Verdict::Unknown(_)));
    }
}
