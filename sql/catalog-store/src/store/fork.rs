//! The catalog state of the functions that a statement calls.
//!
//! A running statement borrows its catalog, so its functions work on a copy. The copy is merged
//! back when the statement ends, whether or not it succeeded.

use std::mem::swap;

use super::TxnCatalog;
use crate::level::Level;

impl TxnCatalog {
    /// Copies the state for nested statements.
    pub fn fork(&self) -> TxnCatalog {
        TxnCatalog {
            overlay: self.overlay.fork(),
            leases: self.leases.clone(),
            statistics: self.statistics.clone(),
            staged: self.staged.clone(),
            database: self.database,
            presence: self.presence.clone(),
            entered: self.entered.clone(),
            mark: self.mark,
            role_changes: self.role_changes.clone(),
            commit_locks: Vec::new(),
            cut_off: self.cut_off.clone(),
            created: self.created.clone(),
            locked: self.locked.clone(),
            budget: self.budget.clone(),
            reserved: None,
            statement: self.statement,
            change_level: Level::Structure,
            holder: self.holder.clone(),
            unleased_writes: self.unleased_writes.clone(),
            searches: self.searches.clone(),
            copied_types: self.copied_types.clone(),
            unnumbered: self.unnumbered.clone(),
            has_nested_change: false,
            has_written_names: self.has_written_names,
            journal: self.journal.clone(),
            changed_schemas: self.changed_schemas,
            committing: false,
            lock_timeout: self.lock_timeout,
            pending_drops: Vec::new(),
            creator: self.creator.clone(),
        }
    }

    /// Merges a fork back, so that the commit depends on its descriptors too
    /// (SCHEMA-STORE-1).
    pub fn join(&mut self, other: &mut TxnCatalog) {
        if other.has_nested_change {
            return self.replace_with(other);
        }
        swap(&mut self.statistics, &mut other.statistics);
        self.mark = self.mark.max(other.mark);
        self.role_changes.named.append(&mut other.role_changes.named);
        self.overlay.join(&mut other.overlay);
        for (id, table) in std::mem::take(&mut other.unleased_writes) {
            self.unleased_writes.entry(id).or_insert(table);
        }
    }

    /// Sets whether the running statement of a function is DDL, and returns the previous value.
    /// LOCK TABLE must call this too.
    pub fn set_nested_change(&mut self, changes_schema: bool) -> bool {
        self.begin_statement();
        self.has_nested_change = true;
        self.change_level = Level::Structure;
        std::mem::replace(&mut self.statement.changes_schema, changes_schema)
    }

    /// True if a function has run DDL or LOCK TABLE with this state.
    pub fn has_nested_change(&self) -> bool {
        self.has_nested_change
    }

    /// Continues with the state of a fork that has changed the schema.
    fn replace_with(&mut self, fork: &mut TxnCatalog) {
        fork.pending_drops.append(&mut self.pending_drops);
        swap(&mut fork.creator, &mut self.creator);
        fork.statement = self.statement;
        fork.change_level = self.change_level;
        fork.lock_timeout = self.lock_timeout;
        fork.reserved = fork.reserved.take().or(self.reserved.take());
        swap(self, fork);
    }
}
