//! A session's open portals: statements with their parameters, and how far each has been run.

use std::collections::BTreeMap;
use std::mem::MaybeUninit;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use sql_exec::Execution;
use sql_parse::{QueryKind, Statement};
use sql_plan::{CursorSource, Plan};
use sql_rows::Row;
use sql_statement::context::snapshots;
use sql_statement::context::transaction::State;
use sql_statement::cursors::Rest;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::{Reservation, row_bytes};
use sql_values::types::Datum;

use super::arrivals::Arrivals;
use super::{ENTRY_BYTES, Prepared};
use crate::session::Session;
use crate::session::reply::unknown_cursor;
use crate::session::row_buffer::{RowBuffer, Scroll};

/// Maximum portals per session.
const MAX_PORTALS: usize = 1_000;

/// A statement with its parameters, and how far it has been run.
pub(in crate::session) struct Portal {
    pub(in crate::session) prepared: Arc<Prepared>,
    pub(in crate::session) params: Vec<Datum>,
    /// Set if Bind has left the transaction to Execute. It holds the time of Bind, if a parameter may
    /// have read that as `'now'`.
    pub(in crate::session) unopened: Option<Option<i64>>,
    /// Memory reserved for large parameters.
    pub(in crate::session) _reserved: Option<Reservation>,
    /// The memory of a named portal, apart from its rows.
    own_held: Option<Reservation>,
    /// The memory of `kept`, and what `run` holds without having charged the node.
    pub(in crate::session) rows_held: Option<Reservation>,
    /// Boxed, because each Bind moves a portal and most never have an execution.
    pub(in crate::session) run: Option<(Arc<Plan>, Box<Execution>)>,
    /// Holds `run` while the functions of a statement may fetch from the portal.
    pub(in crate::session) rest: Option<Arc<Rest>>,
    /// The plan and row count, if the portal ran to completion in one call.
    pub(in crate::session) ran: Option<(Arc<Plan>, u64)>,
    /// Set once the rows are exhausted or unavailable.
    pub(in crate::session) end: Option<SqlResult<()>>,
    /// The one-based position: zero before the first row, count plus one after the last.
    pub(in crate::session) at: u64,
    /// Rows that it may go back to, and rows that were read ahead.
    pub(in crate::session) kept: RowBuffer,
    pub(in crate::session) scroll: Scroll,
    /// It was declared BINARY.
    pub(in crate::session) is_binary: bool,
    /// The source table, if the rows come from a single one.
    pub(in crate::session) source: Option<CursorSource>,
    /// See [`Plan::converts_xmin`].
    pub(in crate::session) converts_xmin: bool,
    /// The current row's number and primary key.
    pub(in crate::session) key: Option<(u64, Row)>,
    /// The command tag to send after the last row of an executed non-query statement.
    pub(in crate::session) tag: Option<String>,
    /// WITH HOLD, and whether its transaction has been committed since.
    pub(in crate::session) hold: bool,
    pub(in crate::session) held: bool,
    /// Set on a host whose gateway has the cursor's rows (`held`).
    pub(super) serial: Option<u64>,
    /// The portal has failed or is in use.
    pub(super) broken: bool,
    /// Savepoint depth at creation.
    pub(in crate::session) depth: usize,
}

impl Portal {
    pub(in crate::session) fn new(prepared: Arc<Prepared>, params: Vec<Datum>) -> Self {
        Portal {
            prepared,
            params,
            unopened: None,
            _reserved: None,
            own_held: None,
            rows_held: None,
            run: None,
            rest: None,
            ran: None,
            end: None,
            at: 0,
            kept: RowBuffer::default(),
            scroll: Scroll::Never,
            is_binary: false,
            source: None,
            converts_xmin: false,
            key: None,
            tag: None,
            hold: false,
            held: false,
            serial: None,
            broken: false,
            depth: 0,
        }
    }

    /// Returns the placeholder that replaces the portal during use and after a failure.
    fn placeholder(&self) -> Self {
        let mut portal = Portal::new(self.prepared.clone(), self.params.clone());
        portal.broken = true;
        portal.held = self.held;
        portal.depth = self.depth;
        // `pg_cursors` still lists how the cursor was declared.
        portal.hold = self.hold;
        portal.is_binary = self.is_binary;
        portal.scroll = self.scroll;
        portal
    }

    /// True iff it gives rows that later statements of its transaction must not change.
    pub(in crate::session) fn is_open_query(&self) -> bool {
        let is_query = matches!(self.prepared.statement(),
            Some(Statement::Query(query)) if query.kind == QueryKind::Select);
        is_query && self.end.is_none() && !self.broken
    }

    /// Returns whether the portal can run unbuffered: no row was fetched or will be revisited.
    pub(super) fn is_untouched(&self) -> bool {
        let is_new = self.run.is_none() && self.end.is_none() && self.tag.is_none();
        let is_plain = matches!(self.scroll, Scroll::Never) && !self.hold;
        is_new && is_plain && !self.broken && !self.prepared.returns_keys
    }

    /// True if a fetch of `max` rows runs the whole statement, unbuffered.
    pub(in crate::session) fn runs_at_once(&self, max: Option<usize>) -> bool {
        // JDBC sets a limit of one row for statements that return none.
        self.is_untouched() && (max.is_none() || self.prepared.columns.is_none())
    }

    /// True iff rows were asked for.
    pub(in crate::session) fn is_begun(&self) -> bool {
        self.run.is_some() || self.ran.is_some()
    }

    /// Ensures that the remaining rows need no retry, which is impossible once some are sent.
    pub(in crate::session) async fn resolve_uncertainty(
        &mut self,
        state: &mut State,
    ) -> SqlResult<()> {
        match (&mut self.run, state) {
            (Some((_, execution)), State::Open(open)) => {
                snapshots::resolve_uncertainty(&mut open.txn, execution).await
            }
            (_, state) => state.resolve_uncertainty().await,
        }
    }

    pub(in crate::session) fn is_broken(&self) -> bool {
        self.broken
    }

    /// True iff it has gone beyond its last row.
    pub(in crate::session) fn is_past_end(&self) -> bool {
        self.at > self.kept.last()
    }
}

/// A session's portals and cursors, by name.
#[derive(Default)]
pub(in crate::session) struct Portals {
    by_name: BTreeMap<String, Box<Portal>>,
    /// The space of a portal that has ended with its transaction.
    spare: Option<Box<MaybeUninit<Portal>>>,
    /// The held cursors that a host has sent.
    pub(in crate::session) arrivals: Arrivals,
    /// The last serial number of a cursor that this host has sent.
    pub(super) last_serial: u64,
}

impl Deref for Portals {
    type Target = BTreeMap<String, Box<Portal>>;

    fn deref(&self) -> &Self::Target {
        &self.by_name
    }
}

impl DerefMut for Portals {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.by_name
    }
}

impl Portals {
    /// Finds the unnamed portal, which sorts first, without a comparison. A statement looks for it
    /// many times, and glibc's `memcmp` is slow on the dangling pointer of an empty string.
    pub(in crate::session) fn get(&self, name: &str) -> Option<&Portal> {
        let found = match name.is_empty() {
            true => self.by_name.first_key_value().filter(|it| it.0.is_empty()).map(|it| it.1),
            false => self.by_name.get(name),
        };
        found.map(|portal| &**portal)
    }

    /// Like [`Portals::get`].
    pub(in crate::session) fn get_mut(&mut self, name: &str) -> Option<&mut Box<Portal>> {
        match name.is_empty() {
            true => {
                self.by_name.first_entry().filter(|it| it.key().is_empty()).map(|it| it.into_mut())
            }
            false => self.by_name.get_mut(name),
        }
    }

    /// Takes a portal to work with. If it is not put back it is broken (SQL-SESSION-1).
    pub(in crate::session) fn take(&mut self, name: &str) -> SqlResult<Box<Portal>> {
        let portal = self.get_mut(name).ok_or_else(|| unknown_cursor(name))?;
        if portal.broken {
            let text = format!("portal \"{name}\" cannot be run");
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text));
        }
        let placeholder = Box::new(portal.placeholder());
        Ok(std::mem::replace(portal, placeholder))
    }

    /// Closes all but held cursors at the end of a transaction.
    pub(in crate::session) fn end_transaction(&mut self, committed: bool) {
        for portal in self.values_mut() {
            if committed && portal.hold && !portal.is_broken() {
                portal.held = true;
                portal.depth = 0;
            }
        }
        for (_, closed) in self.by_name.extract_if(.., |_, portal| !portal.held) {
            self.spare = Some(Box::take(closed).1);
        }
    }

    /// Closes the cursors declared since a savepoint.
    pub(in crate::session) fn roll_back(&mut self, savepoint: usize) {
        self.retain(|_, portal| portal.held || portal.depth <= savepoint);
    }

    /// Moves the cursors of released savepoints to the enclosing level.
    pub(in crate::session) fn release(&mut self, savepoint: usize) {
        for portal in self.values_mut() {
            portal.depth = portal.depth.min(savepoint);
        }
    }
}

impl Session {
    pub(in crate::session) fn keep_portal(
        &mut self,
        name: &str,
        mut portal: Portal,
    ) -> SqlResult<()> {
        if self.portals.len() >= MAX_PORTALS && !self.portals.contains_key(name) {
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many portals"));
        }
        if let State::Open(open) = &self.state {
            portal.depth = open.depth();
        }
        if !name.is_empty() {
            // A cursor or a portal of the unnamed statement may be its statement's only owner.
            let statement =
                if portal.prepared.held.is_some() { 0 } else { portal.prepared.bytes() };
            let bytes = ENTRY_BYTES + name.len() + statement + row_bytes(&portal.params);
            portal.own_held.insert(self.memory.reserve()).grow(bytes)?;
            portal._reserved = None;
        }
        match self.portals.get_mut(name) {
            Some(replaced) => **replaced = portal,
            None => {
                let place = self.portals.spare.take().unwrap_or_else(Box::new_uninit);
                self.portals.insert(name.to_owned(), Box::write(place, portal));
            }
        }
        Ok(())
    }
}
