//! Test oracles: PostgreSQL, or Meridian with a different execution strategy.

use super::Run;

/// Separates a query from its predicate for [`Oracle::Partitions`].
pub(super) const PARTED_BY: &str = " /* parted by */ ";
/// Marks a parenthesised condition that the reference wraps in `coalesce` to hide it from the
/// planner. PostgreSQL 15 assumes that `x = ANY (array)` inside a function is NULL for a NULL `x`,
/// although it is false for an empty array, and wrongly turns an outer join into an inner join.
const OPAQUE: &str = "/* opaque */";

/// The source of expected results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Oracle {
    /// PostgreSQL.
    Postgres,
    /// Meridian without indexes.
    Scans,
    /// Meridian without optimizer rules.
    NoRules,
    /// Meridian with batch operators instead of direct ones.
    Batches,
    /// Ternary logic partitioning: a query equals the union of its rows where a predicate is true,
    /// false and NULL (Rigger and Su, "Finding Bugs in Database Systems via Query Partitioning",
    /// 2020).
    Partitions,
}

impl Oracle {
    /// Without PostgreSQL the others take turns, world by world.
    pub(super) fn of(run: &Run, world: u64) -> Oracle {
        let own = [Oracle::Scans, Oracle::NoRules, Oracle::Batches, Oracle::Partitions];
        if run.theirs.is_some() { Oracle::Postgres } else { own[world as usize % own.len()] }
    }

    /// True iff its tables have indexes, too.
    pub(super) fn has_indexes(self) -> bool {
        !matches!(self, Oracle::Postgres | Oracle::Scans)
    }

    /// Returns the SET statement for the reference session.
    pub(super) fn setting(self) -> Option<&'static str> {
        match self {
            Oracle::NoRules => Some("SET debug_plan_without = rules"),
            Oracle::Batches => Some("SET debug_plan_without = direct_operators"),
            Oracle::Postgres | Oracle::Scans | Oracle::Partitions => None,
        }
    }
}

/// Returns the SQL for Meridian and the reference. They differ only for [`PARTED_BY`] and
/// [`OPAQUE`].
pub(super) fn questions(text: &str) -> [String; 2] {
    let Some((whole, condition)) = text.split_once(PARTED_BY) else {
        return [text.to_owned(), text.replace(OPAQUE, "coalesce")];
    };
    let union = if whole.starts_with("SELECT DISTINCT") { " UNION " } else { " UNION ALL " };
    let parts = [("", ""), ("NOT ", ""), ("", " IS NULL")]
        .map(|(before, behind)| format!("{whole} WHERE {before}({condition}){behind}"));
    [parts.join(union), whole.to_owned()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_parts_are_compared_with_the_whole() {
        let [parts, whole] = questions(&format!("TABLE t{PARTED_BY}c"));
        let all =
            "TABLE t WHERE (c) UNION ALL TABLE t WHERE NOT (c) UNION ALL TABLE t WHERE (c) IS NULL";
        assert_eq!((&parts[..], &whole[..]), (all, "TABLE t"));
    }
}
