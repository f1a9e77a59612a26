//! The name scope of a FROM clause: its items and their columns.

use std::iter::Chain;
use std::slice::Iter;
use std::sync::Arc;

use sql_catalog::descriptor::layout::{CARRIER_SIGN, XMIN};
use sql_catalog::descriptor::{ColumnId, TableDescriptor, TableId};
use sql_catalog::system::is_unlisted_column;
use sql_plan::{Expr, MORE_SLOTS};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Names, SqlType};

/// A field of a row: its name and its type.
pub(crate) type Field = (String, SqlType);

/// A column that can be named.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// The index in `Scope::items`, or `None` for a merged join column.
    pub(crate) table: Option<usize>,
    pub(crate) name: String,
    /// How it is read from the scope's row.
    pub(crate) expr: Expr,
    pub(crate) source: Option<(TableId, ColumnId)>,
    /// True if the name must be qualified, because a join merged the column.
    pub(crate) qualified: bool,
    /// The fields of a subquery's `record`, if known.
    pub(crate) fields: Option<Vec<Field>>,
}

/// A table (or subquery, function) with its name in this query.
#[derive(Clone, Debug)]
pub(crate) struct Item {
    pub(crate) name: String,
    pub(crate) schema: Option<String>,
    pub(crate) table: Option<Arc<TableDescriptor>>,
    /// The table name hidden by an alias, for hints. If `name` is empty, the table cannot be
    /// referenced here.
    pub(crate) real: Option<String>,
    /// True on the nullable side of an outer join.
    pub(crate) nullable: bool,
    /// The marker slot that is NULL exactly when the row is absent ([`PresenceMarkers`]).
    pub(crate) witness: Option<usize>,
    /// The slot with the leaf's OID, for a table with partitions or children.
    pub(crate) oid: Option<usize>,
    /// It is a function with a scalar result: its name means that value, not a row.
    pub(crate) is_scalar: bool,
    /// The field names of its row type, if column aliases may hide them.
    pub(crate) field_names: Option<Names>,
}

/// Whether outer joins add a marker slot for absent rows. Markers hinder optimization, and only a
/// whole-row reference with all-nullable columns needs one, so such statements are bound a second
/// time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum PresenceMarkers {
    #[default]
    None,
    Wanted,
    Made,
}

/// A column that is computed on read.
#[derive(Clone, Debug)]
pub(crate) struct VirtualValue {
    /// The slot that references bind to.
    pub(crate) slot: usize,
    /// Its expression over the scope's row.
    pub(crate) value: Expr,
    /// A slot that no row of its table has NULL in, until `value` tests that.
    pub(crate) witness: Option<(usize, SqlType)>,
}

/// The columns of a scope that are computed on read (`virtual_column`).
#[derive(Clone, Debug, Default)]
pub(crate) struct VirtualValues(pub(crate) Vec<VirtualValue>);

/// The names visible in a query.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scope {
    pub(crate) items: Vec<Item>,
    pub(crate) entries: Vec<Entry>,
    /// Shadow columns, which can be named but are not part of the whole row. See [`CARRIER_SIGN`].
    pub(crate) shadow_columns: Vec<Entry>,
    pub(crate) virtual_values: VirtualValues,
    /// The indexes of the entries that `*` expands to.
    pub(crate) star: Vec<usize>,
    /// The value of `xmax` in the RETURNING list of an upsert.
    pub(crate) upsert_xmax: Option<Expr>,
    /// The value of `merge_action()` in the RETURNING list of a MERGE.
    pub(crate) merge_action: Option<Expr>,
    /// The indexes of the items OLD and NEW of RETURNING, whose columns must be qualified.
    pub(crate) row_versions: Vec<usize>,
    /// How many slots its row has.
    pub(crate) width: usize,
}

/// A column's name, type, source and hidden flag.
pub(crate) type Column = (String, SqlType, Option<(TableId, ColumnId)>, bool);

impl Scope {
    /// Adds a table whose columns take the next slots. Of hidden columns, only shadow columns and
    /// unlisted system columns can be named.
    pub(crate) fn add(&mut self, item: Item, columns: impl IntoIterator<Item = Column>) {
        let table = self.items.len();
        self.items.push(item);
        for (name, ty, source, hidden) in columns {
            let slot = self.width;
            self.width += 1;
            let expr = Expr::Slot(slot, ty);
            let entry =
                Entry { table: Some(table), name, expr, source, qualified: false, fields: None };
            if !hidden {
                self.star.push(self.entries.len());
                self.entries.push(entry);
            } else if entry.name.starts_with(CARRIER_SIGN) || source.is_some_and(is_unlisted_column)
            {
                self.shadow_columns.push(entry);
            }
        }
    }

    /// Keeps the only item's column names for its whole row, which column aliases do not change.
    pub(crate) fn keep_field_names(&mut self) {
        if let [item] = self.items.as_mut_slice() {
            item.field_names =
                Some(self.entries.iter().map(|entry| entry.name.as_str().into()).collect());
        }
    }

    /// Reserves the leaf OID and leaf row slots after the last table's columns.
    pub(crate) fn add_more(&mut self) {
        let at = self.width;
        if let Some(item) = self.items.last_mut() {
            item.oid = Some(at);
        }
        self.width += MORE_SLOTS;
    }

    /// Puts another scope's names beside these; its row follows this one's.
    pub(crate) fn append(&mut self, mut other: Scope) -> SqlResult<()> {
        for item in &other.items {
            let twice =
                |i: &&Item| !i.name.is_empty() && i.name == item.name && i.schema == item.schema;
            if self.items.iter().any(|i| twice(&i)) {
                return Err(SqlError::new(
                    SqlState::DUPLICATE_ALIAS,
                    format!("table name \"{}\" specified more than once", item.name),
                ));
            }
        }
        let tables = self.items.len();
        let entries = self.entries.len();
        for item in &mut other.items {
            item.oid = item.oid.map(|slot| slot + self.width);
            item.witness = item.witness.map(|slot| slot + self.width);
        }
        self.items.append(&mut other.items);
        for entry in other.entries.iter_mut().chain(&mut other.shadow_columns) {
            entry.table = entry.table.map(|table| table + tables);
            entry.expr.shift(self.width);
        }
        for column in &mut other.virtual_values.0 {
            column.slot += self.width;
            column.value.shift(self.width);
            column.witness = column.witness.map(|(slot, ty)| (slot + self.width, ty));
        }
        self.virtual_values.0.append(&mut other.virtual_values.0);
        self.entries.append(&mut other.entries);
        self.shadow_columns.append(&mut other.shadow_columns);
        self.star.extend(other.star.into_iter().map(|index| index + entries));
        self.width += other.width;
        Ok(())
    }

    /// Applies a JOIN USING alias to the last `count` merged columns.
    pub(crate) fn name_merged(&mut self, name: String, count: usize) -> SqlResult<()> {
        if self.items.iter().any(|item| item.name == name) {
            let text = format!("table name \"{name}\" specified more than once");
            return Err(SqlError::new(SqlState::DUPLICATE_ALIAS, text));
        }
        let entries = self.entries[self.entries.len() - count..].to_vec();
        let mut named = Scope { items: vec![Item::derived(name)], ..Scope::default() };
        for entry in entries {
            named.entries.push(Entry { table: Some(0), qualified: true, ..entry });
        }
        // The slots already exist and must not be shifted.
        let width = std::mem::take(&mut self.width);
        let result = self.append(named);
        self.width = width;
        result
    }

    pub(super) fn named(&self) -> Chain<Iter<'_, Entry>, Iter<'_, Entry>> {
        self.entries.iter().chain(&self.shadow_columns)
    }

    /// The entry of an unqualified name.
    pub(super) fn unqualified(&self, name: &str) -> Result<Option<&Entry>, ()> {
        let mut found = self.named().filter(|e| !e.qualified && e.name == name);
        match (found.next(), found.next()) {
            (Some(_), Some(_)) => Err(()),
            (entry, _) => Ok(entry),
        }
    }

    /// Returns whether the item has `tableoid`, as all relations but views do.
    pub(super) fn has_oid(&self, item: usize) -> bool {
        let table = self.items.get(item).and_then(|item| item.table.as_ref());
        table.is_some_and(|table| !table.is_view())
    }

    /// Returns the name of an entry's table, if it is unambiguous.
    pub(crate) fn prefix_of(&self, entry: &Entry) -> Option<String> {
        let name = &self.items.get(entry.table?)?.name;
        let is_only = self.items.iter().filter(|item| item.name == *name).count() == 1;
        (is_only && !name.is_empty()).then(|| name.clone())
    }

    /// Returns an item's table and the slot of its first column, which may be hidden.
    pub(super) fn table_of(&self, item: usize) -> Option<(Arc<TableDescriptor>, usize)> {
        let table = self.items[item].table.clone()?;
        let entry = self.entries.iter().find(|entry| entry.table == Some(item))?;
        let Expr::Slot(slot, _) = entry.expr else { return None };
        let first = slot.checked_sub(table.position(entry.source?.1)?)?;
        Some((table, first))
    }

    /// Finds the item whose stored `xmin` is in a slot.
    pub(super) fn item_of_xmin(&self, slot: usize) -> Option<usize> {
        let slot_in = |item| {
            self.table_of(item).and_then(|(table, first)| Some(first + table.position(XMIN)?))
        };
        (0..self.items.len()).find(|item| slot_in(*item) == Some(slot))
    }

    /// Finds a FROM item by name.
    pub(crate) fn item(&self, schema: Option<&str>, name: &str) -> Option<usize> {
        self.items.iter().position(|item| {
            item.name == name && (schema.is_none() || item.schema.as_deref() == schema)
        })
    }
}

/// How a statement types whole-row references to tables.
///
/// They are first bound as anonymous records, which the optimizer can split into columns. A statement
/// that needs or shows the tables' row types is then bound again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum WholeRows {
    /// No reference has been bound.
    #[default]
    None,
    /// References have the type `record`.
    Anonymous,
    /// The statement must be bound again.
    TypeWanted,
    /// References have their table's row type.
    Typed,
}
