//! Decides whether a statement's scans may follow a foreign key to their slots (`sql_exec::by_parent`).
//!
//! - ROUTES-1. The parent's descriptor is leased at some time after the snapshot, so the snapshot has the
//!   marks under its locator. The transaction keeps no lock on a table that it has not named.
//! - ROUTES-2. A SERIALIZABLE transaction that may write validates its reads at a later time. It must
//!   hold the parent until then.

use std::sync::Arc;

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::foreign_key::ForeignKeyDescriptor;
use sql_catalog_store::level::Level;
use sql_exec::by_parent::Routes;
use sql_rows::strays;
use txn::db::{Isolation, TxnHandle};

use super::transaction::Outer;
use crate::engine::SqlEngine;

/// The routes of one statement.
pub(super) struct StatementRoutes<'a> {
    pub(super) engine: &'a SqlEngine,
    /// The state of its transaction. A lone query has none.
    pub(super) outer: Option<&'a Outer<'a>>,
    /// The statement is its whole transaction, and only reads.
    pub(super) is_only_read: bool,
}

impl Routes for StatementRoutes<'_> {
    fn parent(
        &self,
        child: &Arc<TableDescriptor>,
        key: &ForeignKeyDescriptor,
        txn: &TxnHandle,
    ) -> Option<Arc<TableDescriptor>> {
        let SqlEngine { db, env, leases, certificates, database, .. } = self.engine;
        if let Some(Outer { catalog, constraints, past, .. }) = self.outer {
            let is_held = || self.is_only_read || catalog.known_by_id(key.target).is_some();
            if past.is_some()
                || !catalog.is_committed_catalog()
                || !constraints.has_marked_strays()
                || txn.isolation() == Isolation::Serializable && !is_held()
            {
                return None;
            }
        }
        let place = database.place(key.target);
        let Some(lease) = leases.by_id(place, Level::Structure) else {
            leases.want(place);
            return None;
        };
        let parent = lease.descriptor().relation().filter(|it| strays::is_route(child, key, it))?;
        let since = certificates.since((db, env), (child, key, parent))?;
        (since <= txn.meta().began().min(txn.read_ts())).then(|| parent.clone())
    }
}
