//! A node that waits for its cluster to be created, or to be let into one.

use std::collections::BTreeSet;
use std::sync::Arc;

use kv::env::Rng;
use kv::ids::NodeId;
use kv::rpc::{NodesAnswer, NodesRequest};
use tokio::net::TcpListener;
use tokio::sync::{Mutex, mpsc, oneshot};
use tonic::{Request, Response, Status};

use super::access::Access;
use super::client::{WRONG_PORT, request_init};
use super::file::StoreFile;
use super::founders::{Founders, exists, unreachable_peer};
use super::join::enter;
use super::listener::SetupListener;
use super::proto::{InitReply, InitRequest, ProbeReply, ProbeRequest};
use super::service::{SetupHandler, SetupService};
use super::{Membership, SetupError};
use crate::pki::{Connector, NodeTls};
use crate::real::binary::Binary;
use crate::rpc::Address;

/// A node's addresses before it becomes a member.
pub struct Waiting {
    /// Where other nodes reach it.
    pub address: Address,
    /// All founding members, itself included or not; or some nodes of a cluster that exists.
    pub join: BTreeSet<Address>,
    /// The node's certificates. `None` disables TLS.
    pub tls: Option<Arc<NodeTls>>,
    /// Authorizes and audits requests.
    pub access: Access,
}

/// Waits until the cluster is created, here or by a peer, and records this store as a member of it:
/// a founding one, or a new one if it exists already.
pub async fn wait_for_membership(
    waiting: Waiting,
    listener: TcpListener,
    file: &mut StoreFile,
    rng: Arc<dyn Rng>,
) -> Result<(NodeId, Membership), SetupError> {
    let Waiting { address, mut join, tls, access } = waiting;
    let connector = tls.as_ref().map(NodeTls::connector);
    join.insert(address);
    let (found, mut founded) = mpsc::channel(1);
    let join = Arc::new(join);
    let store_id = file.store_id();
    let handler = Service {
        address,
        join: join.clone(),
        store_id,
        rng,
        found,
        founding: Arc::default(),
        connector: connector.clone(),
    };
    let service = SetupService { handler, access, tls: tls.clone() };
    let server = SetupListener::new(tls);
    let outcome = tokio::select! {
        biased;
        never = server.serve(listener, service) => match never {},
        Some((membership, recorded)) = founded.recv() => {
            let founder = membership.founder(store_id).expect("it founds with its own store");
            let joined = record(file, founder, membership);
            // Reply only after the membership is durable.
            let _ = recorded.send(joined.is_ok());
            joined
        }
        entered = enter(address, store_id, &join, connector.as_ref()) => {
            entered.and_then(|(node_id, membership)| record(file, node_id, membership))
        }
    };
    server.stop().await;
    outcome
}

fn record(
    file: &mut StoreFile,
    node_id: NodeId,
    membership: Membership,
) -> Result<(NodeId, Membership), SetupError> {
    file.join(node_id, membership.clone())?;
    Ok((node_id, membership))
}

struct Service {
    address: Address,
    join: Arc<BTreeSet<Address>>,
    store_id: u64,
    rng: Arc<dyn Rng>,
    connector: Option<Connector>,
    /// Sends the membership to the task that persists it.
    found: mpsc::Sender<(Membership, oneshot::Sender<bool>)>,
    /// The membership, once created here. The lock serializes `init` requests (SETUP-1).
    founding: Arc<Mutex<Option<Membership>>>,
}

impl Service {
    /// Checks that all nodes are ready and creates the cluster.
    async fn found(&self, mut founders: Founders) -> Result<Membership, Status> {
        let mut founding = self.founding.lock().await;
        if founding.is_some() {
            return Err(exists());
        }
        founders.check_lists().await?;
        let version = founders.common_version()?;
        let membership = Membership::number(self.rng.next_u64().max(1), founders.members);
        let membership = Membership { version, ..membership };
        let (recorded, done) = oneshot::channel();
        let lost = || Status::internal("the membership could not be written: see the node's log");
        self.found.try_send((membership.clone(), recorded)).map_err(|_| lost())?;
        if !done.await.is_ok_and(|is_recorded| is_recorded) {
            return Err(lost());
        }
        *founding = Some(membership.clone());
        Ok(membership)
    }

    fn probe_reply(&self) -> ProbeReply {
        let supported = Binary::current().supported;
        ProbeReply {
            store_id: self.store_id,
            address: self.address.to_string(),
            join: self.join.iter().map(ToString::to_string).collect(),
            oldest_version: supported.oldest().0,
            newest_version: supported.newest().0,
            ..ProbeReply::default()
        }
    }
}

#[tonic::async_trait]
impl SetupHandler for Service {
    async fn init(&self, request: Request<InitRequest>) -> Result<Response<InitReply>, Status> {
        let tls = self.connector.clone();
        let founders = Founders::find(self.address, self.probe_reply(), &self.join, tls).await?;
        let founder = founders.members.keys().next().copied().unwrap_or(self.address);
        let membership = if founder == self.address {
            self.found(founders).await?
        } else if request.into_inner().forwarded {
            let what =
                format!("{} was told of {founder}, which its peers do not know", self.address);
            return Err(Status::failed_precondition(what));
        } else {
            request_init(founder, true, self.connector.as_ref()).await.map_err(|why| {
                match why.code() {
                    tonic::Code::Unavailable | WRONG_PORT => unreachable_peer(founder, &why),
                    _ => why,
                }
            })?
        };
        Ok(Response::new(InitReply { membership: Some(membership.to_proto()) }))
    }

    async fn probe(&self, _: Request<ProbeRequest>) -> Result<Response<ProbeReply>, Status> {
        Ok(Response::new(self.probe_reply()))
    }

    async fn nodes(&self, _: Request<NodesRequest>) -> Result<Response<NodesAnswer>, Status> {
        let what = "the node waits for its cluster to be created: meridian init";
        Err(Status::unavailable(what))
    }
}
