//! Finds the rows that may satisfy a [`Query`].
//!
//! One request reads the start of every posting list, which shows how dense each is. The sparsest
//! lists that cover the query supply the candidates. The others remove candidates, and are read only
//! while that is cheaper than fetching the rows.

use std::cmp::Reverse;
use std::ops::Range;

use bytes::Bytes;
use futures::future::BoxFuture;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use sql_values::memory::Reservation;

use crate::context::Run;
use crate::pushdown::EntryReader;
use crate::search::Query;
use crate::search::key::{RowKey, suffix};

/// The entries that the first request reads of each span, and its most spans.
const FIRST_ENTRIES: usize = 16;
const SPANS_PER_REQUEST: usize = 256;
/// Fetching a row costs about as much as reading this many entries, if most of them are cached.
const ENTRIES_PER_FETCH: usize = 64;
/// The same for a redundant list, which is less likely to be cached.
const REDUNDANT_ENTRIES_PER_FETCH: usize = 32;
/// Below this many candidates, a redundant list is read only if its first entries remove some.
const MANY_CANDIDATES: usize = 512;
/// This many candidates are not worth another request.
const FEW_CANDIDATES: usize = 8;
/// A conjunction may start from this many times the candidates that it may end with.
const INTERSECTION_FACTOR: usize = 8;
/// The memory of a key in a list and in the copies that are merged, without a long key's bytes.
const KEY_BYTES: usize = 4 * size_of::<RowKey>();

/// The rows with an entry in some spans.
struct List {
    /// Sorted and distinct if `is_ordered` or nothing is unread.
    keys: Vec<RowKey>,
    unread: Vec<EntryReader>,
    start: usize,
    is_ordered: bool,
    is_redundant: bool,
}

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
    let (lists, mut spans) = (Vec::new(), Vec::new());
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
            for (key, _) in page.iter() {
                list.keys.push(RowKey::new(suffix(key, list.start)?));
            }
            list.unread.extend(rest.map(|rest| EntryReader::new(rest, list.start, false)));
        }
    }
    search.lists.iter_mut().for_each(List::sort_if_complete);
    if let (&Tree::List(at), Some(limit)) = (&tree, limit)
        && search.lists[at].is_ordered
        && limit <= max_rows
    {
        while search.lists[at].keys.len() < limit && search.extend(at, run).await? {}
        if search.lists[at].keys.len() >= limit {
            return Ok(Some((search.lists.swap_remove(at).keys, true)));
        }
    }
    search.sort_by_size(&mut tree);
    let keys = search.generate(&tree, max_rows, run).await?;
    Ok(keys.map(|keys| (keys, search.is_exact)))
}

impl List {
    fn sort_if_complete(&mut self) {
        if self.unread.is_empty() && !self.is_ordered {
            self.keys.sort();
            self.keys.dedup();
        }
    }

    /// True if the keys read so far show whether the list has `key`.
    fn decides(&self, key: &RowKey) -> bool {
        self.unread.is_empty() || self.is_ordered && self.keys.last().is_some_and(|it| key <= it)
    }
}

impl Search {
    fn add(&mut self, query: Query, all: &mut Vec<(usize, Range<Bytes>)>) -> Option<Tree> {
        match query {
            Query::Unrestricted => None,
            Query::Entries { spans, start, is_ordered, is_redundant } => {
                let at = self.lists.len();
                all.extend(spans.into_iter().map(|span| (at, span)));
                let (keys, unread) = (Vec::new(), Vec::new());
                self.lists.push(List { keys, unread, start, is_ordered, is_redundant });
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
                list if list.unread.is_empty() => Size::Known(list.keys.len()),
                list => {
                    let last = list.keys.last().filter(|_| list.is_ordered);
                    Size::Reaches(Reverse(last.cloned().unwrap_or_default()))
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
        let List { keys, unread, .. } = &mut self.lists[at];
        let Some(reader) = unread.last_mut().filter(|_| !self.is_out_of_memory) else {
            return Ok(false);
        };
        let mut bytes = 0;
        let mut add = |key: &[u8], _: &[u8]| {
            bytes += KEY_BYTES + key.len();
            keys.push(RowKey::new(key));
        };
        reader.next(run, &mut add).await?;
        unread.pop_if(|reader| reader.is_done());
        self.lists[at].sort_if_complete();
        self.is_out_of_memory = self.held.grow(bytes).is_err()
            || self.held.bytes() > run.shared.pool.buffer_limit() / 2;
        Ok(true)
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
                    while self.lists[*at].keys.len() <= most && self.extend(*at, run).await? {}
                    let list = &self.lists[*at];
                    let fits = list.unread.is_empty() && list.keys.len() <= most;
                    return Ok(fits.then(|| list.keys.clone()));
                }
            };
            // A row that is in `count` parts is in one of any `parts.len() - count + 1`.
            let mut needed = (parts.len() + 1).saturating_sub(count);
            let each = if count > 1 { most.saturating_mul(INTERSECTION_FACTOR) } else { most };
            let (mut keys, mut others) = (Vec::new(), Vec::new());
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
                        let (none, parts) = (vec![0; asked.len()], Vec::from_iter(parts));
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
        let (mut verdicts, mut position, mut misses) = (Vec::with_capacity(keys.len()), 0, 0);
        loop {
            let list = &self.lists[at];
            while let Some(key) = keys.get(verdicts.len()).filter(|key| list.decides(key)) {
                position += list.keys[position..].iter().take_while(|own| own < key).count();
                let is_hit = (list.keys.get(position) == Some(*key)) != is_negated;
                misses += usize::from(!is_hit);
                verdicts.push(is_hit);
            }
            let open = keys.len() - verdicts.len();
            // An unordered list removes nothing before its end.
            let worth = if self.saves_all_fetches || !list.is_ordered {
                keys.len() * ENTRIES_PER_FETCH
            } else if list.is_redundant && open < MANY_CANDIDATES {
                misses * REDUNDANT_ENTRIES_PER_FETCH
            } else {
                (misses + FEW_CANDIDATES) * ENTRIES_PER_FETCH
            };
            let saved = if self.saves_all_fetches && open > 0 { keys.len() } else { open };
            let pays = saved > FEW_CANDIDATES && list.keys.len() < worth;
            if !pays || !self.extend(at, run).await? {
                self.is_exact &= open == 0;
                verdicts.resize(keys.len(), true);
                return Ok(verdicts);
            }
        }
    }
}
