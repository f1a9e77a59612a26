//! Keeps a node's view of the cluster's slots current, for metrics and the console.

use std::time::Duration;

use sql_catalog_store::recording;
use sql_records::slots;
use sql_records::survey::Work;
use sql_replication::Lsn;
use sql_settings::settings::cluster::{MAX_SLOTS, SLOT_RETENTION};
use sql_statement::engine::SqlEngine;

use super::holdings::{DEFAULT_LIMITS, limits};

/// A slot, as a node last read it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotStatus {
    /// The slot's name.
    pub name: String,
    /// `active`, `inactive` or `lost`.
    pub state: &'static str,
    /// The age of its confirmed position.
    pub lag: Duration,
    /// The time until it is lost, unless it moves.
    pub retention_left: Duration,
}

/// Lists the cluster's slots as of a few seconds ago.
pub fn slot_statuses(engine: &SqlEngine) -> Vec<SlotStatus> {
    let now = engine.env.clock.now().wall_ms();
    let status = |slot: slots::Slot| {
        let confirmed = Lsn(slot.position.confirmed_lsn).unix_millis();
        let (state, until) = match (slot.loss, slot.active_pid) {
            (Some(_), _) => ("lost", 0),
            (None, Some(_)) => ("active", slot.retained_until.wall_ms()),
            (None, None) => ("inactive", slot.retained_until.wall_ms()),
        };
        SlotStatus {
            name: slot.name,
            state,
            lag: Duration::from_millis(now.saturating_sub(confirmed)),
            retention_left: Duration::from_millis(until.saturating_sub(now)),
        }
    };
    engine.monitor.slots().into_iter().map(status).collect()
}

/// Records the defaults that SHOW CLUSTER SETTINGS lists.
pub(in crate::session) fn show_defaults(engine: &SqlEngine) {
    MAX_SLOTS.show_default(engine.db.settings(), DEFAULT_LIMITS.slots);
    SLOT_RETENTION.show_default(engine.db.settings(), DEFAULT_LIMITS.retention.as_millis());
}

/// Sweeps the slots and their databases' notes, if the node's latest survey has found any.
pub(in crate::session) async fn patrol(engine: &SqlEngine) {
    if !engine.leases.survey().may_have(Work::Slots) {
        return engine.monitor.set_slots(Vec::new());
    }
    // A node that has not read the settings yet would apply the default, and could lose slots.
    let retention = (engine.db.settings().revision() > 0).then(|| limits(engine).retention);
    // The next patrol retries on failure.
    if let Ok(found) = slots::sweep(&engine.db, retention).await {
        engine.monitor.set_slots(found);
    }
    let turns = recording::take_turns(&engine.db).await.unwrap_or_default();
    if turns.is_empty() {
        return;
    }
    let leases = engine.leases.clone();
    let upkeep = async move {
        for turn in turns {
            if let Err(error) = turn.run(&leases).await {
                tracing::debug!(%error, "the upkeep of change recording failed");
            }
        }
    };
    engine.env.tasks.spawn("change recording", Box::pin(upkeep));
}
