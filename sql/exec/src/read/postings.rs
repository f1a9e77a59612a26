//! Finds the rows that may satisfy a [`Query`].
//!
//! One request reads the start of every posting list, which shows how dense each is. The sparsest
//! lists that cover the query supply the candidates. The others remove candidates, and are read only
//! while that is cheaper than fetching the rows or looking up their entries. Lists stay packed
//! unless they supply candidates.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use sql_values::memory::Reservation;

use super::posting_list::List;
use crate::context::Run;
use crate::pushdown::EntryReader;
use crate::search::Query;
use crate::search::key::{RowKey, suffix};
use crate::search::packed::Packer;

/// The entries that the first request reads of each span, and its most spans.
const FIRST_ENTRIES: usize = 16;
const SPANS_PER_REQUEST: usize = 256;
/// Fetching a row costs about as much as reading this many entries, if most of them are cached.
const ENTRIES_PER_FETCH: usize = 64;
/// The same for a redundant list, which is less likely to be cached.
const REDUNDANT_ENTRIES_PER_FETCH: usize = 32;
/// The same for looking up one entry.
const ENTRIES_PER_LOOKUP: usize = 16;
/// This many entries that are known to be cached count as one, because a search skips most of them.
const CACHED_PER_ENTRY: usize = 8;
/// Below this many candidates, a redundant list is read only if its first entries remove some.
const MANY_CANDIDATES: usize = 512;
/// This many candidates are not worth another request.
const FEW_CANDIDATES: usize = 8;
/// A conjunction may start from this many times the candidates that it may end with.
const INTERSECTION_FACTOR: usize = 8;
/// The memory of a key in a list and in the copies that are merged, without a long key's bytes.
const KEY_BYTES: usize = 4 * size_of::<RowKey>();

enum Tree {
    List(usize),
    /// The rows that a list lacks. It supplies no candidates.
    Without(usize),
    AtLeast(usize, Vec<Tree>),
}

/// Orders lists by their likely length: complete ones first, then by how far their first page goes.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Size {
    Known(usize),
    Reaches(Reverse<RowKey>),
    Unbounded,
}

struct Search {
    lists: Vec<List>,
    held: Reservation,
    is_out_of_memory: bool,
    saves_all_fetches: bool,
    /// No candidate was kept merely because a list was left unread.
    is_exact: bool,
}

/// What a search is worth to its scan.
#[derive(Clone, Copy)]
pub(super) struct Budget {
    /// The most candidates.
    pub(super) max_rows: usize,
    /// An exact result needs no row fetches.
    pub(super) saves_all_fetches: bool,
    /// The scan needs only this many first rows of an exact result.
    pub(super) limit: Option<usize>,
}

/// Returns a superset of the matching rows in key order, and whether all of them match the query.
/// Returns `None` if it would have more than `max_rows` or need too much memory.
pub(super) async fn candidates(
    query: Query,
    Budget { max_rows, saves_all_fetches, limit }: Budget,
    run: &mut Run<'_>,
) -> SqlResult<Option<(Vec<RowKey>, bool)>> {
    let held = run.shared.pool.reserve();
    let lists = Vec::new();
    let mut spans = Vec::new();
    let mut search =
        Search { lists, held, is_out_of_memory: false, saves_all_fetches, is_exact: true };
    let Some(mut tree) = search.add(query, &mut spans) else { return Ok(None) };
    for part in spans.chunks(SPANS_PER_REQUEST) {
        run.step().await?;
        let ranges: Vec<_> = part.iter().map(|(_, span)| span.clone()).collect();
        let pages = run.txn.scan_spans(&ranges, FIRST_ENTRIES).await.or_sql()?;
        for ((at, _), (page, rest)) in part.iter().zip(pages) {
            if search.held.grow(page.bytes() + page.len() * KEY_BYTES).is_err() {
                return Ok(None);
            }
            let list = &mut search.lists[*at];
            let mut packer = Packer::default();
            for (key, _) in page.iter() {
                packer.push(suffix(key, list.start)?);
            }
            list.push(Arc::new(packer.finish()));
            list.unread.extend(rest.map(|rest| EntryReader::new(rest, list.start, false)));
        }
    }
    for list in &mut search.lists {
        list.is_charged = list.is_complete();
        list.sort_if_complete();
    }
    if let (&Tree::List(at), Some(limit)) = (&tree, limit)
        && search.lists[at].is_ordered()
        && limit <= max_rows
    {
        while search.lists[at].len < limit && search.extend(at, run).await? {}
        if search.lists[at].len >= limit {
            return Ok(search.charge_keys(at, run).then(|| (search.lists[at].keys(), true)));
        }
    }
    search.sort_by_size(&mut tree);
    let keys = search.generate(&tree, max_rows, run).await?;
    Ok(keys.map(|keys| (keys, search.is_exact)))
}

impl Search {
    fn add(&mut self, query: Query, all: &mut Vec<(usize, Range<Bytes>)>) -> Option<Tree> {
        match query {
            Query::Unrestricted => None,
            Query::Entries { spans, start, is_ordered, is_redundant } => {
                let at = self.lists.len();
                let prefix = spans.first().filter(|_| is_ordered).map(|span| span.start.clone());
                all.extend(spans.into_iter().map(|span| (at, span)));
                self.lists.push(List::new(start, prefix, is_redundant));
                Some(Tree::List(at))
            }
            Query::Without(entries) => match self.add(*entries, all)? {
                Tree::List(at) => Some(Tree::Without(at)),
                _ => None,
            },
            Query::AtLeast(count, parts) => {
                let parts = parts.into_iter().map(|part| self.add(part, all));
                Some(Tree::AtLeast(count, parts.collect::<Option<_>>()?))
            }
        }
    }

    /// Puts the smallest parts first, and returns the size of the largest list that must be read.
    fn sort_by_size(&self, tree: &mut Tree) -> Size {
        match tree {
            Tree::Without(_) => Size::Unbounded,
            Tree::List(at) => match &self.lists[*at] {
                list if list.is_complete() => Size::Known(list.len),
                list => {
                    let last = list.last().filter(|_| list.is_ordered());
                    Size::Reaches(Reverse(last.unwrap_or_default()))
                }
            },
            Tree::AtLeast(count, parts) => {
                let sized = |mut part| (self.sort_by_size(&mut part), part);
                let mut all: Vec<_> = parts.drain(..).map(sized).collect();
                all.sort_by(|a, b| a.0.cmp(&b.0));
                let (sizes, sorted): (Vec<_>, Vec<_>) = all.into_iter().unzip();
                *parts = sorted;
                sizes.into_iter().nth_back(*count - 1).unwrap_or(Size::Known(0))
            }
        }
    }

    /// Reads more of a list. Returns false if it is complete or memory is short.
    async fn extend(&mut self, at: usize, run: &mut Run<'_>) -> SqlResult<bool> {
        let list = &mut self.lists[at];
        let Some(reader) = list.unread.last_mut().filter(|_| !self.is_out_of_memory) else {
            return Ok(false);
        };
        let (blocks, cached) = reader.next_keys(run).await?;
        list.unread.pop_if(|reader| reader.is_done());
        list.cached += cached;
        let bytes = blocks.iter().map(|block| block.bytes()).sum();
        blocks.into_iter().for_each(|block| list.push(block));
        self.charge(bytes, run);
        // A list that cannot be sorted must not count as complete.
        let is_due = self.lists[at].is_complete() && !self.lists[at].is_ordered();
        if is_due && !self.charge_keys(at, run) {
            self.lists[at].is_abandoned = true;
        }
        self.lists[at].sort_if_complete();
        Ok(true)
    }

    fn charge(&mut self, bytes: usize, run: &Run<'_>) {
        self.is_out_of_memory |= self.held.grow(bytes).is_err()
            || self.held.bytes() > run.shared.pool.buffer_limit() / 2;
    }

    /// Reserves the memory for unpacking a list. Returns false if that is short.
    fn charge_keys(&mut self, at: usize, run: &Run<'_>) -> bool {
        let list = &mut self.lists[at];
        let bytes = list.len * KEY_BYTES + list.key_bytes();
        list.is_charged = list.is_charged
            || self.held.bytes() + bytes <= run.shared.pool.buffer_limit() / 2
                && self.held.grow(bytes).is_ok();
        list.is_charged
    }

    /// Returns the sorted candidates of a tree, unless there are more than `most`.
    fn generate<'f>(
        &'f mut self,
        tree: &'f Tree,
        most: usize,
        run: &'f mut Run<'_>,
    ) -> BoxFuture<'f, SqlResult<Option<Vec<RowKey>>>> {
        Box::pin(async move {
            let (count, parts) = match tree {
                Tree::AtLeast(count, parts) => (*count, parts),
                Tree::Without(_) => return Ok(None),
                Tree::List(at) => {
                    while self.lists[*at].len <= most && self.extend(*at, run).await? {}
                    let list = &self.lists[*at];
                    let fits = list.is_complete() && list.len <= most && self.charge_keys(*at, run);
                    return Ok(fits.then(|| self.lists[*at].keys()));
                }
            };
            // A row that is in `count` parts is in one of any `parts.len() - count + 1`.
            let mut needed = (parts.len() + 1).saturating_sub(count);
            let each = if count > 1 { most.saturating_mul(INTERSECTION_FACTOR) } else { most };
            let mut keys = Vec::new();
            let mut others = Vec::new();
            for part in parts {
                if needed > 0
                    && let Some(found) = self.generate(part, each, run).await?
                {
                    keys.extend(found);
                    needed -= 1;
                } else if others.len() + 1 < count {
                    others.push(part);
                } else {
                    return Ok(None);
                }
            }
            keys.sort();
            let (keys, hits): (Vec<&RowKey>, Vec<usize>) =
                keys.chunk_by(RowKey::eq).map(|same| (&same[0], same.len())).unzip();
            let verdicts = self.count_hits(&keys, hits, count, &others, run).await?;
            let kept = keys.into_iter().zip(verdicts).filter(|(_, is_kept)| *is_kept);
            let kept: Vec<RowKey> = kept.map(|(key, _)| key.clone()).collect();
            Ok((kept.len() <= most).then_some(kept))
        })
    }

    /// Returns for each sorted key whether `parts` may raise its `hits` to `count`.
    fn count_hits<'f>(
        &'f mut self,
        keys: &'f [&'f RowKey],
        mut hits: Vec<usize>,
        count: usize,
        parts: &'f [&'f Tree],
        run: &'f mut Run<'_>,
    ) -> BoxFuture<'f, SqlResult<Vec<bool>>> {
        Box::pin(async move {
            let mut open: Vec<usize> = (0..keys.len()).collect();
            for (done, part) in parts.iter().enumerate() {
                open.retain(|at| hits[*at] < count && hits[*at] + parts.len() - done >= count);
                run.ctx.eval.interrupt.spend_bytes(open.len())?;
                run.step().await?;
                let asked: Vec<&RowKey> = open.iter().map(|at| keys[*at]).collect();
                let verdicts = match part {
                    Tree::List(at) => self.probe(*at, false, &asked, run).await?,
                    Tree::Without(at) => self.probe(*at, true, &asked, run).await?,
                    Tree::AtLeast(count, parts) => {
                        let none = vec![0; asked.len()];
                        let parts = Vec::from_iter(parts);
                        self.count_hits(&asked, none, *count, &parts, run).await?
                    }
                };
                for (at, may_match) in open.iter().zip(verdicts) {
                    hits[*at] += usize::from(may_match);
                }
            }
            Ok(hits.into_iter().map(|hits| hits >= count).collect())
        })
    }

    /// Returns for each sorted key whether a list may have it or, if `is_negated`, may lack it.
    async fn probe(
        &mut self,
        at: usize,
        is_negated: bool,
        keys: &[&RowKey],
        run: &mut Run<'_>,
    ) -> SqlResult<Vec<bool>> {
        let mut verdicts = Vec::with_capacity(keys.len());
        let mut misses = 0;
        loop {
            let list = &self.lists[at];
            let decided = verdicts.len();
            list.decide(&keys[decided..], &mut verdicts);
            misses += verdicts[decided..].iter().filter(|has| **has == is_negated).count();
            let open = keys.len() - verdicts.len();
            let worth = if !list.is_ordered() {
                // An unordered list removes nothing before its end.
                keys.len() * ENTRIES_PER_FETCH
            } else if self.saves_all_fetches {
                keys.len() * ENTRIES_PER_LOOKUP
            } else if list.is_redundant && open < MANY_CANDIDATES {
                misses * REDUNDANT_ENTRIES_PER_FETCH
            } else {
                (misses + FEW_CANDIDATES) * ENTRIES_PER_FETCH
            };
            // The cached entries of an unordered list must still be sorted.
            let cheap = if list.is_ordered() { list.cached.min(list.len) } else { 0 };
            let spent = list.len - cheap + cheap / CACHED_PER_ENTRY;
            let saved = if self.saves_all_fetches && open > 0 { keys.len() } else { open };
            if saved > FEW_CANDIDATES && spent < worth && self.extend(at, run).await? {
                continue;
            }
            // The candidates are too sparse in this list. A lookup costs about as much as a fetch,
            // so it pays only if it leaves no row to fetch.
            if saved > FEW_CANDIDATES && self.saves_all_fetches && self.is_exact {
                self.lists[at].look_up(&keys[verdicts.len()..], &mut verdicts, run).await?;
            }
            self.is_exact &= verdicts.len() == keys.len();
            verdicts.iter_mut().for_each(|has| *has ^= is_negated);
            verdicts.resize(keys.len(), true);
            return Ok(verdicts);
        }
    }
}
