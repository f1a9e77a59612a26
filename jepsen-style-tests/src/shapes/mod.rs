//! The statement shape fuzzer: a node must answer and survive any statement.
//!
//! Deep, wide or long statements of up to a megabyte ([`grammar`]) go over PostgreSQL's protocol
//! ([`client`]) to a real process with production stack sizes ([`server`]). Results are not
//! checked. For every statement:
//!
//! - SHAPES-1. The process survives.
//! - SHAPES-2. It returns a result, or an SQLSTATE other than XX000 (internal error).
//! - SHAPES-3. It answers within [`Limits::answer`].
//! - SHAPES-4. Its memory stays within [`Limits::memory`].
//!
//! A statement depends only on its seed and number: `shapes --seed S --first N --statements 1`
//! sends it alone. Its time and memory use may depend on garbage from earlier statements.
//!
//! Not covered: concurrent connections, large tables and parameters.

pub mod client;
pub mod grammar;
pub mod server;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use client::{Answer, Client};
use server::Server;

/// Resource limits per statement.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum response time.
    pub answer: Duration,
    /// Bytes that the server's process holds at any time.
    pub memory: u64,
    /// The longest statement, in bytes.
    pub text: usize,
}

/// A run.
#[derive(Clone, Debug)]
pub struct Run {
    /// The seed of all statements.
    pub seed: u64,
    /// The number of the first statement.
    pub first: u64,
    /// How many statements.
    pub statements: u64,
    /// Limits per statement.
    pub limits: Limits,
}

/// A statement that violated a rule.
#[derive(Clone, Debug)]
pub struct Violation {
    /// The statement number.
    pub number: u64,
    /// A short description.
    pub name: String,
    /// The violated rule, with details.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "statement {} ({}): {}", self.number, self.name, self.what)
    }
}

/// The result of a run.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Statements by their answer: an SQLSTATE, or `ok`.
    pub answers: BTreeMap<String, u64>,
    /// Bytes of all statements.
    pub bytes: u64,
    /// The slowest statement's time, number and description.
    pub slowest: (Duration, u64, String),
    /// The most memory that the server held, in bytes.
    pub memory: u64,
    /// The violations found.
    pub violations: Vec<Violation>,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let answers: Vec<String> =
            self.answers.iter().map(|(answer, count)| format!("{count} {answer}")).collect();
        let total: u64 = self.answers.values().sum();
        let (time, number, name) = &self.slowest;
        writeln!(f, "{total} statements, {} MB: {}", self.bytes >> 20, answers.join(", "))?;
        writeln!(f, "slowest: {time:.1?}, statement {number} ({name})")?;
        writeln!(f, "the server held {} MB at most", self.memory >> 20)?;
        write!(f, "{} violations", self.violations.len())
    }
}

/// Sends a run's statements, passing each violation and its statement to `on_violation`.
///
/// # Errors
/// When the server cannot be started or restarted.
pub fn run(
    run: &Run,
    server: &mut Server,
    on_violation: &mut dyn FnMut(&Violation, &str),
) -> io::Result<Outcome> {
    let mut outcome = Outcome::default();
    let mut client: Option<Client> = None;
    for number in run.first..run.first + run.statements {
        let shape = grammar::statement(run.seed, number, run.limits.text);
        if client.is_none() {
            server.ensure()?;
            let mut fresh = Client::connect(server.address())?;
            for statement in grammar::SETUP {
                fresh.query(statement, Duration::from_secs(60))?;
            }
            client = Some(fresh);
        }
        let Some(connected) = &mut client else { continue };
        let begin = now();
        let answered = run_shape(connected, &shape, run.limits.answer);
        let took = begin.elapsed();
        let mut wrong = Vec::new();
        match answered {
            Ok(answer) => {
                let name = match &answer {
                    Answer::Done => "ok".to_owned(),
                    Answer::Error { state, .. } => state.clone(),
                };
                *outcome.answers.entry(name).or_default() += 1;
                if let Answer::Error { state, message } = &answer
                    && (state == "XX000" || state.len() != 5)
                {
                    wrong.push(format!("F2: {state} {message}"));
                }
            }
            Err(error) => {
                *outcome.answers.entry("none".to_owned()).or_default() += 1;
                client = None;
                let late = took >= run.limits.answer;
                match (server.is_alive(), late) {
                    (false, _) => wrong.push(format!("F1: the server has ended: {error}")),
                    (true, false) => wrong.push(format!("F2: no answer: {error}")),
                    // The statement goes on, and would make those after it late.
                    (true, true) => server.stop(),
                }
            }
        }
        if took > run.limits.answer {
            wrong.push(format!("F3: {took:.1?}"));
        }
        let memory = server.take_peak();
        outcome.memory = outcome.memory.max(memory);
        if memory > run.limits.memory {
            wrong.push(format!("F4: {} MB", memory >> 20));
        }
        outcome.bytes += shape.text.len() as u64;
        if took > outcome.slowest.0 {
            outcome.slowest = (took, number, shape.name.clone());
        }
        for what in wrong {
            let violation = Violation { number, name: shape.name.clone(), what };
            on_violation(&violation, &shape.text);
            outcome.violations.push(violation);
        }
    }
    Ok(outcome)
}

/// Sends one statement and undoes its effects.
fn run_shape(
    client: &mut Client,
    shape: &grammar::Statement,
    limit: Duration,
) -> io::Result<Answer> {
    if shape.writes {
        client.query("BEGIN", limit)?;
    }
    let answer = match shape.extended {
        true => client.extended(&shape.text, limit)?,
        false => client.query(&shape.text, limit)?,
    };
    // Restore the initial session state.
    client.query("ROLLBACK", limit)?;
    client.query("RESET ALL; DEALLOCATE ALL", limit)?;
    if shape.creates {
        client.query("DROP TABLE IF EXISTS made", limit)?;
    }
    Ok(answer)
}

#[expect(clippy::disallowed_methods, reason = "real processes take real time")]
fn now() -> Instant {
    Instant::now()
}

/// Returns the path of the `meridian` binary beside this program.
pub fn binary() -> io::Result<std::path::PathBuf> {
    let own = std::env::current_exe()?;
    Ok(own.parent().unwrap_or(Path::new(".")).join("meridian"))
}
