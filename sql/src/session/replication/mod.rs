//! Logical replication.

use sql_catalog::function::{PendingRows, SlotCall};
use sql_statement::context::slots::{SlotCaller, SlotFunctions};
use sql_values::error::SqlError;

pub(super) struct SessionSlots;

impl SlotFunctions for SessionSlots {
    fn call<'f>(&'f self, _: SlotCaller<'f>, _: SlotCall) -> PendingRows<'f> {
        Box::pin(async { Err(SqlError::unsupported("a replication slot function")) })
    }
}
