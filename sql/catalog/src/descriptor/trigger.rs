//! Triggers: functions that are called when a table is written.
//!
//! - T1. A table has its triggers in its descriptor, in the order of their names, which is the order in which they fire. Whoever writes
//!   the table knows by that alone that there are some.
//! - T2. A trigger FOR EACH ROW of a partitioned table is one of each partition, with an oid of its own and the other's as its parent.

use super::{ColumnId, Deferral, TableDescriptor};
use crate::function::Callable;

/// A trigger.
#[derive(Clone, Debug, PartialEq)]
pub struct TriggerDescriptor {
    /// Its oid in `pg_trigger`.
    pub oid: u32,
    /// Its name, which no other of its table has.
    pub name: String,
    /// What it calls.
    pub function: Callable,
    /// What that is given: `TG_ARGV`.
    pub arguments: Vec<String>,
    /// When it fires.
    pub timing: Timing,
    /// At what.
    pub events: Events,
    /// UPDATE OF: only if one of these is assigned to; none is any.
    pub columns: Vec<ColumnId>,
    /// FOR EACH ROW, and not once a statement.
    pub is_row: bool,
    /// WHEN: a condition over `old` and `new`, as text that parses and binds again.
    pub condition: Option<String>,
    /// The name by which the function knows all rows as they were.
    pub old_table: Option<String>,
    /// The same as they have become.
    pub new_table: Option<String>,
    /// It is a constraint, which may fire as late as at the commit.
    pub constraint: Option<Deferral>,
    /// The table that a constraint is said to be about, too (FROM). It means nothing.
    pub about: Option<u32>,
    /// Whether it fires.
    pub enabled: Enabled,
    /// Of a partition: the trigger above that it is a part of.
    pub parent: Option<u32>,
}

/// When a trigger fires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timing {
    /// Before a row is written, or before the statement.
    Before,
    /// When the statement is done.
    After,
    /// Instead of what cannot be done to a view.
    InsteadOf,
}

/// Something that is done to a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "each is the statement of the same name")]
pub enum Event {
    Insert,
    Delete,
    Update,
    Truncate,
}

/// Some of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Events(u8);

/// Whether a trigger fires, by the session's `session_replication_role`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Enabled {
    /// Unless that is `replica`.
    #[default]
    Origin,
    /// Never.
    Disabled,
    /// Only if that is `replica`.
    Replica,
    /// In any case.
    Always,
}

impl Timing {
    /// As `TG_WHEN` and a definition have it.
    pub fn keyword(self) -> &'static str {
        match self {
            Timing::Before => "BEFORE",
            Timing::After => "AFTER",
            Timing::InsteadOf => "INSTEAD OF",
        }
    }
}

impl Event {
    /// All, in the order in which a definition has them.
    pub const ALL: [Event; 4] = [Event::Insert, Event::Delete, Event::Update, Event::Truncate];

    /// As `TG_OP` has it.
    pub fn keyword(self) -> &'static str {
        match self {
            Event::Insert => "INSERT",
            Event::Delete => "DELETE",
            Event::Update => "UPDATE",
            Event::Truncate => "TRUNCATE",
        }
    }

    /// Its bit in `tgtype`.
    fn bit(self) -> u8 {
        match self {
            Event::Insert => 4,
            Event::Delete => 8,
            Event::Update => 16,
            Event::Truncate => 32,
        }
    }
}

impl Events {
    /// These.
    pub fn of(events: &[Event]) -> Events {
        Events(events.iter().fold(0, |bits, event| bits | event.bit()))
    }

    /// As `tgtype` has them.
    pub fn bits(self) -> u8 {
        self.0
    }

    /// Those of a number; none if it has other bits.
    pub fn of_bits(bits: u32) -> Option<Events> {
        let known = Events::of(&Event::ALL).0;
        u8::try_from(bits).ok().filter(|bits| bits & !known == 0).map(Events)
    }

    /// One is among them.
    pub fn has(self, event: Event) -> bool {
        self.0 & event.bit() != 0
    }

    /// They, in the order in which a definition has them.
    pub fn iter(self) -> impl Iterator<Item = Event> {
        Event::ALL.into_iter().filter(move |event| self.has(*event))
    }
}

impl Enabled {
    /// True if the trigger fires, given whether `session_replication_role` is `replica`.
    pub fn fires(self, is_replica: bool) -> bool {
        match self {
            Enabled::Origin => !is_replica,
            Enabled::Replica => is_replica,
            Enabled::Always => true,
            Enabled::Disabled => false,
        }
    }

    /// As `tgenabled` has it.
    pub fn letter(self) -> char {
        match self {
            Enabled::Origin => 'O',
            Enabled::Disabled => 'D',
            Enabled::Replica => 'R',
            Enabled::Always => 'A',
        }
    }
}

impl TriggerDescriptor {
    /// `tgtype`.
    pub fn type_bits(&self) -> i16 {
        let timing = match self.timing {
            Timing::Before => 2,
            Timing::After => 0,
            Timing::InsteadOf => 64,
        };
        i16::from(self.events.bits()) | timing | i16::from(self.is_row)
    }

    /// It fires after rows or statements of an event, and its function wants to see all rows.
    pub fn has_tables(&self) -> bool {
        self.old_table.is_some() || self.new_table.is_some()
    }
}

impl TableDescriptor {
    /// Gives a trigger its place (T1).
    pub fn put_trigger(&mut self, trigger: TriggerDescriptor) {
        self.triggers.retain(|known| known.oid != trigger.oid);
        let at = self.triggers.partition_point(|known| known.name < trigger.name);
        self.triggers.insert(at, trigger);
    }

    /// A trigger of this name.
    pub fn trigger(&self, name: &str) -> Option<&TriggerDescriptor> {
        self.triggers.iter().find(|trigger| trigger.name == name)
    }

    /// Of a view: a trigger does what is asked of it.
    pub fn has_instead(&self, event: Event) -> bool {
        let is_it = |trigger: &TriggerDescriptor| {
            trigger.timing == Timing::InsteadOf && trigger.events.has(event)
        };
        self.triggers.iter().any(is_it)
    }
}
