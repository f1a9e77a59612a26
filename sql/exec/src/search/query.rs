//! Conditions on the terms of a row.

use std::ops::Range;

use bytes::Bytes;

use super::key::TermSpace;

/// Further conditions of a conjunction rarely save as many row fetches as they cost.
const MAX_CONJUNCTS: usize = 8;
/// Deeper parts of a search value are left to the recheck.
pub(super) const MAX_DEPTH: usize = 24;

pub(crate) enum Query {
    /// The index cannot rule out any row.
    Unrestricted,
    /// The row has an entry in one of the spans.
    Entries {
        spans: Vec<Range<Bytes>>,
        /// The offset of the term in their keys.
        start: usize,
        /// There is only one term, so the entries are in primary key order.
        is_ordered: bool,
        /// The other parts of its conjunction probably remove the same rows.
        is_redundant: bool,
    },
    /// The row has none of the `Entries`. Their terms must be neither hashed nor truncated.
    Without(Box<Query>),
    /// At least this many of the parts hold, and at least one. No part is `Unrestricted`.
    AtLeast(usize, Vec<Query>),
}

impl Query {
    pub(crate) const NOTHING: Query = Query::AtLeast(1, Vec::new());

    pub(super) fn term(space: &TermSpace, term: &[u8]) -> Query {
        Query::Entries {
            spans: vec![space.span(term)],
            start: space.start.len(),
            is_ordered: true,
            is_redundant: false,
        }
    }

    pub(super) fn spans(space: &TermSpace, mut spans: Vec<Range<Bytes>>) -> Query {
        spans.retain(|span| span.start < span.end);
        Query::Entries { spans, start: space.start.len(), is_ordered: false, is_redundant: false }
    }

    pub(super) fn at_least(count: usize, mut parts: Vec<Query>) -> Query {
        let known = parts.extract_if(.., |part| matches!(part, Query::Unrestricted)).count();
        match count.saturating_sub(known) {
            0 => Query::Unrestricted,
            count if count > parts.len() => Query::NOTHING,
            _ if parts.len() == 1 => parts.remove(0),
            count => Query::AtLeast(count, parts),
        }
    }

    pub(crate) fn any(parts: Vec<Query>) -> Query {
        Query::at_least(1, parts)
    }

    pub(crate) fn all(mut parts: Vec<Query>) -> Query {
        parts.retain(|part| !matches!(part, Query::Unrestricted));
        Query::at_least(parts.len(), parts)
    }

    /// Like [`Self::all`] for redundant parts, such as overlapping trigrams. Keeps only a sample.
    pub(super) fn sample_of_all(mut parts: Vec<Query>) -> Query {
        for part in &mut parts {
            if let Query::Entries { is_redundant, .. } = part {
                *is_redundant = true;
            }
        }
        let step = parts.len().div_ceil(MAX_CONJUNCTS).max(1);
        Query::all(parts.into_iter().step_by(step).collect())
    }
}
