//! Workers run their workload's operations sequentially, through varying nodes.
//!
//! They access simulated and real databases alike through a [`DbClient`].

#![expect(
    clippy::disallowed_methods,
    reason = "the world outside the nodes has no clock but tokio's"
)]

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use kv::ids::NodeId;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::activity::{self, Activity, spawn_client};
use crate::availability::Availability;
use crate::client::{Answer, ClientOp, Workload};
use crate::generator::{Generator, GeneratorConfig};
use crate::history::{Counts, History, Recorder, Statement};
use crate::nemesis::Action;
use crate::rng::SeedRng;

/// A client gives up on an operation after this.
pub const OP_TIMEOUT: Duration = Duration::from_secs(15);
/// Time limit for finding a running node. The run must end and report even if damaged stores never
/// restart.
const REACH_TIMEOUT: Duration = Duration::from_secs(15);
/// Percentage of register reads with a short timeout. Otherwise a node that serves only some keys
/// would block all clients, and its wrong answers would go unobserved.
const SHORT_TIMEOUT_PERCENT: u64 = 60;
const SHORT_TIMEOUT: Duration = Duration::from_millis(700);
/// Attempts of one operation after serialization failures.
pub const MAX_ATTEMPTS: u32 = 8;
/// Percentage of register writes read back at once through another gateway, which tests the
/// uncertainty interval.
const READ_BACK_PERCENT: u64 = 60;
/// After the load, each final read must succeed within this.
const MAX_SETTLE: Duration = Duration::from_secs(30);

/// How an operation that has no answer ended.
#[derive(Debug)]
pub enum Failure {
    /// The operation definitely had no effect.
    Fail(String),
    /// The outcome is indeterminate.
    Info(String),
}

/// Slept between two attempts, so that two that collided do not meet again.
pub fn retry_pause(rng: &SeedRng) -> Duration {
    rng.duration_between(Duration::from_millis(1), Duration::from_millis(20))
}

/// A client's interface to a database.
pub trait DbClient {
    /// Returns the database's nodes.
    fn nodes(&self) -> Vec<NodeId>;

    /// Gets ready to use a node. False if it is down.
    fn reach(&self, at: NodeId) -> LocalBoxFuture<'_, bool>;

    /// Runs an operation through the node that was just reached.
    fn execute<'a>(
        &'a self,
        at: NodeId,
        op: &'a ClientOp,
    ) -> LocalBoxFuture<'a, Result<Answer, Failure>>;

    /// Makes a SQL client record its statements, with times since `start`.
    fn record_sql(&self, _start: Instant) {}

    /// Returns the statements that it has recorded since the last call.
    fn take_sql(&self) -> Vec<Statement> {
        Vec::new()
    }
}

/// One client of one workload.
pub struct Worker {
    /// Its number in the recorder.
    pub number: usize,
    /// Where its operations come from.
    pub generator: Rc<RefCell<Generator>>,
    /// Records its operations.
    pub recorder: Rc<RefCell<Recorder>>,
    /// Records which nodes served successful operations.
    pub availability: Rc<RefCell<Availability>>,
    /// The worker's random stream.
    pub rng: SeedRng,
    /// The database client.
    pub client: Rc<dyn DbClient>,
    /// The start of the test.
    pub start: Instant,
    /// Longest pause between two operations.
    pub think: Duration,
    /// Never pauses within an operation, so any lack of progress is due to the database.
    pub is_witness: bool,
}

impl Worker {
    /// Works until `end`, since the start of the test.
    pub async fn run(self, end: Duration) {
        while self.start.elapsed() < end {
            let op = self.generator.borrow_mut().next_op();
            let op = if self.is_witness { op.at_once() } else { op };
            let (mut done, mut op) = (self.invoke_elsewhere(&op, None).await, op);
            while let Some(next) = done.and_then(|_| self.generator.borrow().sequel(&op)) {
                (done, op) = (self.invoke_elsewhere(&next, done).await, next);
            }
            if let (Some(at), ClientOp::Write { key, .. } | ClientOp::Cas { key, .. }) = (done, op)
                && self.rng.percent(READ_BACK_PERCENT)
            {
                self.invoke_elsewhere(&ClientOp::Read { key }, Some(at)).await;
            }
            let pause = self.rng.duration_between(Duration::ZERO, self.think);
            tokio::time::sleep(pause.min(end.saturating_sub(self.start.elapsed()))).await;
        }
    }

    /// Runs an operation on a live node and returns whether it succeeded.
    pub async fn invoke(&self, op: &ClientOp) -> bool {
        self.invoke_elsewhere(op, None).await.is_some()
    }

    /// Runs an operation on a live node, avoiding `other` if possible. Returns the node on success.
    async fn invoke_elsewhere(&self, op: &ClientOp, other: Option<NodeId>) -> Option<NodeId> {
        let at = tokio::time::timeout(REACH_TIMEOUT, self.reach(other)).await.ok()?;
        self.recorder.borrow_mut().invoke(self.number, self.start.elapsed(), op.f(), op.value());
        let _activity = Activity::begin(format!("{} at {at}", op.f()));
        let limit = match op {
            ClientOp::Read { .. } if self.rng.percent(SHORT_TIMEOUT_PERCENT) => SHORT_TIMEOUT,
            // Other operations have their own timeouts.
            _ => Duration::MAX,
        };
        let given_up = |_| Err(Failure::Fail("given up".into()));
        let result = tokio::time::timeout(limit, self.client.execute(at, op)).await;
        let result = result.unwrap_or_else(given_up);
        let now = self.start.elapsed();
        let mut recorder = self.recorder.borrow_mut();
        recorder.sent(self.number, self.client.take_sql());
        match &result {
            Ok(answer) => recorder.ok(self.number, now, op.ok_value(answer)),
            Err(Failure::Fail(why)) => recorder.fail(self.number, now, why),
            Err(Failure::Info(why)) => recorder.info(self.number, now, why),
        }
        result.ok()?;
        self.availability.borrow_mut().served(at, now);
        Some(at)
    }

    /// Waits for a live node other than `other`. Half of the clients prefer a home node, so that
    /// one silent node cannot block them all. Refused connections are not recorded as operations.
    async fn reach(&self, other: Option<NodeId>) -> NodeId {
        let mut nodes = self.client.nodes();
        let home = nodes[self.number / 2 % nodes.len()];
        if nodes.len() > 1 {
            nodes.retain(|node| Some(*node) != other);
        }
        let is_at_home = stays(self.number) && Some(home) != other;
        let mut next = is_at_home.then_some(home);
        loop {
            let at = next.take().unwrap_or_else(|| *self.rng.pick(&nodes));
            if self.client.reach(at).await {
                return at;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

/// True iff the client with this number stays at its own node.
fn stays(number: usize) -> bool {
    number.is_multiple_of(2)
}

/// How many clients each workload gets, and their longest pause.
fn clients_of(workload: Workload) -> (usize, Duration) {
    let (clients, pause) = match workload {
        Workload::Register => (6, 60),
        Workload::Bank | Workload::BankDeletes => (5, 80),
        Workload::Pairs => (14, 60),
        Workload::ListAppend | Workload::RwRegister | Workload::SchemaChange => (8, 60),
        Workload::LongFork | Workload::CausalReverse | Workload::Sequential | Workload::Copy => {
            (5, 60)
        }
        Workload::Locks | Workload::AdvisoryLocks => (4, 40),
        Workload::Set | Workload::Queue | Workload::Monotonic | Workload::Sequence => (4, 60),
        Workload::Phantom | Workload::Unique | Workload::ForeignKey => (4, 60),
    };
    (clients, Duration::from_millis(pause))
}

/// How busy the clients are.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pace {
    /// The operation mix.
    pub generator: GeneratorConfig,
    /// Divisor of the think time. Zero means one.
    pub haste: u32,
    /// Multiplier of the client count. Zero means one.
    pub crowd: usize,
    /// Clients with a home node are witnesses ([`Worker::is_witness`]) and ignore `haste`.
    pub has_witnesses: bool,
    /// The histories get the SQL of their operations.
    pub records_sql: bool,
}

impl Pace {
    fn clients(&self, workload: Workload) -> usize {
        clients_of(workload).0 * self.crowd.max(1)
    }
}

/// Creates a database client from a name and a random stream.
pub type ClientFactory = dyn Fn(String, SeedRng) -> Rc<dyn DbClient>;

/// The workloads of a test, each with its generator and its history.
pub struct Loads {
    seed: u64,
    start: Instant,
    pace: Pace,
    client: Box<ClientFactory>,
    loads: Vec<Load>,
    /// How often the clients were started. Each start uses new random streams, so keys do not
    /// repeat.
    shifts: Cell<u64>,
    availability: Rc<RefCell<Availability>>,
}

struct Load {
    workload: Workload,
    generator: Rc<RefCell<Generator>>,
    recorder: Rc<RefCell<Recorder>>,
}

impl Loads {
    /// Creates the workloads without starting their clients.
    pub fn new(
        seed: u64,
        start: Instant,
        workloads: &[Workload],
        pace: Pace,
        client: Box<ClientFactory>,
    ) -> Self {
        let load = |workload: &Workload| {
            let rng = SeedRng::stream(seed, &format!("generator {}", workload.name()), 0);
            let generator = Generator::new(*workload, pace.generator, rng);
            let recorder = Recorder::new(pace.clients(*workload) + 1);
            Load {
                workload: *workload,
                generator: Rc::new(RefCell::new(generator)),
                recorder: Rc::new(RefCell::new(recorder)),
            }
        };
        let loads = workloads.iter().map(load).collect();
        Loads {
            seed,
            start,
            pace,
            client,
            loads,
            shifts: Cell::new(0),
            availability: Rc::default(),
        }
    }

    /// Starts all clients; they work until `end`, since the start of the test.
    pub fn begin(&self, end: Duration) -> Vec<JoinHandle<()>> {
        self.workers().map(|worker| spawn_client("worker", worker.run(end))).collect()
    }

    /// Like `begin`, with pauses of up to `think` between operations.
    pub fn begin_slowly(&self, end: Duration, think: Duration) -> Vec<JoinHandle<()>> {
        let slow = self.workers().map(|worker| Worker { think, ..worker });
        slow.map(|worker| spawn_client("worker", worker.run(end))).collect()
    }

    fn workers(&self) -> impl Iterator<Item = Worker> {
        let shift = self.shifts.replace(self.shifts.get() + 1);
        self.loads.iter().flat_map(move |load| {
            (0..self.pace.clients(load.workload))
                .map(move |number| self.worker(load, shift, number))
        })
    }

    /// Records a nemesis action in every history.
    pub fn note_fault(&self, action: &Action) {
        self.availability.borrow_mut().note(action, self.start.elapsed());
        for load in &self.loads {
            let now = self.start.elapsed();
            load.recorder.borrow_mut().nemesis(now, action.f(), action.fault().value());
        }
    }

    /// How the operations have ended so far.
    pub fn counts(&self) -> Counts {
        self.loads.iter().fold(Counts::default(), |sum, load| sum + load.recorder.borrow().counts())
    }

    /// Returns the availability during healed faults; see [`Availability::lines`].
    pub fn availability(&self) -> Vec<String> {
        self.availability.borrow().lines()
    }

    fn worker(&self, load: &Load, shift: u64, number: usize) -> Worker {
        let stream = shift << 32 | number as u64;
        let purpose = format!("client {}", load.workload.name());
        let rng = SeedRng::stream(self.seed, &format!("way {purpose}"), stream);
        let is_witness = self.pace.has_witnesses && stays(number);
        let haste = if is_witness { 1 } else { self.pace.haste.max(1) };
        let client = (self.client)(format!("{} {number}", load.workload.name()), rng);
        if self.pace.records_sql {
            client.record_sql(self.start);
        }
        Worker {
            number,
            is_witness,
            generator: load.generator.clone(),
            recorder: load.recorder.clone(),
            availability: self.availability.clone(),
            rng: SeedRng::stream(self.seed, &purpose, stream),
            client,
            start: self.start,
            think: clients_of(load.workload).1 / haste,
        }
    }

    /// Runs the final reads after all clients have ended. Returns a violation for each unanswered
    /// read, and the histories.
    pub async fn finish(self) -> (Vec<String>, Vec<(Workload, History)>) {
        let mut unanswered = Vec::new();
        for load in &self.loads {
            let worker = self.worker(load, 0, self.pace.clients(load.workload));
            let reads = load.generator.borrow().final_reads();
            for read in reads {
                let deadline = self.start.elapsed() + MAX_SETTLE;
                let mut done = worker.invoke(&read).await;
                while !done && self.start.elapsed() < deadline {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    done = worker.invoke(&read).await;
                }
                if !done {
                    unanswered.push(format!("a healed cluster does not answer {read:?}"));
                    break;
                }
            }
        }
        let now = self.start.elapsed();
        let histories = self.loads.into_iter().map(|load| {
            let recorder =
                Rc::into_inner(load.recorder).expect("the clients are gone").into_inner();
            (load.workload, recorder.finish(now))
        });
        (unanswered, histories.collect())
    }
}

/// Waits for the clients. Any still running after `limit` are aborted, and reported as a
/// violation with their statements.
pub async fn drain(tasks: Vec<JoinHandle<()>>, limit: Duration) -> Option<String> {
    let deadline = Instant::now() + limit;
    let mut stuck = Vec::new();
    for mut task in tasks {
        let ended = match tokio::time::timeout_at(deadline, &mut task).await {
            Ok(ended) => ended,
            Err(_) => {
                stuck.push(activity::describe(task.id()));
                task.abort();
                task.await
            }
        };
        if let Err(error) = ended {
            assert!(error.is_cancelled(), "a client does not panic: {error}");
        }
    }
    (!stuck.is_empty())
        .then(|| format!("{} clients wait for ever: {}", stuck.len(), stuck.join("; ")))
}
