//! A transaction's large object descriptors.

use std::collections::BTreeMap;
use std::sync::Arc;

use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Timestamp;

/// The most descriptors that a transaction may have open.
const MAX_OPEN: usize = 10_000;

/// An open large object.
#[derive(Clone, Copy)]
pub(crate) struct Descriptor {
    pub(crate) oid: u32,
    pub(crate) position: u64,
    pub(crate) is_writable: bool,
    /// For a read-only descriptor: the time of `lo_open`, and the object's last writer then.
    pub(crate) snapshot: Option<(Timestamp, u64)>,
}

/// Descriptors by number, each with the count of descriptors that were opened before it.
type ByNumber = BTreeMap<i32, (u64, Descriptor)>;

#[derive(Default)]
pub(crate) struct OpenObjects {
    /// Absent until first use, so that other transactions allocate nothing.
    open: Option<Arc<ByNumber>>,
    at_statement_start: Option<Arc<ByNumber>>,
    opened: u64,
}

impl OpenObjects {
    fn all(&mut self) -> &mut ByNumber {
        Arc::make_mut(self.open.get_or_insert_default())
    }

    /// Adds a descriptor under the lowest free number, which dumps rely on.
    pub(crate) fn add(&mut self, descriptor: Descriptor) -> SqlResult<i32> {
        let (serial, all) = (self.opened, self.all());
        if all.len() >= MAX_OPEN {
            let text = format!("a transaction can have at most {MAX_OPEN} open large objects");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        let number = all.keys().zip(0..).take_while(|(used, next)| **used == *next).count() as i32;
        all.insert(number, (serial, descriptor));
        self.opened += 1;
        Ok(number)
    }

    pub(crate) fn get(&mut self, number: i32) -> SqlResult<&mut Descriptor> {
        self.all().get_mut(&number).map(|(_, descriptor)| descriptor).ok_or_else(|| {
            let text = format!("invalid large-object descriptor: {number}");
            SqlError::new(SqlState::UNDEFINED_OBJECT, text)
        })
    }

    pub(crate) fn close(&mut self, number: i32) -> SqlResult<()> {
        self.get(number)?;
        self.all().remove(&number);
        Ok(())
    }

    pub(crate) fn close_object(&mut self, oid: u32) {
        self.all().retain(|_, (_, descriptor)| descriptor.oid != oid);
    }

    /// Returns the argument of [`Self::close_since`] for a new savepoint.
    pub(crate) fn mark(&self) -> u64 {
        self.opened
    }

    pub(crate) fn close_since(&mut self, mark: u64) {
        if self.opened > mark {
            self.all().retain(|_, (serial, _)| *serial < mark);
        }
    }

    pub(crate) fn begin_statement(&mut self) {
        self.at_statement_start.clone_from(&self.open);
    }

    /// Restores the descriptors and their positions, so that the statement can run again.
    pub(crate) fn rewind(&mut self) {
        self.open.clone_from(&self.at_statement_start);
    }
}
