//! Checks that each task is dequeued once or remains queued. Based on Jepsen's total queue; order
//! is not checked.
//!
//! - QUEUE-1. No task is dequeued twice, or both dequeued and present at the end.
//! - QUEUE-2. No task appears whose enqueue was never attempted or definitely failed.
//! - QUEUE-3. Missing acknowledged tasks do not outnumber the indeterminate dequeues.

use std::collections::{BTreeMap, BTreeSet};

use super::Verdict;
use crate::history::{History, Kind};
use crate::value::Value;

/// Checks a queue history. Returns unknown unless it ends with a read of the remaining tasks.
pub fn check(history: &History) -> Verdict {
    let mut added: BTreeMap<i64, Kind> = BTreeMap::new();
    let (mut seen, mut unanswered, mut left) = (Vec::new(), 0, None);
    for call in history.calls() {
        let ok = call.completion.filter(|completion| completion.kind == Kind::Ok);
        left = None;
        match (&*call.invoke.f, call.invoke.value.as_int()) {
            ("enqueue", Some(element)) => drop(added.insert(element, call.outcome())),
            ("dequeue", None) => {
                seen.extend(ok.and_then(|ok| ok.value.as_int()));
                unanswered += usize::from(call.outcome() == Kind::Info);
            }
            ("read", None) => left = ok.and_then(|ok| ok.value.as_list()),
            _ => {
                let what = call.invoke.to_value().edn();
                return Verdict::Unknown(format!("not about a queue: {what}"));
            }
        }
    }
    let Some(left) = left else {
        return Verdict::Unknown("the queue was not read at the end".into());
    };
    seen.extend(left.iter().filter_map(Value::as_int));
    let (mut distinct, mut violations) = (BTreeSet::new(), Vec::new());
    for element in seen {
        if !distinct.insert(element) {
            violations.push(format!("queue: task {element} reappeared after it was dequeued"));
        } else if added.get(&element).is_none_or(|outcome| *outcome == Kind::Fail) {
            violations.push(format!("queue: task {element} appeared without being enqueued"));
        }
    }
    added.retain(|element, outcome| *outcome == Kind::Ok && !distinct.contains(element));
    if added.len() > unanswered {
        let lost: Vec<_> = added.keys().collect();
        violations
            .push(format!("queue: tasks {lost:?} are gone, and {unanswered} at most were taken"));
    }
    Verdict::of(violations)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::client::{Answer, ClientOp};
    use crate::history::Recorder;

    /// Checks enqueues of 1, 2 and 3 (failed), dequeues (`None` times out) and a final read.
    fn verdict(taken: &[Option<i64>], left: &[i64]) -> Verdict {
        let mut ops = Vec::new();
        ops.extend([1, 2].map(|element| (ClientOp::Enqueue { element }, Some(Answer::Done))));
        ops.push((ClientOp::Enqueue { element: 3 }, None));
        ops.extend(
            taken.iter().map(|task| (ClientOp::Dequeue, task.map(Some).map(Answer::Register))),
        );
        ops.push((ClientOp::ReadQueue, Some(Answer::Elements(left.to_vec()))));
        let (mut recorder, now) = (Recorder::new(1), Duration::ZERO);
        for (op, answer) in ops {
            recorder.invoke(0, now, op.f(), op.value());
            match answer {
                Some(answer) => recorder.ok(0, now, op.ok_value(&answer)),
                None if op == ClientOp::Dequeue => recorder.info(0, now, "timeout"),
                None => recorder.fail(0, now, "said so"),
            }
        }
        check(&recorder.finish(now))
    }

    #[test]
    fn every_rule_is_checked() {
        assert_eq!(verdict(&[Some(2)], &[1]), Verdict::Valid);
        assert_eq!(verdict(&[None], &[1]), Verdict::Valid);
        for (verdict, what) in [
            (verdict(&[Some(1), Some(1)], &[2]), "1 reappeared after it was dequeued"),
            (verdict(&[Some(1)], &[1, 2]), "1 reappeared after it was dequeued"),
            (verdict(&[Some(3)], &[1, 2]), "3 appeared without being enqueued"),
            (verdict(&[None], &[]), "[1, 2] are gone"),
        ] {
            assert!(verdict.violations().iter().any(|found| found.contains(what)), "{verdict}");
        }
    }
}
