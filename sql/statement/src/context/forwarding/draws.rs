//! The values that a block has drawn on its host. A replay uses them again, so that it can give the
//! replies that the client has seen.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use sql_catalog::descriptor::TableId;
use txn::Rng;

use crate::context::SessionResources;
use crate::engine::SqlEngine;

/// The most random numbers that a session notes between two reports.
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

/// The random numbers and the values of sequences that some statements have used.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Draws {
    #[prost(fixed64, repeated, tag = "1")]
    random: Vec<u64>,
    #[prost(message, repeated, tag = "2")]
    values: Vec<SequenceValue>,
}

/// Passes on the node's random numbers, and either records them or first repeats recorded ones.
pub struct Tape {
    source: Arc<dyn Rng>,
    is_recording: bool,
    numbers: Mutex<VecDeque<u64>>,
}

impl Rng for Tape {
    fn next_u64(&self) -> u64 {
        let mut numbers = self.numbers();
        if !self.is_recording {
            return numbers.pop_front().unwrap_or_else(|| self.source.next_u64());
        }
        let number = self.source.next_u64();
        if numbers.len() < MAX_RECORDED {
            numbers.push_back(number);
        }
        number
    }
}

impl Tape {
    fn insert(engine: &mut Arc<SqlEngine>, is_recording: bool, numbers: Vec<u64>) -> Arc<Tape> {
        let rng = &mut Arc::make_mut(engine).env.rng;
        let numbers = Mutex::new(numbers.into());
        let tape = Arc::new(Tape { source: rng.clone(), is_recording, numbers });
        *rng = tape.clone();
        tape
    }

    fn numbers(&self) -> MutexGuard<'_, VecDeque<u64>> {
        self.numbers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the random numbers of the statements that use this handle of the engine.
    pub fn record(engine: &mut Arc<SqlEngine>) -> Arc<Tape> {
        Tape::insert(engine, true, Vec::new())
    }

    /// Returns the draws since the last call.
    pub fn take(&self, resources: &SessionResources) -> Draws {
        let values = resources.sequences.take_drawn().into_iter();
        Draws {
            random: self.numbers().drain(..).collect(),
            values: values
                .map(|(id, version, value)| SequenceValue { id: id.0, version, value })
                .collect(),
        }
    }
}

impl Draws {
    /// Makes the next statements use these values before they draw any, in place of earlier such values.
    pub fn repeat(self, engine: &mut Arc<SqlEngine>, resources: &SessionResources) {
        let values = self.values.into_iter().map(|it| (TableId(it.id), it.version, it.value));
        resources.sequences.replace_ahead(values.collect());
        if !self.random.is_empty() {
            Tape::insert(engine, false, self.random);
        }
    }
}
