//! The transaction dependency graph.

/// A set of kinds of dependencies, a bit each.
pub(super) type Kinds = u8;

/// The second transaction overwrote the first's write.
pub(super) const WW: Kinds = 1;
/// The second transaction read the first's write.
pub(super) const WR: Kinds = 2;
/// The second transaction overwrote a version that the first read.
pub(super) const RW: Kinds = 4;
/// One client ran the two transactions in this order.
pub(super) const PROCESS: Kinds = 8;
/// The first had ended before the second began.
pub(super) const REALTIME: Kinds = 16;
/// Like [`WW`], but with the register's version order inferred from real time.
pub(super) const WW_REALTIME: Kinds = 32;
/// Like [`RW`], but with the register's version order inferred from real time.
pub(super) const RW_REALTIME: Kinds = 64;

/// The edges that a walk may use. An edge in both `then` and `rw` counts as `then`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rule {
    /// Dependencies that may follow one another.
    pub(super) then: Kinds,
    /// Anti-dependencies.
    pub(super) rw: Kinds,
    /// Whether anti-dependencies may be adjacent. If not, the cycles violate snapshot isolation.
    pub(super) adjacent: bool,
}

/// A search state: a transaction, and whether an anti-dependency may follow.
type SearchState = usize;

fn place(txn: usize, free: bool) -> SearchState {
    2 * txn + usize::from(free)
}

/// A history's dependencies, as adjacency lists.
#[derive(Debug)]
pub(super) struct Graph {
    /// Where in `edges` those of each transaction begin.
    starts: Vec<usize>,
    edges: Vec<(u32, Kinds)>,
}

/// Buffers reused across searches.
pub(super) struct Scratch {
    /// For each place: the search that was there last, and where it came from.
    seen: Vec<(u32, u32)>,
    search: u32,
    queue: Vec<SearchState>,
    /// Edges looked at, in all searches.
    pub(super) steps: u64,
}

/// Maps each `SearchState` to its strongly connected component, or to zero if it is on no cycle.
pub(super) struct Sets(Vec<u32>);

impl Sets {
    /// Returns a transaction's component, or zero. `free` means an anti-dependency may follow.
    pub(super) fn of(&self, txn: usize, free: bool) -> u32 {
        self.0[place(txn, free)]
    }

    /// True iff there is no cycle.
    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(|set| *set == 0)
    }
}

impl Graph {
    /// Builds a graph of `txns` transactions, merging parallel edges and dropping self-loops.
    pub(super) fn new(txns: usize, mut edges: Vec<(usize, usize, Kinds)>) -> Graph {
        edges.retain(|(from, to, _)| from != to);
        edges.sort_unstable_by_key(|(from, to, _)| (*from, *to));
        edges.dedup_by(|next, kept| {
            let same = (next.0, next.1) == (kept.0, kept.1);
            if same {
                kept.2 |= next.2;
            }
            same
        });
        let mut starts = vec![0; txns + 1];
        edges.iter().for_each(|(from, _, _)| starts[from + 1] += 1);
        for txn in 0..txns {
            starts[txn + 1] += starts[txn];
        }
        let edges = edges.into_iter().map(|(_, to, kinds)| (narrow(to), kinds)).collect();
        Graph { starts, edges }
    }

    /// How many transactions there are.
    pub(super) fn len(&self) -> usize {
        self.starts.len() - 1
    }

    /// The dependencies upon a transaction.
    pub(super) fn from(&self, txn: usize) -> impl Iterator<Item = (usize, Kinds)> {
        let edges = &self.edges[self.starts[txn]..self.starts[txn + 1]];
        edges.iter().map(|(to, kinds)| (*to as usize, *kinds))
    }

    /// The kinds of the dependency of one transaction upon another.
    pub(super) fn kinds(&self, from: usize, to: usize) -> Kinds {
        self.from(from).find(|(other, _)| *other == to).map_or(0, |(_, kinds)| kinds)
    }

    /// Where a dependency leads from a place, if a walk may take it.
    fn step(rule: Rule, free: bool, (to, kinds): (u32, Kinds)) -> Option<SearchState> {
        if kinds & rule.then != 0 {
            Some(place(to as usize, true))
        } else if kinds & rule.rw != 0 && free {
            Some(place(to as usize, rule.adjacent))
        } else {
            None
        }
    }

    /// Computes the strongly connected components under `rule` (iterative Tarjan).
    pub(super) fn components(&self, rule: Rule) -> Sets {
        const NEW: u32 = 0;
        const DONE: u32 = u32::MAX;
        let places = 2 * self.len();
        // Each place's discovery index, later its low link.
        let mut low = vec![NEW; places];
        let mut sets = vec![0; places];
        let (mut found, mut set) = (0, 0);
        let mut path: Vec<(SearchState, usize, u32)> = Vec::new();
        let mut open: Vec<SearchState> = Vec::new();
        for root in 0..places {
            if low[root] != NEW {
                continue;
            }
            found += 1;
            low[root] = found;
            open.push(root);
            path.push((root, self.starts[root / 2], found));
            while let Some((at, cursor, number)) = path.last_mut() {
                let (at, number) = (*at, *number);
                if *cursor < self.starts[at / 2 + 1] {
                    let edge = self.edges[*cursor];
                    *cursor += 1;
                    let Some(next) = Self::step(rule, at % 2 == 1, edge) else { continue };
                    if low[next] == NEW {
                        found += 1;
                        low[next] = found;
                        open.push(next);
                        path.push((next, self.starts[next / 2], found));
                    } else if low[next] != DONE {
                        low[at] = low[at].min(low[next]);
                    }
                    continue;
                }
                path.pop();
                if let Some((before, _, _)) = path.last() {
                    low[*before] = low[*before].min(low[at]);
                }
                if low[at] != number {
                    continue;
                }
                // This is the root of a component. Pop its members.
                let first =
                    open.iter().rposition(|other| *other == at).expect("the root is on the stack");
                let members = open.split_off(first);
                set += u32::from(members.len() > 1);
                for member in &members {
                    low[*member] = DONE;
                    sets[*member] = if members.len() > 1 { set } else { 0 };
                }
            }
        }
        Sets(sets)
    }

    /// Finds the shortest path, including both ends, that stays in the start's component and skips
    /// `avoided`. `free` allows an anti-dependency first; `last` requires that one may follow.
    pub(super) fn walk(
        &self,
        (rule, sets): (Rule, &Sets),
        (from, free): (usize, bool),
        (to, last): (usize, bool),
        avoided: Option<usize>,
        scratch: &mut Scratch,
    ) -> Option<Vec<usize>> {
        scratch.search += 1;
        let Scratch { seen, search, queue, steps } = scratch;
        let set = sets.of(from, free);
        queue.clear();
        let start = place(from, free);
        seen[start] = (*search, narrow(start));
        queue.push(start);
        let mut next = 0;
        while let Some(at) = queue.get(next).copied() {
            next += 1;
            if at / 2 == to && (at % 2 == 1 || !last) {
                let mut walk = vec![to];
                let mut at = at;
                while at != start {
                    at = seen[at].1 as usize;
                    walk.push(at / 2);
                }
                walk.reverse();
                return Some(walk);
            }
            let edges = &self.edges[self.starts[at / 2]..self.starts[at / 2 + 1]];
            *steps += 1 + edges.len() as u64;
            for edge in edges {
                let Some(there) = Self::step(rule, at % 2 == 1, *edge) else { continue };
                let inside = sets.0[there] == set && Some(there / 2) != avoided;
                if inside && seen[there].0 != *search {
                    seen[there] = (*search, narrow(at));
                    queue.push(there);
                }
            }
        }
        None
    }

    /// Allocates search buffers for this graph.
    pub(super) fn scratch(&self) -> Scratch {
        Scratch { seen: vec![(0, 0); 2 * self.len()], search: 0, queue: Vec::new(), steps: 0 }
    }
}

fn narrow(number: usize) -> u32 {
    u32::try_from(number).expect("a history has fewer than two thousand million transactions")
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: Rule = Rule { then: WW | WR, rw: RW, adjacent: true };
    const SNAPSHOT: Rule = Rule { adjacent: false, ..ALL };

    fn sets(graph: &Graph, rule: Rule) -> usize {
        let Sets(mut sets) = graph.components(rule);
        sets.sort_unstable();
        sets.dedup();
        sets.iter().filter(|set| **set > 0).count()
    }

    #[test]
    fn cycles_are_found_by_their_rule() {
        // Write skew: two anti-dependencies in a row, all the way round.
        let skew = Graph::new(2, vec![(0, 1, RW), (1, 0, RW)]);
        assert_eq!((sets(&skew, ALL), sets(&skew, SNAPSHOT)), (1, 0));
        // A long fork: two, but never in a row.
        let fork = Graph::new(4, vec![(0, 2, WR), (2, 1, RW), (1, 3, WR), (3, 0, RW)]);
        assert_eq!((sets(&fork, ALL), sets(&fork, SNAPSHOT)), (1, 1));
        // A dependency that is both is not counted as the weaker.
        let both = Graph::new(2, vec![(0, 1, RW), (0, 1, WW), (1, 0, RW)]);
        assert_eq!((sets(&both, SNAPSHOT), both.kinds(0, 1)), (1, WW | RW));
        let none = Graph::new(3, vec![(0, 1, WW), (1, 2, WW), (0, 2, RW), (2, 2, WW)]);
        assert_eq!(sets(&none, ALL), 0);
    }

    #[test]
    fn walks_are_shortest_and_respect_edge_rules() {
        let edges = vec![
            (0, 1, RW),
            (1, 2, RW),
            (0, 3, WW),
            (3, 4, WW),
            (4, 2, WW),
            (2, 0, WW),
            (2, 5, WW),
        ];
        let graph = Graph::new(6, edges);
        let mut scratch = graph.scratch();
        let mut walk = |rule, free, avoided| {
            let sets = graph.components(rule);
            graph.walk((rule, &sets), (0, free), (2, false), avoided, &mut scratch)
        };
        assert_eq!(walk(ALL, true, None), Some(vec![0, 1, 2]));
        assert_eq!(walk(ALL, true, Some(1)), Some(vec![0, 3, 4, 2]));
        assert_eq!(walk(SNAPSHOT, true, None), Some(vec![0, 3, 4, 2]));
        assert_eq!(walk(SNAPSHOT, false, Some(4)), None);
    }

    #[test]
    fn a_long_chain_needs_no_stack() {
        let many = 200_000;
        let ring = (0..many).map(|txn| (txn, (txn + 1) % many, WW)).collect();
        assert_eq!(sets(&Graph::new(many, ring), ALL), 1);
    }
}
