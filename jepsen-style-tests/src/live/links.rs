//! TCP proxies between processes. Each direction can be cut, silently or by closing connections.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use kv::ids::NodeId;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const POLL: Duration = Duration::from_millis(5);
const CHUNK: usize = 64 << 10;

/// The state of a directed link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkState {
    /// Bytes arrive after this delay.
    Open(Duration),
    /// Bytes are silently held until the link reopens, as with TCP.
    Silent,
    /// Connections end, and none is made.
    Refused,
}

/// A direction.
type Link = (NodeId, NodeId);

/// All links of a cluster.
#[derive(Clone, Default)]
pub(super) struct Links(Rc<RefCell<BTreeMap<Link, LinkState>>>);

impl Links {
    /// From now on this holds of the links named, and all others are open.
    pub(super) fn set(&self, links: BTreeMap<Link, LinkState>) {
        *self.0.borrow_mut() = links;
    }

    fn state_of(&self, link: Link) -> LinkState {
        self.0.borrow().get(&link).copied().unwrap_or(LinkState::Open(Duration::ZERO))
    }

    /// Starts a proxy to `address` for this link and returns the proxy's address.
    pub(super) async fn proxy(&self, link: Link, address: SocketAddr) -> io::Result<SocketAddr> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let proxy = listener.local_addr()?;
        let links = self.clone();
        tokio::task::spawn_local(async move {
            while let Ok((near, _)) = listener.accept().await {
                tokio::task::spawn_local(links.clone().carry(link, near, address));
            }
        });
        Ok(proxy)
    }

    /// Forwards a connection until either side closes it or the link is refused.
    async fn carry(self, (from, to): Link, near: TcpStream, address: SocketAddr) {
        // A connection needs both directions.
        if !self.opens((from, to)).await || !self.opens((to, from)).await {
            return;
        }
        let Ok(far) = TcpStream::connect(address).await else { return };
        if near.set_nodelay(true).and(far.set_nodelay(true)).is_err() {
            return;
        }
        let (near_reads, near_writes) = near.into_split();
        let (far_reads, far_writes) = far.into_split();
        tokio::select! {
            biased;
            () = self.pass((from, to), near_reads, far_writes) => {}
            () = self.pass((to, from), far_reads, near_writes) => {}
            () = self.refused((from, to)) => {}
        }
    }

    /// Waits while the link is silent. False: it is refused.
    async fn opens(&self, link: Link) -> bool {
        loop {
            match self.state_of(link) {
                LinkState::Open(delay) => {
                    if !delay.is_zero() {
                        tokio::time::sleep(delay).await;
                    }
                    return true;
                }
                LinkState::Silent => tokio::time::sleep(POLL).await,
                LinkState::Refused => return false,
            }
        }
    }

    /// Waits until either direction is refused.
    async fn refused(&self, (from, to): Link) {
        while [(from, to), (to, from)].iter().all(|link| self.state_of(*link) != LinkState::Refused)
        {
            tokio::time::sleep(POLL).await;
        }
    }

    async fn pass(
        &self,
        link: Link,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
    ) {
        let mut chunk = vec![0; CHUNK];
        while let Ok(read @ 1..) = from.read(&mut chunk).await {
            if !self.opens(link).await || to.write_all(&chunk[..read]).await.is_err() {
                return;
            }
        }
    }
}
