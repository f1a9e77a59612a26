//! Runs operations as SQL, using tokio-postgres over any byte stream. The simulator uses an
//! in-memory pipe.
//!
//! ```text
//!  ClientOp ─▶ register, bank, pairs, lists, … (SQL) ─▶ Link (a connection) ─▶ Servers::dial
//! ```
//!
//! Clients behave like applications. Connections are reused, and end gracefully, abruptly or with
//! the node. Statements are simple, unnamed or prepared, and run alone or in transactions with
//! savepoints, locks and conflicts. Only 40001 and 40P01 are retried.
//!
//! - SQL-CLIENT-1. An operation is `fail` only if the database said so, or if no COMMIT or
//!   autocommit write was in flight. Otherwise 40003 or a closed connection makes it indeterminate.
//! - SQL-CLIENT-2. Unexpected errors, such as internal, syntax or protocol errors, are violations.
//! - SQL-CLIENT-3. Within a transaction, reads by table, index and aggregate must agree. The client
//!   checks this itself.

#![expect(
    clippy::disallowed_methods,
    reason = "the world outside the nodes has no clock but tokio's"
)]

mod bank;
mod cells;
mod claims;
mod link;
mod lists;
mod log;
mod outcome;
mod pairs;
mod queue;
mod register;
mod renaming;
mod rows;
mod servers;
mod statement;
mod tables;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use futures::future::LocalBoxFuture;
use kv::ids::NodeId;
use tokio::time::Instant;

use crate::client::{Answer, ClientOp};
use crate::history::Statement;
use crate::rng::SeedRng;
use crate::worker::{DbClient, Failure, MAX_ATTEMPTS, OP_TIMEOUT, retry_pause};
use log::Log;

pub use bank::{BY_INDEX, read_every_way};
pub use link::{Link, MinIsolation};
pub(crate) use outcome::judge;
pub use outcome::{AttemptError, tolerates};
pub use servers::{Pipe, Servers};
pub use statement::{Param, Reply};
pub use tables::{creation, first_row, load, tables};

/// Percentage of operations after which the client closes its connection.
const CLOSE_PERCENT: u64 = 2;

/// A SQL client with a cached connection to each node.
pub struct SqlClient {
    name: String,
    servers: Rc<dyn Servers>,
    /// The client's random stream.
    pub rng: Rc<SeedRng>,
    links: RefCell<BTreeMap<NodeId, Link>>,
    log: RefCell<Option<Rc<Log>>>,
}

impl SqlClient {
    /// A client without connections. Its name is for the trace.
    pub fn new(name: String, servers: Rc<dyn Servers>, rng: SeedRng) -> Self {
        SqlClient {
            name,
            servers,
            rng: Rc::new(rng),
            links: RefCell::default(),
            log: RefCell::default(),
        }
    }

    /// A connection to the node: the one that is kept, or a new one. `None` if the node is down.
    pub async fn link(&self, at: NodeId) -> Option<Link> {
        let kept = self.links.borrow_mut().remove(&at).filter(Link::is_usable);
        match kept {
            Some(link) => Some(link),
            None => Link::open(&self.name, at, &self.servers, &self.rng).await,
        }
    }

    /// Runs an operation over a connection.
    async fn run(&self, mut link: Link, op: &ClientOp) -> Result<Answer, Failure> {
        link.log = self.log.borrow().clone();
        let work = tokio::time::timeout(OP_TIMEOUT, self.attempts(&mut link, op)).await;
        let result = match work {
            Ok(result) => result,
            Err(_) => Err(link.give_up()),
        };
        self.keep(link);
        result
    }

    /// Caches a usable connection, or occasionally closes it.
    pub fn keep(&self, link: Link) {
        if !link.is_usable() {
            return;
        }
        if self.rng.percent(CLOSE_PERCENT) {
            link.close();
        } else {
            self.links.borrow_mut().insert(link.node(), link);
        }
    }

    /// Runs an operation, again after serialization failures.
    async fn attempts(&self, link: &mut Link, op: &ClientOp) -> Result<Answer, Failure> {
        let mut attempt = 0;
        loop {
            attempt += 1;
            let trouble = match Box::pin(body(link, op)).await {
                Ok(answer) => return Ok(answer),
                Err(trouble) => trouble,
            };
            link.leave_block().await;
            match trouble {
                AttemptError::Unknown(why) => return Err(Failure::Info(why)),
                AttemptError::Fail(why) => return Err(Failure::Fail(why)),
                AttemptError::Retry(why) if attempt == MAX_ATTEMPTS || !link.is_usable() => {
                    return Err(Failure::Fail(why));
                }
                AttemptError::Retry(_) => tokio::time::sleep(retry_pause(&self.rng)).await,
            }
        }
    }
}

impl DbClient for SqlClient {
    fn nodes(&self) -> Vec<NodeId> {
        self.servers.nodes()
    }

    fn reach(&self, at: NodeId) -> LocalBoxFuture<'_, bool> {
        Box::pin(async move {
            let link = self.link(at).await;
            let is_up = link.is_some();
            self.links.borrow_mut().extend(link.map(|link| (at, link)));
            is_up
        })
    }

    fn execute<'a>(
        &'a self,
        at: NodeId,
        op: &'a ClientOp,
    ) -> LocalBoxFuture<'a, Result<Answer, Failure>> {
        let link = self.links.borrow_mut().remove(&at);
        Box::pin(async move {
            let Some(link) = link else { return Err(Failure::Fail("no connection".into())) };
            self.run(link, op).await
        })
    }

    fn record_sql(&self, start: Instant) {
        self.log.replace(Some(Rc::new(Log::new(start))));
    }

    fn take_sql(&self) -> Vec<Statement> {
        self.log.borrow().as_deref().map(Log::take).unwrap_or_default()
    }
}

/// Runs one attempt of an operation.
async fn body(link: &mut Link, op: &ClientOp) -> Result<Answer, AttemptError> {
    match *op {
        ClientOp::Txn { ref accesses, pause } => lists::run(link, accesses, pause).await,
        ClientOp::Hold { lock, pause } => rows::hold(link, lock, pause).await,
        ClientOp::Store { lock } => rows::store(link, lock).await,
        ClientOp::Add { set, element } => rows::add(link, set, element).await,
        ClientOp::ReadSet { set } => rows::read_set(link, set).await,
        ClientOp::Increment { counter } => rows::increment(link, counter).await,
        ClientOp::HoldAdvisory { lock, pause } => rows::hold_advisory(link, lock, pause).await,
        ClientOp::Generate => rows::generate(link).await,
        ClientOp::Claim { key, side, guard } => claims::claim(link, key, side, guard).await,
        ClientOp::Enqueue { element } => queue::enqueue(link, element).await,
        ClientOp::Dequeue => queue::dequeue(link).await,
        ClientOp::ReadQueue => queue::read(link).await,
        ClientOp::Copy { ref keys } => cells::copy(link, keys).await,
        ClientOp::Alter => lists::alter(link).await,
        ClientOp::Read { key } => register::read(link, key).await,
        ClientOp::Write { key, value } => register::write(link, key, value).await,
        ClientOp::Cas { key, old, new } => register::cas(link, key, old, new).await,
        ClientOp::Transfer { from, to, amount, mode, pause } => {
            bank::transfer(link, (from, to), amount, mode, pause).await
        }
        ClientOp::ReadAccounts { scan } => bank::read(link, scan).await,
        ClientOp::ReadTotal => bank::total(link).await,
        ClientOp::ReadPair { pair } => pairs::read(link, pair).await,
        ClientOp::Deposit { pair, side, mode, pause }
        | ClientOp::Withdraw { pair, side, mode, pause } => {
            let (a, b) = pairs::change(link, op, pair, side, mode, pause).await?;
            Ok(Answer::Pair { a, b, wrote: op.pair_write(a, b) })
        }
    }
}
