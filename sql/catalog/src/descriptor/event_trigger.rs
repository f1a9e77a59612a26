//! Event triggers. Each has a descriptor in [`NO_SCHEMA`](super::unscoped::NO_SCHEMA).

use super::trigger::Enabled;
use super::{Descriptor, ObjectDefinition};
use crate::function::Callable;
pub use crate::function::TriggerEvent;

/// The OID of `pg_event_trigger`.
pub const PG_EVENT_TRIGGER: u32 = 3_466;

const NAME_SUFFIX: &str = "\0v";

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
