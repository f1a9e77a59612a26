//! Who says what is right: PostgreSQL, or the same server where it is made to go another way.

use super::Run;

/// What stands between a query and the condition by which [`Oracle::Partitions`] parts its rows.
pub(super) const PARTED_BY: &str = " /* parted by */ ";
/// Stands before a condition in parentheses, which the other side gets as the argument of a `coalesce`: that is the same, and its planner
/// concludes nothing from it. PostgreSQL 15 takes `x = ANY (array)` within a function for NULL where `x` is, though it is false of an empty
/// array, and makes an inner join of an outer one.
const OPAQUE: &str = "/* opaque */";

/// What an answer is compared with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Oracle {
    /// PostgreSQL's.
    Postgres,
    /// That about tables without indexes.
    Scans,
    /// That of the plan as it was written.
    NoRules,
    /// That of batches, where direct operators would do.
    Batches,
    /// A query's rows are those for which a condition is true, those for which it is false, and those for which it is NULL: ternary logic
    /// partitioning (Rigger and Su, "Finding Bugs in Database Systems via Query Partitioning", 2020).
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

    /// What its session is told first.
    pub(super) fn setting(self) -> Option<&'static str> {
        match self {
            Oracle::NoRules => Some("SET debug_plan_without = rules"),
            Oracle::Batches => Some("SET debug_plan_without = direct_operators"),
            Oracle::Postgres | Oracle::Scans | Oracle::Partitions => None,
        }
    }
}

/// What Meridian is asked for a statement, and what the other side is: the same, unless it has [`PARTED_BY`] or [`OPAQUE`].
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
