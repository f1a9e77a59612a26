//! The definitions that a statement sees, for code that cannot wait for a read.
//!
//! The binder reads the node's snapshot, below the transaction's [`Overlay`]. That snapshot may be
//! outdated, so a [`Binding`] records each lookup with its answer. Afterwards
//! [`TxnCatalog::confirm`] acquires the objects and compares them.
//!
//! - DEFINITIONS-1. The result of a binding, be it a plan or an error, counts only if each lookup
//!   has been confirmed. The node's snapshot therefore affects only the number of attempts.
//! - DEFINITIONS-2. Lookups are confirmed in their order, up to the first descriptor that differs.
//!   A statement thus never waits for an object that only an outdated definition names.
//! - DEFINITIONS-3. A confirmation leaves its answer with the transaction or the binding. The next
//!   attempt gets that answer, so the attempts end even if the node has no snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use sql_catalog::descriptor::{Descriptor, TableId};
use sql_catalog::system::is_temporary_schema;
use sql_values::error::SqlResult;
use sql_values::interrupt::Interrupt;
use txn::db::TxnHandle;

use super::glance::relatives_of;
use super::{Overlay, QualifiedName, TxnCatalog};
use crate::comments::{Comment, Place};
use crate::snapshot::{Key, Snapshot};

/// About this many searches of the transaction's descriptors cost as much as indexing them.
const MAX_SEARCHES: usize = 32;

/// A question that the binder has asked.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lookup {
    Name(QualifiedName),
    Id(TableId),
    /// A search of all objects, which only a browse can answer.
    Search,
}

/// The lookups of one attempt, each once, with their answers.
#[derive(Default)]
struct Attempt {
    answers: Vec<(Lookup, Option<Descriptor>)>,
    asked: BTreeSet<Lookup>,
}

/// The catalog's state for the attempts to bind one statement or expression.
pub struct Binding {
    /// The node's snapshot.
    snapshot: Snapshot,
    attempt: Mutex<Attempt>,
    /// The lookups that have been confirmed, and whether each found an object.
    confirmed: BTreeMap<Lookup, bool>,
    is_outdated: bool,
    /// See [`Binding::for_check`].
    acquires_all: bool,
}

/// The outcome of [`TxnCatalog::confirm`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confirmation {
    /// All answers were right.
    Confirmed,
    /// One was not, and the next attempt knows more.
    Corrected,
    /// One was not, although all had been confirmed before. Concurrent renames can cause this.
    Unsettled,
}

impl Binding {
    /// Begins with the node's latest snapshot.
    pub fn new(catalog: &TxnCatalog) -> Self {
        Binding {
            snapshot: catalog.node_view(),
            attempt: Mutex::default(),
            confirmed: BTreeMap::new(),
            is_outdated: false,
            acquires_all: false,
        }
    }

    /// Like [`Binding::new`], for a check of a schema change. A confirmation then acquires even the
    /// objects that the transaction knows: an earlier query has not kept their rules from changing.
    pub fn for_check(catalog: &TxnCatalog) -> Self {
        Binding { acquires_all: true, ..Binding::new(catalog) }
    }

    /// Continues with only the transaction's descriptors. A confirmation ends at the first outdated
    /// answer (DEFINITIONS-2), but acquires all unknown objects at once.
    pub fn forget_snapshot(&mut self) {
        self.snapshot = Snapshot::default();
    }

    /// Continues with the node's latest snapshot, and returns whether it has other descriptors.
    pub fn update(&mut self, catalog: &TxnCatalog) -> bool {
        let earlier = std::mem::replace(&mut self.snapshot, catalog.node_view());
        !earlier.is_same(&self.snapshot)
    }

    /// Returns whether the node's snapshot has been wrong about an object that other sessions use too.
    pub fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    /// Forgets the lookups of the last attempt.
    pub fn begin_attempt(&mut self) {
        self.attempt = Mutex::default();
    }

    fn attempt(&self) -> MutexGuard<'_, Attempt> {
        self.attempt.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record(&self, lookup: Lookup, answer: Option<&Descriptor>) {
        let mut attempt = self.attempt();
        if attempt.asked.insert(lookup.clone()) {
            attempt.answers.push((lookup, answer.cloned()));
        }
    }

    fn is_absent(&self, lookup: &Lookup) -> bool {
        self.confirmed.get(lookup) == Some(&false)
    }

    /// Returns the names under which the attempt has found nothing.
    pub fn absent_names(&self) -> Vec<QualifiedName> {
        let attempt = self.attempt();
        let names = attempt.answers.iter().filter_map(|answer| match answer {
            (Lookup::Name(name), None) => Some(name.clone()),
            _ => None,
        });
        names.collect()
    }

    /// Returns the objects that the attempt has found.
    pub fn found(&self) -> Vec<Descriptor> {
        self.attempt().answers.iter().filter_map(|(_, answer)| answer.clone()).collect()
    }

    /// Returns whether the attempt has missed an object that a newer snapshot may have.
    pub fn may_lack_objects(&self) -> bool {
        let is_open = |(lookup, answer): &(Lookup, Option<Descriptor>)| {
            answer.is_none() && *lookup != Lookup::Search && !self.is_absent(lookup)
        };
        self.attempt().answers.iter().any(is_open)
    }

    /// Returns the IDs and the names that the attempt has used and `catalog` has yet to read.
    pub fn unconfirmed(&self, catalog: &Overlay) -> (Vec<TableId>, Vec<QualifiedName>) {
        let mut ids = BTreeSet::new();
        let mut names = Vec::new();
        for (lookup, answer) in &self.attempt().answers {
            let found = answer.as_ref().map(|object| object.id);
            if self.is_absent(lookup) || found.is_some_and(|id| catalog.known_by_id(id).is_some()) {
                continue;
            }
            ids.extend(found);
            match lookup {
                Lookup::Name(name) => names.push(name.clone()),
                Lookup::Id(id) => _ = ids.insert(*id),
                Lookup::Search => {}
            }
        }
        (ids.into_iter().collect(), names)
    }
}

/// Returns whether binding gives the same result with both. A statement may see newer privileges on
/// an older version (ACQUIRE-3).
fn are_alike(one: Option<&Descriptor>, other: Option<&Descriptor>) -> bool {
    match (one, other) {
        (Some(one), Some(other)) => {
            (one.id, one.version, one.format) == (other.id, other.version, other.format)
                && one.rights == other.rights
        }
        (one, other) => one.is_none() && other.is_none(),
    }
}

/// Answers a statement's questions about the catalog.
pub struct Definitions<'a> {
    catalog: &'a Overlay,
    /// `None` while a plan runs, which sees only what the transaction knows.
    binding: Option<&'a Binding>,
    /// The searches that have looked at each of the transaction's own descriptors.
    searches: AtomicUsize,
    /// An index of those descriptors, made after [`MAX_SEARCHES`].
    used: OnceLock<Snapshot>,
}

impl<'a> Definitions<'a> {
    /// Returns the definitions that `catalog` knows. With a `binding`, they include the node's.
    pub fn new(catalog: &'a Overlay, binding: Option<&'a Binding>) -> Self {
        Definitions { catalog, binding, searches: AtomicUsize::new(0), used: OnceLock::new() }
    }

    /// Returns the binding that records the lookups.
    pub fn binding(&self) -> Option<&'a Binding> {
        self.binding
    }

    /// Returns the descriptor with this ID.
    pub fn by_id(&self, id: TableId) -> Option<Descriptor> {
        let known = self.catalog.known_by_id(id);
        self.answer(known, || Lookup::Id(id), |snapshot| snapshot.get(id))
    }

    /// Returns the descriptor with this name.
    pub fn by_name(&self, schema: &str, name: &str) -> Option<Descriptor> {
        let key = Key::Name(schema, name);
        let lookup = || Lookup::Name((schema.to_owned(), name.to_owned()));
        self.answer(self.known(key).pop(), lookup, |snapshot| snapshot.find(key).pop())
    }

    /// Answers with the transaction's descriptor, or else with the one in the node's snapshot.
    fn answer(
        &self,
        known: Option<&'a Descriptor>,
        lookup: impl FnOnce() -> Lookup,
        in_snapshot: impl FnOnce(&'a Snapshot) -> Option<&'a Descriptor>,
    ) -> Option<Descriptor> {
        let mut found = known;
        if let Some(binding) = self.binding {
            let lookup = lookup();
            let catalog = self.catalog;
            if found.is_none() && !binding.is_absent(&lookup) {
                // The transaction may have renamed or dropped the object, or seen that happen.
                let is_superseded = |id: TableId| {
                    catalog.known_by_id(id).is_some()
                        || catalog.is_changed(id)
                        || catalog.was_dropped(id)
                };
                found = in_snapshot(&binding.snapshot).filter(|it| !is_superseded(it.id));
            }
            binding.record(lookup, found);
        }
        // The plan that is being bound may contain any of its types.
        found.inspect(|object| object.types.hold()).cloned()
    }

    /// Returns the descriptors with a key among those that the transaction knows, in the order of
    /// their IDs. [`Definitions::require_all`] makes the result complete.
    pub fn known(&self, key: Key<'_>) -> Vec<&'a Descriptor> {
        let catalog = self.catalog;
        let used = || catalog.used.values().map(|used| &used.table);
        let mut found: Vec<&'a Descriptor> =
            if self.searches.fetch_add(1, Ordering::Relaxed) < MAX_SEARCHES {
                used().filter(|object| key.matches(object)).collect()
            } else {
                let index = self.used.get_or_init(|| used().cloned().collect());
                index.find(key).iter().filter_map(|object| catalog.known_by_id(object.id)).collect()
            };
        if let Some(snapshot) = catalog.browsed() {
            let browsed = snapshot.find(key).into_iter();
            let browsed = browsed.filter(|object| !catalog.used.contains_key(&object.id));
            found.extend(browsed.inspect(|object| object.types.hold()));
            found.sort_by_key(|object| object.id);
        }
        found
    }

    /// Declares that an answer depends on all objects or comments. A plan that runs has browsed
    /// them beforehand ([`sql_catalog::CatalogPreload`]).
    pub fn require_all(&self) {
        if let Some(binding) = self.binding
            && (!self.catalog.is_whole || self.catalog.has_stale_comments)
        {
            binding.record(Lookup::Search, None);
        }
    }

    /// Returns all objects of a schema, in the order of their names.
    pub fn in_schema(&self, schema: &str) -> Vec<&'a Descriptor> {
        self.require_all();
        self.catalog.has_listed.store(true, Ordering::Relaxed);
        let mut all = self.known(Key::Schema(schema));
        // A leased table may have taken the name of one in the snapshot. It has the higher ID.
        all.reverse();
        all.sort_by_key(|object| &object.name);
        all.dedup_by_key(|object| &object.name);
        all
    }

    /// Returns the comment on an object or column.
    pub fn comment(&self, place: Place) -> Option<&'a Comment> {
        self.require_all();
        self.catalog.comment(place)
    }

    /// Returns the comments on one OID, or all.
    pub fn comments(&self, only: Option<u32>) -> BTreeMap<Place, &'a Comment> {
        self.require_all();
        self.catalog.browsed().map(|snapshot| snapshot.comments(only)).unwrap_or_default()
    }
}

impl TxnCatalog {
    /// Returns whether an answer is one that the transaction needs no further step to use.
    fn is_settled(&self, binding: &Binding, lookup: &Lookup, answer: Option<&Descriptor>) -> bool {
        if binding.acquires_all && !binding.confirmed.contains_key(lookup) {
            return false;
        }
        match answer {
            Some(object) => {
                are_alike(answer, self.known_by_id(object.id))
                    && (!self.must_acquire(object.id) || binding.is_absent(lookup))
            }
            None => binding.is_absent(lookup),
        }
    }

    /// Acquires the objects that the last attempt has looked up, and compares them with the answers
    /// that it got (DEFINITIONS-1).
    #[txn::boxed]
    pub async fn confirm(
        &mut self,
        txn: &mut TxnHandle,
        binding: &mut Binding,
        interrupt: &Interrupt,
    ) -> SqlResult<Confirmation> {
        let answers = binding.attempt().answers.clone();
        let mut is_right = true;
        let mut has_learned = false;
        let mut relatives: Option<BTreeSet<TableId>> = None;
        for (lookup, answer) in &answers {
            let answer = answer.as_ref();
            if self.is_settled(binding, lookup, answer) {
                continue;
            }
            interrupt.spend(1)?;
            // The name may lead to another object by now, and this one would stay known.
            let known = answer.filter(|it| !it.is_relation() && self.known_by_id(it.id).is_some());
            let mut is_glance = false;
            let found = match (known, lookup) {
                (Some(object), _) => self.descriptor_by_id(txn, object.id).await?,
                (None, Lookup::Name((schema, name))) => self.descriptor(txn, schema, name).await?,
                (None, Lookup::Id(id)) => {
                    is_glance = !binding.acquires_all
                        && relatives.get_or_insert_with(|| self.relatives()).contains(id);
                    match is_glance {
                        // Only the finished plan shows whether it accesses the table.
                        true => self.glance(txn, *id).await?,
                        false => self.descriptor_by_id(txn, *id).await?,
                    }
                }
                (None, Lookup::Search) => {
                    // The search may be only the fallback for an object that has just been found.
                    if std::mem::replace(&mut is_right, false) {
                        self.browse(txn).await?;
                        has_learned |= binding.confirmed.insert(Lookup::Search, true).is_none();
                    }
                    continue;
                }
            };
            if let (Some(relatives), Some(found)) = (&mut relatives, &found) {
                relatives.extend(relatives_of(found));
            }
            let asked = known.map_or_else(|| lookup.clone(), |object| Lookup::Id(object.id));
            has_learned |= binding.confirmed.insert(asked, found.is_some()).is_none();
            if !are_alike(answer, found.as_ref()) {
                is_right = false;
                let is_shared =
                    |it: &Descriptor| !is_temporary_schema(&it.schema) && !self.is_changed(it.id);
                binding.is_outdated |= found.as_ref().or(answer).is_some_and(is_shared);
                // DEFINITIONS-2. The other partitions are needed all the same.
                if answer.is_some() && !is_glance {
                    break;
                }
            }
        }
        // A wait for one object may have outdated another.
        let is_settled = |(lookup, answer): &(Lookup, Option<Descriptor>)| {
            self.is_settled(binding, lookup, answer.as_ref())
        };
        Ok(if is_right && answers.iter().all(is_settled) {
            Confirmation::Confirmed
        } else if has_learned {
            Confirmation::Corrected
        } else {
            Confirmation::Unsettled
        })
    }
}
