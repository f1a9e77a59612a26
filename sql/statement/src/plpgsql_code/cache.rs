//! The compiled functions of a session.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_values::memory::{Memory, Pool, Reservation};

use super::bindings::{Bindings, is_same};
use super::program::{Op, Program, Variable};

/// A session forgets all its compiled functions when they exceed this size.
const MAX_BYTES: usize = 16 << 20;
/// A session may keep this much however short of memory the node is.
const LEAST_BYTES: usize = 128 << 10;
/// Above that, it keeps more only while the node uses less than its budget divided by this number.
const NODE_PART: usize = 8;

/// A function's OID, and a number that separates its uses with different types. A wrong match costs
/// only time, because the bindings check the types.
pub(crate) type Key = (u32, u64);

/// The definition from which a function was compiled.
pub(crate) struct Definition {
    pub(crate) key: Key,
    pub(crate) routine: RoutineDescriptor,
    /// The transition tables of its trigger.
    pub(crate) tables: Vec<String>,
}

/// A program with its plans. One call at a time uses it.
pub(crate) struct Instance {
    pub(crate) program: Arc<Program>,
    pub(crate) bindings: Bindings,
    /// As errors show it: `f(integer)`.
    pub(crate) signature: Arc<str>,
    /// None for code that is not kept.
    definition: Option<Definition>,
    held: Option<Reservation>,
}

impl Instance {
    pub(crate) fn new(
        program: Arc<Program>,
        signature: Arc<str>,
        definition: Option<Definition>,
    ) -> Box<Instance> {
        let bindings = Bindings::new(program.sites);
        Box::new(Instance { program, bindings, signature, definition, held: None })
    }

    /// True if it was compiled from this definition. Version numbers would not do, because a
    /// rollback lets them be used again.
    fn is_of(&self, name: &str, routine: &RoutineDescriptor, tables: &[&str]) -> bool {
        self.definition.as_ref().is_some_and(|own| {
            own.routine == *routine
                && own.routine.types().zip(routine.types()).all(|(old, new)| is_same(old, new))
                && own.tables == tables
                && self.program.name == name
        })
    }

    fn bytes(&self) -> usize {
        let Program { ops, variables, sites, .. } = &*self.program;
        let text = self.definition.as_ref().map_or(0, |own| own.routine.text.len());
        3 * text
            + 2 * ops.len() * size_of::<Op>()
            + 2 * variables.len() * size_of::<Variable>()
            + sites * Bindings::SITE_BYTES
    }
}

#[derive(Default)]
struct Idle {
    instances: BTreeMap<Key, Vec<(usize, Box<Instance>)>>,
    bytes: usize,
}

/// The compiled functions that a session is not running. They are charged to its memory.
pub struct Functions {
    idle: Mutex<Idle>,
    memory: Pool,
}

impl Functions {
    /// Creates an empty cache for the session with this pool.
    pub fn new(memory: &Pool) -> Self {
        Functions { idle: Mutex::default(), memory: memory.clone() }
    }

    fn idle(&self) -> MutexGuard<'_, Idle> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets all functions.
    pub fn discard(&self) {
        *self.idle() = Idle::default();
    }

    /// Takes an instance of this definition, and drops those of earlier ones.
    pub(crate) fn take(
        &self,
        key: Key,
        name: &str,
        routine: &RoutineDescriptor,
        tables: &[&str],
    ) -> Option<Box<Instance>> {
        let mut idle = self.idle();
        loop {
            let (bytes, instance) = idle.instances.get_mut(&key)?.pop()?;
            idle.bytes -= bytes;
            if instance.is_of(name, routine, tables) {
                return Some(instance);
            }
        }
    }

    /// Keeps an instance whose call has ended, if there is room. `node` is the node's memory.
    pub(crate) fn keep(&self, mut instance: Box<Instance>, node: &Memory) {
        /// The map's entry for a key, which stays after its instances are gone.
        const KEY_BYTES: usize = 256;
        let Some(key) = instance.definition.as_ref().map(|own| own.key) else { return };
        let mut idle = self.idle();
        let bytes = instance.bytes();
        if idle.bytes + idle.instances.len() * KEY_BYTES + bytes > MAX_BYTES {
            *idle = Idle::default();
        }
        if instance.held.is_none() {
            let has_room = idle.bytes + bytes <= LEAST_BYTES
                || bytes <= MAX_BYTES && node.used() + bytes < node.limit() / NODE_PART;
            let mut held = self.memory.reserve();
            if !has_room || held.grow(bytes).is_err() {
                return;
            }
            instance.held = Some(held);
        }
        instance.bindings.release();
        idle.bytes += bytes;
        idle.instances.entry(key).or_default().push((bytes, instance));
    }
}
