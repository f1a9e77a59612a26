//! Replication slots: the stored positions of the consumers of logical replication.
//!
//! A slot has three rows: its definition, its progress, and the heartbeat of its owner, which is a
//! claim (`claim`). Backups copy none of them.
//!
//! - SLOTS-1. Only a slot's owner moves or removes it. It checks its heartbeat in the same
//!   transaction and commits before that expires, so it cannot overwrite a later owner.
//! - SLOTS-2. The position and its protection from garbage collection change in one transaction.
//! - SLOTS-3. The protection expires one retention after the position, and the slot is then *lost*.
//!   An extension commits before the expiry, so a lost slot stays lost.
//! - SLOTS-4. A temporary slot exists exactly as long as its creator's claim.

mod record;

mod rows;

mod owner;

use std::collections::BTreeSet;
use std::time::Duration;

use sql_catalog::descriptor::database::DatabaseId;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::Timestamp;
use txn::db::{CommitDeadline, Condition, Db, TxnError, TxnHandle, TxnOptions};

pub use owner::{KeepDatabase, Limits, NewSlot, OwnedSlot, check_name};
use record::Progress;
pub use record::invalidated;
pub use record::{Loss, Position, Slot};

async fn read_all(db: &Db) -> Result<Vec<Slot>, TxnError> {
    db.run(TxnOptions::default(), |txn| Box::pin(rows::all(txn))).await
}

/// Lists the cluster's slots in the order of their names.
#[txn::boxed]
pub async fn list(db: &Db) -> SqlResult<Vec<Slot>> {
    let mut slots = read_all(db).await.or_sql()?;
    slots.retain(|slot| !slot.has_ended());
    Ok(slots)
}

/// Returns the databases that have a slot which can be read.
pub async fn databases(txn: &mut TxnHandle) -> Result<BTreeSet<DatabaseId>, TxnError> {
    let slots = rows::all(txn).await?.into_iter();
    let readable = slots.filter(|slot| !slot.has_ended() && slot.loss.is_none());
    Ok(readable.map(|slot| slot.database).collect())
}

/// Removes the slots of a database that is being dropped, and so has no sessions.
#[txn::boxed]
pub async fn drop_all_in(txn: &mut TxnHandle, database: DatabaseId) -> SqlResult<()> {
    let names = rows::names(txn).await.or_sql()?;
    let mut own = names.iter().filter(|(_, of)| *of == database);
    own.try_for_each(|(name, _)| rows::delete(txn, name)).or_sql()
}

/// Returns the expiry that a slot's protection should have. `None` leaves the retention alone.
fn due_expiry(slot: &Slot, retention: Option<Duration>) -> Timestamp {
    match (slot.loss, retention) {
        (Some(_), _) => Timestamp::ZERO,
        (None, Some(retention)) => slot.position.oldest_read.saturating_add(retention),
        (None, None) => slot.retained_until,
    }
}

/// Removes ended slots and the protections of lost ones, and applies a changed retention to the
/// others. Returns the slots that it found.
#[txn::boxed]
pub async fn sweep(db: &Db, retention: Option<Duration>) -> Result<Vec<Slot>, TxnError> {
    let mut slots = read_all(db).await?;
    let is_due =
        |slot: &&Slot| slot.has_ended() || slot.retained_until != due_expiry(slot, retention);
    let due: Vec<String> = slots.iter().filter(is_due).map(|slot| slot.name.clone()).collect();
    for name in due {
        db.run(TxnOptions::default(), move |txn| Box::pin(tidy(txn, name.clone(), retention)))
            .await?;
    }
    slots.retain(|slot| !slot.has_ended());
    Ok(slots)
}

async fn tidy(
    txn: &mut TxnHandle,
    name: String,
    retention: Option<Duration>,
) -> Result<(), TxnError> {
    let Some((slot, progress)) = rows::get(txn, &name).await? else { return Ok(()) };
    if slot.has_ended() {
        return rows::delete(txn, &name);
    }
    let until = due_expiry(&slot, retention);
    if until == slot.retained_until {
        return Ok(());
    }
    if slot.loss.is_none() {
        txn.require(Condition::Before(CommitDeadline::new(slot.retained_until)));
    }
    let changed = Progress { retained_until: until.raw(), ..progress };
    rows::put_progress(txn, &name, slot.database, &changed)
}
