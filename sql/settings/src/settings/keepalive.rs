//! The settings that control how the server detects a vanished client.

use std::time::Duration;

/// The TCP options that a session's settings ask for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Keepalive {
    /// `tcp_keepalives_idle`: the silence before the first probe.
    pub idle: Duration,
    /// `tcp_keepalives_interval`: the time between probes.
    pub interval: Duration,
    /// `tcp_keepalives_count`: the unanswered probes that end the connection.
    pub probes: u32,
    /// `tcp_user_timeout`: how long sent data may stay unacknowledged.
    pub user_timeout: Option<Duration>,
}

impl Keepalive {
    pub(super) fn from_settings<'v>(get: impl Fn(&str) -> Option<&'v str>) -> Self {
        let number = |name| get(name).and_then(|value| value.parse::<u32>().ok()).unwrap_or(0);
        let timeout_ms = number("tcp_user_timeout");
        Keepalive {
            idle: Duration::from_secs(number("tcp_keepalives_idle").into()),
            interval: Duration::from_secs(number("tcp_keepalives_interval").into()),
            probes: number("tcp_keepalives_count"),
            user_timeout: (timeout_ms > 0).then(|| Duration::from_millis(timeout_ms.into())),
        }
    }
}
