//! Decodes columns from secondary index entries.

use sql_catalog::descriptor::{ColumnId, IndexDescriptor, TableDescriptor};
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};

use super::{VALUE_VERSION, columns_offset, corrupted, decode_key_datum, key_column, primary};

/// The positions of some columns in the entries of a secondary index.
pub struct EntryLayout {
    /// The length of the index prefix, the slot and the bucket.
    pub start: usize,
    /// The index columns and then the primary key, up to the last one that is wanted.
    fields: Vec<Field>,
    /// The number of columns in the index's key.
    pub index_columns: usize,
}

struct Field {
    ty: SqlType,
    descending: bool,
    /// The output slots that take its value.
    slots: Vec<usize>,
}

impl EntryLayout {
    /// The index and the primary key must together contain all `columns`.
    pub fn new(
        table: &TableDescriptor,
        index: &IndexDescriptor,
        columns: &[ColumnId],
    ) -> SqlResult<Self> {
        let mut open: Vec<usize> = (0..columns.len()).collect();
        let mut fields = Vec::new();
        for part in [index, primary(table, index)?] {
            for (at, (id, _)) in part.key.iter().enumerate() {
                if !open.is_empty() {
                    let (ty, descending) = key_column(table, part, at)?;
                    let slots = open.extract_if(.., |slot| columns[*slot] == *id).collect();
                    fields.push(Field { ty, descending, slots });
                }
            }
        }
        let start = columns_offset(table, index);
        Ok(EntryLayout { start, fields, index_columns: index.key.len() })
    }

    /// Creates a layout that decodes the last of `fields` into slot 0.
    pub fn of_last(
        start: usize,
        index_columns: usize,
        fields: impl Iterator<Item = (SqlType, bool)>,
    ) -> Option<Self> {
        let field = |(ty, descending)| Field { ty, descending, slots: Vec::new() };
        let mut fields: Vec<Field> = fields.map(field).collect();
        fields.last_mut()?.slots.push(0);
        Some(EntryLayout { start, fields, index_columns })
    }

    /// Returns each field's type, and whether it descends.
    pub fn fields(&self) -> impl Iterator<Item = (SqlType, bool)> {
        self.fields.iter().map(|field| (field.ty, field.descending))
    }

    /// Decodes the wanted columns of an entry into `out`.
    pub fn decode(&self, key: &[u8], value: &[u8], out: &mut [Datum]) -> SqlResult<()> {
        let (Some(mut rest), [VALUE_VERSION, pointer @ ..]) = (key.get(self.start..), value) else {
            return Err(corrupted("an index entry is malformed"));
        };
        for (at, field) in self.fields.iter().enumerate() {
            // A unique entry has its primary key in the value.
            if at == self.index_columns && rest.is_empty() {
                rest = pointer;
            }
            let datum = decode_key_datum(&mut rest, field.ty, field.descending)?;
            field.slots.iter().for_each(|slot| out[*slot] = datum.clone());
        }
        Ok(())
    }
}
