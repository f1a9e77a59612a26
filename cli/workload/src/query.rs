//! Query templates. `#N#` stands for N times the scale, and `?N?` for a random number from 1 to N.

use fastrand::Rng;

use crate::options::scaled;

/// Marks the one statement of a script that is timed. The others prepare and check it.
pub(crate) const TIMED: &str = "/* timed */ ";
/// As in psql, this separates a prepared statement from its parameters.
pub(crate) const BIND: &str = " \\bind";
/// One execution of a prepared statement is too short to time.
const PREPARED_PER_RUN: usize = 100;

/// A named query.
pub(crate) struct Query {
    pub name: String,
    /// Successive runs take these in turn.
    pub templates: Vec<String>,
}

impl Query {
    pub(crate) fn new(name: impl Into<String>, template: impl Into<String>) -> Query {
        Query { name: name.into(), templates: vec![template.into()] }
    }

    /// Returns the texts of a run, with random numbers.
    pub(crate) fn instances(&self, run: u32, rng: &mut Rng) -> Vec<String> {
        let template = &self.templates[run as usize % self.templates.len()];
        let count = if template.contains(BIND) { PREPARED_PER_RUN } else { 1 };
        (0..count).map(|_| substitute(template, '?', |max| rng.u64(1..=max))).collect()
    }
}

/// Applies the scale to a script.
pub(crate) fn sized(script: &str, scale: f64) -> String {
    substitute(script, '#', |rows| scaled(rows, scale))
}

/// Reads a script in which each query follows a comment line with its name.
pub(crate) fn parse(script: &str, scale: f64) -> Vec<Query> {
    let script = sized(script, scale);
    let named = script.split("-- ").filter_map(|part| part.split_once('\n'));
    named.map(|(name, text)| Query::new(name, text.trim())).collect()
}

fn substitute(text: &str, mark: char, mut value: impl FnMut(u64) -> u64) -> String {
    let parts = text.split(mark).enumerate().map(|(index, part)| match index % 2 {
        0 => part.to_owned(),
        _ => value(part.parse().expect("built-in placeholders hold a number")).to_string(),
    });
    parts.collect()
}
