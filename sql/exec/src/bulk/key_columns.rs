//! Adds stored rows to staged indexes in two steps, which may run on different threads.

use std::sync::Arc;

use sql_catalog::descriptor::{ColumnId, IndexId, TableDescriptor};
use sql_rows::large::Loader;
use sql_rows::row::RowDecoder;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, Form};
use txn::rows::Rows;

use super::writer::BulkWriter;

/// A page of stored rows on its way to [`KeyColumns::add`].
pub struct KeyPage {
    /// Empty if `values` has all that the indexes need.
    stored: Rows,
    /// The columns of all rows, row by row, or none.
    values: Vec<Datum>,
    /// The number of rows.
    pub rows: usize,
}

impl KeyPage {
    /// Returns the stored rows of a page that has not passed [`KeyColumns::decode`].
    pub fn stored(&self) -> &Rows {
        &self.stored
    }
}

impl From<Rows> for KeyPage {
    fn from(stored: Rows) -> Self {
        KeyPage { rows: stored.len(), stored, values: Vec::new() }
    }
}

/// The columns that the staged keys and new NOT NULL constraints need.
pub struct KeyColumns {
    /// The table with its staged indexes. It keeps the columns' types loaded.
    pub table: Arc<TableDescriptor>,
    /// Each column's position, and whether it must not be NULL.
    places: Vec<(usize, bool)>,
    decoder: RowDecoder,
    /// A staged index has whole rows.
    copies_rows: bool,
    /// Loads the large values that a page needs before it is added.
    pub loader: Loader,
}

impl KeyColumns {
    /// Resolves the columns. `primary` is the index that has the rows now.
    pub fn new(table: &Arc<TableDescriptor>, staged: &[IndexId], primary: IndexId) -> Self {
        let not_null = table.layout.transition.as_ref().map_or(&[][..], |next| &next.not_null);
        let mut needed = not_null.to_vec();
        let mut copies_rows = false;
        for index in table.maintained().filter(|index| staged.contains(&index.id)) {
            copies_rows |= table.holds_rows(index);
            needed.extend(index.include.iter().filter(|_| index.stores_include));
            for part in table.primary_for(index).into_iter().chain([index]) {
                needed.extend(part.key.iter().map(|(id, _)| *id));
            }
        }
        let all = table.columns.iter().map(|column| column.id).enumerate();
        let (places, wanted): (Vec<_>, Vec<ColumnId>) = all
            .filter(|(_, id)| needed.contains(id))
            .map(|(at, id)| ((at, not_null.contains(&id)), id))
            .unzip();
        let loader =
            Loader::new(table, (!copies_rows).then_some(&wanted[..])).in_index(table, primary);
        KeyColumns {
            table: table.clone(),
            places,
            loader,
            copies_rows,
            decoder: RowDecoder::new(table, &wanted),
        }
    }

    /// False if a decoded value may be many times larger than its stored form.
    pub fn are_compact(&self) -> bool {
        let form = |(at, _): &(usize, bool)| self.table.columns[*at].ty.form();
        !self.places.iter().map(form).any(|form| matches!(form, Form::Array | Form::Record))
    }

    /// Decodes a page in advance. That frees its rows, unless an index needs them.
    pub fn decode(&self, page: Rows) -> KeyPage {
        let mut values = Vec::with_capacity(page.len() * self.places.len());
        let decoded =
            page.iter().try_for_each(|(_, stored)| self.decoder.append(stored, &mut values));
        // `add` meets the error again, in the order of the rows.
        if decoded.is_err() || values.is_empty() {
            return page.into();
        }
        let rows = page.len();
        KeyPage { stored: if self.copies_rows { page } else { Rows::default() }, values, rows }
    }

    /// Adds a page. `first` is the number of its first row. Stops at a forbidden NULL, and returns
    /// the name of its column.
    pub fn add(
        &self,
        writer: &mut BulkWriter,
        KeyPage { stored, mut values, rows }: KeyPage,
        first: u64,
    ) -> SqlResult<Option<&str>> {
        let mut row = vec![Datum::Null; self.table.columns.len()];
        let mut unread = stored.iter();
        let mut next = 0;
        for number in first..first + rows as u64 {
            let stored = unread.next().map(|(_, stored)| stored);
            if next == values.len() {
                values.clear();
                next = 0;
                self.decoder.append(stored.unwrap_or_default(), &mut values)?;
            }
            for &(at, is_required) in &self.places {
                std::mem::swap(&mut row[at], &mut values[next]);
                next += 1;
                if is_required && row[at].is_null() {
                    return Ok(Some(&self.table.columns[at].name));
                }
            }
            writer.add_stored(&row, stored, number)?;
        }
        Ok(None)
    }
}
