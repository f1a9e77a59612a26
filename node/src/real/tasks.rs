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

use std::sync::mpsc::{self, SendError};
use std::{io, thread};

use tokio::runtime::{Builder, Handle, Runtime};

use super::busy_poll;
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
pub(crate) struct WorkRuntime(Option<Runtime>);

impl WorkRuntime {
    /// Starts one thread per CPU, with stacks sized for statement recursion.
    pub(crate) fn start() -> io::Result<Self> {
        let mut builder = Builder::new_multi_thread();
        if busy_poll::is_enabled() {
            builder.on_thread_park(busy_poll::before_sleep);
        }
        let runtime = builder
            .thread_name("work")
            .thread_stack_size(sql::stack::THREAD)
            .enable_all()
            .build()?;
        Ok(WorkRuntime(Some(runtime)))
    }

    /// Returns a spawn handle.
    pub(crate) fn handle(&self) -> Option<Handle> {
        self.0.as_ref().map(|runtime| runtime.handle().clone())
    }
}

impl Drop for WorkRuntime {
    fn drop(&mut self) {
        // Joining its threads here would block a thread of another runtime, which tokio refuses.
        // `shutdown_background` detaches them while they exit, and glibc's `pthread_detach` can then
        // read a stack that was just unmapped (glibc bug 19951). So a helper thread joins them.
        let Some(runtime) = self.0.take() else { return };
        let (sender, receiver) = mpsc::channel::<Runtime>();
        let helper = thread::Builder::new().name("work-stop".into());
        // The helper cannot exit before it has the runtime, so detaching it now is safe.
        drop(helper.spawn(move || drop(receiver.recv())));
        if let Err(SendError(runtime)) = sender.send(runtime) {
            // The system has no thread to spare.
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Reports the name of the thread that drops it.
    struct Witness(mpsc::Sender<Option<String>>);

    impl Drop for Witness {
        fn drop(&mut self) {
            self.0.send(thread::current().name().map(str::to_owned)).unwrap();
        }
    }

    #[tokio::test]
    async fn dropping_the_work_runtime_waits_for_no_busy_thread_and_ends_its_tasks() {
        let work = WorkRuntime::start().unwrap();
        let (started, has_started) = mpsc::channel();
        let (release, released) = mpsc::channel::<()>();
        let (witness, dropped) = mpsc::channel();
        work.handle().unwrap().spawn(async move {
            let _witness = Witness(witness);
            started.send(()).unwrap();
            released.recv().unwrap();
            std::future::pending::<()>().await;
        });
        has_started.recv().unwrap();
        drop(work);
        release.send(()).unwrap();
        assert_eq!(dropped.recv_timeout(Duration::from_secs(60)), Ok(Some("work".into())));
    }
}
