//! The transaction that writes a node's schema leases. See `lease` for the invariants.
//!
//! A statement finds its objects one after another. An [`Order`] therefore also covers the objects that
//! the requested ones lead to, and runs on the catalog's leaseholder, where their reads are local. If it
//! runs twice, it writes the same ends. A lease that its node never learns of only expires.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use sql_catalog::descriptor::database::{ClusterId, DatabaseId};
use sql_catalog::descriptor::definition::{FIRST_USER_OID, references};
use sql_catalog::descriptor::sequence::relations_in;
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_records::keys;
use txn::Timestamp;
use txn::db::{Access, Db, TxnError, TxnHandle, TxnOptions};

use crate::codec::{self, invalid};
use crate::lease_state::LeaseRecord;
use crate::level::Level;
use crate::schema_lock_state::held_lock;

/// The most leases that an order requests, and the most that it adds.
pub(crate) const MAX_REQUESTED: usize = 128;
const MAX_RELATED: usize = 32;
/// An order gives up on a change that is being committed. Statements then wait for it themselves.
const LOCK_TIMEOUT: Duration = Duration::from_millis(50);

/// A lease that may be taken behind a schema lock that is held but not shut.
#[derive(Clone, Copy)]
pub struct Request {
    pub(crate) level: Level,
    /// The epoch that a renewal must find.
    pub(crate) epoch: Option<u64>,
}

/// How to treat a descriptor whose schema lock is held.
#[derive(Clone, Copy)]
pub(crate) enum IfLocked {
    Skip,
    /// Write the widest lease that the schema lock allows.
    Narrow(Option<Request>),
}

/// Whose leases to write, and until when.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Terms {
    #[prost(uint32, tag = "1")]
    pub(crate) database: u32,
    #[prost(fixed64, tag = "2")]
    pub(crate) holder: u64,
    /// See [`LeaseRecord::node`].
    #[prost(uint64, tag = "3")]
    pub(crate) node: u64,
    /// Raw timestamp.
    #[prost(fixed64, tag = "4")]
    pub(crate) until: u64,
}

impl Terms {
    pub(crate) fn cluster_id(self, id: TableId) -> ClusterId {
        DatabaseId(self.database).place(id).cluster_id()
    }
}

/// A lease among a transaction's writes.
pub(crate) struct Written {
    pub(crate) table: Descriptor,
    pub(crate) level: Level,
    pub(crate) shared: Option<Level>,
    stored: Bytes,
}

/// Reads the schema locks and the descriptors, and writes the leases that they allow.
pub(crate) async fn write(
    txn: &mut TxnHandle,
    terms: Terms,
    ids: &[TableId],
    if_locked: IfLocked,
) -> Result<Vec<Written>, TxnError> {
    let request = match if_locked {
        IfLocked::Skip => None,
        IfLocked::Narrow(request) => request,
    };
    let ids: Vec<ClusterId> = ids.iter().map(|id| terms.cluster_id(*id)).collect();
    let locks: Vec<Bytes> = ids.iter().copied().map(keys::schema_lock).collect();
    let locks = txn.read_many(&locks, Access::Plain).await?;
    // The descriptors are read afterwards, because the owner of a shut lock may be writing one.
    let mut allowed = Vec::new();
    let mut wanted = Vec::new();
    for (id, row) in ids.into_iter().zip(locks) {
        let lock = if row.is_some() { held_lock(txn, id).await? } else { None };
        let shared = lock.map_or(Some(Level::Privileges), |lock| lock.level.unaffected());
        if let Some(level) = shared.max(request.map(|request| request.level))
            && lock
                .is_none_or(|it| matches!(if_locked, IfLocked::Narrow(_)) && !it.is_shut_for(level))
        {
            allowed.push((id, level, shared));
            wanted.push(keys::descriptor(DatabaseId(terms.database), id.id));
            wanted.push(keys::lease(id, terms.holder));
        }
    }
    let mut rows = txn.read_many(&wanted, Access::Plain).await?.into_iter();
    let mut written = Vec::new();
    let until = Timestamp::from_raw(terms.until);
    for (id, level, shared) in allowed {
        let (Some(stored), earlier) = (rows.next().flatten(), rows.next().flatten()) else {
            continue;
        };
        let table = codec::read_table(&stored, txn.gateway().version()).map_err(invalid)?;
        if let Some(Request { level, epoch: Some(epoch) }) = request
            && level.epoch(table.version) != epoch
        {
            continue;
        }
        // A concurrent attempt of this node may have written a later expiration. Keep it.
        let earlier = earlier.map(|row| codec::decode_in_txn::<LeaseRecord>(&row)).transpose()?;
        let version = table.version;
        let node = terms.node;
        let record = LeaseRecord { version, node, ..earlier.unwrap_or_default() }
            .with_ends(|at, old| if at <= level { old.max(until) } else { old });
        txn.put(keys::lease(id, terms.holder), codec::encode(&record))?;
        written.push(Written { table, level, shared, stored });
    }
    Ok(written)
}

/// A request for leases at every level, on the descriptors that no change has locked.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Order {
    #[prost(message, required, tag = "1")]
    pub(crate) terms: Terms,
    #[prost(uint32, repeated, tag = "2")]
    pub(crate) ids: Vec<u32>,
    /// The node has leases on these, or is about to.
    #[prost(uint32, repeated, tag = "3")]
    pub(crate) held: Vec<u32>,
    /// The keys of names whose descriptors are requested too.
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub(crate) names: Vec<Bytes>,
}

/// The leases of a committed [`Order`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Granted {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub(crate) descriptors: Vec<Bytes>,
    /// The raw timestamp at which they were read.
    #[prost(fixed64, tag = "2")]
    pub(crate) read_at: u64,
}

/// Returns the objects that a statement may need beside `object`. Only a requested table is likely to
/// be written, and following other tables' foreign keys would reach most of a schema.
fn related(object: &Descriptor, is_requested: bool) -> Vec<TableId> {
    let mut found: Vec<TableId> = Vec::new();
    if let Some(table) = object.relation().filter(|_| is_requested) {
        found.extend(table.foreign_keys.iter().map(|key| key.target));
        found.extend(table.triggers.iter().map(|trigger| TableId(trigger.function.group)));
    }
    if is_requested || !object.is_relation() || object.view().is_some() {
        for (_, text) in object.definitions() {
            found.extend(references(text).into_iter().map(|it| it.descriptor));
            found.extend(relations_in(text).into_iter().map(TableId));
        }
    }
    found.extend(object.view().into_iter().flat_map(|view| &view.names).map(|name| name.table));
    if let Some(table) = object.relation() {
        for policy in &table.row_security.policies {
            found.extend(policy.relations().map(|name| name.table));
        }
        found.extend(table.family.parents.iter().copied());
        found.extend(table.family.children.iter().map(|child| child.table));
    }
    found
}

async fn write_order(txn: &mut TxnHandle, order: Arc<Order>) -> Result<Granted, TxnError> {
    let mut seen: BTreeSet<u32> = order.ids.iter().chain(&order.held).copied().collect();
    let mut requested: Vec<TableId> = order.ids.iter().copied().map(TableId).collect();
    if !order.names.is_empty() {
        for row in txn.read_many(&order.names, Access::Plain).await?.into_iter().flatten() {
            let object = codec::decode_object(&row).map_err(invalid)?;
            if object.kind.has_descriptor() && seen.insert(object.table.0) {
                requested.push(object.table);
            }
        }
    }
    let mut next = requested.clone();
    let mut descriptors = Vec::new();
    let mut room = MAX_RELATED;
    while !next.is_empty() {
        let ids = std::mem::take(&mut next);
        for Written { table, stored, .. } in write(txn, order.terms, &ids, IfLocked::Skip).await? {
            next.extend(related(&table, requested.contains(&table.id)));
            descriptors.push(stored);
        }
        next.retain(|id| id.0 >= FIRST_USER_OID && seen.insert(id.0));
        next.truncate(room);
        room -= next.len();
    }
    Ok(Granted { descriptors, read_at: txn.read_ts().raw() })
}

/// Commits an encoded [`Order`], and returns an encoded [`Granted`].
pub(crate) fn serve(db: Db, order: Bytes) -> BoxFuture<'static, Option<Bytes>> {
    Box::pin(async move {
        let order = Arc::new(Order::decode(order).ok()?);
        let granted = db
            .run(TxnOptions::waiting_at_most(Some(LOCK_TIMEOUT)), move |txn| {
                Box::pin(write_order(txn, order.clone()))
            })
            .await;
        Some(Bytes::from(granted.ok()?.encode_to_vec()))
    })
}
