//! Either end of an HTTP/2 connection.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll};

use futures::FutureExt;
use hyper::body::Incoming;
use hyper::client::conn::http2::{self as client, SendRequest};
use hyper::rt::Executor;
use hyper::server::conn::http2 as server;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service};

use super::socket::{Admission, Socket};
use super::stream::Stream;
use crate::liveness::MAX_HANDSHAKE;
use crate::pki::{NodeTls, Peer, Serial};
use crate::scope::driver::Driver;

/// The flow-control window. It allows 160 MiB/s at a round-trip time of 100 ms.
const WINDOW_BYTES: u32 = 16 << 20;
/// The largest HTTP/2 frame. It holds a whole batch of tonic's encoder.
const HTTP2_FRAME_BYTES: u32 = 128 << 10;

/// The client of an accepted connection. Every request has it in its extensions.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) address: SocketAddr,
    /// The identity that TLS established. `None` if this node is insecure.
    pub(crate) peer: Option<Peer>,
    /// The serial number of the certificate that proved it.
    pub(crate) serial: Option<Serial>,
}

/// A connection, closed on drop. It makes progress only while a task runs its [`Driver`].
#[derive(Default)]
pub(crate) struct Connection {
    driver: Driver,
    admission: Admission,
}

impl Connection {
    /// Starts HTTP/2 as a client. Unlike tonic's channel, the client never reconnects.
    pub(crate) async fn client(io: Box<dyn Stream>) -> io::Result<(Connection, Client)> {
        let connection = Connection::default();
        let mut builder = client::Builder::new(connection.driver());
        builder
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .max_frame_size(HTTP2_FRAME_BYTES);
        let handshake = builder.handshake(TokioIo::new(io)).boxed();
        let (requests, task) = handshake.await.map_err(io::Error::other)?;
        connection.driver.execute(task.map(log_end));
        Ok((connection, Client(requests)))
    }

    /// Completes the TLS handshake of an accepted socket, then serves one request at a time.
    pub(crate) async fn serve(
        &self,
        io: TcpStream,
        tls: Option<&NodeTls>,
        route: impl Fn(Request<Incoming>) -> BoxFuture<Response<Body>, Infallible> + Send + 'static,
    ) -> io::Result<Caller> {
        let mut caller = Caller { address: io.peer_addr()?, peer: None, serial: None };
        let io = Socket::new(io, self.admission.clone());
        let io: Box<dyn Stream> = match tls {
            None => Box::new(io),
            Some(tls) => {
                let handshake = Box::pin(tls.accept(io));
                let (io, peer) = tokio::time::timeout(MAX_HANDSHAKE, handshake).await??;
                // A token's holder signs its own certificate.
                caller.serial = Serial::of(io.get_ref().1.peer_certificates())
                    .filter(|_| !matches!(peer, Peer::Token(_)));
                caller.peer = Some(peer);
                Box::new(io)
            }
        };
        let extension = caller.clone();
        let route = move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(extension.clone());
            route(request)
        };
        let task = server::Builder::new(self.driver())
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .max_frame_size(HTTP2_FRAME_BYTES)
            .max_concurrent_streams(1)
            .serve_connection(TokioIo::new(io), hyper::service::service_fn(route));
        self.driver.execute(task.map(log_end));
        Ok(caller)
    }

    pub(crate) fn driver(&self) -> Driver {
        self.driver.clone()
    }

    /// Runs the driver until `step` completes. Fails if the connection closes first.
    pub(crate) async fn during<T>(&self, step: impl Future<Output = T>) -> io::Result<T> {
        let mut step = std::pin::pin!(step);
        tokio::select! {
            biased;
            output = &mut step => Ok(output),
            // The connection's last input may have completed the step.
            () = self.driver().run() => {
                step.now_or_never().ok_or_else(|| io::Error::other("closed by the peer"))
            }
        }
    }

    /// Lifts the input limit of an accepted socket and moves it to the caller's runtime.
    pub(crate) fn admit(&self) {
        self.admission.get_or_init(Handle::current);
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.close();
    }
}

fn log_end(result: hyper::Result<()>) {
    if let Err(error) = result {
        tracing::debug!(?error, "RPC connection failed");
    }
}

/// Carries the requests of a tonic client on one connection.
pub(crate) struct Client(SendRequest<Body>);

impl Service<Request<Body>> for Client {
    type Response = Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<Response<Incoming>, hyper::Error>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Driver {
    fn execute(&self, future: F) {
        self.spawn(Box::pin(future));
    }
}
