//! Checkers: pure functions from a history to a verdict.
//!
//! [`Verdict::Invalid`] proves and locates a violated guarantee (or a `fail` that the harness
//! recorded wrongly). [`Verdict::Unknown`] is inconclusive.

pub mod bank;
pub mod linearizable;
pub mod locks;
pub mod monotonic;
pub mod pairs;
pub mod phantom;
pub mod queue;
mod register;
mod search;
pub mod sequence;
pub mod set;
mod timeline;
pub mod transactions;

use std::fmt;

/// A kind of violation.
#[derive(Debug, PartialEq, Eq)]
pub struct Rule {
    /// Its name in reports.
    pub name: &'static str,
    /// What it means, for a reader who does not know the workload.
    pub definition: &'static str,
}

impl Rule {
    /// Returns a violation of this kind.
    fn broken(&'static self, entries: impl IntoIterator<Item = u64>, text: String) -> Violation {
        Violation { rule: self, text, entries: entries.into_iter().collect() }
    }
}

/// A violation, with the operations that show it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Its kind.
    pub rule: &'static Rule,
    /// The description.
    pub text: String,
    /// For each operation, the index of its invocation or of its completion.
    pub entries: Vec<u64>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The result of checking a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict<V = String> {
    /// No violation exists in it.
    Valid,
    /// The violations, for a human to read.
    Invalid(Vec<V>),
    /// The checker gave up, or the history says too little.
    Unknown(String),
}

impl<V> Verdict<V> {
    /// Valid iff there are no violations.
    pub fn of(violations: Vec<V>) -> Self {
        if violations.is_empty() { Verdict::Valid } else { Verdict::Invalid(violations) }
    }

    /// Combines two verdicts. Invalid overrides unknown, which overrides valid.
    pub fn and(self, other: Self) -> Self {
        match (self, other) {
            (Verdict::Invalid(mut left), Verdict::Invalid(right)) => {
                left.extend(right);
                Verdict::Invalid(left)
            }
            (Verdict::Invalid(found), _) | (_, Verdict::Invalid(found)) => Verdict::Invalid(found),
            (Verdict::Unknown(left), Verdict::Unknown(right)) => {
                Verdict::Unknown(format!("{left}; {right}"))
            }
            (Verdict::Unknown(why), Verdict::Valid) | (Verdict::Valid, Verdict::Unknown(why)) => {
                Verdict::Unknown(why)
            }
            (Verdict::Valid, Verdict::Valid) => Verdict::Valid,
        }
    }

    /// True iff no violation exists.
    pub fn is_valid(&self) -> bool {
        matches!(self, Verdict::Valid)
    }

    /// The violations found; none unless invalid.
    pub fn violations(&self) -> &[V] {
        match self {
            Verdict::Invalid(found) => found,
            Verdict::Valid | Verdict::Unknown(_) => &[],
        }
    }
}

impl<V: fmt::Display> Verdict<V> {
    /// Returns the verdict with only the text of each violation.
    pub fn texts(&self) -> Verdict {
        match self {
            Verdict::Valid => Verdict::Valid,
            Verdict::Invalid(found) => Verdict::Invalid(found.iter().map(V::to_string).collect()),
            Verdict::Unknown(why) => Verdict::Unknown(why.clone()),
        }
    }
}

impl<V: fmt::Display> fmt::Display for Verdict<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.texts() {
            Verdict::Valid => f.write_str("valid"),
            Verdict::Invalid(found) => write!(f, "INVALID\n{}", found.join("\n")),
            Verdict::Unknown(why) => write!(f, "unknown: {why}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_outranks_unknown_and_unknown_outranks_valid() {
        let invalid = |text: &str| Verdict::Invalid(vec![text.to_owned()]);
        let unknown = |text: &str| Verdict::<String>::Unknown(text.into());
        assert_eq!(Verdict::<String>::of(vec![]), Verdict::Valid);
        assert_eq!(Verdict::Valid.and(unknown("b")), unknown("b"));
        assert_eq!(unknown("a").and(unknown("b")), unknown("a; b"));
        assert_eq!(unknown("a").and(invalid("x")), invalid("x"));
        let both: Verdict = Verdict::Invalid(vec!["x".into(), "y".into()]);
        assert_eq!(invalid("x").and(invalid("y")), both);
        assert_eq!(both.to_string(), "INVALID\nx\ny");
    }
}
