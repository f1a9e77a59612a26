//! Builds and validates handshakes and headers, and packs messages into frames.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use kv::clock::{ClockReading, Timestamp};
use kv::ids::NodeId;
use kv::lineage::{Handshake, Mismatch, Stamp};
use kv::rpc::RaftMessage;
use kv::store::StoreHandle;
use prost::Message;

use super::frame::{self, LinkError};
use super::proto::{Frame, Header, Hello, Opened};
use super::{ClusterId, Shared};
use crate::liveness::MAX_HANDSHAKE;
use crate::pki::{Peer, Serial};
use crate::real::PROTOCOL;

/// Size limit for a frame with several messages.
const MAX_FRAME_BYTES_SOFT: usize = 1 << 20;

impl Shared {
    /// The header of a message that is sent to `peer` now.
    pub(super) fn header(&self, peer: NodeId) -> Option<Header> {
        let clock = self.clock().now().raw();
        let ClockReading { steady_ms, jump_ms, lead_ms, course, lead_course } =
            self.clock().reading_for(peer);
        let version = PROTOCOL;
        let from = self.node_id.0;
        let Stamp { run, progress, .. } =
            self.slot.with_store(StoreHandle::stamp).unwrap_or_default();
        Some(Header {
            version,
            from,
            clock,
            steady_ms,
            jump_ms,
            lead_ms,
            course,
            lead_course,
            run,
            progress,
        })
    }

    /// The hello of a link to `to`.
    pub(super) fn hello(&self, to: NodeId) -> Option<Hello> {
        let lineage = self.slot.with_store(|store| store.handshake(to).encode_to_vec());
        Some(Hello {
            lineage: lineage.unwrap_or_default().into(),
            cluster_id: Bytes::copy_from_slice(&self.cluster_id.0.to_be_bytes()),
            to: to.0,
            max_offset_ms: self.max_offset_ms(),
            address: self.address.map(|address| address.to_string()).unwrap_or_default(),
        })
    }

    /// Applies a timeout to a handshake step, so an unidentified peer cannot hold a connection.
    pub(super) async fn handshake<T, E: Into<LinkError>>(
        &self,
        step: impl Future<Output = Result<T, E>>,
    ) -> Result<T, LinkError> {
        let late = || LinkError::Down("no answer to the handshake".into());
        self.clock().timeout(MAX_HANDSHAKE, step).await.ok_or_else(late)?.map_err(Into::into)
    }

    /// A frame with Raft messages.
    pub(super) fn raft_frame(&self, peer: NodeId, messages: Vec<RaftMessage>) -> Bytes {
        frame::encode(&Frame { header: self.header(peer), messages, ..Frame::default() })
    }

    /// Builds an empty keepalive frame that announces `pause`.
    pub(super) fn keepalive_frame(&self, peer: NodeId, pause: Duration) -> Bytes {
        let pause_ms = u32::try_from(pause.as_millis()).unwrap_or(u32::MAX);
        frame::encode(&Frame { header: self.header(peer), pause_ms, ..Frame::default() })
    }

    /// Checks that a connection's certificate may act as `node`. Passes if this node is insecure.
    pub(super) fn check_certificate(
        &self,
        certified: Option<&Peer>,
        node: NodeId,
    ) -> Result<(), LinkError> {
        if self.tls.is_none() {
            return Ok(());
        }
        let cluster_id = u64::try_from(self.cluster_id.0).expect("stores have 64-bit cluster IDs");
        let certified = certified.unwrap_or(&Peer::Anonymous);
        certified.check_node(cluster_id, node).map_err(LinkError::Refused)
    }

    /// Fails if a peer's certificate has been revoked.
    pub(super) fn check_not_revoked(&self, serial: Option<&Serial>) -> Result<(), LinkError> {
        match self.tls.as_ref().zip(serial) {
            Some((tls, serial)) if tls.revoked().has_certificate(serial) => {
                Err(LinkError::Refused(format!("the certificate {serial} has been revoked")))
            }
            _ => Ok(()),
        }
    }

    /// Validates the sender's identity and configuration, without checking its clock.
    pub(super) fn identify(
        &self,
        header: Option<Header>,
        hello: Option<Hello>,
    ) -> Result<(NodeId, Header, Hello), LinkError> {
        let refuse = |why: String| Err(LinkError::Refused(why));
        let (Some(header), Some(hello)) = (header, hello) else {
            return refuse("the first message has no hello".to_owned());
        };
        if header.version != PROTOCOL {
            return refuse(format!("protocol version {}, not {PROTOCOL}", header.version));
        }
        let own = self.cluster_id;
        if hello.cluster_id != own.0.to_be_bytes()[..] {
            return refuse(format!("not a member of cluster {own}"));
        }
        if header.from == 0 || hello.to != self.node_id.0 {
            return refuse(format!("sent to n{}, arrived at {}", hello.to, self.node_id));
        }
        if hello.max_offset_ms != self.max_offset_ms() {
            return refuse(format!(
                "maximum offset of {} ms, not {} ms",
                hello.max_offset_ms,
                self.max_offset_ms()
            ));
        }
        let from = NodeId(header.from);
        if from == self.node_id {
            return refuse(format!("another node claims to be {from}"));
        }
        Ok((from, header, hello))
    }

    /// Checks that neither the peer's store nor this node's is outdated.
    pub(super) fn check_store(&self, peer: NodeId, hello: &Hello) -> Result<(), LinkError> {
        let check = |store: &StoreHandle| {
            let handshake = Handshake::decode(&hello.lineage[..])
                .map_err(|why| LinkError::Refused(why.to_string()))?;
            store.admit_peer(peer, &handshake).map_err(|why| match why {
                Mismatch::Overtaken(_) => LinkError::Down(why.to_string()),
                _ => LinkError::Refused(why.to_string()),
            })
        };
        self.slot.with_store(check).unwrap_or(Ok(()))
    }

    /// Records the handshake's clock reading. Fails if the peer is too far ahead.
    pub(super) fn check_clock(&self, peer: NodeId, header: &Header) -> Result<(), LinkError> {
        match self.gate.admit(peer, Timestamp::from_raw(header.clock), reading(header)) {
            true => Ok(()),
            false => Err(LinkError::Refused("clock too far ahead".into())),
        }
    }

    /// Builds a handshake rejection. An identified peer also gets a clock reading, which may be its
    /// only way to learn that its clock is wrong.
    pub fn refusal(&self, peer: Option<NodeId>, why: &LinkError) -> Opened {
        let is_final = matches!(why, LinkError::Refused(_));
        let header = peer.and_then(|peer| self.header(peer));
        let hello = peer.and_then(|peer| self.hello(peer));
        let is_removed = peer.is_some_and(|peer| self.is_revoked(peer));
        Opened { header, hello, refusal: why.to_string(), is_final, is_removed }
    }

    /// Validates the handshake response of `peer`. Records its clock reading even on rejection.
    pub fn check_opened(&self, peer: NodeId, opened: Opened) -> Result<(), LinkError> {
        let Opened { header, hello, refusal, is_final, is_removed } = opened;
        let identified = self.identify(header, hello).and_then(|(from, header, hello)| {
            if from != peer {
                return Err(LinkError::Refused(format!("{from} answers for {peer}")));
            }
            self.is_removed.fetch_or(is_removed, Ordering::Relaxed);
            self.check_store(peer, &hello)?;
            self.check_clock(peer, &header)
        });
        match (refusal.is_empty(), is_final) {
            (true, _) => identified,
            (false, true) => Err(LinkError::Refused(refusal)),
            (false, false) => Err(LinkError::Down(refusal)),
        }
    }

    /// Validates a frame header. An error closes the link; false means that the clock check
    /// rejected the frame.
    pub(super) fn check_header(
        &self,
        peer: NodeId,
        header: Option<Header>,
    ) -> Result<bool, LinkError> {
        match header {
            Some(header) if header.version == PROTOCOL && header.from == peer.0 => {
                let observe =
                    |store: &StoreHandle| store.observe_peer(peer, header.run, header.progress);
                if self.slot.with_store(observe) == Some(false) {
                    return Err(LinkError::Down(format!("another process now runs as {peer}")));
                }
                Ok(self.gate.admit(peer, Timestamp::from_raw(header.clock), reading(&header)))
            }
            _ => {
                Err(LinkError::Refused("message header does not match the link's handshake".into()))
            }
        }
    }

    fn max_offset_ms(&self) -> u64 {
        u64::try_from(self.clock().max_offset().as_millis()).unwrap_or(u64::MAX)
    }
}

/// The reason for refusing a removed node.
pub(super) fn removed(node: NodeId) -> String {
    format!("{node} was decommissioned, and is not a node of this cluster any more")
}

/// Extracts the sender's clock reading, if present.
fn reading(header: &Header) -> Option<ClockReading> {
    let &Header { steady_ms, jump_ms, lead_ms, course, lead_course, .. } = header;
    let reading = ClockReading { steady_ms, jump_ms, lead_ms, course, lead_course };
    (steady_ms != 0).then_some(reading)
}

impl std::fmt::Display for ClusterId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// Divides messages into frames, in order: at most a mebibyte each, unless one message alone is
/// larger.
pub(super) fn divide(messages: Vec<RaftMessage>) -> Vec<Vec<RaftMessage>> {
    let mut frames = Vec::new();
    let mut frame = Vec::new();
    let mut bytes = 0;
    for message in messages {
        // Tag and length of a field.
        let message_bytes = message.encoded_len() + 8;
        if !frame.is_empty() && bytes + message_bytes > MAX_FRAME_BYTES_SOFT {
            frames.push(std::mem::take(&mut frame));
            bytes = 0;
        }
        bytes += message_bytes;
        frame.push(message);
    }
    if !frame.is_empty() {
        frames.push(frame);
    }
    frames
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_keep_the_order_and_the_bound() {
        let sizes = [10, MAX_FRAME_BYTES_SOFT, 600_000, 600_000, 7];
        let message =
            |size| RaftMessage { context: vec![7; size].into(), ..RaftMessage::default() };
        let frames = divide(sizes.map(message).into());
        assert_eq!(frames.iter().map(Vec::len).collect::<Vec<_>>(), [1, 1, 1, 2]);
        let back: Vec<usize> =
            frames.concat().iter().map(|message| message.context.len()).collect();
        assert_eq!(back, sizes);
    }
}
