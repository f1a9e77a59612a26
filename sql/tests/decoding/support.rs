//! A cluster with a session and a slot's position.

use std::sync::Arc;

use sql::error::{SqlError, SqlResult};
use sql::memory::{DEFAULT_NODE_BYTES, Memory};
use sql::session::{Session, SqlEngine};
use sql::types::TextFormat;
use sql_replication::{
    Decoder, Event, Lsn, Message, MessageKind, Options, Plugin, Position, Request, Until,
};
use txn::db::{Config, Db};
use txn_testing::LocalCluster;

use super::wire::{self, Parsed};

#[path = "../sessions/transcript.rs"]
#[allow(dead_code, reason = "these tests read only its lines")]
mod transcript;

/// The options of most tests.
pub(crate) const PGOUTPUT: &str = "pgoutput proto_version=1 publication_names=p";

pub(crate) fn engine(cluster: &Arc<LocalCluster>, memory: Memory) -> Arc<SqlEngine> {
    let db = Db::new(cluster.env.clone(), cluster.clone(), Config::default());
    SqlEngine::new(db, cluster.env.clone(), memory)
}

pub(crate) async fn run(session: &mut Session, text: &str) -> Result<Vec<String>, SqlError> {
    let mut output = transcript::Transcript::default();
    session.simple_query(text, &mut output).await?;
    output.lines.pop();
    Ok(output.lines)
}

/// Splits a plugin's name and its `name=value` options at spaces.
pub(crate) fn words(text: &str) -> (&str, Vec<(String, Option<String>)>) {
    let mut words = text.split(' ');
    let option = |word: &str| match word.split_once('=') {
        Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
        None => (word.to_owned(), None),
    };
    (words.next().unwrap(), words.map(option).collect())
}

pub(crate) fn options(text: &str) -> SqlResult<Options> {
    let (plugin, options) = words(text);
    Options::parse(Plugin::named(plugin)?, &options)
}

pub(crate) struct World {
    pub(crate) cluster: Arc<LocalCluster>,
    pub(crate) engine: Arc<SqlEngine>,
    pub(crate) session: Session,
    pub(crate) position: Position,
}

impl World {
    /// Runs `setup`, and starts a slot after it.
    pub(crate) async fn new(setup: &str) -> World {
        World::unrecorded(setup).await.recording().await
    }

    /// Makes the writers record their changes, and moves the slot's start to the present.
    pub(crate) async fn recording(mut self) -> World {
        sql_catalog_store::recording::start(&self.engine.leases, self.engine.database)
            .await
            .unwrap();
        self.position = Position::new(self.now().await);
        self
    }

    /// Like [`World::new`], for a slot whose writers record nothing, as before cluster version 4.
    pub(crate) async fn unrecorded(setup: &str) -> World {
        World::configured(setup, Config::default()).await
    }

    /// Like [`World::unrecorded`], with other limits for transactions.
    pub(crate) async fn configured(setup: &str, config: Config) -> World {
        let cluster = LocalCluster::new();
        cluster.server().set_scan_processor(sql::scan_processor());
        let db = Db::new(cluster.env.clone(), cluster.clone(), config);
        let engine = SqlEngine::new(db, cluster.env.clone(), Memory::new(DEFAULT_NODE_BYTES));
        let session = Session::new(engine.clone(), "postgres", "postgres", &[]).unwrap();
        let mut world = World { cluster, engine, session, position: Position::new(Lsn(0)) };
        for line in setup.lines() {
            world.ok(line).await;
        }
        world.position = Position::new(world.now().await);
        world
    }

    pub(crate) fn other_session(&self) -> Session {
        Session::new(self.engine.clone(), "postgres", "postgres", &[]).unwrap()
    }

    pub(crate) async fn now(&self) -> Lsn {
        Lsn::current(&self.engine).await.unwrap()
    }

    /// Returns the rows of a text that must succeed.
    pub(crate) async fn ok(&mut self, text: &str) -> Vec<String> {
        run(&mut self.session, text).await.unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    pub(crate) fn request(&self, plugin: &str) -> Request {
        Request {
            options: options(plugin).unwrap(),
            position: self.position,
            until: Until::Present,
            format: TextFormat::UTC,
            work_mem: 64 << 20,
        }
    }

    /// Returns the messages since the slot's position, without moving it.
    pub(crate) async fn peek(&self, plugin: &str) -> Vec<Message> {
        drain(&self.engine, self.request(plugin)).await.unwrap().0
    }

    /// Runs each line of `text`, and returns the new `pgoutput` messages.
    pub(crate) async fn messages_of(&mut self, text: &str) -> Vec<String> {
        for line in text.lines() {
            self.ok(line).await;
        }
        let (messages, end) = drain(&self.engine, self.request(PGOUTPUT)).await.unwrap();
        self.position.confirmed = end;
        wire::show(messages.iter().map(|message| &message.data[..]))
    }

    /// Like [`World::messages_of`], but returns only the changes.
    pub(crate) async fn changes_of(&mut self, text: &str) -> Vec<String> {
        let mut lines = self.messages_of(text).await;
        lines.retain(|line| !line.starts_with(['B', 'C', 'R', 'Y']));
        lines
    }
}

/// Returns a stream's messages and its end, and checks the rules for their positions.
pub(crate) async fn drain(
    engine: &Arc<SqlEngine>,
    request: Request,
) -> SqlResult<(Vec<Message>, Lsn)> {
    let (mut decoder, mut all) = (Decoder::open(engine, request), Vec::<Message>::new());
    let mut reached = Lsn(0);
    loop {
        match decoder.next().await? {
            Event::Messages(messages) => all.extend(messages),
            Event::Progress(lsn) | Event::End(lsn) if lsn < reached => panic!("{lsn} goes back"),
            Event::Progress(lsn) => {
                assert!(all.last().is_none_or(|last| last.kind.is_last() && last.lsn <= lsn));
                reached = lsn;
            }
            Event::End(end) => {
                assert_eq!(decoder.next().await?, Event::End(end));
                check_positions(&all);
                return Ok((all, end));
            }
        }
    }
}

fn check_positions(messages: &[Message]) {
    let own: Vec<_> = messages.iter().filter(|it| it.kind != MessageKind::Schema).collect();
    assert!(own.is_sorted_by(|a, b| a.lsn < b.lsn), "each message has its own LSN");
    let own: Vec<_> = own.into_iter().filter(|it| it.kind != MessageKind::Standalone).collect();
    for transaction in own.split_inclusive(|message| message.kind == MessageKind::Commit) {
        let (first, last) = (transaction[0], transaction[transaction.len() - 1]);
        assert_eq!((first.kind, last.kind), (MessageKind::Begin, MessageKind::Commit));
        assert!(transaction.iter().all(|message| message.xid == first.xid));
        if first.data.starts_with(b"BEGIN") {
            continue;
        }
        let Parsed::Begin { commit, time, xid } = wire::parse(&first.data) else { panic!() };
        assert_eq!(wire::parse(&last.data), Parsed::Commit { commit, end: last.lsn.0, time });
        assert!(xid == first.xid && transaction[transaction.len() - 2].lsn.0 < commit);
    }
}
