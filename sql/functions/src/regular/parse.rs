//! Parses PostgreSQL's advanced, extended and basic regular expressions.
//!
//! The parser also accepts some common forms that PostgreSQL refuses, because programs and stored
//! constraints rely on them: bounds above 255, repeated quantifiers, quantified constraints, named
//! groups, options for a group (`(?i:…)`), `\z`, `\x{…}`, `\p{…}`, and `-` after a range.

mod bracket;
mod escape;

use std::collections::BTreeMap;

use sql_values::error::SqlResult;

use super::class::{cases, named_class};
use super::options::{RegexOptions, Syntax, invalid, too_complex};
use crate::EvalContext;
use crate::char_set::CharSet;

/// Maximum nesting of parentheses.
const MAX_DEPTH: usize = 500;
/// Maximum number of ranges in all distinct character sets. `\w` has about 800.
const MAX_RANGES: usize = 1 << 19;

const BAD_QUANTIFIER: &str = "quantifier operand invalid";
const BAD_PARENTHESES: &str = "parentheses () not balanced";
const BAD_COUNT: &str = "invalid repetition count(s)";

/// A position in [`Pattern::nodes`].
pub(super) type NodeId = usize;

/// A condition on the characters before and after a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Assertion {
    TextStart,
    TextEnd,
    LineStart,
    LineEnd,
    WordStart,
    WordEnd,
    WordEdge,
    NoWordEdge,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Quantifier {
    pub(super) min: usize,
    /// `usize::MAX` if there is no limit.
    pub(super) max: usize,
    /// `None` for `{n}`, which keeps the preference of its operand.
    pub(super) is_greedy: Option<bool>,
}

#[derive(Debug)]
pub(super) enum Node {
    /// One character of a set in [`Pattern::sets`].
    Set(usize),
    Assert(Assertion),
    /// A lookaround in [`Pattern::lookarounds`].
    Look(usize),
    Backreference {
        group: usize,
        ignore_case: bool,
    },
    Capture(usize, NodeId),
    Repeat(NodeId, Quantifier),
    /// Alternatives, each a sequence.
    Branches(Vec<Vec<NodeId>>),
}

pub(super) struct Lookaround {
    pub(super) body: NodeId,
    pub(super) is_behind: bool,
    pub(super) is_negated: bool,
}

/// A syntax tree.
#[derive(Default)]
pub(super) struct Pattern {
    pub(super) nodes: Vec<Node>,
    pub(super) root: NodeId,
    pub(super) sets: Vec<CharSet>,
    /// Inner lookarounds come before the ones that contain them.
    pub(super) lookarounds: Vec<Lookaround>,
    /// The body of each capture group, once it is closed. Group 1 is first.
    pub(super) groups: Vec<Option<NodeId>>,
}

impl Pattern {
    pub(super) fn parse(
        ctx: &EvalContext<'_>,
        text: &str,
        options: RegexOptions,
    ) -> SqlResult<Pattern> {
        let mut parser = Parser {
            ctx,
            rest: text,
            options,
            pattern: Pattern::default(),
            sets: BTreeMap::new(),
            ranges: 0,
            depth: 0,
            in_lookaround: false,
        };
        parser.prefixes();
        let root = parser.branches()?;
        let mut sets: Vec<_> = parser.sets.into_iter().collect();
        sets.sort_unstable_by_key(|(_, number)| *number);
        let sets = sets.into_iter().map(|(set, _)| set).collect();
        Ok(Pattern { root, sets, ..parser.pattern })
    }

    pub(super) fn add(&mut self, node: Node) -> NodeId {
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    /// True if the pattern has an assertion that `wanted` accepts.
    pub(super) fn asserts(&self, wanted: impl Fn(Assertion) -> bool) -> bool {
        self.nodes.iter().any(|node| matches!(node, Node::Assert(found) if wanted(*found)))
    }

    /// True if the pattern tests for the start or end of a word.
    pub(super) fn has_word_edges(&self) -> bool {
        use Assertion::{NoWordEdge, WordEdge, WordEnd, WordStart};
        self.asserts(|found| matches!(found, WordStart | WordEnd | WordEdge | NoWordEdge))
    }

    /// True if every match of a node begins at the start of the text.
    pub(super) fn is_anchored(&self, node: NodeId) -> bool {
        match &self.nodes[node] {
            Node::Assert(assertion) => *assertion == Assertion::TextStart,
            Node::Capture(_, body) => self.is_anchored(*body),
            Node::Branches(branches) => {
                branches.iter().all(|branch| branch.first().is_some_and(|it| self.is_anchored(*it)))
            }
            _ => false,
        }
    }
}

struct Parser<'p> {
    ctx: &'p EvalContext<'p>,
    rest: &'p str,
    options: RegexOptions,
    pattern: Pattern,
    sets: BTreeMap<CharSet, usize>,
    ranges: usize,
    depth: usize,
    in_lookaround: bool,
}

impl Parser<'_> {
    fn eat(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn next(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let next = chars.next();
        self.rest = chars.as_str();
        next
    }

    /// Consumes the text up to `end`, and `end` itself.
    fn until(&mut self, end: &str) -> Option<String> {
        let (taken, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(taken.to_owned())
    }

    /// Reads the directors and options at the start of a pattern.
    fn prefixes(&mut self) {
        if self.options.syntax == Syntax::Literal || self.eat("***=") {
            self.options.syntax = Syntax::Literal;
            return;
        }
        if self.eat("***:") {
            self.options.syntax = Syntax::Advanced;
        }
        let mut options = self.options;
        if options.syntax == Syntax::Advanced
            && let Some((letters, rest)) =
                self.rest.strip_prefix("(?").and_then(|it| it.split_once(')'))
            && !letters.is_empty()
            && letters.chars().all(|letter| options.set(letter))
        {
            self.options = options;
            self.rest = rest;
        }
    }

    /// Skips the whitespace and `#` comments of the expanded syntax.
    fn skip_blanks(&mut self) {
        let Some(space) =
            named_class("space", self.options.rules).filter(|_| self.options.expanded)
        else {
            return;
        };
        loop {
            self.rest = self.rest.trim_start_matches(|c| space.contains(c));
            if !self.eat("#") {
                return;
            }
            self.rest = self.rest.trim_start_matches(|c| c != '\n');
        }
    }

    /// Skips whitespace and comments of both kinds.
    fn skip(&mut self) {
        while self.options.syntax != Syntax::Literal {
            self.skip_blanks();
            if self.options.syntax != Syntax::Advanced || !self.eat("(?#") {
                return;
            }
            self.rest = self.rest.split_once(')').map_or("", |(_, rest)| rest);
        }
    }

    fn set(&mut self, set: CharSet) -> SqlResult<Node> {
        let count = self.sets.len();
        let ranges = set.ranges().len();
        let bytes = size_of_val(set.ranges());
        self.ctx.interrupt.spend_on_cache(1 + ranges as u32 / 128)?;
        let number = *self.sets.entry(set).or_insert(count);
        if number == count {
            self.ranges += ranges;
            self.ctx.reserve(bytes)?;
        }
        if self.ranges > MAX_RANGES { Err(too_complex()) } else { Ok(Node::Set(number)) }
    }

    fn literal(&mut self, code: u32) -> SqlResult<Node> {
        let codes =
            if self.options.ignore_case { cases(code, self.options.rules) } else { [code; 2] };
        self.set(CharSet::new(codes.map(|code| (code, code)).into()))
    }

    /// Returns the characters that are not in `ranges`. A newline is excluded if lines count.
    fn all_but(&mut self, mut ranges: Vec<(u32, u32)>) -> SqlResult<Node> {
        ranges.extend(self.options.lines.then_some(('\n'.into(), '\n'.into())));
        self.set(CharSet::new(ranges).complement())
    }

    fn closer(&self) -> &'static str {
        if self.options.syntax == Syntax::Basic { "\\)" } else { ")" }
    }

    /// Reads alternatives up to a closing parenthesis, which it leaves, or the end.
    fn branches(&mut self) -> SqlResult<NodeId> {
        let mut branches = Vec::new();
        let mut branch = Vec::new();
        loop {
            self.skip();
            if self.rest.is_empty() || self.depth > 0 && self.rest.starts_with(self.closer()) {
                branches.push(branch);
                return Ok(self.pattern.add(Node::Branches(branches)));
            }
            if matches!(self.options.syntax, Syntax::Advanced | Syntax::Extended) && self.eat("|") {
                branches.push(std::mem::take(&mut branch));
                continue;
            }
            let atom = match self.options.syntax {
                Syntax::Literal => self.next().map(|c| self.literal(c.into())).transpose()?,
                Syntax::Basic => Some(self.basic_atom(&branch)?),
                _ => self.atom()?,
            };
            if let Some(atom) = atom {
                branch.push(self.quantified(atom)?);
            }
        }
    }

    fn quantified(&mut self, atom: Node) -> SqlResult<NodeId> {
        // In the basic syntax, a star after `^` is an ordinary character.
        let is_bare = match self.options.syntax {
            Syntax::Basic => {
                matches!(atom, Node::Assert(Assertion::TextStart | Assertion::LineStart))
            }
            syntax => syntax == Syntax::Literal,
        };
        let mut node = self.pattern.add(atom);
        let mut count = 0;
        while !is_bare && let Some(quantifier) = self.quantifier()? {
            count += 1;
            if count > 1 {
                node = self.pattern.add(Node::Branches(vec![vec![node]]));
            }
            // Each repeated quantifier deepens the tree like a parenthesis.
            if count > 3 {
                return Err(invalid(BAD_QUANTIFIER));
            }
            node = self.pattern.add(Node::Repeat(node, quantifier));
        }
        Ok(node)
    }

    /// True if a bound follows a brace that was just read.
    fn begins_bound(&mut self) -> bool {
        self.skip_blanks();
        self.rest.starts_with(|c: char| c.is_ascii_digit())
    }

    fn quantifier(&mut self) -> SqlResult<Option<Quantifier>> {
        self.skip();
        let before = self.rest;
        let is_basic = self.options.syntax == Syntax::Basic;
        let (min, max, has_preference) = match () {
            () if self.eat("*") => (0, usize::MAX, true),
            () if is_basic && self.eat("\\{") => self.bound("\\}")?,
            () if is_basic => return Ok(None),
            () if self.eat("+") => (1, usize::MAX, true),
            () if self.eat("?") => (0, 1, true),
            () if self.eat("{") && self.begins_bound() => self.bound("}")?,
            () => {
                self.rest = before;
                return Ok(None);
            }
        };
        let is_lazy = self.options.syntax == Syntax::Advanced && self.eat("?");
        Ok(Some(Quantifier { min, max, is_greedy: has_preference.then_some(!is_lazy) }))
    }

    /// Reads `m}`, `m,}` or `m,n}`. The last part of the result is true if there is a comma.
    fn bound(&mut self, closer: &str) -> SqlResult<(usize, usize, bool)> {
        let min = self.count()?.unwrap_or(0);
        let has_comma = self.eat(",");
        let max = if has_comma { self.count()?.unwrap_or(usize::MAX) } else { min };
        match () {
            () if self.rest.is_empty() => Err(invalid("braces {} not balanced")),
            () if !self.eat(closer) || min > max => Err(invalid(BAD_COUNT)),
            () => Ok((min, max, has_comma)),
        }
    }

    fn count(&mut self) -> SqlResult<Option<usize>> {
        self.skip_blanks();
        let digits = self.rest.bytes().take_while(u8::is_ascii_digit).count();
        let (number, rest) = self.rest.split_at(digits);
        self.rest = rest;
        self.skip_blanks();
        let count = (digits > 0).then(|| number.parse::<u16>()).transpose();
        Ok(count.map_err(|_| invalid(BAD_COUNT))?.map(usize::from))
    }

    fn anchor(&self, is_start: bool) -> Node {
        Node::Assert(match (is_start, self.options.anchors) {
            (true, false) => Assertion::TextStart,
            (true, true) => Assertion::LineStart,
            (false, false) => Assertion::TextEnd,
            (false, true) => Assertion::LineEnd,
        })
    }

    /// Reads an atom of the advanced or extended syntax. Returns `None` after a change of options.
    fn atom(&mut self) -> SqlResult<Option<Node>> {
        let is_advanced = self.options.syntax == Syntax::Advanced;
        let Some(c) = self.next() else { return Ok(None) };
        Ok(Some(match c {
            '(' if is_advanced && self.eat("?") => return self.special_group(),
            '(' => self.capture()?,
            ')' if is_advanced => return Err(invalid(BAD_PARENTHESES)),
            '*' | '+' | '?' => return Err(invalid(BAD_QUANTIFIER)),
            '{' if self.begins_bound() => return Err(invalid(BAD_QUANTIFIER)),
            '[' => bracket::read(self)?,
            '.' => self.all_but(Vec::new())?,
            '^' | '$' => self.anchor(c == '^'),
            '\\' if is_advanced => escape::atom(self)?,
            '\\' => self.next().ok_or_else(escape::bad).and_then(|c| self.literal(c.into()))?,
            c => self.literal(c.into())?,
        }))
    }

    /// Reads an atom of the basic syntax, where `^` and `$` are special only at the ends.
    fn basic_atom(&mut self, branch: &[NodeId]) -> SqlResult<Node> {
        let c = self.next().unwrap_or_default();
        if c == '$' {
            self.skip_blanks();
        }
        match c {
            '[' => bracket::read(self),
            '.' => self.all_but(Vec::new()),
            '^' if branch.is_empty() => Ok(self.anchor(true)),
            '$' if self.rest.is_empty() || self.rest.starts_with("\\)") => Ok(self.anchor(false)),
            '\\' => match self.next().ok_or_else(escape::bad)? {
                '(' => self.capture(),
                ')' => Err(invalid(BAD_PARENTHESES)),
                '{' => Err(invalid(BAD_QUANTIFIER)),
                '<' => Ok(Node::Assert(Assertion::WordStart)),
                '>' => Ok(Node::Assert(Assertion::WordEnd)),
                digit @ '1'..='9' => self.backreference(digit as usize - '0' as usize),
                c => self.literal(c.into()),
            },
            c => self.literal(c.into()),
        }
    }

    fn backreference(&self, group: usize) -> SqlResult<Node> {
        if self.in_lookaround || !matches!(self.pattern.groups.get(group - 1), Some(Some(_))) {
            return Err(invalid("invalid backreference number"));
        }
        Ok(Node::Backreference { group, ignore_case: self.options.ignore_case })
    }

    /// Reads the contents of parentheses with the given options, and the closing one.
    fn enclosed(&mut self, options: RegexOptions) -> SqlResult<NodeId> {
        if self.depth == MAX_DEPTH {
            return Err(too_complex());
        }
        let outer = std::mem::replace(&mut self.options, options);
        self.depth += 1;
        let body = self.branches()?;
        (self.depth, self.options) = (self.depth - 1, outer);
        if self.eat(self.closer()) { Ok(body) } else { Err(invalid(BAD_PARENTHESES)) }
    }

    fn group(&mut self, options: RegexOptions) -> SqlResult<Node> {
        self.enclosed(options).map(|body| Node::Branches(vec![vec![body]]))
    }

    /// Reads a capture group. Parentheses inside a lookaround do not capture.
    fn capture(&mut self) -> SqlResult<Node> {
        if self.in_lookaround {
            return self.group(self.options);
        }
        self.pattern.groups.push(None);
        let number = self.pattern.groups.len();
        let body = self.enclosed(self.options)?;
        self.pattern.groups[number - 1] = Some(body);
        Ok(Node::Capture(number, body))
    }

    /// Reads what follows `(?`.
    fn special_group(&mut self) -> SqlResult<Option<Node>> {
        if let Some(opener) = ["=", "!", "<=", "<!"].into_iter().find(|opener| self.eat(opener)) {
            let outer = std::mem::replace(&mut self.in_lookaround, true);
            let body = self.enclosed(self.options)?;
            self.in_lookaround = outer;
            let is_behind = opener.starts_with('<');
            let is_negated = opener.ends_with('!');
            self.pattern.lookarounds.push(Lookaround { body, is_behind, is_negated });
            return Ok(Some(Node::Look(self.pattern.lookarounds.len() - 1)));
        }
        if self.eat("P<") || self.eat("<") {
            let is_name = |name: &String| name.chars().all(|c| c.is_alphanumeric() || c == '_');
            self.until(">").filter(is_name).ok_or_else(|| invalid(BAD_QUANTIFIER))?;
            return self.capture().map(Some);
        }
        let is_first = self.pattern.nodes.is_empty()
            && self.depth == 0
            && self.rest.starts_with(char::is_alphabetic);
        let mut options = self.options;
        let mut is_on = true;
        let mut letters = 0;
        loop {
            match self.next() {
                Some(':') => return self.group(options).map(Some),
                Some(')') if letters > 0 => {
                    self.options = options;
                    return Ok(None);
                }
                Some('-') if is_on => is_on = false,
                Some('i') => options.ignore_case = is_on,
                Some('m') => options.anchors = is_on,
                Some('s') => options.lines = !is_on,
                Some('x') => options.expanded = is_on,
                // Only the start of a pattern can have PostgreSQL's options.
                _ if is_first => return Err(invalid("invalid embedded option")),
                _ => return Err(invalid(BAD_QUANTIFIER)),
            }
            letters += 1;
        }
    }
}
