//! Failure detection timeouts, shared by production and simulation.
//!
//! Both ends of a call link send a keepalive every [`KEEPALIVE`]. A link that is silent for
//! [`MAX_SILENCE`] is closed: the peer has lost power, is paused or is partitioned. Pending calls
//! fail with an unknown outcome, and new calls fail immediately until the peer responds again. This
//! bounds the wait for a dead node without limiting the duration of a call.

use std::time::Duration;

/// Interval between keepalives.
pub const KEEPALIVE: Duration = Duration::from_millis(500);
/// Silence after which a peer is considered down. Shorter than a lease, which must expire before
/// failover anyway, and longer than scheduling delays on a busy machine.
pub const MAX_SILENCE: Duration = Duration::from_millis(1_500);
/// How long a connection to a peer, and each step of the handshake on it, may take.
pub const MAX_HANDSHAKE: Duration = Duration::from_secs(2);
/// The longest pause between two attempts to reach a peer that was gone.
pub const MAX_RETRY: Duration = Duration::from_secs(1);
