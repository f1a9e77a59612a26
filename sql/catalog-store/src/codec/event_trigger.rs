//! The stored form of an event trigger.

use prost::Message;
use sql_catalog::descriptor::event_trigger::{EventTrigger, TriggerEvent};
use sql_catalog::function::Callable;
use sql_values::error::SqlResult;

use super::trigger::ENABLED;
use super::{number_of, numbered};

#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredEventTrigger {
    /// Index into [`TriggerEvent::ALL`].
    #[prost(uint32, tag = "1")]
    event: u32,
    #[prost(string, repeated, tag = "2")]
    tags: Vec<String>,
    #[prost(uint32, tag = "3")]
    group: u32,
    #[prost(uint32, tag = "4")]
    function: u32,
    /// Index into [`ENABLED`].
    #[prost(uint32, tag = "5")]
    enabled: u32,
}

pub(super) fn encode(trigger: &EventTrigger) -> StoredEventTrigger {
    StoredEventTrigger {
        event: number_of(&TriggerEvent::ALL, &trigger.event),
        tags: trigger.tags.clone(),
        group: trigger.function.group,
        function: trigger.function.oid,
        enabled: number_of(&ENABLED, &trigger.enabled),
    }
}

pub(super) fn decode(stored: StoredEventTrigger) -> SqlResult<EventTrigger> {
    Ok(EventTrigger {
        event: numbered(&TriggerEvent::ALL, stored.event)?,
        tags: stored.tags,
        function: Callable { group: stored.group, oid: stored.function },
        enabled: numbered(&ENABLED, stored.enabled)?,
    })
}
