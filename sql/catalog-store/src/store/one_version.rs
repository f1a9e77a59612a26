//! Keeps a statement from combining descriptors from before and after one change.
//!
//! A change at level `Privileges` waits for no statement, and a statement acquires its descriptors
//! one by one. Most such changes leave each descriptor valid beside any version of the others. Two
//! kinds do not, and a statement that meets both sides of them fails with 40001:
//!
//! - ONE-VERSION-1. Definitions store labels and composite constants as text, which a view or a
//!   function reads with another descriptor's copy of the type. Before a statement binds anything,
//!   no descriptor that it has acquired may have been respelled since, unless all of them have.
//! - ONE-VERSION-2. A function that is renamed among overloads moves to another descriptor, and one
//!   that is dropped leaves none. A definition from the other side of that change does not bind.

use sql_catalog::descriptor::definition::{ObjectRef, references};
use sql_catalog::descriptor::extension::types_in;
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_values::error::SqlResult;
use sql_values::types::UserType;
use txn::Mutant;
use txn::db::TxnHandle;

use super::{Freshness, Overlay, TxnCatalog, Used, concurrent_change, copies_in};
use crate::level::{agree_outside_strings, is_user_defined};

/// A descriptor that the statement has acquired, and that has a copy of a type or a constant.
struct Acquired {
    table: Descriptor,
    /// It is leased, and so follows the committed version rather than the snapshot.
    is_leased: bool,
    /// Its version may be newer than the snapshot's.
    is_ahead: bool,
}

fn has_copies(table: &Descriptor) -> bool {
    types_in(table).any(is_user_defined)
}

fn has_constants(table: &Descriptor) -> bool {
    table.definitions().iter().any(|(_, text)| text.contains('\''))
}

fn differ_in_strings(old: &str, new: &str) -> bool {
    old != new && agree_outside_strings(old, new)
}

/// Returns whether two versions of a type read or write some constant differently.
fn spell_differently(old: UserType, new: UserType) -> bool {
    match (old, new) {
        _ if !old.ty().is_other_version_of(new.ty()) => false,
        (UserType::Enum(old), UserType::Enum(new)) => {
            let old = old.get();
            let new = new.get();
            !old.labels.iter().all(|label| new.labels.contains(label))
        }
        (UserType::Composite(old), UserType::Composite(new)) => {
            let old = old.get();
            let new = new.get();
            old.fields.iter().map(|it| &it.name).ne(new.fields.iter().map(|it| &it.name))
        }
        (UserType::Domain(old), UserType::Domain(new)) => {
            let old = old.get();
            let new = new.get();
            let defaults = old.default.as_deref().zip(new.default.as_deref());
            defaults.is_some_and(|(old, new)| differ_in_strings(old, new))
                || old.checks.iter().any(|old| {
                    let same = new.checks.iter().find(|new| new.oid == old.oid);
                    same.is_some_and(|new| differ_in_strings(&old.expr, &new.expr))
                })
        }
        _ => false,
    }
}

fn is_respelled(old: &Descriptor, new: &Descriptor) -> bool {
    if old.version >= new.version {
        return false;
    }
    let texts = new.definitions();
    let has_other_text = old.definitions().into_iter().any(|(site, before)| {
        texts.iter().any(|(at, after)| *at == site && differ_in_strings(before, after))
    });
    has_other_text || copies_in(old).any(|old| copies_in(new).any(|it| spell_differently(old, it)))
}

/// Returns the objects that binding with a descriptor looks up by ID.
fn referenced_by(user: &Descriptor) -> Vec<ObjectRef> {
    let mut all: Vec<ObjectRef> = Vec::new();
    for (_, text) in user.definitions() {
        all.extend(references(text));
    }
    for copy in copies_in(user) {
        let UserType::Domain(domain) = copy else { continue };
        let domain = domain.get();
        all.extend(domain.checks.iter().flat_map(|check| references(&check.expr)));
        all.extend(domain.default.iter().flat_map(|text| references(text)));
    }
    let steps = user.routines().iter().flat_map(|routine| routine.support_functions());
    for function in steps.chain(user.own_function()) {
        all.push(ObjectRef { descriptor: TableId(function.group), routine: Some(function.oid) });
    }
    all
}

impl Overlay {
    /// Returns whether a concurrent move or drop may explain why a statement does not bind
    /// (ONE-VERSION-2).
    pub fn has_broken_reference(&self) -> bool {
        let is_broken = |object: ObjectRef| {
            let group = self.known_by_id(object.descriptor);
            let has_left =
                group.zip(object.routine).is_some_and(|(it, oid)| it.routine(oid).is_none());
            (has_left || self.was_dropped(object.descriptor)) && !self.is_changed(object.descriptor)
        };
        let mut users = self.used.values().filter(|used| !used.is_stale());
        users.any(|used| referenced_by(&used.table).into_iter().any(is_broken))
    }
}

impl TxnCatalog {
    /// Lists the descriptors that ONE-VERSION-1 concerns, if the statement could combine them
    /// wrongly.
    fn acquired_with_spelling(&self) -> Vec<Acquired> {
        let is_acquired = |used: &&Used| {
            used.freshness != Freshness::Stale
                && !used.is_browsed()
                && !self.is_exclusive(used.table.id)
        };
        let acquired = || self.overlay.used.values().filter(is_acquired);
        if !acquired().any(|used| has_copies(&used.table)) {
            return Vec::new();
        }
        let all = acquired().filter(|used| has_copies(&used.table) || has_constants(&used.table));
        all.map(|used| Acquired {
            table: used.table.clone(),
            is_leased: used.lease.is_some(),
            is_ahead: used.lease.is_some() && used.snapshot_version != Some(used.table.version),
        })
        .collect()
    }

    /// Fails with 40001 if the statement has descriptors from both sides of a respelling
    /// (ONE-VERSION-1).
    #[txn::boxed]
    pub async fn check_one_version(&self, txn: &TxnHandle) -> SqlResult<()> {
        let acquired = self.acquired_with_spelling();
        // Descriptors without a lease all come from the snapshot.
        if acquired.len() < 2 || !acquired.iter().any(|it| it.is_leased) {
            return Ok(());
        }
        let mut has_old = false;
        let mut has_old_lease = false;
        let mut has_current = false;
        let mut has_ahead = false;
        for Acquired { table, is_leased, is_ahead } in acquired {
            let committed = self.committed_descriptor(txn, table.id).await?;
            if committed.is_some_and(|committed| is_respelled(&table, &committed)) {
                has_old = true;
                has_old_lease = has_old_lease || is_leased;
            } else {
                has_current = true;
                has_ahead = has_ahead || is_ahead;
            }
        }
        // An old snapshot agrees with every descriptor that has not changed since.
        let is_mixed = has_old_lease && has_current || has_old && has_ahead;
        if is_mixed && !self.leases.env().mutation(Mutant::SpellingUnchecked) {
            return Err(concurrent_change());
        }
        Ok(())
    }
}
