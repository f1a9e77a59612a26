//! TCP proxies between nodes that simulate a network partition. Traffic stops without any
//! connection being refused or closed, as when a switch loses power.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use node::real::os_rng;
use node::rpc::Address;
use node::setup::{StoreFile, StoreState};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

use crate::harness::Cluster;

const POLL: Duration = Duration::from_millis(5);
const CHUNK: usize = 64 << 10;

/// Whether a node is cut off from the others.
type Cut = Arc<AtomicBool>;

/// The links of a cluster of three.
pub(crate) struct Links {
    cuts: [Cut; 3],
    _runtime: Runtime,
}

impl Links {
    /// Restarts the cluster so that its nodes connect through the proxies.
    pub(crate) fn between(cluster: &mut Cluster) -> Links {
        let runtime = Runtime::new().unwrap();
        let cuts: [Cut; 3] = Default::default();
        assert_eq!(cluster.stop(), [Some(0); 3]);
        let rpc: Vec<SocketAddr> =
            cluster.rpc_addresses().iter().map(|address| address.parse().unwrap()).collect();
        for from in 0..3 {
            let others = (0..3).filter(|to| *to != from);
            let doors: BTreeMap<Address, Address> = others
                .map(|to| {
                    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
                    let door = listener.local_addr().unwrap();
                    let cuts = [cuts[from].clone(), cuts[to].clone()];
                    runtime.spawn(accept(listener, rpc[to], cuts));
                    (rpc[to].into(), door.into())
                })
                .collect();
            let mut file = StoreFile::open(&cluster.store(from), &*os_rng().unwrap()).unwrap();
            let StoreState::Founded(id, mut membership) = file.state().clone() else {
                panic!("{:?}", file.state())
            };
            for member in membership.members.values_mut() {
                member.address = doors.get(&member.address).copied().unwrap_or(member.address);
            }
            file.join(id, membership).unwrap();
            file.founded().unwrap();
        }
        (0..3).for_each(|index| cluster.restart(index));
        Links { cuts, _runtime: runtime }
    }

    /// Partitions a node from the others, or heals the partition.
    pub(crate) fn cut_off(&self, index: usize, cut: bool) {
        self.cuts[index].store(cut, Ordering::Relaxed);
    }
}

async fn accept(listener: TcpListener, to: SocketAddr, cuts: [Cut; 2]) {
    while let Ok((near, _)) = listener.accept().await {
        let cuts = cuts.clone();
        tokio::spawn(async move {
            open(&cuts).await;
            let Ok(far) = TcpStream::connect(to).await else { return };
            let (near_reads, near_writes) = near.into_split();
            let (far_reads, far_writes) = far.into_split();
            // Closing either direction closes both.
            tokio::select! {
                () = pass(near_reads, far_writes, &cuts) => {}
                () = pass(far_reads, near_writes, &cuts) => {}
            }
            // A partition also delays the close.
            open(&cuts).await;
        });
    }
}

/// Waits until neither end is partitioned.
async fn open(cuts: &[Cut; 2]) {
    while cuts.iter().any(|cut| cut.load(Ordering::Relaxed)) {
        tokio::time::sleep(POLL).await;
    }
}

/// Forwards data. Bytes held by a partition arrive once it heals, as with TCP retransmission.
async fn pass(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, cuts: &[Cut; 2]) {
    let mut chunk = vec![0; CHUNK];
    while let Ok(read @ 1..) = from.read(&mut chunk).await {
        open(cuts).await;
        if to.write_all(&chunk[..read]).await.is_err() {
            return;
        }
    }
}
