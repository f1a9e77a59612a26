//! The SQL syntax of zone configurations (`txn::zone_config`).
//!
//! ```text
//!  num_replicas = 5                                   replica count
//!  num_voters = 3                                     voter count; the rest are learners
//!  constraints = '[+region=eu,-zone=a]'               applies to all replicas
//!  constraints = '{"+region=eu": 2, "+region=us": 1}' replica counts; the rest go anywhere
//!  voter_constraints = '[+region=eu]'                 the same two forms, for the voters
//!  lease_preferences = '[[+zone=a], [+region=eu]]'    leaseholder locations, best first
//! ```

use std::ops::Range;

use bytes::Bytes;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{TxnError, TxnHandle};
use txn::zone_config::{
    Constraint, ConstraintGroup, ConstraintGroups, MAX_ZONE_CONFIGS, ZoneConfig,
};

/// Maximum bytes per value, since every node keeps all zone configurations in memory.
const MAX_VALUE: usize = 2_000;
/// Allowed range sizes. Smaller ranges are unnecessary, and larger ones are slow to copy.
const RANGE_BYTES: std::ops::RangeInclusive<u64> = 64 << 10..=4 << 30;
/// Allowed GC TTLs. The minimum leaves time to notice protected timestamps; ten years is ample.
const GARBAGE_SECONDS: std::ops::RangeInclusive<u64> = 2..=10 * 366 * 86_400;

/// A parameter of a zone configuration.
pub struct Parameter {
    /// The parameter's SQL name.
    pub name: &'static str,
    /// Sets the value, or inherits it given `None`.
    pub set: fn(&mut ZoneConfig, Option<&str>) -> SqlResult<()>,
    /// Formats the value as SQL, if set.
    pub show: fn(&ZoneConfig) -> Option<String>,
}

/// All zone configuration parameters.
pub const PARAMETERS: [Parameter; 7] = [
    Parameter {
        name: "range_max_bytes",
        set: |rule, value| {
            rule.range_bytes_max = value.map(|value| number(value, RANGE_BYTES)).transpose()?;
            Ok(())
        },
        show: |rule| rule.range_bytes_max.map(|bytes| bytes.to_string()),
    },
    Parameter {
        name: "gc.ttlseconds",
        set: |rule, value| {
            rule.garbage_seconds = value.map(|value| number(value, GARBAGE_SECONDS)).transpose()?;
            Ok(())
        },
        show: |rule| rule.garbage_seconds.map(|seconds| seconds.to_string()),
    },
    Parameter {
        name: "num_replicas",
        set: |rule, value| {
            let replicas = value.map(|value| number(value, 1..=9)).transpose()?;
            rule.replicas = replicas.map(|replicas| replicas as u32);
            Ok(())
        },
        show: |rule| rule.replicas.map(|replicas| replicas.to_string()),
    },
    Parameter {
        name: "num_voters",
        set: |rule, value| {
            let voters = value.map(|value| number(value, 1..=9)).transpose()?;
            rule.voters = voters.map(|voters| voters as u32);
            Ok(())
        },
        show: |rule| rule.voters.map(|voters| voters.to_string()),
    },
    Parameter {
        name: "constraints",
        set: |rule, value| {
            rule.constraints = value.map(constraints).transpose()?;
            Ok(())
        },
        show: |rule| rule.constraints.as_ref().map(show_constraints),
    },
    Parameter {
        name: "voter_constraints",
        set: |rule, value| {
            rule.voter_constraints = value.map(constraints).transpose()?;
            Ok(())
        },
        show: |rule| rule.voter_constraints.as_ref().map(show_constraints),
    },
    Parameter {
        name: "lease_preferences",
        set: |rule, value| {
            rule.lease_preferences = value.map(lease_preferences).transpose()?;
            Ok(())
        },
        show: |rule| rule.lease_preferences.as_ref().map(show_lease_preferences),
    },
];

/// Stores a span's configuration, or removes it if it sets nothing.
pub(crate) async fn store(
    txn: &mut TxnHandle,
    span: Range<Bytes>,
    rule: ZoneConfig,
) -> SqlResult<()> {
    let rule = (rule != ZoneConfig::default()).then_some(rule);
    txn::zone_config::set(txn, span, rule).await.map_err(|error| match error {
        TxnError::TooLarge => {
            let text = format!("more than {MAX_ZONE_CONFIGS} zone configurations");
            SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text)
        }
        error => sql_rows::from_txn(error),
    })
}

/// Returns an invalid parameter error (22023).
pub fn invalid(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
}

fn number(text: &str, allowed: std::ops::RangeInclusive<u64>) -> SqlResult<u64> {
    let number = text.trim().parse().ok().filter(|number| allowed.contains(number));
    number.ok_or_else(|| {
        let least = allowed.start();
        let most = allowed.end();
        invalid(format!("\"{text}\" is not an integer from {least} to {most}"))
    })
}

/// A parser cursor that skips leading whitespace.
struct Scanner<'t> {
    all: &'t str,
    rest: &'t str,
}

impl<'t> Scanner<'t> {
    fn of(all: &'t str) -> SqlResult<Scanner<'t>> {
        if all.len() > MAX_VALUE {
            let text = format!("more than {MAX_VALUE} bytes in a zone configuration's parameter");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        Ok(Scanner { all, rest: all.trim() })
    }

    fn eat(&mut self, sign: char) -> bool {
        let rest = self.rest.strip_prefix(sign);
        self.rest = rest.map_or(self.rest, str::trim_start);
        rest.is_some()
    }

    fn error(&self, wanted: &str) -> SqlError {
        let found = if self.rest.is_empty() { "its end" } else { self.rest };
        invalid(format!("\"{}\" has no {wanted} at {found}", self.all))
    }

    fn expect(&mut self, sign: char) -> SqlResult<()> {
        if self.eat(sign) { Ok(()) } else { Err(self.error(&sign.to_string())) }
    }

    /// Parses an optionally quoted word up to one of `ends`.
    fn word(&mut self, ends: &[char]) -> &'t str {
        let quote = self.rest.chars().next().filter(|first| matches!(first, '"' | '\''));
        let (word, rest) = match quote.and_then(|quote| self.rest[1..].split_once(quote)) {
            Some(quoted) => quoted,
            None => self.rest.split_at(self.rest.find(ends).unwrap_or(self.rest.len())),
        };
        self.rest = rest.trim_start();
        word.trim()
    }

    /// Parses a conjunction such as `[+region=eu, -zone=a]`.
    fn constraints(&mut self) -> SqlResult<Vec<Constraint>> {
        self.expect('[')?;
        let mut all = Vec::new();
        while !self.eat(']') {
            if !all.is_empty() {
                self.expect(',')?;
            }
            all.push(constraint(self.word(&[',', ']']))?);
        }
        Ok(all)
    }

    fn finish(self) -> SqlResult<()> {
        if self.rest.is_empty() { Ok(()) } else { Err(self.error("end")) }
    }
}

fn constraint(text: &str) -> SqlResult<Constraint> {
    text.parse().map_err(|error: txn::zone_config::ParseConstraintError| invalid(error.to_string()))
}

fn constraints(text: &str) -> SqlResult<ConstraintGroups> {
    let mut rest = Scanner::of(text)?;
    let mut all = Vec::new();
    if rest.eat('{') {
        while !rest.eat('}') {
            if !all.is_empty() {
                rest.expect(',')?;
            }
            let constraints = rest.word(&[':', '}']).split(',').map(constraint);
            let constraints = constraints.collect::<SqlResult<_>>()?;
            rest.expect(':')?;
            let replicas = number(rest.word(&[',', '}']), 1..=9)? as u32;
            all.push(ConstraintGroup { replicas, constraints });
        }
    } else {
        let constraints = rest.constraints()?;
        if !constraints.is_empty() {
            all.push(ConstraintGroup { replicas: 0, constraints });
        }
    }
    rest.finish()?;
    Ok(ConstraintGroups { all })
}

fn lease_preferences(text: &str) -> SqlResult<ConstraintGroups> {
    let mut rest = Scanner::of(text)?;
    let mut all = Vec::new();
    rest.expect('[')?;
    while !rest.eat(']') {
        if !all.is_empty() {
            rest.expect(',')?;
        }
        let constraints = rest.constraints()?;
        if constraints.is_empty() {
            return Err(invalid(format!("\"{text}\" contains an empty lease preference")));
        }
        all.push(ConstraintGroup { replicas: 0, constraints });
    }
    rest.finish()?;
    Ok(ConstraintGroups { all })
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

fn show_constraints(demands: &ConstraintGroups) -> String {
    let counted = |demand: &ConstraintGroup| format!("\"{demand}\": {}", demand.replicas);
    quoted(&match &demands.all[..] {
        [] => "[]".to_owned(),
        [for_all] if for_all.replicas == 0 => format!("[{for_all}]"),
        some => format!("{{{}}}", some.iter().map(counted).collect::<Vec<_>>().join(", ")),
    })
}

fn show_lease_preferences(demands: &ConstraintGroups) -> String {
    let all: Vec<String> = demands.all.iter().map(|demand| format!("[{demand}]")).collect();
    quoted(&format!("[{}]", all.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(name: &str, value: &str) -> Result<String, String> {
        let parameter = PARAMETERS.iter().find(|known| known.name == name).expect("a parameter");
        let mut rule = ZoneConfig::default();
        (parameter.set)(&mut rule, Some(value)).map_err(|error| error.message)?;
        Ok((parameter.show)(&rule).expect("the parameter was set"))
    }

    #[test]
    fn values_are_shown_as_they_can_be_written() {
        for (name, value, expected) in [
            ("num_replicas", "5", "5"),
            ("range_max_bytes", "65536", "65536"),
            ("constraints", " [] ", "'[]'"),
            ("constraints", "[+region=eu , '-zone=a']", "'[+region=eu,-zone=a]'"),
            ("constraints", "{'+a=b,+c=d':1,+a=x: 2 }", "'{\"+a=b,+c=d\": 1, \"+a=x\": 2}'"),
            ("lease_preferences", "[[+a=b,+c=d],[-a=b]]", "'[[+a=b,+c=d], [-a=b]]'"),
            ("lease_preferences", "[]", "'[]'"),
        ] {
            assert_eq!(shown(name, value).as_deref(), Ok(expected));
            let again = expected.trim_matches('\'');
            assert_eq!(shown(name, again).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn what_makes_no_sense_is_refused() {
        let long = format!("[{}]", "+a=b,".repeat(500));
        for (name, value) in [
            ("num_voters", "0"),
            ("num_replicas", "0"),
            ("num_replicas", "11"),
            ("gc.ttlseconds", "1"),
            ("gc.ttlseconds", "-5"),
            ("range_max_bytes", "1000"),
            ("constraints", "+region=eu"),
            ("constraints", "[+region=eu"),
            ("constraints", "[region=eu]"),
            ("constraints", "[+region=eu] x"),
            ("constraints", "{+region=eu}"),
            ("constraints", "{+region=eu: 0}"),
            ("constraints", "{:1}"),
            ("constraints", "[,]"),
            ("constraints", &long),
            ("lease_preferences", "[+region=eu]"),
            ("lease_preferences", "[[]]"),
            ("lease_preferences", "[[+region=eu]"),
            ("lease_preferences", "['"),
        ] {
            assert!(shown(name, value).is_err(), "{name} {value}: {:?}", shown(name, value));
        }
    }
}
