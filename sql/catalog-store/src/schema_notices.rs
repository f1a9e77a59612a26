//! Tells sessions that a schema was created or dropped, so that they resolve `$user` again.
//!
//! A lease cannot cover a missing schema, and reading the name for each statement would send all
//! queries through the catalog's range. A transaction that has changed a schema's name therefore calls
//! every node before it reports success.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::future::{BoxFuture, join_all};
use sql_catalog::descriptor::database::DatabaseId;
use txn::report::{ReportError, Reports};
use txn::{Env, NodeId};

const REPORT: &str = "sql.schema-notice";
/// How long the transaction waits for a silent node.
const TIMEOUT: Duration = Duration::from_millis(500);
/// The pauses before further calls to such a node, which cover a minute.
const PAUSES: [u64; 6] = [1, 2, 4, 8, 16, 32];

/// A set of schema names, with one bit for all names of the same hash.
#[derive(Clone, Copy, Default)]
pub(crate) struct SchemaNames(u64);

impl SchemaNames {
    pub(crate) fn insert(&mut self, database: DatabaseId, name: &str) {
        self.0 |= 1 << bit_of(database, name);
    }

    pub(crate) fn may_contain(self, database: DatabaseId, name: &str) -> bool {
        self.0 != 0 && self.0 >> bit_of(database, name) & 1 == 1
    }
}

fn bit_of(database: DatabaseId, name: &str) -> usize {
    let add = |hash: u32, byte: u8| hash.wrapping_mul(31).wrapping_add(byte.into());
    (name.bytes().fold(database.0, add) % u64::BITS) as usize
}

/// The number of notices for each bit of [`SchemaNames`].
type Counts = [AtomicU64; u64::BITS as usize];

/// Detects the notices for one name.
pub struct SchemaWatch {
    counts: Arc<Counts>,
    bit: usize,
    seen: u64,
}

impl SchemaWatch {
    /// Returns whether the schema may have been created or dropped since the watch began.
    pub fn has_changed(&self) -> bool {
        self.counts[self.bit].load(Ordering::Relaxed) != self.seen
    }
}

/// Sends and receives a node's notices.
pub(crate) struct SchemaNotices {
    reports: Reports,
    env: Env,
    counts: Arc<Counts>,
}

impl SchemaNotices {
    pub(crate) fn new(reports: Reports, env: Env) -> Self {
        let counts: Arc<Counts> = Arc::new(std::array::from_fn(|_| AtomicU64::new(0)));
        let own = counts.clone();
        reports.register(REPORT, move |mut argument| {
            let names = argument.try_get_u64().unwrap_or(0);
            for (_, count) in own.iter().enumerate().filter(|(bit, _)| names >> bit & 1 == 1) {
                count.fetch_add(1, Ordering::Relaxed);
            }
            Box::pin(async { Ok(Bytes::new()) })
        });
        SchemaNotices { reports, env, counts }
    }

    pub(crate) fn watch(&self, database: DatabaseId, name: &str) -> SchemaWatch {
        let bit = bit_of(database, name);
        let seen = self.counts[bit].load(Ordering::Relaxed);
        SchemaWatch { counts: self.counts.clone(), bit, seen }
    }

    /// Returns the call to all nodes that must follow a commit, unless `names` is empty.
    pub(crate) fn send(&self, names: SchemaNames) -> Option<BoxFuture<'static, ()>> {
        if names.0 == 0 {
            return None;
        }
        let reports = self.reports.clone();
        let env = self.env.clone();
        Some(Box::pin(async move {
            let mut silent = call(&reports, reports.nodes(), names).await;
            if silent.is_empty() {
                return;
            }
            let clock = env.clock.clone();
            let repeat = async move {
                for seconds in PAUSES {
                    clock.sleep(Duration::from_secs(seconds)).await;
                    silent = call(&reports, silent, names).await;
                    if silent.is_empty() {
                        break;
                    }
                }
            };
            env.tasks.spawn("schema notice", Box::pin(repeat));
        }))
    }
}

/// Returns the nodes that did not answer.
async fn call(reports: &Reports, nodes: Vec<NodeId>, names: SchemaNames) -> Vec<NodeId> {
    let argument = Bytes::copy_from_slice(&names.0.to_be_bytes());
    let mut calls = Vec::new();
    for &node in &nodes {
        calls.push(reports.ask(node, REPORT, argument.clone(), TIMEOUT));
    }
    let answers = nodes.into_iter().zip(join_all(calls).await);
    answers.filter(|it| matches!(it.1, Err(ReportError::Unreachable))).map(|it| it.0).collect()
}
