//! A nondeterministic automaton for a pattern, which can be run in both directions.
//!
//! Each part of the [tree](super::tree) and each lookaround is a *fragment* of it. No edge of a
//! fragment enters its first state or leaves its last, so a scan from one end stops at the other.
//! A backreference stands for its group's pattern without the constraints. That accepts too much,
//! and the search checks the text afterwards.

use sql_values::case::CaseRules;
use sql_values::error::SqlResult;
use sql_values::stack::grow_stack;

use super::class::named_class;
use super::options::too_complex;
use super::parse::{Assertion, Node, NodeId, Pattern, Quantifier};
use super::tree::{PartId, Shape, Tree};
use crate::EvalContext;
use crate::char_set::CharSet;

/// Maximum number of nodes after bounded repetitions are unrolled.
const MAX_NODES: usize = 200_000;
/// Memory for one unrolled node while the automaton is built.
const NODE_BYTES: usize = 128;
/// Nodes between two reports of work and memory.
const NODES_PER_REPORT: usize = 256;

pub(super) type State = u32;

#[derive(Clone, Copy)]
pub(super) enum Label {
    Empty,
    Set(u32),
    Assert(Assertion),
    Look(u32),
}

/// The edges of all states in one direction.
pub(super) struct Edges {
    /// The position of each state's first edge, and then the number of edges.
    starts: Vec<u32>,
    edges: Vec<(Label, State)>,
}

impl Edges {
    fn new(states: State, mut all: Vec<(State, Label, State)>) -> Edges {
        all.sort_unstable_by_key(|(from, ..)| *from);
        let start = |state| all.partition_point(|(from, ..)| *from < state) as u32;
        let starts = (0..=states).map(start).collect();
        Edges { starts, edges: all.iter().map(|(_, label, to)| (*label, *to)).collect() }
    }

    pub(super) fn of(&self, state: State) -> &[(Label, State)] {
        let state = state as usize;
        &self.edges[self.starts[state] as usize..self.starts[state + 1] as usize]
    }
}

/// What an assertion needs to know about the character on one side of a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    /// There is no character.
    Edge,
    Newline,
    Word,
    Other,
}

/// A partition of the characters into *symbols*, whose members no edge tells apart.
pub(super) struct Alphabet {
    ascii: [u32; 128],
    /// The first code of each interval, and its symbol.
    intervals: Vec<(u32, u32)>,
    /// A member of each symbol, and how assertions see it. The last symbol is the text's edge.
    pub(super) symbols: Vec<(Option<u32>, Side)>,
}

impl Alphabet {
    fn new(ctx: &EvalContext<'_>, pattern: &Pattern, rules: CaseRules) -> SqlResult<Alphabet> {
        let newline = CharSet::new(vec![('\n'.into(), '\n'.into())]);
        let word = named_class("word", rules).filter(|_| pattern.has_word_edges());
        let sets = || pattern.sets.iter().chain([&newline]).chain(word);
        let ends = sets().flat_map(CharSet::ranges).flat_map(|(first, last)| [*first, last + 1]);
        let mut firsts: Vec<u32> = ends.chain([0]).collect();
        firsts.sort_unstable();
        firsts.dedup();
        // Each set splits the classes that it meets. `split` maps a class to its part in the set.
        let mut classes = vec![0; firsts.len()];
        let mut split = vec![(usize::MAX, 0)];
        let mut spare = Vec::new();
        let mut sizes = vec![firsts.len()];
        for (number, set) in sets().enumerate() {
            for (first, last) in set.ranges() {
                let from = firsts.partition_point(|code| code < first);
                let to = firsts.partition_point(|code| code <= last);
                ctx.interrupt.spend_on_cache(1 + (to - from) as u32 / 256)?;
                for class in &mut classes[from..to] {
                    if split[*class].0 != number {
                        let part = spare.pop().unwrap_or(split.len());
                        split.resize(split.len().max(part + 1), (usize::MAX, 0));
                        sizes.resize(split.len(), 0);
                        split[*class] = (number, part);
                    }
                    let old = std::mem::replace(class, split[*class].1);
                    (sizes[old], sizes[*class]) = (sizes[old] - 1, sizes[*class] + 1);
                    // Reusing the numbers of emptied classes keeps the lists short.
                    spare.extend((sizes[old] == 0).then_some(old));
                }
            }
        }
        let mut symbols = Vec::new();
        let mut numbers = vec![None; split.len()];
        let mut symbol_of = |first: u32, class: usize| {
            *numbers[class].get_or_insert_with(|| {
                let side = match word {
                    _ if newline.contains(first) => Side::Newline,
                    Some(word) if word.contains(first) => Side::Word,
                    _ => Side::Other,
                };
                symbols.push((Some(first), side));
                symbols.len() as u32 - 1
            })
        };
        let intervals =
            firsts.into_iter().zip(classes).map(|(first, class)| (first, symbol_of(first, class)));
        let intervals = intervals.collect();
        symbols.push((None, Side::Edge));
        let mut alphabet = Alphabet { ascii: [0; 128], intervals, symbols };
        alphabet.ascii = std::array::from_fn(|code| alphabet.search(code as u32));
        Ok(alphabet)
    }

    fn search(&self, code: u32) -> u32 {
        self.intervals[self.intervals.partition_point(|(first, _)| *first <= code) - 1].1
    }

    /// Returns the symbol of a character, or that of the text's edge.
    #[inline]
    pub(super) fn symbol(&self, c: Option<char>) -> usize {
        match c {
            Some(c) if c.is_ascii() => self.ascii[c as usize] as usize,
            Some(c) => self.search(c.into()) as usize,
            None => self.symbols.len() - 1,
        }
    }
}

pub(super) struct Automaton {
    pub(super) forward: Edges,
    pub(super) backward: Edges,
    pub(super) states: usize,
    pub(super) sets: Vec<CharSet>,
    pub(super) alphabet: Alphabet,
    /// The first and last state of each part of the tree, and then of each lookaround.
    pub(super) fragments: Vec<(State, State)>,
}

impl Automaton {
    pub(super) fn new(
        ctx: &EvalContext<'_>,
        pattern: &Pattern,
        tree: &Tree,
        rules: CaseRules,
    ) -> SqlResult<Automaton> {
        let fragments = vec![(0, 0); tree.parts.len()];
        let mut builder =
            Builder { ctx, pattern, tree, edges: Vec::new(), states: 1, nodes: 0, fragments };
        builder.part(tree.root, 0)?;
        for lookaround in &pattern.lookarounds {
            let first = builder.state();
            let last = builder.node(lookaround.body, first, true)?;
            builder.fragments.push((first, last));
        }
        let Builder { edges, states, fragments, .. } = builder;
        let reversed = edges.iter().map(|(from, label, to)| (*to, *label, *from)).collect();
        Ok(Automaton {
            forward: Edges::new(states, edges),
            backward: Edges::new(states, reversed),
            states: states as usize,
            alphabet: Alphabet::new(ctx, pattern, rules)?,
            sets: pattern.sets.clone(),
            fragments,
        })
    }

    pub(super) fn bytes(&self) -> usize {
        let of_set = |set: &CharSet| size_of::<CharSet>() + size_of_val(set.ranges());
        2 * (size_of_val(&self.forward.starts[..]) + size_of_val(&self.forward.edges[..]))
            + self.sets.iter().map(of_set).sum::<usize>()
            + size_of_val(&self.alphabet.intervals[..])
            + size_of_val(&self.alphabet.symbols[..])
            + size_of_val(&self.fragments[..])
    }
}

/// Each method adds edges that begin at `from`, and returns the state in which they end.
struct Builder<'b> {
    ctx: &'b EvalContext<'b>,
    pattern: &'b Pattern,
    tree: &'b Tree,
    edges: Vec<(State, Label, State)>,
    states: State,
    nodes: usize,
    fragments: Vec<(State, State)>,
}

impl Builder<'_> {
    fn state(&mut self) -> State {
        self.states += 1;
        self.states - 1
    }

    fn step(&mut self, from: State, label: Label) -> State {
        let to = self.state();
        self.edges.push((from, label, to));
        to
    }

    fn count(&mut self) -> SqlResult<()> {
        self.nodes += 1;
        if self.nodes.is_multiple_of(NODES_PER_REPORT) {
            self.ctx.interrupt.spend_on_cache(NODES_PER_REPORT as u32 / 4)?;
            self.ctx.memory.add_scratch(NODES_PER_REPORT * NODE_BYTES)?;
        }
        if self.nodes > MAX_NODES { Err(too_complex()) } else { Ok(()) }
    }

    fn choice<T>(
        &mut self,
        from: State,
        branches: &[T],
        branch: impl Fn(&mut Self, &T, State) -> SqlResult<State>,
    ) -> SqlResult<State> {
        if let [only] = branches {
            return branch(self, only, from);
        }
        let to = self.state();
        for one in branches {
            self.count()?;
            let first = self.step(from, Label::Empty);
            let last = branch(self, one, first)?;
            self.edges.push((last, Label::Empty, to));
        }
        Ok(to)
    }

    fn part(&mut self, part: PartId, from: State) -> SqlResult<State> {
        self.count()?;
        let tree = self.tree;
        let to = grow_stack(|| match &tree.parts[part].shape {
            Shape::Plain(nodes) => self.sequence(nodes, from, true),
            Shape::Pair(left, right) => {
                let middle = self.part(*left, from)?;
                self.part(*right, middle)
            }
            Shape::Choice(parts) => self.choice(from, parts, |it, part, from| it.part(*part, from)),
            Shape::Capture(_, body) => self.part(*body, from),
            Shape::Loop { body, whole, .. } => {
                // One repetition is a separate fragment, for dividing a match among them.
                let first = self.state();
                self.part(*body, first)?;
                self.node(*whole, from, true)
            }
            Shape::Backreference { whole, .. } => self.node(*whole, from, true),
        })?;
        self.fragments[part] = (from, to);
        Ok(to)
    }

    fn sequence(&mut self, nodes: &[NodeId], from: State, constrains: bool) -> SqlResult<State> {
        nodes.iter().try_fold(from, |from, node| self.node(*node, from, constrains))
    }

    /// Leaves out assertions and lookarounds unless `constrains` is true.
    fn node(&mut self, node: NodeId, from: State, constrains: bool) -> SqlResult<State> {
        self.count()?;
        let pattern = self.pattern;
        match &pattern.nodes[node] {
            Node::Set(set) => Ok(self.step(from, Label::Set(*set as u32))),
            Node::Assert(_) | Node::Look(_) if !constrains => Ok(from),
            Node::Assert(assertion) => Ok(self.step(from, Label::Assert(*assertion))),
            Node::Look(number) => Ok(self.step(from, Label::Look(*number as u32))),
            Node::Backreference { group, .. } => match pattern.groups[group - 1] {
                // Each group can refer to the one before it, so the recursion can be deep.
                Some(body) => grow_stack(|| self.node(body, from, false)),
                None => Ok(from),
            },
            Node::Capture(_, body) => self.node(*body, from, constrains),
            Node::Branches(branches) => {
                self.choice(from, branches, |it, nodes, from| it.sequence(nodes, from, constrains))
            }
            Node::Repeat(body, quantifier) => self.repeat(*body, *quantifier, from, constrains),
        }
    }

    fn repeat(
        &mut self,
        body: NodeId,
        Quantifier { min, max, .. }: Quantifier,
        mut from: State,
        constrains: bool,
    ) -> SqlResult<State> {
        let is_endless = max == usize::MAX;
        let (copies, to) = (if is_endless { min.max(1) } else { max }, self.state());
        for copy in 0..copies {
            if copy >= min {
                self.edges.push((from, Label::Empty, to));
            }
            let loops = is_endless && copy + 1 == copies;
            let first = if loops { self.step(from, Label::Empty) } else { from };
            from = self.node(body, first, constrains)?;
            if loops {
                self.edges.push((from, Label::Empty, first));
            }
        }
        self.edges.push((from, Label::Empty, to));
        Ok(to)
    }
}
