//! Moves a node's clients away before its restart.
//!
//! The protocol cannot ask a client to leave. The node first fails its readiness check and keeps
//! serving, so that pools replace their connections through a load balancer. It then closes the
//! remaining sessions between transactions. The operator's command times these steps.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kv::clock::Clock;
use kv::report::Reports;
use prost::Message;

use crate::pg::CancelTable;

/// The report that takes a [`Step`] as one byte, and returns a [`Progress`].
pub(crate) const REPORT: &str = "drain.clients";
/// How long a [`Step::Divert`] lasts, so that an interrupted command leaves the node in service.
const DIVERSION: Duration = Duration::from_secs(15);

/// A step of a drain. Its number is part of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum Step {
    /// Ends a diversion.
    Cancel = 0,
    /// Fails the readiness check for a while. Repeating the step extends it.
    Divert = 1,
    /// Refuses new sessions and closes the others between transactions, until a restart.
    Close = 2,
}

/// A node's answer to a [`Step`].
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Progress {
    /// The sessions that are still open.
    #[prost(uint64, tag = "1")]
    pub sessions: u64,
    /// The node was already draining its clients before this step.
    #[prost(bool, tag = "2")]
    pub was_draining: bool,
    /// The node has taken [`Step::Close`].
    #[prost(bool, tag = "3")]
    pub is_closing: bool,
}

/// The state of a node's drain. Clones share it.
#[derive(Clone)]
pub(crate) struct ClientDrain {
    clock: Clock,
    connections: CancelTable,
    diverted_until: Arc<Mutex<Duration>>,
}

impl ClientDrain {
    /// Takes the steps that any node passes on from an operator.
    pub(crate) fn register(reports: &Reports, clock: Clock, connections: CancelTable) -> Self {
        let drain = ClientDrain { clock, connections, diverted_until: Arc::default() };
        let shared = drain.clone();
        reports.register(REPORT, move |argument| {
            let step = argument.first().and_then(|step| Step::try_from(i32::from(*step)).ok());
            let answer = step.map(|step| shared.take(step).encode_to_vec().into());
            Box::pin(std::future::ready(answer.ok_or_else(|| "unknown step of a drain".to_owned())))
        });
        drain
    }

    fn take(&self, step: Step) -> Progress {
        let was_draining = self.is_active();
        match step {
            Step::Cancel => *self.diverted_until() = Duration::ZERO,
            Step::Divert => *self.diverted_until() = self.clock.monotonic() + DIVERSION,
            Step::Close => self.connections.close_when_idle(),
        }
        let sessions = self.connections.len() as u64;
        Progress { sessions, was_draining, is_closing: self.connections.is_closing() }
    }

    pub(crate) fn is_active(&self) -> bool {
        self.connections.is_closing() || self.clock.monotonic() < *self.diverted_until()
    }

    fn diverted_until(&self) -> MutexGuard<'_, Duration> {
        self.diverted_until.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
