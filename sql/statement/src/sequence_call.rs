//! Reserves a sequence's values on its leaseholder. A lost reply leaves a gap, as an ambiguous commit
//! does (CONTEXT-SEQUENCES-1).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::sequence::{Block, Mark, SequenceDescriptor};
use sql_catalog_store::{nearby, regions};
use sql_values::types::SqlType;
use txn::db::{Db, TxnOptions};
use txn::leaseholder_call::LeaseholderCall;

use crate::sequence_steps::{Known, Request, ReservedBlock, Revision, StockUse, take};

/// The gateway does any longer wait itself, where its session can end it.
pub(crate) const MAX_LOCK_WAIT: Duration = Duration::from_millis(250);

/// The parts of a [`Request`] that [`take`] uses.
#[derive(Clone, PartialEq, Message)]
struct Order {
    #[prost(uint32, tag = "1")]
    database: u32,
    #[prost(uint32, tag = "2")]
    id: u32,
    #[prost(uint64, tag = "3")]
    size: u64,
    #[prost(bool, tag = "4")]
    is_for_node: bool,
    #[prost(bool, tag = "5")]
    may_draw: bool,
    #[prost(uint64, tag = "6")]
    ahead: u64,
    #[prost(uint64, optional, tag = "7")]
    empty_at: Option<u64>,
    #[prost(uint64, tag = "8")]
    version: u64,
    /// START, INCREMENT, MINVALUE, MAXVALUE and CACHE.
    #[prost(sint64, repeated, tag = "9")]
    options: Vec<i64>,
    #[prost(bool, tag = "10")]
    cycle: bool,
    #[prost(bool, tag = "11")]
    is_with_data: bool,
}

/// A [`ReservedBlock`].
#[derive(Clone, PartialEq, Message)]
struct Reply {
    #[prost(sint64, tag = "1")]
    next: i64,
    #[prost(sint64, tag = "2")]
    increment: i64,
    #[prost(uint64, tag = "3")]
    count: u64,
    #[prost(uint64, tag = "4")]
    stamp: u64,
    /// Also the version of the mark.
    #[prost(uint64, tag = "5")]
    version: u64,
    #[prost(uint64, optional, tag = "6")]
    marked_since: Option<u64>,
    #[prost(bool, tag = "7")]
    is_cached: bool,
    #[prost(enumeration = "StockUse", tag = "8")]
    stock: i32,
}

/// Lets other nodes reserve values here.
pub(crate) fn register(db: &Db) -> Arc<LeaseholderCall> {
    LeaseholderCall::new(db, "sql.reserve-values", serve)
}

/// Runs [`take`] on another node. Returns `None` if the caller must run it, which also reports errors.
pub(crate) async fn send(call: &LeaseholderCall, request: Request) -> Option<ReservedBlock> {
    let known =
        request.known.filter(|_| request.lock_timeout.is_none_or(|it| it >= MAX_LOCK_WAIT))?;
    let SequenceDescriptor { start, increment, min, max, cache, .. } = known.definition;
    let order = Order {
        database: request.database.0,
        id: request.id.0,
        size: request.size,
        is_for_node: request.is_for_node,
        may_draw: request.may_draw,
        ahead: request.ahead,
        empty_at: request.empty_at,
        version: known.version,
        options: vec![start, increment, min, max, cache],
        cycle: known.definition.cycle,
        is_with_data: known.definition.is_with_data,
    };
    let reply = call.send(request.place(known).key(), order.encode_to_vec().into()).await?;
    let reply = Reply::decode(reply).ok()?;
    Some(ReservedBlock {
        block: Block::from_parts(reply.next, reply.increment, reply.count),
        revision: Revision { stamp: reply.stamp, descriptor_version: reply.version },
        mark: reply.marked_since.map(|since| Mark { version: reply.version, since }),
        is_cached: reply.is_cached,
        stock: reply.stock(),
    })
}

fn request_of(order: &Order) -> Option<Request> {
    let [start, increment, min, max, cache] = order.options[..] else { return None };
    let definition = SequenceDescriptor {
        ty: SqlType::Int8,
        start,
        increment,
        min,
        max,
        cache,
        cycle: order.cycle,
        owner: None,
        is_with_data: order.is_with_data,
    };
    (increment != 0).then(|| Request {
        size: order.size,
        is_for_node: order.is_for_node,
        may_draw: order.may_draw,
        ahead: order.ahead,
        empty_at: order.empty_at,
        lock_timeout: Some(MAX_LOCK_WAIT),
        known: Some(Known { version: order.version, definition }),
        ..Request::new(DatabaseId(order.database), TableId(order.id))
    })
}

fn serve(db: Db, order: Bytes) -> BoxFuture<'static, Option<Bytes>> {
    Box::pin(async move {
        let request = request_of(&Order::decode(order).ok()?)?;
        let has_regions = regions::cached(&db, request.database).is_some();
        let taken = db.run(TxnOptions::waiting_at_most(request.lock_timeout), move |txn| {
            // The first reservation after a change reads the descriptor.
            if has_regions {
                nearby::declare_catalog(txn, request.database);
            }
            take(txn, request)
        });
        let ReservedBlock { block, revision, mark, is_cached, stock } = taken.await.ok()?.ok()?;
        let (next, increment, count) = block.into_parts();
        let reply = Reply {
            next,
            increment,
            count,
            stamp: revision.stamp,
            version: revision.descriptor_version,
            marked_since: mark.map(|mark| mark.since),
            is_cached,
            stock: stock.into(),
        };
        Some(Bytes::from(reply.encode_to_vec()))
    })
}
