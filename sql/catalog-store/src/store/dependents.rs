//! Searching the catalog for the dependents of a type, function or collation.
//!
//! No links lead to these dependents, so a schema change looks at all descriptors. It browses them,
//! and its commit fails only if a descriptor that depends on a changed object has itself been
//! created or changed since. Unrelated changes conflict only while that commit is under way.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sql_catalog::descriptor::definition::{ObjectRef, providers, references};
use sql_catalog::descriptor::extension::{Provider, holds_member, installed_by, types_in};
use sql_catalog::descriptor::text_search::search_objects_in;
use sql_catalog::descriptor::{Descriptor, ROW_TYPE_BIT, TableId};
use sql_catalog::system::is_temporary_schema;
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult};
use sql_values::extension::Extension;
use sql_values::types::{SqlType, UserType};
use txn::db::{TxnHandle, Validate};

use super::{Overlay, TxnCatalog, concurrent_change};
use crate::level::Level;
use crate::snapshot::Records;

/// Whether `user` mentions `object` as a type, a collation, a function or an extension.
fn depends_on(user: &Descriptor, object: &Descriptor) -> bool {
    if user.cast().is_some_and(|cast| cast.converts(object))
        || user.own_function().is_some_and(|function| function.group == object.id.0)
        || user.search_object().is_some_and(|(_, own)| own.uses(object))
    {
        return true;
    }
    if object.cast().is_some() {
        // Only the binder can tell whether a definition applies a cast.
        return !user.definitions().is_empty();
    }
    if object.search_object().is_some() {
        let mut texts = user.definitions().into_iter();
        return texts.any(|(_, text)| search_objects_in(text).contains(&object.id.0));
    }
    let mut types = types_in(user);
    if let Some(extension) = installed_by(object) {
        let mut named = user.definitions().into_iter().flat_map(|(_, text)| providers(text));
        let signs: &[char] = match extension {
            Extension::IntArray => &['#', '+', '-', '|', '&'],
            _ => &['%', '<', '>', '#'],
        };
        return types.any(|ty| holds_member(ty, extension))
            || named.any(|provider| provider == Provider::Extension(extension))
            || installed_by(user).is_some_and(|it| it.required() == Some(extension))
            || user.relation().is_some_and(|it| it.triggers.iter().any(|it| it.is_of(extension)))
            // Only the binder can tell whether an operator belongs to the extension.
            || user.definitions().iter().any(|(_, text)| text.contains(signs));
    }
    let oid = object.user_type().map(UserType::oid);
    let oid = oid.or(object.collation().map(|collation| collation.def.oid));
    let steps = user.routines().iter().flat_map(|routine| routine.support_functions());
    let triggers = user.relation().into_iter().flat_map(|table| &table.triggers);
    let mut called = triggers.map(|trigger| trigger.function).chain(steps);
    let mut named = user.definitions().into_iter().flat_map(|(_, text)| references(text));
    user.id != object.id
        && (oid.is_some_and(|oid| types.any(|ty| ty.holds(oid)))
            || called.any(|function| function.group == object.id.0)
            || named.any(|reference| reference.descriptor == object.id))
}

/// Returns whether two versions of a descriptor name the same functions. A new function body, and a
/// function's move to another descriptor, have a narrower level than other new dependencies.
fn call_alike(one: &Descriptor, other: &Descriptor) -> bool {
    let named = |user: &Descriptor| -> Vec<ObjectRef> {
        let mut all: Vec<ObjectRef> = Vec::new();
        for (_, text) in user.definitions() {
            all.extend(references(text));
        }
        for trigger in user.relation().into_iter().flat_map(|table| &table.triggers) {
            all.push(ObjectRef::to(TableId(trigger.function.group)));
        }
        all
    };
    one.routines() == other.routines()
        && one.cast() == other.cast()
        && one.own_function() == other.own_function()
        && named(one) == named(other)
}

/// Returns the copies that a descriptor holds of types that have descriptors of their own.
pub fn copies_in(table: &Descriptor) -> impl Iterator<Item = UserType> + '_ {
    types_in(table).flat_map(SqlType::user_types).filter(|ty| match ty {
        UserType::Enum(_) | UserType::Domain(_) | UserType::Range(_) => true,
        // Row types and anonymous records have higher OIDs.
        UserType::Composite(_) => ty.oid() < ROW_TYPE_BIT,
        UserType::Multirange(_) => false,
    })
}

/// What a transaction needs to validate its searches.
#[derive(Clone, Default)]
pub(super) struct Searches {
    /// The descriptors as the first search saw them.
    seen: Option<Arc<BTreeMap<TableId, Descriptor>>>,
    /// The committed versions of the descriptors that the transaction changes, and whether each was
    /// taken over after the first search.
    changed: BTreeMap<TableId, (Descriptor, bool)>,
}

impl Searches {
    /// The transaction has shut the schema lock of a descriptor.
    pub(super) fn note_change(&mut self, table: &Descriptor) {
        self.changed.entry(table.id).or_insert_with(|| (table.clone(), self.seen.is_some()));
    }

    /// The transaction has rolled back its changes of a descriptor and released the schema lock.
    pub(super) fn forget_change(&mut self, id: TableId) {
        self.changed.remove(&id);
    }

    /// Returns the committed version of a descriptor that the transaction changes.
    pub(super) fn committed(&self, id: TableId) -> Option<&Descriptor> {
        self.changed.get(&id).map(|(table, _)| table)
    }

    /// Whether the transaction has searched for dependents, and `user` is one.
    pub(super) fn concerns(&self, user: &Descriptor) -> bool {
        self.seen.is_some() && self.changed.values().any(|(object, _)| depends_on(user, object))
    }

    /// Whether a committed descriptor invalidates the searches.
    fn conflict_with(&self, current: &Descriptor) -> bool {
        let seen = self.seen.as_ref().and_then(|seen| seen.get(&current.id));
        match seen {
            Some(seen) if seen.version == current.version => false,
            Some(seen) if Level::Writes.agrees(seen, current) && call_alike(seen, current) => false,
            seen => self.concerns(current) || seen.is_some_and(|seen| self.concerns(seen)),
        }
    }
}

impl Overlay {
    /// Refuses a permanent object that would dangle when the session's temporary schema is removed.
    pub(super) fn check_outlives_nothing(&self, user: &Descriptor) -> SqlResult<()> {
        if self.temporary.is_none() || is_temporary_schema(&user.schema) {
            return Ok(());
        }
        let mut temporary =
            self.known().filter(|known| is_temporary_schema(&known.schema) && !known.is_relation());
        match temporary.any(|object| depends_on(user, object)) {
            true => Err(SqlError::unsupported(
                "a permanent object that depends on a temporary function or type",
            )),
            false => Ok(()),
        }
    }
}

impl TxnCatalog {
    /// Loads all descriptors to search for a changed object's dependents.
    #[txn::boxed]
    pub async fn search_dependents(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        if self.searches.seen.is_none() && self.overlay.is_whole {
            // An earlier query may have browsed an older snapshot.
            self.overlay.is_whole = false;
        }
        self.browse(txn).await?;
        if self.searches.seen.is_none() {
            self.searches.seen =
                Some(Arc::new(self.known().map(|table| (table.id, table.clone())).collect()));
        }
        Ok(())
    }

    /// Records the types of which a descriptor's next version has a new copy.
    pub(super) fn note_copied_types(&mut self, old: Option<&Descriptor>, new: &Descriptor) {
        let had: Vec<UserType> = old.into_iter().flat_map(copies_in).collect();
        let is_new = |ty: &UserType| {
            had.iter().all(|old| old != ty || old.ty().is_other_version_of(ty.ty()))
        };
        let copied = copies_in(new).filter(is_new);
        self.copied_types.extend(copied.map(|ty| (new.id, ty.oid())));
    }

    /// Returns the descriptors that have received a copy of a type since the last call, each with
    /// the type's OID.
    pub fn take_copied_types(&mut self) -> BTreeSet<(TableId, u32)> {
        std::mem::take(&mut self.copied_types)
    }

    /// Before the commit: fails with 40001 if a search would now have another result.
    pub(super) async fn validate_searches(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        if self.searches.seen.is_none() {
            return Ok(());
        }
        txn.try_catch_up().await.or_sql()?;
        let all = self.peek_descriptors(txn).await?;
        let span = Records::of(self.database).descriptors;
        txn.with(Validate::AtCommit).track_read((span.start, span.end));
        let others = all.all().filter(|table| !self.overlay.changing.contains(&table.id));
        let taken_over = self.searches.changed.values().filter(|(_, is_later)| *is_later);
        let mut committed = others.chain(taken_over.map(|(table, _)| table));
        match committed.any(|table| self.searches.conflict_with(table)) {
            true => Err(concurrent_change()),
            false => Ok(()),
        }
    }
}
