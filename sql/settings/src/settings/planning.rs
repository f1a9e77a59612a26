//! The settings that steer the optimizer, and `plan_hints`, which steers single statements:
//!
//! ```text
//! [database/]query_id: hint, hint; ...
//! ```

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use sql_planner::{PlanCacheMode, PlanMethod, PlanOptions};
use sql_values::error::{SqlError, SqlResult, SqlState};

pub(super) const PLAN_HINTS: &str = "plan_hints";

/// Each setting with the value that turns its method off.
const METHODS: [(&str, &str, PlanMethod); 8] = [
    ("enable_hashjoin", "off", PlanMethod::HashJoin),
    ("enable_incremental_sort", "off", PlanMethod::IncrementalSort),
    ("enable_indexscan", "off", PlanMethod::IndexScan),
    ("enable_mergejoin", "off", PlanMethod::MergeJoin),
    ("enable_nestloop", "off", PlanMethod::LookupJoin),
    ("enable_seqscan", "off", PlanMethod::TableScan),
    ("enable_sort", "off", PlanMethod::Sort),
    ("join_collapse_limit", "1", PlanMethod::JoinReordering),
];

/// Hints by query ID, each with the database that it is limited to.
type Hints = BTreeMap<i64, Vec<(Option<String>, String)>>;

/// A session's planner settings.
#[derive(Clone, Debug, Default)]
pub struct Planning {
    options: PlanOptions,
    /// The text of `plan_hints`, and its contents.
    hints: Option<Arc<(String, Hints)>>,
}

impl Planning {
    /// Reads the settings that have a value other than their built-in default.
    pub(super) fn updated<'v>(&self, get: &dyn Fn(&str) -> Option<&'v str>) -> Planning {
        let disabled = METHODS.iter().filter(|(name, off, _)| get(name) == Some(*off));
        let mut disabled: Vec<_> = disabled.map(|it| it.2).collect();
        // PostgreSQL has two ways to search an index, and uses it while either is on.
        disabled
            .retain(|it| *it != PlanMethod::IndexScan || get("enable_bitmapscan") == Some("off"));
        let mode = get("plan_cache_mode").and_then(mode_named).unwrap_or_default();
        let text = get(PLAN_HINTS).filter(|text| !text.is_empty());
        let hints = text.and_then(|text| match &self.hints {
            Some(known) if known.0 == text => Some(known.clone()),
            _ => Some(Arc::new((text.to_owned(), parse(text).ok()?))),
        });
        let mut options = PlanOptions { mode, disabled, ..PlanOptions::default() };
        if hints.is_some() || options != PlanOptions::default() {
            let mut hasher = DefaultHasher::new();
            (mode, &options.disabled, text).hash(&mut hasher);
            options.stamp = hasher.finish().max(1);
        }
        Planning { options, hints }
    }

    /// See [`PlanOptions::stamp`].
    pub fn stamp(&self) -> u64 {
        self.options.stamp
    }

    /// Returns the options of one statement.
    pub fn options(&self, database: &str, query_id: &dyn Fn() -> i64) -> PlanOptions {
        let mut options = self.options.clone();
        let hints = self.hints.as_ref().and_then(|hints| hints.1.get(&query_id()));
        for (only, hint) in hints.into_iter().flatten() {
            if only.as_ref().is_none_or(|only| only == database) {
                apply(hint, &mut options);
            }
        }
        options
    }
}

fn mode_named(name: &str) -> Option<PlanCacheMode> {
    match name {
        "auto" => Some(PlanCacheMode::Auto),
        "force_generic_plan" => Some(PlanCacheMode::Generic),
        "force_custom_plan" => Some(PlanCacheMode::Custom),
        _ => None,
    }
}

/// Returns `None` for an unknown hint.
fn apply(hint: &str, options: &mut PlanOptions) -> Option<()> {
    let (name, value) = hint.split_once('=')?;
    match (name.trim(), value.trim()) {
        (_, "") => return None,
        (name @ ("index" | "no_index"), index) => {
            options.indexes.push((index.to_owned(), name == "index"))
        }
        ("plan_cache_mode", mode) => options.mode = mode_named(mode)?,
        (name, value) => match METHODS.iter().find(|it| it.0 == name)? {
            (_, off, method) if value == *off => options.avoided.push(*method),
            (_, "off", method) if value == "on" => options.disabled.retain(|it| it != method),
            _ => return None,
        },
    }
    options.hints.push(hint.to_owned());
    Some(())
}

/// Parses the value of `plan_hints`, failing with 22023.
pub(super) fn parse(text: &str) -> SqlResult<Hints> {
    let invalid = |problem: String| {
        let text = format!("invalid value for parameter \"{PLAN_HINTS}\": {problem}");
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
    };
    let mut all = Hints::new();
    for entry in text.split(';').map(str::trim).filter(|entry| !entry.is_empty()) {
        let (statement, hints) = entry.split_once(':').unwrap_or(("", entry));
        let (database, id) =
            statement.rsplit_once('/').map_or((None, statement), |it| (Some(it.0), it.1));
        let id = id.trim().parse().map_err(|_| {
            invalid(format!("\"{entry}\" does not begin with a query ID")).hint(
                "Write \"query_id: hint, hint; ...\", with the queryid of pg_stat_statements.",
            )
        })?;
        for hint in hints.split(',').map(str::trim) {
            apply(hint, &mut PlanOptions::default()).ok_or_else(|| {
                let methods = METHODS.map(|(name, off, _)| format!("{name}={off}")).join(", ");
                invalid(format!("unknown hint \"{hint}\"")).hint(format!(
                    "The hints are index=NAME, no_index=NAME, plan_cache_mode=MODE, {methods}."
                ))
            })?;
            all.entry(id).or_default().push((database.map(str::to_owned), hint.to_owned()));
        }
    }
    Ok(all)
}
