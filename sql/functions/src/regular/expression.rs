//! Compiled expressions, and the node's cache of them.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use sql_values::case::CaseRules;
use sql_values::error::SqlResult;
use sql_values::stack::grow_stack;

use super::automaton::Automaton;
use super::options::{RegexOptions, too_complex};
use super::parse::{Lookaround, Pattern};
use super::quick_test::{self, QuickTest};
use super::scan::Transitions;
use super::tree::{Part, Tree};
use crate::EvalContext;

/// Maximum pattern length, close to PostgreSQL's.
const MAX_PATTERN_BYTES: usize = 64 << 10;
/// Memory for the syntax tree and the parts, for each byte of a pattern.
const TREE_BYTES: usize = 256;
/// The work of building a [`QuickTest`].
const QUICK_TEST_WORK: u32 = 64;
/// Limits of the cache. Statements use few patterns, and compiling costs more than matching.
const MAX_CACHE_LEN: usize = 32;
const MAX_CACHE_BYTES: usize = 16 << 20;
/// Maximum size of the workspaces that an expression keeps between searches.
const MAX_IDLE_BYTES: usize = 1 << 20;

/// The state that a search builds up, which speeds up later ones.
#[derive(Default)]
pub(super) struct Workspace {
    pub(super) transitions: Transitions,
    pub(super) quick: Option<quick_test::Cache>,
}

/// A compiled regular expression.
pub struct Expression {
    pub(super) tree: Tree,
    pub(super) automaton: Automaton,
    pub(super) lookarounds: Vec<Lookaround>,
    /// The number of capture groups.
    pub(super) groups: usize,
    pub(super) is_anchored: bool,
    pub(super) rules: CaseRules,
    pub(super) quick: Option<QuickTest>,
    /// Unused workspaces, each with the total size of those up to it.
    idle: Mutex<Vec<(Box<Workspace>, usize)>>,
}

/// What the caller wants to know about a text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Only whether it matches.
    Test,
    /// Where it matches.
    Find,
}

struct Entry {
    pattern: String,
    key: (RegexOptions, Purpose),
    expression: Arc<Expression>,
    bytes: usize,
}

static CACHE: Mutex<VecDeque<Entry>> = Mutex::new(VecDeque::new());

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing panics under these locks.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Expression {
    /// Compiles a pattern, or finds it in the cache. Compiling is charged to the statement.
    pub fn of(
        ctx: &EvalContext<'_>,
        pattern: &str,
        options: RegexOptions,
        purpose: Purpose,
    ) -> SqlResult<Arc<Expression>> {
        // `global` does not affect compilation.
        let key = (RegexOptions { global: false, ..options }, purpose);
        if let Some(entry) = lock(&CACHE).iter().find(|it| it.key == key && it.pattern == pattern) {
            return Ok(entry.expression.clone());
        }
        if pattern.len() > MAX_PATTERN_BYTES {
            return Err(too_complex());
        }
        let scratch = ctx.memory.scratch();
        ctx.memory.add_scratch(pattern.len() * TREE_BYTES)?;
        let expression =
            Arc::new(grow_stack(|| Expression::compile(ctx, pattern, options, purpose))?);
        let bytes = pattern.len() + expression.bytes();
        // From here on, the cache's limit covers the expression.
        ctx.memory.set_scratch(scratch);
        let mut cache = lock(&CACHE);
        let mut total = bytes + cache.iter().map(|entry| entry.bytes).sum::<usize>();
        while (total > MAX_CACHE_BYTES || cache.len() >= MAX_CACHE_LEN)
            && let Some(oldest) = cache.pop_front()
        {
            total -= oldest.bytes;
        }
        let pattern = pattern.to_owned();
        cache.push_back(Entry { pattern, key, expression: expression.clone(), bytes });
        Ok(expression)
    }

    fn compile(
        ctx: &EvalContext<'_>,
        text: &str,
        options: RegexOptions,
        purpose: Purpose,
    ) -> SqlResult<Expression> {
        let mut pattern = Pattern::parse(ctx, text, options)?;
        let tree = Tree::of(&mut pattern);
        let automaton = Automaton::new(ctx, &pattern, &tree, options.rules)?;
        let mut quick = None;
        if purpose == Purpose::Test {
            ctx.interrupt.spend_on_cache(QUICK_TEST_WORK)?;
            quick = QuickTest::new(&pattern, &automaton);
        }
        Ok(Expression {
            tree,
            automaton,
            quick,
            groups: pattern.groups.len(),
            is_anchored: pattern.is_anchored(pattern.root),
            lookarounds: pattern.lookarounds,
            rules: options.rules,
            idle: Mutex::default(),
        })
    }

    /// True if [`is_match`](super::is_match) has a fast path for it.
    pub fn has_quick_test(&self) -> bool {
        self.quick.is_some()
    }

    fn bytes(&self) -> usize {
        // A part may list nodes or other parts.
        let of_tree =
            self.tree.parts.capacity() * (size_of::<Part>() + 32) + 8 * self.automaton.states;
        let of_quick = self.quick.as_ref().map_or(0, QuickTest::bytes);
        size_of::<Expression>() + of_tree + self.automaton.bytes() + of_quick
    }

    pub(super) fn take_workspace(&self) -> Box<Workspace> {
        lock(&self.idle).pop().map_or_else(Box::default, |(workspace, _)| workspace)
    }

    pub(super) fn return_workspace(&self, workspace: Box<Workspace>) {
        let of_quick = workspace.quick.as_ref().map_or(0, quick_test::Cache::memory_usage);
        let bytes = size_of::<Workspace>() + workspace.transitions.bytes() + of_quick;
        let mut idle = lock(&self.idle);
        let total = bytes + idle.last().map_or(0, |(_, total)| *total);
        if total <= MAX_IDLE_BYTES {
            idle.push((workspace, total));
        }
    }
}

/// Returns the size of the cached expressions.
pub fn cached_bytes() -> usize {
    lock(&CACHE).iter().map(|entry| entry.bytes).sum()
}
