//! Protocol tests with an in-memory stream and fake or real sessions.

mod client;
mod conversations;
mod disconnect;
mod drain;
mod fake;
mod faults;
mod hostile;
mod implicit_commit;
mod replication;

use std::sync::Arc;
use std::time::Duration;

use kv::clock::Clock;
use kv::env::TaskScope;
use kv::ids::NodeId;

use crate::cluster::Cluster;
use client::{Client, tags};
use fake::Fake;
use node::pg::session::SessionFactory;
use node::pg::{Limits, Server};
use node::real::{RealTime, os_rng};
use node::scope::ScopeHandle;
use node::sessions::{DEFAULT_NODE_BYTES, Memory, Sessions};

/// Bytes that a pipe holds.
const PIPE: usize = 64 << 10;

fn server(limits: Limits) -> Arc<Server<Fake>> {
    let clock = Clock::new(Arc::new(RealTime::new()), Duration::from_millis(500));
    let fake = Fake { clock: clock.clone(), done: Arc::default() };
    Arc::new(Server::new(fake, clock, os_rng().unwrap(), limits))
}

/// Serves the real sessions of a node.
fn real_server(cluster: &Cluster, id: NodeId, allows_faults: bool) -> Arc<Server<Sessions>> {
    let node = cluster.nodes[&id].node();
    let sessions =
        Sessions::new(node, Memory::new(DEFAULT_NODE_BYTES)).with_fault_injection(allows_faults);
    let server =
        Server::new(sessions, node.env().clock.clone(), os_rng().unwrap(), Limits::recommended());
    Arc::new(server.with_cancels(node.cancels().clone()))
}

/// Returns the only value of a query.
async fn value(client: &mut Client, query: &str) -> String {
    client.query(query).send().await;
    let answers = client.answers().await;
    let row = answers.iter().find(|(tag, _)| *tag == 'D');
    String::from_utf8_lossy(&row.unwrap_or_else(|| panic!("{}", tags(&answers))).1[6..])
        .into_owned()
}

/// A connection that has said nothing yet.
fn dial(server: &Arc<Server<impl SessionFactory>>) -> Client {
    let (near, far) = tokio::io::duplex(PIPE);
    let server = server.clone();
    let serve = async move { Box::pin(server.serve(far)).await };
    ScopeHandle::new(None).spawn("connection", Box::pin(serve));
    Client::new(near)
}

/// A connection with a session.
async fn connect(server: &Arc<Server<Fake>>) -> Client {
    let mut client = dial(server);
    client.send_startup(b"\0\x03\0\0user\0root\0\0").await;
    assert_eq!(tags(&client.answers().await), "R S K Z:I");
    client
}

async fn connected() -> Client {
    connect(&server(Limits::recommended())).await
}
