//! Client of the setup service, used by `init` and by waiting nodes.

use std::error::Error;
use std::time::{Duration, Instant};

use kv::rpc::{NodesAnswer, NodesRequest};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::Membership;
use super::proto::setup_client::SetupClient;
use super::proto::{InitRequest, ProbeReply, ProbeRequest};
use crate::real::pki::Connector;
use crate::real::rpc::{self, Address};

/// Timeout for probes.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(3);
/// Long enough for the founder to probe every other node.
const INIT_TIMEOUT: Duration = Duration::from_secs(30);
/// Polling interval while `init` waits for members to serve.
const SERVING_POLL: Duration = Duration::from_millis(50);
/// How long the members may take to serve.
const SERVING_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a port that failed a request has to show which protocol it speaks.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(1);
/// PostgreSQL's SSLRequest, which a SQL port answers with a single letter.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
/// The status of a request that was sent to a SQL or HTTP port.
pub(super) const WRONG_PORT: Code = Code::InvalidArgument;

/// Why a cluster was not created.
#[derive(Debug, thiserror::Error)]
pub enum InitError {
    /// The node cannot be reached, or does not understand.
    #[error("cannot reach a node at {0}: {1}")]
    Unreachable(Address, String),
    /// The cluster already exists.
    #[error("{0}")]
    Exists(String),
    /// The node rejected the request.
    #[error("{0}")]
    Refused(String),
    /// It was created, but a member does not serve yet.
    #[error("the cluster was created, but the node at {0} does not serve yet: see its log")]
    NotServing(Address),
}

/// Creates the cluster that the node at `address` waits for, and returns when all members serve.
pub async fn init(address: Address, tls: Option<&Connector>) -> Result<Membership, InitError> {
    let membership = ask_init(address, false, tls).await.map_err(|status| match status.code() {
        Code::AlreadyExists => InitError::Exists(status.message().to_owned()),
        Code::Unavailable | WRONG_PORT => {
            InitError::Unreachable(address, status.message().to_owned())
        }
        _ => InitError::Refused(status.message().to_owned()),
    })?;
    let begun = Instant::now();
    for address in membership.addresses().into_values() {
        while !probe(address, tls).await.is_ok_and(|reply| reply.serving) {
            if begun.elapsed() > SERVING_TIMEOUT {
                return Err(InitError::NotServing(address));
            }
            tokio::time::sleep(SERVING_POLL).await;
        }
    }
    Ok(membership)
}

/// Sends a node query or update to a member. Errors are worded for the operator.
pub(super) async fn nodes(
    address: Address,
    request: NodesRequest,
    tls: Option<&Connector>,
) -> Result<NodesAnswer, Status> {
    let mut client = connect(address, INIT_TIMEOUT, tls).await?;
    explained(address, client.nodes(NodesRequest { pass_on: true, ..request }).await).await
}

/// Asks a node to create the cluster.
pub(super) async fn ask_init(
    address: Address,
    forwarded: bool,
    tls: Option<&Connector>,
) -> Result<Membership, Status> {
    let mut client = connect(address, INIT_TIMEOUT, tls).await?;
    let reply = explained(address, client.init(InitRequest { forwarded }).await).await?;
    let membership = reply.membership.and_then(Membership::from_proto);
    membership.ok_or_else(|| Status::internal("an answer without a membership"))
}

/// Fetches a node's setup state.
pub(super) async fn probe(address: Address, tls: Option<&Connector>) -> Result<ProbeReply, Status> {
    let mut client = connect(address, QUESTION_TIMEOUT, tls).await?;
    explained(address, client.probe(ProbeRequest {}).await).await
}

async fn connect(
    address: Address,
    timeout: Duration,
    tls: Option<&Connector>,
) -> Result<SetupClient<Channel>, Status> {
    let channel = Box::pin(rpc::channel(address, timeout, tls)).await;
    channel.map(SetupClient::new).map_err(|error| Status::unavailable(root_cause(&error)))
}

/// Replaces a transport error by its cause. Errors that the node itself sent pass unchanged.
async fn explained<T>(address: Address, result: Result<Response<T>, Status>) -> Result<T, Status> {
    let status = match result {
        Ok(response) => return Ok(response.into_inner()),
        // An HTTP/2 server that is not a node answers 404.
        Err(status) if status.code() == Code::Unimplemented => status,
        Err(status) if status.source().is_none() => return Err(status),
        Err(status) => status,
    };
    let first_byte = async {
        let mut stream = address.connect().await?;
        stream.write_all(&SSL_REQUEST).await?;
        stream.read_u8().await
    };
    let port = match tokio::time::timeout(IDENTIFY_TIMEOUT, first_byte).await {
        Ok(Ok(b'N' | b'S')) => "a SQL port",
        Ok(Ok(b'H')) => "an HTTP port",
        _ => {
            let cause = root_cause(&status);
            return Err(Status::unavailable(format!("connected, but got no RPC answer ({cause})")));
        }
    };
    Err(Status::new(
        WRONG_PORT,
        format!("this is {port}, not an RPC port: use the node's --rpc-addr"),
    ))
}

/// tonic's own message only says that there was an error.
fn root_cause(mut error: &dyn Error) -> String {
    while let Some(deeper) = error.source() {
        error = deeper;
    }
    error.to_string()
}
