//! Fuzzes the SQL port of a simulated node.
//!
//! ```text
//!  seed ─▶ texts (statements from `compare`, with words dropped, doubled or replaced)
//!       ─▶ messages (random order and names, mutated bytes, wrong lengths) ─▶ node ─▶ responses
//! ```
//!
//! - FUZZ-1. Nothing panics, and no store fails.
//! - FUZZ-2. After the client's last message, the node finishes responding and disconnects.
//! - FUZZ-3. Responses are well-formed and never an internal error (XX000).
//! - FUZZ-4. Every decoder parses or rejects mutated copies of the stored data ([`decoders`]).
//! - FUZZ-5. Memory stays within [`MAX_MEMORY`].
//!
//! Simulated time stops while the node computes, and some statements join billions of rows. A
//! watchdog ([`Watch`]) therefore advances time past the `statement_timeout`, and the statement
//! must stop.

#![expect(
    clippy::disallowed_methods,
    reason = "the world outside the nodes has no clock but tokio's"
)]

mod decoders;
mod messages;
mod texts;

use std::fmt;
use std::rc::Rc;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use kv::engine::Engine;
use kv::ids::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::task::LocalSet;

use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sql_client::Servers;
use texts::Texts;

/// Conversations with one cluster.
const WORLD: u64 = 2_000;
/// Simulated time after which the node must have hung up.
const TIMEOUT: Duration = Duration::from_secs(300);
/// Resident memory of the process, in bytes.
pub const MAX_MEMORY: u64 = 2 << 30;
/// Mutated samples per decoder and cluster.
const DECODED: u64 = 20_000;
/// Complaints that are kept.
const MAX_VIOLATIONS: usize = 20;
const NODE: NodeId = NodeId(1);

/// State shared with the watchdog thread.
#[derive(Default)]
pub struct Watch {
    /// The number of the conversation, and its bytes.
    pub sent: Mutex<(u64, Vec<u8>)>,
    /// Notified when the conversation takes too long.
    pub is_late: Notify,
}

/// Options of a run.
#[derive(Clone, Debug)]
pub struct Run {
    /// The seed of everything.
    pub seed: u64,
    /// The first conversation, rounded down to the first of its cluster.
    pub first: u64,
    /// Messages to send, about.
    pub messages: u64,
}

/// The result of a run.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Conversations.
    pub conversations: u64,
    /// Messages sent.
    pub messages: u64,
    /// Error responses.
    pub errors: u64,
    /// Commands that were carried out.
    pub completed: u64,
    /// Violations, with their conversation numbers.
    pub violations: Vec<(u64, String)>,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Outcome { conversations, messages, errors, completed, violations } = self;
        write!(
            f,
            "{messages} messages in {conversations} conversations: {completed} commands completed, {errors} errors, \
             {} complaints",
            violations.len()
        )
    }
}

/// Runs the fuzzer, passing each violation to `on_failure`.
pub fn run(run: &Run, watch: &Watch, on_failure: &mut dyn FnMut(u64, &str)) -> Outcome {
    let mut outcome = Outcome::default();
    let mut number = run.first / WORLD * WORLD;
    while outcome.messages < run.messages && outcome.violations.len() < MAX_VIOLATIONS {
        sql::stack::grow_stack(|| {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .start_paused(true)
                .build()
                .expect("a runtime without I/O needs nothing of the system");
            let world = world(run, number, watch, &mut outcome, on_failure);
            runtime.block_on(LocalSet::new().run_until(world));
        });
        number += WORLD;
    }
    outcome
}

async fn world(
    run: &Run,
    first: u64,
    watch: &Watch,
    outcome: &mut Outcome,
    on_failure: &mut dyn FnMut(u64, &str),
) {
    let cluster = Rc::new(Cluster::start(run.seed, None, None).await);
    let texts = Texts::new(run.seed, first);
    let mut report_violation = |outcome: &mut Outcome, number: u64, what: String| {
        on_failure(number, &what);
        outcome.violations.push((number, what));
    };
    let opening = messages::opening(texts.schema());
    // A fresh cluster takes a moment to serve.
    let mut is_ready = false;
    for _ in 0..100 {
        let summary = exchange(&cluster, &opening, watch).await;
        is_ready = summary
            .as_ref()
            .is_ok_and(|summary| summary.errors.is_empty() && summary.completed > 0);
        if is_ready {
            break;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    if !is_ready {
        report_violation(outcome, first, "a fresh cluster does not take the tables".into());
    }
    for number in first..first + WORLD {
        if outcome.messages >= run.messages || outcome.violations.len() >= MAX_VIOLATIONS {
            break;
        }
        let rng = SeedRng::stream(run.seed, "fuzz", number);
        let (bytes, count) = messages::conversation(&rng, &texts);
        *watch.sent.lock().unwrap_or_else(PoisonError::into_inner) = (number, bytes.clone());
        outcome.conversations += 1;
        outcome.messages += count;
        let shown = || bytes.escape_ascii().to_string();
        match exchange(&cluster, &bytes, watch).await {
            Ok(summary) => {
                outcome.errors += summary.errors.len() as u64;
                outcome.completed += summary.completed;
                for error in summary.errors.iter().filter(|error| error.starts_with("XX")) {
                    report_violation(outcome, number, format!("{error}\n    {}", shown()));
                }
            }
            Err(what) => report_violation(outcome, number, format!("{what}\n    {}", shown())),
        }
        let panicked = cluster.node(NODE).map(|(_, scope)| scope.panicked()).unwrap_or_default();
        if !panicked.is_empty() {
            report_violation(outcome, number, format!("{panicked:?} panicked\n    {}", shown()));
            break;
        }
    }
    if let Some(engine) = cluster.engine(NODE) {
        let samples = decoders::samples(&*engine.snapshot());
        let rng = SeedRng::stream(run.seed, "decoders", first);
        for what in decoders::decode(&rng, &samples, DECODED) {
            report_violation(outcome, first, what);
        }
    }
    cluster.stop().await;
    for fault in cluster.faults.take() {
        report_violation(outcome, first, fault);
    }
}

/// A summary of the node's responses.
#[derive(Debug, Default)]
struct ResponseSummary {
    /// SQLSTATE and message of each.
    errors: Vec<String>,
    completed: u64,
}

/// Sends `bytes` and reads responses until the node disconnects.
async fn exchange(
    cluster: &Cluster,
    bytes: &[u8],
    watch: &Watch,
) -> Result<ResponseSummary, String> {
    let pipe = cluster.dial(NODE).await.ok_or("the node is down")?;
    let (mut reader, mut writer) = tokio::io::split(pipe);
    let send = async {
        // The node may disconnect early.
        let _ = writer.write_all(bytes).await;
        let _ = writer.shutdown().await;
    };
    let mut received = Vec::new();
    let both = async { tokio::join!(send, reader.read_to_end(&mut received)) };
    let hurry = async {
        loop {
            watch.is_late.notified().await;
            tokio::time::advance(messages::STATEMENT_TIME).await;
        }
    };
    let done = tokio::select! {
        biased;
        done = tokio::time::timeout(TIMEOUT, both) => done,
        never = hurry => never,
    };
    match done {
        Ok((_, Ok(_))) => parse_responses(&received),
        Ok((_, Err(error))) => Err(format!("the connection breaks: {error}")),
        Err(_) => Err("the node does not hang up".into()),
    }
}

/// Parses the responses, which must be well-formed (FUZZ-3).
fn parse_responses(mut received: &[u8]) -> Result<ResponseSummary, String> {
    let mut summary = ResponseSummary::default();
    // The answers to requests for encryption have no length.
    while let [b'N', rest @ ..] = received
        && rest.first().is_none_or(|next| *next != 0)
    {
        received = rest;
    }
    while let [tag, rest @ ..] = received {
        let length = rest.first_chunk::<4>().map(|length| u32::from_be_bytes(*length) as usize);
        let Some(body) = length.and_then(|length| rest.get(4..length)) else {
            return Err(format!("half a message: {}", received.escape_ascii()));
        };
        match tag {
            b'C' => summary.completed += 1,
            b'E' => {
                let fields = body.split(|byte| *byte == 0);
                let field = |tag: u8| {
                    let found = fields.clone().find(|field| field.first() == Some(&tag));
                    String::from_utf8_lossy(found.and_then(|f| f.get(1..)).unwrap_or_default())
                };
                summary.errors.push(format!("{} {}", field(b'C'), field(b'M')));
            }
            _ => {}
        }
        received = &rest[4 + body.len()..];
    }
    Ok(summary)
}
