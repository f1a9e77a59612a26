//! A node's subscriptions and undelivered notifications. Each notification is stored once for all
//! listeners. Each role has its own queue of references, so that one role's backlog does not
//! disconnect another role's listeners.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use tokio::sync::Notify;
use txn::Timestamp;

use super::Notification;

/// Log size limit. Beyond it, the slowest listeners of the role with the largest backlog are
/// evicted (NOTIFY-5).
pub const MAX_LOG_BYTES: usize = 64 << 20;

/// A notification, and when it was committed.
struct LogEntry {
    ts: Timestamp,
    notification: Notification,
}

/// The size of an entry's place in one queue.
const REFERENCE_BYTES: usize = size_of::<Arc<LogEntry>>();

/// The notifications that a role's listeners may still need.
#[derive(Default)]
struct Queue {
    entries: VecDeque<Arc<LogEntry>>,
    /// Position of the first retained entry.
    first: u64,
    bytes: usize,
}

impl Queue {
    fn end(&self) -> u64 {
        self.first + self.entries.len() as u64
    }
}

struct Listener {
    role: u32,
    /// The next position to examine in the role's queue.
    next: u64,
    /// Signalled when a notification is available.
    wake: Arc<Notify>,
    /// Also signal when the resolved timestamp reaches this.
    awaits: Option<Timestamp>,
}

/// The log of received notifications.
#[derive(Default)]
pub struct Log {
    queues: BTreeMap<u32, Queue>,
    bytes: usize,
    listeners: BTreeMap<u64, Listener>,
    last_listener: u64,
    /// Subscription timestamps, by channel and listener.
    channels: BTreeMap<String, BTreeMap<u64, Timestamp>>,
    /// All notifications up to this timestamp have arrived.
    resolved: Timestamp,
}

impl Log {
    /// Registers a listener with no channels.
    pub fn enter(&mut self, role: u32, wake: Arc<Notify>) -> u64 {
        self.last_listener += 1;
        let listener =
            Listener { role, next: self.queues.entry(role).or_default().end(), wake, awaits: None };
        self.listeners.insert(self.last_listener, listener);
        self.last_listener
    }

    /// Unregisters a listener.
    pub fn leave(&mut self, id: u64) {
        if let Some(listener) = self.listeners.remove(&id) {
            listener.wake.notify_one();
        }
        self.channels.retain(|_, listeners| {
            listeners.remove(&id);
            !listeners.is_empty()
        });
        self.forget();
    }

    /// Returns whether a listener is still registered.
    pub fn has(&self, id: u64) -> bool {
        self.listeners.contains_key(&id)
    }

    /// Returns whether the log has no listener.
    pub fn is_empty(&self) -> bool {
        self.listeners.is_empty()
    }

    /// Counts the queued entries and the subscribed channels.
    pub fn counts(&self) -> (usize, usize) {
        (self.queues.values().map(|queue| queue.entries.len()).sum(), self.channels.len())
    }

    /// Returns the timestamp up to which all notifications have arrived.
    pub fn resolved(&self) -> Timestamp {
        self.resolved
    }

    /// Subscribes a listener to commits on `channel` after `since`.
    pub fn listen(&mut self, id: u64, channel: &str, since: Timestamp) {
        if self.has(id) {
            self.channels.entry(channel.to_owned()).or_default().entry(id).or_insert(since);
        }
    }

    /// Unsubscribes a listener from `channel`.
    pub fn unlisten(&mut self, id: u64, channel: &str) {
        if let Some(listeners) = self.channels.get_mut(channel) {
            listeners.remove(&id);
            if listeners.is_empty() {
                self.channels.remove(channel);
            }
        }
    }

    fn is_for(&self, id: u64, entry: &LogEntry) -> bool {
        let since = self.channels.get(&entry.notification.channel).and_then(|of| of.get(&id));
        since.is_some_and(|since| *since < entry.ts)
    }

    /// Appends ordered notifications and advances the resolved timestamp.
    pub fn receive(
        &mut self,
        notifications: impl Iterator<Item = (Timestamp, Notification)>,
        resolved: Timestamp,
    ) {
        for (ts, notification) in notifications {
            self.append(&Arc::new(LogEntry { ts, notification }));
            self.forget();
        }
        self.resolved = self.resolved.max(resolved);
        for listener in self.listeners.values_mut() {
            if listener.awaits.is_some_and(|awaited| awaited <= resolved) {
                listener.awaits = None;
                listener.wake.notify_one();
            }
        }
    }

    /// Adds an entry to the queue of each role that has a listener for it.
    fn append(&mut self, entry: &Arc<LogEntry>) {
        let Some(subscribed) = self.channels.get(&entry.notification.channel) else { return };
        let wants = |id: &u64| subscribed.get(id).is_some_and(|since| *since < entry.ts);
        let wanting = self.listeners.iter().filter(|(id, _)| wants(id));
        let roles: BTreeSet<u32> = wanting.map(|(_, listener)| listener.role).collect();
        for (id, listener) in &mut self.listeners {
            if wants(id) {
                listener.wake.notify_one();
            } else if roles.contains(&listener.role)
                && self.queues.get(&listener.role).is_some_and(|queue| listener.next == queue.end())
            {
                listener.next += 1;
            }
        }
        let bytes = entry.notification.bytes();
        self.bytes += roles.len() * REFERENCE_BYTES + if roles.is_empty() { 0 } else { bytes };
        for role in roles {
            let queue = self.queues.entry(role).or_default();
            queue.entries.push_back(entry.clone());
            queue.bytes += bytes;
        }
    }

    /// Discards delivered entries and evicts listeners that are too far behind.
    fn forget(&mut self) {
        loop {
            let mut slowest = BTreeMap::new();
            for listener in self.listeners.values() {
                let next = slowest.entry(listener.role).or_insert(listener.next);
                *next = listener.next.min(*next);
            }
            self.queues.retain(|role, queue| {
                let needed = slowest.get(role).copied();
                while needed.is_none_or(|needed| queue.first < needed)
                    && let Some(entry) = queue.entries.pop_front()
                {
                    let bytes = entry.notification.bytes();
                    (queue.first, queue.bytes) = (queue.first + 1, queue.bytes - bytes);
                    self.bytes -= REFERENCE_BYTES + Arc::into_inner(entry).map_or(0, |_| bytes);
                }
                needed.is_some()
            });
            if self.bytes <= MAX_LOG_BYTES {
                return;
            }
            let largest = self.queues.iter().max_by_key(|(_, queue)| queue.bytes);
            let Some((role, first)) = largest.map(|(role, queue)| (*role, queue.first)) else {
                return;
            };
            self.lose(|listener| (listener.role, listener.next) == (role, first));
        }
    }

    /// Evicts listeners that would miss notifications.
    fn lose(&mut self, is_lost: impl Fn(&Listener) -> bool) {
        for (_, listener) in self.listeners.extract_if(.., |_, listener| is_lost(listener)) {
            listener.wake.notify_one();
        }
        let listeners = &self.listeners;
        self.channels.retain(|_, of| {
            of.retain(|id, _| listeners.contains_key(id));
            !of.is_empty()
        });
    }

    /// Evicts all listeners.
    pub fn lose_all(&mut self) {
        self.lose(|_| true);
        self.forget();
    }

    /// Returns a listener's next notification.
    pub fn next(&mut self, id: u64) -> Option<Notification> {
        let Listener { role, mut next, .. } = *self.listeners.get(&id)?;
        let queue = self.queues.get(&role)?;
        let first = queue.first;
        let mut found = None;
        while found.is_none()
            && let Some(entry) = queue.entries.get((next - first) as usize)
        {
            found = self.is_for(id, entry).then(|| entry.notification.clone());
            next += 1;
        }
        let before = std::mem::replace(&mut self.listeners.get_mut(&id)?.next, next);
        if before == first && next > before {
            self.forget();
        }
        found
    }

    /// Returns true if `ts` is resolved or the listener is gone. Otherwise schedules a wakeup.
    pub fn is_resolved(&mut self, id: u64, ts: Timestamp) -> bool {
        match self.listeners.get_mut(&id) {
            Some(listener) if self.resolved < ts => {
                listener.awaits = Some(ts);
                false
            }
            _ => true,
        }
    }

    /// Returns the fraction of the size limit in use.
    pub fn queue_usage(&self) -> f64 {
        self.bytes as f64 / MAX_LOG_BYTES as f64
    }
}
