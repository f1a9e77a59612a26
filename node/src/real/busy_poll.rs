//! Lets a worker that has nothing else to do poll its client's socket before it sleeps.
//!
//! Waking a thread on an idle core takes about as long as a point read, and the thread then runs
//! with cold caches. A nearby client that sends one statement after another pays that each time. As
//! in Linux's `haltpoll` governor, polling goes on only while it succeeds.
//!
//! - BUSY-POLL-1. A worker polls only after several answers in a row to one client, and for at most
//!   [`LIMIT`]. No other socket waits longer for it.
//! - BUSY-POLL-2. It yields the core between two checks, so it delays no other thread.
//! - BUSY-POLL-3. Failed polls take no more time than successful ones have saved, plus
//!   [`ALLOWANCE`] for each answer. A distant or slow client therefore costs almost nothing.

use std::cell::RefCell;
use std::io::ErrorKind;
use std::mem::MaybeUninit;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use socket2::SockRef;
use tokio::net::TcpStream;

const LIMIT: Duration = Duration::from_micros(150);
/// Answers to one client that precede the first poll.
const STREAK: u32 = 8;
/// Microseconds that a successful poll is assumed to save.
const SAVING: i64 = 25;
/// Microseconds for each answer, with which polling is tried again.
const ALLOWANCE: i64 = 1;
/// Bounds the microseconds that are wasted after a client has slowed down.
const MAX_CREDIT: i64 = 2_000;
/// Bounds the effect of one long preemption.
const MIN_CREDIT: i64 = -5_000;

static IS_DISABLED: AtomicBool = AtomicBool::new(false);

/// Turns polling off for the nodes that this process starts from now on.
pub fn disable_socket_polling() {
    IS_DISABLED.store(true, Ordering::Relaxed);
}

/// Returns whether a new node's workers may poll. With one core, the client could not run meanwhile.
pub(crate) fn is_enabled() -> bool {
    !IS_DISABLED.load(Ordering::Relaxed)
        && std::thread::available_parallelism().is_ok_and(|cores| cores.get() > 1)
}

thread_local! {
    static WORKER: RefCell<Worker> = RefCell::default();
}

#[derive(Default)]
struct Worker {
    /// The socket of the latest answer.
    socket: Weak<Mutex<TcpStream>>,
    policy: Policy,
}

/// Decides when to poll.
#[derive(Default)]
struct Policy {
    streak: u32,
    /// In microseconds (BUSY-POLL-3).
    credit: i64,
    /// The worker has not been idle since its latest answer.
    has_answered: bool,
}

impl Policy {
    fn note_answer(&mut self, is_same_client: bool) {
        self.streak = if is_same_client { self.streak.saturating_add(1) } else { 1 };
        self.has_answered = true;
        self.earn(ALLOWANCE);
    }

    fn should_poll(&mut self) -> bool {
        std::mem::take(&mut self.has_answered) && self.streak >= STREAK && self.credit > 0
    }

    fn note_poll(&mut self, took: Duration) {
        let micros = i64::try_from(took.as_micros()).unwrap_or(i64::MAX);
        self.earn(if took < LIMIT { SAVING } else { -micros });
    }

    fn earn(&mut self, micros: i64) {
        self.credit = self.credit.saturating_add(micros).clamp(MIN_CREDIT, MAX_CREDIT);
    }
}

/// Records that this thread has sent a complete answer.
pub(crate) fn note_answer(socket: &Arc<Mutex<TcpStream>>) {
    WORKER.with_borrow_mut(|worker| {
        let is_same = std::ptr::eq(worker.socket.as_ptr(), Arc::as_ptr(socket));
        if !is_same {
            worker.socket = Arc::downgrade(socket);
        }
        worker.policy.note_answer(is_same);
    });
}

/// Call when a worker is about to sleep. It consumes no input: the runtime finds that at once.
pub(crate) fn before_sleep() {
    WORKER.with_borrow_mut(|Worker { socket, policy }| {
        if policy.should_poll() {
            policy.note_poll(poll(socket));
        }
    });
}

/// Waits for input for about [`LIMIT`] at most, and returns the time taken.
fn poll(socket: &Weak<Mutex<TcpStream>>) -> Duration {
    let begun = Instant::now();
    while is_silent(socket) && begun.elapsed() < LIMIT {
        std::thread::yield_now();
    }
    begun.elapsed()
}

/// False if the socket has input, is closed, or is in use by another worker.
fn is_silent(socket: &Weak<Mutex<TcpStream>>) -> bool {
    let Some(socket) = socket.upgrade() else { return false };
    socket.try_lock().is_ok_and(|io| {
        let peeked = SockRef::from(&*io).peek(&mut [MaybeUninit::uninit()]);
        peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Returns the number of polls after 3,000 answers, if each poll takes `took`.
    fn polls(policy: &mut Policy, is_same_client: impl Fn(u32) -> bool, took: Duration) -> u32 {
        let mut polls = 0;
        for answer in 0..3_000 {
            policy.note_answer(is_same_client(answer));
            if policy.should_poll() {
                policy.note_poll(took);
                polls += 1;
            }
            assert!(!policy.should_poll(), "one poll for each answer");
        }
        polls
    }

    #[test]
    fn a_worker_polls_only_for_a_single_prompt_client() {
        let policy = &mut Policy::default();
        assert_eq!(polls(policy, |answer| answer % 4 > 0, LIMIT / 2), 0);
        assert!(polls(policy, |_| true, LIMIT / 2) > 2_990);
        assert!(polls(policy, |_| true, LIMIT) < 40);
        assert!(polls(policy, |_| true, LIMIT / 2) > 2_800);
        assert_eq!(polls(policy, |_| true, Duration::MAX), 1);
    }

    #[tokio::test]
    async fn a_poll_ends_without_input_and_consumes_none() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let socket = Arc::new(Mutex::new(listener.accept().await.unwrap().0));
        let weak = Arc::downgrade(&socket);
        assert!(poll(&weak) >= LIMIT);
        client.write_all(b"Q").await.unwrap();
        while is_silent(&weak) {}
        let mut io = Arc::into_inner(socket).unwrap().into_inner().unwrap();
        assert_eq!(io.read_u8().await.unwrap(), b'Q');
        assert!(!is_silent(&weak));
    }
}
