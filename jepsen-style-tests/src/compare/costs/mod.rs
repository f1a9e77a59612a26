//! Finds statements that cost far more than on PostgreSQL.
//!
//! [`run`] draws statements from a grammar of what applications send (`corpus`). Each runs with
//! literals and prepared, in transactions that are rolled back. [`replay`] takes the statements of a
//! real application from PostgreSQL's log, and commits them.

mod corpus;
mod log;
mod meter;
pub mod replay;
mod text;

use std::fmt;
use std::time::Duration;

use anyhow::{Context, Result};

use super::Run;
use super::tree::Tree;
use crate::rng::SeedRng;
use corpus::Corpus;
use meter::{Cost, Meter};
use text::Text;

/// The schema, data and grammar of a web application.
pub const CORPUS: &str = include_str!("corpus.txt");
/// A statement is slow if it costs this many times what it does on PostgreSQL.
const FACTOR: f64 = 10.0;
/// Shorter times are mostly those of the protocol and of background tasks.
const MIN_TIME: Duration = Duration::from_micros(200);
/// The share of statements, in percent, that may read too many rows in a run that passes.
const MAX_PERCENT: f64 = 0.5;
/// Attempts to make a statement smaller.
const MAX_ATTEMPTS: usize = 30;

/// One form of a statement, with its costs.
#[derive(Clone)]
struct Measured {
    sql: String,
    ours: Cost,
    theirs: Cost,
}

impl Measured {
    fn row_ratio(&self) -> f64 {
        self.ours.rows as f64 / self.theirs.rows.max(1) as f64
    }

    fn time_ratio(&self) -> f64 {
        self.ours.time.div_duration_f64(self.theirs.time.max(MIN_TIME))
    }

    fn ratio(&self) -> f64 {
        self.row_ratio().max(self.time_ratio())
    }
}

/// The result of a run.
#[derive(Default)]
pub struct Outcome {
    /// The worse form of each statement, with its number. The worst comes first.
    ranking: Vec<(u64, Measured)>,
    /// Statements that read too many rows: with literals, prepared, and in either form.
    many_rows: [u64; 3],
    /// Statements that take too much time in either form.
    much_time: u64,
    /// Statements that fail on either server, or have other results.
    differences: Vec<String>,
    has_cpu_times: bool,
    shown: usize,
}

impl Outcome {
    fn percent(&self, count: u64) -> f64 {
        100.0 * count as f64 / self.ranking.len().max(1) as f64
    }

    /// Returns true if all results agree, and few enough statements read too many rows.
    pub fn has_passed(&self) -> bool {
        !self.ranking.is_empty()
            && self.differences.is_empty()
            && self.percent(self.many_rows[2]) <= MAX_PERCENT
    }

    fn add(&mut self, number: u64, [literal, prepared]: [Measured; 2]) {
        let [first, second] = [&literal, &prepared].map(|it| it.row_ratio() > FACTOR);
        for (count, is_over) in self.many_rows.iter_mut().zip([first, second, first || second]) {
            *count += u64::from(is_over);
        }
        self.much_time += u64::from(literal.time_ratio().max(prepared.time_ratio()) > FACTOR);
        self.ranking.push((number, worse([literal, prepared])));
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, Measured { sql, ours, theirs }) in self.ranking.iter().take(self.shown) {
            writeln!(f, "statement {number}: {ours}; PostgreSQL: {theirs}\n    {sql}")?;
        }
        self.differences.iter().try_for_each(|it| writeln!(f, "{it}"))?;
        let (measured, differ) = (self.ranking.len(), self.differences.len());
        writeln!(f, "{measured} statements measured, {differ} differ")?;
        let kind = if self.has_cpu_times { "CPU" } else { "elapsed" };
        let slow = self.percent(self.much_time);
        writeln!(f, "{slow:.2}% take over {FACTOR} times PostgreSQL's {kind} time")?;
        let [literal, prepared, either] = self.many_rows.map(|count| self.percent(count));
        write!(f, "{either:.2}% read over {FACTOR} times PostgreSQL's rows ")?;
        write!(f, "({literal:.2}% with literals, {prepared:.2}% prepared)")
    }
}

/// Prefers the form with literals, which is easier to read.
fn worse([literal, prepared]: [Measured; 2]) -> Measured {
    let is_worse = prepared.ratio() > 2.0 * literal.ratio()
        || prepared.ratio() > FACTOR && literal.ratio() <= FACTOR;
    if is_worse { prepared } else { literal }
}

enum Verdict {
    Measured(Box<[Measured; 2]>),
    Differs(String),
}

struct Servers {
    ours: Meter,
    theirs: Meter,
}

impl Servers {
    async fn measure(&self, tree: &Tree) -> Result<Verdict> {
        let (text, mut forms) = (tree.to_string(), Vec::new());
        for form in [Text::with_literals(&text), Text::prepared(&text)] {
            let (theirs, expected) = match self.theirs.measure(&form).await? {
                Ok(measured) => measured,
                Err(error) => {
                    return Ok(Verdict::Differs(format!("on PostgreSQL: {error}\n    {form}")));
                }
            };
            let ours = match self.ours.measure(&form).await? {
                Ok((_, rows)) if rows != expected => {
                    return Ok(Verdict::Differs(format!("other rows\n    {form}")));
                }
                Ok((cost, _)) => cost,
                Err(error) => return Ok(Verdict::Differs(format!("{error}\n    {form}"))),
            };
            forms.push(Measured { sql: form.to_string(), ours, theirs });
        }
        Ok(Verdict::Measured(Box::new([forms[0].clone(), forms[1].clone()])))
    }

    /// Removes clauses while the statement stays about as slow.
    async fn shrink(&self, tree: &Tree, found: &mut Measured) -> Result<()> {
        let least = FACTOR.max(found.ratio() / 2.0);
        let mut candidates = tree.smaller().into_iter();
        for _ in 0..MAX_ATTEMPTS {
            let Some(next) = candidates.next() else { break };
            let Verdict::Measured(forms) = self.measure(&next).await? else { continue };
            let smaller = worse(*forms);
            if smaller.ratio() > least {
                (*found, candidates) = (smaller, next.smaller().into_iter());
            }
        }
        Ok(())
    }
}

/// Measures a run's statements from a text like [`CORPUS`], and shrinks the `shown` worst ones. `pid`
/// is Meridian's process.
///
/// # Errors
/// When a server is unreachable, or the corpus is invalid.
pub async fn run(run: &Run, corpus: &str, pid: Option<u32>, shown: usize) -> Result<Outcome> {
    let postgres = run.theirs.as_ref().context("a comparison of costs needs PostgreSQL")?;
    let (ours, theirs) = Meter::connect(&run.ours, postgres, pid).await?;
    let corpus = Corpus::parse(corpus)?;
    tokio::try_join!(ours.load(&corpus.setup), theirs.load(&corpus.setup))?;
    let numbers = run.first..run.first + run.statements;
    let rngs = numbers.map(|number| SeedRng::stream(run.seed, "costs", number));
    let trees: Vec<Tree> = rngs.map(|rng| corpus.statement(&rng)).collect::<Result<_>>()?;
    let mut outcome = Outcome { has_cpu_times: ours.has_cpu_times(), shown, ..Outcome::default() };
    let servers = Servers { ours, theirs };
    for (number, tree) in (run.first..).zip(&trees) {
        match servers.measure(tree).await.with_context(|| format!("statement {number}"))? {
            Verdict::Measured(forms) => outcome.add(number, *forms),
            Verdict::Differs(what) => {
                outcome.differences.push(format!("statement {number}: {what}"))
            }
        }
    }
    outcome.ranking.sort_by(|a, b| b.1.ratio().total_cmp(&a.1.ratio()));
    for (number, found) in outcome.ranking.iter_mut().take(shown) {
        if found.ratio() > FACTOR {
            servers.shrink(&trees[(*number - run.first) as usize], found).await?;
        }
    }
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_counts_if_either_form_reads_too_much() {
        let cost = |rows| Cost { rows, time: Duration::ZERO };
        let form = |rows| Measured { sql: String::new(), ours: cost(rows), theirs: cost(2) };
        let mut outcome = Outcome::default();
        assert!(!outcome.has_passed());
        outcome.add(0, [form(20), form(1)]);
        assert!(outcome.has_passed());
        outcome.add(1, [form(20), form(21)]);
        assert!(!outcome.has_passed());
        assert!(outcome.to_string().contains("50.00% read over 10 times"), "{outcome}");
        assert_eq!((outcome.many_rows, outcome.ranking[1].1.ours.rows), ([0, 1, 1], 21));
    }
}
