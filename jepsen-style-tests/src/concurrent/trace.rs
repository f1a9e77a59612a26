//! What a server did with a schedule.
//!
//! A *turn* begins when a step is sent, and lasts until the next one is sent.

use std::collections::BTreeMap;
use std::fmt;

use super::script::SESSIONS;

pub(super) const NULL: &str = "NULL";
pub(super) const DEADLOCK: &str = "40P01";
/// Stands for the SQLSTATE of a lost connection.
pub(super) const DISCONNECTED: &str = "08006";

/// The result of a successful statement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Rows {
    /// Empty if there are no rows.
    pub(super) columns: Vec<String>,
    /// Sorted.
    pub(super) rows: Vec<Vec<String>>,
    /// The number in the command tag.
    pub(super) count: u64,
}

impl fmt::Display for Rows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "count {}", self.count)?;
        self.rows.iter().try_for_each(|row| write!(f, " ({})", row.join(", ")))
    }
}

/// A statement's error. Errors with the same SQLSTATE are equal.
#[derive(Clone, Debug)]
pub(super) struct Failure {
    pub(super) code: String,
    pub(super) message: String,
}

impl Failure {
    pub(super) fn new(code: &str, message: &str) -> Failure {
        Failure { code: code.to_owned(), message: message.replace('\n', " ") }
    }

    /// Returns true if a row broke a constraint, a policy or a view's check option.
    pub(super) fn is_violation(&self) -> bool {
        self.code.starts_with("23") || ["21000", "42501", "44000"].contains(&self.code.as_str())
    }

    /// Returns true if the server gave up the transaction because of another one.
    pub(super) fn is_abort(&self) -> bool {
        self.code == "40001" || self.code == DEADLOCK
    }
}

impl PartialEq for Failure {
    fn eq(&self, other: &Failure) -> bool {
        self.code == other.code
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.code, self.message)
    }
}

impl std::error::Error for Failure {}

pub(super) type Answer = Result<Rows, Failure>;

/// The sessions that each waiting session waits for.
pub(super) type WaitGraph = BTreeMap<usize, Vec<usize>>;

/// Returns the sessions that wait for themselves through others.
pub(super) fn deadlocked(graph: &WaitGraph) -> Vec<usize> {
    let is_in_cycle = |start: &usize| {
        let mut reached = vec![*start];
        (0..graph.len()).any(|_| {
            reached = reached.iter().filter_map(|it| graph.get(it)).flatten().copied().collect();
            reached.contains(start)
        })
    };
    graph.keys().copied().filter(is_in_cycle).collect()
}

/// What became of a step.
#[derive(Clone, Debug)]
pub(super) struct Outcome {
    /// The turn that it began.
    pub(super) sent: usize,
    /// The turn in which its answer arrived.
    pub(super) ended: usize,
    pub(super) answer: Answer,
    /// The sessions that it waited for at the end of each turn, as far as they are known.
    pub(super) blockers: BTreeMap<usize, Vec<usize>>,
}

impl Outcome {
    pub(super) fn failure(&self) -> Option<&Failure> {
        self.answer.as_ref().err()
    }

    pub(super) fn code(&self) -> &str {
        self.failure().map_or("success", |failure| &failure.code)
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let blocks = |at: &usize| self.blockers.values().any(|sessions| sessions.contains(at));
        let names: Vec<_> = (0..SESSIONS.len()).filter(blocks).map(|at| SESSIONS[at]).collect();
        if !names.is_empty() {
            write!(f, "waits for {}, ", names.join(" and "))?;
        }
        if self.ended > self.sent {
            write!(f, "ends at step +{}, ", self.ended - self.sent)?;
        }
        match &self.answer {
            Ok(rows) => rows.fmt(f),
            Err(failure) => failure.fmt(f),
        }
    }
}

/// One run of a schedule.
#[derive(Clone, Debug, Default)]
pub(super) struct Trace {
    /// In the order of the steps.
    pub(super) outcomes: Vec<Outcome>,
    /// The tables' rows at the end.
    pub(super) contents: BTreeMap<String, Rows>,
    /// The first step that came to wait beside another, so that both would resume at once.
    pub(super) race: Option<usize>,
}

/// Something that Meridian did wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Problem {
    /// Shrinking preserves this.
    pub(super) kind: String,
    /// The position of the step that shows it.
    pub(super) step: Option<usize>,
    pub(super) detail: String,
}

impl Problem {
    pub(super) fn new(kind: &str, step: Option<usize>, detail: String) -> Problem {
        Problem { kind: kind.to_owned(), step, detail }
    }
}
