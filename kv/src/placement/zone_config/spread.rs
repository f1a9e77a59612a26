//! The rules whose meaning depends on the nodes: shards, and spans with a replica on every node.
//!
//! ```text
//!  16 shards on   0 1 2 3 4 5 6 7 8 9 a b c d e f
//!  one node       no boundary
//!  three nodes    |   |   |   |   |   |   |   |   |
//!  six nodes      | | | | | | | | | | | | | | | | |
//! ```
//!
//! - SPREAD-1. The cuts between shards are borders, so ranges split there and do not merge again.
//!   Balancing spreads the ranges of one database's shards as it does those of one table.
//! - SPREAD-2. The cuts for more nodes include those for fewer, so growth only splits.
//! - SPREAD-3. Neither kind of rule divides a range unless that lets more nodes have the data.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::{ResolvedZoneConfig, ZoneConfig, ZoneConfigMap};
use crate::placement::locality::Locality;

/// The shards of a database get at most this many ranges for each node, until load or size needs more.
const RANGES_PER_NODE: usize = 4;
/// The most replicas of a range: `service::PLACES_MAX`.
const REPLICAS_MAX: usize = 16;

/// How a span is divided into shards, which few transactions span.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ShardKeys {
    /// The first key of each shard, ascending.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub starts: Vec<Bytes>,
    /// Further keys at which a range begins in any cluster.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub isolated: Vec<Bytes>,
}

impl ShardKeys {
    /// Returns the keys at which ranges begin. A power of two of them are shards (SPREAD-2).
    fn cuts(&self, nodes: usize) -> impl Iterator<Item = &Bytes> {
        let shards = self.starts.len();
        let ranges = shards.min(1 << (nodes * RANGES_PER_NODE).ilog2());
        (0..ranges).map(move |at| &self.starts[at * shards / ranges]).chain(&self.isolated)
    }
}

/// The part of a [`ZoneConfigMap`] that follows from such rules. It is empty without them.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Spread {
    /// What the map was made from.
    rules: Vec<(Range<Bytes>, ZoneConfig)>,
    nodes: Vec<Locality>,
    /// These three are ascending.
    pub(super) cuts: Vec<Bytes>,
    sharded: Vec<Range<Bytes>>,
    everywhere: Vec<Range<Bytes>>,
}

fn position(spans: &[Range<Bytes>], key: &[u8]) -> Option<usize> {
    let at = spans.partition_point(|span| span.end <= key);
    spans.get(at).is_some_and(|span| span.start <= key).then_some(at)
}

impl ZoneConfigMap {
    /// Like [`ZoneConfigMap::new`], for a cluster whose members have these localities.
    pub fn among(
        base: Arc<ResolvedZoneConfig>,
        mut rules: Vec<(Range<Bytes>, ZoneConfig)>,
        nodes: Vec<Locality>,
    ) -> ZoneConfigMap {
        if !rules.iter().any(|(_, rule)| rule.shards.is_some() || rule.is_everywhere) {
            return ZoneConfigMap::new(base, rules);
        }
        rules.sort_by(|a, b| a.0.start.cmp(&b.0.start));
        let plain = ZoneConfigMap::new(base.clone(), rules.clone());
        let mut spread = Spread { rules: rules.clone(), nodes, ..Spread::default() };
        for (span, rule) in &mut rules {
            if rule.shards.is_none() && !rule.is_everywhere {
                continue;
            }
            let terms = plain.of(&span.start);
            let allowed = spread.nodes.iter().filter(|node| terms.allows(node)).count();
            if allowed < 2 {
                continue;
            }
            if let Some(shards) = &rule.shards {
                spread.cuts.extend(shards.cuts(allowed).chain([&span.end]).cloned());
                spread.sharded.push(span.clone());
                continue;
            }
            spread.everywhere.push(span.clone());
            // The further replicas do not vote, so they delay no write.
            if allowed.min(REPLICAS_MAX) > terms.replicas {
                rule.replicas.get_or_insert(allowed.min(REPLICAS_MAX) as u32);
                rule.voters.get_or_insert(terms.votes() as u32);
            }
        }
        spread.cuts.sort_unstable();
        ZoneConfigMap { spread, ..ZoneConfigMap::new(base, rules) }
    }

    /// Returns the map for the present `nodes`, if it may differ from this one.
    pub(crate) fn renewed(&self, nodes: impl FnOnce() -> Vec<Locality>) -> Option<ZoneConfigMap> {
        let nodes = (!self.spread.rules.is_empty()).then(nodes)?;
        (nodes != self.spread.nodes)
            .then(|| ZoneConfigMap::among(self.base.clone(), self.spread.rules.clone(), nodes))
    }

    /// Numbers the set of shards that has a key, if they spread over several nodes.
    pub(crate) fn shards_at(&self, key: &[u8]) -> Option<usize> {
        position(&self.spread.sharded, key)
    }

    /// Returns true if only balancing places the lease of the range at `key`. A shard's lease would
    /// otherwise stay with its clients' node, and so would those of all other shards. It still follows
    /// its clients between regions, unless a preference has chosen the region.
    pub(crate) fn ignores_clients(&self, key: &[u8], has_regions: bool) -> bool {
        self.shards_at(key).is_some() && !(has_regions && self.of(key).lease_preferences.is_empty())
    }

    /// Returns true if every replica should serve the reads of a key, under a read lease.
    pub fn is_everywhere(&self, key: &[u8]) -> bool {
        position(&self.spread.everywhere, key).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(shards: u8, nodes: usize) -> ZoneConfigMap {
        let starts = (0..shards).map(|shard| vec![b's', shard].into()).collect();
        let shards = Some(ShardKeys { starts, isolated: Vec::new() });
        let rules = vec![
            ("s".into().."t".into(), ZoneConfig { shards, ..ZoneConfig::default() }),
            ("e".into().."f".into(), ZoneConfig { is_everywhere: true, ..ZoneConfig::default() }),
        ];
        ZoneConfigMap::among(Arc::default(), rules, vec![Locality::default(); nodes])
    }

    #[test]
    fn growth_only_adds_cuts() {
        assert!(!map(64, 1).has_borders());
        let ranges = |nodes| map(64, nodes).spread.cuts.len() - 1;
        assert_eq!([2, 3, 6, 8, 100].map(ranges), [8, 8, 16, 32, 64]);
        for (shards, nodes) in (1..70).flat_map(|shards| (2..20).map(move |n| (shards, n))) {
            let more = map(shards, nodes + 1).spread.cuts;
            assert!(map(shards, nodes).spread.cuts.iter().all(|cut| more.contains(cut)));
        }
        let grown = map(64, 1).renewed(|| vec![Locality::default(); 6]);
        assert_eq!(grown, Some(map(64, 6)));
    }

    #[test]
    fn a_span_gets_its_own_range_only_for_further_replicas() {
        let terms = |nodes| {
            let map = map(4, nodes);
            (map.of(b"e").replicas, map.of(b"e").votes(), map.border(b"a", b"g").is_some())
        };
        assert_eq!([3, 6, 100].map(terms), [(3, 3, false), (6, 3, true), (16, 3, true)]);
    }
}
