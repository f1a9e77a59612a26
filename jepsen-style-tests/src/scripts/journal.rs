//! The transactions that the clients may have committed, with their statements and results.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use crate::history::Statement;
use crate::sim::wire_client::{Responses, Row};

/// The memory of a journal. Beyond it, the oldest transactions are dropped.
pub(super) const MAX_BYTES: usize = 16 << 20;
/// The rows that the summary of a result shows.
const SHOWN_ROWS: usize = 5;

/// One execution of a script.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct ScriptRun {
    pub(super) client: u16,
    /// The script's index.
    pub(super) script: usize,
    /// How many scripts the client had run before.
    pub(super) number: u64,
}

/// What a statement did, by its command tags.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Begin,
    Read,
    /// Any other statement that succeeded.
    Write,
    /// It committed, failed or has no answer.
    End,
}

/// A statement of a transaction.
pub(super) struct Step {
    pub(super) statement: Statement,
    pub(super) effect: Effect,
    /// The [`digest`] of its answer.
    pub(super) digest: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The client is still in it, or waits for its last answer.
    Open,
    Committed,
    Unknown,
}

/// A transaction block, or a statement outside one.
pub(super) struct Txn {
    pub(super) run: ScriptRun,
    /// At least one.
    pub(super) steps: Vec<Step>,
    pub(super) outcome: Outcome,
    /// When the client learned the outcome, or gave up. `u64::MAX` while it is open.
    pub(super) ended_ns: u64,
}

impl Txn {
    pub(super) fn started_ns(&self) -> u64 {
        self.steps[0].statement.sent_ns
    }

    fn last(&self) -> &Statement {
        &self.steps[self.steps.len() - 1].statement
    }

    fn bytes(&self) -> usize {
        self.steps.iter().map(|step| step.statement.bytes()).sum()
    }

    /// True if its last statement can commit it.
    fn is_committing(&self) -> bool {
        let text = self.last().text.to_ascii_uppercase();
        let is_alone =
            self.steps.len() == 1 && !text.starts_with("BEGIN") && !text.starts_with("START");
        is_alone || text.contains("COMMIT") || text.starts_with("END")
    }

    /// Estimates when it committed. A block has all its locks when it sends COMMIT, whereas a
    /// single statement may wait for them until just before its answer.
    fn commit_ns(&self) -> u64 {
        match self.outcome {
            Outcome::Committed | Outcome::Open if self.steps.len() == 1 => self.ended_ns,
            _ => self.last().sent_ns,
        }
    }
}

#[derive(Default)]
pub(super) struct Journal {
    /// By ID, which ascends with the start.
    txns: BTreeMap<u64, Txn>,
    last_id: u64,
    bytes: usize,
    /// The oldest transactions were dropped.
    pub(super) is_truncated: bool,
}

impl Journal {
    /// Adds a statement to the client's open transaction, or to a new one. Returns its ID.
    pub(super) fn sent(
        &mut self,
        open: Option<u64>,
        run: ScriptRun,
        text: &str,
        now_ns: u64,
    ) -> u64 {
        let id = open.unwrap_or(self.last_id + 1);
        self.last_id = self.last_id.max(id);
        let statement = Statement { text: text.to_owned(), sent_ns: now_ns, answer: None };
        self.bytes += statement.bytes();
        let new = Txn { run, steps: Vec::new(), outcome: Outcome::Open, ended_ns: u64::MAX };
        let txn = self.txns.entry(id).or_insert(new);
        txn.steps.push(Step { statement, effect: Effect::End, digest: 0 });
        while self.bytes > MAX_BYTES
            && let Some((_, oldest)) = self.txns.pop_first()
        {
            self.bytes -= oldest.bytes();
            self.is_truncated = true;
        }
        id
    }

    /// Records the answer to a transaction's last statement, or that the client gave up on it.
    pub(super) fn answered(&mut self, id: u64, answer: Option<&Responses>, now_ns: u64) {
        let Some(txn) = self.txns.get_mut(&id) else { return };
        if let (Some(answer), Some(step)) = (answer, txn.steps.last_mut()) {
            self.bytes -= step.statement.bytes();
            step.statement.answered(now_ns, &summary(answer));
            self.bytes += step.statement.bytes();
            (step.effect, step.digest) = (effect(answer), digest(answer));
        }
        let outcome = match answer {
            Some(answer) if answer.is_in_block => return,
            Some(Responses { error: Some((state, _)), .. }) => {
                (state == "40003").then_some(Outcome::Unknown)
            }
            Some(answer) if answer.done.last().is_some_and(|tag| tag == "ROLLBACK") => None,
            Some(_) => Some(Outcome::Committed),
            None => txn.is_committing().then_some(Outcome::Unknown),
        };
        match outcome {
            Some(outcome) => (txn.outcome, txn.ended_ns) = (outcome, now_ns),
            None => self.bytes -= self.txns.remove(&id).map_or(0, |aborted| aborted.bytes()),
        }
    }

    /// Returns the transactions that have or may have committed, in the order of their commits.
    pub(super) fn in_commit_order(&self) -> Vec<&Txn> {
        // An invariant's query may see a commit before its client does.
        let may_count = |txn: &&Txn| {
            txn.outcome != Outcome::Open || txn.last().answer.is_none() && txn.is_committing()
        };
        let mut all: Vec<&Txn> = self.txns.values().filter(may_count).collect();
        all.sort_by_key(|txn| txn.commit_ns());
        all
    }
}

fn effect(answer: &Responses) -> Effect {
    let all = |is: fn(&str) -> bool| answer.done.iter().all(|tag| is(tag));
    if answer.error.is_some() || !all(|tag| tag != "COMMIT") {
        Effect::End
    } else if all(|tag| tag == "BEGIN" || tag == "START TRANSACTION") {
        Effect::Begin
    } else if all(|tag| tag.starts_with("SELECT")) {
        Effect::Read
    } else {
        Effect::Write
    }
}

/// Returns a hash of an answer's tags, rows and SQLSTATE. The order of the rows does not count.
pub(super) fn digest(answer: &Responses) -> u64 {
    let mut rows: Vec<&Row> = answer.rows.iter().collect();
    rows.sort();
    let state = answer.error.as_ref().map(|(state, _)| state);
    xxh3_64(format!("{:?} {rows:?} {state:?}", answer.done).as_bytes())
}

/// Describes an answer by its error, its first rows or its tags.
pub(super) fn summary(answer: &Responses) -> String {
    if let Some((state, message)) = &answer.error {
        return format!("ERROR {state} {message}");
    }
    match answer.last_result() {
        None => answer.done.join(", "),
        Some((_, [])) => "no rows".to_owned(),
        Some((_, rows)) => {
            let mut shown = Vec::from_iter(rows.iter().take(SHOWN_ROWS).map(|it| answer.named(it)));
            shown.extend((rows.len() > SHOWN_ROWS).then(|| format!("{} in all", rows.len())));
            shown.join("; ")
        }
    }
}
