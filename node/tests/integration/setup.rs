//! Cluster bootstrap tests.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use kv::env::Rng;
use kv::ids::NodeId;
use launch::SparePort;
use node::real::os_rng;
use node::rpc::Address;
use node::setup::{
    Access, Membership, SetupError, StoreFile, StoreState, Waiting, request_init,
    wait_for_membership,
};
use tokio::net::TcpListener;

async fn bind(count: usize) -> Vec<(Address, TcpListener)> {
    let mut bound = Vec::new();
    for _ in 0..count {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        bound.push((listener.local_addr().unwrap().into(), listener));
    }
    bound
}

fn rng() -> Arc<dyn Rng> {
    os_rng().unwrap()
}

fn start(
    directory: &Path,
    address: Address,
    listener: TcpListener,
    join: &BTreeSet<Address>,
) -> tokio::task::JoinHandle<Result<(NodeId, Membership), SetupError>> {
    let directory = directory.join(address.port().to_string());
    let waiting = Waiting { address, join: join.clone(), tls: None, access: Access::default() };
    tokio::spawn(async move {
        let mut file = StoreFile::open(&directory, &*rng())?;
        wait_for_membership(waiting, listener, &mut file, rng()).await
    })
}

#[tokio::test]
async fn waiting_nodes_become_members_and_remember_it() {
    let directory = tempfile::tempdir().unwrap();
    let bound = bind(3).await;
    let join: BTreeSet<Address> = bound.iter().map(|(address, _)| *address).collect();
    let mut nodes = Vec::new();
    for (address, listener) in bound {
        nodes.push((address, start(directory.path(), address, listener, &join)));
    }
    // The last node forwards the request to the first.
    let asked = *join.last().unwrap();
    let membership = loop {
        match request_init(asked, false, None).await {
            Ok(membership) => break membership,
            // One of them has not begun to listen.
            Err(why) => assert_ne!(why.code(), tonic::Code::AlreadyExists, "{why}"),
        }
    };
    let expected: Vec<Address> = join.iter().copied().collect();
    assert_eq!(membership.addresses().into_values().collect::<Vec<_>>(), expected);
    // No member service starts in this test, so the others may never learn the membership. Check
    // only the founder.
    let founder = expected[0];
    for (address, node) in nodes {
        if address == founder {
            let (node_id, founded) = node.await.unwrap().unwrap();
            assert_eq!((node_id, &founded), (NodeId(1), &membership));
        } else {
            node.abort();
        }
    }
    let directory = directory.path().join(founder.port().to_string());
    let file = StoreFile::open(&directory, &*rng()).unwrap();
    assert_eq!(file.state(), &StoreState::Member(NodeId(1), membership));
}

#[tokio::test]
async fn init_needs_every_node() {
    let directory = tempfile::tempdir().unwrap();
    let unused = SparePort::claim().unwrap();
    let missing = Address::from(unused.address());
    let (address, listener) = bind(1).await.pop().unwrap();
    let join = BTreeSet::from([address, missing]);
    let node = start(directory.path(), address, listener, &join);
    let why = request_init(address, false, None).await.unwrap_err();
    assert!(why.message().contains(&missing.to_string()), "{why}");
    node.abort();
}

#[tokio::test]
async fn init_refuses_lists_that_name_different_nodes() {
    let directory = tempfile::tempdir().unwrap();
    let mut bound = bind(3).await;
    bound.sort_by_key(|(address, _)| *address);
    let names: Vec<_> = bound.iter().map(|(at, _)| Address::Name("localhost", at.port())).collect();
    // The first node's list lacks the third node.
    for ((address, listener), listed) in bound.into_iter().zip([2, 3, 3]) {
        start(directory.path(), address, listener, &names[..listed].iter().copied().collect());
    }
    for name in names {
        let why = request_init(name, false, None).await.unwrap_err();
        assert!(why.message().contains("was told to join"), "{why}");
    }
}
