//! A node's task scope and runtimes.
//!
//! ```text
//!  process runtime:    listeners, handshakes and cancel requests, health, Raft links,
//!                      control links, store liveness, closed timestamps
//!  dedicated threads:  consensus, apply, sync (each with its own timers)
//!  work runtime:       sessions and their sockets, calls to peers, incoming requests
//! ```
//!
//! CPU-bound statements can saturate only the work runtime, so heartbeats, new connections, cancel
//! requests and health checks keep working. A session and its requests share a runtime: a local
//! point read needs no thread switch, and a remote one needs none before the socket.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};

use crate::scope::ScopeHandle;

/// Owner of a node's tasks: dropping it stops them, without waiting.
pub struct RealScope {
    handle: ScopeHandle,
}

impl RealScope {
    /// An empty scope on a runtime.
    pub fn new(runtime: Handle) -> Self {
        RealScope { handle: ScopeHandle::new(Some(runtime)) }
    }

    /// Returns a spawn handle, which does not keep the tasks alive.
    pub fn handle(&self) -> ScopeHandle {
        self.handle.clone()
    }

    /// Stops every task at its next await and waits until all are dropped.
    #[kv::boxed]
    pub async fn stop(&self) {
        self.handle.abort();
        self.handle.gone().await;
    }
}

impl Drop for RealScope {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

/// The runtime of a node's statements. Dropping it stops it, without waiting.
pub(super) struct WorkRuntime(Option<Runtime>);

impl WorkRuntime {
    /// Starts one thread per CPU, with stacks sized for statement recursion.
    pub(super) fn start() -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .thread_name("work")
            .thread_stack_size(sql::stack::THREAD)
            .enable_all()
            .build()?;
        Ok(WorkRuntime(Some(runtime)))
    }

    /// Returns a spawn handle.
    pub(super) fn handle(&self) -> Option<Handle> {
        self.0.as_ref().map(|runtime| runtime.handle().clone())
    }
}

impl Drop for WorkRuntime {
    fn drop(&mut self) {
        // To wait for its threads would block one of another runtime, which tokio refuses.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
