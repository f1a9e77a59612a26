//! Charges the writes that a transaction keeps at its gateway to a budget that others share.

use std::sync::Arc;

/// Bytes that a transaction keeps without charge, so that small ones never touch the budget.
const FREE_BYTES: usize = 128 << 10;
/// Granularity of charges.
const GRANT_BYTES: usize = 512 << 10;
/// The memory of a write, apart from its key and value.
pub(super) const WRITE_BYTES: usize = 128;

/// The memory for write buffers. A transaction that gets no more of it flushes early.
pub trait BufferBudget: Send + Sync {
    /// Charges the bytes, or returns false without effect.
    fn take(&self, bytes: usize) -> bool;
    /// Refunds bytes that were taken.
    fn give_back(&self, bytes: usize);
}

/// What one transaction has taken of its budget. Dropping it refunds that.
#[derive(Default)]
pub(super) struct BufferGrant {
    budget: Option<Arc<dyn BufferBudget>>,
    bytes: usize,
}

impl BufferGrant {
    pub(super) fn of(budget: Arc<dyn BufferBudget>) -> Self {
        BufferGrant { budget: Some(budget), bytes: 0 }
    }

    /// Grows or shrinks the grant to cover `bytes`. Returns false if the budget refuses.
    pub(super) fn resize(&mut self, bytes: usize) -> bool {
        let Some(budget) = &self.budget else { return true };
        let needed = if bytes <= FREE_BYTES { 0 } else { bytes.next_multiple_of(GRANT_BYTES) };
        if needed < self.bytes {
            budget.give_back(self.bytes - needed);
        } else if needed > self.bytes && !budget.take(needed - self.bytes) {
            return false;
        }
        self.bytes = needed;
        true
    }
}

impl Drop for BufferGrant {
    fn drop(&mut self) {
        self.resize(0);
    }
}
