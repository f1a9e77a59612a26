//! Decides whether a cached plan may run again.
//!
//! An execution usually finds that nothing has changed: the node shares leases on the plan's versions
//! of its tables, and the session has checked the plan in the present [`epoch`]. That takes neither a
//! read nor a wait. Only after a change does it acquire the tables one by one and compare.

use sql_plan::Plan;
use sql_values::error::SqlResult;

use super::plan_cache;
use crate::context::StatementContext;
use crate::context::footprint::Footprint;
use crate::context::privileges::epoch;

impl StatementContext<'_> {
    /// Returns whether a cached plan is valid for this transaction and role, and acquires its tables.
    pub async fn may_reuse(&mut self, plan: &Plan) -> SqlResult<bool> {
        Footprint::record(plan);
        if !self.has_options_of(plan) {
            return Ok(false);
        }
        Ok(self.is_unchanged(plan) || self.compare_with_catalog(plan).await?)
    }

    /// True if the optimizer would get the same options again.
    fn has_options_of(&self, plan: &Plan) -> bool {
        let options = &plan.options;
        options.stamp == self.session.settings.present().planning.stamp()
            && (!options.depends_on_tolerance
                || options.tolerates_stale_entries == plan_cache::tolerates_stale_entries(self))
    }

    /// Acquires the plan's tables and returns true if the node knows that none of its inputs has changed.
    fn is_unchanged(&mut self, plan: &Plan) -> bool {
        let Some(footprint) = Footprint::of(plan) else { return false };
        let present = self.session.settings.present();
        let open = &mut *self.open;
        // A session with `debug_plan_without` is the reference of a test.
        if present.without.is_some() || open.past().is_some() {
            return false;
        }
        plan.types.hold();
        let mut absent_names = plan.absent_names.iter();
        let is_current = absent_names
            .all(|(schema, name)| open.catalog.lacks_overloads(schema, name))
            && open.catalog.acquire_shared(&mut open.txn, &footprint.tables)
            && open.catalog.statistics.are_current(&plan.statistics);
        if !is_current {
            return false;
        }
        // The bootstrap role may use every schema (AUTHORITY-3).
        if self.session.identity.is_first(present) {
            return plan.row_security.is_empty();
        }
        epoch::at_once(self, plan)
            .is_some_and(|epoch| self.session.resources.checks.resolves_alike(plan, &epoch))
    }

    #[txn::boxed]
    async fn compare_with_catalog(&mut self, plan: &Plan) -> SqlResult<bool> {
        // The statistics of the partitions that a run uses are checked with its variant.
        let is_deferred = self.defers_leaves && plan.variants.common_tables.is_some();
        Ok(self.is_current(plan).await?
            && (is_deferred || self.open.catalog.statistics.are_current(&plan.statistics))
            && self.resolves_alike(plan).await?)
    }
}
