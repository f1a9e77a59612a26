//! A table's locality. It is stored as a storage parameter, so dumps and backups keep it.

use std::fmt;

use super::TableDescriptor;
use super::ttl::parameter;

/// The storage parameter that holds the locality.
pub const PARAMETER: &str = "meridian_locality";

/// The column number under which a database's regions are stored among its comments. A dump lists
/// them before the zone configuration (`system::ZONE_LABEL`), which may depend on them.
pub const REGIONS_LABEL: u16 = u16::MAX - 3;

/// Where a table's rows are read and written without leaving the region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableLocality<'t> {
    /// In the database's primary region.
    Primary,
    /// In this region, or in the primary region while the database lacks it.
    Region(&'t str),
    /// A reference table: it is read in every region, and written in the primary region.
    Global,
}

impl<'t> TableLocality<'t> {
    /// Parses a value of [`PARAMETER`].
    pub fn parse(value: &'t str) -> Option<Self> {
        match value {
            "global" => Some(TableLocality::Global),
            "regional" => Some(TableLocality::Primary),
            _ => value.strip_prefix("regional in ").map(TableLocality::Region),
        }
    }

    /// The region that the locality names.
    pub fn region(self) -> Option<&'t str> {
        match self {
            TableLocality::Region(region) => Some(region),
            TableLocality::Primary | TableLocality::Global => None,
        }
    }
}

impl fmt::Display for TableLocality<'_> {
    /// The value of [`PARAMETER`].
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TableLocality::Primary => f.write_str("regional"),
            TableLocality::Region(region) => write!(f, "regional in {region}"),
            TableLocality::Global => f.write_str("global"),
        }
    }
}

impl TableDescriptor {
    /// The table's locality. A partition has its own.
    pub fn locality(&self) -> TableLocality<'_> {
        let stored = parameter(&self.options, PARAMETER).and_then(TableLocality::parse);
        stored.unwrap_or(TableLocality::Primary)
    }
}
