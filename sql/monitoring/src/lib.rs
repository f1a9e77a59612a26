//! Counts a node's SQL activity, and gathers sessions, locks and counters from all nodes.
//!
//! Each session's [`Recorder`] writes to the memory of its own node. A reader asks every node for
//! a [`Snapshot`], so nothing is stored or sent while nobody looks. The caller checks privileges.
//! Only the event log ([`events`]) is stored.
//!
//! The modules are listed in reading order.

pub mod activity;
pub mod events;

mod conflicts;
mod counters;
mod history;
mod locks;
mod metrics;
mod plan_outline;
mod statements;
mod tenant_use;

mod snapshot;

mod monitor;

mod tenant_meter;
mod tenants;

mod recorder;

pub use conflicts::RoleConflicts;
pub use counters::{Counter, CounterKey, Counters};
pub use history::{History, Period, SeenPlan};
pub use locks::LockEntry;
pub use metrics::{BUCKET_MICROS, Histogram, SqlMetrics};
pub use monitor::{Gathered, Monitor};
pub use recorder::Recorder;
pub use snapshot::{Command, Request, SessionInfo, Signal, Snapshot};
pub use statements::{StatementFilter, StatementInfo};
pub use tenant_meter::WorkTimer;
pub use tenants::TenantInfo;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// The report in which a node gives the cluster's ID and, after a space, its SQL address.
pub const SQL_ADDRESS_REPORT: &str = "sql_address";

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
