//! Distribution by tenant: which slot of its database an index entry lies in.
//!
//! A table is distributed if its primary index has [`Shards`]. That index has the tenant among its
//! columns, so whoever has a row's key knows its slot. If the declared primary key lacks the tenant,
//! the primary index is a hidden one that adds it, and the declared key becomes the *locator*: an
//! ordinary unique index, which leads from the declared key to the tenant.
//!
//! ```text
//!  tickets (id PRIMARY KEY, account_id, state), index on (state)
//!
//!  slot of the tenant   ‖ tickets ‖ hidden ‖ id, account_id          ─▶ the row
//!  slot of the tenant   ‖ tickets ‖ state  ‖ state, id, account_id
//!  slot of the ID       ‖ tickets ‖ pkey   ‖ id                      ─▶ id, account_id
//! ```
//!
//! - DISTRIBUTION-1. The slot of an entry depends only on its key, its value and the descriptor.
//!   Changing a table's [`Shards`] therefore rewrites the table.
//! - DISTRIBUTION-2. Equal values of a unique key have one entry, in one slot.
//! - DISTRIBUTION-3. Tables may differ in their [`Shards`]. That costs time and changes no result,
//!   so a conversion can stop between any two tables.
//! - DISTRIBUTION-4. A locator directly follows its primary index in the descriptor.
//! - DISTRIBUTION-5. A table without a tenant column may lie *through* a foreign key. A row then has a
//!   hidden copy of its parent's tenant, which no update changes. The copy only places the row: which
//!   tenant the row belongs to is always decided by its present parent.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use sql_values::types::{Form, SqlType};

use super::foreign_key::{ForeignKeyDescriptor, ReferentialAction};
use super::locality::TableLocality;
use super::ttl::parameter;
use super::{
    ColumnDescriptor, ColumnId, Descriptor, IndexDescriptor, IndexId, ObjectDefinition,
    RelationKind, TableDescriptor, TableId,
};

/// The first slot of a shard has its ordinary tenants, and each of the others one isolated tenant.
pub const SLOTS_PER_SHARD: u16 = 16;
/// The most shards of a database. A statement without a tenant reads a span in each.
pub const MAX_SHARDS: u16 = 256;
/// The shards of a database that names no number.
pub const DEFAULT_SHARDS: u16 = 64;
/// Integers of a global key go to a slot in blocks of this many consecutive values.
pub const ID_BLOCK: i64 = 1_024;
/// The storage parameter that holds a table's [`Choice`].
pub const PARAMETER: &str = "meridian_distribution";
/// The name of the descriptor that holds a database's [`Distribution`].
pub const NAME: &str = "distribution\0k";

/// A part of a database's keys that stays in one range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(pub u16);

impl Slot {
    /// Returns the slot of a shard's ordinary tenants.
    pub fn first_of(shard: u16) -> Slot {
        Slot(shard * SLOTS_PER_SHARD)
    }

    /// The shard that the slot belongs to.
    pub fn shard(self) -> u16 {
        self.0 / SLOTS_PER_SHARD
    }
}

/// Hashes encoded key columns, by FNV-1a and a final mixing step. This is part of the storage format.
pub fn hash(columns: &[u8]) -> u32 {
    let add = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = columns.iter().fold(0xcbf2_9ce4_8422_2325, add);
    ((hash ^ hash >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u32
}

/// How a table's entries are divided among slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shards {
    /// The position of the tenant in the key of the primary index.
    pub tenant: usize,
    /// The number of shards, from 1 to [`MAX_SHARDS`].
    pub count: u16,
    /// The isolated tenants, as that key encodes them, and their slots.
    pub isolated: Vec<(Vec<u8>, Slot)>,
    /// How the keys of new rows are generated. It places no entry.
    pub ids: Ids,
    /// The column of the foreign key, if the tenant is a hidden copy (DISTRIBUTION-5).
    pub through: Option<ColumnId>,
    /// Rises when the marks of the whole table are removed (STRAYS-5). It places no entry.
    pub generation: u32,
}

impl Shards {
    /// Returns shards without an isolated tenant, whose position of the tenant is yet to be set.
    pub fn new(count: u16, ids: Ids) -> Self {
        Shards { tenant: 0, count, isolated: Vec::new(), ids, through: None, generation: 0 }
    }

    /// True if both place all entries in the same slots.
    pub fn places_as(&self, other: &Shards) -> bool {
        (self.tenant, self.count, &self.isolated) == (other.tenant, other.count, &other.isolated)
    }

    /// Returns the slots that may have entries, in ascending order.
    pub fn slots(&self) -> Vec<Slot> {
        let isolated = self.isolated.iter().map(|(_, slot)| *slot);
        let mut all: Vec<Slot> = (0..self.count).map(Slot::first_of).chain(isolated).collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Returns the slot of an encoded tenant's rows.
    pub fn of_tenant(&self, tenant: &[u8]) -> Slot {
        match self.isolated.iter().find(|(isolated, _)| isolated == tenant) {
            Some((_, slot)) => *slot,
            None => Slot::first_of((hash(tenant) % u32::from(self.count)) as u16),
        }
    }

    /// The distance between two numbers that [`Self::of_number`] is certain to place alike.
    pub fn period(&self) -> u64 {
        u64::from(self.count * SLOTS_PER_SHARD)
    }

    /// Returns the slot of a global key's entry, from the number that `sql_rows` derives from its value.
    /// Consecutive numbers go to consecutive shards. Isolating a tenant moves only those of its new slot.
    pub fn of_number(&self, number: u64) -> Slot {
        let number = (number % self.period()) as u16;
        let first = Slot::first_of(number % self.count);
        let slot = Slot(first.0 + number / self.count);
        if self.isolated.iter().any(|(_, isolated)| *isolated == slot) { slot } else { first }
    }

    /// Returns the lowest number that [`Self::of_number`] places in a slot that is in use.
    pub fn number_of(&self, slot: Slot) -> u64 {
        u64::from(slot.shard() + slot.0 % SLOTS_PER_SHARD * self.count)
    }
}

/// How the keys of a distributed database's new rows are generated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Ids {
    /// As in any other database.
    #[default]
    Ordered,
    /// So that their entries lie with their rows. They rise only within a tenant.
    PerTenant,
}

/// How a database should be distributed. Each table's [`Shards`] say how it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Distribution {
    /// The name of the tenant column.
    pub column: String,
    /// The schema and name of the table whose primary key is the tenant. It need not exist.
    pub tenants: Option<(String, String)>,
    /// The number of shards.
    pub shards: u16,
    /// How keys are generated.
    pub ids: Ids,
    /// The isolated tenants, as text, and their slots.
    pub isolated: Vec<(String, Slot)>,
    /// The zone configurations of some of these slots, as text. Backups and copies restore them from here.
    pub zones: BTreeMap<Slot, String>,
    /// The tables with a zone configuration. It is not stored: whoever classifies tables reads it first.
    pub zoned: BTreeSet<TableId>,
    /// The kinds that [`Self::follow_keys`] has found, each with its [`Self::depth`]. They are not stored.
    pub followers: BTreeMap<TableId, (Kind, usize)>,
}

/// The kind that a statement has chosen for a table. Other tables are classified by their columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice<'t> {
    /// By this column, or else by the database's tenant column.
    Tenant(Option<&'t str>),
    /// With the row that this column refers to.
    Through(&'t str),
    /// Outside the shards, and readable on every node.
    Reference,
    /// Likewise, because a conversion has found the table small and rarely written.
    AutomaticReference,
    /// Outside the shards.
    Shared,
}

impl<'t> Choice<'t> {
    /// Parses a value of [`PARAMETER`].
    pub fn parse(value: &'t str) -> Option<Self> {
        match value.split_once(' ') {
            Some(("tenant", column)) => Some(Choice::Tenant(Some(column))),
            Some(("through", column)) => Some(Choice::Through(column)),
            Some(("reference", "automatic")) => Some(Choice::AutomaticReference),
            None if value == "tenant" => Some(Choice::Tenant(None)),
            None if value == "reference" => Some(Choice::Reference),
            None if value == "shared" => Some(Choice::Shared),
            _ => None,
        }
    }
}

impl fmt::Display for Choice<'_> {
    /// The value of [`PARAMETER`].
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Choice::Tenant(None) => f.write_str("tenant"),
            Choice::Tenant(Some(column)) => write!(f, "tenant {column}"),
            Choice::Through(column) => write!(f, "through {column}"),
            Choice::Reference => f.write_str("reference"),
            Choice::AutomaticReference => f.write_str("reference automatic"),
            Choice::Shared => f.write_str("shared"),
        }
    }
}

/// Where a table's rows should lie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// In the slot of this column's value.
    Tenant(ColumnId),
    /// With the row that this column refers to. The copy of that row's tenant has this type.
    Through(ColumnId, SqlType),
    /// Outside the shards, and readable on every node.
    Reference,
    /// Outside the shards.
    Shared,
}

impl Kind {
    /// True if the rows lie in the shards.
    pub fn is_spread(self) -> bool {
        !matches!(self, Kind::Reference | Kind::Shared)
    }

    /// The name that users see.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Tenant(_) => "tenant",
            Kind::Through(..) => "through",
            Kind::Reference => "reference",
            Kind::Shared => "shared",
        }
    }
}

/// The kind and the reason of a table with [`Choice::AutomaticReference`].
pub const AUTOMATIC_REFERENCE: (Kind, &str) = (Kind::Reference, "it is small and rarely written");

/// True if values of a type can be tenants. Tables with any two integer types then agree on the slots.
pub fn is_tenant_type(ty: SqlType) -> bool {
    matches!(ty.form(), Form::Int2 | Form::Int4 | Form::Int8 | Form::Uuid | Form::Text)
}

/// Returns the type that holds the values of a type of tenants, and those of its wider forms.
pub fn widest(ty: SqlType) -> SqlType {
    if matches!(ty.form(), Form::Int2 | Form::Int4) { SqlType::Int8 } else { ty.base() }
}

fn with_id(table: &TableDescriptor, id: ColumnId) -> Option<&ColumnDescriptor> {
    table.columns.get(table.position(id)?)
}

impl Distribution {
    /// Returns the kind of a table, and the reason for it. Foreign keys count after [`Self::follow_keys`].
    pub fn classify(&self, table: &TableDescriptor) -> (Kind, &'static str) {
        let by_key = || match (self.followers.get(&table.id), table.choice()) {
            (Some((kind, _)), Some(_)) => (*kind, "SET DISTRIBUTION"),
            (Some((kind @ Kind::Tenant(_), _)), None) => (*kind, "it refers to the tenant"),
            (Some((kind, _)), None) => (*kind, "it refers to a tenant's row"),
            (None, Some(_)) => (Kind::Shared, "its column refers to no tenant's row"),
            (None, None) => (Kind::Shared, "it has no tenant column"),
        };
        self.by_own_columns(table).unwrap_or_else(by_key)
    }

    /// True if a table's kind depends on the tables that it refers to.
    pub fn depends_on_parents(&self, table: &TableDescriptor) -> bool {
        self.by_own_columns(table).is_none()
    }

    /// Returns a number that is greater for a table than for the parent that gives it its kind.
    pub fn depth(&self, table: TableId) -> usize {
        self.followers.get(&table).map_or(0, |(_, depth)| *depth)
    }

    /// Finds the tables whose kind follows from a foreign key. The result for one table depends only on
    /// those that it reaches by such keys, so the others need not be given.
    pub fn follow_keys<'t>(&mut self, tables: impl IntoIterator<Item = &'t TableDescriptor>) {
        let tables = BTreeMap::from_iter(tables.into_iter().map(|table| (table.id, table)));
        let mut open = Vec::from_iter(tables.values().filter(|it| self.depends_on_parents(it)));
        self.followers.clear();
        let mut depth = 0;
        // A table keeps its present key if it can, so that no other change moves its rows.
        for keeps_key in [true, false] {
            loop {
                depth += 1;
                let follower = |table: &&&TableDescriptor| {
                    Some((table.id, (self.by_parents(table, &tables, keeps_key)?, depth)))
                };
                let found = Vec::from_iter(open.iter().filter_map(follower));
                if found.is_empty() {
                    break;
                }
                self.followers.extend(found);
                open.retain(|table| !self.followers.contains_key(&table.id));
            }
        }
    }

    /// Returns the kind that a table gets from the best of its foreign keys, if any leads to a tenant.
    fn by_parents(
        &self,
        table: &TableDescriptor,
        tables: &BTreeMap<TableId, &TableDescriptor>,
        keeps_key: bool,
    ) -> Option<Kind> {
        let present = table.shards().and_then(|shards| shards.through);
        let required = match table.choice() {
            // The column may have another name by now.
            Some(Choice::Through(name)) => {
                let named = table.columns.iter().find(|it| it.name == name && !it.hidden);
                Some(named.map(|column| column.id).or(present)?)
            }
            _ => present.filter(|_| keeps_key),
        };
        let candidates = table.columns.iter().filter_map(|column| {
            let key = table.key_of_column(column.id)?;
            if !required.map_or(column.not_null && key.validated, |id| id == column.id) {
                return None;
            }
            let kind = self.by_parent(column, key, tables.get(&key.target)?)?;
            // The parent that owns a row deletes it, and an index leads from that parent to it.
            let is_indexed =
                table.indexes.iter().any(|it| it.key.iter().take(1).any(|it| it.0 == column.id));
            let is_copied = matches!(kind, Kind::Through(..));
            Some(((is_copied, key.on_delete != ReferentialAction::Cascade, !is_indexed), kind))
        });
        candidates.min_by_key(|(rank, _)| *rank).map(|(_, kind)| kind)
    }

    /// Returns the kind that one foreign key would give its table.
    fn by_parent(
        &self,
        column: &ColumnDescriptor,
        key: &ForeignKeyDescriptor,
        parent: &TableDescriptor,
    ) -> Option<Kind> {
        let target = with_id(parent, *key.target_columns.first()?)?;
        if column.is_computed_on_read || !is_tenant_type(column.ty) || !is_tenant_type(target.ty) {
            return None;
        }
        let ty = match self.classify(parent).0 {
            Kind::Tenant(tenant) if tenant == target.id => return Some(Kind::Tenant(column.id)),
            Kind::Tenant(tenant) => widest(with_id(parent, tenant)?.ty),
            Kind::Through(_, ty) => ty,
            Kind::Reference | Kind::Shared => return None,
        };
        // Only a locator leads from a key to its tenant.
        let is_located = !parent.is_partitioned() && parent.primary_key()?.oid == key.target_index;
        is_located.then_some(Kind::Through(column.id, ty))
    }

    /// Like [`Self::classify`], but returns `None` if the foreign keys decide.
    fn by_own_columns(&self, table: &TableDescriptor) -> Option<(Kind, &'static str)> {
        let named = |name: &str| table.columns.iter().find(|it| it.name == name && !it.hidden);
        let is_tenants =
            |(schema, name): &(String, String)| table.schema == *schema && table.name == *name;
        let chosen = match table.choice() {
            Some(Choice::Shared) => return Some((Kind::Shared, "SET DISTRIBUTION")),
            Some(Choice::Reference) => return Some((Kind::Reference, "SET DISTRIBUTION")),
            Some(Choice::Tenant(Some(column))) => named(column),
            Some(Choice::Tenant(None) | Choice::Through(_) | Choice::AutomaticReference) | None => {
                None
            }
        };
        if table.kind != RelationKind::Table || table.is_temporary() {
            return Some((Kind::Shared, "it is no lasting table"));
        }
        let parent = table.family.parents.iter().filter(|_| table.family.is_partition);
        if parent.chain([&table.id]).any(|id| self.zoned.contains(id)) {
            return Some((Kind::Shared, "it has a zone configuration"));
        }
        let with_id = |id: ColumnId| with_id(table, id).filter(|column| !column.hidden);
        let key = table.primary_key().filter(|_| self.tenants.iter().any(is_tenants));
        let key = key.filter(|index| index.key.len() == 1).and_then(|it| with_id(it.key[0].0));
        let found = [
            (chosen, "SET DISTRIBUTION"),
            (key, "its primary key is the tenant"),
            (named(&self.column), "it has the tenant column"),
            // A new name of the table or the column moves no rows.
            (table.tenant().and_then(with_id), "it is distributed by this column"),
        ];
        let found = found.into_iter().find_map(|(column, reason)| Some((column?, reason)));
        Some(match (found, table.choice()) {
            (None, Some(Choice::AutomaticReference)) => AUTOMATIC_REFERENCE,
            (None, Some(Choice::Tenant(_))) => (Kind::Shared, "it has no tenant column"),
            _ if table.locality() != TableLocality::Primary => (Kind::Shared, "it has a locality"),
            (None, _) | (_, Some(Choice::Through(_))) => return None,
            (Some((column, _)), _) if !is_tenant_type(column.ty) || column.is_computed_on_read => {
                (Kind::Shared, "its tenant column is no stored integer, text or UUID")
            }
            (Some((column, reason)), _) => (Kind::Tenant(column.id), reason),
        })
    }
}

impl Descriptor {
    /// Returns the definition, if this is the descriptor with the [`NAME`] of a database's distribution.
    pub fn distribution(&self) -> Option<&Distribution> {
        match self.definition()? {
            ObjectDefinition::Distribution(distribution) => Some(distribution),
            _ => None,
        }
    }
}

impl IndexDescriptor {
    /// Returns the key without a tenant that only distribution has added. These columns are never
    /// NULL in a primary index, and identify a row wherever it lies.
    pub fn identity(&self) -> &[(ColumnId, bool)] {
        match &self.shards {
            Some(shards) if self.name.is_empty() => &self.key[..shards.tenant],
            _ => &self.key,
        }
    }
}

impl TableDescriptor {
    /// Returns how the rows are distributed, if they are.
    #[inline]
    pub fn shards(&self) -> Option<&Arc<Shards>> {
        self.primary()?.shards.as_ref()
    }

    /// Returns the column that places the rows, if they are distributed.
    pub fn tenant(&self) -> Option<ColumnId> {
        Some(self.primary()?.key.get(self.shards()?.tenant)?.0)
    }

    /// Returns how an index is distributed, with the primary index that it points into. Inverted and
    /// vector indexes lie outside the slots.
    #[inline]
    pub fn shards_for(&self, index: &IndexDescriptor) -> Option<(&Shards, &IndexDescriptor)> {
        let primary = self.primary_for(index)?;
        Some((primary.shards.as_deref().filter(|_| index.is_ordered())?, primary))
    }

    /// Like [`Self::shards_for`], for the index or side span with this ID.
    pub fn shards_of(&self, id: IndexId) -> Option<&Shards> {
        let index = self.maintained().find(|index| index.id == id || index.id == id.side())?;
        Some(self.shards_for(index)?.0)
    }

    /// Returns the slots in which the table may have keys, also those of a conversion, in ascending order.
    pub fn slots(&self) -> Vec<Slot> {
        let shards = self.maintained().filter_map(|index| index.shards.as_deref());
        let mut all: Vec<Slot> = shards.flat_map(Shards::slots).collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Returns the locator of a primary index, if it has one (DISTRIBUTION-4).
    #[inline]
    pub fn locator_of(&self, primary: &IndexDescriptor) -> Option<&IndexDescriptor> {
        primary.shards.as_ref().filter(|_| primary.name.is_empty())?;
        let next = self.maintained().skip_while(|index| index.id != primary.id).nth(1);
        next.filter(|next| next.unique && next.key == primary.identity())
    }

    /// Returns the locator of the current primary index.
    #[inline]
    pub fn locator(&self) -> Option<&IndexDescriptor> {
        self.locator_of(self.primary()?)
    }

    /// Returns the locator, if its key is one column and its side span is free for `sql_rows::beside`.
    #[inline]
    pub fn plain_locator(&self) -> Option<&IndexDescriptor> {
        self.locator().filter(|locator| locator.key.len() == 1 && !locator.stores_include)
    }

    /// Returns the first foreign key that has only this column.
    pub fn key_of_column(&self, column: ColumnId) -> Option<&ForeignKeyDescriptor> {
        self.foreign_keys.iter().find(|key| key.columns == [column])
    }

    /// Returns the column of the foreign key, if `copy` holds the parents' tenants for the present primary
    /// index or for the next (DISTRIBUTION-5).
    pub fn source_of_copy(&self, copy: ColumnId) -> Option<ColumnId> {
        self.maintained().find_map(|index| {
            let shards = index.shards.as_ref()?;
            shards.through.filter(|_| index.key[shards.tenant].0 == copy)
        })
    }

    /// Returns the column of a foreign key that may lead to the table's tenant (`sql_rows::strays`).
    pub fn column_of_route(&self, key: &ForeignKeyDescriptor) -> Option<ColumnId> {
        let [column] = key.columns[..] else { return None };
        (self.tenant()? != column).then_some(column)
    }

    /// Returns the index that users know in place of this one. A key that repeats in a hidden primary
    /// index repeats in its locator.
    pub fn shown_index<'t>(&'t self, index: &'t IndexDescriptor) -> &'t IndexDescriptor {
        self.locator_of(index).unwrap_or(index)
    }

    /// True if the table should have a replica on every node.
    pub fn is_everywhere(&self) -> bool {
        matches!(self.choice(), Some(Choice::Reference | Choice::AutomaticReference))
            && self.shards().is_none()
    }

    /// True if replicas serve the table under read leases, and references to it take no locks.
    pub fn is_reference(&self) -> bool {
        !self.options.is_empty()
            && (self.locality() == TableLocality::Global || self.is_everywhere())
    }

    /// Returns the kind that a statement has chosen for the table.
    pub fn choice(&self) -> Option<Choice<'_>> {
        parameter(&self.options, PARAMETER).and_then(Choice::parse)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn isolation_moves_only_the_numbers_of_the_new_slot() {
        let before = Shards::new(6, Ids::Ordered);
        let after = Shards { isolated: vec![(b"tenant".to_vec(), Slot(35))], ..before.clone() };
        let moved: Vec<u64> = (0..before.period())
            .filter(|it| before.of_number(*it) != after.of_number(*it))
            .collect();
        assert_eq!(moved, [after.number_of(Slot(35))]);
        for slot in after.slots() {
            assert_eq!(after.of_number(after.number_of(slot) + 5 * after.period()), slot);
        }
        assert_eq!(after.of_tenant(b"tenant"), Slot(35));
    }
}
