//! Checks rows against row security policies: after BEFORE triggers, and before constraints.

use sql_catalog::descriptor::TableDescriptor;
use sql_plan::{Leaf, PolicyCheck, PolicyStage, WriteRules};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use crate::context::Run;

/// The policy checks of a statement's target at one stage.
#[derive(Clone, Copy)]
pub(super) struct Policies<'p> {
    table: &'p TableDescriptor,
    checks: &'p [PolicyCheck],
    pub(super) stage: PolicyStage,
    leaf: Option<&'p Leaf>,
}

impl<'p> Policies<'p> {
    pub(super) fn of(
        table: &'p TableDescriptor,
        rules: &'p WriteRules,
        stage: PolicyStage,
    ) -> Self {
        Policies { table, checks: &rules.policies, stage, leaf: None }
    }

    pub(super) fn at(self, stage: PolicyStage) -> Self {
        Policies { stage, ..self }
    }

    /// Checks rows that have a leaf's layout.
    pub(super) fn in_leaf(self, leaf: &'p Leaf) -> Self {
        Policies { leaf: Some(leaf), ..self }
    }

    /// Fails with 42501, or 55000 for a view, unless the row satisfies all conditions.
    pub(super) async fn check(self, row: &[Datum], run: &mut Run<'_>) -> SqlResult<()> {
        if self.checks.is_empty() {
            return Ok(());
        }
        let converted = self.leaf.map(|leaf| super::shown(leaf, row, run)).transpose()?;
        let row = converted.as_deref().unwrap_or(row);
        for check in self.checks {
            if check.stage == self.stage && !Box::pin(run.holds(&check.condition, row)).await? {
                return Err(self.violation(check));
            }
        }
        Ok(())
    }

    fn violation(self, check: &PolicyCheck) -> SqlError {
        const USING: &str = " (USING expression)";
        if let Some(view) = &check.view {
            let text = format!("ON CONFLICT DO UPDATE cannot affect a row outside view \"{view}\"");
            return SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text);
        }
        let (row, clause) = match self.stage {
            PolicyStage::Inserted | PolicyStage::Updated => ("new", ""),
            PolicyStage::ConflictFound | PolicyStage::ConflictUpdate => ("new", USING),
            PolicyStage::MergeUpdate | PolicyStage::MergeDelete => ("target", USING),
        };
        let name = check.policy.as_ref().map(|name| format!(" \"{name}\"")).unwrap_or_default();
        let text = format!(
            "{row} row violates row-level security policy{name}{clause} for table \"{}\"",
            self.table.name
        );
        SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, text)
    }
}
