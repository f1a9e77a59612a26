//! Indexes, and the key constraints that they enforce.

use std::sync::Arc;

use sql_values::types::COLLATION_VERSION;

use super::distribution::Shards;
use super::method::{ExclusionOperator, IndexMethod};
use super::{ColumnId, IndexId};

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
    /// True if keys omit the weights and prefix marks of a `tsquery`, which equality ignores.
    pub canonical_keys: bool,
    /// True for a hash index that has the entries of an inverted index, whose terms are cut to a
    /// bounded length.
    pub has_terms: bool,
    /// The [`COLLATION_VERSION`] under which its entries were computed.
    pub collation_version: u32,
    /// INCLUDE columns.
    pub include: Vec<ColumnId>,
    /// True if each entry has a copy with the INCLUDE columns, in the index's side span.
    pub stores_include: bool,
    /// True if this describes [another index's side span](Self::side). It is never stored.
    pub is_side: bool,
    /// NULLS NOT DISTINCT: the uniqueness check treats NULLs as equal.
    pub nulls_equal: bool,
    /// The bucket count of a hash-sharded index, or zero. A hash of the key columns selects the
    /// bucket.
    pub buckets: u8,
    /// Set on the primary index of a distributed table.
    pub shards: Option<Arc<Shards>>,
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

impl IndexId {
    /// Returns the ID of the index's *side span*, which is created and dropped with it. That of a
    /// primary index holds large values, and that of another index holds covering copies.
    pub fn side(self) -> IndexId {
        IndexId(self.0 ^ (1 << 29))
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
            canonical_keys: false,
            has_terms: false,
            collation_version: COLLATION_VERSION,
            include: Vec::new(),
            stores_include: false,
            is_side: false,
            nulls_equal: false,
            buckets: 0,
            shards: None,
            parent: None,
            method: IndexMethod::Btree,
            exclusion: Vec::new(),
            classes: Vec::new(),
            options: Vec::new(),
        }
    }

    /// Describes the [side span](IndexId::side) as an index.
    pub fn side(&self) -> IndexDescriptor {
        IndexDescriptor { id: self.id.side(), is_side: true, ..self.clone() }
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

    /// Returns whether a unique index of an earlier release tells equal values apart.
    pub fn lacks_canonical_keys(&self, table: &super::TableDescriptor) -> bool {
        let mut columns = self.key.iter().filter_map(|(id, _)| table.position(*id));
        self.demands_unique()
            && !self.canonical_keys
            && columns.any(|at| !table.columns[at].ty.has_canonical_keys())
    }

    /// True if it enforces an exclusion constraint.
    pub fn is_exclusion(&self) -> bool {
        !self.exclusion.is_empty()
    }

    /// True if it has one entry for each row, in the order of its key.
    pub fn is_ordered(&self) -> bool {
        matches!(self.method, IndexMethod::Btree | IndexMethod::Hash | IndexMethod::Brin)
            && !self.is_exclusion()
            && !self.has_terms
    }

    /// True if it is a constraint that is checked after its entries have been written.
    pub fn is_checked_late(&self) -> bool {
        self.deferral != Deferral::Never || self.constraint && self.is_exclusion()
    }
}
