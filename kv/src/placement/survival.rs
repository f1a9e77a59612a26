//! A database's regions and survival goal, and whether a set of nodes can meet them.

use std::collections::BTreeSet;

use super::locality::Locality;

/// The most regions that the databases of a cluster use together. Three voters in one region and a
/// replica in each other one then reach the limit of nine replicas.
pub const MAX_REGIONS: usize = 7;

/// The largest failure that must leave a range available.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SurvivalGoal {
    /// The loss of one zone.
    Zone,
    /// The loss of one region.
    Region,
}

impl SurvivalGoal {
    /// The name of the locality tier that may fail.
    pub fn name(self) -> &'static str {
        match self {
            SurvivalGoal::Zone => "zone",
            SurvivalGoal::Region => "region",
        }
    }

    /// The fewest voters that a range gets.
    pub fn voters(self) -> usize {
        match self {
            SurvivalGoal::Zone => 3,
            SurvivalGoal::Region => 5,
        }
    }

    /// Returns true if a majority of `voters` remains after any one failure. `live` has the
    /// localities of the live voters.
    pub fn is_met_by(self, live: &[&Locality], voters: usize) -> bool {
        let lost_with = |one: &&Locality| {
            let fails_too = |other: &&&Locality| {
                let is_same_zone = one.zone().is_some() && one.zone() == other.zone();
                one.region() == other.region() && (self == SurvivalGoal::Region || is_same_zone)
            };
            live.iter().filter(fails_too).count().max(1)
        };
        (live.len() - live.iter().map(lost_with).max().unwrap_or(0)) * 2 > voters
    }
}

/// The regions and the survival goal of a database, or of the system ranges.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RegionConfig {
    /// The home of all data that names no other.
    #[prost(string, tag = "1")]
    pub primary: String,
    /// All regions, including the primary one, in the order in which they were added.
    #[prost(string, repeated, tag = "2")]
    pub regions: Vec<String>,
    /// The goal is [`SurvivalGoal::Region`].
    #[prost(bool, tag = "3")]
    pub survives_region: bool,
}

impl RegionConfig {
    /// The survival goal.
    pub fn goal(&self) -> SurvivalGoal {
        if self.survives_region { SurvivalGoal::Region } else { SurvivalGoal::Zone }
    }

    /// Returns true if `region` is one of the regions.
    pub fn contains(&self, region: &str) -> bool {
        self.regions.iter().any(|own| own == region)
    }

    /// Appends a region unless it is present.
    pub fn add(&mut self, region: &str) {
        if !self.contains(region) {
            self.regions.push(region.to_owned());
        }
    }

    /// The home region of data that asks for `wanted`. A restored table may ask for a region that
    /// its database lacks.
    pub fn home<'a>(&'a self, wanted: Option<&'a str>) -> &'a str {
        wanted.filter(|region| self.contains(region)).unwrap_or(&self.primary)
    }

    /// Explains why nodes with these localities cannot meet the goal for data in `home`.
    pub fn obstacle(&self, home: &str, nodes: &[Locality]) -> Option<String> {
        let count = |region: &str| nodes.iter().filter(|it| it.region() == Some(region)).count();
        if !self.survives_region {
            let at_home = || nodes.iter().filter(|node| node.region() == Some(home));
            let named: BTreeSet<&str> = at_home().filter_map(Locality::zone).collect();
            // A node without a zone tier counts as a zone of its own.
            let zones = named.len() + at_home().filter(|node| node.zone().is_none()).count();
            return (zones < 3).then(|| {
                format!(
                    "surviving a zone failure needs nodes in 3 zones of region \"{home}\", which has {zones}"
                )
            });
        }
        let regions = self.regions.iter().filter(|region| count(region) > 0).count();
        let usable: usize = self.regions.iter().map(|region| count(region).min(2)).sum();
        let need = if regions < 3 {
            format!("3 regions, and the database would have {regions}")
        } else if count(home) < 2 {
            format!("2 nodes in region \"{home}\", which has {}", count(home))
        } else if usable < SurvivalGoal::Region.voters() {
            format!("2 nodes in a region other than \"{home}\"")
        } else {
            return None;
        };
        Some(format!("surviving a region failure needs {need}"))
    }
}
