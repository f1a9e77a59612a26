//! Descriptors: plain data, persisted as protobuf by the catalog's store.

pub mod cast;
pub mod colocation;
mod column;
pub mod database;
pub mod definition;
pub mod distribution;
pub mod event_trigger;
pub mod extension;
pub mod family;
pub mod foreign_key;
mod index;
mod key_order;
pub mod layout;
pub mod list;
pub mod locality;
pub mod logins;
pub mod method;
mod named;
pub mod operator;
pub mod policy;
pub mod publication;
mod relation;
pub mod rights;
pub mod roles;
pub mod routine;
pub mod sequence;
pub mod statistics_object;
pub mod subobject;
pub mod text_search;
pub mod trigger;
pub mod ttl;
pub mod unscoped;
pub mod view;

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use sql_values::extension::Extension;
use sql_values::types::{Held, Loaded, NamedCollation, UserType};

use crate::function::Callable;
pub use column::{CheckDescriptor, ColumnDescriptor, ColumnTuning, Identity};
use database::{ClusterId, DatabaseId, QualifiedTableId};
pub use index::{Deferral, IndexDescriptor};
pub use named::{Object, ObjectKind};
pub use relation::{OnCommit, Persistence, RelationKind, TableDescriptor};
use rights::{Securable, TableRights};
use roles::{ROLES, Roles};
use routine::RoutineDescriptor;
use sequence::SequenceDescriptor;
use text_search::SearchObject;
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
pub const ROW_TYPE_BIT: u32 = 1 << 30;

/// Returns the table that has a row type, and whether the OID is that of an array of its rows.
pub fn table_of_row_type(oid: u32) -> Option<(u32, bool)> {
    (oid / ROW_TYPE_BIT == 1).then_some(((oid & !ROW_TYPE_BIT) >> 1, oid & 1 == 1))
}

/// Returns the descriptor name for a collation. Collations have their own namespace.
pub fn collation_name(collation: &str) -> String {
    format!("{collation}\0c")
}

/// How far the migration (`sql_catalog_store::migration`) has brought a descriptor. No other code depends
/// on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Format {
    /// Its definitions are as they were written.
    Unbound,
    /// They are bound, but its rows may hold index expressions that meant something else.
    Rebound,
    /// An earlier release stored it.
    Earlier,
    /// Only steps that need the newest cluster version remain.
    Compatible,
    /// No step remains.
    Current,
}

/// The fields that every descriptor has.
#[derive(Clone, Debug, PartialEq)]
pub struct Header {
    /// The ID, never reused.
    pub id: TableId,
    /// Grows with every change.
    pub version: u64,
    /// Its database, which the catalog sets when it is written.
    pub database: DatabaseId,
    /// The schema's name.
    pub schema: String,
    /// The name in the catalog. A suffix separates some kinds' namespaces: see [`ObjectKind`].
    pub name: String,
    /// The owner and granted privileges.
    pub rights: TableRights,
    /// Owns the types of a decoded descriptor. Those of a changed one belong to its transaction.
    pub types: Held,
    /// The steps of the migration that it has behind it.
    pub format: Format,
    /// The allocated OIDs of its defaults, NOT NULL constraints and rule. The catalog sets them.
    pub subobject_oids: BTreeMap<subobject::Subobject, u32>,
}

impl Header {
    /// Creates the header of an object's first version.
    pub fn new(id: TableId, schema: &str, name: &str) -> Self {
        Header {
            id,
            version: 1,
            database: DatabaseId::FIRST,
            schema: schema.to_owned(),
            name: name.to_owned(),
            rights: TableRights::default(),
            types: Held::default(),
            format: Format::Current,
            subobject_oids: BTreeMap::new(),
        }
    }

    /// Returns the IDs that determine the object's key prefix.
    pub fn place(&self) -> QualifiedTableId {
        self.database.place(self.id)
    }
}

impl QualifiedTableId {
    /// Returns the object's identity among all databases.
    pub fn cluster_id(self) -> ClusterId {
        let copy = (self.database.is_copy() && self.id != ROLES).then_some(self.database);
        ClusterId { copy, id: self.id }
    }
}

/// The definition of an object that is not a relation.
#[derive(Clone, Debug, PartialEq)]
pub enum ObjectDefinition {
    /// A user-defined type.
    Type(UserType),
    /// All functions and procedures that share a name, in OID order.
    Routines(Vec<RoutineDescriptor>),
    /// A collation.
    Collation(Loaded<NamedCollation>),
    /// An installed extension, and the version that was requested, if that is recorded.
    Extension(Extension, Option<String>),
    /// A user-defined cast.
    Cast(cast::UserCast),
    /// An event trigger.
    EventTrigger(event_trigger::EventTrigger),
    /// A text search configuration or dictionary.
    TextSearch(SearchObject),
    /// An [`unscoped::FeatureFlag`].
    FeatureFlag,
    /// An extended statistics object.
    Statistics(statistics_object::StatisticsObject),
    /// All publications of a database, in OID order.
    Publications(Vec<publication::Publication>),
    /// How the database is distributed by tenant.
    Distribution(distribution::Distribution),
    /// The cluster's roles. Only the [`ROLES`] descriptor has this kind.
    Roles(Box<Roles>),
}

/// A catalog object that is not a relation.
#[derive(Clone, Debug, PartialEq)]
pub struct ObjectDescriptor {
    /// The identity, name and privileges.
    pub header: Header,
    /// The object's kind and definition.
    pub definition: ObjectDefinition,
}

/// One version of a catalog object. Dereferences to its [`Header`].
///
/// Clones share their contents, and mutable access copies shared contents first.
#[derive(Clone, Debug, PartialEq)]
pub enum Descriptor {
    /// A table, view or sequence.
    Relation(Arc<TableDescriptor>),
    /// Any other object.
    Object(Arc<ObjectDescriptor>),
}

impl Deref for Descriptor {
    type Target = Header;

    #[inline]
    fn deref(&self) -> &Header {
        match self {
            Descriptor::Relation(table) => &table.header,
            Descriptor::Object(object) => &object.header,
        }
    }
}

impl DerefMut for Descriptor {
    fn deref_mut(&mut self) -> &mut Header {
        match self {
            Descriptor::Relation(table) => &mut Arc::make_mut(table).header,
            Descriptor::Object(object) => &mut Arc::make_mut(object).header,
        }
    }
}

impl From<TableDescriptor> for Descriptor {
    fn from(table: TableDescriptor) -> Self {
        Descriptor::Relation(Arc::new(table))
    }
}

impl From<&TableDescriptor> for Descriptor {
    fn from(table: &TableDescriptor) -> Self {
        Descriptor::Relation(Arc::new(table.clone()))
    }
}

impl From<Arc<TableDescriptor>> for Descriptor {
    fn from(table: Arc<TableDescriptor>) -> Self {
        Descriptor::Relation(table)
    }
}

impl From<&Arc<TableDescriptor>> for Descriptor {
    fn from(table: &Arc<TableDescriptor>) -> Self {
        Descriptor::Relation(Arc::clone(table))
    }
}

impl From<ObjectDescriptor> for Descriptor {
    fn from(object: ObjectDescriptor) -> Self {
        Descriptor::Object(Arc::new(object))
    }
}

impl From<&Descriptor> for Descriptor {
    fn from(descriptor: &Descriptor) -> Self {
        descriptor.clone()
    }
}

impl Descriptor {
    /// Creates the first version of an object that is not a relation.
    pub fn object(id: TableId, schema: &str, name: &str, definition: ObjectDefinition) -> Self {
        ObjectDescriptor { header: Header::new(id, schema, name), definition }.into()
    }

    /// Returns whether both share their contents, which implies that they are equal.
    pub fn ptr_eq(&self, other: &Descriptor) -> bool {
        std::ptr::eq::<Header>(&**self, &**other)
    }

    /// Returns whether this is a table, view or sequence.
    pub fn is_relation(&self) -> bool {
        matches!(self, Descriptor::Relation(_))
    }

    /// Returns the table, view or sequence, if this is one.
    pub fn relation(&self) -> Option<&Arc<TableDescriptor>> {
        match self {
            Descriptor::Relation(table) => Some(table),
            Descriptor::Object(_) => None,
        }
    }

    /// Like [`Self::relation`], but by value.
    pub fn into_relation(self) -> Option<Arc<TableDescriptor>> {
        match self {
            Descriptor::Relation(table) => Some(table),
            Descriptor::Object(_) => None,
        }
    }

    /// Like [`Self::relation`], but mutable.
    pub fn relation_mut(&mut self) -> Option<&mut TableDescriptor> {
        match self {
            Descriptor::Relation(table) => Some(Arc::make_mut(table)),
            Descriptor::Object(_) => None,
        }
    }

    /// Returns the definition, unless this is a relation.
    pub fn definition(&self) -> Option<&ObjectDefinition> {
        match self {
            Descriptor::Relation(_) => None,
            Descriptor::Object(object) => Some(&object.definition),
        }
    }

    /// Like [`Self::definition`], but mutable.
    pub fn definition_mut(&mut self) -> Option<&mut ObjectDefinition> {
        match self {
            Descriptor::Relation(_) => None,
            Descriptor::Object(object) => Some(&mut Arc::make_mut(object).definition),
        }
    }

    /// Returns an object with this header and another definition.
    pub fn with_definition(&self, definition: ObjectDefinition) -> Self {
        ObjectDescriptor { header: Header::clone(self), definition }.into()
    }

    /// Returns a relation's columns. Other objects have none.
    pub fn columns(&self) -> &[ColumnDescriptor] {
        self.relation().map(|table| table.columns.as_slice()).unwrap_or_default()
    }

    /// Returns a relation's indexes. Other objects have none.
    pub fn indexes(&self) -> &[IndexDescriptor] {
        self.relation().map(|table| table.indexes.as_slice()).unwrap_or_default()
    }

    /// Returns the definition, if this is a view or a materialized view.
    pub fn view(&self) -> Option<&ViewDescriptor> {
        self.relation()?.view()
    }

    /// Returns the definition, if this is a sequence.
    pub fn sequence(&self) -> Option<&SequenceDescriptor> {
        self.relation()?.sequence()
    }

    /// Returns whether this is a temporary relation.
    pub fn is_temporary(&self) -> bool {
        self.relation().is_some_and(|table| table.is_temporary())
    }

    /// Returns the cluster's roles, if this is the [`ROLES`] descriptor.
    pub fn roles(&self) -> Option<&Roles> {
        match self.definition()? {
            ObjectDefinition::Roles(roles) => Some(roles),
            _ => None,
        }
    }

    /// Replaces the contents of the [`ROLES`] descriptor.
    pub fn with_roles(self, roles: Roles) -> Self {
        self.with_definition(ObjectDefinition::Roles(Box::new(roles)))
    }

    /// Returns the type definition, if this is a type.
    pub fn user_type(&self) -> Option<UserType> {
        match self.definition()? {
            ObjectDefinition::Type(ty) => Some(*ty),
            _ => None,
        }
    }

    /// Returns whether this describes a type.
    pub fn is_type(&self) -> bool {
        self.user_type().is_some()
    }

    /// Returns the collation, if this describes one.
    pub fn collation(&self) -> Option<&Loaded<NamedCollation>> {
        match self.definition()? {
            ObjectDefinition::Collation(collation) => Some(collation),
            _ => None,
        }
    }

    /// Returns the function of a cast or an event trigger.
    pub fn own_function(&self) -> Option<Callable> {
        match self.definition()? {
            ObjectDefinition::Cast(cast) => cast.function(),
            ObjectDefinition::EventTrigger(trigger) => Some(trigger.function),
            _ => None,
        }
    }

    /// Returns the object class for privilege checks.
    pub fn securable(&self) -> Securable {
        match self {
            Descriptor::Relation(table) => table.securable(),
            Descriptor::Object(object) => match object.definition {
                ObjectDefinition::Routines(_) => Securable::Routine,
                ObjectDefinition::Type(_) => Securable::Type,
                _ => Securable::Table,
            },
        }
    }

    /// Returns the kind of object described.
    pub fn object_kind(&self) -> ObjectKind {
        let definition = match self {
            Descriptor::Relation(table) => return table.object_kind(),
            Descriptor::Object(object) => &object.definition,
        };
        match definition {
            // The stored name record of the roles is that of a table, `pg_authid`.
            ObjectDefinition::Roles(_) => ObjectKind::Table,
            ObjectDefinition::Type(_) => ObjectKind::Type,
            ObjectDefinition::Routines(_) => ObjectKind::Routines,
            ObjectDefinition::Collation(_) => ObjectKind::Collation,
            ObjectDefinition::Extension(..) => ObjectKind::Extension,
            ObjectDefinition::Cast(_)
            | ObjectDefinition::FeatureFlag
            | ObjectDefinition::Distribution(_)
            | ObjectDefinition::Publications(_) => ObjectKind::Unscoped,
            ObjectDefinition::TextSearch(SearchObject::Configuration(_)) => {
                ObjectKind::SearchConfiguration
            }
            ObjectDefinition::TextSearch(_) => ObjectKind::SearchDictionary,
            ObjectDefinition::Statistics(_) => ObjectKind::Statistics,
            ObjectDefinition::EventTrigger(_) => ObjectKind::EventTrigger,
        }
    }
}
