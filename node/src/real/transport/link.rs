//! An open link: what both of its ends do, whoever dialled.
//!
//! Each side says something every [`KEEPALIVE`], if only that it is there, and gives the link up when nothing has come for
//! [`SILENCE_MAX`]: see [`crate::liveness`].

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kv::ids::NodeId;
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;

use super::Shared;
use super::frame::{FRAME_BYTES_MAX, Inlet, LinkError};
use super::outlet::Outlet;
use super::wire::proto::Frame;
use crate::liveness::{KEEPALIVE, SILENCE_MAX};

/// Between two looks whether the peer is silent. They are counted, and not measured by a clock: a process that was stopped
/// finds everybody silent.
const LOOK: Duration = Duration::from_millis(250);
const SILENT_LOOKS: u128 = SILENCE_MAX.as_millis() / LOOK.as_millis();
const KEEPALIVE_LOOKS: u128 = KEEPALIVE.as_millis() / LOOK.as_millis();

/// A connection to a peer on which both have said who they are. Dropping it ends it.
pub(super) struct Link {
    shared: Arc<Shared>,
    peer: NodeId,
    inlet: Inlet<OwnedReadHalf>,
    outlet: Arc<Outlet>,
}

impl Link {
    /// A link on a connection on which so many bytes may wait to be sent.
    pub(super) fn new(
        shared: Arc<Shared>,
        peer: NodeId,
        connection: Inlet<TcpStream>,
        bytes_max: usize,
    ) -> Self {
        let (inlet, write) = connection.divide(TcpStream::into_split);
        let outlet = Arc::new(Outlet::new(write, bytes_max));
        Link { shared, peer, inlet, outlet }
    }

    /// Where to send.
    pub(super) fn outlet(&self) -> &Arc<Outlet> {
        &self.outlet
    }

    /// Gives what comes to `take`, with whether it may be believed, until the link ends. One that `answers` does not listen to a peer
    /// that does not listen to it.
    pub(super) async fn run(
        &mut self,
        answers: bool,
        mut take: impl FnMut(Frame, bool),
    ) -> LinkError {
        let Link { shared, peer, inlet, outlet } = self;
        let heard = inlet.bytes_read();
        let read = async {
            loop {
                let frame: Frame = inlet.next(FRAME_BYTES_MAX).await?;
                let admitted = shared.check_header(*peer, frame.header)?;
                take(frame, admitted);
                if answers {
                    outlet.has_room().await;
                }
            }
        };
        let read = async {
            let end: Result<std::convert::Infallible, LinkError> = read.await;
            end.unwrap_err()
        };
        let (read, carry) = (pin!(read), pin!(outlet.carry()));
        let look = pin!(keep_alive(shared, *peer, outlet, &heard));
        tokio::select! {
            biased;
            why = read => why,
            why = carry => why,
            why = look => why,
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.outlet.end();
    }
}

/// Shows that this node is there, until the peer is silent.
async fn keep_alive(
    shared: &Shared,
    peer: NodeId,
    outlet: &Outlet,
    heard: &AtomicU64,
) -> LinkError {
    let (mut before, mut silent) = (heard.load(Ordering::Relaxed), 0);
    let (mut said, mut quiet) = (outlet.queued(), 0);
    while silent < SILENT_LOOKS {
        shared.clock().pace(LOOK).await;
        let now = heard.load(Ordering::Relaxed);
        silent = if now == before { silent + 1 } else { 0 };
        before = now;
        quiet = if outlet.queued() == said { quiet + 1 } else { 0 };
        if quiet >= KEEPALIVE_LOOKS {
            // Without room there is enough to hear.
            let _ = outlet.send(shared.sign_of_life(peer));
            quiet = 0;
        }
        said = outlet.queued();
    }
    LinkError::Down("the peer is silent".into())
}
