//! Checks that each task is dequeued once or remains queued. Based on Jepsen's total queue; order
//! is not checked.
//!
//! - QUEUE-1. No task is dequeued twice, or both dequeued and present at the end.
//! - QUEUE-2. No task appears whose enqueue was never attempted or definitely failed.
//! - QUEUE-3. Missing acknowledged tasks do not outnumber the indeterminate dequeues.

use std::collections::BTreeMap;

use super::{Rule, Verdict, Violation};
use crate::history::{History, Kind};
use crate::value::Value;

const REPEATED: Rule = Rule {
    name: "repeated-task",
    definition: "A task was dequeued twice, or is still in the queue after it was dequeued.",
};
const UNEXPECTED: Rule = Rule {
    name: "unexpected-task",
    definition: "A task appeared whose enqueue had failed, or was never attempted.",
};
const LOST: Rule = Rule {
    name: "lost-task",
    definition: "An acknowledged task was neither dequeued nor left in the queue.",
};

/// Checks a queue history. Returns unknown unless it ends with a read of the remaining tasks.
pub fn check(history: &History) -> Verdict<Violation> {
    // Tasks go with the index of the entry that shows them.
    let mut added: BTreeMap<i64, (Kind, u64)> = BTreeMap::new();
    let (mut seen, mut unanswered, mut left) = (Vec::new(), 0, None);
    for call in history.calls() {
        let ok = call.completion.filter(|completion| completion.kind == Kind::Ok);
        left = None;
        match (&*call.invoke.f, call.invoke.value.as_int()) {
            ("enqueue", Some(element)) => {
                added.insert(element, (call.outcome(), call.invoke.index));
            }
            ("dequeue", None) => {
                seen.extend(ok.and_then(|ok| Some((ok.value.as_int()?, ok.index))));
                unanswered += usize::from(call.outcome() == Kind::Info);
            }
            ("read", None) => left = ok.and_then(|ok| Some((ok.value.as_list()?, ok.index))),
            _ => {
                let what = call.invoke.to_value().edn();
                return Verdict::Unknown(format!("not about a queue: {what}"));
            }
        }
    }
    let Some((left, read)) = left else {
        return Verdict::Unknown("the queue was not read at the end".into());
    };
    seen.extend(left.iter().filter_map(Value::as_int).map(|element| (element, read)));
    let (mut distinct, mut violations) = (BTreeMap::new(), Vec::new());
    for (element, entry) in seen {
        let enqueue = added.get(&element);
        if let Some(earlier) = distinct.insert(element, entry) {
            let text = format!("queue: task {element} reappeared after it was dequeued");
            violations.push(REPEATED.broken([earlier, entry], text));
        } else if enqueue.is_none_or(|(outcome, _)| *outcome == Kind::Fail) {
            let text = format!("queue: task {element} appeared without being enqueued");
            let entries = enqueue.map(|(_, entry)| *entry).into_iter().chain([entry]);
            violations.push(UNEXPECTED.broken(entries, text));
        }
    }
    added.retain(|element, (outcome, _)| *outcome == Kind::Ok && !distinct.contains_key(element));
    if added.len() > unanswered {
        let lost: Vec<_> = added.keys().collect();
        let text = format!("queue: tasks {lost:?} are gone, and {unanswered} at most were taken");
        violations.push(LOST.broken(added.values().map(|(_, entry)| *entry).chain([read]), text));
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
    fn verdict(taken: &[Option<i64>], left: &[i64]) -> Verdict<Violation> {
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
            assert!(
                verdict.violations().iter().any(|found| found.text.contains(what)),
                "{verdict}"
            );
        }
    }
}
