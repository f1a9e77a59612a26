//! The gateway's handle of a session on a host.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use kv::env::{Env, RpcError};
use kv::ids::NodeId;
use kv::rpc::{ReportRequest, RequestBody, ResponseBody, RpcRequest};
use prost::Message;
use sql::session::Peer;
use sql::session::callback::Guarantor;

use super::messages::{Action, Progress, Reply, Request, SERVICE};
use super::seal;

/// A host answers far sooner, and the transport reports a dead one sooner.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A session on a host, which is closed when this is dropped.
pub(crate) struct Mirror {
    env: Env,
    pub host: NodeId,
    session: u64,
    /// See `seal`.
    pub key: Bytes,
    /// The number of exchanges so far. The first opens the session.
    pub exchanges: u64,
    /// The state that the hosted session has.
    pub peer: Peer,
    /// Each request renews the guarantees of this state (CALLBACK-2).
    pub guarantor: Guarantor,
    /// When it last ran a transaction.
    pub used: Duration,
    /// What the host hears when this is dropped.
    pub farewell: Action,
}

impl Mirror {
    pub(crate) fn new(env: &Env, host: NodeId) -> Mirror {
        let (session, used) = (env.rng.next_u64(), env.clock.monotonic());
        let (peer, farewell) = (Peer::default(), Action::Close);
        let key = seal::new_key(&*env.rng);
        let (env, guarantor) = (env.clone(), Guarantor::default());
        Mirror { env, host, session, key, exchanges: 0, peer, guarantor, used, farewell }
    }

    /// Sends a request once. A host without the session fails it as [`RpcError::NotSent`].
    pub(crate) fn call(
        &self,
        action: Action,
        mut request: Request,
    ) -> BoxFuture<'static, Result<Reply, RpcError>> {
        (request.session, request.exchange) = (self.session, self.exchanges);
        request.action = action.into();
        request.renewal = request.renewal.or_else(|| self.guarantor.renewal());
        let request =
            ReportRequest { name: SERVICE.into(), argument: request.encode_to_vec().into() };
        let request = RpcRequest { body: Some(RequestBody::Report(request)) };
        let (call, clock) = (self.env.transport.call(self.host, request), self.env.clock.clone());
        Box::pin(async move {
            let response = clock.timeout(TIMEOUT, call).await.ok_or(RpcError::Unknown)??;
            let Some(ResponseBody::Payload(reply)) = response.body else {
                return Err(RpcError::Unknown);
            };
            let reply = Reply::decode(reply).map_err(|_| RpcError::Unknown)?;
            match reply.progress() {
                Progress::Absent => Err(RpcError::NotSent),
                Progress::Abandoned => Err(RpcError::Unknown),
                _ => Ok(reply),
            }
        })
    }

    /// Sends a request in the background. A host that misses it notices the silence.
    pub(crate) fn tell(&self, action: Action) {
        let told = self.signal(action);
        self.env.tasks.spawn("leave-host", Box::pin(async { drop(told.await) }));
    }

    /// Sends a request that carries nothing else.
    pub(crate) fn signal(&self, action: Action) -> BoxFuture<'static, Result<Reply, RpcError>> {
        self.call(action, Request::default())
    }
}

impl Drop for Mirror {
    fn drop(&mut self) {
        self.tell(self.farewell);
    }
}
