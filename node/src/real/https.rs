//! TLS on the HTTP port.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::serve::Listener;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::guard::{Guarded, GuardedListener};
use super::pki::NodeTls;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

type Accepted = (TlsStream<Guarded>, SocketAddr);

/// Runs handshakes concurrently, so that a slow client does not delay health checks. The inner
/// listener bounds their number.
pub(super) struct HttpsListener {
    inner: GuardedListener,
    tls: Arc<NodeTls>,
    handshakes: FuturesUnordered<BoxFuture<'static, io::Result<Accepted>>>,
}

impl HttpsListener {
    pub(super) fn new(inner: GuardedListener, tls: Arc<NodeTls>) -> Self {
        HttpsListener { inner, tls, handshakes: FuturesUnordered::new() }
    }
}

impl Listener for HttpsListener {
    type Io = TlsStream<Guarded>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> Accepted {
        loop {
            tokio::select! {
                biased;
                Some(result) = self.handshakes.next() => match result {
                    Ok(accepted) => return accepted,
                    Err(error) => tracing::debug!(%error, "HTTPS handshake failed"),
                },
                (io, client) = self.inner.accept() => {
                    let handshake = TlsAcceptor::from(self.tls.http()).accept(io);
                    let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake);
                    self.handshakes.push(Box::pin(async move { Ok((handshake.await??, client)) }));
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }
}
