//! Links between nodes that do not watch each other, and bursts of calls.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use kv::env::RpcError;
use kv::tree::MAX_PAUSE;
use node::liveness::{KEEPALIVE, MAX_SILENCE};
use tokio::time::{sleep, timeout};

use super::{DEFAULT, Node, Wire, start, until};

/// Starts two nodes that do not watch each other. The first dials the second through the wire.
async fn pair() -> (Node, Node, Wire) {
    let (n1, n2) = (start(1, DEFAULT).await, start(2, DEFAULT).await);
    let wire = Wire::to(&n2, Duration::ZERO).await;
    n1.transport.set_address(n2.id, wire.address);
    for node in [&n1, &n2] {
        node.inbound.pauses.store(true, Ordering::SeqCst);
    }
    until("every link is up", || n1.transport.stats().links_opened >= 5).await;
    (n1, n2, wire)
}

/// Waits until the nodes have sent no keepalive for longer than any watched link would survive.
async fn await_pause(nodes: [&Node; 2]) {
    let sent = || nodes.map(|node| node.transport.stats().keepalives_sent);
    for _ in 0..5 {
        sleep(4 * KEEPALIVE).await;
        let before = sent();
        sleep(MAX_SILENCE + 2 * KEEPALIVE).await;
        if sent() == before {
            return;
        }
    }
    panic!("the links never pause");
}

#[tokio::test]
async fn a_paused_link_stays_open_and_carries_a_long_call() {
    let (n1, n2, _wire) = pair().await;
    let opened = n1.transport.stats().links_opened;
    await_pause([&n1, &n2]).await;
    n2.inbound.silent.store(true, Ordering::SeqCst);
    let slow = timeout(MAX_SILENCE * 2, n1.echo(&n2, "slow".into())).await;
    assert!(slow.is_err(), "a live peer's call was given up: {slow:?}");
    assert_eq!(n1.transport.stats().links_opened, opened);
}

#[tokio::test]
async fn a_call_on_a_paused_link_does_not_wait_out_the_pause() {
    let (n1, n2, wire) = pair().await;
    await_pause([&n1, &n2]).await;
    wire.cut.send_replace(true);
    let outcome = timeout(MAX_PAUSE / 3, n1.echo(&n2, "anyone".into())).await;
    assert_eq!(outcome, Ok(Err(RpcError::Unknown)));
}

#[tokio::test]
async fn one_watching_end_keeps_both_at_the_full_rate() {
    let (n1, n2, _wire) = pair().await;
    let opened = n1.transport.stats().links_opened;
    await_pause([&n1, &n2]).await;
    n2.inbound.pauses.store(false, Ordering::SeqCst);
    let sent = || n1.transport.stats().keepalives_sent;
    let before = sent();
    until("each link has answered several times", || sent() >= before + 30).await;
    assert_eq!(n1.transport.stats().links_opened, opened);
}

#[tokio::test]
async fn every_call_of_a_burst_gets_its_own_answer() {
    let (n1, n2, _wire) = pair().await;
    let payloads: Vec<bytes::Bytes> = (0..500).map(|n| n.to_string().into()).collect();
    let answers = join_all(payloads.iter().map(|payload| n1.echo(&n2, payload.clone()))).await;
    assert_eq!(answers, payloads.into_iter().map(Ok).collect::<Vec<_>>());
}
