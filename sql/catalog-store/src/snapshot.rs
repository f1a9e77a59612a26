//! A database's descriptors and comments at one moment, as an immutable value.
//!
//! A clone shares all contents, and a change copies only the paths to the entries that it touches.
//! Nothing protects a descriptor in a snapshot: a statement acquires it before it accesses rows
//! (SCHEMA-STORE-1). The roles are not part of a snapshot, because all databases share them.
//!
//! - CATALOG-SNAPSHOT-1. The index has the hash of each [`Key`] of each descriptor, and no other
//!   entry. A search tests each descriptor that it finds there, so equal hashes change no result.

mod read;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use rpds::{RedBlackTreeMapSync as Map, RedBlackTreeSetSync as Set};
use sql_catalog::descriptor::extension::installed_by;
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_catalog::system::{KEY_COMMENT, part_oids};
use sql_values::types::UserType;

use crate::comments::{Comment, PG_CONSTRAINT, Place};
use crate::links;
pub(crate) use read::{Admit, Records};

/// The memory of a decoded descriptor and its index entries: a fixed part, and a multiple of its
/// stored size.
const DESCRIPTOR_BYTES: usize = 2_000;
const BYTES_PER_STORED_BYTE: usize = 10;
/// The memory of a comment, apart from its text.
const COMMENT_BYTES: usize = 150;

/// A property by which descriptors are found.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq)]
pub enum Key<'k> {
    /// The descriptor has this schema and name.
    Name(&'k str, &'k str),
    /// It is in this schema.
    Schema(&'k str),
    /// It is in this schema, and has an index of this name.
    Index(&'k str, &'k str),
    /// It is a table or domain in this schema, and has a constraint of this name.
    Constraint(&'k str, &'k str),
    /// It has an index, constraint, default or rule with this OID.
    Part(u32),
    /// It is a sequence that this table owns, a child of the table, or names the table in a
    /// definition other than a default.
    Linked(TableId),
    /// It records the installation of an extension.
    Extension,
}

impl Key<'_> {
    /// Returns whether a descriptor has this key.
    pub fn matches(self, object: &Descriptor) -> bool {
        match self {
            Key::Name(schema, name) => object.name == name && object.schema == schema,
            Key::Schema(schema) => object.schema == schema,
            Key::Index(schema, name) => {
                object.schema == schema && object.indexes().iter().any(|index| index.name == name)
            }
            Key::Constraint(schema, name) => {
                object.schema == schema && constraint_names(object).iter().any(|own| own == name)
            }
            Key::Part(oid) => parts(object).any(|own| own == oid),
            Key::Linked(table) => linked_tables(object).contains(&table),
            Key::Extension => installed_by(object).is_some(),
        }
    }

    fn hashed(self) -> u64 {
        // A new `DefaultHasher` has fixed keys, so simulations stay deterministic.
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish()
    }
}

fn constraint_names(owner: &Descriptor) -> Vec<String> {
    match (owner.relation(), owner.user_type()) {
        (Some(table), _) => table.constraint_names().map(str::to_owned).collect(),
        (_, Some(UserType::Domain(domain))) => {
            domain.get().checks.iter().map(|check| check.name.to_string()).collect()
        }
        _ => Vec::new(),
    }
}

fn parts(owner: &Descriptor) -> impl Iterator<Item = u32> {
    part_oids(owner).into_iter().chain(owner.subobject_oids.values().copied())
}

fn linked_tables(object: &Descriptor) -> Vec<TableId> {
    let mut tables = links::named_by(object);
    tables.extend(object.sequence().and_then(|sequence| sequence.owner).map(|owner| owner.table));
    tables.extend(object.relation().into_iter().flat_map(|table| &table.family.parents));
    tables
}

/// Returns the hashes of all keys that match a descriptor.
fn hashes_of(object: &Descriptor) -> BTreeSet<u64> {
    let schema = object.schema.as_str();
    let constraints = constraint_names(object);
    let mut keys = vec![Key::Name(schema, &object.name), Key::Schema(schema)];
    keys.extend(object.indexes().iter().map(|index| Key::Index(schema, &index.name)));
    keys.extend(constraints.iter().map(|name| Key::Constraint(schema, name)));
    keys.extend(parts(object).map(Key::Part));
    keys.extend(linked_tables(object).into_iter().map(Key::Linked));
    keys.extend(installed_by(object).map(|_| Key::Extension));
    keys.into_iter().map(Key::hashed).collect()
}

struct Entry {
    object: Descriptor,
    /// The bytes from which it was decoded. They are empty if it was not read from the store.
    stored: Bytes,
}

/// Where a comment is stored. The database's own comments sort after the shared ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CommentKey {
    place: Place,
    is_own: bool,
}

/// See the module's documentation.
#[derive(Clone, Default)]
pub struct Snapshot {
    descriptors: Map<TableId, Entry>,
    index: Set<(u64, TableId)>,
    comments: Map<CommentKey, Comment>,
    bytes: usize,
}

impl Snapshot {
    /// Returns the number of descriptors.
    pub fn count(&self) -> usize {
        self.descriptors.size()
    }

    /// Returns an estimate of the memory that the snapshot takes if it shares none.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether one is an unchanged clone of the other, apart from the comments.
    pub fn is_same(&self, other: &Snapshot) -> bool {
        self.descriptors.ptr_eq(&other.descriptors)
    }

    /// Returns the descriptor with this ID.
    pub fn get(&self, id: TableId) -> Option<&Descriptor> {
        self.descriptors.get(&id).map(|entry| &entry.object)
    }

    /// Returns all descriptors in the order of their IDs.
    pub fn all(&self) -> impl Iterator<Item = &Descriptor> {
        self.descriptors.values().map(|entry| &entry.object)
    }

    /// Returns the descriptors that have a key, in the order of their IDs.
    pub fn find(&self, key: Key<'_>) -> Vec<&Descriptor> {
        let hash = key.hashed();
        let entries = self.index.range((hash, TableId(0))..=(hash, TableId(u32::MAX)));
        entries.filter_map(|(_, id)| self.get(*id)).filter(|object| key.matches(object)).collect()
    }

    /// Returns the comments on one OID, or all. The comment on every kind of constraint is under
    /// [`KEY_COMMENT`].
    pub fn comments(&self, only: Option<u32>) -> BTreeMap<Place, &Comment> {
        self.comments_in((only.unwrap_or(0), 0), (only.unwrap_or(u32::MAX), u16::MAX)).collect()
    }

    /// Returns one of [`Snapshot::comments`].
    pub fn comment(&self, place: Place) -> Option<&Comment> {
        let first = if place.1 == KEY_COMMENT { (place.0, 0) } else { place };
        let found = self.comments_in(first, place).filter(|(shown, _)| *shown == place);
        found.last().map(|(_, comment)| comment)
    }

    fn comments_in(&self, first: Place, last: Place) -> impl Iterator<Item = (Place, &Comment)> {
        let keys =
            CommentKey { place: first, is_own: false }..=CommentKey { place: last, is_own: true };
        self.comments.range(keys).map(|(key, comment)| match comment.class {
            PG_CONSTRAINT => ((key.place.0, KEY_COMMENT), comment),
            _ => (key.place, comment),
        })
    }

    /// Adds a descriptor, or replaces the one with its ID.
    pub fn insert(&mut self, object: Descriptor) {
        self.replace(object.id, Some(Entry { object, stored: Bytes::new() }));
    }

    /// Like [`Snapshot::insert`], for a descriptor that was decoded from `stored`.
    pub(crate) fn insert_stored(&mut self, object: Descriptor, stored: &[u8]) {
        // A slice would keep the whole response in memory.
        self.replace(object.id, Some(Entry { object, stored: Bytes::copy_from_slice(stored) }));
    }

    /// Removes a descriptor, if it is there.
    pub fn remove(&mut self, id: TableId) {
        self.replace(id, None);
    }

    /// Returns the descriptor that was decoded from these bytes, if the snapshot has it.
    pub(crate) fn decoded_from(&self, id: TableId, stored: &[u8]) -> Option<&Descriptor> {
        let entry = self.descriptors.get(&id)?;
        (!stored.is_empty() && entry.stored == stored).then_some(&entry.object)
    }

    /// Keeps CATALOG-SNAPSHOT-1.
    fn replace(&mut self, id: TableId, new: Option<Entry>) {
        let describe = |entry: Option<&Entry>| match entry {
            Some(entry) => (hashes_of(&entry.object), descriptor_bytes(entry.stored.len())),
            None => (BTreeSet::new(), 0),
        };
        let (old_hashes, old_bytes) = describe(self.descriptors.get(&id));
        let (new_hashes, new_bytes) = describe(new.as_ref());
        for hash in old_hashes.difference(&new_hashes) {
            let was_indexed = self.index.remove_mut(&(*hash, id));
            debug_assert!(was_indexed, "CATALOG-SNAPSHOT-1");
        }
        for hash in new_hashes.difference(&old_hashes) {
            self.index.insert_mut((*hash, id));
        }
        self.bytes = self.bytes - old_bytes + new_bytes;
        match new {
            Some(entry) => self.descriptors.insert_mut(id, entry),
            None if old_hashes.is_empty() => {}
            None => _ = self.descriptors.remove_mut(&id),
        }
    }

    fn set_comment(&mut self, key: CommentKey, new: Option<Comment>) {
        let old = self.comments.get(&key);
        if old == new.as_ref() {
            return;
        }
        let bytes = |it: Option<&Comment>| it.map_or(0, |it| COMMENT_BYTES + it.text.len());
        self.bytes = self.bytes - bytes(old) + bytes(new.as_ref());
        match new {
            Some(comment) => self.comments.insert_mut(key, comment),
            None => _ = self.comments.remove_mut(&key),
        }
    }
}

fn descriptor_bytes(stored: usize) -> usize {
    DESCRIPTOR_BYTES + stored * BYTES_PER_STORED_BYTE
}

impl FromIterator<Descriptor> for Snapshot {
    fn from_iter<I: IntoIterator<Item = Descriptor>>(objects: I) -> Self {
        let mut snapshot = Snapshot::default();
        objects.into_iter().for_each(|object| snapshot.insert(object));
        snapshot
    }
}
