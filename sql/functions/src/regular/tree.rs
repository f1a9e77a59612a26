//! The division of a pattern into the parts whose extents a match must decide.
//!
//! Each part prefers longer or shorter matches, by PostgreSQL's rules:
//!
//! - REGULAR-TREE-1. A quantifier is greedy or lazy, except that `{n}` keeps its operand's
//!   preference.
//! - REGULAR-TREE-2. A sequence takes the first preference among its items. Alternatives are
//!   greedy.
//! - REGULAR-TREE-3. Earlier parts choose first. Adjacent items form one part, which chooses as a
//!   whole, unless one of them captures, refers back, or has the opposite preference.
//! - REGULAR-TREE-4. A repeated group captures its last repetition. With a minimum of one or more,
//!   the earlier repetitions form one part.

use std::ops::Range;

use super::parse::{Node, NodeId, Pattern, Quantifier};

/// A position in [`Tree::parts`].
pub(super) type PartId = usize;

#[derive(Clone, Copy, Default)]
pub(super) struct Traits {
    /// `None` if all matches at a position have the same length.
    pub(super) is_greedy: Option<bool>,
    /// It contains both greedy and lazy items.
    is_mixed: bool,
    pub(super) captures: bool,
    pub(super) refers_back: bool,
}

impl Traits {
    fn preferring(is_greedy: Option<bool>) -> Traits {
        Traits { is_greedy, ..Traits::default() }
    }

    /// Returns the traits of a sequence (REGULAR-TREE-2).
    fn then(self, next: Traits) -> Traits {
        let conflicts = matches!((self.is_greedy, next.is_greedy), (Some(a), Some(b)) if a != b);
        Traits {
            is_greedy: self.is_greedy.or(next.is_greedy),
            is_mixed: self.is_mixed || next.is_mixed || conflicts,
            captures: self.captures || next.captures,
            refers_back: self.refers_back || next.refers_back,
        }
    }

    /// True if its inner divisions affect the result.
    pub(super) fn needs_division(self) -> bool {
        self.captures || self.refers_back
    }

    fn is_uniform(self) -> bool {
        !self.is_mixed && !self.needs_division()
    }

    pub(super) fn is_lazy(self) -> bool {
        self.is_greedy == Some(false)
    }
}

pub(super) enum Shape {
    /// A sequence of nodes whose inner divisions do not matter.
    Plain(Vec<NodeId>),
    Pair(PartId, PartId),
    Choice(Vec<PartId>),
    Capture(usize, PartId),
    /// Repetitions of `body`. `whole` is the quantified node.
    Loop {
        body: PartId,
        quantifier: Quantifier,
        whole: NodeId,
    },
    Backreference {
        group: usize,
        ignore_case: bool,
        quantifier: Quantifier,
        whole: NodeId,
    },
}

pub(super) struct Part {
    pub(super) shape: Shape,
    pub(super) traits: Traits,
    /// The capture groups in it.
    pub(super) groups: Range<usize>,
}

pub(super) struct Tree {
    pub(super) parts: Vec<Part>,
    pub(super) root: PartId,
}

const ONCE: Quantifier = Quantifier { min: 1, max: 1, is_greedy: None };

impl Tree {
    /// Divides a pattern. Adds nodes for the earlier repetitions of groups (REGULAR-TREE-4).
    pub(super) fn of(pattern: &mut Pattern) -> Tree {
        let mut builder = Builder { pattern, parts: Vec::new() };
        let root = builder.atom(builder.pattern.root);
        Tree { parts: builder.parts, root }
    }
}

struct Builder<'b> {
    pattern: &'b mut Pattern,
    parts: Vec<Part>,
}

impl Builder<'_> {
    fn add(&mut self, shape: Shape, traits: Traits) -> PartId {
        let of = |part: &PartId| self.parts[*part].groups.clone();
        let inner: Vec<Range<usize>> = match &shape {
            Shape::Plain(_) | Shape::Backreference { .. } => Vec::new(),
            Shape::Pair(left, right) => vec![of(left), of(right)],
            Shape::Choice(parts) => parts.iter().map(of).collect(),
            Shape::Capture(group, body) => vec![*group..group + 1, of(body)],
            Shape::Loop { body, .. } => vec![of(body)],
        };
        let inner = inner.into_iter().filter(|groups| !groups.is_empty());
        let groups = inner.reduce(|a, b| a.start.min(b.start)..a.end.max(b.end)).unwrap_or(0..0);
        self.parts.push(Part { shape, traits, groups });
        self.parts.len() - 1
    }

    fn traits(&self, part: PartId) -> Traits {
        self.parts[part].traits
    }

    fn pair(&mut self, left: PartId, right: PartId) -> PartId {
        self.add(Shape::Pair(left, right), self.traits(left).then(self.traits(right)))
    }

    fn atom(&mut self, node: NodeId) -> PartId {
        match self.pattern.nodes[node] {
            Node::Capture(group, body) => {
                let body = self.atom(body);
                self.add(
                    Shape::Capture(group, body),
                    Traits { captures: true, ..self.traits(body) },
                )
            }
            Node::Backreference { group, ignore_case } => {
                let shape =
                    Shape::Backreference { group, ignore_case, quantifier: ONCE, whole: node };
                self.add(shape, Traits { refers_back: true, ..Traits::default() })
            }
            Node::Repeat(operand, quantifier) => self.repeat(node, operand, quantifier),
            Node::Branches(ref branches) => {
                let parts: Vec<_> = branches.clone().iter().map(|it| self.sequence(it)).collect();
                if let [only] = parts[..] {
                    return only;
                }
                let all = parts.iter().map(|part| self.traits(*part));
                let traits = all.fold(Traits::preferring(Some(true)), Traits::then);
                let is_plain = !traits.needs_division();
                self.add(
                    if is_plain { Shape::Plain(vec![node]) } else { Shape::Choice(parts) },
                    traits,
                )
            }
            _ => self.add(Shape::Plain(vec![node]), Traits::default()),
        }
    }

    fn repeat(&mut self, whole: NodeId, operand: NodeId, quantifier: Quantifier) -> PartId {
        let Quantifier { min, max, is_greedy } = quantifier;
        if max == 0 {
            return self.add(Shape::Plain(Vec::new()), Traits::default());
        }
        let body = self.atom(operand);
        let inner = self.traits(body);
        let traits = Traits::preferring(is_greedy).then(inner);
        if let Node::Backreference { group, ignore_case } = self.pattern.nodes[operand] {
            return self
                .add(Shape::Backreference { group, ignore_case, quantifier, whole }, traits);
        }
        if !inner.needs_division() {
            return self.add(Shape::Plain(vec![whole]), traits);
        }
        if max == 1 && min == 1 && (is_greedy.is_none() || !traits.is_mixed) {
            self.parts[body].traits = traits;
            return body;
        }
        if min == 0 || inner.refers_back {
            return self.add(Shape::Loop { body, quantifier, whole }, traits);
        }
        let max = if max == usize::MAX { max } else { max - 1 };
        let earlier =
            self.pattern.add(Node::Repeat(operand, Quantifier { min: min - 1, max, is_greedy }));
        let earlier = self.add(Shape::Plain(vec![earlier]), Traits::preferring(traits.is_greedy));
        self.add(Shape::Pair(earlier, body), traits)
    }

    /// Divides a sequence (REGULAR-TREE-3).
    fn sequence(&mut self, items: &[NodeId]) -> PartId {
        let mut parts = Vec::new();
        let mut run = Vec::new();
        let mut traits = Traits::default();
        for item in items {
            let count = self.parts.len();
            let part = self.atom(*item);
            let joined = traits.then(self.traits(part));
            if joined.is_uniform() {
                self.parts.truncate(count);
                run.push(*item);
                traits = joined;
                continue;
            }
            if !run.is_empty() {
                let plain = Shape::Plain(std::mem::take(&mut run));
                parts.push(self.add(plain, std::mem::take(&mut traits)));
            }
            parts.push(part);
        }
        let last = match run.is_empty().then(|| parts.pop()).flatten() {
            Some(last) => last,
            None => self.add(Shape::Plain(run), traits),
        };
        parts.into_iter().rfold(last, |rest, part| self.pair(part, rest))
    }
}
