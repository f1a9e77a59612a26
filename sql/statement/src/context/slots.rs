//! The interface through which statements call the functions for replication slots.

use sql_catalog::function::{PendingRows, SlotCall};
use sql_values::memory::Pool;
use txn::Timestamp;

use super::SessionContext;

/// The statement that calls such a function.
#[derive(Clone, Copy)]
pub struct SlotCaller<'a> {
    /// Its session.
    pub session: &'a SessionContext<'a>,
    /// The current role, unless that is a superuser.
    pub role: Option<u32>,
    /// The start of its transaction, if that has written or locked rows.
    pub writes_since: Option<Timestamp>,
    /// Its memory, which holds the result.
    pub memory: &'a Pool,
}

/// Executes the functions. The session supplies it, because decoding is built on this crate.
pub trait SlotFunctions: Send + Sync {
    /// Checks the caller's right, and returns the function's rows. A scalar is one row.
    fn call<'f>(&'f self, caller: SlotCaller<'f>, call: SlotCall) -> PendingRows<'f>;
}
