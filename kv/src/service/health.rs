//! The health of replicas, as operators and load balancers need to know it.
//!
//! A replica cannot tell by itself that it lags: it may not even know of ranges that were split
//! off while its node was down. So nodes ask each other for applied indexes ([`survey`]). A replica
//! has caught up once it has applied what another replica had applied a moment earlier.
//!
//! The [`monitor`] does this continuously, for readiness and the log. [`maintenance`] does it on
//! request, before a node is stopped or removed. No protocol depends on the results.

mod maintenance;
mod monitor;
mod survey;

pub(super) use maintenance::{check_removal, check_stop};
pub use monitor::{HealthMonitor, HealthReport};
pub(super) use survey::{ask, peers, progress};
