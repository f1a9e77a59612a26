//! The gateway's handle of a session on a host.

use std::future::poll_fn;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use kv::env::{Env, RpcError};
use kv::ids::NodeId;
use kv::rpc::{ReportRequest, RequestBody, ResponseBody, RpcRequest};
use prost::Message;
use sql::session::Peer;
use sql::session::callback::Guarantor;

use super::messages::{Action, HEARTBEAT, Progress, Reply, Request, SERVICE};
use super::seal;

/// A host answers a signal far sooner, and the transport reports a dead one sooner.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Says when a Touch is due. One timer serves all exchanges, and is set about once a second.
struct Pulse {
    timer: BoxFuture<'static, ()>,
    /// When the gateway last asked for output, or sent a Touch.
    last: Duration,
}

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
    pulse: Mutex<Pulse>,
}

impl Mirror {
    pub(crate) fn new(env: &Env, host: NodeId) -> Mirror {
        let session = env.rng.next_u64();
        let used = env.clock.monotonic();
        let peer = Peer::default();
        let farewell = Action::Close;
        let key = seal::new_key(&*env.rng);
        let env = env.clone();
        let guarantor = Guarantor::default();
        let pulse = Mutex::new(Pulse { timer: env.clock.sleep(HEARTBEAT), last: used });
        Mirror { env, host, session, key, exchanges: 0, peer, guarantor, used, farewell, pulse }
    }

    fn pulse(&self) -> MutexGuard<'_, Pulse> {
        self.pulse.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a request once. A host without the session fails it as [`RpcError::NotSent`]. Only
    /// [`Mirror::touch`] finds out that a host has stalled.
    pub(crate) fn call(
        &self,
        action: Action,
        mut request: Request,
    ) -> impl Future<Output = Result<Reply, RpcError>> + use<> {
        if matches!(action, Action::Exchange | Action::Continue | Action::Touch) {
            self.pulse().last = self.env.clock.monotonic();
        }
        request.session = self.session;
        request.exchange = self.exchanges;
        request.action = action.into();
        request.renewal = request.renewal.or_else(|| self.guarantor.renewal());
        let request =
            ReportRequest { name: SERVICE.into(), argument: request.encode_to_vec().into() };
        let request = RpcRequest { body: Some(RequestBody::Report(request)) };
        let call = self.env.transport.call(self.host, request);
        async move {
            let Some(ResponseBody::Payload(reply)) = call.await?.body else {
                return Err(RpcError::Unknown);
            };
            let reply = Reply::decode(reply).map_err(|_| RpcError::Unknown)?;
            match reply.progress() {
                Progress::Absent => Err(RpcError::NotSent),
                Progress::Abandoned => Err(RpcError::Unknown),
                _ => Ok(reply),
            }
        }
    }

    /// Waits until the gateway has been silent for a [`HEARTBEAT`], and then sends a Touch. Cancel-safe.
    pub(crate) async fn touch(&self) -> Result<Reply, RpcError> {
        let clock = &self.env.clock;
        poll_fn(|context| {
            let mut pulse = self.pulse();
            loop {
                ready!(pulse.timer.as_mut().poll(context));
                let left = (pulse.last + HEARTBEAT).saturating_sub(clock.monotonic());
                pulse.timer = clock.sleep(if left.is_zero() { HEARTBEAT } else { left });
                if left.is_zero() {
                    return Poll::Ready(());
                }
            }
        })
        .await;
        self.signal(Action::Touch).await
    }

    /// Sends a request in the background. A host that misses it notices the silence.
    pub(crate) fn tell(&self, action: Action) {
        let told = self.signal(action);
        self.env.tasks.spawn("leave-host", Box::pin(async { drop(told.await) }));
    }

    /// Sends a request that carries nothing else.
    pub(crate) fn signal(&self, action: Action) -> BoxFuture<'static, Result<Reply, RpcError>> {
        let call = self.call(action, Request::default());
        let clock = self.env.clock.clone();
        Box::pin(async move { clock.timeout(TIMEOUT, call).await.ok_or(RpcError::Unknown)? })
    }
}

impl Drop for Mirror {
    fn drop(&mut self) {
        self.tell(self.farewell);
    }
}
