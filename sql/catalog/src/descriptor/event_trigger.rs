//! Event triggers. Each has a descriptor in [`NO_SCHEMA`](super::unscoped::NO_SCHEMA).

use super::trigger::Enabled;
use super::{Descriptor, ObjectDefinition};
use crate::function::Callable;

/// The OID of `pg_event_trigger`.
pub const PG_EVENT_TRIGGER: u32 = 3_466;

const NAME_SUFFIX: &str = "\0v";

/// The point in a DDL statement at which a trigger fires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TriggerEvent {
    /// Before the statement.
    Start,
    /// After the statement, if that has dropped objects.
    Drop,
    /// After the statement and its [`Self::Drop`] triggers.
    End,
}

impl TriggerEvent {
    /// Every event. Descriptors store a position in this list.
    pub const ALL: [Self; 3] = [Self::Start, Self::Drop, Self::End];

    /// Returns the name in SQL.
    pub fn name(self) -> &'static str {
        ["ddl_command_start", "sql_drop", "ddl_command_end"][self as usize]
    }
}

/// The definition that CREATE EVENT TRIGGER stores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventTrigger {
    /// When it fires.
    pub event: TriggerEvent,
    /// The command tags for which it fires, in upper case. Empty for all.
    pub tags: Vec<String>,
    /// Its function.
    pub function: Callable,
    /// The replication roles in which it fires.
    pub enabled: Enabled,
}

impl EventTrigger {
    /// Returns whether it fires for a command in a session with this replication role.
    pub fn fires(&self, tag: &str, is_replica: bool) -> bool {
        self.enabled.fires(is_replica)
            && (self.tags.is_empty() || self.tags.iter().any(|own| own == tag))
    }
}

/// Returns the descriptor name for an event trigger.
pub fn descriptor_name(name: &str) -> String {
    format!("{name}{NAME_SUFFIX}")
}

impl Descriptor {
    /// Returns the name and the definition, if this is an event trigger.
    pub fn event_trigger(&self) -> Option<(&str, &EventTrigger)> {
        match self.definition()? {
            ObjectDefinition::EventTrigger(own) => {
                Some((self.name.strip_suffix(NAME_SUFFIX)?, own))
            }
            _ => None,
        }
    }
}
