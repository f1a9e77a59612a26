//! Closed timestamps: once any replica would serve one, no write may appear at or below it.

use kv::ids::RangeId;
use kv::range::command::{Command, CommandKind};

use super::Check;
use super::model::{Model, Position, Shape, time};

/// A lease holder must not propose a write at a closed timestamp, even one that is then rejected.
pub(super) fn check_command(model: &Model, command: &Command, before: &Position) -> Check {
    let Some(CommandKind::Batch(batch)) = &command.kind else { return Ok(()) };
    let (shape, ts) = (&before.shape, command.write_ts);
    let (start, end) = shape.span();
    if ts == 0 || command.lease_sequence != shape.lease().sequence || shape.is_frozen() {
        return Ok(());
    }
    for op in batch.ops.iter().filter(|op| start <= op.key && op.key < end) {
        let closed = model.closed.get(&op.key).max(command.closed_ts);
        require!(
            ts > closed,
            "TRACKER-1",
            "{} has a write at {}, but {} is closed",
            shape.descriptor.id(),
            time(ts),
            time(closed)
        );
    }
    Ok(())
}

/// Records that a timestamp is closed on a range's keys.
pub(super) fn promise(model: &mut Model, shape: &Shape, ts: u64) -> Check {
    require!(
        ts <= model.leased.max(shape.span()),
        "CLOSED-TS-3",
        "{} closed {}, beyond the end of its lease",
        shape.descriptor.id(),
        time(ts)
    );
    model.closed.raise(shape.span(), ts);
    Ok(())
}

/// A replica that has applied `index` serves, or would serve, a read at `ts` without a lease.
pub(super) fn readable(model: &mut Model, id: RangeId, index: u64, ts: u64) -> Check {
    let range = model.range(id)?;
    for later in index + 1..=range.last_index() {
        if range.at(later - 1)?.closed >= ts {
            break;
        }
        require!(
            range.at(later)?.write_ts.is_none_or(|written| written > ts),
            "CLOSED-TS-1",
            "{id} is readable at {} but has not applied the write at index {later}",
            time(ts)
        );
    }
    let shape = range.at(index)?.shape.clone();
    promise(model, &shape, ts)
}

/// The current lease holder, which keeps writes above `floor`, must honour every promise.
pub(super) fn check_holder(model: &mut Model, id: RangeId, index: u64, floor: u64) -> Check {
    let range = model.range(id)?;
    let shape = range.at(index)?.shape.clone();
    if shape.version() != range.last().shape.version() || range.is_merged_away {
        return Ok(());
    }
    // After a takeover the timestamp cache keeps writes above the start of the lease.
    let floor = time(floor.max(model.taken_over.max(shape.span())));
    let closed = time(model.closed.max(shape.span()));
    require!(
        floor >= closed,
        "CLOSED-TS-1 to CLOSED-TS-3",
        "the holder of {id} allows writes above {floor}, but a replica treats {closed} as closed"
    );
    Ok(())
}
