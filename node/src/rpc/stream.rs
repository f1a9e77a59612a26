//! Outgoing byte streams, with or without TLS.

use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::Uri;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::codegen::{BoxFuture, Service};
use tonic::transport::{Channel, Endpoint};

use super::address::Address;
use crate::liveness::MAX_HANDSHAKE;
use crate::pki::{Connector, Peer, Serial};

/// A TCP or TLS stream.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// What a node's certificate says.
pub struct Certified {
    pub(crate) peer: Peer,
    pub(crate) serial: Option<Serial>,
}

/// Connects to a node, with a timeout on each step. With TLS, also returns the node's identity.
pub async fn connect(
    address: Address,
    tls: Option<&Connector>,
) -> io::Result<(Box<dyn Stream>, Option<Certified>)> {
    let io = address.connect().await?;
    let Some(tls) = tls else { return Ok((Box::new(io), None)) };
    let host = address.host();
    let handshake = Box::pin(tls.connect(&host, io));
    let (io, peer) = tokio::time::timeout(MAX_HANDSHAKE, handshake).await??;
    let serial = Serial::of(io.get_ref().1.peer_certificates());
    Ok((Box::new(io), Some(Certified { peer, serial })))
}

/// Opens a channel for unary calls, each limited to `timeout`.
pub async fn channel(
    address: Address,
    timeout: Duration,
    tls: Option<&Connector>,
) -> Result<Channel, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?.timeout(timeout);
    endpoint.connect_with_connector(Target { address, tls: tls.cloned() }).await
}

/// Makes a channel's connections.
#[derive(Clone)]
struct Target {
    address: Address,
    tls: Option<Connector>,
}

impl Service<Uri> for Target {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = io::Error;
    type Future = BoxFuture<Self::Response, io::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let Target { address, tls } = self.clone();
        Box::pin(async move { Ok(TokioIo::new(connect(address, tls.as_ref()).await?.0)) })
    }
}
