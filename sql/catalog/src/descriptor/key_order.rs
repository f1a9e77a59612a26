//! The collations of index keys, and their versions.
//!
//! - KEY-ORDER-1. A B-tree stores strings of the default collation in the order of its table's
//!   locale, which is that of the database. A `pattern_ops` class, `citext` and strings inside rows
//!   keep the order that they have in any database.
//! - KEY-ORDER-2. An index with another [`COLLATION_VERSION`] is *outdated*: this build cannot
//!   compute its keys. The planner neither searches it nor relies on its order, and encoding a key
//!   for it fails. The rows of an outdated primary index can still be scanned.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::pattern::pattern_of;
use sql_values::types::{COLLATION_VERSION, Datum, SqlType};

use super::index::IndexDescriptor;
use super::method::IndexMethod;
use super::relation::TableDescriptor;

/// True if a pattern names an ICU collator. The order of plain `citext` has no letter in its name.
fn has_collator(pattern: &Datum) -> bool {
    match pattern {
        Datum::Text(order) => order.contains(char::is_alphabetic),
        Datum::Array(parts) => parts.iter().any(has_collator),
        Datum::Record(parts) => parts.iter().any(has_collator),
        _ => false,
    }
}

impl IndexDescriptor {
    /// See KEY-ORDER-2.
    #[inline]
    pub fn is_outdated(&self) -> bool {
        self.collation_version != COLLATION_VERSION
    }

    /// Fails with 55000 if the index is outdated.
    #[inline]
    pub fn check_current(&self) -> SqlResult<()> {
        if self.is_outdated() { Err(self.outdated()) } else { Ok(()) }
    }

    #[cold]
    fn outdated(&self) -> SqlError {
        let name = &self.name;
        let own = self.collation_version;
        let text = format!("index \"{name}\" has a collation version mismatch");
        SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
            .detail(format!(
                "It was built with version {own}, but this node has version {COLLATION_VERSION}."
            ))
            .hint("Run REINDEX once all nodes have the same version.")
    }
}

impl TableDescriptor {
    /// Returns the type that encodes position `at` of an index's key, whose column has the type
    /// `declared` (KEY-ORDER-1).
    #[inline]
    pub fn key_type(&self, index: &IndexDescriptor, at: usize, declared: SqlType) -> SqlType {
        let follows_locale = |_: &SqlType| {
            index.method == IndexMethod::Btree
                && !index.is_exclusion()
                && !declared.ignores_case()
                && index.class(at).is_none_or(|class| !class.ends_with("_pattern_ops"))
        };
        self.locale.reordered(declared).filter(follows_locale).unwrap_or(declared)
    }

    /// True if an index's entries may depend on sort keys, in its key or through an expression.
    fn uses_collator(&self, index: &IndexDescriptor) -> bool {
        let is_collated = |ty| has_collator(&pattern_of(ty));
        let may_compare = |text: &str| {
            self.locale.collation().is_some()
                || text.to_ascii_lowercase().contains("collate")
                || self.columns.iter().any(|column| is_collated(column.ty))
        };
        index.key.iter().enumerate().any(|(at, (id, _))| {
            self.position(*id).map(|place| &self.columns[place]).is_some_and(|column| {
                is_collated(self.key_type(index, at, column.ty))
                    || column.hidden && column.generated.as_deref().is_some_and(may_compare)
            })
        })
    }

    /// Gives the current version to the indexes that would be the same under any.
    pub fn adopt_collation_version(&mut self) {
        let is_unaffected = |it: &&IndexDescriptor| it.is_outdated() && !self.uses_collator(it);
        let ids: Vec<_> = self.maintained().filter(is_unaffected).map(|index| index.id).collect();
        for index in self.indexes.iter_mut().chain(&mut self.building) {
            if ids.contains(&index.id) {
                index.collation_version = COLLATION_VERSION;
            }
        }
    }

    /// True if any index is outdated (KEY-ORDER-2).
    pub fn has_outdated_index(&self) -> bool {
        self.indexes.iter().any(IndexDescriptor::is_outdated)
    }

    /// Gives all indexes the current version. The caller must write all their entries anew.
    pub fn renew_collation_version(&mut self) {
        self.indexes.iter_mut().for_each(|index| index.collation_version = COLLATION_VERSION);
    }
}
