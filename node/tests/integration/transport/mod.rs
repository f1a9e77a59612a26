//! Transport tests over loopback sockets. They wait for conditions, so machine speed does not
//! matter.

mod admission;
mod pauses;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use kv::clock::{Clock, TimeSource};
use kv::env::{RpcError, Transport};
use kv::ids::NodeId;
use kv::rpc::{RaftMessage, RangeRequest, RequestBody, ResponseBody, RpcRequest, RpcResponse};
use node::inbound::Inbound;
use node::liveness::{MAX_HANDSHAKE, MAX_SILENCE};
use node::real::{RealScope, RealTime, os_rng};
use node::rpc::Address;
use node::setup::Access;
use node::transport::proto::{self, Opened, Purpose};
use node::transport::{ClusterId, LinkError, RealTransport, TransportConfig, dialer};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;

const CLUSTER: ClusterId = ClusterId(7);
const MAX_OFFSET: Duration = Duration::from_millis(500);

/// Real time with adjustable wall and monotonic clock offsets.
struct Skewed(RealTime, AtomicU64, AtomicU64);

impl Skewed {
    /// Advances both clocks by `ms`, as if they ran fast.
    fn gain(&self, ms: u64) {
        self.1.fetch_add(ms, Ordering::SeqCst);
        self.2.fetch_add(ms, Ordering::SeqCst);
    }
}

impl TimeSource for Skewed {
    fn wall_ms(&self) -> u64 {
        self.0.wall_ms() + self.1.load(Ordering::SeqCst)
    }
    fn monotonic(&self) -> Duration {
        self.0.monotonic() + Duration::from_millis(self.2.load(Ordering::SeqCst))
    }
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        self.0.sleep(duration)
    }
}

/// Remembers Raft messages; answers a range request with its payload, unless told to be silent.
#[derive(Default)]
struct RecordingInbound {
    raft: Mutex<Vec<(NodeId, u64)>>,
    silent: AtomicBool,
    /// Simulates a disk stall.
    stalled: AtomicBool,
    asked: AtomicU64,
    /// The node watches no peer.
    pauses: AtomicBool,
}

impl Inbound for RecordingInbound {
    fn raft(&self, from: NodeId, messages: Vec<RaftMessage>) {
        self.raft.lock().unwrap().extend(messages.iter().map(|message| (from, message.index)));
    }

    fn serve(&self, _: NodeId, request: RpcRequest) -> BoxFuture<'static, RpcResponse> {
        self.asked.fetch_add(1, Ordering::SeqCst);
        if self.silent.load(Ordering::SeqCst) {
            return Box::pin(std::future::pending());
        }
        let Some(RequestBody::Range(RangeRequest { payload, .. })) = request.body else {
            panic!("only range requests are sent here");
        };
        Box::pin(async move { RpcResponse { body: Some(ResponseBody::Payload(payload)) } })
    }

    fn keepalive_pause(&self, _: NodeId) -> Option<Duration> {
        self.pauses.load(Ordering::SeqCst).then_some(kv::tree::MAX_PAUSE)
    }

    fn stalled(&self) -> BoxFuture<'static, ()> {
        match self.stalled.load(Ordering::SeqCst) {
            true => Box::pin(std::future::ready(())),
            false => Box::pin(std::future::pending()),
        }
    }
}

struct Node {
    id: NodeId,
    address: Address,
    source: Arc<Skewed>,
    clock: Clock,
    scope: RealScope,
    transport: Arc<RealTransport>,
    inbound: Arc<RecordingInbound>,
}

#[derive(Clone, Copy)]
struct Options {
    cluster: ClusterId,
    max_offset: Duration,
    ahead_ms: u64,
}

const DEFAULT: Options = Options { cluster: CLUSTER, max_offset: MAX_OFFSET, ahead_ms: 0 };

async fn start(id: u64, options: Options) -> Node {
    start_with(options, TransportConfig::new(options.cluster, NodeId(id))).await
}

async fn start_with(options: Options, config: TransportConfig) -> Node {
    let source =
        Arc::new(Skewed(RealTime::new(), AtomicU64::new(options.ahead_ms), AtomicU64::new(0)));
    let clock = Clock::new(source.clone(), options.max_offset);
    let scope = RealScope::new(Handle::current());
    let id = config.node_id;
    let transport = RealTransport::new(config, clock.clone(), os_rng().unwrap(), scope.handle());
    let inbound = Arc::new(RecordingInbound::default());
    transport.register(inbound.clone());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = transport.listen(listener, Access::default()).unwrap().into();
    Node { id, address, source, clock, scope, transport, inbound }
}

fn introduce(nodes: &[&Node]) {
    for one in nodes {
        for other in nodes {
            one.transport.set_address(other.id, other.address);
        }
    }
}

async fn cluster() -> [Node; 3] {
    let nodes = [start(1, DEFAULT).await, start(2, DEFAULT).await, start(3, DEFAULT).await];
    introduce(&nodes.each_ref());
    for node in &nodes {
        until("every link is up", || node.transport.stats().links_opened == 10).await;
    }
    nodes
}

/// Waits for a condition; gives up only when the test has surely failed.
async fn until(what: &str, condition: impl Fn() -> bool) {
    for _ in 0..6_000 {
        if condition() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("never: {what}");
}

fn messages(indexes: std::ops::Range<u64>) -> Vec<RaftMessage> {
    indexes.map(|index| RaftMessage { range_id: 1, index, ..RaftMessage::default() }).collect()
}

impl Node {
    async fn echo(&self, to: &Node, payload: bytes::Bytes) -> Result<bytes::Bytes, RpcError> {
        let request = RequestBody::Range(RangeRequest { range_id: 1, payload });
        match self.transport.call(to.id, RpcRequest { body: Some(request) }).await?.body {
            Some(ResponseBody::Payload(payload)) => Ok(payload),
            other => panic!("unexpected answer {other:?}"),
        }
    }

    /// Calls until the link is up again.
    async fn echo_until_ok(&self, to: &Node) {
        for _ in 0..6_000 {
            if self.echo(to, "again".into()).await.is_ok() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("{} never reached {}", self.id, to.id);
    }

    fn received(&self) -> usize {
        self.inbound.raft.lock().unwrap().len()
    }
}

#[tokio::test]
async fn raft_messages_arrive_in_order_from_every_peer_and_the_own_node() {
    let nodes = cluster().await;
    for start in (0..3_000).step_by(30) {
        for from in &nodes {
            from.transport.send_raft(NodeId(2), messages(start..start + 30));
        }
        tokio::task::yield_now().await;
    }
    until("all arrived", || nodes[1].received() == 9_000).await;
    let received = nodes[1].inbound.raft.lock().unwrap();
    for from in &nodes {
        let indexes = received.iter().filter(|(id, _)| *id == from.id).map(|(_, index)| *index);
        assert!(indexes.eq(0..3_000), "out of order from {}", from.id);
        assert_eq!(from.transport.stats().raft_dropped, 0);
    }
}

#[tokio::test]
async fn calls_are_answered_many_at_once_large_ones_too() {
    let [n1, n2, n3] = cluster().await;
    let call = |payload: String| {
        let (n1, n2) = (&n1, &n2);
        async move { assert_eq!(n1.echo(n2, payload.clone().into()).await, Ok(payload.into())) }
    };
    futures::future::join_all((0..2_000).map(|i| call(format!("payload {i}")))).await;
    let large = bytes::Bytes::from(vec![7; 8 << 20]);
    assert_eq!(n3.echo(&n2, large.clone()).await.map(|echo| echo == large), Ok(true));
    assert_eq!(n1.echo(&n1, "own".into()).await, Ok("own".into()));
    // An oversized request, then an unknown node.
    let huge = bytes::Bytes::from(vec![7; 33 << 20]);
    assert_eq!(n3.echo(&n2, huge).await, Err(RpcError::NotSent));
    n1.transport.remove(n3.id);
    assert_eq!(n1.echo(&n3, "gone".into()).await, Err(RpcError::NotSent));
}

#[tokio::test]
async fn a_peer_lost_in_the_middle_of_a_call_leaves_it_unknown_and_works_again_elsewhere() {
    let [n1, n2, _n3] = cluster().await;
    n2.inbound.silent.store(true, Ordering::SeqCst);
    let asked = async {
        until("the request is there", || n2.inbound.asked.load(Ordering::SeqCst) == 1).await;
        n2.scope.stop().await;
    };
    let (outcome, ()) = futures::future::join(n1.echo(&n2, "lost".into()), asked).await;
    assert_eq!(outcome, Err(RpcError::Unknown));
    assert_eq!(n2.scope.handle().live(), 0);
    // With the peer down, calls fail immediately with `NotSent`.
    assert_eq!(n1.echo(&n2, "down".into()).await, Err(RpcError::NotSent));

    let reborn = start(2, DEFAULT).await;
    assert_ne!(reborn.address, n2.address);
    introduce(&[&n1, &reborn]);
    n1.echo_until_ok(&reborn).await;
    reborn.echo_until_ok(&n1).await;
    for index in 0..6_000 {
        n1.transport.send_raft(reborn.id, messages(index..index + 1));
        tokio::time::sleep(Duration::from_millis(10)).await;
        if reborn.received() > 0 {
            return;
        }
    }
    panic!("no Raft message reached the restarted peer");
}

/// A proxy that can silently drop traffic without closing connections. Pauses before each 64 KiB.
struct Wire {
    address: Address,
    cut: watch::Sender<bool>,
}

impl Wire {
    async fn to(node: &Node, pause: Duration) -> Wire {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().into();
        let (cut, is_cut) = watch::channel(false);
        let to = node.address;
        tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                let far = to.connect().await.unwrap();
                let (near_read, near_write) = near.into_split();
                let (far_read, far_write) = far.into_split();
                tokio::spawn(carry(near_read, far_write, is_cut.clone(), pause));
                tokio::spawn(carry(far_read, near_write, is_cut.clone(), pause));
            }
        });
        Wire { address, cut }
    }
}

async fn carry(
    mut from: tokio::net::tcp::OwnedReadHalf,
    mut to: tokio::net::tcp::OwnedWriteHalf,
    mut is_cut: watch::Receiver<bool>,
    pause: Duration,
) {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let mut buffer = vec![0; 64 << 10];
    loop {
        if is_cut.wait_for(|cut| !cut).await.is_err() {
            return;
        }
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        match from.read(&mut buffer).await {
            Ok(0) | Err(_) => return,
            // Drop the data and hang without closing.
            Ok(_) if *is_cut.borrow() => std::future::pending().await,
            Ok(length) => {
                if to.write_all(&buffer[..length]).await.is_err() {
                    return;
                }
            }
        }
    }
}

#[tokio::test]
async fn a_peer_that_falls_silent_ends_its_calls_and_keeps_no_further_one_waiting() {
    let n1 = start(1, DEFAULT).await;
    let n2 = start(2, DEFAULT).await;
    let wire = Wire::to(&n2, Duration::ZERO).await;
    n1.transport.set_address(n2.id, wire.address);
    n1.echo_until_ok(&n2).await;
    // A call may outlast `MAX_SILENCE` while the peer sends keepalives.
    n2.inbound.silent.store(true, Ordering::SeqCst);
    let slow = tokio::time::timeout(MAX_SILENCE * 2, n1.echo(&n2, "slow".into())).await;
    assert!(slow.is_err(), "a live peer's call was given up: {slow:?}");
    let waiting = async {
        until("the request is there", || n2.inbound.asked.load(Ordering::SeqCst) >= 3).await;
        wire.cut.send_replace(true);
    };
    let (outcome, ()) = futures::future::join(n1.echo(&n2, "silence".into()), waiting).await;
    assert_eq!(outcome, Err(RpcError::Unknown));
    // The next dial hangs too, but calls do not wait for it.
    let asked = std::time::Instant::now();
    for _ in 0..100 {
        assert_eq!(n1.echo(&n2, "anyone".into()).await, Err(RpcError::NotSent));
    }
    assert!(asked.elapsed() < MAX_HANDSHAKE, "{:?}", asked.elapsed());
    n2.inbound.silent.store(false, Ordering::SeqCst);
    wire.cut.send_replace(false);
    n1.echo_until_ok(&n2).await;
}

#[tokio::test]
async fn large_response_on_a_slow_link_does_not_time_out() {
    let (n1, n2) = (start(1, DEFAULT).await, start(2, DEFAULT).await);
    let pause = Duration::from_millis(25);
    let wire = Wire::to(&n2, pause).await;
    n1.transport.set_address(n2.id, wire.address);
    n1.echo_until_ok(&n2).await;
    until("every link is up", || n1.transport.stats().links_opened >= 5).await;
    let opened = n1.transport.stats().links_opened;
    // Each direction takes longer than `MAX_SILENCE`.
    let large = bytes::Bytes::from(vec![7; 8 << 20]);
    assert!(pause * (large.len() >> 16) as u32 > MAX_SILENCE);
    assert_eq!(n1.echo(&n2, large.clone()).await.map(|echo| echo == large), Ok(true));
    assert_eq!(n1.transport.stats().links_opened, opened);
}

#[tokio::test]
async fn unknown_peers_are_rejected() {
    let n1 = start(1, DEFAULT).await;
    let other_cluster = start(2, Options { cluster: ClusterId(8), ..DEFAULT }).await;
    let max_offset = Duration::from_millis(250);
    let other_offset = start(3, Options { max_offset, ..DEFAULT }).await;
    for stranger in [&other_cluster, &other_offset] {
        introduce(&[&n1, stranger]);
        let refused = || stranger.transport.stats().handshakes_refused >= 2;
        until("the stranger refuses both links", refused).await;
        assert_eq!(n1.echo(stranger, "who are you".into()).await, Err(RpcError::NotSent));
    }
    until("both are refused", || n1.transport.stats().handshakes_refused >= 4).await;
    // The wrong node at the address.
    let n4 = start(4, DEFAULT).await;
    n1.transport.set_address(NodeId(5), n4.address);
    until("it says so", || n4.transport.stats().handshakes_refused >= 2).await;
    assert_eq!(n1.transport.stats().links_opened, 0);
    assert_eq!(n1.received(), 0);
}

#[tokio::test]
async fn a_clock_too_far_ahead_is_refused() {
    let n1 = start(1, DEFAULT).await;
    let ahead = start(2, Options { ahead_ms: 60_000, ..DEFAULT }).await;
    introduce(&[&n1, &ahead]);
    until("refused", || n1.transport.stats().clock_refused >= 2).await;
    ahead.transport.send_raft(n1.id, messages(0..1));
    assert_eq!(n1.echo(&ahead, "what time is it".into()).await, Err(RpcError::NotSent));
    assert_eq!((n1.received(), n1.transport.stats().links_opened), (0, 0));
    // A small lead is accepted and advances the peers' clocks.
    let near = start(3, Options { ahead_ms: 300, ..DEFAULT }).await;
    introduce(&[&n1, &near]);
    n1.echo_until_ok(&near).await;
}

#[tokio::test]
async fn an_empty_slot_refuses_calls_and_drops_raft_messages() {
    let [n1, n2, _n3] = cluster().await;
    n2.transport.shared.slot.unregister();
    assert_eq!(n1.echo(&n2, "anyone".into()).await, Err(RpcError::NotSent));
    n1.transport.send_raft(n2.id, messages(0..1));
    n2.transport.register(n2.inbound.clone());
    assert_eq!(n1.echo(&n2, "now".into()).await, Ok("now".into()));
}

#[tokio::test]
async fn a_clock_that_runs_ahead_on_an_open_stream_is_refused_and_detected() {
    let [n1, n2, n3] = cluster().await;
    for node in [&n1, &n2, &n3] {
        node.clock.set_members(3);
    }
    n2.source.gain(60_000);
    // Peers reject n2's requests, responses and Raft messages.
    assert_eq!(n2.echo(&n1, "it is late".into()).await, Err(RpcError::NotSent));
    assert_eq!(n1.echo(&n2, "what time is it".into()).await, Err(RpcError::Unknown));
    assert_eq!(n2.inbound.asked.load(Ordering::SeqCst), 1);
    n2.transport.send_raft(n3.id, messages(0..1));
    until("refused", || n3.transport.stats().clock_refused >= 1).await;
    assert_eq!(n3.received(), 0);
    // Peers still send n2 their clock readings.
    until("it finds out", || n2.clock.complaint().is_some()).await;
    let message = n2.clock.complaint().unwrap();
    assert!(
        message.contains("ahead of n1's and") && message.contains("ahead of n3's"),
        "{message}"
    );
    // The peers neither follow n2's clock nor suspect their own.
    assert_eq!(n1.echo(&n3, "fine".into()).await, Ok("fine".into()));
    assert_eq!(n1.clock.complaint(), None);
}

#[tokio::test]
async fn a_clock_jump_is_ignored_and_its_node_keeps_running() {
    let [n1, n2, n3] = cluster().await;
    for node in [&n1, &n2, &n3] {
        node.clock.set_members(3);
    }
    n2.source.1.store(45_000, Ordering::SeqCst);
    for peer in [&n1, &n3] {
        assert_eq!(n2.echo(peer, "here".into()).await, Ok("here".into()));
        assert_eq!(peer.echo(&n2, "there".into()).await, Ok("there".into()));
        assert_eq!(peer.transport.stats().clock_refused, 0);
    }
    until("the others confirm it", || n2.clock.distrust().is_none()).await;
    n2.source.1.store(0, Ordering::SeqCst);
    assert_eq!(n2.echo(&n1, "back".into()).await, Ok("back".into()));
    assert_eq!(n2.clock.complaint(), None);
}

/// Sends a raw handshake from `from` to `to` and returns the rejection.
async fn refusal(to: &Node, from: &Node, purpose: Purpose) -> Opened {
    let shared = &from.transport.shared;
    let (_, opened) = dialer::dial(shared, to.id, to.address, purpose, 0).await.unwrap();
    assert!(!opened.refusal.is_empty());
    opened
}

impl Node {
    fn complaint(&self) -> Option<String> {
        self.clock.complaint()
    }

    /// Returns this clock's lead over the peer's in milliseconds, if measured.
    fn ahead_of(&self, peer: &Node) -> Option<i64> {
        let message = self.clock.reading_for(peer.id);
        (message.lead_course != 0).then_some(-message.lead_ms)
    }
}

fn set_three_members(nodes: &[&Node]) {
    for node in nodes {
        node.clock.set_members(3);
    }
}

#[tokio::test]
async fn rejected_node_detects_its_clock_offset_without_inbound_links() {
    let (n1, n2) = (start(1, DEFAULT).await, start(2, DEFAULT).await);
    let n3 = start(3, Options { ahead_ms: 60_000, ..DEFAULT }).await;
    set_three_members(&[&n1, &n2, &n3]);
    introduce(&[&n1, &n2]);
    for peer in [&n1, &n2] {
        n3.transport.set_address(peer.id, peer.address);
    }
    until("it finds out", || n3.complaint().is_some()).await;
    let message = n3.complaint().unwrap();
    assert!(
        message.contains("ahead of n1's and") && message.contains("ahead of n2's"),
        "{message}"
    );
    assert_eq!(n3.transport.stats().links_opened, 0);
    // The peers see one outlier and do not follow it.
    n1.echo_until_ok(&n2).await;
    for node in [&n1, &n2] {
        assert!(node.ahead_of(&n3).is_some_and(|ahead_ms| ahead_ms < -50_000));
        assert_eq!(node.complaint(), None);
        assert!(node.clock.now() < n3.clock.now());
        let ahead = n3.clock.now();
        assert!(node.clock.update(ahead).is_err());
    }
}

#[tokio::test]
async fn a_node_refused_by_a_wrong_clock_keeps_running() {
    let right = Options { ahead_ms: 60_000, ..DEFAULT };
    let (n1, n2) = (start(1, right).await, start(2, right).await);
    let wrong = start(3, DEFAULT).await;
    set_three_members(&[&n1, &n2, &wrong]);
    introduce(&[&n1, &n2]);
    n1.transport.set_address(wrong.id, wrong.address);
    until("it is refused", || n1.ahead_of(&wrong).is_some_and(|ahead_ms| ahead_ms > 50_000)).await;
    // A single disagreement does not show which clock is wrong.
    assert_eq!((n1.complaint(), wrong.complaint()), (None, None));
    n2.transport.set_address(wrong.id, wrong.address);
    until("both are refused", || n2.ahead_of(&wrong).is_some()).await;
    until("it finds out", || wrong.complaint().is_some()).await;
    n1.echo_until_ok(&n2).await;
    assert_eq!((n1.complaint(), n2.complaint()), (None, None));
}

#[tokio::test]
async fn rejection_carries_its_reason_and_a_clock_reading() {
    let n1 = start(1, DEFAULT).await;
    for purpose in [Purpose::Raft, Purpose::Calls] {
        let n2 = start(2, Options { ahead_ms: 60_000, ..DEFAULT }).await;
        let why = n2.transport.shared.check_opened(n1.id, refusal(&n1, &n2, purpose).await);
        assert_eq!(why, Err(LinkError::Refused("clock too far ahead".into())));
        assert!(n2.ahead_of(&n1).is_some_and(|ahead_ms| ahead_ms > 50_000));
    }
    // A peer with a valid clock is rejected because of a disk stall.
    let n2 = start(2, Options { ahead_ms: 450, ..DEFAULT }).await;
    n1.inbound.stalled.store(true, Ordering::SeqCst);
    let why = n2.transport.shared.check_opened(n1.id, refusal(&n1, &n2, Purpose::Calls).await);
    assert_eq!(why, Err(LinkError::Down("disk stalled".into())));
    assert!(n2.ahead_of(&n1).is_some());
}

#[tokio::test]
async fn unknown_peer_exchanges_no_clock_readings() {
    let n1 = start(1, DEFAULT).await;
    let stranger = start(2, Options { cluster: ClusterId(8), ..DEFAULT }).await;
    let opened = refusal(&n1, &stranger, Purpose::Raft).await;
    assert_eq!((opened.header, &opened.hello, opened.is_final), (None, &None, true));
    let why = LinkError::Refused("clock too far ahead".into());
    let shared = &stranger.transport.shared;
    // Ignore a foreign cluster's clock reading, regardless of the addressee.
    for peer in [n1.id, NodeId(9)] {
        let refusal = shared.refusal(Some(peer), &why);
        assert_eq!(n1.transport.shared.check_opened(stranger.id, refusal), Err(why.clone()));
        assert_eq!(n1.ahead_of(&stranger), None);
    }
}
