//! Descriptors: plain data, persisted as protobuf by the catalog's store.

pub mod cast;
pub mod database;
pub mod definition;
pub mod extension;
pub mod family;
pub mod foreign_key;
pub mod layout;
pub mod logins;
pub mod method;
pub mod policy;
pub mod rights;
pub mod roles;
pub mod routine;
pub mod sequence;
pub mod statistics_object;
pub mod text_search;
pub mod trigger;
pub mod ttl;
pub mod unscoped;
pub mod view;

use std::borrow::Cow;

use sql_values::error::{SqlError, SqlResult};
use sql_values::extension::Extension;
use sql_values::types::{Datum, Held, NamedCollation, SqlType, UserType};

use database::{DatabaseId, QualifiedTableId};
use family::Family;
use foreign_key::{ForeignKeyDescriptor, ReferenceDescriptor};
use layout::Layout;
use method::{ExclusionOperator, IndexMethod};
use rights::{Securable, TableRights};
use roles::Roles;
use routine::RoutineDescriptor;
use sequence::SequenceDescriptor;
use trigger::TriggerDescriptor;
use view::ViewDescriptor;

/// A table's ID, also its `oid` in `pg_class`. User tables start at 16384, as in PostgreSQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TableId(pub u32);

/// An index's number within its table, which its keys begin with. Never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IndexId(pub u32);

/// A column's number within its table (`attnum`): from 1, never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ColumnId(pub u16);

/// The ID of a new table's primary index. A job that changes the primary key moves the rows to
/// another index: see [`TableDescriptor::primary_id`].
pub const FIRST_INDEX: IndexId = IndexId(1);

/// Marks the OID of a row type, which is derived from its table's ID.
pub(crate) const ROW_TYPE_BIT: u32 = 1 << 30;

/// Returns the table that has a row type, and whether the OID is that of an array of its rows.
pub fn table_of_row_type(oid: u32) -> Option<(u32, bool)> {
    (oid / ROW_TYPE_BIT == 1).then_some(((oid & !ROW_TYPE_BIT) >> 1, oid & 1 == 1))
}

/// The kind of object that a descriptor describes, with the definition specific to that kind.
#[derive(Clone, Debug, PartialEq)]
pub enum DescriptorKind {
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
    /// A user-defined type.
    Type(UserType),
    /// All functions and procedures that share a name, in OID order.
    Routines(Vec<RoutineDescriptor>),
    /// A collation.
    Collation(&'static NamedCollation),
    /// An installed extension.
    Extension(Extension),
    /// A user-defined cast.
    Cast(cast::UserCast),
    /// A text search configuration or dictionary.
    TextSearch(text_search::SearchObject),
    /// An [`unscoped::Marker`].
    Marker,
    /// An extended statistics object.
    Statistics(statistics_object::StatisticsObject),
    /// The cluster's roles. Only the [`roles::ROLES`] descriptor has this kind.
    Roles(Box<Roles>),
}

/// Returns the descriptor name for a collation. Collations have their own namespace.
pub fn collation_name(collation: &str) -> String {
    format!("{collation}\0c")
}

/// How long a relation lasts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Persistence {
    /// Until it is dropped.
    #[default]
    Permanent,
    /// UNLOGGED: treated as permanent. Unlike in PostgreSQL, the rows survive a crash.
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

/// A versioned catalog object. [`DescriptorKind`] holds the definition of an object that is not a
/// plain table. Lists that do not apply to a kind, such as the indexes of a view, are empty.
#[derive(Clone, Debug, PartialEq)]
pub struct TableDescriptor {
    /// The table ID, never reused.
    pub id: TableId,
    /// Grows with every change.
    pub version: u64,
    /// Its database, which the catalog sets when it is written.
    pub database: DatabaseId,
    /// The schema's name.
    pub schema: String,
    /// The table's name.
    pub name: String,
    /// The object's kind and definition.
    pub kind: DescriptorKind,
    /// Columns in ID order, then the hidden columns of a `Transition`. Dropped columns are removed,
    /// and their IDs are not reused.
    pub columns: Vec<ColumnDescriptor>,
    /// Indexes, primary first. A stored table without a declared primary key has its primary index
    /// on a hidden column.
    pub indexes: Vec<IndexDescriptor>,
    /// Indexes being backfilled (`build`). Writers maintain them; readers ignore them.
    pub building: Vec<IndexDescriptor>,
    /// The physical row layout.
    pub layout: Layout,
    /// Check constraints.
    pub checks: Vec<CheckDescriptor>,
    /// Outgoing foreign keys.
    pub foreign_keys: Vec<ForeignKeyDescriptor>,
    /// Incoming foreign keys, including self-references.
    pub references: Vec<ReferenceDescriptor>,
    /// Inheritance and partitioning.
    pub family: Family,
    /// Its triggers, in the order of their names.
    pub triggers: Vec<TriggerDescriptor>,
    /// OIDs of the foreign keys, from or to this table, that DISABLE TRIGGER ALL has switched off
    /// for writes to this table.
    pub disabled_foreign_keys: Vec<u32>,
    /// Permanent, unlogged or temporary.
    pub persistence: Persistence,
    /// The owner and granted privileges.
    pub rights: TableRights,
    /// Row-level security settings and policies.
    pub row_security: policy::RowSecurity,
    /// Owns the types of a decoded descriptor. Those of a changed one belong to its transaction.
    pub types: Held,
    /// Next column number.
    pub next_column: u16,
    /// Next index number.
    pub next_index: u32,
    /// Storage parameters. Only those of [`ttl`] have an effect; the others are kept for dumps.
    pub options: Vec<(String, String)>,
    /// The OID of the CLUSTER ON index, which may have been dropped. Recorded only.
    pub clustered_index: Option<u32>,
    /// The kind of REPLICA IDENTITY, as in `relreplident`, if one was set. Recorded only.
    pub replica_identity: Option<char>,
    /// The OID of the REPLICA IDENTITY index, which may have been dropped. Recorded only.
    pub replica_index: Option<u32>,
    /// True if it was created before descriptor version 17 and its definitions are not yet bound.
    pub is_unbound: bool,
}

/// A column.
#[derive(Clone, Debug, PartialEq)]
pub struct ColumnDescriptor {
    /// The column ID.
    pub id: ColumnId,
    /// The column name.
    pub name: String,
    /// The column type.
    pub ty: SqlType,
    /// Declared NOT NULL.
    pub not_null: bool,
    /// The default's expression as bound SQL; none means NULL.
    pub default: Option<String>,
    /// The value for rows written before the column was added. `None` means NULL.
    pub missing: Option<Datum>,
    /// Not in `*` (the hidden primary key).
    pub hidden: bool,
    /// The expression of a generated column.
    pub generated: Option<String>,
    /// The generated column is VIRTUAL. Rows store its value all the same, so reads need no special
    /// case.
    pub is_virtual: bool,
    /// Set for an identity column, whose default is its sequence's next value.
    pub identity: Option<Identity>,
    /// True if the column is only inherited, not declared locally.
    pub inherited: bool,
}

/// The source of an identity column's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Identity {
    /// The sequence alone (GENERATED ALWAYS).
    Always,
    /// The sequence, unless the statement supplies a value (GENERATED BY DEFAULT).
    ByDefault,
}

/// An index on a table.
#[derive(Clone, Debug, PartialEq)]
pub struct IndexDescriptor {
    /// The index ID.
    pub id: IndexId,
    /// Its oid in `pg_class`.
    pub oid: u32,
    /// The index name, shared with its primary key or unique constraint.
    pub name: String,
    /// No two rows with equal, non-NULL keys.
    pub unique: bool,
    /// Was declared as a constraint (PRIMARY KEY, UNIQUE, EXCLUDE), not by CREATE INDEX.
    pub constraint: bool,
    /// Is the declared primary key.
    pub primary: bool,
    /// When the constraint is checked. A deferrable index is not `unique`: it stores non-unique
    /// entries, and the check counts them.
    pub deferral: Deferral,
    /// Key columns and directions (true is descending). Primary keys are ascending. An expression
    /// is represented by a hidden generated column.
    pub key: Vec<(ColumnId, bool)>,
    /// Key positions declared ASC NULLS FIRST or DESC NULLS LAST. Entries are still stored in the
    /// default order, so a query that needs the declared order of a nullable column must sort.
    pub other_nulls: Vec<usize>,
    /// True for a partial index. Its last key column is hidden, and is true where the predicate
    /// holds and NULL elsewhere. In an ordered index, excluded rows have entries that never conflict.
    pub partial: bool,
    /// True for a partial index with two buckets: one for the rows that satisfy its predicate, and
    /// one for all others. Such an index is not hash-sharded.
    pub predicate_buckets: bool,
    /// INCLUDE columns. Recorded only; entries do not store them.
    pub include: Vec<ColumnId>,
    /// NULLS NOT DISTINCT: the uniqueness check treats NULLs as equal.
    pub nulls_equal: bool,
    /// The bucket count of a hash-sharded index, or zero. A hash of the key columns selects the
    /// bucket.
    pub buckets: u8,
    /// On a partition, the OID of the parent index.
    pub parent: Option<u32>,
    /// The declared access method.
    pub method: IndexMethod,
    /// The operator for each declared key column of an exclusion constraint. Otherwise empty.
    pub exclusion: Vec<ExclusionOperator>,
    /// The operator classes that are not the default, with their positions in the key.
    pub classes: Vec<(usize, String)>,
    /// Storage parameters.
    pub options: Vec<(String, String)>,
}

/// Whether a constraint check can be deferred.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Deferral {
    /// NOT DEFERRABLE.
    #[default]
    Never,
    /// DEFERRABLE: checked at statement end, or at commit if the transaction defers it.
    Allowed,
    /// INITIALLY DEFERRED: checked at commit, unless the transaction sets it to IMMEDIATE.
    Initially,
}

/// A check constraint.
#[derive(Clone, Debug, PartialEq)]
pub struct CheckDescriptor {
    /// The constraint name.
    pub name: String,
    /// The condition as bound SQL.
    pub expr: String,
    /// The columns that it reads.
    pub columns: Vec<ColumnId>,
    /// True if existing rows have been validated.
    pub validated: bool,
    /// True if the constraint is only inherited, not declared locally.
    pub inherited: bool,
    /// NO INHERIT: tables that inherit from this one do not have it.
    pub no_inherit: bool,
}

impl ColumnDescriptor {
    /// Returns whether this matches a column of an ancestor or descendant table, by name or, if
    /// hidden, by expression.
    pub fn is_counterpart(&self, other: &ColumnDescriptor) -> bool {
        match (self.hidden, other.hidden) {
            (false, false) => self.name == other.name,
            (true, true) => {
                self.is_row_id() && other.is_row_id()
                    || self.id == layout::XMIN && other.id == layout::XMIN
                    || self.generated.is_some() && self.generated == other.generated
            }
            _ => false,
        }
    }

    /// Returns whether this is the automatic, unique row ID of a table without a declared primary
    /// key.
    pub fn is_row_id(&self) -> bool {
        self.hidden && self.generated.is_none() && self.id != layout::XMIN
    }

    /// Creates a column without constraints.
    pub fn new(id: ColumnId, name: impl Into<String>, ty: SqlType) -> Self {
        ColumnDescriptor {
            id,
            name: name.into(),
            ty,
            not_null: false,
            default: None,
            missing: None,
            hidden: false,
            generated: None,
            is_virtual: false,
            identity: None,
            inherited: false,
        }
    }
}

impl IndexDescriptor {
    /// Creates a plain, non-unique index.
    pub fn new(id: IndexId, oid: u32, name: impl Into<String>, key: Vec<(ColumnId, bool)>) -> Self {
        IndexDescriptor {
            id,
            oid,
            name: name.into(),
            unique: false,
            constraint: false,
            primary: false,
            deferral: Deferral::Never,
            key,
            other_nulls: Vec::new(),
            partial: false,
            predicate_buckets: false,
            include: Vec::new(),
            nulls_equal: false,
            buckets: 0,
            parent: None,
            method: IndexMethod::Btree,
            exclusion: Vec::new(),
            classes: Vec::new(),
            options: Vec::new(),
        }
    }

    /// Returns whether this key position is declared to sort NULLs first.
    pub fn has_nulls_first(&self, at: usize) -> bool {
        self.key
            .get(at)
            .is_some_and(|(_, descending)| *descending != self.other_nulls.contains(&at))
    }

    /// Returns the operator class at a position of the key, unless it is the default.
    pub fn class(&self, at: usize) -> Option<&str> {
        self.class_clause(at)?.split(' ').next()
    }

    /// Like [`Self::class`], followed by any parameters: `gist_trgm_ops (siglen='32')`.
    pub fn class_clause(&self, at: usize) -> Option<&str> {
        self.classes.iter().find(|(position, _)| *position == at).map(|(_, name)| name.as_str())
    }

    /// The number of hash or predicate buckets, or zero if keys have no bucket byte.
    pub fn bucket_count(&self) -> u8 {
        if self.predicate_buckets { 2 } else { self.buckets }
    }

    /// The key columns that were declared.
    pub fn declared(&self) -> &[(ColumnId, bool)] {
        &self.key[..self.key.len() - usize::from(self.partial && !self.key.is_empty())]
    }

    /// Returns whether a NULL at this key position exempts the row from uniqueness.
    pub fn sets_apart(&self, at: usize) -> bool {
        // The last column of a partial index is NULL where the predicate does not hold.
        !self.nulls_equal || self.partial && at + 1 == self.key.len()
    }

    /// Returns whether the index enforces uniqueness, immediately or deferred.
    pub fn demands_unique(&self) -> bool {
        self.unique || self.deferral != Deferral::Never && !self.is_exclusion()
    }

    /// True if it enforces an exclusion constraint.
    pub fn is_exclusion(&self) -> bool {
        !self.exclusion.is_empty()
    }

    /// True if it has one entry for each row, in the order of its key.
    pub fn is_ordered(&self) -> bool {
        matches!(self.method, IndexMethod::Btree | IndexMethod::Hash | IndexMethod::Brin)
            && !self.is_exclusion()
    }

    /// True if it is a constraint that is checked after its entries have been written.
    pub fn is_checked_late(&self) -> bool {
        self.deferral != Deferral::Never || self.constraint && self.is_exclusion()
    }
}

impl TableDescriptor {
    /// The first version of a relation without columns.
    pub fn new(id: TableId, schema: &str, name: &str, kind: DescriptorKind) -> Self {
        TableDescriptor {
            id,
            version: 1,
            database: DatabaseId::FIRST,
            schema: schema.to_owned(),
            name: name.to_owned(),
            kind,
            columns: Vec::new(),
            indexes: Vec::new(),
            building: Vec::new(),
            layout: Layout::default(),
            checks: Vec::new(),
            foreign_keys: Vec::new(),
            references: Vec::new(),
            family: Family::default(),
            triggers: Vec::new(),
            disabled_foreign_keys: Vec::new(),
            persistence: Persistence::Permanent,
            rights: TableRights::default(),
            row_security: policy::RowSecurity::default(),
            types: Held::default(),
            next_column: 1,
            next_index: FIRST_INDEX.0,
            options: Vec::new(),
            clustered_index: None,
            replica_identity: None,
            replica_index: None,
            is_unbound: false,
        }
    }

    /// Sets the columns.
    pub fn with_columns(self, columns: Vec<ColumnDescriptor>) -> Self {
        let last = columns.iter().map(|column| column.id.0).max().unwrap_or(0);
        TableDescriptor { next_column: last + 1, columns, ..self }
    }

    /// Returns the IDs that determine the table's key prefix.
    pub fn place(&self) -> QualifiedTableId {
        self.database.place(self.id)
    }

    /// The position of a column in `columns`.
    pub fn position(&self, id: ColumnId) -> Option<usize> {
        self.columns.iter().position(|column| column.id == id)
    }

    /// Returns a column's display name. A hidden column shows its index expression or the column it
    /// shadows.
    pub fn display_name<'t>(&'t self, column: &'t ColumnDescriptor) -> Cow<'t, str> {
        match (self.layout.shadow_column(column.id), &column.generated) {
            (Some(shadow_column), _) => Cow::Borrowed(&shadow_column.shown),
            (None, Some(expression)) if column.hidden => definition::without_ids(expression),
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

    /// True iff the entries of an index are whole rows.
    pub fn holds_rows(&self, index: &IndexDescriptor) -> bool {
        self.primary_for(index).is_some_and(|primary| primary.id == index.id)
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

    /// Returns whether the object has a key span for rows. The roles count as an empty table.
    pub fn is_stored(&self) -> bool {
        matches!(
            self.kind,
            DescriptorKind::Table | DescriptorKind::MaterializedView(_) | DescriptorKind::Roles(_)
        )
    }

    /// Returns whether this is a system table or view, whose rows are generated from the catalog.
    pub fn is_virtual(&self) -> bool {
        matches!(self.kind, DescriptorKind::Virtual)
    }

    /// Returns whether this is a user-defined view that is not materialized.
    pub fn is_view(&self) -> bool {
        matches!(self.kind, DescriptorKind::View(_))
    }

    /// Returns the definition, if this is a view or a materialized view.
    pub fn view(&self) -> Option<&ViewDescriptor> {
        match &self.kind {
            DescriptorKind::View(view) | DescriptorKind::MaterializedView(view) => Some(view),
            _ => None,
        }
    }

    /// Like [`Self::view`], but mutable.
    pub fn view_mut(&mut self) -> Option<&mut ViewDescriptor> {
        match &mut self.kind {
            DescriptorKind::View(view) | DescriptorKind::MaterializedView(view) => Some(view),
            _ => None,
        }
    }

    /// Sets the view definition. A table becomes a materialized view.
    pub fn with_view(self, view: ViewDescriptor) -> Self {
        let kind = match self.is_stored() {
            true => DescriptorKind::MaterializedView(view),
            false => DescriptorKind::View(view),
        };
        TableDescriptor { kind, ..self }
    }

    /// Returns whether this describes the functions and procedures that share a name.
    pub fn is_routine_group(&self) -> bool {
        matches!(self.kind, DescriptorKind::Routines(_))
    }

    /// Returns the overloads of a routine group, in OID order. Other kinds have none.
    pub fn routines(&self) -> &[RoutineDescriptor] {
        match &self.kind {
            DescriptorKind::Routines(routines) => routines,
            _ => &[],
        }
    }

    /// Like [`Self::routines`], but mutable.
    pub fn routines_mut(&mut self) -> &mut [RoutineDescriptor] {
        match &mut self.kind {
            DescriptorKind::Routines(routines) => routines,
            _ => &mut [],
        }
    }

    /// Returns a routine group's list, for adding or removing overloads. Fails for other kinds.
    pub fn overloads_mut(&mut self) -> SqlResult<&mut Vec<RoutineDescriptor>> {
        match &mut self.kind {
            DescriptorKind::Routines(routines) => Ok(routines),
            _ => Err(SqlError::internal("descriptor is not a routine group")),
        }
    }

    /// Returns the cluster's roles, if this is the [`roles::ROLES`] descriptor.
    pub fn roles(&self) -> Option<&Roles> {
        match &self.kind {
            DescriptorKind::Roles(roles) => Some(roles),
            _ => None,
        }
    }

    /// Replaces the contents of the [`roles::ROLES`] descriptor.
    pub fn with_roles(self, roles: Roles) -> Self {
        TableDescriptor { kind: DescriptorKind::Roles(Box::new(roles)), ..self }
    }

    /// Returns the sequence definition, if this is a sequence.
    pub fn sequence(&self) -> Option<&SequenceDescriptor> {
        match &self.kind {
            DescriptorKind::Sequence(sequence) => Some(sequence),
            _ => None,
        }
    }

    /// Returns the type definition, if this is a type.
    pub fn user_type(&self) -> Option<UserType> {
        match self.kind {
            DescriptorKind::Type(ty) => Some(ty),
            _ => None,
        }
    }

    /// Returns the collation, if this describes one.
    pub fn collation(&self) -> Option<&'static NamedCollation> {
        match self.kind {
            DescriptorKind::Collation(collation) => Some(collation),
            _ => None,
        }
    }

    /// Returns whether this describes a type.
    pub fn is_type(&self) -> bool {
        matches!(self.kind, DescriptorKind::Type(_))
    }

    /// Returns whether this is a table, view or sequence.
    pub fn is_relation(&self) -> bool {
        !matches!(
            self.kind,
            DescriptorKind::Type(_)
                | DescriptorKind::Routines(_)
                | DescriptorKind::Collation(_)
                | DescriptorKind::Extension(_)
                | DescriptorKind::Cast(_)
                | DescriptorKind::TextSearch(_)
                | DescriptorKind::Marker
                | DescriptorKind::Statistics(_)
        )
    }

    /// Returns the object class for privilege checks.
    pub fn securable(&self) -> Securable {
        match self.kind {
            DescriptorKind::Sequence(_) => Securable::Sequence,
            DescriptorKind::Routines(_) => Securable::Routine,
            DescriptorKind::Type(_) => Securable::Type,
            _ => Securable::Table,
        }
    }

    /// Returns the kind of object described.
    pub fn object_kind(&self) -> ObjectKind {
        match self.kind {
            DescriptorKind::MaterializedView(_) => ObjectKind::MaterializedView,
            DescriptorKind::Table | DescriptorKind::Roles(_) | DescriptorKind::Virtual => {
                ObjectKind::Table
            }
            DescriptorKind::Sequence(_) => ObjectKind::Sequence,
            DescriptorKind::View(_) => ObjectKind::View,
            DescriptorKind::Type(_) => ObjectKind::Type,
            DescriptorKind::Routines(_) => ObjectKind::Routines,
            DescriptorKind::Collation(_) => ObjectKind::Collation,
            DescriptorKind::Extension(_) => ObjectKind::Extension,
            DescriptorKind::Cast(_) | DescriptorKind::Marker => ObjectKind::Unscoped,
            DescriptorKind::TextSearch(text_search::SearchObject::Configuration(_)) => {
                ObjectKind::SearchConfiguration
            }
            DescriptorKind::TextSearch(_) => ObjectKind::SearchDictionary,
            DescriptorKind::Statistics(_) => ObjectKind::Statistics,
        }
    }

    /// The index with this number.
    pub fn index(&self, id: IndexId) -> Option<&IndexDescriptor> {
        self.indexes.iter().find(|index| index.id == id)
    }
}

/// The kinds of named object. Unless noted, they share one namespace per schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectKind {
    /// A table.
    Table,
    /// An index of a table.
    Index,
    /// A sequence.
    Sequence,
    /// A view.
    View,
    /// A materialized view.
    MaterializedView,
    /// A schema, which is not itself in a schema.
    Schema,
    /// A type.
    Type,
    /// All functions and procedures with one name, in a separate namespace (`routine::group_name`).
    Routines,
    /// A collation, in a separate namespace ([`collation_name`]).
    Collation,
    /// An extension, in a separate namespace ([`extension::descriptor_name`]).
    Extension,
    /// A cast or a marker, which is in no schema ([`unscoped`]).
    Unscoped,
    /// A text search configuration, in a separate namespace ([`text_search::descriptor_name`]).
    SearchConfiguration,
    /// A text search dictionary, in a separate namespace.
    SearchDictionary,
    /// A statistics object, in a separate namespace ([`statistics_object::descriptor_name`]).
    Statistics,
}

impl ObjectKind {
    /// Returns whether such objects have their own descriptor and schema leases.
    pub fn has_descriptor(self) -> bool {
        match self {
            ObjectKind::Index | ObjectKind::Schema => false,
            ObjectKind::Table
            | ObjectKind::Sequence
            | ObjectKind::View
            | ObjectKind::MaterializedView
            | ObjectKind::Type
            | ObjectKind::Routines
            | ObjectKind::Collation
            | ObjectKind::Unscoped
            | ObjectKind::SearchConfiguration
            | ObjectKind::SearchDictionary
            | ObjectKind::Statistics
            | ObjectKind::Extension => true,
        }
    }

    /// Returns the noun for messages, with its article.
    pub fn noun(self) -> &'static str {
        match self {
            ObjectKind::Table => "a table",
            ObjectKind::Index => "an index",
            ObjectKind::Sequence => "a sequence",
            ObjectKind::View => "a view",
            ObjectKind::MaterializedView => "a materialized view",
            ObjectKind::Schema => "a schema",
            ObjectKind::Type => "a type",
            ObjectKind::Routines => "a function",
            ObjectKind::Collation => "a collation",
            ObjectKind::Unscoped => "a cast",
            ObjectKind::SearchConfiguration => "a text search configuration",
            ObjectKind::SearchDictionary => "a text search dictionary",
            ObjectKind::Extension => "an extension",
            ObjectKind::Statistics => "a statistics object",
        }
    }

    /// Parses a DROP keyword, ignoring case.
    pub fn with_keyword(word: &str) -> Option<ObjectKind> {
        let all = [
            ObjectKind::Table,
            ObjectKind::Index,
            ObjectKind::Sequence,
            ObjectKind::View,
            ObjectKind::MaterializedView,
            ObjectKind::Schema,
        ];
        all.into_iter().find(|kind| kind.keyword().eq_ignore_ascii_case(word))
    }

    /// Returns the keyword used in DROP.
    pub fn keyword(self) -> &'static str {
        match self {
            ObjectKind::Table => "TABLE",
            ObjectKind::Index => "INDEX",
            ObjectKind::Sequence => "SEQUENCE",
            ObjectKind::View => "VIEW",
            ObjectKind::MaterializedView => "MATERIALIZED VIEW",
            ObjectKind::Schema => "SCHEMA",
            ObjectKind::Type => "TYPE",
            ObjectKind::Routines => "FUNCTION",
            ObjectKind::Collation => "COLLATION",
            ObjectKind::Unscoped => "CAST",
            ObjectKind::SearchConfiguration => "TEXT SEARCH CONFIGURATION",
            ObjectKind::SearchDictionary => "TEXT SEARCH DICTIONARY",
            ObjectKind::Extension => "EXTENSION",
            ObjectKind::Statistics => "STATISTICS OBJECT",
        }
    }
}

/// A named catalog object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Object {
    /// The object kind.
    pub kind: ObjectKind,
    /// The object's OID.
    pub oid: u32,
    /// The ID of the object's descriptor, or of its owning table.
    pub table: TableId,
}
