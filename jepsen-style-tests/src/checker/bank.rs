//! Checks that transfers between accounts preserve the total.
//!
//! Every successful read of all accounts, including the final one, must show:
//!
//! - BANK-1. each account exactly once, with a balance, and no others;
//! - BANK-2. the initial total;
//! - BANK-3. no negative balance, since transfers check their funds.
//!
//! Only BANK-2 applies to a sum computed by the database.
//!
//! A temporarily wrong total is read skew. A permanent one is a lost update or a partial commit.

use std::collections::BTreeMap;

use super::{Rule, Verdict, Violation};
use crate::history::{Call, History, Kind, Op};
use crate::value::Value;

const WRONG_TOTAL: Rule = Rule {
    name: "wrong-total",
    definition: "The accounts do not sum to their initial total. If later reads agree, an update \
        was lost or a transfer committed in part. Otherwise a read mixed two states.",
};
const WRONG_ACCOUNTS: Rule = Rule {
    name: "wrong-accounts",
    definition: "A read does not show each account exactly once, with a balance.",
};
const OVERDRAFT: Rule = Rule {
    name: "negative-balance",
    definition: "An account is overdrawn, although each transfer checks its funds.",
};

/// The most violations that get the transfers before them. Each costs a pass over the history.
const MAX_EXPLAINED: usize = 8;

/// Checks a history of `accounts` accounts, numbered from zero, that sum to `total`. Returns
/// unknown unless a read follows the last transfer, since a late loss would go unseen.
pub fn check(history: &History, accounts: u64, total: i64) -> Verdict<Violation> {
    let mut violations = Vec::new();
    let mut last_transfer = 0;
    let mut last_read = None;
    // The invocation of the previous read, unless that read was wrong.
    let (calls, mut right_since, mut explained) = (history.calls(), Some(0), 0);
    for call in &calls {
        match (&*call.invoke.f, call.outcome(), call.completion) {
            (f @ ("read" | "total"), Kind::Ok, Some(read)) => {
                let mut found = if f == "read" {
                    last_read = last_read.max(Some(call.invoke.index));
                    broken(read, accounts, total)
                } else {
                    wrong_total(read, total)
                };
                if let (Some(violation), Some(since)) = (&mut found, right_since)
                    && explained < MAX_EXPLAINED
                {
                    violation.entries.splice(..0, transfers_between(&calls, since, read.index));
                    explained += 1;
                }
                right_since = found.is_none().then_some(call.invoke.index);
                violations.extend(found);
            }
            ("read" | "total", _, _) => {}
            // An indeterminate transfer may finish at any time, so use its invocation.
            ("transfer", outcome, completion) => {
                let known = completion.filter(|_| outcome == Kind::Ok);
                last_transfer = last_transfer.max(known.unwrap_or(call.invoke).index);
            }
            (other, _, _) => {
                return Verdict::Unknown(format!("not an operation of a bank: {other}"));
            }
        }
    }
    let silent = match last_read {
        Some(read) if read >= last_transfer => Verdict::Valid,
        _ => Verdict::Unknown("no read succeeded after the last transfer".into()),
    };
    Verdict::of(violations).and(silent)
}

/// Returns the transfers that may have committed between a right read and a wrong one.
fn transfers_between(calls: &[Call<'_>], since: u64, until: u64) -> Vec<u64> {
    let is_between = |call: &&Call<'_>| {
        call.invoke.f == "transfer"
            && call.outcome() != Kind::Fail
            && call.invoke.index < until
            && call.completion.is_none_or(|end| end.index > since)
    };
    calls.iter().filter(is_between).map(|call| call.invoke.index).collect()
}

/// Checks a sum computed by the database (BANK-2).
fn wrong_total(read: &Op, total: i64) -> Option<Violation> {
    let right = read.value == Value::Int(total);
    let text = || format!("bank: the sum is not {total}: {}", read.to_value().edn());
    (!right).then(|| WRONG_TOTAL.broken([read.index], text()))
}

/// The first rule that a read shows broken.
fn broken(read: &Op, accounts: u64, total: i64) -> Option<Violation> {
    let report_violation = |rule: &'static Rule, what: String| {
        Some(rule.broken([read.index], format!("bank: {what}: {}", read.to_value().edn())))
    };
    let Value::Map(rows) = &read.value else {
        return report_violation(&WRONG_ACCOUNTS, "a read returned no accounts".into());
    };
    let mut balances = BTreeMap::new();
    for (account, balance) in rows {
        let account = account.as_int().unwrap_or(-1);
        if !(0..accounts as i64).contains(&account) {
            return report_violation(
                &WRONG_ACCOUNTS,
                "a read returned an account that does not exist".into(),
            );
        }
        let Some(balance) = balance.as_int() else {
            return report_violation(&WRONG_ACCOUNTS, format!("account {account} has no balance"));
        };
        if balances.insert(account, balance).is_some() {
            return report_violation(
                &WRONG_ACCOUNTS,
                format!("account {account} was returned twice"),
            );
        }
    }
    if balances.len() as u64 != accounts {
        return report_violation(
            &WRONG_ACCOUNTS,
            format!("{} of {accounts} accounts were returned", balances.len()),
        );
    }
    let sum: i64 = balances.values().sum();
    if sum != total {
        return report_violation(&WRONG_TOTAL, format!("the accounts hold {sum}, not {total}"));
    }
    let (poorest, balance) = balances.iter().min_by_key(|(_, balance)| **balance)?;
    if *balance < 0 {
        return report_violation(&OVERDRAFT, format!("account {poorest} holds {balance}"));
    }
    None
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::client::{Answer, ClientOp, ReadMode};
    use crate::history::Recorder;

    const NOW: Duration = Duration::ZERO;

    fn verdict(rows: &[(u64, Option<i64>)]) -> Verdict<Violation> {
        let mut recorder = Recorder::new(1);
        transfer(&mut recorder);
        read(&mut recorder, rows);
        check(&recorder.finish(NOW), 2, 200)
    }

    fn transfer(recorder: &mut Recorder) {
        let mode = ReadMode::Plain;
        let op = ClientOp::Transfer { from: 0, to: 1, amount: 5, mode, pause: NOW };
        recorder.invoke(0, NOW, op.f(), op.value());
        recorder.info(0, NOW, "timeout");
    }

    fn read(recorder: &mut Recorder, rows: &[(u64, Option<i64>)]) {
        let op = ClientOp::ReadAccounts { scan: false };
        recorder.invoke(0, NOW, op.f(), op.value());
        recorder.ok(0, NOW, op.ok_value(&Answer::Accounts(rows.to_vec())));
    }

    #[test]
    fn sound_reads_are_valid() {
        assert_eq!(verdict(&[(0, Some(95)), (1, Some(105))]), Verdict::Valid);
        assert_eq!(verdict(&[(1, Some(200)), (0, Some(0))]), Verdict::Valid);
    }

    #[test]
    fn every_rule_is_checked() {
        let found = |rows: &[(u64, Option<i64>)], what: &str| {
            let verdict = verdict(rows);
            assert!(verdict.violations().iter().any(|v| v.text.contains(what)), "{verdict}");
        };
        found(&[(0, Some(95)), (1, Some(100))], "hold 195, not 200");
        found(&[(0, Some(-5)), (1, Some(205))], "account 0 holds -5");
        found(&[(0, Some(200))], "1 of 2 accounts");
        found(&[(0, Some(200)), (1, None)], "account 1 has no balance");
        found(&[(0, Some(100)), (0, Some(100))], "account 0 was returned twice");
        found(&[(0, Some(100)), (2, Some(100))], "does not exist");
    }

    #[test]
    fn a_sum_made_by_the_database_is_checked() {
        for (sum, sound) in [(200, true), (205, false)] {
            let mut recorder = Recorder::new(1);
            transfer(&mut recorder);
            recorder.invoke(0, NOW, ClientOp::ReadTotal.f(), ClientOp::ReadTotal.value());
            recorder.ok(0, NOW, ClientOp::ReadTotal.ok_value(&Answer::Total(sum)));
            read(&mut recorder, &[(0, Some(95)), (1, Some(105))]);
            assert_eq!(check(&recorder.finish(NOW), 2, 200).is_valid(), sound);
        }
    }

    #[test]
    fn verdict_is_unknown_without_a_final_read() {
        let mut recorder = Recorder::new(1);
        read(&mut recorder, &[(0, Some(95)), (1, Some(105))]);
        transfer(&mut recorder);
        assert!(matches!(check(&recorder.finish(NOW), 2, 200), Verdict::Unknown(_)));
    }
}
