//! Cancel and shutdown signals for connection tasks.
//!
//! A cancel request arrives on its own connection and identifies the target by pid and secret. It
//! gets no reply, so clients cannot discover which pids are in use. Behind a load balancer it may
//! reach any node, which forwards it to the session's node.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;
use kv::env::{Rng, Transport};
use kv::ids::NodeId;
use kv::range::nodes::NODES_MAX;
use kv::rpc::{CancelRequest, RequestBody, RpcRequest};
use sql::interrupt::{Interrupt, Reason};
use sql::session::{Addresses, PID_BLOCK, PID_BLOCKS, Remote, TlsInfo};
use tokio::sync::Notify;

/// Length of a secret in version 3.0 of the protocol.
pub const KEY_BYTES: usize = 4;
/// Length of a secret from version 3.2 on.
pub const LONG_KEY_BYTES: usize = 32;

// Positive as a signed number, as a process id is.
const _: () = assert!(PID_BLOCKS * PID_BLOCK as u64 == 1 << 31);

/// A flag that another task can raise.
#[derive(Default)]
pub struct Signal {
    raised: AtomicBool,
    changed: Notify,
    /// Interrupts a CPU-bound statement, which does not await the signal.
    interrupt: OnceLock<Interrupt>,
}

impl Signal {
    /// Raises the signal and wakes all waiters.
    pub fn raise(&self) {
        self.raised.store(true, Ordering::SeqCst);
        if let Some(interrupt) = self.interrupt.get() {
            interrupt.raise(Reason::User);
        }
        self.changed.notify_waiters();
    }

    /// Clears the signal.
    pub fn clear(&self) {
        self.raised.store(false, Ordering::SeqCst);
        if let Some(interrupt) = self.interrupt.get() {
            interrupt.clear();
        }
    }

    /// Interrupts any CPU-bound statement for shutdown.
    fn shut_down(&self) {
        if let Some(interrupt) = self.interrupt.get() {
            interrupt.raise(Reason::Shutdown);
        }
    }

    /// Forwards the signal to a session's interrupt. Only the first call has an effect.
    pub(super) fn attach(&self, interrupt: Interrupt) {
        // A connection has one session.
        let _ = self.interrupt.set(interrupt);
    }

    /// True iff the session's statement is being committed.
    pub(super) fn is_committing(&self) -> bool {
        self.interrupt.get().is_some_and(Interrupt::is_committing)
    }

    /// Completes when the session's call should be dropped. The caller must poll that call first,
    /// because nothing else wakes the task when it stops answering the request itself.
    pub(super) async fn wait_to_drop(&self) {
        self.wait().await;
        let is_answered = || self.interrupt.get().is_some_and(Interrupt::answers_cancel);
        let poll = |_: &mut std::task::Context<'_>| match is_answered() {
            true => std::task::Poll::Pending,
            false => std::task::Poll::Ready(()),
        };
        std::future::poll_fn(poll).await;
    }

    /// True iff it was raised and not cleared since.
    pub fn is_raised(&self) -> bool {
        self.raised.load(Ordering::SeqCst)
    }

    /// Completes when it is raised.
    pub fn wait(&self) -> impl Future<Output = ()> {
        self.wait_or(None)
    }

    /// Also completes when `flag` is set. Whoever sets it must wake this signal's waiters.
    async fn wait_or(&self, flag: Option<&AtomicBool>) {
        loop {
            let mut changed = pin!(self.changed.notified());
            // Register before checking, so that a concurrent raise is not missed.
            changed.as_mut().enable();
            if self.is_raised() || flag.is_some_and(|flag| flag.load(Ordering::SeqCst)) {
                return;
            }
            changed.await;
        }
    }
}

/// The connections of a node that can be cancelled. Clones share it.
#[derive(Clone)]
pub struct CancelTable {
    rng: Arc<dyn Rng>,
    state: Arc<Mutex<State>>,
    transport: Option<Arc<dyn Transport>>,
}

#[derive(Default)]
struct State {
    /// This node's pids start after this value.
    before: u32,
    last_pid: u32,
    /// Shared with all connections.
    is_closing: Arc<AtomicBool>,
    connections: BTreeMap<u32, Entry>,
}

struct Entry {
    key: Vec<u8>,
    signals: Signals,
}

/// The signals of one connection.
#[derive(Clone, Default)]
pub struct Signals {
    /// Cancels the current statement.
    pub cancel: Arc<Signal>,
    /// Closes the connection after the current statement.
    pub end: Arc<Signal>,
    /// Closes the connection once it is outside of a transaction.
    is_closing: Arc<AtomicBool>,
}

impl Signals {
    /// Returns whether the connection must end. `is_idle` means that it is between transactions.
    pub(super) fn must_end(&self, is_idle: bool) -> bool {
        self.end.is_raised() || is_idle && self.is_closing.load(Ordering::SeqCst)
    }

    /// Completes when [`Self::must_end`] holds.
    pub(super) fn ended(&self, is_idle: bool) -> impl Future<Output = ()> {
        self.end.wait_or(is_idle.then_some(&*self.is_closing))
    }
}

/// The handle through which other sessions cancel or terminate a connection.
pub(super) struct CancelHandle {
    pub(super) signals: Signals,
    pub(super) addresses: Option<Addresses>,
    pub(super) tls: Option<Arc<TlsInfo>>,
    pub(super) system_user: Option<String>,
}

impl Remote for CancelHandle {
    fn cancel(&self) {
        self.signals.cancel.raise();
    }

    fn end(&self) {
        self.signals.end.raise();
        self.signals.cancel.raise();
    }

    fn addresses(&self) -> Option<Addresses> {
        self.addresses
    }

    fn tls(&self) -> Option<&TlsInfo> {
        self.tls.as_deref()
    }

    fn system_user(&self) -> Option<String> {
        self.system_user.clone()
    }
}

impl CancelTable {
    /// An empty table, whose secrets come from `rng`.
    pub fn new(rng: Arc<dyn Rng>) -> Self {
        CancelTable { rng, state: Arc::default(), transport: None }
    }

    /// Selects the pid block of `node`. Call before the first connection.
    #[must_use]
    pub fn of_node(self, node: NodeId) -> Self {
        {
            let mut state = self.lock();
            state.before = u32::try_from(node.0 % PID_BLOCKS).unwrap_or(0) * PID_BLOCK;
            state.last_pid = state.before;
        }
        self
    }

    /// Forwards cancel requests for other nodes' sessions over `transport`.
    #[must_use]
    pub fn forwarding(self, transport: Arc<dyn Transport>) -> Self {
        CancelTable { transport: Some(transport), ..self }
    }

    /// Delivers a client's cancel request to the node that issued `pid`, and waits until it has
    /// arrived: clients send their next statement as soon as the cancel connection closes.
    pub async fn route(&self, pid: u32, key: &[u8]) {
        let Some(transport) = &self.transport else { return self.request(pid, key) };
        let request = CancelRequest { pid, key: Bytes::copy_from_slice(key) };
        let request = RpcRequest { body: Some(RequestBody::Cancel(request)) };
        // Several node ids share each block of numbers. Calls to unknown nodes fail at once.
        let owners = (u64::from(pid / PID_BLOCK)..=NODES_MAX as u64).step_by(PID_BLOCKS as usize);
        let calls = owners.map(|node| transport.call(NodeId(node), request.clone()));
        futures::future::join_all(calls).await;
    }

    /// Registers a connection until the returned value is dropped.
    pub fn register(&self, key_bytes: usize) -> Registration {
        let mut key = Vec::with_capacity(key_bytes + 8);
        while key.len() < key_bytes {
            key.extend(self.rng.next_u64().to_be_bytes());
        }
        key.truncate(key_bytes);
        let cancel = Arc::default();
        let end = Arc::default();
        let mut state = self.lock();
        let signals = Signals { cancel, end, is_closing: state.is_closing.clone() };
        // The loop ends because there are far fewer connections than pids.
        let mut pid = state.last_pid;
        loop {
            pid = if pid - state.before == PID_BLOCK - 1 { state.before } else { pid } + 1;
            if !state.connections.contains_key(&pid) {
                break;
            }
        }
        state.last_pid = pid;
        state.connections.insert(pid, Entry { key: key.clone(), signals: signals.clone() });
        drop(state);
        Registration { table: self.clone(), pid, key, signals }
    }

    /// Asks a connection to cancel its statement. Nothing happens if the secret is wrong.
    pub fn request(&self, pid: u32, key: &[u8]) {
        let state = self.lock();
        let Some(entry) = state.connections.get(&pid) else { return };
        // Compare in constant time.
        let differs = entry.key.iter().zip(key).fold(0, |differs, (a, b)| differs | (a ^ b));
        if entry.key.len() == key.len() && differs == 0 {
            entry.signals.cancel.raise();
        }
    }

    /// Interrupts all CPU-bound statements for immediate shutdown.
    pub fn shut_down(&self) {
        self.lock().connections.values().for_each(|entry| entry.signals.cancel.shut_down());
    }

    /// Closes every connection after its current statement.
    pub fn end(&self) {
        self.lock().connections.values().for_each(|entry| entry.signals.end.raise());
    }

    /// Closes every connection, present or future, as soon as it is between transactions (PG-8).
    pub fn close_when_idle(&self) {
        let state = self.lock();
        if !state.is_closing.swap(true, Ordering::SeqCst) {
            state.connections.values().for_each(|entry| entry.signals.end.changed.notify_waiters());
        }
    }

    /// Returns whether [`Self::close_when_idle`] has been called.
    pub fn is_closing(&self) -> bool {
        self.lock().is_closing.load(Ordering::SeqCst)
    }

    /// How many connections there are.
    pub fn len(&self) -> usize {
        self.lock().connections.len()
    }

    /// True iff there are none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A connection's entry in the cancel table.
pub struct Registration {
    table: CancelTable,
    /// The connection's pid.
    pub pid: u32,
    /// The secret cancel key.
    pub key: Vec<u8>,
    /// The signals that the connection must watch.
    pub signals: Signals,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.table.lock().connections.remove(&self.pid);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::real::os_rng;

    #[test]
    fn no_two_nodes_give_the_same_number() {
        let mut all = std::collections::BTreeSet::new();
        for node in [0, 1, 2, PID_BLOCKS - 1] {
            let table = CancelTable::new(os_rng().unwrap()).of_node(NodeId(node));
            let first = table.register(KEY_BYTES).pid;
            // The last number is followed by the first.
            table.lock().last_pid = first + PID_BLOCK - 3;
            let last = table.register(KEY_BYTES).pid;
            assert_eq!((last - first, table.register(KEY_BYTES).pid), (PID_BLOCK - 2, first));
            assert!(first > 0 && i32::try_from(last).is_ok());
            assert!(all.insert(first) && all.insert(last));
        }
    }
}
