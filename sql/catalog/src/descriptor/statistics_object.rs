//! Extended statistics objects. They tell ANALYZE which groups of columns to describe
//! ([`crate::statistics::ColumnGroup`]).

use super::{Descriptor, ObjectDefinition, TableId};

/// The OID of `pg_statistic_ext`.
pub const PG_STATISTIC_EXT: u32 = 3_381;

/// The kinds of statistics over several columns, with their letters in `stxkind`.
pub const KINDS: [(&str, char); 3] = [("ndistinct", 'd'), ("dependencies", 'f'), ("mcv", 'm')];

const NAME_SUFFIX: &str = "\0s";

/// The definition that CREATE STATISTICS stores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatisticsObject {
    /// The table or materialized view.
    pub table: TableId,
    /// The columns in the table's order. They are named because a rewrite can renumber them.
    pub columns: Vec<String>,
    /// The expressions as bound SQL.
    pub expressions: Vec<String>,
    /// The letters of the requested [`KINDS`].
    pub kinds: String,
    /// The statistics target, or -1 for the default.
    pub target: i32,
}

/// Returns the descriptor name for a statistics object. They have their own namespace.
pub fn descriptor_name(name: &str) -> String {
    format!("{name}{NAME_SUFFIX}")
}

impl Descriptor {
    /// Returns the name and definition, if this is a statistics object.
    pub fn statistics_object(&self) -> Option<(&str, &StatisticsObject)> {
        match self.definition()? {
            ObjectDefinition::Statistics(object) => {
                Some((self.name.strip_suffix(NAME_SUFFIX)?, object))
            }
            _ => None,
        }
    }
}
