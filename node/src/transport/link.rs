//! The loop that runs at both ends of an open link.
//!
//! Each side sends a keepalive every [`KEEPALIVE`] and closes the link after [`MAX_SILENCE`]
//! without input: see [`crate::liveness`]. Two exceptions halve an idle node's keepalives:
//!
//! - No failover waits for a Raft or bulk link to close. These omit every second keepalive, and
//!   tolerate one more interval of silence.
//! - A control link sends none while lease support keeps it in steady use.
//!
//! Links to a peer that the node does not watch follow a [`Pulse`] instead.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kv::env::TaskScope;
use kv::ids::NodeId;
use kv::tree::MAX_PAUSE;

use super::Shared;
use super::frame::{FrameReader, LastReceived, LinkError, MAX_FRAME_BYTES, MAX_HELLO_BYTES};
use super::proto::{Frame, Purpose};
use super::wire::removed;
use super::writer::FrameWriter;
use crate::liveness::{Activity, KEEPALIVE, MAX_SILENCE, Pulse};
use crate::pki::Serial;
use crate::rpc::Connection;
use crate::scope::ScopeHandle;

/// Lets a node that requested its own removal receive the answer.
const REMOVAL_GRACE: Duration = Duration::from_millis(250);

/// A bidirectional gRPC stream on a connection of its own. Closed on drop.
pub struct Link {
    pub(super) connection: Connection,
    pub(super) reader: FrameReader,
    pub(super) writer: Arc<FrameWriter>,
    /// The serial number of the peer's certificate.
    pub(super) serial: Option<Serial>,
}

impl Link {
    /// Reads the peer's handshake message.
    pub(super) async fn handshake<M: prost::Message + Default>(&mut self) -> Result<M, LinkError> {
        self.connection.during(self.reader.next(MAX_HELLO_BYTES)).await?
    }

    /// Starts the connection's task. `scope` must spawn on the caller's runtime.
    pub(super) fn start(&self, scope: &ScopeHandle) {
        self.connection.admit();
        scope.spawn("transport.connection", Box::pin(self.connection.driver().run()));
    }

    /// Passes each frame and its clock check result to `take` until the link closes. With
    /// `answers`, reading pauses while the write queue is full. `awaits_answer` returns whether a
    /// call from this end is pending.
    pub(super) async fn run(
        &mut self,
        shared: &Shared,
        peer: NodeId,
        purpose: Purpose,
        answers: bool,
        awaits_answer: &(dyn Fn() -> bool + Sync),
        mut take: impl FnMut(Frame, bool),
    ) -> LinkError {
        let Link { reader, writer, serial, .. } = self;
        let received = reader.last_received();
        let read = async {
            loop {
                let frame: Frame = reader.next(MAX_FRAME_BYTES).await?;
                let admitted = shared.check_header(peer, frame.header)?;
                received.record_frame(Duration::from_millis(frame.pause_ms.into()).min(MAX_PAUSE));
                take(frame, admitted);
                if answers {
                    writer.has_room().await;
                }
            }
        };
        let read = async {
            let end: Result<std::convert::Infallible, LinkError> = read.await;
            end.unwrap_err()
        };
        let read = pin!(read);
        let serial = serial.as_ref();
        let look =
            pin!(keep_alive(shared, peer, purpose, writer, &received, serial, awaits_answer));
        let flush = pin!(writer.write_batches());
        tokio::select! {
            biased;
            // First, so that a busy reader cannot use up the task's budget and delay keepalives.
            why = look => why,
            why = flush => why,
            why = read => why,
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.writer.end();
    }
}

/// Sends keepalives until the peer goes silent, is removed or has its certificate revoked. All links
/// send theirs together, which wakes each node once.
async fn keep_alive(
    shared: &Shared,
    peer: NodeId,
    purpose: Purpose,
    writer: &FrameWriter,
    received: &LastReceived,
    serial: Option<&Serial>,
    awaits_answer: &(dyn Fn() -> bool + Sync),
) -> LinkError {
    let (clock, mut silence) = (shared.clock(), Duration::ZERO);
    let is_relaxed = matches!(purpose, Purpose::Raft | Purpose::Bulk);
    let silence_max = if is_relaxed { MAX_SILENCE + KEEPALIVE } else { MAX_SILENCE };
    let mut queued = writer.queued();
    let mut was_used = false;
    let mut omits = true;
    let mut pulse = Pulse::default();
    let mut peers_pause = Duration::ZERO;
    while silence < silence_max + peers_pause {
        if shared.is_revoked(peer) {
            clock.sleep(REMOVAL_GRACE).await;
            return LinkError::Refused(removed(peer));
        }
        if let Err(why) = shared.check_not_revoked(serial) {
            return why;
        }
        let start = Instant::now();
        let left = silence_max + peers_pause - silence;
        let wait = if left < KEEPALIVE { clock.sleep(left) } else { clock.pace(KEEPALIVE) };
        wait.await;
        let signs = received.take();
        let (before, since) = signs.at.map_or((silence, start), |at| (Duration::ZERO, at));
        // The cap keeps a paused process from declaring all peers silent.
        silence = before + since.elapsed().min(KEEPALIVE);
        let earlier = std::mem::replace(&mut queued, writer.queued());
        let is_used = queued != earlier;
        let own_pause = shared.slot.get().and_then(|inbound| inbound.keepalive_pause(peer));
        let awaits_answer = awaits_answer();
        peers_pause = signs.pause.unwrap_or(peers_pause);
        let ends_pause =
            !peers_pause.is_zero() && (own_pause.is_none() || is_used || awaits_answer);
        if ends_pause {
            peers_pause = Duration::ZERO;
            // The peer is only now asked to end its silence (LIVENESS-2).
            if signs.at.is_none() {
                silence = Duration::ZERO;
            }
        }
        let announced = if let Some(pause) = own_pause {
            let activity =
                Activity { has_sent: is_used, was_asked: signs.was_asked, awaits_answer };
            // The first keepalive after a pause must not be omitted.
            omits = true;
            pulse.beat(clock.monotonic(), pause, activity)
        } else {
            pulse = Pulse::default();
            omits = match is_relaxed {
                true => !omits,
                false => purpose == Purpose::Control && is_used && was_used,
            };
            (!omits).then_some(Duration::ZERO)
        };
        // If this task ran late, the peer may have announced its pause after the frames that asked.
        let announced = if ends_pause { Some(Duration::ZERO) } else { announced };
        // A full queue needs no keepalive.
        if announced.is_some_and(|pause| writer.send(shared.keepalive_frame(peer, pause)).is_ok()) {
            queued += 1;
            shared.keepalives_sent.fetch_add(1, Ordering::Relaxed);
        }
        was_used = is_used;
    }
    LinkError::Down("the peer is silent".into())
}
