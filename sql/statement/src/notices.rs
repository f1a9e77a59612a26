//! The notices that a statement's functions raise. They are sent when the statement ends, because
//! a retry must be able to discard them, so their memory is charged to the session.

use sql_values::error::{ErrorObject, SqlError, SqlResult};
use sql_values::memory::{Pool, Reservation};

pub(crate) struct NoticeQueue {
    queued: Vec<SqlError>,
    held: Reservation,
    /// The part of `held` for the queued notices. The rest is for those that were taken, which stay
    /// in the connection's buffer, or with a procedure, until the statement ends.
    queued_bytes: usize,
}

impl NoticeQueue {
    pub(crate) fn new(memory: &Pool) -> Self {
        NoticeQueue { queued: Vec::new(), held: memory.reserve(), queued_bytes: 0 }
    }

    pub(crate) fn push(&mut self, notice: SqlError) -> SqlResult<()> {
        let bytes = bytes_of(&notice);
        self.held.grow(bytes)?;
        self.queued_bytes += bytes;
        self.queued.push(notice);
        Ok(())
    }

    pub(crate) fn take(&mut self) -> Vec<SqlError> {
        self.queued_bytes = 0;
        std::mem::take(&mut self.queued)
    }

    /// Discards the queued notices.
    pub(crate) fn clear(&mut self) {
        self.held.shrink(self.queued_bytes);
        self.take();
    }

    pub(crate) fn release_taken(&mut self) {
        if self.held.bytes() > self.queued_bytes {
            self.held.shrink(self.held.bytes() - self.queued_bytes);
        }
    }
}

/// Estimates the size of a notice and of its encoded copy.
fn bytes_of(notice: &SqlError) -> usize {
    let of_object = notice.object.iter().flat_map(|object| {
        let ErrorObject { schema, table, column, datatype, constraint, context, .. } = &**object;
        [schema, table, column, datatype, constraint, context]
    });
    let fields = [&notice.detail, &notice.hint].into_iter().chain(of_object).flatten();
    let texts = notice.message.len() + fields.map(String::len).sum::<usize>();
    size_of::<SqlError>() + size_of::<ErrorObject>() + 2 * texts
}
