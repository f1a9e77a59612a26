//! Checks for write skew: under serializability, each pair of keys sums to 0 or 100.
//!
//! A deposit reads both keys and adds 100 to one if the sum is 0. A withdrawal takes 100 from one
//! if the sum is 100. Concurrent withdrawals can write different keys, so the database must also
//! protect reads.
//!
//! - PAIRS-1. Every successful operation saw a sum of 0 or 100.
//! - PAIRS-2. Its write follows from the values it read.
//! - PAIRS-3. A pair's writes form one walk from the initial to the final values: each state that
//!   was left must have been entered. Each indeterminate write allows one missing step. This finds
//!   lost updates that preserve the sum. It requires serializability and, for the final values,
//!   single-key linearizability, but no real-time order of transactions.

use std::collections::BTreeMap;

use super::{Rule, Verdict, Violation};
use crate::history::{Call, History, Kind};
use crate::value::Value;

const SKEW: Rule = Rule {
    name: "write-skew",
    definition: "A pair of rows sums to neither 0 nor 100. Each transaction keeps that rule \
        alone, so two of them read the pair and then wrote different rows.",
};
const WRONG_WRITE: Rule = Rule {
    name: "wrong-write",
    definition: "A transaction wrote a value that does not follow from what it read.",
};
const LOST: Rule = Rule {
    name: "lost-write",
    definition: "A pair's committed writes cannot be arranged to lead from its first values to \
        its last.",
};

/// The values of every pair before the first operation.
pub const INITIAL: (i64, i64) = (100, 0);

type Values = (i64, i64);

#[derive(Default)]
struct Pair {
    /// For each state: how often it was entered, less how often it was left.
    balance: BTreeMap<Values, i64>,
    unknown: i64,
    last_write: u64,
    /// The last two operations that changed it, which are the likely cause of a wrong sum.
    writers: [Option<u64>; 2],
    /// Begin and result of the latest read.
    last_read: Option<(u64, Values)>,
}

/// Checks a pairs history. Returns unknown unless every pair was read after its last write.
pub fn check(history: &History) -> Verdict<Violation> {
    let mut violations = Vec::new();
    let mut pairs: BTreeMap<i64, Pair> = BTreeMap::new();
    for call in history.calls() {
        let Some(number) = pair_of(&call) else {
            return Verdict::Unknown(format!("not about a pair: {}", call.invoke.to_value().edn()));
        };
        let pair = pairs.entry(number).or_default();
        let writes = call.invoke.f != "read";
        match (call.outcome(), call.completion) {
            (Kind::Ok, Some(completion)) => {
                let op = || completion.to_value().edn();
                let Some(seen) = values_seen(&completion.value, writes) else {
                    return Verdict::Unknown(format!("no values in {}", op()));
                };
                if !matches!(seen.0 + seen.1, 0 | 100) {
                    let entries = pair.writers.into_iter().flatten().chain([completion.index]);
                    let text = format!("pair {number}: sum {}: {}", seen.0 + seen.1, op());
                    violations.push(SKEW.broken(entries, text));
                }
                if writes {
                    match after(&completion.f, &completion.value, seen) {
                        Some(Some(then)) => {
                            *pair.balance.entry(seen).or_default() -= 1;
                            *pair.balance.entry(then).or_default() += 1;
                            pair.writers = [pair.writers[1], Some(completion.index)];
                        }
                        Some(None) => {}
                        None => {
                            let text = format!("pair {number}: invariant violated: {}", op());
                            violations.push(WRONG_WRITE.broken([completion.index], text));
                        }
                    }
                } else {
                    pair.last_read = pair.last_read.max(Some((call.invoke.index, seen)));
                }
            }
            (Kind::Info | Kind::Invoke, _) if writes => pair.unknown += 1,
            _ => {}
        }
        if writes {
            // An indeterminate write may finish at any time, so use its invocation.
            let known = call.completion.filter(|_| call.outcome() == Kind::Ok);
            pair.last_write = pair.last_write.max(known.unwrap_or(call.invoke).index);
        }
    }
    let walks = pairs.into_iter().map(|(number, pair)| pair.check_walk(number));
    walks.fold(Verdict::of(violations), Verdict::and)
}

impl Pair {
    /// Checks that the writes form one walk (PAIRS-3).
    fn check_walk(mut self, number: i64) -> Verdict<Violation> {
        let (end, silent) = match self.last_read {
            Some((read, values)) if read >= self.last_write => (Some(values), Verdict::Valid),
            _ => {
                let why = format!("pair {number}: no read succeeded after its last write");
                (None, Verdict::Unknown(why))
            }
        };
        *self.balance.entry(INITIAL).or_default() += 1;
        if let Some(end) = end {
            *self.balance.entry(end).or_default() -= 1;
        }
        // A missing step leaves a deficit of one in the state it entered. An indeterminate write
        // that applies after the last read adds no deficit.
        let unentered: i64 =
            self.balance.values().filter(|balance| **balance < 0).map(|b| -b).sum();
        if unentered <= self.unknown {
            return silent;
        }
        let mut text = format!(
            "pair {number}: its writes form no path from {INITIAL:?} to {}; {} unknown writes cannot explain the difference:",
            end.map_or("any end".to_owned(), |end| format!("{end:?}")),
            self.unknown
        );
        for (values, balance) in self.balance.iter().filter(|(_, balance)| **balance != 0) {
            let (count, what) = (balance.abs(), if *balance < 0 { "left" } else { "entered" });
            text += &format!("\n  {values:?} was {what} {count} times too often");
        }
        Verdict::Invalid(vec![LOST.broken([], text)]).and(silent)
    }
}

fn pair_of(call: &Call<'_>) -> Option<i64> {
    match &*call.invoke.f {
        "read" => call.invoke.value.as_two()?.0.as_int(),
        "deposit" | "withdraw" => call.invoke.value.get("pair")?.as_int(),
        _ => None,
    }
}

fn values_seen(value: &Value, writes: bool) -> Option<Values> {
    let (a, b) = if writes { value.get("read")?.as_two()? } else { value.as_two()?.1.as_two()? };
    Some((a.as_int()?, b.as_int()?))
}

/// Returns the values after an operation that read `seen`: `Some(None)` if it correctly wrote
/// nothing, `None` if its write was wrong (PAIRS-2).
fn after(f: &str, value: &Value, seen: Values) -> Option<Option<Values>> {
    let (when, change) = if f == "deposit" { (0, 100) } else { (100, -100) };
    let wrote = value.get("wrote")?;
    if seen.0 + seen.1 != when {
        return (*wrote == Value::Nil).then_some(None);
    }
    let on_a = value.get("side")?.name()? == "a";
    let then = if on_a { (seen.0 + change, seen.1) } else { (seen.0, seen.1 + change) };
    let expected = if on_a { then.0 } else { then.1 };
    (*wrote == Value::Int(expected)).then_some(Some(then))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::client::{Answer, ClientOp, ReadMode, Side};
    use crate::history::Recorder;

    const NOW: Duration = Duration::ZERO;

    enum PairOp {
        Deposit(Side, Values),
        Withdraw(Side, Values),
        Unknown(Side),
        WrongWrite(Values),
        Reads(Values),
    }
    use PairOp::*;

    fn verdict(script: &[PairOp]) -> Verdict<Violation> {
        let mut recorder = Recorder::new(1);
        let (pair, mode, pause) = (3, ReadMode::Plain, NOW);
        for does in script {
            let op = match does {
                Deposit(side, _) => ClientOp::Deposit { pair, side: *side, mode, pause },
                Withdraw(side, _) | Unknown(side) => {
                    ClientOp::Withdraw { pair, side: *side, mode, pause }
                }
                WrongWrite(_) => ClientOp::Withdraw { pair, side: Side::A, mode, pause },
                Reads(_) => ClientOp::ReadPair { pair },
            };
            recorder.invoke(0, NOW, op.f(), op.value());
            let wrote = |a, b| match does {
                WrongWrite(_) => Some(17),
                _ => op.pair_write(a, b),
            };
            match *does {
                Unknown(_) => recorder.info(0, NOW, "timeout"),
                Deposit(_, (a, b)) | Withdraw(_, (a, b)) | WrongWrite((a, b)) | Reads((a, b)) => {
                    recorder.ok(0, NOW, op.ok_value(&Answer::Pair { a, b, wrote: wrote(a, b) }));
                }
            }
        }
        check(&recorder.finish(NOW))
    }

    fn found(script: &[PairOp], what: &str) {
        let verdict = verdict(script);
        assert!(verdict.violations().iter().any(|v| v.text.contains(what)), "{verdict}");
    }

    #[test]
    fn sound_histories_are_valid() {
        let walk = [
            Withdraw(Side::B, (100, 0)),
            Withdraw(Side::A, (100, -100)),
            Deposit(Side::A, (100, -100)),
            Reads((200, -100)),
        ];
        assert_eq!(verdict(&walk), Verdict::Valid);
        assert_eq!(verdict(&[Unknown(Side::A), Reads((100, 0))]), Verdict::Valid);
        assert_eq!(verdict(&[Unknown(Side::A), Reads((0, 0))]), Verdict::Valid);
        let unknown_in_between = [Unknown(Side::A), Deposit(Side::B, (0, 0)), Reads((0, 100))];
        assert_eq!(verdict(&unknown_in_between), Verdict::Valid);
    }

    #[test]
    fn every_rule_is_checked() {
        found(&[Reads((0, -100))], "sum -100");
        found(&[Withdraw(Side::A, (100, 100)), Reads((100, 0))], "sum 200");
        found(&[WrongWrite((100, 0)), Reads((100, 0))], "invariant violated");
        found(&[WrongWrite((0, 0)), Reads((100, 0))], "invariant violated");
    }

    #[test]
    fn lost_updates_are_detected_despite_a_correct_sum() {
        let lost = [Withdraw(Side::A, (100, 0)), Reads((100, 0))];
        found(&lost, "no path from (100, 0) to (100, 0)");
        let twice = [Withdraw(Side::A, (100, 0)), Withdraw(Side::A, (100, 0)), Reads((0, 0))];
        found(&twice, "(100, 0) was left 1 times too often");
    }

    #[test]
    fn verdict_is_unknown_without_a_final_read() {
        assert!(matches!(verdict(&[Withdraw(Side::A, (100, 0))]), Verdict::Unknown(_)));
    }
}
