//! What a cached plan does to its tables, which each execution would otherwise find by walking it.

pub(super) mod narrowed;
pub(super) mod plan_writes;
pub(super) mod pruned;
pub(super) mod reached;
pub(super) mod variants;

use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog_store::level::Level;
use sql_catalog_store::store::TableUse;
use sql_plan::Plan;

use plan_writes::may_cascade;
use pruned::Locked;
use reached::Reached;

/// The summary of a plan without partitions to choose from.
pub(super) struct Footprint {
    /// The user's tables, in the order of [`Plan::tables`].
    pub(super) tables: Vec<TableUse>,
    pub(super) written: Reached,
    pub(super) may_cascade: bool,
}

impl Footprint {
    /// Summarizes a plan that can no longer change.
    pub(super) fn record(plan: &Plan) {
        plan.compiled.summarize(|| (!reached::has_leaves(plan)).then(|| Footprint::new(plan)));
    }

    /// Returns the recorded summary.
    pub(super) fn of(plan: &Plan) -> Option<&Footprint> {
        plan.compiled.summary::<Option<Footprint>>()?.as_ref()
    }

    fn new(plan: &Plan) -> Footprint {
        let written = Reached::by(plan, &[]);
        let locked = Locked::by(plan);
        let tables = plan.tables.iter().filter(|(id, _)| id.0 >= FIRST_USER_OID);
        let tables = tables.map(|&(id, version)| {
            let level = match (written.tables.contains(&id), locked.tables.contains(&id)) {
                (true, _) => Level::Writes,
                (false, true) => Level::RowLocks,
                (false, false) => Level::Structure,
            };
            TableUse { id, version, level }
        });
        Footprint { tables: tables.collect(), written, may_cascade: may_cascade(&plan.root) }
    }
}

/// Returns whether `StatementContext::plan_for_values` has anything to do for the plan.
pub fn needs_values(plan: &Plan) -> bool {
    plan.variants.depends_on_values() || has_leaves(plan)
}

/// Returns whether planning may have deferred the acquisition of partitions.
pub(super) fn has_leaves(plan: &Plan) -> bool {
    plan.variants.common_tables.is_some()
        || Footprint::of(plan).is_none() && reached::has_leaves(plan)
}
