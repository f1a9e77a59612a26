//! Differential testing: two servers must agree on random statements.
//!
//! ```text
//!  seed ─▶ tables with rows ─▶ both
//!       ─▶ statement (grammar, writes) ─┬▶ Meridian ──┐
//!                                       └▶ reference ─┴▶ differ? ─▶ shrink (tree) ─▶ report
//! ```
//!
//! The reference is PostgreSQL if available, or else Meridian with a different plan ([`oracle`]).
//! [`expressions`] separately tests every function that both servers have, and [`prepared`]
//! tests repeated executions of prepared statements.
//!
//! - COMPARE-1. Statements are deterministic ([`grammar`]). Row order is compared only under a
//!   total order.
//! - COMPARE-2. A data error (class 22) may occur on only one side, since servers choose which rows
//!   to evaluate and in what order. Such statements and unsupported ones (0A000) are counted, but
//!   are not differences.
//! - COMPARE-3. After a write, all tables match, including referencing rows.
//! - COMPARE-4. When a steered run finds a new plan shape ([`plans`]), it also compares reduced
//!   variants of the query, for as long as they give new shapes.
//!
//! A statement depends on its seed and number, but its data depends on earlier statements.
//! `--first` starts from the initial tables of its *world*: a schema with its own sessions. Several
//! worlds run concurrently.

mod churn;
pub mod costs;
pub mod expressions;
mod grammar;
pub mod migrations;
mod oracle;
mod pair;
mod plans;
pub mod prepared;
mod rules;
mod session;
pub mod streams;
mod tree;
mod verdict;
mod writes;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;

use grammar::{Grammar, Table};
use oracle::Oracle;
use pair::{Pair, Statement};
use plans::Shapes;
use session::Session;
use tree::Tree;
use verdict::{SILENT, Verdict};

use crate::rng::SeedRng;

/// Statements over the same tables.
const WORLD: u64 = 500;
/// Variants per query with a new shape, and in total per statement.
const VARIANTS: usize = 6;
const MAX_VARIANTS: usize = 60;

/// Options of a run.
#[derive(Clone, Debug)]
pub struct Run {
    /// The seed of all tables and statements.
    pub seed: u64,
    /// The number of the first statement.
    pub first: u64,
    /// The number of statements.
    pub statements: u64,
    /// How many worlds at once.
    pub connections: u64,
    /// How to connect to Meridian.
    pub ours: String,
    /// PostgreSQL's connection string, if any.
    pub theirs: Option<String>,
    /// Whether new plan shapes guide generation (COMPARE-4).
    pub is_steered: bool,
    /// `name=value` settings for the tested session, but not for the reference.
    pub settings: Vec<String>,
    /// Whether the tested session pushes all scans down, with tiny ranges and concurrent writes.
    pub has_churn: bool,
    /// Whether the tested tables are distributed by tenant.
    pub distributes: bool,
}

impl Run {
    /// Returns how to connect to the tested tables of this number. Distribution covers a whole database,
    /// so it gets a new one.
    async fn open_tested(&self, number: u64) -> anyhow::Result<String> {
        if !self.distributes {
            return Ok(self.ours.clone());
        }
        let name = format!("distributed{number}");
        let admin = Session::connect(&self.ours).await?;
        admin.must(&format!("DROP DATABASE IF EXISTS {name} WITH (FORCE)")).await?;
        admin.must(&format!("CREATE DATABASE {name}")).await?;
        Ok(format!("{} dbname={name}", self.ours))
    }
}

/// A statement on which the servers disagree.
#[derive(Clone, Debug)]
pub struct Difference {
    /// The statement number.
    pub number: u64,
    /// The smallest statement that shows it.
    pub text: String,
    /// A description of the difference.
    pub what: String,
}

/// The result of a run.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Queries with matching results.
    pub same: u64,
    /// Writes that left matching tables.
    pub written: u64,
    /// Statements that both servers rejected, by SQLSTATE.
    pub refused: BTreeMap<String, u64>,
    /// The numbers of skipped statements, by reason.
    pub aside: BTreeMap<String, Vec<u64>>,
    /// How often each construct was used.
    pub used: BTreeMap<&'static str, u64>,
    /// The plan shapes seen in a steered run.
    pub shapes: Shapes,
    /// The number of query variants in a steered run.
    pub variants: u64,
    /// The differences found.
    pub differences: Vec<Difference>,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Outcome { same, written, refused, .. } = self;
        writeln!(f, "the same: {same} that read, {written} that write")?;
        let all: u64 = refused.values().sum();
        let states = refused.iter().map(|(state, count)| format!("{state} {count}"));
        writeln!(f, "{all} refused by both: {}", states.collect::<Vec<_>>().join(", "))?;
        for (why, numbers) in &self.aside {
            let some: Vec<String> = numbers.iter().take(5).map(u64::to_string).collect();
            writeln!(f, "{} aside: {why} (statement {})", numbers.len(), some.join(", "))?;
        }
        let least = self.used.values().min().unwrap_or(&0);
        writeln!(f, "{} constructs, each {least} times at least", self.used.len())?;
        if self.variants > 0 {
            writeln!(f, "{} shapes of plans, {} variants", self.shapes.count(), self.variants)?;
        }
        write!(f, "{} differences", self.differences.len())
    }
}

/// A schema and statement generator for use with a single server.
pub struct World {
    tables: Vec<Table>,
    made: Vec<String>,
}

impl World {
    /// The world of this number.
    pub fn new(seed: u64, number: u64) -> World {
        let schema = writes::schema(&SeedRng::stream(seed, "tables", number), None);
        let made = schema.made.into_iter().chain(schema.indexes).collect();
        World { tables: schema.tables, made }
    }

    /// Returns the statements that create the tables, rows and indexes.
    pub fn schema(&self) -> &[String] {
        &self.made
    }

    /// Generates a random statement.
    pub fn statement(&self, rng: &SeedRng) -> String {
        let mut grammar = Grammar::new(rng, &self.tables);
        Statement::new(rng, &mut grammar, &self.tables, Oracle::Postgres).tree.to_string()
    }
}

/// Compares a run's statements, passing each difference to `on_difference`.
///
/// # Errors
/// When a server is unreachable or rejects the tables.
pub async fn run(run: &Run, on_difference: &mut dyn FnMut(&Difference)) -> anyhow::Result<Outcome> {
    let found = RefCell::new((Outcome::default(), on_difference));
    let worlds = run.first / WORLD..(run.first + run.statements).div_ceil(WORLD);
    let pairs = (0..run.connections.max(1)).map(|pair| {
        let (worlds, found) = (worlds.clone(), &found);
        async move {
            for world in worlds.skip(pair as usize).step_by(run.connections.max(1) as usize) {
                compare_world(run, pair, world, found).await?;
            }
            anyhow::Ok(())
        }
    });
    futures::future::try_join_all(pairs).await?;
    let mut outcome = found.into_inner().0;
    outcome.differences.sort_by_key(|difference| difference.number);
    Ok(outcome)
}

/// The results so far and the reporting callback.
type Found<'a> = RefCell<(Outcome, &'a mut dyn FnMut(&Difference))>;

/// The statements of one world.
async fn compare_world(run: &Run, of: u64, world: u64, found: &Found<'_>) -> anyhow::Result<()> {
    let mut pair = Pair::connect(run, of).await?;
    pair.world(run, world).await?;
    let numbers =
        run.first.max(world * WORLD)..(run.first + run.statements).min((world + 1) * WORLD);
    for number in numbers {
        let rng = SeedRng::stream(run.seed, "statement", number);
        let mut grammar = Grammar::new(&rng, pair.tables());
        let statement = Statement::new(&rng, &mut grammar, pair.tables(), Oracle::of(run, world));
        for (rule, count) in grammar.used {
            *found.borrow_mut().0.used.entry(rule).or_default() += count;
        }
        let mut trees = vec![statement.tree.clone()];
        for variant in 0..=MAX_VARIANTS {
            let Some(tree) = trees.pop() else { break };
            let is_steered = run.is_steered && !statement.writes;
            let plan = if is_steered { pair.plan(&tree).await } else { Vec::new() };
            // A reduced query may be invalid.
            if variant > 0 && plan.is_empty() {
                continue;
            }
            found.borrow_mut().0.variants += u64::from(variant > 0);
            match compare_one(&pair, (number, &statement), &tree, found).await {
                Verdict::Same
                    if found.borrow_mut().0.shapes.add(plan.iter().map(String::as_str)) =>
                {
                    let mut variants = tree.smaller();
                    rng.shuffle(&mut variants);
                    trees.extend(variants.into_iter().take(VARIANTS));
                }
                Verdict::Different(what) if what.starts_with(SILENT) => {
                    pair = Pair::connect(run, of).await?;
                    pair.world(run, world).await?;
                }
                _ => {}
            }
        }
    }
    Ok(())
}

/// Compares a statement or variant and records the result.
async fn compare_one(
    pair: &Pair,
    (number, statement): (u64, &Statement),
    tree: &Tree,
    found: &Found<'_>,
) -> Verdict {
    let verdict = pair.judge(statement, tree, true).await;
    let smallest = match &verdict {
        Verdict::Different(what) if !what.starts_with(SILENT) => {
            Some(pair.reduce(statement, tree, what.clone()).await)
        }
        _ => None,
    };
    let (outcome, on_difference) = &mut *found.borrow_mut();
    match &verdict {
        Verdict::Same if statement.writes => outcome.written += 1,
        Verdict::Same => outcome.same += 1,
        Verdict::BothRefuse(state) => *outcome.refused.entry(state.clone()).or_default() += 1,
        Verdict::Aside(why) => outcome.aside.entry(why.clone()).or_default().push(number),
        Verdict::Different(what) => {
            let (text, what) = smallest.unwrap_or_else(|| (tree.to_string(), what.clone()));
            let difference = Difference { number, text, what };
            on_difference(&difference);
            outcome.differences.push(difference);
        }
    }
    verdict
}
