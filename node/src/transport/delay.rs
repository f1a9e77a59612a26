//! Delays a connection's bytes, so that the nodes of one process seem to be far apart.

use std::io;
use std::time::Duration;

use kv::env::TaskScope;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, duplex, split};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use crate::rpc::Stream;
use crate::scope::ScopeHandle;

const CHUNK_BYTES: usize = 64 << 10;
/// The chunks in flight in one direction. HTTP/2's window bounds their bytes.
const MAX_CHUNKS: usize = 1 << 16;

/// Returns a stream whose bytes take half of `round_trip` to and from `io`.
pub(super) fn delayed(
    io: Box<dyn Stream>,
    round_trip: Duration,
    scope: &ScopeHandle,
) -> Box<dyn Stream> {
    let (near, far) = duplex(CHUNK_BYTES);
    let ((from_peer, to_peer), (from_node, to_node)) = (split(io), split(far));
    // Either end sees an error of the other as a closed connection.
    let relay = async move {
        tokio::select! {
            biased;
            _ = forward(from_node, to_peer, round_trip / 2) => {}
            _ = forward(from_peer, to_node, round_trip / 2) => {}
        }
    };
    scope.spawn("transport.delay", Box::pin(relay));
    Box::new(near)
}

/// Writes each chunk `delay` after it was read. Reading continues meanwhile, so delays do not add up.
async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    delay: Duration,
) -> io::Result<()> {
    let (queue, mut queued) = mpsc::channel::<(Instant, Vec<u8>)>(MAX_CHUNKS);
    let read = async move {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(count @ 1..) = from.read(&mut buffer).await {
            let chunk = (Instant::now() + delay, buffer[..count].to_vec());
            queue.send(chunk).await.map_err(io::Error::other)?;
        }
        io::Result::Ok(())
    };
    let write = async move {
        while let Some((due, chunk)) = queued.recv().await {
            sleep_until(due).await;
            to.write_all(&chunk).await?;
            to.flush().await?;
        }
        io::Result::Ok(())
    };
    futures::future::try_join(read, write).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn many_chunks_arrive_in_order_after_one_delay() {
        let sent: Vec<u8> = (0..20 * CHUNK_BYTES).map(|at| (at % 251) as u8).collect();
        let (mut received, start, delay) = (Vec::new(), Instant::now(), Duration::from_millis(35));
        forward(&sent[..], &mut received, delay).await.unwrap();
        assert!(received == sent);
        assert!((delay..2 * delay).contains(&start.elapsed()));
    }
}
