//! Fuzzes the SQL port of a simulated node.
//!
//! ```text
//!  seed ─▶ texts (statements from `compare`, with words dropped, doubled or replaced)
//!       ─▶ messages (random order and names, mutated bytes, wrong lengths) ─▶ node ─▶ responses
//! ```
//!
//! - Z1. Nothing panics, and no store fails.
//! - Z2. After the client's last message, the node finishes responding and disconnects.
//! - Z3. Responses are well-formed and never an internal error (XX000).
//! - Z4. Every decoder parses or rejects mutated copies of the stored data ([`decoders`]).
//! - Z5. Memory stays within [`MEMORY_MAX`].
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
const PATIENCE: Duration = Duration::from_secs(300);
/// Resident memory of the process, in bytes.
pub const MEMORY_MAX: u64 = 2 << 30;
/// Mutated samples per decoder and cluster.
const DECODED: u64 = 20_000;
/// Complaints that are kept.
const COMPLAINTS_MAX: usize = 20;
const NODE: NodeId = NodeId(1);

/// State shared with the watchdog thread.
#[derive(Default)]
pub struct Watch {
    /// The number of the conversation, and its bytes.
    pub said: Mutex<(u64, Vec<u8>)>,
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
    pub complaints: Vec<(u64, String)>,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Outcome { conversations, messages, errors, completed, complaints } = self;
        write!(
            f,
            "{messages} messages in {conversations} conversations: {completed} commands completed, {errors} errors, \
             {} complaints",
            complaints.len()
        )
    }
}

/// Runs the fuzzer, passing each violation to `tell`.
pub fn run(run: &Run, watch: &Watch, tell: &mut dyn FnMut(u64, &str)) -> Outcome {
    let mut outcome = Outcome::default();
    let mut number = run.first / WORLD * WORLD;
    while outcome.messages < run.messages && outcome.complaints.len() < COMPLAINTS_MAX {
        sql::stack::grow_stack(|| {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .start_paused(true)
                .build()
                .expect("a runtime without I/O needs nothing of the system");
            let world = world(run, number, watch, &mut outcome, tell);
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
    tell: &mut dyn FnMut(u64, &str),
) {
    let cluster = Rc::new(Cluster::start(run.seed, None, None).await);
    let texts = Texts::new(run.seed, first);
    let mut complain = |outcome: &mut Outcome, number: u64, what: String| {
        tell(number, &what);
        outcome.complaints.push((number, what));
    };
    let opening = messages::opening(texts.schema());
    // A fresh cluster takes a moment to serve.
    let mut is_ready = false;
    for _ in 0..100 {
        let said = talk(&cluster, &opening, watch).await;
        is_ready = said.as_ref().is_ok_and(|said| said.errors.is_empty() && said.completed > 0);
        if is_ready {
            break;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    if !is_ready {
        complain(outcome, first, "a fresh cluster does not take the tables".into());
    }
    for number in first..first + WORLD {
        if outcome.messages >= run.messages || outcome.complaints.len() >= COMPLAINTS_MAX {
            break;
        }
        let rng = SeedRng::stream(run.seed, "fuzz", number);
        let (bytes, count) = messages::conversation(&rng, &texts);
        *watch.said.lock().unwrap_or_else(PoisonError::into_inner) = (number, bytes.clone());
        outcome.conversations += 1;
        outcome.messages += count;
        let shown = || bytes.escape_ascii().to_string();
        match talk(&cluster, &bytes, watch).await {
            Ok(said) => {
                outcome.errors += said.errors.len() as u64;
                outcome.completed += said.completed;
                for error in said.errors.iter().filter(|error| error.starts_with("XX")) {
                    complain(outcome, number, format!("{error}\n    {}", shown()));
                }
            }
            Err(what) => complain(outcome, number, format!("{what}\n    {}", shown())),
        }
        let panicked = cluster.node(NODE).map(|(_, scope)| scope.panicked()).unwrap_or_default();
        if !panicked.is_empty() {
            complain(outcome, number, format!("{panicked:?} panicked\n    {}", shown()));
            break;
        }
    }
    if let Some(engine) = cluster.engine(NODE) {
        let samples = decoders::samples(&*engine.snapshot());
        let rng = SeedRng::stream(run.seed, "decoders", first);
        for what in decoders::decode(&rng, &samples, DECODED) {
            complain(outcome, first, what);
        }
    }
    cluster.stop().await;
    for fault in cluster.faults.take() {
        complain(outcome, first, fault);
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
async fn talk(cluster: &Cluster, bytes: &[u8], watch: &Watch) -> Result<ResponseSummary, String> {
    let pipe = cluster.dial(NODE).await.ok_or("the node is down")?;
    let (mut hears, mut says) = tokio::io::split(pipe);
    let speak = async {
        // The node may disconnect early.
        let _ = says.write_all(bytes).await;
        let _ = says.shutdown().await;
    };
    let mut heard = Vec::new();
    let both = async { tokio::join!(speak, hears.read_to_end(&mut heard)) };
    let hurry = async {
        loop {
            watch.is_late.notified().await;
            tokio::time::advance(messages::STATEMENT_TIME).await;
        }
    };
    let done = tokio::select! {
        biased;
        done = tokio::time::timeout(PATIENCE, both) => done,
        never = hurry => never,
    };
    match done {
        Ok((_, Ok(_))) => understand(&heard),
        Ok((_, Err(error))) => Err(format!("the connection breaks: {error}")),
        Err(_) => Err("the node does not hang up".into()),
    }
}

/// Parses the responses, which must be well-formed (Z3).
fn understand(mut heard: &[u8]) -> Result<ResponseSummary, String> {
    let mut said = ResponseSummary::default();
    // The answers to requests for encryption have no length.
    while let [b'N', rest @ ..] = heard
        && rest.first().is_none_or(|next| *next != 0)
    {
        heard = rest;
    }
    while let [tag, rest @ ..] = heard {
        let length = rest.first_chunk::<4>().map(|length| u32::from_be_bytes(*length) as usize);
        let Some(body) = length.and_then(|length| rest.get(4..length)) else {
            return Err(format!("half a message: {}", heard.escape_ascii()));
        };
        match tag {
            b'C' => said.completed += 1,
            b'E' => {
                let fields = body.split(|byte| *byte == 0);
                let field = |tag: u8| {
                    let found = fields.clone().find(|field| field.first() == Some(&tag));
                    String::from_utf8_lossy(found.and_then(|f| f.get(1..)).unwrap_or_default())
                };
                said.errors.push(format!("{} {}", field(b'C'), field(b'M')));
            }
            _ => {}
        }
        heard = &rest[4 + body.len()..];
    }
    Ok(said)
}
