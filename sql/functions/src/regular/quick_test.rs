//! The fast path for testing whether a text matches. That does not depend on which match is
//! preferred, so `regex_automata` can answer it, with its vectorized search for literals. It cannot
//! be interrupted, so it gets only searches that are short in the worst case.

use regex_automata::nfa::thompson::WhichCaptures;
use regex_automata::{Input, meta};
use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, Look, Repetition};

use super::automaton::Automaton;
use super::parse::{Assertion, Node, NodeId, Pattern};

/// Maximum product of the text's bytes and the pattern's states: some tens of milliseconds.
const MAX_STEPS: usize = 1 << 22;
/// Larger patterns take too long to compile a second time.
const MAX_NODES: usize = 1 << 10;
const MAX_RANGES: usize = 1 << 13;
/// Maximum size of the library's automaton, and of each of its caches.
const MAX_BYTES: usize = 256 << 10;

pub(super) type Cache = meta::Cache;

pub(super) struct QuickTest {
    regex: meta::Regex,
    text_bytes_max: usize,
    /// The library's word characters are those of the collation only within ASCII.
    needs_ascii: bool,
}

impl QuickTest {
    /// Returns `None` for a large pattern, or one with lookarounds or backreferences.
    pub(super) fn new(pattern: &Pattern, automaton: &Automaton) -> Option<QuickTest> {
        let ranges = pattern.nodes.iter().map(|node| match node {
            Node::Set(set) => pattern.sets[*set].ranges().len(),
            _ => 0,
        });
        if pattern.nodes.len() > MAX_NODES || ranges.sum::<usize>() > MAX_RANGES {
            return None;
        }
        let config = meta::Config::new()
            .which_captures(WhichCaptures::Implicit)
            .nfa_size_limit(Some(MAX_BYTES))
            .hybrid_cache_capacity(MAX_BYTES)
            .onepass(false);
        let hir = translate(pattern, pattern.root)?;
        let regex = meta::Builder::new().configure(config).build_from_hir(&hir).ok()?;
        let text_bytes_max = MAX_STEPS / automaton.states;
        Some(QuickTest { regex, text_bytes_max, needs_ascii: pattern.has_word_edges() })
    }

    pub(super) fn bytes(&self) -> usize {
        self.regex.memory_usage()
    }

    /// Returns `None` if the text needs the interruptible search.
    pub(super) fn is_match(&self, text: &str, cache: &mut Option<Cache>) -> Option<bool> {
        if text.len() > self.text_bytes_max || self.needs_ascii && !text.is_ascii() {
            return None;
        }
        let cache = cache.get_or_insert_with(|| self.regex.create_cache());
        Some(self.regex.search_half_with(cache, &Input::new(text).earliest(true)).is_some())
    }
}

fn translate(pattern: &Pattern, node: NodeId) -> Option<Hir> {
    Some(match &pattern.nodes[node] {
        Node::Look(_) | Node::Backreference { .. } => return None,
        Node::Set(set) => {
            let ranges = pattern.sets[*set].ranges().iter().filter_map(|(first, last)| {
                // A range may begin or end with a code that is no character.
                let mut members =
                    (*first..=(*last).min(char::MAX.into())).filter_map(char::from_u32);
                let first = members.next()?;
                Some(ClassUnicodeRange::new(first, members.next_back().unwrap_or(first)))
            });
            Hir::class(Class::Unicode(ClassUnicode::new(ranges)))
        }
        Node::Assert(assertion) => Hir::look(match assertion {
            Assertion::TextStart => Look::Start,
            Assertion::TextEnd => Look::End,
            Assertion::LineStart => Look::StartLF,
            Assertion::LineEnd => Look::EndLF,
            Assertion::WordStart => Look::WordStartAscii,
            Assertion::WordEnd => Look::WordEndAscii,
            Assertion::WordEdge => Look::WordAscii,
            Assertion::NoWordEdge => Look::WordAsciiNegate,
        }),
        Node::Capture(_, body) => translate(pattern, *body)?,
        Node::Repeat(body, quantifier) => Hir::repetition(Repetition {
            min: u32::try_from(quantifier.min).ok()?,
            max: u32::try_from(quantifier.max).ok(),
            greedy: true,
            sub: Box::new(translate(pattern, *body)?),
        }),
        Node::Branches(branches) => {
            let sequence = |nodes: &Vec<NodeId>| {
                let items = nodes.iter().map(|node| translate(pattern, *node));
                items.collect::<Option<_>>().map(Hir::concat)
            };
            Hir::alternation(branches.iter().map(sequence).collect::<Option<_>>()?)
        }
    })
}
