//! Cuts spans into parts of similar size, each at one leaseholder.
//!
//! A claim costs two commits in the catalog's range. A part therefore has several ranges, and the
//! number of claims depends on the nodes, not on the ranges. Each segment of a large range counts as
//! a range.

use std::ops::Range;

use bytes::Bytes;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::db::Db;

use super::round::{Part, Span};

/// With several parts each, a fast node can take some from a slow one.
pub(super) const PARTS_PER_NODE: usize = 3;

/// The parts of a round, and the key at which the next round starts, if one is needed.
pub struct Cut {
    /// The parts.
    pub parts: Vec<Part>,
    /// The first key that they leave out.
    pub next: Option<Bytes>,
}

/// Returns the weight at which each of `count` parts is full.
pub(super) fn part_weight(total: u64, count: usize) -> u64 {
    total.div_ceil(count as u64)
}

/// Returns about `count` parts of ascending spans that lie in their first `limit` ranges.
pub(super) async fn by_range(
    db: &Db,
    spans: &[Range<Bytes>],
    (count, limit): (usize, usize),
) -> SqlResult<Cut> {
    // One part for each range, and the end of the last range.
    let mut ranges = Vec::<Part>::new();
    let mut range_end = Bytes::new();
    for span in spans {
        let mut start = span.start.clone();
        while start < span.end {
            if start >= range_end {
                if ranges.len() >= limit {
                    return Ok(Cut { parts: grouped(ranges, count), next: Some(start) });
                }
                let range = db.segment(start.clone()).await.or_sql()?;
                let weight = range.bytes + 1;
                ranges.push(Part { spans: Vec::new(), node: range.lease_holder, weight });
                range_end = range.end;
            }
            let end = range_end.clone().min(span.end.clone());
            if let Some(range) = ranges.last_mut() {
                range.spans.push(Span { start, end: end.clone() });
            }
            start = end;
        }
    }
    Ok(Cut { parts: grouped(ranges, count), next: None })
}

/// Joins ascending ranges that have one leaseholder, as far as they fit into a part.
fn grouped(ranges: Vec<Part>, count: usize) -> Vec<Part> {
    let full = part_weight(ranges.iter().map(|range| range.weight).sum(), count);
    let mut parts: Vec<Part> = Vec::new();
    for range in ranges {
        let last = parts.iter_mut().rfind(|part| part.node == range.node);
        let Some(part) = last.filter(|part| part.weight + range.weight / 2 < full) else {
            parts.push(range);
            continue;
        };
        part.weight += range.weight;
        for span in range.spans {
            match part.spans.last_mut() {
                Some(last) if last.end == span.start => last.end = span.end,
                _ => part.spans.push(span),
            }
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_have_one_leaseholder_and_similar_sizes() {
        let node_of = |number: u8| u64::from(number / 2 % 6 + 1);
        let range = |number: u8| {
            let [start, end] = [number, number + 1].map(|key| Bytes::from(vec![key]));
            Part { spans: vec![Span { start, end }], node: node_of(number), weight: 100 }
        };
        let parts = grouped((0..108).map(range).collect(), 18);
        assert_eq!(parts.len(), 18);
        let mut covered = Vec::new();
        for part in &parts {
            assert_eq!((part.weight, part.spans.len()), (600, 3));
            let keys = part.spans.iter().flat_map(|span| span.start[0]..span.end[0]);
            assert!(keys.clone().all(|key| node_of(key) == part.node));
            covered.extend(keys);
        }
        covered.sort_unstable();
        assert_eq!(covered, Vec::from_iter(0..108));
    }
}
