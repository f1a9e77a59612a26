//! Lets several transactions hold one schema lock against writers, for LOCK TABLE IN SHARE MODE.
//!
//! - SHARING-1. The *members* have one owner number, and a heartbeat each. The schema lock is held
//!   while any of those is unexpired, and the last member deletes it.
//! - SHARING-2. A transaction joins only a schema lock that is shut and cut off, and that its first
//!   member has made *joinable*.
//! - SHARING-3. Before a member writes or changes the table, it waits until it is the only one, and
//!   closes the schema lock to others. It is then an ordinary owner.
//! - SHARING-4. A transaction that waits for members holds a [`Ticket`]. While a ticket is in force,
//!   no transaction joins the schema lock or takes it for sharing, except to break a deadlock.

use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::database::ClusterId;
use sql_records::claim::{self, Claim, Heartbeat, Kind, Record};
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::db::{TxnError, TxnHandle, TxnOptions};

use super::{SchemaLockGuard, Wait, WaitOptions, lost};
use crate::codec;
use crate::lease::Leases;
use crate::level::Level;
use crate::schema_lock_state::{SchemaLock, held_lock, members};

/// A member of a schema lock.
#[derive(Clone, Copy)]
pub(crate) struct Share {
    owner: u64,
    /// Follows the table in the key of its heartbeat. The first member has none.
    suffix: Option<u64>,
}

impl Share {
    fn key(self, table: ClusterId) -> Bytes {
        let suffix = self.suffix.map(u64::to_be_bytes);
        keys::heartbeat(table).into_iter().chain(suffix.into_iter().flatten()).collect()
    }

    /// Enforces SHARING-3. Two members that both wait here are a deadlock, as in PostgreSQL.
    pub(crate) async fn end(
        self,
        leases: &Arc<Leases>,
        table: ClusterId,
        options: WaitOptions,
    ) -> SqlResult<()> {
        let mut wait = Wait::new(leases, table, options);
        loop {
            let closed = leases.db().run(TxnOptions::default(), move |txn| {
                Box::pin(async move {
                    if has_others(txn, table, self.owner, &self.key(table)).await? {
                        return Ok::<_, TxnError>(None);
                    }
                    set_joinable(txn, table, self.owner, false).await.map(Some)
                })
            });
            match closed.await.or_sql()? {
                Some(true) => return Ok(()),
                Some(false) => return Err(lost()),
                None => {
                    wait.pause().await?;
                    wait.queue().await?;
                }
            }
        }
    }
}

/// A waiter's claim to go before later sharers (SHARING-4). It is a heartbeat that no schema lock
/// names, so it holds none.
pub(super) struct Ticket(Arc<Claim>);

impl Ticket {
    /// Tickets sort after the members, so no number of them can hide a member from a bounded scan.
    fn prefix(table: ClusterId) -> Bytes {
        Share { owner: 0, suffix: Some(u64::MAX) }.key(table)
    }

    pub(super) async fn take(leases: &Leases, table: ClusterId) -> SqlResult<Ticket> {
        let owner = leases.env().rng.next_u64();
        let key = Self::prefix(table).into_iter().chain(owner.to_be_bytes()).collect();
        // If the write is cancelled, it may still take effect.
        let ticket = Ticket(leases.claims.claim(Kind::SCHEMA_LOCK, key, owner));
        let written = ticket.0.write(TxnOptions::default(), |txn, term| {
            Box::pin(std::future::ready(term.put_heartbeat(txn).map(Some)))
        });
        written.await.or_sql()?;
        ticket.0.keep_alive();
        Ok(ticket)
    }

    /// Returns whether a table has a ticket in force.
    pub(super) async fn exists(txn: &mut TxnHandle, table: ClusterId) -> Result<bool, TxnError> {
        let prefix = Self::prefix(table);
        let rows = members(txn, table).await?;
        for row in rows.iter().filter(|row| row.key.starts_with(&prefix)) {
            let ticket: Heartbeat = codec::decode(&row.value).map_err(codec::invalid)?;
            if !ticket.has_expired(txn.read_ts()) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.0.release(TxnOptions::default(), |txn, term| {
            Box::pin(std::future::ready(txn.delete(term.key)))
        });
    }
}

/// Returns whether an owner has a live member besides the one with the `own` key. Deletes the
/// heartbeats of dead ones.
pub(super) async fn has_others(
    txn: &mut TxnHandle,
    table: ClusterId,
    owner: u64,
    own: &Bytes,
) -> Result<bool, TxnError> {
    let rows = members(txn, table).await?;
    let live = claim::sweep::<Heartbeat>(txn, rows)?;
    Ok(live.iter().any(|(key, heartbeat)| heartbeat.owner == owner && key != own))
}

/// Returns false if the owner has lost the schema lock.
async fn set_joinable(
    txn: &mut TxnHandle,
    table: ClusterId,
    owner: u64,
    is_joinable: bool,
) -> Result<bool, TxnError> {
    let key = keys::schema_lock(table);
    let found = codec::get::<SchemaLock>(txn, key.clone()).await?;
    let Some(row) = found.filter(|row| row.owner == owner) else { return Ok(false) };
    txn.put(key, codec::encode(&SchemaLock { has_members: true, is_joinable, ..row }))?;
    Ok(true)
}

impl SchemaLockGuard {
    /// Makes a schema lock that is shut and cut off joinable (SHARING-2), unless it has members.
    pub(crate) async fn offer(&mut self) -> SqlResult<Share> {
        if let Some(share) = self.share {
            return Ok(share);
        }
        let table = self.table;
        let owner = self.claim.owner;
        // If the write is cancelled, it may still take effect.
        let share = *self.share.insert(Share { owner, suffix: None });
        let offered = self
            .leases
            .db()
            .run(TxnOptions::default(), move |txn| Box::pin(set_joinable(txn, table, owner, true)));
        if offered.await.or_sql()? { Ok(share) } else { Err(lost()) }
    }

    /// Becomes a member of a table's schema lock, if that is joinable (SHARING-2) and the caller
    /// need not queue (SHARING-4).
    pub(super) async fn join(
        leases: &Arc<Leases>,
        table: ClusterId,
        queues: bool,
    ) -> SqlResult<Option<Self>> {
        let found = leases.db().run(TxnOptions::default(), move |txn| {
            Box::pin(async move {
                match queues && Ticket::exists(txn, table).await? {
                    true => Ok(None),
                    false => held_lock(txn, table).await,
                }
            })
        });
        let Some(found) = found.await.or_sql()?.filter(|it| it.is_joinable) else {
            return Ok(None);
        };
        let share = Share { owner: found.owner, suffix: Some(leases.env().rng.next_u64()) };
        let guard = SchemaLockGuard {
            leases: leases.clone(),
            table,
            claim: leases.claims.claim(Kind::SCHEMA_LOCK, share.key(table), share.owner),
            level: Level::Writes,
            is_cut_off: true,
            share: Some(share),
        };
        let written = guard.claim.write(TxnOptions::default(), move |txn, term| {
            Box::pin(async move {
                let found = held_lock(txn, table).await?;
                match found.is_some_and(|it| it.is_joinable && it.owner == term.owner) {
                    true => term.put_heartbeat(txn).map(Some),
                    false => Ok(None),
                }
            })
        });
        let (Some(()), at) = written.await.or_sql()? else { return Ok(None) };
        guard.claim.keep_alive();
        // The member next reads at the local time, which must not precede the writers' end.
        leases.env().clock.reach(at).await;
        Ok(Some(guard))
    }
}
