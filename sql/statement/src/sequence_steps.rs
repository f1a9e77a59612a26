//! The transactions that read and change a sequence's state, for `context::sequences`.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::{DatabaseId, QualifiedTableId};
use sql_catalog::descriptor::sequence::{Block, Mark, SequenceDescriptor, SequenceState};
use sql_catalog_store::sequence::{self, Place, Stocked, Stored, not_a_sequence};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Mutant;
use txn::api::Restock;
use txn::db::{TxnError, TxnHandle, stock};

/// The outcome of a [`Step`]. An SQL error leaves the transaction usable.
type Outcome<'t, T> = BoxFuture<'t, Result<SqlResult<T>, TxnError>>;

/// A transactional operation on a sequence.
pub(crate) type Step<T> = for<'t> fn(&'t mut TxnHandle, Request) -> Outcome<'t, T>;

/// The arguments of a [`Step`].
#[derive(Clone, Copy)]
pub(crate) struct Request {
    pub(crate) database: DatabaseId,
    pub(crate) id: TableId,
    /// Number of values to reserve, unless CACHE applies.
    pub(crate) size: u64,
    /// The values are for the node's block, so CACHE does not apply.
    pub(crate) is_for_node: bool,
    /// All values will be used, so they may come from the stock.
    pub(crate) may_draw: bool,
    /// Number of further values to reserve, for the stock.
    pub(crate) ahead: u64,
    /// The stamp of a state that is known to have no stock.
    pub(crate) empty_at: Option<u64>,
    /// The value to set.
    pub(crate) value: i64,
    pub(crate) is_called: bool,
    /// Set the value only if the stamp still matches.
    pub(crate) stamp: Option<u64>,
    pub(crate) lock_timeout: Option<Duration>,
    /// The committed definition that the statement knows, if any.
    pub(crate) known: Option<Known>,
}

/// A sequence's definition at one version of its descriptor.
#[derive(Clone, Copy)]
pub(crate) struct Known {
    pub(crate) version: u64,
    pub(crate) definition: SequenceDescriptor,
}

impl Request {
    pub(crate) fn sequence(self) -> QualifiedTableId {
        self.database.place(self.id)
    }

    pub(crate) fn new(database: DatabaseId, id: TableId) -> Self {
        Request {
            database,
            id,
            size: 1,
            is_for_node: false,
            may_draw: false,
            ahead: 0,
            empty_at: None,
            value: 0,
            is_called: true,
            stamp: None,
            lock_timeout: None,
            known: None,
        }
    }

    pub(crate) fn place(&self, known: Known) -> Place {
        Place::new(self.database.place(self.id), &known.definition)
    }
}

pub(crate) fn missing(id: TableId) -> SqlError {
    SqlError::new(SqlState::INTERNAL_ERROR, format!("could not open relation with OID {}", id.0))
}

/// Unwraps a stored sequence, failing if it is missing or another kind.
pub(crate) fn found(
    stored: Option<Stored>,
    id: TableId,
) -> SqlResult<(Stored, Known, SequenceState)> {
    let stored = stored.ok_or_else(|| missing(id))?;
    let definition = *stored.table.sequence().ok_or_else(|| not_a_sequence(&stored.table))?;
    let current = Known { version: stored.table.version, definition };
    let state = stored.state.unwrap_or_else(|| definition.beginning());
    Ok((stored, current, state))
}

/// Identifies one stored state of a sequence.
#[derive(Clone, Copy)]
pub(crate) struct Revision {
    pub(crate) stamp: u64,
    pub(crate) descriptor_version: u64,
}

/// How a reservation has used the sequence's stock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum StockUse {
    None = 0,
    Drawn = 1,
    Filled = 2,
}

/// The result of a reservation.
pub(crate) struct ReservedBlock {
    pub(crate) block: Block,
    pub(crate) revision: Revision,
    pub(crate) mark: Option<Mark>,
    /// True if the values belong in the session's cache.
    pub(crate) is_cached: bool,
    pub(crate) stock: StockUse,
}

/// Draws up to `count` values from the stock, outside the transaction.
pub(crate) async fn draw(
    txn: &mut TxnHandle,
    request: Request,
    count: u64,
) -> Result<Option<Stocked>, TxnError> {
    let Some(Known { version, definition }) = request.known else { return Ok(None) };
    sequence::draw(txn, request.database.place(request.id), &definition, version, count).await
}

/// Reserves the values after a state for its stock, and returns the new stamp. With `inherits`, the
/// stored stock ends at that state.
fn fill_stock(
    txn: &mut TxnHandle,
    request: Request,
    state: SequenceState,
    mark: Mark,
    inherits: bool,
) -> Result<Option<u64>, TxnError> {
    let Some(known) = request.known.filter(|_| request.ahead > 0) else { return Ok(None) };
    // A stock is one run of values, so it cannot wrap around.
    let definition = SequenceDescriptor { cycle: false, ..known.definition };
    let Ok((block, state)) = definition.take("", state, request.ahead) else { return Ok(None) };
    let place = request.place(known);
    let count = block.remaining();
    sequence::put_marked(txn, place, state, Some(mark))?;
    stock::restock_at_commit(
        txn,
        Restock { key: place.key(), count, label: known.version, inherits },
    );
    Ok(Some(state.stamp))
}

/// Fills stocks up to [`Request::ahead`] values: the first, if its state still has the request's
/// stamp, and the others that share its range. Returns their requests with the new stamps.
pub(crate) async fn top_up(
    txn: &mut TxnHandle,
    all: Vec<Request>,
) -> Result<Vec<Request>, TxnError> {
    let mut keys = Vec::new();
    let mut requests = Vec::new();
    let mut range = None::<Range<Bytes>>;
    for request in all {
        let Some(known) = request.known else { continue };
        let key = request.place(known).key();
        if range.is_none() {
            range = Some(stock::range_around(txn, key.clone()).await?);
        }
        if range.as_ref().is_some_and(|range| range.contains(&key)) {
            keys.push(key);
            requests.push((request, known.version));
        }
    }
    // A wait for one sequence while holding another could be an undetected deadlock.
    let states = sequence::lock_free_marked(txn, &keys).await?;
    let stamp = states.first().copied().flatten().map(|(state, _)| state.stamp);
    if requests.first().is_none_or(|(first, _)| first.stamp != stamp) {
        return Ok(Vec::new());
    }
    // Under the locks, the stocks can only shrink.
    let stocks = stock::read(txn, keys.clone()).await?;
    let mut filled = Vec::new();
    for ((key, (request, version)), found) in keys.iter().zip(requests).zip(states) {
        if let Some((state, mark)) = found.filter(|(_, mark)| mark.version == version)
            && let Some(left) = stocks.get(key).map(|it| it.stock)
            // Another sequence's stock may have been returned for a backup or a schema change.
            && (left > 0 || request.stamp.is_some())
            && let ahead = request.ahead.saturating_sub(left)
            && let Some(stamp) = fill_stock(txn, Request { ahead, ..request }, state, mark, true)?
        {
            filled.push(Request { stamp: Some(stamp), ..request });
        }
    }
    Ok(filled)
}

pub(crate) fn return_stock(txn: &mut TxnHandle, request: Request) -> Outcome<'_, ()> {
    Box::pin(async move {
        if let Some(known) = request.known
            && let place = request.place(known)
            && let Some((state, mark)) = sequence::lock_marked(txn, place, known.version).await?
        {
            sequence::withdraw(txn, place.id, &known.definition, state, mark).await?;
        }
        Ok(Ok(()))
    })
}

pub(crate) fn read_mark(txn: &mut TxnHandle, request: Request) -> Outcome<'_, Option<Mark>> {
    Box::pin(async move {
        let Some(known) = request.known else { return Ok(Ok(None)) };
        Ok(Ok(sequence::read_marked(txn, request.place(known)).await?.map(|(_, mark)| mark)))
    })
}

/// Computes a reservation and the state that follows it.
fn reserve(
    request: Request,
    name: &str,
    Known { version, definition }: Known,
    state: SequenceState,
    mark: Option<Mark>,
) -> SqlResult<(ReservedBlock, SequenceState)> {
    let is_cached = definition.cache > 1 && !request.is_for_node;
    let size = if is_cached { definition.cache.unsigned_abs() } else { request.size };
    let (block, state) = definition.take(name, state, size)?;
    let revision = Revision { stamp: state.stamp, descriptor_version: version };
    Ok((ReservedBlock { block, revision, mark, is_cached, stock: StockUse::None }, state))
}

/// Starting again would repeat values that rows elsewhere still have (SEQUENCE-3).
fn lost(name: &str) -> SqlError {
    let text = format!("the position of sequence \"{name}\" was lost in a recovery");
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
        .hint("Set it with setval or ALTER SEQUENCE ... RESTART.")
}

/// Takes values without reading the catalog. Returns `None` if the state lacks the mark of the known
/// definition, or is exhausted: that error cites the current name.
async fn take_marked(
    txn: &mut TxnHandle,
    request: Request,
) -> Result<Option<ReservedBlock>, TxnError> {
    let Some(known) = request.known else { return Ok(None) };
    let place = request.place(known);
    let found = sequence::lock_marked_or_unused(txn, place, known.version).await?;
    let Some((mut state, mark)) = found else { return Ok(None) };
    // Another call may have filled the stock while this one waited. Nodes' blocks leave gaps anyway.
    if !request.is_for_node && request.empty_at != Some(state.stamp) {
        if !request.may_draw {
            state = sequence::withdraw(txn, place.id, &known.definition, state, mark).await?;
        } else if let Some(Stocked { values: block, stamp, .. }) =
            draw(txn, request, request.size).await?
            && !block.is_empty()
        {
            let revision = Revision { stamp, descriptor_version: known.version };
            let stock = StockUse::Drawn;
            return Ok(Some(ReservedBlock {
                block,
                revision,
                mark: None,
                is_cached: false,
                stock,
            }));
        }
    }
    let Ok((mut reserved, state)) = reserve(request, "", known, state, Some(mark)) else {
        return Ok(None);
    };
    match fill_stock(txn, request, state, mark, false)? {
        Some(stamp) => (reserved.revision.stamp, reserved.stock) = (stamp, StockUse::Filled),
        None => sequence::put_marked(txn, place, state, Some(mark))?,
    }
    Ok(Some(reserved))
}

pub(crate) fn take(txn: &mut TxnHandle, request: Request) -> Outcome<'_, ReservedBlock> {
    Box::pin(async move {
        if let Some(reserved) = take_marked(txn, request).await? {
            return Ok(Ok(reserved));
        }
        // Without a known definition, the version may be the transaction's own and yet roll back.
        let may_mark = request.known.is_some();
        let stored = sequence::lock(txn, request.database.place(request.id)).await?;
        let taken = stored.and_then(|stored| {
            let (stored, current, state) = found(stored, request.id)?;
            if stored.state.is_none() && current.definition.is_with_data {
                return Err(lost(&stored.table.name));
            }
            let new = Mark { version: current.version, since: state.stamp + 1 };
            let kept = stored.mark.filter(|mark| mark.version == current.version);
            let mark = kept.or(may_mark.then_some(new));
            Ok((current, reserve(request, &stored.table.name, current, state, mark)?))
        });
        if let Ok((current, (reserved, state))) = &taken {
            sequence::put_marked(txn, request.place(*current), *state, reserved.mark)?;
        }
        Ok(taken.map(|(_, (reserved, _))| reserved))
    })
}

/// Reserves a node's next block, unless the sequence is exhausted or has lost `mark`. After a
/// `setval` or a restart, the first values must go to a caller.
pub(crate) async fn take_ahead(
    txn: &mut TxnHandle,
    request: Request,
    mark: Mark,
) -> Result<Option<ReservedBlock>, TxnError> {
    let Some(known) = request.known else { return Ok(None) };
    let place = request.place(known);
    let found = sequence::lock_marked(txn, place, known.version).await?;
    let Some((state, _)) = found.filter(|(_, stored)| *stored == mark) else { return Ok(None) };
    let Ok((reserved, state)) = reserve(request, "", known, state, Some(mark)) else {
        return Ok(None);
    };
    sequence::put_marked(txn, place, state, Some(mark))?;
    Ok(Some(reserved))
}

/// Runs `setval`, or with a stamp returns unused values. Returns whether the state had a mark, under
/// which nodes may hold blocks.
pub(crate) fn set(txn: &mut TxnHandle, request: Request) -> Outcome<'_, bool> {
    Box::pin(async move {
        let is_overtaken = |state: SequenceState, txn: &TxnHandle| {
            request.stamp.is_some_and(|stamp| stamp != state.stamp)
                && !txn.gateway().mutation(Mutant::SequenceSetBack)
        };
        // Returning values voids no other node's block, so it keeps the mark.
        let keeps_mark = request.stamp.is_some() || txn.gateway().mutation(Mutant::SetvalKeepsMark);
        let Request { value, is_called, .. } = request;
        if let Some(known) = request.known
            && let place = request.place(known)
            && let Some((state, mark)) = sequence::lock_marked(txn, place, known.version).await?
            && let Ok(next) = known.definition.set("", state, value, is_called)
        {
            if !is_overtaken(state, txn) {
                sequence::put_marked(txn, place, next, keeps_mark.then_some(mark))?;
            }
            return Ok(Ok(true));
        }
        let stored = sequence::lock(txn, request.database.place(request.id)).await?;
        let (stored, current, state) = match stored.and_then(|stored| found(stored, request.id)) {
            Ok(found) => found,
            Err(error) => return Ok(Err(error)),
        };
        if is_overtaken(state, txn) {
            return Ok(Ok(stored.mark.is_some()));
        }
        let next = current.definition.set(&stored.table.name, state, value, is_called);
        if let Ok(next) = next {
            let mark = stored.mark.filter(|_| keeps_mark);
            sequence::put_marked(txn, request.place(current), next, mark)?;
        }
        Ok(next.map(|_| stored.mark.is_some()))
    })
}
