//! Keeps a call's row variables in step with the types that the call changes.
//!
//! A row holds its fields by position, so a dropped column would shift the later ones into other
//! columns. As in PostgreSQL, a variable instead loses that field, and gets NULL for a new one.

use std::sync::Arc;

use sql_catalog::descriptor::{ColumnId, TableDescriptor, TableId, table_of_row_type};
use sql_catalog::system::type_of_rows;
use sql_catalog_store::store::TxnCatalog;
use sql_values::error::SqlResult;
use sql_values::types::{CompositeType, Datum, Field, Handle, SqlType, UserType};

use super::variables::Variables;

/// A row with the version of its type.
#[derive(Clone)]
struct Versioned {
    value: Datum,
    ty: Handle<CompositeType>,
    /// The column of each field, in a table's row.
    columns: Option<Vec<ColumnId>>,
}

/// What a call knows about the earlier versions of its variables' row types.
#[derive(Default)]
pub(super) struct RowVersions {
    /// The value of [`Variables::typing`] when `tables` was last completed.
    typing: Option<u64>,
    /// The tables whose rows the variables hold, as they are in the present epoch.
    tables: Vec<Arc<TableDescriptor>>,
    /// The slots that [`Self::update`] has changed, each with its row before and its value after. A
    /// rollback can bring a dropped column back.
    originals: Vec<(usize, Versioned, Datum)>,
}

fn table_of(ty: Handle<CompositeType>) -> Option<TableId> {
    table_of_row_type(ty.oid()).map(|(id, _)| TableId(id))
}

fn owner_of(ty: Handle<CompositeType>) -> TableId {
    table_of(ty).unwrap_or(TableId(ty.oid()))
}

fn columns_of(table: &TableDescriptor) -> Vec<ColumnId> {
    table.columns.iter().filter(|column| !column.hidden).map(|column| column.id).collect()
}

/// Returns the transaction's version of a row type and its columns, if the transaction has used it.
fn present(catalog: &TxnCatalog, ty: Handle<CompositeType>) -> SqlResult<Option<Versioned>> {
    let Some(owner) = catalog.known_by_id(owner_of(ty)) else {
        return Ok(None);
    };
    Ok(match (owner.relation().map(|table| type_of_rows(table)).transpose()?, owner.user_type()) {
        (Some(SqlType::Composite(ty)), _) | (_, Some(UserType::Composite(ty))) => {
            let columns = owner.relation().map(|table| columns_of(table));
            Some(Versioned { value: Datum::Null, ty, columns })
        }
        _ => None,
    })
}

impl Versioned {
    /// Returns the position here of each field of another version.
    fn places(&self, other: &Versioned) -> Vec<Option<usize>> {
        if let (Some(own), Some(other)) = (&self.columns, &other.columns) {
            return other.iter().map(|id| own.iter().position(|it| it == id)).collect();
        }
        // Attributes have no IDs. Unless one has moved, a new name is that of a renamed one.
        let own = self.ty.get();
        let fields = other.ty.get();
        let moves = SqlType::Composite(self.ty).moved_field(SqlType::Composite(other.ty)).is_some();
        let place = |(at, name): (usize, &str)| match moves {
            true => own.fields.iter().position(|field| field.name == name),
            false => (at < own.fields.len()).then_some(at),
        };
        fields.fields.iter().map(|field| &*field.name).enumerate().map(place).collect()
    }

    /// Returns the row with the fields of another version. Those that it has keep their types.
    fn with_fields_of(&self, other: &Versioned) -> SqlResult<(SqlType, Datum)> {
        let places = self.places(other);
        let own = self.ty.get();
        let mut new = other.ty.cloned();
        for (field, place) in new.fields.to_mut().iter_mut().zip(&places) {
            field.ty = place.map_or(field.ty, |at| own.fields[at].ty);
        }
        let ty = new.kept()?;
        let value = match &self.value {
            Datum::Record(values) => {
                let field = |place: &Option<usize>| place.and_then(|at| values.get(at)).cloned();
                ty.row(places.iter().map(|place| field(place).unwrap_or(Datum::Null)).collect())
            }
            null => null.clone(),
        };
        Ok((SqlType::Composite(ty), value))
    }
}

impl RowVersions {
    /// Notes the tables of new variables. Call this before each statement, which may change one.
    #[inline]
    pub(super) fn note(&mut self, variables: &Variables, catalog: &TxnCatalog) {
        if self.typing.replace(variables.typing) == Some(variables.typing) {
            return;
        }
        for ty in variables.types() {
            if let SqlType::Composite(row) = ty
                && let Some(id) = table_of(*row)
                && self.tables.iter().all(|table| table.id != id)
            {
                self.tables.extend(catalog.known_by_id(id).and_then(|it| it.relation()).cloned());
            }
        }
    }

    /// Returns the tables and types whose changes a variable has followed. A rollback makes the
    /// transaction forget them, so they must be looked up before [`Self::update`].
    pub(super) fn followed(&self) -> Vec<TableId> {
        self.originals.iter().map(|(_, row, _)| owner_of(row.ty)).collect()
    }

    /// Returns whether any variable has followed a change.
    pub(super) fn has_followed(&self) -> bool {
        !self.originals.is_empty()
    }

    /// Returns the fields that a variable had before [`Self::update`], with their values, unless it
    /// has been assigned since.
    pub(super) fn earlier_fields(&self, slot: usize, value: &Datum) -> Vec<(Field, Datum)> {
        let found = self.originals.iter().find(|(own, _, now)| *own == slot && now == value);
        let Some((_, row, _)) = found else { return Vec::new() };
        let value = |at: usize| match &row.value {
            Datum::Record(values) => values.get(at).cloned().unwrap_or(Datum::Null),
            _ => Datum::Null,
        };
        row.ty.get().fields.iter().cloned().zip((0..).map(value)).collect()
    }

    /// Gives each row variable the fields that its type has after a change.
    pub(super) fn update(
        &mut self,
        variables: &mut Variables,
        catalog: &TxnCatalog,
    ) -> SqlResult<()> {
        let tables = std::mem::take(&mut self.tables);
        self.typing = None;
        for slot in 0..variables.count() {
            let SqlType::Composite(ty) = variables.types()[slot] else { continue };
            let Some(new) = present(catalog, ty)? else { continue };
            let table = tables.iter().find(|table| Some(table.id) == table_of(ty));
            let columns = table.map(|table| columns_of(table));
            let columns = columns.filter(|columns| columns.len() == ty.get().fields.len());
            let mut row = Versioned { value: variables.get(slot).clone(), ty, columns };
            let has_same_columns = row.columns.is_none() || row.columns == new.columns;
            if has_same_columns && ty.get().names == new.ty.get().names {
                continue;
            }
            if let Some(at) = self.originals.iter().position(|(own, ..)| *own == slot) {
                let (_, original, updated) = self.originals.swap_remove(at);
                // Without IDs, only one change at a time can be followed.
                if original.ty == ty && original.columns.is_some() && updated == row.value {
                    row = original;
                }
            }
            let (ty, value) = row.with_fields_of(&new)?;
            variables.set_type(slot, ty);
            variables.replace(slot, value.clone())?;
            self.originals.push((slot, row, value));
        }
        Ok(())
    }
}
