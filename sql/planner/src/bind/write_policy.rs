//! Applies row security policies to the target of INSERT, UPDATE, DELETE and MERGE.
//!
//! A write that reads its target's columns is also subject to the SELECT policies, for both the
//! old and the new rows.

use sql_catalog::descriptor::policy::PolicyClause::{self, Check, Using};
use sql_catalog::descriptor::policy::PolicyCommand::{self, Delete, Insert, Select, Update};
use sql_catalog::descriptor::trigger::Event;
use sql_plan::{Expr, Node, OnConflict, PolicyCheck, PolicyStage, node};
use sql_values::error::SqlResult;

use super::Binder;
use super::policy::ProtectedTable;
use super::target::Target;

impl Binder<'_> {
    /// Returns the target's base table if policies restrict the write.
    pub(super) fn protected_target(&mut self, target: &Target) -> Option<ProtectedTable> {
        let view = target.through().first().and_then(|(_, view)| *view);
        ProtectedTable::of(self, target, view, target.family().is_some())
    }

    /// Binds the checks for which `wanted` has a true flag.
    fn bind_policy_checks(
        &mut self,
        table: &ProtectedTable,
        wanted: &[(bool, PolicyStage, PolicyCommand, PolicyClause)],
    ) -> SqlResult<Vec<PolicyCheck>> {
        let mut checks = Vec::new();
        for &(_, stage, command, clause) in wanted.iter().filter(|(is_wanted, ..)| *is_wanted) {
            for (policy, condition) in table.conditions(self, command, clause)? {
                let check = PolicyCheck { stage, policy, view: None, condition };
                if !checks.contains(&check) {
                    checks.push(check);
                }
            }
        }
        Ok(checks)
    }

    /// Returns the checks of an INSERT.
    pub(super) fn insert_checks(
        &mut self,
        target: &Target,
        conflict: Option<&OnConflict>,
        returning: Option<&[Expr]>,
    ) -> SqlResult<Vec<PolicyCheck>> {
        let updates = conflict.is_some_and(|conflict| conflict.update.is_some());
        let of_views = if updates { target.conflict_checks() } else { Vec::new() };
        let Some(table) = self.protected_target(target) else { return Ok(of_views) };
        let reads = conflict.is_some_and(|conflict| conflict.index.is_some())
            || returning.into_iter().flatten().any(|expr| !expr.slots().is_empty());
        let wanted = [
            (true, PolicyStage::Inserted, Insert, Check),
            (reads, PolicyStage::Inserted, Select, Using),
            // Even the outcome of the clause's WHERE would reveal a hidden row's values.
            (updates, PolicyStage::ConflictFound, Select, Using),
            (updates, PolicyStage::ConflictUpdate, Update, Using),
            (updates, PolicyStage::Updated, Update, Check),
            (updates, PolicyStage::Updated, Select, Using),
        ];
        Ok([self.bind_policy_checks(&table, &wanted)?, of_views].concat())
    }

    /// Filters the target's rows within the `input` of an UPDATE or DELETE, and returns the checks
    /// of the new rows. `exprs` are the statement's own expressions over the input.
    pub(super) fn protect_modified(
        &mut self,
        target: &Target,
        command: PolicyCommand,
        input: &mut Node,
        exprs: &mut dyn Iterator<Item = &Expr>,
    ) -> SqlResult<Vec<PolicyCheck>> {
        let Some(table) = self.protected_target(target) else { return Ok(Vec::new()) };
        let input_width = input.types().len();
        let (rows, is_lateral) = table_rows(input);
        let width = rows.types().len();
        // The slots after the input's hold OLD and NEW.
        let reads = is_lateral
            || exprs.flat_map(Expr::slots).any(|slot| slot < width || slot >= input_width);
        table.filter(self, rows, &[command, Select][..=usize::from(reads)])?;
        let wanted = [
            (command == Update, PolicyStage::Updated, Update, Check),
            (command == Update && reads, PolicyStage::Updated, Select, Using),
        ];
        self.bind_policy_checks(&table, &wanted)
    }

    /// Returns the checks of a MERGE with these actions. The caller applies the SELECT policies.
    pub(super) fn merge_checks(
        &mut self,
        table: &ProtectedTable,
        events: &[Event],
        has_returning: bool,
    ) -> SqlResult<Vec<PolicyCheck>> {
        let inserts = events.contains(&Event::Insert);
        let updates = events.contains(&Event::Update);
        let wanted = [
            (inserts, PolicyStage::Inserted, Insert, Check),
            (inserts && has_returning, PolicyStage::Inserted, Select, Using),
            (events.contains(&Event::Delete), PolicyStage::MergeDelete, Delete, Using),
            (updates, PolicyStage::MergeUpdate, Update, Using),
            (updates, PolicyStage::Updated, Update, Check),
            (updates, PolicyStage::Updated, Select, Using),
        ];
        self.bind_policy_checks(table, &wanted)
    }
}

/// Finds the target table's rows below the joins and the conditions of views. Also returns whether
/// a lateral item reads them.
pub(super) fn table_rows(input: &mut Node) -> (&mut Node, bool) {
    let mut rows = input;
    let mut is_lateral = false;
    loop {
        is_lateral |= matches!(rows, Node::Apply(apply) if apply.inner.is_correlated());
        rows = match rows {
            Node::Join(node::Join { left: input, .. })
            | Node::Apply(node::Apply { input, .. })
            | Node::Filter(node::Filter { input, .. })
            | Node::Limit(node::Limit { input, .. }) => &mut **input,
            other => return (other, is_lateral),
        };
    }
}
