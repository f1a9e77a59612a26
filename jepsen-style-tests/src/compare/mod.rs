//! Random statements, said to two servers: what one answers, the other does.
//!
//! ```text
//!  seed ─▶ tables with rows ─▶ both
//!       ─▶ statement ([`grammar`], [`writes`]) ─┬▶ Meridian ──┐
//!                                               └▶ the other ─┴▶ the same? ─ no ─▶ made smaller ([`tree`]) ─▶ told
//! ```
//!
//! The other is PostgreSQL, where there is one. Without, it is the same server, made to go another way ([`oracle`]): what it answers must
//! not depend on how rows are found. Beside statements, [`expressions`] says calls of every function that both have.
//!
//! - S1. What is said has one answer ([`grammar`]). Rows are compared as they come only where they are ordered by all that they have.
//! - S2. An error that data make (class 22) may come on one side alone: which rows an expression is computed for is a server's own
//!   affair, and so is which of several comes first. Such statements are counted, and so are those that Meridian does not know yet
//!   (0A000); neither is a difference.
//! - S3. After a statement that writes, all tables are the same: what refers to a row changes with it.
//! - S4. A run that is steered stays with a query whose plan has a new shape ([`plans`]): what is made of it by leaving parts out is
//!   compared too, and so on as long as shapes are new.
//!
//! Statement N of a seed is a function of both, but for the tables, which earlier ones have changed: `--first` begins with the tables
//! of its world. Several worlds are compared at once, each with tables and sessions of its own.

pub mod expressions;
mod grammar;
pub mod migrations;
mod oracle;
mod pair;
mod plans;
mod rules;
mod session;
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
use tree::Tree;
use verdict::{SILENT, Verdict};

use crate::rng::SeedRng;

/// Statements over the same tables.
const WORLD: u64 = 500;
/// Queries that are made of one with a new shape; and of one statement in all.
const VARIANTS: usize = 6;
const VARIANTS_MAX: usize = 60;

/// What to compare.
#[derive(Clone, Debug)]
pub struct Run {
    /// The seed of all tables and statements.
    pub seed: u64,
    /// The number of the first statement.
    pub first: u64,
    /// How many.
    pub statements: u64,
    /// How many worlds at once.
    pub connections: u64,
    /// How to connect to Meridian.
    pub ours: String,
    /// And to PostgreSQL, if there is one.
    pub theirs: Option<String>,
    /// Plans steer it (S4).
    pub is_steered: bool,
}

/// A statement to which the two say different things.
#[derive(Clone, Debug)]
pub struct Difference {
    /// Its number.
    pub number: u64,
    /// The smallest statement that shows it.
    pub text: String,
    /// What is different.
    pub what: String,
}

/// What came of a run.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Statements that read to which both said the same rows.
    pub same: u64,
    /// Those that write, and left the same tables.
    pub written: u64,
    /// Those that both refused, by SQLSTATE.
    pub refused: BTreeMap<String, u64>,
    /// The numbers of those that were not compared, by why.
    pub aside: BTreeMap<String, Vec<u64>>,
    /// How often each construct was used.
    pub used: BTreeMap<&'static str, u64>,
    /// Of a run that is steered: what plans there were, and how many queries were made of others.
    pub shapes: Shapes,
    /// See `shapes`.
    pub variants: u64,
    /// What must not be.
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

/// The tables and statements of a run, for whoever says them to one server.
pub struct World {
    tables: Vec<Table>,
    made: Vec<String>,
}

impl World {
    /// The world of this number.
    pub fn new(seed: u64, number: u64) -> World {
        let schema = writes::schema(&SeedRng::stream(seed, "tables", number));
        let made = schema.made.into_iter().chain(schema.indexes).collect();
        World { tables: schema.tables, made }
    }

    /// What makes its tables, with rows and indexes.
    pub fn schema(&self) -> &[String] {
        &self.made
    }

    /// Any statement about them.
    pub fn statement(&self, rng: &SeedRng) -> String {
        let mut grammar = Grammar::new(rng, &self.tables);
        Statement::new(rng, &mut grammar, &self.tables, Oracle::Postgres).tree.to_string()
    }
}

/// Compares the statements of a run. Each difference is told as it is found.
///
/// # Errors
/// When a server cannot be reached, or does not take the tables.
pub async fn run(run: &Run, tell: &mut dyn FnMut(&Difference)) -> anyhow::Result<Outcome> {
    let found = RefCell::new((Outcome::default(), tell));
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

/// What was found so far, and whom to tell.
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
        for variant in 0..=VARIANTS_MAX {
            let Some(tree) = trees.pop() else { break };
            let is_steered = run.is_steered && !statement.writes;
            let plan = if is_steered { pair.plan(&tree).await } else { Vec::new() };
            // Not all that is left of a query is one.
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

/// Compares a statement, or a variant of it, and takes note of what comes of it.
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
    let (outcome, tell) = &mut *found.borrow_mut();
    match &verdict {
        Verdict::Same if statement.writes => outcome.written += 1,
        Verdict::Same => outcome.same += 1,
        Verdict::BothRefuse(state) => *outcome.refused.entry(state.clone()).or_default() += 1,
        Verdict::Aside(why) => outcome.aside.entry(why.clone()).or_default().push(number),
        Verdict::Different(what) => {
            let (text, what) = smallest.unwrap_or_else(|| (tree.to_string(), what.clone()));
            let difference = Difference { number, text, what };
            tell(&difference);
            outcome.differences.push(difference);
        }
    }
    verdict
}
