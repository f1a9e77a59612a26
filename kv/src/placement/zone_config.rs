//! Zone configurations: replica counts, constraints, lease preferences, range size and GC TTL per
//! span.
//!
//! ```text
//!  everything      3 replicas
//!  ├─ all tables   5 replicas
//!  │  ├─ table 7   one replica and leases in eu ──▶ resolved: 5 replicas, one and leases in eu
//! ```
//!
//! - PLACEMENT-ZONE-CONFIG-1. Spans are nested or disjoint. Unset fields inherit from the enclosing
//!   span and finally from the node's settings, so every key has complete [`ResolvedZoneConfig`].
//! - PLACEMENT-ZONE-CONFIG-2. Ranges split where the configuration changes (`service::splits`).
//!   Until then a range uses its start key's configuration, but the longest GC TTL of its keys,
//!   since GC is irreversible.
//! - PLACEMENT-ZONE-CONFIG-3. A node uses the old configuration until it learns the new one. Nodes
//!   need not agree.
//! - PLACEMENT-ZONE-CONFIG-4. A span that names regions or a home region derives its placement from
//!   them instead of inheriting it, but keeps a larger number of voters. Its explicit fields
//!   override the result.
//!
//! kv knows nothing of tables. Higher layers define the spans and store the configurations.

mod spread;

use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

pub use self::spread::ShardKeys;
use self::spread::Spread;
use super::locality::Locality;
use super::survival::RegionConfig;
use crate::range::bootstrap::DATA_PREFIX;

/// Rules that a cluster has at most.
pub const MAX_ZONE_CONFIGS: usize = 10_000;

/// A tier that is demanded, or forbidden.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Constraint {
    /// As in a locality: `region=eu`.
    #[prost(string, tag = "1")]
    pub tier: String,
    /// The tier is prohibited rather than required.
    #[prost(bool, tag = "2")]
    pub is_forbidden: bool,
}

/// A constraint parse error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ParseConstraintError(String);

impl FromStr for Constraint {
    type Err = ParseConstraintError;

    /// `+region=eu` or `-region=eu`.
    fn from_str(text: &str) -> Result<Self, ParseConstraintError> {
        let (sign, tier) = text.trim().split_at_checked(1).unwrap_or_default();
        let is_forbidden = match sign {
            "+" => false,
            "-" => true,
            _ => {
                return Err(ParseConstraintError(format!(
                    "constraint \"{text}\" begins with neither + nor -"
                )));
            }
        };
        match tier.parse::<Locality>() {
            Ok(place) if place.tiers().len() == 1 => {
                Ok(Constraint { tier: place.to_string(), is_forbidden })
            }
            _ => {
                let what = "does not name a locality tier, such as +region=eu";
                Err(ParseConstraintError(format!("constraint \"{text}\" {what}")))
            }
        }
    }
}

impl fmt::Display for Constraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.is_forbidden { '-' } else { '+' }, self.tier)
    }
}

/// Constraints that hold together, for some replicas or for all.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct ConstraintGroup {
    /// Minimum number of matching replicas. Zero means all.
    #[prost(uint32, tag = "1")]
    pub replicas: u32,
    /// Constraints that the locality must satisfy.
    #[prost(message, repeated, tag = "2")]
    pub constraints: Vec<Constraint>,
}

impl ConstraintGroup {
    fn in_region(region: &str, replicas: usize) -> ConstraintGroup {
        let constraint = Constraint { tier: format!("region={region}"), is_forbidden: false };
        ConstraintGroup { replicas: replicas as u32, constraints: vec![constraint] }
    }

    /// Returns true if the locality satisfies all constraints.
    pub fn is_met_by(&self, place: &Locality) -> bool {
        self.constraints.iter().all(|one| place.is_in(&one.tier) != one.is_forbidden)
    }
}

impl fmt::Display for ConstraintGroup {
    /// The constraints, as `+region=eu,-zone=a`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, one) in self.constraints.iter().enumerate() {
            write!(f, "{}{one}", if at == 0 { "" } else { "," })?;
        }
        Ok(())
    }
}

/// A list wrapper that distinguishes empty from unset.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ConstraintGroups {
    /// The constraint sets, in order.
    #[prost(message, repeated, tag = "1")]
    pub all: Vec<ConstraintGroup>,
}

/// A span's zone configuration. Unset fields inherit from the enclosing span.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ZoneConfig {
    /// Replicas of a range.
    #[prost(uint32, optional, tag = "1")]
    pub replicas: Option<u32>,
    /// Replica placement constraints.
    #[prost(message, optional, tag = "2")]
    pub constraints: Option<ConstraintGroups>,
    /// Lease preferences. The first one that a replica satisfies applies.
    #[prost(message, optional, tag = "3")]
    pub lease_preferences: Option<ConstraintGroups>,
    /// Bytes of versions beyond which a range is split.
    #[prost(uint64, optional, tag = "4")]
    pub range_bytes_max: Option<u64>,
    /// How long old versions are kept.
    #[prost(uint64, optional, tag = "5")]
    pub garbage_seconds: Option<u64>,
    /// Number of voters. The other replicas are non-voting.
    #[prost(uint32, optional, tag = "6")]
    pub voters: Option<u32>,
    /// Voter placement constraints.
    #[prost(message, optional, tag = "7")]
    pub voter_constraints: Option<ConstraintGroups>,
    /// The regions and the survival goal (PLACEMENT-ZONE-CONFIG-4).
    #[prost(message, optional, tag = "8")]
    pub regions: Option<RegionConfig>,
    /// The home region, among the regions of an enclosing span (PLACEMENT-ZONE-CONFIG-4).
    #[prost(string, optional, tag = "9")]
    pub home: Option<String>,
    /// The shards that make up the span (SPREAD-1).
    #[prost(message, optional, tag = "10")]
    pub shards: Option<ShardKeys>,
    /// Every allowed node should have a replica, and serve reads from it.
    #[prost(bool, tag = "11")]
    pub is_everywhere: bool,
}

impl ZoneConfig {
    /// Returns the explicit fields, without those that follow from other statements.
    pub fn explicit(&self) -> ZoneConfig {
        ZoneConfig::default().with_explicit(self.clone())
    }

    /// Replaces the explicit fields with those of `other`.
    pub fn with_explicit(self, other: ZoneConfig) -> ZoneConfig {
        let ZoneConfig { regions, home, shards, is_everywhere, .. } = self;
        ZoneConfig { regions, home, shards, is_everywhere, ..other }
    }
}

/// The default size of a range, and the size of the segments of a larger one.
pub const SEGMENT_BYTES: u64 = 128 << 20;

/// The sizes that apply to one range.
#[derive(Clone, Copy, Debug)]
pub struct SizeLimits {
    /// Above this, it has several segments.
    pub segment: u64,
    /// Above this, it is split.
    pub range: u64,
    /// It holds a whole database as far as possible, because nobody has set its size.
    pub keeps_database: bool,
}

/// A fully resolved zone configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedZoneConfig {
    /// Replicas.
    pub replicas: usize,
    /// How many of them vote, if not all do: see [`ResolvedZoneConfig::votes`].
    pub voters: Option<usize>,
    /// Replica placement constraints.
    pub constraints: Vec<ConstraintGroup>,
    /// Lease preferences, best first.
    pub lease_preferences: Vec<ConstraintGroup>,
    /// Bytes of versions beyond which it is split.
    pub range_bytes_max: u64,
    /// A range within one database may be this many times larger. One if the size is explicit.
    pub segments_max: u64,
    /// The GC TTL, or `None` for the collector's default.
    pub garbage_age: Option<Duration>,
    /// Voter placement constraints. Voters go elsewhere while no node satisfies them.
    pub voter_constraints: Vec<ConstraintGroup>,
    /// The regions and the survival goal.
    pub regions: Option<Arc<RegionConfig>>,
    /// No explicit constraints override those that follow from `regions`.
    pub is_derived: bool,
}

impl Default for ResolvedZoneConfig {
    fn default() -> Self {
        ResolvedZoneConfig {
            replicas: 3,
            voters: None,
            constraints: Vec::new(),
            lease_preferences: Vec::new(),
            range_bytes_max: SEGMENT_BYTES,
            segments_max: 1,
            garbage_age: None,
            voter_constraints: Vec::new(),
            regions: None,
            is_derived: false,
        }
    }
}

impl ResolvedZoneConfig {
    /// Returns this configuration with the overrides in `rule`.
    pub fn with(&self, rule: &ZoneConfig) -> ResolvedZoneConfig {
        let inherited = || self.regions.clone().filter(|_| rule.home.is_some());
        match rule.regions.clone().map(Arc::new).or_else(inherited) {
            Some(regions) => self.derive(regions, rule).with_explicit(rule),
            None => self.with_explicit(rule),
        }
    }

    /// Replaces the placement with the one that follows from regions (PLACEMENT-ZONE-CONFIG-4).
    fn derive(&self, config: Arc<RegionConfig>, rule: &ZoneConfig) -> ResolvedZoneConfig {
        let home = config.home(rule.home.as_deref());
        let voters = rule.voters.map_or(self.votes().max(config.goal().voters()), |n| n as usize);
        // With one vote short of a majority at home, the first reply from another region commits.
        let at_home = if config.survives_region { (voters / 2).max(1) } else { voters };
        let others = || config.regions.iter().filter(|region| *region != home);
        let one_in = |region: &String| ConstraintGroup::in_region(region, 1);
        let mut voter_constraints = vec![ConstraintGroup::in_region(home, at_home)];
        voter_constraints.extend(others().take(voters.saturating_sub(at_home)).map(one_in));
        ResolvedZoneConfig {
            replicas: voters.max(at_home + others().count()),
            voters: Some(voters),
            constraints: config.regions.iter().map(one_in).collect(),
            voter_constraints,
            lease_preferences: vec![ConstraintGroup::in_region(home, 0)],
            regions: Some(config.clone()),
            is_derived: true,
            ..*self
        }
    }

    fn with_explicit(&self, rule: &ZoneConfig) -> ResolvedZoneConfig {
        let demands = |configured: &Option<ConstraintGroups>, old: &Vec<ConstraintGroup>| {
            configured.as_ref().map_or(old, |d| &d.all).clone()
        };
        ResolvedZoneConfig {
            replicas: rule.replicas.map_or(self.replicas, |replicas| replicas as usize),
            voters: rule.voters.map(|voters| voters as usize).or(self.voters),
            constraints: demands(&rule.constraints, &self.constraints),
            lease_preferences: demands(&rule.lease_preferences, &self.lease_preferences),
            range_bytes_max: rule.range_bytes_max.unwrap_or(self.range_bytes_max),
            segments_max: if rule.range_bytes_max.is_some() { 1 } else { self.segments_max },
            garbage_age: rule.garbage_seconds.map(Duration::from_secs).or(self.garbage_age),
            voter_constraints: demands(&rule.voter_constraints, &self.voter_constraints),
            regions: self.regions.clone(),
            is_derived: self.is_derived
                && rule.constraints.is_none()
                && rule.voter_constraints.is_none(),
        }
    }

    /// Returns the size above which a range has several segments.
    pub fn segment_bytes(&self) -> u64 {
        self.range_bytes_max.min(SEGMENT_BYTES)
    }

    /// Returns the limits of a range with `key`.
    pub fn size_limits(&self, key: &[u8]) -> SizeLimits {
        let keeps_database = self.segments_max > 1 && key.first() >= Some(&DATA_PREFIX);
        let range = self.range_bytes_max * if keeps_database { self.segments_max } else { 1 };
        SizeLimits { segment: self.segment_bytes(), range, keeps_database }
    }

    /// Returns the voter count, rounded down to odd: with two voters, either failure blocks the
    /// range.
    pub fn votes(&self) -> usize {
        let voters = self.voters.unwrap_or(self.replicas).min(self.replicas);
        voters - usize::from(voters > 0 && voters.is_multiple_of(2))
    }

    /// Returns true if a node with this locality may hold a replica.
    pub fn allows(&self, place: &Locality) -> bool {
        let regions = self.regions.as_ref().filter(|_| self.is_derived);
        regions.is_none_or(|all| place.region().is_some_and(|region| all.contains(region)))
            && self.constraints.iter().all(|one| one.replicas != 0 || one.is_met_by(place))
    }

    /// Returns each voter constraint with the number of voters that it asks for.
    pub fn voter_demands(&self) -> impl Iterator<Item = (usize, &ConstraintGroup)> {
        self.voter_constraints.iter().map(|demand| match demand.replicas {
            0 => (self.votes(), demand),
            count => (count as usize, demand),
        })
    }

    /// Returns true if no region may have a majority of the voters.
    pub fn must_survive_region(&self) -> bool {
        self.is_derived && self.regions.as_ref().is_some_and(|config| config.survives_region)
    }

    /// Ranks a locality by lease preference. Zero is best.
    pub fn rank(&self, place: &Locality) -> usize {
        let met = self.lease_preferences.iter().position(|demand| demand.is_met_by(place));
        met.unwrap_or(self.lease_preferences.len())
    }

    /// Describes the requirements that nodes with these localities cannot satisfy.
    pub fn unmet(&self, places: &[Locality]) -> Vec<String> {
        let mut unmet = Vec::new();
        let is_allowed = |place: &&Locality| self.allows(place);
        let allowed = places.iter().filter(is_allowed).count();
        if allowed < self.replicas {
            unmet.push(format!("{} replicas on {allowed} nodes", self.replicas));
        }
        for demand in self.constraints.iter().filter(|demand| demand.replicas != 0) {
            let there = places.iter().filter(is_allowed).filter(|p| demand.is_met_by(p)).count();
            if there < demand.replicas as usize {
                unmet.push(format!("{} replicas at {demand} on {there} nodes", demand.replicas));
            }
        }
        for (wanted, demand) in self.voter_demands() {
            let there = places.iter().filter(is_allowed).filter(|p| demand.is_met_by(p)).count();
            if there < wanted {
                unmet.push(format!("{wanted} voters at {demand} on {there} nodes"));
            }
        }
        if !self.lease_preferences.is_empty()
            && places.iter().all(|place| self.rank(place) == self.lease_preferences.len())
        {
            unmet.push("a lease at a place that is preferred".into());
        }
        unmet
    }
}

impl From<&ResolvedZoneConfig> for ZoneConfig {
    /// Converts a resolved configuration to an explicit one.
    fn from(terms: &ResolvedZoneConfig) -> ZoneConfig {
        ZoneConfig {
            replicas: Some(terms.replicas as u32),
            constraints: Some(ConstraintGroups { all: terms.constraints.clone() }),
            lease_preferences: Some(ConstraintGroups { all: terms.lease_preferences.clone() }),
            range_bytes_max: Some(terms.range_bytes_max),
            garbage_seconds: terms.garbage_age.map(|age| age.as_secs()),
            voters: terms.voters.map(|voters| voters as u32),
            voter_constraints: (!terms.voter_constraints.is_empty())
                .then(|| ConstraintGroups { all: terms.voter_constraints.clone() }),
            ..ZoneConfig::default()
        }
    }
}

/// Resolved zone configurations for the entire keyspace.
#[derive(Clone, Debug, PartialEq)]
pub struct ZoneConfigMap {
    base: Arc<ResolvedZoneConfig>,
    /// Start keys and configurations of contiguous spans that cover all keys.
    parts: Vec<(Bytes, Arc<ResolvedZoneConfig>)>,
    spread: Spread,
}

impl Default for ZoneConfigMap {
    fn default() -> Self {
        ZoneConfigMap::new(Arc::default(), Vec::new())
    }
}

impl ZoneConfigMap {
    /// Resolves `rules` over `base`. A partly overlapping span is clipped to its parent
    /// (PLACEMENT-ZONE-CONFIG-1).
    pub fn new(
        base: Arc<ResolvedZoneConfig>,
        mut rules: Vec<(Range<Bytes>, ZoneConfig)>,
    ) -> ZoneConfigMap {
        // Sort enclosing spans first.
        rules.sort_by(|(a, _), (b, _)| a.start.cmp(&b.start).then_with(|| b.end.cmp(&a.end)));
        let mut parts = vec![(Bytes::new(), base.clone())];
        let mut around: Vec<(Bytes, Arc<ResolvedZoneConfig>)> = Vec::new();
        let close = |around: &mut Vec<(Bytes, Arc<ResolvedZoneConfig>)>,
                     parts: &mut Vec<_>,
                     until: Option<&Bytes>| {
            while let Some((end, _)) = around.last()
                && until.is_none_or(|until| end <= until)
            {
                let end = end.clone();
                around.pop();
                parts.push((end, around.last().map_or(&base, |(_, terms)| terms).clone()));
            }
        };
        for (span, rule) in rules {
            if span.start >= span.end {
                continue;
            }
            close(&mut around, &mut parts, Some(&span.start));
            let (end, terms) = match around.last() {
                Some((end, terms)) => (span.end.min(end.clone()), terms.with(&rule)),
                None => (span.end, base.with(&rule)),
            };
            let terms = Arc::new(terms);
            parts.push((span.start, terms.clone()));
            around.push((end, terms));
        }
        close(&mut around, &mut parts, None);
        let mut all: Vec<(Bytes, Arc<ResolvedZoneConfig>)> = Vec::with_capacity(parts.len());
        for (start, terms) in parts {
            // The last entry for a start key wins.
            all.pop_if(|(last, _)| *last == start);
            if all.last().is_none_or(|(_, last)| *last != terms) {
                all.push((start, terms));
            }
        }
        ZoneConfigMap { base, parts: all, spread: Spread::default() }
    }

    /// Returns the default configuration.
    pub fn base(&self) -> &Arc<ResolvedZoneConfig> {
        &self.base
    }

    /// Returns the configuration for `key`.
    pub fn of(&self, key: &[u8]) -> &Arc<ResolvedZoneConfig> {
        let behind = self.parts.partition_point(|(start, _)| start <= key);
        self.parts.get(behind.saturating_sub(1)).map_or(&self.base, |(_, terms)| terms)
    }

    /// The lowest number of voters that any span asks for.
    pub(crate) fn fewest_voters(&self) -> usize {
        self.parts.iter().map(|(_, terms)| terms.votes()).min().unwrap_or(0)
    }

    /// Returns true if any span has a [`ZoneConfigMap::border`].
    pub fn has_borders(&self) -> bool {
        self.parts.len() > 1 || !self.spread.cuts.is_empty()
    }

    /// Returns the first key strictly inside the span at which the configuration changes
    /// (PLACEMENT-ZONE-CONFIG-2) or shards part (SPREAD-1).
    pub fn border(&self, start: &[u8], end: &[u8]) -> Option<&Bytes> {
        let behind = self.parts.partition_point(|(border, _)| border <= start);
        let change = self.parts.get(behind).map(|(border, _)| border);
        let cuts = &self.spread.cuts;
        let cut = cuts.get(cuts.partition_point(|cut| cut <= start));
        change.into_iter().chain(cut).min().filter(|border| *border < end)
    }

    /// Returns all [`ZoneConfigMap::border`]s of a span, in ascending order.
    pub(crate) fn borders<'m>(
        &'m self,
        start: &[u8],
        end: &'m [u8],
    ) -> impl Iterator<Item = &'m Bytes> + use<'m> {
        std::iter::successors(self.border(start, end), move |last| self.border(last, end))
    }

    /// Returns the longest GC TTL in the span, with `default_age` as the default
    /// (PLACEMENT-ZONE-CONFIG-2).
    pub fn garbage_age(&self, start: &[u8], end: &[u8], default_age: Duration) -> Duration {
        let behind = self.parts.partition_point(|(border, _)| border <= start);
        let later = self.parts[behind..].iter().take_while(|(border, _)| border < end);
        let age = |terms: &ResolvedZoneConfig| terms.garbage_age.unwrap_or(default_age);
        later.map(|(_, terms)| age(terms)).fold(age(self.of(start)), Duration::max)
    }

    /// Returns the shortest GC TTL of any span, with `default_age` as the default.
    pub fn garbage_age_min(&self, default_age: Duration) -> Duration {
        let ages = self.parts.iter().map(|(_, terms)| terms.garbage_age.unwrap_or(default_age));
        ages.min().unwrap_or(default_age)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(
        start: &str,
        end: &str,
        replicas: u32,
        size: Option<u64>,
    ) -> (Range<Bytes>, ZoneConfig) {
        let replicas = (replicas > 0).then_some(replicas);
        let rule = ZoneConfig { replicas, range_bytes_max: size, ..ZoneConfig::default() };
        (Bytes::copy_from_slice(start.as_bytes())..Bytes::copy_from_slice(end.as_bytes()), rule)
    }

    #[test]
    fn inner_span_inherits_unset_fields() {
        let rules = vec![
            rule("m", "n", 7, None),
            rule("b", "y", 5, None),
            rule("m", "p", 0, Some(9)),
            rule("", "\u{7f}", 0, Some(8)),
            rule("p", "q", 5, Some(8)),
        ];
        let rules = ZoneConfigMap::new(Arc::default(), rules);
        let of = |key: &str| {
            let terms = rules.of(key.as_bytes());
            (terms.replicas, terms.range_bytes_max)
        };
        assert_eq!(of("a"), (3, 8));
        assert_eq!([of("b"), of("l"), of("p"), of("x")], [(5, 8); 4]);
        assert_eq!([of("m"), of("mm"), of("n"), of("oz")], [(7, 9), (7, 9), (5, 9), (5, 9)]);
        assert_eq!([of("y"), of("~")], [(3, 8); 2]);
        let border = |start: &str, end: &str| {
            let border = rules.border(start.as_bytes(), end.as_bytes());
            border.map(|key| String::from_utf8_lossy(key).into_owned())
        };
        // The span at p has its parent's configuration.
        let found = ["a", "b", "m", "n", "p"].map(|start| border(start, "z").unwrap_or_default());
        assert_eq!(found, ["b", "m", "n", "p", "y"]);
        assert_eq!([border("p", "y"), border("y", "z"), border("b", "m")], [None, None, None]);
    }

    #[test]
    fn a_constraint_is_a_sign_and_a_tier() {
        let constraint: Constraint = " -region=eu".parse().unwrap();
        assert_eq!((constraint.to_string(), constraint.is_forbidden), ("-region=eu".into(), true));
        for bad in ["region=eu", "+ssd", "+", "", "+a=b,c=d", "é"] {
            assert!(bad.parse::<Constraint>().is_err(), "{bad}");
        }
    }

    #[test]
    fn unsatisfiable_configuration_is_reported() {
        let demand = |replicas, tier: &str, is_forbidden| ConstraintGroup {
            replicas,
            constraints: vec![Constraint { tier: tier.into(), is_forbidden }],
        };
        let places = ["region=eu,zone=a", "region=eu,zone=b", "region=us"].map(Locality::known);
        let terms = ResolvedZoneConfig {
            constraints: vec![demand(1, "region=eu", false), demand(0, "zone=b", true)],
            lease_preferences: vec![demand(0, "region=us", false), demand(0, "zone=a", false)],
            ..ResolvedZoneConfig::default()
        };
        assert_eq!(terms.unmet(&places), ["3 replicas on 2 nodes"]);
        assert_eq!(places.iter().map(|place| terms.rank(place)).collect::<Vec<_>>(), [1, 2, 0]);
        assert_eq!(terms.unmet(&places[1..2]).len(), 3);
        let far = ResolvedZoneConfig {
            replicas: 1,
            constraints: vec![demand(2, "region=us", false)],
            ..terms
        };
        assert_eq!(far.unmet(&places), ["2 replicas at +region=us on 1 nodes"]);
    }
}
