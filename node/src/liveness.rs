//! Failure detection timeouts, shared by production and simulation.
//!
//! Both ends of a call link send a keepalive every [`KEEPALIVE`]. A link that is silent for
//! [`MAX_SILENCE`] is closed: the peer has lost power, is paused or is partitioned. Pending calls
//! fail with an unknown outcome, and new calls fail immediately until the peer responds again. This
//! bounds the wait for a dead node without limiting the duration of a call.
//!
//! In a large cluster, a node *watches* only some of its peers in this way. Its links to the others
//! follow a [`Pulse`]:
//!
//! - LIVENESS-1. A keepalive may announce a pause, by which the receiver extends its limit on
//!   silence.
//! - LIVENESS-2. Every other frame asks for keepalives at the full rate. Its sender stops honouring
//!   a pause, so a dead peer fails a call at most one interval later than on a watched link.
//! - LIVENESS-3. The last frame before a pause announces it.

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
/// Intervals for which a link stays at the full rate after it was used. They bridge the gaps in a
/// watching peer's keepalives, and leave time for an announcement (LIVENESS-3).
const ACTIVE_INTERVALS: u8 = 3;

/// What happened at one end of a link during the last [`KEEPALIVE`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Activity {
    /// It sent something other than a keepalive.
    pub has_sent: bool,
    /// It received something that announced no pause.
    pub was_asked: bool,
    /// It has a call without an answer.
    pub awaits_answer: bool,
}

/// Schedules the keepalives to a peer that the node does not watch. Start a new one whenever the
/// link opens or the node stops watching.
#[derive(Debug)]
pub struct Pulse {
    active_intervals: u8,
    had_sent: bool,
    /// The end of the announced pause.
    due: Duration,
}

impl Default for Pulse {
    fn default() -> Self {
        Pulse { active_intervals: ACTIVE_INTERVALS, had_sent: false, due: Duration::ZERO }
    }
}

impl Pulse {
    /// Call this every [`KEEPALIVE`]. If a keepalive is due, returns the pause that it announces,
    /// which is `pause` or zero.
    pub fn beat(&mut self, now: Duration, pause: Duration, activity: Activity) -> Option<Duration> {
        let Activity { has_sent, was_asked, awaits_answer } = activity;
        let is_steady = std::mem::replace(&mut self.had_sent, has_sent) && has_sent;
        if has_sent || was_asked || awaits_answer {
            self.active_intervals = ACTIVE_INTERVALS;
        }
        let is_paused = self.active_intervals == 0 && now + KEEPALIVE <= self.due;
        self.active_intervals = self.active_intervals.saturating_sub(1);
        // On a link in steady use, the other frames serve as keepalives.
        if is_paused || is_steady {
            return None;
        }
        self.due = now + pause;
        Some(if awaits_answer { Duration::ZERO } else { pause })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Shows the keepalives for one activity per interval: `p` announces a pause, and `!` does not.
    fn beats(activities: &str) -> String {
        let mut pulse = Pulse::default();
        let beat = |(at, kind): (u32, char)| {
            let activity = Activity {
                has_sent: kind == 's',
                was_asked: kind == 'a',
                awaits_answer: kind == 'w',
            };
            let announced = pulse.beat(KEEPALIVE * at, KEEPALIVE * 4, activity);
            announced.map_or('.', |pause| if pause.is_zero() { '!' } else { 'p' })
        };
        (0..).zip(activities.chars()).map(beat).collect()
    }

    #[test]
    fn a_link_pauses_only_while_neither_end_needs_it() {
        assert_eq!(beats("..........."), "ppp...p...p");
        assert_eq!(beats("....a.a......"), "ppp.ppppp...p");
        assert_eq!(beats("....www......"), "ppp.!!!pp...p");
        assert_eq!(beats("....sss......"), "ppp.p..pp...p");
    }
}
