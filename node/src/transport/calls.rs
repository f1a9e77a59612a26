//! The call link: multiplexes requests to one peer and matches responses by ID.
//!
//! Responses without an entry in the pending table are ignored. A call removes its entry when its
//! future completes or is dropped, so the number of callers bounds the table.
//!
//! The small calls that a task makes before it waits, as to several ranges, share one frame.
//!
//! A silent peer closes the link ([`crate::liveness`]) and fails all calls. Without an open link,
//! calls fail immediately instead of waiting for a dial.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kv::env::RpcError;
use kv::ids::NodeId;
use kv::rpc::{MAX_MESSAGE_BYTES, RequestBody, RpcRequest, RpcResponse};
use prost::Message;
use tokio::sync::oneshot;

use super::dialer::LinkHandler;
use super::proto::{Call, Frame, Outcome, Reply};
use super::writer::FrameWriter;
use super::{Shared, frame};
use crate::scope::after_poll;

/// Maximum in-flight calls per link.
pub(super) const MAX_CALLS: usize = 4_096;
/// Limit on queued request bytes. A single request may exceed it.
const MAX_REQUEST_BYTES: usize = 64 << 20;
/// The most calls in one frame, and the largest request that shares one.
const MAX_GATHERED: usize = 16;
const MAX_GATHERED_BYTES: usize = 8 << 10;

/// The callers' end of the link.
#[derive(Clone, Default)]
pub(super) struct CallLink(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    /// None while there is no connection: then calls fail at once.
    frame_writer: Option<Arc<FrameWriter>>,
    next_id: u64,
    pending: BTreeMap<u64, Pending>,
    /// The calls of the next shared frame.
    gathered: Vec<Call>,
}

struct Pending {
    /// The frame number, used to decide whether the request may have been sent.
    frame: Option<u64>,
    answer: oneshot::Sender<Result<RpcResponse, RpcError>>,
}

type Answer = oneshot::Receiver<Result<RpcResponse, RpcError>>;

impl CallLink {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a request by the end of the caller's poll, even if the returned future is not polled.
    pub(super) fn call(
        &self,
        shared: &Arc<Shared>,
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
        shared: &Arc<Shared>,
        peer: NodeId,
        request: RpcRequest,
    ) -> Result<(PendingCall, Answer), RpcError> {
        let bytes = request.encoded_len();
        if bytes > MAX_MESSAGE_BYTES {
            tracing::error!(bytes, "request too large");
            return Err(RpcError::NotSent);
        }
        let (sender, answer) = oneshot::channel();
        let mut table = self.table();
        if table.frame_writer.is_none() || table.pending.len() >= MAX_CALLS {
            return Err(RpcError::NotSent);
        }
        table.next_id += 1;
        let id = table.next_id;
        let is_urgent = request.is_urgent();
        table.pending.insert(id, Pending { frame: None, answer: sender });
        // The receiver runs a frame's requests in one task, which a hosted statement could block.
        let is_alone = is_urgent || matches!(request.body, Some(RequestBody::Report(_)));
        let call = Call { id, request: Some(request) };
        if is_alone || bytes > MAX_GATHERED_BYTES || table.gathered.len() >= MAX_GATHERED {
            self.send(table, shared, peer, vec![call], is_urgent);
        } else {
            table.gathered.push(call);
            drop(table);
            // Every caller does this, so that none waits for the poll of another thread.
            let link = self.clone();
            let shared = shared.clone();
            after_poll::run(move || {
                let mut table = link.table();
                let calls = std::mem::take(&mut table.gathered);
                if !calls.is_empty() {
                    link.send(table, &shared, peer, calls, false);
                }
            });
        }
        Ok((PendingCall { link: self.clone(), id }, answer))
    }

    /// Sends calls in one frame, on the connection under which `table` has listed them. A later one
    /// must not carry them, because they have then failed as unsent (TRANSPORT-2).
    fn send(
        &self,
        table: MutexGuard<'_, Table>,
        shared: &Shared,
        peer: NodeId,
        calls: Vec<Call>,
        is_urgent: bool,
    ) {
        let Some(frame_writer) = table.frame_writer.clone() else { return };
        drop(table);
        let message = Frame { header: shared.header(peer), calls, ..Frame::default() };
        let encoded = frame::encode(&message);
        // Queue under the lock: a closing link first rejects frames and then drains the table.
        let mut table = self.table();
        let Ok(number) = frame_writer.queue(encoded) else {
            for pending in message.calls.iter().filter_map(|call| table.pending.remove(&call.id)) {
                // The caller may be gone.
                let _ = pending.answer.send(Err(RpcError::NotSent));
            }
            return;
        };
        for call in &message.calls {
            table.pending.entry(call.id).and_modify(|pending| pending.frame = Some(number));
        }
        let others = table.pending.len().saturating_sub(message.calls.len());
        drop(table);
        frame_writer.write_among(if is_urgent { 0 } else { others });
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
            table.gathered.clear();
            std::mem::take(&mut table.pending)
        };
        for call in pending.into_values() {
            let was_sent = call.frame.is_some_and(|frame| frame < unsent);
            let error = if was_sent { RpcError::Unknown } else { RpcError::NotSent };
            // The caller may be gone.
            let _ = call.answer.send(Err(error));
        }
    }
}
