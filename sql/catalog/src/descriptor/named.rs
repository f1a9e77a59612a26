//! What a name in the catalog refers to.

use super::TableId;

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
    /// A collation, in a separate namespace ([`super::collation_name`]).
    Collation,
    /// An extension, in a separate namespace ([`super::extension::descriptor_name`]).
    Extension,
    /// A cast, a feature flag or the list of publications, which are in no schema ([`super::unscoped`]).
    Unscoped,
    /// A text search configuration, in a separate namespace
    /// ([`super::text_search::descriptor_name`]).
    SearchConfiguration,
    /// A text search dictionary, in a separate namespace.
    SearchDictionary,
    /// A statistics object, in a separate namespace
    /// ([`super::statistics_object::descriptor_name`]).
    Statistics,
    /// An event trigger, which is in no schema ([`super::event_trigger`]).
    EventTrigger,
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
            | ObjectKind::EventTrigger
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
            ObjectKind::EventTrigger => "an event trigger",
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
            ObjectKind::EventTrigger => "EVENT TRIGGER",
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
