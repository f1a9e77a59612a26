//! How triggers are stored.

use prost::Message;
use sql_catalog::descriptor::trigger::{Enabled, Events, Timing, TriggerDescriptor};
use sql_catalog::function::Callable;
use sql_values::error::SqlResult;

use super::{DEFERRALS, column_ids, corrupted, number_of, numbered, numbers};

/// A trigger of a table.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Trigger {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(string, tag = "2")]
    name: String,
    /// The function's descriptor ID, or zero for a built-in.
    #[prost(uint32, tag = "3")]
    group: u32,
    #[prost(uint32, tag = "4")]
    function: u32,
    #[prost(string, repeated, tag = "5")]
    arguments: Vec<String>,
    /// Index into [`TIMINGS`].
    #[prost(uint32, tag = "6")]
    timing: u32,
    /// Event bits, as in `tgtype`.
    #[prost(uint32, tag = "7")]
    events: u32,
    #[prost(uint32, repeated, tag = "8")]
    columns: Vec<u32>,
    #[prost(bool, tag = "9")]
    is_row: bool,
    #[prost(string, optional, tag = "10")]
    condition: Option<String>,
    #[prost(string, optional, tag = "11")]
    old_table: Option<String>,
    #[prost(string, optional, tag = "12")]
    new_table: Option<String>,
    /// For a constraint trigger, an index into `DEFERRALS`.
    #[prost(uint32, optional, tag = "13")]
    constraint: Option<u32>,
    #[prost(uint32, optional, tag = "14")]
    about: Option<u32>,
    /// Index into [`ENABLED`].
    #[prost(uint32, tag = "15")]
    enabled: u32,
    #[prost(uint32, optional, tag = "16")]
    parent: Option<u32>,
    #[prost(uint32, optional, tag = "380")]
    creator: Option<u32>,
}

/// Trigger timings, by stored code.
const TIMINGS: [Timing; 3] = [Timing::Before, Timing::After, Timing::InsteadOf];
/// Firing modes, by stored code.
pub(super) const ENABLED: [Enabled; 4] =
    [Enabled::Origin, Enabled::Disabled, Enabled::Replica, Enabled::Always];

pub(super) fn encode_trigger(trigger: &TriggerDescriptor) -> Trigger {
    Trigger {
        oid: trigger.oid,
        name: trigger.name.clone(),
        group: trigger.function.group,
        function: trigger.function.oid,
        arguments: trigger.arguments.clone(),
        timing: number_of(&TIMINGS, &trigger.timing),
        events: trigger.events.bits().into(),
        columns: numbers(&trigger.columns),
        is_row: trigger.is_row,
        condition: trigger.condition.clone(),
        old_table: trigger.old_table.clone(),
        new_table: trigger.new_table.clone(),
        constraint: trigger.constraint.map(|deferral| number_of(&DEFERRALS, &deferral)),
        about: trigger.about,
        enabled: number_of(&ENABLED, &trigger.enabled),
        parent: trigger.parent,
        creator: trigger.creator,
    }
}

pub(super) fn decode_trigger(trigger: Trigger) -> SqlResult<TriggerDescriptor> {
    let events = Events::of_bits(trigger.events);
    let deferral = trigger.constraint.map(|number| numbered(&DEFERRALS, number));
    Ok(TriggerDescriptor {
        oid: trigger.oid,
        name: trigger.name,
        function: Callable { group: trigger.group, oid: trigger.function },
        arguments: trigger.arguments,
        timing: numbered(&TIMINGS, trigger.timing)?,
        events: events.ok_or_else(|| corrupted("an unknown trigger event"))?,
        columns: column_ids(&trigger.columns)?,
        is_row: trigger.is_row,
        condition: trigger.condition,
        old_table: trigger.old_table,
        new_table: trigger.new_table,
        constraint: deferral.transpose()?,
        about: trigger.about,
        enabled: numbered(&ENABLED, trigger.enabled)?,
        parent: trigger.parent,
        creator: trigger.creator,
    })
}
