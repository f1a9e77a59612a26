//! The RPC listener of a node that is not a member yet.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use kv::env::TaskScope;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore};
use tokio::time::timeout;
use tonic::codegen::Service;

use super::proto::setup_server::{Setup, SetupServer};
use crate::liveness::MAX_HANDSHAKE;
use crate::pki::NodeTls;
use crate::real::{RealScope, guard};
use crate::rpc::Connection;

/// Connections beyond these wait to be accepted.
const MAX_CONNECTIONS: u32 = 128;
/// Grace period for requests in flight once the cluster exists.
const GRACE_PERIOD: Duration = Duration::from_secs(1);

/// Owns the connections of a waiting node.
pub(super) struct SetupListener {
    scope: RealScope,
    permits: Arc<Semaphore>,
    tls: Option<Arc<NodeTls>>,
}

impl SetupListener {
    pub(super) fn new(tls: Option<Arc<NodeTls>>) -> Self {
        let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS as usize));
        SetupListener { scope: RealScope::new(Handle::current()), permits, tls }
    }

    /// Accepts connections until the future is dropped.
    pub(super) async fn serve(&self, listener: TcpListener, service: impl Setup) -> Infallible {
        let server = SetupServer::new(service);
        loop {
            let permit = self.permits.clone().acquire_owned().await.expect("it is never closed");
            let io = guard::accept(&listener).await;
            let server = server.clone();
            let tls = self.tls.clone();
            let task = async move {
                if let Err(error) = serve_connection(io, server, tls).await {
                    tracing::debug!(%error, "connection ended");
                }
                drop(permit);
            };
            self.scope.handle().spawn("setup.connection", Box::pin(task));
        }
    }

    /// Lets clients receive their answers, then closes all connections.
    pub(super) async fn stop(self) {
        drop(timeout(GRACE_PERIOD, self.permits.acquire_many(MAX_CONNECTIONS)).await);
        self.scope.stop().await;
    }
}

/// Serves requests until the connection closes or becomes idle.
async fn serve_connection(
    io: TcpStream,
    server: SetupServer<impl Setup>,
    tls: Option<Arc<NodeTls>>,
) -> std::io::Result<()> {
    let connection = Connection::default();
    let requests = Arc::new(Notify::new());
    let arrived = requests.clone();
    let served = connection.serve(io, tls.as_deref(), move |request| {
        arrived.notify_one();
        server.clone().call(request)
    });
    served.await?;
    timeout(MAX_HANDSHAKE, connection.during(requests.notified())).await??;
    loop {
        timeout(guard::MAX_IDLE, connection.during(requests.notified())).await??;
    }
}
