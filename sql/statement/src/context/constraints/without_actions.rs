//! Checks the writes of a statement that changes only the rows that it names.

use std::sync::Arc;

use sql_catalog::descriptor::foreign_key::ReferentialAction;
use sql_exec::changes::{AffectedConstraint, ConstraintChanges, Side};
use sql_values::error::SqlResult;

use super::Sides;
use crate::context::StatementContext;

impl StatementContext<'_> {
    /// Like [`Self::settle`], for writes that have queued no trigger. Every foreign key to their rows
    /// counts as NO ACTION, and is checked at once, because the commit would run its action.
    pub(in crate::context) async fn settle_without_actions(&mut self) -> SqlResult<()> {
        while let Some(queued) = self.open.constraints.next() {
            if let Err(error) = Box::pin(self.check_without_action(&queued)).await {
                self.open.constraints.forget();
                return Err(Box::pin(self.redact(error)).await);
            }
        }
        self.settle().await
    }

    async fn check_without_action(&mut self, queued: &Arc<ConstraintChanges>) -> SqlResult<()> {
        let AffectedConstraint { side, oid, table } = queued.concern;
        if side != Side::Referenced {
            return self.look_at(queued).await;
        }
        let table = self.open.catalog.table_of_constraint(&mut self.open.txn, table).await?;
        let Some(table) = table else { return Ok(()) };
        let Some(key) = table.foreign_keys.iter().find(|key| key.oid == oid) else { return Ok(()) };
        let target = self.referenced_table(key).await?;
        let link = Sides { referring: &table, key, referred: &target }.link();
        for is_deleted in [true, false] {
            let Some(part) = queued.only(is_deleted) else { continue };
            self.enforce_removals(&link, ReferentialAction::NoAction, &part, is_deleted).await?;
        }
        Ok(())
    }
}
