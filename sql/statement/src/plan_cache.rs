//! A node's cache of plans, bounded by their number and their bytes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::system::PostgresVersion;
use sql_plan::Plan;
use sql_planner::bind::Arguments;
use sql_values::types::{DateOrder, SqlType};

/// Maximum cached plans per node.
pub const MAX_PLANS: usize = 4_096;
/// Approximate size limit of the plan cache.
pub const MAX_PLANS_BYTES: usize = 64 << 20;
/// Bytes of the largest plan that is kept.
const MAX_PLAN_BYTES: usize = MAX_PLANS_BYTES / 64;
/// The same for a plan with many partitions, which is also far more costly to make again.
const MAX_PARTITIONED_BYTES: usize = MAX_PLANS_BYTES / 8;
/// Estimated bytes per plan node or expression.
const PART_BYTES: usize = 160;

/// The plan cache key: all of a plan's inputs except table versions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PlanKey {
    /// The database whose names the plan resolves.
    pub database: DatabaseId,
    /// The statement.
    pub text: String,
    /// The text is bound SQL, whose function names do not resolve by the search path.
    pub is_bound: bool,
    /// The session's `search_path`.
    pub search_path: Arc<[String]>,
    /// The change counter of the session's temporary schema.
    pub shadows: u64,
    /// Determines which date literals are valid. The binder checks them because it knows their
    /// positions.
    pub dates: DateOrder,
    /// Determines the columns of system tables.
    pub version: PostgresVersion,
    /// The form of the output.
    pub shape: Shape,
    /// The declared parameter types.
    pub parameters: Vec<SqlType>,
    /// Parameter names, for a statement in a function.
    pub arguments: Option<Arc<Arguments>>,
}

/// The requested form of a plan's output.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shape {
    /// The query's own columns.
    Plain,
    /// The query's columns, with optimizations disabled ([`sql_planner::Output::Without`]).
    Without(sql_planner::DisabledOptimization),
    /// Rows followed by their primary keys ([`sql_planner::Output::WithKeys`]).
    WithKeys,
    /// Columns cast to these types ([`sql_planner::plan_as`]).
    As(Vec<SqlType>),
    /// One value of this type ([`sql_planner::plan_value`]).
    Value(SqlType),
    /// The verified plan of a template ([`sql_planner::template::plan`]), and whether it is for
    /// transactions that tolerate stale index entries.
    Template(bool),
    /// A plan with the row security policies of the named role.
    ForRole(String, Box<Shape>),
}

impl Shape {
    /// Returns the types to which the output is cast.
    pub(crate) fn results(&self) -> &[SqlType] {
        match self {
            Shape::As(types) => types,
            Shape::Value(ty) => std::slice::from_ref(ty),
            Shape::ForRole(_, shape) => shape.results(),
            Shape::Plain | Shape::Without(_) | Shape::WithKeys | Shape::Template(_) => &[],
        }
    }
}

/// An LRU cache of plans. Lookups share it, so all uses between two insertions count as one time.
#[derive(Default)]
pub struct Plans {
    by_key: BTreeMap<PlanKey, CachedPlan>,
    /// By the time of a use, and then by that of the insertion.
    by_use: BTreeMap<(u64, u64), PlanKey>,
    /// The number of insertions.
    clock: u64,
    bytes: usize,
    /// The bytes of all plans' variants, which their plans own.
    pub(crate) variant_bytes: Arc<AtomicUsize>,
}

struct CachedPlan {
    plan: Arc<Plan>,
    /// The result types in its key. Keys do not tell the versions of a type apart.
    results: Vec<SqlType>,
    /// The time of its last use.
    used: AtomicU64,
    /// Its key in `by_use`. Only eviction brings it up to `used`, which keeps lookups cheap.
    listed: (u64, u64),
    bytes: usize,
}

/// Estimates the size of a plan.
pub(crate) fn plan_bytes(plan: &Plan) -> usize {
    let parts = plan.root.size() + plan.ctes.iter().map(|cte| cte.size()).sum::<usize>();
    let columns = plan.columns.len() + plan.parameters.len();
    parts.saturating_add(columns).saturating_add(1).saturating_mul(PART_BYTES)
}

impl PlanKey {
    /// Adds what a query's source map contributes to its plan.
    pub(crate) fn describe(
        &mut self,
        source_map: &sql_parse::source_map::SourceMap,
        present: &sql_settings::settings::ParsedSettings,
    ) {
        self.is_bound = !source_map.is_written;
        if let Some(format) = source_map.earlier_format(&present.time_zone, present.style) {
            // No statement's own text contains a NUL.
            self.text += &format!("\0{format:?}");
        }
        if let Some(time) = source_map.literal_time {
            // The plan holds the values of all literals that depend on the time zone.
            self.text += &format!("\0{time} {} {:?}", present.time_zone, present.style);
        }
    }

    /// Estimates the size of a plan and of its key in both maps.
    fn bytes_with(&self, plan: &Plan) -> usize {
        // Count the text for both keys and for the plan's constants.
        plan_bytes(plan).saturating_add(self.parameters.len() * PART_BYTES + 3 * self.text.len())
    }
}

impl Plans {
    /// Returns a plan and marks it as used.
    pub fn get(&self, key: &PlanKey) -> Option<Arc<Plan>> {
        let kept = self.by_key.get(key)?;
        // The plan has the constraints and labels of its result types, but depends on no descriptor.
        let mut results = kept.results.iter().zip(key.shape.results());
        if results.any(|(old, new)| old.is_other_version_of(*new)) {
            return None;
        }
        // A store would take the cache line from all other cores that use the plan.
        if kept.used.load(Relaxed) <= self.clock {
            kept.used.store(self.clock + 1, Relaxed);
        }
        Some(kept.plan.clone())
    }

    /// Caches a plan unless it is too large, and evicts the least recently used ones.
    pub fn keep(&mut self, key: PlanKey, plan: Arc<Plan>) {
        let bytes = key.bytes_with(&plan);
        let has_partitions = plan.variants.common_tables.is_some();
        if bytes > if has_partitions { MAX_PARTITIONED_BYTES } else { MAX_PLAN_BYTES } {
            return;
        }
        let bytes = bytes + plan.variants.source.as_ref().map_or(0, |(_, size)| size * PART_BYTES);
        self.forget(&key);
        self.clock += 1;
        self.bytes += bytes;
        let listed = (self.clock, self.clock);
        let used = AtomicU64::new(self.clock);
        self.by_use.insert(listed, key.clone());
        let results = key.shape.results().to_vec();
        self.by_key.insert(key, CachedPlan { plan, results, used, listed, bytes });
        while (self.by_key.len() > MAX_PLANS || self.bytes > MAX_PLANS_BYTES)
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            match self.by_key.get_mut(&oldest) {
                Some(kept) if kept.listed.0 < kept.used.load(Relaxed) => {
                    kept.listed.0 = kept.used.load(Relaxed);
                    self.by_use.insert(kept.listed, oldest);
                }
                _ => self.forget(&oldest),
            }
        }
    }

    /// Returns the number of plans, the entries of the eviction order, and the estimated bytes.
    pub fn size(&self) -> (usize, usize, usize) {
        (self.by_key.len(), self.by_use.len(), self.bytes)
    }

    /// Evicts the plans that `is_chosen` accepts.
    pub(crate) fn forget_all(&mut self, is_chosen: &dyn Fn(&PlanKey, &Plan) -> bool) {
        for (_, kept) in self.by_key.extract_if(.., |key, kept| is_chosen(key, &kept.plan)) {
            self.by_use.remove(&kept.listed);
            self.bytes -= kept.bytes;
        }
    }

    /// Evicts a plan.
    pub fn forget(&mut self, key: &PlanKey) {
        if let Some(kept) = self.by_key.remove(key) {
            self.by_use.remove(&kept.listed);
            self.bytes -= kept.bytes;
        }
    }
}
