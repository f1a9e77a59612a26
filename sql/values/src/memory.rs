//! Memory accounting for statements. Memory is reserved before allocation and released when freed.
//!
//! ```text
//!  Memory (node) ─▶ Pool (statement) ┬▶ Reservation: rows or a batch that an operator holds
//!                                    └▶ scratch: values of the current row
//! ```
//!
//! - MEMORY-1. Everything that grows with data or arguments is accounted for: retained rows and
//!   computed values. Exceeding a limit fails with 53200 and a hint.
//! - MEMORY-2. A function charges a value as *scratch* before creating it. An operator that retains
//!   the value reserves memory for it. After each row, scratch returns to its previous level (see
//!   [`Pool::scratch`]).
//! - MEMORY-3. A statement takes node memory in multiples of [`GRANT_BYTES`], and none while it
//!   stays within [`FREE_BYTES`], so point reads never touch the shared counter.
//! - MEMORY-4. Syntax trees are charged by token count (`parse`) to the node only, not to
//!   `work_mem`.
//! - MEMORY-5. An operator spills to temporary files above `work_mem`, and earlier if the statement
//!   has used half of its share or the node, its role or its database a third. The rest is for memory that cannot spill, and
//!   for the copies that briefly double a growing table or buffer.
//! - MEMORY-6. The column cache may use a quarter of the node's budget. It shrinks when statements
//!   need that memory, so it never makes one spill or fail.
//! - MEMORY-7. Rows that cannot spill may use the node's whole budget. A value is copied twice on
//!   its way to a batch, so it may use a third, or the statement's share if that is more.
//! - MEMORY-8. What outlives a statement is charged to its session's pool ([`Memory::session`]):
//!   prepared statements, cursors, settings, channels and unsent notices. They share one
//!   [`FREE_BYTES`], so many small ones add up, and together they may use half of the node's
//!   budget.
//! - MEMORY-9. The budget is a pool with a [share](crate::shares) for each role. Transactions' write
//!   buffers have a second one, of a quarter of its size.
//! - MEMORY-10. A prepared statement's syntax tree is larger than its charge, which is small so that
//!   a session can keep many. The rest has a pool of half the budget's size.
//!   Beyond it, a statement keeps only its text.
//!
//! Not counted: allocator overhead, cached plans and regular expressions (which have their own
//! limits), and connection buffers.

use std::fmt;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use crate::error::{SqlError, SqlResult, SqlState};
use crate::shares::{Limit, Refusal, Share};
use crate::temp::{TempFile, TempSpace};
use crate::types::Datum;
pub use crate::types::{datum_bytes, heap_bytes};

/// The default of `work_mem`.
pub const DEFAULT_STATEMENT_BYTES: usize = 64 << 20;
/// Default memory limit for all statements on a node.
pub const DEFAULT_NODE_BYTES: usize = 1 << 30;

/// The column cache may use the node's budget divided by this number.
pub const CACHE_PART: usize = 4;

/// One value may use the node's budget divided by this number (MEMORY-7).
const VALUE_PART: usize = 3;
/// A statement's share is `work_mem` plus the node's budget divided by this number.
const STATEMENT_PART: usize = 4;
/// A session may keep the node's budget divided by this number (MEMORY-8).
const SESSION_PART: usize = 2;
/// The least memory for a statement's values and caches, however small `work_mem` is.
const LEAST_STATEMENT_BYTES: usize = 16 << 20;
/// When memory is short, each operator may keep the node's budget divided by this number.
const ALLOWANCE_PART: usize = 256;
/// An operator always spills above this size, because Arrow's offsets have 31 bits.
const MAX_OPERATOR_BYTES: usize = 1 << 30;
/// Bytes that a statement may use without charging the node.
const FREE_BYTES: usize = 256 << 10;
/// Granularity of grants from the node.
const GRANT_BYTES: usize = 1 << 20;
/// Write buffers may use the node's budget divided by this number (MEMORY-9).
const BUFFER_PART: usize = 4;
/// The least memory for write buffers. One transaction alone never needs more.
const LEAST_BUFFER_BYTES: usize = 64 << 20;
/// Syntax trees may exceed their charges by the node's budget divided by this number (MEMORY-10).
const TREE_PART: usize = 2;
/// Smaller values are not accounted for individually.
pub const SMALL_BYTES: usize = 1 << 10;

/// One role's access to the memory budget for all statements on a node. Clones share it.
#[derive(Clone)]
pub struct Memory(Arc<Shares>);

type ResizeCache = Mutex<Box<dyn Fn(usize) + Send>>;

struct Shares {
    statements: Share,
    write_buffers: Share,
    trees: Share,
    temp: TempSpace,
    resize_cache: Arc<ResizeCache>,
}

fn buffer_capacity(limit: usize) -> u64 {
    (limit / BUFFER_PART).max(LEAST_BUFFER_BYTES) as u64
}

impl Memory {
    /// Creates a budget of `limit` bytes, with simulated temporary files.
    pub fn new(limit: usize) -> Self {
        Memory::with_temp(limit, TempSpace::in_memory())
    }

    /// Creates a budget of `limit` bytes whose statements spill to `temp`.
    pub fn with_temp(limit: usize, temp: TempSpace) -> Self {
        Memory(Arc::new(Shares {
            statements: Share::new(limit as u64),
            write_buffers: Share::new(buffer_capacity(limit)),
            trees: Share::new((limit / TREE_PART) as u64),
            temp,
            resize_cache: Arc::new(Mutex::new(Box::new(|_| {}))),
        }))
    }

    /// Returns a handle whose use counts against a role and a database (MEMORY-9).
    pub fn of(&self, role: u32, database: u32) -> Self {
        Memory(Arc::new(Shares {
            statements: self.0.statements.of(role, database),
            write_buffers: self.0.write_buffers.of(role, database),
            trees: self.0.trees.of(role, database),
            temp: self.0.temp.of(role, database),
            resize_cache: self.0.resize_cache.clone(),
        }))
    }

    /// Returns the share that statements and sessions use.
    pub fn statements(&self) -> &Share {
        &self.0.statements
    }

    /// Returns the share that transactions' write buffers use.
    pub fn write_buffers(&self) -> &Share {
        &self.0.write_buffers
    }

    /// Returns the share that the syntax trees of prepared statements use (MEMORY-10).
    pub fn trees(&self) -> &Share {
        &self.0.trees
    }

    /// Returns the node's budget, or the limit of the role or the database if that is lower.
    fn own_limit(&self) -> usize {
        self.0.statements.limit().min(self.0.statements.capacity()) as usize
    }

    /// Calls `resize` with the bytes that the cache may use, now and whenever that changes
    /// (MEMORY-6).
    pub fn share_with_cache(&self, resize: impl Fn(usize) + Send + 'static) {
        *self.0.resize_cache.lock().unwrap_or_else(PoisonError::into_inner) = Box::new(resize);
        self.adjust_cache(usize::MAX);
    }

    /// `peak` is the larger of the used bytes before and after a change.
    fn adjust_cache(&self, peak: usize) {
        let limit = self.limit();
        let share = self.limit() / CACHE_PART;
        if peak > limit - share {
            // The lock ensures that the last call has the latest value.
            let resize = self.0.resize_cache.lock().unwrap_or_else(PoisonError::into_inner);
            resize(share.min(limit.saturating_sub(self.used())));
        }
    }

    /// The budget in bytes.
    pub fn limit(&self) -> usize {
        self.0.statements.capacity() as usize
    }

    /// Changes the budget. Statements keep what they hold.
    pub fn set_limit(&self, bytes: usize) {
        self.0.statements.set_capacity(bytes as u64);
        self.0.write_buffers.set_capacity(buffer_capacity(bytes));
        self.0.trees.set_capacity((bytes / TREE_PART) as u64);
        self.adjust_cache(usize::MAX);
    }

    /// The storage that statements spill to.
    pub fn temp(&self) -> &TempSpace {
        &self.0.temp
    }

    /// Bytes that statements have taken.
    pub fn used(&self) -> usize {
        self.0.statements.used() as usize
    }

    /// Creates a statement's pool, whose operators each spill above `work_mem` bytes.
    pub fn statement(&self, work_mem: usize) -> Pool {
        let share = (self.limit() / STATEMENT_PART).max(LEAST_STATEMENT_BYTES);
        Pool::make(work_mem, work_mem.saturating_add(share), Some(self.clone()))
    }

    /// Creates a pool for the state that a session keeps between statements (MEMORY-8).
    pub fn session(&self) -> Pool {
        let limit = (self.limit() / SESSION_PART).max(LEAST_STATEMENT_BYTES);
        let statement = Statement::new(limit, limit, Some(self.clone()));
        Pool(Arc::new(statement.of_session()))
    }

    /// Returns the size limit for one encoded result row.
    pub fn row_limit(&self) -> usize {
        self.limit().max(DEFAULT_STATEMENT_BYTES)
    }

    fn take(&self, bytes: usize) -> SqlResult<()> {
        match self.0.statements.take(bytes as u64) {
            Ok(used) => {
                self.adjust_cache(used as usize);
                return Ok(());
            }
            Err(Refusal::Limited(tenant, limit)) => {
                return Err(Limit::Memory.reached(tenant, limit));
            }
            Err(Refusal::Full) => {}
        }
        let limit = self.limit();
        Err(SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory")
            .detail(format!("The statements of this node hold all of their {limit} bytes."))
            .hint("Run fewer large statements at a time, or give the node more with --sql-memory."))
    }

    fn give_back(&self, bytes: usize) {
        self.adjust_cache(self.0.statements.give_back(bytes as u64) as usize);
    }
}

/// One statement's memory budget. Clones share it.
#[derive(Clone)]
pub struct Pool(Arc<Statement>);

struct Statement {
    /// Bytes held by reservations.
    held: AtomicUsize,
    /// Bytes held by values being computed.
    scratch: AtomicUsize,
    /// Bytes granted by the node.
    granted: AtomicUsize,
    /// Bytes written to temporary files.
    spilled: AtomicU64,
    work_mem: usize,
    /// The share that sizes caches and triggers spilling.
    share: usize,
    /// The limit for scratch memory, and for one aggregate's state.
    value_limit: usize,
    limit: usize,
    node: Option<Memory>,
    is_session: bool,
}

impl Statement {
    fn new(work_mem: usize, share: usize, node: Option<Memory>) -> Self {
        let budget = node.as_ref().map_or(0, Memory::limit);
        Statement {
            held: AtomicUsize::new(0),
            scratch: AtomicUsize::new(0),
            granted: AtomicUsize::new(0),
            spilled: AtomicU64::new(0),
            work_mem,
            share,
            value_limit: share.max(budget / VALUE_PART),
            limit: share.max(budget),
            node,
            is_session: false,
        }
    }

    fn of_session(mut self) -> Self {
        self.limit = self.share;
        self.is_session = true;
        self
    }
}

impl Pool {
    /// Creates a pool without a node budget. Its operators never spill.
    pub fn new(limit: usize) -> Self {
        Self::make(limit, limit, None)
    }

    fn make(work_mem: usize, share: usize, node: Option<Memory>) -> Self {
        Pool(Arc::new(Statement::new(work_mem, share, node)))
    }

    /// Returns the budget that the pool draws on, if it has one.
    pub fn node(&self) -> Option<&Memory> {
        self.0.node.as_ref()
    }

    /// Returns the bytes that the pool holds without having charged the node (MEMORY-3).
    pub fn uncharged(&self) -> usize {
        let held = self.0.held.load(Ordering::Relaxed);
        held.saturating_sub(self.0.granted.load(Ordering::Relaxed))
    }

    /// Creates an empty reservation.
    pub fn reserve(&self) -> Reservation {
        Reservation { pool: self.clone(), held: 0 }
    }

    /// Returns the size from which the statement's caches and write buffers derive their limits.
    pub fn buffer_limit(&self) -> usize {
        let own = self.0.node.as_ref().map_or(u64::MAX, |node| node.statements().limit());
        let own = usize::try_from(own).unwrap_or(usize::MAX) / STATEMENT_PART;
        self.0.work_mem.max(LEAST_STATEMENT_BYTES).min(self.0.share).min(own)
    }

    /// True if an operator that holds `bytes` should move them to a temporary file (MEMORY-5).
    pub fn should_spill(&self, bytes: usize) -> bool {
        self.0.node.is_some() && bytes > self.0.work_mem || self.must_spill(bytes)
    }

    /// Like [`Pool::should_spill`], but ignores `work_mem`.
    pub fn must_spill(&self, bytes: usize) -> bool {
        let Some(node) = &self.0.node else { return false };
        bytes > self.spill_allowance()
            && (bytes > MAX_OPERATOR_BYTES
                || self.0.held.load(Ordering::Relaxed) > self.0.work_mem.max(self.0.share / 2)
                || node.statements().is_beyond(3))
    }

    /// Returns the bytes that an operator may keep even when memory is short.
    pub fn spill_allowance(&self) -> usize {
        let share = self.0.node.as_ref().map_or(0, |node| node.own_limit() / ALLOWANCE_PART);
        share.clamp(FREE_BYTES, LEAST_STATEMENT_BYTES)
    }

    /// Creates a temporary file.
    pub fn temp_file(&self) -> SqlResult<TempFile> {
        self.0.node.as_ref().ok_or_else(|| exceeded(self.0.limit))?.0.temp.create()
    }

    /// Records a write to a temporary file.
    pub fn count_spilled(&self, bytes: usize) {
        self.0.spilled.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Returns the bytes that the statement has written to temporary files.
    pub fn spilled_bytes(&self) -> u64 {
        self.0.spilled.load(Ordering::Relaxed)
    }

    /// Returns the bytes held by values being computed.
    pub fn scratch(&self) -> usize {
        self.0.scratch.load(Ordering::Relaxed)
    }

    /// Resets the scratch count after temporary values are freed.
    pub fn set_scratch(&self, bytes: usize) {
        self.0.scratch.store(bytes, Ordering::Relaxed);
    }

    /// Charges a value that is about to be created.
    pub fn add_scratch(&self, bytes: usize) -> SqlResult<()> {
        let scratch = self.scratch().saturating_add(bytes);
        self.check_value(scratch)?;
        self.fits(self.0.held.load(Ordering::Relaxed).saturating_add(scratch))?;
        self.set_scratch(scratch);
        Ok(())
    }

    /// Fails if a value of this size is too large to be returned (MEMORY-7).
    pub fn check_value(&self, bytes: usize) -> SqlResult<()> {
        if bytes > self.0.value_limit { Err(exceeded(self.0.value_limit)) } else { Ok(()) }
    }

    fn fits(&self, bytes: usize) -> SqlResult<()> {
        let statement = &*self.0;
        if bytes > statement.limit {
            let exceeded = if statement.is_session { session_exceeded } else { exceeded };
            return Err(exceeded(statement.limit));
        }
        let granted = statement.granted.load(Ordering::Relaxed);
        match &statement.node {
            Some(node) if bytes > FREE_BYTES && bytes > granted => {
                let more = (bytes - granted).next_multiple_of(GRANT_BYTES);
                node.take(more)?;
                statement.granted.fetch_add(more, Ordering::Relaxed);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Returns unused grants to the node. A statement keeps one, because it will soon grow again.
    fn release_grants(&self) {
        let statement = &*self.0;
        let needed = match statement.held.load(Ordering::Relaxed) + self.scratch() {
            used if !statement.is_session => used + GRANT_BYTES,
            ..=FREE_BYTES => 0,
            used => used,
        };
        let spare = statement.granted.load(Ordering::Relaxed).saturating_sub(needed);
        if spare >= GRANT_BYTES
            && let Some(node) = &statement.node
        {
            let spare = spare - spare % GRANT_BYTES;
            statement.granted.fetch_sub(spare, Ordering::Relaxed);
            node.give_back(spare);
        }
    }
}

#[cold]
fn exceeded(limit: usize) -> SqlError {
    SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory")
        .detail(format!("The statement needs more than {limit} bytes that cannot spill to disk."))
        .hint("Build smaller values, or raise --sql-memory.")
}

#[cold]
fn session_exceeded(limit: usize) -> SqlError {
    SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory")
        .detail(format!(
            "The session's prepared statements, cursors, settings and unsent notices need more \
             than {limit} bytes."
        ))
        .hint("Close some of them, raise fewer notices, or raise --sql-memory.")
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool").field("held", &self.0.held).finish_non_exhaustive()
    }
}

impl Drop for Statement {
    fn drop(&mut self) {
        if let (Some(node), granted @ 1..) = (&self.node, *self.granted.get_mut()) {
            node.give_back(granted);
        }
    }
}

/// A part of a [`Pool`], given back when dropped.
#[derive(Debug)]
pub struct Reservation {
    pool: Pool,
    held: usize,
}

impl Reservation {
    /// Returns the pool that the reservation is part of.
    pub fn pool(&self) -> &Pool {
        &self.pool
    }

    /// Reserves more bytes, or fails without reserving any.
    pub fn grow(&mut self, bytes: usize) -> SqlResult<()> {
        let statement = &*self.pool.0;
        let held = statement.held.load(Ordering::Relaxed).saturating_add(bytes);
        self.pool.fits(held.saturating_add(self.pool.scratch()))?;
        statement.held.store(held, Ordering::Relaxed);
        self.held += bytes;
        Ok(())
    }

    /// Reserves memory for a row.
    pub fn grow_row(&mut self, row: &[Datum]) -> SqlResult<()> {
        self.grow(row_bytes(row))
    }

    /// Returns the reserved bytes.
    pub fn bytes(&self) -> usize {
        self.held
    }

    /// Releases up to `bytes` bytes.
    pub fn shrink(&mut self, bytes: usize) {
        let bytes = bytes.min(self.held);
        // Most reservations of a short statement stay empty.
        if bytes > 0 {
            self.pool.0.held.fetch_sub(bytes, Ordering::Relaxed);
            self.held -= bytes;
        }
        self.pool.release_grants();
    }

    /// Grows or shrinks the reservation to `bytes`.
    pub fn set(&mut self, bytes: usize) -> SqlResult<()> {
        self.resize(self.held, bytes)
    }

    /// Moves all reserved bytes to a new reservation.
    pub fn take(&mut self) -> Reservation {
        Reservation { pool: self.pool.clone(), held: std::mem::take(&mut self.held) }
    }

    /// Adjusts the reservation for an object whose size changed.
    pub fn resize(&mut self, from: usize, to: usize) -> SqlResult<()> {
        if to > from {
            return self.grow(to - from);
        }
        self.shrink(from - to);
        Ok(())
    }

    /// Releases all reserved bytes.
    pub fn clear(&mut self) {
        self.shrink(self.held);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.clear();
    }
}

/// Estimates a row's size in bytes.
pub fn row_bytes(row: &[Datum]) -> usize {
    size_of::<Vec<Datum>>() + row.iter().map(datum_bytes).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_are_limited_and_released_on_drop() {
        let pool = Pool::new(1_000);
        let mut first = pool.reserve();
        first.grow(600).unwrap();
        let mut second = pool.reserve();
        let error = second.grow(500).unwrap_err();
        assert_eq!(error.state, SqlState::OUT_OF_MEMORY);
        assert!(error.hint.is_some());
        second.grow(400).unwrap();
        assert!(pool.add_scratch(1).is_err());
        drop(first);
        pool.add_scratch(600).unwrap();
        assert!(second.grow(1).is_err());
        pool.set_scratch(0);
        second.resize(400, 1_000).unwrap();
        second.resize(1_000, 10).unwrap();
        first = pool.reserve();
        first.grow(990).unwrap();
    }

    #[test]
    fn a_session_keeps_at_most_half_of_the_node_and_returns_all_of_it() {
        let node = Memory::new(64 << 20);
        let session = node.session();
        let small = || {
            let mut held = session.reserve();
            held.grow(1 << 10).ok().map(|()| held)
        };
        let all: Vec<_> = std::iter::from_fn(small).collect();
        assert_eq!((all.len(), node.used()), (32 << 10, 32 << 20));
        drop(all);
        assert_eq!(node.used(), 0);
    }

    #[test]
    fn statements_share_the_node() {
        let node = Memory::new(4 << 20);
        let small = node.statement(usize::MAX);
        let mut held = small.reserve();
        held.grow(FREE_BYTES).unwrap();
        assert_eq!(node.used(), 0, "a small statement does not charge the node");
        let large = node.statement(usize::MAX);
        let mut most = large.reserve();
        most.grow(3 << 20).unwrap();
        assert_eq!(node.used(), 3 << 20);
        let error = held.grow(2 << 20).unwrap_err();
        assert!(error.detail.unwrap().contains("of this node"));
        assert_eq!(node.used(), 3 << 20, "a failed reservation charges nothing");
        drop(most);
        drop(large);
        assert_eq!(node.used(), 0);
        held.grow(2 << 20).unwrap();
    }
}
