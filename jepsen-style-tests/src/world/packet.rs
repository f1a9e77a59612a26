//! In-flight messages and their trace format.

use kv::clock::{ClockReading, Timestamp};
use kv::env::RpcError;
use kv::ids::NodeId;
use kv::lineage::Stamp;
use kv::rpc::{MAX_MESSAGE_BYTES, RaftMessage, RequestBody, RpcRequest, RpcResponse};
use prost::Message;
use txn::api::BatchRequest;

/// The result of a call.
pub(super) type CallResult = Result<RpcResponse, RpcError>;

#[derive(Clone)]
pub(super) struct Packet {
    /// Number of the message in the trace.
    pub(super) number: u64,
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    /// The receiver's incarnation at send time.
    pub(super) life: u64,
    /// The sender's clock.
    pub(super) ts: Timestamp,
    pub(super) reading: ClockReading,
    /// The stamp of the sender's store.
    pub(super) stamp: Stamp,
    pub(super) body: Body,
}

#[derive(Clone)]
pub(super) enum Body {
    Raft(RaftMessage),
    Request {
        call: u64,
        request: RpcRequest,
    },
    Answer {
        call: u64,
        result: CallResult,
    },
    /// A keepalive for a call being served, or for the link if `call` is zero.
    Alive {
        call: u64,
    },
    /// A keepalive for the link that announces a pause (LIVENESS-1).
    Pause,
    /// A connection attempt, accepted with `Alive { call: 0 }`.
    Dial,
    /// Rejects a dial or Raft message because of the sender's clock. Carries only a clock reading.
    Refused,
}

impl Packet {
    /// Returns whether the body exceeds [`MAX_MESSAGE_BYTES`].
    pub(super) fn is_too_large(&self) -> bool {
        self.bytes() > MAX_MESSAGE_BYTES
    }

    /// Returns the size of the encoded body.
    pub(super) fn bytes(&self) -> usize {
        match &self.body {
            Body::Raft(message) => message.encoded_len(),
            Body::Request { request, .. } => request.encoded_len(),
            Body::Answer { result: Ok(response), .. } => response.encoded_len(),
            Body::Answer { result: Err(_), .. }
            | Body::Alive { .. }
            | Body::Pause
            | Body::Dial
            | Body::Refused => 0,
        }
    }

    /// Formats the message's trace line.
    pub(super) fn line(&self, event: &str) -> String {
        let Packet { number, from, to, ts, .. } = self;
        let body = match &self.body {
            Body::Raft(m) => {
                let entries = m.entries.len();
                let digest = digest(m);
                format!(
                    "raft r{} kind {} term {} index {} entries {entries} {digest}",
                    m.range_id, m.kind, m.term, m.index
                )
            }
            Body::Request { call, request } => {
                format!(
                    "request {call} {}{}",
                    digest(request),
                    summary(request).unwrap_or_default()
                )
            }
            Body::Answer { call, result: Ok(response) } => {
                format!("answer {call} {}", digest(response))
            }
            Body::Answer { call, result: Err(error) } => format!("answer {call} {error:?}"),
            Body::Alive { call } => format!("alive {call}"),
            Body::Pause => "pause".to_owned(),
            Body::Dial => "dial".to_owned(),
            Body::Refused => "refused".to_owned(),
        };
        format!("{event} #{number} {from}>{to} @{ts} {body}")
    }
}

/// Summarizes a batch's range, first request and transaction, to diagnose waits in a trace.
fn summary(request: &RpcRequest) -> Option<String> {
    let request = match request.body.as_ref()? {
        RequestBody::Range(request) => request,
        RequestBody::Report(report) => return Some(format!(" {}", report.name)),
        _ => return None,
    };
    let batch = BatchRequest::decode(request.payload.clone()).ok()?;
    let (first, count) = (batch.requests.first()?.kind.as_ref()?.name(), batch.requests.len());
    let id = batch.txn.iter().flat_map(|txn| txn.id.iter().take(4));
    let by: String = id.map(|byte| format!("{byte:02x}")).collect();
    Some(format!(" r{} {first} of {count} {by}", request.range_id).trim_end().to_owned())
}

/// Enough of the content to notice any difference: FNV-1a of the encoded message.
fn digest(message: &impl Message) -> String {
    let hash = message.encode_to_vec().iter().fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    format!("{}B:{hash:016x}", message.encoded_len())
}
