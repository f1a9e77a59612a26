//! A transaction's large object descriptors.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::Reservation;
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
    /// The number of [`Replaced`] parts at the time of `lo_open`.
    pub(crate) replaced: usize,
}

/// The bytes that a write replaced in an uncommitted version, which a read-only descriptor had open.
/// A rollback need not remove it: the oldest part that covers a byte has that byte's value at `lo_open`.
pub(crate) struct Replaced {
    pub(crate) oid: u32,
    /// The object's size before the write.
    pub(crate) size: u64,
    pub(crate) offset: u64,
    pub(crate) bytes: Bytes,
}

/// Descriptors by number, each with the count of descriptors that were opened before it.
type ByNumber = BTreeMap<i32, (u64, Descriptor)>;

#[derive(Default)]
pub(crate) struct OpenObjects {
    /// Absent until first use, so that other transactions allocate nothing.
    open: Option<Arc<ByNumber>>,
    at_statement_start: Option<Arc<ByNumber>>,
    opened: u64,
    /// Oldest first.
    pub(crate) replaced: Vec<Replaced>,
    /// The memory of `replaced`.
    pub(crate) held: Option<Reservation>,
}

impl OpenObjects {
    fn all(&mut self) -> &mut ByNumber {
        Arc::make_mut(self.open.get_or_insert_default())
    }

    /// Adds a descriptor under the lowest free number, which dumps rely on.
    pub(crate) fn add(&mut self, descriptor: Descriptor) -> SqlResult<i32> {
        let serial = self.opened;
        let all = self.all();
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

    /// Returns whether a read-only descriptor has a version of the object that `writer` wrote.
    pub(crate) fn is_reading(&self, oid: u32, writer: u64) -> bool {
        let mut all = self.open.iter().flat_map(|open| open.values());
        all.any(|(_, it)| it.oid == oid && it.snapshot.is_some_and(|(_, by)| by == writer))
    }

    /// Returns the parts that were replaced since a descriptor was opened, oldest first.
    pub(crate) fn replaced_since(
        &self,
        from: Descriptor,
    ) -> impl DoubleEndedIterator<Item = &Replaced> {
        let parts = if from.is_writable { &[][..] } else { &self.replaced[from.replaced..] };
        parts.iter().filter(move |part| part.oid == from.oid)
    }

    pub(crate) fn close_object(&mut self, oid: u32) {
        self.all().retain(|_, (_, descriptor)| descriptor.oid != oid);
    }

    /// True if no descriptor is open.
    pub(crate) fn is_empty(&self) -> bool {
        self.open.as_ref().is_none_or(|open| open.is_empty())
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
