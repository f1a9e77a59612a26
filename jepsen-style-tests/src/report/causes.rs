//! Groups the operations that did not succeed by their cause.

use std::collections::BTreeMap;

use crate::history::{History, Kind, abridged};

/// The characters that are shown of an error.
const ERROR_CHARS: usize = 240;

/// Operations with the same outcome and a similar error.
pub(super) struct Cause {
    /// `failed` or `unknown`.
    pub(super) outcome: &'static str,
    pub(super) count: u64,
    /// The error of the first of them.
    pub(super) error: String,
    /// The index of that operation's last entry.
    pub(super) entry: u64,
}

/// Returns the causes, the most frequent first.
pub(super) fn causes(history: &History) -> Vec<Cause> {
    let mut all: BTreeMap<(&str, String), Cause> = BTreeMap::new();
    for call in history.calls().into_iter().filter(|call| call.outcome() != Kind::Ok) {
        let outcome = if call.outcome() == Kind::Fail { "failed" } else { "unknown" };
        let error = match call.completion {
            Some(completion) => completion.error.as_deref().unwrap_or("no error was recorded"),
            None => "the history ends before the operation",
        };
        let entry = call.completion.unwrap_or(call.invoke).index;
        let new = || Cause { outcome, count: 0, error: abridged(error, ERROR_CHARS), entry };
        all.entry((outcome, pattern(error))).or_insert_with(new).count += 1;
    }
    let mut all = Vec::from_iter(all.into_values());
    all.sort_by_key(|cause| std::cmp::Reverse(cause.count));
    all
}

/// Drops what differs between occurrences: the detail, and words with digits after the SQLSTATE.
fn pattern(error: &str) -> String {
    let message = error.split(" (").next().unwrap_or(error);
    let words = message.split_whitespace().enumerate();
    let kept = words.filter(|(at, word)| *at == 0 || !word.contains(|c: char| c.is_ascii_digit()));
    Vec::from_iter(kept.map(|(_, word)| word)).join(" ")
}
