//! Interruptible regex search over long strings.
//!
//! The `regex` crate takes time proportional to text length times pattern length and cannot be
//! interrupted. Strings longer than [`SHORT_BYTES`] are therefore scanned with a lazy DFA, with
//! interrupt checks. The crate uses the same DFA internally, so the matches are identical.
//!
//! HAZARD: the DFA cannot handle Unicode word boundaries in non-ASCII text. Those searches fall
//! back to the `regex` crate.

use std::ops::Range;
use std::sync::OnceLock;

use regex::Regex;
use regex_automata::hybrid::dfa::{Cache, Config, DFA};
use regex_automata::hybrid::regex::{Builder, Regex as Automata};
use regex_automata::nfa::thompson;
use regex_automata::util::syntax;
use regex_automata::{Anchored, Input};
use sql_values::error::SqlResult;

use super::EvalContext;
use super::backtrack::{Groups, Program};

/// Maximum size of a compiled expression, in bytes.
pub(super) const REGEX_SIZE_MAX: usize = 1 << 20;
/// Strings up to this length are searched without interrupt checks, which takes 0.1 s with the
/// longest pattern.
const SHORT_BYTES: usize = 1 << 10;
/// DFA steps between interrupt checks. A step takes nanoseconds, or time proportional to the
/// pattern if it creates a state.
const STEPS: usize = 1 << 10;
/// Work units charged per `STEPS` steps.
const STEPS_WORK: usize = 8;
/// The matching engine.
pub(super) enum Engine {
    /// The `regex` crate.
    Whole(Regex),
    /// The backtracking matcher.
    Tried(Program),
}

/// A compiled expression.
pub(super) struct Expression {
    way: Engine,
    /// The translated pattern.
    source: String,
    syntax: syntax::Config,
    /// Lazy DFAs, built for the first long string. `None` if the build fails.
    automata: OnceLock<Option<Automata>>,
}

impl Expression {
    pub(super) fn new(way: Engine, source: String, syntax: syntax::Config) -> Self {
        Expression { way, source, syntax, automata: OnceLock::new() }
    }

    /// Returns the groups of the first match at or after `from`.
    pub(super) fn groups(
        &self,
        ctx: &EvalContext<'_>,
        text: &str,
        from: usize,
    ) -> SqlResult<Option<Groups>> {
        let regex = match &self.way {
            Engine::Whole(regex) => regex,
            Engine::Tried(program) => return program.find(ctx, text, from),
        };
        let found = regex.captures_at(text, from);
        Ok(found.map(|found| found.iter().map(|part| Some(part?.range())).collect()))
    }

    fn automata(&self) -> Option<&Automata> {
        let build = || {
            Builder::new()
                .syntax(self.syntax)
                .thompson(thompson::Config::new().nfa_size_limit(Some(REGEX_SIZE_MAX)))
                .dfa(Config::new().unicode_word_boundary(true).skip_cache_capacity_check(true))
                .build(&self.source)
                .ok()
        };
        self.automata.get_or_init(build).as_ref()
    }
}

/// Returns where to resume searching: the end of the match, plus one character if it is empty.
pub(super) fn after(text: &str, found: Range<usize>) -> usize {
    match found.is_empty() {
        true => found.end + text[found.end..].chars().next().map_or(1, char::len_utf8),
        false => found.end,
    }
}

/// The result of a DFA scan.
enum ScanResult {
    Nothing,
    At(usize),
    /// The DFA gave up.
    Unknown,
}

/// A regular expression with its text, to be searched.
pub(super) struct Search<'t> {
    expression: &'t Expression,
    text: &'t str,
    automata: Option<&'t Automata>,
}

impl<'t> Search<'t> {
    pub(super) fn new(expression: &'t Expression, text: &'t str) -> Self {
        let is_long = text.len() > SHORT_BYTES && matches!(expression.way, Engine::Whole(_));
        let automata = if is_long { expression.automata() } else { None };
        Search { expression, text, automata }
    }

    /// True iff there is a match.
    pub(super) fn is_match(&self, ctx: &EvalContext<'_>) -> SqlResult<bool> {
        if let Some(automata) = self.automata {
            let mut cache = automata.create_cache();
            let found = forward(ctx, automata.forward(), cache.forward_mut(), self.text, 0, true)?;
            match found {
                ScanResult::Nothing => return Ok(false),
                ScanResult::At(_) => return Ok(true),
                ScanResult::Unknown => {}
            }
        }
        match &self.expression.way {
            Engine::Whole(regex) => Ok(regex.is_match(self.text)),
            Engine::Tried(program) => Ok(program.find(ctx, self.text, 0)?.is_some()),
        }
    }

    /// Returns the start of the next match at or after `from`. From there, the `regex` crate does
    /// not scan past the match's end.
    pub(super) fn next(&self, ctx: &EvalContext<'_>, from: usize) -> SqlResult<Option<usize>> {
        if let Some(automata) = self.automata {
            let mut cache = automata.create_cache();
            let (ahead, back) = cache.as_parts_mut();
            match forward(ctx, automata.forward(), ahead, self.text, from, false)? {
                ScanResult::Nothing => return Ok(None),
                ScanResult::At(end) => {
                    let start = backward(ctx, automata.reverse(), back, self.text, from, end)?;
                    // An empty match may split a character, so leave that case to the `regex`
                    // crate.
                    if let ScanResult::At(start) = start
                        && start < end
                    {
                        return Ok(Some(start));
                    }
                }
                ScanResult::Unknown => {}
            }
        }
        match &self.expression.way {
            Engine::Whole(regex) => Ok(regex.find_at(self.text, from).map(|found| found.start())),
            Engine::Tried(program) => {
                let found = program.find(ctx, self.text, from)?;
                Ok(found.and_then(|groups| Some(groups.first()?.as_ref()?.start)))
            }
        }
    }
}

/// Finds the end of the first match at or after `from`. With `any`, stops at the earliest match
/// state.
fn forward(
    ctx: &EvalContext<'_>,
    dfa: &DFA,
    cache: &mut Cache,
    text: &str,
    from: usize,
    any: bool,
) -> SqlResult<ScanResult> {
    let input = Input::new(text).range(from..);
    let Ok(mut state) = dfa.start_state_forward(cache, &input) else {
        return Ok(ScanResult::Unknown);
    };
    let mut found = ScanResult::Nothing;
    for (at, byte) in text.bytes().enumerate().skip(from) {
        if at % STEPS == 0 {
            ctx.spend(STEPS_WORK)?;
        }
        let Ok(next) = dfa.next_state(cache, state, byte) else { return Ok(ScanResult::Unknown) };
        state = next;
        if state.is_tagged() {
            if state.is_match() {
                // The DFA reports matches one byte late.
                found = ScanResult::At(at);
                if any {
                    return Ok(found);
                }
            } else if state.is_dead() {
                return Ok(found);
            } else if state.is_quit() {
                return Ok(ScanResult::Unknown);
            }
        }
    }
    match dfa.next_eoi_state(cache, state) {
        Ok(state) if state.is_match() => Ok(ScanResult::At(text.len())),
        Ok(_) => Ok(found),
        Err(_) => Ok(ScanResult::Unknown),
    }
}

/// The beginning of the longest match that ends at a position.
fn backward(
    ctx: &EvalContext<'_>,
    dfa: &DFA,
    cache: &mut Cache,
    text: &str,
    from: usize,
    end: usize,
) -> SqlResult<ScanResult> {
    let input = Input::new(text).range(from..end).anchored(Anchored::Yes);
    let Ok(mut state) = dfa.start_state_reverse(cache, &input) else {
        return Ok(ScanResult::Unknown);
    };
    let mut found = ScanResult::Nothing;
    for at in (from..end).rev() {
        if at % STEPS == 0 {
            ctx.spend(STEPS_WORK)?;
        }
        let byte = text.as_bytes()[at];
        let Ok(next) = dfa.next_state(cache, state, byte) else { return Ok(ScanResult::Unknown) };
        state = next;
        if state.is_tagged() {
            if state.is_match() {
                found = ScanResult::At(at + 1);
            } else if state.is_dead() {
                return Ok(found);
            } else if state.is_quit() {
                return Ok(ScanResult::Unknown);
            }
        }
    }
    // Assertions at the start depend on the preceding byte.
    let last = match from.checked_sub(1) {
        Some(before) => dfa.next_state(cache, state, text.as_bytes()[before]),
        None => dfa.next_eoi_state(cache, state),
    };
    match last {
        Ok(state) if state.is_match() => Ok(ScanResult::At(from)),
        Ok(state) if state.is_quit() => Ok(ScanResult::Unknown),
        Ok(_) => Ok(found),
        Err(_) => Ok(ScanResult::Unknown),
    }
}

#[cfg(test)]
mod tests {
    use super::super::pattern::{RegexOptions, regex};
    use super::super::registry::bounds::context;
    use super::*;
    use sql_values::interrupt::Interrupt;
    use sql_values::memory::Pool;

    #[test]
    fn matches_are_the_same_in_steps_and_at_once() {
        let filler = "lorem ipsum dolor sit amet ".repeat(60);
        let texts = [
            filler.clone(),
            format!("abc{filler}abcabc{filler}x1y22z333"),
            format!("ä{filler}öß 12 αβγ{filler}"),
            "ab".repeat(1_000),
            "\n".repeat(2_000),
        ];
        let patterns = [
            "abc",
            "a+",
            "[0-9]+",
            "^lorem",
            "amet $",
            "(ab)+$",
            "x*",
            "",
            "d.l",
            "(ipsum|dolor)",
            "\\mdolor\\M",
            "[^a-z]",
            "i(p|t)+",
            "β",
            "\\s+l",
            "(a|ab)(c|bcd)?",
            "^$",
            "\\Aa",
            "c\\Z",
        ];
        let (interrupt, pool) = (Interrupt::bounded(u32::MAX), Pool::new(usize::MAX));
        let ctx = context(&interrupt, &pool);
        for text in &texts {
            for pattern in patterns {
                let expression = regex(pattern, RegexOptions::default()).unwrap();
                let search = Search::new(&expression, text);
                let Engine::Whole(regex) = &expression.way else { panic!("{pattern} is plain") };
                let expected = regex.is_match(text);
                assert_eq!(search.is_match(&ctx).unwrap(), expected, "{pattern}");
                let boundaries = text.char_indices().map(|(at, _)| at).step_by(97);
                for from in boundaries.chain([0, text.len()]) {
                    let expected = regex.find_at(text, from).map(|found| found.start());
                    assert_eq!(search.next(&ctx, from).unwrap(), expected, "{pattern} from {from}");
                }
            }
        }
    }

    #[test]
    fn a_search_that_would_take_hours_is_stopped() {
        let text = "01".repeat(1 << 20);
        let pattern = "1[01]{200}x";
        let expression = regex(pattern, RegexOptions::default()).unwrap();
        let search = Search::new(&expression, &text);
        let (interrupt, pool) = (Interrupt::bounded(2_000), Pool::new(usize::MAX));
        let ctx = context(&interrupt, &pool);
        assert!(search.is_match(&ctx).is_err());
        assert!(search.next(&ctx, 0).is_err());
    }
}
