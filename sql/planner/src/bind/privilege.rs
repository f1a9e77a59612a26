//! Collects a statement's required privileges ([`RequiredPrivilege`]) during binding.

use std::collections::BTreeSet;
use std::sync::Arc;

use sql_catalog::descriptor::rights::Privileges;
use sql_catalog::descriptor::{ColumnId, Header, IndexId, TableDescriptor, TableId};
use sql_plan::{Node, RequiredPrivilege, node};

use super::level::{Clause, Levels};
use super::target::Target;
use super::{Access, Binder, Origin};

/// The table column that a value comes from.
type Source = Option<(TableId, ColumnId)>;

impl Binder<'_> {
    fn need(&mut self, need: RequiredPrivilege) -> &mut RequiredPrivilege {
        let at = match self.access.required_privileges.iter().position(|known| known.is_like(&need))
        {
            Some(at) => at,
            None => {
                self.access.required_privileges.push(need);
                self.access.required_privileges.len() - 1
            }
        };
        let is_named = self.origin.is_in_own_text();
        self.access.required_privileges[at].is_named |= is_named;
        &mut self.access.required_privileges[at]
    }

    /// Locking rows through a view requires its owner to have UPDATE on the tables behind it.
    pub(crate) fn require_locks_behind(&mut self, rows: &Node) {
        let catalog = self.resolver.catalog;
        let is_within = |table: &TableDescriptor, id: TableId| {
            let parent =
                |id: &TableId| catalog.table_by_id(*id).ok()??.family.parents.first().copied();
            std::iter::successors(Some(table.id), parent).any(|above| above == id)
        };
        // A view's entry precedes those of the relations that it reads.
        let mut locked_views = BTreeSet::new();
        for need in self.access.required_privileges.iter_mut().rev().filter(|need| !need.is_named) {
            let id = need.table;
            let is_locked = |node: &Node| match node {
                Node::Scan(node::Scan { table, lock: Some(_), .. }) => is_within(table, id),
                _ => false,
            };
            if locked_views.contains(&id) || rows.contains(&is_locked) {
                need.add(Privileges::UPDATE, []);
                locked_views.extend(need.view);
            }
        }
    }

    /// Records a reference to a relation or type.
    pub(crate) fn require_named(&mut self, object: &Header) {
        let need = RequiredPrivilege::new(object.id, None, self.origin.named_by());
        self.need(need);
    }

    /// Requires a privilege to read or lock a relation.
    pub(crate) fn require_on(&mut self, table: &TableDescriptor, wanted: Privileges) {
        let need = RequiredPrivilege::new(table.id, None, self.origin.named_by());
        self.need(need).add(wanted, []);
    }

    /// Requires EXECUTE of the current role, even if the call is in a view.
    pub(crate) fn require_call(&mut self, group: u32, routine: u32) {
        let need = RequiredPrivilege::new(TableId(group), Some(routine), None);
        self.need(need).add(Privileges::EXECUTE, []);
    }

    /// Requires SELECT on a column, unless a stored expression reads it.
    pub(crate) fn require_column(&mut self, source: Source) {
        self.origin.record_column(source);
        self.require_select(source);
    }

    /// Like [`Self::require_column`], but a definition does not come to depend on the column.
    pub(crate) fn require_select(&mut self, source: Source) {
        let Some((table, column)) = source else { return };
        if self.levels.is_in_stored_clause() {
            return;
        }
        let view = self.origin.named_by();
        let is_it = |need: &&mut RequiredPrivilege| {
            need.is_like(&RequiredPrivilege::new(table, None, view))
        };
        if let Some(need) = self.access.required_privileges.iter_mut().find(is_it) {
            need.add(Privileges::SELECT, [column]);
        }
    }

    /// Requires a write privilege on columns, given by position in the base table.
    pub(crate) fn require_written(
        &mut self,
        target: &Target,
        wanted: Privileges,
        places: &[usize],
    ) {
        let (named, columns) = target.named_columns(places);
        let need = RequiredPrivilege::new(named, None, None);
        self.need(need).add(wanted, columns);
        // View owners need the same privilege on the underlying relations.
        for (behind, view) in target.through() {
            let columns = match wanted {
                Privileges::DELETE => Vec::new(),
                _ => target.columns_behind(behind.id, places),
            };
            let mut need = RequiredPrivilege::new(behind.id, None, *view);
            need.add(wanted, columns);
            sql_plan::merge_privileges(&mut self.access.required_privileges, vec![need]);
        }
    }

    /// Requires SELECT on the columns of the ON CONFLICT arbiter.
    pub(crate) fn require_arbiter(&mut self, table: &TableDescriptor, index: Option<IndexId>) {
        let index = index.and_then(|id| table.index(id));
        let key = index.map(|index| index.declared().to_vec()).unwrap_or_default();
        let is_visible =
            |id: &ColumnId| table.position(*id).is_some_and(|at| !table.columns[at].hidden);
        for (id, _) in key.into_iter().filter(|(id, _)| is_visible(id)) {
            self.require_column(Some((table.id, id)));
        }
    }
}

impl Origin {
    /// Returns the view whose owner accesses the relations that are being bound.
    pub(super) fn named_by(&self) -> Option<TableId> {
        let is_owners = |view: &&Arc<TableDescriptor>| {
            !view.view().is_some_and(|definition| definition.is_invokers())
        };
        self.view.as_ref().filter(is_owners).map(|view| view.id)
    }

    /// False while a view, a default or another stored definition is being bound.
    pub(crate) fn is_in_own_text(&self) -> bool {
        self.view.is_none() && Arc::ptr_eq(&self.source_map, &self.statement_source_map)
    }
}

impl Access {
    /// Requires EXECUTE on a support function of the owner of `aggregate`.
    pub(crate) fn require_support(&mut self, aggregate: (TableId, u32), group: u32, routine: u32) {
        let mut need = RequiredPrivilege::new(TableId(group), Some(routine), None);
        need.aggregate = Some(aggregate);
        need.add(Privileges::EXECUTE, []);
        sql_plan::merge_privileges(&mut self.required_privileges, vec![need]);
    }
}

impl Levels {
    /// True while an expression that is stored in a descriptor is being bound.
    pub(crate) fn is_in_stored_clause(&self) -> bool {
        let is_stored = |clause: Clause| {
            matches!(
                clause,
                Clause::Check
                    | Clause::Default
                    | Clause::Generated
                    | Clause::Index
                    | Clause::PartitionKey
                    | Clause::Trigger
            )
        };
        self.last().is_some_and(|level| is_stored(level.clause))
    }
}
