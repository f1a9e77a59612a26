//! The gateway's requests to a host, and what it does while it waits for their replies.

use std::convert::Infallible;
use std::time::Duration;

use kv::clock::Clock;
use kv::env::RpcError;
use sql::session::callback::{Answer, Callback};
use tokio::io::{AsyncRead, AsyncWrite};

use super::Connection;
use super::route::sql_of;
use crate::pg::cancel::Signals;
use crate::pg::forwarding::messages::{Action, Reply, Request};
use crate::pg::forwarding::mirror::Mirror;
use crate::pg::session::PgSession;
use crate::pg::wire::Reader;

/// A cancel request may arrive before its statement, so it is repeated at this interval.
const CANCEL_PERIOD: Duration = Duration::from_millis(100);

fn absurd<T>(never: Infallible) -> T {
    match never {}
}

/// Awaits `replied`, and meanwhile watches the host, and passes on cancel requests and the client's
/// disconnection.
async fn attend<T: AsyncRead + AsyncWrite + Unpin + Send>(
    (signals, reader, clock): (&Signals, &mut Reader<T>, &Clock),
    mirror: &Mirror,
    replied: impl Future<Output = Result<Reply, RpcError>>,
) -> Result<Reply, RpcError> {
    let pass_on = async {
        signals.cancel.wait().await;
        loop {
            let action = if signals.end.is_raised() { Action::Terminate } else { Action::Cancel };
            drop(mirror.signal(action).await);
            clock.sleep(CANCEL_PERIOD).await;
        }
    };
    let gone = async {
        reader.hung_up().await;
        loop {
            mirror.tell(Action::HangUp);
            clock.sleep(CANCEL_PERIOD).await;
        }
    };
    tokio::select! {
        biased;
        reply = replied => reply,
        // The host may have received the request, even if it has not received the Touch.
        () = async { while mirror.touch().await.is_ok() {} } => Err(RpcError::Unknown),
        never = pass_on => absurd(never),
        never = gone => absurd(never),
    }
}

impl<T, S> Connection<T, S>
where
    T: AsyncRead + AsyncWrite + Unpin + Send,
    S: PgSession,
{
    /// Sends a request, and returns its reply.
    pub(super) async fn call_host(
        &mut self,
        mirror: &Mirror,
        (action, request): (Action, Request),
    ) -> Result<Reply, RpcError> {
        let client = (&self.registration.signals, &mut self.wire.reader, &self.clock);
        attend(client, mirror, mirror.call(action, request)).await
    }

    /// Answers a callback, and returns the host's next news. If that comes first, the host no longer
    /// waits, and the work is dropped.
    pub(super) async fn call_back(
        &mut self,
        mirror: &mut Mirror,
        number: u64,
        callback: Callback,
    ) -> Result<Reply, RpcError> {
        let session = sql_of(&mut self.session);
        mirror.guarantor = session.guarantor(Some(&callback));
        let replied = {
            let mirror = &*mirror;
            let answer = async {
                let answer = Answer::new(number, session.serve_callback(callback).await);
                let answer = Some(Box::new(answer));
                let renewal = session.guarantor(None).renewal();
                mirror.call(Action::Answer, Request { answer, renewal, ..Request::default() }).await
            };
            let news = async {
                loop {
                    let reply = mirror.call(Action::Continue, Request::default()).await?;
                    if reply.callback.as_ref().is_none_or(|it| it.number != number) {
                        return Ok(reply);
                    }
                }
            };
            let both = async {
                tokio::select! {
                    biased;
                    reply = news => reply,
                    // FORWARDING-1. The request was not the exchange's first, so that has run.
                    Err(_) = answer => Err(RpcError::Unknown),
                }
            };
            let client = (&self.registration.signals, &mut self.wire.reader, &self.clock);
            attend(client, mirror, both).await
        };
        mirror.guarantor = sql_of(&mut self.session).guarantor(None);
        replied
    }

    /// Flushes the output. The host must not take a slow client for a dead gateway.
    pub(super) async fn flush_away(&mut self, mirror: &Mirror) {
        let touch = async {
            loop {
                drop(mirror.touch().await);
            }
        };
        tokio::select! {
            biased;
            () = self.flush() => {}
            never = touch => absurd(never),
        }
    }
}
