//! The values that a block has drawn on its host. A replay uses them again, so that it can give the
//! replies that the client has seen.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use sql_catalog::descriptor::TableId;
use txn::Rng;

use crate::context::SessionResources;
use crate::engine::SqlEngine;

/// The most values of one kind that a session notes between two reports.
const MAX_RECORDED: usize = 1 << 10;

#[derive(Clone, PartialEq, prost::Message)]
struct SequenceValue {
    #[prost(uint32, tag = "1")]
    id: u32,
    /// The version of the sequence's descriptor.
    #[prost(uint64, tag = "2")]
    version: u64,
    #[prost(sint64, tag = "3")]
    value: i64,
}

/// The values that some statements have used, and that they would not get again.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Draws {
    #[prost(fixed64, repeated, tag = "1")]
    random: Vec<u64>,
    #[prost(message, repeated, tag = "2")]
    values: Vec<SequenceValue>,
    /// The readings of the clock, and the start times of the statements.
    #[prost(fixed64, repeated, tag = "3")]
    clock: Vec<u64>,
    #[prost(fixed64, repeated, tag = "4")]
    starts: Vec<u64>,
    /// The results of the calls that take or release advisory locks.
    #[prost(bytes = "vec", tag = "5")]
    locks: Vec<u8>,
}

/// The values of one kind.
#[derive(Default)]
struct Track(Mutex<VecDeque<u64>>);

impl Track {
    fn numbers(&self) -> MutexGuard<'_, VecDeque<u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self) -> Vec<u64> {
        self.numbers().drain(..).collect()
    }
}

/// Passes on the node's random numbers and times, and either records them or first repeats recorded ones.
pub(in crate::context) struct Tape {
    source: Arc<dyn Rng>,
    is_recording: bool,
    random: Track,
    clock: Track,
    starts: Track,
}

impl Rng for Tape {
    fn next_u64(&self) -> u64 {
        self.draw(&self.random, || self.source.next_u64())
    }
}

impl Tape {
    fn draw(&self, track: &Track, fresh: impl FnOnce() -> u64) -> u64 {
        let mut numbers = track.numbers();
        if !self.is_recording {
            return numbers.pop_front().unwrap_or_else(fresh);
        }
        let number = fresh();
        if numbers.len() < MAX_RECORDED {
            numbers.push_back(number);
        }
        number
    }
}

impl SessionResources {
    fn insert_tape(&mut self, engine: &mut Arc<SqlEngine>, is_recording: bool, draws: Draws) {
        let rng = &mut Arc::make_mut(engine).env.rng;
        let [random, clock, starts] = [draws.random, draws.clock, draws.starts]
            .map(|numbers| Track(Mutex::new(numbers.into())));
        let tape = Arc::new(Tape { source: rng.clone(), is_recording, random, clock, starts });
        *rng = tape.clone();
        self.tape = Some(tape);
    }

    /// Records the draws of the statements that use this handle of the engine.
    pub fn record_draws(&mut self, engine: &mut Arc<SqlEngine>) {
        self.insert_tape(engine, true, Draws::default());
    }

    /// Returns the draws since the last call.
    pub fn take_draws(&self) -> Draws {
        let Some(tape) = &self.tape else { return Draws::default() };
        let values = self.sequences.take_drawn().into_iter();
        Draws {
            random: tape.random.take(),
            values: values
                .map(|(id, version, value)| SequenceValue { id: id.0, version, value })
                .collect(),
            clock: tape.clock.take(),
            starts: tape.starts.take(),
            locks: self.advisory.take_results(),
        }
    }

    /// Makes the next statements use these values before they draw any. The advisory locks must be an
    /// empty set, which then takes none.
    pub fn repeat_draws(&mut self, engine: &mut Arc<SqlEngine>, mut draws: Draws) {
        let values = draws.values.iter().map(|it| (TableId(it.id), it.version, it.value));
        self.sequences.replace_ahead(values.collect());
        self.advisory.repeat(std::mem::take(&mut draws.locks));
        self.insert_tape(engine, false, draws);
    }

    /// Discards the repeated values that the statements have not used.
    pub fn end_repeated_draws(&mut self) {
        self.sequences.replace_ahead(Default::default());
        self.tape = None;
    }

    /// True while the session runs statements again whose lasting effects have happened.
    pub(crate) fn is_replaying(&self) -> bool {
        self.tape.as_ref().is_some_and(|tape| !tape.is_recording)
    }

    /// Returns the value of `clock_timestamp()`, given the present time.
    pub(crate) fn clock_time(&self, now: i64) -> i64 {
        let Some(tape) = &self.tape else { return now };
        tape.draw(&tape.clock, || now.cast_unsigned()).cast_signed()
    }

    /// Returns the start time of a statement, given the present time.
    pub fn start_time(&self, now: i64) -> i64 {
        let Some(tape) = &self.tape else { return now };
        tape.draw(&tape.starts, || now.cast_unsigned()).cast_signed()
    }
}
