//! Row locking clauses, such as FOR UPDATE.

use sql_parse::Query;
use sql_parse::syntax::{self, FromItem, JoinTree, Lock, LockMode, LockWait};
use sql_plan::{LockStrength, Node, RowLock, WaitPolicy, node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::stack::grow_stack;

use super::Binder;
use super::scope::Scope;

/// Which tables of a FROM are locked.
#[derive(Clone, Debug, Default)]
pub(crate) struct Locking(Vec<Clause>);

#[derive(Clone, Debug)]
struct Clause {
    /// None: all tables.
    of: Option<String>,
    lock: RowLock,
}

impl Clause {
    fn of(written: &Lock) -> Clause {
        let strength = match written.mode {
            LockMode::Update => LockStrength::Update,
            LockMode::NoKeyUpdate => LockStrength::NoKeyUpdate,
            LockMode::Share => LockStrength::Share,
            LockMode::KeyShare => LockStrength::KeyShare,
        };
        let policy = match written.wait {
            LockWait::Wait => WaitPolicy::Block,
            LockWait::NoWait => WaitPolicy::Error,
            LockWait::SkipLocked => WaitPolicy::Skip,
        };
        let of = written.of.as_ref().map(|of| of.name.clone());
        Clause { of, lock: RowLock { strength, policy } }
    }
}

impl Locking {
    /// Resolves the clauses of one query.
    pub(crate) fn new(locks: &[Lock]) -> Self {
        Locking(locks.iter().map(Clause::of).collect())
    }

    /// Returns the position of the first clause that applies to a table.
    pub(crate) fn first_for(&self, name: &str) -> Option<usize> {
        self.0.iter().position(|clause| clause.of.as_deref().is_none_or(|of| of == name))
    }

    /// Returns the clauses that apply to all tables within a subquery of FROM.
    pub(super) fn within(&self, alias: Option<&syntax::Alias>) -> Locking {
        let applies =
            |clause: &&Clause| clause.of.as_ref().is_none_or(|of| *of == subquery_name(alias));
        let inherited = self.0.iter().filter(applies);
        Locking(inherited.map(|clause| Clause { of: None, lock: clause.lock }).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the lock for a table. Among several clauses, the strongest lock and strictest wait
    /// policy win.
    pub(crate) fn of(&self, name: &str) -> Option<RowLock> {
        let clauses =
            self.0.iter().filter(|clause| clause.of.as_deref().is_none_or(|of| of == name));
        clauses.map(|clause| clause.lock).reduce(|a, b| RowLock {
            strength: a.strength.min(b.strength),
            policy: a.policy.min(b.policy),
        })
    }
}

/// Returns the clause name used in PostgreSQL's errors.
pub fn shown(lock: RowLock) -> &'static str {
    match lock.strength {
        LockStrength::Update => "FOR UPDATE",
        LockStrength::NoKeyUpdate => "FOR NO KEY UPDATE",
        LockStrength::Share => "FOR SHARE",
        LockStrength::KeyShare => "FOR KEY SHARE",
    }
}

/// Returns the name of a query's first locking clause, for errors.
pub fn first_lock(query: &Query) -> Option<&'static str> {
    Some(query.ast.locks.first()?.mode.keywords())
}

impl Binder<'_> {
    /// Sets the locks for FROM: the query's own clauses, plus enclosing ones without OF.
    pub(super) fn set_locks(&mut self, locks: &[Lock]) {
        self.locking.0.retain(|clause| clause.of.is_none());
        self.locking.0.extend(locks.iter().map(Clause::of));
    }
}

/// Marks the rows of a subquery or a view whose own locking clause waits, so that they are locked
/// and rechecked before the enclosing query joins them.
pub(super) fn with_boundary(rows: Node) -> Node {
    if waits_for_locks(&rows) { node::LockSources::boundary(rows) } else { rows }
}

/// SKIP LOCKED needs no boundary: it has no wait after which a row could join differently, and a
/// queue's consumers rely on its locking only the rows that they get. A LIMIT is one already.
fn waits_for_locks(node: &Node) -> bool {
    match node {
        Node::Scan(scan) => scan.lock.is_some_and(|lock| lock.policy != WaitPolicy::Skip),
        Node::Limit(limit) if !limit.is_barrier() => false,
        Node::LockSources(_) | Node::Aggregate(_) => false,
        node => {
            let mut waits = false;
            node.inputs(&mut |input, _| waits = waits || grow_stack(|| waits_for_locks(input)));
            waits
        }
    }
}

/// Returns whether FROM has a subquery of this name, or a table that a join's alias hides.
/// `is_hidden` says whether such a join encloses `from`.
fn has_other_item(from: &[JoinTree], wanted: &str, is_hidden: bool) -> bool {
    from.iter().flat_map(JoinTree::items).any(|item| match item {
        FromItem::Subquery { alias, .. } => subquery_name(alias.as_ref()) == wanted,
        FromItem::Table(table) => is_hidden && table.visible_name() == wanted,
        FromItem::Joined { tree, alias } => {
            let within = std::slice::from_ref(&**tree);
            grow_stack(|| has_other_item(within, wanted, is_hidden || alias.is_some()))
        }
        FromItem::Function(_) => false,
    })
}

/// Returns the name by which OF knows a subquery, which is empty if it has no alias.
pub(super) fn subquery_name(alias: Option<&syntax::Alias>) -> String {
    alias.map(|alias| alias.name.name.clone()).unwrap_or_default()
}

/// Checks that every name after OF is a table or a subquery in FROM.
pub(super) fn check_locks(locks: &[Lock], from: &[JoinTree], scope: &Scope) -> SqlResult<()> {
    for lock in locks {
        let Some(written) = &lock.of else { continue };
        let of = written.name.as_str();
        let position = written.position;
        let what = lock.mode.keywords();
        match scope.items.iter().find(|item| item.name == of) {
            Some(item) if item.table.is_some() => {}
            _ if has_other_item(from, of, false) => {}
            Some(_) => {
                let error =
                    SqlError::unsupported(format!("{what} of a FROM item that is not a table"));
                return Err(error.at_if(position));
            }
            None => {
                let text = format!("relation \"{of}\" in {what} clause not found in FROM clause");
                return Err(SqlError::new(SqlState::UNDEFINED_TABLE, text).at_if(position));
            }
        }
    }
    Ok(())
}

/// Returns error 0A000 for a query whose rows do not map to lockable table rows.
pub(super) fn not_lockable(locks: &[Lock], what: &str) -> SqlError {
    let clause = locks.first().map_or("FOR UPDATE", |lock| lock.mode.keywords());
    let text = format!("{clause} is not allowed with {what}");
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text)
}
