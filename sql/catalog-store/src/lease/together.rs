//! Takes the leases that a node lacks with one call to the catalog's leaseholder (`lease_writer`).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::{ClusterId, DatabaseId};
use sql_records::claim::Kind;
use sql_records::keys;
use txn::db::Leaseholders;
use txn::{NodeId, Timestamp};

use super::{Leases, RENEW_BELOW, State, Taken};
use crate::lease_state::MAX_KEPT;
use crate::lease_writer::{self, Granted, MAX_REQUESTED, Order};
use crate::level::Level;
use crate::{codec, nearby};

const ANNOUNCE: &str = "sql.want-leases";
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(1);

/// The objects of a statement that another node may send here soon.
#[derive(Clone, PartialEq, Message)]
struct Announcement {
    #[prost(uint32, tag = "1")]
    database: u32,
    #[prost(uint32, repeated, tag = "2")]
    ids: Vec<u32>,
    /// See [`Order::names`].
    #[prost(bytes = "bytes", repeated, tag = "3")]
    names: Vec<Bytes>,
}

/// Returns [`Order::held`].
fn held(state: &State, database: DatabaseId, soon: Timestamp) -> Vec<u32> {
    let cached = state.held.cached.values();
    let usable = cached.filter(|it| it.table.database == database && soon < it.end);
    let busy = state.busy.iter().filter(|it| database.place(it.id).cluster_id() == **it);
    let held = busy.map(|it| it.id.0).chain(usable.map(|it| it.table.id.0));
    held.take(MAX_KEPT).collect()
}

impl Leases {
    /// Returns the time that a lease must outlast for a transaction to begin using it.
    fn usable_end(&self) -> Timestamp {
        self.env().clock.now().saturating_add(RENEW_BELOW / 4)
    }

    /// Returns those of `ids` on which the node has no usable lease.
    pub(crate) fn lacking(
        &self,
        database: DatabaseId,
        ids: &mut dyn Iterator<Item = TableId>,
    ) -> Vec<TableId> {
        let soon = self.usable_end();
        let state = self.state();
        let lacks = |id: &TableId| {
            state.held.cached.get(&database.place(*id).cluster_id()).is_none_or(|it| it.end <= soon)
        };
        ids.filter(lacks).take(MAX_KEPT).collect()
    }

    /// Leases descriptors and their related objects in the background, except the locked ones.
    pub(crate) fn want_together(self: &Arc<Self>, database: DatabaseId, ids: &[TableId]) {
        if ids.is_empty() {
            return;
        }
        let soon = self.usable_end();
        let mut state = self.state();
        let new = ids.iter().filter(|id| state.busy.insert(database.place(**id).cluster_id()));
        let new: Vec<u32> = new.map(|id| id.0).collect();
        if new.is_empty() {
            return;
        }
        let held = held(&state, database, soon);
        drop(state);
        for ids in new.chunks(MAX_REQUESTED) {
            ids.iter().for_each(|id| self.prefetch_statistics(database.place(TableId(*id))));
            let terms = self.terms(database);
            let names = Vec::new();
            self.begin_order(Order { terms, ids: ids.to_vec(), held: held.clone(), names });
        }
    }

    /// As [`Leases::want_together`], for the descriptors with these name keys.
    fn want_named(self: &Arc<Self>, database: DatabaseId, names: &[Bytes]) {
        let soon = self.usable_end();
        let mut state = self.state();
        let names = names.iter().take(MAX_REQUESTED);
        let names: Vec<Bytes> =
            names.filter(|name| state.busy_names.insert(Bytes::clone(name))).cloned().collect();
        if names.is_empty() {
            return;
        }
        let held = held(&state, database, soon);
        drop(state);
        self.begin_order(Order { terms: self.terms(database), ids: Vec::new(), held, names });
    }

    fn begin_order(self: &Arc<Self>, order: Order) {
        let leases = self.clone();
        let task = async move {
            // After a failure, statements take their leases one by one.
            leases.acquisitions.clone().measure(Box::pin(leases.take_together(&order))).await;
            let is_ordered = |it: &ClusterId| {
                order.ids.contains(&it.id.0) && order.terms.cluster_id(it.id) == *it
            };
            leases.state().busy.retain(|it| !is_ordered(it));
            leases.state().busy_names.retain(|name| !order.names.contains(name));
            leases.settled.notify_waiters();
        };
        self.env().tasks.spawn(Kind::SCHEMA_LEASE.name, Box::pin(task));
    }

    /// Asks another node to lease descriptors by ID and by name key, and does not wait.
    pub fn announce(&self, node: NodeId, database: DatabaseId, ids: &[TableId], names: &[Bytes]) {
        if node == self.env().node_id {
            return;
        }
        let announcement = Announcement {
            database: database.0,
            ids: ids.iter().take(MAX_REQUESTED).map(|id| id.0).collect(),
            names: names.iter().take(MAX_REQUESTED).cloned().collect(),
        };
        let reports = self.db().reports().clone();
        let encoded = announcement.encode_to_vec();
        let task = async move {
            drop(reports.ask(node, ANNOUNCE, encoded.into(), ANNOUNCE_TIMEOUT).await);
        };
        self.env().tasks.spawn("lease announcement", Box::pin(task));
    }

    /// Leases descriptors by ID and by name key, and waits briefly for that. The leaseholder of the
    /// database's rows takes its leases meanwhile, and not after the statement has arrived there.
    pub(crate) async fn take_and_announce(
        self: &Arc<Self>,
        database: DatabaseId,
        ids: &[TableId],
        names: &[Bytes],
    ) {
        if let Leaseholders::One(node) = self.db().leaseholders(&nearby::rows_of(database)) {
            self.announce(node, database, ids, names);
        }
        self.want_together(database, ids);
        self.want_named(database, names);
        self.wait_while(|state| {
            state.is_busy(database, ids) || names.iter().any(|name| state.busy_names.contains(name))
        })
        .await;
    }

    /// Leases the relations that a statement is about to look up, if the catalog may be in another region.
    /// `names` lists each relation under every schema that may have it.
    pub fn anticipate(
        self: &Arc<Self>,
        database: DatabaseId,
        names: &dyn Fn() -> Vec<(String, String)>,
    ) -> Option<BoxFuture<'static, ()>> {
        if !nearby::lacks_regions(self.db(), self.env(), database) {
            return None;
        }
        let names = names();
        let now = self.env().clock.now();
        let leased = names.iter().filter(|it| self.id_of(database, &it.0, &it.1, now).is_some());
        let leased: Vec<&String> = leased.map(|(_, name)| name).collect();
        let wanted = names.iter().filter(|(_, name)| !leased.contains(&name));
        let keys: Vec<Bytes> = wanted.map(|it| keys::name(database, &it.0, &it.1)).collect();
        keys.first()?;
        let leases = self.clone();
        Some(Box::pin(async move { leases.take_and_announce(database, &[], &keys).await }))
    }

    pub(super) fn serve_announcements(self: &Arc<Self>) {
        let weak = Arc::downgrade(self);
        self.db().reports().register(ANNOUNCE, move |request| {
            if let (Some(leases), Ok(wanted)) = (weak.upgrade(), Announcement::decode(request)) {
                let database = DatabaseId(wanted.database);
                let lacking = leases.lacking(database, &mut wanted.ids.into_iter().map(TableId));
                leases.want_together(database, &lacking);
                leases.want_named(database, &wanted.names);
            }
            Box::pin(std::future::ready(Ok(Bytes::new())))
        });
    }

    async fn take_together(self: &Arc<Self>, order: &Order) -> Option<()> {
        let first = TableId(order.ids.first().copied().unwrap_or(0));
        let key = keys::lease(order.terms.cluster_id(first), self.holder);
        let encoded = Bytes::from(order.encode_to_vec());
        let granted = match self.orders.send(key, encoded.clone()).await {
            Some(granted) => granted,
            None => lease_writer::serve(self.db().clone(), encoded).await?,
        };
        let Granted { descriptors, read_at } = Granted::decode(granted).ok()?;
        // The versions are current from their read timestamp until `end` (SCHEMA-LEASE-9).
        let start = self.env().clock.reach(Timestamp::from_raw(read_at)).await;
        let level = Level::Privileges;
        let end = Timestamp::from_raw(order.terms.until);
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
