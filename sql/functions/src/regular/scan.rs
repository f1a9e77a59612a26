//! Runs a fragment of an automaton over a text, as a deterministic automaton that is built on
//! demand. A step takes constant time if its transition is known, and time proportional to the
//! pattern otherwise. Both kinds report their work.

use std::collections::BTreeMap;
use std::sync::Arc;

use sql_values::error::SqlResult;

use super::automaton::{Automaton, Label, Side, State};
use super::parse::Assertion;
use crate::EvalContext;

/// The transitions are forgotten when they exceed this size.
const MAX_CACHE_BYTES: usize = 1 << 20;
/// Steps per work unit.
const STEPS: usize = 512;
/// The cost of starting a scan, in steps.
const START_STEPS: usize = 32;

/// A transition that has not been computed.
const UNKNOWN: u32 = u32::MAX;
/// Marks a transition whose fragment matches up to the position before it. Assertions need the
/// next character, so a match is known only then.
const ACCEPTS: u32 = 1 << 31;
/// The state from which no match is possible.
const DEAD: u32 = 0;

const SIDES: [Side; 4] = [Side::Edge, Side::Newline, Side::Word, Side::Other];

/// A set of byte offsets within a range.
#[derive(Default)]
pub(super) struct Positions {
    first: usize,
    bits: Vec<u64>,
}

impl Positions {
    /// Creates an empty set for `first..=last`, charged as scratch memory.
    pub(super) fn new(ctx: &EvalContext<'_>, first: usize, last: usize) -> SqlResult<Positions> {
        let words = (last - first) / 64 + 1;
        ctx.reserve(words * size_of::<u64>())?;
        Ok(Positions { first, bits: vec![0; words] })
    }

    pub(super) fn insert(&mut self, at: usize) {
        self.bits[(at - self.first) / 64] |= 1 << ((at - self.first) % 64);
    }

    pub(super) fn contains(&self, at: usize) -> bool {
        self.bits[(at - self.first) / 64] >> ((at - self.first) % 64) & 1 == 1
    }
}

/// A way to run a fragment.
#[derive(Clone, Copy)]
pub(super) struct Scan {
    pub(super) fragment: usize,
    pub(super) is_backward: bool,
    /// A match may begin at any position that the scan passes, not only at its first.
    pub(super) is_floating: bool,
}

impl Scan {
    pub(super) fn forward(fragment: usize) -> Scan {
        Scan { fragment, is_backward: false, is_floating: false }
    }

    pub(super) fn backward(fragment: usize) -> Scan {
        Scan { fragment, is_backward: true, is_floating: false }
    }

    pub(super) fn floating(self) -> Scan {
        Scan { is_floating: true, ..self }
    }

    fn code(self) -> u32 {
        (self.fragment as u32) << 2 | u32::from(self.is_backward) << 1 | u32::from(self.is_floating)
    }

    /// Returns the states in which the scan begins and accepts.
    fn ends(self, automaton: &Automaton) -> (State, State) {
        let (first, last) = automaton.fragments[self.fragment];
        if self.is_backward { (last, first) } else { (first, last) }
    }
}

/// The deterministic states of one automaton. They do not depend on the text.
#[derive(Default)]
pub(super) struct Transitions {
    /// Each state's key: its scan, the side that it came from, and its automaton states.
    keys: Vec<Arc<[u32]>>,
    rows: BTreeMap<Arc<[u32]>, u32>,
    /// A row for each state, with a column for each symbol. A state is the offset of its row.
    table: Vec<u32>,
    key_bytes: usize,
    /// For each automaton state, the last transition that visited it.
    visits: Vec<u64>,
    visit: u64,
    /// How often the states have been forgotten.
    resets: u64,
}

impl Transitions {
    pub(super) fn bytes(&self) -> usize {
        self.cached_bytes() + size_of_val(&self.visits[..])
    }

    fn cached_bytes(&self) -> usize {
        self.key_bytes + size_of::<u32>() * self.table.capacity()
    }

    /// Returns the state with this key. Adding a state may forget all others.
    fn state(&mut self, key: &[u32], width: usize) -> u32 {
        if let Some(row) = self.rows.get(key) {
            return *row;
        }
        if self.cached_bytes() > MAX_CACHE_BYTES || self.table.is_empty() {
            self.resets += 1;
            self.keys = vec![Arc::from([])];
            self.rows = BTreeMap::new();
            self.table = vec![DEAD; width];
            self.key_bytes = 0;
        }
        let row = self.table.len() as u32;
        let key = Arc::<[u32]>::from(key);
        self.table.resize(self.table.len() + width, UNKNOWN);
        self.key_bytes += size_of_val(&*key) + 80;
        self.keys.push(key.clone());
        self.rows.insert(key, row);
        row
    }
}

/// An automaton with a text.
pub(super) struct Scanner<'s> {
    automaton: &'s Automaton,
    pub(super) text: &'s str,
    pub(super) transitions: Transitions,
    /// For each lookaround, the positions where its body matches, and whether it is negated.
    pub(super) lookarounds: Vec<(Positions, bool)>,
    /// Steps that have not been reported.
    steps: usize,
}

impl<'s> Scanner<'s> {
    pub(super) fn new(automaton: &'s Automaton, text: &'s str, transitions: Transitions) -> Self {
        Scanner { automaton, text, transitions, lookarounds: Vec::new(), steps: 0 }
    }

    /// Returns the character before or after a position.
    #[inline]
    fn beside(&self, at: usize, is_before: bool) -> Option<char> {
        let byte = *self.text.as_bytes().get(if is_before { at.checked_sub(1)? } else { at })?;
        match () {
            () if byte.is_ascii() => Some(byte.into()),
            () if is_before => self.text[..at].chars().next_back(),
            () => self.text[at..].chars().next(),
        }
    }

    /// Counts work that is about as expensive as `steps` known transitions.
    #[inline]
    pub(super) fn spend(&mut self, ctx: &EvalContext<'_>, steps: usize) -> SqlResult<()> {
        self.steps += steps;
        if self.steps < STEPS { Ok(()) } else { ctx.spend(std::mem::take(&mut self.steps) / STEPS) }
    }

    /// Scans from one position to another. Calls `accept` with each position up to which the
    /// fragment matches, until it returns false.
    pub(super) fn run(
        &mut self,
        ctx: &EvalContext<'_>,
        scan: Scan,
        (from, to): (usize, usize),
        mut accept: impl FnMut(usize) -> bool,
    ) -> SqlResult<()> {
        let alphabet = &self.automaton.alphabet;
        self.spend(ctx, START_STEPS)?;
        let (_, side) = alphabet.symbols[alphabet.symbol(self.beside(from, !scan.is_backward))];
        let key = [scan.code(), side as u32, scan.ends(self.automaton).0];
        let mut state = self.transitions.state(&key, alphabet.symbols.len());
        let mut at = from;
        loop {
            let c = self.beside(at, scan.is_backward);
            let symbol = alphabet.symbol(c);
            let mut next = self.transitions.table[state as usize + symbol];
            if next == UNKNOWN {
                next = self.transition(ctx, scan, state as usize, symbol, at)?;
            }
            state = next & !ACCEPTS;
            if next & ACCEPTS != 0 && !accept(at) || state == DEAD || at == to {
                return Ok(());
            }
            let width = c.map_or(0, char::len_utf8);
            at = if scan.is_backward { at - width } else { at + width };
            self.spend(ctx, 1)?;
        }
    }

    /// Computes the transition from a state at a position, and keeps it if it holds everywhere.
    #[cold]
    fn transition(
        &mut self,
        ctx: &EvalContext<'_>,
        scan: Scan,
        row: usize,
        symbol: usize,
        at: usize,
    ) -> SqlResult<u32> {
        let automaton = self.automaton;
        let known = &mut self.transitions;
        let edges = if scan.is_backward { &automaton.backward } else { &automaton.forward };
        let (width, (first, goal)) = (automaton.alphabet.symbols.len(), scan.ends(automaton));
        let key = known.keys[row / width].clone();
        let (behind, (member, ahead)) =
            (SIDES[key[1] as usize], automaton.alphabet.symbols[symbol]);
        let (before, after) = if scan.is_backward { (ahead, behind) } else { (behind, ahead) };
        known.visits.resize(automaton.states, 0);
        known.visit += 1;
        let mut pending = key[2..].to_vec();
        let mut next = vec![scan.code(), ahead as u32];
        let mut accepts = false;
        let mut depends_on_position = false;
        let mut visited = 0;
        while let Some(state) = pending.pop() {
            if std::mem::replace(&mut known.visits[state as usize], known.visit) == known.visit {
                continue;
            }
            visited += 1;
            if state == goal {
                accepts = true;
                continue;
            }
            for (label, to) in edges.of(state) {
                let passes = match *label {
                    Label::Empty => true,
                    Label::Assert(assertion) => holds(assertion, before, after),
                    Label::Look(number) => {
                        depends_on_position = true;
                        let (matches, is_negated) = &self.lookarounds[number as usize];
                        matches.contains(at) != *is_negated
                    }
                    Label::Set(set) => {
                        let set = &automaton.sets[set as usize];
                        next.extend(member.is_some_and(|code| set.contains(code)).then_some(*to));
                        false
                    }
                };
                pending.extend(passes.then_some(*to));
            }
        }
        ctx.interrupt.spend_on_cache(1 + visited / 32 + width as u32 / 1_024)?;
        next.extend((scan.is_floating && member.is_some()).then_some(first));
        next[2..].sort_unstable();
        let resets = known.resets;
        let state = if next.len() == 2 { DEAD } else { known.state(&next, width) };
        let entry = if accepts { state | ACCEPTS } else { state };
        if !depends_on_position && known.resets == resets {
            known.table[row + symbol] = entry;
        }
        Ok(entry)
    }
}

fn holds(assertion: Assertion, before: Side, after: Side) -> bool {
    let follows_word = before == Side::Word;
    let precedes_word = after == Side::Word;
    match assertion {
        Assertion::TextStart => before == Side::Edge,
        Assertion::TextEnd => after == Side::Edge,
        Assertion::LineStart => matches!(before, Side::Edge | Side::Newline),
        Assertion::LineEnd => matches!(after, Side::Edge | Side::Newline),
        Assertion::WordStart => !follows_word && precedes_word,
        Assertion::WordEnd => follows_word && !precedes_word,
        Assertion::WordEdge => follows_word != precedes_word,
        Assertion::NoWordEdge => follows_word == precedes_word,
    }
}
