//! Sequence functions. Values are reserved in blocks, in separate transactions.
//!
//! ```text
//!  nextval ─▶ statement's block ─▶ session's CACHE ─▶ leaseholder's stock ─▶ one-phase transaction
//!  statement ends ─▶ unused values are returned if the sequence is unchanged
//! ```
//!
//! - CONTEXT-SEQUENCES-1. No value is issued twice. A block is used only after its reservation
//!   commits. After an ambiguous commit, it is abandoned and another is reserved.
//! - CONTEXT-SEQUENCES-2. A statement reserves blocks of 1, 1, 2, 4, … values ([`MAX_BLOCK`]) to
//!   avoid a commit per row. It returns unused values at its end, leaving no gap, but only if the
//!   sequence's stamp is unchanged. If the executor announces more calls, the block covers them.
//! - CONTEXT-SEQUENCES-3. As in PostgreSQL, a session reserves CACHE values at once and keeps them
//!   until the sequence is altered.
//! - CONTEXT-SEQUENCES-4. A transaction that created, altered or restarted a sequence reserves
//!   values itself. A separate one would block on it and must not see the change.
//! - CONTEXT-SEQUENCES-5. Concurrent calls that each need one value share a reservation
//!   ([`sql_catalog_store::sequence_queue`]).
//! - CONTEXT-SEQUENCES-6. A busy sequence has a stock ([`crate::sequence_reserve`]). A statement
//!   cannot return values to it, so it draws only those that it is about to use.
//! - CONTEXT-SEQUENCES-7. With `sequence_node_cache`, a node's sessions share a block
//!   ([`crate::node_blocks`]). Its values are unique but unordered across nodes. Other sessions
//!   never receive them.
//! - CONTEXT-SEQUENCES-8. A database with regions uses such blocks by default
//!   ([`crate::block_upkeep`]). A statement whose `setval` voids blocks there ends only when no
//!   node trusts them any more.
//! - CONTEXT-SEQUENCES-9. Unless it comes from a cache, a value that is issued under a row's lock
//!   exceeds those of the lock's earlier holders. One that was reserved before a lock, in the
//!   statement's block or by a declined call, is therefore issued only if the sequence has not moved on.
//!
//! HAZARD: deadlock detection does not see the wait for the reserving transaction. That transaction
//! must therefore wait for nothing but its sequence.

mod moved;
mod parent_tenant;
mod per_tenant;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use sql_catalog::descriptor::distribution::Slot;
use sql_catalog::descriptor::rights::{Privileges, Securable};
use sql_catalog::descriptor::roles::Authority;
use sql_catalog::descriptor::sequence::{Block, SequenceState};
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_catalog::function::{ParentTenant, SequenceRequest, TenantId};
use sql_catalog_store::sequence::{self, Place, Stored, not_a_sequence};
use sql_catalog_store::store::TxnCatalog;
use sql_exec::Sequences;
use sql_plan::Plan;
use sql_rows::{OrSql, from_txn};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;
use txn::Mutant;
use txn::db::{Db, TxnError, TxnHandle, TxnOptions};

pub use self::moved::UsedSequences;
use super::footprint::plan_writes::may_assign;
use super::transaction::Outer;
use super::{SessionContext, SessionResources};
use crate::call_state::CallState;
use crate::engine::SqlEngine;
use crate::sequence_reserve::{LOW_STOCK, Policy};
use crate::sequence_steps::{
    Known, Request, ReservedBlock, Step, StockUse, draw, found, missing, read_mark, set, take,
};
use crate::{block_upkeep, node_blocks, sequence_call};

/// Maximum block size.
const MAX_BLOCK: u64 = 1_024;
/// A statement whose blocks have grown beyond this size stops drawing single values
/// (CONTEXT-SEQUENCES-6).
const MAX_DRAWING_BLOCK: u64 = 512;
/// Sequences that a session remembers.
const MAX_KNOWN: usize = 10_000;
/// Maximum retries after an ambiguous reservation.
const MAX_TRIES: usize = 5;
/// The longest wait to return reserved values. The caller may itself be blocking their sequence.
const MAX_RETURN: Duration = Duration::from_millis(250);

/// Each value's sequence, the version of its descriptor, and the value.
pub(crate) type DrawnValues = VecDeque<(TableId, u64, i64)>;

/// A session's state for the sequences it has used.
#[derive(Default)]
pub struct SessionSequences(Mutex<SequenceCache>);

#[derive(Default)]
struct SequenceCache {
    sequences: BTreeMap<TableId, Used>,
    /// The most recently used sequence, for `lastval`.
    latest: Option<TableId>,
    /// The session runs for another node's client, and notes its values in `drawn` (`forwarding`).
    is_recording: bool,
    /// The values that the session has drawn since its last report.
    drawn: DrawnValues,
    /// The values that a replayed statement has drawn on its host.
    ahead: DrawnValues,
}

#[derive(Default)]
struct Used {
    last: Option<i64>,
    cached: Option<Cached>,
}

/// A session's unused CACHE values (CONTEXT-SEQUENCES-3).
struct Cached {
    block: Block,
    /// The descriptor version at reservation.
    version: u64,
}

impl SessionSequences {
    fn known(&self) -> MutexGuard<'_, SequenceCache> {
        // Nothing panics while it is held.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets everything (DISCARD SEQUENCES).
    pub fn discard(&self) {
        let mut known = self.known();
        (known.sequences, known.latest) = Default::default();
    }

    /// Removes the values that the session has recorded.
    pub(crate) fn take_drawn(&self) -> DrawnValues {
        std::mem::take(&mut self.known().drawn)
    }

    /// Sets the values that the statement uses before it draws any, and returns the previous ones.
    pub(crate) fn replace_ahead(&self, values: DrawnValues) -> DrawnValues {
        std::mem::replace(&mut self.known().ahead, values)
    }

    fn next_ahead(&self, request: &Request) -> Option<i64> {
        let ahead = &mut self.known().ahead;
        // A restart changes the version, and would issue the value again.
        let version = request.known?.version;
        let at = ahead.iter().position(|it| (it.0, it.1) == (request.id, version))?;
        ahead.remove(at).map(|(.., value)| value)
    }

    fn took(&self, id: TableId, value: i64, cached: Option<Cached>) -> SqlResult<()> {
        let mut known = self.known();
        known.entry(id)?.last = Some(value);
        if let Some(cached) = cached {
            known.entry(id)?.cached = Some(cached);
        }
        known.latest = Some(id);
        Ok(())
    }
}

impl SequenceCache {
    fn entry(&mut self, id: TableId) -> SqlResult<&mut Used> {
        if self.sequences.len() >= MAX_KNOWN && !self.sequences.contains_key(&id) {
            let text = format!("a session uses {MAX_KNOWN} sequences at most");
            let error = SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text);
            return Err(error.hint("DISCARD SEQUENCES forgets them."));
        }
        Ok(self.sequences.entry(id).or_default())
    }
}

/// A statement's reserved block (CONTEXT-SEQUENCES-2).
struct Taken {
    rest: Block,
    /// The last value issued.
    last: i64,
    /// The sequence's stamp after the reservation. `None` if the rest cannot be returned.
    stamp: Option<u64>,
    /// The next block's size.
    size: u64,
    /// The [`txn::db::WriteStatus::turns`] at which nobody had drawn a later value (CONTEXT-SEQUENCES-9).
    turns: u64,
}

/// The sequences of a statement.
pub(crate) struct StatementSequences<'a> {
    pub(crate) db: &'a Db,
    engine: &'a SqlEngine,
    pub(crate) catalog: &'a TxnCatalog,
    pub(crate) session: &'a SessionSequences,
    resources: &'a SessionResources,
    call_state: &'a CallState,
    pub(crate) read_only: bool,
    pub(crate) lock_timeout: Option<Duration>,
    /// The setting `sequence_node_cache` (CONTEXT-SEQUENCES-7).
    node_cache: Option<u64>,
    /// The statement must wait for other nodes to notice a `setval` (CONTEXT-SEQUENCES-8).
    has_voided_blocks: AtomicBool,
    /// Privilege context; `None` for a superuser.
    bound: Option<Bound<'a>>,
    taken: Mutex<BTreeMap<TableId, Taken>>,
    /// The unused values of each slot (`per_tenant`), and how many the statement has drawn there.
    in_slots: Mutex<BTreeMap<(TableId, Slot), (Block, u64)>>,
    parents: parent_tenant::Parents,
    /// The announced `nextval` calls that have not run yet.
    announced: Mutex<BTreeMap<TableId, u64>>,
    /// The objects that the statement's functions have changed, which `catalog` does not show yet.
    changed_by_calls: Mutex<BTreeSet<TableId>>,
}

/// The current role's privileges, and the statement's plan.
type Bound<'a> = (Arc<Authority>, &'a Plan);

/// Returns the stocks that this node has filled, before an event that would make them a gap.
#[txn::boxed]
pub async fn return_reserves(engine: &SqlEngine) {
    engine.env.clock.timeout(MAX_RETURN, engine.sequence_reserves.give_all_back()).await;
}

impl<'a> StatementSequences<'a> {
    pub(crate) fn new(
        session: &SessionContext<'a>,
        outer: &Outer<'a>,
        bound: Option<Bound<'a>>,
    ) -> Self {
        StatementSequences {
            db: &session.engine.db,
            engine: session.engine,
            catalog: outer.catalog,
            session: &session.resources.sequences,
            resources: session.resources,
            call_state: outer.call_state,
            read_only: outer.modes.read_only,
            lock_timeout: session.settings.present().lock_timeout,
            node_cache: session.settings.present().sequence_node_cache,
            has_voided_blocks: AtomicBool::new(false),
            bound,
            taken: Mutex::default(),
            in_slots: Mutex::default(),
            parents: Default::default(),
            announced: Mutex::default(),
            changed_by_calls: Mutex::default(),
        }
    }

    fn taken(&self) -> MutexGuard<'_, BTreeMap<TableId, Taken>> {
        // Nothing panics while it is held.
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn changed_by_calls(&self) -> MutexGuard<'_, BTreeSet<TableId>> {
        self.changed_by_calls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies CONTEXT-SEQUENCES-4 to the sequences that a function has changed, and abandons their
    /// blocks.
    pub(crate) fn note_changes(&self, nested: &TxnCatalog) {
        *self.changed_by_calls() = nested.changed().collect();
        self.taken().retain(|id, _| !nested.is_changed(*id));
    }

    fn is_changed(&self, id: TableId) -> bool {
        self.catalog.is_changed(id) || self.changed_by_calls().contains(&id)
    }

    /// Counts a `nextval` call. Returns the number of announced calls, including this one.
    fn count_call(&self, id: TableId) -> u64 {
        let mut announced = self.announced.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(left) = announced.get_mut(&id) else { return 0 };
        let calls = *left;
        *left = calls.saturating_sub(1);
        calls
    }

    fn request(&self, id: TableId) -> Request {
        let table = self.catalog.known_by_id(id).filter(|_| !self.is_changed(id));
        let known = table.and_then(|table| {
            table.sequence().map(|sequence| Known { version: table.version, definition: *sequence })
        });
        let request = Request::new(self.catalog.database(), id);
        Request { lock_timeout: self.lock_timeout, known, ..request }
    }

    fn check_may_write(&self, id: TableId, what: &str) -> SqlResult<()> {
        // Read-only transactions may advance temporary sequences.
        let is_own = || self.catalog.known_by_id(id).is_some_and(|table| table.is_temporary());
        if !self.read_only || is_own() {
            return Ok(());
        }
        let text = format!("cannot execute {what}() in a read-only transaction");
        Err(SqlError::new(SqlState::READ_ONLY_SQL_TRANSACTION, text))
    }

    /// Fails with 42501 unless the current role may perform the request.
    async fn check_may(&self, txn: &mut TxnHandle, request: &SequenceRequest) -> SqlResult<()> {
        let Some((authority, plan)) = &self.bound else { return Ok(()) };
        let (id, wanted) = match request {
            SequenceRequest::Next(id) => {
                (Some(TableId(*id)), [Privileges::USAGE, Privileges::UPDATE])
            }
            SequenceRequest::Set { id, .. } => (Some(TableId(*id)), [Privileges::UPDATE; 2]),
            SequenceRequest::State(id) => (Some(TableId(*id)), [Privileges::SELECT; 2]),
            SequenceRequest::Current(id) | SequenceRequest::Last(id) => {
                (Some(TableId(*id)), [Privileges::USAGE, Privileges::SELECT])
            }
            SequenceRequest::Latest => {
                (self.session.known().latest, [Privileges::USAGE, Privileges::SELECT])
            }
        };
        let Some(id) = id else { return Ok(()) };
        let mut table = match self.catalog.known_by_id(id) {
            Some(table) => table.clone(),
            None => self.descriptor(txn, id).await?,
        };
        // A sequence has no history, so its current privileges apply.
        if self.catalog.may_be_outdated(txn, id) {
            table = self.catalog.committed_descriptor(txn, id).await?.unwrap_or(table);
        }
        // The table's privileges cover its identity sequences.
        let owner = table.sequence().and_then(|sequence| sequence.owner);
        let is_part = matches!(request, SequenceRequest::Next(_))
            && owner.is_some_and(|owner| owner.identity && may_assign(plan, owner.table));
        let known = authority.privileges(&table.rights.own, Securable::Sequence);
        match is_part || wanted.into_iter().any(|one| known.has(one)) {
            true => Ok(()),
            false => Err(super::roles::authority::denied_for(&table)),
        }
    }

    /// 42809 for the oid of an index or of a system table, of which no descriptor is stored.
    fn check_no_other(&self, id: TableId) -> SqlResult<()> {
        if let Some(table) = sql_catalog::system::table_by_id(id) {
            return Err(not_a_sequence(&table));
        }
        let indexes = self.catalog.known().flat_map(Descriptor::indexes);
        match indexes.into_iter().find(|index| index.oid == id.0) {
            Some(index) => {
                let text = format!("\"{}\" is not a sequence", index.name);
                Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text))
            }
            None => Ok(()),
        }
    }

    /// Runs a step in a separate transaction, or in `txn` if that changed the sequence
    /// (CONTEXT-SEQUENCES-4).
    async fn step<T: Send + 'static>(
        &self,
        txn: &mut TxnHandle,
        request: Request,
        step: Step<T>,
    ) -> SqlResult<T> {
        if self.is_changed(request.id) {
            let done = step(txn, request).await.or_sql()??;
            let place = request.database.place(request.id);
            let stored = sequence::read(txn, place).await.or_sql()??;
            if let Some(state) = stored.and_then(|stored| stored.state) {
                self.call_state.lock().sequences.note_use(request.id, state);
            }
            return Ok(done);
        }
        let mut tries = 0;
        loop {
            let options = TxnOptions::waiting_at_most(request.lock_timeout);
            let done = self.db.run(options, move |txn| step(txn, request)).await;
            match done {
                // Only the abandoned block is ambiguous, not the statement's outcome
                // (CONTEXT-SEQUENCES-1).
                Err(TxnError::Ambiguous) if tries < MAX_TRIES => tries += 1,
                Err(TxnError::Ambiguous) => return Err(from_txn(TxnError::Unavailable)),
                done => {
                    let done = done.or_sql()?;
                    if let Err(error) = &done {
                        self.check_no_other(request.id)?;
                        // The sequence may have been dropped with the column whose default uses it.
                        if *error == missing(request.id) {
                            Box::pin(self.catalog.check_current()).await?;
                        }
                    }
                    return done;
                }
            }
        }
    }

    /// Reserves values, if possible on the sequence's leaseholder.
    async fn reserve(&self, txn: &mut TxnHandle, request: Request) -> SqlResult<ReservedBlock> {
        // The request for a sequence that the transaction has changed has no definition, and stays here.
        match sequence_call::send(&self.engine.sequence_call, request).await {
            Some(reserved) => Ok(reserved),
            None => self.step(txn, request, take).await,
        }
    }

    /// Reads a sequence's latest descriptor and state.
    async fn read(
        &self,
        txn: &mut TxnHandle,
        id: TableId,
    ) -> SqlResult<(Descriptor, SequenceState)> {
        let place = self.catalog.database().place(id);
        let stored = if self.is_changed(id) {
            sequence::read(txn, place).await
        } else {
            sequence::read(&mut self.db.begin(TxnOptions::default()), place).await
        };
        let (Stored { table, .. }, _, state) = found(stored.or_sql()??, id)
            .or_else(|error| self.check_no_other(id).and(Err(error)))?;
        Ok((table, state))
    }

    /// Reads a sequence's state without the values of its stock.
    async fn position(&self, txn: &mut TxnHandle, id: TableId) -> SqlResult<SequenceState> {
        let (table, stored) = self.read(txn, id).await?;
        if self.is_changed(id) {
            return Ok(stored);
        }
        Ok(sequence::positions(txn, &[&table]).await?.pop().map_or(stored, |(_, exact)| exact))
    }

    /// Reads a sequence's latest descriptor. That must not involve a state in another region.
    async fn descriptor(&self, txn: &mut TxnHandle, id: TableId) -> SqlResult<Descriptor> {
        // Drivers call `lastval` after each insert, whose lease on the sequence saves the requests.
        let is_latest = self.session.known().latest == Some(id);
        if (is_latest || self.engine.regions().is_some())
            && !self.is_changed(id)
            && let Some(table) = self.catalog.committed_descriptor(txn, id).await?
            && table.sequence().is_some()
        {
            return Ok(table);
        }
        Ok(self.read(txn, id).await?.0)
    }

    /// The version of a sequence's descriptor.
    async fn version(&self, txn: &mut TxnHandle, id: TableId) -> SqlResult<u64> {
        let is_current = !self.changed_by_calls().contains(&id);
        match self.catalog.known_by_id(id).filter(|_| is_current) {
            Some(table) => Ok(table.version),
            None => Ok(self.read(txn, id).await?.0.version),
        }
    }

    /// Abandons the reserved values that CONTEXT-SEQUENCES-9 forbids.
    async fn forget_overtaken(&self, txn: &mut TxnHandle, id: TableId) -> SqlResult<()> {
        let unchecked = self.taken().get_mut(&id).and_then(|taken| {
            let has_locked =
                std::mem::replace(&mut taken.turns, txn.writes().turns) != txn.writes().turns;
            let (next, increment, left) = taken.rest.into_parts();
            (has_locked && left > 0)
                .then(|| next.wrapping_add(increment.wrapping_mul(left as i64 - 1)))
        });
        if let Some(last) = unchecked
            && Box::pin(self.position(txn, id)).await?.last_value != last
        {
            // Further blocks would probably be lost too, so the statement begins with single values.
            self.taken().remove(&id);
            self.announced.lock().unwrap_or_else(PoisonError::into_inner).remove(&id);
        }
        Ok(())
    }

    async fn next(&self, txn: &mut TxnHandle, id: TableId) -> SqlResult<i64> {
        self.check_may_write(id, "nextval")?;
        self.forget_overtaken(txn, id).await?;
        let mut request = self.request(id);
        let announced = self.count_call(id);
        if let Some(value) = self.session.next_ahead(&request) {
            return self.session.took(id, value, None).map(|()| value);
        }
        if let Some(taken) = self.taken().get_mut(&id) {
            if let Some(value) = taken.rest.next() {
                taken.last = value;
                self.session.took(id, value, None)?;
                return Ok(value);
            }
            request.size = taken.size;
        }
        if let Some(value) = self.of_cache(txn, id).await? {
            return Ok(value);
        }
        if let Some(known) = request.known
            && let Some(size) = self.node_block_size(id, known)
        {
            let request = Request { size, is_for_node: true, ..request };
            let now = self.engine.env.clock.monotonic();
            let value = match self.engine.node_blocks.issue(request.sequence(), known.version, now)
            {
                Some(value) => value,
                None => Box::pin(self.renew_node_block(txn, request, known)).await?,
            };
            if self.engine.regions().is_some() {
                block_upkeep::after_use(self.engine, request, known);
            }
            return self.session.took(id, value, None).map(|()| value);
        }
        let is_own = self.is_changed(id);
        let needed = announced.clamp(1, MAX_BLOCK);
        let stocked = request.known.filter(|it| sequence::may_have_stock(&it.definition));
        let policy = stocked.map(|it| Policy::new(txn.gateway().is_only_node(), &it.definition));
        if let Some(policy) = policy.filter(|_| request.size <= MAX_DRAWING_BLOCK)
            && let Some(value) = self.of_stock(txn, &mut request, needed, policy).await?
        {
            return self.session.took(id, value, None).map(|()| value);
        }
        if !is_own {
            request.size = request.size.max(needed);
        }
        // The wait in the queue does not observe a lock timeout.
        let may_queue = !is_own && self.lock_timeout.is_none();
        let mut head = match request.size == 1 && may_queue {
            true => Some(self.engine.sequence_queues.wait(request.database, id).await),
            false => None,
        };
        if let Some(head) = &mut head {
            if let Some(value) = head.reserved() {
                self.keep(txn, id, value, Block::EMPTY, None);
                return self.session.took(id, value, None).map(|()| value);
            }
            request.size = head.demand();
        }
        let ReservedBlock { mut block, revision, is_cached, stock, .. } =
            self.reserve(txn, request).await?;
        let stamp = Some(revision.stamp);
        if let Some(policy) = policy.filter(|_| stock == StockUse::Filled) {
            self.engine.sequence_reserves.watch(Request { stamp, ..request }, policy);
        }
        let value = block.next().ok_or_else(|| SqlError::internal("a block without values"))?;
        let cached = is_cached.then_some(Cached { block, version: revision.descriptor_version });
        // Values cached from an uncommitted change would outlive its rollback.
        if cached.is_none() && !is_own {
            if let Some(head) = head {
                head.share(std::mem::replace(&mut block, Block::EMPTY));
            }
            self.keep(txn, id, value, block, stamp.filter(|_| stock == StockUse::None));
        }
        self.session.took(id, value, cached.filter(|_| !is_own))?;
        Ok(value)
    }

    /// Returns the size of the node's blocks, if the statement takes its values from them
    /// (CONTEXT-SEQUENCES-7, CONTEXT-SEQUENCES-8).
    fn node_block_size(&self, id: TableId, known: Known) -> Option<u64> {
        let setting = self.node_cache.or_else(|| {
            self.engine.regions()?;
            self.catalog.known_by_id(id).filter(|sequence| !sequence.is_temporary())?;
            Some(node_blocks::regional_default(&known.definition))
        })?;
        (setting > 0).then(|| node_blocks::size(&known.definition, setting))
    }

    /// Takes a value from the node's block after checking or refilling it (CONTEXT-SEQUENCES-7).
    async fn renew_node_block(
        &self,
        txn: &mut TxnHandle,
        request: Request,
        known: Known,
    ) -> SqlResult<i64> {
        let blocks = &self.engine.node_blocks;
        let env = &self.engine.env;
        let id = request.sequence();
        // One call renews the block for all that wait, unless a lock timeout forbids waiting.
        let mut head = match self.lock_timeout {
            None => Some(self.engine.sequence_queues.wait(id.database, id.id).await),
            Some(_) => None,
        };
        let shared = head.as_mut().and_then(|head| head.reserved());
        if let Some(value) =
            shared.or_else(|| blocks.issue(id, known.version, env.clock.monotonic()))
        {
            return Ok(value);
        }
        let check = blocks.begin_check(known.version, env.clock.monotonic());
        if blocks.has_values(id) {
            let stored = self.step(txn, request, read_mark).await?;
            if let Some(value) = blocks.confirm(id, check, |mark| Some(mark) == stored) {
                return Ok(value);
            }
        }
        let ReservedBlock { mut block, mark, revision, .. } = self.reserve(txn, request).await?;
        let whole = block;
        let value = block.next().ok_or_else(|| SqlError::internal("a block without values"))?;
        if let Some(mark) = mark {
            let rest = if env.mutation(Mutant::NodeBlockRepeats) { whole } else { block };
            blocks.refill(id, check, mark, revision.stamp, rest);
        }
        Ok(value)
    }

    /// Draws the `needed` values and returns the first (CONTEXT-SEQUENCES-6). If the stock has
    /// none, prepares `request` for a reservation.
    async fn of_stock(
        &self,
        txn: &mut TxnHandle,
        request: &mut Request,
        needed: u64,
        mut policy: Policy,
    ) -> SqlResult<Option<i64>> {
        let reserves = &self.engine.sequence_reserves;
        let is_first = !self.taken().contains_key(&request.id);
        request.may_draw = request.size <= needed;
        if is_first && reserves.note_call(request, &mut policy) {
            request.ahead = policy.size;
        } else if !is_first && request.may_draw {
            // The statement has emptied the stock, and the next one should not need a commit too.
            request.ahead = reserves.filled_size(request);
        }
        let Some(mut drawn) = draw(txn, *request, needed).await.or_sql()? else { return Ok(None) };
        let is_low = (drawn.left..drawn.left + drawn.values.remaining()).contains(&LOW_STOCK);
        if is_low && !txn.gateway().is_only_node() {
            reserves.extend(Request { stamp: Some(drawn.stamp), ..*request }, policy);
        }
        let value = drawn.values.next();
        match value {
            Some(value) => self.keep(txn, request.id, value, drawn.values, None),
            None => request.empty_at = Some(drawn.stamp),
        }
        Ok(value)
    }

    /// Keeps the rest of a block for this statement, and doubles the next block's size
    /// (CONTEXT-SEQUENCES-2).
    fn keep(&self, txn: &TxnHandle, id: TableId, last: i64, rest: Block, stamp: Option<u64>) {
        let mut all = self.taken();
        let size = all.get(&id).map_or(1, |before| (before.size * 2).min(MAX_BLOCK));
        all.insert(id, Taken { rest, last, stamp, size, turns: txn.writes().turns });
    }

    /// Takes a value from the session's cache.
    async fn of_cache(&self, txn: &mut TxnHandle, id: TableId) -> SqlResult<Option<i64>> {
        let has_some = |known: &SequenceCache| {
            let used = known.sequences.get(&id);
            used.is_some_and(|used| used.cached.as_ref().is_some_and(|c| !c.block.is_empty()))
        };
        if !has_some(&self.session.known()) {
            return Ok(None);
        }
        let version = self.version(txn, id).await?;
        let mut known = self.session.known();
        let used = known.entry(id)?;
        let cached = used.cached.as_mut().filter(|cached| cached.version == version);
        let value = cached.and_then(|cached| cached.block.next());
        match value {
            Some(value) => {
                used.last = Some(value);
                known.latest = Some(id);
            }
            None => used.cached = None,
        }
        Ok(value)
    }

    async fn set(&self, txn: &mut TxnHandle, request: Request) -> SqlResult<i64> {
        self.check_may_write(request.id, "setval")?;
        // A repetition could make the sequence issue values again (CONTEXT-SEQUENCES-1).
        if !self.resources.is_replaying() {
            self.resources.announce_effect(super::callback::Effect::SkippedInReplay).await?;
            self.taken().remove(&request.id);
            if self.step(txn, request, set).await? && self.engine.regions().is_some() {
                self.has_voided_blocks.store(true, Ordering::Relaxed);
            }
            Box::pin(self.void_slots(txn, request)).await?;
            self.session.known().ahead.retain(|it| it.0 != request.id);
        }
        self.engine.node_blocks.note_reset();
        let mut known = self.session.known();
        let used = known.entry(request.id)?;
        used.cached = None;
        if request.is_called {
            used.last = Some(request.value);
        }
        Ok(request.value)
    }

    async fn current(&self, txn: &mut TxnHandle, id: TableId) -> SqlResult<i64> {
        let last = self.session.known().sequences.get(&id).and_then(|used| used.last);
        let is_known = self.catalog.known_by_id(id).is_some_and(|table| table.sequence().is_some());
        if let Some(last) = last.filter(|_| is_known) {
            return Ok(last);
        }
        let table = self.descriptor(txn, id).await?;
        last.ok_or_else(|| {
            let name = &table.name;
            let text = format!("currval of sequence \"{name}\" is not yet defined in this session");
            SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
        })
    }

    async fn latest(&self, txn: &mut TxnHandle) -> SqlResult<i64> {
        let undefined = || {
            let text = "lastval is not yet defined in this session";
            SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
        };
        let latest = self.session.known().latest.ok_or_else(undefined)?;
        // It may have been dropped.
        self.current(txn, latest).await.map_err(|error| match error.state {
            SqlState::INTERNAL_ERROR => undefined(),
            _ => error,
        })
    }

    /// Waits at statement end until its `setval` calls apply on all nodes (CONTEXT-SEQUENCES-8).
    pub(crate) async fn await_resets(&self) {
        if self.has_voided_blocks.load(Ordering::Relaxed) {
            self.engine.env.clock.sleep(node_blocks::TRUSTED).await;
        }
    }

    /// Returns unused values at statement end (CONTEXT-SEQUENCES-2). A failure leaves a gap.
    pub(crate) async fn return_unused(&self) {
        let taken = std::mem::take(&mut *self.taken());
        for (id, Taken { rest, last, stamp, .. }) in taken {
            if rest.is_empty() || stamp.is_none() {
                continue;
            }
            let request = Request { value: last, stamp, ..self.request(id) };
            let options = TxnOptions::waiting_at_most(request.lock_timeout);
            let _ = Box::pin(self.db.run(options, move |txn| set(txn, request))).await;
        }
    }
}

impl Sequences for StatementSequences<'_> {
    fn ask<'f>(
        &'f self,
        txn: &'f mut TxnHandle,
        request: SequenceRequest,
    ) -> BoxFuture<'f, SqlResult<Datum>> {
        Box::pin(async move {
            match (self.check_may(txn, &request).await, &request) {
                // pg_dump asks about all sequences, including those that it will not dump.
                (Err(error), SequenceRequest::State(_))
                    if error.state == SqlState::INSUFFICIENT_PRIVILEGE =>
                {
                    return Ok(Datum::record(vec![Datum::Null; 2]));
                }
                (checked, _) => checked?,
            }
            let value = match request {
                SequenceRequest::Next(id) => {
                    let value = self.next(txn, TableId(id)).await?;
                    let version = || self.request(TableId(id)).known.map_or(0, |it| it.version);
                    self.session.record(TableId(id), version, value);
                    value
                }
                SequenceRequest::Current(id) => self.current(txn, TableId(id)).await?,
                SequenceRequest::Latest => self.latest(txn).await?,
                SequenceRequest::Set { id, value, is_called } => {
                    let request = Request { value, is_called, ..self.request(TableId(id)) };
                    self.set(txn, request).await?
                }
                SequenceRequest::State(id) => {
                    let state = self.position(txn, TableId(id)).await?;
                    let fields = [Datum::Int8(state.last_value), Datum::Bool(state.is_called)];
                    return Ok(Datum::record(fields.into()));
                }
                SequenceRequest::Last(id) => {
                    let state = self.position(txn, TableId(id)).await?;
                    return Ok(match state.is_called {
                        true => Datum::Int8(state.last_value),
                        false => Datum::Null,
                    });
                }
            };
            Ok(Datum::Int8(value))
        })
    }

    fn tenant_id<'f>(
        &'f self,
        txn: &'f mut TxnHandle,
        request: TenantId,
    ) -> BoxFuture<'f, SqlResult<Datum>> {
        Box::pin(self.generate(txn, request))
    }

    fn parent_tenant<'f>(
        &'f self,
        txn: &'f mut TxnHandle,
        request: ParentTenant,
    ) -> BoxFuture<'f, SqlResult<Datum>> {
        Box::pin(self.parents.tenant(txn, (self.catalog, &self.resources.tenant), request))
    }

    fn expect_parents<'f>(
        &'f self,
        txn: &'f mut TxnHandle,
        table: TableId,
        keys: Vec<Datum>,
    ) -> BoxFuture<'f, SqlResult<()>> {
        Box::pin(self.parents.expect(txn, self.catalog, (table, keys)))
    }

    fn announce(&self, id: TableId, calls: u64) {
        let mut announced = self.announced.lock().unwrap_or_else(PoisonError::into_inner);
        *announced.entry(id).or_default() += calls;
    }

    fn state<'f>(
        &'f self,
        txn: &'f mut TxnHandle,
        id: TableId,
    ) -> BoxFuture<'f, SqlResult<SequenceState>> {
        Box::pin(self.position(txn, id))
    }
}

/// Returns all sequence states, including this transaction's changes.
pub(crate) async fn all_states(
    engine: &SqlEngine,
    catalog: &TxnCatalog,
    txn: &mut TxnHandle,
) -> SqlResult<BTreeMap<TableId, SequenceState>> {
    let mut other = engine.db.begin(TxnOptions::default());
    // The other transaction would wait for the states that this one has written.
    let unchanged: Vec<_> = catalog.known().filter(|table| !catalog.is_changed(table.id)).collect();
    let places = unchanged.iter().copied().filter_map(Place::of).collect();
    let mut states: BTreeMap<_, _> =
        sequence::read_all(&mut other, catalog.database(), places).await?.into_iter().collect();
    for id in catalog.changed() {
        match sequence::read(txn, catalog.database().place(id)).await.or_sql()?? {
            Some(Stored { state: Some(state), .. }) => drop(states.insert(id, state)),
            _ => drop(states.remove(&id)),
        }
    }
    states.extend(sequence::positions(&mut other, &unchanged).await?);
    Ok(states)
}
