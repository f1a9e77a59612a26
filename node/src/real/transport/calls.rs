//! The call link: requests to one peer, many at once on one connection, matched to their answers by id.
//!
//! The table of pending calls is the truth: a call that is not in it is of no interest to anyone. Each call
//! removes itself when its future ends, so that the table is bounded by the callers.
//!
//! A peer that falls silent ends the link ([`crate::liveness`]), and with it every call; while none is open, calls fail
//! at once, so that a dead dial keeps nobody waiting.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kv::env::RpcError;
use kv::ids::NodeId;
use kv::rpc::{MAX_MESSAGE_BYTES, RpcRequest, RpcResponse};
use prost::Message;
use tokio::sync::oneshot;

use super::dialer::User;
use super::outlet::Outlet;
use super::wire::proto::{Call, Frame, Outcome, Reply};
use super::{Shared, frame};

/// Calls to one peer that may wait for their answers.
pub(super) const CALLS_MAX: usize = 4_096;
/// Bytes of requests that may wait for the peer to take them, or a single one.
const REQUEST_BYTES_MAX: usize = 64 << 20;

/// The callers' end of the link.
#[derive(Clone, Default)]
pub(super) struct CallLink(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    /// None while there is no connection: then calls fail at once.
    outlet: Option<Arc<Outlet>>,
    next_id: u64,
    pending: BTreeMap<u64, Pending>,
}

struct Pending {
    /// The number of its frame: by that it is known whether it was sent.
    frame: u64,
    answer: oneshot::Sender<Result<RpcResponse, RpcError>>,
}

type Answer = oneshot::Receiver<Result<RpcResponse, RpcError>>;

impl CallLink {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a request, from now on.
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
            // Without an answer the link's task is gone: so is the node.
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
        let (id, outlet) = {
            let mut table = self.table();
            table.next_id += 1;
            (table.next_id, table.outlet.clone().ok_or(RpcError::NotSent)?)
        };
        let calls = vec![Call { id, request: Some(request) }];
        let frame =
            frame::encode(&Frame { header: shared.header(peer), calls, ..Frame::default() });
        let (sender, answer) = oneshot::channel();
        let mut table = self.table();
        if table.pending.len() >= CALLS_MAX {
            return Err(RpcError::NotSent);
        }
        // Under the lock: a link that ends refuses frames first, and looks into the table then.
        let frame = outlet.queue(frame).map_err(|_| RpcError::NotSent)?;
        table.pending.insert(id, Pending { frame, answer: sender });
        drop(table);
        outlet.write();
        Ok((PendingCall { link: self.clone(), id }, answer))
    }
}

/// A call's place in the table, given back when the call ends.
struct PendingCall {
    link: CallLink,
    id: u64,
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        self.link.table().pending.remove(&self.id);
    }
}

impl User for CallLink {
    fn bytes_max(&self) -> usize {
        REQUEST_BYTES_MAX
    }

    fn opened(&self, outlet: Arc<Outlet>) {
        self.table().outlet = Some(outlet);
    }

    /// Gives answers to their callers. What a node with a broken clock says is not believed.
    fn heard(&self, frame: Frame, admitted: bool) {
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

    /// Ends every pending call.
    fn closed(&self, unsent: u64) {
        let pending = {
            let mut table = self.table();
            table.outlet = None;
            std::mem::take(&mut table.pending)
        };
        for call in pending.into_values() {
            let error = if call.frame < unsent { RpcError::Unknown } else { RpcError::NotSent };
            // The caller may be gone.
            let _ = call.answer.send(Err(error));
        }
    }
}
