//! The keys of a table or an index, which are one span in each slot if the table is distributed.

use std::ops::{Deref, Range};

use bytes::Bytes;
use sql_catalog::descriptor::distribution::Slot;
use sql_catalog::descriptor::{IndexId, TableDescriptor};
use sql_values::error::SqlResult;
use txn::db::{Access, TxnHandle};
use txn::mvcc::Order;
use txn::rows::{Rows, RowsBuilder};

use crate::errors::OrSql;
use crate::row;

/// Spans that are ascending, disjoint and not empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Spans(Vec<Range<Bytes>>);

impl Spans {
    /// Returns a span without a slot, as it lies in each of these ascending slots.
    pub fn in_slots(span: &Range<Bytes>, slots: &[Slot]) -> Spans {
        Spans(slots.iter().map(|slot| row::span_in_slot(span, *slot)).collect())
    }

    /// Like [`Spans::in_slots`], preceded by the span itself.
    pub fn around_slots(span: Range<Bytes>, slots: &[Slot]) -> Spans {
        let mut all = Spans::in_slots(&span, slots);
        all.0.insert(0, span);
        all
    }

    /// Returns all keys of a table, with its indexes.
    pub fn of_table(table: &TableDescriptor) -> Spans {
        Spans::around_slots(row::table_span(table.place()), &table.slots())
    }

    /// Returns the keys of an index, a side span or a change log.
    pub fn of_index(table: &TableDescriptor, id: IndexId) -> Spans {
        let span = row::index_span(table.place(), id);
        match table.shards_of(id) {
            Some(shards) => Spans::in_slots(&span, &shards.slots()),
            None => span.into(),
        }
    }

    /// Returns the keys of a table's rows.
    pub fn of_rows(table: &TableDescriptor) -> Spans {
        Spans::of_index(table, table.primary_id())
    }

    /// Returns the smallest span that has them all. It may also have keys of other tables.
    pub fn cover(&self) -> Range<Bytes> {
        match (self.0.first(), self.0.last()) {
            (Some(first), Some(last)) => first.start.clone()..last.end.clone(),
            _ => Range::default(),
        }
    }

    /// True if one of the spans has a key.
    pub fn has(&self, key: &[u8]) -> bool {
        let at = self.0.partition_point(|span| span.end <= key);
        self.0.get(at).is_some_and(|span| span.start <= key)
    }

    /// True if one of the spans has a key from `start` up to `end`.
    pub fn overlap(&self, start: &[u8], end: &[u8]) -> bool {
        let at = self.0.partition_point(|span| span.end <= start);
        self.0.get(at).is_some_and(|span| span.start < end)
    }

    /// Removes the keys below `key`.
    pub fn skip_to(&mut self, key: &Bytes) {
        self.0.drain(..self.0.partition_point(|span| span.end <= key));
        if let Some(first) = self.0.first_mut().filter(|first| first.start < key) {
            first.start = key.clone();
        }
    }

    /// Returns the keys from `start` on, or all.
    pub fn starting_at(mut self, start: Option<&Bytes>) -> Spans {
        start.into_iter().for_each(|start| self.skip_to(start));
        self
    }

    /// Reads the first `limit` entries, or fewer if there are no more.
    #[txn::boxed]
    pub async fn read(&self, txn: &mut TxnHandle, limit: usize, access: Access) -> SqlResult<Rows> {
        let mut page = RowsBuilder::default();
        let mut unread: Vec<_> = self.0.iter().rev().cloned().collect();
        let mut may_probe = matches!(access, Access::Plain);
        while page.len() < limit
            && let Some(Range { start, end }) = unread.pop()
        {
            let wanted = limit - page.len();
            let rows =
                txn.read_span((start, end), Order::Ascending, wanted, access).await.or_sql()?;
            if page.is_empty() && (unread.is_empty() || rows.len() == limit) {
                return Ok(rows);
            }
            // Most slots of a small table are empty, and one round trip finds the others.
            if rows.is_empty() && unread.len() > 1 && std::mem::take(&mut may_probe) {
                unread.reverse();
                let mut found = txn.scan_spans(&unread, 1).await.or_sql()?.into_iter();
                unread.retain(|_| found.next().is_none_or(|it| !it.0.is_empty() || it.1.is_some()));
                unread.reverse();
            }
            page.append(rows);
        }
        Ok(page.finish())
    }
}

impl Deref for Spans {
    type Target = [Range<Bytes>];

    fn deref(&self) -> &[Range<Bytes>] {
        &self.0
    }
}

impl From<Range<Bytes>> for Spans {
    fn from(span: Range<Bytes>) -> Spans {
        Spans(Vec::from_iter((!span.is_empty()).then_some(span)))
    }
}

impl IntoIterator for Spans {
    type Item = Range<Bytes>;
    type IntoIter = std::vec::IntoIter<Range<Bytes>>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use sql_catalog::descriptor::TableId;
    use sql_catalog::descriptor::database::DatabaseId;

    use super::*;

    #[test]
    fn a_key_keeps_its_table_and_its_remainder_in_any_slot() {
        for database in [DatabaseId::FIRST, DatabaseId(6), DatabaseId(70_000)] {
            let table = database.place(TableId(20_000));
            let prefix = row::index_prefix(table, IndexId(2));
            let key = [&prefix[..], b"\x10columns"].concat();
            let slots = [Slot(0), Slot(130), Slot(4_095)];
            let mut spans = Spans::around_slots(row::table_span(table), &slots);
            assert!(spans.is_sorted_by(|a, b| a.end <= b.start));
            for slot in [None].into_iter().chain(slots.map(Some)) {
                let placed = Bytes::from(row::in_slot(&key, slot));
                assert_eq!(row::slot_of_key(&placed), slot);
                assert_eq!(row::table_of_key(&placed), Some(table));
                assert_eq!(row::index_of_key(&placed), Some(IndexId(2)));
                assert_eq!(row::without_slot(&placed), key);
                assert_eq!(row::absolute(&prefix, &row::relative(&placed, &prefix)), placed);
                assert!(spans.has(&placed));
                spans.skip_to(&row::after(&placed));
                assert!(!spans.has(&placed));
            }
            assert_eq!(spans.len(), 1);
        }
    }
}
