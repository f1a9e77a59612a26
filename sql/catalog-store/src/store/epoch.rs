//! Lets a read that is a whole transaction do without a catalog of its own.
//!
//! Such a read uses no lease, and so delays no change. It keeps its rows until it has confirmed that
//! the node has shared the leases throughout (SCHEMA-LEASE-12).

use std::sync::Arc;
use std::time::Duration;

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::statistics::StatisticsStamp;
use txn::Timestamp;

use super::{QualifiedName, TxnCatalog, Used};
use crate::lease::Leases;
use crate::lease_state::Period;
use crate::statistics::TxnStatistics;

/// A period in which some descriptors keep their versions, and some names stay absent.
pub struct CatalogEpoch {
    leases: Arc<Leases>,
    database: DatabaseId,
    tables: Vec<TableId>,
    period: Period,
    /// The monotonic time until which the names count as absent (ABSENT-OVERLOADS-1).
    absent_until: Option<Duration>,
}

impl CatalogEpoch {
    /// Returns whether a transaction that has just begun at `read_ts` is within the epoch.
    pub fn admits(&self, read_ts: Timestamp) -> bool {
        self.period.start <= read_ts
            && self.period.lasts(self.leases.withdrawals(), read_ts)
            && self.absent_until.is_none_or(|until| self.leases.env().clock.monotonic() < until)
    }

    /// Returns whether a plan that was built from these statistics is still appropriate.
    pub fn keeps_statistics(&self, stamps: &[StatisticsStamp]) -> bool {
        stamps.is_empty()
            || TxnStatistics::new(self.leases.statistics().clone(), self.database)
                .are_current(stamps)
    }

    /// Returns whether the rows of an admitted transaction may be used. It has read up to `read_ts`,
    /// and reads no more.
    pub fn confirm(&self, read_ts: Timestamp) -> bool {
        self.leases.confirm(self.period, read_ts)
    }
}

impl TxnCatalog {
    /// Returns the epoch of these descriptor versions and absent names, if the node can tell by itself
    /// when it ends.
    pub fn epoch(
        &self,
        tables: &[(TableId, u64)],
        absent: &[QualifiedName],
    ) -> Option<CatalogEpoch> {
        if !self.is_plain() {
            return None;
        }
        let withdrawals = self.leases.withdrawals();
        let now = self.statement_time();
        let mut period = Period { withdrawals, start: Timestamp::ZERO, until: Timestamp::MAX };
        for (id, version) in tables {
            let (table, own) = self.leases.shared(self.place(*id), now)?;
            // A table that gains or loses a child gets a new version, which ends the period.
            if table.version != *version {
                return None;
            }
            period = period.and(own)?;
        }
        let mut absent_until: Option<Duration> = None;
        for (schema, name) in absent {
            let key = (self.database, schema.clone(), name.clone());
            let until = self.leases.absent_overloads.absent_until(&key)?;
            absent_until = Some(absent_until.map_or(until, |other| other.min(until)));
        }
        let leases = self.leases.clone();
        let tables = tables.iter().map(|(id, _)| *id).collect();
        Some(CatalogEpoch { leases, database: self.database, tables, period, absent_until })
    }

    /// Shows the descriptors of an epoch to built-in functions, in a catalog without a transaction.
    /// Returns false if the epoch has ended. [`CatalogEpoch::confirm`] vouches for the versions.
    pub fn show_epoch(&mut self, epoch: &CatalogEpoch, read_ts: Timestamp) -> bool {
        epoch.tables.iter().all(|id| {
            let Some((table, _)) = self.leases.shared(self.place(*id), read_ts) else {
                return false;
            };
            let table = match &self.presence {
                Some(presence) => presence.seen(table),
                None => table,
            };
            table.types.hold();
            self.overlay.used.insert(*id, Used::of(table));
            true
        })
    }

    /// Forgets what [`TxnCatalog::show_epoch`] has shown.
    pub fn hide_epoch(&mut self) {
        while self.overlay.used.pop_last().is_some() {}
    }
}
