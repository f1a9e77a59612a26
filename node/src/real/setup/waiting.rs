//! A node that waits for its cluster to be created, or to be let into one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kv::env::Rng;
use kv::ids::NodeId;
use kv::rpc::{NodesAnswer, NodesRequest};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, mpsc, oneshot};
use tonic::transport::Server;
use tonic::{Request, Response, Status};

use super::client::{WRONG_PORT, ask_init, probe};
use super::file::StoreFile;
use super::join::enter;
use super::proto::setup_server::{Setup, SetupServer};
use super::proto::{InitReply, InitRequest, ProbeReply, ProbeRequest};
use super::{Membership, SetupError};
use crate::real::{RealScope, guard};

/// Grace period for in-flight setup requests once the cluster exists.
const FAREWELL: Duration = Duration::from_secs(1);

/// A node's addresses before it becomes a member.
pub struct Waiting {
    /// Where other nodes reach it.
    pub address: SocketAddr,
    /// All founding members, itself included or not; or some nodes of a cluster that exists.
    pub join: BTreeSet<SocketAddr>,
}

/// Waits until the cluster is created, here or by a peer, and records this store as a member of it:
/// a founding one, or a new one if it exists already.
pub async fn wait_for_membership(
    waiting: Waiting,
    listener: TcpListener,
    file: &mut StoreFile,
    rng: Arc<dyn Rng>,
) -> Result<(NodeId, Membership), SetupError> {
    let Waiting { address, mut join } = waiting;
    join.insert(address);
    let (found, mut founded) = mpsc::channel(1);
    let (join, store_id) = (Arc::new(join), file.store_id());
    let service =
        Service { address, join: join.clone(), store_id, rng, found, founding: Arc::default() };
    let scope = RealScope::new(Handle::current());
    let (close, closed) = oneshot::channel::<()>();
    let incoming = guard::incoming(listener, scope.handle());
    let serve = Server::builder().serve_with_incoming_shutdown(
        SetupServer::new(service),
        incoming,
        async {
            // A dropped sender also means shutdown.
            let _ = closed.await;
        },
    );
    let mut serve = std::pin::pin!(serve);
    let outcome = tokio::select! {
        biased;
        end = &mut serve => {
            let why = end.err().map_or_else(|| "ended".to_owned(), |error| error.to_string());
            return Err(SetupError::Damaged(format!("the listener has failed: {why}")));
        }
        Some((membership, recorded)) = founded.recv() => {
            let founder = membership.founder(store_id).expect("it founds with its own store");
            let joined = record(file, founder, membership);
            // Reply only after the membership is durable.
            let _ = recorded.send(joined.is_ok());
            joined
        }
        entered = enter(address, store_id, &join) => {
            entered.and_then(|(node_id, membership)| record(file, node_id, membership))
        }
    };
    let _ = close.send(());
    // Answers that are on their way should arrive.
    let _ = tokio::time::timeout(FAREWELL, serve).await;
    scope.stop().await;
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
    address: SocketAddr,
    join: Arc<BTreeSet<SocketAddr>>,
    store_id: u64,
    rng: Arc<dyn Rng>,
    /// Sends the membership to the task that persists it.
    found: mpsc::Sender<(Membership, oneshot::Sender<bool>)>,
    /// The membership, once created here. The lock serializes `init` requests (I1).
    founding: Arc<Mutex<Option<Membership>>>,
}

impl Service {
    /// Checks that all nodes are ready and creates the cluster.
    async fn found(&self) -> Result<Membership, Status> {
        let mut founding = self.founding.lock().await;
        if founding.is_some() {
            return Err(exists());
        }
        let mut members = BTreeMap::from([(self.address, self.store_id)]);
        for peer in self.join.iter().filter(|peer| **peer != self.address) {
            let reply = probe(*peer).await.map_err(|why| unreachable_peer(*peer, &why))?;
            if reply.membership.is_some() {
                return Err(exists());
            }
            if reply.join != self.join_text() {
                let theirs = reply.join.join(",");
                let what = format!(
                    "{} was told to join {}, but {peer} was told to join {theirs}",
                    self.address,
                    self.join_text().join(","),
                );
                return Err(Status::failed_precondition(what));
            }
            members.insert(*peer, reply.store_id);
        }
        let membership = Membership::number(self.rng.next_u64().max(1), members);
        let (recorded, done) = oneshot::channel();
        let lost = || Status::internal("the membership could not be written: see the node's log");
        self.found.try_send((membership.clone(), recorded)).map_err(|_| lost())?;
        if !done.await.is_ok_and(|is_recorded| is_recorded) {
            return Err(lost());
        }
        *founding = Some(membership.clone());
        Ok(membership)
    }

    fn join_text(&self) -> Vec<String> {
        self.join.iter().map(ToString::to_string).collect()
    }
}

#[tonic::async_trait]
impl Setup for Service {
    async fn init(&self, request: Request<InitRequest>) -> Result<Response<InitReply>, Status> {
        // `join` is sorted and includes this node's address.
        let founder = self.join.first().copied().unwrap_or(self.address);
        let membership = if founder == self.address {
            self.found().await?
        } else if request.into_inner().forwarded {
            let what =
                format!("{} was told of {founder}, which its peers do not know", self.address);
            return Err(Status::failed_precondition(what));
        } else {
            ask_init(founder, true).await.map_err(|why| match why.code() {
                tonic::Code::Unavailable | WRONG_PORT => unreachable_peer(founder, &why),
                _ => why,
            })?
        };
        Ok(Response::new(InitReply { membership: Some(membership.to_proto()) }))
    }

    async fn probe(&self, _: Request<ProbeRequest>) -> Result<Response<ProbeReply>, Status> {
        let reply =
            ProbeReply { store_id: self.store_id, join: self.join_text(), ..ProbeReply::default() };
        Ok(Response::new(reply))
    }

    async fn nodes(&self, _: Request<NodesRequest>) -> Result<Response<NodesAnswer>, Status> {
        let what = "the node waits for its cluster to be created: meridian init";
        Err(Status::unavailable(what))
    }
}

pub(super) fn exists() -> Status {
    Status::already_exists("the cluster has been initialised already")
}

fn unreachable_peer(peer: SocketAddr, why: &Status) -> Status {
    Status::failed_precondition(format!(
        "{peer} cannot be reached ({}): every node named in --join must run",
        why.message()
    ))
}
