//! Finds matches, and divides a match among the parts of its pattern.
//!
//! The automaton finds the earliest start, and the longest or shortest end for it. Each part then
//! takes the extent that it prefers among those that let the rest match. Without backreferences
//! the first such choice always succeeds; with them, a choice can fail and the next is tried.

use std::collections::BTreeSet;
use std::ops::Range;

use sql_values::error::SqlResult;
use sql_values::stack::grow_stack;

use super::class::cases;
use super::expression::{Expression, Workspace};
use super::parse::Quantifier;
use super::scan::{Positions, Scan, Scanner};
use super::tree::{Part, PartId, Shape};
use crate::EvalContext;

/// Byte ranges of the capture groups. Group 0 is the whole match.
pub type Groups = Vec<Option<Range<usize>>>;

/// Memory for one repetition of a group, while a match is divided among them.
const REPETITION_BYTES: usize = 40;

/// Returns whether a text contains a match.
pub fn is_match(ctx: &EvalContext<'_>, expression: &Expression, text: &str) -> SqlResult<bool> {
    let mut workspace = expression.take_workspace();
    if let Some(found) =
        expression.quick.as_ref().and_then(|it| it.is_match(text, &mut workspace.quick))
    {
        expression.return_workspace(workspace);
        return Ok(found);
    }
    let scratch = ctx.memory.scratch();
    let found = Matches::with_workspace(ctx, expression, text, 0, workspace)?.exists(ctx)?;
    ctx.memory.set_scratch(scratch);
    Ok(found)
}

/// Iterates over matches, including an empty match directly after another match.
pub struct Matches<'m> {
    expression: &'m Expression,
    scanner: Scanner<'m>,
    workspace: Option<Box<Workspace>>,
    /// Earliest start of the next match.
    from: usize,
    /// The positions where the automaton can begin a match.
    starts: Option<Positions>,
    groups: Groups,
}

impl Drop for Matches<'_> {
    fn drop(&mut self) {
        if let Some(mut workspace) = self.workspace.take() {
            workspace.transitions = std::mem::take(&mut self.scanner.transitions);
            self.expression.return_workspace(workspace);
        }
    }
}

impl<'m> Matches<'m> {
    /// Begins a search at a byte offset. Assertions and lookbehinds still see the text before it.
    pub fn new(
        ctx: &EvalContext<'_>,
        expression: &'m Expression,
        text: &'m str,
        from: usize,
    ) -> SqlResult<Self> {
        Matches::with_workspace(ctx, expression, text, from, expression.take_workspace())
    }

    fn with_workspace(
        ctx: &EvalContext<'_>,
        expression: &'m Expression,
        text: &'m str,
        from: usize,
        mut workspace: Box<Workspace>,
    ) -> SqlResult<Self> {
        let transitions = std::mem::take(&mut workspace.transitions);
        let mut scanner = Scanner::new(&expression.automaton, text, transitions);
        // One pass finds all positions where a lookaround holds.
        for (lookaround, fragment) in
            expression.lookarounds.iter().zip(expression.tree.parts.len()..)
        {
            let (scan, span) = match lookaround.is_behind {
                true => (Scan::forward(fragment), (0, text.len())),
                false => (Scan::backward(fragment), (text.len(), 0)),
            };
            let found = positions(ctx, &mut scanner, scan.floating(), span)?;
            scanner.lookarounds.push((found, lookaround.is_negated));
        }
        let workspace = Some(workspace);
        let groups = Vec::new();
        Ok(Matches { expression, scanner, workspace, from, starts: None, groups })
    }

    fn part(&self, part: PartId) -> &'m Part {
        &self.expression.tree.parts[part]
    }

    fn exists(&mut self, ctx: &EvalContext<'_>) -> SqlResult<bool> {
        let root = self.expression.tree.root;
        if self.part(root).traits.refers_back {
            return Ok(self.next(ctx)?.is_some());
        }
        let scan = Scan { is_floating: !self.expression.is_anchored, ..Scan::forward(root) };
        let mut found = false;
        self.scanner.run(ctx, scan, (0, self.scanner.text.len()), |_| {
            found = true;
            false
        })?;
        Ok(found)
    }

    /// Returns the next match. [`Matches::groups`] then gives its groups.
    pub fn next(&mut self, ctx: &EvalContext<'_>) -> SqlResult<Option<Range<usize>>> {
        let text = self.scanner.text;
        let root = self.expression.tree.root;
        let traits = self.part(root).traits;
        while let Some(start) = self.next_start(ctx)? {
            self.from = start + 1;
            let mut ends = start..text.len() + 1;
            while let Some(end) = self.next_end(ctx, root, start, &mut ends)? {
                if !traits.refers_back || self.divide_match(ctx, start..end)? {
                    // After an empty match, the next one begins at a later character.
                    self.from = self.from.max(end);
                    ctx.spend(1)?;
                    return Ok(Some(start..end));
                }
            }
        }
        Ok(None)
    }

    /// Returns the groups of the match that [`Matches::next`] has just returned.
    pub fn groups(&mut self, ctx: &EvalContext<'_>, whole: Range<usize>) -> SqlResult<Groups> {
        if !self.part(self.expression.tree.root).traits.refers_back {
            self.divide_match(ctx, whole)?;
        }
        Ok(std::mem::take(&mut self.groups))
    }

    fn next_start(&mut self, ctx: &EvalContext<'_>) -> SqlResult<Option<usize>> {
        let text = self.scanner.text;
        let from = self.from;
        if self.expression.is_anchored || from > text.len() {
            return Ok((from == 0).then_some(0));
        }
        let starts = match &mut self.starts {
            Some(starts) => starts,
            none => {
                let scan = Scan::backward(self.expression.tree.root).floating();
                none.insert(positions(ctx, &mut self.scanner, scan, (text.len(), from))?)
            }
        };
        Ok((from..=text.len()).find(|at| starts.contains(*at)))
    }

    /// Returns the end that a part prefers among `ends` when it begins at `start`, and removes it
    /// and all better ones from `ends`.
    fn next_end(
        &mut self,
        ctx: &EvalContext<'_>,
        part: PartId,
        start: usize,
        ends: &mut Range<usize>,
    ) -> SqlResult<Option<usize>> {
        if ends.start >= ends.end {
            return Ok(None);
        }
        let is_lazy = self.part(part).traits.is_lazy();
        let mut found = None;
        let last = self.scanner.text.floor_char_boundary(ends.end - 1);
        self.scanner.run(ctx, Scan::forward(part), (start, last), |at| {
            found = ends.contains(&at).then_some(at);
            !is_lazy || found.is_none()
        })?;
        match found {
            Some(end) if is_lazy => ends.start = end + 1,
            Some(end) => ends.end = end,
            None => {}
        }
        Ok(found)
    }

    /// True if a part's automaton accepts exactly this span.
    fn accepts(
        &mut self,
        ctx: &EvalContext<'_>,
        part: PartId,
        span: &Range<usize>,
    ) -> SqlResult<bool> {
        Ok(self.next_end(ctx, part, span.start, &mut (span.end..span.end + 1))?.is_some())
    }

    fn divide_match(&mut self, ctx: &EvalContext<'_>, whole: Range<usize>) -> SqlResult<bool> {
        self.groups.clear();
        self.groups.resize(self.expression.groups + 1, None);
        self.scanner.spend(ctx, self.groups.len())?;
        self.groups[0] = Some(whole.clone());
        self.divide(ctx, self.expression.tree.root, whole)
    }

    /// Sets the groups of a part whose automaton accepts `span`. Returns false, with those groups
    /// unset, if a backreference does not match.
    fn divide(
        &mut self,
        ctx: &EvalContext<'_>,
        part: PartId,
        span: Range<usize>,
    ) -> SqlResult<bool> {
        let Part { shape, traits, .. } = self.part(part);
        if !traits.needs_division() {
            return Ok(true);
        }
        let scratch = ctx.memory.scratch();
        let matches = grow_stack(|| match shape {
            Shape::Plain(_) => Ok(true),
            Shape::Capture(group, body) => {
                self.groups[*group] = Some(span.clone());
                self.divide(ctx, *body, span)
            }
            Shape::Pair(left, right) => self.divide_pair(ctx, *left, *right, span),
            Shape::Choice(parts) => {
                for part in parts {
                    if self.accepts(ctx, *part, &span)? && self.divide(ctx, *part, span.clone())? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            Shape::Loop { body, quantifier, .. } => self.divide_loop(ctx, *body, *quantifier, span),
            Shape::Backreference { group, ignore_case, quantifier, .. } => {
                self.scanner.spend(ctx, span.len())?;
                Ok(self.repeats(*group, *ignore_case, *quantifier, span))
            }
        })?;
        ctx.memory.set_scratch(scratch);
        if !matches {
            self.unset(ctx, part)?;
        }
        Ok(matches)
    }

    fn unset(&mut self, ctx: &EvalContext<'_>, part: PartId) -> SqlResult<()> {
        let groups = self.part(part).groups.clone();
        self.scanner.spend(ctx, groups.len())?;
        self.groups[groups].fill(None);
        Ok(())
    }

    fn divide_pair(
        &mut self,
        ctx: &EvalContext<'_>,
        left: PartId,
        right: PartId,
        Range { start, end }: Range<usize>,
    ) -> SqlResult<bool> {
        let scratch = ctx.memory.scratch();
        let left_ends = positions(ctx, &mut self.scanner, Scan::forward(left), (start, end))?;
        let is_lazy = self.part(left).traits.is_lazy();
        let may_fail = self.part(left).traits.refers_back || self.part(right).traits.refers_back;
        // The scan finds the middles from right to left, which is the order of a greedy part.
        let mut middles = Vec::new();
        let mut reserved = Ok(());
        self.scanner.run(ctx, Scan::backward(right), (end, start), |at| {
            if !left_ends.contains(at) {
                return true;
            }
            match may_fail {
                true => reserved = ctx.memory.add_scratch(2 * size_of::<usize>()),
                false => middles.clear(),
            }
            middles.push(at);
            reserved.is_ok() && (may_fail || is_lazy)
        })?;
        reserved?;
        drop(left_ends);
        if !may_fail {
            ctx.memory.set_scratch(scratch);
        }
        if is_lazy {
            middles.reverse();
        }
        for middle in middles {
            self.scanner.spend(ctx, 16)?;
            if self.divide(ctx, left, start..middle)? && self.divide(ctx, right, middle..end)? {
                return Ok(true);
            }
            self.unset(ctx, left)?;
        }
        Ok(false)
    }

    /// Divides a span among repetitions of `body`. Each takes the extent that `body` prefers, and
    /// is empty only if the minimum cannot be reached otherwise.
    fn divide_loop(
        &mut self,
        ctx: &EvalContext<'_>,
        body: PartId,
        Quantifier { min, max, .. }: Quantifier,
        Range { start, end }: Range<usize>,
    ) -> SqlResult<bool> {
        let traits = self.part(body).traits;
        let may_skip = min == 0 && start == end;
        // A greedy body matches an empty span once if it can, which sets its groups.
        if may_skip && traits.is_lazy() {
            return Ok(true);
        }
        let text = self.scanner.text;
        // The ends that repetition `number`, counted from one, may have if it begins at `from`.
        let ends_of = |number: usize, from: usize| {
            let missing = min.saturating_sub(number);
            let may_be_empty = from == end || text[from..end].chars().nth(missing).is_none();
            let first = if number == max { end } else { from + usize::from(!may_be_empty) };
            first..end + usize::from(missing == 0)
        };
        // Beyond the minimum, an endless loop's number of repetitions makes no difference.
        let key =
            |number: usize, from| (if max == usize::MAX { number.min(min) } else { number }, from);
        let mut path = vec![(start, ends_of(1, start))];
        let mut failed = BTreeSet::new();
        loop {
            let number = path.len();
            let Some((from, ends)) = path.last_mut() else { return Ok(may_skip) };
            let from = *from;
            let Some(to) = self.next_end(ctx, body, from, ends)? else {
                ctx.memory.add_scratch(REPETITION_BYTES)?;
                failed.insert(key(number, from));
                path.pop();
                continue;
            };
            if to < end && failed.contains(&key(number + 1, to)) {
                continue;
            }
            // Only the last repetition's groups remain, but each must pass its backreferences.
            if to == end || traits.refers_back {
                self.unset(ctx, body)?;
                if !self.divide(ctx, body, from..to)? {
                    continue;
                }
            }
            if to == end {
                return Ok(true);
            }
            ctx.memory.add_scratch(REPETITION_BYTES)?;
            path.push((to, ends_of(number + 1, to)));
        }
    }

    /// True if a span consists of an allowed number of copies of a group.
    fn repeats(
        &self,
        group: usize,
        ignore_case: bool,
        count: Quantifier,
        span: Range<usize>,
    ) -> bool {
        let text = self.scanner.text;
        let Some(captured) = self.groups[group].clone().map(|range| &text[range]) else {
            return false;
        };
        if captured.is_empty() {
            return span.is_empty();
        }
        let rules = self.expression.rules;
        let lower = |c: char| cases(c.into(), rules)[0];
        let mut rest = text[span].chars();
        let mut copies = 0;
        while !rest.as_str().is_empty() {
            let is_next = |c: char| {
                rest.next().is_some_and(|next| next == c || ignore_case && lower(next) == lower(c))
            };
            if !captured.chars().all(is_next) {
                return false;
            }
            copies += 1;
        }
        (count.min..=count.max).contains(&copies)
    }
}

/// Returns all positions that a scan accepts.
fn positions(
    ctx: &EvalContext<'_>,
    scanner: &mut Scanner<'_>,
    scan: Scan,
    (from, to): (usize, usize),
) -> SqlResult<Positions> {
    let mut found = Positions::new(ctx, from.min(to), from.max(to))?;
    scanner.run(ctx, scan, (from, to), |at| {
        found.insert(at);
        true
    })?;
    Ok(found)
}
