//! Creating, taking, moving and releasing a slot.

use std::sync::Arc;
use std::time::Duration;

use sql_catalog::descriptor::database::DatabaseId;
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Timestamp;
use txn::db::{CommitDeadline, Condition, TxnError, TxnHandle, TxnOptions};

use super::record::{Loss, Position, Progress, Slot};
use super::rows;
use crate::claim::{Claim, Claims, Kind, Record, Term};
use crate::keys::{self, SlotRow};

/// PostgreSQL's limit for names.
const MAX_NAME_BYTES: usize = 63;

/// The cluster's bounds on slots.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The number of slots.
    pub slots: usize,
    /// How far a slot may fall behind.
    pub retention: Duration,
}

/// Makes a transaction commit only while its database exists.
pub type KeepDatabase = Arc<dyn Fn(&mut TxnHandle) -> SqlResult<()> + Send + Sync>;

/// A slot to create.
#[derive(Clone)]
pub struct NewSlot {
    /// Its name.
    pub name: String,
    /// The creator's database.
    pub database: DatabaseId,
    /// Keeps the database from being dropped before the slot exists.
    pub keep_database: KeepDatabase,
    /// The output plugin's name.
    pub plugin: String,
    /// It ends with its owner.
    pub is_temporary: bool,
    /// Its first position.
    pub position: Position,
}

/// What becomes of a slot when its owner is done.
#[derive(Clone, Copy, PartialEq)]
enum Ending {
    Release,
    Remove,
}

/// The exclusive right to read and move a slot. Dropping it reclaims the slot in the background.
pub struct OwnedSlot {
    claims: Arc<Claims>,
    claim: Arc<Claim>,
    slot: Slot,
    /// A position that the next write stores, with the retention from there.
    unstored: Option<(Position, Duration)>,
    /// `None` if nothing is left to do.
    ending: Option<Ending>,
}

/// Fails with 42602 or 42622 unless PostgreSQL accepts the name for a slot.
pub fn check_name(name: &str) -> SqlResult<()> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    let shown = &name[..name.floor_char_boundary(2 * MAX_NAME_BYTES)];
    let error =
        |state, fault| SqlError::new(state, format!("replication slot name \"{shown}\" {fault}"));
    match name.len() {
        0 => Err(error(SqlState::INVALID_NAME, "is too short")),
        length if length > MAX_NAME_BYTES => Err(error(SqlState::new("42622"), "is too long")),
        _ if name.bytes().all(is_allowed) => Ok(()),
        _ => Err(error(SqlState::INVALID_NAME, "contains invalid character").hint(
            "Replication slot names may only contain lower case letters, numbers, and the underscore character.",
        )),
    }
}

fn unknown(name: &str) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_OBJECT, format!("replication slot \"{name}\" does not exist"))
}

fn not_owned(name: &str) -> SqlError {
    let text = format!("this session no longer holds replication slot \"{name}\"");
    SqlError::new(SqlState::OBJECT_IN_USE, text)
        .detail("The node could not renew its claim in time, so another may have taken the slot.")
}

fn new_claim(claims: &Arc<Claims>, name: &str) -> Arc<Claim> {
    let key = keys::slot(SlotRow::Heartbeat, name);
    claims.claim(Kind::REPLICATION_SLOT, key, claims.env.rng.next_u64())
}

impl OwnedSlot {
    /// Creates a slot that the session `pid` owns. Until [`OwnedSlot::persist`], dropping the result
    /// removes the slot.
    #[txn::boxed]
    pub async fn create(
        claims: &Arc<Claims>,
        new: NewSlot,
        pid: i32,
        limits: Limits,
    ) -> SqlResult<OwnedSlot> {
        check_name(&new.name)?;
        let slot = Slot {
            name: new.name,
            database: new.database,
            plugin: new.plugin,
            is_temporary: new.is_temporary,
            publications: Vec::new(),
            position: new.position,
            retained_until: new.position.oldest_read.saturating_add(limits.retention),
            loss: None,
            active_pid: Some(pid),
            inactive_since: None,
        };
        // If the write is cancelled or in doubt, dropping this removes what it may have created.
        let mut owned = OwnedSlot {
            claims: claims.clone(),
            claim: new_claim(claims, &slot.name),
            slot: slot.clone(),
            unstored: None,
            ending: Some(Ending::Remove),
        };
        let keep_database = new.keep_database;
        let written = owned.claim.write(TxnOptions::default(), move |txn, term| {
            let slot = slot.clone();
            let keep_database = keep_database.clone();
            Box::pin(async move {
                if let Err(error) = keep_database(txn) {
                    return Ok(Some(Err(error)));
                }
                insert(txn, &term, &slot, limits.slots).await.map(Some)
            })
        });
        let (written, _) = written.await.or_sql()?;
        // After a refusal, nothing uses the claim.
        if let Some(Err(refusal)) = written {
            owned.ending = None;
            return Err(refusal);
        }
        owned.claim.keep_alive();
        Ok(owned)
    }

    /// Takes a slot for the session `pid`. Fails with 55006 while it has another owner, and with
    /// 55000 if it does not belong to `database`.
    #[txn::boxed]
    pub async fn acquire(
        claims: &Arc<Claims>,
        name: &str,
        database: DatabaseId,
        pid: i32,
    ) -> SqlResult<OwnedSlot> {
        if name.len() > MAX_NAME_BYTES {
            check_name(name)?;
        }
        let claim = new_claim(claims, name);
        let name = name.to_owned();
        let written = claim.write(TxnOptions::default(), move |txn, term| {
            let name = name.clone();
            Box::pin(async move { take(txn, &term, &name, database, pid).await.map(Some) })
        });
        // After a refusal, nothing uses the claim. One whose write is in doubt expires.
        let (slot, _) = written.await.or_sql()?;
        let slot = slot.ok_or_else(|| SqlError::internal("no outcome for a slot"))??;
        claim.keep_alive();
        let ending = Some(Ending::Release);
        Ok(OwnedSlot { claims: claims.clone(), claim, slot, unstored: None, ending })
    }

    /// Lets a new slot outlive its owner, unless it is temporary.
    pub fn persist(&mut self) {
        if !self.slot.is_temporary {
            self.ending = Some(Ending::Release);
        }
    }

    /// Returns the slot as of the last write.
    pub fn slot(&self) -> &Slot {
        &self.slot
    }

    /// Fails if the slot is known to be lost, or the claim has expired on the local clock.
    pub fn check(&self) -> SqlResult<()> {
        match self.slot.loss {
            Some(loss) => Err(loss.error(&self.slot.name)),
            None if self.claim.is_alive() => Ok(()),
            None => Err(not_owned(&self.slot.name)),
        }
    }

    /// Returns false once the claim has expired on the local clock.
    pub fn is_held(&self) -> bool {
        self.claim.is_alive()
    }

    /// Notes a position for the next write. A slot never moves back.
    pub fn advance(&mut self, position: Position, retention: Duration) {
        let known = self.unstored.map_or(self.slot.position, |(known, _)| known);
        if position.confirmed_lsn > known.confirmed_lsn && position.oldest_read >= known.oldest_read
        {
            self.unstored = Some((position, retention));
        }
    }

    /// True if [`OwnedSlot::store`] would move the slot, or may find it lost.
    pub fn needs_store(&self) -> bool {
        self.unstored.is_some() || self.slot.retained_until <= self.claims.env.clock.now()
    }

    /// Stores the noted position. Fails with 55006 if the slot has another owner by now (SLOTS-1),
    /// and with 55000 if it is lost.
    #[txn::boxed]
    pub async fn store(&mut self) -> SqlResult<()> {
        self.write(self.unstored, None).await
    }

    /// Like [`OwnedSlot::store`], for a position that must not take effect later if this fails.
    #[txn::boxed]
    pub async fn move_to(&mut self, position: Position, retention: Duration) -> SqlResult<()> {
        self.write(Some((position, retention)), None).await
    }

    /// Like [`OwnedSlot::move_to`], for a position that is numbered by other publications.
    #[txn::boxed]
    pub async fn switch_to(
        &mut self,
        publications: &[String],
        position: Position,
        retention: Duration,
    ) -> SqlResult<()> {
        self.write(Some((position, retention)), Some(publications)).await?;
        self.slot.publications = publications.to_vec();
        Ok(())
    }

    async fn write(
        &mut self,
        unstored: Option<(Position, Duration)>,
        publications: Option<&[String]>,
    ) -> SqlResult<()> {
        let term = self.claim.term(Timestamp::ZERO);
        let mut slot = self.slot.clone();
        let is_switch = publications.is_some();
        if let Some(publications) = publications {
            slot.publications = publications.to_vec();
        }
        let stored = self.claims.db.run(TxnOptions::default(), move |txn| {
            let term = term.clone();
            let slot = slot.clone();
            Box::pin(async move {
                let Some(mut progress) = own_progress(txn, &term, &slot.name).await? else {
                    return Ok::<_, TxnError>(None);
                };
                if is_switch {
                    rows::put_definition(txn, &slot)?;
                }
                if apply(txn, &mut progress, unstored) {
                    rows::put_progress(txn, &slot.name, slot.database, &progress)?;
                }
                Ok(Some((progress, progress.loss(txn.read_ts()))))
            })
        });
        let stored: Option<(Progress, Option<Loss>)> = match stored.await {
            Err(TxnError::DeadlineExceeded) => None,
            stored => stored.or_sql()?,
        };
        let (progress, loss) = stored.ok_or_else(|| not_owned(&self.slot.name))?;
        self.slot.position = progress.position();
        self.slot.loss = loss;
        self.unstored = None;
        self.slot.retained_until = Timestamp::from_raw(progress.retained_until);
        loss.map_or(Ok(()), |loss| Err(loss.error(&self.slot.name)))
    }

    /// Records that the history which the slot needs is gone, and returns the error to report.
    #[txn::boxed]
    pub async fn lose(&mut self) -> SqlError {
        self.slot.loss = Some(Loss::Retention);
        self.unstored = None;
        let term = self.claim.term(Timestamp::ZERO);
        let slot = self.slot.clone();
        let marked = self.claims.db.run(TxnOptions::default(), move |txn| {
            let term = term.clone();
            let slot = slot.clone();
            Box::pin(async move {
                let Some(progress) = own_progress(txn, &term, &slot.name).await? else {
                    return Ok::<(), TxnError>(());
                };
                let lost = Progress { retained_until: 0, ..progress };
                rows::put_progress(txn, &slot.name, slot.database, &lost)
            })
        });
        // Without the mark, the next reader meets the same missing history.
        let _ = marked.await;
        Loss::Retention.error(&self.slot.name)
    }

    /// Stores the noted position and gives up the slot. A temporary slot is removed.
    #[txn::boxed]
    pub async fn release(mut self) -> SqlResult<()> {
        self.end().await.map(drop)
    }

    /// Removes the slot.
    #[txn::boxed]
    pub async fn remove(mut self) -> SqlResult<()> {
        self.ending = Some(Ending::Remove);
        match self.end().await? {
            true => Ok(()),
            false => Err(not_owned(&self.slot.name)),
        }
    }

    /// Returns false if the slot had another owner.
    async fn end(&mut self) -> SqlResult<bool> {
        let Some(ending) = self.ending else { return Ok(true) };
        let term = self.claim.term(Timestamp::ZERO);
        let slot = self.slot.clone();
        let unstored = self.unstored;
        let ended = self.claims.db.run(TxnOptions::default(), move |txn| {
            Box::pin(end(txn, term.clone(), slot.clone(), unstored, ending))
        });
        let was_owned = ended.await.or_sql()?;
        self.ending = None;
        Ok(was_owned)
    }
}

impl Drop for OwnedSlot {
    fn drop(&mut self) {
        let Some(ending) = self.ending else { return };
        let slot = self.slot.clone();
        let unstored = self.unstored;
        self.claim.release(TxnOptions::default(), move |txn, term| {
            let slot = slot.clone();
            Box::pin(async move { end(txn, term, slot, unstored, ending).await.map(drop) })
        });
    }
}

/// Writes a new slot, or returns a refusal and writes nothing.
async fn insert(
    txn: &mut TxnHandle,
    term: &Term,
    slot: &Slot,
    max_slots: usize,
) -> Result<SqlResult<()>, TxnError> {
    let name = slot.name.as_str();
    if rows::get(txn, name).await?.is_some_and(|(known, _)| !known.has_ended()) {
        let text = format!("replication slot \"{name}\" already exists");
        return Ok(Err(SqlError::new(SqlState::DUPLICATE_OBJECT, text)));
    }
    if rows::names(txn).await?.iter().filter(|(other, _)| other != name).count() >= max_slots {
        let text = "all replication slots are in use";
        return Ok(Err(SqlError::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, text)
            .hint("Free one or increase the cluster setting max_replication_slots.")));
    }
    rows::put_definition(txn, slot)?;
    let pid = slot.active_pid.unwrap_or(0);
    let retained_until = slot.retained_until.raw();
    let mut progress = Progress { pid, retained_until, ..Progress::default() };
    progress.set_position(slot.position);
    rows::put_progress(txn, name, slot.database, &progress)?;
    term.put_heartbeat(txn).map(Ok)
}

/// Becomes a slot's owner, or returns a refusal and writes nothing.
async fn take(
    txn: &mut TxnHandle,
    term: &Term,
    name: &str,
    database: DatabaseId,
    pid: i32,
) -> Result<SqlResult<Slot>, TxnError> {
    let found = rows::get(txn, name).await?.filter(|(slot, _)| !slot.has_ended());
    let Some((slot, progress)) = found else { return Ok(Err(unknown(name))) };
    if slot.database != database {
        let text = format!("replication slot \"{name}\" was not created in this database");
        return Ok(Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)));
    }
    if let Some(other) = slot.active_pid {
        let text = format!("replication slot \"{name}\" is active for PID {other}");
        return Ok(Err(SqlError::new(SqlState::OBJECT_IN_USE, text)));
    }
    rows::put_progress(txn, name, database, &Progress { pid, ..progress })?;
    term.put_heartbeat(txn)?;
    Ok(Ok(Slot { active_pid: Some(pid), inactive_since: None, ..slot }))
}

/// Reads the progress of a slot that `term` still owns, and makes the commit precede the claim's
/// expiry (SLOTS-1).
async fn own_progress(
    txn: &mut TxnHandle,
    term: &Term,
    name: &str,
) -> Result<Option<Progress>, TxnError> {
    let heartbeat = term.own_heartbeat(txn).await?;
    let Some(heartbeat) = heartbeat.filter(|own| !own.has_expired(txn.read_ts())) else {
        return Ok(None);
    };
    txn.require(Condition::Before(CommitDeadline::new(heartbeat.expiry())));
    rows::progress(txn, name).await
}

/// Moves `progress` to a position, unless the slot is lost. Returns whether it has changed.
fn apply(txn: &mut TxnHandle, progress: &mut Progress, to: Option<(Position, Duration)>) -> bool {
    let Some((position, retention)) = to else { return false };
    let is_later =
        (position.confirmed_lsn, position.start_lsn) > (progress.confirmed_lsn, progress.start_lsn);
    if progress.loss(txn.read_ts()).is_some() || !is_later {
        return false;
    }
    // The protection must have no gap (SLOTS-3).
    txn.require(Condition::Before(CommitDeadline::new(Timestamp::from_raw(
        progress.retained_until,
    ))));
    progress.set_position(position);
    // Only the sweep shortens the retention, because this node may not know the setting yet.
    let until = position.oldest_read.saturating_add(retention);
    progress.retained_until = progress.retained_until.max(until.raw());
    true
}

/// Reclaims or removes a slot. Returns false if `term` no longer owns it.
async fn end(
    txn: &mut TxnHandle,
    term: Term,
    slot: Slot,
    unstored: Option<(Position, Duration)>,
    ending: Ending,
) -> Result<bool, TxnError> {
    let Some(mut progress) = own_progress(txn, &term, &slot.name).await? else { return Ok(false) };
    if ending == Ending::Remove {
        return rows::delete(txn, &slot.name).map(|()| true);
    }
    apply(txn, &mut progress, unstored);
    progress.released_at = txn.read_ts().raw();
    rows::put_progress(txn, &slot.name, slot.database, &progress)?;
    txn.delete(term.key).map(|()| true)
}
