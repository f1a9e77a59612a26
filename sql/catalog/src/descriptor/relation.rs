//! Tables, views and sequences.

use std::borrow::Cow;
use std::ops::{Deref, DerefMut};

use sql_values::types::DatabaseLocale;

use super::family::Family;
use super::foreign_key::{ForeignKeyDescriptor, ReferenceDescriptor};
use super::layout::{FIRST_HIDDEN, Layout};
use super::list::List;
use super::policy::RowSecurity;
use super::publication::PublicationEntry;
use super::rights::Securable;
use super::sequence::SequenceDescriptor;
use super::trigger::TriggerDescriptor;
use super::view::ViewDescriptor;
use super::{
    CheckDescriptor, ColumnDescriptor, ColumnId, FIRST_INDEX, Header, IndexDescriptor, IndexId,
    ObjectKind, TableId, definition,
};

/// The kind of a relation, with the definition specific to that kind.
#[derive(Clone, Debug, PartialEq)]
pub enum RelationKind {
    /// A table whose rows are stored in the key-value layer.
    Table,
    /// Made from the catalog when read (`pg_catalog`, `information_schema`).
    Virtual,
    /// A sequence, whose single row holds its state.
    Sequence(SequenceDescriptor),
    /// A view, whose query runs on each read.
    View(ViewDescriptor),
    /// A materialized view, which stores its rows as a table does.
    MaterializedView(ViewDescriptor),
}

/// How long a relation lasts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Persistence {
    /// Until it is dropped.
    #[default]
    Permanent,
    /// UNLOGGED: not published. A power loss of a single node may undo its last commits.
    Unlogged,
    /// Until the session ends, or until commit with ON COMMIT DROP.
    Temporary(OnCommit),
}

/// What a commit does to a temporary table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnCommit {
    /// PRESERVE ROWS: nothing.
    #[default]
    PreserveRows,
    /// DELETE ROWS.
    DeleteRows,
    /// DROP.
    Drop,
}

/// A table, view or sequence. Dereferences to its [`Header`].
#[derive(Clone, Debug, PartialEq)]
pub struct TableDescriptor {
    /// The identity, name and privileges.
    pub header: Header,
    /// The kind of relation.
    pub kind: RelationKind,
    /// Columns in the order of their creation, then those of a `Transition`. Dropped columns are
    /// removed, and their IDs are not reused.
    pub columns: Vec<ColumnDescriptor>,
    /// Indexes, primary first. A stored table without a declared primary key has its primary index
    /// on a hidden column.
    pub indexes: Vec<IndexDescriptor>,
    /// Indexes being backfilled (`build`). Writers maintain them; readers ignore them.
    pub building: Vec<IndexDescriptor>,
    /// The physical row layout.
    pub layout: Layout,
    /// Its database's locale, which the catalog sets when it is created.
    pub locale: DatabaseLocale,
    /// Check constraints.
    pub checks: Vec<CheckDescriptor>,
    /// Outgoing foreign keys.
    pub foreign_keys: Vec<ForeignKeyDescriptor>,
    /// Incoming foreign keys, including self-references.
    pub references: List<ReferenceDescriptor>,
    /// Inheritance and partitioning.
    pub family: Family,
    /// Its triggers, in the order of their names.
    pub triggers: Vec<TriggerDescriptor>,
    /// OIDs of the foreign keys, from or to this table, that DISABLE TRIGGER ALL has switched off
    /// for writes to this table.
    pub disabled_foreign_keys: Vec<u32>,
    /// Permanent, unlogged or temporary.
    pub persistence: Persistence,
    /// Row-level security settings and policies.
    pub row_security: RowSecurity,
    /// Next column number.
    pub next_column: u16,
    /// Next index number.
    pub next_index: u32,
    /// Storage parameters. Only those of [`super::ttl`] and [`super::locality`] have an effect.
    pub options: Vec<(String, String)>,
    /// The OID of the CLUSTER ON index, which may have been dropped. Recorded only.
    pub clustered_index: Option<u32>,
    /// The kind of REPLICA IDENTITY, as in `relreplident`, if one was set.
    pub replica_identity: Option<char>,
    /// The OID of the REPLICA IDENTITY index, which may have been dropped.
    pub replica_index: Option<u32>,
    /// One entry for each publication that names the table.
    pub publications: Vec<PublicationEntry>,
}

impl Deref for TableDescriptor {
    type Target = Header;

    #[inline]
    fn deref(&self) -> &Header {
        &self.header
    }
}

impl DerefMut for TableDescriptor {
    fn deref_mut(&mut self) -> &mut Header {
        &mut self.header
    }
}

impl TableDescriptor {
    /// The first version of a relation without columns.
    pub fn new(id: TableId, schema: &str, name: &str, kind: RelationKind) -> Self {
        TableDescriptor {
            header: Header::new(id, schema, name),
            kind,
            columns: Vec::new(),
            indexes: Vec::new(),
            building: Vec::new(),
            layout: Layout::default(),
            locale: DatabaseLocale::default(),
            checks: Vec::new(),
            foreign_keys: Vec::new(),
            references: List::new(),
            family: Family::default(),
            triggers: Vec::new(),
            disabled_foreign_keys: Vec::new(),
            persistence: Persistence::Permanent,
            row_security: RowSecurity::default(),
            next_column: 1,
            next_index: FIRST_INDEX.0,
            options: Vec::new(),
            clustered_index: None,
            replica_identity: None,
            replica_index: None,
            publications: Vec::new(),
        }
    }

    /// Sets the columns.
    pub fn with_columns(self, columns: Vec<ColumnDescriptor>) -> Self {
        let last = columns.iter().map(|column| column.id.0).max().unwrap_or(0);
        TableDescriptor { next_column: last + 1, columns, ..self }
    }

    /// Returns the ID that the next hidden column gets.
    pub fn next_hidden(&self) -> u16 {
        self.layout.next_hidden.unwrap_or(self.next_column)
    }

    /// Allocates the ID of a hidden column.
    pub fn take_hidden_id(&mut self) -> ColumnId {
        let next = self.layout.next_hidden.as_mut().unwrap_or(&mut self.next_column);
        let id = ColumnId(*next);
        *next = next.saturating_add(1);
        id
    }

    /// Counts the column IDs that the table has used, including those of hidden columns.
    pub fn used_column_ids(&self) -> usize {
        let hidden = self.layout.next_hidden.map_or(0, |next| next.saturating_sub(FIRST_HIDDEN));
        usize::from(self.next_column.saturating_sub(1)) + usize::from(hidden)
    }

    /// The position of a column in `columns`.
    pub fn position(&self, id: ColumnId) -> Option<usize> {
        // IDs count from one, until a column is dropped or replaced.
        let usual = usize::from(id.0).wrapping_sub(1);
        if self.columns.get(usual).is_some_and(|column| column.id == id) {
            return Some(usual);
        }
        self.columns.iter().position(|column| column.id == id)
    }

    /// Returns a column's display name. A hidden column shows its index expression or the column it
    /// shadows.
    pub fn display_name<'t>(&'t self, column: &'t ColumnDescriptor) -> Cow<'t, str> {
        match (self.layout.shadow_column(column.id), &column.generated) {
            (Some(shadow_column), _) => Cow::Borrowed(&shadow_column.shown),
            (None, Some(expression)) if column.hidden => definition::without_ids(expression),
            (None, _) if column.is_tenant_copy() => Cow::Borrowed("(tenant)"),
            (None, _) => Cow::Borrowed(&column.name),
        }
    }

    /// Returns whether this is a shadow column with a default, which keeps a value once the row has
    /// one.
    pub fn is_generated_once(&self, column: &ColumnDescriptor) -> bool {
        self.layout.shadow_column(column.id).is_some() && column.default.is_some()
    }

    /// Returns the ID of the primary index.
    pub fn primary_id(&self) -> IndexId {
        self.primary().map_or(FIRST_INDEX, |index| index.id)
    }

    /// Returns the primary index that `index` points into: the current one, or the one being built.
    /// A primary index maps to itself.
    pub fn primary_for(&self, index: &IndexDescriptor) -> Option<&IndexDescriptor> {
        let moves = self.layout.transition.as_ref().is_some_and(|transition| transition.moves_rows);
        match moves && self.building.iter().any(|building| building.id == index.id) {
            true => self.building.first(),
            false => self.primary(),
        }
    }

    /// True iff the entries of an index are rows. Those of a side span have only some columns.
    pub fn holds_rows(&self, index: &IndexDescriptor) -> bool {
        index.is_side || self.primary_for(index).is_some_and(|primary| primary.id == index.id)
    }

    /// True if the entries of an index have covering copies.
    pub fn has_copies(&self, index: &IndexDescriptor) -> bool {
        index.stores_include && !self.holds_rows(index)
    }

    /// True if the covering copies of an index have this column.
    pub fn is_copied(&self, index: &IndexDescriptor, column: ColumnId) -> bool {
        self.has_copies(index)
            && (index.include.contains(&column)
                || self
                    .primary_for(index)
                    .into_iter()
                    .chain([index])
                    .any(|part| part.key.iter().any(|(id, _)| *id == column)))
    }

    /// Returns the ID of an index and, if that may hold keys, the ID of its side span.
    pub fn span_ids(&self, id: IndexId) -> impl Iterator<Item = IndexId> + use<> {
        let has_side = self.maintained().any(|it| {
            it.id == id && (it.stores_include || self.holds_rows(it))
                || self.locator_of(it).is_some_and(|locator| locator.id == id)
        });
        [id].into_iter().chain(has_side.then(|| id.side()))
    }

    /// Returns the user-visible foreign keys, excluding those pending in a `Transition`.
    pub fn declared_foreign_keys(&self) -> impl Iterator<Item = &ForeignKeyDescriptor> {
        let pending = self.layout.transition.as_ref().map(|transition| &transition.foreign_keys);
        self.foreign_keys
            .iter()
            .filter(move |key| !pending.is_some_and(|all| all.contains(&key.oid)))
    }

    /// The primary index. Virtual tables have none.
    pub fn primary(&self) -> Option<&IndexDescriptor> {
        self.indexes.first()
    }

    /// Returns the declared primary key. Rows are stored in its order, or by a hidden column if it
    /// is deferrable.
    pub fn primary_key(&self) -> Option<&IndexDescriptor> {
        self.indexes.iter().find(|index| index.primary)
    }

    /// Returns the names of all constraints except NOT NULL.
    pub fn constraint_names(&self) -> impl Iterator<Item = &str> {
        let indexes = self.maintained().filter(|index| index.constraint);
        let checks = self.checks.iter().map(|check| check.name.as_str());
        let keys = self.foreign_keys.iter().map(|key| key.name.as_str());
        indexes.map(|index| index.name.as_str()).chain(checks).chain(keys)
    }

    /// Returns whether writes need end-of-statement constraint checks.
    pub fn is_watched(&self) -> bool {
        !self.foreign_keys.is_empty()
            || !self.references.is_empty()
            || self.maintained().any(IndexDescriptor::is_checked_late)
    }

    /// Returns the position of the column that matches one of an ancestor or descendant table.
    pub fn counterpart(&self, column: &ColumnDescriptor) -> Option<usize> {
        self.columns.iter().position(|own| own.is_counterpart(column))
    }

    /// Returns whether the table is partitioned, and so stores no rows itself.
    pub fn is_partitioned(&self) -> bool {
        self.family.partitioning.is_some()
    }

    /// Returns whether the table is partitioned or has inheritance children.
    pub fn has_family(&self) -> bool {
        self.is_partitioned() || !self.family.children.is_empty()
    }

    /// The indexes that a row has entries in, the primary one first.
    pub fn maintained(&self) -> impl Iterator<Item = &IndexDescriptor> + Clone {
        self.indexes.iter().chain(&self.building)
    }

    /// Returns whether the relation is temporary.
    pub fn is_temporary(&self) -> bool {
        matches!(self.persistence, Persistence::Temporary(_))
    }

    /// Returns whether the relation has a key span for rows.
    pub fn is_stored(&self) -> bool {
        matches!(self.kind, RelationKind::Table | RelationKind::MaterializedView(_))
    }

    /// Returns whether this is a system table or view, whose rows are generated from the catalog.
    pub fn is_virtual(&self) -> bool {
        matches!(self.kind, RelationKind::Virtual)
    }

    /// Returns whether this is a user-defined view that is not materialized.
    pub fn is_view(&self) -> bool {
        matches!(self.kind, RelationKind::View(_))
    }

    /// Returns the definition, if this is a view or a materialized view.
    pub fn view(&self) -> Option<&ViewDescriptor> {
        match &self.kind {
            RelationKind::View(view) | RelationKind::MaterializedView(view) => Some(view),
            _ => None,
        }
    }

    /// Like [`Self::view`], but mutable.
    pub fn view_mut(&mut self) -> Option<&mut ViewDescriptor> {
        match &mut self.kind {
            RelationKind::View(view) | RelationKind::MaterializedView(view) => Some(view),
            _ => None,
        }
    }

    /// Sets the view definition. A table becomes a materialized view.
    pub fn with_view(self, view: ViewDescriptor) -> Self {
        let kind = match self.is_stored() {
            true => RelationKind::MaterializedView(view),
            false => RelationKind::View(view),
        };
        TableDescriptor { kind, ..self }
    }

    /// Returns the sequence definition, if this is a sequence.
    pub fn sequence(&self) -> Option<&SequenceDescriptor> {
        match &self.kind {
            RelationKind::Sequence(sequence) => Some(sequence),
            _ => None,
        }
    }

    /// Returns the object class for privilege checks.
    pub fn securable(&self) -> Securable {
        match self.kind {
            RelationKind::Sequence(_) => Securable::Sequence,
            _ => Securable::Table,
        }
    }

    /// Returns the kind of object described.
    pub fn object_kind(&self) -> ObjectKind {
        match self.kind {
            RelationKind::Table | RelationKind::Virtual => ObjectKind::Table,
            RelationKind::Sequence(_) => ObjectKind::Sequence,
            RelationKind::View(_) => ObjectKind::View,
            RelationKind::MaterializedView(_) => ObjectKind::MaterializedView,
        }
    }

    /// The index with this number.
    pub fn index(&self, id: IndexId) -> Option<&IndexDescriptor> {
        self.indexes.iter().find(|index| index.id == id)
    }
}
