//! A session's access to slots: the right to use them, its temporary slots, and the audit trail.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::Either;
use sql_auth::audit::AuditEvent;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_catalog_store::recording;
use sql_catalog_store::store::roles_now;
use sql_records::slots::{self, Limits, NewSlot, OwnedSlot, Slot};
use sql_replication::{Decoder, Lsn, Plugin, Position, Request};
use sql_rows::row;
use sql_settings::settings::cluster::{MAX_SLOTS, SLOT_RETENTION};
use sql_statement::context::SessionContext;
use sql_statement::context::monitoring::users_of_any;
use sql_statement::context::roles::authority::denied;
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::feed::FeedOptions;

use crate::session::audit::SessionLog;

/// The bounds while their cluster settings are not set.
pub(super) const DEFAULT_LIMITS: Limits =
    Limits { slots: 64, retention: Duration::from_secs(24 * 3_600) };
/// How long a session waits for a slot in use. Its last owner may have just disconnected.
const PATIENCE: Duration = Duration::from_secs(1);
/// The interval between attempts to take such a slot.
const AGAIN: Duration = Duration::from_millis(100);
/// How long a new slot waits for the transactions that have begun to write. It exceeds the lag of
/// the closed timestamp.
const WRITERS_PATIENCE: Duration = Duration::from_secs(5);

/// A slot that the session owns. Dropping the last reference releases it, or removes a temporary one.
pub(super) type Held = Arc<tokio::sync::Mutex<OwnedSlot>>;

/// A session's slots.
pub(in crate::session) struct SessionSlots {
    log: SessionLog,
    /// At most `max_replication_slots`.
    temporary: Mutex<BTreeMap<String, Held>>,
    changes: AtomicU64,
}

pub(super) fn limits(engine: &SqlEngine) -> Limits {
    let values = engine.db.settings().values();
    Limits {
        slots: MAX_SLOTS.number(&values).map_or(DEFAULT_LIMITS.slots, |slots| slots as usize),
        retention: SLOT_RETENTION.duration(&values).unwrap_or(DEFAULT_LIMITS.retention),
    }
}

pub(super) fn position_of(slot: &Slot) -> Position {
    let slots::Position { start_lsn, start_after, start_tag, confirmed_lsn, .. } = slot.position;
    Position {
        start: Lsn(start_lsn),
        after: start_after,
        first_tag: start_tag,
        confirmed: Lsn(confirmed_lsn),
    }
}

pub(super) fn stored(position: Position) -> slots::Position {
    slots::Position {
        start_lsn: position.start.0,
        start_after: position.after,
        start_tag: position.first_tag,
        confirmed_lsn: position.confirmed.0,
        oldest_read: position.oldest_read(),
    }
}

/// Fails with 42501 unless `role` is a superuser or has REPLICATION, which is not inherited
/// (SESSION-REPLICATION-1).
pub(super) async fn check_right(engine: &SqlEngine, role: u32, to: &str) -> SqlResult<()> {
    if role == BOOTSTRAP_ROLE {
        return Ok(());
    }
    let roles = roles_now(&engine.db).await?.unwrap_or_default();
    match roles.role(role).is_some_and(|role| role.options.superuser || role.options.replication) {
        true => Ok(()),
        false => Err(denied(format!("must be superuser or replication role to {to}"))),
    }
}

/// Waits for the transactions that wrote to some tables before those recorded their changes. One that
/// outlasts the wait sends the net changes of its earlier statements (RECORDING-2).
async fn await_writers(cx: &SessionContext<'_>, tables: &[TableId]) -> SqlResult<()> {
    if tables.is_empty() {
        return Ok(());
    }
    let clock = &cx.engine.env.clock;
    let until = clock.monotonic() + WRITERS_PATIENCE;
    let writers = || users_of_any(cx.engine.clone(), tables.to_vec(), true, cx.connection_id);
    let mut awaited = writers().await;
    while !awaited.is_empty() && clock.monotonic() < until {
        cx.interrupt.wait(AGAIN).await?;
        let remaining = writers().await;
        awaited.retain(|writer| remaining.contains(writer));
    }
    Ok(())
}

/// Makes all further writes to the database commit after `start`. A transaction that has begun
/// earlier, or on a node with a slower clock, could otherwise commit before it and miss the stream.
async fn exclude_earlier_commits(cx: &SessionContext<'_>, start: Lsn) -> SqlResult<()> {
    let data = row::prefix_span(&row::database_prefix(cx.engine.database));
    let until = start.snapshot();
    let from = until.prev().unwrap_or_default();
    let mut feed = cx.engine.db.subscribe_spans(vec![data], from, FeedOptions::default());
    let read = std::pin::pin!(async {
        while feed.resolved() < until {
            if feed.catch_up(until).await.is_err() {
                return std::future::pending().await;
            }
        }
    });
    // If an open transaction or a failure delays the read, the closed timestamp has the same effect.
    match futures::future::select(read, std::pin::pin!(cx.interrupt.wait(WRITERS_PATIENCE))).await {
        Either::Left(_) => Ok(()),
        Either::Right((waited, _)) => waited,
    }
}

/// Gives up a slot. A temporary slot stays with its session.
pub(super) async fn release(held: Held) -> SqlResult<()> {
    match Arc::try_unwrap(held) {
        Ok(only) => only.into_inner().release().await,
        Err(temporary) => store_noted(&mut *temporary.lock().await).await,
    }
}

async fn store_noted(owned: &mut OwnedSlot) -> SqlResult<()> {
    if owned.needs_store() { owned.store().await } else { Ok(()) }
}

/// True for the error of a decoder whose history has been collected.
pub(super) fn is_loss(error: &SqlError) -> bool {
    error.state == SqlState::SNAPSHOT_TOO_OLD
}

/// Records the request's publications in the slot. If it was last read with others, the slot gets
/// a new start at the request's position. Returns the slot's position.
pub(super) async fn adopt_publications(
    engine: &Arc<SqlEngine>,
    held: &Held,
    request: &mut Request,
) -> SqlResult<Position> {
    let mut owned = held.lock().await;
    let mut position = position_of(owned.slot());
    let earlier = owned.slot().publications.clone();
    if earlier == request.options.publications() {
        return Ok(position);
    }
    if !earlier.is_empty() {
        position = match Decoder::new_start(engine, &earlier, request).await {
            Err(error) if is_loss(&error) => return Err(owned.lose().await),
            start => start?,
        };
        request.position = position;
    }
    let retention = limits(engine).retention;
    owned.switch_to(request.options.publications(), stored(position), retention).await?;
    Ok(position)
}

impl SessionSlots {
    pub(in crate::session) fn new(log: SessionLog) -> SessionSlots {
        SessionSlots { log, temporary: Mutex::default(), changes: AtomicU64::new(0) }
    }

    fn temporary(&self) -> MutexGuard<'_, BTreeMap<String, Held>> {
        self.temporary.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts the calls that may have changed a slot. No retry may cross a change of it
    /// (SESSION-REPLICATION-2).
    pub(in crate::session) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }

    pub(super) fn note_change(&self) {
        self.changes.fetch_add(1, Ordering::Relaxed);
    }

    /// Removes the temporary slots, in the background.
    pub(in crate::session) fn close(&self) {
        self.temporary().clear();
    }

    /// Starts the audit record of a use of the slot `name`.
    pub(super) fn audit(&self, cx: &SessionContext<'_>, name: &str, text: &str) -> SqlResult<Use> {
        let user = cx.identity.connected.name();
        let role = cx.identity.name(cx.settings.present());
        self.log.check_room(user)?;
        let event = self.log.event("replication", cx.connection_id, [user, role, cx.database]);
        let event = event.with("slot", &name[..name.floor_char_boundary(128)]);
        Ok(Use { log: self.log.clone(), event: Some(event), text: text.to_owned() })
    }

    /// Creates a slot at the present. It is removed again unless it reaches [`SessionSlots::keep`].
    pub(super) async fn create(
        &self,
        cx: &SessionContext<'_>,
        name: &str,
        plugin: &str,
        is_temporary: bool,
    ) -> SqlResult<OwnedSlot> {
        let engine = cx.engine;
        let plugin = Plugin::named(plugin)?.name().to_owned();
        slots::check_name(name)?;
        let tables = recording::start(&engine.leases, engine.database).await?;
        await_writers(cx, &tables).await?;
        let start = Lsn::current(engine).await?;
        let presence = engine.presence.clone();
        let new = NewSlot {
            name: name.to_owned(),
            database: engine.database,
            keep_database: Arc::new(move |txn| presence.as_ref().map_or(Ok(()), |it| it.bind(txn))),
            plugin,
            is_temporary,
            position: stored(Position::new(start)),
        };
        let owned =
            OwnedSlot::create(engine.leases.claims(), new, cx.connection_id, limits(engine))
                .await?;
        exclude_earlier_commits(cx, start).await?;
        Ok(owned)
    }

    /// Completes the creation of a slot.
    pub(super) async fn keep(&self, mut owned: OwnedSlot) {
        owned.persist();
        if owned.slot().is_temporary {
            let name = owned.slot().name.clone();
            self.temporary().insert(name, Arc::new(tokio::sync::Mutex::new(owned)));
        } else {
            // The slot exists either way, and an unreleased claim expires.
            let _ = owned.release().await;
        }
    }

    /// Takes a slot of the session's database. With `waits`, waits as long as it is in use.
    async fn take(&self, cx: &SessionContext<'_>, name: &str, waits: bool) -> SqlResult<Held> {
        let own = self.temporary().get(name).cloned();
        if let Some(own) = own {
            if own.lock().await.is_held() {
                return Ok(own);
            }
            // A temporary slot ends with its claim.
            self.temporary().remove(name);
        }
        let engine = cx.engine;
        let clock = &cx.engine.env.clock;
        let until = clock.monotonic() + PATIENCE;
        loop {
            let is_last = !waits && clock.monotonic() >= until;
            match OwnedSlot::acquire(
                engine.leases.claims(),
                name,
                engine.database,
                cx.connection_id,
            )
            .await
            {
                Err(error) if error.state == SqlState::OBJECT_IN_USE && !is_last => {}
                taken => return taken.map(|owned| Arc::new(tokio::sync::Mutex::new(owned))),
            }
            cx.interrupt.wait(AGAIN).await?;
        }
    }

    /// Takes a slot that is not lost, and returns it with its present state.
    pub(super) async fn open(
        &self,
        cx: &SessionContext<'_>,
        name: &str,
    ) -> SqlResult<(Held, Slot)> {
        let held = self.take(cx, name, false).await?;
        let slot = {
            let mut owned = held.lock().await;
            // The session has held a temporary slot since it was last read.
            if owned.slot().is_temporary {
                owned.store().await?;
            }
            owned.check()?;
            owned.slot().clone()
        };
        Ok((held, slot))
    }

    /// Drops a slot.
    pub(super) async fn remove(
        &self,
        cx: &SessionContext<'_>,
        name: &str,
        waits: bool,
    ) -> SqlResult<()> {
        let held = self.take(cx, name, waits).await?;
        self.temporary().remove(name);
        let only = Arc::into_inner(held).ok_or_else(|| SqlError::internal("the slot is in use"))?;
        only.into_inner().remove().await
    }
}

/// The audit record of one use of a slot. If the use is cancelled, its outcome is unknown.
pub(super) struct Use {
    log: SessionLog,
    event: Option<AuditEvent>,
    text: String,
}

impl Use {
    /// Records the outcome, and passes it on.
    pub(super) fn end<T>(mut self, result: SqlResult<T>) -> SqlResult<T> {
        let Some(event) = self.event.take() else { return result };
        let outcome = match &result {
            Ok(_) => "success",
            Err(error) if error.state == SqlState::STATEMENT_COMPLETION_UNKNOWN => "unknown",
            Err(error) => {
                self.log.record_failure(event, &self.text, error.state);
                return result;
            }
        };
        self.log.record_statement(&event, &self.text, &[("outcome", outcome)]);
        result
    }
}

impl Drop for Use {
    fn drop(&mut self) {
        if let Some(event) = self.event.take() {
            self.log.record_statement(&event, &self.text, &[("outcome", "unknown")]);
        }
    }
}
