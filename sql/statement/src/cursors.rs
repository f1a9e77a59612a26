//! The cursors that PL/pgSQL uses. OPEN computes all rows, unless that has side effects
//! (`context::routines::paused`). The rows count against the node's SQL memory until the cursor is closed or
//! the transaction ends. The session lends the client's cursors to a statement once it has buffered
//! or paused them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use sql_catalog::descriptor::TableDescriptor;
use sql_exec::Execution;
use sql_parse::{FetchDirection, Script};
use sql_plan::{CursorSource, Node, OutputColumn, Plan, node};
use sql_rows::Row;
use sql_settings::settings::Settings;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::{Memory, Pool, Reservation};
use sql_values::types::Datum;

/// Open cursors per transaction.
const MAX_CURSORS: usize = 1_000;

/// A query between two fetches.
pub struct PausedQuery {
    /// Its plan.
    pub plan: Arc<Plan>,
    /// Its state.
    pub execution: Execution,
    /// Its parameters.
    pub params: Vec<Datum>,
    /// The settings for a fetch by code that runs as another role.
    pub settings: Box<Settings>,
}

/// The part of a result that is computed as it is fetched.
pub struct Rest(Mutex<RestState>);

/// The contents of a [`Rest`].
pub struct RestState {
    /// `None` during a fetch and after the end.
    pub query: Option<Box<PausedQuery>>,
    /// The rows so far.
    pub rows: Vec<Row>,
    /// Set once the query has finished or failed.
    pub end: Option<SqlResult<()>>,
    held: Reservation,
}

impl Rest {
    /// Locks the contents. Never hold them across a fetch.
    pub fn lock(&self) -> MutexGuard<'_, RestState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RestState {
    /// Records the result of a fetch, and returns its error.
    pub(crate) fn add(
        &mut self,
        query: Box<PausedQuery>,
        rows: SqlResult<Vec<Row>>,
    ) -> SqlResult<()> {
        let charged = rows.and_then(|rows| {
            rows.iter().try_for_each(|row| self.held.grow_row(row))?;
            Ok(rows)
        });
        let rows = charged.inspect_err(|error| self.end = Some(Err(error.clone())))?;
        if rows.is_empty() || query.execution.is_done() {
            self.end = Some(Ok(()));
        } else {
            self.query = Some(query);
        }
        self.rows.extend(rows);
        Ok(())
    }
}

/// The result of a cursor's query.
#[derive(Default)]
pub struct CursorRows {
    /// The query.
    pub text: String,
    /// The result columns.
    pub columns: Vec<OutputColumn>,
    /// If the query is a simple scan, its table.
    pub source: Option<CursorSource>,
    /// Each row's columns, then its primary key if the query is a simple scan, then object names.
    pub rows: Arc<VecDeque<Row>>,
    /// The rows that follow `rows`.
    pub rest: Option<Arc<Rest>>,
    /// The number of earlier rows, which a client's cursor has discarded.
    pub discarded: u64,
    /// The number and the primary key of a row that may have been discarded.
    pub saved_key: Option<(u64, Row)>,
    /// The error that ended the query after these rows.
    pub error: Option<SqlError>,
    /// No variable may take the rows: see [`Plan::converts_xmin`].
    pub converts_xmin: bool,
    /// The cursor can move backward.
    pub scrolls: bool,
    /// The memory of the rows, unless the session holds it.
    pub held: Option<Reservation>,
}

impl CursorRows {
    /// Returns a row by the index that [`Cursor::fetch`] gives.
    pub fn row(&self, index: usize) -> Option<Row> {
        match index.checked_sub(self.rows.len()) {
            None => self.rows.get(index).cloned(),
            Some(index) => self.rest.as_ref()?.lock().rows.get(index).cloned(),
        }
    }

    fn computed_rows(&self) -> usize {
        self.rows.len() + self.rest.as_ref().map_or(0, |rest| rest.lock().rows.len())
    }
}

/// Returns the table that a statement with WHERE CURRENT OF writes, and whether it has leaves.
pub fn positioned_target(plan: &Plan) -> SqlResult<(&TableDescriptor, bool)> {
    match &plan.root {
        Node::Update(node::Update { table, leaves, .. })
        | Node::Delete(node::Delete { table, leaves, .. }) => Ok((&**table, leaves.is_some())),
        _ => Err(SqlError::unsupported("WHERE CURRENT OF in a WITH query")),
    }
}

/// Converts the [key slots](CursorSource::width) of a cursor's row to the parameters of WHERE
/// CURRENT OF for a [target](positioned_target).
pub fn position_parameters(mut key: Row, (table, has_leaves): (&TableDescriptor, bool)) -> Row {
    let width = table.primary().map_or(0, |primary| primary.identity().len());
    let own = Datum::Oid(table.id.0);
    let oid = key.get(width).cloned().unwrap_or_else(|| own.clone());
    key.truncate(width);
    if has_leaves {
        key.push(oid);
    } else if oid != own {
        // The row is in a table that the statement does not write.
        key.fill(Datum::Null);
    }
    key
}

/// A position in a result.
#[derive(Clone)]
pub struct Cursor {
    /// The rows.
    pub result: Arc<CursorRows>,
    /// Zero is before the first row; one more than the row count is after the last.
    position: i64,
    number: u64,
}

/// A client's cursor while a statement's functions may use it.
#[derive(Clone)]
pub(crate) struct Lent {
    /// `None` once a function has closed it.
    cursor: Option<Cursor>,
    start: i64,
}

impl Lent {
    fn is_changed(&self) -> bool {
        self.cursor.as_ref().is_none_or(|cursor| cursor.position != self.start)
    }
}

impl Cursor {
    /// If the query is paused, returns how many rows its rest must have before a fetch.
    pub fn needs(&self, direction: FetchDirection) -> Option<(Arc<Rest>, usize)> {
        use FetchDirection as D;
        let result = &*self.result;
        let last = match direction {
            D::All | D::Absolute(..0) => i64::MAX,
            D::BackwardAll => 0,
            D::Relative(count) | D::RelativeRow(count) => self.position.saturating_add(count),
            D::Absolute(number) => number,
        };
        let known = result.discarded as i64 + result.rows.len() as i64;
        Some((result.rest.clone()?, usize::try_from(last.saturating_sub(known)).ok()?))
    }

    fn has(&self, rest: &Arc<Rest>) -> bool {
        self.result.rest.as_ref().is_some_and(|own| Arc::ptr_eq(own, rest))
    }

    /// Moves the cursor and returns the indexes of the fetched rows, in fetch order.
    pub fn fetch(&mut self, direction: FetchDirection) -> SqlResult<Vec<usize>> {
        use FetchDirection as D;
        let first = self.result.discarded as i64 + 1;
        let from = self.position;
        let end = first + self.result.computed_rows() as i64;
        let (to, is_range) = match direction {
            D::All => (end + 1, true),
            D::BackwardAll => (-1, true),
            D::Relative(count) => (from.saturating_add(count), count != 0),
            D::RelativeRow(count) => (from.saturating_add(count), false),
            D::Absolute(number) => (if number < 0 { end + number } else { number }, false),
        };
        let goes_back =
            to < from || to == from && from > 0 || matches!(direction, D::Absolute(..0));
        if goes_back && (!self.result.scrolls || first > 1 && to < first) {
            let text = "cursor can only scan forward";
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
                .hint("Declare it with SCROLL option to enable backward scan."));
        }
        if let Some(error) = &self.result.error
            && (to >= end || matches!(direction, D::Absolute(..0)))
        {
            return Err(error.clone());
        }
        let to = to.clamp(0, end);
        self.position = to;
        let index = |number: i64| (first..end).contains(&number).then(|| (number - first) as usize);
        Ok(match is_range {
            false => index(to).into_iter().collect(),
            true if to < from => (to..from).rev().filter_map(index).collect(),
            true => (from + 1..=to).filter_map(index).collect(),
        })
    }

    /// Returns the primary key of the current row, for WHERE CURRENT OF.
    pub(crate) fn key(&self, name: &str, table: &TableDescriptor) -> SqlResult<Row> {
        let invalid = |what: &str| {
            SqlError::new(SqlState::INVALID_CURSOR_STATE, format!("cursor \"{name}\" {what}"))
        };
        let result = &*self.result;
        let Some(source) = result.source.as_ref().filter(|it| it.tables.contains(&table.id)) else {
            return Err(invalid(&format!(
                "is not a simply updatable scan of table \"{}\"",
                table.name
            )));
        };
        let at = usize::try_from(self.position - 1 - result.discarded as i64).ok();
        let row = at.and_then(|at| result.row(at));
        let width = result.columns.len();
        let saved = result.saved_key.as_ref().filter(|(at, _)| *at as i64 == self.position);
        row.and_then(|row| row.get(width..width + source.width).map(<[Datum]>::to_vec))
            .or_else(|| saved.map(|(_, key)| key.clone()))
            .ok_or_else(|| invalid("is not positioned on a row"))
    }
}

/// The cursors of a transaction.
#[derive(Default)]
pub struct Cursors {
    /// The cursors that functions have opened.
    pub open: BTreeMap<String, Cursor>,
    /// The client's cursors that the running statement may use.
    pub(crate) lent: BTreeMap<String, Lent>,
    /// The cursors as of the end of the client's last statement.
    pub published: BTreeMap<String, Cursor>,
    /// The paused queries of these cursors and of running loops.
    paused: Vec<Weak<Rest>>,
    /// The running statement has had effects on an earlier one's cursor that a restart would lose.
    pub(crate) is_unrepeatable: bool,
    opened: u64,
    /// One pool for all cursors, so that small ones add up.
    memory: Option<Pool>,
}

impl Cursors {
    /// Opens a cursor and returns its name, which is generated if none is given.
    pub(crate) fn add(
        &mut self,
        name: Option<String>,
        mut result: CursorRows,
        memory: &Memory,
    ) -> SqlResult<String> {
        self.opened += 1;
        let name = name.unwrap_or_else(|| format!("<unnamed portal {}>", self.opened));
        if self.get(&name).is_ok() {
            let text = format!("cursor \"{name}\" already in use");
            return Err(SqlError::new(SqlState::DUPLICATE_CURSOR, text));
        }
        if self.open.len() >= MAX_CURSORS {
            let text = format!("functions may keep at most {MAX_CURSORS} cursors open");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        // The session keeps copies of the name and the text, and the columns.
        let rows = result.held.take().map_or(0, |held| held.bytes());
        let pool = self.memory.get_or_insert_with(|| memory.statement(usize::MAX));
        result
            .held
            .insert(pool.reserve())
            .grow(rows + 3 * name.len() + Script::tree_bytes(&result.text))?;
        let cursor = Cursor { result: Arc::new(result), position: 0, number: self.opened };
        self.open.insert(name.clone(), cursor);
        Ok(name)
    }

    /// Registers a paused query.
    pub fn pause(&mut self, query: PausedQuery, memory: &Memory) -> Arc<Rest> {
        let held = self.memory.get_or_insert_with(|| memory.statement(usize::MAX)).reserve();
        let state = RestState { query: Some(Box::new(query)), rows: Vec::new(), end: None, held };
        let rest = Arc::new(Rest(Mutex::new(state)));
        self.paused.retain(|known| known.strong_count() > 0);
        self.paused.push(Arc::downgrade(&rest));
        rest
    }

    /// Returns the paused queries that a cursor or a loop may still fetch from.
    pub(crate) fn paused(&self) -> Vec<Arc<Rest>> {
        let is_closed = |rest: &Arc<Rest>| {
            self.published.values().any(|it| it.has(rest))
                && !self.open.values().any(|it| it.has(rest))
        };
        self.paused.iter().filter_map(Weak::upgrade).filter(|rest| !is_closed(rest)).collect()
    }

    /// Records a fetch from `rest` that has failed or may have written.
    pub(crate) fn note_unrepeatable(&mut self, rest: &Arc<Rest>) {
        let lent = self.lent.values().filter_map(|lent| lent.cursor.as_ref());
        self.is_unrepeatable |= self.published.values().chain(lent).any(|it| it.has(rest));
    }

    /// Carries a loop's cursor over from the previous transaction.
    pub(crate) fn restore(&mut self, name: String, cursor: Cursor) {
        self.opened = self.opened.max(cursor.number);
        self.open.insert(name, cursor);
    }

    pub(crate) fn get(&mut self, name: &str) -> SqlResult<&mut Cursor> {
        let lent = self.lent.get_mut(name).and_then(|lent| lent.cursor.as_mut());
        self.open.get_mut(name).or(lent).ok_or_else(|| {
            SqlError::new(
                SqlState::INVALID_CURSOR_NAME,
                format!("cursor \"{name}\" does not exist"),
            )
            .hint("Only a statement that calls a volatile function can use the client's cursors.")
        })
    }

    pub(crate) fn close(&mut self, name: &str) -> SqlResult<()> {
        self.get(name)?;
        if self.open.remove(name).is_none()
            && let Some(lent) = self.lent.get_mut(name)
        {
            lent.cursor = None;
        }
        Ok(())
    }

    /// Lends the client's cursors, each with its position. Those that the running statement's
    /// functions have moved or closed stay as they are.
    pub fn lend(&mut self, cursors: impl Iterator<Item = (String, CursorRows, u64)>) {
        self.lent.retain(|_, lent| lent.is_changed());
        for (name, result, position) in cursors {
            let result = Arc::new(result);
            let position = position as i64;
            let cursor = Some(Cursor { result, position, number: 0 });
            self.lent.entry(name).or_insert(Lent { cursor, start: position });
        }
    }

    /// Ends the loan. Returns the new position of each cursor that has moved, or `None` if a
    /// function has closed it.
    pub fn take_back(&mut self) -> Vec<(String, Option<u64>)> {
        let changed = std::mem::take(&mut self.lent).into_iter().filter(|(_, it)| it.is_changed());
        changed.map(|(name, lent)| (name, lent.cursor.map(|it| it.position as u64))).collect()
    }

    /// Returns a mark for [`Cursors::close_since`].
    pub(crate) fn mark(&self) -> u64 {
        self.opened
    }

    pub(crate) fn close_since(&mut self, mark: u64) {
        self.open.retain(|_, cursor| cursor.number <= mark);
    }

    /// Undoes the current statement's changes, before it runs again.
    pub(crate) fn rewind(&mut self) {
        self.open.clone_from(&self.published);
        self.lent.clear();
    }
}
