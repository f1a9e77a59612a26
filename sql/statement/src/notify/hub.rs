//! A node's notification service: writes local notifications, follows the cluster's and deletes old
//! ones.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use sql_catalog_store::codec;
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use tokio::sync::Notify;
use txn::db::{CommitDeadline, Condition, Db, Flush, TxnError, TxnHandle, TxnOptions};
use txn::feed::{Change, FeedBatch, FeedOptions};
use txn::zone_config::ZoneConfig;
use txn::{Env, Mutant, Timestamp};

use super::Notification;
use super::actions::NotifyActions;
use super::log::Log;

/// Commit time limit for a notifying transaction (NOTIFY-3).
pub(super) const MAX_COMMIT: Duration = Duration::from_secs(10);
/// Row retention, and the interval between sweeps.
const RETENTION: Duration = Duration::from_secs(60);
/// GC TTL of deleted rows. A node partitioned for longer terminates its listeners (NOTIFY-5).
const GARBAGE_SECONDS: u64 = 600;
/// Rows that are removed by one transaction.
const SWEEP_BATCH_ROWS: usize = 500;
/// Target row size in bytes.
const ROW_BYTES: usize = 1 << 20;
/// How often a feed stops reading the rows that are too old to commit (NOTIFY-3).
const NARROWING: Duration = Duration::from_secs(1);
/// Pause after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Some or all of a transaction's notifications.
#[derive(Clone, PartialEq, Message)]
struct Row {
    #[prost(int32, tag = "1")]
    pid: i32,
    #[prost(message, repeated, tag = "2")]
    messages: Vec<StoredMessage>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredMessage {
    #[prost(string, tag = "1")]
    channel: String,
    #[prost(string, tag = "2")]
    payload: String,
}

/// Notification state shared by a node's sessions.
pub struct Hub {
    db: Db,
    env: Env,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    log: Log,
    /// The change feed task is running.
    follows: bool,
    /// The sweep task is running.
    sweeps: bool,
    /// When this node last used notifications.
    used: Duration,
}

impl Hub {
    /// Creates a hub without listeners.
    pub(crate) fn new(db: Db, env: Env) -> Arc<Hub> {
        Arc::new(Hub { db, env, state: Mutex::default() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Nothing panics while it is held.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `work` with the delivery log locked.
    pub(super) fn log<T>(&self, work: impl FnOnce(&mut Log) -> T) -> T {
        work(&mut self.state().log)
    }

    /// Returns the fraction of the delivery queue in use.
    pub(crate) fn queue_usage(&self) -> f64 {
        self.log(|log| log.queue_usage())
    }

    /// Registers a listener and returns its ID and wakeup signal.
    pub(super) fn enter(&self, role: u32) -> (u64, Arc<Notify>) {
        let wake = Arc::<Notify>::default();
        (self.log(|log| log.enter(role, wake.clone())), wake)
    }

    /// Subscribes to channels. The listener receives every notification committed after this
    /// returns, and none committed before the call (NOTIFY-2).
    pub(super) async fn listen(
        self: &Arc<Self>,
        id: u64,
        channels: impl Iterator<Item = &String>,
    ) -> SqlResult<()> {
        let since = {
            let mut state = self.state();
            let since = self.env.clock.now().max(state.log.resolved());
            channels.for_each(|channel| state.log.listen(id, channel, since));
            if !std::mem::replace(&mut state.follows, true) {
                let follow = self.clone().follow(since);
                self.env.tasks.spawn("notifications", Box::pin(follow));
            }
            since
        };
        self.keep_clean();
        if self.env.mutation(Mutant::ListensTooLate) {
            return Ok(());
        }
        // This read pushes later commits above `since`.
        let from = since.prev().unwrap_or(since);
        let mut feed =
            self.db.subscribe_spans(self.spans_from(since), from, FeedOptions::default());
        while feed.resolved() < since {
            feed.catch_up(since).await.or_sql()?;
        }
        Ok(())
    }

    /// Writes notifications in their transaction, just before its commit (NOTIFY-1).
    pub(super) async fn write(
        self: &Arc<Self>,
        txn: &mut TxnHandle,
        pid: i32,
        notes: &NotifyActions,
        named: impl Fn(&str) -> String,
    ) -> SqlResult<()> {
        let now = self.env.clock.now();
        let id = [self.env.rng.next_u64(), self.env.rng.next_u64()];
        let bucket = (id[0] % u64::from(keys::NOTE_BUCKETS)) as u8;
        let mut row = Row { pid, messages: Vec::new() };
        let mut bytes = 0;
        let mut part = 0;
        let mut queued = notes.notifications().peekable();
        while let Some((channel, payload)) = queued.next().map(|message| &**message) {
            bytes += channel.len() + payload.len();
            row.messages.push(StoredMessage { channel: named(channel), payload: payload.clone() });
            if bytes >= ROW_BYTES || queued.peek().is_none() {
                txn.flush(Flush::IfFull).await.or_sql()?;
                let key = keys::notes(bucket, now.wall_ms(), id, part);
                txn.put(key, codec::encode(&row)).or_sql()?;
                row.messages.clear();
                (bytes, part) = (0, part + 1);
            }
        }
        if part > 0 {
            // The rows are only for listeners, which a power loss of their only node disconnects.
            let (start, end) = keys::all_notes();
            txn.require(Condition::DurableOutside(Some(start..end)));
            // Commit after all notifications received so far, however old the transaction is.
            txn.require(Condition::After(now));
            txn.require(Condition::Before(CommitDeadline::new(now.saturating_add(MAX_COMMIT))));
            self.keep_clean();
        }
        Ok(())
    }

    /// Feeds the cluster's notifications into the log while it has listeners.
    async fn follow(self: Arc<Self>, from: Timestamp) {
        let mut feed = self.db.subscribe_spans(self.spans_from(from), from, FeedOptions::default());
        let mut narrowed = from;
        loop {
            let batch = feed.next().await;
            {
                let mut state = self.state();
                match &batch {
                    Ok(batch) => state.log.receive(notifications(batch), batch.resolved),
                    // Notifications were garbage-collected, and any listener may have missed some.
                    Err(TxnError::TooOld) => state.log.lose_all(),
                    Err(error) => tracing::debug!(%error, "notification feed failed"),
                }
                if state.log.is_empty() {
                    state.follows = false;
                    return;
                }
            }
            match batch {
                Ok(FeedBatch { changes, resolved }) => {
                    // A restart within a large commit would deliver its first parts again.
                    let is_whole = changes.last().is_none_or(|last| last.ts <= resolved.raw());
                    if is_whole && narrowed.saturating_add(NARROWING) <= resolved {
                        feed.restart(self.spans_from(resolved), resolved);
                        narrowed = resolved;
                    }
                }
                Err(_) => self.env.clock.sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Returns spans that cover the rows which can commit after `ts` (NOTIFY-6).
    fn spans_from(&self, ts: Timestamp) -> Vec<Range<Bytes>> {
        let millis = ts.saturating_sub(MAX_COMMIT).wall_ms();
        let all = (0..keys::NOTE_BUCKETS).map(|bucket| keys::notes_since(bucket, millis));
        all.map(|(start, end)| start..end).collect()
    }

    /// Records activity and starts the sweep task if needed.
    fn keep_clean(self: &Arc<Self>) {
        let mut state = self.state();
        state.used = self.env.clock.monotonic();
        if !std::mem::replace(&mut state.sweeps, true) {
            self.env.tasks.spawn("old notifications", Box::pin(self.clone().sweep()));
        }
    }

    /// Deletes old rows from all nodes, until none of this node's can remain.
    async fn sweep(self: Arc<Self>) {
        let mut is_bounded = false;
        loop {
            is_bounded = is_bounded || self.bound_garbage().await.is_ok();
            self.env.clock.sleep(RETENTION).await;
            let began = self.env.clock.monotonic();
            // The next sweep retries on failure.
            let is_clean = self.remove().await.is_ok();
            let mut state = self.state();
            if is_clean && state.log.is_empty() && state.used + RETENTION + MAX_COMMIT < began {
                state.sweeps = false;
                return;
            }
        }
    }

    /// Gives notifications a shorter GC TTL than the catalog, unless an operator has set one.
    async fn bound_garbage(&self) -> Result<(), TxnError> {
        self.db
            .run(TxnOptions::default(), |txn| {
                Box::pin(async move {
                    let (start, end) = keys::all_notes();
                    let rule = txn::zone_config::get(txn, &start).await?.unwrap_or_default();
                    if rule.garbage_seconds.is_some() {
                        return Ok(());
                    }
                    let rule = ZoneConfig { garbage_seconds: Some(GARBAGE_SECONDS), ..rule };
                    txn::zone_config::set(txn, start..end, Some(rule)).await
                })
            })
            .await
    }

    async fn remove(&self) -> Result<(), TxnError> {
        let old = self.env.clock.now().saturating_sub(RETENTION);
        for bucket in 0..keys::NOTE_BUCKETS {
            self.remove_from(bucket, old).await?;
        }
        Ok(())
    }

    async fn remove_from(&self, bucket: u8, old: Timestamp) -> Result<(), TxnError> {
        loop {
            let removed = self.db.run(TxnOptions::default(), move |txn| {
                Box::pin(async move {
                    let [start, end] = [0, old.wall_ms()].map(|ms| keys::notes_since(bucket, ms).0);
                    let rows = txn.scan(start, end, SWEEP_BATCH_ROWS).await?;
                    let count = rows.len();
                    rows.into_iter().try_for_each(|row| txn.delete(row.key))?;
                    Ok::<_, TxnError>(count)
                })
            });
            if removed.await? < SWEEP_BATCH_ROWS {
                return Ok(());
            }
        }
    }
}

/// Decodes a feed batch, ignoring deletions.
fn notifications(batch: &FeedBatch) -> impl Iterator<Item = (Timestamp, Notification)> {
    let decode = |change: &Change| {
        let ts = Timestamp::from_raw(change.ts);
        let row = change.value.as_ref().map(|value| codec::decode::<Row>(value));
        let row = row.transpose().unwrap_or_else(|error| {
            tracing::error!(%error, "failed to decode notification");
            None
        });
        row.into_iter().flat_map(move |Row { pid, messages }| {
            let notification =
                move |StoredMessage { channel, payload }| Notification { pid, channel, payload };
            messages.into_iter().map(move |message| (ts, notification(message)))
        })
    };
    batch.changes.iter().flat_map(decode)
}
