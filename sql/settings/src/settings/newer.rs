//! The settings of PostgreSQL 16 to 18, which exist only while `postgres_version` is 18.

use super::list::{Kind, SettingDef, Unit};

const fn newer(name: &'static str, default: &'static str, kind: Kind) -> SettingDef {
    SettingDef { name, default, kind, reported: false }
}

/// Those that tune PostgreSQL's planner or storage are stored and ignored. The others accept only
/// the value that describes Meridian.
pub(super) const NEWER: &[SettingDef] = &[
    newer("createrole_self_grant", "", Kind::OneOf(&[""])),
    newer("debug_parallel_query", "off", Kind::Switch(&["regress"])),
    newer("enable_distinct_reordering", "on", Kind::Bool),
    newer("enable_group_by_reordering", "on", Kind::Bool),
    newer("enable_presorted_aggregate", "on", Kind::Bool),
    newer("enable_self_join_elimination", "on", Kind::Bool),
    newer("io_combine_limit", "128kB", Kind::Amount(Unit::Memory, 8)),
    newer("md5_password_warnings", "on", Kind::Bool),
    newer("scram_iterations", "4096", Kind::Integer(4_096, 4_096)),
    newer("vacuum_buffer_usage_limit", "2MB", Kind::Amount(Unit::Memory, 0)),
    newer("vacuum_truncate", "on", Kind::Bool),
];
