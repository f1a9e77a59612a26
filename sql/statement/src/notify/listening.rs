//! A session's channel subscriptions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use sql_catalog::descriptor::database::DatabaseId;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::{Pool, Reservation};
use tokio::sync::Notify;
use txn::db::TxnHandle;
use txn::{Clock, Timestamp};

use super::Notification;
use super::actions::NotifyActions;
use super::hub::Hub;

/// Maximum channels per session.
const MAX_CHANNELS: usize = 10_000;
/// The memory of one subscription, in the session and in the node's log.
const CHANNEL_BYTES: usize = 384;
/// Maximum wait for a session's own notifications (NOTIFY-4).
const OWN_DELIVERY_TIMEOUT: Duration = Duration::from_secs(1);

/// A listening session's registration in the node's log.
struct Subscription {
    hub: Arc<Hub>,
    id: u64,
    wake: Arc<Notify>,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.hub.log(|log| log.leave(self.id));
    }
}

/// A session's subscriptions.
pub struct Listening {
    database: DatabaseId,
    subscription: Option<Subscription>,
    channels: BTreeSet<String>,
    /// The channels after the pending commit. They are already subscribed.
    planned: Option<BTreeSet<String>>,
    /// Commit timestamp of the session's last notification to itself.
    last_own: Option<Timestamp>,
    held: Reservation,
}

/// Returns a channel's cluster-wide name. Names never contain a zero byte.
fn in_cluster(database: DatabaseId, channel: &str) -> String {
    match database {
        DatabaseId::FIRST => channel.to_owned(),
        DatabaseId(id) => format!("{channel}\0{id}"),
    }
}

impl Listening {
    /// Creates an empty subscription set. Channels are per database.
    pub fn new(database: DatabaseId, memory: &Pool) -> Self {
        let channels = BTreeSet::new();
        let held = memory.reserve();
        Listening { database, subscription: None, channels, planned: None, last_own: None, held }
    }

    /// Returns the subscribed channels.
    pub fn channels(&self) -> &BTreeSet<String> {
        &self.channels
    }

    /// Returns the channels after a commit with these actions.
    pub fn channels_after(&self, notes: &NotifyActions) -> SqlResult<BTreeSet<String>> {
        let planned = notes.channels(&self.channels);
        if planned.len() > MAX_CHANNELS {
            let text = format!("a session listens on {MAX_CHANNELS} channels at most");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        Ok(planned)
    }

    /// Before a host's commit, notes the channels to which its gateway has subscribed.
    pub fn plan(&mut self, planned: BTreeSet<String>) {
        self.planned = Some(planned);
    }

    /// Before a commit, subscribes to its new channels.
    #[txn::boxed]
    pub async fn subscribe(
        &mut self,
        hub: &Arc<Hub>,
        role: u32,
        planned: BTreeSet<String>,
    ) -> SqlResult<()> {
        let named = |channel: &str| in_cluster(self.database, channel);
        let new: Vec<String> = planned.difference(&self.channels).map(|new| named(new)).collect();
        self.held.set(CHANNEL_BYTES * (self.channels.len() + new.len()))?;
        self.planned = Some(planned);
        if !new.is_empty() {
            let subscription = self.subscription.get_or_insert_with(|| {
                let (id, wake) = hub.enter(role);
                Subscription { hub: hub.clone(), id, wake }
            });
            hub.listen(subscription.id, new.iter()).await?;
        }
        Ok(())
    }

    /// Before a commit, writes its notifications.
    #[txn::boxed]
    pub async fn write(
        &self,
        hub: &Arc<Hub>,
        txn: &mut TxnHandle,
        pid: i32,
        notes: &NotifyActions,
    ) -> SqlResult<()> {
        hub.write(txn, pid, notes, |channel: &str| in_cluster(self.database, channel)).await
    }

    /// Returns the channels after any pending commit, and the raw timestamp of the session's last
    /// notification to itself, for another node.
    pub(crate) fn export(&self) -> (Vec<String>, Option<u64>) {
        let channels = self.planned.as_ref().unwrap_or(&self.channels);
        (channels.iter().cloned().collect(), self.last_own.map(Timestamp::raw))
    }

    /// Takes over what another node has exported. On a gateway, the channels show whether the commit
    /// for which it has subscribed has succeeded.
    pub fn import(&mut self, channels: Vec<String>, last_own: Option<u64>) {
        let channels = BTreeSet::from_iter(channels);
        self.end(self.planned.as_ref() == Some(&channels));
        self.channels = channels;
        self.last_own = last_own.map(Timestamp::from_raw);
    }

    /// Records a commit whose notifications the session itself must await.
    pub fn committed(&mut self, ts: Timestamp, notes: &NotifyActions) {
        let planned = self.planned.as_ref().unwrap_or(&self.channels);
        if notes.notifications().any(|message| planned.contains(&message.0)) {
            self.last_own = Some(ts);
        }
    }

    /// Applies or discards the transaction's subscription changes.
    pub fn end(&mut self, committed: bool) {
        let Some(planned) = self.planned.take() else { return };
        let (stay, go) = match committed {
            true => (planned, std::mem::take(&mut self.channels)),
            false => (std::mem::take(&mut self.channels), planned),
        };
        if let Some(subscription) = &self.subscription {
            let gone = go.difference(&stay).map(|channel| in_cluster(self.database, channel));
            subscription
                .hub
                .log(|log| gone.for_each(|channel| log.unlisten(subscription.id, &channel)));
        }
        self.channels = stay;
        self.held.shrink(self.held.bytes().saturating_sub(CHANNEL_BYTES * self.channels.len()));
        if self.channels.is_empty() {
            self.subscription = None;
        }
    }

    /// Returns a termination error if the session missed notifications (NOTIFY-5).
    pub fn lost(&self) -> Option<SqlError> {
        let subscription = self.subscription.as_ref()?;
        if subscription.hub.log(|log| log.has(subscription.id)) {
            return None;
        }
        let text = "terminating connection because it has missed notifications";
        let detail =
            "The session fell too far behind, or its node was partitioned from the cluster.";
        Some(SqlError::new(SqlState::ADMIN_SHUTDOWN, text).detail(detail))
    }

    /// Waits for the session's own notifications to arrive.
    #[txn::boxed]
    pub async fn settled(&mut self, clock: &Clock) {
        let (Some(ts), Some(subscription)) = (self.last_own.take(), &self.subscription) else {
            return;
        };
        let arrived = async {
            while !subscription.hub.log(|log| log.is_resolved(subscription.id, ts)) {
                subscription.wake.notified().await;
            }
        };
        // After a timeout, they are delivered later.
        let _ = clock.timeout(OWN_DELIVERY_TIMEOUT, arrived).await;
    }

    /// Returns the next notification for the client.
    pub fn next(&self) -> Option<Notification> {
        let subscription = self.subscription.as_ref()?;
        let mut next = subscription.hub.log(|log| log.next(subscription.id))?;
        next.channel.truncate(next.channel.find('\0').unwrap_or(usize::MAX));
        Some(next)
    }

    /// Returns the wakeup signal, if the session is listening.
    pub fn wake(&self) -> Option<Arc<Notify>> {
        self.subscription.as_ref().map(|subscription| subscription.wake.clone())
    }
}
