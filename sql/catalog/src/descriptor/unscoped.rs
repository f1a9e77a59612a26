//! Descriptors that belong to no schema: casts, event triggers, feature flags, the list of
//! publications and the distribution.
//!
//! The binder looks for these in many statements, and most databases have none. Nodes therefore
//! remember their absence, as they do that of overloads of built-in functions.

/// Stands in place of the schema. No schema collides with it, because `pg_` is reserved.
pub const NO_SCHEMA: &str = "pg_unscoped";

/// Ends the name of each such descriptor.
pub const NAME_SUFFIX: &str = "\0k";

/// A descriptor that exists from the creation of a database's first object of some kind. It never
/// changes, so that looking for it waits for no schema change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FeatureFlag {
    /// The database may have user-defined casts.
    Casts,
    /// The database may have user-defined text search configurations or dictionaries.
    TextSearch,
    /// The database may have event triggers.
    EventTriggers,
    /// The database may have user-defined operators.
    Operators,
}

impl FeatureFlag {
    /// Returns the descriptor's name.
    pub fn name(self) -> &'static str {
        match self {
            FeatureFlag::Casts => "casts\0k",
            FeatureFlag::TextSearch => "text search\0k",
            FeatureFlag::EventTriggers => "event triggers\0k",
            FeatureFlag::Operators => "operators\0k",
        }
    }
}
