//! Checks that a sequence never returns a number twice. Gaps and any order are allowed.

use std::collections::BTreeMap;

use super::{Rule, Verdict, Violation};
use crate::history::{History, Kind};

const REPEATED: Rule =
    Rule { name: "repeated-number", definition: "A sequence gave out the same number twice." };

/// Judges a history of numbers that were asked for.
pub fn check(history: &History) -> Verdict<Violation> {
    let (mut given, mut violations) = (BTreeMap::new(), Vec::new());
    for ok in history
        .calls()
        .into_iter()
        .filter_map(|call| call.completion)
        .filter(|op| op.kind == Kind::Ok)
    {
        let Some(number) = ok.value.as_int().filter(|_| ok.f == "generate") else {
            return Verdict::Unknown(format!("no number: {}", ok.to_value().edn()));
        };
        if let Some(other) = given.insert(number, ok.index) {
            let text = format!("sequence: the entries {other} and {} got {number}", ok.index);
            violations.push(REPEATED.broken([other, ok.index], text));
        }
    }
    if given.is_empty() {
        Verdict::Unknown("no number was given out".into())
    } else {
        Verdict::of(violations)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::client::{Answer, ClientOp};
    use crate::history::Recorder;

    #[test]
    fn a_number_is_given_out_once() {
        let verdict = |numbers: &[i64]| {
            let (mut recorder, now, op) = (Recorder::new(1), Duration::ZERO, ClientOp::Generate);
            for number in numbers {
                recorder.invoke(0, now, op.f(), op.value());
                recorder.ok(0, now, op.ok_value(&Answer::Counted(*number)));
            }
            check(&recorder.finish(now))
        };
        assert_eq!(verdict(&[7, 2]), Verdict::Valid);
        assert_eq!(verdict(&[7, 2, 7]).violations().len(), 1);
        assert!(matches!(verdict(&[]), Verdict::Unknown(_)));
    }
}
