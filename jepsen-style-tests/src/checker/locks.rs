//! Checks that row locks exclude other lockers and writers.
//!
//! - LOCKS-1. A transaction that commits holds its lock from the locking statement's response until
//!   the commit starts. Two such intervals of one lock never overlap.
//! - LOCKS-2. No write to the row starts and ends within such an interval.
//!
//! Uncommitted transactions are ignored, because they may have lost the lock, for example in a node
//! failure. While nodes fail, committed ones can too, so checking starts at a given time.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Rule, Verdict, Violation};
use crate::history::{Call, History, Kind};
use crate::value::Value;

const SHARED: Rule = Rule {
    name: "shared-lock",
    definition: "Two transactions held the same exclusive lock at once, and both committed.",
};
const IGNORED: Rule = Rule {
    name: "ignored-lock",
    definition: "A write to a row began and ended while another transaction held its lock.",
};

/// Judges the operations that began at `from` or later.
pub fn check(history: &History, from: Duration) -> Verdict<Violation> {
    let mut held: BTreeMap<i64, Vec<Times>> = BTreeMap::new();
    let mut written: BTreeMap<i64, Vec<Times>> = BTreeMap::new();
    for call in history.calls() {
        let (times, by_lock) = match &*call.invoke.f {
            "hold" => (times(&call), &mut held),
            "store" => (write_times(&call), &mut written),
            _ => {
                let what = call.invoke.to_value().edn();
                return Verdict::Unknown(format!("not about a lock: {what}"));
            }
        };
        if let Some((lock, times)) = times
            && u128::from(call.invoke.time_ns) >= from.as_nanos()
        {
            by_lock.entry(lock).or_default().push(times);
        }
    }
    if held.is_empty() {
        return Verdict::Unknown("no lock was held".into());
    }
    let mut violations = Vec::new();
    for (lock, mut times) in held {
        for write in written.remove(&lock).unwrap_or_default() {
            let is_within = |held: &&Times| held.0 <= write.0 && write.1 <= held.1;
            if let Some(held) = times.iter().find(is_within) {
                violations.push(IGNORED.broken(
                    [held.2, write.2],
                    format!(
                        "locks: entry {} wrote row {lock} while that of entry {} was locked",
                        write.2, held.2
                    ),
                ));
            }
        }
        times.sort_unstable();
        // The earlier interval that ends last, which need not be the previous one.
        let mut last = (0, 0, 0);
        for next in times {
            if next.0 < last.1 {
                let together = Duration::from_nanos(last.1.min(next.1) - next.0);
                violations.push(SHARED.broken(
                    [last.2, next.2],
                    format!(
                        "locks: entries {} and {} held lock {lock} together for {together:?}",
                        last.2, next.2
                    ),
                ));
            }
            if next.1 > last.1 {
                last = next;
            }
        }
    }
    Verdict::of(violations)
}

/// Start and end in nanoseconds, and the history index of the completion.
type Times = (u64, u64, u64);

/// Returns the written row and the interval of the write.
fn write_times(call: &Call<'_>) -> Option<(i64, Times)> {
    let ok = call.completion.filter(|completion| completion.kind == Kind::Ok)?;
    Some((ok.value.get("lock")?.as_int()?, (call.invoke.time_ns, ok.time_ns, ok.index)))
}

/// The lock, and from when to when it was held.
fn times(call: &Call<'_>) -> Option<(i64, Times)> {
    let ok = call.completion.filter(|completion| completion.kind == Kind::Ok)?;
    let (locked, committing) = ok.value.get("held")?.as_two()?;
    let ago = |value: &Value| Some(ok.time_ns.saturating_sub(u64::try_from(value.as_int()?).ok()?));
    Some((ok.value.get("lock")?.as_int()?, (ago(locked)?, ago(committing)?, ok.index)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::{Answer, ClientOp};
    use crate::history::Recorder;

    /// Holders of one lock, by the milliseconds of lock and commit; all end at 100.
    fn verdict(holders: &[(u64, u64)], from: u64) -> Verdict<Violation> {
        let ms = Duration::from_millis;
        let mut recorder = Recorder::new(holders.len());
        let hold = ClientOp::Hold { lock: 1, pause: ms(1) };
        for worker in 0..holders.len() {
            recorder.invoke(worker, ms(1), hold.f(), hold.value());
        }
        for (worker, (locked, committing)) in holders.iter().enumerate() {
            let held = Answer::Held(ms(100 - locked), ms(100 - committing));
            recorder.ok(worker, ms(100), hold.ok_value(&held));
        }
        check(&recorder.finish(ms(100)), ms(from))
    }

    #[test]
    fn a_lock_has_one_holder() {
        assert_eq!(verdict(&[(5, 9), (9, 12), (13, 20)], 0), Verdict::Valid);
        let both = verdict(&[(5, 30), (8, 10), (29, 35)], 0);
        assert_eq!(both.violations().len(), 2, "{both}");
        assert!(both.to_string().contains("held lock 1 together for 2ms"), "{both}");
        assert!(matches!(verdict(&[(5, 30), (8, 10)], 2), Verdict::Unknown(_)));
    }

    /// A holder from 10 to 20 ms, and a write.
    fn with_a_write(begin: u64, end: u64) -> usize {
        let ms = Duration::from_millis;
        let mut recorder = Recorder::new(2);
        let (hold, store) =
            (ClientOp::Hold { lock: 1, pause: ms(10) }, ClientOp::Store { lock: 1 });
        recorder.invoke(0, ms(1), hold.f(), hold.value());
        recorder.invoke(1, ms(begin), store.f(), store.value());
        recorder.ok(1, ms(end), store.ok_value(&Answer::Done));
        recorder.ok(0, ms(30), hold.ok_value(&Answer::Held(ms(20), ms(10))));
        check(&recorder.finish(ms(30)), Duration::ZERO).violations().len()
    }

    #[test]
    fn locked_rows_exclude_other_writers() {
        assert_eq!(
            [(8, 12), (12, 22), (2, 9)].map(|(begin, end)| with_a_write(begin, end)),
            [0; 3]
        );
        assert_eq!(with_a_write(12, 18), 1);
    }
}
