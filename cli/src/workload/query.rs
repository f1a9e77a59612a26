//! Query templates. `#N#` stands for N times the scale, and `?N?` for a random number from 1 to N.

use fastrand::Rng;

use super::options::scaled;

/// A named query.
pub(super) struct Query {
    pub name: String,
    pub template: String,
}

impl Query {
    /// Returns the text with random literals.
    pub(super) fn instance(&self, rng: &mut Rng) -> String {
        substitute(&self.template, '?', |max| rng.u64(1..=max))
    }
}

/// Applies the scale to a script.
pub(super) fn sized(script: &str, scale: f64) -> String {
    substitute(script, '#', |rows| scaled(rows, scale))
}

/// Reads a script in which each query follows a comment line with its name.
pub(super) fn parse(script: &str, scale: f64) -> Vec<Query> {
    let script = sized(script, scale);
    let named = script.split("-- ").filter_map(|part| part.split_once('\n'));
    named.map(|(name, text)| Query { name: name.into(), template: text.trim().into() }).collect()
}

fn substitute(text: &str, mark: char, mut value: impl FnMut(u64) -> u64) -> String {
    let parts = text.split(mark).enumerate().map(|(index, part)| match index % 2 {
        0 => part.to_owned(),
        _ => value(part.parse().expect("built-in placeholders hold a number")).to_string(),
    });
    parts.collect()
}
