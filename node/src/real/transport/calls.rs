//! The call link: multiplexes requests to one peer and matches responses by ID.
//!
//! Responses without an entry in the pending table are ignored. A call removes its entry when its
//! future completes or is dropped, so the number of callers bounds the table.
//!
//! A silent peer closes the link ([`crate::liveness`]) and fails all calls. Without an open link,
//! calls fail immediately instead of waiting for a dial.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kv::env::RpcError;
use kv::ids::NodeId;
use kv::rpc::{MAX_MESSAGE_BYTES, RpcRequest, RpcResponse};
use prost::Message;
use tokio::sync::oneshot;

use super::dialer::LinkHandler;
use super::proto::{Call, Frame, Outcome, Reply};
use super::writer::FrameWriter;
use super::{Shared, frame};

/// Maximum in-flight calls per link.
pub(super) const MAX_CALLS: usize = 4_096;
/// Limit on queued request bytes. A single request may exceed it.
const MAX_REQUEST_BYTES: usize = 64 << 20;

/// The callers' end of the link.
#[derive(Clone, Default)]
pub(super) struct CallLink(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    /// None while there is no connection: then calls fail at once.
    frame_writer: Option<Arc<FrameWriter>>,
    next_id: u64,
    pending: BTreeMap<u64, Pending>,
}

struct Pending {
    /// The frame number, used to decide whether the request may have been sent.
    frame: u64,
    answer: oneshot::Sender<Result<RpcResponse, RpcError>>,
}

type Answer = oneshot::Receiver<Result<RpcResponse, RpcError>>;

impl CallLink {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a request immediately, before the returned future is polled.
    pub(super) fn call(
        &self,
        shared: &Shared,
        peer: NodeId,
        request: RpcRequest,
    ) -> impl Future<Output = Result<RpcResponse, RpcError>> + Send + use<> {
        let begun = self.begin(shared, peer, request);
        async move {
            let (pending, answer) = begun?;
            let answer = answer.await;
            drop(pending);
            // The sender is dropped only if the link task, and thus the node, has stopped.
            answer.unwrap_or(Err(RpcError::Unknown))
        }
    }

    fn begin(
        &self,
        shared: &Shared,
        peer: NodeId,
        request: RpcRequest,
    ) -> Result<(PendingCall, Answer), RpcError> {
        let bytes = request.encoded_len();
        if bytes > MAX_MESSAGE_BYTES {
            tracing::error!(bytes, "request too large");
            return Err(RpcError::NotSent);
        }
        let (id, frame_writer) = {
            let mut table = self.table();
            table.next_id += 1;
            (table.next_id, table.frame_writer.clone().ok_or(RpcError::NotSent)?)
        };
        let may_wait = !request.is_urgent();
        let calls = vec![Call { id, request: Some(request) }];
        let frame =
            frame::encode(&Frame { header: shared.header(peer), calls, ..Frame::default() });
        let (sender, answer) = oneshot::channel();
        let mut table = self.table();
        if table.pending.len() >= MAX_CALLS {
            return Err(RpcError::NotSent);
        }
        // Queue under the lock: a closing link first rejects frames and then drains the table.
        let frame = frame_writer.queue(frame).map_err(|_| RpcError::NotSent)?;
        table.pending.insert(id, Pending { frame, answer: sender });
        let others = table.pending.len() - 1;
        drop(table);
        frame_writer.write_among(if may_wait { others } else { 0 });
        Ok((PendingCall { link: self.clone(), id }, answer))
    }
}

/// Removes a call from the pending table on drop.
struct PendingCall {
    link: CallLink,
    id: u64,
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        self.link.table().pending.remove(&self.id);
    }
}

impl LinkHandler for CallLink {
    fn bytes_max(&self) -> usize {
        MAX_REQUEST_BYTES
    }

    fn opened(&self, frame_writer: Arc<FrameWriter>) {
        self.table().frame_writer = Some(frame_writer);
    }

    /// Delivers responses. Those that fail the clock check become `Unknown`.
    fn on_frame(&self, frame: Frame, admitted: bool) {
        for Reply { id, outcome, response } in frame.replies {
            let Some(pending) = self.table().pending.remove(&id) else { continue };
            let result = match Outcome::try_from(outcome) {
                Ok(Outcome::Answered) if admitted => response.ok_or(RpcError::Unknown),
                Ok(Outcome::Refused) if admitted => Err(RpcError::NotSent),
                _ => Err(RpcError::Unknown),
            };
            // The caller may be gone.
            let _ = pending.answer.send(result);
        }
    }

    fn awaits_answer(&self) -> bool {
        !self.table().pending.is_empty()
    }

    /// Ends every pending call.
    fn closed(&self, unsent: u64) {
        let pending = {
            let mut table = self.table();
            table.frame_writer = None;
            std::mem::take(&mut table.pending)
        };
        for call in pending.into_values() {
            let error = if call.frame < unsent { RpcError::Unknown } else { RpcError::NotSent };
            // The caller may be gone.
            let _ = call.answer.send(Err(error));
        }
    }
}
