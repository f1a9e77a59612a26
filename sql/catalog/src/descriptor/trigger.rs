//! Trigger descriptors.
//!
//! - DESCRIPTOR-TRIGGER-1. A table's descriptor holds its triggers sorted by name, which is the
//!   firing order. Writers need no other lookup.
//! - DESCRIPTOR-TRIGGER-2. A row trigger on a partitioned table is cloned to each partition, with
//!   its own OID and the original as its parent.

use sql_values::extension::Extension;

use super::{ColumnId, Deferral, TableDescriptor};
use crate::function::Callable;

/// A trigger.
#[derive(Clone, Debug, PartialEq)]
pub struct TriggerDescriptor {
    /// Its oid in `pg_trigger`.
    pub oid: u32,
    /// The name, unique within the table.
    pub name: String,
    /// The trigger function.
    pub function: Callable,
    /// The function's `TG_ARGV`.
    pub arguments: Vec<String>,
    /// The role that created it, which may have been dropped. `None` for a superuser, and before
    /// cluster version 3.
    pub creator: Option<u32>,
    /// When it fires.
    pub timing: Timing,
    /// The events that fire it.
    pub events: Events,
    /// The UPDATE OF columns. Empty means any column.
    pub columns: Vec<ColumnId>,
    /// FOR EACH ROW, and not once a statement.
    pub is_row: bool,
    /// The WHEN condition over `old` and `new`, as bound SQL.
    pub condition: Option<String>,
    /// The name of the OLD transition table.
    pub old_table: Option<String>,
    /// The name of the NEW transition table.
    pub new_table: Option<String>,
    /// Set for a constraint trigger, which may be deferred until commit.
    pub constraint: Option<Deferral>,
    /// A constraint trigger's FROM table. It has no effect.
    pub about: Option<u32>,
    /// Whether it fires.
    pub enabled: Enabled,
    /// On a partition, the OID of the parent trigger.
    pub parent: Option<u32>,
}

/// When a trigger fires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timing {
    /// Before a row is written, or before the statement.
    Before,
    /// When the statement is done.
    After,
    /// In place of a write to a view.
    InsteadOf,
}

/// A trigger event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "each is the statement of the same name")]
pub enum Event {
    Insert,
    Delete,
    Update,
    Truncate,
}

/// A set of trigger events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Events(u8);

/// Whether a trigger fires, by the session's `session_replication_role`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Enabled {
    /// Fires unless the role is `replica`.
    #[default]
    Origin,
    /// Never.
    Disabled,
    /// Fires only if the role is `replica`.
    Replica,
    /// Always fires.
    Always,
}

impl Timing {
    /// Returns the keyword used in `TG_WHEN` and definitions.
    pub fn keyword(self) -> &'static str {
        match self {
            Timing::Before => "BEFORE",
            Timing::After => "AFTER",
            Timing::InsteadOf => "INSTEAD OF",
        }
    }
}

impl Event {
    /// All events, in the order that definitions print them.
    pub const ALL: [Event; 4] = [Event::Insert, Event::Delete, Event::Update, Event::Truncate];

    /// Returns the value of `TG_OP`.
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
    /// Creates a set from a list.
    pub fn of(events: &[Event]) -> Events {
        Events(events.iter().fold(0, |bits, event| bits | event.bit()))
    }

    /// Returns the event bits of `tgtype`.
    pub fn bits(self) -> u8 {
        self.0
    }

    /// Decodes a bit mask. Returns `None` if it has unknown bits.
    pub fn of_bits(bits: u32) -> Option<Events> {
        let known = Events::of(&Event::ALL).0;
        u8::try_from(bits).ok().filter(|bits| bits & !known == 0).map(Events)
    }

    /// Returns whether the set contains `event`.
    pub fn has(self, event: Event) -> bool {
        self.0 & event.bit() != 0
    }

    /// Yields the events in the order of `Event::ALL`.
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

    /// Returns the code used in `tgenabled`.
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
    /// Returns whether its function belongs to an extension.
    pub fn is_of(&self, extension: Extension) -> bool {
        Extension::of_oid(self.function.oid) == Some(extension)
    }

    /// `tgtype`.
    pub fn type_bits(&self) -> i16 {
        let timing = match self.timing {
            Timing::Before => 2,
            Timing::After => 0,
            Timing::InsteadOf => 64,
        };
        i16::from(self.events.bits()) | timing | i16::from(self.is_row)
    }

    /// Returns whether the trigger uses transition tables.
    pub fn has_tables(&self) -> bool {
        self.old_table.is_some() || self.new_table.is_some()
    }
}

impl TableDescriptor {
    /// Inserts or replaces a trigger, keeping name order (DESCRIPTOR-TRIGGER-1).
    pub fn put_trigger(&mut self, trigger: TriggerDescriptor) {
        self.triggers.retain(|known| known.oid != trigger.oid);
        let at = self.triggers.partition_point(|known| known.name < trigger.name);
        self.triggers.insert(at, trigger);
    }

    /// A trigger of this name.
    pub fn trigger(&self, name: &str) -> Option<&TriggerDescriptor> {
        self.triggers.iter().find(|trigger| trigger.name == name)
    }

    /// Returns whether this view has an INSTEAD OF trigger for `event`.
    pub fn has_instead(&self, event: Event) -> bool {
        let is_it = |trigger: &TriggerDescriptor| {
            trigger.timing == Timing::InsteadOf && trigger.events.has(event)
        };
        self.triggers.iter().any(is_it)
    }
}
