//! Runs random migration histories on Meridian and PostgreSQL, and compares the outcome.
//!
//! Each statement is generated from PostgreSQL's current catalog and runs under a random time zone,
//! date style and search path. At the end, both servers must have the same rows and the same
//! `pg_dump --schema-only`. Each server then restores its own dump, and the copies must agree too.

mod dump;
mod schema;
mod statements;
mod types;

use std::path::PathBuf;

use super::session::{Response, Session};
use crate::distribution::Conversions;
use crate::rng::SeedRng;
use schema::Schema;
use statements::Generator;

/// Finds new indexes with a column named after a column or function that has since been renamed.
///
/// PostgreSQL builds the name of a copied index from such former names, and Meridian from the
/// current ones. A history skips the statements that would show this difference.
const INDEXES_WITH_FORMER_NAMES: &str = "SELECT 1 FROM pg_index i
    JOIN pg_attribute ON attrelid = indexrelid
    WHERE i.xmin = pg_current_xact_id()::xid AND attname !~ '^(expr|int[48]|timezone)'
    AND strpos(lower(pg_get_indexdef(indexrelid, attnum, false)), lower(attname)) = 0";

/// The servers and programs of a run.
pub struct Setup {
    /// Meridian, as `host=... port=... user=... dbname=...`. The user must be a superuser.
    pub meridian: String,
    /// PostgreSQL 15, likewise.
    pub postgres: String,
    /// The directory of `pg_dump` and `psql`; an empty path searches `PATH`.
    pub bin: PathBuf,
    /// The prefix of the databases that the run creates and drops.
    pub prefix: String,
    /// The number of statements generated for each history.
    pub steps: u64,
    /// Whether Meridian's database is distributed by tenant for most of them.
    pub distributes: bool,
}

/// The result of one history.
#[derive(Default)]
pub struct Outcome {
    /// The statements that reproduce the history.
    pub script: Vec<String>,
    /// The number of statements that both servers applied.
    pub applied: u64,
    /// Meridian's messages for statements that it does not support. Neither server applied them.
    pub unsupported: Vec<String>,
    /// True if the dumps were restored and compared. PostgreSQL cannot restore every dump itself.
    pub is_restored: bool,
    /// The first difference between the servers.
    pub difference: Option<String>,
}

/// One database on each server.
struct Pair {
    urls: [String; 2],
    ours: Session,
    theirs: Session,
}

impl Pair {
    async fn connect(setup: &Setup, database: Option<&str>) -> anyhow::Result<Pair> {
        let suffix = database.map_or(String::new(), |name| format!(" dbname={name}"));
        let urls = [&setup.meridian, &setup.postgres].map(|url| format!("{url}{suffix}"));
        let (ours, theirs) = (Session::connect(&urls[0]).await?, Session::connect(&urls[1]).await?);
        let pair = Pair { urls, ours, theirs };
        pair.execute("SET statement_timeout = 0").await?;
        Ok(pair)
    }

    async fn execute(&self, text: &str) -> anyhow::Result<()> {
        self.ours.rows(text).await?;
        self.theirs.rows(text).await.map(drop)
    }

    /// Runs a statement on both servers or on neither.
    async fn step(&self, text: &str, outcome: &mut Outcome) -> anyhow::Result<()> {
        self.theirs.rows("BEGIN").await?;
        let expected = self.theirs.submit(text).await;
        let is_skipped = matches!(expected, Response::Rows(_))
            && (text.contains("(LIKE ") || text.contains(" PARTITION "))
            && !self.theirs.rows(INDEXES_WITH_FORMER_NAMES).await?.is_empty();
        let mut end = "ROLLBACK";
        match &expected {
            _ if is_skipped => {}
            Response::Nothing(why) => anyhow::bail!("PostgreSQL did not answer: {why}"),
            // Meridian must enforce constraints and dependencies. Other errors are the generator's.
            Response::Refused(state, _) if !state.starts_with("23") && state != "2BP01" => {}
            _ => match (&expected, self.ours.submit(text).await) {
                (Response::Rows(_), Response::Refused(state, message)) if state == "0A000" => {
                    outcome.unsupported.push(message);
                }
                (Response::Refused(..), Response::Refused(state, _))
                    if !state.starts_with("XX") => {}
                (_, actual) => {
                    outcome.script.push(text.to_owned());
                    if actual == expected {
                        outcome.applied += 1;
                        end = "COMMIT";
                    } else {
                        outcome.difference = Some(describe(text, &expected, &actual));
                    }
                }
            },
        }
        self.theirs.rows(end).await.map(drop)
    }

    /// Compares all rows and the schema dumps.
    async fn difference(&self, setup: &Setup) -> anyhow::Result<Option<String>> {
        for query in schema::queries(&self.theirs).await? {
            let mut answers = [self.theirs.submit(&query).await, self.ours.submit(&query).await];
            for answer in &mut answers {
                match answer {
                    Response::Rows(results) => results.iter_mut().for_each(|rows| rows.sort()),
                    Response::Refused(_, message) => message.clear(),
                    Response::Nothing(_) => {}
                }
            }
            if answers[0] != answers[1] {
                return Ok(Some(describe(&query, &answers[0], &answers[1])));
            }
        }
        let expected = dump::schema(&setup.bin, &self.urls[1])?;
        Ok(match dump::schema(&setup.bin, &self.urls[0]) {
            Ok(actual) => dump::difference(&expected, &actual),
            Err(error) => Some(format!("{error:#}")),
        })
    }
}

fn describe(text: &str, expected: &Response, actual: &Response) -> String {
    if let (Response::Rows(expected), Response::Rows(actual)) = (expected, actual) {
        let rows = dump::difference(&expected.concat(), &actual.concat());
        return format!("{text}\n{}", rows.unwrap_or_default());
    }
    format!("{text}\n  PostgreSQL: {expected:?}\n  Meridian:   {actual:?}")
}

/// Runs the history of a seed in new databases, and drops them afterwards.
pub async fn run(setup: &Setup, seed: u64) -> anyhow::Result<Outcome> {
    let admin = Pair::connect(setup, None).await?;
    let names = ["history", "copy"].map(|role| format!("{}_{seed}_{role}", setup.prefix));
    for name in &names {
        admin
            .execute(&format!(
                "CREATE DATABASE {name} TEMPLATE = template0 LC_COLLATE = 'C' LC_CTYPE = 'C'"
            ))
            .await?;
    }
    let outcome = compare(setup, seed, &names).await;
    for name in &names {
        admin.execute(&format!("DROP DATABASE {name} WITH (FORCE)")).await?;
    }
    outcome
}

async fn compare(
    setup: &Setup,
    seed: u64,
    [history, copy]: &[String; 2],
) -> anyhow::Result<Outcome> {
    let pair = Pair::connect(setup, Some(history)).await?;
    let rng = SeedRng::stream(seed, "migrations", 0);
    let mut outcome =
        Outcome { script: vec![statements::PRELUDE.to_owned()], ..Outcome::default() };
    pair.execute(statements::PRELUDE).await?;
    let has_tenants = setup.distributes;
    let mut conversions = has_tenants.then(|| Conversions::new(seed, history));
    for step in 0..setup.steps {
        if let Some(text) = conversions.as_mut().and_then(|it| it.next(&[statements::TENANT])) {
            let converted = pair.ours.rows(&text).await;
            outcome.difference = converted.err().map(|error| format!("{text}: {error:#}"));
            outcome.script.push(text);
            if outcome.difference.is_some() {
                return Ok(outcome);
            }
        }
        if rng.percent(30) {
            let settings = statements::settings(&rng);
            pair.execute(&settings).await?;
            outcome.script.push(settings);
        }
        let schema = Schema::read(&pair.theirs).await?;
        let generator = Generator { rng: &rng, schema: &schema, step, has_tenants };
        pair.step(&generator.statement(), &mut outcome).await?;
        if outcome.difference.is_some() {
            return Ok(outcome);
        }
    }
    outcome.difference = pair.difference(setup).await?;
    let copy = Pair::connect(setup, Some(copy)).await?;
    if outcome.difference.is_none()
        && dump::restore(&setup.bin, &pair.urls[1], &copy.urls[1]).is_ok()
    {
        outcome.is_restored = true;
        let difference = match dump::restore(&setup.bin, &pair.urls[0], &copy.urls[0]) {
            Ok(()) => copy.difference(setup).await?,
            Err(error) => Some(format!("{error:#}")),
        };
        outcome.difference = difference.map(|difference| format!("restoring: {difference}"));
    }
    Ok(outcome)
}
