//! Histories: the ordered requests and responses of clients.
//!
//! As in Jepsen, an operation is an invocation followed by a completion: `ok` (applied), `fail`
//! (definitely not applied) or `info` (indeterminate). A connection lost after sending a commit is
//! `info`; recording `fail` there is a common harness bug.
//!
//! Invariants of a [`History`]:
//!
//! - HARNESS-HISTORY-1. An entry's index is its position. Index order is real-time order.
//! - HARNESS-HISTORY-2. Times never decrease.
//! - HARNESS-HISTORY-3. A client process has at most one open operation, and only an open one
//!   completes.
//! - HARNESS-HISTORY-4. A process never reappears after `info`, since its operation may still
//!   apply. As in Jepsen, its worker continues under the old number plus the concurrency.

mod statements;

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Write};
use std::time::Duration;

use crate::value::{self, Name, Value};

use statements::Statements;
pub use statements::{Statement, abridged};

/// The source of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Process {
    /// A client, which does one operation at a time.
    Client(u64),
    /// The source of faults. Its operations are all `info`, and have no completion.
    Nemesis,
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Process::Client(n) => write!(f, "process {n}"),
            Process::Nemesis => f.write_str("nemesis"),
        }
    }
}

/// The type of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The operation begins.
    Invoke,
    /// It certainly took effect.
    Ok,
    /// It certainly did not take effect.
    Fail,
    /// It may have taken effect, or may do so later.
    Info,
}

impl Kind {
    /// Every kind.
    const ALL: [Kind; 4] = [Kind::Invoke, Kind::Ok, Kind::Fail, Kind::Info];

    /// Jepsen's name.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Invoke => "invoke",
            Kind::Ok => "ok",
            Kind::Fail => "fail",
            Kind::Info => "info",
        }
    }
}

/// One entry of a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Op {
    /// Place in the history.
    pub index: u64,
    /// Nanoseconds of simulated (or real) time since the start of the test.
    pub time_ns: u64,
    /// The source of the entry.
    pub process: Process,
    /// Invocation or outcome.
    pub kind: Kind,
    /// The name of the function.
    pub f: Name,
    /// Arguments in an invocation, arguments and results in a completion.
    pub value: Value,
    /// Why it failed or is unknown.
    pub error: Option<String>,
}

impl Op {
    /// The entry as a Jepsen op map.
    pub fn to_value(&self) -> Value {
        let process = match self.process {
            Process::Client(n) => Value::from(n),
            Process::Nemesis => Value::keyword("nemesis"),
        };
        let mut map = vec![
            (Value::keyword("index"), Value::from(self.index)),
            (Value::keyword("time"), Value::from(self.time_ns)),
            (Value::keyword("type"), Value::keyword(self.kind.name())),
            (Value::keyword("process"), process),
            (Value::keyword("f"), Value::Keyword(self.f.clone())),
            (Value::keyword("value"), self.value.clone()),
        ];
        if let Some(error) = &self.error {
            map.push((Value::keyword("error"), Value::Str(error.clone())));
        }
        Value::Map(map)
    }

    /// Parses an op map, possibly from another tool. `place` replaces its index, which may have
    /// gaps. A non-numeric process is the nemesis, and errors become text.
    fn from_value(place: usize, mut map: Value) -> Result<Op, String> {
        let wrong = |what: &str, map: &Value| Err(format!("entry {place}: {what}: {}", map.edn()));
        let named = |name: &str| Kind::ALL.into_iter().find(|kind| kind.name() == name);
        let Some(kind) = map.get("type").and_then(Value::name).and_then(named) else {
            return wrong("missing or invalid operation type", &map);
        };
        let process = match map.get("process") {
            Some(Value::Int(process)) => match u64::try_from(*process) {
                Ok(process) => Process::Client(process),
                Err(_) => return wrong("no process", &map),
            },
            Some(_) => Process::Nemesis,
            None => return wrong("no process", &map),
        };
        let time_ns = map.get("time").and_then(Value::as_int).unwrap_or(0).max(0) as u64;
        let f = map.get("f").and_then(Value::name).unwrap_or("txn").to_owned().into();
        let error =
            map.get("error").filter(|error| **error != Value::Nil).map(|error| match error {
                Value::Str(text) => text.clone(),
                other => other.edn(),
            });
        let value = map.take("value").unwrap_or(Value::Nil);
        Ok(Op { index: place as u64, time_ns, process, kind, f, value, error })
    }
}

/// An operation of a client: its invocation and, unless the history ends before, its completion.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// The invocation.
    pub invoke: &'a Op,
    /// The outcome.
    pub completion: Option<&'a Op>,
}

impl Call<'_> {
    /// The outcome; an operation without one is as unknown as one with [`Kind::Info`].
    pub fn outcome(&self) -> Kind {
        self.completion.map_or(Kind::Info, |op| op.kind)
    }
}

/// How many operations of clients ended in which way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Certainly took effect.
    pub ok: u64,
    /// Certainly did not.
    pub fail: u64,
    /// Unknown.
    pub info: u64,
}

impl Counts {
    /// Returns the number of completed operations.
    pub fn total(self) -> u64 {
        self.known() + self.info
    }

    /// Returns the number of operations with a known outcome.
    pub fn known(self) -> u64 {
        self.ok + self.fail
    }

    fn note(&mut self, kind: Kind) {
        match kind {
            Kind::Ok => self.ok += 1,
            Kind::Fail => self.fail += 1,
            Kind::Info | Kind::Invoke => self.info += 1,
        }
    }
}

impl std::ops::Add for Counts {
    type Output = Counts;

    fn add(self, other: Counts) -> Counts {
        let Counts { ok, fail, info } = other;
        Counts { ok: self.ok + ok, fail: self.fail + fail, info: self.info + info }
    }
}

/// The state of a process (HARNESS-HISTORY-3, HARNESS-HISTORY-4).
#[derive(Clone, Copy)]
enum ProcessState {
    Idle,
    Busy,
    Dead,
}

/// A totally ordered record of a test.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    ops: Vec<Op>,
    statements: Statements,
}

impl History {
    /// Builds a history, or returns the violated invariant.
    pub fn from_ops(ops: Vec<Op>) -> Result<Self, String> {
        let mut open = BTreeMap::new();
        let mut last_time = 0;
        for (place, op) in ops.iter().enumerate() {
            let broken =
                |rule: &str| Err(format!("entry {place}: {rule}: {}", op.to_value().edn()));
            if op.index != place as u64 {
                return broken("the index does not match the position");
            }
            if op.time_ns < last_time {
                return broken("time went back");
            }
            last_time = op.time_ns;
            if op.process == Process::Nemesis {
                continue;
            }
            let state = open.entry(op.process).or_insert(ProcessState::Idle);
            *state = match (*state, op.kind) {
                (ProcessState::Idle, Kind::Invoke) => ProcessState::Busy,
                (ProcessState::Busy, Kind::Ok | Kind::Fail) => ProcessState::Idle,
                (ProcessState::Busy, Kind::Info) => ProcessState::Dead,
                _ => return broken("the process is busy, idle or dead"),
            };
        }
        Ok(History { ops, statements: Statements::default() })
    }

    /// Parses op maps in EDN or JSON, as a sequence or one list. Client threads' clocks differ
    /// slightly, so a decreasing time is raised to that of the previous entry.
    pub fn read(text: &str) -> Result<Self, String> {
        let mut ops: Vec<Op> = Vec::new();
        for map in value::read_all(text)? {
            let mut op = Op::from_value(ops.len(), map)?;
            op.time_ns = op.time_ns.max(ops.last().map_or(0, |last| last.time_ns));
            ops.push(op);
        }
        Self::from_ops(ops)
    }

    /// Every entry in order.
    pub fn ops(&self) -> &[Op] {
        &self.ops
    }

    /// Every operation of a client, in the order of the invocations.
    pub fn calls(&self) -> Vec<Call<'_>> {
        let mut calls: Vec<Call<'_>> = Vec::new();
        let mut open: BTreeMap<Process, usize> = BTreeMap::new();
        for op in self.ops.iter().filter(|op| op.process != Process::Nemesis) {
            if op.kind == Kind::Invoke {
                open.insert(op.process, calls.len());
                calls.push(Call { invoke: op, completion: None });
            } else if let Some(call) = open.remove(&op.process) {
                calls[call].completion = Some(op);
            }
        }
        calls
    }

    /// Outcomes counted.
    pub fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        for call in self.calls() {
            counts.note(call.outcome());
        }
        counts
    }

    /// Writes one EDN map per line, the format of Elle and Knossos.
    pub fn write_edn(&self, out: &mut impl Write) -> io::Result<()> {
        self.ops.iter().try_for_each(|op| writeln!(out, "{}", op.to_value().edn()))
    }

    /// Writes one JSON object per line.
    pub fn write_jsonl(&self, out: &mut impl Write) -> io::Result<()> {
        self.ops.iter().try_for_each(|op| writeln!(out, "{}", op.to_value().json()))
    }
}

/// Records a history. Workers are numbered from zero, and the recorder assigns their processes.
#[derive(Debug)]
pub struct Recorder {
    ops: Vec<Op>,
    statements: Statements,
    workers: Vec<Worker>,
    counts: Counts,
}

#[derive(Clone, Debug)]
struct Worker {
    process: u64,
    /// The function and the arguments of the open operation.
    open: Option<(Name, Value)>,
    /// The index of its last invocation.
    invoked: u64,
}

impl Recorder {
    /// Creates a recorder for `concurrency` workers, each with at most one open operation.
    pub fn new(concurrency: usize) -> Self {
        let workers = (0..concurrency as u64)
            .map(|process| Worker { process, open: None, invoked: 0 })
            .collect();
        Recorder {
            ops: Vec::new(),
            statements: Statements::default(),
            workers,
            counts: Counts::default(),
        }
    }

    /// The worker's operation begins.
    ///
    /// # Panics
    /// When the worker's last operation has not completed (HARNESS-HISTORY-3): a bug of the
    /// harness.
    pub fn invoke(&mut self, worker: usize, now: Duration, f: impl Into<Name>, value: Value) {
        let f = f.into();
        assert!(
            self.workers[worker].open.is_none(),
            "worker {worker} does one operation at a time"
        );
        self.workers[worker].open = Some((f.clone(), value.clone()));
        self.workers[worker].invoked = self.ops.len() as u64;
        self.push(Process::Client(self.workers[worker].process), now, Kind::Invoke, f, value, None);
    }

    /// Records the SQL that the worker's open operation has sent.
    pub fn sent(&mut self, worker: usize, statements: Vec<Statement>) {
        self.statements.add(self.workers[worker].invoked, statements);
    }

    /// The worker's operation took effect; `value` is arguments and results.
    pub fn ok(&mut self, worker: usize, now: Duration, value: Value) {
        self.complete(worker, now, Kind::Ok, Some(value), None);
    }

    /// The worker's operation certainly had no effect.
    pub fn fail(&mut self, worker: usize, now: Duration, error: impl Into<String>) {
        self.complete(worker, now, Kind::Fail, None, Some(error.into()));
    }

    /// Records an indeterminate outcome. The worker continues as a new process.
    pub fn info(&mut self, worker: usize, now: Duration, error: impl Into<String>) {
        self.complete(worker, now, Kind::Info, None, Some(error.into()));
        self.workers[worker].process += self.workers.len() as u64;
    }

    /// Records a nemesis action.
    pub fn nemesis(&mut self, now: Duration, f: impl Into<Name>, value: Value) {
        self.push(Process::Nemesis, now, Kind::Info, f.into(), value, None);
    }

    /// How the operations have ended so far.
    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// How many entries there are.
    pub fn len(&self) -> usize {
        self.ops.len()
    }

    /// True before the first entry.
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Returns the history, marking open operations as indeterminate.
    pub fn finish(mut self, now: Duration) -> History {
        for worker in 0..self.workers.len() {
            if self.workers[worker].open.is_some() {
                self.info(worker, now, "the test ended");
            }
        }
        History { ops: self.ops, statements: self.statements }
    }

    fn complete(
        &mut self,
        worker: usize,
        now: Duration,
        kind: Kind,
        value: Option<Value>,
        error: Option<String>,
    ) {
        let (f, arguments) = self.workers[worker]
            .open
            .take()
            .expect("only an open operation completes (HARNESS-HISTORY-3)");
        let process = Process::Client(self.workers[worker].process);
        self.counts.note(kind);
        self.push(process, now, kind, f, value.unwrap_or(arguments), error);
    }

    fn push(
        &mut self,
        process: Process,
        now: Duration,
        kind: Kind,
        f: Name,
        value: Value,
        error: Option<String>,
    ) {
        let time_ns = u64::try_from(now.as_nanos()).expect("a test is shorter than 584 years");
        let last = self.ops.last().map_or(0, |op| op.time_ns);
        assert!(time_ns >= last, "the harness's time never goes back (HARNESS-HISTORY-2)");
        let index = self.ops.len() as u64;
        self.ops.push(Op { index, time_ns, process, kind, f, value, error });
    }
}

#[cfg(test)]
mod tests;
