//! Collects the messages of one transaction, and sorts them into an order that can be applied.
//!
//! Truncations come first. Then follow, for each *stage*, all deletes, updates and inserts. A table
//! has more than one stage only if the transaction replaced its primary index. Deletes go from the
//! newest table to the oldest and the rest the other way, which suits most foreign keys.

use std::sync::Arc;

use bytes::{Buf, BufMut};
use sql_catalog::descriptor::publication::Action;
use sql_exec::bulk::Merge;
use sql_rows::Row;
use sql_schema::store::commit_mark::Truncation;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::Pool;
use txn::{Env, Mutant};

use crate::options::Format;
use crate::order::Order;
use crate::source::{Buffers, Context, Identity, RowChange, Source};
use crate::spill::Sorter;
use crate::{pgoutput, test_decoding};

/// The sorted messages.
struct Messages {
    /// Each record's row is the number of its part.
    sorter: Sorter,
    count: u64,
    buffers: Buffers,
}

/// The changes of one table in one stage.
struct Part {
    source: Arc<Source>,
    stage: u32,
}

/// A transaction's messages, without its Begin and Commit.
pub(crate) struct Transaction {
    /// Each TRUNCATE and its tables.
    pub(crate) truncations: Vec<(Truncation, Vec<Arc<Source>>)>,
    parts: Vec<Part>,
    messages: Messages,
    order: Order,
    /// The stored rows of updates whose place depends on others, by their numbers.
    dependent: Sorter,
    /// The number of row changes so far.
    rows: u32,
    old: Row,
    new: Row,
}

impl Transaction {
    pub(crate) fn new(pool: &Pool) -> Self {
        Transaction {
            truncations: Vec::new(),
            parts: Vec::new(),
            messages: Messages { sorter: Sorter::new(pool), count: 0, buffers: Buffers::default() },
            order: Order::new(pool),
            dependent: Sorter::new(pool),
            rows: 0,
            old: Vec::new(),
            new: Vec::new(),
        }
    }

    pub(crate) fn truncate(&mut self, truncation: Truncation, source: &Arc<Source>) {
        // As in PostgreSQL, truncating only a partition is not a change of its published ancestor.
        if !source.actions.has(Action::Truncate) || source.relation.id != source.table.id {
            return;
        }
        match self.truncations.iter_mut().find(|(known, _)| *known == truncation) {
            Some((_, sources)) => sources.push(source.clone()),
            None => self.truncations.push((truncation, vec![source.clone()])),
        }
    }

    /// Begins the changes of a table, and returns the number of that part.
    pub(crate) fn begin_part(&mut self, source: Arc<Source>, stage: u32) -> u32 {
        self.parts.push(Part { source, stage });
        self.parts.len() as u32 - 1
    }

    pub(crate) fn source(&self, part: u64) -> &Source {
        &self.parts[part as usize].source
    }

    /// Adds a change, given the row's stored values before and after it.
    pub(crate) fn add(
        &mut self,
        number: u32,
        stored: (Option<&[u8]>, Option<&[u8]>),
        format: &Format,
        cx: &Context<'_>,
    ) -> SqlResult<()> {
        let part = &self.parts[number as usize];
        let source = &*part.source;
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
        let (old, new) = (&self.old[..], &self.new[..]);
        if let (Some(before), Some(after)) = stored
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
            && source.identity != Identity::Nothing
            && self.order.add((number, source), part.stage, row, old, new)?
        {
            let mut both = Vec::with_capacity(8 + before.len() + after.len());
            both.put_u32(number);
            both.put_u32(before.len() as u32);
            both.extend_from_slice(before);
            both.extend_from_slice(after);
            return self.dependent.push(&row.to_be_bytes(), &both, row.into());
        }
        self.messages.push((number, part), change, (0, row), format, cx)
    }

    /// Places the dependent updates. Returns the number of all messages, and those of rows in order.
    pub(crate) async fn finish(
        &mut self,
        env: &Env,
        format: &Format,
        cx: &Context<'_>,
    ) -> SqlResult<(u64, Merge)> {
        self.order.solve(env).await?;
        let mut dependent = self.dependent.take_sorted()?;
        for step in 1u64.. {
            let Some(record) = dependent.peek() else { break };
            let (mut both, row) = (record.value, record.row as u32);
            let (number, length) = (both.get_u32(), both.get_u32() as usize);
            let part = (number, &self.parts[number as usize]);
            part.1.source.decode_old(&both[..length], &mut self.old)?;
            part.1.source.decode_new(&both[length..], &mut self.new)?;
            let mut push =
                |change, depth| self.messages.push(part, change, (depth, row), format, cx);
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
        let count = self.messages.count + self.truncations.len() as u64;
        Ok((count, self.messages.sorter.take_sorted()?))
    }
}

impl Messages {
    fn push(
        &mut self,
        (number, part): (u32, &Part),
        change: RowChange<'_>,
        (depth, row): (u32, u32),
        format: &Format,
        cx: &Context<'_>,
    ) -> SqlResult<()> {
        let (source, buffers) = (&*part.source, &mut self.buffers);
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
        let key = [part.stage * 3 + phase, table, depth, row].map(u32::to_be_bytes);
        self.count += 1;
        self.sorter.push(key.as_flattened(), &buffers.message, number.into())
    }
}
