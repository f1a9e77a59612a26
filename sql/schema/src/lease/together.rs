//! Takes the leases that a node lacks with one call to the catalog's leaseholder (`lease_writer`).

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::DatabaseId;
use txn::Timestamp;

use super::{Leases, RENEW_BELOW, Taken};
use crate::claim::Kind;
use crate::lease_state::MAX_KEPT;
use crate::lease_writer::{self, Granted, MAX_REQUESTED, Order};
use crate::level::Level;
use crate::{codec, keys};

impl Leases {
    /// Returns the time that a lease must outlast for a transaction to begin using it.
    fn usable_end(&self) -> Timestamp {
        self.env().clock.now().saturating_add(RENEW_BELOW / 4)
    }

    /// Returns those of `ids` on which the node has no usable lease.
    pub(crate) fn lacking(&self, ids: &mut dyn Iterator<Item = TableId>) -> Vec<TableId> {
        let (soon, state) = (self.usable_end(), self.state());
        let lacks = |id: &TableId| state.held.cached.get(id).is_none_or(|it| it.end <= soon);
        ids.filter(lacks).take(MAX_KEPT).collect()
    }

    /// Leases descriptors and their related objects in the background, except the locked ones.
    pub(crate) fn want_together(self: &Arc<Self>, database: DatabaseId, ids: &[TableId]) {
        if ids.is_empty() {
            return;
        }
        let (soon, mut state) = (self.usable_end(), self.state());
        let new: Vec<u32> =
            ids.iter().filter(|id| state.busy.insert(**id)).map(|id| id.0).collect();
        if new.is_empty() {
            return;
        }
        let cached = state.held.cached.values();
        let usable = cached.filter(|it| it.table.database == database && soon < it.end);
        let held = state.busy.iter().map(|id| id.0).chain(usable.map(|it| it.table.id.0));
        let held: Vec<u32> = held.take(MAX_KEPT).collect();
        drop(state);
        for ids in new.chunks(MAX_REQUESTED) {
            ids.iter().for_each(|id| self.prefetch_statistics(database.place(TableId(*id))));
            let order =
                Order { terms: self.terms(database), ids: ids.to_vec(), held: held.clone() };
            let leases = self.clone();
            let task = async move {
                // After a failure, statements take their leases one by one.
                leases.acquisitions.clone().measure(Box::pin(leases.take_together(&order))).await;
                leases.state().busy.retain(|id| !order.ids.contains(&id.0));
                leases.settled.notify_waiters();
            };
            self.env().tasks.spawn(Kind::SCHEMA_LEASE.name, Box::pin(task));
        }
    }

    async fn take_together(self: &Arc<Self>, order: &Order) -> Option<()> {
        let key = keys::lease(TableId(*order.ids.first()?), self.holder);
        let encoded = Bytes::from(order.encode_to_vec());
        let granted = match self.orders.send(key, encoded.clone()).await {
            Some(granted) => granted,
            None => lease_writer::serve(self.db().clone(), encoded).await?,
        };
        let Granted { descriptors, read_at } = Granted::decode(granted).ok()?;
        // The versions are current from their read timestamp until `end` (SCHEMA-LEASE-9).
        let start = self.env().clock.reach(Timestamp::from_raw(read_at)).await;
        let (level, end) = (Level::Privileges, Timestamp::from_raw(order.terms.until));
        for stored in descriptors {
            let Ok(table) = codec::read_table(&stored, self.db().version()) else { continue };
            if table.is_relation() {
                self.prefetch_statistics(table.place());
            }
            drop(self.install(&Taken { table, level, start, end, shared: Some(level) }, level));
        }
        Some(())
    }
}
