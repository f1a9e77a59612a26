//! Runs the scripts in `testdata/logic` through a session and compares the results with
//! PostgreSQL's.
//!
//! A script is a list of records separated by blank lines. `#` begins a comment.
//!
//! ```text
//! statement ok [tag]            the SQL below succeeds, with this tag if given
//! statement error 23505 [text]  it fails with this SQLSTATE and a message containing the text
//! statement notice 25P01        it succeeds with this notice
//! query [rowsort] [names]       it returns the rows below `----`, values separated by ` | `;
//!                               with `names`, the column names come first
//! session name                  the records below run in this session
//! database LOCALE 'de_DE'       first: the script runs in a new database with these options
//! version 3                     first: the cluster starts at this version; later: it is upgraded
//! ```
//!
//! For a statement, lines below `----` give the expected notices and error detail, hint and
//! objects, in psql's format.
//!
//! NULL is written `NULL` and the empty string `(empty)`. `testdata/record.py` records a script's
//! results from PostgreSQL.

#![allow(clippy::disallowed_methods, reason = "reads the scripts from the tree")]

#[path = "logic/distributed.rs"]
mod distributed;
#[path = "logic/privileges.rs"]
mod privileges;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use sql::error::{ErrorObject, SqlError, SqlResult};
use sql::memory::{DEFAULT_NODE_BYTES, Memory};
use sql::plan::OutputColumn;
use sql::session::{Notice, ResultSink, Session, SqlEngine};
use sql::types::{Datum, TextFormat};
use txn::Env;
use txn::db::{Config, Db};
use txn::version::{ClusterVersion, NodeVersion, VersionRange};
use txn_testing::LocalCluster;

/// The server's allocator, with which statements run faster.
#[global_allocator]
static ALLOCATOR: allocator::Allocator = allocator::Allocator;

/// Collects a query's output.
#[derive(Default)]
struct Output {
    columns: Vec<OutputColumn>,
    rows: Vec<Vec<String>>,
    tags: Vec<String>,
    notices: Vec<Notice>,
    format: Option<TextFormat>,
}

impl ResultSink for Output {
    fn columns(&mut self, columns: &[OutputColumn]) -> SqlResult<()> {
        self.columns = columns.to_vec();
        Ok(())
    }
    fn row(&mut self, row: &[Datum]) -> SqlResult<()> {
        if row.len() != self.columns.len() {
            return Err(SqlError::internal("a row without its columns"));
        }
        let format = self.format.as_ref().expect("set before the first row");
        let values = row.iter().zip(&self.columns).map(|(datum, column)| match datum {
            Datum::Null => "NULL".to_owned(),
            datum => match datum.to_text(column.ty, format) {
                text if text.is_empty() => "(empty)".to_owned(),
                text => text,
            },
        });
        self.rows.push(values.collect());
        Ok(())
    }
    fn complete(&mut self, tag: &str) -> SqlResult<()> {
        self.tags.push(tag.to_owned());
        Ok(())
    }
    fn suspended(&mut self) -> SqlResult<()> {
        Ok(())
    }
    fn empty(&mut self) -> SqlResult<()> {
        Ok(())
    }
    fn notice(&mut self, notice: Notice) -> SqlResult<()> {
        self.notices.push(notice);
        Ok(())
    }
    fn parameter(&mut self, _: &str, _: &str) -> SqlResult<()> {
        Ok(())
    }
    fn copy_out(&mut self, _: usize, _: bool) -> SqlResult<()> {
        Ok(())
    }
    fn copy_data(&mut self, _: &[u8]) -> SqlResult<()> {
        Ok(())
    }
    fn copy_out_done(&mut self) -> SqlResult<()> {
        Ok(())
    }
    fn can_discard(&self) -> bool {
        true
    }
    fn discard(&mut self) {
        self.rows.clear();
        self.tags.clear();
    }
    fn ready(&mut self) -> BoxFuture<'_, SqlResult<()>> {
        async { Ok(()) }.boxed()
    }
}

struct Runner {
    engine: Arc<SqlEngine>,
    sessions: BTreeMap<String, Session>,
    current: String,
}

impl Runner {
    fn new() -> Runner {
        Runner::at(ClusterVersion::NEWEST)
    }

    fn at(version: ClusterVersion) -> Runner {
        let cluster = LocalCluster::new();
        let env = Env { version: NodeVersion::new(VersionRange::BUILD), ..cluster.env.clone() };
        env.version.activate(version);
        cluster.server().set_scan_processor(sql::scan_processor());
        // With tiny chunks, even the scripts' small tables are scanned by pushdown.
        let mut config = Config::default();
        config.memory.chunk_rows = 9;
        let db = Db::new(env.clone(), cluster.clone(), config);
        let engine = SqlEngine::new(db, env, Memory::new(DEFAULT_NODE_BYTES));
        Runner { engine, sessions: BTreeMap::new(), current: "main".into() }
    }

    async fn run(&mut self, text: &str) -> Result<Output, (Box<Output>, SqlError)> {
        let engine = &self.engine;
        let session = self.sessions.entry(self.current.clone()).or_insert_with(|| {
            Session::new(engine.clone(), "postgres", "postgres", &[]).expect("opens")
        });
        let mut output = Output { format: Some(session.text_format()), ..Output::default() };
        let mut step = session.simple_query(text, &mut output).await;
        if matches!(step, Ok(sql::session::Step::CopyIn { .. })) {
            step = session.copy_done(&mut output).await;
        }
        match step {
            Ok(_) => Ok(output),
            Err(error) => Err((output.into(), error)),
        }
    }

    /// Runs a record and describes any mismatch.
    async fn check(&mut self, record: &Record) -> Option<String> {
        let words: Vec<_> = record.head.splitn(4, ' ').collect();
        if let ["session", name] = words.as_slice() {
            self.current = (*name).to_owned();
            return None;
        }
        if let Some(options) = record.head.strip_prefix("database ") {
            let text = format!("CREATE DATABASE logic {options}");
            self.run(&text).await.map_err(|(_, error)| error).expect("creates the database");
            self.sessions.clear();
            self.engine = self.engine.of_database("logic").await.expect("opens the database");
            return None;
        }
        if let ["version", number] = words.as_slice() {
            let version = ClusterVersion(number.parse().expect("a version"));
            if self.sessions.is_empty() {
                *self = Runner::at(version);
            }
            self.engine.env.version.activate(version);
            return None;
        }
        let result = self.run(&record.sql).await;
        if words[0] == "statement" && record.checks_messages {
            let sent = match &result {
                Ok(output) => messages(&output.notices, None),
                Err((output, error)) => messages(&output.notices, Some(error)),
            };
            if sent != record.expected {
                return Some(format!("told\n{}", sent.join("\n")));
            }
        }
        match words.as_slice() {
            ["statement", "ok", tag @ ..] => match result {
                Err((_, error)) => Some(format!("failed: {error} {:?}", error.detail)),
                Ok(output) if !tag.is_empty() => {
                    let tag = tag.join(" ");
                    let last = output.tags.last().cloned().unwrap_or_default();
                    (last != tag).then(|| format!("tag {last:?}"))
                }
                Ok(_) => None,
            },
            ["statement", "error", state, text @ ..] => match result {
                Ok(_) => Some("completed".into()),
                Err((_, error)) => {
                    let fits =
                        error.state.as_str() == *state && error.message.contains(&text.join(" "));
                    (!fits).then(|| format!("failed: {error}"))
                }
            },
            ["statement", "notice", state] => match result {
                Ok(output)
                    if output.notices.iter().any(|notice| notice.state.as_str() == *state) =>
                {
                    None
                }
                Ok(output) => Some(format!("notices {:?}", output.notices)),
                Err((_, error)) => Some(format!("failed: {error}")),
            },
            ["query", options @ ..] => match result {
                Err((_, error)) => Some(format!("failed: {error} {:?}", error.detail)),
                Ok(output) => {
                    // A value may have several lines.
                    let rows = output.rows.iter().map(|row| row.join(" | "));
                    let lines =
                        |row: String| row.split('\n').map(str::to_owned).collect::<Vec<_>>();
                    let mut rows: Vec<String> = rows.flat_map(lines).collect();
                    let mut expected = record.expected.clone();
                    if options.contains(&"names") {
                        let names = output.columns.iter().map(|column| column.name.as_str());
                        rows.insert(0, names.collect::<Vec<_>>().join(" | "));
                    }
                    if options.contains(&"rowsort") {
                        rows.sort();
                        expected.sort();
                    }
                    (rows != expected).then(|| format!("gave\n{}", rows.join("\n")))
                }
            },
            _ => Some("unknown record".into()),
        }
    }
}

/// Formats notices and error fields as psql does.
fn messages(notices: &[Notice], error: Option<&SqlError>) -> Vec<String> {
    let mut lines = Vec::new();
    for notice in notices {
        let word = if notice.is_warning() { "WARNING" } else { "NOTICE" };
        lines.push(format!("{word}:  {}", notice.message));
        lines.extend(more(notice));
    }
    lines.extend(error.into_iter().flat_map(more));
    lines
}

fn more(error: &SqlError) -> Vec<String> {
    let object = error.object.as_deref();
    let named = |name: fn(&ErrorObject) -> &Option<String>| object.and_then(|o| name(o).clone());
    let parts = [
        ("DETAIL", error.detail.clone()),
        ("HINT", error.hint.clone()),
        ("SCHEMA NAME", named(|object| &object.schema)),
        ("TABLE NAME", named(|object| &object.table)),
        ("COLUMN NAME", named(|object| &object.column)),
        ("DATATYPE NAME", named(|object| &object.datatype)),
        ("CONSTRAINT NAME", named(|object| &object.constraint)),
    ];
    let shown = parts.into_iter().filter_map(|(label, text)| Some(format!("{label}:  {}", text?)));
    shown.flat_map(|text| text.lines().map(str::to_owned).collect::<Vec<_>>()).collect()
}

struct Record {
    line: usize,
    head: String,
    sql: String,
    expected: Vec<String>,
    /// The record has a `----` section, possibly empty.
    checks_messages: bool,
}

fn records(text: &str) -> Vec<Record> {
    let mut records = Vec::new();
    let mut lines = text.lines().zip(1..).peekable();
    while let Some((head, line)) = lines.next() {
        if head.trim().is_empty() || head.starts_with('#') {
            continue;
        }
        let mut record = Record {
            line,
            head: head.trim().into(),
            sql: String::new(),
            expected: Vec::new(),
            checks_messages: false,
        };
        let mut in_rows = false;
        while let Some((text, _)) = lines.next_if(|(text, _)| !text.trim().is_empty()) {
            if text == "----" {
                in_rows = true;
                record.checks_messages = true;
            } else if in_rows {
                record.expected.push(text.to_owned());
            } else {
                record.sql.push_str(text);
                record.sql.push('\n');
            }
        }
        records.push(record);
    }
    records
}

fn run_script(path: &Path, records: fn(&str) -> Vec<Record>) -> Vec<String> {
    let text = std::fs::read_to_string(path).expect("a script");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime");
    runtime.block_on(async {
        let mut runner = Runner::at(ClusterVersion::NEWEST);
        let mut failures = Vec::new();
        for record in records(&text) {
            if let Some(wrong) = runner.check(&record).await {
                let name = path.file_name().map(|name| name.to_string_lossy().into_owned());
                let name = name.unwrap_or_default();
                failures.push(format!("{name}:{}: {}\n{wrong}\n", record.line, record.sql));
            }
        }
        failures
    })
}

#[tokio::test(start_paused = true)]
async fn a_notice_has_the_call_stack_as_its_context() {
    let script = "create function say() returns void language plpgsql as \
        $$ begin raise notice 'hello'; end $$; do $$ begin perform say(); end $$";
    let output = Runner::new().run(script).await.map_err(|(_, error)| error).unwrap();
    let context = output.notices[0].object.as_ref().and_then(|object| object.context.as_deref());
    let expected = "PL/pgSQL function say() line 1 at RAISE\n\
        SQL statement \"SELECT say()\"\n\
        PL/pgSQL function inline_code_block line 1 at PERFORM";
    assert_eq!(context, Some(expected));
}

/// The scripts of the quick tier.
const BASIC: [&str; 8] =
    ["ddl", "foreign_keys", "indexes", "inserts", "merge", "queries", "transactions", "views"];

#[test]
fn basic_scripts_give_their_recorded_results() {
    run_scripts(|name| BASIC.contains(&name), records);
}

#[test]
fn scripts_give_their_recorded_results() {
    run_scripts(|name| !BASIC.contains(&name), records);
}

fn run_scripts(is_wanted: impl Fn(&str) -> bool, records: fn(&str) -> Vec<Record>) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/logic");
    // `SCRIPTS` overrides the directory, and `ONLY` filters by file name.
    let folder = std::env::var("SCRIPTS").map_or(folder, std::path::PathBuf::from);
    let mut paths: Vec<_> = std::fs::read_dir(folder)
        .expect("scripts")
        .map(|entry| entry.expect("a script").path())
        .collect();
    paths.sort();
    let only = std::env::var("ONLY").unwrap_or_default();
    let named = |path: &&std::path::PathBuf| {
        path.file_name().is_some_and(|name| name.to_string_lossy().contains(&only))
            && path.file_stem().is_some_and(|name| is_wanted(&name.to_string_lossy()))
    };
    let chosen = paths.iter().filter(named);
    let failures: Vec<_> = chosen.flat_map(|path| run_script(path, records)).collect();
    assert!(failures.is_empty(), "{} failures\n{}", failures.len(), failures.join("\n"));
}
