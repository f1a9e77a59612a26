//! Checks for phantoms: when transactions insert a row only if a search finds none, at most one
//! succeeds.
//!
//! Based on Jepsen's test of Adya's predicate anomaly: in any serial order, the later search would
//! see the earlier insert. Keys guarded by a constraint are checked the same way.

use std::collections::BTreeMap;

use super::{Rule, Verdict, Violation};
use crate::history::{History, Kind};

const TWICE: Rule = Rule {
    name: "conflicting-claims",
    definition: "Several transactions claimed one key, although a search or a constraint should \
        have shown each the claim of the other.",
};

/// Judges a history of claims.
pub fn check(history: &History) -> Verdict<Violation> {
    let mut claims: BTreeMap<i64, Vec<u64>> = BTreeMap::new();
    for call in history.calls() {
        let key = call.invoke.value.get("key").and_then(|key| key.as_int());
        let Some(key) = key.filter(|_| call.invoke.f == "claim") else {
            return Verdict::Unknown(format!("no claim: {}", call.invoke.to_value().edn()));
        };
        if let Some(ok) = call.completion.filter(|completion| completion.kind == Kind::Ok) {
            claims.entry(key).or_default().push(ok.index);
        }
    }
    if claims.is_empty() {
        return Verdict::Unknown("nothing was claimed".into());
    }
    let twice = claims.into_iter().filter(|(_, entries)| entries.len() > 1);
    let describe = |(key, entries): (i64, Vec<u64>)| {
        let text = format!("key {key} was claimed by the entries {entries:?}");
        TWICE.broken(entries, text)
    };
    Verdict::of(twice.map(describe).collect())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::client::{Answer, ClientOp, Guard, Side};
    use crate::history::Recorder;

    #[test]
    fn a_key_is_claimed_once() {
        let now = Duration::ZERO;
        let verdict = |keys: &[u64]| {
            let mut recorder = Recorder::new(1);
            for key in keys {
                let op = ClientOp::Claim { key: *key, side: Side::B, guard: Guard::Search };
                recorder.invoke(0, now, op.f(), op.value());
                recorder.ok(0, now, op.ok_value(&Answer::Done));
            }
            check(&recorder.finish(now))
        };
        assert_eq!(verdict(&[1, 2]), Verdict::Valid);
        assert_eq!(verdict(&[1, 2, 1]).violations().len(), 1);
        assert!(matches!(verdict(&[]), Verdict::Unknown(_)));
    }
}
