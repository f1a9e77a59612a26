//! TLS on the HTTP port.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::serve::Listener;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::pki::NodeTls;
use crate::real::guard::{Guarded, GuardedListener};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Not a redirect, which a health check would take for success.
const USE_HTTPS: &str = "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\n\
    Connection: close\r\n\r\nThis port requires TLS. Use https:// instead of http://.\n";
/// Bytes that are read of a plaintext request.
const MAX_REQUEST_BYTES: u64 = 64 << 10;

type Accepted = (TlsStream<Guarded>, SocketAddr);

/// Runs handshakes concurrently, so that a slow client does not delay health checks. The inner
/// listener bounds their number.
pub(crate) struct HttpsListener {
    inner: GuardedListener,
    tls: Arc<NodeTls>,
    handshakes: FuturesUnordered<BoxFuture<'static, io::Result<Accepted>>>,
}

impl HttpsListener {
    pub(crate) fn new(inner: GuardedListener, tls: Arc<NodeTls>) -> Self {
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
                    let handshake = handshake(TlsAcceptor::from(self.tls.http()), io);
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

/// Runs the TLS handshake, or tells a plaintext client to use TLS.
async fn handshake(acceptor: TlsAcceptor, mut io: Guarded) -> io::Result<TlsStream<Guarded>> {
    // An HTTP method starts with a capital letter, and no TLS record does.
    if !io.peek_byte().await?.is_ascii_uppercase() {
        return acceptor.accept(io).await;
    }
    io.write_all(USE_HTTPS.as_bytes()).await?;
    io.shutdown().await?;
    // Closing with unread input would reset the connection before the client has read the answer.
    tokio::io::copy(&mut io.take(MAX_REQUEST_BYTES), &mut tokio::io::sink()).await?;
    Err(io::Error::other("the client sent plaintext"))
}
