//! The definitions that one transaction sees, as a value.
//!
//! An [`Overlay`] has the descriptors that the transaction has acquired or changed. Below them lies the
//! catalog snapshot that it has browsed, if any. No method waits, or reaches the store or the node.
//! [`TxnCatalog`](super::TxnCatalog) fills the overlay, and the binder reads it through `definitions`.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use sql_catalog::descriptor::database::Database;
use sql_catalog::descriptor::roles::ROLES;
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_catalog::system;

use super::{DROPPED, Freshness, Used};
use crate::comments::{Comment, Place};
use crate::snapshot::{Key, Snapshot};

/// See the module's documentation.
#[derive(Default)]
pub struct Overlay {
    pub(super) used: BTreeMap<TableId, Used>,
    /// Changed or created here: never leased.
    pub(super) changing: BTreeSet<TableId>,
    /// Leased objects that another transaction has dropped (`objects`).
    pub(super) dropped: Vec<TableId>,
    /// The catalog with the transaction's changes, if it has needed that (`browse`).
    pub(super) snapshot: Option<Snapshot>,
    /// The running statement has browsed, so all descriptors in `snapshot` count as known.
    pub(super) is_whole: bool,
    /// The transaction has written comments that `snapshot` lacks.
    pub(super) has_stale_comments: bool,
    /// A statement has listed the objects of a schema.
    pub(super) has_listed: AtomicBool,
    /// User-defined schemas and their OIDs, if loaded.
    pub(super) schemas: Option<BTreeMap<String, u32>>,
    /// The session's temporary schema, which may be younger than the transaction.
    pub(super) temporary: Option<(Arc<str>, u32)>,
    /// All databases, if they have been read.
    pub(super) databases: Option<Vec<Database>>,
    /// The transaction reads a historical snapshot, which is immutable and needs no lease.
    pub(super) is_past: bool,
}

impl Overlay {
    /// Returns the descriptors that the transaction has used or browsed, in the order of their IDs.
    pub fn known(&self) -> impl Iterator<Item = &Descriptor> {
        let mut used = self.used.values().map(|used| &used.table).peekable();
        let browsed = self.browsed().into_iter().flat_map(Snapshot::all);
        let mut browsed = browsed.filter(|it| !self.used.contains_key(&it.id)).peekable();
        std::iter::from_fn(move || {
            let is_first = |it: &&Descriptor| used.peek().is_none_or(|next| it.id < next.id);
            browsed.next_if(is_first).inspect(|it| it.types.hold()).or_else(|| used.next())
        })
    }

    /// The descriptor with this ID, if the transaction knows it.
    pub fn known_by_id(&self, id: TableId) -> Option<&Descriptor> {
        match self.used.get(&id) {
            Some(used) => Some(&used.table),
            None => self.browsed()?.get(id).inspect(|object| object.types.hold()),
        }
    }

    /// Returns the object that the transaction knows under a name.
    pub(super) fn id_of(&self, schema: &str, name: &str) -> Option<TableId> {
        let key = Key::Name(schema, name);
        let namesakes = self.used.iter().filter(|(id, it)| key.matches(&it.table) && **id != ROLES);
        // A rename waits for no transaction, so an outdated descriptor may still have the name.
        let best = namesakes.max_by_key(|(id, it)| (self.is_changed(**id), !it.is_browsed(), **id));
        best.map(|(id, _)| *id).or_else(|| {
            let id = self.browsed()?.find(key).pop()?.id;
            // The transaction may know the object under another name.
            (!self.used.contains_key(&id)).then_some(id)
        })
    }

    /// Returns the snapshot, if the transaction has browsed.
    pub(super) fn browsed(&self) -> Option<&Snapshot> {
        self.snapshot.as_ref().filter(|_| self.is_whole)
    }

    /// Returns the browsed comment on an object or column.
    pub fn comment(&self, place: Place) -> Option<&Comment> {
        self.browsed()?.comment(place)
    }

    /// Returns false if `public` is known to be dropped.
    pub fn has_public(&self) -> bool {
        self.schemas.as_ref().and_then(|all| all.get(system::PUBLIC)) != Some(&DROPPED)
    }

    /// Returns the loaded user-defined schemas.
    pub fn known_schemas(&self) -> impl Iterator<Item = (&str, u32)> {
        let is_new = |(own, _): &&(Arc<str>, u32)| {
            self.schemas.as_ref().is_none_or(|known| !known.contains_key(&**own))
        };
        let own = self.temporary.iter().filter(is_new).map(|(name, oid)| (&**name, *oid));
        let made = self.schemas.iter().flatten().filter(|(_, oid)| **oid != DROPPED);
        made.map(|(name, oid)| (name.as_str(), *oid)).chain(own)
    }

    /// All databases, if they have been read.
    pub fn known_databases(&self) -> Option<&[Database]> {
        self.databases.as_deref()
    }

    /// True iff the transaction has changed a table, or is about to.
    pub fn is_changing(&self) -> bool {
        !self.changing.is_empty()
    }

    /// True iff the transaction has changed this table, or is about to.
    pub fn is_changed(&self, id: TableId) -> bool {
        self.changing.contains(&id)
    }

    /// The tables that the transaction has changed, or is about to.
    pub fn changed(&self) -> impl Iterator<Item = TableId> + '_ {
        self.changing.iter().copied()
    }

    /// Returns whether the transaction has found that another one dropped this object (OBJECTS-2).
    pub fn was_dropped(&self, id: TableId) -> bool {
        !self.is_past && self.dropped.contains(&id)
    }

    /// Makes every descriptor stale. Forgets the glances of earlier statements, which may no longer
    /// match their relatives.
    pub(super) fn begin_statement(&mut self) {
        let count = self.used.len();
        self.used.retain(|_, used| {
            used.freshness = Freshness::Stale;
            used.is_in_use = true;
            !used.is_glanced()
        });
        self.is_whole &= self.used.len() == count;
    }

    /// Makes the statement look for newer function bodies after a wait. The change that it waited
    /// for may have replaced them too.
    pub(super) fn recheck_functions(&mut self) {
        for used in self.used.values_mut() {
            if used.table.is_routine_group() && !used.is_stale() {
                used.freshness = Freshness::Waited;
            }
        }
    }

    /// Forgets all that was read at an earlier timestamp, and that no lease protects.
    pub(super) fn forget_unleased(&mut self) {
        self.is_whole = false;
        self.schemas = None;
        self.databases = None;
        self.used.retain(|_, used| {
            used.freshness = Freshness::Stale;
            used.lease.is_some()
        });
    }

    pub(super) fn forget(&mut self, id: TableId) {
        self.used.remove(&id);
    }

    /// Forgets an object that no longer exists for the transaction (BROWSE-2).
    pub(super) fn forget_dropped(&mut self, id: TableId) {
        self.forget(id);
        self.snapshot.iter_mut().for_each(|snapshot| snapshot.remove(id));
    }

    /// Returns a copy for the functions that a statement calls (`fork`).
    pub(super) fn fork(&self) -> Overlay {
        Overlay {
            used: self.used.clone(),
            changing: self.changing.clone(),
            dropped: self.dropped.clone(),
            snapshot: self.snapshot.clone(),
            has_listed: self.has_listed.load(Ordering::Relaxed).into(),
            schemas: self.schemas.clone(),
            temporary: self.temporary.clone(),
            databases: None,
            ..*self
        }
    }

    /// Takes the descriptors that a fork protects better.
    pub(super) fn join(&mut self, fork: &mut Overlay) {
        let protection = |used: &Used| {
            (used.leases().count(), used.lock_lease.is_some(), !used.is_browsed(), used.is_in_use)
        };
        for (id, used) in std::mem::take(&mut fork.used) {
            if self.used.get(&id).is_none_or(|own| protection(own) < protection(&used)) {
                self.used.insert(id, used);
            }
        }
    }
}
