//! Backtracking matcher for lookaround and backreferences (`(?=a)`, `(?<!a)`, `\1`), which the
//! automaton-based engine does not support.
//!
//! - B1. Matching can take exponential time, so every step counts towards the interrupt check.
//! - B2. Parentheses inside a lookaround do not capture, as in PostgreSQL.

use std::ops::Range;

use regex_automata::util::look::{Look, LookMatcher};
use regex_automata::util::syntax;
use regex_syntax::hir::{Class, Hir, HirKind, Repetition};
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::EvalContext;

/// Byte ranges of the capture groups. Group 0 is the whole match.
pub(super) type Groups = Vec<Option<Range<usize>>>;

/// Maximum program size. Bounded repetitions are unrolled.
const STEPS_MAX: usize = 20_000;
/// Maximum depth of the backtracking stack.
const WAYS_MAX: usize = 1 << 20;
/// Number of steps between interrupt checks.
const STEPS: u32 = 1 << 8;
/// Start of the private-use characters that stand in for backreferences during parsing.
const REFERENCES: char = '\u{f0000}';

/// The kind of an opening parenthesis.
#[derive(Clone, Copy)]
enum GroupKind {
    Group,
    /// A lookahead or lookbehind. `wanted` is false for the negative forms.
    Look {
        behind: bool,
        wanted: bool,
    },
}

/// A pattern rewritten for the regex parser, with the kind of each parenthesis.
struct RewrittenPattern {
    pattern: String,
    opens: Vec<GroupKind>,
    refers: bool,
    /// True if a back reference precedes the end of its group, which is invalid.
    refers_early: bool,
}

impl RewrittenPattern {
    fn read(pattern: &str, ignores_blanks: bool) -> RewrittenPattern {
        let mut written = RewrittenPattern {
            pattern: String::with_capacity(pattern.len()),
            opens: Vec::new(),
            refers: false,
            refers_early: false,
        };
        // For each open parenthesis, whether its contents are inside a lookaround.
        let mut looks = vec![false];
        let mut groups = 0;
        // The number and nesting depth of each group that is still open.
        let mut unclosed: Vec<(u32, usize)> = Vec::new();
        let mut rest = pattern;
        while let Some(c) = rest.chars().next() {
            let mut taken = c.len_utf8();
            match c {
                '\\' => {
                    let digits = rest[1..].bytes().take_while(u8::is_ascii_digit).count();
                    let number = |count: usize| rest[1..=count].parse::<u32>().unwrap_or(u32::MAX);
                    // One digit is always a backreference; more digits only if that group exists.
                    let count =
                        (1..=digits).rev().find(|count| *count == 1 || number(*count) <= groups);
                    match count.map(|count| (count, number(count))) {
                        Some((count, number @ 1..)) if !rest[1..].starts_with('0') => {
                            let reference =
                                char::from_u32(u32::from(REFERENCES) + number.min(0xff));
                            written.pattern.extend(reference);
                            written.refers = true;
                            written.refers_early |=
                                number > groups || unclosed.iter().any(|(open, _)| *open == number);
                            rest = &rest[1 + count..];
                            continue;
                        }
                        _ => taken += rest[1..].chars().next().map_or(0, char::len_utf8),
                    }
                }
                '[' => taken = class(rest),
                '#' if ignores_blanks => taken = rest.find('\n').unwrap_or(rest.len()),
                ')' if looks.len() > 1 => {
                    unclosed.pop_if(|(_, depth)| *depth == looks.len());
                    looks.pop();
                }
                '(' => {
                    let within = looks.last().copied().unwrap_or_default();
                    let look = [
                        ("(?=", false, true),
                        ("(?!", false, false),
                        ("(?<=", true, true),
                        ("(?<!", true, false),
                    ];
                    let look = look.into_iter().find(|(words, ..)| rest.starts_with(words));
                    if let Some((words, behind, wanted)) = look {
                        written.opens.push(GroupKind::Look { behind, wanted });
                        written.pattern.push('(');
                        looks.push(true);
                        rest = &rest[words.len()..];
                        continue;
                    }
                    looks.push(within);
                    if !rest.starts_with("(?") {
                        if within {
                            written.pattern.push_str("(?:");
                            rest = &rest[1..];
                            continue;
                        }
                        groups += 1;
                        unclosed.push((groups, looks.len()));
                        written.opens.push(GroupKind::Group);
                    }
                }
                _ => {}
            }
            written.pattern.push_str(&rest[..taken]);
            rest = &rest[taken..];
        }
        written
    }

    /// True if the pattern needs backtracking.
    fn is_special(&self) -> bool {
        self.refers || self.opens.iter().any(|open| matches!(open, GroupKind::Look { .. }))
    }
}

/// Returns the length of the character class at the start of `text`. Classes can nest.
fn class(text: &str) -> usize {
    let mut depth = 0_u32;
    let mut escaped = false;
    for (at, c) in text.char_indices() {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '[' => depth += 1,
            ']' => {
                depth -= 1;
                if depth == 0 {
                    return at + 1;
                }
            }
            _ => {}
        }
    }
    text.len()
}

/// A matcher instruction.
#[derive(Debug)]
enum Step {
    Text(Box<str>),
    OneOf(Vec<(char, char)>),
    /// Continues at the first target, and at the second if that fails.
    Either(usize, usize),
    Jump(usize),
    /// Saves the current position in a slot.
    Save(usize),
    /// Fails if no input was consumed since the slot was saved, to stop empty loops.
    Moved(usize),
    At(Look),
    /// Lookaround: tests whether the steps up to `end` match starting or ending here.
    Look {
        behind: bool,
        wanted: bool,
        end: usize,
    },
    /// Backreference to a group.
    Same(usize),
    Done,
}

/// A compiled expression.
pub(super) struct Program {
    steps: Vec<Step>,
    /// Number of groups, including the whole match.
    groups: usize,
    /// Number of position slots: two per group and one per unbounded repetition.
    places: usize,
    opens: Vec<GroupKind>,
    ignores_case: bool,
}

/// A backtracking stack entry: an alternative to try, or a slot to restore.
enum StackEntry {
    Try(usize, usize),
    Restore(usize, Option<usize>),
}

fn too_complex() -> SqlError {
    let text = "invalid regular expression: regular expression is too complex";
    SqlError::new(SqlState::INVALID_REGULAR_EXPRESSION, text)
}

/// Converts a regex parser error. Its last line is the reason; earlier lines show the position.
pub(super) fn invalid(error: &str) -> SqlError {
    let reason = error.lines().last().unwrap_or_default();
    let reason = reason.strip_prefix("error: ").unwrap_or(reason);
    // Use PostgreSQL's wording where an equivalent exists.
    let reason = match reason {
        "unclosed group" | "unopened group" => "parentheses () not balanced",
        "unclosed character class" => "brackets [] not balanced",
        "repetition operator missing expression" => "quantifier operand invalid",
        reason if reason.starts_with("invalid repetition count range") => {
            "invalid repetition count(s)"
        }
        "unrecognized escape sequence" => "invalid escape \\ sequence",
        other => other,
    };
    let text = format!("invalid regular expression: {reason}");
    SqlError::new(SqlState::INVALID_REGULAR_EXPRESSION, text)
}

impl Program {
    /// Compiles a pattern. Returns `None` if it does not need backtracking.
    pub(super) fn new(pattern: &str, syntax: syntax::Config) -> SqlResult<Option<Program>> {
        if !pattern.contains("(?") && !pattern.contains('\\') {
            return Ok(None);
        }
        let written = RewrittenPattern::read(pattern, syntax.get_ignore_whitespace());
        if !written.is_special() {
            return Ok(None);
        }
        let hir = syntax::parse_with(&written.pattern, &syntax);
        let hir = hir.map_err(|error| invalid(&error.to_string()))?;
        if written.refers_early {
            return Err(invalid("invalid backreference number"));
        }
        let groups =
            written.opens.iter().filter(|open| matches!(open, GroupKind::Group)).count() + 1;
        let mut program = Program {
            steps: vec![Step::Save(0)],
            groups,
            places: groups * 2,
            opens: written.opens,
            ignores_case: syntax.get_case_insensitive(),
        };
        program.compile(&hir)?;
        program.steps.extend([Step::Save(1), Step::Done]);
        Ok(Some(program))
    }

    fn push(&mut self, step: Step) -> SqlResult<usize> {
        if self.steps.len() >= STEPS_MAX {
            return Err(too_complex());
        }
        self.steps.push(step);
        Ok(self.steps.len() - 1)
    }

    fn compile(&mut self, hir: &Hir) -> SqlResult<()> {
        match hir.kind() {
            HirKind::Empty => {}
            HirKind::Literal(literal) => self.text(&String::from_utf8_lossy(&literal.0))?,
            HirKind::Class(Class::Unicode(class)) => {
                let ranges = class.ranges().iter().map(|range| (range.start(), range.end()));
                self.push(Step::OneOf(ranges.collect()))?;
            }
            HirKind::Class(Class::Bytes(class)) => {
                let ranges =
                    class.ranges().iter().map(|range| (range.start().into(), range.end().into()));
                self.push(Step::OneOf(ranges.collect()))?;
            }
            HirKind::Look(look) => {
                let look = Look::from_repr(look.as_repr()).ok_or_else(too_complex)?;
                self.push(Step::At(look))?;
            }
            HirKind::Repetition(repetition) => self.repeat(repetition)?,
            HirKind::Capture(capture) => {
                let before = self.opens.get(..capture.index as usize).ok_or_else(too_complex)?;
                let number = before.iter().filter(|open| matches!(open, GroupKind::Group)).count();
                match before.last() {
                    Some(GroupKind::Look { behind, wanted }) => {
                        let (behind, wanted) = (*behind, *wanted);
                        let at = self.push(Step::Done)?;
                        self.compile(&capture.sub)?;
                        let end = self.push(Step::Done)? + 1;
                        self.steps[at] = Step::Look { behind, wanted, end };
                    }
                    _ => {
                        self.push(Step::Save(number * 2))?;
                        self.compile(&capture.sub)?;
                        self.push(Step::Save(number * 2 + 1))?;
                    }
                }
            }
            HirKind::Concat(parts) => parts.iter().try_for_each(|part| self.compile(part))?,
            HirKind::Alternation(parts) => {
                let mut jumps = Vec::new();
                for (at, part) in parts.iter().enumerate() {
                    if at + 1 == parts.len() {
                        self.compile(part)?;
                        continue;
                    }
                    let either = self.push(Step::Done)?;
                    self.compile(part)?;
                    jumps.push(self.push(Step::Done)?);
                    self.steps[either] = Step::Either(either + 1, self.steps.len());
                }
                for at in jumps {
                    self.steps[at] = Step::Jump(self.steps.len());
                }
            }
        }
        Ok(())
    }

    /// Compiles a literal that may contain backreference placeholders.
    fn text(&mut self, text: &str) -> SqlResult<()> {
        let is_reference = |c: char| (REFERENCES..='\u{f00ff}').contains(&c);
        let mut plain = String::new();
        for c in text.chars() {
            if !is_reference(c) {
                plain.push(c);
                continue;
            }
            if !plain.is_empty() {
                self.push(Step::Text(std::mem::take(&mut plain).into()))?;
            }
            let group = (u32::from(c) - u32::from(REFERENCES)) as usize;
            if group >= self.groups {
                return Err(invalid("invalid backreference number"));
            }
            self.push(Step::Same(group))?;
        }
        if !plain.is_empty() {
            self.push(Step::Text(plain.into()))?;
        }
        Ok(())
    }

    fn repeat(&mut self, Repetition { min, max, greedy, sub }: &Repetition) -> SqlResult<()> {
        let either = |go: usize, leave: usize| match greedy {
            true => Step::Either(go, leave),
            false => Step::Either(leave, go),
        };
        for _ in 0..*min {
            self.compile(sub)?;
        }
        let Some(max) = max else {
            let place = self.places;
            self.places += 1;
            let start = self.push(Step::Done)?;
            self.push(Step::Save(place))?;
            self.compile(sub)?;
            self.push(Step::Moved(place))?;
            self.push(Step::Jump(start))?;
            self.steps[start] = either(start + 1, self.steps.len());
            return Ok(());
        };
        let mut starts = Vec::new();
        for _ in *min..*max {
            starts.push(self.push(Step::Done)?);
            self.compile(sub)?;
        }
        for start in starts {
            self.steps[start] = either(start + 1, self.steps.len());
        }
        Ok(())
    }

    /// Finds the first match that starts at or after `from`.
    pub(super) fn find(
        &self,
        ctx: &EvalContext<'_>,
        text: &str,
        from: usize,
    ) -> SqlResult<Option<Groups>> {
        let rest = text.get(from..).unwrap_or_default();
        let starts = rest.char_indices().map(|(at, _)| from + at).chain([text.len()]);
        let mut run = Matching { program: self, ctx, text, work: 0 };
        for start in starts {
            let mut places = vec![None; self.places];
            if run.run(0, start, None, &mut places)? {
                let part = |at: usize| Some(places[at * 2]?..places[at * 2 + 1]?);
                return Ok(Some((0..self.groups).map(part).collect()));
            }
        }
        Ok(None)
    }
}

struct Matching<'m> {
    program: &'m Program,
    ctx: &'m EvalContext<'m>,
    text: &'m str,
    work: u32,
}

impl Matching<'_> {
    /// True if the program, starting at `step`, matches at `from` and ends at `to` if given.
    fn run(
        &mut self,
        step: usize,
        from: usize,
        to: Option<usize>,
        places: &mut [Option<usize>],
    ) -> SqlResult<bool> {
        let program = self.program;
        let mut ways = vec![StackEntry::Try(step, from)];
        while let Some(way) = ways.pop() {
            let (mut at, mut here) = match way {
                StackEntry::Try(at, here) => (at, here),
                StackEntry::Restore(place, before) => {
                    places[place] = before;
                    continue;
                }
            };
            loop {
                self.work += 1;
                if self.work == STEPS {
                    self.work = 0;
                    self.ctx.spend(1)?;
                }
                let rest = &self.text[here..];
                let taken = match &program.steps[at] {
                    Step::Done if to.is_none_or(|to| to == here) => return Ok(true),
                    Step::Done => None,
                    Step::Text(text) => rest.starts_with(&**text).then_some(text.len()),
                    Step::OneOf(ranges) => rest.chars().next().and_then(|c| {
                        let found = ranges.binary_search_by(|(from, to)| match c {
                            _ if c < *from => std::cmp::Ordering::Greater,
                            _ if c > *to => std::cmp::Ordering::Less,
                            _ => std::cmp::Ordering::Equal,
                        });
                        found.is_ok().then(|| c.len_utf8())
                    }),
                    Step::Same(group) => match (places[group * 2], places[group * 2 + 1]) {
                        (Some(from), Some(to)) => {
                            self.text.get(from..to).and_then(|known| self.repeated(known, rest))
                        }
                        _ => None,
                    },
                    Step::At(look) => {
                        LookMatcher::new().matches(*look, self.text.as_bytes(), here).then_some(0)
                    }
                    Step::Moved(place) => (places[*place] != Some(here)).then_some(0),
                    Step::Save(place) => {
                        ways.push(StackEntry::Restore(*place, places[*place]));
                        places[*place] = Some(here);
                        Some(0)
                    }
                    Step::Either(first, second) => {
                        if ways.len() >= WAYS_MAX {
                            return Err(too_complex());
                        }
                        ways.push(StackEntry::Try(*second, here));
                        at = *first;
                        continue;
                    }
                    Step::Jump(to) => {
                        at = *to;
                        continue;
                    }
                    Step::Look { behind, wanted, end } => {
                        let found = self.looks(at + 1, here, *behind, places)?;
                        if found != *wanted {
                            break;
                        }
                        at = *end;
                        continue;
                    }
                };
                let Some(taken) = taken else { break };
                here += taken;
                at += 1;
            }
        }
        Ok(false)
    }

    /// True if the program, starting at `step`, matches the text after or before `here`.
    fn looks(
        &mut self,
        step: usize,
        here: usize,
        behind: bool,
        places: &[Option<usize>],
    ) -> SqlResult<bool> {
        if !behind {
            return self.run(step, here, None, &mut places.to_vec());
        }
        let before = self.text[..here].char_indices().rev().map(|(at, _)| at);
        for from in [here].into_iter().chain(before) {
            if self.run(step, from, Some(here), &mut places.to_vec())? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the length of the prefix of `rest` that matches `known`.
    fn repeated(&self, known: &str, rest: &str) -> Option<usize> {
        if !self.program.ignores_case {
            return rest.starts_with(known).then_some(known.len());
        }
        let mut chars = rest.chars();
        let is_same = known.chars().all(|known| {
            chars.next().is_some_and(|c| c == known || c.to_lowercase().eq(known.to_lowercase()))
        });
        is_same.then(|| rest.len() - chars.as_str().len())
    }
}

#[cfg(test)]
mod tests {
    use super::super::pattern::{RegexOptions, regex};
    use super::super::registry::bounds::context;
    use super::super::search::Search;
    use sql_values::interrupt::Interrupt;
    use sql_values::memory::Pool;

    /// Returns the first match of `pattern` in `text`.
    fn found(pattern: &str, text: &str) -> Option<String> {
        let (interrupt, pool) = (Interrupt::bounded(u32::MAX), Pool::new(usize::MAX));
        let ctx = context(&interrupt, &pool);
        let expression = regex(pattern, RegexOptions::default()).unwrap();
        let at = Search::new(&expression, text).next(&ctx, 0).unwrap()?;
        let groups = expression.groups(&ctx, text, at).unwrap()?;
        Some(text[groups[0].clone()?].to_owned())
    }

    #[test]
    fn what_an_automaton_cannot_find() {
        for (pattern, text, expected) in [
            (r"(a|bc)\1", "abcbca", Some("bcbc")),
            (r"^(\w+)( \1)+$", "abc abc abc", Some("abc abc abc")),
            (r"^(\w+)( \1)+$", "abc abd abc", None),
            (r"(?i)(ab)\1", "xABab", Some("ABab")),
            (r"a(?=b)b*", "aabb", Some("abb")),
            (r"a(?!b)b*", "abac", Some("a")),
            (r"(?<=foo)b+", "bfoobar", Some("b")),
            (r"(?<![xy])y+", "xyyzyy", Some("yy")),
            (r"(^(?!aa)(?!bb))+", "bb x", None),
            (r"x(?=(a|b))(c|b)\1", "xbb", Some("xbb")),
            (r"(a*)*\1b", "aab", Some("aab")),
            (r"(.)\1{2,3}?", "abbbb", Some("bbb")),
            (r"[(?=](.)\1", "(aa", Some("(aa")),
        ] {
            assert_eq!(found(pattern, text).as_deref(), expected, "{pattern} in {text}");
        }
    }

    #[test]
    fn parentheses_of_what_looks_around_have_no_numbers() {
        let error = regex(r"(?=(a+))b\1", RegexOptions::default()).err().unwrap();
        assert_eq!(error.message, "invalid regular expression: invalid backreference number");
    }

    #[test]
    fn a_search_that_takes_its_time_is_stopped() {
        let (interrupt, pool) = (Interrupt::bounded(1_000), Pool::new(usize::MAX));
        let ctx = context(&interrupt, &pool);
        let expression = regex(r"(a*)*(a*)*(a*)*\1c", RegexOptions::default()).unwrap();
        let text = "a".repeat(200);
        assert!(Search::new(&expression, &text).next(&ctx, 0).is_err());
    }
}
