//! Descriptors: plain data, persisted as protobuf by the catalog's store.

pub mod database;
pub mod definition;
pub mod family;
pub mod foreign_key;
pub mod layout;
pub mod rights;
pub mod roles;
pub mod routine;
pub mod sequence;
pub mod trigger;
pub mod view;

use std::borrow::Cow;

use sql_values::types::{Datum, NamedCollation, SqlType, UserType};

use database::{DatabaseId, TablePlace};
use family::Family;
use foreign_key::{ForeignKeyDescriptor, ReferenceDescriptor};
use layout::Layout;
use rights::{Securable, TableRights};
use roles::Roles;
use routine::RoutineDescriptor;
use sequence::SequenceDescriptor;
use trigger::TriggerDescriptor;
use view::ViewDescriptor;

/// A table's id, which is also its `oid` in `pg_class`. User tables begin at 16384 like PostgreSQL's objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TableId(pub u32);

/// An index's number within its table, which its keys begin with. Never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IndexId(pub u32);

/// A column's number within its table (`attnum`): from 1, never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ColumnId(pub u16);

/// The number of a new table's primary index. Rows that a job gives another key move to another: see [`TableDescriptor::primary_id`].
pub const FIRST_INDEX: IndexId = IndexId(1);

/// Marks the OID of a row type, which is derived from its table's ID.
pub(crate) const ROW_TYPE_BIT: u32 = 1 << 30;

/// Returns the table that has a row type, and whether the OID is that of an array of its rows.
pub fn table_of_row_type(oid: u32) -> Option<(u32, bool)> {
    (oid / ROW_TYPE_BIT == 1).then_some(((oid & !ROW_TYPE_BIT) >> 1, oid & 1 == 1))
}

/// Where a table's rows come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableKind {
    /// Keys and values.
    Stored,
    /// Made from the catalog when read (`pg_catalog`, `information_schema`).
    Virtual,
    /// It is a sequence, whose one row says where it stands.
    Sequence(SequenceDescriptor),
    /// Its query, whenever it is read.
    View,
    /// It is no relation but a type.
    Type(UserType),
    /// It is no relation but all functions and procedures of a name.
    Routines,
    /// It is no relation but a collation.
    Collation(&'static NamedCollation),
}

/// The name that a collation's descriptor has: collations share theirs with nothing else.
pub fn collation_name(collation: &str) -> String {
    format!("{collation}\0c")
}

/// How long a relation lasts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Persistence {
    /// Until it is dropped.
    #[default]
    Permanent,
    /// UNLOGGED: as long. What PostgreSQL may lose of it in a crash is kept here.
    Unlogged,
    /// As long as its session, unless a commit ends it.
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

/// A table.
#[derive(Clone, Debug, PartialEq)]
pub struct TableDescriptor {
    /// Its id, never reused.
    pub id: TableId,
    /// Grows with every change.
    pub version: u64,
    /// Its database, which the catalog sets when it is written.
    pub database: DatabaseId,
    /// The schema's name.
    pub schema: String,
    /// The table's name.
    pub name: String,
    /// Where its rows come from.
    pub kind: TableKind,
    /// Columns in order of their numbers, and those of a transition behind them; dropped ones are gone, their numbers stay free.
    pub columns: Vec<ColumnDescriptor>,
    /// Indexes, the primary one first. A stored table always has one; without a declared primary key it is over a
    /// hidden column.
    pub indexes: Vec<IndexDescriptor>,
    /// Indexes that writers maintain while their entries are being made, and nobody reads (`build`).
    pub building: Vec<IndexDescriptor>,
    /// How its rows lie.
    pub layout: Layout,
    /// Checks.
    pub checks: Vec<CheckDescriptor>,
    /// What its rows refer to.
    pub foreign_keys: Vec<ForeignKeyDescriptor>,
    /// The foreign keys that refer to it, its own too.
    pub references: Vec<ReferenceDescriptor>,
    /// The query behind a view, or a materialized one: that is a stored table.
    pub view: Option<ViewDescriptor>,
    /// How it is related to other tables.
    pub family: Family,
    /// The functions and procedures of a name, in the order of their oids.
    pub routines: Vec<RoutineDescriptor>,
    /// Its triggers, in the order of their names.
    pub triggers: Vec<TriggerDescriptor>,
    /// OIDs of the foreign keys, from or to this table, that DISABLE TRIGGER ALL has switched off
    /// for writes to this table.
    pub disabled_foreign_keys: Vec<u32>,
    /// How long it lasts.
    pub persistence: Persistence,
    /// Whose it is, and what others may do with it.
    pub rights: TableRights,
    /// Who there is, of the one descriptor that says so ([`roles::ROLES`]).
    pub roles: Option<Roles>,
    /// Next column number.
    pub next_column: u16,
    /// Next index number.
    pub next_index: u32,
    /// Storage parameters. They are recorded for dumps and have no effect.
    pub options: Vec<(String, String)>,
    /// True if it was created before descriptor version 17 and its definitions are not yet bound.
    pub is_unbound: bool,
}

/// A column.
#[derive(Clone, Debug, PartialEq)]
pub struct ColumnDescriptor {
    /// Its number.
    pub id: ColumnId,
    /// Its name.
    pub name: String,
    /// Its type.
    pub ty: SqlType,
    /// Takes no NULL.
    pub not_null: bool,
    /// The default's expression as bound SQL; none means NULL.
    pub default: Option<String>,
    /// What rows have that were written before the column was added; none means NULL.
    pub missing: Option<Datum>,
    /// Not in `*` (the hidden primary key).
    pub hidden: bool,
    /// It is computed from the row's other columns by this expression.
    pub generated: Option<String>,
    /// It is an identity column: the default is its sequence's next value.
    pub identity: Option<Identity>,
    /// It is there only because a table has it that this one inherits from.
    pub inherited: bool,
}

/// Who gives the values of an identity column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Identity {
    /// The sequence alone (GENERATED ALWAYS).
    Always,
    /// Whoever writes the row, or else the sequence (GENERATED BY DEFAULT).
    ByDefault,
}

/// An index: the rows' key in some order.
#[derive(Clone, Debug, PartialEq)]
pub struct IndexDescriptor {
    /// Its number.
    pub id: IndexId,
    /// Its oid in `pg_class`.
    pub oid: u32,
    /// Its name; the primary key's and unique constraints' too.
    pub name: String,
    /// No two rows with equal, non-NULL keys.
    pub unique: bool,
    /// Was declared as a constraint (PRIMARY KEY, UNIQUE), not by CREATE INDEX.
    pub constraint: bool,
    /// Is the declared primary key.
    pub primary: bool,
    /// When a constraint that may be broken for a while is checked. Such an index is not `unique`: its entries are those of
    /// one that is not, and are counted when it is checked.
    pub deferral: Deferral,
    /// Key columns with direction: true is descending. Primary keys are ascending. An expression is a hidden column that is
    /// generated by it.
    pub key: Vec<(ColumnId, bool)>,
    /// Places in the key of which NULLS FIRST was said although they ascend, or NULLS LAST although they descend. In name: entries lie as
    /// they do without that, and who wants the other order of a column that may be NULL sorts.
    pub other_nulls: Vec<usize>,
    /// A partial index: its last column is a hidden one, which is generated as true where the condition holds, and else as
    /// NULL. So rows that it is not about have entries too, and are in nobody's way.
    pub partial: bool,
    /// Columns that are kept with it (INCLUDE), in name.
    pub include: Vec<ColumnId>,
    /// NULLS NOT DISTINCT, of a unique one: keys with NULLs are equal as others are.
    pub nulls_equal: bool,
    /// Of a hash-sharded one: over how many buckets its entries are spread, by a hash of their key columns. Else zero.
    pub buckets: u8,
    /// Of a partition: the oid of the index that it is a part of.
    pub parent: Option<u32>,
    /// Declared with USING hash. This and the next two fields do not affect the entries.
    pub is_hash: bool,
    /// The operator classes that are not the default, with their positions in the key.
    pub classes: Vec<(usize, String)>,
    /// Storage parameters.
    pub options: Vec<(String, String)>,
}

/// Whether a constraint may be broken for a while.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Deferral {
    /// NOT DEFERRABLE.
    #[default]
    Never,
    /// DEFERRABLE: until the end of the statement, or of the transaction if that asks for it.
    Allowed,
    /// INITIALLY DEFERRED: until the end of the transaction, unless that asks for the other.
    Initially,
}

/// A check constraint.
#[derive(Clone, Debug, PartialEq)]
pub struct CheckDescriptor {
    /// Its name.
    pub name: String,
    /// The condition as bound SQL.
    pub expr: String,
    /// The columns that it reads.
    pub columns: Vec<ColumnId>,
    /// Rows of before satisfy it too.
    pub validated: bool,
    /// It is there only because a table has it that this one inherits from.
    pub inherited: bool,
    /// NO INHERIT: tables that inherit from this one do not have it.
    pub no_inherit: bool,
}

impl ColumnDescriptor {
    /// True iff it is, in a table above or below, what the other column is: by its name, or by what it is computed by.
    pub fn is_counterpart(&self, other: &ColumnDescriptor) -> bool {
        match (self.hidden, other.hidden) {
            (false, false) => self.name == other.name,
            (true, true) => {
                self.is_row_id() && other.is_row_id()
                    || self.generated.is_some() && self.generated == other.generated
            }
            _ => false,
        }
    }

    /// It is the key that rows have without a declared one: unique by itself, and given by nobody.
    pub fn is_row_id(&self) -> bool {
        self.hidden && self.generated.is_none()
    }

    /// A column that takes anything of its type.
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
            identity: None,
            inherited: false,
        }
    }
}

impl IndexDescriptor {
    /// An index that only orders.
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
            include: Vec::new(),
            nulls_equal: false,
            buckets: 0,
            parent: None,
            is_hash: false,
            classes: Vec::new(),
            options: Vec::new(),
        }
    }

    /// True iff NULLs are declared to come first at this place of the key.
    pub fn has_nulls_first(&self, at: usize) -> bool {
        self.key
            .get(at)
            .is_some_and(|(_, descending)| *descending != self.other_nulls.contains(&at))
    }

    /// Returns the operator class at a position of the key, unless it is the default.
    pub fn class(&self, at: usize) -> Option<&str> {
        self.classes.iter().find(|(position, _)| *position == at).map(|(_, name)| name.as_str())
    }

    /// The key columns that were declared.
    pub fn declared(&self) -> &[(ColumnId, bool)] {
        &self.key[..self.key.len() - usize::from(self.partial && !self.key.is_empty())]
    }

    /// A NULL in the key column at this place makes the key unlike any other.
    pub fn sets_apart(&self, at: usize) -> bool {
        // The last column of a partial one is NULL where its condition does not hold.
        !self.nulls_equal || self.partial && at + 1 == self.key.len()
    }

    /// No two rows may have equal keys, if not at any time, then when it is checked.
    pub fn demands_unique(&self) -> bool {
        self.unique || self.deferral != Deferral::Never
    }
}

impl TableDescriptor {
    /// The first version of a relation without columns.
    pub fn new(id: TableId, schema: &str, name: &str, kind: TableKind) -> Self {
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
            view: None,
            family: Family::default(),
            routines: Vec::new(),
            triggers: Vec::new(),
            disabled_foreign_keys: Vec::new(),
            persistence: Persistence::Permanent,
            rights: TableRights::default(),
            roles: None,
            next_column: 1,
            next_index: FIRST_INDEX.0,
            options: Vec::new(),
            is_unbound: false,
        }
    }

    /// With these columns.
    pub fn with_columns(self, columns: Vec<ColumnDescriptor>) -> Self {
        let last = columns.iter().map(|column| column.id.0).max().unwrap_or(0);
        TableDescriptor { next_column: last + 1, columns, ..self }
    }

    /// Where its keys are.
    pub fn place(&self) -> TablePlace {
        self.database.place(self.id)
    }

    /// The position of a column in `columns`.
    pub fn position(&self, id: ColumnId) -> Option<usize> {
        self.columns.iter().position(|column| column.id == id)
    }

    /// What a column is to users: its name; of a hidden one the expression that an index is over, or the column that it carries.
    pub fn shown_name<'t>(&'t self, column: &'t ColumnDescriptor) -> Cow<'t, str> {
        match (self.layout.carrier(column.id), &column.generated) {
            (Some(carrier), _) => Cow::Borrowed(&carrier.shown),
            (None, Some(expression)) if column.hidden => definition::without_ids(expression),
            (None, _) => Cow::Borrowed(&column.name),
        }
    }

    /// True iff a column that is generated keeps the value that a row has, if it has one: it carries a default.
    pub fn is_generated_once(&self, column: &ColumnDescriptor) -> bool {
        self.layout.carrier(column.id).is_some() && column.default.is_some()
    }

    /// The number of the index that has the rows.
    pub fn primary_id(&self) -> IndexId {
        self.primary().map_or(FIRST_INDEX, |index| index.id)
    }

    /// The index whose keys the entries of another tell, and which is its own: the primary one, or the one that rows are moving to.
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

    /// The foreign keys that users have been told of: not those that a transition is on its way to.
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

    /// The declared primary key. Rows lie in its order, unless it is deferrable: then they lie by a hidden column.
    pub fn primary_key(&self) -> Option<&IndexDescriptor> {
        self.indexes.iter().find(|index| index.primary)
    }

    /// The names of its constraints, NOT NULL apart.
    pub fn constraint_names(&self) -> impl Iterator<Item = &str> {
        let indexes = self.maintained().filter(|index| index.constraint);
        let checks = self.checks.iter().map(|check| check.name.as_str());
        let keys = self.foreign_keys.iter().map(|key| key.name.as_str());
        indexes.map(|index| index.name.as_str()).chain(checks).chain(keys)
    }

    /// True iff what is written to it concerns constraints that are checked when the statement is done.
    pub fn is_watched(&self) -> bool {
        let is_deferrable = |index: &IndexDescriptor| index.deferral != Deferral::Never;
        !self.foreign_keys.is_empty()
            || !self.references.is_empty()
            || self.maintained().any(is_deferrable)
    }

    /// The place of the column that a column of a table above or below this one is here.
    pub fn counterpart(&self, column: &ColumnDescriptor) -> Option<usize> {
        self.columns.iter().position(|own| own.is_counterpart(column))
    }

    /// It has no rows itself: they are its partitions'.
    pub fn is_partitioned(&self) -> bool {
        self.family.partitioning.is_some()
    }

    /// Other tables have rows of it.
    pub fn has_family(&self) -> bool {
        self.is_partitioned() || !self.family.children.is_empty()
    }

    /// The indexes that a row has entries in, the primary one first.
    pub fn maintained(&self) -> impl Iterator<Item = &IndexDescriptor> + Clone {
        self.indexes.iter().chain(&self.building)
    }

    /// It goes with its session.
    pub fn is_temporary(&self) -> bool {
        matches!(self.persistence, Persistence::Temporary(_))
    }

    /// What it is as a sequence, if it is one.
    pub fn sequence(&self) -> Option<&SequenceDescriptor> {
        match &self.kind {
            TableKind::Sequence(sequence) => Some(sequence),
            _ => None,
        }
    }

    /// What it is as a type, if it is one.
    pub fn user_type(&self) -> Option<UserType> {
        match self.kind {
            TableKind::Type(ty) => Some(ty),
            _ => None,
        }
    }

    /// What it is as a collation, if it is one.
    pub fn collation(&self) -> Option<&'static NamedCollation> {
        match self.kind {
            TableKind::Collation(collation) => Some(collation),
            _ => None,
        }
    }

    /// It is no relation but a type.
    pub fn is_type(&self) -> bool {
        matches!(self.kind, TableKind::Type(_))
    }

    /// It is something that has rows, or has a row.
    pub fn is_relation(&self) -> bool {
        !matches!(self.kind, TableKind::Type(_) | TableKind::Routines | TableKind::Collation(_))
    }

    /// What kind of privileges there are on it.
    pub fn securable(&self) -> Securable {
        match self.kind {
            TableKind::Sequence(_) => Securable::Sequence,
            TableKind::Routines => Securable::Routine,
            _ => Securable::Table,
        }
    }

    /// What it is among all that has a name.
    pub fn object_kind(&self) -> ObjectKind {
        match self.kind {
            TableKind::Stored if self.view.is_some() => ObjectKind::MaterializedView,
            TableKind::Stored | TableKind::Virtual => ObjectKind::Table,
            TableKind::Sequence(_) => ObjectKind::Sequence,
            TableKind::View => ObjectKind::View,
            TableKind::Type(_) => ObjectKind::Type,
            TableKind::Routines => ObjectKind::Routines,
            TableKind::Collation(_) => ObjectKind::Collation,
        }
    }

    /// The index with this number.
    pub fn index(&self, id: IndexId) -> Option<&IndexDescriptor> {
        self.indexes.iter().find(|index| index.id == id)
    }
}

/// What may have a name in a schema: they share their names.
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
    /// A schema: its name is in none.
    Schema,
    /// A type.
    Type,
    /// All functions and procedures of a name, which is none of those that the others share (`routine::group_name`).
    Routines,
    /// A collation, likewise ([`collation_name`]).
    Collation,
}

impl ObjectKind {
    /// It has a descriptor of its own, and leases on it.
    pub fn has_descriptor(self) -> bool {
        match self {
            ObjectKind::Index | ObjectKind::Schema => false,
            ObjectKind::Table
            | ObjectKind::Sequence
            | ObjectKind::View
            | ObjectKind::MaterializedView
            | ObjectKind::Type
            | ObjectKind::Routines
            | ObjectKind::Collation => true,
        }
    }

    /// What it is called, with its article.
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
        }
    }

    /// The kind that DROP has this word for, in any case.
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

    /// The word that DROP has for it.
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
        }
    }
}

/// What has a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Object {
    /// What it is.
    pub kind: ObjectKind,
    /// Its oid.
    pub oid: u32,
    /// The table that it is, or that it belongs to.
    pub table: TableId,
}
