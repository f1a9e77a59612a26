//! Chooses the variant of a generic plan that a run with given parameters uses.
//!
//! A variant has its plan's privileges, policies and table versions, and no parameter's value. The
//! checks of the plan therefore cover it, and sessions share it.

use std::sync::Arc;

use sql_parse::Query;
use sql_plan::{Plan, PlanCacheMode, VariantKey};
use sql_planner::CustomPlans;
use sql_planner::bind::Environment;
use sql_values::error::SqlResult;
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, Held, SqlType};

use super::{Footprint, has_leaves, narrowed};
use crate::context::StatementContext;
use crate::plan_cache::{Shape, plan_bytes};

/// The estimated size of a variant's key and entry.
const ENTRY_BYTES: usize = 128;

/// Returns what [`StatementContext::plan_for_values`] would choose, if it has met such values before
/// and they can be classified without a catalog.
pub(in crate::context) fn known(mut plan: Arc<Plan>, params: &[Datum]) -> Option<Arc<Plan>> {
    if let Some(custom) = CustomPlans::of(&plan) {
        let key = VariantKey::Class(custom.is_simple().then(|| custom.class(params, None))?);
        plan = plan.variants.find(&key)?.unwrap_or(plan);
    }
    if plan.variants.common_tables.is_some() {
        let key = VariantKey::Partitions(narrowed::partitions(&plan, params));
        plan = plan.variants.find(&key)?.unwrap_or(plan);
    }
    Some(plan)
}

impl StatementContext<'_> {
    /// Plans a query for a run with these parameters, and acquires only the partitions that it uses.
    pub(in crate::context) async fn plan_run(
        &mut self,
        (query, text): (&Query, &str),
        (types, params): (&[SqlType], &[Datum]),
        shape: Shape,
    ) -> SqlResult<Arc<Plan>> {
        self.defer_leaves();
        let planned = self.plan_shaped(query, text, types, shape.clone()).await;
        self.defers_leaves = false;
        let (plan, _) = planned?;
        if !has_leaves(&plan) {
            return Ok(plan);
        }
        match self.plan_for_values(plan, params).await? {
            Some(plan) => Ok(plan),
            None => Ok(self.plan_shaped(query, text, types, shape).await?.0),
        }
    }

    /// Completes planning after [`Self::defer_leaves`]: chooses the variant and acquires its
    /// partitions. Returns `None` if the statement must be planned again.
    #[txn::boxed]
    pub async fn plan_for_values(
        &mut self,
        generic: Arc<Plan>,
        params: &[Datum],
    ) -> SqlResult<Option<Arc<Plan>>> {
        if !has_leaves(&generic) {
            self.defers_leaves = false;
            return self.custom_plan(generic, params).await.map(Some);
        }
        let plan = self.plan_of_class(&generic, params).await?.unwrap_or(generic);
        let plan = narrowed::variant(self.session.engine, &plan, params).unwrap_or(plan);
        let is_valid = self.acquire_leaves(&plan, params).await?
            && self.open.catalog.statistics.are_current(&plan.statistics);
        Ok(is_valid.then_some(plan))
    }

    /// Returns the best variant of a plan whose tables have all been acquired.
    #[txn::boxed]
    pub async fn custom_plan(
        &mut self,
        generic: Arc<Plan>,
        params: &[Datum],
    ) -> SqlResult<Arc<Plan>> {
        Ok(match self.plan_of_class(&generic, params).await? {
            // It may read a partition that the generic plan does without.
            Some(plan) if plan.tables.len() == 1 || self.is_current(&plan).await? => plan,
            _ => generic,
        })
    }

    /// Returns `None` if the generic plan is as good.
    async fn plan_of_class(
        &mut self,
        generic: &Plan,
        params: &[Datum],
    ) -> SqlResult<Option<Arc<Plan>>> {
        let Some(custom) = CustomPlans::of(generic).filter(|_| !params.is_empty()) else {
            return Ok(None);
        };
        let class = {
            let catalog = &self.view();
            let functions = sql_functions::registry();
            let environment = Environment {
                catalog,
                functions,
                parameters: &[],
                arguments: None,
                keeps_calls: false,
            };
            custom.class(params, Some(&environment))
        };
        let key = VariantKey::Class(class.clone());
        if let Some(known) = generic.variants.find(&key) {
            return Ok(known);
        }
        let make = |environment: &Environment<'_>| {
            let (plan, types) = Held::collect(|| {
                generic.types.hold();
                custom.plan(&class, params, environment)
            });
            match plan {
                Ok(plan) => Ok(Some((plan, types))),
                // Cancellation.
                Err(error) if error.state.as_str().starts_with("57") => Err(error),
                // The generic plan raises a constant's error only if a row needs the constant.
                Err(_) => Ok(None),
            }
        };
        let made = Box::pin(self.bind_with(&[], make)).await?;
        let differs =
            |plan: &Plan| grow_stack(|| plan.root != generic.root || plan.ctes != generic.ctes);
        let plan = made.filter(|(plan, _)| differs(plan)).map(|(mut plan, types)| {
            plan.types = types;
            plan.looks_up = generic.looks_up;
            // It is outdated exactly when the generic plan is, which then takes it along.
            plan.statistics.clone_from(&generic.statistics);
            plan.absent_names.clone_from(&generic.absent_names);
            Footprint::record(&plan);
            Arc::new(plan)
        });
        if generic.options.mode != PlanCacheMode::Custom {
            let bytes = ENTRY_BYTES + plan.as_deref().map_or(0, plan_bytes);
            generic.variants.keep(key, plan.clone(), bytes, self.session.engine.variant_bytes());
        }
        Ok(plan)
    }
}
