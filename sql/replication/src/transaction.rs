//! Collects the messages of one timestamp, and sorts them by member and then into *stages*.
//!
//! Each place of a numbered change is a stage. Unnumbered truncations and changes come first, and
//! have several stages only if the transaction replaced a primary index.
//!
//! A stage with several changes gets an order that can be applied: all deletes, then updates, then
//! inserts. Deletes go from the newest table to the oldest and the rest the other way, which suits
//! most foreign keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, BufMut, BytesMut};
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::publication::Action;
use sql_catalog_store::store::commit_mark::Truncation;
use sql_exec::bulk::Merge;
use sql_rows::Row;
use sql_rows::notes::{MessageNote, Place};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::Pool;
use txn::{Env, Mutant};

use crate::members::Members;
use crate::options::Format;
use crate::order::Order;
use crate::source::{Buffers, Context, Identity, RowChange, Source};
use crate::spill::Sorter;
use crate::{pgoutput, test_decoding};

/// The stages of numbered changes start here.
const NUMBERED: u64 = 1 << 32;
/// Added to the number of a numbered truncation, to tell it from that of a part.
const TRUNCATION: u64 = 1 << 32;
/// The row of a logical message's record.
const LOGICAL_MESSAGE: u64 = u64::MAX;

/// The sorted messages.
struct Messages {
    /// Each record's row leads to its [`Transaction::sources`]. An empty record only takes up a
    /// position.
    sorter: Sorter,
    members: Members,
    /// The number of messages that are no row changes.
    encoded: u32,
    buffers: Buffers,
}

/// Changes of one version of a table.
struct Part {
    source: Arc<Source>,
    /// The stage that they share, unless each has its own.
    stage: Option<u64>,
    /// The tag of those that share a numbered stage.
    tag: Option<u32>,
}

/// A transaction's messages, without its Begin and Commit.
pub(crate) struct Transaction {
    /// Each unnumbered TRUNCATE, with its member's tag and its tables.
    pub(crate) truncations: Vec<(u32, Truncation, Vec<Arc<Source>>)>,
    /// The logical messages that precede the transaction. One is empty if the options hide it.
    pub(crate) standalone: Vec<BytesMut>,
    /// The tables of each numbered TRUNCATE.
    truncated: Vec<Vec<Arc<Source>>>,
    parts: Vec<Part>,
    /// The latest part of each table and [`Part::stage`].
    latest: BTreeMap<(TableId, Option<u64>), u32>,
    /// A mutant ignores the places of changes.
    ignores_places: bool,
    messages: Messages,
    order: Order,
    /// The stored rows of updates whose place depends on others, by their numbers.
    dependent: Sorter,
    /// The number of row changes so far.
    rows: u32,
    old: Row,
    new: Row,
}

/// Returns whether a plugin sends the truncation of a table.
fn sends_truncation(source: &Source) -> bool {
    // As in PostgreSQL, truncating only a partition is not a change of its published ancestor.
    source.actions.has(Action::Truncate) && source.relation.id == source.table.id
}

/// Writes the message of a TRUNCATE.
pub(crate) fn write_truncation(
    (truncation, sources): (Truncation, &[Arc<Source>]),
    format: &Format,
    out: &mut BytesMut,
) {
    let tables: Vec<_> = sources.iter().map(|source| &*source.table).collect();
    match format {
        Format::PgOutput(_) => pgoutput::truncate(&tables, truncation, out),
        Format::TestDecoding(_) => test_decoding::truncate(&tables, truncation, out),
    }
}

impl Transaction {
    pub(crate) fn new(pool: &Pool, env: &Env) -> Self {
        let sorter = Sorter::new(pool);
        let buffers = Buffers::default();
        Transaction {
            truncations: Vec::new(),
            standalone: Vec::new(),
            truncated: Vec::new(),
            parts: Vec::new(),
            latest: BTreeMap::new(),
            ignores_places: env.mutation(Mutant::UpdatesInKeyOrder),
            messages: Messages { sorter, members: Members::default(), encoded: 0, buffers },
            order: Order::new(pool),
            dependent: Sorter::new(pool),
            rows: 0,
            old: Vec::new(),
            new: Vec::new(),
        }
    }

    /// Adds a table to an unnumbered TRUNCATE.
    pub(crate) fn truncate(&mut self, truncation: Truncation, source: &Arc<Source>) {
        if !sends_truncation(source) {
            return;
        }
        match self.truncations.iter_mut().find(|(_, known, _)| *known == truncation) {
            Some((.., sources)) => sources.push(source.clone()),
            None => {
                let tag = self.members().owner_of(source.table.id);
                self.members().count(tag, false);
                self.truncations.push((tag, truncation, vec![source.clone()]));
            }
        }
    }

    /// Adds a numbered TRUNCATE.
    pub(crate) fn truncate_at(
        &mut self,
        (place, truncation): (Place, Truncation),
        mut sources: Vec<Arc<Source>>,
        format: &Format,
    ) -> SqlResult<()> {
        sources.retain(|source| sends_truncation(source));
        if sources.is_empty() {
            return Ok(());
        }
        let mut data = BytesMut::new();
        let row = TRUNCATION + self.truncated.len() as u64;
        write_truncation((truncation, &sources[..]), format, &mut data);
        self.truncated.push(sources);
        self.messages.push_encoded(place, &data, row)
    }

    /// Adds a logical message. One that the options hide keeps its position, so that no option moves
    /// an LSN.
    pub(crate) fn add_message(
        &mut self,
        place: Place,
        message: &MessageNote,
        format: &Format,
    ) -> SqlResult<()> {
        let mut data = BytesMut::new();
        match format {
            Format::PgOutput(options) if !options.messages => {}
            Format::PgOutput(_) => pgoutput::message(message, &mut data),
            Format::TestDecoding(_) => test_decoding::message(message, &mut data),
        }
        if message.is_transactional {
            return self.messages.push_encoded(place, &data, LOGICAL_MESSAGE);
        }
        self.standalone.push(data);
        Ok(())
    }

    /// Begins unnumbered changes of a table, and returns the number of that part.
    pub(crate) fn begin_part(&mut self, source: Arc<Source>, stage: u32) -> u32 {
        self.parts.push(Part { source, stage: Some(stage.into()), tag: None });
        self.parts.len() as u32 - 1
    }

    /// Returns the part for a table's change at a place.
    pub(crate) fn part_at(&mut self, source: &Arc<Source>, place: Place) -> u32 {
        let stage = match place {
            Place::FIRST => Some(0),
            _ if self.ignores_places => Some(0),
            _ => place.is_unordered().then_some(NUMBERED + place.0),
        };
        let key = (source.table.id, stage);
        match self.latest.get(&key) {
            Some(&number) if Arc::ptr_eq(&self.parts[number as usize].source, source) => number,
            _ => {
                let number = self.parts.len() as u32;
                let tag = (place != Place::FIRST).then(|| place.tag());
                self.parts.push(Part { source: source.clone(), stage, tag });
                self.latest.insert(key, number);
                number
            }
        }
    }

    /// Returns the tables of a message, given the row of its record.
    pub(crate) fn sources(&self, row: u64) -> &[Arc<Source>] {
        match row {
            LOGICAL_MESSAGE => &[],
            TRUNCATION.. => &self.truncated[(row - TRUNCATION) as usize],
            _ => std::slice::from_ref(&self.parts[row as usize].source),
        }
    }

    pub(crate) fn members(&mut self) -> &mut Members {
        &mut self.messages.members
    }

    /// Adds a change, given the row's stored values before and after it.
    pub(crate) fn add(
        &mut self,
        (number, place): (u32, Place),
        stored: (Option<&[u8]>, Option<&[u8]>),
        format: &Format,
        cx: &Context<'_>,
    ) -> SqlResult<()> {
        let part = &self.parts[number as usize];
        let source = &*part.source;
        let stage = part.stage.unwrap_or(NUMBERED + place.0);
        let action = match stored {
            (None, None) => return Ok(()),
            (None, Some(_)) => Action::Insert,
            (Some(_), Some(_)) => Action::Update,
            (Some(_), None) => Action::Delete,
        };
        if !source.actions.has(action) {
            return Ok(());
        }
        stored.0.map(|stored| source.decode_old(stored, &mut self.old)).transpose()?;
        stored.1.map(|stored| source.decode_new(stored, &mut self.new)).transpose()?;
        let old = &self.old[..];
        let new = &self.new[..];
        if let (Some(before), Some(after)) = stored
            && place == Place::FIRST
            && source.is_rewritten((before, old), (after, new))?
        {
            return Ok(());
        }
        let row = self.rows;
        self.rows = row.checked_add(1).ok_or_else(|| {
            let text = "a transaction has too many changes to be decoded";
            SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text)
        })?;
        // An update that crosses the filter becomes an insert or a delete.
        let was_there = stored.0.is_some() && source.admits(action, old, cx)?;
        let is_there = stored.1.is_some() && source.admits(action, new, cx)?;
        let change = match (was_there, is_there) {
            (false, false) => return Ok(()),
            (false, true) => RowChange::Insert(new),
            (true, false) => RowChange::Delete(old),
            (true, true) => RowChange::Update(old, new),
        };
        // A subscriber could not apply the delete of a split update without an identity.
        if let (RowChange::Update(..), (Some(before), Some(after))) = (change, stored)
            && part.stage.is_some()
            && source.identity != Identity::Nothing
            && self.order.add((number, source), stage, row, old, new)?
        {
            let mut both = Vec::with_capacity(8 + before.len() + after.len());
            both.put_u32(number);
            both.put_u32(before.len() as u32);
            both.extend_from_slice(before);
            both.extend_from_slice(after);
            return self.dependent.push(&row.to_be_bytes(), &both, row.into());
        }
        let tag = (place != Place::FIRST).then(|| place.tag());
        self.messages.push((number, source), change, (tag, stage, 0, row), format, cx)
    }

    /// Places the dependent updates. Returns all messages but the unnumbered truncations, in order.
    pub(crate) async fn finish(
        &mut self,
        env: &Env,
        format: &Format,
        cx: &Context<'_>,
    ) -> SqlResult<Merge> {
        self.order.solve(env).await?;
        let mut dependent = self.dependent.take_sorted()?;
        for step in 1u64.. {
            let Some(record) = dependent.peek() else { break };
            let mut both = record.value;
            let row = record.row as u32;
            let number = both.get_u32();
            let length = both.get_u32() as usize;
            let Part { source, stage, tag } = &self.parts[number as usize];
            source.decode_old(&both[..length], &mut self.old)?;
            source.decode_new(&both[length..], &mut self.new)?;
            let part = (number, &**source);
            let stage = stage.unwrap_or_default();
            let mut push = |change, depth| {
                self.messages.push(part, change, (*tag, stage, depth, row), format, cx)
            };
            let is_unordered = env.mutation(Mutant::UpdatesInKeyOrder);
            match if is_unordered { Some(0) } else { self.order.depth(row) } {
                Some(depth) => push(RowChange::Update(&self.old, &self.new), depth)?,
                None => {
                    push(RowChange::Delete(&self.old), 0)?;
                    push(RowChange::Insert(&self.new), 0)?;
                }
            }
            dependent.advance()?;
            if step.is_multiple_of(512) {
                env.tasks.give_way().await;
            }
        }
        self.messages.sorter.take_sorted()
    }
}

impl Messages {
    /// Adds a message that is alone in its stage.
    fn push_encoded(&mut self, place: Place, data: &[u8], row: u64) -> SqlResult<()> {
        self.members.count(place.tag(), data.is_empty());
        // Transactions without a tag may use the same stage.
        self.encoded += 1;
        let stage = NUMBERED + place.0;
        let key = [place.tag(), (stage >> 32) as u32, stage as u32, 0, self.encoded];
        self.sorter.push(key.map(u32::to_be_bytes).as_flattened(), data, row)
    }

    /// Adds a row's change. An unnumbered one has no tag.
    fn push(
        &mut self,
        (number, source): (u32, &Source),
        change: RowChange<'_>,
        (tag, stage, depth, row): (Option<u32>, u64, u32, u32),
        format: &Format,
        cx: &Context<'_>,
    ) -> SqlResult<()> {
        let buffers = &mut self.buffers;
        buffers.message.clear();
        match format {
            Format::PgOutput(options) => {
                pgoutput::change(source, change, options.binary, cx, buffers)?
            }
            Format::TestDecoding(_) => test_decoding::change(source, change, cx, buffers)?,
        }
        if buffers.message.is_empty() {
            return Ok(());
        }
        let (phase, table) = match change {
            RowChange::Delete(_) => (0, !source.table.id.0),
            RowChange::Update(..) => (1, source.table.id.0),
            RowChange::Insert(_) => (2, source.table.id.0),
        };
        let tag = tag.unwrap_or_else(|| self.members.owner_of(source.table.id));
        let key = [tag, (stage >> 32) as u32, stage as u32, phase, table, depth, row];
        let key = key.map(u32::to_be_bytes);
        self.members.count(tag, false);
        self.sorter.push(key.as_flattened(), &buffers.message, number.into())
    }
}
