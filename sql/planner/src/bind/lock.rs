//! Row locking clauses, such as FOR UPDATE.

use sql_parse::source_map::SourceMap;
use sql_parse::syntax::{self, RowLockMode};
use sql_parse::{Query, name};
use sql_plan::{LockStrength, RowLock, WaitPolicy};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::ast;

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

impl Locking {
    /// Resolves the clauses of one query.
    pub(crate) fn new(source_map: &SourceMap, locks: &[ast::LockClause]) -> SqlResult<Self> {
        let clauses = locks.iter().map(|lock| bind_lock_clause(source_map, lock));
        clauses.collect::<SqlResult<_>>().map(Locking)
    }

    /// Returns the position of the first clause that applies to a table.
    pub(crate) fn first_for(&self, name: &str) -> Option<usize> {
        self.0.iter().position(|clause| clause.of.as_deref().is_none_or(|of| of == name))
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
pub(crate) fn shown(lock: RowLock) -> &'static str {
    match lock.strength {
        LockStrength::Update => "FOR UPDATE",
        LockStrength::NoKeyUpdate => "FOR NO KEY UPDATE",
        LockStrength::Share => "FOR SHARE",
        LockStrength::KeyShare => "FOR KEY SHARE",
    }
}

fn strength(clause: &ast::LockClause, source_map: &SourceMap) -> LockStrength {
    match syntax::lock_mode(clause, source_map) {
        RowLockMode::Update => LockStrength::Update,
        RowLockMode::NoKeyUpdate => LockStrength::NoKeyUpdate,
        RowLockMode::Share => LockStrength::Share,
        RowLockMode::KeyShare => LockStrength::KeyShare,
    }
}

/// Returns the name of a query's first locking clause, for errors.
pub fn first_lock(query: &Query) -> Option<&'static str> {
    let ast::Statement::Query(ast) = &*query.ast else { return None };
    let clause = ast.locks.first()?;
    let strength = strength(clause, &query.source_map);
    Some(shown(RowLock { strength, policy: WaitPolicy::Block }))
}

/// Resolves a locking clause's table and mode.
fn bind_lock_clause(source_map: &SourceMap, clause: &ast::LockClause) -> SqlResult<Clause> {
    let strength = strength(clause, source_map);
    let policy = match &clause.nonblock {
        None => WaitPolicy::Block,
        Some(ast::NonBlock::Nowait) => WaitPolicy::Error,
        Some(ast::NonBlock::SkipLocked) => WaitPolicy::Skip,
    };
    let lock = RowLock { strength, policy };
    let of = match syntax::locked_table(clause, source_map) {
        None => None,
        Some(of) => {
            let name = name::object(of, source_map)?;
            if name.schema.is_some() {
                let text = format!("{} must specify unqualified relation names", shown(lock));
                let error = SqlError::new(SqlState::SYNTAX_ERROR, text);
                return Err(error.at_if(name.position));
            }
            Some(name.name)
        }
    };
    Ok(Clause { of, lock })
}

impl Binder<'_> {
    /// Sets the locks for FROM: the query's own clauses, plus enclosing ones without OF.
    pub(super) fn set_locks(&mut self, locks: &[ast::LockClause]) -> SqlResult<()> {
        self.locking.0.retain(|clause| clause.of.is_none());
        for lock in locks {
            let clause = bind_lock_clause(&self.origin.source_map, lock)?;
            self.locking.0.push(clause);
        }
        Ok(())
    }
}

/// Checks that every name after OF is a table in FROM.
pub(super) fn check_locks(
    source_map: &SourceMap,
    locks: &[ast::LockClause],
    scope: &Scope,
) -> SqlResult<()> {
    for lock in locks {
        let Clause { of: Some(of), lock: row_lock } = bind_lock_clause(source_map, lock)? else {
            continue;
        };
        let position = lock.of.as_ref().and_then(|name| source_map.of_name(name));
        let what = shown(row_lock);
        match scope.items.iter().find(|item| item.name == of) {
            Some(item) if item.table.is_some() => {}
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
pub(super) fn not_lockable(
    source_map: &SourceMap,
    locks: &[ast::LockClause],
    what: &str,
) -> SqlError {
    let clause = locks.first().and_then(|lock| bind_lock_clause(source_map, lock).ok());
    let clause = clause.map_or("FOR UPDATE", |clause| shown(clause.lock));
    let text = format!("{clause} is not allowed with {what}");
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text)
}
