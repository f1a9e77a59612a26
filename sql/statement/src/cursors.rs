//! Cursors opened by PL/pgSQL. OPEN computes all rows, which count against the node's SQL memory
//! until the cursor is closed or the transaction ends.

use std::collections::BTreeMap;
use std::sync::Arc;

use sql_catalog::descriptor::TableDescriptor;
use sql_parse::{FetchDirection, Script};
use sql_plan::{Node, Plan};
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::{Memory, Pool, Reservation};
use sql_values::types::Datum;

/// Open cursors per transaction.
const MAX_CURSORS: usize = 1_000;

/// The result of a cursor's query.
pub struct CursorRows {
    pub text: String,
    pub plan: Arc<Plan>,
    /// Each row's columns, then its primary key if the query is a simple scan, then object names.
    pub rows: Vec<Row>,
    pub scrolls: bool,
    pub(crate) held: Reservation,
}

#[derive(Clone)]
pub struct Cursor {
    pub result: Arc<CursorRows>,
    /// Zero is before the first row; one more than the row count is after the last.
    position: i64,
    number: u64,
}

impl Cursor {
    /// Moves the cursor and returns the indexes of the fetched rows, in fetch order.
    pub fn fetch(&mut self, direction: FetchDirection) -> SqlResult<Vec<usize>> {
        use FetchDirection as D;
        let (from, end) = (self.position, self.result.rows.len() as i64 + 1);
        let (to, is_range) = match direction {
            D::All => (end + 1, true),
            D::BackwardAll => (-1, true),
            D::Relative(count) => (from.saturating_add(count), count != 0),
            D::RelativeRow(count) => (from.saturating_add(count), false),
            D::Absolute(number) => (if number < 0 { end + number } else { number }, false),
        };
        let goes_back =
            to < from || to == from && from > 0 || matches!(direction, D::Absolute(..0));
        if goes_back && !self.result.scrolls {
            let text = "cursor can only scan forward";
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
                .hint("Declare it with SCROLL option to enable backward scan."));
        }
        let to = to.clamp(0, end);
        self.position = to;
        let index = |number: i64| (1..end).contains(&number).then(|| number as usize - 1);
        Ok(match is_range {
            false => index(to).into_iter().collect(),
            true if to < from => (to..from).rev().filter_map(index).collect(),
            true => (from + 1..=to).filter_map(index).collect(),
        })
    }

    /// Returns the primary key of the current row, for WHERE CURRENT OF.
    pub(crate) fn key(&self, name: &str, table: &TableDescriptor) -> SqlResult<&[Datum]> {
        let invalid = |what: &str| {
            SqlError::new(SqlState::INVALID_CURSOR_STATE, format!("cursor \"{name}\" {what}"))
        };
        let plan = &self.result.plan;
        let key = plan.columns.len()..plan.root.types().len();
        let (mut source, mut next) = (&plan.root, Some(&plan.root));
        while let Some(node) = next.take() {
            source = node;
            node.inputs(&mut |input, _| next = next.or(Some(input)));
        }
        if key.is_empty() || !matches!(source, Node::Scan(scan) if scan.table.id == table.id) {
            return Err(invalid(&format!(
                "is not a simply updatable scan of table \"{}\"",
                table.name
            )));
        }
        let row = usize::try_from(self.position - 1).ok().and_then(|at| self.result.rows.get(at));
        row.and_then(|row| row.get(key)).ok_or_else(|| invalid("is not positioned on a row"))
    }
}

/// The cursors of a transaction.
#[derive(Default)]
pub struct Cursors {
    pub open: BTreeMap<String, Cursor>,
    /// The cursors as of the end of the client's last statement.
    pub published: BTreeMap<String, Cursor>,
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
        if self.open.contains_key(&name) {
            let text = format!("cursor \"{name}\" already in use");
            return Err(SqlError::new(SqlState::DUPLICATE_CURSOR, text));
        }
        if self.open.len() >= MAX_CURSORS {
            let text = format!("functions may keep at most {MAX_CURSORS} cursors open");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        // The session keeps copies of the name and the text, and the cursor keeps its plan.
        let bytes = result.held.bytes() + 3 * name.len() + Script::tree_bytes(&result.text);
        result.held = self.memory.get_or_insert_with(|| memory.statement(usize::MAX)).reserve();
        result.held.grow(bytes)?;
        let cursor = Cursor { result: Arc::new(result), position: 0, number: self.opened };
        self.open.insert(name.clone(), cursor);
        Ok(name)
    }

    /// Carries a loop's cursor over from the previous transaction.
    pub(crate) fn restore(&mut self, name: String, cursor: Cursor) {
        self.opened = self.opened.max(cursor.number);
        self.open.insert(name, cursor);
    }

    pub(crate) fn get(&mut self, name: &str) -> SqlResult<&mut Cursor> {
        self.open.get_mut(name).ok_or_else(|| {
            SqlError::new(
                SqlState::INVALID_CURSOR_NAME,
                format!("cursor \"{name}\" does not exist"),
            )
            .hint("A function can use only cursors that were opened by a function.")
        })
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
    }
}
