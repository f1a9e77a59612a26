//! Runs the multi-session scripts in `sql/testdata/sessions`. `UPDATE_GOLDENFILES=1` records their
//! output, and `ONLY=part` filters by name.
//!
//! `a: "SQL"` runs a query in session `a` and prints rows as comma-separated values. With `[bg]`,
//! it runs in the background until `wait a`. A name ending in `@2` connects to a second node.
//! Tokio's paused clock advances only when all tasks wait. Notifications print after any query,
//! including `""`. `connect a DATABASE [ROLE]` opens a session with another database or role.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use sql::session::{Notification, Session, SqlEngine, login};
use tokio::runtime::Runtime;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use txn_testing::LocalCluster;

use super::transcript::Transcript;
use super::{engine, session};

type Answer = Result<String, Box<dyn Error>>;

struct World {
    runtime: Runtime,
    cluster: Arc<LocalCluster>,
    engines: [Arc<SqlEngine>; 2],
    sessions: BTreeMap<String, Arc<Mutex<Session>>>,
    running: BTreeMap<String, JoinHandle<String>>,
}

async fn submit(session: Arc<Mutex<Session>>, text: String) -> String {
    let mut output = Transcript::default();
    let mut session = session.lock().await;
    let result = session.simple_query(&text, &mut output).await;
    let mut lines = output.lines;
    if let Err(error) = result {
        lines.push(format!("ERROR {}: {}", error.state.as_str(), error.message));
    }
    // As a connection does it before ReadyForQuery.
    session.wait_for_own_notifications().await;
    while let Some(Notification { channel, payload, .. }) = session.next_notification() {
        lines.push(format!("told on {channel}: {payload}"));
    }
    lines.extend(session.fatal_error().map(|error| format!("FATAL {}", error.state.as_str())));
    lines.join("\n")
}

impl World {
    fn new() -> World {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime");
        let (cluster, engines) = runtime.block_on(async {
            let cluster = LocalCluster::new();
            let engines = [engine(&cluster), engine(&cluster)];
            (cluster, engines)
        });
        let (sessions, running) = (BTreeMap::new(), BTreeMap::new());
        World { runtime, cluster, engines, sessions, running }
    }

    /// Runs all ready tasks without advancing time.
    fn settle(&self) {
        self.runtime.block_on(async {
            for _ in 0..500 {
                tokio::task::yield_now().await;
            }
        });
    }

    fn connect(&mut self, name: &str, database: &str, role: Option<&str>) -> String {
        let engine = &self.engines[usize::from(name.ends_with("@2"))];
        let opened = self.runtime.block_on(async {
            let Some(role) = role else {
                return Session::new(
                    engine.of_database(database).await?,
                    "postgres",
                    database,
                    &[],
                );
            };
            let (login, engine) = login(engine, role, database).await?;
            Ok(Session::new(engine, role, database, &[])?.of_role(login))
        });
        match opened {
            Ok(session) => {
                let session = self.runtime.block_on(session.with_stored_defaults());
                drop(self.sessions.insert(name.to_owned(), Arc::new(Mutex::new(session))))
            }
            Err(error) => return format!("FATAL {}: {}", error.state.as_str(), error.message),
        }
        String::new()
    }

    fn of_session(&mut self, name: &str, text: &str, goes_on: bool) -> Answer {
        let engine = &self.engines[usize::from(name.ends_with("@2"))];
        let opened = || Arc::new(Mutex::new(session(engine)));
        let session = self.sessions.entry(name.to_owned()).or_insert_with(opened).clone();
        let reply = submit(session, text.to_owned());
        if goes_on {
            self.running.insert(name.to_owned(), self.runtime.spawn(reply));
            self.settle();
            let is_done = self.running.get(name).is_some_and(JoinHandle::is_finished);
            return Ok(if is_done { "is done".into() } else { "waits".into() });
        }
        Ok(self.runtime.block_on(reply))
    }
}

impl Drop for World {
    fn drop(&mut self) {
        let runtime = self.runtime.handle().clone();
        let _within = runtime.enter();
        self.sessions.clear();
    }
}

impl goldenscript::Runner for World {
    type Command = goldenscript::Command;

    fn run(&mut self, line: &Self::Command, context: &goldenscript::Context) -> Answer {
        // Enter the runtime to use its paused clock.
        let runtime = self.runtime.handle().clone();
        let _within = runtime.enter();
        if let Some(name) = &context.prefix {
            return self.of_session(name, &line.name, context.tags.contains("bg"));
        }
        let mut args = line.consume_args();
        let first = args.next_pos().unwrap_or_default();
        match &line.name[..] {
            "wait" => {
                let run = self.running.remove(first).ok_or("nothing runs")?;
                return Ok(self.runtime.block_on(run)?);
            }
            "connect" => {
                let database = args.next_pos().ok_or("no database")?;
                return Ok(self.connect(first, database, args.next_pos()));
            }
            // Count the catalog and table keys outside the first database.
            "keys" => {
                let mut txn = super::db(&self.cluster).begin(txn::db::TxnOptions::default());
                let mut count = |prefix: &[u8]| {
                    let span = sql::row::prefix_span(prefix);
                    self.runtime
                        .block_on(txn.scan(span.start, span.end, 100_000))
                        .map(|rows| rows.len())
                };
                return Ok(format!("{} {}", count(b"\x02e")?, count(b"\x04")?));
            }
            "sleep" => {
                let pause = Duration::from_millis(first.parse()?);
                self.runtime.block_on(tokio::time::sleep(pause));
                self.settle();
            }
            // Transfer range leases away and back, losing in-memory locks and read timestamps.
            "leases" => [b"\x02", b"\x03"].iter().for_each(|key| self.cluster.change_lease(*key)),
            // Set the GC threshold this many milliseconds in the past.
            "floor" => {
                let back = Duration::from_millis(first.parse()?);
                self.cluster.keep_since(self.cluster.env.clock.now().saturating_sub(back));
            }
            // Disconnect the client.
            "close" => {
                let session = self.sessions.remove(first).ok_or("no such session")?;
                self.runtime.block_on(async { session.lock().await.close() });
                self.settle();
            }
            other => return Err(format!("no command {other}").into()),
        }
        Ok(String::new())
    }
}

#[test]
fn scripts() {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/sessions");
    let files = std::fs::read_dir(dir).expect("a directory of scripts");
    let mut paths: Vec<_> = files.map(|file| file.expect("a script").path()).collect();
    paths.sort();
    let only = std::env::var("ONLY").unwrap_or_default();
    paths
        .retain(|path| path.file_name().is_some_and(|name| name.to_string_lossy().contains(&only)));
    assert!(!paths.is_empty());
    for path in paths {
        goldenscript::run(&mut World::new(), &path).expect("a script that can be read");
    }
}
