//! A write is acknowledged only once it is committed, and refused only if it is never applied.
//!
//! A retry can have the same id as its first attempt, so the checks compare counts.

use kv::env::WriteId;
use kv::ids::RangeId;
use kv::range::command::Command;
use txn::api::TxnStatus;

use super::Check;
use super::model::{Model, TxnId, Unapplied};

pub(super) fn proposed(model: &mut Model, write: WriteId) {
    model.writes.entry(write).or_default().unrefused += 1;
}

pub(super) fn applied(model: &mut Model, write: WriteId) -> Check {
    model.writes.entry(write).or_default().applied += 1;
    check_refusals(model, write)
}

pub(super) fn refused(model: &mut Model, write: WriteId) -> Check {
    model.writes.entry(write).or_default().unrefused -= 1;
    check_refusals(model, write)
}

fn check_refusals(model: &Model, write: WriteId) -> Check {
    let counts = &model.writes[&write];
    require!(
        counts.applied <= counts.unrefused,
        "KV-RAFT-3",
        "{write:?} was applied although it was refused or never proposed"
    );
    Ok(())
}

pub(super) fn acknowledged(model: &mut Model, write: WriteId) -> Check {
    if model.writes.entry(write).or_default().applied > 0 {
        return Ok(());
    }
    let range = &*model.range(write.range)?;
    let is_write = |entry: &&Unapplied| {
        Command::from_entry_data(&entry.data)
            .is_some_and(|command| WriteId::of(write.range, &command) == write)
    };
    let unapplied = range.copies.range((range.last_index() + 1, 0)..).map(|(_, entry)| entry);
    let is_committed = unapplied.filter(is_write).any(|entry| range.is_committed(&entry.nodes));
    require!(
        is_committed,
        "KV-STORE-1",
        "{write:?} was acknowledged but is neither applied nor synced by a quorum"
    );
    Ok(())
}

/// A deferred request was told that the transaction's record is committed.
pub(super) fn record_committed(model: &mut Model, range: RangeId, id: TxnId) -> Check {
    if model.txn(id).record.as_ref().is_none_or(|record| record.status() != TxnStatus::Staging) {
        return Ok(());
    }
    // An answer may precede the application of its entry.
    let range = &*model.range(range)?;
    let mut unapplied = range.copies.range((range.last_index() + 1, 0)..);
    require!(
        unapplied.any(|(_, entry)| range.is_committed(&entry.nodes)),
        "DEFERRED-2",
        "the record of {id:x} was reported committed while it is still staged"
    );
    Ok(())
}
