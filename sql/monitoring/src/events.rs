//! The cluster's event log: node changes, schema changes, settings and jobs.
//!
//! The log has [`CAPACITY`] slots, of which each user has a share. Recording never waits or fails:
//! a node queues its events and stores them in the background. A crash loses the queued events, so
//! this is no audit log.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prost::Message;
pub use sql_auth::audit::AuditLog;
use sql_catalog_store::codec;
use sql_records::{keys, share};
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::Env;
use txn::db::{Access, Db, Flush, TxnOptions};

/// The number of events that the cluster keeps, and that a node queues.
pub const CAPACITY: usize = 1_000;
/// Longer messages are truncated.
const MESSAGE_BYTES: usize = 1 << 10;
/// The delay in which events accumulate before a write.
const FLUSH_DELAY: Duration = Duration::from_secs(1);
/// A slower read is answered from memory.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// An entry of the log. Events sort by time.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Event {
    /// Milliseconds since 1970.
    #[prost(uint64, tag = "1")]
    pub unix_ms: u64,
    /// Orders a node's events within a millisecond.
    #[prost(uint64, tag = "2")]
    sequence: u64,
    /// The node that the event concerns.
    #[prost(uint64, tag = "3")]
    pub node: u64,
    /// For example `ddl`, `setting`, `job` or `node_down`.
    #[prost(string, tag = "4")]
    pub kind: String,
    /// The user that caused the event, or empty.
    #[prost(string, tag = "5")]
    pub user: String,
    /// A description, or the statement without its secrets.
    #[prost(string, tag = "6")]
    pub message: String,
}

/// A node's access to the log.
pub struct EventLog {
    db: Db,
    env: Env,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    sequence: u64,
    queued: VecDeque<Event>,
    /// The stored events that this node has read or written, newest first.
    known: Vec<Event>,
    is_stored: bool,
    is_flushing: bool,
}

/// Truncates a text to the length of a message.
pub fn abbreviated(text: &str) -> String {
    let text = &*sql_auth::redact::compacted(text, MESSAGE_BYTES);
    match text.len() > MESSAGE_BYTES {
        true => format!("{}...", &text[..text.floor_char_boundary(MESSAGE_BYTES - 3)]),
        false => text.to_owned(),
    }
}

/// Combines two lists, newest first. A repeated write can have stored an event twice.
fn merge(events: &mut Vec<Event>, more: impl IntoIterator<Item = Event>) {
    events.extend(more);
    events.sort_by(|a, b| b.cmp(a));
    events.dedup();
    let mut kept = share::kept(events.iter().map(|event| &event.user), CAPACITY).into_iter();
    events.retain(|_| kept.next() == Some(true));
}

impl EventLog {
    /// Creates a log that keeps its events in memory until [`EventLog::start_storing`].
    pub fn new(db: Db, env: Env) -> Arc<Self> {
        Arc::new(EventLog { db, env, state: Mutex::default() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets the node store its events in the background.
    pub fn start_storing(&self) {
        self.state().is_stored = true;
    }

    /// Records an event of this node.
    pub fn record(self: &Arc<Self>, kind: &str, user: &str, message: &str) {
        self.record_for(self.env.node_id.0, kind, user, message);
    }

    /// Records an event that concerns `node`.
    pub fn record_for(self: &Arc<Self>, node: u64, kind: &str, user: &str, message: &str) {
        let mut state = self.state();
        state.sequence += 1;
        let event = Event {
            unix_ms: self.env.clock.now().wall_ms(),
            sequence: state.sequence,
            node,
            kind: kind.to_owned(),
            user: abbreviated(user),
            message: abbreviated(message),
        };
        state.queued.push_back(event);
        if state.queued.len() > CAPACITY {
            let mut kept = share::kept(state.queued.iter().rev().map(|one| &one.user), CAPACITY);
            state.queued.retain(|_| kept.pop() == Some(true));
        }
        if state.is_stored && !std::mem::replace(&mut state.is_flushing, true) {
            drop(state);
            self.env.tasks.spawn("events", Box::pin(self.clone().flush()));
        }
    }

    /// Returns the events, newest first. Without a majority, returns those that this node knows.
    #[txn::boxed]
    pub async fn recent(&self) -> Vec<Event> {
        let (mut txn, (start, end)) = (self.db.begin(TxnOptions::default()), keys::events());
        let scan = Box::pin(txn.scan(start, end, CAPACITY));
        let rows = self.env.clock.timeout(READ_TIMEOUT, scan).await.and_then(Result::ok);
        let stored = rows.iter().flatten().filter_map(|row| codec::decode(&row.value).ok());
        let mut state = self.state();
        merge(&mut state.known, stored);
        let mut events = state.known.clone();
        merge(&mut events, state.queued.iter().cloned());
        events
    }

    /// Stores events until none is queued.
    async fn flush(self: Arc<Self>) {
        loop {
            self.env.clock.sleep(FLUSH_DELAY).await;
            let batch = Vec::from(self.state().queued.clone());
            if let Err(error) = Box::pin(self.append(&batch)).await {
                tracing::debug!(%error, "cannot store events");
                continue;
            }
            let last = batch.last().map_or(0, |event| event.sequence);
            let mut state = self.state();
            state.queued.retain(|event| event.sequence > last);
            merge(&mut state.known, batch);
            if state.queued.is_empty() {
                state.is_flushing = false;
                return;
            }
        }
    }

    /// Writes events into the slots that are empty or whose events they displace.
    async fn append(&self, batch: &[Event]) -> SqlResult<()> {
        let mut txn = self.db.begin(TxnOptions::default());
        let next = txn.read(keys::next_event(), Access::FOR_UPDATE).await.or_sql()?;
        let mut next: u32 = next.map_or(Ok(0), |next| codec::decode(&next))?;
        let (start, end) = keys::events();
        let rows = txn.scan(start, end, CAPACITY).await.or_sql()?.into_iter();
        let stored: Vec<(_, Event)> =
            rows.filter_map(|row| Some((row.key, codec::decode(&row.value).ok()?))).collect();
        let mut kept = batch.to_vec();
        merge(&mut kept, stored.iter().map(|(_, event)| event.clone()));
        let mut unstored = BTreeSet::from_iter(kept);
        let stays = |(key, event): (_, Event)| unstored.remove(&event).then_some(key);
        let occupied: BTreeSet<_> = stored.into_iter().filter_map(stays).collect();
        let first = next;
        let slots = CAPACITY as u32;
        let free = (0..slots).map(|offset| (first + offset) % slots);
        let free: Vec<u32> = free.filter(|slot| !occupied.contains(&keys::event(*slot))).collect();
        for (slot, event) in free.into_iter().zip(unstored) {
            txn.flush(Flush::IfFull).await.or_sql()?;
            txn.put(keys::event(slot), codec::encode(&event)).or_sql()?;
            next = (slot + 1) % slots;
        }
        txn.put(keys::next_event(), codec::encode(&next)).or_sql()?;
        txn.commit().await.map(drop).or_sql()
    }
}
