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

/// The result of checking a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// No violation exists in it.
    Valid,
    /// Each text is one violation, for a human to read.
    Invalid(Vec<String>),
    /// The checker gave up, or the history says too little.
    Unknown(String),
}

impl Verdict {
    /// Valid iff there are no violations.
    pub fn of(violations: Vec<String>) -> Self {
        if violations.is_empty() { Verdict::Valid } else { Verdict::Invalid(violations) }
    }

    /// Combines two verdicts. Invalid overrides unknown, which overrides valid.
    pub fn and(self, other: Verdict) -> Self {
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
        *self == Verdict::Valid
    }

    /// The violations found; none unless invalid.
    pub fn violations(&self) -> &[String] {
        match self {
            Verdict::Invalid(found) => found,
            Verdict::Valid | Verdict::Unknown(_) => &[],
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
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
        let invalid = |text: &str| Verdict::Invalid(vec![text.into()]);
        let unknown = |text: &str| Verdict::Unknown(text.into());
        assert_eq!(Verdict::of(vec![]), Verdict::Valid);
        assert_eq!(Verdict::Valid.and(unknown("b")), unknown("b"));
        assert_eq!(unknown("a").and(unknown("b")), unknown("a; b"));
        assert_eq!(unknown("a").and(invalid("x")), invalid("x"));
        let both = Verdict::Invalid(vec!["x".into(), "y".into()]);
        assert_eq!(invalid("x").and(invalid("y")), both);
        assert_eq!(both.to_string(), "INVALID\nx\ny");
    }
}
