//! What a session keeps of its last transaction, so that the next one need not allocate it.

use std::sync::Arc;

use sql_settings::settings::Modes;

use super::transaction::{OpenTxn, Parts};
use crate::engine::SqlEngine;

/// The allocations of a committed [`OpenTxn`], without any of its state.
#[derive(Default)]
pub struct SpareTxn(Parts);

impl SpareTxn {
    /// Drops a transaction that has committed or has only read, and keeps its allocations.
    pub fn keep(&mut self, mut open: Box<OpenTxn>) {
        let catalog = open.catalog.take_buffers();
        let constraints = open.constraints.take_buffers();
        let assignments = open.assignments.clone();
        let call_state = open.call_state.clone();
        let (ended, place) = Box::take(open);
        drop(ended);
        self.0 = Parts {
            place: Some(place),
            catalog,
            assignments: assignments.emptied(),
            call_state: call_state.emptied(),
            constraints,
        };
    }

    /// Like [`OpenTxn::begin`] for an implicit transaction.
    pub fn begin(&mut self, engine: &Arc<SqlEngine>, modes: Modes, time: i64) -> Box<OpenTxn> {
        OpenTxn::begin_with(&mut self.0, engine, false, modes, (time, 0))
    }
}
