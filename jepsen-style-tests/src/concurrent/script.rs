//! A test case, and its text form. `docs/internals/concurrent-sessions.md` has an example.
//!
//! | Label | Content |
//! |---|---|
//! | `layout` | Options of `layout`. The default is one node. |
//! | `setup`, `meridian` | A set-up statement for both servers, or for Meridian alone |
//! | `unique`, `references`, `index`, `empty` | A rule that the preceding statement establishes: `t (a)`, `t (a) to u (b)`, `NAME on t (a)`, or a query without rows |
//! | `row` | A table and one initial row |
//! | `gap` | Lets the steps race, at most this many milliseconds apart |
//! | `A` to `D`, `P` | A session's statement, with keywords in upper case. Sessions start at READ COMMITTED. A step of a waiting session is postponed. |
//!
//! The check of locks covers results whose first column is `rid`, which must identify a row.

use std::fmt;
use std::str::FromStr;

use anyhow::{Context, Result, bail, ensure};

use super::layout::Layout;

/// The names of the sessions. In generated scripts, the last one only pauses statements.
pub(super) const SESSIONS: [&str; 5] = ["A", "B", "C", "D", "P"];
/// The session that holds the advisory lock for which the SQL function `pause` waits.
pub(super) const PAUSER: usize = 4;
/// A plain role that exists on both servers.
pub(super) const ROLE: &str = "harness_tenant";
/// The table of sequence values. These may have gaps, so it is neither compared nor reset.
pub(super) const DRAWS: &str = "draws";
/// Ends a statement that needs at most one existing row, and so has no choice of lock order.
pub(super) const ONE_ROW: &str = " /* one row */";
/// Precedes the query of a generated cursor.
pub(super) const DECLARE: &str = "DECLARE c CURSOR FOR ";

/// Some columns of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Columns {
    pub(super) table: String,
    pub(super) names: Vec<String>,
}

impl Columns {
    pub(super) fn new(table: &str, list: &str) -> Columns {
        let names = list.split(',').map(|name| name.trim().to_owned()).collect();
        Columns { table: table.trim().to_owned(), names }
    }

    fn parse(text: &str) -> Result<Columns> {
        let parts = text.trim().strip_suffix(')').and_then(|text| text.split_once('('));
        let (table, list) = parts.context("expected TABLE (COLUMN, ...)")?;
        Ok(Columns::new(table, list))
    }
}

impl fmt::Display for Columns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.table, self.names.join(", "))
    }
}

/// What must hold after a schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    /// No two rows have the same values, unless one is NULL.
    Unique(Columns),
    /// The second table has the values of each row of the first, unless one is NULL.
    References(Columns, Columns),
    /// The index whose name ends like this has the same values as the table.
    Index(String, Columns),
    /// The query returns no rows.
    Empty(String),
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Rule::Unique(columns) => write!(f, "unique: {columns}"),
            Rule::References(from, to) => write!(f, "references: {from} to {to}"),
            Rule::Index(name, columns) => write!(f, "index: {name} on {columns}"),
            Rule::Empty(query) => write!(f, "empty: {query}"),
        }
    }
}

/// A set-up statement, with the rules that it establishes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Definition {
    pub(super) sql: String,
    /// PostgreSQL runs it too.
    pub(super) is_shared: bool,
    pub(super) rules: Vec<Rule>,
}

/// What the schedules of a round share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Setup {
    pub(super) layout: Layout,
    pub(super) definitions: Vec<Definition>,
}

impl Setup {
    /// Returns the tables, without partitions and [`DRAWS`]. Each precedes those that were created before it.
    pub(super) fn tables(&self) -> Vec<&str> {
        let created = self.definitions.iter().filter_map(|it| it.sql.strip_prefix("CREATE TABLE "));
        let names = created.filter_map(|rest| Some(rest.split_once('(')?.0.trim()));
        names.filter(|name| !name.contains(' ') && *name != DRAWS).rev().collect()
    }

    pub(super) fn rules(&self) -> impl Iterator<Item = &Rule> {
        self.definitions.iter().flat_map(|definition| &definition.rules)
    }

    /// Returns true if a COMMIT may have to check constraints.
    pub(super) fn defers_checks(&self) -> bool {
        self.definitions.iter().any(|definition| definition.sql.contains("DEFERRED"))
    }
}

/// A session's statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) session: usize,
    pub(super) sql: String,
}

impl Step {
    pub(super) fn new(session: usize, sql: &str) -> Step {
        Step { session, sql: sql.to_owned() }
    }

    pub(super) fn verb(&self) -> &str {
        self.sql.split(' ').next().unwrap_or_default()
    }

    pub(super) fn ends_block(&self) -> bool {
        self.sql == "COMMIT" || self.sql == "ROLLBACK"
    }

    /// Returns true if the statement skips or refuses a locked row.
    pub(super) fn avoids_waits(&self) -> bool {
        self.sql.contains("SKIP LOCKED") || self.sql.contains("NOWAIT")
    }

    /// Names the kind of statement, by which findings are grouped.
    pub(super) fn shape(&self) -> String {
        let clauses = ["DO NOTHING", "DO UPDATE", "ctid", "LATERAL", "SKIP LOCKED", "NOWAIT"];
        let clause = clauses.into_iter().find(|clause| self.sql.contains(clause));
        clause.map_or(self.verb().to_owned(), |clause| format!("{} with {clause}", self.verb()))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", SESSIONS[self.session], self.sql)
    }
}

/// Groups the positions of steps by transaction, in the order of the transactions' ends. Returns
/// `None` unless each block has one beginning and one end.
pub(super) fn transactions(steps: &[Step]) -> Option<Vec<Vec<usize>>> {
    let (mut open, mut ended) = (vec![Vec::new(); SESSIONS.len()], Vec::new());
    for (at, step) in steps.iter().enumerate() {
        let own = &mut open[step.session];
        let needs_block = ["COMMIT", "ROLLBACK", "SAVEPOINT", "RELEASE"].contains(&step.verb());
        match (own.is_empty(), step.verb() == "BEGIN") {
            (false, true) => return None,
            (true, false) if needs_block => return None,
            (true, false) => ended.push(vec![at]),
            _ => own.push(at),
        }
        if step.ends_block() {
            ended.push(std::mem::take(own));
        }
    }
    open.iter().all(Vec::is_empty).then_some(ended)
}

/// Splits a generated statement at the first two rows of its VALUES. Returns the text before that
/// word, the rows without their parentheses, and the rest.
pub(super) fn two_rows(sql: &str) -> Option<(&str, [&str; 2], &str)> {
    let (head, rest) = sql.split_once("VALUES (")?;
    let (first, rest) = rest.split_once(')')?;
    let (second, tail) = rest.strip_prefix(", (")?.split_once(')')?;
    Some((head, [first, second], tail))
}

/// Initial rows and interleaved statements.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Schedule {
    /// Table names and parenthesised values.
    pub(super) rows: Vec<(String, String)>,
    pub(super) steps: Vec<Step>,
    /// If set, steps follow each other within this many milliseconds, and so race. Otherwise a step
    /// begins when all earlier ones have ended or wait for locks.
    pub(super) gap_ms: Option<u16>,
}

impl Schedule {
    /// Returns true if PostgreSQL's results are the expected ones.
    pub(super) fn is_comparable(&self) -> bool {
        let is_stricter = |sql: String| sql.contains("repeatable") || sql.contains("serializable");
        self.gap_ms.is_none() && !self.steps.iter().any(|step| is_stricter(step.sql.to_lowercase()))
    }

    /// Returns the SQL that replaces the tables' contents by the initial rows.
    pub(super) fn reset(&self, setup: &Setup) -> String {
        let deletes = setup.tables().into_iter().map(|table| format!("DELETE FROM {table};"));
        let inserts = self.rows.chunk_by(|a, b| a.0 == b.0).map(|rows| {
            let values: Vec<&str> = rows.iter().map(|(_, values)| values.as_str()).collect();
            format!("INSERT INTO {} VALUES {};", rows[0].0, values.join(", "))
        });
        deletes.chain(inserts).collect()
    }
}

/// A complete test case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script {
    pub(super) setup: Setup,
    pub(super) schedule: Schedule,
}

impl Script {
    fn add_line(&mut self, line: &str) -> Result<()> {
        let (label, text) = line.split_once(':').context("expected LABEL: TEXT")?;
        let text = text.trim().trim_end_matches(';');
        let halves = |word| text.split_once(word).with_context(|| format!("expected {word:?}"));
        match label {
            "layout" => self.setup.layout = text.parse()?,
            "setup" | "meridian" => {
                let (sql, is_shared) = (text.to_owned(), label == "setup");
                self.setup.definitions.push(Definition { sql, is_shared, rules: Vec::new() });
            }
            "unique" => self.add_rule(Rule::Unique(Columns::parse(text)?))?,
            "references" => {
                let (from, to) = halves(" to ")?;
                self.add_rule(Rule::References(Columns::parse(from)?, Columns::parse(to)?))?;
            }
            "index" => {
                let (name, columns) = halves(" on ")?;
                self.add_rule(Rule::Index(name.to_owned(), Columns::parse(columns)?))?;
            }
            "empty" => self.add_rule(Rule::Empty(text.to_owned()))?,
            "row" => {
                let (table, values) = halves(" ")?;
                self.schedule.rows.push((table.to_owned(), values.to_owned()));
            }
            "gap" => self.schedule.gap_ms = Some(text.parse()?),
            _ => match SESSIONS.iter().position(|name| *name == label) {
                Some(session) => self.schedule.steps.push(Step::new(session, text)),
                None => bail!("unknown label {label:?}"),
            },
        }
        Ok(())
    }

    fn add_rule(&mut self, rule: Rule) -> Result<()> {
        let last = self.setup.definitions.last_mut();
        last.context("a rule must follow a set-up statement")?.rules.push(rule);
        Ok(())
    }
}

impl FromStr for Script {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Script> {
        let setup = Setup { layout: "".parse()?, definitions: Vec::new() };
        let mut script = Script { setup, schedule: Schedule::default() };
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if !line.is_empty() && !line.starts_with("--") {
                script.add_line(line).with_context(|| format!("line {number}"))?;
            }
        }
        let steps = &script.schedule.steps;
        ensure!(!steps.is_empty(), "the script has no steps");
        ensure!(!script.setup.tables().is_empty(), "the script has no CREATE TABLE");
        ensure!(transactions(steps).is_some(), "each block needs BEGIN, and COMMIT or ROLLBACK");
        Ok(script)
    }
}

impl Script {
    /// Returns the text form, with the comments that `notes` gives for the position of each step.
    pub(super) fn annotated(&self, notes: impl Fn(usize) -> Vec<String>) -> String {
        let mut lines = vec![format!("layout: {}", self.setup.layout)];
        for Definition { sql, is_shared, rules } in &self.setup.definitions {
            lines.push(format!("{}: {sql}", if *is_shared { "setup" } else { "meridian" }));
            lines.extend(rules.iter().map(|rule| format!("  {rule}")));
        }
        lines.extend(self.schedule.rows.iter().map(|(table, row)| format!("row: {table} {row}")));
        lines.extend(self.schedule.gap_ms.map(|gap| format!("gap: {gap}")));
        for (at, step) in self.schedule.steps.iter().enumerate() {
            lines.push(step.to_string());
            lines.extend(notes(at).iter().map(|note| format!("   -- {note}")));
        }
        lines.join("\n") + "\n"
    }
}
