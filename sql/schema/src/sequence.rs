//! Reads and writes stored sequence state in the caller's transaction.
//!
//! Since [`Gate::SystemSplits`], a new sequence keeps its state among the tables' data, under its own
//! ID. A column's sequence gets its ID together with the table, so the state lies next to the rows.
//! Older sequences stay in the system range. A caller that has a sequence's descriptor need not
//! touch the catalog in either case, so it advances the sequence with a one-phase commit.
//!
//! - S1. A state may carry a [`Mark`]. Only a transaction that has read the committed descriptor of
//!   that version, or has found the mark, writes it.
//! - S2. Every change of the definition or of the position, other than taking and returning values,
//!   rewrites the state without a mark. Earlier binaries do not, so marks wait for the gate.
//! - S3. A state never moves. One that lies among the data exists as long as its descriptor, unless
//!   a recovery has left out its range.

use bytes::Bytes;
use sql_catalog::descriptor::database::{DatabaseId, QualifiedTableId};
use sql_catalog::descriptor::sequence::{Mark, SequenceDescriptor, SequenceState};
use sql_catalog::descriptor::{Descriptor, Header, IndexId, TableId};
use sql_rows::{OrSql, row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Txn, TxnError};
use txn::version::Gate;

use crate::{ALL_ROWS, codec, keys};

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
        Ok(Stored { table, state: state.map(|it| it.0), mark: state.and_then(|it| it.1) })
    }
}

/// Reads a sequence and locks its state. Returns `None` for an unknown ID.
#[txn::boxed]
pub async fn lock(
    txn: &mut Txn,
    id: QualifiedTableId,
) -> Result<SqlResult<Option<Stored>>, TxnError> {
    let keys = [keys::state(id.database, id.id), keys::descriptor(id.database, id.id)];
    // Holding the descriptor's lock while waiting in another range could deadlock with DROP. The
    // state's lock excludes changes of the definition by itself (S2).
    if txn.version().is_active(Gate::SystemSplits)
        && let Some(bytes) = txn.get(keys[1].clone()).await?
        && let Ok(table) = codec::read_table(&bytes, txn.version())
        && let Some(place) = Place::of(&table).filter(|place| place.is_with_data)
    {
        let state = txn.get_for_update(place.key()).await?;
        return Ok(Stored::new(table, state.as_ref()).map(Some));
    }
    let found = txn.get_many_for_update(&keys).await?;
    complete(txn, found, true).await
}

/// Reads a sequence.
#[txn::boxed]
pub async fn read(
    txn: &mut Txn,
    id: QualifiedTableId,
) -> Result<SqlResult<Option<Stored>>, TxnError> {
    let keys = [keys::state(id.database, id.id), keys::descriptor(id.database, id.id)];
    let found = txn.get_many(&keys).await?;
    complete(txn, found, false).await
}

/// Takes a sequence's two records in the system range, and reads its state if that is elsewhere.
async fn complete(
    txn: &mut Txn,
    found: Vec<Option<Bytes>>,
    locks: bool,
) -> Result<SqlResult<Option<Stored>>, TxnError> {
    let [state, Some(table)] = &found[..] else { return Ok(Ok(None)) };
    let table = match codec::read_table(table, txn.version()) {
        Ok(table) => table,
        Err(error) => return Ok(Err(error)),
    };
    let state = match Place::of(&table).filter(|place| place.is_with_data) {
        Some(place) if locks => txn.get_for_update(place.key()).await?,
        Some(place) => txn.get(place.key()).await?,
        None => state.clone(),
    };
    Ok(Stored::new(table, state.as_ref()).map(Some))
}

/// Reads the states of a database's sequences: all in the system range, and those at `places`.
#[txn::boxed]
pub async fn read_all(
    txn: &mut Txn,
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
        for (place, found) in places.iter().zip(txn.get_many(&keys).await.or_sql()?) {
            let state = found.map(|bytes| codec::decode_state(&bytes)).transpose()?;
            states.extend(state.map(|state| (place.id.id, state)));
        }
    }
    Ok(states)
}

/// Locks a sequence's state alone. Returns it if it is marked with `version` (S1).
#[txn::boxed]
pub async fn lock_marked(
    txn: &mut Txn,
    place: Place,
    version: u64,
) -> Result<Option<(SequenceState, Mark)>, TxnError> {
    if !txn.version().is_active(Gate::SystemSplits) {
        return Ok(None);
    }
    let found = txn.get_for_update(place.key()).await?;
    Ok(marked(found).filter(|(_, mark)| mark.version == version))
}

/// Reads a sequence's state alone. Returns it if it has a mark.
#[txn::boxed]
pub async fn read_marked(
    txn: &mut Txn,
    place: Place,
) -> Result<Option<(SequenceState, Mark)>, TxnError> {
    if !txn.version().is_active(Gate::SystemSplits) {
        return Ok(None);
    }
    txn.get(place.key()).await.map(marked)
}

fn marked(stored: Option<Bytes>) -> Option<(SequenceState, Mark)> {
    // The caller falls back to `lock` or `read`, which report a malformed state.
    let (state, mark) = codec::decode_marked_state(&stored?).ok()?;
    Some((state, mark?))
}

/// Writes a sequence's state after values were taken or returned (S1).
pub fn put_marked(
    txn: &mut Txn,
    place: Place,
    state: SequenceState,
    mark: Option<Mark>,
) -> Result<(), TxnError> {
    txn.put(place.key(), codec::encode_marked_state(state, mark))
}

/// Writes a sequence's state without a mark (S2).
pub fn put(txn: &mut Txn, place: Place, state: SequenceState) -> Result<(), TxnError> {
    put_marked(txn, place, state, None)
}

/// Returns error 42809 for a relation that is not a sequence.
pub fn not_a_sequence(table: &Header) -> SqlError {
    let text = format!("\"{}\" is not a sequence", table.name);
    SqlError::new(SqlState::WRONG_OBJECT_TYPE, text)
}
