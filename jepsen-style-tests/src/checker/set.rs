//! Checks that sets never lose elements.
//!
//! - SET-1. A read contains every element acknowledged before it began.
//! - SET-2. It contains no duplicate, and no element whose add was never attempted or definitely
//!   failed.
//! - SET-3. An element seen by one read appears in every later read.

use std::collections::{BTreeMap, BTreeSet};

use super::{Rule, Verdict, Violation};
use crate::history::{History, Kind};
use crate::value::Value;

const MISSING: Rule = Rule {
    name: "missing-element",
    definition: "A read lacks a row that was acknowledged, or that another read had shown, before \
        it began.",
};
const UNEXPECTED: Rule = Rule {
    name: "unexpected-element",
    definition: "A read shows a row whose insert had failed, or was never attempted.",
};
const DUPLICATE: Rule = Rule { name: "duplicate-element", definition: "A read shows a row twice." };

#[derive(Default)]
struct Set {
    /// Maps each element to the history index from which it must be present.
    there: BTreeMap<i64, u64>,
    /// Maps each element to the invocation of its add.
    tried: BTreeMap<i64, u64>,
    failed: BTreeSet<i64>,
    /// Start, end and result of each read.
    reads: Vec<(u64, u64, Vec<i64>)>,
    last_add: u64,
}

/// Checks a set history. Returns unknown unless each set was read after its last add.
pub fn check(history: &History) -> Verdict<Violation> {
    let mut sets: BTreeMap<i64, Set> = BTreeMap::new();
    for call in history.calls() {
        let strange = || format!("not about a set: {}", call.invoke.to_value().edn());
        let Some((set, element)) = call.invoke.value.as_two() else {
            return Verdict::Unknown(strange());
        };
        let Some(set) = set.as_int() else { return Verdict::Unknown(strange()) };
        let set = sets.entry(set).or_default();
        let ok = call.completion.filter(|completion| completion.kind == Kind::Ok);
        match (&*call.invoke.f, element.as_int()) {
            ("add", Some(element)) => {
                set.tried.insert(element, call.invoke.index);
                set.last_add = set.last_add.max(ok.unwrap_or(call.invoke).index);
                if let Some(ok) = ok {
                    set.there.insert(element, ok.index);
                } else if call.outcome() == Kind::Fail {
                    set.failed.insert(element);
                }
            }
            ("read", None) => {
                let Some(ok) = ok else { continue };
                let shown = ok.value.as_two().and_then(|(_, shown)| shown.as_list());
                let Some(shown) = shown else { return Verdict::Unknown(strange()) };
                let shown = shown.iter().filter_map(Value::as_int).collect();
                set.reads.push((call.invoke.index, ok.index, shown));
            }
            _ => return Verdict::Unknown(strange()),
        }
    }
    sets.into_iter().map(|(number, set)| set.check(number)).fold(Verdict::Valid, Verdict::and)
}

impl Set {
    fn check(mut self, number: i64) -> Verdict<Violation> {
        for (_, end, shown) in &self.reads {
            for element in shown {
                let since = self.there.entry(*element).or_insert(*end);
                *since = (*since).min(*end);
            }
        }
        let mut violations = Vec::new();
        for (begin, end, shown) in &self.reads {
            let mut report_violation = |rule: &'static Rule, what: &str, elements: Vec<i64>| {
                if let Some(first) = elements.first() {
                    let text =
                        format!("set {number}: the read [{begin}..{end}] {what} {elements:?}");
                    let add = self.tried.get(first).filter(|_| *rule != DUPLICATE);
                    violations.push(rule.broken(add.copied().into_iter().chain([*end]), text));
                }
            };
            let distinct: BTreeSet<i64> = shown.iter().copied().collect();
            let missing = |(element, since): (&i64, &u64)| {
                (since < begin && !distinct.contains(element)).then_some(*element)
            };
            report_violation(&MISSING, "lacks", self.there.iter().filter_map(missing).collect());
            let wrong = |element: &&i64| {
                !self.tried.contains_key(*element) || self.failed.contains(*element)
            };
            report_violation(
                &UNEXPECTED,
                "shows elements that were never added:",
                distinct.iter().filter(wrong).copied().collect(),
            );
            if distinct.len() < shown.len() {
                report_violation(&DUPLICATE, "shows some elements twice:", shown.clone());
            }
        }
        let read_at_end = self.reads.iter().any(|(begin, ..)| *begin >= self.last_add);
        let silent = match read_at_end {
            true => Verdict::Valid,
            false => Verdict::Unknown(format!("set {number}: not read after its last addition")),
        };
        Verdict::of(violations).and(silent)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::client::{Answer, ClientOp};
    use crate::history::Recorder;

    /// Additions of 1 (ok), 2 (unknown) and 3 (failed), and then these reads.
    fn verdict(reads: &[&[i64]]) -> Verdict<Violation> {
        let now = Duration::ZERO;
        let mut recorder = Recorder::new(1);
        for element in 1..=3 {
            let add = ClientOp::Add { set: 4, element };
            recorder.invoke(0, now, add.f(), add.value());
            match element {
                1 => recorder.ok(0, now, add.ok_value(&Answer::Done)),
                2 => recorder.info(0, now, "timeout"),
                _ => recorder.fail(0, now, "said so"),
            }
        }
        for shown in reads {
            let read = ClientOp::ReadSet { set: 4 };
            recorder.invoke(0, now, read.f(), read.value());
            recorder.ok(0, now, read.ok_value(&Answer::Elements(shown.to_vec())));
        }
        check(&recorder.finish(now))
    }

    #[test]
    fn every_rule_is_checked() {
        assert_eq!(verdict(&[&[1], &[2, 1]]), Verdict::Valid);
        for (reads, what) in [
            (&[&[2][..]][..], "lacks [1]"),
            (&[&[1, 2], &[1]], "lacks [2]"),
            (&[&[1, 3]], "never added: [3]"),
            (&[&[1, 9]], "never added: [9]"),
            (&[&[1, 1]], "twice"),
        ] {
            let verdict = verdict(reads);
            assert!(
                verdict.violations().iter().any(|found| found.text.contains(what)),
                "{verdict}"
            );
        }
        assert!(matches!(verdict(&[]), Verdict::Unknown(_)));
    }
}
