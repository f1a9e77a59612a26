//! What the clients of the backup scenario were told, and what a restored database must therefore
//! hold. The check reads nothing from the source, so it shares no fault with historical reads.
//!
//! Transaction N adds receipt N, which takes a serial and an identity value, adds token N, and
//! deletes an earlier token. The receipts show which transactions a database contains.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};

use crate::sim::cluster::MAX_OFFSET;

pub(super) const TABLES: [&str; 2] = [
    "CREATE TABLE IF NOT EXISTS receipt \
     (id BIGSERIAL PRIMARY KEY, code BIGINT GENERATED ALWAYS AS IDENTITY UNIQUE, number INT)",
    "CREATE TABLE IF NOT EXISTS token (number INT PRIMARY KEY)",
];
/// A commit timestamp can be ahead of its node's clock, which can differ from another node's.
const MARGIN_MS: i64 = 2 * MAX_OFFSET.as_millis() as i64;

/// The serial and the identity value of a receipt.
pub(super) type Ids = [i64; 2];

struct Transaction {
    /// The token that it deletes.
    spends: Option<usize>,
    /// A time that a node reported before it began.
    began_ms: i64,
    /// If it was acknowledged, its values and a time that its node reported afterwards.
    committed: Option<(Ids, i64)>,
}

/// The transactions, by number.
#[derive(Default)]
pub(super) struct Ledger(Vec<Transaction>);

/// The contents of a restored database.
pub(super) struct Restored {
    pub(super) receipts: BTreeMap<usize, Ids>,
    pub(super) tokens: BTreeSet<usize>,
    /// The last values of the two sequences, or zero.
    pub(super) positions: Ids,
}

/// The state that a restore was asked for.
#[derive(Clone, Copy)]
pub(super) struct Target {
    /// `None` for the end of a backup that followed all transactions.
    pub(super) time_ms: Option<i64>,
    /// [`Ledger::issued`] when the backup or the copy was requested.
    pub(super) issued: Ids,
}

impl Ledger {
    /// Adds a transaction, and returns its number and its statements up to the commit. It idles
    /// after its first read, so that its sequences advance later than it began.
    pub(super) fn begin(&mut self, began_ms: i64, idle_ms: u64, spends: bool) -> (usize, String) {
        let number = self.0.len();
        let spends = self.0.iter().rposition(|earlier| spends && earlier.committed.is_some());
        self.0.push(Transaction { spends, began_ms, committed: None });
        let delete = spends.map(|token| format!("DELETE FROM token WHERE number = {token};"));
        let text = format!(
            "BEGIN; SELECT FROM token WHERE number = {number}; SELECT FROM pg_sleep({idle_ms} / 1000.0); \
             INSERT INTO receipt (number) VALUES ({number}) RETURNING id, code; \
             INSERT INTO token VALUES ({number}); {} COMMIT",
            delete.unwrap_or_default()
        );
        (number, text)
    }

    pub(super) fn acknowledge(&mut self, number: usize, ids: Ids, ended_ms: i64) {
        self.0[number].committed = Some((ids, ended_ms));
    }

    /// Returns the highest values that clients have received.
    pub(super) fn issued(&self) -> Ids {
        highest(self.0.iter().filter_map(|transaction| Some(transaction.committed?.0)))
    }

    pub(super) fn check(&self, target: Target, restored: &Restored) -> Result<()> {
        let Restored { receipts, tokens, positions } = restored;
        let mut expected: BTreeSet<usize> = receipts.keys().copied().collect();
        ensure!(expected.iter().all(|number| *number < self.0.len()), "a receipt is unknown");
        for (number, Transaction { spends, began_ms, committed }) in self.0.iter().enumerate() {
            let Some(found) = receipts.get(&number) else {
                let is_due = |(_, ended_ms): (Ids, i64)| {
                    target.time_ms.is_none_or(|time| ended_ms + MARGIN_MS < time)
                };
                ensure!(
                    !committed.is_some_and(is_due),
                    "the acknowledged transaction {number} is missing"
                );
                continue;
            };
            let is_late = target.time_ms.is_some_and(|time| time + MARGIN_MS < *began_ms);
            ensure!(!is_late, "transaction {number} began after the restored time");
            ensure!(
                committed.is_none_or(|(ids, _)| ids == *found),
                "receipt {number} has other values"
            );
            if let Some(token) = spends {
                ensure!(
                    expected.remove(token) || receipts.contains_key(token),
                    "transaction {number} lacks its predecessor"
                );
            }
        }
        ensure!(
            *tokens == expected,
            "the tokens {tokens:?} do not match the receipts: {expected:?}"
        );
        for (what, values) in
            [("rows", highest(receipts.values().copied())), ("clients", target.issued)]
        {
            let is_ahead = positions.iter().zip(values).all(|(position, value)| *position >= value);
            ensure!(is_ahead, "the sequences stand at {positions:?}, but {what} have {values:?}");
        }
        Ok(())
    }
}

fn highest(all: impl Iterator<Item = Ids>) -> Ids {
    all.fold([0; 2], |[a, b], [c, d]| [a.max(c), b.max(d)])
}
