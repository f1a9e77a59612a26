//! Client of the setup service, used by `init` and by waiting nodes.

use std::error::Error;
use std::io;
use std::time::{Duration, Instant};

use kv::rpc::{NodesAnswer, NodesRequest};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::Membership;
use super::access::with_login;
use super::proto::setup_client::SetupClient;
use super::proto::{
    CredentialsReply, CredentialsRequest, DiagnoseReply, DiagnoseRequest, DrainClientsRequest,
    EnrollReply, EnrollRequest, InitRequest, IsolationRequest, ProbeReply, ProbeRequest,
    TokenRequest,
};
use crate::drain::Progress;
use crate::pki::Connector;
use crate::rpc::{self, Address};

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
/// The first byte of a TLS port's answer to plaintext.
const TLS_ALERT: u8 = 21;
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
    let membership =
        request_init(address, false, tls).await.map_err(|status| match status.code() {
            Code::AlreadyExists => InitError::Exists(status.message().to_owned()),
            Code::Unavailable | WRONG_PORT => {
                InitError::Unreachable(address, status.message().to_owned())
            }
            _ => InitError::Refused(status.message().to_owned()),
        })?;
    let begun = Instant::now();
    let members = tls.map(Connector::for_members);
    for address in membership.addresses().into_values() {
        while !probe(address, members.as_ref()).await.is_ok_and(|reply| reply.serving) {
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
    let request = with_login(NodesRequest { pass_on: true, ..request }, tls);
    explained(address, client.nodes(request).await, tls).await
}

/// Asks a node to create the cluster.
pub async fn request_init(
    address: Address,
    forwarded: bool,
    tls: Option<&Connector>,
) -> Result<Membership, Status> {
    let mut client = connect(address, INIT_TIMEOUT, tls).await?;
    let request = with_login(InitRequest { forwarded }, tls);
    let reply = explained(address, client.init(request).await, tls).await?;
    let membership = reply.membership.and_then(Membership::from_proto);
    membership.ok_or_else(|| Status::internal("an answer without a membership"))
}

/// Fetches a node's setup state.
pub(super) async fn probe(address: Address, tls: Option<&Connector>) -> Result<ProbeReply, Status> {
    let mut client = connect(address, QUESTION_TIMEOUT, tls).await?;
    explained(address, client.probe(ProbeRequest {}).await, tls).await
}

/// Fetches the CA from a member.
pub(super) async fn enroll(
    address: Address,
    request: EnrollRequest,
    token: &Connector,
) -> Result<EnrollReply, Status> {
    let mut client = connect(address, QUESTION_TIMEOUT, Some(token)).await?;
    let request = with_login(request, Some(token));
    explained(address, client.enroll(request).await, Some(token)).await
}

/// Asks a member for a join token.
pub(super) async fn request_token(
    address: Address,
    ttl: Duration,
    single_use: bool,
    tls: Option<&Connector>,
) -> Result<String, Status> {
    let mut client = connect(address, INIT_TIMEOUT, tls).await?;
    let request = with_login(TokenRequest { ttl_seconds: ttl.as_secs(), single_use }, tls);
    Ok(explained(address, client.create_token(request).await, tls).await?.token)
}

/// Asks a member for the tokens and revoked certificates, and possibly to revoke one.
pub(super) async fn request_credentials(
    address: Address,
    request: CredentialsRequest,
    tls: Option<&Connector>,
) -> Result<CredentialsReply, Status> {
    let mut client = connect(address, INIT_TIMEOUT, tls).await?;
    explained(address, client.credentials(with_login(request, tls)).await, tls).await
}

/// Asks a member to give its cluster a default isolation level.
pub(super) async fn request_isolation(
    address: Address,
    level: &str,
    tls: Option<&Connector>,
) -> Result<(), Status> {
    let mut client = connect(address, INIT_TIMEOUT, tls).await?;
    let request = with_login(IsolationRequest { level: level.to_owned() }, tls);
    explained(address, client.set_isolation(request).await, tls).await.map(drop)
}

/// Asks a member to pass a step of a client drain on.
pub(super) async fn request_drain(
    address: Address,
    request: DrainClientsRequest,
    tls: Option<&Connector>,
) -> Result<Progress, Status> {
    let mut client = connect(address, INIT_TIMEOUT, tls).await?;
    explained(address, client.drain_clients(with_login(request, tls)).await, tls).await
}

/// Asks a member for the list of nodes, and for the bundle files of one.
pub(super) async fn diagnose(
    address: Address,
    node_id: Option<u64>,
    tls: Option<&Connector>,
) -> Result<DiagnoseReply, Status> {
    let client = connect(address, INIT_TIMEOUT, tls).await?;
    let mut client = client.max_decoding_message_size(2 * kv::report::MAX_REPORT_BYTES);
    let request = with_login(DiagnoseRequest { node_id }, tls);
    explained(address, client.diagnose(request).await, tls).await
}

async fn connect(
    address: Address,
    timeout: Duration,
    tls: Option<&Connector>,
) -> Result<SetupClient<Channel>, Status> {
    let error = match Box::pin(rpc::channel(address, timeout, tls)).await {
        Ok(channel) => return Ok(SetupClient::new(channel)),
        Err(error) => error,
    };
    let cause = root_cause(&error).to_string();
    // A firewall's denial comes from the operating system, and may be temporary.
    let handshake = root_cause(&error)
        .downcast_ref::<io::Error>()
        .filter(|error| tls.is_some() && error.raw_os_error().is_none())
        .map(io::Error::kind);
    Err(match handshake {
        Some(io::ErrorKind::PermissionDenied) => Status::permission_denied(cause),
        Some(io::ErrorKind::Other) => {
            wrong_port(address, tls).await.unwrap_or_else(|| Status::unavailable(cause))
        }
        _ => Status::unavailable(cause),
    })
}

/// Replaces a transport error by its cause. Errors that the node itself sent pass unchanged.
async fn explained<T>(
    address: Address,
    result: Result<Response<T>, Status>,
    tls: Option<&Connector>,
) -> Result<T, Status> {
    let status = match result {
        Ok(response) => return Ok(response.into_inner()),
        // An HTTP/2 server that is not a node answers 404.
        Err(status) if status.code() == Code::Unimplemented => status,
        Err(status) if status.source().is_none() => return Err(status),
        Err(status) => status,
    };
    let message = format!("connected, but got no RPC answer ({})", root_cause(&status));
    Err(wrong_port(address, tls).await.unwrap_or_else(|| Status::unavailable(message)))
}

/// Returns an error if the port speaks another protocol than this client.
async fn wrong_port(address: Address, tls: Option<&Connector>) -> Option<Status> {
    let first_byte = async {
        let mut stream = address.connect().await?;
        stream.write_all(&SSL_REQUEST).await?;
        stream.read_u8().await
    };
    let port = match tokio::time::timeout(IDENTIFY_TIMEOUT, first_byte).await {
        Ok(Ok(b'N' | b'S')) => "a SQL port",
        Ok(Ok(b'H')) => "an HTTP port",
        Ok(Ok(TLS_ALERT)) if tls.is_none() => {
            return Some(Status::permission_denied(
                "the node requires TLS: give a token or --certs-dir instead of --insecure",
            ));
        }
        _ => return None,
    };
    Some(Status::new(
        WRONG_PORT,
        format!("this is {port}, not an RPC port: use the node's --rpc-addr"),
    ))
}

/// tonic's own message only says that there was an error.
fn root_cause<'a>(mut error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    while let Some(deeper) = error.source() {
        error = deeper;
    }
    error
}
