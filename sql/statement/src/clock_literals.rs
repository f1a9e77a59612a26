//! The literals `'now'`, `'today'`, `'tomorrow'` and `'yesterday'` in statements that outlive their
//! transaction. As in PostgreSQL, they keep the value that they had when the session first read them.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use sql_catalog::descriptor::TableId;
use sql_parse::{Parsed, Statement};

/// A session remembers the times of this many statements of functions, and then starts afresh.
const MAX_STATEMENTS: usize = 1_000;

/// Returns whether a statement may have such a literal.
pub fn may_be_in(text: &str) -> bool {
    const WORDS: [&str; 4] = ["now", "today", "tomorrow", "yesterday"];
    // A word before a parenthesis is a call, such as `now()`.
    let mut words =
        text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"_(".contains(letter));
    (text.contains('\'') || text.contains("$$"))
        && words.any(|word| {
            let word = word.rsplit('(').next().unwrap_or(word);
            WORDS.iter().any(|known| known.eq_ignore_ascii_case(word))
        })
}

/// Returns whether an expression is only one quoted string, which may be such a literal.
pub(crate) fn is_bare_literal(expression: &str) -> bool {
    let content = expression.trim().strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
    content.is_some_and(|content| !content.contains('\'')) && may_be_in(expression)
}

/// Makes a query's literals stand for `time`, in microseconds since 2000.
pub fn fix(parsed: &mut Parsed, time: i64) {
    if let Statement::Query(query) = &mut parsed.statement
        && may_be_in(&parsed.text)
    {
        Arc::make_mut(&mut query.source_map).literal_time = Some(time);
    }
}

/// A statement's first run, on its way to another node.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MovedRun {
    #[prost(fixed64, tag = "1")]
    key: u64,
    #[prost(int64, tag = "2")]
    time: i64,
    #[prost(uint32, repeated, tag = "3")]
    tables: Vec<u32>,
    #[prost(uint64, repeated, tag = "4")]
    versions: Vec<u64>,
    #[prost(string, repeated, tag = "5")]
    search_path: Vec<String>,
}

struct FirstRun {
    time: i64,
    /// The versions of the statement's tables.
    tables: Vec<(TableId, u64)>,
    search_path: Arc<[String]>,
}

/// When a session first ran each statement of a function that has such a literal.
#[derive(Default)]
pub struct FirstRuns(Mutex<BTreeMap<u64, FirstRun>>);

impl FirstRuns {
    fn runs(&self) -> MutexGuard<'_, BTreeMap<u64, FirstRun>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn count(&self) -> usize {
        self.runs().len()
    }

    /// Returns all first runs, for another node.
    pub fn export(&self) -> Vec<MovedRun> {
        let export = |(key, FirstRun { time, tables, search_path }): (&u64, &FirstRun)| {
            let (tables, versions) = tables.iter().map(|(id, version)| (id.0, *version)).unzip();
            MovedRun { key: *key, time: *time, tables, versions, search_path: search_path.to_vec() }
        };
        self.runs().iter().map(export).collect()
    }

    /// Replaces the first runs by those of another node.
    pub fn import(&self, runs: Vec<MovedRun>) {
        let import = |MovedRun { key, time, tables, versions, search_path }| {
            let tables = tables.into_iter().map(TableId).zip(versions).collect();
            (key, FirstRun { time, tables, search_path: search_path.into() })
        };
        *self.runs() = runs.into_iter().map(import).collect();
    }

    /// Returns the key by which the other methods know a statement.
    pub(crate) fn key(statement: impl Hash) -> u64 {
        let mut hasher = DefaultHasher::new();
        statement.hash(&mut hasher);
        hasher.finish()
    }

    /// Returns the time of a statement's first run since the search path changed, which is `now` if
    /// this is it.
    pub(crate) fn time_of(&self, key: u64, now: i64, search_path: &Arc<[String]>) -> i64 {
        let mut runs = self.runs();
        if runs.get(&key).is_some_and(|run| run.search_path != *search_path) {
            runs.remove(&key);
        }
        if runs.len() >= MAX_STATEMENTS && !runs.contains_key(&key) {
            runs.clear();
        }
        let first = FirstRun { time: now, tables: Vec::new(), search_path: search_path.clone() };
        runs.entry(key).or_insert(first).time
    }

    pub(crate) fn note_tables(&self, key: u64, tables: &[(TableId, u64)]) {
        if let Some(run) = self.runs().get_mut(&key) {
            run.tables = tables.to_vec();
        }
    }

    pub(crate) fn tables_of(&self, key: u64) -> Vec<(TableId, u64)> {
        self.runs().get(&key).map_or_else(Vec::new, |run| run.tables.clone())
    }

    /// Makes the statement's next run its first.
    pub(crate) fn forget(&self, key: u64) {
        self.runs().remove(&key);
    }
}
