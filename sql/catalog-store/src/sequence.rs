//! Reads and writes stored sequence state in the caller's transaction.
//!
//! A new sequence keeps its state among the tables' data, under its own
//! ID. A column's sequence gets its ID together with the table, so the state lies next to the rows.
//! Older sequences stay in the system range. A caller that has a sequence's descriptor need not
//! touch the catalog in either case, so it advances the sequence with a one-phase commit.
//!
//! - SEQUENCE-1. A state may carry a [`Mark`]. Only a transaction that has read the committed
//!   descriptor of that version, or has found the mark, writes it.
//! - SEQUENCE-2. Every change of the definition or of the position, other than taking and returning
//!   values, rewrites the state without a mark.
//! - SEQUENCE-3. A state never moves. One that lies among the data exists as long as its
//!   descriptor, unless a recovery has left out its range.
//! - SEQUENCE-4. The last values of a marked state may be a *stock* at its leaseholder, which no
//!   call has drawn yet. A writer that needs the exact position withdraws them first. Any other
//!   skips them.
//! - SEQUENCE-5. A new state has the mark `UNUSED`, which any later write replaces. While it lasts, all
//!   committed versions of the descriptor have the same definition, so any of them may mark the state.
//!   For all other purposes it counts as no mark.

use bytes::Bytes;
use sql_catalog::descriptor::database::{DatabaseId, QualifiedTableId};
use sql_catalog::descriptor::sequence::{Block, Mark, SequenceDescriptor, SequenceState};
use sql_catalog::descriptor::{Descriptor, Header, IndexId, TableId};
use sql_records::keys;
use sql_rows::{OrSql, row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::api::{Draw, Drawn};
use txn::db::{Access, RowLock, TxnError, TxnHandle, WaitPolicy, stock};

use crate::{ALL_ROWS, codec};

/// See SEQUENCE-5. No descriptor has this version.
const UNUSED: Mark = Mark { version: 0, since: 0 };

/// Where a sequence's state is stored.
#[derive(Clone, Copy)]
pub struct Place {
    /// The sequence.
    pub id: QualifiedTableId,
    /// See [`SequenceDescriptor::is_with_data`].
    pub is_with_data: bool,
}

impl Place {
    /// Returns the place of a sequence with this definition.
    pub fn new(id: QualifiedTableId, definition: &SequenceDescriptor) -> Place {
        Place { id, is_with_data: definition.is_with_data }
    }

    /// Returns the place of a descriptor's state, if it is a sequence.
    pub fn of(descriptor: &Descriptor) -> Option<Place> {
        descriptor.sequence().map(|definition| Place::new(descriptor.place(), definition))
    }

    /// Returns the key of the state.
    pub fn key(self) -> Bytes {
        match self.is_with_data {
            // No index has this ID.
            true => row::index_prefix(self.id, IndexId(0)).into(),
            false => keys::state(self.id.database, self.id.id),
        }
    }
}

/// A descriptor and, if it is a sequence, its state.
pub struct Stored {
    /// The sequence's descriptor.
    pub table: Descriptor,
    /// Its stored state, if any.
    pub state: Option<SequenceState>,
    /// The state's mark.
    pub mark: Option<Mark>,
}

impl Stored {
    fn new(table: Descriptor, state: Option<&Bytes>) -> SqlResult<Stored> {
        let state = state.map(|bytes| codec::decode_marked_state(bytes)).transpose()?;
        let mark = state.and_then(|it| it.1).filter(|mark| *mark != UNUSED);
        Ok(Stored { table, state: state.map(|it| it.0), mark })
    }
}

/// Reads a sequence, locks its state and withdraws its stock. Returns `None` for an unknown ID.
#[txn::boxed]
pub async fn lock(
    txn: &mut TxnHandle,
    id: QualifiedTableId,
) -> Result<SqlResult<Option<Stored>>, TxnError> {
    let mut stored = lock_stored(txn, id).await?;
    if let Ok(Some(Stored { table, state: Some(state), mark: Some(mark) })) = &mut stored
        && let Some(definition) = table.sequence()
    {
        *state = withdraw(txn, id, definition, *state, *mark).await?;
    }
    Ok(stored)
}

async fn lock_stored(
    txn: &mut TxnHandle,
    id: QualifiedTableId,
) -> Result<SqlResult<Option<Stored>>, TxnError> {
    let keys = [keys::state(id.database, id.id), keys::descriptor(id.database, id.id)];
    // Holding the descriptor's lock while waiting in another range could deadlock with DROP. The
    // state's lock excludes changes of the definition by itself (SEQUENCE-2).
    if let Some(bytes) = txn.get(keys[1].clone()).await?
        && let Ok(table) = codec::read_table(&bytes, txn.gateway().version())
        && let Some(place) = Place::of(&table).filter(|place| place.is_with_data)
    {
        let state = txn.read(place.key(), Access::FOR_UPDATE).await?;
        return Ok(Stored::new(table, state.as_ref()).map(Some));
    }
    let found = txn.read_many(&keys, Access::FOR_UPDATE).await?;
    complete(txn, found, true).await
}

/// Reads a sequence.
#[txn::boxed]
pub async fn read(
    txn: &mut TxnHandle,
    id: QualifiedTableId,
) -> Result<SqlResult<Option<Stored>>, TxnError> {
    let keys = [keys::state(id.database, id.id), keys::descriptor(id.database, id.id)];
    let found = txn.read_many(&keys, Access::Plain).await?;
    complete(txn, found, false).await
}

/// Takes a sequence's two records in the system range, and reads its state if that is elsewhere.
async fn complete(
    txn: &mut TxnHandle,
    found: Vec<Option<Bytes>>,
    locks: bool,
) -> Result<SqlResult<Option<Stored>>, TxnError> {
    let [state, Some(table)] = &found[..] else { return Ok(Ok(None)) };
    let table = match codec::read_table(table, txn.gateway().version()) {
        Ok(table) => table,
        Err(error) => return Ok(Err(error)),
    };
    let state = match Place::of(&table).filter(|place| place.is_with_data) {
        Some(place) if locks => txn.read(place.key(), Access::FOR_UPDATE).await?,
        Some(place) => txn.get(place.key()).await?,
        None => state.clone(),
    };
    Ok(Stored::new(table, state.as_ref()).map(Some))
}

/// Reads the states of a database's sequences: all in the system range, and those at `places`.
#[txn::boxed]
pub async fn read_all(
    txn: &mut TxnHandle,
    database: DatabaseId,
    mut places: Vec<Place>,
) -> SqlResult<Vec<(TableId, SequenceState)>> {
    let ((start, end), mut states) = (keys::states(database), Vec::new());
    for row in txn.scan(start, end, ALL_ROWS).await.or_sql()? {
        let state = codec::decode_state(&row.value)?;
        states.extend(keys::table_of(&row.key).map(|id| (id, state)));
    }
    places.retain(|place| place.is_with_data);
    if !places.is_empty() {
        let keys: Vec<Bytes> = places.iter().map(|place| place.key()).collect();
        for (place, found) in places.iter().zip(txn.read_many(&keys, Access::Plain).await.or_sql()?)
        {
            let state = found.map(|bytes| codec::decode_state(&bytes)).transpose()?;
            states.extend(state.map(|state| (place.id.id, state)));
        }
    }
    Ok(states)
}

/// Locks a sequence's state alone. Returns it if it is marked with `version` (SEQUENCE-1).
#[txn::boxed]
pub async fn lock_marked(
    txn: &mut TxnHandle,
    place: Place,
    version: u64,
) -> Result<Option<(SequenceState, Mark)>, TxnError> {
    let found = txn.read(place.key(), Access::FOR_UPDATE).await?;
    Ok(marked(found).filter(|(_, mark)| mark.version == version))
}

/// Like [`lock_marked`], but also returns an unused state, with the mark that its first reservation must
/// write. `version` must be committed (SEQUENCE-5).
#[txn::boxed]
pub async fn lock_marked_or_unused(
    txn: &mut TxnHandle,
    place: Place,
    version: u64,
) -> Result<Option<(SequenceState, Mark)>, TxnError> {
    let found = txn.read(place.key(), Access::FOR_UPDATE).await?;
    Ok(match found.as_ref().map(|bytes| codec::decode_marked_state(bytes)) {
        Some(Ok((state, Some(UNUSED)))) => Some((state, Mark { version, since: state.stamp + 1 })),
        _ => marked(found).filter(|(_, mark)| mark.version == version),
    })
}

/// Locks those states that no other transaction holds, and returns the ones with a mark.
#[txn::boxed]
pub async fn lock_free_marked(
    txn: &mut TxnHandle,
    keys: &[Bytes],
) -> Result<Vec<Option<(SequenceState, Mark)>>, TxnError> {
    let skip = RowLock { policy: WaitPolicy::Skip, ..RowLock::UPDATE };
    Ok(txn.read_many(keys, Access::Lock(skip)).await?.into_iter().map(marked).collect())
}

/// Reads a sequence's state alone. Returns it if it has a mark.
#[txn::boxed]
pub async fn read_marked(
    txn: &mut TxnHandle,
    place: Place,
) -> Result<Option<(SequenceState, Mark)>, TxnError> {
    txn.get(place.key()).await.map(marked)
}

fn marked(stored: Option<Bytes>) -> Option<(SequenceState, Mark)> {
    // The caller falls back to `lock` or `read`, which report a malformed state.
    let (state, mark) = codec::decode_marked_state(&stored?).ok()?;
    Some((state, mark.filter(|mark| *mark != UNUSED)?))
}

/// The result of a draw from a stock (SEQUENCE-4).
pub struct Stocked {
    /// The values drawn. There may be fewer than requested, or none.
    pub values: Block,
    /// The number of values that remain.
    pub left: u64,
    /// The stamp of the stored state.
    pub stamp: u64,
}

/// Returns the state that a draw has found, without the values of its stock.
fn before_stock(drawn: &Drawn, definition: &SequenceDescriptor) -> Option<SequenceState> {
    let state = codec::decode_state(&drawn.value).ok()?;
    let distance = definition.increment.wrapping_mul(drawn.stock.cast_signed());
    Some(SequenceState { last_value: state.last_value.wrapping_sub(distance), ..state })
}

/// Returns whether a sequence can have a stock.
pub fn may_have_stock(definition: &SequenceDescriptor) -> bool {
    definition.cache <= 1
}

/// Draws up to `count` values, outside the transaction. `version` is that of the definition.
#[txn::boxed]
pub async fn draw(
    txn: &mut TxnHandle,
    id: QualifiedTableId,
    definition: &SequenceDescriptor,
    version: u64,
    count: u64,
) -> Result<Option<Stocked>, TxnError> {
    if !may_have_stock(definition) {
        return Ok(None);
    }
    let draw = Draw { key: Place::new(id, definition).key(), count, label: Some(version) };
    Ok(stock::draw(txn, draw).await?.and_then(|drawn| {
        let state = before_stock(&drawn, definition)?;
        let count = count.min(drawn.stock);
        let values = match count {
            0 => Block::EMPTY,
            _ => definition.take("", state, count).ok()?.0,
        };
        Some(Stocked { values, left: drawn.stock - count, stamp: state.stamp })
    }))
}

/// Puts the stock of a locked state back into that state, and returns the result. A rollback leaves
/// a gap.
#[txn::boxed]
pub async fn withdraw(
    txn: &mut TxnHandle,
    id: QualifiedTableId,
    definition: &SequenceDescriptor,
    state: SequenceState,
    mark: Mark,
) -> Result<SequenceState, TxnError> {
    if !may_have_stock(definition) {
        return Ok(state);
    }
    let place = Place::new(id, definition);
    let drawn = stock::draw(txn, Draw { key: place.key(), count: u64::MAX, label: None }).await?;
    let exact = drawn.filter(|it| it.stock > 0).and_then(|it| before_stock(&it, definition));
    let Some(exact) = exact.filter(|exact| exact.stamp == state.stamp) else { return Ok(state) };
    let exact = SequenceState { stamp: state.stamp + 1, ..exact };
    put_marked(txn, place, exact, Some(mark)).map(|()| exact)
}

/// Returns the exact positions of the sequences that can have a stock.
#[txn::boxed]
pub async fn positions(
    txn: &mut TxnHandle,
    sequences: &[&Descriptor],
) -> SqlResult<Vec<(TableId, SequenceState)>> {
    let mut wanted = Vec::new();
    for table in sequences {
        if let Some(definition) = table.sequence().filter(|it| may_have_stock(it)) {
            wanted.push((Place::new(table.place(), definition).key(), table.id, *definition));
        }
    }
    let keys = wanted.iter().map(|(key, ..)| key.clone()).collect();
    let stocks = stock::read(txn, keys).await.or_sql()?;
    let exact = wanted.into_iter().filter_map(|(key, id, definition)| {
        Some((id, before_stock(stocks.get(&key)?, &definition)?))
    });
    Ok(exact.collect())
}

/// Writes a sequence's state after values were taken or returned (SEQUENCE-1).
pub fn put_marked(
    txn: &mut TxnHandle,
    place: Place,
    state: SequenceState,
    mark: Option<Mark>,
) -> Result<(), TxnError> {
    txn.put(place.key(), codec::encode_marked_state(state, mark))
}

/// Writes the state of a sequence that the transaction has just created (SEQUENCE-5).
pub fn put_new(txn: &mut TxnHandle, place: Place, state: SequenceState) -> Result<(), TxnError> {
    put_marked(txn, place, state, Some(UNUSED))
}

/// Writes a sequence's state without a mark (SEQUENCE-2).
pub fn put(txn: &mut TxnHandle, place: Place, state: SequenceState) -> Result<(), TxnError> {
    put_marked(txn, place, state, None)
}

/// Returns error 42809 for a relation that is not a sequence.
pub fn not_a_sequence(table: &Header) -> SqlError {
    let text = format!("\"{}\" is not a sequence", table.name);
    SqlError::new(SqlState::WRONG_OBJECT_TYPE, text)
}
