//! The two servers, and the tables that both have.

use kv::env::Rng;

use super::Run;
use super::churn::Churn;
use super::grammar::{Grammar, Table};
use super::oracle::{self, Oracle, PARTED_BY};
use super::rules;
use super::session::{Response, Session};
use super::tree::{Tree, Type};
use super::verdict::{Verdict, compare};
use super::writes::{self, Schema};
use crate::rng::SeedRng;

/// Attempts to make a statement smaller.
const MAX_ATTEMPTS: u32 = 400;
/// Length of the prefix that classifies a difference, such as "refused here: 42704".
const KIND_LEN: usize = 19;
/// How many of a hundred statements write.
pub(super) const WRITES: u64 = 17;
/// How many of a hundred statements that read are prepared, and get their values later.
const PREPARED: u64 = 8;
/// Percentage of writes that commit. The rest roll back to preserve the data.
const STAYS: u64 = 25;
/// Table sizes that a committed write must leave, so that later statements still find rows.
const ROWS: std::ops::RangeInclusive<usize> = 4..=200;
/// The skip reason for [`is_tied_in_error`].
const TIED: &str = "min or max beside WITH TIES";
/// The types of the column by which tables are distributed.
const TENANT_TYPES: [Type; 5] = [Type::Int, Type::Big, Type::Small, Type::Text, Type::Uuid];

/// Detects a PostgreSQL 15 bug: its LIMIT subquery for min or max inherits the query's WITH TIES.
fn is_tied_in_error(text: &str, theirs: &Response) -> bool {
    matches!(theirs, Response::Refused(_, what) if what.starts_with("more than one row"))
        && text.contains("WITH TIES")
}

/// Two sessions with equal tables.
pub(super) struct Pair {
    ours: Session,
    theirs: Session,
    churn: Option<Churn>,
    /// The schema of each.
    names: [String; 2],
    tables: Vec<Table>,
}

/// A statement that was made.
pub(super) struct Statement {
    pub(super) tree: Tree,
    /// The trailing ORDER BY clause, if it gives a total order.
    order: Option<String>,
    pub(super) writes: bool,
    is_prepared: bool,
    /// Whether a write may be committed.
    stays: bool,
    /// The value to reset sequences to, since failed statements advance them differently per
    /// server.
    sequences: u64,
}

impl Statement {
    /// The statement of this number, about some tables.
    pub(super) fn new(
        rng: &SeedRng,
        grammar: &mut Grammar<'_>,
        tables: &[Table],
        oracle: Oracle,
    ) -> Statement {
        let writes = rng.percent(WRITES);
        let is_parted = oracle == Oracle::Partitions;
        let (tree, order) = match writes {
            true => (grammar.writing(tables), None),
            false if is_parted => (grammar.parted(), None),
            false => {
                let query = grammar.reading();
                (query.tree, query.order)
            }
        };
        let is_prepared = !writes && !is_parted && rng.percent(PREPARED);
        let stays = rng.percent(STAYS);
        Statement { tree, order, writes, is_prepared, stays, sequences: 10 + 10 * rng.below(100) }
    }
}

impl Pair {
    /// Connects to both. Pairs of different numbers have tables of their own.
    pub(super) async fn connect(run: &Run, number: u64) -> anyhow::Result<Pair> {
        let ours = Session::connect(&run.open_tested(number).await?).await?;
        for setting in &run.settings {
            let (name, value) = setting
                .split_once('=')
                .ok_or_else(|| anyhow::anyhow!("the setting {setting:?} must be NAME=VALUE"))?;
            let [name, value] = [name, value].map(|text| text.replace('\'', "''"));
            ours.must(&format!("SELECT set_config('{name}', '{value}', false)")).await?;
        }
        let theirs = Session::connect(run.theirs.as_ref().unwrap_or(&run.ours)).await?;
        // On one server both have the same tables, under two names.
        let names = [format!("compared{number}"), format!("plain{number}")];
        let churn = match run.has_churn {
            true => Some(Churn::connect(run, &ours, &theirs).await?),
            false => None,
        };
        Ok(Pair { ours, theirs, churn, names, tables: Vec::new() })
    }

    /// New tables for both.
    pub(super) async fn world(&mut self, run: &Run, number: u64) -> anyhow::Result<()> {
        let rng = SeedRng::stream(run.seed, "distribution", number);
        let tenant = run.distributes.then(|| *rng.pick(&TENANT_TYPES));
        let schema = writes::schema(&SeedRng::stream(run.seed, "tables", number), tenant);
        let Schema { tables, made, indexes } = schema;
        for (side, name) in [(&self.ours, &self.names[0]), (&self.theirs, &self.names[1])] {
            let fresh = format!(
                "DROP SCHEMA IF EXISTS {name} CASCADE; CREATE SCHEMA {name}; SET search_path = {name}; "
            );
            side.must(&(fresh + &made.join("; "))).await?;
        }
        let oracle = Oracle::of(run, number);
        let sides = [Some(&self.ours), oracle.has_indexes().then_some(&self.theirs)];
        for side in sides.into_iter().flatten().filter(|_| !indexes.is_empty()) {
            side.must(&indexes.join("; ")).await?;
        }
        if let Some(setting) = oracle.setting() {
            self.theirs.must(setting).await?;
        }
        if let Some(churn) = &self.churn {
            churn.prepare(&self.names[0]).await?;
        }
        if run.distributes {
            // `c1` is nullable, updated and in no key. The others are a foreign, a unique and the primary key.
            let column = *rng.pick(&["c1", "c1", "c1", "r", "u", "id"]);
            let exists = tables.iter().flat_map(|it| &it.columns).any(|it| it.name == column);
            let column = if exists { column } else { "c1" };
            self.ours.distribute(&rng, column).await?;
        }
        self.tables = tables;
        Ok(())
    }

    /// The tables of both.
    pub(super) fn tables(&self) -> &[Table] {
        &self.tables
    }

    /// The lines of a query's plan in Meridian; none if it has none.
    pub(super) async fn plan(&self, query: &Tree) -> Vec<String> {
        let [text, _] = oracle::questions(&query.to_string());
        let lines = self.ours.values(&format!("EXPLAIN (COSTS OFF) {text}")).await;
        lines.into_iter().flatten().flatten().collect()
    }

    /// Runs a statement on both servers. A write commits only if they agree and both `stays` flags
    /// are set.
    pub(super) async fn judge(&self, statement: &Statement, tree: &Tree, stays: bool) -> Verdict {
        let text = match statement.is_prepared {
            true => tree.prepared(rules::literals),
            false => tree.to_string(),
        };
        if !statement.writes {
            // Check the original text, as the prepared form ends differently.
            let order = statement.order.as_ref();
            let is_ordered = order.is_some_and(|order| tree.to_string().ends_with(order));
            let churn =
                self.churn.as_ref().filter(|_| Churn::may_overlap(&text, statement.is_prepared));
            let write = async { churn?.write(&self.tables).await };
            let (failure, (ours, theirs)) = tokio::join!(write, self.both(&text));
            if let Some(failure) = failure {
                return Verdict::Different(format!("a concurrent write failed: {failure}"));
            }
            return match (&ours, &theirs) {
                // The unpartitioned query lacks the predicate that may have failed.
                (Response::Refused(state, _), _)
                    if text.contains(PARTED_BY) && state != "XX000" =>
                {
                    Verdict::Aside("a condition that is refused".into())
                }
                _ if is_tied_in_error(&text, &theirs) => Verdict::Aside(TIED.into()),
                _ => compare(&ours, &theirs, is_ordered, usize::MAX),
            };
        }
        let sequences = self.tables.iter().filter_map(|table| table.sequence.as_ref());
        let begins = sequences
            .map(|name| format!("SELECT setval('{name}', {}, false)", statement.sequences));
        let mut statements: Vec<String> = ["BEGIN".to_owned()].into_iter().chain(begins).collect();
        let is_update = text.contains("UPDATE");
        let is_merge = text.contains("MERGE INTO") && (is_update || text.contains("THEN DELETE"));
        statements.push(text);
        let tables = statements.len();
        let stored = self.tables.iter().filter(|table| !table.is_view);
        statements.extend(stored.map(|table| format!("TABLE {}", table.name)));
        let text = statements.join("; ");
        let (ours, theirs) = self.both(&text).await;
        let verdict = match (&ours, &theirs) {
            _ if is_tied_in_error(&text, &theirs) => Verdict::Aside(TIED.into()),
            // Meridian lets rows swap unique keys in any order (docs/reference/sql.md).
            (Response::Rows(_), Response::Refused(state, _)) if state == "23505" && is_update => {
                Verdict::Aside("unique keys of rows that are updated".into())
            }
            // The join order decides whether a key is freed before another row takes it.
            (Response::Rows(_), Response::Refused(state, _))
            | (Response::Refused(state, _), Response::Rows(_))
                if state == "23505" && is_merge =>
            {
                Verdict::Aside("unique keys of rows that are merged".into())
            }
            _ => compare(&ours, &theirs, false, tables),
        };
        let is_enough = match &ours {
            Response::Rows(answers) => {
                answers[tables..].iter().all(|rows| ROWS.contains(&rows.len()))
            }
            _ => false,
        };
        let stays = stays && statement.stays && is_enough && verdict == Verdict::Same;
        let (ours, theirs) = self.both(if stays { "COMMIT" } else { "ROLLBACK" }).await;
        match (verdict, compare(&ours, &theirs, false, usize::MAX)) {
            (Verdict::Same, end) => end,
            (verdict, _) => verdict,
        }
    }

    async fn both(&self, text: &str) -> (Response, Response) {
        let [ours, theirs] = oracle::questions(text);
        tokio::join!(self.ours.submit(&ours), self.theirs.submit(&theirs))
    }

    /// Shrinks a differing statement. Returns its text and the difference.
    pub(super) async fn reduce(
        &self,
        statement: &Statement,
        tree: &Tree,
        what: String,
    ) -> (String, String) {
        let (mut tree, mut what) = (tree.clone(), what);
        // The rejecting server and its SQLSTATE.
        let kind = |what: &str| what.chars().take(KIND_LEN).collect::<String>();
        let mut attempts = 0;
        'smaller: while attempts < MAX_ATTEMPTS {
            for next in tree.smaller() {
                attempts += 1;
                if let Verdict::Different(still) = self.judge(statement, &next, false).await
                    && (kind(&still) == kind(&what)
                        || still.contains("rows;") == what.contains("rows;"))
                {
                    (tree, what) = (next, still);
                    continue 'smaller;
                }
                if attempts >= MAX_ATTEMPTS {
                    break;
                }
            }
            break;
        }
        let text =
            if statement.is_prepared { tree.prepared(rules::literals) } else { tree.to_string() };
        (text, what)
    }
}
